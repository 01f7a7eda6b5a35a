//! The cost of a snapshot: CPU time, copy-on-write memory, and the latency that fork adds.
//!
//! Every server is started and filled. It optionally makes a first snapshot while one client sends only PINGs. Then
//! it makes one under steady SETs over all keys. The SETs are also measured for a second without a snapshot, so that
//! their own cost can be subtracted.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::common::{BYTES, CORES, KEYS, RATE, fill_strings, megabytes, sets};
use crate::load::{Client, KEY_BYTES, OpenLoop, Pace, Requests, Worker};
use crate::measure::{Percentiles, Process, Usage};
use crate::parameters::Parameter;
use crate::record::Row;
use crate::round::{Benchmark, Trial};
use crate::server::{Server, save};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "snapshots",
    title: "Snapshots under writes: fork and copy-on-write",
    text: "Each server runs BGSAVE while clients write to random keys. The latency is that of a client that sends a SET \
        every 0.5 ms. The CPU time is that of the server and its child processes, minus that of the same writes \
        without a snapshot.",
    params: &[
        Parameter::integer("size", "", "dataset size in bytes, keys included")
            .within(1.0, 1e13)
            .instead_of("keys"),
        KEYS,
        BYTES.with_default("100"),
        RATE.within(0.0, 1e9),
        Parameter::switch("quiet", "also measure a snapshot without writes, first"),
        CORES.with_default("free"),
    ],
    has_servers: true,
    rounds: 5,
    measure: |round| round.measure_on_new_servers(measure),
};

/// How long PINGs are sent before the fork, and how long after it.
const BEFORE: Duration = Duration::from_millis(300);
const AFTER: Duration = Duration::from_millis(250);

/// How long SETs run before the second snapshot, so that memory no longer grows because of them.
const WRITING: Duration = Duration::from_secs(1);

/// How long SETs are measured without a snapshot.
const WITHOUT: Duration = Duration::from_secs(1);

/// The time from one measured SET to the next.
const MEASURED_EVERY: Duration = Duration::from_micros(500);

/// The pause before the snapshot, in which the thread that sends the PINGs can start.
const CLIENT_START: Duration = Duration::from_millis(10);
/// The shortest pause between two readings of the memory.
const PAUSE: Duration = Duration::from_millis(20);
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
    if scenario.text_of("quiet") == "yes" {
        quiet(server, &mut client, row)?;
    }
    busy(trial, server, &mut client, keys, row)
}

/// Measures a snapshot without writes.
fn quiet(server: &Server, client: &mut Client, row: &mut Row) -> Result<()> {
    let pace = Pace::skipping(Duration::ZERO);
    let longest_ping_ms = |time: Duration| -> Result<Worker<f64>> {
        let pings = pace.send_to(server.addr, Requests::of_command("PING", 0, 1, 1, 0)?)?;
        Ok(Worker::start(move |_| {
            thread::sleep(time);
            Ok(pings.finish()?.latencies.percentiles().max / 1e3)
        }))
    };
    let resident = server.process.resident_bytes()?;
    let before_ms = longest_ping_ms(BEFORE)?.finish()?;
    // The PINGs stop soon after the fork: they would take CPU time from the child.
    let pings = longest_ping_ms(CLIENT_START + AFTER)?;
    thread::sleep(CLIENT_START);
    let begin = Instant::now();
    let (_, usage) = server.process.usage_during(|| save(client, "BGSAVE"))?;
    row.detail("quiet wall s", begin.elapsed().as_secs_f64());
    row.lower_is_better("CPU time of the child without writes, s", usage.children);
    row.lower_is_better(
        "max PING latency at the start of a snapshot without writes, ms",
        pings.finish()?,
    );
    let fork_us = client.info("stats")?.integer("latest_fork_usec");
    let fork_us = fork_us.ok().map(|us| us as f64);
    row.lower_is_better("fork time (latest_fork_usec), us", fork_us);
    row.detail("baseline PING max ms", before_ms);
    row.detail("file MB", megabytes(server.data_bytes()));
    row.detail("RSS MB", megabytes(resident));
    Ok(())
}

/// Measures a snapshot during steady writes.
fn busy(
    trial: Trial<'_>,
    server: &Server,
    client: &mut Client,
    keys: u32,
    row: &mut Row,
) -> Result<()> {
    let writer = OpenLoop::of_one_writer(trial.scenario.u32_of("rate"))
        .send_to(server.addr, sets(trial, keys, 1)?)?;
    thread::sleep(WRITING);
    let ((), before) = observe(trial, server, keys, || {
        thread::sleep(WITHOUT);
        Ok(())
    })?;
    let base = server.process.bytes_with_children()?;
    let peak = watch_peak(server.process);
    let commands = |client: &mut Client| client.info("stats")?.integer("total_commands_processed");
    let earlier = commands(client)?;
    let (info, during) = observe(trial, server, keys, || save(client, "BGSAVE"))?;
    let written = commands(client)? - earlier;
    let extra = peak.finish()?.saturating_sub(base) as f64;
    writer.finish()?.ensure_accepted()?;
    // Use user and system time, because the exact CPU time omits threads that have ended.
    let own_cpu = |observed: &Observed| observed.usage.user + observed.usage.system;
    let baseline_cpu = during.wall_s * own_cpu(&before) / before.wall_s;
    let slowest_ms = during.latency_us.max / 1e3;
    row.lower_is_better("max SET latency during a snapshot, ms", slowest_ms);
    let memory = "peak memory overhead (copy-on-write)";
    row.lower_is_better(&format!("{memory}, MB"), extra / 1e6);
    let percent = 100.0 * extra / base as f64;
    row.lower_is_better(&format!("{memory}, % of RSS"), percent);
    let cpu = during.usage.children + (own_cpu(&during) - baseline_cpu).max(0.0);
    row.lower_is_better("CPU time of a snapshot, s", cpu);
    row.detail("child CPU s", during.usage.children);
    row.detail("wall s", during.wall_s);
    row.detail("k commands/s", written as f64 / during.wall_s / 1e3);
    row.detail("p99.9 ms", during.latency_us.p999 / 1e3);
    row.detail("baseline max ms", before.latency_us.max / 1e3);
    row.detail("baseline RSS MB", megabytes(base));
    let copied = info.integer("rdb_last_cow_size").ok();
    row.detail("rdb_last_cow_size MB", copied.map(megabytes));
    Ok(())
}

/// The resource use and the latencies of a server during one period.
struct Observed {
    wall_s: f64,
    usage: Usage,
    /// How long single SETs waited.
    latency_us: Percentiles,
}

fn observe<T>(
    trial: Trial<'_>,
    server: &Server,
    keys: u32,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, Observed)> {
    // The measured client writes other keys than the client that sends the steady load.
    let seed = !trial.seed;
    let sets = sets(Trial { seed, ..trial }, keys, 1)?;
    let client = Pace::skipping(MEASURED_EVERY).send_to(server.addr, sets)?;
    let begin = Instant::now();
    let (result, usage) = server.process.usage_during(work)?;
    let wall_s = begin.elapsed().as_secs_f64();
    let samples = client.finish()?;
    samples.counts.ensure_accepted()?;
    ensure!(samples.counts.replies > 0, "no write was answered");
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
