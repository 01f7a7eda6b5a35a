//! The phases `hot` and `cold`: GETs of values that are in memory, and of values that must be fetched.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use dovetail_testkit::value::write_request;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::DEPTH;
use super::dataset::tiered;
use super::disk::Disk;
use crate::benchmarks::common::{KEYS, SECONDS};
use crate::load::{Background, Client, Generator, Limit, Probe, Requests, Worker, key_name};
use crate::measure::{Percentiles, Recorder};
use crate::parameters::rounded_down;
use crate::record::{Metric, Row, Unit};
use crate::round::Trial;
use crate::server::Server;

/// The names of the metrics that are also compared with the server without a store.
pub(super) const HOT_CPU: Metric =
    Metric::lower_is_better("server CPU time per hot GET", Unit::Micros);
pub(super) const TAIL: Metric =
    Metric::lower_is_better("hot GET p99.9 latency under cold load", Unit::Micros);
const FETCHED: Metric = Metric::detail("fetched", Unit::Percent);
const SINGLE_P50: Metric =
    Metric::lower_is_better("cold GET p50 latency with one client", Unit::Micros);
const DISK_SINGLE_P50: Metric = Metric::detail("disk QD1 p50", Unit::Micros);
const SHARE_OF_DISK: Metric =
    Metric::higher_is_better("cold GET throughput / raw disk IOPS", Unit::Number);
const COLD_GETS: Metric = Metric::detail("cold GETs/s", Unit::PerSecond);
const DISK_IOPS: Metric = Metric::detail("disk IOPS", Unit::PerSecond);
const COLD_P50: Metric = Metric::detail("cold p50", Unit::Micros);
const DISK_P50: Metric = Metric::detail("disk p50", Unit::Micros);
const COLD_CPU: Metric = Metric::detail("cold CPU", Unit::Micros);
const READ_PER_FETCH: Metric =
    Metric::detail("read per fetch", Unit::Bytes).labeled("read B/fetch");
const PIPELINED_SHARE: Metric = Metric::higher_is_better(
    "pipelined cold GET throughput / raw disk IOPS",
    Unit::Number,
);
const PIPELINED_GETS: Metric = Metric::detail("pipelined GETs/s", Unit::PerSecond);
const PIPELINED_CPU: Metric = Metric::detail("pipelined CPU", Unit::Micros);
const LOADED_MAX: Metric = Metric::highest("loaded max", Unit::Millis);
const BACKGROUND_GETS: Metric = Metric::detail("background GETs/s", Unit::PerSecond);
const UNLOADED_P999: Metric = Metric::detail("unloaded p99.9", Unit::Micros);
const UNLOADED_MAX: Metric = Metric::highest("unloaded max", Unit::Millis);

/// One in this many keys belongs to the hot keys whose GETs are measured for CPU time.
pub(super) const HOT_FRACTION: u32 = 50;
/// The readers whose latency is measured ask only for this many keys. So they read each key often, and it stays hot.
pub(super) const WATCHED_KEYS: u32 = 200;
/// The time from one request of these readers to the next.
const INTERVAL: Duration = Duration::from_micros(250);
/// The readers that take turns where overdue requests are queued. One alone would fall behind without end if each of
/// its requests took a little longer than [`INTERVAL`], which is no wait that independent clients have.
const READERS: u32 = 8;
/// The minimum and the maximum number of times that `make_hot` reads each key.
const WARMING: (u32, u32) = (4, 30);
/// The connections and the pipeline of the hot GETs whose CPU time is measured.
const HOT_CLIENTS: usize = 16;
const HOT_PIPELINE: usize = 16;
/// Cold GETs are measured without pipelining, and with this many GETs in each batch.
const COLD_PIPELINE: usize = 16;
/// The pause of the thread that sends cold GETs at a fixed rate. After a long one it would send a burst, and hot GETs
/// would wait for that.
const PAUSE: Duration = Duration::from_micros(50);

/// Measures the CPU time of GETs of hot values.
pub(super) fn hot(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let keys = trial.get(KEYS) / HOT_FRACTION;
    let mut client = server.client()?;
    make_hot(&mut client, keys)?;
    let gets = gets(keys, HOT_PIPELINE, trial.seed)?;
    let run = read(trial, server, gets, HOT_CLIENTS)?;
    row.put(HOT_CPU, run.cpu_us);
    row.put(FETCHED, 100.0 * run.fetched);
    Ok(())
}

/// Measures GETs of random keys beside the raw disk baseline, and the latencies of hot GETs without and with them.
pub(super) fn cold(
    trial: Trial<'_>,
    server: &Server,
    has_store: bool,
    disk: &mut Disk,
    row: &mut Row,
) -> Result<()> {
    let keys = trial.get(KEYS);
    let depth = trial.get(DEPTH);
    let mut seeds = SmallRng::seed_from_u64(trial.seed);
    let mut gets = |pipeline| gets(keys, pipeline, seeds.next_u64());
    let half_of_disk_rate = disk.reads_per_second(trial)? / 2.0;

    // Returns the results of the raw disk baseline and of the server, and the share of the GETs that count.
    let mut compare = |clients, pipeline| {
        let raw = disk.read_at_random(trial, clients * pipeline)?;
        let run = read(trial, server, gets(pipeline)?, clients)?;
        // Other servers fetch nothing, or do not say what they fetch, so all their GETs count.
        let fetched = if has_store { run.fetched } else { 1.0 };
        anyhow::Ok((raw, run, fetched))
    };

    let (raw, run, _) = compare(1, 1)?;
    let single = run.outcome.latencies().percentiles();
    row.put(SINGLE_P50, single.p50);
    row.put(DISK_SINGLE_P50, raw.median);

    let (raw, run, fetched) = compare(depth, 1)?;
    let per_second = fetched * run.outcome.per_second();
    let share = per_second / raw.per_second;
    row.put(SHARE_OF_DISK, share);
    row.put(COLD_GETS, per_second);
    row.put(DISK_IOPS, raw.per_second);
    row.put(COLD_P50, run.outcome.latencies().percentiles().p50);
    row.put(DISK_P50, raw.median);
    row.put(COLD_CPU, run.cpu_us);
    row.put(FETCHED, has_store.then_some(100.0 * fetched));
    row.put(READ_PER_FETCH, run.read_bytes / fetched);

    let (raw, run, fetched) = compare(depth, COLD_PIPELINE)?;
    let per_second = fetched * run.outcome.per_second();
    row.put(PIPELINED_SHARE, per_second / raw.per_second);
    row.put(PIPELINED_GETS, per_second);
    row.put(PIPELINED_CPU, run.cpu_us);

    make_hot(&mut server.client()?, WATCHED_KEYS)?;
    let alone = hot_latency(trial, server.addr, None)?;
    let load = Background {
        rate: rounded_down(half_of_disk_rate),
        connections: depth,
        pause: PAUSE,
    };
    let load = load.send_to(server.addr, gets(1)?)?;
    let beside = hot_latency(trial, server.addr, Some(&load));
    load.finish()?.counts.ensure_found()?;
    let beside = beside?;

    row.put(TAIL, beside.p999);
    row.put(LOADED_MAX, beside.max / 1e3);
    row.put(BACKGROUND_GETS, half_of_disk_rate);
    row.put(UNLOADED_P999, alone.p999);
    row.put(UNLOADED_MAX, alone.max / 1e3);
    Ok(())
}

/// Reads the first `keys` keys again and again, until none of them has to be fetched.
pub(super) fn make_hot(client: &mut Client, keys: u32) -> Result<()> {
    for pass in 1..=WARMING.1 {
        let before = fetches(client);
        client.send_each(keys, |key, out| {
            write_request(&["GET", &key_name(key)], out)
        })?;
        if pass >= WARMING.0 && fetches(client) == before {
            break;
        }
    }
    Ok(())
}

/// Starts a single reader of hot keys, which skips its overdue requests.
pub(super) fn start_hot_reader(addr: SocketAddr, seed: u64) -> Result<Worker<Recorder>> {
    Probe::skipping(INTERVAL).send_to(addr, gets(WATCHED_KEYS, 1, seed)?)
}

/// Measures the latencies of the readers of hot keys. `load` is stopped together with them: if the server cannot keep
/// up, they would otherwise wait for their overdue requests behind an ever longer queue.
fn hot_latency(
    trial: Trial<'_>,
    addr: SocketAddr,
    load: Option<&Worker<Recorder>>,
) -> Result<Percentiles> {
    let start = |index: u32| {
        let pace = Probe::queuing(INTERVAL * READERS, INTERVAL * index);
        pace.send_to(addr, gets(WATCHED_KEYS, 1, trial.seed ^ u64::from(index))?)
    };
    let readers = (0..READERS).map(start).collect::<Result<Vec<_>>>()?;
    thread::sleep(trial.get(SECONDS));
    load.into_iter().for_each(Worker::ask_to_stop);
    readers.iter().for_each(Worker::ask_to_stop);
    let mut samples = Recorder::default();
    for reader in readers {
        samples.add(reader.finish()?);
    }
    samples.counts.ensure_found()?;
    Ok(samples.latencies().percentiles())
}

/// GETs of random keys among the first `keys`.
fn gets(keys: u32, pipeline: usize, seed: u64) -> Result<Requests> {
    Requests::of_command("GET key:__key__", 0, pipeline, keys, seed)
}

/// The number of values that the server has fetched; 0 if it does not report any.
fn fetches(client: &mut Client) -> u64 {
    tiered(client, "total_fetches").unwrap_or(0)
}

/// The result of a load of GETs. The numbers are averages for one GET.
struct Run {
    outcome: Recorder,
    cpu_us: f64,
    /// The values that were fetched.
    fetched: f64,
    /// The bytes that the kernel has read from the disk.
    read_bytes: f64,
}

/// Sends GETs as fast as the server answers them.
fn read(trial: Trial<'_>, server: &Server, mut gets: Requests, clients: usize) -> Result<Run> {
    let process = server.process;
    let mut client = server.client()?;
    let read_bytes = || process.fields_of("io")?.integer("read_bytes");
    let mut generator = Generator::connect(server.addr, clients)?;
    let before = (fetches(&mut client), read_bytes()?);
    let limit = Limit::Time(trial.get(SECONDS));
    let (outcome, usage) = process.usage_during(|| generator.run_closed(&mut gets, limit))?;
    outcome.counts.ensure_found()?;
    let requests = outcome.requests as f64;
    Ok(Run {
        outcome,
        cpu_us: 1e6 * usage.cpu / requests,
        fetched: fetches(&mut client).saturating_sub(before.0) as f64 / requests,
        read_bytes: (read_bytes()? - before.1) as f64 / requests,
    })
}
