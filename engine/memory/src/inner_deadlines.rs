//! The index of entries whose values have deadlines inside, such as a hash with fields that expire.
//!
//! The store cannot read the values. The caller notes the earliest deadline inside an entry, and passes a
//! function that reads it again. The index works like the one of `deadlines`, and may have outdated items as
//! well: an item comes early enough, or too early. It belongs to entries with a tag from [`INNER_TAGS`] on, and
//! the lowest bit of such a tag is its mark: it says which of the two queues has the item while a rebuild runs.
//! Invariant: each entry with a deadline inside has an item at this deadline or earlier.
//! Cost: a store without such entries pays nothing.
//! Units: unix milliseconds, below 2^63.

use std::ptr::NonNull;

use crate::entry::{EntryMut, EntryRef};
use crate::radix_queue::{Locator, RadixQueue};
use crate::record::RecordMut;
use crate::segment::{Place, Segment};
use crate::slab::EntryId;
use crate::store::Store;

/// The first of the tags for entries that have deadlines inside. The lowest bit of these tags belongs to the
/// store: compare them without it.
pub const INNER_TAGS: u8 = 12;

/// The bit of a tag that names the queue.
const MARK: u8 = 1;
/// A rebuild starts when the queue has this many items more than twice the number after the last rebuild.
const FEW: usize = 4096;
/// While a rebuild is running, each new item moves this many items to the new queue.
const REBUILT_PER_NOTE: u32 = 4;
/// How many steps it costs to look at the entry of an item. Moving an item in the queue costs one step.
const STEPS_PER_LOOK: u32 = 16;

/// A function that reads the earliest deadline inside an entry; `None` if there is none.
pub type Earliest<T> = fn(EntryRef<'_, T>) -> Option<u64>;

/// The result of [`Store::due_inside`].
#[derive(Debug)]
pub enum DueInside<'a, T> {
    /// Something in this entry has expired. The caller removes it, and notes the next deadline inside.
    Found(EntryMut<'a, T>),
    /// Nothing has expired in any entry.
    Nothing,
    /// The steps are used up.
    OutOfSteps,
}

/// The index of one store; see the documentation of this module.
#[derive(Debug, Default)]
pub(crate) struct InnerDeadlines {
    queue: RadixQueue,
    /// The queue that a rebuild replaces, with the items that it has yet to move.
    old_queue: RadixQueue,
    /// The lowest bit in the tags of those entries that belong to `queue`.
    mark: u8,
    /// The number of items after the last rebuild.
    rebuilt_len: usize,
    /// The number of entries with a tag from [`INNER_TAGS`] on.
    entries: usize,
}

impl InnerDeadlines {
    /// The tag of an entry changes. An entry that does not exist has the tag 0.
    #[inline]
    pub(crate) fn count(&mut self, old_tag: u8, new_tag: u8) {
        if old_tag.max(new_tag) >= INNER_TAGS {
            self.entries += usize::from(new_tag >= INNER_TAGS);
            self.entries -= usize::from(old_tag >= INNER_TAGS);
        }
    }

    pub(crate) fn memory(&self) -> usize {
        self.queue.memory() + self.old_queue.memory()
    }

    /// Frees up to `budget` blocks of the queues; returns whether all are freed.
    pub(crate) fn drain(&mut self, budget: &mut u32) -> bool {
        self.old_queue.drain(budget);
        self.queue.drain(budget);
        self.old_queue.is_empty() && self.queue.is_empty()
    }
}

impl<T> Store<T> {
    /// The number of entries that have deadlines inside, according to their tags.
    #[must_use]
    pub const fn with_deadlines_inside(&self) -> usize {
        self.inner_deadlines.entries
    }

    /// Adds an item for the entry at `locator`, whose earliest deadline inside is `at`. The entry must have the
    /// mark of [`Self::inner_tag`] already.
    pub(crate) fn note_inside(&mut self, locator: Locator, at: u64, earliest: Earliest<T>) {
        self.inner_deadlines.queue.insert(at, locator);
        let inner = &mut self.inner_deadlines;
        if !inner.old_queue.is_empty() {
            self.rebuild_inside(&mut REBUILT_PER_NOTE.clone(), earliest);
        } else if inner.queue.len() > 2 * inner.rebuilt_len + FEW {
            std::mem::swap(&mut inner.queue, &mut inner.old_queue);
            inner.mark ^= MARK;
            // This item belongs to no entry. It makes the new queue begin at the earliest time: otherwise each earlier
            // item that is moved would regroup the ones before, in blocks that are nearly empty.
            if let Some(first) = inner.old_queue.earliest() {
                inner.queue.insert(first, Locator::from_bits(0));
            }
        }
    }

    /// `tag` with the mark of an entry that belongs to the present queue.
    pub(crate) fn inner_tag(&self, tag: u8) -> u8 {
        debug_assert!(tag >= INNER_TAGS, "the mark would change another tag");
        tag & !MARK | self.inner_deadlines.mark
    }

    /// Continues a running rebuild with up to `steps` items: each entry gets one item in the new queue.
    fn rebuild_inside(&mut self, steps: &mut u32, earliest: Earliest<T>) {
        while *steps > 0
            && let Some(locator) = self.inner_deadlines.old_queue.take_any()
        {
            *steps -= 1;
            self.each_located(locator, |store, segment, place| {
                // SAFETY: the directory named this segment, and nothing has changed since.
                let segment = unsafe { segment.as_ref() };
                let tag = store.record(segment.slot(place).id()).tag();
                if tag >= INNER_TAGS && tag & MARK != store.inner_deadlines.mark {
                    store.add_inner_item(segment, place, locator, earliest);
                }
            });
            if self.inner_deadlines.old_queue.is_empty() {
                self.inner_deadlines.rebuilt_len = self.inner_deadlines.queue.len();
            }
        }
    }

    /// Adds an item at the present deadline inside an entry, if it has one, to the new queue.
    fn add_inner_item(
        &mut self,
        segment: &Segment,
        place: Place,
        locator: Locator,
        earliest: Earliest<T>,
    ) {
        let id = segment.slot(place).id();
        let Some(at) = self.earliest_inside(segment, place, earliest) else {
            return;
        };
        let tag = self.inner_tag(self.record(id).tag());
        self.write_tag(id, tag);
        self.inner_deadlines.queue.insert(at, locator);
    }

    fn write_tag(&mut self, id: EntryId, tag: u8) {
        // SAFETY: ids in slots are live, and the store is borrowed exclusively.
        let at = unsafe { self.slab.address(id) };
        // SAFETY: the record is live, and there is no other reference to it.
        unsafe { RecordMut::new(at) }.set_tag(tag);
    }

    /// The earliest deadline inside the entry at `place`.
    fn earliest_inside(
        &self,
        segment: &Segment,
        place: Place,
        earliest: Earliest<T>,
    ) -> Option<u64> {
        let entry = self.entry_ref(segment, place);
        (entry.tag() >= INNER_TAGS)
            .then(|| earliest(entry))
            .flatten()
    }

    /// The next entry in which something has expired at `now_ms`, roughly in the order of the deadlines.
    ///
    /// Looking at an entry uses up 16 of `steps`, and moving an item in the queue uses up one.
    pub fn due_inside(
        &mut self,
        now_ms: u64,
        steps: &mut u32,
        earliest: Earliest<T>,
    ) -> DueInside<'_, T> {
        loop {
            let inner = &mut self.inner_deadlines;
            let next = inner.old_queue.next(now_ms, steps);
            let next = next.or_else(|| inner.queue.next(now_ms, steps));
            let Some((_, locator)) = next else {
                if *steps == 0 {
                    return DueInside::OutOfSteps;
                }
                self.rebuild_inside(steps, earliest);
                return DueInside::Nothing;
            };
            *steps = steps.saturating_sub(STEPS_PER_LOOK);
            if let Some((segment, place)) = self.due_inside_at(locator, now_ms, earliest) {
                // SAFETY: the directory named this segment, and nothing has changed since.
                self.before_change_at(unsafe { segment.as_ref() }, place);
                // SAFETY: as above; showing a record changes nothing.
                return DueInside::Found(unsafe { EntryMut::new(self, segment, place) });
            }
        }
    }

    /// Finds an entry at `locator` in which something has expired. All others with this locator get a new item.
    fn due_inside_at(
        &mut self,
        locator: Locator,
        now_ms: u64,
        earliest: Earliest<T>,
    ) -> Option<(NonNull<Segment>, Place)> {
        let mut due = None;
        self.each_located(locator, |store, pointer, place| {
            // SAFETY: the directory named this segment, and nothing has changed since.
            let segment = unsafe { pointer.as_ref() };
            match store.earliest_inside(segment, place, earliest) {
                Some(at) if at <= now_ms && due.is_none() => due = Some((pointer, place)),
                Some(_) => store.add_inner_item(segment, place, locator, earliest),
                None => {}
            }
        });
        due
    }

    /// A lower bound of all deadlines inside entries; `None` if no entry has one.
    #[must_use]
    pub fn inner_deadlines_from(&self) -> Option<u64> {
        let inner = &self.inner_deadlines;
        let (old, new) = (inner.old_queue.earliest(), inner.queue.earliest());
        old.into_iter().chain(new).min()
    }

    /// Whether an entry has a deadline inside. Cost: a look at the items up to the first that is not outdated, or at
    /// all of them if no entry has a deadline any more.
    #[must_use]
    pub fn has_deadlines_inside(&self, earliest: Earliest<T>) -> bool {
        let inner = &self.inner_deadlines;
        let mut look = |locator: Locator| self.any_located(locator, earliest);
        inner.queue.any(&mut look) || inner.old_queue.any(&mut look)
    }

    fn any_located(&self, locator: Locator, earliest: Earliest<T>) -> bool {
        let Some((segment, _)) = self.directory.at(locator.prefix()) else {
            return false;
        };
        let mut found = false;
        segment.each_of_home(locator.home(), |place| {
            found = found
                || segment.prefix(place) == locator.prefix()
                    && self.earliest_inside(segment, place, earliest).is_some();
        });
        found
    }

    /// Asserts that each entry with a deadline inside has an item that comes early enough. Cost: a pass over
    /// all entries.
    ///
    /// # Panics
    /// When the invariant is broken.
    pub fn check_inside(&self, earliest: Earliest<T>) {
        let inner = &self.inner_deadlines;
        inner.queue.check();
        inner.old_queue.check();
        let mut items = std::collections::BTreeMap::new();
        let mut note = |bound: u64, locator: Locator| {
            let known = items.entry(locator).or_insert(bound);
            *known = bound.min(*known);
        };
        inner.queue.each(&mut note);
        inner.old_queue.each(&mut note);
        let (mut prefix, mut entries) = (0, 0);
        while let Some((segment, end)) = self.directory.at(prefix)
            && prefix < crate::hash::PREFIX_END
        {
            segment.each(|place| {
                entries += usize::from(self.record(segment.slot(place).id()).tag() >= INNER_TAGS);
                if let Some(at) = self.earliest_inside(segment, place, earliest) {
                    let bound = items.get(&segment.locator(place));
                    assert!(
                        bound.is_some_and(|bound| *bound <= at),
                        "a deadline inside an entry has an item that comes early enough"
                    );
                }
            });
            prefix = end;
        }
        assert_eq!(entries, inner.entries, "entries with deadlines inside");
    }
}
