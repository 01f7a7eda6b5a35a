//! The latencies of an open loop, and the checks that they are the server's and not the generator's.

use super::Measurement;
use super::metrics::{P99, is_generator_bound};
use crate::measure::{Latencies, Recorder};
use crate::record::row::MAX_LATENCY;
use crate::record::{Metric, Row, Unit};
use crate::round::Trial;

pub(super) const REPEATED: Metric = Metric::total("repeated", Unit::Number);
const SEND_LAG_P99: Metric = Metric::detail("send lag p99", Unit::Micros);
const GENERATOR_BUSY: Metric = Metric::detail("generator busy", Unit::Percent);

/// The reported percentiles. If the generator spoils one of the first [`ESSENTIAL`], the row is invalid.
const PERCENTILES: [f64; 5] = [50.0, 90.0, 99.0, 99.9, 99.99];
const ESSENTIAL: usize = 3;
/// Those of each command of a mix.
const OF_COMMANDS: [f64; 2] = [50.0, 99.0];
/// A percentile needs this many samples beyond it.
pub(super) const SAMPLES_BEYOND: f64 = 10.0;
/// The generator spoils a percentile if the same percentile of its own lag is more than this share of it.
const MAX_LAG_SHARE: f64 = 0.5;
/// A run is invalid if the generator had no core for more than this share of the time.
const MAX_PREEMPTED: f64 = 0.02;
/// How often a measurement is repeated at most, while the generator stalls.
pub(super) const REPEATS: u32 = 2;

/// Whether an open loop was held up by chance, so that it is worth another attempt.
pub(super) fn has_stalled(trial: Trial<'_>, measurement: &Measurement) -> bool {
    !is_generator_bound(trial, measurement) && fault_of_generator(measurement).is_some()
}

/// Adds the latencies to the row, and marks it as invalid if the generator has failed. If that `shares_core` with a part of the
/// deployment, it cannot help being late, and the row gets a note instead.
pub(super) fn put(trial: Trial<'_>, row: &mut Row, measurement: &Measurement, shares_core: bool) {
    let recorder = &measurement.recorder;
    put_latencies(row, recorder);

    let fault = fault_of_generator(measurement);
    if shares_core {
        if fault.is_some() {
            row.note("servers or proxies share the core of the load generator, whose send lag is part of the latencies");
        }
    } else if is_generator_bound(trial, measurement) {
        row.invalidate("the load generator was saturated");
    } else if let Some(fault) = fault {
        row.invalidate(fault);
    } else if let Some(percent) = spoiled(recorder, &PERCENTILES[ESSENTIAL..]) {
        row.note(format!("p{percent} was mostly send lag in some round"));
    }
}

fn put_latencies(row: &mut Row, recorder: &Recorder) {
    let all = recorder.latencies();
    let mut put = |name: &str, latencies: &Latencies, percentiles: &[f64]| {
        let supported = supported(recorder, latencies, percentiles);
        for percent in percentiles {
            let metric = P99.named(format!("p{percent} {name}"));
            if supported.contains(percent) {
                row.put(metric, latencies.micros_at(*percent));
            } else {
                row.withhold(&metric);
            }
        }
    };
    put("latency", &all, &PERCENTILES);
    if recorder.commands().count() > 1 {
        for (command, latencies) in recorder.commands() {
            put(&format!("latency of {command}"), latencies, &OF_COMMANDS);
        }
    }

    let lag = recorder
        .offer
        .as_ref()
        .map(|offer| offer.lags.micros_at(99.0));
    row.put(MAX_LATENCY, all.percentiles().max / 1e3);
    row.put(SEND_LAG_P99, lag);
    row.put(GENERATOR_BUSY, 100.0 * recorder.busy_share());
    if recorder.unanswered() > 0 {
        row.note("unanswered requests count with their wait so far: latencies are lower bounds");
    }
}

/// Those of `percentiles` for which `latencies` have enough samples. The requests of a pipeline are one sample, since they wait
/// together.
fn supported(recorder: &Recorder, latencies: &Latencies, percentiles: &[f64]) -> Vec<f64> {
    let batches = recorder
        .offer
        .as_ref()
        .map_or(0, |offer| offer.lags.count());
    let samples = batches.min(latencies.count()) as f64;
    let has_enough =
        |percent: &f64| (samples * (100.0 - percent) / 100.0).round() >= SAMPLES_BEYOND;
    percentiles.iter().copied().filter(has_enough).collect()
}

/// The first of `percentiles` that shows the lag of the generator more than the latency of the server.
fn spoiled(recorder: &Recorder, percentiles: &[f64]) -> Option<f64> {
    let (lags, all) = (&recorder.offer.as_ref()?.lags, recorder.latencies());
    supported(recorder, &all, percentiles)
        .into_iter()
        .find(|&percent| lags.micros_at(percent) > MAX_LAG_SHARE * all.micros_at(percent))
}

/// Why an open loop says more about the generator than about the server, if it does.
fn fault_of_generator(measurement: &Measurement) -> Option<&'static str> {
    let recorder = &measurement.recorder;
    let is_preempted = recorder.preempted.as_secs_f64() > MAX_PREEMPTED * recorder.seconds();
    if recorder.offer.is_some() && is_preempted {
        return Some("other threads took the core of the load generator");
    }
    spoiled(recorder, &PERCENTILES[..ESSENTIAL])
        .map(|_| "the load generator did not keep its schedule")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::measure::Offer;
    use crate::record::row::row;

    /// A second with these numbers of GETs and SETs. They took 100 and 900 us, of which the generator has caused `lag_us`.
    fn run(gets: u64, sets: u64, lag_us: u64) -> Measurement {
        let mut offer = Offer {
            length: Duration::from_secs(1),
            requests: gets + sets,
            ..Offer::default()
        };
        offer
            .lags
            .record(Duration::from_micros(lag_us), gets + sets);

        let mut recorder = Recorder::of(["get", "set"]);
        recorder.record(0, Duration::from_micros(100), gets);
        recorder.record(1, Duration::from_micros(900), sets);
        (recorder.requests, recorder.offer) = (gets + sets, Some(offer));
        Measurement {
            recorder,
            ..Measurement::default()
        }
    }

    #[test]
    fn percentile_needs_ten_samples_beyond_it() {
        for (requests, count) in [(10, 0), (900, 2), (1_000, 3), (90_000, 4), (100_000, 5)] {
            let recorder = run(requests, 0, 1).recorder;
            let supported = supported(&recorder, &recorder.latencies(), &PERCENTILES);
            assert_eq!(supported, PERCENTILES[..count], "{requests}");
        }
    }

    #[test]
    fn each_command_of_a_mix_has_the_percentiles_that_its_samples_support() {
        let mut row = row("rate=1", "a", "", &[]);
        put_latencies(&mut row, &run(1_000, 100, 1).recorder);
        let names = [
            "p99 latency",
            "p99.9 latency",
            "p99 latency of get",
            "p50 latency of set",
            "p99 latency of set",
        ];
        assert_eq!(
            names.map(|name| row.get(P99.named(name)).map(f64::floor)),
            [Some(900.0), None, Some(100.0), Some(900.0), None]
        );
    }

    #[test]
    fn percentile_that_one_round_cannot_support_is_shown_for_none() {
        let mut all = row("rate=1", "a", "", &[]);
        for gets in [1_000, 900, 1_000] {
            let mut round = row("rate=1", "a", "", &[]);
            put_latencies(&mut round, &run(gets, 0, 1).recorder);
            all.add_rounds(round);
        }
        let is_shown =
            ["p90 latency", "p99 latency"].map(|name| all.get(P99.named(name)).is_some());
        assert_eq!(is_shown, [true, false]);
    }

    #[test]
    fn late_or_preempted_generator_is_at_fault() {
        assert_eq!(fault_of_generator(&run(1_000, 0, 10)), None);
        assert!(fault_of_generator(&run(1_000, 0, 60)).is_some());

        let mut preempted = run(1_000, 0, 10);
        preempted.recorder.preempted = Duration::from_millis(100);
        assert!(fault_of_generator(&preempted).is_some());
        preempted.recorder.offer = None;
        assert_eq!(fault_of_generator(&preempted), None);
    }
}
