//! What this node knows about another one, and about itself.

use crate::flags::NodeFlags;
use crate::node_id::NodeId;
use crate::nodes_conf::NodeAddress;
use crate::slots::SlotSet;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::machine::ConnectTicket;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Names a node in this process. Unlike its name, it stays the same while the node joins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct NodeKey(pub(crate) u32);

/// This node.
pub(crate) const ME: NodeKey = NodeKey(0);

/// How a node wants to be named to clients, and further facts that only extensions tell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announced {
    /// Its host name.
    pub hostname: String,
    /// Its name for people.
    pub human_name: String,
    /// Its IPv4 address for clients.
    pub client_ipv4: String,
    /// Its IPv6 address for clients.
    pub client_ipv6: String,
    /// Its port for clients; 0 if it is that of its address.
    pub client_port: u16,
    /// Its port for clients that use TLS.
    pub client_tls_port: u16,
    /// Its availability zone.
    pub zone: String,
}

/// A node of the cluster, or one that is joining.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// Random until the node has told its name: see `HANDSHAKE`.
    pub(crate) id: NodeId,
    pub(crate) address: NodeAddress,
    pub(crate) flags: NodeFlags,
    /// The primary that it copies. It may be unknown here.
    pub(crate) primary: Option<NodeId>,
    /// The newest epoch that the node has shown to know. Messages with an older one are late.
    pub(crate) current_epoch: u64,
    pub(crate) config_epoch: u64,
    /// The table of nodes changes them, together with the owners of the slots.
    pub(crate) slots: SlotSet,
    pub(crate) offset: u64,
    pub(crate) shard: Option<NodeId>,
    pub(crate) announced: Announced,
    pub(crate) known_since: Micros,
    /// When the PING was sent that has no answer yet.
    pub(crate) ping_sent_at: Option<Micros>,
    pub(crate) pong_received_at: Option<Micros>,
    /// When the last message of it has arrived.
    pub(crate) heard_at: Micros,
    pub(crate) failed_at: Micros,
    /// The primaries that cannot reach it, and when they have said so.
    pub(crate) reports: BTreeMap<NodeKey, Micros>,
    /// The connection that this node has opened to it.
    pub(crate) link: Option<ConnectTicket>,
    /// When this node has last tried to connect.
    pub(crate) link_since: Micros,
    /// The connection that it has opened to this node.
    pub(crate) inbound: Option<ConnId>,
    /// The first message is a MEET: the other node does not know this one.
    pub(crate) needs_meet: bool,
    /// In a handshake: the name that it must tell. Somebody else may answer at its address, even another cluster.
    pub(crate) expected: Option<NodeId>,
    /// It has said that it understands extensions.
    pub(crate) takes_extensions: bool,
    /// When the last PING was sent that it has answered.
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
            announced: Announced::default(),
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
            takes_extensions: false,
            answered_ping: None,
        }
    }

    /// What the log calls it: an operator looks for the address.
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

    /// Whether it has told its name, so that it belongs to the cluster.
    pub(crate) fn is_member(&self) -> bool {
        !self.has(NodeFlags::HANDSHAKE)
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.has(NodeFlags::PRIMARY)
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.has(NodeFlags::REPLICA)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has(NodeFlags::FAILED)
    }

    /// Whether this node cannot reach it, or the cluster agrees that it has failed.
    pub(crate) fn is_down(&self) -> bool {
        self.has(NodeFlags::FAILED.union(NodeFlags::SUSPECTED))
    }

    /// Makes it a primary, or a replica of `primary`. Its slots stay.
    pub(crate) fn set_role(&mut self, primary: Option<NodeId>) {
        if primary.is_none() && self.primary.is_some() {
            // It replaces a primary that had a replica, so it must get one, too.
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
