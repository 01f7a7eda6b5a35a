//! Fills a [`LinearHash`] in bulk: each bucket is allocated once, and none is ever split.
//!
//! Elements are first appended to partitions, by the low bits of their hashes. When all have arrived, the table gets its
//! final number of buckets. A bucket then has elements of only one partition, so each step turns one partition into
//! buckets, within the CPU cache, and frees it.
//! Invariant: the announced number of elements chooses only the number of partitions, which is limited. All other memory
//! is for elements that have arrived.

use crate::linear_hash::{GROW, LinearHash};

/// A partition gets up to about this many elements, unless that would take more than [`PARTITIONS_MAX`].
const PARTITION_ELEMENTS: usize = 4096;
const PARTITIONS_MAX: usize = 4096;
/// One step adds this many empty buckets.
const STEP_BUCKETS: usize = 8192;
/// A full partition grows by this many items, plus a quarter. Doubling could leave half of the memory unused.
const GROWTH_MIN: usize = 32;

/// The error of a builder that was given the same field or member twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DuplicateElement;

/// The elements that wait for their buckets. Each is stored as one or more items of type `T`.
#[derive(Debug)]
pub(crate) struct Partitions<T> {
    waiting: Vec<Vec<T>>,
    /// The number of low bits of a hash that select its partition.
    bits: u32,
    elements: usize,
    /// Heap bytes of the items.
    bytes: usize,
}

impl<T> Partitions<T> {
    pub(crate) fn new(announced: usize) -> Self {
        let count = announced
            .div_ceil(PARTITION_ELEMENTS)
            .min(PARTITIONS_MAX)
            .next_power_of_two();
        Self {
            waiting: std::iter::repeat_with(Vec::new).take(count).collect(),
            bits: count.ilog2(),
            elements: 0,
            bytes: 0,
        }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether [`Self::take_next`] has returned all partitions.
    pub(crate) const fn are_taken(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Counts an element with `hash`, and returns its partition, to which the caller appends `items` items.
    #[inline]
    pub(crate) fn add(&mut self, hash: u32, items: usize) -> &mut Vec<T> {
        let partition = &mut self.waiting[hash as usize & ((1 << self.bits) - 1)];
        let capacity = partition.capacity();
        if partition.len() + items > capacity {
            partition.reserve_exact(items + GROWTH_MIN + capacity / 4);
            self.bytes += (partition.capacity() - capacity) * size_of::<T>();
        }
        self.elements += 1;
        partition
    }

    /// Takes out the next partition. Until `table` has all its buckets, it adds some instead, and returns `None`.
    pub(crate) fn take_next<B: Default>(&mut self, table: &mut LinearHash<B>) -> Option<Vec<T>> {
        // With fewer buckets than partitions, several partitions would share a bucket.
        let missing = self.elements.div_ceil(GROW).max(1 << self.bits) - table.buckets();
        for _ in 0..missing.min(STEP_BUCKETS) {
            debug_assert_eq!(table.len(), 0, "no element has to move");
            table.grow(|_| {}, |_| 0);
        }
        if missing > STEP_BUCKETS {
            return None;
        }

        let partition = self.waiting.pop()?;
        self.bytes -= partition.capacity() * size_of::<T>();
        Some(partition)
    }

    /// Puts the `elements` of one partition, each with its hash, into `table`. `is_same` compares two elements with equal
    /// hashes, and `pack` makes a bucket.
    #[inline]
    pub(crate) fn fill_buckets<B: Default, E: Copy>(
        &self,
        table: &mut LinearHash<B>,
        elements: impl Iterator<Item = (u32, E)>,
        is_same: impl Fn(u32, E, E) -> bool,
        mut pack: impl FnMut(&[(u32, E)]) -> B,
    ) -> Result<(), DuplicateElement> {
        // A bucket that is next to be split has twice the average number of elements.
        let groups = std::iter::repeat_with(|| Vec::with_capacity(2 * GROW));
        let mut groups: Vec<Vec<(u32, E)>> = groups
            .take(table.buckets().div_ceil(1 << self.bits))
            .collect();

        // Stop at the first duplicate: only duplicates can make a group long.
        for (hash, element) in elements {
            let group = &mut groups[table.address(hash.into()) >> self.bits];
            if group
                .iter()
                .any(|&(other_hash, other)| other_hash == hash && is_same(hash, other, element))
            {
                return Err(DuplicateElement);
            }
            group.push((hash, element));
        }

        for group in groups {
            if let Some(&(hash, _)) = group.first() {
                table.set_bucket(table.address(hash.into()), pack(&group), group.len());
            }
        }
        Ok(())
    }
}
