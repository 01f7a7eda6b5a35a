//! Histories of concurrent clients under random faults, which `dovetail-history` must find linearizable.
//!
//! Shape: a seed chooses the `Options` of the servers, and then the faults of a `Run`. A `Setting` says who nominates the
//! primaries: an adversary, Sentinel or the cluster bus.

mod adversary;
mod client;
mod cluster;
mod expiry;
mod faults;
mod options;
mod random;
mod recorder;
mod run;
mod script;
mod sentinel;
mod shard;

use dovetail_history::Verdict;
use dovetail_tests::sim::cluster::Cluster;
use options::{Mode, Options};

/// Creates the servers of a setting, and runs them.
type Judge = fn(&mut Cluster, Options) -> Result<Verdict, String>;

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
fn the_checker_refuses_async_in_each_setting() {
    for judge in [adversary::judge, sentinel::judge, cluster::judge] {
        assert!(is_refused(30, judge, |options| options.mode = Mode::Async));
    }
}
