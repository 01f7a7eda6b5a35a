//! The expiry (TTL) index: finds expired entries, the entry that expires next, and random ones.
//!
//! The index is a queue of locators, ordered by expire time. To keep changes cheap, it may have outdated items.
//! Extending a TTL leaves the key's item where it is; shortening it adds a second item; removing a key leaves
//! its items in the queue. An item can therefore be due too early, but never too late. When an item is due, the
//! index reads the record, and queues the item again if the real expire time is later.
//! Outdated items are removed in small steps (`expire_time_queues`). A rebuild moves every key to a new queue once. A bit
//! beside the expire time in the record says to which of the two queues the key belongs.
//! Invariants: 1. each record with a TTL has an item at its expire time or earlier, or in `prefetched`. 2. When
//! no rebuild is running, that bit of every record equals `mark`.
//! Cost: adding an item is a push. While a sweep or a rebuild is running, each change also checks a few items.
//! Units: expire times in unix milliseconds, below 2^63.

use std::cell::Cell;
use std::ptr::NonNull;

use crate::entry_ref::EntryRef;
use crate::expire_time_queues::{
    CLEANED_PER_CHANGE, ExpireTimeQueues, RebuildBatch, STEPS_PER_LOOKUP, Search,
};
use crate::hash::{Probe, mix, scaled};
use crate::radix_queue::{ItemPosition, Locator};
use crate::record::EXPIRE_TIME_MARK;
use crate::slab::EntryId;
use crate::table::{Among, NewKeys, Position, Table};

/// How many expired items are taken from the queue together, so that their cache misses overlap.
const PREFETCHED_MAX: usize = 16;
/// Sampling makes up to this many draws, because some keys have no TTL, and some items of the queue are outdated.
const DRAWS: u64 = 16;
/// If at least one key in this many has a TTL, sampling draws from the table instead of the queue.
const DENSE_SHARE: usize = 2;
/// The same for a run of samples. The records of a run are prefetched, so it pays to read more of them in vain.
const RUN_SHARE: usize = 8;
/// How many random items of the queue are looked up together, so that their cache misses overlap.
const DRAWN_MAX: usize = 16;

/// The result of choosing a random entry with a TTL.
pub(crate) enum Drawn {
    Expired(Position),
    Alive,
    Nothing,
}

/// The expiry index of one store: it finds the keys that have expired.
#[derive(Debug, Default)]
pub(crate) struct ExpireTimes {
    /// Number of records with a TTL.
    count: usize,
    pub(crate) queues: ExpireTimeQueues,
    /// The value of the top bit of the stored expire time for keys in the current queue. Keys that a rebuild has not
    /// moved yet have the opposite value.
    mark: u64,
    /// Expired items that were taken from the queue, and whose records are being prefetched.
    prefetched: Vec<Locator>,
    /// Where in the current queue the last sample was found. See [`Self::drop_sample_if_outdated`].
    last_sample: Cell<Option<ItemPosition>>,
}

impl ExpireTimes {
    #[inline]
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Encodes `expire_time` for storing in a record. The top bit marks the key as being in the current expiry queue,
    /// not in the old one that a rebuild empties.
    #[inline]
    pub(crate) fn word(&self, expire_time: u64) -> u64 {
        debug_assert_eq!(
            expire_time & EXPIRE_TIME_MARK,
            0,
            "a deadline is below 2^63"
        );
        expire_time | self.mark
    }

    /// Updates the number of records with a TTL after a record was removed.
    #[inline]
    pub(crate) fn forget(&mut self, had_ttl: bool) {
        self.count -= usize::from(had_ttl);
    }

    /// Updates the index when the expire time of the record at `locator` changes. `old_word` is the expire time word that
    /// the record has now. Returns the new word, which the caller must write to the record.
    #[inline]
    pub(crate) fn note_change<T>(
        &mut self,
        table: &mut Table<T>,
        locator: Locator,
        old_word: Option<u64>,
        new: Option<u64>,
    ) -> Option<u64> {
        // A word is the expire time plus a top bit (`EXPIRE_TIME_MARK`) that says which of the two
        // queues has the record. Items of removed or changed TTLs stay in the queue as outdated
        // ones.
        let word = match (old_word, new) {
            (None, None) => return None,
            (Some(_), None) => {
                self.count -= 1;
                self.limit_outdated(table);
                return None;
            }
            // The new expire time is not earlier, so the item that is already in the queue is due in time.
            (Some(word), Some(new)) if new >= word & !EXPIRE_TIME_MARK => {
                debug_assert_eq!(new & EXPIRE_TIME_MARK, 0, "a deadline is below 2^63");
                return Some(new | word & EXPIRE_TIME_MARK);
            }
            (old, Some(new)) => {
                if old.is_none() {
                    self.count += 1;
                    table.note_new_key(NewKeys::WithTtl, locator);
                }
                self.queues.present.insert(new, locator);
                self.word(new)
            }
        };

        self.limit_outdated(table);
        Some(word)
    }

    /// Removes a few outdated items, if the queue has too many.
    #[inline]
    pub(crate) fn limit_outdated<T>(&mut self, table: &mut Table<T>) {
        self.clean(table, &mut CLEANED_PER_CHANGE.clone());
    }

    /// Sweeps or rebuilds the queue for about `steps` items, if it has too many outdated ones. The call that begins a
    /// rebuild moves no key, because its caller may be about to write the former mark to a record.
    #[inline]
    fn clean<T>(&mut self, table: &mut Table<T>, steps: &mut u32) {
        debug_assert!(
            self.count <= self.queues.len() + self.prefetched.len(),
            "each record with a deadline has an item"
        );
        if self.queues.is_rebuilding() {
            if !self.queues.rebuild_waits(table) {
                self.continue_rebuild(table, steps);
            }
        } else if self.queues.sweep(table, self.count, steps) {
            self.mark ^= EXPIRE_TIME_MARK;
        }
    }

    /// Continues a running rebuild with up to `steps` items of the old queue: each record gets one item in the
    /// current queue.
    fn continue_rebuild<T>(&mut self, table: &mut Table<T>, steps: &mut u32) {
        let mut batch = RebuildBatch::default();
        while *steps > 0 && self.queues.is_rebuilding() {
            let locators = self.queues.take_to_rebuild(&mut batch, steps);
            table.each_of_batch_mut(locators, |table, locator, segment, pos| {
                let id = segment.slot(pos).id();
                if let Some(word) = table.record(id).expire_time_word()
                    && word & EXPIRE_TIME_MARK != self.mark
                {
                    table.record_mut(id).flip_expire_time_mark();
                    self.queues
                        .present
                        .insert(word & !EXPIRE_TIME_MARK, locator);
                }
            });
        }
    }

    /// If the record has a TTL, adds an item for it to the current queue. Also marks the record as belonging to
    /// this queue, so that the next rebuild does not lose it.
    fn add_item<T>(&mut self, table: &mut Table<T>, id: EntryId, locator: Locator) {
        let Some(word) = table.record(id).expire_time_word() else {
            return;
        };
        if word & EXPIRE_TIME_MARK != self.mark {
            table.record_mut(id).flip_expire_time_mark();
        }
        self.queues
            .present
            .insert(word & !EXPIRE_TIME_MARK, locator);
    }

    /// Finds the next entry whose expire time is `now_ms` or earlier. Its item leaves the queue, so the caller must
    /// remove the entry.
    pub(crate) fn next_due<T>(
        &mut self,
        table: &mut Table<T>,
        now_ms: u64,
        steps: &mut u32,
    ) -> Search {
        loop {
            if *steps == 0 {
                return Search::OutOfSteps;
            }
            if self.prefetched.is_empty() {
                self.prefetch_due(table, now_ms, steps);
            }

            let Some(locator) = self.prefetched.pop() else {
                if *steps == 0 {
                    return Search::OutOfSteps;
                }
                // Nothing is due. Spend the remaining steps on dropping outdated items from the
                // queue.
                self.clean(table, steps);
                return Search::Nothing;
            };

            *steps = steps.saturating_sub(STEPS_PER_LOOKUP);
            if let Some(position) = self.due_at(table, locator, now_ms) {
                return Search::Found(position);
            }
        }
    }

    /// Finds an entry at `locator` that has expired at `now_ms`. All other entries with this locator are queued
    /// again.
    fn due_at<T>(
        &mut self,
        table: &mut Table<T>,
        locator: Locator,
        now_ms: u64,
    ) -> Option<Position> {
        let mut due = None;
        table.each_located_mut(locator, |table, segment, pos| {
            let id = segment.slot(pos).id();
            match table.record(id).expire_time() {
                Some(expire_time) if expire_time <= now_ms && due.is_none() => {
                    due = Some((NonNull::from(segment), pos));
                }
                _ => self.add_item(table, id, locator),
            }
        });
        due
    }

    /// Puts the prefetched items back into the queue.
    fn return_prefetched<T>(&mut self, table: &mut Table<T>) {
        for locator in std::mem::take(&mut self.prefetched) {
            table.each_located_mut(locator, |table, segment, pos| {
                self.add_item(table, segment.slot(pos).id(), locator);
            });
        }
    }

    /// Takes the next expired items from the queue and prefetches their buckets and records.
    fn prefetch_due<T>(&mut self, table: &Table<T>, now_ms: u64, steps: &mut u32) {
        while self.prefetched.len() < PREFETCHED_MAX
            && let Some(locator) = self.queues.take_due(now_ms, steps)
        {
            table.prefetch_home_of(locator);
            self.prefetched.push(locator);
        }
        for &locator in &self.prefetched {
            table.each_located(locator, |segment, pos| table.prefetch_at(segment, pos));
        }
    }

    /// The entry with the nearest expire time; `None` if no entry has one, or `steps` is used up.
    pub(crate) fn nearest_entry<'a, T>(
        &mut self,
        table: &'a mut Table<T>,
        steps: &mut u32,
    ) -> Option<EntryRef<'a, T>> {
        self.return_prefetched(table);
        self.continue_rebuild(table, steps);
        loop {
            let (bound, locator) = self.queues.present.next(u64::MAX, steps)?;
            if let Some((segment, pos)) = self.due_at(table, locator, bound) {
                self.queues.present.insert(bound, locator);
                // SAFETY: the directory named this segment, and nothing has changed since.
                return Some(table.entry_ref(unsafe { segment.as_ref() }, pos));
            }
        }
    }

    /// The number of items that have expired at `now_ms`, roughly.
    pub(crate) fn due_len(&self, now_ms: u64) -> usize {
        self.prefetched.len()
            + self.queues.old.due_len(now_ms)
            + self.queues.present.due_len(now_ms)
    }

    /// A lower bound of all expire times; `None` if there are no items.
    #[inline]
    pub(crate) fn lower_bound(&self) -> Option<u64> {
        if !self.prefetched.is_empty() {
            return Some(0);
        }
        self.queues.lower_bound()
    }

    /// Like [`Self::lower_bound`], but reads the exact expire times of the prefetched entries from their records.
    pub(crate) fn estimate_earliest<T>(&self, table: &Table<T>) -> Option<u64> {
        let expire_time_at = |locator: &Locator| with_ttl_at(table, *locator)?.expire_time();
        let prefetched = self.prefetched.iter().filter_map(expire_time_at);
        prefetched.chain(self.queues.lower_bound()).min()
    }

    /// A random entry with a TTL. `None` if there is none, or if all tried items are outdated.
    pub(crate) fn sample<'a, T>(
        &self,
        table: &'a Table<T>,
        random: u64,
    ) -> Option<EntryRef<'a, T>> {
        if self.count == 0 {
            return None;
        }

        // The table has each key once, while the queue can have several items for a key that was deleted and written
        // again. So the table is better, as long as a draw is likely to find a key with a TTL.
        if self.count >= table.len() / DENSE_SHARE {
            let entries = (1..=DRAWS).filter_map(|draw| table.sample(mix(random, DRAWS + draw)));
            for entry in entries {
                if entry.expire_time().is_some() {
                    return Some(entry);
                }
            }
        }

        (1..=DRAWS).find_map(|draw| with_ttl_at(table, self.sample_item(mix(random, draw))?))
    }

    /// How many adjacent entries of the table have `count` entries with a TTL among them, on average. `None` if so few
    /// entries have a TTL that the queue is cheaper.
    #[inline]
    fn run_len<T>(&self, table: &Table<T>, count: usize) -> Option<usize> {
        let is_dense = self.count > 0 && self.count >= table.len() / RUN_SHARE;
        is_dense.then(|| count.saturating_mul(table.len()).div_ceil(self.count))
    }

    /// Calls `visit` for `count` random entries with a TTL on average, and possibly for none.
    pub(crate) fn sample_run<T>(
        &self,
        table: &Table<T>,
        random: u64,
        count: usize,
        visit: &mut dyn FnMut(Locator, EntryRef<'_, T>),
    ) {
        if let Some(len) = self.run_len(table, count) {
            // If all entries have a TTL, their records need not be read.
            let is_every_entry = self.count == table.len();
            table.sample_window(random, len, |segment, pos| {
                let entry = table.entry_ref(segment, pos);
                if is_every_entry || entry.expire_time().is_some() {
                    visit(segment.locator(pos), entry);
                }
            });
        } else if self.count > 0 {
            self.sample_queue(table, random, count, visit);
        }
    }

    /// See [`Store::prefetch_runs_with_ttl`](crate::Store::prefetch_runs_with_ttl).
    pub(crate) fn prefetch_runs<T>(&self, table: &Table<T>, soon: u64, later: u64, count: usize) {
        let Some(len) = self.run_len(table, count) else {
            return;
        };
        table.prefetch_run_marks(soon);
        if self.count < table.len() {
            table.sample_window(soon, len, |segment, pos| table.prefetch_at(segment, pos));
        }
        table.prefetch_run(later);
    }

    /// Like [`Self::sample_run`], with entries from random items of the queue.
    fn sample_queue<T>(
        &self,
        table: &Table<T>,
        random: u64,
        count: usize,
        visit: &mut dyn FnMut(Locator, EntryRef<'_, T>),
    ) {
        // Draw more items than samples are wanted, because some are outdated.
        let items = self.queues.len() + self.prefetched.len();
        let draws = count.saturating_mul(items).div_ceil(self.count) as u64;
        let draws = draws.min(DRAWS.saturating_mul(count as u64));
        let mut locators = (1..=draws).filter_map(|draw| self.sample_item(mix(random, draw)));

        loop {
            let mut drawn = [None; DRAWN_MAX];
            for slot in &mut drawn {
                let Some(locator) = locators.next() else {
                    break;
                };
                table.prefetch_bucket_of(Probe::of_locator(locator));
                *slot = Some(locator);
            }
            for &locator in drawn.iter().flatten() {
                table.prefetch_record_of(Probe::of_locator(locator));
            }
            for &locator in drawn.iter().flatten() {
                if let Some(entry) = table.find_at(locator, Among::WithTtl) {
                    visit(locator, entry);
                }
            }

            if drawn[DRAWN_MAX - 1].is_none() {
                return;
            }
        }
    }

    /// Removes the item of the last sample, if its key is gone. Call it after an eviction: a popular key soon comes back,
    /// and would be drawn more often than others if its old items were still there.
    pub(crate) fn drop_sample_if_outdated<T>(&mut self, table: &Table<T>) {
        if let Some(position) = self.last_sample.take()
            && let Some(locator) = self.queues.present.item_at(position)
            && with_ttl_at(table, locator).is_none()
        {
            self.queues.present.take_at(position);
        }
    }

    fn sample_item(&self, random: u64) -> Option<Locator> {
        let items = self.queues.len() + self.prefetched.len();
        let nth = scaled(random, items);
        if nth < self.prefetched.len() {
            self.prefetched.get(nth).copied()
        } else if nth - self.prefetched.len() < self.queues.present.len() {
            let position = self.queues.present.draw(random << 20)?;
            self.last_sample.set(Some(position));
            self.queues.present.item_at(position)
        } else {
            self.queues.old.sample(random << 20)
        }
    }

    /// Chooses a random entry with a TTL. If it has expired, its item leaves the queue, so the caller must
    /// remove the entry.
    pub(crate) fn draw<T>(&mut self, table: &mut Table<T>, random: u64, now_ms: u64) -> Drawn {
        self.return_prefetched(table);
        // The loop ends, because each further round removes an outdated item.
        for draw in 1.. {
            self.continue_rebuild(table, &mut CLEANED_PER_CHANGE.clone());
            let Some(locator) = self.queues.present.take_sample(mix(random, draw)) else {
                if !self.queues.is_rebuilding() {
                    break;
                }
                continue;
            };

            if let Some(position) = self.due_at(table, locator, now_ms) {
                return Drawn::Expired(position);
            }
            // `due_at` has put the entry back into the queue.
            if with_ttl_at(table, locator).is_some() {
                return Drawn::Alive;
            }
        }
        Drawn::Nothing
    }

    /// Asserts the invariants. Cost: a pass over all items and records.
    pub(crate) fn check<T>(&self, table: &Table<T>) {
        let mut earliest = self.queues.check();
        earliest.extend(self.prefetched.iter().map(|&locator| (locator, 0)));

        let mut count = 0;
        table.each_pos(|segment, pos| {
            let Some(word) = table.record(segment.slot(pos).id()).expire_time_word() else {
                return;
            };
            count += 1;
            let bound = earliest.get(&segment.locator(pos));
            assert!(
                bound.is_some_and(|bound| *bound <= word & !EXPIRE_TIME_MARK),
                "a record has an item that comes early enough"
            );
            assert!(
                word & EXPIRE_TIME_MARK == self.mark || self.queues.is_rebuilding(),
                "the record belongs to the present queue"
            );
        });
        assert_eq!(count, self.count, "the number of deadlines");
    }
}

/// Finds an entry that has a TTL among the entries with this locator.
fn with_ttl_at<T>(table: &Table<T>, locator: Locator) -> Option<EntryRef<'_, T>> {
    let mut found = None;
    table.each_located(locator, |segment, pos| {
        let entry = table.entry_ref(segment, pos);
        found = found.or(entry.expire_time().map(|_| entry));
    });
    found
}
