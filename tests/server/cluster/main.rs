//! Tests of clusters: whole nodes, and the cluster bus alone with nodes of Redis and Valkey.

#![forbid(unsafe_code)]

mod admission;
mod aggregate;
mod clients;
mod host_names;
mod last_replicas;
mod life;
mod members;
mod node;
mod partition;
mod proofs;
mod quorum;
mod redis_slots;
mod replies;
mod rig;
mod search;
mod search_definitions;
mod series;
mod silent_target;
mod slot_moves;
mod start;
mod writers;

use anyhow::{Context, Result};
use dovetail_base::Micros;
use dovetail_cluster::{NodeAddress, NodeId, SlotSet};
use dovetail_tests::oracle::{NewerServer, launch_redis7};
use dovetail_tests::{Launch, Node, until};
use node::DovetailNode;
use rig::{NODE_TIMEOUT_MS, start_node};

fn id_of(node: &Node) -> Result<NodeId> {
    NodeId::parse(node.id()?.as_bytes()).context("the name of a node")
}

fn is_ok(node: &Node) -> Result<bool> {
    Ok(node.client()?.cluster_info()?.text("cluster_state")? == "ok")
}

/// Two primaries of another server and one of Dovetail share the slots. One of the former is killed. Its replica needs
/// two votes, so Dovetail must agree that it has failed, and vote.
fn replace_primary(launch: &Launch) -> Result<()> {
    let servers = [
        start_node(launch)?,
        start_node(launch)?,
        start_node(launch)?,
    ];
    let [first, second, replica] = &servers;
    let dovetail = DovetailNode::start(Micros::from_millis(NODE_TIMEOUT_MS))?;
    first.run("CLUSTER ADDSLOTSRANGE 0 5000")?;
    second.run("CLUSTER ADDSLOTSRANGE 5001 10000")?;
    let slots: SlotSet = (10_001..16_384).collect();
    dovetail.with(move |bus| bus.add_slots(&slots))??;
    first.meet(second)?;
    first.meet(replica)?;
    let address = NodeAddress {
        ip: Some("127.0.0.1".parse()?),
        name: None,
        port: first.port(),
        secondary_port: 0,
        bus_port: first.bus_port()?,
    };
    dovetail.with(move |bus| bus.meet(address))?;
    until("all nodes can serve clients", || {
        let view = dovetail.with(|bus| (bus.view().is_ok, bus.view().nodes.len()))?;
        let are_ok = servers.iter().map(is_ok);
        let are_ok = are_ok.collect::<Result<Vec<_>>>()?;
        Ok((view == (true, 4) && are_ok == [true; 3]).then_some(()))
    })?;
    let primary = id_of(first)?;
    let replicate = format!("CLUSTER REPLICATE {primary}");
    until("the replica knows its primary", || {
        Ok(replica.run(&replicate).ok())
    })?;
    let replica_id = id_of(replica)?;
    until("the replica has its copy, and Dovetail knows it", || {
        let info = replica.info()?;
        let is_known = dovetail.with(move |bus| {
            let view = bus.view();
            let mut nodes = view.nodes.iter();
            nodes.any(|node| node.id == replica_id && node.primary == Some(primary))
        })?;
        Ok((is_known && info.text("master_link_status")? == "up").then_some(()))
    })?;
    first.server()?.signal("KILL")?;
    until("the replica has replaced its primary", || {
        let owner = dovetail.with(|bus| bus.view().owner(0).map(|node| node.id))?;
        Ok((owner == Some(replica_id)).then_some(()))
    })?;
    until("the other servers have no doubts about Dovetail", || {
        let id = dovetail.with(|bus| bus.view().me().id)?.to_string();
        let nodes = second.run("CLUSTER NODES")?.text();
        let line = nodes.lines().find(|line| line.starts_with(&id));
        let line = line.context("the node is a member")?;
        let is_healthy = line.contains(" master ") && line.ends_with("connected 10001-16383");
        Ok((is_healthy && is_ok(second)?).then_some(()))
    })
}

#[test]
fn a_replica_of_redis_7_is_elected_with_the_vote_of_dovetail() -> Result<()> {
    replace_primary(&launch_redis7()?)
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_replicas_of_newer_servers_are_elected_with_the_vote_of_dovetail() -> Result<()> {
    replace_primary(&NewerServer::Redis8.launch()?)?;
    replace_primary(&NewerServer::Valkey9.launch()?)?;
    Ok(())
}
