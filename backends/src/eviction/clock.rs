//! CLOCK (Corbato, 1968), also called second chance or FIFO with reinsertion.
//!
//! Keys wait in one queue. A key that reaches the front is evicted, unless it has hits. Then it pays one hit and goes
//! to the back.

use super::kit::{self, Queues};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Pick, PolicyEntry, PolicyMemory, PolicySettings,
};
use dovetail_seam::parameters::Parameter;

const CHANCES: Parameter =
    Parameter::integer("chances", 1, 1..=7, "the most hits that a key can save up");

pub(super) const ENTRY: PolicyEntry = PolicyEntry::new("clock", open)
    .touch(Ring::TOUCH)
    .enters()
    .with_parameters(&[CHANCES]);

/// One queue, with a hit counter of three bits for each key.
type Ring = Queues<1, 3>;
const QUEUE: usize = 0;

struct Clock {
    ring: Ring,
    chances: u16,
}

fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    let chances = settings.parameters.get_integer(CHANCES);
    Box::new(Clock {
        ring: Ring::default(),
        chances: u16::try_from(chances).unwrap_or(Ring::HITS_MAX),
    })
}

impl EvictionPolicy for Clock {
    fn enter(&mut self, new: Candidate) -> u16 {
        self.ring.enter(QUEUE, &new)
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while kit::take_step(steps) {
            if self.ring.len(QUEUE) == 0 {
                return kit::any_key(keys, steps);
            }
            // The oldest entry may belong to a key that was deleted.
            let Some(key) = self.ring.pop(QUEUE, keys) else {
                continue;
            };

            let hits = self.ring.hits(&key).min(self.chances);
            if hits == 0 {
                return Pick::Victim(kit::victim(&key));
            }
            self.ring.set_hits(keys, &key, hits - 1);
            self.ring.push(QUEUE, &key);
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        self.ring.tidy(keys, steps);
    }

    fn memory(&self) -> PolicyMemory {
        self.ring.memory()
    }
}
