//! The clients: requests, key selection, connections and counting of replies.

pub(crate) mod client;
mod connections;
pub(crate) mod documents;
pub(crate) mod generator;
pub(crate) mod keys;
pub(crate) mod open_loop;
pub(crate) mod paced;
mod recorded;
pub(crate) mod relay;
pub(crate) mod replies;
pub(crate) mod request;
pub(crate) mod worker;
pub(crate) mod workload;
pub(crate) mod writers;
