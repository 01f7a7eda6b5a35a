//! Tests of failovers that take milliseconds and repeat from a seed. Real Dovetail servers and sentinels run in your thread,
//! on a simulated network, disk and clock.
//!
//! ```
//! use dovetail_simulator::{GroupOptions, Mode, Value, explore};
//! use std::time::Duration;
//!
//! explore(0..3, |sim| {
//!     let group = sim.add_group(&GroupOptions::new(Mode::Quorum))?;
//!     let app = sim.add_client("app")?;
//!
//!     let old = group.wait_for_primary(Duration::from_secs(10))?;
//!     sim.call(app, old, &["SET", "owner", "ann"])?;
//!
//!     sim.cut_power(old)?;
//!     let new = group.wait_for_failover(old, Duration::from_secs(10))?;
//!     assert_eq!(sim.call(app, new, &["GET", "owner"])?, Value::Bulk(b"ann".to_vec()));
//!     Ok(())
//! })?;
//! # Ok::<(), dovetail_simulator::Failure>(())
//! ```
//!
//! - [`explore()`] runs a test with many seeds. A [`Failure`] shows the seed and the timeline.
//! - [`Simulation`] adds machines, injects faults and advances the time.
//! - [`Connection`] is a socket for any client library. Time passes while it waits.
//! - [`serve`] offers all this to other languages, as the program `dovetail-simulator`.
//!
//! The servers are Dovetail's. A result says how your code behaves with Dovetail's replication, Sentinel and cluster, which
//! follow those of Redis but do not share their code.

#![forbid(unsafe_code)]

mod connection;
mod error;
mod explore;
pub mod parts;
mod programs;
mod protocol;
mod simulation;
mod timeline;
mod topology;
mod wire;
mod world;

#[cfg(feature = "redis")]
pub use connection::RedisConnection;
pub use connection::{Connection, Interest, Keepalive};
pub use dovetail_backends::sys::alloc::Counting as CountingAllocator;
pub use dovetail_resp::Value;
pub use error::{Error, ErrorKind, Result};
pub use explore::{Failure, explore};
pub use protocol::{main, serve};
pub use simulation::Simulation;
pub use topology::{Cluster, ClusterOptions, Group, GroupOptions, Mode};
pub use world::Node;
