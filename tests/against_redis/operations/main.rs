//! Compares operations with Redis 8.8: restarts, crashes, lost files, syncs, failovers, moved keys, and swaps of the program.
//!
//! The rule: with the same configuration, Dovetail ends each script with the data that Redis has, recovers by itself where
//! Redis does, and moves or deletes no data on a guess.
//!
//! Shape: a seed gives a `script` for two or three servers. It runs on three `group`s at once: one of Redis, one of
//! Dovetail, and a mix of both. After each step, the `comparison` waits until the replicas have caught up and all files
//! are written. Then each server must have the role that the `layout` gives it, and the same data as on Redis. It must also
//! report its role while it loads. At the end, all servers crash, and each one starts alone to show what is on its disk.
//!
//! The scripts avoid the cases in which Dovetail differs on purpose, so the data must be equal:
//! - Dovetail does not ignore the newer of a snapshot and an AOF. So `CONFIG SET appendonly yes` is saved with
//!   `CONFIG REWRITE`, and no backup from before it is restored.
//! - Redis leaves the snapshot of a full sync on the disk even if persistence is off. So such a server loses its files
//!   whenever it ends, like a container without a volume.
//!
//! Only the data of a replica that has never reached its primary are not compared, because Dovetail refuses to show them.
//!
//! The scripts also avoid a circle of three replicas. Data can flow in it until its last link is down, which is a race on Redis too.
//!
//! In these scripts, an operator changes the roles. In those of `outages`, Sentinel or a cluster does, after one or two
//! servers have crashed. Earlier, a replica may have been removed or have got a new address. A replica must be promoted if one
//! qualifies, and only then. At the end, all servers must agree, and have at least the keys that Redis has.
//!
//! `DOVETAIL_SEED` repeats one script, and `DOVETAIL_SCRIPTS` sets the number of scripts.

#![forbid(unsafe_code)]

mod comparison;
mod data;
mod files;
mod group;
mod host;
mod layout;
mod outages;
mod script;

use std::env;
use std::io::{self, Write};
use std::num::NonZero;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::seed;

use crate::script::Script;

/// A script mostly waits for replicas, which try to connect once per second.
const SCRIPTS_PER_CORE: usize = 6;
/// No further script starts after this many have failed.
const FAILURES_MAX: u64 = 20;

#[test]
fn a_few_scripts_end_as_on_redis() -> Result<()> {
    run_scripts(12, compare_script)
}

#[test]
#[ignore = "needs a long run"]
fn a_thousand_scripts_end_as_on_redis() -> Result<()> {
    run_scripts(1000, compare_script)
}

#[test]
fn a_few_outages_end_as_on_redis() -> Result<()> {
    run_scripts(16, outages::compare)
}

#[test]
#[ignore = "needs a long run"]
fn hundreds_of_outages_end_as_on_redis() -> Result<()> {
    run_scripts(240, outages::compare)
}

fn compare_script(seed: u64) -> Result<()> {
    comparison::run(&Script::generate(seed))
}

/// Runs the scripts of consecutive seeds, many at once, and prints each failure when it happens.
fn run_scripts(usual_count: u64, compare: fn(u64) -> Result<()>) -> Result<()> {
    let first_seed = seed()?;
    let count = match env::var("DOVETAIL_SCRIPTS") {
        Ok(count) => count.parse().context("DOVETAIL_SCRIPTS")?,
        Err(_) if env::var_os("DOVETAIL_SEED").is_some() => 1,
        Err(_) => usual_count,
    };
    let started = AtomicU64::new(0);
    let passed = AtomicU64::new(0);
    let failed = AtomicU64::new(0);

    let work = || -> Result<()> {
        while failed.load(Ordering::Relaxed) < FAILURES_MAX {
            let number = started.fetch_add(1, Ordering::Relaxed);
            if number >= count {
                break;
            }
            let seed = first_seed + number;
            if let Err(error) = compare(seed) {
                failed.fetch_add(1, Ordering::Relaxed);
                writeln!(io::stderr().lock(), "\nDOVETAIL_SEED={seed}: {error:#}")?;
            } else {
                passed.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    };
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    thread::scope(|scope| {
        let workers: Vec<_> = (0..cores * SCRIPTS_PER_CORE)
            .map(|_| scope.spawn(work))
            .collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().expect("a script has panicked"))
    })?;

    let (passed, failed) = (passed.into_inner(), failed.into_inner());
    ensure!(failed == 0, "{failed} scripts failed, and {passed} passed");
    Ok(())
}
