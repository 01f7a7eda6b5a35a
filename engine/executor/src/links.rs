//! Connections between the engine and replication links in the same process.
//!
//! Shape: such a connection has no socket. This module gives the engine the events that a poller would report for
//! it, and takes the output and the requests that a poller would get. So a link is served as a replica, or followed as
//! a primary, by the same code as another server.
//! Invariant: `Closed` is the last event of a connection, and each has one.

use super::outbound::Purpose;
use super::{Engine, NEVER};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_context::conn::Conn;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::machine::{Action, ConnectTicket, Outbox};
use dovetail_seam::poller::{Close, Endpoint, Event, Reading, SocketInfo};
use dovetail_seam::replication::{Boundary, LINK_HOST, LinkConnection, LinkEvent, LinkRole};

/// Events that are handled in a turn. Clients wait for the end of the turn.
const EVENTS_PER_TURN: usize = 64;

/// An open connection.
#[derive(Debug)]
struct Open {
    id: ConnId,
    connection: Box<dyn LinkConnection>,
    /// The engine takes no bytes if this is off.
    reading: Reading,
    /// What the engine was told about unsent output.
    unsent: usize,
    /// Where the output of this turn ends in the replication stream, if that is between two changes.
    boundary: Option<Boundary>,
}

/// All connections with links.
#[derive(Debug, Default)]
pub(super) struct LinkConnections {
    open: Vec<Open>,
    /// How many connections there have been.
    count: u32,
    /// The role that the links know. `None` before the dataset is loaded.
    role: Option<LinkRole>,
    /// More events wait than one turn handles.
    has_more: bool,
    /// What the engine has asked for in the last turn.
    actions: Vec<Action>,
}

impl LinkConnections {
    fn add(&mut self, connection: Box<dyn LinkConnection>) -> ConnId {
        self.count = self.count.wrapping_add(1);
        let id = ConnId::of_link(self.count);
        self.open.push(Open {
            id,
            connection,
            reading: Reading::On,
            unsent: 0,
            boundary: None,
        });
        id
    }

    fn get_mut(&mut self, id: ConnId) -> Option<&mut Open> {
        self.open.iter_mut().find(|open| open.id == id)
    }

    /// The next event of any connection that the engine reads from.
    fn next_event(&mut self) -> Option<(ConnId, LinkEvent)> {
        let mut reading = self.open.iter_mut().filter(|it| it.reading == Reading::On);
        reading.find_map(|open| Some((open.id, open.connection.next_event()?)))
    }

    /// A connection whose unsent output has another length than the engine knows.
    fn next_unsent(&mut self) -> Option<(ConnId, usize)> {
        self.open.iter_mut().find_map(|open| {
            let unsent = open.connection.unsent();
            let before = std::mem::replace(&mut open.unsent, unsent);
            (before != unsent).then_some((open.id, unsent))
        })
    }

    /// Gives output to a connection. Returns how much of all output the link may still need.
    fn send(&mut self, id: ConnId, output: &mut ReplyBuf) -> usize {
        let Some(open) = self.get_mut(id) else {
            return 0;
        };
        open.connection.send(output, open.boundary);
        open.unsent = open.connection.unsent();
        open.unsent
    }

    /// When the rest of the events must be handled.
    pub(super) fn due(&self) -> Micros {
        match self.has_more || !self.actions.is_empty() {
            true => Micros(0),
            false => NEVER,
        }
    }
}

impl Engine {
    /// Whether there are links that may have connections.
    #[inline]
    pub(super) fn has_links(&self) -> bool {
        !self.replication.added_links.is_empty()
    }

    /// Handles what has happened on all links. Runs before the other work at the end of a turn.
    pub(super) fn serve_links(&mut self, now: Now, out: &mut Outbox) {
        if self.is_loading() && self.link_connections.role.is_none() {
            return;
        }
        self.report_role_to_links();
        self.apply_link_actions(now, out);
        for link in &mut self.replication.added_links {
            while let Some(notice) = link.take_notice() {
                let level = match notice.is_problem {
                    true => LogLevel::Warning,
                    false => LogLevel::Notice,
                };
                (self.host).log(log_event::REPLICATION_LOG.at(level), &notice.text);
            }
        }
        while let Some(connection) = self.next_link_connection() {
            self.accept_link(now, connection);
        }
        let mut handled = 0;
        while handled < EVENTS_PER_TURN
            && let Some((id, event)) = self.link_connections.next_event()
        {
            handled += 1;
            match event {
                // The bytes before it are executed in this turn.
                LinkEvent::Closed => {
                    let close = Action::Close(id, Close::Now);
                    self.link_connections.actions.push(close);
                }
                _ => self.on_link_event(now, id, event, out),
            }
        }
        self.link_connections.has_more = handled == EVENTS_PER_TURN;
        while let Some((conn, unsent)) = self.link_connections.next_unsent() {
            let event = match unsent {
                0 => Event::Drained { conn },
                _ => Event::Stalled { conn, unsent },
            };
            self.handle_event(now, event, out);
        }
    }

    fn on_link_event(&mut self, now: Now, conn: ConnId, event: LinkEvent, out: &mut Outbox) {
        let event = match event {
            LinkEvent::Received(mut bytes) => {
                let bytes = &mut bytes;
                return self.handle_event(now, Event::Received { conn, bytes }, out);
            }
            LinkEvent::Alive => Event::Drained { conn },
            LinkEvent::Closed => {
                self.link_connections.open.retain(|open| open.id != conn);
                let result = Ok(());
                Event::Closed { conn, result }
            }
        };
        self.handle_event(now, event, out);
    }

    /// A replica does not send changes to a log from which it may have got them: its links lose their connections.
    fn report_role_to_links(&mut self) {
        let role = match self.replication.is_replica() {
            true => LinkRole::Replica,
            false if self.replication.must_compare => LinkRole::ReturnedPrimary,
            false => LinkRole::Primary,
        };
        if self.link_connections.role.replace(role) == Some(role) {
            return;
        }
        for link in &mut self.replication.added_links {
            link.set_role(role);
        }
        let is_replica = role == LinkRole::Replica;
        let rows = self.replication.replicas.iter().map(|row| row.conn);
        let links: Vec<_> = rows.filter(|conn| conn.is_link() && is_replica).collect();
        for conn in links {
            self.clients.close_now(conn);
        }
    }

    fn next_link_connection(&mut self) -> Option<Box<dyn LinkConnection>> {
        let mut links = self.replication.added_links.iter_mut();
        links.find_map(|link| link.accept())
    }

    /// A link asks for the changes of this server. It needs no password, because it is a part of the process.
    fn accept_link(&mut self, now: Now, connection: Box<dyn LinkConnection>) {
        let id = self.link_connections.add(connection);
        let client_id = self.clients.take_client_id();
        let conn = Conn::new(id, client_id, link_socket_info(), now.monotonic);
        self.clients.add_detached(Box::new(conn));
    }

    /// Connects to a link as to a primary. `None` if no link can be followed.
    pub(super) fn connect_to_link(&mut self) -> Option<(ConnectTicket, ConnId)> {
        let mut links = self.replication.added_links.iter_mut();
        let connection = links.find_map(|link| link.connect())?;
        let id = self.link_connections.add(connection);
        Some((self.outbound.open_internal(Purpose::Primary, id), id))
    }

    /// Takes the requests that concern links out of those for the event loop. They are carried out when the next turn
    /// ends, after the output of this one was sent.
    pub(super) fn keep_link_actions(&mut self, out: &mut Outbox) {
        let is_for_link = |action: &mut Action| match action {
            Action::Pause(conn, _) | Action::Close(conn, _) => conn.is_link(),
            _ => false,
        };
        let kept = out.actions.extract_if(.., is_for_link);
        self.link_connections.actions.extend(kept);
    }

    fn apply_link_actions(&mut self, now: Now, out: &mut Outbox) {
        for action in std::mem::take(&mut self.link_connections.actions) {
            match action {
                Action::Pause(conn, reading) => {
                    if let Some(open) = self.link_connections.get_mut(conn) {
                        open.reading = reading;
                    }
                }
                Action::Close(conn, _) if self.link_connections.get_mut(conn).is_some() => {
                    self.on_link_event(now, conn, LinkEvent::Closed, out);
                }
                _ => {}
            }
        }
    }

    /// Sends all replies: those for links to them, and the others with `send`.
    pub(super) fn send_replies_and_serve_links(
        &mut self,
        send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
    ) {
        let mut connections = std::mem::take(&mut self.link_connections);
        for open in &mut connections.open {
            open.boundary = self.replication.boundary_for(open.id);
        }
        self.send_all_replies(&mut |conn, output| match conn.is_link() {
            true => {
                let unsent = connections.send(conn, output);
                output.clear(usize::MAX);
                unsent
            }
            false => send(conn, output),
        });
        self.link_connections = connections;
    }
}

pub(super) fn link_socket_info() -> SocketInfo {
    let here = Endpoint::Unix(LINK_HOST.to_owned());
    SocketInfo {
        peer: here.clone(),
        local: here,
        descriptor: -1,
    }
}
