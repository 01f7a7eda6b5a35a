//! Failovers that a client requests while the primary works: they may lose nothing.

use crate::group::{Group, Make, NAME, OURS, Plan, field, start_sentinel};
use crate::load::{Load, ensure_kept};
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::{Launch, Node, Replicated, Sentinels, Value, until};

const BOTH: [Make; 2] = [Make::Dovetail, Make::Redis];

/// Requests failovers under load, and checks that no acknowledged write is lost.
fn ensure_lossless(servers: Make, request: &str) -> Result<()> {
    let group = Group::start(Plan::new(servers, OURS)?)?;
    for sentinel in &group.sentinels.nodes {
        // The primary may pause writes for half of this time: enough for a slow machine.
        let patience = format!("SENTINEL SET {NAME} down-after-milliseconds 60000");
        sentinel.client()?.expect(&patience, "+OK\r\n")?;
    }
    let load = Load::on(&group);
    let mut primary = group.servers.primary.public_address();
    for sentinel in &group.sentinels.nodes {
        load.go_on()?;
        // A sentinel that has just learned of the last failover does not know the state of all replicas yet.
        until("the failover to begin", || {
            let reply = sentinel.client()?.say(request)?.text();
            ensure!(
                reply == "OK" || reply.starts_with("NOGOODSLAVE "),
                "{reply}"
            );
            Ok((reply == "OK").then_some(()))
        })?;
        group.replaced(primary)?;
        load.go_on()?;
        primary = group.settled()?;
    }
    let kept = load.end()?;
    ensure_kept(&kept, group.server(primary)?).with_context(|| group.logs())
}

#[test]
fn a_replica_that_has_skipped_a_write_comes_last() -> Result<()> {
    let node = |make: Make| Node::new(&make.launch()?);
    let replicas = vec![node(Make::Redis)?, node(Make::Dovetail)?];
    let servers = Replicated::of(node(Make::Dovetail)?, replicas)?;
    servers.primary.run("JSON.SET k $ 1")?;
    until("the primary has its verdict", || {
        let info = servers.primary.run("INFO replication")?.text();
        Ok(info.contains(",skipped=json.set").then_some(()))
    })?;

    let nodes = vec![Node::new(&Launch::bare(&Make::Dovetail.program()?))?];
    let sentinels = Sentinels::of(nodes, &servers, NAME, "")?;
    let sentinel = &sentinels.nodes[0];
    until("the sentinel knows both replicas", || {
        let reply = sentinel.run(&format!("SENTINEL REPLICAS {NAME}"))?;
        let is_known = |replica: &Value| field(replica, "runid").is_some_and(|id| !id.is_empty());
        let replicas = reply.items().context("the replicas")?;
        Ok(replicas.iter().all(is_known).then_some(()))
    })?;

    sentinel.run(&format!("SENTINEL FAILOVER {NAME}"))?;
    servers.replicas[1].await_field("role", "master")
}

#[test]
fn a_requested_failover_loses_no_acknowledged_write() -> Result<()> {
    let request = format!("SENTINEL FAILOVER {NAME}");
    BOTH.into_iter()
        .try_for_each(|servers| ensure_lossless(servers, &request))
}

#[test]
fn a_coordinated_failover_loses_no_acknowledged_write() -> Result<()> {
    ensure_lossless(
        Make::Dovetail,
        &format!("SENTINEL FAILOVER {NAME} COORDINATED"),
    )
}

/// A primary with a key, and a sentinel that watches it.
fn watched(launch: Launch) -> Result<(Node, Node)> {
    let primary = Node::start(&launch)?;
    primary.client()?.expect("SET key value", "+OK\r\n")?;
    let port = primary.port();
    let file = format!("bind 127.0.0.1\nsentinel monitor {NAME} 127.0.0.1 {port} 1\n");
    let sentinel = start_sentinel(Make::Dovetail, &file)?;
    let hurry = "SENTINEL DEBUG INFO-PERIOD 200";
    sentinel.client()?.expect(hurry, "+OK\r\n")?;
    Ok((primary, sentinel))
}

/// Waits until a sentinel has an INFO of its only replica with this state of the link to the primary.
fn await_link(sentinel: &Node, status: &str) -> Result<()> {
    until("INFO of the replica", || {
        let all = sentinel
            .client()?
            .say(&format!("SENTINEL REPLICAS {NAME}"))?;
        let first = all.items().and_then(|all| all.into_iter().next());
        let seen = |name| first.as_ref().and_then(|fields| field(fields, name));
        let is_known = seen("master-host").is_some_and(|host| host == "127.0.0.1");
        Ok((is_known && seen("master-link-status").as_deref() == Some(status)).then_some(()))
    })
}

#[test]
fn a_replica_without_a_complete_copy_is_not_promoted() -> Result<()> {
    for make in BOTH {
        // The primary waits so long for further replicas that the first copy never begins.
        let launch = Launch::new(&make.program()?).option("repl-diskless-sync-delay", "86400");
        let (primary, sentinel) = watched(launch)?;
        let replica = Node::start(&Launch::new(&make.program()?))?;
        replica.follow(primary.public_address())?;
        await_link(&sentinel, "err")?;
        let mut client = sentinel.client()?;
        for option in ["", " COORDINATED"] {
            client.expect(
                &format!("SENTINEL FAILOVER {NAME}{option}"),
                "-NOGOODSLAVE No suitable replica to promote\r\n",
            )?;
        }
        ensure!(primary.client()?.say("GET key")?.text() == "value");
    }
    Ok(())
}

/// The user of the sentinel may promote replicas, but not ask the primary to hand over.
#[test]
fn only_a_coordinated_failover_needs_the_help_of_the_primary() -> Result<()> {
    let launch = Launch::new(&Make::Dovetail.program()?).option("repl-diskless-sync-delay", "0");
    let (primary, sentinel) = watched(launch.clone())?;
    let replica = Node::start(&launch)?;
    replica.follow(primary.public_address())?;
    await_link(&sentinel, "ok")?;
    primary
        .client()?
        .expect("ACL SETUSER default -failover", "+OK\r\n")?;
    let mut client = sentinel.client()?;
    let mut listener = sentinel.client()?;
    listener.say("SUBSCRIBE -failover-abort-no-handover")?;
    client.expect(&format!("SENTINEL FAILOVER {NAME} COORDINATED"), "+OK\r\n")?;
    listener.read()?;
    ensure!(primary.client()?.say("ROLE")?.items().context("a role")?[0].text() == "master");
    client.expect(&format!("SENTINEL FAILOVER {NAME}"), "+OK\r\n")?;
    until("the replica to take over", || {
        Ok((client.named_primary(NAME)? == replica.public_address()).then_some(()))
    })
}
