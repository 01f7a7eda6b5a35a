//! Records what clients see while a primary fails, and lets a checker judge it: the CAP theorem, measured.
//!
//! The replicas and the sentinels reach the first primary through a proxy, which can cut it off. Clients reach all
//! servers directly, so both sides of the cut have some.
//!
//! Sentinel manages neither a linearizable shard nor the followers of an outside link. There, the benchmark promotes a
//! replica itself, as an operator would. A link makes its own connections, so it gets no proxy.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dovetail_history::{
    Anomaly, Clients, Generator, Habits, History, Record, Verdict, Violation, Workload,
};
use dovetail_testkit::process::TempDir;
use dovetail_testkit::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_testkit::{Node, Replicated};

use super::modes::TIMEOUT;
use super::sentinels::{self, DOWN_AFTER, SENTINELS, down_after};
use super::{PARALLEL, measure_in_steps};
use crate::benchmarks::common::{CORES, SECONDS};
use crate::load::wait_until;
use crate::measure::Latencies;
use crate::parameters::{
    Millis, Only, Parameter, Parameters, Scenario, Value, Values, choice, number, parameters,
    values_of,
};
use crate::record::row::{Span, Timeline};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Trial};
use crate::server::ack::{self, ACK, REPLICAS};
use crate::server::followers;
use crate::server::replicas::{UNDELAYED, addr_of, await_writes, is_linearizable};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "consistency",
    title: "Consistency, latency and availability when a primary fails",
    text: "Clients of all three servers record their operations while the primary is cut off, killed or paused, and \
        a replica replaces it. The checker porcupine-rs then searches for an order in which a single server could have \
        given all replies (linearizability). A time line shows the operations for which there is none.",
    examples: ["", "ack=async,quorum --rounds 1"],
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
    need,
    ..Benchmark::DEFAULT
};

const FAULT: Parameter<Fault> =
    Parameter::new("fault", "cut", "what happens to the primary for `seconds`");
const WORKLOAD: Parameter<Mix> = Parameter::new("workload", "mixed", "what the clients do");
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

choice! {
    /// A cut of the primary's connections to the other servers, SIGKILL or SIGSTOP.
    enum Fault {
        Cut = "cut",
        Kill = "kill",
        Pause = "pause",
    }
}

/// All workloads together, or one of them.
#[derive(Clone, Copy)]
enum Mix {
    All,
    Only(Workload),
}

impl Value for Mix {
    type Read<'a> = Self;
    const VALUES: Values =
        Values::OneOf(|| [&["mixed"], &Workload::ALL.map(Workload::name)[..]].concat());

    fn parse(text: &str) -> Option<Self> {
        let one = Workload::ALL.into_iter().find(|one| one.name() == text);
        one.map(Self::Only)
            .or((text == "mixed").then_some(Self::All))
    }
}

/// The time before the fault, in which the latencies are measured.
const CALM: Duration = Duration::from_secs(1);
/// A link gets its fault only after so many acknowledged writes, because it can lose no others.
const WRITES_BEFORE_FAULT: usize = 50;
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
    transport: Transport,
    /// Whether a write needs WAIT.
    waits: bool,
    seed: u64,
}

/// How the changes reach the replicas.
enum Transport {
    Direct {
        uplink: Proxy,
        /// Empty for a linearizable shard.
        sentinels: Vec<Node>,
    },
    Link {
        _folder: TempDir,
    },
}

fn need(params: &Parameters, param: &str, value: &str) -> Option<String> {
    let mut acks = values_of(params, ACK.name).iter();
    let is_delay = param == DELAY.name && number(value) != Some(0.0);
    (is_delay && acks.any(|ack| ack::link_in(ack).is_some()))
        .then(|| "a run without links, whose own connections would bypass the delay".to_owned())
}

fn start(trial: Trial<'_>, row: &mut Row) -> Result<Shard> {
    let (group, transport) = match ack::link_and_mode(trial.system) {
        Some(_) => start_with_link(trial, row)?,
        None => start_direct(trial)?,
    };
    Ok(Shard {
        group,
        transport,
        waits: ack::waits(trial.system),
        seed: trial.seed,
    })
}

/// Starts a primary and its followers. They have no AOF, so only the link keeps their data.
fn start_with_link(trial: Trial<'_>, row: &mut Row) -> Result<(Replicated, Transport)> {
    ensure!(
        trial.get(FAULT) != Fault::Cut,
        "not supported: a link's own connections would bypass the cut. Use fault=kill or fault=pause"
    );
    ensure!(
        down_after(trial.scenario) < trial.get(SECONDS),
        "no follower would be promoted: lower `down-after`, or raise `seconds`"
    );
    if !trial.get(DELAY).is_zero() {
        row.note(UNDELAYED);
    }

    let (group, folder) = followers::start_for_failover(trial.system, trial.testbed, row)?;
    Ok((group, Transport::Link { _folder: folder }))
}

/// Starts a primary, its replicas and the sentinels. They reach the primary through a proxy, which
/// can delay or cut their connections.
fn start_direct(trial: Trial<'_>) -> Result<(Replicated, Transport)> {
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
    Ok((group, Transport::Direct { uplink, sentinels }))
}

impl Transport {
    fn sentinels(&self) -> &[Node] {
        match self {
            Self::Direct { sentinels, .. } => sentinels,
            Self::Link { .. } => &[],
        }
    }

    /// Begins or ends a cut.
    fn silence(&self, silent: bool) {
        let conditions = ProxyConditions {
            silent,
            ..ProxyConditions::default()
        };
        if let Self::Direct { uplink, .. } = self {
            uplink.set(Direction::FromServer, conditions);
            uplink.set(Direction::ToServer, conditions);
        }
    }

    /// Makes one of `replicas` the primary of the others. Returns the command with which a server follows it.
    fn promote(&self, replicas: &[Node]) -> Result<String> {
        if let Self::Link { .. } = self {
            followers::promote(replicas)?;
            return Ok(followers::replicaof());
        }

        let successor = replicas[0].public_address();
        let replicaof = format!("REPLICAOF {} {}", successor.ip(), successor.port());
        replicas[0].run("REPLICAOF NO ONE")?;
        for replica in &replicas[1..] {
            replica.run(&replicaof)?;
        }
        Ok(replicaof)
    }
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

        let workloads = match scenario.get(WORKLOAD) {
            Mix::All => Workload::ALL,
            Mix::Only(workload) => [workload; _],
        };
        let habits = Habits {
            pause: CLIENT_PAUSE,
            waits: self.waits,
        };
        let clients = Clients::start(&addrs, Generator::new(self.seed, &workloads), habits);
        thread::sleep(CALM);

        let has_link = matches!(self.transport, Transport::Link { .. });
        if has_link {
            wait_until(TIMEOUT, "too few writes are acknowledged", || {
                Ok(clients.writes_since(0) >= WRITES_BEFORE_FAULT)
            })?;
        }

        let fault = scenario.get(FAULT);
        match fault {
            Fault::Cut => self.transport.silence(true),
            Fault::Pause => primary.pause()?,
            // Until the process has ended, a write that it has begun can still reach the log.
            Fault::Kill if has_link => primary.crash()?,
            Fault::Kill => primary.send_kill()?,
        }

        let begin = clients.now();
        let length = scenario.get(SECONDS);
        let end = Instant::now() + length;
        let mut demotion = None;
        if self.transport.sentinels().is_empty() && down_after(scenario) < length {
            thread::sleep(down_after(scenario));
            demotion = Some(self.transport.promote(&replicas)?);
        }
        thread::sleep(end.saturating_duration_since(Instant::now()));
        let during = begin..clients.now();

        match fault {
            Fault::Cut => self.transport.silence(false),
            Fault::Pause => primary.resume()?,
            Fault::Kill if has_link => followers::restart_as_follower(&mut primary)?,
            Fault::Kill => primary.restart()?,
        }
        if let Some(replicaof) = demotion {
            primary.run(&replicaof)?;
        }

        // Sentinel waits for four of these periods before it makes a replica of the old primary.
        for sentinel in self.transport.sentinels() {
            sentinel
                .client()?
                .say("SENTINEL DEBUG PUBLISH-PERIOD 200 INFO-PERIOD 500")?;
        }
        let history = clients.finish(1);
        primary.server_mut()?.assert_alive()?;
        Ok((history?, during))
    }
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

    if row.scenario.get(FAULT) == Fault::Cut {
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
