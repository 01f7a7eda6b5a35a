//! Replies that are larger than memory are streamed: as fast as the client reads, complete, and with nothing inside them.

use super::behaviour::Rig;
use super::contents::shortened;
use super::pages::{BIG_CONFIG, BIG_TYPES, add_elements, with_element};
use super::slices::{HASH, reply_of, untiered};
use super::strings::spill;
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;
use dovetail_tests::setup::cases_by_depth;
use dovetail_tests::sim::{BlockFaults, Call};
use dovetail_tests::value::request;
use std::collections::BTreeSet;

/// So many elements take twice the memory of the server, and several slices.
const ELEMENTS: usize = 3_000;
const LIST: &str = BIG_TYPES[0][0];
const STREAM: &str = BIG_TYPES[1][0];
const ALL: &str = "LRANGE big 0 -1";
const MOMENT: Micros = Micros::from_millis(100);
const ENOSPC: i32 = 28;

/// A server with these `lines` of configuration and the key `big`, which the command `add` has filled.
fn with_big(add: &str, lines: &str) -> Rig {
    let mut rig = Rig::new(&format!("{BIG_CONFIG}\nmaxmemory 8mb\n{lines}"));
    // Filling a hash that is on disk already takes many times longer.
    add_elements(&mut rig.node, add, ELEMENTS);
    rig.ask("CONFIG SET maxmemory 300kb");
    rig.pass(Micros::from_secs(1));
    rig
}

/// The reply to [`ALL`].
fn whole_list() -> Value {
    let elements: Vec<_> = (1..=ELEMENTS)
        .map(|number| with_element("#", number))
        .collect();
    Value::bulks(&elements)
}

/// Sends the commands on `conn`, whose client stops reading in the middle of the first reply.
fn stop_in_reply(rig: &mut Rig, conn: ConnId, commands: &[&str]) {
    rig.node.stop_reading(conn, 50_000);
    rig.node.send(conn, commands);
    rig.pass(MOMENT);
    assert!(rig.node.unsent(conn) > 0, "the reply has not begun");
}

fn stopped_client(rig: &mut Rig, commands: &[&str]) -> ConnId {
    let conn = rig.node.connect();
    stop_in_reply(rig, conn, commands);
    conn
}

/// Lets the client of `conn` read until it has `count` replies and messages.
fn read_on(rig: &mut Rig, conn: ConnId, count: usize) -> Vec<Value> {
    rig.node.resume_reading(conn);
    let mut replies = Vec::new();
    rig.node.until("the replies arrive", |node| {
        replies.append(&mut node.take_replies(conn));
        replies.len() >= count
    });
    replies
}

fn has_logged(rig: &Rig, text: &str) -> bool {
    let lines = rig.node.process.take_lines();
    lines.iter().any(|(_, line)| line.contains(text))
}

#[test]
fn a_client_that_does_not_read_gets_one_slice_and_its_next_requests_wait() {
    let mut rig = with_big(LIST, "");
    let conn = stopped_client(&mut rig, &[ALL, "SET after 1"]);
    // A client that writes its whole pipeline before it reads must not be left waiting for the server.
    rig.node.send(conn, &["PING"; 10_000]);
    rig.pass(Micros::from_secs(2));
    assert!(rig.node.unsent(conn) < 300 << 10);
    assert!(rig.node.is_idle() && rig.node.paused.is_empty());
    assert_eq!(rig.ask("EXISTS after"), Value::Integer(0));

    let blocking_reads = rig.metric("tiered_blocking_reads");
    let replies = read_on(&mut rig, conn, 10_002);
    assert!(replies[..2] == [whole_list(), Value::ok()]);
    assert_eq!(rig.metric("tiered_blocking_reads"), blocking_reads);
}

#[test]
fn the_sent_part_of_a_slice_counts_as_memory_of_its_client() {
    // The zeros of a sparse string need no reads, so each slice has its full size.
    let mut rig = Rig::new("maxmemory 1mb\ntiered-page-size 1024");
    for _ in 0..20 {
        rig.ask(&format!("APPEND b {}", "a".repeat(10_000)));
    }
    spill(&mut rig);
    rig.ask("SETRANGE b 8000000 far");

    let conn = rig.node.connect();
    rig.node.stop_reading(conn, 200_000);
    rig.node.send(conn, &["GETRANGE b 1000000 7000000"]);
    rig.pass(MOMENT);
    assert!((1..100_000).contains(&rig.node.unsent(conn)));
    let counted = rig.metric("mem_clients_normal");
    assert!((256 << 10..300 << 10).contains(&counted), "{counted}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_reply_outlives_its_value() {
    let mut rig = with_big(LIST, "persistence-backend checkpoint");
    let conn = stopped_client(&mut rig, &[ALL]);
    for command in ["RPOP big", "DEBUG RELOAD", "FLUSHALL", "BGREWRITEAOF FAST"] {
        assert!(!rig.ask(command).is_error(), "{command}");
    }
    rig.until("aof_rewrite_in_progress", 0);
    // These pages would get the handles of the reply, if those were free.
    add_elements(&mut rig.node, STREAM, ELEMENTS / 2);

    assert!(read_on(&mut rig, conn, 1) == [whole_list()]);
    rig.ask("DEL big");
    rig.until("tiered_pages", 0);
}

#[test]
fn messages_follow_the_reply() {
    let mut rig = with_big(LIST, "");
    let conn = rig.node.connect();
    let setup = ["HELLO 3", "CLIENT TRACKING ON", "SUBSCRIBE news"];
    rig.node.ask_all(conn, &setup);
    stop_in_reply(&mut rig, conn, &[ALL, "ECHO last"]);
    assert_eq!(rig.ask("PUBLISH news hello"), Value::Integer(1));
    assert_eq!(rig.ask("DEL big"), Value::Integer(1));

    let replies = read_on(&mut rig, conn, 4);
    assert!(replies[0] == whole_list());
    let kinds = replies[1..3].iter().map(|push| push.elements()[0].text());
    assert_eq!(kinds.collect::<Vec<_>>(), ["message", "invalidate"]);
    assert_eq!(replies[3], Value::bulk("last"));
}

#[test]
fn a_client_that_does_not_read_is_subject_to_the_limits() {
    let mut rig = with_big(LIST, "client-output-buffer-limit pubsub 400kb 0 0");
    let subscriber = rig.node.connect();
    rig.node.ask_all(subscriber, &["HELLO 3", "SUBSCRIBE news"]);
    stop_in_reply(&mut rig, subscriber, &[ALL]);
    for _ in 0..50 {
        rig.ask(&format!("PUBLISH news {}", "x".repeat(10_000)));
    }
    rig.pass(Micros::from_millis(1));
    assert!(has_logged(&rig, "over client-output-buffer-limit"));

    let clients = [(); 3].map(|()| stopped_client(&mut rig, &[ALL]));
    rig.ask("CONFIG SET maxmemory-clients 300kb");
    rig.pass(MOMENT);
    assert!(rig.metric("evicted_clients") > 0);

    rig.ask("DEL big");
    rig.ask("CONFIG SET timeout 1");
    rig.until("tiered_pages", 0);
    for conn in clients {
        assert_eq!(rig.node.take_bytes(conn), None);
    }
}

#[test]
fn a_reply_ends_with_its_connection() {
    let mut rig = with_big(LIST, "");
    let half_closed = stopped_client(&mut rig, &[ALL, "INCR half-closed"]);
    rig.node.half_close(half_closed);
    rig.pass(MOMENT);
    rig.node.resume_reading(half_closed);
    let mut received = Vec::new();
    rig.node.until("the connection closes", |node| {
        let bytes = node.take_bytes(half_closed);
        received.extend(bytes.iter().flatten());
        bytes.is_none()
    });
    received.extend(rig.node.take_last_bytes(half_closed));
    assert!(Value::decode_all(&received) == Ok(vec![whole_list(), Value::Integer(1)]));

    let closed = stopped_client(&mut rig, &[ALL, "INCR closed"]);
    rig.node.close(closed);
    let killed = rig.node.connect();
    let id = rig.node.ask(killed, "CLIENT ID").integer().expect("an id");
    stop_in_reply(&mut rig, killed, &[ALL, "INCR killed"]);
    rig.ask(&format!("CLIENT KILL ID {id}"));

    rig.ask("DEL big");
    rig.until("tiered_pages", 0);
    assert_eq!(rig.ask("EXISTS closed"), Value::Integer(1));
    assert_eq!(rig.ask("EXISTS killed"), Value::Integer(0));
}

#[test]
fn a_skipped_reply_is_not_produced_and_a_transaction_gets_it_at_once() {
    let mut rig = with_big(LIST, "");
    let fetches = rig.metric("tiered_total_fetches");
    let conn = rig.send(&["CLIENT REPLY SKIP", ALL, "ECHO next"]);
    assert_eq!(rig.replies(conn), ["next"]);
    assert_eq!(rig.metric("tiered_total_fetches"), fetches);

    let replies = rig.node.ask_all(conn, &["MULTI", ALL, "DEL big", "EXEC"]);
    assert!(replies[3].elements() == [whole_list(), Value::Integer(1)]);
}

#[test]
fn a_read_error_closes_the_connection_with_a_reason() {
    let mut rig = with_big(LIST, "");
    let conn = stopped_client(&mut rig, &[ALL, "SET after 1"]);
    rig.cold.set_faults(BlockFaults {
        failed_reads: 256,
        ..BlockFaults::default()
    });
    rig.pass(Micros::from_secs(2));
    rig.node.resume_reading(conn);
    rig.pass(MOMENT);

    assert_eq!(rig.node.take_bytes(conn), None);
    assert!(
        whole_list()
            .encode()
            .starts_with(&rig.node.take_last_bytes(conn))
    );
    assert!(has_logged(
        &rig,
        "cannot be completed: IOERR the value of the key 'big'"
    ));
    assert_eq!(rig.ask("EXISTS after"), Value::Integer(0));
    // DUMP reads all pages before it replies, so operators can find damaged keys with it.
    assert!(rig.ask("DUMP big").text().starts_with("IOERR"));
}

#[test]
fn a_reply_whose_change_the_aof_lacks_waits_until_the_disk_has_room() {
    let mut rig = with_big(STREAM, "persistence-backend checkpoint");
    rig.ask("CONFIG SET appendfsync always");
    rig.ask("XGROUP CREATE big g 0");

    let conn = rig.node.connect();
    rig.node.disks.files.fail_often(Call::Write, 256, ENOSPC);
    let commands = ["XREADGROUP GROUP g c NOACK STREAMS big >", "ECHO next"];
    rig.node.send(conn, &commands);
    rig.pass(Micros::from_secs(2));
    assert_eq!(rig.node.take_replies(conn), []);

    rig.node.disks.files.fail_often(Call::Write, 0, ENOSPC);
    let replies = read_on(&mut rig, conn, 2);
    let entries = replies[0].elements()[0].elements()[1].elements();
    assert_eq!(entries.len(), ELEMENTS);
    assert_eq!(replies[1], Value::bulk("next"));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn streams_give_the_replies_of_a_server_without_tiering() {
    let mut rig = with_big(STREAM, "");
    let (mut plain, conn) = untiered();
    add_elements(&mut plain, STREAM, ELEMENTS);
    for command in [
        "XRANGE big 13 (2990-1",
        "XREVRANGE big 2987 - COUNT 1501",
        "XADD small 1-1 f v",
        "XREAD MAXCOUNT 1204 STREAMS small big 0 1500",
        "XGROUP CREATE big quick 0",
        "XREADGROUP GROUP quick c COUNT 1203 NOACK STREAMS big >",
        "XINFO GROUPS big",
        "XDEL big 1801-1 1802-1 1803-1 1804-1 1805-1 1806-1 1807-1 1808-1 2001-1",
        "XGROUP CREATE big careful 650",
        "XGROUP CREATE small careful 0",
        "XREADGROUP GROUP careful c STREAMS small big > >",
        "XDEL big 1700-1 2401-1 2402-1 2403-1 2404-1 2405-1 2406-1 2407-1 2408-1 3000-1",
        "XREADGROUP GROUP careful c STREAMS big 660",
        "XINFO GROUPS big",
        "XPENDING big careful",
    ] {
        let blocking_reads = rig.metric("tiered_blocking_reads");
        let (found, expected) = (rig.ask(command), plain.ask(conn, command));
        assert!(!expected.is_error(), "{command}: {expected}");
        assert!(
            found == expected,
            "{command}: {}",
            shortened(&found.to_string())
        );
        // XREADGROUP reads the nodes at once that have become cold while it collected ids.
        let allowed = if command.starts_with("XREADGROUP") {
            8
        } else {
            0
        };
        let blocking_reads = rig.metric("tiered_blocking_reads") - blocking_reads;
        assert!(blocking_reads <= allowed, "{command}: {blocking_reads}");
    }

    // A deleted entry does not count as delivered again.
    let pending = rig.ask("XPENDING big careful 1699 1701 3");
    let deliveries = pending
        .elements()
        .iter()
        .map(|entry| entry.elements()[3].integer());
    assert!(deliveries.eq([2, 1, 2].map(Some)));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_blocked_client_is_woken_with_a_streamed_reply() {
    let mut rig = with_big(STREAM, "");
    let reader = rig.send(&["XREAD BLOCK 0 STREAMS new 0", "ECHO next"]);
    rig.node.stop_reading(reader, 1_000);
    rig.ask("RENAME big new");
    rig.pass(MOMENT);
    assert!(rig.node.unsent(reader) < 300 << 10);

    let replies = read_on(&mut rig, reader, 2);
    assert_eq!(
        replies[0].elements()[0].elements()[1].elements().len(),
        ELEMENTS
    );
    assert_eq!(replies[1], Value::bulk("next"));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn many_random_elements_are_streamed_and_expired_ones_are_left_out() {
    let mut rig = with_big(HASH, "");
    let expired: Vec<_> = (1..=100).map(|field| field.to_string()).collect();
    for first in [1, 101] {
        // The number of draws, and the range of distinct fields among them. The ranges allow ten standard deviations.
        let cases = [
            (1_500, 1_500..=1_500),
            (9_000, ELEMENTS + 1 - first..=ELEMENTS),
            (-3_000, 1_690..=2_070),
        ];
        for (count, distinct) in cases {
            let spills = rig.metric("tiered_total_stashes_skipped");
            let reply = rig.ask(&format!("HRANDFIELD big {count} WITHVALUES"));
            assert!(rig.metric("tiered_total_stashes_skipped") <= spills + 32);

            let mut fields = BTreeSet::new();
            for pair in reply.elements().chunks(2) {
                let field: usize = pair[0].text().parse().expect("a number");
                assert!(field >= first && pair[1].text() == with_element("#", field));
                fields.insert(field);
            }
            let len = if count < 0 { 3_000 } else { fields.len() };
            assert_eq!(reply.elements().len(), 2 * len, "{count}");
            assert!(
                distinct.contains(&fields.len()),
                "{count}: {}",
                fields.len()
            );
        }

        rig.ask("DEBUG SET-ACTIVE-EXPIRE 0");
        rig.ask(&format!("HPEXPIRE big 1 FIELDS 100 {}", expired.join(" ")));
        rig.pass(MOMENT);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_reply_takes_little_memory() {
    let cases = [(LIST, ALL), (STREAM, "XRANGE big - +"), (LIST, "DUMP big")];
    for (add, command) in cases_by_depth(1, cases) {
        let mut rig = Rig::new("maxmemory 1mb");
        let long = add.replace('#', "##########");
        add_elements(&mut rig.node, &long, ELEMENTS);
        let used = rig.node.meter.used();
        rig.node.meter.take_peak();
        let reply = rig.ask(command);
        assert!(reply.encode().len() > 6_000_000, "{command}");
        let growth = rig.node.meter.take_peak().saturating_sub(used);
        assert!(growth < 3_000_000, "{command} has taken {growth} bytes");

        if let Some(payload) = reply.bytes() {
            let (mut plain, conn) = untiered();
            plain.deliver(
                conn,
                &mut request(&[b"RESTORE", &b"big"[..], b"0", payload]),
            );
            assert_eq!(reply_of(&mut plain, conn), Value::ok());
        }
    }
}

#[test]
fn a_sparse_string_is_streamed_with_its_zeros() {
    let mut rig = Rig::new("maxmemory 300kb\ntiered-page-size 1024");
    let mut expected = b"a".repeat(200_000);
    for _ in 0..20 {
        rig.ask(&format!("APPEND b {}", "a".repeat(10_000)));
    }
    spill(&mut rig);
    for (offset, text) in [(200_005, "near"), (1_000_000, "x"), (8_000_000, "far")] {
        assert!(!rig.ask(&format!("SETRANGE b {offset} {text}")).is_error());
        expected.resize(offset, 0);
        expected.extend(text.as_bytes());
    }
    rig.fill(0..100);

    let used = rig.node.meter.used();
    rig.node.meter.take_peak();
    for (start, end) in [(7, 1_000_000), (200_020, 7_000_000), (1_500, 200_006)] {
        let part = rig.ask(&format!("GETRANGE b {start} {end}"));
        assert!(part.bytes() == Some(&expected[start..=end]), "{start}");
    }
    for command in ["GET b", "GETDEL b"] {
        assert!(rig.ask(command).bytes() == Some(&expected), "{command}");
    }
    let growth = rig.node.meter.take_peak().saturating_sub(used);
    assert!(growth < 3_000_000, "the replies have taken {growth} bytes");
    rig.until("tiered_pages", 0);
}

#[test]
fn hgetex_without_an_option_reads_only_the_pages_of_its_fields() {
    let mut rig = with_big(HASH, "");
    let fetches = rig.metric("tiered_total_fetches");
    let expected = Value::bulks(&[7, 2_345].map(|field| with_element("#", field)));
    assert_eq!(rig.ask("HGETEX big FIELDS 2 7 2345"), expected);
    assert!(rig.metric("tiered_total_fetches") <= fetches + 2);
}
