//! The clients: requests, key selection, connections and counting of replies.

mod client;
mod connections;
pub(crate) mod documents;
mod endpoint;
mod generator;
mod keys;
mod open_loop;
mod paced;
mod recorded;

mod replies;
mod request;
mod router;
mod worker;
pub(crate) mod workload;
mod writers;

pub(crate) use self::client::{Client, Fields, SET, texts};
pub(crate) use self::endpoint::{CONNECT_TIMEOUT, Endpoint, Login, Node};
pub(crate) use self::generator::{Generator, Limit, Outcome, WARM_UP};
pub(crate) use self::keys::{Distribution, KEY_BYTES, KeyStream, key_name};
pub(crate) use self::open_loop::OpenLoop;
pub(crate) use self::paced::{Pace, Samples};

pub(crate) use self::replies::ReplyCounts;
pub(crate) use self::request::{MixOrder, Request, Requests, value};
pub(crate) use self::worker::{Worker, wait_until};
pub(crate) use self::workload::{CHANNEL, SUBSCRIBERS, Times, Workload};
pub(crate) use self::writers::{Acknowledged, Writers, writer_key};
