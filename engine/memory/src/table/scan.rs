//! SCAN and random samples: iterating over all entries in steps, and choosing one at random.
//!
//! A cursor is a position among the hashes: a range of prefixes (its start, and the depth, which gives its
//! end) and a home bucket in it. All entries before the range have been visited, and those of the range that
//! have an earlier home bucket. Splits and merges move entries between segments, but never change the prefix
//! or home bucket of an entry. So the scan visits every entry that exists from the first call to the last.
//! Units: a cursor is less than 2^39, and 0 is both start and end.

use super::Table;
use crate::entry_ref::EntryRef;
use crate::hash::{HOME_BUCKETS, PREFIX_BITS, PREFIX_END, Probe, index, low_u32, mix};
use crate::prefetch::line;
use crate::radix_queue::Locator;
use crate::segment::{BUCKET_SLOTS, BUCKETS, SLOTS, Segment, SlotPos};

const DEPTH_SHIFT: u32 = 6;
const PREFIX_SHIFT: u32 = 11;
/// The largest number of items with the same home bucket: they fill it, the next bucket and the stash.
const HOME_ITEMS_MAX: usize = BUCKET_SLOTS * (2 + BUCKETS - HOME_BUCKETS);
/// How many random slots `sample` tries. If all are empty, it searches forwards for a used slot.
const DRAWS: u64 = 64;
/// `sample_movable` prefetches this many records ahead.
const RECORDS_AHEAD: usize = 12;

/// Converts a cursor of [`Table::scan`] to a number that grows with the size of the table, and back. A small table uses only
/// the high bits of the prefix, so this reverses them.
#[must_use]
pub const fn reverse_scan_prefix(cursor: u64) -> u64 {
    let prefix = (cursor >> PREFIX_SHIFT).reverse_bits() >> (u64::BITS - PREFIX_BITS);
    (prefix << PREFIX_SHIFT) | (cursor % (1 << PREFIX_SHIFT))
}

impl<T> Table<T> {
    /// Calls `visit` exactly once for every entry, and stops at the first error. If the caller does not need the
    /// access clocks, [`Self::each_in_memory_order`] is several times as fast.
    ///
    /// # Errors
    /// The first error of `visit`.
    pub fn each_in_table_order<E>(
        &self,
        visit: &mut dyn FnMut(EntryRef<'_, T>) -> Result<(), E>,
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
    pub fn scan(&self, cursor: u64, visit: &mut dyn FnMut(EntryRef<'_, T>)) -> u64 {
        // The cursor has three fields, from the top: a hash prefix, the depth of its segment, and
        // the next home bucket.
        let start = low_u32(cursor >> PREFIX_SHIFT) % PREFIX_END;
        let mut bucket = index(cursor % (1 << DEPTH_SHIFT));
        let mut depth = low_u32(cursor >> DEPTH_SHIFT) % (1 << (PREFIX_SHIFT - DEPTH_SHIFT));
        if bucket == 0 || bucket >= HOME_BUCKETS {
            bucket = 0;
            depth = 0;
        }
        let Some((segment, _)) = self.directory.at(start) else {
            return 0;
        };
        // The cursor's range of prefixes must lie in one segment. If the segment was split since the last call, the scan
        // continues in the first half, and later scans the second half from bucket 0. After a merge, the range can
        // start anywhere in the segment.
        let depth = depth.min(PREFIX_BITS).max(segment.depth());
        let size = 1 << (PREFIX_BITS - depth);
        let end = (start | (size - 1)) + 1;
        let is_whole = depth == segment.depth() && end - start == size;

        let mut positions = [SlotPos { bucket: 0, slot: 0 }; HOME_ITEMS_MAX];
        let mut count = 0;
        segment.each_of_home(bucket, |pos| {
            if is_whole || (start..end).contains(&segment.prefix(pos)) {
                self.prefetch_at(segment, pos);
                positions[count] = pos;
                count += 1;
            }
        });
        for &pos in &positions[..count] {
            visit(self.entry_ref(segment, pos));
        }

        if bucket + 1 < HOME_BUCKETS {
            let depth = u64::from(depth) << DEPTH_SHIFT;
            return u64::from(start) << PREFIX_SHIFT | depth | (bucket as u64 + 1);
        }
        u64::from(end % PREFIX_END) << PREFIX_SHIFT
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
