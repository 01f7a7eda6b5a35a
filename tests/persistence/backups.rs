//! HOTBACKUP with real files: restores, traffic, damage, and what a client must not be able to do.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use anyhow::{Context, Result, ensure};
use dovetail_tests::ballast::{ballast_keys, for_all_ballast, with_little_memory, write_ballast};
use dovetail_tests::durable::{contents, ensure_same, refused, start_in_dir};
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::{run, run_any};
use dovetail_tests::setup::{by_depth, checker};
use dovetail_tests::{Client, Server, Setup, one_poller, until};

use crate::checkpoints::{checkpoint, kill, start_checkpointed, with_checkpoints};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_backup_outlives_what_its_server_and_a_restored_one_do,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    each_backend_with_an_aof_can_be_restored,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    backups_under_traffic_and_checkpoints_are_consistent,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_damaged_value_is_named_and_the_others_are_restored,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_backup_is_not_started_with_the_store_of_its_server,
    a_failed_backup_leaves_nothing_behind,
    a_client_needs_permission_and_stays_in_the_directory,
    a_clone_of_a_backup_can_be_rolled_back_in_time,
}

fn back_up(server: &Server, name: &str) -> Result<PathBuf> {
    let reply = server.client()?.call(&["HOTBACKUP", name])?;
    ensure!(!reply.is_error(), "{reply}");
    Ok(reply.text().into())
}

/// A new directory with hard links to all files of a backup. No restore shares more with the original.
fn clone_of(backup: &Path) -> Result<TempDir> {
    let dir = TempDir::new()?;
    let mut copy = Command::new("cp");
    run(copy.arg("-al").arg(backup.join(".")).arg(dir.path()), b"")?;
    Ok(dir)
}

/// The files of a backup, with their bytes.
fn files_in(backup: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for folder in fs::read_dir(backup)? {
        for file in fs::read_dir(folder?.path())? {
            let path = file?.path();
            files.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(files)
}

/// Runs `dovetail-check`. Returns its output, and whether it has succeeded.
fn check(args: &[&str], path: &Path) -> Result<(String, bool)> {
    run_any(Command::new(checker()?).args(args).arg(path), b"")
}

fn a_backup_outlives_what_its_server_and_a_restored_one_do(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-compression", "none");
    let live = start_checkpointed(&launch)?;
    live.client()?
        .expect("APPEND ballast:3 later", ":4005\r\n")?;
    let expected = contents(&mut live.client()?)?;
    let backup = back_up(&live, "first")?;
    let files = files_in(&backup)?;

    let is_linked = |path: &Path| fs::metadata(path).is_ok_and(|file| file.nlink() > 1);
    let mut cold_files = files
        .keys()
        .filter(|path| path.starts_with(backup.join("tiered")));
    ensure!(cold_files.any(|path| is_linked(path)), "no value is shared");
    let (report, is_intact) = check(&[], &backup)?;
    ensure!(is_intact, "{report}");

    let restored = start_in_dir(&launch, clone_of(&backup)?)?;
    ensure_same(&expected, &contents(&mut restored.client()?)?)?;
    for_all_ballast(&mut restored.client()?, "APPEND", |at| at.to_string())?;
    checkpoint(&restored)?;

    let live = start_in_dir(&launch, kill(live)?)?;
    ensure_same(&expected, &contents(&mut live.client()?)?)?;
    for_all_ballast(&mut live.client()?, "APPEND", |at| at.to_string())?;
    checkpoint(&live)?;
    ensure!(files_in(&backup)? == files, "the backup has changed");
    Ok(())
}

fn each_backend_with_an_aof_can_be_restored(setup: &Setup) -> Result<()> {
    for backend in ["aof", "hybrid"] {
        let launch = with_little_memory(setup.launch()).option("persistence-backend", backend);
        let live = launch.start()?;
        write_ballast(&live)?;
        let expected = contents(&mut live.client()?)?;
        let backup = back_up(&live, backend)?;
        live.client()?.expect("FLUSHALL", "+OK\r\n")?;

        let restored = start_in_dir(&launch, clone_of(&backup)?)?;
        ensure_same(&expected, &contents(&mut restored.client()?)?).context(backend)?;
    }
    Ok(())
}

/// Each transaction appends a byte to a cold value, and counts. So the count decides the length of every value.
fn backups_under_traffic_and_checkpoints_are_consistent(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-compression", "none");
    let live = start_checkpointed(&launch)?;
    let acknowledged = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);

    let write = || -> Result<()> {
        let mut client = live.client()?;
        while !is_over.load(Ordering::SeqCst) {
            let key = format!(
                "ballast:{}",
                acknowledged.load(Ordering::SeqCst) % ballast_keys()
            );
            let append = vec!["APPEND", &key, "!"];
            let replies =
                client.pipeline(&[vec!["MULTI"], append, vec!["INCR", "writes"], vec!["EXEC"]])?;
            ensure!(!replies.iter().any(|reply| reply.is_error()), "{replies:?}");
            acknowledged.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    };
    let back_up_often = || -> Result<Vec<(u64, PathBuf)>> {
        let mut backups = Vec::new();
        for round in 0..by_depth(3, 12) {
            let enough = acknowledged.load(Ordering::SeqCst) + 100;
            let has_written = || Ok((acknowledged.load(Ordering::SeqCst) >= enough).then_some(()));
            until("the client writes", has_written)?;
            // An error only says that a checkpoint is running already.
            live.client()?.say("BGREWRITEAOF")?;
            backups.push((enough, back_up(&live, &round.to_string())?));
        }
        Ok(backups)
    };
    let backups = thread::scope(|scope| {
        let writer = scope.spawn(write);
        let backups = back_up_often();
        is_over.store(true, Ordering::SeqCst);
        writer
            .join()
            .expect("the writer does not panic")
            .and(backups)
    })?;

    for (least, backup) in backups {
        let restored = start_in_dir(&launch, clone_of(&backup)?)?;
        let mut client = restored.client()?;
        let writes: u64 = client.say("GET writes")?.text().parse()?;
        ensure!(writes >= least, "{writes} of {least} acknowledged writes");

        let keys = ballast_keys();
        let lengths = (0..keys).map(|at| vec!["STRLEN".to_owned(), format!("ballast:{at}")]);
        for (at, length) in (0..).zip(client.pipeline(&lengths.collect::<Vec<_>>())?) {
            let expected = 4000 + writes / keys + u64::from(at < writes % keys);
            ensure!(
                length.integer() == Some(expected.try_into()?),
                "key {at}: {length}"
            );
        }
    }
    Ok(())
}

fn a_damaged_value_is_named_and_the_others_are_restored(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-compression", "none");
    let live = launch.start()?;
    let victim = "the victim's value ".repeat(100);
    live.client()?.call(&["SET", "victim", &victim])?;
    write_ballast(&live)?;
    checkpoint(&live)?;
    let mut expected = contents(&mut live.client()?)?;
    expected.remove(&(0, "victim".into()));

    // After a restart, the store has the only copy of the value.
    let dir = kill(live)?;
    for file in fs::read_dir(dir.path().join("tiered"))? {
        let path = file?.path();
        let mut bytes = fs::read(&path)?;
        if let Some(at) = bytes.windows(10).position(|text| text == b"the victim") {
            bytes[at] ^= 1;
            fs::write(path, bytes)?;
        }
    }
    let live = start_in_dir(&launch, dir)?;
    ensure!(live.client()?.say("GET victim")?.is_error());

    let backup = back_up(&live, "first")?;
    let (report, is_intact) = check(&[], &backup)?;
    ensure!(
        !is_intact && report.contains("damaged key in database 0: victim"),
        "{report}"
    );
    let (report, is_repaired) = check(&["--fix", "--yes"], &backup)?;
    ensure!(is_repaired, "{report}");
    let restored = start_in_dir(&launch, clone_of(&backup)?)?;
    ensure_same(&expected, &contents(&mut restored.client()?)?)
}

fn a_backup_is_not_started_with_the_store_of_its_server(setup: &Setup) -> Result<()> {
    let store = TempDir::new()?;
    let launch = with_checkpoints(setup).option("tiered-dir", &store.path().display().to_string());
    let live = start_checkpointed(&launch)?;
    let expected = contents(&mut live.client()?)?;
    let clone = clone_of(&back_up(&live, "first")?)?;
    let _dir = kill(live)?;

    let refusal = refused(&launch, clone)?;
    ensure!(refusal.log.contains("dir is a backup"), "{}", refusal.log);
    let restored = start_in_dir(&launch.without("tiered-dir"), refusal.dir)?;
    ensure_same(&expected, &contents(&mut restored.client()?)?)
}

fn a_failed_backup_leaves_nothing_behind(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("appendonly", "yes").start()?;
    for file in fs::read_dir(server.dir().join("appendonlydir"))? {
        fs::remove_file(file?.path())?;
    }
    ensure!(server.client()?.say("HOTBACKUP first")?.is_error());
    ensure!(fs::read_dir(server.dir().join("backups"))?.count() == 0);
    Ok(())
}

fn a_client_needs_permission_and_stays_in_the_directory(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("appendonly", "yes").start()?;
    let mut client = server.client()?;
    for name in ["", ".", "..", "../x", "/x", "a/b", "a\0b", &"x".repeat(129)] {
        let reply = client.call(&["HOTBACKUP", name])?.text();
        ensure!(reply.contains("The name of a backup"), "{name:?}: {reply}");
    }
    ensure!(client.say("CONFIG SET hotbackup-dir /")?.is_error());
    ensure!(
        client
            .say("EVAL return(redis.call('HOTBACKUP','x')) 0")?
            .is_error()
    );

    client.expect("ACL SETUSER app on nopass ~* +@all -@dangerous", "+OK\r\n")?;
    client.expect("AUTH app any", "+OK\r\n")?;
    ensure!(client.say("HOTBACKUP x")?.text().contains("NOPERM"));
    ensure!(!server.dir().join("backups").exists());
    Ok(())
}

fn unix_second(client: &mut Client) -> Result<String> {
    let time = client.say("TIME")?.items().context("two numbers")?;
    Ok(time[0].text())
}

fn a_clone_of_a_backup_can_be_rolled_back_in_time(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let launch = launch.option("aof-timestamp-enabled", "yes");
    let live = launch.start()?;
    let mut client = live.client()?;
    client.call(&["SET", "long", &"x".repeat(500_000)])?;
    let second = unix_second(&mut client)?;
    until("the next second", || {
        Ok((unix_second(&mut client)? != second).then_some(()))
    })?;
    client.expect("DEL long", ":1\r\n")?;

    let backup = back_up(&live, "first")?;
    let files = files_in(&backup)?;
    let clone = clone_of(&backup)?;
    let (report, is_cut) = check(&["--yes", "--truncate-to-timestamp", &second], clone.path())?;
    ensure!(is_cut, "{report}");
    ensure!(files_in(&backup)? == files, "the backup has changed");
    start_in_dir(&launch, clone)?
        .client()?
        .expect("STRLEN long", ":500000\r\n")
}
