//! A shard that a test drives step by step.

use crate::clusters::group::{Group, SOON, Topology};
use dovetail_base::Micros;
use dovetail_tests::sim::cluster::{Cluster, NodeId};

/// The longest time for a step without faults.
const STEP: Micros = Micros::from_secs(20);

/// Creates three servers under `quorum`, and waits until the first one serves with all of them.
pub(super) fn shard(cluster: &mut Cluster, lines: &[&str]) -> [NodeId; 3] {
    let lines = [&SOON, &["replication-mode quorum"][..], lines].concat();
    let servers = Group::new(cluster, 3, Topology::Star, &lines).servers;
    await_reply(cluster, servers[0], "SET ready 1", "+OK");
    for replica in &servers[1..] {
        await_reply(cluster, *replica, "READONLY, GET ready", "+OK $1 1");
    }
    servers.try_into().expect("three servers")
}

/// Sends commands, which are separated by commas. Returns the replies in RESP, with spaces for the ends of lines.
pub(super) fn say(cluster: &mut Cluster, node: NodeId, commands: &str) -> String {
    let words = |command| str::split(command, ' ').collect::<Vec<_>>();
    let commands: Vec<_> = commands.split(", ").map(words).collect();
    let replies = cluster.ask_all(node, &commands).unwrap_or_default();
    let bytes: Vec<u8> = replies.iter().flat_map(|reply| reply.encode()).collect();
    let text = String::from_utf8_lossy(&bytes);
    text.trim_end().replace("\r\n", " ")
}

/// Repeats a command until it gets this reply.
#[track_caller]
pub(super) fn await_reply(cluster: &mut Cluster, node: NodeId, command: &str, wanted: &str) {
    let mut last = String::new();
    let comes = cluster.run_until(STEP, Micros::from_millis(20), &mut |cluster| {
        last = say(cluster, node, command);
        last == wanted
    });
    assert!(comes, "{}\n{command}: {last}", cluster.event_log());
}

/// Makes `nominee` a primary, and the others its replicas.
pub(super) fn nominate(cluster: &mut Cluster, nominee: NodeId, followers: &[NodeId]) {
    Group::command(cluster, nominee, None);
    for follower in followers {
        Group::command(cluster, *follower, Some(nominee));
    }
}
