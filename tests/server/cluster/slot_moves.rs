//! Whole hash slots move between nodes that are killed, have replicas, and use TLS and passwords.

use crate::life::dovetail;
use crate::rig::Cluster;
use anyhow::{Context, Result, ensure};
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::Client;
use dovetail_tests::Node;
use dovetail_tests::certificates::Certificates;
use dovetail_tests::deadline::until;
use dovetail_tests::eventually;
use dovetail_tests::generate::{Family, MODULE_TAG, Plan, words};
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::process::free_port;
use dovetail_tests::replicas::await_same_offset;
use dovetail_tests::value::Value;

/// The node that owns the slots that move, the one that gets them, and the replica of that.
const SOURCE: usize = 2;
const TARGET: usize = 1;
const REPLICA: usize = 3;
/// The slot of the tag `a`, and some others.
const SLOT: u16 = 15_495;
const RANGE: &str = "15000 15999";
const KEYS: usize = 200;

/// Three primaries, and a replica of the node that will get slots. All keys are in one slot.
fn cluster() -> Result<Cluster> {
    let mut cluster = Cluster::create(&vec![dovetail()?; 3], 0)?;
    cluster.add(&dovetail()?, Some(TARGET))?;
    fill(&cluster)?;
    Ok(cluster)
}

fn fill(cluster: &Cluster) -> Result<()> {
    let mut client = cluster.client();
    for number in 0..KEYS {
        let key = format!("{{a}}{number}");
        let value = number.to_string();
        client.call(&["SET", &key, &value])?;
    }
    Ok(())
}

fn ensure_complete(cluster: &Cluster) -> Result<()> {
    let mut client = cluster.client();
    for number in 0..KEYS {
        let found = client.call(&["GET", &format!("{{a}}{number}")])?.text();
        ensure!(found == number.to_string(), "key {number} is {found:?}");
    }
    Ok(())
}

fn begin(cluster: &Cluster) -> Result<()> {
    let target = cluster.nodes[TARGET].id()?;
    let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {RANGE} NODE {target}");
    cluster.nodes[SOURCE].run(&request).map(drop)
}

/// A field of the first item of a reply, which is a list of maps.
pub(crate) fn field(reply: &Value, name: &str) -> Option<String> {
    let fields = reply.items()?.first()?.items()?;
    let mut pairs = fields.chunks(2).filter(|pair| pair.len() == 2);
    pairs.find_map(|pair| (pair[0].text() == name).then(|| pair[1].text()))
}

/// Waits until the latest job of a node has ended, and returns how.
fn end_of(member: &Node) -> Result<String> {
    until("the move has ended", || {
        let jobs = member.client()?.say("CLUSTER GETSLOTMIGRATIONS")?;
        let state = field(&jobs, "state").context("there is a job")?;
        let has_ended = ["success", "failed", "cancelled"].contains(&state.as_str());
        Ok(has_ended.then_some(state))
    })
}

fn await_keys(member: &Node, count: usize) -> Result<()> {
    until(&format!("the node has {count} keys of the slot"), || {
        let found = member
            .client()?
            .say(&format!("CLUSTER COUNTKEYSINSLOT {SLOT}"))?;
        Ok((found.integer() == i64::try_from(count).ok()).then_some(()))
    })
}

/// The target takes over only when its replica has all keys. So while that is frozen, a move has all keys at the target,
/// but does not end.
fn begin_without_end(cluster: &Cluster) -> Result<()> {
    cluster.nodes[REPLICA].server()?.signal("STOP")?;
    begin(cluster)?;
    await_keys(&cluster.nodes[TARGET], KEYS)
}

fn move_again(cluster: &Cluster) -> Result<()> {
    cluster.await_health()?;
    begin(cluster)?;
    let state = end_of(&cluster.nodes[SOURCE])?;
    ensure!(state == "success", "{state}: {}", cluster.states());
    cluster.await_owner(SLOT, TARGET)?;
    await_keys(&cluster.nodes[SOURCE], 0)?;
    ensure_complete(cluster)
}

#[test]
fn a_killed_target_deletes_what_had_arrived_and_gets_the_slots_with_the_next_move() -> Result<()> {
    let mut cluster = cluster()?;
    begin_without_end(&cluster)?;
    cluster.nodes[TARGET].kill()?;
    cluster.nodes[REPLICA].kill()?;
    ensure!(end_of(&cluster.nodes[SOURCE])? == "failed");
    cluster.nodes[TARGET].restart()?;
    await_keys(&cluster.nodes[TARGET], 0)?;
    let nodes = cluster.nodes[TARGET].run("CLUSTER NODES")?.text();
    ensure!(!nodes.contains("-<-"), "{nodes}");
    cluster.nodes[REPLICA].restart()?;
    ensure_complete(&cluster)?;
    move_again(&cluster)
}

#[test]
fn values_of_modules_move_with_their_slot() -> Result<()> {
    ensure!(slot_of(MODULE_TAG.as_bytes()) == SLOT);
    let cluster = cluster()?;
    let plan = Plan {
        seed: 1,
        families: Family::MODULES.to_vec(),
        commands: 2_000,
        senders: 1,
        listeners: 0,
    };
    let mut source = cluster.nodes[SOURCE].client()?;
    for batch in plan.commands().chunks(20) {
        source.pipeline(batch)?;
    }
    // The rule is an example of data that no payload of DUMP has.
    for line in [
        "TS.CREATE {a}from",
        "TS.CREATE {a}to LABELS moved yes",
        "TS.CREATERULE {a}from {a}to AGGREGATION sum 10",
    ] {
        source.expect(line, "+OK\r\n")?;
    }
    source.expect("TS.ADD {a}from 1 5", ":1\r\n")?;
    let digest = source.say("DEBUG DIGEST")?.text();
    move_again(&cluster)?;
    let target = &cluster.nodes[TARGET];
    let replica = &cluster.nodes[REPLICA];
    await_same_offset(&[target.server()?, replica.server()?])?;
    for member in [target, replica] {
        ensure!(
            member.run("DEBUG DIGEST")?.text() == digest,
            "the values differ"
        );
    }
    let mut client = target.client()?;
    client.expect("TS.ADD {a}from 11 1", ":11\r\n")?;
    client.expect("TS.GET {a}to", "*2\r\n:0\r\n+5\r\n")?;
    client.expect("TS.QUERYINDEX moved=yes", "*1\r\n$5\r\n{a}to\r\n")?;
    source.expect("TS.QUERYINDEX moved=yes", "*1\r\n$5\r\n{a}to\r\n")
}

#[test]
fn rules_of_time_series_miss_no_sample_while_their_slot_moves() -> Result<()> {
    const PAIRS: usize = 300;
    let cluster = cluster()?;
    let for_each_pair = |line: &str| -> Vec<_> {
        let line_of = |pair: usize| words(&line.replace('#', &pair.to_string()));
        (0..PAIRS).map(line_of).collect()
    };
    let mut source = cluster.nodes[SOURCE].client()?;
    // Large chunks make the copy take many iterations.
    source.pipeline(&for_each_pair("TS.CREATE {a}from# CHUNK_SIZE 16384"))?;
    source.pipeline(&for_each_pair("TS.CREATE {a}to# CHUNK_SIZE 16384"))?;
    source.pipeline(&for_each_pair(
        "TS.CREATERULE {a}from# {a}to# AGGREGATION sum 1",
    ))?;
    begin(&cluster)?;
    for time in 0.. {
        let replies = source.pipeline(&for_each_pair(&format!("TS.ADD {{a}}from# {time} 1")))?;
        if replies.iter().any(Value::is_error) {
            break;
        }
    }
    cluster.await_owner(SLOT, TARGET)?;
    let mut target = cluster.nodes[TARGET].client()?;
    let samples = target.pipeline(&for_each_pair("TS.RANGE {a}from# - +"))?;
    let buckets = target.pipeline(&for_each_pair("TS.RANGE {a}to# - + LATEST"))?;
    ensure!(
        !samples[0].is_error() && samples == buckets,
        "a destination lacks samples"
    );
    Ok(())
}

#[test]
fn a_killed_source_keeps_its_slots() -> Result<()> {
    let mut cluster = cluster()?;
    begin_without_end(&cluster)?;
    cluster.nodes[SOURCE].kill()?;
    ensure!(end_of(&cluster.nodes[TARGET])? == "failed");
    await_keys(&cluster.nodes[TARGET], 0)?;
    cluster.nodes[REPLICA].server()?.signal("CONT")?;
    cluster.nodes[SOURCE].restart()?;
    ensure_complete(&cluster)?;
    move_again(&cluster)
}

#[test]
fn flushall_ends_a_move_and_leaves_no_key() -> Result<()> {
    let cluster = cluster()?;
    begin_without_end(&cluster)?;
    cluster.nodes[SOURCE].run("FLUSHALL")?;
    ensure!(end_of(&cluster.nodes[SOURCE])? == "failed");
    await_keys(&cluster.nodes[TARGET], 0)?;
    cluster.nodes[REPLICA].server()?.signal("CONT")?;
    fill(&cluster)?;
    move_again(&cluster)
}

/// Only a node that logs in may send slots, and all connections between nodes use TLS.
fn protected_cluster(certificates: &Certificates) -> Result<Cluster> {
    let protected = || {
        let launch = certificates.serve(dovetail()?, free_port()?);
        let launch = launch.option("tls-cluster", "yes");
        anyhow::Ok(launch.option("tls-replication", "yes"))
    };
    let mut cluster = Cluster::create(&[protected()?, protected()?, protected()?], 0)?;
    cluster.add(&protected()?, Some(TARGET))?;
    for member in &cluster.nodes {
        member.run("ACL SETUSER mover on >secret +@all ~* &*")?;
        member.run("CONFIG SET masteruser mover masterauth secret")?;
        member.run("ACL SETUSER default -cluster|syncslots")?;
    }
    fill(&cluster)?;
    Ok(cluster)
}

#[test]
fn the_target_can_ask_for_slots_and_cancel_with_tls_and_passwords() -> Result<()> {
    let certificates = Certificates::new()?;
    let cluster = protected_cluster(&certificates)?;
    let target = &cluster.nodes[TARGET];
    let import = || {
        anyhow::Ok(
            target
                .run(&format!("CLUSTER MIGRATION IMPORT {RANGE}"))?
                .text(),
        )
    };
    let status = |id: &str, name: &str| -> Result<String> {
        let jobs = target
            .client()?
            .say(&format!("CLUSTER MIGRATION STATUS ID {id}"))?;
        field(&jobs, name).with_context(|| format!("the job has a field {name}"))
    };
    cluster.nodes[REPLICA].server()?.signal("STOP")?;
    let id = import()?;
    await_keys(target, KEYS)?;
    ensure!(status(&id, "operation")? == "import");
    let cancelled = target
        .client()?
        .say(&format!("CLUSTER MIGRATION CANCEL ID {id}"))?;
    ensure!(cancelled.integer() == Some(1), "{cancelled}");
    ensure!(status(&id, "state")? == "canceled");
    await_keys(target, 0)?;
    ensure_complete(&cluster)?;
    cluster.nodes[REPLICA].server()?.signal("CONT")?;
    ensure!(end_of(&cluster.nodes[SOURCE])? == "failed");

    cluster.await_health()?;
    let id = import()?;
    until("the slots have arrived", || {
        Ok((status(&id, "state")? == "completed").then_some(()))
    })?;
    cluster.await_owner(SLOT, TARGET)?;

    let mut source = cluster.nodes[SOURCE].client()?;
    until(
        "the source knows by the same id that they have left",
        || {
            let jobs = source.say(&format!("CLUSTER MIGRATION STATUS ID {id}"))?;
            Ok((field(&jobs, "state").as_deref() == Some("completed")).then_some(()))
        },
    )?;
    eventually(&cluster.nodes, || {
        let info = source.cluster_info()?;
        info.expect("cluster_slot_migration_active_tasks", "0")?;
        info.expect("cluster_slot_migration_active_trim_running", "0")?;
        info.expect(
            "cluster_slot_migration_active_trim_current_job_trimmed",
            &KEYS.to_string(),
        )
    })?;
    ensure_complete(&cluster)
}

#[test]
fn setslot_succeeds_when_the_replicas_know_of_the_change() -> Result<()> {
    let cluster = cluster()?;
    let source = cluster.nodes[SOURCE].id()?;
    let request = format!("CLUSTER SETSLOT {SLOT} IMPORTING {source} TIMEOUT");
    let replica = &cluster.nodes[REPLICA];
    let mut client = cluster.nodes[TARGET].client()?;
    replica.server()?.signal("STOP")?;
    let refusal = "-NOREPLICAS Not enough good replicas to write.\r\n";
    client.expect(&format!("{request} 1"), refusal)?;
    replica.server()?.signal("CONT")?;
    // 0 is without a limit.
    client.expect(&format!("{request} 0"), "+OK\r\n")?;
    let nodes = replica.run("CLUSTER NODES")?.text();
    ensure!(nodes.contains(&format!("[{SLOT}-<-{source}]")), "{nodes}");

    // The replica could not serve the slot if the target failed now.
    let own = cluster.nodes[TARGET].id()?;
    let request = format!("CLUSTER SETSLOT {SLOT} NODE {own} TIMEOUT");
    replica.server()?.signal("STOP")?;
    client.expect(&format!("{request} 1"), refusal)?;
    let nodes = cluster.nodes[TARGET].run("CLUSTER NODES")?.text();
    ensure!(nodes.contains(&format!("[{SLOT}-<-{source}]")), "{nodes}");
    replica.server()?.signal("CONT")?;
    await_same_offset(&[cluster.nodes[TARGET].server()?, replica.server()?])?;
    let nodes = replica.run("CLUSTER NODES")?.text();
    ensure!(nodes.contains(&format!("[{SLOT}-<-{source}]")), "{nodes}");
    client.expect(&format!("{request} 0"), "+OK\r\n")?;
    cluster.await_owner(SLOT, TARGET)
}

#[test]
fn a_slot_that_another_client_closes_is_not_taken() -> Result<()> {
    let cluster = cluster()?;
    let [source, own] = [SOURCE, TARGET].map(|member| cluster.nodes[member].id());
    let source = source?;
    let own = own?;
    let target = &cluster.nodes[TARGET];
    let [mut client, mut other] = [target.client()?, target.client()?];
    let say = |client: &mut Client, words: &str| {
        client.send(
            &format!("CLUSTER SETSLOT {SLOT} {words} TIMEOUT 0")
                .split(' ')
                .collect::<Vec<_>>(),
        )
    };
    say(&mut client, &format!("IMPORTING {source}"))?;
    ensure!(client.read()?.text() == "OK");
    let replica = cluster.nodes[REPLICA].server()?;
    replica.signal("STOP")?;
    say(&mut client, &format!("NODE {own}"))?;
    target.await_field("blocked_clients", "1")?;
    say(&mut other, "STABLE")?;
    target.await_field("blocked_clients", "2")?;
    replica.signal("CONT")?;
    let reply = client.read()?.text();
    ensure!(reply.contains("does not arrive any more"), "{reply}");
    ensure!(other.read()?.text() == "OK");
    cluster.await_owner(SLOT, SOURCE)
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_slots_move_from_valkey_and_back() -> Result<()> {
    let valkey = NewerServer::Valkey9.launch()?;
    let cluster = Cluster::create(&[dovetail()?, dovetail()?, valkey], 0)?;
    fill(&cluster)?;
    move_again(&cluster)?;
    let valkey = cluster.nodes[SOURCE].id()?;
    cluster.nodes[TARGET].run(&format!(
        "CLUSTER MIGRATESLOTS SLOTSRANGE {RANGE} NODE {valkey}"
    ))?;
    ensure!(end_of(&cluster.nodes[TARGET])? == "success");
    cluster.await_owner(SLOT, SOURCE)?;
    ensure_complete(&cluster)
}
