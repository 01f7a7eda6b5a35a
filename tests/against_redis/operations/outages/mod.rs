//! Compares outages under Sentinel and in a cluster: up to two servers crash at once, some of them in the middle of a save.
//! Often everything restarts afterwards, with the first command lines. Some datasets have no keys until the end.
//! Some servers are known by a host name, and before some outages a replica has been removed or has got a new address.
//!
//! Shape: a seed gives a `script` for a primary, its replicas, and a `watcher` that can promote one of them. It runs on
//! three `deployment`s at once: one of Redis, one of Dovetail, and a mix of both. Each must fail over if a replica
//! qualifies, and only then. Once all servers are back, they must agree, and have at least the keys that Redis has.
//!
//! Invariant: no outcome depends on how long a step takes. The watcher acts only in the steps `Detect` and `Recover`,
//! so the script decides which servers are back by then. Each save has the same result on the disk whether or not a crash
//! cuts it short.
//!
//! The scripts avoid the one case in which Dovetail keeps less on purpose: without persistence, only Redis leaves the snapshot
//! of a full sync on the disk. Such a server keeps its files only if the primary has the same keys on its own disk. In the
//! mix it always runs Redis, because the sentinel of Redis would promote it even if it were empty.

mod cluster;
mod deployment;
mod script;
mod sentinel;
mod watcher;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use dovetail_tests::deadline::TIMEOUT;

use self::deployment::{Deployment, Keys};
use self::script::Script;
use crate::group::Kind;

/// The first pause between two checks. A check makes dozens of connections, so more frequent ones would take the servers' CPU.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// What a deployment has at the end of a script.
struct Outcome {
    kind: Kind,
    keys: Keys,
    logs: String,
}

#[test]
fn a_replica_that_restarts_from_an_empty_snapshot_is_not_promoted() -> Result<()> {
    compare_script(&Script::with_empty_snapshot())
}

#[test]
fn a_cache_of_two_servers_recovers_from_a_reboot_after_a_failover() -> Result<()> {
    compare_script(&Script::with_rebooted_cache())
}

#[test]
fn a_cache_recovers_from_a_reboot_although_a_replica_has_moved_and_one_is_gone() -> Result<()> {
    compare_script(&Script::with_former_replicas())
}

#[test]
#[ignore = "needs a long run"]
fn a_primary_that_has_lost_its_files_asks_a_replica_that_answers() -> Result<()> {
    compare_script(&Script::with_deaf_replica())
}

/// Runs the script of a seed.
pub(crate) fn compare(seed: u64) -> Result<()> {
    compare_script(&Script::generate(seed))
}

/// The error says what went wrong, and shows the script and the logs of the deployment.
fn compare_script(script: &Script) -> Result<()> {
    let [of_redis, of_dovetail, of_mix] = thread::scope(|scope| {
        [Kind::Redis, Kind::Dovetail, Kind::Mixed]
            .map(|kind| scope.spawn(move || run(script, kind)))
            .map(|thread| thread.join().expect("a deployment has panicked"))
    });

    let of_redis = of_redis?;
    for Outcome { kind, keys, logs } in [of_dovetail?, of_mix?] {
        let lost = of_redis.keys.difference(&keys).count();
        ensure!(
            lost == 0,
            "deployment {kind:?} has lost {lost} keys that Redis has kept\n{script}{logs}"
        );
    }
    Ok(())
}

fn run(script: &Script, kind: Kind) -> Result<Outcome> {
    let mut deployment = Deployment::new(kind, script)?;
    for (number, step) in (1..).zip(&script.steps) {
        deployment.take(step).map_err(|error| {
            let logs = deployment.logs();
            anyhow!("step {number}, deployment {kind:?}: {error:#}\n{script}{logs}")
        })?;
    }
    Ok(Outcome {
        kind,
        keys: eventually(|| deployment.common_keys())?,
        logs: deployment.logs(),
    })
}

/// Repeats `check` until it succeeds. Any request can fail while roles change, so only the error at the deadline counts.
fn eventually<T>(mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match check() {
            Ok(found) => return Ok(found),
            Err(error) if start.elapsed() > TIMEOUT => {
                return Err(error.context(format!("after {} s", TIMEOUT.as_secs())));
            }
            Err(_) => thread::sleep(FIRST_PAUSE + start.elapsed() / 10),
        }
    }
}
