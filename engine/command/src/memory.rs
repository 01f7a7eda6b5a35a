//! How far the memory in use is above `maxmemory`.

use super::Ctx;
use crate::Server;

impl<S: Server + ?Sized> Ctx<'_, S> {
    /// The bytes that do not count towards `maxmemory`: [`Server::transient_memory`], the current reply buffer, the queued
    /// output of a child process, and TLS sessions.
    #[must_use]
    pub fn transient_memory(&self) -> u64 {
        let outside = self.host.child_output_memory() + self.host.tls_memory();
        self.server
            .transient_memory(self.propagation, self.keyspace)
            + (self.reply.buf.capacity() + outside) as u64
    }

    /// The bytes by which memory use exceeds `maxmemory`, not counting temporary buffers. 0 without a limit. Cheap:
    /// it reads a few counters.
    #[must_use]
    pub fn excess_memory(&mut self) -> u64 {
        self.excess_memory_after(0)
    }

    /// The value of [`Self::excess_memory`] after the dataset has grown by `growth` bytes.
    #[must_use]
    #[inline]
    pub fn excess_memory_after(&mut self, growth: u64) -> u64 {
        let limit = self.config.memory.maxmemory.bytes;
        let used = self.host.used_memory().saturating_add(growth);
        if limit == 0
            || used <= limit
            || (self.ignores_maxmemory() && self.keyspace.tier().is_none())
        {
            return 0;
        }

        let beyond = (used - limit).saturating_sub(self.transient_memory());
        if beyond == 0 {
            return 0;
        }
        beyond.saturating_sub(self.keyspace.idle_memory())
    }

    /// Whether `maxmemory` evicts no keys and refuses no writes: on a replica with `replica-ignore-maxmemory`. Values are still
    /// spilled.
    #[must_use]
    pub fn ignores_maxmemory(&self) -> bool {
        self.config.replication.replica_ignore_maxmemory && self.server.is_replica()
    }

    /// Whether keys may be evicted for `maxmemory`. In `import-mode` they may not, and writes are refused instead.
    #[must_use]
    pub fn may_evict(&self) -> bool {
        !self.config.replication.import_mode && !self.ignores_maxmemory()
    }
}
