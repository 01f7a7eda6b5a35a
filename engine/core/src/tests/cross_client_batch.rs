//! Cross-client batches: small requests of several connections that arrive in one iteration.

use super::{Rig, parts_with, wire};
use dovetail_seam::machine::Machine;

#[test]
fn coalesced_requests_run_in_the_order_of_arrival() {
    let mut rig = Rig::new();
    let all: Vec<usize> = (0..40).map(|_| rig.connect()).collect();
    for peer in &all {
        let text = format!("{peer} ");
        rig.send(*peer, &wire(&[b"APPEND", b"k", text.as_bytes()]));
    }
    rig.end_iteration();
    let expected: String = all.iter().map(|peer| format!("{peer} ")).collect();
    for (at, peer) in all.iter().enumerate() {
        let len: usize = all[..=at].iter().map(|peer| format!("{peer} ").len()).sum();
        assert_eq!(rig.received(*peer), format!(":{len}\r\n"));
    }
    rig.send(0, &wire(&[b"GET", b"k"]));
    rig.end_iteration();
    assert_eq!(
        rig.received(0),
        format!("${}\r\n{expected}\r\n", expected.len())
    );
}

#[test]
fn a_second_chunk_of_a_connection_runs_after_the_first() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.send(one, &wire(&[b"SELECT", b"3"]));
    rig.send(two, &wire(&[b"SET", b"k", b"two"]));
    rig.send(one, &wire(&[b"SET", b"k", b"one"]));
    rig.send(two, &wire(&[b"GET", b"k"]));
    rig.end_iteration();
    assert_eq!(rig.received(one), "+OK\r\n+OK\r\n");
    assert_eq!(rig.received(two), "+OK\r\n$3\r\ntwo\r\n");
}

#[test]
fn inline_and_incomplete_requests_do_not_overtake_coalesced_ones() {
    let chunks: [&[u8]; 7] = [
        b"GET k\r\n",
        b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*2\r\n$3\r\nGE",
        b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\nPING\r\n",
        b"*0\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        b"*0\r\nGET \"k\"\r\n",
        b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1\r\n$4\r\nPING\r\n",
        b"\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
    ];
    for chunk in chunks {
        let mut rig = Rig::new();
        let one = rig.connect();
        let two = rig.connect();
        rig.send(one, &wire(&[b"SET", b"k", b"v"]));
        rig.send(two, chunk);
        rig.end_iteration();
        assert_eq!(rig.received(one), "+OK\r\n");
        let received = rig.received(two);
        assert!(received.starts_with("$1\r\nv\r\n"), "{chunk:?}: {received}");
    }
}

#[test]
fn a_protocol_error_is_reported_after_the_earlier_replies() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.send(one, &wire(&[b"INCR", b"n"]));
    rig.send(two, b"*1\r\n$4\r\nPING\r\n*1\r\n:4\r\n");
    rig.end_iteration();
    assert_eq!(rig.received(one), ":1\r\n");
    let expected = "+PONG\r\n-ERR Protocol error: expected '$', got ':'\r\n";
    assert_eq!(rig.received(two), expected);
    assert!(rig.is_closed(two));
}

#[test]
fn a_client_killed_by_an_earlier_request_is_not_served() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.send(one, &wire(&[b"CLIENT", b"KILL", b"ID", b"2"]));
    rig.send(two, &wire(&[b"SET", b"k", b"v"]));
    rig.end_iteration();
    assert_eq!(rig.received(one), ":1\r\n");
    assert_eq!(rig.received(two), "");
    assert!(rig.is_closed(two));
    rig.send(one, &wire(&[b"EXISTS", b"k"]));
    rig.end_iteration();
    assert_eq!(rig.received(one), ":0\r\n");
}

#[test]
fn a_pause_holds_back_the_rest_of_a_coalesced_chunk() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.send(one, &wire(&[b"CLIENT", b"PAUSE", b"50", b"WRITE"]));
    let mut chunk = wire(&[b"GET", b"k"]);
    chunk.extend(wire(&[b"SET", b"k", b"v"]));
    chunk.extend(wire(&[b"GET", b"k"]));
    rig.send(two, &chunk);
    rig.end_iteration();
    assert_eq!(rig.received(two), "$-1\r\n");
    rig.advance_ms(60);
    rig.advance_ms(1);
    assert_eq!(rig.received(two), "+OK\r\n$1\r\nv\r\n");
}

#[test]
fn published_messages_keep_their_order_among_replies() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(two, &["SUBSCRIBE c"]);
    rig.send(one, &wire(&[b"PUBLISH", b"c", b"first"]));
    rig.send(two, &wire(&[b"PING"]));
    rig.send(one, &wire(&[b"PUBLISH", b"c", b"second"]));
    rig.end_iteration();
    let message = |text: &str| {
        format!(
            "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n${}\r\n{text}\r\n",
            text.len()
        )
    };
    let pong = "*2\r\n$4\r\npong\r\n$0\r\n\r\n";
    let expected = format!("{}{pong}{}", message("first"), message("second"));
    assert_eq!(rig.received(two), expected);
}

#[test]
fn queued_commands_in_small_chunks_count_for_the_query_buffer_limit() {
    let mut rig = Rig::with(parts_with(&[(b"client-query-buffer-limit", b"1mb")]));
    let peer = rig.connect();
    rig.send(peer, &wire(&[b"MULTI"]));
    let mut sent = 0;
    while !rig.is_closed(peer) {
        rig.send(peer, &wire(&[b"SET", b"k", &[b'v'; 100]]));
        rig.end_iteration();
        sent += 1;
        assert!(sent < 20_000, "1 MiB is exceeded by far");
    }
    assert!(sent > 1_000, "after {sent} commands");
}

#[test]
fn no_request_runs_after_shutdown() {
    let mut rig = Rig::new();
    let all: Vec<usize> = (0..4).map(|_| rig.connect()).collect();
    rig.send(all[3], b"*2\r\n$4\r\nINCR\r\n");
    rig.send(all[0], &wire(&[b"INCR", b"n"]));
    let mut chunk = wire(&[b"INCR", b"n"]);
    chunk.extend(wire(&[b"SHUTDOWN", b"NOSAVE"]));
    chunk.extend(wire(&[b"INCR", b"n"]));
    rig.send(all[1], &chunk);
    rig.send(all[2], &wire(&[b"INCR", b"n"]));
    rig.send(all[3], b"$1\r\nn\r\n");
    rig.end_iteration();
    let received: Vec<String> = all.iter().map(|peer| rig.received(*peer)).collect();
    assert_eq!(received, [":1\r\n", ":2\r\n", "", ""]);
    assert!(rig.engine.is_finished());
}
