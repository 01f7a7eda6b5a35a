//! Atomic slot migration (resharding): moves whole hash slots between this node and others.
//!
//! Shape: a hook continues all migrations at the end of each iteration. By then every change of the
//! iteration is propagated, so a target gets a consistent state of the dataset. The state machines
//! of [`dovetail_cluster::migration`] make the decisions; this folder gives them events, and
//! performs their actions. `slot_cleanup` deletes the keys that remain.
//!
//! | module | what it does |
//! | --- | --- |
//! | `state`, `jobs`, `table` | the jobs that clients see, the protocol, and the slots with foreign keys |
//! | `export`, `grant` | drive the machine of the source, before and after the grant |
//! | `copy`, `transfer`, `paged_key`, `changes` | queue the keys and their changes for the target |
//! | `import`, `requests`, `replicas` | drive the machine of the target; ask for slots; tell the replicas |
//! | `target` | translates the target's messages into events |
//! | `handover`, `record`, `inquiry` | the slot record of a linearizable shard |

mod changes;
mod copy;
pub(crate) mod export;
mod grant;
pub(crate) mod handover;
pub(crate) mod import;
pub(crate) mod inquiry;
pub(crate) mod jobs;
mod paged_key;
pub(crate) mod record;
mod replicas;
pub(crate) mod requests;
pub(crate) mod state;
pub(crate) mod table;
mod target;
mod transfer;

use jobs::{TICK, hide_arriving_keys};

use super::Node;
use crate::blocking::finish_blocked_command;
use crate::client::HeldSlots;
use crate::outbound::ConnectionEvent;
use crate::server_state::ServerState;
use crate::{AT_ONCE, NEVER};
use dovetail_base::{ConnId, Micros};
use dovetail_cluster::{ClusterView, SlotSet};
use dovetail_command::CmdError;
use dovetail_command::ctx::BlockedOn;
use dovetail_seam::machine::ConnectTicket;
use jobs::fail_migration;
use replicas::announce_end;
use state::{Job, Operation, Stage};
use std::collections::BTreeMap;
use table::SlotEvent;
use target::on_target_event;

impl Node {
    /// Whether no migration needs the hook at the end of an iteration.
    fn has_no_migration(&self, server: &ServerState) -> bool {
        self.exports.all.is_empty()
            && self.imports.all.is_empty()
            && self.requests.all.is_empty()
            && server.migrations.undecided.is_empty()
    }

    /// Handles an event of a connection that this node has opened: to a target, or to an owner of slots.
    pub(crate) fn on_event(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        let mut exports = self.exports.all.iter_mut();
        if let Some(export) = exports.find(|export| export.ticket == ticket) {
            on_target_event(server, export, event);
            return;
        }

        // Each of these ignores a ticket that is not its own.
        self.handovers.inquiries.on_event(server, ticket, &event);
        self.requests.on_slot_owner_event(server, ticket, event);
    }

    /// Handles the bytes of a source. They are executed at the end of the iteration.
    pub(crate) fn on_slot_peer_received(
        &mut self,
        server: &mut ServerState,
        conn: ConnId,
        bytes: &[u8],
    ) {
        if server.migrations.has_news {
            self.begin_and_end_migrations(server);
        }
        self.imports.add_input(server, conn, bytes);
    }

    /// Handles the end of a connection that a source has opened.
    pub(crate) fn on_slot_peer_closed(&mut self, server: &mut ServerState, conn: ConnId) {
        let job = server
            .migrations
            .running()
            .find(|job| job.conn == Some(conn));
        if let Some(name) = job.map(|job| job.name) {
            fail_migration(server, name, "the connection was lost");
        }
    }

    /// Tells the replicas about all migrations again, because a replica begins to follow this node.
    pub(crate) fn announce_migrations_again(&mut self, server: &mut ServerState) {
        self.imports.announce_again(server);
    }

    /// Begins new migrations, cleans up after finished ones, and stores the keys that have arrived. The resulting changes
    /// of the dataset reach the AOF and the replicas in this iteration.
    pub(crate) fn prepare_migrations(&mut self, server: &mut ServerState) {
        if server.is_loading() {
            return;
        }
        self.handovers.follow_record(server);
        if server.replication.is_linearizable() {
            self.handovers.settle_dispute(server);
            self.handovers.claim_slots(server);
        }

        if !server.migrations.is_idle() && !server.replication.is_replica() {
            self.end_inherited_jobs(server);
        }
        if server.migrations.has_news {
            self.begin_and_end_migrations(server);
        }
        if std::mem::take(&mut server.migrations.has_misled_replicas)
            && !server.replication.is_replica()
        {
            self.imports.announce_again(server);
        }

        self.imports.execute_streams(server);
    }

    /// Continues all migrations. Call it after the last change of this iteration has reached the AOF and the replicas.
    pub(crate) fn continue_migrations(&mut self, server: &mut ServerState) {
        if server.replication.is_linearizable() {
            let is_fresh = |name| self.exports.is_fresh(name);
            self.handovers.inquiries.ask(server, is_fresh);
        }
        if self.has_no_migration(server) || server.is_loading() {
            return;
        }

        self.next_tick = server.now.monotonic.plus(TICK);
        self.exports.pass_on_slot_changes(server);
        self.exports.continue_exports(server);
        self.exports.check_restored_grants(server);
        self.imports.continue_imports(server);
        self.requests.check_requests(server);
        self.hold_slots(server);
        if server.migrations.has_news {
            hide_arriving_keys(server);
        }
    }

    /// Applies a new view of the cluster, and releases the clients that were waiting for slots that have now moved.
    pub(super) fn follow_slot_owners(&mut self, server: &mut ServerState) {
        if !self.exports.all.is_empty() {
            self.exports.complete_exports(server);
            self.hold_slots(server);
        }
    }

    /// When [`Self::prepare_migrations`] must run next, if no event comes before.
    pub(crate) fn next_migration_step(&self, server: &ServerState) -> Micros {
        if server.is_loading() {
            return NEVER;
        }
        if server.migrations.has_news || server.migrations.has_misled_replicas {
            return AT_ONCE;
        }

        let handovers = self.handovers.due(server, &self.exports);
        if self.has_no_migration(server) {
            return handovers;
        }
        let exports = self.exports.next_export_slice(server);
        let imports = self.imports.next_import_slice(server);
        exports.min(imports).min(handovers).min(self.next_tick)
    }

    /// Begins the jobs that commands have added, and cleans up after those that have ended.
    fn begin_and_end_migrations(&mut self, server: &mut ServerState) {
        // Beginning a job can fail, which is news again.
        while std::mem::take(&mut server.migrations.has_news) {
            self.exports.end_exports(server);
            server.migrations.update_undecided();
            self.imports.end_imports(server);
            self.requests.end_requests(server);

            let new = server.migrations.running().filter(|job| !job.is_inherited);
            let new = new.map(|job| (job.name, job.operation, job.stage));
            for (name, operation, stage) in new.collect::<Vec<_>>() {
                match (operation, stage) {
                    (Operation::Export, Stage::Requested) => {
                        self.exports.begin_export(server, name)
                    }
                    (Operation::Import, Stage::Requested) => {
                        self.requests.begin_request(server, name);
                    }
                    (Operation::Import, Stage::Connecting) => {
                        self.imports.begin_import(server, name);
                    }
                    _ => {}
                }
            }
            hide_arriving_keys(server);
        }

        self.hold_slots(server);
        if server.replication.is_linearizable() {
            self.handovers.compare_with_bus(server);
            answer_importing_clients(server);
        }
    }

    /// Ends the imports that were running on the former primary when this node replaced it.
    fn end_inherited_jobs(&mut self, server: &mut ServerState) {
        let inherited = server.migrations.running().filter(|job| job.is_inherited);
        let inherited: Vec<_> = inherited.map(|job| (job.name, job.slots.clone())).collect();
        if inherited.is_empty() {
            return;
        }

        for (name, slots) in inherited {
            let view = server.cluster.as_deref().map(|bus| bus.view());
            let is_mine = |slot| view.as_ref().is_some_and(|view| view.is_mine(slot));
            // Tell the replicas of the end, whether success or failure: this node may have told them that the migration
            // had begun.
            if slots.iter().all(is_mine) {
                server
                    .migrations
                    .end(name, Stage::Succeeded, "", server.now.unix_ms());
                announce_end(&mut server.replication, name, Stage::Succeeded, "");
            } else {
                let why = "the primary of this node has failed";
                fail_migration(server, name, why);
                announce_end(&mut server.replication, name, Stage::Failed, why);
            }
        }
        // Replicas take the end of a migration to mean that its keys are deleted. This node may still keep the keys, so
        // tell the replicas about them again.
        self.imports.announce_again(server);
    }

    /// Pauses writes to the slots whose exports need a pause, and resumes writes to all other slots.
    pub(super) fn hold_slots(&mut self, server: &mut ServerState) {
        let mut held = HeldSlots::default();
        for export in &self.exports.all {
            if export.holds_writes() {
                if held.slots.is_empty() {
                    held.slots = export.slots().clone();
                } else {
                    held.slots.extend(export.slots().iter());
                }
                let is_paused = export.machine.pauses_writes();
                // At the final pause, scripts and writes without key arguments wait, too.
                held.with_unnamed_keys |= is_paused;
                // A read could miss a write that the target has accepted already.
                if is_paused && server.replication.is_linearizable() {
                    held.with_reads.extend(export.slots().iter());
                }
            } else {
                // Otherwise hold only a slot with a partly sent key, or partly sent linked keys.
                held.slots.extend(export.transfer.begun_slot());
                held.slots.extend(export.transfer.half_linked_slot());
            }
        }

        // Writes also wait for the slot that CLUSTER FLUSHSLOT is emptying.
        let flushed = server.migrations.flushes.front().copied();
        held.slots.extend(flushed);
        let held = Some(held).filter(|held| !held.slots.is_empty());
        server.clients.hold_slots(held);
    }
}

/// Answers the clients whose CLUSTER SETSLOT has begun a migration that has ended now.
fn answer_importing_clients(server: &mut ServerState) {
    let is_import = |on: &BlockedOn| matches!(on, BlockedOn::SlotImport { .. });
    if server.blocked.waiting_for(&is_import).is_empty() {
        return;
    }

    let mut outcomes = BTreeMap::new();
    // The latest job of a slot counts, and comes first.
    for job in server.migrations.iter().filter(|job| job.slots.len() == 1) {
        if let Some(slot) = job.slots.iter().next() {
            outcomes.entry(slot).or_insert_with(|| import_outcome(job));
        }
    }

    for (slot, outcome) in outcomes {
        let Some(outcome) = outcome else {
            continue;
        };
        let import = BlockedOn::SlotImport { slot };
        // The receipt is a write: the source takes the slot back unless a majority has it.
        let written_to = outcome
            .is_ok()
            .then(|| server.propagation.last_record_end());
        for conn in server.blocked.waiting_for(&|on| *on == import) {
            finish_blocked_command(server, conn, outcome.clone(), written_to);
        }
    }
}

/// The reply to the CLUSTER SETSLOT that has begun `job`. `None` while the job is running.
fn import_outcome(job: &Job) -> Option<Result<(), CmdError>> {
    match job.stage {
        Stage::Succeeded => Some(Ok(())),
        Stage::Failed | Stage::Cancelled => {
            let text = format!("ERR The slot did not move: {}", job.message);
            Some(Err(CmdError::text(text)))
        }
        _ => None,
    }
}

/// Makes the keys of imported slots visible as soon as `nodes.conf` records the takeover, and tells the replicas.
/// Deletes the keys of slots that this node has lost again meanwhile.
pub(super) fn show_adopted_slots(server: &mut ServerState, view: &ClusterView) {
    let adopted = server.migrations.slots.adopted();
    let Some(bus) = server.cluster.as_deref().filter(|_| !adopted.is_empty()) else {
        return;
    };

    let hidden = || adopted.iter().filter(|slot| !view.is_mine(*slot));
    let waiting: SlotSet = hidden().filter(|slot| bus.owns(*slot)).collect();
    if waiting == *adopted {
        return;
    }

    let lost: Vec<u16> = hidden().filter(|slot| bus.has_other_owner(*slot)).collect();
    let decided = adopted.without(&waiting);
    server
        .migrations
        .slots
        .apply(SlotEvent::Owned, decided.iter());
    server.migrations.slots.apply(SlotEvent::Lost, lost);
    server.migrations.has_news = true;
    hide_arriving_keys(server);
}

/// Fails the imports that cannot succeed in the new view: this node owns the slots without the source's permission,
/// or the source was replaced by its replica. Waiting for the connection to close could take long after a power
/// loss.
pub(super) fn fail_overtaken_imports(server: &mut ServerState, view: &ClusterView) {
    let is_replica = |id| {
        view.nodes
            .iter()
            .any(|node| node.id == id && node.primary.is_some())
    };
    let arriving = server.migrations.running().filter(|job| job.is_receiving());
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
        fail_migration(server, name, why);
    }
}
