//! Hit rates of the eviction policies: none may be worse than random eviction, and each must be good at its
//! purpose.

use super::built_in::row;
use super::model::PolicyFixture;
use super::traces::{drifting, pairs, scanned, skewed, zipf};
use dovetail_tests::setup::by_depth;

const REASONED: [&str; 15] = [
    "lru",
    "lfu",
    "hyperbolic",
    "exact-lru",
    "sieve",
    "s3fifo",
    "wtinylfu",
    "arc",
    "lirs",
    "tinylfu",
    "clock",
    "2q",
    "slru",
    "gdsf",
    "lhd",
];

fn percent(name: &str, capacity: usize, trace: &[u64]) -> f64 {
    percent_of(PolicyFixture::new(row(name)), capacity, trace)
}

fn percent_of(fixture: PolicyFixture, capacity: usize, trace: &[u64]) -> f64 {
    let found = u32::try_from(fixture.hits(capacity, trace)).unwrap();
    f64::from(found) * 100.0 / f64::from(u32::try_from(trace.len()).unwrap())
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_small_hot_set_is_mostly_kept_by_every_policy() {
    for name in REASONED {
        let trace = skewed(20_000, 3);
        let found = percent(name, 150, &trace);
        assert!((60.0..95.0).contains(&found), "{name}: {found:.2}%");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn with_popular_keys_every_policy_is_better_than_random() {
    let trace = zipf(20_000, by_depth(30_000, 200_000), 1);
    let chance = percent("random", 1000, &trace);
    for name in REASONED {
        let found = percent(name, 1000, &trace);
        assert!(found > chance + 2.0, "{name}: {found:.2}% for {chance:.2}%");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn scans_do_not_evict_popular_keys() {
    // `2q` and `lhd` learn slowly: after 20,000 accesses they are less than two points ahead.
    let trace = scanned(&zipf(20_000, by_depth(40_000, 200_000), 1), 2000, 1000);
    let lru = percent("exact-lru", 1000, &trace);
    for name in [
        "lfu",
        "hyperbolic",
        "sieve",
        "s3fifo",
        "wtinylfu",
        "arc",
        "lirs",
        "tinylfu",
        "2q",
        "slru",
        "gdsf",
        "lhd",
    ] {
        let found = percent(name, 1000, &trace);
        assert!(found > lru + 2.0, "{name}: {found:.2}% for {lru:.2}%");
    }
}

/// 2Q protects only the keys that have returned from its ghost list, so they must do that before the scan.
#[test]
fn scan_evicts_no_key_that_2q_has_seen_return() {
    const HOT: u64 = 300;
    // Fewer keys lie between two uses of a hot key than the 500 that the ghost list remembers.
    let rounds = Vec::from_iter((0..20).flat_map(|_| 0..HOT));
    let mut before = scanned(&rounds, 300, 150);
    before.extend(10_000..15_000);
    let after = Vec::from_iter(before.iter().copied().chain(0..HOT));

    for (name, kept) in [("2q", 300), ("exact-lru", 0)] {
        let hits = |trace| PolicyFixture::new(row(name)).hits(1000, trace);
        assert_eq!(hits(&after) - hits(&before), kept, "{name}");
    }
}

#[test]
fn popular_key_that_is_announced_again_survives_a_scan() {
    const POPULAR: u64 = 0;
    for name in ["arc", "lirs", "slru", "gdsf"] {
        let mut fixture = PolicyFixture::new(row(name));
        let mut gone = Vec::new();
        for id in (0..100).chain([POPULAR; 20]) {
            fixture.access(id, 100, &mut gone);
        }
        // The cache overflows once, so that `lirs` has all the LIR keys that it may have.
        fixture.access(100, 100, &mut gone);

        fixture.enter(POPULAR);
        for id in 1000..1300 {
            fixture.access(id, 100, &mut gone);
        }
        assert!(!gone.contains(&POPULAR), "{name}");
    }
}

#[test]
fn keys_used_exactly_twice_are_kept_until_the_second_use() {
    let trace = pairs(by_depth(15_000, 60_000), 200);
    for name in ["lru", "exact-lru", "s3fifo", "wtinylfu"] {
        let found = percent(name, 300, &trace);
        assert!(found > 32.0, "{name}: {found:.2}%");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_adaptive_window_grows_if_recent_keys_matter() {
    let trace = drifting(by_depth(80_000, 200_000), 3000, 4);
    let lru = percent("exact-lru", 1000, &trace);
    let fixed = percent_of(
        PolicyFixture::tuned(row("wtinylfu"), "adapt", 0.0),
        1000,
        &trace,
    );
    let found = percent("wtinylfu", 1000, &trace);
    assert!(
        found > lru - 4.0 && found > fixed + 2.0,
        "{found:.2}% for {lru:.2}% and {fixed:.2}%"
    );
}
