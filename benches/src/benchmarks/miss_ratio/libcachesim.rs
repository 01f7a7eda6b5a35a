//! Compares the hits of the policies with those of libCacheSim 0.3.5, for every policy that both have.
//!
//! `benches/traces/record_counts.py` has recorded its counts. `docs/reference/measurements/miss-ratios.md` explains the differences.

use anyhow::{Context as _, Result};
use dovetail_backends::eviction::POLICIES;
use dovetail_seam::eviction::Scope;
use dovetail_seam::parameters::Parameter;

use super::reference::BELADY;
use super::replay::{Policy, Settings};
use crate::trace::Trace;

const RECORDED: &str = include_str!("../../../traces/libcachesim.txt");
/// The script takes this many requests of the built-in traces.
const REQUESTS: usize = 100_000;

/// The name in libCacheSim, our name, and by how many percentage points our hit ratio may be lower and higher.
const COMPARED: [(&str, &str, f64, f64); 16] = [
    ("FIFO", "fifo", 0.0, 0.0),
    ("LRU", "exact-lru", 0.0, 0.0),
    ("LFU", "exact-lfu", 0.0, 0.0),
    ("Sieve", "sieve", 0.0, 0.0),
    ("Clock", "clock", 0.0, 0.0),
    ("Belady", "belady", 0.0, 0.0),
    ("TwoQ", "2q", 0.02, 0.02),
    ("GDSF", "gdsf", 0.1, 0.1),
    ("SLRU", "slru", 0.1, 0.3),
    // Our ghost list keeps fingerprints, so its hits vary a little with the hashes of the keys.
    ("S3FIFO", "s3fifo", 0.35, 0.25),
    // With `weighted=0`.
    ("ARC", "arc", 0.0, 0.0),
    // But see `LIRS_WITH_LARGE_OBJECTS`.
    ("LIRS", "lirs", 0.1, 0.1),
    // These two are other variants of their algorithms, so ours must only not be much worse.
    ("WTinyLFU", "wtinylfu", 0.7, f64::INFINITY),
    ("LHD", "lhd", 1.5, f64::INFINITY),
    // These draw random keys. Our `hyperbolic` takes fewer, and also weighs them by size.
    ("Hyperbolic", "hyperbolic", 1.0, 2.2),
    ("Random", "random", 1.0, 1.3),
];

/// The allowed difference if some objects are larger than the HIR share of the cache. libCacheSim never stores those.
const LIRS_WITH_LARGE_OBJECTS: f64 = 1.5;

/// How much higher the hit ratio of `hyperbolic` may be on CloudPhysics, where weighing by size pays most.
const HYPERBOLIC_ON_CLOUDPHYSICS: f64 = 4.8;

/// Our policy of this name, in the variant that libCacheSim has.
fn policy(name: &str) -> Result<Policy> {
    const UNWEIGHTED: Parameter = Parameter::integer("weighted", 0, 0..=1, "");
    match name {
        // In libCacheSim, Belady's algorithm must store each object.
        "belady" => Ok(Policy::Reference(BELADY.without_bypass())),
        "arc" => {
            let arc = POLICIES.iter().find(|row| row.name == name);
            let unweighted = arc.context("no ARC")?.with_parameters(&[UNWEIGHTED]);
            Ok(Policy::Served(
                Box::leak(Box::new(unweighted)),
                Scope::AllKeys,
            ))
        }
        _ => Policy::named(name),
    }
}

/// Describes the recorded counts from which ours differ too much. Their lines begin with `case`.
fn disagreements(case: &str, trace: &Trace) -> Result<Vec<String>> {
    let lines = RECORDED.lines().filter_map(|line| line.strip_prefix(case));
    let lines: Vec<Vec<&str>> = lines
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert!(lines.len() >= 2 * COMPARED.len());
    let largest_object = trace.largest_sizes()?.into_iter().max().unwrap_or(0);

    let mut wrong = Vec::new();
    for (columns, &(theirs, ours, lower, higher)) in lines.iter().zip(COMPARED.iter().cycle()) {
        assert_eq!(columns[1], theirs);
        let capacity: u64 = columns[0].parse()?;
        let outcome = policy(ours)?.replay(trace, capacity, &Settings::DEFAULT, 1)?;

        let extra_hits = outcome.hits as f64 - columns[2].parse::<f64>()?;
        let points = 100.0 * extra_hits / outcome.reads as f64;
        let allowed = if ours == "lirs" && u64::from(largest_object) > capacity / 100 {
            -LIRS_WITH_LARGE_OBJECTS..=LIRS_WITH_LARGE_OBJECTS
        } else if ours == "hyperbolic" && case.starts_with("cloudphysics") {
            0.0..=HYPERBOLIC_ON_CLOUDPHYSICS
        } else {
            -lower..=higher
        };
        if !allowed.contains(&points) {
            wrong.push(format!(
                "{ours} at size {capacity}: {extra_hits:+} hits, {points:+.2} points"
            ));
        }
    }
    Ok(wrong)
}

#[test]
fn hits_of_web12_agree() {
    let trace = Trace::named("web12", REQUESTS).unwrap();
    assert_eq!(disagreements("web12 unit", &trace).unwrap(), [""; 0]);
}

#[test]
fn hits_of_orm_busy_agree() {
    let trace = Trace::named("orm-busy", REQUESTS).unwrap();
    assert_eq!(disagreements("orm-busy unit", &trace).unwrap(), [""; 0]);
}

#[test]
fn hits_of_objects_with_sizes_agree() {
    let trace = Trace::named("web12", REQUESTS).unwrap();
    let sizes = (0..u32::try_from(trace.distinct()).unwrap()).map(|key| key * 7919 % 1000 + 1);
    let trace = Trace::of(&trace.read_keys().unwrap(), &Vec::from_iter(sizes));
    assert_eq!(disagreements("web12 sized", &trace).unwrap(), [""; 0]);
}

/// The loop has the length of the one in the LIRS paper. The best policy would hit almost all cached keys in each pass.
#[test]
fn tinylfu_keeps_most_of_a_loop_that_is_larger_than_the_cache() {
    let keys = Vec::from_iter((0..1011).cycle().take(40 * 1011));
    let trace = Trace::of(&keys, &[1; 1011]);
    for name in ["wtinylfu", "tinylfu"] {
        for capacity in [850, 910, 1000] {
            let policy = policy(name).unwrap();
            let outcome = policy.replay(&trace, capacity, &Settings::DEFAULT, 1);
            let hits_per_pass = outcome.unwrap().hits / 39;
            assert!(
                hits_per_pass > capacity * 9 / 10,
                "{name}: {hits_per_pass} hits with {capacity} keys"
            );
        }
    }
}

/// If frequent keys that return could shrink the window, it would stay closed at some sizes, and cost three points.
#[test]
fn window_of_wtinylfu_does_not_get_stuck_at_some_sizes() {
    let trace = Trace::named("orm-busy", 600_000).unwrap();
    let hits = [7500, 8000, 8500].map(|capacity| {
        let replay = policy("wtinylfu")
            .unwrap()
            .replay(&trace, capacity, &Settings::DEFAULT, 1);
        replay.unwrap().hits
    });
    assert!(hits.is_sorted(), "{hits:?}");
}

#[test]
fn hits_of_cloudphysics_agree() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/traces/cloudphysics-io.dvt.zst"
    );
    let trace = Trace::named(path, usize::MAX).unwrap();
    assert_eq!(
        disagreements("cloudphysics-io real", &trace).unwrap(),
        [""; 0]
    );
}
