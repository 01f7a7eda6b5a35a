//! Slots move between Dovetail and real nodes of Redis 8.8, by `CLUSTER MIGRATION IMPORT`.

use crate::life::dovetail;
use crate::rig::{Cluster, Member};
use crate::slot_moves::field;
use anyhow::{Context, Result, ensure};
use dovetail_tests::deadline::until;
use dovetail_tests::generate::words;
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::process::Launch;
use dovetail_tests::replicas::{await_same_offset, quick_replication};
use dovetail_tests::value::Value;
use std::sync::atomic::{AtomicBool, Ordering};

/// The primaries. The first one owns the slots that move.
const REDIS: usize = 0;
const DOVETAIL: usize = 1;
const OTHER_REDIS: usize = 2;
/// The slot of the tag `b`, and some others.
const SLOT: u16 = 3_300;
const RANGES: &str = "3200 3300 3400 3400";
const STRINGS: usize = 20_000;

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
    let mut client = cluster.members[REDIS].client()?;
    for lines in lines.chunks(1_000) {
        let commands: Vec<_> = lines.iter().map(|line| words(line)).collect();
        ensure!(!client.pipeline(&commands)?.iter().any(Value::is_error));
    }
    Ok(cluster)
}

/// What clients see of the values of `cluster`.
fn contents(member: &Member) -> Result<Vec<Value>> {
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

fn status(member: &Member, name: &str) -> Result<String> {
    let jobs = member.client()?.say("CLUSTER MIGRATION STATUS ALL")?;
    Ok(field(&jobs, name).unwrap_or_default())
}

fn import(cluster: &Cluster, target: usize) -> Result<String> {
    cluster.members[target].say(&format!("CLUSTER MIGRATION IMPORT {RANGES}"))
}

fn move_to(cluster: &Cluster, target: usize) -> Result<()> {
    import(cluster, target)?;
    cluster.await_owner(SLOT, target)
}

/// Waits until the node stores no key at all.
fn await_empty(member: &Member) -> Result<()> {
    until("the keys are deleted", || {
        Ok((!member.say("INFO keyspace")?.contains("db0")).then_some(()))
    })
}

fn full_resyncs(cluster: &Cluster) -> Result<Vec<String>> {
    let counts = cluster.members.iter().map(|member| {
        let stats = member.say("INFO stats")?;
        let line = stats.lines().find(|line| line.starts_with("sync_full:"));
        Ok(line.context("the count")?.to_owned())
    });
    counts.collect()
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
fn with_peers_slots_move_in_all_directions_under_writes_and_replicas_follow() -> Result<()> {
    let mut cluster = cluster()?;
    let mut replicas = Vec::new();
    for (launch, primary) in [
        (dovetail()?, REDIS),
        (dovetail()?, DOVETAIL),
        (redis()?, DOVETAIL),
        (dovetail()?, OTHER_REDIS),
    ] {
        let launch = launch.option("cluster-allow-replica-migration", "no");
        replicas.push((cluster.add(&launch, Some(primary))?, primary));
    }
    let (resyncs, values) = (full_resyncs(&cluster)?, contents(&cluster.members[REDIS])?);
    let keys = |member: &Member| {
        member
            .client()?
            .say("DBSIZE")?
            .integer()
            .context("a number")
    };
    let mut source = REDIS;
    for target in [DOVETAIL, OTHER_REDIS, REDIS] {
        cluster.members[source].say("DEL {b}log")?;
        let is_over = AtomicBool::new(false);
        let written = std::thread::scope(|scope| {
            let writer = scope.spawn(|| write(&cluster, &is_over));
            let moved = move_to(&cluster, target);
            is_over.store(true, Ordering::SeqCst);
            moved.and(writer.join().ok().context("the writer has panicked")?)
        })?;
        let owner = &cluster.members[target];
        let mut client = owner.client()?;
        let log = client.say("LRANGE {b}log 0 -1")?;
        let names = log.elements().iter().map(Value::text);
        let exists: Vec<String> = std::iter::once("EXISTS".to_owned()).chain(names).collect();
        ensure!(client.call(&exists)?.integer() == Some(written));
        ensure!(
            contents(owner)? == values,
            "the values of node {target} differ"
        );
        await_empty(&cluster.members[source])?;
        for &(replica, primary) in &replicas {
            let member = &cluster.members[replica];
            await_same_offset(&[cluster.members[primary].server()?, member.server()?])?;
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
fn with_peers_no_key_is_lost_if_either_node_cancels_or_is_killed() -> Result<()> {
    let mut cluster = cluster()?;
    let values = contents(&cluster.members[REDIS])?;
    for (source, target) in [(REDIS, DOVETAIL), (DOVETAIL, REDIS)] {
        for (node, is_killed) in [
            (source, false),
            (target, false),
            (source, true),
            (target, true),
        ] {
            let task = import(&cluster, target)?;
            until("the source has begun", || {
                Ok((status(&cluster.members[source], "id")? == task).then_some(()))
            })?;
            if is_killed {
                cluster.members[node].kill()?;
                cluster.members[node].restart()?;
            } else {
                cluster.members[node].say("CLUSTER MIGRATION CANCEL ALL")?;
            }
            // Redis would try again. The move may have been complete already.
            cluster.members[target].say("CLUSTER MIGRATION CANCEL ALL")?;
            cluster.await_health()?;
            until(
                "one of the two nodes has all keys, and the other one none",
                || {
                    let owner = cluster.owner_of(SLOT)?;
                    let other = cluster.members[source + target - owner].say("INFO keyspace")?;
                    Ok(
                        (!other.contains("db0") && contents(&cluster.members[owner])? == values)
                            .then_some(()),
                    )
                },
            )?;
            if cluster.owner_of(SLOT)? == target {
                cluster.await_owner(SLOT, target)?;
                move_to(&cluster, source)?;
                await_empty(&cluster.members[target])?;
            }
        }
        move_to(&cluster, target)?;
        await_empty(&cluster.members[source])?;
    }
    Ok(())
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_no_msetex_is_lost_and_functions_follow_the_keys() -> Result<()> {
    let cluster = Cluster::create(&[redis()?, dovetail()?, redis()?], 0)?;
    let (ours, theirs) = (&cluster.members[DOVETAIL], &cluster.members[REDIS]);
    // The paused target cannot finish before the MSETEX.
    ours.say("CLIENT PAUSE 600000 WRITE")?;
    import(&cluster, DOVETAIL)?;
    until("the source has begun", || {
        Ok((!status(theirs, "id")?.is_empty()).then_some(()))
    })?;
    theirs.client()?.expect("MSETEX 1 b 5", ":1\r\n")?;
    ours.say("CLIENT UNPAUSE")?;
    until("the import fails", || {
        Ok(status(ours, "last_error")?.contains("MSETEX").then_some(()))
    })?;
    until("the source has noticed", || {
        Ok((status(theirs, "state")? == "failed").then_some(()))
    })?;
    move_to(&cluster, DOVETAIL)?;
    let library = "#!lua name=lib\nredis.register_function('f', function(keys) return redis.call('GET', keys[1]) end)";
    ours.client()?.call(&["FUNCTION", "LOAD", library])?;
    move_to(&cluster, OTHER_REDIS)?;
    cluster.members[OTHER_REDIS]
        .client()?
        .expect("FCALL f 1 b", "$1\r\n5\r\n")
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_slots_stay_if_redis_lacks_a_value_and_move_with_passwords() -> Result<()> {
    let cluster = cluster()?;
    let values = contents(&cluster.members[REDIS])?;
    for member in &cluster.members {
        member.say("ACL SETUSER node on >secret +@all ~* &*")?;
        member.say("CONFIG SET masteruser node masterauth secret")?;
    }
    let (ours, theirs) = (&cluster.members[DOVETAIL], &cluster.members[REDIS]);
    let await_error = |member: &Member, part: &str| {
        until(part, || {
            Ok(status(member, "last_error")?.contains(part).then_some(()))
        })?;
        member.say("CLUSTER MIGRATION CANCEL ALL")
    };
    import(&cluster, DOVETAIL)?;
    await_error(ours, "cluster-trusted-networks")?;
    ours.say("CONFIG SET cluster-trusted-networks 127.0.0.1")?;
    move_to(&cluster, DOVETAIL)?;
    await_empty(theirs)?;
    for lines in [
        &["JSON.SET {b}x $ 1"][..],
        &["SADD {b}x m", "SEXPIRE {b}x 1000 MEMBERS 1 m"],
    ] {
        lines.iter().try_for_each(|line| ours.say(line).map(drop))?;
        import(&cluster, REDIS)?;
        await_error(theirs, "cannot store some of the values")?;
        ours.client()?.expect("DEL {b}x", ":1\r\n")?;
        await_empty(theirs)?;
    }
    move_to(&cluster, REDIS)?;
    ensure!(contents(theirs)? == values);
    Ok(())
}
