//! The handle with which callers read one entry of a store.

use std::any::Any;
use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;

use crate::prefetch::line;
use crate::record::{Body, Record, Stub};
use crate::slab::{EntryId, Slab};
use crate::templates::{TemplateId, Templates};

/// An entry for reading.
pub struct EntryRef<'a, T> {
    record: Record<'a>,
    id: EntryId,
    access_clock: &'a Cell<u16>,
    mark: Option<&'a Cell<u16>>,
    slab: &'a Slab,
    object: PhantomData<&'a T>,
}

impl<T> Clone for EntryRef<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for EntryRef<'_, T> {}

impl<'a, T> EntryRef<'a, T> {
    #[inline]
    pub(crate) fn new(
        record: Record<'a>,
        id: EntryId,
        (access_clock, mark): (&'a Cell<u16>, Option<&'a Cell<u16>>),
        slab: &'a Slab,
    ) -> Self {
        Self {
            record,
            id,
            access_clock,
            mark,
            slab,
            object: PhantomData,
        }
    }

    /// The key.
    #[inline]
    pub fn key(&self) -> &'a [u8] {
        self.record.key()
    }

    /// The record's tag: four bits whose meaning the caller defines.
    #[inline]
    pub fn tag(&self) -> u8 {
        self.record.tag()
    }

    /// The value of the entry: an integer, bytes or an object. Panics if the record is cold.
    #[inline]
    pub fn body(&self) -> Body<'a, T> {
        // SAFETY: a Store<T> has objects of T only, and 'a borrows the store.
        unsafe { self.record.body() }
    }

    /// Whether the record has a [`Stub`] instead of its body.
    #[must_use]
    #[inline]
    pub fn is_cold(&self) -> bool {
        self.record.is_cold()
    }

    /// The data that a cold record has instead of its body; `None` for other records.
    #[must_use]
    #[inline]
    pub fn stub(&self) -> Option<Stub> {
        self.record.stub()
    }

    /// The handle of an equal copy of the body, if the record was cold and has not been opened for a change since.
    #[must_use]
    pub fn copy(&self) -> Option<u32> {
        self.record.copy()
    }

    /// The expire time in unix milliseconds, if there is one.
    #[inline]
    pub fn expire_time(&self) -> Option<u64> {
        self.record.expire_time()
    }

    /// The time of the store's clock, in unix milliseconds. Callers need it to tell which elements of a value have
    /// expired.
    #[inline]
    pub fn now_ms(&self) -> u64 {
        self.slab.clock.get()
    }

    /// The data that the owner has given the store with `set_context`, to interpret the bytes of records.
    #[inline]
    pub fn context(&self) -> &'a dyn Any {
        &*self.slab.context
    }

    /// The data that the owner has given the store with `set_dictionaries`, to decompress the bodies of records.
    #[inline]
    pub fn dictionaries(&self) -> &'a dyn Any {
        &*self.slab.dictionaries
    }

    /// The template that the record uses; `None` also if it is cold.
    #[must_use]
    #[inline]
    pub fn template(&self) -> Option<TemplateId> {
        self.record.template()
    }

    /// The templates of the store.
    #[must_use]
    #[inline]
    pub fn templates(&self) -> &'a Templates {
        &self.slab.templates
    }

    /// The access clock: 0 for a new entry, then the value of the last `touch`.
    #[inline]
    pub fn access_clock(&self) -> u16 {
        self.access_clock.get()
    }

    /// Sets the access clock, which is in the table and not in the record. Writes only if the value differs.
    #[inline]
    pub fn touch(&self, tick: u16) {
        if self.access_clock.get() != tick {
            self.access_clock.set(tick);
        }
    }

    /// The mark that the eviction policy keeps for this entry; 0 for a new entry, or if the table stores no marks.
    #[inline]
    pub fn mark(&self) -> u16 {
        self.mark.map_or(0, Cell::get)
    }

    /// Sets the eviction mark, if the table stores marks. Writes only if the value differs.
    #[inline]
    pub fn set_mark(&self, mark: u16) {
        if let Some(own) = self.mark
            && own.get() != mark
        {
            own.set(mark);
        }
    }

    /// Identifies the record.
    #[inline]
    pub fn id(&self) -> EntryId {
        self.id
    }

    /// Prefetches the record.
    #[inline]
    pub fn prefetch(&self) {
        line(self.record.address());
    }

    /// Bytes allocated for the record: its size class, or its own block if it is too large for a slab.
    pub fn record_bytes(&self) -> usize {
        self.slab.capacity(self.id)
    }

    /// Bytes of memory for the record, including its share of the unusable space at the end of its page.
    pub fn footprint(&self) -> usize {
        self.slab.footprint(self.id)
    }
}

impl<T> fmt::Debug for EntryRef<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EntryRef")
            .field("key", &self.key())
            .field("tag", &self.tag())
            .field("deadline", &self.expire_time())
            .finish_non_exhaustive()
    }
}
