//! An entry that a producer sends again after a restart is not added twice.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::send_entries;
use dovetail_tests::durable::{await_no_child, start_in_dir, stop};
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::replicas::quick_replication;
use dovetail_tests::setup::{self, ShortError};
use dovetail_tests::{Launch, Server, Setup, one_poller};

one_poller! {
    a_snapshot_keeps_the_format_in_which_its_ids_have_come,
    the_log_says_that_redis_would_skip_the_ids,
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

/// Saves the data of `server`, and returns the first bytes of the file.
fn saved_magic(server: &Server) -> Result<String> {
    server.client()?.expect("SAVE", "+OK\r\n")?;
    let file = fs::read(server.dir().join("dump.rdb"))?;
    Ok(String::from_utf8_lossy(&file[..9]).into_owned())
}

fn a_snapshot_keeps_the_format_in_which_its_ids_have_come(setup: &Setup) -> Result<()> {
    let ours = setup.launch().option("stream-idmp-duration", "86400");
    let origin = ours.clone().option("rdb-format", "redis88").start()?;
    ensure!(saved_magic(&origin)? == "REDIS0014");

    let server = start_in_dir(&ours, stop(origin)?)?;
    ensure!(saved_magic(&server)? == "REDIS0010");
    send_entries(&mut server.client()?)?;
    ensure!(saved_magic(&server)? == "REDIS0014");

    // Older servers can still restore other keys.
    let mut client = server.client()?;
    client.expect("SET plain 1", "+OK\r\n")?;
    let payload = client.say("DUMP plain")?.text();
    ensure!(payload.contains("\u{a}\0"), "no RDB 10 in {payload:?}");

    let server = start_in_dir(&ours, stop(server)?)?;
    ensure!(saved_magic(&server)? == "REDIS0014");
    server
        .client()?
        .expect("CONFIG SET rdb-format redis7", "+OK\r\n")?;
    ensure!(saved_magic(&server)? == "REDIS0010");
    Ok(())
}

fn the_log_says_that_redis_would_skip_the_ids(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let mut server = launch.option("stream-idmp-duration", "86400").start()?;
    send_entries(&mut server.client()?)?;
    ensure!(saved_magic(&server)? == "REDIS0010");
    server.wait_log("only Dovetail loads the idempotent IDs")?;

    let mut replica = server.client()?;
    replica.send(&["PSYNC", "?", "-1"])?;
    server.wait_log("does not get the idempotent IDs")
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
fn with_peers_a_swap_back_to_redis_8_8_keeps_idempotent_ids() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let theirs = NewerServer::Redis88.launch()?;
        let theirs = theirs.option("stream-idmp-duration", "86400");
        let mut server = theirs.start()?;
        let ids = send_entries(&mut server.client()?)?;
        for next in [&setup.launch(), &theirs] {
            server.client()?.expect("SAVE", "+OK\r\n")?;
            server = start_in_dir(next, stop(server)?)?;
        }
        ensure!(send_entries(&mut server.client()?)? == ids);
        Ok(())
    })
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_idempotent_ids_cross_to_and_from_redis_8_8_by_default() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let ours = setup.launch();
        let theirs = NewerServer::Redis88.launch()?;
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
