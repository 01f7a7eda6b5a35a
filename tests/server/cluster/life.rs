//! What a cluster goes through: it is made, grows, moves slots, loses nodes and restarts. No acknowledged write is lost.

use crate::rig::{Cluster, address};
use crate::writers::{Writers, ensure_complete};
use anyhow::{Context, Result, ensure};
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::deadline::until;
use dovetail_tests::oracle::{NewerServer, launch_redis7, redis7_program};
use dovetail_tests::process::Launch;
use dovetail_tests::replicas::quick_replication;
use dovetail_tests::setup::{is_long, subject};
use std::process::Command;

/// A Dovetail node that keeps its data.
pub(crate) fn dovetail() -> Result<Launch> {
    let launch = quick_replication(Launch::new(&subject()?));
    Ok(launch.option("appendonly", "yes"))
}

/// `redis-cli -c` finds the node that has the key.
fn use_redis_cli(cluster: &Cluster) -> Result<()> {
    for key in ["a", "b", "foo"] {
        for words in [&["SET", key, "value"][..], &["GET", key]] {
            let program = redis7_program("redis-cli")?;
            let port = cluster.nodes[0].port().to_string();
            let output = Command::new(program)
                .args(["-c", "-p", &port])
                .args(words)
                .output()?;
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let expected = if words.len() == 3 { "OK" } else { "value" };
            ensure!(text.trim() == expected, "{words:?}: {text}");
        }
    }
    Ok(())
}

/// How a cluster loses a node for a while.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Loss {
    Killed,
    /// The process stands still, and then goes on.
    Frozen,
}

/// The primary of a slot is lost, and its replica replaces it. Then it comes back as a replica.
pub(crate) fn lose_primary(
    cluster: &mut Cluster,
    slot: u16,
    primary: usize,
    loss: Loss,
) -> Result<usize> {
    let replica = cluster.replica_of(primary)?;
    // The others must know that the replica has data.
    cluster.await_health()?;
    match loss {
        Loss::Killed => cluster.nodes[primary].kill()?,
        Loss::Frozen => cluster.nodes[primary].pause()?,
    }
    cluster.await_owner(slot, replica)?;
    match loss {
        Loss::Killed => cluster.nodes[primary].restart()?,
        Loss::Frozen => cluster.nodes[primary].resume()?,
    }
    let port = cluster.nodes[replica].port().to_string();
    cluster.nodes[primary].await_field("master_port", &port)?;
    cluster.await_health()?;
    Ok(replica)
}

/// A primary and its replica join the cluster, get slots of the node `other`, give them back, and leave.
pub(crate) fn grow_and_shrink(
    cluster: &mut Cluster,
    [primary, replica]: [&Launch; 2],
    other: usize,
) -> Result<()> {
    let new = cluster.add(primary, None).context("a new primary")?;
    let replica = cluster.add(replica, Some(new)).context("its replica")?;
    cluster.reshard(200, other, new).context("grow")?;
    cluster.reshard(200, new, other).context("shrink")?;
    // A node without slots follows the one that has got the last ones.
    for node in [replica, new] {
        cluster.remove(node).context("remove a node")?;
    }
    cluster.await_health()
}

/// All nodes end, and only then start again.
fn restart_all(cluster: &mut Cluster) -> Result<()> {
    for member in &mut cluster.nodes {
        member.stop()?;
    }
    for member in &mut cluster.nodes {
        member.restart()?;
    }
    cluster.await_health()
}

#[test]
fn no_acknowledged_write_is_lost_by_reshards_failovers_and_restarts() -> Result<()> {
    let mut cluster = Cluster::create(&vec![dovetail()?; 6], 1)?;
    use_redis_cli(&cluster)?;
    let slot = slot_of(b"a");
    let owner = cluster.owner_of(slot)?;
    let writers = Writers::on(&cluster);
    let slots = if is_long() { 4_000 } else { 20 };
    cluster.reshard(slots, (owner + 1) % 3, owner)?;
    let owner = cluster.hand_over(slot, owner)?;
    let written = writers.stop()?;
    ensure_complete(&cluster, &written)?;
    let owner = lose_primary(&mut cluster, slot, owner, Loss::Killed)?;
    ensure_complete(&cluster, &written)?;
    restart_under_load(&mut cluster, slot, owner)?;
    let written = Writers::on(&cluster).stop()?;
    restart_all(&mut cluster)?;
    ensure_complete(&cluster, &written)?;
    let report = cluster.tool(&["check", &address(cluster.nodes[0].port())])?;
    ensure!(
        report.contains("[OK] All nodes agree about slots"),
        "{report}"
    );
    Ok(())
}

/// Nodes of Dovetail and of another server in every role: each follows, replaces and feeds the other.
fn mix_with(other: &Launch) -> Result<()> {
    let other = quick_replication(other.clone()).option("appendonly", "yes");
    let dovetail = dovetail()?;
    let primaries = [dovetail.clone(), other.clone(), dovetail.clone()];
    let mut cluster = Cluster::create(&primaries, 0)?;
    let replicas = [(&other, 0), (&dovetail, 1), (&other, 2)];
    for (launch, primary) in replicas {
        cluster.add(launch, Some(primary))?;
    }
    // The first slots of each node move.
    let slots = [5_000, 8_000, 16_000];
    let writers = Writers::on(&cluster);
    // Keys move in both directions.
    cluster.reshard(200, 0, 1)?;
    cluster.reshard(200, 1, 2)?;
    // Each side takes over from the other, and back.
    for (primary, slot) in slots.into_iter().enumerate() {
        let replica = cluster.hand_over(slot, primary)?;
        let back = cluster.hand_over(slot, replica)?;
        ensure!(back == primary, "node {back} has replaced node {replica}");
    }
    let written = writers.stop()?;
    ensure_complete(&cluster, &written)?;
    for (primary, slot) in slots.into_iter().enumerate() {
        // For two node timeouts after an election, a replica of Redis counts the same votes again when its primary fails.
        // Then it claims the slots with its old epoch, which no other node accepts. A restart makes it forget them.
        let replica = cluster.replica_of(primary)?;
        cluster.nodes[replica].stop()?;
        cluster.nodes[replica].restart()?;
        let replica = lose_primary(&mut cluster, slot, primary, Loss::Killed)?;
        lose_primary(&mut cluster, slot, replica, Loss::Frozen)?;
    }
    ensure_complete(&cluster, &written)?;
    grow_and_shrink(&mut cluster, [&dovetail, &other], 1)?;
    grow_and_shrink(&mut cluster, [&other, &dovetail], 0)?;
    restart_all(&mut cluster)?;
    ensure_complete(&cluster, &written)
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_dovetail_and_other_servers_work_in_one_cluster_in_every_role() -> Result<()> {
    mix_with(&launch_redis7()?).context("with Redis 7")?;
    mix_with(&NewerServer::Redis8.launch()?).context("with Redis 8")?;
    mix_with(&NewerServer::Valkey9.launch()?).context("with Valkey 9")?;
    Ok(())
}

/// Restarts all nodes as another program, with the same files, while clients write.
fn replace_all(cluster: &mut Cluster, launch: &Launch) -> Result<()> {
    let launch = quick_replication(launch.clone()).option("appendonly", "yes");
    for index in 0..cluster.nodes.len() {
        if let Some(slot) = cluster.slot_of(index)? {
            cluster.hand_over(slot, index)?;
        }
        cluster.nodes[index].stop()?;
        cluster.nodes[index].set_launch(&launch);
        cluster.nodes[index].restart()?;
        cluster.await_health()?;
    }
    Ok(())
}

/// Redis 8 and Valkey 9 cannot be in one cluster, but both can be with Dovetail.
#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_a_cluster_moves_from_redis_to_valkey_through_dovetail_without_losing_a_write()
-> Result<()> {
    let redis = quick_replication(NewerServer::Redis8.launch()?).option("appendonly", "yes");
    let mut cluster = Cluster::create(&vec![redis; 6], 1)?;
    let writers = Writers::on(&cluster);
    replace_all(&mut cluster, &dovetail()?).context("from Redis to Dovetail")?;
    replace_all(&mut cluster, &NewerServer::Valkey9.launch()?).context("to Valkey")?;
    ensure_complete(&cluster, &writers.stop()?)
}

/// SIGTERM lets a replica take over first.
fn restart_under_load(cluster: &mut Cluster, slot: u16, primary: usize) -> Result<()> {
    let writers = Writers::on(cluster);
    let replica = cluster.replica_of(primary)?;
    cluster.nodes[primary].stop()?;
    // No other node can have noticed a failure yet: the replica was asked.
    let log = cluster.nodes[replica].log();
    ensure!(log.contains("asks this replica to take over"), "{log}");
    cluster.await_owner(slot, replica)?;
    cluster.nodes[primary].restart()?;
    cluster.await_health()?;
    ensure_complete(cluster, &writers.stop()?)
}

#[test]
fn a_replica_that_is_reset_drops_the_data_of_modules_beside_the_keys() -> Result<()> {
    // A snapshot without keys, but with a block of the type `GearsType`.
    const SNAPSHOT: &[u8] = b"REDIS0012\
        \xf7\x81\x19\xe6\xab\xb1\x3c\xa9\x78\x17\x02\x01\x02\x01\x05\x03idx\x00\xff\0\0\0\0\0\0\0\0";
    let mut cluster = Cluster::create(&vec![dovetail()?; 3], 0)?;
    let primary = &cluster.nodes[0];
    std::fs::write(primary.dir().join("dump.rdb"), SNAPSHOT)?;
    primary.client()?.expect("DEBUG RELOAD NOSAVE", "+OK\r\n")?;
    let replica = cluster.add(&dovetail()?, Some(0))?;
    let replica = &cluster.nodes[replica];
    let has_block = || {
        anyhow::Ok(
            replica
                .info()?
                .with_prefix("carried_block")
                .next()
                .is_some(),
        )
    };
    until("the replica has the block", || {
        Ok(has_block()?.then_some(()))
    })?;
    replica.client()?.expect("CLUSTER RESET", "+OK\r\n")?;
    ensure!(!has_block()?);
    Ok(())
}

#[test]
fn a_manual_failover_waits_for_the_first_sync_without_pausing_the_primary() -> Result<()> {
    let launch = dovetail()?.option("cluster-manual-failover-timeout", "600000");
    let cluster = Cluster::create(&vec![launch.clone(); 3], 0)?;
    let primary = &cluster.nodes[0];
    primary.run("CONFIG SET repl-diskless-sync-delay 600")?;
    let replica = crate::rig::start_node(&launch)?;
    replica.meet(primary)?;
    let replicate = format!("CLUSTER REPLICATE {}", primary.id()?);
    until("the replica knows its primary", || {
        Ok(replica.run(&replicate).ok())
    })?;
    for node in &cluster.nodes {
        until("all know the replica", || {
            Ok(node
                .run("CLUSTER NODES")?
                .text()
                .contains("slave")
                .then_some(()))
        })?;
    }

    replica.run("CLUSTER FAILOVER")?;
    primary.run("SET {06S}cart tea")?;
    primary.run("CONFIG SET repl-diskless-sync-delay 0")?;
    replica.await_field("role", "master")?;
    ensure!(replica.run("DBSIZE")? == dovetail_tests::Value::Integer(1));
    Ok(())
}
