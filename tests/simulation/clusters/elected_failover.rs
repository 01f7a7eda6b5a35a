//! Servers that elect their primary, and clients that ask them for it. No fault may lose an acknowledged write.

use super::group::{Group, SOON, Topology, replication_state};
use super::replicas::draw_lines;
use super::sentinel_failover::split;
use super::{ensure_nothing_lost, run_more};
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::setup::{by_depth, cases_by_depth};
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, Discovery, NodeId};

const SECOND: Micros = Micros::from_secs(1);
const LOOK: Micros = Micros::from_millis(20);
/// The longest time for an election.
const ELECTION: Micros = Micros::from_secs(10);
/// In quick succession, all faults end for a moment after this many.
const FAULTS_PER_REPAIR: usize = 7;

/// Starts the members and three clients, and lets them write. Returns the group and its primary.
fn start(cluster: &mut Cluster, count: usize, lines: &[&str]) -> (Group, NodeId) {
    let mut group = Group::new(cluster, count, Topology::Elected, lines);
    let primary = await_write(cluster, &group.servers);

    for _ in 0..3 {
        let discovery = Discovery::Sentinels(group.addresses(cluster), "mymaster".to_owned());
        let think_time = Micros::from_millis(100);
        group.writers.add(cluster, discovery, think_time);
    }
    cluster.run_for(SECOND.times(2));
    (group, primary)
}

/// Waits until one of `servers` acknowledges a write, and returns it.
#[track_caller]
fn await_write(cluster: &mut Cluster, servers: &[NodeId]) -> NodeId {
    let mut primary = None;
    cluster.run_until(ELECTION, LOOK, &mut |cluster| {
        let mut servers = servers.iter().copied();
        primary =
            servers.find(|server| cluster.ask(*server, &["SET", "k", "v"]) == Some(Value::ok()));
        primary.is_some()
    });
    primary.unwrap_or_else(|| panic!("no service\n{}", cluster.event_log()))
}

fn replicas(group: &Group, primary: NodeId) -> Vec<NodeId> {
    let servers = group.servers.iter().copied();
    servers.filter(|server| *server != primary).collect()
}

fn set_priority(cluster: &mut Cluster, server: NodeId, priority: &str) {
    let reply = cluster.ask(server, &["CONFIG", "SET", "replica-priority", priority]);
    assert_eq!(reply, Some(Value::ok()));
}

/// Ends all faults. Then all servers must have all acknowledged writes.
fn settle(cluster: &mut Cluster, group: &Group) -> Result<(), String> {
    cluster.repair_all();
    ensure_nothing_lost(&group.settle(cluster)?)
}

/// Lets a random time pass.
fn pause(cluster: &mut Cluster, most: Micros) {
    let span = cluster.rng().below(most.0);
    cluster.run_for(Micros(span));
}

fn disturb(cluster: &mut Cluster, group: &Group) {
    let server = group.any(cluster);
    match cluster.rng().below(10) {
        kind @ 0..=2 => {
            let crash = [CrashKind::Process, CrashKind::Power][usize::from(kind == 0)];
            cluster.kill(server, crash);
            if cluster.rng().below(2) == 0 {
                pause(cluster, SECOND.times(2));
                cluster.start(server);
            }
        }
        3 | 4 => {
            cluster.freeze(server);
            pause(cluster, SECOND.times(10));
            cluster.unfreeze(server);
        }
        5 => {
            let ahead = cluster.rng().below(6_000_000).cast_signed() - 3_000_000;
            let fast = cluster.rng().below(2_000).cast_signed() - 1_000;
            cluster.set_clock(server, ahead, fast);
        }
        _ => split(cluster),
    }
}

fn live(cluster: &mut Cluster, mode: &str) -> Result<(), String> {
    let lines = [&draw_lines(cluster)[..], &[mode]].concat();
    let (group, _) = start(cluster, 3, &lines);
    for _ in 0..by_depth(2, 6) {
        pause(cluster, SECOND.times(2));
        disturb(cluster, &group);
        pause(cluster, SECOND.times(4));
        if cluster.rng().below(3) > 0 {
            cluster.repair_all();
        }
    }
    settle(cluster, &group)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn with_quorum_mode_failovers_lose_no_acknowledged_write() {
    run_more(2, 1200, &|cluster| live(cluster, "replication-mode quorum"));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn with_all_mode_failovers_lose_no_acknowledged_write() {
    run_more(1, 1200, &|cluster| live(cluster, "replication-mode all"));
}

/// Stops or isolates a server, or repairs such faults. A stopped server keeps what is in its memory.
fn interrupt(cluster: &mut Cluster, group: &Group) {
    let server = group.any(cluster);
    let all: Vec<NodeId> = cluster.nodes().collect();
    let others: Vec<NodeId> = cluster.nodes().filter(|node| *node != server).collect();
    match cluster.rng().below(6) {
        0 | 1 => {
            cluster.freeze(server);
            for other in others {
                cluster.reset_connections(server, other);
            }
        }
        2 | 3 => {
            for server in &group.servers {
                cluster.unfreeze(*server);
            }
        }
        4 => cluster.partition(&[server], &others, Traffic::Held),
        _ => cluster.set_traffic_between(&all, &all, Traffic::Flows),
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn rapid_faults_lose_no_acknowledged_write() {
    run_more(2, 960, &|cluster| {
        let (group, _) = start(cluster, 3, &[&SOON[..], &["appendonly no"]].concat());
        // The members prefer the lowest priority, even if that replica has the fewest writes.
        for (server, priority) in group.servers.iter().zip(["100", "50", "10"]) {
            set_priority(cluster, *server, priority);
        }

        for number in 1..=by_depth(FAULTS_PER_REPAIR, 40) {
            interrupt(cluster, &group);
            pause(cluster, SECOND.times(2));
            if number.is_multiple_of(FAULTS_PER_REPAIR) {
                cluster.repair_all();
            }
        }
        settle(cluster, &group)
    });
}

#[test]
fn a_restarted_primary_does_not_erase_acknowledged_writes_of_its_replicas() {
    let settings = [
        ["replication-mode quorum", "appendfsync everysec"],
        ["replication-mode quorum", "appendonly no"],
        ["replication-mode all", "appendonly no"],
    ];
    for lines in cases_by_depth(1, settings) {
        let cluster = &mut Cluster::new(2);
        let (group, primary) = start(cluster, 3, &[&SOON[..], &lines].concat());
        cluster.kill(primary, CrashKind::Power);
        cluster.start(primary);
        let kept = settle(cluster, &group);
        assert_eq!(kept, Ok(()), "{lines:?}\n{}", cluster.event_log());
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_write_is_lost_if_the_preferred_replica_is_behind() {
    let cluster = &mut Cluster::new(1);
    let (group, old) = start(cluster, 3, &SOON);
    let others = replicas(&group, old);
    let behind = others[0];
    set_priority(cluster, behind, "1");
    cluster.partition(&[old], &[behind], Traffic::Held);
    cluster.run_for(SECOND);

    cluster.kill(old, CrashKind::Process);
    assert_eq!(await_write(cluster, &others), behind);
    assert_eq!(settle(cluster, &group), Ok(()), "{}", cluster.event_log());
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_majority_serves_although_the_minority_has_the_highest_offsets() {
    let cluster = &mut Cluster::new(0);
    let (group, old) = start(cluster, 5, &SOON);
    let others = replicas(&group, old);
    cluster.partition(&[old, others[0]], &others[1..], Traffic::Held);
    cluster.ask(old, &["SET", "unconfirmed", "1"]);
    await_write(cluster, &others[1..]);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_failover_goes_on_when_the_elected_replica_is_lost() {
    let cluster = &mut Cluster::new(0);
    let (group, old) = start(cluster, 5, &SOON);
    let others = replicas(&group, old);
    let (preferred, rest) = (others[0], &others[1..]);
    set_priority(cluster, preferred, "1");
    for server in rest {
        // There is time for the crash before a majority has confirmed the new primary.
        let delay = Micros::from_millis(20);
        cluster.set_delay(preferred, *server, delay..=delay);
    }
    cluster.run_for(SECOND);

    cluster.kill(old, CrashKind::Process);
    let is_elected = cluster.run_until(ELECTION, Micros::from_millis(5), &mut |cluster| {
        replication_state(cluster, preferred).is_primary
    });
    assert!(is_elected, "{}", cluster.event_log());
    cluster.kill(preferred, CrashKind::Power);
    await_write(cluster, rest);
}
