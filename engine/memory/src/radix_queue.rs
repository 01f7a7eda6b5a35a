//! A priority queue of locators, each with a number such as an expire time: a radix heap, which sorts its items
//! as late as possible.
//!
//! `base` is not greater than the smallest number. The queue compares a number with `base` in digits of six
//! bits. The first digit that differs gives the level and the bucket of the item. So the farther away a
//! number is, the wider is its bucket. When the nearest bucket is a wide one, the queue moves `base` to the
//! start of this bucket and distributes its items to narrower buckets. Each item costs one step of the
//! caller's budget. Buckets are lists of small blocks. An item is one word: the locator (34 bits) and the low
//! 30 bits of the number. For an item in a wider bucket, the queue therefore returns only a lower bound of
//! the number.
//! Invariants: 1. a bucket of level n > 0 starts above `base` and has the same digits above n, except for the
//! bucket that is being redistributed. 2. `len` is the sum over all levels, and the length of a level is the
//! sum over its buckets. The bit of a bucket in `occupied` says whether it has items.
//! Cost: an insertion is a push. An item is redistributed at most once for each digit of its distance.

use std::fmt;
use std::mem;

use crate::hash::{index, low_u32, scaled};
use crate::mover::Mover;

const DIGIT_BITS: u32 = 6;
const BUCKETS: usize = 1 << DIGIT_BITS;
const DIGIT_MASK: u64 = BUCKETS as u64 - 1;
const NUMBER_BITS: u32 = 30;
const NUMBER_MASK: u64 = (1 << NUMBER_BITS) - 1;
const BLOCK_ITEMS: usize = 31;
/// The most items that [`RadixQueue::next_run`] sorts. That takes a few microseconds.
const RUN_ITEMS: usize = 256;

/// A 34-bit part of a key's hash that is enough to find its entry without the key. Rarely, two keys share one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Locator(pub(crate) u64);

impl Locator {
    /// The number of bits of a locator.
    pub const BITS: u32 = 64 - NUMBER_BITS;

    /// The locator as a number of [`Self::BITS`] bits.
    #[must_use]
    pub fn bits(self) -> u64 {
        self.0
    }

    /// The locator with these bits. Ignores all above [`Self::BITS`].
    #[must_use]
    pub fn from_bits(bits: u64) -> Self {
        Self(bits & ((1 << Self::BITS) - 1))
    }
}

struct Block {
    len: usize,
    items: [u64; BLOCK_ITEMS],
}

#[derive(Default)]
struct Bucket {
    len: usize,
    #[expect(
        clippy::vec_box,
        reason = "a growing list copies addresses, not blocks"
    )]
    blocks: Vec<Box<Block>>,
}

impl Bucket {
    /// Adds an item; returns whether this needed a new block.
    #[inline]
    fn push(&mut self, item: u64) -> bool {
        self.len += 1;
        if let Some(block) = self.blocks.last_mut()
            && block.len < BLOCK_ITEMS
        {
            block.items[block.len] = item;
            block.len += 1;
            return false;
        }
        let mut items = [0; BLOCK_ITEMS];
        items[0] = item;
        self.blocks.push(Box::new(Block { len: 1, items }));
        true
    }

    /// Removes an item. Returns it, and whether its block became empty and was freed.
    #[inline]
    fn pop(&mut self) -> Option<(u64, bool)> {
        let block = self.blocks.last_mut()?;
        self.len -= 1;
        block.len -= 1;
        let item = block.items[block.len];
        let is_empty = block.len == 0;
        if is_empty {
            self.blocks.pop();
            if self.blocks.is_empty() {
                self.blocks = Vec::new();
            }
        }
        Some((item, is_empty))
    }

    fn locators(&self) -> impl Iterator<Item = Locator> {
        let items = self
            .blocks
            .iter()
            .flat_map(|block| &block.items[..block.len]);
        items.map(|&item| locator(item))
    }

    /// Adds all items of another bucket. Copies the shorter list of blocks. Returns the number of blocks that this saves.
    ///
    /// Only the last block stays partly filled. Otherwise numbers that arrive in falling order, as they do in a rebuild,
    /// would take a block each.
    fn absorb(&mut self, mut other: Self) -> usize {
        if other.blocks.len() > self.blocks.len() {
            mem::swap(self, &mut other);
        }
        let blocks_before = self.blocks.len() + other.blocks.len();
        let Some(partial) = other.blocks.pop() else {
            return 0;
        };

        let own_partial = self.blocks.pop();
        self.blocks.append(&mut other.blocks);
        self.blocks.extend(own_partial);
        self.len += other.len - partial.len;

        for item in &partial.items[..partial.len] {
            self.push(*item);
        }
        blocks_before - self.blocks.len()
    }
}

struct Level {
    len: usize,
    /// A bit set of the buckets that have items.
    occupied: u64,
    buckets: [Bucket; BUCKETS],
}

impl Level {
    fn new() -> Self {
        Self {
            len: 0,
            occupied: 0,
            buckets: std::array::from_fn(|_| Bucket::default()),
        }
    }
}

/// The position of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BucketPosition {
    level: usize,
    bucket: usize,
}

/// The position of an item.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ItemPosition {
    at: BucketPosition,
    /// The index within the bucket. All blocks of a bucket but the last are full.
    index: usize,
}

/// The position of [`RadixQueue::sweep_block`]. It takes the buckets in order, and the blocks of each from the last.
#[derive(Debug, Default)]
pub(crate) struct SweepCursor {
    /// The number of buckets that are done, counted over all levels.
    buckets_done: usize,
    /// The block of the current bucket that was checked last.
    block: Option<usize>,
}

/// A priority queue of locators, ordered by a number such as an expire time.
#[derive(Default)]
pub struct RadixQueue {
    base: u64,
    /// The bucket whose items are being distributed to narrower buckets.
    redistributing: Option<BucketPosition>,
    /// The levels of buckets, narrowest first. No level is removed while the queue is in use.
    levels: Vec<Level>,
    len: usize,
    blocks: usize,
}

impl RadixQueue {
    /// An empty queue. It allocates no memory yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of items.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the queue has no items.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Bytes of blocks and levels.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.blocks * (size_of::<Block>() + size_of::<Box<Block>>())
            + self.levels.len() * size_of::<Level>()
    }

    /// Adds an item.
    #[inline]
    pub fn insert(&mut self, number: u64, locator: Locator) {
        if self.len == 0 {
            debug_assert_eq!(self.blocks, 0, "an empty queue has no blocks");
            self.base = number;
            self.redistributing = None;
        } else if number < self.base {
            self.lower_base(number);
        }
        self.push(self.position_of(number), word(number, locator));
    }

    #[inline]
    fn position_of(&self, number: u64) -> BucketPosition {
        debug_assert!(number >= self.base, "no number is below the base");
        let differing = number ^ self.base;
        // `| 1` puts a number that equals `base` on the lowest level.
        let level = (u64::BITS - 1 - (differing | 1).leading_zeros()) / DIGIT_BITS;
        BucketPosition {
            level: index(u64::from(level)),
            bucket: index(number >> (level * DIGIT_BITS) & DIGIT_MASK),
        }
    }

    #[inline]
    fn push(&mut self, at: BucketPosition, item: u64) {
        while self.levels.len() <= at.level {
            self.levels.push(Level::new());
        }
        let level = &mut self.levels[at.level];
        self.blocks += usize::from(level.buckets[at.bucket].push(item));
        level.occupied |= 1 << at.bucket;
        level.len += 1;
        self.len += 1;
    }

    #[inline]
    fn pop(&mut self, at: BucketPosition) -> Option<u64> {
        let level = self.levels.get_mut(at.level)?;
        let bucket = &mut level.buckets[at.bucket];
        let (item, is_emptied) = bucket.pop()?;
        self.blocks -= usize::from(is_emptied);
        if bucket.len == 0 {
            level.occupied &= !(1 << at.bucket);
        }
        level.len -= 1;
        self.len -= 1;
        Some(item)
    }

    /// Moves the last items of a bucket to `items`, as many as fit and are in one block. Returns their number. `items`
    /// must not be empty.
    #[inline]
    fn pop_many(&mut self, at: BucketPosition, items: &mut [u64]) -> usize {
        let level = &mut self.levels[at.level];
        let bucket = &mut level.buckets[at.bucket];
        let Some(block) = bucket.blocks.last_mut() else {
            return 0;
        };
        let count = items.len().min(block.len);
        items[..count].copy_from_slice(&block.items[block.len - count..block.len]);

        // A final `pop` frees the block if it is empty.
        let others = count - 1;
        block.len -= others;
        bucket.len -= others;
        level.len -= others;
        self.len -= others;
        self.pop(at);
        count
    }

    /// Lowers `base` to `number`. The highest digit in which they differ selects a level. All items on lower levels
    /// move into one bucket of that level.
    #[cold]
    fn lower_base(&mut self, number: u64) {
        let target = {
            let old = mem::replace(&mut self.base, number);
            self.position_of(old)
        };

        // Cancel a running redistribution: its bucket starts at the old base, so it is on the level of `target` or
        // below.
        self.redistributing = None;

        let mut gathered = Bucket::default();
        for level in self.levels.iter_mut().take(target.level) {
            while level.occupied != 0 {
                let bucket = index(u64::from(level.occupied.trailing_zeros()));
                level.occupied &= level.occupied - 1;
                self.blocks -= gathered.absorb(mem::take(&mut level.buckets[bucket]));
            }
            level.len = 0;
        }

        if gathered.len > 0 {
            while self.levels.len() <= target.level {
                self.levels.push(Level::new());
            }
            let level = &mut self.levels[target.level];
            level.len += gathered.len;
            level.occupied |= 1 << target.bucket;
            self.blocks -= level.buckets[target.bucket].absorb(gathered);
        }
    }

    /// The first bucket that has items, and the number at which its range starts.
    #[inline]
    fn nearest(&self) -> Option<(BucketPosition, u64)> {
        let level = self.levels.iter().position(|level| level.len > 0)?;
        let bucket = index(u64::from(self.levels[level].occupied.trailing_zeros()));
        Some((BucketPosition { level, bucket }, self.start(level, bucket)))
    }

    /// The number at which the range of a bucket starts.
    #[inline]
    fn start(&self, level: usize, bucket: usize) -> u64 {
        let shift = low_u32(level as u64) * DIGIT_BITS;
        let above = self.base >> shift >> DIGIT_BITS << DIGIT_BITS;
        (above | bucket as u64) << shift
    }

    /// A lower bound of all numbers; `None` if the queue is empty.
    #[must_use]
    pub fn earliest(&self) -> Option<u64> {
        let (_, start) = self.nearest()?;
        Some(if self.redistributing.is_some() {
            self.base
        } else {
            start
        })
    }

    /// Estimates how many items have a number up to `limit`: it counts all buckets that start at `limit` or before.
    #[must_use]
    pub fn due_len(&self, limit: u64) -> usize {
        let mut len = 0;
        for (depth, level) in self.levels.iter().enumerate() {
            let mut bits = level.occupied;
            while bits != 0 {
                let bucket = index(u64::from(bits.trailing_zeros()));
                if self.start(depth, bucket) > limit {
                    return len;
                }
                len += level.buckets[bucket].len;
                bits &= bits - 1;
            }
        }
        len
    }

    /// Removes the item with the smallest number, if this number is `limit` or less. Returns the number and the
    /// locator. If the number was inserted far from `base`, it is only a lower bound.
    ///
    /// Each item that is removed or redistributed uses up one of `steps`. Returns `None` when `steps` is used up.
    #[inline]
    pub fn next(&mut self, limit: u64, steps: &mut u32) -> Option<(u64, Locator)> {
        loop {
            if let Some(at) = self.redistributing {
                self.redistribute(at, steps)?;
            }
            // The cron asks each database, and reading the levels would cost it cache misses.
            if self.base > limit {
                return None;
            }

            let (at, start) = self.nearest()?;
            if start > limit {
                return None;
            }
            debug_assert!(start >= self.base, "the base does not fall");
            self.base = start;
            if at.level == 0 {
                *steps = steps.checked_sub(1)?;
                return self.pop(at).map(|item| (start, locator(item)));
            }
            self.redistributing = Some(at);
        }
    }

    /// Removes up to 256 items with the smallest numbers, and appends them to `run`, the smallest last. For a caller that
    /// takes all items in order, this is several times faster than [`Self::next`]: a small bucket is sorted at once
    /// instead of being redistributed. As there, a number can be a lower bound.
    ///
    /// Each item that is redistributed uses up one of `steps`, but sorting uses none. Appends nothing if the steps run
    /// out, or the queue is empty.
    pub fn next_run(&mut self, run: &mut Vec<(u64, Locator)>, steps: &mut u32) {
        let Some(at) = self.nearest_small_bucket(steps) else {
            return;
        };

        // With the number in the high bits, items sort as plain words.
        let mut items = [0; RUN_ITEMS];
        let len = self.levels[at.level].buckets[at.bucket].len.min(RUN_ITEMS);
        let mut taken = 0;
        while taken < len {
            taken += self.pop_many(at, &mut items[taken..len]);
        }
        for item in &mut items[..len] {
            *item = item.rotate_right(NUMBER_BITS);
        }
        items[..len].sort_unstable();

        let base = self.base;
        run.extend(items[..len].iter().rev().map(|rotated| {
            let item = rotated.rotate_left(NUMBER_BITS);
            (base | item & NUMBER_MASK, locator(item))
        }));
    }

    /// Redistributes items until the nearest bucket can be sorted, and moves `base` to its start.
    fn nearest_small_bucket(&mut self, steps: &mut u32) -> Option<BucketPosition> {
        loop {
            if let Some(at) = self.redistributing {
                self.redistribute(at, steps)?;
            }
            let (at, start) = self.nearest()?;
            self.base = start;

            let is_small = self.levels[at.level].buckets[at.bucket].len <= RUN_ITEMS;
            if at.level == 0 || is_small {
                return Some(at);
            }
            self.redistributing = Some(at);
        }
    }

    /// Distributes the items of the bucket at `at`, which starts at `base`, to narrower buckets. Returns
    /// `None` when `steps` is used up.
    fn redistribute(&mut self, at: BucketPosition, steps: &mut u32) -> Option<()> {
        let width = low_u32(at.level as u64) * DIGIT_BITS;
        let known = NUMBER_MASK & ((1 << width.min(NUMBER_BITS)) - 1);
        let mut items = [0; BLOCK_ITEMS];
        while self.levels[at.level].occupied >> at.bucket & 1 == 1 {
            if *steps == 0 {
                return None;
            }
            let count = self.pop_many(at, &mut items[..BLOCK_ITEMS.min(*steps as usize)]);
            *steps -= low_u32(count as u64);

            for &item in items[..count].iter().rev() {
                let number = self.base | item & known;
                let to = self.position_of(number);
                debug_assert!(to.level < at.level, "items go to narrower buckets");
                self.push(to, word(number, locator(item)));
            }
        }
        self.redistributing = None;
        Some(())
    }

    /// Removes any item, without redistributing others.
    pub fn take_any(&mut self) -> Option<Locator> {
        self.pop(self.last_bucket()?).map(locator)
    }

    /// Like [`Self::take_any`] for the items of one block, as many as fit into `taken`. Returns their number.
    pub(crate) fn take_some(&mut self, taken: &mut [Locator]) -> usize {
        let Some(at) = self.last_bucket().filter(|_| !taken.is_empty()) else {
            return 0;
        };

        let mut items = [0; BLOCK_ITEMS];
        let count = self.pop_many(at, &mut items[..taken.len().min(BLOCK_ITEMS)]);
        for (slot, item) in taken.iter_mut().zip(&items[..count]) {
            *slot = locator(*item);
        }
        count
    }

    fn last_bucket(&self) -> Option<BucketPosition> {
        let level = self.levels.iter().rposition(|level| level.len > 0)?;
        let bits = self.levels[level].occupied;
        let bucket = index(u64::from(u64::BITS - 1 - bits.leading_zeros()));
        Some(BucketPosition { level, bucket })
    }

    /// A random item, uniformly distributed.
    #[must_use]
    pub fn sample(&self, random: u64) -> Option<Locator> {
        self.item_at(self.draw(random)?)
    }

    /// Removes the item that [`Self::sample`] would return for `random`.
    pub(crate) fn take_sample(&mut self, random: u64) -> Option<Locator> {
        self.take_at(self.draw(random)?)
    }

    /// The item at `position`. An insertion moves no item, but after a removal this may be another one, or none.
    pub(crate) fn item_at(&self, position: ItemPosition) -> Option<Locator> {
        let ItemPosition { at, index } = position;
        let bucket = &self.levels.get(at.level)?.buckets[at.bucket];
        if index >= bucket.len {
            return None;
        }

        let block = &bucket.blocks[index / BLOCK_ITEMS];
        Some(locator(block.items[index % BLOCK_ITEMS]))
    }

    /// Removes the item at `position`.
    pub(crate) fn take_at(&mut self, position: ItemPosition) -> Option<Locator> {
        let taken = self.item_at(position)?;

        // The bucket's last item replaces the removed one.
        let ItemPosition { at, index } = position;
        let last = self.pop(at)?;
        let bucket = &mut self.levels[at.level].buckets[at.bucket];
        if index < bucket.len {
            bucket.blocks[index / BLOCK_ITEMS].items[index % BLOCK_ITEMS] = last;
        }
        Some(taken)
    }

    /// Removes the items of the next block for which `is_needed` returns false, after calling `prefetch` for all.
    /// Returns the number of checked items, and 0 at the end. Items that move between two calls may be missed.
    #[inline]
    pub(crate) fn sweep_block(
        &mut self,
        cursor: &mut SweepCursor,
        prefetch: impl Fn(Locator),
        is_needed: impl Fn(Locator) -> bool,
    ) -> usize {
        let Some((at, block)) = self.next_block(cursor) else {
            return 0;
        };
        let Block { len, items } = *self.levels[at.level].buckets[at.bucket].blocks[block];
        for &item in &items[..len] {
            prefetch(locator(item));
        }

        // Backwards, because the last item of the bucket takes the place of a removed one.
        for (offset, &item) in items[..len].iter().enumerate().rev() {
            if !is_needed(locator(item)) {
                let index = block * BLOCK_ITEMS + offset;
                self.take_at(ItemPosition { at, index });
            }
        }
        len
    }

    /// Advances `cursor` to the next block, and returns its bucket and its index there.
    fn next_block(&self, cursor: &mut SweepCursor) -> Option<(BucketPosition, usize)> {
        loop {
            let at = BucketPosition {
                level: cursor.buckets_done / BUCKETS,
                bucket: cursor.buckets_done % BUCKETS,
            };
            let blocks = self.levels.get(at.level)?.buckets[at.bucket].blocks.len();
            let unchecked = cursor.block.map_or(blocks, |block| block.min(blocks));

            cursor.block = unchecked.checked_sub(1);
            match cursor.block {
                Some(block) => return Some((at, block)),
                None => cursor.buckets_done += 1,
            }
        }
    }

    /// The position of the item that a random number chooses.
    pub(crate) fn draw(&self, random: u64) -> Option<ItemPosition> {
        let mut nth = scaled(random, self.len);
        let mut levels = self.levels.iter();
        let level = levels.position(|level| pass(&mut nth, level.len))?;
        let mut buckets = self.levels[level].buckets.iter();
        let bucket = buckets.position(|bucket| pass(&mut nth, bucket.len))?;

        let at = BucketPosition { level, bucket };
        Some(ItemPosition { at, index: nth })
    }

    /// Frees up to `budget` blocks with their items, and subtracts their number from `budget`. Call it until
    /// the queue is empty.
    pub fn drain(&mut self, budget: &mut u32) {
        while let Some(level) = self.levels.last_mut() {
            while level.occupied != 0 {
                if *budget == 0 {
                    return;
                }
                let bucket = index(u64::from(level.occupied.trailing_zeros()));
                let bits = 1_u64 << bucket;
                let bucket = &mut level.buckets[bucket];
                while *budget > 0
                    && let Some(block) = bucket.blocks.pop()
                {
                    *budget -= 1;
                    self.blocks -= 1;
                    self.len -= block.len;
                    level.len -= block.len;
                    bucket.len -= block.len;
                }

                if bucket.len == 0 {
                    bucket.blocks = Vec::new();
                    level.occupied &= !bits;
                }
            }
            self.levels.pop();
        }

        debug_assert_eq!(
            (self.len, self.blocks),
            (0, 0),
            "all items and blocks were counted"
        );
        *self = Self::new();
    }

    /// Whether `is_wanted` returns true for the locator of any item. Stops at the first match.
    pub(crate) fn any_locator(&self, is_wanted: &mut dyn FnMut(Locator) -> bool) -> bool {
        let buckets = self.levels.iter().flat_map(|level| &level.buckets);
        buckets.flat_map(Bucket::locators).any(is_wanted)
    }

    /// Calls `visit` with a lower bound of the number and the locator of each item.
    pub(crate) fn each(&self, visit: &mut dyn FnMut(u64, Locator)) {
        for (depth, level) in self.levels.iter().enumerate() {
            for (digit, bucket) in level.buckets.iter().enumerate() {
                let start = self.start(depth, digit);
                bucket.locators().for_each(|locator| visit(start, locator));
            }
        }
    }

    /// Asserts the invariants.
    ///
    /// # Panics
    /// When one is broken.
    pub fn check(&self) {
        let mut len = 0;
        let mut blocks = 0;

        for (depth, level) in self.levels.iter().enumerate() {
            let shift = low_u32(depth as u64) * DIGIT_BITS;
            let base_digit = self.base >> shift & DIGIT_MASK;
            for (digit, bucket) in level.buckets.iter().enumerate() {
                let redistributed = self.redistributing.map(|at| (at.level, at.bucket));
                let is_redistributed = redistributed == Some((depth, digit));
                let is_above =
                    digit as u64 > base_digit || (depth == 0 && digit as u64 == base_digit);
                assert!(
                    bucket.len == 0 || is_above || is_redistributed,
                    "only buckets above the base have items"
                );
                assert_eq!(
                    bucket.len > 0,
                    level.occupied >> digit & 1 == 1,
                    "the bit of a bucket with items"
                );
                let items: usize = bucket.blocks.iter().map(|block| block.len).sum();
                assert_eq!(items, bucket.len, "the items of a bucket");
                assert!(
                    bucket.blocks.iter().all(|block| block.len > 0),
                    "no block is empty"
                );
                assert_eq!(
                    bucket.blocks.len(),
                    bucket.len.div_ceil(BLOCK_ITEMS),
                    "all blocks of a bucket are full, except for the last"
                );
                blocks += bucket.blocks.len();
            }
            let items: usize = level.buckets.iter().map(|bucket| bucket.len).sum();
            assert_eq!(items, level.len, "the items of a level");
            len += items;
        }

        assert_eq!(
            (len, blocks),
            (self.len, self.blocks),
            "the total number of items and blocks"
        );
    }

    /// Shows the heap blocks to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        mover.items(&mut self.levels, |mover, level| {
            mover.items(&mut level.buckets, |mover, bucket| {
                mover.vec(&mut bucket.blocks);
                mover.items(&mut bucket.blocks, Mover::boxed);
            });
        });
    }
}

impl fmt::Debug for RadixQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RadixQueue")
            .field("base", &self.base)
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}

#[inline]
fn word(number: u64, locator: Locator) -> u64 {
    debug_assert!(
        locator.0 >> Locator::BITS == 0,
        "a locator fits beside the number"
    );
    locator.0 << NUMBER_BITS | number & NUMBER_MASK
}

#[inline]
fn locator(item: u64) -> Locator {
    Locator(item >> NUMBER_BITS)
}

/// Returns true if item number `nth` is among the next `len` items. Otherwise subtracts `len` from `nth`.
fn pass(nth: &mut usize, len: usize) -> bool {
    let is_here = *nth < len;
    if !is_here {
        *nth -= len;
    }
    is_here
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_test_depth::by_depth;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[derive(Clone, Debug)]
    enum Act {
        Insert(u64),
        Take(u64, u32),
        Any,
        Drawn(u64),
    }

    fn act() -> impl Strategy<Value = Act> {
        let number = prop_oneof![0_u64..200, 0_u64..1 << 29, (1_u64 << 33)..(1 << 33) + 5000];
        prop_oneof![
            4 => number.clone().prop_map(Act::Insert),
            3 => (number, 0_u32..200).prop_map(|(limit, steps)| Act::Take(limit, steps)),
            1 => Just(Act::Any),
            1 => any::<u64>().prop_map(Act::Drawn),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(by_depth(16, 256)))]

        #[test]
        fn items_come_in_order_and_none_is_lost(
            acts in prop::collection::vec(act(), 0..400),
        ) {
            let mut queue = RadixQueue::new();
            let mut model = BTreeSet::new();
            for (nth, act) in acts.into_iter().enumerate() {
                match act {
                    Act::Insert(number) => {
                        queue.insert(number, Locator(nth as u64));
                        model.insert((number, nth as u64));
                    }
                    Act::Take(limit, mut steps) => {
                        while let Some((number, locator)) = queue.next(limit, &mut steps) {
                            prop_assert!(number <= limit);
                            let least = model.first().unwrap().0;
                            prop_assert!(number <= least, "items come in order");
                            let own = model.iter().find(|item| item.1 == locator.0).copied();
                            let own = own.unwrap();
                            model.remove(&own);
                            if own.0 == number {
                                prop_assert_eq!(number, least);
                            } else {
                                // A lower bound: it is put where it belongs.
                                prop_assert!(number < own.0);
                                queue.insert(own.0, locator);
                                model.insert(own);
                            }
                        }
                        if steps > 0 {
                            prop_assert!(model.first().is_none_or(|least| least.0 > limit));
                        }
                    }
                    Act::Any => {
                        if let Some(locator) = queue.take_any() {
                            model.retain(|item| item.1 != locator.0);
                        }
                    }
                    Act::Drawn(random) => {
                        let drawn = queue.sample(random);
                        prop_assert_eq!(queue.take_sample(random), drawn);
                        model.retain(|item| Some(item.1) != drawn.map(|drawn| drawn.0));
                    }
                }
                queue.check();
                prop_assert_eq!(queue.len(), model.len());
                let least = model.first().map(|item| item.0);
                prop_assert!(queue.earliest() <= least && queue.is_empty() == least.is_none());
                if let Some(drawn) = queue.sample((nth as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)) {
                    prop_assert!(model.iter().any(|item| item.1 == drawn.0));
                }
            }
            let blocks = queue.blocks;
            let mut slices = 0;
            while queue.memory() > 0 {
                queue.drain(&mut 3);
                slices += 1;
            }
            prop_assert!(slices <= blocks / 3 + 1);
            prop_assert!(queue.is_empty());
        }
    }

    #[test]
    fn runs_are_sorted_and_limited_in_length() {
        // Sparse numbers, dense ones, and more equal ones than fit into a run.
        let numbers =
            (0..3000_u64).map(|n| [n * 7919 % 3000 * 1000, 70_000 + n % 500, 9][index(n % 3)]);
        let mut expected = Vec::from_iter(numbers.zip((0..).map(Locator)));
        let mut queue = RadixQueue::new();
        for &(number, locator) in &expected {
            queue.insert(number, locator);
        }

        let mut found = Vec::new();
        while !queue.is_empty() {
            let mut run = Vec::new();
            queue.next_run(&mut run, &mut 40);
            queue.check();
            assert!(run.len() <= RUN_ITEMS);
            found.extend(run.into_iter().rev());
        }
        assert!(found.is_sorted_by_key(|item| item.0));
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected);
    }

    #[test]
    fn many_equal_numbers_are_taken_within_the_steps() {
        let mut queue = RadixQueue::new();
        queue.insert(0, Locator(0));
        for n in 1..100_000 {
            queue.insert(5_000_000, Locator(n));
        }
        let mut taken = 0;
        let mut calls = 0;
        while taken < 100_000 {
            let mut steps = 64;
            while queue.next(5_000_000, &mut steps).is_some() {
                taken += 1;
            }
            calls += 1;
            assert!(calls < 20_000, "each call makes progress");
        }
        assert!(queue.is_empty());
    }

    #[test]
    fn samples_are_uniform() {
        let mut queue = RadixQueue::new();
        for n in 0..1000_u64 {
            queue.insert(n * n * n, Locator(n));
        }
        let mut counts = vec![0_u32; 1000];
        let mut state = 1_u64;
        for _ in 0..100_000 {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(99);
            let drawn = queue.sample(state ^ state >> 29).unwrap();
            counts[index(drawn.0)] += 1;
        }
        assert!(counts.iter().all(|&count| (50..150).contains(&count)));
    }

    #[test]
    fn newest_item_is_not_sampled_more_often_than_the_others() {
        let items = BLOCK_ITEMS as u64 + 1;
        let mut queue = RadixQueue::new();
        for n in 0..items {
            queue.insert(1 << 20, Locator(n));
        }

        let step = u64::MAX / items;
        let drawn = (0..items).map(|n| queue.sample(n * step + step / 2).unwrap().0);
        assert!(drawn.eq(0..items));
    }
}
