//! The query buffer limit, the output buffer limits and the idle timeout of one connection.

use super::flags::SessionFlags;
use super::input::Partial;
use super::temporary_pages::limit_temporary_pages;
use super::waiting::Awaited;
use crate::client::Clients;
use crate::replication::{leave_changes_to_aof, note_overrun};
use crate::server_state::ServerState;
use crate::stats::{Counter, Gauge, Stats};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_seam::log_event;

/// A hard cap on `client-query-buffer-limit`, because the parser counts offsets in 32 bits.
const INPUT_BYTES_MAX: u64 = 2 << 30;
/// The least number of connections that a cron cycle checks.
const CLIENTS_PER_CYCLE_MIN: usize = 16;
/// Unsent output that an unauthenticated client may have.
const UNAUTHENTICATED_OUTPUT_BYTES: u64 = 1024;

/// Notes that the poller could not send `unsent` bytes of a connection's output, and checks the output limit.
pub(crate) fn on_stalled(server: &mut ServerState, id: ConnId, unsent: usize) {
    debug_assert!(unsent > 0, "all output of {id:?} was sent");
    if server
        .clients
        .get(id)
        .is_some_and(|conn| unsent < conn.unsent)
    {
        server.clients.note_output_progress(id);
    }
    if let Some(conn) = server.clients.get_mut(id) {
        if unsent < conn.unsent {
            // A client that reads a long reply is not idle.
            conn.session.last_active = server.now.monotonic;
        }
        conn.unsent = unsent;
        conn.queued = conn.account.memory();
    }
    server.clients.update_memory(id);
    check_output_limit(server, id);
}

/// Notes that a further part of a large argument has arrived, so its client is not idle.
pub(crate) fn on_filling(clients: &mut Clients, now: Now, id: ConnId) {
    if let Some(conn) = clients.get_mut(id) {
        conn.session.last_active = now.monotonic;
    }
}

/// Notes that the poller has sent the remaining output of a connection.
pub(crate) fn on_drained(clients: &mut Clients, now: Now, id: ConnId) {
    if let Some(conn) = clients.get_mut(id) {
        conn.unsent = 0;
        conn.session.last_active = now.monotonic;
        conn.over_soft_limit_since = Micros::NEVER;
    }
    clients.update_memory(id);
    clients.note_output_progress(id);
    clients.wake(id, Awaited::Drain);
}

/// Closes a connection whose incomplete requests, with those queued by MULTI, are larger than
/// `client-query-buffer-limit`.
pub(super) fn check_input_limit(server: &mut ServerState, id: ConnId) {
    let limit = server
        .config
        .limits
        .client_query_buffer_limit
        .min(INPUT_BYTES_MAX);
    let Some(conn) = server.clients.get(id) else {
        return;
    };
    let multi = conn.session.transaction().multi();
    let held = conn.input.len() + multi.map_or(0, |multi| multi.memory());
    if held as u64 > limit {
        server.stats.add(Counter::QueryLimitCloses, 1);
        let reason =
            format!("its {held} bytes of incomplete requests exceed client-query-buffer-limit");
        server.log_and_close(id, log_event::CLIENT_DROPPED, &reason);
    }
}

/// Closes a connection whose unsent output is over its `client-output-buffer-limit`.
pub(crate) fn check_output_limit(server: &mut ServerState, id: ConnId) {
    let unsent = server.clients.get(id).map_or(0, |conn| conn.output_bytes());
    // For a replica, this adds the unsent changes beyond the normal size of the backlog.
    let used = server
        .replication
        .unshared_output_bytes(id, unsent as u64, &server.config);

    let Some(conn) = server.clients.get_mut(id) else {
        return;
    };
    if conn.session.flags.intersects(SessionFlags::CLOSE_ASAP) {
        return;
    }

    let is_anonymous = conn.session.has(SessionFlags::AUTH_REQUIRED);
    if is_anonymous && used > UNAUTHENTICATED_OUTPUT_BYTES {
        let reason = "an unauthenticated client does not read its output";
        server.log_and_close(id, log_event::CLIENT_DROPPED, reason);
        return;
    }

    let limit = server.config.limits.output_limit(conn.session.class());
    let over_hard = limit.hard_bytes > 0 && used >= limit.hard_bytes;
    let over_soft = limit.soft_bytes > 0 && used >= limit.soft_bytes;
    let soft_time_is_up = if over_soft {
        let now = server.now.monotonic;
        // Start the timer, unless it is running already.
        conn.over_soft_limit_since = conn.over_soft_limit_since.min(now);
        now.minus(conn.over_soft_limit_since) > Micros::from_secs(limit.soft_secs)
    } else {
        conn.over_soft_limit_since = Micros::NEVER;
        false
    };

    if over_hard || soft_time_is_up {
        let reason = format!("output of {used} bytes is over client-output-buffer-limit");
        end_output_at_limit(server, id, &reason);
    }
}

/// Frees the output of a connection that may not have more. That closes it, unless it is a replica that can go on from the AOF.
pub(crate) fn end_output_at_limit(server: &mut ServerState, id: ConnId, reason: &str) {
    if leave_changes_to_aof(server, id) {
        return;
    }

    server.stats.add(Counter::OutputLimitCloses, 1);
    server.log_and_close(id, log_event::CLIENT_DROPPED, reason);
    // If this was a replica in a full resync, keep its next resync from failing the same way.
    note_overrun(server, id);
}

/// Whether a client has sent nothing for longer than `timeout`, and waits for nothing.
fn is_idle(server: &ServerState, id: ConnId) -> bool {
    let timeout = u64::from(server.config.network.timeout_secs);
    let Some(conn) = server.clients.get(id) else {
        return false;
    };
    // A waiting client is not idle, unless it waits only because it does not read its streamed reply.
    let waits = conn.session.has(SessionFlags::WAITING)
        && !(conn.session.awaited == Some(Awaited::Drain) && conn.unsent > 0);
    let exempt = SessionFlags::PUBSUB
        | SessionFlags::MONITOR
        | SessionFlags::REPLICA
        | SessionFlags::SLOT_PEER
        | SessionFlags::CLOSE_ASAP;
    timeout > 0
        && !waits
        && !conn.session.flags.intersects(exempt)
        && server.now.monotonic.minus(conn.session.last_active) > Micros::from_secs(timeout)
}

/// Stores bytes received from a blocked connection, to run later. The connection must have no stored input yet.
pub(super) fn keep_input(stats: &mut Stats, clients: &mut Clients, id: ConnId, bytes: &[u8]) {
    let partial = Partial {
        bytes: bytes.to_vec(),
        ..Partial::default()
    };
    store_partial(stats, clients, id, Box::new(partial));
}

/// Stores input that has not run yet in its connection.
pub(super) fn store_partial(
    stats: &mut Stats,
    clients: &mut Clients,
    id: ConnId,
    partial: Box<Partial>,
) {
    stats.raise(Gauge::RecentMaxInput, partial.unread().len() as u64);
    if let Some(conn) = clients.get_mut(id) {
        debug_assert!(conn.input.is_empty(), "other input of {id:?} would be lost");
        conn.input.partial = Some(partial);
        clients.update_memory(id);
    }
}

/// Checks some of the connections, so that all are checked once a second (`clientsCron` in Redis):
/// closes idle ones and those over their output limits.
pub(crate) fn on_cron(server: &mut ServerState) {
    limit_temporary_pages(server);

    let slots = server.clients.slots();
    let hz = usize::try_from(server.config.network.hz).map_or(10, |hz| hz.max(1));
    let share = (slots / hz).max(CLIENTS_PER_CYCLE_MIN).min(slots);
    for _ in 0..share {
        let slot = (server.clients.cron_slot + 1) % slots;
        server.clients.cron_slot = slot;
        let Some(conn) = server.clients.at(slot) else {
            continue;
        };
        let id = conn.id;
        if is_idle(server, id) {
            let reason = "idle for longer than the timeout";
            server.log_and_close(id, log_event::CLIENT_IDLE, reason);
        } else if conn.unsent > 0 {
            check_output_limit(server, id);
        }
    }
}

/// Lets the idle times and the soft output limits that began in the iteration from `began` to `now` count from `now`.
pub(crate) fn restart_idle_times(server: &mut ServerState, began: Micros, now: Micros) {
    let iteration = began..now;
    for conn in server.clients.rows.iter_mut().flatten() {
        // A waiting client is not idle, and the log of slow replies measures its wait from `last_active`.
        if iteration.contains(&conn.session.last_active) && !conn.session.has(SessionFlags::WAITING)
        {
            conn.session.last_active = now;
        }
        if iteration.contains(&conn.over_soft_limit_since) {
            conn.over_soft_limit_since = now;
        }
    }
}
