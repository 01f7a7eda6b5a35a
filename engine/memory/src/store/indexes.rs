//! Finds entries by expire time, by the earliest expiry of their elements, or by a group such as a hash slot.

use super::{EntryMut, Store};
use crate::entry_ref::EntryRef;
use crate::expire_time_queues::Search;
use crate::expire_times::Drawn;
use crate::groups::Groups;
use crate::hash::Probe;
use crate::inner_expire_times::Earliest;
use crate::radix_queue::Locator;

/// The result of [`Store::remove_due`].
#[derive(Debug)]
pub enum Due<T> {
    /// An expired entry was removed. This is its object, if it had one.
    Removed(Option<Box<T>>),
    /// No entry has expired.
    Nothing,
    /// The work budget `steps` ran out before an expired entry was found.
    OutOfSteps,
}

/// The result of [`Store::draw_due`].
#[derive(Debug)]
pub enum Draw<T> {
    /// The random entry had expired and was removed. This is its object, if it had one.
    Removed(Option<Box<T>>),
    /// The random entry has not expired.
    Alive,
    /// No entry has a TTL.
    Nothing,
}

/// The result of [`Store::due_inside`].
#[derive(Debug)]
pub enum DueInside<'a, T> {
    /// An element of this entry's value has expired. The caller removes it, and reports the value's next expire time.
    Found(EntryMut<'a, T>),
    /// Nothing has expired in any entry, or the search must wait for a capture.
    Nothing,
    /// The work budget `steps` ran out before an expired element was found.
    OutOfSteps,
}

impl<T> Store<T> {
    /// Number of records with a TTL.
    #[inline]
    pub fn with_ttl(&self) -> usize {
        self.expire_times.count()
    }

    /// Bytes of the expiry indexes.
    pub fn expire_times_memory(&self) -> usize {
        self.expire_times.queues.memory() + self.inner_expire_times.queues.memory()
    }

    /// Removes one entry whose expire time is `now_ms` or earlier, after calling `seen` with it. Entries are removed
    /// roughly in the order of their expire times.
    ///
    /// `steps` is the work budget: checking an entry costs 16, and moving an item in the queue costs one.
    pub fn remove_due(
        &mut self,
        now_ms: u64,
        steps: &mut u32,
        seen: &mut dyn FnMut(EntryRef<'_, T>),
    ) -> Due<T> {
        match self.expire_times.next_due(&mut self.table, now_ms, steps) {
            Search::Found(position) => Due::Removed(self.visit_and_remove(position, seen)),
            Search::Nothing => Due::Nothing,
            Search::OutOfSteps => Due::OutOfSteps,
        }
    }

    /// Chooses a random entry with a TTL, nearly uniformly distributed. Removes it if it has expired at
    /// `now_ms`, after calling `seen` with it.
    pub fn draw_due(
        &mut self,
        random: u64,
        now_ms: u64,
        seen: &mut dyn FnMut(EntryRef<'_, T>),
    ) -> Draw<T> {
        match self.expire_times.draw(&mut self.table, random, now_ms) {
            Drawn::Expired(position) => Draw::Removed(self.visit_and_remove(position, seen)),
            Drawn::Alive => Draw::Alive,
            Drawn::Nothing => Draw::Nothing,
        }
    }

    /// The entry with the nearest expire time; `None` if no entry has one, or `steps` is used up.
    pub fn nearest_expire_time(&mut self, steps: &mut u32) -> Option<EntryRef<'_, T>> {
        self.expire_times.nearest_entry(&mut self.table, steps)
    }

    /// An estimate of how many entries have expired at `now_ms`. It may include outdated items of the queue.
    pub fn due_len(&self, now_ms: u64) -> usize {
        self.expire_times.due_len(now_ms)
    }

    /// A lower bound of all expire times; `None` if the queue is empty.
    pub fn expire_times_from(&self) -> Option<u64> {
        self.expire_times.lower_bound()
    }

    /// The approximate earliest expire time, for statistics. Unlike [`Self::expire_times_from`], it reads the real
    /// expire times of the entries that are about to be removed.
    pub fn earliest_expire_time(&self) -> Option<u64> {
        self.expire_times.estimate_earliest(&self.table)
    }

    /// A random entry with a TTL, nearly uniformly distributed. `None` if there is none, and in rare cases when
    /// every attempt hits an outdated item of the queue.
    pub fn sample_with_ttl(&self, random: u64) -> Option<EntryRef<'_, T>> {
        self.expire_times.sample(&self.table, random)
    }

    /// Calls `visit` for `count` random entries with a TTL on average, and possibly for none. That is several times as
    /// fast as single samples. If many entries have a TTL, the samples are neighbours in the table.
    pub fn sample_run_with_ttl(
        &self,
        random: u64,
        count: usize,
        visit: &mut dyn FnMut(Locator, EntryRef<'_, T>),
    ) {
        self.expire_times
            .sample_run(&self.table, random, count, visit);
    }

    /// Prefetches for two later calls of [`Self::sample_run_with_ttl`]: the records for the random number `soon`, and
    /// the buckets for `later`.
    pub fn prefetch_runs_with_ttl(&self, soon: u64, later: u64, count: usize) {
        self.expire_times
            .prefetch_runs(&self.table, soon, later, count);
    }

    /// The number of entries whose tag says that elements of their value have TTLs.
    #[must_use]
    pub const fn with_ttls_inside(&self) -> usize {
        self.inner_expire_times.entries()
    }

    /// The number of entries with [`COUNTED_TAG`](crate::COUNTED_TAG), also cold ones.
    #[must_use]
    pub const fn with_counted_tag(&self) -> usize {
        self.inner_expire_times.counted
    }

    /// The next entry with an element that has expired at `now_ms`, roughly in the order of the expire times. If that entry is huge
    /// and the running capture needs it, it becomes [awaited](Self::await_capture). While one is, nothing is found and no step is used.
    ///
    /// `steps` is the work budget: checking an entry costs 16, and moving an item in the queue costs one.
    pub fn due_inside(
        &mut self,
        now_ms: u64,
        steps: &mut u32,
        earliest: Earliest<T>,
    ) -> DueInside<'_, T> {
        if self.awaited_records() > 0 {
            return DueInside::Nothing;
        }

        let index = &mut self.inner_expire_times;
        match index.next_due(&mut self.table, now_ms, steps, earliest) {
            Search::Found((segment, pos)) => {
                // SAFETY: the directory named this segment, and nothing has changed since.
                let found = unsafe { segment.as_ref() };
                let probe = Probe::of_locator(found.locator(pos));
                let entry = self.table.entry_ref(found, pos);
                if self.captures.await_if_huge(&self.table, probe, entry) {
                    let at = earliest(entry).unwrap_or(now_ms);
                    index.add_item(&mut self.table, found, pos, at);
                    return DueInside::Nothing;
                }

                self.before_change_at(found, pos);
                // SAFETY: as above; a capture only reads records.
                DueInside::Found(unsafe { EntryMut::new(self, segment, pos) })
            }
            Search::Nothing => DueInside::Nothing,
            Search::OutOfSteps => DueInside::OutOfSteps,
        }
    }

    /// A lower bound of all expire times inside entries; `None` if no entry has one.
    #[must_use]
    pub fn inner_expire_times_from(&self) -> Option<u64> {
        self.inner_expire_times.queues.lower_bound()
    }

    /// Whether any entry has a TTL inside its value. Cost: scans the queue up to the first item that is not
    /// outdated, so the whole queue if the answer is false.
    #[must_use]
    pub fn has_ttls_inside(&self, earliest: Earliest<T>) -> bool {
        self.inner_expire_times.has_any(&self.table, earliest)
    }

    /// Asserts that each entry with a TTL inside its value is queued for that time or earlier. Cost: a pass
    /// over all entries.
    ///
    /// # Panics
    /// When the invariant is broken.
    pub fn check_inside(&self, earliest: Earliest<T>) {
        self.inner_expire_times.check(&self.table, earliest);
    }

    /// Enables the index of entries by group. The store must be empty.
    ///
    /// `group_of` returns the group of a key, below [`GROUPS`](crate::GROUPS). The hash of each key must contain the
    /// same group; see [`hash_with_group`](crate::hash_with_group).
    pub fn index_groups(&mut self, group_of: fn(&[u8]) -> u16) {
        debug_assert!(self.is_empty(), "the index would not have these entries");
        self.groups = Some(Groups::new(group_of));
    }

    /// The number of entries in a group. Always 0 without [`Self::index_groups`].
    pub fn group_len(&self, group: u16) -> usize {
        self.groups.as_ref().map_or(0, |groups| groups.len(group))
    }

    /// Bytes of the index by group.
    pub fn groups_memory(&self) -> usize {
        self.groups.as_ref().map_or(0, Groups::memory)
    }

    /// Calls `visit` for up to about `most` entries of a group, and returns the cursor for the next call; 0 at the
    /// end. A call visits at most 128 entries, and may visit none although the scan is not finished.
    ///
    /// `cursor`: 0 to start, then the result of the last call. Any other number is harmless. Every entry that is in
    /// the store from the first call to the last is visited exactly once.
    pub fn scan_group(
        &self,
        group: u16,
        cursor: u64,
        most: usize,
        visit: &mut dyn FnMut(EntryRef<'_, T>),
    ) -> u64 {
        let Some(groups) = &self.groups else { return 0 };
        groups.scan(&self.table, group, cursor, most, visit)
    }
}
