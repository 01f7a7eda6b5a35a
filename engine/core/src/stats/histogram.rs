//! A latency histogram for percentiles such as p99: each power of two has 16 buckets, so the error is at most 1/16.
//!
//! Units: nanoseconds. Durations over about a second count in the last bucket.

/// Buckets for each power of two.
const STEPS: usize = 16;
/// Number of powers of two: 2^4 to 2^30 ns.
const POWERS: usize = 27;
const BUCKETS: usize = STEPS * (POWERS + 1);
const _: () = assert!(
    STEPS == 1 << 4,
    "the buckets are found with shifts by four bits"
);

/// Number of durations in each bucket.
#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    counts: [u64; BUCKETS],
    total: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self {
            counts: [0; BUCKETS],
            total: 0,
        }
    }
}

#[inline]
fn bucket_of(nanos: u64) -> usize {
    if nanos < STEPS as u64 {
        return usize::try_from(nanos).unwrap_or(0);
    }
    let power = nanos.ilog2() as usize;
    let step = usize::try_from(nanos >> (power - 4)).unwrap_or(0) & (STEPS - 1);
    ((power - 3) * STEPS + step).min(BUCKETS - 1)
}

/// The upper limit of `bucket`.
fn upper_limit(bucket: usize) -> u64 {
    debug_assert!(bucket < BUCKETS, "there is no bucket {bucket}");
    if bucket < STEPS {
        return bucket as u64;
    }
    let power = bucket / STEPS + 3;
    let step = bucket % STEPS;
    ((STEPS + step + 1) as u64) << (power - 4)
}

impl Histogram {
    /// Adds a duration.
    #[inline]
    pub(crate) fn record(&mut self, nanos: u64) {
        self.counts[bucket_of(nanos)] += 1;
        self.total += 1;
    }

    /// Number of durations.
    #[must_use]
    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// The duration that `percent` of all durations do not exceed, in nanoseconds. 0 if there are none.
    #[must_use]
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a share of a count"
    )]
    pub(crate) fn quantile(&self, percent: f64) -> u64 {
        debug_assert!(
            (0.0..=100.0).contains(&percent),
            "{percent} is no percentile"
        );
        let wanted = ((self.total as f64) * percent / 100.0).ceil().max(1.0) as u64;
        let mut seen = 0;
        for (bucket, count) in self.counts.iter().enumerate() {
            seen += count;
            if seen >= wanted {
                return upper_limit(bucket);
            }
        }
        debug_assert_eq!(self.total, 0, "the buckets have only {seen} durations");
        0
    }

    /// For each of `limits` (nanoseconds), the number of durations up to that limit. The limits must be ascending
    /// powers of two from 2^4 to 2^30.
    pub(crate) fn counts_up_to(&self, limits: &[u64]) -> impl Iterator<Item = u64> {
        let mut begin = 0;
        let mut seen = 0;
        limits.iter().map(move |limit| {
            debug_assert!(
                limit.is_power_of_two() && (4..=30).contains(&limit.ilog2()),
                "no bucket ends at {limit} ns"
            );
            let end = bucket_of(*limit);
            seen += self.counts[begin..end].iter().sum::<u64>();
            begin = end;
            seen
        })
    }

    /// The buckets that have durations: their upper limits in nanoseconds, and their counts.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        let counts = self.counts.iter().enumerate();
        let used = counts.filter(|(_, count)| **count > 0);
        used.map(|(bucket, count)| (upper_limit(bucket), *count))
    }

    /// Cumulative counts for LATENCY HISTOGRAM, as pairs of an upper limit in microseconds and a count. The
    /// limits are powers of two; limits without new durations are omitted.
    #[must_use]
    pub(super) fn by_micros(&self) -> Vec<(u64, u64)> {
        let mut cumulative = Vec::new();
        let mut bound = 1_u64;
        let mut seen = 0;
        let mut reported = 0;

        for (bucket, count) in self.counts.iter().enumerate() {
            // A microsecond counts as 1024 ns here, so that bounds coincide with those of buckets.
            while upper_limit(bucket) > bound * 1024 {
                if seen > reported {
                    cumulative.push((bound, seen));
                    reported = seen;
                }
                bound *= 2;
            }
            seen += count;
        }

        if seen > reported {
            cumulative.push((bound, seen));
        }
        debug_assert_eq!(seen, self.total, "the buckets lack durations");
        cumulative
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_below_the_upper_limit_of_its_bucket() {
        for nanos in (0..2_000_u64).chain([65_537, 1_000_000, 999_999_999]) {
            let top = upper_limit(bucket_of(nanos));
            assert!(top >= nanos, "{nanos} {top}");
            assert!(top <= nanos + nanos / 8 + 1, "{nanos} {top}");
        }
    }

    #[test]
    fn quantiles_match_the_recorded_durations() {
        let mut times = Histogram::default();
        (1..=1000).for_each(|n| times.record(n * 1000));
        let median = times.quantile(50.0);
        assert!((500_000..=540_000).contains(&median), "{median}");
        assert_eq!(times.total(), 1000);
        let counts = times.counts_up_to(&[1 << 4, 1 << 16, 1 << 30]);
        assert_eq!(counts.collect::<Vec<_>>(), [0, 65, 1000]);
        let counts = times.buckets().map(|(_, count)| count);
        assert_eq!(counts.sum::<u64>(), 1000);
        let last = times.by_micros();
        assert_eq!(last.last().map(|(_, seen)| *seen), Some(1000));
    }
}
