//! Compares the pollers under seven loads, with the counters that explain their differences.
//!
//! System calls and wakeups come from the server's `INFO`. A tracer would need privileges, and would slow the server down
//! so much that it found more requests at each wakeup.

mod loads;
mod screen;

use std::time::Duration;

use anyhow::{Result, bail, ensure};

use self::loads::{LOAD, LOADS, Preset, Running};
use crate::experiment::metrics::P99;
use crate::experiment::parameters::{
    self, CORES, PRESET_WORKLOAD, RATE, SAMPLE, SECONDS, SHARED, SPEED, WORKLOAD,
};
use crate::experiment::{metrics, replay};
use crate::load::{Limit, Pace};
use crate::parameters::{Parameters, parameters, values_of};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Outline, Round, Trial};
use crate::server::{System, ack};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "pollers",
    title: "Which poller for which load",
    text: "Each load runs in a closed loop over TCP, on new servers that take short turns. The reference is a null responder with a thread \
        per connection.",
    examples: ["", "poller=epoll,poll load=busy clients=1,100,1k"],
    params: parameters![
        LOAD,
        PRESET_WORKLOAD,
        SECONDS.with_default("0.12"),
        SAMPLE,
        CORES
    ],
    shared: &[SHARED],
    rounds: 12,
    measure: round,
    servers: "server=dovetail poller=all",
    directives: &[ack::MODE, ack::COPIES],
    need,
    screen: Some(|section| Some(replay::with_warnings(section, screen::screen(section)?))),
    expected_seconds: Some(expected_seconds),
    ..Benchmark::DEFAULT
};

pub(crate) const P50: Metric =
    Metric::detail("p50 latency", Unit::Micros).labeled("p50 latency, us");
pub(crate) const SYSCALLS: Metric =
    Metric::lower_is_better("system calls per request", Unit::Number);
pub(crate) const PER_WAKEUP: Metric = Metric::detail("requests per wakeup", Unit::Number);
const CONNECTIONS: Metric = Metric::detail("connections", Unit::Number);

/// The length of the run whose course the report shows.
const SHOWN_RUN: Duration = Duration::from_millis(600);
/// In a round, each server gets its `seconds` in this many parts.
const TURNS: u32 = 8;

fn round(round: &mut Round) -> Result<()> {
    let workload = replay::workload(round)?;
    if replaces_loads(&round.params) {
        round.set_values(LOAD.name, Vec::new());
    }
    ack::split_systems(round)?;

    if let Some(recording) = workload.recording() {
        ensure!(
            values_of(&round.params, LOAD.name).is_empty(),
            "give either 'load' or a recording, which has clients of its own"
        );
        if let Some(missing) = recording.missing_traffic() {
            bail!("no verdict: {missing}");
        }
    } else {
        let reference = System::null_threads()?;
        let has_local = round.systems.iter().any(|system| system.remote.is_none());
        if has_local
            && round
                .systems
                .iter()
                .all(|system| system.kind != reference.kind)
        {
            round.systems.push(reference);
        }
    }

    // A queue needs time to build up, so an open loop runs in one piece.
    let is_open = RATE.first_in(&round.params).is_some() || SPEED.first_in(&round.params).is_some();
    let turns = if is_open { 1 } else { TURNS };
    let mut prepare = |trial: Trial<'_>, earlier| {
        drop(earlier);
        Running::start(trial)
    };
    let first = round.scenarios().remove(0);
    round.each_scenario(|round, scenario| {
        round.measure_in_turns(turns, &mut prepare, &mut |_, running, row| match running {
            Some(running) => measure(running, turns, row),
            None => Ok(()),
        })?;
        round.results.rows.iter_mut().for_each(put_latencies);

        // The turns are too short to show a course over time, so the first round has a longer run for that.
        if round.number == 0 && *scenario == first {
            round.measure_each(show_course)?;
        }
        Ok(())
    })
}

/// Whether the user has given a workload, and has chosen no loads to run it in.
fn replaces_loads(params: &Parameters) -> bool {
    !values_of(params, WORKLOAD.name).is_empty() && LOAD.all_in(params).len() == LOADS.len()
}

fn measure(running: &mut Running, turns: u32, row: &mut Row) -> Result<()> {
    let measurement = running.measure_turn(turns, row)?;
    let (counters, requests) = (&measurement.counters, measurement.recorder.served());
    row.put(SYSCALLS, counters.syscalls.map(|calls| calls / requests));
    row.put(
        PER_WAKEUP,
        counters.wakeups.map(|wakeups| requests / wakeups),
    );

    let replay = running.clients.replay();
    row.put(
        CONNECTIONS,
        replay.map(|replay| replay.recording().connections as f64),
    );
    Ok(())
}

/// Adds the percentiles of all turns together. A rare stall is in few turns, so the median of their percentiles would hide it.
fn put_latencies(row: &mut Row) {
    let recorder = row.recorded_latencies();
    let latencies = recorder.latencies();
    if latencies.count() > 0 {
        row.put(P99, latencies.micros_at(99.0));
        row.put(P50, latencies.micros_at(50.0));
    }
    metrics::put_commands(row, &recorder);
}

fn show_course(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let Some(mut running) = Running::start(trial)? else {
        return Ok(());
    };
    match &mut running.clients.pace {
        Pace::Closed(limit) => *limit = Limit::Time(SHOWN_RUN),
        Pace::Rate(schedule) => schedule.length = schedule.length.max(SHOWN_RUN),
        Pace::Recorded(_) => {}
    }

    row.over_time.extend(running.course()?);
    Ok(())
}

/// What `param=value` needs to have an effect under at least one of the loads.
fn need(params: &Parameters, param: &str, value: &str) -> Option<String> {
    if param == parameters::SYSCALLS.name {
        return Some("another benchmark, because this one always counts system calls".to_owned());
    }
    let mut params = params.clone();
    if values_of(&params, WORKLOAD.name).is_empty() {
        let loads = LOAD.all_in(&params).into_iter().filter_map(Preset::named);
        let workloads = loads.map(|load| load.workload.to_owned()).collect();
        params.retain(|(name, _)| name != WORKLOAD.name);
        params.push((WORKLOAD.name.to_owned(), workloads));
    }
    parameters::need(&params, param, value)
}

/// The constants are for starting the servers. An extra round shows the course of a recording over time.
fn expected_seconds(run: Outline<'_>) -> f64 {
    let Some(setup) = replay::setup_times(run) else {
        let loads = if replaces_loads(run.params) {
            1
        } else {
            LOAD.all_in(run.params).len()
        };
        return run.trials() * loads as f64 * (SECONDS.first_in(run.params).as_secs_f64() + 0.15);
    };
    let sample = SAMPLE.first_in(run.params).as_secs_f64();
    run.systems.len() as f64 * (run.rounds + 1.0) * (setup.start + sample + 0.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::Recorder;
    use crate::record::row::row;

    #[test]
    fn stall_in_one_turn_counts_towards_the_percentile_of_the_round() {
        let mut row = row("load=busy", "epoll", "", &[]);
        for micros in [10, 10, 900, 10] {
            let mut turn = Recorder::of(["get"]);
            turn.record(0, Duration::from_micros(micros), 100);
            row.keep_histograms(&turn);
        }
        put_latencies(&mut row);

        let shown = [P50, P99].map(|metric| row.get(metric).map(f64::floor));
        assert_eq!(shown, [Some(10.0), Some(900.0)]);
    }
}
