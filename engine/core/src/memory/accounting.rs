//! Memory that does not count towards `maxmemory`, because it is only in use for a short time.

use crate::client::Clients;
use crate::ctx::ServerCtx;
use crate::persistence::PersistenceState;
use crate::replication::{Replication, Stage, Stream};
use dovetail_command::Propagation;
use dovetail_command::ctx::ProcessStats;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_seam::cold::Refusal;

/// If the store for cold values refuses values, a replica still applies changes until memory exceeds `maxmemory` by
/// `maxmemory` divided by this number. The reason: the next changes may be deletions that free memory.
const REPLICA_EXCESS_SHARE: u64 = 10;

/// Such a replica always tolerates an excess of this many bytes.
const REPLICA_EXCESS_MIN: u64 = 1 << 20;

/// The bytes that do not count towards `maxmemory`: connections and their buffers, the rows of queries,
/// unflushed changes, the backlog, the buffers of the append-only file and of the store for cold values, and
/// a running forkless snapshot with the flushed databases that it still needs, and the snapshots that are being sent to
/// replicas. A large value is included while it is being sent, because evicting its key would not free it.
///
/// Evicting a key first copies it into the running snapshot. If the snapshot counted towards `maxmemory`, each
/// eviction would cause further evictions.
#[must_use]
pub(crate) fn transient_bytes(
    clients: &Clients,
    propagation: &Propagation,
    persistence: &PersistenceState,
    replication: &Replication,
    keyspace: &Keyspace,
) -> u64 {
    let records = propagation.memory()
        + persistence.progress().buffer_memory
        + replication.replica_only_memory()
        + replication.backlog().memory();
    // With tiering, most values are on disk already, so spilling could not make room for the received changes.
    let cold = keyspace.tier().map_or(0, |tier| {
        tier.buffer_memory() + replication.received().map_or(0, Stream::memory)
    });
    let snapshots = persistence.save_memory() + unsent_snapshot_bytes(clients, replication);
    let connections = clients.transient_memory() + clients.server_output_memory();
    let bytes = connections + records + snapshots + cold;
    bytes as u64 + clients.continuations().pool.bytes() + keyspace.flushed_memory()
}

/// The bytes of the snapshots that are in the output of replicas.
fn unsent_snapshot_bytes(clients: &Clients, replication: &Replication) -> usize {
    // The output of an online replica is a part of the backlog, which is counted separately. All replicas that are not
    // online share the buffers of one snapshot, so only the largest amount counts.
    let syncing = replication
        .replicas()
        .iter()
        .filter(|replica| replica.stage() != Stage::Online);
    let sent = syncing
        .map(|replica| clients.shared_memory_of(replica.conn()))
        .max();
    sent.unwrap_or(0)
}

/// The bytes that spilling cannot free, because keys stay in memory: the tables of all keys, the index by
/// expire time, the store's index, and the records of the keys. A hot key counts with the average size of
/// a cold record.
#[must_use]
pub(crate) fn memory_of_keys(ctx: &ServerCtx<'_>) -> u64 {
    let stores = ctx.keyspace.iter().map(|db| db.store());
    let bytes = stores.map(|store| {
        let tables = store.table_memory() + store.groups_memory() + store.expire_times_memory();
        let counts = store.cold_counts();
        let average = counts.cold_bytes.checked_div(counts.cold).unwrap_or(0);
        (tables + counts.cold_bytes + average * (store.len() - counts.cold)) as u64
    });
    let tier = ctx.keyspace.tier();
    bytes.sum::<u64>() + tier.map_or(0, |tier| tier.sizes().index_memory)
}

/// `Some` if this server is a replica that must stop reading from its primary, because memory is full and the store
/// for cold values refuses values. A replica cannot refuse a change, so it stays near `maxmemory` by
/// falling behind.
#[must_use]
#[inline]
pub(crate) fn reason_to_stop_replica(ctx: &mut ServerCtx<'_>) -> Option<Refusal> {
    let refusal = ctx.keyspace.tier()?.refusal()?;
    let memory = &ctx.config.memory;
    let evicts = ctx.may_evict() && !ctx.keyspace.protects_all_keys();
    let ends_by_itself = refusal == Refusal::Busy || (refusal == Refusal::Full && evicts);
    let tolerated = (memory.maxmemory.bytes / REPLICA_EXCESS_SHARE).max(REPLICA_EXCESS_MIN);
    (ctx.server.replication.is_replica() && !ends_by_itself && ctx.excess_memory() > tolerated)
        .then_some(refusal)
}

/// Returns the statistics of the process. Free space in the keyspace's pages does not count as used memory.
#[must_use]
pub(crate) fn facts(ctx: &mut ServerCtx<'_>) -> ProcessStats {
    let mut facts = ctx.host.process_stats();
    facts.used_memory = facts.used_memory.saturating_sub(ctx.keyspace.idle_memory());
    facts
}
