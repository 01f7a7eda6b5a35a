//! What tools see of nodes that join a cluster, and of those that give up their slots.

use crate::life::dovetail;
use crate::rig::{Cluster, new_node};
use anyhow::{Context as _, Result, ensure};

#[test]
fn a_node_that_has_not_answered_is_no_member_and_can_be_forgotten() -> Result<()> {
    let mut node = new_node(&dovetail()?)?;
    node.set_option("cluster-node-timeout", "600000");
    node.restart()?;
    let mut client = node.client()?;
    client.expect("CLUSTER MEET 127.0.0.1 1 1", "+OK\r\n")?;
    let nodes = client.say("CLUSTER NODES")?.text();
    let other = nodes.lines().find(|line| !line.contains("myself"));
    let words: Vec<&str> = other.context("no other node")?.split(' ').collect();
    ensure!(words[2] == "handshake", "{nodes}");
    client.cluster_info()?.expect("cluster_known_nodes", "1")?;
    client.expect(&format!("CLUSTER FORGET {}", words[0]), "+OK\r\n")?;
    ensure!(client.say("CLUSTER NODES")?.text().lines().count() == 1);
    Ok(())
}

/// `redis-cli --cluster rebalance` tells each node that was a primary at its start. One may have given away its last slot.
#[test]
fn a_replica_accepts_the_news_of_a_new_owner_and_changes_nothing() -> Result<()> {
    let mut cluster = Cluster::create(&vec![dovetail()?; 3], 0)?;
    let replica = cluster.add(&dovetail()?, Some(0))?;
    cluster.await_health()?;
    let owner = cluster.owner_of(0)?;
    let other = cluster.nodes[(owner + 1) % 3].id()?;
    let replica = &cluster.nodes[replica];
    ensure!(
        replica
            .run(&format!("CLUSTER SETSLOT 0 NODE {other}"))?
            .text()
            == "OK"
    );
    let owner = cluster.nodes[owner].id()?;
    let nodes = replica.run("CLUSTER NODES")?.text();
    let has_slot = |line: &str| line.starts_with(&owner) && line.contains(" connected 0-");
    ensure!(nodes.lines().any(has_slot), "{nodes}");
    for words in ["STABLE".to_owned(), format!("NODE {}", replica.id()?)] {
        let reply = replica
            .client()?
            .say(&format!("CLUSTER SETSLOT 0 {words}"))?
            .text();
        ensure!(
            reply == "ERR Please use SETSLOT only with masters.",
            "{reply}"
        );
    }
    Ok(())
}
