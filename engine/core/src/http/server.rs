//! The HTTP server for monitoring: the connections, their limits, and the requests that wait.
//!
//! Shape: an HTTP client sends a request, which waits in a queue until [`HttpServer::next_request`] returns it. A
//! connection has one request at a time; the next one is read when the response has been sent.
//! Invariant: HTTP clients cannot hold up the RESP clients, whatever they send. There are limits on the number
//! of connections, on the bytes of a request, on the time for each step, and on the share of time that responses
//! take.

use super::request;
use super::request::{HEAD_BYTES_MAX, Parsed, Request};
use super::response::{AfterResponse, Response, Status};
use dovetail_base::{ConnId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::machine::Action;
use dovetail_seam::poller::{Close, Reading};
use std::collections::{BTreeMap, VecDeque};

/// The maximum number of HTTP connections. To accept another, the server closes one that it has refused, or else the
/// longest idle one. They use reserved file descriptors, so HTTP clients take none from RESP clients.
const CONNECTIONS_MAX: usize = 16;
/// The time that an HTTP client has to send a whole request.
const REQUEST_TIME: Micros = Micros::from_secs(10);
/// The time that an HTTP client has to read a whole response.
const RESPONSE_TIME: Micros = Micros::from_secs(30);
/// How long a connection may stay open between two requests. Prometheus sends one each minute.
const IDLE_TIME: Micros = Micros::from_secs(150);
/// How long a refused HTTP client has to read the reason. If the server closed the connection at once, the system would
/// drop the response, because there is unread input.
const REFUSAL_TIME: Micros = Micros::from_secs(1);
/// The least time between two responses.
const PAUSE_MIN: Micros = Micros(1_000);
/// After a response, the server pauses this many times as long as the response took. So responses use at most 5% of
/// the time.
const PAUSE_FACTOR: u64 = 19;

/// The state of an HTTP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The server waits for a request, or for the rest of it.
    Reading,
    /// A request waits for its response.
    Waiting,
    /// The connection is being closed, either at once or at its deadline.
    Closing,
}

#[derive(Debug)]
struct Connection {
    stage: Stage,
    /// The connection comes from this machine, over an address that other machines cannot reach.
    is_local: bool,
    /// Bytes that belong to no complete request yet.
    input: Vec<u8>,
    /// Bytes of responses that the poller could not send yet.
    unsent: usize,
    /// The HTTP client has closed its sending side of the connection.
    has_finished: bool,
    /// The connection is closed at this time.
    deadline: Micros,
    last_active: Micros,
}

/// All connections of HTTP clients.
#[derive(Debug, Default)]
pub(crate) struct HttpServer {
    connections: BTreeMap<ConnId, Connection>,
    /// The requests that wait for a response, oldest first. A refused request is stored as its error status.
    queue: VecDeque<(ConnId, Result<Request, Status>)>,
    /// When the next request may get its response.
    next_response: Micros,
    /// The responses of this iteration.
    output: Vec<(ConnId, ReplyBuf)>,
}

/// Handlers for the events of the poller.
impl HttpServer {
    /// Handles a new connection of an HTTP client.
    pub(crate) fn on_accepted(
        &mut self,
        now: Micros,
        conn: ConnId,
        is_local: bool,
        actions: &mut Vec<Action>,
    ) {
        // At the limit, close a connection that is ending anyway, or else the longest idle one.
        let open = self.connections.iter_mut();
        let mut open: Vec<_> = open
            .filter(|(_, connection)| !connection.is_closed())
            .collect();
        let first_to_go =
            |connection: &Connection| (connection.stage != Stage::Closing, connection.last_active);
        if open.len() >= CONNECTIONS_MAX
            && let Some((id, quietest)) = open
                .iter_mut()
                .min_by_key(|(_, connection)| first_to_go(connection))
        {
            quietest.close(Close::Now, **id, actions);
        }

        let connection = Connection {
            stage: Stage::Reading,
            is_local,
            input: Vec::new(),
            unsent: 0,
            has_finished: false,
            deadline: now.plus(REQUEST_TIME),
            last_active: now,
        };
        let former = self.connections.insert(conn, connection);
        debug_assert!(former.is_none(), "{conn:?} is accepted twice");
    }

    /// Whether `conn` is one of this HTTP server's connections.
    pub(crate) fn has(&self, conn: ConnId) -> bool {
        self.connections.contains_key(&conn)
    }

    /// Handles bytes received from an HTTP client.
    pub(crate) fn on_received(&mut self, now: Micros, conn: ConnId, bytes: &[u8]) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        if connection.stage == Stage::Closing {
            return;
        }

        connection.last_active = now;
        if connection.is_free() && connection.input.is_empty() {
            connection.deadline = now.plus(REQUEST_TIME);
        }
        connection.input.extend_from_slice(bytes);

        if connection.is_free() {
            self.read_request(conn);
        } else if connection.input.len() > HEAD_BYTES_MAX {
            // Close the connection: no legitimate program sends this much before it has the first response.
            connection.deadline = now;
        }
    }

    /// Handles the end of an HTTP client's input. The HTTP client may still wait for a response.
    pub(super) fn on_finished(&mut self, now: Micros, conn: ConnId, actions: &mut Vec<Action>) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection.has_finished = true;
            if connection.stage == Stage::Reading {
                connection.deadline = now.plus(RESPONSE_TIME);
                connection.close(Close::Graceful, conn, actions);
            }
        }
    }

    /// Notes how many bytes of a connection the poller has not sent yet.
    pub(crate) fn on_unsent(&mut self, now: Micros, conn: ConnId, unsent: usize) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        connection.unsent = unsent;
        if connection.stage != Stage::Reading {
            return;
        }

        connection.last_active = now;
        let time = match (unsent, connection.input.is_empty()) {
            (0, true) => IDLE_TIME,
            (0, false) => REQUEST_TIME,
            _ => RESPONSE_TIME,
        };
        connection.deadline = now.plus(time);
        if connection.is_free() {
            self.read_request(conn);
        }
    }

    /// Forgets a connection that was closed.
    pub(crate) fn on_closed(&mut self, conn: ConnId) {
        self.connections.remove(&conn);
    }

    /// Looks for a complete request in the input.
    fn read_request(&mut self, conn: ConnId) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        let request = match request::parse(&connection.input) {
            Parsed::Incomplete => return,
            Parsed::Complete(request, length) => {
                connection.input = connection.input.split_off(length);
                if connection.is_local && !request.names_this_machine() {
                    Err(Status::Misdirected)
                } else {
                    Ok(request)
                }
            }
            Parsed::Refused(status) => {
                connection.input = Vec::new();
                Err(status)
            }
        };

        connection.stage = Stage::Waiting;
        connection.deadline = Micros::NEVER;
        self.queue.push_back((conn, request));
    }
}

/// The work of each iteration.
impl HttpServer {
    /// When the HTTP server next has work, unless an HTTP client sends something first.
    pub(crate) fn due(&self) -> Micros {
        let deadlines = self
            .connections
            .values()
            .map(|connection| connection.deadline);
        let response = (!self.queue.is_empty()).then_some(self.next_response);
        deadlines.chain(response).min().unwrap_or(Micros::NEVER)
    }

    /// Whether there is no connection, and nothing is left of one.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.connections.is_empty() && self.queue.is_empty() && self.output.is_empty()
    }

    /// Closes connections whose time is over.
    pub(crate) fn close_overdue(&mut self, now: Micros, actions: &mut Vec<Action>) {
        for (conn, connection) in &mut self.connections {
            if connection.deadline <= now {
                connection.close(Close::Now, *conn, actions);
            }
        }
    }

    /// Closes all connections. Requests that wait get no response.
    pub(super) fn close_all(&mut self, actions: &mut Vec<Action>) {
        for (conn, connection) in &mut self.connections {
            if !connection.is_closed() {
                connection.close(Close::Now, *conn, actions);
            }
        }
    }

    /// The oldest waiting request, or why it was refused. `None` if there is none, or if the pause after the last
    /// response is not over.
    pub(super) fn next_request(
        &mut self,
        now: Micros,
    ) -> Option<(ConnId, Result<Request, Status>)> {
        if now < self.next_response {
            return None;
        }
        while let Some((conn, request)) = self.queue.pop_front() {
            let connection = self.connections.get(&conn);
            if connection.is_some_and(|connection| connection.stage == Stage::Waiting) {
                return Some((conn, request));
            }
        }
        None
    }

    /// Starts the pause before the next response. `cost` is the time that the last response took.
    pub(crate) fn rest(&mut self, now: Micros, cost: Micros) {
        let pause = Micros(cost.0 * PAUSE_FACTOR).max(PAUSE_MIN);
        self.next_response = now.plus(pause);
    }

    /// Writes the response to a request, which may be a refusal.
    pub(crate) fn respond(
        &mut self,
        now: Micros,
        conn: ConnId,
        request: &Result<Request, Status>,
        response: Response,
        actions: &mut Vec<Action>,
    ) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };

        let mut output = ReplyBuf::new();
        match request {
            Ok(request) => {
                let after = if request.keeps_connection && !connection.has_finished {
                    AfterResponse::KeepAlive
                } else {
                    AfterResponse::Close
                };
                response.write_head(&mut output, after);
                if request.wants_body {
                    response.write_body(&mut output);
                }

                connection.stage = Stage::Reading;
                connection.deadline = now.plus(RESPONSE_TIME);
                if after == AfterResponse::Close {
                    connection.close(Close::Graceful, conn, actions);
                }
            }
            Err(_) => {
                response.write_head(&mut output, AfterResponse::Close);
                response.write_body(&mut output);

                connection.stage = Stage::Closing;
                connection.deadline = now.plus(REFUSAL_TIME);
                // Do not close yet: with unread input, the kernel would drop the response.
                actions.push(Action::Pause(conn, Reading::Off));
            }
        }

        self.output.push((conn, output));
    }

    /// Gives the responses of this iteration to the poller. Returns how many bytes they have.
    pub(crate) fn send_output(
        &mut self,
        now: Micros,
        send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
    ) -> usize {
        let mut bytes = 0;
        for (conn, mut output) in std::mem::take(&mut self.output) {
            bytes += output.len();
            let unsent = send(conn, &mut output);
            self.on_unsent(now, conn, unsent);
        }
        bytes
    }

    /// Asserts that no request is forgotten, and that no connection can stay forever.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub(crate) fn check(&self) {
        assert!(self.output.is_empty(), "a response was not sent");
        for (conn, connection) in &self.connections {
            let waits = self.queue.iter().any(|(waiting, _)| waiting == conn);
            assert!(
                connection.stage != Stage::Waiting || waits,
                "{conn:?} would never get a response"
            );
            assert!(
                connection.stage != Stage::Reading || connection.deadline < Micros::NEVER,
                "{conn:?} may stay open forever"
            );
        }
    }
}

impl Connection {
    /// Whether the poller has been told to close the connection, so that no deadline is needed.
    fn is_closed(&self) -> bool {
        self.stage == Stage::Closing && self.deadline == Micros::NEVER
    }

    /// Whether the connection is ready for its next request: the previous response has been sent completely.
    fn is_free(&self) -> bool {
        self.stage == Stage::Reading && self.unsent == 0
    }

    fn close(&mut self, how: Close, conn: ConnId, actions: &mut Vec<Action>) {
        self.stage = Stage::Closing;
        self.input = Vec::new();
        if how == Close::Now {
            self.deadline = Micros::NEVER;
        }
        actions.push(Action::Close(conn, how));
    }
}
