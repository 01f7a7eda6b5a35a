//! A member of each seam, compared with those of Dovetail. Change one, or add yours, and run one of these lines:
//!
//!     cargo run --release -- compare policy=lru,two-choices trace=web12
//!     cargo run --release -- compare poller=epoll,spinning clients=1,16
//!     cargo run --release -- compare persistence=aof-always,one-file-always
//!     cargo run --release -- compare ack=quorum,first-replica
//!     cargo run --release -- compare link=none,to-file
//!     cargo run --release -- compare cold=log,slots
//!     cargo run --release -- compare index=flat,hnsw,signs
//!
//! It is also a server in which directives name them, at the start or by CONFIG SET:
//!
//!     cargo run --release -- serve --maxmemory-policy allkeys-two-choices --persistence-backend one-file
//!
//! In Dovetail's repository, add `-p own-parts`. Each seam has a file in its folder `engine/seam/src` that begins with
//! the contract. `cargo test` checks that the store for cold values keeps its contract.

mod ack;
mod cold;
mod index;
mod link;
mod persistence;
mod policy;
mod poller;

use dovetail_bench::Lab;
use dovetail_bench::backends::poller::readiness::Readiness;
use dovetail_bench::seam::eviction::Touch;
use std::process::ExitCode;

fn main() -> ExitCode {
    Lab::new()
        .policy("two-choices", Touch::FineClock, |_| {
            Box::new(policy::TwoChoices)
        })
        .poller::<Readiness<poller::Spinning>>()
        .persistence(persistence::NAME, persistence::open)
        .ack(ack::NAME, |_copies| Box::new(ack::FirstReplica::default()))
        .link(link::NAME, link::open)
        .cold_store(cold::STORE)
        .index(&index::SIGNS)
        .run()
}
