//! A primary that the network cuts off from all others, in clusters of Dovetail and other servers.

use crate::life::dovetail;
use crate::rig::Cluster;
use anyhow::{Result, bail, ensure};
use dovetail_tests::deadline::until;
use dovetail_tests::oracle::{NewerServer, launch_redis7};
use dovetail_tests::own_network::{self, CUT_IP, Place};
use dovetail_tests::process::Launch;
use dovetail_tests::replicas::quick_replication;

/// The primary that is cut off, and the slot of the key `a`, which it has.
const LONELY: usize = 2;
const SLOT: u16 = 15_495;

/// `first` is cut off, and `second` replaces it.
fn cut_off(first: &Launch, second: &Launch) -> Result<()> {
    let ip = CUT_IP.to_string();
    let lonely = first.clone().option("bind", &format!("{ip} 127.0.0.1"));
    let lonely = lonely.option("bind-source-addr", &ip);
    let lonely = lonely.option("cluster-announce-ip", &ip);
    // Redis takes only 127.0.0.1 for this machine.
    let open = |launch: &Launch| launch.clone().option("protected-mode", "no");
    let first = open(first);
    let second = open(second);
    let lonely = open(&lonely);
    let mut cluster = Cluster::create(&[first, second.clone(), lonely], 0)?;
    let replica = cluster.add(&second, Some(LONELY))?;
    cluster.client().call(&["SET", "a", "before"])?;
    own_network::cut(true)?;
    until("the primary without a majority refuses writes", || {
        let reply = cluster.nodes[LONELY].client()?.say("SET a lost")?;
        Ok(reply.text().contains("CLUSTERDOWN").then_some(()))
    })?;
    until("the replica has replaced it", || {
        Ok((cluster.owner_of(SLOT)? == replica).then_some(()))
    })?;
    until("the replica accepts writes", || {
        let reply = cluster.nodes[replica].client()?.say("SET a after")?;
        Ok((!reply.is_error()).then_some(()))
    })?;
    own_network::cut(false)?;
    cluster.await_owner(SLOT, replica)?;
    cluster.await_health()?;
    let found = cluster.client().call(&["GET", "a"])?.text();
    ensure!(found == "after", "{found}");
    Ok(())
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_a_primary_without_a_majority_refuses_writes_and_follows_its_replica_later()
-> Result<()> {
    let name = "partition::with_peers_a_primary_without_a_majority_refuses_writes_and_follows_its_replica_later";
    match own_network::enter(name)? {
        Place::Inside => {}
        Place::Done => return Ok(()),
        Place::Impossible => bail!("this test needs network namespaces: run it as root"),
    }
    let others = [
        launch_redis7()?,
        NewerServer::Redis8.launch()?,
        NewerServer::Valkey9.launch()?,
    ];
    for other in others {
        let other = quick_replication(other);
        cut_off(&dovetail()?, &other)?;
        cut_off(&other, &dovetail()?)?;
    }
    Ok(())
}
