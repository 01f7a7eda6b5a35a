//! The marks of a segment: sixteen bits for each slot, in which an eviction policy stores data about a key.

use std::cell::Cell;
use std::ptr::NonNull;

use super::{SLOTS, SlotPos};

/// The eviction marks of one segment, one for each slot. Zeroed memory is a valid value.
#[repr(transparent)]
pub(crate) struct Marks([Cell<u16>; SLOTS]);

/// A pointer to the eviction marks of a segment. It is valid as long as that segment holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MarksRef(NonNull<Marks>);

impl MarksRef {
    /// # Safety
    ///
    /// `marks` is initialised, and is not freed while the returned pointer or a copy of it is in use.
    pub(crate) unsafe fn new(marks: NonNull<Marks>) -> Self {
        Self(marks)
    }

    pub(crate) fn pointer(self) -> NonNull<Marks> {
        self.0
    }

    /// The mark at `pos`. The caller must not keep it longer than the segment lives.
    #[inline]
    pub(crate) fn get<'a>(self, pos: SlotPos) -> &'a Cell<u16> {
        // SAFETY: the caller of `new` has promised that the marks outlive all uses.
        let marks = unsafe { self.0.as_ref() };
        &marks.0[pos.position()]
    }
}
