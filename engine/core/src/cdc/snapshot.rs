//! The state of a snapshot, which compares the topic with the dataset.
//!
//! Shape: the sink lists the topic first. Listed keys that no longer exist are deleted at once, and of the others only a
//! fingerprint is kept. Then a scan of the dataset publishes each key whose record has no listed fingerprint. Clients can write
//! meanwhile, because the journal has their changes.

use dovetail_base::DbIndex;
use dovetail_base::map::{Set, set};
use dovetail_base::slot_set::SlotSet;
use dovetail_dataset::keyspace::{KeyName, Keyspace};
use std::collections::BTreeMap;

/// The fingerprints are spread over this many tables, so that growing one does not make clients wait.
const TABLES: usize = 1024;
/// One step of the scan returns about this many keys, or visits this many buckets.
const KEYS_PER_STEP: usize = 32;

/// How far a snapshot has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Listing,
    Scanning {
        db: DbIndex,
        cursor: u64,
    },
    /// The scan has ended, but cold values can still be on their way.
    Scanned,
}

#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) slots: SlotSet,
    pub(super) phase: Phase,
    /// The highest listed part of each large value.
    pub(super) parts: BTreeMap<KeyName, u64>,
    fingerprints: Vec<Set<u64>>,
    /// The total capacity of `fingerprints`.
    capacity: usize,
}

impl Snapshot {
    pub(super) fn new(slots: SlotSet) -> Self {
        Self {
            slots,
            phase: Phase::Listing,
            parts: BTreeMap::new(),
            fingerprints: (0..TABLES).map(|_| set(0)).collect(),
            capacity: 0,
        }
    }

    pub(super) fn add_fingerprint(&mut self, fingerprint: u64) {
        let table = &mut self.fingerprints[table_of(fingerprint)];
        self.capacity -= table.capacity();
        table.insert(fingerprint);
        self.capacity += table.capacity();
    }

    pub(super) fn has_fingerprint(&self, fingerprint: u64) -> bool {
        self.fingerprints[table_of(fingerprint)].contains(&fingerprint)
    }

    /// The next keys of the scan, in any slot. They include expired keys, which stay in the topic until they are removed.
    pub(super) fn scan(&mut self, keyspace: &Keyspace) -> Vec<KeyName> {
        let mut keys = Vec::new();
        for _ in 0..KEYS_PER_STEP {
            let Phase::Scanning { db, cursor } = self.phase else {
                break;
            };
            let store = keyspace.peek_db(db).store();
            let cursor = store.scan(cursor, &mut |entry| keys.push((db, entry.key().into())));

            self.phase = match cursor {
                0 if db.index() + 1 == keyspace.count() => Phase::Scanned,
                0 => Phase::Scanning {
                    db: DbIndex(db.0 + 1),
                    cursor,
                },
                _ => Phase::Scanning { db, cursor },
            };
            if keys.len() >= KEYS_PER_STEP {
                break;
            }
        }
        keys
    }

    /// The approximate bytes of memory.
    pub(super) const fn memory(&self) -> usize {
        // A table has eight buckets for seven entries, and a control byte for each.
        self.capacity / 7 * 8 * (size_of::<u64>() + 1)
    }
}

fn table_of(fingerprint: u64) -> usize {
    usize::try_from(fingerprint % TABLES as u64).unwrap_or(0)
}
