//! The benchmarks. Each has its parameters, and a function that returns rows of metrics.

pub(crate) mod cache;

mod common;
mod engine;
pub(crate) mod eviction;
pub(crate) mod expiry;
mod latency;
mod memory;
pub(crate) mod persistence;
pub(crate) mod replication;
pub(crate) mod requests;
mod search;
pub(crate) mod spec;
mod stalls;
mod tiering;
mod tls_handshakes;
pub(crate) mod vectors;

use crate::round::Benchmark;

pub(crate) static BENCHMARKS: &[&Benchmark] = &[
    &requests::BENCHMARK,
    &latency::BENCHMARK,
    &spec::BENCHMARK,
    &tls_handshakes::BENCHMARK,
    &engine::BENCHMARK,
    &memory::BENCHMARK,
    &stalls::BENCHMARK,
    &search::BENCHMARK,
    &vectors::BENCHMARK,
    &expiry::BENCHMARK,
    &eviction::BENCHMARK,
    &cache::BENCHMARK,
    &tiering::BENCHMARK,
    &persistence::fsync::BENCHMARK,
    &persistence::snapshots::BENCHMARK,
    &persistence::recovery::BENCHMARK,
    &replication::resync::BENCHMARK,
    &replication::consistency::BENCHMARK,
    &replication::failover::BENCHMARK,
    &replication::lock::BENCHMARK,
];
