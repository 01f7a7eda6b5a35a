//! Compares the kinds of persistence: what each costs with the saves that its settings cause, and what a power failure takes.
//!
//! Servers are controlled only with directives, commands and INFO fields of Redis.
//! Not here: the memory and the pauses of a save ([`snapshots`]), and the load time of each file format ([`recovery`]).

pub(crate) mod period;
pub(crate) mod power_failure;
pub(crate) mod recovery;
mod screen;
pub(crate) mod snapshots;
pub(crate) mod sync_journal;

use std::time::Duration;

use anyhow::Result;

use self::power_failure::PowerFailure;
use crate::experiment::parameters::{
    self, ARRIVALS, BYTES_OR_RANGE, CLIENTS, CORES, KEYS, PIPELINE, PRESET_WORKLOAD, SAMPLE,
    SECONDS, SHARED,
};
use crate::experiment::replay;
use crate::parameters::{Only, Parameter, Parameters, Scenario, parameters, values_of};
use crate::round::{Benchmark, Outline, Round, Trial};
use crate::server::initial_keys::SetupTimes;
use crate::server::{Kind, Server, System, ack, save, save_command};

pub(crate) const NAME: &str = "persistence";

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: NAME,
    title: "Which persistence for which need",
    text: "All servers get the same requests. A sample of them is scaled to one period. It is charged one snapshot, or as \
        many AOF rewrites as the growth of the AOF causes. Throughput is measured in a closed loop. The loss \
        is measured apart, and only for the Dovetail that is built into this program. The power failure is emulated: the \
        server is killed shortly after a save, and its files are cut to what a completed fsync has covered.",
    examples: ["", "workload=app.txt --dir /data"],
    params: parameters![
        WORKLOAD,
        PERIOD,
        WRITE_RATE,
        ARRIVALS.with_default("uniform"),
        SAMPLE,
        KEYS.with_default("100k"),
        BYTES_OR_RANGE.with_default("100"),
        CLIENTS,
        PIPELINE,
        SECONDS.with_default("0.2"),
        UPTIME,
        CORES,
    ],
    shared: &[SHARED],
    rounds: 6,
    measure: round,
    servers: "server=dovetail persistence=all",
    directives: &[
        ("appendonly", Only::Never),
        ("aof-use-rdb-preamble", Only::Never),
        ("auto-aof-rewrite-percentage", Only::Never),
        ("appendfsync", Only::Never),
        ("save", Only::Never),
        ack::MODE,
        ack::COPIES,
    ],
    need: |params, param, value| {
        let is_always_used = [WRITE_RATE.name, SAMPLE.name].contains(&param);
        parameters::need(params, param, value).filter(|_| !is_always_used)
    },
    need_of_servers: |servers, param| {
        let has_dovetail = servers
            .iter()
            .any(|server| matches!(server.kind, Kind::Dovetail(_)));
        (param == UPTIME.name && !has_dovetail)
            .then_some("server=dovetail, because only its power failures are emulated")
    },
    completes_saves: true,
    screen: Some(|section| Some(replay::with_warnings(section, screen::screen(section)?))),
    expected_seconds: Some(expected_seconds),
    ..Benchmark::DEFAULT
};

const WORKLOAD: Parameter<&str> = PRESET_WORKLOAD.with_default("set");
const PERIOD: Parameter<f64> = Parameter::new(
    "period",
    "60",
    "seconds from one snapshot to the next, as in the directive save",
)
.within(0.001, 1e5);
const WRITE_RATE: Parameter<u32> = Parameter::new(
    "rate",
    "3k",
    "requests per second of a generated load, and SETs per second before a power failure",
)
.within(1.0, 1e6);
/// After 30 s the kernel would have begun to write back, which the emulation ignores.
const UPTIME: Parameter<Duration> = Parameter::new(
    "uptime",
    "1",
    "the power fails within the second after this many seconds",
)
.within(0.0, 25.0);

fn round(round: &mut Round) -> Result<()> {
    let workload = replay::workload(round)?;
    replay::ensure_writes(&workload, NAME)?;
    ack::split_systems(round)?;
    if workload.recording().is_some() {
        round
            .systems
            .retain(|system| suits_recording(system, &round.params));
    }
    turn_off_save_rules(round);
    round.each_scenario(|round, _| {
        round.measure_each(period::measure)?;
        measure_losses(round)
    })
}

fn measure_losses(round: &mut Round) -> Result<()> {
    // The load is light, so all servers run at the same time, and each fails after the same uptime.
    let mut begin = |trial: Trial<'_>, _| match trial.system.kind {
        Kind::Dovetail(_) if trial.system.remote.is_none() => PowerFailure::begin(trial).map(Some),
        _ => Ok(None),
    };
    round.measure_prepared(
        &mut begin,
        &mut |trial, failure, row| match failure.take() {
            Some(failure) => failure.finish(trial, row),
            None => Ok(()),
        },
    )
}

/// `aof` and `hybrid` differ only in their rewrites and restarts, and a recording is too short for either.
pub(super) fn suits_recording(system: &System, params: &Parameters) -> bool {
    let is_aof = backend_of(&system.settings).starts_with("aof-");
    values_of(params, NAME) != ["all"] || !is_aof
}

/// Whether a scenario has the default workload.
fn has_only_sets(scenario: &Scenario) -> bool {
    scenario.get(WORKLOAD) == WORKLOAD.default
}

/// Only the benchmark starts saves, so that all servers have the same schedule.
fn turn_off_save_rules(round: &mut Round) {
    for system in &mut round.systems {
        *system = system.with_options(["--save", ""]);
    }
}

/// The value of `persistence` among the settings of a system.
fn backend_of(settings: &Scenario) -> &str {
    settings.given(NAME).unwrap_or_default()
}

/// Whether a system with these settings keeps any data on disk.
fn is_persistent(settings: &Scenario) -> bool {
    backend_of(settings) != "none"
}

/// Runs the save with which a period begins, unless the system has no persistence.
fn begin_period(trial: Trial<'_>, server: &Server) -> Result<()> {
    if is_persistent(&trial.system.settings) {
        let mut client = server.client()?;
        let command = save_command(&mut client)?;
        save(&mut client, command)?;
    }
    Ok(())
}

/// The constants are for starting, filling and restarting the servers. An extra round shows the course over time.
fn expected_seconds(run: Outline<'_>) -> f64 {
    let sample = SAMPLE.first_in(run.params).as_secs_f64();
    let Some(SetupTimes { start, save }) = replay::setup_times(run) else {
        return run.trials() * (sample + SECONDS.first_in(run.params).as_secs_f64() + 1.2);
    };
    let replayed = run
        .systems
        .iter()
        .filter(|system| suits_recording(system, run.params));
    replayed.count() as f64 * (run.rounds + 1.0) * (start + save + sample + 0.5)
}
