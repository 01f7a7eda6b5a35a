//! Time buckets, and the aggregators that compute one value from the samples in a bucket.
//!
//! The formulas and the order of their operations give the same bits as Redis, so a replica of either kind computes
//! the same destination of a compaction rule. The exception is a variance for which the formula of Redis loses most digits.

use crate::chunk::Sample;
use dovetail_config::AGGREGATORS;

/// A function of the samples in a bucket. All but `CountNan` and `CountAll` skip samples whose value is NaN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aggregator {
    Min,
    Max,
    Sum,
    Avg,
    Count,
    First,
    Last,
    Range,
    StdP,
    StdS,
    VarP,
    VarS,
    /// The time-weighted average: the mean height of the line through the samples.
    Twa,
    CountNan,
    CountAll,
}

impl Aggregator {
    /// All aggregators, in the order of [`AGGREGATORS`].
    pub(crate) const ALL: [Self; AGGREGATORS.len()] = [
        Self::Min,
        Self::Max,
        Self::Sum,
        Self::Avg,
        Self::Count,
        Self::First,
        Self::Last,
        Self::Range,
        Self::StdP,
        Self::StdS,
        Self::VarP,
        Self::VarS,
        Self::Twa,
        Self::CountNan,
        Self::CountAll,
    ];

    /// Finds an aggregator by its name, ignoring case.
    pub(crate) fn parse(arg: &[u8]) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|aggregator| aggregator.name().as_bytes().eq_ignore_ascii_case(arg))
    }

    /// The name in lower case.
    pub(crate) const fn name(self) -> &'static str {
        AGGREGATORS[self as usize]
    }

    /// Whether the aggregator uses a sample with this value.
    #[inline]
    pub(crate) const fn takes(self, value: f64) -> bool {
        match self {
            Self::CountAll => true,
            Self::CountNan => value.is_nan(),
            _ => !value.is_nan(),
        }
    }

    /// The value of a bucket without samples.
    pub(crate) const fn of_nothing(self) -> f64 {
        match self {
            Self::Sum | Self::Count | Self::CountNan | Self::CountAll => 0.0,
            _ => f64::NAN,
        }
    }
}

/// A span of time, with both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub(crate) start: u64,
    pub(crate) last: u64,
}

impl Bucket {
    /// The start of the next bucket.
    pub(crate) const fn end(self) -> u64 {
        self.last.saturating_add(1)
    }

    pub(crate) const fn contains(self, time: u64) -> bool {
        self.start <= time && time <= self.last
    }
}

/// How time is divided into buckets, and what is computed for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Aggregation {
    pub(crate) aggregator: Aggregator,
    /// The duration of a bucket in milliseconds; never 0.
    pub(crate) duration: u64,
    /// A time at which a bucket starts.
    pub(crate) align: u64,
}

impl Aggregation {
    /// The bucket that contains `time`. The first bucket is cut at time 0.
    pub(crate) const fn bucket_of(&self, time: u64) -> Bucket {
        let elapsed = match time.checked_sub(self.align) {
            Some(since) => since % self.duration,
            None => self.duration - 1 - (self.align - time - 1) % self.duration,
        };
        Bucket {
            start: time.saturating_sub(elapsed),
            last: time.saturating_add(self.duration - 1 - elapsed),
        }
    }
}

/// The height at `time` of the line through two samples.
pub(crate) fn interpolate(before: Sample, after: Sample, time: u64) -> f64 {
    let span = |end: u64| end.wrapping_sub(before.time) as f64;
    before.value + (after.value - before.value) * span(time) / span(after.time)
}

/// The state of an aggregator within one bucket. Files store it for each compaction rule.
#[derive(Clone, Copy, Debug)]
pub(crate) enum State {
    /// For min, max and range.
    Extremes { max: f64, min: f64 },
    /// For sum, first and last: the result so far. The counting aggregators do not use the number.
    Value(f64),
    /// For avg. `sum` becomes a running mean once it would overflow.
    Mean { sum: f64, is_mean: bool },
    /// For variances and standard deviations.
    Variance(Moments),
    /// For twa: the area below the line from time `since` to the sample `last`. Before the first sample of the
    /// bucket, `last` is the newest sample before the bucket.
    Line {
        area: f64,
        since: u64,
        last: Option<Sample>,
        has_earlier: bool,
    },
}

/// The sums from which a variance follows. Files have only `sum` and `squares`. These lose the digits of a variance that
/// is small beside the values, so it also has the two numbers of Welford's algorithm.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moments {
    pub(crate) sum: f64,
    pub(crate) squares: f64,
    pub(crate) mean: f64,
    /// The sum of the squared distances from `mean`, which is usually called M2.
    pub(crate) spread: f64,
}

impl Moments {
    const ZERO: Self = Self {
        sum: 0.0,
        squares: 0.0,
        mean: 0.0,
        spread: 0.0,
    };

    /// Estimates the numbers of Welford's algorithm from the sums of `count` values.
    pub(crate) fn of_sums(sum: f64, squares: f64, count: u64) -> Self {
        let mean = sum / count.max(1) as f64;
        let spread = (squares - sum * mean).max(0.0);
        Self {
            sum,
            squares,
            mean,
            spread,
        }
    }

    /// Adds a value. `count` includes it.
    #[inline]
    fn add(&mut self, value: f64, count: f64) {
        let distance = value - self.mean;
        self.mean += distance / count;
        self.spread += distance * (value - self.mean);
        self.sum += value;
        self.squares += value * value;
    }

    /// The population variance of the `count` values.
    fn variance(self, count: f64) -> f64 {
        let Self { sum, squares, .. } = self;
        let mean = sum / count;
        // The formula of Redis gives the same last digits, so it is used where it keeps about ten digits.
        let plain = squares - 2.0 * sum * sum / count + mean * mean * count;
        let is_precise = plain.is_finite() && plain >= squares * 1e-6;
        if is_precise || !self.spread.is_finite() {
            plain / count
        } else {
            self.spread / count
        }
    }
}

/// Computes the value of one bucket, sample by sample.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Accumulator {
    pub(crate) aggregator: Aggregator,
    /// The number of samples that were used.
    pub(crate) count: u64,
    pub(crate) state: State,
}

impl Accumulator {
    /// Begins a bucket at time `start`. Only twa uses `start`, and `earlier`, the newest sample before it.
    pub(crate) const fn new(aggregator: Aggregator, start: u64, earlier: Option<Sample>) -> Self {
        let state = match aggregator {
            Aggregator::Min | Aggregator::Max | Aggregator::Range => State::Extremes {
                max: f64::MIN,
                min: f64::MAX,
            },
            Aggregator::Avg => State::Mean {
                sum: 0.0,
                is_mean: false,
            },
            Aggregator::StdP | Aggregator::StdS | Aggregator::VarP | Aggregator::VarS => {
                State::Variance(Moments::ZERO)
            }
            Aggregator::Twa => State::Line {
                area: 0.0,
                since: start,
                last: earlier,
                has_earlier: earlier.is_some(),
            },
            _ => State::Value(0.0),
        };

        Self {
            aggregator,
            count: 0,
            state,
        }
    }

    /// For twa, the newest sample of the line so far; `None` for other aggregators.
    pub(crate) const fn end_of_line(&self) -> Option<Sample> {
        match self.state {
            State::Line { last, .. } => last,
            _ => None,
        }
    }

    /// Adds samples. For twa they must be in ascending order of time.
    pub(crate) fn add(&mut self, samples: &[Sample]) {
        let mut next = *self;
        for sample in samples {
            if next.aggregator.takes(sample.value) {
                next.add_one(*sample);
            }
        }
        *self = next;
    }

    /// Adds one sample to the state of the bucket.
    #[inline]
    fn add_one(&mut self, sample: Sample) {
        let value = sample.value;
        let is_first = self.count == 0;
        self.count = self.count.saturating_add(1);

        match &mut self.state {
            State::Extremes { max, min } => {
                if is_first || value > *max {
                    *max = value;
                }
                if is_first || value < *min {
                    *min = value;
                }
            }
            State::Value(result) => match self.aggregator {
                Aggregator::Sum => *result += value,
                Aggregator::First if !is_first => {}
                _ => *result = value,
            },
            State::Mean { sum, is_mean } if !*is_mean && (*sum + value).is_finite() => {
                *sum += value
            }
            // The sum would overflow, so from here on `sum` holds the running mean instead.
            State::Mean { sum, is_mean } => {
                let count = self.count as f64;
                let weight = if *is_mean { count - 1.0 } else { 1.0 };
                *sum = *sum / count * weight + value / count;
                *is_mean = true;
            }
            State::Variance(moments) => moments.add(value, self.count as f64),
            // For twa (time-weighted average): add the area under the line from the previous
            // sample. If that lies before the bucket, only the part from the time `since` on
            // counts.
            State::Line {
                area, since, last, ..
            } => match last.replace(sample) {
                None => *since = sample.time,
                Some(earlier) if is_first => {
                    *area += trapezoid(point_at(earlier, sample, *since), sample);
                }
                Some(before) => *area += trapezoid(before, sample),
            },
        }
    }

    /// The value of the bucket; `None` if no sample was used. Only twa uses `later`: the oldest sample after the
    /// bucket, and the time up to which the line to it counts.
    pub(crate) fn result(&self, later: Option<(Sample, u64)>) -> Option<f64> {
        if self.count == 0 {
            return None;
        }
        let count = self.count as f64;

        Some(match (self.state, self.aggregator) {
            (State::Extremes { min, .. }, Aggregator::Min) => min,
            (State::Extremes { max, .. }, Aggregator::Max) => max,
            (State::Extremes { max, min }, _) => max - min,
            (State::Value(result), Aggregator::Sum | Aggregator::First | Aggregator::Last) => {
                result
            }
            (State::Value(_), _) => count,
            (State::Mean { sum, is_mean }, _) if is_mean => sum,
            (State::Mean { sum, .. }, _) => sum / count,
            (State::Variance(_), _) if self.count == 1 => 0.0,
            (State::Variance(moments), aggregator) => {
                let variance = moments.variance(count);
                match aggregator {
                    Aggregator::VarP => variance,
                    Aggregator::StdP => variance.sqrt(),
                    Aggregator::VarS => variance * count / (count - 1.0),
                    _ => (variance * count / (count - 1.0)).sqrt(),
                }
            }
            (
                State::Line {
                    area, since, last, ..
                },
                _,
            ) => mean_height(area, since, last?, later),
        })
    }
}

/// The point at `time` on the line through two samples.
fn point_at(before: Sample, after: Sample, time: u64) -> Sample {
    let value = interpolate(before, after, time);
    Sample { time, value }
}

/// The area below the line between two points.
pub(crate) fn trapezoid(left: Sample, right: Sample) -> f64 {
    (left.value + right.value) * right.time.wrapping_sub(left.time) as f64 / 2.0
}

/// The mean height of a line that has `area` between time `since` and `last`, and continues towards `later`.
fn mean_height(mut area: f64, since: u64, last: Sample, later: Option<(Sample, u64)>) -> f64 {
    let mut until = last.time;
    if let Some((later, end)) = later {
        area += trapezoid(last, point_at(last, later, end));
        until = end;
    }
    match until.wrapping_sub(since) {
        0 => last.value,
        span => area / span as f64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result_of(name: &str, values: &[f64]) -> Option<f64> {
        let mut accumulator = Accumulator::new(Aggregator::parse(name.as_bytes())?, 0, None);
        for (time, &value) in (0..).zip(values) {
            accumulator.add(&[Sample { time, value }]);
        }
        accumulator.result(None)
    }

    #[test]
    fn each_name_has_its_function_and_only_two_see_nan() {
        let expected = [
            1.0,
            5.0,
            6.0,
            3.0,
            2.0,
            5.0,
            1.0,
            4.0,
            2.0,
            8_f64.sqrt(),
            4.0,
            8.0,
            3.0,
            1.0,
            3.0,
        ];
        for (name, expected) in AGGREGATORS.into_iter().zip(expected) {
            assert_eq!(
                result_of(name, &[5.0, f64::NAN, 1.0]),
                Some(expected),
                "{name}"
            );
        }
        assert_eq!(result_of("sum", &[f64::NAN]), None);
    }

    #[test]
    fn the_average_of_huge_values_does_not_overflow() {
        let huge = 2_f64.powi(1023);
        assert_eq!(result_of("avg", &[huge, huge, huge, huge]), Some(huge));
    }

    #[test]
    fn buckets_are_cut_at_both_ends_of_time() {
        let aggregation = Aggregation {
            aggregator: Aggregator::Sum,
            duration: 10,
            align: 27,
        };
        for (time, start, last) in [
            (3, 0, 6),
            (7, 7, 16),
            (26, 17, 26),
            (u64::MAX, u64::MAX - 8, u64::MAX),
        ] {
            assert_eq!(aggregation.bucket_of(time), Bucket { start, last });
        }
    }
}
