//! Two servers in one folder: only one of them has an AOF or a snapshot at a time.

use std::fs::{self, File, TryLockError};
use std::process::Command;

use anyhow::{Result, ensure};
use dovetail_tests::durable::{
    aof_folder, await_child, await_no_child, refused, send_signal, start_in_dir, stop,
};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::{Launch, Server, Setup, one_poller};

use super::{logging, unconfigured};

const OK: &str = "+OK\r\n";
const IN_USE: &str = "in use by another server";
const WAITING: &str = "Waiting up to 30 seconds";

fn beside(first: &Server, launch: Launch) -> Launch {
    launch.option("dir", &first.dir().to_string_lossy())
}

fn a_second_server_waits_for_the_first_and_gets_all_its_writes(setup: &Setup) -> Result<()> {
    let first = logging(setup).start()?;
    let launch = beside(&first, logging(setup));
    let mut second = launch.spawn_in(TempDir::new()?, free_port()?)?;
    second.wait_log(WAITING)?;

    first.client()?.expect("SET late 1", OK)?;
    let _dir = stop(first)?;
    second.wait_log("Ready to accept connections")?;
    second.client()?.expect("GET late", "$1\r\n1\r\n")
}

fn a_second_server_refuses_when_its_time_is_over_or_a_signal_arrives(setup: &Setup) -> Result<()> {
    let first = logging(setup).start()?;
    let launch = beside(&first, logging(setup));
    let refusal = refused(
        &launch.clone().option("aof-lock-wait", "1"),
        TempDir::new()?,
    )?;
    ensure!(refusal.log.contains(IN_USE), "{}", refusal.log);

    let mut second = launch
        .option("aof-lock-wait", "3000000")
        .spawn_in(TempDir::new()?, free_port()?)?;
    second.wait_log("Waiting up to")?;
    ensure!(send_signal(second.pid(), "TERM")?);
    ensure!(second.wait_exit()? != 0, "{}", second.log());
    Ok(())
}

fn clients_learn_why_a_second_server_waits(setup: &Setup) -> Result<()> {
    let first = logging(setup).start()?;
    let launch = beside(&first, logging(setup)).option("aof-lock-wait", "3000000");
    let mut second = launch.spawn_in(TempDir::new()?, free_port()?)?;
    second.wait_log("Waiting up to")?;

    let reply = second.client()?.read()?.text();
    ensure!(reply.contains("another one uses its files"), "{reply}");
    Ok(())
}

fn servers_with_different_file_names_share_a_folder(setup: &Setup) -> Result<()> {
    let first = logging(setup).start()?;
    let launch = beside(&first, logging(setup)).option("aof-lock-wait", "0");
    let second = launch.option("appendfilename", "other.aof").start()?;
    second.client()?.expect("SET a 1", OK)
}

fn config_set_takes_and_releases_the_lock(setup: &Setup) -> Result<()> {
    let first = logging(setup).start()?;
    let second = beside(&first, setup.launch()).start()?;
    let reply = second.client()?.say("CONFIG SET appendonly yes")?.text();
    ensure!(reply.contains(IN_USE), "{reply}");

    first.client()?.expect("CONFIG SET appendonly no", OK)?;
    second.client()?.expect("CONFIG SET appendonly yes", OK)?;
    await_no_child(&mut second.client()?)?;
    let reply = first.client()?.say("CONFIG SET appendonly yes")?.text();
    ensure!(reply.contains(IN_USE), "{reply}");
    Ok(())
}

fn the_child_of_a_killed_server_does_not_hold_the_lock(setup: &Setup) -> Result<()> {
    let forking = logging(setup).option("snapshot-method", "fork");
    let first = forking.option("rdb-key-save-delay", "100000000").start()?;
    first.client()?.expect("SET a 1", OK)?;
    first.client()?.say("BGSAVE")?;
    let _child = await_child(&first)?;

    ensure!(send_signal(first.pid(), "KILL")?);
    let second = beside(&first, logging(setup)).start()?;
    second.client()?.expect("GET a", "$1\r\n1\r\n")
}

fn saving(setup: &Setup) -> Launch {
    setup.launch().option("save", "3600 1")
}

fn a_second_server_waits_for_the_last_snapshot_of_the_first(setup: &Setup) -> Result<()> {
    let mut first = saving(setup).start()?;
    let launch = beside(&first, saving(setup));
    let mut second = launch.spawn_in(TempDir::new()?, free_port()?)?;
    second.wait_log("its own directory with --dir")?;

    first.client()?.expect("SET late 1", OK)?;
    first.signal("TERM")?;
    first.wait_exit()?;
    second.wait_log("Ready to accept connections")?;
    second.client()?.expect("GET late", "$1\r\n1\r\n")
}

fn a_server_without_save_points_shares_a_folder_but_not_the_snapshot(setup: &Setup) -> Result<()> {
    let first = unconfigured(setup).start()?;
    first.client()?.expect("SET a 1", OK)?;
    let second = beside(&first, setup.launch()).start()?;
    let mut client = second.client()?;

    ensure!(client.say("SAVE")?.is_error());
    let reply = client.call(&["CONFIG", "SET", "save", "60 1"])?.text();
    ensure!(reply.contains(IN_USE), "{reply}");
    ensure!(!first.dir().join("dump.rdb").exists());

    client.expect("CONFIG SET dbfilename other.rdb", OK)?;
    client.expect("SAVE", OK)
}

/// Network file systems pass the locks of files on to other machines, but not those of directories.
fn the_locks_are_on_files_too_which_no_copy_shares(setup: &Setup) -> Result<()> {
    let first = unconfigured(setup).start()?;
    for folder in [first.dir().to_owned(), aof_folder(first.dir())] {
        let mut locked = 0;
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it == "lock") {
                let attempt = File::open(path)?.try_lock();
                locked += usize::from(matches!(attempt, Err(TryLockError::WouldBlock)));
            }
        }
        ensure!(locked == 1);
    }

    let clone = TempDir::new()?;
    let mut command = Command::new("cp");
    command
        .arg("-al")
        .arg(first.dir().join("."))
        .arg(clone.path());
    ensure!(command.status()?.success());
    let impatient = unconfigured(setup).option("aof-lock-wait", "0");
    start_in_dir(&impatient, clone).map(drop)
}

one_poller!(
    a_second_server_waits_for_the_last_snapshot_of_the_first,
    a_server_without_save_points_shares_a_folder_but_not_the_snapshot,
    the_locks_are_on_files_too_which_no_copy_shares,
    a_second_server_waits_for_the_first_and_gets_all_its_writes,
    a_second_server_refuses_when_its_time_is_over_or_a_signal_arrives,
    clients_learn_why_a_second_server_waits,
    servers_with_different_file_names_share_a_folder,
    config_set_takes_and_releases_the_lock,
    the_child_of_a_killed_server_does_not_hold_the_lock,
);
