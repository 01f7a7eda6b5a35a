//! Responds to visitors that request a document over HTTP, one at a time.

use super::Engine;
use super::http::{Request, Response, Status};
use super::persist::INTERNAL;
use dovetail_base::{Micros, Now};
use dovetail_context::command::document::Content;
use dovetail_resp::ReplyBuf;
use dovetail_seam::machine::Outbox;

impl Engine {
    /// Responds to the next visitor, and disconnects those that take too long.
    pub(super) fn serve_visitors(&mut self, now: Now, out: &mut Outbox) {
        let actions = &mut out.actions;
        self.visitors.close_overdue(now.monotonic, actions);
        let Some((conn, request)) = self.visitors.next_request(now.monotonic) else {
            return;
        };
        let begun = (self.stopwatch)();
        let response = match &request {
            Ok(request) => self.make_document(now, request),
            Err(status) => Response::error(*status),
        };
        let cost = Micros((self.stopwatch)().saturating_sub(begun) / 1000);
        self.visitors.rest(now.monotonic, cost);
        self.visitors
            .respond(now.monotonic, conn, &request, response, actions);
    }

    fn make_document(&mut self, now: Now, request: &Request) -> Response {
        let mut documents = self.documents.iter();
        let Some(document) = documents.find(|document| document.path == request.path) else {
            return Response::error(Status::NotFound);
        };
        let mut unused = ReplyBuf::new();
        let mut runner = self.runner_for(now, INTERNAL, &mut unused);
        let (status, body) = match (document.make)(&mut runner.ctx) {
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
