//! A primary whose process was suspended: it refuses writes until it knows that it is still the primary.
//!
//! Shape: while the process or its machine was suspended, Sentinel may have made another server the
//! primary. Writes that this server acknowledges before it learns this would be lost. If a replica
//! or Sentinel still sends something, the server accepts writes again; without that, it does so
//! after a second.
//! Invariant: only the time in which the event loop sleeps counts. A command that takes long does not: the process
//! runs, and what clients have sent meanwhile is only late.
//! Not here: the error that clients get, which is in `context::replication`.

use super::super::{Engine, NEVER};
use dovetail_base::{Micros, Now};
use dovetail_context::conn::Conn;
use dovetail_context::replication::{Replica, Stall};
use dovetail_seam::log_event;

/// How long writes are refused if no replica or Sentinel sends anything.
const WAIT: Micros = Micros::from_secs(1);

impl Engine {
    /// Notes that the next turn must begin after `sleep` at the latest, to find out if it begins much later.
    pub(crate) fn expect_wakeup_within(&mut self, now: Now, sleep: Micros) {
        let guard = self.replication.stall_guard(&self.config);
        let guard = guard.filter(|_| self.replication.has_followers());
        let due = now.monotonic.plus(sleep);
        self.replication_tasks.stall_deadline = guard.map_or(NEVER, |guard| due.plus(guard));
    }

    /// Detects that the process was suspended. Must be called before anything else in a turn, so that no
    /// write is accepted first.
    #[inline]
    pub(crate) fn detect_stall(&mut self, now: Now) {
        if now.monotonic > self.replication_tasks.stall_deadline {
            self.begin_stall(now);
        }
    }

    #[cold]
    fn begin_stall(&mut self, now: Now) {
        let late = now.monotonic.minus(self.replication_tasks.stall_deadline);
        self.replication_tasks.stall_deadline = NEVER;
        if !self.replication.has_followers() {
            return;
        }
        let guard = self.replication.stall_guard(&self.config);
        let line = format!(
            "The server was suspended for {} ms: writes are refused until a replica or Sentinel confirms that \
             this is still the master",
            late.plus(guard.unwrap_or_default()).as_millis()
        );
        self.host.log(log_event::SERVER_SUSPENDED, &line);
        self.replication.stalled = Some(Stall {
            since: now.monotonic,
            offset: None,
        });
        self.replication
            .update_restriction(now.monotonic, &self.config);
    }

    /// After the process was suspended: asks the replicas for an acknowledgement, and accepts writes again
    /// when there is one, or a command of Sentinel.
    pub(super) fn continue_after_stall(&mut self, now: Now) {
        let Some(stall) = &mut self.replication.stalled else {
            return;
        };
        let since = stall.since;
        debug_assert!(since <= now.monotonic, "the suspension is not over yet");
        let Some(offset) = stall.offset else {
            // Old acknowledgements may still be in the sockets. Send a PING, which only a new one can cover.
            stall.offset = Some(self.replication.backlog.end() + 1);
            self.replication_tasks.needs_ping = true;
            self.replication.wants_acks = true;
            return;
        };
        let has_answered = |row: &Replica| row.acked_offset >= offset;
        let is_known = self.replication.replicas.servers().any(has_answered);
        let is_known = is_known || self.has_sentinel_spoken(now, since);
        if is_known || now.monotonic >= since.plus(WAIT) {
            self.replication.stalled = None;
            self.replication
                .update_restriction(now.monotonic, &self.config);
        }
    }

    /// Whether Sentinel has sent something in this turn. The first turn after the suspension does not count:
    /// it handles what was sent before or during that.
    fn has_sentinel_spoken(&self, now: Now, since: Micros) -> bool {
        let has_spoken = |conn: &Conn| conn.session.last_active == now.monotonic;
        now.monotonic > since && self.sentinel_clients().any(has_spoken)
    }

    /// The connections of Sentinel processes.
    pub(super) fn sentinel_clients(&self) -> impl Iterator<Item = &Conn> {
        let conns = (0..self.clients.slots()).filter_map(|slot| self.clients.at(slot));
        conns.filter(|conn| conn.session.is_sentinel())
    }

    /// When writes are accepted again in any case.
    pub(super) fn next_stall_wakeup(&self) -> Micros {
        let stalled = self.replication.stalled.as_ref();
        stalled.map_or(NEVER, |stall| stall.since.plus(WAIT))
    }
}
