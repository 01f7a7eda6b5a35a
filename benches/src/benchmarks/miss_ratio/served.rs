//! Drives a policy of the server as the engine does, and measures its memory and its steps.

use std::collections::VecDeque;
use std::sync::Mutex;

use anyhow::{Result, bail};
use dovetail_backends::sys::alloc::Account;
use dovetail_seam::counters::Counters;
use dovetail_seam::eviction::{
    Candidate, Candidates as _, EvictionPolicy, Pick, PolicyEntry, PolicySettings,
};
use hdrhistogram::Histogram;

use super::cache::Cache;
use super::replay::{Chooser, Settings};
use crate::trace::{Op, Request};

/// The work budget, in steps, for each call that asks a policy to pick a key to evict.
const STEPS_PER_CALL: u32 = 64;
/// The work budget, in steps, for a policy's housekeeping (`tidy`) after each new key, as in the engine.
const TIDY_STEPS: u32 = 8;
/// The replay fails if a policy has found no key to evict after this many steps of work per key.
const MAX_STEPS_PER_KEY: u64 = 100;
/// If more refused keys than this wait for their eviction, the cache is no longer full, as in the engine.
const REFUSED_MAX: usize = 1024;

thread_local! {
    /// Allocation accounts cannot be closed, so each thread uses one for all replays.
    static POLICY_ALLOCATIONS: ThreadAccount = ThreadAccount::take();
}

/// The accounts of threads that have ended. Each account holds on to one of the allocator's few counters.
static SPARE_ACCOUNTS: Mutex<Vec<Account>> = Mutex::new(Vec::new());

/// An account that one thread uses until it ends.
struct ThreadAccount(Account);

impl ThreadAccount {
    fn take() -> Self {
        let spare = SPARE_ACCOUNTS.lock().ok().and_then(|mut all| all.pop());
        Self(spare.unwrap_or_else(Account::open))
    }
}

impl Drop for ThreadAccount {
    fn drop(&mut self) {
        if let Ok(mut all) = SPARE_ACCOUNTS.lock() {
            all.push(self.0);
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    /// The CPU time of the whole replay, including the warm-up. Parsing the trace is not part of it.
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

pub(super) struct Served {
    entry: &'static PolicyEntry,
    policy: Box<dyn EvictionPolicy>,
    /// Set by an eviction. From then on the policy is asked to admit each new key, also one that happens to fit.
    is_full: bool,
    /// The keys that the policy has not admitted, as they were then. They stay until room is needed, and go first.
    refused: VecDeque<Candidate>,
    /// How many victims took each number of steps. The common, small numbers are in `few_steps`, which is faster.
    steps: Histogram<u64>,
    few_steps: [u64; STEPS_PER_CALL as usize],
    /// The most keys that the policy had. It may still have an entry for each.
    most_keys: u64,
    /// The allocation account of the policy. `base` is its value before the replay.
    account: Account,
    base: usize,
    bytes_peak: u64,
}

impl Served {
    /// Opens the policy in a memory account of its own, so that its allocations can be measured.
    pub(super) fn open(
        entry: &'static PolicyEntry,
        capacity: u64,
        settings: &Settings,
        seed: u64,
    ) -> Result<Self> {
        let steps = Histogram::new_with_bounds(1, 1 << 32, 3)?;
        let account = POLICY_ALLOCATIONS.with(|own| own.0);
        let _entered = account.enter();
        let base = account.used();
        let mut policy_settings = PolicySettings::new(entry, seed);
        policy_settings.samples = settings.samples;
        policy_settings.decay_minutes = settings.decay_minutes;
        if let Some(parameters) = settings.parameters {
            policy_settings.parameters = parameters;
        }
        let mut policy = (entry.open)(policy_settings);
        policy.set_capacity(capacity);

        Ok(Self {
            entry,
            policy,
            is_full: false,
            refused: VecDeque::new(),
            steps,
            few_steps: [0; _],
            most_keys: 0,
            account,
            base,
            bytes_peak: 0,
        })
    }

    /// The current memory of the policy, in bytes. Its account must be active.
    fn bytes(&self) -> u64 {
        self.account.used().saturating_sub(self.base) as u64
    }

    pub(super) fn counters(&self) -> Counters {
        let mut counters = Counters::default();
        self.policy.report_counters(&mut counters);
        counters
    }

    pub(super) fn cost(mut self, run_ns: u64) -> Cost {
        for (steps, victims) in (0..)
            .zip(self.few_steps)
            .filter(|&(_, victims)| victims > 0)
        {
            self.steps.saturating_record_n(steps, victims);
        }

        let _entered = self.account.enter();
        let cost = Cost {
            run_ns,
            bytes: self.bytes(),
            bytes_peak: self.bytes_peak,
            steps_p999: self.steps.value_at_quantile(0.999),
            steps_max: self.steps.max(),
        };
        // Drop the policy while its account is active, so that the freed memory is subtracted from that account.
        drop(self.policy);
        drop(self.refused);
        cost
    }

    fn refuse(&mut self, cache: &mut Cache, new: Candidate) {
        self.refused.push_back(new);
        if self.refused.len() <= REFUSED_MAX {
            return;
        }

        self.is_full = false;
        for refused in std::mem::take(&mut self.refused) {
            if let Some(found) = cache.find(refused.key) {
                cache.set_mark(found.key, self.policy.enter(found));
            }
        }
    }

    /// The oldest refused key that is still unused. Those that were used meanwhile enter the policy.
    fn next_refused(&mut self, cache: &mut Cache) -> Option<u32> {
        while let Some(refused) = self.refused.pop_front() {
            match cache.find(refused.key) {
                Some(found) if found == refused => return cache.evictable(found.key),
                Some(used) => cache.set_mark(used.key, self.policy.enter(used)),
                None => {}
            }
        }
        None
    }
}

impl Chooser for Served {
    fn picks_ahead(&self) -> bool {
        // The server makes room for a key at the next write. So even a refused key is there for a read that follows at
        // once, which is worth several points of hit ratio to a policy without a window.
        self.entry.picks_ahead() || self.entry.admits
    }

    #[inline(always)]
    fn enter(&mut self, cache: &mut Cache, request: &Request, _: u64) {
        if self.entry.enters {
            let shown = cache.shown(request.key);
            if self.entry.admits && self.is_full && !self.policy.admit(shown, cache) {
                self.refuse(cache, shown);
            } else {
                cache.set_mark_of(request.key, self.policy.enter(shown));
            }
        }
        self.most_keys = self.most_keys.max(cache.count() as u64);
        self.policy.tidy(cache, &mut { TIDY_STEPS });
    }

    fn hit(&mut self, cache: &Cache, request: &Request, _: u64) {
        if request.op == Op::Get {
            cache.touch(request.key, |key| self.policy.hit(key));
        } else {
            cache.touch_written(request.key, |key| self.policy.hit(key));
        }
    }

    #[inline(always)]
    fn read(&mut self, cache: &Cache, key: u32, _: u64) -> bool {
        cache.touch(key, |key| self.policy.hit(key))
    }

    fn leave(&mut self, cache: &Cache, key: u32) {
        if self.entry.removes {
            self.policy.remove(cache.shown(key).key);
        }
    }

    #[inline(always)]
    fn pick(&mut self, cache: &mut Cache) -> Result<u32> {
        self.is_full = true;
        if !self.refused.is_empty()
            && let Some(key) = self.next_refused(cache)
        {
            return Ok(key);
        }

        let name = self.entry.name;
        let mut taken = 0;
        let most = MAX_STEPS_PER_KEY * (self.most_keys + u64::from(STEPS_PER_CALL));
        let victim = loop {
            let mut left = STEPS_PER_CALL;
            let pick = self.policy.pick(cache, &mut left);
            taken += u64::from(STEPS_PER_CALL - left.min(STEPS_PER_CALL));
            match pick {
                Pick::Victim(victim) => break victim,
                Pick::OutOfSteps if taken < most && left < STEPS_PER_CALL => {}
                Pick::OutOfSteps => bail!("policy {name} found no victim after {taken} steps"),
                Pick::Nothing => bail!("policy {name} found no victim in a full cache"),
            }
        };
        match self.few_steps.get_mut(usize::try_from(taken)?) {
            Some(victims) => *victims += 1,
            None => self.steps.saturating_record(taken),
        }
        let Some(key) = cache.evictable(victim.key) else {
            bail!("policy {name} chose a key that it may not evict");
        };
        Ok(key)
    }

    fn metered(&mut self, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        // The cache keeps its own allocations out of this account, so all belong to the policy.
        let _entered = self.account.enter();
        work(self)?;
        self.bytes_peak = self.bytes_peak.max(self.bytes());
        Ok(())
    }
}
