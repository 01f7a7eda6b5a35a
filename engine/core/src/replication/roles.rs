//! Changes of the server's role: becoming a primary, and becoming a replica.
//!
//! Before a command changes the role, the dispatcher executes the changes that a replica has received.

use super::primary::failover::{FailoverPhase, Promotion};
use super::primary::replicas::Replica;
use super::quorum::write_last_marker;
use super::replica::disconnect::close_primary_conn;
use super::replica::origin::forget_origin;
use super::replica::primary_state::Primary;
use super::stream::aof_stream::describe_heartbeats;
use super::stream::history::ReplicationId;
use super::trust::{DataLossPolicy, LogWait, RestartCheck};
use crate::blocking::UnblockReason;
use crate::client::{Clients, Conn, SessionFlags, WritePause, pause_writes, resume_writes};
use crate::ctx::ServerCtx;
use crate::dispatch::{AfterDemotion, after_demotion, flush_propagation, update_recording};
use crate::expire::update_expiry;
use crate::persistence::restart_aof_if_mixed;
use dovetail_base::ids::PRIMARY;
use dovetail_command::ctx::BlockedOn;
use dovetail_config::{ReplicaOf, Text};
use dovetail_seam::poller::Endpoint;
use dovetail_seam::replication::LINK_HOST;

/// Makes this server a primary. Its replication history continues at the current offset, so other replicas need only
/// a partial resync, unless it has changed data on its own.
pub(crate) fn become_primary(ctx: &mut ServerCtx<'_>) {
    ctx.server.replication.restart_check = None;
    ctx.server.replication.refuse_late_offers();
    ctx.config.replication.replicaof = ReplicaOf(None);
    ctx.server.replication.must_compare = false;
    // The changes that this server has executed as a replica are in its backlog already, so only
    // the AOF may get them.
    flush_propagation(ctx);
    // The AOF must have all of the old stream before it names a new replication ID.
    describe_heartbeats(ctx);
    ctx.server.replication.look_for_own_changes(ctx.keyspace);
    ctx.server.replication.abandon_repair(ctx.rng);
    let Some(primary) = ctx.server.replication.primary.take() else {
        end_pauses(ctx);
        ctx.server
            .replication
            .update_restriction(ctx.now.monotonic, ctx.config);
        return;
    };

    if primary.host.as_bytes() == LINK_HOST.as_bytes() && primary.recovery.is_none() {
        // This server followed a shared log instead of a primary, and not just to get lost data back.
        begin_check_against_log(ctx);
    }

    debug_assert!(
        ctx.server.replication.pending_failover.is_none(),
        "only a primary hands over its role"
    );
    let id = ReplicationId::draw(ctx.rng);
    // A primary that has only copied lost data back was not chosen by anyone, and a nominee is not confirmed yet.
    let is_chosen = primary.recovery.is_none() && !ctx.server.replication.is_linearizable();
    // A replica whose data do not come from a primary may be the primary itself, restarted from an old snapshot.
    let has_followed = ctx.server.replication.followed_id == Some(ctx.server.replication.id());
    let is_promotion = is_chosen && has_followed;
    ctx.server.replication.change_id(id, is_promotion);
    if is_chosen {
        forget_origin(ctx);
    }
    ctx.server.replication.adopt_own_changes();
    ctx.server.replication.is_streaming = true;
    // A replica that resumes at this offset may have a different database selected, so the next record needs a
    // SELECT.
    ctx.propagation.force_select();
    ctx.server.replication.no_replicas_since = Some(ctx.now.monotonic);
    finish_role_change(ctx, Some(primary));
}

/// Compares the dataset of a promoted server with the replication log, which may hold changes that
/// it has not read. This is the same check as after a restart. Writes wait until it is over.
fn begin_check_against_log(ctx: &mut ServerCtx<'_>) {
    let changes = ctx.keyspace.change_count();
    let log = if ctx.server.replication.has_confirming_link() {
        LogWait::AfterPromotion
    } else {
        LogWait::Over
    };
    let holds_writes = true;
    let check = RestartCheck::new(ctx.now.monotonic, changes, holds_writes, log);
    ctx.server.replication.restart_check = Some(check);
    ctx.server.replication.must_compare = true;

    // The next request of the same pipeline may be a write.
    pause_writes(ctx, WritePause::RestartCheck);
}

/// Makes this server a replica of `host`, with a partial resync if possible. `data_loss_policy` says how much of this
/// server's own data a full resync may discard without precautions.
pub(crate) fn become_replica_of(
    ctx: &mut ServerCtx<'_>,
    host: Text,
    port: u16,
    data_loss_policy: DataLossPolicy,
) {
    follow(ctx, host, port, data_loss_policy, Promotion::NotNeeded);
}

/// Makes this server a replica of the target of its FAILOVER, which it will ask to become the primary.
pub(super) fn hand_over_to(ctx: &mut ServerCtx<'_>, host: Text, port: u16) {
    follow(
        ctx,
        host,
        port,
        DataLossPolicy::Everything,
        Promotion::Pending,
    );
}

/// Makes this server a replica of `host:port`. The connection is opened later.
fn follow(
    ctx: &mut ServerCtx<'_>,
    host: Text,
    port: u16,
    data_loss_policy: DataLossPolicy,
    promotion: Promotion,
) {
    // Put all pending changes into the stream while this server is still the primary, including the
    // position marker of a linearizable shard.
    write_last_marker(ctx);
    flush_propagation(ctx);
    // A nominee (a primary that no majority has confirmed) has made no changes. With its previous
    // replication ID, it can continue the stream of the new primary.
    if ctx.server.replication.is_nominee() {
        ctx.server.replication.return_to_previous_id();
    }

    ctx.server.replication.look_for_own_changes(ctx.keyspace);
    ctx.server.replication.note_replicated_changes(ctx.keyspace);

    let mut primary = Primary::new(host.clone(), port, ctx.now.monotonic);
    primary.data_loss_policy = data_loss_policy;
    primary.promotion = promotion;
    match ctx.server.replication.primary.as_deref() {
        Some(previous) => {
            // If the server returns to the same primary, it still has the data that it received from it.
            primary.was_online = previous.was_online && previous.is_at(&host, port);
            primary.run_id.clone_from(&previous.run_id);
        }
        None if ctx.server.replication.is_streaming => {
            let end = ctx.server.replication.backlog.end();
            ctx.server.replication.last_change.get_or_insert(end);
        }
        None => ctx.server.replication.last_change = None,
    }

    if ctx.propagation.has_open_records() {
        // The changes of the unfinished transaction or script are in the dataset, but not in the replication stream.
        forget_history(ctx);
    }

    if ctx.server.replication.pending_failover.take().is_some() {
        let line = "FAILOVER aborted: this server is no longer the master";
        ctx.host
            .log(dovetail_seam::log_event::FAILOVER_ABORTED, line);
    }
    ctx.server.replication.stalled = None;
    ctx.server.replication.replica_only.clear();
    ctx.config.replication.replicaof = ReplicaOf(Some((host, port)));
    ctx.server.replication.restart_check = None;
    ctx.server.replication.refuse_late_offers();
    ctx.server.replication.is_complete = false;
    ctx.server.replication.must_compare = false;
    let old_primary = ctx.server.replication.primary.replace(Box::new(primary));
    finish_role_change(ctx, old_primary);
}

/// Switches to a new replication ID, which forces a full resync. Needed when this server has changes that are not in
/// the stream.
pub(crate) fn forget_history(ctx: &mut ServerCtx<'_>) {
    let id = ReplicationId::draw(ctx.rng);
    ctx.server.replication.reset_history(id);
    ctx.server.replication.last_change = None;
    ctx.server.replication.forget_marker();
}

/// Starts writing changes to the backlog. Called when a replica connects, or when replies must wait for replicas.
pub(crate) fn start_streaming(ctx: &mut ServerCtx<'_>) {
    if ctx.server.replication.is_streaming {
        return;
    }
    flush_propagation(ctx);
    ctx.server.replication.is_streaming = true;
    ctx.server.replication.last_change = Some(ctx.server.replication.backlog.end());
    ctx.server.replication.no_replicas_since = None;
    update_recording(ctx);
    debug_assert!(
        ctx.propagation.complete_units().is_empty(),
        "replicas would get changes that the stream does not have yet"
    );
    ctx.server.replication.align(ctx.propagation.start_offset());
}

/// Adapts recording, expiry, refused commands and connections to the new role. `old_primary` is the
/// primary that this server has followed until now, if any.
fn finish_role_change(ctx: &mut ServerCtx<'_>, old_primary: Option<Box<Primary>>) {
    debug_assert_eq!(
        ctx.server.replication.is_replica(),
        ctx.config.replication.replicaof.0.is_some(),
        "CONFIG REWRITE would save another role"
    );

    let is_replica = ctx.server.replication.is_replica();
    ctx.host.set_replica(is_replica);
    if let Some(quorum) = &mut ctx.server.replication.quorum {
        quorum.on_role_change(is_replica, ctx.now.monotonic);
    }

    ctx.server.replication.wants_acks = false;
    end_pauses(ctx);
    update_recording(ctx);
    // Records of an open transaction are not in the stream yet.
    ctx.server.replication.align(ctx.propagation.start_offset());
    ctx.server
        .replication
        .update_restriction(ctx.now.monotonic, ctx.config);
    update_expiry(ctx);

    if let Some(old_primary) = old_primary {
        ctx.server.persistence.cancel_set_aside(ctx.config);
        close_primary_conn(ctx, old_primary.conn);
        if !is_replica {
            restart_aof_if_mixed(ctx);
        }
    }
    update_connections(ctx);
}

/// Ends the write pauses of the former role.
fn end_pauses(ctx: &mut ServerCtx<'_>) {
    let replication = &ctx.server.replication;
    let pauses = [
        (
            WritePause::Failover,
            replication.failover() != FailoverPhase::None,
        ),
        (
            WritePause::RestartCheck,
            replication.restart_check.is_some(),
        ),
    ];
    for (pause, is_wanted) in pauses {
        if !is_wanted && ctx.server.clients.has_write_pause(pause) {
            resume_writes(ctx, pause);
        }
    }
}

/// Closes the connections and ends the blocked commands that cannot continue in the new role.
fn update_connections(ctx: &mut ServerCtx<'_>) {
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
        unblock_clients(ctx);
        // As a replica, this server gets no acknowledgements.
        close_unconfirmed_writers(ctx.server.clients);
        if ctx.server.clients.has_flag(ctx.conn, SessionFlags::CLOSING) {
            ctx.server.effects.recheck_client();
        }
    }

    // The pseudo-client that executes the primary's changes exists only on a replica.
    let has_pseudo_client = ctx.server.clients.get(PRIMARY).is_some();
    if is_replica && !has_pseudo_client {
        let mut conn = Conn::internal(PRIMARY, ctx.now.monotonic);
        conn.session_mut().set_flags(SessionFlags::PRIMARY);
        // The primary's commands must never block, just like those inside a transaction.
        conn.session_mut().set_flags(SessionFlags::EXECUTING);
        conn.session_mut().select(ctx.server.replication.db);
        ctx.server.clients.add_detached(conn);
    } else if !is_replica && has_pseudo_client {
        ctx.server.clients.cancel_wait(PRIMARY);
        drop(ctx.server.clients.remove(PRIMARY));
    }
}

/// Unblocks the clients of a server that has become a replica: they wait for writes, which it does not accept.
fn unblock_clients(ctx: &mut ServerCtx<'_>) {
    let is_failing_over = ctx.server.replication.failover() == FailoverPhase::InProgress;

    // Callers of SHUTDOWN keep waiting: in a cluster, the shutdown itself has caused this demotion.
    for conn in ctx
        .server
        .blocked
        .waiting_for(&|on| *on != BlockedOn::Shutdown)
    {
        let keeps_waiting = match after_demotion(ctx, conn) {
            AfterDemotion::Fails => false,
            // The target of a FAILOVER may refuse, so nobody is sent there before `redirect_blocked_clients`.
            AfterDemotion::IsRedirected => is_failing_over,
            AfterDemotion::KeepsWaiting => true,
        };
        if !keeps_waiting {
            ctx.server.blocked.unblock(conn, UnblockReason::RoleChange);
        }
    }
}

/// Sends the clients that have stayed blocked during a FAILOVER to the new primary.
pub(super) fn redirect_blocked_clients(ctx: &mut ServerCtx<'_>) {
    for conn in ctx.server.blocked.waiting_for(&|_| true) {
        if after_demotion(ctx, conn) != AfterDemotion::IsRedirected {
            continue;
        }

        // The first changes of the new primary may arrive in this iteration. The flag keeps them from waking the client,
        // which would pop an element on this replica only.
        if let Some(client) = ctx.server.clients.get_mut(conn) {
            client.session_mut().set_flags(SessionFlags::UNBLOCKED);
        }
        ctx.server.blocked.unblock(conn, UnblockReason::RoleChange);
    }
}

/// Closes the connections whose replies to writes still wait, because these writes may be lost.
pub(crate) fn close_unconfirmed_writers(clients: &mut Clients) {
    clients.assign_write_replies();
    let unsure = clients.in_order().into_iter();
    let unsure = unsure.filter(|conn| conn.delayed().has_changes());
    for conn in unsure.map(|conn| conn.id()).collect::<Vec<_>>() {
        clients.hang_up(conn);
    }
}

/// The address at which clients can reach a replica; `None` when it has disconnected.
#[must_use]
pub(crate) fn replica_address(replica: &Replica, clients: &Clients) -> Option<String> {
    if !replica.address.is_empty() {
        return Some(String::from_utf8_lossy(&replica.address).into_owned());
    }
    let conn = clients.get(replica.conn)?;
    Some(match &conn.session().socket_info().peer {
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
