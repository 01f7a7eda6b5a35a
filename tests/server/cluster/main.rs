//! Tests of clusters: whole nodes, and the cluster bus alone with nodes of Redis and Valkey.

#![forbid(unsafe_code)]

mod aggregate;
mod clients;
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
use dovetail_tests::deadline::until;
use dovetail_tests::oracle::{NewerServer, launch_redis7};
use dovetail_tests::process::{Launch, Server, free_port};
use node::DovetailNode;
use rig::{NODE_TIMEOUT_MS, as_node};

/// Starts a node of another server; returns it with its port of the bus.
fn start(launch: &Launch) -> Result<(Server, u16)> {
    let bus_port = free_port()?;
    Ok((as_node(launch, bus_port).start()?, bus_port))
}

fn id_of(server: &Server) -> Result<NodeId> {
    let id = server.client()?.say("CLUSTER MYID")?.text();
    NodeId::parse(id.as_bytes()).context("the name of a node")
}

fn nodes_of(server: &Server) -> Result<String> {
    Ok(server.client()?.say("CLUSTER NODES")?.text())
}

fn is_ok(server: &Server) -> Result<bool> {
    let info = server.client()?.say("CLUSTER INFO")?.text();
    Ok(info.contains("cluster_state:ok"))
}

/// Two primaries of another server and one of Dovetail share the slots. One of the former is killed. Its replica needs
/// two votes, so Dovetail must agree that it has failed, and vote.
fn replace_primary(launch: &Launch) -> Result<()> {
    let servers = [start(launch)?, start(launch)?, start(launch)?];
    let [first, second, replica] = &servers;
    let dovetail = DovetailNode::start(Micros::from_millis(NODE_TIMEOUT_MS))?;
    first
        .0
        .client()?
        .expect("CLUSTER ADDSLOTSRANGE 0 5000", "+OK\r\n")?;
    let slots = "CLUSTER ADDSLOTSRANGE 5001 10000";
    second.0.client()?.expect(slots, "+OK\r\n")?;
    let slots: SlotSet = (10_001..16_384).collect();
    dovetail.with(move |bus| bus.add_slots(&slots))??;
    for (server, bus_port) in &servers[1..] {
        let meet = format!("CLUSTER MEET 127.0.0.1 {} {bus_port}", server.port());
        first.0.client()?.expect(&meet, "+OK\r\n")?;
    }
    let address = NodeAddress {
        ip: Some("127.0.0.1".parse()?),
        name: None,
        port: first.0.port(),
        secondary_port: 0,
        bus_port: first.1,
    };
    dovetail.with(move |bus| bus.meet(address))?;
    until("all nodes can serve clients", || {
        let view = dovetail.with(|bus| (bus.view().is_ok, bus.view().nodes.len()))?;
        let are_ok = servers.iter().map(|(server, _)| is_ok(server));
        let are_ok = are_ok.collect::<Result<Vec<_>>>()?;
        Ok((view == (true, 4) && are_ok == [true; 3]).then_some(()))
    })?;
    let primary = id_of(&first.0)?;
    let replicate = format!("CLUSTER REPLICATE {primary}");
    until("the replica knows its primary", || {
        let reply = replica.0.client()?.say(&replicate)?.encode();
        Ok((reply == b"+OK\r\n").then_some(()))
    })?;
    let replica_id = id_of(&replica.0)?;
    until("the replica has its copy, and Dovetail knows it", || {
        let info = replica.0.client()?.say("INFO replication")?.text();
        let is_known = dovetail.with(move |bus| {
            let view = bus.view();
            let mut nodes = view.nodes.iter();
            nodes.any(|node| node.id == replica_id && node.primary == Some(primary))
        })?;
        Ok((is_known && info.contains("master_link_status:up")).then_some(()))
    })?;
    first.0.signal("KILL")?;
    until("the replica has replaced its primary", || {
        let owner = dovetail.with(|bus| bus.view().owner(0).map(|node| node.id))?;
        Ok((owner == Some(replica_id)).then_some(()))
    })?;
    until("the other servers have no doubts about Dovetail", || {
        let id = dovetail.with(|bus| bus.view().me().id)?.to_string();
        let nodes = nodes_of(&second.0)?;
        let line = nodes.lines().find(|line| line.starts_with(&id));
        let line = line.context("the node is a member")?;
        let is_healthy = line.contains(" master ") && line.ends_with("connected 10001-16383");
        Ok((is_healthy && is_ok(&second.0)?).then_some(()))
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
