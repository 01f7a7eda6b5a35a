//! LRU with the admission policy TinyLFU (Einziger, Friedman and Manes, 2017), without a window and a doorkeeper.
//!
//! From the time that memory is full, a sketch counts the requests for all keys. A new key is admitted only if it was
//! requested more often than the least recently used key, which it would displace.

use super::lists::Lists;
use super::sized_queue;
use super::sketch::Sketch;
use dovetail_seam::eviction::{Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyMemory};

const LRU: u8 = 0;

/// The policy `tinylfu`.
#[derive(Debug, Default)]
pub(super) struct TinyLfu {
    lists: Lists<(), 1, 1>,
    sketch: Sketch,
}

impl TinyLfu {
    /// Counts a request for `key`.
    fn count(&mut self, key: Locator) {
        self.sketch.age(1, self.lists.residents());
        self.sketch.raise(key, self.sketch.count(key) + 1);
    }
}

impl EvictionPolicy for TinyLfu {
    fn admit(&mut self, new: Candidate, keys: &mut dyn Candidates) -> bool {
        self.sketch.fit(self.lists.residents());
        self.count(new.key);
        let Some(oldest) = self.lists.front(LRU) else {
            return true;
        };
        let victim = self.lists.victim(oldest, keys);
        victim.is_none_or(|victim| self.sketch.count(new.key) > self.sketch.count(victim.key))
    }

    fn enter(&mut self, new: Candidate) -> u16 {
        match self.lists.find(new.key) {
            Some((id, _)) => self.lists.move_to(LRU, id),
            None => self.lists.push(LRU, new.key, ()),
        }
        0
    }

    fn hit(&mut self, key: Locator) {
        if let Some((id, _)) = self.lists.find(key) {
            self.lists.move_to(LRU, id);
            self.count(key);
        }
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while *steps > 0 {
            *steps -= 1;
            let Some(oldest) = self.lists.front(LRU) else {
                return sized_queue::any_key(keys, steps);
            };
            if let Some(victim) = self.lists.victim(oldest, keys) {
                self.lists.remove(oldest);
                return Pick::Victim(victim);
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        self.lists.sweep(keys, steps);
        self.sketch.refit(self.lists.residents());
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            sketch: self.sketch.memory(),
            ..self.lists.memory()
        }
    }
}
