//! The benchmarks. Each has its parameters, and a function that returns rows of metrics.

mod common;
mod engine;
pub(crate) mod eviction;
pub(crate) mod expiry;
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

use crate::parameters::{Parameters, number, values_of};
use crate::round::Benchmark;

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

/// Roughly how many seconds a round of one of the four comparisons takes for each server. `None` for other benchmarks.
pub(crate) fn seconds_per_system(benchmark: &Benchmark, params: &Parameters) -> Option<f64> {
    /// How fast a server gets the keys of a recording.
    const RESTORED_BYTES_PER_SECOND: f64 = 100e6;

    let value = |name| values_of(params, name).first();
    let seconds = |name| value(name).and_then(|text| number(text)).unwrap_or(0.0);
    let count = |name| values_of(params, name).len() as f64;
    let file = value(replay::WORKLOAD.name).and_then(|path| std::fs::metadata(path).ok());
    let restoring = file.map(|file| file.len() as f64 / RESTORED_BYTES_PER_SECOND);
    let sample = seconds(replay::SAMPLE.name);

    // The constants are for starting, filling and restarting the servers.
    Some(match (benchmark.name, restoring) {
        (pollers::NAME, None) => count("load") * (seconds("seconds") + 0.15),
        (pollers::NAME, Some(restoring)) => restoring + sample + 0.1,
        (persistence::NAME, None) => sample + seconds("seconds") + 1.2,
        (persistence::NAME, Some(restoring)) => restoring + sample + 0.5,
        (replication::modes::NAME, None) => count("ack") * (seconds("seconds") + 0.9),
        (replication::modes::NAME, Some(restoring)) => {
            count("ack") * (3.0 * restoring + sample + 1.0)
        }
        (eviction::NAME, _) => {
            eviction::policy_count(params) as f64 * (restoring.unwrap_or(0.0) + 0.8)
        }
        _ => return None,
    })
}
