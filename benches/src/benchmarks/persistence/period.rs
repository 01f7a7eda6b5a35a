//! What a server spends in one period, from one snapshot to the next, and how long it takes to restart.
//!
//! A real period is too long to wait for in each round. So a save and a sample of the requests are measured separately. A
//! period has the requests of many samples, and one snapshot or as many rewrites as the growth of the AOF causes.

use std::sync::Arc;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use super::{PERIOD, WRITE_RATE, begin_period, is_persistent};
use crate::benchmarks::common::{self, KEYS, SECONDS, SYSCALLS, fill_strings, megabytes};
use crate::benchmarks::replay::{self, Recording, Replay, SAMPLE};
use crate::load::{Arrivals, Generator, Limit, OpenOutcome, Schedule, Worker};
use crate::measure::{COUNTER, Latencies};
use crate::parameters::rounded_down;
use crate::record::{Metric, ReplyLog, Row, Unit};
use crate::round::Trial;
use crate::server::{REWRITE, Server, initial_keys, save, save_command};

pub(crate) const P50: Metric =
    Metric::lower_is_better("p50 write latency", Unit::Micros).logarithmic();
pub(crate) const P99: Metric =
    Metric::lower_is_better("p99 write latency", Unit::Micros).logarithmic();
pub(crate) const READ_P99: Metric =
    Metric::lower_is_better("p99 read latency", Unit::Micros).logarithmic();
pub(crate) const CPU: Metric = Metric::lower_is_better("CPU time per period", Unit::Seconds);
pub(crate) const WRITTEN: Metric = Metric::lower_is_better("written per period", Unit::Megabytes);
pub(crate) const RESTART: Metric = Metric::lower_is_better("time to restart", Unit::Millis);
pub(crate) const SAVE_MB: Metric = Metric::detail("save", Unit::Megabytes);
pub(super) const SAVE_TIME: Metric = Metric::detail("save duration", Unit::Seconds);
pub(crate) const REWRITE_INTERVAL: Metric =
    Metric::detail("minutes between rewrites", Unit::Number);
/// These two are measured in the closed loop.
pub(crate) const SET_THROUGHPUT: Metric =
    Metric::higher_is_better("throughput", Unit::KiloOpsPerSecond).labeled("throughput, k SETs/s");
pub(crate) const SET_CPU: Metric = Metric::lower_is_better("server CPU time per SET", Unit::Micros);
const BEHIND: Metric = Metric::total("rounds behind the rate", Unit::Number);
const FSYNCS: Metric = Metric::detail("fsyncs/s", Unit::PerSecond);
const PER_FSYNC: Metric = Metric::detail("ops/fsync", Unit::Number);
const SAVE_CPU: Metric = Metric::detail("save CPU", Unit::Seconds);

/// The note of a row whose saves are of an unknown amount of data.
pub(crate) const NO_DATASET: &str = "the recording lacks the keys that a save would write";
/// The note of a row whose save was scaled up to the keys that the recorded server had at the end.
pub(crate) const SCALED_SAVE: &str = "the cost of a save is scaled up to all keys";

/// What a server and its children have spent.
#[derive(Clone, Copy, Debug)]
struct Cost {
    cpu_s: f64,
    written_mb: f64,
    /// By how many bytes the AOF has grown.
    logged: f64,
}

impl Cost {
    fn of<T>(server: &Server, work: impl FnOnce() -> Result<T>) -> Result<(T, Self)> {
        let mut client = server.client()?;
        let written = || server.process.fields_of("io")?.integer("write_bytes");
        let mut logged = || {
            let size = client.info("persistence")?.integer("aof_current_size");
            anyhow::Ok(size.unwrap_or(0))
        };

        let (logged_before, written_before) = (logged()?, written()?);
        let (result, usage) = server.process.usage_during(work)?;
        let cost = Self {
            cpu_s: usage.cpu,
            written_mb: megabytes(written()?.saturating_sub(written_before)),
            logged: logged()?.saturating_sub(logged_before) as f64,
        };
        Ok((result, cost))
    }

    /// Like [`Self::of`], for requests whose cost will be scaled. A disk may zero space ahead of the AOF, in steps that are larger
    /// than a sample. So the space counts when the AOF uses it, and not when it is zeroed.
    fn of_sample<T>(server: &Server, work: impl FnOnce() -> Result<T>) -> Result<(T, Self)> {
        let mut client = server.client()?;
        let mut unused_mb = || {
            let used = client.info("persistence")?.integer("aof_current_size");
            let all = server.bytes_in("appendonlydir");
            anyhow::Ok(megabytes(all.saturating_sub(used.unwrap_or(all))))
        };

        settle_files(server)?;
        let unused_before = unused_mb()?;
        let (result, mut cost) = Self::of(server, work)?;
        cost.written_mb = (cost.written_mb + unused_before - unused_mb()?).max(0.0);
        Ok((result, cost))
    }

    fn times(self, factor: f64) -> Self {
        Self {
            cpu_s: self.cpu_s * factor,
            written_mb: self.written_mb * factor,
            logged: self.logged * factor,
        }
    }
}

/// A snapshot or a rewrite.
#[derive(Clone, Copy, Debug)]
struct Save {
    cost: Cost,
    /// By how many bytes the AOF grows from one rewrite to the next. `None` without an AOF.
    growth: Option<f64>,
}

pub(super) fn measure(
    trial: Trial<'_>,
    recording: Option<&Arc<Recording>>,
    row: &mut Row,
) -> Result<()> {
    if let Some(recording) = recording {
        let mut server = initial_keys::start_server(trial, recording)?;
        server.watched(|server| measure_replay(trial, recording, server, row))?;
        if trial.is_first {
            // Each replay needs the initial state of the recording.
            drop(server);
            let mut server = initial_keys::start_server(trial, recording)?;
            server.watched(|server| show_replay(trial, recording, server, row))?;
        }
        return Ok(());
    }

    let mut server = trial.start_server(&[])?;
    server.watched(|server| measure_sets(trial, server, row))?;
    if is_persistent(&trial.system.settings) {
        let testbed = trial.testbed;
        let restarted = testbed.start_in(trial.system, server.crash(), testbed.pinning.server)?;
        row.put(RESTART, 1e3 * restarted.ready_after.as_secs_f64());
        restarted.client()?.ensure_keys(trial.get(KEYS))?;
    }
    Ok(())
}

/// Measures the built-in load, and leaves the AOF halfway to its next rewrite, where the average crash finds it.
fn measure_sets(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let keys = scenario.get(KEYS);
    let mut client = fill_strings(trial, server, keys)?;
    let mut generator = common::set_generator(trial, server.addr)?;
    generator.yields = true;
    measure_closed_loop(trial, server, &mut generator, row)?;
    if trial.is_first {
        generator.log.start();
        show_save(trial, server, row, || {
            run_at_rate(trial, &mut generator)?;
            Ok(std::mem::take(&mut generator.log))
        })?;
    }
    let save = measure_save(trial, server, MissingData::NONE, row)?;

    let (run, sample) = Cost::of_sample(server, || run_at_rate(trial, &mut generator))?;
    let outcome = &run.outcome;
    row.put(BEHIND, run.is_saturated().then_some(1.0));
    common::put_replies(row, &outcome.counts);
    put_writes(row, &outcome.latencies);

    let each = sample.times(1.0 / outcome.requests as f64);
    let per_period = f64::from(scenario.get(WRITE_RATE)) * scenario.get(PERIOD);
    put_period(trial, row, save, each.times(per_period));

    if let Some(growth) = save.growth.filter(|_| each.logged > 0.0) {
        let missing = rounded_down((growth / 2.0 - sample.logged) / each.logged);
        let mut sets = common::sets(trial, keys, 1)?;
        // Only the length of the AOF matters here, and waiting for the disk would take longer than the measurement.
        client.configure("appendfsync", "no")?;
        client.send_groups(missing, |_, out| sets.write_batch(out))?;
    }
    Ok(())
}

/// Reports the throughput, the CPU time at that throughput, and the fsyncs.
fn measure_closed_loop(
    trial: Trial<'_>,
    server: &Server,
    generator: &mut Generator,
    row: &mut Row,
) -> Result<()> {
    let length = trial.get(SECONDS);
    let warm_up = length / 10;
    generator.run_until(Limit::Time(warm_up))?;

    let mut run = || generator.run_until(Limit::Time(length));
    let (outcome, usage) = server.process.usage_during(&mut run)?;
    row.put(SET_THROUGHPUT, outcome.per_second() / 1e3);
    let cpu_us = common::put_outcome(trial, row, &outcome, usage);
    row.put(SET_CPU, cpu_us);

    if trial.is_first
        && trial.get(SYSCALLS)
        && let Some(counter) = *COUNTER
    {
        let scratch = trial.testbed.scratch()?;
        let (outcome, syncs) =
            counter.calls_during(server.process, &["fsync", "fdatasync"], scratch.path(), run)?;
        row.put(FSYNCS, syncs as f64 / outcome.elapsed.as_secs_f64());
        row.put(PER_FSYNC, outcome.requests as f64 / syncs as f64);
    }
    Ok(())
}

/// Sends SETs in an open loop. The outcome has at least one.
fn run_at_rate(trial: Trial<'_>, generator: &mut Generator) -> Result<OpenOutcome> {
    let schedule = Schedule {
        rate: f64::from(trial.get(WRITE_RATE)),
        arrivals: Arrivals::Uniform,
        length: trial.get(SAMPLE),
        seed: trial.seed,
    };
    loop {
        let run = generator.run_open(schedule)?;
        ensure!(
            run.offered() > 0.0,
            "no SET is due in so short a time: raise sample or rate"
        );
        // If this process was paused for the whole schedule, it has sent nothing.
        if run.outcome.requests > 0 {
            return Ok(run);
        }
    }
}

/// Measures the latencies of a recording, and the cost of a period at its recorded rate.
fn measure_replay(
    trial: Trial<'_>,
    recording: &Arc<Recording>,
    server: &Server,
    row: &mut Row,
) -> Result<()> {
    let plan = replay::sample(trial, recording);
    let mut replay = Replay::resume(recording, server.addr, plan)?;

    let (replayed, sample) = Cost::of_sample(server, || {
        let replayed = replay.run()?;
        // The last request comes before the end of the sample, and perhaps before its fsync.
        let length = plan.length().unwrap_or_default();
        thread::sleep(length.saturating_sub(replayed.outcome.elapsed));
        Ok(replayed)
    })?;
    replay::judge(&replay, &replayed, row)?;
    ensure!(
        replayed.writes.count() > 0,
        "the replayed part has no write: raise sample, or record again"
    );
    put_writes(row, &replayed.writes);
    if replayed.reads.count() > 0 {
        row.put(READ_P99, replayed.reads.percentiles().p99);
    }

    let keys = server.client()?.keys_in_all_databases()?;
    let save = measure_save(trial, server, MissingData::of(recording, keys, row), row)?;

    let period = trial.get(PERIOD);
    let by_requests = period * recording.requests_per_second() / replayed.outcome.requests as f64;
    let by_writes = period * recording.writes_per_second() / replayed.writes.count() as f64;
    let requests = Cost {
        cpu_s: sample.cpu_s * by_requests,
        ..sample.times(by_writes)
    };
    put_period(trial, row, save, requests);
    Ok(())
}

/// What the recorded server had at its end, and the replay lacks.
#[derive(Clone, Copy, Debug)]
struct MissingData {
    /// How many times more ordinary keys it had.
    factor: f64,
    /// The memory of the keys that were too large to copy.
    large_bytes: u64,
}

impl MissingData {
    const NONE: Self = Self {
        factor: 1.0,
        large_bytes: 0,
    };

    /// For a replay that has `keys`. Notes in the row what that means for the cost of a save.
    fn of(recording: &Recording, keys: u64, row: &mut Row) -> Self {
        /// A smaller factor is not worth a word.
        const NOTABLE: f64 = 1.1;
        /// A key can be several times smaller in a file than in memory. That matters unless the other keys outweigh it this much.
        const ORDINARY_PER_LARGE_MIN: u64 = 3;

        let server = &recording.server;
        let Some(memory) = server.memory() else {
            row.note(NO_DATASET);
            return Self::NONE;
        };
        let large_bytes = memory.large_bytes;
        if recording.left_out.is_none() || (server.left_out > 0 && keys == 0) {
            row.note(NO_DATASET);
            return Self {
                large_bytes,
                ..Self::NONE
            };
        }

        let at_end = recording.final_keys().unwrap_or(0);
        let at_end = at_end.saturating_sub(server.large_keys.len() as u64);
        let factor = at_end.max(keys + server.unseen_keys()).max(1) as f64 / keys.max(1) as f64;
        if ORDINARY_PER_LARGE_MIN * large_bytes > memory.ordinary_bytes {
            row.note(NO_DATASET);
        } else if factor > NOTABLE {
            row.note(SCALED_SAVE);
        }
        Self {
            factor,
            large_bytes,
        }
    }
}

/// Adds the course of a replay during which the server saves.
fn show_replay(
    trial: Trial<'_>,
    recording: &Arc<Recording>,
    server: &Server,
    row: &mut Row,
) -> Result<()> {
    let mut replay = Replay::resume(recording, server.addr, replay::sample(trial, recording))?;
    replay.log.start();
    show_save(trial, server, row, || {
        replay.run()?;
        Ok(replay.log)
    })
}

/// Starts a save in the first third of a `load`, and adds the course of that load to the row.
fn show_save(
    trial: Trial<'_>,
    server: &Server,
    row: &mut Row,
    load: impl FnOnce() -> Result<ReplyLog>,
) -> Result<()> {
    let mut client = server.client()?;
    let command = save_command(&mut client)?;
    let [begins, ends] = match command {
        REWRITE => ["a rewrite begins", "it ends"],
        _ => ["a snapshot begins", "it ends"],
    };
    let pause = trial.get(SAMPLE) / 3;
    let has_files = is_persistent(&trial.system.settings);

    let begin = Instant::now();
    let saver = Worker::start(move |_| {
        if !has_files {
            return Ok(Vec::new());
        }
        thread::sleep(pause);
        let begun_at = Instant::now();
        save(&mut client, command)?;
        Ok(vec![(begun_at, begins), (Instant::now(), ends)])
    });
    let log = load();
    let events = saver.finish()?;
    row.over_time = log?.finish(begin, &events);
    Ok(())
}

/// Measures a save, and adds the costs of the data that the server lacks.
fn measure_save(
    trial: Trial<'_>,
    server: &Server,
    missing: MissingData,
    row: &mut Row,
) -> Result<Save> {
    let MissingData {
        factor,
        large_bytes,
    } = missing;
    let begin = Instant::now();
    let ((), cost) = Cost::of(server, || begin_period(trial, server))?;
    let mut cost = cost.times(factor);
    if cost.written_mb > 0.0 {
        cost.written_mb += megabytes(large_bytes);
    }
    row.put(SAVE_TIME, factor * begin.elapsed().as_secs_f64());
    row.put(SAVE_CPU, cost.cpu_s);
    row.put(SAVE_MB, cost.written_mb);

    let mut client = server.client()?;
    let info = client.info("persistence")?;
    if info.field("aof_enabled") != Some("1") {
        return Ok(Save { cost, growth: None });
    }

    // By default, a server rewrites an AOF that has doubled, unless it is below this size.
    let reply = client.call(&["CONFIG", "GET", "auto-aof-rewrite-min-size"])?;
    let size_min = reply
        .elements()
        .last()
        .context("no auto-aof-rewrite-min-size")?;
    let size_min: f64 = size_min.text().parse()?;
    let base = factor * info.integer("aof_base_size")? as f64 + large_bytes as f64;
    let growth = Some(size_min.max(2.0 * base) - base);
    Ok(Save { cost, growth })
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

fn put_writes(row: &mut Row, latencies: &Latencies) {
    let latencies = latencies.percentiles();
    row.put(P50, latencies.p50);
    row.put(P99, latencies.p99);
}

/// Adds the cost of a period: that of its `requests`, and of the saves that they cause.
fn put_period(trial: Trial<'_>, row: &mut Row, save: Save, requests: Cost) {
    // Snapshots are the whole cost of a backend without an AOF.
    if row.has_note(NO_DATASET) && save.growth.is_none() && is_persistent(&trial.system.settings) {
        return;
    }

    let saves = save.growth.map_or(1.0, |growth| requests.logged / growth);
    if save.growth.is_some() {
        row.put(REWRITE_INTERVAL, trial.get(PERIOD) / 60.0 / saves);
    }

    let saves = save.cost.times(saves);
    row.put(CPU, requests.cpu_s + saves.cpu_s);
    row.put(WRITTEN, requests.written_mb + saves.written_mb);
}
