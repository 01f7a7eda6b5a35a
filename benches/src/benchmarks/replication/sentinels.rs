//! Three sentinels that watch a primary with two replicas. A sentinel is the server's own program with `--sentinel`.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::ack::REPLICAS;
use crate::load::{Client, texts, wait_until};
use crate::parameters::Parameter;
use crate::round::Trial;
use crate::server::{Kind, Server, System};

pub(crate) const DOWN_AFTER: Parameter<u32> =
    Parameter::new("down-after", "1k", "Sentinel's down-after-milliseconds");

/// The number of sentinels, and how many of them must agree that the primary is down.
pub(super) const SENTINELS: usize = 3;
const QUORUM: usize = 2;

/// The name of the primary in the sentinels' configuration, and the name of that file.
pub(crate) const NAME: &str = "lab";
const FILE: &str = "sentinel.conf";

/// How long the sentinels may take to discover each other.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts `count` sentinels for the primary at `addr`.
pub(crate) fn start(trial: Trial<'_>, addr: SocketAddr, count: usize) -> Result<Vec<Server>> {
    let mut sentinels = Vec::new();
    for id in 0..count {
        let sentinel = start_one(trial, addr, id, &sentinels);
        sentinels.push(sentinel.context("starting a sentinel")?);
    }
    Ok(sentinels)
}

/// Starts a sentinel that watches the primary at `addr`. It knows the `earlier` ones, which saves waiting for their
/// next hello messages.
pub(crate) fn start_one(
    trial: Trial<'_>,
    addr: SocketAddr,
    id: usize,
    earlier: &[Server],
) -> Result<Server> {
    let spaced = |addr: SocketAddr| format!("{} {}", addr.ip(), addr.port());
    let down_after = trial.get(DOWN_AFTER);
    let mut lines = vec![
        format!("sentinel myid {id:040}"),
        format!("sentinel monitor {NAME} {} {QUORUM}", spaced(addr)),
        format!("sentinel down-after-milliseconds {NAME} {down_after}"),
    ];
    for (id, other) in earlier.iter().enumerate() {
        let addr = spaced(other.addr);
        lines.push(format!("sentinel known-sentinel {NAME} {addr} {id:040}"));
    }

    let directory = trial.testbed.scratch()?;
    fs::write(directory.path().join(FILE), lines.join("\n") + "\n")?;

    // The program with its subcommand, as in `dovetail-bench serve`, but without the options of a server.
    let command = trial.system.command.iter().map(String::as_str).enumerate();
    let program = command.take_while(|&(index, arg)| index == 0 || arg == "serve");
    let program = program.map(|(_, arg)| arg);
    let options = "--port {port} --bind 127.0.0.1 --sentinel".split(' ');
    let args = program.chain([FILE]).chain(options);
    let sentinel = System::new("sentinel", Kind::Peer, args);
    Server::start(&sentinel, directory, trial.testbed.pinning.server)
}

pub(super) fn await_discovery(sentinels: &[Server]) -> Result<()> {
    sentinels.iter().try_for_each(|sentinel| {
        let mut client = sentinel.client()?;
        let otherwise = "the sentinels have not discovered all replicas and sentinels";
        wait_until(TIMEOUT, otherwise, || has_discovered_all(&mut client))
    })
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
