//! Keeps the total size of the large objects in a store, so that its owner need not walk the store to learn it.
//!
//! Shape: the store notes each record whose object may change, appear or go. A change comes after its note, so the record is
//! weighed later: when another one takes its place among the recent ones, or when the total is asked for.
//! Invariant: `weights` has the weight of every locator that is not in `recent`, unless that weight is 0.
//! Cost: one comparison for a record that has changed recently, and else a lookup. Records without an object cost nothing.

use std::hash::{BuildHasherDefault, Hasher};

use crate::entry_ref::EntryRef;
use crate::radix_queue::Locator;
use crate::table::Table;

/// The number of records that can change in turn without being weighed.
const RECENT: usize = 32;
/// 2^64 divided by the golden ratio. Multiplying by it spreads the bits of a locator over the whole word.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// The bytes of a record's object if the owner of the store counts it as large, and else 0. It must cost O(1).
pub type Weigh<T> = fn(EntryRef<'_, T>) -> usize;

#[allow(
    clippy::allow_attributes,
    clippy::disallowed_types,
    reason = "the keys are seeded hashes, and the map is never iterated"
)]
type Weights = std::collections::HashMap<Locator, usize, BuildHasherDefault<LocatorHasher>>;

/// A locator is a hash already.
#[derive(Default)]
struct LocatorHasher(u64);

impl Hasher for LocatorHasher {
    fn write(&mut self, _bytes: &[u8]) {
        unreachable!("a locator is one word");
    }

    fn write_u64(&mut self, bits: u64) {
        self.0 = bits.wrapping_mul(SPREAD);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The large objects of one store.
pub(crate) struct LargeObjects<T> {
    weigh: Weigh<T>,
    /// The records that have changed since they were weighed, each in the place that its locator selects. An unused place has
    /// any locator, because weighing a record twice does no harm.
    recent: [Locator; RECENT],
    weights: Weights,
    /// The sum of `weights`.
    total: usize,
}

impl<T> LargeObjects<T> {
    pub(crate) fn new(weigh: Weigh<T>) -> Self {
        Self {
            weigh,
            recent: [Locator::default(); RECENT],
            weights: Weights::default(),
            total: 0,
        }
    }

    /// Forgets all records, because the store is being freed.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.weigh);
    }

    /// Notes that the object at `locator` changes, appears or goes.
    #[inline]
    pub(crate) fn note(&mut self, table: &Table<T>, locator: Locator) {
        let place = &mut self.recent[locator.prefix() as usize % RECENT];
        if *place != locator {
            let displaced = std::mem::replace(place, locator);
            self.update(table, displaced);
        }
    }

    /// The bytes of all large objects.
    pub(crate) fn total(&mut self, table: &Table<T>) -> usize {
        for locator in self.recent {
            self.update(table, locator);
        }
        self.total
    }

    /// Weighs the records at `locator`.
    #[inline(never)]
    fn update(&mut self, table: &Table<T>, locator: Locator) {
        let mut weight = 0;
        table.each_located(locator, |segment, pos| {
            weight += (self.weigh)(table.entry_ref(segment, pos));
        });

        let old = match weight {
            0 if self.weights.is_empty() => None,
            0 => self.weights.remove(&locator),
            _ => self.weights.insert(locator, weight),
        };
        self.total = self.total + weight - old.unwrap_or(0);
        if old.is_some() && self.weights.len() < self.weights.capacity() / 8 {
            self.weights.shrink_to_fit();
        }
    }
}
