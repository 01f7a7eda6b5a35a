//! SAVE, BGSAVE, LASTSAVE, and save points.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{
    await_child, await_no_child, contents, ensure_same, send_signal, start_in_dir, stop,
};
use dovetail_tests::{Setup, one_poller, until};

use super::{MANY, await_file, count, expect_replies, fill, slow_down};

const BUSY: &str = "-ERR Background save already in progress";

fn a_shutdown_saves_what_a_switch_to_rdb_has_not_saved_yet(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("save", "");
    let mut server = launch
        .clone()
        .option("persistence-backend", "aof")
        .start()?;
    let mut client = server.client()?;
    client.expect("SET key kept", "+OK\r\n")?;
    // The shutdown comes in the same iteration as the switch, before its snapshot has begun.
    client.send_raw(b"CONFIG SET persistence-backend rdb\r\nSHUTDOWN\r\n")?;
    ensure!(server.wait_exit()? == 0);
    let server = start_in_dir(
        &launch.option("persistence-backend", "rdb"),
        server.into_dir(),
    )?;
    server.client()?.expect("GET key", "$4\r\nkept\r\n")
}

fn a_failed_switch_in_a_transaction_restores_the_preamble(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    fs::write(server.dir().join("appendonlydir"), "not a directory")?;
    for line in ["MULTI", "CONFIG SET persistence-backend aof", "EXEC"] {
        client.say(line)?;
    }
    let mut has = |name: &str, value: &str| -> Result<bool> {
        let pair = client.say(&format!("CONFIG GET {name}"))?.items();
        Ok(pair.is_some_and(|pair| pair[1].text() == value))
    };
    until("the switch has failed", || {
        Ok(has("persistence-backend", "auto")?.then_some(()))
    })?;
    ensure!(has("aof-use-rdb-preamble", "yes")?);
    Ok(())
}

fn saved_keys_are_there_after_a_restart(setup: &Setup) -> Result<()> {
    for (command, by) in [("SAVE", "fork"), ("BGSAVE", "fork"), ("BGSAVE", "slices")] {
        let server = setup.launch().option("snapshot-method", by).start()?;
        let mut client = server.client()?;
        dovetail_tests::dataset::fill(&mut client)?;
        dovetail_tests::dataset::change(&server)?;
        let before = client.say("LASTSAVE")?.integer().context("LASTSAVE")?;
        ensure!(
            count(&mut client, "rdb_changes_since_last_save")? > 60,
            "changes"
        );
        let reply = client.say(command)?;
        ensure!(!reply.is_error(), "{reply}");
        await_no_child(&mut client)?;
        for (name, value) in [
            ("rdb_changes_since_last_save", "0"),
            ("rdb_last_bgsave_status", "ok"),
        ] {
            client.info()?.expect(name, value)?;
        }
        let after = client.say("LASTSAVE")?.integer().context("LASTSAVE")?;
        ensure!(after >= before, "{before} and {after}");
        ensure!(
            count(&mut client, "rdb_last_save_time")? == after,
            "LASTSAVE"
        );
        let expected = contents(&mut client)?;
        client.expect("SET later 1", "+OK\r\n")?;
        let server = start_in_dir(&setup.launch(), server.into_dir())?;
        let mut client = server.client()?;
        ensure_same(&expected, &contents(&mut client)?).context(command)?;
        let loaded = count(&mut client, "rdb_last_load_keys_loaded")?;
        let keys = expected.values().filter(|it| it.kind != "functions");
        ensure!(loaded == i64::try_from(keys.count())?, "{loaded} keys");
    }
    Ok(())
}

fn replies_are_correct(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("appendonly", "yes").start()?;
    let mut client = server.client()?;
    expect_replies(
        &mut client,
        &[
            ("SAVE", "+OK"),
            (
                "SAVE x",
                "-ERR wrong number of arguments for 'save' command",
            ),
            (
                "LASTSAVE x",
                "-ERR wrong number of arguments for 'lastsave' command",
            ),
            ("BGSAVE x", "-ERR syntax error"),
            ("BGSAVE SCHEDULE x", "-ERR syntax error"),
            ("BGSAVE schedule", "+Background saving started"),
        ],
    )?;
    await_no_child(&mut client)?;
    fill(&mut client)?;
    slow_down(&mut client, 1_000_000)?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    let child = await_child(&server)?;
    expect_replies(
        &mut client,
        &[
            ("BGSAVE", BUSY),
            ("SAVE", BUSY),
            ("BGSAVE SCHEDULE", BUSY),
            (
                "BGREWRITEAOF",
                "+Background append only file rewriting scheduled",
            ),
            ("MULTI", "+OK"),
            ("BGSAVE", "+QUEUED"),
            ("LASTSAVE", "+QUEUED"),
        ],
    )?;
    let replies = client.say("EXEC")?.items().context("EXEC")?;
    ensure!(
        replies[0].text().contains("already in progress"),
        "{}",
        replies[0]
    );
    ensure!(replies[1].integer() > Some(1_700_000_000), "{}", replies[1]);
    client.expect("MULTI", "+OK\r\n")?;
    ensure!(client.say("SAVE")?.is_error(), "SAVE within MULTI");
    ensure!(client.say("EXEC")?.text().starts_with("EXECABORT"), "EXEC");
    for words in ["SAVE", "BGSAVE"] {
        let script = format!("return redis.call('{words}')");
        let reply = client.call(&["EVAL", &script, "0"])?;
        ensure!(reply.text().contains("not allowed from script"), "{reply}");
    }
    client.await_field("aof_rewrite_scheduled", "1")?;
    slow_down(&mut client, 0)?;
    child.kill()?;
    // The scheduled snapshot begins now.
    client.await_field("aof_rewrites", "1")?;
    await_no_child(&mut client)
}

/// Writes during the snapshot must not be in it.
fn a_snapshot_has_the_state_at_its_start(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    dovetail_tests::dataset::fill(&mut client)?;
    fill(&mut client)?;
    let expected = contents(&mut client)?;
    slow_down(&mut client, 1_000)?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    for n in 0..MANY {
        match n % 4 {
            0 => client.say(&format!("SET key:{n} other"))?,
            1 => client.say(&format!("DEL key:{n}"))?,
            2 => client.say(&format!("APPEND key:{n} more"))?,
            _ => client.say(&format!("RENAME key:{n} renamed:{n}"))?,
        };
    }
    client.expect("DEL list set", ":2\r\n")?;
    client.call(&["HSET", "big hash", "field-1", "other"])?;
    client.call(&["ZADD", "big zset", "1", "m1"])?;
    client.call(&["RPUSH", "long list", "more"])?;
    client.expect("SELECT 9", "+OK\r\n")?;
    client.expect("FLUSHDB ASYNC", "+OK\r\n")?;
    let reply = client.say("SWAPDB 9 15")?;
    ensure!(!reply.is_error(), "{reply}");
    await_no_child(&mut client)?;
    client.info()?.expect("rdb_last_bgsave_status", "ok")?;
    let server = start_in_dir(&setup.launch(), server.into_dir())?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

fn save_points_trigger_snapshots(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("save", "1000000 1 1 3");
    let mut server = launch.start()?;
    let mut client = server.client()?;
    expect_replies(
        &mut client,
        &[("MSET a 1 b 2", "+OK"), ("DEL b x y z", ":1")],
    )?;
    ensure!(
        count(&mut client, "rdb_changes_since_last_save")? >= 2,
        "changes"
    );
    client.expect("SET c 3", "+OK\r\n")?;
    await_file(&server, "dump.rdb")?;
    server.wait_log("3 changes in 1 seconds. Saving...")?;
    client.await_field("rdb_changes_since_last_save", "0")?;
    server.wait_log("Background saving terminated with success")?;
    // Save points can also be set at runtime.
    fs::remove_file(server.dir().join("dump.rdb"))?;
    client.call(&["CONFIG", "SET", "save", "1 1"])?;
    client.expect("CONFIG GET save", "*2\r\n$4\r\nsave\r\n$3\r\n1 1\r\n")?;
    client.expect("SET d 4", "+OK\r\n")?;
    await_file(&server, "dump.rdb")?;
    server.wait_log("1 changes in 1 seconds. Saving...")?;
    await_no_child(&mut client)?;
    client.call(&["CONFIG", "SET", "save", ""])?;
    client.expect("CONFIG GET save", "*2\r\n$4\r\nsave\r\n$0\r\n\r\n")?;
    let bad = client.call(&["CONFIG", "SET", "save", "1 1 1"])?;
    ensure!(bad.text().contains("Invalid save parameters"), "{bad}");
    let server = start_in_dir(&setup.launch(), server.into_dir())?;
    server
        .client()?
        .expect("MGET a c d", "*3\r\n$1\r\n1\r\n$1\r\n3\r\n$1\r\n4\r\n")
}

/// Later snapshots go to the new folder and file.
fn dbfilename_and_dir_can_change_at_runtime(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    let other = server.dir().join("other");
    fs::create_dir(&other)?;
    let path = other.to_string_lossy().into_owned();
    client.expect(&format!("CONFIG SET dir {path}"), "+OK\r\n")?;
    client.expect("CONFIG SET dbfilename own.rdb", "+OK\r\n")?;
    client.expect("SAVE", "+OK\r\n")?;
    ensure!(other.join("own.rdb").is_file(), "the foreground's");
    fs::remove_file(other.join("own.rdb"))?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    await_file(&server, "other/own.rdb").context("the background's")?;
    await_no_child(&mut client)?;
    for (words, error) in [
        ("CONFIG SET dbfilename a/b", "can't be a path"),
        (
            "CONFIG SET dir /no/such/folder",
            "No such file or directory",
        ),
    ] {
        let reply = client.say(words)?;
        ensure!(
            reply.is_error() && reply.text().contains(error),
            "{words}: {reply}"
        );
    }
    client.expect("SAVE", "+OK\r\n")?;
    let launch = setup
        .launch()
        .option("dir", &path)
        .option("dbfilename", "own.rdb");
    let server = start_in_dir(&launch, server.into_dir())?;
    server.client()?.expect("GET a", "$1\r\n1\r\n")
}

/// The snapshot must not bring the deleted data back at the next start.
fn flushall_aborts_a_running_snapshot(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("save", "100000 100000").start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    client.expect("SAVE", "+OK\r\n")?;
    slow_down(&mut client, 1_000_000)?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    let child = await_child(&server)?;
    slow_down(&mut client, 0)?;
    client.expect("FLUSHALL", "+OK\r\n")?;
    await_no_child(&mut client)?;
    until("the child ends", || {
        let children = dovetail_tests::durable::children(server.pid())?;
        Ok((!children.contains(&child.pid)).then_some(()))
    })?;
    client.info()?.expect("rdb_last_bgsave_status", "ok")?;
    client.expect("SET a 1", "+OK\r\n")?;
    let server = start_in_dir(&setup.launch(), server.into_dir())?;
    server.client()?.expect("DBSIZE", ":0\r\n")
}

fn snapshots_have_the_usage_of_keys(setup: &Setup) -> Result<()> {
    for by in ["fork", "slices"] {
        let launch = setup
            .launch()
            .option("snapshot-method", by)
            .option("maxmemory", "100mb")
            .option("maxmemory-policy", "allkeys-lfu")
            .option("maxmemory-policy-db", "1 allkeys-lru 2 allkeys-lrm");
        let server = launch.start()?;
        let mut client = server.client()?;
        let bar = b"\x00\x03bar\n\x00\xe6\xbeI`\xeef\xfd\x17";
        let restore: &[&[u8]] = &[b"RESTORE", b"k", b"0", bar, b"FREQ", b"100"];
        ensure!(client.call(restore)?.text() == "OK", "RESTORE");
        for select in ["SELECT 1", "SELECT 2"] {
            client.expect(select, "+OK\r\n")?;
            let restore: &[&[u8]] = &[b"RESTORE", b"k", b"0", bar, b"IDLETIME", b"5000"];
            ensure!(client.call(restore)?.text() == "OK", "RESTORE");
        }
        client.expect("BGSAVE", "+Background saving started\r\n")?;
        await_no_child(&mut client)?;
        let server = start_in_dir(&launch, server.into_dir())?;
        let mut client = server.client()?;
        let reply = client.say("OBJECT FREQ k")?;
        let frequency = reply.integer().context("OBJECT FREQ")?;
        // It falls by one each minute.
        ensure!((50..=100).contains(&frequency), "{by}: {frequency}");
        for select in ["SELECT 1", "SELECT 2"] {
            client.expect(select, "+OK\r\n")?;
            let idle = client.say("OBJECT IDLETIME k")?.integer();
            ensure!(idle >= Some(5000), "{by}, {select}: idle for {idle:?} s");
        }
    }
    Ok(())
}

/// The child has all data in memory: the next start must not begin with an older snapshot.
fn a_snapshot_is_finished_although_the_server_is_killed(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    slow_down(&mut client, 1_000)?;
    let expected = contents(&mut client)?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    let child = await_child(&server)?;
    // Until it begins to write, the child would end with its parent.
    let is_unfinished =
        |file: &fs::DirEntry| file.file_name().to_string_lossy().starts_with("temp-");
    until("the child has created its file", || {
        Ok(fs::read_dir(server.dir())?.flatten().find(is_unfinished))
    })?;

    server.signal("KILL")?;
    server.wait_exit()?;
    ensure!(
        !server.dir().join("dump.rdb").exists(),
        "the child was quicker"
    );
    await_file(&server, "dump.rdb")?;
    drop(child);
    let left: Vec<_> = fs::read_dir(server.dir())?.collect::<Result<_, _>>()?;
    ensure!(!left.iter().any(is_unfinished), "{left:?}");
    let server = start_in_dir(&setup.launch(), server.into_dir())?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

/// SIGUSR1 is how operators end a child on purpose.
fn a_child_that_is_ended_on_purpose_is_no_failure(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("save", "100000 100000").start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    slow_down(&mut client, 1_000_000)?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    let child = await_child(&server)?;
    ensure!(send_signal(child.pid, "USR1")?, "the child has ended");
    await_no_child(&mut client)?;
    client.await_field("rdb_last_bgsave_status", "ok")?;
    client.expect("SET a 1", "+OK\r\n")
}

/// Test suites use DEBUG RELOAD to check that a dataset survives saving and loading.
fn debug_reload_keeps_the_dataset(setup: &Setup) -> Result<()> {
    for option in ["no", "yes"] {
        let server = setup.launch().option("appendonly", option).start()?;
        let mut client = server.client()?;
        dovetail_tests::dataset::fill(&mut client)?;
        dovetail_tests::dataset::change(&server)?;
        let expected = contents(&mut client)?;
        client.expect("DEBUG RELOAD", "+OK\r\n")?;
        client.await_field("rdb_changes_since_last_save", "0")?;
        ensure_same(&expected, &contents(&mut client)?).context("DEBUG RELOAD")?;
        if option == "yes" {
            client.expect("DEBUG LOADAOF", "+OK\r\n")?;
            client.await_field("rdb_changes_since_last_save", "0")?;
            ensure_same(&expected, &contents(&mut client)?).context("DEBUG LOADAOF")?;
        }
        client.expect("SET after 1", "+OK\r\n")?;
        if option == "yes" {
            let launch = setup.launch().option("appendonly", option);
            let server = start_in_dir(&launch, stop(server)?)?;
            server.client()?.expect("GET after", "$1\r\n1\r\n")?;
        }
    }
    Ok(())
}

one_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    saved_keys_are_there_after_a_restart,
    a_shutdown_saves_what_a_switch_to_rdb_has_not_saved_yet,
    a_failed_switch_in_a_transaction_restores_the_preamble,
    replies_are_correct,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_snapshot_has_the_state_at_its_start,
    save_points_trigger_snapshots,
    dbfilename_and_dir_can_change_at_runtime,
    flushall_aborts_a_running_snapshot,
    snapshots_have_the_usage_of_keys,
    a_snapshot_is_finished_although_the_server_is_killed,
    a_child_that_is_ended_on_purpose_is_no_failure,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    debug_reload_keeps_the_dataset,
);
