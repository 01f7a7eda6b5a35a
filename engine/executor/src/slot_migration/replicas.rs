//! Tells the replicas which keys of this node belong to other nodes. Clients may not see them, and a replica that replaces this
//! node must know that they are only copies.
//!
//! Shape: each change is announced when it happens, with the words of Valkey. A replica that begins to follow hears `MOVES`,
//! which only Dovetail knows: all that is open or left at this moment.

use super::super::Engine;
use super::write_sync;
use dovetail_aof::write::command;
use dovetail_cluster::{NodeId, OpenSlot, SlotSet};
use dovetail_context::replication::{Replica, Stage as SyncStage};
use dovetail_context::slot_migration::Stage;

/// What SETSLOT calls the state of this slot.
const fn open_word(open: &OpenSlot) -> &'static [u8] {
    match open.is_importing {
        true => b"IMPORTING",
        false => b"MIGRATING",
    }
}

impl Engine {
    fn tell_replicas(&mut self, words: &[&[u8]]) {
        if self.replication.streams() {
            write_sync(&mut self.replication.replica_only, words);
        }
    }

    /// Slots begin to arrive.
    pub(super) fn announce_import(&mut self, source: NodeId, name: NodeId, slots: &SlotSet) {
        let ranges = slots.ranges().into_iter().flat_map(<[u16; 2]>::from);
        let ranges: Vec<String> = ranges.map(|slot| slot.to_string()).collect();
        let (source, id) = (source.digits(), name.digits());
        let mut words: Vec<&[u8]> = vec![b"ESTABLISH", b"SOURCE", &source, b"NAME", &id];
        words.push(b"SLOTSRANGE");
        words.extend(ranges.iter().map(String::as_bytes));
        self.tell_replicas(&words);
    }

    /// Slots do not arrive any more.
    pub(super) fn announce_end(&mut self, name: NodeId, stage: Stage, why: &str) {
        let state = match stage {
            Stage::Succeeded => b"SUCCESS".as_slice(),
            Stage::Cancelled => b"CANCELLED",
            _ => b"FAILED",
        };
        let (id, why) = (name.digits(), why.as_bytes());
        let head: [&[u8]; 3] = [b"FINISH", b"STATE", state];
        let rest: [&[u8]; 4] = [b"NAME", &id, b"MESSAGE", why];
        self.tell_replicas(&[&head[..], &rest].concat());
    }

    /// Replicas begin to follow this node. They do not know what was announced before, or have forgotten it.
    pub(in super::super) fn announce_moves_again(&mut self) {
        if (self.replication.replicas.servers()).all(|it| it.reads_element_deadlines) {
            self.announce_former_moves();
        } else {
            self.announce_open_slots();
        }
        // The others hear it twice, which only Dovetail allows.
        let gets_snapshot = |row: &Replica| {
            let is_sent = matches!(row.stage, SyncStage::ReceivingSnapshot(_));
            is_sent || matches!(row.stage, SyncStage::WaitingForFile(_))
        };
        let may_hear = |row: &Replica| row.reads_element_deadlines || gets_snapshot(row);
        if !self.replication.replicas.servers().all(may_hear) {
            return;
        }
        let imports = self.slot_moves.imports.iter();
        let arriving = imports.filter_map(|import| self.migrations.find(import.name()));
        let arriving = arriving.map(|job| (job.source, job.name, job.slots.clone()));
        for (source, name, slots) in arriving.collect::<Vec<_>>() {
            self.announce_import(source, name, &slots);
        }
    }

    /// Tells replicas that run Dovetail which slots are open, and which keys of other nodes are left here. What they have noted
    /// before does not count any more.
    fn announce_former_moves(&mut self) {
        let Some(bus) = self.cluster.as_deref() else {
            return;
        };
        let mut words = vec![b"MOVES".to_vec()];
        for open in bus.open_slots() {
            let (slot, other) = (open.slot.to_string(), open.other.digits());
            words.extend([open_word(&open).to_vec(), slot.into_bytes(), other.to_vec()]);
        }
        let migrations = &self.migrations;
        let left: [(&[u8], _); 2] = [
            (b"DELETED", &migrations.emptying),
            (b"COPIED", &migrations.copies),
        ];
        for (word, slots) in left {
            for (first, last) in slots.ranges() {
                let range = [first, last].map(|slot| slot.to_string().into_bytes());
                words.push(word.to_vec());
                words.extend(range);
            }
        }
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        self.tell_replicas(&words);
    }

    /// If a replica replaces this node while slots move key by key, clients must find the keys that the other node has.
    fn announce_open_slots(&mut self) {
        let Some(bus) = self.cluster.as_deref() else {
            return;
        };
        let can_follow = (self.replication.replicas.servers()).all(|it| it.follows_slot_changes);
        if !can_follow || !self.replication.streams() {
            return;
        }
        for open in bus.open_slots() {
            let (slot, other) = (open.slot.to_string(), open.other.digits());
            let head: [&[u8]; 3] = [b"CLUSTER", b"SETSLOT", slot.as_bytes()];
            let rest: [&[u8]; 2] = [open_word(&open), &other];
            let words = [&head[..], &rest].concat();
            command(&mut self.replication.replica_only, words);
        }
    }
}
