//! Numbers the keys of a trace in the order of their first requests, and counts the requests for each.
//!
//! A large trace is limited by cache misses and page faults, so the layout is compact. The keys are in an array, in the
//! order of their numbers, which keeps popular keys and recent keys together. A hash table of 4-byte slots finds them.
//! Unlike `HashMap`, it looks up many keys at once, so that their cache misses overlap.

use anyhow::{Result, ensure};
use dovetail_memory::prefetch;

const INITIAL_SLOTS: usize = 1024;
/// Half of the largest table whose slots can hold a number.
const KEYS_MAX: usize = 1 << 31;
/// The number of keys that are looked up together. Their slots stay in the L1 cache.
const GROUP: usize = 256;
/// How many keys ahead memory is prefetched.
const AHEAD: usize = 16;
/// These slots fit into the L2 cache.
const RECENT_SLOTS: usize = 1 << 14;
const EMPTY: u32 = 0;

/// A key with its bits mixed, because block addresses are regular. No two keys have the same hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hash(u64);

impl Hash {
    #[inline]
    pub(super) fn of(key: u64) -> Self {
        const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
        let mixed = key.wrapping_mul(FACTOR);
        Self((mixed ^ (mixed >> 32)).wrapping_mul(FACTOR))
    }

    #[inline]
    fn recent_index(self) -> usize {
        (self.0 >> 16 & 0xffff) as usize % RECENT_SLOTS
    }
}

#[derive(Clone, Copy)]
#[repr(C, packed(4))]
struct Entry {
    hash: Hash,
    /// Saturates.
    requests: u32,
}

impl Entry {
    #[inline]
    fn count(&mut self) {
        self.requests = self.requests.saturating_add(1);
    }
}

pub(super) struct Numbering {
    /// The keys, by their numbers.
    entries: Vec<Entry>,
    /// A table with linear probing, at most half full. Its length is a power of two. The bits of a slot
    /// within `mask` are a key's number plus 1. The others come from its hash, and save most comparisons of keys.
    slots: Vec<u32>,
    /// The number of slots minus 1.
    mask: u32,
    /// Copies of the slots that were used recently. They are only hints, and can be out of date.
    recent: Box<[u32; RECENT_SLOTS]>,
}

impl Numbering {
    pub(super) fn new() -> Self {
        let mut numbering = Self {
            entries: Vec::new(),
            slots: Vec::new(),
            mask: 0,
            recent: Box::new([EMPTY; _]),
        };
        numbering.rebuild(INITIAL_SLOTS);
        numbering
    }

    /// The number of different keys, which is also the number that the next new key gets.
    pub(super) fn keys(&self) -> usize {
        self.entries.len()
    }

    /// The number of requests for each key.
    pub(super) fn into_request_counts(self) -> Vec<u32> {
        drop(self.slots);
        self.entries.iter().map(|entry| entry.requests).collect()
    }

    /// Counts a request for a key, and returns the key's number.
    pub(super) fn count(&mut self, hash: Hash) -> Result<u32> {
        self.reserve(1)?;
        Ok(self.count_reserved(hash))
    }

    /// Like [`Self::count`] for each of `hashes`, but faster. Writes the numbers to `numbers`.
    pub(super) fn count_all(&mut self, hashes: &[Hash], numbers: &mut [u32]) -> Result<()> {
        self.reserve(hashes.len())?;
        for (hashes, numbers) in hashes.chunks(GROUP).zip(numbers.chunks_mut(GROUP)) {
            self.guess_numbers(hashes, numbers);
            for (&hash, number) in hashes.iter().zip(numbers) {
                match self.entries.get_mut(*number as usize) {
                    Some(entry) if { entry.hash } == hash => entry.count(),
                    _ => {
                        *number = self.count_reserved(hash);
                        self.recent[hash.recent_index()] = self.tag_of(hash) | (*number + 1);
                    }
                }
            }
        }
        Ok(())
    }

    /// Finds the numbers of most known keys of a group, and prefetches their entries. Other keys get any number.
    ///
    /// No branch here depends on the data, so the CPU waits for many cache misses at once.
    fn guess_numbers(&mut self, hashes: &[Hash], numbers: &mut [u32]) {
        let mut others = [0; GROUP];
        let mut count = 0;
        for (index, (&hash, number)) in hashes.iter().zip(&mut *numbers).enumerate() {
            *number = (self.recent[hash.recent_index()] ^ self.tag_of(hash)).wrapping_sub(1);
            others[count] = index;
            count += usize::from(*number > self.mask);
        }

        // The keys that were not used recently need the large table.
        for &index in &others[..count] {
            prefetch(&self.slots[self.home_of(hashes[index])]);
        }
        for &index in &others[..count] {
            let hash = hashes[index];
            let (home, tag) = (self.home_of(hash), self.tag_of(hash));
            let next = (home + 1) & self.mask as usize;
            // Nearly all keys are in one of two slots. A slot with another tag keeps high bits, so it is the larger.
            let untagged = (self.slots[home] ^ tag).min(self.slots[next] ^ tag);
            self.recent[hash.recent_index()] = untagged ^ tag;
            numbers[index] = untagged.wrapping_sub(1);
        }

        let Some(last) = self.keys().checked_sub(1) else {
            return;
        };
        for &number in &*numbers {
            prefetch(&self.entries[last.min(number as usize)]);
        }
    }

    fn count_reserved(&mut self, hash: Hash) -> u32 {
        let tag = self.tag_of(hash);
        let mut index = self.home_of(hash);
        while self.slots[index] != EMPTY {
            let untagged = self.slots[index] ^ tag;
            if untagged <= self.mask {
                let number = untagged - 1;
                let entry = &mut self.entries[number as usize];
                if { entry.hash } == hash {
                    entry.count();
                    return number;
                }
            }
            index = (index + 1) & self.mask as usize;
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
    fn reserve(&mut self, more: usize) -> Result<()> {
        let keys = self.keys() + more;
        if keys > self.slots.len() / 2 {
            ensure!(
                keys <= KEYS_MAX,
                "has more than 2 billion keys: read a part of it with requests=N"
            );
            self.rebuild((2 * keys).next_power_of_two());
        }
        Ok(())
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
        let mut numbering = Numbering::new();
        for (&hash, number) in hashes[..2000].iter().zip(0..) {
            assert_eq!(numbering.count(hash).unwrap(), number);
        }

        let mut numbers = vec![0; hashes.len()];
        numbering.count_all(&hashes, &mut numbers).unwrap();
        assert_eq!(numbers, Vec::from_iter(0..5000));
        let counts = numbering.into_request_counts();
        assert_eq!(counts, [[2; 2000].as_slice(), &[1; 3000]].concat());
    }

    #[test]
    fn keys_with_the_same_slot_and_tag_are_told_apart() {
        let mut numbering = Numbering::new();
        let numbers =
            [1, 2, 3, 2, 1].map(|low| numbering.count(Hash(u64::MAX << 32 | low)).unwrap());
        assert_eq!(numbers, [0, 1, 2, 1, 0]);
    }
}
