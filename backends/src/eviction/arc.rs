//! ARC, the adaptive replacement cache (Megiddo and Modha, FAST 2003).
//!
//! Two LRU lists hold the keys: T1 those that were used once, T2 those that were used again. B1 and B2 remember the
//! keys that were evicted from them. A key that returns from B1 raises the target length of T1; one from B2 lowers it.
//!
//! The paper has pages of one size. Here the lists are measured in bytes, and a key moves the target in proportion to
//! its size. With keys of one size, that is the algorithm of the paper.
//!
//! With `weighted=0`, the target moves by bytes instead of keys, and an eviction drops one ghost entry at most. That
//! gives the results of libCacheSim on traces with sizes.

use super::kit::{self, Capacity, Lists};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory,
    PolicySettings, Touch,
};
use dovetail_seam::parameters::Parameter;

const WEIGHTED: Parameter = Parameter::integer(
    "weighted",
    1,
    0..=1,
    "whether sizes affect the adaptation; 0 gives the results of libCacheSim",
);

pub(super) const ENTRY: PolicyEntry =
    PolicyEntry::new("arc", |settings| Box::new(Arc::new(settings)))
        .touch(Touch::Call)
        .removes()
        .weighs()
        .with_parameters(&[WEIGHTED]);

const T1: usize = 0;
const T2: usize = 1;
/// The paper evicts before it inserts. Here a key enters first, so it waits in this list while room is made for it.
const NEWEST: usize = 2;
const B1: usize = 3;
const B2: usize = 4;
/// With `weighted=0`, a ghost list can outgrow the cache, up to this factor.
const UNWEIGHTED_GHOSTS_MAX: u64 = 16;
/// With `weighted=0`, there can be this many times the usual ghost entries. The usual limit would change the results.
const UNWEIGHTED_ENTRIES_FACTOR: usize = 4;

struct Arc {
    lists: Lists<3, 2>,
    capacity: Capacity,
    /// The target size of T1 in bytes: `p` in the paper.
    target: f64,
    /// The ghost list that the key in [`NEWEST`] came from, if any.
    origin: Option<usize>,
    is_weighted: bool,
}

impl Arc {
    fn new(settings: PolicySettings) -> Self {
        Self {
            lists: Lists::default(),
            capacity: Capacity::default(),
            target: 0.0,
            origin: None,
            is_weighted: settings.parameters.get_integer(WEIGHTED) == 1,
        }
    }

    /// The cache size: `c` in the paper.
    fn size(&self) -> u64 {
        match self.capacity.announced() {
            Some(announced) if !self.is_weighted => announced,
            _ => self.capacity.bytes(self.lists.resident_bytes()),
        }
    }

    fn place_newest(&mut self) {
        if let Some(newest) = self.lists.front(NEWEST) {
            let list = if self.origin.is_some() { T2 } else { T1 };
            self.lists.move_to(list, newest);
        }
        self.origin = None;
    }

    /// Moves the target after a hit in a ghost list, which shows that its resident list is too short.
    fn adapt(&mut self, ghost_list: usize, bytes: u32) {
        let [b1, b2] = [B1, B2].map(|list| self.lists.bytes(list) as f64);
        let units = if ghost_list == B1 {
            (b2 / b1).max(1.0)
        } else {
            -(b1 / b2).max(1.0)
        };
        let unit = if self.is_weighted {
            f64::from(bytes)
        } else {
            1.0
        };
        self.target = (self.target + units * unit).clamp(0.0, self.size() as f64);
    }

    /// The list to evict from: REPLACE in the paper.
    fn list_to_shorten(&self) -> usize {
        let t1 = self.lists.bytes(T1) as f64;
        let is_long = if self.origin == Some(B2) {
            t1 >= self.target
        } else {
            t1 > self.target
        };
        if self.lists.len(T2) == 0 || self.lists.len(T1) > 0 && is_long {
            T1
        } else {
            T2
        }
    }

    /// Before an eviction for an unknown key, drops one ghost entry if the history is full: case IV in the paper.
    /// Returns whether there is room to remember the victim.
    fn drop_one_ghost(&mut self) -> bool {
        let size = self.size();
        let [t1, t2, newest, b1, b2] = [T1, T2, NEWEST, B1, B2].map(|list| self.lists.bytes(list));
        if t1 + b1 + newest > size {
            self.lists.trim(B1, 0, &mut 1);
            return b1 > 0;
        }
        if t1 + t2 + b1 + b2 >= size.saturating_mul(2) {
            self.lists.trim(B2, 0, &mut 1);
        }
        true
    }

    /// Drops ghost entries until neither T1 with B1, nor B1 with B2, are larger than the cache, and their memory is
    /// within its limit.
    fn trim(&mut self, steps: &mut u32) {
        if !self.is_weighted {
            let limit = self
                .lists
                .resident_bytes()
                .saturating_mul(UNWEIGHTED_GHOSTS_MAX);
            self.lists.trim(B1, limit, steps);
            self.lists.trim(B2, limit, steps);
            self.lists
                .limit_ghosts(UNWEIGHTED_ENTRIES_FACTOR * self.lists.ghosts_max(), steps);
            return;
        }

        let size = self.size();
        let mut used_once = self.lists.bytes(T1);
        if self.origin.is_none() {
            used_once += self.lists.bytes(NEWEST);
        }
        self.lists.trim(B1, size.saturating_sub(used_once), steps);
        self.lists
            .trim(B2, size.saturating_sub(self.lists.bytes(B1)), steps);
        self.lists.limit_ghost_memory(steps);
    }
}

impl EvictionPolicy for Arc {
    fn enter(&mut self, new: Candidate) -> u16 {
        self.place_newest();
        let list = match self.lists.find(new.key) {
            Some((id, ghost_list @ (B1 | B2))) => {
                self.adapt(ghost_list, self.lists.size(id));
                self.origin = Some(ghost_list);
                NEWEST
            }
            // The engine can announce a key twice. That must not demote it.
            Some((_, T2)) => T2,
            _ => NEWEST,
        };
        self.lists.insert(list, &new, ());
        0
    }

    fn restore(&mut self, victim: Candidate, was_used: bool) -> u16 {
        // An unused key changes lists. Otherwise a list of values that cannot be spilled would be chosen for ever.
        let list = match self.lists.find(victim.key) {
            Some((_, B2)) if !was_used => T1,
            _ => T2,
        };
        self.lists.insert(list, &victim, ());
        0
    }

    fn hit(&mut self, key: Locator) {
        if let Some((id, T1 | T2 | NEWEST)) = self.lists.find(key) {
            self.place_newest();
            self.lists.move_to(T2, id);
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
            if self.lists.len(T1) + self.lists.len(T2) == 0 {
                self.place_newest();
            }
            let drops_one = !self.is_weighted && self.origin.is_none();
            let remembers_victim = !drops_one || self.drop_one_ghost();
            let list = if remembers_victim || self.lists.len(T1) == 0 {
                self.list_to_shorten()
            } else {
                T1
            };
            let Some(oldest) = self.lists.front(list) else {
                return kit::any_key(keys, steps);
            };
            self.capacity.note_full();

            if let Some(victim) = self.lists.victim(oldest, keys) {
                if remembers_victim {
                    self.lists.move_to(if list == T1 { B1 } else { B2 }, oldest);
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

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_memory::Store;

    #[test]
    fn restored_victim_is_no_ghost_hit() {
        for (ghosts, was_used, list) in [
            (B1, true, T2),
            (B1, false, T2),
            (B2, true, T2),
            (B2, false, T1),
        ] {
            let mut arc = Arc {
                target: 1.0,
                ..Arc::new(PolicySettings::new(&ENTRY, 1))
            };
            let [victim, others @ ..] = [1, 2, 3, 4].map(|nth| Candidate {
                key: Store::<()>::locator(nth << 60),
                mark: 0,
                clock: 0,
                bytes: 1,
            });
            for other in others {
                arc.lists.insert(T1, &other, ());
            }
            arc.lists.insert(ghosts, &victim, ());
            arc.restore(victim, was_used);
            assert_eq!(
                arc.lists.find(victim.key).map(|(_, found)| found),
                Some(list)
            );
            assert!((arc.target - 1.0).abs() < 0.5 && arc.origin.is_none());
        }
    }
}
