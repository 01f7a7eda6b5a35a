//! Client-side caching: who is told of which change, and when.

mod model;

use super::replication::{follow_primary, rig_with};
use super::snapshot_loading::{await_snapshot, snapshot};
use super::*;

/// The message that these keys have changed.
fn changed(keys: &[&str]) -> String {
    let mut message = format!(">2\r\n$10\r\ninvalidate\r\n*{}\r\n", keys.len());
    for key in keys {
        message.push_str(&format!("${}\r\n{key}\r\n", key.len()));
    }
    message
}

/// The message that all keys have changed.
const ALL_CHANGED: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// Connects a client in RESP3 with these options of CLIENT TRACKING.
fn tracking(rig: &mut Rig, options: &str) -> usize {
    let client = rig.connect();
    rig.run(client, &["HELLO 3"]);
    let line = format!("CLIENT TRACKING {options}");
    assert_eq!(rig.run(client, &[&line]), "+OK\r\n");
    client
}

/// An engine with a client that keeps copies and one that does not.
fn rig_and_clients(options: &str) -> (Rig, usize, usize) {
    let mut rig = Rig::new();
    let client = tracking(&mut rig, options);
    let writer = rig.connect();
    (rig, client, writer)
}

#[test]
fn a_reader_is_told_once_of_a_change() {
    let (mut rig, client, writer) = rig_and_clients("on");
    assert_eq!(rig.run(client, &["MGET a b"]), "*2\r\n_\r\n_\r\n");
    rig.run(writer, &["SET a 1", "SET a 2", "SET c 1"]);
    assert_eq!(rig.received(client), changed(&["a"]));
    rig.run(writer, &["MSET b 1 a 1"]);
    assert_eq!(rig.received(client), changed(&["b"]));
    assert_eq!(rig.run(client, &["GET a"]), "$1\r\n1\r\n");
    rig.run(writer, &["DEL a"]);
    assert_eq!(rig.received(client), changed(&["a"]));
}

#[test]
fn a_client_learns_no_name_that_it_may_not_read() {
    let (mut rig, client, writer) = rig_and_clients("on");
    let all = tracking(&mut rig, "on BCAST");
    let rules = "ACL SETUSER u on nopass +@all &*";
    rig.run(writer, &[&format!("{rules} ~*")]);
    rig.run(client, &["AUTH u x", "MGET a b"]);
    rig.run(all, &["AUTH u x"]);
    rig.run(
        writer,
        &[&format!("{rules} resetkeys ~a db=0"), "MSET a 1 b 1"],
    );
    // It may have a copy from a time when it was allowed to read `b`.
    assert_eq!(rig.received(client), changed(&["a"]) + ALL_CHANGED);
    assert_eq!(rig.received(all), changed(&["a"]));
    rig.run(writer, &["SET b 2", "SELECT 1", "SET a 2"]);
    assert_eq!(rig.received(all), "");
}

#[test]
fn a_receiver_of_redirected_messages_learns_no_name_that_it_may_not_read() {
    let (mut rig, receiver, writer) = rig_and_clients("off");
    rig.run(writer, &["ACL SETUSER u on nopass +@all ~a"]);
    rig.run(receiver, &["AUTH u x"]);
    let id = rig.run(receiver, &["CLIENT ID"]);
    let id = id.trim_matches([':', '\r', '\n']);
    for mode in ["", "BCAST"] {
        let client = tracking(&mut rig, &format!("on REDIRECT {id} {mode}"));
        rig.run(client, &["MGET a b"]);
        rig.run(writer, &["SET a 1"]);
        assert_eq!(rig.received(receiver), changed(&["a"]), "{mode}");
        rig.run(writer, &["SET b 1"]);
        assert_eq!(rig.received(receiver), ALL_CHANGED, "{mode}");
        rig.run(client, &["CLIENT TRACKING off"]);
    }
}

#[test]
fn messages_about_own_changes_follow_the_reply() {
    let (mut rig, client, _) = rig_and_clients("on");
    let a = changed(&["a"]);
    let b = changed(&["b"]);
    assert_eq!(
        rig.run(client, &["GET a", "SET a 1", "PING"]),
        format!("_\r\n+OK\r\n{a}+PONG\r\n")
    );
    let lines = [
        "MGET a b", "MULTI", "SET a 2", "GET a", "SET b 1", "SET a 3", "EXEC",
    ];
    let queued = "+QUEUED\r\n".repeat(4);
    let replies = "*4\r\n+OK\r\n$1\r\n2\r\n+OK\r\n+OK\r\n";
    assert_eq!(
        rig.run(client, &lines),
        format!("*2\r\n$1\r\n1\r\n_\r\n+OK\r\n{queued}{replies}{a}{b}{a}")
    );
}

#[test]
fn a_change_in_another_database_leaves_the_copy_valid() {
    let (mut rig, client, writer) = rig_and_clients("on");
    rig.run(client, &["GET a"]);
    rig.run(writer, &["SELECT 3", "SET a 1", "FLUSHDB", "MOVE a 4"]);
    assert_eq!(rig.received(client), "");
    rig.run(writer, &["SET a 1", "MOVE a 0"]);
    assert_eq!(rig.received(client), changed(&["a"]));
    // A client in broadcast mode may have copies from any database.
    let all = tracking(&mut rig, "on BCAST");
    rig.run(writer, &["SET a 1", "FLUSHDB"]);
    assert_eq!(
        rig.received(all),
        format!("{ALL_CHANGED}{}", changed(&["a"]))
    );
}

#[test]
fn swapped_and_flushed_databases_invalidate_all_copies() {
    let (mut rig, client, writer) = rig_and_clients("on");
    for line in ["FLUSHDB", "FLUSHALL", "SWAPDB 0 1", "SWAPDB 5 0"] {
        rig.run(client, &["GET a"]);
        rig.run(writer, &[line]);
        assert_eq!(rig.received(client), ALL_CHANGED, "{line}");
        rig.run(writer, &["SET a 1"]);
        assert_eq!(rig.received(client), "", "{line}");
    }
    rig.run(client, &["GET a"]);
    rig.run(writer, &["SWAPDB 2 3", "SWAPDB 0 0"]);
    assert_eq!(rig.received(client), "");
}

#[test]
fn reads_that_are_declared_as_writes_are_remembered() {
    let (mut rig, client, writer) = rig_and_clients("on");
    for line in ["GETEX a", "GETEX a PERSIST", "BITFIELD a GET u8 0"] {
        rig.run(writer, &["SET a 1"]);
        rig.run(client, &[line]);
        rig.run(writer, &["SET a 2"]);
        assert_eq!(rig.received(client), changed(&["a"]), "{line}");
    }
    rig.run(writer, &["DEL a", "RPUSH a 1"]);
    rig.run(client, &["SORT a STORE b"]);
    rig.run(writer, &["SET b 1", "SET a 2"]);
    assert_eq!(rig.received(client), changed(&["a"]));
}

#[test]
fn a_reply_that_depends_on_unnamed_keys_must_not_be_kept() {
    let (mut rig, client, _) = rig_and_clients("on");
    let empty = "*0\r\n";
    assert_eq!(rig.run(client, &["SORT_RO l"]), empty);
    let told = changed(&["l"]);
    for line in [
        "SORT_RO l BY w_*",
        "SORT_RO l GET d_*",
        "SORT l LIMIT 0 1 BY w_*",
    ] {
        assert_eq!(rig.run(client, &[line]), format!("{empty}{told}"), "{line}");
    }
}

#[test]
fn in_broadcast_mode_a_reply_that_depends_on_unnamed_keys_must_not_be_kept_either() {
    let (mut rig, client, _) = rig_and_clients("on BCAST");
    assert_eq!(rig.run(client, &["SORT_RO l"]), "*0\r\n");
    let told = format!("*0\r\n{}", changed(&["l"]));
    assert_eq!(rig.run(client, &["SORT_RO l BY w_*"]), told);
}

#[test]
fn acknowledged_entries_change_a_stream_for_those_who_have_seen_them() {
    let (mut rig, client, writer) = rig_and_clients("on");
    rig.run(writer, &["XADD s 1-1 a b", "XGROUP CREATE s g 0"]);
    for line in ["XREADGROUP GROUP g c STREAMS s >", "XACK s g 1-1"] {
        rig.run(client, &["XPENDING s g"]);
        rig.run(writer, &[line]);
        assert!(rig.received(client).ends_with(&changed(&["s"])), "{line}");
    }
}

#[test]
fn expired_and_evicted_keys_are_changed_keys() {
    let (mut rig, client, writer) = rig_and_clients("on NOLOOP");
    rig.run(writer, &["SET a 1 PX 10", "SET b 1 PX 10"]);
    rig.run(client, &["MGET a b"]);
    rig.advance_ms(11);
    rig.advance_ms(200);
    let told = rig.received(client);
    assert_eq!(told.len(), changed(&["a"]).len() * 2);
    assert!(told.contains(&changed(&["a"])) && told.contains(&changed(&["b"])));
    // Found by a command of the client itself: the server has removed it all the same.
    rig.engine.server.keyspace.active_expire = false;
    rig.run(writer, &["SET a 1 PX 10"]);
    rig.run(client, &["GET a"]);
    rig.advance_ms(11);
    let answer = rig.run(client, &["EXISTS a", "PING"]);
    assert_eq!(answer, format!(":0\r\n{}+PONG\r\n", changed(&["a"])));
}

#[test]
fn an_expired_field_changes_its_hash() {
    let (mut rig, client, writer) = rig_and_clients("on");
    rig.run(writer, &["HSET h f 1 g 1", "HPEXPIRE h 10 FIELDS 1 f"]);
    rig.run(client, &["HGETALL h"]);
    rig.advance_ms(11);
    rig.advance_ms(200);
    assert_eq!(rig.received(client), changed(&["h"]));
}

#[test]
fn scripts_read_and_change_keys_like_their_clients() {
    let (mut rig, client, writer) = rig_and_clients("on");
    let read = "EVAL \"return redis.call('GET', 'a')\" 1 declared";
    assert_eq!(rig.run(client, &[read]), "_\r\n");
    let write = "EVAL \"redis.call('SET', 'declared', 1) redis.call('SET', 'a', 1)\" 0";
    rig.run(writer, &[write]);
    assert_eq!(rig.received(client), changed(&["a"]));
    rig.run(client, &["GET a"]);
    assert_eq!(
        rig.run(client, &[write, "PING"]),
        format!("_\r\n{}+PONG\r\n", changed(&["a"]))
    );
}

#[test]
fn with_noloop_a_client_is_told_of_the_changes_by_others_only() {
    let (mut rig, client, writer) = rig_and_clients("on NOLOOP");
    // It may keep what it has read, and what it has written.
    for line in ["GET a", "SET a 1", "INCR a"] {
        let answer = rig.run(client, &[line, "APPEND a 0"]);
        assert!(!answer.contains("invalidate"), "{answer}");
        rig.run(writer, &["SET a 1"]);
        assert_eq!(rig.received(client), changed(&["a"]), "{line}");
    }
    let all = tracking(&mut rig, "on BCAST NOLOOP");
    assert_eq!(rig.run(all, &["SET a 1"]), "+OK\r\n");
    rig.send(all, b"SET a 1\r\nSET b 1\r\n");
    rig.send(writer, b"APPEND a 1\r\n");
    rig.end_iteration();
    let answer = format!("+OK\r\n+OK\r\n{}", changed(&["a"]));
    assert_eq!(rig.received(all), answer);
}

#[test]
fn broadcasts_name_each_key_once_an_iteration() {
    let (mut rig, client, writer) = rig_and_clients("on BCAST PREFIX user: PREFIX x");
    rig.send(writer, b"SET user:2 1\r\nMSET user:1 1 other 1 x 1\r\n");
    rig.send(writer, b"DEL user:2\r\n");
    rig.end_iteration();
    let told = [changed(&["user:1", "user:2"]), changed(&["x"])].concat();
    assert_eq!(rig.received(client), told);
    rig.end_iteration();
    assert_eq!(rig.received(client), "");
}

#[test]
fn optin_and_optout_concern_the_next_command_or_transaction() {
    let (mut rig, client, writer) = rig_and_clients("on OPTIN");
    let write = ["MSET a 1 b 1 c 1"];
    rig.run(client, &["GET a", "CLIENT CACHING YES", "GET b", "GET c"]);
    rig.run(writer, &write);
    assert_eq!(rig.received(client), changed(&["b"]));
    let lines = [
        "CLIENT CACHING YES",
        "CLIENT ID",
        "MULTI",
        "GET a",
        "GET b",
        "EXEC",
        "GET c",
    ];
    rig.run(client, &lines);
    rig.run(writer, &write);
    assert_eq!(rig.received(client), changed(&["a"]) + &changed(&["b"]));
    rig.run(
        client,
        &["MULTI", "GET a", "CLIENT CACHING YES", "GET b", "EXEC"],
    );
    rig.run(writer, &write);
    assert_eq!(rig.received(client), changed(&["b"]));

    let other = tracking(&mut rig, "on OPTOUT");
    rig.run(other, &["GET a", "CLIENT CACHING NO", "GET b", "GET c"]);
    rig.run(writer, &write);
    assert_eq!(rig.received(other), changed(&["a"]) + &changed(&["c"]));
}

#[test]
fn a_subscriber_gets_the_messages_of_a_client_in_resp2() {
    let mut rig = Rig::new();
    let client = rig.connect();
    let subscriber = rig.connect();
    let writer = rig.connect();
    rig.run(client, &["CLIENT TRACKING on REDIRECT 2", "GET a"]);
    rig.run(writer, &["SET a 1"]);
    assert_eq!(rig.received(subscriber), "", "it is not subscribed yet");
    rig.run(subscriber, &["SUBSCRIBE __redis__:invalidate"]);
    rig.run(client, &["GET a"]);
    rig.run(writer, &["SET a 1", "FLUSHALL"]);
    let head = "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n";
    let told = format!("{head}*1\r\n$1\r\na\r\n{head}$-1\r\n");
    assert_eq!(rig.received(subscriber), told);
    assert_eq!(rig.received(client), "");
}

#[test]
fn a_client_is_told_that_nobody_gets_its_messages_any_more() {
    let mut rig = Rig::new();
    let receiver = rig.connect();
    rig.run(receiver, &["HELLO 3"]);
    let client = tracking(&mut rig, "on REDIRECT 1");
    let writer = rig.connect();
    rig.run(client, &["GET a"]);
    // The receiver is on the fast path, and gets the message after the replies to its pipeline.
    let answer = rig.run(receiver, &["SET a 1", "PING"]);
    assert_eq!(answer, format!("+OK\r\n+PONG\r\n{}", changed(&["a"])));
    rig.run(client, &["GET a"]);
    rig.run(writer, &["CLIENT KILL ID 1", "SET a 1"]);
    let lost = ">2\r\n$21\r\ntracking-redir-broken\r\n:1\r\n";
    assert_eq!(rig.received(client), lost);
    let info = rig.run(client, &["CLIENT TRACKINGINFO"]);
    assert!(info.contains("broken_redirect"), "{info}");
}

#[test]
fn a_client_is_told_of_evicted_keys_even_if_its_command_is_refused() {
    let (mut rig, client, memory) = evict::rig("allkeys-random");
    rig.run(client, &["MSET a 1 b 1", "CONFIG SET maxmemory 100000000"]);
    rig.run(client, &["HELLO 3", "CLIENT TRACKING on", "MGET a b"]);
    rig.set_excess(&memory, 50_000_000);
    let answer = rig.run(client, &["SET c 1"]);
    assert!(answer.starts_with("-OOM "), "{answer}");
    let a = changed(&["a"]);
    let b = changed(&["b"]);
    assert!(answer.contains(&a) && answer.contains(&b), "{answer}");
}

#[test]
fn reset_and_disconnection_end_the_tracking() {
    let (mut rig, client, writer) = rig_and_clients("on");
    let other = tracking(&mut rig, "on BCAST PREFIX a");
    rig.run(client, &["GET a", "RESET", "HELLO 3"]);
    assert_eq!(rig.engine.server.tracking.clients(), 1);
    rig.run(writer, &["SET a 1"]);
    assert_eq!(rig.received(client), "");
    rig.run(other, &["QUIT"]);
    rig.end_iteration();
    assert!(!rig.engine.server.tracking.is_on());
    assert!(!rig.engine.server.keyspace.records_removed);
}

#[test]
fn the_table_never_has_more_keys_than_the_limit() {
    let (mut rig, client, writer) = rig_and_clients("on");
    rig.run(writer, &["CONFIG SET tracking-table-max-keys 3"]);
    let told = rig.run(client, &["MGET a b c d", "GET e"]);
    assert_eq!(rig.engine.server.tracking.read_keys().len(), 3);
    assert_eq!(told.matches("invalidate").count(), 2, "{told}");
    rig.run(writer, &["CONFIG SET tracking-table-max-keys 1"]);
    rig.advance_ms(200);
    assert_eq!(rig.engine.server.tracking.read_keys().len(), 1);
    assert_eq!(rig.received(client).matches("invalidate").count(), 2);
    rig.run(writer, &["CONFIG SET tracking-table-max-keys 0"]);
    rig.run(client, &["MGET a b c d e"]);
    assert_eq!(rig.engine.server.tracking.read_keys().len(), 5);
}

#[test]
fn a_stream_that_a_blocked_client_has_read_is_remembered() {
    let (mut rig, client, writer) = rig_and_clients("on");
    assert_eq!(rig.run(client, &["XREAD BLOCK 0 STREAMS s $"]), "");
    rig.run(writer, &["XADD s 1-1 a b"]);
    rig.end_iteration();
    let served = rig.received(client);
    let told = changed(&["s"]);
    assert!(served.starts_with(&told) && served.len() > told.len());
    rig.run(writer, &["XADD s 1-2 a b"]);
    assert_eq!(rig.received(client), told);
}

#[test]
fn a_replica_tells_its_clients_what_the_primary_has_changed() {
    let (mut rig, writer) = rig_with(&[]);
    rig.run(writer, &["SET a 1"]);
    let primary = follow_primary(&mut rig, writer);
    let client = tracking(&mut rig, "on NOLOOP");
    rig.run(client, &["MGET a b"]);
    rig.send(primary, &wire(&[b"SELECT", b"0"]));
    rig.send(primary, &wire(&[b"SET", b"b", b"1"]));
    rig.end_iteration();
    assert_eq!(rig.received(client), changed(&["b"]));
}

#[test]
fn a_snapshot_from_the_primary_replaces_all_keys() {
    let bytes = snapshot(&["SET a 1"]);
    let (mut rig, writer) = rig_with(&[]);
    let client = tracking(&mut rig, "on");
    assert_eq!(rig.run(client, &["GET a"]), "_\r\n");
    let primary = await_snapshot(&mut rig, writer, bytes.len());
    rig.send(primary, &bytes);
    for _ in 0..10 {
        rig.end_iteration();
    }
    assert_eq!(rig.received(client), ALL_CHANGED);
    assert_eq!(rig.run(client, &["GET a"]), "$1\r\n1\r\n");
}

#[test]
fn messages_in_a_script_have_the_protocol_of_the_connection() {
    let mut rig = Rig::new();
    let client = rig.connect();
    rig.run(client, &["HELLO 3", "CONFIG SET notify-keyspace-events E$"]);
    rig.run(client, &["SUBSCRIBE __keyevent@0__:set"]);
    let answer = rig.run(client, &["EVAL \"redis.call('SET', 'a', 1)\" 0"]);
    assert!(
        answer.starts_with("_\r\n>3\r\n$7\r\nmessage\r\n"),
        "{answer}"
    );
}

#[test]
fn a_client_in_broadcast_mode_is_not_told_of_what_it_has_read_before() {
    let (mut rig, _other, writer) = rig_and_clients("on");
    for (options, expected) in [
        ("BCAST", changed(&["k"])),
        ("BCAST PREFIX z", String::new()),
    ] {
        let client = tracking(&mut rig, "on");
        let again = format!("CLIENT TRACKING on {options}");
        rig.run(client, &["GET k", "CLIENT TRACKING off", &again]);
        rig.run(writer, &["INCR k"]);
        assert_eq!(rig.received(client), expected, "{options}");
    }
}

#[test]
fn a_listener_gives_up_its_copies_when_the_reading_connection_ends() {
    let mut rig = Rig::new();
    let listener = rig.connect();
    rig.run(listener, &["HELLO 3"]);
    let id = rig.run(listener, &["CLIENT ID"]);
    for (request, expected) in [("PING", ""), ("GET k", ALL_CHANGED)] {
        let reader = tracking(&mut rig, &format!("on REDIRECT {}", id[1..].trim()));
        rig.run(reader, &[request]);
        rig.closed(reader);
        rig.end_iteration();
        assert_eq!(rig.received(listener), expected, "{request}");
    }
}

#[test]
fn prefixes_count_as_memory_of_their_client() {
    let (mut rig, client, operator) = rig_and_clients("on BCAST PREFIX first");
    rig.run(operator, &["CONFIG SET maxmemory-clients 200kb"]);
    let add = |rig: &mut Rig, numbers: std::ops::Range<u32>| {
        let prefixes: String = numbers.map(|it| format!(" PREFIX p{it:09}")).collect();
        rig.run(client, &[&format!("CLIENT TRACKING on BCAST{prefixes}")]);
        rig.end_iteration();
        rig.is_closed(client)
    };
    assert!(!add(&mut rig, 0..800));
    rig.run(client, &["CLIENT TRACKING off"]);
    assert!(!add(&mut rig, 0..800));
    assert!(add(&mut rig, 800..1600));
}
