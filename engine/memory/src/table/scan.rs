//! SCAN and random samples: iterating over all entries in steps, and choosing one at random.
//!
//! A cursor is a position among the hashes: a range of prefixes (its start, and the depth, which gives its
//! end) and a home bucket in it. All entries before the range have been visited, and those of the range that
//! have an earlier home bucket. Splits and merges move entries between segments, but never change the prefix
//! or home bucket of an entry. So the scan visits every entry that exists from the first call to the last.
//! Units: a cursor has seven bits more than the depth of the directory, and 0 is both start and end.

use super::Table;
use crate::entry_ref::EntryRef;
use crate::hash::{HOME_BUCKETS, PREFIX_BITS, PREFIX_END, Probe, index, low_u32, mix};
use crate::prefetch::line;
use crate::radix_queue::Locator;
use crate::segment::{BUCKET_SLOTS, BUCKETS, SLOTS, Segment, SlotPos};
use std::ops::Range;

/// The low bits of a cursor, which have the home bucket.
const BUCKET_BITS: u32 = 6;
/// The largest number of items with the same home bucket: they fill it, the next bucket and the stash.
const HOME_ITEMS_MAX: usize = BUCKET_SLOTS * (2 + BUCKETS - HOME_BUCKETS);
/// How many random slots `sample` tries. If all are empty, it searches forwards for a used slot.
const DRAWS: u64 = 64;
/// `sample_movable` prefetches this many records ahead.
const RECORDS_AHEAD: usize = 12;

/// An aligned range of hash prefixes, as a node of a binary tree: a leading 1, and then the bits that the prefixes share.
#[derive(Clone, Copy, Debug)]
struct PrefixRange(u32);

impl PrefixRange {
    const ALL: Self = Self(1);

    /// The range and the home bucket that `cursor` names.
    #[inline]
    fn of_cursor(cursor: u64) -> (Self, usize) {
        let node = low_u32(cursor >> BUCKET_BITS) % (2 * PREFIX_END);
        let bucket = index(cursor % (1 << BUCKET_BITS));
        if node == 0 || bucket >= HOME_BUCKETS {
            return (Self::ALL, 0);
        }
        (Self(node), bucket)
    }

    #[inline]
    fn cursor(self, bucket: usize) -> u64 {
        u64::from(self.0) << BUCKET_BITS | bucket as u64
    }

    #[inline]
    const fn depth(self) -> u32 {
        self.0.ilog2()
    }

    #[inline]
    const fn prefixes(self) -> Range<u32> {
        let free_bits = PREFIX_BITS - self.depth();
        let start = (self.0 << free_bits) % PREFIX_END;
        start..start + (1 << free_bits)
    }

    /// The first part of the range that has at least `depth`.
    #[inline]
    const fn narrowed(self, depth: u32) -> Self {
        Self(self.0 << depth.saturating_sub(self.depth()))
    }

    /// The widest range that begins where this one ends; `None` after the last.
    #[inline]
    fn next(self) -> Option<Self> {
        let node = self.0 + 1;
        (!node.is_power_of_two()).then(|| Self(node >> node.trailing_zeros()))
    }
}

impl<T> Table<T> {
    /// Calls `visit` exactly once for every entry, and stops at the first error. If the caller does not need the
    /// access clocks, [`Self::each_in_memory_order`] is several times as fast.
    ///
    /// # Errors
    /// The first error of `visit`.
    pub fn each_in_table_order<E>(
        &self,
        visit: &mut (impl FnMut(EntryRef<'_, T>) -> Result<(), E> + ?Sized),
    ) -> Result<(), E> {
        let mut positions = [SlotPos { bucket: 0, slot: 0 }; SLOTS];
        for (_, segment) in self.directory.all_segments() {
            let mut count = 0;
            segment.each(|pos| {
                self.prefetch_at(segment, pos);
                positions[count] = pos;
                count += 1;
            });
            for &pos in &positions[..count] {
                visit(self.entry_ref(segment, pos))?;
            }
        }
        Ok(())
    }

    /// Calls `visit` for the entries of one home bucket, and returns the cursor for the next call; 0 at the
    /// end.
    ///
    /// `cursor`: 0 to start, then the result of the last call. Any other number is harmless. Every entry that
    /// is in the store from the first call to the last is visited at least once. An entry can be visited
    /// again if segments are merged or split meanwhile.
    pub fn scan(&self, cursor: u64, visit: &mut (impl FnMut(EntryRef<'_, T>) + ?Sized)) -> u64 {
        let (range, bucket) = PrefixRange::of_cursor(cursor);
        let Some((segment, _)) = self.directory.at(range.prefixes().start) else {
            return 0;
        };

        // The range must lie in one segment. If the segment was split since the last call, the scan continues in the first
        // half, and later scans the second half from bucket 0. After a merge, the range is only a part of the segment.
        let range = range.narrowed(segment.depth());
        let is_whole = range.depth() == segment.depth();
        let prefixes = range.prefixes();

        let mut positions = [SlotPos { bucket: 0, slot: 0 }; HOME_ITEMS_MAX];
        let mut count = 0;
        segment.each_of_home(bucket, |pos| {
            if is_whole || prefixes.contains(&segment.prefix(pos)) {
                self.prefetch_at(segment, pos);
                positions[count] = pos;
                count += 1;
            }
        });
        for &pos in &positions[..count] {
            visit(self.entry_ref(segment, pos));
        }

        if bucket + 1 < HOME_BUCKETS {
            return range.cursor(bucket + 1);
        }
        range.next().map_or(0, |next| next.cursor(0))
    }

    /// A random entry, nearly uniformly distributed; `None` only if the store is empty. The same `random` gives the
    /// same entry of the same store.
    ///
    /// Chooses a segment, weighted by its share of the keys, then tries random slots until it hits a used one.
    pub fn sample(&self, random: u64) -> Option<EntryRef<'_, T>> {
        let segment = self.draw_segment(random)?;
        let mut position = 0;
        for draw in 1..=DRAWS {
            position = drawn_position(random, draw);
            if !segment.slot(SlotPos::at(position)).is_empty() {
                return Some(self.entry_ref(segment, SlotPos::at(position)));
            }
        }
        let full = positions_from(position).find(|&pos| !segment.slot(pos).is_empty());
        debug_assert!(full.is_some(), "the drawn segment has an item");
        full.map(|pos| self.entry_ref(segment, pos))
    }

    /// Calls `visit` for up to `count` adjacent entries, starting at a random position. Keys are placed randomly, so
    /// these entries are as good as independent samples. They are cheaper, because their slots, access clocks and
    /// marks share a few cache lines. No record is read.
    pub fn sample_run(
        &self,
        random: u64,
        count: usize,
        visit: &mut dyn FnMut(Locator, EntryRef<'_, T>),
    ) {
        let Some(segment) = self.draw_segment(random) else {
            return;
        };
        let positions = positions_from(drawn_position(random, 1));
        let full = positions.filter(|&pos| !segment.slot(pos).is_empty());
        for pos in full.take(count) {
            visit(segment.locator(pos), self.entry_ref(segment, pos));
        }
    }

    /// Like [`Self::sample_run`], but for `count` entries on average, and possibly for none. The number of slots is fixed
    /// instead, so all entries of a segment have the same chance. In a run, those after empty slots have a better one.
    #[inline]
    pub(crate) fn sample_window(
        &self,
        random: u64,
        count: usize,
        mut visit: impl FnMut(&Segment, SlotPos),
    ) {
        let Some(segment) = self.draw_segment(random) else {
            return;
        };
        let entries = segment.count();
        let slots = (count.min(entries) * SLOTS + entries / 2) / entries;

        let start = drawn_position(random, 1);
        for position in start..start + slots {
            let pos = SlotPos::at(position % SLOTS);
            if !segment.slot(pos).is_empty() {
                visit(segment, pos);
            }
        }
    }

    /// Like [`Self::sample_run`], but only for movable entries, and until `visit` returns false. It must read the
    /// records, and looks at one segment at most, so it may find none.
    pub fn sample_movable(
        &self,
        random: u64,
        visit: &mut dyn FnMut(Locator, EntryRef<'_, T>) -> bool,
    ) {
        let Some(segment) = self.draw_segment(random) else {
            return;
        };

        let full = || {
            let positions = positions_from(drawn_position(random, 1));
            positions.filter(|&pos| !segment.slot(pos).is_empty())
        };
        // A second iterator runs ahead and prefetches the records.
        let mut ahead = full();
        for pos in ahead.by_ref().take(RECORDS_AHEAD) {
            self.prefetch_at(segment, pos);
        }

        for pos in full() {
            if let Some(next) = ahead.next() {
                self.prefetch_at(segment, next);
            }
            if self.is_movable(segment.slot(pos).id())
                && !visit(segment.locator(pos), self.entry_ref(segment, pos))
            {
                return;
            }
        }
    }

    /// First step of prefetching for [`Self::sample_run`]: loads the buckets and access clocks.
    pub fn prefetch_run(&self, random: u64) {
        if let Some((segment, _)) = self.directory.at(Probe::new(random).prefix()) {
            segment.prefetch_around(SlotPos::at(drawn_position(random, 1)));
        }
    }

    /// Second step of prefetching for `sample_run`, a while after `prefetch_run`: loads the eviction marks.
    pub fn prefetch_run_marks(&self, random: u64) {
        if let Some((segment, _)) = self.directory.at(Probe::new(random).prefix())
            && let Some(marks) = segment.marks()
        {
            let pos = SlotPos::at(drawn_position(random, 1));
            line(marks.get(pos).as_ptr().cast());
        }
    }

    /// A random segment that is not empty. Its probability is about its share of the keys.
    fn draw_segment(&self, random: u64) -> Option<&Segment> {
        if self.is_empty() {
            return None;
        }
        let mut prefix = Probe::new(random).prefix();
        let (mut segment, mut end) = self.directory.at(prefix)?;
        for draw in 1..=DRAWS {
            if segment.count() > 0 {
                break;
            }
            prefix = Probe::new(mix(random, draw)).prefix();
            (segment, end) = self.directory.at(prefix)?;
        }
        while segment.count() == 0 {
            prefix = end % PREFIX_END;
            (segment, end) = self.directory.at(prefix)?;
        }
        Some(segment)
    }
}

/// A random position in a segment, from the `draw`th pseudo-random number for the seed `random`.
fn drawn_position(random: u64, draw: u64) -> usize {
    let bits = mix(!random, draw);
    index(((bits >> 32) * SLOTS as u64) >> 32)
}

/// All slot positions of a segment, starting at `position` and wrapping around.
fn positions_from(position: usize) -> impl Iterator<Item = SlotPos> {
    (position..SLOTS).chain(0..position).map(SlotPos::at)
}
