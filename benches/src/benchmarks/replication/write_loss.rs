//! Strong, weak and eventual consistency: write latency, replica lag, and acknowledged writes lost with the primary.
//!
//! All that leaves the primary for a replica or for the log passes a proxy with a fixed delay. The primary's machine
//! "fails" when that proxy drops the data in flight; the kernel would still deliver what a killed process has sent.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_seam::replication::LINK_HOST;
use dovetail_testkit::Value;
use dovetail_testkit::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_testkit::value::request;

use super::group::{Group, addr_of, offset};
use super::log::Log;
use super::{ack, link};
use crate::benchmarks::common::{CLIENTS, CORES, SECONDS};
use crate::load::{
    Acknowledged, Client, WARM_UP, Worker, Writers, Written, wait_until, writer_key,
};
use crate::measure::Latencies;
use crate::parameters::{Parameter, Role};
use crate::plugins::{self, LOG, WAIT};
use crate::record::Row;
use crate::round::{Benchmark, Trial};
use crate::server::Kind;

const ACK: Parameter = Parameter::text(
    "ack",
    "async,wait,quorum,all,log",
    "when a write counts as acknowledged, and how it reaches the replicas",
)
.one_of(|| {
    let policies = plugins::backends().ack_policies().iter();
    policies.map(|row| row.name).chain([WAIT, LOG]).collect()
})
.with_role(Role::List);

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "write-loss",
    title: "Write latency, replica lag and lost writes",
    text: "Clients write to a primary until its machine fails; the replica with the largest offset is promoted. A write \
        is acknowledged when the primary has it (async, log), when WAIT reports a replica (wait), or when a majority \
        or all of the servers have it (quorum, all). With log, replicas read an append-only log outside the primary.",
    params: &[
        ACK,
        Parameter::text(
            "delay",
            "5",
            "one-way network delay between servers, and to the log, in milliseconds",
        )
        .within(0.0, 200.0),
        Parameter::integer("rate", "2k", "SETs per second; 0 is a closed loop").within(0.0, 1e8),
        Parameter::integer("replicas", "2", "replicas of the primary").within(1.0, 100.0),
        CLIENTS,
        SECONDS,
        CORES,
    ],
    has_servers: true,
    rounds: 5,
    measure: |round| {
        round.split_systems_by("ack");
        round.measure_each(measure)
    },
};

pub(crate) const LATENCY: &str = "p50 write latency, ms";
pub(crate) const LAG: &str = "p50 replica lag, ms";
pub(crate) const LOST: &str = "acknowledged writes lost";

/// How long a write may take to reach a replica, and a replica to notice that its primary is gone.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two measurements of the lag.
const PROBE_PAUSE: Duration = Duration::from_millis(5);
/// A row is invalid if less than this share of the offered load could be sent.
const SUSTAINED: f64 = 0.95;

/// The servers of a trial, and the network between them.
struct Deployment {
    group: Group,
    /// Carries all that the primary sends to its replicas or to the log.
    uplink: Proxy,
    /// The log, with the proxy through which replicas read it.
    log: Option<(Log, Proxy)>,
}

impl Deployment {
    fn start(trial: Trial<'_>) -> Result<Self> {
        let delay = trial.scenario.duration_of("delay") / 1000;
        let replicas = trial.scenario.usize_of("replicas");
        if trial.system.variant == LOG {
            return Self::with_log(trial, delay, replicas);
        }
        let system = &ack::configured(trial.system, replicas)?;
        let trial = Trial { system, ..trial };
        let mut group = Group::of_primary(trial)?;
        let uplink = Proxy::with_delay(group.primary.addr.port(), delay)?;
        group.add_replicas(trial, replicas, addr_of(&uplink))?;
        group.await_writes()?;
        let log = None;
        Ok(Self { group, uplink, log })
    }

    fn with_log(trial: Trial<'_>, delay: Duration, replicas: usize) -> Result<Self> {
        ensure!(
            matches!(trial.system.kind, Kind::Dovetail(_)),
            "not supported: the server cannot replicate through a log"
        );
        let log = Log::start()?;
        let uplink = Proxy::with_delay(log.port(), delay)?;
        let downlink = Proxy::with_delay(log.port(), delay)?;
        let system = &link::system_with_link(trial.system, addr_of(&uplink))?;
        let mut group = Group::of_primary(Trial { system, ..trial })?;
        let mut primary = group.primary.client()?;
        wait_until(TIMEOUT, "the primary does not write to the log", || {
            let info = primary.call(&["INFO", "replication"])?.text();
            Ok(info.contains("replication_log_state:publishing"))
        })?;

        let system = &link::system_with_link(trial.system, addr_of(&downlink))?;
        for _ in 0..replicas {
            let mut replica = group.start_replica(Trial { system, ..trial })?;
            replica.call(&["REPLICAOF", LINK_HOST, "0"])?;
        }
        group.await_links()?;
        let log = Some((log, downlink));
        Ok(Self { group, uplink, log })
    }

    /// Ends the primary as a failure of its machine does: what it has sent and what has not arrived yet is lost.
    fn fail_primary(&mut self) -> Result<()> {
        // Silence begins on all connections at one moment. A cut closes them one after the other.
        let silent = ProxyConditions {
            silent: true,
            ..ProxyConditions::default()
        };
        let outwards = match self.log {
            Some(_) => Direction::ToServer,
            None => Direction::FromServer,
        };
        self.uplink.set(outwards, silent);
        self.uplink.refuse(true);
        self.uplink.cut();
        self.group.primary.kill_now()
    }

    /// Promotes the replica with the largest offset, after each has got all that it can still get.
    fn promote(&self) -> Result<Client> {
        let mut replicas = Vec::new();
        for replica in &self.group.replicas {
            let mut client = replica.client()?;
            let otherwise = "a replica still waits for changes";
            wait_until(TIMEOUT, otherwise, || match &self.log {
                Some((log, _)) => Ok(log.final_len() == Some(offset(&mut client)?)),
                None => Ok(!client.has_primary()?),
            })?;
            replicas.push((offset(&mut client)?, client));
        }
        let best = replicas.into_iter().max_by_key(|(offset, _)| *offset);
        let (_, mut best) = best.context("there is no replica")?;
        // The promoted server has no replicas yet, so it must not wait for any. Other servers reject the directive.
        best.ask(&["CONFIG", "SET", "replication-mode", "async"])?;
        best.call(&["REPLICAOF", "NO", "ONE"])?;
        Ok(best)
    }
}

fn measure(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let mut deployment = Deployment::start(trial)?;
    let group = &deployment.group;
    let mut probe = Probe::connect(group)?;
    // A primary may begin to send changes only some time after the full resync.
    for _ in &group.replicas {
        probe.lag()?;
    }
    let acknowledged = match trial.system.variant.as_str() {
        WAIT => Acknowledged::ByWait,
        _ => Acknowledged::ByReply,
    };
    let (clients, rate) = (scenario.usize_of("clients"), scenario.u32_of("rate"));
    let mut writers = Writers::connect(group.primary.addr, clients, acknowledged, rate)?;
    let begin = Instant::now();
    writers.write_until(&|| begin.elapsed() >= WARM_UP)?;

    let answered = Arc::clone(&writers.answered);
    let before = answered.load(Ordering::SeqCst);
    let writing = Worker::start(move |stop| writers.write_until(&|| stop.load(Ordering::SeqCst)));
    let probing = || probe.lags_during(scenario.duration_of("seconds"));
    let probed = group.primary.process.usage_during(probing);
    let has_written = || Ok(answered.load(Ordering::SeqCst) > before || writing.is_finished());
    wait_until(TIMEOUT, "no write was answered", has_written)?;
    let has_ended_early = writing.is_finished();
    // Replies that come after this do not count, so no write counts as lost that was acknowledged after the failure.
    writing.ask_to_stop();
    deployment.fail_primary()?;
    let written = writing.finish()?;
    let ((lags, probes), usage) = probed?;
    ensure!(!has_ended_early, "the server closed a connection");
    if let Some(refusal) = &written.first_refusal {
        bail!("{} writes were refused: {refusal}", written.refused);
    }
    ensure!(written.count > 0, "no write was acknowledged");
    let lost = lost_writes(&written, &mut deployment.promote()?)?;

    let (latency, lag) = (written.latencies.percentiles(), lags.percentiles());
    row.lower_is_better(LATENCY, latency.p50 / 1e3);
    row.lower_is_better(LAG, lag.p50 / 1e3);
    row.lower_is_better(LOST, lost);
    // As in `latency`, a percentile needs ten samples beyond it.
    row.detail(
        "p99 write ms",
        (written.count >= 1000).then_some(latency.p99 / 1e3),
    );
    row.highest("max lag ms", lag.max / 1e3);
    row.total("kills", 1.0);
    row.total("kills with loss", f64::from(lost > 0.0));
    let writes = (written.sent + probes) as f64;
    row.detail("primary CPU us/write", 1e6 * usage.cpu / writes);
    let per_second = |writes: u64| writes as f64 / written.elapsed.as_secs_f64();
    match rate {
        0 => row.higher_is_better(
            "throughput, acknowledged writes/s",
            per_second(written.count),
        ),
        _ => row.detail("sent writes/s", per_second(written.sent)),
    }
    if per_second(written.sent) < SUSTAINED * f64::from(rate) {
        row.invalidate("the offered load was not sustained: lower `rate`, or add `clients`");
    }
    if deployment.log.is_some() {
        row.note("the server is `dovetail-bench serve`, with the link to the benchmark's log");
    }
    Ok(())
}

/// Every writer overwrites its own key with increasing numbers, so its loss is the last acknowledged number minus the
/// stored one.
fn lost_writes(written: &Written, promoted: &mut Client) -> Result<f64> {
    let mut lost = 0.0;
    for (writer, &last) in written.last.iter().enumerate() {
        let stored = match promoted.call(&["GET", &writer_key(writer)])? {
            Value::NullBulk => 0,
            reply => reply.text().parse()?,
        };
        lost += f64::from(last.saturating_sub(stored));
    }
    Ok(lost)
}

/// Measures the replica lag: the time from sending a write to the primary until a client of a replica has read it.
/// That client blocks in XREAD, so no polling interval is part of the result.
struct Probe {
    primary: Client,
    replicas: Vec<Client>,
    count: usize,
}

impl Probe {
    fn connect(group: &Group) -> Result<Self> {
        let replicas = group.replicas.iter().map(|replica| {
            let mut client = replica.client()?;
            // A replica of a linearizable shard answers reads only after this. Other servers may reject it.
            client.ask(&["READONLY"])?;
            Ok(client)
        });
        Ok(Self {
            primary: group.primary.client()?,
            replicas: replicas.collect::<Result<_>>()?,
            count: 0,
        })
    }

    /// The lag of one write. The replicas take turns.
    fn lag(&mut self) -> Result<Duration> {
        let index = self.count % self.replicas.len();
        let replica = &mut self.replicas[index];
        let last = self.count.to_string();
        self.count += 1;
        let next = format!("{}-0", self.count);

        let timeout = TIMEOUT.as_millis().to_string();
        let read = ["XREAD", "BLOCK", &timeout, "STREAMS", "probe", &last];
        replica.send_requests(&request(&read))?;

        let write = request(&["XADD", "probe", "MAXLEN", "1", &next, "f", "v"]);
        let begin = Instant::now();
        self.primary.send_requests(&write)?;
        let seen = replica.answer()?;
        let lag = begin.elapsed();

        let reply = self.primary.answer()?;
        ensure!(!reply.is_error(), "XADD: {}", reply.text());
        ensure!(
            !seen.elements().is_empty(),
            "a write has not reached a replica: XREAD replied {seen:?}"
        );
        Ok(lag)
    }

    /// Measures the lag again and again. Returns the lags, and their number.
    fn lags_during(&mut self, span: Duration) -> Result<(Latencies, u64)> {
        let begin = Instant::now();
        let (mut lags, mut count) = (Latencies::default(), 0);
        while count == 0 || begin.elapsed() < span {
            lags.record(self.lag()?, 1);
            count += 1;
            thread::sleep(PROBE_PAUSE);
        }
        Ok((lags, count))
    }
}
