//! Linearizable shards hand a slot over, and the bus is wrong about its owner or a node fails at the worst moment.

use super::run;
use super::slot_moves::{SAFE, states};
use super::slot_servers::{SlotServers, ask};
use super::slot_takeovers::{QUORUM, own_line};
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const SECOND: Micros = Micros::from_secs(1);
/// The slot of the key `b`, which belongs to the source at first.
const SLOT: &str = "3300";

/// Two of three shards. The first node of each begins as its primary.
struct Shards {
    source: [NodeId; 3],
    target: [NodeId; 3],
}

impl Shards {
    fn new(cluster: &mut Cluster) -> Result<Self, String> {
        let group = SlotServers::new(cluster, 3, 6, &[SAFE, QUORUM].concat());
        cluster.check_data_after(1_000);
        let [source, target] = [0, 1].map(|first| [0, 3, 6].map(|at| group.nodes[first + at]));
        await_reply(cluster, &source[..1], "SET b old", "OK")?;
        await_reply(cluster, &target[..1], "SET c other", "OK")?;
        Ok(Self { source, target })
    }

    /// Begins to move the slot, and waits until the source's job has this state.
    fn move_until(&self, cluster: &mut Cluster, state: &str) -> Result<(), String> {
        let id = ask(cluster, self.target[0], "MYID");
        let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {id}");
        await_reply(cluster, &self.source[..1], &request, "OK")?;
        self.await_state(cluster, state)
    }

    fn await_state(&self, cluster: &mut Cluster, state: &str) -> Result<(), String> {
        let has_state = &mut |cluster: &mut Cluster| states(cluster, self.source[0]) == [state];
        let is_reached = cluster.run_until(Micros::from_secs(5), Micros::from_millis(5), has_state);
        let found = states(cluster, self.source[0]);
        ensure(is_reached, &format!("the job is {found:?}, not {state}"))
    }

    /// Stops when the source has recorded its offer, and its replicas do not have it yet.
    fn move_until_offer(&self, cluster: &mut Cluster) -> Result<(), String> {
        self.delay_offer(cluster);
        self.move_until(cluster, "failover-granted")
    }

    fn delay_offer(&self, cluster: &mut Cluster) {
        for replica in &self.source[1..] {
            let delay = Micros::from_millis(100);
            cluster.set_delay(self.source[0], *replica, delay..=delay);
        }
    }
}

pub(super) fn ensure(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}

pub(crate) fn reply(cluster: &mut Cluster, node: NodeId, request: &str) -> String {
    let reply = cluster.ask(node, &request.split(' ').collect::<Vec<_>>());
    reply.as_ref().map(Value::text).unwrap_or_default()
}

/// Waits until the reply of one of `nodes` contains `part`.
pub(super) fn await_reply(
    cluster: &mut Cluster,
    nodes: &[NodeId],
    request: &str,
    part: &str,
) -> Result<(), String> {
    let mut last = Vec::new();
    let has_come = cluster.run_until(
        Micros::from_secs(30),
        Micros::from_millis(100),
        &mut |cluster| {
            last = nodes
                .iter()
                .map(|node| reply(cluster, *node, request))
                .collect();
            last.iter().any(|reply| reply.contains(part))
        },
    );
    ensure(has_come, &format!("{request}: {last:?} instead of {part}"))
}

fn isolate(cluster: &mut Cluster, nodes: &[NodeId]) {
    let others: Vec<NodeId> = cluster.nodes().filter(|it| !nodes.contains(it)).collect();
    cluster.partition(nodes, &others, Traffic::Held);
}

fn await_deletion(cluster: &mut Cluster, node: NodeId) -> Result<(), String> {
    let count = ["CLUSTER", "COUNTKEYSINSLOT", SLOT];
    let is_empty =
        &mut |cluster: &mut Cluster| cluster.ask(node, &count) == Some(Value::Integer(0));
    let is_empty = cluster.run_until(Micros::from_secs(30), SECOND, is_empty);
    ensure(is_empty, "the copy stays")
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_replica_that_has_missed_the_move_cannot_take_the_slot_back() {
    run(1, &|cluster| {
        let shards = Shards::new(cluster)?;
        let stale = shards.source[2];
        isolate(cluster, &[stale]);
        shards.move_until(cluster, "success")?;
        await_reply(cluster, &shards.target, "SET b new", "OK")?;
        // With both steps, it has a newer epoch than the target.
        await_reply(cluster, &[stale], "CLUSTER BUMPEPOCH", "BUMPED")?;
        await_reply(cluster, &[stale], "CLUSTER FAILOVER TAKEOVER", "OK")?;
        cluster.repair_all();
        cluster.run_for(Micros::from_secs(3));
        await_reply(cluster, &shards.target, "GET b", "new")?;
        await_reply(cluster, &[stale], "GET b", "MOVED")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_source_keeps_an_offered_slot_closed_while_the_target_is_silent() {
    run(1, &|cluster| {
        let shards = Shards::new(cluster)?;
        shards.move_until_offer(cluster)?;
        isolate(cluster, &shards.target);
        cluster.run_for(Micros::from_secs(6));
        let found = reply(cluster, shards.source[0], "GET b");
        ensure(found.contains("TRYAGAIN"), &found)?;
        cluster.repair_all();
        await_reply(cluster, &shards.source, "GET b", "old")?;
        await_deletion(cluster, shards.target[0])
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_source_gets_a_slot_back_that_only_the_primary_of_the_target_has_taken() {
    run(1, &|cluster| {
        let shards = Shards::new(cluster)?;
        shards.move_until_offer(cluster)?;
        cluster.partition(&shards.target[..1], &shards.target[1..], Traffic::Held);
        await_reply(cluster, &shards.source[..1], "GET b", "MOVED")?;
        cluster.kill(shards.target[0], CrashKind::Power);
        await_reply(cluster, &shards.source, "GET b", "old")?;
        await_deletion(cluster, shards.target[1])
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_new_primary_of_the_source_learns_that_the_target_has_taken_the_slot() {
    run(1, &|cluster| {
        let shards = Shards::new(cluster)?;
        shards.move_until_offer(cluster)?;
        cluster.set_traffic_between(&shards.target, &shards.source, Traffic::Held);
        await_reply(cluster, &shards.target, "SET b new", "OK")?;
        let no_candidate = "CONFIG SET replica-priority 0";
        await_reply(cluster, &shards.source[2..], no_candidate, "OK")?;
        cluster.kill(shards.source[0], CrashKind::Power);
        await_reply(
            cluster,
            &shards.source[1..2],
            "INFO",
            "quorum_state:primary",
        )?;
        cluster.run_for(SECOND);
        let found = reply(cluster, shards.source[1], "GET b");
        ensure(!found.contains("old"), &found)?;
        cluster.repair_all();
        await_deletion(cluster, shards.source[1])?;
        await_reply(cluster, &shards.target, "GET b", "new")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_operator_can_reopen_a_slot_whose_target_is_lost() {
    run(1, &|cluster| {
        let shards = Shards::new(cluster)?;
        shards.move_until_offer(cluster)?;
        for node in shards.target {
            cluster.kill(node, CrashKind::Power);
        }
        let source = &shards.source[..1];
        await_reply(cluster, source, &format!("CLUSTER DELSLOTS {SLOT}"), "OK")?;
        await_reply(cluster, source, &format!("CLUSTER ADDSLOTS {SLOT}"), "OK")?;
        await_reply(cluster, source, "GET b", "old")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_shard_without_slots_stays_fails_over_and_takes_slots_again() {
    run(1, &|cluster| {
        let Shards { source, target } = Shards::new(cluster)?;
        await_reply(cluster, &target[..1], "CLUSTER MIGRATION IMPORT 0 5461", "")?;
        await_deletion(cluster, source[0])?;
        cluster.kill(source[0], CrashKind::Power);
        await_reply(cluster, &source[1..], "INFO replication", "role:master")?;
        let id = ask(cluster, target[0], "MYID");
        let request = format!("CLUSTER SETSLOT {SLOT} IMPORTING {id}");
        await_reply(cluster, &source[1..], &request, "OK")?;
        await_reply(cluster, &source[1..], "GET b", "old")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_that_only_its_replicas_cannot_reach_is_replaced() {
    run(1, &|cluster| {
        let [primary, replicas @ ..] = Shards::new(cluster)?.source;
        cluster.partition(&[primary], &replicas, Traffic::Held);
        await_reply(cluster, &replicas, "GET b", "old")?;
        cluster.run_for(SECOND);
        let line = own_line(cluster, primary);
        ensure(line.contains("myself,slave"), &line)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_spare_replica_does_not_keep_a_primary_that_the_members_cannot_reach() {
    run(1, &|cluster| {
        let nodes = SlotServers::new(cluster, 3, 7, &[SAFE, QUORUM].concat()).nodes;
        cluster.check_data_after(1_000);
        let (primary, replicas) = (nodes[0], [nodes[3], nodes[6], nodes[9]]);
        await_reply(cluster, &[primary], "SET b old", "OK")?;
        let has_vote = |node: &NodeId| cluster.shows(*node, "replication", "quorum_has_vote", "1");
        let members: Vec<NodeId> = replicas.into_iter().filter(has_vote).collect();
        ensure(members.len() == 2, "one replica is spare")?;
        cluster.partition(&[primary], &members, Traffic::Held);
        await_reply(cluster, &replicas, "GET b", "old")
    });
}

/// Moves a replica of the source to the target, and promotes it before it reaches a node there.
fn promote_in_other_shard(cluster: &mut Cluster, shards: &Shards) -> Result<NodeId, String> {
    let moved = &shards.source[2..];
    await_reply(cluster, moved, "INFO keyspace", "keys=1")?;
    cluster.partition(moved, &shards.target, Traffic::Held);
    let request = format!(
        "CLUSTER REPLICATE {}",
        ask(cluster, shards.target[0], "MYID")
    );
    await_reply(cluster, moved, &request, "OK")?;
    await_reply(cluster, moved, "CLUSTER FAILOVER TAKEOVER", "OK")?;
    Ok(moved[0])
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_replica_that_is_promoted_before_it_has_the_keys_of_its_new_shard_copies_them() {
    run(1, &|cluster| {
        let shards = Shards::new(cluster)?;
        let moved = promote_in_other_shard(cluster, &shards)?;
        cluster.repair_all();
        await_reply(cluster, &[moved], "GET c", "other")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_nominee_does_not_copy_from_a_replica_of_its_former_shard() {
    run(1, &|cluster| {
        let shards = Shards::new(cluster)?;
        let moved = promote_in_other_shard(cluster, &shards)?;
        await_reply(cluster, &[moved], "INFO", "quorum_state:nominee")?;
        // A real replica sends this report only if that connection is faster than the bus.
        let behind = shards.source[1];
        let info = cluster.info(behind, "replication").unwrap();
        let [id, shard, position] =
            ["quorum_id", "quorum_shard", "quorum_position"].map(|name| info.text(name).unwrap());
        let (promise, _) = position.split_once('+').ok_or(position)?;
        let report = format!("{id}:replica:{promise}:true:false:0:{shard}:{position}");
        let node = ask(cluster, behind, "MYID");
        let _open = cluster.post(moved, &["REPLCONF", "quorum", &report, "node", &node]);
        cluster.run_for(SECOND);
        let info = cluster.info(moved, "replication").unwrap();
        ensure(info.get("quorum_shard").is_none(), &info.to_string())
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn setslot_importing_succeeds_only_when_a_majority_has_the_receipt() {
    run(1, &|cluster| {
        let shards = Shards::new(cluster)?;
        shards.delay_offer(cluster);
        let id = ask(cluster, shards.source[0], "MYID");
        let errors = "CONFIG SET quorum-uncertain-errors yes";
        await_reply(cluster, &shards.target[..1], errors, "OK")?;
        let request = ["CLUSTER", "SETSLOT", SLOT, "IMPORTING", &id];
        let mut client = cluster.post(shards.target[0], &request).ok_or("refused")?;
        shards.await_state(cluster, "failover-granted")?;
        cluster.partition(&shards.target[..1], &shards.target[1..], Traffic::Held);
        let mut received = Vec::new();
        let has_reply = &mut |_: &mut Cluster| client.read(&mut received) != Some(0);
        cluster.run_until(Micros::from_secs(30), Micros::from_millis(100), has_reply);
        let found = String::from_utf8_lossy(&received);
        ensure(found.starts_with("-UNCERTAIN"), &found)
    });
}

#[test]
fn a_nominee_refuses_flushslot() {
    run(1, &|cluster| {
        let nominee = Shards::new(cluster)?.source[2];
        await_reply(cluster, &[nominee], "INFO keyspace", "keys=1")?;
        isolate(cluster, &[nominee]);
        await_reply(cluster, &[nominee], "CLUSTER FAILOVER TAKEOVER", "OK")?;
        await_reply(cluster, &[nominee], "INFO", "quorum_state:nominee")?;
        let found = reply(cluster, nominee, &format!("CLUSTER FLUSHSLOT {SLOT}"));
        ensure(found.starts_with("READONLY"), &found)?;
        await_reply(cluster, &[nominee], "INFO keyspace", "keys=1")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_that_is_demoted_as_it_records_an_offer_can_be_copied() {
    run(4, &|cluster| {
        let shards = Shards::new(cluster)?;
        let [former, nominee, third] = shards.source;
        // The request for the slot and the news of the failover will reach the primary together.
        let delay = Micros::from_millis(200);
        cluster.set_delay(shards.target[0], former, delay..=delay);
        shards.move_until(cluster, "failover-paused")?;
        cluster.run_for(Micros::from_millis(10));
        isolate(cluster, &[former, third]);
        await_reply(cluster, &[nominee], "CLUSTER FAILOVER TAKEOVER", "OK")?;
        await_reply(cluster, &[nominee], "INFO", "quorum_state:nominee")?;
        cluster.repair_all();
        isolate(cluster, &[third]);
        await_reply(cluster, &[nominee], "INFO", "quorum_state:primary")
    });
}
