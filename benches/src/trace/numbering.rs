//! Numbers the keys of a trace in the order of their first requests, and counts the requests for each.
//!
//! A large trace misses the CPU cache at almost every lookup. Unlike `HashMap`, this table can prefetch a key's slot, so
//! the misses of consecutive requests overlap.

use anyhow::{Result, ensure};
use dovetail_memory::prefetch;

const INITIAL_SLOTS: usize = 1024;

#[derive(Clone, Copy, Default)]
struct Slot {
    key: u64,
    number: u32,
    /// 0 in an empty slot. Saturates.
    requests: u32,
}

/// A hash table with linear probing, which is at most three quarters full.
pub(super) struct Numbering {
    /// The length is a power of two.
    slots: Vec<Slot>,
    keys: u32,
}

impl Numbering {
    pub(super) fn new() -> Self {
        Self {
            slots: vec![Slot::default(); INITIAL_SLOTS],
            keys: 0,
        }
    }

    /// The number of different keys, which is also the number that the next new key gets.
    pub(super) fn keys(&self) -> u32 {
        self.keys
    }

    /// The number of requests for each key, in no particular order.
    pub(super) fn request_counts(&self) -> Vec<u32> {
        let counts = self.slots.iter().map(|slot| slot.requests);
        counts.filter(|&count| count > 0).collect()
    }

    #[inline]
    pub(super) fn prefetch(&self, key: u64) {
        prefetch(&self.slots[self.home_of(key)]);
    }

    /// Counts a request for `key`, and returns the key's number.
    #[inline]
    pub(super) fn count(&mut self, key: u64) -> Result<u32> {
        let index = self.index_of(key);
        let slot = &mut self.slots[index];
        if slot.requests > 0 {
            slot.requests = slot.requests.saturating_add(1);
            return Ok(slot.number);
        }

        let number = self.keys;
        ensure!(
            number < u32::MAX - 1,
            "has more than 4 billion keys: read a part of it with requests=N"
        );
        *slot = Slot {
            key,
            number,
            requests: 1,
        };
        self.keys += 1;
        if self.keys as usize > self.slots.len() / 4 * 3 {
            self.grow();
        }
        Ok(number)
    }

    /// The first slot to probe. Block addresses are regular, so the key is mixed first. The index comes from the high
    /// bits, which lets [`Self::grow`] write the new table from front to back.
    #[inline]
    fn home_of(&self, key: u64) -> usize {
        const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
        let mixed = key.wrapping_mul(FACTOR);
        let hash = (mixed ^ (mixed >> 32)).wrapping_mul(FACTOR);
        usize::try_from(hash >> (u64::BITS - self.slots.len().trailing_zeros())).unwrap_or(0)
    }

    /// The slot that has `key`, or else the empty slot where it belongs.
    #[inline]
    fn index_of(&self, key: u64) -> usize {
        let mut index = self.home_of(key);
        while self.slots[index].key != key && self.slots[index].requests > 0 {
            index = (index + 1) & (self.slots.len() - 1);
        }
        index
    }

    #[cold]
    fn grow(&mut self) {
        let larger = vec![Slot::default(); 2 * self.slots.len()];
        for slot in std::mem::replace(&mut self.slots, larger) {
            if slot.requests > 0 {
                let index = self.index_of(slot.key);
                self.slots[index] = slot;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_numbers_while_the_table_grows() {
        let mut numbering = Numbering::new();
        for number in (0..5000).chain(0..5000) {
            assert_eq!(numbering.count(u64::from(number) << 40).unwrap(), number);
        }
        assert_eq!(numbering.request_counts(), [2; 5000]);
    }
}
