//! Full and partial resyncs: what a new replica costs, and what a replica needs after it has missed some writes.
//!
//! REPLICAOF begins and ends the outage. The replica then sends PSYNC at once, with the same replication ID and offset
//! as after a broken connection, and no retry timer is part of the result.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_testkit::{Replicated, eventually};

use super::{PARALLEL, measure_in_steps};
use crate::benchmarks::common::{self, BYTES_OR_RANGE, CORES, KEYS, megabytes};
use crate::load::{Background, Client, Request, Requests, SET, wait_until};
use crate::measure::Process;
use crate::parameters::{Only, Parameter, Scenario, parameters};
use crate::record::row::Span;
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Trial};
use crate::server::replicas::{addr_of, offset};
use crate::server::{SYNC_TIMEOUT, await_idle};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "resync",
    title: "Full and partial resyncs",
    text: "A new replica gets a full resync. Then it is disconnected, misses a part of the replication stream, and \
        reconnects. A proxy counts the bytes that the primary sends until the replica has caught up.",
    examples: ["", "keys=1M missed=10M backlog=1M,4M,16M,64M"],
    params: parameters![
        KEYS,
        BYTES_OR_RANGE,
        MISSED_BYTES,
        BACKLOG_SIZE,
        RATE.unless(MISSED_BYTES, &["0"]),
        BANDWIDTH.unless(MISSED_BYTES, &["0"]),
        BUFFER,
        TIME_LIMIT.unless(MISSED_BYTES, &["0"]),
        PARALLEL,
        CORES,
    ],
    rounds: 5,
    measure: |round| measure_in_steps(round, first_resync, outage),
    directives: &[
        ("repl-diskless-sync-delay", Only::Never),
        ("repl-backlog-size", Only::Without(BACKLOG_SIZE.name)),
        ("client-output-buffer-limit", Only::Without(BUFFER.name)),
    ],
    ..Benchmark::DEFAULT
};

pub(crate) const MISSED_BYTES: Parameter<u32> = Parameter::new(
    "missed",
    "500k,20M",
    "bytes of writes that the replica misses; 0 measures only the first full resync",
)
.within(0.0, 4e9);
pub(crate) const BACKLOG_SIZE: Parameter<Option<u32>> =
    Parameter::new("backlog", "", "repl-backlog-size in bytes");
const RATE: Parameter<Option<u32>> =
    Parameter::new("rate", "", "SETs per second while the replica catches up");
const BANDWIDTH: Parameter<Option<u32>> = Parameter::new(
    "bandwidth",
    "",
    "bytes per second to the replica while it catches up",
);
const BUFFER: Parameter<Option<u32>> = Parameter::new(
    "buffer",
    "",
    "hard client-output-buffer-limit of replicas in bytes",
);
const TIME_LIMIT: Parameter<Duration> =
    Parameter::new("timeout", "60", "seconds that the replica gets to catch up").within(0.001, 1e5);

pub(crate) const SENT: Metric =
    Metric::lower_is_better("sent until the replica has caught up", Unit::Megabytes);
pub(crate) const FULL: Metric = Metric::detail("full resyncs", Unit::Number);
pub(crate) const PARTIAL: Metric = Metric::detail("partial resyncs", Unit::Number);
pub(crate) const MISSED: Metric = Metric::detail("missed", Unit::Megabytes);
pub(crate) const BACKLOG: Metric = Metric::detail("backlog", Unit::Megabytes);
pub(crate) const OVERFLOWS: Metric = Metric::detail("buffer overflows", Unit::Number);
pub(crate) const CATCH_UP: Metric = Metric::detail("catch-up", Unit::Seconds);
const FIRST_RESYNC: Metric = Metric::lower_is_better("first full resync", Unit::Seconds);

/// The texts of the spans in a row's episodes: how each attempt to resync went.
pub(crate) const WAS_PARTIAL: &str = "partial resync";
pub(crate) const WAS_FULL: &str = "full resync";
pub(crate) const WAS_ABORTED: &str = "aborted full resync";
pub(crate) const WAS_UNFINISHED: &str = "unfinished resync";

/// The counters of the primary in `INFO stats`, with the labels of their metrics.
const COUNTERS: [(&str, Metric); 3] = [
    ("sync_partial_ok", PARTIAL),
    ("sync_full", FULL),
    ("client_output_buffer_limit_disconnections", OVERFLOWS),
];

/// Fills a primary, and measures the full resync of a new replica. Returns both, and SETs of their keys.
fn first_resync(trial: Trial<'_>, row: &mut Row) -> Result<(Replicated, Requests)> {
    let scenario = trial.scenario;
    let keys = scenario.get(KEYS);
    let mut group = Replicated {
        primary: trial.testbed.primary(trial.system)?,
        replicas: trial.testbed.replicas(trial.system, 1)?,
    };
    let mut primary = common::fill_strings(trial, &group.primary, keys)?;
    if let Some(backlog) = scenario.get(BACKLOG_SIZE) {
        primary.configure("repl-backlog-size", &backlog.to_string())?;
    }

    group.replicas[0].restart()?;
    let mut replica = Client::connect(&group.replicas[0])?;
    if let Some(buffer) = scenario.get(BUFFER) {
        let limit = format!("replica {buffer} 0 0");
        primary.configure("client-output-buffer-limit", &limit)?;
        // A replica of Redis 8 buffers changes too, up to its own limit.
        replica.configure("client-output-buffer-limit", &limit)?;
    }

    let resync = || {
        let begin = Instant::now();
        replica.follow(group.primary.public_address())?;
        wait_until(SYNC_TIMEOUT, "the replica has no link", || {
            replica.has_primary()
        })?;
        let seconds = begin.elapsed().as_secs_f64();
        replica.ensure_keys(keys)?;
        let idle = await_idle(&mut primary).and_then(|_| await_idle(&mut replica));
        idle.context("after the full resync")?;
        Ok(seconds)
    };
    let watched = || Process::of(&group.replicas[0])?.usage_during(resync);
    let ((seconds, replica_usage), primary_usage) =
        Process::of(&group.primary)?.usage_during(watched)?;

    row.put(FIRST_RESYNC, seconds);
    for (role, usage) in [("primary", primary_usage), ("replica", replica_usage)] {
        let name = format!("CPU time of the {role} in the first full resync");
        row.put(Metric::lower_is_better(name, Unit::Seconds), usage.cpu);
    }
    Ok((group, common::sets(trial, keys)?))
}

/// Lets the replica miss writes, and measures what it needs to catch up.
fn outage(prepared: (Replicated, Requests), row: &mut Row) -> Result<()> {
    let (group, sets) = prepared;
    let scenario = row.scenario.clone();
    if scenario.get(MISSED_BYTES) == 0 {
        return Ok(());
    }
    let addr = group.primary.public_address();
    let mut primary = Client::connect(&group.primary)?;
    let mut replica = Client::connect(&group.replicas[0])?;
    let broken = Proxy::to(addr.port())?;
    broken.refuse(true);
    replica.follow(addr_of(&broken))?;
    eventually(group.nodes(), || {
        let online = group.primary.info()?.online_replicas().count();
        ensure!(online == 0, "the replica is still online");
        Ok(())
    })?;
    let from = offset(&mut primary)?;
    write_missed(&scenario, &mut primary)?;
    let missed = offset(&mut primary)?.saturating_sub(from);
    let backlog = primary.info("replication")?.integer("repl_backlog_size");
    let before = primary.info("stats")?;

    let link = Proxy::to(addr.port())?;

    let conditions = ProxyConditions {
        bytes_per_second: scenario.get(BANDWIDTH).map(u64::from),
        ..ProxyConditions::default()
    };
    link.set(Direction::FromServer, conditions);
    let writer = match scenario.get(RATE) {
        None => None,
        Some(rate) => Some(Background::of_one_writer(rate).send_to(addr, sets)?),
    };
    let begin = Instant::now();
    replica.follow(addr_of(&link))?;
    let full_before = before.integer("sync_full")?;
    let attempts = catch_up(&scenario, &mut primary, &mut replica, full_before)?;
    let seconds = begin.elapsed().as_secs_f64();
    row.put(SENT, megabytes(link.carried_by_all(Direction::FromServer)));
    let after = primary.info("stats")?;
    if let Some(writer) = writer {
        writer.finish()?.counts.ensure_accepted()?;
    }

    for (field, metric) in COUNTERS {
        let both = after.integer(field).ok().zip(before.integer(field).ok());
        row.put(
            metric,
            both.map(|(now, then)| now.saturating_sub(then) as f64),
        );
    }
    row.put(MISSED, megabytes(missed));
    row.put(BACKLOG, backlog.ok().map(megabytes));
    row.put(CATCH_UP, seconds);
    row.episodes.push(attempts.spans());
    if !attempts.has_caught_up {
        let timeout = scenario.text(TIME_LIMIT);
        row.invalidate(format!(
            "the replica has not caught up after {timeout} s: bytes, resyncs and time are lower bounds"
        ));
    }
    Ok(())
}

/// Overwrites keys until the replication stream has grown by the parameter `missed`.
fn write_missed(scenario: &Scenario, primary: &mut Client) -> Result<()> {
    let set = Request::parse(SET, scenario.get(BYTES_OR_RANGE))?;
    let keys = scenario.get(KEYS);

    // The sizes of the values may vary, so each SET is measured.
    let mut missing = scenario.get(MISSED_BYTES) as usize;
    let mut count = 0;
    let mut one = Vec::new();
    while missing > 0 {
        one.clear();
        set.write_numbered(count % keys, &mut one);
        missing = missing.saturating_sub(one.len());
        count += 1;
    }
    primary.send_each(count, |number, out| set.write_numbered(number % keys, out))
}

/// The attempts of a replica to catch up. Times are milliseconds since it was told to reconnect.
#[derive(Debug, Default)]
struct Attempts {
    /// When each full resync began.
    full_resyncs: Vec<f64>,
    end: f64,
    has_caught_up: bool,
}

impl Attempts {
    /// One span for each attempt. A full resync was aborted if another one follows it.
    fn spans(&self) -> Vec<Span> {
        let span = |text: &str, from, to| Span {
            lane: "replica".to_owned(),
            text: text.to_owned(),
            from,
            to,
        };
        let pairs = self.full_resyncs.windows(2);
        let mut spans = Vec::from_iter(pairs.map(|pair| span(WAS_ABORTED, pair[0], pair[1])));

        let last_full = self.full_resyncs.last().copied();
        let text = match last_full {
            _ if !self.has_caught_up => WAS_UNFINISHED,
            Some(_) => WAS_FULL,
            None => WAS_PARTIAL,
        };
        spans.push(span(text, last_full.unwrap_or(0.0), self.end));
        spans
    }
}

/// Waits until the replica has applied all that the primary had when the link came up, or until the parameter `timeout`
/// has passed. A link that is up is not enough: a replica in a resync loop loads one snapshot after the other.
/// `full_before` is the primary's count of full resyncs before the replica reconnected.
fn catch_up(
    scenario: &Scenario,
    primary: &mut Client,
    replica: &mut Client,
    full_before: u64,
) -> Result<Attempts> {
    let timeout = scenario.get(TIME_LIMIT);
    let begin = Instant::now();
    let mut target = None;
    let mut attempts = Attempts::default();
    wait_until(timeout + SYNC_TIMEOUT, "the replica is behind", || {
        target = if replica.has_primary()? {
            Some(target.map_or_else(|| offset(primary), Ok)?)
        } else {
            None
        };
        if let Some(target) = target {
            attempts.has_caught_up = offset(replica)? >= target;
        }

        let full = primary.info("stats")?.integer("sync_full")?;
        let begun = usize::try_from(full.saturating_sub(full_before))?;
        attempts.end = 1e3 * begin.elapsed().as_secs_f64();
        attempts.full_resyncs.resize(begun, attempts.end);
        Ok(attempts.has_caught_up || begin.elapsed() > timeout)
    })?;
    Ok(attempts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_attempt_is_a_span_that_says_how_it_ended() {
        let texts = |full_resyncs: &[f64], has_caught_up| {
            let attempts = Attempts {
                full_resyncs: full_resyncs.to_vec(),
                end: 9.0,
                has_caught_up,
            };
            Vec::from_iter(attempts.spans().into_iter().map(|span| span.text))
        };
        assert_eq!(texts(&[], true), [WAS_PARTIAL]);
        assert_eq!(texts(&[1.0, 2.0], true), [WAS_ABORTED, WAS_FULL]);
        assert_eq!(texts(&[1.0, 2.0], false), [WAS_ABORTED, WAS_UNFINISHED]);
    }
}
