//! The suite accepts a policy that is written straight from a textbook, with the collections of the standard library.

use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory, Touch, Victim,
};
use std::collections::{BTreeMap, HashMap};

/// CLOCK as a queue in the order of arrival.
#[derive(Default)]
struct Clock {
    queue: BTreeMap<u64, Locator>,
    /// The position of each key in the queue, and its reference bit.
    keys: HashMap<Locator, (u64, bool)>,
    arrivals: u64,
}

impl Clock {
    fn push(&mut self, key: Locator) {
        self.remove(key);
        self.arrivals += 1;
        self.queue.insert(self.arrivals, key);
        self.keys.insert(key, (self.arrivals, false));
    }
}

impl EvictionPolicy for Clock {
    fn enter(&mut self, new: Candidate) -> u16 {
        self.push(new.key);
        0
    }

    fn hit(&mut self, key: Locator) {
        if let Some((_, is_referenced)) = self.keys.get_mut(&key) {
            *is_referenced = true;
        }
    }

    fn remove(&mut self, key: Locator) {
        if let Some((position, _)) = self.keys.remove(&key) {
            self.queue.remove(&position);
        }
    }

    fn pick(&mut self, _keys: &mut dyn Candidates, _steps: &mut u32) -> Pick {
        while let Some((_, key)) = self.queue.pop_first() {
            match self.keys.remove(&key) {
                Some((_, true)) => self.push(key),
                _ => return Pick::Victim(Victim { key, rank: 0 }),
            }
        }
        Pick::Nothing
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            residents: self.keys.len() * 80,
            ..PolicyMemory::default()
        }
    }
}

const CLOCK: PolicyEntry = PolicyEntry::new("textbook-clock", |_| Box::new(Clock::default()))
    .touch(Touch::Call)
    .removes();

crate::eviction_policy!(clock: CLOCK);

#[test]
#[should_panic(expected = "the limit is 131072")]
fn without_notice_of_deletions_it_fails_and_is_told_the_limit() {
    let mut entry = CLOCK;
    entry.removes = false;
    super::cases::memory_stays_limited_while_keys_come_and_go(entry);
}
