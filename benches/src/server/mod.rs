//! The servers that are measured: how they are found, started, pinned to cores, reached, and stopped.
//!
//! A [`System`] is a program with its backends and directives. A [`Deployment`] runs it for an experiment: alone, with
//! replicas, as a cluster, over TLS, or on another machine. A benchmark with a script of its own gets a single [`Server`], or
//! the nodes for the test kit's groups, from the [`Testbed`].

pub(crate) mod ack;
pub(crate) mod broker;
mod cluster;
mod control;
mod counters;
mod deployment;
pub(crate) mod followers;
pub(crate) mod initial_keys;
mod lease;
mod peers;
mod pinning;
mod process;
mod programs;
mod remote;
pub(crate) mod replicas;
mod saves;
mod setup;
mod systems;
mod testbed;
pub(crate) mod tls;
pub(crate) mod variants;

pub(crate) use self::ack::ACK;
pub(crate) use self::control::{Action, Control, missing_replica};
pub(crate) use self::counters::Counters;
pub(crate) use self::deployment::{Deployment, usage_in};
pub(crate) use self::lease::{Lease, TAKEOVER, ensure_all_restored};
pub(crate) use self::pinning::{Cores, Demand, Pinning, on_cores};
pub(crate) use self::process::Server;
pub(crate) use self::programs::{Running, SYNC_TIMEOUT, silent, succeeds};
pub(crate) use self::remote::{Remote, TlsFiles};
pub(crate) use self::saves::{REWRITE, await_idle, save, save_command, saves_in};
pub(crate) use self::setup::{BROKER, DELAY, Files, NULL, RDB, REPLICAS, Setup};
pub(crate) use self::systems::{DOVETAIL, Kind, Programs, System};
pub(crate) use self::testbed::{OWN_CHECKSUM, Originals, SystemVersion, Testbed, checksum_of_file};
