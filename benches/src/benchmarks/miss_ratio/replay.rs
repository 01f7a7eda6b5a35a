//! Replays one trace through one policy at one cache size: reads, writes, deletes and expiry.

use anyhow::{Context as _, Result, bail};
use dovetail_seam::counters::Counters;
use dovetail_seam::eviction::{NO_EVICTION, PolicyEntry, Scope, Touch};
use dovetail_seam::parameters::ParameterValues;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::cache::Cache;
use super::fifo::Fifo;
use super::reference::{REFERENCES, Ranking, Reference};
use super::sampling;
use super::served::{Cost, Served};
use crate::measure::thread_cpu_ns;
use crate::plugins;
use crate::trace::timeline::scaled;
use crate::trace::{Accesses, Lookahead, Op, Request, Trace};

/// How many requests ahead the slot of a key is prefetched.
const PREFETCH_DISTANCE: usize = 16;
const MICROS_PER_SEC: u64 = 1_000_000;

/// The settings of the policies, and the request rate that drives the simulated clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) rate: u32,
    /// `maxmemory-samples`.
    pub(crate) samples: u32,
    /// `lfu-log-factor`.
    pub(crate) log_factor: u32,
    /// `lfu-decay-time`.
    pub(crate) decay_minutes: u32,
    /// The parameters of the policy; `None` for its defaults.
    pub(crate) parameters: Option<ParameterValues>,
    /// The number of requests at the start that fill the cache, but do not count in the [`Outcome`]. Like `rate`, it
    /// refers to the full trace, also if only a sample is replayed.
    pub(crate) warm_up: u64,
}

impl Settings {
    /// The defaults of the server, and a request rate low enough that each request gets its own value of the access
    /// clock.
    pub(crate) const DEFAULT: Self = Self {
        rate: 10_000,
        samples: 5,
        log_factor: 10,
        decay_minutes: 1,
        parameters: None,
        warm_up: 0,
    };
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) reads: u64,
    /// The size of the objects of all reads, as the trace has it.
    pub(crate) read_bytes: u64,
    pub(crate) hits: u64,
    /// The part of `read_bytes` that belongs to hits.
    pub(crate) hit_bytes: u64,
    /// Includes the new keys that the policy did not admit.
    pub(crate) evictions: u64,
    pub(crate) expired: u64,
    /// The objects that were not stored, because too little could be evicted.
    pub(crate) refused: u64,
    /// The reads that missed, and had an object to store.
    pub(crate) fills: u64,
    /// In a trace with TTLs: the fills before the first write of their key. Their TTL is unknown, so they get none.
    pub(crate) fills_of_unknown_ttl: u64,
    /// Keys in the cache at the end.
    pub(crate) cached_keys: u64,
    /// The cost of the policy; `None` for those that servers do not have.
    pub(crate) cost: Option<Cost>,
    /// What the policy itself has counted, including the warm-up.
    pub(crate) counters: Counters,
}

/// A policy that a trace can be replayed through.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Policy {
    Served(&'static PolicyEntry, Scope),
    NoEviction,
    Reference(Reference),
}

impl Policy {
    /// Finds a value of `maxmemory-policy`, in which `allkeys-` may be left out, or a reference policy.
    pub(crate) fn named(name: &str) -> Result<Self> {
        let (scope, bare) = match name.strip_prefix(Scope::Volatile.prefix()) {
            Some(bare) => (Scope::Volatile, bare),
            None => (
                Scope::AllKeys,
                name.trim_start_matches(Scope::AllKeys.prefix()),
            ),
        };
        let mut rows = plugins::backends().eviction_policies().iter();
        let row =
            rows.find(|row| row.name == bare && (scope == Scope::Volatile || !row.volatile_only));
        let reference = REFERENCES.iter().find(|row| row.0 == name);
        row.map(|row| Self::Served(row, scope))
            .or(reference.map(|row| Self::Reference(row.1)))
            .or((name == NO_EVICTION).then_some(Self::NoEviction))
            .with_context(|| format!("the policy '{name}' does not exist"))
    }

    /// Replays a trace. Fails if the policy finds no victim, or names a key that it may not evict.
    ///
    /// For a sampled trace, `capacity` is that of the smaller cache, and the outcome is an estimate for the full trace.
    pub(crate) fn replay(
        self,
        trace: &Trace,
        capacity: u64,
        settings: &Settings,
        seed: u64,
    ) -> Result<Outcome> {
        let keys = trace.distinct();
        let objects = usize::try_from(scaled(capacity, keys as u64, trace.footprint().max(1)))?;
        let cache = |scope, touch| Cache::new(keys, objects, scope, touch, settings, seed);

        match self {
            Self::Served(entry, scope) => {
                let cache = cache(Some(scope), entry.touch);
                let mut policy = Served::open(entry, capacity, settings, seed)?;
                let began = thread_cpu_ns();
                let outcome = run(&mut policy, cache, trace, capacity, settings)?;
                let run_ns = thread_cpu_ns().saturating_sub(began);
                Ok(Outcome {
                    counters: policy.counters(),
                    cost: Some(policy.cost(run_ns)),
                    ..outcome
                })
            }
            Self::NoEviction => run(
                &mut Nobody,
                cache(None, Touch::Clock),
                trace,
                capacity,
                settings,
            ),
            Self::Reference(reference) => {
                let cache = cache(Some(Scope::AllKeys), Touch::Clock);
                match reference {
                    Reference::Fifo => run(&mut Fifo::new(keys), cache, trace, capacity, settings),
                    Reference::Ranked(order) => run(
                        &mut Ranking::new(order, keys),
                        cache,
                        trace,
                        capacity,
                        settings,
                    ),
                }
            }
        }
    }

    /// Whether the seed has no effect on the policy. Policies do not declare that, so a short trace is replayed with
    /// several seeds. Its objects have sizes, so different choices are very unlikely to give the same outcome.
    pub(crate) fn is_deterministic(self, settings: &Settings) -> Result<bool> {
        const CAPACITY: u64 = 100_000;
        let Self::Served(entry, _) = self else {
            return Ok(true);
        };
        let mut random = SmallRng::seed_from_u64(1);
        let access = |_| {
            // Low keys are more popular.
            let end = random.random_range(1..2_000);
            let key = random.random_range(0..end);
            (key, key * 7919 % 1000 + 1)
        };
        let trace = Trace::of_accesses("probe", (0..5_000).map(access))?;

        // The keys have no TTLs, so a policy that needs them fails, and counts as random.
        let policy = Self::Served(entry, Scope::AllKeys);
        let settings = Settings {
            warm_up: 0,
            ..*settings
        };
        let [first, second, third] = [1, 2, 3].map(|seed| {
            let outcome = policy.replay(&trace, CAPACITY, &settings, seed).ok()?;
            Some((outcome.hits, outcome.hit_bytes, outcome.evictions))
        });
        Ok(first.is_some() && first == second && first == third)
    }
}

/// The interface through which a replay drives an eviction policy. `position` is that of the
/// request in the trace.
pub(super) trait Chooser {
    fn lookahead(&self) -> Lookahead {
        Lookahead::Nothing
    }
    /// Whether room is made before a new key enters. Otherwise it is made afterwards.
    fn picks_ahead(&self) -> bool {
        true
    }
    /// The key of the request may be evicted from now on.
    fn enter(&mut self, _cache: &mut Cache, _request: &Request, _position: u64) {}
    /// The request reads or writes a cached key.
    fn hit(&mut self, _cache: &Cache, _request: &Request, _position: u64) {}
    /// Reads a key in a trace without operations and without a lookahead. Returns whether that is a hit.
    #[inline(always)]
    fn read(&mut self, cache: &Cache, key: u32, position: u64) -> bool {
        let Some(size) = cache.size_of(key) else {
            return false;
        };
        self.hit(cache, &Request::read(key, size), position);
        true
    }
    /// The key was deleted, has expired, or may no longer be evicted.
    fn leave(&mut self, _cache: &Cache, _key: u32) {}
    fn pick(&mut self, cache: &mut Cache) -> Result<u32>;
    /// Wraps the replay of some requests.
    fn metered(&mut self, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        work(self)
    }
}

/// The chooser of `noeviction`.
struct Nobody;

impl Chooser for Nobody {
    fn pick(&mut self, _: &mut Cache) -> Result<u32> {
        bail!("no key may be evicted")
    }
}

/// Serves all requests of the trace from `cache`.
fn run(
    chooser: &mut impl Chooser,
    cache: Cache,
    trace: &Trace,
    capacity: u64,
    settings: &Settings,
) -> Result<Outcome> {
    let tracked_keys = if trace.has_ttls() {
        trace.distinct()
    } else {
        0
    };
    let totals = trace.timeline.end();
    let mut run = Run {
        cache,
        capacity,
        clock: Clock::new(
            settings.rate,
            scaled(Clock::ALL, totals.kept, totals.requests),
        ),
        warm_up: trace.timeline.totals_of(settings.warm_up).kept,
        has_ttls: trace.has_ttls(),
        has_times: trace.has_times(),
        is_unwritten: vec![true; tracked_keys],
        position: 0,
        now: 0,
        outcome: Outcome::default(),
    };

    if trace.has_operations() || chooser.lookahead() == Lookahead::NextRead {
        trace.each_chunk(chooser.lookahead(), |requests| {
            chooser.metered(|chooser| {
                for (index, request) in requests.iter().enumerate() {
                    if let Some(later) = requests.get(index + PREFETCH_DISTANCE) {
                        run.cache.prefetch(later.key);
                    }
                    run.serve(chooser, request)?;
                }
                Ok(())
            })
        })?;
    } else {
        trace.each_chunk_of_accesses(|accesses| {
            let (warming, counted) = accesses.split_at(run.warm_up.saturating_sub(run.position));
            chooser.metered(|chooser| {
                run.serve_accesses(chooser, warming)?;
                run.serve_accesses(chooser, counted)
            })
        })?;
    }

    run.outcome.cached_keys = run.cache.keys() as u64;
    Ok(sampling::estimate(trace, settings.warm_up, run.outcome))
}

/// The time of each request at a fixed rate. It adds up the intervals, because a division would take as long as a hit.
#[derive(Clone, Copy)]
struct Clock {
    /// Replayed requests per second, in units of 1 / [`Self::ALL`].
    rate: u64,
    /// The interval between two requests.
    interval: ExactTime,
    /// The time of the next request.
    next: ExactTime,
}

/// A time of a [`Clock`], without rounding.
#[derive(Clone, Copy, Default)]
struct ExactTime {
    micros: u64,
    /// The fraction of a microsecond, in units of 1 / `rate`.
    rest: u64,
}

impl Clock {
    const ALL: u64 = 1 << 30;

    /// `rate` counts the requests of the full trace, of which `share` in [`Self::ALL`] are replayed.
    fn new(rate: u32, share: u64) -> Self {
        let rate = (u64::from(rate) * share).max(1);
        Self {
            rate,
            interval: ExactTime {
                micros: MICROS_PER_SEC * Self::ALL / rate,
                rest: MICROS_PER_SEC * Self::ALL % rate,
            },
            next: ExactTime::default(),
        }
    }

    /// The time of the next request, in microseconds since the first.
    #[inline]
    fn tick(&mut self) -> u64 {
        let now = self.next.micros;
        self.next.micros += self.interval.micros;
        self.next.rest += self.interval.rest;
        if self.next.rest >= self.rate {
            self.next.micros += 1;
            self.next.rest -= self.rate;
        }
        now
    }
}

struct Run {
    cache: Cache,
    capacity: u64,
    clock: Clock,
    /// As [`Settings::warm_up`], in replayed requests.
    warm_up: u64,
    has_ttls: bool,
    has_times: bool,
    /// For each key, whether no write has shown its TTL yet. Empty if the trace has no TTLs.
    is_unwritten: Vec<bool>,
    position: u64,
    /// The time by which keys expire, in seconds.
    now: u32,
    outcome: Outcome,
}

impl Run {
    /// Advances the clock, deletes expired keys, and executes one request. A miss fills the cache.
    #[inline]
    fn serve(&mut self, chooser: &mut impl Chooser, request: &Request) -> Result<()> {
        let Request { key, op, size, .. } = *request;
        let micros = self.clock.tick();
        self.cache.set_now(micros);
        if self.has_ttls {
            self.now = if self.has_times {
                request.time
            } else {
                u32::try_from(micros / MICROS_PER_SEC)?
            };
            while let Some(expired) = self.cache.expired(self.now) {
                self.delete(chooser, expired);
                self.outcome.expired += 1;
            }
        }

        if op == Op::Get {
            self.outcome.reads += 1;
            self.outcome.read_bytes += u64::from(size);
        }
        let expire_time = (request.ttl > 0).then(|| self.now.saturating_add(request.ttl));
        if matches!(op, Op::Set | Op::Add | Op::Replace)
            && let Some(is_unwritten) = self.is_unwritten.get_mut(key as usize)
        {
            *is_unwritten = false;
        }

        match (op, self.cache.size_of(key)) {
            (Op::Get, Some(_)) => {
                self.outcome.hits += 1;
                self.outcome.hit_bytes += u64::from(size);
                chooser.hit(&self.cache, request, self.position);
            }
            (Op::Add, Some(_)) => chooser.hit(&self.cache, request, self.position),
            (Op::Get | Op::Set | Op::Add, None) if size > 0 => {
                let is_unknown =
                    request.ttl == 0 && self.is_unwritten.get(key as usize) == Some(&true);
                self.outcome.fills += u64::from(op == Op::Get);
                self.outcome.fills_of_unknown_ttl += u64::from(is_unknown);
                self.insert(chooser, request, expire_time)?
            }
            (Op::Set | Op::Replace, Some(_)) => {
                self.overwrite(chooser, request, size, expire_time)?
            }
            (Op::Append, Some(old)) => {
                self.overwrite(
                    chooser,
                    request,
                    old.saturating_add(size),
                    self.cache.expire_time(key),
                )?;
            }
            (Op::Delete, Some(_)) => self.delete(chooser, key),
            (_, None) => {}
        }

        self.advance(1);
        Ok(())
    }

    /// Like [`Self::serve`] for each access, without the work for operations and TTLs.
    fn serve_accesses(&mut self, chooser: &mut impl Chooser, accesses: Accesses<'_>) -> Result<()> {
        let mut clock = self.clock;
        let (mut misses, mut missed_bytes) = (0, 0);
        let start = self.position;
        for (index, &key) in accesses.keys.iter().enumerate() {
            if let Some(&later) = accesses.keys.get(index + PREFETCH_DISTANCE) {
                self.cache.prefetch(later);
            }
            self.cache.set_now(clock.tick());

            let position = start + index as u64;
            if !chooser.read(&self.cache, key, position) {
                let size = accesses.sizes[index];
                misses += 1;
                missed_bytes += u64::from(size);
                self.position = position;
                self.insert(chooser, &Request::read(key, size), None)?;
            }
        }

        let (reads, read_bytes) = (accesses.count(), accesses.bytes());
        self.outcome.reads += reads;
        self.outcome.read_bytes += read_bytes;
        self.outcome.hits += reads - misses;
        self.outcome.hit_bytes += read_bytes - missed_bytes;
        self.outcome.fills += misses;
        self.clock = clock;
        self.position = start;
        self.advance(reads);
        Ok(())
    }

    /// Moves past some requests. If they complete the warm-up, the counts start again.
    fn advance(&mut self, requests: u64) {
        self.position += requests;
        if self.position == self.warm_up {
            self.outcome = Outcome::default();
        }
    }

    fn delete(&mut self, chooser: &mut impl Chooser, key: u32) {
        chooser.leave(&self.cache, key);
        self.cache.remove(key);
    }

    /// Whether evictions can make room for an object. Counts a refusal if not.
    #[inline(always)]
    fn can_store(&mut self, key: u32, size: u32) -> bool {
        let fits = self.cache.pinned_beside(key) + u64::from(size) <= self.capacity;
        self.outcome.refused += u64::from(!fits);
        fits
    }

    /// Stores a new key, unless it does not fit, and evicts to make room.
    #[inline(never)]
    fn insert(
        &mut self,
        chooser: &mut impl Chooser,
        request: &Request,
        expire_time: Option<u32>,
    ) -> Result<()> {
        let Request { key, size, .. } = *request;
        if !self.can_store(key, size) {
            return Ok(());
        }

        if chooser.picks_ahead() {
            self.evict_down_to(chooser, self.capacity - u64::from(size))?;
        }
        self.cache.insert(key, size, expire_time);
        if self.cache.is_evictable(key) {
            chooser.enter(&mut self.cache, request, self.position);
        }

        self.evict_down_to(chooser, self.capacity)
    }

    /// Changes the size and the expire time of a cached key, and evicts to make room.
    fn overwrite(
        &mut self,
        chooser: &mut impl Chooser,
        request: &Request,
        size: u32,
        expire_time: Option<u32>,
    ) -> Result<()> {
        let key = request.key;
        if !self.can_store(key, size) {
            // The old value is stale, so no read may find it.
            self.delete(chooser, key);
            return Ok(());
        }

        chooser.hit(&self.cache, request, self.position);
        let was_evictable = self.cache.is_evictable(key);
        self.cache.change(key, size, expire_time);
        match (was_evictable, self.cache.is_evictable(key)) {
            (false, true) => chooser.enter(&mut self.cache, request, self.position),
            (true, false) => chooser.leave(&self.cache, key),
            _ => {}
        }
        self.evict_down_to(chooser, self.capacity)
    }

    #[inline(always)]
    fn evict_down_to(&mut self, chooser: &mut impl Chooser, most: u64) -> Result<()> {
        while self.cache.used() > most {
            let victim = chooser.pick(&mut self.cache)?;
            self.cache.remove(victim);
            self.outcome.evictions += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dovetail_backends::eviction::POLICIES;
    use dovetail_seam::eviction::{
        Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyMemory, Victim,
        maxmemory_policies,
    };
    use dovetail_seam::parameters::Parameter;

    use super::*;
    use crate::trace::synthetic::{SHAPES, Synthetic};

    fn replay(name: &str, trace: &Trace, capacity: u64, seed: u64) -> Outcome {
        let replay = |policy: Policy| policy.replay(trace, capacity, &Settings::DEFAULT, seed);
        Policy::named(name).and_then(replay).expect(name)
    }

    fn trace() -> Trace {
        let synthetic = Synthetic {
            keys: 500,
            requests: 20_000,
            seed: 5,
            ..Synthetic::default()
        };
        synthetic.make(SHAPES[1]).expect("a temporary file")
    }

    /// Makes a trace from requests of the form `TIME OPERATION KEY SIZE TTL`, with commas between them.
    fn script(requests: &str) -> Trace {
        let line = |request: &str| {
            let words: Vec<&str> = request.split_whitespace().collect();
            format!(
                "{},{},0,{},0,{},{}\n",
                words[0], words[2], words[3], words[1], words[4]
            )
        };
        Trace::of_csv(&requests.split(',').map(line).collect::<String>())
    }

    #[test]
    fn misses_equal_evictions_plus_cached_keys_for_every_policy() {
        let sizes = Vec::from_iter((0..1000).map(|key| key % 50 + 1));
        let trace = Trace::of(&trace().read_keys().unwrap(), &sizes);
        for row in POLICIES.iter().filter(|row| !row.volatile_only) {
            let name = row.name;
            let outcome = replay(name, &trace, 2_000, 1);
            assert_eq!(
                outcome.reads - outcome.hits,
                outcome.evictions + outcome.cached_keys,
                "{name}"
            );
            assert!(outcome.hit_bytes > outcome.hits, "{name}");
            let cost = outcome.cost.unwrap();
            assert_eq!(cost.bytes > 0, name != "random", "{name}");
            assert!(
                cost.steps_max >= 1 && cost.bytes_peak >= cost.bytes,
                "{cost:?}"
            );
        }
    }

    #[test]
    fn replays_may_outnumber_the_allocation_accounts() {
        let trace = Trace::of(&[0, 1], &[1, 1]);
        let bytes = || replay("sieve", &trace, 1, 1).cost.unwrap().bytes;
        let first = bytes();
        assert!((0..500).all(|_| bytes() == first));
    }

    #[test]
    fn object_larger_than_the_cache_is_not_added() {
        let outcome = replay("exact-lru", &Trace::of(&[0, 1, 0, 1, 0], &[11, 10]), 10, 1);
        assert_eq!(
            (outcome.hits, outcome.hit_bytes, outcome.evictions),
            (1, 10, 0)
        );
    }

    #[test]
    fn seed_changes_random_policies_only() {
        let trace = trace();
        let hits = |name, seed| replay(name, &trace, 100, seed).hits;
        assert_eq!(hits("random", 1), hits("random", 1));
        assert_ne!(hits("random", 1), hits("random", 2));
        assert_eq!(hits("sieve", 1), hits("sieve", 2));
    }

    #[test]
    fn policies_that_draw_random_numbers_are_told_from_the_others() {
        let is_deterministic = |name| {
            Policy::named(name)
                .unwrap()
                .is_deterministic(&Settings::DEFAULT)
                .unwrap()
        };
        assert_eq!(
            ["fifo", "exact-lru", "volatile-sieve", "s3fifo"].map(is_deterministic),
            [true; 4]
        );
        assert_eq!(
            ["random", "lru", "lfu", "volatile-ttl"].map(is_deterministic),
            [false; 4]
        );
    }

    #[test]
    fn clock_does_not_drift() {
        for rate in [1, 7, 10_000, 3_000_001] {
            let mut clock = Clock::new(rate, Clock::ALL);
            assert!(
                (0..1000)
                    .all(|position| clock.tick() == position * MICROS_PER_SEC / u64::from(rate))
            );
        }
    }

    #[test]
    fn warm_up_fills_the_cache_but_does_not_count() {
        let trace = Trace::of(&[0, 1, 2, 1, 2, 0], &[1; 3]);
        let settings = Settings {
            warm_up: 3,
            ..Settings::DEFAULT
        };
        let outcome = Policy::named("fifo")
            .unwrap()
            .replay(&trace, 2, &settings, 1)
            .unwrap();
        assert_eq!((outcome.reads, outcome.hits, outcome.evictions), (3, 2, 1));
    }

    #[test]
    fn accesses_give_the_same_outcome_as_reads_of_a_trace_with_operations() {
        // Sizes vary between the requests for a key, and some objects are larger than the small cache.
        let keys = trace().read_keys().unwrap();
        let accesses = (0..9000).map(|at| (keys[at as usize], at * 7919 % 61 + 1));
        let reads = Vec::from_iter(
            accesses
                .clone()
                .map(|(key, size)| format!("0 get {key} {size} 0")),
        );
        let traces = [
            Trace::of_accesses("t", accesses).unwrap(),
            script(&reads.join(",")),
        ];

        for name in ["fifo", "exact-lru", "exact-lfu", "noeviction"] {
            for (capacity, warm_up) in [(50, 0), (2000, 4096), (2000, 5000)] {
                let settings = Settings {
                    warm_up,
                    ..Settings::DEFAULT
                };
                let [fast, general] = traces.each_ref().map(|trace| {
                    let outcome = Policy::named(name)
                        .unwrap()
                        .replay(trace, capacity, &settings, 1);
                    Outcome {
                        cost: None,
                        ..outcome.unwrap()
                    }
                });
                assert_eq!(fast, general, "{name} in {capacity} after {warm_up}");
            }
        }
    }

    /// Evicts the key at a position of its list. It relies on `remove`: a stale victim fails the replay.
    struct Nth {
        position: usize,
        keys: Vec<Locator>,
    }

    const POSITION: Parameter = Parameter::integer("position", 0, 0..=1, "");
    static NTH: PolicyEntry = PolicyEntry::new("nth", |settings| {
        let position = settings.parameters.get_integer(POSITION) as usize;
        Box::new(Nth {
            position,
            keys: Vec::new(),
        })
    })
    .removes()
    .with_parameters(&[POSITION]);

    impl EvictionPolicy for Nth {
        fn enter(&mut self, resident: Candidate) -> u16 {
            self.keys.push(resident.key);
            0
        }

        fn remove(&mut self, key: Locator) {
            self.keys.retain(|other| *other != key);
        }

        fn pick(&mut self, _: &mut dyn Candidates, _: &mut u32) -> Pick {
            let key = self.keys.remove(self.position);
            Pick::Victim(Victim { key, rank: 0 })
        }

        fn memory(&self) -> PolicyMemory {
            PolicyMemory::default()
        }
    }

    #[test]
    fn policy_gets_its_parameters() {
        let trace = Trace::of(&[0, 1, 2, 0], &[1; 3]);
        let hits = [0.0, 1.0].map(|position| {
            let mut values = ParameterValues::defaults(NTH.parameters);
            values.set("position", position).unwrap();
            let settings = Settings {
                parameters: Some(values),
                ..Settings::DEFAULT
            };
            Policy::Served(&NTH, Scope::AllKeys)
                .replay(&trace, 2, &settings, 1)
                .unwrap()
                .hits
        });
        assert_eq!(hits, [0, 1]);
    }

    #[test]
    fn volatile_policy_is_told_when_a_key_loses_its_ttl() {
        let trace = script("0 set a 5 9, 0 set b 5 9, 1 set a 5 0, 2 set c 5 9, 3 get a 5 0");
        let outcome = Policy::Served(&NTH, Scope::Volatile)
            .replay(&trace, 10, &Settings::DEFAULT, 1)
            .unwrap();
        assert_eq!((outcome.hits, outcome.evictions), (1, 1));
    }

    #[test]
    fn operations_ttls_and_sizes_are_simulated() {
        // The expected numbers of hits, evictions, expired keys and refused writes, in a cache of 10 bytes.
        for (policy, requests, expected) in [
            (
                "exact-lru",
                "0 set a 5 0, 1 get a 5 0, 2 delete a 0 0, 3 get a 0 0, 4 get a 0 0",
                [1, 0, 0, 0],
            ),
            // The client stores the object again after a miss, with the TTL of the last write.
            (
                "exact-lru",
                "0 set a 5 9, 8 get a 5 0, 9 get a 5 0, 17 get a 5 0, 18 get a 5 0",
                [2, 0, 2, 0],
            ),
            (
                "exact-lru",
                "0 set a 5 9, 1 set a 5 0, 20 get a 5 0",
                [1, 0, 0, 0],
            ),
            (
                "exact-lru",
                "0 set a 5 0, 0 set b 5 0, 1 set b 6 0, 2 get a 0 0, 2 get b 6 0",
                [1, 1, 0, 0],
            ),
            (
                "exact-lru",
                "0 set a 5 0, 0 set b 5 3, 1 append b 1 0, 3 get b 0 0",
                [0, 1, 1, 0],
            ),
            (
                "exact-lru",
                "0 cas a 5 0, 0 incr a 1 0, 1 get a 0 0, 1 add a 5 2, 2 add a 5 9, 3 get a 0 0",
                [0, 0, 1, 0],
            ),
            (
                "exact-lru",
                "0 set a 5 0, 1 set a 11 0, 2 get a 0 0",
                [0, 0, 0, 1],
            ),
            (
                "volatile-lru",
                "0 set a 5 0, 1 set b 5 9, 2 set c 5 0, 3 set d 5 9, 4 get a 5 0",
                [1, 1, 0, 1],
            ),
            (
                "volatile-ttl",
                "0 set a 5 90, 1 set b 5 9, 2 set c 5 50, 4 get a 5 0",
                [1, 1, 0, 0],
            ),
            (
                "noeviction",
                "0 set a 5 2, 0 set b 5 0, 1 set c 5 0, 2 set d 5 0, 3 get d 5 0",
                [1, 0, 1, 1],
            ),
        ] {
            let outcome = replay(policy, &script(requests), 10, 1);
            assert_eq!(
                [
                    outcome.hits,
                    outcome.evictions,
                    outcome.expired,
                    outcome.refused
                ],
                expected,
                "{requests}"
            );
        }
    }

    #[test]
    fn fills_before_the_first_write_are_counted() {
        let trace = script("0 get a 5 0, 0 set b 5 1, 2 get b 5 0, 2 set a 5 1, 4 get a 5 0");
        let outcome = replay("volatile-lru", &trace, 10, 1);
        assert_eq!((outcome.fills, outcome.fills_of_unknown_ttl), (3, 1));
    }

    #[test]
    fn every_policy_survives_random_operations() {
        let mut random = SmallRng::seed_from_u64(1);
        let ops = [
            "get", "get", "get", "set", "set", "add", "cas", "append", "delete",
        ];
        let request = |at: u32| {
            let op = ops[random.random_range(0..ops.len())];
            let [key, size, ttl] = [300, 40, 20].map(|end| random.random_range(0..end));
            format!("{} {op} {key} {size} {ttl}", at / 100)
        };
        let mut trace = script(&(0..4000).map(request).collect::<Vec<_>>().join(","));
        let references = REFERENCES.map(|row| row.0.to_owned());
        for name in maxmemory_policies(POLICIES).into_iter().chain(references) {
            // With many keys, the cache keeps hash tables instead of arrays. That must change nothing but the time.
            let [outcome, with_tables] = [300, 1 << 19].map(|keys| {
                trace.stats.keys = keys;
                trace.stats.bytes = Some(40 * keys as u64);
                let mut outcome = replay(&name, &trace, 1000, 1);
                outcome.cost = outcome.cost.map(|cost| Cost { run_ns: 0, ..cost });
                outcome
            });
            assert_eq!(outcome, with_tables, "{name}");
            assert!(
                outcome.hits > 0 && (outcome.evictions == 0) == (name == NO_EVICTION),
                "{name}: {outcome:?}"
            );
        }
    }
}
