//! MIGRATE and the connection to its target. The test plays the target server.

use super::propagation::recorded;
use super::*;
use crate::embed::Embedded;
use dovetail_commands::FAMILIES;
use dovetail_config::Permission;
use dovetail_seam::host::{
    AllocatorHost, ConfigHost, ForkHost, HostError, LogHost, Lookup, NetworkHost, ProcessHost,
};
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::poller::SystemError;
use dovetail_test_depth::cases_by_depth;
use std::cell::RefCell;
use std::rc::Rc;

/// A host that can resolve the addresses of other servers.
pub(super) struct ResolvingHost;

impl LogHost for ResolvingHost {
    fn log(&mut self, _event: LogEvent, _line: &str) {}
}

impl ProcessHost for ResolvingHost {}

impl AllocatorHost for ResolvingHost {}

impl ForkHost for ResolvingHost {}

impl NetworkHost for ResolvingHost {
    fn parse_endpoint(&mut self, _name: &str, port: u16) -> Result<Endpoint, HostError> {
        Ok(Endpoint::Ip(([127, 0, 0, 1], port).into()))
    }
}

impl ConfigHost for ResolvingHost {}

/// A host whose name server gives the answer that the test has set.
struct SlowNameServer(Rc<RefCell<Lookup>>);

impl LogHost for SlowNameServer {
    fn log(&mut self, _event: LogEvent, _line: &str) {}
}

impl ProcessHost for SlowNameServer {}

impl AllocatorHost for SlowNameServer {}

impl ForkHost for SlowNameServer {}

impl NetworkHost for SlowNameServer {
    fn resolve(&mut self, _name: &str, _port: u16) -> Lookup {
        self.0.borrow().clone()
    }
}

impl ConfigHost for SlowNameServer {}

/// The output of a client that is blocked: nothing.
const WAITS: &str = "";
const LOST_READING: &str = "-IOERR error or timeout reading to target instance\r\n";
const LOST_WRITING: &str = "-IOERR error or timeout writing to target instance\r\n";
const LOST_CONNECTING: &str = "-IOERR error or timeout connecting to the client\r\n";

/// An engine with two clients and the keys a, b and c.
pub(super) fn rig_with(pairs: &[(&[u8], &[u8])]) -> (Rig, usize, usize) {
    let mut options = parts_with(pairs);
    options.host = Box::new(ResolvingHost);
    let mut rig = Rig::with(options);
    let one = rig.connect();
    let two = rig.connect();
    rig.run(
        one,
        &["MSET a 1 b 2 c 3", "CONFIG SET notify-keyspace-events KEA"],
    );
    (rig, one, two)
}

fn rig() -> (Rig, usize, usize) {
    rig_with(&[])
}

/// Runs MIGRATE and lets the target accept the connection. Returns the target.
pub(super) fn begin(rig: &mut Rig, peer: usize, request: &str) -> usize {
    assert_eq!(rig.run(peer, &[request]), WAITS, "{request}");
    let other = rig.last_outbound_peer();
    rig.connected(other, Ok(()));
    rig.end_iteration();
    other
}

impl Rig {
    /// The peer of the connection that the engine opened last.
    pub(super) fn last_outbound_peer(&self) -> usize {
        assert!(self.out.actions.is_empty());
        self.peers.len() - 1
    }

    pub(super) fn connected(&mut self, other: usize, result: Result<(), SystemError>) {
        let conn = self.peers[other].id;
        self.event(Event::Connected { conn, result });
    }

    pub(super) fn closed(&mut self, peer: usize) {
        let conn = self.peers[peer].id;
        let result = Ok(());
        self.event(Event::Closed { conn, result });
        self.end_iteration();
    }

    /// The target sends `answers`. Returns what the client receives.
    pub(super) fn answer(&mut self, other: usize, answers: &str, peer: usize) -> String {
        self.send(other, answers.as_bytes());
        self.end_iteration();
        self.received(peer)
    }
}

#[test]
fn a_migration_waits_for_the_name_server_until_its_timeout() {
    let answer = Rc::new(RefCell::new(Lookup::Pending));
    let mut options = parts_with(&[]);
    options.host = Box::new(SlowNameServer(Rc::clone(&answer)));
    let mut rig = Rig::with(options);
    let (one, two) = (rig.connect(), rig.connect());
    rig.run(one, &["MSET a 1 b 2"]);

    assert_eq!(rig.run(one, &["MIGRATE db2 1 a 0 100"]), WAITS);
    assert_eq!(rig.run(two, &["DBSIZE"]), ":2\r\n");
    rig.advance_ms(200);
    assert_eq!(rig.received(one), LOST_CONNECTING);

    assert_eq!(rig.run(one, &["MIGRATE db2 1 a 0 100"]), WAITS);
    answer.replace(Lookup::Known(Endpoint::Ip(([10, 0, 0, 2], 1).into())));
    rig.end_iteration();
    let other = rig.last_outbound_peer();
    rig.connected(other, Ok(()));
    rig.end_iteration();
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), "+OK\r\n");

    // The open connection needs no lookup.
    answer.replace(Lookup::Unknown(HostError::no_process()));
    assert_eq!(rig.run(one, &["MIGRATE db3 1 b 0 100"]), LOST_CONNECTING);
    assert_eq!(rig.run(one, &["MIGRATE db2 1 b 0 100"]), WAITS);
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), "+OK\r\n");
}

#[test]
fn accepted_keys_are_removed_and_refused_ones_stay() {
    let (mut rig, one, two) = rig();
    let other = begin(&mut rig, one, "MIGRATE h 1 '' 0 100 KEYS a nosuch b c");
    let sent = rig.received(other);
    assert!(
        sent.starts_with("*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*4\r\n$7\r\nRESTORE\r\n$1\r\na\r\n")
    );
    assert_eq!(sent.matches("RESTORE").count(), 3);
    assert_eq!(
        rig.answer(other, "+OK\r\n+OK\r\n-BUSYKEY no\r\n", one),
        WAITS
    );
    assert_eq!(rig.run(two, &["DBSIZE"]), ":3\r\n", "until all is answered");
    let error = "-ERR Target instance replied with error: BUSYKEY no\r\n";
    assert_eq!(rig.answer(other, "+OK\r\n", one), error);
    assert_eq!(rig.run(two, &["KEYS *"]), "*1\r\n$1\r\nb\r\n");
}

#[test]
fn options_reach_the_other_server() {
    let (mut rig, one, _) = rig();
    rig.run(one, &["PEXPIRE a 5000"]);
    let other = begin(&mut rig, one, "MIGRATE h 1 a 7 0 COPY REPLACE AUTH2 u p");
    let greeting = "*3\r\n$4\r\nAUTH\r\n$1\r\nu\r\n$1\r\np\r\n*2\r\n$6\r\nSELECT\r\n$1\r\n7\r\n";
    assert_eq!(
        rig.received(other),
        greeting,
        "the key waits for the answer"
    );
    rig.advance_ms(10);
    rig.answer(other, "+OK\r\n+OK\r\n", one);
    let sent = rig.received(other);
    assert!(
        sent.starts_with("*5\r\n$7\r\nRESTORE\r\n$1\r\na\r\n$4\r\n4990\r\n"),
        "{sent}"
    );
    assert!(sent.ends_with("\r\n$7\r\nREPLACE\r\n"), "{sent}");
    assert_eq!(rig.answer(other, "+OK\r\n", one), "+OK\r\n");
    assert_eq!(rig.run(one, &["DBSIZE"]), ":3\r\n", "COPY removes nothing");
}

#[test]
fn no_key_is_removed_if_auth_or_select_is_refused() {
    let (mut rig, one, _) = rig();
    let other = begin(&mut rig, one, "MIGRATE h 1 a 7 100 AUTH p");
    rig.received(other);
    let error = "-ERR Target instance replied with error: WRONGPASS x\r\n";
    assert_eq!(rig.answer(other, "-WRONGPASS x\r\n-ERR y\r\n", one), error);
    assert_eq!(rig.received(other), "");
    // The key was sent and accepted before AUTH was refused: it is not removed here either.
    let other = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
    let error = "-ERR Target instance replied with error: NOPERM x\r\n";
    assert_eq!(rig.answer(other, "-NOPERM x\r\n+OK\r\n", one), error);
    assert_eq!(rig.run(one, &["DBSIZE"]), ":3\r\n");
}

#[test]
fn during_migrate_writes_wait_and_reads_continue() {
    let (mut rig, one, two) = rig();
    let three = rig.connect();
    assert_eq!(rig.run(three, &["MULTI", "SET b x"]), "+OK\r\n+QUEUED\r\n");
    rig.run(one, &["PEXPIRE a 50"]);
    let other = begin(&mut rig, one, "MIGRATE h 1 a 0 1000");
    assert_eq!(rig.run(two, &["GET a"]), "$1\r\n1\r\n");
    assert_eq!(rig.run(two, &["SET a x", "GET a"]), WAITS);
    assert_eq!(rig.run(three, &["EXEC"]), WAITS);
    assert_eq!(
        rig.run(one, &["PING"]),
        WAITS,
        "the client of MIGRATE is blocked"
    );
    rig.advance_ms(100);
    assert_eq!(
        rig.engine
            .server
            .keyspace
            .db(dovetail_base::DbIndex(0))
            .len(),
        3,
        "what expires is kept"
    );
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), "+OK\r\n+PONG\r\n");
    assert_eq!(rig.received(two), "+OK\r\n$1\r\nx\r\n");
    assert_eq!(rig.received(three), "*1\r\n+OK\r\n");
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

/// The metric in INFO.
fn open_links(rig: &mut Rig, peer: usize) -> String {
    let info = rig.run(peer, &["INFO stats"]);
    let (_, rest) = info.split_once("migrate_cached_sockets:").unwrap();
    rest.lines().next().unwrap().to_owned()
}

#[test]
fn the_connection_serves_the_next_migration_to_the_same_database() {
    let (mut rig, one, two) = rig();
    assert_eq!(open_links(&mut rig, two), "0");
    let other = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), "+OK\r\n");
    assert_eq!(open_links(&mut rig, two), "1");
    rig.received(other);
    rig.advance_ms(9_000);
    assert_eq!(rig.run(one, &["MIGRATE h 1 b 0 100"]), WAITS);
    assert_eq!(rig.last_outbound_peer(), other, "no other connection");
    assert!(rig.received(other).contains("RESTORE\r\n$1\r\nb\r\n"));
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), "+OK\r\n");
    // A connection with another login or database does not fit.
    let third = begin(&mut rig, one, "MIGRATE h 1 c 0 100 AUTH p");
    assert_ne!(third, other);
    assert_eq!(
        rig.answer(third, "-WRONGPASS x\r\n-NOAUTH y\r\n", one),
        "-ERR Target instance replied with error: WRONGPASS x\r\n"
    );
    assert!(rig.is_closed(third));
    rig.advance_ms(9_000);
    assert_eq!(open_links(&mut rig, two), "1");
    rig.advance_ms(1_000);
    assert_eq!(open_links(&mut rig, two), "0");
    assert!(rig.is_closed(other));
}

#[test]
fn a_connection_that_the_target_has_closed_is_replaced() {
    let (mut rig, one, two) = rig();
    let other = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
    rig.answer(other, "+OK\r\n+OK\r\n", one);
    // The end of the connection becomes known only after the next migration has begun.
    assert_eq!(rig.run(one, &["MIGRATE h 1 b 0 100"]), WAITS);
    rig.closed(other);
    let next = rig.last_outbound_peer();
    assert_ne!(next, other);
    rig.connected(next, Ok(()));
    rig.end_iteration();
    assert!(rig.received(next).contains("RESTORE\r\n$1\r\nb\r\n"));
    assert_eq!(rig.answer(next, "+OK\r\n+OK\r\n", one), "+OK\r\n");
    assert_eq!(open_links(&mut rig, two), "1");
    rig.closed(next);
    assert_eq!(open_links(&mut rig, two), "0");
}

#[test]
fn a_pause_and_a_migration_end_independently() {
    let (mut rig, one, two) = rig();
    let other = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
    assert_eq!(rig.run(two, &["CLIENT PAUSE 500 WRITE"]), "+OK\r\n");
    assert_eq!(rig.run(two, &["SET b x"]), WAITS);
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), "+OK\r\n");
    assert_eq!(rig.received(two), WAITS, "the pause lasts");
    rig.advance_ms(501);
    assert_eq!(rig.received(two), "+OK\r\n");
    // Now the pause ends before the migration.
    let other = begin(&mut rig, one, "MIGRATE h 2 b 0 1000");
    rig.run(two, &["CLIENT PAUSE 100 ALL"]);
    assert_eq!(rig.run(two, &["PING", "SET c x"]), WAITS);
    rig.advance_ms(101);
    assert_eq!(rig.received(two), "+PONG\r\n", "what writes waits on");
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), "+OK\r\n");
    assert_eq!(rig.received(two), "+OK\r\n");
}

#[test]
fn a_replica_that_sends_migrate_waits_like_a_client() {
    let (mut rig, one, _) = rig();
    let replica = replication::attach_replica(&mut rig, 1);
    let first = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
    rig.run(replica, &["MIGRATE h 2 b 0 100"]);
    assert_eq!(rig.last_outbound_peer(), first);
    assert_eq!(rig.answer(first, "+OK\r\n+OK\r\n", one), "+OK\r\n");
}

#[test]
fn a_second_migration_waits_for_the_first() {
    let (mut rig, one, two) = rig();
    let first = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
    assert_eq!(rig.run(two, &["MIGRATE h 2 b 0 100"]), WAITS);
    assert_eq!(rig.last_outbound_peer(), first);
    assert_eq!(rig.answer(first, "+OK\r\n+OK\r\n", one), "+OK\r\n");
    rig.end_iteration();
    let second = rig.last_outbound_peer();
    assert_ne!(second, first);
    rig.connected(second, Ok(()));
    rig.end_iteration();
    assert_eq!(rig.answer(second, "+OK\r\n+OK\r\n", two), "+OK\r\n");
    assert_eq!(rig.run(two, &["DBSIZE"]), ":1\r\n");
}

#[test]
fn migrate_times_out_only_if_the_target_is_silent() {
    let (mut rig, one, _) = rig();
    rig.run(one, &["MIGRATE h 1 a 0 100"]);
    let other = rig.last_outbound_peer();
    rig.advance_ms(99);
    assert_eq!(rig.received(one), WAITS);
    rig.advance_ms(1);
    assert_eq!(rig.received(one), LOST_CONNECTING);
    assert!(rig.is_closed(other));
    // Each reply starts the timeout again.
    let other = begin(&mut rig, one, "MIGRATE h 1 '' 0 100 KEYS a b c");
    for reply in ["+OK\r\n", "+OK\r\n", "+O"] {
        rig.advance_ms(99);
        assert_eq!(rig.answer(other, reply, one), WAITS);
    }
    rig.advance_ms(100);
    assert_eq!(rig.received(one), LOST_READING);
    assert_eq!(
        rig.run(one, &["DBSIZE"]),
        ":2\r\n",
        "what has arrived is removed"
    );
    // A timeout of 0 or less means one second.
    begin(&mut rig, one, "MIGRATE h 1 b 0 -1");
    rig.end_iteration();
    rig.advance_ms(999);
    assert_eq!(rig.received(one), WAITS);
    rig.advance_ms(1);
    assert_eq!(rig.received(one), LOST_READING);
    assert_eq!(rig.run(one, &["SET x y"]), "+OK\r\n", "writes run again");
}

#[test]
fn migrate_fails_if_the_connection_is_closed() {
    let (mut rig, one, _) = rig();
    rig.run(one, &["MIGRATE h 1 a 0 100"]);
    let other = rig.last_outbound_peer();
    let refused = SystemError {
        op: "connect",
        errno: 111,
    };
    rig.connected(other, Err(refused));
    rig.end_iteration();
    assert_eq!(rig.received(one), LOST_WRITING);
    let other = begin(&mut rig, one, "MIGRATE h 1 '' 0 100 KEYS a b c");
    rig.send(other, b"+OK\r\n+OK\r\n");
    rig.closed(other);
    assert_eq!(rig.received(one), LOST_READING);
    assert_eq!(rig.run(one, &["DBSIZE"]), ":2\r\n");
    // All replies were received: how the connection ends does not matter.
    let other = begin(&mut rig, one, "MIGRATE h 1 b 0 100");
    rig.send(other, b"+OK\r\n+OK\r\n");
    rig.closed(other);
    assert_eq!(rig.received(one), "+OK\r\n");
    let other = begin(&mut rig, one, "MIGRATE h 1 c 0 100");
    let surplus = "+OK\r\n+OK\r\n+OK\r\n220 smtp.example ESMTP\r\n";
    assert_eq!(rig.answer(other, surplus, one), "+OK\r\n");
    assert_eq!(rig.run(one, &["DBSIZE"]), ":0\r\n");
}

#[test]
fn an_unexpected_reply_ends_the_migration() {
    let (mut rig, one, _) = rig();
    for words in ["220 smtp.example ESMTP\r\n", ">1\r\n+news\r\n", "\r\n"] {
        let other = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
        assert_eq!(rig.answer(other, words, one), LOST_READING, "{words}");
        assert!(rig.is_closed(other));
    }
    // One reply too many, before any key was sent.
    let other = begin(&mut rig, one, "MIGRATE h 1 a 1 100");
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), LOST_READING);
    assert_eq!(rig.run(one, &["DBSIZE"]), ":3\r\n");
}

#[test]
fn serializing_time_does_not_count_for_the_timeout() {
    let (mut rig, one, _) = rig();
    assert_eq!(rig.run(one, &["MIGRATE h 1 a 0 100"]), WAITS);
    let other = rig.last_outbound_peer();
    rig.connected(other, Ok(()));
    rig.end_iteration();
    assert!(rig.received(other).contains("RESTORE"));
    assert_eq!(rig.engine.wait_timeout(rig.now()), Some(Micros(0)));
    // Serializing took a second, longer than the timeout.
    rig.advance_ms(1000);
    assert_eq!(rig.received(one), WAITS);
    assert_ne!(rig.engine.wait_timeout(rig.now()), Some(Micros(0)));
    rig.advance_ms(99);
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), "+OK\r\n");
}

#[test]
fn a_connection_that_cannot_be_opened_is_reported() {
    let (mut rig, one, _) = rig();
    rig.connect_error = Some(SystemError {
        op: "socket",
        errno: 24,
    });
    assert_eq!(rig.run(one, &["MIGRATE h 1 a 0 100", "PING"]), WAITS);
    assert!(rig.engine.is_busy());
    rig.end_iteration();
    assert_eq!(rig.received(one), format!("{LOST_WRITING}+PONG\r\n"));
}

#[test]
fn a_large_value_is_sent_in_pieces_as_the_target_reads() {
    let (mut rig, one, _) = rig_with(&[(b"rdbcompression", b"no")]);
    let value = vec![b'x'; 1_000_000];
    rig.send(one, &wire(&[b"SET", b"a", &value]));
    rig.end_iteration();
    rig.received(one);
    let other = begin(&mut rig, one, "MIGRATE h 1 '' 0 100 KEYS a b");
    let first = rig.received(other).len();
    assert!((200_000..400_000).contains(&first), "{first}");
    assert_eq!(rig.engine.wait_timeout(rig.now()), Some(Micros(0)));
    // The target reads nothing for a while.
    rig.peers[other].unread_bytes = Some(0);
    rig.end_iteration();
    let taken = rig.peers[other].unread_bytes.unwrap();
    assert!((200_000..400_000).contains(&taken), "{taken}");
    rig.advance_ms(50);
    assert_eq!(rig.peers[other].unread_bytes, Some(taken));
    assert_ne!(rig.engine.wait_timeout(rig.now()), Some(Micros(0)));
    rig.peers[other].unread_bytes = None;
    rig.event(Event::Drained {
        conn: rig.peers[other].id,
    });
    rig.advance_ms(99);
    (0..5).for_each(|_| rig.end_iteration());
    let rest = rig.received(other).len();
    assert!(first + taken + rest > 1_000_000 + 100);
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n+OK\r\n", one), "+OK\r\n");
    // A target that never reads causes a timeout.
    let other = begin(&mut rig, one, "MIGRATE h 2 c 0 100");
    rig.event(Event::Stalled {
        conn: rig.peers[other].id,
        unsent: 10,
    });
    rig.end_iteration();
    rig.advance_ms(100);
    assert_eq!(rig.received(one), LOST_WRITING);
}

/// Migrates `k`, and checks that another client is served meanwhile.
fn check_parts(rig: &mut Rig, [one, two]: [usize; 2], port: usize) {
    let payload = [&rig.payload_of("k")[..], b"\r\n"].concat();
    let other = begin(rig, one, &format!("MIGRATE h {port} k 0 100"));
    let mut iterations = 0;
    while !rig.peers[other].received.ends_with(&payload) {
        assert_eq!(rig.run(two, &["GET b"]), "$1\r\n2\r\n");
        iterations += 1;
        assert!(iterations < 100, "port {port}");
    }
    assert!(iterations > 2, "port {port}: {iterations}");
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), "+OK\r\n");
}

#[test]
fn a_large_collection_is_serialized_in_parts() {
    let (mut rig, one, two) = rig_with(&[(b"rdbcompression", b"no")]);
    for (port, command) in cases_by_depth(1, ["HSET", "SADD", "RPUSH", "ZADD"]).enumerate() {
        rig.add_numbers(one, command, "k");
        check_parts(&mut rig, [one, two], port);
    }
}

#[test]
fn a_long_string_and_a_stream_are_serialized_in_parts() {
    // The string is too long for compression, which cannot be interrupted.
    let (mut rig, one, two) = rig_with(&[]);
    rig.send(one, &wire(&[b"SET", b"k", &vec![b'x'; 1_500_000]]));
    rig.end_iteration();
    rig.received(one);
    check_parts(&mut rig, [one, two], 1);
    let value = "v".repeat(200);
    let add = (0..2000).flat_map(|_| wire(&[b"XADD", b"k", b"*", b"f", value.as_bytes()]));
    rig.send(one, &add.collect::<Vec<u8>>());
    rig.end_iteration();
    rig.run(one, &["CONFIG SET rdbcompression no"]);
    check_parts(&mut rig, [one, two], 2);
}

#[test]
fn migrated_keys_are_recorded_as_one_transaction_and_announced() {
    let (mut rig, one, two) = rig();
    rig.engine.set_recording(true);
    rig.run(two, &["WATCH a", "MULTI"]);
    let three = rig.connect();
    rig.run(three, &["PSUBSCRIBE __keyevent*:del"]);
    let other = begin(&mut rig, one, "MIGRATE h 1 '' 0 100 KEYS a b");
    rig.answer(other, "+OK\r\n+OK\r\n+OK\r\n", one);
    assert_eq!(
        recorded(&mut rig),
        ["MULTI", "SELECT 0", "DEL a", "DEL b", "EXEC"]
    );
    assert_eq!(rig.received(three).matches("__keyevent@0__:del").count(), 2);
    assert_eq!(rig.run(two, &["EXEC"]), "*-1\r\n");
    let other = begin(&mut rig, one, "MIGRATE h 2 c 0 100 COPY");
    rig.answer(other, "+OK\r\n+OK\r\n", one);
    assert!(recorded(&mut rig).is_empty());
}

#[test]
fn migrate_continues_if_its_client_disconnects_and_ends_if_it_is_unblocked() {
    let (mut rig, one, two) = rig();
    let other = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
    rig.closed(one);
    rig.answer(other, "+OK\r\n+OK\r\n", two);
    assert_eq!(rig.run(two, &["DBSIZE"]), ":2\r\n");
    let three = rig.connect();
    let id = rig.run(three, &["CLIENT ID"]);
    let unblock = format!("CLIENT UNBLOCK {}", id.trim().trim_start_matches(':'));
    let other = begin(&mut rig, three, "MIGRATE h 2 '' 0 100 KEYS b c");
    rig.send(other, b"+OK\r\n+OK\r\n");
    assert_eq!(rig.run(two, &[&unblock]), ":1\r\n");
    let error = "-IOERR MIGRATE was interrupted before the target instance had replied\r\n";
    assert_eq!(rig.received(three), error);
    assert!(rig.is_closed(other));
    assert_eq!(
        rig.run(two, &["KEYS *", "SET x y"]),
        "*1\r\n$1\r\nc\r\n+OK\r\n"
    );
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn migrated_keys_stay_while_a_script_is_suspended() {
    let (mut rig, one, two) = rig_with(&[(b"busy-reply-threshold", b"1")]);
    let other = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
    let script = b"for i = 1, 3000000 do end return redis.call('GET', 'a')";
    rig.send(two, &wire(&[b"EVAL_RO", script, b"0"]));
    rig.end_iteration();
    assert!(rig.engine.is_busy());
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), WAITS);
    while rig.engine.is_busy() {
        rig.end_iteration();
    }
    rig.end_iteration();
    assert_eq!(rig.received(two), "$1\r\n1\r\n");
    assert_eq!(rig.received(one), "+OK\r\n");
    assert_eq!(rig.run(two, &["EXISTS a"]), ":0\r\n");
}

#[test]
fn migrate_fails_in_an_engine_that_cannot_connect() {
    let (rig, ..) = rig();
    // An engine without a process cannot resolve the target.
    let mut engine = Embedded::new(EngineOptions::bare(FAMILIES, 1), rig.now()).unwrap();
    engine.call(rig.now(), &[b"SET", b"k", b"v"]);
    let answer = engine.call(
        rig.now(),
        &[b"MIGRATE", b"127.0.0.1", b"1", b"k", b"0", b"10"],
    );
    assert_eq!(String::from_utf8_lossy(&answer), LOST_CONNECTING);
    // Here the target is resolved, but there is no poller to connect with.
    let mut options = EngineOptions::bare(FAMILIES, 1);
    options.host = Box::new(ResolvingHost);
    let mut engine = Embedded::new(options, rig.now()).unwrap();
    engine.call(rig.now(), &[b"SET", b"k", b"v"]);
    let answer = engine.call(
        rig.now(),
        &[b"MIGRATE", b"127.0.0.1", b"1", b"k", b"0", b"10"],
    );
    assert_eq!(String::from_utf8_lossy(&answer), LOST_WRITING);
    let mut transaction = *b"MULTI\r\nMIGRATE h 1 k 0 10\r\nEXEC\r\n";
    let answer = engine.raw(rig.now(), &mut transaction);
    assert_eq!(
        String::from_utf8_lossy(&answer),
        format!("+OK\r\n+QUEUED\r\n*1\r\n{LOST_WRITING}")
    );
}

#[test]
fn a_half_closed_connection_still_gets_the_reply_of_migrate() {
    let (mut rig, one, two) = rig();
    let other = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
    rig.run(two, &["SET a 2"]);
    rig.finish(one);
    rig.finish(two);
    assert!(!rig.is_closed(one) && !rig.is_closed(two));
    assert_eq!(rig.answer(other, "+OK\r\n+OK\r\n", one), "+OK\r\n");
    rig.end_iteration();
    assert_eq!(rig.received(two), "+OK\r\n");
    assert!(rig.is_closed(one) && rig.is_closed(two));
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn migrate_fails_if_the_target_half_closes_the_connection() {
    let (mut rig, one, _) = rig();
    let other = begin(&mut rig, one, "MIGRATE h 1 a 0 100");
    rig.finish(other);
    rig.closed(other);
    assert_eq!(rig.received(one), LOST_READING);
}

#[test]
fn a_half_closed_connection_still_gets_the_reply_of_debug_reload() {
    let mut options = parts_with(&[]);
    options.host = Box::new(ResolvingHost);
    options.config.security.enable_debug_command = Permission::Yes;
    let mut rig = Rig::with(options);
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["SET a 1"]);
    let other = begin(&mut rig, one, "MIGRATE 127.0.0.1 7000 a 0 1000");
    assert_eq!(
        rig.run(two, &["DEBUG RELOAD"]),
        WAITS,
        "keys are on their way"
    );
    rig.finish(two);
    assert!(!rig.is_closed(two));
    rig.answer(other, "+OK\r\n+OK\r\n", one);
    let reply = rig.received(two);
    assert!(reply.starts_with("-ERR "), "there is no disk: {reply}");
    assert!(rig.is_closed(two));
}
