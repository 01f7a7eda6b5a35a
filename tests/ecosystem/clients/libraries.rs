//! Tests of redis-py, ioredis and node-redis. The scripts are in this folder.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::programs::{node, python, run};
use dovetail_tests::{Server, Setup, each_poller};

pub(super) fn script(name: &str) -> PathBuf {
    Path::new(dovetail_tests::SOURCES)
        .join("ecosystem/clients")
        .join(name)
}

/// Starts a server that also listens on a unix socket; returns the path of the socket.
fn start(setup: &Setup) -> Result<(Server, String)> {
    let dir = TempDir::new()?;
    let socket = dir.path().join("s.sock").to_string_lossy().into_owned();
    let launch = setup.launch().option("unixsocket", &socket);
    let mut server = launch.spawn_in(dir, free_port()?)?;
    server.wait_ready()?;
    Ok((server, socket))
}

fn redis_py_works(setup: &Setup) -> Result<()> {
    let (server, socket) = start(setup)?;
    for protocol in ["2", "3"] {
        let mut command = python()?;
        command
            .arg(script("basic.py"))
            .arg(server.port().to_string())
            .arg(&socket)
            .arg(protocol);
        let text = run(&mut command, b"")?;
        ensure!(text.contains("all is well"), "{text}");
    }
    Ok(())
}

/// Runs a script whose only argument is the port of a new server.
fn run_script(setup: &Setup, mut command: Command, name: &str) -> Result<()> {
    let server = setup.start()?;
    command.arg(script(name)).arg(server.port().to_string());
    let text = run(&mut command, b"")?;
    ensure!(text.contains("all is well"), "{text}");
    Ok(())
}

fn redis_py_keeps_no_old_copies(setup: &Setup) -> Result<()> {
    run_script(setup, python()?, "caching.py")
}

fn node_redis_keeps_no_old_copies(setup: &Setup) -> Result<()> {
    run_script(setup, node()?, "caching.js")
}

fn redis_py_uses_json_sketches_and_series(setup: &Setup) -> Result<()> {
    run_script(setup, python()?, "value_types.py")
}

fn node_redis_uses_json_sketches_and_series(setup: &Setup) -> Result<()> {
    run_script(setup, node()?, "value_types.js")
}

fn ioredis_works(setup: &Setup) -> Result<()> {
    let (server, socket) = start(setup)?;
    let mut command = node()?;
    command
        .arg(script("basic.js"))
        .arg(server.port().to_string())
        .arg(&socket);
    let text = run(&mut command, b"")?;
    ensure!(text.contains("all is well"), "{text}");
    Ok(())
}

each_poller!(
    redis_py_works,
    redis_py_keeps_no_old_copies,
    ioredis_works,
    node_redis_keeps_no_old_copies,
    redis_py_uses_json_sketches_and_series,
    node_redis_uses_json_sketches_and_series
);
