//! Replicas of one primary, under load and with all kinds of faults.

use super::group::{Group, Topology};
use super::{ensure_nothing_lost, run_more};
use dovetail_base::Micros;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const SECOND: Micros = Micros::from_secs(1);

/// Draws a random configuration with short timeouts.
pub(crate) fn draw_lines(cluster: &mut Cluster) -> Vec<&'static str> {
    let mut lines = vec!["save \"\"", "repl-timeout 5", "repl-ping-replica-period 1"];
    let rng = cluster.rng();
    lines.push(["repl-diskless-sync yes", "repl-diskless-sync no"][usize::from(rng.below(3) == 0)]);
    lines.push(
        ["repl-diskless-sync-delay 0", "repl-diskless-sync-delay 1"]
            [usize::from(rng.below(3) == 0)],
    );
    lines.push(["repl-backlog-size 16kb", "repl-backlog-size 1mb"][usize::from(rng.below(2) == 0)]);
    if rng.below(2) == 0 {
        lines.push("appendonly yes");
    }
    lines
}

/// Causes a random fault between two servers, or at a replica.
fn disturb(cluster: &mut Cluster, group: &Group) {
    let servers = &group.servers;
    let follower = servers[1 + usize::from(cluster.rng().below(servers.len() as u64 - 1) == 0)];
    let other: NodeId = group.any(cluster);
    match cluster.rng().below(10) {
        0 => cluster.kill(follower, CrashKind::Process),
        1 => cluster.kill(follower, CrashKind::Power),
        2 => cluster.freeze(other),
        3 if other != follower => cluster.set_traffic(follower, other, Traffic::Held),
        4 if other != follower => cluster.set_traffic(other, follower, Traffic::Held),
        5 if other != follower => cluster.partition(&[follower], &[other], Traffic::Held),
        6 if other != follower => {
            cluster.partition(&[follower], &[other], Traffic::Refused);
            cluster.reset_connections(follower, other);
        }
        _ => {
            for one in servers {
                cluster.reset_connections(*one, follower);
            }
        }
    }
}

fn follow(cluster: &mut Cluster, shape: Topology) -> Result<(), String> {
    let lines = draw_lines(cluster);
    let mut group = Group::new(cluster, 3, shape, &lines);
    group.add_writers(cluster, 3, Micros::from_millis(100));
    for _ in 0..by_depth(2, 8) {
        let span = cluster.rng().below(4 * SECOND.0);
        cluster.run_for(Micros(span));
        disturb(cluster, &group);
        let span = cluster.rng().below(8 * SECOND.0);
        cluster.run_for(Micros(span));
        if cluster.rng().below(3) > 0 {
            cluster.repair_all();
        }
    }
    cluster.repair_all();
    ensure_nothing_lost(&group.settle(cluster)?)
}

#[test]
fn replicas_become_equal_again_after_any_faults() {
    run_more(4, 900, &|cluster| follow(cluster, Topology::Star));
}

#[test]
fn replicas_of_replicas_become_equal_again_after_any_faults() {
    run_more(2, 1200, &|cluster| follow(cluster, Topology::Chain));
}
