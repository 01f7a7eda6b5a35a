//! Frees the memory that a burst has left behind: spare buffers, the capacity of tables, and the garbage of scripts.
//!
//! Buffers keep their capacity between requests, so that a busy server does not allocate. Once a second, each gives up
//! what it has not needed in that second.

use crate::server_state::ServerState;
use dovetail_base::Micros;

/// The time between two trims.
const PERIOD: Micros = Micros::from_secs(1);
/// Freed buffers go back to the system at once if they had more than `maxmemory-clients` divided by this.
const PURGED_SHARE: u64 = 4;
/// Fewer bytes than this are always left to the allocator.
const PURGED_BYTES_MIN: u64 = 64 << 20;

/// The state between two trims.
#[derive(Debug, Default)]
pub(crate) struct Trimmer {
    next: Micros,
    /// The offset of the propagated changes at the last trim.
    propagated: u64,
    /// The offset of the replication stream at the last trim.
    replicated: u64,
    /// The most memory that buffers have had since the last purge.
    buffers_peak: u64,
}

impl Trimmer {
    /// Trims if that is due.
    pub(crate) fn on_cron(&mut self, server: &mut ServerState) {
        self.purge_freed_buffers(server);

        let now = server.now.monotonic;
        if now < self.next {
            return;
        }
        self.next = now.plus(PERIOD);

        server.free_unused_buffers();
        server.clients.trim();
        server.tracking.trim();
        server.scripts.trim();

        // A buffer of changes has not needed more room than all changes of the period together.
        let propagated = advance(&mut self.propagated, server.propagation.end_offset());
        server.propagation.trim(propagated);
        let replicated = advance(&mut self.replicated, server.replication.backlog().end());
        server.replication.trim_buffers(replicated);
    }

    /// The allocator keeps freed pages for ten seconds. After a stalled client or replica is disconnected, the next one
    /// could fill its buffer in that time, and both would be resident.
    fn purge_freed_buffers(&mut self, server: &mut ServerState) {
        let maxmemory = server.config.memory.maxmemory.bytes;
        let limit = server.config.limits.maxmemory_clients.bytes(maxmemory);
        if maxmemory == 0 || limit == 0 {
            return;
        }

        let buffers = server.ctx().transient_memory();
        self.buffers_peak = self.buffers_peak.max(buffers);
        if self.buffers_peak - buffers > (limit / PURGED_SHARE).max(PURGED_BYTES_MIN) {
            server.host.purge_memory();
            self.buffers_peak = buffers;
        }
    }
}

/// Moves `last` to `offset`, and returns the number of bytes between them.
fn advance(last: &mut u64, offset: u64) -> usize {
    let bytes = offset.saturating_sub(std::mem::replace(last, offset));
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
