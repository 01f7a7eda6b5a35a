//! How a node starts and ends, its file, and its port for other nodes.

use crate::life::dovetail;
use crate::rig::as_node;
use anyhow::{Context, Result, ensure};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::deadline::until;
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::{Launch, Server, TempDir, free_port};
use dovetail_tests::setup::usable_pollers;
use std::fs;

/// A node and its port of the cluster bus.
fn start(launch: &Launch) -> Result<(Server, u16)> {
    let bus_port = free_port()?;
    Ok((as_node(launch, bus_port).start()?, bus_port))
}

/// Introduces two nodes, and waits until the second one is connected to the first. Returns the name of the first.
fn meet((first, bus_port): &(Server, u16), second: &Server, port: u16) -> Result<String> {
    let meet = format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}");
    second.client()?.expect(&meet, "+OK\r\n")?;
    let id = first.client()?.say("CLUSTER MYID")?.text();
    await_line(second, &id, |line| line.contains(" connected"))?;
    Ok(id)
}

/// Waits until `witness` has a line about `node` that is right.
fn await_line(witness: &Server, id: &str, is_right: impl Fn(&str) -> bool) -> Result<()> {
    until("the other node knows it", || {
        let nodes = witness.client()?.say("CLUSTER NODES")?.text();
        let line = nodes.lines().find(|line| line.starts_with(id));
        Ok(line.is_some_and(&is_right).then_some(()))
    })
}

#[test]
fn a_second_process_cannot_be_the_same_node() -> Result<()> {
    let (first, _) = start(&dovetail()?)?;
    let file = first.dir().join("nodes.conf");
    // This replaces the file, and the new one must be locked as well.
    let change = "CONFIG SET cluster-announce-hostname example";
    first.client()?.expect(change, "+OK\r\n")?;
    first.client()?.expect("CLUSTER SAVECONFIG", "+OK\r\n")?;
    let before = fs::read(&file)?;
    let name = file.to_str().context("a path that is text")?;
    for other in [dovetail()?, launch_redis7()?] {
        let other = as_node(&other, free_port()?).option("cluster-config-file", name);
        let mut second = other.spawn(free_port()?)?;
        ensure!(second.wait_exit()? == 1, "{}", second.log());
        ensure!(second.log().contains("nodes.conf"), "{}", second.log());
    }
    ensure!(fs::read(&file)? == before, "the file was changed");
    first.client()?.expect("PING", "+PONG\r\n")
}

#[test]
fn a_damaged_file_stops_the_start_and_stays_as_it_is() -> Result<()> {
    let folder = TempDir::new()?;
    let file = folder.path().join("nodes.conf");
    let text = "\nvars currentEpoch many lastVoteEpoch 0\n";
    fs::write(&file, text)?;
    let mut server = as_node(&dovetail()?, free_port()?).spawn_in(folder, free_port()?)?;
    ensure!(server.wait_exit()? == 1, "{}", server.log());
    let reason = "nodes.conf: line 2 of the cluster configuration file is damaged: 'many' should be a number";
    ensure!(server.log().contains(reason), "{}", server.log());
    ensure!(fs::read_to_string(&file)? == text, "the file was changed");
    Ok(())
}

/// How many hash slots have an owner.
fn assigned(server: &Server) -> Result<u32> {
    let info = server.client()?.say("CLUSTER INFO")?.text();
    let mut lines = info.lines();
    let count = lines.find_map(|line| line.strip_prefix("cluster_slots_assigned:"));
    Ok(count.context("the number of slots")?.parse()?)
}

#[test]
fn a_killed_node_has_all_changes_that_it_has_confirmed() -> Result<()> {
    let launch = as_node(&dovetail()?, free_port()?);
    let mut server = launch.start()?;
    let mut slots = 0;
    for changes in [1, 2, 3, 10, 40] {
        let mut client = server.client()?;
        for _ in 0..changes {
            client.expect(&format!("CLUSTER ADDSLOTS {slots}"), "+OK\r\n")?;
            slots += 1;
        }
        // The journal has the last change, `nodes.conf` perhaps not yet.
        let port = server.port();
        server = launch.spawn_in(server.into_dir(), port)?;
        server.wait_ready()?;
        ensure!(assigned(&server)? == slots, "not {slots}: {}", server.log());
    }
    Ok(())
}

#[test]
fn other_servers_can_start_with_the_file_of_a_killed_node() -> Result<()> {
    let launch = as_node(&dovetail()?, free_port()?);
    let server = launch.start()?;
    let file = server.dir().join("nodes.conf");
    server.client()?.expect("CLUSTER ADDSLOTS 7", "+OK\r\n")?;
    until("the file has the slot", || {
        let text = fs::read_to_string(&file)?;
        Ok(text.contains("connected 7\n").then_some(()))
    })?;
    let folder = server.into_dir();
    let port = free_port()?;
    let redis = as_node(&launch_redis7()?, free_port()?);
    let mut server = redis.spawn_in(folder, port)?;
    server.wait_ready()?;
    ensure!(assigned(&server)? == 1, "{}", server.log());
    Ok(())
}

#[test]
fn a_backup_of_the_file_counts_more_than_the_journal() -> Result<()> {
    let launch = as_node(&dovetail()?, free_port()?);
    let mut server = launch.start()?;
    let mut client = server.client()?;
    client.expect("CLUSTER SAVECONFIG", "+OK\r\n")?;
    let file = server.dir().join("nodes.conf");
    let backup = fs::read(&file)?;
    client.expect("CLUSTER ADDSLOTS 7", "+OK\r\n")?;
    server.signal("TERM")?;
    ensure!(server.wait_exit()? == 0, "{}", server.log());
    let text = fs::read_to_string(&file)?;
    ensure!(
        text.contains("connected 7\n"),
        "the last change is missing: {text}"
    );
    fs::write(&file, &backup)?;
    let mut server = launch.spawn_in(server.into_dir(), free_port()?)?;
    server.wait_ready()?;
    ensure!(
        assigned(&server)? == 0,
        "the journal has replaced the backup"
    );
    Ok(())
}

/// A node whose file cannot be written from now on, and the folder that is missing.
fn without_folder(behavior: &str) -> Result<(Server, std::path::PathBuf)> {
    let folder = TempDir::new()?;
    let missing = folder.path().join("state");
    fs::create_dir(&missing)?;
    let launch = as_node(&dovetail()?, free_port()?);
    let launch = launch.option("cluster-config-file", "state/nodes.conf");
    let launch = launch.option("cluster-config-save-behavior", behavior);
    let launch = launch.option("appendonly", "no").option("save", "3600 1");
    let mut server = launch.spawn_in(folder, free_port()?)?;
    server.wait_ready()?;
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
    ensure!(server.wait_exit()? == 1, "{}", server.log());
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
    let first = start(&dovetail()?)?;
    let second = start(&dovetail()?)?;
    let id = meet(&first, &second.0, first.0.port())?;
    let mut client = first.0.client()?;
    client.expect(
        "CONFIG SET cluster-announce-hostname here.example",
        "+OK\r\n",
    )?;
    await_line(&second.0, &id, |line| line.contains(",here.example "))?;
    client.expect("CONFIG SET availability-zone eu-1a", "+OK\r\n")?;
    let mut other = second.0.client()?;
    until("the other node tells clients the zone", || {
        let shards = other.say("CLUSTER SHARDS")?.to_string();
        Ok(shards.contains("eu-1a").then_some(()))
    })?;
    let port = free_port()?;
    client.expect(&format!("CONFIG SET port {port}"), "+OK\r\n")?;
    await_line(&second.0, &id, |line| line.contains(&format!(":{port}@")))
}

#[test]
fn the_bus_works_over_every_poller_and_a_change_keeps_its_connections() -> Result<()> {
    let first = start(&dovetail()?.option("io-threads", "2"))?;
    let second = start(&dovetail()?)?;
    let id = meet(&first, &second.0, first.0.port())?;
    for poller in usable_pollers() {
        let mut client = first.0.client()?;
        client.expect(&format!("CONFIG SET poller {poller}"), "+OK\r\n")?;
        let name = format!("{}.example", poller.replace('_', "-"));
        let change = format!("CONFIG SET cluster-announce-hostname {name}");
        client.expect(&change, "+OK\r\n")?;
        await_line(&second.0, &id, |line| line.contains(&name))?;
    }
    let log = second.0.log();
    ensure!(!log.contains("does not answer"), "{log}");
    Ok(())
}

#[test]
fn nodes_with_tls_accept_only_each_other() -> Result<()> {
    let certificates = Certificates::new()?;
    let with_tls = |launch: Launch| -> Result<(Server, u16, u16)> {
        let tls_port = free_port()?;
        let launch = certificates
            .serve(launch, tls_port)
            .option("tls-cluster", "yes");
        let (server, bus_port) = start(&launch)?;
        Ok((server, bus_port, tls_port))
    };
    let (first, bus_port, tls_port) = with_tls(dovetail()?)?;
    let first = (first, bus_port);
    let (redis, ..) = with_tls(launch_redis7()?)?;
    meet(&first, &redis, tls_port)?;
    let (second, ..) = with_tls(dovetail()?)?;
    meet(&first, &second, tls_port)?;
    let (stranger, _) = start(&dovetail()?)?;
    let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", first.0.port(), first.1);
    stranger.client()?.expect(&meet, "+OK\r\n")?;
    until("the connection without TLS is refused", || {
        Ok(first.0.log().contains("TLS connection from").then_some(()))
    })?;
    let nodes = first.0.client()?.say("CLUSTER NODES")?.text();
    ensure!(nodes.lines().count() == 3, "{nodes}");
    Ok(())
}
