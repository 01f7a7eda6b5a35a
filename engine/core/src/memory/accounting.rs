//! Tells data from buffers. Only data counts towards `maxmemory`.
//!
//! The allocator counts all memory, and data is what the buffers leave. So a buffer that nobody claims evicts keys.
//! A buffer that is held for a connection is charged to it, and needs no change here; see `client::memory`. Any other buffer
//! belongs to a feature, which gives it a limit and includes it in the figure that it reports to [`transient_bytes`].

use crate::ctx::{ServerCtx, Subsystems};
use crate::server_state::ServerState;
use dovetail_command::Propagation;
use dovetail_command::ctx::ProcessStats;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_seam::cold::Refusal;

/// If the store for cold values refuses values, a replica still applies changes until memory exceeds `maxmemory` by
/// `maxmemory` divided by this number. The reason: the next changes may be deletions that free memory.
const REPLICA_EXCESS_SHARE: u64 = 10;

/// Such a replica always tolerates an excess of this many bytes.
const REPLICA_EXCESS_MIN: u64 = 1 << 20;

/// The bytes of all buffers, which do not count towards `maxmemory`.
#[must_use]
pub(crate) fn transient_bytes(
    server: &Subsystems<'_>,
    propagation: &Propagation,
    keyspace: &Keyspace,
) -> u64 {
    // In doubt, a cache keeps its keys, and evicts any excess when the client has gone. Other servers could never shed it.
    let mut connections = server.clients.buffer_memory();
    if keyspace.can_evict() {
        connections += server.clients.rounding_bytes_max();
    }

    // Evicting a key adds to these buffers. If they counted, each eviction would cause further evictions.
    let changes = propagation.memory() as u64
        + server.persistence.buffer_memory(keyspace)
        + server.replication.buffer_memory(keyspace)
        + crate::cdc::uncounted_memory(server.stats.cdc(), keyspace);

    let cold_values = keyspace.tier().map_or(0, |tier| {
        tier.buffer_memory() as u64 + server.migrations.uncounted_memory(keyspace)
    });
    let scratch = server.scripts.garbage_memory() + server.stats.key_trace_memory();
    connections + changes + cold_values + scratch as u64
}

/// Estimates a snapshot by the size of all data, hot and cold. That is usually too much.
pub(crate) fn snapshot_bytes(server: &mut ServerState) -> u64 {
    let tier = server.keyspace.tier();
    let cold_bytes = tier.map_or(0, |tier| tier.sizes().live_bytes + tier.sizes().saved_bytes);
    let used_bytes = server.used_memory();
    let ctx = server.ctx();
    used_bytes.saturating_sub(transient_bytes(&ctx.server, ctx.propagation, ctx.keyspace))
        + cold_bytes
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
