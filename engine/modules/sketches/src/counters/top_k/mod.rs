//! The top-k sketch: it keeps the k items that were added most often, by the algorithm HeavyKeeper.
//!
//! A table estimates the counts: each cell counts one item, and other items wear its count down (`decay`). A min-heap
//! holds the k items with the highest estimates.
//!
//! Source: Gong et al., "HeavyKeeper: An Accurate Algorithm for Finding Top-k Elephant Flows", USENIX ATC 2018.

mod commands;
mod decay;
mod persist;
#[cfg(test)]
mod tests;

pub(crate) use commands::SPECS;
pub(crate) use persist::TYPE;

use crate::counters::grid::Grid;
use crate::table::{Limit, TooLarge};
use decay::{Decay, Decayed};
use dovetail_base::murmur::murmur32;
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::ValueType;

#[derive(Clone, Debug, PartialEq)]
struct TopK {
    /// Each cell holds a [`Tally`].
    cells: Grid<8>,
    decay: Decay,
    /// Exactly k slots, as a heap with the lowest count first.
    heap: Vec<Slot>,
    /// The bytes of memory that the items in the heap take.
    item_bytes: usize,
}

/// The fingerprint of an item, and its count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Tally {
    fingerprint: u32,
    count: u32,
}

impl Tally {
    fn from_bytes([a, b, c, d, count @ ..]: [u8; 8]) -> Self {
        Self {
            fingerprint: u32::from_le_bytes([a, b, c, d]),
            count: u32::from_le_bytes(count),
        }
    }

    fn to_bytes(self) -> [u8; 8] {
        (u64::from(self.count) << 32 | u64::from(self.fingerprint)).to_le_bytes()
    }
}

/// A position in the heap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Slot {
    tally: Tally,
    /// `None` until the slot is first used.
    item: Option<Box<[u8]>>,
}

impl Slot {
    fn item(&self) -> &[u8] {
        self.item.as_deref().unwrap_or_default()
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Added {
    has_changed: bool,
    /// The item that had to leave the heap.
    expelled: Option<Box<[u8]>>,
}

fn fingerprint_of(item: &[u8]) -> u32 {
    murmur32(item, 1919)
}

impl TopK {
    /// Makes an empty sketch. All numbers must be above 0, and `decay` at most 1.
    fn new(k: u64, width: u64, depth: u64, decay: f64, limit: Limit) -> Result<Self, TooLarge> {
        let k = u32::try_from(k).map_err(|_| TooLarge)?;
        limit.check(u64::from(k) * size_of::<Slot>() as u64)?;
        Ok(Self {
            cells: Grid::new(width, depth, limit)?,
            decay: Decay {
                base: decay,
                draws: 0,
            },
            heap: vec![Slot::default(); k as usize],
            item_bytes: 0,
        })
    }

    /// Counts `item` `increment` times, and puts it into the heap if its estimate is high enough.
    fn add(&mut self, item: &[u8], increment: u32) -> Added {
        let fingerprint = fingerprint_of(item);
        let (count, mut has_changed) = self.count_in_cells(item, fingerprint, increment);

        let mut expelled = None;
        if count >= self.heap[0].tally.count {
            let index = if let Some(index) = self.index_of(item, fingerprint) {
                index
            } else {
                // The item replaces the root of the heap, which has the lowest count.
                expelled = self.heap[0].item.replace(item.into());
                self.item_bytes += heap_bytes(item.len());
                self.item_bytes -= heap_bytes(expelled.as_deref().map_or(0, <[u8]>::len));
                has_changed = true;
                0
            };
            let tally = Tally { fingerprint, count };
            has_changed |= std::mem::replace(&mut self.heap[index].tally, tally) != tally;
            has_changed |= self.sink(index) != index;
        }

        Added {
            has_changed,
            expelled,
        }
    }

    /// Updates the cells of `item`. Returns the highest count that it has in them, and whether the sketch has changed.
    fn count_in_cells(&mut self, item: &[u8], fingerprint: u32, increment: u32) -> (u32, bool) {
        let mut highest = 0;
        let mut has_changed = false;
        let draws = self.decay.draws;
        let indexes = self.cells.indexes(item);
        let cells = self.cells.cells_mut();

        for index in indexes {
            let old = Tally::from_bytes(cells[index]);
            // In a cell of another item, the count decays at random. At 0, this item takes the
            // cell.
            let decayed = if old.count == 0 || old.fingerprint == fingerprint {
                Decayed::Taken(old.count.saturating_add(increment))
            } else {
                self.decay.apply(old.count, increment, fingerprint)
            };
            let new = match decayed {
                Decayed::Kept(count) => Tally { count, ..old },
                Decayed::Taken(count) => {
                    highest = highest.max(count);
                    Tally { fingerprint, count }
                }
            };
            cells[index] = new.to_bytes();
            has_changed |= new != old;
        }

        // The number of random draws is part of the saved state, so a draw is a change too.
        (highest, has_changed || self.decay.draws != draws)
    }

    /// Moves the slot at `start` down the heap, and returns its new index. The slot swaps with a child that has an equal
    /// count only in the first step. This follows Redis, because the order decides which of two equal items is expelled.
    fn sink(&mut self, start: usize) -> usize {
        let count_at = |heap: &[Slot], at: usize| heap.get(at).map(|slot| slot.tally.count);
        let mut at = start;
        let own = self.heap[start].tally.count;
        while let Some(left) = count_at(&self.heap, 2 * at + 1) {
            let (child, count) = match count_at(&self.heap, 2 * at + 2) {
                Some(right) if right < left => (2 * at + 2, right),
                _ => (2 * at + 1, left),
            };
            if count > own || (count == own && at != start) {
                break;
            }
            self.heap.swap(at, child);
            at = child;
        }
        at
    }

    /// The index of `item` in the heap. The search begins at the end, where the frequent items are.
    fn index_of(&self, item: &[u8], fingerprint: u32) -> Option<usize> {
        self.heap.iter().rposition(|slot| {
            slot.tally.fingerprint == fingerprint && slot.item.as_deref() == Some(item)
        })
    }

    /// The most steps that [`Self::add`] takes.
    fn add_steps(&self, item: &[u8], increment: u32) -> u64 {
        let decay = self.cells.depth() * Decay::steps(increment);
        self.cells.item_steps(item) + decay + self.heap_steps()
    }

    /// The most steps for looking for an item in the heap.
    fn heap_steps(&self) -> u64 {
        self.heap.len() as u64 / 8
    }

    /// Whether `item` is one of the top k.
    fn contains(&self, item: &[u8]) -> bool {
        self.index_of(item, fingerprint_of(item)).is_some()
    }

    /// Estimates how often `item` was added. As in Redis, the estimate for an item in the heap is 0 if its cells have
    /// decayed below the lowest count in the heap.
    fn estimate(&self, item: &[u8]) -> u32 {
        let fingerprint = fingerprint_of(item);
        let cells = self.cells.cells();
        let indexes = self.cells.indexes(item);
        let tallies = indexes.map(|index| Tally::from_bytes(cells[index]));
        let own = tallies.filter(|tally| tally.fingerprint == fingerprint);
        let count = own.map(|tally| tally.count).max().unwrap_or(0);
        let has_decayed = (1..self.heap[0].tally.count).contains(&count)
            && self.index_of(item, fingerprint).is_some();
        if has_decayed { 0 } else { count }
    }

    /// The slots with a count above 0, the highest count first.
    fn ranking(&self) -> Vec<&Slot> {
        let counted = self.heap.iter().filter(|slot| slot.tally.count > 0);
        let mut slots: Vec<_> = counted.collect();
        slots.sort_by_key(|slot| std::cmp::Reverse(slot.tally.count));
        slots
    }
}

impl ValueType for TopK {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>())
            + heap_bytes(self.cells.bytes().len())
            + heap_bytes(self.heap.capacity() * size_of::<Slot>())
            + self.item_bytes
    }

    fn free_effort(&self) -> usize {
        self.heap.len()
    }

    fn drain(&mut self, budget: &mut u32) {
        while *budget > 0
            && let Some(slot) = self.heap.pop()
        {
            self.item_bytes -= heap_bytes(slot.item().len());
            *budget -= 1;
        }
    }

    fn check(&self) {
        let items = self.heap.iter().map(|slot| heap_bytes(slot.item().len()));
        assert_eq!(self.item_bytes, items.sum::<usize>());
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.cells.defragment(mover);
        mover.vec(&mut self.heap);
        mover.items(&mut self.heap, |mover, slot| {
            if let Some(item) = &mut slot.item {
                mover.slice(item);
            }
        });
    }
}
