//! A restart keeps the times of stream consumers, although the format of Redis 7.0 has room for only one of them.

use std::fs;

use anyhow::{Result, ensure};
use dovetail_tests::durable::{start_in_dir, stop};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::TempDir;
use dovetail_tests::{Setup, Value, one_poller, until};

one_poller! {
    a_restart_keeps_how_long_consumers_were_inactive,
    #[ignore = "needs Redis 7.0"]
    redis_7_loads_a_snapshot_with_inactive_consumers,
}

const DESCRIBE: &str = "XINFO STREAM jobs FULL";

/// Saves a stream with consumers that are active, that poll in vain, and that have never got an entry. Also returns its description.
fn save_consumers(setup: &Setup) -> Result<(TempDir, Value)> {
    let server = setup.launch().option("appendonly", "no").start()?;
    let mut client = server.client()?;
    client.say("XADD jobs 1 task 1")?;
    for group in ["first", "second"] {
        client.expect(&format!("XGROUP CREATE jobs {group} 0"), "+OK\r\n")?;
        client.say(&format!("XREADGROUP GROUP {group} reader STREAMS jobs >"))?;
        client.say(&format!("XGROUP CREATECONSUMER jobs {group} new"))?;
    }

    let before = client.say(DESCRIBE)?;
    let description = until("a poll in a later millisecond", || {
        client.say("XREADGROUP GROUP second reader STREAMS jobs >")?;
        Ok(Some(client.say(DESCRIBE)?).filter(|after| *after != before))
    })?;
    client.expect("SAVE", "+OK\r\n")?;
    Ok((stop(server)?, description))
}

fn a_restart_keeps_how_long_consumers_were_inactive(setup: &Setup) -> Result<()> {
    let (dir, before) = save_consumers(setup)?;
    ensure!(fs::read(dir.path().join("dump.rdb"))?.starts_with(b"REDIS0010"));

    let server = start_in_dir(&setup.launch(), dir)?;
    let after = server.client()?.say(DESCRIBE)?;
    ensure!(after == before, "{after} instead of {before}");
    Ok(())
}

fn redis_7_loads_a_snapshot_with_inactive_consumers(setup: &Setup) -> Result<()> {
    let redis = start_in_dir(&launch_redis7()?, save_consumers(setup)?.0)?;
    redis.client()?.expect("XACK jobs second 1", ":1\r\n")
}
