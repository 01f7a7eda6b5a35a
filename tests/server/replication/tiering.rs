//! Replication of a dataset that is larger than the memory of the primary, of the replica, or of both.

use anyhow::{Context, Result, ensure};
use dovetail_tests::ballast::{
    ballast_keys, counter, damage_cold_values, ensure_mostly_cold, for_all_ballast,
    with_little_memory, write_ballast,
};
use dovetail_tests::durable::start_in_dir;
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::replicas::{
    await_replication, await_same_offset, ensure_same_data, quick_replication, replicate_from,
};
use dovetail_tests::{Launch, Server, Setup, one_poller, until};

one_poller! {
    #[ignore = "needs Redis 7.0"]
    redis_follows_a_primary_whose_values_are_cold,
    #[ignore = "needs Redis 7.0"]
    a_replica_spills_while_it_loads_and_reads_ahead_for_changes,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_restarted_replica_needs_only_a_partial_resync,
    a_replica_that_cannot_read_a_value_gets_a_new_snapshot,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_primary_that_cannot_read_a_value_completes_no_snapshot,
}

/// Starts a primary with the ballast.
fn start_primary(launch: Launch) -> Result<Server> {
    let primary = quick_replication(launch).start()?;
    write_ballast(&primary)?;
    Ok(primary)
}

/// Starts a replica, and waits until it has the data of `primary`.
fn start_replica(launch: Launch, primary: &Server) -> Result<Server> {
    let replica = quick_replication(launch).start()?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    Ok(replica)
}

fn append_to_all(primary: &Server) -> Result<()> {
    for_all_ballast(&mut primary.client()?, "APPEND", |at| at.to_string())
}

fn redis_follows_a_primary_whose_values_are_cold(setup: &Setup) -> Result<()> {
    let primary = start_primary(with_little_memory(setup.launch()))?;
    ensure_mostly_cold(&primary)?;
    let redis = quick_replication(launch_redis7()?).start()?;
    replicate_from(&redis, primary.port())?;
    append_to_all(&primary)?;
    await_replication(&redis)?;
    ensure_same_data(&[&primary, &redis])
}

fn a_replica_spills_while_it_loads_and_reads_ahead_for_changes(setup: &Setup) -> Result<()> {
    let primary = start_primary(launch_redis7()?)?;
    for load in ["disabled", "swapdb"] {
        let launch = with_little_memory(setup.launch()).option("repl-diskless-load", load);
        let replica = start_replica(launch.option("maxmemory-policy", "allkeys-lru"), &primary)?;
        ensure_mostly_cold(&replica).context(load)?;
        append_to_all(&primary)?;
        await_same_offset(&[&primary, &replica])?;
        let blocking = counter(&replica, "tiered_blocking_reads")?;
        ensure!(
            blocking < ballast_keys() / 4,
            "{blocking} values were not read ahead"
        );
        ensure_same_data(&[&primary, &replica]).context(load)?;
    }
    Ok(())
}

fn a_restarted_replica_needs_only_a_partial_resync(setup: &Setup) -> Result<()> {
    let primary = start_primary(setup.launch())?;
    let launch = quick_replication(with_little_memory(setup.launch()));
    let launch = launch.option("replicaof", &format!("127.0.0.1 {}", primary.port()));
    let mut replica = launch.start()?;
    await_replication(&replica)?;
    replica.client()?.send(&["SHUTDOWN", "SAVE"])?;
    ensure!(replica.wait_exit()? == 0);
    append_to_all(&primary)?;
    let replica = start_in_dir(&launch, replica.into_dir())?;
    ensure_same_data(&[&primary, &replica])?;
    ensure!(counter(&primary, "sync_full")? == 1);
    Ok(())
}

fn a_replica_that_cannot_read_a_value_gets_a_new_snapshot(setup: &Setup) -> Result<()> {
    let primary = start_primary(setup.launch())?;
    let mut replica = start_replica(with_little_memory(setup.launch()), &primary)?;
    damage_cold_values(&replica)?;
    append_to_all(&primary)?;
    replica.wait_log("needs a cold value that cannot be read")?;
    ensure_same_data(&[&primary, &replica])?;
    ensure!(counter(&primary, "sync_full")? == 2);
    Ok(())
}

fn a_primary_that_cannot_read_a_value_completes_no_snapshot(setup: &Setup) -> Result<()> {
    for by in ["slices", "fork"] {
        let launch = with_little_memory(setup.launch()).option("snapshot-method", by);
        // A server with pages does not fork.
        let launch = launch.option("tiered-page-size", "0");
        let mut primary = start_primary(launch.option("repl-diskless-sync", "yes"))?;
        damage_cold_values(&primary)?;
        let mut replica = quick_replication(setup.launch()).start()?;
        replica.client()?.expect("SET old 1", "+OK\r\n")?;
        replicate_from(&replica, primary.port())?;
        primary
            .wait_log("a cold value cannot be read")
            .context(by)?;
        until("the replica asks again", || {
            Ok((counter(&primary, "sync_full")? > 1).then_some(()))
        })?;
        replica.assert_alive()?;
        let mut client = replica.client()?;
        client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
        client.expect("DBSIZE", ":1\r\n")?;
    }
    Ok(())
}
