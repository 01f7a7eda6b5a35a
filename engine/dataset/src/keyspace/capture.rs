//! Captures the whole dataset as it is at one instant, while commands go on changing it.
//!
//! Shape: the store of each database shows its records in steps, or before they change (`dovetail_memory::Capture`). The
//! contents of a flushed database stay until they are captured. Swapped databases keep the numbers that they had at the
//! instant.
//! Invariant: at most one value of all databases is captured in part.

use super::common::Common;
use super::{Db, Entry, Keyspace};
use crate::value::Value;
use dovetail_base::DbIndex;
use dovetail_memory::{Body, Capture, Store};
use std::fmt;
use std::rc::Rc;

/// Gets the records of all databases, each once.
pub trait DatasetCapture {
    /// Takes a record that the database `db` had at the instant. Expired ones are included.
    fn take(&self, db: DbIndex, entry: Entry<'_>);
    /// Takes the next part of a record with a long value, and returns whether it was the last one. Until then, `take` may get
    /// other records.
    fn take_part(&self, db: DbIndex, entry: Entry<'_>) -> bool;
}

/// Passes on the records of one database.
struct DbCapture {
    db: DbIndex,
    to: Rc<dyn DatasetCapture>,
    common: Rc<Common>,
    /// The time of the instant, in unix milliseconds: what has expired since is still there.
    at_ms: u64,
}

impl fmt::Debug for DbCapture {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("DbCapture")
            .field("db", &self.db)
            .finish_non_exhaustive()
    }
}

impl DbCapture {
    /// Calls `take` while the clock shows the instant.
    fn at_instant<R>(&self, take: impl FnOnce() -> R) -> R {
        let now_ms = self.common.clock.replace(self.at_ms);
        let taken = take();
        self.common.clock.set(now_ms);
        taken
    }
}

impl Capture<Value> for DbCapture {
    fn is_long(&self, entry: Entry<'_>) -> bool {
        matches!(entry.body(), Body::Object(value) if value.is_long())
    }

    fn take(&self, entry: Entry<'_>) {
        self.at_instant(|| self.to.take(self.db, entry));
    }

    fn take_part(&self, entry: Entry<'_>) -> bool {
        self.at_instant(|| self.to.take_part(self.db, entry))
    }
}

impl Keyspace {
    /// Begins to capture the present dataset for `to`.
    pub fn begin_capture(&mut self, to: &Rc<dyn DatasetCapture>) {
        self.end_capture();
        for (index, db) in (0..).map(DbIndex).zip(&mut self.dbs) {
            let capture = DbCapture {
                db: index,
                to: Rc::clone(to),
                common: Rc::clone(&self.common),
                at_ms: self.common.clock.get(),
            };
            db.store_mut().begin_capture(Rc::new(capture));
        }
    }

    /// Captures more records, as long as `goes_on` returns true. Returns whether some are left.
    pub fn capture_some(&mut self, goes_on: &mut dyn FnMut() -> bool) -> bool {
        let mut stores = self.stores();
        if let Some(store) = stores.find(|store| store.is_capturing_record()) {
            store.capture_some(goes_on);
            if store.is_capturing() {
                return true;
            }
        }
        drop(stores);
        // Begin with the contents of flushed databases: they use memory that is not needed for anything else.
        for store in self.stores() {
            store.capture_some(goes_on);
            if store.is_capturing() {
                return true;
            }
        }
        false
    }

    /// Ends the capture, whether it is complete or not.
    pub fn end_capture(&mut self) {
        self.stores().for_each(Store::end_capture);
    }

    /// The stores of flushed databases, and of all others.
    fn stores(&mut self) -> impl Iterator<Item = &mut Store<Value>> {
        let flushed = self.discarded.iter_mut().map(|flushed| &mut flushed.store);
        flushed.chain(self.dbs.iter_mut().map(Db::store_mut))
    }
}
