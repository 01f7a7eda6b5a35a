//! A simple cache made of maps, and the fixture that runs an eviction policy on it.

use dovetail_dataset::keyspace::access::{AccessFields, AccessTracker};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicySettings, Scope,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::cell::Cell;
use std::collections::{BTreeSet, HashMap};

/// The steps that a policy gets per new key to forget deleted keys, as in the keyspace.
const TIDY_STEPS: u32 = 8;
/// After this many steps per key, plus a constant, a policy that has named no victim counts as hanging.
const TIMEOUT: (u64, u64) = (64, 100_000);

/// The capacity in bytes that a policy is told, unless a case sets another.
const CAPACITY: u64 = 1000;

/// A key of the cache.
#[derive(Debug)]
struct Key {
    mark: Cell<u16>,
    clock: Cell<u16>,
    bytes: u32,
    expire_time: Option<u64>,
    /// Its index among the keys in scope, if it is in scope.
    place: usize,
}

impl AccessFields for Key {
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

/// The cache. A policy can sample and find the keys in its scope. Time is counted in ticks of 1/65,536 s.
#[derive(Debug)]
pub(super) struct ModelCache {
    keys: HashMap<u64, Key>,
    /// The keys by their locators. Several keys can have the same one.
    named: HashMap<u64, Vec<u64>>,
    in_scope: Vec<u64>,
    expire_times: BTreeSet<(u64, u64)>,
    scope: Scope,
    /// The access clocks and marks, as the engine stores them.
    access: AccessTracker,
    /// How many keys have the same locator.
    sharers: u64,
    now: u64,
    random: SmallRng,
}

impl ModelCache {
    fn name(&self, key: u64) -> Locator {
        let mixed = (key / self.sharers).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Locator::from_bits(mixed >> (u64::BITS - Locator::BITS))
    }

    fn is_in_scope(&self, key: &Key) -> bool {
        self.scope == Scope::AllKeys || key.expire_time.is_some()
    }

    pub(super) fn holds(&self, key: u64) -> bool {
        self.keys.contains_key(&key)
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    fn shown(&self, id: u64) -> Candidate {
        let key = &self.keys[&id];
        Candidate {
            key: self.name(id),
            mark: key.mark(),
            clock: self.access.last_access(key),
            bytes: key.bytes,
        }
    }

    /// The key that a policy sees for a locator.
    fn behind(&self, name: Locator) -> Option<u64> {
        let sharing = self.named.get(&name.bits())?;
        let mut sharing = sharing.iter().copied();
        sharing.find(|id| self.is_in_scope(&self.keys[id]))
    }

    fn insert(&mut self, id: u64, bytes: u32, expire_time: Option<u64>) {
        let fields = self.access.initial_bits();
        let key = Key {
            mark: Cell::new(fields.mark),
            clock: Cell::new(fields.clock),
            bytes,
            expire_time: None,
            place: 0,
        };
        assert!(self.keys.insert(id, key).is_none(), "{id} is there already");
        let name = self.name(id).bits();
        self.named.entry(name).or_default().push(id);
        if self.scope == Scope::AllKeys {
            self.enter_scope(id);
        }
        self.set_expire_time(id, expire_time);
    }

    fn remove(&mut self, id: u64) {
        self.set_expire_time(id, None);
        if self.scope == Scope::AllKeys {
            self.leave_scope(id);
        }
        self.keys.remove(&id).unwrap();
        let name = self.name(id).bits();
        let sharing = self.named.get_mut(&name).unwrap();
        sharing.retain(|other| *other != id);
        if sharing.is_empty() {
            self.named.remove(&name);
        }
    }

    fn set_expire_time(&mut self, id: u64, expire_time: Option<u64>) {
        let old = std::mem::replace(
            &mut self.keys.get_mut(&id).unwrap().expire_time,
            expire_time,
        );
        if let Some(old) = old {
            self.expire_times.remove(&(old, id));
        }
        if let Some(new) = expire_time {
            self.expire_times.insert((new, id));
        }
        if self.scope == Scope::Volatile {
            match (old, expire_time) {
                (None, Some(_)) => self.enter_scope(id),
                (Some(_), None) => self.leave_scope(id),
                _ => {}
            }
        }
    }

    fn enter_scope(&mut self, id: u64) {
        self.keys.get_mut(&id).unwrap().place = self.in_scope.len();
        self.in_scope.push(id);
    }

    fn leave_scope(&mut self, id: u64) {
        let place = self.keys[&id].place;
        self.in_scope.swap_remove(place);
        if let Some(moved) = self.in_scope.get(place) {
            self.keys.get_mut(moved).unwrap().place = place;
        }
    }

    /// Uses a key, as the engine does.
    fn hit(&mut self, id: u64, policy: &mut dyn EvictionPolicy) -> bool {
        let key = self.keys.get(&id);
        let touch = |key: &&Key| self.access.touch(*key, || policy.hit(self.name(id)));
        key.inspect(touch).is_some()
    }

    fn advance_time(&mut self, ticks: u64) {
        self.now += ticks;
        // The smallest number of microseconds with this many ticks.
        self.access
            .set_now((self.now * 1_000_000).div_ceil(1 << 16));
    }
}

impl Candidates for ModelCache {
    fn now(&self) -> u64 {
        self.access.now()
    }

    fn count(&self) -> usize {
        self.in_scope.len()
    }

    fn find(&self, key: Locator) -> Option<Candidate> {
        Some(self.shown(self.behind(key)?))
    }

    fn set_mark(&mut self, key: Locator, mark: u16) {
        if let Some(id) = self.behind(key) {
            self.keys[&id].set_mark(mark);
        }
    }

    fn sample(&mut self) -> Option<Candidate> {
        if self.in_scope.is_empty() {
            return None;
        }
        let nth = self.random.random_range(0..self.in_scope.len());
        Some(self.shown(self.in_scope[nth]))
    }

    fn nearest_expire_time(&mut self, steps: &mut u32) -> Option<Candidate> {
        *steps = steps.checked_sub(1)?;
        let (_, id) = self.expire_times.first()?;
        Some(self.shown(*id))
    }
}

/// A policy and the keys that it chooses from.
pub(super) struct PolicyFixture {
    pub(super) row: PolicyEntry,
    pub(super) policy: Box<dyn EvictionPolicy>,
    pub(super) cache: ModelCache,
    /// How many steps a policy gets at a time.
    pub(super) steps: u32,
    /// The steps used to find victims so far.
    pub(super) steps_used: u64,
    /// The capacity that the policy was told last.
    capacity: u64,
    /// The size of new keys.
    key_bytes: u32,
}

impl PolicyFixture {
    /// A fixture in which all keys are in scope: they have expiry times if the policy needs them.
    pub(super) fn new(row: PolicyEntry) -> Self {
        let scope = if row.volatile_only {
            Scope::Volatile
        } else {
            Scope::AllKeys
        };
        Self::with(row, scope)
    }

    pub(super) fn with(row: PolicyEntry, scope: Scope) -> Self {
        let settings = PolicySettings::new(&row, 1);
        let access = AccessTracker::new(7);
        access.set_touch(row.touch, 10, settings.decay_minutes);
        let mut fixture = Self {
            row,
            policy: (row.open)(settings),
            cache: ModelCache {
                keys: HashMap::new(),
                named: HashMap::new(),
                in_scope: Vec::new(),
                expire_times: BTreeSet::new(),
                scope,
                access,
                sharers: 1,
                now: 0,
                random: SmallRng::seed_from_u64(7),
            },
            steps: 64,
            steps_used: 0,
            capacity: CAPACITY,
            key_bytes: 1,
        };
        fixture.policy.set_capacity(CAPACITY);
        fixture.advance_time(1 << 32);
        fixture
    }

    /// A fixture whose policy has another value for one parameter.
    #[cfg(test)]
    pub(super) fn tuned(row: PolicyEntry, parameter: &str, value: f64) -> Self {
        let mut settings = PolicySettings::new(&row, 1);
        settings.parameters.set(parameter, value).unwrap();
        let mut fixture = Self::new(row);
        fixture.policy = (row.open)(settings);
        fixture.policy.set_capacity(CAPACITY);
        fixture
    }

    /// Tells the policy the capacity in bytes, if it has changed.
    pub(super) fn set_capacity(&mut self, bytes: u64) {
        if std::mem::replace(&mut self.capacity, bytes) != bytes {
            self.policy.set_capacity(bytes);
        }
    }

    /// Gives groups of this many future keys the same locator.
    pub(super) fn share_names(&mut self, sharers: u64) {
        assert!(self.cache.keys.is_empty(), "names of keys do not change");
        self.cache.sharers = sharers;
    }

    pub(super) fn advance_time(&mut self, ticks: u64) {
        self.cache.advance_time(ticks);
    }

    /// Adds a key, with an expiry time if the policy needs one.
    pub(super) fn insert(&mut self, id: u64) {
        let expire_time = (self.cache.scope == Scope::Volatile).then_some(self.cache.now + id);
        self.insert_with(id, self.key_bytes, expire_time);
    }

    pub(super) fn insert_with(&mut self, id: u64, bytes: u32, expire_time: Option<u64>) {
        self.advance_time(1);
        self.cache.insert(id, bytes, expire_time);
        self.enter(id);
    }

    /// Reports a key to the policy, if it is in scope.
    pub(super) fn enter(&mut self, id: u64) {
        if !self.row.enters || !self.cache.is_in_scope(&self.cache.keys[&id]) {
            return;
        }
        let name = self.cache.name(id);
        let shown = self.cache.find(name).unwrap();
        let mark = self.policy.enter(shown);
        self.cache.set_mark(name, mark);
        self.tidy(TIDY_STEPS);
    }

    pub(super) fn hit(&mut self, id: u64) -> bool {
        self.advance_time(1);
        self.cache.hit(id, &mut *self.policy)
    }

    /// Like [`Self::hit`], for a write.
    #[cfg(test)]
    pub(super) fn overwrite(&mut self, id: u64) -> bool {
        self.advance_time(1);
        let Some(key) = self.cache.keys.get(&id) else {
            return false;
        };
        let report = || self.policy.hit(self.cache.name(id));
        self.cache.access.touch_written(key, report);
        true
    }

    /// Gives the policy this many steps to forget deleted keys.
    pub(super) fn tidy(&mut self, mut steps: u32) {
        self.policy.tidy(&mut self.cache, &mut steps);
    }

    /// Deletes a key that the policy has not picked.
    pub(super) fn delete(&mut self, id: u64) {
        let was_in_scope = self.cache.is_in_scope(&self.cache.keys[&id]);
        self.cache.remove(id);
        if was_in_scope {
            self.report_removal(id);
        }
    }

    fn report_removal(&mut self, id: u64) {
        if self.row.removes {
            self.policy.remove(self.cache.name(id));
            self.enter_sharer(id);
        }
    }

    /// A key has left, and the policy has forgotten its locator. Another key with that locator enters again.
    fn enter_sharer(&mut self, id: u64) {
        if let Some(sharer) = self.cache.behind(self.cache.name(id)) {
            self.enter(sharer);
        }
    }

    /// Sets or removes the expiry time of a key.
    pub(super) fn set_expire_time(&mut self, id: u64, expire_time: Option<u64>) {
        let had_ttl = self.has_ttl(id);
        self.cache.set_expire_time(id, expire_time);
        if self.cache.scope == Scope::Volatile {
            match (had_ttl, expire_time) {
                (false, Some(_)) => self.enter(id),
                (true, None) => self.report_removal(id),
                _ => {}
            }
        }
    }

    pub(super) fn has_ttl(&self, id: u64) -> bool {
        self.cache.keys[&id].expire_time.is_some()
    }

    /// The next victim of the policy, which stays in the cache; `None` if there is none.
    pub(super) fn pick(&mut self) -> Option<u64> {
        let began = self.steps_used;
        loop {
            let mut steps = self.steps;
            let pick = self.policy.pick(&mut self.cache, &mut steps);
            assert!(
                steps <= self.steps,
                "`pick` raised its budget from {} to {steps} steps. Subtract with `saturating_sub` or `kit::take_step`.",
                self.steps
            );
            self.steps_used += u64::from(self.steps - steps);

            match pick {
                Pick::Victim(victim) => {
                    let id = self.cache.behind(victim.key);
                    assert!(
                        id.is_some(),
                        "`pick` returned {:?}, but a victim must be one of the {} keys that can be evicted. This key \
                         was deleted, was evicted before, or has lost its TTL. Skip the keys for which `keys.find` \
                         returns `None`. Or declare `.removes()`, forget the key in `remove`, and keep only one \
                         entry for a key that enters twice.",
                        victim.key,
                        self.cache.count()
                    );
                    return id;
                }
                Pick::Nothing => {
                    let left = self.cache.count();
                    assert!(
                        left == 0,
                        "`pick` returned `Pick::Nothing` with {left} keys left, but may do so only with 0. Evict even \
                         if the keys take less than the capacity. If all your lists are empty, return \
                         `kit::any_key(keys, steps)`."
                    );
                    return None;
                }
                Pick::OutOfSteps => assert!(
                    steps == 0,
                    "`pick` returned `Pick::OutOfSteps` with {steps} steps left, but may do so only with 0. Search in \
                     a loop: `while kit::take_step(steps)`."
                ),
            }

            let used = self.steps_used - began;
            let most = self.cache.len() as u64 * TIMEOUT.0 + TIMEOUT.1;
            assert!(
                used < most,
                "`pick` found no victim in {used} steps; the limit is {most}. Keep the position of the search \
                 between calls, and lower the counter of each key that you spare."
            );
        }
    }

    /// Evicts the next victim of the policy.
    pub(super) fn evict(&mut self) -> Option<u64> {
        let id = self.pick()?;
        self.cache.remove(id);
        if self.row.removes {
            self.enter_sharer(id);
        }
        Some(id)
    }

    /// Evicts all keys; returns them in order.
    pub(super) fn drain(&mut self) -> Vec<u64> {
        std::iter::from_fn(|| self.evict()).collect()
    }

    /// Accesses a key in a cache with this capacity; returns whether it was a hit.
    pub(super) fn access(&mut self, id: u64, capacity: usize, gone: &mut Vec<u64>) -> bool {
        self.access_with_size(id, 1, capacity, gone)
    }

    /// Like [`Self::access`], in a cache in which each key has `bytes` bytes. The capacity still counts keys.
    pub(super) fn access_with_size(
        &mut self,
        id: u64,
        bytes: u32,
        capacity: usize,
        gone: &mut Vec<u64>,
    ) -> bool {
        self.key_bytes = bytes;
        self.set_capacity(capacity as u64 * u64::from(bytes));
        if self.hit(id) {
            return true;
        }
        while self.row.picks_ahead() && self.cache.len() >= capacity {
            gone.push(self.evict().expect("a full cache has a key to evict"));
        }
        if self.row.admits && self.cache.len() >= capacity {
            gone.extend((!self.offer(id)).then_some(id));
        } else {
            self.insert(id);
        }
        while self.cache.len() > capacity {
            gone.push(self.evict().expect("a full cache has a key to evict"));
        }
        false
    }

    /// The number of hits of a trace in a cache with this capacity.
    #[cfg(test)]
    pub(super) fn hits(mut self, capacity: usize, trace: &[u64]) -> usize {
        let mut gone = Vec::new();
        let found = trace.iter().filter(|id| {
            gone.clear();
            self.access(**id, capacity, &mut gone)
        });
        found.count()
    }

    /// Adds a key if the policy admits it; returns whether it does.
    pub(super) fn offer(&mut self, id: u64) -> bool {
        self.advance_time(1);
        let expire_time = (self.cache.scope == Scope::Volatile).then_some(self.cache.now + id);
        self.cache.insert(id, self.key_bytes, expire_time);
        let is_admitted = self.policy.admit(self.cache.shown(id), &mut self.cache);
        if is_admitted {
            self.enter(id);
        } else {
            self.cache.remove(id);
        }
        is_admitted
    }
}
