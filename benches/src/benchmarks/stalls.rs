//! The longest stalls of a client while the server does long work, in CPU time of the server's main thread.
//!
//! A step sends a batch of writes on one connection and a GET on another, and waits for all replies. Generator and
//! server share a core, so the server does not run while its CPU time is read: the value is exact, and free of other
//! processes. The steps follow each other without a gap, so all work of the main thread belongs to one of them.

use std::time::{Duration, Instant};
use std::{fs, panic, thread};

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::value::write_request;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::common::{BYTES, CORES, KEYS, chosen};
use crate::load::documents::{array, nested, numbered};
use crate::load::{Client, Fields, ReplyCounts, Request, SET};
use crate::measure::{Latencies, ThreadClock, ThreadTimes};
use crate::parameters::Choice as _;
use crate::parameters::{Parameter, Scenario, parameters};
use crate::record::{Metric, MetricKind, Row, Unit};
use crate::round::{Benchmark, Trial};
use crate::server::Cores;
use crate::server::{Server, await_idle, saves_in, succeeds};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "stalls",
    title: "Longest stalls: rehashing, snapshots, large JSON documents",
    text: "One client writes in batches, and another sends a GET with each batch. A stall is the CPU time of the \
        server's main thread until both have their replies.",
    examples: ["", "during=snapshot keys=1M bytes=100 snapshot=fork,slices"],
    params: parameters![
        DURING,
        KEYS,
        BYTES,
        BATCH,
        CORES
            .with_default("shared")
            .one_of(|| vec![Cores::Shared.name()]),
    ],
    rounds: 5,
    measure: |round| round.measure_on_new_servers(measure),
    ..Benchmark::DEFAULT
};

const DURING: Parameter<&str> = Parameter::new("during", "insert,snapshot", "what the server does")
    .one_of(|| WORK.iter().map(|row| row.0).collect());
const BATCH: Parameter<u32> =
    Parameter::new("batch", "16", "writes between two measured GETs").within(1.0, 1e3);

const STALL_AT_START: Metric = Metric::lower_is_better(
    "max stall at the start of a snapshot in server CPU time",
    Unit::Micros,
);
const STALL_AFTERWARDS: Metric = Metric::lower_is_better(
    "max stall in the rest of a snapshot in server CPU time",
    Unit::Micros,
);
const MAX_STALL: Metric = Metric::lower_is_better("max stall in server CPU time", Unit::Micros);
const P999_STALL: Metric = Metric::lower_is_better("p99.9 stall in server CPU time", Unit::Micros);
const CPU_P99: Metric = Metric::detail("CPU p99", Unit::Micros);
const CPU_P50: Metric = Metric::detail("CPU p50", Unit::Micros);
const MAX_WITH_BLOCKING: Metric = Metric::detail("max with blocking", Unit::Micros);
const MAX_LATENCY: Metric = Metric::detail("max latency", Unit::Micros);
const STEP_COUNT: Metric = Metric::detail("steps", Unit::Number);
const KEYS_AT_MAX: Metric = Metric::detail("keys at the max", Unit::Number);

/// Prepares a server, and takes the steps of one value of `during`.
type Work = fn(&Scenario, &mut Stalls, &mut Row) -> Result<()>;

#[rustfmt::skip]
const WORK: &[(&str, Work)] = &[
    ("insert", insert),
    ("snapshot", snapshot),
    ("hash", |scenario, stalls, _| hash(scenario, stalls)),
    ("json-orders", |scenario, stalls, _| json(scenario, stalls, ORDERS)),
    ("json-numbers", |scenario, stalls, _| json(scenario, stalls, NUMBERS)),
    ("json-members", |scenario, stalls, _| json(scenario, stalls, MEMBERS)),
];

/// A kind of document: the bytes of one element, the text of a document with n elements, and the path of a number in
/// element n.
type Layout = (usize, fn(u32) -> String, fn(u32) -> String);

#[rustfmt::skip]
const ORDERS: Layout = (1_001, |all| array(all, |n| numbered(nested!(), n)), |n| format!("$[{n}].items[3].qty"));
#[rustfmt::skip]
const NUMBERS: Layout = (8, |all| array(all, |n| (1_000_000 + n).to_string()), |n| format!("$[{n}]"));
const MEMBERS: Layout = (20, object, |n| format!("$.m{n:08}"));

/// The GET of each step. Its key is the first of the dataset.
const PROBE: &[u8] = b"*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000000\r\n";
/// How many GETs come before the measurement, so that the main thread is the busiest one.
const WARM_UP: u32 = 10_000;
/// During a snapshot, each step of this many asks for INFO instead of writing.
const INFO_EVERY: u32 = 64;
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1200);
/// The number of batches that update a document or a hash.
const UPDATES: u32 = 1_000;
/// The pause after a document is written, in which the server frees that request. This is no cost of an update.
const SETTLING: Duration = Duration::from_millis(300);

const NO_PRIORITY: &str =
    "not ranked: without real-time priority, stalls can include time slices of the scheduler";

/// Runs the work that `during` names on a thread with real-time priority, and reports the stalls.
fn measure(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let work = chosen(trial, DURING, WORK)?;
    let scenario = trial.scenario;
    let mut stalls = Stalls::connect(server, trial.seed)?;

    // The priority ends with this thread, so no server inherits it.
    let run = || {
        if !take_real_time_priority() {
            row.note(NO_PRIORITY);
        }
        work(scenario, &mut stalls, row)
    };
    let ended = thread::scope(|scope| scope.spawn(run).join());
    ended.unwrap_or_else(|cause| panic::resume_unwind(cause))?;
    stalls.counts.ensure_found()?;

    let cpu = stalls.cpu.percentiles();
    row.put(MAX_STALL, cpu.max);
    row.put(P999_STALL, cpu.p999);
    if row.notes.iter().any(|note| note == NO_PRIORITY) {
        for metric in &mut row.metrics {
            metric.kind = MetricKind::Median;
        }
    }

    row.put(CPU_P99, cpu.p99);
    row.put(CPU_P50, cpu.p50);
    row.put(MAX_WITH_BLOCKING, micros(stalls.longest_with_blocking));
    row.put(MAX_LATENCY, micros(stalls.longest_latency));
    row.put(STEP_COUNT, stalls.steps as f64);
    Ok(())
}

/// Makes this thread preempt the server as soon as a reply arrives. Otherwise a server that goes on with background
/// work keeps the core for its time slice, which then counts as a stall. Returns false if that is not permitted.
fn take_real_time_priority() -> bool {
    let link = fs::read_link("/proc/thread-self").unwrap_or_default();
    let id = link.file_name().and_then(|id| id.to_str());
    id.is_some_and(|id| succeeds(&["chrt", "--fifo", "--pid", "20", id]))
}

/// Inserts all keys.
fn insert(scenario: &Scenario, stalls: &mut Stalls, row: &mut Row) -> Result<()> {
    let keys = scenario.get(KEYS);
    let set = Request::parse(SET, scenario.get(BYTES))?;
    let batch = scenario.get(BATCH);
    stalls.begin()?;
    // The longest stall, and the number of keys after it.
    let mut longest = (Duration::ZERO, 0);
    for first in (0..keys).step_by(batch as usize) {
        let count = batch.min(keys - first);
        let stall = stalls.write(count, |n, _, out| set.write_numbered(first + n, out))?;
        longest = longest.max((stall, first + count));
    }
    row.put(KEYS_AT_MAX, f64::from(longest.1));
    stalls.writer.ensure_keys(keys)
}

/// Overwrites random keys from BGSAVE until the snapshot is complete.
fn snapshot(scenario: &Scenario, stalls: &mut Stalls, row: &mut Row) -> Result<()> {
    let keys = scenario.get(KEYS);
    let bytes = scenario.get(BYTES);
    let batch = scenario.get(BATCH);
    let set = Request::parse(SET, bytes)?;
    stalls.writer.repeat_command(keys, SET, bytes)?;
    let saves = saves_in(&await_idle(&mut stalls.writer)?);
    let end = Instant::now() + SNAPSHOT_TIMEOUT;

    // Returns the stall of an INFO, and whether the snapshot runs: `None` if it has not begun.
    let poll = |stalls: &mut Stalls| -> Result<(Duration, Option<bool>)> {
        ensure!(Instant::now() < end, "the snapshot has not ended");
        let (stall, info) = stalls.ask(&["INFO", "persistence"])?;
        let info = Fields(info);
        let is_running = info.integer("rdb_bgsave_in_progress")? > 0;
        let has_begun = is_running || saves_in(&info) > saves;
        Ok((stall, has_begun.then_some(is_running)))
    };

    stalls.begin()?;
    // A server may reply before it forks, so the start lasts until INFO shows the snapshot.
    let mut at_start = stalls.ask(&["BGSAVE"])?.0;
    let mut state = None;
    while state.is_none() {
        let stall;
        (stall, state) = poll(stalls)?;
        at_start = at_start.max(stall);
    }

    let mut afterwards = None;
    while state == Some(true) {
        for _ in 1..INFO_EVERY {
            let stall = stalls.write(batch, |_, rng, out| {
                set.write_numbered(rng.random_range(0..keys), out);
            })?;
            afterwards = afterwards.max(Some(stall));
        }
        let stall;
        (stall, state) = poll(stalls)?;
        afterwards = afterwards.max(Some(stall));
    }

    // This fails if the snapshot has failed.
    await_idle(&mut stalls.writer)?;
    row.put(STALL_AT_START, micros(at_start));
    row.put(STALL_AFTERWARDS, afterwards.map(micros));
    Ok(())
}

/// Overwrites random fields of one hash with `keys` fields. With tiering and little memory, most of them are cold.
fn hash(scenario: &Scenario, stalls: &mut Stalls) -> Result<()> {
    const HSET: &str = "HSET large field:__key__ __data__";
    let fields = scenario.get(KEYS);
    let bytes = scenario.get(BYTES);
    stalls.writer.repeat_command(fields, HSET, bytes)?;
    // A server may skip the write of an equal value.
    let set = Request::parse(HSET, bytes + 1)?;
    stalls.begin()?;
    for _ in 0..UPDATES {
        stalls.write(scenario.get(BATCH), |_, rng, out| {
            set.write_numbered(rng.random_range(0..fields), out);
        })?;
    }
    Ok(())
}

/// Sets numbers at random paths of one document, which is as large as `keys` values of `bytes` bytes.
fn json(scenario: &Scenario, stalls: &mut Stalls, layout: Layout) -> Result<()> {
    let (element_bytes, document, path) = layout;
    let bytes = scenario.get(KEYS) as usize * scenario.get(BYTES);
    ensure!(
        bytes <= 500_000_000,
        "a document of keys x bytes = {bytes} bytes is above the limit of 500 MB"
    );

    let elements = u32::try_from(bytes / element_bytes)?.max(1);
    let text = document(elements);
    stalls.writer.send_each(1, |_, out| {
        write_request(&["JSON.SET", "large", "$", &text], out);
    })?;
    thread::sleep(SETTLING);

    stalls.begin()?;
    for _ in 0..UPDATES {
        stalls.write(scenario.get(BATCH), |_, rng, out| {
            // The numbers have 1 to 19 digits, so that most updates change the size of the document.
            let value = (rng.random::<u64>() >> rng.random_range(1..64)).to_string();
            let path = path(rng.random_range(0..elements));
            write_request(&["JSON.SET", "large", &path, &value], out);
        })?;
    }
    Ok(())
}

/// A JSON object with this many members, which are numbers.
fn object(members: u32) -> String {
    let member = |n| format!("\"m{n:08}\":{}", 1_000_000 + n);
    let members: Vec<String> = (0..members).map(member).collect();
    format!("{{{}}}", members.join(","))
}

fn micros(time: Duration) -> f64 {
    1e6 * time.as_secs_f64()
}

/// The two clients, and the stalls of all their steps.
struct Stalls {
    writer: Client,
    reader: Client,
    rng: SmallRng,
    requests: Vec<u8>,
    counts: ReplyCounts,
    clock: ThreadClock,
    /// The times of the main thread at the end of the last step.
    last: ThreadTimes,
    steps: u64,
    cpu: Latencies,
    /// The longest step in wall time.
    longest_latency: Duration,
    /// The same without the time in which the main thread waited for the core. It shows a server that blocks.
    longest_with_blocking: Duration,
}

impl Stalls {
    fn connect(server: &Server, seed: u64) -> Result<Self> {
        let mut reader = server.client()?;
        reader.repeat_command(1, SET, 16)?;
        reader.send_each(WARM_UP, |_, out| out.extend_from_slice(PROBE))?;
        Ok(Self {
            writer: server.client()?,
            reader,
            rng: SmallRng::seed_from_u64(seed),
            requests: Vec::new(),
            counts: ReplyCounts::default(),
            clock: server.process.busiest_thread()?,
            last: ThreadTimes::default(),
            steps: 0,
            cpu: Latencies::default(),
            longest_latency: Duration::ZERO,
            longest_with_blocking: Duration::ZERO,
        })
    }

    /// Ends the preparation. All later work of the server counts.
    fn begin(&mut self) -> Result<()> {
        self.writer.call(&["PING"])?;
        self.last = self.clock.times()?;
        Ok(())
    }

    /// Takes a step with `count` requests, which `encode` makes from their number. Returns its stall.
    fn write(
        &mut self,
        count: u32,
        mut encode: impl FnMut(u32, &mut SmallRng, &mut Vec<u8>),
    ) -> Result<Duration> {
        self.requests.clear();
        (0..count).for_each(|number| encode(number, &mut self.rng, &mut self.requests));
        let sent = self.send()?;
        self.writer.count_replies(count.into(), &mut self.counts)?;
        self.finish(sent)
    }

    /// Takes a step with one command. Returns its stall, and the text of the reply.
    fn ask(&mut self, args: &[&str]) -> Result<(Duration, String)> {
        self.requests.clear();
        write_request(args, &mut self.requests);
        let sent = self.send()?;
        let reply = self.writer.answer()?;
        ensure!(!reply.is_error(), "{}: {}", args[0], reply.text());
        Ok((self.finish(sent)?, reply.text()))
    }

    fn send(&mut self) -> Result<Instant> {
        let sent = Instant::now();
        self.writer.send_requests(&self.requests)?;
        self.reader.send_requests(PROBE)?;
        Ok(sent)
    }

    fn finish(&mut self, sent: Instant) -> Result<Duration> {
        self.reader.count_replies(1, &mut self.counts)?;
        let latency = sent.elapsed();
        let now = self.clock.times().context("the main thread has ended")?;
        let used = now.since(std::mem::replace(&mut self.last, now));
        let stall = Duration::from_nanos(used.run_ns);
        let with_blocking = latency.saturating_sub(Duration::from_nanos(used.wait_ns));
        self.steps += 1;
        self.cpu.record(stall, 1);
        self.longest_latency = self.longest_latency.max(latency);
        self.longest_with_blocking = self.longest_with_blocking.max(with_blocking.max(stall));
        Ok(stall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_json_with_elements_of_the_stated_size() {
        for (element_bytes, document, _) in [ORDERS, NUMBERS, MEMBERS] {
            let text = document(10);
            serde_json::from_str::<serde_json::Value>(&text).unwrap();
            assert_eq!(text.len(), 10 * element_bytes + 1);
        }
    }
}
