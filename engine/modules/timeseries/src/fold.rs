//! Folds a late or replaced sample into a bucket of a compaction rule whose older samples have passed the retention.
//!
//! Such a bucket cannot be computed anew. What the rule knows of it is corrected instead: the accumulator of the open bucket, or
//! the value that the destination has for a closed one. That is not always enough, for example if the maximum is lowered.

use crate::aggregate::{Accumulator, Aggregator, Bucket, Moments, State, trapezoid};
use crate::chunk::Sample;
use crate::range::Visible;
use crate::rule::{Rule, Update};
use crate::samples::{Order, Samples};
use std::ops::ControlFlow;

/// A sum that shrinks by more than this factor has lost too many digits to the value that was taken out of it.
const SHRINK_MAX: f64 = 1e6;

/// The change of a series at one timestamp.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    pub(crate) time: u64,
    /// `None` if the sample is inserted.
    pub(crate) old: Option<f64>,
    pub(crate) new: f64,
}

/// How a rule follows a [`Change`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fold {
    /// It computes the bucket anew, which loses nothing.
    Recompute,
    /// The open bucket gets this state.
    Open(Accumulator),
    /// The destination gets this change.
    Closed(Update),
}

/// How `rule` can follow `change`, which `source` does not have yet. `None` if the result would not be exact.
pub(crate) fn fold(
    rule: &Rule,
    change: Change,
    source: Visible<'_>,
    destination: &Samples,
) -> Option<Fold> {
    let aggregator = rule.aggregation.aggregator;
    let bucket = rule.aggregation.bucket_of(change.time);
    let is_open = rule.open == Some(bucket);
    let known = if is_open {
        rule.accumulator
    } else if let Some(value) = destination.get(bucket.start) {
        of_result(aggregator, value)?
    } else {
        return Some(Fold::Recompute);
    };

    let rest = Rest::of(aggregator, change, bucket, source);
    let old = change.old.filter(|value| aggregator.takes(*value));
    let new = Some(change.new).filter(|value| aggregator.takes(*value));
    // A rule that was created in the middle of the bucket may have seen only samples that are still there.
    let kept = rest.count + u64::from(old.is_some());
    let begins_earlier = matches!(
        known.state,
        State::Line {
            has_earlier: true,
            ..
        }
    );
    if known.count == 0 || has_count(aggregator) && known.count <= kept && !begins_earlier {
        return Some(Fold::Recompute);
    }

    let folded = if old.map(f64::to_bits) == new.map(f64::to_bits) {
        known
    } else {
        replace(known, change.time, old, new, &rest)?
    };
    if is_open {
        return Some(Fold::Open(folded));
    }
    let (time, value) = (bucket.start, folded.result(None)?);
    Some(Fold::Closed(Update::Corrected(Sample { time, value })))
}

/// Whether files store the number of samples for `aggregator`. For the others, a loaded accumulator only tells if it has any.
const fn has_count(aggregator: Aggregator) -> bool {
    use Aggregator::{First, Last, Max, Min, Range, Sum};
    !matches!(aggregator, Min | Max | Range | Sum | First | Last)
}

/// The state of a bucket whose result is `value`, if the result tells enough of it.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the result of a count is a whole number"
)]
fn of_result(aggregator: Aggregator, value: f64) -> Option<Accumulator> {
    let (count, state) = match aggregator {
        Aggregator::Min | Aggregator::Max => {
            let (min, max) = (value, value);
            (1, State::Extremes { max, min })
        }
        Aggregator::Sum | Aggregator::First => (1, State::Value(value)),
        Aggregator::Count | Aggregator::CountNan | Aggregator::CountAll => {
            (value as u64, State::Value(0.0))
        }
        _ => return None,
    };
    Some(Accumulator {
        aggregator,
        count,
        state,
    })
}

/// The other samples of the bucket that are within the retention, and that the aggregator uses.
struct Rest {
    count: u64,
    max: f64,
    min: f64,
    /// The neighbours of the changed sample.
    before: Option<Sample>,
    after: Option<Sample>,
}

impl Rest {
    fn of(aggregator: Aggregator, change: Change, bucket: Bucket, source: Visible<'_>) -> Self {
        let mut rest = Self {
            count: 0,
            max: f64::NEG_INFINITY,
            min: f64::INFINITY,
            before: None,
            after: None,
        };
        source.scan(
            bucket.start,
            bucket.last,
            Order::OldestFirst,
            &mut |batch| {
                batch.retain(|sample| sample.time != change.time && aggregator.takes(sample.value));
                for &sample in &*batch {
                    rest.count += 1;
                    rest.max = rest.max.max(sample.value);
                    rest.min = rest.min.min(sample.value);
                    if sample.time < change.time {
                        rest.before = Some(sample);
                    } else {
                        rest.after.get_or_insert(sample);
                    }
                }
                ControlFlow::Continue(())
            },
        );
        rest
    }
}

/// `known` with the value `new` in place of `old` at `time`. Either is `None` if the aggregator has no use for it.
fn replace(
    mut known: Accumulator,
    time: u64,
    old: Option<f64>,
    new: Option<f64>,
    rest: &Rest,
) -> Option<Accumulator> {
    let aggregator = known.aggregator;
    if has_count(aggregator) {
        known.count -= u64::from(old.is_some());
    } else if new.is_none() && rest.count == 0 {
        // The bucket may have become empty.
        return None;
    }

    // Take the old value out.
    let next = new.unwrap_or(0.0);
    match (&mut known.state, old) {
        (State::Line { area, last, .. }, _) => {
            let before = rest.before?;
            let line = |value: Option<f64>| {
                line_from(
                    before,
                    value.map(|value| Sample { time, value }),
                    rest.after,
                )
            };
            let ((old_area, _), (new_area, end)) = (line(old), line(new));
            *area = without(*area, old_area, new_area)? + new_area;
            if rest.after.is_none() {
                *last = Some(end);
            }
            known.count += u64::from(new.is_some());
            return Some(known);
        }
        (State::Value(first), _) if aggregator == Aggregator::First => {
            // Without an earlier sample, a value that no sample has shows that the first one has passed the retention.
            let oldest = old.or(rest.after.map(|after| after.value));
            let is_later =
                rest.before.is_some() || oldest.map(f64::to_bits) != Some(first.to_bits());
            return is_later.then_some(known);
        }
        (State::Extremes { max, min }, Some(old)) => {
            // An extreme can only go if another value takes its place.
            let loses_max = old >= *max && rest.max.max(new.unwrap_or(rest.max)) < *max;
            let loses_min = old <= *min && rest.min.min(new.unwrap_or(rest.min)) > *min;
            if loses_max && aggregator != Aggregator::Min
                || loses_min && aggregator != Aggregator::Max
            {
                return None;
            }
        }
        (State::Value(sum), Some(old)) if aggregator == Aggregator::Sum => {
            *sum = without(*sum, old, next)?
        }
        (State::Mean { is_mean: true, .. }, Some(_)) => return None,
        (State::Mean { sum, .. }, Some(old)) => *sum = without(*sum, old, next)?,
        (State::Variance(moments), Some(old)) => {
            *moments = moments_without(*moments, old, next, known.count)?
        }
        _ => {}
    }

    if let Some(value) = new {
        known.add(&[Sample { time, value }]);
    }
    Some(known)
}

/// `sum` less `part`, unless the rounding errors of `part` would spoil the rest with `next`, which takes its place.
fn without(sum: f64, part: f64, next: f64) -> Option<f64> {
    let rest = sum - part;
    let is_whole = |number: f64| number.fract() == 0.0 && number.abs() < 1e15;
    let is_precise = [sum, part, next].into_iter().all(is_whole)
        || part.abs() <= SHRINK_MAX * rest.abs().max(next.abs());
    (rest.is_finite() && is_precise).then_some(rest)
}

/// Undoes the addition of `value` to `moments`, which leaves `count` values. For `next`, see [`without`].
fn moments_without(moments: Moments, value: f64, next: f64, count: u64) -> Option<Moments> {
    let mean = moments.mean - (value - moments.mean) / count as f64;
    let spread = moments.spread - (value - mean) * (value - moments.mean);
    Some(Moments {
        sum: without(moments.sum, value, next)?,
        squares: without(moments.squares, value * value, next * next)?,
        mean,
        spread: spread.max(0.0),
    })
}

/// The area below the line from `start` through the other two samples, and the end of that line.
fn line_from(start: Sample, middle: Option<Sample>, end: Option<Sample>) -> (f64, Sample) {
    let extend = |(area, last), next| (area + trapezoid(last, next), next);
    middle.into_iter().chain(end).fold((0.0, start), extend)
}
