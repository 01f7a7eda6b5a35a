//! Clients whose FLUSHALL or FLUSHDB has removed the keys, and gets its reply when their memory is free.

use super::UnblockReason;
use crate::server_state::ServerState;
use dovetail_base::ConnId;
use std::collections::VecDeque;

/// The clients that are blocked on [`BlockedOn::Flush`](dovetail_command::ctx::BlockedOn::Flush).
#[derive(Debug, Default)]
pub(super) struct FlushWaits {
    /// The event loop still has garbage of these clients. It frees cold records itself, in slices.
    on_event_loop: Vec<ConnId>,
    /// The garbage of these clients is free when the lazyfree thread has freed this many items since the start. So they
    /// do not wait for what other clients delete later.
    on_thread: VecDeque<(u64, ConnId)>,
}

impl FlushWaits {
    pub(super) fn add(&mut self, conn: ConnId) {
        self.on_event_loop.push(conn);
    }

    pub(super) fn remove(&mut self, conn: ConnId) {
        self.on_event_loop.retain(|other| *other != conn);
        self.on_thread.retain(|(_, other)| *other != conn);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.on_event_loop.is_empty() && self.on_thread.is_empty()
    }

    /// Whether the next iteration must come without an event. The lazyfree thread wakes the event loop by itself.
    pub(super) const fn needs_iteration(&self) -> bool {
        !self.on_event_loop.is_empty()
    }
}

/// Unblocks the clients whose flushed keys are freed.
#[inline]
pub(crate) fn unblock_finished_flushes(server: &mut ServerState) {
    if server.blocked.has_flush_waits() {
        continue_flushes(server);
    }
}

#[cold]
fn continue_flushes(server: &mut ServerState) {
    let (keyspace, host) = (&mut server.keyspace, &mut server.host);
    let waits = &mut server.blocked.flush_waits;

    if waits.needs_iteration() {
        // The thread gets small values too. Otherwise clients that keep deleting them could prolong the wait for ever.
        keyspace.offload_discarded(0, &mut |garbage| host.lazy_free(garbage));
        if keyspace.pending_free() == 0 {
            let last_item = keyspace.offloaded();
            let clients = waits.on_event_loop.drain(..);
            waits
                .on_thread
                .extend(clients.map(|conn| (last_item, conn)));
        }
    }

    let pending = host.lazy_free_pending() as u64;
    let freed = keyspace.offloaded().saturating_sub(pending);
    let is_freed = |(last_item, _): &mut (u64, ConnId)| *last_item <= freed;
    while let Some((_, conn)) = server.blocked.flush_waits.on_thread.pop_front_if(is_freed) {
        server.blocked.unblock(conn, UnblockReason::Satisfied);
    }
}
