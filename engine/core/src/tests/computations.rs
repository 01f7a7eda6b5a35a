//! Long computations: BITOP, BITCOUNT and BITPOS on long strings, in slices between the requests of other clients.

use super::expiry::ticking;
use super::propagation::recorded;
use super::replication::{follow_primary, rig_with as replicating};
use super::{Rig, parts_with, wire};
use crate::client::Conn;
use dovetail_base::DbIndex;
use dovetail_base::ids::LOADER;
use dovetail_dataset::rdb::Compression;
use dovetail_dataset::rdb::dump::dump;
use dovetail_resp::{OwnedArgs, ReplyBuf};

/// The output of a client that waits: nothing.
const WAITS: &str = "";
/// The bits that are set in `a`, and in `b`. The strings are 1,100,001 bytes long.
const BITS: [&str; 2] = ["8800000", "8800001"];
const LEN: &str = ":1100001\r\n";

/// An engine that computes one step in each iteration, with two long strings and three clients.
fn rig_with(pairs: &[(&[u8], &[u8])]) -> (Rig, [usize; 3]) {
    let mut parts = parts_with(pairs);
    parts.clock_ns = ticking;
    let mut rig = Rig::with(parts);
    let clients = [rig.connect(), rig.connect(), rig.connect()];
    fill(&mut rig, clients[0]);
    (rig, clients)
}

fn rig() -> (Rig, [usize; 3]) {
    rig_with(&[])
}

fn fill(rig: &mut Rig, client: usize) {
    for (key, bit) in ["a", "b"].iter().zip(BITS) {
        rig.run(client, &[&format!("SETBIT {key} {bit} 1")]);
    }
}

impl Rig {
    /// Adds 100,000 numbers to a collection. Returns the reply.
    pub(super) fn add_numbers(&mut self, client: usize, command: &str, key: &str) -> String {
        let numbers = (0..100_000).map(|number: u32| number.to_string());
        let words = [command, key].map(str::to_owned).into_iter().chain(numbers);
        let words: Vec<String> = words.collect();
        self.send(
            client,
            &wire(&words.iter().map(String::as_bytes).collect::<Vec<_>>()),
        );
        self.end_iteration();
        self.received(client)
    }

    /// The DUMP payload of `key`, without compression.
    pub(super) fn payload_of(&self, key: &str) -> Vec<u8> {
        let key = self.engine.server.keyspace.key(key.as_bytes());
        let db = self.engine.server.keyspace.peek_db(DbIndex(0));
        dump(db.peek(&key).expect("the key exists"), Compression::Off)
    }

    /// Ends iterations until a client gets a reply. Returns the reply, and how many iterations it took.
    fn wait_for(&mut self, client: usize) -> (String, usize) {
        for iterations in 1..100 {
            self.end_iteration();
            let reply = self.received(client);
            if !reply.is_empty() {
                return (reply, iterations);
            }
        }
        panic!("there is no reply");
    }
}

#[test]
fn others_read_and_write_while_a_long_result_is_computed() {
    let (mut rig, [one, two, _]) = rig();
    rig.run(one, &["SET d old"]);
    assert_eq!(rig.run(one, &["BITOP OR d a b", "GET k"]), WAITS);
    assert_eq!(
        rig.run(two, &["GET d", "SET k v", "BITCOUNT a 0 9"]),
        "$3\r\nold\r\n+OK\r\n:0\r\n"
    );
    let (replies, iterations) = rig.wait_for(one);
    assert_eq!(replies, format!("{LEN}$1\r\nv\r\n"));
    assert!(iterations > 5, "{iterations}");
    let bits = BITS.map(|bit| format!("GETBIT d {bit}"));
    assert_eq!(rig.run(two, &[&bits[0], &bits[1]]), ":1\r\n:1\r\n");
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn bits_of_long_strings_are_counted_and_found() {
    let (mut rig, [one, ..]) = rig();
    // BITPOS searches the beginning at once, so it needs a longer string for several steps.
    rig.run(one, &["SETBIT far 4000000 1"]);
    for (request, reply) in [
        ("BITCOUNT a", ":1\r\n"),
        ("BITCOUNT a 1 -1 BIT", ":1\r\n"),
        ("BITCOUNT a 0 8799999 BIT", ":0\r\n"),
        ("BITPOS far 1", ":4000000\r\n"),
        ("BITPOS far 1 0 499999", ":-1\r\n"),
    ] {
        assert_eq!(rig.run(one, &[request]), WAITS, "{request}");
        assert_eq!(rig.wait_for(one).0, reply, "{request}");
    }
    rig.run(one, &["SETRANGE ones 1099999 x", "BITOP NOT ones ones"]);
    rig.wait_for(one);
    for (request, reply) in [
        ("BITPOS ones 0", ":8799993\r\n"),
        ("BITPOS ones 0 0 1099998", ":-1\r\n"),
    ] {
        assert_eq!(rig.run(one, &[request]), WAITS, "{request}");
        assert_eq!(rig.wait_for(one).0, reply, "{request}");
    }
    assert_eq!(rig.run(one, &["BITPOS a 0"]), ":0\r\n", "it is found soon");
}

#[test]
fn others_read_and_write_while_a_large_value_is_restored() {
    let (mut rig, [one, two, _]) = rig();
    assert_eq!(rig.add_numbers(one, "HSET", "h"), ":50000\r\n");
    let payload = rig.payload_of("h");
    let mut damaged = payload.clone();
    damaged[100_000] ^= 1;
    for (payload, reply) in [
        (&payload, "+OK\r\n"),
        (
            &damaged,
            "-ERR DUMP payload version or checksum are wrong\r\n",
        ),
    ] {
        let request = wire(&[b"RESTORE", b"copy", b"0", &payload[..], b"REPLACE"]);
        let (first, rest) = request.split_at(1000);
        rig.send(one, first);
        rig.end_iteration();
        rig.send(one, rest);
        rig.end_iteration();
        assert_eq!(rig.received(one), WAITS);
        assert_eq!(rig.run(two, &["SET k v", "GET k"]), "+OK\r\n$1\r\nv\r\n");
        let (found, iterations) = rig.wait_for(one);
        assert_eq!(found, reply);
        assert!(iterations > 3, "{iterations}");
    }
    assert_eq!(rig.payload_of("copy").len(), payload.len());
    assert_eq!(rig.run(two, &["HGET copy 39998"]), "$5\r\n39999\r\n");
}

#[test]
fn changes_of_its_strings_wait_for_the_end_of_a_computation() {
    let (mut rig, [one, two, three]) = rig();
    rig.run(one, &["BITOP OR d a b"]);
    assert_eq!(rig.run(two, &["SETBIT a 5 1"]), WAITS);
    let queue = ["MULTI", "SETBIT b 6 1", "SET k v"];
    assert_eq!(rig.run(three, &queue), "+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    assert_eq!(rig.run(three, &["EXEC"]), WAITS);
    assert_eq!(rig.wait_for(one).0, LEN);
    assert_eq!(rig.received(two), ":0\r\n");
    assert_eq!(rig.received(three), "*2\r\n:0\r\n+OK\r\n");
    assert_eq!(
        rig.run(one, &["BITCOUNT d 0 9", "BITCOUNT a 0 9"]),
        ":0\r\n:1\r\n"
    );
}

#[test]
fn a_result_is_computed_again_if_a_string_has_changed() {
    let (mut rig, [one, two, _]) = rig();
    // Removing all keys does not name any.
    rig.run(one, &["BITOP OR d a b"]);
    assert_eq!(rig.run(two, &["FLUSHALL"]), "+OK\r\n");
    assert_eq!(rig.wait_for(one).0, ":0\r\n");
    // A key expires.
    fill(&mut rig, one);
    rig.run(one, &["PEXPIRE a 5", "BITOP OR d a b"]);
    rig.advance_ms(10);
    assert_eq!(rig.wait_for(one).0, LEN);
    let bits = BITS.map(|bit| format!("GETBIT d {bit}"));
    assert_eq!(rig.run(two, &[&bits[0], &bits[1]]), ":0\r\n:1\r\n");
    // A script names no key. After some attempts the result is computed at once.
    rig.run(one, &["BITOP NOT d b"]);
    let mut reply = String::new();
    for bit in 0..50 {
        let script = format!("EVAL \"redis.call('SETBIT', 'b', {bit}, 1)\" 0");
        assert_eq!(rig.run(two, &[&script]), "$-1\r\n");
        reply = rig.received(one);
        if !reply.is_empty() {
            break;
        }
    }
    assert_eq!(reply, LEN);
    assert_eq!(
        rig.run(one, &["GETBIT d 0", "GETBIT d 8800001"]),
        ":0\r\n:0\r\n"
    );
}

#[test]
fn clients_with_long_computations_get_their_turn_in_order() {
    let (mut rig, [one, two, three]) = rig();
    rig.run(one, &["BITCOUNT a", "BITCOUNT a"]);
    rig.run(two, &["BITCOUNT b"]);
    assert_eq!(rig.run(three, &["SETBIT b 0 1"]), ":0\r\n");
    assert_eq!(rig.wait_for(one).0, ":1\r\n");
    assert_eq!(rig.received(two), WAITS);
    rig.end_iteration();
    assert_eq!(rig.run(three, &["SETBIT b 1 1"]), WAITS);
    assert_eq!(rig.wait_for(two).0, ":2\r\n");
    assert_eq!(rig.received(one), WAITS);
    assert_eq!(rig.received(three), ":0\r\n");
    assert_eq!(rig.wait_for(one).0, ":1\r\n");
}

#[test]
fn transactions_and_scripts_compute_at_once() {
    let (mut rig, [one, ..]) = rig();
    let replies = rig.run(one, &["MULTI", "BITOP OR d a b", "BITCOUNT d", "EXEC"]);
    assert!(
        replies.ends_with(&format!("*2\r\n{LEN}:2\r\n")),
        "{replies}"
    );
    let script = "EVAL \"return redis.call('BITCOUNT', 'd')\" 0";
    assert_eq!(rig.run(one, &[script]), ":2\r\n");
}

#[test]
fn a_command_of_the_log_does_not_wait() {
    let (mut rig, _) = rig();
    let conn = Conn::internal(LOADER, rig.now().monotonic);
    rig.engine.server.clients.add_detached(conn);
    let request = OwnedArgs::from_argv(&[b"BITOP", b"OR", b"d", b"a", b"b"]);
    let mut replies = ReplyBuf::new();
    let mut dispatcher = rig.engine.server.dispatcher(LOADER, &mut replies);
    let command = dispatcher.ctx.commands.resolve(&request.args()).unwrap();
    dispatcher
        .run(crate::dispatch::Source::Aof, command, &request.args())
        .unwrap();
    drop(dispatcher);
    assert_eq!(replies.to_vec(), LEN.as_bytes());
}

#[test]
fn a_computation_outlives_the_connection_of_its_client() {
    let (mut rig, [one, two, three]) = rig();
    rig.run(one, &["CLIENT SETNAME one", "BITOP OR d a b"]);
    assert_eq!(rig.run(two, &["DEL a"]), WAITS);
    rig.closed(one);
    assert_eq!(rig.wait_for(two).0, ":1\r\n");
    assert_eq!(rig.run(two, &["DEL d"]), ":1\r\n");
    // One that has only ended its input still gets the reply.
    rig.run(two, &["BITOP NOT d b"]);
    rig.finish(two);
    assert!(!rig.is_closed(two));
    assert_eq!(rig.wait_for(two).0, LEN);
    assert!(rig.is_closed(two));
    assert_eq!(rig.run(three, &["STRLEN d"]), LEN);
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn client_unblock_does_not_interrupt_a_computation() {
    let (mut rig, [one, two, _]) = rig();
    let id = rig.run(one, &["CLIENT ID"]);
    rig.run(one, &["BITCOUNT a"]);
    let unblock = format!("CLIENT UNBLOCK {}", id.trim().trim_start_matches(':'));
    assert_eq!(rig.run(two, &[&unblock]), ":0\r\n");
    assert_eq!(rig.wait_for(one).0, ":1\r\n");
}

#[test]
fn a_result_is_not_stored_during_a_pause_or_on_a_new_replica() {
    let (mut rig, [one, two, _]) = rig();
    rig.run(one, &["BITOP OR d a b"]);
    rig.run(two, &["CLIENT PAUSE 1000 WRITE"]);
    for _ in 0..20 {
        rig.end_iteration();
    }
    assert_eq!(rig.received(one), WAITS);
    assert_eq!(
        rig.run(two, &["EXISTS d", "CLIENT UNPAUSE"]),
        ":0\r\n+OK\r\n"
    );
    assert_eq!(rig.wait_for(one).0, LEN);

    let (mut rig, one) = replicating(&[]);
    rig.engine.server.clock_ns = ticking;
    fill(&mut rig, one);
    let two = rig.connect();
    rig.run(one, &["BITOP OR d a b"]);
    assert_eq!(rig.run(two, &["REPLICAOF 127.0.0.1 7000"]), "+OK\r\n");
    let refusal = "-READONLY You can't write against a read only replica.\r\n";
    assert_eq!(rig.wait_for(one).0, refusal);
}

#[test]
fn changes_of_the_primary_are_applied_between_two_computations() {
    let (mut rig, one) = replicating(&[]);
    let two = rig.connect();
    let three = rig.connect();
    let primary = follow_primary(&mut rig, one);
    rig.engine.server.clock_ns = ticking;
    let value = vec![b'x'; 300_001];
    let len = 300_001 * 4;
    rig.send(primary, &wire(&[b"SET", b"a", &value]));
    rig.end_iteration();
    rig.run(one, &["BITCOUNT a"]);
    rig.run(two, &["BITCOUNT a 0 -1"]);
    rig.send(primary, &wire(&[b"SETBIT", b"a", b"0", b"1"]));
    rig.end_iteration();
    assert_eq!(rig.run(three, &["GETBIT a 0"]), ":0\r\n");
    assert_eq!(rig.wait_for(one).0, format!(":{len}\r\n"));
    assert_eq!(rig.run(three, &["GETBIT a 0"]), ":1\r\n");
    assert_eq!(rig.wait_for(two).0, format!(":{}\r\n", len + 1));
}

#[test]
fn a_replica_answers_clients_while_it_computes_a_change_of_the_primary() {
    let (mut rig, one) = replicating(&[]);
    let primary = follow_primary(&mut rig, one);
    let watcher = rig.connect();
    rig.run(watcher, &["MONITOR"]);
    rig.engine.server.clock_ns = ticking;
    let value = vec![b'x'; 1_100_000];
    rig.send(primary, &wire(&[b"SET", b"a", &value]));
    rig.end_iteration();
    let executed = rig.engine.server.replication.backlog().end();
    for change in [
        &[b"BITOP".as_slice(), b"NOT", b"d", b"a"] as &[&[u8]],
        &[b"SET", b"k", b"v"],
    ] {
        rig.send(primary, &wire(change));
    }
    rig.end_iteration();
    assert_eq!(
        rig.run(one, &["EXISTS d k", "BITCOUNT a 0 0"]),
        ":0\r\n:4\r\n"
    );
    assert_eq!(rig.engine.server.replication.backlog().end(), executed);
    for _ in 0..40 {
        rig.end_iteration();
    }
    assert_eq!(
        rig.run(one, &["STRLEN d", "GET k"]),
        ":1100000\r\n$1\r\nv\r\n"
    );
    assert_eq!(rig.received(watcher).matches("BITOP").count(), 1);
    // A promotion does not wait for the slices.
    rig.send(primary, &wire(&[b"BITOP", b"NOT", b"e", b"a"]));
    rig.end_iteration();
    assert_eq!(rig.run(one, &["REPLICAOF NO ONE"]), "+OK\r\n");
    rig.end_iteration();
    assert!(!rig.engine.keyspace().input_locks().is_any_held());
    assert_eq!(rig.run(one, &["EXISTS e"]), ":1\r\n");
}

#[test]
fn a_long_command_is_recorded_and_counted_once() {
    let (mut rig, [one, two, _]) = rig_with(&[(b"slowlog-log-slower-than", b"8000")]);
    rig.engine.set_recording(true);
    rig.run(one, &["CONFIG RESETSTAT", "SLOWLOG RESET"]);
    let watcher = rig.connect();
    rig.run(watcher, &["MONITOR"]);
    rig.run(one, &["BITOP OR d a b"]);
    rig.wait_for(one);
    assert_eq!(recorded(&mut rig), ["SELECT 0", "BITOP OR d a b"]);
    assert_eq!(rig.received(watcher).matches("BITOP").count(), 1);
    let stats = rig.run(two, &["INFO stats", "INFO commandstats"]);
    for part in [
        "keyspace_hits:2\r\n",
        "keyspace_misses:0\r\n",
        "cmdstat_bitop:calls=1,",
    ] {
        assert!(stats.contains(part), "{part} {stats}");
    }
    // The ten steps took a millisecond each.
    assert_eq!(rig.run(two, &["SLOWLOG LEN"]), ":1\r\n");
}

#[test]
fn client_reply_skip_and_client_caching_still_apply_to_a_command_that_waits() {
    let (mut rig, [one, two, _]) = rig();
    rig.run(one, &["CLIENT REPLY SKIP", "BITCOUNT a", "GET k"]);
    assert_eq!(rig.wait_for(one).0, "$-1\r\n");
    rig.run(one, &["HELLO 3", "CLIENT TRACKING ON OPTIN"]);
    assert_eq!(
        rig.run(one, &["CLIENT CACHING YES", "BITCOUNT a"]),
        "+OK\r\n"
    );
    assert_eq!(rig.wait_for(one).0, ":1\r\n");
    rig.run(two, &["SETBIT a 0 1"]);
    assert_eq!(
        rig.received(one),
        ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n"
    );
}

#[test]
fn a_paused_computation_starts_again_only_if_another_needs_the_lock() {
    let (mut rig, [one, two, _]) = rig();
    rig.run(one, &["BITOP OR d a b"]);
    for _ in 0..50 {
        rig.run(two, &["CLIENT PAUSE 1000 WRITE"]);
        rig.run(two, &["CLIENT UNPAUSE"]);
    }
    assert_eq!(rig.received(one), LEN);

    rig.run(one, &["BITOP OR d a b"]);
    rig.run(two, &["CLIENT PAUSE 1000 WRITE", "BITCOUNT a"]);
    assert_eq!(rig.wait_for(two).0, ":1\r\n");
    rig.run(two, &["CLIENT UNPAUSE"]);
    assert_eq!(rig.wait_for(one).0, LEN);
}

#[test]
fn a_computation_keeps_its_lock_through_short_pauses() {
    let (mut rig, [one, two, three]) = rig();
    rig.run(one, &["BITOP OR d a b"]);
    rig.run(three, &["BITCOUNT a"; 10]);
    for _ in 0..50 {
        rig.run(two, &["CLIENT PAUSE 2 WRITE"]);
        rig.advance_ms(20);
    }
    assert_eq!(rig.received(one), LEN);
}
