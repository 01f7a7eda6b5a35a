//! A server whose configuration says nothing about persistence keeps an AOF.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{aof_folder, await_no_child, records, start_in_dir};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::TempDir;
use dovetail_tests::{Launch, Setup, one_poller};

use super::two_copies::{kept, run, run_in};
use super::{OF_REDIS, RECORD, loads, logging, refuses, unconfigured};

const OK: &str = "+OK\r\n";

fn keeps_aof(launch: &Launch, dir: TempDir) -> Result<bool> {
    let server = start_in_dir(launch, dir)?;
    Ok(server.client()?.info()?.number("aof_enabled")? == 1)
}

fn confirmed_writes_survive_a_kill_and_the_log_says_where(setup: &Setup) -> Result<()> {
    let dir = run(&unconfigured(setup), &["SET a 1"])?;
    let line = format!(
        "{} (appendfsync everysec)",
        aof_folder(dir.path()).display()
    );
    let (_, log) = loads(&unconfigured(setup), dir, &[("a", "1")])?;
    ensure!(log.contains(&line), "{log}");
    Ok(())
}

fn a_choice_of_persistence_or_a_cache_has_no_aof(setup: &Setup) -> Result<()> {
    for (line, expected) in [
        ("save 3600 1 300 100 60 10000", false),
        ("appendonly no", false),
        ("persistence-backend auto", false),
        ("maxmemory-policy allkeys-lru", false),
        ("maxmemory-policy volatile-lru", true),
        ("appendfsync always", true),
    ] {
        let launch = unconfigured(setup).config(line);
        ensure!(keeps_aof(&launch, TempDir::new()?)? == expected, "{line}");
    }
    Ok(())
}

fn only_appendonly_turns_it_off_in_a_rewritten_file(setup: &Setup) -> Result<()> {
    for (change, expected) in [
        ("CONFIG SET hz 20", true),
        // The space is followed by an empty argument.
        ("CONFIG SET save ", true),
        ("CONFIG SET maxmemory-policy allkeys-lru", true),
        ("CONFIG SET dbfilename other.rdb", true),
        ("CONFIG SET appendonly no", false),
    ] {
        let launch = unconfigured(setup).option("enable-protected-configs", "yes");
        let commands = [change, "CONFIG REWRITE", "SET a 1", "SAVE", "SET a 2"];
        let dir = run(&launch.clone().config(""), &commands)?;

        let server = start_in_dir(&launch.reuse("server.conf"), dir).context(change)?;
        let value = server.client()?.say("GET a")?.text();
        ensure!(value == if expected { "2" } else { "1" }, "{change}");
        let is_on = server.client()?.info()?.number("aof_enabled")? == 1;
        ensure!(is_on == expected, "{change}");
    }
    Ok(())
}

fn an_older_aof_is_set_aside(setup: &Setup) -> Result<()> {
    let dir = run(&logging(setup), &["SET a old", "SAVE"])?;
    let dir = run_in(&setup.launch(), dir, &["SET a new", "SAVE"])?;
    let dir = run_in(&unconfigured(setup), dir, &["SET b 1"])?;
    let (dir, _) = loads(&unconfigured(setup), dir, &[("a", "new"), ("b", "1")])?;

    fs::remove_file(dir.path().join("dump.rdb"))?;
    let folder = kept(dir.path())?.pop().context("the kept AOF")?;
    let name = folder.file_name().context("its name")?.to_string_lossy();
    let launch = logging(setup).option("appenddirname", &name);
    loads(&launch, dir, &[("a", "old")]).map(drop)
}

fn the_aof_of_redis_6_is_loaded_only_without_a_snapshot(setup: &Setup) -> Result<()> {
    let with_aof = || -> Result<TempDir> {
        let dir = TempDir::new()?;
        fs::write(dir.path().join("appendonly.aof"), records(&["SET a old"]))?;
        Ok(dir)
    };
    refuses(&setup.launch(), with_aof()?, &["the only copy"])?;
    loads(&unconfigured(setup), with_aof()?, &[("a", "old")])?;

    let dir = with_aof()?;
    fs::write(dir.path().join("dump.rdb"), OF_REDIS)?;
    let (dir, _) = loads(&unconfigured(setup), dir, &[("a", "redis")])?;
    ensure!(kept(dir.path())?.len() == 1);
    Ok(())
}

fn a_snapshot_that_is_copied_beside_an_unused_aof_is_loaded(setup: &Setup) -> Result<()> {
    let dir = run(&unconfigured(setup), &["SAVE"])?;
    fs::write(dir.path().join("dump.rdb"), OF_REDIS)?;
    loads(&unconfigured(setup), dir, &[("a", "redis")]).map(drop)
}

fn a_server_that_cannot_create_it_goes_on_with_snapshots(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    fs::write(dir.path().join("dump.rdb"), OF_REDIS)?;
    fs::write(aof_folder(dir.path()), "in the way")?;

    let server = start_in_dir(&unconfigured(setup), dir)?;
    ensure!(server.log().contains("runs without an AOF"));
    let mut client = server.client()?;
    client.expect("APPEND a !", ":6\r\n")?;
    client.expect("SAVE", OK)?;
    ensure!(client.info()?.number("aof_enabled")? == 0);
    Ok(())
}

fn servers_with_different_snapshots_have_different_aofs(setup: &Setup) -> Result<()> {
    let named = |name| unconfigured(setup).option("dbfilename", name);
    let configured = named("c.rdb").option("appendonly", "yes");
    let mut servers = [unconfigured(setup), named("b.rdb"), configured];

    for _ in 0..servers.len() {
        let mut dir = TempDir::new()?;
        for (number, launch) in servers.iter().enumerate() {
            dir = run_in(launch, dir, &[&format!("SET key{number} 1")])?;
        }
        for (number, launch) in servers.iter().enumerate() {
            (dir, _) = loads(launch, dir, &[(&format!("key{number}"), "1")])?;
        }
        servers.rotate_left(1);
    }
    Ok(())
}

fn a_named_aof_is_found_with_other_settings(setup: &Setup) -> Result<()> {
    let named = unconfigured(setup).option("dbfilename", "b.rdb");
    let dir = run(&named, &["SET a 1"])?;
    ensure!(dir.path().join("b.rdb.appendonlydir").is_dir());
    loads(
        &named.clone().option("appendonly", "yes"),
        dir,
        &[("a", "1")],
    )?;

    let dir = run(&named, &["SET a 1"])?;
    refuses(&named.option("save", ""), dir, &["the only copy"]).map(drop)
}

fn no_server_starts_empty_beside_an_aof_that_may_be_its_own(setup: &Setup) -> Result<()> {
    for (dbfilename, moved_to) in [("dump.rdb", "dump-old.rdb"), ("b.rdb", "dump.old")] {
        // As after the restore of a hot backup, there is no record.
        let restored = || {
            let dir = run(&unconfigured(setup), &["SET a 1", "SAVE", "SET a 2"])?;
            fs::remove_file(aof_folder(dir.path()).join(RECORD))?;
            fs::rename(dir.path().join("dump.rdb"), dir.path().join(moved_to))?;
            anyhow::Ok(dir)
        };
        let launch = unconfigured(setup).option("dbfilename", dbfilename);
        let own = format!("{dbfilename}.appendonlydir");

        for (folder, data) in [("appendonlydir", &[("a", "2")][..]), (&own, &[])] {
            refuses(
                &launch,
                restored()?,
                &[&format!("`--appenddirname {folder}`")],
            )?;
            loads(
                &launch.clone().option("appenddirname", folder),
                restored()?,
                data,
            )?;
        }
    }
    Ok(())
}

fn dir_changes_only_while_the_aof_is_off(setup: &Setup) -> Result<()> {
    let launch = unconfigured(setup).option("enable-protected-configs", "yes");
    let (mut server, target) = (launch.start()?, TempDir::new()?);
    let mut client = server.client()?;
    client.expect("SET a 1", OK)?;

    let change = format!("CONFIG SET dir {}", target.path().display());
    let reply = client.say(&change)?.text();
    ensure!(reply.contains("run CONFIG SET appendonly no"), "{reply}");
    for command in [
        "CONFIG SET appendonly no",
        &change,
        "CONFIG SET appendonly yes",
    ] {
        client.expect(command, OK)?;
    }
    await_no_child(&mut client)?;
    client.expect("SET b 2", OK)?;

    server.signal("KILL")?;
    server.wait_exit()?;
    loads(&launch, target, &[("a", "1"), ("b", "2")]).map(drop)
}

fn redis_can_run_with_the_files_in_between(setup: &Setup) -> Result<()> {
    let redis = launch_redis7()?.option("appendonly", "yes");
    for (commands, value) in [(&["SAVE"][..], "1"), (&["SAVE", "SET a 2"], "2")] {
        let dir = run(&unconfigured(setup), &["SET a 1", "SAVE"])?;
        let dir = run_in(&redis, dir, commands)?;
        loads(&unconfigured(setup), dir, &[("a", value)])?;
    }
    Ok(())
}

one_poller!(
    confirmed_writes_survive_a_kill_and_the_log_says_where,
    a_choice_of_persistence_or_a_cache_has_no_aof,
    only_appendonly_turns_it_off_in_a_rewritten_file,
    an_older_aof_is_set_aside,
    the_aof_of_redis_6_is_loaded_only_without_a_snapshot,
    a_snapshot_that_is_copied_beside_an_unused_aof_is_loaded,
    a_server_that_cannot_create_it_goes_on_with_snapshots,
    servers_with_different_snapshots_have_different_aofs,
    a_named_aof_is_found_with_other_settings,
    no_server_starts_empty_beside_an_aof_that_may_be_its_own,
    dir_changes_only_while_the_aof_is_off,
    #[ignore = "needs Redis 7.0"]
    redis_can_run_with_the_files_in_between,
);
