//! The course of a run: what the clients and the servers have seen in each interval, and the events that explain it.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::{Deserialize, Deserializer, Serialize};

use super::StoredHistogram;

/// The labels of the quantities that an interval can have. A benchmark may add its own.
pub(crate) const THROUGHPUT: &str = "throughput, k ops/s";
pub(crate) const P50: &str = "p50 latency, us";
pub(crate) const P99: &str = "p99 latency, us";
const P999: &str = "p99.9 latency, us";
pub(crate) const MAX: &str = "max latency, us";
pub(crate) const ERRORS: &str = "errors/s";
pub(crate) const HIT_RATIO: &str = "hit ratio, %";
pub(crate) const CPU: &str = "server CPU, %";
pub(crate) const MEMORY: &str = "memory, MB";

/// The course of one run. Times are seconds, and usually count from its beginning.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OverTime {
    /// The round of the row to which it belongs.
    pub(crate) round: u32,
    /// When the first interval begins. Each other begins at the end of the one before.
    pub(crate) start_second: f64,
    pub(crate) intervals: Vec<Interval>,
    pub(crate) events: Vec<Event>,
}

/// The requests whose replies have arrived in one interval. It has no latencies if there were none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Interval {
    pub(crate) end_second: f64,
    /// Without those that have failed.
    requests_per_second: Option<f64>,
    p50_us: Option<f64>,
    p99_us: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) histogram: Option<StoredHistogram>,
    /// All other quantities, by their labels.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    others: BTreeMap<String, f64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) second: f64,
    pub(crate) name: String,
}

impl OverTime {
    /// Each interval with the time at which it begins.
    pub(crate) fn spans(&self) -> impl Iterator<Item = (f64, &Interval)> {
        let ends = self.intervals.iter().map(|one| one.end_second);
        std::iter::once(self.start_second)
            .chain(ends)
            .zip(&self.intervals)
    }

    /// The index of the interval that contains this time, or else of the nearest one.
    pub(crate) fn index_at(&self, second: f64) -> usize {
        let earlier = self
            .intervals
            .partition_point(|one| one.end_second <= second);
        earlier.min(self.intervals.len().saturating_sub(1))
    }

    /// Sets a quantity of the interval that contains this time.
    pub(crate) fn put(&mut self, second: f64, label: &str, value: f64) {
        let index = self.index_at(second);
        if let Some(interval) = self.intervals.get_mut(index) {
            interval.put(label, value);
        }
    }

    /// Counts the times from another moment, so that the run begins at `start_second`.
    pub(crate) fn starting_at(mut self, start_second: f64) -> Self {
        let shift = start_second - self.start_second;
        self.start_second = rounded(start_second);
        for interval in &mut self.intervals {
            interval.end_second = rounded(interval.end_second + shift);
        }
        self.events
            .iter_mut()
            .for_each(|event| event.second = rounded(event.second + shift));
        self
    }

    /// The highest value of a quantity; 0 if no interval has it.
    pub(crate) fn highest(&self, label: &str) -> f64 {
        let values = self.intervals.iter().filter_map(|one| one.get(label));
        values.fold(0.0, f64::max)
    }
}

impl Interval {
    pub(crate) fn ending_at(second: f64) -> Self {
        Self {
            end_second: rounded(second),
            ..Self::default()
        }
    }

    /// Keeps a histogram of nanoseconds, and the rate of the requests that have succeeded.
    pub(crate) fn put_replies(&mut self, latencies: &Histogram<u64>, per_second: f64) {
        self.requests_per_second = Some(rounded(per_second));
        if latencies.is_empty() {
            return;
        }
        let micros_at = |percent| latencies.value_at_percentile(percent) as f64 / 1e3;
        (self.p50_us, self.p99_us) = (Some(micros_at(50.0)), Some(micros_at(99.0)));
        self.put(P999, micros_at(99.9));
        self.put(MAX, micros_at(100.0));
        self.histogram = Some(StoredHistogram::of(latencies));
    }

    /// Sets a quantity. Ignores a value that is not finite, such as a ratio to 0.
    pub(crate) fn put(&mut self, label: &str, value: f64) {
        if value.is_finite() {
            self.others.insert(label.to_owned(), rounded(value));
        }
    }

    /// The label and the value of each quantity that it has.
    pub(crate) fn values(&self) -> impl Iterator<Item = (&str, f64)> {
        let throughput = self.requests_per_second.map(|rate| rounded(rate / 1e3));
        let own = [
            (THROUGHPUT, throughput),
            (P50, self.p50_us),
            (P99, self.p99_us),
        ];
        let own = own
            .into_iter()
            .filter_map(|(label, value)| Some((label, value?)));
        own.chain(
            self.others
                .iter()
                .map(|(label, value)| (label.as_str(), *value)),
        )
    }

    pub(crate) fn get(&self, label: &str) -> Option<f64> {
        self.values()
            .find(|(own, _)| *own == label)
            .map(|(_, value)| value)
    }
}

impl Event {
    pub(crate) fn new(second: f64, name: impl Into<String>) -> Self {
        Self {
            second: rounded(second),
            name: name.into(),
        }
    }
}

/// A value with so few digits that it comes back from JSON unchanged.
fn rounded(value: f64) -> f64 {
    (value * 1e6).round() / 1e6
}

/// Reads the courses of a row. Earlier results have only that of the first round, which is not in a list.
pub(super) fn one_or_several<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<OverTime>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        Several(Vec<OverTime>),
        One(OverTime),
    }
    Ok(match Stored::deserialize(from)? {
        Stored::Several(all) => all,
        Stored::One(first) => vec![first],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn course_of_earlier_results_is_that_of_the_first_round() {
        let stored = r#"{"intervals": [{"end_second": 0.5, "requests_per_second": 2000.0, "p50_us": 7.0, "p99_us": null}], "events": []}"#;
        let all = one_or_several(&mut serde_json::Deserializer::from_str(stored)).unwrap();
        let (start, interval) = all[0].spans().next().unwrap();
        assert_eq!((all[0].round, start), (0, 0.0));
        assert_eq!(
            Vec::from_iter(interval.values()),
            [(THROUGHPUT, 2.0), (P50, 7.0)]
        );
    }
}
