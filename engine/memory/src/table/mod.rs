//! The main hash table (the `dict` of Redis) with the records of one database, without any index.
//!
//! A directory points to segments, which have the ids of the records. The records are in a slab.
//! Invariants: 1. every used slot refers to one record, and every key is unique. 2. `len`, `objects` and
//! `requested` are the sums over all records.
//! Cost: find, insert and remove are O(1). The most expensive step splits one segment of 448 slots: there is no
//! rehash of the whole table.
//! Units: bytes.

mod compact;
mod locate;
mod marking;
mod memory_order;
mod objects;
mod scan;

use std::fmt;
use std::marker::PhantomData;
use std::ptr::NonNull;
use std::rc::Rc;

use crate::cell_pool::{CellPool, DetachedChunk};
use crate::cold::{Cold, ColdCounts};
use crate::compressed::{COMPRESSED_TAG, Compressed, CompressedCounts};
use crate::directory::Directory;
use crate::entry_ref::EntryRef;
use crate::hash::{PREFIX_BITS, PREFIX_END, Probe, scale, share};
use crate::pages::{ChunkKind, PageSource};
use crate::radix_queue::Locator;
use crate::record::{Kind, NewBody, Plan, Record, RecordMut};
use crate::segment::{BUCKET_SLOTS, SEGMENT_BYTES, SLOTS, Segment, SlotPos};
use crate::slab::{DetachedRecords, EntryId, Room, Slab};
use compact::Stage;
pub use locate::{Among, Prefetched};
use marking::Marking;
pub use marking::{AccessBits, NewKeys};
pub use objects::ObjectWalk;

/// Whether a change has made a record movable, or has ended that.
#[derive(Clone, Copy)]
pub(crate) enum Mobility {
    Unchanged,
    Gained,
    Lost,
}

/// Two neighbouring segments merge when together they have at most this many items. A segment splits at about 420.
/// In a full cache, the number of items in a segment wanders by some dozens, and sooner or later causes a split. With
/// a much lower limit here, such splits would never be undone, and the table would grow although the cache does not.
const MERGE_COUNT: usize = 392;
/// While a segment loses items, the table tries to merge it with its neighbour once every this many removals.
const MERGE_LOOK: usize = 8;
/// `reserve` plans for at most this many items in each segment.
const RESERVE_FILL: usize = 340;
/// The largest number of keys for which `reserve` makes room.
const RESERVE_KEYS_MAX: usize = 1 << 27;

/// The segment of an entry and its position in that segment. Valid until the next insertion or removal.
pub(crate) type Position = (NonNull<Segment>, SlotPos);

/// The hash table of a [`Store`](crate::Store). Callers can only read it: each change goes through the store, which
/// also updates its indexes.
pub struct Table<T> {
    directory: Directory,
    pub(crate) slab: Slab,
    /// The memory of the segments.
    cells: CellPool,
    marking: Marking,
    /// The phase of the running compaction pass; `None` if no pass is running.
    compaction: Option<Stage>,
    /// `None` unless records may be cold.
    pub(crate) cold: Option<Cold>,
    pub(crate) compressed: Compressed,
    len: usize,
    objects: usize,
    requested: usize,
    /// The hash prefix at which [`Self::drain`] continues to free records.
    drained: u32,
    splits: u64,
    merges: u64,
    largest_step: usize,
    owned: PhantomData<Box<T>>,
}

/// The remains of a removed record: its object, and the data with which the store updates its indexes.
pub(crate) struct Freed<T> {
    pub(crate) object: Option<Box<T>>,
    pub(crate) tag: u8,
    pub(crate) had_ttl: bool,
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

impl<T> Table<T> {
    pub(crate) fn new(pages: Rc<dyn PageSource>) -> Self {
        Self {
            directory: Directory::new(),
            slab: Slab::new(&pages),
            marking: Marking::new(Rc::clone(&pages)),
            cells: CellPool::new(pages, ChunkKind::Table, SEGMENT_BYTES),
            compaction: None,
            cold: None,
            compressed: Compressed::default(),
            len: 0,
            objects: 0,
            requested: 0,
            drained: 0,
            splits: 0,
            merges: 0,
            largest_step: 0,
            owned: PhantomData,
        }
    }

    #[inline]
    pub(crate) fn directory(&self) -> &Directory {
        &self.directory
    }

    pub(crate) fn page_source(&self) -> Rc<dyn PageSource> {
        Rc::clone(self.cells.source())
    }

    /// Notes that a record may change, if the owner has asked for that. `locator` returns its locator.
    #[inline]
    pub(crate) fn note_unchecked(&mut self, locator: impl FnOnce() -> Locator) {
        if let Some(cold) = self.cold.as_mut().filter(|cold| cold.unchecked.is_some()) {
            cold.note_unchecked(locator(), self.len);
        }
    }

    /// The numbers of cold, copied and movable records. All are 0 without [`Store::allow_cold`](crate::Store::allow_cold).
    #[must_use]
    #[inline]
    pub fn cold_counts(&self) -> ColdCounts {
        let counts = self.cold.as_ref().map(|cold| cold.counts);
        counts.unwrap_or_default()
    }

    #[inline]
    fn is_movable(&self, id: EntryId) -> bool {
        let record = self.record(id);
        let cold = self.cold.as_ref();
        !record.is_cold() && cold.is_some_and(|cold| cold.is_movable(&record.plan()))
    }

    /// Reports the handle of the stub or the copy of `record`, which is about to lose it.
    #[cold]
    pub(crate) fn drop_handle(&self, record: Record<'_>) {
        let handle = record.stub().map(|stub| stub.handle).or(record.copy());
        if let Some(cold) = &self.cold {
            cold.dropped.borrow_mut().extend(handle);
        }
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

    /// Bytes acquired from the page source that are not in use, such as those of removed records. New records
    /// of the same size reuse them. Cost: O(1).
    pub fn idle_memory(&self) -> usize {
        if self.directory.segments() == 0 {
            return 0;
        }
        let reserved = self.chunk_bytes() + self.heap_cell_bytes();
        let cells = self.slab.live_bytes() - self.slab.large().1;
        reserved - cells - self.table_memory()
    }

    /// Bytes acquired from the page source.
    pub(crate) fn chunk_bytes(&self) -> usize {
        self.slab.chunk_bytes() + self.cells.chunk_bytes() + self.marking.chunk_bytes()
    }

    /// Bytes of the first records, segment and marks, which are on the heap.
    pub(crate) fn heap_cell_bytes(&self) -> usize {
        self.slab.heap_bytes() + self.cells.heap_bytes() + self.marking.heap_bytes()
    }

    /// The number of records whose value is a boxed object.
    pub fn objects(&self) -> usize {
        self.objects
    }

    /// Bytes of the table itself: segments and marks.
    pub fn table_memory(&self) -> usize {
        self.cells.used_bytes() + self.marking.memory()
    }

    /// Looks up `key`, whose hash is `hash`.
    #[inline]
    pub fn find(&self, hash: u64, key: &[u8]) -> Option<EntryRef<'_, T>> {
        let probe = Probe::new(hash);
        let segment = self.directory.segment(probe)?;
        let pos = segment.find(probe, |id| self.record(id).has_key(key))?;
        Some(self.entry_ref(segment, pos))
    }

    /// Finds `key`, and returns its segment and its position there.
    #[inline]
    pub(crate) fn search(&self, probe: Probe, key: &[u8]) -> Option<Position> {
        let pointer = self.directory.pointer(probe)?;
        // SAFETY: the directory points only to live segments.
        let segment = unsafe { pointer.as_ref() };
        let pos = segment.find(probe, |id| self.record(id).has_key(key))?;
        Some((pointer, pos))
    }

    /// The record of `id`, which must come from a slot.
    #[inline]
    pub(crate) fn record(&self, id: EntryId) -> Record<'_> {
        // SAFETY: the id in a slot is that of a live record.
        let at = unsafe { self.slab.address(id) };
        // SAFETY: a live record was written; writing or freeing it takes `&mut self`.
        unsafe { Record::new(at) }
    }

    #[inline]
    pub(crate) fn entry_ref<'a>(&'a self, segment: &'a Segment, pos: SlotPos) -> EntryRef<'a, T> {
        let id = segment.slot(pos).id();
        let mark = if self.has_marks() {
            segment.marks().map(|marks| marks.get(pos))
        } else {
            None
        };
        let access = (segment.access_clock(pos), mark);
        EntryRef::new(self.record(id), id, access, &self.slab)
    }

    /// The record of `id`, which must come from a slot, for a change that keeps its layout.
    pub(crate) fn record_mut(&mut self, id: EntryId) -> RecordMut<'_> {
        // SAFETY: the id in a slot is that of a live record.
        let at = unsafe { self.slab.address(id) };
        // SAFETY: the record is live, and the table is borrowed exclusively.
        unsafe { RecordMut::new(at) }
    }

    /// Inserts a key that does not exist yet. `expire_time_word`: its expire time, as the record stores it.
    #[inline]
    pub(crate) fn insert(
        &mut self,
        probe: Probe,
        key: &[u8],
        tag: u8,
        body: NewBody<'_, T>,
        expire_time_word: Option<u64>,
    ) -> Position {
        let plan = Plan::new(key.len(), expire_time_word.is_some(), &body);
        let (id, at) = self.slab.allocate(self.cell_bytes(&plan), Room::Exact);
        // SAFETY: the cell is fresh, ours alone, and has room for the plan.
        let mut record = unsafe { RecordMut::new(at) };
        record.write_head(&plan, tag, expire_time_word);
        record.write_key(&plan, key);
        record.write_body(&plan, body);

        self.len += 1;
        self.requested += plan.bytes();
        self.objects += usize::from(plan.kind() == Kind::Object);
        let position = self.insert_slot(probe, id);
        debug_assert_eq!(self.len, self.slab.live(), "each record has a slot");

        // Queue the key for the eviction policy, if that wants keys of this kind. With tiering, a
        // movable record, whose body is worth spilling, is also reported to the owner's search.
        self.note_new_key(NewKeys::Inserted, probe.locator());
        if let Some(cold) = &mut self.cold {
            cold.count_record(&plan);
            if cold.is_movable(&plan) {
                self.note_new_key(NewKeys::Movable, probe.locator());
                self.note_unchecked(|| probe.locator());
            }
        }
        position
    }

    /// The bytes that a record with this layout needs in its cell. A movable one always has room for the handle of a copy. Otherwise
    /// a write-back would move many records to another size class at once, and leave their pages half empty.
    #[inline]
    pub(crate) fn cell_bytes(&self, plan: &Plan) -> usize {
        match &self.cold {
            Some(cold) if cold.is_movable(plan) => plan.with_copy().bytes(),
            _ => plan.bytes(),
        }
    }

    /// Updates the counters after a record has changed its layout. Returns whether it has become movable, or the reverse.
    #[inline]
    pub(crate) fn count_reshaped(&mut self, old: &Plan, new: &Plan) -> Mobility {
        self.requested += new.bytes();
        self.requested -= old.bytes();
        self.objects += usize::from(new.kind() == Kind::Object);
        self.objects -= usize::from(old.kind() == Kind::Object);
        let Some(cold) = &mut self.cold else {
            return Mobility::Unchanged;
        };

        cold.uncount_record(old);
        cold.count_record(new);
        match (cold.is_movable(old), cold.is_movable(new)) {
            (false, true) => Mobility::Gained,
            (true, false) => Mobility::Lost,
            _ => Mobility::Unchanged,
        }
    }

    /// Puts a new record into a slot. Splits segments until a slot is free.
    #[inline]
    fn insert_slot(&mut self, probe: Probe, id: EntryId) -> Position {
        loop {
            if let Some(pointer) = self.directory.pointer(probe) {
                // SAFETY: the directory points only to live segments.
                let segment = unsafe { pointer.as_ref() };
                if let Some(pos) = segment.insert(probe, id) {
                    return (pointer, pos);
                }
                self.split(probe, segment);
            } else {
                let first = self.new_segment(0);
                self.directory.begin(first);
            }
        }
    }

    fn new_segment(&mut self, depth: u32) -> NonNull<Segment> {
        let cell = self.cells.allocate().cast::<Segment>();
        // SAFETY: the cell is ours and has the size of a segment.
        unsafe { cell.write_bytes(0, 1) }
        // SAFETY: cells are aligned to 64 bytes, and all zeroes are a
        // valid segment.
        let segment = unsafe { cell.as_ref() };
        segment.init(depth);
        if self.has_marks() {
            segment.set_marks(Some(self.marking.allocate()));
        }
        cell
    }

    /// Splits a full segment in two by the next bit of the hash.
    #[cold]
    fn split(&mut self, probe: Probe, segment: &Segment) {
        let depth = segment.depth() + 1;
        let count = segment.count();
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

    /// Removes the slot at `pos`, whose record was freed already. Merges the segment with its neighbour if both
    /// have few items, after calling `before_merge` with each of the two.
    ///
    /// # Safety
    ///
    /// `segment` is in the directory, and there is an item at `pos`. The segment may be freed by this call.
    pub(crate) unsafe fn remove_slot(
        &mut self,
        segment: NonNull<Segment>,
        pos: SlotPos,
        before_merge: impl Fn(&Self, &Segment),
    ) {
        // SAFETY: the directory points only to live segments; this one is not used after the merge.
        let segment = unsafe { segment.as_ref() };
        let prefix = segment.prefix(pos);
        segment.remove(pos);
        self.len -= 1;
        debug_assert_eq!(self.len, self.slab.live(), "each record has a slot");
        let count = segment.count();
        // The smaller of the two segments notices when they fit into one.
        if count <= MERGE_COUNT / 2 && count.is_multiple_of(MERGE_LOOK) {
            self.merge(prefix, before_merge);
        }
    }

    /// Merges the segment of `prefix` with its buddy, whose prefix differs only in the last bit, if
    /// both have few items. Calls `before_merge` with each of the two first.
    fn merge(&mut self, prefix: u32, before_merge: impl Fn(&Self, &Segment)) {
        let probe = Probe::of_prefix(prefix);
        let Some(here) = self.directory.pointer(probe) else {
            return;
        };
        // SAFETY: the directory points only to live segments.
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

        // A running snapshot must see the records of both segments before they move.
        before_merge(self, survivor);
        before_merge(self, buddy);
        if !survivor.absorb(buddy) {
            return;
        }

        self.directory.merge(probe, low, depth);
        if let Some(marks) = buddy.set_marks(None) {
            // SAFETY: no segment refers to these marks any longer.
            unsafe { self.marking.give(marks) }
        }
        // SAFETY: the directory no longer names the buddy, which came from this pool.
        unsafe { self.cells.give(high.cast()) }

        self.merges += 1;
        // A statistic: the most segments that one operation has changed.
        self.largest_step = self.largest_step.max(2);
    }

    /// Splits the segments of an empty table in advance, so that about `keys` keys will fit. See
    /// [`Store::reserve`](crate::Store::reserve).
    pub(crate) fn reserve(&mut self, keys: usize) {
        if !self.is_empty() || keys <= RESERVE_FILL {
            return;
        }

        let keys = keys.min(RESERVE_KEYS_MAX);
        if self.directory.segments() == 0 {
            let first = self.new_segment(0);
            self.directory.begin(first);
        }

        // Split each segment until its share of the keys will fit.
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

    /// Frees the record of `id`, and updates the counters. The caller must then remove its slot.
    pub(crate) fn free_record(&mut self, id: EntryId) -> Freed<T> {
        let record = self.record(id);
        let plan = record.plan();
        let tag = record.tag();
        let template = record.template();
        let object = (plan.kind() == Kind::Object).then(|| {
            // SAFETY: the kind says that there is an object, and all objects are `T`s.
            let pointer = unsafe { record.object::<T>(&plan) };
            // SAFETY: it was leaked from a box when the record was written, and the record is freed below.
            unsafe { Box::from_raw(pointer.as_ptr()) }
        });

        // If the cold store has the body, or a copy of it, tell the owner that its handle is
        // unused.
        if plan.has_copy() || plan.kind() == Kind::Cold {
            self.drop_handle(record);
        }
        if let Some(cold) = &mut self.cold {
            cold.uncount_record(&plan);
        }
        if tag == COMPRESSED_TAG {
            self.uncount_compressed(id);
        }
        self.requested -= plan.bytes();
        self.objects -= usize::from(object.is_some());
        if template.is_some() {
            self.slab.templates.count(template, None);
        }

        // SAFETY: a slot named the record, and the caller clears the slot.
        unsafe { self.slab.free(id) }
        Freed {
            object,
            tag,
            had_ttl: plan.has_ttl(),
        }
    }

    /// Frees up to `budget` records, subtracts their number from `budget`, and calls `freed` for each one. When no
    /// record with an object, a handle or its own heap block is left, frees the rest without calling `freed`, and returns
    /// true.
    pub(crate) fn drain(&mut self, budget: &mut u32, mut freed: impl FnMut(Freed<T>)) -> bool {
        while let Some((segment, end)) = self.directory.at(self.drained)
            && self.objects + self.slab.large().0 + self.handles() > 0
        {
            if *budget == 0 {
                return false;
            }

            let pointer = NonNull::from(segment);
            // SAFETY: the directory named this segment, and none is freed before the end.
            let segment = unsafe { pointer.as_ref() };
            segment.each(|pos| {
                if *budget > 0 {
                    let record = self.free_record(segment.slot(pos).id());
                    segment.remove(pos);
                    self.len -= 1;
                    *budget -= 1;
                    freed(record);
                }
            });
            if segment.count() == 0 {
                self.drained = end % PREFIX_END;
            }
        }

        self.reset();
        true
    }

    /// Takes all records and the memory of the segments, and leaves the table empty.
    pub(crate) fn detach(&mut self) -> (DetachedRecords<T>, Vec<DetachedChunk>) {
        self.directory.clear();
        let mut chunks = Vec::new();
        // SAFETY: only the directory referred to segments, and it is empty.
        unsafe { self.cells.detach(&mut chunks) }
        // SAFETY: only the segments referred to marks.
        unsafe { self.marking.detach(&mut chunks) }
        // SAFETY: only the segments had the ids of records, and all objects are `T`s.
        let records = unsafe { self.slab.detach(self.objects > 0) };

        self.len = 0;
        self.objects = 0;
        self.reset();
        (records, chunks)
    }

    /// Counts the live record `id` if it is compressed.
    #[cold]
    pub(crate) fn count_compressed(&mut self, id: EntryId) {
        let mut compressed = std::mem::take(&mut self.compressed);
        compressed.count(self.record(id));
        self.compressed = compressed;
    }

    /// Stops counting the live record `id` if it is compressed.
    #[cold]
    pub(crate) fn uncount_compressed(&mut self, id: EntryId) {
        let mut compressed = std::mem::take(&mut self.compressed);
        compressed.uncount(self.record(id));
        self.compressed = compressed;
    }

    /// The counts of the records that are compressed with `dictionary`.
    #[must_use]
    pub fn compressed_with(&self, dictionary: u8) -> CompressedCounts {
        self.compressed.of(dictionary)
    }

    /// The number of records with the handle of a stub or of a copy.
    #[must_use]
    pub fn handles(&self) -> usize {
        self.cold_counts().cold + self.cold_counts().copied
    }

    /// Whether a pass of compaction has begun and is not finished.
    pub fn is_compacting(&self) -> bool {
        self.compaction.is_some()
    }

    /// Frees all memory at once. Records with an object or their own heap block must have been freed before.
    fn reset(&mut self) {
        debug_assert!(
            self.objects == 0 && self.slab.large().0 == 0,
            "records with objects or own blocks are freed already"
        );
        debug_assert_eq!(self.len, self.slab.live(), "each record has a slot");

        self.directory.clear();
        // SAFETY: only the directory referred to segments, and it is empty.
        unsafe { self.cells.clear() }
        // SAFETY: only the segments referred to marks, and they are freed.
        unsafe { self.marking.clear() }
        // SAFETY: only the segments referred to records, and they are freed.
        unsafe { self.slab.clear() }

        self.compaction = None;
        if let Some(cold) = &mut self.cold {
            cold.counts = ColdCounts::default();
        }
        self.compressed = Compressed::default();
        self.len = 0;
        self.requested = 0;
        self.drained = 0;
    }

    /// Statistics of the store. Cost: a pass over all segments.
    pub fn stats(&self) -> StoreStats {
        let mut bucket_fill = [0; BUCKET_SLOTS + 1];
        for (_, segment) in self.directory.all_segments() {
            segment.count_fill(&mut bucket_fill);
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
            table_chunk_bytes: self.cells.chunk_bytes(),
            directory_bytes: self.directory.bytes(),
            depth: self.directory.depth(),
            splits: self.splits,
            merges: self.merges,
            largest_step_segments: self.largest_step,
            bucket_fill,
        }
    }

    /// Asserts all invariants except that keys are unique. Cost: a pass over all entries.
    pub(crate) fn check(&self) {
        self.directory.check();
        self.cells.check();
        self.slab.check();

        let mut marked = 0;
        for (prefix, segment) in self.directory.all_segments() {
            segment.check(prefix);
            let has_marks = segment.marks().is_some();
            self.marking.check_segment(prefix, has_marks);
            marked += usize::from(has_marks);
        }
        self.marking.check(marked);

        let mut len = 0;
        let mut objects = 0;
        let mut requested = 0;
        let mut counts = ColdCounts::default();
        let mut templates = Vec::new();
        self.each_pos(|segment, pos| {
            let id = segment.slot(pos).id();
            let plan = self.record(id).plan();
            assert!(self.cell_bytes(&plan) <= self.slab.capacity(id));
            len += 1;
            objects += usize::from(plan.kind() == Kind::Object);
            requested += plan.bytes();
            counts.cold += usize::from(plan.kind() == Kind::Cold);
            if plan.kind() == Kind::Cold {
                counts.cold_bytes += plan.bytes();
            }
            counts.copied += usize::from(plan.has_copy());
            counts.movable += usize::from(self.is_movable(id));
            templates.extend(self.record(id).template());
        });
        self.slab.templates.check(&templates);

        assert_eq!(counts, self.cold_counts(), "the cold and movable records");
        let mut compressed = Compressed::default();
        self.each_pos(|segment, pos| compressed.count(self.record(segment.slot(pos).id())));
        self.compressed.check(&compressed);
        assert_eq!(
            (len, len),
            (self.len, self.slab.live()),
            "the number of records"
        );
        assert_eq!(objects, self.objects, "the number of objects");
        assert_eq!(requested, self.requested, "the requested bytes");
        assert_eq!(
            self.directory.segments() * SEGMENT_BYTES,
            self.cells.used_bytes()
        );
        assert!(
            self.largest_step <= 2,
            "an operation changes two segments at most"
        );
    }
}

impl<T> fmt::Debug for Table<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table")
            .field("len", &self.len)
            .field("segments", &self.directory.segments())
            .finish_non_exhaustive()
    }
}
