//! Changes of the server's role: becoming a primary, becoming a replica, and fencing.
//!
//! Not here: connections, blocked clients and snapshots. The dispatcher handles them after the command
//! ([`Effects::close_primaries`], `Effects::role_changed`). Before the command, it executes the changes that a replica has
//! received.
//!
//! [`Effects::close_primaries`]: crate::dispatch::Effects::close_primaries

use super::data_loss::DataLossPolicy;
use super::failover::state::PendingShutdown;
use super::history::{History, ReplicationId};
use super::primary_state::Primary;
use super::replicas::Replica;
use super::restart_check::RestartCheck;
use super::state::Fence;
use crate::client::{Clients, SessionFlags, WritePause, pause_writes};
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::{flush_propagation, update_recording};
use crate::expire::update_expiry;
use dovetail_base::Micros;
use dovetail_command::{CmdError, refuse};
use dovetail_config::{ReplicaOf, ShutdownOptions, Text};
use dovetail_seam::log_event;
use dovetail_seam::poller::Endpoint;
use dovetail_seam::replication::LINK_HOST;

/// Makes this server a primary. Its replication history continues at the current offset, so other replicas need only
/// a partial resync.
pub(crate) fn become_primary(ctx: &mut ServerCtx<'_>) {
    ctx.server.replication.fence.is_active = false;
    ctx.server.replication.restart_check = None;
    ctx.config.replication.replicaof = ReplicaOf(None);
    ctx.server.replication.must_compare = false;
    let Some(primary) = ctx.server.replication.primary.take() else {
        return ctx
            .server
            .replication
            .update_restriction(ctx.now.monotonic, ctx.config);
    };
    if primary.host.as_bytes() == LINK_HOST.as_bytes() && primary.loan.is_none() {
        // This server followed a shared log instead of a primary, and that log may hold changes that it has not
        // read.
        let now = ctx.now.monotonic;
        let changes = ctx.keyspace.change_count();
        ctx.server.replication.restart_check = Some(RestartCheck::new(now, changes, true));
        ctx.server.replication.must_compare = true;
    }
    flush_propagation(ctx);
    debug_assert!(
        ctx.server.replication.pending_failover.is_none(),
        "only a primary hands over its role"
    );
    let id = ReplicationId::draw(ctx.rng);
    ctx.server.replication.change_id(id);
    ctx.server.replication.is_streaming = true;
    // A replica that resumes at this offset may have a different database selected, so the next record needs a
    // SELECT.
    ctx.propagation.force_select();
    ctx.server.replication.no_replicas_since = Some(ctx.now.monotonic);
    finish_role_change(ctx, Some(primary));
}

/// Makes this server a replica of `host`, with a partial resync if possible. `data_loss_policy` says how much of this
/// server's own data a full resync may discard.
pub(crate) fn become_replica_of(
    ctx: &mut ServerCtx<'_>,
    host: Text,
    port: u16,
    data_loss_policy: DataLossPolicy,
) {
    flush_propagation(ctx);
    let mut primary = Primary::new(host.clone(), port, ctx.now.monotonic);
    primary.data_loss_policy = data_loss_policy;
    match ctx.server.replication.primary.as_deref() {
        Some(known) => {
            // If the server returns to the same primary, it still has the data that it received from it.
            primary.was_online = known.was_online && known.is_at(&host, port);
            primary.run_id.clone_from(&known.run_id);
        }
        None if ctx.server.replication.is_streaming => {
            ctx.server.replication.last_change = Some(ctx.server.replication.backlog.end());
        }
        None => ctx.server.replication.last_change = None,
    }
    if ctx.propagation.has_open_records() {
        // The changes of the unfinished transaction or script are in the dataset, but not in the replication stream.
        forget_history(ctx);
    }
    ctx.config.replication.replicaof = ReplicaOf(Some((host, port)));
    ctx.server.replication.fence.is_active = false;
    ctx.server.replication.restart_check = None;
    ctx.server.replication.is_complete = false;
    ctx.server.replication.must_compare = false;
    let left = ctx.server.replication.primary.replace(Box::new(primary));
    finish_role_change(ctx, left);
}

/// Switches to a new replication ID, which forces a full resync. Needed when this server has changes that are not in
/// the stream.
pub(crate) fn forget_history(ctx: &mut ServerCtx<'_>) {
    ctx.server.replication.history = History::new(ReplicationId::draw(ctx.rng));
    ctx.server.replication.last_change = None;
}

/// Fences this server for Sentinel's failover `epoch`: it disconnects from its primary and refuses requests of older
/// epochs, until REPLICAOF sets its role.
///
/// # Errors
/// `FENCED` when it has already accepted a newer epoch. The client's next transaction then fails as well: Sentinel
/// sends its orders in a transaction after the fence, and an outdated Sentinel must not change anything. `NOTSYNCED`
/// when it may lack writes that its primary has acknowledged.
pub(crate) fn fence(ctx: &mut ServerCtx<'_>, epoch: u64) -> Result<(), CmdError> {
    let promised = ctx.server.replication.fence.epoch;
    if epoch < promised {
        let text = format!("FENCED this server has already accepted the newer epoch {promised}");
        ctx.session().flags.set(SessionFlags::DIRTY_WATCH);
        return Err(CmdError::text(text));
    }
    let now = ctx.now.monotonic;
    if let Some(primary) = &mut ctx.server.replication.primary {
        if !primary.was_online {
            return refuse(
                "NOTSYNCED This replica has not been in sync with its master, and may lack \
                 acknowledged writes",
            );
        }
        let connection = primary.disconnect(now, Micros::NEVER);
        ctx.server.effects().close_primaries.push(connection);
    }
    // If this server has begun a FAILOVER of its own, cancel it: Sentinel chooses the new primary now.
    ctx.server.effects().abort_failover = ctx.server.replication.pending_failover.is_some();
    ctx.server.replication.fence = Fence {
        epoch,
        is_active: true,
    };
    ctx.server.replication.update_restriction(now, ctx.config);
    Ok(())
}

/// Makes SHUTDOWN wait if a replica lacks some changes or, in a cluster, if a replica can take over as primary.
/// Returns whether the shutdown waits.
pub(crate) fn defer_shutdown(ctx: &mut ServerCtx<'_>, options: ShutdownOptions) -> bool {
    let timeout = u64::from(ctx.config.process.shutdown_timeout_secs);
    flush_propagation(ctx);
    // While a slow script blocks the server, nothing is sent to replicas: waiting would be useless.
    if options.now
        || timeout == 0
        || ctx.server.scripts.busy.is_some()
        || ctx.server.replication.is_replica()
    {
        return false;
    }
    let end = ctx.server.replication.backlog.end();
    // A replica that is still loading a snapshot could not take over in time.
    let has_follower = ctx
        .server
        .replication
        .replicas
        .servers()
        .any(Replica::is_follower);
    let bus = ctx.server.cluster.as_mut().filter(|_| has_follower);
    let hands_over = bus.is_some_and(|bus| bus.offer_takeover());
    if !hands_over && ctx.server.replication.lagging(end).next().is_none() {
        return false;
    }
    if ctx.server.replication.pending_shutdown.is_none() {
        let line = "Waiting for replicas before shutting down.";
        ctx.host.log(log_event::STOP_WAITS, line);
        schedule_shutdown(ctx, options, Micros::from_secs(timeout));
    }
    true
}

/// Stops writes, and ends the server after `timeout` or when all replicas have all changes. SHUTDOWN ABORT
/// cancels that.
pub(crate) fn schedule_shutdown(
    ctx: &mut ServerCtx<'_>,
    options: ShutdownOptions,
    timeout: Micros,
) {
    pause_writes(ctx, WritePause::Shutdown);
    let deadline = ctx.now.monotonic.plus(timeout);
    ctx.server.replication.pending_shutdown = Some(PendingShutdown {
        options,
        deadline,
        saved_at: None,
    });
}

/// Starts writing changes to the backlog. Called when a replica connects, or when replies must wait for replicas.
pub(crate) fn start_streaming(ctx: &mut ServerCtx<'_>) {
    if ctx.server.replication.is_streaming {
        return;
    }
    flush_propagation(ctx);
    ctx.server.replication.is_streaming = true;
    ctx.server.replication.no_replicas_since = None;
    update_recording(ctx);
    debug_assert!(
        ctx.propagation.complete_units().is_empty(),
        "replicas would get changes that the stream does not have yet"
    );
    ctx.server.replication.align(ctx.propagation.start_offset());
}

fn finish_role_change(ctx: &mut ServerCtx<'_>, left: Option<Box<Primary>>) {
    debug_assert_eq!(
        ctx.server.replication.is_replica(),
        ctx.config.replication.replicaof.0.is_some(),
        "CONFIG REWRITE would save another role"
    );
    ctx.host.set_replica(ctx.server.replication.is_replica());
    update_recording(ctx);
    // Records of an open transaction are not in the stream yet.
    ctx.server.replication.align(ctx.propagation.start_offset());
    ctx.server
        .replication
        .update_restriction(ctx.now.monotonic, ctx.config);
    update_expiry(ctx);
    ctx.server.effects().role_changed = true;
    if let Some(left) = left {
        ctx.server.effects().close_primaries.push(left.conn);
    }
}

/// The address at which clients can reach a replica; `None` when it has disconnected.
#[must_use]
pub(crate) fn replica_address(replica: &Replica, clients: &Clients) -> Option<String> {
    if !replica.address.is_empty() {
        return Some(String::from_utf8_lossy(&replica.address).into_owned());
    }
    let conn = clients.get(replica.conn)?;
    Some(match &conn.session.socket_info.peer {
        Endpoint::Ip(address) => address.ip().to_canonical().to_string(),
        Endpoint::Unix(_) if replica.conn.is_link() => LINK_HOST.to_owned(),
        Endpoint::Unix(_) => String::new(),
    })
}

/// The address and port of a replica, which stay the same when it reconnects. Empty when it has disconnected.
#[must_use]
pub(crate) fn replica_name(replica: &Replica, clients: &Clients) -> String {
    let address = replica_address(replica, clients);
    address.map_or_else(String::new, |address| format!("{address}:{}", replica.port))
}
