//! Each block of directives on a screen is pasted into real servers, which must then keep its promise.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::process::{ReservedPort, TempDir};
use dovetail_testkit::{Server, until};
use serde_json::{Value, json};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");
const OK: &str = "+OK\r\n";
const PAID: &str = "$4\r\npaid\r\n";
/// A slow machine must cause neither an error nor a failover.
const PATIENCE: &str = "repl-ack-timeout-ms=600000 quorum-election-timeout-ms=10000";

/// The blocks on the screen of a `command`, by the names of their rows. It runs one short round. Then each metric gets eight
/// rounds with the `figure` for its system and label, so that the advice does not depend on the machine.
fn blocks(
    command: &str,
    figure: fn(&str, &str) -> Option<f64>,
) -> Result<BTreeMap<String, String>> {
    let folder = TempDir::new()?;
    let run = |args: &str| {
        let output = Command::new(PROGRAM)
            .current_dir(folder.path())
            .args(args.split(' '))
            .output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let measured = run(&format!(
        "{command} cores=free --rounds 1 --json record.json"
    ))?;
    ensure!(!measured.contains("Not measured"), "{measured}");

    let path = folder.path().join("record.json");
    let mut record: Value = serde_json::from_str(&fs::read_to_string(&path)?)?;
    record["sections"][0]["other_load"] = json!([]);
    for row in record["sections"][0]["rows"]
        .as_array_mut()
        .context("no rows")?
    {
        row["invalid"] = Value::Null;
        let system = row["system"].to_string();
        let metrics = row["metrics"].as_array_mut().context("no metrics")?;
        metrics.retain(|metric| metric["label"] != "saturated rounds");
        for metric in metrics {
            let label = metric["label"].as_str().context("no label")?;
            let value = figure(&system, label).map_or(metric["values"][0].clone(), Value::from);
            metric["values"] = json!(vec![value; 8]);
        }
    }
    fs::write(path, record.to_string())?;

    let screen = run("compare record.json")?;
    let mut blocks = BTreeMap::new();
    for paragraph in screen.split("\n\n") {
        if let Some((name, lines)) = paragraph
            .strip_prefix("    # ")
            .and_then(|block| block.split_once('\n'))
        {
            let is_row = |line: &str| {
                line.starts_with(&format!("{name}  ")) || line.starts_with(&format!("{name} ("))
            };
            ensure!(screen.lines().any(is_row), "{name} has no row: {screen}");
            blocks.insert(name.to_owned(), lines.to_owned());
        }
    }
    ensure!(!blocks.is_empty(), "{screen}");
    Ok(blocks)
}

/// A server with a configuration file. It keeps its port when it restarts.
struct Node {
    port: ReservedPort,
    server: Server,
}

impl Node {
    fn start(config: &str, port: ReservedPort) -> Result<Self> {
        let folder = TempDir::new()?;
        fs::write(
            folder.path().join("conf"),
            format!("port {}\n{config}\n", port.number()),
        )?;
        Self::start_in(folder, port)
    }

    fn start_in(folder: TempDir, port: ReservedPort) -> Result<Self> {
        let mut command = Command::new(PROGRAM);
        command.args(["serve", "conf"]);
        let mut server = Server::spawn(command, folder, port.number())?;
        server.wait_ready()?;
        Ok(Self { port, server })
    }

    fn kill(self) -> (TempDir, ReservedPort) {
        (self.server.into_dir(), self.port)
    }

    fn info_has(&self, text: &str) -> bool {
        let info = self
            .server
            .client()
            .and_then(|mut client| client.say("INFO"));
        info.is_ok_and(|info| info.text().contains(text))
    }

    fn await_info(&self, text: &str) -> Result<()> {
        until(text, || Ok(self.info_has(text).then_some(())))
    }
}

/// Waits until one of the `nodes` is the primary and runs `command`. Returns its index and its reply.
fn on_primary(nodes: &[Node], command: &str) -> Result<(usize, String)> {
    until("a primary that serves", || {
        let reply_of = |(index, node): (usize, &Node)| {
            let reply = node.server.client().ok()?.say(command).ok()?;
            (!reply.is_error()).then(|| (index, reply.text()))
        };
        let primaries = nodes
            .iter()
            .enumerate()
            .filter(|(_, node)| node.info_has("role:master"));
        Ok(primaries.filter_map(reply_of).next())
    })
}

/// Starts three servers as the comments and the placeholders in a `block` say.
fn start_shard(block: &str) -> Result<Vec<Node>> {
    let ports = [
        ReservedPort::new()?,
        ReservedPort::new()?,
        ReservedPort::new()?,
    ];
    let mut config = format!(
        "{}\nrepl-diskless-sync-delay 0\nreplication-mode async\n{block}",
        PATIENCE.replace(' ', "\n").replace('=', " ")
    );
    for (port, host) in ports
        .iter()
        .map(ReservedPort::number)
        .zip(["HOST1", "HOST2", "HOST3"])
    {
        config = config.replace(&format!("{host}:6379"), &format!("127.0.0.1:{port}"));
        config = config.replace(&format!("{host} 6379"), &format!("127.0.0.1 {port}"));
    }
    let of_replicas = config.replace("# Only on the replicas: ", "");
    let configs = [&config, &of_replicas, &of_replicas].into_iter();
    configs
        .zip(ports)
        .map(|(config, port)| Node::start(config, port))
        .collect()
}

#[test]
fn persistence_keeps_a_write_as_soon_as_its_line_says() -> Result<()> {
    let command = "persistence persistence=rdb,hybrid-everysec,hybrid-always period=3 keys=100 sample=0.05 seconds=0.05 rate=200 uptime=0";
    let blocks = blocks(command, |system, label| match label {
        "written per period, MB" if !system.contains("rdb") => Some(100.0),
        // The loss of the other two is the measured one.
        _ if label.contains("power failure") || label == "max kept" => {
            system.contains("everysec").then_some(1.0)
        }
        "unsynced MB" => None,
        _ => Some(1.0),
    })?;
    assert!(
        blocks
            .keys()
            .eq(["hybrid-always", "hybrid-everysec", "rdb"]),
        "{blocks:?}"
    );

    for (name, block) in blocks {
        // The block must also override what a file had before.
        let before = "appendonly yes\nappendfsync no\n";
        let node = Node::start(&format!("{before}{block}"), ReservedPort::new()?)?;
        let mut client = node.server.client()?;
        client.expect("SET order paid", OK)?;
        match name.strip_prefix("hybrid-") {
            // A kill spares the page cache, so ask the server for its fsync.
            Some(policy) => {
                assert_eq!(
                    client.say("CONFIG GET appendfsync")?.elements()[1].text(),
                    policy
                );
                client.expect("WAITAOF 1 0 0", "*2\r\n:1\r\n:0\r\n")?;
            }
            None => node.await_info("rdb_changes_since_last_save:0")?,
        }

        let (folder, port) = node.kill();
        Node::start_in(folder, port)?
            .server
            .client()?
            .expect("GET order", PAID)?;
    }
    Ok(())
}

#[test]
fn replication_keeps_a_write_through_the_failure_that_its_line_names() -> Result<()> {
    let command =
        format!("replication ack=async,quorum,durable rate=100 clients=2 seconds=0.05 {PATIENCE}");
    let blocks = blocks(&command, |_, label| {
        (!label.contains("lost")).then_some(1.0)
    })?;
    assert!(
        blocks.keys().eq(["async", "durable", "quorum"]),
        "{blocks:?}"
    );

    for (name, block) in blocks {
        let mut nodes = start_shard(&block)?;
        let is_ready = if name == "async" {
            "role:"
        } else {
            "quorum_has_vote:1"
        };
        nodes
            .iter()
            .try_for_each(|node| node.await_info(is_ready))?;
        let (primary, _) = on_primary(&nodes, "SET order paid")?;

        match name.as_str() {
            "durable" => {
                let killed = Vec::from_iter(nodes.into_iter().map(Node::kill));
                let restarted = killed
                    .into_iter()
                    .map(|(folder, port)| Node::start_in(folder, port));
                nodes = restarted.collect::<Result<_>>()?;
                let (primary, order) = on_primary(&nodes, "GET order")?;
                assert_eq!(order, "paid", "after all servers have failed");

                nodes
                    .iter()
                    .try_for_each(|node| node.await_info(is_ready))?;
                nodes.remove(primary);
            }
            _ => {
                if name == "async" {
                    // It promises only the writes that have arrived.
                    nodes[1].await_info("db0:keys=1")?;
                }
                nodes.remove(primary);
                nodes[0].server.client()?.expect("REPLICAOF NO ONE", OK)?;
                if name == "quorum" {
                    let follow = format!("REPLICAOF 127.0.0.1 {}", nodes[0].port.number());
                    nodes[1].server.client()?.expect(&follow, OK)?;
                }
            }
        }
        assert_eq!(on_primary(&nodes, "GET order")?.1, "paid", "{name}");
    }
    Ok(())
}

/// Only `auto` falls back to another poller where `io_uring` is denied, as in a container.
#[test]
fn pollers_leaves_the_choice_to_the_server() -> Result<()> {
    let blocks = blocks("pollers load=busy seconds=0.02", |_, _| Some(1.0))?;
    for block in blocks.values() {
        let node = Node::start(block, ReservedPort::new()?)?;
        assert_eq!(block.trim(), "poller auto");
        node.server.client()?.expect("PING", "+PONG\r\n")?;
    }
    Ok(())
}
