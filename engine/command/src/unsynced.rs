//! Tracks which keys have changes that are not durable yet, so that reads of other keys need not wait for them.
//!
//! A change is *durable* when the disk and the replicas have it, as far as `appendfsync` and `replication-mode` require.
//!
//! Shape: a fixed table of offsets, indexed by the hash of a key's name. A bucket holds the offset up to which the changes must
//! be durable for all of its keys. One more offset applies to every key, for changes such as FLUSHALL.
//! Invariant: every inaccuracy makes a read wait. Keys can share a bucket, all databases share the table, and a change
//! counts for every key unless its keys are known.

use crate::keys::find_key;
use crate::spec::{Begin, Traits};
use crate::table::Row;
use crate::{Flags, Group, KeyFlags};
use dovetail_dataset::keyspace::KeyHasher;
use dovetail_resp::Args;

/// The number of buckets. With 100 unsynced keys, one in 40 reads of other keys waits needlessly.
const BUCKETS: u16 = 4096;

/// The offset of a change whose place in the stream is not final. The records of a transaction or a script move until it ends.
const UNPLACED: u64 = u64::MAX;

/// The keys whose last change is not known to be durable.
#[derive(Debug)]
pub struct UnsyncedKeys {
    hasher: KeyHasher,
    /// For each bucket, an offset at or after the end of the last change to any of its keys.
    buckets: Box<[u64]>,
    /// The indexes of the buckets that are [`UNPLACED`].
    unplaced: Vec<u16>,
    /// Like a bucket, for changes that can affect any key.
    all_keys: u64,
    /// All changes before this offset are durable.
    durable: u64,
}

impl UnsyncedKeys {
    /// Starts with all keys unsynced, because nothing is known about earlier changes.
    pub(crate) fn new() -> Self {
        Self {
            // A collision only delays a read, so the seed need not be secret.
            hasher: KeyHasher::new(0, false),
            buckets: vec![0; usize::from(BUCKETS)].into(),
            unplaced: Vec::new(),
            all_keys: UNPLACED,
            durable: 0,
        }
    }

    /// Notes that a command has been propagated.
    pub fn note_command(&mut self, row: &Row, args: &Args<'_>) {
        // A message is propagated to replicas, but changes no key.
        if row.spec.group == Group::Pubsub {
            return;
        }
        if !declares_all_keys(row) {
            self.note_all_keys();
            return;
        }

        let visited = find_key(row.spec, args, |key| {
            self.note_key(args.get(key.index));
            false
        });
        if visited.is_err() {
            self.note_all_keys();
        }
    }

    /// Notes a change of the key with this name, in any database.
    pub(crate) fn note_key(&mut self, key: &[u8]) {
        let bucket = self.bucket_of(key);
        let before = std::mem::replace(&mut self.buckets[usize::from(bucket)], UNPLACED);
        if before != UNPLACED {
            self.unplaced.push(bucket);
        }
    }

    /// Notes a change that can affect any key.
    pub(crate) const fn note_all_keys(&mut self) {
        self.all_keys = UNPLACED;
    }

    /// Records that all changes noted so far end at or before the offset `end`.
    pub(crate) fn place_changes(&mut self, end: u64) {
        for bucket in self.unplaced.drain(..) {
            self.buckets[usize::from(bucket)] = end;
        }
        if self.all_keys == UNPLACED {
            self.all_keys = end;
        }
    }

    /// Records that all changes before `offset` are durable.
    pub(crate) fn set_durable(&mut self, offset: u64) {
        self.durable = offset.min(UNPLACED - 1);
    }

    /// Whether the reply to a request that has just run is certain to show no unsynced change.
    #[must_use]
    pub fn is_reply_durable(&self, row: &Row, args: &Args<'_>) -> bool {
        // Clients send PING, AUTH, HELLO and SELECT before their reads. The subcommands of CLIENT show other clients.
        if row.spec.group == Group::Connection {
            return row.container.is_none();
        }
        if !reads_only_its_keys(row) || self.all_keys > self.durable {
            return false;
        }

        let unsynced_key = find_key(row.spec, args, |key| self.is_unsynced(args.get(key.index)));
        unsynced_key == Ok(None)
    }

    /// The allocated memory in bytes.
    pub(crate) const fn memory(&self) -> usize {
        self.buckets.len() * size_of::<u64>() + self.unplaced.capacity() * size_of::<u16>()
    }

    fn is_unsynced(&self, key: &[u8]) -> bool {
        self.buckets[usize::from(self.bucket_of(key))] > self.durable
    }

    fn bucket_of(&self, key: &[u8]) -> u16 {
        let [low, high, ..] = self.hasher.hash(key).to_le_bytes();
        u16::from_le_bytes([low, high]) % BUCKETS
    }
}

/// Whether a command is a read whose reply depends only on the keys among its arguments.
fn reads_only_its_keys(row: &Row) -> bool {
    // SORT_RO reads other keys. DUMP shows the links of a time series, which change when a linked key does.
    let can_show_other_keys =
        row.spec.group == Group::Generic && !row.spec.traits.intersects(Traits::IGNORES_VALUES);

    row.flags.intersects(Flags::READONLY) && declares_all_keys(row) && !can_show_other_keys
}

/// Whether a command has keys, and its key specifications find all of them.
fn declares_all_keys(row: &Row) -> bool {
    let has_independent_keys = match row.spec.group {
        Group::Array
        | Group::Bitmap
        | Group::Generic
        | Group::Geo
        | Group::Hash
        | Group::Hyperloglog
        | Group::List
        | Group::Set
        | Group::SortedSet
        | Group::Stream
        | Group::String => row.module.is_none(),
        Group::Json
        | Group::Bloom
        | Group::Cuckoo
        | Group::CountMin
        | Group::TopK
        | Group::Tdigest => true,
        // Time series have compaction rules, indexes span keys, and scripts and other modules can use any key.
        Group::TimeSeries
        | Group::Search
        | Group::Scripting
        | Group::Module
        | Group::Cluster
        | Group::Connection
        | Group::Pubsub
        | Group::Sentinel
        | Group::Server
        | Group::Transactions => false,
    };

    let specs = row.spec.keys;
    let has_unknown_keys = specs
        .iter()
        .any(|keys| keys.begin == Begin::Unknown || keys.flags.intersects(KeyFlags::INCOMPLETE));
    has_independent_keys && !specs.is_empty() && !has_unknown_keys
}

#[cfg(test)]
mod tests {
    use crate::propagation::{Propagation, RemovalCommand};
    use dovetail_base::DbIndex;

    #[test]
    fn a_key_stays_unsynced_until_the_end_of_its_unit_is_durable() {
        let is_unsynced = |changes: &Propagation| changes.unsynced().unwrap().is_unsynced(b"key");
        let mut changes = Propagation::default();
        changes.set_recording(true);
        changes.track_unsynced(0);

        // A script changes the key and is suspended. A later record overtakes it, and becomes durable.
        changes.begin_unit();
        changes.record_removal(DbIndex(0), b"key", RemovalCommand::Del);
        changes.record_between_units(&[b"PING", &[b'x'; 100]]);
        let before_unit = changes.last_record_end();
        changes.clear();
        changes.track_unsynced(before_unit);
        assert!(is_unsynced(&changes));

        changes.record_removal(DbIndex(0), b"other", RemovalCommand::Del);
        changes.end_unit();
        let end = changes.last_record_end();
        changes.track_unsynced(end - 1);
        assert!(is_unsynced(&changes));
        changes.track_unsynced(end);
        assert!(!is_unsynced(&changes));
    }
}
