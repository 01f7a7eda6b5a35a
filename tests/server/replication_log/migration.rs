//! The logs of a cluster while hash slots migrate.

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dovetail_aof::{AofItem, Reader};
use dovetail_tests::nats::Cluster;
use dovetail_tests::{Node, Server};

use crate::group::{await_stored, launch};

/// Starts a node that writes to `log`.
fn node(log: &Cluster) -> Result<Node> {
    let mut node = Node::new(&launch(log)?)?;
    node.enable_cluster()?;
    node.restart()?;
    await_stored(node.server()?)?;
    Ok(node)
}

/// Reads the payloads of all messages that `primary` has written to `log`.
fn payloads(log: &Cluster, primary: &Server) -> Result<Vec<u8>> {
    let mut client = log.client()?;
    let mut bytes = Vec::new();
    for sequence in 1..=await_stored(primary)? {
        let request = format!(r#"{{"seq":{sequence}}}"#);
        let message = client.command("$JS.API.STREAM.MSG.GET.dovetail", &request)?;
        // An announcement has no payload.
        if let Some((_, rest)) = message.split_once(r#""data":""#) {
            bytes.extend(STANDARD.decode(rest.split('"').next().unwrap_or_default())?);
        }
    }
    Ok(bytes)
}

/// The changes in the log of `primary`, such as `SET a 1`. Those of a slot migration begin with `migration: `.
fn changes(log: &Cluster, primary: &Server) -> Result<Vec<String>> {
    let mut reader = Reader::for_stream(0);
    reader.push(&payloads(log, primary)?);

    let mut changes = Vec::new();
    let mut prefix = "";
    while let Some(item) = reader.next_item()? {
        let AofItem::Command { args, .. } = item else {
            continue;
        };
        let words: Vec<_> = args.iter_from(0).map(String::from_utf8_lossy).collect();
        let command = words.join(" ");
        match words[0].to_ascii_uppercase().as_str() {
            "PING" if command == "PING slot-migration" => prefix = "migration: ",
            "EXEC" => prefix = "",
            "MULTI" | "SELECT" | "PING" | "REPLCONF" | "CLUSTER" => {}
            _ => changes.push(format!("{prefix}{command}")),
        }
    }
    Ok(changes)
}

#[test]
fn changes_of_a_slot_migration_are_tagged() -> Result<()> {
    let logs = [Cluster::start(1)?, Cluster::start(1)?];
    let nodes = vec![node(&logs[0])?, node(&logs[1])?];
    let cluster = dovetail_tests::Cluster::of(nodes, &[0..=8000, 8001..=16383])?;
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    let (mut from, mut to) = (source.client()?, target.client()?);
    let (source_id, target_id, port) = (source.id()?, target.id()?, target.port());

    // `b` is in slot 3300, which migrates atomically.
    from.expect("RPUSH b 1", ":1\r\n")?;
    let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {target_id}");
    from.expect(&request, "+OK\r\n")?;
    // `DBSIZE` leaves the key out before it is deleted.
    from.await_info("the deletion of the key", |info| {
        Ok(info.get("db0").is_none())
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

    let found = changes(&logs[0], source.server()?)?;
    let expected = [
        "RPUSH b 1",
        "migration: DEL b",
        "SET c 1",
        "migration: DEL c",
        "SET f 1",
    ];
    ensure!(found == expected, "{found:?}");

    let found = changes(&logs[1], target.server()?)?;
    let first_write = found
        .iter()
        .find(|change| !change.starts_with("migration: "));
    ensure!(
        first_write.is_some_and(|write| write == "RPUSH b 2"),
        "{found:?}"
    );
    Ok(())
}
