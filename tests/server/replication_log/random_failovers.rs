//! The servers of a linearizable shard crash and are cut off in a random order, while clients write. After each failure
//! the log must go on, without a gap, and with exactly the writes that the shard has kept.

use std::time::Instant;

use anyhow::{Context as _, Result};
use dovetail_base::rng::Rng;
use dovetail_tests::durable::seed;
use dovetail_tests::nats::Cluster;
use dovetail_tests::process::tail;

use crate::group::{Network, await_stored, ensure_no_gap, start_follower};
use crate::journal::{Journal, ensure_complete};
use crate::quorum::start_behind_networks;
use crate::random_failures::span;
use crate::shard::{COPIES, Shard};

#[derive(Clone, Copy, Debug)]
enum Failure {
    /// The primary loses its replicas, but still reaches the log.
    PrimaryCutOff,
    /// The primary loses its replicas and the log. Its messages arrive after those of its successor.
    PrimaryIsolated,
    PrimaryKilled,
    /// The primary restarts before it is replaced, and its AOF is ahead of the log.
    PrimaryRestarted,
    ReplicaKilled,
    /// Two primaries are elected one after the other, and only the second reaches the log.
    TwoFailovers,
    /// All servers crash while they are ahead of the log, and a former replica is elected.
    AllKilled,
}

const FAILURES: [Failure; 7] = [
    Failure::PrimaryCutOff,
    Failure::PrimaryIsolated,
    Failure::PrimaryKilled,
    Failure::PrimaryRestarted,
    Failure::ReplicaKilled,
    Failure::TwoFailovers,
    Failure::AllKilled,
];

/// Lets something fail while clients write, and mends it. `next` and `third` are the replicas. Returns the confirmed
/// entries of the journal.
fn fail(
    shard: &mut Shard,
    networks: &[Network; COPIES],
    failure: Failure,
    [next, third]: [usize; 2],
) -> Result<Vec<u64>> {
    let former = shard.leader;
    let without_log: &[usize] = match failure {
        Failure::PrimaryIsolated | Failure::PrimaryRestarted | Failure::AllKilled => &[former],
        Failure::TwoFailovers => &[former, next],
        _ => &[],
    };
    for index in without_log {
        networks[*index].set_silent(true);
    }
    let journal = Journal::begin(shard.primary())?;

    let confirmed = match failure {
        Failure::PrimaryCutOff | Failure::PrimaryIsolated => {
            shard.set_cut_off(former, true);
            shard.elect(next, third)?;
            await_stored(shard.primary())?;
            networks[former].set_silent(false);
            shard.set_cut_off(former, false);
            shard.join(former)?;
            journal.stop_after_crash()
        }
        Failure::PrimaryKilled | Failure::TwoFailovers => {
            shard.primary().signal("KILL")?;
            shard.elect(next, third)?;
            if matches!(failure, Failure::TwoFailovers) {
                shard.elect(third, next)?;
            }
            shard.restart(former)?;
            journal.stop_after_crash()
        }
        Failure::PrimaryRestarted => {
            // The kernel may tear a write to the AOF when it kills a process, and the position is unknown then.
            let confirmed = journal.stop()?;
            shard.restart(former)?;
            confirmed
        }
        Failure::ReplicaKilled => {
            shard.restart(next)?;
            journal.stop()?
        }
        Failure::AllKilled => {
            let confirmed = journal.stop()?;
            shard.await_copies()?;
            shard.restart_all("KILL", next)?;
            confirmed
        }
    };

    for network in networks {
        network.set_silent(false);
    }
    shard.await_votes()?;
    // A full resync is followed by an AOF rewrite. Changes from before its end cannot be published after a crash.
    shard.await_copies()?;
    Ok(confirmed)
}

#[test]
fn the_log_has_exactly_the_writes_of_the_shard_after_random_failures() -> Result<()> {
    let log = Cluster::start(1)?;
    let (mut shard, networks) = start_behind_networks(&log)?;
    let copy = start_follower(&log)?;
    let (begun, span, seed) = (Instant::now(), span()?, seed()?);
    let mut rng = Rng::new(seed);

    let mut round = 0;
    while round < FAILURES.len() || begun.elapsed() < span {
        // Each kind once in the first rounds.
        let drawn = usize::try_from(rng.below(FAILURES.len() as u64))?;
        let failure = *FAILURES.get(round).unwrap_or(&FAILURES[drawn]);
        let mut replicas = shard.replicas();
        replicas.rotate_left(usize::try_from(rng.below(2))?);

        let mut run = || {
            let confirmed = fail(&mut shard, &networks, failure, replicas)?;
            shard.write(&format!("SET round:{round} 1"))?;
            shard.await_copies()?;
            shard.await_same_data(&copy)?;
            ensure_complete(&copy, &confirmed)?;
            ensure_no_gap(&copy).with_context(|| tail(&shard.primary().log()))
        };
        run().with_context(|| format!("seed {seed}, failure {round}: {failure:?}"))?;
        round += 1;
    }
    Ok(())
}
