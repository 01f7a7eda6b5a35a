//! The handle for changing one entry of a store. Its reading methods are here; its writing methods are in `change`.

use std::fmt;
use std::ptr::NonNull;

use super::Store;
use crate::entry_ref::EntryRef;
use crate::record::{Body, Kind, Record};
use crate::segment::{Segment, SlotPos};
use crate::slab::EntryId;

/// An entry for reading and writing.
pub struct EntryMut<'a, T> {
    pub(super) store: &'a mut Store<T>,
    pub(super) segment: NonNull<Segment>,
    pub(super) pos: SlotPos,
    pub(super) id: EntryId,
    pub(super) at: NonNull<u8>,
}

impl<'a, T> EntryMut<'a, T> {
    /// Like [`Self::new`], but the entry keeps its copy. Only for a change that rewrites the whole record.
    ///
    /// # Safety
    ///
    /// `segment` is in the store's directory, and there is an item at `pos`.
    #[inline]
    pub(super) unsafe fn with_copy(
        store: &'a mut Store<T>,
        segment: NonNull<Segment>,
        pos: SlotPos,
    ) -> Self {
        // SAFETY: the directory points only to live segments.
        let id = unsafe { segment.as_ref() }.slot(pos).id();
        // SAFETY: the id in a slot is that of a live record.
        let at = unsafe { store.table.slab.address(id) };
        Self {
            store,
            segment,
            pos,
            id,
            at,
        }
    }

    #[inline]
    pub(super) fn segment(&self) -> &Segment {
        // SAFETY: we borrow the store exclusively, and free no segment before the last use of `self`.
        unsafe { self.segment.as_ref() }
    }

    #[inline]
    pub(super) fn record(&self) -> Record<'_> {
        // SAFETY: the record was written, and changing it takes `&mut self`.
        unsafe { Record::new(self.at) }
    }

    /// A read-only handle for this entry.
    #[inline]
    pub fn as_ref(&self) -> EntryRef<'_, T> {
        self.store.table.entry_ref(self.segment(), self.pos)
    }

    /// The key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.record().key()
    }

    /// The record's tag: four bits whose meaning the caller defines.
    #[inline]
    pub fn tag(&self) -> u8 {
        self.record().tag()
    }

    /// The value of the entry: an integer, bytes or an object.
    #[inline]
    pub fn body(&self) -> Body<'_, T> {
        // SAFETY: a Store<T> has objects of T only; changing one takes `&mut self`.
        unsafe { self.record().body() }
    }

    /// The expire time in unix milliseconds, if there is one.
    #[inline]
    pub fn expire_time(&self) -> Option<u64> {
        self.record().expire_time()
    }

    /// The access clock: 0 for a new entry, then the value of the last `touch`.
    #[inline]
    pub fn access_clock(&self) -> u16 {
        self.segment().access_clock(self.pos).get()
    }

    /// Sets the access clock. Writes only if the value differs.
    #[inline]
    pub fn touch(&self, tick: u16) {
        self.as_ref().touch(tick);
    }

    /// Identifies the record. A change of its size or a compaction can change the id.
    #[inline]
    pub fn id(&self) -> EntryId {
        self.id
    }

    /// Bytes allocated for the record: its size class, or its own block if it is too large for a slab.
    pub fn record_bytes(&self) -> usize {
        self.store.table.slab.capacity(self.id)
    }

    /// The object, if the body is one.
    #[inline]
    pub fn object_mut(&mut self) -> Option<&mut T> {
        let mut object = self.object_pointer()?;
        self.note_object();
        // SAFETY: the record owns the box, and we hold the store exclusively.
        Some(unsafe { object.as_mut() })
    }

    /// Notes that the object of this record changes, appears or goes.
    #[inline]
    pub(super) fn note_object(&mut self) {
        let locator = self.segment().locator(self.pos);
        self.store.large_objects.note(&self.store.table, locator);
    }

    #[inline]
    pub(super) fn object_pointer(&self) -> Option<NonNull<T>> {
        let plan = self.record().plan();
        // SAFETY: the kind says that there is an object, and all objects are `T`s.
        (plan.kind() == Kind::Object).then(|| unsafe { self.record().object::<T>(&plan) })
    }
}

impl<T> fmt::Debug for EntryMut<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EntryMut").field(&self.as_ref()).finish()
    }
}
