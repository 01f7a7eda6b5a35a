//! What applications do with a server: job queues, rate limiters, sessions and caches.
//!
//! A [`Workload`] writes requests into a [`Batch`], each with the reply that it expects. The load runs in short bursts.
//! The requests of a burst are generated before it, and its replies are checked after it, so that neither slows down
//! the load generator while the server works.

mod batch;
mod bullmq;
mod caches;
mod data;
mod feeds;
mod leaderboard;
mod limiters;
mod queues;
mod sessions;
mod workload;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::Value;

use self::batch::Batch;
use self::data::Data;
use self::workload::{Definition, Workload, send_items};
use super::common::{self, CLIENTS, CORES, PIPELINE, SECONDS};
use crate::load::{Client, Generator, wait_until};
use crate::measure::Process;
use crate::parameters::{Parameter, Role, parameters};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Trial};
use crate::server::Deployment;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "real-work",
    title: "Application workloads",
    text: "Job queues, rate limiters, sessions and caches, in a closed loop. An operation is one unit of an application's \
        work, such as a job or a page view, and can consist of several commands. Every reply is checked.",
    examples: ["", "workload=bullmq,limit-lua pipeline=1"],
    params: parameters![
        WORKLOAD,
        PIPELINE.with_default("1,16"),
        CLIENTS.with_role(Role::Data),
        ITEMS,
        SECONDS.with_default("0.25"),
        CORES,
    ],
    rounds: 5,
    measure: |round| round.measure_reusing(Application::start, |_| false, measure),
    ..Benchmark::DEFAULT
};

const WORKLOAD: Parameter<&str> = Parameter::new("workload", "all", "what the application does")
    .one_of(|| WORKLOADS.iter().map(|workload| workload.name).collect())
    .with_role(Role::Data);
const ITEMS: Parameter<Option<u32>> = Parameter::new(
    "items",
    "",
    "size of the dataset, such as the number of sessions; the default depends on the workload",
)
.within(100.0, 1e9)
.with_role(Role::Data);

const WORKLOADS: &[Definition] = &[
    bullmq::BULLMQ,
    queues::SIDEKIQ,
    queues::STREAMS,
    queues::TRANSACTION,
    limiters::COUNTER,
    limiters::WINDOW,
    limiters::TOKEN_BUCKET,
    sessions::CART,
    sessions::STRING,
    sessions::HASH,
    leaderboard::LEADERBOARD,
    feeds::FEEDS,
    caches::CACHE,
    caches::EVICT_ALLKEYS,
    caches::EVICT_VOLATILE,
    caches::MAP_CACHE,
    caches::FSYNC_ALWAYS,
];

pub(crate) const CPU: Metric =
    Metric::lower_is_better("server CPU time per operation", Unit::Micros);
pub(crate) const MEMORY: Metric = Metric::lower_is_better("resident memory per item", Unit::Bytes);
const THROUGHPUT: Metric = Metric::detail("throughput", Unit::KiloOpsPerSecond).labeled("k ops/s");
const COMMANDS: Metric = Metric::detail("commands/op", Unit::Number);
const REPLY_BYTES: Metric =
    Metric::detail("replies per operation", Unit::Bytes).labeled("reply B/op");
const USED_MEMORY: Metric =
    Metric::detail("used_memory per item", Unit::Bytes).labeled("used_memory B/item");

/// In a burst, each connection sends this many turns, or one pipeline if that is more.
const TURNS_PER_BURST: usize = 16;
/// The warm-up takes the time of a measurement divided by this.
const WARM_UP_DIVISOR: u32 = 4;

/// A server has finished its background work if it uses less than `IDLE_SHARE` of a core for `IDLE_FOR`. That is longer
/// than the interval of a server's periodic tasks.
const IDLE_FOR: Duration = Duration::from_millis(110);
const IDLE_SHARE: f64 = 0.05;
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// With compression, a new server holds 4 MB of samples for two seconds before it trains a dictionary and frees them.
const SAMPLING_TIME: Duration = Duration::from_millis(2100);

/// A filled server, and the application that uses it.
struct Application {
    server: Deployment,
    clients: Clients,
    /// The growth of the server per item.
    item_size: Option<ItemSize>,
}

/// The connections of an application, and the source of their requests.
struct Clients {
    connections: Generator,
    workload: Box<dyn Workload>,
    data: Data,
}

/// Bytes per item. The resident size of a remote server is unknown.
struct ItemSize {
    resident: Option<f64>,
    used: Option<f64>,
}

/// The sums over all bursts of a run.
#[derive(Default)]
struct Totals {
    operations: f64,
    commands: u64,
    reply_bytes: u64,
    /// The time in which requests were in flight.
    busy: Duration,
}

impl Application {
    /// Starts a server, fills it, and connects the clients.
    fn start(trial: Trial<'_>) -> Result<Self> {
        let scenario = trial.scenario;
        let name = scenario.get(WORKLOAD);
        let definition = WORKLOADS.iter().find(|workload| workload.name == name);
        let definition = definition.context("the workload is unknown")?;
        let items = scenario.get(ITEMS).unwrap_or(definition.items);

        // A directive that the user compares takes precedence over the workload's.
        let directives = definition.directives.iter().copied();
        let mut server = Deployment::empty(&trial.system.with_defaults(directives), trial.testbed)?;
        ensure!(
            server.endpoint.nodes.len() == 1,
            "this benchmark cannot measure a cluster"
        );

        let mut workload = (definition.create)();
        let mut data = Data::new(items, u32::try_from(scenario.get(CLIENTS))?, trial.seed);
        let item_size = server.watched(|server| fill(server, workload.as_mut(), &mut data))?;

        let connections = Generator::connect(&server, scenario.get(CLIENTS))?;
        Ok(Self {
            server,
            clients: Clients {
                connections,
                workload,
                data,
            },
            item_size,
        })
    }
}

/// Writes the dataset. Returns the size of an item, if the workload reports it.
fn fill(
    server: &Deployment,
    workload: &mut dyn Workload,
    data: &mut Data,
) -> Result<Option<ItemSize>> {
    let mut client = server.client()?;
    let items = data.items;

    let mut item_size = None;
    if workload.reports_memory() {
        touch_network_buffers(&mut client)?;
        let empty = Memory::read(server, &mut client)?;
        send_items(workload, items, data, &mut client)?;
        await_idle(server)?;
        let compression = client.info("compression");
        if compression.is_ok_and(|info| info.field("compression_samples_memory").is_some()) {
            thread::sleep(SAMPLING_TIME);
            await_idle(server)?;
        }
        let filled = Memory::read(server, &mut client)?;
        item_size = Some(ItemSize {
            resident: common::growth_of_each(empty.resident, filled.resident, items),
            used: common::growth_of_each(empty.used, filled.used, items),
        });
    } else {
        send_items(workload, items, data, &mut client)?;
    }

    workload.prepare(data, &mut client)?;
    Ok(item_size)
}

/// Sends 16 MB of requests that store nothing. Receive buffers, such as those of io_uring, become resident when they are
/// first used, and must not count as memory of the items.
fn touch_network_buffers(client: &mut Client) -> Result<()> {
    client.repeat_command(4_000, "EXISTS __data__", 4_096)
}

/// The size of a server in bytes.
struct Memory {
    resident: Option<u64>,
    used: Option<u64>,
}

impl Memory {
    fn read(server: &Deployment, client: &mut Client) -> Result<Self> {
        // Allocators return free pages at their own pace, including those of the server's startup. A server that does
        // not have this command is measured as it is.
        client.ask(&["MEMORY", "PURGE"])?;
        Ok(Self {
            resident: server.sum_of(anonymous_bytes)?,
            used: client.used_memory()?,
        })
    }
}

/// The resident memory without mapped files. A server's code is paged in as it runs, and does not belong to the items.
fn anonymous_bytes(process: Process) -> Result<u64> {
    Ok(1024 * process.fields_of("status")?.integer("RssAnon")?)
}

/// Waits for background work that changes the size of the data, such as rehashing or compression.
fn await_idle(server: &Deployment) -> Result<()> {
    wait_until(IDLE_TIMEOUT, "the filled server is still busy", || {
        let ((), usage) = server.usage_during(|| {
            thread::sleep(IDLE_FOR);
            Ok(())
        })?;
        // A remote server may not report its CPU time.
        Ok(usage.cpu.is_nan() || usage.cpu < IDLE_SHARE * IDLE_FOR.as_secs_f64())
    })
}

fn measure(trial: Trial<'_>, application: &mut Application, row: &mut Row) -> Result<()> {
    let depth = trial.get(PIPELINE);
    let length = trial.get(SECONDS);
    let clients = &mut application.clients;

    let (totals, usage) = application.server.watched(|server| {
        clients.run_for(length / WARM_UP_DIVISOR, depth)?;
        let measured = server.usage_during(|| clients.run_for(length, depth))?;
        clients.workload.verify(&mut server.client()?)?;
        Ok(measured)
    })?;

    let operations = totals.operations;
    row.put(CPU, 1e6 * usage.cpu / operations);
    row.put(THROUGHPUT, operations / totals.busy.as_secs_f64() / 1e3);
    row.put(COMMANDS, totals.commands as f64 / operations);
    row.put(REPLY_BYTES, totals.reply_bytes as f64 / operations);
    if let Some(size) = application.item_size.take() {
        row.put(MEMORY, size.resident);
        row.put(USED_MEMORY, size.used);
    }
    Ok(())
}

impl Clients {
    /// Runs bursts for `length`, and at least one. Each connection keeps `depth` turns in flight.
    fn run_for(&mut self, length: Duration, depth: usize) -> Result<Totals> {
        let begin = Instant::now();
        let mut totals = Totals::default();
        while totals.commands == 0 || begin.elapsed() < length {
            self.run_burst(depth, &mut totals)?;
        }
        Ok(totals)
    }

    fn run_burst(&mut self, depth: usize, totals: &mut Totals) -> Result<()> {
        let batches_each = (TURNS_PER_BURST / depth).max(1);
        let mut burst: Vec<Vec<Batch>> = Vec::new();
        for connection in 0..self.data.clients {
            let batches = (0..batches_each).map(|_| self.next_batch(connection, depth));
            burst.push(batches.collect());
        }

        let mut unsent = Vec::from_iter(burst.iter().map(|batches| batches.iter()));
        let mut received = vec![Vec::new(); burst.len()];
        let outcome = self.connections.run_script(
            vec![batches_each as u64; burst.len()],
            |connection, out| {
                let batch = unsent[connection].next();
                batch
                    .expect("each connection has its batches")
                    .write_to(out)
            },
            |connection, bytes| received[connection].extend_from_slice(bytes),
        )?;

        for (batches, bytes) in burst.iter().zip(&received) {
            let replies = Value::decode_all(bytes).ok();
            let mut replies = replies.context("a reply is malformed")?.into_iter();
            for batch in batches {
                batch.check(&mut replies)?;
            }
        }

        let turns = burst.len() * batches_each * depth;
        totals.operations += turns as f64 * self.workload.operations_per_turn();
        totals.commands += outcome.requests;
        totals.reply_bytes += outcome.counts.bytes;
        totals.busy += outcome.elapsed;
        Ok(())
    }

    fn next_batch(&mut self, connection: u32, depth: usize) -> Batch {
        let mut batch = Batch::default();
        for _ in 0..depth {
            self.workload
                .write_turn(connection, &mut self.data, &mut batch);
        }
        batch
    }
}
