//! Manages which nodes belong to the cluster: handshakes, node IDs, addresses and removals.
//!
//! Shape: a node whose ID is unknown is in a handshake, under a random ID. Its first answer has the real ID.
//! If the server requires admission, the handshake goes on until the server has admitted the node with that ID.

use crate::availability;
use crate::describe::view_of;
use crate::flags::NodeFlags;
use crate::links::LinkId;
use crate::message::{GossipEntry, Header, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use crate::nodes_conf::NodeAddress;
use crate::state::NodeState;
use crate::view::NodeView;
use dovetail_base::Micros;
use dovetail_base::node_id::NodeId;
use dovetail_seam::log_event;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// How many handshakes can run at the same time. Further nodes are skipped until gossip mentions them again.
const HANDSHAKES_MAX: usize = 2_000;

/// Whether the server lets a node join that is in a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    NotRequested,
    Requested,
    /// The server has refused at least once, and the log says why.
    Refused,
    /// The node may join if it has this ID.
    Granted(NodeId),
}

/// A node that has answered the handshake, and waits to be admitted.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The random ID of the handshake.
    pub handshake: NodeId,
    /// The ID with which the node has answered, and its address.
    pub node: NodeView,
}

/// Remembers nodes that gossip may mention but that are not members: removed nodes and unreachable ones.
#[derive(Debug, Default)]
pub(crate) struct Members {
    /// Nodes that were removed, and until when they are banned.
    forgotten: BTreeMap<NodeId, Micros>,
    /// Nodes that gossip has named but that have not answered, and when this node stopped trying.
    unreached: BTreeMap<NodeId, Micros>,
    /// The candidates that the server has not taken yet.
    candidates: Vec<Candidate>,
}

impl Members {
    /// Begins a handshake with the node at an address. If no node ID is `expected`, an operator is adding the node,
    /// and the first message is a MEET.
    fn start_handshake(
        state: &mut NodeState,
        address: NodeAddress,
        expected: Option<NodeId>,
        met_at: Option<IpAddr>,
    ) {
        let greeted = || state.table.others().filter(|(_, node)| !node.is_member());
        let is_new = greeted().all(|(_, node)| !node.address.has_same_bus(&address));
        if is_new && greeted().count() < HANDSHAKES_MAX {
            let id = NodeId::random(&mut state.rng);
            let flags = NodeFlags::HANDSHAKE | NodeFlags::PRIMARY;
            let mut node = Node::new(id, address, flags, state.time());
            node.needs_meet = expected.is_none();
            node.expected = expected;
            node.met_at = met_at;
            state.table.insert(node);
        }
    }

    /// Begins a handshake that an operator has asked for, here or on the node `sender`. That node has reached this one at `met_at`.
    pub(crate) fn meet(
        state: &mut NodeState,
        address: NodeAddress,
        sender: Option<NodeId>,
        met_at: Option<IpAddr>,
    ) {
        // The operator may have reset the refused node, which then needs a MEET or has another ID.
        let is_refused = |(_, node): &(NodeKey, &Node)| {
            node.admission == Admission::Refused && node.address.has_same_bus(&address)
        };
        let refused = state.table.others().find(is_refused);
        if let Some((key, _)) = refused {
            state.remove_node(key);
        }
        Self::start_handshake(state, address, sender, met_at);
    }

    pub(crate) fn take_candidates(&mut self) -> Vec<Candidate> {
        std::mem::take(&mut self.candidates)
    }

    /// Removes a node whose handshake has timed out.
    pub(crate) fn give_up_handshake(&mut self, state: &mut NodeState, key: NodeKey) {
        if let Some(id) = state.table.get(key).and_then(|node| node.expected) {
            self.unreached.insert(id, state.time());
        }

        let what = match state.table.get(key).map(|node| node.admission) {
            Some(Admission::Refused) => return state.remove_node(key),
            Some(Admission::Requested) => {
                "has not proved that it knows the password, and has not joined. Check that its port for clients can be \
                 reached from here, and repeat CLUSTER MEET"
            }
            _ => {
                "has not answered the handshake, and has not joined. Check that its bus port can be reached from here"
            }
        };
        state.log_node(log_event::CLUSTER_MEMBERS, key, what);
        state.remove_node(key);
    }

    /// Handles a MEET, which an operator has caused: lifts a ban on the sender, and begins a handshake with it.
    pub(crate) fn on_meet(&mut self, state: &mut NodeState, link: LinkId, header: &Header<'_>) {
        self.forgotten.remove(&header.sender);
        let address = address_of(state, link, header);
        let (_, met_at) = state.links.addresses(link);
        Self::meet(state, address, Some(header.sender), met_at);
    }

    /// Handles a heartbeat on a connection that this node has opened: finishes the handshake, or checks that the
    /// expected node has answered.
    pub(crate) fn on_answer(
        &mut self,
        state: &mut NodeState,
        link: LinkId,
        header: &Header<'_>,
        kind: Heartbeat,
    ) {
        let now = state.time();
        let Some(key) = state.links.node_of(link) else {
            return;
        };
        let Some(node) = state.table.get_mut(key) else {
            return;
        };

        if !node.is_member() {
            self.finish_handshake(state, key, header);
            return;
        }

        if node.id != header.sender {
            node.set(NodeFlags::NO_ADDRESS, true);
            node.address.ip = None;
            node.address.name = None;
            state.note_change();
            let other = header.sender;
            let line = format!("has changed its address: node {other} now answers at the old one");
            state.log_node(log_event::CLUSTER_ADDRESS, key, &line);
            state.close_link(link);
            return;
        }

        if kind == Heartbeat::Pong {
            node.answered_ping = node.ping_sent_at.take().or(node.answered_ping);
            node.pong_received_at = Some(now);
            node.needs_meet = false;
            availability::on_reachable(state, key);
        }
    }

    /// Ends the handshake with a node that has answered with its ID. The node becomes a member, unless the ID is
    /// unexpected or known already.
    fn finish_handshake(&mut self, state: &mut NodeState, key: NodeKey, header: &Header<'_>) {
        let now = state.time();
        // A handshake that gossip has begun expects the ID that the gossip has named.
        let expected = state.table.get(key).and_then(|node| node.expected);
        if expected.is_some_and(|expected| expected != header.sender) {
            state.remove_node(key);
            return;
        }

        // A known node has answered at a new address.
        if let Some(member) = state.table.find_member(header.sender) {
            let address = state.table.get(key).map(|node| node.address);
            state.remove_node(key);
            if let Some(address) = address {
                move_node(state, member, address);
            }
            return;
        }

        let is_admitted = |node: &Node| node.admission == Admission::Granted(header.sender);
        if state.requires_admission && !state.table.is(key, is_admitted) {
            return self.request_admission(state, key, header);
        }

        let met_at = state.table.get(key).and_then(|node| node.met_at);
        learn_own_ip(state, met_at);
        state.table.rename(key, header.sender);
        if let Some(node) = state.table.get_mut(key) {
            node.admission = Admission::NotRequested;
            node.set(NodeFlags::HANDSHAKE, false);
            node.needs_meet = false;
            node.ping_sent_at = None;
            node.pong_received_at = Some(now);
            node.address.port = header.address.port;
            node.address.secondary_port = header.address.secondary_port;
        }

        state.note_change();
        state.log_node(log_event::CLUSTER_MEMBERS, key, "has joined the cluster");
    }

    /// Asks the server to admit a node that has answered. Each later PING repeats the request.
    fn request_admission(&mut self, state: &mut NodeState, key: NodeKey, header: &Header<'_>) {
        let now = state.time();
        let Some(node) = state.table.get_mut(key) else {
            return;
        };
        if node.ping_sent_at.take().is_none() {
            return;
        }
        node.pong_received_at = Some(now);
        node.needs_meet = false;

        // A proof holds only for the address that the node announces, and the operator may have named another one.
        let announced = NodeAddress {
            ip: header.address.ip.or(node.address.ip),
            ..header.address
        };
        let has_moved = !announced.has_same_bus(&node.address);
        node.address = announced;
        if has_moved && let Some(link) = node.link {
            node.admission = Admission::NotRequested;
            return state.close_link(link);
        }

        if node.admission != Admission::Refused {
            node.admission = Admission::Requested;
        }
        self.candidates
            .extend(state.table.get(key).map(|node| Candidate {
                handshake: node.id,
                node: NodeView {
                    id: header.sender,
                    ..view_of(state, node)
                },
            }));
    }

    /// Handles the address in a gossip entry. For an unknown node (`key` is `None`), begins a handshake. For a known
    /// node that is unreachable, updates its address.
    pub(crate) fn on_told_address(
        &self,
        state: &mut NodeState,
        key: Option<NodeKey>,
        entry: &GossipEntry,
    ) {
        let address = entry.address;
        let unreachable = NodeFlags::NO_ADDRESS | NodeFlags::DOWN;
        if entry.flags.intersects(NodeFlags::NO_ADDRESS) || !address.is_known() {
            return;
        }

        match key {
            None if !self.forgotten.contains_key(&entry.node) => {
                Self::start_handshake(state, address, Some(entry.node), None);
            }
            Some(key) if !entry.flags.intersects(unreachable) => {
                let is_lost =
                    |node: &Node| node.has(unreachable) && !node.address.has_same_bus(&address);
                if state.table.is(key, is_lost) {
                    move_node(state, key, address);
                }
            }
            _ => {}
        }
    }

    /// Removes and bans a node, because another node reports that an operator has removed it. Returns whether it was
    /// removed here.
    pub(crate) fn on_removal(&mut self, state: &mut NodeState, id: NodeId, secs: u64) -> bool {
        let me = state.table.me();
        let is_removable =
            id != me.id && Some(id) != me.primary && state.table.find_member(id).is_some();
        if is_removable {
            self.ban(state, id, Micros::from_secs(secs));
        }
        is_removable
    }

    /// Keeps the node `id` out of the cluster for `span`, and removes it if it is a member.
    pub(crate) fn ban(&mut self, state: &mut NodeState, id: NodeId, span: Micros) {
        self.forgotten.insert(id, state.time().plus(span));
        if let Some(key) = state.table.find_member(id) {
            let line = "was removed from the cluster";
            state.log_node(log_event::CLUSTER_MEMBERS, key, line);
            state.remove_node(key);
        }
    }

    /// Whether this node has heard of the non-member `id`. CLUSTER FORGET then succeeds, because tools send it to
    /// each node and stop at an error. Gossip may have removed the node already, or it failed before this node
    /// joined.
    pub(crate) fn has_heard_of(&self, state: &NodeState, id: NodeId) -> bool {
        let mut others = state.table.others();
        self.forgotten.contains_key(&id)
            || self.unreached.contains_key(&id)
            || others.any(|(_, node)| node.expected == Some(id))
    }

    /// Drops the expired entries of `forgotten` and `unreached`.
    pub(crate) fn expire_notes(&mut self, state: &NodeState) {
        let now = state.time();
        self.forgotten.retain(|_, until| *until > now);
        let span = state.settings.forgotten_for;
        self.unreached.retain(|_, at| now.minus(*at) < span);
    }
}

/// Learns this node's IP address: `own` is the one to which another node has connected.
pub(crate) fn learn_own_ip(state: &mut NodeState, own: Option<IpAddr>) {
    let me = state.table.me_mut();
    if own.is_some() && state.settings.announced_ip.is_none() && me.address.ip != own {
        me.address.ip = own;
        state.note_change();
        let line = "has learned its IP address from another node";
        state.log_node(log_event::CLUSTER_ADDRESS, ME, line);
    }
}

/// Updates a member's address from a heartbeat on a connection that the member has opened.
pub(crate) fn on_address(
    state: &mut NodeState,
    link: LinkId,
    sender: NodeKey,
    header: &Header<'_>,
) {
    move_node(state, sender, address_of(state, link, header));
}

/// The address of a node that has sent this header on an accepted connection.
fn address_of(state: &NodeState, link: LinkId, header: &Header<'_>) -> NodeAddress {
    NodeAddress {
        ip: header.address.ip.or(state.links.addresses(link).0),
        ..header.address
    }
}

/// Sets the address of a node, and reconnects if the address has changed.
fn move_node(state: &mut NodeState, key: NodeKey, mut address: NodeAddress) {
    let Some(node) = state.table.get_mut(key) else {
        return;
    };
    if address.name.is_some() {
        // The name is resolved for each new connection. Where a message came from says less, because of NAT.
        address.ip = node.address.ip.or(address.ip);
    }

    if !address.is_known() || node.address == address {
        return;
    }

    node.address = address;
    node.set(NodeFlags::NO_ADDRESS, false);
    let link = node.link;
    state.note_change();
    state.log_node(log_event::CLUSTER_ADDRESS, key, "has this address now");
    if let Some(link) = link {
        state.close_link(link);
    }
}
