//! Tools pass the host name of a node on to MIGRATE.

use crate::life::dovetail;
use crate::rig::Cluster;
use anyhow::{Result, ensure};
use dovetail_tests::{Node, Value, eventually};

/// Only the system's resolver understands this form of 127.0.0.1, so it counts as a host name, and needs no name server.
const HOST_NAME: &str = "127.1";

#[test]
fn a_cluster_whose_nodes_announce_names_can_be_resharded() -> Result<()> {
    let launch = dovetail()?.option("cluster-announce-ip", HOST_NAME);
    let cluster = Cluster::create(&vec![launch; 3], 0)?;
    // The key is in slot 0.
    cluster.nodes[0].run("SET {06S}cart tea")?;

    let seed = format!("{HOST_NAME}:{}", cluster.nodes[1].port());
    let (from, to) = (cluster.nodes[0].id()?, cluster.nodes[1].id()?);
    let nodes = ["--cluster-from", &from, "--cluster-to", &to];
    let slots = ["--cluster-slots", "1", "--cluster-yes"];
    eventually(&cluster.nodes, || cluster.check_agreement())?;
    cluster.tool(&[&["reshard", &seed], &nodes[..], &slots].concat())?;

    cluster.await_owner(0, 1)?;
    ensure!(cluster.nodes[1].run("GET {06S}cart")?.text() == "tea");
    Ok(())
}

#[test]
fn a_transaction_can_migrate_a_key_to_a_host_name() -> Result<()> {
    let (source, target) = (Node::start(&dovetail()?)?, Node::start(&dovetail()?)?);
    let mut client = source.client()?;
    client.run("MULTI")?;
    client.run("SET user:7 Ann")?;
    let port = target.port();
    client.run(&format!("MIGRATE {HOST_NAME} {port} user:7 0 60000"))?;
    ensure!(client.run("EXEC")? == Value::Array(vec![Value::ok(); 2]));
    ensure!(target.run("GET user:7")?.text() == "Ann");
    Ok(())
}
