//! Compares the modes of replication: write latency, replica lag, and acknowledged writes lost with the primary.
//!
//! Only numbered writes show what was lost. So a load that the user describes gives the latencies and the CPU time, and
//! numbered SETs follow it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use dovetail_testkit::Value;
use dovetail_testkit::value::request;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::link;
use crate::experiment::metrics::{SYSCALLS_PER_REQUEST, put_recorder};
use crate::experiment::parameters::{
    ARRIVALS, BYTES_OR_RANGE, CLIENTS, CORES, DISTRIBUTION, IDLE, KEYS, PIPELINE, PRELOAD,
    PRESET_WORKLOAD, REQUESTS, RTT, SAMPLE, SECONDS, SHARED, SYSCALLS, WORKLOAD,
};
use crate::experiment::{self, Experiment, Measurement, replay};
use crate::load::{Acknowledged, Client, Load, Worker, Writers, Written, wait_until, writer_key};
use crate::measure::{Latencies, Recorder};
use crate::parameters::{Only, Parameter, Parameters, Scenario, parameters, values_of};
use crate::record::row::SATURATED_ROUNDS;
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Outline, Round, Trial};
use crate::server::initial_keys::SetupTimes;
use crate::server::{ACK, BROKER, DELAY, Deployment, NULL, REPLICAS, ack};

pub(crate) const NAME: &str = "replication";

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: NAME,
    title: "Which replication mode for which need",
    text: "Clients write to a primary until its machine fails; the replica with the largest offset is promoted. A write \
        is acknowledged when the primary has it (async, log), when WAIT reports a replica (wait), or when a majority \
        (quorum, lease) or all of the servers have it. Only with durable do the servers have an AOF, and elect the new \
        primary themselves. With log, replicas follow Dovetail's replication log, whose broker is emulated unless \
        `broker` names a real one. `delay` does not apply to an outside link, which has replicas and a measured loss only \
        if a server can follow it. With LINK+MODE, a write is acknowledged when the link has it.",
    examples: ["", "workload=get:8+set:2 bytes=1k delay=0.25"],
    params: parameters![
        ACK.with_default("all"),
        PRESET_WORKLOAD,
        BROKER,
        RATE,
        DELAY.with_default("1"),
        REPLICAS.with_default("2").within(1.0, 100.0),
        CLIENTS,
        SECONDS.with_default("0.6"),
        SAMPLE,
        CORES,
    ],
    shared: &[SHARED],
    rounds: 8,
    measure: round,
    servers: "server=dovetail",
    directives: &[
        ack::MODE,
        ack::COPIES,
        ("repl-diskless-sync-delay", Only::Never),
    ],
    need,
    screen: Some(|section| {
        Some(replay::with_warnings(
            section,
            super::screen::screen(section)?,
        ))
    }),
    expected_seconds: Some(expected_seconds),
    ..Benchmark::DEFAULT
};

pub(super) const RATE: Parameter<u32> =
    Parameter::new("rate", "2k", "requests per second; 0 is a closed loop").within(0.0, 1e8);

pub(crate) const LATENCY: Metric = Metric::lower_is_better("p50 write latency", Unit::Millis);
pub(crate) const READ_LATENCY: Metric = Metric::lower_is_better("p50 read latency", Unit::Millis);
/// Only a load that the user describes has a mix of reads and writes.
pub(crate) const MEAN_LATENCY: Metric =
    Metric::lower_is_better("mean latency of all requests", Unit::Millis);
pub(crate) const LAG: Metric = Metric::lower_is_better("p50 replica lag", Unit::Millis);
pub(crate) const LOST: Metric = Metric::lower_is_better("acknowledged writes lost", Unit::Number);
pub(crate) const THROUGHPUT: Metric = Metric::higher_is_better("throughput", Unit::PerSecond)
    .labeled("throughput, acknowledged writes/s");
pub(crate) const CPU: Metric = Metric::detail("CPU time of the primary per request", Unit::Micros)
    .labeled("primary CPU us/request");
const P99_WRITE: Metric = Metric::detail("p99 write", Unit::Millis);
const MAX_LAG: Metric = Metric::highest("max lag", Unit::Millis);
const KILLS: Metric = Metric::total("kills", Unit::Number);
const KILLS_WITH_LOSS: Metric = Metric::total("kills with loss", Unit::Number);
const SENT_WRITES: Metric = Metric::detail("sent writes/s", Unit::PerSecond);

/// How long a write may take to reach a replica.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// Each writer has only one key, so the load warms up quickly.
const WARM_UP: Duration = Duration::from_millis(30);
/// The pause after a probe is random, so that neither the probes nor the failure keep step with the batches of a log.
pub(super) const PROBE_PAUSE_MAX: Duration = Duration::from_millis(10);

/// The parameters that the numbered writes cannot follow.
const OF_OTHER_LOADS: &[Parameter] = parameters![
    WORKLOAD,
    BYTES_OR_RANGE,
    PIPELINE,
    KEYS,
    DISTRIBUTION,
    PRELOAD,
    ARRIVALS,
    REQUESTS,
    IDLE,
    RTT,
    SYSCALLS,
];
/// What such a load is unless the user says more. Each round fills new servers, so it has few keys.
const LOAD_DEFAULTS: [(&str, &str); 2] = [(WORKLOAD.name, "set"), (KEYS.name, "1k")];

/// Whether the user has described a load, which runs before the numbered writes.
pub(super) fn has_other_load(scenario: &Scenario) -> bool {
    OF_OTHER_LOADS.iter().any(|&param| scenario.has(param))
}

fn need(params: &Parameters, param: &str, value: &str) -> Option<String> {
    if param == NULL.name {
        return Some(
            "another benchmark, because a null responder has no writes to lose".to_owned(),
        );
    }
    // The numbered writes use these two, whatever the workload is.
    let is_always_used = [RATE.name, CLIENTS.name].contains(&param);
    experiment::parameters::need(params, param, value).filter(|_| !is_always_used)
}

fn round(round: &mut Round) -> Result<()> {
    let workload = replay::workload(round)?;
    if !values_of(&round.params, WORKLOAD.name).is_empty() {
        replay::ensure_writes(&workload, NAME)?;
    }

    ack::split_systems(round)?;
    if !workload.is_plain_mix() {
        round.systems.retain(|system| !ack::waits(system));
        ensure!(
            !round.systems.is_empty(),
            "ack=wait can add WAIT only to a plain mix of commands"
        );
    }
    round.measure_each(measure)
}

fn measure(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    trial.system.ensure_killable()?;
    let mut experiment = Experiment::start(trial, load(trial)?)?;
    if experiment.deployment.replicas()?.have_outside_link() {
        link::measure(trial, &experiment.deployment, row)?;
    }

    if has_other_load(trial.scenario) {
        measure_other_load(trial, &mut experiment, row)
    } else {
        measure_numbered_writes(trial, &mut experiment, row)
    }
}

fn load(trial: Trial<'_>) -> Result<Load> {
    let mut scenario = trial.scenario.clone();
    // Of two values for a parameter, the first counts.
    scenario
        .0
        .extend(LOAD_DEFAULTS.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let mut load = experiment::load(Trial {
        scenario: &scenario,
        ..trial
    })?;

    if !has_other_load(trial.scenario) {
        load.workload.preloads.clear();
    }
    Ok(load)
}

fn measure_numbered_writes(
    trial: Trial<'_>,
    experiment: &mut Experiment,
    row: &mut Row,
) -> Result<()> {
    let (written, probed) = write_until_failure(trial, experiment, trial.get(SECONDS), row)?;
    let writes = &written.recorder;
    let requests = (written.sent + probed.recorder.requests) as f64;

    put_latencies(row, &writes.latencies(), &Probe::reads(&probed.recorder));
    row.put(CPU, 1e6 * probed.usage.cpu / requests);
    put_recorder(row, writes);
    put_recorder(row, &probed.recorder);
    probed.counters.put_backends(row, requests);
    experiment.deployment.describe(row);
    Ok(())
}

fn measure_other_load(trial: Trial<'_>, experiment: &mut Experiment, row: &mut Row) -> Result<()> {
    let mut clients = experiment.connect()?;
    clients.warm_up(WARM_UP)?;
    let measurement = experiment.observe(|| clients.run())?;
    experiment.put(&clients, &measurement, row)?;
    if let Some((run, calls)) = experiment.count_syscalls(trial, &mut clients, &[])? {
        row.put(SYSCALLS_PER_REQUEST, calls / run.requests as f64);
    }
    drop(clients);

    let (written, probed) = write_until_failure(trial, experiment, trial.get(SECONDS) / 3, row)?;
    let (run, workload) = (&measurement.recorder, &experiment.load.workload);
    let mut reads = workload.reads(run);
    if reads.count() == 0 && workload.recording().is_none() {
        reads = Probe::reads(&probed.recorder);
    }

    put_latencies(row, &workload.writes(run), &reads);
    row.put(MEAN_LATENCY, run.latencies().mean_micros() / 1e3);
    row.put(CPU, measurement.cpu_us());
    // The loss depends on the rate of the numbered writes. The round counts only once.
    if written.recorder.is_overloaded() && !run.is_overloaded() {
        row.put(SATURATED_ROUNDS, 1.0);
    }
    Ok(())
}

fn put_latencies(row: &mut Row, writes: &Latencies, reads: &Latencies) {
    row.put(LATENCY, median_ms(writes));
    row.put(READ_LATENCY, median_ms(reads));
    // As in `latency`, a percentile needs ten samples beyond it.
    if writes.count() >= 1000 {
        row.put(P99_WRITE, writes.micros_at(99.0) / 1e3);
    }
}

pub(super) fn median_ms(latencies: &Latencies) -> Option<f64> {
    (latencies.count() > 0).then(|| latencies.micros_at(50.0) / 1e3)
}

/// Sends numbered writes, fails the primary after `length`, and adds the lag and the loss to the row. Returns the writes,
/// and the run of the [`Probe`] beside them.
fn write_until_failure(
    trial: Trial<'_>,
    experiment: &mut Experiment,
    length: Duration,
    row: &mut Row,
) -> Result<(Written, Measurement)> {
    let mut probe = Probe::connect(&experiment.deployment)?;
    let acknowledged = if ack::waits(trial.system) {
        Acknowledged::ByWait
    } else {
        Acknowledged::ByReply
    };
    let rate = trial.get(RATE);
    let mut writers = Writers::connect(
        &experiment.deployment,
        trial.get(CLIENTS),
        acknowledged,
        rate,
    )?;
    let begin = Instant::now();
    let warm_up = experiment.load.warm_up.unwrap_or(WARM_UP);
    writers.write_until(&|| begin.elapsed() >= warm_up)?;

    let answered = Arc::clone(&writers.answered);
    let writing = Worker::start(move |stop| writers.write_until(&|| stop.load(Ordering::SeqCst)));
    let probed = experiment.observe(|| probe.run(length, trial.seed));

    // Reading the CPU time has kept the writers from their core. A failure right now would find too few writes in flight.
    let before = answered.load(Ordering::SeqCst);
    let has_written = || Ok(answered.load(Ordering::SeqCst) > before || writing.is_finished());
    wait_until(TIMEOUT, "no write was answered", has_written)?;
    let has_ended_early = writing.is_finished();

    // Replies that come after this do not count, so no write counts as lost that was acknowledged after the failure.
    writing.ask_to_stop();
    experiment.deployment.fail_primary()?;
    let written = writing.finish()?;
    let probed = probed?;
    ensure!(!has_ended_early, "the server closed a connection");
    if let Some(refusal) = &written.first_refusal {
        bail!("{} writes were refused: {refusal}", written.refused);
    }
    ensure!(written.recorder.requests > 0, "no write was acknowledged");

    if let Some(promoted) = experiment.deployment.replicas()?.promote()? {
        let lost = lost_writes(&written, &mut Client::connect(promoted)?)?;
        let lags = Probe::lags(&probed.recorder);
        row.put(LOST, lost);
        row.put(LAG, median_ms(&lags));
        row.put(MAX_LAG, lags.percentiles().max / 1e3);
        row.put(KILLS, 1.0);
        row.put(KILLS_WITH_LOSS, f64::from(lost > 0.0));
    }
    match rate {
        0 => row.put(THROUGHPUT, written.recorder.per_second()),
        _ => row.put(
            SENT_WRITES,
            written.sent as f64 / written.recorder.seconds(),
        ),
    }
    Ok((written, probed))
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
    /// The names of its two histograms.
    const READ: &str = "get";
    const LAG: &str = "replica lag";

    fn reads(run: &Recorder) -> Latencies {
        run.latencies_of(|name| name == Self::READ)
    }

    fn lags(run: &Recorder) -> Latencies {
        run.latencies_of(|name| name == Self::LAG)
    }

    fn connect(deployment: &Deployment) -> Result<Self> {
        let replicas = deployment.replicas()?.nodes.iter().map(|replica| {
            let mut client = Client::connect(replica)?;
            // A replica of a linearizable shard answers reads only after this. Other servers may reject it.
            client.ask(&["READONLY"])?;
            Ok(client)
        });
        let mut probe = Self {
            primary: deployment.client()?,
            replicas: replicas.collect::<Result<_>>()?,
            count: 0,
        };

        // A primary may begin to send changes only some time after the full resync.
        for _ in 0..probe.replicas.len() {
            probe.lag()?;
        }
        Ok(probe)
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

    /// Measures a read on the primary and the lag, again and again.
    fn run(&mut self, length: Duration, seed: u64) -> Result<Recorder> {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut probed = Recorder::of([Self::READ, Self::LAG]);
        let begin = Instant::now();
        while probed.requests == 0 || begin.elapsed() < length {
            let sent = Instant::now();
            self.primary.call(&["GET", &writer_key(0)])?;
            probed.record(0, sent.elapsed(), 1);
            probed.requests += 1;

            if !self.replicas.is_empty() {
                probed.record(1, self.lag()?, 1);
                probed.requests += 1;
            }
            thread::sleep(rng.random_range(Duration::ZERO..PROBE_PAUSE_MAX));
        }
        Ok(probed)
    }
}

/// The constants are for starting the servers and failing over.
fn expected_seconds(run: Outline<'_>) -> f64 {
    let each = match replay::setup_times(run) {
        None => SECONDS.first_in(run.params).as_secs_f64() + 0.9,
        Some(SetupTimes { start, save }) => {
            3.0 * start + save + SAMPLE.first_in(run.params).as_secs_f64() + 1.0
        }
    };
    run.trials() * ACK.all_in(run.params).len() as f64 * each
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks;

    #[test]
    fn all_benchmarks_take_the_modes_that_this_one_compares() {
        let compared = BENCHMARK.params[0]
            .checked(&BENCHMARK.params[0].default_values())
            .unwrap();
        assert_eq!(
            compared.join(" "),
            "async quorum all lease durable wait log"
        );

        let params = benchmarks::all().flat_map(|benchmark| benchmark.parameters());
        for ack in params.filter(|param| param.name == ACK.name) {
            assert_eq!(ack.allowed_names(), compared);
            assert_eq!(ack.checked(&["all".to_owned()]).unwrap(), ["all"]);
        }
    }
}
