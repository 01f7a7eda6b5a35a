//! 2Q, in its full version (Johnson and Shasha, VLDB 1994).
//!
//! New keys pass through the FIFO queue A1in, where hits do not count. The ghost list A1out remembers the keys that
//! were evicted from it. A key that returns while it is remembered enters the LRU list Am.

use super::kit::{self, Capacity, Lists, share_of};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory,
    PolicySettings, Touch,
};
use dovetail_seam::parameters::Parameter;

const KIN: Parameter = Parameter::real(
    "kin",
    0.25,
    0.0..=1.0,
    "the share of the cache for new keys (A1in)",
);
const KOUT: Parameter = Parameter::real(
    "kout",
    0.5,
    0.0..=4.0,
    "the size of the keys that are remembered (A1out), as a share of the cache",
);

pub(super) const ENTRY: PolicyEntry = PolicyEntry::new("2q", open)
    .touch(Touch::Call)
    .removes()
    .weighs()
    .with_parameters(&[KIN, KOUT]);

const A1_IN: usize = 0;
const AM: usize = 1;
/// The paper evicts before it inserts. Here a key enters first, so it waits in this list while room is made for it.
const NEWEST: usize = 2;
const A1_OUT: usize = 3;

struct TwoQueues {
    lists: Lists<3, 1>,
    capacity: Capacity,
    /// The list that the key in [`NEWEST`] will join.
    destination: usize,
    kin: f64,
    kout: f64,
}

fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    Box::new(TwoQueues {
        lists: Lists::default(),
        capacity: Capacity::default(),
        destination: A1_IN,
        kin: settings.parameters.get(KIN),
        kout: settings.parameters.get(KOUT),
    })
}

impl TwoQueues {
    fn place_newest(&mut self) {
        if let Some(newest) = self.lists.front(NEWEST) {
            self.lists.move_to(self.destination, newest);
        }
    }

    /// The part `share` of the cache, in bytes.
    fn limit(&self, share: f64) -> u64 {
        share_of(self.capacity.bytes(self.lists.resident_bytes()), share)
    }

    fn trim(&mut self, steps: &mut u32) {
        self.lists.trim(A1_OUT, self.limit(self.kout), steps);
        self.lists.limit_ghost_memory(steps);
    }
}

impl EvictionPolicy for TwoQueues {
    fn enter(&mut self, new: Candidate) -> u16 {
        self.place_newest();
        // The engine can announce a key twice, for example after a fetch. It must not lose its place in Am then.
        self.destination = match self.lists.find(new.key) {
            Some((_, A1_OUT | AM)) => AM,
            _ => A1_IN,
        };
        self.lists.insert(NEWEST, &new, ());
        0
    }

    fn restore(&mut self, victim: Candidate, was_used: bool) -> u16 {
        // An unused key changes lists. Otherwise a list of values that cannot be spilled would be chosen for ever.
        let was_in_a1 = matches!(self.lists.find(victim.key), Some((_, A1_OUT)));
        let list = if was_used || was_in_a1 { AM } else { A1_IN };
        self.lists.insert(list, &victim, ());
        0
    }

    fn hit(&mut self, key: Locator) {
        self.place_newest();
        if let Some((id, AM)) = self.lists.find(key) {
            self.lists.move_to(AM, id);
        }
    }

    fn remove(&mut self, key: Locator) {
        self.lists.remove_resident(key);
    }

    fn set_capacity(&mut self, bytes: u64) {
        self.capacity.set(bytes);
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while kit::take_step(steps) {
            let is_a1_full = self.lists.bytes(A1_IN) > self.limit(self.kin);
            let order = if is_a1_full {
                [A1_IN, AM, NEWEST]
            } else {
                [AM, A1_IN, NEWEST]
            };
            let first = |list| Some((self.lists.front(list)?, list));
            let Some((oldest, list)) = order.into_iter().find_map(first) else {
                return kit::any_key(keys, steps);
            };
            self.capacity.note_full();

            if let Some(victim) = self.lists.victim(oldest, keys) {
                if list == A1_IN {
                    self.lists.move_to(A1_OUT, oldest);
                } else {
                    self.lists.remove(oldest);
                }
                self.trim(&mut { kit::TRIM_STEPS });
                return Pick::Victim(victim);
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        self.trim(steps);
        self.lists.tidy(keys, steps);
    }

    fn memory(&self) -> PolicyMemory {
        self.lists.memory()
    }
}
