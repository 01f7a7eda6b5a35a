//! A first-in, first-out queue of keys that grows by blocks. Invalid entries can be removed in small steps.
//!
//! Shape: two lists of blocks. Entries leave from `compacted`, then from `rest`, and new ones go to the end
//! of `rest`. Compaction moves valid entries from the front of `rest` to the end of `compacted` and drops
//! the others, so the order of arrival is kept at any time.

use dovetail_seam::eviction::Locator;
use std::collections::VecDeque;

const BLOCK_ENTRIES: usize = 126;
/// The number of bits in a queue entry that are left beside the locator (the tag).
pub(super) const TAG_BITS: u32 = u64::BITS - Locator::BITS;

/// A key's locator and a tag, in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueEntry(u64);

impl QueueEntry {
    /// Packs `key` and `tag` into an entry. `tag` must fit in [`TAG_BITS`] bits.
    #[inline]
    pub(super) fn new(key: Locator, tag: u32) -> Self {
        Self(key.bits() << TAG_BITS | u64::from(tag) & ((1 << TAG_BITS) - 1))
    }

    #[inline]
    pub(super) fn key(self) -> Locator {
        Locator::from_bits(self.0 >> TAG_BITS)
    }

    #[inline]
    pub(super) fn tag(self) -> u32 {
        (self.0 & ((1 << TAG_BITS) - 1)) as u32
    }
}

#[derive(Debug, Default)]
struct List {
    blocks: VecDeque<Box<[QueueEntry; BLOCK_ENTRIES]>>,
    /// Index of the first entry in the first block.
    front: usize,
    len: usize,
}

impl List {
    #[cold]
    fn push_block(&mut self, entry: QueueEntry) {
        self.blocks.push_back(Box::new([entry; BLOCK_ENTRIES]));
    }

    #[inline]
    fn push(&mut self, entry: QueueEntry) {
        let at = (self.front + self.len) % BLOCK_ENTRIES;
        if at == 0 {
            self.push_block(entry);
        } else if let Some(block) = self.blocks.back_mut() {
            block[at] = entry;
        }
        self.len += 1;
    }

    #[inline]
    fn get(&self, index: usize) -> Option<QueueEntry> {
        let at = self.front + index;
        let block = self.blocks.get(at / BLOCK_ENTRIES)?;
        (index < self.len).then(|| block[at % BLOCK_ENTRIES])
    }

    #[inline]
    fn pop(&mut self) -> Option<QueueEntry> {
        self.len = self.len.checked_sub(1)?;
        let entry = self.blocks.front()?[self.front];
        self.front += 1;
        if self.front == BLOCK_ENTRIES || self.len == 0 {
            self.blocks.pop_front();
            self.front = 0;
        }
        Some(entry)
    }
}

/// A first-in, first-out queue of keys, stored in blocks.
#[derive(Debug, Default)]
pub(super) struct Fifo {
    compacted: List,
    rest: List,
}

impl Fifo {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.compacted.len + self.rest.len
    }

    #[inline]
    pub(super) fn push(&mut self, entry: QueueEntry) {
        self.rest.push(entry);
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<QueueEntry> {
        self.compacted.pop().or_else(|| self.rest.pop())
    }

    /// The entry that [`Self::pop`] would return after `index` others.
    #[inline]
    pub(super) fn get(&self, index: usize) -> Option<QueueEntry> {
        match index.checked_sub(self.compacted.len) {
            Some(index) => self.rest.get(index),
            None => self.compacted.get(index),
        }
    }

    /// Continues a compaction: checks at most `steps` entries, and drops the invalid ones. Returns whether all
    /// entries have been checked.
    pub(super) fn compact(
        &mut self,
        steps: &mut u32,
        mut is_valid: impl FnMut(QueueEntry) -> bool,
    ) -> bool {
        while *steps > 0
            && let Some(entry) = self.rest.pop()
        {
            *steps -= 1;
            if is_valid(entry) {
                self.compacted.push(entry);
            }
        }
        let is_through = self.rest.len == 0;
        if is_through {
            std::mem::swap(&mut self.compacted, &mut self.rest);
        }
        is_through
    }

    pub(super) fn memory(&self) -> usize {
        let blocks = self.compacted.blocks.len() + self.rest.blocks.len();
        blocks * BLOCK_ENTRIES * size_of::<QueueEntry>()
    }
}
