//! Measures one server while its keys expire.
//!
//! One connection sends GETs of a key without a TTL, one after the other, from shortly
//! before the first expire time until the keys and their memory are gone. From time to time a DBSIZE
//! is sent together with a GET, on another connection. INFO memory is requested only between two
//! GETs, and only after all keys are gone.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use dovetail_testkit::Value;

use super::probes::{Probe, Probes};
use super::schedule::{Clock, Schedule};
use super::{FIELDS, SECONDS};
use crate::benchmarks::common::KEYS;
use crate::load::{Client, ReplyCounts};
use crate::measure::{IntervalLog, Process, ThreadClock, ThreadTimes};
use crate::parameters::Scenario;
use crate::record::{Metric, Row, Unit};

/// The key that the measured GETs read. It has no TTL.
pub(super) const PERMANENT_KEY: &str = "stays:0000000000";
const GET: &[u8] = b"*2\r\n$3\r\nGET\r\n$16\r\nstays:0000000000\r\n";
const DBSIZE: &[u8] = b"*1\r\n$6\r\nDBSIZE\r\n";

pub(crate) const STALL: Metric =
    Metric::lower_is_better("max stall in server CPU time during expiry", Unit::Millis);
pub(crate) const PREEMPTED: Metric = Metric::detail("server preempted in that stall", Unit::Millis)
    .labeled("server preempted in that stall, ms");
pub(crate) const DELETED: Metric =
    Metric::lower_is_better("time to delete all expired keys", Unit::Seconds);
pub(crate) const STALE: Metric =
    Metric::detail("max stale keys", Unit::Thousands).labeled("max stale keys, k");
const CPU_P999: Metric = Metric::detail("CPU p99.9", Unit::Micros);
const BASELINE_P999: Metric = Metric::detail("baseline p99.9", Unit::Micros);
const MOST_DELETED: Metric = Metric::detail("99% deleted", Unit::Seconds);
const MEMORY_FREED: Metric = Metric::detail("memory freed", Unit::Seconds);
const CPU_PER_KEY: Metric = Metric::detail("CPU time per key", Unit::Micros).labeled("CPU us/key");
const NOT_DELETED: Metric = Metric::highest("not deleted", Unit::Number);
/// The quantities of the figure over time, and its mark.
pub(super) const LEFT: &str = "keys left";
const FIRST_EXPIRY: &str = "first expire time";

/// The time between two DBSIZE commands, and between two INFO commands, in seconds.
const KEYS_EVERY_S: f64 = 0.01;
const MEMORY_EVERY_S: f64 = 0.05;

/// How long to wait for the last key after the last expire time: a fixed time, and an additional time
/// per key, in seconds.
const EXPIRY_TIMEOUT_S: f64 = 20.0;
const EXPIRY_TIMEOUT_PER_KEY_S: f64 = 6e-6;

/// How long to wait for the memory after the last key is gone, as a multiple of the parameter `seconds`.
const MEMORY_TIMEOUT_TIMES: f64 = 10.0;

/// The benchmark reports that most keys are gone once at most this share of them is left.
const KEYS_LEFT: f64 = 0.01;

/// The length of an interval, until there are too many.
const INTERVAL: Duration = Duration::from_millis(10);
const MOST_INTERVALS: usize = 400;

/// A row gets a warning if the load generator had to wait for a core during more than this share of the GETs.
const DISTURBED: f64 = 0.02;

/// Sends GETs and records their results. Times are in seconds since the first expire time.
#[derive(Debug)]
pub(super) struct Watch {
    process: Process,
    /// The clocks of the server's busiest thread and of this thread, and their last readings.
    clocks: [ThreadClock; 2],
    last: [ThreadTimes; 2],
    prober: Client,
    monitor: Client,
    clock: Clock,
    schedule: Schedule,
    /// How long GETs are measured before the first expire time, and after the last key is gone.
    margin_s: f64,
    /// The number of keys or hash fields that expire, and the number of such items per key.
    items: f64,
    items_per_key: f64,
    /// When DBSIZE was sent last.
    asked: f64,
    /// The number of remaining keys or hash fields over time.
    left: Vec<(f64, f64)>,
    /// The GETs over time, and when that log begins.
    log: IntervalLog,
    start_s: f64,
}

impl Watch {
    /// Prepares the measurement, without sending any GET yet.
    pub(super) fn new(
        scenario: &Scenario,
        process: Process,
        prober: Client,
        monitor: Client,
        schedule: Schedule,
        clock: Clock,
    ) -> Result<Self> {
        let margin_s = scenario.get(SECONDS).as_secs_f64();
        let begin = Instant::now();
        Ok(Self {
            process,
            clocks: [process.busiest_thread()?, ThreadClock::of_this_thread()?],
            last: Default::default(),
            prober,
            monitor,
            clock,
            schedule,
            margin_s,
            items: f64::from(scenario.get(KEYS)),
            items_per_key: scenario.get(FIELDS).map_or(1.0, f64::from),
            asked: f64::NEG_INFINITY,
            left: Vec::new(),
            log: IntervalLog::new(begin, INTERVAL, MOST_INTERVALS),
            start_s: clock.at(begin),
        })
    }

    /// Measures until the keys are gone and `used_memory` has fallen to `when_free`, and adds the results to the row.
    pub(super) fn until_all_are_gone(
        mut self,
        when_free: Option<f64>,
        row: &mut Row,
    ) -> Result<()> {
        let process = self.process;
        let spread_s = self.schedule.spread_ms as f64 / 1e3;

        // Until the first key expires, the GETs give a baseline.
        let (before, baseline) = process.usage_during(|| {
            let mut probes = Probes::new(self.read_clocks()?);
            while self.clock.at(Instant::now()) < 0.0 {
                self.send_get(&mut probes)?;
            }
            Ok(probes.finished_at(self.read_clocks()?))
        })?;

        let mut most_gone = None;
        let mut left = self.items;
        let mut overdue = 0.0_f64;
        let mut time = 0.0;
        let timeout = spread_s + EXPIRY_TIMEOUT_S + EXPIRY_TIMEOUT_PER_KEY_S * self.items;
        let (during, used) = process.usage_during(|| {
            let mut probes = Probes::new(self.read_clocks()?);
            while left > 0.0 && time <= timeout {
                if let Some(counted) = self.send_get(&mut probes)? {
                    (time, left) = counted;
                    overdue = overdue.max(left - self.schedule.alive(time) * self.items);
                    most_gone = most_gone.or((left <= KEYS_LEFT * self.items).then_some(time));
                }
            }
            Ok(probes.finished_at(self.read_clocks()?))
        })?;

        let mut after = Probes::new(self.read_clocks()?);
        let freed_at = self.watch_memory(&mut after, when_free)?;

        let since_last = |time: f64| (time - spread_s).max(0.0);
        let cpu = during.cpu.percentiles();
        let mut wall = during.wall.percentiles();
        row.put(STALL, cpu.max.max(after.cpu.percentiles().max) / 1e3);
        let all_gone = (left == 0.0).then(|| since_last(time));
        row.put(DELETED, all_gone);
        row.put(PREEMPTED, 1e3 * during.longest.1.as_secs_f64());
        row.put(CPU_P999, cpu.p999);
        wall.max = wall.max.max(after.wall.percentiles().max);
        row.latency_details(wall);
        row.put(BASELINE_P999, before.wall.percentiles().p999);
        row.put(MOST_DELETED, most_gone.map(since_last));
        row.put(MEMORY_FREED, freed_at.map(since_last));
        row.put(STALE, overdue / 1e3);

        // Subtract what the GETs cost, as measured in the baseline.
        let get_cpu = baseline.cpu * during.count as f64 / before.count as f64;
        let expiry_cpu = (used.cpu - get_cpu).max(0.0);
        row.put(CPU_PER_KEY, 1e6 * expiry_cpu / self.items);
        row.put(NOT_DELETED, (left > 0.0).then_some(left));
        if during.disturbed as f64 > DISTURBED * during.count as f64 {
            row.note("the load generator was preempted");
        }

        let course = self
            .log
            .finish(Instant::now(), &[(self.clock.first, FIRST_EXPIRY)]);
        let mut course = course.starting_at(self.start_s);
        for interval in &mut course.intervals {
            let known = self
                .left
                .partition_point(|&(second, _)| second <= interval.end_second);
            interval.put(
                LEFT,
                self.left[..known]
                    .last()
                    .map_or(self.items, |latest| latest.1),
            );
        }
        row.over_time.push(course);
        Ok(())
    }

    /// Reads both clocks, so that earlier CPU time is not attributed to the next GET. Returns the CPU time of the
    /// server.
    fn read_clocks(&mut self) -> Result<u64> {
        self.last = [self.clocks[0].times()?, self.clocks[1].times()?];
        Ok(self.last[0].run_ns)
    }

    /// Sends GETs until the memory is free, and at least for `margin_s`; later GETs are not added to `probes`.
    /// Returns the time at which the memory was free.
    fn watch_memory(&mut self, probes: &mut Probes, when_free: Option<f64>) -> Result<Option<f64>> {
        let begin = self.clock.at(Instant::now());
        let mut asked = f64::NEG_INFINITY;
        let mut freed_at = None;
        // Later GETs are recorded separately: a server that is measured for longer must not get worse results.
        let mut beyond = Probes::new(0);

        loop {
            let at = self.clock.at(Instant::now());
            let is_over = at - begin > MEMORY_TIMEOUT_TIMES * self.margin_s
                || freed_at.is_some()
                || when_free.is_none();
            let probes = match at - begin > self.margin_s {
                true if is_over => return Ok(freed_at),
                true => &mut beyond,
                false => &mut *probes,
            };

            if freed_at.is_none() && at - asked >= MEMORY_EVERY_S {
                asked = at;
                let both = self.monitor.used_memory()?.zip(when_free);
                let is_free = both.is_some_and(|(used, enough)| used as f64 <= enough);
                freed_at = is_free.then_some(at);
                // The CPU time of INFO must not be attributed to a GET.
                probes.attribute_cpu(self.read_clocks()?);
            }

            self.send_get(probes)?;
        }
    }

    /// Sends one GET, and a DBSIZE if one is due. In that case, returns the time of its reply and an upper bound of
    /// the remaining keys or fields.
    fn send_get(&mut self, probes: &mut Probes) -> Result<Option<(f64, f64)>> {
        let sent = Instant::now();
        let sends_dbsize = self.clock.at(sent) - self.asked >= KEYS_EVERY_S;
        if sends_dbsize {
            self.monitor.send_requests(DBSIZE)?;
        }

        let mut counts = ReplyCounts::default();
        self.prober.send_requests(GET)?;
        self.prober.count_replies(1, &mut counts)?;
        let answered = Instant::now();
        counts.ensure_accepted()?;
        ensure!(counts.nils == 0, "the key without a TTL is gone");

        let earlier = self.last;
        let probe = Probe {
            wall: answered - sent,
            cpu_ns: self.read_clocks()?,
            server_wait_ns: self.last[0].since(earlier[0]).wait_ns,
            generator_wait_ns: self.last[1].since(earlier[1]).wait_ns,
        };
        let at = self.clock.at(answered);
        self.log
            .note(answered, probe.wall, 1, &ReplyCounts::default());
        probes.add(probe);

        if !sends_dbsize {
            return Ok(None);
        }
        let Value::Integer(keys) = self.monitor.answer()? else {
            bail!("the server did not reply to DBSIZE with a number");
        };
        self.asked = self.clock.at(sent);
        // One key has no TTL: the one that the GETs read.
        let left = (keys - 1) as f64 * self.items_per_key;
        self.left.push((at, left));
        Ok(Some((at, left)))
    }
}
