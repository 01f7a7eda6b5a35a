//! Estimates the outcome of a full trace from the replay of a sample of its keys.
//!
//! A sample can have many more or fewer reads than its share, because it has one of the hottest keys or lacks it. Those
//! reads nearly all hit, so the misses are still in proportion. SHARDS (Waldspurger et al., FAST 2015) therefore
//! divides them by the expected number of reads, not by the actual one.

use super::replay::Outcome;
use crate::trace::Trace;

/// Scales the counts up to the full trace, whose first `warm_up` requests do not count. The cached keys and the cost stay
/// those of the sample.
pub(super) fn estimate(trace: &Trace, warm_up: u64, outcome: Outcome) -> Outcome {
    // Without any reads, there is nothing to estimate from.
    let Some(sample) = trace.stats.sample.filter(|_| outcome.reads > 0) else {
        return outcome;
    };
    let (start, end) = (trace.timeline.totals_of(warm_up), trace.timeline.end());
    let reads = end.reads - start.reads;
    let read_bytes = end.read_bytes - start.read_bytes;

    let misses = sample.scaled_up(outcome.reads - outcome.hits);
    let missed_bytes = sample.scaled_up(outcome.read_bytes - outcome.hit_bytes);
    Outcome {
        reads,
        read_bytes,
        hits: reads.saturating_sub(misses),
        hit_bytes: read_bytes.saturating_sub(missed_bytes),
        evictions: sample.scaled_up(outcome.evictions),
        expired: sample.scaled_up(outcome.expired),
        refused: sample.scaled_up(outcome.refused),
        fills: sample.scaled_up(outcome.fills),
        fills_of_unknown_ttl: sample.scaled_up(outcome.fills_of_unknown_ttl),
        ..outcome
    }
}

#[cfg(test)]
mod tests {
    use super::super::replay::{Policy, Settings};
    use super::*;
    use crate::trace::Sample;

    fn miss_percent(trace: &Trace, millionths: u32, settings: Settings) -> f64 {
        let capacity = trace.capacity(millionths).unwrap_or(0);
        let replay = |policy: Policy| policy.replay(trace, capacity, &settings, 1);
        let outcome = Policy::named("fifo").and_then(replay).expect("a replay");
        100.0 * (outcome.reads - outcome.hits) as f64 / outcome.reads as f64
    }

    #[test]
    fn estimate_does_not_depend_on_whether_the_sample_has_the_hottest_key() {
        // Every second request is for one key. The others loop over 5,000 keys, so they miss only in the first round.
        let line = |at: u32| format!("hot\n{}\n", at % 5000);
        let text: String = (0..10_000).map(line).collect();
        let mut has_hottest = Vec::new();
        for seed in 1..=6 {
            let trace = Trace::sample_of_csv(&text, Sample::new(400_000, seed), None);
            has_hottest.push(trace.stats.requests > 10_000);
            for (warm_up, expected) in [(0, 25.0), (5000, 16.7), (12_000, 0.0)] {
                let settings = Settings {
                    warm_up,
                    ..Settings::DEFAULT
                };
                let found = miss_percent(&trace, 1_000_000, settings);
                assert!((found - expected).abs() < 1.5, "{found} after {warm_up}");
            }
        }
        assert!(has_hottest.contains(&true) && has_hottest.contains(&false));
    }

    #[test]
    fn clock_and_limit_count_the_requests_of_the_full_trace() {
        // Each key is read 2,000 requests after its write. The trace has no times, so the rate decides if it has expired.
        let lines = |op| (0..2000).map(move |key| format!("0,{key},0,1,0,{op},10\n"));
        let text: String = ["set", "get", "unread"]
            .into_iter()
            .flat_map(lines)
            .collect();
        let trace = Trace::sample_of_csv(&text, Sample::new(250_000, 1), Some(4000));
        assert_eq!(trace.sampled_share(), 0.25);

        let at_rate = |rate| {
            let settings = Settings {
                rate,
                ..Settings::DEFAULT
            };
            miss_percent(&trace, 1_000_000, settings)
        };
        assert!(at_rate(170) > 85.0);
        assert_eq!(at_rate(250), 0.0);
    }

    #[test]
    fn sample_that_is_too_small_gets_advice() {
        let text: String = (0..4000).map(|key| format!("{key}\n")).collect();
        let trace = Trace::sample_of_csv(&text, Sample::new(50_000, 1), None);
        assert_eq!(trace.capacity(100_000), None);
        let advice = trace.why_too_small(100_000);
        assert!(advice.starts_with("the 5 % sample of t has"), "{advice}");
        assert!(advice.ends_with("or a larger sample"), "{advice}");
    }
}
