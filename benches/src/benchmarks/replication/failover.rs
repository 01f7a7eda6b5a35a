//! Kills a primary, lets three sentinels promote a replica, and measures how long no write is possible.
//!
//! A sentinel is the server's own program with `--sentinel` and default settings. A client asks the sentinels for
//! the primary's address, sends a write there, and repeats this until the write is accepted.

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use super::group::Group;
use crate::benchmarks::common::CORES;
use crate::load::texts;
use crate::load::{Client, wait_until};
use crate::parameters::Parameter;
use crate::record::Row;
use crate::round::{Benchmark, Trial};
use crate::server::{Kind, Server, System};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "failover",
    title: "Failover time with three sentinels",
    text: "A primary with two replicas is killed. The downtime ends when a write succeeds for a client that asks the \
        sentinels for the address.",
    params: &[
        Parameter::integer("down-after", "1k", "Sentinel's down-after-milliseconds"),
        CORES,
    ],
    has_servers: true,
    rounds: 2,
    measure: |round| round.measure_each(measure),
};

/// The number of sentinels, and how many of them must agree that the primary is down.
const SENTINELS: usize = 3;
const QUORUM: usize = 2;

const REPLICAS: usize = 2;

/// The name of the primary in the sentinels' configuration, and the name of that file.
const NAME: &str = "lab";
const FILE: &str = "sentinel.conf";

/// How long the sentinels may take to discover each other, and to finish the failover.
const TIMEOUT: Duration = Duration::from_secs(60);

fn measure(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let mut group = Group::of_primary(trial, &[])?;
    group.add_replicas(trial, REPLICAS, None)?;
    let old = group.primary.addr;
    let sentinels: Result<Vec<_>> = (0..SENTINELS).map(|_| start(trial, old)).collect();
    let sentinels = sentinels.context("starting a sentinel")?;
    let mut clients = Vec::new();
    for sentinel in &sentinels {
        let mut client = sentinel.client()?;
        let otherwise = "the sentinels have not discovered all replicas and sentinels";
        wait_until(TIMEOUT, otherwise, || has_discovered_all(&mut client))?;
        clients.push(client);
    }
    let begin = Instant::now();
    group.primary.kill_now()?;
    let timeout = TIMEOUT + trial.scenario.duration_of("down-after") / 1000;
    wait_until(timeout, "no new primary accepts writes", || {
        new_primary_accepts_write(&mut clients, old)
    })?;
    let seconds = begin.elapsed().as_secs_f64();
    row.lower_is_better("write downtime, s", seconds);
    row.highest("max s", seconds);
    Ok(())
}

/// Starts a sentinel that watches the primary at `addr`.
fn start(trial: Trial<'_>, addr: SocketAddr) -> Result<Server> {
    let host = addr.ip();
    let port = addr.port();
    let down_after = trial.scenario.u32_of("down-after");
    let directory = trial.testbed.scratch()?;
    let text = format!(
        "sentinel monitor {NAME} {host} {port} {QUORUM}\nsentinel down-after-milliseconds {NAME} {down_after}\n"
    );
    fs::write(directory.path().join(FILE), text)?;
    let program = trial
        .system
        .command
        .first()
        .context("the command is empty")?;
    let options = "--port {port} --bind 127.0.0.1 --sentinel".split(' ');
    let args = [program, FILE].into_iter().chain(options);
    let sentinel = System::new("sentinel", Kind::Peer, args);
    Server::start(&sentinel, directory, trial.testbed.pinning.server)
}

/// Whether a sentinel has discovered all replicas and all other sentinels.
fn has_discovered_all(client: &mut Client) -> Result<bool> {
    let fields = texts(&client.ask(&["SENTINEL", "MASTER", NAME])?);
    let has = |name: &str, count: usize| {
        let mut pairs = fields.windows(2);
        pairs.any(|pair| pair[0] == name && pair[1].parse() == Ok(count))
    };
    Ok(has("num-slaves", REPLICAS) && has("num-other-sentinels", SENTINELS - 1))
}

/// Asks each sentinel for the primary. Returns true if one names a server other than `old` that accepts a SET.
fn new_primary_accepts_write(sentinels: &mut [Client], old: SocketAddr) -> Result<bool> {
    for sentinel in sentinels {
        let reply = sentinel.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME])?;
        // The new primary may not be ready yet, or the sentinels may have closed its connections.
        if let Ok(addr) = texts(&reply).join(":").parse::<SocketAddr>()
            && addr != old
            && let Ok(mut client) = Client::connect(addr)
            && client.call(&["SET", "after", "failover"]).is_ok()
        {
            return Ok(true);
        }
    }
    Ok(false)
}
