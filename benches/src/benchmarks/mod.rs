//! The benchmarks. Each has its parameters, and a function that returns rows of metrics.

mod common;
mod engine;
pub(crate) mod eviction;
pub(crate) mod expiry;
mod initial_keys;
mod latency;
mod memory;
pub(crate) mod miss_ratio;
mod on_disk;
pub(crate) mod persistence;
pub(crate) mod pollers;
pub(crate) mod real_work;
pub(crate) mod replay;
pub(crate) mod replication;
pub(crate) mod requests;
mod search;
pub(crate) mod spec;
mod stalls;
mod tiering;
mod tls_handshakes;
mod turnover;
pub(crate) mod vectors;

use std::time::Duration;

use self::initial_keys::SetupTimes;
use self::replay::Recording;
use crate::parameters::{Parameters, number, values_of};
use crate::round::Benchmark;
use crate::server::{System, Testbed};

/// The comparisons of the four traits. `--help` and `list` begin with them, and each prints only one screen.
pub(crate) static MAIN: &[&Benchmark] = &[
    &pollers::BENCHMARK,
    &persistence::BENCHMARK,
    &eviction::BENCHMARK,
    &replication::modes::BENCHMARK,
];

/// The other benchmarks that users see.
pub(crate) static CATALOG: &[&Benchmark] = &[
    &requests::BENCHMARK,
    &real_work::BENCHMARK,
    &latency::BENCHMARK,
    &spec::BENCHMARK,
    &memory::BENCHMARK,
    &turnover::BENCHMARK,
    &stalls::BENCHMARK,
    &expiry::BENCHMARK,
    &miss_ratio::BENCHMARK,
    &persistence::snapshots::BENCHMARK,
    &persistence::recovery::BENCHMARK,
    &replication::resync::BENCHMARK,
    &replication::consistency::BENCHMARK,
    &replication::failover::BENCHMARK,
    &replication::lock::BENCHMARK,
    &tiering::BENCHMARK,
    &on_disk::BENCHMARK,
    &search::BENCHMARK,
    &vectors::BENCHMARK,
];

/// The benchmarks for work on Dovetail itself. Only `list --all` shows them.
pub(crate) static INTERNAL: &[&Benchmark] = &[&engine::BENCHMARK, &tls_handshakes::BENCHMARK];

pub(crate) fn all() -> impl Iterator<Item = &'static Benchmark> {
    MAIN.iter().chain(CATALOG).chain(INTERNAL).copied()
}

pub(crate) fn is_main(name: &str) -> bool {
    MAIN.iter().any(|benchmark| benchmark.name == name)
}

/// Roughly how many seconds one of the four comparisons takes. For a recording, it prepares the keys to find out.
pub(crate) fn expected_seconds(
    benchmark: &Benchmark,
    params: &Parameters,
    systems: &[System],
    testbed: &Testbed,
    rounds: u32,
) -> f64 {
    /// How fast a server gets the keys of a recording.
    const RESTORED_BYTES_PER_SECOND: f64 = 100e6;

    let value = |name| values_of(params, name).first();
    let seconds = |name| value(name).and_then(|text| number(text)).unwrap_or(0.0);
    let count = |name| values_of(params, name).len() as f64;
    let file = value(replay::WORKLOAD.name).and_then(|path| std::fs::metadata(path).ok());
    let sample = seconds(replay::SAMPLE.name);

    let setup = || {
        let recording = Recording::shared(value(replay::WORKLOAD.name)?).ok()?;
        // The first round reports an error.
        SetupTimes::measure(
            systems.first()?,
            testbed,
            &recording,
            Duration::from_secs_f64(sample),
        )
        .ok()
    };
    let (servers, rounds) = (systems.len() as f64, f64::from(rounds));

    // The constants are for starting, filling and restarting the servers. An extra round shows the course over time.
    match (benchmark.name, file.is_some()) {
        (pollers::NAME, false) => servers * rounds * count("load") * (seconds("seconds") + 0.15),
        (pollers::NAME, true) => {
            servers * (rounds + 1.0) * (setup().unwrap_or_default().start + sample + 0.1)
        }
        (persistence::NAME, false) => servers * rounds * (sample + seconds("seconds") + 1.2),
        (persistence::NAME, true) => {
            let SetupTimes { start, save } = setup().unwrap_or_default();
            let replayed = systems
                .iter()
                .filter(|system| persistence::suits_recording(system, params));
            replayed.count() as f64 * (rounds + 1.0) * (start + save + sample + 0.5)
        }
        (replication::modes::NAME, false) => {
            servers * rounds * count("ack") * (seconds("seconds") + 0.9)
        }
        (replication::modes::NAME, true) => {
            let SetupTimes { start, save } = setup().unwrap_or_default();
            servers * rounds * count("ack") * (3.0 * start + save + sample + 1.0)
        }
        _ => {
            let restoring = file.map_or(0.0, |file| file.len() as f64 / RESTORED_BYTES_PER_SECOND);
            servers * rounds * eviction::policy_count(params) as f64 * (restoring + 0.8)
        }
    }
}
