//! Recently evicted keys ("ghosts"), as a hash table of 4-byte entries in sets of eight.
//!
//! Some bits of the key's locator select the set. An entry has 16 other bits as a fingerprint, and the time of the
//! eviction. Time counts in sixteenths of the span: the number of evictions for which a key is remembered. A full
//! set drops its oldest entry. This needs no queue, but one lookup in some thousands matches a key that was never
//! evicted.

use dovetail_seam::eviction::Locator;

const WAYS: usize = 8;
/// The number of time steps for which an evicted key is remembered.
const TICKS: u64 = 16;
/// The minimum size of the table of evicted keys, in sets of eight entries.
const SETS_MIN: usize = 64;

/// Fingerprints of recently evicted keys.
#[derive(Debug, Default)]
pub(super) struct Ghosts {
    /// Each entry has the fingerprint in its high half and the time in its low half. 0 is a free entry.
    ways: Vec<[u32; WAYS]>,
    /// A clock that advances with each eviction. It is a fixed-point number of steps, with 32 fraction bits.
    time: u64,
}

impl Ghosts {
    /// The index of a key's set, and its fingerprint.
    fn place(&self, key: Locator) -> (usize, u32) {
        let mixed = key.bits().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let wide = u128::from(mixed) * self.ways.len() as u128;
        let set = usize::try_from(wide >> 64).unwrap_or(0);
        (set, u32::try_from(mixed >> 16 & 0xffff).unwrap_or(0) << 16)
    }

    /// The current time in whole steps, cut to 16 bits. Never 0, which marks a free entry.
    fn tick(&self) -> u32 {
        u32::try_from((self.time >> 32) % 0xffff).unwrap_or(0) + 1
    }

    /// Records an evicted key. It is remembered until about `span` more keys were evicted.
    pub(super) fn insert(&mut self, key: Locator, span: usize) {
        self.fit(span);
        // Each eviction advances the clock by `1 / span` of `TICKS`, so old entries stay valid if `span` changes.
        let step = (TICKS << 32) / (span as u64).max(TICKS);
        self.time = self.time.wrapping_add(step);
        let now = self.tick();
        let (set, print) = self.place(key);
        let ways = &mut self.ways[set];
        let age = |way: u32| match way & 0xffff {
            0 => u32::MAX,
            then => (now + 0xffff - then) % 0xffff,
        };
        if let Some(oldest) = ways.iter_mut().max_by_key(|way| age(**way)) {
            *oldest = print | now;
        }
    }

    /// Removes the key from the table. Returns whether it was there, that is, whether it was evicted recently.
    pub(super) fn take(&mut self, key: Locator) -> bool {
        if self.ways.is_empty() {
            return false;
        }
        let now = self.tick();
        let (set, print) = self.place(key);
        let found = self.ways[set]
            .iter_mut()
            .find(|way| **way & 0xffff != 0 && **way & 0xffff_0000 == print);
        let Some(way) = found else {
            return false;
        };
        let age = (now + 0xffff - (*way & 0xffff)) % 0xffff;
        *way = 0;
        u64::from(age) <= TICKS
    }

    /// Resizes the table to remember `span` keys, but only if the table is in use.
    pub(super) fn refit(&mut self, span: usize) {
        if !self.ways.is_empty() {
            self.fit(span);
        }
    }

    /// Makes the table large enough to remember `span` keys. A resize forgets all keys, so it happens rarely.
    fn fit(&mut self, span: usize) {
        let sets = (span * 5 / 4 / WAYS).max(SETS_MIN);
        if self.ways.len() < sets || self.ways.len() > 4 * sets {
            self.ways = vec![[0; WAYS]; sets + sets / 2];
        }
    }

    pub(super) fn memory(&self) -> usize {
        self.ways.len() * size_of::<[u32; WAYS]>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u64) -> Locator {
        Locator::from_bits(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 30)
    }

    #[test]
    fn only_keys_evicted_within_the_span_are_remembered() {
        let mut ghosts = Ghosts::default();
        (0..10_000).for_each(|number| ghosts.insert(key(number), 1000));
        let late = (9100..10_000).filter(|&n| ghosts.take(key(n))).count();
        let early = (0..8800).filter(|&n| ghosts.take(key(n))).count();
        assert!(late > 850 && early < 20, "{late} and {early}");
        assert!(!ghosts.take(key(9500)), "a lookup forgets the key");
    }

    #[test]
    fn small_change_of_the_span_forgets_no_key() {
        let mut ghosts = Ghosts::default();
        (0..200_000).for_each(|number| ghosts.insert(key(number), 1000));
        ghosts.insert(key(200_000), 1016);
        let known = (199_200..200_000).filter(|&n| ghosts.take(key(n))).count();
        assert!(known > 750, "{known}");
    }
}
