//! Iterates over all entries in the order of their memory.
//!
//! This is several times as fast as iterating by the table, because the CPU reads memory forwards. The
//! table is not read, so the access clock of these entries is always 0.

use std::cell::Cell;

use super::Table;
use crate::entry_ref::EntryRef;
use crate::record::Record;

impl<T> Table<T> {
    /// Calls `visit` exactly once for every entry, and stops at the first error. The order depends on earlier
    /// writes. The access clock of these entries reads as 0, and setting it has no effect.
    ///
    /// # Errors
    ///
    /// The first error of `visit`.
    pub fn each_in_memory_order<E>(
        &self,
        visit: &mut dyn FnMut(EntryRef<'_, T>) -> Result<(), E>,
    ) -> Result<(), E> {
        let access_clock = Cell::new(0);
        self.slab.each(&mut |id, at| {
            // SAFETY: the slab visits only live records, and the store is borrowed.
            let record = unsafe { Record::new(at) };
            visit(EntryRef::new(record, id, (&access_clock, None), &self.slab))
        })
    }

    /// Frees the hash table, and then visits the records in memory order and discards their memory.
    /// See [`Store::drain_in_memory_order`](crate::Store::drain_in_memory_order).
    ///
    /// # Safety
    ///
    /// The table is neither used again nor dropped.
    pub(crate) unsafe fn discard_in_memory_order<E>(
        &mut self,
        visit: &mut dyn FnMut(EntryRef<'_, T>) -> Result<(), E>,
    ) -> Result<(), E> {
        let source = self.page_source();
        self.directory.clear();
        // SAFETY: the directory named all segments and is empty.
        unsafe { self.cells.clear() }
        // SAFETY: the segments named all marks and are gone.
        unsafe { self.marking.clear() }

        // The access clocks were in the segments, so all entries share a dummy.
        let access_clock = Cell::new(0);
        let slab = &self.slab;
        let mut visit_record = |id, at| {
            // SAFETY: the slab visits only live records, which nothing else refers to.
            let record = unsafe { Record::new(at) };
            visit(EntryRef::new(record, id, (&access_clock, None), slab))
        };
        // SAFETY: `visit` cannot keep a record after it returns, and only the segments had the ids of records.
        let result = unsafe { slab.each_then_discard(&*source, &mut visit_record) };

        // SAFETY: as before.
        unsafe { self.slab.leak() }
        result
    }
}
