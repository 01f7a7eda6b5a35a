//! An entry that a producer sends again after a failover is not added twice.

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::send_entries;
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::setup::{self, Setup, ShortError};
use dovetail_tests::{Launch, one_poller};

one_poller! {
    a_retry_after_a_failover_gets_the_id_of_the_first_entry,
}

/// The replica gets some entries with the snapshot and others as commands. Then it is promoted, and gets all of them
/// again.
fn fail_over(primary: &Launch, replica: &Launch) -> Result<()> {
    // A slow machine must not let the ids expire.
    let launch =
        |launch: &Launch| quick_replication(launch.clone()).option("stream-idmp-duration", "86400");
    let primary = launch(primary).start()?;
    let replica = launch(replica).start()?;
    let mut client = primary.client()?;
    let by_snapshot = send_entries(&mut client)?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    client.expect("SELECT 1", "+OK\r\n")?;
    let by_stream = send_entries(&mut client)?;
    ensure!(
        send_entries(&mut client)? == by_stream,
        "before the failover"
    );
    await_same_offset(&[&primary, &replica])?;
    let mut client = replica.client()?;
    client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    ensure!(send_entries(&mut client)? == by_snapshot, "by the snapshot");
    client.expect("SELECT 1", "+OK\r\n")?;
    ensure!(send_entries(&mut client)? == by_stream, "by the stream");
    client.expect("XLEN sent", ":3\r\n")
}

fn a_retry_after_a_failover_gets_the_id_of_the_first_entry(setup: &Setup) -> Result<()> {
    fail_over(&setup.launch(), &setup.launch())
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_failovers_to_and_from_redis_8_8_keep_idempotent_ids() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let redis = NewerServer::Redis88.launch()?;
        let ours = setup.launch().option("rdb-format", "redis88");
        fail_over(&redis, &ours).context("from Redis")?;
        fail_over(&ours, &redis).context("to Redis")
    })
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_a_failover_from_redis_8_8_keeps_idempotent_ids_by_default() -> Result<(), ShortError>
{
    setup::run("epoll", |setup| {
        let redis = NewerServer::Redis88.launch()?;
        fail_over(&redis, &setup.launch()).context("from Redis")
    })
}
