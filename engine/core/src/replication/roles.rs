//! The role of this server, and the one function that changes it.
//!
//! Shape: a caller names a [`Target`], and [`change`] does everything else. The state of a role is dropped with it. Epochs,
//! votes, lease promises, replication IDs and the backlog belong to `Replication`, and so survive every change.
//! Invariant: no other module can assign the role.

use super::primary::catch_up::Goal;
use super::primary::failover::{FailoverPhase, Promotion};
use super::primary::leading::Leading;
use super::primary::replicas::Replica;
use super::primary::restart::{begin_check_against_log, on_recovery_failed};
use super::quorum::write_last_marker;
use super::replica::apply::execute_received;
use super::replica::disconnect::close_primary_conn;
use super::replica::origin::forget_origin;
use super::replica::primary_state::Upstream;
use super::stream::aof_stream::describe_heartbeats;
use super::stream::history::ReplicationId;
use super::trust::DataLossPolicy;
use crate::blocking::UnblockReason;
use crate::client::{Clients, Conn, SessionFlags, WritePause, set_write_pause};
use crate::ctx::ServerCtx;
use crate::dispatch::{AfterDemotion, after_demotion, flush_propagation, update_recording};
use crate::expire::update_expiry;
use crate::persistence::prepare_aof_for_promotion;
use crate::server_state::ServerState;
use dovetail_base::ids::PRIMARY;
use dovetail_command::ctx::BlockedOn;
use dovetail_config::{ReplicaOf, Text};
use dovetail_dataset::keyspace::Db;
use dovetail_seam::log_event;
use dovetail_seam::poller::Endpoint;
use dovetail_seam::replication::LINK_HOST;

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "each server has only one")]
enum Role {
    Primary(Leading),
    Replica(Box<Upstream>),
}

/// The role of this server. Other modules can change the state within the role, but not the role.
#[derive(Debug)]
pub(super) struct CurrentRole(Role);

impl CurrentRole {
    /// A server is a primary until it has loaded its files.
    pub(super) fn at_start() -> Self {
        Self(Role::Primary(Leading {
            has_role_from_start: true,
            ..Leading::default()
        }))
    }

    #[inline]
    pub(super) const fn leading(&self) -> Option<&Leading> {
        match &self.0 {
            Role::Primary(leading) => Some(leading),
            Role::Replica(_) => None,
        }
    }

    #[inline]
    pub(super) const fn leading_mut(&mut self) -> Option<&mut Leading> {
        match &mut self.0 {
            Role::Primary(leading) => Some(leading),
            Role::Replica(_) => None,
        }
    }

    #[inline]
    pub(super) fn upstream(&self) -> Option<&Upstream> {
        match &self.0 {
            Role::Primary(_) => None,
            Role::Replica(upstream) => Some(upstream),
        }
    }

    #[inline]
    pub(super) fn upstream_mut(&mut self) -> Option<&mut Upstream> {
        match &mut self.0 {
            Role::Primary(_) => None,
            Role::Replica(upstream) => Some(upstream),
        }
    }
}

/// Why a server is a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Follow,
    /// It ends a FAILOVER, and asks its new primary to promote itself.
    HandOver(Promotion),
    /// It copies data that it lacks, and then becomes the primary again.
    CatchUp(Goal),
}

/// What a replica's new primary has to do with its last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// Nothing is known beyond their addresses.
    Unknown,
    /// It is the same server, perhaps at a new address.
    Same,
    /// It has taken over from the last one.
    Successor,
}

/// The role that a server is to take.
#[derive(Debug)]
pub(crate) enum Target {
    /// A primary. Its replication history continues, so its replicas need only a partial resync.
    Primary,
    /// The same, for a server that has failed to catch up.
    PrimaryAfterFailedCatchUp,
    /// A replica of this address. The policy says how much of its data a full resync may discard without precautions.
    Replica((Text, u16), DataLossPolicy, Relation),
    /// A replica of the target of its FAILOVER.
    HandOver((Text, u16)),
    /// A replica of a server that is ahead, until it has reached the goal.
    CatchUp((Text, u16), Goal),
}

/// Gives this server another role, after it has executed the changes that it has received.
pub(crate) fn change(server: &mut ServerState, target: Target) {
    execute_received(server);
    change_in_command(&mut server.ctx(), target);
}

/// The rest of [`change`]. A command cannot execute received changes, so it waits for them in the dispatcher
/// (`Traits::LEAVES_PRIMARY`).
pub(crate) fn change_in_command(ctx: &mut ServerCtx<'_>, target: Target) {
    // Pending changes belong to the old role. Those of a primary go into its stream, up to the marker of a linearizable
    // shard. Those of a replica are in its backlog already, so only the AOF may get them.
    write_last_marker(ctx);
    flush_propagation(ctx);
    ctx.server.replication.look_for_own_changes(ctx.keyspace);

    // The other server has announced this name itself.
    if let Target::HandOver((host, _)) | Target::CatchUp((host, _), _) = &target {
        ctx.config.supplied_primary = Some(host.clone());
    }

    let now = ctx.now.monotonic;
    match target {
        Target::Primary | Target::PrimaryAfterFailedCatchUp => become_primary(ctx, &target),
        Target::Replica(address, policy, relation) => {
            let upstream = Upstream::new(address, Purpose::Follow, policy, now);
            become_replica(ctx, upstream, relation);
        }
        Target::HandOver(address) => {
            let purpose = Purpose::HandOver(Promotion::Pending);
            let upstream = Upstream::new(address, purpose, DataLossPolicy::Everything, now);
            become_replica(ctx, upstream, Relation::Unknown);
        }
        Target::CatchUp(address, goal) => {
            let policy = match goal {
                Goal::LostData { .. } => DataLossPolicy::Everything,
                Goal::Position { .. } => DataLossPolicy::LastWrites,
            };
            let upstream = Upstream::new(address, Purpose::CatchUp(goal), policy, now);
            become_replica(ctx, upstream, Relation::Unknown);
        }
    }
}

/// Makes a replica that hands over or catches up an ordinary one, because its upstream has become the primary.
pub(super) fn keep_following(ctx: &mut ServerCtx<'_>) {
    let Some(upstream) = ctx.server.replication.primary_mut() else {
        return;
    };
    let old_purpose = std::mem::replace(&mut upstream.purpose, Purpose::Follow);
    update_admission(ctx);
    if matches!(old_purpose, Purpose::HandOver(_)) {
        redirect_blocked_clients(ctx);
    }
}

fn become_primary(ctx: &mut ServerCtx<'_>, target: &Target) {
    // The AOF must have all of the old stream before it names a new replication ID.
    describe_heartbeats(ctx);
    let (replication, now) = (&mut *ctx.server.replication, ctx.now.monotonic);
    if let Some(leading) = replication.role.leading_mut() {
        // Whoever has chosen this server has also chosen its data.
        leading.end_restart_check();
        leading.must_compare = false;
        leading.has_role_from_start = false;
        return update_admission(ctx);
    }

    let is_recovery = replication.is_copying_lost_data();
    let has_followed_log = replication.primary().is_some_and(Upstream::is_log);
    replication.abandon_repair(ctx.rng);
    let leading = Leading {
        // A server that has failed to take its data back is still the one that has restarted without them.
        has_role_from_start: is_recovery && matches!(target, Target::PrimaryAfterFailedCatchUp),
        ..Leading::default()
    };
    let old_role = std::mem::replace(&mut replication.role.0, Role::Primary(leading));
    replication.enter_quorum_stage(now);

    // A primary that has only copied lost data back was not chosen by anyone, and a nominee is not confirmed yet.
    let is_chosen = !is_recovery && !replication.is_linearizable();
    // A replica whose data do not come from a primary may be the primary itself, restarted from an old snapshot.
    let has_followed = replication.followed_id == Some(replication.id());
    replication.change_id(ReplicationId::draw(ctx.rng), is_chosen && has_followed);
    replication.adopt_own_changes();
    replication.is_streaming = true;
    // A replica that resumes at this offset may have a different database selected, so the next record needs a
    // SELECT.
    ctx.propagation.force_select();
    if is_chosen {
        forget_origin(ctx);
    }

    match target {
        Target::PrimaryAfterFailedCatchUp if is_recovery => on_recovery_failed(ctx),
        Target::PrimaryAfterFailedCatchUp => ctx.server.replication.postpone_copying(now),
        _ if has_followed_log && !is_recovery => begin_check_against_log(ctx),
        _ => {}
    }
    adapt_server(ctx, old_role);
}

/// The connection to the primary is opened later.
fn become_replica(ctx: &mut ServerCtx<'_>, mut upstream: Upstream, relation: Relation) {
    let (replication, now) = (&mut *ctx.server.replication, ctx.now.monotonic);
    // A nominee, or a primary that has lost data, has made no changes. With its previous replication ID, it can continue
    // the stream of its new primary.
    let is_recovery = matches!(upstream.purpose, Purpose::CatchUp(Goal::LostData { .. }));
    if replication.is_nominee() || is_recovery {
        replication.return_to_previous_id();
    }
    replication.note_replicated_changes(ctx.keyspace);
    replication.has_abandoned_replies |=
        replication.waits_for_acks() && replication.released() < ctx.propagation.last_record_end();

    match &mut replication.role.0 {
        Role::Replica(previous) => upstream.inherit(previous, relation, now),
        Role::Primary(leading) => {
            if leading.failover.is_some() && !matches!(upstream.purpose, Purpose::HandOver(_)) {
                let line = "FAILOVER aborted: this server is no longer the master";
                ctx.host.log(log_event::FAILOVER_ABORTED, line);
            }
            // Data that were never in a stream cannot be those of another server.
            let has_shared = replication.is_streaming || leading.may_have_followed;
            let is_blank = replication.blank_id.is_some()
                && replication.followed_id.is_none()
                && ctx.keyspace.iter().all(Db::is_empty);
            upstream.lacks_data = upstream.promotion().is_none() && (is_blank || !has_shared);

            let last_change = replication.last_change.unwrap_or(replication.backlog.end());
            replication.last_change = replication.is_streaming.then_some(last_change);
        }
    }

    let old_role = std::mem::replace(&mut replication.role.0, Role::Replica(Box::new(upstream)));
    replication.enter_quorum_stage(now);
    if ctx.propagation.has_open_records() {
        // The changes of the unfinished transaction or script are in the dataset, but not in the replication stream.
        forget_history(ctx);
    }
    adapt_server(ctx, old_role);
}

/// Adapts the rest of the server to the new role.
fn adapt_server(ctx: &mut ServerCtx<'_>, old_role: Role) {
    let upstream = ctx.server.replication.primary();
    let is_replica = upstream.is_some();
    ctx.config.replication.replicaof = ReplicaOf(upstream.map(|it| (it.host.clone(), it.port)));
    ctx.host.set_replica(is_replica);

    update_recording(ctx);
    // Records of an open transaction are not in the stream yet.
    ctx.server.replication.align(ctx.propagation.start_offset());
    update_admission(ctx);
    update_expiry(ctx);

    if let Role::Replica(old_upstream) = old_role {
        ctx.server.persistence.cancel_set_aside(ctx.config);
        close_primary_conn(ctx, old_upstream.conn);
        if !is_replica {
            prepare_aof_for_promotion(ctx);
        }
    }
    update_connections(ctx);
}

/// Updates which commands are refused, and whether writes wait.
fn update_admission(ctx: &mut ServerCtx<'_>) {
    let replication = &mut *ctx.server.replication;
    replication.update_restriction(ctx.now.monotonic, ctx.config);

    let is_failing_over = replication.failover() != FailoverPhase::None;
    let awaits_lost_data = replication.awaits_lost_data();
    set_write_pause(ctx, WritePause::Failover, is_failing_over);
    set_write_pause(ctx, WritePause::RestartCheck, awaits_lost_data);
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
    update_recording(ctx);
    debug_assert!(
        ctx.propagation.complete_units().is_empty(),
        "replicas would get changes that the stream does not have yet"
    );
    ctx.server.replication.align(ctx.propagation.start_offset());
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
fn redirect_blocked_clients(ctx: &mut ServerCtx<'_>) {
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
