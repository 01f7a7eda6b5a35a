//! Eviction: which policy is in force in each database, and from which database the next key is evicted.
//!
//! Databases with the same policy form a group, in which the victim with the highest rank goes first. The ranks of
//! different policies cannot be compared, so the largest group loses a key (max-min fairness).
//! Not here: the policy of one database (`evictor`), and the meaning of the directives (`policy_config`).

use super::access::refreshed_clock;
use super::capacity::{MemoryUse, count_among};
use super::common::Common;
use super::databases::Databases;
use super::evictor::NEW_KEYS_AT_ONCE;
use super::policy_config::{Choice, PerDatabase, configured_policies, running_policy};
use super::{Db, Entry};
use crate::value::Value;
use dovetail_base::DbIndex;
use dovetail_config::{BackendName, Config};
use dovetail_memory::{Among, Store};
use dovetail_seam::eviction::{
    EvictionPolicy, Pick, PolicyEntry, PolicySettings, Scope, Touch, Victim,
};
use std::cmp::Reverse;
use std::rc::Rc;

/// In each event loop iteration, at least 1/128 of the queued new keys are registered with the eviction policy, so that
/// the queue cannot grow without end.
const NEW_KEYS_SHARE: usize = 128;
/// The fewest and the most random keys of a database among which [`Eviction::evict_idle`] chooses. It keeps no pool of
/// candidates, so it needs more samples than a policy.
const IDLE_SAMPLES_MIN: u32 = 16;
const IDLE_SAMPLES_MAX: u32 = 64;

/// One call of [`Eviction::tidy`] samples the sizes of keys in at most this many databases.
const SAMPLED_DATABASES_MAX: usize = 32;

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

    const fn choice(&self) -> Choice {
        Choice {
            scope: self.scope,
            entry: self.entry,
        }
    }

    /// Whether this and `other` are the same eviction policy, so that CONFIG SET need not rebuild the policy's
    /// state.
    fn can_continue(&self, other: &Self) -> bool {
        std::ptr::eq(self.entry, other.entry)
            && self.among() == other.among()
            && self.settings.parameters == other.settings.parameters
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

    /// The number of keys to compare in a database in which `policy` runs.
    fn samples(self, policy: Option<&Policy>) -> u32 {
        match self {
            Self::Random | Self::Ttl => 1,
            Self::Recency | Self::Frequency => policy
                .map_or(0, |policy| policy.settings.samples)
                .clamp(IDLE_SAMPLES_MIN, IDLE_SAMPLES_MAX),
        }
    }
}

/// Chooses among databases whose candidates are equally good, in proportion to their keys. If they took turns, writes to a
/// large database would soon empty a small one.
#[derive(Default)]
struct Lottery {
    /// The evictable keys of the databases so far.
    keys: u64,
}

impl Lottery {
    /// Adds `db`, and returns whether it replaces the winner so far.
    fn enter(&mut self, db: &Db, among: Among) -> bool {
        let own = count_among(db.store(), among);
        self.keys += own;
        own == self.keys || db.access().bits() % self.keys < own
    }
}

pub(super) fn among(scope: Scope) -> Among {
    match scope {
        Scope::AllKeys => Among::All,
        Scope::Volatile => Among::WithTtl,
    }
}

/// The state of eviction that all databases share.
pub(super) struct Eviction {
    common: Rc<Common>,
    /// The policy in force in each database.
    pub(super) running: PerDatabase<Option<Policy>>,
    /// The eviction policy of each database, even if it is not in force. It says what [`Self::evict_idle`] may evict.
    pub(super) configured: PerDatabase<Option<Choice>>,
    /// Set if different policies are in force.
    is_mixed: bool,
    /// Set if a policy in force must learn of new keys.
    has_entering_policy: bool,
    /// All available eviction policies.
    pub(super) policies: &'static [PolicyEntry],
    /// Seed for the random choices of policies.
    seed: u64,
    /// The key that was evicted last. The buffer is reused.
    evicted_key: Vec<u8>,
    /// Set while some existing keys may not be registered with the eviction policy yet.
    pub(super) has_unregistered_keys: bool,
    /// The database in which the next call of `refresh_clocks` continues.
    refresh_db: usize,
    /// The position in that database's table of keys.
    refresh_cursor: u32,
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
            running: PerDatabase::default(),
            configured: PerDatabase::default(),
            is_mixed: false,
            has_entering_policy: false,
            policies: &[],
            seed,
            evicted_key: Vec::new(),
            has_unregistered_keys: false,
            refresh_db: 0,
            refresh_cursor: 0,
            next_evict_db: 0,
            next_tidy_db: 0,
            retired: Vec::new(),
        }
    }

    /// Puts the policies and their settings from `config` into force in all of `dbs`. `tiered` is `tiered-policy` if
    /// there is a store for cold values.
    pub(super) fn configure<'a>(
        &mut self,
        config: &Config,
        tiered: Option<&BackendName>,
        dbs: impl Iterator<Item = &'a mut Db>,
    ) {
        let memory = &config.memory;
        self.configured = configured_policies(memory, self.policies);
        let running = self.configured.map(|evicting| {
            let Choice { scope, entry } = running_policy(*evicting, tiered, self.policies)?;
            let mut settings = PolicySettings::new(entry, self.seed);
            settings.samples = memory.maxmemory_samples;
            settings.decay_minutes = memory.lfu_decay_time_minutes;
            settings.parameters = entry.tunable().values(config);

            // Without `maxmemory` no policy runs, except for LFU, which still counts accesses.
            let is_wanted = memory.maxmemory.bytes > 0 || entry.touch == Touch::Frequency;
            is_wanted.then_some(Policy {
                entry,
                scope,
                spills: tiered.is_some(),
                settings,
                log_factor: memory.lfu_log_factor,
            })
        });
        self.set_running(running);

        let access = &self.common.access;
        access.set_lfu(memory.lfu_log_factor, memory.lfu_decay_time_minutes);
        self.common.memory_use.set(MemoryUse {
            limit: memory.maxmemory.bytes,
            ..self.common.memory_use.get()
        });
        dbs.for_each(|db| self.apply(db));
    }

    /// Replaces the eviction policy of all of `dbs` by `policy`. `None` turns eviction off.
    pub(super) fn change_policy<'a>(
        &mut self,
        policy: Option<Policy>,
        dbs: impl Iterator<Item = &'a mut Db>,
    ) {
        self.set_running(PerDatabase::uniform(policy));
        if let Some(policy) = policy {
            let access = &self.common.access;
            access.set_lfu(policy.log_factor, policy.settings.decay_minutes);
        }
        dbs.for_each(|db| self.replace(policy, db));
    }

    fn set_running(&mut self, running: PerDatabase<Option<Policy>>) {
        let policies = || running.values().flatten();
        let first = policies().next().map(Policy::choice);
        self.is_mixed = policies().any(|policy| Some(policy.choice()) != first);
        self.has_entering_policy = policies().any(|policy| policy.entry.enters);
        self.running = running;
    }

    /// The policy that must run in the database with this number.
    pub(super) fn policy_of(&self, index: DbIndex) -> Option<Policy> {
        *self.running.get(index)
    }

    /// Gives `db` the policy of its number. If it has that policy already, the policy keeps its state.
    pub(super) fn apply(&mut self, db: &mut Db) {
        match (self.policy_of(db.index), db.policy()) {
            (None, None) => {}
            (Some(wanted), Some(present)) if wanted.can_continue(present) => {
                db.continue_policy(wanted);
            }
            (wanted, _) => self.replace(wanted, db),
        }
    }

    /// Gives `db` a new instance of `policy`, which uses the marks of the keys if it can.
    fn replace(&mut self, policy: Option<Policy>, db: &mut Db) {
        if let (Some(policy), Some(before)) = (policy, db.policy())
            && policy.can_reuse_marks(before)
        {
            db.reopen_policy(policy);
            return;
        }
        self.has_unregistered_keys = true;
        self.install(policy, db);
    }

    /// Gives `db` a new, empty instance of `policy`. If its old instance is large, that is freed later.
    pub(super) fn install(&mut self, policy: Option<Policy>, db: &mut Db) {
        let old = db.set_policy(policy);
        let large = old.filter(|old| old.memory().sum() > POLICY_LARGE_BYTES);
        self.retired.extend(large);
    }

    /// Tells the eviction policies of `datasets` about keys that they do not know yet. Returns true while keys from
    /// before the last change of policy remain to be registered.
    #[inline]
    pub(super) fn register_keys(&mut self, datasets: [&mut Databases; 2], mut steps: u32) -> bool {
        if self.has_unregistered_keys || self.has_entering_policy {
            self.has_unregistered_keys = false;
            let dbs = datasets
                .into_iter()
                .flat_map(|dbs| dbs.select_mut(0..dbs.len(), |it| it.has_keys_to_register));
            for db in dbs {
                let waiting = db.store().new_keys();
                let most = NEW_KEYS_AT_ONCE.max(waiting / NEW_KEYS_SHARE);
                self.has_unregistered_keys |= db.register_keys(&mut steps, most);
            }
        }
        self.has_unregistered_keys
    }

    /// Whether a policy is in force in some database.
    pub(super) fn is_running(&self) -> bool {
        self.running.values().any(Option::is_some)
    }

    /// Makes the eviction policies drop their entries for deleted keys, in about `steps` steps of work, and updates
    /// their capacities.
    pub(super) fn tidy(&mut self, dbs: &mut Databases, mut steps: u32) {
        if !self.is_running() {
            return;
        }

        let mut sampled = 0;
        for index in databases_from(self.next_tidy_db, dbs.len()) {
            let db = &mut dbs[index];
            db.tidy(&mut steps);
            if sampled < SAMPLED_DATABASES_MAX {
                sampled += usize::from(!db.is_empty());
                db.sample_sizes();
            }
            db.update_capacity();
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
            let store = &dbs[self.refresh_db].store;
            let refresh = |clock| refreshed_clock(clock, now_secs);
            self.refresh_cursor = store.age(self.refresh_cursor, &mut steps, &refresh);
            if self.refresh_cursor == 0 {
                self.refresh_db = (self.refresh_db + 1) % dbs.len();
            }
        }
    }

    /// Evicts the best candidate of all databases, and calls `on_evicted` with its database and its name.
    pub(super) fn evict(
        &mut self,
        dbs: &mut Databases,
        steps: &mut u32,
        on_evicted: impl FnOnce(DbIndex, &[u8]),
    ) -> Evicted {
        let (index, victim) = match self.choose(dbs, steps) {
            Ok(chosen) => chosen,
            Err(none) => return none,
        };
        let db = &mut dbs[index.index()];
        let among = db.policy().map_or(Among::All, Policy::among);
        if db.evict_at(victim.key, among, &mut self.evicted_key) {
            on_evicted(index, &self.evicted_key);
        }
        db.choose_ahead(steps);
        Evicted::Key(index)
    }

    /// Like [`Self::evict`], while the policies choose values to spill and so know only the hot ones. The size of a cold
    /// value is not known, so the group of databases with the most evictable keys loses one.
    pub(super) fn evict_idle(
        &mut self,
        dbs: &mut Databases,
        steps: &mut u32,
        on_evicted: impl FnOnce(DbIndex, &[u8]),
    ) -> Evicted {
        let groups = largest_first(dbs.filled().filter_map(|db| {
            let choice = (*self.configured.get(db.index))?;
            let keys = count_among(db.store(), among(choice.scope));
            (keys > 0).then_some((choice, keys))
        }));
        let Some(&(choice, _)) = groups.first() else {
            *steps = 0;
            return Evicted::Nothing;
        };
        let Some((index, hash)) = self.find_idle(choice, dbs, steps) else {
            *steps = 0;
            return Evicted::OutOfSteps;
        };

        let locator = Store::<Value>::locator(hash);
        if dbs[index.index()].evict_at(locator, among(choice.scope), &mut self.evicted_key) {
            on_evicted(index, &self.evicted_key);
        }
        Evicted::Key(index)
    }

    /// The key that `choice` values least among some random ones of its databases, hot or cold; under `volatile-ttl`,
    /// the next to expire. Returns the database and the hash of the key.
    fn find_idle(
        &self,
        choice: Choice,
        dbs: &mut Databases,
        steps: &mut u32,
    ) -> Option<(DbIndex, u64)> {
        let ranking = Ranking::of(choice.entry);
        let mut best = None;
        let mut lottery = Lottery::default();
        for db in dbs.select_mut(0..dbs.len(), |summary| summary.has_keys) {
            let has_keys = count_among(db.store(), among(choice.scope)) > 0;
            if !has_keys || *self.configured.get(db.index) != Some(choice) {
                continue;
            }

            if ranking == Ranking::Random {
                if !lottery.enter(db, among(choice.scope)) {
                    continue;
                }
                best = None;
            }

            let access = self.common.access.tracker(db.touch);
            // The highest rank is evicted. `!` makes the earliest expire time the highest rank.
            let rank_of = |entry: &Entry<'_>| match ranking {
                Ranking::Random => 0,
                Ranking::Ttl => !entry.expire_time().unwrap_or(u64::MAX),
                Ranking::Recency => access.rank_by_recency(entry),
                Ranking::Frequency => access.rank_by_frequency(entry),
            };

            let samples = ranking.samples(db.policy());
            for _ in 0..samples {
                let entry = match (choice.scope, ranking) {
                    (_, Ranking::Ttl) => db.store.nearest_expire_time(steps),
                    (Scope::AllKeys, _) => db.store.sample(access.bits()),
                    (Scope::Volatile, _) => db.store.sample_with_ttl(access.bits()),
                };
                let Some(entry) = entry else { continue };
                // Of two equal keys the cold one goes, because the policy has preferred the other one before.
                let rank = (rank_of(&entry), entry.is_cold());
                if best.is_none_or(|(best_rank, _, _)| rank > best_rank) {
                    best = Some((rank, db.index, db.hasher.hash(entry.key())));
                }
            }
            *steps = steps.saturating_sub(samples);
        }
        best.map(|(_, index, hash)| (index, hash))
    }

    /// Chooses the next key to evict or spill. The policy offers it again until it is forgotten or used. The search
    /// subtracts its work from the budget `steps`.
    ///
    /// # Errors
    /// `OutOfSteps` if a search ended early and may succeed later, and `Nothing` otherwise.
    pub(super) fn choose(
        &mut self,
        dbs: &mut Databases,
        steps: &mut u32,
    ) -> Result<(DbIndex, Victim), Evicted> {
        if !self.is_mixed {
            return self.choose_in_group(dbs, |_| true, steps);
        }

        let sizes = dbs
            .filled()
            .filter_map(|db| Some((db.policy()?.choice(), db.policy_bytes())));
        let spills = self.running.values().flatten().any(|it| it.spills);
        let mut none = Evicted::Nothing;
        for (choice, _) in largest_first(sizes) {
            match self.choose_in_group(dbs, |policy| policy.choice() == choice, steps) {
                Err(Evicted::Nothing) => {}
                // The group has offered a value that cannot be spilled, and may have no others. An eviction waits for
                // the largest group instead, because a smaller one would lose a key for good.
                Err(Evicted::OutOfSteps) if spills && *steps > 0 => none = Evicted::OutOfSteps,
                chosen => return chosen,
            }
        }
        Err(none)
    }

    /// The candidate with the highest rank among the databases whose policy `is_member` selects.
    fn choose_in_group(
        &mut self,
        dbs: &mut Databases,
        is_member: impl Fn(&Policy) -> bool,
        steps: &mut u32,
    ) -> Result<(DbIndex, Victim), Evicted> {
        let mut best: Option<(DbIndex, Victim)> = None;
        let mut tied = Lottery::default();
        let mut is_out_of_steps = false;
        let mut first = None;
        for range in [self.next_evict_db..dbs.len(), 0..self.next_evict_db] {
            let members = dbs
                .select_mut(range, |summary| summary.has_keys)
                .filter(|db| db.policy().is_some_and(&is_member));
            for db in members {
                first.get_or_insert(db.index.index());
                match db.candidate(steps) {
                    Pick::Victim(victim)
                        if best.is_none_or(|(_, best)| victim.rank >= best.rank) =>
                    {
                        if best.is_some_and(|(_, best)| victim.rank > best.rank) {
                            tied = Lottery::default();
                        }
                        if tied.enter(db, db.policy().map_or(Among::All, Policy::among)) {
                            best = Some((db.index, victim));
                        }
                    }
                    Pick::OutOfSteps => is_out_of_steps = true,
                    _ => {}
                }
            }
        }
        // Rotate the database that is tried first, because it gets most of the steps.
        self.next_evict_db = first.map_or(0, |first| (first + 1) % dbs.len());

        match best {
            Some(chosen) => Ok(chosen),
            None if is_out_of_steps => Err(Evicted::OutOfSteps),
            None => Err(Evicted::Nothing),
        }
    }

    /// Asserts that each database uses its eviction policy, and that keys which the policy does not know yet
    /// will be registered in later event loop iterations.
    pub(super) fn check(&self, dbs: &[Db]) {
        let count = dbs.len();
        assert!(
            self.next_evict_db < count && self.next_tidy_db < count && self.refresh_db < count,
            "the next eviction, tidying or refreshing begins at a database that does not exist"
        );

        for db in dbs {
            assert_eq!(
                db.policy().map(Policy::choice),
                self.policy_of(db.index).as_ref().map(Policy::choice),
                "the policy of a database"
            );
            assert!(
                self.has_unregistered_keys || !db.has_unregistered_keys(),
                "the policy will never know all keys"
            );
        }
    }
}

/// Adds up the `sizes` of the databases that have the same policy, and sorts the sums in descending order.
fn largest_first(sizes: impl Iterator<Item = (Choice, u64)>) -> Vec<(Choice, u64)> {
    let mut groups: Vec<(Choice, u64)> = Vec::new();
    for (choice, size) in sizes {
        match groups.iter_mut().find(|(other, _)| *other == choice) {
            Some((_, sum)) => *sum += size,
            None => groups.push((choice, size)),
        }
    }
    groups.sort_by_key(|(_, size)| Reverse(*size));
    groups
}

/// All databases in order, beginning with `from`.
fn databases_from(from: usize, count: usize) -> impl Iterator<Item = usize> {
    debug_assert!(from < count, "there is no database {from}");
    (from..count).chain(0..from)
}
