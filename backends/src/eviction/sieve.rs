//! SIEVE: one queue and a hand that moves from the oldest key to the newest, again and again. The hand skips
//! keys that were used since its last visit, and evicts the first key that was not.
//!
//! Two queues hold the keys: those before the hand, where new keys are added, and those it has passed.
//! Weakness: if all old keys are used now and then, new keys are evicted before they can prove useful.

use super::queue::{self, QueueEntry};
use super::sized_queue::{self, Serial};
use dovetail_seam::eviction::{Candidate, Candidates, EvictionPolicy, Pick, PolicyMemory};
use std::mem;

const HIT_BITS: u32 = 1;
/// The bit in a key's eviction data (its mark) that is set when the key is used.
pub(super) const HITS: u16 = 1;

type SizedQueue = sized_queue::SizedQueue<HIT_BITS>;

/// The policy `sieve`.
#[derive(Debug, Default)]
pub(super) struct Sieve {
    before: SizedQueue,
    passed: SizedQueue,
    serial: Serial<HIT_BITS>,
    /// The index of the queue from which stale entries are being removed. The queues take turns.
    turn: usize,
}

impl Sieve {
    fn len(&self) -> usize {
        self.before.len() + self.passed.len()
    }
}

impl EvictionPolicy for Sieve {
    fn enter(&mut self, candidate: Candidate) -> u16 {
        let (serial, mark) = self.serial.next();
        self.before
            .push(QueueEntry::new(candidate.key, serial), candidate.bytes);
        mark
    }

    /// Moves the hand to the next unused key. `before` has the keys ahead of the hand, and `passed`
    /// those that it has spared in this round. Each move costs one of the budget `steps`.
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while *steps > 0 {
            *steps -= 1;
            if self.before.len() == 0 {
                mem::swap(&mut self.before, &mut self.passed);
                if self.before.len() == 0 {
                    return sized_queue::any_key(keys, steps);
                }
                continue;
            }

            let Some((entry, candidate)) = self.before.pop(keys) else {
                continue;
            };
            if candidate.mark & HITS == 0 {
                // The scan has evicted the newest key, so it restarts at the oldest. Swap the queues now: otherwise
                // a key that is created meanwhile would be checked first.
                if self.before.len() == 0 {
                    mem::swap(&mut self.before, &mut self.passed);
                }
                return Pick::Victim(sized_queue::victim(&candidate));
            }

            // The key was used since the hand last passed it, so it stays for another round.
            keys.set_mark(candidate.key, candidate.mark & !HITS);
            self.passed.push(entry, candidate.bytes);
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        if queue::needs_compaction(self.len(), keys.count()) {
            let parts = [&mut self.before, &mut self.passed];
            sized_queue::compact_in_turn(parts, &mut self.turn, keys, steps);
        }
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            residents: self.before.queue.memory() + self.passed.queue.memory(),
            ..PolicyMemory::default()
        }
    }
}
