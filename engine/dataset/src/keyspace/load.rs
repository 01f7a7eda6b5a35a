//! Loading keys from a snapshot: in batches, without the notifications and counts of normal writes.

use super::{Db, Key, Keyspace};
use crate::rdb::{Batch, Usage};
use crate::value::expiring::{is_expiring_tag, note_stored};
use crate::value::tag_fits;
use dovetail_base::DbIndex;
use dovetail_memory::Lookup;

/// Minimum size of a key in a snapshot: type, key and value.
const KEY_BYTES_MIN: u64 = 3;

/// What to do with keys in a snapshot that have expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expired {
    /// Skip them: on a primary.
    Dropped,
    /// Skip them, and return their names in [`LoadCounts::announced`]: on a primary whose replicas may still have
    /// them.
    Announced,
    /// Load them: on a replica, which waits for its primary's DEL, and if an append-only file follows the
    /// snapshot.
    Kept,
}

/// What happened to the keys of a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadCounts {
    /// Keys that were loaded.
    pub loaded: u64,
    /// Expired keys that were skipped.
    pub expired: u64,
    /// The names of the expired keys, if [`Expired::Announced`] asks for them.
    pub announced: Vec<Box<[u8]>>,
}

/// The error for a key that already exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// The key.
    pub key: Box<[u8]>,
}

impl std::fmt::Display for Duplicate {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let key = self.key.escape_ascii();
        write!(out, "the key \"{key}\" occurs twice in the same database")
    }
}

impl std::error::Error for Duplicate {}

impl Keyspace {
    /// Reserves space for `keys` keys in an empty database. The number comes from a file and may be wrong,
    /// so it is limited by what the remaining `left` bytes can hold.
    ///
    /// # Panics
    /// When `db` is not below [`Self::count`].
    pub fn reserve_keys(&mut self, db: DbIndex, keys: u64, left: u64) {
        let keys = usize::try_from(keys.min(left / KEY_BYTES_MIN)).unwrap_or(usize::MAX);
        self.load_target(db).store_mut().reserve(keys);
    }

    /// Moves the keys of `batch` into a database. Clients that watch or wait for the keys are not
    /// signalled, and no changes are counted.
    ///
    /// # Errors
    /// If a key already exists. The keys before it stay loaded.
    ///
    /// # Panics
    /// When `db` is not below [`Self::count`].
    pub fn load(
        &mut self,
        db: DbIndex,
        batch: &mut Batch,
        expired: Expired,
    ) -> Result<LoadCounts, Duplicate> {
        let (hasher, now_ms) = (self.hasher.clone(), self.now.unix_ms());
        let db = self.load_target(db);
        let hashes: Vec<u64> = (0..batch.len())
            .map(|index| {
                let hash = Key::new(batch.key(index), &hasher).hash;
                db.prefetch_bucket(hash);
                hash
            })
            .collect();
        let mut counts = LoadCounts::default();
        let mut has_deadlines_inside = false;
        for (index, hash) in hashes.into_iter().enumerate() {
            let is_past = batch
                .deadline(index)
                .is_some_and(|deadline| deadline <= now_ms);
            if is_past && expired != Expired::Kept {
                counts.expired += 1;
                if expired == Expired::Announced {
                    counts.announced.push(batch.key(index).into());
                }
                continue;
            }
            let loaded = batch.take(index);
            debug_assert!(
                tag_fits(loaded.tag, &loaded.body),
                "the tag {} names another type than the value has",
                loaded.tag
            );
            debug_assert_ne!(
                loaded.elements(),
                Some(0),
                "no key holds an empty collection"
            );
            let access_bits = db.initial_bits_for(loaded.usage);
            match db.store_mut().entry(hash, loaded.key) {
                Lookup::Vacant(place) => {
                    let place = place.with_access(access_bits);
                    let mut entry = place.insert(loaded.tag, loaded.body, loaded.deadline);
                    note_stored(&mut entry);
                    has_deadlines_inside |= is_expiring_tag(entry.tag());
                    counts.loaded += 1;
                }
                Lookup::Occupied(_) => {
                    let key = loaded.key.into();
                    return Err(Duplicate { key });
                }
            }
        }
        if has_deadlines_inside && self.common.now_ms.get() > 0 {
            // Some elements may have expired since the snapshot. While expiry is suspended, none has.
            self.common.has_expired_elements.set(true);
        }
        debug_assert_eq!(
            counts.loaded + counts.expired,
            batch.len() as u64,
            "each key of the batch is counted"
        );
        Ok(counts)
    }
}

impl Db {
    /// Sets the recorded usage of a key, at most some years back. Does nothing if the current policy does
    /// not track this kind of usage.
    pub fn set_usage(&self, key: &Key<'_>, usage: Usage) {
        if let Some(entry) = self.peek(key) {
            self.restore_access(entry, usage);
        }
    }
}
