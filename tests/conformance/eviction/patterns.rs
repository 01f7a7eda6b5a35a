//! Generates the access patterns that eviction policies are known for, all for a cache of [`CAPACITY`] bytes.

use super::traces::scanned;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The size of the cache. Most keys take one byte.
pub(super) const CAPACITY: u64 = 200;
/// The keys with this bit are written instead of read.
pub(super) const WRITTEN: u64 = 1 << 50;
/// The keys with this bit take more bytes.
const LARGE: u64 = 1 << 51;
/// About how many requests a pattern has.
const REQUESTS: usize = 8000;

pub(super) fn bytes_of(key: u64) -> u32 {
    if key & LARGE == 0 { 1 } else { 10 }
}

/// Requests for `keys` equally popular keys.
fn uniform(keys: u64, len: usize) -> Vec<u64> {
    let mut random = SmallRng::seed_from_u64(1);
    (0..len).map(|_| random.random_range(0..keys)).collect()
}

/// The same `keys` keys again and again, in the same order.
pub(super) fn looping(keys: u64) -> Vec<u64> {
    (0..keys).cycle().take(REQUESTS).collect()
}

/// A quarter of the requests are for new keys. The others repeat one of the last 400 requests.
pub(super) fn recent_keys() -> Vec<u64> {
    let mut random = SmallRng::seed_from_u64(1);
    let mut trace = Vec::new();
    for new in (1 << 20..).take(REQUESTS) {
        let earlier = trace.len().checked_sub(random.random_range(1..=400));
        let repeated = earlier.filter(|_| random.random_bool(0.75));
        trace.push(repeated.map_or(new, |at| trace[at]));
    }
    trace
}

/// A policy that has adapted to [`recent_keys`] must find its way back.
pub(super) fn loop_after_recent_keys() -> Vec<u64> {
    let passes = (0..230).cycle().take(3 * REQUESTS);
    let recent = recent_keys().into_iter().take(REQUESTS / 4);
    recent.chain(passes).collect()
}

/// Popular keys among a few others, and now and then a scan that is longer than the cache.
pub(super) fn scans() -> Vec<u64> {
    let mut trace = Vec::new();
    let mut others = 1000..;
    for (nth, popular) in (1..).zip(uniform(100, REQUESTS / 2)) {
        trace.push(popular);
        let scanned = if nth % 300 == 0 { 250 } else { nth % 2 };
        trace.extend(others.by_ref().take(scanned));
    }
    trace
}

/// Every second request is for a key that is never used again. The other keys would fit into the cache.
pub(super) fn one_hit_wonders() -> Vec<u64> {
    scanned(&uniform(150, REQUESTS / 2), 1, 1)
}

/// Small and large keys are equally popular. The small ones would fit into the cache.
pub(super) fn mixed_sizes() -> Vec<u64> {
    let sized = |key| if key < 150 { key } else { key | LARGE };
    uniform(300, 2 * REQUESTS).into_iter().map(sized).collect()
}

/// The popular keys fill the cache, and are then replaced by others.
pub(super) fn shifting_popularity() -> Vec<u64> {
    let before = uniform(210, REQUESTS / 2);
    let after = uniform(150, REQUESTS * 3 / 2);
    let after = after.into_iter().map(|key| key + 1000);
    before.into_iter().chain(after).collect()
}

/// A few keys are written again and again. Each other key is read once, some time after it was created.
pub(super) fn rewritten_keys() -> Vec<u64> {
    let mut trace = Vec::new();
    for new in 0..REQUESTS as u64 / 3 {
        trace.extend([new, WRITTEN | (new % 40)]);
        trace.extend(new.checked_sub(90));
    }
    trace
}

/// The number of a key is its expire time. The keys that are used again, in a loop, expire last.
pub(super) fn telling_ttls() -> Vec<u64> {
    let rounds = (0..).map(|new| [new, (1 << 20) + new % 150]);
    rounds.flatten().take(REQUESTS).collect()
}
