//! Tells the replicas which keys of this node belong to other nodes. Clients must not see these keys, and a promoted
//! replica must know that they are only copies.
//!
//! Shape: each change is announced when it happens, with Valkey's commands. A new replica gets `MOVES`, which only
//! Dovetail knows: it lists the migrating and importing slots, and the leftover keys, at that moment.
//! The replicas of a linearizable shard need none of this: they have the slot record.

use super::import::Imports;
use super::jobs::{write_establish, write_sync};
use super::state::Stage;
use crate::cluster::SlotMigrations;
use crate::replication::{Replica, Replication};
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_cluster::{NodeId, OpenSlot};

impl Imports {
    /// Announces all migrations again for replicas that begin to follow this node: they have missed or forgotten earlier
    /// announcements.
    pub(super) fn announce_again(&self, server: &mut ServerState) {
        if server.replication.is_linearizable() {
            return;
        }

        if server
            .replication
            .replicas()
            .servers()
            .all(Replica::is_dovetail)
        {
            announce_former_migrations(server);
        } else {
            announce_open_slots(server);
        }

        // Go on only if each replica runs Dovetail or is getting a snapshot: other servers do not tolerate a
        // repeated announcement.
        let may_hear = |row: &Replica| row.is_dovetail() || row.stage().save_number().is_some();
        if !server.replication.replicas().servers().all(may_hear) {
            return;
        }
        for import in &self.all {
            announce_import(&server.migrations, &mut server.replication, import.name);
        }
    }
}

fn tell_replicas(replication: &mut Replication, argv: &[&[u8]]) {
    if !replication.is_linearizable()
        && let Some(out) = replication.for_replicas_only()
    {
        write_sync(out, argv);
    }
}

/// Tells the replicas that the slots of the job `name` begin to arrive.
pub(super) fn announce_import(
    migrations: &SlotMigrations,
    replication: &mut Replication,
    name: NodeId,
) {
    if let Some(job) = migrations.find(name)
        && !replication.is_linearizable()
        && let Some(out) = replication.for_replicas_only()
    {
        write_establish(out, job);
    }
}

/// Tells the replicas that the import `name` has ended in `stage`.
pub(super) fn announce_end(replication: &mut Replication, name: NodeId, stage: Stage, why: &str) {
    let state = match stage {
        Stage::Succeeded => b"SUCCESS".as_slice(),
        Stage::Cancelled => b"CANCELLED",
        _ => b"FAILED",
    };
    let id = name.digits();
    let why = why.as_bytes();
    let head: [&[u8]; 3] = [b"FINISH", b"STATE", state];
    let rest: [&[u8]; 4] = [b"NAME", &id, b"MESSAGE", why];
    tell_replicas(replication, &[&head[..], &rest].concat());
}

/// Tells the replicas that run Dovetail which slots are migrating or importing, and which keys of other nodes are
/// left here. This replaces all earlier announcements.
fn announce_former_migrations(server: &mut ServerState) {
    let Some(bus) = server.cluster.as_deref() else {
        return;
    };
    let mut argv = vec![b"MOVES".to_vec()];
    for open in bus.open_slots() {
        let slot = open.slot.to_string();
        let other = open.other.digits();
        argv.extend([
            open_state(&open).to_vec(),
            slot.into_bytes(),
            other.to_vec(),
        ]);
    }

    let migrations = &server.migrations;
    let left: [(&[u8], _); 2] = [
        (b"DELETED", migrations.slots.emptying()),
        (b"COPIED", migrations.slots.orphaned()),
    ];
    for (label, slots) in left {
        for (first, last) in slots.ranges() {
            let range = [first, last].map(|slot| slot.to_string().into_bytes());
            argv.push(label.to_vec());
            argv.extend(range);
        }
    }

    let argv: Vec<&[u8]> = argv.iter().map(Vec::as_slice).collect();
    tell_replicas(&mut server.replication, &argv);
}

/// Tells the replicas which slots migrate key by key. If a replica replaces this node, it must redirect clients to the
/// keys that the other node has.
fn announce_open_slots(server: &mut ServerState) {
    let Some(bus) = server.cluster.as_deref() else {
        return;
    };
    let can_follow = server
        .replication
        .replicas()
        .servers()
        .all(|replica| replica.follows_slot_changes());
    let Some(out) = server
        .replication
        .for_replicas_only()
        .filter(|_| can_follow)
    else {
        return;
    };

    for open in bus.open_slots() {
        let slot = open.slot.to_string();
        let other = open.other.digits();
        let head: [&[u8]; 3] = [b"CLUSTER", b"SETSLOT", slot.as_bytes()];
        let rest: [&[u8]; 2] = [open_state(&open), &other];
        let argv = [&head[..], &rest].concat();
        command(out, argv);
    }
}

/// The argument of CLUSTER SETSLOT for the state of this slot: MIGRATING or IMPORTING.
const fn open_state(open: &OpenSlot) -> &'static [u8] {
    if open.is_importing {
        b"IMPORTING"
    } else {
        b"MIGRATING"
    }
}
