//! Snapshots, loading and restarts of a dataset that is larger than memory.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::ballast::{
    ballast_keys, counter, damage_cold_values, ensure_mostly_cold, for_all_ballast, little_memory,
    with_little_memory, write_ballast,
};
use dovetail_tests::durable::{
    await_child, await_no_child, contents, ensure_same, last_increment, records, refused,
    start_in_dir, stop,
};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::{TempDir, tail};
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Launch, Server, Setup, one_poller, until};

use crate::checkpoints::{checkpoint, kill, with_checkpoints};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_restart_from_a_checkpoint_reads_and_writes_no_cold_value,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    compressed_values_survive_snapshots_and_a_change_of_the_codec,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    compressed_values_count_with_their_full_length_in_memory,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_log_goes_on_after_a_restart_and_is_replayed_after_a_kill,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_log_with_a_failing_command_is_replayed_until_it_is_rewritten,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    without_checkpoints_a_start_discards_an_old_store_and_ignores_other_files,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    keys_that_expire_between_shutdown_and_start_give_up_their_values,
    #[ignore = "needs Redis 7.0"]
    redis_loads_the_snapshots_of_a_child_and_of_slices,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    loading_keeps_the_first_values_hot_and_ends_if_the_store_is_full,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    spilling_copies_no_value_into_a_slow_snapshot,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_value_that_cannot_be_read_fails_the_save_and_keeps_the_old_file,
    the_store_frees_values_again_after_a_child_was_killed,
}

const FROM_CHECKPOINT: &str = ".base.checkpoint: ";

/// A server with little memory whose values move as a whole. With pages it would not fork, and paged values count as hot.
fn without_pages(setup: &Setup) -> Launch {
    with_little_memory(setup.launch()).option("tiered-page-size", "0")
}

/// Starts a server with little memory, and gives it more data than that.
fn start_filled(launch: &Launch) -> Result<Server> {
    let server = launch.start()?;
    write_ballast(&server)?;
    ensure_mostly_cold(&server)?;
    Ok(server)
}

/// Ends the server with a final snapshot.
fn stop_saving(mut server: Server) -> Result<TempDir> {
    server.client()?.send(&["SHUTDOWN", "SAVE"])?;
    ensure!(server.wait_exit()? == 0, "{}", tail(&server.log()));
    Ok(server.into_dir())
}

/// Makes a checkpoint, and starts the server again from it.
fn restart_from_checkpoint(launch: &Launch, server: Server) -> Result<Server> {
    checkpoint(&server)?;
    let server = start_in_dir(launch, stop(server)?)?;
    ensure_logged(&server, FROM_CHECKPOINT)?;
    Ok(server)
}

fn ensure_logged(server: &Server, text: &str) -> Result<()> {
    let log = server.log();
    ensure!(log.contains(text), "no {text:?} in:\n{}", tail(&log));
    Ok(())
}

/// Checks that the store has no value without a key: it is empty once all keys are gone.
fn ensure_no_leak(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    client.expect("FLUSHALL", "+OK\r\n")?;
    client.await_field("tiered_entries_bytes", "0")
}

fn a_restart_from_a_checkpoint_reads_and_writes_no_cold_value(setup: &Setup) -> Result<()> {
    let launch = without_pages(setup).option("persistence-backend", "checkpoint");
    let server = launch.start()?;
    let mut client = server.client()?;
    let document = format!("JSON.SET document $ [{}1]", "1234,".repeat(100));
    client.expect(&document, "+OK\r\n")?;
    write_ballast(&server)?;
    client.expect("CONFIG SET tiered-spill-all yes", "+OK\r\n")?;
    client.await_field("tiered_hot_entries", "0")?;
    client.expect("CONFIG SET tiered-spill-all no", "+OK\r\n")?;
    let digest = client.say("DEBUG DIGEST")?;
    client.expect("STRLEN ballast:7", ":4000\r\n")?;
    ensure!(counter(&server, "tiered_hot_entries_with_copy")? > 0);

    let server = restart_from_checkpoint(&launch, server)?;
    ensure_mostly_cold(&server)?;
    let mut client = server.client()?;
    client.expect("TYPE document", "+ReJSON-RL\r\n")?;
    for name in [
        "tiered_total_fetches",
        "tiered_total_stashes",
        "rdb_changes_since_last_save",
    ] {
        ensure!(counter(&server, name)? == 0, "{name}");
    }
    ensure!(client.say("DEBUG DIGEST")? == digest);
    ensure!(
        client
            .say("FUNCTION LIST")?
            .items()
            .is_some_and(|all| all.len() == 2)
    );
    ensure_no_leak(&server)
}

fn compressed_values_survive_snapshots_and_a_change_of_the_codec(setup: &Setup) -> Result<()> {
    let plain = without_pages(setup).option("tiered-compression", "none");
    let lz4 = plain.clone().option("tiered-compression", "lz4");
    let ratio = |server: &Server| -> Result<f64> {
        server.client()?.info()?.parse("tiered_compression_ratio")
    };
    let mut server = start_filled(&plain)?;
    ensure!(ratio(&server)? == 1.0);
    let mut client = server.client()?;
    client.expect("CONFIG SET tiered-compression lz4", "+OK\r\n")?;
    if !cfg!(feature = "zstd") {
        let reply = client.say("CONFIG SET tiered-compression zstd")?;
        ensure!(reply.to_string().contains("--features zstd"), "{reply}");
    }
    for_all_ballast(&mut client, "APPEND", |at| at.to_string())?;
    ensure!(ratio(&server)? > 5.0);
    let raw = counter(&server, "tiered_entries_raw_bytes")?;
    ensure!(raw > counter(&server, "tiered_entries")? * 3500, "{raw}");
    let expected = contents(&mut client)?;
    for by in ["fork", "slices"] {
        let mut client = server.client()?;
        client.expect(&format!("CONFIG SET snapshot-method {by}"), "+OK\r\n")?;
        client.expect("BGSAVE", "+Background saving started\r\n")?;
        await_no_child(&mut client)?;
        client.info()?.expect("rdb_last_bgsave_status", "ok")?;
        server = start_in_dir(&lz4, stop(server)?)?;
        ensure!(ratio(&server)? > 5.0, "{by}");
        ensure_same(&expected, &contents(&mut server.client()?)?).context(by)?;
    }

    // A checkpoint leaves the values as they are, whatever the codec of the next server is.
    let backend = |launch: Launch| launch.option("persistence-backend", "checkpoint");
    let server = start_in_dir(&backend(lz4), stop(server)?)?;
    let server = restart_from_checkpoint(&backend(plain), server)?;
    ensure!(ratio(&server)? > 5.0);
    ensure_same(&expected, &contents(&mut server.client()?)?)?;
    ensure_no_leak(&server)?;
    ensure!(counter(&server, "tiered_entries_raw_bytes")? == 0);
    Ok(())
}

fn compressed_values_count_with_their_full_length_in_memory(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-max-disk", "8mb");
    let all: Vec<String> = (0..ballast_keys())
        .map(|at| format!("ballast:{at}"))
        .collect();
    let request = format!("MGET {}", all.join(" "));
    let ensure_refused = |server: &Server| {
        let reply = server.client()?.say(&request)?;
        ensure!(reply.is_error() && reply.to_string().contains("more than half of 'maxmemory'"));
        Ok(())
    };
    // The ballast fits on this disk only because it is compressed.
    let server = start_filled(&launch)?;
    ensure_refused(&server)?;
    ensure_refused(&restart_from_checkpoint(&launch, server)?)
}

fn a_log_goes_on_after_a_restart_and_is_replayed_after_a_kill(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("aof-checksum", "yes");
    let server = restart_from_checkpoint(&launch, start_filled(&launch)?)?;
    // No further checkpoint ends in time to shorten the replay.
    server
        .client()?
        .expect("CONFIG SET rdb-key-save-delay 1000000", "+OK\r\n")?;
    for_all_ballast(&mut server.client()?, "APPEND", |at| at.to_string())?;
    let expected = contents(&mut server.client()?)?;

    let server = start_in_dir(&launch, kill(server)?)?;
    ensure_logged(&server, "DB loaded from incr file")?;
    let blocking = counter(&server, "tiered_blocking_reads")?;
    ensure!(
        blocking < ballast_keys() / 4,
        "{blocking} values were not read ahead"
    );
    ensure_same(&expected, &contents(&mut server.client()?)?)?;

    let dir = stop(server)?;
    let path = last_increment(dir.path())?;
    let more = records(&["SELECT 0", "SET appended 1"]);
    fs::write(&path, [fs::read(&path)?, more].concat())?;
    let server = start_in_dir(&launch, dir)?;
    server.client()?.expect("GET appended", "$1\r\n1\r\n")
}

fn a_log_with_a_failing_command_is_replayed_until_it_is_rewritten(setup: &Setup) -> Result<()> {
    let launch = with_little_memory(setup.launch()).option("appendonly", "yes");
    let launch = launch.option("auto-aof-rewrite-percentage", "0");
    let mut dir = stop(start_filled(&launch)?)?;
    let path = last_increment(dir.path())?;
    let more = records(&["SELECT 0", "LSET missing 0 x"]);
    fs::write(&path, [fs::read(&path)?, more].concat())?;
    for is_rewritten in [false, true] {
        let server = start_in_dir(&launch, dir)?;
        ensure_logged(&server, "'LSET' at byte")?;
        if is_rewritten {
            let mut client = server.client()?;
            ensure!(!client.say("BGREWRITEAOF FAST")?.is_error());
            client.await_field("aof_rewrite_in_progress", "0")?;
        }
        dir = stop(server)?;
    }
    let log = start_in_dir(&launch, dir)?.log();
    ensure!(!log.contains("'LSET' at byte"), "{}", tail(&log));
    Ok(())
}

fn without_checkpoints_a_start_discards_an_old_store_and_ignores_other_files(
    setup: &Setup,
) -> Result<()> {
    let launch = with_little_memory(setup.launch());
    let server = start_filled(&launch)?;
    let mut client = server.client()?;
    let expected = contents(&mut client)?;
    client.expect("SAVE", "+OK\r\n")?;
    for_all_ballast(&mut client, "APPEND", |at| at.to_string())?;

    let dir = kill(server)?;
    ensure!(fs::read_dir(dir.path().join("tiered"))?.count() > 0);
    fs::write(dir.path().join("dump.rdb.resume"), "DTRESUM2")?;
    let server = start_in_dir(&launch, dir)?;
    ensure_same(&expected, &contents(&mut server.client()?)?)?;
    ensure_no_leak(&server)?;

    write_ballast(&server)?;
    let dir = stop_saving(server)?;
    let left = fs::read_dir(dir.path().join("tiered")).map_or(0, Iterator::count);
    ensure!(left == 0, "the shutdown has left {left} files in the store");
    Ok(())
}

fn keys_that_expire_between_shutdown_and_start_give_up_their_values(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup);
    let server = start_filled(&launch)?;
    let mut client = server.client()?;
    client.expect("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")?;
    for_all_ballast(&mut client, "PEXPIRE", |at| {
        (1 + at % 2 * 100_000_000).to_string()
    })?;
    let server = restart_from_checkpoint(&launch, server)?;
    let expired = (ballast_keys() / 2).to_string();
    server.client()?.await_field("expired_keys", &expired)?;
    let left = server
        .client()?
        .say("PTTL ballast:1")?
        .integer()
        .context("PTTL")?;
    ensure!(
        (90_000_000..=100_000_001).contains(&left),
        "{left} ms are left"
    );
    ensure_no_leak(&server)
}

fn redis_loads_the_snapshots_of_a_child_and_of_slices(setup: &Setup) -> Result<()> {
    let server = start_filled(&without_pages(setup))?;
    let mut client = server.client()?;
    let expected = contents(&mut client)?;
    let default = client.say("CONFIG GET snapshot-method")?;
    ensure!(
        default.items().is_some_and(|pair| pair[1].text() == "auto"),
        "{default}"
    );
    for (by, forks) in [("auto", 0), ("fork", 1)] {
        client.expect(&format!("CONFIG SET snapshot-method {by}"), "+OK\r\n")?;
        client.expect("BGSAVE", "+Background saving started\r\n")?;
        await_no_child(&mut client)?;
        ensure!(counter(&server, "total_forks")? == forks, "{by}");
        let dir = TempDir::new()?;
        fs::rename(server.dir().join("dump.rdb"), dir.path().join("dump.rdb"))?;
        let redis = start_in_dir(&launch_redis7()?, dir)?;
        ensure_same(&expected, &contents(&mut redis.client()?)?).context(by)?;
    }
    ensure!(counter(&server, "tiered_blocking_reads")? == 0);
    Ok(())
}

fn loading_keeps_the_first_values_hot_and_ends_if_the_store_is_full(setup: &Setup) -> Result<()> {
    let launch = without_pages(setup).option("maxmemory-policy", "allkeys-lru");
    let server = start_filled(&launch)?;
    let mut client = server.client()?;
    client.expect("CONFIG SET tiered-spill-all yes", "+OK\r\n")?;
    client.await_field("tiered_hot_entries", "0")?;
    client.expect("CONFIG SET tiered-spill-all no", "+OK\r\n")?;
    let read_some = |server: &Server| {
        let mut client = server.client()?;
        (0..100).try_for_each(|at| {
            client.expect(
                &format!("STRLEN ballast:{}", at * ballast_keys() / 100),
                ":4000\r\n",
            )
        })
    };
    read_some(&server)?;
    let keys = client.say("DBSIZE")?;
    client.expect("DEBUG RELOAD", "+OK\r\n")?;
    let server = start_in_dir(&launch, stop(server)?)?;
    ensure_mostly_cold(&server)?;
    ensure!(server.client()?.say("DBSIZE")? == keys, "keys were evicted");
    let used = counter(&server, "used_memory")? - counter(&server, "mem_not_counted_for_evict")?;
    ensure!(used <= little_memory() * 11 / 10, "{used} bytes are used");
    read_some(&server)?;
    let fetched = counter(&server, "tiered_total_fetches")?;
    ensure!(fetched <= 20, "{fetched} of 100 hot values became cold");

    // Loading tolerates 8 MB more than `maxmemory`, so the small ballast of a quick run must grow.
    let growth = "x".repeat(by_depth(4000, 0));
    if !growth.is_empty() {
        for_all_ballast(&mut server.client()?, "APPEND", |_| growth.clone())?;
        server.client()?.expect("SAVE", "+OK\r\n")?;
    }
    let launch = launch.option("tiered-compression", "none");
    let refusal = refused(&launch.option("tiered-max-disk", "2mb"), stop(server)?)?;
    ensure!(
        refusal.log.contains("have reached tiered-max-disk"),
        "{}",
        tail(&refusal.log)
    );
    Ok(())
}

fn spilling_copies_no_value_into_a_slow_snapshot(setup: &Setup) -> Result<()> {
    let launch = with_little_memory(setup.launch()).option("snapshot-method", "slices");
    let server = launch.clone().option("maxmemory", "0").start()?;
    write_ballast(&server)?;
    let mut client = server.client()?;
    let expected = contents(&mut client)?;
    client.expect("CONFIG SET rdb-key-save-delay 200", "+OK\r\n")?;
    let limit = little_memory().to_string();
    client.pipeline(&[vec!["BGSAVE"], vec!["CONFIG", "SET", "maxmemory", &limit]])?;
    await_no_child(&mut client)?;
    ensure_mostly_cold(&server)?;
    let waited = counter(&server, "rdb_last_cow_size")?;
    ensure!(
        waited < little_memory(),
        "{waited} bytes waited for the disk"
    );
    let server = start_in_dir(&launch, stop(server)?)?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

fn a_value_that_cannot_be_read_fails_the_save_and_keeps_the_old_file(setup: &Setup) -> Result<()> {
    let server = start_filled(&without_pages(setup))?;
    let mut client = server.client()?;
    client.expect("SAVE", "+OK\r\n")?;
    let saved = fs::read(server.dir().join("dump.rdb"))?;
    damage_cold_values(&server)?;
    ensure!(client.say("SAVE")?.is_error());
    for (by, failures) in [("slices", 2), ("fork", 3)] {
        client.expect(&format!("CONFIG SET snapshot-method {by}"), "+OK\r\n")?;
        client.expect("BGSAVE", "+Background saving started\r\n")?;
        await_no_child(&mut client)?;
        ensure!(
            client.info()?.text("rdb_last_bgsave_status")? == "err",
            "{by}"
        );
        let log = server.log();
        ensure!(
            log.matches("a cold value cannot be read").count() >= failures,
            "{by}: {log}"
        );
    }
    ensure!(fs::read(server.dir().join("dump.rdb"))? == saved);
    for entry in fs::read_dir(server.dir())? {
        let name = entry?.file_name();
        ensure!(
            !name.to_string_lossy().starts_with("temp-"),
            "{} is left",
            name.display()
        );
    }
    ensure_no_leak(&server)
}

fn the_store_frees_values_again_after_a_child_was_killed(setup: &Setup) -> Result<()> {
    let launch = without_pages(setup).option("snapshot-method", "fork");
    let server = start_filled(&launch.option("rdb-key-save-delay", "100000"))?;
    let mut client = server.client()?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    let child = await_child(&server)?;
    let stored = counter(&server, "tiered_entries_bytes")?;
    client.expect("FLUSHDB", "+OK\r\n")?;
    ensure!(
        counter(&server, "tiered_entries_bytes")? >= stored,
        "the child needs the values"
    );
    child.kill()?;
    until("the values are removed", || {
        Ok((counter(&server, "tiered_entries_bytes")? < stored / 100).then_some(()))
    })
}
