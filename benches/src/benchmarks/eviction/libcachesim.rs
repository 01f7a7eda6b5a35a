//! Compares the hits of the policies with those of libCacheSim 0.3.5, for every policy that both have.
//!
//! `benches/traces/record_counts.py` has recorded its counts. `docs/benchmarks/eviction.md` explains the differences.

use super::reference::BELADY;
use super::replay::{Policy, Settings};
use crate::trace::Trace;

const RECORDED: &str = include_str!("../../../traces/libcachesim.txt");
/// The script takes this many requests of each trace.
const REQUESTS: usize = 100_000;

/// The name in libCacheSim, our name, and the allowed difference of the hit ratios in percentage points, without and
/// with object sizes.
const POLICIES: [(&str, &str, [f64; 2]); 11] = [
    ("FIFO", "fifo", [0.0, 0.0]),
    ("LRU", "exact-lru", [0.0, 0.0]),
    ("LFU", "exact-lfu", [0.0, 0.0]),
    ("Sieve", "sieve", [0.0, 0.0]),
    // With sizes, libCacheSim measures the lists of ARC and LIRS in bytes. Ours count keys, as the papers do.
    ("ARC", "arc", [0.0, 3.0]),
    ("Belady", "belady", [0.0, 0.0]),
    // This and the next differ while the cache fills, because our policies do not know its size yet.
    ("LIRS", "lirs", [0.01, 1.1]),
    ("S3FIFO", "s3fifo", [0.2, 0.2]),
    // The window of libCacheSim is fixed at 1 %, and ours adapts. So ours must only not be worse.
    ("WTinyLFU", "wtinylfu", [0.0, 0.0]),
    // These draw random keys. Our `hyperbolic` takes fewer, and also weighs them by size.
    ("Hyperbolic", "hyperbolic", [1.0, 2.2]),
    ("Random", "random", [1.0, 1.0]),
];

/// Describes the recorded counts of a trace from which ours differ too much.
fn disagreements(name: &str, is_sized: bool) -> anyhow::Result<Vec<String>> {
    let mut trace = Trace::named(name, REQUESTS)?;
    if is_sized {
        let sizes = (0..u32::try_from(trace.distinct())?).map(|key| key * 7919 % 1000 + 1);
        trace = Trace::of(&trace.read_keys()?, &Vec::from_iter(sizes));
    }

    let prefix = format!("{name} {} ", if is_sized { "sized" } else { "unit" });
    let lines = RECORDED
        .lines()
        .filter_map(|line| line.strip_prefix(&prefix));
    let lines: Vec<Vec<&str>> = lines.map(|line| line.split(' ').collect()).collect();
    assert_eq!(lines.len(), 2 * POLICIES.len());

    let mut wrong = Vec::new();
    for (columns, (theirs, ours, allowed)) in lines.iter().zip(POLICIES.iter().cycle()) {
        assert_eq!(columns[1], *theirs);
        let policy = match *ours {
            // In libCacheSim, Belady's algorithm must store each object.
            "belady" => Policy::Reference(BELADY.without_bypass()),
            _ => Policy::named(ours)?,
        };
        let outcome = policy.replay(&trace, columns[0].parse()?, &Settings::DEFAULT, 1)?;

        let extra_hits = outcome.hits as f64 - columns[2].parse::<f64>()?;
        let points = 100.0 * extra_hits / outcome.reads as f64;
        let deviation = if *ours == "wtinylfu" {
            -points
        } else {
            points.abs()
        };
        if deviation > allowed[usize::from(is_sized)] {
            wrong.push(format!(
                "{ours} at size {}: {extra_hits:+} hits, {points:+.2} points",
                columns[0]
            ));
        }
    }
    Ok(wrong)
}

#[test]
fn hits_of_web12_agree() {
    assert_eq!(disagreements("web12", false).unwrap(), [""; 0]);
}

#[test]
fn hits_of_orm_busy_agree() {
    assert_eq!(disagreements("orm-busy", false).unwrap(), [""; 0]);
}

#[test]
fn hits_of_objects_with_sizes_agree() {
    assert_eq!(disagreements("web12", true).unwrap(), [""; 0]);
}
