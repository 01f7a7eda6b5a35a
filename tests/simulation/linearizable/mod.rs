//! Histories of concurrent clients under random faults, which `dovetail-history` must find linearizable.
//!
//! Shape: a seed chooses the `Options` of the servers, and then the faults of a `Run`. A `Setting` says who nominates the
//! primaries: an adversary, the members or the cluster bus. `liveness` also demands that a healthy majority serves.

mod adversary;
mod availability;
mod client;
mod cluster;
mod discovery;
mod election;
mod expiry;
mod faults;
mod hostile;
mod leases;
mod liveness;
mod moves;
mod operator;
mod options;
mod random;
mod recorder;
mod regressions;
mod repair;
#[cfg(debug_assertions)]
mod rules;
mod run;
mod script;
mod sentinel;
mod shard;

use crate::clusters::run_more;
use dovetail_history::Verdict;
use dovetail_tests::setup::cases_by_depth;
use dovetail_tests::sim::cluster::Cluster;
use options::{Mode, Options};

/// Creates the servers of a setting, and runs them.
type Judge = fn(&mut Cluster, Options) -> Result<Verdict, String>;

/// Demands a linearizable history for each of `runs` seeds, and for `long` times as many in a long run.
fn hold(runs: u64, long: u64, judge: Judge) {
    run_more(runs, long, &|cluster| {
        let options = Options::draw(cluster.rng());
        match judge(cluster, options.clone())? {
            Verdict::Linearizable => Ok(()),
            verdict => Err(format!("{options:?}\n{verdict}")),
        }
    });
}

/// Whether the checker refuses the history of one of the first seeds, after `change` has changed their options.
fn is_refused(seeds: u64, judge: Judge, change: impl Fn(&mut Options)) -> bool {
    (0..seeds).any(|seed| {
        let mut cluster = Cluster::new(seed);
        let mut options = Options::draw(cluster.rng());
        change(&mut options);
        matches!(judge(&mut cluster, options), Ok(Verdict::Refused(_)))
    })
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn histories_are_linearizable_whichever_server_is_nominated() {
    hold(12, 350, adversary::judge);
}

#[test]
fn histories_are_linearizable_when_the_members_elect() {
    hold(6, 350, election::judge);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn histories_are_linearizable_in_a_cluster() {
    hold(1, 400, cluster::judge);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_checker_refuses_async_in_each_setting() {
    // A quick run has too few faults for the settings that wait for timeouts.
    for judge in cases_by_depth(1, [adversary::judge, cluster::judge]) {
        assert!(is_refused(30, judge, |options| options.mode = Mode::Async));
    }
}
