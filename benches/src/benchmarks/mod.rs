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
