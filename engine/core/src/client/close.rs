//! Frees clients that have disconnected, or that the server disconnects (`freeClient` in Redis).
//!
//! | the client | its requests that have not run |
//! | --- | --- |
//! | closes or half-closes, which look the same | run, and get their replies |
//! | resets the connection, or a send to it fails | run, except for reads |
//! | is disconnected by the server, as with CLIENT KILL | are dropped |
//!
//! In the first two rows, a request is dropped all the same, with all that follow it:
//! - if the client has left during CLIENT PAUSE, a failover or a shutdown, which holds the request back. It has probably
//!   timed out, and will send the request again.
//! - if it is a command such as BLPOP, which must take no data for a client that may never read them.
//! - if the client has to log in, and has used up the few requests that it gets for that.

use super::flags::SessionFlags;
use super::reply::is_close_delayed;
use super::waiting::Awaited;
use crate::blocking::{Blocked, UnblockReason};
use crate::client::Clients;
use crate::ctx::ServerCtx;
use crate::pubsub::drop_subscriptions;
use crate::replication::Replica;
use crate::replication::reconnect_to_primary;
use crate::scripting::end_debug_child;
use crate::server_state::ServerState;
use crate::tracking::forget_caching_client;
use crate::transaction::forget_watched_keys;
use dovetail_base::ConnId;
use dovetail_base::ids::PRIMARY;
use dovetail_command::ctx::BlockedOn;
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::machine::{Action, Outbox};
use dovetail_seam::poller::Close;

/// Removes a client that has disconnected, and returns its flags. `None` if it is no client, or cannot be removed yet.
pub(crate) fn remove_client(server: &mut ServerState, id: ConnId) -> Option<SessionFlags> {
    note_departure(&mut server.clients, id);
    let runs_script = server
        .suspended_script
        .as_ref()
        .is_some_and(|script| script.conn() == id);
    let is_server = id.is_link() || server.clients.has_flag(id, SessionFlags::REPLICA);
    let keeps_running =
        !is_server && !server.clients.is_closing(id) && has_requests_left(server, id);
    // The requests that a client has sent still run. Its state stays, detached from the connection,
    // until they have ended.
    if runs_script || keeps_running {
        server.clients.detach(id);
        // End WAIT or WAITAOF, which might hold back the remaining requests forever.
        end_wait_for_acks(&mut server.blocked, id);
        return None;
    }

    cancel_waits_and_subscriptions(server, id);
    forget_watched_keys(&mut server.ctx(), id);
    let conn = server.clients.remove(id)?;
    debug_assert!(
        !conn.session.flags.intersects(SessionFlags::EXECUTING),
        "{id:?} is removed in the middle of its transaction or script"
    );

    if let Some(testing) = server.clients.testing_mut() {
        testing.forget(id);
    }
    server.clients.active.remove(conn.counted_in);
    if conn.session.flags.intersects(SessionFlags::TRACKING) {
        forget_caching_client(&mut server.ctx(), id);
    }

    if server.is_level_logged(LogLevel::Verbose) {
        let peer = &conn.session.socket_info.peer;
        server.host.log(
            log_event::CLIENT_CLOSED,
            &format!("Client closed connection addr={peer}"),
        );
    }
    Some(conn.session.flags)
}

/// Cancels the subscriptions of a connection, its MONITOR and MEMORY TRACE, and its blocked command, which gets no reply.
fn cancel_waits_and_subscriptions(server: &mut ServerState, id: ConnId) {
    drop_subscriptions(&mut server.clients, &mut server.pubsub, id);
    let waited = server.blocked.forget(id, &mut server.keyspace);
    if waited.is_some_and(|on| on.completes_import()) {
        server.migrations.note_abandoned_import();
    }
    end_debug_child(server, id);
    server.clients.cancel_wait(id);
    server.clients.remove_monitor(id);
    server.stats.end_key_trace(id);
}

/// Notes whether a client leaves during a pause. One that has left earlier has not timed out because of it.
fn note_departure(clients: &mut Clients, id: ConnId) {
    if clients.has_requested_pause()
        && let Some(session) = clients.session_mut(id)
        && !session.has(SessionFlags::HALF_CLOSED | SessionFlags::OUTPUT_LOST)
    {
        session.set_flags(SessionFlags::LEFT_DURING_PAUSE);
    }
}

/// Whether a client has requests that must still run, although it sends no more. A blocked command alone does not count.
fn has_requests_left(server: &ServerState, id: ConnId) -> bool {
    let Some(conn) = server.clients.get(id) else {
        return false;
    };
    let is_blocked = conn.session.flags.intersects(SessionFlags::BLOCKED);
    let has_input = !conn.input.is_empty();
    match server.blocked.awaited_by(id) {
        Some(BlockedOn::Keys { .. }) => false,
        Some(BlockedOn::Migration | BlockedOn::Flush) => true,
        Some(_) => has_input,
        // The client waits for its script, or for DEBUG RELOAD.
        None if is_blocked => !server.debug_children.contains(&id),
        None if conn.session.awaited == Some(Awaited::EndOfPause) => {
            !(conn.session.has(SessionFlags::LEFT_DURING_PAUSE)
                && server.clients.has_requested_pause())
        }
        None => conn.session.awaited.is_some(),
    }
}

/// Ends WAIT or WAITAOF like a timeout, because it might hold back the requests behind it forever.
fn end_wait_for_acks(blocked: &mut Blocked, id: ConnId) {
    if let Some(BlockedOn::Replicas { .. } | BlockedOn::Durability { .. }) = blocked.awaited_by(id)
    {
        blocked.unblock(id, UnblockReason::Timeout);
    }
}

/// Handles the end of a client's input.
pub(crate) fn on_end_of_input(server: &mut ServerState, id: ConnId) {
    // Such a replica has gone. Behind a proxy, its output may never drain, and AOF rewrites would wait for it.
    let is_waited_for = |row: &Replica| row.conn() == id && row.needs_aof();
    if server.replication.replicas().iter().any(is_waited_for) {
        server.clients.close_now(id);
        return;
    }

    note_departure(&mut server.clients, id);
    server.clients.half_close(id);
    // Do not wait for the end of the iteration: another client might push an element before.
    close_if_peer_finished(server, id);
}

/// Handles a failed send to a client whose input has not ended yet.
pub(crate) fn on_output_lost(clients: &mut Clients, id: ConnId) {
    note_departure(clients, id);
    if let Some(session) = clients.session_mut(id) {
        session.set_flags(SessionFlags::OUTPUT_LOST);
    }
}

/// If the client has closed its sending side and all its requests have run, closes the connection after the replies.
fn close_if_peer_finished(server: &mut ServerState, id: ConnId) {
    if !server.clients.has_flag(id, SessionFlags::HALF_CLOSED)
        || server.clients.has_flag(id, SessionFlags::CLOSING)
        || server.debug_children.contains(&id)
    {
        return;
    }
    if !has_requests_left(server, id) {
        cancel_waits_and_subscriptions(server, id);
        if let Some(conn) = server.clients.get_mut(id) {
            conn.session.flags.insert(SessionFlags::CLOSE_AFTER_REPLY);
        }
    } else if server.clients.may_delay() || server.clients.has_flag(id, SessionFlags::BLOCKED) {
        // A half-close looks like a close. During a long wait, it is more likely a client that has timed out.
        end_wait_for_acks(&mut server.blocked, id);
        server.clients.abandon(id);
    }
}

/// Closes the sockets of abandoned clients until fewer than `most` connections count towards `maxclients`. Their requests
/// still run.
pub(super) fn close_abandoned(clients: &mut Clients, out: &mut Outbox, most: usize) {
    while clients.counted() >= most
        && let Some(id) = clients.oldest_abandoned()
    {
        clients.detach(id);
        out.actions.push(Action::Close(id, Close::Now));
    }
}

/// Closes the connections that were marked for closing in this iteration. Returns the clients whose connection has ended
/// before: the poller has no further event for them.
#[inline]
pub(crate) fn close_marked_connections(server: &mut ServerState) -> Vec<ConnId> {
    let mut gone = Vec::new();
    for id in std::mem::take(&mut server.clients.to_close) {
        close_if_peer_finished(server, id);
        let Some(conn) = server.clients.get(id) else {
            continue;
        };

        let flags = conn.session.flags;
        let how = if flags.intersects(SessionFlags::CLOSE_ASAP) {
            Close::Now
        } else if flags.intersects(SessionFlags::CLOSE_AFTER_REPLY) && !is_close_delayed(server, id)
        {
            Close::Graceful
        } else {
            // A connection with delayed replies is marked again once the last one has been sent.
            continue;
        };

        if flags.intersects(SessionFlags::GONE) {
            gone.push(id);
            continue;
        }
        // Ask the poller only once, unless an immediate close must replace a graceful one.
        if let Some(conn) = server.clients.get_mut(id)
            && (!conn.closing || how == Close::Now)
        {
            conn.closing = true;
            server.out.actions.push(Action::Close(id, how));
        }
    }
    gone
}

/// Closes a connection without sending its remaining replies, as CLIENT KILL does.
pub(crate) fn kill_client(ctx: &mut ServerCtx<'_>, conn: ConnId) {
    if conn == ctx.conn {
        // A client that kills itself still gets the reply.
        ctx.server.clients.close_after_reply(conn);
        ctx.server.effects.recheck_client();
    } else if conn == PRIMARY {
        reconnect_to_primary(ctx);
    } else {
        ctx.server.clients.close_now(conn);
        drop_subscriptions(ctx.server.clients, ctx.server.pubsub, conn);
    }
}
