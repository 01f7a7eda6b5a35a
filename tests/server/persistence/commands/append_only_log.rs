//! The append-only log: switching it on and off, `appendfsync`, rewrites, and WAITAOF.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{
    aof_folder, await_child, await_no_child, contents, ensure_same, manifest, start_in_dir, stop,
    with_stopped_child,
};
use dovetail_tests::replicas::{await_replication, quick_replication, replicate_from};
use dovetail_tests::setup::by_depth;
use dovetail_tests::value::Value;
use dovetail_tests::{Launch, Setup, one_poller, until};

use super::{MANY, REWRITING, count, expect_replies, fill, slow_down};

fn logging(setup: &Setup) -> Launch {
    setup.launch().option("appendonly", "yes")
}

fn replies_are_correct(setup: &Setup) -> Result<()> {
    let server = logging(setup).start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    slow_down(&mut client, 1_000_000)?;
    client.expect("BGREWRITEAOF", REWRITING)?;
    let child = await_child(&server)?;
    slow_down(&mut client, 0)?;
    expect_replies(
        &mut client,
        &[
            (
                "BGREWRITEAOF",
                "-ERR Background append only file rewriting already in progress",
            ),
            (
                "BGSAVE",
                "-ERR Another child process is active (AOF?): can't BGSAVE right now. \
                 Use BGSAVE SCHEDULE in order to schedule a BGSAVE whenever possible.",
            ),
            ("BGSAVE SCHEDULE", "+Background saving scheduled"),
            ("SAVE", "+OK"),
            (
                "BGREWRITEAOF x",
                "-ERR wrong number of arguments for 'bgrewriteaof' command",
            ),
        ],
    )?;
    let saves = count(&mut client, "rdb_saves")?;
    child.kill()?;
    // The scheduled rewrite begins now.
    client.await_field("rdb_saves", &(saves + 1).to_string())?;
    await_no_child(&mut client)
}

/// After a rewrite there are one base and one increment with the writes during the rewrite.
fn a_rewrite_keeps_writes_made_during_it(setup: &Setup) -> Result<()> {
    for preamble in ["yes", "no"] {
        let launch = logging(setup).option("aof-use-rdb-preamble", preamble);
        let mut server = launch.start()?;
        let mut client = server.client()?;
        dovetail_tests::dataset::fill(&mut client)?;
        fill(&mut client)?;
        slow_down(&mut client, 1_000)?;
        client.expect("BGREWRITEAOF", REWRITING)?;
        with_stopped_child(&server, || {
            dovetail_tests::dataset::change(&server)?;
            for n in 0..MANY {
                client.say(&format!("INCR key:{n}"))?;
            }
            Ok(())
        })?;
        await_no_child(&mut client)?;
        server.wait_log("Background AOF rewrite finished successfully")?;
        let lines = manifest(server.dir())?;
        let kinds: Vec<&str> = lines.iter().map(|line| line.2.as_str()).collect();
        ensure!(kinds == ["b", "i"] && lines[0].1 == 2, "{lines:?}");
        until("replaced files are removed", || {
            Ok((count_aof_files(server.dir())? == 3).then_some(()))
        })?;
        let suffix = if preamble == "yes" { ".rdb" } else { ".aof" };
        ensure!(lines[0].0.ends_with(suffix), "{lines:?}");
        let expected = contents(&mut client)?;
        let server = start_in_dir(&launch, stop(server)?)?;
        ensure_same(&expected, &contents(&mut server.client()?)?).context(preamble)?;
    }
    Ok(())
}

fn a_flush_is_reported_with_its_client_but_its_replay_is_not(setup: &Setup) -> Result<()> {
    let mut server = logging(setup).start()?;
    let mut client = server.client()?;
    for command in [
        "CLIENT SETNAME deploy",
        "MSET a 1 b 1 c 1",
        "SELECT 3",
        "MSET a 1 b 1",
        "FLUSHDB",
    ] {
        client.expect(command, "+OK\r\n")?;
    }
    client.call(&["EVAL", "return redis.call('FLUSHALL')", "0"])?;

    let from = format!(
        "(request from 'addr={} name=deploy user=default')",
        client.local_address()?
    );
    server.wait_log(&format!("FLUSHDB of database 3 removes 2 keys {from}"))?;
    server.wait_log(&format!("FLUSHALL removes 3 keys {from}"))?;

    client.expect("DEBUG LOADAOF", "+OK\r\n")?;
    server.wait_log("DB loaded from append only file")?;
    ensure!(server.log().matches("keys (request from").count() == 2);
    Ok(())
}

/// With `appendonly no`, BGREWRITEAOF creates a log that a server can load.
fn bgrewriteaof_works_without_a_log(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    dovetail_tests::dataset::fill(&mut client)?;
    let expected = contents(&mut client)?;
    client.expect("BGREWRITEAOF", REWRITING)?;
    await_no_child(&mut client)?;
    client.await_field("aof_last_bgrewrite_status", "ok")?;
    client.expect("SET unlogged 1", "+OK\r\n")?;
    client.expect("DEBUG LOADAOF", "+OK\r\n")?;
    ensure_same(&expected, &contents(&mut client)?)?;
    let server = start_in_dir(&logging(setup), stop(server)?)?;
    ensure_same(&expected, &contents(&mut server.client()?)?).context("as a log")
}

fn a_log_that_has_grown_is_rewritten_automatically(setup: &Setup) -> Result<()> {
    let launch = logging(setup)
        .option("auto-aof-rewrite-percentage", "100")
        .option("auto-aof-rewrite-min-size", "20kb");
    let mut server = launch.start()?;
    let mut client = server.client()?;
    until("an automatic rewrite", || {
        for n in 0..50 {
            client.say(&format!("SET key:{n} {}", "x".repeat(100)))?;
        }
        Ok((client.info()?.number("aof_rewrites")? > 0).then_some(()))
    })?;
    server.wait_log("Starting automatic rewriting of AOF")?;
    await_no_child(&mut client)?;
    let expected = contents(&mut client)?;
    let server = start_in_dir(&launch, stop(server)?)?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

/// The delayed sync happens when the rewrite ends, or at once when the directive is switched off.
fn no_appendfsync_on_rewrite_delays_syncs_until_the_rewrite_ends(setup: &Setup) -> Result<()> {
    let server = logging(setup)
        .option("appendfsync", "always")
        .option("no-appendfsync-on-rewrite", "yes")
        .start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    ensure!(client.say("WAITAOF 1 0 0")? == synced(), "without a child");
    slow_down(&mut client, 1_000_000)?;
    for live in [false, true] {
        client.expect("BGREWRITEAOF", REWRITING)?;
        let child = await_child(&server)?;
        client.expect("SET beside 1", "+OK\r\n")?;
        ensure!(client.say("WAITAOF 1 0 100")? == nothing(), "beside it");
        if live {
            client.expect("CONFIG SET no-appendfsync-on-rewrite no", "+OK\r\n")?;
            ensure!(
                client.say("WAITAOF 1 0 0")? == synced(),
                "asked for no more"
            );
            client.info()?.expect("aof_rewrite_in_progress", "1")?;
        }
        child.kill()?;
        await_no_child(&mut client)?;
        ensure!(client.say("WAITAOF 1 0 0")? == synced(), "after it");
    }
    Ok(())
}

/// After three failures the next automatic rewrite waits for a minute. BGREWRITEAOF does not wait, and ends
/// the pause if it succeeds.
fn automatic_rewrites_pause_after_three_failures(setup: &Setup) -> Result<()> {
    let server = logging(setup)
        .option("auto-aof-rewrite-percentage", "100")
        .option("auto-aof-rewrite-min-size", "1kb")
        .option("rdb-key-save-delay", "1000000")
        .start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    for failures in 1..=3 {
        await_child(&server)?.kill()?;
        let name = "aof_rewrites_consecutive_failures";
        client.await_field(name, &failures.to_string())?;
    }
    for n in 0..100 {
        client.say(&format!("SET more:{n} {}", "x".repeat(100)))?;
        ensure!(
            client.info()?.number("aof_rewrite_in_progress")? == 0,
            "{n}"
        );
    }
    ensure!(
        server.log().contains("triggered the limit"),
        "{}",
        server.log()
    );
    let begun = server.log().matches("Starting automatic rewriting").count();
    ensure!(begun == 3, "{begun} rewrites");
    slow_down(&mut client, 0)?;
    client.expect("BGREWRITEAOF", REWRITING)?;
    client.await_field("aof_rewrites_consecutive_failures", "0")?;
    until("an automatic rewrite", || {
        for n in 0..50 {
            client.say(&format!("SET more:{n} {}", "x".repeat(100)))?;
        }
        Ok((count(&mut client, "aof_rewrites")? > 1).then_some(()))
    })?;
    await_no_child(&mut client)
}

fn a_base_of_commands_holds_large_values(setup: &Setup) -> Result<()> {
    rewrite_large_values_as_commands(logging(setup))
}

/// Each write ends with a checksum line, which must not land in the middle of a command.
fn a_base_of_commands_with_checksums_holds_large_values(setup: &Setup) -> Result<()> {
    rewrite_large_values_as_commands(logging(setup).option("aof-checksum", "yes"))
}

/// The commands for a large value do not fit into one write.
fn rewrite_large_values_as_commands(launch: Launch) -> Result<()> {
    let launch = launch.option("aof-use-rdb-preamble", "no");
    let server = launch.start()?;
    let mut client = server.client()?;
    let commands = ["RPUSH", "SADD", "HSET", "ZADD"];
    for (at, command) in commands.iter().enumerate() {
        let mut words = vec![(*command).to_owned(), format!("large:{at}")];
        for n in 0..by_depth(2_000, 20_000) {
            if at > 1 {
                words.push(n.to_string());
            }
            words.push(format!("{n}:{}", "x".repeat(40)));
        }
        let reply = client.call(&words)?;
        ensure!(!reply.is_error(), "{command}: {reply}");
        client.expect(&format!("PEXPIREAT large:{at} 99999999999999"), ":1\r\n")?;
    }
    let long = "y".repeat(1 << 20);
    client.expect(&format!("SET text {long}"), "+OK\r\n")?;
    client.expect(&format!("RPUSH texts {long} short"), ":2\r\n")?;
    client.expect("BGREWRITEAOF", REWRITING)?;
    await_no_child(&mut client)?;
    let expected = contents(&mut client)?;
    let server = start_in_dir(&launch, stop(server)?)?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

/// The new log must contain all earlier keys, and the writes while it is being created.
fn appendonly_can_be_switched_on_and_off_at_runtime(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    dovetail_tests::dataset::fill(&mut client)?;
    fill(&mut client)?;
    slow_down(&mut client, 500)?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    client.await_field("aof_enabled", "1")?;
    for n in 0..MANY {
        client.say(&format!("INCR key:{n}"))?;
    }
    await_no_child(&mut client)?;
    slow_down(&mut client, 0)?;
    client.expect("SET logged 1", "+OK\r\n")?;
    let logged = contents(&mut client)?;
    client.expect("CONFIG SET appendonly no", "+OK\r\n")?;
    client.await_field("aof_enabled", "0")?;
    client.expect("SET unlogged 1", "+OK\r\n")?;
    let server = start_in_dir(&logging(setup), stop(server)?)?;
    let mut client = server.client()?;
    ensure_same(&logged, &contents(&mut client)?).context("what was logged")?;
    // Switch it on again, with old files in the folder.
    client.expect("CONFIG SET appendonly no", "+OK\r\n")?;
    client.expect("SET between 1", "+OK\r\n")?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    client.expect("SET again 1", "+OK\r\n")?;
    await_no_child(&mut client)?;
    let expected = contents(&mut client)?;
    let server = start_in_dir(&logging(setup), stop(server)?)?;
    ensure_same(&expected, &contents(&mut server.client()?)?).context("switched on again")
}

/// The new log does not count before its base is complete, and older files stay unchanged.
fn a_server_killed_while_appendonly_is_switched_on_starts_without_a_log(
    setup: &Setup,
) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    client.expect("SAVE", "+OK\r\n")?;
    let expected = contents(&mut client)?;
    slow_down(&mut client, 1_000_000)?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    let child = await_child(&server)?;
    client.expect("SET late 1", "+OK\r\n")?;
    server.signal("KILL")?;
    server.wait_exit()?;
    drop(child);
    let server = start_in_dir(&setup.launch(), server.into_dir())?;
    let mut client = server.client()?;
    ensure_same(&expected, &contents(&mut client)?)?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    client.expect("SET late 2", "+OK\r\n")?;
    await_no_child(&mut client)?;
    let server = start_in_dir(&logging(setup), stop(server)?)?;
    server.client()?.expect("GET late", "$1\r\n2\r\n")?;
    server
        .client()?
        .expect("DBSIZE", &format!(":{}\r\n", MANY + 1))
}

/// INFO must not look as if nothing were to come.
fn a_log_that_must_wait_for_a_snapshot_is_shown_as_scheduled(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    slow_down(&mut client, 1_000_000)?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    let child = await_child(&server)?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    client.info()?.expect("aof_rewrite_scheduled", "1")?;
    slow_down(&mut client, 0)?;
    child.kill()?;
    client.await_field("aof_rewrites", "1")?;
    client.await_field("aof_rewrite_scheduled", "0")?;
    // The same inside a transaction.
    client.expect("CONFIG SET appendonly no", "+OK\r\n")?;
    for (words, reply) in [
        ("MULTI", "+OK\r\n"),
        ("CONFIG SET appendonly yes", "+QUEUED\r\n"),
        ("EXEC", "*1\r\n+OK\r\n"),
    ] {
        client.expect(words, reply)?;
    }
    server.wait_log("AOF was enabled during a transaction. An AOF background was scheduled")?;
    client.await_field("aof_rewrites", "2")
}

/// While the first base is missing, each attempt and its end are in the output.
fn attempts_to_begin_a_log_are_mentioned_in_the_output(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    slow_down(&mut client, 1_000_000)?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    await_child(&server)?.kill()?;
    server.wait_log("Removing the temp incr aof file")?;
    let child = await_child(&server)?;
    client.expect("CONFIG SET appendonly no", "+OK\r\n")?;
    server.wait_log(&format!("Killing running AOF rewrite child: {}", child.pid))
}

fn a_persisted_field_survives_a_restart_after_its_old_expiry_time(setup: &Setup) -> Result<()> {
    let server = logging(setup).start()?;
    let mut client = server.client()?;
    client.expect("HSET user name ann plan trial", ":2\r\n")?;

    // The time stands still in a transaction, so HPERSIST is never too late.
    client.say("MULTI")?;
    client.say("HPEXPIRE user 20 FIELDS 1 plan")?;
    client.say("HPERSIST user FIELDS 1 plan")?;
    client.say("SET timer running PX 20")?;
    client.expect("EXEC", "*3\r\n*1\r\n:1\r\n*1\r\n:1\r\n+OK\r\n")?;
    until("the old expiry time", || {
        Ok(client.say("GET timer")?.is_null().then_some(()))
    })?;

    let server = start_in_dir(&logging(setup), stop(server)?)?;
    let mut client = server.client()?;
    client.expect("HGET user plan", "$5\r\ntrial\r\n")?;
    client.expect("HTTL user FIELDS 1 plan", "*1\r\n:-1\r\n")
}

/// With `aof-disable-auto-gc` a backup can copy the folder in peace. Later the files must go.
/// The number of files in the AOF's directory, apart from the record of its server and the lock.
fn count_aof_files(dir: &std::path::Path) -> Result<usize> {
    let mut count = 0;
    for entry in fs::read_dir(aof_folder(dir))? {
        let path = entry?.path();
        count += usize::from(
            path.extension()
                .is_none_or(|it| it != "owner" && it != "lock"),
        );
    }
    Ok(count)
}

fn replaced_files_are_listed_until_they_may_be_removed(setup: &Setup) -> Result<()> {
    let launch = logging(setup).option("aof-disable-auto-gc", "yes");
    let server = launch.start()?;
    let mut client = server.client()?;
    let kinds = |dir: &std::path::Path| -> Result<String> {
        Ok(manifest(dir)?.into_iter().map(|line| line.2).collect())
    };
    for round in 1..=2 {
        client.expect(&format!("SET a {round}"), "+OK\r\n")?;
        client.expect("BGREWRITEAOF", REWRITING)?;
        await_no_child(&mut client)?;
    }
    ensure!(
        kinds(server.dir())? == "bhhhhi",
        "{:?}",
        manifest(server.dir())?
    );
    // The list is kept over a restart.
    let server = start_in_dir(&launch, stop(server)?)?;
    let mut client = server.client()?;
    for line in manifest(server.dir())? {
        ensure!(aof_folder(server.dir()).join(&line.0).is_file(), "{line:?}");
    }
    client.expect("CONFIG SET aof-disable-auto-gc no", "+OK\r\n")?;
    until("the manifest lists no replaced files", || {
        Ok((kinds(server.dir())? == "bi").then_some(()))
    })?;
    until("replaced files are removed", || {
        Ok((count_aof_files(server.dir())? == 3).then_some(()))
    })?;
    let server = start_in_dir(&launch, stop(server)?)?;
    server.client()?.expect("GET a", "$1\r\n2\r\n")
}

fn appendfsync_can_change_at_runtime(setup: &Setup) -> Result<()> {
    let launch = logging(setup).option("appendfsync", "always");
    let server = launch.start()?;
    let mut client = server.client()?;
    for (n, way) in ["everysec", "no", "always", "no", "everysec", "always"]
        .iter()
        .enumerate()
    {
        client.expect(&format!("SET {n} {way}"), "+OK\r\n")?;
        client.expect(&format!("CONFIG SET appendfsync {way}"), "+OK\r\n")?;
        client.expect(&format!("RPUSH ways {way}"), &format!(":{}\r\n", n + 1))?;
    }
    let bad = client.say("CONFIG SET appendfsync sometimes")?;
    ensure!(bad.is_error(), "{bad}");
    let expected = contents(&mut client)?;
    let server = start_in_dir(&launch, server.into_dir())?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

fn aof_use_rdb_preamble_can_change_at_runtime(setup: &Setup) -> Result<()> {
    let server = logging(setup)
        .option("aof-timestamp-enabled", "yes")
        .start()?;
    let mut client = server.client()?;
    dovetail_tests::dataset::fill(&mut client)?;
    let expected = contents(&mut client)?;
    for (preamble, begin) in [("no", &b"#TS:"[..]), ("yes", b"REDIS"), ("no", b"#TS:")] {
        client.expect(
            &format!("CONFIG SET aof-use-rdb-preamble {preamble}"),
            "+OK\r\n",
        )?;
        client.expect("BGREWRITEAOF", REWRITING)?;
        await_no_child(&mut client)?;
        let base = aof_folder(server.dir()).join(&manifest(server.dir())?[0].0);
        let bytes = fs::read(base)?;
        let is_right =
            bytes.starts_with(begin) || preamble == "yes" && bytes.starts_with(b"VALKEY");
        ensure!(is_right, "{}", bytes[..20].escape_ascii());
    }
    let server = start_in_dir(&logging(setup), stop(server)?)?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

fn nothing() -> Value {
    Value::Array(vec![Value::Integer(0), Value::Integer(0)])
}

fn synced() -> Value {
    Value::Array(vec![Value::Integer(1), Value::Integer(0)])
}

fn waitaof_replies_once_the_log_is_synced(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let off = "-ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";
    expect_replies(
        &mut client,
        &[
            ("WAITAOF 1 0 0", off),
            (
                "WAITAOF 2 0 0",
                "-ERR value is out of range, value must between 0 and 1",
            ),
            (
                "WAITAOF x 0 0",
                "-ERR value is not an integer or out of range",
            ),
            ("WAITAOF 0 0 -1", "-ERR timeout is negative"),
            (
                "WAITAOF 0 -1 10",
                "-ERR value is out of range, must be positive",
            ),
        ],
    )?;
    ensure!(
        client.say("WAITAOF 0 0 0")? == nothing(),
        "nothing to wait for"
    );
    ensure!(client.say("WAITAOF 0 1 50")? == nothing(), "no replica");
    client.expect("SET a 1", "+OK\r\n")?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    client.expect("SET a 2", "+OK\r\n")?;
    ensure!(client.say("WAITAOF 1 0 0")? == synced(), "every second");
    client.expect("CONFIG SET appendfsync always", "+OK\r\n")?;
    client.expect("SET a 3", "+OK\r\n")?;
    ensure!(client.say("WAITAOF 1 0 0")? == synced(), "always");
    ensure!(
        client.say("WAITAOF 1 1 50")? == synced(),
        "always, no replica"
    );
    client.expect("MULTI", "+OK\r\n")?;
    client.expect("SET a 4", "+QUEUED\r\n")?;
    client.expect("WAITAOF 1 0 0", "+QUEUED\r\n")?;
    let replies = client.say("EXEC")?.items().context("EXEC")?;
    ensure!(
        replies[1] == synced() || replies[1] == nothing(),
        "{}",
        replies[1]
    );
    Ok(())
}

/// Writes from before the switch are only in the first base file, so WAITAOF waits for that file.
fn waitaof_waits_for_the_first_rewrite_to_end(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    slow_down(&mut client, 1_000_000)?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    ensure!(client.say("WAITAOF 0 0 0")? == nothing(), "no base file");
    ensure!(client.say("WAITAOF 1 0 1")? == nothing(), "no base file");

    client.expect("CONFIG SET appendonly no", "+OK\r\n")?;
    slow_down(&mut client, 0)?;
    client.expect("CONFIG SET appendonly yes appendfsync always", "+OK\r\n")?;
    client.expect("SET late 1", "+OK\r\n")?;
    ensure!(client.say("WAITAOF 1 0 0")? == synced());
    ensure!(client.info()?.number("aof_rewrite_in_progress")? == 0);
    Ok(())
}

fn waitaof_counts_a_replica_only_after_its_first_rewrite(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    let replica = setup.start()?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    let mut client = primary.client()?;
    fill(&mut client)?;
    client.expect("WAIT 1 0", ":1\r\n")?;

    let mut operator = replica.client()?;
    slow_down(&mut operator, 1_000_000)?;
    operator.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    ensure!(client.say("WAITAOF 0 1 100")? == nothing(), "no base file");

    operator.expect("CONFIG SET appendonly no", "+OK\r\n")?;
    slow_down(&mut operator, 0)?;
    operator.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    client.expect("WAITAOF 0 1 0", "*2\r\n:0\r\n:1\r\n")
}

fn waitaof_counts_no_replica_whose_aof_has_the_data_from_before_a_resync(
    setup: &Setup,
) -> Result<()> {
    let primary = quick_replication(logging(setup)).start()?;
    let mut client = primary.client()?;
    let mut replica = logging(setup).start()?;
    replica.client()?.expect("SET old 1", "+OK\r\n")?;

    // No new AOF can begin while a file stands in place of its directory.
    let (folder, moved) = (aof_folder(replica.dir()), replica.dir().join("moved"));
    fs::rename(&folder, &moved)?;
    fs::write(&folder, "")?;
    replicate_from(&replica, primary.port())?;
    replica.wait_log("Can't begin a new AOF after a full resync")?;
    client.expect("SET new 1", "+OK\r\n")?;
    client.expect("WAIT 1 0", ":1\r\n")?;
    ensure!(client.say("WAITAOF 1 1 1500")?.items().context("WAITAOF")?[1] == Value::Integer(0));

    fs::remove_file(&folder)?;
    fs::rename(&moved, &folder)?;
    client.expect("WAITAOF 1 1 0", "*2\r\n:1\r\n:1\r\n")?;
    let restarted = start_in_dir(&logging(setup), stop(replica)?)?;
    ensure_same(
        &contents(&mut client)?,
        &contents(&mut restarted.client()?)?,
    )
}

/// A client blocked in WAITAOF must get a reply.
fn waitaof_ends_when_the_log_is_switched_off(setup: &Setup) -> Result<()> {
    let server = logging(setup).start()?;
    let mut client = server.client()?;
    client.expect("CONFIG SET appendfsync no", "+OK\r\n")?;
    client.expect("SET a 5", "+OK\r\n")?;
    client.send(&["WAITAOF", "1", "0", "0"])?;
    let mut other = server.client()?;
    until("a blocked client", || {
        let waiting = other.info()?.number("blocked_clients")? == 1;
        Ok(waiting.then_some(()))
    })?;
    other.expect("CONFIG SET appendonly no", "+OK\r\n")?;
    let reply = client.read()?;
    let off = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";
    ensure!(reply.is_error() && reply.text() == off, "{reply}");
    Ok(())
}

one_poller!(
    replies_are_correct,
    a_persisted_field_survives_a_restart_after_its_old_expiry_time,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_rewrite_keeps_writes_made_during_it,
    bgrewriteaof_works_without_a_log,
    a_flush_is_reported_with_its_client_but_its_replay_is_not,
    a_log_that_has_grown_is_rewritten_automatically,
    no_appendfsync_on_rewrite_delays_syncs_until_the_rewrite_ends,
    automatic_rewrites_pause_after_three_failures,
    a_base_of_commands_holds_large_values,
    a_base_of_commands_with_checksums_holds_large_values,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    appendonly_can_be_switched_on_and_off_at_runtime,
    a_server_killed_while_appendonly_is_switched_on_starts_without_a_log,
    a_log_that_must_wait_for_a_snapshot_is_shown_as_scheduled,
    attempts_to_begin_a_log_are_mentioned_in_the_output,
    replaced_files_are_listed_until_they_may_be_removed,
    appendfsync_can_change_at_runtime,
    aof_use_rdb_preamble_can_change_at_runtime,
    waitaof_replies_once_the_log_is_synced,
    waitaof_waits_for_the_first_rewrite_to_end,
    waitaof_counts_a_replica_only_after_its_first_rewrite,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    waitaof_counts_no_replica_whose_aof_has_the_data_from_before_a_resync,
    waitaof_ends_when_the_log_is_switched_off,
);
