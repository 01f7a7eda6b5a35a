//! Connections that a machine opens to other servers.
//!
//! Shape: a [`ConnectTicket`] names a connection from the request to connect until its end. The poller's
//! [`ConnId`] follows when the attempt has begun. The machine passes on the events of the poller, and stores a
//! `T` with each connection, which tells what the connection is for.
//! Invariant: a connection that has ended, or that the machine has closed, has no row any more. Late events for
//! it find nothing.

use crate::machine::{Action, ConnectTicket};
use crate::poller::{Close, Endpoint, PeerName, Reading, SystemError};
use dovetail_base::ConnId;
use dovetail_resp::ReplyBuf;
use std::collections::{BTreeMap, VecDeque};

/// The server to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The address of the server.
    pub peer: Endpoint,
    /// The name of the server, if the connection is encrypted; `None` connects without TLS.
    pub tls_host: Option<PeerName>,
}

/// The progress of opening an outgoing connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The event loop was asked to connect.
    Requested,
    /// The poller is connecting.
    Connecting(ConnId),
    /// The connection is open.
    Open(ConnId),
}

#[derive(Debug)]
struct Connection<T> {
    data: T,
    stage: Stage,
    output: ReplyBuf,
    /// How many bytes the poller has accepted for this connection but not sent yet.
    unsent: usize,
    /// See [`OutboundConnections::set_held`].
    is_held: bool,
}

/// All connections that a machine has opened.
#[derive(Debug)]
pub struct OutboundConnections<T> {
    connections: BTreeMap<ConnectTicket, Connection<T>>,
    tickets_by_conn: BTreeMap<ConnId, ConnectTicket>,
    tickets_issued: u64,
    /// Connections that may have output to send this iteration.
    to_send: Vec<ConnectTicket>,
    /// The last output of connections that were closed in this iteration.
    last_output: Vec<(ConnId, ReplyBuf)>,
    /// Connections that the event loop could not even begin to open.
    failed: VecDeque<(ConnectTicket, SystemError)>,
    /// Connections that are no longer in the table, and that the poller must still close.
    unwanted: Vec<(ConnId, Close)>,
}

impl<T> Default for OutboundConnections<T> {
    fn default() -> Self {
        Self {
            connections: BTreeMap::new(),
            tickets_by_conn: BTreeMap::new(),
            tickets_issued: 0,
            to_send: Vec::new(),
            last_output: Vec::new(),
            failed: VecDeque::new(),
            unwanted: Vec::new(),
        }
    }
}

/// The operations that the machine calls to open, use and close connections.
impl<T> OutboundConnections<T> {
    /// An empty table whose tickets begin at `first`, so that two machines on one event loop never use the same
    /// ticket.
    #[must_use]
    pub fn with_tickets_from(first: ConnectTicket) -> Self {
        Self {
            tickets_issued: first.0,
            ..Self::default()
        }
    }

    /// Opens a connection to `target`.
    pub fn open(&mut self, data: T, target: Target, actions: &mut Vec<Action>) -> ConnectTicket {
        let ticket = self.add(data);
        let Target { peer, tls_host } = target;
        actions.push(Action::Connect {
            ticket,
            peer,
            tls_host,
        });
        ticket
    }

    /// Adds a connection inside the process, which already has an id. Its events come from the machine, not the
    /// poller.
    pub fn open_internal(&mut self, data: T, conn: ConnId) -> ConnectTicket {
        let ticket = self.add(data);
        self.on_connect_started(ticket, Ok(conn));
        ticket
    }

    fn add(&mut self, data: T) -> ConnectTicket {
        self.tickets_issued += 1;
        let ticket = ConnectTicket(self.tickets_issued);
        let connection = Connection {
            data,
            stage: Stage::Requested,
            output: ReplyBuf::new(),
            unsent: 0,
            is_held: false,
        };
        self.connections.insert(ticket, connection);
        ticket
    }

    /// The data that the caller has stored with a connection.
    #[must_use]
    pub fn get(&self, ticket: ConnectTicket) -> Option<&T> {
        Some(&self.connections.get(&ticket)?.data)
    }

    /// The data that the caller has stored with a connection, for changing them.
    pub fn get_mut(&mut self, ticket: ConnectTicket) -> Option<&mut T> {
        Some(&mut self.connections.get_mut(&ticket)?.data)
    }

    /// The number of connections, including those that are not open yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.connections.len()
    }

    /// Whether there are no connections.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    /// All connections, with what the machine has stored with them.
    pub fn iter(&self) -> impl Iterator<Item = (ConnectTicket, &T)> {
        let all = self.connections.iter();
        all.map(|(ticket, connection)| (*ticket, &connection.data))
    }

    /// Whether the connection is established, so that output can be written to it.
    #[must_use]
    pub fn is_open(&self, ticket: ConnectTicket) -> bool {
        self.open_conn(ticket).is_some() && !self.connections[&ticket].is_held
    }

    /// While a connection is held, it does not count as open, and takes no output. What it has got before is sent.
    pub fn set_held(&mut self, ticket: ConnectTicket, is_held: bool) {
        if let Some(connection) = self.connections.get_mut(&ticket) {
            connection.is_held = is_held;
        }
    }

    fn open_conn(&self, ticket: ConnectTicket) -> Option<ConnId> {
        match self.connections.get(&ticket)?.stage {
            Stage::Open(conn) => Some(conn),
            Stage::Requested | Stage::Connecting(_) => None,
        }
    }

    /// The output buffer of an open connection. Its contents are sent at the end of the iteration.
    pub fn output(&mut self, ticket: ConnectTicket) -> Option<&mut ReplyBuf> {
        let connection = self.connections.get_mut(&ticket)?;
        if !matches!(connection.stage, Stage::Open(_)) || connection.is_held {
            return None;
        }
        if connection.output.is_empty() {
            self.to_send.push(ticket);
        }
        Some(&mut connection.output)
    }

    /// How many output bytes of earlier iterations the poller has not sent yet, as last reported to [`Self::on_unsent`].
    #[must_use]
    pub fn unsent(&self, ticket: ConnectTicket) -> usize {
        let connection = self.connections.get(&ticket);
        connection.map_or(0, |connection| connection.unsent)
    }

    /// Closes a connection and drops the output of this iteration. There are no further events for it.
    pub fn close(
        &mut self,
        ticket: ConnectTicket,
        how: Close,
        actions: &mut Vec<Action>,
    ) -> Option<T> {
        let connection = self.connections.remove(&ticket)?;
        self.failed.retain(|(failed, _)| *failed != ticket);
        if let Stage::Connecting(conn) | Stage::Open(conn) = connection.stage {
            let named = self.tickets_by_conn.remove(&conn);
            debug_assert_eq!(named, Some(ticket), "the connection that {conn:?} names");
            actions.push(Action::Close(conn, how));
        }
        Some(connection.data)
    }

    /// Closes a connection after sending the output of this iteration. There are no further events for it.
    pub fn close_after_sending(&mut self, ticket: ConnectTicket, actions: &mut Vec<Action>) {
        if let Some(connection) = self.connections.get_mut(&ticket)
            && let Stage::Open(conn) = connection.stage
            && !connection.output.is_empty()
        {
            let output = std::mem::take(&mut connection.output);
            self.last_output.push((conn, output));
            let named = self.tickets_by_conn.remove(&conn);
            debug_assert_eq!(named, Some(ticket), "the connection that {conn:?} names");
            self.connections.remove(&ticket);
        } else {
            self.close(ticket, Close::Now, actions);
        }
    }

    /// Closes a connection as if the other server had done so: the machine still gets its `Closed` event.
    pub fn disconnect(&self, ticket: ConnectTicket, actions: &mut Vec<Action>) {
        let conn = self.open_conn(ticket);
        actions.extend(conn.map(|conn| Action::Close(conn, Close::Now)));
    }

    /// Stops or resumes reading from a connection.
    pub fn read(&self, ticket: ConnectTicket, reading: Reading, actions: &mut Vec<Action>) {
        let conn = self.open_conn(ticket);
        actions.extend(conn.map(|conn| Action::Pause(conn, reading)));
    }

    /// Whether any connection waits to be closed by [`Self::close_unwanted`] or reported by [`Self::next_failed`].
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.failed.is_empty() || !self.unwanted.is_empty()
    }

    /// Adds an [`Action`] to close each removed connection that the poller still has open. Call it in every iteration.
    pub fn close_unwanted(&mut self, actions: &mut Vec<Action>) {
        let unwanted = self.unwanted.drain(..);
        actions.extend(unwanted.map(|(conn, how)| Action::Close(conn, how)));
    }

    /// Removes and returns a connection whose attempt could not start. Call it in every iteration until it returns
    /// `None`.
    pub fn next_failed(&mut self) -> Option<(ConnectTicket, T, SystemError)> {
        let (ticket, error) = self.failed.pop_front()?;
        debug_assert!(
            self.connections.contains_key(&ticket),
            "further failures would not be reported in this iteration"
        );
        let connection = self.connections.remove(&ticket)?;
        Some((ticket, connection.data, error))
    }

    /// Asserts that each connection can be found by its [`ConnId`], so that its events arrive.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub fn check(&self) {
        let mut named = 0;
        for (ticket, connection) in &self.connections {
            if let Stage::Connecting(conn) | Stage::Open(conn) = connection.stage {
                assert_eq!(self.ticket_of(conn), Some(*ticket), "the owner of {conn:?}");
                named += 1;
            }
        }
        assert_eq!(self.tickets_by_conn.len(), named, "the number of ids");

        let named_last = self.last_output.iter().map(|(conn, _)| conn);
        for conn in named_last.chain(self.unwanted.iter().map(|(conn, _)| conn)) {
            assert!(
                !self.tickets_by_conn.contains_key(conn),
                "{conn:?} will be closed, but the machine still uses it"
            );
        }

        for (ticket, connection) in &self.connections {
            assert!(
                ticket.0 <= self.tickets_issued,
                "{ticket:?} will be given to a second connection"
            );
            assert!(
                matches!(connection.stage, Stage::Open(_))
                    || (connection.output.is_empty() && connection.unsent == 0),
                "{ticket:?} has output, but is not open"
            );
        }
        for (ticket, _) in &self.failed {
            assert!(
                self.connections.contains_key(ticket),
                "the failure of {ticket:?} would be reported, but nothing waits for it"
            );
        }
    }

    /// Gives the output of all connections to the poller.
    pub fn send_output(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        for ticket in self.to_send.drain(..) {
            if let Some(connection) = self.connections.get_mut(&ticket)
                && let Stage::Open(conn) = connection.stage
                && !connection.output.is_empty()
            {
                connection.unsent = send(conn, &mut connection.output);
                debug_assert!(
                    connection.output.is_empty(),
                    "a part of the output would be sent again"
                );
                // Free the buffer: a node of a large cluster has a thousand connections, and idle ones need none.
                connection.output.clear(0);
            }
        }

        // The machine has closed these connections: send their last output, and then close them.
        for (conn, mut output) in self.last_output.drain(..) {
            let _unsent = send(conn, &mut output);
            self.unwanted.push((conn, Close::Graceful));
        }
    }
}

/// Handlers for the events of the poller. They return `None` for a connection that is not in this table.
impl<T> OutboundConnections<T> {
    /// The ticket of the connection whose id in the poller is `conn`.
    #[must_use]
    pub fn ticket_of(&self, conn: ConnId) -> Option<ConnectTicket> {
        self.tickets_by_conn.get(&conn).copied()
    }

    /// Records the start of a connection attempt: the poller's id of the connection, or the error.
    pub fn on_connect_started(
        &mut self,
        ticket: ConnectTicket,
        result: Result<ConnId, SystemError>,
    ) {
        match (result, self.connections.get_mut(&ticket)) {
            (Ok(conn), Some(connection)) => {
                debug_assert_eq!(
                    connection.stage,
                    Stage::Requested,
                    "there are two attempts for {ticket:?}"
                );
                connection.stage = Stage::Connecting(conn);
                let former = self.tickets_by_conn.insert(conn, ticket);
                debug_assert_eq!(former, None, "{conn:?} names another connection");
            }
            // The machine has closed the connection in the meantime.
            (Ok(conn), None) => self.unwanted.push((conn, Close::Now)),
            (Err(error), Some(_)) => self.failed.push_back((ticket, error)),
            (Err(_), None) => {}
        }
    }

    /// Marks a connection as established. Returns its ticket and its data.
    pub fn on_open(&mut self, conn: ConnId) -> Option<(ConnectTicket, &mut T)> {
        let ticket = self.ticket_of(conn)?;
        let connection = self.connections.get_mut(&ticket)?;
        debug_assert_eq!(
            connection.stage,
            Stage::Connecting(conn),
            "a connection opens once"
        );
        connection.stage = Stage::Open(conn);
        Some((ticket, &mut connection.data))
    }

    /// Notes how many bytes of the output the poller has not sent yet.
    pub fn on_unsent(&mut self, conn: ConnId, unsent: usize) -> Option<(ConnectTicket, &mut T)> {
        let ticket = self.ticket_of(conn)?;
        let connection = self.connections.get_mut(&ticket)?;
        debug_assert_eq!(
            connection.stage,
            Stage::Open(conn),
            "nothing was sent on this connection"
        );
        connection.unsent = unsent;
        Some((ticket, &mut connection.data))
    }

    /// Removes a connection that was closed, or could not be opened. Returns its ticket and its data.
    pub fn on_closed(&mut self, conn: ConnId) -> Option<(ConnectTicket, T)> {
        let ticket = self.tickets_by_conn.remove(&conn)?;
        debug_assert!(
            self.connections.contains_key(&ticket),
            "the machine would not learn that the connection has ended"
        );
        Some((ticket, self.connections.remove(&ticket)?.data))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONN: ConnId = conn(1);
    const ERROR: SystemError = SystemError {
        op: "socket",
        errno: 24,
    };

    const fn conn(slot: u32) -> ConnId {
        ConnId {
            slot,
            generation: 0,
        }
    }

    /// Connections with their names, and the requests to the event loop.
    #[derive(Default)]
    struct Rig {
        outbound: OutboundConnections<&'static str>,
        actions: Vec<Action>,
    }

    impl Rig {
        fn request(&mut self, name: &'static str) -> ConnectTicket {
            let target = Target {
                peer: Endpoint::Unix(name.to_owned()),
                tls_host: None,
            };
            let ticket = self.outbound.open(name, target, &mut self.actions);
            let action = self.actions.pop();
            assert!(
                matches!(action, Some(Action::Connect { ticket: asked, .. }) if asked == ticket)
            );
            ticket
        }

        fn open(&mut self, name: &'static str, conn: ConnId) -> ConnectTicket {
            let ticket = self.request(name);
            self.outbound.on_connect_started(ticket, Ok(conn));
            assert!(self.outbound.output(ticket).is_none());
            assert_eq!(self.outbound.on_open(conn), Some((ticket, &mut { name })));
            ticket
        }

        fn write(&mut self, ticket: ConnectTicket, text: &str) {
            let output = self.outbound.output(ticket).expect("it is open");
            output.tail().extend_from_slice(text.as_bytes());
        }

        /// Ends the iteration; returns what was sent. The poller leaves one byte of each output unsent.
        fn sent(&mut self) -> Vec<(ConnId, String)> {
            let mut sent = Vec::new();
            self.outbound.send_output(&mut |conn, output| {
                sent.push((conn, String::from_utf8(output.to_vec()).unwrap()));
                output.clear(0);
                1
            });
            sent
        }

        fn closed(&mut self) -> Vec<(ConnId, Close)> {
            self.outbound.close_unwanted(&mut self.actions);
            let closed = self.actions.drain(..).map(|action| match action {
                Action::Close(conn, how) => (conn, how),
                other => panic!("unexpected: {other:?}"),
            });
            closed.collect()
        }
    }

    #[test]
    fn output_is_sent_once_in_the_order_of_writing() {
        let mut rig = Rig::default();
        let a = rig.open("a", conn(1));
        let b = rig.open("b", conn(2));
        for (ticket, text) in [(b, "1"), (a, "2"), (b, "3")] {
            rig.write(ticket, text);
        }
        let expected = [(conn(2), "13".to_owned()), (conn(1), "2".to_owned())];
        assert_eq!(rig.sent(), expected);
        assert_eq!(rig.sent(), []);
        assert_eq!(rig.outbound.unsent(a), 1);
        assert_eq!(rig.outbound.on_unsent(conn(1), 0), Some((a, &mut "a")));
        assert_eq!((rig.outbound.unsent(a), rig.outbound.unsent(b)), (0, 1));
    }

    #[test]
    fn a_connection_that_the_machine_closes_has_no_further_events() {
        let mut rig = Rig::default();
        let ticket = rig.open("a", CONN);
        rig.write(ticket, "lost");
        let closed = rig.outbound.close(ticket, Close::Now, &mut rig.actions);
        assert_eq!(closed, Some("a"));
        assert_eq!(rig.closed(), [(CONN, Close::Now)]);
        assert_eq!(rig.sent(), []);
        assert_eq!(rig.outbound.ticket_of(CONN), None);
        assert_eq!(rig.outbound.on_closed(CONN), None);
    }

    #[test]
    fn a_disconnected_connection_ends_with_the_event_of_the_poller() {
        let mut rig = Rig::default();
        let ticket = rig.open("a", CONN);
        rig.outbound.disconnect(ticket, &mut rig.actions);
        assert_eq!(rig.closed(), [(CONN, Close::Now)]);
        assert_eq!(rig.outbound.on_closed(CONN), Some((ticket, "a")));
        assert_eq!(rig.outbound.on_closed(CONN), None);
    }

    #[test]
    fn a_connection_closed_before_the_attempt_began_is_closed_afterwards() {
        let mut rig = Rig::default();
        let ticket = rig.request("a");
        rig.outbound.close(ticket, Close::Now, &mut rig.actions);
        assert_eq!(rig.closed(), []);
        rig.outbound.on_connect_started(ticket, Ok(CONN));
        assert!(rig.outbound.has_work());
        assert_eq!(rig.closed(), [(CONN, Close::Now)]);
        assert!(!rig.outbound.has_work());
    }

    #[test]
    fn an_attempt_that_fails_at_once_is_reported_unless_it_was_closed() {
        let mut rig = Rig::default();
        let a = rig.request("a");
        let b = rig.request("b");
        rig.outbound.on_connect_started(a, Err(ERROR));
        rig.outbound.on_connect_started(b, Err(ERROR));
        rig.outbound.close(a, Close::Now, &mut rig.actions);
        assert_eq!(rig.outbound.next_failed(), Some((b, "b", ERROR)));
        assert_eq!(rig.outbound.next_failed(), None);
        assert_eq!(rig.closed(), []);
    }

    #[test]
    fn the_last_output_is_sent_before_the_connection_closes() {
        let mut rig = Rig::default();
        let a = rig.open("a", conn(1));
        let b = rig.open("b", conn(2));
        rig.write(a, "bye");
        for ticket in [a, b] {
            let actions = &mut rig.actions;
            rig.outbound.close_after_sending(ticket, actions);
        }
        assert_eq!(rig.closed(), [(conn(2), Close::Now)]);
        assert_eq!(rig.outbound.ticket_of(conn(1)), None);
        assert_eq!(rig.sent(), [(conn(1), "bye".to_owned())]);
        assert_eq!(rig.closed(), [(conn(1), Close::Graceful)]);
    }
}
