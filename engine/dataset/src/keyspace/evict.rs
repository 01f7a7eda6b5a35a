//! Eviction: which policy is in force, and from which database the next key is evicted.
//!
//! Not here: the policy of one database (`evictor`).

use super::access::refreshed_clock;
use super::common::Common;
use super::evictor::NEW_KEYS_AT_ONCE;
use super::{Db, Entry};
use crate::value::Value;
use dovetail_base::DbIndex;
use dovetail_config::{BackendName, Memory};
use dovetail_memory::{Among, Store};
use dovetail_seam::eviction::{
    EvictionPolicy, Pick, PolicyEntry, PolicySettings, Scope, Touch, Victim,
};
use std::rc::Rc;

/// In each event loop iteration, at least 1/128 of the queued new keys are registered with the eviction policy, so that
/// the queue cannot grow without end.
const NEW_KEYS_SHARE: usize = 128;
/// The fewest and the most random keys of a database among which [`Eviction::evict_idle`] chooses. It keeps no pool of
/// candidates, so it needs more samples than a policy.
const IDLE_SAMPLES_MIN: u32 = 16;
const IDLE_SAMPLES_MAX: u32 = 64;

/// When the eviction policy is replaced, its state is freed later instead of at once if it has more bytes than this.
const POLICY_LARGE_BYTES: usize = 256 << 10;

/// The eviction policy in force, with its settings.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The entry of this policy in the table of available eviction policies.
    pub entry: &'static PolicyEntry,
    /// Whether the policy evicts any key or only keys with a TTL.
    pub scope: Scope,
    /// Set if the policy chooses hot values to move to disk, instead of keys to evict.
    pub spills: bool,
    /// The settings that the policy reads.
    pub settings: PolicySettings,
    /// `lfu-log-factor`.
    pub log_factor: u32,
}

impl Policy {
    /// The keys from which the policy chooses.
    pub(super) fn among(&self) -> Among {
        if self.spills {
            Among::Movable
        } else {
            among(self.scope)
        }
    }

    /// Whether this and `other` are the same eviction policy, so that CONFIG SET need not rebuild the policy's
    /// state.
    fn can_continue(&self, other: &Self) -> bool {
        std::ptr::eq(self.entry, other.entry)
            && self.among() == other.among()
            && (self.entry.enters || self.settings == other.settings)
    }

    /// Whether this policy can use the per-key eviction data (marks) that `other` has written, without converting
    /// it.
    fn can_reuse_marks(&self, other: &Self) -> bool {
        self.entry.touch == other.entry.touch && !self.entry.enters && !other.entry.enters
    }
}

/// The result of [`Keyspace::evict`](super::Keyspace::evict).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evicted {
    /// A key of this database was evicted.
    Key(DbIndex),
    /// The work budget ran out before a key to evict was found.
    OutOfSteps,
    /// There is no key that may be evicted.
    Nothing,
}

/// The policy among `policies` that a value of `maxmemory-policy` selects. `None` for `noeviction`.
fn find_policy(
    policies: &'static [PolicyEntry],
    value: &str,
) -> Option<(Scope, &'static PolicyEntry)> {
    [Scope::AllKeys, Scope::Volatile]
        .into_iter()
        .find_map(|scope| {
            let name = value.strip_prefix(scope.prefix())?;
            Some((scope, policies.iter().find(|row| row.name == name)?))
        })
}

/// The name of the policy that chooses the values to spill.
fn spilling_policy<'a>(tiered: &'a BackendName, evicting: Option<&PolicyEntry>) -> &'a str {
    match (tiered.as_str(), evicting) {
        (BackendName::AUTO, Some(entry)) if !entry.volatile_only => entry.name,
        (BackendName::AUTO, _) => "wtinylfu",
        (named, _) => named,
    }
}

/// How [`Eviction::evict_idle`] imitates a policy, whose own state knows only the hot keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ranking {
    Random,
    Ttl,
    Recency,
    Frequency,
}

impl Ranking {
    const fn of(entry: &PolicyEntry) -> Self {
        match entry.touch {
            Touch::Clock if entry.volatile_only => Self::Ttl,
            Touch::Clock if !entry.enters => Self::Random,
            Touch::Clock | Touch::FineClock | Touch::FineClockOfWrites | Touch::Call => {
                Self::Recency
            }
            Touch::Count { .. } | Touch::Frequency | Touch::Age => Self::Frequency,
        }
    }
}

fn among(scope: Scope) -> Among {
    match scope {
        Scope::AllKeys => Among::All,
        Scope::Volatile => Among::WithTtl,
    }
}

/// The state of eviction that all databases share.
pub(super) struct Eviction {
    common: Rc<Common>,
    /// The eviction policy in force.
    pub(super) policy: Option<Policy>,
    /// `maxmemory-policy`, which says what [`Self::evict_idle`] may evict.
    pub(super) configured: Option<(Scope, &'static PolicyEntry)>,
    /// All available eviction policies.
    pub(super) policies: &'static [PolicyEntry],
    /// Seed for the random choices of policies.
    seed: u64,
    /// The key that was evicted last. The buffer is reused.
    evicted_key: Vec<u8>,
    /// Set while some existing keys may not be registered with the eviction policy yet.
    pub(super) has_unregistered_keys: bool,
    /// Where the next call of `refresh_clocks` continues: a database, and a position in its table of keys.
    refresh_cursor: (usize, u32),
    /// The database in which the next eviction looks first.
    next_evict_db: usize,
    /// The database with which the next call of `tidy` begins.
    next_tidy_db: usize,
    /// The large states of replaced eviction policies, waiting to be freed.
    pub(super) retired: Vec<Box<dyn EvictionPolicy>>,
}

impl Eviction {
    pub(super) fn new(seed: u64, common: Rc<Common>) -> Self {
        Self {
            common,
            policy: None,
            configured: None,
            policies: &[],
            seed,
            evicted_key: Vec::new(),
            has_unregistered_keys: false,
            refresh_cursor: (0, 0),
            next_evict_db: 0,
            next_tidy_db: 0,
            retired: Vec::new(),
        }
    }

    /// Puts `maxmemory-policy` and its settings from `memory` into force in all of `dbs`. `tiered` is
    /// `tiered-policy` if there is a store for cold values.
    pub(super) fn configure<'a>(
        &mut self,
        memory: &Memory,
        tiered: Option<&BackendName>,
        dbs: impl Iterator<Item = &'a mut Db>,
    ) {
        self.configured = find_policy(self.policies, memory.maxmemory_policy.as_str());
        // With tiering, the running policy chooses values to spill, among all keys.
        // `maxmemory-policy` then only says which keys `evict_idle` may evict.
        let selected = match tiered {
            Some(tiered) => {
                let name = spilling_policy(tiered, self.configured.map(|(_, entry)| entry));
                let entry = self.policies.iter().find(|row| row.name == name);
                entry.map(|entry| (Scope::AllKeys, entry))
            }
            None => self.configured,
        };

        // Without `maxmemory` no policy runs, except for LFU, which still counts accesses.
        let wanted = selected.and_then(|(scope, entry)| {
            let is_wanted = memory.maxmemory.bytes > 0 || entry.touch == Touch::Frequency;
            let mut settings = PolicySettings::new(entry, self.seed);
            settings.samples = memory.maxmemory_samples;
            settings.decay_minutes = memory.lfu_decay_time_minutes;
            is_wanted.then_some(Policy {
                entry,
                scope,
                spills: tiered.is_some(),
                settings,
                log_factor: memory.lfu_log_factor,
            })
        });

        // Keep the policy's state if the policy stays the same. Otherwise rebuild it.
        let can_continue = match (wanted, self.policy) {
            (Some(wanted), Some(present)) => wanted.can_continue(&present),
            (wanted, present) => wanted.is_none() && present.is_none(),
        };
        if can_continue {
            self.policy = wanted;
            self.configure_access_tracker();
        } else {
            self.change_policy(wanted, dbs);
        }
    }

    fn configure_access_tracker(&self) {
        let access = &self.common.access;
        match self.policy {
            Some(it) => access.set_touch(it.entry.touch, it.log_factor, it.settings.decay_minutes),
            None => access.set_touch(Touch::Clock, 10, 1),
        }
    }

    /// Replaces the eviction policy of all of `dbs` by `policy`. `None` turns eviction off.
    pub(super) fn change_policy<'a>(
        &mut self,
        policy: Option<Policy>,
        dbs: impl Iterator<Item = &'a mut Db>,
    ) {
        let before = std::mem::replace(&mut self.policy, policy);
        self.configure_access_tracker();
        if let (Some(policy), Some(before)) = (policy, before)
            && policy.can_reuse_marks(&before)
        {
            dbs.for_each(|db| db.reopen_policy(policy));
            return;
        }
        self.has_unregistered_keys = true;
        dbs.for_each(|db| self.install(policy, db));
    }

    /// Gives `db` a new, empty instance of `policy`. If its old instance is large, that is freed later.
    pub(super) fn install(&mut self, policy: Option<Policy>, db: &mut Db) {
        let old = db.set_policy(policy);
        let large = old.filter(|old| old.memory().sum() > POLICY_LARGE_BYTES);
        self.retired.extend(large);
    }

    /// Tells the eviction policies of `dbs` about keys that they do not know yet. Returns true while keys from
    /// before the last change of policy remain to be registered.
    #[inline]
    pub(super) fn register_keys<'a>(
        &mut self,
        dbs: impl Iterator<Item = &'a mut Db>,
        mut steps: u32,
    ) -> bool {
        let enters = self.policy.is_some_and(|policy| policy.entry.enters);
        if self.has_unregistered_keys || enters {
            self.has_unregistered_keys = false;
            for db in dbs {
                let waiting = db.store().new_keys();
                let most = NEW_KEYS_AT_ONCE.max(waiting / NEW_KEYS_SHARE);
                self.has_unregistered_keys |= db.register_keys(self.policy, &mut steps, most);
            }
        }
        self.has_unregistered_keys
    }

    /// Makes the eviction policies drop their entries for deleted keys, in about `steps` steps of work.
    pub(super) fn tidy(&mut self, dbs: &mut [Db], mut steps: u32) {
        let Some(policy) = self.policy else {
            return;
        };
        for index in databases_from(self.next_tidy_db, dbs.len()) {
            dbs[index].tidy(policy.among(), &mut steps);
        }
        self.next_tidy_db = (self.next_tidy_db + 1) % dbs.len();
    }

    /// Converts the access clocks of idle keys from seconds to hours. One call covers the next 1/`parts` of all
    /// keys.
    pub(super) fn refresh_clocks(&mut self, dbs: &[Db], parts: u32) {
        let now_secs = self.common.access.now_secs();
        let segments: usize = dbs.iter().map(|db| db.store().segments()).sum();
        let share = segments.div_ceil(parts.max(1) as usize);
        let mut steps = u32::try_from(share).unwrap_or(u32::MAX);
        for _ in 0..=dbs.len() {
            if steps == 0 {
                return;
            }
            let (db, prefix) = self.refresh_cursor;
            let refresh = |clock| refreshed_clock(clock, now_secs);
            self.refresh_cursor = match dbs[db].store.age(prefix, &mut steps, &refresh) {
                0 => ((db + 1) % dbs.len(), 0),
                next => (db, next),
            };
        }
    }

    /// Evicts the best candidate of all databases, and calls `on_evicted` with its database and its name.
    pub(super) fn evict(
        &mut self,
        dbs: &mut [Db],
        steps: &mut u32,
        on_evicted: impl FnOnce(DbIndex, &[u8]),
    ) -> Evicted {
        let (index, victim) = match self.choose(dbs, steps) {
            Ok(chosen) => chosen,
            Err(none) => return none,
        };
        let db = &mut dbs[index.index()];
        let among = self.policy.map_or(Among::All, |policy| policy.among());
        if db.evict_at(victim.key, among, &mut self.evicted_key) {
            on_evicted(index, &self.evicted_key);
        }
        self.choose_ahead(db, steps);
        Evicted::Key(index)
    }

    /// Forgets the candidate of `db`, which was evicted or spilled. Chooses the next one now, so that its record is in
    /// the CPU cache by the time it is needed.
    pub(super) fn choose_ahead(&self, db: &mut Db, steps: &mut u32) {
        db.forget_candidate(self.policy.is_some_and(|policy| policy.spills));
        if let Some(policy) = self.policy.filter(|policy| policy.entry.picks_ahead()) {
            db.candidate(policy, steps);
        }
    }

    /// The number of keys that [`Self::evict_idle`] compares in each database.
    fn idle_samples(&self, ranking: Ranking) -> u32 {
        match (ranking, self.policy) {
            (Ranking::Random | Ranking::Ttl, _) => 1,
            (_, Some(policy)) => policy
                .settings
                .samples
                .clamp(IDLE_SAMPLES_MIN, IDLE_SAMPLES_MAX),
            (_, None) => IDLE_SAMPLES_MIN,
        }
    }

    /// Like [`Self::evict`], while the policy chooses values to spill and so knows only the hot ones. Evicts the key that
    /// `maxmemory-policy` values least among some random ones, hot or cold; under `volatile-ttl`, the next to expire.
    pub(super) fn evict_idle(
        &mut self,
        dbs: &mut [Db],
        steps: &mut u32,
        on_evicted: impl FnOnce(DbIndex, &[u8]),
    ) -> Evicted {
        let Some((scope, policy)) = self.configured else {
            return Evicted::Nothing;
        };

        let ranking = Ranking::of(policy);
        let samples = self.idle_samples(ranking);

        let access = &self.common.access;
        let mut best = None;
        let mut has_keys = false;
        // The highest rank is evicted. `bits` is a random number, and `!` makes the earliest expire
        // time the highest rank.
        let rank_of = |entry: &Entry<'_>| match ranking {
            Ranking::Random => access.bits(),
            Ranking::Ttl => !entry.expire_time().unwrap_or(u64::MAX),
            Ranking::Recency => access.rank_by_recency(entry),
            Ranking::Frequency => access.rank_by_frequency(entry),
        };

        for (index, db) in (0..).map(DbIndex).zip(dbs.iter_mut()) {
            let store = &mut db.store;
            if store.is_empty() || (scope == Scope::Volatile && store.with_ttl() == 0) {
                continue;
            }
            has_keys = true;
            for _ in 0..samples {
                let entry = match (scope, ranking) {
                    (_, Ranking::Ttl) => store.nearest_expire_time(steps),
                    (Scope::AllKeys, _) => store.sample(access.bits()),
                    (Scope::Volatile, _) => store.sample_with_ttl(access.bits()),
                };
                let Some(entry) = entry else { continue };
                // Of two equal keys the cold one goes, because the policy has preferred the other one before.
                let rank = (rank_of(&entry), entry.is_cold());
                if best.is_none_or(|(best_rank, _, _)| rank > best_rank) {
                    best = Some((rank, index, db.hasher.hash(entry.key())));
                }
            }
            *steps = steps.saturating_sub(samples);
        }

        let Some((_, index, hash)) = best else {
            *steps = 0;
            return if has_keys {
                Evicted::OutOfSteps
            } else {
                Evicted::Nothing
            };
        };

        let locator = Store::<Value>::locator(hash);
        if dbs[index.index()].evict_at(locator, among(scope), &mut self.evicted_key) {
            on_evicted(index, &self.evicted_key);
        }
        Evicted::Key(index)
    }

    /// Chooses the next key to evict or spill: the candidate with the highest rank among all
    /// databases. The policy offers it again until it is forgotten or used. The search subtracts
    /// its work from the budget `steps`.
    ///
    /// # Errors
    /// `OutOfSteps` if a search ended early and may succeed later, and `Nothing` otherwise.
    pub(super) fn choose(
        &mut self,
        dbs: &mut [Db],
        steps: &mut u32,
    ) -> Result<(DbIndex, Victim), Evicted> {
        let policy = self.policy.ok_or(Evicted::Nothing)?;
        let mut best: Option<(usize, Victim)> = None;
        let mut is_out_of_steps = false;
        let mut first = None;
        for index in databases_from(self.next_evict_db, dbs.len()) {
            let db = &mut dbs[index];
            if db.is_empty() {
                continue;
            }
            first.get_or_insert(index);
            match db.candidate(policy, steps) {
                Pick::Victim(victim) if best.is_none_or(|(_, best)| victim.rank > best.rank) => {
                    best = Some((index, victim));
                }
                Pick::OutOfSteps => is_out_of_steps = true,
                _ => {}
            }
        }
        // Rotate the database that is tried first: it gets most of the steps, and it wins ties between candidates.
        self.next_evict_db = first.map_or(0, |first| (first + 1) % dbs.len());

        match best {
            Some((index, victim)) => Ok((DbIndex(u32::try_from(index).unwrap_or(0)), victim)),
            None if is_out_of_steps => Err(Evicted::OutOfSteps),
            None => Err(Evicted::Nothing),
        }
    }

    /// Asserts that each database uses the current eviction policy, and that keys which the policy does not know yet
    /// will be registered in later event loop iterations.
    pub(super) fn check(&self, dbs: &[Db]) {
        let count = dbs.len();
        assert!(
            self.next_evict_db < count
                && self.next_tidy_db < count
                && self.refresh_cursor.0 < count,
            "the next eviction, tidying or refreshing begins at a database that does not exist"
        );

        for db in dbs {
            assert_eq!(
                db.evictor.is_some(),
                self.policy.is_some(),
                "whether a database has a policy"
            );
            assert!(
                self.has_unregistered_keys || !db.has_unregistered_keys(),
                "the policy will never know all keys"
            );
        }
    }
}

/// All databases in order, beginning with `from`.
fn databases_from(from: usize, count: usize) -> impl Iterator<Item = usize> {
    debug_assert!(from < count, "there is no database {from}");
    (from..count).chain(0..from)
}
