//! The two queues of an expiry index: the current queue, and the old queue that a running rebuild empties.

use std::collections::BTreeMap;

use crate::radix_queue::{Locator, RadixQueue};
use crate::table::Position;

/// How many steps of the work budget it costs to read one record. Moving an item within a queue costs one step.
pub(crate) const STEPS_PER_LOOKUP: u32 = 16;
/// While the queue is being rebuilt, each change of an expire time moves this many items from the old queue to the new
/// one.
pub(crate) const REBUILT_PER_CHANGE: u32 = 4;
/// A rebuild starts when the queue has more than twice the items that it needs, plus this many.
const FEW: usize = 4096;

/// The result of a search for the next expired entry.
pub(crate) enum Search {
    Found(Position),
    Nothing,
    OutOfSteps,
}

#[derive(Debug, Default)]
pub(crate) struct ExpireTimeQueues {
    pub(crate) present: RadixQueue,
    /// The queue that a running rebuild is replacing. It holds the items that were not moved yet.
    pub(crate) old: RadixQueue,
}

impl ExpireTimeQueues {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.present.len() + self.old.len()
    }

    pub(crate) fn memory(&self) -> usize {
        self.present.memory() + self.old.memory()
    }

    #[inline]
    pub(crate) fn is_rebuilding(&self) -> bool {
        !self.old.is_empty()
    }

    /// Whether the queue has so many outdated items that it should be rebuilt. `needed`: how many it should have.
    #[inline]
    pub(crate) fn needs_rebuild(&self, needed: usize) -> bool {
        self.present.len() > 2 * needed + FEW
    }

    #[cold]
    pub(crate) fn begin_rebuild(&mut self) {
        std::mem::swap(&mut self.present, &mut self.old);
    }

    /// Removes and returns the next expired item, from the old or the current queue.
    pub(crate) fn take_due(&mut self, now_ms: u64, steps: &mut u32) -> Option<Locator> {
        let old = self.old.next(now_ms, steps);
        let (_, locator) = old.or_else(|| self.present.next(now_ms, steps))?;
        Some(locator)
    }

    /// A lower bound of the expire times of all items; `None` if there are none.
    #[inline]
    pub(crate) fn lower_bound(&self) -> Option<u64> {
        if self.len() == 0 {
            return None;
        }
        let bounds = self.old.earliest().into_iter();
        bounds.chain(self.present.earliest()).min()
    }

    /// Frees up to `budget` blocks; returns whether all are freed.
    pub(crate) fn drain(&mut self, budget: &mut u32) -> bool {
        self.old.drain(budget);
        self.present.drain(budget);
        self.old.is_empty() && self.present.is_empty()
    }

    /// Asserts the invariants of both queues. Returns the earliest queued expire time of each locator.
    pub(crate) fn check(&self) -> BTreeMap<Locator, u64> {
        let mut earliest = BTreeMap::new();
        for queue in [&self.present, &self.old] {
            queue.check();
            queue.each(&mut |bound, locator| {
                let known = earliest.entry(locator).or_insert(bound);
                *known = bound.min(*known);
            });
        }
        earliest
    }
}
