//! A directory has a snapshot and an AOF, and the start ignores one of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{
    aof_folder, await_no_child, copy_with, last_increment, refused, start_in_dir, stop,
    with_plain_files,
};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::TempDir;
use dovetail_tests::{Launch, Setup, one_poller};

use super::{OF_REDIS, RECORD, listing, loads, logging, refuses, unconfigured};

const OFF: &str = "CONFIG SET appendonly no";
const ON: &str = "CONFIG SET appendonly yes";
const OLD: &str = "SET a old";
const NEW: &str = "SET a new";
const REWRITE: &str = "BGREWRITEAOF";
const NO_PREAMBLE: &str = "CONFIG SET aof-use-rdb-preamble no";

/// Starts a server in `dir`, runs the commands one by one, and kills it.
pub(super) fn run_in(launch: &Launch, dir: TempDir, commands: &[&str]) -> Result<TempDir> {
    let mut server = start_in_dir(launch, dir)?;
    let mut client = server.client()?;
    for command in commands {
        ensure!(!client.say(command)?.is_error(), "{command}");
        await_no_child(&mut client)?;
    }
    server.signal("KILL")?;
    server.wait_exit()?;
    Ok(server.into_dir())
}

pub(super) fn run(launch: &Launch, commands: &[&str]) -> Result<TempDir> {
    run_in(launch, TempDir::new()?, commands)
}

/// The copies that starts have kept under another name.
pub(super) fn kept(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        paths.push(entry?.path());
    }
    paths.retain(|path| path.to_string_lossy().contains(".ignored-"));
    Ok(paths)
}

/// Expects a refusal, and runs the command that its message gives after `choice`.
fn choose(launch: &Launch, dir: TempDir, choice: &str) -> Result<TempDir> {
    let before = listing(dir.path())?;
    let refusal = refused(launch, dir)?;
    ensure!(listing(refusal.dir.path())? == before, "a file has changed");

    let (_, rest) = refusal.log.rsplit_once(choice).context("the choice")?;
    let command = rest.split('`').nth(1).context("its command")?;
    ensure!(Command::new("sh").args(["-c", command]).status()?.success());
    Ok(refusal.dir)
}

/// Checks that a server loads `a` from the AOF, and that the snapshot outlives further starts and saves.
fn ensure_snapshot_is_kept(setup: &Setup, dir: TempDir, a: &str) -> Result<()> {
    let snapshot = fs::read(dir.path().join("dump.rdb"))?;
    let (dir, log) = loads(&logging(setup), dir, &[("a", a)])?;
    ensure!(log.contains("It is kept as dump.rdb.ignored-"), "{log}");

    let dir = run_in(&logging(setup), dir, &["SAVE"])?;
    let dir = run_in(&logging(setup), dir, &[])?;
    let kept = kept(dir.path())?;
    ensure!(
        kept.len() == 1 && fs::read(&kept[0])? == snapshot,
        "{kept:?}"
    );
    ensure!(log.contains("move appendonlydir away"), "{log}");
    Ok(())
}

fn a_stale_aof_is_refused_and_both_choices_work(setup: &Setup) -> Result<()> {
    for (choice, value) in [("To load it", "new"), ("give up", "old")] {
        let dir = run(&logging(setup), &[OLD, OFF, NEW, "SAVE"])?;
        let dir = choose(&logging(setup), dir, choice)?;
        let (dir, _) = loads(&logging(setup), dir, &[("a", value)])?;
        ensure!(kept(dir.path())?.is_empty());
    }
    Ok(())
}

fn an_aof_stays_stale_across_restarts_and_copies(setup: &Setup) -> Result<()> {
    let dir = run(&with_plain_files(logging(setup)), &[OLD, "SAVE"])?;
    let dir = run_in(&setup.launch(), dir, &[NEW, "BGSAVE"])?;
    let dir = run_in(&setup.launch(), dir, &["SAVE"])?;
    ensure!(kept(dir.path())?.is_empty());

    let copy = copy_with(dir.path(), "unrelated", b"")?;
    refuses(
        &logging(setup),
        copy,
        &["dump.rdb has writes that the AOF lacks"],
    )
    .map(drop)
}

fn a_stale_snapshot_is_refused(setup: &Setup) -> Result<()> {
    for commands in [
        &[OLD, "SAVE", ON, NEW][..],
        &[OLD, "SAVE", NEW, ON],
        &[ON, OLD, "SAVE", NEW],
        &[NO_PREAMBLE, ON, OLD, "SAVE", NEW, REWRITE],
    ] {
        let dir = run(&setup.launch(), commands)?;
        let dir = choose(&setup.launch(), dir, "give up").context(commands.join(", "))?;
        let server = start_in_dir(&setup.launch(), dir)?;
        server.client()?.expect("GET a", "$3\r\nold\r\n")?;
    }
    Ok(())
}

fn ordinary_restarts_neither_refuse_nor_keep(setup: &Setup) -> Result<()> {
    for commands in [
        &[OLD, "BGSAVE", NEW][..],
        &[OLD, "SAVE", REWRITE, NEW, REWRITE],
        &[OLD, REWRITE, NEW, "SAVE"],
        &[NO_PREAMBLE, OLD, "SAVE", REWRITE, "SAVE", NEW],
        &[OLD, OFF, NEW, "SAVE", ON],
    ] {
        let dir = run(&logging(setup), commands)?;
        let (dir, log) = loads(&logging(setup), dir, &[("a", "new")])?;
        ensure!(kept(dir.path())?.is_empty(), "{commands:?}: {log}");
    }
    Ok(())
}

/// These writes reach the AOF after the snapshot that has them.
fn writes_on_their_way_to_the_aof_do_not_count_as_newer(setup: &Setup) -> Result<()> {
    let dir = run(&logging(setup).option("save", "3600 1"), &[OLD, "FLUSHALL"])?;
    run_in(&setup.launch(), dir, &[])?;

    let server = logging(setup).start()?;
    let mut client = server.client()?;
    client.send_raw(b"SET a new\r\nSAVE\r\n")?;
    client.read_many(2)?;
    run_in(&setup.launch(), stop(server)?, &[]).map(drop)
}

fn a_snapshot_is_kept_if_the_aof_has_lost_its_end(setup: &Setup) -> Result<()> {
    let dir = run(&logging(setup), &[OLD])?;
    let increment = last_increment(dir.path())?;
    let synced = fs::read(&increment)?;
    let dir = run_in(&logging(setup), dir, &[NEW, "SAVE"])?;
    fs::write(increment, synced)?;
    ensure_snapshot_is_kept(setup, dir, "old")
}

fn the_snapshot_of_another_server_stops_the_start(setup: &Setup) -> Result<()> {
    for (choice, value) in [("To load it", "new"), ("give up", "old")] {
        // Both AOFs probably begin in the same second.
        let other = run(&logging(setup), &[NEW, "SAVE"])?;
        let dir = run(&logging(setup), &[OLD])?;
        fs::rename(other.path().join("dump.rdb"), dir.path().join("dump.rdb"))?;
        let dir = choose(&logging(setup), dir, choice)?;
        loads(&logging(setup), dir, &[("a", value)])?;
    }
    Ok(())
}

/// Runs a script in `dir`, in which `$B` is an empty directory elsewhere.
fn shell(dir: &TempDir, backups: &TempDir, script: &str) -> Result<()> {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).env("B", backups.path());
    ensure!(
        shell.current_dir(dir.path()).status()?.success(),
        "{script}"
    );
    Ok(())
}

/// A folder in which `a` is `old` in the last snapshot, and `new` in the AOF.
fn with_newer_aof(launch: &Launch) -> Result<TempDir> {
    run(launch, &[OLD, "SAVE", NEW])
}

fn a_restored_copy_of_the_last_snapshot_stops_the_start(setup: &Setup) -> Result<()> {
    if fs::metadata(TempDir::new()?.path())?.created().is_err() {
        // This file system cannot tell a file from its copy.
        return Ok(());
    }

    // The times of files are coarse, so `touch` stands in for the time that passes until a real restore.
    let in_place = "cp dump.rdb $B; cp $B/dump.rdb .; touch -t 203001010000 dump.rdb";
    let with_its_time = "cp -p dump.rdb copy; mv copy dump.rdb";
    for (launch, restore, choice, value) in [
        (unconfigured(setup), in_place, "To load it", "old"),
        (logging(setup), with_its_time, "give up", "new"),
    ] {
        let dir = run_in(&launch, with_newer_aof(&launch)?, &[])?;
        shell(&dir, &TempDir::new()?, restore)?;
        let dir = choose(&launch, dir, choice).context(restore)?;
        loads(&launch, dir, &[("a", value)])?;
    }
    Ok(())
}

fn a_copy_of_the_whole_folder_is_no_restored_snapshot(setup: &Setup) -> Result<()> {
    let launch = unconfigured(setup);
    let record = format!("appendonlydir/{RECORD}");
    // As with rsync, which skips the base file because it has not changed.
    let changed_files = format!("for f in dump.rdb {record}; do cp $f copy; mv copy $f; done");
    for script in [
        "cp -R . $B; rm -r ./*; cp -R $B/. .",
        "cp -Rp . $B; rm -r ./*; cp -Rp $B/. .",
        "cp -R . $B; cp -R $B/. .",
        &changed_files,
        "chmod 600 dump.rdb; ln dump.rdb backup",
    ] {
        let dir = run_in(&launch, with_newer_aof(&launch)?, &[])?;
        shell(&dir, &TempDir::new()?, script)?;
        let server = start_in_dir(&launch, dir).context(script.to_owned())?;
        server.client()?.expect("GET a", "$3\r\nnew\r\n")?;
    }
    Ok(())
}

fn without_a_record_a_foreign_snapshot_is_kept(setup: &Setup) -> Result<()> {
    let other = run(&setup.launch(), &[NEW, "SAVE"])?;
    for snapshot in [&fs::read(other.path().join("dump.rdb"))?, OF_REDIS] {
        let dir = run(&logging(setup).option("aof-checksum", "yes"), &[OLD])?;
        fs::remove_file(aof_folder(dir.path()).join(RECORD))?;
        fs::write(dir.path().join("dump.rdb"), snapshot)?;
        ensure_snapshot_is_kept(setup, dir, "old")?;
    }
    Ok(())
}

fn a_crash_between_a_save_and_its_record_is_no_restore(setup: &Setup) -> Result<()> {
    let dir = run(&logging(setup), &[OLD, "SAVE"])?;
    let path = aof_folder(dir.path()).join(RECORD);
    let record = fs::read(&path)?;
    let dir = run_in(&logging(setup), dir, &["SET a newer", "SAVE", NEW])?;
    fs::write(path, record)?;
    loads(&logging(setup), dir, &[("a", "new")]).map(drop)
}

/// A folder with an AOF in which `a` is `old`, and a snapshot that cannot be compared with it.
fn with_unrelated_copies(setup: &Setup, commands: &[&str]) -> Result<TempDir> {
    let dir = run(&logging(setup), commands)?;
    fs::remove_file(aof_folder(dir.path()).join(RECORD))?;
    fs::write(dir.path().join("dump.rdb"), OF_REDIS)?;
    Ok(dir)
}

fn an_aof_that_a_server_has_ignored_before_stops_no_start(setup: &Setup) -> Result<()> {
    let dir = run_in(&setup.launch(), with_unrelated_copies(setup, &[OLD])?, &[])?;
    fs::remove_file(dir.path().join("dump.rdb"))?;
    run_in(&setup.launch(), dir, &[])?;

    let dir = run(&setup.launch(), &[OLD, REWRITE])?;
    run_in(&setup.launch(), dir, &[]).map(drop)
}

fn the_snapshot_of_redis_is_kept_only_beside_an_empty_aof(setup: &Setup) -> Result<()> {
    let redis = launch_redis7()?.option("appendonly", "yes");
    for (commands, copies) in [
        (&[OLD, "SAVE", NEW][..], 0),
        (&["SAVE"], 0),
        (&[OFF, NEW, "SAVE"], 1),
    ] {
        let dir = run_in(&logging(setup), run(&redis, commands)?, &[])?;
        ensure!(kept(dir.path())?.len() == copies, "{commands:?}");
    }
    Ok(())
}

fn an_ignored_aof_outlives_the_next_one(setup: &Setup) -> Result<()> {
    let dir = with_unrelated_copies(setup, &[OLD])?;
    let dir = run_in(&setup.launch(), dir, &[ON, NEW])?;

    let folder = kept(dir.path())?.pop().context("the kept AOF")?;
    let name = folder.file_name().context("its name")?.to_string_lossy();
    let launch = logging(setup).option("appenddirname", &name);
    loads(&launch, dir, &[("a", "old")]).map(drop)
}

fn the_rest_of_an_incomplete_aof_is_kept(setup: &Setup) -> Result<()> {
    let dir = with_unrelated_copies(setup, &[OLD, REWRITE])?;
    let increment = last_increment(dir.path())?;
    fs::remove_file(&increment)?;
    let dir = run_in(&setup.launch(), dir, &[ON, NEW])?;

    let folder = kept(dir.path())?.pop().context("the kept AOF")?;
    fs::write(folder.join(increment.file_name().context("its name")?), "")?;
    let name = folder.file_name().context("its name")?.to_string_lossy();
    let launch = logging(setup).option("appenddirname", &name);
    loads(&launch, dir, &[("a", "old")]).map(drop)
}

fn a_copy_that_cannot_be_kept_prevents_the_start(setup: &Setup) -> Result<()> {
    let dir = with_unrelated_copies(setup, &[OLD])?;
    let dir = run_in(&setup.launch(), dir, &[])?;
    let folder = kept(dir.path())?.pop().context("the kept AOF")?;
    fs::remove_dir_all(&folder)?;
    fs::write(&folder, "in the way")?;

    let refusal = refused(&setup.launch(), dir)?;
    ensure!(refusal.log.contains("cannot be kept"), "{}", refusal.log);
    let launch = setup.launch().option("appenddirname", "unused");
    let dir = run_in(&launch, refusal.dir, &[])?;
    loads(&logging(setup), dir, &[("a", "old")]).map(drop)
}

one_poller!(
    a_stale_aof_is_refused_and_both_choices_work,
    an_aof_stays_stale_across_restarts_and_copies,
    a_stale_snapshot_is_refused,
    ordinary_restarts_neither_refuse_nor_keep,
    writes_on_their_way_to_the_aof_do_not_count_as_newer,
    a_snapshot_is_kept_if_the_aof_has_lost_its_end,
    the_snapshot_of_another_server_stops_the_start,
    a_restored_copy_of_the_last_snapshot_stops_the_start,
    a_copy_of_the_whole_folder_is_no_restored_snapshot,
    without_a_record_a_foreign_snapshot_is_kept,
    a_crash_between_a_save_and_its_record_is_no_restore,
    an_aof_that_a_server_has_ignored_before_stops_no_start,
    #[ignore = "needs Redis 7.0"]
    the_snapshot_of_redis_is_kept_only_beside_an_empty_aof,
    an_ignored_aof_outlives_the_next_one,
    the_rest_of_an_incomplete_aof_is_kept,
    a_copy_that_cannot_be_kept_prevents_the_start,
);
