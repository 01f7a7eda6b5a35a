//! Many clients: ten thousand idle ones, and more than there are file descriptors.

use std::fs;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dovetail_backends::sys::process::raise_descriptor_limit;
use dovetail_tests::setup::{self, ShortError};
use dovetail_tests::{Client, Server, Setup, each_poller, until};

/// The number of idle clients.
const CROWD: usize = 10_000;
/// The number of idle clients if the hard limit of descriptors is low.
const SMALL_CROWD: usize = 2_000;
/// The number of idle clients with the select poller, which cannot use descriptors above 1,023.
const SELECT_CROWD: usize = 900;

/// Only one of these tests runs at a time, because all their clients share the descriptors of this process.
static SPACE: Mutex<()> = Mutex::new(());

/// Raises the limit of open files as far as the tests need, or may: it is often 1,024. Returns the limit.
fn descriptors() -> Result<usize> {
    let limit = raise_descriptor_limit(2 * CROWD as u64)?;
    Ok(usize::try_from(limit).unwrap_or(usize::MAX))
}

fn crowd(setup: &Setup) -> Result<usize> {
    let descriptors = descriptors()?;
    if setup.poller == Some("select") {
        return Ok(SELECT_CROWD);
    }
    Ok(if descriptors > CROWD + 1_000 {
        CROWD
    } else {
        SMALL_CROWD
    })
}

fn thousands_of_idle_clients_do_not_slow_the_server_down(setup: &Setup) -> Result<()> {
    let _space = SPACE.lock().unwrap_or_else(PoisonError::into_inner);
    let server = setup.launch().option("maxclients", "12000").start()?;
    let count = crowd(setup)?;
    let mut idle: Vec<Client> = Vec::with_capacity(count);
    for _ in 0..count {
        idle.push(server.client()?);
    }
    let mut client = server.client()?;
    client.await_clients(count + 1)?;
    client.expect("SET k v", "+OK\r\n")?;
    for at in (0..count).step_by(97) {
        idle[at]
            .expect("GET k", "$1\r\nv\r\n")
            .with_context(|| format!("idle client {at}"))?;
    }
    drop(idle);
    client.await_clients(1)
}

/// Clients below the limit are served as usual.
fn refuse_clients_over_the_limit(setup: &Setup) -> Result<()> {
    let _space = SPACE.lock().unwrap_or_else(PoisonError::into_inner);
    let launch = setup.launch().option("maxclients", "5000");
    let server = launch.option("maxclients-reserved", "0").start()?;
    let mut clients: Vec<Client> = Vec::new();
    let mut refused = 0;
    for _ in 0..1_200 {
        let mut client = server.client()?;
        let reply = client.say("PING")?;
        if reply.encode() == b"+PONG\r\n" {
            clients.push(client);
        } else {
            let expected = b"-ERR max number of clients reached\r\n";
            ensure!(reply.encode() == expected, "{reply}");
            refused += 1;
        }
    }
    ensure!(clients.len() == 992, "{} are served", clients.len());
    ensure!(refused == 208, "{refused} of 1,200 are refused");
    for client in &mut clients {
        client.expect("PING", "+PONG\r\n")?;
    }
    Ok(())
}

fn keep_places_for_operators(setup: &Setup) -> Result<()> {
    let _space = SPACE.lock().unwrap_or_else(PoisonError::into_inner);
    let launch = setup.launch().option("maxclients", "5000");
    let server = launch.option("maxclients-reserved", "4").start()?;
    let mut clients: Vec<Client> = Vec::new();
    let refusal = loop {
        let mut client = server.client()?;
        let reply = client.say("GET k")?;
        if reply.is_error() {
            break reply.text();
        }
        clients.push(client);
        ensure!(clients.len() < 1_000, "a usual client has a reserved place");
    };
    let expected = "ERR max number of clients reached. This connection is for operators";
    ensure!(refusal.starts_with(expected), "{refusal}");
    until("an operator is served", || {
        let mut operator = server.client()?;
        let served = operator.say("CONFIG GET maxclients");
        Ok(served.is_ok_and(|reply| !reply.is_error()).then_some(()))
    })
}

/// Limits the server to `spare` more descriptors than it uses now.
fn leave_spare_descriptors(server: &Server, spare: usize) -> Result<()> {
    let open = fs::read_dir(format!("/proc/{}/fd", server.pid()))?.count();
    limit(server, open + spare)
}

fn limit(server: &Server, descriptors: usize) -> Result<()> {
    let status = Command::new("prlimit")
        .arg(format!("--pid={}", server.pid()))
        .arg(format!("--nofile={descriptors}:"))
        .status()
        .context("running prlimit, of util-linux")?;
    ensure!(status.success(), "prlimit: {status}");
    Ok(())
}

fn without_free_descriptors_the_server_stays_idle_and_serves_connected_clients(
    setup: &Setup,
) -> Result<()> {
    let mut server = setup.start()?;
    let mut clients: Vec<Client> = (0..10).map(|_| server.client()).collect::<Result<_>>()?;
    for client in &mut clients {
        client.expect("PING", "+PONG\r\n")?;
    }
    leave_spare_descriptors(&server, 0)?;
    let mut waiting: Vec<Client> = (0..5).map(|_| server.client()).collect::<Result<_>>()?;
    let before = server.cpu_micros()?;
    let lines = server.log().lines().count();
    let start = Instant::now();
    // A busy loop would use CPU time during this whole second.
    while start.elapsed() < Duration::from_secs(1) {
        clients[0].expect("PING", "+PONG\r\n")?;
        std::thread::sleep(Duration::from_millis(20));
    }
    let used = server.cpu_micros()? - before;
    ensure!(
        used < 500_000,
        "{used} us of CPU in a second without descriptors"
    );
    let said = server.log().lines().count() - lines;
    ensure!(said < 200, "{said} lines of log in a second");
    clients.truncate(1);
    limit(&server, 500)?;
    server.assert_alive()?;
    let mut late = server.client()?;
    late.expect("PING", "+PONG\r\n")
        .context("after descriptors came back")?;
    clients[0].expect("PING", "+PONG\r\n")?;
    // The waiting clients must be served or closed in the end.
    for client in &mut waiting {
        client.send(&["PING"]).unwrap_or_default();
        client.finish_sending().unwrap_or_default();
        client.read_to_close()?;
    }
    Ok(())
}

each_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    thousands_of_idle_clients_do_not_slow_the_server_down,
    without_free_descriptors_the_server_stays_idle_and_serves_connected_clients,
);

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_select_poller_refuses_clients_over_its_descriptor_limit() -> Result<(), ShortError> {
    descriptors()?;
    setup::run("select", refuse_clients_over_the_limit)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_select_poller_keeps_its_last_places_for_operators() -> Result<(), ShortError> {
    descriptors()?;
    setup::run("select", keep_places_for_operators)
}
