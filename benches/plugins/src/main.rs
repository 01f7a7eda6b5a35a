//! A backend for each seam, compared with those of Dovetail. Change one, or add yours, and run one of these lines:
//!
//!     cargo run --release -- pollers
//!     cargo run --release -- pollers poller=epoll,edge,one-shot load=busy
//!     cargo run --release -- pollers poller=io_uring,sqpoll,zero-copy load=large-values
//!     cargo run --release -- persistence
//!     cargo run --release -- persistence persistence=group-commit-always window=0,200,1000
//!     cargo run --release -- eviction
//!     cargo run --release -- replication
//!     cargo run --release -- replication ack=to-file,to-file+link pause=0,1000,5000
//!     cargo run --release -- consistency server=dovetail ack=to-file+link,hasty+link fault=kill,pause
//!     cargo run --release -- miss-ratio policy=lru,two-choices trace=web12
//!     cargo run --release -- requests server=dovetail workload=set link=none,to-file
//!     cargo run --release -- tiering cold=log,slots
//!     cargo run --release -- real-work workload=cache value-compression=none,lz4,prefix
//!     cargo run --release -- vectors index=flat,hnsw,signs
//!
//! It is also a server in which directives name them, at the start or by CONFIG SET:
//!
//!     cargo run --release -- serve --maxmemory-policy allkeys-two-choices --persistence-backend one-file
//!
//! In Dovetail's repository, add `-p dovetail-plugins`. Each seam has a file in its folder `engine/seam/src` that begins with
//! the contract. `cargo test` checks that they keep it: see `conformance.rs`.

mod ack;
mod cold;
mod compressor;
#[cfg(test)]
mod conformance;
mod disk;
#[cfg(target_os = "linux")]
mod edge;
mod group_commit;
mod hasty_link;
mod index;
mod link;
#[cfg(target_os = "linux")]
mod one_shot;
mod persistence;
mod policy;
mod poller;
#[cfg(target_os = "linux")]
mod ring;

use dovetail_bench::backends::poller::PollerEntry;
use dovetail_bench::backends::poller::readiness::Readiness;
use dovetail_bench::{BackendError, Backends};
use std::process::ExitCode;

fn main() -> Result<ExitCode, BackendError> {
    let backends = Backends::default()
        .with_eviction_policy(policy::ENTRY)?
        .with_poller(PollerEntry::of::<Readiness<poller::Spinning>>())?
        .with_persistence(persistence::ENTRY)?
        .with_disk(disk::ENTRY)?
        .with_persistence(group_commit::ENTRY)?
        .with_ack_policy(ack::FIRST_REPLICA)?
        .with_link(link::ENTRY)?
        .with_ack_policy(ack::LINK)?
        .with_link(hasty_link::ENTRY)?
        .with_cold_store(cold::STORE)?
        .with_compressor(compressor::ENTRY)?
        .with_index(&index::SIGNS)?;
    #[cfg(target_os = "linux")]
    let backends = backends
        .with_poller(PollerEntry::of::<Readiness<edge::Edge>>())?
        .with_poller(PollerEntry::of::<Readiness<one_shot::OneShot>>())?
        .with_poller(ring::SQPOLL)?
        .with_poller(ring::ZERO_COPY)?;
    Ok(dovetail_bench::main_with(backends))
}
