//! Runs a test with many seeds.

use crate::simulation::Simulation;
use std::any::Any;
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::{env, fmt};

/// The environment variable that selects one seed.
const SEED: &str = "DOVETAIL_SEED";
/// The environment variable that adds the logs of the servers to the timeline of a failure.
const VERBOSE: &str = "DOVETAIL_VERBOSE";

const DOES_NOT_REPEAT: &str = "This failure does not repeat: a second run with the same seed went differently. Look for \
    the order of a HashMap, the real clock, random numbers that do not come from the seed, threads, and state that outlives a run.";

/// A test that has failed. `Debug` and `Display` both show the timeline, the reason and how to repeat the run, so a test can
/// return it or unwrap it.
#[derive(Clone)]
pub struct Failure {
    seed: Option<u64>,
    report: String,
}

impl Failure {
    /// The seed of the run. `None` if there was no run, because there were no seeds or `DOVETAIL_SEED` is not a number.
    #[must_use]
    pub const fn seed(&self) -> Option<u64> {
        self.seed
    }

    fn without_run(report: String) -> Self {
        Self { seed: None, report }
    }

    fn of(simulation: &Simulation, reason: &str, repeats: bool) -> Self {
        let seed = simulation.seed();
        let timeline = match env::var_os(VERBOSE) {
            Some(_) => simulation.verbose_timeline(),
            None => simulation.timeline(),
        };
        let advice = if repeats {
            format!("Repeat it with {SEED}={seed}. Add {VERBOSE}=1 to see the logs of the servers.")
        } else {
            DOES_NOT_REPEAT.to_owned()
        };

        let report = format!(
            "the simulation with seed {seed} has failed\n\n{timeline}\n{reason}\n\n{advice}"
        );
        Self {
            seed: Some(seed),
            report,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.report)
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

impl Error for Failure {}

/// Runs `test` in a new simulation for each seed. If `DOVETAIL_SEED` is set, runs only that seed.
///
/// After a failure, it runs that seed a second time, so that the report can say whether the failure repeats.
///
/// # Errors
/// For the first run that returns an error or panics.
pub fn explore(
    seeds: impl IntoIterator<Item = u64>,
    mut test: impl FnMut(&Simulation) -> Result<(), Box<dyn Error>>,
) -> Result<(), Failure> {
    let mut why_it_fails =
        |simulation: &Simulation| match catch_unwind(AssertUnwindSafe(|| test(simulation))) {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(format!("error: {error}")),
            Err(panic) => Some(format!("panic: {}", message(&*panic))),
        };
    let mut run = |seed| {
        let first = Simulation::new(seed);
        let Some(reason) = why_it_fails(&first) else {
            return Ok(());
        };

        let second = Simulation::new(seed);
        let repeats = why_it_fails(&second).is_some() && second.timeline() == first.timeline();
        Err(Failure::of(&first, &reason, repeats))
    };

    if let Some(text) = env::var_os(SEED) {
        let seed = text.to_str().and_then(|text| text.parse().ok());
        let invalid =
            || Failure::without_run(format!("{SEED} is {}, which is not a seed", text.display()));
        return run(seed.ok_or_else(invalid)?);
    }

    let mut seeds = seeds.into_iter().peekable();
    if seeds.peek().is_none() {
        return Err(Failure::without_run("there are no seeds to run".to_owned()));
    }
    seeds.try_for_each(run)
}

fn message(panic: &dyn Any) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let literal = panic.downcast_ref::<&str>().copied();
    formatted.or(literal).unwrap_or("without a message")
}
