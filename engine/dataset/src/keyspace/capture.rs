//! Forkless snapshots: captures the whole dataset as it is at one instant, while commands go on changing it.
//!
//! Shape: each database passes its records to a `DatasetCapture` in steps; a record that is about to change is
//! passed at once (`dovetail_memory::Capture`). The contents of a flushed database are kept until they are captured.
//! After SWAPDB, databases are captured under the numbers that they had when the capture began.
//! Invariant: across all databases, at most one value is partly captured at a time.

use super::Entry;
use super::common::Common;
use crate::value::{Value, object_in_memory};
use dovetail_base::DbIndex;
use dovetail_memory::Capture;
use std::rc::Rc;

/// From this size on, remembering a record costs much less time and memory than copying it.
const LARGE_BYTES: usize = 512;

/// Receives a point-in-time copy of the dataset (a capture): each record of each database, exactly once.
///
/// ```
/// use dovetail_base::DbIndex;
/// use dovetail_dataset::keyspace::{DatasetCapture, Entry, ExpireTime, Keyspace};
/// use dovetail_dataset::value::string::TAG_STRING;
/// use dovetail_memory::{HeapPages, NewBody};
/// use std::cell::RefCell;
/// use std::rc::Rc;
///
/// #[derive(Default)]
/// struct Keys(RefCell<Vec<Vec<u8>>>);
///
/// impl DatasetCapture for Keys {
///     fn receive(&self, _: DbIndex, entry: Entry<'_>) {
///         self.0.borrow_mut().push(entry.key().to_vec());
///     }
///     fn receive_part(&self, db: DbIndex, entry: Entry<'_>) -> bool {
///         self.receive(db, entry);
///         true
///     }
/// }
///
/// let mut keyspace = Keyspace::new(1, 0, Rc::new(HeapPages));
/// let key = keyspace.key(b"k");
/// keyspace.db(DbIndex(0)).put(&key, TAG_STRING, NewBody::Bytes(b"v"), ExpireTime::Clear);
/// let keys = Rc::new(Keys::default());
/// keyspace.begin_capture(&(keys.clone() as Rc<dyn DatasetCapture>));
/// // The capture still gets the key.
/// keyspace.flush_all();
/// while keyspace.capture_some(&mut || true) {}
/// assert_eq!(*keys.0.borrow(), [b"k"]);
/// ```
pub trait DatasetCapture {
    /// Receives a record that the database `db` had when the capture began, even if it has expired.
    fn receive(&self, db: DbIndex, entry: Entry<'_>);
    /// Captures the next part of the long value in `entry`. Returns true after the last part. Between two parts,
    /// `receive` may be called with other records.
    fn receive_part(&self, db: DbIndex, entry: Entry<'_>) -> bool;
    /// Whether the value in `entry`, which has cold pages, goes to `receive_part` instead of `receive`.
    fn receives_pages_in_parts(&self, _entry: Entry<'_>) -> bool {
        false
    }
}

/// Passes the records of one database to the [`DatasetCapture`] that takes a point-in-time copy of the dataset.
pub(super) struct DbCapture {
    pub(super) db: DbIndex,
    pub(super) to: Rc<dyn DatasetCapture>,
    pub(super) common: Rc<Common>,
    /// When the capture began, in unix milliseconds. Data that expires after this time is still captured.
    pub(super) at_ms: u64,
}

impl DbCapture {
    /// Calls `work` with the clock set back to the start of the capture, so that data which expired since is
    /// visible.
    fn at_instant<R>(&self, work: impl FnOnce() -> R) -> R {
        let now_ms = self.common.clock.replace(self.at_ms);
        let result = work();
        self.common.clock.set(now_ms);
        result
    }
}

impl Capture<Value> for DbCapture {
    fn is_long(&self, entry: Entry<'_>) -> bool {
        match object_in_memory(entry) {
            // Most receivers copy a value that has cold pages, and write it later.
            Some(value) if value.has_cold_pages() => self.to.receives_pages_in_parts(entry),
            Some(value) => value.is_long(),
            None => false,
        }
    }

    fn is_large(&self, entry: Entry<'_>) -> bool {
        let object_bytes = object_in_memory(entry).map_or(0, Value::estimated_memory);
        !entry.is_cold() && entry.record_bytes() + object_bytes >= LARGE_BYTES
    }

    fn receive(&self, entry: Entry<'_>) {
        self.at_instant(|| self.to.receive(self.db, entry));
    }

    fn receive_part(&self, entry: Entry<'_>) -> bool {
        self.at_instant(|| self.to.receive_part(self.db, entry))
    }
}
