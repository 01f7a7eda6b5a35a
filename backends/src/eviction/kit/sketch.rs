//! A count-min sketch: how often keys were used recently, including keys that were evicted since.
//!
//! Shape: 4-bit counters, fourteen in a word. Each key has four counters in four words, and shares them with
//! other keys; the lowest of the four is the best estimate. A large change of the size resets all counters.
//!
//! All counters are halved regularly. That must happen at one instant, or keys that are used equally often would
//! differ by a factor of two, but it must not cause a pause. So the top byte of a word says in which round it was
//! written, and the word is halved when it is read. A word that is not written for 256 rounds seems new again, which
//! does no more harm than a shared counter.
//!
//! Sources: Cormode and Muthukrishnan, "An Improved Data Stream Summary: The Count-Min Sketch and its Applications",
//! 2005. The small counters and their halving are from TinyLFU (Einziger, Friedman and Manes, 2017).

use dovetail_seam::eviction::Locator;

const ROWS: usize = 4;
/// The highest value of a 4-bit use counter.
const MOST: u32 = 15;
const COUNTER_BITS: u32 = 4;
/// The lowest bit of each counter in a word.
const ONES: u64 = 0x0011_1111_1111_1111;
/// The position of the round in a word.
const ROUND_SHIFT: u32 = 56;
/// The sketch has at least this many counters for each key in the database.
const COUNTERS_PER_KEY: usize = 8;
const COUNTERS_PER_WORD: usize = 14;
/// The minimum size of the sketch, in 64-bit words. A tiny cache sees many times more keys than it holds.
const WORDS_MIN: usize = 256;

/// Estimates how often each key was used recently, up to 15 times, in about six bytes for each cached key.
///
/// The sketch is empty and counts nothing until [`Self::fit`] gives it a size.
///
/// ```
/// use dovetail_backends::eviction::kit::Sketch;
/// use dovetail_seam::eviction::Locator;
///
/// let cached_keys = 1000;
/// let mut sketch = Sketch::new(15);
/// sketch.fit(cached_keys);
/// for _ in 0..3 {
///     sketch.record(Locator::from_bits(7), cached_keys);
/// }
/// assert_eq!(sketch.count(Locator::from_bits(7)), 3);
/// ```
#[derive(Debug)]
pub struct Sketch {
    period: u64,
    words: Vec<u64>,
    /// The accesses since the last halving.
    accesses: u64,
    rounds: u32,
}

impl Sketch {
    /// A sketch that halves all counts once in `period` accesses per cached key.
    #[must_use]
    pub fn new(period: u32) -> Self {
        Self {
            period: period.max(1).into(),
            words: Vec::new(),
            accesses: 0,
            rounds: 0,
        }
    }

    /// Counts an access to `key` in a cache of `keys` keys, and ages the sketch. Returns the key's previous count plus one.
    pub fn record(&mut self, key: Locator, keys: usize) -> u32 {
        self.age(1, keys);
        let count = self.count(key) + 1;
        self.raise(key, count);
        count
    }

    /// Whether a new key with the count `candidate` should displace a cached key with the count `victim`.
    ///
    /// The request that has created the candidate does not count, because the victim may be just about to get its next
    /// one. Otherwise each key of a loop would displace one that the loop needs sooner, and nothing would be hit.
    #[must_use]
    pub fn admits(candidate: u32, victim: u32) -> bool {
        candidate.saturating_sub(1) > victim
    }

    /// Resizes the sketch if it is too small or far too large for `keys` keys. A resize resets all counters.
    pub fn fit(&mut self, keys: usize) {
        let needed = (keys * COUNTERS_PER_KEY / COUNTERS_PER_WORD).max(WORDS_MIN);
        if self.words.len() < needed || self.words.len() > 3 * needed {
            self.words = vec![0; needed + needed / 4];
        }
    }

    /// Resizes the sketch like [`Self::fit`], but does nothing if it has not been allocated yet.
    pub fn refit(&mut self, keys: usize) {
        if !self.words.is_empty() {
            self.fit(keys);
        }
    }

    /// The number of completed aging rounds. Each round halves every counter once.
    #[must_use]
    pub fn rounds(&self) -> u32 {
        self.rounds
    }

    /// Word index and bit shift of each of a key's four counters.
    fn places(&self, key: Locator) -> [(usize, u32); ROWS] {
        let mut mixed = key.bits();
        [(); ROWS].map(|()| {
            mixed = (mixed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            mixed ^= mixed >> 29;
            let wide = u128::from(mixed) * self.words.len() as u128;
            let column = ((mixed & 0xffff) * COUNTERS_PER_WORD as u64) >> 16;
            (
                usize::try_from(wide >> 64).unwrap_or(0),
                u32::try_from(column).unwrap_or(0) * COUNTER_BITS,
            )
        })
    }

    /// The counters of a word, halved once for each round since it was written.
    fn counters(&self, index: usize) -> u64 {
        let word = self.words[index];
        let rounds = u64::from(self.rounds).wrapping_sub(word >> ROUND_SHIFT) & 0xff;
        let halvings = rounds.min(COUNTER_BITS.into());
        // The mask clears the bits that come from a neighbour.
        (word >> halvings) & (ONES * (u64::from(MOST) >> halvings))
    }

    /// The estimated use count of a key.
    #[must_use]
    pub fn count(&self, key: Locator) -> u32 {
        if self.words.is_empty() {
            return 0;
        }
        let counts = self.places(key).map(|(word, shift)| {
            let counter = self.counters(word) >> shift & u64::from(MOST);
            u32::try_from(counter).unwrap_or(MOST)
        });
        counts.into_iter().min().unwrap_or(0)
    }

    /// Raises the count of a key to `count`, unless it is higher already.
    pub fn raise(&mut self, key: Locator, count: u32) {
        if self.words.is_empty() {
            return;
        }
        let count = u64::from(count.min(MOST));
        for (word, shift) in self.places(key) {
            let counters = self.counters(word);
            let mask = u64::from(MOST) << shift;
            let raised = (counters & mask).max(count << shift);
            self.words[word] = u64::from(self.rounds) << ROUND_SHIFT | counters & !mask | raised;
        }
    }

    /// Records that `accesses` more accesses have happened. If that completes the period, all counts are halved.
    pub fn age(&mut self, accesses: u32, keys: usize) {
        self.accesses += u64::from(accesses);
        if self.accesses >= self.period * (keys as u64).max(1) {
            self.accesses = 0;
            self.rounds = self.rounds.wrapping_add(1);
        }
    }

    /// The memory of the sketch in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.words.len() * size_of::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u64) -> Locator {
        Locator::from_bits(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 30)
    }

    #[test]
    fn count_is_never_lower_than_it_was_raised_to() {
        let mut sketch = Sketch::new(15);
        sketch.fit(1000);
        let count = |number: u64| u32::try_from(number % 17).unwrap();
        (0..1000).for_each(|number| sketch.raise(key(number), count(number)));
        for number in 0..1000 {
            assert!(sketch.count(key(number)) >= count(number).min(MOST));
        }
    }

    #[test]
    fn most_unused_keys_have_the_count_0() {
        let mut sketch = Sketch::new(15);
        sketch.fit(1000);
        (0..2000).for_each(|number| sketch.raise(key(number), 3));
        let wrong = (5000..6000).filter(|&other| sketch.count(key(other)) > 0);
        assert!(wrong.count() < 300);
    }

    #[test]
    fn keys_that_are_used_equally_often_have_equal_counts_at_any_time() {
        let mut sketch = Sketch::new(1);
        sketch.fit(1000);
        // Beyond 256 rounds, where the round in a word wraps around.
        for _ in 0..100 {
            (0..10).for_each(|number| sketch.raise(key(number), MOST));
            for tenth in 1..=50 {
                sketch.age(100, 1000);
                let expected = MOST >> (tenth / 10);
                assert!((0..10).all(|number| sketch.count(key(number)) == expected));
            }
        }
    }

    #[test]
    fn one_round_halves_every_count() {
        let mut sketch = Sketch::new(15);
        sketch.fit(1000);
        (0..200).for_each(|number| sketch.raise(key(number), 8));
        (0..15_000).for_each(|_| sketch.age(1, 1000));
        assert_eq!(sketch.rounds(), 1);
        assert!((0..200).all(|number| sketch.count(key(number)) == 4));
    }
}
