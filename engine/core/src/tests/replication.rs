//! Primaries and replicas. The test plays the other server.

use super::cluster_commands::restarted;
use super::cluster_replicas::record;
use super::migrate::ResolvingHost;
use super::snapshot_loading::snapshot;
use super::*;

/// The replication id of the server that the test plays.
pub(super) const HISTORY: &str = "0123456789012345678901234567890123456789";

pub(super) fn rig_with(pairs: &[(&[u8], &[u8])]) -> (Rig, usize) {
    let mut parts = parts_with(pairs);
    parts.host = Box::new(ResolvingHost);
    let mut rig = Rig::with(parts);
    let client = rig.connect();
    (rig, client)
}

/// The value of a line of INFO replication.
pub(super) fn info(rig: &mut Rig, peer: usize, name: &str) -> String {
    let text = rig.run(peer, &["INFO replication"]);
    let mut lines = text.lines();
    let line = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.unwrap_or_default().to_owned()
}

/// Replies to the greetings of a replica. `info` is the reply to INFO, which the user of the replica may not run if it is
/// empty.
pub(super) fn answers(greetings: &str, info: &str) -> String {
    let refusal = "-NOPERM no permissions\r\n".to_owned();
    let words = greetings.split("\r\n").filter_map(|word| match word {
        "PING" => Some("+PONG\r\n".to_owned()),
        "REPLCONF" => Some("+OK\r\n".to_owned()),
        "INFO" if !info.is_empty() => Some(format!("${}\r\n{info}\r\n", info.len())),
        "INFO" | "MYID" => Some(refusal.clone()),
        _ => None,
    });
    words.collect()
}

/// Plays a primary up to the end of the handshake. Returns its connection, and the PSYNC it received.
pub(super) fn greet(rig: &mut Rig) -> (usize, String) {
    greet_with(rig, "")
}

/// The same. `info` is the reply to INFO.
pub(super) fn greet_with(rig: &mut Rig, info: &str) -> (usize, String) {
    rig.end_iteration();
    let primary = rig.last_outbound_peer();
    rig.connected(primary, Ok(()));
    rig.end_iteration();
    let greetings = rig.received(primary);
    rig.send(primary, answers(&greetings, info).as_bytes());
    rig.end_iteration();
    let asked = rig.received(primary);
    (primary, asked)
}

/// Makes the engine a replica, whose primary accepts a partial resync. Returns the primary's connection.
pub(super) fn follow_primary(rig: &mut Rig, client: usize) -> usize {
    assert_eq!(rig.run(client, &["REPLICAOF 127.0.0.1 7000"]), "+OK\r\n");
    let (primary, _) = greet(rig);
    rig.send(primary, format!("+CONTINUE {HISTORY}\r\n").as_bytes());
    rig.end_iteration();
    assert_eq!(info(rig, client, "master_link_status"), "up");
    primary
}

/// Connects a replica that listens on `port` and has all changes. Returns its connection.
pub(super) fn attach_replica(rig: &mut Rig, port: u16) -> usize {
    let replica = rig.connect();
    let own = stream_position(rig);
    rig.run(
        replica,
        &[&format!("REPLCONF listening-port {port} capa psync2")],
    );
    let answer = rig.run(replica, &[&format!("PSYNC {} {}", own.0, own.1 + 1)]);
    assert!(answer.starts_with("+CONTINUE "), "{answer}");
    let end = stream_position(rig).1;
    acknowledge(rig, replica, end);
    replica
}

/// The engine's replication id and offset.
pub(super) fn stream_position(rig: &Rig) -> (String, u64) {
    let replication = &rig.engine.server.replication;
    (replication.id().to_string(), replication.backlog().end())
}

pub(super) fn acknowledge(rig: &mut Rig, replica: usize, offset: u64) {
    let offset = offset.to_string();
    rig.send(replica, &wire(&[b"REPLCONF", b"ACK", offset.as_bytes()]));
    rig.end_iteration();
}

#[test]
fn the_patterns_on_a_replica_have_a_budget_for_each_message_of_its_primary() {
    let (mut rig, client) = rig_with(&[(b"command-max-steps", b"1000")]);
    let primary = follow_primary(&mut rig, client);
    let (direct, costly) = (rig.connect(), rig.connect());
    let (long, end) = ("a".repeat(5000) + "b", "a".repeat(200) + "b");
    rig.run(direct, &[&format!("SUBSCRIBE {long}")]);
    rig.run(costly, &[&format!("PSUBSCRIBE *{end}")]);

    rig.send(primary, &wire(&[b"PUBLISH", end.as_bytes(), b"first"]));
    rig.end_iteration();
    assert!(rig.received(costly).ends_with("first\r\n"));

    rig.send(primary, &wire(&[b"PUBLISH", long.as_bytes(), b"second"]));
    rig.end_iteration();
    assert!(rig.received(direct).ends_with("second\r\n"));
    assert_eq!(rig.run(client, &["PUBSUB NUMPAT"]), ":0\r\n");
    assert_eq!(info(&mut rig, client, "master_link_status"), "up");
}

#[test]
fn a_replica_gets_all_that_an_iteration_has_written() {
    let (mut rig, client) = rig_with(&[]);
    let replica = attach_replica(&mut rig, 7001);
    let request = wire(&[b"SET", b"page", &vec![b'x'; 100_000]]);
    for _ in 0..50 {
        rig.send(client, &request);
    }
    rig.end_iteration();
    assert!(rig.received(replica).len() >= 50 * request.len());
}

#[test]
fn failover_waits_for_the_replica_and_then_refuses_writes() {
    let (mut rig, client) = rig_with(&[]);
    let replica = attach_replica(&mut rig, 7001);
    let other = rig.connect();
    rig.run(client, &["SET a 1"]);
    assert_eq!(rig.run(client, &["FAILOVER TO 127.0.0.1 7001"]), "+OK\r\n");
    assert_eq!(
        info(&mut rig, client, "master_failover_state"),
        "waiting-for-sync"
    );
    let again = "-ERR FAILOVER already in progress.\r\n";
    assert_eq!(rig.run(client, &["FAILOVER"]), again);
    assert_eq!(rig.run(other, &["SET a 2"]), "", "writes wait");
    let sent = rig.received(replica);
    assert!(sent.ends_with("GETACK\r\n$1\r\n*\r\n"), "{sent}");
    rig.advance_ms(60_000);
    let end = stream_position(&rig).1;
    acknowledge(&mut rig, replica, end - 37 - 1);
    assert_eq!(
        info(&mut rig, client, "role"),
        "master",
        "one byte is missing"
    );
    acknowledge(&mut rig, replica, end - 37);
    assert!(!rig.is_closed(replica), "it still has the same data");
    assert_eq!(
        info(&mut rig, client, "master_failover_state"),
        "failover-in-progress"
    );
    let (heir, asked) = greet(&mut rig);
    assert!(
        asked.starts_with("*4\r\n$5\r\nPSYNC\r\n") && asked.ends_with("FAILOVER\r\n"),
        "{asked}"
    );
    assert_eq!(rig.received(other), "");
    rig.send(heir, format!("+CONTINUE {HISTORY}\r\n").as_bytes());
    rig.end_iteration();
    rig.end_iteration();
    assert!(rig.is_closed(replica), "it must learn the new id");
    assert!(rig.received(other).starts_with("-READONLY "));
    assert_eq!(
        info(&mut rig, client, "master_failover_state"),
        "no-failover"
    );
    assert_eq!(info(&mut rig, client, "master_replid"), HISTORY);
}

#[test]
fn writes_continue_after_an_aborted_failover() {
    let (mut rig, client) = rig_with(&[]);
    let replica = attach_replica(&mut rig, 7001);
    let other = rig.connect();
    // The failover times out.
    rig.run(client, &["SET a 1", "FAILOVER TIMEOUT 100"]);
    assert_eq!(rig.run(other, &["INCR a"]), "");
    rig.advance_ms(101);
    rig.end_iteration();
    assert_eq!(rig.received(other), ":2\r\n");
    // A client aborts it.
    rig.run(client, &["FAILOVER"]);
    assert_eq!(rig.run(other, &["INCR a"]), "");
    assert_eq!(rig.run(client, &["FAILOVER ABORT"]), "+OK\r\n");
    rig.end_iteration();
    assert_eq!(rig.received(other), ":3\r\n");
    // The replica refuses to become the primary.
    let end = stream_position(&rig).1;
    acknowledge(&mut rig, replica, end);
    rig.run(client, &["FAILOVER"]);
    let (heir, _) = greet(&mut rig);
    assert_eq!(rig.run(other, &["INCR a"]), "");
    rig.send(
        heir,
        b"-ERR PSYNC FAILOVER replid must match my replid.\r\n",
    );
    rig.end_iteration();
    rig.end_iteration();
    assert_eq!(rig.received(other), ":4\r\n");
    assert_eq!(info(&mut rig, client, "role"), "master");
}

#[test]
fn failover_waits_for_a_target_that_is_online_and_still_loads_its_snapshot() {
    let (mut rig, client) = rig_with(&[]);
    let set = "CONFIG SET snapshot-method slices repl-diskless-sync-delay 0";
    rig.run(client, &[set, "SET a 1"]);
    let replica = rig.connect();
    let greeting = "REPLCONF listening-port 7001 capa eof capa psync2";
    rig.run(replica, &[greeting]);
    rig.run(replica, &["PSYNC ? -1"]);
    (0..10).for_each(|_| rig.end_iteration());
    assert!(info(&mut rig, client, "slave0").contains("state=online"));

    let loaded = stream_position(&rig).1;
    assert_eq!(rig.run(client, &["FAILOVER TO 127.0.0.1 7001"]), "+OK\r\n");
    assert_eq!(info(&mut rig, client, "role"), "master");
    acknowledge(&mut rig, replica, loaded);
    assert_eq!(info(&mut rig, client, "role"), "slave");
}

#[test]
fn failover_force_promotes_a_replica_that_lacks_changes() {
    let (mut rig, client) = rig_with(&[]);
    attach_replica(&mut rig, 7001);
    rig.run(
        client,
        &["SET a 1", "FAILOVER TO 127.0.0.1 7001 FORCE TIMEOUT 100"],
    );
    rig.advance_ms(99);
    assert_eq!(info(&mut rig, client, "role"), "master");
    rig.advance_ms(1);
    assert_eq!(info(&mut rig, client, "role"), "slave");
}

#[test]
fn a_target_that_may_have_been_promoted_is_not_replaced() {
    let (mut rig, client) = rig_with(&[]);
    attach_replica(&mut rig, 7001);
    rig.run(client, &["FAILOVER"]);
    let (heir, _) = greet(&mut rig);
    rig.closed(heir);
    assert_eq!(
        info(&mut rig, client, "master_failover_state"),
        "failover-in-progress"
    );
    rig.advance_ms(1000);
    let (heir, asked) = greet(&mut rig);
    assert!(asked.ends_with("FAILOVER\r\n"));
    // The first connection made it the primary, so it refuses the second request.
    rig.send(
        heir,
        b"-ERR PSYNC FAILOVER replid must match my replid.\r\n",
    );
    rig.end_iteration();
    assert_eq!(info(&mut rig, client, "role"), "slave");
    rig.advance_ms(2000);
    let (_, asked) = greet(&mut rig);
    assert!(asked.starts_with("*3\r\n$5\r\nPSYNC"), "{asked}");
}

#[test]
fn a_replica_becomes_primary_when_its_primary_sends_psync_failover() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    let old = rig.connect();
    let refusal = "-ERR PSYNC FAILOVER replid must match my replid.\r\n";
    assert_eq!(rig.run(old, &["PSYNC x 1 FAILOVER"]), refusal);
    assert_eq!(info(&mut rig, client, "role"), "slave");
    rig.run(old, &["REPLCONF capa psync2"]);
    let answer = rig.run(old, &[&format!("PSYNC {HISTORY} 1 FAILOVER")]);
    assert!(
        answer.starts_with("+CONTINUE ") && !answer.contains(HISTORY),
        "{answer}"
    );
    assert!(rig.is_closed(primary) && !rig.is_closed(old));
    assert_eq!(info(&mut rig, client, "role"), "master");
    assert_eq!(info(&mut rig, client, "master_replid2"), HISTORY);
    assert_eq!(info(&mut rig, client, "connected_slaves"), "1");
}

#[test]
fn client_list_and_kill_find_replication_connections_by_type() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    let replica = attach_replica(&mut rig, 7001);
    let of_type = |rig: &mut Rig, kind: &str| {
        let text = rig.run(client, &[&format!("CLIENT LIST TYPE {kind}")]);
        let lines = text.lines().filter(|line| line.starts_with("id="));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let [line] = &of_type(&mut rig, "master")[..] else {
        panic!("there is one primary");
    };
    assert!(
        line.contains(" addr=127.0.0.1:7000 ") && line.contains(" flags=M "),
        "{line}"
    );
    let [line] = &of_type(&mut rig, "replica")[..] else {
        panic!("there is one replica");
    };
    assert!(line.contains(" flags=S "), "{line}");
    assert_eq!(of_type(&mut rig, "normal").len(), 1);
    assert_eq!(rig.run(client, &["CLIENT KILL TYPE slave"]), ":1\r\n");
    assert!(rig.is_closed(replica));
    assert_eq!(rig.run(client, &["CLIENT KILL TYPE primary"]), ":1\r\n");
    assert!(rig.is_closed(primary));
    rig.closed(primary);
    assert_eq!(of_type(&mut rig, "master").len(), 0);
    let (again, _) = greet(&mut rig);
    assert_ne!(again, primary, "it is dialled again at once");
    assert_eq!(of_type(&mut rig, "master").len(), 1);
}

#[test]
fn a_replica_is_not_closed_for_idleness_or_memory() {
    let (mut rig, _) = rig_with(&[(b"timeout", b"5"), (b"repl-timeout", b"600")]);
    let replica = attach_replica(&mut rig, 7001);
    let idle = rig.connect();
    for _ in 0..100 {
        rig.advance_ms(100);
    }
    assert!(rig.is_closed(idle) && !rig.is_closed(replica));
    let id = rig.peers[replica].id;
    assert!(
        rig.engine
            .server
            .clients
            .evictable()
            .all(|conn| conn.id() != id)
    );
}

#[test]
fn messages_do_not_pile_up_after_the_last_replica_has_left() {
    let (mut rig, _) = rig_with(&[]);
    attach_replica(&mut rig, 7001);
    let client = rig.connect();
    assert_eq!(rig.run(client, &["CLIENT KILL TYPE replica"]), ":1\r\n");

    let before = rig.engine.server.replication.backlog().end();
    rig.run(client, &["PUBLISH news hello"]);
    let replication = &rig.engine.server.replication;
    assert!(!replication.has_commands_for_replicas());
    assert!(replication.backlog().end() > before);
}

#[test]
fn shutdown_waits_for_replicas_up_to_the_timeout() {
    for catches_up in [true, false] {
        let (mut rig, client) = rig_with(&[(b"shutdown-timeout", b"5")]);
        let replica = attach_replica(&mut rig, 7001);
        let other = rig.connect();
        rig.run(client, &["SET a 1"]);
        assert_eq!(rig.run(client, &["SHUTDOWN NOSAVE"]), "");
        assert_eq!(rig.run(other, &["SET a 2"]), "", "writes wait");
        assert_eq!(rig.run(other, &["SET a 3"]), "");
        rig.advance_ms(4_900);
        assert!(!rig.engine.is_finished());
        let end = stream_position(&rig).1;
        if catches_up {
            acknowledge(&mut rig, replica, end - 37)
        } else {
            rig.advance_ms(100)
        }
        rig.end_iteration();
        assert!(rig.engine.is_finished(), "{catches_up}");
    }
}

#[test]
fn shutdown_goes_on_when_the_server_becomes_a_replica() {
    let (mut rig, client) = rig_with(&[]);
    let (_, other) = (attach_replica(&mut rig, 7001), rig.connect());
    rig.run(client, &["SET a 1", "SHUTDOWN NOSAVE"]);
    assert_eq!(rig.run(other, &["REPLICAOF 10.0.0.9 7009"]), "+OK\r\n");
    rig.end_iteration();
    assert_eq!(rig.received(client), "", "this client waits for the end");
    rig.advance_ms(10_000);
    rig.end_iteration();
    assert!(rig.engine.is_finished());
}

#[test]
fn a_waiting_shutdown_can_be_aborted_or_forced() {
    let (mut rig, client) = rig_with(&[]);
    let (_, other) = (attach_replica(&mut rig, 7001), rig.connect());
    let none = "-ERR No shutdown in progress.\r\n";
    assert_eq!(rig.run(other, &["SHUTDOWN ABORT"]), none);
    rig.run(client, &["SET a 1", "SHUTDOWN"]);
    assert_eq!(rig.run(other, &["SHUTDOWN ABORT"]), "+OK\r\n");
    rig.end_iteration();
    let error = "-ERR Errors trying to SHUTDOWN. Check logs.\r\n";
    assert_eq!(rig.received(client), error);
    assert_eq!(rig.run(client, &["INCR a"]), ":2\r\n");
    rig.run(client, &["SHUTDOWN"]);
    rig.run(other, &["SHUTDOWN NOW NOSAVE"]);
    rig.end_iteration();
    assert!(rig.engine.is_finished());
}

/// Lets the event loop sleep for `more` milliseconds longer than it asked for.
fn oversleep(rig: &mut Rig, more: u64) {
    let now = rig.now();
    let sleep = rig.engine.wait_timeout(now).unwrap();
    rig.millis += sleep.as_millis() + more;
}

#[test]
fn after_a_suspension_writes_are_accepted_in_async_mode() {
    let (mut rig, client) = rig_with(&[]);
    attach_replica(&mut rig, 7001);
    oversleep(&mut rig, 60_000);
    assert_eq!(rig.run(client, &["SET a 1"]), "+OK\r\n");
}

#[test]
fn a_cluster_node_refuses_writes_after_a_suspension_in_which_it_may_have_been_replaced() {
    let slots = record("master -", "0-16383", ["", "", ""]);
    let mut rig = restarted(slots, 1);
    let client = rig.connect();
    attach_replica(&mut rig, 7001);
    oversleep(&mut rig, 14_000);
    assert_eq!(rig.run(client, &["SET a 1"]), "+OK\r\n");
    oversleep(&mut rig, 16_000);
    assert_eq!(
        rig.run(client, &["SET a 2"]),
        "-NOREPLICAS This server was suspended and may have been replaced as master.\r\n"
    );
}

#[test]
fn a_long_command_is_not_mistaken_for_a_suspension() {
    let (mut rig, client) = rig_with(&[(b"stall-guard-ms", b"2000")]);
    attach_replica(&mut rig, 7001);
    // The iteration takes a minute. Then the event loop sleeps for as long as it has asked for.
    rig.run(client, &["SET a 1"]);
    rig.millis += 60_000;
    oversleep(&mut rig, 0);
    assert_eq!(rig.run(client, &["SET a 2"]), "+OK\r\n");
}

#[test]
fn after_a_suspension_writes_are_refused_until_a_replica_acknowledges() {
    let (mut rig, client) = rig_with(&[(b"stall-guard-ms", b"2000")]);
    let replica = attach_replica(&mut rig, 7001);
    rig.received(replica);
    oversleep(&mut rig, 1_900);
    assert_eq!(rig.run(client, &["SET a 1"]), "+OK\r\n");
    let end = stream_position(&rig).1;
    oversleep(&mut rig, 2_100);
    // An acknowledgement of the old offset may have been sent before the suspension: it does not count.
    rig.send(
        replica,
        &wire(&[b"REPLCONF", b"ACK", end.to_string().as_bytes()]),
    );
    let refusal = rig.run(client, &["SET a 2"]);
    assert!(refusal.starts_with("-NOREPLICAS "), "{refusal}");
    assert_eq!(rig.run(client, &["GET a"]), "$1\r\n1\r\n");
    rig.advance_ms(10);
    assert!(rig.run(client, &["SET a 2"]).starts_with("-NOREPLICAS "));
    assert!(rig.received(replica).ends_with("GETACK\r\n$1\r\n*\r\n"));
    let end = stream_position(&rig).1;
    acknowledge(&mut rig, replica, end - 37);
    assert_eq!(rig.run(client, &["SET a 2"]), "+OK\r\n");
}

#[test]
fn after_a_suspension_the_name_of_a_sentinel_is_not_enough() {
    let (mut rig, client) = rig_with(&[(b"stall-guard-ms", b"2000")]);
    let (_, impostor) = (attach_replica(&mut rig, 7001), rig.connect());
    rig.run(client, &["ACL SETUSER app on >app +@connection"]);
    let replies = rig.run(impostor, &["AUTH app app", "CLIENT SETNAME sentinel-1-cmd"]);
    assert_eq!(replies, "+OK\r\n+OK\r\n");

    oversleep(&mut rig, 3_000);
    rig.advance_ms(10);
    rig.run(impostor, &["PING"]);
    assert!(rig.run(client, &["SET a 2"]).starts_with("-NOREPLICAS "));
}

#[test]
fn after_a_suspension_writes_are_refused_until_sentinel_speaks_or_the_timeout() {
    let (mut rig, client) = rig_with(&[(b"stall-guard-ms", b"2000")]);
    let (_, sentinel) = (attach_replica(&mut rig, 7001), rig.connect());
    rig.run(sentinel, &["CLIENT SETNAME sentinel-1-cmd"]);
    oversleep(&mut rig, 3_000);
    rig.run(sentinel, &["PING"]);
    assert!(rig.run(client, &["SET a 2"]).starts_with("-NOREPLICAS "));
    rig.advance_ms(10);
    rig.run(sentinel, &["PING"]);
    assert_eq!(rig.run(client, &["SET a 2"]), "+OK\r\n");
    oversleep(&mut rig, 3_000);
    assert!(rig.run(client, &["SET a 2"]).starts_with("-NOREPLICAS "));
    rig.advance_ms(1_000);
    assert_eq!(rig.run(client, &["SET a 2"]), "+OK\r\n");
    // The suspension is also noticed if there is no event afterwards.
    oversleep(&mut rig, 3_000);
    rig.end_iteration();
    assert!(rig.run(client, &["SET a 2"]).starts_with("-NOREPLICAS "));
    rig.advance_ms(1_000);
    rig.run(client, &["CONFIG SET stall-guard-ms 0"]);
    oversleep(&mut rig, 3_000);
    assert_eq!(rig.run(client, &["SET a 2"]), "+OK\r\n");
}

#[test]
fn a_failing_command_of_the_primary_ends_the_replica_if_configured() {
    for (behavior, ends) in [("ignore", false), ("panic", true)] {
        let (mut rig, client) = rig_with(&[]);
        rig.run(
            client,
            &[&format!("CONFIG SET propagation-error-behavior {behavior}")],
        );
        let primary = follow_primary(&mut rig, client);
        rig.send(primary, &wire(&[b"SET", b"a", b"x"]));
        rig.send(primary, &wire(&[b"INCR", b"a"]));
        rig.end_iteration();
        assert_eq!(rig.engine.is_finished(), ends);
    }
}

#[test]
fn the_limit_for_strings_of_clients_is_none_for_the_primary() {
    let (mut rig, client) = rig_with(&[(b"proto-max-bulk-len", b"1mb")]);
    let primary = follow_primary(&mut rig, client);
    rig.send(primary, &wire(&[b"SETRANGE", b"a", b"2000000", b"x"]));
    rig.send(primary, &wire(&[b"APPEND", b"a", b"y"]));
    rig.end_iteration();
    assert_eq!(rig.run(client, &["STRLEN a"]), ":2000002\r\n");
}

#[test]
fn a_replica_hides_expired_keys_until_the_primary_deletes_them() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    rig.send(primary, &wire(&[b"SET", b"a", b"x", b"PXAT", b"1000100"]));
    rig.end_iteration();
    for _ in 0..20 {
        rig.advance_ms(100);
    }
    assert_eq!(rig.run(client, &["GET a", "DBSIZE"]), "$-1\r\n:1\r\n");
    rig.send(primary, &wire(&[b"DEL", b"a"]));
    rig.end_iteration();
    assert_eq!(rig.run(client, &["DBSIZE"]), ":0\r\n");
}

#[test]
fn import_mode_hides_expired_keys_and_keeps_them() {
    let (mut rig, client) = rig_with(&[]);
    rig.run(client, &["CONFIG SET import-mode yes", "SET a x PX 100"]);
    for _ in 0..20 {
        rig.advance_ms(100);
    }
    assert_eq!(rig.run(client, &["GET a", "DBSIZE"]), "$-1\r\n:1\r\n");
    rig.run(client, &["CONFIG SET import-mode no"]);
    for _ in 0..20 {
        rig.advance_ms(100);
    }
    assert_eq!(rig.run(client, &["DBSIZE"]), ":0\r\n");
}

#[test]
fn changes_of_the_primary_are_shown_by_monitor_and_counted() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    let monitor = rig.connect();
    let replica = attach_replica(&mut rig, 7001);
    assert_eq!(rig.run(monitor, &["MONITOR"]), "+OK\r\n");
    rig.run(client, &["CONFIG RESETSTAT"]);
    let change = wire(&[b"SET", b"a", b"1"]);
    rig.send(primary, &change);
    rig.end_iteration();
    let seen = rig.received(monitor);
    assert!(
        seen.ends_with("[0 127.0.0.1:7000] \"SET\" \"a\" \"1\"\r\n"),
        "{seen}"
    );
    assert_eq!(rig.received(replica).len(), change.len());
    let text = rig.run(client, &["INFO stats"]);
    for name in ["total_net_repl_input_bytes", "total_net_repl_output_bytes"] {
        let line = format!("{name}:{}", change.len());
        assert!(text.lines().any(|known| known == line), "{text}");
    }
}

#[test]
fn a_slow_script_is_not_mistaken_for_a_suspended_process() {
    let (mut rig, client) = rig_with(&[
        (b"busy-reply-threshold", b"1"),
        (b"stall-guard-ms", b"2000"),
    ]);
    attach_replica(&mut rig, 7001);
    rig.send(client, &wire(&[b"EVAL", b"while true do end", b"0"]));
    // Much longer than `stall-guard-ms`, in iterations that follow each other quickly.
    for _ in 0..10 {
        let now = rig.now();
        rig.engine.wait_timeout(now);
        rig.advance_ms(500);
    }
    let other = rig.connect();
    assert_eq!(rig.run(other, &["SCRIPT KILL"]), "+OK\r\n");
    rig.end_iteration();
    assert_eq!(rig.run(other, &["SET a 1"]), "+OK\r\n");
}

#[test]
fn an_acknowledgement_before_the_sync_counts_for_no_write() {
    let (mut rig, client) = rig_with(&[]);
    attach_replica(&mut rig, 7001);
    rig.run(client, &["SET a 1"]);
    let replica = rig.connect();
    rig.run(replica, &["REPLCONF listening-port 7002"]);
    acknowledge(&mut rig, replica, u64::MAX);
    let acked = rig
        .engine
        .server
        .replication
        .acked_offset_of(rig.peers[replica].id);
    assert_eq!(acked, Some(0));
}

#[test]
fn replicas_of_a_replica_stay_connected_until_it_has_other_data() {
    let bytes = snapshot(&["SET new 1"]);
    let (mut rig, client) = rig_with(&[(b"repl-diskless-load", b"swapdb")]);
    let primary = follow_primary(&mut rig, client);
    rig.send(primary, &wire(&[b"SET", b"old", b"1"]));
    rig.end_iteration();
    let replica = attach_replica(&mut rig, 7001);
    rig.run(client, &["REPLICAOF 127.0.0.1 7002"]);
    let (other, _) = greet(&mut rig);
    assert!(rig.is_closed(primary));
    let line = format!("+FULLRESYNC {HISTORY} 1000\r\n${}\r\n", bytes.len());
    rig.send(other, line.as_bytes());
    rig.send(other, &bytes[..bytes.len() - 1]);
    rig.advance_ms(1000);
    assert!(!rig.is_closed(replica));
    assert_eq!(rig.run(client, &["GET old"]), "$1\r\n1\r\n");
    rig.send(other, &bytes[bytes.len() - 1..]);
    rig.end_iteration();
    rig.end_iteration();
    assert!(rig.is_closed(replica));
    assert_eq!(rig.run(client, &["GET new"]), "$1\r\n1\r\n");
}

#[test]
fn a_demoted_primary_disconnects_its_blocked_clients() {
    let (mut rig, client) = rig_with(&[]);
    let worker = rig.connect();
    rig.run(worker, &["BLPOP queue 0", "PING"]);
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    rig.end_iteration();
    let told = rig.received(worker);
    assert!(
        told.starts_with("-UNBLOCKED ") && !told.contains("PONG"),
        "{told}"
    );
    assert!(rig.is_closed(worker) && !rig.is_closed(client));
}

#[test]
fn a_writable_replica_removes_the_expired_keys_of_its_clients_only() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    let soon = rig.now().unix_ms() + 50;
    let lines = [
        "CONFIG SET replica-read-only no",
        "SET a 1 PX 50",
        "SET b 1",
        "PEXPIRE b 50",
        "SET c 1 PX 50",
        "COPY c d DB 3",
        "RENAME c e",
        "SET later 1 PX 50",
        "PEXPIRE later 100000",
    ];
    rig.run(client, &lines);
    // The primary has a key of its own, and replaces one of the client's.
    for (key, at) in [(b"p", soon), (b"a", soon + 1)] {
        let at = at.to_string();
        let words: [&[u8]; 5] = [b"SET", key, b"2", b"PXAT", at.as_bytes()];
        rig.send(primary, &wire(&words));
    }
    rig.end_iteration();
    for _ in 0..20 {
        rig.advance_ms(100);
    }
    // Those two stay until the primary deletes them.
    let sizes = rig.run(client, &["DBSIZE", "SELECT 3", "DBSIZE"]);
    assert_eq!(sizes, ":3\r\n+OK\r\n:0\r\n");
    let stats = rig.run(client, &["INFO stats"]);
    assert!(stats.contains("expired_keys:3\r\n"), "{stats}");
}

#[test]
fn replicas_are_pinged_after_each_period_and_a_new_period_counts_at_once() {
    let (mut rig, client) = rig_with(&[(b"repl-ping-replica-period", b"3600")]);
    for _ in 0..5 {
        rig.advance_ms(3_600_000);
    }
    let replica = attach_replica(&mut rig, 7001);
    for _ in 0..60 {
        rig.advance_ms(1000);
        let end = stream_position(&rig).1;
        acknowledge(&mut rig, replica, end);
    }
    assert_eq!(info(&mut rig, client, "master_repl_offset"), "0");
    rig.run(client, &["CONFIG SET repl-ping-replica-period 1"]);
    rig.advance_ms(1000);
    rig.advance_ms(1000);
    let pinged = stream_position(&rig).1;
    assert!(pinged >= 28, "{pinged}");
    rig.run(client, &["CONFIG SET repl-ping-replica-period 3600"]);
    for _ in 0..10 {
        rig.advance_ms(1000);
    }
    assert_eq!(stream_position(&rig).1, pinged);
}

#[test]
fn a_client_that_only_sends_replconf_does_not_keep_the_backlog() {
    let (mut rig, client) = rig_with(&[(b"repl-backlog-ttl", b"60")]);
    let replica = attach_replica(&mut rig, 7001);
    rig.closed(replica);
    for _ in 0..7 {
        assert_eq!(info(&mut rig, client, "repl_backlog_active"), "1");
        let prober = rig.connect();
        rig.run(prober, &["REPLCONF listening-port 7002"]);
        rig.closed(prober);
        rig.advance_ms(10_000);
    }
    rig.advance_ms(1000);
    assert_eq!(info(&mut rig, client, "repl_backlog_active"), "0");
}

#[test]
fn even_a_short_connection_of_a_replica_keeps_the_backlog() {
    let (mut rig, client) = rig_with(&[(b"repl-backlog-ttl", b"60")]);
    for _ in 0..3 {
        let replica = attach_replica(&mut rig, 7001);
        rig.closed(replica);
        (0..50).for_each(|_| rig.advance_ms(1000));
        assert_eq!(info(&mut rig, client, "repl_backlog_active"), "1");
    }
}

#[test]
fn changes_that_wait_for_a_replica_are_counted_once_and_not_as_data() {
    let (mut rig, client) = rig_with(&[(b"repl-backlog-size", b"100kb")]);
    let replica = attach_replica(&mut rig, 7001);
    rig.peers[replica].unread_bytes = Some(0);
    for _ in 0..100 {
        rig.run(client, &[&format!("SET a {}", "x".repeat(50_000))]);
    }
    let unread = rig.peers[replica].unread_bytes.unwrap() as u64;
    assert!(unread > 1_000_000, "{unread}");
    // The buffers of the connection share their memory with the backlog, which has everything unread.
    let backlog = rig.engine.server.replication.backlog();
    assert!(backlog.len() > 4_900_000, "{}", backlog.len());
    let memory = rig.run(client, &["INFO memory"]);
    let figure = |name: &str| -> u64 {
        let mut lines = memory.lines();
        let line = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.unwrap().parse().unwrap()
    };
    assert_eq!(figure("mem_replication_backlog"), 100 << 10);
    assert!(figure("mem_clients_slaves") > 4_800_000, "{memory}");
    let stats = rig.run(client, &["MEMORY STATS"]);
    assert!(
        stats.contains("replication.backlog\r\n:102400\r\n"),
        "{stats}"
    );
}

#[test]
fn hello_names_the_role_of_the_server() {
    let (mut rig, client) = rig_with(&[]);
    assert!(
        rig.run(client, &["HELLO"])
            .contains("role\r\n$6\r\nmaster\r\n")
    );
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    assert!(
        rig.run(client, &["HELLO"])
            .contains("role\r\n$7\r\nreplica\r\n")
    );
}

#[test]
fn a_paused_replica_holds_back_the_changes_of_its_primary() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    for (value, ends_by_time) in [("1", false), ("2", true)] {
        let before = rig.run(client, &["GET k"]);
        rig.run(client, &["CLIENT PAUSE 100 WRITE"]);
        rig.send(primary, &wire(&[b"SET", b"k", value.as_bytes()]));
        rig.end_iteration();
        assert_eq!(rig.run(client, &["GET k"]), before);
        if ends_by_time {
            rig.advance_ms(100)
        } else {
            drop(rig.run(client, &["CLIENT UNPAUSE"]))
        }
        assert_eq!(rig.run(client, &["GET k"]), format!("$1\r\n{value}\r\n"));
    }
}

#[test]
fn writes_are_accepted_as_soon_as_a_replica_is_good_again() {
    let (mut rig, client) = rig_with(&[]);
    let replica = attach_replica(&mut rig, 7001);
    rig.run(
        client,
        &["CONFIG SET min-replicas-to-write 1 min-replicas-max-lag 1"],
    );
    rig.advance_ms(3000);
    assert!(rig.run(client, &["SET k v"]).starts_with("-NOREPLICAS"));
    let (_, offset) = stream_position(&rig);
    acknowledge(&mut rig, replica, offset);
    assert_eq!(rig.run(client, &["SET k v"]), "+OK\r\n");
}

#[test]
fn a_replica_that_cannot_follow_needs_a_look() {
    let (mut rig, client) = rig_with(&[]);
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    let (primary, _) = greet(&mut rig);
    assert!(
        !rig.run(client, &["INFO conditions"])
            .contains("primary-lost")
    );
    rig.closed(primary);
    rig.advance_ms(2000);
    assert!(
        rig.run(client, &["INFO conditions"])
            .contains("primary-lost")
    );
}

#[test]
fn what_a_replica_refuses_depends_on_its_link_and_two_directives() {
    let (read, written) = ("$-1", "+OK");
    for (is_read_only, serves_stale_data, offline, online) in [
        ("yes", "yes", [read, "-READONLY"], [read, "-READONLY"]),
        ("no", "yes", [read, written], [read, written]),
        (
            "yes",
            "no",
            ["-MASTERDOWN", "-READONLY"],
            [read, "-READONLY"],
        ),
        ("no", "no", ["-MASTERDOWN", "-MASTERDOWN"], [read, written]),
    ] {
        let (mut rig, client) = rig_with(&[
            (b"replica-read-only", is_read_only.as_bytes()),
            (b"replica-serve-stale-data", serves_stale_data.as_bytes()),
        ]);
        let expect = |rig: &mut Rig, replies: [&str; 2]| {
            for (request, start) in ["GET missing", "SET k v"].into_iter().zip(replies) {
                let reply = rig.run(client, &[request]);
                assert!(reply.starts_with(start), "{request}: {reply}");
            }
        };

        follow_primary(&mut rig, client);
        expect(&mut rig, online);
        rig.run(client, &["REPLICAOF 127.0.0.1 7001"]);
        expect(&mut rig, offline);
    }
}
