//! Processes the messages of other nodes: who has sent them, what the sender is, and what follows from it.

use crate::bus::{ANNOUNCED_SAVE_PAUSE, ClusterBus, PublishedText};
use crate::flags::{MessageFlags, NodeFlags};
use crate::host::BusEvent;
use crate::links::LinkId;
use crate::message::{self, Body, Extension, Extensions, Header, Heartbeat, Message, Published};
use crate::node::{ME, NodeKey};
use dovetail_base::Micros;

/// The longest name that an extension may give to a node.
const NAME_BYTES_MAX: usize = 255;

/// The shortest time between two lines of the log about malformed messages.
const BAD_LINE_PAUSE: Micros = Micros::from_secs(1);

impl ClusterBus {
    /// Processes one message.
    pub(crate) fn on_frame(&mut self, link: LinkId, frame: &[u8]) {
        match message::decode(frame) {
            Ok(Message::Full(header, body)) => self.on_message(link, &header, &body),
            Ok(Message::Light(body)) => match self.links.node_of(link) {
                Some(key) => self.on_light(key, &body),
                None => {
                    self.close_bad_link(link, "it sent a light message before it told its name")
                }
            },
            Err(why) => {
                if self.time() >= self.next_bad_line_at {
                    // Without this, strangers who reach the port could fill the log.
                    self.next_bad_line_at = self.time().plus(BAD_LINE_PAUSE);
                    let why = why.0;
                    let line = format!("A message on the cluster bus was ignored, because {why}");
                    self.host.log(BusEvent::BadInput, &line);
                }
            }
        }
    }

    fn on_light(&mut self, key: NodeKey, body: &Body<'_>) {
        let now = self.time();
        if let Some(node) = self.table.get_mut(key) {
            node.heard_at = now;
        }
        if let Body::Publish(published) = body {
            self.on_published(published);
        }
    }

    fn on_published(&mut self, published: &Published<'_>) {
        self.received_texts.push(PublishedText {
            channel: published.channel.to_vec(),
            message: published.message.to_vec(),
            is_sharded: published.is_sharded,
        });
    }

    fn on_message(&mut self, link: LinkId, header: &Header<'_>, body: &Body<'_>) {
        if header.sender == self.table.me().id {
            return self.on_own_name(link);
        }
        if let Body::Heartbeat(kind, gossip, extensions) = body {
            self.greet(link, header, *kind);
            if !self.links.is_open(link) {
                return;
            }
            let Some(sender) = self.table.find_member(header.sender) else {
                return;
            };
            self.on_header(link, sender, header);
            if let Some(node) = self.table.get_mut(sender) {
                // The node may have restarted as another program, so this can end. Valkey says it in heartbeats only.
                node.takes_extensions = header.message_flags.intersects(MessageFlags::EXTENSIONS);
                node.set(NodeFlags::EXTENSIONS, node.takes_extensions);
            }
            self.on_extensions(sender, header, *extensions);
            self.on_gossip(sender, *gossip);
            return;
        }
        // Strangers and former members have no say.
        let Some(sender) = self.table.find_member(header.sender) else {
            return;
        };
        self.on_header(link, sender, header);
        match body {
            Body::Heartbeat(..) | Body::Module(_) => {}
            Body::Fail(id) => self.on_fail(sender, *id),
            Body::Publish(published) => self.on_published(published),
            Body::VoteRequest => self.on_vote_request(sender, header),
            Body::Vote => self.on_vote(sender, header),
            Body::Update {
                config_epoch,
                owner,
                slots,
            } => self.on_update(*owner, *config_epoch, slots),
            Body::StartManualFailover => self.on_manual_failover_request(sender),
        }
    }

    /// Another node uses the name of this one, or this node has connected to itself.
    fn on_own_name(&mut self, link: LinkId) {
        let is_handshake = |key| self.table.get(key).is_some_and(|node| !node.is_member());
        let handshake = self.links.node_of(link).filter(|key| is_handshake(*key));
        if let Some(key) = handshake {
            return self.remove_node(key);
        }
        let is_greeting_itself = self.table.others().any(|(_, node)| !node.is_member());
        if !is_greeting_itself {
            let line = "Another node uses the name of this one. Was its folder copied? Stop one of them, and remove \
                        its cluster configuration file before it starts again";
            self.host.log(BusEvent::Identity, line);
        }
        self.close_link(link);
    }

    /// Takes over what a header says about a member.
    fn on_header(&mut self, link: LinkId, sender: NodeKey, header: &Header<'_>) {
        let now = self.time();
        self.identify(link, sender);
        self.learn_epoch(header.current_epoch.max(header.config_epoch));
        const SHOWN: NodeFlags = NodeFlags(
            NodeFlags::NO_FAILOVER.0 | NodeFlags::LIGHT_PUBLISH.0 | NodeFlags::PRIMARY_FAILED.0,
        );
        let Some(node) = self.table.get_mut(sender) else {
            return;
        };
        node.heard_at = now;
        // The two connections of a node are not in order with each other: this message may be older than the last one.
        let is_late = header.current_epoch < node.current_epoch;
        node.current_epoch = node.current_epoch.max(header.current_epoch);
        let shown = NodeFlags(header.flags.0 & SHOWN.0);
        let has_new_flags = node.flags.0 & SHOWN.0 != shown.0;
        node.flags = node.flags.without(SHOWN).union(shown);
        if !is_late {
            node.offset = header.offset;
            self.on_role(sender, header);
            self.on_claims(sender, header);
        }
        self.on_paused_primary(sender, header);
        // They matter to a replica that wants to replace its primary.
        self.is_changed |= has_new_flags && self.election.is_some();
    }

    /// Remembers which member has opened a connection, and closes its former one.
    fn identify(&mut self, link: LinkId, sender: NodeKey) {
        let LinkId::Inbound(conn) = link else {
            return;
        };
        let Some(node) = self.table.get_mut(sender) else {
            return;
        };
        if node.inbound == Some(conn) {
            return;
        }
        let former = node.inbound.replace(conn);
        self.links.identify(conn, sender);
        if let Some(former) = former {
            self.links.close(LinkId::Inbound(former));
        }
    }

    fn on_extensions(&mut self, sender: NodeKey, header: &Header<'_>, extensions: Extensions<'_>) {
        if extensions.is_empty() {
            return;
        }
        let is_redis = !header.flags.intersects(NodeFlags::LIGHT_PUBLISH);
        let text = |bytes: &[u8]| {
            let text = std::str::from_utf8(bytes).unwrap_or_default();
            let is_usable = text.len() <= NAME_BYTES_MAX && !text.contains([' ', ',', '\n', '\r']);
            if is_usable {
                text.to_owned()
            } else {
                String::new()
            }
        };
        let Some(node) = self.table.get(sender) else {
            return;
        };
        let (mut announced, mut shard) = (crate::node::Announced::default(), node.shard);
        let mut removed = None;
        for extension in extensions.known() {
            match extension {
                Extension::Hostname(name) => announced.hostname = text(name),
                Extension::HumanName(name) => announced.human_name = text(name),
                Extension::Forgotten(id, secs) => removed = Some((id, secs)),
                Extension::Shard(id) => shard = Some(id),
                // The secret of Redis 8, which no other server needs.
                Extension::Four(_) if is_redis => {}
                Extension::Four(ip) => announced.client_ipv4 = text(ip),
                Extension::ClientIpv6(ip) => announced.client_ipv6 = text(ip),
                Extension::ClientPort(port) => announced.client_port = port,
                Extension::ClientTlsPort(port) => announced.client_tls_port = port,
                Extension::Zone(zone) => announced.zone = text(zone),
            }
        }
        if let Some(node) = self.table.get_mut(sender)
            && (node.announced != announced || node.shard != shard)
        {
            self.is_changed |= node.announced != announced;
            (node.announced, node.shard) = (announced, shard);
            let due = self.time().plus(ANNOUNCED_SAVE_PAUSE);
            self.save_announced_at.get_or_insert(due);
        }
        if let Some((id, secs)) = removed {
            self.on_removal(id, secs);
        }
    }

    /// Answers a PING or MEET, and finds out who is at the other end.
    fn greet(&mut self, link: LinkId, header: &Header<'_>, kind: Heartbeat) {
        let sender = self.table.find_member(header.sender);
        if kind == Heartbeat::Meet {
            self.learn_own_ip(link);
            if sender.is_none() {
                self.on_meet(link, header);
            }
        }
        if kind != Heartbeat::Pong {
            if self.table.me().address.ip.is_none() {
                self.learn_own_ip(link);
            }
            self.send_heartbeat(link, Heartbeat::Pong);
        }
        match (link, sender) {
            (LinkId::Outbound(_), _) => self.on_answer(link, header, kind),
            (LinkId::Inbound(_), Some(sender)) => self.on_address(link, sender, header),
            (LinkId::Inbound(_), None) => {}
        }
    }

    /// The address to which another node has connected is the one of this node.
    fn learn_own_ip(&mut self, link: LinkId) {
        let (_, own) = self.links.addresses(link);
        let me = self.table.me_mut();
        if own.is_some() && self.settings.announced_ip.is_none() && me.address.ip != own {
            me.address.ip = own;
            (self.is_unsaved, self.is_changed) = (true, true);
            let line = "has learned its IP address from another node";
            self.log_node(BusEvent::Address, ME, line);
        }
    }
}
