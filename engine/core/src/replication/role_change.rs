//! Closes connections and unblocks clients when this server becomes a primary or a replica.

use crate::blocking::Blocked;
use crate::client::{Conn, SessionFlags, WritePause, resume_writes};
use crate::ctx::ServerCtx;
use crate::dispatch::UnblockReason;
use dovetail_base::ids::PRIMARY;
use dovetail_command::ctx::BlockedOn;

/// Aborts a shutdown that waits for replicas. Clients that called SHUTDOWN get an error.
pub(crate) fn abort_shutdown(ctx: &mut ServerCtx<'_>, blocked: &mut Blocked) {
    if ctx.server.replication.pending_shutdown.take().is_some() {
        blocked.fail_shutdown_callers();
        resume_writes(ctx, WritePause::Shutdown);
    }
}

/// Closes the connections and ends the blocked commands that cannot continue after a command has changed this
/// server's role.
pub(crate) fn apply_role_change(ctx: &mut ServerCtx<'_>, blocked: &mut Blocked) {
    let is_replica = ctx.server.replication.is_replica();
    if !is_replica {
        // After a promotion, disconnect the replicas, so that they reconnect and learn the new replication id. After
        // a demotion they stay connected: their data is valid until this server receives other data.
        let rows = ctx.server.replication.replicas.iter().map(|row| row.conn);
        // `PSYNC ... FAILOVER` makes this server the primary. The connection that sent it becomes a replica.
        let replicas: Vec<_> = rows.filter(|conn| *conn != ctx.conn).collect();
        for conn in replicas {
            ctx.server.clients.close_now(conn);
        }
    } else {
        // Unblock all clients: they wait for writes, which a replica does not accept. Only callers of SHUTDOWN keep
        // waiting: in a cluster, the shutdown itself has caused this demotion.
        for conn in blocked.waiting_for(&|on| *on != BlockedOn::Shutdown) {
            blocked.unblock(conn, UnblockReason::RoleChange);
        }
        // As a replica, this server gets no acknowledgements and cannot know whether these
        // writes are safe: close the connections.
        ctx.server.clients.assign_write_replies();
        let clients = ctx.server.clients.in_order().into_iter();
        let unsure = clients.filter(|conn| conn.delayed.has_changes());
        for conn in unsure.map(|conn| conn.id).collect::<Vec<_>>() {
            ctx.server.clients.close_now(conn);
        }
    }
    match (is_replica, ctx.server.clients.get(PRIMARY).is_some()) {
        (true, false) => {
            let mut conn = Conn::internal(PRIMARY, ctx.now.monotonic);
            conn.session.flags.set(SessionFlags::PRIMARY);
            // The primary's commands must never block, just like those inside a transaction.
            conn.session.flags.set(SessionFlags::EXECUTING);
            conn.session.db = ctx.server.replication.db;
            ctx.server.clients.add_detached(conn);
        }
        (false, true) => drop(ctx.server.clients.remove(PRIMARY)),
        _ => {}
    }
}
