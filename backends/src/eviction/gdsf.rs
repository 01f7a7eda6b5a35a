//! GDSF, Greedy-Dual-Size-Frequency (Cherkasova, 1998), with the same cost for every miss.
//!
//! Each use sets a key's priority to `inflation + uses / size`. The key with the lowest priority is evicted, and its
//! priority becomes the new inflation, so keys that are no longer used fall behind.

use super::kit::{self, Id, Lists};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory, Touch,
};
use std::collections::BTreeSet;

pub(super) const ENTRY: PolicyEntry = PolicyEntry::new("gdsf", |_| Box::new(Gdsf::default()))
    .touch(Touch::Call)
    .removes()
    .weighs();

/// The keys that are in [`Gdsf::order`].
const RANKED: usize = 0;
/// The newest key waits in this list while room is made for it, because these evictions raise its priority.
const NEWEST: usize = 1;
/// An estimate of the memory per key in the B-tree, whose nodes are about two thirds full.
const ORDER_BYTES: usize = 40;

/// The place of a key in the order of eviction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The bits of a positive `f64`, which sort as the number does.
    priority: u64,
    /// Among equal priorities, the least recently used key goes first. A wrap-around only disturbs such ties.
    last_use: u32,
    uses: u32,
}

#[derive(Default)]
struct Gdsf {
    lists: Lists<2, 0, Rank>,
    order: BTreeSet<(Rank, Locator)>,
    inflation: f64,
    accesses: u32,
}

impl Gdsf {
    /// Counts a use of a key, and gives it its new priority.
    fn record_use(&mut self, id: Id) {
        let uses = self.lists.data(id).uses.saturating_add(1);
        let priority = self.inflation + f64::from(uses) / f64::from(self.lists.size(id));
        self.set_rank(id, priority.to_bits(), uses);
    }

    fn set_rank(&mut self, id: Id, priority: u64, uses: u32) {
        self.accesses = self.accesses.wrapping_add(1);
        let last_use = self.accesses;
        let rank = Rank {
            priority,
            last_use,
            uses,
        };

        let key = self.lists.key(id);
        self.order.remove(&(self.lists.data(id), key));
        self.order.insert((rank, key));
        self.lists.set_data(id, rank);
    }

    fn place_newest(&mut self) {
        if let Some(newest) = self.lists.front(NEWEST) {
            self.lists.move_to(RANKED, newest);
            self.record_use(newest);
        }
    }

    fn forget(&mut self, id: Id) {
        self.order
            .remove(&(self.lists.data(id), self.lists.key(id)));
        self.lists.remove(id);
    }
}

impl EvictionPolicy for Gdsf {
    fn enter(&mut self, new: Candidate) -> u16 {
        self.place_newest();
        // The engine can announce a key twice. It must not lose its uses then.
        if self.lists.find(new.key).is_none() {
            self.lists.insert(NEWEST, &new, Rank::default());
        }
        0
    }

    fn restore(&mut self, victim: Candidate, was_used: bool) -> u16 {
        self.enter(victim);
        self.place_newest();
        // A large value that cannot be spilled would be the next victim again, so it goes behind all other keys.
        if !was_used
            && let Some(&(highest, _)) = self.order.last()
            && let Some((id, _)) = self.lists.find(victim.key)
        {
            self.set_rank(id, highest.priority, 1);
        }
        0
    }

    fn hit(&mut self, key: Locator) {
        if let Some((id, _)) = self.lists.find(key) {
            self.place_newest();
            self.record_use(id);
        }
    }

    fn remove(&mut self, key: Locator) {
        if let Some((id, _)) = self.lists.find(key) {
            self.forget(id);
        }
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while kit::take_step(steps) {
            if self.order.is_empty() {
                self.place_newest();
            }
            let Some((rank, key)) = self.order.pop_first() else {
                return kit::any_key(keys, steps);
            };

            self.lists.remove_resident(key);
            if let Some(found) = keys.find(key) {
                self.inflation = f64::from_bits(rank.priority);
                return Pick::Victim(kit::victim(&found));
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        while let Some(stale) = self.lists.next_stale(keys, steps) {
            self.forget(stale);
        }
    }

    fn memory(&self) -> PolicyMemory {
        let mut memory = self.lists.memory();
        memory.residents += self.order.len() * ORDER_BYTES;
        memory
    }
}
