//! How nodes find each other: greetings, names and addresses.
//!
//! Shape: a node whose name is unknown is in a handshake, under a random name. Its first answer tells the name.

use crate::bus::ClusterBus;
use crate::flags::NodeFlags;
use crate::host::BusEvent;
use crate::links::LinkId;
use crate::message::{GossipEntry, Header, Heartbeat};
use crate::node::{Node, NodeKey};
use crate::node_id::NodeId;
use crate::nodes_conf::NodeAddress;
use dovetail_base::Micros;

/// How many nodes can be in a handshake at the same time. Gossip names the others again.
const HANDSHAKES_MAX: usize = 2_000;

impl ClusterBus {
    /// Begins to greet a node. Without an `expected` name, an operator wants it in the cluster, whoever it is: the
    /// greeting is a MEET.
    pub(crate) fn start_handshake(&mut self, address: NodeAddress, expected: Option<NodeId>) {
        let greeted = self.table.others().filter(|(_, node)| !node.is_member());
        let endpoint = |address: &NodeAddress| (address.ip, address.bus_port);
        let mut count = 0;
        for (_, node) in greeted {
            count += 1;
            if endpoint(&node.address) == endpoint(&address) {
                return;
            }
        }
        if count < HANDSHAKES_MAX {
            let id = NodeId::random(&mut self.rng);
            let mut node = Node::new(id, address, NodeFlags::HANDSHAKE, self.time());
            node.set(NodeFlags::PRIMARY, true);
            node.needs_meet = expected.is_none();
            node.expected = expected;
            self.table.insert(node);
        }
    }

    /// The address of a node that has sent this header on an accepted connection.
    fn address_of(&self, link: LinkId, header: &Header<'_>) -> NodeAddress {
        NodeAddress {
            ip: header.ip.or(self.links.addresses(link).0),
            port: header.port,
            secondary_port: header.secondary_port,
            bus_port: header.bus_port,
        }
    }

    /// An operator has told the sender to join this cluster.
    pub(crate) fn on_meet(&mut self, link: LinkId, header: &Header<'_>) {
        self.forgotten.remove(&header.sender);
        let address = self.address_of(link, header);
        self.start_handshake(address, Some(header.sender));
    }

    /// A message has arrived on a connection that this node has opened.
    pub(crate) fn on_answer(&mut self, link: LinkId, header: &Header<'_>, kind: Heartbeat) {
        let now = self.time();
        let Some(key) = self.links.node_of(link) else {
            return;
        };
        let Some(node) = self.table.get_mut(key) else {
            return;
        };
        if !node.is_member() {
            return self.finish_handshake(key, header);
        }
        if node.id != header.sender {
            node.set(NodeFlags::NO_ADDRESS, true);
            node.address.ip = None;
            (self.is_unsaved, self.is_changed) = (true, true);
            let line = format!(
                "has another address now: node {} answers at the former one",
                header.sender
            );
            self.log_node(BusEvent::Address, key, &line);
            return self.close_link(link);
        }
        if kind == Heartbeat::Pong {
            node.answered_ping = node.ping_sent_at.take().or(node.answered_ping);
            node.pong_received_at = Some(now);
            node.needs_meet = false;
            self.on_reachable(key);
        }
    }

    /// A node has told its name.
    fn finish_handshake(&mut self, key: NodeKey, header: &Header<'_>) {
        let now = self.time();
        let expected = self.table.get(key).and_then(|node| node.expected);
        if expected.is_some_and(|expected| expected != header.sender) {
            return self.remove_node(key);
        }
        if let Some(known) = self.table.find_member(header.sender) {
            let address = self.table.get(key).map(|node| node.address);
            self.remove_node(key);
            if let Some(address) = address {
                self.move_node(known, address);
            }
            return;
        }
        self.table.rename(key, header.sender);
        if let Some(node) = self.table.get_mut(key) {
            node.set(NodeFlags::HANDSHAKE, false);
            node.needs_meet = false;
            node.ping_sent_at = None;
            node.pong_received_at = Some(now);
            node.address.port = header.port;
            node.address.secondary_port = header.secondary_port;
        }
        (self.is_unsaved, self.is_changed) = (true, true);
        self.log_node(BusEvent::Members, key, "has joined the cluster");
    }

    /// A member has sent a heartbeat on its own connection, which shows its address.
    pub(crate) fn on_address(&mut self, link: LinkId, sender: NodeKey, header: &Header<'_>) {
        let address = self.address_of(link, header);
        self.move_node(sender, address);
    }

    /// Takes over the address of a node, and connects to it anew if it differs.
    fn move_node(&mut self, key: NodeKey, address: NodeAddress) {
        let Some(node) = self.table.get_mut(key) else {
            return;
        };
        if address.ip.is_none() || node.address == address {
            return;
        }
        node.address = address;
        node.set(NodeFlags::NO_ADDRESS, false);
        (self.is_unsaved, self.is_changed) = (true, true);
        let link = node.link;
        self.log_node(BusEvent::Address, key, "has this address now");
        if let Some(ticket) = link {
            self.close_link(LinkId::Outbound(ticket));
        }
    }

    /// A member has told of a node. This one may not know it, and then there is no `key`, or may not reach it.
    pub(crate) fn on_told_address(&mut self, key: Option<NodeKey>, entry: &GossipEntry) {
        let address = NodeAddress {
            ip: entry.ip,
            port: entry.port,
            secondary_port: entry.secondary_port,
            bus_port: entry.bus_port,
        };
        let unreachable = NodeFlags::NO_ADDRESS
            .union(NodeFlags::FAILED)
            .union(NodeFlags::SUSPECTED);
        if entry.flags.intersects(NodeFlags::NO_ADDRESS) || entry.ip.is_none() {
            return;
        }
        match key {
            None if !self.forgotten.contains_key(&entry.node) => {
                self.start_handshake(address, Some(entry.node));
            }
            Some(key) if !entry.flags.intersects(unreachable) => {
                let node = self.table.get(key);
                let is_lost = node.is_some_and(|node| {
                    let former = (node.address.ip, node.address.bus_port);
                    node.has(unreachable) && former != (address.ip, address.bus_port)
                });
                if is_lost {
                    self.move_node(key, address);
                }
            }
            _ => {}
        }
    }

    /// An operator has removed a node from the cluster.
    pub(crate) fn on_removal(&mut self, id: NodeId, secs: u64) {
        let me = self.table.me();
        if id == me.id || Some(id) == me.primary {
            return;
        }
        let Some(key) = self.table.find_member(id) else {
            return;
        };
        let until = self.time().plus(Micros::from_secs(secs));
        self.forgotten.insert(id, until);
        self.log_node(BusEvent::Members, key, "was removed from the cluster");
        self.remove_node(key);
    }
}
