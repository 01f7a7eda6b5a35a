//! An entry that a producer sends again after a restart is not added twice.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::send_entries;
use dovetail_tests::durable::{await_no_child, start_in_dir, stop};
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::setup::{self, ShortError};
use dovetail_tests::{Launch, Setup, one_poller};

one_poller! {
    a_retry_after_a_restart_gets_the_id_of_the_first_entry,
    #[ignore = "needs Redis 7.0"]
    a_snapshot_with_idempotent_ids_is_a_file_for_redis_7,
}

/// A way to store the dataset: the options of the server, and the command that writes the file.
const STORAGES: &[(&str, &str, &str)] = &[
    ("no", "yes", "SAVE"),
    ("yes", "yes", "PING"),
    ("yes", "no", "BGREWRITEAOF"),
    ("yes", "yes", "BGREWRITEAOF"),
];

/// `first` gets entries and stops. `second` loads its files and gets the same entries again. It must reply with the
/// same ids, except for the first `forgotten` entries.
fn retry(
    first: &Launch,
    second: &Launch,
    storage: (&str, &str, &str),
    forgotten: usize,
) -> Result<()> {
    let (log, preamble, write) = storage;
    let options = |launch: &Launch| {
        let launch = launch.clone().option("appendonly", log);
        let launch = launch.option("aof-use-rdb-preamble", preamble);
        // A slow machine must not let the ids expire.
        launch.option("stream-idmp-duration", "86400")
    };
    let server = options(first).start()?;
    let mut client = server.client()?;
    let ids = send_entries(&mut client)?;
    let reply = client.say(write)?;
    ensure!(!reply.is_error(), "{write}: {reply}");
    await_no_child(&mut client)?;
    let server = start_in_dir(&options(second), stop(server)?)?;
    let mut client = server.client()?;
    let again = send_entries(&mut client)?;
    ensure!(again[forgotten..] == ids[forgotten..], "the ids differ");
    client.expect("XLEN sent", ":3\r\n")
}

fn a_retry_after_a_restart_gets_the_id_of_the_first_entry(setup: &Setup) -> Result<()> {
    let ours = setup.launch();
    for storage in STORAGES {
        retry(&ours, &ours, *storage, 0).with_context(|| format!("{storage:?}"))?;
    }
    let newest = ours.option("rdb-format", "redis88");
    retry(&newest, &newest, STORAGES[0], 0)
}

fn a_snapshot_with_idempotent_ids_is_a_file_for_redis_7(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    send_entries(&mut client)?;
    client.expect("SAVE", "+OK\r\n")?;
    let dir = stop(server)?;
    ensure!(fs::read(dir.path().join("dump.rdb"))?.starts_with(b"REDIS0010"));
    let redis = start_in_dir(&dovetail_tests::oracle::launch_redis7()?, dir)?;
    redis.client()?.expect("XLEN sent", ":3\r\n")
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_idempotent_ids_cross_between_dovetail_and_redis_8_8() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let ours = setup.launch().option("rdb-format", "redis88");
        let theirs = NewerServer::Redis88.launch()?;
        for storage in [STORAGES[0], STORAGES[1], STORAGES[3]] {
            retry(&theirs, &ours, storage, 0)
                .with_context(|| format!("from Redis, {storage:?}"))?;
            retry(&ours, &theirs, storage, 0).with_context(|| format!("to Redis, {storage:?}"))?;
        }
        Ok(())
    })
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_idempotent_ids_cross_between_dovetail_and_redis_8_10() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let ours = setup.launch();
        let theirs = NewerServer::Redis810.launch()?;
        // When Redis rewrites its log as commands, it leaves out the ids of deleted entries.
        for storage in [STORAGES[0], STORAGES[1], STORAGES[3]] {
            retry(&theirs, &ours, storage, 0)
                .with_context(|| format!("from Redis, {storage:?}"))?;
        }
        // Redis skips the field with the ids in snapshots of Dovetail. From a rewritten log, it does not take the id
        // of a deleted entry, here the first one.
        for (storage, forgotten) in [(("yes", "yes", "PING"), 0), (STORAGES[2], 1)] {
            retry(&ours, &theirs, storage, forgotten)
                .with_context(|| format!("to Redis, {storage:?}"))?;
        }
        Ok(())
    })
}
