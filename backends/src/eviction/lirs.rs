//! LIRS, the low inter-reference recency set (Jiang and Zhang, SIGMETRICS 2002).
//!
//! LIR keys take most of the cache, and are not evicted. The others are HIR keys, and wait in a queue for their
//! eviction. A HIR key that is used again while it is in the stack becomes LIR, even if it was evicted meanwhile. The
//! least recently used LIR key then becomes HIR.
//!
//! The stack of the paper holds the keys that were used since the least recently used LIR key. Here each entry has
//! the number of its last use instead, so no hit has to prune a long stack.
//!
//! Two things differ from the paper. The lists are measured in bytes. And the evicted keys that the stack remembers
//! are at most as large as the cache, unless `ghost` allows more, and the memory of their entries is limited too.

use super::kit::{self, Capacity, Id, Lists, share_of};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory,
    PolicySettings, Touch,
};
use dovetail_seam::parameters::Parameter;

const HIR_SHARE: Parameter = Parameter::real(
    "hir",
    0.01,
    0.0..=0.9,
    "the share of the cache for HIR keys",
);
const GHOST_SHARE: Parameter = Parameter::real(
    "ghost",
    1.0,
    0.0..=4.0,
    "the size of the evicted keys that are remembered, as a share of the cache",
);

pub(super) const ENTRY: PolicyEntry = PolicyEntry::new("lirs", open)
    .touch(Touch::Call)
    .removes()
    .weighs()
    .with_parameters(&[HIR_SHARE, GHOST_SHARE]);

const LIR: usize = 0;
const HIR: usize = 1;
const GHOSTS: usize = 2;
/// The most LIR keys that one use demotes. A large key can displace more; the next eviction demotes those.
const DEMOTIONS_MAX: usize = 16;

struct Lirs {
    /// Each entry has the value of `uses` at its last use.
    lists: Lists<2, 1, u64>,
    uses: u64,
    capacity: Capacity,
    /// The size of the key that has entered since the last eviction. It is no part of the cache size.
    newest_bytes: u64,
    /// The size of all keys when a new key last made the cache overflow. `u64::MAX` until then.
    overflow_bytes: u64,
    /// The most bytes of LIR keys.
    lir_limit: u64,
    hir_share: f64,
    ghost_share: f64,
}

fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    Box::new(Lirs {
        lists: Lists::default(),
        uses: 0,
        capacity: Capacity::default(),
        newest_bytes: 0,
        overflow_bytes: u64::MAX,
        lir_limit: u64::MAX,
        hir_share: settings.parameters.get(HIR_SHARE),
        ghost_share: settings.parameters.get(GHOST_SHARE),
    })
}

impl Lirs {
    fn update_lir_limit(&mut self) {
        let held = self
            .lists
            .resident_bytes()
            .saturating_sub(self.newest_bytes);
        // HIR keys get so small a share that a capacity which is overestimated by 1 % would leave them no room.
        let size = self.capacity.bytes(held).min(self.overflow_bytes);
        self.lir_limit = size.saturating_sub(share_of(size, self.hir_share).max(1));
    }

    fn is_in_stack(&self, id: Id) -> bool {
        let bottom = self.lists.front(LIR);
        bottom.is_some_and(|bottom| self.lists.data(id) >= self.lists.data(bottom))
    }

    /// The list for a key of this size that is not in the stack.
    fn list_of_new_key(&self, bytes: u32) -> usize {
        let has_room = self.lists.bytes(LIR) + u64::from(bytes.max(1)) <= self.lir_limit;
        if has_room { LIR } else { HIR }
    }

    /// Makes the least recently used LIR key a HIR key, if the LIR keys are too large. Returns whether they were.
    fn demote(&mut self) -> bool {
        let is_over = self.lists.bytes(LIR) > self.lir_limit;
        if is_over && let Some(bottom) = self.lists.front(LIR) {
            self.lists.move_to(HIR, bottom);
        }
        is_over
    }

    fn demote_some(&mut self) {
        for _ in 0..DEMOTIONS_MAX {
            if !self.demote() {
                return;
            }
        }
    }

    /// Drops the ghost entries that have left the stack, or are too many. They are in the order of their last uses.
    fn trim(&mut self, steps: &mut u32) {
        let size = self.capacity.bytes(self.lists.resident_bytes());
        let limit = share_of(size, self.ghost_share);
        while let Some(oldest) = self.lists.front(GHOSTS)
            && (self.lists.ghost_bytes() > limit || !self.is_in_stack(oldest))
            && kit::take_step(steps)
        {
            self.lists.remove(oldest);
        }
        self.lists.limit_ghost_memory(steps);
    }
}

impl EvictionPolicy for Lirs {
    fn enter(&mut self, new: Candidate) -> u16 {
        let list = match self.lists.find(new.key) {
            Some((id, GHOSTS)) if self.is_in_stack(id) => LIR,
            // The engine can announce a key twice. That must not demote it.
            Some((_, LIR)) => LIR,
            _ => self.list_of_new_key(new.bytes),
        };
        self.uses += 1;
        self.lists.insert(list, &new, self.uses);
        self.newest_bytes = new.bytes.max(1).into();
        self.demote_some();
        0
    }

    fn hit(&mut self, key: Locator) {
        let Some((id, LIR | HIR)) = self.lists.find(key) else {
            return;
        };
        let list = if self.is_in_stack(id) {
            LIR
        } else {
            self.list_of_new_key(self.lists.size(id))
        };
        self.uses += 1;
        self.lists.set_data(id, self.uses);
        self.lists.move_to(list, id);
        self.demote_some();
    }

    fn remove(&mut self, key: Locator) {
        self.lists.remove_resident(key);
    }

    fn set_capacity(&mut self, bytes: u64) {
        self.capacity.set(bytes);
        self.overflow_bytes = u64::MAX;
        self.update_lir_limit();
    }

    /// Picks the oldest HIR key, after demoting the LIR keys that exceed their limit.
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while kit::take_step(steps) {
            if self.lists.residents() == 0 {
                return kit::any_key(keys, steps);
            }
            self.capacity.note_full();
            if self.newest_bytes > 0 {
                self.overflow_bytes = self.lists.resident_bytes();
            }
            self.update_lir_limit();
            if self.demote() {
                continue;
            }

            // If the capacity is overestimated, all keys can be LIR keys.
            if let Some(oldest) = self.lists.front(HIR).or_else(|| self.lists.front(LIR))
                && let Some(victim) = self.lists.victim(oldest, keys)
            {
                // An evicted key that is in the stack is remembered, so that its next use shows its reuse distance.
                if self.is_in_stack(oldest) {
                    self.lists.move_to(GHOSTS, oldest);
                } else {
                    self.lists.remove(oldest);
                }
                self.newest_bytes = 0;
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
