//! Streams: clients that wait for entries, and what replicas and the AOF get.

use super::element_expire_times::Pair;
use super::propagation::recorded;
use super::{Rig, wire};
use dovetail_base::DbIndex;
use dovetail_dataset::value::rebuild::{AddCommand, Arg, CommandSink, ExpireTimeCommand};
use dovetail_dataset::value::{Item, commands_of};

/// The reply of XREAD or XREADGROUP with one entry `{a: value}` of the stream `s`.
fn entry(id: &str, value: &str) -> String {
    let text = |word: &str| format!("${}\r\n{word}\r\n", word.len());
    let fields = format!("*2\r\n{}{}", text("a"), text(value));
    format!("*1\r\n*2\r\n{}*1\r\n*2\r\n{}{fields}", text("s"), text(id))
}

/// A stream with the entries 1-0 and 2-0, as Redis 5 dumps it. The group `all` has read both, and `none` nothing.
const OLD: &[u8] = b"\x0f\x01\x10\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00((\x00\x00\x00\x0f\x00\x02\
    \x01\x00\x01\x01\x01\x81f\x02\x00\x01\x02\x01\x00\x01\x00\x01\x81v\x02\x04\x01\x02\x01\x01\x01\x00\x01\x81v\x02\x04\x01\xff\
    \x02\x02\x00\x02\x03all\x02\x00\x00\x00\x04none\x00\x00\x00\x00\x09\x00l\xb0\x03;\x1c\x92Ol";

#[test]
fn groups_of_streams_from_redis_5_have_a_lag() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    rig.send(conn, &wire(&[b"RESTORE", b"s", b"0", OLD]));
    rig.end_iteration();
    assert_eq!(rig.received(conn), "+OK\r\n");
    let mut lags = |command| {
        rig.run(conn, &[command]);
        let groups = rig.run(conn, &["XINFO GROUPS s"]);
        let lags = groups.split("$3\r\nlag\r\n").skip(1);
        let lags = lags.map(|rest| rest.split("\r\n").next().unwrap_or_default().to_owned());
        lags.collect::<Vec<_>>()
    };
    assert_eq!(lags("PING"), [":0", ":2"]);
    assert_eq!(lags("XADD s 3-0 f v"), [":1", ":3"]);
}

#[test]
fn a_reader_that_is_served_and_blocks_again_in_one_iteration_keeps_its_order() {
    let mut rig = Rig::new();
    let (reader, writer) = (rig.connect(), rig.connect());
    rig.run(reader, &["XREAD BLOCK 0 STREAMS s $"]);
    rig.send(writer, b"XADD s 1-1 a one\r\n");
    rig.send(reader, b"XREAD BLOCK 0 STREAMS s 1-1\r\nPING\r\n");
    rig.end_iteration();
    assert_eq!(rig.received(reader), entry("1-1", "one"));
    rig.run(writer, &["XADD s 2-1 a two"]);
    assert_eq!(rig.received(reader), entry("2-1", "two") + "+PONG\r\n");
}

#[test]
fn every_waiting_reader_gets_a_new_entry_but_one_of_each_group() {
    let mut rig = Rig::new();
    let clients: Vec<usize> = (0..5).map(|_| rig.connect()).collect();
    rig.run(clients[0], &["XADD s 1-1 a old", "XGROUP CREATE s g $"]);
    for reader in &clients[1..3] {
        rig.run(*reader, &["XREAD BLOCK 0 STREAMS s $"]);
    }
    for (at, reader) in clients[3..].iter().enumerate() {
        let request = format!("XREADGROUP GROUP g c{at} BLOCK 0 STREAMS s >");
        rig.run(*reader, &[&request]);
    }
    rig.run(clients[0], &["XADD s 1-2 a new"]);
    for reader in &clients[1..4] {
        assert_eq!(rig.received(*reader), entry("1-2", "new"));
    }
    assert_eq!(rig.received(clients[4]), "");
    rig.run(clients[0], &["XADD s 1-3 a next"]);
    assert_eq!(rig.received(clients[4]), entry("1-3", "next"));
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn a_reader_waits_on_if_the_stream_is_deleted_and_times_out() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["XADD s 5-1 a 1"]);
    rig.run(two, &["XREAD BLOCK 100 STREAMS s $"]);
    rig.run(one, &["DEL s", "SET s x", "DEL s", "XADD s 1-1 a low"]);
    assert_eq!(rig.received(two), "");
    rig.advance_ms(100);
    assert_eq!(rig.received(two), "*-1\r\n");
    // The id was remembered when the client was blocked.
    rig.run(two, &["XREAD BLOCK 100 STREAMS s $"]);
    rig.run(one, &["MULTI", "XADD s 1-2 a gone", "XDEL s 1-2", "EXEC"]);
    assert_eq!(rig.received(two), "");
    rig.run(one, &["XADD s 1-3 a new"]);
    assert_eq!(rig.received(two), entry("1-3", "new"));
}

#[test]
fn a_group_reader_gets_an_error_when_its_group_is_gone() {
    let gone = "-NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option\r\n";
    for (change, expected) in [
        ("DEL s", gone),
        ("RENAME s t", gone),
        ("FLUSHALL", gone),
        ("SWAPDB 0 1", gone),
        ("XGROUP DESTROY s g", gone),
        ("PEXPIRE s 0", gone),
        (
            "SET s x",
            "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n",
        ),
    ] {
        let mut rig = Rig::new();
        let one = rig.connect();
        let two = rig.connect();
        rig.run(one, &["XGROUP CREATE s g $ MKSTREAM"]);
        rig.run(two, &["XREADGROUP GROUP g c BLOCK 0 STREAMS s >"]);
        assert_eq!(rig.received(two), "");
        rig.run(one, &[change]);
        assert_eq!(rig.received(two), expected, "{change}");
    }
}

#[test]
fn a_group_reader_gets_an_error_when_its_stream_expires() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["XGROUP CREATE s g $ MKSTREAM", "PEXPIRE s 50"]);
    rig.run(two, &["XREADGROUP GROUP g c BLOCK 0 STREAMS s >"]);
    for _ in 0..20 {
        rig.advance_ms(50);
    }
    assert!(rig.received(two).starts_with("-NOGROUP "));
}

#[test]
fn a_group_reader_stays_blocked_if_its_group_is_there_again_after_a_transaction() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["XGROUP CREATE s g $ MKSTREAM"]);
    rig.run(two, &["XREADGROUP GROUP g c BLOCK 0 STREAMS s >"]);
    rig.run(
        one,
        &["MULTI", "DEL s", "XGROUP CREATE s g $ MKSTREAM", "EXEC"],
    );
    assert_eq!(rig.received(two), "");
    rig.run(one, &["XADD s 1-1 a 1"]);
    assert_eq!(rig.received(two), entry("1-1", "1"));
}

#[test]
fn replicas_get_the_results_of_stream_commands() {
    let mut rig = Rig::new();
    rig.engine.set_recording(true);
    let conn = rig.connect();
    rig.run(conn, &["SET first 1"]);
    recorded(&mut rig);
    let claim = |consumer: &str, id: &str, count: u32, last: &str| {
        format!(
            "XCLAIM s g {consumer} 0 {id} TIME 1000000 RETRYCOUNT {count} FORCE JUSTID LASTID {last}"
        )
    };
    let cases: &[(&str, Vec<String>)] = &[
        ("XADD s * a 1", vec!["XADD s 1000000-0 a 1".into()]),
        ("XADD s 1000000-* a 1", vec!["XADD s 1000000-1 a 1".into()]),
        (
            "XADD s MAXLEN ~ 1 LIMIT 5 2000000-0 a 1",
            vec!["XADD s 2000000-0 a 1".into()],
        ),
        ("XTRIM s MAXLEN ~ 1", vec![]),
        ("XTRIM s MAXLEN 2", vec!["XTRIM s MAXLEN = 2".into()]),
        ("XGROUP CREATE s g 0", vec!["XGROUP CREATE s g 0".into()]),
        (
            "XREADGROUP GROUP g c COUNT 1 STREAMS s >",
            vec![
                "MULTI".into(),
                "XGROUP CREATECONSUMER s g c".into(),
                claim("c", "1000000-1", 1, "1000000-1"),
                "XGROUP SETID s g 1000000-1 ENTRIESREAD 2".into(),
                "EXEC".into(),
            ],
        ),
        (
            "XREADGROUP GROUP g c STREAMS s 0",
            vec!["XCLAIM s g c 0 1000000-1 TIME 1000000 RETRYCOUNT 2 JUSTID".into()],
        ),
        (
            "XREADGROUP GROUP g c NOACK STREAMS s >",
            vec!["XGROUP SETID s g 2000000-0 ENTRIESREAD 3".into()],
        ),
        ("XREADGROUP GROUP g c STREAMS s >", vec![]),
        (
            "XCLAIM s g d 0 1000000-1",
            vec![
                "MULTI".into(),
                "XGROUP CREATECONSUMER s g d".into(),
                claim("d", "1000000-1", 3, "2000000-0"),
                "EXEC".into(),
            ],
        ),
        ("XCLAIM s g d 0 9-9", vec![]),
        ("XACK s g 9-9", vec![]),
        ("XACK s g 1000000-1", vec!["XACK s g 1000000-1".into()]),
        ("XDEL s 9-9", vec![]),
        ("XDEL s 1000000-1", vec!["XDEL s 1000000-1".into()]),
    ];
    for (request, expected) in cases {
        rig.run(conn, &[request]);
        assert_eq!(&recorded(&mut rig), expected, "{request}");
    }
}

#[test]
fn replicas_know_how_far_a_group_has_read_whatever_the_counters_are() {
    let mut pair = Pair::new(&[]);
    for line in [
        "XADD high 1-1 a b",
        "XSETID high 1-1 ENTRIESADDED 9223372036854775807",
        "XADD high 2-1 a b",
        "XGROUP CREATE high g 0",
        "XADD low 5-1 a b",
        "XADD low 6-1 a b",
        "XGROUP CREATE low g 5-1 ENTRIESREAD 2",
        "XREADGROUP GROUP g c NOACK STREAMS high low > >",
    ] {
        let reply = pair.run(line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    pair.replicate();
    for line in ["XINFO GROUPS high", "XINFO GROUPS low"] {
        let wanted = pair.run(line);
        let (rig, client) = &mut pair.replica;
        assert_eq!(rig.run(*client, &[line]), wanted, "{line}");
    }
}

/// The commands that build a stream again, a line each.
#[derive(Default)]
pub(super) struct Lines(pub(super) Vec<String>);

impl Lines {
    /// The commands for the stream `s`.
    pub(super) fn of(rig: &Rig) -> Self {
        let keyspace = &rig.engine.server.keyspace;
        let key = keyspace.key(b"s");
        let found = keyspace.peek_db(DbIndex(0)).peek(&key).unwrap();
        let mut lines = Self::default();
        commands_of(found, &mut lines);
        lines
    }
}

impl CommandSink for Lines {
    fn restore(&mut self, _: dovetail_dataset::keyspace::Entry<'_>) {
        unreachable!("commands build a stream");
    }

    fn command(&mut self, words: &[Arg<'_>]) {
        let mut line = Vec::new();
        for word in words {
            word.with_text(b"s", |text| match text {
                b"" => line.push("\"\"".to_owned()),
                _ => line.push(String::from_utf8_lossy(text).into_owned()),
            });
        }
        self.0.push(line.join(" "));
    }

    fn begin(&mut self, _: AddCommand) {
        panic!("streams have no elements");
    }

    fn element(&mut self, _: &[Arg<'_>]) {
        panic!("streams have no elements");
    }

    fn expire_time(&mut self, _: ExpireTimeCommand, _: u64, _: Item<'_>) {
        panic!("entries have no deadlines");
    }
}

#[test]
fn a_rewritten_log_keeps_pending_entries_behind_the_last_id() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    for line in [
        "XADD s 5-1 a b",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
        "XTRIM s MAXLEN 0",
        "XSETID s 1-1",
        "XADD s 2-1 a b",
    ] {
        let reply = rig.run(conn, &[line]);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    let mut other = Rig::new();
    let client = other.connect();
    for line in &Lines::of(&rig).0 {
        let reply = other.run(client, &[line]);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    for line in ["XPENDING s g", "XINFO GROUPS s", "XINFO STREAM s"] {
        let wanted = rig.run(conn, &[line]);
        assert_eq!(other.run(client, &[line]), wanted, "{line}");
    }
}

#[test]
fn expired_idempotent_ids_are_freed_in_a_stream_without_writers() {
    let moves: [&[&str]; 5] = [
        &[],
        &["RENAME s other", "RENAME other s"],
        &["COPY s other", "DEL s", "COPY other s"],
        &["MOVE s 1", "SELECT 1"],
        &["SWAPDB 0 1", "SELECT 1"],
    ];
    for commands in moves {
        let mut rig = Rig::new();
        let conn = rig.connect();
        let memory = |rig: &mut Rig| {
            let reply = rig.run(conn, &["MEMORY USAGE s"]);
            reply[1..].trim().parse::<usize>().unwrap()
        };
        rig.run(conn, &["XADD s * f v", "XCFGSET s IDMP-DURATION 2"]);
        for producer in 0..100 {
            let add = format!("XADD s IDMP p{producer} id MAXLEN 1 * f v");
            rig.run(conn, &[&add]);
        }
        rig.run(conn, commands);

        rig.advance_ms(1000);
        let full = memory(&mut rig);
        let info = rig.run(conn, &["XINFO STREAM s"]);
        assert!(info.contains("iids-tracked\r\n:100\r\n"), "{info}");

        (0..20).for_each(|_| rig.advance_ms(100));
        assert!(memory(&mut rig) < full / 4, "{commands:?}");
        let info = rig.run(conn, &["XINFO STREAM s"]);
        assert!(info.contains("pids-tracked\r\n:0\r\n"), "{info}");
    }
}
