//! Durable data on a disk: Dovetail with tiering and each persistence backend, beside Apache Kvrocks with the same memory.
//!
//! Each measurement has a new server, which is loaded, read, written, killed, and started again.

mod cost;
mod shapes;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use self::cost::{Cost, Files, settle};
use self::shapes::{Data, SHAPES, Type};
use super::common::{CORES, chosen, megabytes};
use crate::load::{Client, Distribution, KeyStream, ReplyCounts};
use crate::parameters::{Parameter, Role, parameters, rounded_down};
use crate::plugins;
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Round, Trial};
use crate::server::{Server, System, save};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "on-disk",
    title: "Durable data on a disk, with the same memory",
    text: "Each server gets more data than its memory, and keeps them across kill -9. Values compress to half. CPU time \
        is that of all threads, until background work has ended. Reads, writes and the restart find no file in the \
        page cache.",
    examples: ["", "data=strings,hashes maxmemory=64M"],
    params: parameters![
        DATA,
        PERSISTENCE,
        MAXMEMORY,
        SIZE,
        LENGTH.only_with(
            DATA,
            &["hashes", "sorted-sets", "cold-hashes", "cold-sorted-sets"]
        ),
        REQUESTS,
        QUIET,
        CORES.with_default("free"),
    ],
    rounds: 1,
    measure: round,
    suits: |peer| peer.is_kvrocks() || peer.has_tiering(),
    need_of_servers: |servers, param| {
        let is_unused = param == PERSISTENCE.name && servers.iter().all(System::is_kvrocks);
        is_unused.then_some("a server besides Kvrocks")
    },
    ..Benchmark::DEFAULT
};

const DATA: Parameter<&str> = Parameter::new("data", "all", "the kind of data")
    .one_of(|| SHAPES.iter().map(|row| row.0).collect());
const PERSISTENCE: Parameter<&str> =
    Parameter::list("persistence", "hybrid", "Dovetail's persistence backend").one_of(|| {
        Vec::from_iter(
            plugins::backends()
                .persistence()
                .iter()
                .map(|entry| entry.name),
        )
    });
const MAXMEMORY: Parameter<u64> =
    Parameter::new("maxmemory", "256M", "the memory of each server, in bytes").within(2e6, 1e13);
const SIZE: Parameter<Option<u64>> = Parameter::new(
    "size",
    "",
    "bytes of data; by default 1 to 10 times maxmemory, depending on their kind",
)
.within(1e3, 1e11);
const LENGTH: Parameter<u32> =
    Parameter::new("length", "100k", "elements of a hash or a sorted set").within(2.0, 1e7);
const REQUESTS: Parameter<u32> =
    Parameter::new("requests", "20k", "requests of each kind after the load")
        .within(1.0, 1e8)
        .with_role(Role::Setting);
const QUIET: Parameter<Duration> =
    Parameter::new("quiet", "1", "idle seconds that end background work")
        .within(0.001, 1e3)
        .with_role(Role::Setting);

const PEAK_RSS: Metric = Metric::lower_is_better("peak RSS", Unit::Megabytes);
const LOAD_CPU: Metric =
    Metric::lower_is_better("server CPU time per element loaded", Unit::Micros);
const WRITE_AMPLIFICATION: Metric =
    Metric::lower_is_better("bytes written per byte of data", Unit::Number);
const SPACE_AMPLIFICATION: Metric =
    Metric::lower_is_better("bytes on disk per byte of data", Unit::Number);
const PEAK_SPACE: Metric = Metric::detail("peak on disk / data", Unit::Number);
const DATA_SIZE: Metric = Metric::detail("data", Unit::Megabytes);
const LOAD_TIME: Metric = Metric::detail("load", Unit::Seconds);
const READ_CPU: Metric = Metric::lower_is_better("server CPU time per read", Unit::Micros);
const DISK_PER_READ: Metric =
    Metric::detail("read from disk per request", Unit::Bytes).labeled("disk B/read");
const SKEWED_READ_CPU: Metric =
    Metric::lower_is_better("server CPU time per read with Zipf 0.99", Unit::Micros);
const WRITE_CPU: Metric = Metric::lower_is_better("server CPU time per write", Unit::Micros);
const WRITTEN_PER_WRITE: Metric = Metric::lower_is_better("bytes written per write", Unit::Number);
const RESTART_TIME: Metric = Metric::lower_is_better("first answer after kill -9", Unit::Seconds);
const RESTART_READ: Metric = Metric::detail("restart read", Unit::Megabytes);
const RESTART_CPU: Metric = Metric::detail("restart CPU", Unit::Seconds);
const RESTART_PEAK_RSS: Metric = Metric::detail("restart peak RSS", Unit::Megabytes);

/// The pipeline depth of requests for strings. Requests for collections have no pipeline.
const STRING_PIPELINE: usize = 64;
/// The number of elements that are checked after the restart.
const CHECKED: u32 = 1000;

fn round(round: &mut Round) -> Result<()> {
    let systems = std::mem::take(&mut round.systems);
    let (kvrocks, mut others): (Vec<_>, Vec<_>) = systems.into_iter().partition(System::is_kvrocks);
    others.retain(System::has_tiering);
    round.systems = others;
    round.split_systems_by(PERSISTENCE.name)?;
    round.systems.extend(kvrocks);
    round.measure_each(measure)
}

/// The system with the memory of the scenario, and with a log that survives the end of the process.
fn configured(trial: Trial<'_>) -> System {
    let memory = trial.get(MAXMEMORY) as f64;
    let backend = &trial.system.variant;
    let options = if trial.system.is_kvrocks() {
        let mebibytes = |share: f64| rounded_down(memory * share / f64::from(1 << 20)).max(1);
        // It keeps no old log for replicas, because Dovetail does not either.
        format!(
            "--rocksdb.block_cache_size {} --rocksdb.write_buffer_size {} --rocksdb.max_write_buffer_number 3 \
             --rocksdb.compression snappy --rocksdb.wal_ttl_seconds 0 --rocksdb.wal_size_limit_mb 0",
            mebibytes(0.5),
            mebibytes(0.125),
        )
    } else {
        let has_log = if backend == "rdb" { "no" } else { "yes" };
        format!(
            "--maxmemory {memory} --tiered-store log --persistence-backend {backend} --appendonly {has_log}"
        )
    };

    // The options of the user come last, so that they count.
    trial.system.with_defaults(options.split(' '))
}

/// Loads, reads and changes the data. Then kills the server, and checks what it recovers.
fn measure(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let shape = *chosen(trial, DATA, SHAPES)?;
    let bytes = match scenario.get(SIZE) {
        Some(size) => size as f64,
        None => shape.times * scenario.get(MAXMEMORY) as f64,
    };
    let data = Data::new(shape, bytes, scenario.get(LENGTH));

    let system = configured(trial);
    let mut server = trial.testbed.start_empty(&system)?;
    let files = Files(server.directory().to_owned());
    server.watched(|server| {
        let run = Run {
            trial,
            server,
            files: &files,
            data,
        };
        run.load(row)?;
        run.reads(row)?;
        run.writes(row)?;
        let peak = server.process.peak_resident_bytes()?;
        row.put(PEAK_RSS, megabytes(peak));
        Ok(())
    })?;

    let directory = server.crash();
    files.sync_and_evict();
    let core = trial.testbed.pinning.server;
    let server = trial.testbed.start_in(&system, directory, core)?;
    recovered(&server, data, row).context("after kill -9")
}

/// A server with its data.
struct Run<'a> {
    trial: Trial<'a>,
    server: &'a Server,
    files: &'a Files,
    data: Data,
}

impl Run<'_> {
    /// Writes all data, and reports the CPU time, the bytes written and the space on the disk.
    fn load(&self, row: &mut Row) -> Result<()> {
        let data = self.data;
        let mut client = self.server.client()?;
        let begin = Instant::now();
        let load = || {
            let mut sent = 0;
            let loaded = client.send_each(data.loads(), |number, out| {
                sent = number;
                data.load(number, out);
            });
            let percent = 100 * u64::from(sent) / u64::from(data.loads());
            loaded.with_context(|| format!("at {percent} % of {} elements", data.elements))?;
            if self.trial.system.variant == "rdb" {
                save(&mut client, "BGSAVE")?;
            }
            self.settle()
        };

        let (cost, peak) =
            (self.files).peak_during(|| Cost::of(self.server, data.elements, load))?;

        row.put(LOAD_CPU, cost.cpu_us);
        let written = cost.written * f64::from(data.elements) / data.bytes();
        row.put(WRITE_AMPLIFICATION, written);
        let space = self.files.space() as f64 / data.bytes();
        row.put(SPACE_AMPLIFICATION, space);
        row.put(PEAK_SPACE, peak as f64 / data.bytes());
        row.put(DATA_SIZE, data.bytes() / 1e6);
        row.put(LOAD_TIME, begin.elapsed().as_secs_f64());
        Ok(())
    }

    /// Measures reads of uniformly random elements and, for strings, of a Zipf distribution.
    fn reads(&self, row: &mut Row) -> Result<()> {
        let requests = self.trial.get(REQUESTS);
        let mut client = self.server.client()?;
        let mut cost_of = |distribution, warm_up| {
            let mut keys = KeyStream::new(distribution, self.data.elements, self.trial.seed);
            let mut read = |count| {
                let elements = Vec::from_iter((0..count).map(|_| keys.draw_key()));
                check(&mut client, self.data, &elements)
            };
            read(warm_up)?;
            (self.files).uncached(|| Cost::of(self.server, requests, || read(requests)))
        };

        let uniform = cost_of(Distribution::Uniform, 0)?;
        row.put(READ_CPU, uniform.cpu_us);
        row.put(DISK_PER_READ, uniform.read);
        if self.data.shape.kind == Type::String {
            let skewed = cost_of(Distribution::Zipf { theta: 0.99 }, 2 * requests)?;
            row.put(SKEWED_READ_CPU, skewed.cpu_us);
        }
        Ok(())
    }

    /// Changes only elements with odd numbers, so the others can be checked afterwards.
    fn writes(&self, row: &mut Row) -> Result<()> {
        let data = self.data;
        let requests = self.trial.get(REQUESTS);
        let mut keys = KeyStream::new(Distribution::Uniform, data.elements / 2, !self.trial.seed);
        let mut client = self.server.client()?;

        let write = || {
            let mut counts = ReplyCounts::default();
            for steps in Vec::from_iter(0..requests).chunks(pipeline(data)) {
                let mut out = Vec::new();
                for &step in steps {
                    data.change(2 * keys.draw_key() + 1, step, &mut out);
                }
                client.send_requests(&out)?;
                client.count_replies(steps.len() as u64, &mut counts)?;
                counts.ensure_accepted()?;
            }
            self.settle()
        };

        let cost = (self.files).uncached(|| Cost::of(self.server, requests, write))?;
        row.put(WRITE_CPU, cost.cpu_us);
        row.put(WRITTEN_PER_WRITE, cost.written);
        Ok(())
    }

    fn settle(&self) -> Result<()> {
        settle(self.server, self.trial.get(QUIET))
    }
}

const fn pipeline(data: Data) -> usize {
    match data.shape.kind {
        Type::String => STRING_PIPELINE,
        _ => 1,
    }
}

/// Reads unchanged elements, and compares the replies.
fn check(client: &mut Client, data: Data, elements: &[u32]) -> Result<()> {
    for batch in elements.chunks(pipeline(data)) {
        let mut out = Vec::new();
        let replies = Vec::from_iter(batch.iter().map(|&element| data.read(element, &mut out)));
        client.send_requests(&out)?;
        for (element, expected) in batch.iter().zip(replies) {
            let reply = client.answer()?;
            ensure!(
                reply == expected,
                "WRONG DATA: element {element} is {reply}"
            );
        }
    }
    Ok(())
}

/// Measures a server that has just started, and checks its data.
fn recovered(server: &Server, data: Data, row: &mut Row) -> Result<()> {
    let begin = Instant::now();
    let mut client = server.client()?;
    check(&mut client, data, &[data.elements / 4 * 2])?;
    let took = server.ready_after + begin.elapsed();
    row.put(RESTART_TIME, took.as_secs_f64());
    let read = server.process.fields_of("io")?.integer("read_bytes")?;
    row.put(RESTART_READ, megabytes(read));
    row.put(RESTART_CPU, server.process.usage()?.cpu);
    let peak = server.process.peak_resident_bytes()?;
    row.put(RESTART_PEAK_RSS, megabytes(peak));
    let step = data.elements.div_ceil(CHECKED).next_multiple_of(2);
    let elements = Vec::from_iter((0..data.elements).step_by(step as usize));
    check(&mut client, data, &elements)
}
