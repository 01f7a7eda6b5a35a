//! The median of a few repeated measurements, and its confidence interval.

/// The median, minimum and maximum of repeated measurements.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Stats {
    pub(crate) median: f64,
    pub(crate) low: f64,
    pub(crate) high: f64,
}

impl Stats {
    /// Computes the values from samples. All are zero if there are no samples.
    pub(crate) fn of(samples: impl IntoIterator<Item = f64>) -> Self {
        let mut sorted: Vec<f64> = samples.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        let (Some(&low), Some(&high)) = (sorted.first(), sorted.last()) else {
            return Self::default();
        };
        // With an odd number of samples, both indices are the same.
        let median = f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2]);
        Self { median, low, high }
    }

    /// The range from minimum to maximum, divided by the median.
    pub(crate) fn spread(&self) -> f64 {
        ratio(self.high - self.low, self.median).unwrap_or(0.0)
    }
}

/// The fewest rounds from which systems are ranked, and from which a median gets a confidence interval.
pub(crate) const MIN_ROUNDS: usize = 5;

/// A confidence interval of a median.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Interval {
    pub(crate) low: f64,
    pub(crate) high: f64,
    /// The probability that such an interval contains the true median.
    pub(crate) level: f64,
}

impl Interval {
    /// The narrowest interval between two order statistics with a level of at least 95 %, or 93.75 % for five samples.
    /// It assumes independent samples, and nothing about their distribution. `None` for fewer than [`MIN_ROUNDS`].
    pub(crate) fn of_median(samples: &[f64]) -> Option<Self> {
        let count = samples.len();
        if count < MIN_ROUNDS {
            return None;
        }

        let mut sorted = samples.to_vec();
        sorted.sort_by(f64::total_cmp);

        // The number of samples below the true median is binomial. Logarithms keep its terms from underflowing.
        let mut term = -(count as f64) * std::f64::consts::LN_2;
        let mut tail = term.exp();
        let mut left_out = 0;
        loop {
            term += ((count - left_out) as f64 / (left_out + 1) as f64).ln();
            if 2.0 * (tail + term.exp()) > ERROR_RATE {
                break;
            }
            tail += term.exp();
            left_out += 1;
        }

        Some(Self {
            low: sorted[left_out],
            high: sorted[count - 1 - left_out],
            level: 1.0 - 2.0 * tail,
        })
    }
}

/// An interval of a median misses it with at most this probability.
const ERROR_RATE: f64 = 0.05;

/// `a / b`, or `None` unless the result is finite and positive.
pub(crate) fn ratio(a: f64, b: f64) -> Option<f64> {
    let ratio = a / b;
    (ratio.is_finite() && ratio > 0.0).then_some(ratio)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_ignores_order_and_outliers() {
        let value = Stats::of([9.0, 1.0, 2.0]);
        assert_eq!([value.median, value.low, value.high], [2.0, 1.0, 9.0]);
        assert_eq!(Stats::of([4.0, 2.0]).median, 3.0);
    }

    #[test]
    fn intervals_have_the_ranks_of_the_sign_test() {
        let ranks = |count: u32| {
            let samples: Vec<f64> = (1..=count).rev().map(f64::from).collect();
            let interval = Interval::of_median(&samples)?;
            Some((interval.low, interval.high, (1e3 * interval.level).round()))
        };
        assert_eq!(ranks(4), None);
        assert!(matches!(ranks(5), Some((1.0, 5.0, 937.0..=938.0))));
        assert_eq!(ranks(6), Some((1.0, 6.0, 969.0)));
        assert_eq!(ranks(10), Some((2.0, 9.0, 979.0)));
        assert_eq!(ranks(100), Some((40.0, 61.0, 965.0)));
    }

    #[test]
    fn ratio_with_zero_is_none() {
        assert_eq!(ratio(3.0, 2.0), Some(1.5));
        assert_eq!(ratio(3.0, 0.0), None);
        assert_eq!(ratio(0.0, 3.0), None);
    }
}
