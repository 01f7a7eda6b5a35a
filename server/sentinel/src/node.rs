//! One watched process, whether primary, replica or sentinel. A node keeps its connections open, sends PING and INFO
//! when they are due, and remembers the replies.

use crate::address::Address;
use crate::config::{Dispensable, Settings};
use crate::connections::{ConnectionKind, PendingRequest};
use crate::hello::{Announcement, HELLO_CHANNEL, Hello};
use crate::ids::{NodeId, ServerId};
use crate::server_info::{Role, ServerInfo};
use crate::state::SentinelState;
use dovetail_base::Micros;
use dovetail_resp::Value;
use dovetail_seam::host::Lookup;
use dovetail_seam::log_event::{self, LogEvent};
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::poller::PeerName;
use std::rc::Rc;

/// A pub/sub connection counts as broken after this many periods without a hello.
const SILENT_HELLOS: u64 = 3;
/// How long a node may leave a connection unanswered before its name is looked up again.
const LOOK_UP_AGAIN_AFTER: Micros = Micros::from_secs(2);
/// While the primary is down, a server's INFO must be at most this old to count.
pub(crate) const INFO_AGE_MAX_WHILE_DOWN: Micros = Micros::from_secs(5);
/// How many characters of this sentinel's id go into the names of its connections.
const ID_CHARS_IN_NAME: usize = 8;

/// The timing for monitoring a node: how often it is polled, and when it counts as down.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Periods {
    /// The node counts as down after it has been silent for this long.
    pub(crate) down_after: Micros,
    /// The time between two INFO commands; `None` if the node is a sentinel, which gets no INFO.
    pub(crate) info: Option<Micros>,
}

/// The state of a watched primary, replica or sentinel. Only its owner changes it; other modules read it.
#[derive(Debug)]
pub(crate) struct Node {
    id: NodeId,
    pub(crate) address: Address,
    /// The settings of the server's group, which have its password and may rename commands. `None` for a sentinel.
    pub(crate) settings: Option<Rc<Settings>>,
    /// The tickets that identify the latest connections to the node. A ticket stays here after its connection has
    /// ended.
    command_connection: Option<ConnectTicket>,
    pubsub_connection: Option<ConnectTicket>,
    /// When the last connection attempt began.
    connect_attempted_at: Option<Micros>,
    pinged_at: Micros,
    /// When the oldest PING without a valid reply was sent, or when the sentinel began to wait for a
    /// connection.
    pub(crate) unanswered_since: Option<Micros>,
    /// When the last valid reply to PING arrived.
    pub(crate) last_valid_reply_at: Micros,
    /// When the last reply to PING arrived, valid or not.
    pub(crate) last_reply_at: Micros,
    /// When this sentinel last published a hello on the server.
    pub(crate) hello_sent_at: Option<Micros>,
    /// Whether INFO was sent and has no reply yet.
    awaits_info: bool,
    /// Whether `server_info` has come over an earlier connection, so that it may describe a process that has ended.
    has_reconnected: bool,
    /// The last INFO reply, parsed, and when it arrived.
    pub(crate) server_info: ServerInfo,
    pub(crate) info_received_at: Option<Micros>,
    /// The last INFO reply as text, for SENTINEL INFO-CACHE.
    pub(crate) info_text: Vec<u8>,
    /// The role that the server last reported, and since when it has that role.
    pub(crate) role: Role,
    pub(crate) role_since: Micros,
    /// When the server's INFO last showed a change of its primary's address.
    pub(crate) unchanged_since: Micros,
    /// Since when this sentinel sees the server as subjectively down (`+sdown`).
    pub(crate) sdown_since: Option<Micros>,
    /// Whether SCRIPT KILL was sent because the node replied BUSY.
    pub(crate) is_script_kill_sent: bool,
    /// Whether the last reply to PING was an authentication error.
    pub(crate) is_login_refused: bool,
    /// Whether the server has ever reported the role of a primary.
    pub(crate) was_primary: bool,
    /// Whether the operator has given the address, and not a failover or another server.
    pub(crate) has_given_name: bool,
    /// Why the server's silence holds up a failover only for a while; `None` if it may return with data that matter.
    pub(crate) dispensable: Option<Dispensable>,
}

/// Says whether a server has restarted or changed its role since its previous INFO reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InfoChanges {
    pub(crate) has_rebooted: bool,
    pub(crate) has_new_role: bool,
}

impl Node {
    /// A node that has not answered yet.
    pub(crate) fn new(
        id: NodeId,
        address: Address,
        settings: Option<Rc<Settings>>,
        now: Micros,
    ) -> Self {
        Self {
            id,
            address,
            settings,
            command_connection: None,
            pubsub_connection: None,
            connect_attempted_at: None,
            pinged_at: now,
            unanswered_since: Some(now),
            last_valid_reply_at: now,
            last_reply_at: now,
            hello_sent_at: None,
            awaits_info: false,
            has_reconnected: false,
            server_info: ServerInfo::default(),
            info_received_at: None,
            info_text: Vec::new(),
            role: match id {
                NodeId::Server(_, ServerId::Replica(_)) => Role::Replica,
                _ => Role::Primary,
            },
            role_since: now,
            unchanged_since: now,
            sdown_since: None,
            is_script_kill_sent: false,
            is_login_refused: false,
            was_primary: false,
            has_given_name: false,
            dispensable: None,
        }
    }

    /// Whether the command connection is open.
    pub(crate) fn is_connected(&self, state: &SentinelState) -> bool {
        state.connections.is_open(self.command_connection)
    }

    /// Whether the server counts as up: this sentinel has not marked it as down.
    pub(crate) const fn is_up(&self) -> bool {
        self.sdown_since.is_none()
    }

    /// The number of commands that have no reply yet.
    pub(crate) fn pending_commands(&self, state: &SentinelState) -> usize {
        state.connections.pending_requests(self.command_connection)
    }

    /// For how long the node has not answered a PING.
    pub(crate) fn unanswered_for(&self, state: &SentinelState) -> Micros {
        self.unanswered_since
            .map_or(Micros(0), |since| state.since(since))
    }

    /// Whether the last INFO names `address` as the primary of this server.
    pub(crate) fn follows(&self, address: &Address, state: &SentinelState) -> bool {
        let followed = self.server_info.primary_address.as_ref();
        followed.is_some_and(|followed| state.is_same(followed, address))
    }

    /// Whether to send INFO to the node: its last reply is missing, older than `age` or from an earlier connection, and no
    /// INFO is pending.
    pub(crate) fn needs_info(&self, age: Micros, state: &SentinelState) -> bool {
        let is_old = self.info_received_at.is_none_or(|at| state.since(at) > age);
        !self.awaits_info && (is_old || self.has_reconnected)
    }

    /// Reopens connections that are silent or missing, and sends PING and INFO when due. Returns an event for each
    /// connection that was silent.
    pub(crate) fn keep_contact(
        &mut self,
        periods: Periods,
        state: &mut SentinelState,
    ) -> Vec<LogEvent> {
        let events = self.close_silent_connections(periods.down_after, state);
        // The node is not to blame for the time between its last reply and the loss of the connection.
        if !self.is_connected(state) {
            self.unanswered_since.get_or_insert(state.time());
        }
        self.connect(periods.down_after.min(state.timers.ping_period), state);
        self.send_due_requests(periods, state);
        events
    }

    /// Closes the connections that seem broken, so that new ones are opened. Returns the events to
    /// emit. `down_after` is `down-after-milliseconds`; a reply is late after half of that time.
    fn close_silent_connections(
        &self,
        down_after: Micros,
        state: &mut SentinelState,
    ) -> Vec<LogEvent> {
        let has_moved = self.has_moved(state);
        let old_enough = |ticket| {
            let connection = state.connections.connection(ticket);
            connection.filter(|connection| {
                state.since(connection.started_at) > state.timers.reconnect_min_age
            })
        };

        // A late reply closes the connection. That also aborts a hanging connect, which the kernel would retry for
        // minutes.
        let is_reply_late = self.unanswered_for(state).0 > down_after.0 / 2;
        let is_command_silent = is_reply_late && old_enough(self.command_connection).is_some();
        // A silent pub/sub connection is broken: at least this sentinel's own hellos must arrive on it.
        let silence_max = state.timers.publish_period.times(SILENT_HELLOS);
        let is_pubsub_silent = old_enough(self.pubsub_connection)
            .is_some_and(|connection| state.since(connection.received_at) > silence_max);

        let mut events = Vec::new();
        if is_command_silent || has_moved {
            state.connections.close_now(self.command_connection);
            events.push(log_event::MINUS_CMD_LINK_RECONNECTION);
        }
        if is_pubsub_silent || (has_moved && self.pubsub_connection.is_some()) {
            state.connections.close_now(self.pubsub_connection);
            events.push(log_event::MINUS_PUBSUB_LINK_RECONNECTION);
        }
        events
    }

    /// Whether the node does not answer, and its name now resolves to another address.
    fn has_moved(&self, state: &mut SentinelState) -> bool {
        let Some(connection) = state.connections.connection(self.command_connection) else {
            return false;
        };
        let age = state.since(connection.started_at);
        if self.unanswered_for(state).min(age) <= LOOK_UP_AGAIN_AFTER {
            return false;
        }

        let found = state.host.resolve(&self.address.host, self.address.port);
        matches!(found, Lookup::Known(new) if new != connection.peer)
    }

    /// Opens the missing connections, at most once per `period`.
    fn connect(&mut self, period: Micros, state: &mut SentinelState) {
        let lacks = |ticket| state.connections.connection(ticket).is_none();
        let lacks_commands = lacks(self.command_connection);
        // Another sentinel (a peer) gets no pub/sub connection.
        let lacks_pubsub = lacks(self.pubsub_connection) && !matches!(self.id, NodeId::Peer(_));
        let attempted_at = self.connect_attempted_at;
        let is_early = attempted_at.is_some_and(|at| state.since(at) < period);
        if !(lacks_commands || lacks_pubsub) || is_early {
            return;
        }

        let found = state.resolve_host(&self.address);
        if found == Lookup::Pending {
            return;
        }
        let now = state.time();
        self.connect_attempted_at = Some(now);
        // The hostname does not resolve: the node keeps counting as silent.
        let Lookup::Known(endpoint) = found else {
            return;
        };

        let own_ip = state.host.own_address(&endpoint);
        let host = if self.has_given_name {
            PeerName::Given(self.address.host.clone())
        } else {
            PeerName::Supplied(self.address.host.clone())
        };
        let mut open = |kind| {
            Some(
                state
                    .connections
                    .open(self.id, kind, &host, endpoint.clone(), own_ip, now),
            )
        };
        if lacks_commands {
            self.command_connection = open(ConnectionKind::Commands);
            self.awaits_info = false;
            self.has_reconnected = true;
        }
        if lacks_pubsub {
            self.pubsub_connection = open(ConnectionKind::PubSub);
        }
    }

    /// Sets up a connection that has just opened: authenticates, sets the client name, and sends the first commands.
    pub(crate) fn greet(
        &mut self,
        kind: ConnectionKind,
        periods: Periods,
        state: &mut SentinelState,
    ) {
        let (ticket, kind_name) = match kind {
            ConnectionKind::Commands => (self.command_connection, "cmd"),
            ConnectionKind::PubSub => (self.pubsub_connection, "pubsub"),
        };
        let options = &state.options;
        // A server has the credentials of its group. Another sentinel has no `settings`: it gets
        // the password for peers, or else this sentinel's own password.
        let (user, password): (&[u8], &[u8]) = match &self.settings {
            Some(settings) => (&settings.user, &settings.password),
            None if options.peer_password.is_empty() => (b"", &state.network.password),
            None => (&options.peer_user, &options.peer_password),
        };

        let mut send = |request, command, rest: &[&[u8]]| {
            // `sentinel rename-command` may have given the command another name.
            let name = self.name_of(command);
            state.connections.send(ticket, request, name, rest)
        };
        if !password.is_empty() {
            let args: &[&[u8]] = if user.is_empty() {
                &[password]
            } else {
                &[user, password]
            };
            send(PendingRequest::Auth, "AUTH", args);
        }

        let id = state.id.get(..ID_CHARS_IN_NAME).unwrap_or(&state.id);
        let name = format!("sentinel-{id}-{kind_name}");
        let ignored = PendingRequest::ReplyIgnored;
        send(ignored, "CLIENT", &[b"SETNAME", name.as_bytes()]);
        if kind == ConnectionKind::PubSub {
            send(ignored, "SUBSCRIBE", &[HELLO_CHANNEL.as_bytes()]);
        } else {
            self.ping(state);
            self.send_due_requests(periods, state);
        }
    }

    /// Changes the node's address. Closes the command connection, so that it reconnects to `address` without delay.
    pub(crate) fn move_to(&mut self, address: Address, state: &mut SentinelState) {
        self.address = address;
        self.connect_attempted_at = None;
        state.connections.close_now(self.command_connection);
    }

    /// Replaces both connections without delay, so that they log in with the present credentials.
    pub(crate) fn log_in_again(&mut self, state: &mut SentinelState) {
        self.connect_attempted_at = None;
        self.disconnect(state);
    }

    /// Closes both connections, after sending their output.
    pub(crate) fn disconnect(&self, state: &mut SentinelState) {
        for ticket in [self.command_connection, self.pubsub_connection] {
            state.connections.close_after_sending(ticket);
        }
    }

    /// Sends a command, whose name is the first argument; `false` if the node is not connected or too many replies are
    /// pending.
    pub(crate) fn send(
        &self,
        request: PendingRequest,
        argv: &[&str],
        state: &mut SentinelState,
    ) -> bool {
        let ticket = self.command_connection;
        let name = self.name_of(argv[0]);
        let rest: Vec<&[u8]> = argv[1..].iter().map(|arg| arg.as_bytes()).collect();
        state.connections.send(ticket, request, name, &rest)
    }

    /// The name under which the node knows `command`, after `sentinel rename-command`.
    fn name_of<'a>(&'a self, command: &'a str) -> &'a str {
        let settings = self.settings.as_ref();
        settings.map_or(command, |settings| settings.name_of(command))
    }

    /// Publishes a hello about a primary; `false` if that is not possible now.
    pub(crate) fn publish_hello(
        &self,
        about: &Announcement<'_>,
        state: &mut SentinelState,
    ) -> bool {
        let connection = state.connections.connection(self.command_connection);
        let own_ip = connection.and_then(|connection| connection.own_ip);
        let own_ip = own_ip.map(|ip| ip.to_string());
        let Some(host) = state.options.announce_ip.clone().or(own_ip) else {
            return false;
        };

        let port = state.options.announce_port.unwrap_or(state.network.port);
        let hello = Hello {
            run_id: &state.id,
            address: Address { host, port },
            epoch: state.epoch(),
            primary: about.clone(),
        };
        let argv = ["PUBLISH", HELLO_CHANNEL, &hello.to_string()];
        self.send(PendingRequest::ReplyIgnored, &argv, state)
    }

    /// Sends INFO and PING if they are due.
    fn send_due_requests(&mut self, periods: Periods, state: &mut SentinelState) {
        if periods.info.is_some_and(|age| self.needs_info(age, state)) {
            self.send_info(state);
        }
        let period = periods.down_after.min(state.timers.ping_period);
        if state.since(self.last_reply_at) > period && state.since(self.pinged_at).0 > period.0 / 2
        {
            self.ping(state);
        }
    }

    fn ping(&mut self, state: &mut SentinelState) {
        if self.send(PendingRequest::Ping, &["PING"], state) {
            self.pinged_at = state.time();
            self.unanswered_since.get_or_insert(state.time());
        }
    }

    pub(crate) fn send_info(&mut self, state: &mut SentinelState) {
        self.awaits_info |= self.send(PendingRequest::Info, &["INFO"], state);
    }

    /// Whether the command connection is known to lead to the process `run_id`.
    pub(crate) fn is_process(&self, run_id: &str) -> bool {
        !self.has_reconnected && self.server_info.run_id == run_id
    }

    /// Whether the last INFO is recent, and comes from the process that is connected now.
    pub(crate) fn has_current_info(&self, state: &SentinelState) -> bool {
        let is_recent = |at| state.since(at) <= INFO_AGE_MAX_WHILE_DOWN;
        self.is_connected(state)
            && !self.has_reconnected
            && self.info_received_at.is_some_and(is_recent)
    }

    /// Notes the reply to PING. Returns whether it is PONG.
    pub(crate) fn on_pong(&mut self, value: &Value, state: &mut SentinelState) -> bool {
        let is_error = |code: &[u8]| matches!(value, Value::Error(why) if why.starts_with(code));
        let is_pong = matches!(value, Value::Status(arg) if arg == b"PONG");
        self.last_reply_at = state.time();
        self.is_login_refused = is_error(b"NOAUTH");
        if is_pong || is_error(b"LOADING") || is_error(b"MASTERDOWN") {
            self.last_valid_reply_at = state.time();
            self.unanswered_since = None;
        }
        if is_error(b"BUSY") && !self.is_up() && !self.is_script_kill_sent {
            self.is_script_kill_sent = true;
            self.send(PendingRequest::ReplyIgnored, &["SCRIPT", "KILL"], state);
        }
        is_pong
    }

    /// Stores the reply to INFO; `None` if the server has refused the command.
    pub(crate) fn store_info(&mut self, value: Value, now: Micros) -> Option<InfoChanges> {
        self.awaits_info = false;
        let Value::Bulk(text) = value else {
            return None;
        };

        let mut new = ServerInfo::read(&String::from_utf8_lossy(&text));
        let old = &self.server_info;
        let role = new.role.unwrap_or(self.role);
        let changes = InfoChanges {
            has_rebooted: !old.run_id.is_empty() && old.run_id != new.run_id,
            has_new_role: role != self.role,
        };

        // A promotion keeps the data. So a failover that ends halfway can be repeated, even if the dataset has no keys.
        new.is_synced |= old.is_synced && role == Role::Primary && !changes.has_rebooted;
        if changes.has_new_role {
            self.role = role;
            self.role_since = now;
        }
        if new.primary_address != old.primary_address {
            self.unchanged_since = now;
        }
        self.was_primary |= new.role == Some(Role::Primary);
        self.server_info = new;
        self.info_text = text;
        self.has_reconnected = false;
        self.info_received_at = Some(now);
        Some(changes)
    }

    /// Logs a reply if it is an error, or if it is a reply to EXEC whose first element is an error.
    pub(crate) fn log_refusal(&self, value: &Value, state: &mut SentinelState) {
        let first = match value {
            Value::Array(replies) => replies.first(),
            value => Some(value),
        };
        if let Some(Value::Error(why)) = first {
            let address = &self.address;
            let why = String::from_utf8_lossy(why);
            let line = format!("The instance at {address} has refused a command: {why}");
            state.host.log(log_event::INSTANCE_REFUSES, &line);
        }
    }
}

/// Marks a node as subjectively down or as up again. Returns `+sdown` or `-sdown` if the state has changed.
pub(crate) fn note_sdown(
    since: &mut Option<Micros>,
    is_down: bool,
    now: Micros,
) -> Option<LogEvent> {
    if is_down == since.is_some() {
        return None;
    }
    *since = is_down.then_some(now);
    Some(if is_down {
        log_event::PLUS_SDOWN
    } else {
        log_event::MINUS_SDOWN
    })
}
