//! Forkless snapshots: captures the whole dataset as it is at one instant, while commands go on changing it.
//!
//! Shape: each database passes its records to a `DatasetCapture` in steps; a record that is about to change is
//! passed at once (`dovetail_memory::Capture`). The contents of a flushed database are kept until they are captured.
//! A huge value, or many values at once, would take too much memory that way, so their writers wait for the capture
//! ([`Keyspace::await_capture`]).
//! After SWAPDB, databases are captured under the numbers that they had when the capture began.
//! Invariant: across all databases, at most one value is partly captured at a time.

use super::common::Common;
use super::{Db, Entry, Key, Keyspace};
use crate::value::{Value, object_in_memory};
use dovetail_base::DbIndex;
use dovetail_memory::{Capture, Store};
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
    /// Whether the value in `entry` is so large that its writers should wait until `receive_part` has had all of it.
    fn is_huge(&self, _entry: Entry<'_>) -> bool {
        false
    }
}

impl Keyspace {
    /// Starts a point-in-time copy (a capture) of the dataset as it is now. `to` receives the records.
    pub fn begin_capture(&mut self, to: &Rc<dyn DatasetCapture>) {
        self.end_capture();
        for (index, db) in (0..).map(DbIndex).zip(&mut self.dbs) {
            db.store_mut().begin_capture(Rc::new(DbCapture {
                db: index,
                to: Rc::clone(to),
                common: Rc::clone(&self.common),
                at_ms: self.common.clock.get(),
            }));
        }
    }

    /// Passes more records to the running capture while `goes_on` returns true. Returns whether records remain.
    pub fn capture_some(&mut self, goes_on: &mut dyn FnMut() -> bool) -> bool {
        // First finish the long value that is partly captured, and then those for which writers wait.
        let begun = self.stores().find(|store| store.is_capturing_record());
        if begun.is_some_and(|store| store.capture_urgent(goes_on))
            || (self.is_capture_awaited() && self.stores().any(|it| it.capture_urgent(goes_on)))
        {
            return true;
        }

        // The contents of flushed databases come first, because their memory can be freed once they are captured.
        self.stores().any(|store| {
            store.capture_some(goes_on);
            store.is_capturing()
        })
    }

    /// Ends the capture, whether it is complete or not.
    pub fn end_capture(&mut self) {
        self.stores().for_each(Store::end_capture);
        self.release_captured();
    }

    /// The bytes that a change of `key` would make the running capture copy. Values in their record are small, and count as 0. So
    /// do values with cold pages, which the capture does not take in parts.
    #[must_use]
    #[inline]
    pub fn uncaptured_bytes(&self, db: DbIndex, key: &Key<'_>) -> usize {
        let entry = self.peek_db(db).store().uncaptured(key.hash, key.bytes);
        let value = entry.and_then(object_in_memory);
        let value = value.filter(|value| !value.has_cold_pages());
        value.map_or(0, Value::estimated_memory)
    }

    /// Makes the running capture take the value of `key` next, if it has [uncaptured bytes](Self::uncaptured_bytes). Returns whether
    /// a change should wait for that. [`Self::take_released_inputs`] tells when to ask again.
    #[must_use]
    pub fn await_capture(&self, db: DbIndex, key: &Key<'_>) -> bool {
        let store = self.peek_db(db).store();
        let must_wait = self.uncaptured_bytes(db, key) > 0 && store.await_uncaptured(key.hash);
        if must_wait {
            self.count_awaited();
        }
        must_wait
    }

    /// Whether [`Self::await_capture`] has asked for a value that was not captured at the last [`Self::release_captured`].
    #[must_use]
    #[inline]
    pub fn is_capture_awaited(&self) -> bool {
        self.common.awaited_values.get() > 0
    }

    /// Lets the writers of the awaited values that have been captured go on. Call it after each slice of a capture.
    pub fn release_captured(&self) {
        if self.is_capture_awaited() {
            self.count_awaited();
        }
    }

    #[cold]
    fn count_awaited(&self) {
        let stores = self.flushed.iter().chain(self.capturing_stores());
        let awaited = stores.map(Store::awaited_records).sum();
        if self.common.awaited_values.replace(awaited) > awaited {
            self.common.input_locks.release_keys();
        }
    }

    /// About the bytes with which the running capture keeps track of the records of the live databases.
    #[must_use]
    pub fn capture_memory(&self) -> usize {
        self.capturing_stores().map(Store::capture_memory).sum()
    }

    /// The stores of the live databases that the running capture has not finished.
    fn capturing_stores(&self) -> impl Iterator<Item = &Store<Value>> {
        self.dbs.select(0, |it| it.is_capturing).map(Db::store)
    }

    /// The stores that the running capture may still need: those of flushed databases, and then those of live ones.
    fn stores(&mut self) -> impl Iterator<Item = &mut Store<Value>> {
        let live = self.dbs.select_mut(0..self.count(), |it| it.is_capturing);
        self.flushed.stores().chain(live.map(Db::store_mut))
    }
}

/// Passes the records of one database to the [`DatasetCapture`] that takes a point-in-time copy of the dataset.
struct DbCapture {
    db: DbIndex,
    to: Rc<dyn DatasetCapture>,
    common: Rc<Common>,
    /// When the capture began, in unix milliseconds. Data that expires after this time is still captured.
    at_ms: u64,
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
            Some(value) => value.is_long() || self.is_huge(entry),
            None => false,
        }
    }

    fn is_huge(&self, entry: Entry<'_>) -> bool {
        self.to.is_huge(entry)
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
