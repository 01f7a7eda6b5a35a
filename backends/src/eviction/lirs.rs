//! LIRS, the low inter-reference recency set (Jiang and Zhang, SIGMETRICS 2002).
//!
//! 99 % of the keys are LIR keys, which are not evicted. The others are HIR keys, and wait in a queue for their
//! eviction. A HIR key that is used again while it is in the stack becomes LIR, even if it was evicted meanwhile. The
//! least recently used LIR key then becomes HIR.
//!
//! The stack of the paper holds the keys that were used since the least recently used LIR key. Here each entry has
//! the number of its last use instead, so no hit has to prune a long stack.
//!
//! Two things differ from the paper. The cache size is unknown until the first eviction, so all keys are LIR until
//! then. And the stack remembers at most as many evicted keys as there are keys.

use super::lists::{Id, Lists};
use super::sized_queue;
use dovetail_seam::eviction::{Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyMemory};

const LIR: u8 = 0;
const HIR: u8 = 1;
const GHOSTS: u8 = 2;
/// One in this many keys is a HIR key.
const HIR_DIVISOR: usize = 100;
/// The most ghost entries that an eviction drops. It adds one, and may lower the limit by one.
const TRIM_STEPS: u32 = 4;

/// The policy `lirs`.
#[derive(Debug, Default)]
pub(super) struct Lirs {
    /// Each entry has the value of `uses` at its last use.
    lists: Lists<u64, 2, 3>,
    uses: u64,
    /// The most LIR keys; `None` before the first eviction.
    lir_limit: Option<usize>,
}

impl Lirs {
    fn is_in_stack(&self, id: Id) -> bool {
        let bottom = self.lists.front(LIR);
        bottom.is_some_and(|bottom| self.lists.data(id) >= self.lists.data(bottom))
    }

    /// The list for a key that is not in the stack.
    fn list_of_new_keys(&self) -> u8 {
        let has_room = self
            .lir_limit
            .is_none_or(|limit| self.lists.len(LIR) < limit);
        if has_room { LIR } else { HIR }
    }

    /// Records a use of a key that has an entry.
    fn reuse(&mut self, id: Id) {
        let list = if self.is_in_stack(id) {
            LIR
        } else {
            self.list_of_new_keys()
        };
        self.uses += 1;
        self.lists.set_data(id, self.uses);
        self.lists.move_to(list, id);
        self.demote();
    }

    /// Makes the least recently used LIR key a HIR key, if there are too many. Returns whether there were.
    fn demote(&mut self) -> bool {
        let is_over = self
            .lir_limit
            .is_some_and(|limit| self.lists.len(LIR) > limit);
        if is_over && let Some(bottom) = self.lists.front(LIR) {
            self.lists.move_to(HIR, bottom);
        }
        is_over
    }

    /// Drops the ghost entries that have left the stack, or are too many. They are in the order of their last uses.
    fn trim(&mut self, steps: &mut u32) {
        while *steps > 0
            && let Some(oldest) = self.lists.front(GHOSTS)
            && (self.lists.ghosts() > self.lists.residents() || !self.is_in_stack(oldest))
        {
            self.lists.remove(oldest);
            *steps -= 1;
        }
    }
}

impl EvictionPolicy for Lirs {
    fn enter(&mut self, new: Candidate) -> u16 {
        match self.lists.find(new.key) {
            Some((id, GHOSTS)) => self.reuse(id),
            known => {
                // A known key was deleted and is created again.
                if let Some((id, _)) = known {
                    self.lists.remove(id);
                }
                self.uses += 1;
                self.lists.push(self.list_of_new_keys(), new.key, self.uses);
            }
        }
        0
    }

    fn hit(&mut self, key: Locator) {
        if let Some((id, LIR | HIR)) = self.lists.find(key) {
            self.reuse(id);
        }
    }

    /// Picks the oldest HIR key (high inter-reference recency), after demoting the LIR keys that
    /// exceed their limit. Each attempt costs one of the budget `steps`.
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while *steps > 0 {
            *steps -= 1;
            // Of the keys that stay after this eviction, one in `HIR_DIVISOR` is HIR, at least one.
            let size = self.lists.residents().saturating_sub(1);
            self.lir_limit = Some(size.saturating_sub((size / HIR_DIVISOR).max(1)));
            if self.demote() {
                continue;
            }

            let Some(oldest) = self.lists.front(HIR) else {
                return sized_queue::any_key(keys, steps);
            };
            if let Some(victim) = self.lists.victim(oldest, keys) {
                // An evicted key that is in the stack is remembered, so that its next use shows its reuse distance.
                if self.is_in_stack(oldest) {
                    self.lists.move_to(GHOSTS, oldest);
                } else {
                    self.lists.remove(oldest);
                }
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
