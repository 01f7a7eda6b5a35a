//! Three copies of each shard, with three sentinels, on their own or as a cluster. Each process has a host of its own.

use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use dovetail_history::await_primaries;
use dovetail_tests::process::LOG_FILE;
use dovetail_tests::setup::subject;
use dovetail_tests::{
    Address, Client, Cluster, Launch, Members, Node, Replicated, Sentinels, Value,
};

use super::network::Network;

const PORT: u16 = 6379;
const COPIES: usize = 3;
/// After this many milliseconds without a reply, a primary is replaced.
const DOWN_AFTER_MS: u32 = 700;
/// The name under which clients ask for the primary.
pub(super) const NAME: &str = "db";
/// The directives that let other hosts connect.
const PUBLIC: &str = "bind 0.0.0.0\nprotected-mode no\n";

/// The mechanism that replaces a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    /// Only for `async`, whose history the checker must refuse.
    Sentinel,
    /// The servers elect their primary, with `quorum-members`.
    Members,
    Cluster,
}

impl Topology {
    pub(super) fn shards(self) -> usize {
        match self {
            Self::Sentinel | Self::Members => 1,
            Self::Cluster => 3,
        }
    }

    /// The first hosts have the servers, beginning with the primaries. The others have the sentinels.
    pub(super) fn servers(self) -> Range<usize> {
        0..COPIES * self.shards()
    }

    pub(super) fn hosts(self) -> usize {
        match self {
            Self::Sentinel => COPIES + 3,
            Self::Members | Self::Cluster => self.servers().end,
        }
    }

    /// The hosts that answer Sentinel's discovery commands.
    pub(super) fn discovery(self) -> Range<usize> {
        match self {
            Self::Sentinel => self.servers().end..self.hosts(),
            Self::Members => self.servers(),
            Self::Cluster => 0..0,
        }
    }

    /// The longest time for which a client library may be unable to write while a majority is healthy and connected.
    pub(super) fn outage_max(self) -> Duration {
        match self {
            Self::Sentinel | Self::Cluster => Duration::from_secs(50),
            // The election takes about a second. A client may then wait for a timeout at each server that it asks.
            Self::Members => Duration::from_secs(10),
        }
    }
}

pub(super) fn addr(host: usize) -> SocketAddr {
    (Network::ip(host), PORT).into()
}

pub(super) fn ask(host: usize, words: &str) -> Result<Value> {
    Client::connect(&Address::Tcp(addr(host)))?.say(words)
}

#[derive(Debug)]
pub(super) struct Deployment<'a> {
    pub(super) topology: Topology,
    pub(super) network: &'a mut Network,
    /// The node of each host.
    nodes: Vec<Node>,
}

impl<'a> Deployment<'a> {
    /// `directives` are lines for the configuration files of the servers.
    pub(super) fn start(
        topology: Topology,
        network: &'a mut Network,
        directives: &str,
    ) -> Result<Self> {
        let mut nodes = Vec::new();
        for host in 0..topology.hosts() {
            let mut launch = Launch::bare(&subject()?).through(network.on(host));
            if topology.servers().contains(&host) {
                launch = launch.config(&config(topology, host, directives));
            }
            let mut node = Node::new(&launch)?;
            node.set_address(addr(host));
            nodes.push(node);
        }

        let nodes = match topology {
            Topology::Sentinel => start_with_sentinels(nodes)?,
            Topology::Members => Members::of(nodes)?.nodes,
            Topology::Cluster => start_cluster(nodes)?,
        };
        Ok(Self {
            topology,
            network,
            nodes,
        })
    }

    pub(super) fn addrs(&self) -> Vec<SocketAddr> {
        self.topology.servers().map(addr).collect()
    }

    /// Waits until each shard has one primary and every server has its vote, so that any one host may fail.
    pub(super) fn await_whole(&self) -> Result<()> {
        await_primaries(&self.addrs(), self.topology.shards())?;
        self.nodes[self.topology.servers()]
            .iter()
            .try_for_each(|node| node.await_field("quorum_has_vote", "1"))
    }

    /// Fails if the process has ended by itself.
    pub(super) fn kill(&mut self, host: usize) -> Result<()> {
        let node = &mut self.nodes[host];
        if let Ok(server) = node.server_mut() {
            server.assert_alive()?;
        }
        node.kill()
    }

    /// Removes the AOF of a killed server.
    pub(super) fn remove_data(&self, host: usize) -> Result<()> {
        Ok(fs::remove_dir_all(
            self.nodes[host].dir().join("appendonlydir"),
        )?)
    }

    pub(super) fn pause(&mut self, host: usize) -> Result<()> {
        if self.is_running(host) {
            self.nodes[host].pause()?;
        }
        Ok(())
    }

    pub(super) fn is_running(&self, host: usize) -> bool {
        self.nodes[host].is_running()
    }

    /// Ends all faults. Fails if a process has ended by itself.
    pub(super) fn heal(&mut self) -> Result<()> {
        self.network.heal()?;
        for node in self.nodes.iter_mut().filter(|node| !node.is_running()) {
            let is_paused = node.server().is_ok();
            if is_paused {
                node.resume()?;
            } else {
                node.restart()?;
            }
        }
        self.nodes
            .iter_mut()
            .try_for_each(|node| node.server_mut()?.assert_alive())
    }

    /// Copies the logs to a folder that stays. Returns a sentence that names it.
    pub(super) fn keep_logs(&self) -> String {
        let folder = match tempfile::TempDir::with_prefix("dovetail-cuts-") {
            Ok(folder) => folder.keep(),
            Err(error) => return format!("the logs of the hosts cannot be kept: {error}"),
        };
        for (host, node) in self.nodes.iter().enumerate() {
            fs::copy(
                node.dir().join(LOG_FILE),
                folder.join(format!("host-{host}.log")),
            )
            .ok();
        }
        format!("the logs of the hosts are in {}", folder.display())
    }
}

fn config(topology: Topology, host: usize, directives: &str) -> String {
    let role = match topology {
        Topology::Sentinel if host == 0 => String::new(),
        Topology::Sentinel => format!("replicaof {} {PORT}", Network::ip(0)),
        Topology::Members => format!("quorum-name {NAME}"),
        Topology::Cluster => format!(
            "cluster-node-timeout {DOWN_AFTER_MS}\ncluster-replica-validity-factor 0\n\
             cluster-require-full-coverage no\ncluster-allow-replica-migration no\n\
             quorum-election-timeout-ms {DOWN_AFTER_MS}"
        ),
    };
    format!("{PUBLIC}save \"\"\nappendonly yes\nrepl-diskless-sync-delay 0\n{role}\n{directives}\n")
}

fn start_with_sentinels(mut nodes: Vec<Node>) -> Result<Vec<Node>> {
    let watchers = nodes.split_off(COPIES);
    let servers = Replicated::of(nodes.remove(0), nodes)?;
    let directives = format!(
        "{PUBLIC}sentinel failover-timeout {NAME} 2000\nsentinel down-after-milliseconds {NAME} {DOWN_AFTER_MS}\n"
    );
    let sentinels = Sentinels::of(watchers, &servers, NAME, &directives)?;
    for sentinel in &sentinels.nodes {
        sentinel.run("SENTINEL DEBUG PUBLISH-PERIOD 200 INFO-PERIOD 500")?;
    }
    Ok([servers.primary]
        .into_iter()
        .chain(servers.replicas)
        .chain(sentinels.nodes)
        .collect())
}

fn start_cluster(nodes: Vec<Node>) -> Result<Vec<Node>> {
    let slots = Cluster::even_slots(Topology::Cluster.shards().try_into()?);
    Ok(Cluster::with_replicas(nodes, &slots)?.nodes)
}
