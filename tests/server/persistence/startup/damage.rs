//! Damage to an AOF that the server has written with its defaults: the start destroys nothing, and loads no wrong value.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use dovetail_base::rng::Rng;
use dovetail_tests::durable::{
    Start, aof_folder, contents, copy_with, ensure_same, last_increment, records, refused, seed,
    start_in, start_in_dir, stop, with_plain_files,
};
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Launch, Server, Setup, one_poller, until};

use super::{BASE, Folder, INCR, LONE, PAIR, loads, logging, refuses, run_advice, two};
use crate::checkpoints::kill;

const ORDERS: usize = 20;

/// A server that has stored the key `before`, a picture, and then the orders.
fn with_orders(launch: &Launch, picture: &str) -> Result<Server> {
    let server = launch.start()?;
    let mut client = server.client()?;
    client.expect("SET before 1", "+OK\r\n")?;
    client.call(&["SET", "picture", picture])?;
    for number in 0..ORDERS {
        client.expect(&format!("SET order:{number} pending"), "+OK\r\n")?;
    }
    Ok(server)
}

/// Changes the last file. `change` gets its bytes, and the position of `marker` in them.
fn edit(dir: &TempDir, marker: &[u8], change: impl FnOnce(&mut Vec<u8>, usize)) -> Result<()> {
    let path = last_increment(dir.path())?;
    let mut bytes = fs::read(&path)?;
    let at = bytes.windows(marker.len()).position(|it| it == marker);
    change(&mut bytes, at.context("the marker")?);
    Ok(fs::write(path, bytes)?)
}

fn cut_off(dir: &Path, name: &str, number: u32) -> PathBuf {
    aof_folder(dir).join(format!("{name}.cut-{number}"))
}

fn kept_orders(dir: &Path) -> Result<usize> {
    let kept = fs::read(cut_off(dir, INCR, 1))?;
    Ok(kept.windows(6).filter(|it| it == b"order:").count())
}

fn damage_before_intact_writes_is_refused_and_the_printed_command_keeps_them(
    setup: &Setup,
) -> Result<()> {
    // A length, also without checksums, a count, a value, and the name of a command.
    for (checksums, marker, byte) in [
        ("yes", "$100000", b'9'),
        ("no", "$100000", b'9'),
        ("yes", "*3\r\n$3\r\nSET\r\n$7\r\npicture", b'2'),
        ("yes", "xx", b'y'),
        ("yes", "SET\r\n$7\r\npicture", b'G'),
    ] {
        let launch = logging(setup).option("aof-checksum", checksums);
        let dir = stop(with_orders(&launch, &"x".repeat(100_000))?)?;
        edit(&dir, marker.as_bytes(), |bytes, at| bytes[at + 1] = byte)?;
        let parent = dir.path().join("Ann's data");
        fs::create_dir(&parent)?;
        let odd = TempDir::new_in(&parent)?;
        fs::rename(aof_folder(dir.path()), aof_folder(odd.path()))?;

        let path = last_increment(odd.path())?;
        let damaged = fs::read(&path)?;
        let refusal = refused(&launch, odd).context(marker)?;
        ensure!(fs::read(&path)? == damaged, "{marker}");

        run_advice(&refusal.log).context(marker)?;
        ensure!(kept_orders(refusal.dir.path())? == ORDERS, "{marker}");
        let server = start_in_dir(&launch, refusal.dir)?;
        server
            .client()?
            .expect("KEYS *", "*1\r\n$6\r\nbefore\r\n")?;
    }
    Ok(())
}

fn the_printed_command_keeps_the_files_after_a_damaged_one(setup: &Setup) -> Result<()> {
    let later = records(&["SET c 3"]);
    let damaged = [two(), b"garbage".to_vec()].concat();
    let folder = Folder::new(PAIR)
        .file(BASE, damaged)
        .file(INCR, later.clone());
    let refusal = refused(&logging(setup), folder.make()?)?;

    run_advice(&refusal.log)?;
    let (dir, _) = loads(&logging(setup), refusal.dir, &[("a", "1"), ("b", "2")])?;
    ensure!(fs::read(cut_off(dir.path(), BASE, 1))? == b"garbage");
    ensure!(fs::read(cut_off(dir.path(), INCR, 1))? == later);
    Ok(())
}

fn a_hole_in_a_value_is_cut_off_only_if_it_was_never_synced(setup: &Setup) -> Result<()> {
    let with_hole = |fsync, end: fn(Server) -> Result<TempDir>| -> Result<TempDir> {
        // The disk `direct` cannot tell a hole in its last 31 writes from a torn write, and has its own tests.
        let launch = logging(setup)
            .option("disk", "system")
            .option("appendfsync", fsync);
        let dir = end(with_orders(&launch, &"x".repeat(5000))?)?;
        edit(&dir, b"xx", |bytes, _| bytes[1024..1536].fill(0))?;
        Ok(dir)
    };
    for synced in [with_hole("always", kill)?, with_hole("no", stop)?] {
        refuses(&logging(setup), synced, &["their checksum is wrong"])?;
    }

    let member = logging(setup).option("replication-mode", "quorum");
    refuses(&member, with_hole("no", kill)?, &["from the other members"])?;

    // Without syncs, the hole may be older than any power failure.
    let unsynced = logging(setup)
        .option("disk", "system")
        .option("appendfsync", "no");
    let refusal = refused(&unsynced, with_hole("no", kill)?)?;
    run_advice(&refusal.log)?;
    let (dir, _) = loads(&unsynced, refusal.dir, &[("before", "1")])?;
    ensure!(kept_orders(dir.path())? == ORDERS);

    let (dir, log) = loads(&logging(setup), with_hole("no", kill)?, &[("before", "1")])?;
    ensure!(
        kept_orders(dir.path())? == ORDERS && log.contains(".cut-1"),
        "{log}"
    );
    Ok(())
}

fn an_idle_server_notes_what_it_has_synced(setup: &Setup) -> Result<()> {
    let launch = logging(setup).option("appendfsync", "no");
    let server = with_orders(&with_plain_files(launch), &"x".repeat(5000))?;
    server
        .client()?
        .expect("CONFIG SET appendfsync everysec", "+OK\r\n")?;
    let path = last_increment(server.dir())?;
    until("the file has the note", || {
        Ok(fs::read_to_string(&path)?
            .contains("#SYNCED:")
            .then_some(()))
    })?;

    let dir = kill(server)?;
    edit(&dir, b"xx", |bytes, _| bytes[1024..1536].fill(0))?;
    refuses(&logging(setup), dir, &["their checksum is wrong"]).map(drop)
}

fn each_torn_end_is_kept_in_a_file_that_is_as_private_as_the_aof(setup: &Setup) -> Result<()> {
    let launch = with_plain_files(logging(setup));
    let mut dir = Folder::new(LONE).file(INCR, two()).make()?;
    let path = aof_folder(dir.path()).join(INCR);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;

    let commands = String::from_utf8(records(&["SET a 9"; 20]))?;
    let value_of_commands = format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$541\r\n{}", &commands[..100]);
    for (number, end) in (1..).zip([value_of_commands.into_bytes(), vec![0; 5000]]) {
        fs::write(&path, [two(), end.clone()].concat())?;
        let log;
        (dir, log) = loads(&launch, dir, &[("a", "1"), ("b", "2")])?;

        let name = format!("{INCR}.torn.cut-{number}");
        let kept = aof_folder(dir.path()).join(&name);
        ensure!(fs::read(&kept)? == end && log.contains(&name), "{log}");
        ensure!(fs::metadata(kept)?.permissions().mode() & 0o077 == 0);
    }
    Ok(())
}

fn only_the_last_torn_ends_are_kept_and_no_other_copy_is_deleted(setup: &Setup) -> Result<()> {
    let others = [
        "appendonly.aof.1.incr.aof.cut-1",
        "other.aof.1.incr.aof.torn.cut-1",
    ];
    let mut dir = Folder::new(LONE).file(INCR, two()).make()?;
    let folder = aof_folder(dir.path());
    for name in others
        .into_iter()
        .chain(["appendonly.aof.7.base.aof.torn.cut-8"])
    {
        fs::write(folder.join(name), "kept")?;
    }

    for _ in 0..4 {
        fs::write(folder.join(INCR), [two(), b"*3\r\n$3".to_vec()].concat())?;
        (dir, _) = loads(
            &with_plain_files(logging(setup)),
            dir,
            &[("a", "1"), ("b", "2")],
        )?;
    }

    let mut copies = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        copies.insert(entry?.file_name().to_string_lossy().into_owned());
    }
    copies.retain(|name| name.contains(".cut-"));
    let torn = (10..=12).map(|number| format!("{INCR}.torn.cut-{number}"));
    ensure!(
        copies == torn.chain(others.map(String::from)).collect(),
        "{copies:?}"
    );
    Ok(())
}

/// Removes `command` from the last file, together with all checksums.
fn remove_by_hand(dir: &TempDir, command: &str) -> Result<()> {
    let record = records(&[command]);
    edit(dir, &record, |bytes, at| {
        bytes.drain(at..at + record.len());
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        let others = lines.filter(|line| !line.starts_with(b"#DT:"));
        *bytes = others.flatten().copied().collect();
    })
}

fn a_write_that_fails_after_an_edit_stops_the_start_until_its_loss_is_accepted(
    setup: &Setup,
) -> Result<()> {
    for (preamble, origin) in [
        ("yes", "nothing"),
        ("no", "nothing"),
        ("yes", "snapshot"),
        ("no", "rewrite"),
    ] {
        let launch = logging(setup).option("aof-use-rdb-preamble", preamble);
        let mut dir = TempDir::new()?;
        if origin == "snapshot" {
            let server = start_in_dir(&setup.launch().option("appendonly", "no"), dir)?;
            server.client()?.run("SAVE")?;
            dir = stop(server)?;
        }
        let server = start_in_dir(&launch, dir)?;
        let mut client = server.client()?;
        if origin == "rewrite" {
            client.run("BGREWRITEAOF")?;
            client.await_field("aof_rewrite_in_progress", "0")?;
        }
        for command in ["MSET a 1 b 2", "DEL a", "RPUSH a x", "DEL b", "RPUSH b x"] {
            client.run(command)?;
        }
        let mut dir = stop(server)?;

        // Accepting the first loss does not accept the second.
        for command in ["DEL a", "DEL b"] {
            remove_by_hand(&dir, command)?;
            let refusal = refused(&launch, dir).context(origin)?;
            let log = &refusal.log;
            ensure!(
                log.contains("'RPUSH' at byte") && !log.contains("set_repl"),
                "{log}"
            );
            run_advice(log)?;
            dir = stop(start_in_dir(&launch, refusal.dir)?)?;
        }
        loads(&launch, dir, &[("a", "1"), ("b", "2")])?;
    }
    Ok(())
}

fn a_failing_write_of_another_server_does_not_stop_the_start(setup: &Setup) -> Result<()> {
    let failing = records(&["SELECT 0", "LSET none 0 x"]);
    let foreign = Folder::new(LONE).file(INCR, [two(), failing.clone()].concat());
    loads(&logging(setup), foreign.make()?, &[("a", "1"), ("b", "2")])?;

    // Redis appends without a checksum, and leaves the manifest as it is.
    let server = logging(setup).start()?;
    server.client()?.run("SET a 1")?;
    let dir = stop(server)?;
    edit(&dir, b"#DT:", |bytes, _| bytes.extend(failing))?;
    let server = start_in_dir(&logging(setup), dir)?;
    server.client()?.run("SET b 2")?;
    loads(&logging(setup), stop(server)?, &[("a", "1"), ("b", "2")]).map(drop)
}

fn a_large_write_may_build_on_one_that_a_script_has_withheld_from_everyone(
    setup: &Setup,
) -> Result<()> {
    let server = logging(setup).start()?;
    let mut client = server.client()?;
    let script = "redis.set_repl(redis.REPL_NONE) redis.call('RPUSH', 'list', 'x')";
    client.call(&["EVAL", script, "0"])?;
    ensure!(
        !client
            .call(&["LSET", "list", "0", &"y".repeat(100_000)])?
            .is_error()
    );

    let (_, log) = loads(&logging(setup), stop(server)?, &[])?;
    ensure!(log.contains("redis.set_repl"), "{log}");
    Ok(())
}

fn a_final_flushall_can_be_removed_by_hand(setup: &Setup) -> Result<()> {
    let flush = records(&["FLUSHALL"]);
    for keeps_checksum_line in [true, false] {
        let server = logging(setup).start()?;
        let mut client = server.client()?;
        client.pipeline(&[vec!["SET", "a", "1"], vec!["FLUSHALL"]])?;
        let dir = stop(server)?;
        edit(&dir, &flush, |bytes, at| {
            let end = if keeps_checksum_line {
                at + flush.len()
            } else {
                bytes.len()
            };
            bytes.drain(at..end);
        })?;
        let strict = logging(setup).option("aof-load-truncated", "no");
        loads(&strict, dir, &[("a", "1")])?;
    }
    Ok(())
}

fn a_final_flushall_can_be_removed_before_the_note_of_a_shutdown(setup: &Setup) -> Result<()> {
    let server = logging(setup).option("appendfsync", "no").start()?;
    let large = "x".repeat(2000);
    server.client()?.call(&["SET", "a", &large])?;
    server.client()?.expect("FLUSHALL", "+OK\r\n")?;
    let dir = stop(server)?;

    edit(&dir, &records(&["FLUSHALL"]), |bytes, at| {
        let len = bytes[at..].windows(8).position(|it| it == b"#SYNCED:");
        bytes.drain(at..at + len.expect("the note"));
    })?;
    loads(&logging(setup), dir, &[("a", &large)]).map(drop)
}

fn an_earlier_command_can_be_removed_together_with_the_checksums(setup: &Setup) -> Result<()> {
    let server = logging(setup).start()?;
    for command in ["SET a 1", "FLUSHALL", "SET b 2"] {
        server.client()?.expect(command, "+OK\r\n")?;
    }
    let dir = stop(server)?;
    let flush = records(&["FLUSHALL"]);
    edit(&dir, &flush, |bytes, at| {
        drop(bytes.drain(at..at + flush.len()))
    })?;
    let refusal = refused(&logging(setup), dir)?;

    edit(&refusal.dir, b"#DT:", |bytes, _| {
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        let others = lines.filter(|line| !line.starts_with(b"#DT:"));
        *bytes = others.flatten().copied().collect();
    })?;
    loads(&logging(setup), refusal.dir, &[("a", "1"), ("b", "2")]).map(drop)
}

fn a_flipped_type_in_the_manifest_deletes_no_file(setup: &Setup) -> Result<()> {
    let folder = Folder::new(&PAIR.replace("type i", "type h"));
    let dir = folder.file(BASE, "").file(INCR, two()).make()?;
    refuses(&logging(setup), dir, &["change its type from h to i"]).map(drop)
}

/// `dovetail-aof` tries many more bits, without a server.
fn no_flipped_bit_in_any_file_loses_or_changes_a_write_without_a_refusal(
    setup: &Setup,
) -> Result<()> {
    let launch = logging(setup);
    let server = with_orders(&launch, &"\0".repeat(600))?;
    let expected = contents(&mut server.client()?)?;
    let dir = stop(server)?;

    let seed = seed()?;
    let mut rng = Rng::new(seed);
    for name in [INCR, super::SNAPSHOT, "appendonly.aof.manifest"] {
        let name = format!("appendonlydir/{name}");
        let whole = fs::read(dir.path().join(&name))?;
        for _ in 0..by_depth(2, 40) {
            let (at, bit) = (
                usize::try_from(rng.below(whole.len() as u64))?,
                rng.below(8),
            );
            let mut bytes = whole.clone();
            bytes[at] ^= 1 << bit;
            let verdict = match start_in(&launch, copy_with(dir.path(), &name, &bytes)?)? {
                Start::Up(server) => ensure_same(&expected, &contents(&mut server.client()?)?),
                Start::Refused(refusal) => refusal.ensure_clean_exit(),
            };
            verdict.with_context(|| format!("seed {seed}: bit {bit} of byte {at} of {name}"))?;
        }
    }
    Ok(())
}

one_poller!(
    damage_before_intact_writes_is_refused_and_the_printed_command_keeps_them,
    the_printed_command_keeps_the_files_after_a_damaged_one,
    a_hole_in_a_value_is_cut_off_only_if_it_was_never_synced,
    an_idle_server_notes_what_it_has_synced,
    each_torn_end_is_kept_in_a_file_that_is_as_private_as_the_aof,
    only_the_last_torn_ends_are_kept_and_no_other_copy_is_deleted,
    a_write_that_fails_after_an_edit_stops_the_start_until_its_loss_is_accepted,
    a_failing_write_of_another_server_does_not_stop_the_start,
    a_large_write_may_build_on_one_that_a_script_has_withheld_from_everyone,
    a_final_flushall_can_be_removed_by_hand,
    a_final_flushall_can_be_removed_before_the_note_of_a_shutdown,
    an_earlier_command_can_be_removed_together_with_the_checksums,
    a_flipped_type_in_the_manifest_deletes_no_file,
    no_flipped_bit_in_any_file_loses_or_changes_a_write_without_a_refusal,
);
