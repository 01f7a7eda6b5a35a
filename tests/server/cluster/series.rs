//! Any node answers a query by label for the time series of all shards.

use crate::life::dovetail;
use crate::rig::Cluster;
use anyhow::{Context, Result, ensure};
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::Node;
use dovetail_tests::deadline::until;
use dovetail_tests::generate::words;
use dovetail_tests::process::Launch;
use dovetail_tests::value::Value;
use std::sync::atomic::{AtomicBool, Ordering};

const SERIES: usize = 40;
const ALL: &str = "TS.QUERYINDEX kind=heat";

/// Those after the empty line fail.
const QUERIES: &str = "TS.QUERYINDEX kind=heat room!=r1
TS.QUERYINDEX kind=none
TS.QUERYLABELS LABELS
TS.QUERYLABELS VALUES room FILTER kind=heat
TS.MGET FILTER room=(r0,r2)
TS.MGET LATEST WITHLABELS FILTER kind=(heat,sum)
TS.MGET SELECTED_LABELS room other FILTER kind=heat
TS.MRANGE - + FILTER kind=heat
TS.MREVRANGE 2 + WITHLABELS COUNT 2 FILTER room=r1
TS.MRANGE - + AGGREGATION min,max 3 FILTER kind=heat
TS.MRANGE 5 + EXCLUDEEMPTY FILTER kind=heat
TS.MRANGE - + WITHLABELS FILTER kind=heat GROUPBY room REDUCE sum
TS.MREVRANGE - + COUNT 2 AGGREGATION avg 2 EMPTY FILTER kind=heat GROUPBY kind REDUCE std.s
TS.MRANGE - + FILTER kind=heat GROUPBY other REDUCE max

TS.QUERYINDEX kind!=heat
TS.MGET LATEST kind=heat
TS.MRANGE - + ALIGN start FILTER kind=heat
TS.MRANGE - + FILTER kind=heat GROUPBY room REDUCE";

/// Gives `write` the commands for all series. The sum of their values depends on the order of the terms.
fn fill(mut write: impl FnMut(&[&str]) -> Result<Value>) -> Result<()> {
    let mut lines = Vec::new();
    for it in 0..SERIES {
        let room = it % 3;
        lines.push(format!("TS.CREATE s{it} LABELS kind heat room r{room}"));
        let values = (0..it % 8).map(|time| (time, 1.0 / (it + time + 1) as f64));
        lines.extend(values.map(|(time, value)| format!("TS.ADD s{it} {time} {value}")));
    }
    lines.push("TS.CREATE {s7}sum LABELS kind sum".to_owned());
    lines.push("TS.CREATERULE s7 {s7}sum AGGREGATION sum 100".to_owned());
    lines.push("TS.ADD s7 50 2".to_owned());
    for line in lines {
        let reply = write(&line.split(' ').collect::<Vec<_>>())?;
        ensure!(!reply.is_error(), "{line}: {reply}");
    }
    Ok(())
}

fn three_shards() -> Result<Cluster> {
    three_shards_of(dovetail()?.option("cluster-databases", "2"))
}

fn three_shards_of(launch: Launch) -> Result<Cluster> {
    let cluster = Cluster::create(&vec![launch; 3], 0)?;
    let mut client = cluster.client();
    fill(|words| client.call(words))?;
    await_all(&cluster)?;
    Ok(cluster)
}

/// Whether the node finds all series; false for an error. Any other result fails.
fn finds_all(member: &Node) -> Result<bool> {
    let reply = member.client()?.say(ALL)?;
    let is_whole = reply.elements().len() == SERIES;
    ensure!(is_whole || reply.is_error(), "{reply}");
    Ok(is_whole)
}

fn await_all(cluster: &Cluster) -> Result<()> {
    cluster
        .running()
        .try_for_each(|member| until("all series", || Ok(finds_all(member)?.then_some(()))))
}

/// Moves some slots with series, and queries all nodes meanwhile.
fn move_while_querying(cluster: &Cluster, from: usize, to: usize) -> Result<()> {
    let target = cluster.nodes[to].id()?;
    let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 11000 15999 NODE {target}");
    until("the migration begins", || {
        Ok(cluster.nodes[from].run(&request).ok())
    })?;
    until("the slots have moved", || {
        for member in &cluster.nodes {
            finds_all(member)?;
        }
        Ok((cluster.owner_of(11_000)? == to).then_some(()))
    })?;
    await_all(cluster)
}

#[test]
fn each_node_answers_as_a_single_server_does() -> Result<()> {
    let mut cluster = three_shards()?;
    cluster.add(&dovetail()?.option("cluster-databases", "2"), Some(1))?;
    await_all(&cluster)?;
    let single = dovetail()?.start()?;
    let mut client = single.client()?;
    fill(|words| client.call(words))?;
    for member in &cluster.nodes {
        let resp3 = (single.client_resp3()?, member.server()?.client_resp3()?);
        for (mut one, mut node) in [(single.client()?, member.client()?), resp3] {
            for (lines, fail) in QUERIES.split("\n\n").zip([false, true]) {
                for line in lines.lines() {
                    let (expected, found) = (one.say(line)?, node.say(line)?);
                    ensure!(expected.is_error() == fail, "{line}: {expected}");
                    ensure!(found == expected, "{line}:\n{found}\nand not\n{expected}");
                }
            }
        }
    }
    Ok(())
}

#[test]
fn shards_use_the_database_and_the_acl_rules_of_the_client() -> Result<()> {
    let cluster = three_shards()?;
    let (first, last) = (&cluster.nodes[0], &cluster.nodes[2]);
    let lines = ["SELECT 1", "TS.CREATE a LABELS kind heat"];
    last.client()?.pipeline(&lines.map(words))?;
    let mut client = first.client()?;
    client.expect("SELECT 1", "+OK\r\n")?;
    client.expect(ALL, "*1\r\n$1\r\na\r\n")?;
    client.expect("SELECT 0", "+OK\r\n")?;

    first.run("ACL SETUSER ann on nopass +@all -psync ~s1*")?;
    client.expect("AUTH ann x", "+OK\r\n")?;
    let refusal = client.say(ALL)?;
    ensure!(refusal.text().starts_with("NOPERM the filter"), "{refusal}");
    first.run("ACL SETUSER ann ~s*")?;
    let found = client.say(ALL)?;
    ensure!(found.elements().len() == SERIES, "{found}");
    // The series `{s7}sum` is on another shard.
    let refusal = client.say("TS.MGET FILTER kind=sum")?;
    ensure!(refusal.text().starts_with("NOPERM the filter"), "{refusal}");
    let direct = client.say("TS._SHARD 0 0 2 TS.QUERYINDEX kind=heat")?;
    ensure!(direct.text().starts_with("NOPERM"), "{direct}");

    last.run("ACL SETUSER default resetkeys ~s1*")?;
    let reply = first.client()?.say(ALL)?;
    ensure!(reply.text().contains("permission for all keys"), "{reply}");
    Ok(())
}

#[test]
fn a_caching_client_is_told_not_to_keep_the_series_of_another_shard() -> Result<()> {
    let cluster = three_shards()?;
    let mut client = cluster.nodes[0].server()?.client_resp3()?;
    client.expect("CLIENT TRACKING ON", "+OK\r\n")?;
    ensure!(!client.say("TS.MGET FILTER kind=sum")?.is_error());
    let message = client.read()?.encode();
    ensure!(message == b">2\r\n$10\r\ninvalidate\r\n*1\r\n$7\r\n{s7}sum\r\n");
    Ok(())
}

#[test]
fn a_source_takes_no_samples_while_a_migration_separates_it_from_its_destination() -> Result<()> {
    let cluster = three_shards()?;
    let slot = slot_of(b"s7");
    let owner = cluster.owner_of(slot)?;
    let (from, to) = (&cluster.nodes[owner], &cluster.nodes[(owner + 1) % 3]);
    to.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", from.id()?))?;
    from.run(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", to.id()?))?;
    let port = to.port();
    let migrate = |key: &str| from.run(&format!("MIGRATE 127.0.0.1 {port} {key} 0 60000"));

    migrate("{s7}sum")?;
    for line in [
        "TS.ADD s7 100 1",
        "TS.MADD s7 100 1",
        "TS.INCRBY s7 1",
        "TS.DEL s7 - +",
    ] {
        let reply = from.client()?.say(line)?;
        ensure!(reply.text().starts_with("TRYAGAIN"), "{line}: {reply}");
    }

    migrate("s7")?;
    let mut client = to.client()?;
    client.expect("ASKING", "+OK\r\n")?;
    client.expect("TS.ADD s7 100 1", ":100\r\n")?;
    client.expect("ASKING", "+OK\r\n")?;
    client.expect("TS.GET {s7}sum", "*2\r\n:0\r\n+2\r\n")
}

#[test]
fn a_result_is_complete_or_an_error_while_slots_move_and_shards_fail() -> Result<()> {
    let mut cluster = three_shards()?;
    let script = "return redis.call('TS.QUERYINDEX', 'kind=heat')";
    let reply = cluster.nodes[0].client()?.call(&["EVAL", script, "0"])?;
    ensure!(reply.text().contains("needs other nodes"), "{reply}");

    move_while_querying(&cluster, 2, 0)?;
    cluster.nodes[1].kill()?;
    ensure!(!finds_all(&cluster.nodes[0])?);
    cluster.nodes[1].restart()?;
    await_all(&cluster)
}

#[test]
fn a_result_is_complete_while_linearizable_shards_hand_slots_over() -> Result<()> {
    let launch = dovetail()?.option("replication-mode", "quorum");
    let cluster = three_shards_of(launch.option("replication-copies", "1"))?;
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            while !is_over.load(Ordering::SeqCst) {
                finds_all(&cluster.nodes[1])?;
            }
            anyhow::Ok(())
        });
        let mut moves = [(2, 0), (0, 2)].repeat(3).into_iter();
        let moved = moves.try_for_each(|(from, to)| move_while_querying(&cluster, from, to));
        is_over.store(true, Ordering::SeqCst);
        moved.and(reader.join().ok().context("the reader has panicked")?)
    })
}
