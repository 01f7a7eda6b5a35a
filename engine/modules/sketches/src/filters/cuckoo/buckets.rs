//! One table of a cuckoo filter: buckets of equal size, whose slots hold fingerprints of one byte.

use dovetail_base::murmur::{MULTIPLIER_32, murmur64};
use std::ops::Range;

/// The content of a slot without a fingerprint.
pub(super) const FREE: u8 = 0;

/// The fingerprint and the hash of an item. A filter stores only the fingerprint.
#[derive(Clone, Copy, Debug)]
pub(super) struct Item {
    /// The byte that stands for the item in a slot. It is never [`FREE`].
    pub(super) fingerprint: u8,
    /// A number whose low bits select one of the two buckets in which the item may be.
    pub(super) hash: u64,
}

impl Item {
    /// Hashes an item once for all tables.
    pub(super) fn of(bytes: &[u8]) -> Self {
        let hash = murmur64(bytes, 0);
        let fingerprint = (hash % 255) as u8 + 1;
        Self { fingerprint, hash }
    }

    /// The same item, with the hash that selects its other bucket.
    fn other(self) -> Self {
        let hash = self.hash ^ (u64::from(self.fingerprint) * u64::from(MULTIPLIER_32));
        Self { hash, ..self }
    }
}

/// The layout of one table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Buckets {
    /// The number of buckets, a power of two.
    pub(super) count: u64,
    /// The number of slots in each bucket.
    pub(super) size: usize,
}

impl Buckets {
    /// The slots of the bucket that the hash of `item` selects.
    #[inline]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the bucket is in a table in memory"
    )]
    fn slots(self, item: Item) -> Range<usize> {
        let start = (item.hash & (self.count - 1)) as usize * self.size;
        start..start + self.size
    }

    /// The first slot in the bucket of `item` that holds `content`.
    #[inline]
    fn find(self, table: &[u8], item: Item, content: u8) -> Option<usize> {
        self.slots(item).find(|slot| table[*slot] == content)
    }

    /// Changes the first slot with the content `old` in the two buckets of `item`. Returns whether there was one.
    #[inline]
    fn replace(self, table: &mut [u8], item: Item, old: u8, new: u8) -> bool {
        let found = self
            .find(table, item, old)
            .or_else(|| self.find(table, item.other(), old));
        found.map(|slot| table[slot] = new).is_some()
    }

    /// The number of slots with the fingerprint of `item` in its two buckets. If both are the same bucket, each slot
    /// counts twice, as in Redis.
    #[inline]
    pub(super) fn count(self, table: &[u8], item: Item) -> usize {
        let pairs = table[self.slots(item)]
            .iter()
            .zip(&table[self.slots(item.other())]);
        let matches = |slot: &u8| usize::from(*slot == item.fingerprint);
        pairs
            .map(|(one, other)| matches(one) + matches(other))
            .sum()
    }

    /// Puts `item` into a free slot of one of its buckets. Returns false if both are full.
    pub(super) fn insert(self, table: &mut [u8], item: Item) -> bool {
        self.replace(table, item, FREE, item.fingerprint)
    }

    /// Removes one copy of `item`. Returns false if there is none.
    pub(super) fn remove(self, table: &mut [u8], item: Item) -> bool {
        self.replace(table, item, item.fingerprint, FREE)
    }

    /// Inserts an item whose buckets are full: it takes the slot of another item, which moves to its own other bucket,
    /// and so on. If `moves_max` moves reach no free slot, undoes them all and returns false.
    pub(super) fn displace(self, table: &mut [u8], mut item: Item, moves_max: u16) -> bool {
        let swap = |table: &mut [u8], item: &mut Item, step: u16| {
            let slot = self.slots(*item).start + usize::from(step) % self.size;
            std::mem::swap(&mut table[slot], &mut item.fingerprint);
        };
        for step in 0..moves_max {
            swap(table, &mut item, step);
            item = item.other();
            if let Some(slot) = self.find(table, item, FREE) {
                table[slot] = item.fingerprint;
                return true;
            }
        }
        for step in (0..moves_max).rev() {
            item = item.other();
            swap(table, &mut item, step);
        }
        false
    }
}
