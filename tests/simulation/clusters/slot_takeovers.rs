//! Replicas take over while hash slots move, and clients go on writing.

use super::sentinel_failover::split;
use super::slot_moves::{KEYS, SAFE, begin, count, draw, fill, is_over, outlive_fault, states};
use super::slot_servers::{SlotServers, ask};
use super::{ensure_nothing_lost, run, run_more};
use dovetail_base::Micros;
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::Value;
use dovetail_tests::setup::{by_depth, is_long};
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const SECOND: Micros = Micros::from_secs(1);
/// Clients get their replies when a replica has the write, too. That is no majority of four, so the shards are not linearizable.
pub(super) const ONE_REPLICA: [&str; 2] = ["replication-mode one-replica", "replication-copies 4"];
pub(super) const QUORUM: [&str; 2] = ["replication-mode quorum", "replication-copies 3"];
/// The longest time until nothing is left of interrupted moves: a node gives up one that does not answer after `repl-timeout`.
const CLEANING: Micros = Micros::from_secs(90);

/// What a node says about itself in CLUSTER NODES; empty if it does not answer.
pub(crate) fn own_line(cluster: &mut Cluster, node: NodeId) -> String {
    let nodes = ask(cluster, node, "NODES");
    let own = nodes.lines().find(|line| line.contains("myself"));
    own.unwrap_or_default().to_owned()
}

/// The nodes that own slots.
pub(super) fn owners(cluster: &mut Cluster, group: &SlotServers) -> Vec<usize> {
    let all = 0..group.nodes.len();
    let owns_slots = |index: &usize| {
        let line = own_line(cluster, group.nodes[*index]);
        line.contains("myself,master") && line.split(' ').count() > 8
    };
    all.filter(owns_slots).collect()
}

/// Kills a node, or cuts it off, or lets its replica take over.
pub(super) fn disturb(cluster: &mut Cluster, group: &SlotServers, victim: usize) {
    let node = group.nodes[victim];
    match draw(cluster, 8) {
        0 | 1 => cluster.kill(node, CrashKind::Process),
        2 | 3 => cluster.kill(node, CrashKind::Power),
        4 => cluster.freeze(node),
        5 => {
            let others: Vec<NodeId> = cluster.nodes().filter(|other| *other != node).collect();
            cluster.partition(&[node], &others, Traffic::Held);
        }
        6 => split(cluster),
        _ => {
            for (replica, &node) in group.nodes.iter().enumerate() {
                // The primaries refuse it.
                let reply = cluster.ask(node, &["CLUSTER", "FAILOVER"]);
                if reply == Some(Value::ok()) {
                    cluster.log_event(&format!("n{replica} gets CLUSTER FAILOVER"));
                }
            }
        }
    }
}

/// How many of the keys that no client writes a node has, those included that it does not show.
fn count_stored(cluster: &mut Cluster, node: NodeId) -> usize {
    let slots = (0..KEYS).map(|key| slot_of(format!("k{key}").as_bytes()));
    let count = |slot: u16| ["CLUSTER", "COUNTKEYSINSLOT", &slot.to_string()].map(str::to_owned);
    let counts: Vec<[String; 3]> = slots.map(count).collect();
    let counts = cluster.ask_all(node, &counts).unwrap_or_default();
    let counts = counts.iter().filter_map(Value::integer);
    counts
        .map(|count| usize::try_from(count).expect("a number of keys"))
        .sum()
}

/// What moves have left on the nodes: jobs, open slots, and keys of other nodes.
fn remains(cluster: &mut Cluster, group: &SlotServers) -> Vec<String> {
    let mut found = Vec::new();
    let mut keys = 0;
    for (index, node) in group.nodes.iter().enumerate() {
        let line = own_line(cluster, *node);
        if line.contains('[') {
            found.push(format!("n{index} has open slots: {line}"));
        }
        for state in states(cluster, *node) {
            if !is_over(&state) {
                found.push(format!("n{index} has a job: {state}"));
            }
        }
        let stored = count_stored(cluster, *node);
        let shown = count(cluster, &[*node]);
        if stored != shown {
            found.push(format!("n{index} has {stored} keys, and shows {shown}"));
        }
        if line.contains("myself,master") {
            keys += shown;
        }
    }
    if keys != KEYS {
        found.push(format!("{keys} keys instead of {KEYS}"));
    }
    found
}

/// Waits until nothing is left of moves.
pub(super) fn ensure_clean(cluster: &mut Cluster, group: &SlotServers) -> Result<(), String> {
    let mut last = Vec::new();
    let is_clean = cluster.run_until(CLEANING, SECOND, &mut |cluster| {
        last = remains(cluster, group);
        last.is_empty()
    });
    if is_clean {
        Ok(())
    } else {
        Err(format!("{last:#?}"))
    }
}

/// Moves slots between nodes to which something happens.
fn live(
    cluster: &mut Cluster,
    primaries: usize,
    replicas: usize,
    rounds: usize,
) -> Result<(), String> {
    // In a cut network, any replica may take over: so several need a linearizable shard.
    let durable = if replicas == primaries {
        ONE_REPLICA
    } else {
        QUORUM
    };
    let lines = [&SAFE[..], &durable, &["quorum-replica-reads yes"]].concat();
    let mut group = SlotServers::new(cluster, primaries, replicas, &lines);
    if primaries > 3 {
        cluster.check_data_after(1_000);
    }
    fill(cluster, &group.nodes);
    group.add_writers(cluster, 5);
    for _ in 0..rounds {
        let owners = owners(cluster, &group);
        let pair = [0, 1].map(|_| owners[draw(cluster, owners.len())]);
        match draw(cluster, 3) {
            0 => request(cluster, &group, pair),
            _ => drop(begin(cluster, &group, pair[0], pair[1])),
        }
        let span = Micros(cluster.rng().below(20_000));
        cluster.run_for(span);
        let victim = pair[draw(cluster, 2)];
        disturb(cluster, &group, victim);
        outlive_fault(cluster);
    }
    let lost = group.settle(cluster)?;
    ensure_nothing_lost(&lost)?;
    ensure_clean(cluster, &group)
}

/// Asks the target for the first range of slots of the source, except for the first slot.
fn request(cluster: &mut Cluster, group: &SlotServers, [from, to]: [usize; 2]) {
    let line = own_line(cluster, group.nodes[from]);
    let range = line
        .split(' ')
        .nth(8)
        .and_then(|range| range.split_once('-'));
    let Some((first, last)) = range else {
        return;
    };
    let first = first.parse::<u16>().expect("a slot") + 1;
    let words = format!("CLUSTER MIGRATION IMPORT {first} {last}");
    let words: Vec<&str> = words.split(' ').collect();
    let answer = cluster.ask(group.nodes[to], &words);
    cluster.log_event(&format!("{words:?} from n{from} to n{to}: {answer:?}"));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_write_is_lost_when_replicas_take_over_while_slots_move() {
    run_more(1, 720, &|cluster| live(cluster, 3, 3, by_depth(1, 4)));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_write_is_lost_when_one_of_two_replicas_takes_over_while_slots_move() {
    run_more(1, 720, &|cluster| live(cluster, 3, 6, by_depth(1, 4)));
}

#[test]
fn no_write_is_lost_in_a_cluster_of_50_nodes_while_slots_move() {
    // It takes minutes.
    if is_long() {
        run_more(1, 20, &|cluster| live(cluster, 25, 25, 8));
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_new_primary_deletes_the_keys_that_were_arriving_at_the_former_one() {
    run(1, &|cluster| {
        let group = SlotServers::new(cluster, 3, 3, &[SAFE, ONE_REPLICA].concat());
        fill(cluster, &group.nodes);
        cluster.run_for(SECOND);
        let [target, replica] = [group.nodes[1], group.nodes[4]];
        let before = count_stored(cluster, replica);
        begin(cluster, &group, 0, 1);
        let are_arriving = cluster.run_until(SECOND, Micros(100), &mut |cluster| {
            count_stored(cluster, replica) > before
        });
        assert!(are_arriving, "the replica gets them, too");
        cluster.kill(target, CrashKind::Power);
        cluster.run_for(Micros::from_secs(5));
        cluster.repair_all();
        ensure_clean(cluster, &group)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_replica_that_comes_later_knows_which_keys_were_arriving() {
    run(1, &|cluster| {
        let group = SlotServers::new(cluster, 3, 6, &[SAFE, ONE_REPLICA].concat());
        fill(cluster, &group.nodes);
        cluster.run_for(SECOND);
        let [source, target, first, second] = [0, 1, 4, 7].map(|index: usize| group.nodes[index]);
        let before = count_stored(cluster, first);
        begin(cluster, &group, 0, 1);
        let are_arriving = cluster.run_until(SECOND, Micros(100), &mut |cluster| {
            count_stored(cluster, first) > before
        });
        assert!(are_arriving, "the replicas get them, too");
        // The move does not end.
        cluster.partition(&[source], &[target], Traffic::Held);
        cluster.kill(second, CrashKind::Process);
        cluster.start(second);
        cluster.run_for(Micros::from_secs(3));
        cluster.kill(first, CrashKind::Power);
        cluster.kill(target, CrashKind::Power);
        cluster.run_for(Micros::from_secs(5));
        assert!(own_line(cluster, second).contains("master"));
        cluster.repair_all();
        ensure_clean(cluster, &group)
    });
}

/// A shard with one key, its replica, and a newcomer from a busier shard that has not got its first snapshot yet.
fn shard_with_newcomer(cluster: &mut Cluster) -> [NodeId; 3] {
    let group = SlotServers::new(cluster, 2, 2, &[]);
    let [busy, primary, newcomer, replica] = [0, 1, 2, 3].map(|index| group.nodes[index]);
    let order = |cluster: &mut Cluster, node, line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        assert_eq!(cluster.ask(node, &words), Some(Value::ok()), "{line:.40}");
    };
    order(cluster, busy, &format!("SET b {}", "x".repeat(10_000)));
    order(cluster, primary, "SET a kept");
    cluster.run_for(SECOND);

    let delay = "CONFIG SET repl-diskless-sync yes repl-diskless-sync-delay 60";
    order(cluster, primary, delay);
    order(cluster, newcomer, "SAVE");
    let id = ask(cluster, primary, "MYID");
    order(cluster, newcomer, &format!("CLUSTER REPLICATE {id}"));
    [primary, replica, newcomer]
}

fn assert_successor(cluster: &mut Cluster, primary: NodeId, successor: NodeId) {
    let _caller = cluster.post(primary, &["SHUTDOWN"]);
    cluster.run_for(SECOND);
    assert!(own_line(cluster, successor).contains("myself,master"));
    let value = cluster.ask(successor, &["GET", "a"]);
    assert_eq!(value, Some(Value::bulk("kept")));
}

#[test]
fn a_replica_that_has_just_left_a_busier_shard_does_not_take_over() {
    run(1, &|cluster| {
        let [primary, replica, _] = shard_with_newcomer(cluster);
        cluster.run_for(Micros::from_millis(20));
        assert_successor(cluster, primary, replica);
        Ok(())
    });
}

#[test]
fn a_replica_that_restarts_with_the_data_of_a_busier_shard_does_not_take_over() {
    run(1, &|cluster| {
        let [primary, replica, newcomer] = shard_with_newcomer(cluster);
        cluster.run_for(SECOND);
        cluster.kill(newcomer, CrashKind::Process);
        cluster.start(newcomer);
        cluster.run_for(SECOND.times(3));
        assert_successor(cluster, primary, replica);
        Ok(())
    });
}
