//! Latency against offered load: the experiment in an open loop, without coordinated omission.
//!
//! The first round probes the peak throughput of each system, and derives one ladder of rates for each workload. All
//! systems and all rounds then get these rates, also in a sweep that is resumed.

use std::collections::HashMap;

use anyhow::Result;

use crate::experiment::over_time::OVER_TIME;
use crate::experiment::parameters::{
    ARRIVALS, BYTES_OR_RANGE, CLIENTS, DISTRIBUTION, KEYS, OF_GENERATOR, PIPELINE, RATE, SECONDS,
    SHARED, SPEED, WORKLOAD, fitted, need,
};
use crate::experiment::search::{LIMIT, PERCENTILE};
use crate::experiment::{Experiment, WARM_UP, measure_round, phases};
use crate::load::{Limit, Pace};
use crate::parameters::{Scenario, parameters};
use crate::round::{Benchmark, Round};
use crate::server::ack;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "latency",
    title: "Latency against offered load",
    text: "Open loop: requests arrive at the offered rate, however late the replies are. Latency counts from the time at \
        which a request is due, so there is no coordinated omission. Where a server is saturated, its queue grows \
        without end, and the latency depends on the length of the measurement. A percentile is left out unless ten \
        samples lie beyond it.",
    examples: ["", "rate=10k,50k,100k"],
    params: parameters![
        WORKLOAD,
        RATE.with_help("offered load in requests per second; by default a ladder up to saturation"),
        LIMIT,
        PERCENTILE,
        ARRIVALS,
        SPEED.with_default("1"),
        CLIENTS,
        PIPELINE,
        BYTES_OR_RANGE,
        KEYS,
        DISTRIBUTION,
        SECONDS,
    ],
    shared: &[SHARED, OF_GENERATOR, OVER_TIME],
    rounds: 5,
    measure: round,
    directives: &[ack::MODE, ack::COPIES],
    need,
    ..Benchmark::DEFAULT
};

/// The default rates, as shares of the highest peak throughput of all systems. An open loop can exceed that of a closed one.
const LADDER: [f64; 9] = [0.1, 0.25, 0.4, 0.55, 0.7, 0.85, 1.0, 1.2, 1.5];
/// More rates for a system that would sustain too few of the ladder, as shares of its own peak.
const LOW_RUNGS: [f64; 3] = [0.25, 0.5, 0.8];
/// The closed loop that finds the peak throughput.
const PROBE: Pace = Pace::Closed(Limit::Time(WARM_UP.saturating_mul(3)));

fn round(round: &mut Round) -> Result<()> {
    ack::split_systems(round)?;
    let mut scenarios = fitted(&round.scenarios());
    if scenarios.iter().any(lacks_rate) {
        // Each job would find other rates, so one job measures all rates and all rounds of a scenario.
        round.take_share(&mut scenarios, |scenario| (scenario.to_string(), 1));
        choose_rates(round, &scenarios)?;
    }

    let chosen = &round.notebook.section().chosen;
    let with_rates = |scenario: Scenario| {
        if lacks_rate(&scenario) {
            rungs_of(&scenario, chosen)
        } else {
            vec![scenario]
        }
    };
    round.plan = Some(scenarios.into_iter().flat_map(with_rates).collect());
    measure_round(round)
}

fn lacks_rate(scenario: &Scenario) -> bool {
    !scenario.has(RATE)
        && !scenario.has(SPEED)
        && !scenario.has(LIMIT)
        && !phases::have_rates(scenario)
}

/// Those of the `chosen` scenarios that add a rate to `scenario`.
fn rungs_of(scenario: &Scenario, chosen: &[Scenario]) -> Vec<Scenario> {
    let is_rung = |rung: &&Scenario| rung.only(|param| param != RATE.name) == *scenario;
    chosen.iter().filter(is_rung).cloned().collect()
}

/// Chooses a ladder of rates for each scenario that has none yet.
fn choose_rates(round: &mut Round, scenarios: &[Scenario]) -> Result<()> {
    let chosen = &round.notebook.section().chosen;
    let mut unprobed = scenarios.to_vec();
    unprobed.retain(|scenario| lacks_rate(scenario) && rungs_of(scenario, chosen).is_empty());
    round.plan = Some(unprobed.clone());

    let mut peaks: HashMap<Scenario, Vec<f64>> = HashMap::new();
    round.measure_prepared(&mut Experiment::prepare, &mut |trial, experiment, _| {
        if let Some(experiment) = experiment {
            peaks
                .entry(trial.scenario.clone())
                .or_default()
                .push(experiment.watched(peak)?);
        }
        Ok(())
    })?;

    for scenario in unprobed {
        for rate in ladder(&peaks.remove(&scenario).unwrap_or_default())? {
            let mut rung = scenario.clone();
            rung.0.insert(1, (RATE.name.to_owned(), rate));
            round.notebook.section().chosen.push(rung);
        }
    }
    Ok(())
}

fn peak(experiment: &mut Experiment) -> Result<f64> {
    let mut clients = experiment.connect()?;
    clients.pace = PROBE;
    clients.warm_up(WARM_UP)?;
    Ok(clients.run()?.per_second())
}

/// The rates for systems with these peak throughputs, in rising order and with two significant digits.
fn ladder(peaks: &[f64]) -> Result<Vec<String>> {
    let Some(highest) = peaks.iter().copied().reduce(f64::max) else {
        return Ok(Vec::new());
    };
    let lowest = peaks.iter().copied().fold(highest, f64::min);
    let mut rates = LADDER.map(|share| share * highest).to_vec();
    if lowest < rates[LOW_RUNGS.len() - 1] {
        rates.extend(LOW_RUNGS.map(|share| share * lowest));
    }
    rates.sort_by(f64::total_cmp);
    let rounded = |rate: f64| {
        let unit = 10_f64.powf(rate.log10().floor() - 1.0).max(1.0);
        ((rate / unit).round() * unit).max(1.0).to_string()
    };
    RATE.checked(&Vec::from_iter(rates.into_iter().map(rounded)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ladder_passes_the_highest_peak_and_has_rungs_for_a_slow_system() {
        let rates = |peaks: &[f64]| ladder(peaks).unwrap().join(" ");
        let alone = "12k 31k 49k 68k 86k 100k 120k 150k 190k";
        assert_eq!(rates(&[123_456.0, 70_000.0]), alone);
        assert_eq!(rates(&[400.0, 123_456.0]), format!("100 200 320 {alone}"));
        assert_eq!(rates(&[2.0]), "1 2 3");
        assert_eq!(rates(&[]), "");
    }
}
