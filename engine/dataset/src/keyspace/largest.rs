//! Finds the largest value that clients change in place, which a snapshot in slices may have to encode in one step.
//!
//! Shape: some of the changes are sampled, so a busy value is found soon and one that never changes is not. The value is
//! remembered until it is gone or a larger one is found.

use super::common::Common;
use super::{Entry, Keyspace};
use crate::value::{Value, object_in_memory};
use dovetail_base::DbIndex;
use dovetail_memory::{Among, Locator, Store};

/// About one in this many changes is sampled.
const SAMPLE_PERIOD: u64 = 32;
/// 2^64 divided by the golden ratio. Its multiples are spread evenly, so clients that take turns are all sampled.
const GOLDEN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// Where a value is, and how much memory it had when it was last seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct EditedValue {
    db: DbIndex,
    locator: Locator,
    bytes: usize,
}

impl Common {
    /// Notes that `entry`, whose key has this `hash`, is opened for a change.
    #[inline]
    pub(super) fn note_edit(&self, db: DbIndex, hash: u64, entry: Entry<'_>) {
        if self.change_count.get().wrapping_mul(GOLDEN_STEP) < u64::MAX / SAMPLE_PERIOD {
            self.keep_if_largest(db, Store::<Value>::locator(hash), entry);
        }
    }

    #[cold]
    fn keep_if_largest(&self, db: DbIndex, locator: Locator, entry: Entry<'_>) {
        let bytes = object_in_memory(entry).map_or(0, Value::estimated_memory);
        if bytes > self.largest_edited_bytes() {
            self.largest_edited
                .set(Some(EditedValue { db, locator, bytes }));
        }
    }

    fn largest_edited_bytes(&self) -> usize {
        self.largest_edited.get().map_or(0, |value| value.bytes)
    }
}

impl Keyspace {
    /// The memory of the largest value that clients were seen to change in place, in bytes.
    #[must_use]
    pub fn largest_edited_bytes(&self) -> usize {
        self.common.largest_edited_bytes()
    }

    /// Measures that value again. Call it periodically: a value that has shrunk or is gone would hide all smaller ones.
    pub fn refresh_largest_edited(&self) {
        if let Some(EditedValue { db, locator, .. }) = self.common.largest_edited.take()
            && let Some(entry) = self.peek_db(db).store().find_at(locator, Among::All)
        {
            self.common.keep_if_largest(db, locator, entry);
        }
    }
}
