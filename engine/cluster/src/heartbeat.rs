//! Keeps the connections to all nodes, sends PING when it is due, and tells other nodes what this one knows.

use crate::bus::{ClusterBus, TICK};
use crate::flags::{MessageFlags, NodeFlags};
use crate::host::BusEvent;
use crate::links::LinkId;
use crate::message::{self, Body, Extension, Extensions, Gossip, GossipEntry, Header, Heartbeat};
use crate::node::{Announced, ME, Node, NodeKey};
use crate::node_id::NodeId;
use dovetail_base::Micros;
use std::net::SocketAddr;

/// How many ticks are between two PINGs to a random node.
const TICKS_PER_RANDOM_PING: u64 = 10;
/// How many random nodes are compared: the one with the oldest PONG gets a PING.
const RANDOM_CANDIDATES: usize = 5;
/// The least number of nodes that a heartbeat tells about.
const GOSSIP_MIN: usize = 3;
/// In a large cluster, it tells about one of so many nodes. Redis tells about a tenth; but a heartbeat names all nodes that do
/// not answer in any case, and the others only save each other a PING.
const NODES_PER_GOSSIP: usize = 30;
/// How many more nodes there must be for the ticks to share the connections among one more of them.
const NODES_PER_PART: usize = 200;
/// How long after its last answer a node gets the next PING, in a small cluster.
const PING_PAUSE_MIN: Micros = Micros::from_millis(500);
/// In a large cluster the pause grows by so much with each node, so that a node sends no more than 40 PINGs a second.
const PING_PAUSE_PER_NODE: u64 = 25_000;
/// The shortest time that a node has to tell its name.
const HANDSHAKE_MIN: Micros = Micros::from_secs(1);
/// The time between two attempts to connect to a node that has failed.
const FAILED_RETRY: Micros = Micros::from_secs(1);

/// What only Valkey and Dovetail understand.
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

/// The timer.
impl ClusterBus {
    /// The periodic work, ten times a second.
    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
        let (now, pause, parts) = (self.time(), self.ping_pause(), self.tick_parts());
        let part = self.ticks % parts;
        let needs_care = |(key, node): &(NodeKey, &Node)| {
            u64::from(key.0) % parts == part && node.needs_care(now, pause)
        };
        let nodes = self.table.others().filter(needs_care);
        for key in nodes.map(|(key, _)| key).collect::<Vec<_>>() {
            self.maintain_link(key);
        }
        if self.ticks.is_multiple_of(TICKS_PER_RANDOM_PING) {
            self.ping_random_node();
            self.close_silent_links();
            self.forgotten.retain(|_, until| *until > now);
            let span = self.settings.forgotten_for;
            self.unreached.retain(|_, at| now.minus(*at) < span);
            self.maintain_replica_migration();
        }
        self.ping_manual_candidate();
        if !self.availability.is_ok {
            // A pause may be over. What makes a working node refuse clients is a change, and judged with it.
            self.judge_availability();
        }
        self.maintain_failover();
    }

    /// In how many ticks all connections have their turn: one in a small cluster, and never more than a thirtieth of the node
    /// timeout.
    fn tick_parts(&self) -> u64 {
        let parts = 1 + self.table.len() / NODES_PER_PART;
        let parts_max = self.settings.node_timeout.0 / 30 / TICK.0;
        u64::try_from(parts)
            .unwrap_or(u64::MAX)
            .min(parts_max.max(1))
    }

    /// The time from the last answer of a node to the next PING. A failure is noticed so much later than the node timeout.
    fn ping_pause(&self) -> Micros {
        let nodes = u64::try_from(self.table.len()).unwrap_or(u64::MAX);
        let suitable = Micros(nodes.saturating_mul(PING_PAUSE_PER_NODE)).max(PING_PAUSE_MIN);
        let chosen = self.settings.ping_pause;
        chosen
            .unwrap_or(suitable)
            .min(Micros(self.settings.node_timeout.0 / 2))
    }

    /// Opens and replaces the connection to a node, sends PING if it is due, and notices that there is no answer.
    fn maintain_link(&mut self, key: NodeKey) {
        let (now, timeout) = (self.time(), self.settings.node_timeout);
        let half = Micros(timeout.0 / 2);
        let Some(node) = self.table.get(key) else {
            return;
        };
        if !node.is_member() && now.minus(node.known_since) > timeout.max(HANDSHAKE_MIN) {
            if let Some(id) = node.expected {
                self.unreached.insert(id, now);
            }
            self.remove_node(key);
            return;
        }
        let Some(ticket) = node.link else {
            self.connect(key);
            return;
        };
        let link = LinkId::Outbound(ticket);
        let silence = node.silence(now);
        // After a partition, an attempt may never end although the other node is heard.
        let is_useless = silence > half || !self.links.is_open(link);
        if is_useless && now.minus(node.link_since) > half {
            self.close_link(link);
            self.connect(key);
        } else if node.needs_ping(now, self.ping_pause()) {
            self.send_heartbeat(link, Heartbeat::Ping);
        }
        if silence > timeout {
            self.suspect(key);
        }
    }

    /// Connects to a node that has no connection, unless the last attempt is too recent.
    fn connect(&mut self, key: NodeKey) {
        let now = self.time();
        let Some(node) = self.table.get_mut(key) else {
            return;
        };
        let pause = if node.has_failed() {
            FAILED_RETRY
        } else {
            TICK
        };
        // An attempt that cannot even begin counts as a PING without an answer.
        node.ping_sent_at.get_or_insert(now);
        let is_too_early = node.link_since != Micros(0) && now.minus(node.link_since) < pause;
        let ip = node.address.ip;
        if let Some(ip) = ip.filter(|_| !is_too_early && !node.has(NodeFlags::NO_ADDRESS)) {
            node.link_since = now;
            let to = SocketAddr::new(ip, node.address.bus_port);
            node.link = Some(self.links.connect(key, to));
        }
        if node.silence(now) > self.settings.node_timeout {
            self.suspect(key);
        }
    }

    /// Sends a PING to a random node, preferably to one that has not answered for long.
    fn ping_random_node(&mut self) {
        let mut oldest: Option<(Option<Micros>, LinkId)> = None;
        for _ in 0..RANDOM_CANDIDATES {
            let node = self.random_node().and_then(|key| self.table.get(key));
            let Some(node) = node else {
                continue;
            };
            let link = node.link.filter(|_| node.ping_sent_at.is_none());
            let Some(link) = link
                .map(LinkId::Outbound)
                .filter(|it| self.links.is_open(*it))
            else {
                continue;
            };
            let answered_at = node.pong_received_at;
            if oldest.is_none_or(|(oldest, _)| answered_at < oldest) {
                oldest = Some((answered_at, link));
            }
        }
        if let Some((_, link)) = oldest {
            self.send_heartbeat(link, Heartbeat::Ping);
        }
    }

    /// A random other member; sometimes none.
    fn random_node(&mut self) -> Option<NodeKey> {
        let first = self.random_key();
        let (key, node) = self.table.others_from(first).next()?;
        node.is_member().then_some(key)
    }

    /// A random key. There may be no node with it.
    fn random_key(&mut self) -> NodeKey {
        let key = self.rng.below(u64::from(self.table.last_key()).max(1)) + 1;
        NodeKey(u32::try_from(key).unwrap_or(u32::MAX))
    }

    /// Closes accepted connections whose node has disappeared without a word.
    fn close_silent_links(&mut self) {
        let limit = Micros(
            self.settings
                .node_timeout
                .max(HANDSHAKE_MIN)
                .0
                .saturating_mul(4),
        );
        let before = self.time().minus(limit);
        for conn in self.links.silent_since(before) {
            self.close_link(LinkId::Inbound(conn));
        }
    }

    /// Removes a node and closes its connections.
    pub(crate) fn remove_node(&mut self, key: NodeKey) {
        let Some(node) = self.table.get(key) else {
            return;
        };
        let (was_member, link, inbound) = (node.is_member(), node.link, node.inbound);
        for link in link
            .map(LinkId::Outbound)
            .into_iter()
            .chain(inbound.map(LinkId::Inbound))
        {
            self.close_link(link);
        }
        self.table.remove(key);
        (self.is_unsaved, self.is_changed) = (self.is_unsaved || was_member, true);
    }
}

impl Node {
    /// Whether there may be something to do for its connection.
    fn needs_care(&self, now: Micros, pause: Micros) -> bool {
        let is_quiet = self.link.is_some() && self.ping_sent_at.is_none() && self.is_member();
        !is_quiet || self.needs_ping(now, pause)
    }

    /// Whether its last answer is so old that it should get a PING.
    fn needs_ping(&self, now: Micros, pause: Micros) -> bool {
        let answered_at = self.pong_received_at.unwrap_or(self.link_since);
        self.ping_sent_at.is_none() && now.minus(answered_at) > pause
    }

    /// How long it has owed an answer, and not been heard of.
    pub(crate) fn silence(&self, now: Micros) -> Micros {
        let heard_at = self.heard_at;
        let since = self.ping_sent_at.map(|sent| sent.max(heard_at));
        since.map_or(Micros(0), |since| now.minus(since))
    }
}

/// Sending.
impl ClusterBus {
    /// The header of the messages of this node.
    fn header(&self) -> Header<'_> {
        const SHOWN: NodeFlags =
            NodeFlags(NodeFlags::PRIMARY.0 | NodeFlags::REPLICA.0 | NodeFlags::NO_FAILOVER.0);
        const ALWAYS: NodeFlags =
            NodeFlags(NodeFlags::MYSELF.0 | NodeFlags::EXTENSIONS.0 | NodeFlags::LIGHT_PUBLISH.0);
        let me = self.table.me();
        let primary = self
            .table
            .shard_primary(ME)
            .and_then(|key| self.table.get(key));
        let has_failed = me.is_replica() && primary.is_some_and(Node::has_failed);
        let primary = primary.unwrap_or(me);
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
            is_cluster_ok: self.availability.is_ok,
            message_flags: MessageFlags::default()
                .with(MessageFlags::WRITES_PAUSED, self.has_paused_for_failover()),
        }
    }

    /// Sends a message on a connection, as soon as `nodes.conf` has what it tells.
    pub(crate) fn send_on(&mut self, link: LinkId, body: &Body<'_>, flags: MessageFlags) {
        let mut bytes = Vec::new();
        let mut header = self.header();
        header.message_flags = header.message_flags.with(flags, true);
        message::write(&mut bytes, &header, body);
        let is_vote = matches!(body, Body::Vote | Body::VoteRequest);
        self.send_when_saved(link, bytes, is_vote);
    }

    /// Sends bytes on a connection at the end of this turn, and closes it if too many wait.
    pub(crate) fn send_bytes(&mut self, link: LinkId, bytes: &[u8]) {
        let Some(waiting) = self.links.send(link, bytes) else {
            return;
        };
        self.sent.note(bytes);
        self.limit_unsent(link, waiting);
    }

    /// Closes a connection if too many bytes wait to be sent on it.
    pub(crate) fn limit_unsent(&mut self, link: LinkId, waiting: usize) {
        let limit = self.settings.unsent_bytes_max;
        if limit > 0 && waiting > limit {
            self.overfull_links += 1;
            let why =
                format!("{waiting} bytes wait to be sent, more than cluster-link-sendbuf-limit");
            self.close_bad_link(link, &why);
        } else if waiting > self.stranger_bytes_max() && self.links.node_of(link).is_none() {
            self.close_bad_link(link, "it does not read the answers");
        }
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

    /// Tells all members at once what this node is and owns now.
    pub(crate) fn announce(&mut self) {
        for key in self.table.keys() {
            let node = self.table.get(key).filter(|node| node.is_member());
            if let Some(ticket) = node.and_then(|node| node.link) {
                self.send_heartbeat(LinkId::Outbound(ticket), Heartbeat::Pong);
            }
        }
    }

    /// Publishes a text on all nodes, or in the shard of this node.
    pub fn publish(&mut self, published: &message::Published<'_>) {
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

    /// Sends a PING, PONG or MEET with news about other nodes.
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

    /// Writes what this node knows about a part of the others, and about all that do not answer. The part begins at random:
    /// neighbours in the table are also neighbours in memory.
    fn write_gossip(&mut self, receiver: Option<NodeKey>, out: &mut Vec<u8>) {
        let wanted = GOSSIP_MIN.max(self.table.len() / NODES_PER_GOSSIP);
        let is_wanted = |(key, node): &(NodeKey, &Node)| {
            // After a start, this node knows nothing of the others until they have answered.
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

    /// Writes the facts that a node understands; returns their number.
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
        if let Some(shard) = self.shard() {
            put(Extension::Shard(shard));
        }
        // Redis 8 has another meaning for the first of these, and does not know the others.
        if node.has(NodeFlags::LIGHT_PUBLISH) {
            for extension in valkey_extensions(announced) {
                put(extension);
            }
        }
        count
    }

    /// The shard of this node: that of its primary, if the primary has told it.
    pub(crate) fn shard(&self) -> Option<NodeId> {
        let primary = self
            .table
            .shard_primary(ME)
            .and_then(|key| self.table.get(key));
        primary
            .and_then(|primary| primary.shard)
            .or(self.table.me().shard)
    }

    /// Logs something about a node.
    pub(crate) fn log_node(&mut self, event: BusEvent, key: NodeKey, what: &str) {
        if let Some(node) = self.table.get(key) {
            let line = format!("Node {} {what}", node.name_and_address());
            self.host.log(event, &line);
        }
    }
}
