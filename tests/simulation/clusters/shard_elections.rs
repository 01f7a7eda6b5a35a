//! The linearizable shards of a cluster elect their own primaries, whatever has happened to the other shards.

use super::run_more;
use super::slot_handovers::{await_reply, ensure, reply};
use super::slot_moves::SAFE;
use super::slot_servers::{SlotServers, ask};
use super::slot_takeovers::{QUORUM, own_line};
use dovetail_base::Micros;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const SECOND: Micros = Micros::from_secs(1);
const LOOK: Micros = Micros::from_millis(20);
/// `quorum-election-timeout-ms`, and some round trips and fsyncs. It is below the node timeout, so the bus cannot have helped.
const FAILOVER_MAX: Micros = Micros::from_millis(900);
/// A key of each of three shards.
const KEYS: [&str; 3] = ["b", "c", "a"];

/// The nodes of a shard. The first one begins as the primary.
pub(super) type Shard = [NodeId; 3];

/// Runs `test` on a cluster of `N` shards that serve.
pub(super) fn with_shards<const N: usize>(
    test: fn(&mut Cluster, [Shard; N]) -> Result<(), String>,
) {
    run_more(1, 20, &|cluster| {
        let nodes = SlotServers::new(cluster, N, 2 * N, &[SAFE, QUORUM].concat()).nodes;
        cluster.check_data_after(1_000);
        let shards: [Shard; N] = std::array::from_fn(|at| [0, N, 2 * N].map(|row| nodes[at + row]));

        for (shard, key) in shards.iter().zip(KEYS) {
            await_reply(cluster, &shard[..1], &format!("SET {key} first"), "OK")?;
            await_votes(cluster, shard)?;
        }
        test(cluster, shards)
    });
}

/// Waits until each node has a vote that it would keep in a restart.
pub(super) fn await_votes(cluster: &mut Cluster, nodes: &[NodeId]) -> Result<(), String> {
    let has_vote = "has_vote:1\r\nquorum_complete:1\r\nquorum_durable:1";
    let await_vote = |node: &NodeId| await_reply(cluster, &[*node], "INFO replication", has_vote);
    nodes.iter().try_for_each(await_vote)
}

/// Waits until one of `nodes` has the first value of `key` and acknowledges a write. Returns that node.
pub(super) fn await_service(
    cluster: &mut Cluster,
    nodes: &[NodeId],
    key: &str,
    limit: Micros,
) -> Result<NodeId, String> {
    let request = format!("SET {key} first GET");
    let mut primary = None;
    cluster.run_until(limit, LOOK, &mut |cluster| {
        let serves = |node: &NodeId| reply(cluster, *node, &request) == "first";
        primary = nodes.iter().copied().find(serves);
        primary.is_some()
    });
    primary.ok_or_else(|| format!("no write to {key} within {} ms", limit.as_millis()))
}

/// Waits until `node` redirects clients to `primary` for the first key.
pub(super) fn await_redirection(
    cluster: &mut Cluster,
    node: NodeId,
    primary: NodeId,
) -> Result<(), String> {
    let address = cluster.address(primary).to_string();
    await_reply(cluster, &[node], "GET b", &address)
}

/// Lets `nodes` forget the owner of the slot of the key `a`. The owner must be the first of them.
fn remove_slot_of_a(cluster: &mut Cluster, nodes: &[NodeId]) -> Result<(), String> {
    for node in nodes {
        await_reply(cluster, &[*node], "CLUSTER DELSLOTS 15495", "OK")?;
        cluster.run_for(SECOND);
    }
    Ok(())
}

/// Keeps `nodes` from being elected, although they still vote.
pub(super) fn decline_election(cluster: &mut Cluster, nodes: &[NodeId]) -> Result<(), String> {
    let request = "CONFIG SET cluster-replica-no-failover yes";
    let decline = |node: &NodeId| await_reply(cluster, &[*node], request, "OK");
    nodes.iter().try_for_each(decline)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn all_shards_serve_after_the_loss_of_a_machine_with_most_primaries() {
    with_shards(|cluster, [first, second, third]| {
        let machine = [first[0], second[0], third[1]];
        let others: Vec<NodeId> = cluster
            .nodes()
            .filter(|node| !machine.contains(node))
            .collect();
        cluster.partition(&machine, &others, Traffic::Held);

        let successor = await_service(cluster, &first[1..], KEYS[0], FAILOVER_MAX)?;
        await_service(cluster, &second[1..], KEYS[1], FAILOVER_MAX)?;
        await_service(cluster, &third[..1], KEYS[2], LOOK)?;
        await_redirection(cluster, third[0], successor)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_shard_serves_and_fails_over_while_all_other_shards_are_gone() {
    with_shards(|cluster, [shard, second, third]| {
        for node in [second, third].concat() {
            cluster.kill(node, CrashKind::Power);
        }
        cluster.run_for(Micros::from_secs(3));
        await_service(cluster, &shard[..1], "b", LOOK)?;

        cluster.kill(shard[0], CrashKind::Process);
        await_service(cluster, &shard[1..], "b", FAILOVER_MAX).map(drop)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_that_is_cut_off_sends_clients_to_other_nodes_for_the_slots() {
    with_shards(|cluster, [[primary, replicas @ ..]]| {
        cluster.partition(&[primary], &replicas, Traffic::Held);
        let successor = await_service(cluster, &replicas, "b", FAILOVER_MAX)?;
        for request in ["CLUSTER SLOTS", "CLUSTER SHARDS", "GET b"] {
            await_reply(cluster, &[primary], request, "CLUSTERDOWN")?;
        }
        await_reply(cluster, &[primary], "CLUSTER INFO", "cluster_state:fail")?;

        cluster.repair_all();
        await_redirection(cluster, primary, successor)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_takeover_without_a_majority_does_not_keep_the_slots() {
    with_shards(|cluster, [[primary, replica, outsider], other, _]| {
        // Only the other shards tell each side about the claims of the other.
        cluster.partition(&[outsider], &[primary, replica], Traffic::Held);
        await_reply(cluster, &[outsider], "CLUSTER FAILOVER TAKEOVER", "OK")?;
        cluster.run_for(Micros::from_secs(2));

        await_service(cluster, &[primary], "b", FAILOVER_MAX)?;
        await_redirection(cluster, other[0], primary)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn any_two_nodes_serve_after_a_power_failure_of_all() {
    with_shards(|cluster, [shard]| {
        for absent in shard {
            for node in shard {
                cluster.kill(node, CrashKind::Power);
            }
            let present: Vec<NodeId> = shard.into_iter().filter(|node| *node != absent).collect();
            for node in &present {
                cluster.start(*node);
            }
            await_service(cluster, &present, "b", Micros::from_secs(3))?;
            await_votes(cluster, &present)?;
        }
        Ok(())
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_replica_with_no_failover_votes_but_is_elected_only_on_request() {
    with_shards(|cluster, [[primary, replicas @ ..]]| {
        decline_election(cluster, &replicas)?;
        cluster.run_for(SECOND);
        cluster.kill(primary, CrashKind::Process);
        let elected = await_service(cluster, &replicas, "b", Micros::from_secs(3));
        ensure(elected.is_err(), "a replica has taken over by itself")?;

        await_reply(cluster, &replicas[1..], "CLUSTER FAILOVER FORCE", "OK")?;
        await_service(cluster, &replicas[1..], "b", FAILOVER_MAX).map(drop)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn each_kind_of_manual_failover_moves_the_primary_for_good() {
    with_shards(|cluster, [[first, second, third]]| {
        for (node, request) in [
            (second, "CLUSTER FAILOVER"),
            (third, "CLUSTER FAILOVER FORCE"),
            (first, "CLUSTER FAILOVER TAKEOVER"),
        ] {
            await_reply(cluster, &[node], request, "OK")?;
            await_service(cluster, &[node], "b", FAILOVER_MAX)?;
            cluster.run_for(Micros::from_secs(6));
            await_service(cluster, &[node], "b", LOOK)?;
        }
        Ok(())
    });
}

#[test]
fn a_primary_hands_over_before_it_shuts_down() {
    with_shards(|cluster, [[primary, replicas @ ..]]| {
        let _caller = cluster.post(primary, &["SHUTDOWN"]);
        await_service(cluster, &replicas, "b", Micros::from_millis(400)).map(drop)
    });
}

#[test]
fn an_operator_can_continue_without_a_majority() {
    with_shards(|cluster, [[primary, lost, survivor]]| {
        cluster.kill(primary, CrashKind::Power);
        cluster.kill(lost, CrashKind::Power);
        await_reply(cluster, &[survivor], "GET b", "CLUSTERDOWN")?;

        await_reply(cluster, &[survivor], "CLUSTER FAILOVER TAKEOVER", "OK")?;
        await_reply(
            cluster,
            &[survivor],
            "CONFIG SET replication-mode async",
            "OK",
        )?;
        await_reply(cluster, &[survivor], "GET b", "first")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_primary_stays_while_a_shard_changes_its_mode_and_back() {
    with_shards(|cluster, [[primary, replicas @ ..]]| {
        for mode in ["async", "quorum"] {
            let request = format!("CONFIG SET replication-mode {mode}");
            await_reply(cluster, &[primary], &request, "OK")?;
            cluster.run_for(Micros::from_secs(3));
            await_service(cluster, &[primary], "b", SECOND)?;
        }

        await_votes(cluster, &replicas)?;
        cluster.kill(primary, CrashKind::Process);
        await_service(cluster, &replicas, "b", Micros::from_secs(2)).map(drop)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_shard_follows_a_replica_in_another_mode_that_an_operator_promotes() {
    with_shards(|cluster, [[primary, replica, foreign]]| {
        await_reply(
            cluster,
            &[foreign],
            "CONFIG SET replication-mode async",
            "OK",
        )?;
        cluster.run_for(SECOND);
        await_reply(cluster, &[foreign], "CLUSTER FAILOVER", "OK")?;
        cluster.run_for(Micros::from_secs(4));

        await_service(cluster, &[foreign], "b", LOOK)?;
        let id = ask(cluster, foreign, "MYID");
        [primary, replica].into_iter().try_for_each(|node| {
            let line = own_line(cluster, node);
            ensure(line.contains(&id), &line)
        })
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_foreign_node_with_the_shard_id_and_other_slots_stays_apart() {
    with_shards(|cluster, [[primary, replica, foreign]]| {
        let members = [primary, replica];
        remove_slot_of_a(cluster, &members)?;

        // An asynchronous primary keeps its shard ID in a soft reset, as a Redis replica does.
        for node in members {
            cluster.kill(node, CrashKind::Power);
        }
        for request in [
            "CLUSTER FAILOVER TAKEOVER",
            "CONFIG SET replication-mode async",
            "FLUSHALL",
            "CLUSTER RESET SOFT",
        ] {
            await_reply(cluster, &[foreign], request, "OK")?;
            cluster.run_for(SECOND);
        }
        for node in members {
            cluster.start(node);
        }
        await_service(cluster, &members, "b", Micros::from_secs(10))?;

        let address = cluster.address(primary);
        let meet = format!("CLUSTER MEET {} {}", address.ip(), address.port());
        await_reply(cluster, &[foreign], &meet, "OK")?;
        cluster.run_for(Micros::from_secs(3));
        reply(cluster, foreign, "CLUSTER BUMPEPOCH");
        await_reply(cluster, &[foreign], "CLUSTER ADDSLOTS 15495", "OK")?;
        cluster.run_for(Micros::from_secs(3));

        let owner = cluster.address(foreign).to_string();
        let ensure_apart = |cluster: &mut Cluster| {
            for node in members {
                await_reply(cluster, &[node], "GET a", &owner)?;
            }
            await_service(cluster, &members, "b", Micros::from_secs(3)).map(drop)
        };
        ensure_apart(cluster)?;

        // After their restart, the members hear the node on the bus, but cannot ask it for its mode.
        await_reply(cluster, &[foreign], "ACL SETUSER default -psync", "OK")?;
        for node in members {
            cluster.kill(node, CrashKind::Process);
            cluster.start(node);
        }
        cluster.run_for(Micros::from_secs(3));
        ensure_apart(cluster)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_node_that_was_down_is_elected_with_the_slots_that_were_added_meanwhile() {
    with_shards(|cluster, [shard @ [primary, voter, absent]]| {
        remove_slot_of_a(cluster, &shard)?;
        cluster.kill(absent, CrashKind::Power);
        await_reply(cluster, &[primary], "CLUSTER ADDSLOTS 15495", "OK")?;
        await_reply(cluster, &[primary], "SET a first", "OK")?;
        cluster.run_for(SECOND);

        decline_election(cluster, &[voter])?;
        cluster.kill(primary, CrashKind::Power);
        cluster.start(absent);
        await_service(cluster, &[absent], "a", Micros::from_secs(5))?;
        let address = cluster.address(absent).to_string();
        await_reply(cluster, &[voter], "GET a", &address)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn added_slots_outlive_a_primary_that_fails_before_it_has_announced_them() {
    with_shards(|cluster, [shard @ [primary, replicas @ ..]]| {
        remove_slot_of_a(cluster, &shard)?;
        for request in ["CLUSTER ADDSLOTS 15495", "SET a first"] {
            let answer = reply(cluster, primary, request);
            ensure(answer == "OK", &answer)?;
        }

        cluster.kill(primary, CrashKind::Process);
        await_service(cluster, &replicas, "a", Micros::from_secs(3)).map(drop)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_node_that_has_never_met_the_last_primary_is_elected_with_its_slots() {
    run_more(1, 20, &|cluster| {
        let nodes = SlotServers::new(cluster, 1, 3, &[SAFE, QUORUM].concat()).nodes;
        let (voters, absent, stranger) = (&nodes[..2], nodes[2], nodes[3]);
        await_reply(cluster, &[stranger], "CLUSTER RESET HARD", "OK")?;
        await_reply(cluster, voters, "SET b first", "OK")?;
        await_votes(cluster, &nodes[..3])?;

        // While one node is down, another joins under its new ID and takes over.
        cluster.kill(absent, CrashKind::Power);
        for voter in voters {
            let address = cluster.address(*voter);
            let meet = format!("CLUSTER MEET {} {}", address.ip(), address.port());
            await_reply(cluster, &[stranger], &meet, "OK")?;
        }
        let replicate = format!("CLUSTER REPLICATE {}", ask(cluster, voters[0], "MYID"));
        await_reply(cluster, &[stranger], &replicate, "OK")?;
        cluster.run_for(Micros::from_secs(2));
        await_reply(cluster, &[stranger], "CLUSTER FAILOVER", "OK")?;
        await_service(cluster, &[stranger], "b", Micros::from_secs(5))?;
        await_votes(cluster, voters)?;

        decline_election(cluster, voters)?;
        cluster.run_for(SECOND);
        cluster.kill(stranger, CrashKind::Power);
        cluster.start(absent);
        await_service(cluster, &[absent], "b", Micros::from_secs(5)).map(drop)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_that_is_reset_keeps_nothing_of_its_shard() {
    with_shards(|cluster, [[primary, ..]]| {
        let former = ask(cluster, primary, "MYSHARDID");
        await_reply(cluster, &[primary], "FLUSHALL", "OK")?;
        await_reply(cluster, &[primary], "CLUSTER RESET SOFT", "OK")?;
        cluster.run_for(Micros::from_secs(3));

        let shard = ask(cluster, primary, "MYSHARDID");
        ensure(shard != former, "the shard ID stays")?;
        await_reply(
            cluster,
            &[primary],
            "CLUSTER INFO",
            "cluster_slots_assigned:0",
        )?;
        let info = cluster.info(primary, "replication").unwrap();
        ensure(info.get("quorum_members").is_none(), &info.to_string())
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_shard_with_data_keeps_its_primary_when_it_becomes_linearizable() {
    run_more(4, 20, &|cluster| {
        let nodes = SlotServers::new(cluster, 1, 2, &SAFE).nodes;
        await_reply(cluster, &nodes[..1], "SET b first", "OK")?;
        for replica in &nodes[1..] {
            await_reply(cluster, &[*replica], "INFO keyspace", "keys=1")?;
        }

        for node in nodes.iter().rev() {
            let request = "CONFIG SET replication-mode quorum";
            await_reply(cluster, &[*node], request, "OK")?;
        }
        cluster.run_for(Micros::from_secs(3));
        await_service(cluster, &nodes[..1], "b", Micros::from_secs(10)).map(drop)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn all_nodes_list_shards_and_replicas_in_the_same_order() {
    with_shards(|cluster, shards: [Shard; 3]| {
        let nodes = shards.concat();
        let ids: Vec<_> = nodes
            .iter()
            .map(|node| ask(cluster, *node, "MYID"))
            .collect();
        // CLUSTER SLOTS lists a replica only when its offset has become known.
        cluster.run_for(Micros::from_secs(3));

        let replicas = format!("CLUSTER REPLICAS {}", ids[0]);
        for request in ["CLUSTER SLOTS", "CLUSTER SHARDS", &replicas] {
            let words: Vec<_> = request.split(' ').collect();
            let order_at = |node: &NodeId| {
                let text = cluster.ask(*node, &words).expect("it answers").encode();
                let text = String::from_utf8_lossy(&text);
                let mut order = ids.clone();
                order.sort_by_key(|id| text.find(id));
                order
            };

            let mut orders: Vec<_> = nodes.iter().map(order_at).collect();
            orders.dedup();
            assert_eq!(orders.len(), 1, "{request}: {orders:?}");
        }
        Ok(())
    });
}
