//! The clients: a [`Load`] says what they do, and [`Clients`] are its connections to a server.
//!
//! Two loops generate requests, the closed and the open one of [`Generator`]. A [`recorded::Replay`], the verifying [`Writers`] and
//! the probes, which include clients that connect for each request, keep their own pace. All of them fill a [`crate::measure::Recorder`].

mod background;
mod client;
mod configured;
mod connected;
mod connections;
mod description;
pub(crate) mod documents;
mod endpoint;
mod generator;
mod keys;
mod phases;
mod probe;
mod reconnecting;
pub(crate) mod recorded;
mod replies;
mod request;
mod router;
mod schedule;
mod sizes;
mod source;
#[cfg(test)]
mod test_server;
mod threads;
mod worker;
pub(crate) mod workload;
mod writers;
pub(crate) mod ycsb;

pub(crate) use self::background::Background;
pub(crate) use self::client::{Client, Fields, SET, texts};
pub(crate) use self::configured::Configured;
pub(crate) use self::connected::Clients;
pub(crate) use self::description::{Load, Pace};
pub(crate) use self::endpoint::{CONNECT_TIMEOUT, Endpoint, Login, Node};
pub(crate) use self::generator::{Generator, Limit, Waiting};
pub(crate) use self::keys::{Distribution, KEY_BYTES, KeyStream, gcd, key_name, zipf_keys};
pub(crate) use self::phases::{Destination, Mix, Phase, Timetable};
pub(crate) use self::probe::Probe;
pub(crate) use self::replies::ReplyCounts;
pub(crate) use self::request::{MixOrder, Request, Requests, value};
pub(crate) use self::schedule::{Arrivals, Schedule};
pub(crate) use self::sizes::ValueSizes;
pub(crate) use self::worker::{Worker, wait_until};
pub(crate) use self::workload::{Times, Traffic, Workload};
pub(crate) use self::writers::{Acknowledged, Writers, Written, writer_key};
