//! The cost of a request in the engine alone: one thread, no sockets, no kernel.
//!
//! Each batch is one chunk of input, as a poller would deliver it. The fastest pass counts,
//! because disturbances only add time. Under `valgrind --tool=callgrind` the same run counts
//! instructions, which repeat exactly.

use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use dovetail_base::{ConnId, ListenerId, Micros, Now};
use dovetail_engine::{Engine, options};
use dovetail_seam::machine::{Machine as _, Outbox};
use dovetail_seam::poller::{Endpoint, Event, SocketInfo};

use super::common::{BYTES_OR_RANGE, CLIENTS, KEYS, PIPELINE, WORKLOAD};
use crate::experiment;
use crate::load::{Request, Traffic};
use crate::measure::Stats;
use crate::parameters::{Only, Parameter, Role, parameters};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Trial};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "engine",
    title: "Microbenchmark of the engine, without sockets",
    text: "The engine runs in-process, and gets requests as it would from a poller: one pipeline per client in each \
        event loop iteration.",
    examples: ["", "workload=get pipeline=16 passes=1"],
    params: parameters![
        WORKLOAD
            .with_default("ping,get,set,incr,mset10,mget10,mixed80:20")
            .with_role(Role::Data),
        PIPELINE.with_default("1,16,64"),
        CLIENTS.with_role(Role::Data),
        BYTES_OR_RANGE,
        KEYS,
        PASSES,
    ],
    uses_servers: Only::Never,
    rounds: 1,
    measure: |round| round.measure_reusing(Bench::filled, leaves_data, measure),
    need: experiment::parameters::need,
    ..Benchmark::DEFAULT
};

const PASSES: Parameter<u32> =
    Parameter::new("passes", "20", "passes per round; the fastest counts");

const FASTEST: Metric =
    Metric::lower_is_better("time per request in the fastest pass", Unit::Nanos);
const MEDIAN: Metric = Metric::detail("median", Unit::Nanos);
const SPREAD: Metric = Metric::detail("range", Unit::Percent);

/// The number of requests in one timed pass.
const REQUESTS: usize = 1 << 17;

fn leaves_data(trial: Trial<'_>) -> bool {
    experiment::load(trial).is_ok_and(|load| load.workload.leaves_data())
}

fn measure(trial: Trial<'_>, bench: &mut Bench, row: &mut Row) -> Result<()> {
    let mut requests = experiment::load(trial)?.requests(0);
    let mut chunks = vec![Vec::new(); REQUESTS / trial.get(PIPELINE)];
    let batches = chunks.iter_mut().map(|chunk| requests.write_batch(chunk));
    let count = batches.sum::<u64>() as f64;
    let passes = trial.get(PASSES);
    let nanos = Stats::of((0..passes).map(|_| bench.timed_pass(&chunks) / count));
    row.put(FASTEST, nanos.low);
    row.put(MEDIAN, nanos.median);
    row.put(SPREAD, 100.0 * nanos.spread());
    Ok(())
}

/// An engine and its connections. Its clock does not advance.
struct Bench {
    engine: Engine,
    out: Outbox,
    connections: u32,
}

const NOW: Now = Now {
    monotonic: Micros(1),
    unix_us: 1_700_000_000_000_000,
};

const fn conn(slot: u32) -> ConnId {
    ConnId {
        slot,
        generation: 0,
    }
}

impl Bench {
    /// Starts an engine, connects the clients, and writes the data that the workload needs.
    fn filled(trial: Trial<'_>) -> Result<Self> {
        let load = experiment::load(trial)?;
        ensure!(
            matches!(load.workload.traffic, Traffic::Mix),
            "only requests and latency run YCSB and recordings"
        );

        let mut engine = Engine::new(options(trial.seed)).map_err(|why| anyhow!(why))?;
        let mut out = Outbox::default();
        let connections = u32::try_from(trial.get(CLIENTS))?;
        engine.start(NOW, "none", &mut out);

        for slot in 0..connections {
            let endpoint = Endpoint::Unix(String::new());
            let socket_info = Box::new(SocketInfo {
                peer: endpoint.clone(),
                local: endpoint,
                descriptor: -1,
            });
            let event = Event::Accepted {
                conn: conn(slot),
                listener: ListenerId::clients(0),
                socket_info,
                certificate_users: None,
            };
            engine.on_event(NOW, event, &mut out);
        }

        let mut bench = Self {
            engine,
            out,
            connections,
        };
        for (command, times) in load.workload.preloads {
            let request = Request::parse(&command, load.sizes)?;
            for number in 0..times.with_keys(trial.get(KEYS)) {
                let mut chunk = Vec::new();
                request.write_numbered(number, &mut chunk);
                bench.run_iteration(&mut [chunk]);
            }
        }
        Ok(bench)
    }

    /// Passes a chunk from each connection to the engine, and drops the replies.
    fn run_iteration(&mut self, chunks: &mut [Vec<u8>]) {
        for (slot, bytes) in (0..).zip(chunks) {
            let conn = conn(slot);
            let event = Event::Received { conn, bytes };
            self.engine.on_event(NOW, event, &mut self.out);
        }

        // A long pipeline takes several turns.
        loop {
            self.engine.end_iteration(NOW, &mut self.out);
            self.engine.drain_replies(&mut |_, reply| {
                reply.clear(usize::MAX);
                0
            });
            if !self.engine.is_busy() {
                break;
            }
        }
        self.out.actions.clear();
    }

    /// Processes all chunks. Returns the time in nanoseconds.
    fn timed_pass(&mut self, chunks: &[Vec<u8>]) -> f64 {
        // The engine may modify a chunk while it parses it.
        let mut chunks = chunks.to_vec();
        let began = Instant::now();
        for iteration in chunks.chunks_mut(self.connections as usize) {
            self.run_iteration(iteration);
        }
        began.elapsed().as_nanos() as f64
    }
}
