//! The `quorum-members` of a shard, which elect their primary. Only Dovetail has them.

use anyhow::{Context, Result, bail};

use super::{running, start_all};
use crate::node::{Node, eventually};
use crate::process::Launch;

/// Servers that list each other in `quorum-members`.
#[derive(Debug)]
pub struct Members {
    /// The members, in the order of the list. Any of them may be the primary.
    pub nodes: Vec<Node>,
}

impl Members {
    /// Starts so many members.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn start(launch: &Launch, count: usize) -> Result<Self> {
        Self::of(Node::several(launch, count)?)
    }

    /// Starts nodes that are down as the members of one shard.
    ///
    /// # Errors
    /// When a server does not start, or the group does not become ready.
    pub fn of(mut nodes: Vec<Node>) -> Result<Self> {
        Self::configure(&mut nodes);
        start_all(&mut nodes)?;

        let members = Self { nodes };
        members.await_ready()?;
        Ok(members)
    }

    /// Gives each node the public addresses of all, for its next starts.
    pub fn configure(nodes: &mut [Node]) {
        let list: Vec<String> = nodes
            .iter()
            .map(|node| node.public_address().to_string())
            .collect();
        for node in nodes {
            let own = node.public_address();
            node.set_option("quorum-members", &list.join(" "));
            node.set_option("replica-announce-ip", &own.ip().to_string());
            node.set_option("replica-announce-port", &own.port().to_string());
        }
    }

    /// Waits until the running members have a vote, and follow one of them that serves clients. Returns the index of that.
    ///
    /// # Errors
    /// As [`eventually`].
    pub fn await_ready(&self) -> Result<usize> {
        eventually(&self.nodes, || {
            let index = self.find_primary()?;
            let primary = &self.nodes[index];
            for member in running(&self.nodes) {
                check_member(member, primary)
                    .with_context(|| format!("the member on port {}", member.port()))?;
            }
            // Even a read needs the confirmation of a majority.
            primary.run("EXISTS nothing")?;
            Ok(index)
        })
    }

    /// The primary, as soon as the group is ready.
    ///
    /// # Errors
    /// As [`Self::await_ready`].
    pub fn primary(&self) -> Result<&Node> {
        Ok(&self.nodes[self.await_ready()?])
    }

    fn find_primary(&self) -> Result<usize> {
        for (index, node) in self.nodes.iter().enumerate() {
            if node.is_running() && node.replication()?.text("quorum_state")? == "primary" {
                return Ok(index);
            }
        }
        bail!("no member is the primary")
    }
}

fn check_member(member: &Node, primary: &Node) -> Result<()> {
    let info = member.replication()?;
    if member.port() != primary.port() {
        info.expect("master_port", &primary.public_address().port().to_string())?;
        info.expect("master_link_status", "up")?;
    }
    info.expect("quorum_has_vote", "1")
}
