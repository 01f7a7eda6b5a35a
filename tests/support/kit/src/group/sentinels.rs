//! Sentinels that watch one primary.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

use anyhow::{Context, Result, bail, ensure};

use super::{Replicated, running, start_all};
use crate::client::Client;
use crate::node::{Node, eventually};
use crate::process::CONFIG_FILE;

/// Sentinels whose quorum is their majority. They find each other and the replicas by themselves.
#[derive(Debug)]
pub struct Sentinels {
    /// The sentinels. Each keeps its state when it restarts.
    pub nodes: Vec<Node>,
    name: String,
    replicas: usize,
}

impl Sentinels {
    /// Starts nodes that are down as sentinels, which know the primary of `servers` by `name`. Their launches must have no
    /// options that only servers take. The `directives` end each configuration file.
    ///
    /// # Errors
    /// When a sentinel does not start, or the group does not become ready.
    pub fn of(
        nodes: Vec<Node>,
        servers: &Replicated,
        name: &str,
        directives: &str,
    ) -> Result<Self> {
        Self::spawn(nodes, servers, name, |_| directives.to_owned())?.discovered(servers)
    }

    /// Like [`Self::of`], but the sentinels know each other from their start, which saves the seconds until their next hellos.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn acquainted(
        nodes: Vec<Node>,
        servers: &Replicated,
        name: &str,
        directives: &str,
    ) -> Result<Self> {
        let ports: Vec<u16> = nodes.iter().map(Node::port).collect();
        Self::spawn(nodes, servers, name, |node| {
            let line = |&port: &u16| {
                if port == node.port() {
                    format!("sentinel myid {port:040}\n")
                } else {
                    format!("sentinel known-sentinel {name} 127.0.0.1 {port} {port:040}\n")
                }
            };
            ports.iter().map(line).collect::<String>() + directives
        })?
        .discovered(servers)
    }

    /// Like [`Self::of`], with directives for each node, and returns as soon as the sentinels answer.
    ///
    /// # Errors
    /// When a sentinel does not start.
    pub fn spawn(
        mut nodes: Vec<Node>,
        servers: &Replicated,
        name: &str,
        directives_of: impl Fn(&Node) -> String,
    ) -> Result<Self> {
        let primary = servers.primary.public_address();
        let (ip, port, quorum) = (primary.ip(), primary.port(), nodes.len() / 2 + 1);
        let common = format!("bind 127.0.0.1\nsentinel monitor {name} {ip} {port} {quorum}\n");
        for node in &mut nodes {
            let file = format!("{common}{}", directives_of(node));
            fs::write(node.dir().join(CONFIG_FILE), file)?;
            node.set_launch(&node.launch().clone().reuse(CONFIG_FILE).flag("sentinel"));
        }
        start_all(&mut nodes)?;

        Ok(Self {
            nodes,
            name: name.to_owned(),
            replicas: servers.replicas.len(),
        })
    }

    /// Waits until each running sentinel knows all replicas and all other sentinels.
    ///
    /// # Errors
    /// As [`eventually`].
    pub fn await_ready(&self) -> Result<()> {
        eventually(&self.nodes, || self.check_discovery())
    }

    /// The address of the primary.
    ///
    /// # Errors
    /// Unless all running sentinels name the same one.
    pub fn primary(&self) -> Result<SocketAddr> {
        let named: BTreeSet<SocketAddr> = running(&self.nodes)
            .map(|sentinel| sentinel.named_primary(&self.name))
            .collect::<Result<_>>()?;
        ensure!(named.len() <= 1, "the sentinels name {named:?}");
        named.first().copied().context("no sentinel runs")
    }

    fn discovered(self, servers: &Replicated) -> Result<Self> {
        let all = self.nodes.iter().chain(servers.nodes());
        eventually(all, || self.check_discovery())?;
        Ok(self)
    }

    fn check_discovery(&self) -> Result<()> {
        for sentinel in running(&self.nodes) {
            let known = sentinel.client()?.info_of("sentinel")?.record("master0")?;
            ensure!(
                known.parse::<usize>("slaves")? == self.replicas
                    && known.parse::<usize>("sentinels")? == self.nodes.len(),
                "the sentinel on port {} knows only {known}",
                sentinel.port()
            );
        }
        Ok(())
    }
}

impl Node {
    /// Asks with [`Client::named_primary`].
    ///
    /// # Errors
    /// When it gives no address.
    pub fn named_primary(&self, name: &str) -> Result<SocketAddr> {
        self.client()?.named_primary(name)
    }
}

impl Client {
    /// The address that a sentinel or a member gives for the primary with this `name`.
    ///
    /// # Errors
    /// When it gives none.
    pub fn named_primary(&mut self, name: &str) -> Result<SocketAddr> {
        let reply = self.run(&format!("SENTINEL GET-MASTER-ADDR-BY-NAME {name}"))?;
        let [ip, port] = reply.elements() else {
            bail!("the server names no primary: {reply}");
        };
        Ok(SocketAddr::new(ip.text().parse()?, port.text().parse()?))
    }
}
