//! Keeps the connections to a node open, sends PING, INFO and hellos when they are due, and passes on the
//! replies to the modules that handle them.

use crate::connections::{ConnectionEvent, NodeConnection, PendingRequest};
use crate::node::{ConnectionKind, NodeId};
use crate::sentinel::Sentinel;
use crate::server_info::ServerInfo;
use dovetail_base::{ConnId, Micros};
use dovetail_resp::Value;
use dovetail_seam::host::Lookup;
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;

/// The channel on which sentinels publish their hellos.
pub(crate) const HELLO_CHANNEL: &[u8] = b"__sentinel__:hello";

impl Sentinel {
    /// Replaces silent connections, opens missing ones, and sends what is due.
    pub(crate) fn maintain(&mut self, node_id: NodeId) {
        self.close_silent_connections(node_id);
        self.connect(node_id);
        self.send_due_requests(node_id);
        self.send_hello(node_id);
    }

    /// The silence after which a node counts as down. For another sentinel this is the shortest
    /// `down-after-milliseconds` of the primaries that both watch.
    fn silence_limit(&self, node_id: NodeId) -> Micros {
        let settings = match node_id {
            NodeId::Primary(id) | NodeId::Replica(id, _) => self.primaries.get(&id),
            NodeId::Peer(peer) => {
                let all = self.primaries.values();
                let shared = all.filter(|primary| primary.peer_views.contains_key(&peer));
                shared.min_by_key(|primary| primary.settings.down_after)
            }
        };
        settings.map_or(self.timers.down_after, |primary| {
            primary.settings.down_after
        })
    }

    /// Closes connections that have gone silent, so that new ones replace them.
    fn close_silent_connections(&mut self, node_id: NodeId) {
        let (now, down_after) = (self.time(), self.silence_limit(node_id));
        let is_connected = self.is_connected(node_id);
        let (min_age, hello_period) = (self.timers.reconnect_min_age, self.timers.publish_period);
        let Some(node) = self.node(node_id) else {
            return;
        };
        let (command_connection, pubsub_connection) =
            (node.command_connection, node.pubsub_connection);
        // Also while a connection is being opened: the system would try for minutes, with longer and longer pauses.
        let is_reply_late = node.unanswered_for(now, is_connected).0 > down_after.0 / 2;
        let is_old = |started_at| now.minus(started_at) > min_age;
        let silent_command = self
            .connections
            .get(command_connection)
            .filter(|connection| is_reply_late && is_old(connection.started_at));
        // Every server receives hellos from this sentinel itself, so messages must keep arriving.
        let silent_pubsub = self
            .connections
            .get(pubsub_connection)
            .filter(|connection| {
                let silence = now.minus(connection.received_at);
                is_old(connection.started_at) && silence.0 > hello_period.0.saturating_mul(3)
            });
        let (is_command_silent, is_pubsub_silent) =
            (silent_command.is_some(), silent_pubsub.is_some());
        for (is_silent, ticket, event) in [
            (
                is_command_silent,
                command_connection,
                log_event::MINUS_CMD_LINK_RECONNECTION,
            ),
            (
                is_pubsub_silent,
                pubsub_connection,
                log_event::MINUS_PUBSUB_LINK_RECONNECTION,
            ),
        ] {
            if let Some(ticket) = ticket.filter(|_| is_silent) {
                self.close_connection(ticket);
                for id in self.primaries_of(node_id) {
                    self.emit_node_event(event, id, node_id, "");
                }
            }
        }
    }

    fn connect(&mut self, node_id: NodeId) {
        let (now, period) = (
            self.time(),
            self.silence_limit(node_id).min(self.timers.ping_period),
        );
        let Some(node) = self.node(node_id) else {
            return;
        };
        let lacks = |kind| match kind {
            ConnectionKind::Commands => node.command_connection.is_none(),
            ConnectionKind::PubSub => {
                node.pubsub_connection.is_none() && !matches!(node_id, NodeId::Peer(_))
            }
        };
        let missing: Vec<ConnectionKind> = [ConnectionKind::Commands, ConnectionKind::PubSub]
            .into_iter()
            .filter(|it| lacks(*it))
            .collect();
        if missing.is_empty()
            || node
                .connect_attempted_at
                .is_some_and(|at| now.minus(at) < period)
        {
            return;
        }
        let address = node.address.clone();
        let found = self.look_up(&address);
        if found == Lookup::Pending {
            return;
        }
        if let Some(node) = self.node(node_id) {
            node.connect_attempted_at = Some(now);
        }
        // The hostname does not resolve: the node keeps counting as silent.
        let Lookup::Known(endpoint) = found else {
            return;
        };
        let own_ip = self.host.own_address(&endpoint);
        for kind in missing {
            let to = (address.host.as_str(), endpoint.clone());
            let ticket = self.connections.open((node_id, kind), to, own_ip, now);
            if let Some(node) = self.node(node_id) {
                *node.connection_mut(kind) = Some(ticket);
            }
        }
    }

    /// A connection is open: authenticates, sets the client name, and sends the first commands.
    pub(crate) fn on_connected(&mut self, conn: ConnId) {
        let Some((ticket, connection)) = self.connections.outbound.on_open(conn) else {
            return;
        };
        connection.received_at = self.now.monotonic;
        let (node_id, kind) = (connection.node_id, connection.kind);
        self.authenticate(node_id, ticket);
        let kind_name = match kind {
            ConnectionKind::Commands => "cmd",
            ConnectionKind::PubSub => "pubsub",
        };
        let name = format!(
            "sentinel-{}-{kind_name}",
            self.id.get(..8).unwrap_or(&self.id)
        );
        let client = self.command_name(node_id, "CLIENT");
        let words: [&[u8]; 3] = [client.as_bytes(), b"SETNAME", name.as_bytes()];
        self.connections
            .send(Some(ticket), PendingRequest::ReplyIgnored, &words);
        match kind {
            ConnectionKind::Commands => {
                self.ping(node_id);
                self.send_due_requests(node_id);
                self.send_hello(node_id);
            }
            ConnectionKind::PubSub => {
                let subscribe = self.command_name(node_id, "SUBSCRIBE");
                let words = [subscribe.as_bytes(), HELLO_CHANNEL];
                self.connections
                    .send(Some(ticket), PendingRequest::ReplyIgnored, &words);
            }
        }
    }

    fn authenticate(&mut self, node_id: NodeId, ticket: ConnectTicket) {
        let (user, password) = match node_id {
            NodeId::Primary(id) | NodeId::Replica(id, _) => {
                let settings = self.primaries.get(&id).map(|primary| &primary.settings);
                settings.map_or_else(Default::default, |it| {
                    (it.user.clone(), it.password.clone())
                })
            }
            NodeId::Peer(_) if self.options.peer_password.is_empty() => {
                (Vec::new(), self.security.requirepass.expose().to_vec())
            }
            NodeId::Peer(_) => {
                let options = &self.options;
                (options.peer_user.clone(), options.peer_password.clone())
            }
        };
        if password.is_empty() {
            return;
        }
        let auth = self.command_name(node_id, "AUTH");
        let mut words: Vec<&[u8]> = vec![auth.as_bytes()];
        words.extend(Some(&user[..]).filter(|user| !user.is_empty()));
        words.push(&password);
        self.connections
            .send(Some(ticket), PendingRequest::Auth, &words);
    }

    /// The name of a command at this node, which may have renamed it.
    pub(crate) fn command_name(&self, node_id: NodeId, command: &'static str) -> String {
        let primary = match node_id {
            NodeId::Primary(id) | NodeId::Replica(id, _) => self.primaries.get(&id),
            NodeId::Peer(_) => None,
        };
        let name = primary.map_or(command, |primary| primary.settings.name_of(command));
        name.to_owned()
    }

    /// Sends a command to a node; `false` if it is not connected or too many replies are missing.
    pub(crate) fn send_command(
        &mut self,
        node_id: NodeId,
        request: PendingRequest,
        command: &'static str,
        rest: &[&[u8]],
    ) -> bool {
        let name = self.command_name(node_id, command);
        let words: Vec<&[u8]> = std::iter::once(name.as_bytes())
            .chain(rest.iter().copied())
            .collect();
        let ticket = self.node(node_id).and_then(|node| node.command_connection);
        self.connections.send(ticket, request, &words)
    }

    /// Whether the command connection to a node is open.
    pub(crate) fn is_connected(&mut self, node_id: NodeId) -> bool {
        let ticket = self.node(node_id).and_then(|node| node.command_connection);
        self.connections.is_open(ticket)
    }

    fn ping(&mut self, node_id: NodeId) {
        let now = self.time();
        if self.send_command(node_id, PendingRequest::Ping, "PING", &[])
            && let Some(node) = self.node(node_id)
        {
            node.pinged_at = now;
            node.unanswered_since.get_or_insert(now);
        }
    }

    /// Sends INFO and PING if they are due.
    fn send_due_requests(&mut self, node_id: NodeId) {
        if !self.is_connected(node_id) {
            return;
        }
        let (now, period) = (
            self.time(),
            self.silence_limit(node_id).min(self.timers.ping_period),
        );
        let info_period = self.info_period(node_id);
        let Some(node) = self.node(node_id) else {
            return;
        };
        let is_ping_due =
            now.minus(node.last_reply_at) > period && now.minus(node.pinged_at).0 > period.0 / 2;
        let is_stale = node
            .info_received_at
            .is_none_or(|at| now.minus(at) > info_period);
        let is_info_due =
            is_stale && node.info_requested_at.is_none() && !matches!(node_id, NodeId::Peer(_));
        if is_info_due {
            self.request_info(node_id);
        }
        if is_ping_due {
            self.ping(node_id);
        }
    }

    /// Sends INFO.
    pub(crate) fn request_info(&mut self, node_id: NodeId) {
        let now = self.time();
        if self.send_command(node_id, PendingRequest::Info, "INFO", &[])
            && let Some(node) = self.node(node_id)
        {
            node.info_requested_at = Some(now);
        }
    }

    /// The time between two INFO. Replicas get one every second while their primary is down, during a
    /// failover, and while they have lost their primary.
    fn info_period(&self, node_id: NodeId) -> Micros {
        let usual = self.timers.info_period;
        let NodeId::Replica(id, replica) = node_id else {
            return usual;
        };
        let Some(primary) = self.primaries.get(&id) else {
            return usual;
        };
        let replica = primary.replicas.get(&replica);
        let is_cut_off =
            replica.is_some_and(|it| it.node.server_info.primary_link_down_for.is_some());
        match primary.odown_since.is_some() || primary.failover.is_some() || is_cut_off {
            true => usual.min(Micros::from_secs(1)),
            false => usual,
        }
    }

    /// The other side has closed a connection, or the connection could not be opened.
    pub(crate) fn on_disconnected(&mut self, conn: ConnId) {
        if let Some((_, ended)) = self.connections.outbound.on_closed(conn) {
            self.clear_connection(&ended);
        }
    }

    /// Closes a connection.
    pub(crate) fn close_connection(&mut self, ticket: ConnectTicket) {
        if let Some(closed) = self.connections.close(Some(ticket)) {
            self.clear_connection(&closed);
        }
    }

    /// Removes a connection that has ended from its node.
    pub(crate) fn clear_connection(&mut self, ended: &NodeConnection) {
        if let Some(node) = self.node(ended.node_id) {
            *node.connection_mut(ended.kind) = None;
            if ended.kind == ConnectionKind::Commands {
                node.info_requested_at = None;
            }
        }
    }

    /// A node has sent bytes: handles every complete reply and message.
    pub(crate) fn on_reply_bytes(&mut self, ticket: ConnectTicket, bytes: &[u8]) {
        self.connections.on_bytes(ticket, bytes, self.now.monotonic);
        loop {
            match self.connections.next_event(ticket) {
                Ok(Some((node_id, ConnectionEvent::Reply(request, value)))) => {
                    self.on_reply(node_id, request, value)
                }
                Ok(Some((_, ConnectionEvent::Message(value)))) => self.on_message(&value),
                Ok(None) => return,
                Err(why) => {
                    let line = format!("Closing a connection to an instance: {why}");
                    self.host.log(log_event::INSTANCE_LINK_FAILED, &line);
                    return self.close_connection(ticket);
                }
            }
        }
    }

    fn on_reply(&mut self, node_id: NodeId, request: PendingRequest, value: Value) {
        match (request, value) {
            (PendingRequest::Ping, value) => self.on_pong(node_id, &value),
            (PendingRequest::Info, Value::Bulk(text)) => {
                let server_info = ServerInfo::read(&String::from_utf8_lossy(&text));
                self.apply_info(node_id, server_info, text);
            }
            (PendingRequest::Info, _) => {
                if let Some(node) = self.node(node_id) {
                    node.info_requested_at = None;
                }
            }
            (PendingRequest::DownReport(id), Value::Array(words)) => {
                self.on_down_report(id, node_id, &words)
            }
            (PendingRequest::Fence(epoch), value) => self.on_fence_reply(node_id, epoch, &value),
            (PendingRequest::Handover(epoch), value) => {
                self.on_handover_reply(node_id, epoch, &value)
            }
            (PendingRequest::Auth | PendingRequest::RoleChange, value) => {
                self.log_error_reply(node_id, &value)
            }
            (PendingRequest::ReplyIgnored | PendingRequest::DownReport(_), _) => {}
        }
    }

    /// Logs an error reply to a command whose reply is otherwise ignored.
    pub(crate) fn log_error_reply(&mut self, node_id: NodeId, value: &Value) {
        let why = match value {
            Value::Error(why) => why,
            Value::Array(answers) => match answers.first() {
                Some(Value::Error(why)) => why,
                _ => return,
            },
            _ => return,
        };
        let why = String::from_utf8_lossy(why).into_owned();
        if let Some(node) = self.node(node_id) {
            let address = node.address.clone();
            let line = format!("The instance at {address} has refused a command: {why}");
            self.host.log(log_event::INSTANCE_REFUSES, &line);
        }
    }

    fn on_pong(&mut self, node_id: NodeId, value: &Value) {
        let now = self.time();
        let is_busy = matches!(value, Value::Error(why) if why.starts_with(b"BUSY"));
        let is_pong = matches!(value, Value::Status(word) if word == b"PONG");
        let is_well = is_pong
            || matches!(value, Value::Error(why)
                if why.starts_with(b"LOADING") || why.starts_with(b"MASTERDOWN"));
        let Some(node) = self.node(node_id) else {
            return;
        };
        node.last_reply_at = now;
        node.is_login_refused = matches!(value, Value::Error(why) if why.starts_with(b"NOAUTH"));
        if is_well {
            (node.last_valid_reply_at, node.unanswered_since) = (now, None);
        }
        let is_stuck = is_busy && node.sdown_since.is_some() && !node.is_script_kill_sent;
        node.is_script_kill_sent |= is_stuck;
        if is_stuck {
            self.send_command(node_id, PendingRequest::ReplyIgnored, "SCRIPT", &[b"KILL"]);
        }
        if let NodeId::Primary(id) = node_id
            && let Some(primary) = self.primaries.get_mut(&id)
            && is_pong
        {
            primary.rebooted_at = None;
        }
    }

    /// The primaries that a node belongs to; for another sentinel, those that both watch.
    pub(crate) fn primaries_of(&self, node_id: NodeId) -> Vec<crate::primary::PrimaryId> {
        match node_id {
            NodeId::Primary(id) | NodeId::Replica(id, _) => vec![id],
            NodeId::Peer(peer) => {
                let all = self.primaries.iter();
                let shared = all.filter(|(_, primary)| primary.peer_views.contains_key(&peer));
                shared.map(|(id, _)| *id).collect()
            }
        }
    }
}
