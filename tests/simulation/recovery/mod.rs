//! Crash recovery: a server with persistence on a simulated disk that loses unsynced data, tears writes,
//! fills up and fails.
//!
//! Every run follows from a seed. Clients write, the configuration changes, disk errors happen, and the
//! server crashes again and again. After every restart it must have all data that it has promised to keep. A
//! failing run prints its seed and the last events; `DOVETAIL_SEED` repeats it.

mod history;
mod model;
mod reads;
mod run;
pub(crate) mod server;
mod switching;

use crate::seeds;
use dovetail_tests::sim::TornWrite;
use run::RecoveryRun;

/// The number of runs per kind.
const RUNS: u64 = 20;
/// A long run uses this many times as many seeds.
const LONG: u64 = 360;

/// The kind of faults in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Crashes only.
    Crashes,
    /// Crashes, a full disk, and failing disk calls.
    Faults,
    /// Crashes, after which unsynced sectors can contain random bytes.
    Garbage,
}

/// Runs one seed.
///
/// # Errors
/// Describes the failure and the events before it.
fn run(kind: Kind, seed: u64) -> Result<(), String> {
    let mut run = RecoveryRun::new(kind, seed);
    if kind == Kind::Garbage {
        run.set_torn_writes(&[TornWrite::Prefix, TornWrite::Zeros, TornWrite::Garbage]);
    }
    let ended = seeds::catch(|| run.run());
    ended.map_err(|why| format!("{kind:?}, seed {seed}\n{}\n{why}", run.event_log()))
}

/// Runs many seeds, or the one in `DOVETAIL_SEED`.
fn hold(kind: Kind) {
    seeds::hold(RUNS, LONG, &|seed| run(kind, seed));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn crashes_lose_nothing_that_was_promised() {
    hold(Kind::Crashes);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn disk_errors_lose_nothing_that_was_promised_and_writes_work_again_afterwards() {
    hold(Kind::Faults);
}

#[test]
fn garbage_after_synced_data_is_never_loaded() {
    hold(Kind::Garbage);
}
