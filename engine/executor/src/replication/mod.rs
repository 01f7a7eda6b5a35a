//! Replication: what the engine does for its replicas and with its primary.
//!
//! Shape: as a primary the engine sends every replica the changes after that replica's offset
//! (`send_changes`), and a snapshot first if it needs one (`resync`). As a replica it talks to its primary
//! (`follow`, `receive_snapshot`) and executes the changes that it receives (`apply`). `failover`, `restart` and `stall`
//! decide whether a primary may accept writes. The state that commands show and change is in `dovetail_replication`.
//! Invariant: changes are passed on to replicas before the client gets its reply, in the same order as to
//! the log.

mod apply;
mod deadlines;
mod disconnect;
mod durable_offset;
mod failover;
mod follow;
mod keep_data;
mod links;
mod missing_modules;
mod receive_snapshot;
mod restart;
mod resync;
mod send_changes;
mod stall;

pub(crate) use apply::{execute_received, has_word};
pub(crate) use links::Links;
pub(crate) use restart::primary_in_cluster;
pub(crate) use resync::forget_replica;

use crate::AT_ONCE;
use crate::load::{Loaded, Loader, record_expired};
use crate::outbound::ConnectionEvent;
use crate::world::World;
use dovetail_base::Micros;
use dovetail_durability::FinishedSave;
use dovetail_seam::machine::ConnectTicket;
use failover::{continue_failover, next_failover_step, note_final_offset};
use follow::{Follower, next_contact};
use missing_modules::warn_of_missing_modules;
use receive_snapshot::fail_loading_from_primary;
use restart::{begin_role, continue_restart_check, next_restart_check};
use resync::Snapshots;
use send_changes::{Sender, check_replicas};
use stall::{continue_after_stall, next_stall_wakeup};

/// The work of replication that continues over several turns.
#[derive(Debug, Default)]
pub(crate) struct Replicator {
    follower: Follower,
    snapshots: Snapshots,
    sender: Sender,
    /// If the next turn begins later than this, the process was frozen; see `stall`.
    stall_deadline: Micros,
    /// When the replicas are checked next.
    next_second: Micros,
}

impl Replicator {
    /// Handles an event of the connection to the primary.
    pub(crate) fn on_event(
        &mut self,
        world: &mut World,
        loader: &mut Loader,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        self.follower.on_primary_event(world, loader, ticket, event);
    }

    /// Continues replication after a dataset was loaded, or has failed to load.
    pub(crate) fn on_loaded(&mut self, world: &mut World, loaded: Loaded) {
        match loaded {
            Loaded::Stored {
                place,
                has_log,
                expired,
            } => {
                begin_role(world, place.map(|place| *place), has_log);
                record_expired(world, &expired);
                world.host.on_ready(&world.config);
            }
            Loaded::Snapshot { db, open_slots } => {
                self.follower
                    .end_loading_from_primary(world, db, &open_slots)
            }
            Loaded::BadSnapshot { why, keeps_dataset } => {
                fail_loading_from_primary(world, &why, keeps_dataset)
            }
        }
    }

    /// Serves the replicas that have waited for the snapshot of a save that has ended.
    pub(crate) fn on_save_ended(&mut self, world: &mut World, ended: &FinishedSave) {
        self.snapshots.end_snapshot_for_replicas(world, ended);
    }

    /// Begins to load a snapshot that was received into a file.
    pub(crate) fn load_received_file(&mut self, world: &mut World, loader: &mut Loader) {
        self.follower.load_received_file(world, loader);
    }

    /// Receives the primary's snapshot no faster than `loader` loads it.
    pub(crate) fn pace_snapshot(&mut self, world: &mut World, loader: &Loader) {
        self.follower.pace_snapshot(world, loader);
    }

    /// Executes the primary's changes, and records the deadlines of elements for older replicas. Call it before the
    /// log is written in this turn.
    pub(crate) fn make_changes(&mut self, world: &mut World) {
        self.snapshots.deadlines.send_some(world);
        self.follower.apply_stream(world);
    }

    /// As a replica, follows the primary; as a primary, decides whether to accept writes. Call it after all changes
    /// of this turn are in the stream.
    pub(crate) fn maintain_role(&mut self, world: &mut World, links: &mut Links) {
        self.sender.request_acks(world);
        if world.replication.primary.is_some() {
            self.follower.continue_following(world, links);
        }
        continue_after_stall(world, &mut self.sender);
        continue_restart_check(world);
        if world.replication.handover.is_some() || world.replication.pending_shutdown.is_some() {
            note_final_offset(world);
            continue_failover(world);
        }
    }

    /// Answers the replicas that have asked for a resync. Returns whether one begins to follow the stream.
    pub(crate) fn answer_replicas(&mut self, world: &mut World) -> bool {
        self.snapshots.end_unneeded_snapshot(world);
        let has_begun =
            !world.replication.replicas.is_empty() && self.snapshots.answer_psync_requests(world);
        if has_begun {
            warn_of_missing_modules(world);
        }
        has_begun
    }

    /// Sends snapshots and changes, and checks every second whether the replicas are alive.
    pub(crate) fn send_to_replicas(&mut self, world: &mut World) {
        self.snapshots.continue_sending_snapshots(world);
        self.sender.send_changes(world);
        if !world.replication.backlog.is_empty() {
            world.replication.trim(&world.config);
        }
        if world.now.monotonic >= self.next_second {
            self.next_second = world.now.monotonic.plus(Micros::from_secs(1));
            check_replicas(world);
            warn_of_missing_modules(world);
        }
    }

    /// While a slow script is suspended, sends replicas the changes made before the script began. The replies of
    /// other clients wait until these are acknowledged.
    pub(crate) fn send_during_script(&mut self, world: &mut World) {
        if !world.replication.replicas.is_empty() {
            self.sender.request_acks(world);
            self.sender.send_changes(world);
        }
    }

    /// The state of sending the deadlines of elements to replicas; for tests.
    #[cfg(test)]
    pub(crate) const fn deadlines(&mut self) -> &mut deadlines::Deadlines {
        &mut self.snapshots.deadlines
    }

    /// When replication has work next, if no event comes before.
    pub(crate) fn due(&self, world: &World) -> Micros {
        // Do not wait for an event: the poller reports none if it could send everything at once.
        if self.sender.has_more_to_send
            || self.snapshots.has_more_to_send
            || self.snapshots.deadlines.has_work(world)
            || self.follower.can_continue_stream(world)
        {
            return AT_ONCE;
        }
        let due = next_failover_step(world)
            .min(next_stall_wakeup(world))
            .min(next_restart_check(world));
        match world.replication.primary.is_some() || !world.replication.replicas.is_empty() {
            true => due.min(self.next_second).min(next_contact(world)),
            false => due,
        }
    }
}
