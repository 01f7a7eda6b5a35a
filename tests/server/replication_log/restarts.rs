//! A primary restarts from its AOF, which is ahead of the log, or is an old one.

use std::fs;

use anyhow::{Result, ensure};
use dovetail_tests::Launch;
use dovetail_tests::deadline::patiently;
use dovetail_tests::durable::{aof_folder, stop};
use dovetail_tests::nats::Cluster;
use dovetail_tests::process::TempDir;
use dovetail_tests::replicas::{await_same_offset, ensure_same_digests, quick_replication};
use dovetail_tests::setup::subject;

use crate::group::{
    Network, await_log, await_problem, await_published, await_stored, ensure_no_gap, launch,
    restart, start_follower,
};

#[test]
fn changes_that_only_the_aof_has_reach_the_log_after_crashes() -> Result<()> {
    let log = Cluster::start(1)?;
    let durable = launch(&log)?.option("appendonly", "yes");
    let durable = durable.option("appendfsync", "always");
    let network = Network::to(&log)?;
    let cut_off = durable.clone().without("replication-log");
    let cut_off = cut_off.option("replication-log", &network.addresses());
    let primary = cut_off.start()?;
    await_stored(&primary)?;
    let copy = start_follower(&log)?;
    await_same_offset(&[&primary, &copy])?;

    // The stream has commands between these changes that the AOF does not have.
    network.set_silent(true);
    let mut client = primary.client()?;
    for request in [
        "INCR a",
        "PUBLISH channel message",
        "SELECT 2",
        "INCR b",
        "WAIT 1 1",
        "INCR c",
    ] {
        ensure!(!client.say(request)?.is_error(), "{request}");
    }

    // The second process does not reach the log either, and serves no data.
    let primary = restart(&cut_off, primary)?;
    await_log(&primary, "Not serving clients")?;
    // Otherwise the broker would wait for an answer of the first process.
    network.cut();
    let primary = restart(&durable, primary)?;
    primary.client()?.expect("INCR last", ":1\r\n")?;

    patiently(|| ensure_same_digests(&[&primary, &copy]))?;
    copy.client()?.expect("GET a", "$1\r\n1\r\n")?;
    await_published(&copy)?;
    ensure_no_gap(&copy)?;
    primary.client()?.await_field("sync_full", "0")
}

#[test]
fn a_primary_says_why_its_log_does_not_advance() -> Result<()> {
    let log = Cluster::start(1)?;
    let patient = launch(&log)?.without("repl-diskless-sync-delay");
    let primary = patient.option("repl-diskless-sync-delay", "3600").start()?;
    await_problem(
        &primary,
        "The log does not advance: this server sends it no data yet",
    )?;
    await_log(&primary, "Alert (replication-log)")?;

    let mut client = primary.client()?;
    client.expect("CONFIG SET repl-diskless-sync-delay 0", "+OK\r\n")?;
    await_stored(&primary)?;
    await_log(&primary, "Over (replication-log)")
}

#[test]
fn a_replica_keeps_what_the_restored_aof_of_its_primary_lacks() -> Result<()> {
    let plain = quick_replication(Launch::new(&subject()?));
    let durable = plain.clone().option("appendonly", "yes");
    let durable = durable.option("appendfsync", "always");
    let primary = durable.start()?;
    let port = primary.port();
    let replica = plain
        .option("replicaof", &format!("127.0.0.1 {port}"))
        .start()?;
    primary.client()?.expect("SET from backup", "+OK\r\n")?;
    await_same_offset(&[&primary, &replica])?;

    let (dir, backup) = (stop(primary)?, TempDir::new()?);
    fs::create_dir(aof_folder(backup.path()))?;
    for file in fs::read_dir(aof_folder(dir.path()))? {
        let file = file?;
        fs::copy(
            file.path(),
            aof_folder(backup.path()).join(file.file_name()),
        )?;
    }
    let mut primary = durable.spawn_in(dir, port)?;
    primary.wait_ready()?;
    primary.client()?.expect("SET from newer", "+OK\r\n")?;
    await_same_offset(&[&primary, &replica])?;

    drop(primary);
    let mut restored = durable.spawn_in(backup, port)?;
    restored.wait_ready()?;
    await_log(&replica, "it has come back with older data")?;
    replica.client()?.expect("GET from", "$5\r\nnewer\r\n")
}
