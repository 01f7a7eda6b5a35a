//! Writes the messages of this node: their header, the gossip about other nodes, and the extensions.

use super::NodeState;
use crate::flags::{MessageFlags, NodeFlags};
use crate::held::MessageKind;
use crate::links::LinkId;
use crate::message::{self, Body, Extension, Extensions, Gossip, GossipEntry, Header, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use crate::nodes_conf::NodeAddress;
use dovetail_base::Micros;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::SlotSet;

/// The minimum number of gossip entries in a heartbeat.
const GOSSIP_MIN: usize = 3;
/// In a large cluster, a heartbeat has one gossip entry for every this many nodes; Redis uses 10. Fewer entries are
/// enough: suspected nodes are always included, and the other entries only save PINGs.
const NODES_PER_GOSSIP: usize = 30;

impl NodeState {
    /// The header of the messages of this node.
    fn header(&self) -> Header<'_> {
        let announced = NodeFlags::PRIMARY | NodeFlags::REPLICA | NodeFlags::NO_FAILOVER;
        let always = NodeFlags::MYSELF | NodeFlags::EXTENSIONS | NodeFlags::LIGHT_PUBLISH;

        let me = self.table.me();
        let primary = self.table.my_shard_primary();
        let has_failed = me.is_replica() && primary.is_some_and(Node::has_failed);
        let primary = primary.unwrap_or(me);
        // Report the pause only when writes have really stopped: the replica then takes this offset as final.
        let has_paused = self.failover.must_pause_writes() && self.replication.has_paused_writes;

        Header {
            address: NodeAddress {
                ip: self.settings.announced_ip,
                ..me.address
            },
            current_epoch: self.current_epoch,
            config_epoch: primary.config_epoch,
            offset: me.offset,
            sender: me.id,
            slots: primary.slots.bits(),
            primary: me.primary,
            flags: (me.flags.intersection(announced) | always)
                .with(NodeFlags::PRIMARY_FAILED, has_failed),
            is_cluster_ok: self.is_ok,
            message_flags: MessageFlags::WRITES_PAUSED.only_if(has_paused)
                | MessageFlags::READS_PROVISIONAL
                | MessageFlags::PROVISIONAL.only_if(self.replication.is_provisional),
        }
    }

    /// Sends a message on a connection, as soon as `nodes.conf` contains the state that the message announces.
    pub(crate) fn send_on(&mut self, link: LinkId, body: &Body<'_>, flags: MessageFlags) {
        let no_slots = SlotSet::default();
        let mut header = self.header();
        header.message_flags |= flags;

        // Redis and Valkey would take a provisional claim as final, and delete their keys in the slots that they lose to it.
        // They keep the former owner until the claim is final. They ignore the slots in the header of a replica.
        let claims_provisionally = self.replication.is_provisional && header.primary.is_none();
        if claims_provisionally && !self.links.reads_provisional(link) {
            header.slots = no_slots.bits();
        }

        let mut bytes = Vec::new();
        message::write(&mut bytes, &header, body);
        let kind = match body {
            Body::Vote | Body::VoteRequest => MessageKind::Vote,
            _ => MessageKind::AboutThisNode,
        };
        self.hold(link, bytes, kind);
    }

    /// Sends a message to a node on the connection that this node has opened.
    pub(crate) fn send_to(&mut self, key: NodeKey, body: &Body<'_>) {
        if let Some(link) = self.table.get(key).and_then(|node| node.link) {
            self.send_on(link, body, MessageFlags::empty());
        }
    }

    /// Sends a message to all members.
    pub(crate) fn broadcast(&mut self, body: &Body<'_>, flags: MessageFlags) {
        for link in self.table.links_to(&Node::is_member) {
            self.send_on(link, body, flags);
        }
    }

    /// Tells all members at once the present role and slots of this node.
    pub(crate) fn announce(&mut self) {
        for link in self.table.links_to(&Node::is_member) {
            self.send_heartbeat(link, Heartbeat::Pong);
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
            if let Some(node) = self
                .table
                .get(key)
                .filter(|node| is_wanted && node.is_member())
                && let Some(link) = node.link
            {
                if node.has(NodeFlags::LIGHT_PUBLISH) {
                    self.send_in_order(link, &light);
                } else {
                    self.send_on(link, &Body::Publish(*published), MessageFlags::empty());
                }
            }
        }
    }

    /// Sends a heartbeat to a node on the connection that this node has opened.
    pub(crate) fn send_heartbeat_to(&mut self, key: NodeKey, kind: Heartbeat) {
        if let Some(link) = self.table.get(key).and_then(|node| node.link) {
            self.send_heartbeat(link, kind);
        }
    }

    /// Sends a PING, PONG or MEET with gossip about other nodes.
    pub(crate) fn send_heartbeat(&mut self, link: LinkId, kind: Heartbeat) {
        let now = self.time();
        let receiver = self.links.node_of(link);
        let mut entries = Vec::new();
        let mut facts = Vec::new();
        // A node that may not join has no use for the IDs and addresses of the others.
        let is_member = |key| self.table.is(key, Node::is_member);
        if !self.requires_admission || receiver.is_some_and(is_member) {
            self.write_gossip(receiver, &mut entries);
        }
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
            let is_known = node.is_member() && node.address.is_known();
            has_news && is_known && !node.has(NodeFlags::SUSPECTED) && Some(*key) != receiver
        };

        let first = self.random_key();
        // Look at no more than three times as many nodes as are wanted, because some are skipped.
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
            address: node.address,
            flags: node.flags,
        };
        entry.write(out);
    }

    /// Writes the extensions that `receiver` understands; returns their number.
    fn write_extensions(&self, receiver: Option<NodeKey>, out: &mut Vec<u8>) -> u16 {
        let node = receiver.and_then(|key| self.table.get(key));
        let Some(node) = node.filter(|node| node.has(NodeFlags::EXTENSIONS)) else {
            return 0;
        };

        let own = &self.settings.announced;
        let port = |port: u16| (port != 0).then_some(port);
        let for_all = [
            text(&own.hostname).map(Extension::Hostname),
            text(&own.human_name).map(Extension::HumanName),
            self.news_of_removal
                .map(|(id, span)| Extension::Forgotten(id, span.as_secs())),
            self.table.my_shard().map(Extension::Shard),
        ];

        // Send these only to Valkey and Dovetail nodes: Redis 8 uses type 4 for something else, and does not know
        // the other types.
        let for_valkey = [
            text(&own.client_ipv4).map(Extension::Four),
            text(&own.client_ipv6).map(Extension::ClientIpv6),
            text(&own.zone).map(Extension::Zone),
            port(own.client_port).map(Extension::ClientPort),
            port(own.client_tls_port).map(Extension::ClientTlsPort),
        ];
        // Only those nodes set `LIGHT_PUBLISH`.
        let for_valkey: &[_] = if node.has(NodeFlags::LIGHT_PUBLISH) {
            &for_valkey
        } else {
            &[]
        };

        let mut count = 0;
        for extension in for_all.iter().chain(for_valkey).flatten() {
            extension.write(out);
            count += 1;
        }
        count
    }
}

/// The bytes of a setting, unless it is empty.
fn text(setting: &str) -> Option<&[u8]> {
    (!setting.is_empty()).then_some(setting.as_bytes())
}
