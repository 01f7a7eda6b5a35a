//! Compares the pollers under seven loads, with the counters that explain their differences.
//!
//! System calls and wakeups come from the server's `INFO`. A tracer would need privileges, and would slow the server down
//! so much that it found more requests at each wakeup.

mod loads;
mod screen;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

use self::loads::Clients;
pub(crate) use self::loads::{LOADS, Load};
use super::common::{self, CORES, SECONDS};
use super::replay::{self, Recording, Replay, SAMPLE, WORKLOAD};
use super::requests::CPU;
use crate::load::Outcome;
use crate::null::THREADS;
use crate::parameters::{Parameter, parameters};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Outline, Round, Trial};
use crate::server::initial_keys;
use crate::server::{Kind, Server, System};

pub(crate) const NAME: &str = "pollers";

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: NAME,
    title: "Which poller for which load",
    text: "Each load runs in a closed loop over TCP, on new servers that take short turns. The reference is a null responder with a thread \
        per connection.",
    params: parameters![
        LOAD,
        WORKLOAD.instead_of(LOAD),
        SECONDS.only_without(WORKLOAD).with_default("0.12"),
        SAMPLE.only_beside(WORKLOAD),
        CORES,
    ],
    rounds: 12,
    measure: round,
    servers: "server=dovetail poller=all",
    screen: Some(|section| Some(replay::warn_about_redis(section, screen::screen(section)?))),
    expected_seconds: Some(expected_seconds),
    ..Benchmark::DEFAULT
};

const LOAD: Parameter<&str> = Parameter::new("load", "all", "what the clients do")
    .one_of(|| LOADS.iter().map(|load| load.name).collect());

pub(crate) const P50: Metric =
    Metric::detail("p50 latency", Unit::Micros).labeled("p50 latency, us");
pub(crate) const P99: Metric = Metric::lower_is_better("p99 latency", Unit::Micros).logarithmic();
pub(crate) const SYSCALLS: Metric =
    Metric::lower_is_better("system calls per request", Unit::Number);
pub(crate) const PER_WAKEUP: Metric = Metric::detail("requests per wakeup", Unit::Number);
pub(crate) const READ_P50: Metric =
    Metric::detail("p50 latency of reads", Unit::Micros).labeled("p50 latency of reads, us");
pub(crate) const READ_P99: Metric =
    Metric::detail("p99 latency of reads", Unit::Micros).labeled("p99 latency of reads, us");
pub(crate) const WRITE_P50: Metric =
    Metric::detail("p50 latency of writes", Unit::Micros).labeled("p50 latency of writes, us");
pub(crate) const WRITE_P99: Metric =
    Metric::detail("p99 latency of writes", Unit::Micros).labeled("p99 latency of writes, us");
const CONNECTIONS: Metric = Metric::detail("connections", Unit::Number);

/// The length of the run whose course the report shows.
const SHOWN_RUN: Duration = Duration::from_millis(600);
/// The loads have only one key, so they warm up quickly.
const WARM_UP: Duration = Duration::from_millis(15);
/// In a round, each server gets its `seconds` in this many parts.
const TURNS: u32 = 8;

fn round(round: &mut Round) -> Result<()> {
    if let Some(recording) = replay::recording(round)? {
        return replay_in_turns(&recording, round);
    }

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
        let length = trial.get(SECONDS) / TURNS;
        let run = || clients.run(length);
        let outcome = server.watched(|server| measure(server, run, |outcome| outcome, row))?;
        common::put_replies(row, &outcome.counts);
        Ok(())
    })?;

    let first_load = round.scenarios().remove(0);
    add_to_first_round(round, |trial, row| {
        if *trial.scenario == first_load
            && let Some((mut clients, _server)) = prepare(trial, None)?
        {
            row.over_time = clients.run_over_time(SHOWN_RUN)?;
        }
        Ok(())
    })
}

/// The turns are too short to show a course over time, so the first round has a longer run for that.
fn add_to_first_round(
    round: &mut Round,
    run: impl FnMut(Trial<'_>, &mut Row) -> Result<()>,
) -> Result<()> {
    match round.number {
        0 => round.measure_each(run),
        _ => Ok(()),
    }
}

fn replay_in_turns(recording: &Arc<Recording>, round: &mut Round) -> Result<()> {
    if let Some(missing) = recording.missing_traffic() {
        bail!("no verdict: {missing}");
    }

    let mut prepare = |trial: Trial<'_>, _: Option<(Replay, Server)>| {
        let plan = replay::sample(trial, recording);
        let server = initial_keys::start_server(trial, recording)?;
        Ok((Replay::resume(recording, server.addr, plan)?, server))
    };

    round.measure_in_turns(TURNS, &mut prepare, &mut |_, (replay, server), row| {
        let run = || replay.run_turn(TURNS);
        let replayed =
            server.watched(|server| measure(server, run, |replayed| &replayed.outcome, row))?;
        for (latencies, p50, p99) in [
            (&replayed.reads, READ_P50, READ_P99),
            (&replayed.writes, WRITE_P50, WRITE_P99),
        ] {
            if latencies.count() > 0 {
                row.put(p50, latencies.micros_at(50.0));
                row.put(p99, latencies.micros_at(99.0));
            }
        }
        row.put(CONNECTIONS, recording.connections as f64);
        replay::judge(replay, &replayed, row)
    })?;

    add_to_first_round(round, |trial, row| {
        let (mut replay, _server) = prepare(trial, None)?;
        let begin = Instant::now();
        replay.log.start();
        replay.run()?;
        row.over_time = replay.log.finish(begin, &[]);
        Ok(())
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

/// Adds the cost of `run` to the row, and returns its result.
fn measure<T>(
    server: &Server,
    run: impl FnOnce() -> Result<T>,
    outcome_of: fn(&T) -> &Outcome,
    row: &mut Row,
) -> Result<T> {
    let mut observer = server.client()?;
    let before = observer.info("everything")?;
    let (result, usage) = server.process.usage_during(run)?;
    let after = observer.info("everything")?;
    // Other servers do not have these counters.
    let count = |name| Some((after.integer(name).ok()? - before.integer(name).ok()?) as f64);

    let outcome = outcome_of(&result);
    let requests = outcome.requests as f64;
    let latencies = outcome.latencies.percentiles();
    row.put(CPU, 1e6 * usage.cpu / requests);
    let has_latencies = outcome.latencies.count() > 0;
    row.put(P99, has_latencies.then_some(latencies.p99));
    row.put(
        SYSCALLS,
        count("poller_syscalls").map(|calls| calls / requests),
    );
    row.put(P50, has_latencies.then_some(latencies.p50));
    row.put(
        PER_WAKEUP,
        count("poller_waits").map(|waits| requests / waits),
    );
    Ok(result)
}

/// The constants are for starting the servers. An extra round shows the course of a recording over time.
fn expected_seconds(run: Outline<'_>) -> f64 {
    let Some(setup) = replay::setup_times(run) else {
        let loads = LOAD.all_in(run.params).len() as f64;
        return run.trials() * loads * (SECONDS.first_in(run.params).as_secs_f64() + 0.15);
    };
    let sample = SAMPLE.first_in(run.params).as_secs_f64();
    run.systems.len() as f64 * (run.rounds + 1.0) * (setup.start + sample + 0.1)
}
