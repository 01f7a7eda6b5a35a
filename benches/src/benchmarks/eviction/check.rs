//! Known hit counts, with which the results of the policies are compared.
//!
//! The counts come from two other implementations that agree with each other and share no code with
//! this one. Exact counts must match to the unit. Implementations of S3-FIFO differ in details, so
//! its count only needs to be close.

use anyhow::{Result, ensure};

use super::replay::Settings;
use super::{COLUMNS, TRACE, TRACES, load_traces, replay_named, system_of, trace_of};
use crate::record::Row;
use crate::round::{Benchmark, Round};
use crate::trace::Trace;

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "hit-counts",
    title: "Validation of eviction policies against known hit counts",
    text: "Fails if a policy's hit count differs from that of two independent implementations. Counts are known for \
        web12, orm-busy, scarab-recs, corda-vault, cloudphysics-io and adaptsize-web; other traces are skipped.",
    params: &[TRACE.with_default("web12,orm-busy"), TRACES, COLUMNS],
    has_servers: false,
    rounds: 1,
    measure: round,
};

/// The policies whose hit counts must match exactly, in the order of their counts in [`KNOWN`].
const EXACT: [&str; 5] = ["fifo", "exact-lru", "sieve", "exact-lfu", "belady"];
/// The allowed error of S3-FIFO's hit ratio, in percentage points: for traces without and with object sizes.
const S3FIFO_TOLERANCE: (f64, f64) = (0.5, 1.5);

/// Known results: the name of a trace, its number of requests, the cache size, the hits of the [`EXACT`] policies,
/// and the hit ratio of S3-FIFO in percent.
type Known = (&'static str, usize, u64, [u32; 5], f64);

#[rustfmt::skip]
const KNOWN: &[Known] = &[
    ("web12", 95_607, 137, [35_974, 37_954, 38_485, 20_739, 55_931], 40.86),
    ("web12", 95_607, 1_375, [61_700, 65_474, 68_565, 57_514, 76_520], 72.25),
    ("orm-busy", 5_000_000, 76, [2_488_618, 2_509_575, 2_009_511, 386_762, 3_001_461], 40.16),
    ("orm-busy", 5_000_000, 763, [3_796_950, 3_851_698, 3_526_586, 855_108, 4_141_258], 75.28),
    ("orm-busy", 5_000_000, 7_634, [4_339_400, 4_400_364, 4_406_176, 3_247_121, 4_665_377], 88.99),
    ("scarab-recs", 1_245_184, 258, [210_076, 227_325, 255_987, 160_425, 421_406], 22.78),
    ("scarab-recs", 1_245_184, 2_583, [396_404, 432_172, 508_125, 380_616, 664_290], 42.75),
    ("scarab-recs", 1_245_184, 25_836, [710_877, 754_546, 758_478, 637_983, 934_317], 62.74),
    ("corda-vault", 135_702, 90, [45_234, 45_234, 88, 88, 45_234], 33.33),
    ("corda-vault", 135_702, 904, [45_234, 45_234, 902, 902, 45_234], 33.33),
    ("corda-vault", 135_702, 9_046, [45_234, 45_234, 9_044, 9_044, 45_234], 33.33),
    ("cloudphysics-io", 113_872, 2_029_769, [15_704, 16_940, 18_238, 18_285, 20_029], 16.23),
    ("cloudphysics-io", 113_872, 20_297_697, [18_579, 18_916, 20_148, 20_148, 22_734], 17.71),
    ("cloudphysics-io", 113_872, 202_976_972, [21_918, 21_672, 23_879, 23_879, 39_764], 25.77),
    ("adaptsize-web", 66_987, 2_788_542, [15_673, 16_487, 17_632, 17_130, 24_468], 27.50),
    ("adaptsize-web", 66_987, 27_885_423, [22_017, 23_016, 25_328, 25_219, 30_172], 37.73),
];

fn round(round: &mut Round) -> Result<()> {
    let traces = load_traces(round)?;
    round.systems = EXACT.into_iter().chain(["s3fifo"]).map(system_of).collect();
    round.measure_each(|trial, row| compare(trace_of(trial, &traces)?, &trial.system.name, row))?;
    let remarks = round.results.remarks.join("\n");
    ensure!(round.failed.is_empty(), "{remarks}");
    Ok(())
}

/// Compares the hits of a policy at all sizes for which they are known. Fails if the difference is too large.
fn compare(trace: &Trace, policy: &str, row: &mut Row) -> Result<()> {
    let known = KNOWN.iter().filter(|known| known.0 == trace.name);
    for &(name, requests, capacity, exact, s3fifo) in known {
        let found = trace.keys.len();
        ensure!(
            found == requests,
            "{name} has {found} requests, but the trace in the table has {requests}: it is another trace"
        );
        let per_point = requests as f64 / 100.0;
        let (expected, within) = match EXACT.iter().position(|known| *known == policy) {
            // With object sizes, accept any result of Belady: it depends on the order of keys that are not requested
            // again.
            Some(at) if policy == "belady" && trace.has_sizes() => {
                (exact[at].into(), f64::INFINITY)
            }
            Some(at) => (exact[at].into(), 0.0),
            None if trace.has_sizes() => (s3fifo * per_point, S3FIFO_TOLERANCE.1 * per_point),
            None => (s3fifo * per_point, S3FIFO_TOLERANCE.0 * per_point),
        };
        let hits = replay_named(policy, trace, capacity, &Settings::DEFAULT, 1)?.hits as f64;
        let text = format!("size {capacity}: {hits} hits, expected {expected:.0}");
        ensure!((hits - expected).abs() <= within, "WRONG at {text}");
        row.total("counts", 1.0);
        row.highest("difference", (hits - expected).abs().round());
        row.note(text);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    fn assert_known_hits(name: &str) {
        let trace = Trace::named(name).unwrap();
        let mut row = row("", "", "", &[]);
        for policy in EXACT.into_iter().chain(["s3fifo"]) {
            compare(&trace, policy, &mut row).expect(policy);
        }
        assert!(row.value_of("counts") >= Some(12.0));
    }

    #[test]
    fn hits_of_web12_match_the_known_counts() {
        assert_known_hits("web12");
    }

    #[test]
    fn hits_of_orm_busy_match_the_known_counts() {
        assert_known_hits("orm-busy");
    }

    #[test]
    fn different_trace_with_a_known_name_is_rejected() {
        for (requests, part) in [(1, "in the table has 95607"), (95_607, "WRONG at size 137")] {
            let trace = Trace::of("web12", &vec![0; requests], &[1]);
            let error = compare(&trace, "fifo", &mut row("", "", "", &[])).unwrap_err();
            assert!(error.to_string().contains(part), "{error}");
        }
    }
}
