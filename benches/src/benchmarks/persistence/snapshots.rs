//! The cost of snapshots and AOF rewrites: CPU time, copy-on-write memory and pauses.
//!
//! Every server is started and filled, and goes through one cycle under steady SETs over all keys: a quiet period, and
//! then a save. The quiet period is also the baseline for the cost of the save alone.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::{WRITE_RATE, turn_off_save_rules};
use crate::benchmarks::common::{BYTES_OR_RANGE, CORES, KEYS, RATE, fill_strings, megabytes, sets};
use crate::load::{Background, Client, Fields, KEY_BYTES, Probe, Requests, Worker};
use crate::measure::{Percentiles, Process, Recorder, Usage};
use crate::parameters::{Only, Parameter, Scenario, parameters};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Round, Trial};
use crate::server::{REWRITE, Server, save, save_command};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "snapshots",
    title: "Snapshots and AOF rewrites under writes",
    text: "Clients write to random keys during a whole cycle: a quiet period, and then BGSAVE, or BGREWRITEAOF if the \
        server has an AOF. The latency is that of a client that sends a GET every 0.5 ms. CPU times include all threads \
        and child processes; that of a snapshot is what it adds to the quiet period's.",
    examples: ["", "snapshot=fork,slices rate=0,25k,100k keys=5M"],
    params: parameters![
        SIZE,
        KEYS,
        BYTES_OR_RANGE.with_default("100"),
        RATE.within(0.0, 1e9),
        SECONDS,
        CORES.with_default("free"),
    ],
    rounds: 5,
    measure: round,
    directives: &[("save", Only::Never)],
    completes_saves: true,
    ..Benchmark::DEFAULT
};

const SIZE: Parameter<Option<u64>> =
    Parameter::new("size", "", "dataset size in bytes, keys included")
        .within(1.0, 1e13)
        .instead_of(KEYS);
const SECONDS: Parameter<Duration> = Parameter::new(
    "seconds",
    "1",
    "duration of the warm-up, and of the quiet period before a snapshot",
)
.within(0.001, 1e3);

pub(crate) const EXTRA_MB: Metric =
    Metric::lower_is_better("peak memory overhead", Unit::Megabytes);
pub(crate) const EXTRA_PERCENT: Metric =
    Metric::lower_is_better("peak memory overhead", Unit::Percent)
        .labeled("peak memory overhead, % of RSS");
pub(crate) const FORK_TIME: Metric =
    Metric::lower_is_better("fork time (latest_fork_usec)", Unit::Micros);
pub(crate) const WRITTEN: Metric = Metric::detail("SETs during the snapshot", Unit::Number);
pub(crate) const DURATION: Metric =
    Metric::detail("snapshot duration", Unit::Seconds).labeled("snapshot duration, s");
const MAX_LATENCY: Metric =
    Metric::lower_is_better("max GET latency during a snapshot", Unit::Millis);
const CPU: Metric = Metric::lower_is_better("CPU time of a snapshot", Unit::Seconds);
const CHILD_CPU: Metric = Metric::detail("child CPU", Unit::Seconds);
const P999: Metric = Metric::detail("p99.9", Unit::Millis);
const BASELINE_MAX: Metric = Metric::detail("baseline max", Unit::Millis);
const BASELINE_RSS: Metric = Metric::detail("baseline RSS", Unit::Megabytes);
const FILE_SIZE: Metric = Metric::detail("file", Unit::Megabytes);

/// The field of INFO that counts writes. A snapshot resets it, and a rewrite does not.
const CHANGES: &str = "rdb_changes_since_last_save";

/// The CPU time of a snapshot is reported only with a baseline of at least this many seconds, because a shorter
/// one varies too much.
const CPU_BASELINE_S: f64 = 0.5;

/// A row is invalid if the server has executed less than this share of the offered SETs during the snapshot.
const LEAST_OF_RATE: f64 = 0.5;

/// The time from one measured GET to the next.
const MEASURED_EVERY: Duration = Duration::from_micros(500);

/// The shortest pause between two readings of the memory.
const PAUSE: Duration = Duration::from_millis(5);
/// The pause after reading the memory use is at least this many times as long as the reading took. Otherwise,
/// reading that of a large child would occupy a core.
const PAUSE_TIMES: u32 = 4;

fn round(round: &mut Round) -> Result<()> {
    turn_off_save_rules(round);
    round.measure_on_new_servers(|trial, server, row| {
        let mut load = Load::start(trial, server)?;
        load.measure_cycle(row)?;
        load.finish()
    })
}

fn keys_of(scenario: &Scenario) -> Result<u32> {
    let keys = match scenario.get(SIZE) {
        None => scenario.get(KEYS),
        Some(size) => {
            let keys = size as f64 / (KEY_BYTES + scenario.get(BYTES_OR_RANGE).mean()) as f64;
            let keys = keys.floor().to_string().parse();
            keys.context("the size has too many keys: use larger values")?
        }
    };
    ensure!(keys > 0, "the size is smaller than one key");
    Ok(keys)
}

/// A filled server that takes steady writes.
struct Load<'a> {
    trial: Trial<'a>,
    server: &'a Server,
    client: Client,
    keys: u32,
    writer: Worker<Recorder>,
    save_command: &'static str,
    /// The least memory that the server had before a save.
    base_bytes: u64,
}

impl<'a> Load<'a> {
    /// Fills the server, starts the writes, and lets them warm up.
    fn start(trial: Trial<'a>, server: &'a Server) -> Result<Self> {
        let keys = keys_of(trial.scenario)?;
        let mut client = fill_strings(trial, server, keys)?;
        let save_command = save_command(&mut client)?;

        let rate = trial.get(WRITE_RATE);
        let writer = Background::of_one_writer(rate).send_to(server.addr, sets(trial, keys)?)?;
        thread::sleep(trial.get(SECONDS));
        Ok(Self {
            trial,
            server,
            client,
            keys,
            writer,
            save_command,
            base_bytes: server.process.bytes_with_children()?,
        })
    }

    /// Measures a quiet period and the save after it.
    fn measure_cycle(&mut self, row: &mut Row) -> Result<()> {
        let Self {
            trial,
            server,
            keys,
            save_command,
            ..
        } = *self;
        let client = &mut self.client;

        let (changes_at_save, quiet) = observe(trial, server, keys, || {
            thread::sleep(trial.get(SECONDS));
            client.info("persistence")?.integer(CHANGES)
        })?;

        // The server may have released the buffers of the fill by now.
        self.base_bytes = self.base_bytes.min(server.process.bytes_with_children()?);
        let peak = watch_peak(server.process);
        let (info, saving) = observe(trial, server, keys, || save(client, save_command))?;
        let extra = peak.finish()?.saturating_sub(self.base_bytes) as f64;

        let sets_while_saving = match save_command {
            REWRITE => info.integer(CHANGES)?.saturating_sub(changes_at_save),
            _ => info.integer(CHANGES)?,
        };
        let offered = f64::from(trial.get(WRITE_RATE)) * saving.wall_s;
        row.put(WRITTEN, sets_while_saving as f64);
        if (sets_while_saving as f64) < (LEAST_OF_RATE * offered).floor() {
            row.invalidate(
                "the server executed less than half of the offered SETs during the snapshot",
            );
        }

        row.put(EXTRA_MB, extra / 1e6);
        row.put(EXTRA_PERCENT, 100.0 * extra / self.base_bytes as f64);
        self.put_save(row, &quiet, &saving, &info)
    }

    /// Adds the cost of the save alone. `info` is from its end.
    fn put_save(
        &mut self,
        row: &mut Row,
        quiet: &Observed,
        saving: &Observed,
        info: &Fields,
    ) -> Result<()> {
        row.put(MAX_LATENCY, saving.latency_us.max / 1e3);
        // A server that has not forked reports 0.
        let fork_us = self.client.info("stats")?.integer("latest_fork_usec").ok();
        row.put(FORK_TIME, fork_us.filter(|&us| us > 0).map(|us| us as f64));

        let baseline_cpu = saving.wall_s * quiet.usage.cpu / quiet.wall_s;
        let cpu = (saving.usage.cpu - baseline_cpu).max(saving.usage.children);
        let cpu = (quiet.wall_s >= CPU_BASELINE_S).then_some(cpu);
        row.put(CPU, cpu);
        row.put(CHILD_CPU, saving.usage.children);
        row.put(DURATION, saving.wall_s);

        row.put(P999, saving.latency_us.p999 / 1e3);
        row.put(BASELINE_MAX, quiet.latency_us.max / 1e3);
        row.put(BASELINE_RSS, megabytes(self.base_bytes));
        row.put(FILE_SIZE, megabytes(self.server.data_bytes()));
        let copied = match self.save_command {
            REWRITE => "aof_last_cow_size",
            _ => "rdb_last_cow_size",
        };
        row.put(
            Metric::detail(copied, Unit::Megabytes),
            info.integer(copied).ok().map(megabytes),
        );
        Ok(())
    }

    fn finish(self) -> Result<()> {
        self.writer.finish()?.counts.ensure_accepted()
    }
}

/// The resource use and the latencies of a server during one period.
struct Observed {
    wall_s: f64,
    usage: Usage,
    /// How long single GETs waited.
    latency_us: Percentiles,
}

/// Runs `work` while a client sends GETs. Returns its result, with the latency and the CPU time.
fn observe<T>(
    trial: Trial<'_>,
    server: &Server,
    keys: u32,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, Observed)> {
    // The measured client only reads, so that `rate` is the rate of all writes.
    let gets = Requests::of_command("GET key:__key__", 0, 1, keys, !trial.seed)?;
    let client = Probe::skipping(MEASURED_EVERY).send_to(server.addr, gets)?;
    let begin = Instant::now();
    let (result, usage) = server.process.usage_during(work)?;
    let wall_s = begin.elapsed().as_secs_f64();

    let samples = client.finish()?;
    samples.counts.ensure_accepted()?;
    ensure!(samples.counts.replies > 0, "no GET was answered");
    let observed = Observed {
        wall_s,
        usage,
        latency_us: samples.latencies().percentiles(),
    };
    Ok((result, observed))
}

/// Reads the memory of a process and its children again and again. The worker returns the peak.
fn watch_peak(process: Process) -> Worker<u64> {
    Worker::start(move |stop| {
        let mut peak = 0;
        loop {
            let begin = Instant::now();
            peak = process.bytes_with_children()?.max(peak);
            if stop.load(Ordering::Relaxed) {
                return Ok(peak);
            }
            thread::sleep(PAUSE.max(PAUSE_TIMES * begin.elapsed()));
        }
    })
}
