//! After `BGREWRITEAOF`, no file has a deleted value: neither the cold store, a dictionary, the backlog on disk, nor a later
//! hot backup.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use dovetail_tests::durable::await_no_child;
use dovetail_tests::replicas::quick_replication;
use dovetail_tests::{Client, Launch, Replicated, Setup, one_poller, until};

use crate::checkpoints::checkpoint;

one_poller! {
    a_deleted_value_is_in_no_cold_file_and_no_later_backup,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    deleted_values_are_in_no_dictionary,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_sorted_set_keeps_no_part_of_a_removed_member,
    a_stream_keeps_no_field_name_of_a_removed_entry,
    an_erasure_waits_for_a_replica_in_its_resync,
    a_primary_and_its_replica_erase_their_backlogs,
    the_log_names_the_copies_that_an_erasure_spares,
}

const OK: &str = "+OK\r\n";

fn with_checkpoints(setup: &Setup) -> Launch {
    let launch = setup.launch().option("tiered-store", "log");
    launch.option("persistence-backend", "checkpoint")
}

/// Whether any file below `path` has `text`.
fn has_text(path: &Path, text: &str) -> Result<bool> {
    if !path.is_dir() {
        // The server may remove a file at any time.
        let bytes = fs::read(path).unwrap_or_default();
        return Ok(String::from_utf8_lossy(&bytes).contains(text));
    }
    for entry in fs::read_dir(path)? {
        if has_text(&entry?.path(), text)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn spill_all(client: &mut Client) -> Result<()> {
    client.expect("CONFIG SET tiered-spill-all yes", OK)?;
    client.await_field("tiered_hot_entries", "0")?;
    client.expect("CONFIG SET tiered-spill-all no", OK)
}

/// Runs an erasure, whatever its outcome.
fn try_to_erase(client: &mut Client) -> Result<()> {
    until("the erasure begins", || {
        Ok((!client.say("BGREWRITEAOF")?.is_error()).then_some(()))
    })?;
    client.await_field("aof_rewrite_scheduled", "0")?;
    client.await_field("aof_rewrite_in_progress", "0")
}

fn erase(client: &mut Client) -> Result<()> {
    try_to_erase(client)?;
    client.info()?.expect("aof_last_erasure_status", "ok")
}

fn a_deleted_value_is_in_no_cold_file_and_no_later_backup(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-compression", "none");
    let server = launch.start()?;
    let mut client = server.client()?;
    let value = |number: usize| format!("<value-{number}>").repeat(100);
    for number in 0..50 {
        client.call(&["SET", &format!("k{number}"), &value(number)])?;
    }
    spill_all(&mut client)?;
    client.say("DEL k7")?;
    checkpoint(&server)?;
    ensure!(has_text(server.dir(), "<value-7>")?);

    erase(&mut client)?;
    ensure!(!has_text(server.dir(), "<value-7>")?);
    ensure!(!client.say("HOTBACKUP later")?.is_error());
    ensure!(!has_text(server.dir(), "<value-7>")?);
    ensure!(client.say("GET k8")?.text() == value(8));
    Ok(())
}

fn a_sorted_set_keeps_no_part_of_a_removed_member(setup: &Setup) -> Result<()> {
    // Members with equal scores and a long common prefix make long separators. The tree needs two levels of inner nodes.
    const FILL: &str = "for i = 1, 6000 do redis.call('ZADD', KEYS[1], 0, string.format('%03d%s%04d', i / 200, \
                        i % 200 < 199 and ARGV[1] or 'stays', i)) end";
    const SECRET: &str = "<the-secret>";
    let launch = with_checkpoints(setup).option("tiered-compression", "none");
    let server = launch.start()?;
    let mut client = server.client()?;

    for is_cold in [true, false] {
        client.call(&["EVAL", FILL, "1", "z", SECRET])?;
        client.expect("CONFIG SET tiered-spill-all yes", OK)?;
        until("the sorted set has pages", || {
            Ok((client.info()?.number("tiered_pages")? > 0).then_some(()))
        })?;
        if !is_cold {
            client.expect("CONFIG SET tiered-spill-all no", OK)?;
        }
        for group in 0..=30 {
            client.say(&format!("ZREMRANGEBYLEX z [{group:03} ({group:03}s"))?;
        }

        erase(&mut client)?;
        ensure!(!has_text(server.dir(), SECRET)?, "cold: {is_cold}");
        client.expect("ZLEXCOUNT z [010 (020", ":10\r\n")?;
    }
    Ok(())
}

fn a_stream_keeps_no_field_name_of_a_removed_entry(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("rdbcompression", "no");
    let server = launch.start()?;
    let mut client = server.client()?;
    for key in ["deleted", "trimmed"] {
        for (id, name) in [(1, "<the-secret>"), (2, "other"), (3, "<the-secret>")] {
            client.say(&format!("XADD {key} {id} {name} value"))?;
        }
        client.say(&format!("XADD {key} 4 other value"))?;
    }
    client.expect("XDEL deleted 1 3", ":2\r\n")?;
    client.expect("XTRIM trimmed MAXLEN 1", ":3\r\n")?;

    erase(&mut client)?;
    ensure!(!has_text(server.dir(), "<the-secret>")?);

    client.say("XADD deleted 5 <the-secret> again")?;
    let entry = client.say("XRANGE deleted 5 +")?.to_string();
    ensure!(entry.contains("<the-secret>"), "{entry}");
    Ok(())
}

fn an_erasure_waits_for_a_replica_in_its_resync(setup: &Setup) -> Result<()> {
    let with_aof = setup.launch().option("appendonly", "yes");
    for launch in [with_aof, with_checkpoints(setup)] {
        let server = quick_replication(launch).start()?;
        let mut replica = server.client()?;
        replica.expect("REPLCONF capa eof", OK)?;
        replica.send(&["PSYNC", "?", "-1"])?;
        let mut client = server.client()?;
        client.await_field("repl_backlog_active", "1")?;
        client.expect("SET key <the-secret>", OK)?;
        client.say("DEL key")?;

        try_to_erase(&mut client)?;
        client
            .info()?
            .expect("aof_last_erasure_status", "waiting")?;
        ensure!(has_text(server.dir(), "<the-secret>")?);

        drop(replica);
        client.await_info("the erasure ends", |info| {
            // Without a cold store, the field ends with the last backlog that needs an erasure.
            Ok(info.get("aof_last_erasure_status") != Some("waiting"))
        })?;
        ensure!(!has_text(server.dir(), "<the-secret>")?);
    }
    Ok(())
}

fn a_primary_and_its_replica_erase_their_backlogs(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("appendonly", "yes");
    let group = Replicated::start(&launch, 1)?;
    await_no_child(&mut group.replicas[0].client()?)?;

    // The second round also shows that rewrites fill the backlog again.
    for deletion in ["DEL key", "FLUSHALL"] {
        let mut writer = group.primary.client()?;
        writer.expect("SET key <the-secret>", OK)?;
        writer.say(deletion)?;
        writer.expect("WAIT 1 0", ":1\r\n")?;

        for server in group.nodes() {
            let mut client = server.client()?;
            client.say("BGREWRITEAOF FAST")?;
            await_no_child(&mut client)?;
            ensure!(has_text(server.dir(), "<the-secret>")?, "{deletion}");

            try_to_erase(&mut client)?;
            client.expect("SAVE", OK)?;
            ensure!(!has_text(server.dir(), "<the-secret>")?, "{deletion}");
        }
    }
    ensure!(group.primary.info()?.number("sync_full")? == 1);
    Ok(())
}

fn the_log_names_the_copies_that_an_erasure_spares(setup: &Setup) -> Result<()> {
    const COPIES: [(&str, &str); 5] = [
        ("set-aside/dump-1-1-keys", "/dump.rdb"),
        ("dump.rdb.ignored-1", ""),
        ("appendonlydir/appendonly.aof.1.incr.aof.cut-1", ""),
        ("appendonlydir.ignored-1", "/appendonly.aof.1.incr.aof"),
        ("backups", "/monday/appendonlydir/appendonly.aof.1.incr.aof"),
    ];
    let mut server = setup.launch().option("appendonly", "yes").start()?;
    let mut client = server.client()?;
    try_to_erase(&mut client)?;
    server.wait_log("Background AOF rewrite finished successfully")?;
    ensure!(!server.log().contains("Deleted values"), "{}", server.log());

    let dir = server.dir().canonicalize()?;
    let files = COPIES.map(|(copy, file)| dir.join(format!("{copy}{file}")));
    for file in &files {
        fs::create_dir_all(file.with_file_name(""))?;
        fs::write(file, "<the-secret>")?;
    }
    fs::write(dir.join("set-aside/dump-1-1-keys.txt"), "why")?;

    try_to_erase(&mut client)?;
    for (copy, _) in COPIES {
        let path = dir.join(copy);
        server.wait_log(&format!("Deleted values may remain in {},", path.display()))?;
    }
    ensure!(files.iter().all(|file| file.exists()));
    Ok(())
}

fn deleted_values_are_in_no_dictionary(setup: &Setup) -> Result<()> {
    const KEYS: usize = 400;
    const SECRET: &str = "the-secret-of-a-user";
    let launch = with_checkpoints(setup).option("value-compression", "lz4");
    let server = launch
        .option("value-compression-always", "yes")
        .option("tiered-min-value-size", "0")
        .start()?;
    let mut client = server.client()?;

    // Every other session has the secret. The others stay, and need the same dictionary.
    let session = |number: usize| {
        let user = [SECRET, "somebody-else"][number % 2];
        format!("{user}:{number}:{}", "role=reader;".repeat(70))
    };
    for number in 0..KEYS {
        client.call(&["SET", &format!("k{number}"), &session(number)])?;
    }
    until("a dictionary is trained", || {
        Ok((client.info()?.number("compression_trainings")? > 0).then_some(()))
    })?;
    client.await_field("compression_sweep_in_progress", "0")?;
    spill_all(&mut client)?;
    for number in (0..KEYS).step_by(2) {
        client.say(&format!("DEL k{number}"))?;
    }
    checkpoint(&server)?;
    ensure!(has_text(&server.dir().join("appendonlydir"), SECRET)?);

    erase(&mut client)?;
    ensure!(!has_text(server.dir(), SECRET)?);
    for number in (1..KEYS).step_by(2) {
        ensure!(client.say(&format!("GET k{number}"))?.text() == session(number));
    }
    Ok(())
}
