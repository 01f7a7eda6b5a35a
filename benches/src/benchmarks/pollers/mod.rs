//! Compares the pollers under seven loads, with the counters that explain their differences.
//!
//! System calls and wakeups come from the server's `INFO`. A tracer would need privileges, and would slow the server down
//! so much that it found more requests at each wakeup.

mod loads;

use std::time::Duration;

use anyhow::{Context as _, Result};

use self::loads::Clients;
pub(crate) use self::loads::{LOADS, Load};
use super::common::{self, CORES, SECONDS};
use super::requests::CPU;
use crate::null::THREADS;
use crate::parameters::Parameter;
use crate::record::Row;
use crate::round::{Benchmark, Round, Trial};
use crate::server::{Kind, Server, System};

pub(crate) const NAME: &str = "pollers";

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: NAME,
    title: "Which poller for which load",
    text: "Each load runs in a closed loop over TCP, on new servers that take short turns. The reference is a null responder with a thread \
        per connection.",
    params: &[
        Parameter::text("load", "all", "what the clients do")
            .one_of(|| LOADS.iter().map(|load| load.name).collect()),
        SECONDS.with_default("0.12"),
        CORES,
    ],
    has_servers: true,
    rounds: 15,
    measure: round,
};

pub(crate) const P50: &str = "p50 latency, us";
pub(crate) const P99: &str = "p99 latency, us";
pub(crate) const SYSCALLS: &str = "system calls per request";
pub(crate) const PER_WAKEUP: &str = "requests per wakeup";

/// The loads have only one key, so they warm up quickly.
const WARM_UP: Duration = Duration::from_millis(15);
/// In a round, each server gets its `seconds` in this many parts.
const TURNS: u32 = 8;

fn round(round: &mut Round) -> Result<()> {
    let program = std::env::current_exe().context("finding this program")?;
    round.systems.push(System::new(
        "null-threads",
        Kind::Null(THREADS.to_owned()),
        [&*program.to_string_lossy(), "null"],
    ));
    round.measure_in_turns(TURNS, &mut prepare, &mut |trial, running, row| {
        let Some((clients, server)) = running else {
            return Ok(());
        };
        let length = trial.scenario.duration_of("seconds") / TURNS;
        server.watched(|server| measure(server, clients, length, row))
    })
}

/// A server with its connected clients. `None` if it cannot take the load.
type Running = Option<(Clients, Server)>;

fn prepare(trial: Trial<'_>, earlier: Option<Running>) -> Result<Running> {
    drop(earlier);
    let load = Load::of(trial.scenario).context("unknown load")?;
    if trial.system.kind.is_null() && !load.suits_null_responder() {
        return Ok(None);
    }

    let server = trial.start_server(&[])?;
    let mut clients = load.connect(server.addr)?;
    clients.run(WARM_UP)?;
    Ok(Some((clients, server)))
}

fn measure(server: &Server, clients: &mut Clients, length: Duration, row: &mut Row) -> Result<()> {
    let mut observer = server.client()?;
    let before = observer.info("everything")?;
    let (outcome, usage) = server.process.usage_during(|| clients.run(length))?;
    let after = observer.info("everything")?;
    // Other servers do not have these counters.
    let count = |name| Some((after.integer(name).ok()? - before.integer(name).ok()?) as f64);

    let requests = outcome.requests as f64;
    let latencies = outcome.latencies.percentiles();
    row.lower_is_better(CPU, 1e6 * usage.cpu / requests);
    row.lower_is_better(P99, latencies.p99);
    row.lower_is_better(
        SYSCALLS,
        count("poller_syscalls").map(|calls| calls / requests),
    );
    row.detail(P50, latencies.p50);
    row.detail(
        PER_WAKEUP,
        count("poller_waits").map(|waits| requests / waits),
    );
    common::put_replies(row, &outcome.counts);
    Ok(())
}
