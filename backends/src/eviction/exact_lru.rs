//! The policy `exact-lru`: evicts the least recently used key, without sampling.
//!
//! The queue is ordered by the time of last use, as it was when the entry was queued. A hit changes only the
//! key's clock, not the queue. When an entry comes up and its key was used since, the entry is queued again
//! with the new time.
//!
//! The oldest entries leave the queue in sorted runs. That saves most of the queue's work, and tells which keys to
//! prefetch.

use super::kit::{self, PREFETCH_LATER, PREFETCH_SOON};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory, RadixQueue,
    Touch, Victim,
};
use std::collections::HashSet;
use std::mem;

/// Keys can enter with old times, for example from `RESTORE`. At this length, inserting them into the run gets too slow.
const RUN_MAX: usize = 512;
/// The intended number of keys in each of the hash tables in [`ExactLru::seen`].
const TABLE_KEYS: usize = 1024;
/// The maximum number of tables in `seen`.
const TABLES_MAX: usize = 1 << 14;

pub(super) const ENTRY: PolicyEntry =
    PolicyEntry::new("exact-lru", |_| Box::new(ExactLru::default()))
        .touch(Touch::FineClock)
        .enters();

#[derive(Debug, Default)]
struct ExactLru {
    /// The oldest entries with their times, the oldest last. No entry in `queue` is older than any of them.
    run: Vec<(u64, Locator)>,
    queue: RadixQueue,
    /// Entries that the running compaction has not checked yet.
    to_compact: RadixQueue,
    /// A time of last use that is not above that of any entry in `to_compact`.
    floor: u64,
    /// The keys that the running compaction has met, to drop duplicates: a key that was deleted and created again
    /// has several queue entries. The set is split into many small tables by the key's locator, so that growing or
    /// freeing a table never takes long.
    seen: Vec<HashSet<Locator>>,
    /// The sum of the capacities of the tables in `seen`.
    seen_capacity: usize,
}

impl ExactLru {
    /// Adds an entry for a key that was last used at `clock`.
    #[inline]
    fn insert(&mut self, clock: u64, key: Locator) {
        if self.run.first().is_none_or(|&(newest, _)| clock >= newest) {
            self.queue.insert(clock, key);
            return;
        }

        let index = self.run.partition_point(|&(other, _)| other >= clock);
        self.run.insert(index, (clock, key));
        if self.run.len() == RUN_MAX {
            self.dissolve_run();
        }
    }

    /// Gives the entries of the run back to the queue.
    #[cold]
    fn dissolve_run(&mut self) {
        for (clock, key) in mem::take(&mut self.run).into_iter().rev() {
            self.queue.insert(clock, key);
        }
    }

    /// Removes the oldest entry. `None` if there is none, or `steps` are used up.
    fn pop(&mut self, keys: &dyn Candidates, steps: &mut u32) -> Option<(u64, Locator)> {
        // A compaction uses up all steps until it ends, so it never finds a run.
        if self.run.is_empty() && *steps > 0 {
            self.queue.next_run(&mut self.run, steps);
        }
        if self.run.is_empty() || !kit::take_step(steps) {
            return None;
        }

        let oldest = self.run.pop();
        let upcoming = |index| self.run.iter().nth_back(index);
        if let (Some(soon), Some(later)) = (upcoming(PREFETCH_SOON), upcoming(PREFETCH_LATER)) {
            keys.prefetch_next(soon.1, later.1);
        }
        oldest
    }

    fn is_compacting(&self) -> bool {
        !self.to_compact.is_empty() || !self.seen.is_empty()
    }

    /// Starts a compaction: moves all queue entries to `to_compact`, where they wait to be checked.
    fn start_compaction(&mut self, keys: usize) {
        self.dissolve_run();
        let tables = (keys / TABLE_KEYS).clamp(1, TABLES_MAX);
        self.seen.resize_with(tables, HashSet::new);
        self.floor = self.queue.earliest().unwrap_or(0);
        self.to_compact = mem::take(&mut self.queue);
    }

    /// Records `key` as seen by the running compaction. Returns false if it was seen before.
    fn is_first(&mut self, key: Locator) -> bool {
        let wide = u128::from(key.bits()) * self.seen.len() as u128;
        let nth = usize::try_from(wide >> Locator::BITS).unwrap_or(0);
        let Some(table) = self.seen.get_mut(nth) else {
            return true;
        };
        let before = table.capacity();
        let is_first = table.insert(key);
        self.seen_capacity += table.capacity() - before;
        is_first
    }

    /// Continues a compaction: requeues each key by its current time of last use, and drops duplicates and deleted
    /// keys.
    fn compact(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        while *steps > 0
            && let Some(key) = self.to_compact.take_any()
        {
            *steps -= 1;
            if let Some(candidate) = keys.find(key)
                && self.is_first(key)
            {
                // Inserting below the queue's lowest clock is slow. So the first entry gets `floor`, which is below
                // all other clocks.
                let clock = if self.queue.is_empty() {
                    self.floor
                } else {
                    candidate.clock
                };
                self.queue.insert(clock, key);
            }
        }

        // Then free the tables that have found the duplicates, one in each step.
        while *steps > 0
            && self.to_compact.is_empty()
            && let Some(table) = self.seen.pop()
        {
            *steps -= 1;
            self.seen_capacity -= table.capacity();
            if self.seen.is_empty() {
                self.seen = Vec::new();
            }
        }
    }
}

impl EvictionPolicy for ExactLru {
    fn enter(&mut self, candidate: Candidate) -> u16 {
        self.insert(candidate.clock, candidate.key);
        candidate.mark
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        if self.is_compacting() {
            self.compact(keys, steps);
        }
        while let Some((clock, key)) = self.pop(keys, steps) {
            match keys.find(key) {
                Some(candidate) if candidate.clock > clock => self.insert(candidate.clock, key),
                Some(_) => {
                    return Pick::Victim(Victim { key, rank: !clock });
                }
                None => {}
            }
        }
        if *steps == 0 {
            Pick::OutOfSteps
        } else {
            kit::any_key(keys, steps)
        }
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        if !self.is_compacting() {
            if !kit::needs_compaction(self.queue.len(), keys.count()) {
                return;
            }
            self.start_compaction(keys.count());
        }
        self.compact(keys, steps);
    }

    fn memory(&self) -> PolicyMemory {
        let run = self.run.capacity() * size_of::<(u64, Locator)>();
        let seen = self.seen.capacity() * size_of::<HashSet<Locator>>()
            + self.seen_capacity * (size_of::<Locator>() + 1);
        PolicyMemory {
            residents: run + self.queue.memory() + self.to_compact.memory() + seen,
            ..PolicyMemory::default()
        }
    }
}
