//! Faults that random seeds and reviews have found.

use super::script::{await_reply, nominate, say, shard};
use crate::clusters::group::{Group, SOON, Topology};
use dovetail_base::Micros;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind};

const SECOND: Micros = Micros::from_secs(1);

#[test]
fn replicaof_an_empty_server_does_not_give_up_the_data() {
    let cluster = &mut Cluster::new(0);
    let [primary, empty, other] = shard(cluster, &[]);
    assert_eq!(say(cluster, primary, "SET k v"), "+OK");
    cluster.kill(empty, CrashKind::Process);
    Group::command(cluster, primary, Some(empty));
    cluster.start(empty);
    Group::command(cluster, other, Some(empty));
    cluster.run_for(SECOND);
    nominate(cluster, empty, &[primary, other]);
    await_reply(cluster, empty, "GET k", "$1 v");
}

#[test]
fn spare_replicas_found_no_second_shard_with_a_primary_that_has_lost_its_data() {
    let cluster = &mut Cluster::new(0);
    let lines = [&SOON[..], &["replication-mode quorum", "save \"\""]].concat();
    let servers = Group::new(cluster, 5, Topology::Star, &lines).servers;
    let primary = servers[0];
    await_reply(cluster, primary, "SET k v", "+OK");
    cluster.run_for(Micros::from_secs(5));
    let is_member = |node: &_| cluster.shows(*node, "replication", "quorum_has_vote", "1");
    let (members, spares): (Vec<_>, Vec<_>) = servers[1..].iter().copied().partition(is_member);
    assert_eq!(spares.len(), 2);
    cluster.partition(&[primary], &members, Traffic::Refused);
    for node in [primary, spares[0], spares[1]] {
        cluster.kill(node, CrashKind::Process);
    }
    for node in [primary, spares[0], spares[1]] {
        cluster.start(node);
    }
    nominate(cluster, primary, &spares);
    cluster.run_for(Micros::from_secs(5));
    assert!(say(cluster, primary, "GET k").starts_with("-READONLY"));
    cluster.repair_all();
    await_reply(cluster, primary, "GET k", "$1 v");
}

#[test]
fn a_majority_is_enough_from_the_first_acknowledged_write_on() {
    let cluster = &mut Cluster::new(0);
    let lines = [&SOON[..], &["replication-mode quorum"]].concat();
    let servers = Group::new(cluster, 3, Topology::Star, &lines).servers;
    let is_acknowledged = &mut |cluster: &mut Cluster| say(cluster, servers[0], "SET k v") == "+OK";
    assert!(cluster.run_until(Micros::from_secs(20), Micros(100), is_acknowledged));
    cluster.partition(&servers[..1], &servers[1..], Traffic::Held);
    nominate(cluster, servers[1], &servers[2..]);
    await_reply(cluster, servers[1], "GET k", "$1 v");
}
