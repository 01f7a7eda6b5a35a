//! LRU with the admission policy TinyLFU (Einziger, Friedman and Manes, 2017), without a window and a doorkeeper.
//!
//! From the time that memory is full, a sketch counts the requests for all keys. A new key is admitted only if it was
//! requested more often before than the least recently used key, which it would displace.

use super::kit::{self, Lists, Sketch};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Parameter, Pick, PolicyEntry, PolicyMemory,
    PolicySettings, Touch,
};

const PERIOD: Parameter = Parameter::integer(
    "period",
    15,
    1..=1000,
    "the accesses per cached key after which all counts are halved",
);

pub(super) const ENTRY: PolicyEntry = PolicyEntry::new("tinylfu", open)
    .touch(Touch::Call)
    .admits()
    .removes()
    .with_parameters(&[PERIOD]);

const LRU: usize = 0;

struct TinyLfu {
    lists: Lists<1>,
    sketch: Sketch,
}

fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    Box::new(TinyLfu {
        lists: Lists::default(),
        sketch: Sketch::new(settings.parameters.get_integer(PERIOD)),
    })
}

impl EvictionPolicy for TinyLfu {
    fn admit(&mut self, new: Candidate, keys: &mut dyn Candidates) -> bool {
        self.sketch.fit(self.lists.residents());
        let count = self.sketch.record(new.key, self.lists.residents());
        let Some(oldest) = self.lists.front(LRU) else {
            return true;
        };
        let victim = self.lists.victim(oldest, keys);
        victim.is_none_or(|victim| Sketch::admits(count, self.sketch.count(victim.key)))
    }

    fn enter(&mut self, new: Candidate) -> u16 {
        self.lists.insert(LRU, &new, ());
        0
    }

    fn hit(&mut self, key: Locator) {
        if let Some((id, _)) = self.lists.find(key) {
            self.lists.move_to(LRU, id);
            self.sketch.record(key, self.lists.residents());
        }
    }

    fn remove(&mut self, key: Locator) {
        self.lists.remove_resident(key);
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while kit::take_step(steps) {
            let Some(oldest) = self.lists.front(LRU) else {
                return kit::any_key(keys, steps);
            };
            if let Some(victim) = self.lists.victim(oldest, keys) {
                self.lists.remove(oldest);
                return Pick::Victim(victim);
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        self.lists.tidy(keys, steps);
        self.sketch.refit(self.lists.residents());
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            sketch: self.sketch.memory(),
            ..self.lists.memory()
        }
    }
}
