//! The eviction policy of one database: tells the policy which keys come and go, asks it for the next victim, and removes that key.

use super::access::{DbAccess, FRACTION_BITS};
use super::capacity::Capacity;
use super::cold::may_spill;
use super::evict::Policy;
use super::journal::Reason;
use super::{Db, Key};
use crate::value::{Value, object_in_memory};
use ahash::RandomState;
use dovetail_memory::{Among, EntryRef, NewKeys, Store};
use dovetail_seam::counters::Counters;
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyMemory, Scope, Touch, Victim,
};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

/// For each new key, the eviction policy may spend this many steps on dropping its entries for deleted keys.
const TIDY_STEPS: u32 = 8;

/// The number of new keys that are registered with the eviction policy in one batch.
pub(super) const NEW_KEYS_AT_ONCE: usize = 256;

/// The maximum number of keys with a TTL that are sampled for one eviction, whatever `maxmemory-samples` says.
const SAMPLES_MAX: u32 = 1024;

/// How many runs of samples may find no key with a TTL, before a single key is searched for.
const RUNS_MAX: u32 = 3;

/// If more refused keys than this wait for their eviction, memory is no longer full.
const REFUSED_MAX: usize = 4 * NEW_KEYS_AT_ONCE;

/// The number of keys in one run of samples of [`idlest_inherited`].
const INHERITED_SAMPLES: u32 = 16;
/// If this many runs find no inherited key, only a few percent of the keys are such, and the policy takes over.
const INHERITED_RUNS: u32 = 8;

/// The eviction policy of one database, with its state.
pub(super) struct Evictor {
    /// In a cell, because a read reports its hit through a shared reference.
    policy: RefCell<Box<dyn EvictionPolicy>>,
    /// The entry and the settings from which `policy` was opened.
    opened_as: Policy,
    capacity: Capacity,
    /// The next key to evict, and its eviction data when it was chosen. A key that was used since is not evicted.
    candidate: Option<(Victim, Candidate)>,
    /// Random positions of the next two samples. Their records are already being prefetched.
    next_samples: [Cell<u64>; 2],
    /// Set after a change of eviction policy, until all existing keys are registered with the new policy.
    has_unregistered_keys: bool,
    /// The second in which the policy began, while many keys have not been used since. These *inherited* keys enter in the
    /// order of the table, so only their access clocks tell the hot ones from the cold ones.
    inherited_before: Option<u64>,
    /// The new keys that the policy has not admitted, as they were then. They are the next victims.
    refused: VecDeque<Candidate>,
    /// Set if the last victim that was offered is the first refused key. `candidate` then waits for its turn.
    offers_refused: bool,
    /// Set by an eviction. The policy is asked to admit new keys only while memory is full.
    is_full: bool,
    enters: bool,
    admits: bool,
    weighs: bool,
    among: Among,
}

impl Evictor {
    /// Whether a key enters the policy with its first TTL. It is new then: its hits so far must not count.
    pub(super) fn is_volatile(&self) -> bool {
        self.enters && self.among == Among::WithTtl
    }

    /// Takes the victim that was offered last, as it was then.
    fn take_offered(&mut self) -> Option<Candidate> {
        if std::mem::take(&mut self.offers_refused) {
            self.refused.pop_front()
        } else {
            self.candidate.take().map(|(_, when_chosen)| when_chosen)
        }
    }

    /// Tells the policy of all keys that have left. This must precede each call that gives it a key: a key that was
    /// deleted and created again would otherwise be removed after it has entered.
    #[inline]
    fn report_departures(&mut self, store: &mut Store<Value>) {
        while let Some(key) = store.take_departure() {
            if self.has_picked(key) {
                self.candidate = None;
            } else {
                self.policy.get_mut().remove(key);
            }
        }
    }

    /// Whether `key` is the next victim, which the policy no longer tracks.
    fn has_picked(&self, key: Locator) -> bool {
        self.candidate.is_some_and(|(victim, _)| victim.key == key)
    }

    /// Collects the counters of the policy.
    pub(super) fn report_counters(&self, counters: &mut Counters) {
        self.policy.borrow().report_counters(counters);
    }

    /// The memory of the policy, and of the keys that it has refused.
    pub(super) fn memory(&self) -> PolicyMemory {
        let mut memory = self.policy.borrow().memory();
        memory.residents += self.refused.capacity() * size_of::<Candidate>();
        memory
    }

    /// After a change of policy, resets the marks of existing keys and tells the policy about them,
    /// until `steps` are used up.
    fn register_existing_keys(
        &mut self,
        store: &mut Store<Value>,
        access: &DbAccess<'_>,
        among: Among,
        steps: &mut u32,
    ) {
        let in_scope = |entry: &EntryRef<'_, Value>| match among {
            Among::All => true,
            Among::WithTtl => entry.expire_time().is_some(),
            Among::Movable => !entry.is_cold(),
        };
        let is_done = store.update_marks(steps, &mut |key, entry| {
            entry.set_mark(access.initial_bits().mark);
            if self.enters && in_scope(&entry) {
                let new = candidate(access, entry, key, self.weighs);
                entry.set_mark(self.policy.get_mut().enter(new));
            }
        });
        self.has_unregistered_keys = !is_done;

        // A policy that samples keys, or orders them by their clocks, now has all that there is to know.
        if is_done && (!self.enters || self.opened_as.entry.touch == Touch::FineClock) {
            self.inherited_before = None;
        }
    }

    /// Asks the policy to admit a new key. The key then enters, or waits for its eviction.
    fn admit(
        &mut self,
        new: Candidate,
        store: &mut Store<Value>,
        access: &DbAccess<'_>,
        hasher: &RandomState,
        among: Among,
    ) {
        let mut keys = EvictableKeys {
            store,
            access,
            hasher,
            among,
            weighs: self.weighs,
            next_samples: &self.next_samples,
        };

        let policy = self.policy.get_mut();
        if policy.admit(new, &mut keys) {
            keys.set_mark(new.key, policy.enter(new));
            return;
        }

        // If too many refused keys wait for eviction, all of them enter the policy.
        self.refused.push_back(new);
        if self.refused.len() > REFUSED_MAX {
            self.is_full = false;
            for refused in std::mem::take(&mut self.refused) {
                if let Some(found) = keys.find(refused.key) {
                    keys.set_mark(found.key, policy.enter(found));
                }
            }
        }
    }
}

/// Tells the policy of a hit. It is not inlined, so that lookups under all other policies stay as short as they are.
#[cold]
#[inline(never)]
pub(super) fn report_hit(evictor: Option<&Evictor>, hash: u64) {
    if let Some(evictor) = evictor {
        evictor
            .policy
            .borrow_mut()
            .hit(Store::<Value>::locator(hash));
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
    access: &'a DbAccess<'a>,
    hasher: &'a RandomState,
    among: Among,
    weighs: bool,
    next_samples: &'a [Cell<u64>; 2],
}

impl EvictableKeys<'_> {
    /// The keys among which to search. If all keys have a TTL, a `volatile-*` policy need not read their records to
    /// find that out, which saves a cache miss for each key.
    #[inline]
    fn among(&self) -> Among {
        if self.among == Among::WithTtl && self.store.with_ttl() == self.store.len() {
            Among::All
        } else {
            self.among
        }
    }

    /// Returns the random number for a run of samples. Those of the next two runs are drawn in advance, so that they
    /// can be prefetched.
    #[inline]
    fn next_run(&self) -> u64 {
        let [soon, later] = self.next_samples;
        soon.replace(later.replace(self.access.bits()))
    }

    /// Calls `visit` with about `count` random keys that have a TTL.
    fn sample_run_with_ttl(&mut self, count: usize, visit: &mut dyn FnMut(Candidate)) {
        let [soon, later] = self.next_samples;
        for _ in 0..RUNS_MAX {
            let mut has_found = false;
            let random = self.next_run();
            let store = &*self.store;
            store.sample_run_with_ttl(random, count, &mut |key, entry| {
                has_found = true;
                visit(candidate(self.access, entry, key, self.weighs));
            });
            store.prefetch_runs_with_ttl(soon.get(), later.get(), count);
            if has_found || count == 0 {
                return;
            }
        }

        // A policy that has got no key could conclude that there is none.
        if let Some(single) = self.sample() {
            visit(single);
        }
    }
}

fn locator(hasher: &RandomState, entry: EntryRef<'_, Value>) -> Locator {
    Store::<Value>::locator(hasher.hash_one(entry.key()))
}

fn candidate(
    access: &DbAccess<'_>,
    entry: EntryRef<'_, Value>,
    key: Locator,
    weighs: bool,
) -> Candidate {
    let bytes = if weighs { size_of_key(entry) } else { 0 };
    Candidate {
        key,
        mark: entry.mark(),
        clock: access.last_access(&entry),
        bytes,
    }
}

/// The memory that evicting a key frees: its record, and the value if that is too large for the record.
pub(super) fn size_of_key(entry: EntryRef<'_, Value>) -> u32 {
    let outside = object_in_memory(entry).map_or(0, Value::estimated_memory);
    u32::try_from(entry.record_bytes().saturating_add(outside)).unwrap_or(u32::MAX)
}

impl Candidates for EvictableKeys<'_> {
    fn now(&self) -> u64 {
        self.access.now()
    }

    fn count(&self) -> usize {
        match self.among {
            Among::All => self.store.len(),
            Among::WithTtl => self.store.with_ttl(),
            Among::Movable => self.store.cold_counts().movable,
        }
    }

    fn find(&self, key: Locator) -> Option<Candidate> {
        let entry = self.store.find_at(key, self.among())?;
        Some(candidate(self.access, entry, key, self.weighs))
    }

    fn prefetch_next(&self, soon: Locator, later: Locator) {
        self.store.prefetch_located(soon, later);
    }

    fn set_mark(&mut self, key: Locator, mark: u16) {
        if let Some(entry) = self.store.find_at(key, self.among) {
            entry.set_mark(mark);
        }
    }

    fn sample(&mut self) -> Option<Candidate> {
        let random = self.access.bits();
        let entry = match self.among {
            Among::All => self.store.sample(random),
            Among::WithTtl => self.store.sample_with_ttl(random),
            Among::Movable => {
                let mut found = None;
                self.sample_run(1, &mut |candidate| found = Some(candidate));
                return found;
            }
        }?;
        let key = locator(self.hasher, entry);
        Some(candidate(self.access, entry, key, self.weighs))
    }

    /// Calls `visit` with about `count` random keys.
    fn sample_run(&mut self, count: u32, visit: &mut dyn FnMut(Candidate)) {
        if self.among == Among::WithTtl {
            self.sample_run_with_ttl(count.min(SAMPLES_MAX) as usize, visit);
            return;
        }

        let store = &*self.store;
        let access = self.access;
        let weighs = self.weighs;
        if self.among == Among::Movable {
            let mut left = count;
            store.sample_movable(access.bits(), &mut |key, entry| {
                if may_spill(entry) {
                    visit(candidate(access, entry, key, weighs));
                    left -= 1;
                }
                left > 0
            });
            return;
        }

        store.sample_run(self.next_run(), count as usize, &mut |key, entry| {
            visit(candidate(access, entry, key, weighs));
        });
        let [soon, later] = self.next_samples;
        self.store.prefetch_run_marks(soon.get());
        self.store.prefetch_run(later.get());
    }

    fn nearest_expire_time(&mut self, steps: &mut u32) -> Option<Candidate> {
        let entry = self.store.nearest_expire_time(steps)?;
        debug_assert!(entry.expire_time().is_some(), "the key never expires");
        let key = locator(self.hasher, entry);
        Some(candidate(self.access, entry, key, self.weighs))
    }
}

/// The victim of the `previous` search, if it has not been used since. Otherwise clears `previous`,
/// and gives a used key back to a policy that tracks its keys (`enters`).
#[inline]
fn unused_victim(
    previous: &mut Option<(Victim, Candidate)>,
    policy: &mut dyn EvictionPolicy,
    keys: &mut EvictableKeys<'_>,
    enters: bool,
) -> Option<Victim> {
    let (victim, when_chosen) = (*previous)?;
    if let Some(present) = keys.find(victim.key) {
        // An access changes the clock or the mark. Pages that arrive for a waiting request change only the size.
        let was_accessed = (present.clock, present.mark) != (when_chosen.clock, when_chosen.mark);
        let was_resized = present.bytes != when_chosen.bytes;
        let was_used = was_accessed || (was_resized && !is_half_spilled_string(keys, victim.key));
        if !was_used {
            return Some(victim);
        }
        if enters {
            keys.set_mark(victim.key, policy.restore(present, was_used));
        }
    }
    *previous = None;
    None
}

/// The least recently used of some random `keys`, if its last use was before the second `before`.
#[cold]
fn idlest_inherited(keys: &mut EvictableKeys<'_>, before: u64, steps: &mut u32) -> Option<Victim> {
    (0..INHERITED_RUNS).find_map(|_| {
        let mut idlest = None;
        let mut oldest = before << FRACTION_BITS;
        keys.sample_run(
            INHERITED_SAMPLES,
            &mut |Candidate { key, clock, .. }| {
                if clock < oldest {
                    oldest = clock;
                    idlest = Some(Victim { key, rank: !clock });
                }
            },
        );
        *steps = steps.saturating_sub(INHERITED_SAMPLES);
        idlest
    })
}

/// Whether the value at `key` is a string that was split, and frees its memory only after its last page is written. Its directory
/// grows meanwhile. If that ended its turn, all long strings would be written side by side, and a checkpoint would copy them all.
fn is_half_spilled_string(keys: &EvictableKeys<'_>, key: Locator) -> bool {
    let entry = keys.store.find_at(key, keys.among());
    let value = entry.and_then(object_in_memory);
    value.is_some_and(|value| matches!(value, Value::PagedString(_)) && !value.has_cold_pages())
}

/// Picks a random one of `keys`, without asking the policy.
fn pick_at_random(keys: &mut EvictableKeys<'_>) -> Pick {
    match keys.sample() {
        Some(candidate) => Pick::Victim(Victim {
            key: candidate.key,
            // The highest rank is evicted, so the oldest access time must rank highest.
            rank: !candidate.clock,
        }),
        None if keys.count() > 0 => Pick::OutOfSteps,
        None => Pick::Nothing,
    }
}

/// The oldest of the `refused` keys that is still unused. It stays in the queue. Those that were used enter the
/// policy. `None` if no refused key is left.
#[inline]
fn next_refused(
    refused: &mut VecDeque<Candidate>,
    policy: &mut dyn EvictionPolicy,
    keys: &mut EvictableKeys<'_>,
    steps: &mut u32,
) -> Option<Pick> {
    while let Some(&queued) = refused.front() {
        let key = queued.key;
        let found = keys.find(key);
        // An access changes the clock or the mark, so an equal candidate has not been used.
        if found == Some(queued) {
            let rank = u64::MAX;
            return Some(Pick::Victim(Victim { key, rank }));
        }

        if *steps == 0 {
            return Some(Pick::OutOfSteps);
        }
        *steps -= 1;
        refused.pop_front();
        if let Some(used) = found {
            keys.set_mark(key, policy.enter(used));
        }
    }
    None
}

impl Db {
    /// Whether existing keys still have to be registered with the eviction policy, after a change of policy.
    pub(super) fn has_unregistered_keys(&self) -> bool {
        let evictor = self.evictor.as_ref();
        evictor.is_some_and(|evictor| evictor.has_unregistered_keys)
    }

    /// Whether [`Self::register_keys`] has anything to do.
    pub(super) fn has_keys_to_register(&self) -> bool {
        match &self.evictor {
            Some(evictor) => evictor.has_unregistered_keys || self.store.has_queued_keys(),
            None => self.store.has_marks_to_update(),
        }
    }

    /// The policy that runs in this database.
    pub(super) fn policy(&self) -> Option<&Policy> {
        self.evictor.as_ref().map(|evictor| &evictor.opened_as)
    }

    /// Replaces the policy, and returns the old one.
    pub(super) fn set_policy(&mut self, policy: Option<Policy>) -> Option<Box<dyn EvictionPolicy>> {
        debug_assert!(
            policy.is_none_or(|policy| !policy.entry.volatile_only || policy.scope == Scope::Volatile),
            "the policy looks only at keys with a deadline"
        );
        debug_assert!(
            policy.is_none_or(|policy| policy.entry.enters || !policy.entry.admits),
            "the policy would not be asked to admit keys"
        );

        // Tell the store whether each key needs a mark (16 bits of policy data), and which new keys
        // it must queue for the policy. `enters` is set if the policy wants to learn of new keys.
        let marks = policy.is_some_and(|policy| policy.entry.marks());
        let new_keys = match policy {
            Some(policy) if policy.entry.enters => match policy.among() {
                Among::All => NewKeys::Inserted,
                Among::WithTtl => NewKeys::WithTtl,
                Among::Movable => NewKeys::Movable,
            },
            _ => NewKeys::Unnamed,
        };
        self.store_mut().set_marks(marks, new_keys);
        if policy.is_some_and(|policy| policy.entry.removes) {
            self.store.queue_departures();
        }
        self.touch = policy.map_or(Touch::Clock, |policy| policy.entry.touch);

        // An empty store has no keys to register: its records get their eviction data when they are created.
        let has_unregistered_keys = self.store().segments() > 0;
        let inherited_before = (!self.is_empty()).then(|| self.common.access.now_secs());
        let evictor = policy.map(|policy| Evictor {
            policy: RefCell::new((policy.entry.open)(policy.settings)),
            opened_as: policy,
            capacity: Capacity::new(policy.among(), policy.settings.seed),
            candidate: None,
            next_samples: [1, 2].map(|n| Cell::new(policy.settings.seed ^ n)),
            has_unregistered_keys,
            // A value that is spilled too early comes back with its next use.
            inherited_before: inherited_before.filter(|_| !policy.spills),
            refused: VecDeque::new(),
            offers_refused: false,
            is_full: false,
            enters: policy.entry.enters,
            admits: policy.entry.admits,
            weighs: policy.entry.weighs,
            among: policy.among(),
        });
        let old = std::mem::replace(&mut self.evictor, evictor);
        self.update_capacity();
        old.map(|old| old.policy.into_inner())
    }

    /// Replaces the eviction policy, but keeps the eviction data (the mark) of each key.
    pub(super) fn reopen_policy(&mut self, policy: Policy) {
        debug_assert!(self.evictor.is_some(), "there are no marks to keep");
        if let Some(evictor) = &mut self.evictor {
            *evictor.policy.get_mut() = (policy.entry.open)(policy.settings);
            evictor.candidate = None;
            evictor.weighs = policy.entry.weighs;
            evictor.among = policy.among();
            evictor.capacity = Capacity::new(policy.among(), policy.settings.seed);
        }
        self.continue_policy(policy);
    }

    /// Keeps the running policy with its state, under the settings of `policy`.
    pub(super) fn continue_policy(&mut self, policy: Policy) {
        if let Some(evictor) = &mut self.evictor {
            evictor.opened_as = policy;
        }
        self.update_capacity();
    }

    /// Estimates the capacity again, and tells the policy if it has changed noticeably.
    pub(super) fn update_capacity(&mut self) {
        let memory = self.common.memory_use.get();
        if let Some(evictor) = &mut self.evictor
            && let Some(bytes) = evictor.capacity.update(&self.store, memory)
        {
            evictor.policy.get_mut().set_capacity(bytes);
        }
    }

    /// Improves the estimate of the size of the keys with another sample.
    pub(super) fn sample_sizes(&mut self) {
        if let Some(evictor) = &mut self.evictor {
            evictor.capacity.sample(&self.store);
        }
    }

    /// The estimated memory of the keys from which the policy chooses, in the units of [`Candidate::bytes`].
    pub(super) fn policy_bytes(&self) -> u64 {
        let evictor = self.evictor.as_ref();
        evictor.map_or(0, |evictor| evictor.capacity.bytes_of_keys(&self.store))
    }

    /// Tells a policy that asks for removals that `key` has expired and was created again, although its record stayed.
    pub(super) fn renew_in_policy(&mut self, key: &Key<'_>) {
        if self.policy().is_some_and(|policy| policy.entry.removes)
            && let Some(entry) = self.store.find(key.hash, key.bytes)
        {
            entry.set_mark(self.access().initial_bits().mark);
            self.store.renew_at(Store::<Value>::locator(key.hash));
        }
    }

    /// Tells the eviction policy about the keys that have left, about up to `new_keys` new keys and, after a change of
    /// policy, about existing keys. Returns whether keys are left to register.
    pub(super) fn register_keys(&mut self, steps: &mut u32, new_keys: usize) -> bool {
        let store = &mut self.store;
        let access = self.common.access.tracker(self.touch);
        let Some(evictor) = &mut self.evictor else {
            // Eviction is off now, so only the keys' eviction data (their marks) has to be removed.
            return !store.update_marks(steps, &mut |_, _| {});
        };

        let among = evictor.among;
        evictor.report_departures(store);
        if evictor.has_unregistered_keys {
            evictor.register_existing_keys(store, &access, among, steps);
        }

        if store.new_keys() > 0 {
            let mut tidy_steps = 0;
            let reports_hits = self.touch == Touch::Call;
            let removes = evictor.opened_as.entry.removes;
            for _ in 0..new_keys {
                let Some(key) = store.take_new_key() else {
                    break;
                };
                // Each new key pays for some cleanup of the policy's entries for deleted keys.
                tidy_steps += TIDY_STEPS;
                // A key can be queued twice. If the next victim entered again, the policy would never hear that it left.
                if removes && evictor.has_picked(key) {
                    continue;
                }
                let Some(entry) = store.find_at(key, among) else {
                    continue;
                };

                let new = candidate(&access, entry, key, evictor.weighs);
                // Keep the hits that the key got since it was created. The hit that has fetched a
                // value is its first use in memory, and does not count: otherwise one pass over all
                // keys would look like reuse.
                let hits = match entry.copy() {
                    Some(_) => 0,
                    None => access.policy_hits(new.mark),
                };
                // While memory is full, a policy with admission control may refuse a key without
                // hits.
                if evictor.admits && evictor.is_full && hits == 0 {
                    evictor.admit(new, store, &access, self.hasher.state(), among);
                    continue;
                }

                let policy = evictor.policy.get_mut();
                entry.set_mark(policy.enter(new) | hits);
                if reports_hits && hits > 0 {
                    policy.hit(key);
                }
            }
            self.tidy(&mut tidy_steps);
        }

        self.has_unregistered_keys() || self.store.new_keys() > 0
    }

    /// Makes the eviction policy drop its entries for deleted keys.
    pub(super) fn tidy(&mut self, steps: &mut u32) {
        let Some(evictor) = &mut self.evictor else {
            return;
        };
        evictor.report_departures(&mut self.store);
        let mut keys = EvictableKeys {
            store: &mut self.store,
            access: &self.common.access.tracker(self.touch),
            hasher: self.hasher.state(),
            among: evictor.among,
            weighs: evictor.weighs,
            next_samples: &evictor.next_samples,
        };
        evictor.policy.get_mut().tidy(&mut keys, steps);
    }

    /// Chooses the next key to evict from this database, or to spill if its policy spills. Subtracts
    /// the work from the budget `steps`.
    pub(super) fn candidate(&mut self, steps: &mut u32) -> Pick {
        self.register_keys(steps, NEW_KEYS_AT_ONCE);
        let Some(evictor) = &mut self.evictor else {
            return Pick::Nothing;
        };
        let spills = evictor.opened_as.spills;
        // No value in memory is worth moving to the cold store.
        if spills && self.store.cold_counts().movable == 0 {
            return Pick::Nothing;
        }

        let mut keys = EvictableKeys {
            store: &mut self.store,
            access: &self.common.access.tracker(self.touch),
            hasher: self.hasher.state(),
            among: evictor.among,
            weighs: evictor.weighs,
            next_samples: &evictor.next_samples,
        };

        // Keys that the policy has refused go first, then the candidate of the previous call.
        let chooser = &mut **evictor.policy.get_mut();
        let refused = next_refused(&mut evictor.refused, chooser, &mut keys, steps);
        evictor.offers_refused = matches!(refused, Some(Pick::Victim(_)));
        if refused.is_none() {
            let previous = &mut evictor.candidate;
            if let Some(victim) = unused_victim(previous, chooser, &mut keys, evictor.enters) {
                return Pick::Victim(victim);
            }
            if let Some(before) = evictor.inherited_before {
                match idlest_inherited(&mut keys, before, steps) {
                    Some(victim) => return Pick::Victim(victim),
                    None => evictor.inherited_before = None,
                }
            }
            // A new policy can choose only when it knows all keys.
            if evictor.has_unregistered_keys {
                return pick_at_random(&mut keys);
            }
        }

        let pick = refused.unwrap_or_else(|| chooser.pick(&mut keys, steps));
        // The policy may still find a victim among the new keys that it has not been told of yet.
        if pick == Pick::Nothing && keys.store.new_keys() > 0 {
            return Pick::OutOfSteps;
        }

        // Remember the victim's present state, so that the next call can tell whether it was used.
        if let Pick::Victim(victim) = pick
            && let Some(entry) = keys.store.find_at(victim.key, keys.among())
        {
            entry.prefetch();
            if !evictor.offers_refused {
                let when_chosen = candidate(keys.access, entry, victim.key, keys.weighs);
                evictor.candidate = Some((victim, when_chosen));
            }
            if spills && !may_spill(entry) {
                // This value must stay in memory. If it stayed the candidate, it could win against the candidates of
                // other databases again and again.
                self.pass_over_candidate();
                return Pick::OutOfSteps;
            }
        }
        pick
    }

    /// Forgets the key that [`Self::candidate`] has chosen, because it was evicted or spilled. Chooses the next one now,
    /// so that its record is in the CPU cache by the time it is needed.
    pub(super) fn choose_ahead(&mut self, steps: &mut u32) {
        let Some(evictor) = &mut self.evictor else {
            return;
        };
        // While the victim is still known, its own departure is not reported.
        evictor.report_departures(&mut self.store);
        evictor.take_offered();
        evictor.is_full = true;
        if evictor.opened_as.entry.picks_ahead() {
            self.candidate(steps);
        }
    }

    /// Gives the key that [`Self::candidate`] has chosen back to the policy, because its value must stay in memory.
    pub(super) fn pass_over_candidate(&mut self) {
        let Some(evictor) = &mut self.evictor else {
            return;
        };
        let was_refused = evictor.offers_refused;
        if let Some(when_chosen) = evictor.take_offered()
            && let Some(entry) = self.store.find_at(when_chosen.key, Among::Movable)
            && evictor.enters
        {
            // With its old time, `exact-lru` would offer the same key again and again.
            let clock = self.common.access.tracker(self.touch).now();
            let kept = Candidate {
                clock,
                ..when_chosen
            };
            let policy = evictor.policy.get_mut();
            entry.set_mark(if was_refused {
                policy.enter(kept)
            } else {
                let was_used = false;
                policy.restore(kept, was_used)
            });
        }
    }

    /// Removes the key at `locator`, and copies its name to `key`. Returns whether the key existed.
    pub(super) fn evict_at(&mut self, locator: Locator, among: Among, key: &mut Vec<u8>) -> bool {
        let gone = self.store.evict_at(locator, among, &mut |entry| {
            debug_assert!(
                among == Among::All || entry.expire_time().is_some(),
                "a volatile policy evicts a key without a deadline"
            );
            key.clear();
            key.extend_from_slice(entry.key());
        });
        debug_assert!(
            gone.is_some(),
            "the policy has chosen a key that does not exist: eviction would not free memory"
        );
        let Some(object) = gone else { return false };
        self.common.discard_evicted(object);
        self.changed(key);
        self.observers.note_in_journal(key, Reason::Eviction);
        true
    }
}
