//! One segment of the hash table: 64 buckets of seven slots, with the access clock of each slot.
//!
//! A segment has 60 home buckets and 4 stash buckets of one cache line each, the access clocks, and a head
//! word with the number of items and the depth. An item is in its home bucket, in the next bucket, or in the
//! stash.
//! Invariants: 1. the count in the head is the number of used slots. 2. The eighth word of a home bucket has
//! the exact numbers of its items in the next bucket (3 bits) and in the stash (5 bits).
//! Cost: a lookup reads one cache line. It reads the next bucket or the stash only if these numbers are not
//! zero.
//! The marks, 16 bits for each slot, are in a separate block, and exist only if the eviction policy needs
//! them.
//! All fields are `Cell`s, so that a `&Segment` is enough for changes.

mod bucket;
mod marks;
mod regroup;

use std::cell::Cell;

use self::bucket::{Bucket, NEXT_COUNT_SHIFT, STASH_COUNT_SHIFT};
pub(crate) use self::marks::{Marks, MarksRef};
use crate::hash::{HOME_BUCKETS, PREFIX_BITS, Probe, Slot, index, low_u32};
use crate::prefetch::line;
use crate::radix_queue::Locator;
use crate::slab::EntryId;

/// The number of buckets in a segment, including the overflow buckets (the stash).
pub(crate) const BUCKETS: usize = 64;
/// The number of slots in a bucket. A slot refers to one record.
pub(crate) const BUCKET_SLOTS: usize = 7;
/// The number of slots in a segment.
pub(crate) const SLOTS: usize = BUCKETS * BUCKET_SLOTS;

/// An insertion moves at most this many items to a neighbouring bucket before it uses the stash.
const SHIFTS_MAX: u32 = 3;

const COUNT_MASK: u64 = 0x1ff;
const DEPTH_SHIFT: u32 = 9;
const DEPTH_MASK: u64 = 0x1f;

/// The position of an item in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlotPos {
    pub(crate) bucket: usize,
    pub(crate) slot: usize,
}

impl SlotPos {
    #[inline]
    pub(crate) fn position(self) -> usize {
        self.bucket * BUCKET_SLOTS + self.slot
    }

    #[inline]
    pub(crate) fn at(position: usize) -> Self {
        debug_assert!(position < SLOTS, "the position is in the segment");
        Self {
            bucket: position / BUCKET_SLOTS,
            slot: position % BUCKET_SLOTS,
        }
    }
}

/// One segment of the hash table. Zeroed memory is a valid empty segment of depth 0.
#[repr(C, align(64))]
pub(crate) struct Segment {
    buckets: [Bucket; BUCKETS],
    access_clock: [Cell<u16>; SLOTS],
    head: Cell<u64>,
    marks: Cell<Option<MarksRef>>,
    /// The sequence number of a capture, and a bit set of the home buckets that this capture has already read.
    captured: Cell<(u64, u64)>,
}

/// Size of a segment.
pub(crate) const SEGMENT_BYTES: usize = size_of::<Segment>();
const _: () = assert!(SEGMENT_BYTES == 5056 && SLOTS == 7 * 64);

impl Segment {
    /// Initialises a zeroed segment. `depth` is the number of leading hash bits that its keys will share.
    pub(crate) fn init(&self, depth: u32) {
        debug_assert_eq!(self.count(), 0, "a new segment has no items");
        self.head.set(u64::from(depth) << DEPTH_SHIFT);
    }

    /// Number of items.
    #[inline]
    pub(crate) fn count(&self) -> usize {
        index(self.head.get() & COUNT_MASK)
    }

    /// How many bits of the hash all items of the segment have in common.
    #[inline]
    pub(crate) fn depth(&self) -> u32 {
        low_u32((self.head.get() >> DEPTH_SHIFT) & DEPTH_MASK)
    }

    pub(crate) fn set_depth(&self, depth: u32) {
        debug_assert!(depth <= PREFIX_BITS, "the depth is a number of prefix bits");
        let others = self.head.get() & !(DEPTH_MASK << DEPTH_SHIFT);
        self.head.set(others | (u64::from(depth) << DEPTH_SHIFT));
    }

    #[inline]
    pub(crate) fn slot(&self, pos: SlotPos) -> Slot {
        self.buckets[pos.bucket].slot(pos.slot)
    }

    /// The hash prefix of the item at `pos`.
    #[inline]
    pub(crate) fn prefix(&self, pos: SlotPos) -> u32 {
        self.slot(pos)
            .prefix(self.buckets[pos.bucket].tag(pos.slot))
    }

    /// The locator of the item at `pos`.
    #[inline]
    pub(crate) fn locator(&self, pos: SlotPos) -> Locator {
        self.slot(pos)
            .locator(self.buckets[pos.bucket].tag(pos.slot))
    }

    /// The eviction marks of all slots; `None` if the segment has no marks.
    #[inline]
    pub(crate) fn marks(&self) -> Option<MarksRef> {
        self.marks.get()
    }

    /// Prefetches the bucket of `pos`, the next bucket and the access clocks, but not the eviction marks.
    pub(crate) fn prefetch_around(&self, pos: SlotPos) {
        let bucket: *const Bucket = &raw const self.buckets[pos.bucket];
        line(bucket.cast());
        line(bucket.wrapping_add(1).cast());
        line((&raw const self.access_clock[pos.position()]).cast());
        line(self.end_line());
    }

    /// Address of the cache line with the pointer to the marks, for prefetching.
    #[inline]
    pub(crate) fn end_line(&self) -> *const u8 {
        (&raw const self.head).cast()
    }

    /// Sets or removes the marks; returns the old ones.
    pub(crate) fn set_marks(&self, marks: Option<MarksRef>) -> Option<MarksRef> {
        self.marks.replace(marks)
    }

    /// A bit set of the home buckets that the capture (point-in-time copy) with this `number` has already read.
    #[inline]
    pub(crate) fn captured(&self, number: u64) -> u64 {
        let (last, homes) = self.captured.get();
        if last == number { homes } else { 0 }
    }

    /// Records that the capture (point-in-time copy) with this `number` has read the home buckets in the bit set
    /// `homes`.
    pub(crate) fn set_captured(&self, number: u64, homes: u64) {
        self.captured.set((number, homes));
    }

    /// Copies the mark of the item at `from` in `other` to the item at `to`.
    fn copy_mark(&self, to: SlotPos, other: &Self, from: SlotPos) {
        if let Some(own) = self.marks() {
            let mark = other.marks().map_or(0, |marks| marks.get(from).get());
            own.get(to).set(mark);
        }
    }

    #[inline]
    pub(crate) fn access_clock(&self, pos: SlotPos) -> &Cell<u16> {
        &self.access_clock[pos.position()]
    }

    /// Sets the record id of the item at `pos`.
    #[inline]
    pub(crate) fn set_id(&self, pos: SlotPos, id: EntryId) {
        let word = &self.buckets[pos.bucket].words[pos.slot];
        word.set(Slot(word.get()).with_id(id).0);
    }

    /// Finds the item that matches the hash `probe` and for which `is_key` returns true.
    #[inline]
    pub(crate) fn find(
        &self,
        probe: Probe,
        mut is_key: impl FnMut(EntryId) -> bool,
    ) -> Option<SlotPos> {
        let home = probe.home();
        let bucket = &self.buckets[home];
        if let Some(slot) = bucket.find(probe, &mut is_key) {
            return Some(SlotPos { bucket: home, slot });
        }
        if bucket.has_displaced() {
            self.find_displaced(probe, is_key)
        } else {
            None
        }
    }

    /// Searches the next bucket and the stash, if the home bucket has items there.
    #[inline(never)]
    fn find_displaced(
        &self,
        probe: Probe,
        mut is_key: impl FnMut(EntryId) -> bool,
    ) -> Option<SlotPos> {
        let home = probe.home();
        if self.buckets[home].next_count() != 0 {
            let bucket = next_home(home);
            if let Some(slot) = self.buckets[bucket].find(probe, &mut is_key) {
                return Some(SlotPos { bucket, slot });
            }
        }

        if self.buckets[home].stash_count() != 0 {
            for (bucket, stash) in (HOME_BUCKETS..).zip(&self.buckets[HOME_BUCKETS..]) {
                if let Some(slot) = stash.find(probe, &mut is_key) {
                    return Some(SlotPos { bucket, slot });
                }
            }
        }

        None
    }

    /// Addresses of the home bucket and of its first access clock, for prefetching.
    #[inline]
    pub(crate) fn lines(&self, probe: Probe) -> (*const u8, *const u8) {
        let home = probe.home();
        let bucket: *const Bucket = &raw const self.buckets[home];
        let access_clock: *const Cell<u16> = &raw const self.access_clock[home * BUCKET_SLOTS];
        (bucket.cast(), access_clock.cast())
    }

    /// Address of a home bucket.
    #[inline]
    pub(crate) fn home_line(&self, home: usize) -> *const u8 {
        let bucket: *const Bucket = &raw const self.buckets[home];
        bucket.cast()
    }

    /// Prefetches the memory that [`Self::each_of_home`] reads, except for the stash, which is rarely needed.
    pub(crate) fn prefetch_home(&self, home: usize) {
        line(self.home_line(home));
        line(self.home_line(next_home(home)));
        line(self.end_line());
    }

    /// Adds a new item. Returns `None` if there is no room in its home bucket, the next one and the stash.
    #[inline]
    pub(crate) fn insert(&self, probe: Probe, id: EntryId) -> Option<SlotPos> {
        let home = probe.home();
        let pos = match self.buckets[home].free_slot() {
            Some(slot) => SlotPos { bucket: home, slot },
            None => self.make_room(home)?,
        };
        self.fill(pos, Slot::new(probe, id), probe.tag());
        self.count_displaced(home, pos.bucket, 1);
        Some(pos)
    }

    /// Finds a slot for an item whose home bucket is full: in that bucket or the next, or else in the stash.
    fn make_room(&self, home: usize) -> Option<SlotPos> {
        debug_assert_eq!(self.buckets[home].free_slot(), None, "the home is full");
        self.free_pos(next_home(home))
            .or_else(|| self.make_room_near(home))
            .or_else(|| (HOME_BUCKETS..BUCKETS).find_map(|stash| self.free_pos(stash)))
            .or_else(|| self.make_room_in_stash())
    }

    /// Frees a slot in bucket `home` or in the next one, by moving items between neighbouring buckets.
    fn make_room_near(&self, home: usize) -> Option<SlotPos> {
        self.shift_back(home, SHIFTS_MAX)
            .or_else(|| self.shift_forward(next_home(home), SHIFTS_MAX))
    }

    /// Frees a slot in `bucket` by moving an overflowed item back to the previous bucket, where it may make room in the
    /// same way. Moves at most `shifts` items.
    fn shift_back(&self, bucket: usize, shifts: u32) -> Option<SlotPos> {
        if let Some(free) = self.free_pos(bucket) {
            return Some(free);
        }
        let previous = previous_home(bucket);
        if shifts == 0 || self.buckets[previous].next_count() == 0 {
            return None;
        }

        let to = self.shift_back(previous, shifts - 1)?;
        let from = self.first_of_home(previous, bucket)?;
        self.shift(from, to);
        Some(from)
    }

    /// Frees a slot in `bucket` by letting one of its own items overflow to the next bucket, where it may make room in
    /// the same way. Moves at most `shifts` items.
    fn shift_forward(&self, bucket: usize, shifts: u32) -> Option<SlotPos> {
        if let Some(free) = self.free_pos(bucket) {
            return Some(free);
        }
        if shifts == 0 {
            return None;
        }

        let from = self.first_of_home(bucket, bucket)?;
        let to = self.shift_forward(next_home(bucket), shifts - 1)?;
        self.shift(from, to);
        Some(from)
    }

    /// Frees a slot in the full stash by moving an item close to its home, where removals may have left room. Without
    /// this, a table whose keys come and go would split its segments long before they are full.
    #[cold]
    fn make_room_in_stash(&self) -> Option<SlotPos> {
        let mut stash = (HOME_BUCKETS * BUCKET_SLOTS..SLOTS).map(SlotPos::at);
        stash.find_map(|from| {
            let to = self.make_room_near(self.slot(from).home())?;
            self.shift(from, to);
            Some(from)
        })
    }

    /// The first item in the full `bucket` whose home bucket is `home`.
    fn first_of_home(&self, home: usize, bucket: usize) -> Option<SlotPos> {
        let items = &self.buckets[bucket];
        let slot = (0..BUCKET_SLOTS).find(|&slot| items.slot(slot).home() == home)?;
        Some(SlotPos { bucket, slot })
    }

    /// The first free slot of `bucket`.
    #[inline]
    fn free_pos(&self, bucket: usize) -> Option<SlotPos> {
        let slot = self.buckets[bucket].free_slot()?;
        Some(SlotPos { bucket, slot })
    }

    /// Removes the item at `pos` and returns its slot.
    #[inline]
    pub(crate) fn remove(&self, pos: SlotPos) -> Slot {
        let item = self.slot(pos);
        debug_assert!(!item.is_empty(), "only an item can be removed");
        self.count_displaced(item.home(), pos.bucket, -1);
        self.clear(pos);
        item
    }

    #[inline]
    fn fill(&self, pos: SlotPos, item: Slot, tag: u8) {
        self.buckets[pos.bucket].put(pos.slot, item, tag);
        self.access_clock[pos.position()].set(0);
        if let Some(marks) = self.marks() {
            marks.get(pos).set(0);
        }
        self.head.set(self.head.get() + 1);
    }

    #[inline]
    fn clear(&self, pos: SlotPos) {
        debug_assert!(self.count() > 0, "the count includes each used slot");
        self.buckets[pos.bucket].put(pos.slot, Slot::EMPTY, 0);
        self.head.set(self.head.get() - 1);
    }

    /// Updates the overflow counts of `home` after one of its items was added to (+1) or removed from (-1)
    /// `bucket`.
    #[inline]
    fn count_displaced(&self, home: usize, bucket: usize, change: i64) {
        if home != bucket {
            let own = &self.buckets[home];
            let (shift, count) = if bucket >= HOME_BUCKETS {
                (STASH_COUNT_SHIFT, own.stash_count())
            } else {
                (NEXT_COUNT_SHIFT, own.next_count())
            };
            debug_assert!(
                change > 0 || count > 0,
                "no item of this home is in that bucket"
            );
            let meta = &own.words[7];
            meta.set(meta.get().wrapping_add_signed(change << shift));
        }
    }

    /// Moves an item within the segment.
    fn shift(&self, from: SlotPos, to: SlotPos) {
        let home = self.slot(from).home();
        self.copy_to(from, self, to);
        self.count_displaced(home, to.bucket, 1);
        self.count_displaced(home, from.bucket, -1);
        self.clear(from);
    }

    /// Copies the item at `from` into the free slot `to` of `other`. Does not update the overflow counts.
    fn copy_to(&self, from: SlotPos, other: &Self, to: SlotPos) {
        let tag = self.buckets[from.bucket].tag(from.slot);
        other.fill(to, self.slot(from), tag);
        other.access_clock(to).set(self.access_clock(from).get());
        other.copy_mark(to, self, from);
    }

    /// Calls `visit` with the position of every item.
    pub(crate) fn each(&self, mut visit: impl FnMut(SlotPos)) {
        for bucket in 0..BUCKETS {
            for slot in 0..BUCKET_SLOTS {
                let pos = SlotPos { bucket, slot };
                if !self.slot(pos).is_empty() {
                    visit(pos);
                }
            }
        }
    }

    /// Calls `visit` with the position of every item that has the locator of `probe`.
    #[inline]
    pub(crate) fn each_matching(&self, probe: Probe, mut visit: impl FnMut(SlotPos)) {
        self.each_bucket_of_home(probe.home(), |bucket| {
            self.buckets[bucket].each_matching(probe, |slot| visit(SlotPos { bucket, slot }));
        });
    }

    /// Calls `visit` with the position of every item whose home bucket is `home`.
    #[inline]
    pub(crate) fn each_of_home(&self, home: usize, mut visit: impl FnMut(SlotPos)) {
        self.each_bucket_of_home(home, |bucket| {
            // A branch for each slot would often be mispredicted.
            let mut slots = self.buckets[bucket].slots_of_home(home);
            while slots != 0 {
                let slot = slots.trailing_zeros() as usize;
                visit(SlotPos { bucket, slot });
                slots &= slots - 1;
            }
        });
    }

    /// Calls `look` with each bucket that may have items whose home bucket is `home`.
    #[inline]
    fn each_bucket_of_home(&self, home: usize, mut look: impl FnMut(usize)) {
        debug_assert!(home < HOME_BUCKETS, "the stash is home to no key");
        look(home);
        if self.buckets[home].next_count() != 0 {
            look(next_home(home));
        }
        if self.buckets[home].stash_count() != 0 {
            (HOME_BUCKETS..BUCKETS).for_each(look);
        }
    }

    /// Adds the buckets to `histogram`, which counts buckets by their number of used slots.
    pub(crate) fn count_fill(&self, histogram: &mut [usize; BUCKET_SLOTS + 1]) {
        for bucket in &self.buckets {
            let slots = bucket.words[..BUCKET_SLOTS].iter();
            histogram[slots.filter(|word| word.get() != 0).count()] += 1;
        }
    }

    /// Asserts the invariants, and that the hash of every item begins with `prefix` (left-aligned in 28 bits).
    pub(crate) fn check(&self, prefix: u32) {
        let depth = self.depth();
        let mut in_next_bucket = [0; HOME_BUCKETS];
        let mut in_stash = [0; HOME_BUCKETS];
        let mut count = 0;

        self.each(|pos| {
            count += 1;
            let home = self.slot(pos).home();
            assert!(home < HOME_BUCKETS, "the home is a bucket");
            let difference = u64::from(self.prefix(pos) ^ prefix);
            assert_eq!(
                difference >> (PREFIX_BITS - depth),
                0,
                "an item belongs to another segment"
            );
            if pos.bucket >= HOME_BUCKETS {
                in_stash[home] += 1;
            } else if pos.bucket != home {
                assert_eq!(pos.bucket, next_home(home), "an item is in a wrong bucket");
                in_next_bucket[home] += 1;
            }
        });

        assert_eq!(count, self.count(), "the head's count");
        for home in 0..HOME_BUCKETS {
            assert_eq!(
                self.buckets[home].next_count(),
                in_next_bucket[home],
                "the number of items in the next bucket"
            );
            assert_eq!(
                self.buckets[home].stash_count(),
                in_stash[home],
                "the number of items in the stash"
            );
        }
    }
}

#[inline]
fn next_home(home: usize) -> usize {
    debug_assert!(home < HOME_BUCKETS, "the stash has no next bucket");
    if home + 1 == HOME_BUCKETS {
        0
    } else {
        home + 1
    }
}

fn previous_home(home: usize) -> usize {
    home.checked_sub(1).unwrap_or(HOME_BUCKETS - 1)
}
