//! Requests that arrive in pieces, are large or invalid, or must wait.

use super::{Rig, parts_with, wire};
use crate::stats::Counter;
use dovetail_base::rng::Rng;
use dovetail_resp::LARGE_ARG_BYTES;
use dovetail_seam::poller::Share;
use dovetail_test_depth::by_depth;

#[test]
fn only_long_arguments_earn_the_bulk_share() {
    let mut rig = Rig::new();
    let client = rig.connect();
    let large = wire(&[b"SET", b"page", &[b'v'; 8000]]);
    let small = wire(&[b"SET", b"counter", b"1"]);
    let mut many_keys: Vec<&[u8]> = vec![b"DEL"];
    many_keys.resize(3000, b"counter");

    for (input, share) in [
        (large.clone(), Share::Client),
        (large.repeat(3), Share::Bulk),
        (small.clone(), Share::Bulk),
        (small.repeat(700), Share::Client),
        (large.repeat(3), Share::Bulk),
        (wire(&many_keys), Share::Client),
    ] {
        rig.send(client, &input);
        rig.end_iteration();
        assert_eq!(rig.peers[client].share, share, "{} bytes", input.len());
    }
}

#[test]
fn the_bulk_share_does_not_cost_clients_their_connections() {
    let mut rig = Rig::new();
    let clients = [(); 8].map(|()| rig.connect());
    let pipeline = wire(&[b"SET", b"page", &[b'v'; 8000]]).repeat(24);
    rig.run(clients[0], &["CONFIG SET maxmemory-clients 1mb"]);

    // Each piece ends inside a request, so each client keeps some input.
    for piece in [&pipeline[..100], &pipeline[100..pipeline.len() - 100]] {
        for client in clients {
            rig.send(client, piece);
            rig.end_iteration();
        }
    }
    for client in clients {
        assert!(!rig.is_closed(client));
        assert_eq!(rig.peers[client].share, Share::Client);
    }
}

/// If they did not wait, the commands after a blocking one would run before it.
#[test]
fn requests_behind_a_blocked_one_wait_for_it() {
    let mut rig = Rig::new();
    let one = rig.connect();
    assert_eq!(rig.run(one, &["WAIT 1 100"]), "");
    assert_eq!(rig.run(one, &["PING"]), "");
    rig.advance_ms(50);
    assert_eq!(rig.run(one, &["ECHO \"a b\"", "ECHO 'c"]), "");
    rig.advance_ms(50);
    let expected = ":0\r\n+PONG\r\n$3\r\na b\r\n";
    assert_eq!(
        rig.received(one),
        format!("{expected}-ERR Protocol error: unbalanced quotes in request\r\n")
    );
}

#[test]
fn a_paused_inline_request_is_not_unquoted_twice() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(two, &["CLIENT PAUSE 1000 WRITE"]);
    let lines = ["PING", "SET k \"a \\\"b\\\" 'c'\"", "GET k"];
    assert_eq!(rig.run(one, &lines), "+PONG\r\n");
    assert_eq!(rig.run(one, &["ECHO 'd e'"]), "");
    rig.advance_ms(1000);
    assert_eq!(
        rig.received(one),
        "+OK\r\n$9\r\na \"b\" 'c'\r\n$3\r\nd e\r\n"
    );
}

#[test]
fn an_inline_request_behind_an_empty_one_is_not_unquoted_before_its_turn() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let mut bytes = wire(&[b"WAIT", b"1", b"10"]);
    bytes.extend_from_slice(b"*0\r\nSET k \"a b\"\r\n*-1\r\nGET \"k\"\r\n");
    rig.send(one, &bytes);
    rig.end_iteration();
    rig.advance_ms(10);
    assert_eq!(rig.received(one), ":0\r\n+OK\r\n$3\r\na b\r\n");
}

#[test]
fn a_large_argument_of_a_paused_request_is_kept() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(two, &["CLIENT PAUSE 1000 WRITE"]);
    let value = vec![b'v'; LARGE_ARG_BYTES * 2];
    let bytes = [
        wire(&[b"SET", b"k", &value]),
        wire(&[b"STRLEN", b"k"]),
        wire(&[b"PING"]),
    ]
    .concat();
    for piece in bytes.chunks(5000) {
        rig.send(one, piece);
        rig.end_iteration();
    }
    assert_eq!(rig.received(one), "");
    assert_eq!(
        rig.run(two, &["EXISTS k", "CLIENT UNPAUSE"]),
        ":0\r\n+OK\r\n"
    );
    let expected = format!("+OK\r\n:{}\r\n+PONG\r\n", value.len());
    assert_eq!(rig.received(one), expected);
}

#[test]
fn large_arguments_can_be_queued_in_a_transaction() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let value = vec![b'v'; LARGE_ARG_BYTES + 1];
    let bytes = [
        wire(&[b"MULTI"]),
        wire(&[b"MSET", b"a", &value, b"b", &value, b"c", b"small"]),
        wire(&[b"STRLEN", b"b"]),
        wire(&[b"GET", b"c"]),
        wire(&[b"EXEC"]),
    ]
    .concat();
    for piece in bytes.chunks(10_000) {
        rig.send(one, piece);
        rig.end_iteration();
    }
    let expected = format!(
        "+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n+OK\r\n:{}\r\n$5\r\nsmall\r\n",
        value.len()
    );
    assert_eq!(rig.received(one), expected);
    let stats = &rig.engine.server.stats;
    assert_eq!(
        stats.counter(Counter::BytesIn),
        bytes.len() as u64,
        "bytes are counted once"
    );
}

#[test]
fn limits_for_unauthenticated_clients_apply_to_each_request() {
    let mut rig = Rig::with(parts_with(&[(b"requirepass", b"pw")]));
    let one = rig.connect();
    let long = "x".repeat(20_000);
    let answer = rig.run(
        one,
        &[
            "PING",
            "AUTH pw",
            &format!("*2\r\n$4\r\nECHO\r\n$20000\r\n{long}"),
        ],
    );
    assert!(
        answer.starts_with("-NOAUTH Authentication required.\r\n+OK\r\n$20000\r\n"),
        "{answer}"
    );
    let answer = rig.run(one, &["RESET", "PING", "*11"]);
    let refused = "-ERR Protocol error: unauthenticated multibulk length\r\n";
    assert_eq!(
        answer,
        format!("+RESET\r\n-NOAUTH Authentication required.\r\n{refused}")
    );
    assert!(rig.is_closed(one));
}

#[test]
fn no_request_runs_after_a_protocol_error() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    let answer = rig.run(one, &["SET k 1", "*1", ":4", "SET k 2"]);
    assert_eq!(
        answer,
        "+OK\r\n-ERR Protocol error: expected '$', got ':'\r\n"
    );
    rig.send(one, b"SET k 3\r\n");
    assert_eq!(rig.run(two, &["GET k"]), "$1\r\n1\r\n");
    assert!(rig.is_closed(one));
}

#[test]
fn no_request_runs_after_quit() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    assert_eq!(
        rig.run(one, &["SET k 1", "QUIT", "SET k 2"]),
        "+OK\r\n+OK\r\n"
    );
    assert!(rig.is_closed(one));
    assert_eq!(rig.run(two, &["GET k"]), "$1\r\n1\r\n");
}

#[test]
fn requests_over_the_query_buffer_limit_close_the_connection() {
    for queued in [false, true] {
        let limit: (&[u8], &[u8]) = (b"client-query-buffer-limit", b"1mb");
        let mut rig = Rig::with(parts_with(&[limit]));
        let one = rig.connect();
        let word = wire(&[b"ECHO", &[b'x'; 10_000]]);
        if queued {
            rig.run(one, &["MULTI"]);
        } else {
            rig.send(one, b"*1000\r\n");
        }
        let piece = if queued {
            &word
        } else {
            &word[b"*2\r\n".len()..]
        };
        for _ in 0..99 {
            rig.send(one, piece);
        }
        rig.end_iteration();
        assert!(!rig.is_closed(one));
        for _ in 0..10 {
            rig.send(one, piece);
        }
        rig.end_iteration();
        assert!(rig.is_closed(one));
    }
}

/// Appends a random request, valid or not, whose reply depends only on the requests before it.
fn some_request(rng: &mut Rng, bytes: &mut Vec<u8>) {
    let below = |rng: &mut Rng, bound: u64| usize::try_from(rng.below(bound)).unwrap();
    let key = [&b"a"[..], b"b", b"c"][below(rng, 3)];
    let number = below(rng, 30).to_string();
    let value = match rng.below(60) {
        0 => vec![b'L'; LARGE_ARG_BYTES + below(rng, 5000)],
        1..20 => number.clone().into_bytes(),
        _ => (0..below(rng, 40))
            .map(|_| b"x\"' \r\n*$1"[below(rng, 9)])
            .collect(),
    };
    let plain: &[&[u8]] = match rng.below(24) {
        0..4 => &[b"SET", key, &value],
        4..7 => &[b"GET", key],
        7 => &[b"INCR", key],
        8 => &[b"APPEND", key, b"z"],
        9 => &[b"MSET", b"a", &value, b"b", &value],
        10 => &[b"MGET", b"a", b"b", b"c"],
        11 => &[b"MULTI"],
        12 | 13 => &[b"EXEC"],
        14 => &[b"WAIT", b"1", number.as_bytes()],
        15 => &[b"CLIENT", b"PAUSE", number.as_bytes(), b"WRITE"],
        16 => &[
            b"CLIENT",
            b"REPLY",
            [&b"ON"[..], b"OFF", b"SKIP"][below(rng, 3)],
        ],
        17 => &[[&b"SUBSCRIBE"[..], b"UNSUBSCRIBE"][below(rng, 2)], key],
        18 => &[b"PUBLISH", key, &value],
        19 => &[b"HELLO", [&b"2"[..], b"3", b"4"][below(rng, 3)]],
        20 => &[b"RESET"],
        21 => &[b"WATCH", key],
        22 => &[b"nosuch", key],
        _ => &[b"ECHO", &value],
    };
    match rng.below(40) {
        0 => bytes.extend_from_slice(b"\r\n"),
        1 => bytes.extend_from_slice(b"*0\r\n"),
        2 => bytes.extend_from_slice(b"*-7\r\n"),
        3 => bytes.extend_from_slice(b"  \n"),
        4..8 => bytes.extend_from_slice(b"SET a \"x y\\x41\\\"\" \r\n"),
        8..12 => bytes.extend_from_slice(b"echo 'it\\'s' \n"),
        12..16 => bytes.extend_from_slice(b"MGET \"a\" 'b' c\r\n"),
        _ => bytes.extend(wire(plain)),
    }
}

/// Sends one piece per iteration. Returns all replies, the contents of the database afterwards, and whether the
/// connection was closed.
fn answers<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> (String, String, bool) {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    for piece in pieces {
        rig.send(one, piece);
        rig.end_iteration();
    }
    for _ in 0..200 {
        rig.advance_ms(10);
    }
    let received = rig.received(one);
    (received, rig.run(two, &["MGET a b c"]), rig.is_closed(one))
}

/// A request that is split between two packets must not be lost, repeated or changed.
#[test]
fn replies_do_not_depend_on_how_the_input_is_cut() {
    for seed in 0..by_depth(5, 400) {
        let mut rng = Rng::new(seed);
        let mut bytes = Vec::new();
        for _ in 0..rng.below(40) {
            some_request(&mut rng, &mut bytes);
        }
        for _ in 0..rng.below(3) * rng.below(2) {
            let at = usize::try_from(rng.below(bytes.len() as u64)).unwrap();
            if let Some(byte) = bytes.get_mut(at) {
                *byte = b"*$\r\n1 \"'z"[usize::try_from(rng.below(9)).unwrap()];
            }
        }
        let whole = answers(std::iter::once(&bytes[..]));
        let longest = [3, 40, 20_000][usize::try_from(rng.below(3)).unwrap()];
        let longest = if bytes.len() > 20_000 {
            20_000
        } else {
            longest
        };
        let mut rest = &bytes[..];
        let pieces = std::iter::from_fn(|| {
            let len = usize::try_from(rng.below(longest) + 1)
                .unwrap()
                .min(rest.len());
            let (piece, after) = rest.split_at(len);
            rest = after;
            (len > 0).then_some(piece)
        });
        let cut = answers(pieces);
        assert_eq!(
            cut,
            whole,
            "seed {seed}: {}",
            String::from_utf8_lossy(&bytes)
        );
    }
}

#[test]
fn random_bytes_do_not_break_the_engine() {
    for seed in 0..by_depth(20, 300) {
        let mut rng = Rng::new(seed);
        let mut rig = Rig::new();
        let one = rig.connect();
        for _ in 0..30 {
            let mut bytes = vec![0; usize::try_from(rng.below(60) + 1).unwrap()];
            rng.fill(&mut bytes);
            for byte in &mut bytes {
                let common = b"*$\r\n01239-\"' SETGHLOPING";
                let at = usize::from(*byte);
                *byte = common.get(at % 40).copied().unwrap_or(*byte);
            }
            rig.send(one, &bytes);
            rig.end_iteration();
        }
    }
}
