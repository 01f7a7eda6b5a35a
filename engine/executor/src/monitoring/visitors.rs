//! Responds to visitors that request a document over HTTP, one at a time.

use super::http::{HttpServer, Request, Response, Status};
use crate::world::World;
use dovetail_base::{ConnId, Micros};
use dovetail_context::Document;
use dovetail_context::document::Content;
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{Event, SocketInfo};

/// The visitors of `metrics-port`.
#[derive(Debug)]
pub(crate) struct Visitors {
    http: HttpServer,
    documents: &'static [Document],
}

impl Visitors {
    /// Creates the state for serving `documents`, with no visitors yet.
    pub(crate) fn new(documents: &'static [Document]) -> Self {
        Self {
            http: HttpServer::default(),
            documents,
        }
    }

    /// Handles a new connection to `metrics-port`.
    pub(crate) fn on_accepted(
        &mut self,
        world: &mut World,
        conn: ConnId,
        socket_info: &SocketInfo,
    ) {
        self.http.on_accepted(
            world.now.monotonic,
            conn,
            socket_info.peer.is_local(),
            &mut world.out.actions,
        );
    }

    /// Handles an event, if it concerns a visitor.
    pub(crate) fn on_event(&mut self, world: &mut World, event: &Event<'_>) {
        let (http, now) = (&mut self.http, world.now.monotonic);
        match *event {
            Event::Received { conn, ref bytes } if http.has(conn) => {
                http.on_received(now, conn, bytes)
            }
            Event::EndOfInput { conn } => http.on_finished(now, conn, &mut world.out.actions),
            Event::Stalled { conn, unsent } => http.on_unsent(now, conn, unsent),
            Event::Drained { conn } => http.on_unsent(now, conn, 0),
            Event::Closed { conn, .. } => http.on_closed(conn),
            _ => {}
        }
    }

    /// Gives the responses of this turn to the poller.
    pub(crate) fn send_responses(
        &mut self,
        world: &mut World,
        send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
    ) {
        world.observed.stats.bytes_out += self.http.send_output(world.now.monotonic, send) as u64;
    }

    /// When [`Self::turn`] must run next.
    pub(crate) fn due(&self) -> Micros {
        self.http.due()
    }

    /// Asserts the invariants of the connections.
    pub(crate) fn check(&self) {
        self.http.check();
    }

    /// Responds to the next visitor, and disconnects those that take too long.
    pub(crate) fn turn(&mut self, world: &mut World) {
        let now = world.now;

        self.http
            .close_overdue(now.monotonic, &mut world.out.actions);
        let Some((conn, request)) = self.http.next_request(now.monotonic) else {
            return;
        };
        let begun = (world.stopwatch)();
        let response = match &request {
            Ok(request) => self.make_document(world, request),
            Err(status) => Response::error(*status),
        };
        let cost = Micros((world.stopwatch)().saturating_sub(begun) / 1000);
        self.http.rest(now.monotonic, cost);
        self.http.respond(
            now.monotonic,
            conn,
            &request,
            response,
            &mut world.out.actions,
        );
    }

    fn make_document(&mut self, world: &mut World, request: &Request) -> Response {
        let mut documents = self.documents.iter();
        let Some(document) = documents.find(|document| document.path == request.path) else {
            return Response::error(Status::NotFound);
        };
        let (status, body) = match (document.make)(&mut world.ctx()) {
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
