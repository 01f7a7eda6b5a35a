//! Tests of stopping the server with signals and with SHUTDOWN.

use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::children;
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::write_script;
use dovetail_tests::setup::subject;
use dovetail_tests::{Launch, Setup, each_poller, one_poller, until};

fn sigterm_and_sigint_shut_the_server_down(setup: &Setup) -> Result<()> {
    for name in ["TERM", "INT"] {
        let mut server = setup.start()?;
        let mut idle = server.client()?;
        idle.expect("SET k v", "+OK\r\n")?;
        server.signal(name)?;
        let code = server.wait_exit().with_context(|| format!("SIG{name}"))?;
        let log = server.log();
        ensure!(code == 0, "SIG{name}: exit code {code}\n{log}");
        ensure!(log.contains("ready to exit, bye bye"), "SIG{name}:\n{log}");
        ensure!(
            idle.read_to_close()?.is_empty(),
            "clients are closed without a word"
        );
    }
    Ok(())
}

fn a_fatal_signal_is_reported_and_ends_the_server(setup: &Setup) -> Result<()> {
    for name in ["SEGV", "BUS", "ABRT", "ILL", "FPE"] {
        let mut server = setup.start()?;
        server.signal(name)?;
        let status = until("the server has ended", || server.poll_exit())?;

        let number = status.signal().context("a signal has ended the server")?;
        let log = server.log();
        let cause = format!("crashed by signal: {number} (SIG{name})");
        ensure!(log.contains(&cause), "SIG{name}:\n{log}");
    }
    Ok(())
}

fn each_kind_of_crash_writes_one_report(setup: &Setup) -> Result<()> {
    for how in ["SEGFAULT", "OOM", "PANIC"] {
        let mut server = setup.start()?;
        let mut client = server.client()?;
        client.send(&["DEBUG", how])?;
        server.wait_exit()?;

        let log = server.log();
        for part in ["BUG REPORT START", "STACK TRACE", "BUG REPORT END"] {
            ensure!(log.matches(part).count() == 1, "{how}: {part}\n{log}");
        }
    }
    Ok(())
}

one_poller!(
    a_fatal_signal_is_reported_and_ends_the_server,
    each_kind_of_crash_writes_one_report,
);

/// The second signal does not wait for the shutdown to finish.
fn a_second_sigint_ends_the_server_at_once(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("save", "3600 1000000");
    // The last snapshot takes ten minutes for each key.
    let mut server = launch.option("rdb-key-save-delay", "600000000").start()?;
    // A signal ends the pause after one key.
    server.client()?.expect("MSET a 1 b 2 c 3", "+OK\r\n")?;
    server.signal("INT")?;
    server.wait_log("Saving the final RDB snapshot")?;
    server.signal("INT")?;
    let code = server.wait_exit()?;
    let log = server.log();
    ensure!(
        code == 1 && log.contains("You insist"),
        "exit code {code}\n{log}"
    );
    Ok(())
}

/// The first process of a container inherits them, from health checks for example.
#[test]
fn children_that_the_server_has_not_started_are_collected() -> Result<()> {
    let dir = TempDir::new()?;
    let script = dir.path().join("start");
    let body = format!(
        "(while kill -0 $$ 2>/dev/null; do sleep 1; done) & exec '{}' \"$@\"",
        subject()?.display()
    );
    write_script(&script, &body)?;
    let server = Launch::new(&script).start()?;
    let inherited = children(server.pid())?;
    ensure!(inherited.len() == 1, "{inherited:?}");
    let pid = inherited[0].to_string();
    ensure!(
        Command::new("sh")
            .args(["-c", "kill $0", &pid])
            .status()?
            .success()
    );
    until("the child is collected", || {
        Ok((!Path::new("/proc").join(&pid).exists()).then_some(()))
    })
}

/// Suites of Redis stop periodic work first, so that the server is still there for SHUTDOWN ABORT.
fn a_signal_waits_while_periodic_work_is_paused(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = server.client()?;
    client.expect("DEBUG PAUSE-CRON 1", "+OK\r\n")?;
    for _ in 0..2 {
        server.signal("TERM")?;
        until("the shutdown can be aborted", || {
            Ok((client.say("SHUTDOWN ABORT")?.text() == "OK").then_some(()))
        })?;
        client.expect("SET k v", "+OK\r\n")?;
    }
    server.signal("TERM")?;
    client.await_info("the signal has arrived", |info| {
        Ok(info.get("shutdown_in_milliseconds").is_some())
    })?;
    client.send(&["DEBUG", "PAUSE-CRON", "0"])?;
    ensure!(server.wait_exit()? == 0);
    Ok(())
}

fn other_signals_are_ignored(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    for name in ["PIPE", "HUP", "CONT"] {
        server.signal(name)?;
        server.client()?.expect("PING", "+PONG\r\n")?;
    }
    server.assert_alive()
}

/// The process stays the same, but nothing in it does.
fn the_server_starts_again_by_itself(setup: &Setup) -> Result<()> {
    for (how, left) in [
        ("DEBUG RESTART", "$1\r\nv\r\n"),
        ("DEBUG CRASH-AND-RECOVER 20", "$-1\r\n"),
    ] {
        let launch = setup.launch().option("save", "3600 1000000");
        let server = launch.start().context(how)?;
        let mut client = server.client()?;
        client.expect("SET k v", "+OK\r\n")?;
        let before = client.info()?;
        client.send(&how.split(' ').collect::<Vec<_>>())?;
        ensure!(client.read_to_close()?.is_empty(), "{how} has no reply");
        let mut client = until("the server accepts clients again", || {
            Ok(server.client().ok())
        })?;
        client.expect("GET k", left).context(how)?;
        let after = client.info()?;
        ensure!(before.text("run_id")? != after.text("run_id")?, "{how}");
        ensure!(
            before.text("process_id")? == after.text("process_id")?,
            "{how}"
        );
    }
    Ok(())
}

fn a_server_continues_after_sigstop_and_sigcont(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    server.signal("STOP")?;
    client.send(&["SET", "k", "v"])?;
    server.signal("CONT")?;
    ensure!(
        client.read()?.encode() == b"+OK\r\n",
        "the command sent meanwhile is answered"
    );
    client.expect("GET k", "$1\r\nv\r\n")
}

fn shutdown_closes_the_connection_without_a_reply(setup: &Setup) -> Result<()> {
    for command in [
        "SHUTDOWN",
        "SHUTDOWN NOSAVE",
        "SHUTDOWN NOW",
        "shutdown nosave now force",
    ] {
        let mut server = setup.start()?;
        let mut client = server.client()?;
        let mut other = server.client()?;
        client.expect("SET k v", "+OK\r\n")?;
        client.send(&command.split(' ').collect::<Vec<_>>())?;
        ensure!(
            client.read_to_close()?.is_empty(),
            "{command} is answered by the close"
        );
        ensure!(
            other.read_to_close()?.is_empty(),
            "{command} closes the others"
        );
        let code = server.wait_exit().with_context(|| command.to_owned())?;
        ensure!(code == 0, "{command}: exit code {code}\n{}", server.log());
        ensure!(
            server.log().contains("ready to exit, bye bye"),
            "{command}:\n{}",
            server.log()
        );
    }
    Ok(())
}

/// Tools take a refused connection for the proof that a server is gone.
fn new_connections_are_refused_as_soon_as_the_old_ones_are_closed(setup: &Setup) -> Result<()> {
    // The kernel ends the requests of a killed io_uring some milliseconds later, and keeps their sockets until then.
    let kills = setup.poller != Some("io_uring");
    for round in 0..20 {
        let server = setup.start()?;
        let mut client = server.client()?;
        let mut other = server.client()?;
        if kills && round % 2 == 1 {
            server.signal("KILL")?;
        } else {
            client.send(&["SHUTDOWN", "NOSAVE"])?;
        }
        // A killed server may reset the connection.
        other.read_to_close().unwrap_or_default();
        let late = TcpStream::connect(("127.0.0.1", server.port()));
        ensure!(late.is_err(), "accepted after the end, in round {round}");
    }
    Ok(())
}

each_poller!(
    sigterm_and_sigint_shut_the_server_down,
    a_second_sigint_ends_the_server_at_once,
    a_signal_waits_while_periodic_work_is_paused,
    other_signals_are_ignored,
    the_server_starts_again_by_itself,
    a_server_continues_after_sigstop_and_sigcont,
    shutdown_closes_the_connection_without_a_reply,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    new_connections_are_refused_as_soon_as_the_old_ones_are_closed,
);
