//! The nodes of a cluster.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::slice;

use anyhow::{Context, Result, ensure};

use super::{running, start_all};
use crate::node::{Node, eventually};
use crate::process::Launch;

const SLOTS: u16 = 16_384;

/// Servers in cluster mode that know each other.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes, in the order in which they were added.
    pub nodes: Vec<Node>,
}

impl Cluster {
    /// Starts a primary for each range of slots.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn start(launch: &Launch, slots: &[RangeInclusive<u16>]) -> Result<Self> {
        Self::of(Node::several(launch, slots.len())?, slots)
    }

    /// Makes a cluster of primaries. Each of the first nodes gets a range of slots, and further nodes get none. A node is
    /// either down, or has been started after [`Node::enable_cluster`].
    ///
    /// # Errors
    /// When a server does not start, or the cluster does not become ready.
    pub fn of(nodes: Vec<Node>, slots: &[RangeInclusive<u16>]) -> Result<Self> {
        let cluster = Self::introduce(nodes, slots)?;
        cluster.await_ready()?;
        Ok(cluster)
    }

    /// Like [`Self::of`], but the further nodes become replicas, of one primary after the other. A linearizable shard does not
    /// become ready without them.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn with_replicas(nodes: Vec<Node>, slots: &[RangeInclusive<u16>]) -> Result<Self> {
        let cluster = Self::introduce(nodes, slots)?;
        let (primaries, replicas) = cluster.nodes.split_at(slots.len());
        for (replica, primary) in replicas.iter().zip(primaries.iter().cycle()) {
            // The replica refuses until its handshake with the primary has ended.
            let command = format!("CLUSTER REPLICATE {}", primary.id()?);
            eventually([replica, primary], || replica.run(&command))?;
        }
        cluster.await_ready()?;
        Ok(cluster)
    }

    fn introduce(mut nodes: Vec<Node>, slots: &[RangeInclusive<u16>]) -> Result<Self> {
        ensure!(slots.len() <= nodes.len(), "a range of slots has no node");
        start_in_cluster_mode(&mut nodes)?;
        for (node, range) in nodes.iter().zip(slots) {
            let (first, last) = (range.start(), range.end());
            node.run(&format!("CLUSTER ADDSLOTSRANGE {first} {last}"))?;
        }
        for (index, node) in nodes.iter().enumerate() {
            // Equal epochs would be resolved at some later time, perhaps during a failover.
            node.run(&format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1))?;
            // Gossip would take seconds to introduce the nodes to each other.
            nodes[..index]
                .iter()
                .try_for_each(|other| node.meet(other))?;
        }
        Ok(Self { nodes })
    }

    /// Divides all slots evenly among so many primaries.
    #[must_use]
    pub fn even_slots(primaries: u16) -> Vec<RangeInclusive<u16>> {
        let (share, rest) = (SLOTS / primaries, SLOTS % primaries);
        let first = |index: u16| index * share + index.min(rest);
        (0..primaries)
            .map(|index| first(index)..=first(index + 1) - 1)
            .collect()
    }

    /// Adds a primary without slots, and returns its index.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn add(&mut self, mut node: Node) -> Result<usize> {
        start_in_cluster_mode(slice::from_mut(&mut node))?;
        running(&self.nodes).try_for_each(|other| node.meet(other))?;
        self.nodes.push(node);
        self.await_ready()?;
        Ok(self.nodes.len() - 1)
    }

    /// Makes one node a replica of another, and waits until the cluster is ready again.
    ///
    /// # Errors
    /// When the node refuses, or as [`Self::await_ready`].
    pub fn replicate(&self, replica: usize, primary: usize) -> Result<()> {
        let (replica, primary) = (&self.nodes[replica], &self.nodes[primary]);
        replica.run(&format!("CLUSTER REPLICATE {}", primary.id()?))?;
        primary.await_replicas(&[replica])?;
        self.await_ready()
    }

    /// Waits until the running nodes serve clients, agree on the roles and slots of all nodes, and have their links to their
    /// primaries. They may not have noticed a recent failure yet.
    ///
    /// # Errors
    /// As [`eventually`].
    pub fn await_ready(&self) -> Result<()> {
        eventually(&self.nodes, || {
            self.check_service()?;
            self.check_agreement()
        })
    }

    /// Checks that the running nodes serve clients, and have their links to their primaries.
    ///
    /// # Errors
    /// When one does not.
    pub fn check_service(&self) -> Result<()> {
        running(&self.nodes).try_for_each(|node| {
            check_node(node).with_context(|| format!("the node on port {}", node.port()))
        })
    }

    /// Checks that the running nodes agree on the roles and slots of all nodes.
    ///
    /// # Errors
    /// When they do not. The error shows their views.
    pub fn check_agreement(&self) -> Result<()> {
        let views: BTreeSet<_> = running(&self.nodes)
            .map(|node| Ok(roles_and_slots(&node.run("CLUSTER NODES")?.text())))
            .collect::<Result<_>>()?;
        ensure!(views.len() == 1, "the nodes disagree: {views:#?}");
        Ok(())
    }
}

impl Node {
    /// Its ID in a cluster.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub fn id(&self) -> Result<String> {
        Ok(self.run("CLUSTER MYID")?.text())
    }

    /// Sends `CLUSTER MEET`, and does not wait for the handshake.
    ///
    /// # Errors
    /// When one of the two is not in cluster mode.
    pub fn meet(&self, other: &Self) -> Result<()> {
        let address = other.public_address();
        let (ip, port, bus_port) = (address.ip(), address.port(), other.bus_port()?);
        self.run(&format!("CLUSTER MEET {ip} {port} {bus_port}"))?;
        Ok(())
    }
}

fn start_in_cluster_mode(nodes: &mut [Node]) -> Result<()> {
    nodes.iter_mut().try_for_each(Node::enable_cluster)?;
    start_all(nodes)?;
    for node in nodes {
        let port = node.public_address().port();
        if port != node.port() {
            node.set_option("cluster-announce-port", &port.to_string());
            node.run(&format!("CONFIG SET cluster-announce-port {port}"))?;
        }
    }
    Ok(())
}

fn check_node(node: &Node) -> Result<()> {
    let mut client = node.client()?;
    client.cluster_info()?.expect("cluster_state", "ok")?;
    let replication = client.info_of("replication")?;
    if replication.text("role")? == "slave" {
        replication.expect("master_link_status", "up")?;
    }
    Ok(())
}

/// For each line of `CLUSTER NODES`: the ID of the node, that of its primary, and its slots.
fn roles_and_slots(nodes: &str) -> BTreeSet<String> {
    let describe = |line: &str| {
        // Only the node itself shows its open slots, such as `[5-<-id]`.
        let words: Vec<&str> = line
            .split(' ')
            .enumerate()
            .filter(|(column, word)| matches!(column, 0 | 3 | 8..) && !word.starts_with('['))
            .map(|(_, word)| word)
            .collect();
        words.join(" ")
    };
    nodes.lines().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn even_slots_cover_each_slot_once() {
        for primaries in [1, 2, 3, 7, 1000] {
            let ranges = Cluster::even_slots(primaries);
            assert_eq!(ranges.len(), usize::from(primaries));
            assert!(ranges.into_iter().flatten().eq(0..SLOTS));
        }
    }

    #[test]
    fn views_differ_only_by_roles_and_slots() {
        let own = roles_and_slots("a :1@2 myself,master - 0 0 1 connected 0-9 11 [5->-b]\n");
        let agrees = |line| roles_and_slots(line) == own;
        assert!(agrees("a h:1@2 master - 7 8 1 connected 0-9 11\n"));
        assert!(!agrees("a h:1@2 master - 7 8 1 connected 0-9\n"));
        assert!(!agrees("a h:1@2 slave b 7 8 1 connected 0-9 11\n"));
    }
}
