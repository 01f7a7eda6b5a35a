//! Memory that does not count towards `maxmemory`, because it is only in use for a short time.

use super::ctx::ProcessStats;
use super::{Ctx, Propagation};
use dovetail_connections::Clients;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_durability::Persist;
use dovetail_replication::{Replication, Stage, Stream};
use dovetail_seam::cold::Refusal;

/// If the store for cold values refuses values, a replica still applies changes until memory exceeds `maxmemory` by
/// `maxmemory` divided by this number. The reason: the next changes may be deletions that free memory.
const REPLICA_EXCESS_SHARE: u64 = 10;
/// Such a replica always tolerates an excess of this many bytes.
const REPLICA_EXCESS_MIN: u64 = 1 << 20;

/// The bytes that do not count towards `maxmemory`: connections and their buffers, the rows of queries,
/// unflushed changes, the backlog, the buffers of the append-only file and of the store for cold values, and
/// a running forkless snapshot with the flushed databases that it still needs, and the snapshots that are being sent to
/// replicas. Large values that are being sent are not included, because the dataset may share them.
///
/// Evicting a key first copies it into the running snapshot. If the snapshot counted towards `maxmemory`, each
/// eviction would cause further evictions.
#[must_use]
pub fn transient_bytes(
    clients: &Clients,
    propagation: &Propagation,
    persist: &Persist,
    replication: &Replication,
    keyspace: &Keyspace,
) -> u64 {
    let records =
        propagation.memory() + persist.progress().buffer_memory + replication.backlog.memory();
    // With tiering, most values are on disk already, so spilling could not make room for the received changes.
    let cold = (keyspace.tier()).map_or(0, |tier| {
        tier.buffer_memory() + replication.received().map_or(0, Stream::memory)
    });
    let snapshots = persist.save_memory() + unsent_snapshot_bytes(clients, replication);
    let bytes = clients.transient_memory() + records + snapshots + cold;
    bytes as u64 + clients.unfinished.pool.bytes() + keyspace.flushed_memory()
}

/// The bytes of the snapshots that are in the output of replicas.
fn unsent_snapshot_bytes(clients: &Clients, replication: &Replication) -> usize {
    // The output of an online replica is a part of the backlog, which is counted separately. All replicas that are not
    // online share the buffers of one snapshot, so only the largest amount counts.
    let syncing = (replication.replicas.iter()).filter(|it| it.stage != Stage::Online);
    let sent = syncing.map(|it| clients.shared_memory_of(it.conn)).max();
    sent.unwrap_or(0)
}

impl Ctx<'_> {
    /// The bytes that do not count towards `maxmemory`: [`transient_bytes`], the current reply buffer, and the queued
    /// output of a child process.
    #[must_use]
    pub fn transient_memory(&self) -> u64 {
        transient_bytes(
            self.clients,
            self.propagation,
            self.persist,
            self.replication,
            self.keyspace,
        ) + (self.reply.buf.capacity() + self.host.child_output_memory()) as u64
    }

    /// The bytes by which memory use exceeds `maxmemory`, not counting temporary buffers. 0 without a limit. Cheap:
    /// it reads a few counters, and a few more for each database when memory is near the limit.
    #[must_use]
    pub fn excess_memory(&mut self) -> u64 {
        self.excess_memory_after(0)
    }

    /// The value of [`Self::excess_memory`] after the dataset has grown by `growth` bytes.
    #[must_use]
    #[inline]
    pub fn excess_memory_after(&mut self, growth: u64) -> u64 {
        let limit = self.config.memory.maxmemory.bytes;
        let held = self.host.used_memory().saturating_add(growth);
        if limit == 0
            || held <= limit
            || (self.ignores_maxmemory() && self.keyspace.tier().is_none())
        {
            return 0;
        }
        let beyond = (held - limit).saturating_sub(self.transient_memory());
        if beyond == 0 {
            return 0;
        }
        beyond.saturating_sub(self.keyspace.idle_memory())
    }

    /// The bytes that spilling cannot free, because keys stay in memory: the tables of all keys, the index by
    /// expire time, the store's index, and the records of the keys. A hot key counts with the average size of
    /// a cold record.
    #[must_use]
    pub fn memory_of_keys(&self) -> u64 {
        let stores = self.keyspace.iter().map(|db| db.store());
        let bytes = stores.map(|it| {
            let tables = it.table_memory() + it.groups_memory() + it.deadlines_memory();
            let counts = it.cold_counts();
            let average = counts.cold_bytes.checked_div(counts.cold).unwrap_or(0);
            (tables + counts.cold_bytes + average * (it.len() - counts.cold)) as u64
        });
        let tier = self.keyspace.tier();
        bytes.sum::<u64>() + tier.map_or(0, |tier| tier.sizes().index_memory)
    }

    /// Whether `maxmemory` evicts no keys and refuses no writes: on a replica with `replica-ignore-maxmemory`, and in
    /// `import-mode`. Values are still spilled.
    #[must_use]
    pub fn ignores_maxmemory(&self) -> bool {
        let this = &self.config.replication;
        this.import_mode || (this.replica_ignore_maxmemory && self.replication.is_replica())
    }

    /// `Some` if this server is a replica that must stop reading from its primary, because memory is full and the store
    /// for cold values refuses values. A replica cannot refuse a change, so it stays near `maxmemory` by
    /// falling behind.
    #[must_use]
    #[inline]
    pub fn reason_to_stop_replica(&mut self) -> Option<Refusal> {
        let refusal = self.keyspace.tier()?.refusal()?;
        let memory = &self.config.memory;
        let evicts = !self.ignores_maxmemory() && self.keyspace.maxmemory_policy().is_some();
        let ends_by_itself = refusal == Refusal::Busy || (refusal == Refusal::Full && evicts);
        let tolerated = (memory.maxmemory.bytes / REPLICA_EXCESS_SHARE).max(REPLICA_EXCESS_MIN);
        (self.replication.is_replica() && !ends_by_itself && self.excess_memory() > tolerated)
            .then_some(refusal)
    }

    /// Returns the statistics of the process. Free space in the keyspace's pages does not count as used memory.
    #[must_use]
    pub fn facts(&mut self) -> ProcessStats {
        let mut facts = self.host.process_stats();
        facts.used_memory = facts
            .used_memory
            .saturating_sub(self.keyspace.idle_memory());
        facts
    }
}
