//! The test kit: a RESP client, servers and groups of them, a TCP proxy that injects faults, and TLS certificates.
//!
//! The tests and the benchmarks share it. It works with any Redis-compatible server.
//!
//! - A [`Launch`] describes a server, and a [`Server`] is one process.
//! - A [`Node`] keeps its port and its files while the test kills, pauses and restarts its server.
//! - [`Replicated`], [`Members`], [`Sentinels`] and [`Cluster`] are [groups](group) of nodes that know when they are ready.
//! - [`Info`] reads `INFO`.
//! - [`until`] waits for an event. [`eventually`] waits for a state of some nodes, and shows their logs if it does not come.
//!
//! ```no_run
//! use dovetail_testkit::{Launch, Value};
//!
//! let server = Launch::new("target/debug/dovetail-server".as_ref()).start()?;
//! assert_eq!(server.client()?.say("SET k v")?, Value::ok());
//! # anyhow::Ok(())
//! ```

#![forbid(unsafe_code)]

pub mod certificates;
pub mod client;
pub mod deadline;
pub mod group;
pub mod info;
pub mod node;
pub mod process;
pub mod proxy;
pub mod value;

pub use client::{Address, Client};
pub use deadline::{uninterrupted, until};
pub use group::{Cluster, Members, Replicated, Sentinels};
pub use info::Info;
pub use node::{Node, eventually};
pub use process::{Launch, Server};
pub use value::Value;
