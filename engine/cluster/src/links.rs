//! The connections between this node and the others.
//!
//! Shape: each pair of nodes has two connections. A node sends on the one that it has opened, and answers PING and MEET
//! on the one that it has accepted.

use crate::message::FrameReader;
use crate::node::NodeKey;
use dovetail_base::{ConnId, Endpoint, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::machine::{Action, ConnectTicket};
use dovetail_seam::outbound::{OutboundConnections, Target};
use dovetail_seam::poller::{Close, PeerName, SocketInfo, SystemError};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The maximum number of inbound connections whose node has not identified itself, plus one for each known node.
/// Real nodes identify themselves at once, so the limit is rarely reached.
const STRANGERS_MAX: usize = 100;

/// The lowest ticket (the id of a connection attempt) that the bus uses. Lower tickets belong to the engine.
pub(crate) const FIRST_TICKET: ConnectTicket = ConnectTicket(1 << 63);

/// Identifies a connection of the bus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkId {
    /// A connection that this node has opened.
    Outbound(ConnectTicket),
    /// A connection that this node has accepted.
    Inbound(ConnId),
}

#[derive(Debug)]
struct Outbound {
    node: NodeKey,
    reads_provisional: bool,
    reader: FrameReader,
}

#[derive(Debug)]
struct Inbound {
    /// The node that has opened the connection, once it has identified itself.
    node: Option<NodeKey>,
    reads_provisional: bool,
    reader: FrameReader,
    output: ReplyBuf,
    unsent: usize,
    accepted_at: Micros,
    received_at: Micros,
    peer_ip: Option<IpAddr>,
    own_ip: Option<IpAddr>,
}

/// All connections of the cluster bus.
#[derive(Debug)]
pub(crate) struct Links {
    outbound: OutboundConnections<Outbound>,
    inbound: BTreeMap<ConnId, Inbound>,
    /// The number of accepted connections whose node has not identified itself.
    strangers: usize,
    /// The accepted connections that have output to send at the end of this iteration.
    to_send: Vec<ConnId>,
    actions: Vec<Action>,
    /// Whether new connections use TLS.
    pub(crate) uses_tls: bool,
}

fn ip_of(endpoint: &Endpoint) -> Option<IpAddr> {
    match endpoint {
        Endpoint::Ip(address) => Some(address.ip().to_canonical()),
        Endpoint::Unix(_) => None,
    }
}

impl Links {
    pub(crate) fn new(uses_tls: bool) -> Self {
        Self {
            outbound: OutboundConnections::with_tickets_from(FIRST_TICKET),
            inbound: BTreeMap::new(),
            strangers: 0,
            to_send: Vec::new(),
            actions: Vec::new(),
            uses_tls,
        }
    }

    /// Starts to connect to a node.
    pub(crate) fn connect(&mut self, node: NodeKey, to: SocketAddr) -> LinkId {
        let target = Target {
            peer: Endpoint::Ip(to),
            tls_host: self
                .uses_tls
                .then(|| PeerName::Supplied(to.ip().to_string())),
        };
        let link = Outbound {
            node,
            reads_provisional: false,
            reader: FrameReader::default(),
        };
        LinkId::Outbound(self.outbound.open(link, target, &mut self.actions))
    }

    /// Adds a connection that another node has opened. `nodes` is the number of known nodes.
    pub(crate) fn accept(&mut self, conn: ConnId, socket: &SocketInfo, now: Micros, nodes: usize) {
        if self.strangers >= STRANGERS_MAX + nodes {
            // Close the unidentified connection that has been silent for longest. A real node greets at once, so it
            // is not affected.
            let strangers = self.inbound.iter().filter(|(_, link)| link.node.is_none());
            let silent = strangers.min_by_key(|(conn, link)| (link.received_at, **conn));
            if let Some(silent) = silent.map(|(conn, _)| *conn) {
                self.close(LinkId::Inbound(silent));
            }
        }

        let link = Inbound {
            node: None,
            reads_provisional: false,
            reader: FrameReader::default(),
            output: ReplyBuf::new(),
            unsent: 0,
            accepted_at: now,
            received_at: now,
            peer_ip: ip_of(&socket.peer),
            own_ip: ip_of(&socket.local),
        };
        self.inbound.insert(conn, link);
        self.strangers += 1;
    }

    fn remove_inbound(&mut self, conn: ConnId) -> Option<Inbound> {
        let link = self.inbound.remove(&conn)?;
        self.strangers -= usize::from(link.node.is_none());
        Some(link)
    }

    /// Finds the bus connection with the poller's id `conn`.
    pub(crate) fn find(&self, conn: ConnId) -> Option<LinkId> {
        let accepted = || self.inbound.get(&conn).map(|_| LinkId::Inbound(conn));
        self.outbound
            .ticket_of(conn)
            .map(LinkId::Outbound)
            .or_else(accepted)
    }

    pub(crate) fn is_open(&self, link: LinkId) -> bool {
        match link {
            LinkId::Outbound(ticket) => self.outbound.is_open(ticket),
            LinkId::Inbound(conn) => self.inbound.contains_key(&conn),
        }
    }

    /// The number of connections.
    pub(crate) fn len(&self) -> usize {
        self.outbound.len() + self.inbound.len()
    }

    /// The memory of all connections in bytes.
    pub(crate) fn memory(&self) -> usize {
        let outbound = self.outbound.iter().map(|(ticket, link)| {
            size_of::<Outbound>() + link.reader.memory() + self.outbound.unsent(ticket)
        });
        let inbound = self.inbound.values();
        let inbound = inbound.map(|link| size_of::<Inbound>() + link.reader.memory() + link.unsent);
        outbound.sum::<usize>() + inbound.sum::<usize>()
    }

    /// Bytes that wait to be sent on a connection.
    pub(crate) fn unsent(&self, link: LinkId) -> usize {
        match link {
            LinkId::Outbound(ticket) => self.outbound.unsent(ticket),
            LinkId::Inbound(conn) => self.inbound.get(&conn).map_or(0, |link| link.unsent),
        }
    }

    fn accepted(&self, link: LinkId) -> Option<&Inbound> {
        match link {
            LinkId::Outbound(_) => None,
            LinkId::Inbound(conn) => self.inbound.get(&conn),
        }
    }

    /// When another node has opened this connection. `None` if this node has opened it.
    pub(crate) fn accepted_at(&self, link: LinkId) -> Option<Micros> {
        Some(self.accepted(link)?.accepted_at)
    }

    /// The node at the other end, if it is known.
    pub(crate) fn node_of(&self, link: LinkId) -> Option<NodeKey> {
        match link {
            LinkId::Outbound(ticket) => Some(self.outbound.get(ticket)?.node),
            LinkId::Inbound(conn) => self.inbound.get(&conn)?.node,
        }
    }

    /// Whether the other end has shown, on this connection, that it recognizes a provisional claim.
    pub(crate) fn reads_provisional(&self, link: LinkId) -> bool {
        match link {
            LinkId::Outbound(ticket) => {
                let link = self.outbound.get(ticket);
                link.is_some_and(|link| link.reads_provisional)
            }
            LinkId::Inbound(conn) => {
                let link = self.inbound.get(&conn);
                link.is_some_and(|link| link.reads_provisional)
            }
        }
    }

    /// Notes that the other end recognizes a provisional claim.
    pub(crate) fn note_reads_provisional(&mut self, link: LinkId) {
        match link {
            LinkId::Outbound(ticket) => {
                if let Some(link) = self.outbound.get_mut(ticket) {
                    link.reads_provisional = true;
                }
            }
            LinkId::Inbound(conn) => {
                if let Some(link) = self.inbound.get_mut(&conn) {
                    link.reads_provisional = true;
                }
            }
        }
    }

    /// Notes which member has opened the accepted connection `conn`.
    pub(crate) fn identify(&mut self, conn: ConnId, node: NodeKey) {
        if let Some(link) = self.inbound.get_mut(&conn)
            && link.node.replace(node).is_none()
        {
            self.strangers -= 1;
        }
    }

    /// The remote and the local IP address of an accepted connection.
    pub(crate) fn addresses(&self, link: LinkId) -> (Option<IpAddr>, Option<IpAddr>) {
        self.accepted(link)
            .map_or((None, None), |link| (link.peer_ip, link.own_ip))
    }

    /// Takes the frame reader out of a connection, to process newly arrived bytes. `put_reader` puts it back.
    pub(crate) fn take_reader(&mut self, link: LinkId, now: Micros) -> Option<FrameReader> {
        let reader = match link {
            LinkId::Outbound(ticket) => &mut self.outbound.get_mut(ticket)?.reader,
            LinkId::Inbound(conn) => {
                let link = self.inbound.get_mut(&conn)?;
                link.received_at = now;
                &mut link.reader
            }
        };
        Some(std::mem::take(reader))
    }

    /// Puts back the reader from [`Self::take_reader`], unless the connection was closed meanwhile.
    pub(crate) fn put_reader(&mut self, link: LinkId, reader: FrameReader) {
        let position = match link {
            LinkId::Outbound(ticket) => self.outbound.get_mut(ticket).map(|link| &mut link.reader),
            LinkId::Inbound(conn) => self.inbound.get_mut(&conn).map(|link| &mut link.reader),
        };
        if let Some(position) = position {
            *position = reader;
        }
    }

    /// Sends a message. Returns how many bytes wait to be sent now; `None` if the connection is not open.
    pub(crate) fn send(&mut self, link: LinkId, message: &[u8]) -> Option<usize> {
        match link {
            LinkId::Outbound(ticket) => {
                let output = self.outbound.output(ticket)?;
                output.tail().extend_from_slice(message);
                let waiting = output.len();
                Some(waiting + self.outbound.unsent(ticket))
            }
            LinkId::Inbound(conn) => {
                let link = self.inbound.get_mut(&conn)?;
                if link.output.is_empty() {
                    self.to_send.push(conn);
                }
                link.output.tail().extend_from_slice(message);
                Some(link.output.len() + link.unsent)
            }
        }
    }

    /// Closes a connection. There are no further events for it.
    pub(crate) fn close(&mut self, link: LinkId) {
        match link {
            LinkId::Outbound(ticket) => {
                self.outbound.close(ticket, Close::Now, &mut self.actions);
            }
            LinkId::Inbound(conn) => {
                if self.remove_inbound(conn).is_some() {
                    self.actions.push(Action::Close(conn, Close::Now));
                }
            }
        }
    }

    /// The accepted connections that have been silent since `before`.
    pub(crate) fn silent_since(&self, before: Micros) -> Vec<LinkId> {
        let silent = self
            .inbound
            .iter()
            .filter(|(_, link)| link.received_at < before);
        silent.map(|(conn, _)| LinkId::Inbound(*conn)).collect()
    }

    /// Records the event loop's answer to the connection attempt `ticket`: the id of the new connection, or an
    /// error.
    pub(crate) fn on_connect_started(
        &mut self,
        ticket: ConnectTicket,
        result: Result<ConnId, SystemError>,
    ) {
        self.outbound.on_connect_started(ticket, result);
    }

    /// Takes the next node for which a connection attempt has failed to start. Call it until it returns `None`.
    pub(crate) fn next_failed(&mut self) -> Option<NodeKey> {
        let (_, link, _) = self.outbound.next_failed()?;
        Some(link.node)
    }

    /// Notes that a connection opened by this node is ready. Returns the connection and its node.
    pub(crate) fn on_open(&mut self, conn: ConnId) -> Option<(LinkId, NodeKey)> {
        let (ticket, link) = self.outbound.on_open(conn)?;
        Some((LinkId::Outbound(ticket), link.node))
    }

    /// Removes a connection that has ended. Returns its node, if that is known, and whether this node had opened the
    /// connection.
    pub(crate) fn on_closed(&mut self, conn: ConnId) -> Option<(NodeKey, bool)> {
        if let Some((_, link)) = self.outbound.on_closed(conn) {
            return Some((link.node, true));
        }
        Some((self.remove_inbound(conn)?.node?, false))
    }

    /// Notes how many bytes the poller has not sent yet.
    pub(crate) fn on_unsent(&mut self, conn: ConnId, unsent: usize) {
        match self.inbound.get_mut(&conn) {
            Some(link) => link.unsent = unsent,
            None => {
                self.outbound.on_unsent(conn, unsent);
            }
        }
    }

    pub(crate) fn move_actions(&mut self, actions: &mut Vec<Action>) {
        self.outbound.close_unwanted(&mut self.actions);
        actions.append(&mut self.actions);
    }

    /// Gives the output of this iteration to the poller.
    pub(crate) fn send_output(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        self.outbound.send_output(send);
        for conn in self.to_send.drain(..) {
            if let Some(link) = self.inbound.get_mut(&conn)
                && !link.output.is_empty()
            {
                link.unsent = send(conn, &mut link.output);
                // An idle connection needs no buffer, and there may be thousands.
                link.output.clear(0);
            }
        }
    }

    pub(crate) fn check(&self) {
        self.outbound.check();
        let strangers = self.inbound.values().filter(|link| link.node.is_none());
        assert_eq!(
            strangers.count(),
            self.strangers,
            "connections of strangers"
        );
    }
}
