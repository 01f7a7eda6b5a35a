//! The order of the faults in a run, and the count of those that have had their intended effect.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rand::Rng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;

/// The clients run for a random time before and after each fault. These are the bounds for its maximum.
const SPAN_MIN: Duration = Duration::from_millis(200);
const SPAN_MAX: Duration = Duration::from_secs(20);
/// A run fails if a kind of fault has had no effect in this many attempts.
const ATTEMPTS_MAX: u32 = 10;

/// Whether a fault has had its intended effect. For example, a kill can come too late to interrupt a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Intended,
    Missed,
}

struct Tally<F> {
    fault: F,
    attempts: u32,
    intended: u32,
}

/// Injects faults in rounds. Each round has every kind of fault once, in random order.
pub(super) struct Schedule<F> {
    tallies: Vec<Tally<F>>,
    /// The rest of this round.
    round: Vec<F>,
    start: Instant,
    duration: Duration,
}

impl<F: Copy + PartialEq + fmt::Debug> Schedule<F> {
    pub(super) fn new(faults: &[F], duration: Duration) -> Self {
        let tally = |&fault| Tally {
            fault,
            attempts: 0,
            intended: 0,
        };
        Self {
            tallies: faults.iter().map(tally).collect(),
            round: Vec::new(),
            start: Instant::now(),
            duration,
        }
    }

    pub(super) fn is_time_up(&self) -> bool {
        self.start.elapsed() >= self.duration
    }

    /// The next fault. Once the time is up, only the faults that have not had their effect yet are left.
    pub(super) fn next(&mut self, rng: &mut SmallRng) -> Option<F> {
        if self.is_time_up() {
            let missing = self.tallies.iter().find(|tally| tally.intended == 0);
            return missing.map(|tally| tally.fault);
        }

        if self.round.is_empty() {
            self.round = self.tallies.iter().map(|tally| tally.fault).collect();
            self.round.shuffle(rng);
        }
        self.round.pop()
    }

    pub(super) fn record(&mut self, fault: F, effect: Effect) -> Result<()> {
        let tally = self.tallies.iter_mut().find(|tally| tally.fault == fault);
        let tally = tally.expect("the fault is from this schedule");
        tally.attempts += 1;
        tally.intended += u32::from(effect == Effect::Intended);

        let is_hopeless = tally.intended == 0 && tally.attempts >= ATTEMPTS_MAX;
        ensure!(!is_hopeless, "{fault:?} never has its effect: {self}");
        Ok(())
    }

    /// The number of faults so far.
    pub(super) fn attempts(&self) -> u32 {
        self.tallies.iter().map(|tally| tally.attempts).sum()
    }

    /// A random time for the clients to run. It is longer in a long run.
    pub(super) fn span(&self, rng: &mut SmallRng) -> Duration {
        let longest = (self.duration / 50).clamp(SPAN_MIN, SPAN_MAX);
        longest.mul_f64(rng.random())
    }
}

impl<F: fmt::Debug> fmt::Display for Schedule<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.start.elapsed().as_secs();
        write!(f, "{seconds} s; faults with the intended effect:")?;
        for tally in &self.tallies {
            let (intended, attempts) = (tally.intended, tally.attempts);
            write!(f, " {:?} {intended}/{attempts}", tally.fault)?;
        }
        Ok(())
    }
}
