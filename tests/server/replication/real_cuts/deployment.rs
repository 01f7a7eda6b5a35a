//! Three copies of each shard, with three sentinels, on their own or as a cluster. Each process has a host of its own.

use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_history::await_primaries;
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::subject;
use dovetail_tests::{Address, Client, Server, Value, until};

use super::network::Network;

const PORT: u16 = 6379;
const COPIES: usize = 3;
/// After this many milliseconds without a reply, a primary is replaced.
const DOWN_AFTER_MS: u32 = 700;
/// The name under which clients ask for the primary.
pub(super) const NAME: &str = "db";
const CONFIG_FILE: &str = "server.conf";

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

/// Repeats a command until its reply contains `text`.
fn await_reply(host: usize, words: &str, text: &str) -> Result<()> {
    until(&format!("{text:?} from host {host} for {words}"), || {
        let reply = ask(host, words).ok();
        Ok(reply
            .filter(|reply| String::from_utf8_lossy(&reply.encode()).contains(text))
            .map(drop))
    })
}

#[derive(Debug)]
pub(super) struct Deployment<'a> {
    pub(super) topology: Topology,
    pub(super) network: &'a mut Network,
    /// The process of each host. It may have been killed.
    processes: Vec<Server>,
    killed: Vec<usize>,
    paused: Vec<usize>,
}

impl<'a> Deployment<'a> {
    /// `directives` are lines for the configuration files of the servers.
    pub(super) fn start(
        topology: Topology,
        network: &'a mut Network,
        directives: &str,
    ) -> Result<Self> {
        let mut deployment = Self {
            topology,
            network,
            processes: Vec::new(),
            killed: Vec::new(),
            paused: Vec::new(),
        };
        for host in 0..topology.hosts() {
            let dir = TempDir::new()?;
            fs::write(
                dir.path().join(CONFIG_FILE),
                config(topology, host, directives),
            )?;
            deployment.processes.push(deployment.spawn(host, dir)?);
            await_reply(host, "PING", "PONG")?;
        }
        let joined = match topology {
            Topology::Sentinel => await_sentinels(),
            Topology::Members => await_primaries(&deployment.addrs(), 1),
            Topology::Cluster => form_cluster(),
        };
        joined.with_context(|| deployment.keep_logs())?;
        Ok(deployment)
    }

    pub(super) fn addrs(&self) -> Vec<SocketAddr> {
        self.topology.servers().map(addr).collect()
    }

    /// Waits until each shard has one primary and every server has its vote, so that any one host may fail.
    pub(super) fn await_whole(&self) -> Result<()> {
        await_primaries(&self.addrs(), self.topology.shards())?;
        let mut servers = self.topology.servers();
        servers.try_for_each(|host| await_reply(host, "INFO replication", "quorum_has_vote:1"))
    }

    fn spawn(&self, host: usize, dir: TempDir) -> Result<Server> {
        let mut command = self.network.on(host);
        command.arg(subject()?).arg(CONFIG_FILE);
        command.args((!self.topology.servers().contains(&host)).then_some("--sentinel"));
        Server::spawn(command, dir, PORT)
    }

    pub(super) fn kill(&mut self, host: usize) -> Result<()> {
        if !self.killed.contains(&host) {
            self.processes[host].send_kill()?;
            self.processes[host].wait_exit()?;
            self.killed.push(host);
            self.paused.retain(|&other| other != host);
        }
        Ok(())
    }

    /// Removes the AOF of a killed server.
    pub(super) fn remove_data(&self, host: usize) -> Result<()> {
        Ok(fs::remove_dir_all(
            self.processes[host].dir().join("appendonlydir"),
        )?)
    }

    pub(super) fn pause(&mut self, host: usize) -> Result<()> {
        if !self.killed.contains(&host) {
            self.processes[host].signal("STOP")?;
            self.paused.push(host);
        }
        Ok(())
    }

    pub(super) fn is_running(&self, host: usize) -> bool {
        !self.killed.contains(&host) && !self.paused.contains(&host)
    }

    /// Ends all faults. Fails if a process has ended by itself.
    pub(super) fn heal(&mut self) -> Result<()> {
        self.network.heal()?;
        for host in std::mem::take(&mut self.paused) {
            self.processes[host].signal("CONT")?;
        }
        for host in std::mem::take(&mut self.killed) {
            let dir = self.processes.remove(host).into_dir();
            self.processes.insert(host, self.spawn(host, dir)?);
            await_reply(host, "PING", "PONG")?;
        }
        self.processes.iter_mut().try_for_each(Server::assert_alive)
    }

    /// Copies the logs to a folder that stays. Returns a sentence that names it.
    pub(super) fn keep_logs(&self) -> String {
        let folder = match tempfile::TempDir::with_prefix("dovetail-cuts-") {
            Ok(folder) => folder.keep(),
            Err(error) => return format!("the logs of the hosts cannot be kept: {error}"),
        };
        for (host, process) in self.processes.iter().enumerate() {
            fs::copy(process.log_path(), folder.join(format!("host-{host}.log"))).ok();
        }
        format!("the logs of the hosts are in {}", folder.display())
    }
}

fn config(topology: Topology, host: usize, directives: &str) -> String {
    let common = format!("port {PORT}\nbind 0.0.0.0\nprotected-mode no\n");
    let primary = format!("{} {PORT}", Network::ip(0));
    if !topology.servers().contains(&host) {
        return format!(
            "{common}sentinel monitor {NAME} {primary} 2\nsentinel failover-timeout {NAME} 2000\n\
             sentinel down-after-milliseconds {NAME} {DOWN_AFTER_MS}\n"
        );
    }
    let role = match topology {
        Topology::Sentinel if host == 0 => String::new(),
        Topology::Sentinel => format!("replicaof {primary}"),
        Topology::Members => {
            let members = Vec::from_iter(topology.servers().map(|host| addr(host).to_string()));
            format!("quorum-members {}\nquorum-name {NAME}", members.join(" "))
        }
        Topology::Cluster => format!(
            "cluster-enabled yes\ncluster-node-timeout {DOWN_AFTER_MS}\ncluster-replica-validity-factor 0\n\
             cluster-require-full-coverage no\ncluster-allow-replica-migration no\n\
             quorum-election-timeout-ms {DOWN_AFTER_MS}"
        ),
    };
    format!("{common}save \"\"\nappendonly yes\nrepl-diskless-sync-delay 0\n{role}\n{directives}\n")
}

fn await_sentinels() -> Result<()> {
    let servers = Topology::Sentinel.servers();
    await_primaries(&Vec::from_iter(servers.clone().map(addr)), 1)?;
    let sentinels = servers.end..Topology::Sentinel.hosts();
    for host in sentinels.clone() {
        await_reply(
            host,
            "SENTINEL DEBUG PUBLISH-PERIOD 200 INFO-PERIOD 500",
            "OK",
        )?;
    }
    sentinels
        .into_iter()
        .try_for_each(|host| await_reply(host, "INFO sentinel", "slaves=2,sentinels=3"))
}

fn form_cluster() -> Result<()> {
    let (servers, shards) = (Topology::Cluster.servers(), Topology::Cluster.shards());
    for host in servers.clone() {
        await_reply(
            host,
            &format!("CLUSTER SET-CONFIG-EPOCH {}", host + 1),
            "OK",
        )?;
    }
    for host in 0..shards {
        let (first, end) = (16_384 * host / shards, 16_384 * (host + 1) / shards);
        let reply = ask(host, &format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1))?;
        ensure!(!reply.is_error(), "{reply}");
    }
    for host in servers.clone().skip(1) {
        await_reply(
            0,
            &format!("CLUSTER MEET {} {PORT}", Network::ip(host)),
            "OK",
        )?;
    }
    for host in shards..servers.end {
        let id = ask(host % shards, "CLUSTER MYID")?.text();
        await_reply(host, &format!("CLUSTER REPLICATE {id}"), "OK")?;
    }
    await_primaries(&Vec::from_iter(servers.clone().map(addr)), shards)?;
    for host in servers.clone() {
        until("each node to know all replicas", || {
            let replicas = ask(host, "CLUSTER NODES")?.text().matches("slave").count();
            Ok((replicas == servers.end - shards).then_some(()))
        })?;
        await_reply(host, "CLUSTER INFO", "cluster_state:ok")?;
    }
    Ok(())
}
