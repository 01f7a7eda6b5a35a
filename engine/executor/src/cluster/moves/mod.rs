//! Moves whole hash slots between this node and others. The jobs and the protocol are in `dovetail_slots`.
//!
//! Shape: a duty continues all moves at the end of each turn. By then every change of the turn is recorded, so a
//! target gets a consistent state of the dataset. [`export`] sends slots, and [`import`] receives them. `leftovers`
//! deletes the keys that remain.

mod changes;
mod export;
mod import;
mod jobs;
mod replicas;
mod requests;
mod target;

pub(super) use export::Exports;
pub(super) use import::Imports;
pub(crate) use import::on_slot_source_closed;
pub(super) use jobs::{TICK, hide_arriving_keys};
pub(super) use requests::SlotRequests;

use super::Node;
use crate::outbound::ConnectionEvent;
use crate::world::World;
use crate::{AT_ONCE, NEVER};
use dovetail_base::{ConnId, Micros};
use dovetail_cluster::{ClusterView, SlotSet};
use dovetail_connections::HeldSlots;
use dovetail_seam::machine::ConnectTicket;
use dovetail_slots::{Operation, SlotEvent, Stage};
use jobs::fail_move;
use replicas::announce_end;
use target::on_target_event;

impl Node {
    fn has_no_move(&self) -> bool {
        self.exports.all.is_empty() && self.imports.all.is_empty() && self.requests.all.is_empty()
    }

    /// Handles an event of the connection to a target, or to an owner that is asked for its slots.
    pub(crate) fn on_event(
        &mut self,
        world: &mut World,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        match self.exports.all.iter_mut().find(|it| it.ticket == ticket) {
            Some(export) => on_target_event(world, export, event),
            None => self.requests.on_slot_owner_event(world, ticket, event),
        }
    }

    /// Keeps the bytes that a source has sent. They are executed at the end of the turn.
    pub(crate) fn on_slot_source_received(
        &mut self,
        world: &mut World,
        conn: ConnId,
        bytes: &[u8],
    ) {
        if world.migrations.has_news {
            self.begin_and_end_moves(world);
        }
        self.imports.add_input(world.now, conn, bytes);
    }

    /// Tells the replicas about all moves again, because a replica begins to follow this node.
    pub(crate) fn announce_moves_again(&mut self, world: &mut World) {
        self.imports.announce_again(world);
    }

    /// Begins new moves, cleans up after finished ones, and stores the keys that have arrived. The resulting changes
    /// of the dataset reach the log and the replicas in this turn.
    pub(crate) fn prepare_moves(&mut self, world: &mut World) {
        if world.is_loading() {
            return;
        }
        if !world.migrations.is_idle() && !world.replication.is_replica() {
            self.end_inherited_jobs(world);
        }
        if world.migrations.has_news {
            self.begin_and_end_moves(world);
        }
        if std::mem::take(&mut world.migrations.has_misled_replicas)
            && !world.replication.is_replica()
        {
            self.imports.announce_again(world);
        }
        self.imports.execute_streams(world);
    }

    /// Continues all moves. Call it after the last change of this turn has reached the log and the replicas.
    pub(crate) fn continue_moves(&mut self, world: &mut World) {
        if self.has_no_move() || world.is_loading() {
            return;
        }
        self.next_tick = world.now.monotonic.plus(TICK);
        self.exports.pass_on_slot_changes(world);
        self.exports.continue_exports(world);
        self.imports.continue_imports(world);
        self.requests.check_requests(world);
        self.hold_slots(world);
        if world.migrations.has_news {
            hide_arriving_keys(world);
        }
    }

    /// Applies a new view of the cluster, and releases the clients that were waiting for slots that have now moved.
    pub(super) fn follow_slot_owners(&mut self, world: &mut World) {
        if !self.exports.all.is_empty() {
            self.exports.complete_exports(world);
            self.hold_slots(world);
        }
    }

    /// When [`Self::prepare_moves`] must run next, if no event comes before.
    pub(crate) fn next_move(&self, world: &World) -> Micros {
        if world.is_loading() {
            return NEVER;
        }
        if world.migrations.has_news || world.migrations.has_misled_replicas {
            return AT_ONCE;
        }
        if self.has_no_move() {
            return NEVER;
        }
        let exports = self.exports.next_export_slice(world);
        let imports = self.imports.next_import_slice(world);
        exports.min(imports).min(self.next_tick)
    }

    /// Begins the jobs that commands have added, and cleans up after those that have ended.
    fn begin_and_end_moves(&mut self, world: &mut World) {
        while std::mem::take(&mut world.migrations.has_news) {
            self.exports.end_exports(world);
            self.imports.end_imports(world);
            self.requests.end_requests(world);
            let new = world.migrations.running().filter(|job| !job.is_inherited);
            let new = new.map(|job| (job.name, job.operation, job.stage, job.conn));
            for (name, operation, stage, conn) in new.collect::<Vec<_>>() {
                match (operation, stage, conn) {
                    (Operation::Export, Stage::Requested, _) => {
                        self.exports.begin_export(world, name)
                    }
                    (Operation::Import, Stage::Requested, None) => {
                        self.requests.begin_request(world, name);
                    }
                    (Operation::Import, Stage::Connecting, Some(conn)) => {
                        self.imports.begin_import(world, name, conn);
                    }
                    _ => {}
                }
            }
            hide_arriving_keys(world);
        }
        self.hold_slots(world);
    }

    /// Ends the imports that were running on the former primary when this node replaced it.
    fn end_inherited_jobs(&mut self, world: &mut World) {
        let copied = world.migrations.running().filter(|job| job.is_inherited);
        let copied = copied.map(|job| (job.name, job.slots.clone()));
        let copied: Vec<_> = copied.collect();
        if copied.is_empty() {
            return;
        }
        for (name, slots) in copied {
            let view = world.cluster.as_deref().map(|bus| bus.view());
            let is_mine = |slot| view.as_ref().is_some_and(|view| view.is_mine(slot));
            // Tell the replicas of the end, whether success or failure: this node may have told them that the move
            // had begun.
            if slots.iter().all(is_mine) {
                (world.migrations).end(name, Stage::Succeeded, "", world.now.unix_ms());
                announce_end(world, name, Stage::Succeeded, "");
            } else {
                let why = "the primary of this node has failed";
                fail_move(world, name, why);
                announce_end(world, name, Stage::Failed, why);
            }
        }
        // Replicas take the end of a move to mean that its keys are deleted. This node may still keep the keys, so
        // tell the replicas about them again.
        self.imports.announce_again(world);
    }

    /// Pauses writes to the slots whose exports need a pause, and resumes writes to all other slots.
    pub(super) fn hold_slots(&mut self, world: &mut World) {
        let mut held = HeldSlots::default();
        for export in &self.exports.all {
            if export.holds_writes() {
                match held.slots.is_empty() {
                    true => held.slots = export.slots().clone(),
                    false => held.slots.extend(export.slots().iter()),
                }
                held.with_unnamed_keys |= export.is_final();
            } else {
                held.slots.extend(export.transfer.begun_slot());
                held.slots.extend(export.transfer.half_linked_slot());
            }
        }
        let flushed = world.migrations.flushes.front().copied();
        held.slots.extend(flushed);
        let held = Some(held).filter(|held| !held.slots.is_empty());
        world.clients.hold_slots(held);
    }
}

/// Makes the keys of imported slots visible as soon as `nodes.conf` records the takeover, and tells the replicas.
/// Deletes the keys of slots that this node has lost again meanwhile.
pub(super) fn show_adopted_slots(world: &mut World, view: &ClusterView) {
    let adopted = world.migrations.slots.adopted();
    let Some(bus) = world.cluster.as_deref().filter(|_| !adopted.is_empty()) else {
        return;
    };
    let hidden = || adopted.iter().filter(|slot| !view.is_mine(*slot));
    let waiting: SlotSet = hidden().filter(|slot| bus.owns(*slot)).collect();
    if waiting == *adopted {
        return;
    }
    let lost: Vec<u16> = hidden().filter(|slot| bus.has_other_owner(*slot)).collect();
    let decided = adopted.without(&waiting);
    (world.migrations.slots).apply(SlotEvent::Owned, decided.iter());
    world.migrations.slots.apply(SlotEvent::Lost, lost);
    world.migrations.has_news = true;
    hide_arriving_keys(world);
}

/// Fails the imports that cannot succeed in the new view: this node owns the slots without the source's permission,
/// or the source was replaced by its replica. Waiting for the connection to close could take long after a power
/// loss.
pub(super) fn fail_overtaken_imports(world: &mut World, view: &ClusterView) {
    let is_replica = |id| (view.nodes.iter()).any(|it| it.id == id && it.primary.is_some());
    let arriving = world.migrations.running().filter(|job| job.conn.is_some());
    let overtaken = arriving.filter_map(|job| {
        if job.slots.iter().any(|slot| view.is_mine(slot)) {
            Some((job.name, "this node owns some of them already"))
        } else if is_replica(job.source) {
            Some((job.name, "the source was replaced"))
        } else {
            None
        }
    });
    for (name, why) in overtaken.collect::<Vec<_>>() {
        fail_move(world, name, why);
    }
}
