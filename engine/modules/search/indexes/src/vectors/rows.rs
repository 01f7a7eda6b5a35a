//! An array of rows of equal length. It consists of blocks, so that growing copies one block at most.

use dovetail_memory::{Mover, heap_bytes};

/// A block has at most this many bytes, unless a single row has more.
const BLOCK_BYTES: usize = 128 << 10;

/// Rows of `width` items each.
#[derive(Clone, Debug)]
pub struct Rows<T> {
    width: usize,
    /// A full block has 2 to the power of this rows.
    shift: u32,
    /// All but the last one are full, and none is empty.
    blocks: Vec<Vec<T>>,
    len: usize,
}

impl<T: Default> Rows<T> {
    /// An empty array. `width` is at least 1.
    pub fn new(width: usize) -> Self {
        Self {
            width,
            shift: (BLOCK_BYTES / (width * size_of::<T>())).max(1).ilog2(),
            blocks: Vec::new(),
            len: 0,
        }
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it has no rows.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The row with this index.
    #[inline]
    pub fn get(&self, index: usize) -> &[T] {
        let start = (index & ((1 << self.shift) - 1)) * self.width;
        &self.blocks[index >> self.shift][start..start + self.width]
    }

    /// The row with this index, for a change.
    #[inline]
    pub fn get_mut(&mut self, index: usize) -> &mut [T] {
        let start = (index & ((1 << self.shift) - 1)) * self.width;
        &mut self.blocks[index >> self.shift][start..start + self.width]
    }

    /// Appends a row of default values, and returns it.
    pub fn push(&mut self) -> &mut [T] {
        let number = self.len >> self.shift;
        if number == self.blocks.len() {
            self.blocks.push(Vec::new());
        }
        let block = &mut self.blocks[number];
        if block.len() == block.capacity() {
            let rows = (block.len() / self.width + 1).next_power_of_two();
            block.reserve_exact(rows * self.width - block.len());
        }
        block.resize_with(block.len() + self.width, T::default);
        self.len += 1;
        self.get_mut(self.len - 1)
    }

    /// Removes a row. The last row takes its place.
    pub fn swap_remove(&mut self, index: usize) {
        self.len -= 1;
        let block = &mut self.blocks[self.len >> self.shift];
        let mut last = block.split_off(block.len() - self.width);
        self.blocks.pop_if(|block| block.is_empty());
        if index < self.len {
            self.get_mut(index).swap_with_slice(&mut last);
        }
    }

    /// The bytes of the blocks, without what the items own.
    pub fn memory(&self) -> usize {
        let bytes = |items: usize| heap_bytes(items * size_of::<T>());
        let last = self
            .blocks
            .last()
            .map_or(0, |block| bytes(block.capacity()));
        let full = self.blocks.len().saturating_sub(1) * bytes(self.width << self.shift);
        full + last + heap_bytes(self.blocks.capacity() * size_of::<Vec<T>>())
    }

    /// The number of allocations that [`Self::drop_block`] can free.
    pub fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// Removes the rows of the last block. Returns false if there is none.
    pub fn drop_block(&mut self) -> bool {
        let has_dropped = self.blocks.pop().is_some();
        self.len = self.blocks.len() << self.shift;
        has_dropped
    }

    /// Shows the heap blocks to active defrag, without what the items own.
    pub fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.blocks);
        mover.items(&mut self.blocks, Mover::vec);
    }
}
