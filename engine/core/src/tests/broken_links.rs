//! Replication with peers that disconnect, are silent, or send invalid data.

use super::migrate::ResolvingHost;
use super::replication::{
    HISTORY, acknowledge, attach_replica, follow_primary, greet, info, rig_with, stream_position,
};
use super::*;
use crate::replication::Stage;

#[test]
fn config_get_shows_the_automatic_size_of_the_backlog_as_a_number() {
    let (mut rig, client) = rig_with(&[(b"repl-backlog-size", b"auto")]);
    let reply = rig.run(client, &["CONFIG GET repl-backlog-s*"]);
    assert_eq!(reply, "*2\r\n$17\r\nrepl-backlog-size\r\n$7\r\n1048576\r\n");
}

#[test]
fn no_command_of_the_primary_blocks_or_ends_the_replica() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    for argv in [
        "GET",
        "REPLICAOF NO ONE",
        "FAILOVER ABORT",
        "PSYNC ? -1",
        "QUIT",
        "RESET",
        "EXEC",
        "DISCARD",
        "SUBSCRIBE a",
        "MONITOR",
        "SHUTDOWN NOW",
        "DEBUG RELOAD",
        "BLPOP list 1",
        "BLPOP list 1",
        "WAIT 1 1",
        "EVAL return 0",
        "CLIENT KILL TYPE master",
    ] {
        let argv: Vec<&[u8]> = argv.split(' ').map(str::as_bytes).collect();
        rig.send(primary, &wire(&argv));
        rig.end_iteration();
    }
    rig.advance_ms(10_000);
    rig.send(primary, &wire(&[b"SET", b"a", b"1"]));
    rig.end_iteration();
    assert_eq!(rig.run(client, &["GET a"]), "$1\r\n1\r\n");
    assert_eq!(info(&mut rig, client, "master_link_status"), "up");
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn the_backlog_of_a_replica_without_replicas_stays_small() {
    let (mut rig, client) = rig_with(&[(b"repl-backlog-size", b"100000")]);
    let primary = follow_primary(&mut rig, client);
    for _ in 0..100 {
        rig.send(primary, &wire(&[b"SET", b"a", &[b'x'; 10_000]]));
        rig.end_iteration();
    }
    assert!(rig.engine.server.replication.backlog().len() < 200_000);
}

#[test]
fn the_backlog_of_a_primary_without_replicas_stays_small() {
    let (mut rig, client) = rig_with(&[(b"repl-backlog-size", b"100000")]);
    let replica = attach_replica(&mut rig, 7001);
    rig.closed(replica);
    for _ in 0..100 {
        let value = "x".repeat(10_000);
        rig.run(client, &[&format!("SET a {value}")]);
    }
    assert!(rig.engine.server.replication.backlog().len() < 200_000);
}

#[test]
fn sub_replicas_are_disconnected_when_the_primary_sends_invalid_data() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    let slow = attach_replica(&mut rig, 7001);
    rig.peers[slow].unread_bytes = Some(0);
    for _ in 0..3 {
        rig.send(primary, &wire(&[b"SET", b"a", &[b'x'; 2 << 20]]));
        rig.end_iteration();
    }
    rig.send(primary, b"nonsense\r\n");
    rig.end_iteration();
    rig.advance_ms(1000);
    assert!(rig.is_closed(slow));
}

#[test]
fn wait_counts_the_first_replica_for_earlier_writes() {
    let (mut rig, client) = rig_with(&[]);
    rig.engine.set_recording(true);
    rig.run(client, &["SET a 1"]);
    rig.engine.propagation().clear();
    let other = rig.connect();
    rig.run(other, &["SET b 1"]);
    rig.engine.propagation().clear();
    attach_replica(&mut rig, 7001);
    assert_eq!(rig.run(client, &["WAIT 1 0"]), ":1\r\n");
}

/// Writes `count` values of 50,000 bytes each.
fn write(rig: &mut Rig, client: usize, count: usize) {
    let line = format!("SET a {}", "x".repeat(50_000));
    for _ in 0..count {
        assert_eq!(rig.run(client, &[&line]), "+OK\r\n");
    }
}

#[test]
fn a_replica_that_reads_fast_gets_the_backlog_without_delay() {
    let (mut rig, client) = rig_with(&[(b"repl-backlog-size", b"100mb")]);
    let replica = attach_replica(&mut rig, 7001);
    let (id, begin) = stream_position(&rig);
    rig.closed(replica);
    write(&mut rig, client, 160);
    let replica = rig.connect();
    rig.run(replica, &[&format!("PSYNC {id} {}", begin + 1)]);
    let mut iterations = 0;
    while rig.engine.wait_timeout(rig.now()) == Some(Micros(0)) {
        iterations += 1;
        assert!(iterations < 100, "it comes to an end");
        rig.end_iteration();
    }
    assert!(rig.peers[replica].received.len() > 6 << 20);
}

#[test]
fn a_replica_silent_while_loading_is_disconnected_after_repl_timeout() {
    let (mut rig, client) = rig_with(&[(b"repl-timeout", b"60")]);
    let replica = attach_replica(&mut rig, 7001);
    let id = rig.peers[replica].id;
    rig.engine
        .server
        .replication
        .pretend_resync(id, Stage::Loading, false);
    for _ in 0..100 {
        rig.advance_ms(1_000);
        rig.run(client, &["PING"]);
    }
    assert!(rig.is_closed(replica));
}

#[test]
fn changes_for_a_missing_database_do_not_go_into_another() {
    let mut parts = parts_with(&[]);
    parts.config.limits.databases = 1;
    parts.host = Box::new(ResolvingHost);
    let mut rig = Rig::with(parts);
    let client = rig.connect();
    let primary = follow_primary(&mut rig, client);
    rig.send(primary, &wire(&[b"SELECT", b"3"]));
    rig.send(primary, &wire(&[b"SET", b"a", b"1"]));
    rig.end_iteration();
    assert_eq!(rig.run(client, &["GET a"]), "$-1\r\n");
}

#[test]
fn a_replica_that_sends_a_command_with_a_reply_is_disconnected() {
    for asked in ["GET a", "PING", "REPLCONF capa eof", "GET", "NONSENSE"] {
        let (mut rig, client) = rig_with(&[]);
        let replica = attach_replica(&mut rig, 7001);
        rig.run(client, &["SET a 1"]);
        rig.received(replica);
        assert_eq!(rig.run(replica, &[asked]), "");
        assert!(rig.is_closed(replica), "{asked}");
    }
}

#[test]
fn client_pause_all_does_not_hold_back_acknowledgements() {
    let (mut rig, client) = rig_with(&[]);
    let replica = attach_replica(&mut rig, 7001);
    rig.run(client, &["SET a 1", "CLIENT PAUSE 100000 ALL"]);
    let end = stream_position(&rig).1;
    acknowledge(&mut rig, replica, end);
    assert_eq!(rig.engine.server.replication.replicas().count_acked(end), 1);
}

#[test]
fn the_backlog_does_not_count_for_a_replicas_output_limit() {
    for (kept, is_closed) in [("100mb", false), ("100kb", true)] {
        let limit = b"replica 1mb 0 0";
        let (mut rig, client) = rig_with(&[
            (b"repl-backlog-size", kept.as_bytes()),
            (b"client-output-buffer-limit", limit),
        ]);
        let replica = attach_replica(&mut rig, 7001);
        rig.peers[replica].unread_bytes = Some(0);
        write(&mut rig, client, 160);
        rig.peers[replica].unread_bytes = None;
        rig.advance_ms(1_000);
        assert_eq!(rig.is_closed(replica), is_closed, "{kept}");
    }
}

#[test]
fn a_snapshot_does_not_count_for_a_replicas_output_limit() {
    // After a file, the replica is online while the end of the snapshot is still unsent.
    for (stage, wants_snapshot_only) in [
        (Stage::Loading, false),
        (Stage::Loading, true),
        (Stage::Online, false),
    ] {
        let (mut rig, _) = rig_with(&[
            (b"repl-backlog-size", b"16kb"),
            (b"client-output-buffer-limit", b"replica 1mb 0 0"),
        ]);
        let replica = attach_replica(&mut rig, 7001);
        let conn = rig.peers[replica].id;
        rig.engine
            .server
            .replication
            .pretend_resync(conn, stage, wants_snapshot_only);
        let unsent = 2 << 20;
        rig.event(Event::Stalled { conn, unsent });
        rig.advance_ms(1_000);
        assert!(!rig.is_closed(replica), "{stage:?}");
    }
}

#[test]
fn no_changes_are_kept_for_a_client_that_wants_only_a_snapshot() {
    let (mut rig, client) = rig_with(&[(b"repl-backlog-size", b"100kb")]);
    let replica = attach_replica(&mut rig, 7001);
    let id = rig.peers[replica].id;
    rig.engine
        .server
        .replication
        .pretend_resync(id, Stage::Loading, true);
    write(&mut rig, client, 20);
    assert!(rig.engine.server.replication.backlog().len() < 200_000);
}

#[test]
fn writes_around_a_replicaof_in_a_transaction_are_not_in_the_stream() {
    let (mut rig, client) = rig_with(&[]);
    attach_replica(&mut rig, 7001);
    let lines = ["MULTI", "SET a 1", "REPLICAOF 127.0.0.1 7000", "SET b 1"];
    rig.run(client, &lines);
    assert_eq!(rig.run(client, &["EXEC"]), "*3\r\n+OK\r\n+OK\r\n+OK\r\n");
    let end = stream_position(&rig).1;
    rig.run(client, &["REPLICAOF NO ONE"]);
    assert_eq!(stream_position(&rig).1, end);
}

#[test]
fn offsets_agree_after_a_writable_replica_was_promoted_in_a_transaction() {
    let (mut rig, client) = rig_with(&[(b"replica-read-only", b"no")]);
    follow_primary(&mut rig, client);
    // As with an AOF: changes are propagated although this replica has no stream of its own.
    rig.engine.set_recording(true);
    let lines = ["MULTI", "SET a 1", "REPLICAOF NO ONE", "SET b 1", "EXEC"];
    let replies = rig.run(client, &lines);
    assert!(
        replies.ends_with("*3\r\n+OK\r\n+OK\r\n+OK\r\n"),
        "{replies}"
    );
    let recorded = rig.engine.propagation().end_offset();
    let replication = &rig.engine.server.replication;
    assert_eq!(
        replication.stream_offset(recorded),
        replication.backlog().end()
    );
}

#[test]
fn a_replica_backs_off_from_a_primary_that_hangs_up_after_each_handshake() {
    let (mut rig, client) = rig_with(&[]);
    let mut primary = follow_primary(&mut rig, client);

    let mut pauses = Vec::new();
    for _ in 0..13 {
        let peers = rig.peers.len();
        let closed_at = rig.millis;
        rig.closed(primary);
        rig.end_iteration();
        while rig.peers.len() == peers {
            rig.advance_ms(10);
        }
        pauses.push(rig.millis - closed_at);

        (primary, _) = greet(&mut rig);
        rig.send(primary, format!("+CONTINUE {HISTORY}\r\n").as_bytes());
        rig.end_iteration();
    }
    assert_eq!(
        pauses,
        [0, 0, 0, 0, 10, 20, 40, 80, 160, 320, 640, 1000, 1000]
    );
}

#[test]
fn a_restarted_primary_accepts_no_write_once_a_replica_has_offered_its_data() {
    let (mut rig, client) = late_offers::recovering_rig(&[]);
    let replica = rig.connect();
    let offer = format!("REPLCONF keeps-data {HISTORY}:100");
    assert_eq!(rig.run(replica, &[&offer]), "+OK\r\n");

    assert_eq!(rig.run(client, &["SET a 1"]), "");
}
