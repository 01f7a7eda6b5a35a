//! Reports about the cluster: CLUSTER NODES, SHARDS, LINKS and INFO.
//!
//! Unlike the view, a report includes the changes of the running iteration. The replies of an iteration are sent after its
//! changes are on disk, so a client cannot see anything that a restart would forget.

use super::{ClusterBus, Refused};
use crate::describe;
use crate::endpoint::ClientSide;
use crate::flags::NodeFlags;
use crate::node::{ME, Node, NodeKey};
use crate::nodes_conf::{LineFormat, NodeAddress, OpenSlot};
use crate::traffic::TYPE_NAMES;
use crate::view::{ClusterView, NodeView};
use dovetail_base::node_id::NodeId;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The numbers that CLUSTER INFO shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterStats {
    /// Whether `cluster_state` is `ok`, so that this node serves clients.
    pub is_ok: bool,
    /// The number of slots that this node owns; on a replica, the number that its primary owns.
    pub own_slots: usize,
    /// Slots with an owner, and those of them whose owner is suspected (PFAIL) or has failed.
    slots_assigned: usize,
    slots_suspected: usize,
    slots_failed: usize,
    /// The number of nodes that have finished the handshake. Cluster tools wait for this number before they use the
    /// ID of a new node.
    pub nodes: usize,
    /// Nodes that are suspected (PFAIL).
    pub nodes_suspected: usize,
    /// Nodes that have failed.
    pub nodes_failed: usize,
    /// Primaries with slots; only these vote in elections.
    pub voters: usize,
    /// Primaries with slots that are suspected (PFAIL), and those that have failed.
    voters_suspected: usize,
    voters_failed: usize,
}

impl ClusterStats {
    /// The number of slots whose owner is neither suspected nor failed.
    #[must_use]
    pub const fn slots_served(&self) -> usize {
        self.slots_assigned - self.slots_suspected - self.slots_failed
    }
}

/// A primary with its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The shard ID, if the nodes of the shard have announced it.
    pub id: Option<NodeId>,
    /// The slots as ranges, each with its first and its last slot.
    pub slots: Vec<(u16, u16)>,
    /// The primary, and then by ID its replicas and the failed primaries that it has replaced.
    pub nodes: Vec<ShardNode>,
}

/// A node of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardNode {
    /// The node.
    pub node: NodeView,
    /// The replication offset that the node has last reported.
    pub offset: u64,
}

/// A connection between this node and another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkStats {
    /// The other node.
    pub node: NodeId,
    /// Whether this node has opened the connection.
    pub is_own: bool,
    /// When the connection was opened, in unix milliseconds.
    pub since_ms: u64,
    /// Bytes that wait to be sent.
    pub unsent: usize,
}

/// The byte counters of CLUSTER INFO. Each entry has the text that goes into the field name, and the message types
/// whose bytes it adds up.
const BYTES_OF: [(&str, &[&str]); 3] = [
    ("", &TYPE_NAMES),
    ("pubsub_", &["publish", "publishshard"]),
    ("module_", &["module"]),
];

impl ClusterBus {
    /// CLUSTER NODES: a line for each node, also for those that are joining.
    #[must_use]
    pub fn describe_nodes(&self, client: ClientSide) -> String {
        let mut text = String::new();
        for (key, node) in self.state.table.iter() {
            self.describe(key, node, client, &mut text);
        }
        text
    }

    /// CLUSTER REPLICAS: a line for each replica of a primary, by ID.
    ///
    /// # Errors
    /// When the node is unknown, or is no primary.
    pub fn describe_replicas(
        &self,
        primary: NodeId,
        client: ClientSide,
    ) -> Result<Vec<String>, Refused> {
        let key = self.require_member(primary)?;
        if !self.state.table.is(key, Node::is_primary) {
            return Err(Refused("The specified node is not a master".to_owned()));
        }

        let mut replicas: Vec<_> = self.state.table.replicas_of(primary).collect();
        replicas.sort_by_key(|(_, node)| node.id);
        let lines = replicas.into_iter().map(|(key, node)| {
            let mut line = String::new();
            self.describe(key, node, client, &mut line);
            line.truncate(line.trim_end().len());
            line
        });
        Ok(lines.collect())
    }

    /// Appends the CLUSTER NODES line of a node, with the address that this client should use.
    fn describe(&self, key: NodeKey, node: &Node, client: ClientSide, out: &mut String) {
        let mut record = describe::record_of(&self.state, &self.ownership, key, node);
        // Do not flag a node in a handshake as a primary: its role is still unknown, and cluster tools count
        // primaries.
        let is_primary = node.is_primary() && node.is_member();
        record.flags = record.flags.with(NodeFlags::PRIMARY, is_primary);
        let view = describe::view_of(&self.state, node);
        record.address = NodeAddress {
            port: view.client_port(client),
            secondary_port: node.address.secondary_port,
            bus_port: node.address.bus_port,
            ..NodeAddress::of_host(&view.client_ip(client))
        };
        record.write(out, LineFormat::ClusterNodes);
    }

    /// The numbers that CLUSTER INFO shows.
    #[must_use]
    pub fn stats(&self) -> ClusterStats {
        let own = self.state.table.my_shard_primary();
        let mut stats = ClusterStats {
            own_slots: own.map_or(0, |node| usize::from(node.slots.len())),
            is_ok: self.state.is_ok,
            slots_assigned: usize::from(self.state.table.assigned()),
            nodes: self.state.table.members().count(),
            voters: self.state.table.voters(),
            ..ClusterStats::default()
        };

        for (_, node) in self.state.table.iter() {
            let slots = node.slots.len();
            let votes = node.has_slots();
            if node.has_failed() {
                stats.nodes_failed += 1;
                stats.slots_failed += usize::from(slots);
                stats.voters_failed += usize::from(votes);
            } else if node.has(NodeFlags::SUSPECTED) {
                stats.nodes_suspected += 1;
                stats.slots_suspected += usize::from(slots);
                stats.voters_suspected += usize::from(votes);
            }
        }

        stats
    }

    /// The names and values of the fields of CLUSTER INFO.
    #[must_use]
    pub fn info_fields(&self) -> Vec<(String, String)> {
        let stats = self.stats();
        let state = if stats.is_ok { "ok" } else { "fail" };
        let mut fields = vec![("cluster_state".to_owned(), state.to_owned())];
        let mut put = |name: &str, value: u64| fields.push((name.to_owned(), value.to_string()));

        for (name, count) in [
            ("cluster_slots_assigned", stats.slots_assigned),
            ("cluster_slots_ok", stats.slots_served()),
            ("cluster_slots_pfail", stats.slots_suspected),
            ("cluster_slots_fail", stats.slots_failed),
            ("cluster_nodes_pfail", stats.nodes_suspected),
            ("cluster_nodes_fail", stats.nodes_failed),
            ("cluster_voting_nodes_pfail", stats.voters_suspected),
            ("cluster_voting_nodes_fail", stats.voters_failed),
            ("cluster_known_nodes", stats.nodes),
            ("cluster_size", stats.voters),
        ] {
            put(name, count as u64);
        }
        put("cluster_current_epoch", self.state.current_epoch);
        put("cluster_my_epoch", self.state.table.shard_epoch(ME));

        let directions = [("sent", &self.state.sent), ("received", &self.received)];
        for (direction, traffic) in directions {
            let mut total = 0;
            for (kind, count) in traffic.by_type().filter(|(_, count)| count.messages > 0) {
                let name = format!("cluster_stats_messages_{kind}_{direction}");
                put(&name, count.messages);
                total += count.messages;
            }
            put(&format!("cluster_stats_messages_{direction}"), total);
        }

        for (part, kinds) in BYTES_OF {
            for (direction, traffic) in directions {
                let counts = traffic.by_type().filter(|(kind, _)| kinds.contains(kind));
                let bytes = counts.map(|(_, count)| count.bytes).sum();
                put(&format!("cluster_stats_{part}bytes_{direction}"), bytes);
            }
        }

        let overfull = "total_cluster_links_buffer_limit_exceeded";
        put(overfull, self.state.overfull_links);
        fields
    }

    /// How many primaries, not counting this node, have reported that the node `id` does not answer.
    #[must_use]
    pub fn count_failure_reports(&self, id: NodeId) -> Option<usize> {
        let valid_for = self.state.settings.report_lifetime();
        let node = self.state.table.member(id)?;
        let reports = node.reports.values();
        let valid = reports.filter(|at| self.state.time().minus(**at) <= valid_for);
        Some(valid.count())
    }

    /// The connections with other nodes.
    #[must_use]
    pub fn links(&self) -> Vec<LinkStats> {
        let mut links = Vec::new();
        for (_, node) in self.state.table.others() {
            for link in node.links().filter(|link| self.state.links.is_open(*link)) {
                let accepted_at = self.state.links.accepted_at(link);
                links.push(LinkStats {
                    node: node.id,
                    is_own: accepted_at.is_none(),
                    since_ms: self.state.unix_ms(accepted_at.unwrap_or(node.link_since)),
                    unsent: self.state.links.unsent(link),
                });
            }
        }
        links
    }

    /// The number of connections with other nodes, including nodes that have not identified themselves yet.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.state.links.len()
    }

    /// The memory of the connections with other nodes, in bytes.
    #[must_use]
    pub fn links_memory(&self) -> usize {
        self.state.links.memory() + self.state.held.memory()
    }

    /// The view of the cluster with all changes so far, even those not yet saved in `nodes.conf`.
    #[must_use]
    pub fn newest_view(&self) -> Rc<ClusterView> {
        if self.state.is_changed {
            Rc::new(describe::make_view(&self.state, &self.ownership))
        } else {
            Rc::clone(self.saves.latest_view())
        }
    }

    /// The slots that are being moved, as CLUSTER NODES lists them for this node.
    #[must_use]
    pub fn open_slots(&self) -> Vec<OpenSlot> {
        self.ownership.list_open()
    }

    /// The node ID of this node.
    #[must_use]
    pub fn my_id(&self) -> NodeId {
        self.state.table.me().id
    }

    /// The ID of this node's shard; its node ID if no shard ID is known.
    #[must_use]
    pub fn my_shard(&self) -> NodeId {
        self.state.table.my_shard().unwrap_or(self.my_id())
    }

    /// The replication offset that a node has last reported.
    #[must_use]
    pub fn offset_of(&self, id: NodeId) -> Option<u64> {
        Some(self.state.table.member(id)?.offset)
    }

    /// Whether the node `id` has reported a replication offset above 0. A new replica reports 0 until it is
    /// synchronized.
    #[must_use]
    pub fn has_data(&self, id: NodeId) -> bool {
        self.offset_of(id).is_some_and(|offset| offset > 0)
    }

    /// The primary that has taken over the shard of `node`, if that is a failed primary without slots. A node that answers
    /// stays apart until it is a replica, because clients could send their writes to either primary.
    fn successor_of(&self, node: &Node) -> Option<NodeKey> {
        if !node.has_failed() || node.has_slots() {
            return None;
        }
        let shard = node.shard?;
        let mut members = self.state.table.members();
        let successor = members.find(|(_, other)| other.has_slots() && other.shard == Some(shard));
        successor.map(|(key, _)| key)
    }

    /// All shards.
    #[must_use]
    pub fn shards(&self) -> Vec<Shard> {
        let table = &self.state.table;
        let mut members: Vec<_> = table.members().collect();
        // The first node of a shard gives it its ID and its slots.
        members.sort_by_key(|(_, node)| (!node.has_slots(), node.is_replica()));

        let mut shards: BTreeMap<NodeKey, Shard> = BTreeMap::new();
        for (key, node) in members {
            // A replica whose primary is unknown here is listed as a shard of its own.
            let primary = table.shard_primary(key).unwrap_or(key);
            let successor = table.get(primary).and_then(|node| self.successor_of(node));
            let shard = shards
                .entry(successor.unwrap_or(primary))
                .or_insert_with(|| Shard {
                    id: node.shard,
                    slots: node.slots.ranges(),
                    nodes: Vec::new(),
                });
            shard.nodes.push(ShardNode {
                node: describe::view_of(&self.state, node),
                offset: node.offset,
            });
        }

        // The table is in the order in which this node has met the others, but all nodes should give the same reply.
        let mut shards: Vec<Shard> = shards.into_values().collect();
        for shard in &mut shards {
            shard.nodes[1..].sort_by_key(|replica| replica.node.id);
        }
        shards.sort_by_key(|shard| shard.nodes[0].node.id);
        shards
    }
}
