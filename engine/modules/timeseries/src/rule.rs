//! A compaction (downsampling) rule: it aggregates the samples of its series into another series, the destination.
//!
//! A rule accumulates the samples of its newest bucket, the open one. The bucket is closed, and its value is due to
//! the destination, when a sample of a later bucket arrives. A change of older samples computes their bucket anew,
//! or is [folded](crate::fold) into it.
//! Not here: finding and changing the destination, which `commands::links` does.

use crate::aggregate::{Accumulator, Aggregation, Aggregator, Bucket};
use crate::chunk::Sample;
use crate::range::Visible;
use crate::samples::Order;
use std::ops::ControlFlow;

/// A change that a rule makes to its destination.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Update {
    /// A bucket was closed, and has this value.
    Closed(Sample),
    /// A closed bucket has a new value.
    Corrected(Sample),
    /// `Emptied(from, to)`: the closed buckets that start between `from` and `to`, both included, have lost all samples.
    Emptied(u64, u64),
}

/// A compaction rule, stored in its source.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    pub(crate) destination: Box<[u8]>,
    pub(crate) aggregation: Aggregation,
    /// The open bucket; `None` until the rule has seen a sample.
    pub(crate) open: Option<Bucket>,
    /// The state of the open bucket.
    pub(crate) accumulator: Accumulator,
}

impl Rule {
    pub(crate) fn new(destination: &[u8], aggregation: Aggregation) -> Self {
        Self {
            destination: destination.into(),
            aggregation,
            open: None,
            accumulator: Accumulator::new(aggregation.aggregator, 0, None),
        }
    }

    /// The start and the value so far of the open bucket, if it has samples.
    pub(crate) fn latest(&self) -> Option<Sample> {
        let time = self.open?.start;
        let value = self.accumulator.result(None)?;
        Some(Sample { time, value })
    }

    /// Adds `sample`, which is now the newest one of `source`. Returns the change that the destination
    /// needs, usually because the sample has closed a bucket.
    pub(crate) fn appended(&mut self, sample: Sample, source: Visible<'_>) -> Option<Update> {
        let mut closed = None;
        match self.open {
            Some(open) if open.contains(sample.time) => {}
            // TS.DEL has removed the samples of the open bucket.
            Some(open) if sample.time < open.start => return self.changed(sample.time, source),
            open => {
                // The sample begins a new bucket. Only twa (time-weighted average) uses `later` and
                // `earlier`: its line continues across the border between the buckets.
                let later = match open {
                    Some(bucket) if !sample.value.is_nan() => Some((sample, bucket.end())),
                    _ => None,
                };
                let value = self.accumulator.result(later);
                closed = open
                    .zip(value)
                    .map(|(Bucket { start: time, .. }, value)| Sample { time, value });

                let bucket = self.aggregation.bucket_of(sample.time);
                let earlier = self.accumulator.end_of_line();
                self.accumulator =
                    Accumulator::new(self.aggregation.aggregator, bucket.start, earlier);
                self.open = Some(bucket);
            }
        }

        self.accumulator.add(&[sample]);
        closed.map(Update::Closed)
    }

    /// Computes the bucket of `time` anew, after a sample in it was inserted, replaced or removed.
    pub(crate) fn changed(&mut self, time: u64, source: Visible<'_>) -> Option<Update> {
        let aggregator = self.aggregation.aggregator;
        let bucket = self.aggregation.bucket_of(time);
        let is_time_weighted = aggregator == Aggregator::Twa;
        let earlier = if is_time_weighted {
            source.before(bucket.start)
        } else {
            None
        };
        let mut accumulator = Accumulator::new(aggregator, bucket.start, earlier);
        let from = bucket.start;
        let to = bucket.last;
        source.scan(from, to, Order::OldestFirst, &mut |batch| {
            accumulator.add(batch);
            ControlFlow::Continue(())
        });

        // The open bucket reaches the destination only when it is closed.
        if bucket.last >= self.open.map_or(source.newest_time(), |open| open.start) {
            self.open = Some(bucket);
            self.accumulator = accumulator;
            return None;
        }

        let later = if is_time_weighted {
            source.after(bucket.last)
        } else {
            None
        };
        let value = accumulator.result(later.map(|sample| (sample, bucket.end())));
        Some(match value {
            Some(value) => Update::Corrected(Sample { time: from, value }),
            None => Update::Emptied(from, from),
        })
    }

    /// Handles the removal of the samples of `source` from `from` to `to`, and returns the changes that
    /// the destination needs. `newest` is the time of the newest sample before the removal.
    pub(crate) fn removed(
        &mut self,
        from: u64,
        to: u64,
        newest: u64,
        source: Visible<'_>,
    ) -> Vec<Update> {
        let to = to.min(newest);
        let first = self.aggregation.bucket_of(from);
        let last = self.aggregation.bucket_of(to);
        let mut updates = Vec::new();
        if first.end() < last.start {
            updates.push(Update::Emptied(first.end(), last.start - 1));
        }
        if last != first {
            updates.extend(self.changed(to, source));
        }
        updates.extend(self.changed(from, source));
        updates
    }
}
