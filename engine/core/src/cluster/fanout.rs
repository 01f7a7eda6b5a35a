//! Fanout (scatter-gather): sends the requests of handlers to other shards, and collects the answers.
//!
//! Shape: handlers use `dovetail_command::module::shards`. A fanout of a client has a *call* for each request. A call has a
//! connection to itself, so a slow request holds up no other one, and nodes that ask each other cannot deadlock. Afterwards
//! the connection is kept for the next call. A call without a client gives the state of a module to a node that has got slots
//! from this one.
//! Invariant: each call ends: with a reply, with its connection, or when the bus cannot reach its node. A request may take
//! any time on a node that is alive.

use super::slot_migration::jobs::TICK;
use crate::outbound::{
    ConnectionEvent, IdleConnections, Purpose, address_of_node, cause_text, close_connection,
    connect_to_node, send_bytes, server_login, write_login,
};
use crate::server_state::ServerState;
use crate::{AT_ONCE, NEVER};
use dovetail_aof::write::command;
use dovetail_base::{ConnId, Micros};
use dovetail_cluster::NodeId;
use dovetail_command::module::shards::{Answer, Fanout};
use dovetail_resp::{Value, ValueReader};
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::outbound::Target;
use dovetail_seam::poller::Close;
use std::collections::BTreeMap;

/// The maximum number of idle connections to all nodes.
const IDLE_CONNECTIONS_MAX: usize = 1024;
/// The shortest time for opening a connection, if `cluster-node-timeout` is even shorter.
const PATIENCE_MIN: Micros = Micros::from_secs(2);

/// The maximum length of the answer to a handover: a call without a client, which sends the state of a module. An
/// error may quote the beginning of the request.
const HANDOVER_ANSWER_BYTES: usize = 64 << 10;

/// The properties of a connection. A call can reuse an idle one with the same properties.
#[derive(Debug, PartialEq)]
struct Setup {
    target: Target,
    auth_args: Vec<Vec<u8>>,
}

/// The event that a call waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    Connection,
    /// The reply to AUTH. The request is not sent before: it would run as the default user if the login is refused.
    Login,
    Reply,
}

/// A request on its way to a node.
#[derive(Debug)]
struct Call {
    /// The client, and the index of the request in its fanout. `None` for a handover.
    asker: Option<(ConnId, usize)>,
    node: NodeId,
    argv: Vec<Vec<u8>>,
    setup: Setup,
    awaited: Awaited,
    /// The connection was idle, and nothing has arrived on it since. If it ends now, the node has probably closed it
    /// before it got the request, so a new one is opened.
    may_reconnect: bool,
    reader: ValueReader,
    /// When the call has begun to connect, or has last probed its connection.
    since: Micros,
}

impl Call {
    fn send_request(&mut self, server: &mut ServerState, ticket: ConnectTicket) {
        self.awaited = Awaited::Reply;
        if let Some(output) = server.outbound.output(ticket) {
            command(output.tail(), &self.argv);
        }
    }

    /// Handles an event of the connection. Returns the outcome if the call has ended.
    fn outcome_of(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: &ConnectionEvent<'_>,
    ) -> Option<Result<Value, String>> {
        match event {
            ConnectionEvent::Open => {
                self.awaited = Awaited::Login;
                self.setup.auth_args = server_login(&server.config);
                let output = server.outbound.output(ticket)?;
                let has_sent_auth = write_login(output.tail(), &self.setup.auth_args);
                if !has_sent_auth {
                    self.send_request(server, ticket);
                }
                None
            }
            ConnectionEvent::Received(bytes) => {
                self.may_reconnect = false;
                self.reader.push(bytes);
                match (self.reader.pull().transpose()?, self.awaited) {
                    (Err(bad), _) => Some(Err(bad.to_string())),
                    (Ok(value), Awaited::Reply) => Some(Ok(value)),
                    (Ok(Value::Error(line)), _) => {
                        let line = String::from_utf8_lossy(&line);
                        Some(Err(format!("the login was refused: {line}")))
                    }
                    (Ok(_), _) => {
                        self.send_request(server, ticket);
                        None
                    }
                }
            }
            ConnectionEvent::Drained => None,
            ConnectionEvent::Ended(error) => {
                let why = cause_text(error.clone());
                Some(Err(match self.awaited {
                    Awaited::Connection => format!("no connection{why}"),
                    Awaited::Login | Awaited::Reply => format!("the connection was lost{why}"),
                }))
            }
        }
    }

    /// Why the call must be given up now, if it must.
    fn reason_to_end(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
    ) -> Option<&'static str> {
        if self.asker.is_some_and(|(client, _)| {
            !server.clients.awaits(client, crate::client::Awaited::Nodes)
        }) {
            return Some("the client has gone");
        }
        if server
            .cluster
            .as_deref()
            .is_none_or(|bus| bus.is_unreachable(self.node))
        {
            return Some("the node does not answer");
        }

        let timeout = Micros::from_millis(server.config.cluster.cluster_node_timeout_ms);
        if server.now.monotonic < self.since.plus(timeout.max(PATIENCE_MIN)) {
            return None;
        }
        if self.awaited == Awaited::Connection {
            return Some("no connection in time");
        }

        // Servers ignore an empty line. It ends a connection that a restarted machine or a firewall has forgotten.
        self.since = server.now.monotonic;
        send_bytes(server, ticket, b"\r\n");
        None
    }
}

/// The answers that a client waits for.
#[derive(Debug)]
struct Collection {
    /// The number of the client's request.
    request: u64,
    answers: Vec<Answer>,
    /// The number of calls that have not ended.
    missing: usize,
    not_before: Micros,
}

/// The fanouts that begin at the end of this iteration.
#[derive(Debug, Default)]
pub(crate) struct FanoutQueue {
    /// Each with its client, and the number of that client's request.
    requests: Vec<(ConnId, u64, Box<Fanout>)>,
    /// The nodes that have got slots from this one, and have not been sent the states of the modules yet.
    pub(super) new_owners: Vec<NodeId>,
}

impl FanoutQueue {
    /// Asks other nodes for the request number `request` of `client`.
    pub(crate) fn push(&mut self, client: ConnId, request: u64, fanout: Box<Fanout>) {
        self.requests.push((client, request, fanout));
    }
}

/// Asks other nodes for the handlers of clients.
#[derive(Debug, Default)]
pub(crate) struct Fanouts {
    collections: BTreeMap<ConnId, Collection>,
    calls: BTreeMap<ConnectTicket, Call>,
    idle: IdleConnections<Setup>,
    /// When the calls are next checked for a reason to end.
    next_tick: Micros,
}

impl Fanouts {
    /// Begins the fanouts of this iteration, gives up hopeless calls, and wakes the clients that have all answers.
    pub(crate) fn tick(&mut self, server: &mut ServerState) {
        let now = server.now.monotonic;
        for (client, request, fanout) in std::mem::take(&mut server.fanouts.requests) {
            self.begin_fanout(server, client, request, *fanout);
        }

        self.send_module_states(server);
        if !self.calls.is_empty() && self.next_tick <= now {
            self.next_tick = now.plus(TICK);
            self.end_hopeless_calls(server);
        }
        self.wake_clients(server, now);
        self.idle.close_overdue(server, IDLE_CONNECTIONS_MAX);
    }

    /// Sends the definitions of the modules to the shards that have received slots from this node.
    fn send_module_states(&mut self, server: &mut ServerState) {
        for node in std::mem::take(&mut server.fanouts.new_owners) {
            let states = server.modules.iter();
            let requests: Vec<_> = states
                .filter_map(|state| state.borrow().copy_request())
                .collect();
            for argv in requests {
                self.begin_call(server, None, node, argv, HANDOVER_ANSWER_BYTES);
            }
        }
    }

    /// Ends the calls whose client has gone, or whose node cannot be reached.
    fn end_hopeless_calls(&mut self, server: &mut ServerState) {
        let mut ended = Vec::new();
        for (&ticket, call) in &mut self.calls {
            if let Some(why) = call.reason_to_end(server, ticket) {
                ended.push((ticket, why));
            }
        }
        for (ticket, why) in ended {
            self.end_call(server, ticket, Err(why.to_owned()));
        }
    }

    /// Gives each complete collection of answers to its client, whose command then runs again.
    fn wake_clients(&mut self, server: &mut ServerState, now: Micros) {
        self.collections.retain(|client, collection| {
            let is_over = collection.missing == 0 && collection.not_before <= now;
            if is_over && server.clients.wake(*client, crate::client::Awaited::Nodes) {
                let answers = std::mem::take(&mut collection.answers);
                let continuations = server.clients.continuations_mut();
                continuations.keep_answers(*client, collection.request, answers);
            }
            !is_over
        });
    }

    /// When [`Self::tick`] must run next, if no event comes before.
    pub(crate) fn due(&self, server: &ServerState) -> Micros {
        if !server.fanouts.requests.is_empty() || !server.fanouts.new_owners.is_empty() {
            return AT_ONCE;
        }
        let complete = self
            .collections
            .values()
            .filter(|collection| collection.missing == 0);
        let tick = (!self.calls.is_empty()).then_some(self.next_tick);
        let times = complete.map(|collection| collection.not_before).chain(tick);
        times.min().unwrap_or(NEVER).min(self.idle.deadline())
    }

    /// Sends each request of a client's fanout to its node, and prepares a place for each answer.
    fn begin_fanout(
        &mut self,
        server: &mut ServerState,
        client: ConnId,
        request: u64,
        asked: Fanout,
    ) {
        let room = server.clients.output_room(client, &server.config);
        let collection = Collection {
            request,
            answers: asked
                .requests
                .iter()
                .map(|(node, _)| (*node, Ok(Value::Null)))
                .collect(),
            missing: asked.requests.len(),
            not_before: asked.not_before,
        };
        self.collections.insert(client, collection);

        for (index, (node, argv)) in asked.requests.into_iter().enumerate() {
            self.begin_call(server, Some((client, index)), node, argv, room);
        }
    }

    /// Sends the request `argv` to `node`. The answer may have `room` bytes. `asker` is the client that
    /// waits for it, with the index of the answer in its collection.
    fn begin_call(
        &mut self,
        server: &mut ServerState,
        asker: Option<(ConnId, usize)>,
        node: NodeId,
        argv: Vec<Vec<u8>>,
        room: usize,
    ) {
        let Some(target) = address_of_node(server, node) else {
            let end = Err("its address is unknown".to_owned());
            self.note_end(server, asker, (node, end));
            return;
        };

        let mut call = Call {
            asker,
            node,
            argv,
            setup: Setup {
                target,
                auth_args: server_login(&server.config),
            },
            awaited: Awaited::Connection,
            may_reconnect: true,
            reader: ValueReader::new(room),
            since: server.latest_time().monotonic,
        };

        match self.idle.reuse(&call.setup) {
            Some(ticket) => {
                call.send_request(server, ticket);
                self.calls.insert(ticket, call);
            }
            None => self.connect_call(server, call),
        }
    }

    fn connect_call(&mut self, server: &mut ServerState, mut call: Call) {
        call.awaited = Awaited::Connection;
        call.may_reconnect = false;
        call.since = server.latest_time().monotonic;
        let ticket = connect_to_node(
            server,
            Purpose::Fanout,
            call.node,
            call.setup.target.clone(),
        );
        self.calls.insert(ticket, call);
    }

    /// Handles an event of the connection of a call, or of an idle connection.
    pub(crate) fn on_event(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: &ConnectionEvent<'_>,
    ) {
        let Some(call) = self.calls.get_mut(&ticket) else {
            return self.idle.on_idle_event(server, ticket, event);
        };
        if call.may_reconnect && matches!(event, ConnectionEvent::Ended(_)) {
            if let Some(call) = self.calls.remove(&ticket) {
                self.connect_call(server, call);
            }
        } else if let Some(outcome) = call.outcome_of(server, ticket, event) {
            self.end_call(server, ticket, outcome);
        }
    }

    fn end_call(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        end: Result<Value, String>,
    ) {
        let Some(call) = self.calls.remove(&ticket) else {
            return;
        };
        if end.is_ok() && call.reader.is_empty() {
            self.idle
                .put_aside(server.now.monotonic, ticket, call.setup);
        } else {
            close_connection(server, ticket, Close::Now);
        }
        self.note_end(server, call.asker, (call.node, end));
    }

    /// Keeps an answer for the client that has asked. Without a client, only a failure matters.
    fn note_end(
        &mut self,
        server: &mut ServerState,
        asker: Option<(ConnId, usize)>,
        answer: Answer,
    ) {
        if let Some((client, index)) = asker {
            if let Some(collection) = self.collections.get_mut(&client) {
                collection.answers[index] = answer;
                collection.missing -= 1;
            }
            return;
        }

        let (node, result) = answer;
        let why = match result {
            Err(why) => why,
            Ok(Value::Error(line)) => line.escape_ascii().to_string(),
            Ok(_) => return,
        };

        let line = format!(
            "Node {node} received slots from this node, but not the search index definitions: {why}. Query each \
             index once while another primary still has it"
        );
        server.host.log(log_event::CLUSTER_HANDOVER_FAILED, &line);
    }

    /// Asserts that each client that asks will go on, and that no connection is forgotten.
    pub(crate) fn check(&self, server: &ServerState) {
        for client in server.clients.awaiting(crate::client::Awaited::Nodes) {
            let mut queued = server.fanouts.requests.iter();
            assert!(
                self.collections.contains_key(&client)
                    || queued.any(|(asker, ..)| *asker == client),
                "{client:?} waits for answers that nobody collects"
            );
        }

        let missing: usize = self
            .collections
            .values()
            .map(|collection| collection.missing)
            .sum();
        let asked = self.calls.values().filter(|call| call.asker.is_some());
        assert_eq!(missing, asked.count(), "the answers that are missing");
        let purposes = server
            .outbound
            .iter()
            .map(|(_, connection)| connection.purpose());
        assert_eq!(
            purposes
                .filter(|purpose| *purpose == Purpose::Fanout)
                .count(),
            self.calls.len() + self.idle.len(),
            "the connections for inquiries"
        );
    }
}
