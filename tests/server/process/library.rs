//! The server and the engine as a part of another program: this one, whose global allocator counts nothing.

use anyhow::{Context as _, Result, ensure};
use dovetail_base::Now;
use dovetail_config::{Config, LogLevel, SavePoints, Source, find};
use dovetail_engine::embed::Embedded;
use dovetail_server::{ErrorKind, Server};
use dovetail_tests::deadline::until;
use dovetail_tests::process::TempDir;
use dovetail_tests::{Address, Client};

fn with(mut config: Config, name: &str, value: &str) -> Result<Config> {
    let (_, row) = find(name.as_bytes()).context("no such directive")?;
    row.set(&mut config, &[value.as_bytes()], Source::FirstLine)?;
    Ok(config)
}

#[test]
fn a_server_in_a_thread_refuses_what_it_cannot_do() -> Result<()> {
    let dir = TempDir::new()?;
    let socket = dir.path().join("socket");
    let mut quiet = Config::default();
    quiet.network.port = 0;
    quiet.process.dir = dir.path().to_str().context("not UTF-8")?.into();
    quiet.network.unixsocket = "socket".into();
    quiet.persistence.save = SavePoints(Vec::new());
    quiet.logging.loglevel = LogLevel::Nothing;

    for (name, value, advice) in [
        ("maxmemory", "5mb", "CountingAllocator"),
        ("maxmemory", "auto", "CountingAllocator"),
        ("daemonize", "yes", "main_with"),
        ("pidfile", "server.pid", "main_with"),
        ("socket-mark-id", "7", "firewall"),
    ] {
        let started = Server::start(with(quiet.clone(), name, value)?);
        let error = started.err().context(name)?;
        ensure!(error.kind() == ErrorKind::Invalid, "{error:?}");
        let error = error.to_string();
        ensure!(error.starts_with(name) && error.contains(advice), "{error}");
    }

    let server = Server::start(quiet)?;
    let mut client = Client::connect(&Address::Unix(socket))?;
    let reply = client.say("CONFIG SET maxmemory 5mb")?.text();
    ensure!(reply.contains("CountingAllocator"), "{reply}");
    client.expect("CONFIG SET maxmemory 0", "+OK\r\n")?;
    Ok(server.stop()?)
}

#[test]
fn a_server_in_a_thread_reports_data_that_it_cannot_load() -> Result<()> {
    let dir = TempDir::new()?;
    std::fs::write(dir.path().join("dump.rdb"), "not a snapshot")?;
    let mut config = Config::default();
    config.network.port = 0;
    config.process.dir = dir.path().to_str().context("not UTF-8")?.into();
    config.network.unixsocket = "socket".into();
    config.logging.loglevel = LogLevel::Nothing;

    // The server removes its socket when it ends.
    let server = Server::start(config)?;
    let socket = dir.path().join("socket");
    until("the server has ended", || {
        Ok((!socket.exists()).then_some(()))
    })?;

    let error = server.stop().err().context("the server has not failed")?;
    ensure!(error.kind() == ErrorKind::Damaged, "{error:?}");
    Ok(())
}

#[test]
fn an_embedded_engine_refuses_what_it_cannot_do() -> Result<()> {
    let now = Now::default();
    let mut running = Embedded::new(dovetail_engine::options(1), now)?;

    for (name, value) in [
        ("maxmemory", "5mb"),
        ("maxmemory-policy", "allkeys-lru"),
        ("appendonly", "yes"),
        ("save", "60 1"),
        ("persistence-backend", "aof"),
        ("tiered-store", "log"),
        ("port", "7000"),
        ("tls-port", "7000"),
        ("metrics-port", "7000"),
        ("io-threads", "4"),
        ("replicaof", "127.0.0.1 7000"),
        ("replication-mode", "quorum"),
        ("replication-log", "nats://127.0.0.1:4222"),
        ("cdc-url", "nats://127.0.0.1:4222"),
        ("cluster-enabled", "yes"),
        ("logfile", "log"),
    ] {
        let mut options = dovetail_engine::options(1);
        options.config = with(options.config, name, value)?;
        let error = Embedded::new(options, now).err().context(name)?.to_string();
        ensure!(error.starts_with(name), "{error}");

        let reply = running.call(now, &[b"CONFIG", b"SET", name.as_bytes(), value.as_bytes()]);
        ensure!(reply.starts_with(b"-ERR CONFIG SET failed"), "{name}");
    }

    // The defaults that it cannot carry out are off.
    let shown = running.call(now, &[b"CONFIG", b"GET", b"port", b"save"]);
    ensure!(shown == b"*4\r\n$4\r\nport\r\n$1\r\n0\r\n$4\r\nsave\r\n$0\r\n\r\n");
    Ok(())
}
