//! The servers of one shard, and how much they may lose before the promise ends.

use super::recorder::Recorder;
use dovetail_base::hash_slot::{SLOTS, slot_of};
use dovetail_tests::Info;
use dovetail_tests::Value;
use dovetail_tests::sim::SimDisk;
use dovetail_tests::sim::cluster::{Cluster, NodeId};

/// A server with its disk.
#[derive(Clone, Debug)]
pub(super) struct Server {
    pub(super) node: NodeId,
    pub(super) disk: SimDisk,
}

impl Server {
    pub(super) fn all(nodes: &[NodeId], disks: &[SimDisk]) -> Vec<Self> {
        let pairs = nodes.iter().copied().zip(disks.iter().cloned());
        pairs.map(|(node, disk)| Self { node, disk }).collect()
    }
}

/// A primary and its replicas.
#[derive(Debug)]
pub(super) struct Shard {
    pub(super) servers: Vec<Server>,
    /// The highest `replication-copies` that a server may have. The shard never has fewer servers.
    pub(super) copies: usize,
    /// No server has lost data, joined or left since the shard was last seen whole. So one may, at any moment: the rest of
    /// each majority still has the data.
    can_lose_one: bool,
}

impl Shard {
    pub(super) fn new(servers: Vec<Server>, copies: usize) -> Self {
        Self {
            servers,
            copies,
            can_lose_one: false,
        }
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.servers.iter().map(|server| server.node).collect()
    }

    pub(super) fn disk(&self, node: NodeId) -> &SimDisk {
        let server = self.servers.iter().find(|server| server.node == node);
        &server.expect("it is in the shard").disk
    }

    /// All servers but one.
    pub(super) fn others(&self, node: NodeId) -> Vec<NodeId> {
        let mut others = self.nodes();
        others.retain(|other| *other != node);
        others
    }

    /// The server that has acknowledged the last write.
    pub(super) fn last_primary(&self, cluster: &Cluster, recorder: &Recorder) -> NodeId {
        let nodes = self.nodes().into_iter().rev();
        let last = nodes.max_by_key(|node| recorder.last_write(cluster.address(*node)));
        last.expect("a shard has servers")
    }

    /// Whether one server may now lose its data, join or leave. After that, the shard must become whole again.
    pub(super) fn take_loss(&mut self) -> bool {
        std::mem::take(&mut self.can_lose_one)
    }

    /// Looks whether the shard is whole, unless that is known. No server may be frozen.
    pub(super) fn look(&mut self, cluster: &mut Cluster) -> bool {
        self.can_lose_one = self.can_lose_one || self.is_whole(cluster);
        self.can_lose_one
    }

    /// Whether the shard is whole, and acknowledges a write.
    pub(super) fn serves(&mut self, cluster: &mut Cluster) -> bool {
        self.can_lose_one = self.is_whole(cluster);
        self.can_lose_one
            && self
                .nodes()
                .into_iter()
                .any(|node| takes_write(cluster, node))
    }

    /// Whether all servers have a vote and follow one primary, and the members are among them.
    fn is_whole(&self, cluster: &mut Cluster) -> bool {
        let infos: Option<Vec<Info>> = self.infos(cluster).into_iter().collect();
        let Some(infos) = infos else {
            return false;
        };
        let is_primary = |info: &&Info| info.get("role") == Some("master");
        let [primary] = infos.iter().filter(is_primary).collect::<Vec<_>>()[..] else {
            return false;
        };
        let agrees = |info: &Info, name| info.get(name) == primary.get(name);
        let follows = |info: &Info| {
            info.get("master_link_status") == Some("up") && agrees(info, "master_replid")
        };
        let runs = |id: &str| infos.iter().any(|info| info.get("quorum_id") == Some(id));
        let has_vote = |info: &Info| {
            // A shard in another mode has no votes.
            let Some(members) = info.get("quorum_members") else {
                return info.get("quorum_id").is_none();
            };
            info.get("quorum_complete") == Some("1")
// With an AOF that is still being rewritten, a server would lose its vote again in a crash.
&& agrees(info, "quorum_durable")
&& agrees(info, "quorum_members")
&& members.split(',').all(runs)
        };
        infos
            .iter()
            .all(|info| (info == primary || follows(info)) && has_vote(info))
    }

    /// What each server says in INFO about replication.
    pub(super) fn infos(&self, cluster: &mut Cluster) -> Vec<Option<Info>> {
        let info = |server: &Server| {
            let is_alive = cluster.is_alive(server.node);
            is_alive.then(|| cluster.info(server.node, "replication"))?
        };
        self.servers.iter().map(info).collect()
    }
}

/// Whether a server acknowledges a write.
pub(super) fn takes_write(cluster: &mut Cluster, node: NodeId) -> bool {
    // In a cluster, one of these keys is in the slots of its shard, also after slots have moved.
    let writes: Vec<_> = (0..16)
        .map(|part| ["SET".to_owned(), key_in(part), "1".to_owned()])
        .collect();
    let replies = cluster.ask_all(node, &writes);
    replies.is_some_and(|replies| replies.contains(&Value::ok()))
}

/// A key in this sixteenth of the hash slots.
fn key_in(part: u16) -> String {
    let mut keys = (0..u16::MAX).map(|number| format!("p{number}"));
    let key = keys.find(|key| slot_of(key.as_bytes()) / (SLOTS / 16) == part);
    key.expect("keys are spread over all slots")
}
