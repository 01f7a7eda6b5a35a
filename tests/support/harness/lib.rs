//! The test harness: comparisons with Redis, generators of commands, and the simulator. It re-exports the test kit.
//!
//! The subject is the server under test: the one that cargo has built, or the program named by `DOVETAIL_SERVER`. The
//! oracle is a redis-server, whose replies are the expected ones. A test that needs more than Rust and a C compiler is
//! marked `#[ignore = "needs ..."]`. If it runs and something is missing, it fails; it is never skipped.

#![forbid(unsafe_code)]

pub mod ballast;
pub mod compare;
pub mod dataset;
pub mod differences;
pub mod durable;
pub mod generate;
pub mod load;
pub mod mirror;
pub mod module_differences;
pub mod nats;
pub mod oracle;
pub mod own_network;
pub mod preload;
pub mod programs;
pub mod replicas;
pub mod scope;
pub mod scores;
pub mod server_pair;
pub mod setup;
pub mod sim;
pub mod tiered;
pub mod transcript;
pub mod writes;

pub use dovetail_testkit::{Address, Client, Launch, Server, Value, uninterrupted, until};
pub use dovetail_testkit::{Cluster, Info, Members, Node, Replicated, Sentinels, eventually};
pub use dovetail_testkit::{certificates, client, deadline, node, process, proxy, value};
pub use setup::Setup;

/// The folder `tests`, which has the scripts and data of the tests.
pub const SOURCES: &str = env!("DOVETAIL_TEST_SOURCES");
