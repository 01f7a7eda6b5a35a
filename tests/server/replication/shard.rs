//! A primary and two replicas in one `replication-mode`, whose links a test can cut.
//!
//! It is no `Replicated`, because each replica has a proxy of its own, and the tests give the nodes other roles.

use anyhow::{Result, ensure};
use dovetail_tests::process::TempDir;
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_tests::replicas::{self, quick_replication};
use dovetail_tests::{Launch, Node, eventually};
use std::net::Ipv4Addr;

/// The first server is the primary. The others follow it through proxies.
pub(crate) struct Shard {
    pub(crate) launch: Launch,
    pub(crate) servers: Vec<Node>,
    proxies: Vec<Proxy>,
}

impl Shard {
    /// Starts the servers, and waits until they are in sync. No request times out by itself.
    pub(crate) fn start(launch: Launch, mode: &str) -> Result<Self> {
        let launch = quick_replication(launch)
            .option("replication-mode", mode)
            .option("repl-ack-timeout-ms", "1000000");
        let mut shard = Self {
            servers: vec![Node::start(&launch)?],
            proxies: Vec::new(),
            launch,
        };
        for _ in 0..2 {
            let replica = Node::start(&shard.launch)?;
            let proxy = Proxy::to(shard.servers[0].port())?;
            replica.follow((Ipv4Addr::LOCALHOST, proxy.port()).into())?;
            shard.servers.push(replica);
            shard.proxies.push(proxy);
        }

        shard.await_sync()?;
        for server in shard.servers.iter().filter(|_| mode != "async") {
            // Until then, a new shard needs all its founders.
            await_value(server, "quorum_members", |members| {
                !members.starts_with('!')
            })?;
        }
        Ok(shard)
    }

    /// Waits until the replicas have all writes.
    pub(crate) fn await_sync(&self) -> Result<()> {
        self.servers[0].await_replicas(&self.all()[1..])
    }

    pub(crate) fn all(&self) -> Vec<&Node> {
        self.servers.iter().collect()
    }

    /// Sets for each replica whether the stream of the primary arrives.
    pub(crate) fn reach(&self, reaches: &[bool; 2]) {
        for (proxy, reaches) in self.proxies.iter().zip(reaches) {
            let conditions = ProxyConditions {
                silent: !reaches,
                ..ProxyConditions::default()
            };
            proxy.set(Direction::FromServer, conditions);
        }
    }
}

/// Starts a server with these files at a new port, where its former replicas do not find it.
pub(crate) fn start_elsewhere(launch: &Launch, dir: TempDir) -> Result<Node> {
    let mut node = Node::new_in(launch, dir)?;
    node.restart()?;
    Ok(node)
}

/// Waits until a field of INFO has a value for which `is_wanted` holds.
pub(crate) fn await_value(node: &Node, name: &str, is_wanted: impl Fn(&str) -> bool) -> Result<()> {
    eventually([node], || {
        let info = node.info()?;
        let value = info.text(name)?;
        ensure!(is_wanted(value), "{name} is {value}");
        Ok(())
    })
}

/// Waits until a majority confirms a read of `primary`.
pub(crate) fn await_serving(primary: &Node) -> Result<()> {
    primary.await_field("quorum_state", "primary")?;
    eventually([primary], || {
        primary.client()?.expect("EXISTS none", ":0\r\n")
    })
}

/// Waits until all nodes have the offset of the first one, and compares their data.
pub(crate) fn ensure_same_digests(nodes: &[&Node]) -> Result<()> {
    let servers: Result<Vec<_>> = nodes.iter().map(|node| node.server()).collect();
    replicas::ensure_same_digests(&servers?)
}
