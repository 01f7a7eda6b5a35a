//! A tiered replica, and its connection to the primary.

use super::node::{Disks, Node};
use super::workload::pick;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros};

/// A replica with less memory than data.
pub(super) struct Replica {
    pub(super) node: Node,
    /// The two ends of the connection: at the primary, and at the replica.
    link: Option<(ConnId, ConnId)>,
}

impl Replica {
    /// Starts a replica without data.
    pub(super) fn start(rng: &mut Rng, now: Micros) -> Self {
        let lines = format!(
            "replicaof 127.0.0.1 6379\nmaxmemory {}kb\nrepl-diskless-load {}\n",
            pick(rng, &[100, 200, 400]),
            pick(rng, &["disabled", "swapdb", "on-empty-db"]),
        );
        let seed = rng.bits();
        Self {
            node: Node::start(&Disks::tiered(seed), &lines, seed, now),
            link: None,
        }
    }

    /// Carries the bytes that one server has sent to the other one.
    pub(super) fn exchange(&mut self, primary: &mut Node) {
        if let Some(ticket) = self.node.dialled.pop() {
            self.disconnect(primary);
            self.link = Some((primary.connect(), self.node.complete(ticket)));
        }
        let Some((theirs, ours)) = self.link else {
            return;
        };
        let (Some(mut stream), Some(mut requests)) =
            (primary.take_bytes(theirs), self.node.take_bytes(ours))
        else {
            return self.disconnect(primary);
        };
        self.node.deliver(ours, &mut stream);
        primary.deliver(theirs, &mut requests);
    }

    /// Breaks the connection. Bytes that are on their way are lost.
    pub(super) fn disconnect(&mut self, primary: &mut Node) {
        if let Some((theirs, ours)) = self.link.take() {
            primary.close(theirs);
            self.node.close(ours);
        }
    }
}
