//! The index of entries whose elements have TTLs, for hash field expiration.
//!
//! The store cannot read the values. So the caller reports the earliest expire time inside an entry, and passes a
//! function that reads it again. As in `expire_times`, the queue may have outdated items: an item can be due too early,
//! but never too late. Only entries with a tag of [`INNER_TAGS`] or higher are indexed. The lowest bit of such a tag
//! is the mark: it says which of the two queues has the item while a rebuild runs.
//! Invariant: each entry with a TTL inside has an item at its expire time or earlier.
//! Cost: a store without such entries pays nothing. Units: unix milliseconds, below 2^63.

use std::ptr::NonNull;

use crate::entry_ref::EntryRef;
use crate::expire_time_queues::{
    CLEANED_PER_CHANGE, ExpireTimeQueues, RebuildBatch, STEPS_PER_LOOKUP, Search,
};
use crate::radix_queue::Locator;
use crate::segment::{Segment, SlotPos};
use crate::table::{Position, Table};

/// The lowest tag for values with TTLs inside, such as hashes with expiring fields. The store changes the
/// lowest bit of these tags, so ignore that bit when comparing them.
pub const INNER_TAGS: u8 = 12;

/// The entries with this tag are counted. It is next to [`INNER_TAGS`], so that other entries pay one comparison for both counts.
pub const COUNTED_TAG: u8 = INNER_TAGS - 1;

/// The bit of a tag that says whether the entry is in the current queue or, during a rebuild, in the old one.
const MARK: u8 = 1;

/// A function that reads the earliest expire time inside an entry; `None` if there is none.
pub type Earliest<T> = fn(EntryRef<'_, T>) -> Option<u64>;

/// The index of those entries of a store whose values have TTLs inside, such as hash fields.
#[derive(Debug, Default)]
pub(crate) struct InnerExpireTimes {
    pub(crate) queues: ExpireTimeQueues,
    /// The lowest tag bit of entries in the current queue. Entries that a rebuild has not moved yet have the
    /// opposite.
    mark: u8,
    /// The number of entries whose elements may have TTLs: those with a tag of [`INNER_TAGS`] or higher.
    entries: usize,
    /// The number of entries with [`COUNTED_TAG`].
    pub(crate) counted: usize,
}

impl InnerExpireTimes {
    /// Updates the counts of entries when a tag changes. Pass 0 as the tag of an entry that does
    /// not exist.
    #[inline]
    pub(crate) fn count(&mut self, old_tag: u8, new_tag: u8) {
        if old_tag.max(new_tag) >= COUNTED_TAG {
            self.counted += usize::from(new_tag == COUNTED_TAG);
            self.counted -= usize::from(old_tag == COUNTED_TAG);
            self.entries += usize::from(new_tag >= INNER_TAGS);
            self.entries -= usize::from(old_tag >= INNER_TAGS);
        }
    }

    #[inline]
    pub(crate) const fn entries(&self) -> usize {
        self.entries
    }

    /// Returns `tag` with its lowest bit adjusted to say that the entry is in the current queue, not the old one.
    pub(crate) fn marked_tag(&self, tag: u8) -> u8 {
        debug_assert!(tag >= INNER_TAGS, "the mark would change another tag");
        tag & !MARK | self.mark
    }

    /// Queues the entry at `locator` for time `at`, the earliest expire time inside its value. The entry must already
    /// have the tag from [`Self::marked_tag`].
    pub(crate) fn note_earliest<T>(
        &mut self,
        table: &mut Table<T>,
        locator: Locator,
        at: u64,
        earliest: Earliest<T>,
    ) {
        self.queues.present.insert(at, locator);
        self.limit_outdated(table, &mut CLEANED_PER_CHANGE.clone(), earliest);
    }

    /// Sweeps or rebuilds the queue for about `steps` items, if it has too many outdated ones.
    fn limit_outdated<T>(&mut self, table: &mut Table<T>, steps: &mut u32, earliest: Earliest<T>) {
        if self.queues.is_rebuilding() {
            if !self.queues.rebuild_waits(table) {
                self.continue_rebuild(table, steps, earliest);
            }
        } else if self.queues.sweep(table, self.entries, steps) {
            self.mark ^= MARK;
        }
    }

    /// Continues a running rebuild with up to `steps` items of the old queue: each entry gets one item in the
    /// current queue.
    fn continue_rebuild<T>(
        &mut self,
        table: &mut Table<T>,
        steps: &mut u32,
        earliest: Earliest<T>,
    ) {
        let mut batch = RebuildBatch::default();
        while *steps > 0 && self.queues.is_rebuilding() {
            let locators = self.queues.take_to_rebuild(&mut batch, steps);
            table.each_of_batch_mut(locators, |table, _, segment, pos| {
                let entry = table.entry_ref(segment, pos);
                if entry.tag() & MARK != self.mark
                    && let Some(at) = earliest_inside(entry, earliest)
                {
                    self.add_item(table, segment, pos, at);
                }
            });
        }
    }

    /// Adds the entry at `pos` to the current queue with expire time `at`, and marks the entry as belonging to that
    /// queue.
    pub(crate) fn add_item<T>(
        &mut self,
        table: &mut Table<T>,
        segment: &Segment,
        pos: SlotPos,
        at: u64,
    ) {
        let id = segment.slot(pos).id();
        let old_tag = table.record(id).tag();
        let tag = self.marked_tag(old_tag);
        // Even a write of the same tag would copy a page that a forked child shares.
        if tag != old_tag {
            table.record_mut(id).set_tag(tag);
        }
        self.queues.present.insert(at, segment.locator(pos));
    }

    /// Finds the next entry whose value has an element that has expired at `now_ms`, and takes the entry out of the
    /// queue.
    pub(crate) fn next_due<T>(
        &mut self,
        table: &mut Table<T>,
        now_ms: u64,
        steps: &mut u32,
        earliest: Earliest<T>,
    ) -> Search {
        while let Some(locator) = self.queues.take_due(now_ms, steps) {
            *steps = steps.saturating_sub(STEPS_PER_LOOKUP);
            if let Some(position) = self.due_at(table, locator, now_ms, earliest) {
                return Search::Found(position);
            }
        }
        if *steps == 0 {
            return Search::OutOfSteps;
        }
        // Removing an entry does not touch the queue, so its item is dropped here.
        self.limit_outdated(table, steps, earliest);
        Search::Nothing
    }

    /// Finds an entry at `locator` whose value has an expired element. All other entries with this locator are
    /// queued again.
    fn due_at<T>(
        &mut self,
        table: &mut Table<T>,
        locator: Locator,
        now_ms: u64,
        earliest: Earliest<T>,
    ) -> Option<Position> {
        let mut due = None;
        table.each_located_mut(locator, |table, segment, pos| {
            match earliest_inside(table.entry_ref(segment, pos), earliest) {
                Some(at) if at <= now_ms && due.is_none() => {
                    due = Some((NonNull::from(segment), pos));
                }
                Some(at) => self.add_item(table, segment, pos, at),
                None => {}
            }
        });
        due
    }

    /// Whether any entry has a TTL inside its value.
    pub(crate) fn has_any<T>(&self, table: &Table<T>, earliest: Earliest<T>) -> bool {
        let mut has_ttl = |locator: Locator| {
            let mut found = false;
            table.each_located(locator, |segment, pos| {
                found |= earliest_inside(table.entry_ref(segment, pos), earliest).is_some();
            });
            found
        };
        self.queues.present.any_locator(&mut has_ttl) || self.queues.old.any_locator(&mut has_ttl)
    }

    /// Asserts the invariant. Cost: a pass over all items and entries.
    pub(crate) fn check<T>(&self, table: &Table<T>, earliest: Earliest<T>) {
        let items = self.queues.check();
        let mut entries = 0;
        table.each_pos(|segment, pos| {
            let entry = table.entry_ref(segment, pos);
            entries += usize::from(entry.tag() >= INNER_TAGS);
            if let Some(at) = earliest_inside(entry, earliest) {
                let bound = items.get(&segment.locator(pos));
                assert!(
                    bound.is_some_and(|bound| *bound <= at),
                    "a deadline inside an entry has an item that comes early enough"
                );
            }
        });
        assert_eq!(entries, self.entries, "entries with deadlines inside");
    }
}

/// The earliest expire time inside an entry's value. Calls `earliest` only if the tag is [`INNER_TAGS`] or higher.
fn earliest_inside<T>(entry: EntryRef<'_, T>, earliest: Earliest<T>) -> Option<u64> {
    (entry.tag() >= INNER_TAGS)
        .then(|| earliest(entry))
        .flatten()
}
