//! INFO and the server's log about snapshots and the append-only log.

use std::fs;

use anyhow::{Result, ensure};
use dovetail_tests::durable::{
    aof_folder, await_child, await_no_child, manifest, start_in_dir, with_plain_files,
};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::{Client, Launch, Setup, one_poller};

use super::{MANY, REWRITING, count, fill, slow_down};

/// The field names of INFO persistence, in order.
fn names(client: &mut Client) -> Result<Vec<String>> {
    let info = client.info_of("persistence")?;
    Ok(info.fields().map(|(name, _)| name.to_owned()).collect())
}

/// The fields must be in the same order; there may be further ones between them.
fn info_persistence_has_all_fields_of_the_oracle(setup: &Setup) -> Result<()> {
    for option in ["no", "yes"] {
        let start = |launch: Launch| launch.option("appendonly", option).start();
        let subject = start(setup.launch())?;
        let oracle = start(launch_redis7()?)?;
        let theirs = names(&mut oracle.client()?)?;
        let mut ours = names(&mut subject.client()?)?;
        ours.retain(|name| theirs.contains(name));
        ensure!(
            ours == theirs,
            "appendonly {option}: {ours:?}, not {theirs:?}"
        );
    }
    Ok(())
}

fn info_shows_the_progress_and_result_of_a_snapshot(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = server.client()?;
    for (name, value) in [
        ("rdb_bgsave_in_progress", "0"),
        ("rdb_last_bgsave_status", "ok"),
        ("rdb_last_bgsave_time_sec", "-1"),
        ("rdb_current_bgsave_time_sec", "-1"),
        ("rdb_changes_since_last_save", "0"),
        ("current_save_keys_total", "0"),
        ("rdb_saves", "0"),
    ] {
        client.info()?.expect(name, value)?;
    }
    fill(&mut client)?;
    let changes = count(&mut client, "rdb_changes_since_last_save")?;
    ensure!(changes == i64::from(MANY), "{changes} changes");
    let forks = count(&mut client, "total_forks")?;
    slow_down(&mut client, 5_000)?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    let child = await_child(&server)?;
    let named = format!("Background saving started by pid {}", child.pid);
    server.wait_log(&named)?;
    for (name, value) in [
        ("rdb_bgsave_in_progress", "1"),
        ("current_save_keys_total", "500"),
        ("total_forks", &(forks + 1).to_string()),
    ] {
        client.info()?.expect(name, value)?;
    }
    ensure!(
        count(&mut client, "rdb_current_bgsave_time_sec")? >= 0,
        "time"
    );
    client.expect("SET while 1", "+OK\r\n")?;
    dovetail_tests::until("keys that were processed", || {
        Ok((count(&mut client, "current_save_keys_processed")? > 0).then_some(()))
    })?;
    await_no_child(&mut client)?;
    // Changes since the start of the snapshot are not in it, and still count.
    for (name, value) in [
        ("rdb_changes_since_last_save", "1"),
        ("rdb_last_bgsave_status", "ok"),
        ("rdb_saves", "1"),
        ("current_save_keys_total", "0"),
        ("rdb_current_bgsave_time_sec", "-1"),
    ] {
        client.info()?.expect(name, value)?;
    }
    ensure!(count(&mut client, "rdb_last_bgsave_time_sec")? >= 0, "time");
    ensure!(
        count(&mut client, "latest_fork_usec")? > 0,
        "latest_fork_usec"
    );
    server.wait_log("Background saving terminated with success")?;
    client.expect("SAVE", "+OK\r\n")?;
    server.wait_log("DB saved on disk")
}

fn info_shows_the_state_of_the_log(setup: &Setup) -> Result<()> {
    let mut server = with_plain_files(setup.launch().option("appendonly", "yes")).start()?;
    let mut client = server.client()?;
    for (name, value) in [
        ("aof_enabled", "1"),
        ("aof_rewrite_in_progress", "0"),
        ("aof_rewrite_scheduled", "0"),
        ("aof_last_rewrite_time_sec", "-1"),
        ("aof_current_rewrite_time_sec", "-1"),
        ("aof_last_bgrewrite_status", "ok"),
        ("aof_last_write_status", "ok"),
        ("aof_rewrites", "0"),
        ("aof_pending_rewrite", "0"),
        ("aof_delayed_fsync", "0"),
    ] {
        client.info()?.expect(name, value)?;
    }
    fill(&mut client)?;
    let size = |dir: &std::path::Path| -> Result<u64> {
        let mut sum = 0;
        for (name, ..) in manifest(dir)? {
            sum += fs::metadata(aof_folder(dir).join(name))?.len();
        }
        Ok(sum)
    };
    client.await_field("aof_buffer_length", "0")?;
    // Servers differ in whether they count an empty base.
    let real = i64::try_from(size(server.dir())?)?;
    let reported = count(&mut client, "aof_current_size")?;
    ensure!(
        (real - 200..=real).contains(&reported),
        "aof_current_size:{reported}, and files of {real}"
    );
    slow_down(&mut client, 2_000)?;
    client.expect("BGREWRITEAOF", REWRITING)?;
    let child = await_child(&server)?;
    server.wait_log(&format!(
        "Background append only file rewriting started by pid {}",
        child.pid
    ))?;
    client.info()?.expect("aof_rewrite_in_progress", "1")?;
    await_no_child(&mut client)?;
    for (name, value) in [
        ("aof_last_bgrewrite_status", "ok"),
        ("aof_rewrites", "1"),
        ("aof_rewrites_consecutive_failures", "0"),
        ("aof_current_rewrite_time_sec", "-1"),
    ] {
        client.info()?.expect(name, value)?;
    }
    let reported = count(&mut client, "aof_current_size")?;
    let real = i64::try_from(size(server.dir())?)?;
    ensure!(
        reported == real,
        "aof_current_size:{reported}, and files of {real}"
    );
    let base = count(&mut client, "aof_base_size")?;
    ensure!(base <= real && base > 0, "aof_base_size:{base}");
    server.wait_log("Background AOF rewrite terminated with success")
}

fn a_restart_does_not_forget_how_much_the_log_has_grown(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let server = launch.start()?;
    let mut client = server.client()?;
    let base = count(&mut client, "aof_base_size")?;
    client.call(&["SET", "key", &"x".repeat(10_000)])?;

    let server = start_in_dir(&launch, server.into_dir())?;
    let mut client = server.client()?;
    ensure!(count(&mut client, "aof_base_size")? == base);
    client.say("CONFIG SET auto-aof-rewrite-min-size 1")?;
    client.await_field("aof_rewrites", "1")
}

one_poller!(
    #[ignore = "needs Redis 7.0"]
    info_persistence_has_all_fields_of_the_oracle,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    info_shows_the_progress_and_result_of_a_snapshot,
    info_shows_the_state_of_the_log,
    a_restart_does_not_forget_how_much_the_log_has_grown,
);
