//! A replica that has never had the data of its primary refuses reads. One with old data serves them.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{start_in_dir, stop};
use dovetail_tests::replicas::{await_replication, quick_replication, replicate_from};
use dovetail_tests::{Launch, Server, Setup, one_poller, until};

one_poller! {
    reads_are_refused_until_the_first_sync_and_probes_are_answered,
    data_of_its_own_are_not_served_in_place_of_the_primarys,
    old_data_are_served_after_a_restart_and_while_a_new_primary_is_unreachable,
    a_replica_stops_serving_once_its_new_primary_turns_out_to_be_a_stranger,
}

const LACKS_DATA: &str = "-LOADING This replica has not received the data of its master yet. See master_link_status in INFO.\r\n";

/// A primary that sends no snapshot until [`begin_sync`].
fn slow_primary(setup: &Setup) -> Result<Server> {
    let launch = setup.launch().option("repl-diskless-sync-delay", "1000");
    let primary = launch.option("repl-diskless-sync", "yes").start()?;
    primary.client()?.run("SADD revoked token")?;
    Ok(primary)
}

fn begin_sync(primary: &Server) -> Result<()> {
    primary
        .client()?
        .run("CONFIG SET repl-diskless-sync-delay 0")
        .map(drop)
}

fn following(launch: Launch, primary: &Server) -> Launch {
    launch.option("replicaof", &format!("127.0.0.1 {}", primary.port()))
}

fn with_files(setup: &Setup) -> [Launch; 2] {
    [
        setup.launch().option("appendonly", "yes"),
        setup.launch().option("save", "3600 1"),
    ]
}

fn reads_are_refused_until_the_first_sync_and_probes_are_answered(setup: &Setup) -> Result<()> {
    let primary = slow_primary(setup)?;
    let replica = following(setup.launch(), &primary).start()?;
    let mut client = replica.client()?;
    for read in [
        "SISMEMBER revoked token",
        "DBSIZE",
        "SCAN 0",
        "EVAL_RO return 0",
    ] {
        client.expect(read, LACKS_DATA)?;
    }
    client.expect(
        "SET a 1",
        "-READONLY You can't write against a read only replica.\r\n",
    )?;
    client.expect("PING", "+PONG\r\n")?;
    client.expect("PUBLISH news hello", ":0\r\n")?;
    ensure!(client.info()?.text("master_link_status")? == "down");

    begin_sync(&primary)?;
    await_replication(&replica)?;
    client.expect("SISMEMBER revoked token", ":1\r\n")
}

fn data_of_its_own_are_not_served_in_place_of_the_primarys(setup: &Setup) -> Result<()> {
    let primary = slow_primary(setup)?;
    for launch in with_files(setup) {
        let server = launch.start()?;
        let mut client = server.client()?;
        client.run("SET own 1")?;
        client.run("SAVE")?;
        replicate_from(&server, primary.port())?;
        client.expect("SISMEMBER revoked token", LACKS_DATA)?;

        let server = start_in_dir(&following(launch, &primary), stop(server)?)?;
        let mut client = server.client()?;
        client.expect("SISMEMBER revoked token", LACKS_DATA)?;
        client.run("REPLICAOF NO ONE")?;
        client.expect("EXISTS own", ":1\r\n")?;
    }
    Ok(())
}

fn old_data_are_served_after_a_restart_and_while_a_new_primary_is_unreachable(
    setup: &Setup,
) -> Result<()> {
    for launch in with_files(setup) {
        let primary = quick_replication(setup.launch()).start()?;
        primary.client()?.run("SADD revoked token")?;
        let launch = following(launch, &primary);
        let replica = launch.start()?;
        await_replication(&replica)?;
        replica.client()?.await_field("full_sync_unsaved", "0")?;
        primary.client()?.run("CONFIG SET requirepass changed")?;

        let replica = start_in_dir(&launch, stop(replica)?)?;
        let mut client = replica.client()?;
        client.expect("SISMEMBER revoked token", ":1\r\n")?;
        replicate_from(&replica, 1)?;
        client.expect("SISMEMBER revoked token", ":1\r\n")?;
    }
    Ok(())
}

fn a_replica_stops_serving_once_its_new_primary_turns_out_to_be_a_stranger(
    setup: &Setup,
) -> Result<()> {
    let first = quick_replication(setup.launch()).start()?;
    first.client()?.run("SET other 1")?;
    let replica = following(setup.launch(), &first).start()?;
    await_replication(&replica)?;

    let stranger = slow_primary(setup)?;
    replicate_from(&replica, stranger.port())?;
    until("the replica has asked for a snapshot", || {
        Ok((stranger.client()?.info()?.number("sync_full")? == 1).then_some(()))
    })?;
    replica
        .client()?
        .expect("SISMEMBER revoked token", LACKS_DATA)
}
