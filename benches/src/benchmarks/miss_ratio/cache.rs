//! A simulated cache. Policies see the same interface as in the server.
//!
//! Policies expect the bits of a hash, so each key of a trace gets a locator: its number, mapped by a reversible function.
//! Real hashes would collide, because a locator has only 34 bits.
//! Access clocks and marks use the engine's own code.

use std::cell::Cell;

use dovetail_dataset::keyspace::access::{AccessFields, AccessTracker, refreshed_clock};
use dovetail_seam::eviction::{Candidate, Candidates, Locator, Scope, Touch};

use super::expiry::ExpiryHeap;
use super::key_map::KeyMap;
use super::replay::Settings;

const MASK: u64 = (1 << Locator::BITS) - 1;
const HALF_BITS: u32 = Locator::BITS / 2;
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
/// The inverse of [`FACTOR`] modulo 2^64.
const INVERSE: u64 = 0xf1de_83e1_9937_733d;
/// Keeps the locator of key 0 from being 0.
const SALT: u64 = FACTOR & MASK;
/// Microseconds between two updates of the access clocks of all keys, which keep these clocks from overflowing.
const AGING_MICROS: u64 = 3600 * 1_000_000;

/// All that a request needs to know about a key, so that it touches only one cache line.
#[derive(Clone, Debug, Default)]
struct Slot {
    /// The LRU or LFU clock.
    clock: Cell<u16>,
    /// Sixteen bits that the policy may use freely.
    mark: Cell<u16>,
    /// The size of the object; 0 if it is not cached.
    size: u32,
}

impl AccessFields for Slot {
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

#[inline]
fn locator_of(key: u32) -> Locator {
    let mut bits = u64::from(key) ^ SALT;
    for _ in 0..2 {
        bits = bits.wrapping_mul(FACTOR) & MASK;
        bits ^= bits >> HALF_BITS;
    }
    Locator::from_bits(bits)
}

/// The inverse of [`locator_of`]. The result is arbitrary if there is no such key.
#[inline]
fn key_of(locator: Locator) -> u32 {
    let mut bits = locator.bits();
    for _ in 0..2 {
        bits ^= bits >> HALF_BITS;
        bits = bits.wrapping_mul(INVERSE) & MASK;
    }
    u32::try_from(bits ^ SALT).unwrap_or(u32::MAX)
}

/// The cached keys without gaps, to draw random ones from. Keeping this list costs cache misses, so it stays empty until a
/// policy takes its first sample.
#[derive(Debug)]
struct SampledKeys {
    is_in_use: bool,
    keys: Vec<u32>,
    /// The position of each cached key in `keys`.
    positions: KeyMap<u32>,
}

impl SampledKeys {
    fn push(&mut self, key: u32) {
        *self.positions.entry(key) = u32::try_from(self.keys.len()).unwrap_or(u32::MAX);
        self.keys.push(key);
    }

    fn remove(&mut self, key: u32) {
        let hole = self.positions.remove(key);
        self.keys.swap_remove(hole as usize);
        if let Some(&moved) = self.keys.get(hole as usize) {
            *self.positions.entry(moved) = hole;
        }
    }
}

#[derive(Debug)]
pub(super) struct Cache {
    slots: KeyMap<Slot>,
    /// The number of cached keys.
    keys: usize,
    sampled: SampledKeys,
    expiring: ExpiryHeap,
    /// The keys that may be evicted; `None` under `noeviction`.
    scope: Option<Scope>,
    used: u64,
    /// The part of `used` that may not be evicted.
    pinned: u64,
    access: AccessTracker,
    /// When the access clocks of all keys must be updated next, in microseconds.
    next_aging: u64,
}

impl Cache {
    /// An empty cache for the keys below `keys`, which will hold about `objects` of them. Its lists reserve their address
    /// space now, so that later allocations can be counted as the policy's.
    pub(super) fn new(
        keys: usize,
        objects: usize,
        scope: Option<Scope>,
        touch: Touch,
        settings: &Settings,
        seed: u64,
    ) -> Self {
        let access = AccessTracker::new(seed.wrapping_mul(FACTOR));
        access.set_touch(touch, settings.log_factor, settings.decay_minutes);
        Self {
            slots: KeyMap::new(keys, objects),
            keys: 0,
            sampled: SampledKeys {
                is_in_use: false,
                keys: Vec::with_capacity(keys),
                positions: KeyMap::new(keys, 0),
            },
            expiring: ExpiryHeap::new(keys),
            scope,
            used: 0,
            pinned: 0,
            access,
            next_aging: AGING_MICROS,
        }
    }

    /// The size of the cached objects in bytes, or their number if they have no sizes.
    pub(super) fn used(&self) -> u64 {
        self.used
    }

    /// The number of cached keys.
    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    /// The size of the objects that may not be evicted, without that of `key`.
    #[inline(always)]
    pub(super) fn pinned_beside(&self, key: u32) -> u64 {
        if self.is_evictable(key) {
            return self.pinned;
        }
        self.pinned - u64::from(self.slots.get(key).size)
    }

    /// Sets the current time, in microseconds since the start of the trace.
    #[inline]
    pub(super) fn set_now(&mut self, micros: u64) {
        self.access.set_now(micros);
        if micros >= self.next_aging {
            self.next_aging = (micros + 1).next_multiple_of(AGING_MICROS);
            self.age_clocks();
        }
    }

    #[cold]
    fn age_clocks(&self) {
        let secs = self.access.now_secs();
        for (_, slot) in self.slots.iter() {
            slot.clock.set(refreshed_clock(slot.clock.get(), secs));
        }
    }

    /// A hint that a request for this key follows soon.
    #[inline(always)]
    pub(super) fn prefetch(&self, key: u32) {
        self.slots.prefetch(key);
    }

    /// The size of a key's object; `None` if it is not cached.
    #[inline(always)]
    pub(super) fn size_of(&self, key: u32) -> Option<u32> {
        Some(self.slots.get(key).size).filter(|&size| size > 0)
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
    #[inline]
    fn may_evict(&self, expires: bool) -> bool {
        self.scope
            .is_some_and(|scope| expires || scope == Scope::AllKeys)
    }

    /// Whether the policy may evict a cached key.
    #[inline(always)]
    pub(super) fn is_evictable(&self, key: u32) -> bool {
        self.may_evict(false) || self.may_evict(self.expire_time(key).is_some())
    }

    /// Records a read of a key, and returns whether it is cached. Runs `call_policy` if the policy wants to hear of a hit.
    #[inline(always)]
    pub(super) fn touch(&self, key: u32, call_policy: impl FnOnce(Locator)) -> bool {
        let slot = self.slots.get(key);
        if slot.size > 0 {
            self.access.touch(slot, || call_policy(locator_of(key)));
        }
        slot.size > 0
    }

    /// Like [`Self::touch`], for a write of a cached key.
    pub(super) fn touch_written(&self, key: u32, call_policy: impl FnOnce(Locator)) {
        let fields = self.slots.get(key);
        self.access
            .touch_written(fields, || call_policy(locator_of(key)));
    }

    /// Adds a key that is not cached. `size` must not be 0.
    #[inline(always)]
    pub(super) fn insert(&mut self, key: u32, size: u32, expire_time: Option<u32>) {
        let initial_bits = self.access.initial_bits();
        *self.slots.entry(key) = Slot {
            clock: Cell::new(initial_bits.clock),
            mark: Cell::new(initial_bits.mark),
            size,
        };
        self.keys += 1;
        if self.sampled.is_in_use {
            self.sampled.push(key);
        }
        self.resize(key, 0, size, expire_time);
    }

    /// Sets the size and the expire time of a cached key.
    pub(super) fn change(&mut self, key: u32, size: u32, expire_time: Option<u32>) {
        let old = std::mem::replace(&mut self.slots.entry(key).size, size);
        self.resize(key, old, size, expire_time);
    }

    /// Removes a cached key.
    #[inline(always)]
    pub(super) fn remove(&mut self, key: u32) {
        let old = self.slots.remove(key).size;
        self.resize(key, old, 0, None);
        self.keys -= 1;
        if self.sampled.is_in_use {
            self.sampled.remove(key);
        }
    }

    /// Accounts for a key whose size changes from `old` to `new`, and sets its expire time.
    #[inline(always)]
    fn resize(&mut self, key: u32, old: u32, new: u32, expire_time: Option<u32>) {
        if !self.is_evictable(key) {
            self.pinned -= u64::from(old);
        }
        if !self.may_evict(expire_time.is_some()) {
            self.pinned += u64::from(new);
        }
        self.used = self.used - u64::from(old) + u64::from(new);
        self.expiring.set(key, expire_time);
    }

    /// Stores the policy's mark of a cached key.
    #[inline(always)]
    pub(super) fn set_mark_of(&self, key: u32, mark: u16) {
        self.slots.get(key).mark.set(mark);
    }

    /// A cached key in the form that policies get.
    #[inline(always)]
    pub(super) fn shown(&self, key: u32) -> Candidate {
        self.shown_as(self.slots.get(key), locator_of(key))
    }

    #[inline]
    fn shown_as(&self, slot: &Slot, locator: Locator) -> Candidate {
        Candidate {
            key: locator,
            mark: slot.mark.get(),
            clock: self.access.last_access(slot),
            bytes: slot.size,
        }
    }

    /// The key with this locator, if it is cached and may be evicted.
    #[inline(always)]
    pub(super) fn evictable(&self, locator: Locator) -> Option<u32> {
        self.evictable_slot(locator).map(|(key, _)| key)
    }

    #[inline(always)]
    fn evictable_slot(&self, locator: Locator) -> Option<(u32, &Slot)> {
        let key = key_of(locator);
        if !self.slots.is_key(key) {
            return None;
        }
        let slot = self.slots.get(key);
        (slot.size > 0 && self.is_evictable(key)).then_some((key, slot))
    }

    /// All cached keys, in no particular order.
    fn sampled_keys(&mut self) -> &[u32] {
        let sampled = &mut self.sampled;
        if !sampled.is_in_use {
            sampled.is_in_use = true;
            sampled.keys.extend(self.slots.iter().map(|(key, _)| key));
            // The results should not depend on the layout of the map.
            sampled.keys.sort_unstable();
            for (&key, position) in sampled.keys.iter().zip(0..) {
                *sampled.positions.entry(key) = position;
            }
        }
        &sampled.keys
    }
}

impl Candidates for Cache {
    fn now(&self) -> u64 {
        self.access.now()
    }

    fn count(&self) -> usize {
        match self.scope {
            Some(Scope::AllKeys) => self.keys,
            Some(Scope::Volatile) => self.expiring.all().len(),
            None => 0,
        }
    }

    fn find(&self, locator: Locator) -> Option<Candidate> {
        Some(self.shown_as(self.evictable_slot(locator)?.1, locator))
    }

    fn prefetch_next(&self, _soon: Locator, later: Locator) {
        let key = key_of(later);
        if self.slots.is_key(key) {
            self.slots.prefetch(key);
        }
    }

    fn set_mark(&mut self, locator: Locator, mark: u16) {
        if let Some((_, slot)) = self.evictable_slot(locator) {
            slot.mark.set(mark);
        }
    }

    fn sample(&mut self) -> Option<Candidate> {
        let wide = u128::from(self.access.bits()) * self.count() as u128;
        let at = usize::try_from(wide >> 64).unwrap_or(0);
        let key = match self.scope? {
            Scope::AllKeys => *self.sampled_keys().get(at)?,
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
        Cache::new(
            keys,
            keys,
            Some(scope),
            Touch::FineClock,
            &Settings::DEFAULT,
            3,
        )
    }

    #[test]
    fn locator_is_converted_back_to_its_key() {
        for key in (0..3_000).chain(u32::MAX - 9..=u32::MAX) {
            assert_eq!(key_of(locator_of(key)), key);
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
