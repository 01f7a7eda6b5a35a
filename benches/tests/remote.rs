//! A benchmark changes a running server only with consent, and restores its settings however the run ends.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use dovetail_testkit::process::{TempDir, free_port};
use dovetail_testkit::{Client, Server, until};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");
const OK: &str = "+OK\r\n";
const REMOTE: &str = "--remote far=redis://ADDRESS/3";

/// A server without keys, and the operator's connection to it.
fn start() -> Result<(Server, Client)> {
    let port = free_port()?;
    let mut command = Command::new(PROGRAM);
    command.args(["serve", "--port", &port.to_string(), "--save", ""]);
    let mut server = Server::spawn(command, TempDir::new()?, port)?;
    server.wait_ready()?;
    let client = server.client()?;
    Ok((server, client))
}

/// A running benchmark, which does not outlive a failed test.
struct Bench(Child);

impl Bench {
    /// Runs the `line`, in which ADDRESS stands for the server, and a tilde for a space within an argument.
    fn start(server: &Server, line: &str) -> Result<Self> {
        let line = line.replace("ADDRESS", &format!("127.0.0.1:{}", server.port()));
        let child = Command::new(PROGRAM)
            .current_dir(server.dir())
            .args(line.split(' ').map(|arg| arg.replace('~', " ")))
            .args(["--rounds", "1"])
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(server.dir().join("errors"))?)
            .spawn()?;
        Ok(Self(child))
    }

    fn signal(&self, name: &str) -> Result<()> {
        let kill = format!("kill -{name} {}", self.0.id());
        ensure!(Command::new("sh").args(["-c", &kill]).status()?.success());
        Ok(())
    }

    /// Waits until it has failed, and returns what it has said.
    fn failure(mut self, folder: &Path) -> Result<String> {
        let status = until("the benchmark ends", || Ok(self.0.try_wait()?))?;
        let errors = std::fs::read_to_string(folder.join("errors"))?;
        ensure!(status.code() == Some(1), "{status}: {errors}");
        Ok(errors)
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

fn await_command(client: &mut Client, name: &str) -> Result<()> {
    until("the load runs", || {
        let stats = client.say("INFO commandstats")?.text();
        Ok(stats.contains(&format!("cmdstat_{name}:")).then_some(()))
    })
}

fn directives(client: &mut Client) -> Result<Vec<u8>> {
    Ok(client.say("CONFIG GET *")?.encode())
}

#[test]
fn server_without_keys_is_not_touched_without_consent() -> Result<()> {
    let (server, mut client) = start()?;
    client.expect("FT.CREATE products SCHEMA title TEXT", OK)?;
    let indexes = client.say("FT._LIST")?.encode();

    for (line, remedy) in [
        (
            format!("requests workload=set-evicting {REMOTE}"),
            "--flushall",
        ),
        (
            format!("compare memory real-work hz=20 {REMOTE}"),
            "--flushall",
        ),
        ("eviction live=ADDRESS cores=free".to_owned(), "flush=yes"),
    ] {
        let errors = Bench::start(&server, &line)?.failure(server.dir())?;
        assert!(errors.contains(&format!("add {remedy}")), "{errors}");
    }
    assert_eq!(client.say("FT._LIST")?.encode(), indexes);
    let stats = client.say("INFO commandstats")?.text();
    for command in ["flushall", "config|set", "set"] {
        assert!(!stats.contains(&format!("cmdstat_{command}:")), "{stats}");
    }
    Ok(())
}

#[test]
fn signal_restores_the_settings_of_the_benchmark_and_keeps_those_of_the_operator() -> Result<()> {
    let remote = format!("{REMOTE} --flushall");
    for (signal, line, command) in [
        ("INT", format!("requests workload=set-evicting seconds=9999 {remote}"), "set"),
        ("TERM", format!("requests workload=incr keys=9 seconds=9999 appendfsync=no {remote}"), "incr"),
        ("TERM", format!("requests workload=CONFIG~SET~hz~20 seconds=9999 {remote}"), "config|set"),
        ("INT", format!("turnover bytes=1 ttl=0 turnovers=1000 {remote}"), "set"),
        ("INT", "eviction live=ADDRESS flush=yes policy=lru trace=zipf requests=9k keys=100 rate=10 cores=free".to_owned(), "get"),
    ] {
        let (server, mut client) = start()?;
        client.expect("CONFIG SET slowlog-max-len 7", OK)?;
        let expected = directives(&mut client)?;
        client.expect("CONFIG SET slowlog-max-len 8", OK)?;
        client.expect("CONFIG RESETSTAT", OK)?;

        let bench = Bench::start(&server, &line)?;
        await_command(&mut client, command)?;
        client.expect("CONFIG SET slowlog-max-len 7", OK)?;
        bench.signal(signal)?;

        let errors = bench.failure(server.dir())?;
        assert!(errors.contains("interrupted"), "{line}: {errors}");
        assert!(directives(&mut client)? == expected, "{line}");
    }
    Ok(())
}

#[test]
fn error_restores_the_settings_even_if_they_keep_new_clients_out() -> Result<()> {
    let (server, mut client) = start()?;
    let expected = directives(&mut client)?;

    let line = format!("requests keys=9 hz=20 maxclients=2 {REMOTE} --flushall");
    let errors = Bench::start(&server, &line)?.failure(server.dir())?;
    assert!(errors.contains("nothing was measured"), "{errors}");
    let stats = client.say("INFO stats")?.text();
    assert!(!stats.contains("rejected_connections:0"), "{stats}");
    assert!(directives(&mut client)? == expected);
    Ok(())
}

#[test]
fn run_fails_if_it_cannot_restore_a_setting() -> Result<()> {
    let (server, _) = start()?;
    let preload = "preload=ACL~SETUSER~default~-config|set";
    let line = format!("requests keys=1 requests=9 hz=20 {preload} {REMOTE} --flushall");
    let errors = Bench::start(&server, &line)?.failure(server.dir())?;
    assert!(
        errors.contains("is not restored: CONFIG SET hz"),
        "{errors}"
    );
    assert!(errors.contains("still has keys or settings"), "{errors}");
    Ok(())
}

#[test]
fn pollers_of_a_remote_server_are_compared_and_no_local_ones() -> Result<()> {
    let (server, mut client) = start()?;
    let expected = directives(&mut client)?;

    let line = format!(
        "pollers poller=poll,select load=busy requests=80 cores=free --json record.json {REMOTE} --flushall"
    );
    let mut bench = Bench::start(&server, &line)?;
    let status = until("the benchmark ends", || Ok(bench.0.try_wait()?))?;
    assert!(status.success(), "{status}");

    let record = std::fs::read(server.dir().join("record.json"))?;
    let record: serde_json::Value = serde_json::from_slice(&record)?;
    let rows = record["sections"][0]["rows"].as_array();
    let systems: Vec<_> = rows
        .into_iter()
        .flatten()
        .map(|row| &row["system"])
        .collect();
    assert_eq!(systems, ["far-poll", "far-select"]);
    assert!(client.info()?.calls("get")? >= 160);
    assert!(directives(&mut client)? == expected);
    Ok(())
}

#[test]
fn comparison_that_kills_its_server_leaves_a_remote_one_alone() -> Result<()> {
    let (server, mut client) = start()?;
    let line = format!("replication {REMOTE} --flushall");
    let errors = Bench::start(&server, &line)?.failure(server.dir())?;
    assert!(errors.contains("cannot measure a remote one"), "{errors}");
    assert_eq!(client.info()?.calls("flushall")?, 0);
    Ok(())
}
