//! A tiered replica, and its connection to the primary.

use super::Storage;
use super::node::{Disks, Node};
use super::run::Run;
use super::searcher::Searcher;
use super::workload::pick;
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Info;
use dovetail_tests::sim::BlockFaults;

/// The replica reads at most this many bytes in an iteration.
const READ_BYTES: usize = 64 << 10;

/// A replica with less memory than data.
pub(super) struct Replica {
    pub(super) node: Node,
    pub(super) searcher: Searcher,
    /// Its configuration.
    lines: String,
    /// The two ends of the connection: at the primary, and at the replica.
    link: Option<(ConnId, ConnId)>,
    /// The bytes that the primary has sent and the replica has not read.
    unread: Vec<u8>,
}

impl Replica {
    /// Starts a replica without data.
    pub(super) fn start(run: &mut Run) -> Result<Self, String> {
        let rng = &mut run.rng;
        let mut lines = format!(
            "maxmemory {}kb\nrepl-diskless-load {}\nappendonly {}\nrepl-backlog-size 16kb\n",
            pick(rng, &[100, 200, 400]),
            pick(rng, &["disabled", "swapdb", "on-empty-db"]),
            pick(rng, &["yes", "no"]),
        );
        // After a crash the replica does not know its position, so a FLUSHALL that it has missed would look like a loss.
        lines += "replica-min-keys-percent 0\n";
        if run.storage == Storage::Checkpoints {
            lines += "persistence-backend checkpoint\n";
        }
        let mut replica = Self::with_config(&lines, rng.bits(), run.now);
        replica.searcher = Searcher::during_load(&mut replica.node, run.has_index())?;
        Ok(replica)
    }

    /// Starts a replica without data, and with these lines of configuration.
    pub(super) fn with_config(lines: &str, seed: u64, now: Micros) -> Self {
        let lines = format!("replicaof 127.0.0.1 6379\n{lines}");
        Self {
            node: Node::start(&Disks::tiered(seed), &lines, seed, now),
            searcher: Searcher::default(),
            lines,
            link: None,
            unread: Vec::new(),
        }
    }

    /// Ends the process as [`Node::stop`] does, and starts the next one on a disk without faults.
    pub(super) fn restart(
        mut self,
        primary: &mut Node,
        shutdown: Option<&str>,
        seed: u64,
        has_index: bool,
    ) -> Result<Self, String> {
        let disks = self.node.disks.clone();
        let now = self.node.now;
        disks
            .cold
            .iter()
            .for_each(|cold| cold.set_faults(BlockFaults::default()));
        if let Some((theirs, _)) = self.link.take() {
            primary.close(theirs);
        }
        self.node.stop(shutdown);
        let mut node = Node::launch(&disks, &self.lines, seed, now);
        Ok(Self {
            searcher: Searcher::during_load(&mut node, has_index)?,
            node,
            lines: self.lines,
            link: None,
            unread: Vec::new(),
        })
    }

    /// Whether the replica follows the stream of its primary, and has read all that the primary has sent.
    pub(super) fn has_received_all(&mut self) -> bool {
        let conn = self.node.connect();
        self.node.send(conn, &["INFO replication"]);
        self.node.tick();
        let info = self.node.take_replies(conn).pop();
        self.node.close(conn);
        let is_up =
            info.is_some_and(|it| Info::new(it.text()).get("master_link_status") == Some("up"));
        is_up && self.link.is_some() && self.unread.is_empty()
    }

    /// Closes the connection to a primary that has ended.
    pub(super) fn lose_primary(&mut self) {
        if let Some((_, ours)) = self.link.take() {
            self.unread.clear();
            self.node.close(ours);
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
                self.node.tick();
            }
        }
        primary.deliver(theirs, &mut requests);
    }

    /// Breaks the connection. Bytes that are on their way are lost.
    pub(super) fn disconnect(&mut self, primary: &mut Node) {
        if let Some((theirs, _)) = self.link {
            primary.close(theirs);
        }
        self.lose_primary();
    }
}
