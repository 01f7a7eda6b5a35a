//! Replicas of a real Redis that has databases and commands which Dovetail does not have.

use anyhow::{Result, ensure};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::replicas::{
    await_replication, ensure_same_data, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::{one_poller, until};

one_poller! {
    #[ignore = "needs Redis 7.0"]
    a_replica_keeps_its_data_until_the_snapshot_of_its_primary_can_be_loaded,
    #[ignore = "needs Redis 7.0"]
    a_replica_stops_before_a_command_that_it_does_not_support,
}

fn a_replica_keeps_its_data_until_the_snapshot_of_its_primary_can_be_loaded(
    setup: &Setup,
) -> Result<()> {
    for diskless in ["yes", "no"] {
        let primary = quick_replication(launch_redis7()?)
            .option("repl-diskless-sync", diskless)
            .option("databases", "32")
            .start()?;
        let mut client = primary.client()?;
        client.expect("SET key value", "+OK\r\n")?;
        client.expect("SELECT 20", "+OK\r\n")?;
        client.expect("SET key elsewhere", "+OK\r\n")?;
        let mut replica = setup.start()?;
        let mut reader = replica.client()?;
        reader.expect("SET old value", "+OK\r\n")?;
        replicate_from(&replica, primary.port())?;
        replica.wait_log("Failed trying to load the MASTER synchronization DB")?;
        until("another attempt", || {
            // GET is refused, because the key is not the primary's.
            reader.run("DEBUG OBJECT old")?;
            let attempts = client.info()?.number("sync_full")?;
            Ok((attempts >= 2).then_some(()))
        })?;
        client.expect("FLUSHDB", "+OK\r\n")?;
        replicate_from(&replica, primary.port())?;
        ensure_same_data(&[&primary, &replica])?;
    }
    Ok(())
}

fn a_replica_stops_before_a_command_that_it_does_not_support(setup: &Setup) -> Result<()> {
    let primary = quick_replication(launch_redis7()?)
        .option("enable-debug-command", "yes")
        .start()?;
    let mut client = primary.client()?;
    client.expect("SET key value", "+OK\r\n")?;
    let mut replica = setup.start()?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    // The primary sends it to its replicas as if it had executed it.
    client.expect("DEBUG REPLICATE GRAPH.QUERY key query", "+OK\r\n")?;
    client.expect("SET key later", "+OK\r\n")?;
    let line = "MASTER has sent the command 'GRAPH.QUERY' of the module 'graph', which this server does not have";
    replica.wait_log(line)?;
    let mut reader = replica.client()?;
    reader.await_field("master_link_status", "down")?;
    reader.expect("GET key", "$5\r\nvalue\r\n")?;
    // The next attempt may be far away, but REPLICAOF begins one at once.
    replicate_from(&replica, primary.port())?;
    ensure_same_data(&[&primary, &replica])?;
    let said = replica.log().matches(line).count();
    ensure!(said == 1, "{said} times");
    Ok(())
}
