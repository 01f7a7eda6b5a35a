//! Records what clients see while a primary fails, and lets a checker judge it: the CAP theorem, measured.
//!
//! The replicas and the sentinels reach the first primary through a proxy, which can cut it off. Clients reach all
//! servers directly, so both sides of the cut have some.
//!
//! Sentinel does not manage a linearizable shard. There, the benchmark promotes a replica itself, as an operator would.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use dovetail_history::{
    Anomaly, Clients, Generator, Habits, History, Record, Verdict, Violation, Workload,
};
use dovetail_testkit::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_testkit::{Node, Replicated};

use super::sentinels::{self, DOWN_AFTER, SENTINELS};
use super::{PARALLEL, measure_in_steps};
use crate::benchmarks::common::{CORES, SECONDS};
use crate::measure::Latencies;
use crate::parameters::{Millis, Only, Parameter, Scenario, parameters};
use crate::record::row::{Span, Timeline};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Trial};
use crate::server::ack::{self, ACK, REPLICAS};
use crate::server::replicas::{addr_of, await_writes, is_linearizable};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "consistency",
    title: "Consistency, latency and availability when a primary fails",
    text: "Clients of all three servers record their operations while the primary is cut off, killed or paused, and \
        a replica replaces it. The checker porcupine-rs then searches for an order in which a single server could have \
        given all replies (linearizability). A time line shows the operations for which there is none.",
    params: parameters![
        ACK.with_default("async,wait,quorum,lease,all"),
        FAULT,
        WORKLOAD,
        DELAY,
        DOWN_AFTER,
        SECONDS.with_default("5"),
        PARALLEL,
        CORES,
    ],
    rounds: 5,
    measure: |round| {
        ack::split_systems(round)?;
        measure_in_steps(round, start, measure)
    },
    directives: &[
        ack::MODE,
        ack::COPIES,
        ("repl-diskless-sync-delay", Only::Never),
        ("appendonly", Only::Never),
        ("replica-announce-port", Only::Never),
    ],
    ..Benchmark::DEFAULT
};

const FAULT: Parameter<&str> =
    Parameter::new("fault", "cut", "what happens to the primary for `seconds`")
        .one_of(|| vec![CUT, KILL, PAUSE]);
const WORKLOAD: Parameter<&str> = Parameter::new("workload", "mixed", "what the clients do")
    .one_of(|| {
        [MIXED]
            .into_iter()
            .chain(Workload::ALL.map(Workload::name))
            .collect()
    });
const DELAY: Parameter<Millis> = Parameter::new(
    "delay",
    "1",
    "one-way network delay of the first primary, in milliseconds",
)
.within(0.0, 100.0);

const SOME_WRITE: Metric = Metric::higher_is_better("some server takes writes", Unit::Percent)
    .labeled("some server takes writes, % of the fault");
const CUT_OFF_WRITES: Metric =
    Metric::higher_is_better("the cut-off primary takes writes", Unit::Percent)
        .labeled("the cut-off primary takes writes, % of the fault");
const CUT_OFF_READS: Metric =
    Metric::higher_is_better("the cut-off primary answers reads", Unit::Percent)
        .labeled("the cut-off primary answers reads, % of the fault");
const VIOLATIONS: Metric =
    Metric::lower_is_better("groups of keys that are not linearizable", Unit::Number);
const OPERATION_COUNT: Metric = Metric::total("operations", Unit::Number);
const WRITE_LATENCY: Metric =
    Metric::lower_is_better("p50 write latency before the fault", Unit::Millis);
const READ_LATENCY: Metric =
    Metric::lower_is_better("p50 read latency before the fault", Unit::Millis);

const CUT: &str = "cut";
const KILL: &str = "kill";
const PAUSE: &str = "pause";
const MIXED: &str = "mixed";

/// The time before the fault, in which the latencies are measured.
const CALM: Duration = Duration::from_secs(1);
/// The pause of a client after each operation.
const CLIENT_PAUSE: Duration = Duration::from_millis(2);
/// Availability is the share of periods of this many microseconds in which an operation succeeds.
const PERIOD: u64 = 100_000;
/// The time for the search in one group of keys.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// The most operations in a time line.
const SPANS_MAX: usize = 8;

struct Shard {
    group: Replicated,
    uplink: Proxy,
    /// Empty for a linearizable shard.
    sentinels: Vec<Node>,
    /// Whether a write needs WAIT.
    waits: bool,
    seed: u64,
}

/// Starts a primary, its replicas and the sentinels. They reach the primary through a proxy, which
/// can delay or cut their connections.
fn start(trial: Trial<'_>, _: &mut Row) -> Result<Shard> {
    let system = &ack::configured(trial.system, REPLICAS)?.with_options(["--appendonly", "yes"]);
    let mut primary = trial.testbed.primary(system)?;
    let uplink = Proxy::with_delay(primary.port(), trial.get(DELAY))?;
    primary.set_public_address(addr_of(&uplink));

    // As a replica, it must have the address by which the sentinels know it.
    let port = uplink.port().to_string();
    primary.run(&format!("CONFIG SET replica-announce-port {port}"))?;
    primary.set_option("replica-announce-port", &port);

    let group = Replicated::of(primary, trial.testbed.replicas(system, REPLICAS)?)?;
    await_writes(&group)?;
    let sentinels = if is_linearizable(&group.primary)? {
        Vec::new()
    } else {
        sentinels::start(trial, &group, SENTINELS)?.nodes
    };
    Ok(Shard {
        group,
        uplink,
        sentinels,
        waits: ack::waits(system),
        seed: trial.seed,
    })
}

impl Shard {
    /// Returns the history, and the time of the fault in it. The first primary is server 0.
    fn record(self, scenario: &Scenario) -> Result<(History, Range<u64>)> {
        let direct = |node: &Node| (Ipv4Addr::LOCALHOST, node.port()).into();
        let addrs: Vec<_> = self.group.nodes().map(direct).collect();
        let Replicated {
            mut primary,
            replicas,
        } = self.group;

        let mut all = Workload::ALL.into_iter();
        let chosen = all.find(|workload| workload.name() == scenario.get(WORKLOAD));
        let workloads = chosen.map_or(Workload::ALL, |workload| [workload; Workload::ALL.len()]);
        let habits = Habits {
            pause: CLIENT_PAUSE,
            waits: self.waits,
        };
        let clients = Clients::start(&addrs, Generator::new(self.seed, &workloads), habits);
        thread::sleep(CALM);

        let silence = |silent| {
            let conditions = ProxyConditions {
                silent,
                ..ProxyConditions::default()
            };
            self.uplink.set(Direction::FromServer, conditions);
            self.uplink.set(Direction::ToServer, conditions);
        };
        let fault = scenario.get(FAULT);
        match fault {
            CUT => silence(true),
            PAUSE => primary.pause()?,
            _ => primary.send_kill()?,
        }

        let begin = clients.now();
        let length = scenario.get(SECONDS);
        let down_after = Duration::from_millis(scenario.get(DOWN_AFTER).into());
        let promotes = self.sentinels.is_empty() && down_after < length;
        let end = Instant::now() + length;
        if promotes {
            thread::sleep(down_after);
            promote_first(&replicas)?;
        }
        thread::sleep(end.saturating_duration_since(Instant::now()));
        let during = begin..clients.now();

        match fault {
            CUT => silence(false),
            PAUSE => primary.resume()?,
            _ => primary.restart()?,
        }
        if promotes {
            primary.follow(replicas[0].public_address())?;
        }

        // Sentinel waits for four of these periods before it makes a replica of the old primary.
        for sentinel in &self.sentinels {
            sentinel
                .client()?
                .say("SENTINEL DEBUG PUBLISH-PERIOD 200 INFO-PERIOD 500")?;
        }
        let history = clients.finish(1);
        primary.server_mut()?.assert_alive()?;
        Ok((history?, during))
    }
}

/// Makes the first of `replicas` the primary of the others.
fn promote_first(replicas: &[Node]) -> Result<()> {
    let successor = &replicas[0];
    successor.run("REPLICAOF NO ONE")?;
    for replica in &replicas[1..] {
        replica.follow(successor.public_address())?;
    }
    Ok(())
}

/// Records a history with a fault, and reports its anomalies, latencies and availability.
fn measure(shard: Shard, row: &mut Row) -> Result<()> {
    let (history, during) = shard.record(&row.scenario)?;
    let records = history.records();
    let violations = match history.check(CHECK_TIMEOUT) {
        Verdict::Linearizable => Vec::new(),
        Verdict::Refused(violations) => violations,
        Verdict::Undecided(_) => {
            row.invalidate("the checker has not reached a verdict in time");
            Vec::new()
        }
    };

    let groups = |only: Option<Anomaly>| {
        let counted = violations
            .iter()
            .filter(|violation| only.is_none_or(|only| only == violation.anomaly));
        counted.map(|violation| violation.groups).sum::<usize>() as f64
    };
    row.put(VIOLATIONS, groups(None));
    for anomaly in Anomaly::ALL {
        row.put(
            Metric::total(anomaly.to_string(), Unit::Number),
            groups(Some(anomaly)),
        );
    }
    row.put(OPERATION_COUNT, records.len() as f64);
    for violation in &violations {
        row.draw_timeline(timeline(violation, during.start));
    }

    let reads = || {
        records
            .iter()
            .filter(|record| record.operation.is_read() && record.has_only_read())
    };
    let writes = || records.iter().filter(|record| record.has_written());
    row.put(WRITE_LATENCY, p50_ms(writes(), during.start));
    row.put(READ_LATENCY, p50_ms(reads(), during.start));
    row.put(SOME_WRITE, availability(writes(), &during));

    if row.scenario.get(FAULT) == CUT {
        let is_cut_off = |record: &&Record| record.server == 0;
        row.put(
            CUT_OFF_WRITES,
            availability(writes().filter(is_cut_off), &during),
        );
        row.put(
            CUT_OFF_READS,
            availability(reads().filter(is_cut_off), &during),
        );
    }
    Ok(())
}

fn p50_ms<'a>(records: impl Iterator<Item = &'a Record>, before: u64) -> f64 {
    let mut latencies = Latencies::default();
    for record in records {
        if let Some(end) = record.completed.filter(|&end| end < before) {
            latencies.record(Duration::from_micros(end - record.invoked), 1);
        }
    }
    latencies.percentiles().p50 / 1e3
}

/// The percentage of the periods of the fault in which one of these operations has ended.
fn availability<'a>(records: impl Iterator<Item = &'a Record>, during: &Range<u64>) -> f64 {
    let periods = (during.end - during.start) / PERIOD;
    let ends = records
        .filter(|record| record.invoked >= during.start)
        .filter_map(|record| record.completed);
    let served: BTreeSet<u64> = ends.map(|end| (end - during.start) / PERIOD).collect();
    100.0 * served.range(..periods).count() as f64 / periods as f64
}

/// The last operations up to a violation, with times in milliseconds since `fault`.
fn timeline(violation: &Violation, fault: u64) -> Timeline {
    let millis = |micros: u64| (micros as f64 - fault as f64) / 1e3;
    let span = |record: &Record| Span {
        lane: match record.server {
            0 => format!("client {}, old primary", record.client),
            _ => format!("client {}, new primary", record.client),
        },
        text: format!("{} \u{2192} {}", record.operation, record.outcome),
        from: millis(record.invoked),
        to: millis(record.completed.unwrap_or(record.invoked)),
    };

    let omitted = (violation.context.len() + 1).saturating_sub(SPANS_MAX);
    let records = violation.context[omitted..]
        .iter()
        .chain([&violation.culprit]);
    Timeline {
        title: violation.anomaly.to_string(),
        omitted,
        spans: records.map(span).collect(),
    }
}

#[cfg(test)]
mod tests {
    use dovetail_history::{Action, Operation, Outcome};

    use super::*;

    #[test]
    fn availability_counts_periods_and_only_what_began_during_the_fault() {
        let mut history = History::default();
        for (from, to) in [(900, 1010), (1110, 1120), (1130, 1140), (1390, 1410)] {
            let id = history.invoke(0, 0, Operation::single(0, 0, Action::Incr), from * 1000);
            history.complete(id, Outcome::Ok(Vec::new()), to * 1000);
        }
        assert_eq!(
            availability(history.records().iter(), &(1_000_000..1_400_000)),
            25.0
        );
    }
}
