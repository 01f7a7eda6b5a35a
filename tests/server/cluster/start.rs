//! How a node starts and ends, its file, and its port for other nodes.

use crate::life::dovetail;
use crate::rig::{new_node, start_node};
use anyhow::{Context, Result, ensure};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::deadline::until;
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::free_port;
use dovetail_tests::setup::usable_pollers;
use dovetail_tests::{Launch, Node};
use std::fs;

/// Introduces two nodes, and waits until the second one is connected to the first. Returns the name of the first.
fn meet(first: &Node, second: &Node) -> Result<String> {
    second.meet(first)?;
    let id = first.id()?;
    await_line(second, &id, |line| line.contains(" connected"))?;
    Ok(id)
}

/// Waits until `witness` has a line about `node` that is right.
fn await_line(witness: &Node, id: &str, is_right: impl Fn(&str) -> bool) -> Result<()> {
    until("the other node knows it", || {
        let nodes = witness.client()?.say("CLUSTER NODES")?.text();
        let line = nodes.lines().find(|line| line.starts_with(id));
        Ok(line.is_some_and(&is_right).then_some(()))
    })
}

#[test]
fn a_second_process_cannot_be_the_same_node() -> Result<()> {
    let first = start_node(&dovetail()?)?;
    let file = first.dir().join("nodes.conf");
    // This replaces the file, and the new one must be locked as well.
    let change = "CONFIG SET cluster-announce-hostname example";
    first.client()?.expect(change, "+OK\r\n")?;
    first.client()?.expect("CLUSTER SAVECONFIG", "+OK\r\n")?;
    let before = fs::read(&file)?;
    let name = file.to_str().context("a path that is text")?;
    for other in [dovetail()?, launch_redis7()?] {
        let mut second = new_node(&other.option("cluster-config-file", name))?;
        second.spawn()?;
        ensure!(second.server_mut()?.wait_exit()? == 1, "{}", second.log());
        ensure!(second.log().contains("nodes.conf"), "{}", second.log());
    }
    ensure!(fs::read(&file)? == before, "the file was changed");
    first.client()?.expect("PING", "+PONG\r\n")
}

#[test]
fn a_damaged_file_stops_the_start_and_stays_as_it_is() -> Result<()> {
    let mut server = new_node(&dovetail()?)?;
    let file = server.dir().join("nodes.conf");
    let text = "\nvars currentEpoch many lastVoteEpoch 0\n";
    fs::write(&file, text)?;
    server.spawn()?;
    ensure!(server.server_mut()?.wait_exit()? == 1, "{}", server.log());
    let reason = "nodes.conf: line 2 of the cluster configuration file is damaged: 'many' should be a number";
    ensure!(server.log().contains(reason), "{}", server.log());
    ensure!(fs::read_to_string(&file)? == text, "the file was changed");
    Ok(())
}

/// How many hash slots have an owner.
fn assigned(server: &Node) -> Result<u32> {
    server
        .client()?
        .cluster_info()?
        .parse("cluster_slots_assigned")
}

#[test]
fn a_killed_node_has_all_changes_that_it_has_confirmed() -> Result<()> {
    let mut server = start_node(&dovetail()?)?;
    let mut slots = 0;
    for changes in [1, 2, 3, 10, 40] {
        let mut client = server.client()?;
        for _ in 0..changes {
            client.expect(&format!("CLUSTER ADDSLOTS {slots}"), "+OK\r\n")?;
            slots += 1;
        }
        // The journal has the last change, `nodes.conf` perhaps not yet.
        server.restart()?;
        ensure!(assigned(&server)? == slots, "not {slots}: {}", server.log());
    }
    Ok(())
}

#[test]
fn other_servers_can_start_with_the_file_of_a_killed_node() -> Result<()> {
    let mut server = start_node(&dovetail()?)?;
    let file = server.dir().join("nodes.conf");
    server.client()?.expect("CLUSTER ADDSLOTS 7", "+OK\r\n")?;
    until("the file has the slot", || {
        let text = fs::read_to_string(&file)?;
        Ok(text.contains("connected 7\n").then_some(()))
    })?;
    server.set_launch(&launch_redis7()?);
    server.restart()?;
    ensure!(assigned(&server)? == 1, "{}", server.log());
    Ok(())
}

#[test]
fn a_backup_of_the_file_counts_more_than_the_journal() -> Result<()> {
    let mut server = start_node(&dovetail()?)?;
    let mut client = server.client()?;
    client.expect("CLUSTER SAVECONFIG", "+OK\r\n")?;
    let file = server.dir().join("nodes.conf");
    let backup = fs::read(&file)?;
    client.expect("CLUSTER ADDSLOTS 7", "+OK\r\n")?;
    server.stop()?;
    let text = fs::read_to_string(&file)?;
    ensure!(
        text.contains("connected 7\n"),
        "the last change is missing: {text}"
    );
    fs::write(&file, &backup)?;
    server.restart()?;
    ensure!(
        assigned(&server)? == 0,
        "the journal has replaced the backup"
    );
    Ok(())
}

/// A node whose file cannot be written from now on, and the folder that is missing.
fn without_folder(behavior: &str) -> Result<(Node, std::path::PathBuf)> {
    let launch = dovetail()?
        .option("cluster-config-file", "state/nodes.conf")
        .option("cluster-config-save-behavior", behavior)
        .option("appendonly", "no")
        .option("save", "3600 1");
    let mut server = new_node(&launch)?;
    let missing = server.dir().join("state");
    fs::create_dir(&missing)?;
    server.restart()?;
    let slots = "CLUSTER ADDSLOTSRANGE 0 16383";
    server.client()?.expect(slots, "+OK\r\n")?;
    until("the node serves clients", || {
        let reply = server.client()?.say("SET key value")?;
        Ok((!reply.is_error()).then_some(()))
    })?;
    fs::remove_dir_all(&missing)?;
    Ok((server, missing))
}

#[test]
fn a_node_that_cannot_write_its_file_saves_its_data_and_ends() -> Result<()> {
    let (mut server, _) = without_folder("sync")?;
    let reply = server.client()?.say("CLUSTER BUMPEPOCH");
    ensure!(
        reply.is_err(),
        "the client has learned of an epoch that is on no disk: {reply:?}"
    );
    ensure!(server.server_mut()?.wait_exit()? == 1, "{}", server.log());
    let log = server.log();
    ensure!(
        log.contains("This node ends, because after a restart it could vote twice"),
        "{log}"
    );
    let snapshot = fs::read(server.dir().join("dump.rdb"))?;
    ensure!(snapshot.windows(5).any(|part| part == b"value"), "{log}");
    Ok(())
}

#[test]
fn a_node_goes_on_without_its_file_if_the_operator_wants_that() -> Result<()> {
    let (server, missing) = without_folder("best-effort")?;
    let mut client = server.client()?;
    ensure!(
        !client.say("CLUSTER BUMPEPOCH")?.is_error(),
        "{}",
        server.log()
    );
    client.expect("GET key", "$5\r\nvalue\r\n")?;
    fs::create_dir(&missing)?;
    until("the node writes its file again", || {
        Ok(missing.join("nodes.conf").is_file().then_some(()))
    })
}

#[test]
fn other_nodes_learn_at_once_what_config_set_announces() -> Result<()> {
    let first = start_node(&dovetail()?)?;
    let second = start_node(&dovetail()?)?;
    let id = meet(&first, &second)?;
    let mut client = first.client()?;
    client.expect(
        "CONFIG SET cluster-announce-hostname here.example",
        "+OK\r\n",
    )?;
    await_line(&second, &id, |line| line.contains(",here.example "))?;
    client.expect("CONFIG SET availability-zone eu-1a", "+OK\r\n")?;
    let mut other = second.client()?;
    until("the other node tells clients the zone", || {
        let shards = other.say("CLUSTER SHARDS")?.to_string();
        Ok(shards.contains("eu-1a").then_some(()))
    })?;
    let port = free_port()?;
    client.expect(&format!("CONFIG SET port {port}"), "+OK\r\n")?;
    await_line(&second, &id, |line| line.contains(&format!(":{port}@")))
}

#[test]
fn the_bus_works_over_every_poller_and_a_change_keeps_its_connections() -> Result<()> {
    let first = start_node(&dovetail()?.option("io-threads", "2"))?;
    let second = start_node(&dovetail()?)?;
    let id = meet(&first, &second)?;
    for poller in usable_pollers() {
        let mut client = first.client()?;
        client.expect(&format!("CONFIG SET poller {poller}"), "+OK\r\n")?;
        let name = format!("{}.example", poller.replace('_', "-"));
        let change = format!("CONFIG SET cluster-announce-hostname {name}");
        client.expect(&change, "+OK\r\n")?;
        await_line(&second, &id, |line| line.contains(&name))?;
    }
    let log = second.log();
    ensure!(!log.contains("does not answer"), "{log}");
    Ok(())
}

#[test]
fn nodes_with_tls_accept_only_each_other() -> Result<()> {
    let certificates = Certificates::new()?;
    let with_tls = |launch: Launch| -> Result<Node> {
        let tls_port = free_port()?;
        let launch = certificates.serve(launch, tls_port);
        let mut node = start_node(&launch.option("tls-cluster", "yes"))?;
        node.set_public_address(([127, 0, 0, 1], tls_port).into());
        Ok(node)
    };
    let first = with_tls(dovetail()?)?;
    let others = [with_tls(launch_redis7()?)?, with_tls(dovetail()?)?];
    for other in &others {
        meet(&first, other)?;
    }
    let stranger = start_node(&dovetail()?)?;
    stranger.meet(&first)?;
    first.await_log("TLS connection from")?;
    let nodes = first.client()?.say("CLUSTER NODES")?.text();
    ensure!(nodes.lines().count() == 3, "{nodes}");
    Ok(())
}
