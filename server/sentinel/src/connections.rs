//! Commands and replies on the connections to the watched servers and to other sentinels.
//!
//! Shape: replies arrive in the order of the commands, so a queue tells which reply belongs to which command.

use crate::ids::{NodeId, PrimaryId};
use dovetail_base::{ConnId, Micros};
use dovetail_resp::{BadReply, Protocol, Reply, Value, ValueReader};
use dovetail_seam::machine::{Action, ConnectTicket};
use dovetail_seam::outbound::{OutboundConnections, Target};
use dovetail_seam::poller::{Close, Endpoint, PeerName};
use std::collections::VecDeque;
use std::net::IpAddr;

/// The largest number of commands without a reply on one connection.
const PENDING_MAX: usize = 100;
/// The size limit for a reply. It leaves room for the INFO of a primary with very many replicas.
const REPLY_BYTES_MAX: usize = 1024 * 1024;

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionKind {
    /// For commands and their replies.
    Commands,
    /// For the hellos of other sentinels, which arrive as pub/sub messages.
    PubSub,
}

/// A command that was sent and has no reply yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PendingRequest {
    /// The reply does not matter.
    ReplyIgnored,
    Auth,
    Ping,
    Info,
    /// SENTINEL IS-MASTER-DOWN-BY-ADDR about this primary.
    DownReport(PrimaryId),
    /// SENTINEL MASTER, to confirm the epoch in a hello about this primary.
    ClaimedEpoch(PrimaryId),
    /// SENTINEL GET-MASTER-ADDR-BY-NAME, to confirm the address in that hello.
    ClaimedAddress(PrimaryId),
    /// The MULTI/EXEC with REPLICAOF that makes a server a primary or a replica.
    RoleChange,
    /// FAILOVER TO, in the failover with this epoch.
    FailoverTo(u64),
}

impl PendingRequest {
    /// Whether an error reply to this command is written to the server's log.
    pub(crate) const fn logs_errors(self) -> bool {
        matches!(self, Self::Auth | Self::RoleChange | Self::FailoverTo(_))
    }
}

/// The state of one connection to a node.
#[derive(Debug)]
pub(crate) struct NodeConnection {
    node_id: NodeId,
    kind: ConnectionKind,
    /// The address to which the name of the node resolved when this connection was opened.
    pub(crate) peer: Endpoint,
    pub(crate) started_at: Micros,
    /// When the last bytes arrived.
    pub(crate) received_at: Micros,
    /// This sentinel's local IP address on the connection. Hello messages announce it, unless `announce-ip` is set.
    pub(crate) own_ip: Option<IpAddr>,
    reader: ValueReader,
    pending: VecDeque<PendingRequest>,
}

/// A reply or a pub/sub message that has arrived on a connection.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) from: NodeId,
    /// The command that `value` answers. `None` if no command is pending, which is always so on a pub/sub connection.
    pub(crate) request: Option<PendingRequest>,
    pub(crate) value: Value,
}

/// The connections to all nodes.
#[derive(Debug)]
pub(crate) struct NodeConnections {
    pub(crate) outbound: OutboundConnections<NodeConnection>,
    /// Actions that the event loop has yet to perform on these connections.
    actions: Vec<Action>,
    /// Whether the connections are encrypted.
    uses_tls: bool,
}

impl NodeConnections {
    /// An empty set of connections.
    pub(crate) fn new(uses_tls: bool) -> Self {
        Self {
            outbound: OutboundConnections::default(),
            actions: Vec::new(),
            uses_tls,
        }
    }

    /// Starts to connect to the endpoint `peer`. `host` is its hostname or IP address as configured.
    pub(crate) fn open(
        &mut self,
        node_id: NodeId,
        kind: ConnectionKind,
        host: &PeerName,
        peer: Endpoint,
        own_ip: Option<IpAddr>,
        now: Micros,
    ) -> ConnectTicket {
        let connection = NodeConnection {
            node_id,
            kind,
            peer: peer.clone(),
            started_at: now,
            received_at: now,
            own_ip,
            reader: ValueReader::new(REPLY_BYTES_MAX),
            pending: VecDeque::new(),
        };
        let tls_host = self.uses_tls.then(|| host.clone());
        let target = Target { peer, tls_host };
        self.outbound.open(connection, target, &mut self.actions)
    }

    /// Looks up the connection that `ticket` identifies; `None` if it no longer exists.
    pub(crate) fn connection(&self, ticket: Option<ConnectTicket>) -> Option<&NodeConnection> {
        self.outbound.get(ticket?)
    }

    /// Whether the connection that `ticket` identifies is established, so that commands can be sent on it.
    pub(crate) fn is_open(&self, ticket: Option<ConnectTicket>) -> bool {
        ticket.is_some_and(|ticket| self.outbound.is_open(ticket))
    }

    /// The number of commands that have no reply yet.
    pub(crate) fn pending_requests(&self, ticket: Option<ConnectTicket>) -> usize {
        self.connection(ticket)
            .map_or(0, |connection| connection.pending.len())
    }

    /// Sends a command. `false` if the connection is not open, or too many commands have no reply yet.
    pub(crate) fn send(
        &mut self,
        ticket: Option<ConnectTicket>,
        request: PendingRequest,
        command: &str,
        rest: &[&[u8]],
    ) -> bool {
        if self.pending_requests(ticket) >= PENDING_MAX {
            return false;
        }
        let Some(buf) = ticket.and_then(|ticket| self.outbound.output(ticket)) else {
            return false;
        };

        let protocol = Protocol::Resp2;
        Reply { buf, protocol }.bulks([&[command.as_bytes()], rest].concat());
        if let Some(connection) = ticket.and_then(|ticket| self.outbound.get_mut(ticket))
            && connection.kind == ConnectionKind::Commands
        {
            connection.pending.push_back(request);
        }
        true
    }

    /// Closes a connection after sending the output of this iteration. That output may contain a REPLICAOF for a node
    /// whose role is about to change.
    pub(crate) fn close_after_sending(&mut self, ticket: Option<ConnectTicket>) {
        if let Some(ticket) = ticket {
            self.outbound.close_after_sending(ticket, &mut self.actions);
        }
    }

    /// Closes a connection at once.
    pub(crate) fn close_now(&mut self, ticket: Option<ConnectTicket>) {
        if let Some(ticket) = ticket {
            self.outbound.close(ticket, Close::Now, &mut self.actions);
        }
    }

    /// Records that a connection has opened. Returns its node and its purpose; `None` if it was closed meanwhile.
    pub(crate) fn note_open(
        &mut self,
        conn: ConnId,
        now: Micros,
    ) -> Option<(NodeId, ConnectionKind)> {
        let (_, connection) = self.outbound.on_open(conn)?;
        connection.received_at = now;
        Some((connection.node_id, connection.kind))
    }

    /// Moves all pending actions for the event loop into `actions`.
    pub(crate) fn move_actions(&mut self, actions: &mut Vec<Action>) {
        self.outbound.close_unwanted(actions);
        actions.append(&mut self.actions);
    }

    /// Stores received bytes for `next_arrival`.
    pub(crate) fn on_bytes(&mut self, ticket: ConnectTicket, bytes: &[u8], now: Micros) {
        if let Some(connection) = self.outbound.get_mut(ticket) {
            connection.received_at = now;
            connection.reader.push(bytes);
        }
    }

    /// The next complete reply or message of a connection, if there is one. Fails if the bytes are not valid RESP.
    pub(crate) fn next_arrival(
        &mut self,
        ticket: ConnectTicket,
    ) -> Result<Option<Arrival>, BadReply> {
        let Some(connection) = self.outbound.get_mut(ticket) else {
            return Ok(None);
        };
        Ok(connection.reader.pull()?.map(|value| Arrival {
            from: connection.node_id,
            request: connection.pending.pop_front(),
            value,
        }))
    }
}
