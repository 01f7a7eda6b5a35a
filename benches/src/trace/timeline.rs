//! Remembers how far a trace had got at certain points, which relates times and sampled requests to the full trace.

use anyhow::{Result, ensure};

/// A warm-up can end at any second up to this one, and later at any minute. That keeps the timeline short.
const EXACT_SECONDS: u32 = 3600;

/// Merged logs are not quite in order, so a request may be this many seconds older than an earlier one.
const JITTER_SECONDS: u64 = 2;
/// One in so many requests may be older still, as when a log has slow requests at their ends.
const STRAGGLERS_ONE_IN: u64 = 100;

/// The totals of the requests before some point of a trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) requests: u64,
    pub(crate) reads: u64,
    pub(crate) read_bytes: u64,
    /// The requests that are in the sample. Without sampling, these are all.
    pub(crate) kept: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Timeline {
    /// The totals before some requests, each with the time of that request.
    marks: Vec<(u32, Totals)>,
    /// The totals of all requests so far.
    pub(super) end: Totals,
    first_time: Option<u64>,
    /// The time of the latest request, in seconds since the first. Saturates.
    seconds: u32,
    /// The requests that are older than [`JITTER_SECONDS`] allow, and the number of the first.
    stragglers: u64,
    first_straggler: Option<u64>,
}

impl Timeline {
    /// Sets the time of the next request, in seconds since any point in time.
    #[inline]
    pub(super) fn set_time(&mut self, time: u64) {
        let first = *self.first_time.get_or_insert(time);
        if time.saturating_add(JITTER_SECONDS) < first.saturating_add(self.seconds.into()) {
            self.stragglers += 1;
            self.first_straggler.get_or_insert(self.end.requests + 1);
        }

        // The time of a cache never runs backwards.
        let since = time.saturating_sub(first);
        if since > self.seconds.into() {
            let seconds = u32::try_from(since).unwrap_or(u32::MAX);
            let before = std::mem::replace(&mut self.seconds, seconds);
            if before < EXACT_SECONDS || before / 60 < seconds / 60 {
                self.mark();
            }
        }
    }

    /// Fails if so many times run backwards that the requests are not in the order in which they were made.
    pub(super) fn ensure_in_order(&self) -> Result<()> {
        let requests = self.end.requests;
        ensure!(
            self.stragglers <= (requests / STRAGGLERS_ONE_IN).max(1),
            "its times run backwards in {} of {requests} requests, first in request {}. Sort the requests by time, for \
             example with `sort -s -t, -k1,1n` if that is the first of several columns with commas",
            self.stragglers,
            self.first_straggler.unwrap_or_default()
        );
        Ok(())
    }

    #[cold]
    pub(super) fn mark(&mut self) {
        self.marks.push((self.seconds, self.end));
    }

    /// The time of the last request; 0 if the trace has no times.
    pub(super) fn seconds(&self) -> u32 {
        self.seconds
    }

    /// The totals of the full trace.
    pub(crate) fn end(&self) -> Totals {
        self.end
    }

    /// The number of requests in the first `seconds`. Fails if the timeline cannot tell.
    pub(crate) fn requests_within(&self, seconds: u32) -> Result<u64> {
        ensure!(
            self.seconds > 0,
            "has no times that can be read: give the warm-up in requests or in percent"
        );
        self.ensure_in_order()?;
        ensure!(
            seconds <= EXACT_SECONDS || seconds.is_multiple_of(60),
            "a warm-up of more than an hour must be given in whole minutes"
        );

        let index = self.marks.partition_point(|&(time, _)| time < seconds);
        let totals = self.marks.get(index).map_or(self.end, |mark| mark.1);
        Ok(totals.requests)
    }

    /// The totals of the first `requests`. Between two marks, they are interpolated.
    pub(crate) fn totals_of(&self, requests: u64) -> Totals {
        if requests >= self.end.requests {
            return self.end;
        }
        let (earlier, later) = self.marks.split_at(
            self.marks
                .partition_point(|(_, totals)| totals.requests <= requests),
        );
        let from = earlier.last().map_or(Totals::default(), |mark| mark.1);
        let to = later.first().map_or(self.end, |mark| mark.1);

        let (part, whole) = (requests - from.requests, to.requests - from.requests);
        let between = |from: u64, to: u64| from + scaled(to - from, part, whole);
        Totals {
            requests,
            reads: between(from.reads, to.reads),
            read_bytes: between(from.read_bytes, to.read_bytes),
            kept: between(from.kept, to.kept),
        }
    }

    /// The timeline of the same requests, if each object has the size 1.
    pub(super) fn without_sizes(&self) -> Self {
        let mut copy = self.clone();
        let marks = copy.marks.iter_mut().map(|(_, totals)| totals);
        for totals in marks.chain([&mut copy.end]) {
            totals.read_bytes = totals.reads;
        }
        copy
    }

    /// Takes over the times of `source`, of whose reads this trace consists.
    pub(crate) fn copy_times_of_reads(&mut self, source: &Self) {
        let marks = source.marks.iter();
        let marks = marks.map(|&(time, totals)| (time, self.totals_of(totals.reads)));
        self.marks = marks.collect();
        self.seconds = source.seconds;
    }
}

/// `number` times `numerator`, divided by `denominator`, and rounded down.
pub(crate) fn scaled(number: u64, numerator: u64, denominator: u64) -> u64 {
    let result = u128::from(number) * u128::from(numerator) / u128::from(denominator);
    u64::try_from(result).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use crate::trace::Trace;

    #[test]
    fn requests_are_found_by_their_time_also_among_the_reads() {
        let times = [0, 0, 2, 1, 3599, 3600, 3659, 3661, 3662, 90_000];
        let line = |(time, op): (&u32, &str)| format!("{},a,1,1,0,{op},0\n", 500 + time);
        let lines = times.iter().zip(["get", "set"].into_iter().cycle());
        let trace = Trace::of_csv(&lines.map(line).collect::<String>());
        let mut reads = trace.reads_with_sizes(4).unwrap();
        reads.timeline.copy_times_of_reads(&trace.timeline);

        let within = |trace: &Trace| {
            [1, 2, 3, 3600, 3660, 3720, 90_060]
                .map(|seconds| trace.timeline.requests_within(seconds).unwrap())
        };
        assert_eq!(within(&trace), [2, 2, 4, 5, 7, 9, 10]);
        assert_eq!(within(&reads), [1, 1, 2, 3, 4, 4, 4]);
    }
}
