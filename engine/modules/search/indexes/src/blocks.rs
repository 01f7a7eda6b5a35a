//! An array that grows in blocks, so that growing never copies more than one block.

use dovetail_seam::index::{Progress, Steps};

/// The items of a full block.
const BLOCK: usize = 1024;

/// An item for each number. Those that were never written are absent, or have their default.
#[derive(Debug, Default)]
pub struct Blocks<T> {
    blocks: Vec<Vec<T>>,
    /// The number of items in all blocks.
    len: usize,
}

impl<T: Default> Blocks<T> {
    /// The item of `number`.
    #[inline]
    #[must_use]
    pub fn get(&self, number: u32) -> Option<&T> {
        let at = number as usize;
        self.blocks.get(at / BLOCK)?.get(at % BLOCK)
    }

    /// The item of `number`, which is made if it is absent.
    #[inline]
    pub fn slot(&mut self, number: u32) -> &mut T {
        let block = number as usize / BLOCK;
        let at = number as usize % BLOCK;
        if self.get(number).is_none() {
            self.grow(block, at);
        }
        &mut self.blocks[block][at]
    }

    /// Makes the absent item `at` of a block.
    #[inline(never)]
    fn grow(&mut self, block: usize, at: usize) {
        if self.blocks.len() <= block {
            self.blocks.resize_with(block + 1, Vec::new);
        }
        let items = &mut self.blocks[block];
        self.len += at + 1 - items.len();
        items.reserve_exact((at + 1).next_power_of_two() - items.len());
        items.resize_with(at + 1, T::default);
    }

    /// Replaces the item of `number` by the default, without making it if it is absent.
    pub fn take(&mut self, number: u32) -> T {
        match self.get(number) {
            Some(_) => std::mem::take(self.slot(number)),
            None => T::default(),
        }
    }

    /// Frees the block of `number` if `is_default` holds for all its items. Call it after the item was given its default.
    pub fn shrink_at(&mut self, number: u32, is_default: impl Fn(&T) -> bool) {
        let Some(items) = self.blocks.get_mut(number as usize / BLOCK) else {
            return;
        };

        // Items are often removed in order, and then a neighbour decides.
        let at = number as usize % BLOCK;
        let mut nearby = items.iter().skip(at.saturating_sub(1)).take(3);
        if nearby.all(&is_default) && items.iter().all(&is_default) {
            self.len -= items.len();
            *items = Vec::new();
        }
    }

    /// All items with their numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let starts = (0..=u32::MAX).step_by(BLOCK).zip(&self.blocks);
        starts.flat_map(|(start, items)| (start..=u32::MAX).zip(items))
    }

    /// The memory of the items, without what they own.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.len * size_of::<T>()
    }

    /// Frees items. `cost` gives the steps for one.
    pub fn drain(&mut self, steps: &mut Steps, cost: impl Fn(&T) -> u64) -> Progress {
        while let Some(items) = self.blocks.last_mut() {
            let Some(item) = items.pop() else {
                self.blocks.pop();
                continue;
            };
            self.len -= 1;
            if !steps.spend(cost(&item)) {
                return Progress::More;
            }
        }
        Progress::Done
    }
}
