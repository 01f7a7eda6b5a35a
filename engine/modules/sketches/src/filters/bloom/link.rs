//! A *link* describes one of the tables (sub-filters) of a scalable Bloom filter, and tests and sets the bits of an
//! item in that table.

use crate::filters::fields::require;
use dovetail_memory::prefetch;
use dovetail_seam::value_type::Damaged;

/// The maximum number of bits of one item. The lowest error rate that a double can hold needs 1,075.
const HASHES_MAX: u32 = 2048;
/// The number of bits that a lookup tests without a branch, so that the CPU loads them at the same time.
const TESTED_TOGETHER: u32 = 4;
/// A table of up to this many bytes is not prefetched, because it probably is in the CPU cache.
const CACHED_BYTES: usize = 1 << 20;
/// The maximum number of bits of one item that are prefetched.
const PREFETCHED_MAX: u32 = 16;

/// A divisor with its reciprocal, which replaces a division by two multiplications (Barrett reduction).
#[derive(Clone, Copy, Debug, PartialEq)]
struct Modulus {
    divisor: u64,
    reciprocal: u64,
}

impl Modulus {
    fn new(divisor: u64) -> Self {
        Self {
            divisor,
            reciprocal: u64::MAX / divisor,
        }
    }

    /// Computes `number % divisor`.
    #[inline]
    fn reduce(self, number: u64) -> u64 {
        // This quotient is exact, or too low by one.
        let quotient = ((u128::from(number) * u128::from(self.reciprocal)) >> 64) as u64;
        let rest = number - quotient * self.divisor;
        rest.min(rest.wrapping_sub(self.divisor))
    }
}

/// Describes one table of a Bloom filter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Link {
    /// The number of items at which the table is full.
    pub(super) capacity: u64,
    /// The number of items that were added to the table.
    pub(super) items: u64,
    /// The rate of false positives of the full table.
    pub(super) error: f64,
    /// The number of bits that each item sets.
    pub(super) hashes: u32,
    /// The number of bits in use.
    modulus: Modulus,
}

impl Link {
    /// Describes a table of `bytes` bytes that holds `items`, and uses its first `bits` bits.
    pub(super) fn new(
        capacity: u64,
        items: u64,
        error: f64,
        hashes: u32,
        bits: u64,
        bytes: u64,
    ) -> Result<Self, Damaged> {
        let is_in_range = (1..=HASHES_MAX).contains(&hashes);
        require(is_in_range, "the number of hashes is out of range")?;
        let fits = bits > 0 && bits.div_ceil(8) <= bytes;
        require(fits, "a table has the wrong size")?;

        Ok(Self {
            capacity,
            items,
            error,
            hashes,
            modulus: Modulus::new(bits),
        })
    }

    /// The steps that testing or setting all bits of an item takes.
    pub(super) fn item_steps(&self) -> u64 {
        self.hashes.div_ceil(TESTED_TOGETHER).into()
    }

    pub(super) fn is_full(&self) -> bool {
        self.items >= self.capacity
    }

    /// The index of the byte and the mask of the bit that `hash` selects.
    #[inline]
    fn locate(&self, hash: u64) -> (usize, u8) {
        let bit = self.modulus.reduce(hash);
        ((bit / 8) as usize, 1 << (bit % 8))
    }

    /// Whether all bits of an item are set. `hash` gives the hash for each of its bits.
    #[inline]
    pub(super) fn contains(&self, table: &[u8], hash: impl Fn(u32) -> u64) -> bool {
        let mut missing = 0;
        for number in 0..self.hashes {
            let (byte, mask) = self.locate(hash(number));
            missing |= !table[byte] & mask;
            if (number + 1).is_multiple_of(TESTED_TOGETHER) && missing != 0 {
                break;
            }
        }
        missing == 0
    }

    /// Loads the first bits of an item into the CPU cache, unless the table is small enough to stay there.
    pub(super) fn prefetch<H: Fn(u32) -> u64>(&self, table: &[u8], hashes: impl FnOnce() -> H) {
        if table.len() > CACHED_BYTES {
            let hash = hashes();
            for number in 0..self.hashes.min(PREFETCHED_MAX) {
                prefetch(&table[self.locate(hash(number)).0]);
            }
        }
    }

    /// Sets all bits of an item in a table that is not full. If one of them was not set, counts the item and
    /// returns true.
    #[inline]
    pub(super) fn insert(&mut self, table: &mut [u8], hash: impl Fn(u32) -> u64) -> bool {
        let mut missing = 0;
        for number in 0..self.hashes {
            let (byte, mask) = self.locate(hash(number));
            missing |= !table[byte] & mask;
            table[byte] |= mask;
        }
        self.items += u64::from(missing != 0);
        missing != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reciprocal_gives_the_exact_remainder() {
        let edges = [
            1,
            2,
            3,
            64,
            1152,
            1 << 32,
            (1 << 63) - 1,
            1 << 63,
            u64::MAX - 1,
            u64::MAX,
        ];
        for divisor in edges {
            let last_multiple = u64::MAX / divisor * divisor;
            for number in edges
                .into_iter()
                .chain([0, last_multiple - 1, last_multiple])
            {
                assert_eq!(Modulus::new(divisor).reduce(number), number % divisor);
            }
        }
    }
}
