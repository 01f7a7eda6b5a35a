//! Compares two systems round by round, so that a slow spell of the machine, which hits both, hides no difference.
//!
//! Source: the estimator of Hodges and Lehmann, with the interval of Wilcoxon's signed-rank test, on the logarithms of the ratios.
//! Both tolerate outliers, and assume only that the noise is symmetric.

use super::stats::{MIN_ROUNDS, Stats};

/// A smaller ratio decides nothing in practice.
pub(crate) const EQUAL_RATIO: f64 = 1.05;
/// An interval misses the true ratio with at most this probability, from eight rounds on. One screen has many comparisons.
const ERROR_RATE: f64 = 0.01;
/// Five rounds agree by chance once in 16 runs. So their range is widened at each end, by this many gaps to the next midpoint.
const WIDENING_OF_FEWEST_ROUNDS: f64 = 1.5;
/// The work grows with the third power of the rounds, so more than these are averaged in groups.
const ROUNDS_MAX: usize = 100;
/// The same limit without pairs, below which a float counts the orders of the rounds exactly.
const INDEPENDENT_ROUNDS_MAX: usize = 25;
/// Stands in for 0, which has no logarithm.
const TINY: f64 = 1e-12;

/// How a system's cost compares with that of a reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Ahead,
    Behind,
    /// The whole interval is within 5 %.
    Within,
    /// The interval allows both no difference and a notable one.
    Undecided,
}

/// The ratio of two systems' values, with its confidence interval.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Ratio {
    pub(crate) estimate: f64,
    pub(crate) low: f64,
    pub(crate) high: f64,
}

impl Ratio {
    /// Divides each of `values` by the value of `reference` in the same round. `None` for fewer than [`MIN_ROUNDS`].
    pub(crate) fn of(values: &[f64], reference: &[f64]) -> Option<Self> {
        let pairs = values.iter().zip(reference);
        let logs = Vec::from_iter(pairs.map(|(own, other)| (own.max(TINY) / other.max(TINY)).ln()));
        if logs.len() < MIN_ROUNDS {
            return None;
        }
        let groups = logs.chunks(logs.len().div_ceil(ROUNDS_MAX));
        let logs = Vec::from_iter(groups.map(|group| Stats::of(group.iter().copied()).median));

        let mut midpoints = Vec::new();
        for (index, &one) in logs.iter().enumerate() {
            midpoints.extend(logs[index..].iter().map(|&other| f64::midpoint(one, other)));
        }
        midpoints.sort_by(f64::total_cmp);

        let left_out = midpoints_left_out(logs.len());
        let widening = if logs.len() == MIN_ROUNDS {
            WIDENING_OF_FEWEST_ROUNDS
        } else {
            0.0
        };
        let end = |outer: usize, inner: usize| {
            (midpoints[outer] + widening * (midpoints[outer] - midpoints[inner])).exp()
        };
        let last = midpoints.len() - 1 - left_out;
        Some(Self {
            estimate: Stats::of(midpoints.iter().copied()).median.exp(),
            low: end(left_out, left_out + 1),
            high: end(last, last - 1),
        })
    }

    /// The ratio of `values` to a `reference` that was measured at another time, so that no rounds belong together. `None`
    /// if either has fewer than [`MIN_ROUNDS`]. It has the interval of the rank-sum test of Mann and Whitney.
    pub(crate) fn of_independent(values: &[f64], reference: &[f64]) -> Option<Self> {
        let logs = |values: &[f64]| {
            let groups = values.chunks(values.len().div_ceil(INDEPENDENT_ROUNDS_MAX).max(1));
            let logs = Vec::from_iter(
                groups.map(|group| Stats::of(group.iter().copied()).median.max(TINY).ln()),
            );
            (logs.len() >= MIN_ROUNDS).then_some(logs)
        };
        let (own, other) = (logs(values)?, logs(reference)?);

        let pairs = own
            .iter()
            .flat_map(|one| other.iter().map(move |other| one - other));
        let mut differences = Vec::from_iter(pairs);
        differences.sort_by(f64::total_cmp);
        let left_out = differences_left_out(own.len(), other.len());
        Some(Self {
            estimate: Stats::of(differences.iter().copied()).median.exp(),
            low: differences[left_out].exp(),
            high: differences[differences.len() - 1 - left_out].exp(),
        })
    }

    /// The verdict on the first system, if the values are costs.
    pub(crate) fn verdict(self) -> Verdict {
        if self.high <= EQUAL_RATIO && self.low >= EQUAL_RATIO.recip() {
            Verdict::Within
        } else if self.high < 1.0 {
            Verdict::Ahead
        } else if self.low > 1.0 {
            Verdict::Behind
        } else {
            Verdict::Undecided
        }
    }
}

/// Whether the rounds of two systems fail to show any difference, however small.
pub(crate) fn is_noise(one: &[f64], other: &[f64]) -> bool {
    Ratio::of(one, other).is_none_or(|ratio| (ratio.low..=ratio.high).contains(&1.0))
}

/// How many midpoints at each end lie outside the interval: the critical value of the signed-rank statistic, or 0 if there is none.
fn midpoints_left_out(rounds: usize) -> usize {
    // The probability of each sum of the ranks that have a positive sign.
    let mut chances = vec![0.0; rounds * (rounds + 1) / 2 + 1];
    chances[0] = 1.0;
    for rank in 1..=rounds {
        for sum in (0..chances.len()).rev() {
            let with_rank = sum.checked_sub(rank).map_or(0.0, |rest| chances[rest]);
            chances[sum] = f64::midpoint(chances[sum], with_rank);
        }
    }

    critical_value(&chances)
}

/// How many differences at each end lie outside the interval: the critical value of the rank-sum statistic.
fn differences_left_out(one: usize, other: usize) -> usize {
    // The numbers of the orders that give each value of the statistic are the coefficients of a Gaussian binomial.
    let mut orders = vec![0.0; one * other + 1];
    orders[0] = 1.0;
    for step in 1..=one {
        for value in (other + step..orders.len()).rev() {
            orders[value] -= orders[value - other - step];
        }
        for value in step..orders.len() {
            orders[value] += orders[value - step];
        }
    }
    let all: f64 = orders.iter().sum();
    critical_value(&Vec::from_iter(orders.iter().map(|count| count / all)))
}

/// The highest value of a statistic with these `chances` that is too unlikely, or 0 if there is none.
fn critical_value(chances: &[f64]) -> usize {
    let mut tail = 0.0;
    let unlikely = chances.iter().take_while(|&&chance| {
        tail += chance;
        2.0 * tail <= ERROR_RATE
    });
    unlikely.count().saturating_sub(1)
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn critical_values_are_those_of_the_published_table() {
        assert_eq!(
            [5, 8, 10, 15, 20, 30].map(midpoints_left_out),
            [0, 0, 3, 15, 37, 109]
        );
        let sizes = [(5, 5), (5, 10), (10, 10), (20, 20)];
        assert_eq!(
            sizes.map(|(one, other)| differences_left_out(one, other)),
            [0, 4, 16, 105]
        );
    }

    #[test]
    fn a_drifting_machine_hides_no_difference() {
        let machine = [6.0, 9.5, 6.1, 7.6, 10.0, 6.2, 9.7, 7.8, 6.0, 9.9];
        for (factor, jitter, verdict) in [
            (1.2, 0.02, Verdict::Behind),
            (0.9, 0.02, Verdict::Ahead),
            (1.03, 0.01, Verdict::Within),
            (1.03, 0.2, Verdict::Undecided),
        ] {
            let rounds = machine
                .iter()
                .zip([1.0 + jitter, 1.0 - jitter].into_iter().cycle());
            let costs = Vec::from_iter(rounds.map(|(cost, noise)| factor * cost * noise));
            assert_eq!(Ratio::of(&costs, &machine).unwrap().verdict(), verdict);
        }
    }

    #[test]
    fn a_system_rarely_differs_from_itself() {
        const RUNS: usize = 2000;
        let mut rng = SmallRng::seed_from_u64(1);
        for rounds in [5, 6, 15] {
            let mut run = || Vec::from_iter((0..rounds).map(|_| rng.random_range(1.0..2.0)));
            let wrong = (0..RUNS).filter(|_| !is_noise(&run(), &run())).count();
            assert!(wrong < RUNS / 20, "{wrong} with {rounds} rounds");
        }
    }

    #[test]
    fn zeros_compare_and_few_rounds_show_nothing() {
        assert!(is_noise(&[0.0; 9], &[0.0; 9]));
        assert!(!is_noise(&[0.0; 5], &[1.0, 9.0, 3.0, 50.0, 2.0]));
        assert!(is_noise(&[1.0; 4], &[2.0; 4]));
    }
}
