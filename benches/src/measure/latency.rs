//! Latencies in an HDR histogram.

use std::time::Duration;

use hdrhistogram::Histogram;

/// The longest latency that can be recorded. Longer latencies are recorded as this value.
const LONGEST: Duration = Duration::from_secs(120);

/// Significant decimal digits of a recorded latency.
const DIGITS: u8 = 3;

#[derive(Clone, Debug)]
pub(crate) struct Latencies {
    histogram: Histogram<u64>,
}

impl Default for Latencies {
    fn default() -> Self {
        let histogram = Histogram::new_with_bounds(1, nanos(LONGEST), DIGITS);
        let histogram = histogram.expect("the constants are valid bounds");
        Self { histogram }
    }
}

impl Latencies {
    /// Counts the requests that took `latency` or longer.
    pub(crate) fn at_least(&self, latency: Duration) -> u64 {
        self.histogram.count_between(nanos(latency), u64::MAX)
    }

    /// Records that `count` requests took `latency` each.
    #[inline]
    pub(crate) fn record(&mut self, latency: Duration, count: u64) {
        self.histogram.saturating_record_n(nanos(latency), count);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.histogram += &other.histogram;
    }

    /// The latencies in nanoseconds.
    pub(crate) fn histogram(&self) -> &Histogram<u64> {
        &self.histogram
    }

    /// The number of recorded requests.
    pub(crate) fn count(&self) -> u64 {
        self.histogram.len()
    }

    pub(crate) fn mean_micros(&self) -> f64 {
        self.histogram.mean() / 1_000.0
    }

    /// A percentile, such as the 99.9th, in microseconds.
    pub(crate) fn micros_at(&self, percent: f64) -> f64 {
        self.histogram.value_at_percentile(percent) as f64 / 1_000.0
    }

    pub(crate) fn percentiles(&self) -> Percentiles {
        Percentiles {
            p50: self.micros_at(50.0),
            p99: self.micros_at(99.0),
            p999: self.micros_at(99.9),
            max: self.histogram.max() as f64 / 1_000.0,
        }
    }
}

/// The 50th, 99th and 99.9th percentile and the maximum of latencies, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Percentiles {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    pub(crate) p999: f64,
    pub(crate) max: f64,
}

pub(super) fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_have_three_correct_digits() {
        let mut latencies = Latencies::default();
        for us in 1..=1000 {
            latencies.record(Duration::from_micros(us), 2);
        }
        let points = latencies.percentiles();
        for (got, want) in [
            (points.p50, 500.0),
            (points.p99, 990.0),
            (points.max, 1000.0),
        ] {
            assert!((got - want).abs() / want < 0.003, "{got} for {want}");
        }
    }

    #[test]
    fn latencies_above_the_limit_count_as_the_limit() {
        let mut latencies = Latencies::default();
        latencies.record(Duration::from_secs(1 << 40), 1);
        assert!(latencies.percentiles().max >= 1e8);
    }
}
