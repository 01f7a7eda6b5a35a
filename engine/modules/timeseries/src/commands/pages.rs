//! Gets the cold chunks that a command needs, also those of series that it does not name: destinations of rules, and matches of a filter.
//!
//! The request may wait for the chunks. It then runs again from its start, so handlers call these
//! functions before any change.

use super::filter::Match;
use super::hot_series;
use crate::chunk::Chunk;
use crate::pages::{ColdReads, chunk_for, chunks_of_bucket, chunks_of_query};
use crate::range::Query;
use crate::series::Series;
use dovetail_command::cold::unreadable;
use dovetail_command::paged::await_pages_of;
use dovetail_command::spec::PagePlan;
use dovetail_command::{Ctx, Outcome};
use dovetail_dataset::keyspace::cold::page_in_if_few;
use dovetail_dataset::value::Value;
use dovetail_seam::value_type::Pageable as _;
use std::any::Any;
use std::collections::BTreeMap;
use std::ops::Range;

/// A query fetches its cold chunks in the background if they are at most so many. Otherwise it reads them as it goes.
const FETCHED_CHUNKS_MAX: usize = 512;
/// The same limit in bytes, for large chunks.
const FETCHED_BYTES_MAX: usize = 2 << 20;

/// The plan of TS.INFO, which counts the samples of the first chunk within the retention.
pub(super) const OLDEST_CHUNK: PagePlan = |_, _, value, from| {
    if let Some(series) = series_in(value) {
        let indexes = chunk_for(&series.samples, series.visible().oldest_time());
        series.samples.page_in(indexes, from);
    }
};

/// The plan of TS.READ. It reads further chunks as it goes.
pub(super) const CHUNKS_FROM_TIME: PagePlan = |args, _, value, from| {
    let Some(series) = series_in(value) else {
        return;
    };
    let Some(time) = super::follow::start_time(args.get(2), series.samples.newest()) else {
        return;
    };

    let time = time.max(series.visible().oldest_time());
    let indexes = series.samples.chunks_between(time, u64::MAX);
    page_in_if_few(from, |from| series.samples.page_in(indexes.clone(), from));
};

fn series_in(value: &mut Value) -> Option<&mut Series> {
    match value {
        Value::Module(value) => (&mut **value as &mut dyn Any).downcast_mut(),
        _ => None,
    }
}

/// Whether any series may have cold chunks.
#[inline]
pub(super) fn are_possible(ctx: &Ctx<'_>) -> bool {
    ctx.keyspace.tier().is_some_and(|tier| tier.has_pages())
}

fn series_at<'c>(ctx: &'c Ctx<'_>, name: &[u8]) -> Option<&'c Series> {
    hot_series(ctx.keyspace.peek_db(ctx.db), &ctx.key(name))
}

/// Cold chunks, as ranges of indexes by the key of their series.
#[derive(Debug, Default)]
struct Needed(BTreeMap<Box<[u8]>, Vec<Range<usize>>>);

impl Needed {
    fn add(&mut self, (name, series): Match<'_>, indexes: Range<usize>) {
        let mut chunks = series.samples.chunks().range(indexes.clone());
        if series.has_cold_pages() && chunks.any(Chunk::is_cold) {
            self.0.entry(name.into()).or_default().push(indexes);
        }
    }

    /// Adds what a change at `time` needs in the series and in the destinations of its rules.
    fn add_change(&mut self, ctx: &Ctx<'_>, source: Match<'_>, time: u64, change: Change) {
        let (name, series) = source;
        self.add(source, chunk_for(&series.samples, time));

        for rule in &series.rules {
            // The rule computes the bucket again from the source, unless the sample only extends
            // the open bucket or begins a new one.
            let is_before_open = rule.open.is_some_and(|open| time < open.start);
            if change != Change::Append || is_before_open {
                let bucket = rule.aggregation.bucket_of(time);
                self.add(source, chunks_of_bucket(&series.samples, rule, bucket));
            }

            // An addition to the open bucket does not reach the destination yet.
            if change != Change::Delete && rule.open.is_some_and(|open| open.contains(time)) {
                continue;
            }
            let destination = series_at(ctx, &rule.destination);
            let Some(destination) =
                destination.filter(|other| other.source.as_deref() == Some(name))
            else {
                continue;
            };

            let bucket = rule.aggregation.bucket_of(time);
            let closed = rule.open.map(|open| open.start);
            // The buckets between the two ends of a deletion are removed.
            let edges = [bucket.start.saturating_sub(1), bucket.end()];
            let edges = if change == Change::Delete {
                &edges[..]
            } else {
                &[]
            };
            for time in edges.iter().copied().chain(closed).chain([bucket.start]) {
                let indexes = chunk_for(&destination.samples, time);
                self.add((&rule.destination, destination), indexes);
            }
        }
    }

    fn fetch(self, ctx: &mut Ctx<'_>) -> Outcome {
        let (names, mut ranges): (Vec<_>, Vec<_>) = self.0.into_iter().unzip();
        let keys: Vec<_> = names.iter().map(|name| ctx.key(name)).collect();
        for ranges in &mut ranges {
            merge_overlapping(ranges);
        }

        await_pages_of(ctx, &keys, &|index, value, from| {
            if let Some(series) = series_in(value) {
                for indexes in &ranges[index] {
                    series.samples.page_in(indexes.clone(), from);
                }
            }
        })
    }
}

/// Makes sure that no chunk is asked for twice, which would count its bytes twice.
fn merge_overlapping(ranges: &mut Vec<Range<usize>>) {
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let overlaps = next.start <= kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
}

/// The kind of change that a command makes at one timestamp of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// A sample is added after all others.
    Append,
    /// A sample is added among the others, or replaces one.
    Insert,
    /// A deleted range begins or ends.
    Delete,
}

/// Fetches the chunks for adding `samples` in this order. Each is given as its key and its time.
pub(super) fn await_for_samples(ctx: &mut Ctx<'_>, samples: &[(&[u8], u64)]) -> Outcome {
    if !are_possible(ctx) {
        return Ok(());
    }

    let mut needed = Needed::default();
    let mut added = BTreeMap::new();
    for &(name, time) in samples {
        let Some(series) = series_at(ctx, name) else {
            continue;
        };

        let latest_added: &mut Option<u64> = added.entry(name).or_default();
        let is_appended = series.is_after_newest(time) && *latest_added < Some(time);
        *latest_added = Some(time).max(*latest_added);

        let change = if is_appended {
            Change::Append
        } else {
            Change::Insert
        };
        needed.add_change(ctx, (name, series), time, change);
    }
    needed.fetch(ctx)
}

/// Fetches the chunks for deleting the samples of the key `name` from `from` to `to`. Chunks in between are dropped without a read.
pub(super) fn await_for_deletion(ctx: &mut Ctx<'_>, name: &[u8], from: u64, to: u64) -> Outcome {
    if !are_possible(ctx) {
        return Ok(());
    }
    let Some(series) = series_at(ctx, name) else {
        return Ok(());
    };

    let mut needed = Needed::default();
    for time in [from, to.min(series.visible().newest_time())] {
        needed.add_change(ctx, (name, series), time, Change::Delete);
    }
    needed.fetch(ctx)
}

/// Fetches the chunks of the keys `names` that `query` is expected to read, if they are few.
pub(super) fn await_for_query(
    ctx: &mut Ctx<'_>,
    names: &[impl AsRef<[u8]>],
    query: &Query,
) -> Outcome {
    if !are_possible(ctx) {
        return Ok(());
    }

    let mut needed = Needed::default();
    let mut chunks = 0;
    let mut bytes = 0;
    for name in names.iter().map(AsRef::as_ref) {
        let Some(series) = series_at(ctx, name).filter(|series| series.has_cold_pages()) else {
            continue;
        };

        let indexes = chunks_of_query(series, query);
        for chunk in series.samples.chunks().range(indexes.clone()) {
            let Some(page) = chunk.cold_page() else {
                continue;
            };
            chunks += 1;
            bytes += page.bytes();
            if chunks > FETCHED_CHUNKS_MAX || bytes > FETCHED_BYTES_MAX {
                return Ok(());
            }
        }
        needed.add((name, series), indexes);
    }
    needed.fetch(ctx)
}

/// Checks that `cold` has read all chunks that a query has asked for in these series.
pub(super) fn check_reads(cold: &ColdReads, all: &[Match<'_>]) -> Outcome {
    for (name, series) in all {
        if let Some(error) = cold.failure_in(series) {
            return Err(unreadable(name, error));
        }
    }
    Ok(())
}
