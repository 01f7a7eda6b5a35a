//! The schedule of an open loop: when each request is due.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rand_distr::Exp1;

use crate::parameters::choice;

choice! {
    /// The arrival process of an open loop.
    pub(crate) enum Arrivals {
        /// The gaps are exponentially distributed, as with many independent users.
        Poisson = "poisson",
        /// All gaps are equal.
        Uniform = "uniform",
    }
}

/// The load that an open loop offers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// Requests per second.
    pub(crate) rate: f64,
    pub(crate) arrivals: Arrivals,
    pub(crate) length: Duration,
    pub(crate) seed: u64,
    /// The part of a gap by which uniform arrivals come early, so that threads take turns.
    lead: f64,
}

impl Schedule {
    pub(crate) const fn new(rate: f64, arrivals: Arrivals, length: Duration, seed: u64) -> Self {
        Self {
            rate,
            arrivals,
            length,
            seed,
            lead: 0.0,
        }
    }

    pub(super) const fn lasting(self, length: Duration) -> Self {
        Self { length, ..self }
    }

    /// The share of one of so many `threads`. Together, they have the rate and the arrival process of the whole.
    pub(super) fn share(self, thread: usize, threads: usize) -> Self {
        Self {
            rate: self.rate / threads as f64,
            seed: seed_of_part(self.seed, thread),
            lead: match self.arrivals {
                Arrivals::Poisson => 0.0,
                Arrivals::Uniform => thread as f64 / threads as f64,
            },
            ..self
        }
    }

    /// The times at which batches of `batch` requests are due, counted from the start. Each call gives the same times.
    pub(super) fn due_times(self, batch: u64) -> impl Iterator<Item = Duration> {
        let mean_gap = batch as f64 / self.rate;
        // Keys are drawn with the seed itself, and must not depend on the gaps.
        let mut rng = SmallRng::seed_from_u64(!self.seed);
        let mut gaps = -self.lead;
        let end = self.length.as_secs_f64();
        std::iter::from_fn(move || {
            gaps += match self.arrivals {
                Arrivals::Poisson => rng.sample::<f64, _>(Exp1),
                Arrivals::Uniform => 1.0,
            };
            let due = gaps * mean_gap;
            (due <= end).then(|| Duration::from_secs_f64(due))
        })
    }
}

/// The seed for one part of a load. It differs from those of the next rounds, which count up.
pub(super) const fn seed_of_part(seed: u64, part: usize) -> u64 {
    seed ^ ((part as u64) << 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gaps(arrivals: Arrivals, batch: u64) -> Vec<f64> {
        let schedule = Schedule::new(1_024.0, arrivals, Duration::from_secs(16), 1);
        let times = Vec::from_iter(schedule.due_times(batch));
        assert!(schedule.due_times(batch).eq(times.iter().copied()));
        let gap = |pair: &[Duration]| 1_024.0 * (pair[1] - pair[0]).as_secs_f64();
        times.windows(2).map(gap).collect()
    }

    #[test]
    fn uniform_arrivals_have_the_rate_in_requests_not_in_batches() {
        let gaps = gaps(Arrivals::Uniform, 16);
        assert_eq!(gaps.len() + 1, 1_024);
        assert!(gaps.iter().all(|gap| (gap - 16.0).abs() < 1e-3));
    }

    #[test]
    fn threads_together_keep_the_uniform_schedule() {
        let whole = Schedule::new(64.0, Arrivals::Uniform, Duration::from_secs(1), 1);
        let mut times =
            Vec::from_iter((0..4).flat_map(|thread| whole.share(thread, 4).due_times(1)));
        times.sort();
        assert_eq!(times, Vec::from_iter(whole.due_times(1)));
    }

    #[test]
    fn gaps_of_poisson_arrivals_are_exponential() {
        let gaps = gaps(Arrivals::Poisson, 1);
        assert!((15_900..16_900).contains(&gaps.len()), "{}", gaps.len());
        for length in [0.5_f64, 1.0, 3.0] {
            let longer = gaps.iter().filter(|&&gap| gap > length).count() as f64;
            let share = longer / gaps.len() as f64;
            assert!((share - (-length).exp()).abs() < 0.015, "{length}: {share}");
        }
    }
}
