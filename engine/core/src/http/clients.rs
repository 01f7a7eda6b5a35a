//! Responds to the HTTP clients of `metrics-port`, one request at a time.

use super::endpoint::{Content, HttpEndpoint};
use super::request::Request;
use super::response::{Response, Status};
use super::server::HttpServer;
use crate::server_state::ServerState;
use crate::stats::Counter;
use dovetail_base::{ConnId, Micros};
use dovetail_config::Addresses;
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{Event, SocketInfo};

/// The HTTP clients of `metrics-port`.
#[derive(Debug)]
pub(crate) struct HttpClients {
    http: HttpServer,
    documents: &'static [HttpEndpoint],
    /// `metrics-port` and `metrics-bind` when the open connections were accepted.
    accepted_on: (u16, Addresses),
}

impl HttpClients {
    /// Creates the state for serving `documents`, with no HTTP clients yet.
    pub(crate) fn new(documents: &'static [HttpEndpoint]) -> Self {
        Self {
            http: HttpServer::default(),
            documents,
            accepted_on: (0, Addresses(Vec::new())),
        }
    }

    /// Handles a new connection to `metrics-port`.
    pub(crate) fn on_accepted(
        &mut self,
        server: &mut ServerState,
        conn: ConnId,
        socket_info: &SocketInfo,
    ) {
        self.follow_config(server);
        self.http.on_accepted(
            server.now.monotonic,
            conn,
            socket_info.peer.is_local(),
            &mut server.out.actions,
        );
    }

    /// Closes all connections if the port or its addresses have changed. They are the only access control, so a client that
    /// could no longer connect must not go on reading.
    fn follow_config(&mut self, server: &mut ServerState) {
        let network = &server.config.network;
        let (port, addresses) = &self.accepted_on;
        if *port != network.metrics_port || *addresses != network.metrics_bind {
            self.accepted_on = (network.metrics_port, network.metrics_bind.clone());
            self.http.close_all(&mut server.out.actions);
        }
    }

    /// Handles an event, if it concerns an HTTP client.
    pub(crate) fn on_event(&mut self, server: &mut ServerState, event: &Event<'_>) {
        let http = &mut self.http;
        let now = server.now.monotonic;
        match *event {
            Event::Received { conn, ref bytes } if http.has(conn) => {
                http.on_received(now, conn, bytes)
            }
            Event::EndOfInput { conn } => http.on_finished(now, conn, &mut server.out.actions),
            Event::Stalled { conn, unsent } => http.on_unsent(now, conn, unsent),
            Event::Drained { conn } => http.on_unsent(now, conn, 0),
            Event::Closed { conn, .. } => http.on_closed(conn),
            _ => {}
        }
    }

    /// Gives the responses of this iteration to the poller.
    #[inline]
    pub(crate) fn send_responses(
        &mut self,
        server: &mut ServerState,
        send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
    ) {
        if self.http.is_idle() {
            return;
        }
        server.stats.add(
            Counter::BytesOut,
            self.http.send_output(server.now.monotonic, send) as u64,
        );
    }

    /// When [`Self::tick`] must run next.
    #[inline]
    pub(crate) fn due(&self) -> Micros {
        if self.http.is_idle() {
            return Micros::NEVER;
        }
        self.http.due()
    }

    /// Asserts the invariants of the connections.
    pub(crate) fn check(&self) {
        self.http.check();
    }

    /// Responds to the next HTTP client, and disconnects those that take too long.
    #[inline]
    pub(crate) fn tick(&mut self, server: &mut ServerState) {
        if self.http.is_idle() {
            return;
        }

        self.follow_config(server);
        let now = server.now;
        self.http
            .close_overdue(now.monotonic, &mut server.out.actions);
        let Some((conn, request)) = self.http.next_request(now.monotonic) else {
            return;
        };

        let begun = (server.clock_ns)();
        let response = match &request {
            Ok(request) => self.make_document(server, request),
            Err(status) => Response::error(*status),
        };
        let cost = Micros((server.clock_ns)().saturating_sub(begun) / 1000);

        // Pause before the next response, depending on how long this one took to build.
        self.http.rest(now.monotonic, cost);
        self.http.respond(
            now.monotonic,
            conn,
            &request,
            response,
            &mut server.out.actions,
        );
    }

    fn make_document(&mut self, server: &mut ServerState, request: &Request) -> Response {
        let mut documents = self.documents.iter();
        let Some(document) = documents.find(|document| document.path == request.path) else {
            return Response::error(Status::NotFound);
        };
        let (status, body) = match (document.make)(&mut server.ctx()) {
            Content::Ok(body) => (Status::Ok, body),
            Content::Unavailable(body) => (Status::Unavailable, body),
        };
        Response {
            status,
            media_type: document.media_type,
            body,
        }
    }
}
