//! ARC, the adaptive replacement cache (Megiddo and Modha, FAST 2003).
//!
//! Two LRU lists hold the keys: T1 those that were used once, T2 those that were used again. B1 and B2 remember the
//! keys that were evicted from them. A key that returns from B1 raises the target length of T1; one from B2 lowers it.
//!
//! The paper evicts before it inserts. Here the new key enters first, and `pick` leaves it out of the lengths that it
//! compares. The cache size of the paper is the number of keys after an eviction.

use super::lists::Lists;
use super::sized_queue;
use dovetail_seam::eviction::{Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyMemory};

const T1: u8 = 0;
const T2: u8 = 1;
const B1: u8 = 2;
const B2: u8 = 3;
/// The most ghost entries that an eviction drops. It adds one, and may lower the limit by one.
const TRIM_STEPS: u32 = 4;

/// The policy `arc`.
#[derive(Debug, Default)]
pub(super) struct Arc {
    lists: Lists<(), 2, 4>,
    /// The target length of T1: `p` in the paper.
    target: f64,
    /// If a key has entered since the last eviction: the ghost list that it came from, or T1 if it was unknown.
    origin: Option<u8>,
}

impl Arc {
    /// The list to evict from: REPLACE in the paper.
    fn list_to_shorten(&self) -> u8 {
        let is_new = usize::from(self.origin == Some(T1));
        let is_back = usize::from(matches!(self.origin, Some(B1 | B2)));
        let once = self.lists.len(T1).saturating_sub(is_new);
        let is_long = if self.origin == Some(B2) {
            once as f64 >= self.target
        } else {
            once as f64 > self.target
        };
        let has_only_t1 = self.lists.len(T2) <= is_back;
        if self.lists.len(T2) == 0 || once > 0 && (is_long || has_only_t1) {
            T1
        } else {
            T2
        }
    }

    /// Drops ghost entries until neither T1 with B1, nor B1 with B2, are more than the keys.
    fn trim(&mut self, steps: &mut u32) {
        while *steps > 0 {
            let size = self.lists.residents();
            let oldest = if self.lists.len(T1) + self.lists.len(B1) > size {
                self.lists.front(B1)
            } else {
                self.lists.front(B2).filter(|_| self.lists.ghosts() > size)
            };
            let Some(oldest) = oldest else { return };
            self.lists.remove(oldest);
            *steps -= 1;
        }
    }
}

impl EvictionPolicy for Arc {
    fn enter(&mut self, new: Candidate) -> u16 {
        let [b1, b2] = [B1, B2].map(|list| self.lists.len(list) as f64);
        self.origin = Some(T1);
        match self.lists.find(new.key) {
            Some((id, list @ (B1 | B2))) => {
                // A hit in a ghost list shows that its resident list is too short, so the target for T1 moves.
                let change = if list == B1 {
                    (b2 / b1).max(1.0)
                } else {
                    -(b1 / b2).max(1.0)
                };
                self.target = (self.target + change).clamp(0.0, self.lists.residents() as f64);
                self.origin = Some(list);
                self.lists.move_to(T2, id);
            }
            // The key was deleted and is created again.
            Some((id, _)) => self.lists.move_to(T1, id),
            None => self.lists.push(T1, new.key, ()),
        }
        0
    }

    fn restore(&mut self, victim: Candidate, was_used: bool) -> u16 {
        // An unused key changes lists. Otherwise a list of values that cannot be spilled would be chosen for ever.
        match self.lists.find(victim.key) {
            Some((id, B2)) if !was_used => self.lists.move_to(T1, id),
            Some((id, _)) => self.lists.move_to(T2, id),
            None => self.lists.push(T2, victim.key, ()),
        }
        0
    }

    fn hit(&mut self, key: Locator) {
        if let Some((id, T1 | T2)) = self.lists.find(key) {
            self.lists.move_to(T2, id);
        }
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while *steps > 0 {
            *steps -= 1;
            let list = self.list_to_shorten();
            let Some(oldest) = self.lists.front(list) else {
                return sized_queue::any_key(keys, steps);
            };
            if let Some(victim) = self.lists.victim(oldest, keys) {
                self.lists.move_to(if list == T1 { B1 } else { B2 }, oldest);
                self.origin = None;
                self.trim(&mut { TRIM_STEPS });
                return Pick::Victim(victim);
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        self.trim(steps);
        self.lists.sweep(keys, steps);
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
                ..Arc::default()
            };
            let [key, others @ ..] = [1, 2, 3, 4].map(|nth| Store::<()>::locator(nth << 60));
            for other in others {
                arc.lists.push(T1, other, ());
            }
            arc.lists.push(ghosts, key, ());
            arc.restore(
                Candidate {
                    key,
                    mark: 0,
                    clock: 0,
                    bytes: 0,
                },
                was_used,
            );
            assert_eq!(arc.lists.find(key).map(|(_, found)| found), Some(list));
            assert!((arc.target - 1.0).abs() < 0.5 && arc.origin.is_none());
        }
    }
}
