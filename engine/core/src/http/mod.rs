//! The HTTP server of `metrics-port`: Prometheus metrics, health checks and the status page.

mod clients;
pub(crate) mod endpoint;
mod request;
mod response;
mod server;
pub(crate) mod status;

pub(crate) use clients::HttpClients;
#[cfg(test)]
pub(crate) use endpoint::Content;
