//! The cost of a snapshot: CPU time, copy-on-write memory, and the latency that fork adds.
//!
//! Every server is started and filled, and makes a snapshot under steady SETs over all keys. The SETs are also
//! measured without a snapshot, so that their own cost can be subtracted.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::benchmarks::common::{BYTES, CORES, KEYS, RATE, fill_strings, megabytes, sets};
use crate::load::{Client, KEY_BYTES, OpenLoop, Pace, Requests, Worker};
use crate::measure::{Percentiles, Process, Usage};
use crate::parameters::Parameter;
use crate::record::Row;
use crate::round::{Benchmark, Trial};
use crate::server::{Server, save};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "snapshots",
    title: "Snapshots under writes: fork and copy-on-write",
    text: "Each server runs BGSAVE while clients write to random keys. The latency is that of a client that sends a GET \
        every 0.5 ms. The CPU time is that of the server and its child processes, minus that of the same writes \
        without a snapshot.",
    params: &[
        Parameter::integer("size", "", "dataset size in bytes, keys included")
            .within(1.0, 1e13)
            .instead_of("keys"),
        KEYS,
        BYTES.with_default("100"),
        RATE.within(0.0, 1e9),
        Parameter::text(
            "seconds",
            "1",
            "duration of the warm-up, and of the baseline without a snapshot",
        )
        .within(0.001, 1e3),
        CORES.with_default("free"),
    ],
    has_servers: true,
    rounds: 5,
    measure: |round| round.measure_on_new_servers(measure),
};

pub(crate) const EXTRA_MB: &str = "peak memory overhead, MB";
pub(crate) const EXTRA_PERCENT: &str = "peak memory overhead, % of RSS";
pub(crate) const FORK_TIME: &str = "fork time (latest_fork_usec), us";
pub(crate) const WRITTEN: &str = "SETs during the snapshot";
pub(crate) const DURATION: &str = "snapshot duration, s";

/// The CPU time of a snapshot is reported only with a baseline of at least this many seconds, because the kernel
/// counts it in ticks of 10 ms.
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

fn measure(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let keys = match scenario.given("size") {
        None => scenario.u32_of("keys"),
        Some(_) => {
            let keys = scenario.number_of("size") / (KEY_BYTES + scenario.usize_of("bytes")) as f64;
            let keys = keys.floor().to_string().parse();
            keys.context("the size has too many keys: use larger values")?
        }
    };
    ensure!(keys > 0, "the size is smaller than one key");
    let mut client = fill_strings(trial, server, keys)?;
    measure_snapshot(trial, server, &mut client, keys, row)
}

/// Measures a snapshot during steady writes.
fn measure_snapshot(
    trial: Trial<'_>,
    server: &Server,
    client: &mut Client,
    keys: u32,
    row: &mut Row,
) -> Result<()> {
    let rate = trial.scenario.u32_of("rate");
    let span = trial.scenario.duration_of("seconds");
    let writer = OpenLoop::of_one_writer(rate).send_to(server.addr, sets(trial, keys, 1)?)?;
    thread::sleep(span);
    let ((), before) = observe(trial, server, keys, || {
        thread::sleep(span);
        Ok(())
    })?;

    let base = server.process.bytes_with_children()?;
    let peak = watch_peak(server.process);
    let (info, during) = observe(trial, server, keys, || save(client, "BGSAVE"))?;
    let extra = peak.finish()?.saturating_sub(base) as f64;
    writer.finish()?.ensure_accepted()?;

    let baseline_cpu = during.wall_s * before.usage.cpu / before.wall_s;
    let slowest_ms = during.latency_us.max / 1e3;
    row.lower_is_better(EXTRA_MB, extra / 1e6);
    row.lower_is_better(EXTRA_PERCENT, 100.0 * extra / base as f64);
    row.lower_is_better("max GET latency during a snapshot, ms", slowest_ms);

    // A server that has not forked reports 0.
    let fork_us = client.info("stats")?.integer("latest_fork_usec").ok();
    row.lower_is_better(FORK_TIME, fork_us.filter(|&us| us > 0).map(|us| us as f64));
    let cpu = (during.usage.cpu - baseline_cpu).max(during.usage.children);
    let cpu = (before.wall_s >= CPU_BASELINE_S).then_some(cpu);
    row.lower_is_better("CPU time of a snapshot, s", cpu);
    row.detail("child CPU s", during.usage.children);
    row.detail(DURATION, during.wall_s);

    // These are the changes that the snapshot lacks.
    let written = info.integer("rdb_changes_since_last_save")? as f64;
    row.detail(WRITTEN, written);
    if written < (LEAST_OF_RATE * f64::from(rate) * during.wall_s).floor() {
        row.invalidate(
            "the server executed less than half of the offered SETs during the snapshot",
        );
    }

    row.detail("p99.9 ms", during.latency_us.p999 / 1e3);
    row.detail("baseline max ms", before.latency_us.max / 1e3);
    row.detail("baseline RSS MB", megabytes(base));
    row.detail("file MB", megabytes(server.data_bytes()));
    let copied = info.integer("rdb_last_cow_size").ok();
    row.detail("rdb_last_cow_size MB", copied.map(megabytes));
    Ok(())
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
    let client = Pace::skipping(MEASURED_EVERY).send_to(server.addr, gets)?;
    let begin = Instant::now();
    let (result, usage) = server.process.usage_during(work)?;
    let wall_s = begin.elapsed().as_secs_f64();

    let samples = client.finish()?;
    samples.counts.ensure_accepted()?;
    ensure!(samples.counts.replies > 0, "no GET was answered");
    let observed = Observed {
        wall_s,
        usage,
        latency_us: samples.latencies.percentiles(),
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
