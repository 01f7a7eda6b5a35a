//! The HTTP server of `metrics-port`: Prometheus metrics, health checks and the status page.
//!
//! Invariant: HTTP clients on `metrics-port` cannot delay other clients, and never see keys, values or arguments. They
//! see index names only if `metrics-max-names` allows it. Modules report their metrics through
//! `command::module::report`.

mod clients;
pub(crate) mod endpoint;
mod request;
mod response;
mod server;
pub(crate) mod status;

pub(crate) use clients::HttpClients;
#[cfg(test)]
pub(crate) use endpoint::Content;
