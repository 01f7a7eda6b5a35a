//! Works out what the application does with its keys: which values it recomputes, and which keys hold state.
//!
//! The server's counts of hits and misses do not show that. For one value that it recomputes, dogpile.cache misses twice,
//! and Django adds a hit by reading back what it has stored.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

use super::observation::{Observation, Totals};
use crate::trace::Op;
use crate::trace::monitor::{FILL_MICROS, Fills, Observed};

/// The sample and the server's totals do not end at exactly the same request, so counts can differ by this share.
const SKEW: f64 = 0.01;

/// The sampled requests. Each key is `overhead` bytes larger than it was measured.
pub(super) fn requests(observation: &Observation, overhead: u32) -> Vec<Observed> {
    let end = observation.totals.last().map_or(0, |last| last.micros);
    let accesses = observation.accesses.iter();
    let mut fills = Fills::new(observation.misses);
    let mut requests = Vec::new();
    for &access in accesses.take_while(|access| access.micros <= end) {
        requests.extend(fills.push(access));
    }
    requests.extend(fills.finish());

    for request in requests.iter_mut().filter(|request| request.bytes > 0) {
        request.bytes = request.bytes.saturating_add(overhead);
    }
    requests
}

/// The microseconds from the first request to the last.
pub(super) fn span(requests: &[Observed]) -> u64 {
    let ends = requests.first().zip(requests.last());
    ends.map_or(0, |(first, last)| last.micros.saturating_sub(first.micros))
}

/// What the application has done in some period, with all keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    /// How often it has found a value or recomputed it.
    pub(super) lookups: f64,
    pub(super) recomputed: f64,
    /// The writes that look like fills in the output of MONITOR, but for which the server has counted no miss.
    pub(super) hidden_updates: f64,
    /// Whether the server has counted more misses than there are fills, or their number is unknown. Each spare
    /// miss can cover up a hidden update.
    pub(super) may_have_spare_misses: bool,
}

impl Work {
    /// The work between two readings of the totals.
    pub(super) fn between(from: Totals, to: Totals, requests: &[Observed], one_in: u64) -> Self {
        let one_in = one_in as f64;
        let estimate = |is_counted: fn(&Observed) -> bool| {
            let period = requests.iter().filter(|one| one.micros > from.micros);
            one_in * period.filter(|one| is_counted(one)).count() as f64
        };
        let fills = estimate(Observed::is_recomputed);
        let unfilled = estimate(|read| read.has_missed && read.bytes == 0);
        let read_backs = estimate(|read| read.is_read_back);
        let misses = to.misses.zip(from.misses);
        let misses = misses.map_or(fills + unfilled, |(to, from)| {
            to.saturating_sub(from) as f64
        });

        // The server's count has no sampling error. It is used if it fits a whole number of misses for each fill.
        let tolerance = 3.0 * (fills * (one_in - 1.0)).sqrt() + SKEW * fills;
        let filled_misses = (misses - unfilled).max(0.0);
        let counted = filled_misses / (filled_misses / fills.max(1.0)).round().max(1.0);
        let recomputed = if (counted - fills).abs() <= tolerance {
            counted
        } else {
            fills.min(misses)
        };

        let hits = (to.reads - from.reads) as f64 - misses;
        let read_backs = read_backs * recomputed / fills.max(1.0);
        Self {
            lookups: (hits - read_backs).max(0.0) + recomputed,
            recomputed,
            hidden_updates: (fills - misses - tolerance).max(0.0),
            may_have_spare_misses: to.misses.is_none() || misses > fills + tolerance,
        }
    }
}

/// The sampled keys that were written without a preceding miss. Nothing shows that the application can recompute them.
#[derive(Debug, Default)]
pub(super) struct StateKeys {
    /// For each ID, whether the key has had a TTL.
    pub(super) has_ttl: HashMap<u64, bool>,
    /// How many of these writes went to a key that a fill has created, as when the fields of a hash are cached one by one.
    pub(super) updates: u64,
}

impl StateKeys {
    pub(super) fn among(requests: &[Observed]) -> Self {
        // The first writes can belong to misses from before the observation.
        let start = requests.first().map_or(0, |first| first.micros);
        let start = start + FILL_MICROS.min(span(requests) / 20);

        let mut state = Self::default();
        let mut fills = HashMap::new();
        for request in requests {
            if request.is_recomputed() {
                fills.insert(request.id, request);
            } else if request.op == Op::Set && request.micros >= start {
                // Clients that miss a key at the same time all store the same value.
                let fill = fills.get(&request.id);
                let repeats_fill = fill.is_some_and(|fill| {
                    fill.bytes == request.bytes && request.micros <= fill.micros + FILL_MICROS
                });
                if !repeats_fill {
                    state.has_ttl.entry(request.id).or_default();
                    state.updates += u64::from(fill.is_some());
                }
            }
            if let Some(has_ttl) = state.has_ttl.get_mut(&request.id) {
                *has_ttl |= request.ttl_ms > 0;
            }
        }
        state
    }

    pub(super) fn contains(&self, request: &Observed) -> bool {
        self.has_ttl.contains_key(&request.id)
    }
}

/// The bytes in a cache without a limit after each request. Keys that have expired or were deleted take no room.
pub(super) fn live_bytes<'a>(requests: impl IntoIterator<Item = &'a Observed>) -> Vec<u64> {
    let mut keys: HashMap<u64, (u64, Option<u64>)> = HashMap::new();
    let mut expire_times = BinaryHeap::new();
    let mut total = 0;
    let mut totals = Vec::new();
    for request in requests {
        while let Some(&Reverse((time, id))) = expire_times.peek()
            && time <= request.micros
        {
            expire_times.pop();
            if keys
                .get(&id)
                .is_some_and(|&(_, latest)| latest == Some(time))
            {
                total -= keys.remove(&id).map_or(0, |(bytes, _)| bytes);
            }
        }

        if request.op != Op::Get || request.is_first || request.is_recomputed() {
            let ttl_micros = 1000 * u64::from(request.ttl_ms);
            let expire_time = (ttl_micros > 0).then_some(request.micros + ttl_micros);
            expire_times.extend(expire_time.map(|time| Reverse((time, request.id))));
            let old = keys.insert(request.id, (request.bytes.into(), expire_time));
            total = total + u64::from(request.bytes) - old.map_or(0, |(bytes, _)| bytes);
        }
        totals.push(total);
    }
    totals
}
