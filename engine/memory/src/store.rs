//! The hash table with the records of one database.
//!
//! A directory points to segments, which have the ids of the records. The records are in a slab.
//! Invariants: 1. every used slot refers to one record, and every key is unique. 2. `len`, `objects` and
//! `requested` are the sums over all records.
//! Cost: find, insert and remove are O(1). The most expensive step splits one segment of 448 slots.
//! Units: bytes; deadlines in unix milliseconds.
//! Other modules add to [`Store`]: `entry` (reading and changing an entry), `scan` and `memory_order`
//! (iteration), `capture` (the records of one instant), `deadlines` and `inner_deadlines` (the indexes by deadline), `groups` (the index by group),
//! `marking` (data for eviction policies).

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;
use std::ptr::NonNull;
use std::rc::Rc;

use crate::capture::Capturing;
use crate::cell_pool::CellPool;
use crate::compact::Compaction;
use crate::deadlines::Deadlines;
use crate::directory::Directory;
use crate::entry::{EntryMut, EntryRef, Lookup, VacantEntry};
use crate::groups::Groups;
use crate::hash::{PREFIX_BITS, PREFIX_END, Probe, scale, share};
use crate::inner_deadlines::InnerDeadlines;
use crate::marking::{Marking, Newcomers};
use crate::pages::{ChunkKind, PageSource};
use crate::record::{Kind, NewBody, Plan, Record, RecordMut};
use crate::segment::{BUCKET_SLOTS, Place, SEGMENT_BYTES, SLOTS, Segment};
use crate::slab::{EntryId, Room, Slab};

/// Two neighbouring segments merge when they have no more items than this together: a quarter of a segment.
const MERGE_COUNT: usize = SLOTS / 4;
/// A shrinking segment tries to merge each time this many items were removed.
const MERGE_LOOK: usize = 8;
/// The largest number of items for which `reserve` plans a segment.
const RESERVE_FILL: usize = 340;
/// The largest number of keys for which `reserve` makes room.
const RESERVE_KEYS_MAX: usize = 1 << 27;

/// The records of one database.
pub struct Store<T> {
    pub(crate) directory: Directory,
    pub(crate) slab: Slab,
    pub(crate) table: CellPool,
    pub(crate) marking: Marking,
    pub(crate) len: usize,
    pub(crate) deadlines: Deadlines,
    pub(crate) inner_deadlines: InnerDeadlines,
    /// The index by group, if the owner needs it.
    pub(crate) groups: Option<Groups>,
    pub(crate) objects: usize,
    pub(crate) requested: usize,
    /// The compaction in progress.
    pub(crate) compaction: Option<Compaction>,
    /// The capture in progress.
    pub(crate) capturing: Option<Capturing<T>>,
    /// The number of captures that have begun.
    pub(crate) captures: u64,
    drained: u32,
    splits: u64,
    merges: u64,
    largest_step: usize,
    owned: PhantomData<Box<T>>,
}

/// Statistics of a store, for reports and tests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Segments of the table.
    pub segments: usize,
    /// Slots of all segments.
    pub slots: usize,
    /// Records, one per key.
    pub records: usize,
    /// Bytes of the records, rounded up to size classes and blocks.
    pub record_bytes: usize,
    /// Bytes of the records, not rounded up.
    pub requested_bytes: usize,
    /// Records that are too large for a slab and have their own heap block.
    pub large_records: usize,
    /// Bytes of those blocks.
    pub large_bytes: usize,
    /// Bytes of slab pages in use.
    pub page_bytes: usize,
    /// Bytes acquired from the page source for records.
    pub record_chunk_bytes: usize,
    /// Bytes acquired from the page source for segments.
    pub table_chunk_bytes: usize,
    /// Bytes of the directory.
    pub directory_bytes: usize,
    /// The largest number of hash bits that the directory uses.
    pub depth: u32,
    /// Number of segment splits since the store was created.
    pub splits: u64,
    /// Number of segment merges since the store was created.
    pub merges: u64,
    /// The largest number of segments that one operation has changed.
    pub largest_step_segments: usize,
    /// Number of buckets with 0, 1, .. 7 used slots.
    pub bucket_fill: [usize; BUCKET_SLOTS + 1],
}

impl<T> Store<T> {
    /// An empty store, which will take its memory from `pages`.
    pub fn new(pages: Rc<dyn PageSource>) -> Self {
        Self {
            directory: Directory::new(),
            slab: Slab::new(&pages),
            marking: Marking::new(Rc::clone(&pages)),
            table: CellPool::new(pages, ChunkKind::Table, SEGMENT_BYTES),
            len: 0,
            deadlines: Deadlines::default(),
            inner_deadlines: InnerDeadlines::default(),
            groups: None,
            objects: 0,
            requested: 0,
            compaction: None,
            capturing: None,
            captures: 0,
            drained: 0,
            splits: 0,
            merges: 0,
            largest_step: 0,
            owned: PhantomData,
        }
    }

    /// Sets the clock that entries show with [`EntryRef::now_ms`]. Without one, they show 0.
    pub fn set_clock(&mut self, clock: Rc<Cell<u64>>) {
        self.slab.clock = clock;
    }

    /// Number of records.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no records.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Number of records with a deadline.
    #[inline]
    pub fn with_deadline(&self) -> usize {
        self.deadlines.count()
    }

    /// Bytes in use: slab pages, segments and the indexes. Without the blocks of large records,
    /// which come from the global allocator.
    pub fn memory(&self) -> usize {
        let indexes = self.deadlines_memory() + self.groups_memory();
        self.slab.page_bytes() + self.table_memory() + indexes
    }

    /// Bytes acquired from the page source that are not in use, such as those of removed records. New records
    /// of the same size reuse them. Cost: O(1).
    pub fn idle_memory(&self) -> usize {
        if self.directory.segments() == 0 {
            return 0;
        }
        let held = self.chunk_bytes();
        let cells = self.slab.live_bytes() - self.slab.large().1;
        held - cells - self.table_memory()
    }

    /// Bytes of everything that the store has, except for objects. Cost: O(1).
    pub fn total_memory(&self) -> usize {
        self.chunk_bytes() + self.slab.large().1 + self.deadlines_memory() + self.groups_memory()
    }

    /// Bytes acquired from the page source.
    fn chunk_bytes(&self) -> usize {
        self.slab.chunk_bytes() + self.table.chunk_bytes() + self.marking.chunk_bytes()
    }

    /// Number of records that have an object.
    pub fn objects(&self) -> usize {
        self.objects
    }

    /// Bytes of the table itself: segments and marks.
    pub fn table_memory(&self) -> usize {
        self.table.used_bytes() + self.marking.memory()
    }

    /// Bytes of the indexes by deadline.
    pub fn deadlines_memory(&self) -> usize {
        self.deadlines.memory() + self.inner_deadlines.memory()
    }

    /// Looks up `key`, whose hash is `hash`.
    #[inline]
    pub fn find(&self, hash: u64, key: &[u8]) -> Option<EntryRef<'_, T>> {
        let probe = Probe::new(hash);
        let segment = self.directory.segment(probe)?;
        let place = segment.find(probe, |id| self.record(id).has_key(key))?;
        Some(self.entry_ref(segment, place))
    }

    /// Looks up `key`, whose hash is `hash`, to change it.
    #[inline]
    pub fn find_mut(&mut self, hash: u64, key: &[u8]) -> Option<EntryMut<'_, T>> {
        let probe = Probe::new(hash);
        let (segment, place) = self.search(probe, key)?;
        self.before_change(probe);
        // SAFETY: the search just found the item there.
        Some(unsafe { EntryMut::new(self, segment, place) })
    }

    /// Looks up `key`, whose hash is `hash`, to change or to insert it.
    #[inline]
    pub fn entry<'a>(&'a mut self, hash: u64, key: &'a [u8]) -> Lookup<'a, T> {
        let probe = Probe::new(hash);
        let Some((segment, place)) = self.search(probe, key) else {
            return Lookup::Vacant(VacantEntry::new(self, probe, key));
        };
        self.before_change(probe);
        // SAFETY: the search just found the item there.
        Lookup::Occupied(unsafe { EntryMut::new(self, segment, place) })
    }

    /// The segment and the place of `key`.
    #[inline]
    fn search(&self, probe: Probe, key: &[u8]) -> Option<(NonNull<Segment>, Place)> {
        let pointer = self.directory.pointer(probe)?;
        // SAFETY: segments named by the directory are live.
        let segment = unsafe { pointer.as_ref() };
        let place = segment.find(probe, |id| self.record(id).has_key(key))?;
        Some((pointer, place))
    }

    /// Inserts `key`, which must not exist yet, with the low four bits of `tag`.
    #[inline]
    pub fn insert_new(
        &mut self,
        hash: u64,
        key: &[u8],
        tag: u8,
        body: NewBody<'_, T>,
        deadline: Option<u64>,
    ) {
        debug_assert!(self.find(hash, key).is_none(), "the key must not exist");
        self.insert(Probe::new(hash), key, tag, body, deadline);
    }

    /// Inserts a key that does not exist yet, and returns its segment and place.
    #[inline]
    pub(crate) fn insert(
        &mut self,
        probe: Probe,
        key: &[u8],
        tag: u8,
        body: NewBody<'_, T>,
        deadline: Option<u64>,
    ) -> (NonNull<Segment>, Place) {
        self.before_change(probe);
        let plan = Plan::new(key.len(), deadline.is_some(), &body);
        let (id, at) = self.slab.allocate(plan.bytes(), Room::Exact);
        // SAFETY: the cell is fresh, ours alone, and has room for the plan.
        let mut record = unsafe { RecordMut::new(at) };
        let word = deadline.map(|deadline| self.deadlines.word(deadline));
        record.write_head(&plan, tag, word);
        record.write_key(&plan, key);
        record.write_body(&plan, body);
        self.len += 1;
        self.inner_deadlines.count(0, tag);
        self.requested += plan.bytes();
        self.objects += usize::from(plan.kind() == Kind::Object);
        let placed = self.place(probe, id);
        self.enter_group(probe, key);
        debug_assert_eq!(self.len, self.slab.live(), "each record has a slot");
        self.marking
            .note_newcomer(Newcomers::Inserted, probe.locator());
        if deadline.is_some() {
            self.note_deadline(probe.locator(), None, deadline);
        }
        placed
    }

    /// Puts a new record into a slot, and splits segments until there is a free one.
    #[inline]
    fn place(&mut self, probe: Probe, id: EntryId) -> (NonNull<Segment>, Place) {
        loop {
            if let Some(pointer) = self.directory.pointer(probe) {
                // SAFETY: segments named by the directory are live.
                let segment = unsafe { pointer.as_ref() };
                if let Some(place) = segment.insert(probe, id) {
                    return (pointer, place);
                }
                self.split(probe, segment);
            } else {
                let first = self.new_segment(0);
                self.directory.begin(first);
            }
        }
    }

    fn new_segment(&mut self, depth: u32) -> NonNull<Segment> {
        let cell = self.table.take().cast::<Segment>();
        // SAFETY: the cell is ours and has the size of a segment.
        unsafe { cell.write_bytes(0, 1) }
        // SAFETY: cells are multiples of 64 bytes from a page boundary, and all zeroes are a
        // valid segment.
        let segment = unsafe { cell.as_ref() };
        segment.init(depth);
        if self.marking.is_on() {
            segment.set_marks(Some(self.marking.take()));
        }
        cell
    }

    #[cold]
    fn split(&mut self, probe: Probe, segment: &Segment) {
        let (depth, count) = (segment.depth() + 1, segment.count());
        assert!(
            depth <= PREFIX_BITS,
            "too many keys have the same hash prefix"
        );
        let buddy = self.new_segment(depth);
        // SAFETY: the new segment is live.
        let upper = unsafe { buddy.as_ref() };
        segment.split_into(upper);
        debug_assert_eq!(
            segment.count() + upper.count(),
            count,
            "a split keeps all items"
        );
        self.directory.split(probe, buddy, depth);
        self.splits += 1;
        self.largest_step = self.largest_step.max(2);
    }

    /// Removes the slot at `place`, whose record was freed already. Merges the segment with its neighbour if
    /// both have few items.
    ///
    /// # Safety
    ///
    /// The directory names `segment`, and there is an item at `place`. The segment may be freed by this call.
    pub(crate) unsafe fn remove_slot(&mut self, segment: NonNull<Segment>, place: Place) {
        // SAFETY: segments named by the directory are live; this one is not used after the merge.
        let segment = unsafe { segment.as_ref() };
        let prefix = segment.prefix(place);
        segment.remove(place);
        self.len -= 1;
        debug_assert_eq!(self.len, self.slab.live(), "each record has a slot");
        let count = segment.count();
        if count <= MERGE_COUNT && count.is_multiple_of(MERGE_LOOK) {
            self.merge(prefix);
        }
        self.compact_deadlines();
    }

    /// Merges the segment of `prefix` with its buddy if both have few items.
    fn merge(&mut self, prefix: u32) {
        let probe = Probe::of_prefix(prefix);
        let Some(here) = self.directory.pointer(probe) else {
            return;
        };
        // SAFETY: segments named by the directory are live.
        let depth = unsafe { here.as_ref() }.depth();
        let Some(there) = self.directory.buddy(probe, depth) else {
            return;
        };
        debug_assert_ne!(here, there, "a segment is not its own buddy");
        let is_low = prefix >> (PREFIX_BITS - depth) & 1 == 0;
        let (low, high) = if is_low { (here, there) } else { (there, here) };
        // SAFETY: as above; no reference to a segment is used after the segment is freed.
        let survivor = unsafe { low.as_ref() };
        // SAFETY: as above.
        let buddy = unsafe { high.as_ref() };
        if survivor.count() + buddy.count() > MERGE_COUNT {
            return;
        }
        self.before_merge(survivor);
        self.before_merge(buddy);
        if !survivor.absorb(buddy) {
            return;
        }
        self.directory.merge(probe, low, depth);
        if let Some(marks) = buddy.set_marks(None) {
            // SAFETY: no segment refers to these marks any longer.
            unsafe { self.marking.give(marks) }
        }
        // SAFETY: the directory no longer names the buddy, which came from this pool.
        unsafe { self.table.give(high.cast()) }
        self.merges += 1;
        self.largest_step = self.largest_step.max(2);
    }

    /// Prepares an empty store for `keys` keys, so that it need not grow while it is filled. Does nothing if
    /// the store has keys already.
    ///
    /// `keys`: limited to 2^27, so that a wrong number in a file cannot use up the memory.
    pub fn reserve(&mut self, keys: usize) {
        if !self.is_empty() || keys <= RESERVE_FILL {
            return;
        }
        let keys = keys.min(RESERVE_KEYS_MAX);
        if self.directory.segments() == 0 {
            let first = self.new_segment(0);
            self.directory.begin(first);
        }
        let mut prefix = 0;
        while let Some((segment, end)) = self.directory.at(prefix)
            && prefix < PREFIX_END
        {
            if scale(keys, share(prefix, end)) > RESERVE_FILL {
                let pointer = NonNull::from(segment);
                // SAFETY: the directory named this segment, and a split does not free it.
                self.split(Probe::of_prefix(prefix), unsafe { pointer.as_ref() });
            } else {
                prefix = end;
            }
        }
    }

    /// The record of `id`, which must come from a slot.
    #[inline]
    pub(crate) fn record(&self, id: EntryId) -> Record<'_> {
        // SAFETY: handles in slots are live.
        let at = unsafe { self.slab.address(id) };
        // SAFETY: live handles name written records; writing or freeing one takes `&mut self`.
        unsafe { Record::new(at) }
    }

    #[inline]
    pub(crate) fn entry_ref<'a>(&'a self, segment: &'a Segment, place: Place) -> EntryRef<'a, T> {
        let id = segment.slot(place).id();
        let mark = if self.marking.is_on() {
            segment.marks().map(|marks| marks.get(place))
        } else {
            None
        };
        EntryRef::new(
            self.record(id),
            id,
            (segment.access_clock(place), mark),
            &self.slab,
        )
    }

    /// Frees the record of `id`, updates the counters, and returns the object of the record. The caller must
    /// then remove its slot.
    pub(crate) fn free_record(&mut self, id: EntryId) -> Option<Box<T>> {
        let record = self.record(id);
        let (plan, tag) = (record.plan(), record.tag());
        let object = (plan.kind() == Kind::Object).then(|| {
            // SAFETY: the kind says that there is an object, and all objects are `T`s.
            let pointer = unsafe { record.object::<T>(&plan) };
            // SAFETY: it was leaked from a box when the record was written, and the record is freed below.
            unsafe { Box::from_raw(pointer.as_ptr()) }
        });
        self.requested -= plan.bytes();
        self.objects -= usize::from(object.is_some());
        self.deadlines.forget(plan.has_deadline());
        self.inner_deadlines.count(tag, 0);
        // SAFETY: a slot named the record, and the caller clears the slot.
        unsafe { self.slab.free(id) }
        object
    }

    /// Frees up to `budget` records, and subtracts their number from `budget`. Gives their objects to
    /// `discard`. Once all records with objects or own blocks are freed, the rest is freed at once.
    ///
    /// This frees a large store in slices: call it until the store is empty.
    pub fn drain(&mut self, budget: &mut u32, discard: &mut dyn FnMut(Box<T>)) {
        debug_assert!(!self.is_capturing(), "a capture would miss these records");
        if !self.deadlines.drain(budget) || !self.inner_deadlines.drain(budget) {
            return;
        }
        if self.groups.as_mut().is_some_and(|it| !it.drain(budget)) {
            return;
        }
        while let Some((segment, end)) = self.directory.at(self.drained)
            && self.objects + self.slab.large().0 > 0
        {
            if *budget == 0 {
                return;
            }
            let pointer = NonNull::from(segment);
            // SAFETY: the directory named this segment, and none is freed before the end.
            let segment = unsafe { pointer.as_ref() };
            segment.each(|place| {
                if *budget > 0 {
                    let object = self.free_record(segment.slot(place).id());
                    segment.remove(place);
                    self.len -= 1;
                    *budget -= 1;
                    object.map(&mut *discard);
                }
            });
            if segment.count() == 0 {
                self.drained = end % PREFIX_END;
            }
        }
        self.reset();
    }

    /// Frees all memory at once. Records with objects or own blocks must have been freed before.
    fn reset(&mut self) {
        debug_assert!(
            self.objects == 0 && self.slab.large().0 == 0,
            "records with objects or own blocks are freed already"
        );
        debug_assert_eq!(self.len, self.slab.live(), "each record has a slot");
        self.directory.clear();
        // SAFETY: only the directory referred to segments, and it is empty.
        unsafe { self.table.clear() }
        // SAFETY: only the segments referred to marks, and they are freed.
        unsafe { self.marking.clear() }
        // SAFETY: only the segments referred to records, and they are freed.
        unsafe { self.slab.clear() }
        self.deadlines = Deadlines::default();
        self.inner_deadlines = InnerDeadlines::default();
        self.compaction = None;
        (self.len, self.requested, self.drained) = (0, 0, 0);
    }

    /// Statistics of the store. Cost: a pass over all segments.
    pub fn stats(&self) -> StoreStats {
        let mut bucket_fill = [0; BUCKET_SLOTS + 1];
        let mut prefix = 0;
        while let Some((segment, end)) = self.directory.at(prefix)
            && prefix < PREFIX_END
        {
            segment.count_fill(&mut bucket_fill);
            prefix = end;
        }
        let (large_records, large_bytes) = self.slab.large();
        StoreStats {
            segments: self.directory.segments(),
            slots: self.directory.segments() * SLOTS,
            records: self.slab.live(),
            record_bytes: self.slab.live_bytes(),
            requested_bytes: self.requested,
            large_records,
            large_bytes,
            page_bytes: self.slab.page_bytes(),
            record_chunk_bytes: self.slab.chunk_bytes(),
            table_chunk_bytes: self.table.chunk_bytes(),
            directory_bytes: self.directory.bytes(),
            depth: self.directory.depth(),
            splits: self.splits,
            merges: self.merges,
            largest_step_segments: self.largest_step,
            bucket_fill,
        }
    }

    /// Asserts all invariants except that keys are unique. Cost: a pass over all entries.
    ///
    /// # Panics
    ///
    /// When an invariant is broken.
    pub fn check(&self) {
        self.directory.check();
        self.table.check();
        self.slab.check();
        let (mut len, mut deadlines, mut objects, mut requested) = (0, 0, 0, 0);
        let mut marked = 0;
        let mut prefix = 0;
        while let Some((segment, end)) = self.directory.at(prefix)
            && prefix < PREFIX_END
        {
            segment.check(prefix);
            let has_marks = segment.marks().is_some();
            self.marking.check_segment(prefix, has_marks);
            marked += usize::from(has_marks);
            segment.each(|place| {
                let record = self.record(segment.slot(place).id());
                let plan = record.plan();
                assert!(plan.bytes() <= self.slab.capacity(segment.slot(place).id()));
                len += 1;
                deadlines += usize::from(plan.has_deadline());
                objects += usize::from(plan.kind() == Kind::Object);
                requested += plan.bytes();
            });
            prefix = end;
        }
        assert_eq!(
            (len, len),
            (self.len, self.slab.live()),
            "the number of records"
        );
        self.marking.check(marked);
        assert_eq!(deadlines, self.deadlines.count(), "the number of deadlines");
        self.check_deadlines();
        self.check_groups();
        assert_eq!(objects, self.objects, "the number of objects");
        assert_eq!(requested, self.requested, "the requested bytes");
        assert_eq!(
            self.directory.segments() * SEGMENT_BYTES,
            self.table.used_bytes()
        );
        assert!(
            self.largest_step <= 2,
            "an operation changes two segments at most"
        );
    }
}

impl<T> Drop for Store<T> {
    fn drop(&mut self) {
        self.end_capture();
        self.drain(&mut u32::MAX.clone(), &mut drop);
        while !self.is_empty() {
            self.drain(&mut u32::MAX.clone(), &mut drop);
        }
    }
}

impl<T> fmt::Debug for Store<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("len", &self.len)
            .field("deadlines", &self.deadlines)
            .field("segments", &self.directory.segments())
            .finish_non_exhaustive()
    }
}
