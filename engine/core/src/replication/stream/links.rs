//! Connections between the engine and its replication link in the same process.
//!
//! Shape: such a connection has no socket. This module acts as its poller: it reports the events to the engine, and
//! takes the engine's output and actions. So the code that serves a replica or follows a primary also works for a
//! link.
//! Invariant: every connection ends with exactly one `Closed` event.

use crate::before_sleep::{Due, Trigger};
use crate::client::{Conn, no_socket, send_all_replies};
use crate::outbound::Purpose;
use crate::server_state::ServerState;
use crate::{AT_ONCE, NEVER};
use dovetail_base::ConnId;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::machine::{Action, ConnectTicket};
use dovetail_seam::poller::{Close, Event, Reading};
use dovetail_seam::replication::{
    Boundary, LINK_HOST, LinkConnection, LinkEvent, LinkRole, LinkUpdate,
};

/// The maximum number of events of links per iteration. It limits how long clients wait for the end of the iteration.
const EVENTS_PER_ITERATION: usize = 64;

/// An open connection.
#[derive(Debug)]
struct OpenConnection {
    id: ConnId,
    connection: Box<dyn LinkConnection>,
    /// Whether the engine reads from this connection, or has paused it.
    reading: Reading,
    /// The bytes of unsent output, as last reported to the engine.
    unsent: usize,
    /// Where the output of this iteration ends in the replication stream, if that is between two changes.
    boundary: Option<Boundary>,
}

/// All connections with links.
#[derive(Debug, Default)]
pub(crate) struct Links {
    open: Vec<OpenConnection>,
    /// The number of connections opened so far; it gives each new one its id.
    count: u32,
    /// The role of this server as last reported to the link. `None` before the dataset is loaded.
    role: Option<LinkRole>,
    /// How many events were handled in this iteration.
    handled: usize,
    /// The actions that the engine has asked for in the last iteration.
    actions: Vec<Action>,
}

impl Links {
    fn add(&mut self, connection: Box<dyn LinkConnection>) -> ConnId {
        self.count = self.count.wrapping_add(1);
        let id = ConnId::of_link(self.count);
        self.open.push(OpenConnection {
            id,
            connection,
            reading: Reading::On,
            unsent: 0,
            boundary: None,
        });
        id
    }

    fn find_open(&mut self, id: ConnId) -> Option<&mut OpenConnection> {
        self.open.iter_mut().find(|open| open.id == id)
    }

    /// Tells the link the role of this server. Returns false if it is not served yet, because the dataset is being loaded.
    pub(crate) fn begin_iteration(&mut self, server: &mut ServerState) -> bool {
        if server.is_loading() && self.role.is_none() {
            return false;
        }
        self.report_role(server);
        self.handled = 0;
        true
    }

    /// Takes the actions that concern links out of the event loop's `actions`. They are carried out when the next
    /// iteration ends, after the output of this iteration was sent.
    pub(crate) fn keep_actions(&mut self, actions: &mut Vec<Action>) {
        let is_for_link = |action: &mut Action| match action {
            Action::Pause(conn, _) | Action::Close(conn, _) => conn.is_link(),
            _ => false,
        };
        self.actions.extend(actions.extract_if(.., is_for_link));
    }

    /// Carries out the last iteration's requests to pause or close connections of links. Returns the closed connections.
    pub(crate) fn close_requested(&mut self) -> Vec<ConnId> {
        let mut closed = Vec::new();
        for action in std::mem::take(&mut self.actions) {
            match action {
                Action::Pause(conn, reading) => {
                    if let Some(open) = self.find_open(conn) {
                        open.reading = reading;
                    }
                }
                Action::Close(conn, _) => closed.extend(
                    self.open
                        .extract_if(.., |open| open.id == conn)
                        .map(|open| open.id),
                ),
                _ => {}
            }
        }
        closed
    }

    /// Logs the notices of the link, and accepts the connections on which it asks for the changes of this server.
    pub(crate) fn accept_new(&mut self, server: &mut ServerState) {
        let Some(open) = &mut server.replication.link else {
            return;
        };

        let now = server.now.monotonic;
        while let Some(update) = open.link.next_update(now) {
            match update {
                LinkUpdate::Notice(notice) => {
                    let level = if notice.is_problem {
                        LogLevel::Warning
                    } else {
                        LogLevel::Notice
                    };
                    let event = log_event::REPLICATION_LOG.at(level);
                    server.host.log(event, &notice.text);
                }
                // A link needs no password, because it is a part of the process.
                LinkUpdate::Connected(connection) => {
                    let id = self.add(connection);
                    let client_id = server.clients.take_client_id();
                    let conn = Conn::new(id, client_id, no_socket(LINK_HOST), now);
                    server.clients.add_detached(Box::new(conn));
                }
            }
        }
    }

    /// The next input from a link, with its connection. An input without bytes is only a sign of life.
    pub(crate) fn next_input(&mut self) -> Option<(ConnId, Option<Vec<u8>>)> {
        while self.handled < EVENTS_PER_ITERATION {
            let mut reading = self
                .open
                .iter_mut()
                .filter(|open| open.reading == Reading::On);
            let (id, event) =
                reading.find_map(|open| Some((open.id, open.connection.next_event()?)))?;
            self.handled += 1;
            match event {
                LinkEvent::Received(bytes) => return Some((id, Some(bytes))),
                LinkEvent::Alive => return Some((id, None)),
                // Close later, so that the bytes received before this event are executed in this iteration.
                LinkEvent::Closed => self.actions.push(Action::Close(id, Close::Now)),
            }
        }
        None
    }

    /// Sends all replies: directly to the links for their connections, and through `send` for all others.
    pub(crate) fn send_all_replies(
        &mut self,
        server: &mut ServerState,
        send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
    ) {
        for open in &mut self.open {
            open.boundary = server.replication.boundary_for(open.id);
        }
        send_all_replies(server, &mut |conn, output| {
            if conn.is_link() {
                let unsent = self.send(conn, output);
                output.clear(usize::MAX);
                unsent
            } else {
                send(conn, output)
            }
        });
    }

    /// Returns `Stalled` or `Drained` for the next connection whose amount of unsent output has changed.
    pub(crate) fn next_unsent(&mut self) -> Option<Event<'static>> {
        self.open.iter_mut().find_map(|open| {
            let unsent = open.connection.unsent();
            let before = std::mem::replace(&mut open.unsent, unsent);
            let conn = open.id;
            (before != unsent).then_some(match unsent {
                0 => Event::Drained { conn },
                _ => Event::Stalled { conn, unsent },
            })
        })
    }

    /// Passes output to a link's connection. Returns how many bytes of its output still count as unsent.
    fn send(&mut self, id: ConnId, output: &mut ReplyBuf) -> usize {
        let Some(open) = self.find_open(id) else {
            return 0;
        };
        open.connection.send(output, open.boundary);
        open.unsent = open.connection.unsent();
        open.unsent
    }

    /// When links must be served next: at once if events or actions are left over from this iteration, otherwise never.
    pub(crate) fn due(&self, server: &ServerState) -> Due {
        let deadline = if self.handled == EVENTS_PER_ITERATION || !self.actions.is_empty() {
            AT_ONCE
        } else {
            NEVER
        };
        // A link is polled.
        Due::only_at(deadline).and_after(Trigger::Request, server.replication.has_link())
    }

    /// Tells the link this server's role. A replica also closes its connections, so that it does not send changes
    /// back to the log that they may have come from.
    fn report_role(&mut self, server: &mut ServerState) {
        let role = server.replication.link_role();
        if self.role.replace(role) == Some(role) {
            return;
        }
        if let Some(open) = &mut server.replication.link {
            open.link.set_role(role);
        }

        let links = server
            .replication
            .replicas
            .conns(&|row| row.conn.is_link() && role == LinkRole::Replica);
        for conn in links {
            server.clients.close_now(conn);
        }
    }

    /// Connects to a link as to a primary. `None` if no link can be followed.
    pub(in crate::replication) fn connect_to_link(
        &mut self,
        server: &mut ServerState,
    ) -> Option<(ConnectTicket, ConnId)> {
        let upstream = server.replication.link.as_mut()?.link.upstream()?;
        let id = self.add(upstream.connect());
        Some((
            server.outbound.open_internal(Purpose::Primary.into(), id),
            id,
        ))
    }
}
