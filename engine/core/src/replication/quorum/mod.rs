//! Makes the shard linearizable under `replication-mode quorum` and `all` (decision 0038).
//!
//! Shape: `dovetail_quorum` has the rules. A server that was made a primary is a nominee until a majority confirms it
//! (`nominee`). Then it writes markers, and lets its replies wait for rounds of acknowledgements (`term`). A replica votes in
//! its handshake, and acknowledges rounds (`follower`). `file` keeps the promise, and `synced` how far the AOF must reach.
//! A server that is ahead of its new primary undoes its tail (`repair`).
//! With `quorum-members`, and in a cluster, the servers choose the nominee themselves (`election`).
//! `roster` remembers their list, and `lineage` protects the data that servers have before a shard exists.
//! `dismissal` sends clients away while this server cannot serve them, and `sentinel_guard` refuses Sentinel.
//! `identity` tells the other servers from clients that merely may replicate.
//! `flow` slows down the writers to the pace of the replicas.
//!
//! Invariants:
//! - A reply shows data only if a majority has confirmed the primary in the present epoch since the request arrived, or
//!   if the primary still holds a lease of that epoch after the request has run.
//! - A reply shows only confirmed changes. Under a lease, a read waits just for those of its keys (`command::unsynced`).
//! - No promise, report or acknowledgement is sent while the file lacks something that it depends on.
//! - Safety does not depend on the election or the cluster bus.
//! - In a shard that elects its primary, only a member that a majority has chosen begins an epoch.
//!   While a healthy member is connected to a healthy majority, the shard serves.
//! - Only a client with the members' login can vote or send heartbeats (`identity`). A server with `quorum-members`
//!   sends its password only to a server that has proved that it knows it (decision 0031).
//! - With `quorum-members`, only a process that has answered at a listed address counts as a voter or a copy (`identity`).
//! - Load never deposes a primary. A member that is busy for less than 30 seconds stays up, a round
//!   waits for replicas that make progress, and writers wait while too many bytes are unconfirmed (`flow`).
//! - A primary without a majority ends the waits and subscriptions of its clients, and sends them away (`dismissal`).
//!   Connections that use no data stay open.
//! - One of the `quorum-members` says `master` only while it serves, and closes each connection that it refuses as a
//!   replica.

mod dismissal;
mod election;
mod file;
mod flow;
mod follower;
mod identity;
mod lineage;
mod nominee;
pub(super) mod repair;
mod requirements;
mod roster;
mod sentinel_guard;
mod status;
mod synced;
mod term;

pub(crate) use dismissal::check_publisher;
pub(crate) use election::{
    DISCOVERY_COMMANDS, Discovery, Election, awaits_members, due as next_election_step,
    knows_primary, on_member_event,
};
pub(super) use election::{check_member_changes, handover_timeout, on_heartbeat};
pub(crate) use election::{is_busy_notice, on_busy_notice};
pub(crate) use flow::throttle_writers;
pub(super) use flow::{Progress, report_receipt};
pub(crate) use follower::read_marker;
pub(super) use follower::{
    SyncPermission, acknowledged_offset, advance_vote, continue_vote, leave_for_other_mode,
};
pub(super) use identity::check_member_login;
pub(crate) use identity::{has_member_login, is_discovery_channel};
pub(super) use lineage::check_founder;
pub(super) use nominee::{Ballot, on_report};
pub(super) use requirements::check_changes;
pub(crate) use requirements::check_requirements;
pub(super) use sentinel_guard::check_role_change;
pub(crate) use sentinel_guard::warn_of_sentinel;
pub(super) use status::info;
pub(crate) use status::{chained_members, foreign_replicas, why_unconfirmed};
pub(super) use term::{begin_round, needs_round, write_last_marker};
pub(crate) use term::{has_lease, write_marker};

use super::roles::{self, Target};
use super::state::Replication;
use crate::NEVER;
use crate::ctx::ServerCtx;
use crate::expire::update_expiry;
use crate::server_state::ServerState;
use dismissal::Dismissal;
use dovetail_base::Micros;
use dovetail_config::AppendFsync;
use dovetail_quorum::{Marker, Report, Role, Voter};
use dovetail_seam::log_event;
use file::PromiseFile;
use nominee::Campaign;
use synced::SyncedFile;
use term::Term;

/// This server as one of the copies of a linearizable shard.
#[derive(Debug)]
pub(crate) struct Quorum {
    voter: Voter,
    file: PromiseFile,
    synced: SyncedFile,
    dismissal: Dismissal,
    stage: Stage,
    lease: GrantedLease,
    /// All that this server has acknowledged is on its disk, so that it keeps its vote in a restart.
    is_durable: bool,
    /// The AOF must be on disk up to this offset before `is_durable` can be set.
    durable_at: u64,
    /// The state of the stream and the dataset after the last marker.
    marked: Option<MarkedState>,
    has_warned_of_sentinel: bool,
}

/// The role of this server in its shard.
#[derive(Debug)]
enum Stage {
    /// It is a replica. The time says when it sends its report again, if it waits in the handshake.
    Following(Micros),
    /// It was made a primary, and asks its replicas for their promises.
    Nominated(Campaign),
    /// It was made a primary, and first copies the data of a replica that is ahead.
    Copying,
    /// It is the primary of an epoch.
    Leading(Box<Term>),
}

/// The lease that this server grants to its primary with each acknowledgement.
#[derive(Debug)]
struct GrantedLease {
    millis: u32,
    until: Micros,
    /// An acknowledgement was sent in this iteration. Its lease counts from the next one: the process may have been
    /// paused since the clock was read.
    is_renewed: bool,
}

impl Quorum {
    /// The report that this server sends to the others when they vote.
    fn report(&self, now: Micros) -> Report {
        let (role, lease_ms) = match &self.stage {
            Stage::Following(_) => (Role::Replica, 0),
            Stage::Nominated(_) | Stage::Copying => (Role::Nominee, 0),
            Stage::Leading(term) => (Role::Primary, term.lease_ms()),
        };
        Report {
            is_leased: self.lease.is_renewed || now < self.lease.until,
            lease_ms,
            ..self.voter.report(role)
        }
    }

    const fn term(&self) -> Option<&Term> {
        match &self.stage {
            Stage::Leading(term) => Some(term),
            _ => None,
        }
    }

    /// Notes that the dataset was replaced by one that ends with `marker`. `None` if its position is unknown.
    pub(super) fn replace_data(&mut self, marker: Option<Marker>) {
        self.voter.replace_data(marker);
        self.synced.forget_unsynced();
        self.marked = None;
    }
}

/// The interface of the quorum for other features.
impl Replication {
    /// Whether `replication-mode` makes the shard linearizable.
    #[inline]
    pub(crate) const fn is_linearizable(&self) -> bool {
        self.needs_majority
    }

    /// Whether this server is the primary of an epoch, and its replicas acknowledge in time.
    pub(crate) fn is_confirmed_primary(&self) -> bool {
        self.term().is_some_and(|term| !term.is_overdue())
    }

    /// Whether this server was made a primary, and has data that must not change before a majority has confirmed it.
    #[inline]
    pub(crate) fn is_nominee(&self) -> bool {
        self.quorum.as_deref().is_some_and(|quorum| {
            matches!(quorum.stage, Stage::Nominated(_)) && quorum.voter.marker().is_some()
        })
    }

    /// Whether this server is a primary that has never been in a shard, or has left it. It has nothing to confirm.
    pub(crate) fn is_without_shard(&self) -> bool {
        self.quorum.as_deref().is_some_and(|quorum| {
            matches!(quorum.stage, Stage::Nominated(_)) && quorum.voter.shard().is_none()
        })
    }

    /// Begins in the role that an operator, the election or the cluster has given this server.
    pub(super) fn enter_quorum_stage(&mut self, now: Micros) {
        let stage = match self.is_replica() {
            true if self.is_copying_as_nominee() => Stage::Copying,
            true => Stage::Following(NEVER),
            false => Stage::Nominated(Campaign::new(now)),
        };
        if let Some(quorum) = &mut self.quorum {
            self.has_abandoned_replies |= quorum.term().is_some();
            quorum.stage = stage;
        }
    }

    /// The last marker in the dataset, for snapshots.
    pub(crate) fn marker(&self) -> Option<&Marker> {
        self.quorum.as_ref()?.voter.marker()
    }

    /// Whether a term or the role of primary has ended since the last call, so that nothing will confirm the replies that wait.
    #[inline]
    pub(crate) fn take_abandoned_replies(&mut self) -> bool {
        std::mem::take(&mut self.has_abandoned_replies)
    }

    /// Notes that the dataset has a part of a change, or is gone, so that its marker does not describe it.
    pub(super) fn forget_marker(&mut self) {
        if let Some(quorum) = &mut self.quorum {
            quorum.replace_data(None);
        }
    }

    fn term(&self) -> Option<&Term> {
        self.quorum.as_ref()?.term()
    }

    fn term_mut(&mut self) -> Option<&mut Term> {
        match &mut self.quorum.as_mut()?.stage {
            Stage::Leading(term) => Some(term),
            _ => None,
        }
    }
}

/// Begins after the stored dataset was loaded. It ends with `marker`; `has_aof` says that it is that of the AOF.
pub(super) fn on_loaded(server: &mut ServerState, marker: Option<Marker>, has_aof: bool) {
    // In another mode the file is opened too, to record that the marker no longer describes the data.
    if server.replication.is_linearizable() || marker.is_some() {
        open(server, marker, has_aof);
    }
    if !server.replication.is_linearizable() {
        close(server);
    }
    server.update_restriction();
}

/// The state of a server just after a marker.
#[derive(Clone, Copy, Debug)]
struct MarkedState {
    /// The offset of the replication stream.
    offset: u64,
    /// The change counter of the dataset.
    changes: u64,
}

/// Sets up the quorum state from the promise file. `marker` is the quorum position of the loaded
/// data, if they have one, and `has_aof` says that they came from an AOF.
fn open(server: &mut ServerState, mut marker: Option<Marker>, has_aof: bool) {
    let now = server.now.monotonic;
    let (file, stored) = PromiseFile::open(server, has_aof);
    let had_checksums = marker.is_some();

    // A snapshot may be older than the AOF that the file speaks of, and that AOF may have lost its end.
    let synced = SyncedFile::new(server);
    let was_durable = stored.is_durable
        && has_aof
        && marker
            .as_ref()
            .is_some_and(|marker| !synced.reveals_loss(server, marker));
    if !was_durable && let Some(marker) = &mut marker {
        file.restore_state(marker);
    }
    let voter = Voter::restarted(stored.id, stored.promise, stored.shard, marker, was_durable);
    let quorum = Quorum {
        is_durable: stored.is_durable && voter.is_complete(),
        voter,
        file,
        synced,
        dismissal: Dismissal::default(),
        stage: Stage::Following(NEVER),
        // The last process may have granted a lease in its last moment.
        lease: GrantedLease {
            millis: stored.lease_ms,
            until: now.plus(Micros::from_millis(stored.lease_ms.into())),
            is_renewed: false,
        },
        durable_at: 0,
        marked: None,
        has_warned_of_sentinel: false,
    };
    server.replication.quorum = Some(Box::new(quorum));
    server.replication.enter_quorum_stage(now);
    roster::restore(server);
    update_expiry(&mut server.ctx());

    if server.replication.is_linearizable() {
        requirements::turn_on(server, had_checksums);
    }
}

/// Lets this server keep its vote in the next start. Call it last in a shutdown that has synced all changes to the AOF.
///
/// A later crash cannot reuse this. The next process acknowledges only what is on its disk, until it has stored that it is
/// no longer durable.
pub(crate) fn keep_vote(server: &mut ServerState) {
    // Without the position, the next start could not tell whether the AOF is still the one that was synced.
    if synced::record_last(server)
        && let Some(quorum) = &mut server.replication.quorum
    {
        quorum.is_durable = true;
        if syncs_each_write(server) {
            file::save(server);
        } else {
            file::save_stopped(server);
        }
    }
}

/// Leaves the shard, because another `replication-mode` was chosen.
fn close(server: &mut ServerState) {
    if server.replication.is_copying_as_nominee() {
        roles::change(server, Target::Primary);
    }
    if server.replication.has_diverged_keys() {
        let line = "This server leaves its shard in the middle of a repair: some of its keys have wrong values";
        server.host.log(log_event::QUORUM_PROBLEM, line);
    }
    if let Some(quorum) = &mut server.replication.quorum {
        quorum.voter.leave_shard();
        let disk = server.persistence.disk();
        quorum.synced.close(&mut *disk.borrow_mut());
    }
    file::save(server);
    server.replication.quorum = None;
    election::tick(server);
}

/// Leaves the shard, because the data are about to be discarded. This server can then join another shard, or found one.
pub(crate) fn leave_shard(ctx: &mut ServerCtx<'_>) {
    if ctx.server.replication.is_copying_as_nominee() {
        roles::keep_following(ctx);
    }

    let replication = &mut *ctx.server.replication;
    if let Some(quorum) = &mut replication.quorum {
        quorum.voter.leave_shard();
        replication.enter_quorum_stage(ctx.now.monotonic);
        // The AOF may have the next change before the file with the promise is written.
        ctx.propagation
            .record_between_units(&[b"PING", Marker::NONE]);
        replication.update_restriction(ctx.now.monotonic, ctx.config);
    }
}

/// Leaves the shard, because an operator has moved this node to another one. A replica has the keys of its former shard until
/// it syncs. If it is nominated before that, they must not keep it from copying those of the new shard.
pub(crate) fn change_shard(ctx: &mut ServerCtx<'_>) {
    leave_shard(ctx);
    if ctx.server.replication.is_replica()
        && let Some(quorum) = &mut ctx.server.replication.quorum
    {
        quorum.voter.change_shard();
    }
}

/// Whether this server acknowledges only what is on its disk.
fn acknowledges_from_disk(server: &ServerState) -> bool {
    let quorum = server.replication.quorum.as_deref();
    syncs_each_write(server) || quorum.is_some_and(|quorum| quorum.file.says_durable())
}

fn syncs_each_write(server: &ServerState) -> bool {
    let settings = &server.config.persistence;
    server.persistence.keeps_aof()
        && settings.appendfsync == AppendFsync::Always
        && !settings.no_appendfsync_on_rewrite
}

/// Does the work of an iteration, after its changes are in the AOF and before replicas get them.
#[inline]
pub(super) fn tick(server: &mut ServerState) {
    if server.replication.needs_majority || server.replication.quorum.is_some() {
        advance(server);
        throttle_writers(server);
    }
}

/// Like [`tick`], while a script is suspended: it confirms earlier writes and sends heartbeats, but changes no role.
pub(super) fn tick_during_script(server: &mut ServerState) {
    if server.replication.needs_majority || server.replication.quorum.is_some() {
        synced::record(server);
        election::tick(server);
        term::count_acknowledgements(server);
        throttle_writers(server);
    }
}

/// Does the quorum's work of one iteration: renews the lease, stores the vote, and takes the next
/// step as a primary or a nominee.
fn advance(server: &mut ServerState) {
    synced::record(server);
    election::tick(server);
    if server.replication.needs_majority != server.replication.quorum.is_some() {
        switch_mode(server);
        return;
    }

    let now = server.now.monotonic;
    // An outdated AOF would pair the newest marker with the data from before a full resync.
    let is_synced = syncs_each_write(server) && !server.persistence.has_outdated_aof();
    let progress = server.persistence.progress();
    let Some(quorum) = server.replication.quorum.as_deref_mut() else {
        return;
    };
    if std::mem::take(&mut quorum.lease.is_renewed) {
        quorum.lease.until = now.plus(Micros::from_millis(quorum.lease.millis.into()));
    }

    // A server is durable, and keeps its vote in a restart, once its AOF is synced on each write
    // and is on disk up to `durable_at`.
    if !is_synced || !quorum.voter.is_complete() {
        quorum.is_durable = false;
        quorum.durable_at = server.propagation.last_record_end();
    } else if progress.durable_offset >= quorum.durable_at && !progress.needs_base {
        quorum.is_durable = true;
    }

    // Store the vote before anything that depends on it is sent. Of the next two calls, `lead` acts
    // only on a confirmed primary, and `campaign` only on a nominee, which awaits its majority.
    file::save(server);
    term::lead(server);
    nominee::campaign(server);
    if server.keyspace.keeps_expired != server.replication.is_nominee() {
        update_expiry(&mut server.ctx());
    }
    dismissal::advance(server);
}

/// When [`tick`] must next look for clients to send away.
#[inline]
pub(super) fn next_dismissal(server: &ServerState) -> Micros {
    let quorum = server.replication.quorum.as_deref();
    quorum.map_or(NEVER, |quorum| quorum.dismissal.due())
}

/// Joins or leaves after CONFIG SET. All connections begin again, because servers vote in the handshake.
#[cold]
fn switch_mode(server: &mut ServerState) {
    if server.is_loading() {
        return;
    }

    if server.replication.needs_majority {
        open(server, None, false);
    } else {
        close(server);
    }

    let replicas = &server.replication.replicas;
    let rows = replicas.servers().chain(replicas.in_handshake());
    // A client that has sent REPLCONF without a port is no replica.
    let rows = rows.filter(|row| !row.conn.is_link() && row.port != 0);
    for conn in rows.map(|row| row.conn).collect::<Vec<_>>() {
        server.clients.close_now(conn);
    }

    super::reconnect_to_primary(&mut server.ctx());
    server.update_restriction();
    update_expiry(&mut server.ctx());
}

/// When [`tick`] must run next, if no event comes before.
#[inline]
pub(super) fn due(server: &ServerState) -> Micros {
    match server
        .replication
        .quorum
        .as_deref()
        .map(|quorum| &quorum.stage)
    {
        None => NEVER,
        Some(Stage::Following(next_report)) => *next_report,
        Some(Stage::Nominated(_) | Stage::Copying) => nominee::due(server),
        Some(Stage::Leading(term)) => term.due(server),
    }
}
