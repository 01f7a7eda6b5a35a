//! Removes clients that have disconnected, or that the server disconnects.

use super::replies::is_close_delayed;
use crate::messages::{drop_subscriptions, forget_caching_client};
use crate::run::end_debug_child;
use crate::waiting::{cancel_computation, is_computing_for};
use crate::world::World;
use dovetail_base::ConnId;
use dovetail_connections::{Awaited, SessionFlags};
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::machine::Action;
use dovetail_seam::poller::Close;

/// Removes a client that has disconnected, and returns its flags. `None` if it is no client, or cannot be removed yet.
pub(crate) fn remove_client(world: &mut World, id: ConnId) -> Option<SessionFlags> {
    if let Some(suspended) = &mut world.suspended_script
        && suspended.conn == id
    {
        // The client's script is still running: the connection is removed when it has ended.
        suspended.is_closed = true;
        world.clients.detach(id);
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

/// If the client has closed its sending side, closes the connection after the pending replies. A blocked command
/// such as BLPOP might never end, so it is cancelled. Scripts, MIGRATE, DEBUG RELOAD, long computations and reads of
/// cold values do end, so the connection is closed only after them.
fn close_if_peer_finished(world: &mut World, id: ConnId) {
    let Some(conn) = world.clients.get(id) else {
        return;
    };
    let flags = conn.session.flags;
    let is_behind = flags.intersects(SessionFlags::PAUSED) && world.clients.pause.is_none();
    let is_busy = is_behind
        || world.clients.awaits(id, Awaited::Store)
        || is_computing_for(world, id)
        || world.blocked.waits_for_migration(id)
        || world.orders.reload.is_some_and(|(_, conn)| conn == id)
        || world.debug_children.contains(&id)
        || world
            .suspended_script
            .as_ref()
            .is_some_and(|it| it.conn == id);
    if !flags.intersects(SessionFlags::HALF_CLOSED)
        || flags.intersects(SessionFlags::CLOSING)
        || is_busy
    {
        return;
    }
    cancel_waits_and_subscriptions(world, id);
    if let Some(conn) = world.clients.get_mut(id) {
        conn.session.flags.set(SessionFlags::CLOSE_AFTER_REPLY);
    }
}

/// Closes the connections that were marked for closing in this turn.
pub(crate) fn close_marked_connections(world: &mut World) {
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
        if !conn.closing || how == Close::Now {
            conn.closing = true;
            world.out.actions.push(Action::Close(id, how));
        }
    }
}
