//! Numbers the keys of a trace in the order of their first requests, and counts the requests for each.
//!
//! The keys are in an array, in the order of their numbers, which keeps popular keys together. A hash table of 4-byte
//! slots finds them. Unlike `HashMap`, it can prefetch.

use dovetail_memory::prefetch;

use super::stats::Popularity;

const INITIAL_SLOTS: usize = 1024;
/// How many keys ahead memory is prefetched.
const AHEAD: usize = 12;
const EMPTY: u32 = 0;
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

/// A key with its bits mixed, because block addresses are regular. No two keys have the same hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hash(u64);

impl Hash {
    #[inline]
    pub(super) fn of(key: u64) -> Self {
        let mixed = key.wrapping_mul(FACTOR);
        Self((mixed ^ (mixed >> 32)).wrapping_mul(FACTOR))
    }

    #[inline]
    pub(super) fn bits(self) -> u64 {
        self.0
    }

    #[inline]
    pub(super) fn from_bytes(bytes: [u8; 8]) -> Self {
        Self(u64::from_le_bytes(bytes))
    }

    /// A number of `bits` bits. The hash is mixed again, so that the keys of one partition still spread over a table.
    #[inline]
    pub(super) fn partition(self, bits: u32) -> u32 {
        (self.0.wrapping_mul(FACTOR) >> 32) as u32 >> (u32::BITS - bits)
    }
}

#[derive(Clone, Copy)]
#[repr(C, packed(4))]
struct Entry {
    hash: Hash,
    /// Saturates.
    requests: u32,
}

pub(super) struct Numbering {
    /// The keys, by their numbers.
    entries: Vec<Entry>,
    /// A table with linear probing, at most a third full. Its length is a power of two. The bits of a slot
    /// within `mask` are a key's number plus 1. The others come from its hash, and save most comparisons of keys.
    slots: Vec<u32>,
    /// The number of slots minus 1.
    mask: u32,
    /// The most keys to number.
    keys_max: u32,
}

impl Numbering {
    /// What a new key gets if the table is full.
    pub(super) const NO_NUMBER: u32 = u32::MAX;

    pub(super) fn new(keys_max: u32) -> Self {
        let mut numbering = Self {
            entries: Vec::new(),
            slots: Vec::new(),
            mask: 0,
            keys_max,
        };
        numbering.rebuild(INITIAL_SLOTS);
        numbering
    }

    /// The number of different keys, which is also the number that the next new key gets.
    pub(super) fn keys(&self) -> usize {
        self.entries.len()
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.keys() == self.keys_max as usize
    }

    /// Adds the keys to `popularity`, and forgets them. The table keeps its size.
    pub(super) fn drain_into(&mut self, popularity: &mut Popularity) {
        for entry in self.entries.drain(..) {
            popularity.add_key(entry.requests);
        }
        self.slots.fill(EMPTY);
    }

    /// Counts a request for a key, and returns the key's number.
    pub(super) fn count(&mut self, hash: Hash) -> u32 {
        self.reserve(1);
        self.count_reserved(hash)
    }

    /// Like [`Self::count`] for each of `hashes`, but faster. Writes the numbers to `numbers`.
    pub(super) fn count_all(&mut self, hashes: &[Hash], numbers: &mut [u32]) {
        self.reserve(hashes.len());
        for (index, (&hash, number)) in hashes.iter().zip(numbers).enumerate() {
            if let Some(&later) = hashes.get(index + 2 * AHEAD) {
                prefetch(&self.slots[self.home_of(later)]);
                self.prefetch_entry(hashes[index + AHEAD]);
            }
            *number = self.count_reserved(hash);
        }
    }

    /// Prefetches the entry of a key if it has its first slot, and otherwise the last entry.
    #[inline(always)]
    fn prefetch_entry(&self, hash: Hash) {
        let number = (self.slots[self.home_of(hash)] ^ self.tag_of(hash)).wrapping_sub(1);
        let last = self.keys().saturating_sub(1);
        if let Some(entry) = self.entries.get(last.min(number as usize)) {
            prefetch(entry);
        }
    }

    #[inline(always)]
    fn count_reserved(&mut self, hash: Hash) -> u32 {
        let tag = self.tag_of(hash);
        let mut index = self.home_of(hash);
        while self.slots[index] != EMPTY {
            let untagged = self.slots[index] ^ tag;
            if untagged <= self.mask {
                let number = untagged - 1;
                let entry = &mut self.entries[number as usize];
                if { entry.hash } == hash {
                    entry.requests = entry.requests.saturating_add(1);
                    return number;
                }
            }
            index = (index + 1) & self.mask as usize;
        }

        if self.is_full() {
            return Self::NO_NUMBER;
        }
        let number = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        self.slots[index] = tag | (number + 1);
        self.entries.push(Entry { hash, requests: 1 });
        number
    }

    /// The first slot to probe.
    #[inline]
    fn home_of(&self, hash: Hash) -> usize {
        ((hash.0 >> 32) as u32 & self.mask) as usize
    }

    /// The bits of a hash that its slot keeps.
    #[inline]
    fn tag_of(&self, hash: Hash) -> u32 {
        (hash.0 >> 32) as u32 & !self.mask
    }

    /// Makes room in the table for `more` new keys.
    #[inline]
    fn reserve(&mut self, more: usize) {
        let keys = self.keys() + more;
        if keys > self.slots.len() / 3 {
            self.rebuild((3 * keys).next_power_of_two());
        }
    }

    #[cold]
    fn rebuild(&mut self, slots: usize) {
        // The entries are enough to fill the new table, so it can take over the memory of the old one.
        self.slots.clear();
        self.slots.resize(slots, EMPTY);
        self.mask = u32::try_from(slots - 1).unwrap_or(u32::MAX);

        for (entry, number) in self.entries.iter().zip(0_u32..) {
            if let Some(later) = self.entries.get(number as usize + AHEAD) {
                prefetch(&self.slots[self.home_of(later.hash)]);
            }
            let mut index = self.home_of(entry.hash);
            while self.slots[index] != EMPTY {
                index = (index + 1) & self.mask as usize;
            }
            self.slots[index] = self.tag_of(entry.hash) | (number + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_numbers_while_the_table_grows() {
        let hashes = Vec::from_iter((0..5000).map(|key| Hash::of(key << 40)));
        let mut numbering = Numbering::new(4000);
        for (&hash, number) in hashes[..2000].iter().zip(0..) {
            assert_eq!(numbering.count(hash), number);
        }

        let mut numbers = vec![0; hashes.len()];
        numbering.count_all(&hashes, &mut numbers);
        assert_eq!(numbers[..4000], Vec::from_iter(0..4000));
        assert_eq!(numbers[4000..], [Numbering::NO_NUMBER; 1000]);

        let mut popularity = Popularity::default();
        numbering.drain_into(&mut popularity);
        assert_eq!(
            (popularity.keys(), popularity.one_hit_wonders()),
            (4000, 2000)
        );
    }

    #[test]
    fn keys_with_the_same_slot_and_tag_are_told_apart() {
        let mut numbering = Numbering::new(3);
        let numbers = [1, 2, 3, 2, 1].map(|low| numbering.count(Hash(u64::MAX << 32 | low)));
        assert_eq!(numbers, [0, 1, 2, 1, 0]);
    }
}
