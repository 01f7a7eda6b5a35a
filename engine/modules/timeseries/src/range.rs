//! Queries for the samples of one series within a range of time: filters, aggregation, and empty buckets.

use crate::aggregate::{Accumulator, Aggregation, Aggregator, Bucket, interpolate};
use crate::chunk::Sample;
use crate::pages::ColdReads;
use crate::samples::{Order, Samples, Visit};
use dovetail_command::budget::{Budget, OverBudget};
use std::ops::ControlFlow;

/// The latest timestamp that a client can name.
pub(crate) const TIME_MAX: u64 = i64::MAX.cast_unsigned();
/// The bytes of memory for one row, in its list and in the reply.
const ROW_BYTES: u64 = 48;
/// The steps for one row: those of its 20 bytes in the reply.
const ROW_STEPS: u64 = 2;
/// The steps for finding the samples of a range, however few they are.
const PASS_STEPS: u64 = 16;

/// The options FILTER_BY_TS and FILTER_BY_VALUE.
#[derive(Debug, Default)]
pub(crate) struct SampleFilter {
    /// The timestamps that pass, in ascending order; empty if all pass.
    pub(crate) times: Vec<u64>,
    /// The lowest and the highest value that passes.
    pub(crate) values: Option<(f64, f64)>,
}

impl SampleFilter {
    fn apply(&self, batch: &mut Vec<Sample>) {
        if !self.times.is_empty() {
            batch.retain(|sample| self.times.binary_search(&sample.time).is_ok());
        }
        if let Some((min, max)) = self.values {
            batch.retain(|sample| (min..=max).contains(&sample.value));
        }
    }
}

/// The samples of a series as a reader sees them: within the retention, and optionally filtered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visible<'s> {
    samples: &'s Samples,
    retention: u64,
    /// For LATEST: the open bucket of the rule that writes to this series. It is later than all stored samples.
    latest: Option<Sample>,
    filter: Option<&'s SampleFilter>,
    /// Without it, the chunks that are scanned must be in memory.
    cold: Option<&'s ColdReads>,
}

impl<'s> Visible<'s> {
    pub(crate) const fn new(samples: &'s Samples, retention: u64) -> Self {
        Self {
            samples,
            retention,
            latest: None,
            filter: None,
            cold: None,
        }
    }

    /// Lets `cold` read the chunks that are not in memory. The results count only if it has not failed afterwards.
    pub(crate) const fn reading(self, cold: &'s ColdReads) -> Self {
        let cold = Some(cold);
        Self { cold, ..self }
    }

    /// Adds `latest` to the visible samples, but only if it is newer than every stored sample.
    pub(crate) fn with_latest(self, latest: Option<Sample>) -> Self {
        let newest = self.samples.newest();
        let latest = latest.filter(|latest| newest.is_none_or(|newest| newest.time < latest.time));
        Self { latest, ..self }
    }

    /// The newest sample, regardless of the filter.
    pub(crate) fn newest(self) -> Option<Sample> {
        self.latest.or_else(|| self.samples.newest())
    }

    /// The time of the newest stored sample; 0 if there is none.
    pub(crate) fn newest_time(self) -> u64 {
        self.samples.newest().map_or(0, |newest| newest.time)
    }

    /// The earliest time that is within the retention.
    pub(crate) fn oldest_time(self) -> u64 {
        match self.retention {
            0 => 0,
            retention => self.newest_time().saturating_sub(retention),
        }
    }

    /// Passes `visit` the samples from `from` to `to` in batches, which may be empty.
    pub(crate) fn scan(self, from: u64, to: u64, order: Order, visit: Visit<'_>) {
        let mut from = from.max(self.oldest_time());
        let mut to = to;
        if let Some([first, .., last] | [first @ last]) =
            self.filter.map(|filter| &filter.times[..])
        {
            from = from.max(*first);
            to = to.min(*last);
        }

        let mut flow = ControlFlow::Continue(());
        let mut pass = |batch: &mut Vec<Sample>| {
            flow?;
            if let Some(filter) = self.filter {
                filter.apply(batch);
            }
            flow = visit(batch);
            flow
        };

        // `latest` is newer than all stored samples, so it comes first or last.
        let latest = self
            .latest
            .filter(|latest| (from..=to).contains(&latest.time));
        if let (Some(latest), Order::NewestFirst) = (latest, order) {
            let _flow = pass(&mut vec![latest]);
        }
        self.samples
            .scan_with(self.cold, from, to, order, &mut pass);
        if let (Some(latest), Order::OldestFirst) = (latest, order) {
            let _flow = pass(&mut vec![latest]);
        }
    }

    /// The number of stored samples from the time `from` on. It decodes only one chunk.
    pub(crate) fn len_from(self, from: u64) -> usize {
        let from = from.max(self.oldest_time());
        let index = self.samples.chunk_from(from);
        let Some(first) = self.samples.chunks().get(index) else {
            return 0;
        };
        let mut len = self.samples.len_after(index);
        let to = first.last().time;
        self.samples
            .scan_with(self.cold, from, to, Order::OldestFirst, &mut |batch| {
                len += batch.len();
                ControlFlow::Continue(())
            });
        len
    }

    /// The newest sample before `time` whose value is not NaN.
    pub(crate) fn before(self, time: u64) -> Option<Sample> {
        self.first_number(0, time.checked_sub(1)?, Order::NewestFirst)
    }

    /// The oldest sample after `time` whose value is not NaN.
    pub(crate) fn after(self, time: u64) -> Option<Sample> {
        self.first_number(time.checked_add(1)?, u64::MAX, Order::OldestFirst)
    }

    fn first_number(self, from: u64, to: u64, order: Order) -> Option<Sample> {
        let mut found = None;
        self.scan(from, to, order, &mut |batch| {
            found = batch.iter().find(|sample| !sample.value.is_nan()).copied();
            if found.is_some() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        found
    }
}

/// The option AGGREGATION with the options that belong to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bucketing {
    pub(crate) aggregation: Aggregation,
    /// BUCKETTIMESTAMP: the row of a bucket has a timestamp this many milliseconds after its start.
    pub(crate) offset: u64,
    /// EMPTY: buckets without samples get rows too.
    pub(crate) shows_empty: bool,
}

/// Why a query has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TooLarge {
    Rows,
    OverBudget(OverBudget),
}

/// The remaining limits on the rows that the queries of one command collect.
#[derive(Debug)]
pub(crate) struct Room<'b> {
    /// The rows that the client may get.
    pub(crate) rows: usize,
    /// Empty buckets are taken from it: a few samples can give billions of them. Any other row has a sample.
    pub(crate) budget: &'b Budget,
}

impl Room<'_> {
    pub(crate) fn spend(&self, steps: u64) -> Result<(), TooLarge> {
        self.budget.spend(steps).map_err(TooLarge::OverBudget)
    }

    /// Pays for `count` rows that have no sample.
    fn pay_for_empty(&self, count: u64) -> Result<(), TooLarge> {
        self.spend(count.saturating_mul(ROW_STEPS))?;
        let held = self.budget.hold(count.saturating_mul(ROW_BYTES));
        held.map_err(TooLarge::OverBudget)
    }

    /// Takes `count` values that fill the gaps of a table.
    pub(crate) fn take_fillers(&mut self, count: usize) -> Result<(), TooLarge> {
        self.pay_for_empty(count as u64)?;
        self.rows = self.rows.checked_sub(count).ok_or(TooLarge::Rows)?;
        Ok(())
    }
}

/// The arguments of TS.RANGE and similar commands.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) order: Order,
    pub(crate) filter: SampleFilter,
    /// COUNT: the most rows.
    pub(crate) count: usize,
    pub(crate) bucketing: Option<Bucketing>,
    /// The aggregators of each key that the request names; one list for a query by label. Empty without `bucketing`.
    pub(crate) aggregators: Vec<Vec<Aggregator>>,
}

impl Query {
    /// The aggregators for the key at this position among the keys of the request.
    pub(crate) fn aggregators_of(&self, key: usize) -> &[Aggregator] {
        self.aggregators.get(key).map_or(&[], Vec::as_slice)
    }

    /// The most steps for one pass of the query over `series`.
    pub(crate) fn pass_steps(&self, series: Visible<'_>) -> u64 {
        series.samples.len_around(self.from, self.to) as u64 + PASS_STEPS
    }

    /// Passes `visit` the samples that the query selects, in batches, without aggregating them.
    pub(crate) fn each_sample(
        &self,
        series: Visible<'_>,
        visit: &mut dyn FnMut(&[Sample]) -> ControlFlow<()>,
    ) {
        let mut left = self.count;
        self.filtered(series)
            .scan(self.from, self.to, self.order, &mut |batch| {
                batch.truncate(left);
                left -= batch.len();
                visit(batch)?;
                match left {
                    0 => ControlFlow::Break(()),
                    _ => ControlFlow::Continue(()),
                }
            });
    }

    /// The buckets of `aggregator`, or without one the samples.
    pub(crate) fn rows(
        &self,
        series: Visible<'_>,
        aggregator: Option<Aggregator>,
        room: &mut Room<'_>,
    ) -> Result<Vec<Sample>, TooLarge> {
        let mut rows = Rows {
            query: self,
            rows: Vec::new(),
            count: self.count,
            room,
            error: None,
        };

        let series = self.filtered(series);
        let bucketing = match (self.bucketing, aggregator) {
            (Some(mut bucketing), Some(aggregator)) => {
                bucketing.aggregation.aggregator = aggregator;
                Some(bucketing)
            }
            _ => None,
        };

        match bucketing {
            _ if self.from > self.to => {}
            None => self.each_sample(series, &mut |batch| {
                batch.iter().try_for_each(|sample| rows.push(*sample))
            }),
            Some(bucketing) if bucketing.aggregation.aggregator == Aggregator::Twa => {
                rows.add_lines(series, bucketing);
            }
            Some(bucketing) => rows.add_buckets(series, bucketing),
        }
        match rows.error {
            Some(error) => Err(error),
            None => Ok(rows.rows),
        }
    }

    fn filtered<'s>(&'s self, series: Visible<'s>) -> Visible<'s> {
        let filter = Some(&self.filter);
        Visible { filter, ..series }
    }
}

/// Collects the result of a query. Its methods break when the result is complete or too large.
struct Rows<'r, 'b> {
    query: &'r Query,
    rows: Vec<Sample>,
    /// The most rows to collect.
    count: usize,
    room: &'r mut Room<'b>,
    error: Option<TooLarge>,
}

impl Rows<'_, '_> {
    fn fail(&mut self, error: TooLarge) -> ControlFlow<()> {
        self.error = Some(error);
        ControlFlow::Break(())
    }

    fn push(&mut self, row: Sample) -> ControlFlow<()> {
        if self.room.rows == 0 {
            return self.fail(TooLarge::Rows);
        }
        self.room.rows -= 1;
        self.rows.push(row);
        if self.rows.len() < self.count {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    fn push_bucket(&mut self, bucketing: Bucketing, bucket: Bucket, value: f64) -> ControlFlow<()> {
        let time = bucket.start.saturating_add(bucketing.offset);
        self.push(Sample { time, value })
    }

    /// If EMPTY asks for them, adds a row for each bucket that overlaps the times from `from` to before `until`.
    fn push_empty(
        &mut self,
        bucketing: Bucketing,
        from: u64,
        until: u64,
        order: Order,
        value_of: &dyn Fn(Bucket) -> f64,
    ) -> ControlFlow<()> {
        if !bucketing.shows_empty || from >= until {
            return ControlFlow::Continue(());
        }

        let aggregation = bucketing.aggregation;
        let first = aggregation.bucket_of(from);
        let last = aggregation.bucket_of(until - 1);
        let all = (last.start - first.start).div_ceil(aggregation.duration) + 1;
        let wanted = all.min((self.count - self.rows.len()) as u64);
        if let Err(error) = self.room.pay_for_empty(wanted) {
            return self.fail(error);
        }

        let mut bucket = match order {
            Order::OldestFirst => first,
            Order::NewestFirst => last,
        };
        for _ in 0..wanted {
            self.push_bucket(bucketing, bucket, value_of(bucket))?;
            bucket = aggregation.bucket_of(match order {
                Order::OldestFirst => bucket.end(),
                Order::NewestFirst => bucket.start.saturating_sub(1),
            });
        }
        ControlFlow::Continue(())
    }

    /// Adds the buckets of any aggregator but twa. As in Redis, the samples are accumulated in the order of the
    /// query: with the newest first, `first` is the newest sample of a bucket.
    fn add_buckets(&mut self, series: Visible<'_>, bucketing: Bucketing) {
        let from = self.query.from;
        let to = self.query.to;
        let order = self.query.order;
        let aggregation = bucketing.aggregation;
        let aggregator = bucketing.aggregation.aggregator;

        let mut open: Option<(Bucket, Accumulator)> = None;
        // The value of `last` stays in force through empty buckets.
        let mut empty_value = aggregator.of_nothing();
        let mut close =
            |rows: &mut Self, (bucket, accumulator): (Bucket, Accumulator), next: Bucket| {
                let value = accumulator.result(None);
                if let (Some(value), Aggregator::Last) = (value, aggregator) {
                    empty_value = value;
                }
                if value.is_some() || bucketing.shows_empty {
                    rows.push_bucket(bucketing, bucket, value.unwrap_or(empty_value))?;
                }
                let gap_start = bucket.end().min(next.end());
                let gap_end = bucket.start.max(next.start);
                rows.push_empty(bucketing, gap_start, gap_end, order, &|_| empty_value)
            };

        series.scan(from, to, order, &mut |batch| {
            let mut rest = &batch[..];
            while let Some(first) = rest.first() {
                if let Some(done) = open.take_if(|(bucket, _)| !bucket.contains(first.time)) {
                    close(self, done, aggregation.bucket_of(first.time))?;
                }
                let (bucket, accumulator) = open.get_or_insert_with(|| {
                    let bucket = aggregation.bucket_of(first.time);
                    // The start time and the earlier sample matter only for twa.
                    (bucket, Accumulator::new(aggregator, 0, None))
                });
                let inside = rest
                    .iter()
                    .take_while(|sample| bucket.contains(sample.time));
                let len = inside.count();
                accumulator.add(&rest[..len]);
                rest = &rest[len..];
            }
            ControlFlow::Continue(())
        });

        if let Some(done) = open {
            // The last bucket is passed as its own successor, so that no empty buckets follow.
            let _flow = close(self, done, done.0);
        }
    }

    /// Adds the buckets of twa. Areas are always added from the oldest sample on, so a query for the newest buckets
    /// first computes them in ascending order too, and then reverses them.
    fn add_lines(&mut self, series: Visible<'_>, bucketing: Bucketing) {
        let mut from = self.query.from;
        let to = self.query.to;
        let count = self.query.count;
        if self.query.order == Order::OldestFirst {
            let _flow = self.add_line(series, bucketing, from);
            return;
        }

        if bucketing.shows_empty {
            // Skip the buckets that COUNT would cut off: there may be more than a reply can have.
            let aggregation = bucketing.aggregation;
            let newest = series
                .before(u64::MAX)
                .map_or(0, |sample| sample.time.min(to));
            let span = aggregation.duration.saturating_mul(count as u64);
            from = from.max(aggregation.bucket_of(newest).start.saturating_sub(span));
        }

        self.count = usize::MAX;
        let _flow = self.add_line(series, bucketing, from);
        self.rows.reverse();
        self.rows.truncate(count);
    }

    /// Adds the buckets of twa from the time `from` on, in ascending order.
    fn add_line(
        &mut self,
        series: Visible<'_>,
        bucketing: Bucketing,
        from: u64,
    ) -> ControlFlow<()> {
        let mut line = Line {
            bucketing,
            from,
            to: self.query.to,
            open: None,
            last: series.before(from),
        };

        let mut flow = ControlFlow::Continue(());
        series.scan(from, line.to, Order::OldestFirst, &mut |batch| {
            let mut numbers = batch.iter().filter(|sample| !sample.value.is_nan());
            flow = numbers.try_for_each(|sample| line.add(*sample, self));
            flow
        });
        flow?;
        line.close(series.after(line.to), self)
    }
}

/// The line through the samples of a series, which twa cuts into buckets between the times `from` and `to`.
struct Line {
    bucketing: Bucketing,
    from: u64,
    to: u64,
    /// The bucket that contains the sample `last`; `None` while `last` is missing or lies before `from`.
    open: Option<(Bucket, Accumulator)>,
    last: Option<Sample>,
}

impl Line {
    fn add(&mut self, sample: Sample, rows: &mut Rows<'_, '_>) -> ControlFlow<()> {
        if self.open.is_none_or(|open| sample.time > open.0.last) {
            self.close(Some(sample), rows)?;
            let bucket = self.bucketing.aggregation.bucket_of(sample.time);
            let start = bucket.start.max(self.from);
            self.open = Some((bucket, Accumulator::new(Aggregator::Twa, start, self.last)));
        }
        if let Some((_, accumulator)) = &mut self.open {
            accumulator.add(&[sample]);
        }
        self.last = Some(sample);
        ControlFlow::Continue(())
    }

    /// Adds the rows of the open bucket, and of the empty buckets up to the sample `next`.
    fn close(&self, next: Option<Sample>, rows: &mut Rows<'_, '_>) -> ControlFlow<()> {
        let mut gap_start = self.from;
        if let Some((bucket, accumulator)) = self.open {
            let value = accumulator.result(next.map(|next| (next, bucket.end().min(self.to))));
            rows.push_bucket(self.bucketing, bucket, value.unwrap_or(f64::NAN))?;
            gap_start = bucket.end();
        }

        let (Some(last), Some(next)) = (self.last, next) else {
            return ControlFlow::Continue(());
        };
        let gap_end = if next.time > self.to {
            self.to + 1
        } else {
            self.bucketing.aggregation.bucket_of(next.time).start
        };
        let height = |time: u64| interpolate(last, next, time.clamp(self.from, self.to));
        let mean = |bucket: Bucket| (height(bucket.start) + height(bucket.end())) / 2.0;
        rows.push_empty(
            self.bucketing,
            gap_start,
            gap_end,
            Order::OldestFirst,
            &mean,
        )
    }
}
