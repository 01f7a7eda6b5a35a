//! LRU with the admission policy TinyLFU (Einziger, Friedman and Manes, 2017), without a window and a doorkeeper.
//!
//! From the time that memory is full, a sketch counts the requests for all keys. A new key is admitted only if it was
//! requested more often before than the least recently used key, which it would displace.

use super::kit::{self, Lists, Sketch};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory,
    PolicySettings, Touch,
};
use dovetail_seam::parameters::Parameter;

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
/// A key that nobody uses can share all its counters with popular keys, and would then turn every new key away for good.
/// So the oldest key makes way for the next one after it has beaten this many keys that were requested repeatedly.
const WINS_MAX: u32 = 16;

struct TinyLfu {
    lists: Lists<1>,
    sketch: Sketch,
    /// The last key that has beaten such a key, and how many it has beaten in a row.
    winner: Option<(Locator, u32)>,
}

fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    Box::new(TinyLfu {
        lists: Lists::default(),
        sketch: Sketch::new(settings.parameters.get_integer(PERIOD)),
        winner: None,
    })
}

impl EvictionPolicy for TinyLfu {
    fn admit(&mut self, new: Candidate, keys: &mut dyn Candidates) -> bool {
        self.sketch.fit(self.lists.residents());
        let count = self.sketch.record(new.key, self.lists.residents());
        let Some(oldest) = self.lists.front(LRU) else {
            return true;
        };
        let Some(victim) = self.lists.victim(oldest, keys) else {
            return true;
        };
        if Sketch::admits(count, self.sketch.count(victim.key)) {
            return true;
        }

        let would_beat_an_unused_key = Sketch::admits(count, 1);
        if would_beat_an_unused_key {
            let same = self.winner.filter(|(key, _)| *key == victim.key);
            let wins = same.map_or(0, |(_, wins)| wins) + 1;
            self.winner = Some((victim.key, wins));
            if wins >= WINS_MAX {
                self.lists.move_to(LRU, oldest);
            }
        }
        false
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
