//! Replays one trace through one server policy at one cache size, through the same interface as in
//! the server.

use anyhow::{Result, bail};
use dovetail_backends::sys::alloc::Account;
use dovetail_seam::eviction::{Candidates as _, EvictionPolicy, Pick, PolicyEntry, PolicySettings};
use hdrhistogram::Histogram;

use super::cache::Cache;
use crate::measure::thread_cpu_ns;
use crate::trace::Trace;

/// The work budget, in steps, for each call that asks a policy to pick a key to evict.
const STEPS_PER_CALL: u32 = 64;
/// The work budget, in steps, for a policy's housekeeping (`tidy`) after each new key, as in the engine.
const TIDY_STEPS: u32 = 8;
/// The replay fails if a policy has found no key to evict after this many steps of work per cached key.
const MAX_STEPS_PER_KEY: u64 = 100;
/// How many times the policy's memory use is sampled during one replay.
const MEMORY_READINGS: usize = 64;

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
}

impl Settings {
    /// The defaults of the server, and a request rate low enough that each request gets its own value of the access
    /// clock.
    pub(crate) const DEFAULT: Self = Self {
        rate: 10_000,
        samples: 5,
        log_factor: 10,
        decay_minutes: 1,
    };
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) hits: u64,
    /// The size of the objects of all hits, in bytes.
    pub(crate) hit_bytes: u64,
    pub(crate) evictions: u64,
    /// Keys in the cache at the end.
    pub(crate) cached_keys: u64,
    /// The cost of the policy; `None` for reference policies.
    pub(crate) cost: Option<Cost>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    /// CPU time of all requests, in nanoseconds.
    pub(crate) run_ns: u64,
    /// Memory of the policy at the end, in bytes.
    pub(crate) bytes: u64,
    /// The largest memory of the policy at any reading, in bytes.
    pub(crate) bytes_peak: u64,
    /// The 99.9th percentile of the steps that the policy needed to choose one key to evict.
    pub(crate) steps_p999: u64,
    /// The most steps that the policy needed to choose one key to evict.
    pub(crate) steps_max: u64,
}

/// Replays a trace through a policy. Fails if the policy finds no victim, or names a key that is not cached.
pub(super) fn replay(
    entry: &PolicyEntry,
    trace: &Trace,
    capacity: u64,
    settings: &Settings,
    seed: u64,
) -> Result<Outcome> {
    let cache = Cache::new(trace, entry.touch, settings, seed);
    let steps = Histogram::new_with_bounds(1, 1 << 32, 3)?;
    // From here on, all allocations belong to the policy.
    let account = POLICY_ALLOCATIONS.with(|own| *own);
    let entered = account.enter();
    let base = account.used();
    let policy = (entry.open)(PolicySettings {
        samples: settings.samples,
        decay_minutes: settings.decay_minutes,
        seed,
    });
    let mut run = Run {
        entry,
        policy,
        cache,
        capacity,
        steps,
        account,
        base,
        evictions: 0,
    };
    let outcome = run.go(trace, settings);
    // Drop the policy while its allocation account is active, so that the freed memory is subtracted from that
    // account. The cache is dropped later.
    let Run { policy, .. } = run;
    drop(policy);
    drop(entered);
    outcome
}

struct Run<'a> {
    entry: &'a PolicyEntry,
    policy: Box<dyn EvictionPolicy>,
    cache: Cache<'a>,
    capacity: u64,
    steps: Histogram<u64>,
    /// The allocation account of the policy. `base` is its value before the replay.
    account: Account,
    base: usize,
    evictions: u64,
}

thread_local! {
    /// Allocation accounts cannot be closed, so each thread uses one for all replays.
    static POLICY_ALLOCATIONS: Account = Account::open();
}

impl Run<'_> {
    fn go(&mut self, trace: &Trace, settings: &Settings) -> Result<Outcome> {
        let rate = u64::from(settings.rate.max(1));
        let mut hits = 0;
        let mut hit_bytes = 0;
        let mut index = 0;
        let mut peak = 0;
        let began = thread_cpu_ns();
        let part_length = (trace.keys.len() / MEMORY_READINGS).max(1);
        for part in trace.keys.chunks(part_length) {
            for &key in part {
                self.cache.set_now(index * 1_000_000 / rate);
                index += 1;
                if self.cache.hit(key) {
                    hits += 1;
                    hit_bytes += u64::from(trace.size(key));
                } else {
                    self.miss(key, u64::from(trace.size(key)))?;
                }
            }
            peak = peak.max(self.bytes());
        }
        let run_ns = thread_cpu_ns().saturating_sub(began);
        let bytes = self.bytes();
        Ok(Outcome {
            hits,
            hit_bytes,
            evictions: self.evictions,
            cached_keys: self.cache.count() as u64,
            cost: Some(Cost {
                run_ns,
                bytes,
                bytes_peak: peak.max(bytes),
                steps_p999: self.steps.value_at_quantile(0.999),
                steps_max: self.steps.max(),
            }),
        })
    }

    /// The current memory of the policy, in bytes.
    fn bytes(&self) -> u64 {
        self.account.used().saturating_sub(self.base) as u64
    }

    /// Evicts keys until the new key fits, and adds it, unless it is larger than the cache.
    fn miss(&mut self, key: u32, size: u64) -> Result<()> {
        if size > self.capacity {
            return Ok(());
        }
        while self.cache.used() + size > self.capacity {
            self.evict()?;
        }
        let shown = self.cache.insert(key);
        if self.entry.enters {
            let mark = self.policy.enter(shown);
            self.cache.set_mark_of(key, mark);
        }
        self.policy.tidy(&mut self.cache, &mut TIDY_STEPS.clone());
        Ok(())
    }

    fn evict(&mut self) -> Result<()> {
        let name = self.entry.name;
        let mut taken = 0;
        let most = MAX_STEPS_PER_KEY * (self.cache.count() as u64 + u64::from(STEPS_PER_CALL));
        let victim = loop {
            let mut left = STEPS_PER_CALL;
            let pick = self.policy.pick(&mut self.cache, &mut left);
            taken += u64::from(STEPS_PER_CALL - left.min(STEPS_PER_CALL));
            match pick {
                Pick::Victim(victim) => break victim,
                Pick::OutOfSteps if taken < most && left < STEPS_PER_CALL => {}
                Pick::OutOfSteps => bail!("policy {name} found no victim after {taken} steps"),
                Pick::Nothing => bail!("policy {name} found no victim in a full cache"),
            }
        };
        self.steps.saturating_record(taken);
        if !self.cache.remove(victim.key) {
            bail!("policy {name} chose a key that is not cached");
        }
        self.evictions += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dovetail_backends::eviction::POLICIES;

    use super::*;
    use crate::trace::synthetic::{SHAPES, Synthetic};

    const SETTINGS: Settings = Settings::DEFAULT;

    fn row(name: &str) -> &'static PolicyEntry {
        POLICIES.iter().find(|row| row.name == name).unwrap()
    }

    fn trace() -> Trace {
        let synthetic = Synthetic {
            keys: 500,
            requests: 20_000,
            seed: 5,
        };
        synthetic.make(SHAPES[1])
    }

    #[test]
    fn misses_equal_evictions_plus_cached_keys_for_every_policy() {
        let mut trace = trace();
        for (key, size) in trace.sizes.iter_mut().enumerate() {
            *size = u32::try_from(key % 50).unwrap() + 1;
        }
        let rows = || POLICIES.iter().filter(|row| !row.volatile_only);
        // More replays than there are allocation accounts.
        for row in (0..50).flat_map(|_| rows()) {
            let outcome = replay(row, &trace, 2_000, &SETTINGS, 1).unwrap();
            let misses = trace.keys.len() as u64 - outcome.hits;
            let name = row.name;
            let left = outcome.evictions + outcome.cached_keys;
            assert_eq!(misses, left, "{name}");
            assert!(outcome.hit_bytes > outcome.hits, "{}", row.name);
            let cost = outcome.cost.unwrap();
            assert_eq!(cost.bytes > 0, row.name != "random", "{}", row.name);
            assert!(
                cost.steps_max >= 1 && cost.bytes_peak >= cost.bytes,
                "{cost:?}"
            );
        }
    }

    #[test]
    fn object_larger_than_the_cache_is_not_added() {
        let trace = Trace::of("t", &[0, 1, 0, 1, 0], &[11, 10]);
        let outcome = replay(row("exact-lru"), &trace, 10, &SETTINGS, 1).unwrap();
        assert_eq!(
            (outcome.hits, outcome.hit_bytes, outcome.evictions),
            (1, 10, 0)
        );
    }

    #[test]
    fn seed_changes_random_policies_only() {
        let trace = trace();
        let hits = |name, seed| {
            let outcome = replay(row(name), &trace, 100, &SETTINGS, seed).unwrap();
            (outcome.hits, outcome.evictions)
        };
        assert_eq!(hits("random", 1), hits("random", 1));
        assert_ne!(hits("random", 1), hits("random", 2));
        assert_eq!(hits("sieve", 1), hits("sieve", 2));
    }

    #[test]
    fn policy_that_needs_ttls_fails_instead_of_looping() {
        let error = replay(row("ttl"), &trace(), 100, &SETTINGS, 1).unwrap_err();
        assert!(error.to_string().contains("ttl"), "{error}");
    }
}
