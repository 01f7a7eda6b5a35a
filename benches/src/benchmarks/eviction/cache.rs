//! A simulated cache made of arrays. Policies see the same interface as in the server.
//!
//! The arrays are indexed by the keys of a trace. Policies expect the bits of a hash, so each key
//! also gets a locator: its number, mapped by a reversible function that depends on the seed.
//! Access clocks and marks use the engine's own code.

use std::cell::Cell;

use dovetail_dataset::keyspace::access::{AccessFields, AccessTracker, refreshed_clock};
use dovetail_seam::eviction::{Candidate, Candidates, Locator, Scope, Touch};

use super::expiry::ExpiryHeap;
use super::replay::Settings;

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
pub(super) struct Cache {
    key_access: Vec<KeyAccess>,
    /// The size of each key's object, if it is cached.
    sizes: Vec<u32>,
    /// The position of each key in `cached_keys`; [`NOT_CACHED`] if it is not there.
    positions: Vec<u32>,
    cached_keys: Vec<u32>,
    expiring: ExpiryHeap,
    /// The keys that may be evicted; `None` under `noeviction`.
    scope: Option<Scope>,
    used: u64,
    /// The part of `used` that may not be evicted.
    pinned: u64,
    access: AccessTracker,
    locators: LocatorMap,
    /// The hour in which the access clocks of all keys were last updated.
    aged: u64,
}

impl Cache {
    /// An empty cache for the keys below `keys`. It allocates all its memory now, so that later allocations can be
    /// counted as the policy's.
    pub(super) fn new(
        keys: usize,
        scope: Option<Scope>,
        touch: Touch,
        settings: &Settings,
        seed: u64,
    ) -> Self {
        let access = AccessTracker::new(seed.wrapping_mul(FACTOR));
        access.set_touch(touch, settings.log_factor, settings.decay_minutes);
        Self {
            key_access: vec![KeyAccess::default(); keys],
            sizes: vec![0; keys],
            positions: vec![NOT_CACHED; keys],
            cached_keys: Vec::with_capacity(keys),
            expiring: ExpiryHeap::new(keys),
            scope,
            used: 0,
            pinned: 0,
            access,
            locators: LocatorMap::new(seed),
            aged: 0,
        }
    }

    /// The size of the cached objects in bytes, or their number if they have no sizes.
    pub(super) fn used(&self) -> u64 {
        self.used
    }

    /// The number of cached keys.
    pub(super) fn keys(&self) -> usize {
        self.cached_keys.len()
    }

    /// The size of the objects that may not be evicted, without that of `key`.
    pub(super) fn pinned_beside(&self, key: u32) -> u64 {
        match self.size_of(key) {
            Some(size) if !self.is_evictable(key) => self.pinned - u64::from(size),
            _ => self.pinned,
        }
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

    /// The size of a key's object; `None` if it is not cached.
    #[inline]
    pub(super) fn size_of(&self, key: u32) -> Option<u32> {
        (self.positions[key as usize] != NOT_CACHED).then(|| self.sizes[key as usize])
    }

    pub(super) fn expire_time(&self, key: u32) -> Option<u32> {
        self.expiring.time_of(key)
    }

    /// A key whose expire time is `now` or earlier.
    #[inline]
    pub(super) fn expired(&self, now: u32) -> Option<u32> {
        let (time, key) = *self.expiring.all().first()?;
        (time <= now).then_some(key)
    }

    /// Whether the policy may evict a key with, or without, an expire time.
    pub(super) fn may_evict(&self, expires: bool) -> bool {
        self.scope
            .is_some_and(|scope| expires || scope == Scope::AllKeys)
    }

    /// Whether the policy may evict a cached key.
    pub(super) fn is_evictable(&self, key: u32) -> bool {
        self.may_evict(false) || self.may_evict(self.expire_time(key).is_some())
    }

    /// Records a read or a write of a cached key. Runs `call_policy` if the policy wants to hear of it.
    #[inline]
    pub(super) fn touch(&self, key: u32, is_write: bool, call_policy: impl FnOnce(Locator)) {
        let fields = &self.key_access[key as usize];
        let call_policy = || call_policy(self.locators.locator_of(key));
        if is_write {
            self.access.touch_written(fields, call_policy);
        } else {
            self.access.touch(fields, call_policy);
        }
    }

    /// Adds a key that is not cached.
    pub(super) fn insert(&mut self, key: u32, size: u32, expire_time: Option<u32>) {
        let initial_bits = self.access.initial_bits();
        let fields = &self.key_access[key as usize];
        fields.clock.set(initial_bits.clock);
        fields.mark.set(initial_bits.mark);
        self.positions[key as usize] = u32::try_from(self.cached_keys.len()).unwrap_or(NOT_CACHED);
        self.cached_keys.push(key);
        self.change(key, size, expire_time);
    }

    /// Sets the size and the expire time of a cached key.
    pub(super) fn change(&mut self, key: u32, size: u32, expire_time: Option<u32>) {
        self.pinned = self.pinned_beside(key);
        if !self.may_evict(expire_time.is_some()) {
            self.pinned += u64::from(size);
        }
        let old = std::mem::replace(&mut self.sizes[key as usize], size);
        self.used = self.used - u64::from(old) + u64::from(size);
        self.expiring.set(key, expire_time);
    }

    /// Removes a cached key.
    pub(super) fn remove(&mut self, key: u32) {
        self.change(key, 0, None);
        let hole = std::mem::replace(&mut self.positions[key as usize], NOT_CACHED);
        self.cached_keys.swap_remove(hole as usize);
        if let Some(&moved) = self.cached_keys.get(hole as usize) {
            self.positions[moved as usize] = hole;
        }
    }

    /// A cached key in the form that policies get.
    pub(super) fn shown(&self, key: u32) -> Candidate {
        let fields = &self.key_access[key as usize];
        Candidate {
            key: self.locators.locator_of(key),
            mark: fields.mark.get(),
            clock: self.access.last_access(fields),
            bytes: self.sizes[key as usize],
        }
    }

    /// The key with this locator, if it is cached and may be evicted.
    pub(super) fn evictable(&self, locator: Locator) -> Option<u32> {
        let position = *self.positions.get(self.locators.key_of(locator))?;
        let key = *self.cached_keys.get(position as usize)?;
        self.is_evictable(key).then_some(key)
    }
}

impl Candidates for Cache {
    fn now(&self) -> u64 {
        self.access.now()
    }

    fn count(&self) -> usize {
        match self.scope {
            Some(Scope::AllKeys) => self.cached_keys.len(),
            Some(Scope::Volatile) => self.expiring.all().len(),
            None => 0,
        }
    }

    fn find(&self, locator: Locator) -> Option<Candidate> {
        Some(self.shown(self.evictable(locator)?))
    }

    fn set_mark(&mut self, locator: Locator, mark: u16) {
        if let Some(key) = self.evictable(locator) {
            self.key_access[key as usize].mark.set(mark);
        }
    }

    fn sample(&mut self) -> Option<Candidate> {
        let wide = u128::from(self.access.bits()) * self.count() as u128;
        let at = usize::try_from(wide >> 64).unwrap_or(0);
        let key = match self.scope? {
            Scope::AllKeys => *self.cached_keys.get(at)?,
            Scope::Volatile => self.expiring.all().get(at)?.1,
        };
        Some(self.shown(key))
    }

    fn nearest_expire_time(&mut self, steps: &mut u32) -> Option<Candidate> {
        *steps = steps.checked_sub(1)?;
        Some(self.shown(self.expiring.all().first()?.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(keys: usize, scope: Scope) -> Cache {
        Cache::new(keys, Some(scope), Touch::FineClock, &Settings::DEFAULT, 3)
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
    fn volatile_policy_sees_only_cached_keys_with_a_ttl() {
        let mut cache = cache(100, Scope::Volatile);
        (0..100).for_each(|key| cache.insert(key, 2, (key < 50).then_some(key)));
        (0..100).step_by(2).for_each(|key| cache.remove(key));
        assert_eq!(
            (cache.count(), cache.used(), cache.pinned_beside(99)),
            (25, 100, 48)
        );
        for key in 0..100 {
            assert_eq!(
                cache.find(cache.shown(key).key).is_some(),
                key < 50 && key % 2 == 1
            );
            let sampled = cache.sample().unwrap();
            assert_eq!(cache.find(sampled.key), Some(sampled));
        }
    }

    #[test]
    fn clock_of_an_unused_key_does_not_overflow() {
        let mut cache = cache(1, Scope::AllKeys);
        cache.insert(0, 1, None);
        let locator = cache.shown(0).key;
        for hour in 0..24 * 30 {
            cache.set_now(hour * 3_600_000_000);
            let idle = cache.now() - cache.find(locator).unwrap().clock;
            assert!((idle >> 16).abs_diff(hour * 3600) <= 3600, "{hour} h");
        }
    }
}
