//! `persistence-backend checkpoint` with real files: restarts, starts that must be refused, and complete copies.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::ballast::{
    ballast_keys, counter, ensure_mostly_cold, for_all_ballast, with_little_memory, write_ballast,
};
use dovetail_tests::durable::{
    aof_folder, await_no_child, contents, ensure_same, refused, start_in_dir, stop,
};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::{TempDir, tail};
use dovetail_tests::{Launch, Server, Setup, one_poller, until};

one_poller! {
    spilling_during_a_checkpoint_captures_few_large_values,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_start_after_a_kill_reads_no_cold_value,
    a_start_without_the_store_or_the_aof_is_refused_and_removes_nothing,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_snapshot_and_a_replica_get_all_values,
    #[ignore = "needs Redis 7.0"]
    redis_refuses_a_checkpoint,
}

pub(crate) fn with_checkpoints(setup: &Setup) -> Launch {
    with_little_memory(setup.launch()).option("persistence-backend", "checkpoint")
}

/// Makes a checkpoint of the present data.
pub(crate) fn checkpoint(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    // An error says that the server has begun one by itself, with older data.
    while client.say("BGREWRITEAOF FAST")?.is_error() {
        client.await_field("aof_rewrite_in_progress", "0")?;
    }
    client.await_field("aof_rewrite_scheduled", "0")?;
    client.await_field("aof_rewrite_in_progress", "0")?;
    client.info()?.expect("aof_last_bgrewrite_status", "ok")?;
    Ok(())
}

pub(crate) fn start_checkpointed(launch: &Launch) -> Result<Server> {
    let server = launch.start()?;
    write_ballast(&server)?;
    ensure_mostly_cold(&server)?;
    checkpoint(&server)?;
    Ok(server)
}

pub(crate) fn kill(mut server: Server) -> Result<TempDir> {
    server.signal("KILL")?;
    server.wait_exit()?;
    Ok(server.into_dir())
}

fn a_start_after_a_kill_reads_no_cold_value(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup);
    let server = start_checkpointed(&launch)?;
    let expected = contents(&mut server.client()?)?;
    let server = start_in_dir(&launch, kill(server)?)?;
    ensure!(counter(&server, "tiered_total_fetches")? == 0);
    ensure!(counter(&server, "tiered_total_stashes")? < ballast_keys() / 10);
    ensure_same(&expected, &contents(&mut server.client()?)?)?;

    // Now all values of that checkpoint are replaced, and further ones begin by themselves.
    for_all_ballast(&mut server.client()?, "APPEND", |at| at.to_string())?;
    let expected = contents(&mut server.client()?)?;
    let server = start_in_dir(&launch, kill(server)?)?;
    let mut client = server.client()?;
    ensure_same(&expected, &contents(&mut client)?)?;
    client.expect("FLUSHALL", "+OK\r\n")?;
    client.await_field("tiered_entries_bytes", "0")
}

fn a_start_without_the_store_or_the_aof_is_refused_and_removes_nothing(
    setup: &Setup,
) -> Result<()> {
    let launch = with_checkpoints(setup);
    let server = start_checkpointed(&launch)?;
    let expected = contents(&mut server.client()?)?;
    let mut dir = stop(server)?;
    let with = |name, value| launch.clone().option(name, value);
    for (wrong, reason) in [
        (launch.clone().without("tiered-store"), "is a checkpoint"),
        (with("tiered-dir", "elsewhere"), "cannot be used"),
        (with("persistence-backend", "rdb"), "checkpoint"),
        (with("appenddirname", "elsewhere"), "checkpoint"),
        (with("databases", "1"), "databases"),
    ] {
        let refusal = refused(&wrong, dir).context(reason)?;
        ensure!(refusal.log.contains(reason), "{}", tail(&refusal.log));
        dir = refusal.dir;
    }
    let server = start_in_dir(&launch, dir)?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

fn a_snapshot_and_a_replica_get_all_values(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("repl-diskless-sync-delay", "0");
    let server = start_checkpointed(&launch)?;
    let mut client = server.client()?;
    let expected = contents(&mut client)?;
    client.say("BGSAVE SCHEDULE")?;
    client.await_field("rdb_saves", "1")?;
    await_no_child(&mut client)?;
    let dir = TempDir::new()?;
    fs::rename(server.dir().join("dump.rdb"), dir.path().join("dump.rdb"))?;
    let plain = start_in_dir(&setup.launch(), dir)?;
    ensure_same(&expected, &contents(&mut plain.client()?)?)?;

    // The replica has a checkpoint of other data, which the full resync replaces.
    let replica = start_checkpointed(&launch)?;
    let mut client = replica.client()?;
    for_all_ballast(&mut client, "APPEND", |at| at.to_string())?;
    client.expect(&format!("REPLICAOF 127.0.0.1 {}", server.port()), "+OK\r\n")?;
    client.await_field("master_link_status", "up")?;
    checkpoint(&replica)?;
    let restarted = start_in_dir(&launch, kill(replica)?)?;
    ensure!(counter(&restarted, "tiered_total_stashes")? < ballast_keys() / 4);
    ensure_same(&expected, &contents(&mut restarted.client()?)?)
}

fn spilling_during_a_checkpoint_captures_few_large_values(setup: &Setup) -> Result<()> {
    const VALUE_BYTES: u64 = 2 << 20;
    let launch = with_checkpoints(setup)
        .option("maxmemory", "100mb")
        .option("auto-aof-rewrite-percentage", "0");
    let server = launch.start()?;
    let mut client = server.client()?;
    let value = "x".repeat(usize::try_from(VALUE_BYTES)?);
    for key in 0..12 {
        client.expect(&format!("SET key{key} {value}"), "+OK\r\n")?;
    }
    await_no_child(&mut client)?;
    client.expect("CONFIG SET rdb-key-save-delay 1000000000", "+OK\r\n")?;
    client.say("BGREWRITEAOF FAST")?;
    client.await_field("aof_rewrite_in_progress", "1")?;

    // A few values must leave memory, and the checkpoint needs each of them first.
    client.expect("CONFIG SET maxmemory 23mb", "+OK\r\n")?;
    until("a value has left memory", || {
        let stored = counter(&server, "tiered_total_stashes")?;
        let is_below_limit = client.info()?.number("current_eviction_exceeded_time")? == 0;
        Ok((stored > 100 && is_below_limit).then_some(()))
    })?;
    let captured = counter(&server, "current_save_keys_processed")?;
    ensure!(captured <= 6, "{captured} values");
    Ok(())
}

fn redis_refuses_a_checkpoint(setup: &Setup) -> Result<()> {
    let dir = stop(start_checkpointed(&with_checkpoints(setup))?)?;
    ensure!(aof_folder(dir.path()).exists());
    refused(&launch_redis7()?.option("appendonly", "yes"), dir).map(drop)
}
