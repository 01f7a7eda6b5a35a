//! Groups of nodes, one type for each way in which servers work together.
//!
//! | Type | It is ready when |
//! | --- | --- |
//! | [`Replicated`] | each replica has all that the primary had |
//! | [`Members`] | all have a vote, and follow one primary that serves |
//! | [`Sentinels`] | each knows the replicas and the other sentinels |
//! | [`Cluster`] | all serve clients, and agree on the roles and the owners of the slots |
//!
//! `start` makes the usual group from one [`Launch`](crate::Launch). `of` takes nodes that the caller has prepared, each with
//! its own program, folder, CPU core or proxy. Both return a group that is ready.
//!
//! The nodes are public: a test kills, pauses and restarts them itself, and then calls `await_ready`. That leaves out the
//! nodes that are down or paused, and shows all logs if it fails.
//!
//! A test of what happens before a group is ready, or of the commands that form one, starts its nodes itself.

mod cluster;
mod members;
mod replicated;
mod sentinels;

use anyhow::Result;

pub use cluster::Cluster;
pub use members::Members;
pub use replicated::Replicated;
pub use sentinels::Sentinels;

use crate::node::Node;

/// Starts the nodes that do not run yet, all at once, and waits until each answers.
fn start_all(nodes: &mut [Node]) -> Result<()> {
    for node in nodes.iter_mut().filter(|node| !node.is_running()) {
        node.spawn()?;
    }
    nodes.iter().try_for_each(Node::await_ready)
}

fn running(nodes: &[Node]) -> impl Iterator<Item = &Node> {
    nodes.iter().filter(|node| node.is_running())
}
