//! Removes clients that have disconnected, or that the server disconnects.
//!
//! Invariant: the requests that a client has delivered are executed, whatever they wait for and however the client ends
//! its connection. There are two exceptions. A command such as BLPOP takes no data for a client that may never read them,
//! and the requests behind it are dropped with it. And a client that the server disconnects runs no further request.

use super::replies::is_close_delayed;
use crate::messages::{drop_subscriptions, forget_caching_client};
use crate::run::end_debug_child;
use crate::waiting::cancel_computation;
use crate::world::World;
use dovetail_base::ConnId;
use dovetail_connections::SessionFlags;
use dovetail_context::ctx::{BlockedOn, UnblockReason};
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::machine::Action;
use dovetail_seam::poller::Close;

/// Removes a client that has disconnected, and returns its flags. `None` if it is no client, or cannot be removed yet.
pub(crate) fn remove_client(world: &mut World, id: ConnId) -> Option<SessionFlags> {
    let runs_script = (world.suspended_script.as_ref()).is_some_and(|it| it.conn == id);
    let is_server = id.is_link() || world.clients.has_flag(id, SessionFlags::REPLICA);
    let goes_on = !is_server && !world.clients.is_closing(id) && has_requests_left(world, id);
    if runs_script || goes_on {
        world.clients.detach(id);
        end_wait_for_acks(world, id);
        return None;
    }
    cancel_waits_and_subscriptions(world, id);
    let conn = world.clients.remove(id)?;
    debug_assert!(
        !conn.session.flags.intersects(SessionFlags::EXECUTING),
        "{id:?} is removed in the middle of its transaction or script"
    );
    for watched in &conn.session.watched {
        world.keyspace.db(watched.db).unwatch(&watched.key, id);
    }
    if conn.session.flags.intersects(SessionFlags::TRACKING) {
        forget_caching_client(&mut world.ctx(), id);
    }
    if world.is_level_logged(LogLevel::Verbose) {
        let peer = &conn.session.socket_info.peer;
        world.host.log(
            log_event::CLIENT_CLOSED,
            &format!("Client closed connection addr={peer}"),
        );
    }
    Some(conn.session.flags)
}

/// Cancels the subscriptions of a connection, its MONITOR, and its blocked command, which gets no reply.
fn cancel_waits_and_subscriptions(world: &mut World, id: ConnId) {
    drop_subscriptions(&mut world.clients, &mut world.pubsub, id);
    let waited = world.blocked.forget(id, &mut world.keyspace);
    world.migrations.has_misled_replicas |= waited.is_some_and(|on| on.completes_import());
    cancel_computation(world, id);
    end_debug_child(world, id);
    world.clients.cancel_wait(id);
    let conn = world.clients.get_mut(id);
    if conn.is_some_and(|conn| conn.session.flags.take(SessionFlags::MONITOR)) {
        world.clients.monitors.retain(|monitor| *monitor != id);
    }
}

/// Whether a client has requests that must still run, although it sends no more. A blocked command alone does not count.
fn has_requests_left(world: &World, id: ConnId) -> bool {
    let Some(conn) = world.clients.get(id) else {
        return false;
    };
    let is_blocked = conn.session.flags.intersects(SessionFlags::BLOCKED);
    let has_input = !conn.input.is_empty();
    match world.blocked.awaited_by(id) {
        Some(BlockedOn::Keys { .. }) => false,
        Some(BlockedOn::Migration) => true,
        Some(_) => has_input,
        // The client waits for its script, or for DEBUG RELOAD.
        None if is_blocked => !world.debug_children.contains(&id),
        None => conn.session.awaited.is_some() || (has_input && world.blocked.is_resuming(id)),
    }
}

/// Ends WAIT or WAITAOF like a timeout, because it might hold back the requests behind it forever.
fn end_wait_for_acks(world: &mut World, id: ConnId) {
    if let Some(BlockedOn::Replicas { .. } | BlockedOn::Durability { .. }) =
        world.blocked.awaited_by(id)
    {
        world.blocked.unblock(id, UnblockReason::Timeout);
    }
}

/// Handles the end of a client's input.
pub(crate) fn on_end_of_input(world: &mut World, id: ConnId) {
    world.clients.half_close(id);
    // Do not wait for the end of the turn: another client might push an element before.
    close_if_peer_finished(world, id);
}

/// If the client has closed its sending side and all its requests have run, closes the connection after the replies.
fn close_if_peer_finished(world: &mut World, id: ConnId) {
    if !world.clients.has_flag(id, SessionFlags::HALF_CLOSED)
        || world.clients.has_flag(id, SessionFlags::CLOSING)
        || world.debug_children.contains(&id)
    {
        return;
    }
    if !has_requests_left(world, id) {
        cancel_waits_and_subscriptions(world, id);
        if let Some(conn) = world.clients.get_mut(id) {
            conn.session.flags.set(SessionFlags::CLOSE_AFTER_REPLY);
        }
    } else if world.clients.may_delay() || world.clients.has_flag(id, SessionFlags::BLOCKED) {
        // A half-close looks like a close. During a long wait, it is more likely a client that has timed out.
        end_wait_for_acks(world, id);
        world.clients.abandon(id);
    }
}

/// Closes the sockets of abandoned clients until fewer than `most` connections count towards `maxclients`. Their requests
/// still run.
pub(super) fn close_abandoned(world: &mut World, most: usize) {
    while world.clients.counted() >= most
        && let Some(id) = world.clients.oldest_abandoned()
    {
        world.clients.detach(id);
        world.out.actions.push(Action::Close(id, Close::Now));
    }
}

/// Closes the connections that were marked for closing in this turn. Returns the clients whose connection has ended
/// before: the poller has no further event for them.
pub(crate) fn close_marked_connections(world: &mut World) -> Vec<ConnId> {
    let mut gone = Vec::new();
    for id in std::mem::take(&mut world.clients.to_close) {
        close_if_peer_finished(world, id);
        let Some(conn) = world.clients.get(id) else {
            continue;
        };
        let how = if conn.session.flags.intersects(SessionFlags::CLOSE_ASAP) {
            Close::Now
        } else if conn
            .session
            .flags
            .intersects(SessionFlags::CLOSE_AFTER_REPLY)
        {
            if is_close_delayed(world, id) {
                // The connection will be marked for closing again once its last delayed reply has been sent.
                continue;
            }
            Close::Graceful
        } else {
            continue;
        };
        let Some(conn) = world.clients.get_mut(id) else {
            continue;
        };
        if conn.session.flags.intersects(SessionFlags::GONE) {
            gone.push(id);
        } else if !conn.closing || how == Close::Now {
            conn.closing = true;
            world.out.actions.push(Action::Close(id, how));
        }
    }
    gone
}
