//! The benchmarks. Each has its parameters, and a function that returns rows of metrics.

pub(crate) mod cache;

mod common;
mod engine;
pub(crate) mod eviction;
pub(crate) mod expiry;
mod latency;
mod memory;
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

/// The benchmarks that users see.
pub(crate) static CATALOG: &[Listed] = &[
    Listed::Single(&requests::BENCHMARK),
    Listed::Single(&pollers::BENCHMARK),
    Listed::Single(&real_work::BENCHMARK),
    Listed::Single(&latency::BENCHMARK),
    Listed::Single(&spec::BENCHMARK),
    Listed::Single(&memory::BENCHMARK),
    Listed::Single(&turnover::BENCHMARK),
    Listed::Single(&stalls::BENCHMARK),
    Listed::Single(&expiry::BENCHMARK),
    Listed::Single(&cache::BENCHMARK),
    Listed::Single(&eviction::BENCHMARK),
    Listed::Single(&persistence::BENCHMARK),
    Listed::Single(&persistence::snapshots::BENCHMARK),
    Listed::Single(&persistence::recovery::BENCHMARK),
    Listed::Group(
        "replication",
        &[
            &replication::resync::BENCHMARK,
            &replication::modes::BENCHMARK,
            &replication::consistency::BENCHMARK,
            &replication::failover::BENCHMARK,
            &replication::lock::BENCHMARK,
        ],
    ),
    Listed::Single(&tiering::BENCHMARK),
    Listed::Single(&on_disk::BENCHMARK),
    Listed::Single(&search::BENCHMARK),
    Listed::Single(&vectors::BENCHMARK),
];

/// The benchmarks for work on Dovetail itself. Only `list --all` shows them.
pub(crate) static INTERNAL: &[&Benchmark] = &[&engine::BENCHMARK, &tls_handshakes::BENCHMARK];

/// An entry of the catalog.
#[derive(Debug)]
pub(crate) enum Listed {
    Single(&'static Benchmark),
    /// A name that runs several tests. Each also runs alone, under its own name.
    Group(&'static str, &'static [&'static Benchmark]),
}

/// All benchmarks and tests that have a name of their own.
pub(crate) fn all() -> impl Iterator<Item = &'static Benchmark> {
    let listed = CATALOG.iter().flat_map(|listed| match listed {
        Listed::Single(benchmark) => std::slice::from_ref(benchmark),
        Listed::Group(_, tests) => tests,
    });
    listed.chain(INTERNAL).copied()
}

/// The tests of the group with this name.
pub(crate) fn group(name: &str) -> Option<&'static [&'static Benchmark]> {
    CATALOG.iter().find_map(|listed| match *listed {
        Listed::Group(known, tests) if known == name => Some(tests),
        _ => None,
    })
}
