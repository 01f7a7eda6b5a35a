//! Active expiry: removes expired keys that no command accesses, and expired elements of values.
//!
//! With `expiry-cycle ordered`, an index by deadline knows which keys are due. Every turn removes some of
//! them, for a limited time: short if turns are short, longer after a long turn or if many keys are due.
//! While any key is due, the event loop does not sleep. With `sampled`, `hz` times a second, 20 random keys
//! of each database are checked, and 20 more while over a quarter of them were due, for at most a quarter of
//! the time.

use super::{Engine, cron};
use dovetail_base::{DbIndex, Now};
use dovetail_config::ExpiryCycle;
use dovetail_dataset::keyspace::expire::Sampled;

/// The steps of the index that removing a key counts for.
const STEPS_PER_KEY: u32 = 16;
/// Keys that are removed between two readings of the stopwatch.
const BATCH_KEYS: u32 = 16;
/// The maximum number of batches per turn, for each point of effort. This bounds a turn in simulations, where the
/// stopwatch does not move.
const BATCHES_MAX: u32 = 16;
/// The least time for a slice of expiry, in nanoseconds, for each point of effort.
const SLICE_NS_MIN: u64 = 50_000;
/// The maximum time for a slice, in nanoseconds, for each point of effort.
const SLICE_NS_MAX: u64 = 200_000;
/// A slice may take this many percent of the time since the last one.
const SHARE_PERCENT: u64 = 10;
/// For each this many keys that are due, it may take one percent more.
const SHARE_KEYS: usize = 16_384;
/// The maximum share of the time that a slice may take, in percent.
const SHARE_PERCENT_MAX: u64 = 35;
/// Random keys that are checked in one round of sampling.
const DRAWN_KEYS: u32 = 20;
/// There is another round if more than one in this many keys was due.
const STALE_SHARE: u32 = 4;
/// Percent of the time that sampling may take at effort 1.
const SAMPLING_PERCENT: u64 = 25;
/// Percent that each further point of effort adds.
const EFFORT_PERCENT: u64 = 2;
/// Random keys that are checked in a cycle to estimate the average time to live.
const TTL_SAMPLES: u32 = 4;

/// What active expiry remembers between turns.
#[derive(Debug, Default)]
pub(super) struct ExpiryState {
    /// The unix time in milliseconds when keys were last checked.
    checked_ms: u64,
    /// More keys are due than the last slice could remove.
    has_more_due: bool,
    /// The database that is checked first next time.
    from: usize,
    /// The stopwatch when a full batch was last removed. The next slice may take a share of the time since
    /// then, so the first slice after a quiet time is a long one.
    ended: u64,
}

impl ExpiryState {
    /// Whether there are keys to remove at once.
    pub(super) fn has_work(&self) -> bool {
        self.has_more_due
    }
}

impl Engine {
    /// Removes some expired keys at the end of a turn, if the cycle is `ordered`. A writable replica removes
    /// only those that its own clients have written.
    #[inline]
    pub(super) fn expire_slice(&mut self, now: Now) {
        let now_ms = now.unix_ms();
        if now_ms == self.expiry.checked_ms && !self.expiry.has_more_due {
            return;
        }
        self.expiry.checked_ms = now_ms;
        self.expiry.has_more_due = false;
        if self.is_active_expiry_on() && self.config.memory.expiry_cycle == ExpiryCycle::Ordered {
            self.run_expiry(now);
        } else if self.keyspace.active_expire
            && self.replication.is_replica()
            && !self.is_loading()
            && !self.clients.is_paused()
        {
            self.keyspace.expire_own_keys();
        }
    }

    /// Removes some expired keys `hz` times a second, whatever the cycle.
    pub(super) fn expire_cycle(&mut self, now: Now) {
        for index in self.databases() {
            for _ in 0..TTL_SAMPLES {
                let random = self.rng.bits();
                self.keyspace.sample_ttl(index, random);
            }
        }
        if !self.is_active_expiry_on() {
            return;
        }
        // With `ordered` this also removes index entries of deleted keys, even if no key is due.
        self.run_expiry(now);
    }

    /// Runs a slice of the configured cycle and measures its time for the statistics and the latency monitor.
    fn run_expiry(&mut self, now: Now) {
        debug_assert!(
            self.suspended_script.is_none() && !self.clients.is_paused(),
            "a key expires that a suspended script or a paused client must still find"
        );
        let begun = (self.stopwatch)();
        match self.config.memory.expiry_cycle {
            ExpiryCycle::Ordered => self.expire_ordered(begun),
            ExpiryCycle::Sampled => self.expire_sampled(begun),
        }
        let taken = (self.stopwatch)().saturating_sub(begun);
        self.observed.stats.expire_nanos += taken;
        self.observed
            .latency
            .note("expire-cycle", taken / 1000, now.unix_secs());
    }

    /// Tells the latency monitor how long it took to destroy the largest value of an expired or evicted key since
    /// the last cycle. While the monitor is off, nothing is measured.
    pub(super) fn report_slow_removals(&mut self, now: Now) {
        let latency = &mut self.observed.latency;
        let stopwatch = (latency.threshold_ms() > 0).then_some(self.stopwatch);
        let slowest = self.keyspace.time_removals(stopwatch);
        let seconds = now.unix_secs();
        latency.note("expire-del", slowest.expired_ns / 1000, seconds);
        latency.note("eviction-del", slowest.evicted_ns / 1000, seconds);
    }

    /// Whether expired keys are removed actively. Not on a replica: its primary sends a DEL for each.
    fn is_active_expiry_on(&self) -> bool {
        self.keyspace.active_expire && !self.is_loading() && !self.keyspace.keeps_expired
    }

    fn databases(&self) -> impl Iterator<Item = DbIndex> + Clone + use<> {
        let count = u32::try_from(self.keyspace.count()).unwrap_or(u32::MAX);
        (0..count).map(DbIndex)
    }

    fn expire_ordered(&mut self, begun: u64) {
        let ends = begun + self.slice_budget_ns(begun);
        let mut batches = BATCHES_MAX * self.effort();
        let count = self.keyspace.count();
        let first = self.expiry.from % count.max(1);
        'slice: for index in self.databases().cycle().skip(first).take(count) {
            loop {
                let mut steps = STEPS_PER_KEY * BATCH_KEYS;
                self.keyspace.expire_due(index, &mut steps);
                self.keyspace.expire_elements(index, &mut steps);
                if steps > 0 {
                    break;
                }
                batches -= 1;
                self.expiry.ended = (self.stopwatch)();
                if batches == 0 || self.expiry.ended >= ends {
                    // Begin with the next database next time, so that this one does not starve the others.
                    self.expiry.from = index.index() + 1;
                    self.expiry.has_more_due = self.is_any_due();
                    break 'slice;
                }
            }
        }
        self.observed.stats.expire_cut_short += u64::from(self.expiry.has_more_due);
    }

    fn effort(&self) -> u32 {
        self.config.memory.active_expire_effort.clamp(1, 10)
    }

    fn is_any_due(&self) -> bool {
        let mut databases = self.databases();
        databases.any(|index| self.keyspace.may_be_due(index))
    }

    /// How long a slice may take that begins at `begun`, in nanoseconds.
    fn slice_budget_ns(&self, begun: u64) -> u64 {
        if !self.is_any_due() {
            return 0;
        }
        let effort = u64::from(self.effort());
        let more = u64::try_from(self.keyspace.overdue().keys / SHARE_KEYS).unwrap_or(u64::MAX);
        let percent = SHARE_PERCENT.saturating_add(more).min(SHARE_PERCENT_MAX);
        let since_ns = begun.saturating_sub(self.expiry.ended);
        let share_ns = since_ns.saturating_mul(percent) / 100;
        debug_assert!(effort > 0, "no key would ever expire");
        share_ns.clamp(SLICE_NS_MIN, SLICE_NS_MAX) * effort
    }

    fn expire_sampled(&mut self, begun: u64) {
        let effort = u64::from(self.effort()) - 1;
        let percent = SAMPLING_PERCENT + EFFORT_PERCENT * effort;
        let period_ns = cron::period(&self.config).0 * 1000;
        let budget_ns = period_ns * percent / 100;
        // The keys get the other half of the time.
        self.expire_elements_in_order(begun + budget_ns / 2);
        let ends = begun + budget_ns;
        let count = self.keyspace.count();
        let first = self.expiry.from % count.max(1);
        let (mut looked, mut stale) = (0, 0);
        for index in self.databases().cycle().skip(first).take(count) {
            loop {
                let drawn = self.draw_keys(index);
                (looked, stale) = (looked + drawn.0, stale + drawn.1);
                if (self.stopwatch)() >= ends && drawn.1 > 0 {
                    self.observed.stats.expire_cut_short += 1;
                    self.expiry.from = index.index() + 1;
                    self.end_sampling(looked, stale);
                    return;
                }
                if drawn.1 * STALE_SHARE <= drawn.0 {
                    break;
                }
            }
        }
        self.end_sampling(looked, stale);
    }

    /// Removes expired elements of values until none is left, or the stopwatch shows `ends`. They have an order even
    /// if the keys are sampled.
    fn expire_elements_in_order(&mut self, ends: u64) {
        let count = self.keyspace.count();
        let first = self.expiry.from % count.max(1);
        for index in self.databases().cycle().skip(first).take(count) {
            loop {
                let mut steps = STEPS_PER_KEY * BATCH_KEYS * BATCHES_MAX;
                self.keyspace.expire_elements(index, &mut steps);
                if steps > 0 {
                    break;
                }
                if (self.stopwatch)() >= ends {
                    // Begin with the next database next time, so that this one does not starve the others.
                    self.expiry.from = index.index() + 1;
                    self.observed.stats.expire_cut_short += 1;
                    return;
                }
            }
        }
    }

    /// Checks some random keys of a database. Returns how many there were, and how many of them were due.
    fn draw_keys(&mut self, index: DbIndex) -> (u32, u32) {
        let (mut looked, mut stale) = (0, 0);
        while looked < DRAWN_KEYS {
            let random = self.rng.bits();
            match self.keyspace.expire_sampled(index, random) {
                Sampled::Nothing => break,
                Sampled::Alive => {}
                Sampled::Expired => stale += 1,
            }
            looked += 1;
        }
        debug_assert!(stale <= looked, "{stale} of {looked} keys were due");
        (looked, stale)
    }

    fn end_sampling(&mut self, looked: u32, stale: u32) {
        let share = if looked == 0 {
            0.0
        } else {
            f64::from(stale) / f64::from(looked)
        };
        let known = &mut self.observed.stats.expire_stale_share;
        *known = *known * 0.95 + share * 0.05;
    }
}
