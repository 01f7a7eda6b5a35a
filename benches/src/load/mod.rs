//! The clients: requests, key selection, connections and counting of replies.

mod client;
mod configured;
mod connections;
mod counted;
pub(crate) mod documents;
mod endpoint;
mod generator;
mod keys;
mod open_loop;
mod paced;
pub(crate) mod recorded;

mod replies;
mod request;
mod router;
mod schedule;
mod sizes;
#[cfg(test)]
mod test_server;
mod worker;
pub(crate) mod workload;
mod writers;
mod ycsb;

pub(crate) use self::client::{Client, Fields, SET, texts};
pub(crate) use self::configured::Configured;
pub(crate) use self::counted::CountedLoad;
pub(crate) use self::endpoint::{CONNECT_TIMEOUT, Endpoint, Login, Node};
pub(crate) use self::generator::{Generator, Limit, Outcome, Source, WARM_UP};
pub(crate) use self::keys::{Distribution, KEY_BYTES, KeyStream, gcd, key_name};
pub(crate) use self::open_loop::OpenLoop;
pub(crate) use self::paced::{Pace, Samples};

pub(crate) use self::replies::ReplyCounts;
pub(crate) use self::request::{MixOrder, Request, Requests, value};
pub(crate) use self::schedule::{Arrivals, OpenOutcome, Schedule};
pub(crate) use self::sizes::ValueSizes;
pub(crate) use self::worker::{Worker, wait_until};
pub(crate) use self::workload::{CHANNEL, SUBSCRIBERS, Times, Traffic, Workload};
pub(crate) use self::writers::{Acknowledged, Writers, Written, writer_key};
pub(crate) use self::ycsb::Ycsb;
