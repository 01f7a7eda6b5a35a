//! Moves whole hash slots between this node and others. `context::slot_migration` has the jobs and the conversation.
//!
//! Shape: a duty at the end of each turn continues all moves. Then every change of the turn is recorded, so what a target
//! gets is the dataset at one moment. [`export`] gives slots away, and [`import`] takes them. `lost_slots` deletes the keys
//! that are left.

mod changes;
mod export;
mod import;
mod pace;
mod replicas;
mod requests;
mod target;

use super::{Engine, NEVER};
use changes::ChangeFeed;
use dovetail_aof::write::command;
use dovetail_base::{Micros, Now};
use dovetail_cluster::{ClusterView, NodeId, SlotSet};
use dovetail_context::conn::HeldSlots;
use dovetail_context::slot_migration::{Operation, Stage};
use dovetail_seam::log_event;
use dovetail_seam::machine::Outbox;
use dovetail_seam::outbound::Target;
use dovetail_seam::poller::Endpoint;
use export::Export;
use import::Import;
use pace::Pace;
use requests::SlotRequest;
use std::net::SocketAddr;

/// The time between two looks at the clocks of all moves.
pub(super) const TICK: Micros = Micros::from_millis(100);
/// The time between two `ACK`.
const ACK_PERIOD: Micros = Micros::from_secs(1);

/// The moves that are in progress.
#[derive(Debug, Default)]
pub(super) struct SlotMoves {
    exports: Vec<Export>,
    imports: Vec<Import>,
    requests: Vec<SlotRequest>,
    feed: ChangeFeed,
    next_tick: Micros,
    /// Slots that this node has taken over, while `nodes.conf` does not have them yet.
    adopted: SlotSet,
    /// When more keys of lost slots may be deleted.
    pub(super) deletions: Pace,
    /// When this node looks again whether the owners of `SlotMigrations::copies` have claimed them.
    pub(super) next_look_at_copies: Micros,
}

impl SlotMoves {
    fn is_idle(&self) -> bool {
        self.exports.is_empty() && self.imports.is_empty() && self.requests.is_empty()
    }

    /// Something that moves may have waited for has happened.
    pub(super) const fn look_now(&mut self) {
        self.next_tick = Micros(0);
    }
}

/// Writes `CLUSTER SYNCSLOTS` with these words.
fn write_sync(out: &mut Vec<u8>, words: &[&[u8]]) {
    let name: [&[u8]; 2] = [b"CLUSTER", b"SYNCSLOTS"];
    command(out, [&name, words].concat());
}

impl Engine {
    /// Begins new moves, cleans up after those that have ended, and makes the changes that this needs. The log and the
    /// replicas get them in this turn.
    pub(super) fn prepare_slot_moves(&mut self, now: Now, out: &mut Outbox) {
        if self.is_loading() {
            return;
        }
        if !self.migrations.is_idle() && !self.replication.is_replica() {
            self.end_copied_jobs(now);
        }
        if self.migrations.has_news {
            self.begin_and_end_moves(now, out);
        }
        if std::mem::take(&mut self.migrations.has_misled_replicas)
            && !self.replication.is_replica()
        {
            self.announce_moves_again();
        }
        if !self.slot_moves.imports.is_empty() {
            self.execute_streams(now, out);
        }
    }

    /// Continues all moves, as far as possible now. The log and the replicas have all changes of this turn, and there is no
    /// other one before the next turn.
    pub(super) fn continue_slot_moves(&mut self, now: Now) {
        if self.slot_moves.is_idle() || self.is_loading() {
            return;
        }
        self.slot_moves.next_tick = now.monotonic.plus(TICK);
        self.pass_on_slot_changes(now);
        self.continue_exports(now);
        self.continue_imports(now);
        self.check_requests(now);
        self.hold_slots();
        if self.migrations.has_news {
            self.hide_arriving_keys(now);
        }
    }

    /// Follows a new view of the cluster: clients that wait for slots which have moved need not wait any longer.
    pub(super) fn follow_slot_owners(&mut self, now: Now) {
        if !self.slot_moves.exports.is_empty() {
            self.complete_exports(now);
            self.hold_slots();
        }
    }

    /// Shows the keys of slots that this node has taken over, as soon as it cannot forget this any more. The replicas learn it,
    /// too. Deletes those that it has lost again before.
    pub(super) fn show_adopted_slots(&mut self, now: Now, view: &ClusterView) {
        let adopted = &self.slot_moves.adopted;
        let Some(bus) = self.cluster.as_deref().filter(|_| !adopted.is_empty()) else {
            return;
        };
        let hidden = || adopted.iter().filter(|slot| !view.is_mine(*slot));
        let waiting: SlotSet = hidden().filter(|slot| bus.owns(*slot)).collect();
        if waiting == *adopted {
            return;
        }
        let lost: Vec<u16> = hidden().filter(|slot| bus.has_other_owner(*slot)).collect();
        self.migrations.emptying.extend(lost);
        self.slot_moves.adopted = waiting;
        self.migrations.has_news = true;
        self.hide_arriving_keys(now);
    }

    /// Ends imports that cannot succeed in a new view: this node owns the slots although the source has not given them away,
    /// or a replica has replaced the source. If that has lost its power, the connection would not tell it for a long time.
    pub(super) fn fail_overtaken_imports(&mut self, now: Now, view: &ClusterView) {
        let is_replica = |id| {
            view.nodes
                .iter()
                .any(|it| it.id == id && it.primary.is_some())
        };
        let arriving = self.migrations.running().filter(|job| job.conn.is_some());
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
            self.fail_move(now, name, why);
        }
    }

    /// When [`Self::prepare_slot_moves`] must run next, if no event comes before.
    pub(super) fn next_slot_move(&self) -> Micros {
        if self.is_loading() {
            return NEVER;
        }
        if self.migrations.has_news || self.migrations.has_misled_replicas {
            return Micros(0);
        }
        if self.slot_moves.is_idle() {
            return NEVER;
        }
        let next_slice = self.next_export_slice().min(self.next_import_slice());
        next_slice.min(self.slot_moves.next_tick)
    }

    /// Begins the jobs that commands have added, and cleans up after those that have ended.
    fn begin_and_end_moves(&mut self, now: Now, out: &mut Outbox) {
        while std::mem::take(&mut self.migrations.has_news) {
            self.end_exports(now, out);
            self.end_imports();
            self.end_requests(out);
            let new = self.migrations.running().filter(|job| !job.is_copy);
            let new = new.map(|job| (job.name, job.operation, job.stage, job.conn));
            for (name, operation, stage, conn) in new.collect::<Vec<_>>() {
                match (operation, stage, conn) {
                    (Operation::Export, Stage::Requested, _) => self.begin_export(now, name, out),
                    (Operation::Import, Stage::Requested, None) => {
                        self.begin_request(now, name, out);
                    }
                    (Operation::Import, Stage::Connecting, Some(conn)) => {
                        self.begin_import(now, name, conn);
                    }
                    _ => {}
                }
            }
            self.hide_arriving_keys(now);
        }
        self.hold_slots();
    }

    /// Slots were arriving at the former primary of this node, and this node has replaced it.
    fn end_copied_jobs(&mut self, now: Now) {
        let copied = self.migrations.running().filter(|job| job.is_copy);
        let copied = copied.map(|job| (job.name, job.slots.clone()));
        let copied: Vec<_> = copied.collect();
        if copied.is_empty() {
            return;
        }
        for (name, slots) in copied {
            let view = self.cluster.as_deref().map(|bus| bus.view());
            let is_mine = |slot| view.as_ref().is_some_and(|view| view.is_mine(slot));
            // Other replicas of the former primary may hear from this node that the move had begun.
            if slots.iter().all(is_mine) {
                (self.migrations).end(name, Stage::Succeeded, "", now.unix_ms());
                self.announce_end(name, Stage::Succeeded, "");
            } else {
                let why = "the primary of this node has failed";
                self.fail_move(now, name, why);
                self.announce_end(name, Stage::Failed, why);
            }
        }
        // The end of a move says that its keys are deleted. But this node may keep them for now.
        self.announce_moves_again();
    }

    /// Ends a job without success.
    fn fail_move(&mut self, now: Now, name: NodeId, why: &str) {
        let Some(job) = self.migrations.find_running(name) else {
            return;
        };
        let (slots, other) = match job.operation {
            Operation::Export => (job.slots.len(), format!("to node {}", job.target)),
            Operation::Import => (job.slots.len(), format!("from node {}", job.source)),
        };
        let line = format!("{slots} slots did not move {other}: {why}");
        self.host.log(log_event::SLOTS_NOT_MOVED, &line);
        self.migrations.end(name, Stage::Failed, why, now.unix_ms());
    }

    fn enter_stage(&mut self, now: Now, name: NodeId, stage: Stage) {
        if let Some(job) = self.migrations.find_running(name) {
            job.enter(stage, now.unix_ms());
        }
    }

    fn note_ack(&mut self, now: Now, name: NodeId) {
        if let Some(job) = self.migrations.find_running(name) {
            job.acked_ms = now.unix_ms();
        }
    }

    /// Hides the keys of slots that belong to other nodes, and lets them expire only when their source says so.
    pub(super) fn hide_arriving_keys(&mut self, now: Now) {
        let mut copied = self.migrations.emptying.clone();
        let arriving = self.migrations.running();
        let arriving = arriving.filter(|job| job.operation == Operation::Import);
        arriving.for_each(|job| copied.extend(job.slots.iter()));
        let mut hidden = copied.clone();
        hidden.extend(self.migrations.copies.iter());
        hidden.extend(self.slot_moves.adopted.iter());
        let bits = (!hidden.is_empty()).then_some(hidden.bits());
        self.keyspace.hide_slots(bits);
        self.note_copied_slots(copied);
        self.as_internal(now, |runner| {
            runner.ctx.keyspace.keeps_expired = runner.ctx.keeps_expired();
        });
    }

    /// After a crash, this node must know which keys of other nodes it may delete. These are the `copied` ones, and those
    /// that it gives away soon: it notes them before writes are held back, because writing the file takes some time.
    /// `SlotMigrations::copies` is not among them: no other node may have these keys.
    fn note_copied_slots(&mut self, mut copied: SlotSet) {
        let leaving = self.migrations.running().filter(|job| {
            let has_all = matches!(job.stage, Stage::Following | Stage::Paused | Stage::Granted);
            job.operation == Operation::Export && has_all
        });
        leaving.for_each(|job| copied.extend(job.slots.iter()));
        if let Some(bus) = self.cluster.as_deref_mut() {
            bus.set_copied_slots(copied);
        }
    }

    /// Holds back writes to the slots that need it, and lets the others go on.
    pub(super) fn hold_slots(&mut self) {
        let mut held = HeldSlots::default();
        for export in &self.slot_moves.exports {
            if export.holds_writes() {
                match held.slots.is_empty() {
                    true => held.slots = export.slots().clone(),
                    false => held.slots.extend(export.slots().iter()),
                }
                held.with_unnamed_keys |= export.is_final();
            } else {
                held.slots.extend(export.transfer.begun_slot());
            }
        }
        let flushed = self.migrations.flushes.front().copied();
        held.slots.extend(flushed);
        let held = Some(held).filter(|held| !held.slots.is_empty());
        let before = self.clients.held_slots();
        if held.as_ref() == before {
            return;
        }
        // Some of the waiting clients may go on now.
        self.blocked.pause_ended |= before.is_some();
        self.clients.hold_slots(held);
    }

    /// Where a node takes commands.
    pub(super) fn address_of_node(&self, id: NodeId) -> Option<Target> {
        let uses_tls = self.config.tls.tls_replication;
        let view = self.cluster.as_deref()?.present_view();
        let node = view.nodes.iter().find(|node| node.id == id)?;
        let ip = node.address.ip?;
        Some(Target {
            peer: Endpoint::Ip(SocketAddr::new(ip, node.port(uses_tls))),
            tls_host: uses_tls.then(|| ip.to_string()),
        })
    }

    /// The arguments of AUTH for other nodes.
    pub(super) fn node_login(&self) -> Vec<Vec<u8>> {
        let settings = &self.config.replication;
        let (user, password) = (settings.masteruser.as_bytes(), settings.masterauth.expose());
        let words = [user, password].map(<[u8]>::to_vec);
        match password.is_empty() {
            true => Vec::new(),
            false => words.into_iter().filter(|word| !word.is_empty()).collect(),
        }
    }
}
