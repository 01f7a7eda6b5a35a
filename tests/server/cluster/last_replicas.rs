//! A replica that is the last node of its shard takes over, although it has not followed its present primary.

use crate::life::dovetail;
use crate::rig::Cluster;
use anyhow::Result;
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::deadline::until;

/// Writes a key, and waits until so many replicas have it on their disks. Returns its slot, and its primary.
fn write_key(cluster: &Cluster, replicas: usize) -> Result<(u16, usize)> {
    let slot = slot_of(b"a");
    let primary = cluster.owner_of(slot)?;
    let mut client = cluster.nodes[primary].client()?;
    client.expect("SET a value", "+OK\r\n")?;
    let has_all = format!("*2\r\n:1\r\n:{replicas}\r\n");
    client.expect(&format!("WAITAOF 1 {replicas} 0"), &has_all)?;
    Ok((slot, primary))
}

#[test]
fn without_a_limit_of_age_a_restarted_replica_takes_over() -> Result<()> {
    let launch = dovetail()?.option("cluster-replica-validity-factor", "0");
    let mut cluster = Cluster::create(&vec![launch.clone(); 3], 0)?;
    let replica = cluster.add(&launch, Some(cluster.owner_of(slot_of(b"a"))?))?;
    cluster.await_health()?;
    let (slot, primary) = write_key(&cluster, 1)?;
    cluster.nodes[replica].kill()?;
    cluster.nodes[primary].kill()?;
    cluster.nodes[replica].restart()?;
    cluster.await_owner(slot, replica)?;
    cluster.nodes[replica].client()?.expect("DBSIZE", ":1\r\n")
}

#[test]
fn a_replica_that_has_restarted_empty_logs_how_to_make_it_take_over() -> Result<()> {
    const ADVICE: &str = "serve what this replica has, send it ";

    let launch = dovetail()?
        .option("cluster-replica-validity-factor", "0")
        .option("appendonly", "no");
    let mut cluster = Cluster::create(&vec![launch.clone(); 3], 0)?;
    let slot = slot_of(b"a");
    let primary = cluster.owner_of(slot)?;
    let replica = cluster.add(&launch, Some(primary))?;
    cluster.nodes[replica].kill()?;
    cluster.nodes[primary].kill()?;
    cluster.nodes[replica].restart()?;

    let command = until("the replica logs why it does not take over", || {
        let log = cluster.nodes[replica].log();
        let line = log.lines().find(|line| line.contains("it has no keys"));
        let advice = line.and_then(|line| line.split_once(ADVICE));
        Ok(advice.map(|(_, command)| command.to_owned()))
    })?;
    cluster.nodes[replica].info()?.expect("role", "slave")?;

    // On a slow machine, a manual failover could time out.
    cluster.nodes[replica].run("CONFIG SET cluster-manual-failover-timeout 60000")?;
    cluster.nodes[replica].run(&command)?;
    cluster.await_owner(slot, replica)?;
    assert_eq!(cluster.nodes[replica].log().matches(ADVICE).count(), 1);
    Ok(())
}

#[test]
fn a_replica_that_has_flushed_its_data_for_a_resync_does_not_take_over() -> Result<()> {
    let launch = dovetail()?
        .option("cluster-replica-validity-factor", "0")
        .option("repl-diskless-load", "flushdb");
    let mut cluster = Cluster::create(&vec![launch.clone(); 3], 0)?;
    let replica = cluster.add(&launch, Some(cluster.owner_of(slot_of(b"a"))?))?;
    cluster.await_health()?;
    let (_, primary) = write_key(&cluster, 1)?;

    // A new replication ID forces a full resync, whose snapshot never gets complete.
    let mut client = cluster.nodes[primary].client()?;
    client.expect("MSET {a}1 1 {a}2 2", "+OK\r\n")?;
    client.expect("CONFIG SET rdb-key-save-delay 1000000000", "+OK\r\n")?;
    client.expect("DEBUG CHANGE-REPL-ID", "+OK\r\n")?;
    client.say("CLIENT KILL TYPE replica")?;
    cluster.nodes[replica].await_field("loading", "1")?;
    cluster.nodes[primary].kill()?;

    cluster.nodes[replica].await_log("because it has no keys")?;
    cluster.nodes[replica].info()?.expect("role", "slave")
}

#[test]
fn a_replica_takes_over_from_a_successor_that_it_has_never_reached() -> Result<()> {
    let launch = dovetail()?;
    let mut cluster = Cluster::create(&vec![launch.clone(); 3], 0)?;
    let owner = Some(cluster.owner_of(slot_of(b"a"))?);
    let successor = cluster.add(&launch, owner)?;
    let last = cluster.add(&launch, owner)?;
    cluster.await_health()?;
    let (slot, primary) = write_key(&cluster, 2)?;
    cluster.nodes[successor].run("ACL SETUSER default -psync -sync")?;
    // On a slow machine, the data would be too old at the end.
    cluster.nodes[last]
        .run("CONFIG SET cluster-replica-no-failover yes cluster-replica-validity-factor 1000")?;
    cluster.nodes[primary].kill()?;
    cluster.await_owner(slot, successor)?;
    let port = cluster.nodes[successor].port().to_string();
    cluster.nodes[last].await_field("master_port", &port)?;
    cluster.nodes[last].run("CONFIG SET cluster-replica-no-failover no")?;
    cluster.nodes[successor].kill()?;
    cluster.await_owner(slot, last)?;
    cluster.nodes[last].client()?.expect("DBSIZE", ":1\r\n")
}
