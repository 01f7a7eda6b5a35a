//! Hit rates of the eviction policies: none may be worse than random eviction, and each must be good at its
//! purpose.

use super::built_in::row;
use super::model::PolicyFixture;
use super::patterns::{self, CAPACITY, WRITTEN, bytes_of};
use super::traces::{drifting, pairs, scanned, skewed, zipf};
use dovetail_backends::eviction::POLICIES;
use dovetail_tests::setup::by_depth;

/// An access pattern, and the policies that are known for it.
struct Purpose {
    pattern: &'static str,
    trace: fn() -> Vec<u64>,
    /// The hit ratio to reach in the second half of the trace.
    percent: f64,
    /// Policies that must reach it. A name can have a parameter after it.
    good: &'static [&'static str],
    /// Policies that must stay below it, which proves that the check can fail.
    bad: &'static [&'static str],
}

const PURPOSES: &[Purpose] = &[
    Purpose {
        pattern: "a loop that almost fits",
        trace: || patterns::looping(202),
        percent: 95.0,
        good: &["lirs", "tinylfu", "wtinylfu", "random"],
        bad: &["exact-lru", "clock", "arc"],
    },
    Purpose {
        pattern: "a loop that is a little too long",
        trace: || patterns::looping(230),
        percent: 82.0,
        good: &["lirs", "tinylfu", "wtinylfu"],
        bad: &["random", "lru", "s3fifo"],
    },
    Purpose {
        pattern: "a long loop",
        trace: || patterns::looping(500),
        percent: 34.0,
        good: &["lirs", "tinylfu", "wtinylfu", "lhd"],
        bad: &["random", "2q"],
    },
    Purpose {
        pattern: "recent keys",
        trace: patterns::recent_keys,
        percent: 70.0,
        good: &["lru", "exact-lru", "clock", "arc", "wtinylfu", "lhd"],
        bad: &["lrm", "random", "wtinylfu adapt=0"],
    },
    Purpose {
        pattern: "a loop after recent keys",
        trace: patterns::loop_after_recent_keys,
        percent: 78.0,
        good: &["wtinylfu", "lhd", "lirs ghost=2"],
        bad: &["arc", "lirs", "tinylfu period=1000"],
    },
    Purpose {
        pattern: "scans",
        trace: patterns::scans,
        percent: 36.0,
        good: &["arc", "2q", "slru", "lirs", "lfu"],
        bad: &["exact-lru", "2q kout=0", "slru segments=1"],
    },
    Purpose {
        pattern: "one-hit wonders",
        trace: patterns::one_hit_wonders,
        percent: 48.0,
        good: &["s3fifo", "sieve", "tinylfu", "wtinylfu", "2q", "lfu"],
        bad: &["clock", "s3fifo small=1"],
    },
    Purpose {
        pattern: "mixed sizes",
        trace: patterns::mixed_sizes,
        percent: 25.0,
        good: &["gdsf", "lhd", "hyperbolic"],
        bad: &["lfu", "exact-lru"],
    },
    Purpose {
        pattern: "a shift of popularity",
        trace: patterns::shifting_popularity,
        percent: 95.0,
        good: &[
            "tinylfu",
            "wtinylfu",
            "gdsf",
            "hyperbolic",
            "lhd",
            "arc",
            "lirs",
            "s3fifo",
            "sieve",
            "slru",
        ],
        bad: &["tinylfu period=1000"],
    },
    Purpose {
        pattern: "keys that are rewritten",
        trace: patterns::rewritten_keys,
        percent: 55.0,
        good: &["lrm"],
        bad: &["lru", "random"],
    },
    Purpose {
        pattern: "TTLs that say what a key is worth",
        trace: patterns::telling_ttls,
        percent: 49.0,
        good: &["ttl"],
        bad: &["lru", "random"],
    },
];

/// The hit ratio in the second half of one of the [`patterns`]. `policy` is like `arc` or `arc weighted=0`.
fn percent_when_warm(policy: &str, trace: &[u64]) -> f64 {
    let mut fixture = match Vec::from_iter(policy.split([' ', '=']))[..] {
        [name, parameter, value] => {
            PolicyFixture::tuned(row(name), parameter, value.parse().unwrap())
        }
        _ => PolicyFixture::new(row(policy)),
    };
    fixture.set_capacity(CAPACITY);

    let mut held = 0;
    let mut request = |id: u64| {
        let is_hit = match id & WRITTEN {
            0 => fixture.hit(id),
            _ => fixture.overwrite(id),
        };
        if is_hit {
            return true;
        }

        let bytes = bytes_of(id);
        if fixture.row.admits && held >= CAPACITY {
            if !fixture.offer(id) {
                return false;
            }
        } else {
            let expire_time = fixture.row.volatile_only.then_some(id);
            fixture.insert_with(id, bytes, expire_time);
        }
        held += u64::from(bytes);
        while held > CAPACITY {
            held -= u64::from(bytes_of(fixture.evict().unwrap()));
        }
        false
    };

    let hits = Vec::from_iter(trace.iter().map(|&id| request(id)));
    let warm = &hits[hits.len() / 2..];
    100.0 * warm.iter().filter(|&&is_hit| is_hit).count() as f64 / warm.len() as f64
}

/// Only in a cache of this size do the popular keys cover all counters of some unused key.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn tinylfu_learns_a_loop_that_fits_into_a_large_full_cache() {
    const KEYS: u64 = 10_000;
    const LOOP: u64 = 8000;
    let mut fixture = PolicyFixture::new(row("tinylfu"));
    (LOOP..LOOP + KEYS).for_each(|id| fixture.insert(id));

    let mut hits = 0;
    for _ in 0..40 {
        hits = 0;
        for id in 0..LOOP {
            if fixture.hit(id) {
                hits += 1;
            } else if fixture.offer(id) {
                fixture.evict().unwrap();
            }
        }
    }
    assert!(hits >= LOOP * 9 / 10, "{hits}");
}

#[test]
fn every_policy_has_a_purpose() {
    for policy in POLICIES {
        let mut purposes = PURPOSES.iter();
        let has_one = purposes.any(|purpose| purpose.good.contains(&policy.name));
        assert!(has_one, "add {} to PURPOSES", policy.name);
    }
}

/// The policies that `select` takes from each purpose, if whether they reach its hit ratio is not as `expected`.
fn surprises(select: fn(&Purpose) -> &[&str], expected: bool) -> Vec<String> {
    let mut found = Vec::new();
    for purpose in PURPOSES {
        let (pattern, goal, trace) = (purpose.pattern, purpose.percent, (purpose.trace)());
        assert!(!select(purpose).is_empty(), "{pattern}");
        for policy in select(purpose) {
            let percent = percent_when_warm(policy, &trace);
            if (percent >= goal) != expected {
                found.push(format!("{policy} on {pattern}: {percent:.1}% for {goal}%"));
            }
        }
    }
    found
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn each_policy_is_good_at_what_it_is_known_for() {
    assert_eq!(surprises(|purpose| purpose.good, true), [""; 0]);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn each_pattern_defeats_a_policy_that_is_not_made_for_it() {
    assert_eq!(surprises(|purpose| purpose.bad, false), [""; 0]);
}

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
