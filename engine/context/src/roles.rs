//! Changes of the server's role: becoming a primary, becoming a replica, and fencing.
//!
//! Not here: connections, blocked clients and snapshots. The executor handles them after the command
//! ([`Effects::close_primaries`], [`Effects::role_changed`]). Before the command, it executes the changes that a replica has
//! received.
//!
//! [`Effects::close_primaries`]: super::Effects::close_primaries

use super::{CmdError, Ctx};
use crate::refuse;
use dovetail_base::Micros;
use dovetail_config::{ReplicaOf, ShutdownOptions, Text};
use dovetail_connections::{Clients, SessionFlags, WritePause};
use dovetail_replication::{
    Fence, History, PendingShutdown, Primary, Replica, ReplicationId, RestartCheck, Sacrifice,
};
use dovetail_seam::log_event;
use dovetail_seam::poller::Endpoint;
use dovetail_seam::replication::LINK_HOST;

/// Makes this server a primary. Its replication history continues at the current offset, so other replicas need only
/// a partial resync.
pub fn become_primary(ctx: &mut Ctx<'_>) {
    ctx.replication.fence.is_active = false;
    ctx.replication.restart_check = None;
    ctx.config.replication.replicaof = ReplicaOf(None);
    ctx.replication.must_compare = false;
    let Some(primary) = ctx.replication.primary.take() else {
        return (ctx.replication).update_restriction(ctx.now.monotonic, ctx.config);
    };
    if primary.host.as_bytes() == LINK_HOST.as_bytes() && primary.loan.is_none() {
        // This server followed a shared log instead of a primary, and that log may hold changes that it has not
        // read.
        let (now, changes) = (ctx.now.monotonic, ctx.keyspace.change_count());
        ctx.replication.restart_check = Some(RestartCheck::new(now, changes, true));
        ctx.replication.must_compare = true;
    }
    ctx.flush_propagation();
    debug_assert!(
        ctx.replication.handover.is_none(),
        "only a primary hands over its role"
    );
    let id = ReplicationId::draw(ctx.rng);
    ctx.replication.change_id(id);
    ctx.replication.is_streaming = true;
    // A replica that resumes at this offset may have a different database selected, so the next record needs a
    // SELECT.
    ctx.propagation.force_select();
    ctx.replication.no_replicas_since = Some(ctx.now.monotonic);
    finish_role_change(ctx, Some(primary));
}

/// Makes this server a replica of `host`, with a partial resync if possible. `sacrifice` says how much of this
/// server's own data a full resync may discard.
pub fn become_replica_of(ctx: &mut Ctx<'_>, host: Text, port: u16, sacrifice: Sacrifice) {
    ctx.flush_propagation();
    let mut primary = Primary::new(host.clone(), port, ctx.now.monotonic);
    primary.sacrifice = sacrifice;
    match ctx.replication.primary.as_deref() {
        Some(known) => {
            // If the server returns to the same primary, it still has the data that it received from it.
            primary.was_online = known.was_online && known.is_at(&host, port);
            primary.run_id.clone_from(&known.run_id);
        }
        None if ctx.replication.is_streaming => {
            ctx.replication.last_change = Some(ctx.replication.backlog.end());
        }
        None => ctx.replication.last_change = None,
    }
    if ctx.propagation.has_open_records() {
        // The changes of the unfinished transaction or script are in the dataset, but not in the replication stream.
        forget_history(ctx);
    }
    ctx.config.replication.replicaof = ReplicaOf(Some((host, port)));
    ctx.replication.fence.is_active = false;
    ctx.replication.restart_check = None;
    (ctx.replication.is_complete, ctx.replication.must_compare) = (false, false);
    let left = ctx.replication.primary.replace(Box::new(primary));
    finish_role_change(ctx, left);
}

/// Switches to a new replication ID, which forces a full resync. Needed when this server has changes that are not in
/// the stream.
pub fn forget_history(ctx: &mut Ctx<'_>) {
    ctx.replication.history = History::new(ReplicationId::draw(ctx.rng));
    ctx.replication.last_change = None;
}

/// Fences this server for Sentinel's failover `epoch`: it disconnects from its primary and refuses requests of older
/// epochs, until REPLICAOF sets its role.
///
/// # Errors
/// `FENCED` when it has already accepted a newer epoch. The client's next transaction then fails as well: Sentinel
/// sends its orders in a transaction after the fence, and an outdated Sentinel must not change anything. `NOTSYNCED`
/// when it may lack writes that its primary has acknowledged.
pub fn fence(ctx: &mut Ctx<'_>, epoch: u64) -> Result<(), CmdError> {
    let promised = ctx.replication.fence.epoch;
    if epoch < promised {
        let text = format!("FENCED this server has already accepted the newer epoch {promised}");
        ctx.session().flags.set(SessionFlags::DIRTY_WATCH);
        return Err(CmdError::text(text));
    }
    let now = ctx.now.monotonic;
    if let Some(primary) = &mut ctx.replication.primary {
        if !primary.was_online {
            return refuse(
                "NOTSYNCED This replica has not been in sync with its master, and may lack \
                 acknowledged writes",
            );
        }
        let connection = primary.disconnect(now, Micros::NEVER);
        ctx.effects().close_primaries.push(connection);
    }
    // If this server has begun a FAILOVER of its own, cancel it: Sentinel chooses the new primary now.
    ctx.effects().abort_failover = ctx.replication.handover.is_some();
    ctx.replication.fence = Fence {
        epoch,
        is_active: true,
    };
    ctx.replication.update_restriction(now, ctx.config);
    Ok(())
}

/// Makes SHUTDOWN wait if a replica lacks some changes or, in a cluster, if a replica can take over as primary.
/// Returns whether the shutdown waits.
pub fn defer_shutdown(ctx: &mut Ctx<'_>, options: ShutdownOptions) -> bool {
    let timeout = u64::from(ctx.config.process.shutdown_timeout_secs);
    ctx.flush_propagation();
    // While a slow script blocks the server, nothing is sent to replicas: waiting would be useless.
    if options.now || timeout == 0 || ctx.scripts.busy.is_some() || ctx.replication.is_replica() {
        return false;
    }
    let end = ctx.replication.backlog.end();
    // A replica that is still loading a snapshot could not take over in time.
    let has_follower = ctx.replication.replicas.servers().any(Replica::is_follower);
    let bus = ctx.cluster.as_mut().filter(|_| has_follower);
    let hands_over = bus.is_some_and(|bus| bus.offer_takeover());
    if !hands_over && ctx.replication.lagging(end).next().is_none() {
        return false;
    }
    if ctx.replication.pending_shutdown.is_none() {
        let line = "Waiting for replicas before shutting down.";
        ctx.host.log(log_event::STOP_WAITS, line);
        schedule_shutdown(ctx, options, Micros::from_secs(timeout));
    }
    true
}

/// Stops writes, and ends the server after `timeout` or when all replicas have all changes. SHUTDOWN ABORT
/// cancels that.
pub fn schedule_shutdown(ctx: &mut Ctx<'_>, options: ShutdownOptions, timeout: Micros) {
    ctx.pause_writes(WritePause::Shutdown);
    let deadline = ctx.now.monotonic.plus(timeout);
    ctx.replication.pending_shutdown = Some(PendingShutdown {
        options,
        deadline,
        saved_at: None,
    });
}

/// Starts writing changes to the backlog. Called when a replica connects, or when replies must wait for replicas.
pub fn start_streaming(ctx: &mut Ctx<'_>) {
    if ctx.replication.is_streaming {
        return;
    }
    ctx.flush_propagation();
    ctx.replication.is_streaming = true;
    ctx.replication.no_replicas_since = None;
    ctx.update_recording();
    debug_assert!(
        ctx.propagation.complete_units().is_empty(),
        "replicas would get changes that the stream does not have yet"
    );
    ctx.replication.align(ctx.propagation.start_offset());
}

fn finish_role_change(ctx: &mut Ctx<'_>, left: Option<Box<Primary>>) {
    debug_assert_eq!(
        ctx.replication.is_replica(),
        ctx.config.replication.replicaof.0.is_some(),
        "CONFIG REWRITE would save another role"
    );
    ctx.host.set_replica(ctx.replication.is_replica());
    ctx.update_recording();
    // Records of an open transaction are not in the stream yet.
    ctx.replication.align(ctx.propagation.start_offset());
    ctx.replication
        .update_restriction(ctx.now.monotonic, ctx.config);
    ctx.update_expiry();
    ctx.effects().role_changed = true;
    if let Some(left) = left {
        ctx.effects().close_primaries.push(left.conn);
    }
}

/// The address at which clients can reach a replica; `None` when it has disconnected.
#[must_use]
pub fn replica_address(replica: &Replica, clients: &Clients) -> Option<String> {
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
pub fn replica_name(replica: &Replica, clients: &Clients) -> String {
    let address = replica_address(replica, clients);
    address.map_or_else(String::new, |address| format!("{address}:{}", replica.port))
}
