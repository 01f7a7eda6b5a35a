//! The rule for empty servers with real processes: a replica that has flushed its data, and the operator's way out.

use crate::group::{Make, NAME, field, start_sentinel};
use anyhow::{Result, ensure};
use dovetail_tests::oracle::launch_redis88;
use dovetail_tests::process::CONFIG_FILE;
use dovetail_tests::replicas::quick_replication;
use dovetail_tests::{Info, Launch, Node, eventually, until};

const OK: &str = "+OK\r\n";

/// A primary with two keys, its replica, and a sentinel that has seen them in sync. The sentinel cannot reach its quorum yet.
fn watched_pair(launch: &Launch) -> Result<[Node; 3]> {
    let (primary, replica) = (Node::start(launch)?, Node::start(launch)?);
    // Redis sends nothing of a snapshot until it has filled a buffer.
    let value = "x".repeat(100_000);
    primary
        .client()?
        .call(&["MSET", "a", &value, "b", &value])?;
    replica.follow(primary.public_address())?;
    replica.await_field("master_link_status", "up")?;

    let file = format!(
        "bind 127.0.0.1\n\
         sentinel monitor {NAME} 127.0.0.1 {} 2\n\
         sentinel down-after-milliseconds {NAME} 1000\n",
        primary.port()
    );
    let sentinel = start_sentinel(Make::Dovetail, &file)?;
    let mut client = sentinel.client()?;
    client.expect("SENTINEL DEBUG INFO-PERIOD 200 TILT-TRIGGER 600000", OK)?;
    until("the sentinel sees the replica in sync", || {
        let all = client.say(&format!("SENTINEL REPLICAS {NAME}"))?;
        let first = all.elements().first();
        let status = first.and_then(|fields| field(fields, "master-link-status"));
        Ok(status.filter(|status| status == "ok"))
    })?;
    Ok([primary, replica, sentinel])
}

/// Waits until the last INFO that the sentinel has of the replica shows no keys.
fn await_empty_replica(sentinel: &Node) -> Result<()> {
    let mut client = sentinel.client()?;
    until("the sentinel sees the replica empty", || {
        let reply = client.say(&format!("SENTINEL INFO-CACHE {NAME}"))?;
        let info = Info::new(reply.elements()[1].elements()[1].elements()[1].text());
        Ok((info.get("loading") == Some("0") && info.get("db0").is_none()).then_some(()))
    })
}

/// Repeats SENTINEL FAILOVER, which must be refused each time, until the log gives this reason.
fn await_refusal(sentinel: &Node, reason: &str) -> Result<()> {
    let mut client = sentinel.client()?;
    until("the reason for the refusal", || {
        let reply = client.say(&format!("SENTINEL FAILOVER {NAME}"))?;
        ensure!(reply.is_error(), "{reply}\n{}", sentinel.log());
        Ok(sentinel.log().contains(reason).then_some(()))
    })
}

fn empty_beside(primary_port: u16) -> String {
    format!("is passed over, because it is empty, and 127.0.0.1:{primary_port} does not answer")
}

#[test]
fn a_replica_that_has_flushed_its_data_for_a_resync_is_not_promoted() -> Result<()> {
    for launch in [
        Make::Dovetail.launch()?,
        quick_replication(launch_redis88()?),
    ] {
        let launch = launch
            .option("repl-diskless-load", "flushdb")
            .option("rdbcompression", "no");
        let [primary, replica, sentinel] = watched_pair(&launch)?;

        // A new replication ID forces a full resync, whose snapshot never gets complete.
        let mut client = primary.client()?;
        client.expect("CONFIG SET rdb-key-save-delay 1000000000", OK)?;
        client.expect("DEBUG CHANGE-REPL-ID", OK)?;
        client.say("CLIENT KILL TYPE replica")?;
        until("the second load", || {
            let loads = replica.log().matches("Loading DB in memory").count();
            Ok((loads == 2).then_some(()))
        })?;

        // The password keeps the replica from beginning another transfer, and the sentinel from getting an answer.
        client.expect("CONFIG SET requirepass unknown", OK)?;
        client.say("CLIENT KILL TYPE replica")?;
        client.say("CLIENT KILL TYPE normal")?;
        await_empty_replica(&sentinel)?;

        let set_quorum = format!("SENTINEL SET {NAME} quorum 1");
        sentinel.client()?.expect(&set_quorum, OK)?;
        sentinel.await_log("-failover-abort-no-good-slave")?;
        await_refusal(&sentinel, &empty_beside(primary.port()))?;
        ensure!(sentinel.named_primary(NAME)?.port() == primary.port());
    }
    Ok(())
}

#[test]
fn an_operator_ends_the_wait_with_the_commands_that_the_log_names() -> Result<()> {
    let launch = Make::Dovetail.launch()?.option("save", "");
    let [mut primary, mut replica, sentinel] = watched_pair(&launch)?;
    let (primary_port, replica_port) = (primary.port(), replica.port());

    replica.kill()?;
    primary.kill()?;
    replica.set_option("replicaof", &format!("127.0.0.1 {primary_port}"));
    replica.restart()?;
    await_empty_replica(&sentinel)?;

    await_refusal(&sentinel, &empty_beside(primary_port))?;
    let advice = format!("REPLICAOF NO ONE, and then send a sentinel SENTINEL FAILOVER {NAME}");
    ensure!(sentinel.log().contains(&advice), "{}", sentinel.log());

    replica.client()?.expect("REPLICAOF NO ONE", OK)?;
    let mut client = sentinel.client()?;
    until("the sentinel names the replica", || {
        client.say(&format!("SENTINEL FAILOVER {NAME}"))?;
        Ok((sentinel.named_primary(NAME)?.port() == replica_port).then_some(()))
    })
}

#[test]
fn a_removed_replica_does_not_keep_a_restarted_cache_down() -> Result<()> {
    let launch = Make::Dovetail.launch()?.option("save", "");
    let [mut first, mut second, mut sentinel] = watched_pair(&launch)?;
    let mut removed = Node::start(&launch)?;
    removed.follow(first.public_address())?;
    let note = format!("{NAME} 127.0.0.1 {} no-persistence", removed.port());
    eventually([&sentinel], || {
        let file = std::fs::read_to_string(sentinel.dir().join(CONFIG_FILE))?;
        ensure!(file.contains(&note), "{file}");
        Ok(())
    })?;
    sentinel.stop()?;
    removed.stop()?;

    // Both restart empty, and the named primary follows the other server.
    first.restart()?;
    second.restart()?;
    first.follow(second.public_address())?;

    // redis-sentinel can use the file in between.
    for make in [Make::Redis, Make::Dovetail] {
        let launch = Launch::bare(&make.program()?).reuse(CONFIG_FILE);
        sentinel.set_launch(&launch.flag("sentinel"));
        sentinel.restart()?;
        sentinel.run("SENTINEL FLUSHCONFIG")?;
    }
    sentinel.run("SENTINEL DEBUG INFO-PERIOD 200 TILT-TRIGGER 600000")?;
    sentinel.run(&format!(
        "SENTINEL SET {NAME} quorum 1 failover-timeout 3000"
    ))?;
    eventually([&sentinel], || {
        ensure!(sentinel.named_primary(NAME)?.port() == second.port());
        Ok(())
    })
}
