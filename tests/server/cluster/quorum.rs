//! Clusters of linearizable shards (`replication-mode quorum`): failovers and slot migrations lose nothing.

use crate::life::dovetail;
use crate::rig::{Cluster, follows};
use crate::writers::{Writers, ensure_complete};
use anyhow::{Result, ensure};
use dovetail_tests::Node;
use dovetail_tests::deadline::until;
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::Launch;

/// The slot of the key `b`, which belongs to the first node.
const SLOT: u16 = 3_300;

fn quorum(copies: usize) -> Result<Launch> {
    let launch = dovetail()?.option("replication-mode", "quorum");
    // A busy machine must cause no failover. The members notice a killed process at once anyway.
    let launch = launch.option("quorum-election-timeout-ms", "5000");
    Ok(launch.option("replication-copies", &copies.to_string()))
}

/// Three shards with three copies each.
fn cluster() -> Result<Cluster> {
    Cluster::create(&vec![quorum(3)?; 9], 2)
}

fn has(node: &Node, name: &str, value: &str) -> Result<bool> {
    Ok(node.client()?.info_of("replication")?.get(name) == Some(value))
}

/// The two replicas of a primary.
fn replicas_of(cluster: &Cluster, primary: usize) -> Result<[usize; 2]> {
    let primary = &cluster.nodes[primary];
    until("the primary has two replicas", || {
        let mut found = Vec::new();
        for (index, member) in cluster.nodes.iter().enumerate() {
            if follows(member, primary)? && has(member, "master_link_status", "up")? {
                found.push(index);
            }
        }
        Ok(found.try_into().ok())
    })
}

fn ensure_value(cluster: &Cluster, expected: &str) -> Result<()> {
    let found = cluster.client().call(&["GET", "b"])?.text();
    ensure!(found == expected, "{found:?}: {}", cluster.states());
    Ok(())
}

#[test]
fn a_write_of_the_majority_outlives_the_election_of_a_replica_that_lacks_it() -> Result<()> {
    let mut cluster = cluster()?;
    let [informed, behind] = replicas_of(&cluster, 0)?;
    cluster.client().call(&["SET", "b", "old"])?;
    cluster.nodes[informed].run("CONFIG SET cluster-replica-no-failover yes")?;
    // With these it cannot connect again.
    cluster.nodes[behind].run("CONFIG SET masteruser unknown masterauth wrong")?;
    cluster.nodes[behind].run("CLIENT KILL TYPE master")?;
    cluster.client().call(&["SET", "b", "new"])?;
    cluster.nodes[0].kill()?;

    let mut client = cluster.nodes[behind].client()?;
    client.call(&["CONFIG", "SET", "masteruser", "", "masterauth", ""])?;
    until("the replica without the write is elected", || {
        Ok(has(&cluster.nodes[behind], "quorum_state", "primary")?.then_some(()))
    })?;
    ensure_value(&cluster, "new")
}

#[test]
fn the_loss_of_a_machine_with_most_primaries_loses_no_write_and_stops_no_shard() -> Result<()> {
    let mut cluster = cluster()?;
    let [replica, _] = replicas_of(&cluster, 2)?;
    let keys = ["a", "b", "c"];
    for key in keys {
        cluster.client().call(&["SET", key, "before"])?;
    }

    for member in [0, 1, replica] {
        cluster.nodes[member].kill()?;
    }
    for key in keys {
        let found = cluster.client().call(&["SET", key, "after", "GET"])?.text();
        // The client repeats a write whose outcome is uncertain.
        ensure!(found == "before" || found == "after", "{key}: {found:?}");
    }
    Ok(())
}

#[test]
fn redis_keeps_a_reassigned_slot_when_a_member_that_missed_the_change_is_elected() -> Result<()> {
    let durable = quorum(3)?.option("appendonly", "yes");
    let mut cluster = Cluster::create(&vec![durable.option("appendfsync", "always"); 9], 2)?;
    let [voter, absent] = replicas_of(&cluster, 0)?;
    for member in [voter, absent] {
        // The votes must outlive a restart.
        cluster.nodes[member].await_field("quorum_has_vote", "1")?;
        cluster.nodes[member].await_field("quorum_durable", "1")?;
    }

    let redis = launch_redis7()?.option("cluster-require-full-coverage", "no");
    let redis = cluster.add(&redis, None)?;
    cluster.nodes[voter].run("CONFIG SET cluster-replica-no-failover yes")?;
    cluster.nodes[absent].kill()?;

    // On a busy disk, the voter can take more than a second to confirm the change.
    cluster.nodes[0].run("CONFIG SET repl-ack-timeout-ms 60000")?;
    let delete = format!("CLUSTER DELSLOTS {SLOT}");
    cluster.nodes[0].run(&delete)?;

    // Once Redis knows the primary's new epoch, no older claim can fill the slot again.
    let bumped = cluster.nodes[0].run("CLUSTER BUMPEPOCH")?.text();
    let epoch = bumped.rsplit(' ').next().unwrap_or_default();
    until("Redis has heard from the primary", || {
        let nodes = cluster.nodes[redis].run("CLUSTER NODES")?.text();
        Ok(nodes
            .contains(&format!(" {epoch} connected 0-"))
            .then_some(()))
    })?;
    for request in [&delete, &delete.replace("DEL", "ADD"), "SET b new"] {
        until(request, || Ok(cluster.nodes[redis].run(request).ok()))?;
    }
    cluster.await_owner(SLOT, redis)?;

    cluster.nodes[0].kill()?;
    cluster.nodes[absent].restart()?;
    cluster.await_owner(0, absent)?;
    cluster.await_owner(SLOT, redis)?;
    ensure_value(&cluster, "new")
}

#[test]
fn a_linearizable_node_needs_no_full_coverage_unless_its_operator_says_so() -> Result<()> {
    let strict = quorum(1)?.option("cluster-require-full-coverage", "yes");
    let cluster = Cluster::create(&[quorum(1)?, strict, dovetail()?], 0)?;
    for (member, expected) in cluster.nodes.iter().zip(["no", "yes", "yes"]) {
        let reply = member
            .client()?
            .say("CONFIG GET cluster-require-full-coverage")?;
        let found = reply.items().and_then(|items| Some(items.last()?.text()));
        ensure!(
            found.as_deref() == Some(expected),
            "{found:?} instead of {expected}"
        );
    }
    Ok(())
}

#[test]
fn redis_cli_reshards_while_clients_write_and_the_slots_outlive_both_primaries() -> Result<()> {
    let mut cluster = cluster()?;
    let writers = Writers::on(&cluster);
    // The tool begins with the lowest slot of the source, which is that of the empty key.
    cluster.client().call(&["SET", "", "moved"])?;
    cluster.reshard(20, 0, 1)?;
    cluster.await_owner(19, 1)?;
    let written = writers.stop()?;
    cluster.nodes[0].kill()?;
    ensure_complete(&cluster, &written)?;
    cluster.nodes[0].restart()?;
    cluster.await_health()?;
    cluster.nodes[1].kill()?;
    ensure!(cluster.client().call(&["GET", ""])?.text() == "moved");
    ensure_complete(&cluster, &written)
}

#[test]
fn slots_move_although_one_replica_of_each_shard_is_down() -> Result<()> {
    let mut cluster = cluster()?;
    cluster.client().call(&["SET", "b", "value"])?;
    let down = [replicas_of(&cluster, 0)?[0], replicas_of(&cluster, 1)?[0]];
    let source = cluster.nodes[0].id()?;
    until("the target is confirmed", || {
        let reply = cluster.nodes[1].client()?.say("SET c value")?;
        Ok((!reply.is_error()).then_some(()))
    })?;
    for replica in down {
        cluster.nodes[replica].kill()?;
    }
    cluster.nodes[1].run(&format!("CLUSTER SETSLOT {SLOT} IMPORTING {source}"))?;
    cluster.await_owner(SLOT, 1)?;
    ensure_value(&cluster, "value")
}

#[test]
fn slots_do_not_move_between_a_linearizable_shard_and_another() -> Result<()> {
    let mut cluster = Cluster::create(&[quorum(2)?, dovetail()?, dovetail()?], 0)?;
    cluster.add(&quorum(2)?, Some(0))?;
    cluster.client().call(&["SET", "b", "value"])?;
    let [strict, other] = [0, 2].map(|index| &cluster.nodes[index]);
    let refusal = |member: &Node, request: String| -> Result<()> {
        let reply = member.client()?.say(&request)?.text();
        ensure!(reply.contains("quorum or all"), "{request}: {reply}");
        Ok(())
    };
    let id = other.id()?;
    refusal(strict, format!("CLUSTER SETSLOT 16000 IMPORTING {id}"))?;
    refusal(strict, format!("CLUSTER SETSLOT {SLOT} MIGRATING {id}"))?;
    refusal(strict, format!("CLUSTER SETSLOT {SLOT} NODE {id}"))?;
    strict.run(&format!(
        "CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {id}"
    ))?;
    until("the migration has failed", || {
        let jobs = strict.client()?.say("CLUSTER GETSLOTMIGRATIONS")?;
        Ok(jobs.to_string().contains("quorum or all").then_some(()))
    })?;
    ensure_value(&cluster, "value")
}

#[test]
fn redis_cli_adds_a_shard_and_removes_it() -> Result<()> {
    let mut cluster = Cluster::create(&vec![quorum(2)?; 6], 1)?;
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    cluster.client().call(&["SET", "b", "value"])?;
    for member in &cluster.nodes[..3] {
        until("the library is loaded", || {
            let reply = member
                .client()?
                .call(&["FUNCTION", "LOAD", "REPLACE", library])?;
            Ok((!reply.is_error()).then_some(()))
        })?;
    }
    let primary = cluster.add(&quorum(2)?, None)?;
    let replica = cluster.add(&quorum(2)?, Some(primary))?;
    until("the new shard has the library", || {
        let reply = cluster.nodes[primary].client()?.say("FCALL one 0")?;
        Ok((reply.integer() == Some(1)).then_some(()))
    })?;
    cluster.remove(replica)?;
    cluster.remove(primary)?;
    ensure_value(&cluster, "value")
}

#[test]
fn a_majority_that_restarts_without_its_primary_elects_one() -> Result<()> {
    let launch = quorum(3)?.option("appendonly", "yes");
    let mut cluster = Cluster::create(&vec![launch.option("appendfsync", "always"); 9], 2)?;
    let replicas = replicas_of(&cluster, 0)?;
    cluster.client().call(&["SET", "b", "value"])?;
    until("both replicas keep their votes in a restart", || {
        let [first, second] = replicas.map(|it| has(&cluster.nodes[it], "quorum_durable", "1"));
        Ok((first? && second?).then_some(()))
    })?;
    for member in [0, replicas[0], replicas[1]] {
        cluster.nodes[member].kill()?;
    }
    for replica in replicas {
        cluster.nodes[replica].restart()?;
    }
    ensure_value(&cluster, "value")
}

#[test]
fn a_shard_that_restarts_from_older_snapshots_does_not_take_its_slots_back() -> Result<()> {
    let mut cluster = cluster()?;
    cluster.client().call(&["SET", "b", "old"])?;
    let move_slot = |from: usize, to: usize| {
        let source = cluster.nodes[from].id()?;
        until("the slot moves", || {
            let request = format!("CLUSTER SETSLOT {SLOT} IMPORTING {source}");
            // If the replicas are slow to confirm it, the node closes the connection.
            let reply = cluster.nodes[to].client()?.say(&request);
            Ok(reply.is_ok_and(|reply| !reply.is_error()).then_some(()))
        })?;
        cluster.await_owner(SLOT, to)
    };
    // The record of the second shard then says that it owns the slot.
    move_slot(0, 1)?;
    let [first, second] = replicas_of(&cluster, 1)?;
    let shard = [1, first, second];
    let on_all = |request| {
        shard
            .iter()
            .try_for_each(|it| cluster.nodes[*it].run(request).map(drop))
    };
    on_all("SAVE")?;
    move_slot(1, 2)?;
    cluster.client().call(&["SET", "b", "new"])?;
    for member in shard {
        cluster.nodes[member].kill()?;
    }
    for member in shard {
        cluster.nodes[member].restart()?;
    }
    // This key is in another slot of that shard.
    cluster.client().call(&["SET", "c", "served"])?;
    cluster.await_owner(SLOT, 2)?;
    ensure_value(&cluster, "new")
}
