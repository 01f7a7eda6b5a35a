//! The HTTP endpoints that `metrics-port` offers.

use crate::ctx::ServerCtx;
use bytes::Bytes;

/// An endpoint that HTTP clients can request on `metrics-port`.
#[derive(Clone, Copy, Debug)]
pub struct HttpEndpoint {
    /// The path of the endpoint: `/metrics`.
    pub path: &'static str,
    /// The media type of the document: `text/plain; charset=utf-8`.
    pub media_type: &'static str,
    /// Generates the document. It may only read counters: its run time must not depend on the number of keys.
    pub make: fn(&mut ServerCtx<'_>) -> Content,
}

/// The content of a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A body that is sent with the HTTP status 200.
    Ok(Bytes),
    /// A body that is sent with the HTTP status 503, because the server refuses some commands now.
    Unavailable(Bytes),
}
