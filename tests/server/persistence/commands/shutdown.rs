//! The files that SHUTDOWN and signals leave on disk.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{Findings, await_child, contents, ensure_same, start_in_dir, stop};
use dovetail_tests::{Server, Setup, one_poller};

use super::{MANY, fill, slow_down};

/// How a server is shut down.
#[derive(Clone, Copy, Debug)]
enum ShutdownBy {
    Command(&'static str),
    Signal(&'static str),
}

fn end(server: &mut Server, shutdown_by: ShutdownBy) -> Result<()> {
    match shutdown_by {
        ShutdownBy::Command(words) => {
            let mut client = server.client()?;
            client.send(&words.split(' ').collect::<Vec<_>>())?;
            let rest = client.read_to_close()?;
            ensure!(rest.is_empty(), "{}", rest.escape_ascii());
        }
        ShutdownBy::Signal(name) => server.signal(name)?,
    }
    let code = server.wait_exit()?;
    ensure!(code == 0, "exit code {code}\n{}", server.log());
    ensure!(
        server.log().contains("ready to exit, bye bye"),
        "{}",
        server.log()
    );
    Ok(())
}

/// Tries combinations of save points and ways to shut down. The table says whether there must be a snapshot
/// with the last change.
fn shutdown_saves_a_snapshot_depending_on_options_and_save_points(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    for (points, option, shutdown_by, saves) in [
        ("", "default", ShutdownBy::Command("SHUTDOWN"), false),
        ("", "default", ShutdownBy::Command("SHUTDOWN SAVE"), true),
        ("", "default", ShutdownBy::Command("SHUTDOWN NOSAVE"), false),
        ("", "default", ShutdownBy::Signal("TERM"), false),
        (
            "10000 10000",
            "default",
            ShutdownBy::Command("SHUTDOWN"),
            true,
        ),
        (
            "10000 10000",
            "default",
            ShutdownBy::Command("shutdown save"),
            true,
        ),
        (
            "10000 10000",
            "default",
            ShutdownBy::Command("SHUTDOWN NOSAVE"),
            false,
        ),
        (
            "10000 10000",
            "default",
            ShutdownBy::Command("SHUTDOWN NOW"),
            true,
        ),
        (
            "10000 10000",
            "default",
            ShutdownBy::Command("SHUTDOWN FORCE"),
            true,
        ),
        ("10000 10000", "default", ShutdownBy::Signal("TERM"), true),
        ("10000 10000", "default", ShutdownBy::Signal("INT"), true),
        ("10000 10000", "nosave", ShutdownBy::Signal("TERM"), false),
        ("", "save", ShutdownBy::Signal("TERM"), true),
        ("", "save", ShutdownBy::Signal("INT"), true),
        ("10000 10000", "force", ShutdownBy::Signal("TERM"), true),
    ] {
        let launch = setup
            .launch()
            .option("save", points)
            .option("shutdown-on-sigterm", option)
            .option("shutdown-on-sigint", option);
        let check = || -> Result<()> {
            let mut server = launch.start()?;
            server.client()?.expect("SET a 1", "+OK\r\n")?;
            end(&mut server, shutdown_by)?;
            let is_there = server.dir().join("dump.rdb").is_file();
            ensure!(is_there == saves, "a snapshot: {is_there}");
            let server = start_in_dir(&launch, server.into_dir())?;
            let held = if saves { ":1\r\n" } else { ":0\r\n" };
            server.client()?.expect("DBSIZE", held)
        };
        findings.row(
            &format!("save {points:?}, {option}, {shutdown_by:?}"),
            check(),
        );
    }
    findings.verdict()
}

fn contradictory_shutdown_options_are_refused(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    for words in [
        "SHUTDOWN SAVE NOSAVE",
        "SHUTDOWN x",
        "SHUTDOWN ABORT NOSAVE",
    ] {
        client.expect(words, "-ERR syntax error\r\n")?;
    }
    client.expect("SHUTDOWN ABORT", "-ERR No shutdown in progress.\r\n")
}

/// For every `appendfsync` the log must be complete, and no snapshot is written.
fn shutdown_leaves_a_complete_log(setup: &Setup) -> Result<()> {
    for fsync in ["always", "everysec", "no"] {
        for shutdown_by in [
            ShutdownBy::Command("SHUTDOWN"),
            ShutdownBy::Command("SHUTDOWN NOSAVE"),
            ShutdownBy::Signal("TERM"),
        ] {
            let launch = setup
                .launch()
                .option("appendonly", "yes")
                .option("appendfsync", fsync);
            let mut server = launch.start()?;
            let mut client = server.client()?;
            fill(&mut client)?;
            let expected = contents(&mut client)?;
            end(&mut server, shutdown_by)?;
            ensure!(!server.dir().join("dump.rdb").exists(), "a snapshot");
            let server = start_in_dir(&launch, server.into_dir())?;
            ensure_same(&expected, &contents(&mut server.client()?)?)
                .with_context(|| format!("{fsync}, {shutdown_by:?}"))?;
        }
    }
    Ok(())
}

/// The shutdown does not wait for a saving child, and no unfinished file stays.
fn shutdown_kills_a_running_child(setup: &Setup) -> Result<()> {
    for (words, expected) in [("SHUTDOWN NOSAVE", 0), ("SHUTDOWN SAVE", MANY)] {
        let mut server = setup.start()?;
        let mut client = server.client()?;
        fill(&mut client)?;
        slow_down(&mut client, 1_000_000)?;
        client.expect("BGSAVE", "+Background saving started\r\n")?;
        let child = await_child(&server)?;
        slow_down(&mut client, 0)?;
        end(&mut server, ShutdownBy::Command(words))?;
        dovetail_tests::until("the child ends", || {
            let path = format!("/proc/{}/stat", child.pid);
            let stat = fs::read_to_string(path).unwrap_or_default();
            let is_there = stat.contains(") S ") || stat.contains(") R ");
            Ok((!is_there).then_some(()))
        })?;
        let names = fs::read_dir(server.dir())?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect::<Result<Vec<_>>>()?;
        let left = names.iter().any(|name| name.starts_with("temp-"));
        ensure!(!left, "{names:?}");
        let server = start_in_dir(&setup.launch(), server.into_dir())?;
        server
            .client()?
            .expect("DBSIZE", &format!(":{expected}\r\n"))?;
    }
    Ok(())
}

/// While the first base of a log is written, a shutdown would leave no complete log.
fn shutdown_fails_while_a_new_log_has_no_base(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    slow_down(&mut client, 1_000_000)?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    let child = await_child(&server)?;
    client.expect(
        "SHUTDOWN",
        "-ERR Errors trying to SHUTDOWN. Check logs.\r\n",
    )?;
    server.wait_log("Writing initial AOF, can't exit")?;
    slow_down(&mut client, 0)?;
    child.kill()?;
    // The server tries again by itself.
    dovetail_tests::until("the log's first base", || {
        let lines = dovetail_tests::durable::manifest(server.dir());
        Ok(lines.is_ok_and(|lines| lines.len() == 2).then_some(()))
    })?;
    dovetail_tests::durable::await_no_child(&mut client)?;
    let launch = setup.launch().option("appendonly", "yes");
    let server = start_in_dir(&launch, stop(server)?)?;
    server.client()?.expect("DBSIZE", &format!(":{MANY}\r\n"))
}

/// systemd sends a signal once, and then waits for the end of the process.
fn a_signal_stops_the_server_when_the_new_log_has_its_base(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    slow_down(&mut client, 1_000_000)?;
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    let child = await_child(&server)?;
    server.signal("TERM")?;
    server.wait_log("The server stops when the log is complete")?;
    client.expect("SHUTDOWN ABORT", "+OK\r\n")?;
    client.expect("SHUTDOWN ABORT", "-ERR No shutdown in progress.\r\n")?;
    server.signal("TERM")?;
    client.expect("SET later 1", "+OK\r\n")?;
    slow_down(&mut client, 0)?;
    // The server tries again by itself, and needs less time.
    child.kill()?;
    let code = server.wait_exit()?;
    ensure!(code == 0, "exit code {code}\n{}", server.log());
    let launch = setup.launch().option("appendonly", "yes");
    let server = start_in_dir(&launch, server.into_dir())?;
    let expected = format!(":{}\r\n", MANY + 1);
    server.client()?.expect("DBSIZE", &expected)
}

one_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    shutdown_saves_a_snapshot_depending_on_options_and_save_points,
    contradictory_shutdown_options_are_refused,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    shutdown_leaves_a_complete_log,
    shutdown_kills_a_running_child,
    shutdown_fails_while_a_new_log_has_no_base,
    a_signal_stops_the_server_when_the_new_log_has_its_base,
);
