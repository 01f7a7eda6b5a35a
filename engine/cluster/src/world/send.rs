//! Writes the messages of this node: their header, the gossip about other nodes, and the extensions.

use super::World;
use crate::flags::{MessageFlags, NodeFlags};
use crate::held::MessageKind;
use crate::links::LinkId;
use crate::message::{self, Body, Extension, Extensions, Gossip, GossipEntry, Header, Heartbeat};
use crate::node::{Announced, ME, Node, NodeKey};
use crate::node_id::NodeId;
use dovetail_base::Micros;

/// The minimum number of gossip entries in a heartbeat.
const GOSSIP_MIN: usize = 3;
/// In a large cluster, a heartbeat has one gossip entry for every this many nodes; Redis uses 10. Fewer entries are
/// enough: suspected nodes are always included, and the other entries only save PINGs.
const NODES_PER_GOSSIP: usize = 30;

impl World {
    /// The header of the messages of this node.
    fn header(&self) -> Header<'_> {
        const SHOWN: NodeFlags =
            NodeFlags(NodeFlags::PRIMARY.0 | NodeFlags::REPLICA.0 | NodeFlags::NO_FAILOVER.0);
        const ALWAYS: NodeFlags =
            NodeFlags(NodeFlags::MYSELF.0 | NodeFlags::EXTENSIONS.0 | NodeFlags::LIGHT_PUBLISH.0);
        let me = self.table.me();
        let primary = self.table.my_shard_primary();
        let has_failed = me.is_replica() && primary.is_some_and(Node::has_failed);
        let primary = primary.unwrap_or(me);
        // Report the pause only when writes have really stopped: the replica then takes this offset as final.
        let has_paused = self.must_pause_writes && self.replication.has_paused_writes;
        Header {
            port: me.address.port,
            secondary_port: me.address.secondary_port,
            bus_port: me.address.bus_port,
            current_epoch: self.current_epoch,
            config_epoch: primary.config_epoch,
            offset: me.offset,
            sender: me.id,
            slots: primary.slots.bits(),
            primary: me.primary,
            ip: self.settings.announced_ip,
            flags: NodeFlags(me.flags.0 & SHOWN.0)
                .union(ALWAYS)
                .with(NodeFlags::PRIMARY_FAILED, has_failed),
            is_cluster_ok: self.is_ok,
            message_flags: MessageFlags::default().with(MessageFlags::WRITES_PAUSED, has_paused),
        }
    }

    /// Sends a message on a connection, as soon as `nodes.conf` contains the state that the message announces.
    pub(crate) fn send_on(&mut self, link: LinkId, body: &Body<'_>, flags: MessageFlags) {
        let mut bytes = Vec::new();
        let mut header = self.header();
        header.message_flags = header.message_flags.with(flags, true);
        message::write(&mut bytes, &header, body);
        let kind = match body {
            Body::Vote | Body::VoteRequest => MessageKind::Vote,
            _ => MessageKind::AboutThisNode,
        };
        self.hold(link, bytes, kind);
    }

    /// Sends a message to a node on the connection that this node has opened.
    pub(crate) fn send_to(&mut self, key: NodeKey, body: &Body<'_>, flags: MessageFlags) {
        if let Some(ticket) = self.table.get(key).and_then(|node| node.link) {
            self.send_on(LinkId::Outbound(ticket), body, flags);
        }
    }

    /// Sends a message to all members.
    pub(crate) fn broadcast(&mut self, body: &Body<'_>, flags: MessageFlags) {
        for key in self.table.keys() {
            if self.table.get(key).is_some_and(Node::is_member) {
                self.send_to(key, body, flags);
            }
        }
    }

    /// Tells all members at once the present role and slots of this node.
    pub(crate) fn announce(&mut self) {
        for key in self.table.keys() {
            if self.table.get(key).is_some_and(Node::is_member) {
                self.send_heartbeat_to(key, Heartbeat::Pong);
            }
        }
    }

    /// Tells all members that the node `id` was removed, and is banned for `span`.
    pub(crate) fn announce_removal(&mut self, id: NodeId, span: Micros) {
        self.news_of_removal = Some((id, span));
        self.announce();
        self.news_of_removal = None;
    }

    /// Sends a Pub/Sub message to all members, or for SPUBLISH to the members of this shard.
    pub(crate) fn send_published(&mut self, published: &message::Published<'_>) {
        let shard = self.table.shard_primary(ME);
        let mut light = Vec::new();
        message::write_light_publish(&mut light, published);
        for key in self.table.keys() {
            let is_wanted = !published.is_sharded || self.table.shard_primary(key) == shard;
            let node = self
                .table
                .get(key)
                .filter(|node| is_wanted && node.is_member());
            let Some(node) = node else { continue };
            let takes_light = node.has(NodeFlags::LIGHT_PUBLISH);
            match node.link.map(LinkId::Outbound) {
                Some(link) if takes_light => self.send_in_order(link, &light),
                Some(link) => {
                    self.send_on(link, &Body::Publish(*published), MessageFlags::default());
                }
                None => {}
            }
        }
    }

    /// Sends a heartbeat to a node on the connection that this node has opened.
    pub(crate) fn send_heartbeat_to(&mut self, key: NodeKey, kind: Heartbeat) {
        if let Some(ticket) = self.table.get(key).and_then(|node| node.link) {
            self.send_heartbeat(LinkId::Outbound(ticket), kind);
        }
    }

    /// Sends a PING, PONG or MEET with gossip about other nodes.
    pub(crate) fn send_heartbeat(&mut self, link: LinkId, kind: Heartbeat) {
        let (now, receiver) = (self.time(), self.links.node_of(link));
        let (mut entries, mut facts) = (Vec::new(), Vec::new());
        self.write_gossip(receiver, &mut entries);
        let facts_count = self.write_extensions(receiver, &mut facts);
        let extensions = Extensions::new(facts_count, &facts);
        let body = Body::Heartbeat(kind, Gossip::new(&entries), extensions);
        self.send_on(link, &body, MessageFlags::EXTENSIONS);
        if kind != Heartbeat::Pong
            && let Some(node) = receiver.and_then(|key| self.table.get_mut(key))
        {
            node.ping_sent_at.get_or_insert(now);
        }
    }

    /// Writes gossip entries for some of the other nodes, and for all that do not answer. It takes consecutive nodes
    /// from a random position, because they are also adjacent in memory.
    fn write_gossip(&mut self, receiver: Option<NodeKey>, out: &mut Vec<u8>) {
        let wanted = GOSSIP_MIN.max(self.table.len() / NODES_PER_GOSSIP);
        let is_wanted = |(key, node): &(NodeKey, &Node)| {
            // Skip nodes that have not answered since this node started, unless they have failed: there is nothing
            // to report.
            let has_news = node.pong_received_at.is_some() || node.has_failed();
            let is_known = node.is_member() && node.address.ip.is_some();
            has_news && is_known && !node.has(NodeFlags::SUSPECTED) && Some(*key) != receiver
        };
        let first = self.random_key();
        let part = self.table.others_from(first).take(wanted * 3);
        for (_, node) in part.filter(is_wanted).take(wanted) {
            self.write_entry(node, out);
        }
        for node in self.table.suspected() {
            self.write_entry(node, out);
        }
    }

    /// A random `NodeKey`. It may belong to no node.
    pub(crate) fn random_key(&mut self) -> NodeKey {
        let key = self.rng.below(u64::from(self.table.last_key()).max(1)) + 1;
        NodeKey(u32::try_from(key).unwrap_or(u32::MAX))
    }

    fn write_entry(&self, node: &Node, out: &mut Vec<u8>) {
        let secs = |at: Option<Micros>| {
            let secs = at.map_or(0, |at| self.unix_ms(at) / 1_000);
            u32::try_from(secs).unwrap_or(u32::MAX)
        };
        let entry = GossipEntry {
            node: node.id,
            ping_sent_secs: secs(node.ping_sent_at),
            pong_received_secs: secs(node.pong_received_at),
            ip: node.address.ip,
            port: node.address.port,
            secondary_port: node.address.secondary_port,
            bus_port: node.address.bus_port,
            flags: node.flags,
        };
        entry.write(out);
    }

    /// Writes the extensions that `receiver` understands; returns their number.
    fn write_extensions(&self, receiver: Option<NodeKey>, out: &mut Vec<u8>) -> u16 {
        let node = receiver.and_then(|key| self.table.get(key));
        let Some(node) = node.filter(|node| node.takes_extensions) else {
            return 0;
        };
        let announced = &self.settings.announced;
        let mut count = 0;
        let mut put = |extension: Extension<'_>| {
            extension.write(out);
            count += 1;
        };
        if !announced.hostname.is_empty() {
            put(Extension::Hostname(announced.hostname.as_bytes()));
        }
        if !announced.human_name.is_empty() {
            put(Extension::HumanName(announced.human_name.as_bytes()));
        }
        if let Some((id, span)) = self.news_of_removal {
            put(Extension::Forgotten(id, span.as_secs()));
        }
        if let Some(shard) = self.table.my_shard() {
            put(Extension::Shard(shard));
        }
        // Send these only to Valkey and Dovetail nodes: Redis 8 uses type 4 for something else, and does not know
        // the other types.
        if node.has(NodeFlags::LIGHT_PUBLISH) {
            for extension in valkey_extensions(announced) {
                put(extension);
            }
        }
        count
    }
}

/// The extensions that only Valkey and Dovetail understand.
fn valkey_extensions(announced: &Announced) -> Vec<Extension<'_>> {
    let texts = [
        (&announced.client_ipv4, Extension::Four as fn(_) -> _),
        (&announced.client_ipv6, Extension::ClientIpv6),
        (&announced.zone, Extension::Zone),
    ];
    let ports = [
        (announced.client_port, Extension::ClientPort as fn(_) -> _),
        (announced.client_tls_port, Extension::ClientTlsPort),
    ];
    let texts = texts.into_iter().filter(|(text, _)| !text.is_empty());
    let texts = texts.map(|(text, extension)| extension(text.as_bytes()));
    let ports = ports.into_iter().filter(|(port, _)| *port != 0);
    texts
        .chain(ports.map(|(port, extension)| extension(port)))
        .collect()
}
