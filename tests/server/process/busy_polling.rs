//! Busy polling (`busy-poll-us`) with real pollers: the server works as usual, and stops polling when it is idle.

use anyhow::{Result, ensure};
use dovetail_tests::{Setup, each_poller, until};

fn polling_finds_requests_and_ends_when_there_are_none(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = setup.start()?;
    let mut client = server.client()?;
    ensure!(client.info()?.number("busy_poll_usec")? == 0);

    client.expect("CONFIG SET busy-poll-us 100000", "+OK\r\n")?;
    until("a poll finds a request", || {
        Ok((client.info()?.number("busy_poll_hits")? > 0).then_some(()))
    })?;

    // No event arrives while the client is blocked.
    client.expect("CONFIG SET busy-poll-us 1000", "+OK\r\n")?;
    let misses = client.info()?.number("busy_poll_misses")?;
    until("the server goes to sleep", || {
        client.expect("BLPOP missing 0.02", "*-1\r\n")?;
        Ok((client.info()?.number("busy_poll_misses")? > misses).then_some(()))
    })?;

    client.expect("CONFIG SET busy-poll-us 0", "+OK\r\n")?;
    let spent = client.info()?.number("busy_poll_usec")?;
    client.expect("BLPOP missing 0.01", "*-1\r\n")?;
    ensure!(spent > 0 && client.info()?.number("busy_poll_usec")? == spent);
    Ok(())
}

fn a_polling_server_notices_timers_threads_and_signals(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let launch = setup.launch().option("busy-poll-us", "100000");
    let launch = launch
        .option("appendonly", "yes")
        .option("appendfsync", "always");
    let mut server = launch.start()?;
    let mut client = server.client()?;

    for threads in ["1", "2"] {
        let line = format!("CONFIG SET io-threads {threads} io-threads-always-active yes");
        client.expect(&line, "+OK\r\n")?;
        client.expect("BLPOP missing 0.03", "*-1\r\n")?;
        client.expect("SET key value", "+OK\r\n")?;
        client.expect("GET key", "$5\r\nvalue\r\n")?;
    }

    server.signal("TERM")?;
    ensure!(server.wait_exit()? == 0, "{}", server.log());
    Ok(())
}

each_poller!(
    polling_finds_requests_and_ends_when_there_are_none,
    a_polling_server_notices_timers_threads_and_signals,
);
