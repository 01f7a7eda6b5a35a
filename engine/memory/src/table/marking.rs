//! Data for eviction policies: a mark of sixteen bits for each entry, and queues of the entries that come and go.
//!
//! The marks exist only if the policy needs them. When the policy changes, the segments get or lose their
//! marks one after the other, so that no command waits for all of them.

use crate::Among;
use std::collections::VecDeque;
use std::ptr::NonNull;
use std::rc::Rc;

use super::Table;
use crate::cell_pool::{CellPool, DetachedChunk};
use crate::entry_ref::EntryRef;
use crate::hash::PREFIX_END;
use crate::pages::{ChunkKind, PageSource};
use crate::radix_queue::Locator;
use crate::segment::{Marks, MarksRef, Segment};
use crate::slab::EntryId;

/// An empty queue of locators keeps its allocation if its capacity is at most this.
const NEWCOMERS_KEPT: usize = 1024;

/// The access clock and the mark of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccessBits {
    /// The access clock.
    pub clock: u16,
    /// The eviction mark, if the table stores marks.
    pub mark: u16,
}

/// The eviction marks of one store: sixteen bits for each entry.
pub(super) struct Marking {
    cells: CellPool,
    is_on: bool,
    /// The hash prefix up to which the segments have got or lost their marks since `is_on` last changed.
    done: u32,
    tells: NewKeys,
    new_keys: VecDeque<Locator>,
    /// The entries that were removed, or are no longer of the kind that `tells` names. `None` unless the policy asks.
    departures: Option<VecDeque<Locator>>,
}

impl Marking {
    pub(super) fn new(pages: Rc<dyn PageSource>) -> Self {
        Self {
            cells: CellPool::new(pages, ChunkKind::Table, size_of::<Marks>()),
            is_on: false,
            done: PREFIX_END,
            tells: NewKeys::Unnamed,
            new_keys: VecDeque::new(),
            departures: None,
        }
    }

    /// Bytes of the marks in use.
    pub(super) fn memory(&self) -> usize {
        self.cells.used_bytes()
    }

    /// Bytes acquired from the page source for marks.
    pub(super) fn chunk_bytes(&self) -> usize {
        self.cells.chunk_bytes()
    }

    /// Bytes of the marks that are in no chunk.
    pub(super) fn heap_bytes(&self) -> usize {
        self.cells.heap_bytes()
    }

    /// Allocates the marks of one segment. All are 0.
    pub(super) fn allocate(&mut self) -> MarksRef {
        let cell: NonNull<Marks> = self.cells.allocate().cast();
        // SAFETY: the cell is ours and has the size of the marks.
        unsafe { cell.write_bytes(0, 1) }
        // SAFETY: it was just initialised, and is freed when no segment refers to it any longer.
        unsafe { MarksRef::new(cell) }
    }

    /// # Safety
    ///
    /// The marks came from `allocate`, and no segment refers to them any longer.
    pub(super) unsafe fn give(&mut self, marks: MarksRef) {
        // SAFETY: by the caller's promise.
        unsafe { self.cells.give(marks.pointer().cast()) }
    }

    /// # Safety
    ///
    /// No segment refers to any marks any longer.
    pub(super) unsafe fn clear(&mut self) {
        // SAFETY: by the caller's promise.
        unsafe { self.cells.clear() }
        self.new_keys = VecDeque::new();
    }

    /// Chooses chunks to be emptied by a compaction. Returns whether there are any.
    pub(super) fn choose_chunks(&mut self) -> bool {
        self.cells.choose_chunks()
    }

    /// Moves the marks of `segment`, which is one of this table, if their chunk is being emptied.
    pub(super) fn move_marks(&mut self, segment: &Segment) {
        let marks = segment.marks().map(|marks| marks.pointer().cast());
        let Some(old) = marks.filter(|&cell| self.cells.is_leaving(cell)) else {
            return;
        };
        // SAFETY: the marks came from this pool, and only their segment refers to them.
        let new = unsafe { self.cells.move_cell(old) };
        // SAFETY: the copy is initialised, and is freed when no segment refers to it any longer.
        segment.set_marks(Some(unsafe { MarksRef::new(new.cast()) }));
    }

    /// Moves the memory of all marks to `detached`.
    ///
    /// # Safety
    ///
    /// No segment refers to any marks any longer.
    pub(super) unsafe fn detach(&mut self, detached: &mut Vec<DetachedChunk>) {
        // SAFETY: by the caller's promise.
        unsafe { self.cells.detach(detached) }
    }

    /// Asserts that the segment at `prefix` has marks exactly if they are enabled, unless it still awaits its
    /// update.
    pub(super) fn check_segment(&self, prefix: u32, has_marks: bool) {
        assert!(
            prefix >= self.done || has_marks == self.is_on,
            "the segments up to `done` have marks exactly if marks are on"
        );
    }

    /// Asserts the invariants. `marked`: the number of segments with marks.
    pub(super) fn check(&self, marked: usize) {
        self.cells.check();
        assert_eq!(
            self.cells.used_bytes(),
            marked * size_of::<Marks>(),
            "each segment has its own marks"
        );
        assert!(
            self.tells != NewKeys::Unnamed || self.new_keys.is_empty(),
            "new keys are queued only for a policy that takes them"
        );
    }
}

/// Selects the entries that the store queues so that the eviction policy can register them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewKeys {
    /// The store queues no entries.
    Unnamed,
    /// All inserted entries.
    Inserted,
    /// Entries that get their first expire time.
    WithTtl,
    /// Entries that become movable: they are inserted, grow, or get their body back.
    Movable,
}

impl NewKeys {
    /// The entries that the policy tracks; `None` if it tracks none.
    #[inline]
    const fn among(self) -> Option<Among> {
        match self {
            Self::Unnamed => None,
            Self::Inserted => Some(Among::All),
            Self::WithTtl => Some(Among::WithTtl),
            Self::Movable => Some(Among::Movable),
        }
    }
}

/// Takes the oldest locator of `queue`, and returns the memory that a burst has allocated.
fn take_oldest(queue: &mut VecDeque<Locator>) -> Option<Locator> {
    let first = queue.pop_front();
    if queue.is_empty() && queue.capacity() > NEWCOMERS_KEPT {
        *queue = VecDeque::new();
    }
    first
}

impl<T> Table<T> {
    /// Whether entries should have eviction marks. Just after they are enabled, some segments do not have them yet.
    #[inline]
    pub(crate) fn has_marks(&self) -> bool {
        self.marking.is_on
    }

    /// Adds an entry to the queue of new entries, if the policy needs entries of this kind.
    #[inline]
    pub(crate) fn note_new_key(&mut self, kind: NewKeys, locator: Locator) {
        if self.marking.tells == kind {
            self.marking.new_keys.push_back(locator);
        }
    }

    /// Queues the entry at `locator` as new, if there is one of the kind that is queued. A policy tracks only one of the
    /// keys that share a locator, so it must learn of the next when one leaves.
    #[inline]
    pub(crate) fn requeue_at(&mut self, locator: Locator) {
        let Some(among) = self.marking.tells.among() else {
            return;
        };
        if self.find_pos(locator, among).is_some() {
            self.marking.new_keys.push_back(locator);
        }
    }

    /// Queues the departure of the record `id`, which is about to be removed, if the policy tracks it.
    #[inline]
    pub(crate) fn note_removal(&mut self, id: EntryId, locator: Locator) {
        if self.marking.departures.is_some()
            && let Some(among) = self.marking.tells.among()
            && self.is_among(id, among)
        {
            self.queue_departure(locator);
        }
    }

    /// Notes that an entry stays in the table, but is no longer of this kind.
    pub(crate) fn note_departure(&mut self, kind: NewKeys, locator: Locator) {
        if self.marking.tells == kind {
            self.queue_departure(locator);
            self.requeue_at(locator);
        }
    }

    /// See [`Store::renew_at`](crate::Store::renew_at).
    pub(crate) fn renew_at(&mut self, locator: Locator) {
        self.note_departure(self.marking.tells, locator);
    }

    fn queue_departure(&mut self, locator: Locator) {
        if let Some(departures) = &mut self.marking.departures {
            departures.push_back(locator);
        }
    }

    /// See [`Store::queue_departures`](crate::Store::queue_departures).
    pub(crate) fn queue_departures(&mut self) {
        self.marking.departures.get_or_insert_default();
    }

    /// See [`Store::take_departure`](crate::Store::take_departure).
    #[inline]
    pub(crate) fn take_departure(&mut self) -> Option<Locator> {
        take_oldest(self.marking.departures.as_mut()?)
    }

    /// See [`Store::set_marks`](crate::Store::set_marks).
    pub(crate) fn set_marks(&mut self, wanted: bool, new_keys: NewKeys) {
        self.marking.tells = new_keys;
        self.marking.new_keys = VecDeque::new();
        self.marking.departures = None;
        self.marking.is_on = wanted;
        self.marking.done = 0;
    }

    /// After a change of eviction policy, allocates or frees the marks of each segment, and calls
    /// `visit` for its entries. Continues where the last call stopped, until `steps` are used up.
    /// Returns whether all segments are done. See
    /// [`Store::update_marks`](crate::Store::update_marks).
    pub(crate) fn update_marks(
        &mut self,
        steps: &mut u32,
        visit: &mut dyn FnMut(Locator, EntryRef<'_, T>),
    ) -> bool {
        while self.marking.done < PREFIX_END
            && let Some((segment, end)) = self.directory.at(self.marking.done)
        {
            if *steps == 0 {
                return false;
            }

            let pointer = NonNull::from(segment);
            // SAFETY: the directory named this segment; marks change neither it nor the directory.
            let segment = unsafe { pointer.as_ref() };
            match (self.marking.is_on, segment.marks()) {
                (true, None) => {
                    segment.set_marks(Some(self.marking.allocate()));
                }
                (false, Some(marks)) => {
                    segment.set_marks(None);
                    // SAFETY: only this segment referred to them, and no longer does.
                    unsafe { self.marking.give(marks) }
                }
                _ => {}
            }

            segment.each(|pos| {
                *steps = steps.saturating_sub(1);
                visit(segment.locator(pos), self.entry_ref(segment, pos));
            });
            *steps = steps.saturating_sub(1);
            self.marking.done = end;
        }

        self.marking.done = PREFIX_END;
        true
    }

    /// Replaces each access clock by `aged(clock)`, segment by segment, starting at `prefix`. Returns the prefix for
    /// the next call; 0 is both the start and the end. Each segment uses up one of `steps`.
    pub fn age(&self, prefix: u32, steps: &mut u32, aged: &dyn Fn(u16) -> u16) -> u32 {
        let mut prefix = prefix % PREFIX_END;
        while *steps > 0
            && let Some((segment, end)) = self.directory.at(prefix)
        {
            *steps -= 1;
            segment.each(|pos| {
                let clock = segment.access_clock(pos);
                let aged_clock = aged(clock.get());
                if aged_clock != clock.get() {
                    clock.set(aged_clock);
                }
            });
            prefix = end % PREFIX_END;
            if prefix == 0 {
                return 0;
            }
        }

        if self.directory.segments() == 0 {
            0
        } else {
            prefix
        }
    }

    /// The number of segments of the table.
    pub fn segments(&self) -> usize {
        self.directory.segments()
    }

    /// See [`Store::take_new_key`](crate::Store::take_new_key).
    pub(crate) fn take_new_key(&mut self) -> Option<Locator> {
        take_oldest(&mut self.marking.new_keys)
    }

    /// The length of the queue of new entries.
    #[inline]
    pub fn new_keys(&self) -> usize {
        self.marking.new_keys.len()
    }

    /// Whether the queue of new entries or that of departures has any.
    #[inline]
    pub fn has_queued_keys(&self) -> bool {
        let departures = self.marking.departures.as_ref();
        self.new_keys() > 0 || departures.is_some_and(|queue| !queue.is_empty())
    }

    /// Whether [`Store::update_marks`](crate::Store::update_marks) has yet to finish.
    #[inline]
    pub const fn has_marks_to_update(&self) -> bool {
        self.marking.done < PREFIX_END
    }
}
