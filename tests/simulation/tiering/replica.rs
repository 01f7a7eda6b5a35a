//! A tiered replica, and its connection to the primary.

use super::node::{Disks, Node};
use super::workload::pick;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros};

/// The replica reads at most this many bytes in a turn.
const READ_BYTES: usize = 64 << 10;

/// A replica with less memory than data.
pub(super) struct Replica {
    pub(super) node: Node,
    /// The two ends of the connection: at the primary, and at the replica.
    link: Option<(ConnId, ConnId)>,
    /// The bytes that the primary has sent and the replica has not read.
    unread: Vec<u8>,
}

impl Replica {
    /// Starts a replica without data.
    pub(super) fn start(rng: &mut Rng, now: Micros) -> Self {
        let lines = format!(
            "maxmemory {}kb\nrepl-diskless-load {}\n",
            pick(rng, &[100, 200, 400]),
            pick(rng, &["disabled", "swapdb", "on-empty-db"]),
        );
        Self::with_config(&lines, rng.bits(), now)
    }

    /// Starts a replica without data, and with these lines of configuration.
    pub(super) fn with_config(lines: &str, seed: u64, now: Micros) -> Self {
        let lines = format!("replicaof 127.0.0.1 6379\n{lines}");
        Self {
            node: Node::start(&Disks::tiered(seed), &lines, seed, now),
            link: None,
            unread: Vec::new(),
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
        self.unread.append(&mut stream);
        while !self.unread.is_empty() && !self.node.paused.contains(&ours) {
            let rest = self.unread.split_off(self.unread.len().min(READ_BYTES));
            let mut read = std::mem::replace(&mut self.unread, rest);
            self.node.deliver(ours, &mut read);
            if !self.unread.is_empty() {
                self.node.turn();
            }
        }
        primary.deliver(theirs, &mut requests);
    }

    /// Breaks the connection. Bytes that are on their way are lost.
    pub(super) fn disconnect(&mut self, primary: &mut Node) {
        if let Some((theirs, ours)) = self.link.take() {
            self.unread.clear();
            primary.close(theirs);
            self.node.close(ours);
        }
    }
}
