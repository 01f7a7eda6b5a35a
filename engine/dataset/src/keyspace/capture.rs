//! Captures the whole dataset as it is at one instant, while commands go on changing it.
//!
//! Shape: the store of each database passes its records to the receiver in steps, or just before they change
//! (`dovetail_memory::Capture`). The contents of a flushed database stay until they are captured. Swapped databases
//! keep the numbers that they had when the capture began.
//! Invariant: across all databases, at most one value is partly captured at a time.

use super::Entry;
use super::common::Common;
use crate::value::Value;
use dovetail_base::DbIndex;
use dovetail_memory::{Body, Capture};
use std::rc::Rc;

/// The receiver of a capture: it gets each record of all databases once.
pub trait DatasetCapture {
    /// Takes a record that the database `db` had when the capture began, even an expired one.
    fn take(&self, db: DbIndex, entry: Entry<'_>);
    /// Takes the next part of a record with a long value, and returns whether it was the last one. Until then, `take` may get
    /// other records.
    fn take_part(&self, db: DbIndex, entry: Entry<'_>) -> bool;
}

/// Forwards the captured records of one database to the [`DatasetCapture`].
pub(super) struct DbCapture {
    db: DbIndex,
    to: Rc<dyn DatasetCapture>,
    common: Rc<Common>,
    /// When the capture began, in unix milliseconds. Data that expires later is still captured.
    at_ms: u64,
}

impl DbCapture {
    /// Captures the database `db` as it is now.
    pub(super) fn new(db: DbIndex, to: Rc<dyn DatasetCapture>, common: Rc<Common>) -> Self {
        let at_ms = common.clock.get();
        Self {
            db,
            to,
            common,
            at_ms,
        }
    }

    /// Calls `take` with the clock set back to the time when the capture began.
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
