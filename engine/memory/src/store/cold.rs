//! Replaces the body of a record by a handle, and gives it back. `crate::cold` explains the terms.
//!
//! Neither counts as a change for a running capture, which may get the record in either form. Otherwise each body that
//! leaves memory would be copied into the capture first.

use std::collections::VecDeque;
use std::ptr::NonNull;

use super::{EntryMut, Store};
use crate::cold::{Cold, ColdCounts, Dropped, Unchecked};
use crate::hash::Probe;
use crate::radix_queue::Locator;
use crate::record::{NewBody, Plan, Stub};
use crate::table::Among;
use crate::templates::template_in;

impl<T> Store<T> {
    /// Lets the records of this empty store become cold. Bodies of at least `min_bytes` are movable. `dropped`
    /// receives the handles of removed and changed records.
    ///
    /// # Panics
    /// If the store has records.
    pub fn allow_cold(&mut self, min_bytes: usize, dropped: Dropped) {
        assert!(
            self.is_empty(),
            "these records would lack room for a handle"
        );
        self.table.cold = Some(Cold {
            min_bytes,
            dropped,
            counts: ColdCounts::default(),
            unchecked: None,
        });
    }

    /// The records that the owner has not looked at; `None` without [`Self::allow_cold`]. These are all records at
    /// first, and again after many changes that the owner has not taken.
    pub fn unchecked(&mut self) -> Option<&mut Unchecked> {
        let all = || Unchecked {
            cursor: Some(0),
            records: VecDeque::new(),
        };
        let unchecked = &mut self.table.cold.as_mut()?.unchecked;
        Some(unchecked.get_or_insert_with(|| Box::new(all())))
    }

    /// Makes all records [`Self::unchecked`].
    pub fn uncheck_all(&mut self) {
        if let Some(cold) = self.table.cold.as_mut() {
            cold.unchecked = None;
        }
    }

    /// Replaces the body of the record that [`Table::find_at`](crate::Table::find_at) finds among the movable ones.
    /// If it has a copy, `stub` must have the handle of that copy. Returns the body if it was an object.
    pub fn make_cold(&mut self, locator: Locator, stub: Stub) -> Option<Box<T>> {
        let (segment, pos) = self.table.find_pos(locator, Among::Movable)?;
        self.captures.before_spill(&self.table, locator);
        let segment = NonNull::from(segment);
        // SAFETY: the search just found the item there; a capture only reads records.
        let mut entry = unsafe { EntryMut::with_copy(self, segment, pos) };
        debug_assert!(
            entry.as_ref().copy().is_none_or(|copy| copy == stub.handle),
            "the handle of the copy would be lost"
        );
        let old = entry.record().plan();
        let new = old.as_cold(stub);
        let tag = entry.tag();
        entry.count_template(None);
        entry.move_body(&old, &new, tag, |record| record.write_stub(&new, stub))
    }

    /// Notes that `handle` names a copy of the body of the record that [`Self::make_cold`] would find.
    ///
    /// # Panics
    /// If there is no such record, or it has a copy.
    pub fn set_copy(&mut self, locator: Locator, handle: u32) {
        let found = self.table.find_pos(locator, Among::Movable);
        let (segment, pos) = found.expect("the caller has just read the record");
        self.captures.before_spill(&self.table, locator);
        let segment = NonNull::from(segment);
        // SAFETY: the search just found the item there; a capture only reads records.
        let mut entry = unsafe { EntryMut::with_copy(self, segment, pos) };
        entry.add_copy(handle);
    }

    /// The object of the record with this hash and key, or else of the movable one at `locator`, so that parts of it can leave memory
    /// or come back. That is no change: the record keeps its copy, and a capture gets it in either state.
    pub fn object_to_page(
        &mut self,
        locator: Locator,
        key: Option<(u64, &[u8])>,
    ) -> Option<&mut T> {
        self.captures.before_spill(&self.table, locator);
        let (segment, pos) = match key {
            Some((hash, key)) => {
                self.table.note_unchecked(|| locator);
                self.table.search(Probe::new(hash), key)?
            }
            None => {
                let (segment, pos) = self.table.find_pos(locator, Among::Movable)?;
                (NonNull::from(segment), pos)
            }
        };

        // SAFETY: the search just found the item there.
        let mut entry = unsafe { EntryMut::with_copy(self, segment, pos) };
        let mut object = entry.object_pointer()?;
        entry.note_object();
        // SAFETY: the record owns the box, and the result borrows the store exclusively.
        Some(unsafe { object.as_mut() })
    }

    /// Gives the cold record of `key` its body back, and keeps `handle` as that of a copy. Returns false and does
    /// nothing unless the record is cold and has this handle.
    pub fn make_hot(
        &mut self,
        hash: u64,
        key: &[u8],
        handle: u32,
        tag: u8,
        body: NewBody<'_, T>,
    ) -> bool {
        let probe = Probe::new(hash);
        let Some((segment, pos)) = self.table.search(probe, key) else {
            return false;
        };

        // SAFETY: the search just found the item there; a capture only reads records.
        let mut entry = unsafe { EntryMut::with_copy(self, segment, pos) };
        if entry.record().stub().map(|stub| stub.handle) != Some(handle) {
            return false;
        }

        let old = entry.record().plan();
        let new = Plan::new(old.key_len, old.has_ttl(), &body).with_copy();
        entry.count_template(template_in(tag, &body));
        entry.move_body(&old, &new, tag, |record| {
            record.write_body(&new, body);
            record.write_copy(&new, handle);
        });
        // Report the record to the owner's search for values that can be spilled.
        self.table.note_unchecked(|| probe.locator());
        true
    }
}
