//! What a server spends in one period, which has one save and a fixed number of requests, and how long it takes to restart.
//!
//! A real period is too long to wait for in each round, and a short one would exaggerate the saves. So the save and a sample
//! of the requests are measured separately, and only the sample is scaled. The duration of the save is no part of that sum.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, ensure};

use super::{begin_period, is_persistent};
use crate::benchmarks::common::{self, fill_strings, megabytes};
use crate::benchmarks::replay::{self, Plan, Recording, Replay};
use crate::load::{Arrivals, Generator, Limit, Outcome, Schedule};
use crate::measure::{COUNTER, Latencies};
use crate::parameters::{Scenario, rounded_down};
use crate::record::Row;
use crate::round::Trial;
use crate::server::Server;

pub(crate) const P50: &str = "p50 write latency, us";
pub(crate) const P99: &str = "p99 write latency, us";
pub(crate) const READ_P99: &str = "p99 read latency, us";
pub(crate) const CPU: &str = "CPU time per period, s";
pub(crate) const WRITTEN: &str = "written per period, MB";
pub(crate) const RESTART: &str = "time to restart, ms";
pub(crate) const SAVE_MB: &str = "save MB";
pub(super) const SAVE_TIME: &str = "save duration s";
pub(crate) const WRITE_RATE: &str = "writes/s";
pub(crate) const LOGGED: &str = "writes between save and restart";
/// These two are measured in the closed loop.
pub(crate) const SET_THROUGHPUT: &str = "throughput, k SETs/s";
pub(crate) const SET_CPU: &str = "server CPU time per SET, us";

/// Even a slow machine replays this many commands per second. It limits the replay before a restart to about `seconds`.
const FULL_SPEED: f64 = 25_000.0;

pub(crate) fn throughput_label(scenario: &Scenario) -> &'static str {
    match scenario.given(replay::WORKLOAD.name) {
        Some(_) => "throughput, k requests/s",
        None => SET_THROUGHPUT,
    }
}

/// What a server and its children have spent.
#[derive(Clone, Copy, Debug)]
struct Cost {
    cpu_s: f64,
    written_mb: f64,
}

impl Cost {
    fn of<T>(server: &Server, work: impl FnOnce() -> Result<T>) -> Result<(T, Self)> {
        let written = || server.process.fields_of("io")?.integer("write_bytes");
        let before = written()?;
        let (result, usage) = server.process.usage_during(work)?;
        let cost = Self {
            cpu_s: usage.cpu,
            written_mb: megabytes(written()?.saturating_sub(before)),
        };
        Ok((result, cost))
    }
}

pub(super) fn measure(
    trial: Trial<'_>,
    recording: Option<&Arc<Recording>>,
    row: &mut Row,
) -> Result<()> {
    let mut server = trial.start_server(&[])?;
    if let Some(recording) = recording {
        server.watched(|server| measure_paced_replay(trial, recording, server, row))?;
        // Each replay needs the initial state of the recording.
        server = trial.start_server(&[])?;
        server.watched(|server| measure_fast_replay(trial, recording, server, row))?;
    } else {
        server.watched(|server| measure_sets(trial, server, row))?;
    }

    if is_persistent(&trial.system.settings) {
        let testbed = trial.testbed;
        let restarted = testbed.start_in(trial.system, server.crash(), testbed.pinning.server)?;
        row.lower_is_better(RESTART, 1e3 * restarted.ready_after.as_secs_f64());
        if recording.is_none() {
            restarted
                .client()?
                .ensure_keys(trial.scenario.u32_of("keys"))?;
        }
    }
    Ok(())
}

/// Measures the built-in load, and leaves the server in the middle of a period, where the average crash finds it.
fn measure_sets(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let (keys, rate) = (scenario.u32_of("keys"), scenario.number_of("rate"));
    let per_period = rate * scenario.number_of("period");

    let mut client = fill_strings(trial, server, keys)?;
    let mut generator = common::set_generator(trial, server.addr)?;
    measure_closed_loop(trial, server, &mut generator, row)?;
    let save = measure_save(trial, server, row)?;

    let first_half = rounded_down(per_period / 2.0);
    let mut sets = common::sets(trial, keys, 1)?;
    client.send_groups(first_half, |_, out| sets.write_batch(out))?;
    row.detail(LOGGED, f64::from(first_half));

    settle_files(server)?;
    let (outcome, sample) = Cost::of(server, || run_at_rate(trial, &mut generator, row))?;
    common::put_replies(row, &outcome.counts);
    put_writes(row, &outcome.latencies, rate);
    put_period(row, save, sample, per_period / outcome.requests as f64);
    Ok(())
}

/// Reports the throughput, the CPU time at that throughput, and the fsyncs.
fn measure_closed_loop(
    trial: Trial<'_>,
    server: &Server,
    generator: &mut Generator,
    row: &mut Row,
) -> Result<()> {
    let length = trial.scenario.duration_of("seconds");
    let warm_up = length / 10;
    generator.run_until(Limit::Time(warm_up))?;

    let mut run = || generator.run_until(Limit::Time(length));
    let (outcome, usage) = server.process.usage_during(&mut run)?;
    row.higher_is_better(SET_THROUGHPUT, outcome.per_second() / 1e3);
    let cpu_us = common::put_outcome(trial, row, &outcome, usage);
    row.lower_is_better(SET_CPU, cpu_us);

    if trial.is_first
        && trial.scenario.text_of("syscalls") == "yes"
        && let Some(counter) = *COUNTER
    {
        let scratch = trial.testbed.scratch()?;
        let (outcome, syncs) =
            counter.calls_during(server.process, &["fsync", "fdatasync"], scratch.path(), run)?;
        row.detail("fsyncs/s", syncs as f64 / outcome.elapsed.as_secs_f64());
        row.detail("ops/fsync", outcome.requests as f64 / syncs as f64);
    }
    Ok(())
}

/// Sends SETs in an open loop. The outcome has at least one.
fn run_at_rate(trial: Trial<'_>, generator: &mut Generator, row: &mut Row) -> Result<Outcome> {
    let schedule = Schedule {
        rate: trial.scenario.number_of("rate"),
        arrivals: Arrivals::Uniform,
        length: trial.scenario.duration_of("seconds"),
        seed: trial.seed,
    };
    loop {
        let run = generator.run_open(schedule)?;
        ensure!(
            run.offered() > 0.0,
            "no SET is due in so short a time: raise seconds or rate"
        );
        // If this process was paused for the whole schedule, it has sent nothing.
        if run.outcome.requests > 0 {
            row.total("rounds behind the rate", run.is_saturated().then_some(1.0));
            return Ok(run.outcome);
        }
    }
}

/// Measures the latencies of a recording, and the cost of a period at its recorded rate.
fn measure_paced_replay(
    trial: Trial<'_>,
    recording: &Arc<Recording>,
    server: &Server,
    row: &mut Row,
) -> Result<()> {
    let scenario = trial.scenario;
    let length = scenario.duration_of("seconds");
    let plan = Plan::paced(recording, length, scenario.number_of("rate"));
    let mut replay = Replay::prepare(recording, server.addr, plan)?;

    settle_files(server)?;
    let (replayed, sample) = Cost::of(server, || replay.run())?;
    replay::judge(&replay, &replayed, row)?;
    ensure!(
        replayed.writes.count() > 0,
        "the replayed part has no write: raise seconds, or record again"
    );
    put_writes(row, &replayed.writes, recording.writes_per_second());
    if replayed.reads.count() > 0 {
        row.lower_is_better(READ_P99, replayed.reads.percentiles().p99);
    }

    let save = measure_save(trial, server, row)?;
    let per_period = recording.writes_per_second() * scenario.number_of("period");
    let samples = per_period / replayed.writes.count() as f64;
    put_period(row, save, sample, samples);
    Ok(())
}

/// Measures the throughput of a recording, and leaves the server as near to the middle of a period as the time allows.
fn measure_fast_replay(
    trial: Trial<'_>,
    recording: &Arc<Recording>,
    server: &Server,
    row: &mut Row,
) -> Result<()> {
    let plan = fast_plan(recording, trial.scenario);
    let mut replay = Replay::prepare(recording, server.addr, plan)?;
    begin_period(trial, server)?;
    let mut replayed = replay.run()?;
    row.higher_is_better(
        throughput_label(trial.scenario),
        replayed.outcome.per_second() / 1e3,
    );
    replay::judge(&replay, &replayed, row)?;

    // A slow server must not restart from a shorter AOF, so it gets the rest without waiting for the disk.
    server.client()?.configure("appendfsync", "no")?;
    let mut writes = 0;
    while replayed.outcome.requests > 0 {
        writes += replayed.writes.count();
        replayed = replay.run()?;
    }
    row.detail(LOGGED, writes as f64);
    Ok(())
}

/// The requests of half a period, or as many as fit into `seconds`.
fn fast_plan(recording: &Recording, scenario: &Scenario) -> Plan {
    let length = scenario.duration_of("seconds");
    let rate = recording.reads_per_second() + recording.writes_per_second();
    let first_half = rounded_down(rate * scenario.number_of("period") / 2.0) as usize;
    let affordable = recording.requests_within(rounded_down(FULL_SPEED * length.as_secs_f64()));
    Plan::full_speed(recording, first_half.min(affordable).max(1)).within(length)
}

fn measure_save(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<Cost> {
    let begin = Instant::now();
    let ((), save) = Cost::of(server, || begin_period(trial, server))?;
    row.detail(SAVE_TIME, begin.elapsed().as_secs_f64());
    row.detail("save CPU s", save.cpu_s);
    row.detail(SAVE_MB, save.written_mb);
    Ok(save)
}

/// Keeps costs that occur only once out of the sample, because scaling would multiply them.
fn settle_files(server: &Server) -> Result<()> {
    // The next fsync would pay for all the writes that have prepared the sample.
    server.sync_files(".");
    server.sync_files("appendonlydir");

    // The next write dirties the last pages of the AOF again.
    let mut client = server.client()?;
    client.call(&["SET", "dovetail-bench:settle", ""])?;
    client.call(&["DEL", "dovetail-bench:settle"])?;
    Ok(())
}

fn put_writes(row: &mut Row, latencies: &Latencies, per_second: f64) {
    let latencies = latencies.percentiles();
    row.lower_is_better(P50, latencies.p50);
    row.lower_is_better(P99, latencies.p99);
    row.detail(WRITE_RATE, per_second);
}

/// Adds the cost of a period, which has `samples` times the writes of the sample.
fn put_period(row: &mut Row, save: Cost, sample: Cost, samples: f64) {
    row.lower_is_better(CPU, save.cpu_s + samples * sample.cpu_s);
    row.lower_is_better(WRITTEN, save.written_mb + samples * sample.written_mb);
}
