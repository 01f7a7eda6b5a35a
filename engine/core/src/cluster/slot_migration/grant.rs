//! The last step of an export: the target has the grant, and this node waits for the outcome.
//!
//! Shape: the functions here turn the state of the bus and of the slot record into events for the
//! [`ExportMachine`]. Unless a slot record decides, a grant is *open* until its outcome is known:
//! `nodes.conf` records it, so that the wait goes on after a restart.

use super::export::Exports;
use super::jobs::fail_migration;
use super::state::{Job, Operation, Stage};
use crate::cluster::SlotMigrations;
use crate::server_state::ServerState;
use dovetail_cluster::migration::Failure;
use dovetail_cluster::migration::export::{Action, BusFacts, Event, ExportMachine, SlotLoss};
use dovetail_cluster::{ClusterView, NodeId, SlotSet};
use dovetail_command::{CmdError, Outcome};

impl SlotMigrations {
    /// The exports whose target has the permission or is about to get it. Those of a linearizable
    /// shard are left out, because its slot record keeps the slots closed.
    fn open_grants(&self) -> impl Iterator<Item = &Job> {
        let leaving = self.running().filter(|job| job.is_leaving());
        leaving.filter(|job| job.source_shard.is_none())
    }

    /// The open grants as `nodes.conf` must record them: each target with its slots.
    pub(super) fn granted_slots(&self) -> Vec<(NodeId, SlotSet)> {
        let grants = self.open_grants();
        grants.map(|job| (job.target, job.slots.clone())).collect()
    }

    /// Whether a replica must not replace this node now, because it would accept writes to slots that a target may take.
    pub(crate) fn has_open_grant(&self) -> bool {
        self.open_grants().next().is_some()
    }

    /// Refuses to change the owner of a slot for which `is_affected` holds, or to empty it, while a target has
    /// the permission to take it. The target would undo that later.
    pub(crate) fn refuse_if_granted(&self, is_affected: impl Fn(u16) -> bool) -> Outcome {
        let mut granted = self.open_grants().filter(|job| job.has_handed_over());
        match granted.find(|job| job.slots.iter().any(&is_affected)) {
            Some(job) => Err(CmdError::text(format!(
                "TRYAGAIN Node {} may still take over slots of this node. Start it, or send CLUSTER FORGET if it stays down",
                job.target
            ))),
            None => Ok(()),
        }
    }

    /// A target that has made slots undecided, and these slots.
    pub(crate) fn silent_target(&self) -> Option<(NodeId, &SlotSet)> {
        let job = self.running().find(|job| job.is_undecided)?;
        Some((job.target, &job.slots))
    }

    /// Collects the undecided slots of all jobs again.
    pub(super) fn update_undecided(&mut self) {
        let jobs = self.running().filter(|job| job.is_undecided);
        self.undecided = jobs.flat_map(|job| job.slots.iter()).collect();
    }
}

/// [`Event::SlotsMoved`], if the present view gives one of `slots` to another node.
pub(super) fn moved_slots(server: &ServerState, slots: &SlotSet, target: NodeId) -> Option<Event> {
    let bus = server.cluster.as_deref()?;
    let remaining = slots.common(bus.present_view().slots_of_me());
    if remaining == *slots {
        return None;
    }

    let loss = if !remaining.is_empty() {
        SlotLoss::Partial
    } else if slots
        .iter()
        .all(|slot| bus.is_owned_by_shard_of(target, slot))
    {
        SlotLoss::ToTarget
    } else {
        SlotLoss::ToThirdNode
    };
    Some(Event::SlotsMoved(loss))
}

/// An event with the state of `slots` and `target`, as the cluster bus knows it.
pub(super) fn bus_event(server: &ServerState, slots: &SlotSet, target: NodeId) -> Option<Event> {
    let bus = server.cluster.as_deref()?;
    let view = bus.present_view();
    let remaining = slots.common(view.slots_of_me());
    Some(Event::Bus(BusFacts {
        owns_slots: remaining.iter().all(|slot| bus.owns(slot)),
        answered_ping: bus.answered_ping(target),
        is_target_forgotten: view.nodes.iter().all(|node| node.id != target),
        is_cluster_ok: view.is_ok,
        saved_version: server.saved_cluster_version(),
    }))
}

/// [`Event::OfferSettled`], if the slot record no longer has the offer of the export `name`.
pub(super) fn offer_outcome(server: &ServerState, name: NodeId, slots: &SlotSet) -> Option<Event> {
    let record = &server.migrations.known.record;
    if record.offers().iter().any(|offer| offer.name == name) {
        return None;
    }
    let is_taken = !slots.common(record.foreign()).is_empty();
    Some(Event::OfferSettled { is_taken })
}

/// Performs [`Action::PingTarget`].
pub(super) fn ping_target(server: &mut ServerState, target: NodeId) {
    if let Some(bus) = server.cluster.as_deref_mut()
        && !bus.awaits_pong(target)
    {
        bus.ask(target);
    }
}

/// Performs [`Action::Revoke`], and returns its result.
pub(super) fn revoke_grant(server: &mut ServerState) -> Option<Event> {
    let bus = server.cluster.as_deref_mut()?;
    bus.confirm_slots();
    let version = bus.next_version();
    Some(Event::Revoked { version })
}

/// An export whose grant was open when the former process ended. It has no connection and no queue.
#[derive(Debug)]
pub(super) struct RestoredGrant {
    name: NodeId,
    target: NodeId,
    slots: SlotSet,
    machine: ExportMachine,
}

impl RestoredGrant {
    /// Tells the machine what the view and the bus show.
    fn check(&mut self, server: &mut ServerState) -> Result<(), Failure> {
        if let Some(moved) = moved_slots(server, &self.slots, self.target) {
            self.step(server, moved)?;
        }
        match bus_event(server, &self.slots, self.target) {
            Some(facts) => self.step(server, facts),
            None => Ok(()),
        }
    }

    /// Gives `event` to the machine, and performs its action.
    fn step(&mut self, server: &mut ServerState, event: Event) -> Result<(), Failure> {
        match self.machine.step(event, server.now.monotonic)? {
            Some(Action::PingTarget) => ping_target(server, self.target),
            Some(Action::Revoke) => {
                if let Some(revoked) = revoke_grant(server) {
                    self.step(server, revoked)?;
                }
            }
            Some(Action::Complete) => {
                let unix_ms = server.now.unix_ms();
                server
                    .migrations
                    .end(self.name, Stage::Succeeded, "", unix_ms);
            }
            action => debug_assert!(action.is_none(), "{action:?} needs a connection"),
        }
        Ok(())
    }
}

impl Exports {
    /// Makes a job of each grant that was open when the former process ended. `view` is the first
    /// one since the start.
    /// A grant is the permission for the target to take the slots. Until it is known whether the
    /// target has used it, the job is undecided, and clients get TRYAGAIN.
    pub(in crate::cluster) fn restore_grants(
        &mut self,
        server: &mut ServerState,
        view: &ClusterView,
    ) {
        let Some(bus) = server.cluster.as_deref() else {
            return;
        };
        let grants = bus.granted_slots().to_vec();
        for (target, slots) in grants {
            let slots = slots.common(view.slots_of_me());
            if slots.is_empty() {
                continue;
            }

            let name = NodeId::random(&mut server.rng);
            let nodes = [view.me().id, target];
            let mut job = Job::new(
                name,
                Operation::Export,
                slots.clone(),
                nodes,
                server.now.unix_ms(),
            );
            job.stage = Stage::Granted;
            job.is_undecided = true;
            let log_max_len = server.config.cluster.cluster_slot_migration_log_max_len;
            server.migrations.add(job, log_max_len);
            server.migrations.update_undecided();

            self.restored.push(RestoredGrant {
                name,
                target,
                slots,
                machine: ExportMachine::restored(server.now.monotonic),
            });
        }
    }

    /// Ends the jobs of [`Self::restore_grants`] whose outcome is known.
    pub(super) fn check_restored_grants(&mut self, server: &mut ServerState) {
        self.restored
            .retain(|grant| server.migrations.find_running(grant.name).is_some());
        for grant in &mut self.restored {
            if let Err(failure) = grant.check(server) {
                fail_migration(server, grant.name, failure);
            }
        }
    }
}
