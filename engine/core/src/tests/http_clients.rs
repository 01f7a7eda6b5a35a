//! HTTP clients: what they get, and that they cannot disturb the RESP clients.

use super::{Rig, parts_with};
use crate::http::Content;
use crate::{EngineOptions, HTTP_ENDPOINTS, HttpEndpoint};
use dovetail_base::ListenerId;
use dovetail_commands::FAMILIES;
use dovetail_seam::poller::{Close, Event};

const HOST: &str = "Host: localhost\r\n\r\n";

/// Endpoints that are easy to compare.
const SIMPLE: &[HttpEndpoint] = &[
    HttpEndpoint {
        path: "/",
        media_type: "text/plain",
        make: |_| Content::Ok("hello".into()),
    },
    HttpEndpoint {
        path: "/down",
        media_type: "text/plain",
        make: |_| Content::Unavailable("loading".into()),
    },
];

fn rig(documents: &'static [HttpEndpoint]) -> Rig {
    Rig::with(EngineOptions {
        http_endpoints: documents,
        ..EngineOptions::bare(FAMILIES, 1)
    })
}

impl Rig {
    fn visit(&mut self) -> usize {
        self.connect_to(ListenerId::monitoring(1))
    }

    /// Requests a document on a connection, and returns the whole response.
    fn get(&mut self, visitor: usize, path: &str) -> String {
        self.send(visitor, format!("GET {path} HTTP/1.1\r\n{HOST}").as_bytes());
        self.advance_ms(1000);
        self.received(visitor)
    }

    /// The numbers of the responses that an HTTP client has received.
    fn statuses(&mut self, visitor: usize) -> Vec<String> {
        let text = self.received(visitor);
        let responses = text.split("HTTP/1.1 ").skip(1);
        responses.map(|response| response[..3].to_owned()).collect()
    }
}

#[test]
fn visitors_get_documents_on_a_connection_that_stays_open() {
    let mut rig = rig(SIMPLE);
    let visitor = rig.visit();
    let response = rig.get(visitor, "/?x=1");
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(
        head.starts_with("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 5\r\n")
    );
    assert!(head.contains("\r\nContent-Security-Policy: default-src 'none';"));
    assert_eq!(body, "hello");
    let unavailable = rig.get(visitor, "/down");
    assert!(unavailable.starts_with("HTTP/1.1 503 ") && unavailable.ends_with("\r\n\r\nloading"));
    assert!(rig.get(visitor, "/other").starts_with("HTTP/1.1 404 "));
    rig.send(visitor, format!("HEAD / HTTP/1.1\r\n{HOST}").as_bytes());
    rig.advance_ms(1000);
    let head_only = rig.received(visitor);
    assert!(head_only.contains("Content-Length: 5\r\n") && head_only.ends_with("\r\n\r\n"));
    assert!(!rig.is_closed(visitor));
    rig.send(
        visitor,
        format!("GET / HTTP/1.1\r\nConnection: close\r\n{HOST}").as_bytes(),
    );
    rig.advance_ms(1000);
    assert!(rig.received(visitor).contains("\r\nConnection: close\r\n"));
    assert!(rig.is_closed(visitor));
}

#[test]
fn requests_that_arrive_together_or_in_pieces_are_answered_in_order() {
    let mut rig = rig(SIMPLE);
    let visitor = rig.visit();
    let requests =
        format!("GET / HTTP/1.1\r\n{HOST}GET /down HTTP/1.1\r\n{HOST}GET /x HTTP/1.1\r\n{HOST}");
    rig.send(visitor, requests.as_bytes());
    for _ in 0..3 {
        rig.advance_ms(1);
    }
    assert_eq!(rig.statuses(visitor), ["200", "503", "404"]);
    for byte in requests.as_bytes() {
        rig.send(visitor, &[*byte]);
        rig.end_iteration();
    }
    for _ in 0..3 {
        rig.advance_ms(1);
    }
    assert_eq!(rig.statuses(visitor), ["200", "503", "404"]);
}

#[test]
fn a_visitor_that_ends_its_input_still_gets_the_response() {
    let mut rig = rig(SIMPLE);
    let visitor = rig.visit();
    rig.send(visitor, format!("GET / HTTP/1.1\r\n{HOST}").as_bytes());
    rig.finish(visitor);
    assert_eq!(rig.statuses(visitor), ["200"]);
    assert!(rig.is_closed(visitor));
    let silent = rig.visit();
    rig.finish(silent);
    assert!(rig.is_closed(silent));
}

#[test]
fn a_refused_visitor_gets_the_reason_and_is_disconnected_soon() {
    let mut rig = rig(SIMPLE);
    for (input, status) in [
        ("PING\r\n".to_owned(), "400"),
        ("\0".repeat(100_000), "400"),
        (format!("DELETE / HTTP/1.1\r\n{HOST}"), "405"),
        (
            format!("GET / HTTP/1.1\r\nX: {}", "y".repeat(100_000)),
            "431",
        ),
    ] {
        let visitor = rig.visit();
        rig.send(visitor, input.as_bytes());
        rig.advance_ms(1);
        rig.send(visitor, input.as_bytes());
        rig.advance_ms(1);
        assert_eq!(rig.statuses(visitor), [status]);
        assert!(!rig.is_closed(visitor), "the response could get lost");
        rig.advance_ms(1000);
        assert_eq!(rig.peers[visitor].closed, Some(Close::Now));
    }
}

#[test]
fn slow_visitors_are_disconnected() {
    let mut rig = rig(SIMPLE);
    let silent = rig.visit();
    let partial = rig.visit();
    let idle = rig.visit();
    let deaf = rig.visit();
    rig.get(idle, "/");
    rig.peers[deaf].unread_bytes = Some(0);
    rig.send(
        deaf,
        format!("GET / HTTP/1.1\r\n{HOST}").repeat(20).as_bytes(),
    );
    for _ in 0..12 {
        // One byte a second does not extend the time.
        rig.send(partial, b"G");
        rig.advance_ms(1000);
    }
    assert!(rig.is_closed(silent) && rig.is_closed(partial));
    let one_response = rig.get(idle, "/").len();
    assert_eq!(rig.peers[deaf].unread_bytes, Some(one_response));
    rig.advance_ms(30_000);
    assert!(rig.is_closed(deaf));
    assert!(!rig.is_closed(idle));
    rig.advance_ms(200_000);
    assert!(rig.is_closed(idle));
}

#[test]
fn a_reader_that_catches_up_gets_its_next_response() {
    let mut rig = rig(SIMPLE);
    let visitor = rig.visit();
    rig.peers[visitor].unread_bytes = Some(0);
    rig.send(
        visitor,
        format!("GET / HTTP/1.1\r\n{HOST}").repeat(2).as_bytes(),
    );
    rig.advance_ms(1000);
    rig.peers[visitor].unread_bytes = None;
    let conn = rig.peers[visitor].id;
    rig.event(Event::Drained { conn });
    rig.advance_ms(1000);
    assert_eq!(rig.statuses(visitor), ["200"]);
}

#[test]
fn a_new_visitor_replaces_the_quietest_one() {
    let mut rig = rig(SIMPLE);
    let first = rig.visit();
    rig.advance_ms(1);
    let mut others = Vec::new();
    for _ in 0..15 {
        others.push(rig.visit());
        rig.advance_ms(1);
    }
    rig.send(first, b"GET / ");
    assert!(!rig.is_closed(others[0]));
    let newest = rig.visit();
    rig.end_iteration();
    assert!(rig.is_closed(others[0]) && !rig.is_closed(first));
    assert!(rig.get(newest, "/").starts_with("HTTP/1.1 200 "));
}

#[test]
fn a_flood_of_requests_gets_one_response_at_a_time() {
    let mut rig = rig(SIMPLE);
    let http_clients: Vec<usize> = (0..15).map(|_| rig.visit()).collect();
    let client = rig.connect();
    for _ in 0..20 {
        for visitor in &http_clients {
            rig.send(*visitor, format!("GET / HTTP/1.1\r\n{HOST}").as_bytes());
        }
        assert_eq!(rig.run(client, &["PING"]), "+PONG\r\n");
    }
    let answered = http_clients
        .iter()
        .filter(|visitor| !rig.peers[**visitor].received.is_empty());
    assert_eq!(answered.count(), 1, "no time has passed");
    let sent_too_much = format!("GET / HTTP/1.1\r\n{HOST}").repeat(1000);
    rig.send(http_clients[1], sent_too_much.as_bytes());
    rig.end_iteration();
    assert!(rig.is_closed(http_clients[1]));
}

#[test]
fn visitors_are_no_clients() {
    let mut rig = rig(HTTP_ENDPOINTS);
    let client = rig.connect();
    let visitor = rig.visit();
    assert!(rig.get(visitor, "/livez").ends_with("\r\n\r\nok\n"));
    let info = rig.run(client, &["INFO clients", "CLIENT LIST"]);
    assert!(info.contains("connected_clients:1\r\n"), "{info}");
    assert_eq!(info.matches(" addr=").count(), 1, "{info}");
    let metrics = rig.get(visitor, "/metrics");
    assert!(
        metrics.contains("\nredis_connected_clients 1\n"),
        "{metrics}"
    );
}

#[test]
fn documents_show_no_keys_values_arguments_and_clients() {
    let mut options = parts_with(&[(b"slowlog-log-slower-than", b"0")]);
    options.http_endpoints = HTTP_ENDPOINTS;
    let mut rig = Rig::with(options);
    let client = rig.connect();
    rig.run(
        client,
        &[
            "CLIENT SETNAME secret",
            "SET secret secret",
            "WATCH secret",
            "CONFIG SET requirepass secret",
            "secret",
            "EVAL \"return redis.error_reply('WRONG secret')\" 1 secret",
            "SUBSCRIBE secret",
        ],
    );
    let visitor = rig.visit();
    for document in HTTP_ENDPOINTS {
        let response = rig.get(visitor, document.path);
        assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
        assert!(
            !response.contains("secret"),
            "{}: {response}",
            document.path
        );
        assert!(
            !response.contains("127.0.0.1:1000"),
            "{}: {response}",
            document.path
        );
    }
}

#[test]
fn a_replica_without_data_is_not_ready() {
    let mut rig = rig(HTTP_ENDPOINTS);
    let client = rig.connect();
    let visitor = rig.visit();
    assert!(rig.get(visitor, "/readyz").ends_with("\r\n\r\nready\n"));
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    let response = rig.get(visitor, "/readyz");
    assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
    assert!(response.ends_with("\r\n\r\nconnecting\n"), "{response}");
    assert!(rig.get(visitor, "/livez").starts_with("HTTP/1.1 200 "));
    rig.run(client, &["REPLICAOF NO ONE"]);
    assert!(rig.get(visitor, "/readyz").ends_with("\r\n\r\nready\n"));
}

#[test]
fn all_who_ask_learn_that_writes_are_refused() {
    let mut rig = rig(HTTP_ENDPOINTS);
    let client = rig.connect();
    rig.run(
        client,
        &["CONFIG SET min-replicas-to-write 1 min-replicas-max-lag 10"],
    );
    rig.advance_ms(2000);
    assert!(rig.run(client, &["SET k v"]).starts_with("-NOREPLICAS"));
    let info = rig.run(client, &["INFO conditions"]);
    assert!(
        info.contains("writes-refused:Writes get errors: 0 replicas"),
        "{info}"
    );
    let visitor = rig.visit();
    assert!(
        rig.get(visitor, "/overview.json")
            .contains("\"Writes get errors: 0 replicas")
    );
    let metrics = rig.get(visitor, "/metrics");
    assert!(metrics.contains("dovetail_condition{name=\"writes-refused\"} 1\n"));
    assert!(metrics.contains("dovetail_condition{name=\"memory-full\"} 0\n"));
    rig.run(client, &["CONFIG SET min-replicas-to-write 0"]);
    rig.advance_ms(2000);
    let info = rig.run(client, &["INFO conditions"]);
    assert!(!info.contains("writes-refused"), "{info}");
}
