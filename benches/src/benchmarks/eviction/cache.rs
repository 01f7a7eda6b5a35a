//! A simulated cache made of arrays. Policies see the same interface as in the server.
//!
//! The arrays are indexed by the keys of a trace. Policies expect the bits of a hash, so each key
//! also gets a locator: its number, mapped by a reversible function that depends on the seed.
//! Access clocks and marks use the engine's own code.

use std::cell::Cell;

use dovetail_dataset::keyspace::access::{AccessFields, AccessTracker, refreshed_clock};
use dovetail_seam::eviction::{Candidate, Candidates, Locator, Touch};

use super::replay::Settings;
use crate::trace::Trace;

const NOT_CACHED: u32 = u32::MAX;
const MASK: u64 = (1 << Locator::BITS) - 1;
const HALF_BITS: u32 = Locator::BITS / 2;
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
/// Seconds between two updates of the access clocks of all keys, which keep these clocks from overflowing.
const AGING_SECS: u64 = 3600;

/// The eviction data of one key: its LRU or LFU clock, and sixteen bits that the policy may use freely.
#[derive(Clone, Debug, Default)]
struct KeyAccess {
    clock: Cell<u16>,
    mark: Cell<u16>,
}

impl AccessFields for KeyAccess {
    fn clock(&self) -> u16 {
        self.clock.get()
    }

    fn set_clock(&self, clock: u16) {
        self.clock.set(clock);
    }

    fn mark(&self) -> u16 {
        self.mark.get()
    }

    fn set_mark(&self, mark: u16) {
        self.mark.set(mark);
    }
}

/// Converts key numbers to locators (bits of a hash) and back.
#[derive(Clone, Copy, Debug)]
struct LocatorMap {
    salt: u64,
    inverse: u64,
}

impl LocatorMap {
    fn new(seed: u64) -> Self {
        // Newton's method for the inverse of an odd number modulo 2^64: each step doubles the
        // number of correct bits.
        let step = |inverse: u64, _| {
            let rest = 2_u64.wrapping_sub(FACTOR.wrapping_mul(inverse));
            inverse.wrapping_mul(rest)
        };
        Self {
            salt: seed.wrapping_mul(FACTOR) & MASK,
            inverse: (0..6).fold(FACTOR, step),
        }
    }

    fn locator_of(self, key: u32) -> Locator {
        let mut bits = u64::from(key) ^ self.salt;
        for _ in 0..2 {
            bits = bits.wrapping_mul(FACTOR) & MASK;
            bits ^= bits >> HALF_BITS;
        }
        Locator::from_bits(bits)
    }

    /// Converts a locator (the hash bits by which policies name a key) back to the key's number. The result is
    /// arbitrary if there is no such key.
    fn key_of(self, locator: Locator) -> usize {
        let mut bits = locator.bits();
        for _ in 0..2 {
            bits ^= bits >> HALF_BITS;
            bits = bits.wrapping_mul(self.inverse) & MASK;
        }
        usize::try_from(bits ^ self.salt).unwrap_or(usize::MAX)
    }
}

#[derive(Debug)]
pub(super) struct Cache<'a> {
    trace: &'a Trace,
    key_access: Vec<KeyAccess>,
    /// The position of each key in `cached_keys`; [`NOT_CACHED`] if it is not there.
    positions: Vec<u32>,
    cached_keys: Vec<u32>,
    used: u64,
    access: AccessTracker,
    locators: LocatorMap,
    /// The hour in which the access clocks of all keys were last updated.
    aged: u64,
}

impl<'a> Cache<'a> {
    /// An empty cache. It allocates all its memory now, so that later allocations can be counted as the policy's.
    pub(super) fn new(trace: &'a Trace, touch: Touch, settings: &Settings, seed: u64) -> Self {
        let access = AccessTracker::new(seed.wrapping_mul(FACTOR));
        access.set_touch(touch, settings.log_factor, settings.decay_minutes);
        let keys = trace.distinct();
        Self {
            trace,
            key_access: vec![KeyAccess::default(); keys],
            positions: vec![NOT_CACHED; keys],
            cached_keys: Vec::with_capacity(keys),
            used: 0,
            access,
            locators: LocatorMap::new(seed),
            aged: 0,
        }
    }

    /// The size of the cached objects in bytes, or their number if they have no sizes.
    pub(super) fn used(&self) -> u64 {
        self.used
    }

    /// Sets the current time, in microseconds since the start of the trace.
    #[inline]
    pub(super) fn set_now(&mut self, micros: u64) {
        self.access.set_now(micros);
        let secs = self.access.now_secs();
        if secs / AGING_SECS != self.aged {
            self.aged = secs / AGING_SECS;
            for &key in &self.cached_keys {
                let fields = &self.key_access[key as usize];
                fields.clock.set(refreshed_clock(fields.clock.get(), secs));
            }
        }
    }

    /// Returns whether the key is cached, and records the access if so.
    #[inline]
    pub(super) fn hit(&self, key: u32) -> bool {
        let is_there = self.positions[key as usize] != NOT_CACHED;
        if is_there {
            self.access.touch(&self.key_access[key as usize]);
        }
        is_there
    }

    /// Adds a key that is not cached, and returns it in the form that policies get.
    pub(super) fn insert(&mut self, key: u32) -> Candidate {
        let initial_bits = self.access.initial_bits();
        let fields = &self.key_access[key as usize];
        fields.clock.set(initial_bits.clock);
        fields.mark.set(initial_bits.mark);
        self.positions[key as usize] = u32::try_from(self.cached_keys.len()).unwrap_or(NOT_CACHED);
        self.cached_keys.push(key);
        self.used += u64::from(self.trace.size(key));
        self.shown(key)
    }

    pub(super) fn set_mark_of(&mut self, key: u32, mark: u16) {
        self.key_access[key as usize].mark.set(mark);
    }

    /// Removes a key. Returns whether it was cached.
    pub(super) fn remove(&mut self, locator: Locator) -> bool {
        let Some(key) = self.resident(locator) else {
            return false;
        };
        let hole = std::mem::replace(&mut self.positions[key as usize], NOT_CACHED);
        let gone = self.cached_keys.swap_remove(hole as usize);
        if let Some(&moved) = self.cached_keys.get(hole as usize) {
            self.positions[moved as usize] = hole;
        }
        self.used -= u64::from(self.trace.size(gone));
        true
    }

    fn shown(&self, key: u32) -> Candidate {
        let fields = &self.key_access[key as usize];
        Candidate {
            key: self.locators.locator_of(key),
            mark: fields.mark.get(),
            clock: self.access.last_access(fields),
            bytes: self.trace.size(key),
        }
    }

    fn resident(&self, locator: Locator) -> Option<u32> {
        let index = self.locators.key_of(locator);
        let position = *self.positions.get(index)?;
        self.cached_keys.get(position as usize).copied()
    }
}

impl Candidates for Cache<'_> {
    fn now(&self) -> u64 {
        self.access.now()
    }

    fn count(&self) -> usize {
        self.cached_keys.len()
    }

    fn find(&self, locator: Locator) -> Option<Candidate> {
        Some(self.shown(self.resident(locator)?))
    }

    fn set_mark(&mut self, locator: Locator, mark: u16) {
        if let Some(key) = self.resident(locator) {
            self.key_access[key as usize].mark.set(mark);
        }
    }

    fn sample(&mut self) -> Option<Candidate> {
        let wide = u128::from(self.access.bits()) * self.cached_keys.len() as u128;
        let at = usize::try_from(wide >> 64).unwrap_or(0);
        self.cached_keys.get(at).map(|&key| self.shown(key))
    }

    /// Returns `None`: the keys of a trace have no TTL.
    fn nearest_expire_time(&mut self, _steps: &mut u32) -> Option<Candidate> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(keys: usize) -> Trace {
        Trace::of("t", &[], &vec![2; keys])
    }

    #[test]
    fn locator_is_converted_back_to_its_key() {
        for seed in [0, 1, u64::MAX] {
            let locators = LocatorMap::new(seed);
            for key in (0..3_000).chain(u32::MAX - 9..=u32::MAX) {
                assert_eq!(locators.key_of(locators.locator_of(key)), key as usize);
            }
        }
    }

    #[test]
    fn added_keys_are_found_until_they_are_removed() {
        let trace = trace(100);
        let mut cache = Cache::new(&trace, Touch::FineClock, &Settings::DEFAULT, 3);
        let shown: Vec<_> = (0..100).map(|key| cache.insert(key)).collect();
        assert_eq!((cache.count(), cache.used()), (100, 200));
        for resident in shown.iter().step_by(2) {
            assert!(cache.remove(resident.key));
            assert!(!cache.remove(resident.key));
            assert_eq!(cache.find(resident.key), None);
        }
        for resident in shown.iter().skip(1).step_by(2) {
            assert_eq!(cache.find(resident.key), Some(*resident));
        }
        assert_eq!((cache.count(), cache.used()), (50, 100));
        assert!(cache.hit(1) && !cache.hit(2));
        assert!((0..50).all(|_| cache.sample().is_some()));
    }

    #[test]
    fn clock_of_an_unused_key_does_not_overflow() {
        let trace = trace(1);
        let mut cache = Cache::new(&trace, Touch::FineClock, &Settings::DEFAULT, 3);
        let locator = cache.insert(0).key;
        for hour in 0..24 * 30 {
            cache.set_now(hour * 3_600_000_000);
            let idle = cache.now() - cache.find(locator).unwrap().clock;
            assert!((idle >> 16).abs_diff(hour * 3600) <= 3600, "{hour} h");
        }
    }
}
