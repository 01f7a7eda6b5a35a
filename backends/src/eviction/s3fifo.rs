//! The eviction policy S3-FIFO. New keys enter a small queue, which holds a tenth of the bytes. A key that leaves it
//! with two or more hits moves to the main queue; other keys are evicted and remembered as "ghosts". A key that is
//! created again while it is remembered enters the main queue directly. A key that reaches the end of the main queue
//! is requeued once for each hit, up to three times.

use super::ghosts::Ghosts;
use super::queue::{self, QueueEntry};
use super::sized_queue::{self, Serial};
use dovetail_seam::eviction::{Candidate, Candidates, EvictionPolicy, Pick, PolicyMemory, Victim};

const HIT_BITS: u32 = 2;
/// The highest hit count that is stored with a key.
pub(super) const HITS: u16 = (1 << HIT_BITS) - 1;
/// The number of hits that a key needs to move from the small queue to the main queue.
const HITS_TO_PROMOTE: u16 = 2;
/// The small queue is full when it holds more than `1 / SMALL_SHARE` of the bytes of all keys.
const SMALL_SHARE: u64 = 10;

type SizedQueue = sized_queue::SizedQueue<HIT_BITS>;

/// The policy `s3fifo`.
#[derive(Debug, Default)]
pub(super) struct S3Fifo {
    small: SizedQueue,
    main: SizedQueue,
    ghosts: Ghosts,
    serial: Serial<HIT_BITS>,
    /// The index of the queue from which stale entries are being removed. The queues take turns.
    turn: usize,
}

impl S3Fifo {
    fn len(&self) -> usize {
        self.small.len() + self.main.len()
    }

    /// How many evicted keys ("ghosts") the policy remembers: nine tenths of the number of queued keys.
    fn span(&self) -> usize {
        self.len() - self.len() / 10
    }

    /// Promotes or evicts the first key of the small queue.
    fn step_small(&mut self, keys: &mut dyn Candidates) -> Option<Victim> {
        let (entry, candidate) = self.small.pop(keys)?;
        if SizedQueue::hits(&candidate) >= HITS_TO_PROMOTE {
            SizedQueue::clear_hits(keys, &candidate);
            self.main.push(entry, candidate.bytes);
            return None;
        }
        self.ghosts.insert(candidate.key, self.span());
        Some(sized_queue::victim(&candidate))
    }

    /// Requeues or evicts the first key of the main queue.
    fn step_main(&mut self, keys: &mut dyn Candidates) -> Option<Victim> {
        let (entry, candidate) = self.main.pop(keys)?;
        if SizedQueue::hits(&candidate) > 0 {
            keys.set_mark(candidate.key, candidate.mark - 1);
            self.main.push(entry, candidate.bytes);
            return None;
        }
        Some(sized_queue::victim(&candidate))
    }
}

impl EvictionPolicy for S3Fifo {
    fn enter(&mut self, candidate: Candidate) -> u16 {
        let (serial, mark) = self.serial.next();
        let entry = QueueEntry::new(candidate.key, serial);
        if self.ghosts.take(candidate.key) {
            self.main.push(entry, candidate.bytes);
        } else {
            self.small.push(entry, candidate.bytes);
        }
        mark
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while *steps > 0 {
            *steps -= 1;
            if self.len() == 0 {
                return sized_queue::any_key(keys, steps);
            }

            let total_bytes = self.small.bytes + self.main.bytes;
            let is_small_full = self.small.bytes * SMALL_SHARE > total_bytes;
            let is_small_next = self.main.len() == 0 || is_small_full && self.small.len() > 0;
            let victim = if is_small_next {
                self.step_small(keys)
            } else {
                self.step_main(keys)
            };
            if let Some(victim) = victim {
                return Pick::Victim(victim);
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        if queue::needs_compaction(self.len(), keys.count()) {
            let parts = [&mut self.small, &mut self.main];
            sized_queue::compact_in_turn(parts, &mut self.turn, keys, steps);
        }
        self.ghosts.refit(self.span());
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            residents: self.small.queue.memory() + self.main.queue.memory(),
            ghosts: self.ghosts.memory(),
            ..PolicyMemory::default()
        }
    }
}
