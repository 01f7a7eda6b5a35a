//! The subjects, which are the kinds of benchmark. Each has its words (parameters), and a function that returns
//! rows.

mod cache;
mod codec;
mod common;
mod document;
mod engine;
pub(crate) mod eviction;
mod expiry;
mod growth;
pub(crate) mod indexes;
mod memory;
mod mix;
mod persistence;
mod redis_benchmark;
mod replication;
pub(crate) mod requests;
mod scale;
mod search;
mod snapshots;
mod tiering;
mod tls;
mod vectors;

use crate::round::Subject;

pub(crate) static BENCHMARKS: &[&Subject] = &[
    &requests::SUBJECT,
    &scale::SUBJECT,
    &redis_benchmark::SUBJECT,
    &tls::SUBJECT,
    &engine::SUBJECT,
    &memory::SUBJECT,
    &memory::TRACKING,
    &growth::SUBJECT,
    &document::SUBJECT,
    &search::SUBJECT,
    &vectors::SUBJECT,
    &indexes::SUBJECT,
    &expiry::SUBJECT,
    &mix::SUBJECT,
    &eviction::SUBJECT,
    &eviction::check::SUBJECT,
    &cache::SUBJECT,
    &tiering::SUBJECT,
    &persistence::WRITES,
    &snapshots::SUBJECT,
    &persistence::RESTART,
    &codec::SUBJECT,
    &replication::costs::SYNC,
    &replication::costs::STEADY,
    &replication::costs::CUTS,
    &replication::acks::SUBJECT,
    &replication::acks::LOSS,
    &replication::failover::SUBJECT,
];
