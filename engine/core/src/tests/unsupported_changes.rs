//! A primary that has commands, databases or names which this server does not have. The test plays the primary.

use super::migrate::ResolvingHost;
use super::propagation::recorded;
use super::replication::{
    HISTORY, attach_replica, follow_primary, greet, info, rig_with, stream_position,
};
use super::snapshot_loading::snapshot;
use super::*;
use dovetail_config::Rename;

/// Sends a command as the primary, and ends the iteration.
fn change(rig: &mut Rig, primary: usize, line: &str) {
    let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    rig.send(primary, &wire(&argv));
    rig.end_iteration();
}

#[test]
fn a_replica_stops_before_a_change_that_it_cannot_execute() {
    for unsupported in [
        "PHSET paths p a",
        "SET key",
        "SET key other NEWOPTION",
        "INCR key",
        "LPUSH key a",
        "RENAME missing key",
        "EVAL return(nil+1) 0",
        "SELECT 99",
        "SELECT x",
        "MOVE key 99",
        "RESTORE new 0 payload",
        "FUNCTION LOAD code",
        "EVALSHA 0123456789012345678901234567890123456789 0",
    ] {
        let (mut rig, client) = rig_with(&[]);
        let primary = follow_primary(&mut rig, client);
        let replica = attach_replica(&mut rig, 7001);
        change(&mut rig, primary, "SET key value");
        let place = stream_position(&rig);
        change(&mut rig, primary, unsupported);
        change(&mut rig, primary, "SET key other");
        assert!(rig.is_closed(primary), "{unsupported}");
        assert_eq!(rig.run(client, &["GET key"]), "$5\r\nvalue\r\n");
        assert_eq!(stream_position(&rig), place, "{unsupported}");
        assert!(!rig.is_closed(replica), "its replicas have the same data");
        let reason = info(&mut rig, client, "replica_stop_reason");
        assert!(reason.starts_with("MASTER "), "{unsupported}: {reason}");
        rig.advance_ms(1000);
        let conditions = rig.run(client, &["INFO everything"]);
        assert!(conditions.contains("replica-stopped"), "{conditions}");
        let (_, asked) = greet(&mut rig);
        assert!(
            asked.ends_with("PSYNC\r\n$1\r\n?\r\n$2\r\n-1\r\n"),
            "{asked}"
        );
    }
}

const DIFFERING: [(&[u8], &[u8]); 2] = [
    (b"replica-read-only", b"no"),
    (b"replica-ignore-maxmemory", b"no"),
];

#[test]
fn a_replica_whose_data_may_differ_skips_the_changes_that_fail_because_of_its_data() {
    for setting in DIFFERING {
        let (mut rig, client) = rig_with(&[setting]);
        let primary = follow_primary(&mut rig, client);
        for line in [
            "SET key value",
            "RPUSH list a",
            "LSET missing 0 a",
            "LSET list 5 a",
            "RPUSH key a",
            "INCR key",
            "XCLAIM unknown group consumer 0 1-1",
            "XGROUP CREATE unknown group 0",
            "MULTI",
            "RENAME missing key",
            "SET key other",
            "EXEC",
        ] {
            change(&mut rig, primary, line);
            assert!(!rig.is_closed(primary), "{line}");
        }
        assert_eq!(rig.run(client, &["GET key"]), "$5\r\nother\r\n");
        let stats = rig.run(client, &["INFO stats"]);
        assert!(stats.contains("unexpected_error_replies:7\r"), "{stats}");
    }
}

#[test]
fn a_replica_whose_data_may_differ_stops_before_a_change_that_it_does_not_understand() {
    for unsupported in [
        "PHSET paths p a",
        "SET key",
        "SET key other NEWOPTION",
        "PEXPIREAT key 1 NEWOPTION",
        "MOVE key 99",
        "RESTORE new 0 payload",
        "FUNCTION LOAD code",
        "EVAL ( 0",
    ] {
        let (mut rig, client) = rig_with(&DIFFERING);
        let primary = follow_primary(&mut rig, client);
        change(&mut rig, primary, unsupported);
        assert!(rig.is_closed(primary), "{unsupported}");
    }
}

#[test]
fn a_replica_skips_a_change_by_the_kind_of_its_error_and_not_by_the_text() {
    let (mut rig, client) = rig_with(&DIFFERING);
    let primary = follow_primary(&mut rig, client);
    change(&mut rig, primary, "SET text value");

    // Both fail with "value is not an integer or out of range", but only the first because of the data.
    change(&mut rig, primary, "INCRBY text 1");
    assert!(!rig.is_closed(primary));
    change(&mut rig, primary, "INCRBY counter one");
    assert!(rig.is_closed(primary));
}

#[test]
fn a_replica_applies_an_xsetid_of_redis_7_0_below_the_highest_deleted_id() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    for line in [
        "XADD x 5 a b",
        "XDEL x 5",
        "XSETID x 1 ENTRIESADDED 2",
        "XADD x 2 a b",
    ] {
        change(&mut rig, primary, line);
    }
    assert_eq!(rig.run(client, &["XLEN x"]), ":1\r\n");
    let stream = rig.run(client, &["XINFO STREAM x"]);
    assert!(stream.contains("deleted-entry-id\r\n$3\r\n1-0"), "{stream}");
}

#[test]
fn a_transaction_with_an_unsupported_command_is_not_executed_by_half() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    let place = stream_position(&rig);
    for line in ["MULTI", "SET a 1", "PHSET a 0 b", "SET b 1", "EXEC"] {
        change(&mut rig, primary, line);
    }
    assert!(rig.is_closed(primary));
    assert_eq!(rig.run(client, &["DBSIZE"]), ":0\r\n");
    assert_eq!(stream_position(&rig), place);
}

#[test]
fn a_transaction_with_a_failing_command_is_neither_acknowledged_nor_counted() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    rig.received(primary);
    let lines = ["MULTI", "SET a x", "INCR a", "EXEC", "REPLCONF GETACK *"];
    for line in lines {
        let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        rig.send(primary, &wire(&argv));
    }
    rig.end_iteration();
    assert!(rig.is_closed(primary));
    assert_eq!(rig.received(primary), "");
    assert_eq!(stream_position(&rig).1, 0);
    assert_ne!(stream_position(&rig).0, HISTORY, "the data fit no offset");
}

#[test]
fn a_replica_applies_the_forms_that_redis_8_8_and_valkey_record_and_clients_may_not_use() {
    let new = "$3\r\nnew\r\n";
    let later = "*1\r\n:9000000\r\n";
    let value = "GET k";
    let deadline = "HPEXPIRETIME h FIELDS 1 f";
    for (line, read, expected) in [
        ("SET k new IFEQ old XX", value, new),
        ("SET k new IFNE other XX GET", value, new),
        ("SET missing new IFNE other NX", "GET missing", new),
        ("MSETEX 1 k new PX 5 PXAT 9000000", value, new),
        (
            "HSETEX h FXX FXX PX 5 PXAT 9000000 FIELDS 1 f new",
            deadline,
            later,
        ),
        ("HPEXPIREAT h 9000000 NX LT FIELDS 1 f", deadline, later),
        ("HPEXPIREAT h 9000000 NX FIELDS 1 f LT", deadline, later),
        (
            "HSETEX h FXX FIELDS 1 f new FXX PXAT 9000000",
            deadline,
            later,
        ),
    ] {
        let (mut rig, client) = rig_with(&[]);
        assert!(rig.run(client, &[line]).starts_with("-ERR"), "{line}");
        let primary = follow_primary(&mut rig, client);
        for line in ["SET k old", "HSET h f old", line] {
            change(&mut rig, primary, line);
        }
        assert_eq!(rig.run(client, &[read]), expected, "{line}");
    }
}

#[test]
fn a_replica_keeps_a_deleted_entry_pending_that_redis_has_released() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    for line in [
        "XADD s 1-1 a 1",
        "XGROUP CREATE s g 0",
        "XCLAIM s g c 0 1-1 FORCE JUSTID",
        "XDEL s 1-1",
        "XNACK s g FAIL IDS 1 1-1 RETRYCOUNT 7",
    ] {
        change(&mut rig, primary, line);
    }
    let released = "*1\r\n*4\r\n$3\r\n1-1\r\n$0\r\n\r\n:-1\r\n:7\r\n";
    assert_eq!(rig.run(client, &["XPENDING s g - + 9"]), released);
}

/// Lets a primary accept the engine's connection and send a snapshot with one key. Returns the connection.
fn resync(rig: &mut Rig) -> usize {
    let bytes = snapshot(&["SET key value"]);
    let (primary, _) = greet(rig);
    let line = format!("+FULLRESYNC {HISTORY} 0\r\n${}\r\n", bytes.len());
    rig.send(primary, &[line.as_bytes(), &bytes].concat());
    rig.end_iteration();
    rig.end_iteration();
    primary
}

#[test]
fn attempts_to_follow_a_primary_with_unsupported_changes_become_rare() {
    let (mut rig, client) = rig_with(&[(b"repl-diskless-load", b"swapdb")]);
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    let mut peers = 0;
    let mut attempts = 0;
    for _ in 0..3600 {
        rig.advance_ms(1000);
        if rig.peers.len() == peers {
            continue;
        }
        let primary = resync(&mut rig);
        assert_eq!(info(&mut rig, client, "master_link_status"), "up");
        change(&mut rig, primary, "PHSET a 0 b");
        assert!(rig.is_closed(primary));
        assert_eq!(rig.run(client, &["GET key"]), "$5\r\nvalue\r\n");
        peers = rig.peers.len();
        attempts += 1;
    }
    assert!((10..=14).contains(&attempts), "{attempts} in an hour");
    let known = "+OK Already connected to specified master\r\n";
    assert_eq!(rig.run(client, &["REPLICAOF 127.0.0.1 7000"]), known);
    assert_eq!(rig.peers.len(), peers + 1, "it tries at once");
}

#[test]
fn only_a_replica_that_has_followed_for_long_asks_again_soon() {
    let (mut rig, client) = rig_with(&[(b"repl-diskless-load", b"swapdb")]);
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    for (followed_secs, pause_secs) in [(20, 1), (20, 2), (20, 4), (1200, 1)] {
        let primary = resync(&mut rig);
        for _ in 0..followed_secs / 20 {
            rig.advance_ms(20_000);
            change(&mut rig, primary, "PING");
        }
        change(&mut rig, primary, "PHSET a 0 b");
        let peers = rig.peers.len();
        rig.advance_ms(pause_secs * 1000 - 1);
        assert_eq!(rig.peers.len(), peers);
        rig.advance_ms(1);
        assert_eq!(rig.peers.len(), peers + 1);
    }
}

#[test]
fn after_a_full_resync_a_replica_acknowledges_often_until_the_first_change() {
    let (mut rig, client) = rig_with(&[]);
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    let primary = resync(&mut rig);
    for is_waiting in [true, true, true, false] {
        if !is_waiting {
            change(&mut rig, primary, "PING");
            rig.advance_ms(50);
        }
        rig.received(primary);
        rig.advance_ms(50);
        assert_eq!(rig.received(primary).contains("ACK"), is_waiting);
    }
}

/// The SHA1 of a script, as another server computes it.
fn digest_of(script: &str) -> String {
    let mut rig = Rig::new();
    let client = rig.connect();
    rig.send(client, &wire(&[b"SCRIPT", b"LOAD", script.as_bytes()]));
    rig.end_iteration();
    rig.received(client)[5..45].to_owned()
}

#[test]
fn scripts_of_an_old_primary_run_on_a_read_only_replica() {
    let (mut rig, client) = rig_with(&[(b"busy-reply-threshold", b"1")]);
    let primary = follow_primary(&mut rig, client);
    let add = "for i = 1, 3000000 do end return redis.call('incrby', KEYS[1], ARGV[1])";
    let words: [&[u8]; 5] = [b"EVAL", add.as_bytes(), b"1", b"sum", b"3"];
    rig.send(primary, &wire(&words));
    rig.end_iteration();
    assert_eq!(rig.run(client, &["GET sum"]), "$1\r\n3\r\n");
    // The primary names a script by its digest once it has sent the script.
    let digest = digest_of(add);
    change(&mut rig, primary, &format!("EVALSHA {digest} 1 sum 4"));
    assert_eq!(rig.run(client, &["GET sum"]), "$1\r\n7\r\n");
    let remove = "return redis.call('del', 'sum')";
    rig.send(primary, &wire(&[b"SCRIPT", b"LOAD", remove.as_bytes()]));
    let digest = digest_of(remove);
    change(&mut rig, primary, &format!("EVALSHA {digest} 0"));
    assert_eq!(rig.run(client, &["GET sum"]), "$-1\r\n");
    assert_eq!(info(&mut rig, client, "master_link_status"), "up");
}

#[test]
fn a_transaction_of_an_old_primary_may_call_a_script_that_it_has_just_sent() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    let evaluated = "return redis.call('incrby', 'sum', 1)";
    let loaded = "return redis.call('incrby', 'sum', 10)";
    let digests = [digest_of(evaluated), digest_of(loaded)];
    let words: [&[&[u8]]; 6] = [
        &[b"MULTI"],
        &[b"EVAL", evaluated.as_bytes(), b"0"],
        &[b"EVALSHA", digests[0].as_bytes(), b"0"],
        &[b"SCRIPT", b"LOAD", loaded.as_bytes()],
        &[b"EVALSHA", digests[1].as_bytes(), b"0"],
        &[b"EXEC"],
    ];
    for words in words {
        rig.send(primary, &wire(words));
    }
    rig.end_iteration();
    assert_eq!(rig.run(client, &["GET sum"]), "$2\r\n12\r\n");
    assert_eq!(info(&mut rig, client, "master_link_status"), "up");
}

#[test]
fn a_replica_keeps_every_script_that_an_old_primary_may_call_by_its_digest() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    let script = |n: usize| format!("return redis.call('set', 'last', {n})");
    for n in 0..600 {
        rig.send(primary, &wire(&[b"EVAL", script(n).as_bytes(), b"0"]));
    }
    rig.end_iteration();
    let digest = digest_of(&script(0));
    change(&mut rig, primary, &format!("EVALSHA {digest} 0"));
    assert_eq!(rig.run(client, &["GET last"]), "$1\r\n0\r\n");
}

/// An engine where clients cannot use SET, and call DEL `remove`.
fn rig_with_renames() -> (Rig, usize) {
    let mut parts = parts_with(&[]);
    let renames = &mut parts.config.security.rename_command.0;
    for (from, to) in [
        ("set", ""),
        ("del", "remove"),
        ("config", "secret"),
        ("xadd", "enter"),
    ] {
        renames.push(Rename {
            from: from.into(),
            to: to.into(),
        });
    }
    parts.host = Box::new(ResolvingHost);
    let mut rig = Rig::with(parts);
    let client = rig.connect();
    (rig, client)
}

#[test]
fn rename_command_limits_clients_but_not_the_primary_and_its_scripts() {
    let (mut rig, client) = rig_with_renames();
    let primary = follow_primary(&mut rig, client);
    change(&mut rig, primary, "SET a 1");
    change(&mut rig, primary, "SET b 1");
    change(&mut rig, primary, "DEL b");
    rig.send(
        primary,
        &wire(&[b"EVAL", b"redis.call('set', 'c', 1)", b"0"]),
    );
    rig.end_iteration();
    assert_eq!(rig.run(client, &["DBSIZE"]), ":2\r\n");
    let refusal = rig.run(client, &["SET a 2"]);
    assert!(refusal.starts_with("-ERR unknown command"), "{refusal}");
    // A primary with the same names sends the new ones.
    change(&mut rig, primary, "remove a");
    assert_eq!(rig.run(client, &["DBSIZE"]), ":1\r\n");
}

#[test]
fn help_of_a_renamed_command_has_its_new_name() {
    let (mut rig, client) = rig_with_renames();
    let help = rig.run(client, &["SECRET HELP"]);
    assert!(help.contains("+SECRET <subcommand> "), "{help}");
    assert!(help.contains("+GET "), "{help}");
}

#[test]
fn a_renamed_command_is_recorded_under_its_own_name() {
    let (mut rig, client) = rig_with_renames();
    rig.engine.set_recording(true);
    rig.run(client, &["MSET a 1 b 1"]);
    recorded(&mut rig);
    assert_eq!(rig.run(client, &["REMOVE a"]), ":1\r\n");
    assert_eq!(recorded(&mut rig), ["del a"]);
    rig.run(client, &["ENTER s MAXLEN 5 1-1 a 1"]);
    assert_eq!(recorded(&mut rig), ["XADD s 1-1 a 1"]);
}
