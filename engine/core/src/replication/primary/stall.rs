//! The stall guard: a primary whose process was suspended refuses writes until it knows that it is still the primary.
//!
//! Shape: while the process or its machine was suspended, Sentinel may have made another server the
//! primary. Writes that this server acknowledges before it learns this would be lost. If a replica
//! or Sentinel still sends something, the server accepts writes again; without that, it does so
//! after a second.
//! Invariant: only the time in which the event loop sleeps counts. A command that takes long does not: the process
//! runs, and what clients have sent meanwhile is only late.
//! Not here: the error that clients get, which is in `restriction`.

use super::replicas::Replica;
use super::send::Sender;
use crate::NEVER;
use crate::client::Conn;
use crate::replication::Replication;
use crate::replication::Replicator;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_seam::log_event;

/// After the process was frozen, how long writes are refused if no replica or Sentinel sends anything.
const WAIT: Micros = Micros::from_secs(1);

/// A period in which the process did not run, as in a paused virtual machine. A failover may have happened
/// meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::replication) struct Stall {
    /// When the process resumed.
    since: Micros,
    /// The offset that replicas must acknowledge to confirm that this is still their primary. `None` until the end
    /// of the iteration that noticed the stall.
    offset: Option<u64>,
}

impl Replicator {
    /// Notes that the next iteration is due at `due` at the latest. A much later start shows that the process was frozen.
    #[inline]
    pub(crate) fn expect_wakeup_at(&mut self, server: &ServerState, due: Micros) {
        let guard = server.replication.stall_guard(&server.config);
        self.stall_deadline = match guard {
            Some(guard) if server.replication.has_followers() => due.plus(guard),
            _ => NEVER,
        };
    }

    /// Detects that the process was frozen, as by SIGSTOP. Call it first in an iteration, before any write is accepted.
    #[inline]
    pub(crate) fn detect_stall(&mut self, server: &mut ServerState) {
        if server.now.monotonic > self.stall_deadline {
            self.begin_stall(server);
        }
    }

    #[cold]
    fn begin_stall(&mut self, server: &mut ServerState) {
        let late = server.now.monotonic.minus(self.stall_deadline);
        self.stall_deadline = NEVER;
        if !server.replication.has_followers() {
            return;
        }
        let guard = server.replication.stall_guard(&server.config);
        let line = format!(
            "The server was suspended for {} ms: writes are refused until a replica or Sentinel confirms that \
             this is still the master",
            late.plus(guard.unwrap_or_default()).as_millis()
        );
        server.host.log(log_event::SERVER_SUSPENDED, &line);
        let (since, offset) = (server.now.monotonic, None);
        set_stall(server, Some(Stall { since, offset }));
    }
}

/// After the process was frozen, asks the replicas for an acknowledgement. Accepts writes again when one arrives, or
/// when Sentinel sends a command.
#[inline]
pub(in crate::replication) fn continue_after_stall(server: &mut ServerState, sender: &mut Sender) {
    let Some(Stall { since, offset }) = server.replication.role.leading().and_then(|it| it.stall)
    else {
        return;
    };
    debug_assert!(
        since <= server.now.monotonic,
        "the suspension is not over yet"
    );

    let Some(offset) = offset else {
        // Old acknowledgements may still be in the sockets. Send a PING: only a new acknowledgement can reach its
        // offset.
        let offset = Some(server.replication.backlog.end() + 1);
        set_stall(server, Some(Stall { since, offset }));
        sender.ping_now();
        server.replication.request_acks();
        return;
    };

    let has_answered = |row: &Replica| row.acked_offset >= offset;
    let is_confirmed = server.replication.replicas.servers().any(has_answered);
    let is_confirmed = is_confirmed || has_sentinel_spoken(server, since);
    if is_confirmed || server.now.monotonic >= since.plus(WAIT) {
        set_stall(server, None);
    }
}

fn set_stall(server: &mut ServerState, stall: Option<Stall>) {
    if let Some(leading) = server.replication.role.leading_mut() {
        leading.stall = stall;
    }
    server.dormant_steps.wake();
    server.update_restriction();
}

/// Whether Sentinel has sent something in this iteration. The first iteration after the suspension does not count: it handles
/// what was sent before or during the suspension.
fn has_sentinel_spoken(server: &ServerState, since: Micros) -> bool {
    let has_spoken = |conn: &Conn| conn.session().last_active() == server.now.monotonic;
    server.now.monotonic > since && sentinel_clients(server).any(has_spoken)
}

/// The connections of Sentinel processes. The name alone is not enough: their user must be able to change roles.
pub(in crate::replication) fn sentinel_clients(
    server: &ServerState,
) -> impl Iterator<Item = &Conn> {
    let conns = (0..server.clients.slots()).filter_map(|slot| server.clients.at(slot));
    conns.filter(|conn| {
        let may_run = |name| conn.session().may_run(&server.acl, name);
        conn.session().is_sentinel() && (may_run("slaveof") || may_run("replicaof"))
    })
}

/// When a primary whose process was frozen accepts writes again, even if it hears from no other server.
#[inline]
pub(in crate::replication) fn next_stall_wakeup(replication: &Replication) -> Micros {
    let stall = replication.role.leading().and_then(|it| it.stall);
    stall.map_or(NEVER, |stall| stall.since.plus(WAIT))
}
