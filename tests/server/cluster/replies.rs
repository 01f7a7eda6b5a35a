//! CLUSTER and its relatives reply as real nodes do. Each line is sent to a small cluster of both servers.

use crate::rig::new_node;
use anyhow::{Context, Result, ensure};
use dovetail_tests::oracle::{NewerServer, launch_redis7};
use dovetail_tests::replicas::quick_replication;
use dovetail_tests::setup::subject;
use dovetail_tests::{Cluster, Launch, Node, eventually};
use std::fmt::Write as _;

/// What all servers reply alike. A line begins with the node: two primaries (0 and 1), and a replica of node 0 (2).
/// `$0` to `$2` are their names, `$x` is a name that no node has.
const ALIKE: &str = "
    0 CLUSTER
    0 CLUSTER FOO
    0 CLUSTER MYID x
    0 CLUSTER MYID
    0 CLUSTER KEYSLOT {a}b
    0 CLUSTER NODES
    1 CLUSTER NODES
    2 CLUSTER NODES
    0 CLUSTER SLOTS
    2 CLUSTER SLOTS
    0 CLUSTER REPLICAS $0
    1 CLUSTER SLAVES $0
    0 CLUSTER REPLICAS $2
    0 CLUSTER REPLICAS $x
    0 CLUSTER COUNT-FAILURE-REPORTS $1
    0 CLUSTER COUNT-FAILURE-REPORTS $x
    0 CLUSTER ADDSLOTS x
    0 CLUSTER ADDSLOTS -1
    0 CLUSTER ADDSLOTS 7
    0 CLUSTER ADDSLOTSRANGE 1 2 3
    0 CLUSTER ADDSLOTSRANGE 7 6
    0 CLUSTER ADDSLOTSRANGE 5 16384
    0 CLUSTER DELSLOTSRANGE 7 6
    0 CLUSTER DELSLOTS 7 7
    0 CLUSTER MEET nohost 7000
    0 CLUSTER MEET 127.0.0.1
    0 CLUSTER MEET 127.0.0.1 7000 1 2
    0 CLUSTER FORGET $x
    0 CLUSTER FORGET $0
    2 CLUSTER FORGET $0
    0 CLUSTER REPLICATE $x
    0 CLUSTER REPLICATE $0
    0 CLUSTER REPLICATE $1
    2 CLUSTER REPLICATE $2
    2 CLUSTER REPLICATE $0
    0 CLUSTER SET-CONFIG-EPOCH x
    0 CLUSTER SET-CONFIG-EPOCH -1
    0 CLUSTER SET-CONFIG-EPOCH 9
    0 CLUSTER SETSLOT 5 MIGRATING $x
    0 CLUSTER SETSLOT 5 IMPORTING $1
    0 CLUSTER SETSLOT 9000 MIGRATING $1
    0 CLUSTER SETSLOT 9000 IMPORTING $x
    0 CLUSTER SETSLOT 5 NODE $x
    0 CLUSTER SETSLOT 5 NODE $2
    0 CLUSTER SETSLOT 5 MIGRATING $2
    0 CLUSTER SETSLOT 15495 NODE $1
    0 CLUSTER SETSLOT 3300 NODE $1
    0 CLUSTER SETSLOT x STABLE
    0 CLUSTER SETSLOT 5 FOO
    0 CLUSTER SETSLOT 5 MIGRATING
    2 CLUSTER SETSLOT 5 STABLE
    0 CLUSTER FAILOVER
    0 CLUSTER FAILOVER FOO
    0 CLUSTER RESET
    0 CLUSTER RESET FOO
    0 CLUSTER RESET SOFT x
    0 CLUSTER FLUSHSLOTS
    0 CLUSTER COUNTKEYSINSLOT 3300
    0 CLUSTER COUNTKEYSINSLOT x
    0 CLUSTER COUNTKEYSINSLOT 16384
    0 CLUSTER GETKEYSINSLOT 5 10
    0 CLUSTER GETKEYSINSLOT 3300 -1
    0 CLUSTER GETKEYSINSLOT 3300 x
    0 CLUSTER SAVECONFIG
    0 REPLICAOF NO ONE
    0 FAILOVER
    0 SWAPDB 0 0
    0 SELECT 0
    0 SELECT x
    0 COPY b {b}2 DB 0
    0 SORT {b}l BY nosort
    0 GET a
    1 GET b
    0 MGET a b
    2 GET b
    2 READONLY
    2 READWRITE
    0 ASKING
    0 CLUSTER SETSLOT 3300 MIGRATING $1
    0 GET b
    0 GET {b}none
    0 MGET {b}none {b}other
    0 MGET b {b}none
    0 CLUSTER NODES
    1 MIGRATE 127.0.0.1 1 b 0 1000
    1 CLUSTER SETSLOT 3300 IMPORTING $0
    1 GET b
    1 MIGRATE 127.0.0.1 1 b 0 1000
    1 CLUSTER NODES
    0 CLUSTER SETSLOT 3300 STABLE
    1 CLUSTER SETSLOT 3300 STABLE
    0 INFO cluster_enabled
    0 PUBLISH channel text
";

/// What Redis 8 and Valkey 9 reply alike.
const NEWER: &str = "
    0 CLUSTER MEET 127.0.0.1 x
    0 CLUSTER MEET 127.0.0.1 7000 x
    0 SORT {b}l BY {b}w*
    0 SORT {b}l BY w*
    0 SORT {b}l BY *{b}
    0 SORT {b}l BY a
    0 SORT {b}l GET #
    0 SORT {b}l GET {b}*->x
    0 SORT {b}l GET {b*}w
    0 SORT {b}l GET a
";

/// What only Valkey 9 has.
const VALKEY: &str = "
    0 CLUSTER REPLICATE NO TWO
    0 CLUSTER REPLICATE NO ONE
    0 CLUSTER SETSLOT 5 STABLE TIMEOUT
    0 CLUSTER SETSLOT 5 STABLE TIMEOUT x
    0 CLUSTER SETSLOT 5 STABLE TIMEOUT -1
    0 CLUSTER SLOT-STATS ORDERBY key-count LIMIT 1
    0 CLUSTER SLOT-STATS ORDERBY key-count LIMIT 0
    0 CLUSTER SLOT-STATS ORDERBY key-count LIMIT 2 LIMIT 2
    0 CLUSTER SLOT-STATS ORDERBY size
    0 CLUSTER SLOT-STATS SLOTSRANGE 3300 3301
    0 CLUSTER SLOT-STATS SLOTSRANGE 5 4
    0 CLUSTER SLOT-STATS FOO BAR
    0 CLUSTERSCAN 0-{b}-0 SLOT 5
    0 CLUSTERSCAN 0-{b}-0 SLOT 3300 MATCH b
    0 CLUSTERSCAN 0-{a}-0
    2 READONLY
    0 CLUSTER FLUSHSLOT x
    0 CLUSTER FLUSHSLOT 3300 FOO
    0 CLUSTER FLUSHSLOT 3300
    0 DBSIZE
";

/// Two primaries and a replica of the first one.
struct Trio {
    nodes: Vec<Node>,
    names: Vec<String>,
}

impl Trio {
    fn start(launch: &Launch) -> Result<Self> {
        let launch = quick_replication(launch.clone());
        let nodes = (0..3).map(|_| new_node(&launch)).collect::<Result<_>>()?;
        let cluster = Cluster::of(nodes, &[0..=8000, 8001..=16383])?;
        cluster.replicate(2, 0)?;
        let nodes = cluster.nodes;
        let names: Vec<String> = nodes.iter().map(Node::id).collect::<Result<_>>()?;
        nodes[0].run("SET b 1")?;
        nodes[0].run("RPUSH {b}l 2 1")?;

        // Addresses, links and the offset of the replica also show in the replies.
        eventually(&nodes, || {
            for node in &nodes {
                let view = node.run("CLUSTER NODES")?.text();
                ensure!(
                    !view.contains("disconnected") && !view.contains(" :"),
                    "{view}"
                );
                let slots = node.run("CLUSTER SLOTS")?.to_string();
                ensure!(slots.contains(&names[2]), "{slots}");
            }
            Ok(())
        })?;
        Ok(Self { nodes, names })
    }

    /// Sends a line of the tables. The reply has the same names and ports for all servers.
    fn ask(&self, line: &str) -> Result<String> {
        let (index, words) = line.split_once(' ').context("a node and a command")?;
        let mut words = words.replace("$x", &"a".repeat(40));
        for (index, name) in self.names.iter().enumerate() {
            words = words.replace(&format!("${index}"), name);
        }
        let reply = self.nodes[index.parse::<usize>()?].client()?.say(&words)?;
        let mut text = if words.ends_with("NODES") {
            without_times(&reply.text())?
        } else {
            reply.to_string()
        };
        if words.contains("REPLICAS") || words.contains("SLAVES") {
            text = match reply.items() {
                Some(lines) => {
                    let lines: Vec<String> = lines.iter().map(|line| line.text()).collect();
                    without_times(&lines.join("\n"))?
                }
                None => text,
            };
        }

        // The names go first, because a random one can contain the digits of a port.
        for (index, name) in self.names.iter().enumerate() {
            text = text.replace(name, &format!("${index}"));
        }
        for (index, node) in self.nodes.iter().enumerate() {
            text = text.replace(&node.port().to_string(), &format!("port{index}"));
            text = text.replace(&node.bus_port()?.to_string(), &format!("bus{index}"));
        }
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        Ok(lines.join("\n"))
    }
}

/// The lines of CLUSTER NODES without the times of the last PING and PONG.
fn without_times(nodes: &str) -> Result<String> {
    let mut text = String::new();
    for line in nodes.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        ensure!(words.len() >= 8, "a line of CLUSTER NODES: {line}");
        writeln!(text, "{} {}", words[..4].join(" "), words[6..].join(" "))?;
    }
    Ok(text)
}

fn compare(other: &Launch, tables: &[&str]) -> Result<()> {
    let ours = Trio::start(&Launch::new(&subject()?))?;
    let theirs = Trio::start(other)?;
    let mut differences = String::new();
    for line in tables.iter().flat_map(|table| table.lines()) {
        let line = line.trim();
        if line.is_empty() {
            continue;
        }
        let ours = ours.ask(line)?;
        let theirs = theirs.ask(line)?;
        if ours != theirs {
            writeln!(differences, "{line}\n  ours   {ours}\n  theirs {theirs}")?;
        }
    }
    ensure!(differences.is_empty(), "{differences}");
    Ok(())
}

#[test]
fn replies_are_those_of_redis_7() -> Result<()> {
    compare(&launch_redis7()?, &[ALIKE])
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_replies_are_those_of_newer_servers() -> Result<()> {
    compare(&NewerServer::Redis8.launch()?, &[ALIKE, NEWER])?;
    compare(&NewerServer::Valkey9.launch()?, &[ALIKE, NEWER, VALKEY])?;
    Ok(())
}
