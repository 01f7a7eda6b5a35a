//! Tiering: the counts of cold records, whose bodies the owner keeps somewhere else.
//!
//! The owner names such a body by a handle of 32 bits. A *cold* record has the handle instead of its body. A record
//! that has got its body back keeps the handle as that of a *copy*, until it is opened for a change. A record is
//! *movable* if it has a body that is worth moving out: an object, or enough bytes.
//! Invariant: each handle that a record loses is added to [`Dropped`] exactly once.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use crate::radix_queue::Locator;
use crate::record::{Kind, Plan};

/// The handles that no record has any longer. The owner of the stores empties this list.
pub type Dropped = Rc<RefCell<Vec<u32>>>;

/// How many records of a store are cold, have a copy, or could become cold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdCounts {
    /// Records that have a handle instead of a body.
    pub cold: usize,
    /// The bytes of the cold records.
    pub cold_bytes: usize,
    /// Records that have a body, and the handle of an equal copy.
    pub copied: usize,
    /// Records whose body is an object, or has enough bytes to be moved out.
    pub movable: usize,
}

/// [`Unchecked::records`] may hold 64 records plus 1/64 of the records of the store. Beyond that, the list is dropped
/// and the owner scans the whole store again, which visits at most about 64 records for each change.
const UNCHECKED_SHARE: usize = 64;

/// The records that the owner has not examined since they last changed. When few bodies can be moved out of memory, the
/// owner finds them here, and need not examine an unchanged record twice.
#[derive(Debug)]
pub struct Unchecked {
    /// The cursor of the owner's scan, which has not reached the records after it. `None` when the scan has ended.
    pub cursor: Option<u64>,
    /// The store appends each record that is inserted, is opened for a change, or gets its body back.
    pub records: VecDeque<Locator>,
}

/// The state of a store whose records may be cold.
#[derive(Debug)]
pub(crate) struct Cold {
    /// The smallest body that is movable, in bytes.
    pub(crate) min_bytes: usize,
    pub(crate) dropped: Dropped,
    pub(crate) counts: ColdCounts,
    /// `None` if all records count as unchecked.
    pub(crate) unchecked: Option<Box<Unchecked>>,
}

impl Cold {
    /// Notes that the record at `locator` may change. The store has `len` records.
    #[cold]
    pub(crate) fn note_unchecked(&mut self, locator: Locator, len: usize) {
        let Some(Unchecked { records, .. }) = self.unchecked.as_deref_mut() else {
            return;
        };
        if records.len() > UNCHECKED_SHARE + len / UNCHECKED_SHARE {
            self.unchecked = None;
        } else if records.back() != Some(&locator) {
            records.push_back(locator);
        }
    }

    #[inline]
    pub(crate) fn is_movable(&self, plan: &Plan) -> bool {
        match plan.kind() {
            Kind::Object => true,
            Kind::Cold => false,
            Kind::Int | Kind::Bytes => plan.body_len >= self.min_bytes,
        }
    }

    /// Counts a new record with this layout.
    pub(crate) fn count_record(&mut self, plan: &Plan) {
        if plan.kind() == Kind::Cold {
            self.counts.cold += 1;
            self.counts.cold_bytes += plan.bytes();
        }
        self.counts.copied += usize::from(plan.has_copy());
        self.counts.movable += usize::from(self.is_movable(plan));
    }

    /// Stops counting a record with this layout.
    pub(crate) fn uncount_record(&mut self, plan: &Plan) {
        if plan.kind() == Kind::Cold {
            self.counts.cold -= 1;
            self.counts.cold_bytes -= plan.bytes();
        }
        self.counts.copied -= usize::from(plan.has_copy());
        self.counts.movable -= usize::from(self.is_movable(plan));
    }
}
