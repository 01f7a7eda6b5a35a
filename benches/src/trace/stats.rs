//! The facts about a trace that a reader needs to judge its results.

use serde::{Deserialize, Serialize};

use super::Trace;

/// Statistics of a cache trace, which the report shows next to the results.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TraceStats {
    pub(crate) trace: String,
    pub(crate) requests: usize,
    /// The number of different keys.
    pub(crate) keys: usize,
    /// The number of keys that have only one request.
    #[serde(alias = "keys_once")]
    pub(crate) one_hit_wonders: usize,
    /// The number of requests for the most requested tenth of the keys.
    pub(crate) hot_requests: usize,
    /// The size of all objects in bytes; `None` if they have no sizes.
    pub(crate) bytes: Option<u64>,
}

impl TraceStats {
    pub(crate) fn of(trace: &Trace) -> Self {
        let mut counts = vec![0_usize; trace.distinct()];
        for &key in &trace.keys {
            counts[key as usize] += 1;
        }
        counts.sort_unstable();
        Self {
            trace: trace.name.clone(),
            requests: trace.keys.len(),
            keys: counts.len(),
            one_hit_wonders: counts.iter().filter(|&&count| count == 1).count(),
            hot_requests: counts.iter().rev().take(counts.len().div_ceil(10)).sum(),
            bytes: trace.has_sizes().then(|| trace.footprint()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_and_hot_keys_are_counted() {
        let keys: Vec<u32> = (0..20).chain([3, 3, 3, 9, 9, 5]).collect();
        let trace = Trace::of("t", &keys, &[2; 20]);
        let expected = TraceStats {
            trace: "t".to_owned(),
            requests: 26,
            keys: 20,
            one_hit_wonders: 17,
            hot_requests: 7,
            bytes: Some(40),
        };
        assert_eq!(TraceStats::of(&trace), expected);
    }
}
