//! Commands and replies on the connections to the watched servers and to other sentinels.
//!
//! Shape: replies arrive in the order of the commands, so a queue tells which reply belongs to which command.

use crate::node::{ConnectionKind, NodeId};
use crate::primary::PrimaryId;
use dovetail_base::Micros;
use dovetail_resp::{BadReply, Value, ValueReader};
use dovetail_seam::machine::{Action, ConnectTicket};
use dovetail_seam::outbound::{OutboundConnections, Target};
use dovetail_seam::poller::{Close, Endpoint};
use std::collections::VecDeque;
use std::net::IpAddr;

/// The largest number of commands without a reply on one connection.
const PENDING_MAX: usize = 100;
/// The longest reply that is accepted: INFO of a primary with very many replicas.
const REPLY_BYTES_MAX: usize = 1024 * 1024;

/// A command that was sent and has no reply yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PendingRequest {
    /// The reply does not matter.
    ReplyIgnored,
    /// AUTH: an error is logged.
    Auth,
    Ping,
    Info,
    /// SENTINEL IS-MASTER-DOWN-BY-ADDR about this primary.
    DownReport(PrimaryId),
    /// The transaction that makes a node a primary or a replica: an error is logged.
    RoleChange,
    /// FAILOVER FENCE with this epoch.
    Fence(u64),
    /// FAILOVER TO, in the failover with this epoch.
    Handover(u64),
}

/// What the sentinel knows about one connection.
#[derive(Debug)]
pub(crate) struct NodeConnection {
    pub(crate) node_id: NodeId,
    pub(crate) kind: ConnectionKind,
    pub(crate) started_at: Micros,
    /// When the last bytes arrived.
    pub(crate) received_at: Micros,
    /// The address of this machine as the other side sees it.
    pub(crate) own_ip: Option<IpAddr>,
    reader: ValueReader,
    pending: VecDeque<PendingRequest>,
}

/// Something that has arrived on a connection.
#[derive(Debug)]
pub(crate) enum ConnectionEvent {
    Reply(PendingRequest, Value),
    /// A message of a channel, or a value that no command has requested.
    Message(Value),
}

/// The connections to all nodes.
#[derive(Debug)]
pub(crate) struct NodeConnections {
    pub(crate) outbound: OutboundConnections<NodeConnection>,
    /// Requests to the event loop.
    actions: Vec<Action>,
    /// Whether the connections are encrypted.
    uses_tls: bool,
}

impl NodeConnections {
    /// No connections yet.
    pub(crate) fn new(uses_tls: bool) -> Self {
        Self {
            outbound: OutboundConnections::default(),
            actions: Vec::new(),
            uses_tls,
        }
    }

    /// Starts to connect to `peer`, whose name or address in the configuration is `host`.
    pub(crate) fn open(
        &mut self,
        (node_id, kind): (NodeId, ConnectionKind),
        (host, peer): (&str, Endpoint),
        own_ip: Option<IpAddr>,
        now: Micros,
    ) -> ConnectTicket {
        let connection = NodeConnection {
            node_id,
            kind,
            started_at: now,
            received_at: now,
            own_ip,
            reader: ValueReader::new(REPLY_BYTES_MAX),
            pending: VecDeque::new(),
        };
        let tls_host = self.uses_tls.then(|| host.to_owned());
        let target = Target { peer, tls_host };
        self.outbound.open(connection, target, &mut self.actions)
    }

    /// A connection, if it still exists.
    pub(crate) fn get(&self, ticket: Option<ConnectTicket>) -> Option<&NodeConnection> {
        self.outbound.get(ticket?)
    }

    /// Whether commands can be sent now.
    pub(crate) fn is_open(&self, ticket: Option<ConnectTicket>) -> bool {
        ticket.is_some_and(|ticket| self.outbound.is_open(ticket))
    }

    /// The number of commands that have no reply yet.
    pub(crate) fn pending_requests(&self, ticket: Option<ConnectTicket>) -> usize {
        self.get(ticket)
            .map_or(0, |connection| connection.pending.len())
    }

    /// Sends a command. `false` if the connection is not open, or too many commands have no reply yet.
    pub(crate) fn send(
        &mut self,
        ticket: Option<ConnectTicket>,
        request: PendingRequest,
        words: &[&[u8]],
    ) -> bool {
        if self.pending_requests(ticket) >= PENDING_MAX {
            return false;
        }
        let Some(output) = ticket.and_then(|ticket| self.outbound.output(ticket)) else {
            return false;
        };
        write(output.tail(), words);
        if let Some(connection) = ticket.and_then(|ticket| self.outbound.get_mut(ticket))
            && connection.kind == ConnectionKind::Commands
        {
            connection.pending.push_back(request);
        }
        true
    }

    /// Closes a connection after sending the output of this turn: it may hold the REPLICAOF for a node
    /// that the sentinel is about to watch under another role.
    pub(crate) fn close_after_sending(&mut self, ticket: Option<ConnectTicket>) {
        if let Some(ticket) = ticket {
            self.outbound.close_after_sending(ticket, &mut self.actions);
        }
    }

    /// Closes a connection at once.
    pub(crate) fn close(&mut self, ticket: Option<ConnectTicket>) -> Option<NodeConnection> {
        self.outbound.close(ticket?, Close::Now, &mut self.actions)
    }

    /// Moves all requests to the event loop into `actions`.
    pub(crate) fn move_actions(&mut self, actions: &mut Vec<Action>) {
        self.outbound.close_unwanted(actions);
        actions.append(&mut self.actions);
    }

    /// Stores received bytes for `next_event`.
    pub(crate) fn on_bytes(&mut self, ticket: ConnectTicket, bytes: &[u8], now: Micros) {
        if let Some(connection) = self.outbound.get_mut(ticket) {
            connection.received_at = now;
            connection.reader.push(bytes);
        }
    }

    /// The next complete reply or message of a connection, if there is one.
    ///
    /// # Errors
    /// When the bytes are not valid RESP.
    pub(crate) fn next_event(
        &mut self,
        ticket: ConnectTicket,
    ) -> Result<Option<(NodeId, ConnectionEvent)>, BadReply> {
        let Some(connection) = self.outbound.get_mut(ticket) else {
            return Ok(None);
        };
        let value = connection.reader.pull()?;
        let to_event = |value| match connection.kind {
            ConnectionKind::Commands => match connection.pending.pop_front() {
                Some(request) => ConnectionEvent::Reply(request, value),
                None => ConnectionEvent::Message(value),
            },
            // This includes the replies to AUTH, CLIENT SETNAME and SUBSCRIBE, which do not matter.
            ConnectionKind::PubSub => ConnectionEvent::Message(value),
        };
        Ok(value.map(to_event).map(|event| (connection.node_id, event)))
    }
}

/// Appends a command in RESP.
fn write(out: &mut Vec<u8>, words: &[&[u8]]) {
    out.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}
