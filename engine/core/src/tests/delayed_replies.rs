//! Replies that are delayed until a replica acknowledges the writes.

use super::migrate::{ResolvingHost, begin};
use super::replication::{acknowledge, attach_replica, follow_primary, stream_position};
use super::units::{finish_scripts, slow_script};
use super::*;
use dovetail_seam::replication::{AckPolicy, AckPolicyEntry};

/// A policy under which each write needs the acknowledgement of one replica. Most tests have none.
#[derive(Debug, Default)]
pub(super) struct OneReplica {
    acknowledged: u64,
}

impl AckPolicy for OneReplica {
    fn name(&self) -> &'static str {
        "quorum"
    }

    fn needs_acks(&self) -> bool {
        true
    }

    fn on_ack(&mut self, _replica: ConnId, offset: u64) {
        self.acknowledged = offset;
    }

    fn on_replica_gone(&mut self, _replica: ConnId) {}

    fn released_offset(&self) -> u64 {
        self.acknowledged
    }
}

pub(super) static ONE_REPLICA: &[AckPolicyEntry] = &[AckPolicyEntry::new("quorum", |_, _| {
    Box::new(OneReplica::default())
})];

pub(super) fn rig_without_acknowledgements() -> (Rig, usize) {
    let mut parts = parts_with(&[
        (b"replication-mode", b"quorum"),
        // One replica is no majority of these, so the shard is not linearizable.
        (b"replication-copies", b"5"),
        (b"busy-reply-threshold", b"1"),
    ]);
    parts.ack_policies = ONE_REPLICA;
    parts.host = Box::new(ResolvingHost);
    let mut rig = Rig::with(parts);
    let client = rig.connect();
    (rig, client)
}

pub(super) const REFUSED: &str = "-UNCERTAIN Too few replicas have acknowledged this write in time. It may or may not take effect.\r\n";

const UNCONFIRMED: &str = "-UNCERTAIN The reply could show a write that is not acknowledged. The command has changed no data.\r\n";

#[test]
fn after_the_timeout_only_replies_with_data_become_errors() {
    let (mut rig, client) = rig_without_acknowledgements();
    let lines = [
        "SET a 1",
        "GET a",
        "CLIENT REPLY SKIP",
        "SET a 2",
        "GET a",
        "CLIENT REPLY OFF",
        "SET a 3",
        "CLIENT REPLY ON",
        "GET a",
        "INCR a",
    ];
    assert_eq!(rig.run(client, &lines), "");
    rig.advance_ms(2_000);
    let expected = format!("{REFUSED}{UNCONFIRMED}{UNCONFIRMED}+OK\r\n{UNCONFIRMED}{REFUSED}");
    assert_eq!(rig.received(client), expected);
}

#[test]
fn a_demotion_shows_no_reader_an_unacknowledged_write() {
    let (mut rig, writer) = rig_without_acknowledgements();
    let (reader, operator) = (rig.connect(), rig.connect());
    rig.run(writer, &["SADD s 1"]);
    assert_eq!(rig.run(reader, &["SMEMBERS s", "PING", "SADD s 1"]), "");

    rig.run(operator, &["REPLICAOF 127.0.0.1 7000"]);
    let expected = format!("{UNCONFIRMED}+PONG\r\n{UNCONFIRMED}");
    assert_eq!(rig.received(reader), expected);
    assert_eq!(rig.run(reader, &["PING"]), "+PONG\r\n");
}

#[test]
fn delayed_replies_take_no_memory_with_client_reply_off() {
    let (mut rig, client) = rig_without_acknowledgements();
    rig.run(client, &["CLIENT REPLY OFF"]);
    for _ in 0..10 {
        rig.run(client, &["SET a 1"]);
    }
    let id = rig.peers[client].id;
    assert!(
        !rig.engine
            .server
            .clients
            .get(id)
            .unwrap()
            .delayed()
            .has_changes()
    );
}

#[test]
fn a_new_replica_gets_its_delayed_replies_before_the_changes() {
    let (mut rig, client) = rig_without_acknowledgements();
    let replica = rig.connect();
    rig.run(client, &["SET a 1"]);
    assert_eq!(
        rig.run(replica, &["GET a"]),
        "",
        "it shows what may be lost"
    );
    let (id, end) = stream_position(&rig);
    let asked = format!("PSYNC {id} {}", end + 1);
    assert_eq!(rig.run(replica, &["REPLCONF capa psync2", &asked]), "");
    rig.advance_ms(2_000);
    let received = rig.received(replica);
    let expected = format!("{UNCONFIRMED}+OK\r\n+CONTINUE ");
    assert!(received.starts_with(&expected), "{received}");
}

#[test]
fn replies_without_data_are_not_delayed() {
    let (mut rig, client) = rig_without_acknowledgements();
    let replica = rig.connect();
    assert_eq!(rig.run(client, &["SET a 1"]), "");
    let greetings = ["PING", "REPLCONF listening-port 7001", "REPLCONF capa eof"];
    assert_eq!(rig.run(replica, &greetings), "+PONG\r\n+OK\r\n+OK\r\n");
    assert_eq!(rig.run(replica, &["PUBLISH channel message"]), ":0\r\n");
    assert_eq!(rig.run(replica, &["PING", "GET a"]), "");
    let other = rig.connect();
    assert_eq!(rig.run(other, &["MULTI"]), "+OK\r\n");
    rig.run(other, &["GET a", "PING", "EXEC"]);
    assert_eq!(rig.received(other), "");
}

/// A script that is suspended because it is slow, and changes nothing.
const SLOW_READ: &[u8] = b"local n = 0 while n < 1e6 do n = n + 1 end return n";

/// Sends the requests, whose slow scripts run longer than `repl-ack-timeout-ms`.
fn run_slow_scripts(rig: &mut Rig, client: usize, requests: &[&[&[u8]]]) {
    for words in requests {
        rig.send(client, &wire(words));
    }
    rig.end_iteration();
    rig.advance_ms(2_000);
    assert!(rig.engine.is_busy(), "the script is suspended");
    finish_scripts(rig);
}

#[test]
fn a_slow_script_that_writes_gets_one_error_after_the_timeout() {
    let (mut rig, client) = rig_without_acknowledgements();
    let script = slow_script("return 1");
    run_slow_scripts(&mut rig, client, &[&[b"EVAL", script.as_bytes(), b"0"]]);
    assert_eq!(rig.received(client), "");
    rig.advance_ms(2_000);
    assert_eq!(rig.received(client), REFUSED);
}

#[test]
fn the_reply_to_a_transaction_with_slow_scripts_is_delayed_as_a_whole() {
    let (mut rig, client) = rig_without_acknowledgements();
    let replica = attach_replica(&mut rig, 7001);
    rig.run(client, &["MULTI", "SET b 1"]);
    let script = slow_script("return redis.call('INCR','a')");
    let eval: &[&[u8]] = &[b"EVAL", script.as_bytes(), b"0"];
    run_slow_scripts(&mut rig, client, &[eval, eval, &[b"EXEC"]]);
    assert_eq!(rig.received(client), "+QUEUED\r\n+QUEUED\r\n");
    let end = stream_position(&rig).1;
    acknowledge(&mut rig, replica, end);
    assert_eq!(rig.received(client), "*3\r\n+OK\r\n:2\r\n:2\r\n");
}

#[test]
fn a_write_behind_a_slow_script_that_only_reads_is_not_confirmed_without_replicas() {
    let (mut rig, client) = rig_without_acknowledgements();
    rig.run(client, &["MULTI"]);
    let eval: &[&[u8]] = &[b"EVAL", SLOW_READ, b"0"];
    run_slow_scripts(&mut rig, client, &[eval, &[b"SET", b"b", b"1"], &[b"EXEC"]]);
    rig.advance_ms(2_000);
    let expected = format!("+QUEUED\r\n+QUEUED\r\n{REFUSED}");
    assert_eq!(rig.received(client), expected);
}

#[test]
fn slow_scripts_of_a_transaction_get_no_reply_with_client_reply_off() {
    let (mut rig, client) = rig_without_acknowledgements();
    rig.run(client, &["CLIENT REPLY OFF", "MULTI"]);
    let eval: &[&[u8]] = &[b"EVAL", SLOW_READ, b"0"];
    run_slow_scripts(&mut rig, client, &[eval, eval, &[b"EXEC"]]);
    assert_eq!(rig.run(client, &["CLIENT REPLY ON"]), "+OK\r\n");
}

#[test]
fn an_exec_that_shows_a_change_of_a_watched_key_is_delayed() {
    let (mut rig, client) = rig_without_acknowledgements();
    let watcher = rig.connect();
    rig.run(watcher, &["WATCH a"]);
    rig.run(client, &["SET a 1"]);
    assert_eq!(rig.run(watcher, &["MULTI"]), "+OK\r\n");
    assert_eq!(rig.run(watcher, &["EXEC"]), "");
}

#[test]
fn migrate_gets_an_error_if_the_removal_of_its_keys_is_not_safe() {
    let (mut rig, client) = rig_without_acknowledgements();
    rig.run(client, &["SET a 1"]);
    rig.advance_ms(2_000);
    assert_eq!(rig.received(client), REFUSED);
    let target = begin(&mut rig, client, "MIGRATE h 1 a 0 100");
    rig.send(target, b"+OK\r\n+OK\r\n");
    rig.end_iteration();
    assert_eq!(rig.received(client), "");
    rig.advance_ms(2_000);
    assert_eq!(rig.received(client), REFUSED);
}

#[test]
fn a_write_before_a_slow_script_waits_only_for_its_own_acknowledgement() {
    let (mut rig, client) = rig_without_acknowledgements();
    let replica = attach_replica(&mut rig, 7001);
    let other = rig.connect();
    rig.received(replica);
    rig.send(client, &wire(&[b"SET", b"b", b"1"]));
    let script = slow_script("return redis.call('INCR','a')");
    rig.send(other, &wire(&[b"EVAL", script.as_bytes(), b"0"]));
    rig.end_iteration();
    assert!(rig.engine.is_busy(), "the script is suspended");
    let sent = rig.received(replica);
    assert!(
        sent.ends_with("$1\r\nb\r\n$1\r\n1\r\n*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n"),
        "{sent}"
    );
    let end = stream_position(&rig).1;
    acknowledge(&mut rig, replica, end);
    assert_eq!(rig.received(client), "+OK\r\n");
    assert_eq!(rig.received(other), "");
    finish_scripts(&mut rig);
    let end = stream_position(&rig).1;
    acknowledge(&mut rig, replica, end);
    assert_eq!(rig.received(other), ":2\r\n");
}

#[test]
fn the_reply_to_a_promotion_does_not_wait_for_replicas() {
    let (mut rig, client) = rig_without_acknowledgements();
    rig.run(client, &["SET a 1"]);
    rig.advance_ms(2_000);
    assert_eq!(rig.received(client), REFUSED);
    follow_primary(&mut rig, client);
    let sentinel = rig.connect();
    let pending = [
        "MULTI",
        "REPLICAOF NO ONE",
        "CLIENT KILL TYPE pubsub",
        "EXEC",
        "PING",
    ];
    let replies = "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:0\r\n+PONG\r\n";
    assert_eq!(rig.run(sentinel, &pending), replies);
    assert_eq!(rig.run(client, &["GET a"]), "", "it shows what may be lost");
}
