//! Sentinel: watches primaries and their replicas, agrees with other sentinels on which primary is down, and
//! promotes a replica in its place.
//!
//! Calls lead down this table only.
//!
//! | module | what it does |
//! | --- | --- |
//! | `sentinel` | the `Machine` that the event loop drives: the monitor, and an `Engine` that serves the clients |
//! | `commands`, `engine_host` | the command table of that engine, and the process as the engine sees it |
//! | `monitor` | all watched primaries and the other sentinels; decides whom to believe, and when the configuration file is saved |
//! | `watched_primary` | one primary: drives the next three parts, begins failovers, and repairs misconfigured replicas |
//! | `failover` | the failover, stage by stage, with `FAILOVER TO` |
//! | `election` | what the sentinels agree on: that the primary is down, and who leads |
//! | `group` | the primary and its replicas: which are down, and which replica is the best |
//! | `peers`, `node` | the other sentinels; the contact with one server or sentinel |
//! | `state` | what all parts share: time, epoch, events, and the next three rows |
//! | `connections`, `scripts`, `tilt` | connections to nodes; running scripts; TILT mode, in which no failover begins |
//! | `config` | the `sentinel` lines of the configuration file, read and written |
//! | `host` | what the process provides: log, signals, configuration file, scripts |
//! | `address`, `hello`, `ids`, `server_info`, `timers` | addresses, hellos, ids, parsed INFO replies, periods |
//!
//! Like the engine, it makes no system calls, takes the time as an argument, and draws all random numbers
//! from a seed.
//!
//! Invariants (decision 0011):
//! - Each epoch has at most one winner, and a sentinel saves its vote to disk before sending it.
//! - Sentinel never changes the roles in a linearizable shard, whose servers also refuse that
//!   (`quorum::sentinel_guard`).

#![forbid(unsafe_code)]

mod address;
mod commands;
mod config;
mod connections;
mod election;
mod engine_host;
mod failover;
mod group;
mod hello;
mod host;
mod ids;
mod monitor;
mod node;
mod peers;
mod scripts;
mod sentinel;
mod server_info;
mod state;
mod tilt;
mod timers;
mod watched_primary;

pub use commands::catalog;
pub use config::{Config, Included, LineError};
pub use host::{ScriptEnd, SentinelHost};
pub use sentinel::{Sentinel, SentinelOptions};
