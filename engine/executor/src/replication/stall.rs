//! A primary whose process was suspended: it refuses writes until it knows that it is still the primary.
//!
//! Shape: while the process or its machine was suspended, Sentinel may have made another server the
//! primary. Writes that this server acknowledges before it learns this would be lost. If a replica
//! or Sentinel still sends something, the server accepts writes again; without that, it does so
//! after a second.
//! Invariant: only the time in which the event loop sleeps counts. A command that takes long does not: the process
//! runs, and what clients have sent meanwhile is only late.
//! Not here: the error that clients get, which is in `dovetail_replication`.

use super::Replicator;
use super::send_changes::Sender;
use crate::NEVER;
use crate::world::World;
use dovetail_base::Micros;
use dovetail_connections::Conn;
use dovetail_replication::{Replica, Stall};
use dovetail_seam::log_event;

/// After the process was frozen, how long writes are refused if no replica or Sentinel sends anything.
const WAIT: Micros = Micros::from_secs(1);

impl Replicator {
    /// Notes that the next turn is due at `due` at the latest. A much later start shows that the process was frozen.
    pub(crate) fn expect_wakeup_at(&mut self, world: &World, due: Micros) {
        let guard = world.replication.stall_guard(&world.config);
        let guard = guard.filter(|_| world.replication.has_followers());
        self.stall_deadline = guard.map_or(NEVER, |guard| due.plus(guard));
    }

    /// Detects that the process was frozen, as by SIGSTOP. Call it first in a turn, before any write is accepted.
    #[inline]
    pub(crate) fn detect_stall(&mut self, world: &mut World) {
        if world.now.monotonic > self.stall_deadline {
            self.begin_stall(world);
        }
    }

    #[cold]
    fn begin_stall(&mut self, world: &mut World) {
        let late = world.now.monotonic.minus(self.stall_deadline);
        self.stall_deadline = NEVER;
        if !world.replication.has_followers() {
            return;
        }
        let guard = world.replication.stall_guard(&world.config);
        let line = format!(
            "The server was suspended for {} ms: writes are refused until a replica or Sentinel confirms that \
             this is still the master",
            late.plus(guard.unwrap_or_default()).as_millis()
        );
        world.host.log(log_event::SERVER_SUSPENDED, &line);
        world.replication.stalled = Some(Stall {
            since: world.now.monotonic,
            offset: None,
        });
        world.update_restriction();
    }
}

/// After the process was frozen, asks the replicas for an acknowledgement. Accepts writes again when one arrives, or
/// when Sentinel sends a command.
pub(super) fn continue_after_stall(world: &mut World, sender: &mut Sender) {
    let Some(stall) = &mut world.replication.stalled else {
        return;
    };
    let since = stall.since;
    debug_assert!(
        since <= world.now.monotonic,
        "the suspension is not over yet"
    );
    let Some(offset) = stall.offset else {
        // Old acknowledgements may still be in the sockets. Send a PING: only a new acknowledgement can reach its
        // offset.
        stall.offset = Some(world.replication.backlog.end() + 1);
        sender.ping_now();
        world.replication.wants_acks = true;
        return;
    };
    let has_answered = |row: &Replica| row.acked_offset >= offset;
    let is_known = world.replication.replicas.servers().any(has_answered);
    let is_known = is_known || has_sentinel_spoken(world, since);
    if is_known || world.now.monotonic >= since.plus(WAIT) {
        world.replication.stalled = None;
        world.update_restriction();
    }
}

/// Whether Sentinel has sent something in this turn. The first turn after the suspension does not count: it handles
/// what was sent before or during the suspension.
fn has_sentinel_spoken(world: &World, since: Micros) -> bool {
    let has_spoken = |conn: &Conn| conn.session.last_active == world.now.monotonic;
    world.now.monotonic > since && sentinel_clients(world).any(has_spoken)
}

/// The connections of Sentinel processes.
pub(super) fn sentinel_clients(world: &World) -> impl Iterator<Item = &Conn> {
    let conns = (0..world.clients.slots()).filter_map(|slot| world.clients.at(slot));
    conns.filter(|conn| conn.session.is_sentinel())
}

/// When a primary whose process was frozen accepts writes again, even if it hears from no other server.
pub(super) fn next_stall_wakeup(world: &World) -> Micros {
    let stalled = world.replication.stalled.as_ref();
    stalled.map_or(NEVER, |stall| stall.since.plus(WAIT))
}
