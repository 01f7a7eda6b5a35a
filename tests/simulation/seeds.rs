//! Runs a simulation with many seeds, or with the one in `DOVETAIL_SEED`.

use dovetail_tests::setup::{by_depth, is_long};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The number of further failing seeds that the message lists.
const OTHERS_MAX: usize = 20;

/// A full run has this many times as many seeds as a quick run, which has at least one.
const QUICK_DIVISOR: u64 = 32;

/// Calls `run` with `runs` seeds in a full run, with fewer in a quick run, and with `long` times as
/// many in a long run. If `DOVETAIL_SEED` is set, it uses only that seed.
///
/// # Panics
/// When a run fails. The message contains its error and further failing seeds.
pub(crate) fn hold(runs: u64, long: u64, run: &dyn Fn(u64) -> Result<(), String>) {
    if let Ok(seed) = std::env::var("DOVETAIL_SEED") {
        let seed = seed.parse().expect("DOVETAIL_SEED is a number");
        run(seed).unwrap_or_else(|why| panic!("{why}"));
        return;
    }
    let runs = if is_long() {
        runs * long
    } else {
        by_depth(runs.div_ceil(QUICK_DIVISOR), runs)
    };
    let mut broken = (0..runs).filter_map(|seed| run(seed).err().map(|why| (seed, why)));
    if let Some((seed, first)) = broken.next() {
        let others: Vec<u64> = broken.map(|(seed, _)| seed).take(OTHERS_MAX).collect();
        panic!("{first}\nDOVETAIL_SEED={seed} runs it again; other seeds: {others:?}");
    }
}

/// Turns a panic into an error.
pub(crate) fn catch<T>(run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref().map(|text: &&str| (*text).to_owned()));
        Err(format!("panic: {}", text.unwrap_or_default()))
    })
}
