//! Latency and throughput for each interval of a run, with the events that explain their changes.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::measure::Latencies;

/// A run is divided into this many intervals.
const INTERVALS: u32 = 30;

/// The replies of a load, each with its time and its latency. It keeps nothing until it is started.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplyLog(Option<Vec<Replies>>);

#[derive(Clone, Copy, Debug)]
struct Replies {
    at: Instant,
    latency: Duration,
    count: u64,
}

impl ReplyLog {
    pub(crate) fn start(&mut self) {
        self.0 = Some(Vec::new());
    }

    /// Notes that `count` replies have arrived `at` that time, each after `latency`.
    #[inline]
    pub(crate) fn note(&mut self, at: Instant, latency: Duration, count: u64) {
        if let Some(replies) = &mut self.0 {
            replies.push(Replies { at, latency, count });
        }
    }

    /// Divides the time from `begin` until the last reply into intervals, and stops the log. `None` without replies.
    pub(crate) fn finish(
        &mut self,
        begin: Instant,
        events: &[(Instant, &str)],
    ) -> Option<OverTime> {
        let replies = self.0.take()?;
        let seconds = |at: Instant| at.saturating_duration_since(begin).as_secs_f64();
        let length = replies.last()?.at.checked_duration_since(begin)? / INTERVALS;

        let mut rest = &replies[..];
        let mut intervals = Vec::new();
        for end in (1..=INTERVALS).map(|number| begin + length * number) {
            let (own, later) = rest.split_at(rest.partition_point(|replies| replies.at <= end));
            intervals.push(Interval::of(own, seconds(end), length));
            rest = later;
        }

        let events = events.iter().map(|&(at, name)| Event {
            second: seconds(at),
            name: name.to_owned(),
        });
        Some(OverTime {
            intervals,
            events: events.collect(),
        })
    }
}

/// The course of one run. Times count from its beginning.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct OverTime {
    pub(crate) intervals: Vec<Interval>,
    /// Saves, rewrites and failovers.
    pub(crate) events: Vec<Event>,
}

/// The requests whose replies have arrived in one interval. It has no latencies if there were none.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Interval {
    pub(crate) end_second: f64,
    pub(crate) requests_per_second: f64,
    pub(crate) p50_us: Option<f64>,
    pub(crate) p99_us: Option<f64>,
}

impl Interval {
    fn of(replies: &[Replies], end_second: f64, length: Duration) -> Self {
        let mut latencies = Latencies::default();
        for replies in replies {
            latencies.record(replies.latency, replies.count);
        }

        let percentile = |percent| (latencies.count() > 0).then(|| latencies.micros_at(percent));
        Self {
            end_second,
            requests_per_second: latencies.count() as f64 / length.as_secs_f64().max(1e-9),
            p50_us: percentile(50.0),
            p99_us: percentile(99.0),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) second: f64,
    pub(crate) name: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_shows_as_empty_intervals_and_then_as_a_high_latency() {
        let (mut log, begin) = (ReplyLog::default(), Instant::now());
        let at = |seconds| begin + Duration::from_secs(seconds);
        log.note(at(1), Duration::from_secs(9), 1);
        log.start();
        log.note(at(1), Duration::from_micros(1), 5);
        log.note(at(30), Duration::from_secs(29), 2);

        let run = log.finish(begin, &[(at(2), "save begins")]).unwrap();
        let rates = run.intervals.iter().map(|one| one.requests_per_second);
        assert_eq!(
            Vec::from_iter(rates),
            [&[5.0][..], &[0.0; 28], &[2.0]].concat()
        );
        assert_eq!(run.intervals[0].p99_us, Some(1.0));
        assert_eq!(run.intervals[1].p50_us, None);
        assert!(run.intervals[29].p50_us >= Some(29e6));
        assert_eq!(run.events[0].second, 2.0);
    }
}
