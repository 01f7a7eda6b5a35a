//! Eviction: the policy of each database, and the removal of keys when memory runs out.

use super::access::{AccessTracker, idle_secs, refreshed_clock};
use super::{Db, Keyspace};
use crate::rdb::Usage;
use crate::value::Value;
use ahash::RandomState;
use dovetail_base::DbIndex;
use dovetail_config::{EventClasses, MaxmemoryPolicy, Memory};
use dovetail_memory::{Among, EntryRef, Newcomers, Store};
use dovetail_seam::eviction::{
    EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory, PolicySettings, Resident, Residents,
    Scope, Touch, Victim,
};
use std::cell::Cell;
use std::rc::Rc;

/// Steps that a policy may spend on forgetting removed keys, for each new key.
const TIDY_STEPS: u32 = 8;

/// New keys that are registered with the policy at a time.
const NEWCOMERS_AT_ONCE: usize = 256;
/// At least 1/128 of the waiting new keys is registered in each turn, so that the queue cannot grow
/// without end.
const NEWCOMERS_SHARE: usize = 128;

/// A replaced policy with more bytes than this is not destroyed at once.
const POLICY_LARGE_BYTES: usize = 256 << 10;

/// The maximum number of keys with a deadline that are sampled for one eviction, whatever `maxmemory-samples` says.
const SAMPLES_MAX: u32 = 1024;

/// The eviction policy in force, with its settings.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The policy's row in the table.
    pub entry: &'static PolicyEntry,
    /// Whether the policy evicts any key or only keys with a deadline.
    pub scope: Scope,
    /// The settings that the policy reads.
    pub settings: PolicySettings,
    /// `lfu-log-factor`.
    pub log_factor: u32,
}

impl Policy {
    /// Whether this policy is the same as `other`, so that its state remains valid under the new settings.
    fn can_continue(&self, other: &Self) -> bool {
        std::ptr::eq(self.entry, other.entry)
            && self.scope == other.scope
            && (self.entry.enters || self.settings == other.settings)
    }

    /// Whether this policy works with the marks that accesses wrote under `other`, and needs no others.
    fn can_reuse_marks(&self, other: &Self) -> bool {
        self.entry.touch == other.entry.touch && !self.entry.enters && !other.entry.enters
    }
}

/// The result of [`Keyspace::evict`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evicted {
    /// A key of this database was evicted.
    Key(DbIndex),
    /// The steps were used up before a key was chosen.
    OutOfSteps,
    /// There is no key that may be evicted.
    Nothing,
}

/// The eviction policy of one database, with its state.
pub(super) struct Evictor {
    policy: Box<dyn EvictionPolicy>,
    /// The next key to evict, and its access data when it was chosen.
    pub(super) candidate: Option<(Victim, Resident)>,
    /// Random positions of the next two samples. Their records are already being prefetched.
    next_samples: [Cell<u64>; 2],
    /// Some existing keys are not registered with the policy, or still have old marks.
    has_unregistered_keys: bool,
    enters: bool,
    weighs: bool,
}

impl Evictor {
    /// Whether some existing keys are not registered with the policy, or still have old marks.
    pub(super) fn has_unregistered_keys(&self) -> bool {
        self.has_unregistered_keys
    }
}

impl std::fmt::Debug for Evictor {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Evictor")
            .field("candidate", &self.candidate)
            .finish_non_exhaustive()
    }
}

/// The keys of one database that its policy may evict.
struct EvictableKeys<'a> {
    store: &'a mut Store<Value>,
    access: &'a AccessTracker,
    hasher: &'a RandomState,
    scope: Scope,
    weighs: bool,
    next_samples: &'a [Cell<u64>; 2],
}

impl EvictableKeys<'_> {
    fn resident(&self, entry: EntryRef<'_, Value>, key: Locator) -> Option<Resident> {
        if self.scope == Scope::Volatile && entry.deadline().is_none() {
            return None;
        }
        Some(resident(self.access, entry, key, self.weighs))
    }

    fn sampled(&self, entry: EntryRef<'_, Value>) -> Option<Resident> {
        let hash = self.hasher.hash_one(entry.key());
        self.resident(entry, Store::<Value>::locator(hash))
    }
}

/// The scope of a policy and the name of its row. `None` for `noeviction`.
fn parse_policy(policy: MaxmemoryPolicy) -> Option<(Scope, &'static str)> {
    let (scope, name) = policy.word().split_once('-')?;
    let scope = match scope {
        "volatile" => Scope::Volatile,
        _ => Scope::AllKeys,
    };
    Some((scope, name))
}

fn among(scope: Scope) -> Among {
    match scope {
        Scope::AllKeys => Among::All,
        Scope::Volatile => Among::WithDeadline,
    }
}

fn resident(
    access: &AccessTracker,
    entry: EntryRef<'_, Value>,
    key: Locator,
    weighs: bool,
) -> Resident {
    let bytes = match weighs {
        true => u32::try_from(entry.record_bytes()).unwrap_or(u32::MAX),
        false => 0,
    };
    Resident {
        key,
        mark: entry.mark(),
        clock: access.last_access(&entry),
        bytes,
    }
}

impl Residents for EvictableKeys<'_> {
    fn now(&self) -> u64 {
        self.access.now()
    }

    fn count(&self) -> usize {
        match self.scope {
            Scope::AllKeys => self.store.len(),
            Scope::Volatile => self.store.with_deadline(),
        }
    }

    fn find(&self, key: Locator) -> Option<Resident> {
        self.resident(self.store.find_at(key, among(self.scope))?, key)
    }

    fn set_mark(&mut self, key: Locator, mark: u16) {
        if let Some(entry) = self.store.find_at(key, among(self.scope)) {
            entry.set_mark(mark);
        }
    }

    fn sample(&mut self) -> Option<Resident> {
        let random = self.access.bits();
        let entry = match self.scope {
            Scope::AllKeys => self.store.sample(random),
            Scope::Volatile => self.store.sample_with_deadline(random),
        };
        self.sampled(entry?)
    }

    fn sample_run(&mut self, count: u32, visit: &mut dyn FnMut(Resident)) {
        if self.scope == Scope::Volatile {
            let count = count.min(SAMPLES_MAX);
            return (0..count).map_while(|_| self.sample()).for_each(visit);
        }
        let [soon, later] = self.next_samples;
        let random = soon.replace(later.replace(self.access.bits()));
        let (access, weighs) = (self.access, self.weighs);
        self.store
            .sample_run(random, count as usize, &mut |key, entry| {
                visit(resident(access, entry, key, weighs));
            });
        self.store.prefetch_run_marks(soon.get());
        self.store.prefetch_run(later.get());
    }

    fn nearest_deadline(&mut self, steps: &mut u32) -> Option<Resident> {
        let entry = self.store.nearest_deadline(steps)?;
        debug_assert!(entry.deadline().is_some(), "the key never expires");
        let hash = self.hasher.hash_one(entry.key());
        Some(resident(
            self.access,
            entry,
            Store::<Value>::locator(hash),
            self.weighs,
        ))
    }
}

impl Keyspace {
    /// Sets the table of policies from which the configuration chooses.
    pub fn set_available_policies(&mut self, policies: &'static [PolicyEntry]) {
        self.policies = policies;
    }

    /// Applies the policy that the configuration names. Without `maxmemory` nothing is evicted, but the LFU
    /// counters are maintained, because OBJECT FREQ shows them.
    pub fn configure_policy(&mut self, memory: &Memory) {
        let wanted = parse_policy(memory.maxmemory_policy).and_then(|(scope, name)| {
            let entry = self.policies.iter().find(|row| row.name == name)?;
            let is_wanted = memory.maxmemory.bytes > 0 || entry.touch == Touch::Frequency;
            is_wanted.then_some(Policy {
                entry,
                scope,
                settings: PolicySettings {
                    samples: memory.maxmemory_samples,
                    decay_minutes: memory.lfu_decay_time_minutes,
                    seed: self.policy_seed,
                },
                log_factor: memory.lfu_log_factor,
            })
        });
        let goes_on = match (wanted, self.policy) {
            (Some(wanted), Some(present)) => wanted.can_continue(&present),
            (wanted, present) => wanted.is_none() && present.is_none(),
        };
        if goes_on {
            self.policy = wanted;
            self.configure_access_tracker();
        } else {
            self.set_policy(wanted);
        }
    }

    /// Whether the configured policy is in the table. `noeviction` needs no row.
    #[must_use]
    pub fn is_policy_available(&self, memory: &Memory) -> bool {
        let parse_policy = parse_policy(memory.maxmemory_policy);
        parse_policy.is_none_or(|(_, name)| self.policies.iter().any(|row| row.name == name))
    }

    fn configure_access_tracker(&mut self) {
        let touch = self
            .policy
            .map_or(Touch::Clock, |policy| policy.entry.touch);
        let (factor, minutes) = self.policy.map_or((10, 1), |policy| {
            (policy.log_factor, policy.settings.decay_minutes)
        });
        self.common.access.set_touch(touch, factor, minutes);
    }

    /// Changes the eviction policy. Existing keys are registered with the new policy in slices, unless it
    /// can use the marks of the old one.
    pub fn set_policy(&mut self, policy: Option<Policy>) {
        let before = std::mem::replace(&mut self.policy, policy);
        self.configure_access_tracker();
        if let (Some(policy), Some(before)) = (policy, before)
            && policy.can_reuse_marks(&before)
        {
            let dbs = self.dbs.iter_mut().chain(&mut self.async_load);
            dbs.for_each(|db| db.reopen_policy(policy));
            return;
        }
        self.has_unregistered_keys = true;
        for index in 0..self.dbs.len() {
            self.open_policy(index);
        }
        for index in 0..self.async_load.len() {
            let old = self.async_load[index].set_policy(self.policy);
            self.retire_policy(old);
        }
    }

    /// Starts the current policy with empty state for one database.
    pub(super) fn open_policy(&mut self, index: usize) {
        let old = self.dbs[index].set_policy(self.policy);
        self.retire_policy(old);
    }

    /// Destroys a policy that was replaced: a large one later.
    pub(super) fn retire_policy(&mut self, old: Option<Box<dyn EvictionPolicy>>) {
        let large = old.filter(|old| old.memory().sum() > POLICY_LARGE_BYTES);
        self.retired_policies.extend(large);
    }

    /// Registers existing keys with a new policy, and new keys with the current one. Runs once a turn.
    /// Returns whether existing keys are left.
    #[inline]
    pub fn register_keys(&mut self, mut steps: u32) -> bool {
        let enters = self.policy.is_some_and(|policy| policy.entry.enters);
        if self.has_unregistered_keys || enters {
            self.has_unregistered_keys = false;
            for db in self.dbs.iter_mut().chain(&mut self.async_load) {
                let waiting = db.store().newcomers();
                let most = NEWCOMERS_AT_ONCE.max(waiting / NEWCOMERS_SHARE);
                self.has_unregistered_keys |= db.register_keys(self.policy, &mut steps, most);
            }
        }
        self.has_unregistered_keys
    }

    /// Registers new keys of a database if many are waiting. Runs before each command that may add keys, so
    /// that a turn with many commands does not leave a long queue.
    #[inline]
    pub fn register_new_keys(&mut self, index: DbIndex) {
        let db = &mut self.dbs[index.index()];
        if db.store().newcomers() > NEWCOMERS_AT_ONCE {
            db.register_keys(self.policy, &mut 0, NEWCOMERS_AT_ONCE);
        }
    }

    /// Makes the policies forget removed keys, within about `steps` steps. Runs periodically, because
    /// without new keys nothing else triggers it.
    pub fn tidy_policies(&mut self, mut steps: u32) {
        let Some(policy) = self.policy else {
            return;
        };
        for index in databases_from(self.next_tidy_db, self.dbs.len()) {
            self.dbs[index].tidy(policy.scope, &mut steps);
        }
        self.next_tidy_db = (self.next_tidy_db + 1) % self.dbs.len();
    }

    /// Whether snapshots record the usage of keys under `policy`.
    #[must_use]
    pub fn records_usage(policy: MaxmemoryPolicy) -> bool {
        let counts_recency = || parse_policy(policy).is_some_and(|(_, name)| name.ends_with("lru"));
        policy.counts_frequency() || counts_recency()
    }

    /// Returns a function that reads the usage of a key, as snapshots record it under `policy`.
    pub fn usage_reader(
        &self,
        policy: MaxmemoryPolicy,
    ) -> impl Fn(EntryRef<'_, Value>) -> Option<Usage> + use<> {
        let common = Rc::clone(&self.common);
        let is_recorded = Self::records_usage(policy);
        move |entry| {
            let access = &common.access;
            if policy.counts_frequency() {
                let frequency = u8::try_from(access.frequency(&entry));
                return Some(Usage::Frequency(frequency.unwrap_or(u8::MAX)));
            }
            is_recorded.then(|| Usage::Idle(idle_secs(entry.access_clock(), access.now_secs())))
        }
    }

    /// Whether an eviction policy is in force.
    #[must_use]
    pub fn can_evict(&self) -> bool {
        self.policy.is_some()
    }

    /// Whether existing keys still have to be registered with the policy.
    #[must_use]
    pub fn has_unregistered_keys(&self) -> bool {
        self.has_unregistered_keys
    }

    /// Converts the access clocks of idle keys before they wrap around. `parts` calls cover all keys.
    pub fn refresh_clocks(&mut self, parts: u32) {
        let now_secs = self.common.access.now_secs();
        let segments: usize = self.dbs.iter().map(|db| db.store().segments()).sum();
        let share = segments.div_ceil(parts.max(1) as usize);
        let mut steps = u32::try_from(share).unwrap_or(u32::MAX);
        for _ in 0..=self.dbs.len() {
            if steps == 0 {
                return;
            }
            let (db, prefix) = self.refresh_cursor;
            let store = self.dbs[db].store();
            let next = store.age(prefix, &mut steps, &|clock| {
                refreshed_clock(clock, now_secs)
            });
            self.refresh_cursor = if next == 0 {
                ((db + 1) % self.dbs.len(), 0)
            } else {
                (db, next)
            };
        }
    }

    /// Bytes that the databases hold but do not use, such as the space of removed records. Cost: a few
    /// loads for each database.
    #[must_use]
    pub fn idle_memory(&self) -> u64 {
        let idle: usize = self.dbs.iter().map(|db| db.store().idle_memory()).sum();
        idle as u64
    }

    /// Evicts the best candidate of all databases, within about `steps` steps.
    pub fn evict(&mut self, steps: &mut u32) -> Evicted {
        let Some(policy) = self.policy else {
            return Evicted::Nothing;
        };
        let (mut best, mut is_short): (Option<(usize, Victim)>, bool) = (None, false);
        let mut first = None;
        for index in databases_from(self.next_evict_db, self.dbs.len()) {
            let db = &mut self.dbs[index];
            if db.is_empty() {
                continue;
            }
            first.get_or_insert(index);
            match db.candidate(policy, steps) {
                Pick::Victim(victim) if best.is_none_or(|(_, best)| victim.rank > best.rank) => {
                    best = Some((index, victim));
                }
                Pick::OutOfSteps => is_short = true,
                _ => {}
            }
        }
        // Begin with another database next time: the first one uses most steps, and wins if candidates are
        // equal.
        self.next_evict_db = first.map_or(0, |first| (first + 1) % self.dbs.len());
        let Some((index, victim)) = best else {
            return if is_short {
                Evicted::OutOfSteps
            } else {
                Evicted::Nothing
            };
        };
        let db = DbIndex(u32::try_from(index).unwrap_or(0));
        self.evict_at(db, victim.key, policy.scope);
        // Choose the next candidate now, so that its record is prefetched when it is evicted.
        self.dbs[index].candidate(policy, steps);
        Evicted::Key(db)
    }

    fn evict_at(&mut self, index: DbIndex, locator: Locator, scope: Scope) {
        let db = &mut self.dbs[index.index()];
        if let Some(evictor) = db.eviction_parts().1 {
            evictor.candidate = None;
        }
        let mut key = std::mem::take(&mut self.evicted_key);
        let gone = db
            .store_mut()
            .evict_at(locator, among(scope), &mut |entry| {
                debug_assert!(
                    scope == Scope::AllKeys || entry.deadline().is_some(),
                    "a volatile policy evicts a key without a deadline"
                );
                key.clear();
                key.extend_from_slice(entry.key());
            });
        debug_assert!(
            gone.is_some(),
            "the policy has chosen a key that does not exist: eviction would not free memory"
        );
        if let Some(object) = gone {
            self.common.discard_evicted(object);
            self.dbs[index.index()].changed(&key);
            self.stats.evicted += 1;
            self.note_removal(EventClasses::EVICTED, "evicted", index, &key);
        }
        self.evicted_key = key;
    }

    /// Bytes of the policies' own data, without the marks.
    #[must_use]
    pub fn policy_memory(&self) -> PolicyMemory {
        let mut sum = PolicyMemory::default();
        for evictor in self.dbs.iter().filter_map(Db::evictor) {
            let memory = evictor.policy.memory();
            sum.residents += memory.residents;
            sum.ghosts += memory.ghosts;
            sum.sketch += memory.sketch;
        }
        sum
    }
}

/// All databases in order, beginning with `from`.
fn databases_from(from: usize, count: usize) -> impl Iterator<Item = usize> {
    debug_assert!(from < count, "there is no database {from}");
    (from..count).chain(0..from)
}

impl Db {
    /// Replaces the policy, and returns the old one.
    pub(super) fn set_policy(&mut self, policy: Option<Policy>) -> Option<Box<dyn EvictionPolicy>> {
        debug_assert!(
            policy.is_none_or(|it| !it.entry.volatile_only || it.scope == Scope::Volatile),
            "the policy looks only at keys with a deadline"
        );
        let marks = policy.is_some_and(|policy| policy.entry.marks());
        let newcomers = match policy {
            Some(policy) if policy.entry.enters => match policy.scope {
                Scope::AllKeys => Newcomers::Inserted,
                Scope::Volatile => Newcomers::WithDeadline,
            },
            _ => Newcomers::Unnamed,
        };
        self.store_mut().set_marks(marks, newcomers);
        // An empty store gives marks to its records as they are created.
        let has_unregistered_keys = self.store().segments() > 0;
        let evictor = policy.map(|policy| Evictor {
            policy: (policy.entry.open)(policy.settings),
            candidate: None,
            next_samples: [1, 2].map(|n| Cell::new(policy.settings.seed ^ n)),
            has_unregistered_keys,
            enters: policy.entry.enters,
            weighs: policy.entry.weighs,
        });
        self.replace_evictor(evictor).map(|old| old.policy)
    }

    /// Replaces the policy but keeps the marks.
    fn reopen_policy(&mut self, policy: Policy) {
        debug_assert!(self.evictor().is_some(), "there are no marks to keep");
        if let (_, Some(evictor), _) = self.eviction_parts() {
            evictor.policy = (policy.entry.open)(policy.settings);
            evictor.candidate = None;
            evictor.weighs = policy.entry.weighs;
        }
    }

    /// Registers existing keys with a new policy, and up to `newcomers` new keys. Returns whether keys are
    /// left to register.
    fn register_keys(&mut self, policy: Option<Policy>, steps: &mut u32, newcomers: usize) -> bool {
        let (store, evictor, common) = self.eviction_parts();
        let Some(evictor) = evictor else {
            // No policy any more: only remove the marks.
            return !store.update_marks(steps, &mut |_, _| {});
        };
        let scope = policy.map_or(Scope::AllKeys, |policy| policy.scope);
        let in_scope =
            |entry: &EntryRef<'_, Value>| scope == Scope::AllKeys || entry.deadline().is_some();
        if evictor.has_unregistered_keys {
            let Evictor { policy, enters, .. } = evictor;
            let weighs = evictor.weighs;
            let is_done = store.update_marks(steps, &mut |key, entry| {
                entry.set_mark(common.access.initial_bits().mark);
                if *enters && in_scope(&entry) {
                    entry.set_mark(policy.enter(resident(&common.access, entry, key, weighs)));
                }
            });
            evictor.has_unregistered_keys = !is_done;
        }
        if store.newcomers() > 0 {
            let mut steps = 0;
            for _ in 0..newcomers {
                let Some(key) = store.take_newcomer() else {
                    break;
                };
                if let Some(entry) = store.find_at(key, among(scope)) {
                    let shown = resident(&common.access, entry, key, evictor.weighs);
                    // Keep the hits that the key got since it was created.
                    let hits = common.access.policy_hits(shown.mark);
                    entry.set_mark(evictor.policy.enter(shown) | hits);
                }
                steps += TIDY_STEPS;
            }
            self.tidy(scope, &mut steps);
        }
        let has_unregistered_keys = self
            .evictor()
            .is_some_and(|evictor| evictor.has_unregistered_keys);
        has_unregistered_keys || self.store().newcomers() > 0
    }

    /// Makes the policy forget removed keys.
    fn tidy(&mut self, scope: Scope, steps: &mut u32) {
        let hasher = self.hasher().state().clone();
        let (store, evictor, common) = self.eviction_parts();
        let Some(evictor) = evictor else {
            return;
        };
        let mut keys = EvictableKeys {
            store,
            access: &common.access,
            hasher: &hasher,
            scope,
            weighs: evictor.weighs,
            next_samples: &evictor.next_samples,
        };
        evictor.policy.tidy(&mut keys, steps);
    }

    /// Chooses the next key to evict from this database.
    fn candidate(&mut self, policy: Policy, steps: &mut u32) -> Pick {
        self.register_keys(Some(policy), steps, NEWCOMERS_AT_ONCE);
        let hasher = self.hasher().state().clone();
        let (store, evictor, common) = self.eviction_parts();
        let Some(evictor) = evictor else {
            return Pick::Nothing;
        };
        let mut keys = EvictableKeys {
            store,
            access: &common.access,
            hasher: &hasher,
            scope: policy.scope,
            weighs: evictor.weighs,
            next_samples: &evictor.next_samples,
        };
        if let Some((victim, named)) = evictor.candidate {
            match keys.find(victim.key) {
                Some(resident) if resident == named => return Pick::Victim(victim),
                // The key was used since it was chosen: register it again instead of evicting it.
                Some(resident) if evictor.enters => {
                    keys.set_mark(victim.key, evictor.policy.enter(resident));
                }
                _ => {}
            }
            evictor.candidate = None;
        }
        if evictor.has_unregistered_keys {
            // The new policy does not know all keys yet: evict a random one until it does.
            return match keys.sample() {
                Some(resident) => Pick::Victim(Victim {
                    key: resident.key,
                    rank: !resident.clock,
                }),
                None if keys.count() > 0 => Pick::OutOfSteps,
                None => Pick::Nothing,
            };
        }
        let pick = evictor.policy.pick(&mut keys, steps);
        if pick == Pick::Nothing && keys.store.newcomers() > 0 {
            return Pick::OutOfSteps;
        }
        if let Pick::Victim(victim) = pick
            && let Some(entry) = keys.store.find_at(victim.key, among(policy.scope))
        {
            entry.prefetch();
            let named = resident(keys.access, entry, victim.key, keys.weighs);
            evictor.candidate = Some((victim, named));
        }
        pick
    }
}
