//! Recently evicted keys ("ghosts"), as a hash table of 4-byte entries in sets of eight.
//!
//! Some bits of the key's locator select the set. An entry has 16 other bits as a fingerprint, and the number of its
//! generation: a run of keys that were evicted one after the other. Only the totals of each generation are kept in
//! order, and the oldest generation is forgotten as a whole. A full set drops its oldest entry.

use super::capacity::ghosts_max;
use dovetail_seam::eviction::Locator;
use std::collections::VecDeque;
use std::mem;

const WAYS: usize = 8;
/// A generation takes keys until it has this fraction of the limit.
const GENERATIONS: u64 = 64;
/// Generations whose keys have returned weigh nothing, so their number needs a limit of its own.
const GENERATIONS_MAX: usize = 256;
/// The minimum size of the table, in sets.
const SETS_MIN: usize = 64;
/// About how much memory a key takes, with its part of the free entries.
const BYTES_PER_KEY: usize = 7;

/// An entry of the table. The fingerprint 0 marks a free entry.
#[derive(Clone, Copy, Debug, Default)]
struct Way {
    fingerprint: u16,
    generation: u16,
}

/// A set, as plain numbers: the allocator provides them zeroed, so a large table need not be written when it is made.
type Set = [u32; WAYS];

impl Way {
    #[expect(clippy::cast_possible_truncation, reason = "takes the two halves")]
    fn unpack(bits: u32) -> Self {
        Self {
            fingerprint: (bits >> 16) as u16,
            generation: bits as u16,
        }
    }

    fn pack(self) -> u32 {
        u32::from(self.fingerprint) << 16 | u32::from(self.generation)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Total {
    keys: usize,
    weight: u64,
}

/// A FIFO ghost list that remembers evicted keys in about seven bytes each.
///
/// Each key has a weight: its size in bytes, or 1 to count keys. When the weights exceed a limit, the oldest keys are
/// forgotten, a 64th of the limit at a time. About one lookup in 10,000 matches a key that was never evicted. For
/// exact ghost lists, use [`Lists`](super::Lists).
///
/// ```
/// use dovetail_backends::eviction::kit::Ghosts;
/// use dovetail_seam::eviction::Locator;
///
/// let mut ghosts = Ghosts::default();
/// let [first, second, third] = [1, 2, 3].map(Locator::from_bits);
/// for key in [first, second, third] {
///     // Keys of 100 bytes in a list of 200 bytes, which is expected to hold 2 keys.
///     ghosts.insert(key, 100, 200, 2);
/// }
/// assert!(!ghosts.take(first, 100));
/// assert!(ghosts.take(second, 100));
/// ```
#[derive(Debug, Default)]
pub struct Ghosts {
    sets: Vec<Set>,
    /// The table before the last growth. It is searched too, until its keys are forgotten, so nothing is rehashed.
    outgrown: Vec<Set>,
    /// The newest generation with keys in `outgrown`.
    last_outgrown: u16,
    /// The generations that are remembered, newest first.
    generations: VecDeque<Total>,
    /// The number of the newest generation. It wraps around.
    newest: u16,
    total: Total,
}

/// The index of a key's set in a table of `sets` sets, and its fingerprint.
#[inline]
fn place(key: Locator, sets: usize) -> (usize, u16) {
    let mixed = key.bits().wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let wide = u128::from(mixed) * sets as u128;
    let set = usize::try_from(wide >> 64).unwrap_or(0);
    let fingerprint = (mixed >> 16 & 0xffff) as u16;
    (set, fingerprint.max(1))
}

/// Removes the entry of `key` from a table, and returns its generation.
#[inline]
fn take_from(sets: &mut [Set], key: Locator) -> Option<u16> {
    let (set, fingerprint) = place(key, sets.len());
    let mut ways = sets.get_mut(set)?.iter_mut();
    let found = ways.find(|bits| Way::unpack(**bits).fingerprint == fingerprint)?;
    Some(Way::unpack(mem::take(found)).generation)
}

impl Ghosts {
    /// Remembers an evicted key, and forgets the oldest keys if the weights then exceed `limit`.
    ///
    /// `expected_keys` is an estimate of how many keys fit into `limit`. It only sizes the table.
    pub fn insert(&mut self, key: Locator, weight: u32, limit: u64, expected_keys: usize) {
        self.grow(expected_keys);

        let has_room = |newest: &Total| newest.weight < (limit / GENERATIONS).max(1);
        if !self.generations.front().is_some_and(has_room) {
            self.generations.push_front(Total::default());
            self.newest = self.newest.wrapping_add(1);
        }
        for total in [&mut self.generations[0], &mut self.total] {
            total.keys += 1;
            total.weight += u64::from(weight.max(1));
        }

        // The key takes its own old entry if it has one, then a free entry, then the oldest.
        let generation = self.newest;
        let (set, fingerprint) = place(key, self.sets.len());
        let preference = |way: Way| match way.fingerprint {
            0 => 1 << 16,
            same if same == fingerprint => 1 << 17,
            _ => u32::from(generation.wrapping_sub(way.generation)),
        };
        let ways = self.sets[set].iter_mut();
        if let Some(bits) = ways.max_by_key(|bits| preference(Way::unpack(**bits))) {
            *bits = Way {
                fingerprint,
                generation,
            }
            .pack();
        }

        self.forget_beyond(limit);
    }

    /// Forgets a key of this weight. Returns whether it was remembered, that is, whether it was evicted recently.
    pub fn take(&mut self, key: Locator, weight: u32) -> bool {
        let found = take_from(&mut self.sets, key).or_else(|| take_from(&mut self.outgrown, key));
        let Some(number) = found else {
            return false;
        };
        let age = usize::from(self.newest.wrapping_sub(number));
        let Some(generation) = self.generations.get_mut(age) else {
            return false;
        };

        // The key may have had another weight when it was evicted, or may only share a fingerprint.
        let keys = generation.keys.min(1);
        let weight = generation.weight.min(weight.max(1).into());
        for total in [generation, &mut self.total] {
            total.keys -= keys;
            total.weight -= weight;
        }
        true
    }

    /// Forgets the keys beyond `limit`, and all keys if the table is far too large. Call it from
    /// `EvictionPolicy::tidy`, so that memory is released when the cache shrinks.
    pub fn tidy(&mut self, limit: u64, expected_keys: usize) {
        self.forget_beyond(limit);
        if self.sets.len() > 8 * self.sets_needed(expected_keys) {
            *self = Self::default();
        }
    }

    /// Forgets the oldest keys while they take too much memory for a cache of `keys` keys and `bytes` bytes, by the rule
    /// of [`Lists::limit_ghost_memory`](super::Lists::limit_ghost_memory). Call it after [`Self::insert`] if the
    /// weights are sizes.
    pub fn limit_memory(&mut self, keys: usize, bytes: u64) {
        let most = ghosts_max(keys, bytes, BYTES_PER_KEY);
        while self.total.keys > most && !self.generations.is_empty() {
            self.forget_oldest();
        }
    }

    /// The memory of the ghost list in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        (self.sets.len() + self.outgrown.len()) * size_of::<Set>()
            + self.generations.capacity() * size_of::<Total>()
    }

    fn forget_beyond(&mut self, limit: u64) {
        while (self.total.weight > limit || self.generations.len() > GENERATIONS_MAX)
            && !self.generations.is_empty()
        {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let oldest = self.generations.pop_back().unwrap_or_default();
        self.total.keys -= oldest.keys;
        self.total.weight -= oldest.weight;
        if usize::from(self.newest.wrapping_sub(self.last_outgrown)) >= self.generations.len() {
            self.outgrown = Vec::new();
        }
    }

    fn sets_needed(&self, expected_keys: usize) -> usize {
        (expected_keys.max(self.total.keys) * 5 / 4 / WAYS).max(SETS_MIN)
    }

    fn grow(&mut self, expected_keys: usize) {
        let needed = self.sets_needed(expected_keys);
        if self.sets.len() < needed {
            self.outgrown = mem::replace(&mut self.sets, vec![[0; WAYS]; needed + needed / 3]);
            self.last_outgrown = self.newest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u64) -> Locator {
        Locator::from_bits(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 30)
    }

    #[test]
    fn only_keys_evicted_within_the_limit_are_remembered() {
        let mut ghosts = Ghosts::default();
        (0..10_000).for_each(|number| ghosts.insert(key(number), 1, 1000, 1000));
        let late = (9100..10_000).filter(|&n| ghosts.take(key(n), 1)).count();
        let early = (0..8800).filter(|&n| ghosts.take(key(n), 1)).count();
        assert!(late > 850 && early < 20, "{late} and {early}");
        assert!(!ghosts.take(key(9500), 1), "a lookup forgets the key");
    }

    #[test]
    fn tiny_keys_do_not_fill_a_cache_of_large_values() {
        const CACHE_BYTES: u64 = 1 << 20;
        let mut ghosts = Ghosts::default();
        for number in 0..100_000 {
            ghosts.insert(key(number), 16, CACHE_BYTES, 100);
            ghosts.limit_memory(100, CACHE_BYTES);
        }
        let memory = ghosts.memory() as u64;
        assert!(memory < CACHE_BYTES / 8, "{memory}");
        assert!(ghosts.take(key(99_999), 16));
    }

    #[test]
    fn growth_of_the_table_forgets_no_key() {
        let mut ghosts = Ghosts::default();
        (0..200_000).for_each(|number| ghosts.insert(key(number), 1, 1000, 1000));
        ghosts.insert(key(200_000), 1, 2000, 2000);
        let known = (199_200..200_000)
            .filter(|&n| ghosts.take(key(n), 1))
            .count();
        assert!(known > 750, "{known}");
    }
}
