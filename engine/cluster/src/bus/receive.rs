//! Processes the messages of other nodes: identifies the sender, and updates the state of this node.

use super::{ClusterBus, PublishedText};
use crate::availability;
use crate::failover;
use crate::flags::{MessageFlags, NodeFlags};
use crate::links::LinkId;
use crate::members::{learn_own_ip, on_address};
use crate::message::{
    self, BadFrame, Body, Extension, Extensions, Gossip, Header, Heartbeat, Message, Published,
};
use crate::node::{Announced, ME, Node, NodeKey};
use dovetail_base::Micros;
use dovetail_base::node_id::NodeId;
use dovetail_seam::log_event;

/// The size limit for a message from a known node. It fits the largest payload of PUBLISH, with its channel.
const MEMBER_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// The size limit for a host name or another name in a heartbeat extension.
const NAME_BYTES_MAX: usize = 255;

/// The shortest time between two lines in the server's log about malformed messages.
const BAD_LINE_PAUSE: Micros = Micros::from_secs(1);

impl ClusterBus {
    /// Splits the bytes that have arrived on `link` into bus messages, and processes each one.
    pub(super) fn on_bytes(&mut self, link: LinkId, mut bytes: &[u8]) {
        let now = self.state.time();
        let Some(mut reader) = self.state.links.take_reader(link, now) else {
            return;
        };

        loop {
            let limit = if self.member_on(link).is_some() {
                MEMBER_BYTES_MAX
            } else {
                self.state.stranger_bytes_max()
            };

            match reader.next_frame(&mut bytes, limit) {
                Ok(Some(frame)) => {
                    self.received.note(frame);
                    self.on_frame(link, frame);
                }
                Ok(None) => break,
                Err(bad) => {
                    let why = match bad {
                        BadFrame::NotTheBus => {
                            "it sent something else than messages of the bus".to_owned()
                        }
                        BadFrame::TooLong(bytes) => {
                            format!("it announced a message of {bytes} bytes")
                        }
                    };
                    self.state.close_bad_link(link, &why);
                }
            }

            if !self.state.links.is_open(link) {
                return;
            }
        }

        self.state.links.put_reader(link, reader);
    }

    /// The member at the other end of `link`, if that is known.
    fn member_on(&self, link: LinkId) -> Option<NodeKey> {
        let node = self.state.links.node_of(link);
        node.filter(|key| self.state.table.is(*key, Node::is_member))
    }

    /// Processes one message.
    fn on_frame(&mut self, link: LinkId, frame: &[u8]) {
        match message::decode(frame) {
            Ok(Message::Full(header, body)) => self.on_message(link, &header, &body),
            Ok(Message::Light(body)) => match self.member_on(link) {
                Some(key) => self.on_light(key, &body),
                None => {
                    let why = "it sent a light message before identifying itself";
                    self.state.close_bad_link(link, why);
                }
            },
            Err(why) => {
                if self.may_log_bad_input() {
                    let why = why.0;
                    let line = format!("A message on the cluster bus was ignored, because {why}");
                    self.state.host.log(log_event::CLUSTER_BAD_INPUT, &line);
                }
            }
        }
    }

    fn on_light(&mut self, key: NodeKey, body: &Body<'_>) {
        let now = self.state.time();
        if let Some(node) = self.state.table.get_mut(key) {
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

    /// Processes a message with a full header: first what the header says about its sender, then the body.
    fn on_message(&mut self, link: LinkId, header: &Header<'_>, body: &Body<'_>) {
        if header.sender == self.state.table.me().id {
            self.on_own_name(link);
            return;
        }

        if header
            .message_flags
            .intersects(MessageFlags::READS_PROVISIONAL)
        {
            self.state.links.note_reads_provisional(link);
        }
        if let Body::Heartbeat(kind, ..) = body {
            self.greet(link, header, *kind);
            if !self.state.links.is_open(link) {
                return;
            }
        }

        // Ignore messages from unknown nodes and from former members.
        let Some(sender) = self.state.table.find_member(header.sender) else {
            return;
        };

        self.on_header(link, sender, header);
        match body {
            Body::Heartbeat(_, gossip, extensions) => {
                if let Some(node) = self.state.table.get_mut(sender) {
                    // Set or clear the flag: the node may have restarted as a server without extensions. Do this only
                    // for heartbeats, because Valkey sets the flag in no other message.
                    let is_set = header.message_flags.intersects(MessageFlags::EXTENSIONS);
                    node.set(NodeFlags::EXTENSIONS, is_set);
                }
                self.on_extensions(sender, header, *extensions);
                self.on_gossip(sender, *gossip);
            }
            Body::Module(_) => {}
            Body::Fail(id) => availability::on_fail(&mut self.state, sender, *id),
            Body::Publish(published) => self.on_published(published),
            Body::VoteRequest => failover::on_vote_request(&mut self.state, sender, header),
            Body::Vote => {
                if failover::on_vote(&mut self.state, sender, header) {
                    self.ownership.take_over(&mut self.state);
                }
            }
            Body::Update {
                config_epoch,
                owner,
                slots,
            } => self
                .ownership
                .on_update(&mut self.state, *owner, *config_epoch, slots),
            Body::StartManualFailover => {
                failover::on_manual_failover_request(&mut self.state, sender)
            }
        }
    }

    /// Limits the rate of log lines that anyone who reaches the bus port can cause.
    pub(super) fn may_log_bad_input(&mut self) -> bool {
        let now = self.state.time();
        if now < self.next_bad_line_at {
            return false;
        }
        self.next_bad_line_at = now.plus(BAD_LINE_PAUSE);
        true
    }

    /// Handles a message that carries this node's own name: another node uses the name, or this node has connected
    /// to itself.
    fn on_own_name(&mut self, link: LinkId) {
        if let Some(key) = self.state.links.node_of(link)
            && self.state.table.is(key, |node| !node.is_member())
        {
            return self.state.remove_node(key);
        }
        let is_greeting_itself = self.state.table.others().any(|(_, node)| !node.is_member());
        if !is_greeting_itself && self.may_log_bad_input() {
            let line = "Another node uses the name of this one, probably because its directory was copied. Stop one \
                of them, and delete its cluster configuration file before you restart it";
            self.state.host.log(log_event::CLUSTER_IDENTITY, line);
        }
        self.state.close_link(link);
    }

    /// Updates what this node knows about `sender` (flags, offset, role, slots) from the header of its message.
    fn on_header(&mut self, link: LinkId, sender: NodeKey, header: &Header<'_>) {
        let now = self.state.time();
        self.identify(link, sender);
        self.state
            .learn_epoch(header.current_epoch.max(header.config_epoch));

        let Some(node) = self.state.table.get_mut(sender) else {
            return;
        };
        node.heard_at = now;
        // Messages on the two connections to a node can overtake each other: this message may be older than the last
        // one.
        let is_late = header.current_epoch < node.current_epoch;
        node.current_epoch = node.current_epoch.max(header.current_epoch);

        let announced =
            NodeFlags::NO_FAILOVER | NodeFlags::LIGHT_PUBLISH | NodeFlags::PRIMARY_FAILED;
        let flags = node.flags.difference(announced) | header.flags.intersection(announced);
        let has_new_flags = node.flags != flags;
        node.flags = flags;

        if !is_late {
            node.offset = header.offset;
            node.is_provisional = header.message_flags.intersects(MessageFlags::PROVISIONAL);
            self.ownership.on_role(&mut self.state, sender, header);
            self.ownership.on_claims(&mut self.state, sender, header);
        }
        failover::on_paused_primary(&mut self.state, sender, header);
        // If this replica is in an election, evaluate it again: new flags of the sender may change when it starts.
        self.state.is_changed |= has_new_flags && self.state.failover.is_electing();
    }

    /// Records that `sender` has opened the connection `link`, and closes the sender's previous connection.
    fn identify(&mut self, link: LinkId, sender: NodeKey) {
        let LinkId::Inbound(conn) = link else {
            return;
        };
        let Some(node) = self.state.table.get_mut(sender) else {
            return;
        };
        if node.inbound == Some(conn) {
            return;
        }
        let former = node.inbound.replace(conn);
        self.state.links.identify(conn, sender);
        if let Some(former) = former {
            self.state.links.close(LinkId::Inbound(former));
        }
    }

    /// Applies the extensions of a heartbeat: the sender's names and addresses, its shard, and a node that it
    /// has removed. Extension 4 is the internal secret in Redis, and an IPv4 address in Valkey.
    fn on_extensions(&mut self, sender: NodeKey, header: &Header<'_>, extensions: Extensions<'_>) {
        // Only Valkey and Dovetail nodes set `LIGHT_PUBLISH`.
        let is_redis = !header.flags.intersects(NodeFlags::LIGHT_PUBLISH);
        if let Some(node) = self.state.table.get_mut(sender) {
            node.runs_redis = is_redis;
        }

        if extensions.is_empty() {
            return;
        }
        let text = |bytes: &[u8]| {
            let text = std::str::from_utf8(bytes).unwrap_or_default();
            // These would split a field or a line of `nodes.conf` and of CLUSTER NODES.
            let separates = |char: char| char == ',' || char.is_whitespace() || char.is_control();
            let is_usable = text.len() <= NAME_BYTES_MAX && !text.contains(separates);
            String::from(if is_usable { text } else { "" })
        };

        let mut announced = Announced::default();
        let mut shard = None;
        let mut removed = None;
        for extension in extensions.known() {
            match extension {
                Extension::Hostname(name) => announced.hostname = text(name),
                Extension::HumanName(name) => announced.human_name = text(name),
                Extension::Forgotten(id, secs) => removed = Some((id, secs)),
                Extension::Shard(id) => shard = Some(id),
                Extension::Four(_) if is_redis => {}
                Extension::Four(ip) => announced.client_ipv4 = text(ip),
                Extension::ClientIpv6(ip) => announced.client_ipv6 = text(ip),
                Extension::ClientPort(port) => announced.client_port = port,
                Extension::ClientTlsPort(port) => announced.client_tls_port = port,
                Extension::Zone(zone) => announced.zone = text(zone),
            }
        }

        if let Some(node) = self.state.table.get_mut(sender)
            && node.announced != announced
        {
            self.state.is_changed = true;
            node.announced = announced;
            self.saves.save_soon(&self.state);
        }

        if let Some(shard) = shard {
            self.on_shard_id(sender, header, shard);
        }
        if let Some((id, secs)) = removed {
            self.ownership.note_removal(&self.state, id);
            if self.members.on_removal(&mut self.state, id, secs) {
                self.ownership.close_slots_with(id);
            }
        }
    }

    /// Notes the shard that `sender` names in a heartbeat.
    fn on_shard_id(&mut self, sender: NodeKey, header: &Header<'_>, shard: NodeId) {
        let state = &mut self.state;
        let decides_my_shard =
            state.replication.is_linearizable && state.table.primary_of(ME) == Some(sender);
        let node = state.table.get_mut(sender);
        let Some(node) = node.filter(|node| header.current_epoch >= node.current_epoch) else {
            return;
        };

        // Record the config epoch in which the node has named its shard itself.
        node.shard_confirmed_in = header.config_epoch;
        // This node's primary has moved to another shard. Its replicas do not follow it there by themselves.
        let former = node.shard;
        let has_left = decides_my_shard && former.is_some_and(|former| former != shard);
        node.moved_to = has_left.then_some(shard);
        if !has_left && node.shard != Some(shard) {
            node.shard = Some(shard);
            self.saves.save_soon(state);
            if decides_my_shard {
                state.note_change();
                state.announce();
            }
        }

        if !has_left {
            self.ownership.on_named_shard(state, sender, header, former);
        }
        if state.table.me().shard == Some(shard) {
            // If the sender is an older primary of this shard, this node takes its slots.
            self.ownership.on_shard_mate(state, sender, header);
        }
    }

    /// Processes what the sender of a heartbeat tells about other nodes.
    fn on_gossip(&mut self, sender: NodeKey, gossip: Gossip<'_>) {
        let is_voter = self.state.table.is(sender, Node::has_slots);
        for entry in gossip.entries() {
            let key = self.state.table.find_member(entry.node);
            if key == Some(ME) {
                continue;
            }
            if let Some(key) = key {
                availability::on_report(&mut self.state, sender, is_voter, key, &entry);
            }
            self.members.on_told_address(&mut self.state, key, &entry);
        }
    }

    /// Answers a PING or MEET with a PONG, and identifies the node that sent it.
    fn greet(&mut self, link: LinkId, header: &Header<'_>, kind: Heartbeat) {
        let sender = self.state.table.find_member(header.sender);
        if kind == Heartbeat::Meet && sender.is_none() {
            self.members.on_meet(&mut self.state, link, header);
        }

        if kind != Heartbeat::Pong {
            // Clients are sent to this address, so a node that is not admitted must not change it in a running cluster.
            let is_believed = sender.is_some() || !self.state.requires_admission;
            let learns = if self.state.table.me().address.ip.is_none() {
                is_believed || self.state.table.members().count() == 1
            } else {
                is_believed && kind == Heartbeat::Meet
            };
            if learns {
                let (_, own) = self.state.links.addresses(link);
                learn_own_ip(&mut self.state, own);
            }
            self.state.send_heartbeat(link, Heartbeat::Pong);
        }

        match (link, sender) {
            (LinkId::Outbound(_), _) => self.members.on_answer(&mut self.state, link, header, kind),
            (LinkId::Inbound(_), Some(sender)) => on_address(&mut self.state, link, sender, header),
            (LinkId::Inbound(_), None) => {}
        }
    }
}
