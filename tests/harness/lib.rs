//! The test harness: servers, clients, comparisons with Redis, and the simulator.
//!
//! The subject is the server under test: the one that cargo has built, or the program named by `DOVETAIL_SERVER`. The
//! oracle is a redis-server, whose replies are the expected ones. A test that needs more than Rust and a C compiler is
//! marked `#[ignore = "needs ..."]`. If it runs and something is missing, it fails; it is never skipped.

#![forbid(unsafe_code)]

pub mod ballast;
pub mod case_language;
pub mod certificates;
pub mod client;
pub mod compare;
pub mod dataset;
pub mod deadline;
pub mod differences;
pub mod durable;
pub mod generate;
pub mod load;
pub mod module_differences;
pub mod nats;
pub mod oracle;
pub mod own_network;
pub mod process;
pub mod programs;
pub mod proxy;
pub mod replicas;
pub mod scope;
pub mod scores;
pub mod server_pair;
pub mod setup;
pub mod sim;
pub mod tiered;
pub mod value;
pub mod writes;

pub use client::{Address, Client};
pub use deadline::{uninterrupted, until};
pub use process::{Launch, Server};
pub use setup::Setup;
pub use value::Value;

/// The folder `tests`, which has the scripts and data of the tests.
pub const SOURCES: &str = env!("CARGO_MANIFEST_DIR");
