//! The facts about a trace that a reader needs to judge its results.

use serde::{Deserialize, Serialize};

/// Statistics of a cache trace, which the report shows next to the results.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TraceStats {
    pub(crate) trace: String,
    pub(crate) requests: usize,
    /// The number of different keys.
    pub(crate) keys: usize,
    /// The number of keys that have only one request.
    pub(crate) one_hit_wonders: usize,
    /// The number of requests for the most requested tenth of the keys.
    pub(crate) hot_requests: usize,
    /// The size of all objects in bytes, each at its largest; `None` if they have no sizes.
    pub(crate) bytes: Option<u64>,
    /// `None` if the format has no operations, so that each request is a read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) operations: Option<Operations>,
}

/// The numbers of requests of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Operations {
    pub(crate) reads: u64,
    /// The reads that are the first request for their key.
    pub(crate) cold_reads: u64,
    pub(crate) writes: u64,
    pub(crate) writes_with_ttl: u64,
    pub(crate) deletes: u64,
    /// The time of the last request; 0 if the trace has no times.
    pub(crate) seconds: u32,
}
