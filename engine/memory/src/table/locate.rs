//! Finds entries by locator, and prefetches entries. Indexes and eviction policies refer to entries by their
//! locators.

use std::marker::PhantomData;
use std::ptr::NonNull;

use super::Table;
use crate::entry_ref::EntryRef;
use crate::hash::Probe;
use crate::prefetch::{LINE, line, lines};
use crate::radix_queue::Locator;
use crate::record::{Body, Kind, Record};
use crate::segment::{Segment, SlotPos};
use crate::slab::EntryId;

/// A record that starts at this offset in a cache line, or later, often ends in the next line.
const SECOND_LINE_FROM: usize = 28;
/// Records that take no more bytes than this together are probably in the CPU's caches.
const CACHED_BYTES_MAX: usize = 4 << 20;
/// The same for the number of objects. Each is a collection of several KB, or a long string.
const CACHED_OBJECTS_MAX: usize = 500;
/// How much of a long record is prefetched. The CPU's own prefetcher takes over from there.
const PREFETCHED_BYTES_MAX: usize = 1024;

/// A record that is being prefetched. It probably belongs to the key that was asked for, but that is not checked.
#[derive(Debug)]
pub struct Prefetched<'a, T>(Record<'a>, PhantomData<&'a T>);

impl<'a, T> Prefetched<'a, T> {
    /// The value, if it is an object. This reads the record, so do other work first.
    #[must_use]
    #[inline]
    pub fn object(&self) -> Option<&'a T> {
        if self.0.plan().kind() != Kind::Object {
            return None;
        }
        // SAFETY: the record is one of a `Table<T>`, which has objects of T only, and 'a borrows that table.
        match unsafe { self.0.body() } {
            Body::Object(object) => Some(object),
            Body::Int(_) | Body::Bytes(_) => None,
        }
    }
}

/// A filter for lookups by locator: all entries, or only some.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Among {
    /// All entries.
    All,
    /// Entries with a TTL.
    WithTtl,
    /// Entries whose body could be replaced by a stub: an object, or enough bytes.
    Movable,
}

impl<T> Table<T> {
    /// The entry with this locator. If several keys share the locator, the same entry is returned each time.
    pub fn find_at(&self, locator: Locator, among: Among) -> Option<EntryRef<'_, T>> {
        let (segment, pos) = self.find_pos(locator, among)?;
        Some(self.entry_ref(segment, pos))
    }

    pub(crate) fn find_pos(&self, locator: Locator, among: Among) -> Option<(&Segment, SlotPos)> {
        let probe = Probe::of_locator(locator);
        let segment = self.directory.segment(probe)?;
        let pos = segment.find(probe, |id| self.is_among(id, among))?;
        Some((segment, pos))
    }

    /// Whether any entry has this locator. No record is read.
    #[inline]
    pub(crate) fn has_located(&self, locator: Locator) -> bool {
        let probe = Probe::of_locator(locator);
        let segment = self.directory.segment(probe);
        segment.is_some_and(|segment| segment.find(probe, |_| true).is_some())
    }

    #[inline]
    pub(super) fn is_among(&self, id: EntryId, among: Among) -> bool {
        match among {
            Among::All => true,
            Among::WithTtl => self.record(id).expire_time().is_some(),
            Among::Movable => self.is_movable(id),
        }
    }

    /// Calls `visit` with the position of every entry that has this locator.
    #[inline]
    pub(crate) fn each_located<'a>(
        &'a self,
        locator: Locator,
        mut visit: impl FnMut(&'a Segment, SlotPos),
    ) {
        let probe = Probe::of_locator(locator);
        if let Some(segment) = self.directory.segment(probe) {
            segment.each_matching(probe, |pos| visit(segment, pos));
        }
    }

    /// Like [`Self::each_located`]. `visit` may change records in place, but must not insert or remove entries.
    pub(crate) fn each_located_mut(
        &mut self,
        locator: Locator,
        mut visit: impl FnMut(&mut Self, &Segment, SlotPos),
    ) {
        let probe = Probe::of_locator(locator);
        let Some(pointer) = self.directory.pointer(probe) else {
            return;
        };
        // SAFETY: the directory named this segment; visits change neither it nor the directory.
        let segment = unsafe { pointer.as_ref() };
        segment.each_matching(probe, |pos| visit(self, segment, pos));
    }

    /// Like [`Self::each_located_mut`] for several locators. Their cache misses overlap, and each is looked up only once.
    #[inline]
    pub(crate) fn each_of_batch_mut(
        &mut self,
        locators: &[Locator],
        mut visit: impl FnMut(&mut Self, Locator, &Segment, SlotPos),
    ) {
        for &locator in locators {
            self.prefetch_home_of(locator);
        }

        let mut found = Vec::with_capacity(locators.len());
        for &locator in locators {
            self.each_located(locator, |segment, pos| {
                self.prefetch_at(segment, pos);
                found.push((locator, NonNull::from(segment), pos));
            });
        }

        for (locator, segment, pos) in found {
            // SAFETY: the directory named this segment; visits change neither it nor the directory.
            visit(self, locator, unsafe { segment.as_ref() }, pos);
        }
    }

    /// Calls `visit` with the position of every entry.
    pub(crate) fn each_pos(&self, mut visit: impl FnMut(&Segment, SlotPos)) {
        for (_, segment) in self.directory.all_segments() {
            segment.each(|pos| visit(segment, pos));
        }
    }

    /// First step of prefetching a key: loads its bucket and access clock.
    #[inline]
    pub fn prefetch_bucket(&self, hash: u64) {
        self.prefetch_bucket_of(Probe::new(hash));
    }

    #[inline]
    pub(crate) fn prefetch_bucket_of(&self, probe: Probe) {
        if let Some(segment) = self.directory.segment(probe) {
            let (bucket, access_clock) = segment.lines(probe);
            line(bucket);
            line(access_clock);
            if self.has_marks() {
                line(segment.end_line());
            }
        }
    }

    /// Second step of prefetching a key, a while after `prefetch_bucket`: loads the record that the bucket points
    /// to. In a table of long records that exceeds the CPU's caches, that includes the value.
    #[inline]
    pub fn prefetch_record(&self, hash: u64) -> Option<Prefetched<'_, T>> {
        let id = self.prefetch_record_of(Probe::new(hash))?;
        let record = self.record(id);
        if self.requested > CACHED_BYTES_MAX && self.requested > self.len * LINE {
            let len = self.slab.capacity(id).min(PREFETCHED_BYTES_MAX);
            lines(record.address(), len);
        }
        Some(Prefetched(record, PhantomData))
    }

    /// Whether the objects probably exceed the CPU's caches, so that it pays to prefetch each one.
    #[inline]
    pub fn has_many_objects(&self) -> bool {
        self.objects > CACHED_OBJECTS_MAX
    }

    /// Both steps of prefetching for a sequence of locators: the first for `later`, the second for `soon`.
    pub fn prefetch_located(&self, soon: Locator, later: Locator) {
        self.prefetch_bucket_of(Probe::of_locator(later));
        self.prefetch_record_of(Probe::of_locator(soon));
    }

    /// Prefetches the home bucket of `locator`.
    #[inline]
    pub(crate) fn prefetch_home_of(&self, locator: Locator) {
        if let Some(segment) = self.directory.segment(Probe::of_prefix(locator.prefix())) {
            line(segment.home_line(locator.home()));
        }
    }

    /// Prefetches the beginning of the first record that matches `probe`, and returns its id.
    #[inline]
    pub(crate) fn prefetch_record_of(&self, probe: Probe) -> Option<EntryId> {
        let segment = self.directory.segment(probe)?;
        let pos = segment.find(probe, |_| true)?;
        if let Some(marks) = segment.marks() {
            line(marks.get(pos).as_ptr().cast());
        }

        let id = segment.slot(pos).id();
        let at = self.record(id).address();
        line(at);
        if at.addr() % LINE > SECOND_LINE_FROM {
            line(at.wrapping_add(LINE));
        }
        Some(id)
    }

    /// Prefetches the first cache line of the record at `pos`.
    #[inline]
    pub(crate) fn prefetch_at(&self, segment: &Segment, pos: SlotPos) {
        line(self.record(segment.slot(pos).id()).address());
    }
}
