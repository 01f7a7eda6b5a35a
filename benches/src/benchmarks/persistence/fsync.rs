//! The values of `appendfsync`: what each costs, and which acknowledged writes a power failure takes.

use std::thread;

use anyhow::{Result, ensure};

pub(crate) use super::power_failure::{LOST, LOST_MS};
use super::power_failure::{PowerFailure, part_of_second};
use crate::benchmarks::common::{
    self, BYTES, CLIENTS, CORES, KEYS, PIPELINE, SECONDS, SYSCALLS, fill_strings,
};
use crate::load::{Limit, WARM_UP};
use crate::measure::COUNTER;
use crate::parameters::{Parameter, Role, values_of};
use crate::record::Row;
use crate::round::{Benchmark, Round, Trial};
use crate::server::variants::aof_options;
use crate::server::{Kind, Server};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "fsync",
    title: "appendfsync: cost, and writes lost in a power failure",
    text: "The cost is that of SETs in a closed loop. The loss is measured apart, at a fixed rate, and only for the \
        Dovetail that is built into this program. The power failure is emulated: the server is killed, and its files \
        are cut to what a completed fsync has covered. The kernel's own writeback is not counted; on Linux it limits \
        the loss of appendfsync no to about 30 s.",
    params: &[
        Parameter::text("appendfsync", "all", "when the AOF is synced")
            .one_of(|| vec!["no", "everysec", "always"])
            .with_role(Role::List),
        CLIENTS,
        PIPELINE,
        BYTES,
        KEYS.with_default("100k"),
        SECONDS.with_default("3"),
        Parameter::integer("rate", "10k", "SETs per second before the power failure")
            .within(1.0, 1e6),
        // After 30 s the kernel would have begun to write back, which the emulation ignores.
        Parameter::text(
            "uptime",
            "5",
            "the power fails within the second after this many seconds",
        )
        .within(0.0, 25.0),
        SYSCALLS,
        CORES,
    ],
    has_servers: true,
    rounds: 5,
    measure: round,
};

pub(crate) const CPU: &str = "server CPU time per SET, us";
pub(crate) const THROUGHPUT: &str = "throughput, k SETs/s";

/// Measures the cost of each mode, and then the writes that Dovetail loses in a power failure.
fn round(round: &mut Round) -> Result<()> {
    ensure!(
        values_of(&round.params, "persistence").is_empty(),
        "this benchmark takes appendfsync and persistence-backend instead of persistence"
    );

    round.split_systems_by("appendfsync");
    round.measure_each(|trial, row| {
        let mut server = super::start_with(trial, &mode_of(trial))?;
        server.watched(|server| measure_cost(trial, server, row))
    })?;

    // The load is light, so all servers run at the same time, and each fails after the same uptime.
    let mut begin = |trial: Trial<'_>, _| match trial.system.kind {
        Kind::Dovetail(_) => begin_power_failure(trial).map(Some),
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

fn begin_power_failure(trial: Trial<'_>) -> Result<PowerFailure> {
    let system = trial.system.with_options(aof_options(&mode_of(trial)));
    let uptime = trial.scenario.duration_of("uptime") + part_of_second(trial.seed);
    PowerFailure::begin(trial, system, 0, move |_| {
        thread::sleep(uptime);
        Ok(())
    })
}

fn mode_of(trial: Trial<'_>) -> String {
    format!("aof-{}", trial.system.variant)
}

/// Runs SETs in a closed loop, and reports throughput, CPU time, bytes written and fsyncs.
fn measure_cost(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let process = server.process;
    let limit = Limit::Time(scenario.duration_of("seconds"));
    let written = || process.fields_of("io")?.integer("write_bytes");

    fill_strings(trial, server, scenario.u32_of("keys"))?;
    let mut generator = common::set_generator(trial, server.addr)?;
    generator.run_until(Limit::Time(WARM_UP))?;

    let before = written()?;
    let (outcome, usage) = process.usage_during(|| generator.run_until(limit))?;
    let bytes = written()?.saturating_sub(before);

    row.higher_is_better(THROUGHPUT, outcome.per_second() / 1e3);
    let cpu_us = common::put_outcome(trial, row, &outcome, usage);
    row.lower_is_better(CPU, cpu_us);
    row.detail("disk B/op", bytes as f64 / outcome.requests as f64);

    if trial.is_first
        && scenario.text_of("syscalls") == "yes"
        && let Some(counter) = *COUNTER
    {
        let scratch = trial.testbed.scratch()?;
        let run = || generator.run_until(limit);
        let (outcome, syncs) =
            counter.calls_during(process, &["fsync", "fdatasync"], scratch.path(), run)?;
        row.detail("fsyncs/s", syncs as f64 / outcome.elapsed.as_secs_f64());
        row.detail("ops/fsync", outcome.requests as f64 / syncs as f64);
    }
    Ok(())
}
