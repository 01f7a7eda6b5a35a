//! The test kit: a RESP client, a server launcher, a TCP proxy that injects faults, and TLS certificates.
//!
//! The tests and the benchmarks share it. It works with any Redis-compatible server.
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
pub mod process;
pub mod proxy;
pub mod value;

pub use client::{Address, Client};
pub use deadline::{uninterrupted, until};
pub use process::{Launch, Server};
pub use value::Value;
