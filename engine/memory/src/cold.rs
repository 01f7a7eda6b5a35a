//! The counts of records whose bodies the owner keeps somewhere else.
//!
//! The owner names such a body by a handle of 32 bits. A *cold* record has the handle instead of its body. A record
//! that has got its body back keeps the handle as that of a *copy*, until it is opened for a change. A record is
//! *movable* if it has a body that is worth moving out: an object, or enough bytes.
//! Invariant: each handle that a record loses is added to [`Dropped`] exactly once.

use std::cell::RefCell;
use std::rc::Rc;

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

/// The state of a store whose records may be cold.
#[derive(Debug)]
pub(crate) struct Cold {
    /// The smallest body that is movable, in bytes.
    pub(crate) min_bytes: usize,
    pub(crate) dropped: Dropped,
    pub(crate) counts: ColdCounts,
}

impl Cold {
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
