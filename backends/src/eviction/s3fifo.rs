//! S3-FIFO (Yang, Zhang, Qiu, Yue and Vinayak, SOSP 2023).
//!
//! New keys enter a small queue. A key that leaves it with enough hits moves to the main queue; other keys are evicted
//! and remembered as ghosts. A key that is created again while it is remembered enters the main queue directly. A key
//! that reaches the end of the main queue is requeued once for each hit, up to three times.
//!
//! While the cache fills for the first time, the keys that do not fit into the small queue enter the main queue.

use super::kit::{self, Capacity, Ghosts, Queues, share_of};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Pick, PolicyEntry, PolicyMemory, PolicySettings, Victim,
};
use dovetail_seam::parameters::Parameter;

const SMALL_SHARE: Parameter = Parameter::real(
    "small",
    0.1,
    0.0..=1.0,
    "the small queue's share of the cache",
);
const GHOST_SHARE: Parameter = Parameter::real(
    "ghost",
    0.9,
    0.0..=4.0,
    "the size of the keys that are remembered, as a share of the cache",
);
const THRESHOLD: Parameter = Parameter::integer(
    "threshold",
    2,
    1..=3,
    "the hits that move a key from the small to the main queue",
);

pub(super) const ENTRY: PolicyEntry = PolicyEntry::new("s3fifo", open)
    .touch(Fifos::TOUCH)
    .enters()
    .weighs()
    .with_parameters(&[SMALL_SHARE, GHOST_SHARE, THRESHOLD]);

const SMALL: usize = 0;
const MAIN: usize = 1;

type Fifos = Queues<2, 2>;

struct S3Fifo {
    queues: Fifos,
    ghosts: Ghosts,
    capacity: Capacity,
    /// The queue in which the search for a victim has begun. It goes on there until a key is evicted.
    searched: Option<usize>,
    small_share: f64,
    ghost_share: f64,
    threshold: u32,
}

fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    Box::new(S3Fifo {
        queues: Fifos::default(),
        ghosts: Ghosts::default(),
        capacity: Capacity::default(),
        searched: None,
        small_share: settings.parameters.get(SMALL_SHARE),
        ghost_share: settings.parameters.get(GHOST_SHARE),
        threshold: settings.parameters.get_integer(THRESHOLD),
    })
}

impl S3Fifo {
    /// The limit of the ghost list in bytes, and about how many keys that is.
    fn ghost_limit(&self) -> (u64, usize) {
        let size = self.capacity.bytes(self.queues.total_bytes());
        let keys = share_of(self.queues.total_len() as u64, self.ghost_share);
        (
            share_of(size, self.ghost_share),
            usize::try_from(keys).unwrap_or(0),
        )
    }

    /// Whether the cache is filling for the first time, and the small queue has its share.
    fn small_overflows(&self) -> bool {
        if self.capacity.was_full() {
            return false;
        }
        let size = self.capacity.bytes(self.queues.total_bytes());
        self.queues.bytes(SMALL) >= share_of(size, self.small_share)
    }

    /// The queue to evict from. One of them has entries.
    fn queue_to_shorten(&self) -> usize {
        if let Some(queue) = self.searched
            && self.queues.len(queue) > 0
        {
            return queue;
        }

        // The queues round sizes, so their own total is a better measure for them than the capacity.
        let small_limit = share_of(self.queues.total_bytes(), self.small_share);
        let is_small_full = self.queues.len(SMALL) > 0 && self.queues.bytes(SMALL) >= small_limit;
        if is_small_full || self.queues.len(MAIN) == 0 {
            SMALL
        } else {
            MAIN
        }
    }

    /// Promotes or evicts the first key of the small queue.
    fn step_small(&mut self, keys: &mut dyn Candidates) -> Option<Victim> {
        let key = self.queues.pop(SMALL, keys)?;
        if u32::from(self.queues.hits(&key)) >= self.threshold {
            self.queues.set_hits(keys, &key, 0);
            self.queues.push(MAIN, &key);
            return None;
        }

        let (limit, expected_keys) = self.ghost_limit();
        self.ghosts.insert(key.key, key.bytes, limit, expected_keys);
        self.ghosts
            .limit_memory(self.queues.total_len(), self.queues.total_bytes());
        Some(kit::victim(&key))
    }

    /// Requeues or evicts the first key of the main queue.
    fn step_main(&mut self, keys: &mut dyn Candidates) -> Option<Victim> {
        let key = self.queues.pop(MAIN, keys)?;
        let hits = self.queues.hits(&key);
        if hits > 0 {
            self.queues.set_hits(keys, &key, hits - 1);
            self.queues.push(MAIN, &key);
            return None;
        }
        Some(kit::victim(&key))
    }
}

impl EvictionPolicy for S3Fifo {
    fn enter(&mut self, new: Candidate) -> u16 {
        let skips_small = self.ghosts.take(new.key, new.bytes) || self.small_overflows();
        self.queues
            .enter(if skips_small { MAIN } else { SMALL }, &new)
    }

    fn set_capacity(&mut self, bytes: u64) {
        self.capacity.set(bytes);
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while kit::take_step(steps) {
            if self.queues.total_len() == 0 {
                return kit::any_key(keys, steps);
            }
            self.capacity.note_full();

            let queue = self.queue_to_shorten();
            self.searched = Some(queue);
            let victim = if queue == SMALL {
                self.step_small(keys)
            } else {
                self.step_main(keys)
            };
            if let Some(victim) = victim {
                self.searched = None;
                return Pick::Victim(victim);
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        self.queues.tidy(keys, steps);
        let (limit, expected_keys) = self.ghost_limit();
        self.ghosts.tidy(limit, expected_keys);
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            ghosts: self.ghosts.memory(),
            ..self.queues.memory()
        }
    }
}
