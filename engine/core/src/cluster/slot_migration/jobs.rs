//! Helpers that the exports, imports and import requests of hash slots share.

use super::state::{Job, Operation, Stage};
use crate::cluster::SlotMigrations;
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_base::{Micros, Now};
use dovetail_cluster::{NodeId, SlotSet};
use dovetail_seam::log_event;
use std::fmt::Display;

/// The time between two checks of the timers of all migrations.
pub(crate) const TICK: Micros = Micros::from_millis(100);
/// The time between two `ACK` messages to the other node of a migration.
pub(super) const ACK_PERIOD: Micros = Micros::from_secs(1);

/// Ends the migration `name` as failed, for the reason `why`.
pub(super) fn fail_migration(server: &mut ServerState, name: NodeId, why: impl Display) {
    let Some(job) = server.migrations.find_running(name) else {
        return;
    };
    let other = match job.operation {
        Operation::Export => format!("to node {}", job.target),
        Operation::Import => format!("from node {}", job.source),
    };
    let count = job.slots.len();

    // The offer of a linearizable shard outlives its job.
    let mut offers = server.migrations.known.record.offers().iter();
    let (outcome, why) = if offers.any(|offer| offer.name == name) {
        let why = format!("{why}; the target may still take the slots");
        ("may not have moved", why)
    } else {
        ("did not move", why.to_string())
    };

    let line = format!("{count} slots {outcome} {other}: {why}");
    server.host.log(log_event::SLOTS_NOT_MOVED, &line);
    server
        .migrations
        .end(name, Stage::Failed, &why, server.now.unix_ms());
}

/// Copies the stage of a state machine into its job. `None` means that the machine has ended; the
/// caller then ends the job with the outcome.
pub(super) fn show_stage(job: &mut Job, stage: Option<Stage>, now: Now) {
    if let Some(stage) = stage
        && stage != job.stage
    {
        job.enter(stage, now.unix_ms());
    }
}

/// Records the current time as that of the last `ACK` from the other node of the migration `name`.
pub(super) fn note_ack(migrations: &mut SlotMigrations, now: Now, name: NodeId) {
    if let Some(job) = migrations.find_running(name) {
        job.acked_ms = now.unix_ms();
    }
}

/// Hides from clients the keys in other nodes' slots. These keys do not expire here: their source sends the
/// deletion.
pub(crate) fn hide_arriving_keys(server: &mut ServerState) {
    let mut copied = server.migrations.slots.emptying().clone();
    let arriving = server.migrations.running();
    for job in arriving.filter(|job| job.operation == Operation::Import) {
        copied.extend(job.slots.iter());
    }

    let mut hidden = copied.clone();
    hidden.extend(server.migrations.slots.orphaned().iter());
    hidden.extend(server.migrations.slots.adopted().iter());
    hidden.extend(server.migrations.known.closed.iter());
    let bits = (!hidden.is_empty()).then_some(hidden.bits());
    server.keyspace.hide_slots(bits);

    note_copied_slots(server, copied);
    server.keyspace.keeps_expired = server.ctx().keeps_expired();
}

/// The slots of this node whose keys are all here, and that no other node can be writing to.
#[cfg(feature = "cdc")]
pub(crate) fn settled_slots(
    view: &dovetail_cluster::ClusterView,
    migrations: &SlotMigrations,
) -> SlotSet {
    let mut slots = view.slots_of_me().clone();
    for slot in view.migrating.keys().chain(view.importing.keys()) {
        slots.remove(*slot);
    }

    let jobs = migrations
        .running()
        .filter(|job| job.operation == Operation::Import || job.has_handed_over());
    let table = &migrations.slots;
    let others = [
        table.emptying(),
        table.orphaned(),
        table.adopted(),
        &migrations.known.closed,
    ];
    for unsettled in jobs
        .map(|job| &job.slots)
        .chain(others)
        .filter(|slots| !slots.is_empty())
    {
        slots = slots.without(unsettled);
    }
    slots
}

/// Records in `nodes.conf` the slots whose keys are only copies, which this node may delete after a crash: those in
/// `copied`, and those that it is about to give away. The latter are recorded before writes are paused, because
/// saving the file takes time. Orphaned slots are left out: their keys may exist on no other node.
fn note_copied_slots(server: &mut ServerState, mut copied: SlotSet) {
    for job in server.migrations.running().filter(|job| job.is_leaving()) {
        copied.extend(job.slots.iter());
    }
    if let Some(bus) = server.cluster.as_deref_mut() {
        bus.set_copied_slots(copied);
        bus.set_granted_slots(server.migrations.granted_slots());
    }
}

/// Writes `CLUSTER SYNCSLOTS` with these arguments.
pub(super) fn write_sync(out: &mut Vec<u8>, argv: &[&[u8]]) {
    let name: [&[u8]; 2] = [b"CLUSTER", b"SYNCSLOTS"];
    command(out, [&name, argv].concat());
}

/// The first and the last slot of each range, as arguments of a command.
pub(super) fn range_args(slots: &SlotSet) -> Vec<String> {
    let ends = slots.ranges().into_iter().flat_map(<[u16; 2]>::from);
    ends.map(|slot| slot.to_string()).collect()
}

/// Writes the message that begins a migration.
pub(super) fn write_establish(out: &mut Vec<u8>, job: &Job) {
    let source = job.source.to_string();
    let name = job.name.to_string();
    let mut args = vec!["CLUSTER", "SYNCSLOTS", "ESTABLISH"];
    args.extend(["SOURCE", &source, "NAME", &name]);
    let shard = job.source_shard.map(|id| id.to_string());
    args.extend(shard.iter().flat_map(|id| ["SHARD", id]));
    args.push("SLOTSRANGE");
    let ranges = range_args(&job.slots);
    args.extend(ranges.iter().map(String::as_str));
    command(out, args);
}
