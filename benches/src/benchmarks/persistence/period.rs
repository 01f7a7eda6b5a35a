//! What a server spends in one period, from one snapshot to the next, and how long it takes to restart.
//!
//! A real period is too long to wait for in each round. So a save and a sample of the requests are measured separately. A
//! period has the requests of many samples, and one snapshot or as many rewrites as the growth of the AOF causes.

use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use super::{PERIOD, WRITE_RATE, begin_period, has_only_sets, is_persistent};
use crate::benchmarks::common::megabytes;
use crate::experiment::metrics::{self, THROUGHPUT};
use crate::experiment::parameters::{SAMPLE, SECONDS, SPEED, limit};
use crate::experiment::{self, Experiment, Measurement};
use crate::load::recorded::{Initial, Recording};
use crate::load::{Clients, Limit, Load, Pace, Waiting, Worker};
use crate::measure::Recorder;
use crate::parameters::rounded_down;
use crate::record::{Metric, Row, Unit};
use crate::round::Trial;
use crate::server::{REWRITE, Server, save, save_command};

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
const FSYNCS: Metric = Metric::detail("fsyncs/s", Unit::PerSecond);
const PER_FSYNC: Metric = Metric::detail("ops/fsync", Unit::Number);
const SAVE_CPU: Metric = Metric::detail("save CPU", Unit::Seconds);

/// The depth of the pipeline that grows an AOF.
const GROWING_DEPTH: usize = 32;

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
    fn of_sample(
        experiment: &Experiment,
        run: impl FnOnce() -> Result<Recorder>,
    ) -> Result<(Measurement, Self)> {
        let server = experiment.deployment.server()?;
        let mut client = server.client()?;
        let mut unused_mb = || {
            let used = client.info("persistence")?.integer("aof_current_size");
            let all = server.bytes_in("appendonlydir");
            anyhow::Ok(megabytes(all.saturating_sub(used.unwrap_or(all))))
        };

        settle_files(server)?;
        let unused_before = unused_mb()?;
        let (measurement, mut cost) = Self::of(server, || experiment.observe(run))?;
        // That leaves out the reading of the counters.
        cost.cpu_s = measurement.usage.cpu;
        cost.written_mb = (cost.written_mb + unused_before - unused_mb()?).max(0.0);
        Ok((measurement, cost))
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

pub(super) fn measure(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    trial.system.ensure_killable()?;
    let mut load = experiment::load(trial)?;
    if let Pace::Rate(schedule) = &mut load.pace {
        schedule.length = trial.get(SAMPLE);
    }
    let mut experiment = Experiment::start(trial, load.clone())?;

    if let Some(recording) = load.workload.recording() {
        experiment.watched(|experiment| measure_replay(trial, recording, experiment, row))?;
        if trial.is_first {
            // Each replay needs the initial state of the recording.
            drop(experiment);
            Experiment::start(trial, load)?.watched(|experiment| {
                show_save(trial, experiment, &mut experiment.connect()?, row)
            })?;
        }
        return Ok(());
    }

    let keys = experiment.watched(|experiment| measure_generated(trial, experiment, row))?;
    if is_persistent(&trial.system.settings) {
        let (testbed, files) = (trial.testbed, experiment.deployment.crash()?);
        let restarted = testbed.start_in(&trial.system.plain(), files, testbed.pinning.server)?;
        row.put(RESTART, 1e3 * restarted.ready_after.as_secs_f64());
        if let Some(keys) = keys {
            restarted.client()?.ensure_keys(keys)?;
        }
    }
    Ok(())
}

/// Measures a generated load, and leaves the AOF halfway to its next rewrite, where the average crash finds it. Returns the number
/// of keys that a restart must find, unless that has changed since the save.
fn measure_generated(
    trial: Trial<'_>,
    experiment: &Experiment,
    row: &mut Row,
) -> Result<Option<u32>> {
    let server = experiment.deployment.server()?;
    let mut clients = experiment.connect()?;
    clients.set_waiting(Waiting::Yields);
    measure_closed_loop(trial, experiment, &mut clients, row)?;

    clients.pace = experiment.load.pace;
    if trial.is_first {
        show_save(trial, experiment, &mut clients, row)?;
    }
    let save = measure_save(trial, server, MissingData::NONE, row)?;
    let mut client = server.client()?;
    let saved_keys = client.call_for_number(&["DBSIZE"])?;

    let (measurement, sample) = Cost::of_sample(experiment, || clients.run())?;
    put_sample(experiment, &clients, &measurement, row)?;
    let each = sample.times(1.0 / measurement.recorder.requests as f64);
    let per_period = f64::from(trial.get(WRITE_RATE)) * trial.get(PERIOD);
    put_period(trial, row, save, each.times(per_period));

    if let Some(growth) = save.growth.filter(|_| each.logged > 0.0) {
        // Only the length of the AOF matters here, and waiting for the disk would take longer than the measurement.
        client.configure("appendfsync", "no")?;
        let missing = rounded_down((growth / 2.0 - sample.logged) / each.logged);
        let growing = Load {
            pace: Pace::Closed(Limit::Requests(missing.into())),
            clients: 1,
            idle: 0,
            pipeline: GROWING_DEPTH,
            sends_wait: false,
            ..experiment.load.clone()
        };
        let run = Clients::connect(&growing, &server.into(), Initial::All)?.run()?;
        run.counts.ensure_accepted()?;
    }

    let keys = client.call_for_number(&["DBSIZE"])?;
    Ok(u32::try_from(keys).ok().filter(|_| keys == saved_keys))
}

/// Reports the throughput, the CPU time at that throughput, and the fsyncs.
fn measure_closed_loop(
    trial: Trial<'_>,
    experiment: &Experiment,
    clients: &mut Clients,
    row: &mut Row,
) -> Result<()> {
    clients.pace = Pace::Closed(limit(trial));
    clients.warm_up(trial.get(SECONDS) / 10)?;
    let measurement = experiment.observe(|| clients.run())?;

    let throughput = measurement.recorder.per_second() / 1e3;
    if has_only_sets(trial.scenario) {
        row.put(SET_THROUGHPUT, throughput);
        row.put(SET_CPU, measurement.cpu_us());
    } else {
        row.put(THROUGHPUT, throughput);
    }
    metrics::put_closed_loop(trial, row, &measurement);
    metrics::put_errors(row, &measurement.recorder.counts);

    if let Some((run, syncs)) =
        experiment.count_syscalls(trial, clients, &["fsync", "fdatasync"])?
    {
        row.put(FSYNCS, syncs / run.seconds());
        row.put(PER_FSYNC, run.requests as f64 / syncs);
    }
    Ok(())
}

/// Measures the latencies of a recording, and the cost of a period at its recorded rate.
fn measure_replay(
    trial: Trial<'_>,
    recording: &Recording,
    experiment: &Experiment,
    row: &mut Row,
) -> Result<()> {
    let server = experiment.deployment.server()?;
    let mut clients = experiment.connect()?;
    let speed = trial.get(SPEED).unwrap_or(1.0);
    let length = trial.get(SAMPLE).min(recording.length).div_f64(speed);
    let (measurement, sample) = Cost::of_sample(experiment, || {
        let recorder = clients.run()?;
        // The last request comes before the end of the sample, and perhaps before its fsync.
        thread::sleep(length.saturating_sub(recorder.elapsed));
        Ok(recorder)
    })?;
    let writes = put_sample(experiment, &clients, &measurement, row)?;

    let keys = server.client()?.keys_in_all_databases()?;
    let save = measure_save(trial, server, MissingData::of(recording, keys, row), row)?;

    let recorded_seconds = speed * trial.get(PERIOD);
    let by_requests =
        recorded_seconds * recording.requests_per_second() / measurement.recorder.requests as f64;
    let by_writes = recorded_seconds * recording.writes_per_second() / writes as f64;
    let requests = Cost {
        cpu_s: sample.cpu_s * by_requests,
        ..sample.times(by_writes)
    };
    put_period(trial, row, save, requests);
    Ok(())
}

/// Adds the latencies of the sample to the row, and returns the number of its writes.
fn put_sample(
    experiment: &Experiment,
    clients: &Clients,
    measurement: &Measurement,
    row: &mut Row,
) -> Result<u64> {
    let workload = &experiment.load.workload;
    let writes = workload.writes(&measurement.recorder);
    ensure!(
        writes.count() > 0,
        "the sample has no write: raise sample, or record again"
    );
    row.put(P50, writes.micros_at(50.0));
    row.put(P99, writes.micros_at(99.0));
    let reads = workload.reads(&measurement.recorder);
    row.put(READ_P99, (reads.count() > 0).then(|| reads.micros_at(99.0)));

    experiment.put(clients, measurement, row)?;
    Ok(writes.count())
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

/// Starts a save in the first third of a run, and adds the course of that run to the row.
fn show_save(
    trial: Trial<'_>,
    experiment: &Experiment,
    clients: &mut Clients,
    row: &mut Row,
) -> Result<()> {
    let mut client = experiment.deployment.client()?;
    let command = save_command(&mut client)?;
    let [begins, ends] = match command {
        REWRITE => ["a rewrite begins", "it ends"],
        _ => ["a snapshot begins", "it ends"],
    };
    let pause = trial.get(SAMPLE) / 3;
    let has_files = is_persistent(&trial.system.settings);

    let saver = Worker::start(move |_| {
        if !has_files {
            return Ok(Vec::new());
        }
        thread::sleep(pause);
        let begun_at = Instant::now();
        save(&mut client, command)?;
        Ok(vec![(begun_at, begins), (Instant::now(), ends)])
    });
    let course = clients.course_of(|clients| {
        let run = clients.run();
        run.and(saver.finish())
    })?;
    row.over_time.extend(course);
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
