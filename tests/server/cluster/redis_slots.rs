//! Dovetail refuses atomic slot migration with Redis, but follows the migrations between nodes of Redis as a replica.

use crate::life::dovetail;
use crate::rig::{Cluster, new_node};
use crate::slot_moves::field;
use anyhow::{Context, Result, ensure};
use dovetail_tests::Client;
use dovetail_tests::Node;
use dovetail_tests::deadline::{TIMEOUT, until};
use dovetail_tests::generate::words;
use dovetail_tests::oracle::{NewerServer, launch_redis7};
use dovetail_tests::process::Launch;
use dovetail_tests::replicas::{await_same_offset, quick_replication};
use dovetail_tests::value::{Value, request};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};

/// The primaries. The first one owns the slots that move.
const REDIS: usize = 0;
const DOVETAIL: usize = 1;
const OTHER_REDIS: usize = 2;
/// The slot of the tag `b`, and some others.
const SLOT: u16 = 3_300;
const RANGES: &str = "3200 3300 3400 3400";
/// The slot of the tag `a`.
const OTHER_SLOT: u16 = 15_495;
const STRINGS: usize = 20_000;
const ADVICE: &str =
    "Move the slots key by key, for example with --cluster reshard in redis-cli 8.8 or older";

fn redis() -> Result<Launch> {
    Ok(quick_replication(NewerServer::Redis88.launch()?).option("appendonly", "yes"))
}

/// Three primaries. One slot has many strings, and the other types in both sizes.
fn cluster() -> Result<Cluster> {
    let cluster = Cluster::create(&[redis()?, dovetail()?, redis()?], 0)?;
    let mut lines: Vec<String> = (0..STRINGS)
        .map(|it| format!("SET {{b}}{it} {it}"))
        .collect();
    for (size, count) in [("small", 3), ("large", 700)] {
        for it in 0..count {
            lines.push(format!("RPUSH {{b}}list-{size} {it}"));
            lines.push(format!("HSET {{b}}hash-{size} f{it} {it}"));
            lines.push(format!("SADD {{b}}set-{size} m{it}"));
            lines.push(format!("ZADD {{b}}zset-{size} {it}.5 m{it}"));
            lines.push(format!("XADD {{b}}stream-{size} {it}-1 f {it}"));
        }
        lines.push(format!(
            "HPEXPIREAT {{b}}hash-{size} 9000000000000 FIELDS 1 f1"
        ));
        lines.push(format!("PEXPIREAT {{b}}list-{size} 9000000000000"));
        lines.push(format!("XGROUP CREATE {{b}}stream-{size} group 0"));
        lines.push(format!(
            "XREADGROUP GROUP group one COUNT 2 STREAMS {{b}}stream-{size} >"
        ));
    }
    lines.push("VADD {b}vectors VALUES 2 1 0 east".to_owned());
    lines.extend(["ARSET {b}array 1000000 far", "ARINSERT {b}array a b"].map(str::to_owned));
    let mut client = cluster.nodes[REDIS].client()?;
    for lines in lines.chunks(1_000) {
        let commands: Vec<_> = lines.iter().map(|line| words(line)).collect();
        ensure!(!client.pipeline(&commands)?.iter().any(Value::is_error));
    }
    Ok(cluster)
}

/// What clients see of the values of `cluster`.
fn contents(member: &Node) -> Result<Vec<Value>> {
    let mut lines: Vec<String> = (0..STRINGS)
        .step_by(7)
        .map(|it| format!("GET {{b}}{it}"))
        .collect();
    for size in ["small", "large"] {
        lines.extend([
            format!("LRANGE {{b}}list-{size} 0 -1"),
            format!("PEXPIRETIME {{b}}list-{size}"),
            format!("HLEN {{b}}hash-{size}"),
            format!("HPEXPIRETIME {{b}}hash-{size} FIELDS 2 f1 f2"),
            format!("SORT_RO {{b}}set-{size} ALPHA"),
            format!("ZRANGE {{b}}zset-{size} 0 -1 WITHSCORES"),
            format!("XRANGE {{b}}stream-{size} - +"),
            format!("XPENDING {{b}}stream-{size} group"),
        ]);
    }
    lines.push("VCARD {b}vectors".to_owned());
    lines.extend(["ARSCAN {b}array 0 2000000", "ARNEXT {b}array"].map(str::to_owned));
    let mut client = member.client()?;
    client.say("READONLY")?;
    client.pipeline(&lines.iter().map(|line| words(line)).collect::<Vec<_>>())
}

fn status(member: &Node, name: &str) -> Result<String> {
    let jobs = member.client()?.say("CLUSTER MIGRATION STATUS ALL")?;
    Ok(field(&jobs, name).unwrap_or_default())
}

fn import(cluster: &Cluster, target: usize) -> Result<String> {
    cluster.nodes[target]
        .run(&format!("CLUSTER MIGRATION IMPORT {RANGES}"))
        .map(|id| id.text())
}

fn move_to(cluster: &Cluster, target: usize) -> Result<()> {
    import(cluster, target)?;
    cluster.await_owner(SLOT, target)
}

/// Waits until the node stores no key at all.
fn await_empty(member: &Node) -> Result<()> {
    until("the keys are deleted", || {
        Ok(member.info()?.get("db0").is_none().then_some(()))
    })
}

fn full_resyncs(cluster: &Cluster) -> Result<Vec<u64>> {
    let count = |node: &Node| node.info()?.number("sync_full");
    cluster.nodes.iter().map(count).collect()
}

/// Appends numbers to a list until `is_over`. Each reply shows that no write was lost or repeated. Returns their number.
fn write(cluster: &Cluster, is_over: &AtomicBool) -> Result<i64> {
    let mut client = cluster.client();
    let mut count = 0;
    while !is_over.load(Ordering::SeqCst) {
        count += 1;
        let key = format!("{{b}}new{count}");
        client.call(&["SET", &key, "1"])?;
        let length = client.call(&["RPUSH", "{b}log", &key])?;
        ensure!(
            length.integer() == Some(count),
            "{length} after {count} writes"
        );
    }
    Ok(count)
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_replicas_follow_migrations_between_nodes_of_redis() -> Result<()> {
    let mut cluster = cluster()?;
    let mut replicas = Vec::new();
    for primary in [REDIS, OTHER_REDIS] {
        let launch = dovetail()?.option("cluster-allow-replica-migration", "no");
        replicas.push((cluster.add(&launch, Some(primary))?, primary));
    }
    let (resyncs, values) = (full_resyncs(&cluster)?, contents(&cluster.nodes[REDIS])?);
    let keys = |member: &Node| {
        member
            .client()?
            .say("DBSIZE")?
            .integer()
            .context("a number")
    };
    let mut source = REDIS;
    for target in [OTHER_REDIS, REDIS] {
        cluster.nodes[source].run("DEL {b}log")?;
        let is_over = AtomicBool::new(false);
        let written = std::thread::scope(|scope| {
            let writer = scope.spawn(|| write(&cluster, &is_over));
            let moved = move_to(&cluster, target);
            is_over.store(true, Ordering::SeqCst);
            moved.and(writer.join().ok().context("the writer has panicked")?)
        })?;
        let owner = &cluster.nodes[target];
        let mut client = owner.client()?;
        let log = client.say("LRANGE {b}log 0 -1")?;
        let names = log.elements().iter().map(Value::text);
        let exists: Vec<String> = std::iter::once("EXISTS".to_owned()).chain(names).collect();
        ensure!(client.call(&exists)?.integer() == Some(written));
        ensure!(
            contents(owner)? == values,
            "the values of node {target} differ"
        );
        await_empty(&cluster.nodes[source])?;
        for &(replica, primary) in &replicas {
            let member = &cluster.nodes[replica];
            await_same_offset(&[cluster.nodes[primary].server()?, member.server()?])?;
            if primary == target {
                ensure!(
                    contents(member)? == values && keys(member)? == keys(owner)?,
                    "replica {replica} differs"
                );
            } else {
                await_empty(member)?;
            }
        }
        source = target;
    }
    ensure!(full_resyncs(&cluster)? == resyncs, "{}", cluster.states());
    Ok(())
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_a_target_that_runs_redis_shows_the_advice_to_reshard() -> Result<()> {
    let cluster = Cluster::create(&[dovetail()?, redis()?, redis()?], 0)?;
    let (source, target) = (0, 1);
    import(&cluster, target)?;
    until("the target shows the advice", || {
        let error = status(&cluster.nodes[target], "last_error")?;
        Ok(error.contains(ADVICE).then_some(()))
    })?;
    cluster.await_owner(SLOT, source)
}

#[test]
fn an_atomic_migration_with_redis_is_refused_with_the_advice_to_reshard() -> Result<()> {
    let cluster = Cluster::create(&[launch_redis7()?, dovetail()?, dovetail()?], 0)?;
    let redis = cluster.nodes[REDIS].id()?;
    let slot = cluster.slot_of(DOVETAIL)?.context("it has slots")?;
    let mut client = cluster.nodes[DOVETAIL].client()?;

    let export = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {redis}");
    for reply in [
        client.say(&export)?,
        client.say(&format!("CLUSTER MIGRATION IMPORT {RANGES}"))?,
        client.call(&["AUTH", "internal connection", "secret"])?,
    ] {
        ensure!(
            reply.is_error() && reply.text().ends_with(ADVICE),
            "{reply}"
        );
    }
    client.expect("CLUSTER GETSLOTMIGRATIONS", "*0\r\n")?;

    cluster.reshard(1, DOVETAIL, REDIS)?;
    cluster.await_owner(slot, REDIS)
}

fn wire(lines: &[&str]) -> Vec<u8> {
    let requests = lines
        .iter()
        .map(|line| request(&line.split(' ').collect::<Vec<_>>()));
    requests.flatten().collect()
}

#[test]
fn a_replica_outside_a_cluster_trims_slots_in_slices() -> Result<()> {
    let (replica, listener) = (dovetail()?.start()?, TcpListener::bind("127.0.0.1:0")?);
    listener.set_nonblocking(true)?;
    let mut client = replica.client()?;
    client.say(&format!(
        "REPLICAOF 127.0.0.1 {}",
        listener.local_addr()?.port()
    ))?;
    let (socket, _) = until("the replica connects", || Ok(listener.accept().ok()))?;
    let mut primary = Client::over(socket, None, TIMEOUT)?;
    while primary.read()?.elements().first() != Some(&Value::bulk("PSYNC")) {
        primary.send_raw(b"+OK\r\n")?;
    }
    let id = "1".repeat(40);
    primary.send_raw(format!("+FULLRESYNC {id} 0\r\n$18\r\n").as_bytes())?;
    primary.send_raw(b"REDIS0010\xff\0\0\0\0\0\0\0\0")?;
    let keys: Vec<String> = (0..2_500)
        .map(|it| format!("{{a}}{it} 1 {{b}}{it} 1"))
        .collect();
    let fill = format!("MSET {}", keys.join(" "));
    let [trim_a, trim_b] =
        [OTHER_SLOT, SLOT].map(|slot| format!("TRIMSLOTS RANGES 1 {slot} {slot}"));
    primary.send_raw(&wire(&[
        &fill, "SELECT 1", &fill, &trim_a, &trim_b, "SELECT 0", "SET a 1",
    ]))?;
    until("the last change", || {
        Ok((client.say("GET a")?.text() == "1").then_some(()))
    })?;
    let info = client.info()?;
    info.record("db0")?.expect("keys", "1")?;
    ensure!(info.get("db1").is_none(), "{info}");
    ensure!(info.calls("trimslots")? != 2, "{info}");
    Ok(())
}

#[test]
fn an_aof_of_redis_with_trimslots_is_loaded_with_and_without_a_cluster() -> Result<()> {
    let trim = format!("TRIMSLOTS RANGES 1 {OTHER_SLOT} {OTHER_SLOT}");
    let log = wire(&["SET {a}old 1", "SET b 1", &trim, "SET {a}new 1"]);
    for mut node in [Node::new(&dovetail()?)?, new_node(&dovetail()?)?] {
        std::fs::write(node.dir().join("appendonly.aof"), &log)?;
        node.restart()?;
        let mut client = node.client()?;
        client.expect("KEYS {a}*", "*1\r\n$6\r\n{a}new\r\n")?;
        client.expect("DBSIZE", ":2\r\n")?;
    }
    Ok(())
}
