//! [`PackedTable`]: a compact hash table for the members of a large set, or the fields and values of a large
//! hash.
//!
//! It uses linear hashing. Each bucket is a packed block with about nine elements. Strings that are too long
//! for a block are stored separately.
//! Invariants: 1. an element is in the bucket that belongs to the hash of its field, and has one byte of the
//! hash. 2. A block has no spare capacity; an empty block has no allocation. 3. The counted bytes are those
//! in use.
//! Cost: a lookup reads the list of chunks, the pointer of a bucket, and a block of one to three cache lines.
//! An insertion or removal reallocates one block, and splits or joins at most two.

mod block;
mod builder;
#[cfg(test)]
mod tests;

pub use builder::PackedTableBuilder;

use crate::chunked_vec::heap_bytes;
use crate::linear_hash::{LinearHash, Siblings};
use crate::long_strings::LongStrings;
use crate::mover::Mover;
use crate::prefetch;
use block::{Block, Element, PackedString};
use std::ops::Range;

/// How many buckets ahead an iteration prefetches.
const AHEAD: usize = 4;
const LINE: usize = 64;
/// A longer block has long elements, such as the jobs of a queue.
const SHORT_BLOCK_BYTES: usize = 8 * LINE;

/// Says whether the table stores a set (members only) or a hash (fields with values).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Only fields: a set.
    Members,
    /// Every field has a value: a hash.
    Pairs,
}

/// The result of an insertion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inserted {
    /// The field is new.
    New,
    /// The field existed, and has the new value now.
    Replaced,
}

/// The caller's hash function for fields or members. It must return 64 well-mixed bits.
pub type Rehash<'a> = &'a dyn Fn(&[u8]) -> u64;

/// A hash table of fields; see the documentation of this module. The argument `hash` is always the hash of
/// the field.
#[derive(Clone, Debug)]
pub struct PackedTable {
    table: LinearHash<Block>,
    longs: LongStrings,
    shape: Shape,
    block_bytes: usize,
}

/// The byte of `hash` that is stored with an element, so that a lookup can skip most others without comparing them.
#[inline]
const fn tag(hash: u64) -> u8 {
    (hash >> 56) as u8
}

impl PackedTable {
    /// An empty collection.
    pub fn new(shape: Shape) -> Self {
        Self {
            table: LinearHash::new(),
            longs: LongStrings::new(),
            shape,
            block_bytes: 0,
        }
    }

    /// Whether this table stores a set (members only) or a hash (fields with values).
    pub const fn shape(&self) -> Shape {
        self.shape
    }

    /// Number of fields.
    #[inline]
    pub const fn len(&self) -> usize {
        self.table.len()
    }

    /// Whether there is no field.
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Heap bytes of the whole collection, rounded up to the allocator's size classes.
    pub const fn memory(&self) -> usize {
        self.table.bytes() + self.block_bytes + self.longs.bytes()
    }

    /// About how many allocations hold the fields. It is 0 only if there is no field.
    pub fn allocations(&self) -> usize {
        self.buckets().min(self.len()) + self.longs.len()
    }

    /// A histogram: how many buckets have 0, 1, 2, ... fields. Cost: a pass over the table.
    pub fn bucket_fill(&self) -> Vec<usize> {
        self.table.bucket_fill(bucket_len(self.shape))
    }

    /// How many times to call [`Self::prefetch`] for one lookup, with `step` counting from 0.
    pub const PREFETCH_STEPS: usize = 2;

    /// Prefetches the memory for a lookup of `hash`. Each step needs what the step before has loaded, so do
    /// one step for many keys, then the next one.
    #[inline]
    pub fn prefetch(&self, hash: u64, step: usize) {
        let block = self.table.at(self.table.address(hash));
        match step {
            0 => prefetch(block),
            _ => prefetch_block(block),
        }
    }

    /// The value of `field`, which is empty in a set; `None` if the field does not exist.
    #[inline]
    pub fn get(&self, hash: u64, field: &[u8]) -> Option<&[u8]> {
        let block = self.table.at(self.table.address(hash));
        let element = self.find(block, hash, field).ok()?;
        Some(element.value.bytes(block.bytes(), &self.longs))
    }

    /// Whether `field` exists.
    #[inline]
    pub fn contains(&self, hash: u64, field: &[u8]) -> bool {
        let block = self.table.at(self.table.address(hash));
        self.find(block, hash, field).is_ok()
    }

    /// Searches `block` for the element of `field`. If it does not exist, the error is the number of elements in the
    /// block.
    #[inline]
    fn find(&self, block: &Block, hash: u64, field: &[u8]) -> Result<Element, usize> {
        prefetch_long_block(block);
        let bytes = block.bytes();
        let tag = tag(hash);
        let mut fill = 0;
        for element in block.elements(self.shape) {
            if bytes[element.start] == tag && element.field.bytes(bytes, &self.longs) == field {
                return Ok(element);
            }
            fill += 1;
        }
        Err(fill)
    }

    /// Sets `field` to `value`. A set ignores the value.
    pub fn insert(
        &mut self,
        hash: u64,
        field: &[u8],
        value: &[u8],
        rehash: Rehash<'_>,
    ) -> Inserted {
        debug_assert_eq!(rehash(field), hash, "the hash is that of the field");

        let address = self.table.address(hash);
        let bucket_len = match self.find(self.table.at(address), hash, field) {
            Ok(element) => {
                if self.shape == Shape::Pairs {
                    self.replace(address, element, value);
                }
                return Inserted::Replaced;
            }
            Err(bucket_len) => bucket_len,
        };

        let field = PackedString::new(field, &mut self.longs);
        let value = match self.shape {
            Shape::Members => None,
            Shape::Pairs => Some(PackedString::new(value, &mut self.longs)),
        };
        let size = 1 + field.size() + value.map_or(0, PackedString::size);

        // The new element goes to the end of its bucket: a byte of the hash, the field, and the value.
        let block = self.table.at_mut(address);
        let old = block.bytes().len();
        let hole = block.splice(old, old, size);
        hole[0] = tag(hash);
        let rest = field.write(&mut hole[1..]);
        if let Some(value) = value {
            value.write(rest);
        }

        self.block_bytes += heap_bytes(old + size) - heap_bytes(old);
        self.table.added(bucket_len + 1);
        if self.table.is_full() {
            self.grow(rehash);
        }
        Inserted::New
    }

    /// Adds fields that do not exist yet, each with its hash and value, and adds no bucket. It restores fields that the
    /// owner has kept elsewhere. If they are in scan order, this takes one allocation for each bucket instead of one for each field.
    pub fn put_back<'e>(&mut self, elements: impl Iterator<Item = (u64, &'e [u8], &'e [u8])>) {
        let mut elements = elements.peekable();
        let mut packed = Vec::new();
        while let Some(&(hash, ..)) = elements.peek() {
            let address = self.table.address(hash);
            let mut fill = self.table.at(address).elements(self.shape).count();

            // Pack the next elements that belong in this bucket.
            let mut size = 0;
            while let Some((hash, field, value)) =
                elements.next_if(|(hash, ..)| self.table.address(*hash) == address)
            {
                debug_assert!(!self.contains(hash, field), "the field is new");
                let field = PackedString::new(field, &mut self.longs);
                let value = match self.shape {
                    Shape::Members => None,
                    Shape::Pairs => Some(PackedString::new(value, &mut self.longs)),
                };
                size += 1 + field.size() + value.map_or(0, PackedString::size);
                packed.push((tag(hash), field, value));
                fill += 1;
                self.table.added(fill);
            }

            let block = self.table.at_mut(address);
            let old = block.bytes().len();
            let mut hole = block.splice(old, old, size);
            for (tag, field, value) in packed.drain(..) {
                hole[0] = tag;
                hole = field.write(&mut hole[1..]);
                if let Some(value) = value {
                    hole = value.write(hole);
                }
            }
            self.block_bytes += heap_bytes(old + size) - heap_bytes(old);
        }
    }

    /// Replaces the value of `element`.
    fn replace(&mut self, address: usize, element: Element, value: &[u8]) {
        let block = self.table.at_mut(address);
        // A long value is stored in `longs`, and the bucket has only its index.
        let old = element.value.long_string(block.bytes());
        let value = match old {
            Some(index) if value.len() > block::INLINE_MAX => {
                self.longs.set(index, value);
                return;
            }
            Some(index) => {
                self.longs.remove(index);
                PackedString::Inline(value)
            }
            None => PackedString::new(value, &mut self.longs),
        };

        let start = element.field.end;
        let end = element.value.end;
        if value.size() == end - start {
            value.write(&mut block.bytes_mut()[start..end]);
            return;
        }

        self.block_bytes -= heap_bytes(block.bytes().len());
        value.write(block.splice(start, end, value.size()));
        self.block_bytes += heap_bytes(block.bytes().len());
    }

    /// Removes `field`; returns whether it existed.
    pub fn remove(&mut self, hash: u64, field: &[u8]) -> bool {
        let was_there = self.remove_without_shrinking(hash, field);
        if was_there && self.table.is_sparse() {
            self.shrink();
        }
        was_there
    }

    /// Adds or removes a bucket, if a table of `len` fields would. Returns whether it has. For an owner that keeps some of the fields
    /// elsewhere for a time.
    pub fn fit(&mut self, len: usize, rehash: Rehash<'_>) -> bool {
        let buckets = self.buckets();
        if self.table.is_full_with(len) {
            self.grow(rehash);
        } else if self.table.is_sparse_with(len) {
            self.shrink();
        }
        self.buckets() != buckets
    }

    /// Like [`Self::remove`], but keeps all buckets.
    #[inline]
    pub fn remove_without_shrinking(&mut self, hash: u64, field: &[u8]) -> bool {
        let address = self.table.address(hash);
        let Ok(element) = self.find(self.table.at(address), hash, field) else {
            return false;
        };
        let block = self.table.at_mut(address);
        free_longs(block, element, &mut self.longs);
        self.block_bytes -= heap_bytes(block.bytes().len());
        block.splice(element.start, element.end(), 0);
        self.block_bytes += heap_bytes(block.bytes().len());
        self.table.removed(bucket_len(self.shape));
        true
    }

    /// Like [`Self::remove_without_shrinking`], for all fields in the bucket of `hash`. Returns their number.
    pub fn remove_bucket(&mut self, hash: u64) -> usize {
        let block = std::mem::take(self.table.at_mut(self.table.address(hash)));
        let mut count = 0;
        for element in block.elements(self.shape) {
            free_longs(&block, element, &mut self.longs);
            count += 1;
        }
        self.block_bytes -= heap_bytes(block.bytes().len());
        self.table.removed_several(count, bucket_len(self.shape));
        count
    }

    /// The fields in the bucket of `hash`, with their values.
    pub fn bucket(&self, hash: u64) -> impl Iterator<Item = (&[u8], &[u8])> {
        let block = self.table.at(self.table.address(hash));
        let elements = block.elements(self.shape);
        elements.map(move |element| self.field_and_value(block, element))
    }

    /// The first and the last hash that belong in the bucket of `hash`, with their bits reversed as in the order of a scan.
    pub fn bucket_span(&self, hash: u64) -> (u64, u64) {
        let (_, next) = self.table.scan(hash);
        let first = (self.table.address(hash) as u64).reverse_bits();
        (first, next.reverse_bits().wrapping_sub(1))
    }

    fn grow(&mut self, rehash: Rehash<'_>) {
        let shape = self.shape;
        let longs = &self.longs;
        let bytes = &mut self.block_bytes;
        let split = |siblings: Siblings<'_, Block>| {
            *bytes -= heap_bytes(siblings.low.bytes().len());
            *siblings.high = siblings.low.split(shape, |block, element| {
                rehash(element.field.bytes(block, longs)) & siblings.bit != 0
            });
            *bytes += heap_bytes(siblings.low.bytes().len());
            *bytes += heap_bytes(siblings.high.bytes().len());
        };
        self.table.grow(split, bucket_len(shape));
    }

    fn shrink(&mut self) {
        let bytes = &mut self.block_bytes;
        let join = |siblings: Siblings<'_, Block>| {
            let low = siblings.low.bytes().len();
            let high = siblings.high.bytes();
            *bytes -= heap_bytes(low) + heap_bytes(high.len());
            siblings
                .low
                .splice(low, low, high.len())
                .copy_from_slice(high);
            *bytes += heap_bytes(siblings.low.bytes().len());
        };
        self.table.shrink(join, bucket_len(self.shape));
    }

    fn field_and_value<'a>(&'a self, block: &'a Block, element: Element) -> (&'a [u8], &'a [u8]) {
        let field = element.field.bytes(block.bytes(), &self.longs);
        (field, element.value.bytes(block.bytes(), &self.longs))
    }

    /// Calls `visit` for the fields and values of one bucket, and returns the cursor for the next call.
    ///
    /// 0 is both the start and the end. Every field that exists from the first call to the last is visited at
    /// least once. Any cursor is harmless.
    pub fn scan(&self, cursor: u64, visit: &mut dyn FnMut(&[u8], &[u8])) -> u64 {
        let (block, next) = self.table.scan(cursor);
        for element in block.elements(self.shape) {
            let (field, value) = self.field_and_value(block, element);
            visit(field, value);
        }
        next
    }

    /// A uniformly random field with its value; `None` if the table is empty.
    ///
    /// `random` returns uniform random numbers, of which this uses a few.
    pub fn sample(&self, random: &mut dyn FnMut() -> u64) -> Option<(&[u8], &[u8])> {
        self.table.sample(random, prefetch_block, |block, number| {
            prefetch_long_block(block);
            let element = block.elements(self.shape).nth(number)?;
            Some(self.field_and_value(block, element))
        })
    }

    /// All fields with their values, in any order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.part(0..self.buckets())
    }

    /// The number of buckets, for [`Self::part`].
    pub const fn buckets(&self) -> usize {
        self.table.buckets()
    }

    /// The fields in these buckets with their values. Fields stay in their buckets while the table does not change.
    pub fn part(&self, buckets: Range<usize>) -> impl Iterator<Item = (&[u8], &[u8])> {
        buckets.flat_map(move |bucket| {
            if bucket + AHEAD < self.buckets() {
                prefetch_block(self.table.at(bucket + AHEAD));
            }
            let block = self.table.at(bucket);
            let elements = block.elements(self.shape);
            elements.map(move |element| self.field_and_value(block, element))
        })
    }

    /// Frees about `budget` fields, bucket by bucket, and subtracts their number from `budget`.
    ///
    /// The table stays usable with the remaining fields.
    pub fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && !self.is_empty() {
            let before = self.len();
            let block = self.table.take_last(bucket_len(self.shape));
            self.block_bytes -= heap_bytes(block.bytes().len());
            for element in block.elements(self.shape) {
                free_longs(&block, element, &mut self.longs);
            }
            debug_assert!(
                !self.is_empty() || self.block_bytes == 0 && self.longs.len() == 0,
                "an empty table has no blocks and no long strings"
            );
            let gone = u32::try_from(before - self.len()).unwrap_or(u32::MAX);
            *budget = budget.saturating_sub(gone.max(1));
        }
    }

    /// Asserts the invariants.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self, rehash: Rehash<'_>) {
        self.table.check(bucket_len(self.shape));
        self.longs.check();

        let mut bytes = 0;
        let mut longs = 0;
        for (address, block) in self.table.iter().enumerate() {
            bytes += heap_bytes(block.bytes().len());
            for element in block.elements(self.shape) {
                let hash = rehash(self.field_and_value(block, element).0);
                assert_eq!(self.table.address(hash), address, "the bucket of the hash");
                assert_eq!(
                    block.bytes()[element.start],
                    tag(hash),
                    "the byte of the hash"
                );
                let names =
                    [element.field, element.value].map(|part| part.long_string(block.bytes()));
                longs += names.iter().flatten().count();
            }
        }

        assert_eq!(bytes, self.block_bytes, "bytes of the blocks");
        assert_eq!(longs, self.longs.len(), "each long string has one user");
    }

    /// Shows the heap blocks to active defrag.
    pub fn defragment(&mut self, mover: &mut Mover) {
        self.table
            .defragment(mover, |mover, block| block.defragment(mover));
        self.longs.defragment(mover);
    }
}

/// Returns a function that counts the elements of a block.
fn bucket_len(shape: Shape) -> impl Fn(&Block) -> usize {
    move |block| block.elements(shape).count()
}

/// Frees the long strings of an element that is being removed.
fn free_longs(block: &Block, element: Element, longs: &mut LongStrings) {
    for part in [element.field, element.value] {
        if let Some(index) = part.long_string(block.bytes()) {
            longs.remove(index);
        }
    }
}

/// Prefetches the first two cache lines of a block.
#[inline]
fn prefetch_block(block: &Block) {
    let at = block.bytes().as_ptr();
    prefetch::line(at);
    prefetch::line(at.wrapping_add(LINE));
}

/// Prefetches all of a block with long elements. A walk would otherwise wait for one cache miss after the other.
#[inline]
fn prefetch_long_block(block: &Block) {
    if block.bytes().len() > SHORT_BLOCK_BYTES {
        prefetch::prefetch_all(block.bytes());
    }
}
