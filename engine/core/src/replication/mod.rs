//! Replication: what the engine does for its replicas and with its primary.
//!
//! Shape: the folders are the roles. `primary` sends every replica the changes after its offset, and a snapshot first if it needs
//! one. `replica` receives and executes them. `stream` has what both share, `trust` decides whose data count, and `quorum` makes
//! a shard linearizable. `seeding` has both ends of a seed. The files here serve all roles: `state` has what commands show and change,
//! and `roles` changes the role.
//!
//! Invariants (decisions 0010 and 0017):
//! - Changes are passed on to replicas before the client gets its reply, in the same order as to the AOF.
//! - Two servers with the same replication ID and offset have executed the same changes.
//! - A replication link looks like a replica to the primary, and like a primary to the servers that follow it.

mod api;
mod check;
pub(crate) mod commands;
pub(crate) mod info;
mod primary;
mod quorum;
mod replica;
mod restriction;
pub(crate) mod roles;
mod seeding;
mod state;
mod stream;
mod trust;

pub(crate) use api::apply_config;
pub(crate) use check::check;
pub(crate) use primary::disk_backlog::leave_changes_to_aof;
pub(crate) use primary::failover::FailoverPhase;
pub(crate) use primary::replicas::{Replica, SnapshotParts, Stage};
pub(crate) use primary::restart::primary_in_cluster;
pub(crate) use primary::resync::forget_replica;
pub(crate) use primary::send::note_overrun;
pub(crate) use primary::skipped_writes::on_inquiry_event;
pub(crate) use primary::wait;
pub(crate) use quorum::{
    DISCOVERY_COMMANDS, awaits_members, chained_members, change_shard, check_publisher,
    check_requirements, foreign_replicas, has_lease, keep_vote, knows_primary, leave_shard,
    next_election_step, on_member_event, warn_of_sentinel, why_unconfirmed, write_marker,
};
pub(crate) use quorum::{has_member_login, is_discovery_channel};
pub(crate) use quorum::{is_busy_notice, on_busy_notice, throttle_writers};
pub(crate) use replica::apply::{execute_received, has_arg};
pub(crate) use replica::disconnect::reconnect_to_primary;
pub(crate) use replica::handshake::LoginRefusal;
pub use replica::handshake::{Handshake, HandshakeEvent, ReplicaInfo};
pub(crate) use replica::primary_state::{PrimaryConn, Upstream};
pub(crate) use replica::received_stream::Stream;
pub use replica::snapshot_framing::{ReceiveState, SnapshotEnd, SnapshotReceiver};
pub(crate) use restriction::{ReplicationRestriction, no_quorum_error};
pub(crate) use roles::replica_address;
pub(crate) use state::{Replication, StreamPosition};
pub(crate) use stream::aof_stream::{
    SavedBacklog, StreamLoader, describe_heartbeats, keep_aof_current,
};
pub(crate) use stream::dropped_tail::record_dropped_tail;
pub use stream::history::{Ancestors, ReplicationId};
pub(crate) use stream::links::Links;
pub use trust::{DataLossPolicy, DatasetSummary, ServerReport};

use crate::before_sleep::{Due, Trigger};
use crate::outbound::ConnectionEvent;
use crate::persistence::{FinishedSave, Loaded, Loader, record_expired};
use crate::server_state::ServerState;
use crate::{AT_ONCE, NEVER};
use dovetail_base::{ConnId, Micros};
use dovetail_seam::machine::ConnectTicket;
use primary::catch_up::continue_catching_up;
use primary::disk_backlog::{DiskBacklog, limit_kept_files};
use primary::failover::{continue_failover, next_failover_step, note_final_offset};
use primary::missing_modules::warn_of_missing_modules;
use primary::restart::{begin_role, continue_restart_check, next_restart_check};
use primary::resync::Snapshots;
use primary::send::{Sender, check_replicas};
use primary::skipped_writes::{continue_inquiries, next_inquiry_step};
use primary::stall::{continue_after_stall, next_stall_wakeup};
use replica::connection::{Follower, next_contact};
use replica::receive_snapshot::fail_loading_from_primary;
use stream::aof_stream::describe_before_trimming;

/// The work of replication that continues over several iterations. Commands reach only [`Replication`], so this part can
/// borrow the whole server.
#[derive(Debug, Default)]
pub(crate) struct Replicator {
    follower: Follower,
    snapshots: Snapshots,
    disk_backlog: DiskBacklog,
    sender: Sender,
    /// If the next iteration begins later than this, the process was frozen; see `stall`.
    stall_deadline: Micros,
    /// When the replicas are checked next.
    next_second: Micros,
}

impl Replicator {
    /// Handles an event of the connection to the primary.
    pub(crate) fn on_event(
        &mut self,
        server: &mut ServerState,
        loader: &mut Loader,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        self.follower
            .on_primary_event(server, loader, ticket, event);
    }

    /// Continues replication after a dataset was loaded, or has failed to load.
    pub(crate) fn on_loaded(&mut self, server: &mut ServerState, loaded: Loaded) {
        match loaded {
            Loaded::Stored {
                position,
                has_aof,
                may_lack_writes,
                may_have_followed,
                expired,
                marker,
            } => {
                server.replication.tail_dropped_at = stream::dropped_tail::stored(server);
                server.persistence.find_copies_set_aside(&server.config);
                let position = position.map(|position| *position);
                // A server that has lost its files creates a blank AOF, and may restart again before it has its data back.
                let has_intact_aof = has_aof && !may_lack_writes;
                if let Some(leading) = server.replication.role.leading_mut() {
                    leading.may_have_followed = may_have_followed;
                }
                begin_role(server, position, has_intact_aof, marker.is_some());
                // Without a position, a replica cannot always tell that the keys which it offers were deleted on purpose.
                if position.is_none() && !may_lack_writes {
                    server.replication.refuse_late_offers();
                }
                quorum::on_loaded(server, marker, has_aof);
                record_expired(&mut server.propagation, &server.config, &expired);
                server.host.on_ready(&server.config);
            }
            Loaded::Snapshot {
                db,
                slot_states,
                marker,
                stream,
                base,
            } => {
                if let Some(quorum) = &mut server.replication.quorum {
                    quorum.replace_data(marker);
                }
                self.follower.end_loading_from_primary(
                    server,
                    db,
                    &slot_states,
                    *stream,
                    base.as_ref(),
                )
            }
            Loaded::BadSnapshot { why, keeps_dataset } => {
                fail_loading_from_primary(server, &why, keeps_dataset)
            }
        }
    }

    /// Serves the replicas that have waited for the snapshot of a save that has ended.
    pub(crate) fn on_save_ended(&mut self, server: &mut ServerState, ended: &FinishedSave) {
        self.snapshots.end_snapshot_for_replicas(server, ended);
    }

    /// Deletes the dataset if the primary's snapshot now takes its place, and begins to load that.
    #[inline]
    pub(crate) fn replace_dataset(&mut self, server: &mut ServerState, loader: &mut Loader) {
        self.follower.replace_dataset(server, loader);
    }

    /// Receives the primary's snapshot no faster than `loader` loads it.
    #[inline]
    pub(crate) fn pace_snapshot(&mut self, server: &mut ServerState, loader: &Loader) {
        self.follower.pace_snapshot(server, loader);
    }

    /// Executes the primary's changes. Call it before the AOF is written in this iteration.
    #[inline]
    pub(crate) fn make_changes(&mut self, server: &mut ServerState) {
        self.follower.apply_stream(server);
    }

    /// As a replica, follows the primary; as a primary, decides whether to accept writes. Call it after all changes
    /// of this iteration are in the stream.
    #[inline]
    pub(crate) fn maintain_role(&mut self, server: &mut ServerState, links: &mut Links) {
        continue_catching_up(server);
        quorum::tick(server);
        self.sender.request_acks(server);
        if server.replication.is_replica() {
            self.follower.continue_following(server, links);
        }
        continue_after_stall(server, &mut self.sender);
        continue_restart_check(server);
        continue_inquiries(server);
        if server.replication.pending_failover().is_some() || server.shutdown.pending().is_some() {
            note_final_offset(&server.clients, &mut server.replication);
            continue_failover(server);
        }
    }

    /// Answers the replicas that have asked for a resync. Returns whether one begins to follow the stream.
    #[inline]
    pub(crate) fn answer_replicas(&mut self, server: &mut ServerState) -> bool {
        self.snapshots.end_unneeded_snapshot(server);
        let has_begun =
            !server.replication.replicas.is_empty() && self.snapshots.answer_psync_requests(server);
        if has_begun {
            warn_of_missing_modules(server);
        }
        has_begun
    }

    /// Sends snapshots and changes, and checks every second whether the replicas are alive.
    #[inline]
    pub(crate) fn send_to_replicas(&mut self, server: &mut ServerState) {
        self.snapshots.continue_sending_snapshots(server);
        self.disk_backlog.serve_replicas(server);
        let has_more_keys = quorum::repair::restate_keys(server);
        self.stream_changes(server);
        self.sender.has_more_to_send |= has_more_keys;
        if server.now.monotonic >= self.next_second {
            self.next_second = server.now.monotonic.plus(Micros::from_secs(1));
            check_replicas(server);
            limit_kept_files(server);
            warn_of_missing_modules(server);
        }
    }

    /// Sends changes to the replicas that follow the stream, and drops those that the backlog need not keep.
    #[inline]
    pub(crate) fn stream_changes(&mut self, server: &mut ServerState) {
        let growth = self.sender.growth(&server.replication);
        self.sender.send_changes(server);
        if !server.replication.backlog.is_empty() {
            describe_before_trimming(server);
            measure_dataset_in_burst(server);
            server.replication.trim(&server.config);
            primary::memory_limit::limit_replica_memory(server, growth);
        }
    }

    /// While a slow script is suspended, sends replicas the changes made before the script began. The replies of
    /// other clients wait until these are acknowledged.
    pub(crate) fn send_during_script(&mut self, server: &mut ServerState) {
        quorum::tick_during_script(server);
        self.sender.request_acks(server);
        self.sender.send_changes(server);
    }

    /// When replication has work next, if no event comes before.
    #[inline]
    pub(crate) fn due(&self, server: &ServerState) -> Due {
        let replication = &server.replication;
        let mut deadline = next_failover_step(server)
            .min(next_stall_wakeup(replication))
            .min(next_restart_check(server))
            .min(next_inquiry_step(replication))
            .min(quorum::next_dismissal(server))
            .min(quorum::due(server))
            .min(next_election_step(server));
        if replication.is_replica() || !replication.replicas.is_empty() {
            deadline = deadline
                .min(self.next_second)
                .min(next_contact(replication));
        }
        if self.snapshots.has_more_to_send || self.disk_backlog.has_more_to_read {
            deadline = AT_ONCE;
        }

        // In these states, a change is more than bytes for the stream. In a linearizable shard, even a read needs a round.
        let follows_changes = replication.waits_for_acks()
            || replication.pending_failover().is_some()
            || replication.may_lack_data()
            || replication.catch_up_goal().is_some()
            || replication.aof_hold.is_some()
            || replication.skipped_writes.has_peers();
        let due = Due::only_at(deadline)
            .and_after(Trigger::Change, follows_changes)
            .and_after(Trigger::Request, replication.is_linearizable());
        Due::first([due, self.stream_due(server)])
    }

    /// The part of [`Self::due`] that [`Self::make_changes`] and [`Self::stream_changes`] can change.
    #[inline]
    pub(crate) fn stream_due(&self, server: &ServerState) -> Due {
        // Do not wait for an event: the poller reports none if it could send everything at once.
        let has_work = self.sender.has_more_to_send || self.follower.can_continue_stream(server);

        let replication = &server.replication;
        let mut replicas = replication.replicas.iter();
        let only_streams = replicas.all(|row| matches!(row.stage, Stage::Online))
            && self.follower.only_streams(replication);
        Due::only_at(if has_work { AT_ONCE } else { NEVER })
            .and_after(Trigger::Change, !only_streams)
    }
}

/// Whether `conn` brings the stream of this server's primary.
#[inline]
pub(crate) fn is_stream_of_primary(server: &ServerState, conn: ConnId) -> bool {
    matches!(
        server.replication.primary_conn(),
        Some(PrimaryConn::Online(ticket, _)) if server.outbound.ticket_of(conn) == Some(*ticket)
    )
}

/// Lets an `auto` backlog grow with the dataset during a bulk load, without waiting for the next sample.
fn measure_dataset_in_burst(server: &mut ServerState) {
    let replication = &server.replication;
    if replication
        .backlog_sizer
        .needs_dataset(replication.backlog.end())
    {
        let used = server.used_memory();
        let dataset = server.replication.dataset_bytes(used);
        server.replication.backlog_sizer.note_dataset(dataset);
    }
}
