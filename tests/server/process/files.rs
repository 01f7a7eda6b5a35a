//! The files of the server: log, pid file and unix socket.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::{Address, Client, Setup, each_poller, until};

/// Test suites of clients wait for these lines, in this order.
fn the_log_has_the_lines_that_tools_wait_for(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("always-show-logo", "yes").start()?;
    let log = server.log();
    let mut rest = log.as_str();
    for part in [
        &format!(" PID: {}", server.pid()),
        "Server initialized",
        "Ready to accept",
    ] {
        let at = rest
            .find(part)
            .with_context(|| format!("no {part:?} in time in\n{log}"))?;
        rest = &rest[at + part.len()..];
    }
    if let Some(poller) = setup.poller {
        ensure!(log.contains(poller), "the poller isn't named:\n{log}");
        let folder = server.dir().canonicalize()?;
        let line = format!("The data directory is {}", folder.display());
        ensure!(log.contains(&line), "the folder isn't named:\n{log}");
        ensure!(
            log.contains(&server.port().to_string()),
            "the port isn't named:\n{log}"
        );
    }
    Ok(())
}

fn a_log_file_is_appended_to(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let file = dir.path().join("own.log");
    fs::write(&file, "a line from before\n")?;
    let launch = setup.launch().option("logfile", "own.log");
    let mut server = launch.spawn_in(dir, free_port()?)?;
    let text = until("the ready line in the log file", || {
        server.assert_alive()?;
        let text = fs::read_to_string(&file)?;
        Ok(text.contains("Ready to accept").then_some(text))
    })?;
    ensure!(text.starts_with("a line from before\n"), "{text}");
    ensure!(
        !server.log().contains("Ready to accept"),
        "and standard output doesn't"
    );
    Ok(())
}

fn a_renamed_log_file_is_continued_in_a_new_one(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let file = dir.path().join("own.log");
    let old = dir.path().join("own.log.1");
    let launch = setup.launch().option("logfile", "own.log");
    let mut server = launch.spawn_in(dir, free_port()?)?;
    until("the log file", || {
        server.assert_alive()?;
        let text = fs::read_to_string(&file).unwrap_or_default();
        Ok(text.contains("Ready to accept").then_some(()))
    })?;
    let mut client = server.client()?;
    fs::rename(&file, &old)?;
    client.expect("DEBUG LOG after-rename", "+OK\r\n")?;
    let text = fs::read_to_string(&file).context("the new file")?;
    ensure!(text.contains("after-rename"), "{text}");
    ensure!(!fs::read_to_string(&old)?.contains("after-rename"));
    fs::remove_file(&file)?;
    client.expect("DEBUG LOG after-removal", "+OK\r\n")?;
    ensure!(fs::read_to_string(&file)?.contains("after-removal"));
    fs::remove_file(&file)?;
    until("no deleted log takes room", || {
        let open = fs::read_dir(format!("/proc/{}/fd", server.pid()))?;
        let mut paths = open.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
        let is_kept = paths
            .any(|path| path.to_string_lossy().contains("own.log") && !path.ends_with("own.log"));
        Ok((!is_kept).then_some(()))
    })
}

fn the_watchdog_logs_what_has_blocked_the_server(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("CONFIG SET watchdog-period 60000", "+OK\r\n")?;
    client.expect("DEBUG SLEEP 0.01", "+OK\r\n")?;
    ensure!(!server.log().contains("WATCHDOG"), "{}", server.log());
    client.expect("CONFIG SET watchdog-period 200", "+OK\r\n")?;
    client.expect("DEBUG SLEEP 0.5", "+OK\r\n")?;
    let log = server.log();
    ensure!(log.contains("WATCHDOG TIMER EXPIRED"), "{log}");
    ensure!(
        !setup.is_dovetail() || log.contains("command 'debug'"),
        "{log}"
    );
    Ok(())
}

fn the_watchdog_reports_a_command_that_does_not_end(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("CONFIG SET watchdog-period 200", "+OK\r\n")?;
    client.send(&["DEBUG", "SLEEP", "3600"])?;
    until("the log says that the server is blocked", || {
        Ok(server
            .log()
            .contains("WATCHDOG TIMER EXPIRED")
            .then_some(()))
    })
}

fn the_pid_file_exists_while_the_server_runs(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let file = dir.path().join("own.pid");
    let launch = setup.launch().option("pidfile", &file.to_string_lossy());
    let mut server = launch.spawn_in(dir, free_port()?)?;
    server.wait_ready()?;
    let text = fs::read_to_string(&file).context("the pid file")?;
    ensure!(text == format!("{}\n", server.pid()), "{text:?}");
    server.signal("TERM")?;
    ensure!(server.wait_exit()? == 0, "{}", server.log());
    ensure!(!file.exists(), "it is removed at the end");
    Ok(())
}

fn the_unix_socket_has_its_permissions_and_answers(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let path = dir.path().join("own.sock");
    let launch = setup
        .launch()
        .option("unixsocket", &path.to_string_lossy())
        .option("unixsocketperm", "700");
    let mut server = launch.spawn_in(dir, free_port()?)?;
    server.wait_ready()?;
    let mode = fs::metadata(&path)?.permissions().mode() & 0o777;
    ensure!(mode == 0o700, "the mode is {mode:o}");
    let mut client = Client::connect(&Address::Unix(path.clone()))?;
    client.expect("SET k v", "+OK\r\n")?;
    let big = "x".repeat(200_000);
    ensure!(
        client.call(&["ECHO", &big])?.text() == big,
        "large replies too"
    );
    let info = client.say("CLIENT INFO")?.text();
    ensure!(info.contains("flags=U"), "{info}");
    server.client()?.expect("GET k", "$1\r\nv\r\n")?;
    server.signal("TERM")?;
    ensure!(server.wait_exit()? == 0, "{}", server.log());
    ensure!(!path.exists(), "it is removed at the end");
    Ok(())
}

fn a_stale_unix_socket_is_replaced(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let path = dir.path().join("own.sock");
    drop(std::os::unix::net::UnixListener::bind(&path)?);
    let launch = setup.launch().option("unixsocket", &path.to_string_lossy());
    let mut server = launch.spawn_in(dir, free_port()?)?;
    server.wait_ready()?;
    Client::connect(&Address::Unix(path))?.expect("PING", "+PONG\r\n")
}

each_poller!(
    the_log_has_the_lines_that_tools_wait_for,
    a_log_file_is_appended_to,
    a_renamed_log_file_is_continued_in_a_new_one,
    the_watchdog_logs_what_has_blocked_the_server,
    the_watchdog_reports_a_command_that_does_not_end,
    the_pid_file_exists_while_the_server_runs,
    the_unix_socket_has_its_permissions_and_answers,
    a_stale_unix_socket_is_replaced,
);
