//! Latency against offered load, in an open loop and without coordinated omission.
//!
//! The first round probes the peak throughput of each system, and derives one ladder of rates for each workload. All
//! systems and all rounds then get these rates. Servers and their data are prepared as for `requests`.

use anyhow::{Result, ensure};

use super::common::{self, BYTES_OR_RANGE, CLIENTS, CORES, KEYS, PIPELINE, SECONDS, WORKLOAD};
use super::replay::{self, Plan, Replay};
use super::requests::{CPU, DISTRIBUTION, Filled, PRELOAD, prepare};
use crate::load::{Arrivals, Limit, OpenOutcome, Schedule, WARM_UP, workload};
use crate::measure::Usage;
use crate::parameters::{Parameter, Scenario, parameters};
use crate::record::row::SATURATED_ROUNDS;
use crate::record::{Metric, Row, Unit};
use crate::report::print_text;
use crate::round::{Benchmark, Round, Trial};
use crate::server::{NULL, RDB};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "latency",
    title: "Latency against offered load",
    text: "Open loop: requests arrive at the offered rate, however late the replies are. Latency counts from the time at \
        which a request is due, so there is no coordinated omission. Where a server is saturated, its queue grows \
        without end, and the latency depends on the length of the measurement. A percentile is left out unless ten \
        samples lie beyond it.",
    params: parameters![
        WORKLOAD,
        RATE,
        ARRIVALS,
        SPEED,
        CLIENTS,
        PIPELINE,
        BYTES_OR_RANGE,
        KEYS,
        DISTRIBUTION,
        PRELOAD,
        RDB,
        SECONDS,
        NULL,
        // The generator polls without a pause, so it cannot share a core with the server.
        CORES.one_of(|| vec!["separate", "free"]),
    ],
    rounds: 5,
    measure: round,
    need: common::need_of_workloads,
    ..Benchmark::DEFAULT
};

const ARRIVALS: Parameter<&str> = Parameter::new("arrivals", "poisson", "the arrival process")
    .one_of(|| vec!["poisson", "uniform"]);
const SPEED: Parameter<f64> = Parameter::new(
    "speed",
    "1",
    "for a recording: how many times faster than recorded it is replayed",
)
.within(0.001, 1e6);

const REPEATED: Metric = Metric::total("repeated", Unit::Number);
const OFFERED: Metric = Metric::detail("offered", Unit::KiloOpsPerSecond);
const ACHIEVED: Metric = Metric::detail("achieved", Unit::KiloOpsPerSecond);
const MAX_LATENCY: Metric = Metric::highest("max", Unit::Millis);
const SEND_LAG_P99: Metric = Metric::detail("send lag p99", Unit::Micros);
const GENERATOR_BUSY: Metric = Metric::detail("generator busy", Unit::Percent);
const UNANSWERED: Metric = Metric::total("unanswered", Unit::Number);

const RATE: Parameter<Option<u32>> = Parameter::new(
    "rate",
    "",
    "offered load in requests per second; by default a ladder up to saturation",
)
.within(1.0, 1e8);

/// The default rates, as shares of the highest peak throughput of all systems. An open loop can exceed that of a closed one.
const LADDER: [f64; 9] = [0.1, 0.25, 0.4, 0.55, 0.7, 0.85, 1.0, 1.2, 1.5];
/// More rates for a system that would sustain too few of the ladder, as shares of its own peak.
const LOW_RUNGS: [f64; 3] = [0.25, 0.5, 0.8];
/// The length of the closed loop that finds the peak throughput.
const PROBE: Limit = Limit::Time(WARM_UP.saturating_mul(3));

/// The reported percentiles. If the generator spoils one of the first [`ESSENTIAL`], the row is invalid.
const PERCENTILES: [f64; 5] = [50.0, 90.0, 99.0, 99.9, 99.99];
const ESSENTIAL: usize = 3;
/// A percentile needs this many samples beyond it.
const SAMPLES_BEYOND: f64 = 10.0;
/// The generator spoils a percentile if the same percentile of its own lag is more than this share of it.
const MAX_LAG_SHARE: f64 = 0.5;
/// A run is invalid if the generator had no core for more than this share of the time.
const MAX_PREEMPTED: f64 = 0.02;
/// How often a measurement is made at most, while the generator spoils it.
const ATTEMPTS: u32 = 3;

/// Measures each server at each rate of the plan. A run that the generator spoils is repeated.
fn round(round: &mut Round) -> Result<()> {
    if round.plan.is_none() {
        round.plan = Some(plan(round)?);
    }

    round.measure_prepared(&mut prepare, &mut |trial, filled, row| {
        if !filled.is_measurable(trial) {
            return Ok(());
        }

        let mut attempts = 1;
        let (mut run, mut usage) = measure(trial, filled, row)?;
        // A stall of the generator says nothing about the server. A recording needs a new server for each replay.
        while attempts < ATTEMPTS
            && filled.workload.recording().is_none()
            && !is_generator_bound(trial, &run, usage)
            && fault_of_generator(&run).is_some()
        {
            attempts += 1;
            filled.fill(trial)?;
            (run, usage) = measure(trial, filled, row)?;
        }

        if is_generator_bound(trial, &run, usage) {
            row.invalidate("the load generator was saturated");
        }
        put_run(row, &run, usage);
        row.put(REPEATED, (attempts > 1).then(|| f64::from(attempts - 1)));
        common::put_misses(row, &filled.workload, &run.outcome.counts);
        common::put_replies(row, &run.outcome.counts);
        Ok(())
    })
}

/// The scenarios of all rounds. Those that have no rate yet get a ladder of rates.
fn plan(round: &mut Round) -> Result<Vec<Scenario>> {
    let scenarios = workload::fitted(round.scenarios());
    let lacks_rate = |scenario: &Scenario| !scenario.has(RATE) && !scenario.has(SPEED);
    round.plan = Some(
        scenarios
            .iter()
            .filter(|scenario| lacks_rate(scenario))
            .cloned()
            .collect(),
    );

    // A short closed loop finds each server's peak throughput, from which the rates are derived.
    let mut peaks = Vec::new();
    round.measure_prepared(&mut prepare, &mut |trial, filled, _| {
        if filled.is_measurable(trial) {
            let clients = trial.get(CLIENTS);
            let outcome = filled.server.watched(|server| {
                common::warm_generator(trial, server, &filled.workload, clients)?.run_until(PROBE)
            })?;
            peaks.push((trial.scenario.clone(), outcome.per_second()));
        }
        Ok(())
    })?;

    let mut plan = Vec::new();
    for scenario in scenarios {
        if !lacks_rate(&scenario) {
            plan.push(scenario);
            continue;
        }
        let own_peaks = peaks.iter().filter(|peak| peak.0 == scenario);
        for rate in ladder(&Vec::from_iter(own_peaks.map(|peak| peak.1)))? {
            let mut rung = scenario.clone();
            rung.0.insert(1, (RATE.name.to_owned(), rate));
            plan.push(rung);
        }
    }
    Ok(plan)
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

/// Runs the open loop. Returns its result, and what the server has used for it.
fn measure(trial: Trial<'_>, filled: &mut Filled, row: &mut Row) -> Result<(OpenOutcome, Usage)> {
    let scenario = trial.scenario;
    let workload = &filled.workload;
    let (run, usage) = filled.server.watched(|server| {
        if let Some(recording) = workload.recording() {
            let speed = scenario.get(SPEED);
            let mut replay = Replay::prepare(recording, server, Plan::open_loop(recording, speed))?;
            let length = recording.length.div_f64(speed);
            let seconds = length.as_secs_f64();
            print_text(&format!(
                "replaying on {}: {seconds:.0} s",
                trial.system.name
            ));
            let run = || {
                let mut replayed = replay.run()?;
                replay::judge_and_take_error(&replay, &mut replayed, row)?;
                Ok(replayed.into_open(length))
            };
            return server.usage_during(|| OpenOutcome::of(run));
        }

        let schedule = Schedule {
            rate: f64::from(scenario.get(RATE).unwrap_or_default()),
            arrivals: match scenario.get(ARRIVALS) {
                "uniform" => Arrivals::Uniform,
                _ => Arrivals::Poisson,
            },
            length: scenario.get(SECONDS),
            seed: trial.seed,
        };
        let clients = scenario.get(CLIENTS);
        let mut generator = common::generator(trial, server, workload, clients)?;
        generator.run_open(Schedule {
            length: WARM_UP,
            ..schedule
        })?;
        server.usage_during(|| OpenOutcome::of(|| generator.run_open(schedule)))
    })?;

    ensure!(
        run.outcome.requests > 0,
        "no request was sent in time: raise rate or seconds"
    );
    Ok((run, usage))
}

/// Those of `percentiles` that have enough samples. The requests of a pipeline are one sample, since they wait together.
fn supported(run: &OpenOutcome, percentiles: &[f64]) -> Vec<f64> {
    let samples = run.lags.count() as f64;
    let has_enough =
        |percent: &f64| (samples * (100.0 - percent) / 100.0).round() >= SAMPLES_BEYOND;
    percentiles.iter().copied().filter(has_enough).collect()
}

/// The first of `percentiles` that shows the lag of the generator more than the latency of the server.
fn spoiled(run: &OpenOutcome, percentiles: &[f64]) -> Option<f64> {
    supported(run, percentiles).into_iter().find(|&percent| {
        run.lags.micros_at(percent) > MAX_LAG_SHARE * run.outcome.latencies.micros_at(percent)
    })
}

/// Why the run says more about the generator than about the server, if it does.
fn fault_of_generator(run: &OpenOutcome) -> Option<&'static str> {
    if run.preempted.as_secs_f64() > MAX_PREEMPTED * run.seconds() {
        return Some("other threads took the core of the load generator");
    }
    spoiled(run, &PERCENTILES[..ESSENTIAL]).map(|_| "the load generator did not keep its schedule")
}

fn is_generator_bound(trial: Trial<'_>, run: &OpenOutcome, usage: Usage) -> bool {
    common::is_generator_bound(trial, run.busy.as_secs_f64(), usage, run.seconds())
}

/// Adds the results of an open-loop run to the row, or marks it invalid if the generator failed.
fn put_run(row: &mut Row, run: &OpenOutcome, usage: Usage) {
    let latencies = &run.outcome.latencies;
    for percent in supported(run, &PERCENTILES) {
        let metric = Metric::lower_is_better(format!("p{percent} latency"), Unit::Micros);
        row.put(metric.logarithmic(), latencies.micros_at(percent));
    }
    row.put(CPU, 1e6 * usage.cpu / run.outcome.requests as f64);

    row.put(OFFERED, run.offered() / 1e3);
    row.put(ACHIEVED, run.achieved() / 1e3);
    row.put(MAX_LATENCY, latencies.percentiles().max / 1e3);
    row.put(SEND_LAG_P99, run.lags.micros_at(99.0));
    let busy = run.busy.as_secs_f64() / run.seconds();
    row.put(GENERATOR_BUSY, 100.0 * busy);
    row.put(SATURATED_ROUNDS, run.is_saturated().then_some(1.0));

    if run.unanswered > 0 {
        row.put(UNANSWERED, run.unanswered as f64);
        row.note("unanswered requests count with their wait so far: latencies are lower bounds");
    }
    if let Some(fault) = fault_of_generator(run) {
        row.invalidate(fault);
    } else if let Some(percent) = spoiled(run, &PERCENTILES[ESSENTIAL..]) {
        row.note(format!("p{percent} was mostly send lag in some round"));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::record::row::row;

    /// A second in which this many requests took 100 us each, of which the generator has caused `lag_us`.
    fn run(requests: u64, lag_us: u64) -> OpenOutcome {
        let mut run = OpenOutcome {
            length: Duration::from_secs(1),
            ..OpenOutcome::default()
        };
        run.outcome.requests = requests;
        let latency = Duration::from_micros(100);
        run.outcome.latencies.record(latency, requests);
        run.lags.record(Duration::from_micros(lag_us), requests);
        run
    }

    fn row_of(run: &OpenOutcome) -> Row {
        let mut row = row("rate=1", "a", "", &[]);
        put_run(&mut row, run, Usage::default());
        row
    }

    #[test]
    fn ladder_passes_the_highest_peak_and_has_rungs_for_a_slow_system() {
        let rates = |peaks: &[f64]| ladder(peaks).unwrap().join(" ");
        let alone = "12k 31k 49k 68k 86k 100k 120k 150k 190k";
        assert_eq!(rates(&[123_456.0, 70_000.0]), alone);
        assert_eq!(rates(&[400.0, 123_456.0]), format!("100 200 320 {alone}"));
        assert_eq!(rates(&[2.0]), "1 2 3");
        assert_eq!(rates(&[]), "");
    }

    #[test]
    fn percentile_needs_ten_samples_beyond_it() {
        for (requests, count) in [(10, 0), (900, 2), (1_000, 3), (90_000, 4), (100_000, 5)] {
            let supported = supported(&run(requests, 1), &PERCENTILES);
            assert_eq!(supported, PERCENTILES[..count], "{requests}");
        }
        let row = row_of(&run(1_000, 1));
        assert!(row.value_labeled("p99 latency, us").is_some());
        assert!(row.value_labeled("p99.9 latency, us").is_none());
    }

    #[test]
    fn late_or_preempted_generator_makes_the_row_invalid() {
        assert!(row_of(&run(1_000, 10)).invalid.is_none());
        assert!(row_of(&run(1_000, 60)).invalid.is_some());
        let mut preempted = run(1_000, 10);
        preempted.preempted = preempted.length / 10;
        assert!(row_of(&preempted).invalid.is_some());
    }

    #[test]
    fn unanswered_requests_are_offered_and_mark_the_row() {
        let mut run = run(1_000, 1);
        assert_eq!(row_of(&run).get(SATURATED_ROUNDS), None);
        run.unanswered = 500;
        let row = row_of(&run);
        let labels = ["offered k ops/s", "achieved k ops/s", "unanswered"];
        let values = labels.map(|label| row.value_labeled(label));
        assert_eq!(values, [Some(1.5), Some(1.0), Some(500.0)]);
        assert_eq!(row.get(SATURATED_ROUNDS), Some(1.0));
    }
}
