//! A log that was purged, lacks messages, or has those of strangers.

use anyhow::{Result, ensure};
use dovetail_tests::dataset;
use dovetail_tests::deadline::patiently;
use dovetail_tests::nats::Cluster;
use dovetail_tests::replicas::{await_same_offset, ensure_same_digests};

use crate::group::{
    await_log, await_problem, await_state, await_stored, follower, launch, restart,
};
use crate::log::{Log, each_log};

each_log! {
    on_kafka:
        messages_of_strangers_are_ignored,
        followers_with_a_mistyped_name_create_nothing,
        changes_and_snapshots_may_be_longer_than_a_message;
    on_own_kafka:
        a_missing_message_is_noticed_and_replaced_by_a_new_snapshot,
        a_deleted_snapshot_is_replaced_for_a_new_follower;
}

#[test]
fn a_purged_stream_begins_again() -> Result<()> {
    let log = Cluster::start(1)?;
    let primary = launch(&log)?.start()?;
    let copy = follower(&log)?.start()?;
    await_same_offset(&[&primary, &copy])?;
    log.client()?.command("$JS.API.STREAM.PURGE.dovetail", "")?;
    primary.client()?.expect("SET after:purge 1", "+OK\r\n")?;
    ensure_same_digests(&[&primary, &copy])
}

fn a_missing_message_is_noticed_and_replaced_by_a_new_snapshot(log: Log) -> Result<()> {
    let primary = launch(&log)?.start()?;
    await_state(&primary, "publishing")?;
    let mut client = primary.client()?;
    let mut sequences = Vec::new();
    for number in 0..20 {
        client.expect(&format!("SET key:{number} {number}"), "+OK\r\n")?;
        sequences.push(await_stored(&primary)?);
    }
    log.delete_message(sequences[10])?;
    let copy = follower(&log)?.start()?;
    patiently(|| ensure_same_digests(&[&primary, &copy]))?;
    ensure!(
        copy.log().contains("are missing before message"),
        "{}",
        copy.log()
    );
    Ok(())
}

fn messages_of_strangers_are_ignored(log: Log) -> Result<()> {
    let primary = launch(&log)?.start()?;
    let copy = follower(&log)?.start()?;
    await_same_offset(&[&primary, &copy])?;
    for text in ["*1\r\n$8\r\nFLUSHALL\r\n", "hello"] {
        log.write("changes", text)?;
        primary.client()?.say("INCR counter")?;
    }
    log.write("snapshots", "x")?;
    primary.client()?.expect("SET last 1", "+OK\r\n")?;
    ensure_same_digests(&[&primary, &copy])?;
    let late = follower(&log)?.start()?;
    ensure_same_digests(&[&primary, &copy, &late])?;
    ensure!(
        copy.log().contains("another program has written it"),
        "{}",
        copy.log()
    );
    Ok(())
}

fn followers_with_a_mistyped_name_create_nothing(log: Log) -> Result<()> {
    // The second follower would find what the first has created.
    for _ in 0..2 {
        let copy = follower(&log)?.start()?;
        await_problem(&copy, "No changes from the log: there is no ")?;
        await_log(&copy, "check the name of the log")?;
    }
    Ok(())
}

fn a_deleted_snapshot_is_replaced_for_a_new_follower(log: Log) -> Result<()> {
    let primary = launch(&log)?.start()?;
    dataset::fill(&mut primary.client()?)?;
    await_stored(&primary)?;
    log.delete_first_snapshot()?;
    let copy = follower(&log)?.start()?;
    patiently(|| ensure_same_digests(&[&primary, &copy]))
}

fn changes_and_snapshots_may_be_longer_than_a_message(log: Log) -> Result<()> {
    let launch = || anyhow::Ok(launch(&log)?.option("rdbcompression", "no"));
    let value = vec![b'v'; 2 << 20];
    let alone = launch()?.without("replication-log").start()?;
    alone
        .client()?
        .call(&[b"SET".as_slice(), b"early", &value])?;
    alone.client()?.expect("SAVE", "+OK\r\n")?;
    let primary = restart(&launch()?, alone)?;
    let copy = follower(&log)?.start()?;
    patiently(|| ensure_same_digests(&[&primary, &copy]))?;
    primary
        .client()?
        .call(&[b"SET".as_slice(), b"late", &value])?;
    patiently(|| ensure_same_digests(&[&primary, &copy]))?;
    copy.client()?.expect("DBSIZE", ":2\r\n")
}

#[test]
fn many_and_long_changes_pass_and_the_log_forgets_old_ones() -> Result<()> {
    let log = Cluster::start(1)?;
    let primary = launch(&log)?.start()?;
    let copy = follower(&log)?.start()?;
    await_same_offset(&[&primary, &copy])?;
    let mut client = primary.client()?;
    let value = vec![b'v'; 5 << 20];
    let mut first = 1;
    for number in 0..40_u32 {
        let key = format!("long:{}", number % 4);
        let reply = client.call(&[b"SET".as_slice(), key.as_bytes(), &value])?;
        ensure!(reply.text() == "OK", "{reply}");
        await_same_offset(&[&primary, &copy])?;
        let info = log.client()?.command("$JS.API.STREAM.INFO.dovetail", "")?;
        let text = info.split("\"first_seq\":").nth(1).unwrap_or_default();
        first = text.split(',').next().unwrap_or_default().parse()?;
        if first > 1 {
            break;
        }
    }
    ensure!(first > 1, "the log keeps everything");
    ensure_same_digests(&[&primary, &copy, &follower(&log)?.start()?])
}

#[test]
fn changes_wait_while_the_log_is_full() -> Result<()> {
    let log = Cluster::start(1)?;
    let config = |bytes: u32| {
        format!(
            "{{\"name\":\"dovetail\",\"subjects\":[\"dovetail.changes\",\"dovetail.snapshots\"],\
             \"retention\":\"limits\",\"storage\":\"file\",\"num_replicas\":1,\"discard\":\"new\",\"max_msgs\":-1,\
             \"max_consumers\":-1,\"max_bytes\":{bytes}}}"
        )
    };
    log.client()?
        .command("$JS.API.STREAM.CREATE.dovetail", &config(100_000))?;
    let primary = launch(&log)?.start()?;
    let copy = follower(&log)?.start()?;
    await_same_offset(&[&primary, &copy])?;
    let value = "v".repeat(50_000);
    for number in 0..4 {
        let line = format!("SET key:{number} {value}");
        primary.client()?.expect(&line, "+OK\r\n")?;
    }
    await_state(&primary, "waiting")?;
    let problem = primary
        .client()?
        .info()?
        .text("replication_log_problem")?
        .to_owned();
    ensure!(problem.contains("maximum bytes exceeded"), "{problem}");
    log.client()?
        .command("$JS.API.STREAM.UPDATE.dovetail", &config(10_000_000))?;
    ensure_same_digests(&[&primary, &copy])
}
