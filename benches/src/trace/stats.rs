//! The facts about a trace that a reader needs to judge its results.

use serde::{Deserialize, Deserializer, Serialize};

use super::Sample;

/// JavaScript and jq 1.6 keep 53 bits of a number, and print it with 17 digits. That changes a checksum by up to this much.
const ROUNDING: u64 = 1 << 13;

/// Reads a checksum, which such a program may have written with an exponent.
fn maybe_rounded<'de, D: Deserializer<'de>>(json: D) -> Result<u64, D::Error> {
    let number = serde_json::Number::deserialize(json)?;
    let rounded = || format!("{:.0}", number.as_f64()?).parse().ok();
    Ok(number.as_u64().or_else(rounded).unwrap_or(u64::MAX))
}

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
    /// The size of all objects in bytes; `None` if they have no sizes. An object counts with its first size, as in
    /// libCacheSim. In a trace with operations, where that is often unknown, it counts with its largest size.
    pub(crate) bytes: Option<u64>,
    /// `None` if the format has no operations, so that each request is a read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) operations: Option<Operations>,
    /// The format of the file, and the source of keys and sizes. Empty for a built-in or generated trace.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) read_as: String,
    /// A checksum of the requests in their order. It does not depend on the format, nor on the names of keys if all are
    /// numbered in memory.
    #[serde(deserialize_with = "maybe_rounded")]
    pub(crate) checksum: u64,
    /// If only a share of the keys was kept, the other statistics describe that sample.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sample: Option<Sample>,
}

impl TraceStats {
    /// Whether both traces have the same requests, as far as their statistics tell.
    pub(crate) fn has_same_requests(&self, other: &Self) -> bool {
        let counts = |stats: &Self| {
            let popularity = (stats.one_hit_wonders, stats.hot_requests);
            (
                stats.requests,
                stats.keys,
                popularity,
                stats.bytes,
                stats.operations,
            )
        };
        counts(self) == counts(other) && self.checksum.abs_diff(other.checksum) <= ROUNDING
    }

    /// A sentence that lets the user check how a file was read. `None` for a whole trace that is not from a file.
    pub(crate) fn reading(&self) -> Option<String> {
        let Self {
            trace,
            read_as,
            requests,
            keys,
            ..
        } = self;
        let bytes = self
            .bytes
            .map(|bytes| format!(" of {bytes} bytes in total"));
        let bytes = bytes.unwrap_or_default();
        let source = match (self.sample.map(Sample::percent), read_as.is_empty()) {
            (None, true) => return None,
            (None, false) => format!("{trace} as {read_as}"),
            (Some(percent), true) => format!("a {percent} % sample of the keys of {trace}"),
            (Some(percent), false) => {
                format!("a {percent} % sample of the keys of {trace} as {read_as}")
            }
        };
        Some(format!(
            "Read {source}: {requests} requests for {keys} objects{bytes}."
        ))
    }
}

/// The numbers of requests of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Operations {
    pub(crate) reads: u64,
    /// The reads that are the first request for their key.
    pub(crate) cold_reads: u64,
    /// The reads that tell the TTL of their key.
    pub(crate) reads_with_ttl: u64,
    pub(crate) writes: u64,
    pub(crate) writes_with_ttl: u64,
    pub(crate) deletes: u64,
    /// The time of the last request; 0 if the trace has no times.
    pub(crate) seconds: u32,
}

/// How many keys have each number of requests.
pub(super) struct Popularity {
    /// By the number of requests. Nearly all keys are counted here.
    rare: [usize; 1024],
    /// The requests for each other key.
    frequent: Vec<u32>,
}

impl Default for Popularity {
    fn default() -> Self {
        Self {
            rare: [0; _],
            frequent: Vec::new(),
        }
    }
}

impl Popularity {
    #[inline]
    pub(super) fn add_key(&mut self, requests: u32) {
        match self.rare.get_mut(requests as usize) {
            Some(keys) => *keys += 1,
            None => self.frequent.push(requests),
        }
    }

    pub(super) fn keys(&self) -> usize {
        self.rare.iter().sum::<usize>() + self.frequent.len()
    }

    pub(super) fn one_hit_wonders(&self) -> usize {
        self.rare[1]
    }

    /// The number of requests for the `keys` most requested keys.
    pub(super) fn requests_for_hottest(&mut self, mut keys: usize) -> usize {
        self.frequent.sort_unstable();
        let frequent = self.frequent.iter().map(|&requests| (requests as usize, 1));
        let ascending = self.rare.iter().copied().enumerate().chain(frequent);

        let mut total = 0;
        for (requests, count) in ascending.rev() {
            let taken = count.min(keys);
            total += requests * taken;
            keys -= taken;
        }
        total
    }
}
