//! SIEVE: one queue and a hand that moves from the oldest key to the newest, again and again. The hand skips
//! keys that were used since its last visit, and evicts the first key that was not.
//!
//! Two queues hold the keys: those before the hand, where new keys are added, and those it has passed.
//! Weakness: if all old keys are used now and then, new keys are evicted before they can prove useful.
//!
//! Source: Zhang, Yang, Yue, Vigfusson and Rashmi, "SIEVE is Simpler than LRU", NSDI 2024.

use super::kit::{self, Queues};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Pick, PolicyEntry, PolicyMemory,
};

pub(super) const ENTRY: PolicyEntry = PolicyEntry::new("sieve", |_| Box::new(Sieve::default()))
    .touch(SieveQueues::TOUCH)
    .enters();

/// The keys ahead of the hand.
const AHEAD: usize = 0;
/// The keys that the hand has spared in this round.
const PASSED: usize = 1;

type SieveQueues = Queues<2, 1>;

#[derive(Default)]
struct Sieve {
    queues: SieveQueues,
}

impl EvictionPolicy for Sieve {
    fn enter(&mut self, new: Candidate) -> u16 {
        self.queues.enter(AHEAD, &new)
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while kit::take_step(steps) {
            if self.queues.len(AHEAD) == 0 {
                if self.queues.len(PASSED) == 0 {
                    return kit::any_key(keys, steps);
                }
                self.queues.swap(AHEAD, PASSED);
                continue;
            }

            let Some(key) = self.queues.pop(AHEAD, keys) else {
                continue;
            };
            if self.queues.hits(&key) == 0 {
                // If this was the newest key, the hand restarts at the oldest. Swap the queues now: otherwise
                // a key that is created meanwhile would be checked first.
                if self.queues.len(AHEAD) == 0 {
                    self.queues.swap(AHEAD, PASSED);
                }
                return Pick::Victim(kit::victim(&key));
            }

            // The key was used since the hand last passed it, so it stays for another round.
            self.queues.set_hits(keys, &key, 0);
            self.queues.push(PASSED, &key);
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        self.queues.tidy(keys, steps);
    }

    fn memory(&self) -> PolicyMemory {
        self.queues.memory()
    }
}
