//! The feeds of a cluster while hash slots migrate.

use anyhow::{Result, ensure};
use dovetail_tests::nats::Cluster;
use dovetail_tests::process::free_port;
use dovetail_tests::{Server, until};

use crate::feed::{commands, feed};
use crate::group::{await_stored, launch};

/// Starts a node with these `slots`. Returns it with the port of its bus.
fn node(log: &Cluster, slots: &str) -> Result<(Server, u16)> {
    let bus = free_port()?;
    let launch = launch(log)?.option("cluster-enabled", "yes");
    let node = launch.option("cluster-port", &bus.to_string()).start()?;
    await_stored(&node)?;
    let request = format!("CLUSTER ADDSLOTSRANGE {slots}");
    node.client()?.expect(&request, "+OK\r\n")?;
    Ok((node, bus))
}

#[test]
fn keys_that_migrate_are_neither_deleted_nor_written_again() -> Result<()> {
    let logs = [Cluster::start(1)?, Cluster::start(1)?];
    let (source, _) = node(&logs[0], "0 8000")?;
    let (target, bus) = node(&logs[1], "8001 16383")?;
    let (mut from, mut to) = (source.client()?, target.client()?);
    let port = target.port();
    from.expect(&format!("CLUSTER MEET 127.0.0.1 {port} {bus}"), "+OK\r\n")?;
    for client in [&mut from, &mut to] {
        until("a cluster", || {
            let info = client.say("CLUSTER INFO")?.text();
            Ok(info.contains("cluster_state:ok").then_some(()))
        })?;
    }
    let source_id = from.say("CLUSTER MYID")?.text();
    let target_id = to.say("CLUSTER MYID")?.text();

    // `b` is in slot 3300, which migrates atomically.
    from.expect("RPUSH b 1", ":1\r\n")?;
    let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {target_id}");
    from.expect(&request, "+OK\r\n")?;
    until("the deletion of the key", || {
        let has_keys = from.say("INFO keyspace")?.text().contains("keys=");
        Ok((!has_keys).then_some(()))
    })?;
    to.expect("RPUSH b 2", ":2\r\n")?;

    // `c` is in slot 7365, which migrates key by key.
    from.expect("SET c 1", "+OK\r\n")?;
    to.expect(
        &format!("CLUSTER SETSLOT 7365 IMPORTING {source_id}"),
        "+OK\r\n",
    )?;
    from.expect(
        &format!("CLUSTER SETSLOT 7365 MIGRATING {target_id}"),
        "+OK\r\n",
    )?;
    from.expect(&format!("MIGRATE 127.0.0.1 {port} c 0 60000"), "+OK\r\n")?;
    from.expect("SET f 1", "+OK\r\n")?;

    let found = commands(&feed(&logs[0], &[])?, "f")?;
    ensure!(found == ["RPUSH b 1", "SET c 1", "SET f 1"], "{found:?}");
    let found = commands(&feed(&logs[1], &[])?, "b")?;
    ensure!(found == ["RPUSH b 2"], "{found:?}");

    let found = commands(&feed(&logs[0], &["--migrations"])?, "f")?;
    let deleted = ["DEL b migration:true", "DEL c migration:true"];
    ensure!([&found[1], &found[3]] == deleted, "{found:?}");
    Ok(())
}
