//! A primary and its replicas.

use std::net::SocketAddr;
use std::{iter, slice};

use anyhow::{Context, Result, ensure};

use super::{running, start_all};
use crate::info::Info;
use crate::node::{Node, eventually};
use crate::process::Launch;

/// A primary and the servers that `REPLICAOF` has made its replicas. A replica forgets that when it restarts.
#[derive(Debug)]
pub struct Replicated {
    /// The primary. After a failover, the test swaps it with the promoted replica.
    pub primary: Node,
    /// The replicas.
    pub replicas: Vec<Node>,
}

impl Replicated {
    /// Starts a primary and so many replicas. Full resyncs begin without a delay.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn start(launch: &Launch, replicas: usize) -> Result<Self> {
        let launch = launch.clone().option("repl-diskless-sync-delay", "0");
        Self::of(Node::new(&launch)?, Node::several(&launch, replicas)?)
    }

    /// Starts the nodes that do not run yet, and lets the replicas follow the primary at its public address.
    ///
    /// # Errors
    /// When a server does not start, or the group does not become ready.
    pub fn of(mut primary: Node, mut replicas: Vec<Node>) -> Result<Self> {
        start_all(slice::from_mut(&mut primary))?;
        start_all(&mut replicas)?;
        for replica in &replicas {
            replica.follow(primary.public_address())?;
        }

        let group = Self { primary, replicas };
        group.await_ready()?;
        Ok(group)
    }

    /// Adds a replica in the same way.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn add(&mut self, mut replica: Node) -> Result<()> {
        start_all(slice::from_mut(&mut replica))?;
        replica.follow(self.primary.public_address())?;
        self.replicas.push(replica);
        self.await_ready()
    }

    /// The primary, and then the replicas.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        iter::once(&self.primary).chain(&self.replicas)
    }

    /// Waits until each running replica is online, and has applied all that the primary has now.
    ///
    /// # Errors
    /// As [`eventually`].
    pub fn await_ready(&self) -> Result<()> {
        let replicas: Vec<&Node> = running(&self.replicas).collect();
        self.primary.await_replicas(&replicas)
    }
}

impl Node {
    /// Sends `REPLICAOF`, and does not wait for the link.
    ///
    /// # Errors
    /// When the server refuses.
    pub fn follow(&self, primary: SocketAddr) -> Result<()> {
        self.run(&format!("REPLICAOF {} {}", primary.ip(), primary.port()))?;
        Ok(())
    }

    /// Waits until the `replicas` of this node are online, and have applied all that it has now. Writes may go on meanwhile.
    ///
    /// # Errors
    /// As [`eventually`].
    pub fn await_replicas(&self, replicas: &[&Self]) -> Result<()> {
        let all = || iter::once(self).chain(replicas.iter().copied());
        let goal = eventually(all(), || self.replication()?.number("master_repl_offset"))?;

        eventually(all(), || {
            let primary = self.replication()?;
            for replica in replicas {
                check_progress(&replica.replication()?, &primary, goal)
                    .with_context(|| format!("the replica on port {}", replica.port()))?;
            }
            let online = primary.online_replicas().count();
            ensure!(online >= replicas.len(), "{online} replicas are online");
            Ok(())
        })
    }

    pub(super) fn replication(&self) -> Result<Info> {
        self.client()?.info_of("replication")
    }
}

fn check_progress(replica: &Info, primary: &Info, goal: u64) -> Result<()> {
    replica.expect("master_link_status", "up")?;
    replica.expect("master_replid", primary.text("master_replid")?)?;
    let offset = replica.number("master_repl_offset")?;
    ensure!(offset >= goal, "its offset is {offset} of {goal}");
    Ok(())
}
