//! The order of the faults in a round, and the count of those that have had their intended effect.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;

use super::round::Round;

/// The clients run for a random time before and during each fault. These are the bounds for its maximum.
const SPAN_MIN: Duration = Duration::from_millis(200);
const SPAN_MAX: Duration = Duration::from_secs(20);
const LONG_ROUND: Duration = Duration::from_secs(300);
/// A round fails if a kind of fault has had no effect in this many attempts.
const ATTEMPTS_MAX: u32 = 10;

/// When a round ends.
#[derive(Clone, Copy)]
pub(super) enum Length {
    /// Once this many kinds of faults have had their effect, besides those for which the topology exists.
    Faults(usize),
    /// After `share`, which includes the fill. In the `overtime`, it injects only faults that have had no effect yet.
    Timed { share: Duration, overtime: Duration },
}

/// The names of the faults that the user has selected or left out.
#[derive(Clone, Default)]
pub(super) struct FaultPins {
    selected: Vec<String>,
    skipped: Vec<String>,
}

fn names_in(list: &str, known: &[String]) -> Result<Vec<String>> {
    let names = Vec::from_iter(list.split(',').map(str::to_owned));
    let are_known = names.iter().all(|name| known.contains(name));
    ensure!(are_known, "the faults are {}", known.join(", "));
    Ok(names)
}

impl FaultPins {
    pub(super) fn select(&mut self, list: &str, known: &[String]) -> Result<()> {
        self.selected.extend(names_in(list, known)?);
        Ok(())
    }

    pub(super) fn skip(&mut self, list: &str, known: &[String]) -> Result<()> {
        self.skipped.extend(names_in(list, known)?);
        Ok(())
    }

    fn allow(&self, fault: &impl fmt::Debug) -> bool {
        let name = format!("{fault:?}");
        let is_selected = self.selected.is_empty() || self.selected.contains(&name);
        is_selected && !self.skipped.contains(&name)
    }
}

/// The pins, each after a space.
impl fmt::Display for FaultPins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (pin, names) in [("faults", &self.selected), ("skip", &self.skipped)] {
            if !names.is_empty() {
                write!(f, " {pin}={}", names.join(","))?;
            }
        }
        Ok(())
    }
}

/// Which faults a round may inject, and for how long.
pub(super) struct Extent {
    start: Instant,
    length: Length,
    pins: FaultPins,
}

impl Extent {
    pub(super) fn starting_now(length: Length, pins: FaultPins) -> Self {
        Self {
            start: Instant::now(),
            length,
            pins,
        }
    }

    pub(super) fn is_timed(&self) -> bool {
        matches!(self.length, Length::Timed { .. })
    }

    /// Whether the round has the time to fill and compare collections that exceed the memory.
    pub(super) fn is_long(&self) -> bool {
        matches!(self.length, Length::Timed { share, .. } if share >= LONG_ROUND)
    }

    pub(super) fn seconds_so_far(&self) -> u64 {
        self.start.elapsed().as_secs()
    }

    /// A random time for the clients to run. It is longer in a long round.
    pub(super) fn span(&self, rng: &mut SmallRng) -> Duration {
        let longest = match self.length {
            Length::Faults(_) => SPAN_MIN,
            Length::Timed { share, .. } => (share / 50).clamp(SPAN_MIN, SPAN_MAX),
        };
        longest.mul_f64(rng.random())
    }
}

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

/// Injects faults in cycles. Each cycle has every kind of fault once.
pub(super) struct Schedule<'a, F> {
    round: &'a Round,
    /// In the order of the first cycle.
    tallies: Vec<Tally<F>>,
    /// The rest of this cycle, with the next fault at the end.
    cycle: Vec<F>,
}

impl<'a, F: Copy + PartialEq + fmt::Debug> Schedule<'a, F> {
    /// The `essential` faults are those for which the topology exists. They come first, so that even a short round has them.
    pub(super) fn new(round: &'a Round, essential: &[F], others: &[F], rng: &mut SmallRng) -> Self {
        let allowed = |faults: &[F]| {
            let is_allowed = |fault: &F| round.extent.pins.allow(fault);
            Vec::from_iter(faults.iter().copied().filter(is_allowed))
        };
        let mut others = allowed(others);
        others.shuffle(rng);
        if let Length::Faults(count) = round.extent.length {
            others.truncate(count);
        }

        let faults = [allowed(essential), others].concat();
        let tally = |&fault| Tally {
            fault,
            attempts: 0,
            intended: 0,
        };
        Self {
            round,
            tallies: faults.iter().map(tally).collect(),
            cycle: faults.into_iter().rev().collect(),
        }
    }

    /// The next fault. Even a round that has spent its time on the fill gets one.
    pub(super) fn next(&mut self, rng: &mut SmallRng) -> Option<F> {
        // Those with the fewest attempts come first, so that one that keeps missing does not use up the overtime.
        let missing = self.tallies.iter().filter(|tally| tally.intended == 0);
        let missing = missing.min_by_key(|tally| tally.attempts);
        let missing = missing.map(|tally| tally.fault);

        let Length::Timed { share, overtime } = self.round.extent.length else {
            return missing;
        };
        let elapsed = self.round.extent.start.elapsed();
        if elapsed >= share + overtime && self.attempts() > 0 {
            return None;
        }
        if elapsed >= share {
            return missing;
        }

        if self.cycle.is_empty() {
            self.cycle = self.tallies.iter().map(|tally| tally.fault).collect();
            self.cycle.shuffle(rng);
        }
        self.cycle.pop()
    }

    /// Reports and counts the outcome of a fault. Returns its error, if it has one.
    pub(super) fn record(&mut self, fault: F, outcome: Result<Effect>) -> Result<()> {
        let name = format!("fault {}, {fault:?}", self.attempts() + 1);
        let effect = outcome.context(name.clone())?;
        let seconds = self.round.extent.seconds_so_far();
        (self.round).report(&format!("{name}: {effect:?}, at {seconds} s"))?;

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
}

impl<F: fmt::Debug> fmt::Display for Schedule<'_, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.round.extent.seconds_so_far();
        write!(f, "{seconds} s; faults with the intended effect:")?;
        for tally in &self.tallies {
            let (intended, attempts) = (tally.intended, tally.attempts);
            write!(f, " {:?} {intended}/{attempts}", tally.fault)?;
        }
        Ok(())
    }
}
