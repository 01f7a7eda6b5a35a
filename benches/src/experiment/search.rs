//! The parameter `latency-limit`: searches for the highest rate at which a percentile of the latency stays within a limit.

use std::time::Duration;

use anyhow::{Context as _, Result};

use super::metrics::{self, is_generator_bound};
use super::parameters::{ARRIVALS, PIPELINE, RATE, SECONDS, load};
use super::{Experiment, Measurement, WARM_UP, open_loop};
use crate::load::{Pace, Schedule};
use crate::parameters::{Millis, Parameter};
use crate::record::row::GENERATOR_BOUND;
use crate::record::{Metric, Row, Unit};
use crate::round::Trial;

pub(crate) const LIMIT: Parameter<Option<Millis>> = Parameter::new(
    "latency-limit",
    "",
    "search for the highest rate at which the latency stays within so many ms",
)
.within(0.001, 1e5)
.only_without(RATE);
pub(crate) const PERCENTILE: Parameter<Option<f64>> = Parameter::new(
    "percentile",
    "",
    "the percentile that must keep that limit; by default 99",
)
.within(1.0, 99.999)
.only_beside(LIMIT);

const HIGHEST: Metric =
    Metric::higher_is_better("highest rate within the limit", Unit::KiloOpsPerSecond);
const LATENCY: Metric = Metric::detail("percentile at that rate", Unit::Micros);
const TRIED: Metric = Metric::detail("rates tried", Unit::Number);

/// The search ends when a rate has failed that is at most so many times the highest good one.
const PRECISION: f64 = 1.05;

/// The highest rate that has kept the limit, and the lowest that has not.
#[derive(Clone, Copy, Debug, Default)]
struct Bounds {
    good: Option<f64>,
    bad: Option<f64>,
}

impl Bounds {
    /// The rate to try next, which is not below `least`. It doubles or halves until there are two bounds.
    fn next(self, first: f64, least: f64) -> Option<f64> {
        match (self.good, self.bad) {
            (None, None) => Some(first.max(least)),
            (Some(good), None) => Some(2.0 * good),
            (None, Some(bad)) => (bad > least).then(|| least.max(bad / 2.0)),
            (Some(good), Some(bad)) => (bad > PRECISION * good).then(|| (good * bad).sqrt()),
        }
    }
}

/// Begins with the throughput of a closed loop. Each rate starts from the declared data.
pub(super) fn measure(
    trial: Trial<'_>,
    slot: &mut Option<Experiment>,
    limit: Duration,
    row: &mut Row,
) -> Result<()> {
    let Some(experiment) = slot else {
        return Ok(());
    };
    let shares_core = experiment.shares_core(trial);
    let peak = experiment
        .watched(|experiment| experiment.probe(trial, None))?
        .recorder;
    metrics::put_errors(row, &peak.counts);
    if row.invalid.is_some() {
        return Ok(());
    }

    // At a lower rate, too few samples would lie beyond the percentile.
    let percent = trial.get(PERCENTILE).unwrap_or(99.0);
    let requests =
        open_loop::SAMPLES_BEYOND * 100.0 / (100.0 - percent) * trial.get(PIPELINE) as f64;
    let least = requests / trial.get(SECONDS).as_secs_f64();

    let (mut bounds, mut best, mut tried) = (Bounds::default(), None, 0.0);
    let (mut repeats, mut is_generator_at_fault) = (0, false);
    while let Some(rate) = bounds.next(peak.per_second(), least) {
        *slot = Experiment::reusing(trial, load(trial)?, slot.take())?;
        let experiment = slot
            .as_mut()
            .context("the server no longer suits the load")?;
        let measurement = experiment.watched(|experiment| experiment.probe(trial, Some(rate)))?;
        let recorder = &measurement.recorder;
        metrics::put_errors(row, &recorder.counts);
        tried += 1.0;

        let has_stalled = open_loop::has_stalled(trial, &measurement);
        let is_kept = recorder.latencies().micros_at(percent) <= 1e6 * limit.as_secs_f64();
        if is_kept && recorder.requests > 0 && !recorder.is_overloaded() {
            (bounds.good, best, repeats) = (Some(rate), Some(measurement), 0);
        } else if has_stalled && !shares_core && repeats < open_loop::REPEATS {
            repeats += 1;
        } else {
            is_generator_at_fault = has_stalled || is_generator_bound(trial, &measurement);
            (bounds.bad, repeats) = (Some(rate), 0);
        }
    }

    row.put(HIGHEST, bounds.good.unwrap_or(0.0) / 1e3);
    row.put(TRIED, tried);
    match best {
        Some(Measurement {
            recorder, counters, ..
        }) => {
            row.put(LATENCY, recorder.latencies().micros_at(percent));
            row.keep_histograms(&recorder);
            counters.put_backends(row, recorder.served());
        }
        None => row.note(format!(
            "no rate from {least:.0} per second on kept the limit; more seconds allow lower rates"
        )),
    }
    if is_generator_at_fault {
        row.note(GENERATOR_BOUND);
    }
    Ok(())
}

impl Experiment {
    /// Runs an open loop at this `rate`, or else a closed one.
    fn probe(&self, trial: Trial<'_>, rate: Option<f64>) -> Result<Measurement> {
        let mut clients = self.connect_sharing(self.shares_core(trial))?;
        if let Some(rate) = rate {
            clients.pace = Pace::Rate(Schedule::new(
                rate,
                trial.get(ARRIVALS),
                trial.get(SECONDS),
                trial.seed,
            ));
        }
        clients.warm_up(WARM_UP)?;
        self.observe(|| clients.run())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_ends_just_below_the_capacity_wherever_it_begins() {
        for capacity in [999.0, 1_000.0, 1_234.0, 50_000.0, 3e6] {
            for first in [10.0, 40_000.0, 1e6] {
                let (mut bounds, mut steps) = (Bounds::default(), 0);
                while let Some(rate) = bounds.next(first, 1_000.0) {
                    *(if rate <= capacity {
                        &mut bounds.good
                    } else {
                        &mut bounds.bad
                    }) = Some(rate);
                    steps += 1;
                }
                let is_right = match bounds.good {
                    Some(good) => good <= capacity && capacity < PRECISION * good,
                    None => capacity < 1_000.0,
                };
                assert!(
                    is_right && steps <= 17,
                    "{capacity} from {first}: {bounds:?} in {steps}"
                );
            }
        }
    }
}
