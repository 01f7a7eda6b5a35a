//! Records the replies of a load in a histogram for each interval of time.
//!
//! Its memory depends on the number of intervals, which has a limit, and not on the number of requests.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::latency::nanos;
use crate::load::ReplyCounts;
use crate::parameters::rounded_down;
use crate::record::over_time::{ERRORS, Event, HIT_RATIO, Interval, OverTime};

/// Significant decimal digits of a latency. A third one would take eight times the memory.
const DIGITS: u8 = 2;

#[derive(Clone, Debug)]
pub(crate) struct IntervalLog {
    begin: Instant,
    length: Duration,
    /// If more intervals are needed, neighbours are merged, which doubles their length.
    most: usize,
    slots: Vec<Slot>,
    /// The counts of the run at the last reply.
    seen: Outcomes,
}

/// One interval.
#[derive(Clone, Debug)]
struct Slot {
    latencies: Histogram<u64>,
    outcomes: Outcomes,
    /// The requests that got no reply, because there was no connection.
    failed: u64,
}

/// Numbers of replies, as in [`ReplyCounts`].
#[derive(Clone, Copy, Debug, Default)]
struct Outcomes {
    errors: u64,
    strings: u64,
    nils: u64,
}

impl IntervalLog {
    pub(crate) fn new(begin: Instant, length: Duration, most: usize) -> Self {
        Self {
            begin,
            length,
            most,
            slots: Vec::new(),
            seen: Outcomes::default(),
        }
    }

    /// A log that begins now, and divides a run of any length into 30 to 60 intervals.
    pub(crate) fn of_unknown_length() -> Self {
        Self::new(Instant::now(), Duration::from_micros(100), 60)
    }

    /// Notes that `count` replies have arrived `at` that time, each after `latency`. `counts` are those of the run so far.
    #[inline(never)]
    pub(crate) fn note(
        &mut self,
        at: Instant,
        latency: Duration,
        count: u64,
        counts: &ReplyCounts,
    ) {
        let ReplyCounts {
            errors,
            strings,
            nils,
            ..
        } = *counts;
        let seen = std::mem::replace(
            &mut self.seen,
            Outcomes {
                errors,
                strings,
                nils,
            },
        );
        let slot = self.slot_at(at);
        slot.latencies
            .record_n(nanos(latency), count)
            .expect("the histogram grows as needed");
        slot.outcomes.errors += errors.saturating_sub(seen.errors);
        slot.outcomes.strings += strings.saturating_sub(seen.strings);
        slot.outcomes.nils += nils.saturating_sub(seen.nils);
    }

    pub(crate) fn note_failed(&mut self, at: Instant, count: u64) {
        self.slot_at(at).failed += count;
    }

    fn slot_at(&mut self, at: Instant) -> &mut Slot {
        while self.position(at) >= self.most as f64 {
            self.coarsen();
        }
        let index = rounded_down(self.position(at)) as usize;
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, Slot::new);
        }
        &mut self.slots[index]
    }

    /// The time since the beginning, in intervals.
    fn position(&self, at: Instant) -> f64 {
        at.saturating_duration_since(self.begin)
            .div_duration_f64(self.length)
    }

    fn coarsen(&mut self) {
        self.slots = self.slots.chunks(2).map(Slot::sum).collect();
        self.length *= 2;
    }

    /// Adds the log of another thread, which has begun as a copy of this one.
    pub(crate) fn merged(mut self, mut other: Self) -> Self {
        while self.length < other.length {
            self.coarsen();
        }
        while other.length < self.length {
            other.coarsen();
        }
        self.slots
            .resize_with(self.slots.len().max(other.slots.len()), Slot::new);
        for (own, other) in self.slots.iter_mut().zip(&other.slots) {
            own.add(other);
        }
        self
    }

    /// The course until the `end`. A rest of less than half an interval joins the last one, because its rates would be noise.
    pub(crate) fn finish(
        mut self,
        end: Instant,
        events: &[(Instant, impl AsRef<str>)],
    ) -> OverTime {
        self.slot_at(end);
        let count = (rounded_down(self.position(end).round()) as usize).max(1);
        let last = Slot::sum(&self.slots.split_off(count - 1));
        self.slots.push(last);

        let seconds = |at: Instant| at.saturating_duration_since(self.begin).as_secs_f64();
        let length = self.length.as_secs_f64();
        let has_misses = self.slots.iter().any(|slot| slot.outcomes.nils > 0);
        let interval = |(index, slot): (usize, &Slot)| {
            let start = length * index as f64;
            let end = if index + 1 == count {
                seconds(end)
            } else {
                start + length
            };
            slot.interval(end, (end - start).max(1e-9), has_misses)
        };
        let events = events
            .iter()
            .map(|(at, name)| Event::new(seconds(*at), name.as_ref()));
        OverTime {
            intervals: self.slots.iter().enumerate().map(interval).collect(),
            events: events.collect(),
            ..OverTime::default()
        }
    }
}

impl Slot {
    fn new() -> Self {
        Self {
            latencies: Histogram::new(DIGITS).expect("the number of digits is valid"),
            outcomes: Outcomes::default(),
            failed: 0,
        }
    }

    fn add(&mut self, other: &Self) {
        self.latencies += &other.latencies;
        self.outcomes.errors += other.outcomes.errors;
        self.outcomes.strings += other.outcomes.strings;
        self.outcomes.nils += other.outcomes.nils;
        self.failed += other.failed;
    }

    fn sum(slots: &[Self]) -> Self {
        let mut sum = Self::new();
        slots.iter().for_each(|slot| sum.add(slot));
        sum
    }

    fn interval(&self, end_second: f64, seconds: f64, has_hit_ratio: bool) -> Interval {
        let Outcomes {
            errors,
            strings,
            nils,
        } = self.outcomes;
        let succeeded = self.latencies.len().saturating_sub(errors);
        let mut interval = Interval::ending_at(end_second);
        interval.put_replies(&self.latencies, succeeded as f64 / seconds);
        interval.put(ERRORS, (errors + self.failed) as f64 / seconds);
        if has_hit_ratio {
            interval.put(HIT_RATIO, 100.0 * strings as f64 / (strings + nils) as f64);
        }
        interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::over_time::{MAX, THROUGHPUT};

    const MS: fn(u64) -> Duration = Duration::from_millis;

    fn column(course: &OverTime, label: &str) -> Vec<Option<f64>> {
        Vec::from_iter(
            course
                .intervals
                .iter()
                .map(|one| Some(one.get(label)?.round())),
        )
    }

    #[test]
    fn stall_shows_as_an_empty_interval_and_then_as_a_high_latency() {
        let begin = Instant::now();
        let mut log = IntervalLog::new(begin, MS(1), 100);
        let mut other = log.clone();
        let counts = |errors, strings, nils| ReplyCounts {
            errors,
            strings,
            nils,
            ..ReplyCounts::default()
        };
        log.note(begin, Duration::from_micros(1), 5, &counts(1, 3, 1));
        log.note(begin + MS(2), MS(2), 2, &counts(1, 4, 2));
        other.note_failed(begin + MS(1), 7);

        let course = log
            .merged(other)
            .finish(begin + MS(3), &[(begin + MS(1), "stall")]);
        assert_eq!(column(&course, THROUGHPUT), [4.0, 0.0, 2.0].map(Some));
        assert_eq!(column(&course, ERRORS), [1e3, 7e3, 0.0].map(Some));
        assert_eq!(column(&course, HIT_RATIO), [Some(75.0), None, Some(50.0)]);
        assert_eq!(column(&course, MAX)[..2], [Some(1.0), None]);
        assert!((2_000.0..2_020.0).contains(&course.highest(MAX)));
        assert_eq!(course.index_at(course.events[0].second), 1);
    }

    #[test]
    fn long_run_merges_intervals_and_loses_no_request() {
        let begin = Instant::now();
        let mut log = IntervalLog::new(begin, MS(1), 8);
        for number in 0..1_000 {
            log.note(begin + MS(number), MS(1), 3, &ReplyCounts::default());
            assert!(log.slots.len() <= 8);
        }
        let course = log.finish(begin + MS(1_000), &[(begin, ""); 0]);
        assert_eq!(column(&course, THROUGHPUT), [Some(3.0); 8]);
    }
}
