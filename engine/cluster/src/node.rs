//! The facts that this node has about each node of the cluster, including itself.

use crate::flags::NodeFlags;
use crate::links::LinkId;
use crate::members::Admission;
use crate::nodes_conf::NodeAddress;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::SlotSet;
use dovetail_base::{ConnId, Micros};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// Identifies a node within this process. Unlike the node's name, the key stays the same during the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct NodeKey(pub(crate) u32);

/// This node.
pub(crate) const ME: NodeKey = NodeKey(0);

/// The optional facts that a node announces in its heartbeats: names, addresses for clients, and availability zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announced {
    /// The host name.
    pub hostname: String,
    /// A name for people to read.
    pub human_name: String,
    /// The IPv4 address for clients.
    pub client_ipv4: String,
    /// The IPv6 address for clients.
    pub client_ipv6: String,
    /// The port for clients; 0 if that is the port in the node's address.
    pub client_port: u16,
    /// The port for clients that use TLS.
    pub client_tls_port: u16,
    /// The availability zone.
    pub zone: String,
}

/// A node of the cluster, or one that is joining.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// The node ID. During the handshake it is a random placeholder.
    pub(crate) id: NodeId,
    pub(crate) address: NodeAddress,
    pub(crate) flags: NodeFlags,
    /// The primary of a replica. The table may not have that primary.
    pub(crate) primary: Option<NodeId>,
    /// The highest current epoch seen in the node's messages. A message with a lower epoch has arrived out of order.
    pub(crate) current_epoch: u64,
    pub(crate) config_epoch: u64,
    /// The slots that the node owns. Only `NodeTable` changes this set, to keep it in step with its list of owners.
    pub(crate) slots: SlotSet,
    pub(crate) offset: u64,
    pub(crate) shard: Option<NodeId>,
    /// The last config epoch in which the node has named its shard itself, or has taken slots from this node's shard.
    pub(crate) shard_confirmed_in: u64,
    /// Whether the node's last message said that its claim is provisional. Such a claim takes no slots from another shard.
    pub(crate) is_provisional: bool,
    /// The other shard that the node names now, if it is the primary of this replica in a linearizable shard. `shard` stays
    /// the former one, which is that of this replica.
    pub(crate) moved_to: Option<NodeId>,
    pub(crate) announced: Announced,
    /// Whether the node's last heartbeat came from Redis. It is not saved.
    pub(crate) runs_redis: bool,
    pub(crate) known_since: Micros,
    /// When the PING that is still unanswered was sent.
    pub(crate) ping_sent_at: Option<Micros>,
    pub(crate) pong_received_at: Option<Micros>,
    /// When the last message of the node arrived.
    pub(crate) heard_at: Micros,
    pub(crate) failed_at: Micros,
    /// The primaries that cannot reach the node, and when each one said so.
    pub(crate) reports: BTreeMap<NodeKey, Micros>,
    /// The connection that this process has opened to the node.
    pub(crate) link: Option<LinkId>,
    /// When this process last tried to connect to the node.
    pub(crate) link_since: Micros,
    /// The connection that the node has opened to this process.
    pub(crate) inbound: Option<ConnId>,
    /// Whether the first message to the node must be a MEET, because it does not know this node yet.
    pub(crate) needs_meet: bool,
    /// During a handshake: the ID that the node must answer with. A different node, even of another cluster, may be
    /// at its address.
    pub(crate) expected: Option<NodeId>,
    /// During a handshake: whether the server lets the node join.
    pub(crate) admission: Admission,
    /// During a handshake: the address of this node to which the node has sent its MEET.
    pub(crate) met_at: Option<IpAddr>,
    /// When the last answered PING was sent.
    pub(crate) answered_ping: Option<Micros>,
}

impl Node {
    pub(crate) fn new(id: NodeId, address: NodeAddress, flags: NodeFlags, now: Micros) -> Self {
        Self {
            id,
            address,
            flags,
            primary: None,
            current_epoch: 0,
            config_epoch: 0,
            slots: SlotSet::default(),
            offset: 0,
            shard: None,
            shard_confirmed_in: 0,
            is_provisional: false,
            moved_to: None,
            announced: Announced::default(),
            runs_redis: false,
            known_since: now,
            ping_sent_at: None,
            pong_received_at: None,
            heard_at: Micros(0),
            failed_at: Micros(0),
            reports: BTreeMap::new(),
            link: None,
            link_since: Micros(0),
            inbound: None,
            needs_meet: false,
            expected: None,
            admission: Admission::NotRequested,
            met_at: None,
            answered_ping: None,
        }
    }

    /// The node's ID and address, for lines in the server's log.
    pub(crate) fn name_and_address(&self) -> String {
        match self.address.ip {
            Some(ip) => format!("{} ({})", self.id, SocketAddr::new(ip, self.address.port)),
            None => self.id.to_string(),
        }
    }

    pub(crate) fn has(&self, flags: NodeFlags) -> bool {
        self.flags.intersects(flags)
    }

    pub(crate) fn set(&mut self, flags: NodeFlags, is_set: bool) {
        self.flags = self.flags.with(flags, is_set);
    }

    /// Whether the node has finished the handshake, and so belongs to the cluster.
    pub(crate) fn is_member(&self) -> bool {
        !self.has(NodeFlags::HANDSHAKE)
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.has(NodeFlags::PRIMARY)
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.has(NodeFlags::REPLICA)
    }

    /// Whether the node is a primary with slots. Only such nodes vote.
    pub(crate) fn has_slots(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Whether the node has a shard ID, and has not told it yet. Redis 7.0 has none.
    pub(crate) fn owes_shard_id(&self) -> bool {
        self.shard.is_none() && self.has(NodeFlags::LIGHT_PUBLISH)
    }

    /// The connection that this process has opened to the node, and the one that the node has opened.
    pub(crate) fn links(&self) -> impl Iterator<Item = LinkId> + use<> {
        self.link
            .into_iter()
            .chain(self.inbound.map(LinkId::Inbound))
    }

    /// Whether the node has opened a connection to this process, and is neither suspected nor failed.
    pub(crate) fn is_connected(&self) -> bool {
        self.inbound.is_some() && !self.is_down()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has(NodeFlags::FAILED)
    }

    /// Whether the node is suspected (PFAIL) or has failed (FAIL).
    pub(crate) fn is_down(&self) -> bool {
        self.has(NodeFlags::DOWN)
    }

    /// Makes the node a primary, or a replica of `primary`. The node keeps its slots.
    pub(crate) fn set_role(&mut self, primary: Option<NodeId>) {
        if primary.is_none() && self.primary.is_some() {
            // A promoted replica becomes a target for replica migration, because its shard had a replica before.
            self.set(NodeFlags::TAKES_REPLICAS, true);
        }
        self.primary = primary;
        self.set(NodeFlags::PRIMARY, primary.is_none());
        self.set(NodeFlags::REPLICA, primary.is_some());
        if primary.is_some() {
            self.set(NodeFlags::TAKES_REPLICAS, false);
        }
    }
}
