//! The two queues of an expiry index, and the removal of their outdated items.
//!
//! Outdated items count towards `maxmemory`, so a full cache would hold fewer keys as they pile up. When there are too
//! many, a *sweep* drops those whose keys are gone, which the table shows without reading a record. If many remain,
//! they are duplicates or belong to keys without a TTL. Then a *rebuild* moves each key from the old queue to a new one.
//! It marks each record that it has moved, so it waits while a forked child shares the records.

use std::collections::BTreeMap;

use crate::hash::low_u32;
use crate::mover::Mover;
use crate::radix_queue::{Locator, RadixQueue, SweepCursor};
use crate::table::{Position, Table};

/// How many steps of the work budget it costs to read one record. Moving an item within a queue costs one step.
pub(crate) const STEPS_PER_LOOKUP: u32 = 16;
/// While the queue is swept or rebuilt, each change of an expire time handles about this many items. They are looked up
/// together, so that their cache misses overlap.
pub(crate) const CLEANED_PER_CHANGE: u32 = 16;
/// One outdated item is tolerated for this many needed ones. A sweep costs that many lookups, plus one, for each.
const NEEDED_PER_OUTDATED: usize = 5;
/// This many further outdated items are tolerated, so that a small queue is rarely cleaned.
const FEW: usize = 2048;
/// While a rebuild waits, the queue may grow by one item for this many bytes of records, which is less than 1 % of them.
const RECORD_BYTES_PER_WAITING_ITEM: usize = 1024;

/// Room for the items that a rebuild looks up together.
pub(crate) type RebuildBatch = [Locator; CLEANED_PER_CHANGE as usize];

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
    /// Where a running sweep of `present` continues.
    sweep: Option<SweepCursor>,
    /// While a rebuild waits for a forked child: the number of items at which it goes on anyway.
    waiting_len_max: Option<usize>,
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

    /// Whether the running rebuild should wait, because its marks would copy all pages that a forked child shares. Removing keys
    /// never ends the wait. Many new items do, or the queue would grow without a limit.
    pub(crate) fn rebuild_waits<T>(&mut self, table: &Table<T>) -> bool {
        if !table.slab.is_forked.get() {
            self.waiting_len_max = None;
            return false;
        }

        let len = self.len();
        let len_max = self.waiting_len_max.get_or_insert_with(|| {
            let by_records = table.slab.live_bytes() / RECORD_BYTES_PER_WAITING_ITEM;
            len + by_records.max(len / NEEDED_PER_OUTDATED) + FEW
        });
        if len > *len_max {
            // The rebuild shortens the queue, which must not make it wait again.
            *len_max = 0;
        }
        len <= *len_max
    }

    /// Starts a sweep if the queue has too many outdated items, or continues it for about `steps` items. `needed` is the
    /// number of items that the queue should have. Returns true if it has begun a rebuild. No rebuild may be running.
    #[inline]
    pub(crate) fn sweep<T>(&mut self, table: &Table<T>, needed: usize, steps: &mut u32) -> bool {
        let tolerated = needed / NEEDED_PER_OUTDATED + FEW;
        if self.sweep.is_none() && self.present.len() <= needed + tolerated {
            return false;
        }
        if !self.continue_sweep(table, steps) {
            return false;
        }

        let needs_rebuild = self.present.len() > needed + tolerated / 2;
        if needs_rebuild {
            std::mem::swap(&mut self.present, &mut self.old);
            self.waiting_len_max = None;
        }
        needs_rebuild
    }

    /// Drops the items of removed keys until `steps` are used up. Returns whether the sweep has ended.
    #[inline(never)]
    fn continue_sweep<T>(&mut self, table: &Table<T>, steps: &mut u32) -> bool {
        debug_assert!(!self.is_rebuilding(), "a rebuild drops these items too");
        let cursor = self.sweep.get_or_insert_default();
        while *steps > 0 {
            let checked = self.present.sweep_block(
                cursor,
                |locator| table.prefetch_home_of(locator),
                |locator| table.has_located(locator),
            );
            if checked == 0 {
                self.sweep = None;
                return true;
            }
            *steps = steps.saturating_sub(low_u32(checked as u64));
        }
        false
    }

    /// Takes the next items of a running rebuild from the old queue, and uses one of `steps` for each. Returns those of
    /// `batch` that it has filled.
    pub(crate) fn take_to_rebuild<'a>(
        &mut self,
        batch: &'a mut RebuildBatch,
        steps: &mut u32,
    ) -> &'a [Locator] {
        let most = batch.len().min(*steps as usize);
        let taken = self.old.take_some(&mut batch[..most]);
        *steps -= low_u32(taken as u64);
        &batch[..taken]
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

    /// Shows the heap blocks to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        self.old.defragment(mover);
        self.present.defragment(mover);
    }
}
