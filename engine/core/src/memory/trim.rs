//! Frees the memory that a burst has left behind: spare buffers, the capacity of tables, and the garbage of scripts.
//!
//! Buffers keep their capacity between requests, so that a busy server does not allocate. Once a second, each gives up
//! what it has not needed in that second.

use crate::server_state::ServerState;
use dovetail_base::Micros;

/// The time between two trims.
const PERIOD: Micros = Micros::from_secs(1);

/// The state between two trims.
#[derive(Debug, Default)]
pub(crate) struct Trimmer {
    next: Micros,
    /// The offset of the propagated changes at the last trim.
    propagated: u64,
    /// The offset of the replication stream at the last trim.
    replicated: u64,
}

impl Trimmer {
    /// Trims if that is due.
    pub(crate) fn on_cron(&mut self, server: &mut ServerState) {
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
}

/// Moves `last` to `offset`, and returns the number of bytes between them.
fn advance(last: &mut u64, offset: u64) -> usize {
    let bytes = offset.saturating_sub(std::mem::replace(last, offset));
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
