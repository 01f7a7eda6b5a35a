//! The policy `exact-lru`: evicts the least recently used key, without sampling.
//!
//! The queue is ordered by the time of last use, as it was when the entry was queued. A hit changes only the
//! key's clock, not the queue. When an entry comes up and its key was used since, the entry is queued again
//! with the new time.

use super::kit;
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyMemory, RadixQueue, Victim,
};
use std::collections::HashSet;
use std::mem;

/// The intended number of keys in each of the hash tables in [`ExactLru::seen`].
const TABLE_KEYS: usize = 1024;
/// The maximum number of tables in `seen`.
const TABLES_MAX: usize = 1 << 14;

/// The policy `exact-lru`.
#[derive(Debug, Default)]
pub(super) struct ExactLru {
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
    /// Starts a compaction: moves all queue entries to `to_compact`, where they wait to be checked.
    fn start_compaction(&mut self, keys: usize) {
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
        self.queue.insert(candidate.clock, candidate.key);
        candidate.mark
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        self.compact(keys, steps);
        while let Some((clock, key)) = self.queue.next(u64::MAX, steps) {
            match keys.find(key) {
                Some(candidate) if candidate.clock > clock => {
                    self.queue.insert(candidate.clock, key);
                }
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
        let is_idle = self.to_compact.is_empty() && self.seen.is_empty();
        if is_idle && kit::needs_compaction(self.queue.len(), keys.count()) {
            self.start_compaction(keys.count());
        }
        self.compact(keys, steps);
    }

    fn memory(&self) -> PolicyMemory {
        let seen = self.seen.capacity() * size_of::<HashSet<Locator>>()
            + self.seen_capacity * (size_of::<Locator>() + 1);
        PolicyMemory {
            residents: self.queue.memory() + self.to_compact.memory() + seen,
            ..PolicyMemory::default()
        }
    }
}
