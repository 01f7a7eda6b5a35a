//! Replies that are larger than their clients may get.

use super::evict::MemoryHost;
use super::*;
use crate::stats::Counter;
use dovetail_config::MemoryOrPercent;

const TOO_LARGE: &str =
    "-ERR the result is larger than maxmemory-clients or client-output-buffer-limit allows\r\n";

/// An engine whose clients may use 2 MB together, as `maxmemory-clients auto` may choose it. Its process has allocated
/// `held` bytes, and should have at most 6 MB.
fn rig_holding(held: u64) -> Rig {
    let mut options = EngineOptions::bare(FAMILIES, 1);
    options.config.limits.maxmemory_clients = MemoryOrPercent::Auto(2 << 20);
    let host = MemoryHost::default();
    host.held.set(held);
    options.host = Box::new(host);
    let mut rig = Rig::with(options);
    rig.end_iteration();
    rig
}

/// The same when memory is scarce.
fn rig() -> Rig {
    rig_holding(10 << 20)
}

/// A list `l` of 1 MB, a set `s`, and a string `k` of 10 KB.
fn fill(rig: &mut Rig) -> usize {
    let client = rig.connect();
    let text = "x".repeat(10_000);
    rig.run(client, &[&format!("SET k {text}"), "SADD s a"]);
    for _ in 0..100 {
        rig.run(client, &[&format!("RPUSH l {text}")]);
    }
    client
}

#[test]
fn random_elements_are_refused_before_they_are_drawn_if_there_is_no_room() {
    let mut rig = rig();
    let client = rig.connect();
    rig.run(client, &["SADD s a", "ZADD z 1 a", "HSET h a 1"]);
    for draw in [
        "SRANDMEMBER s -4000000000000000000",
        "ZRANDMEMBER z -350000",
        "HRANDFIELD h -200000 WITHVALUES",
    ] {
        assert_eq!(rig.run(client, &[draw]), TOO_LARGE, "{draw}");
    }
    let few = rig.run(
        client,
        &["SRANDMEMBER s -14000", "SRANDMEMBER nosuch -9999999999"],
    );
    assert_eq!(few.len(), 8 + 7 * 14_000 + 4);
}

#[test]
fn a_reply_without_end_needs_no_memory_and_closes_its_client() {
    let read_often =
        |command: &str, key: &str| format!("{command}{}", format!(" {key}").repeat(2000));
    for request in [
        read_often("MGET", "k"),
        read_often("HMGET h", "f"),
        format!("SORT_RO s BY nosort{}", " GET k*".repeat(500)),
        "SRANDMEMBER long -100000".to_owned(),
    ] {
        let mut rig = rig();
        let other = fill(&mut rig);
        let text = "x".repeat(10_000);
        rig.run(
            other,
            &[
                &format!("HSET h f {text}"),
                &format!("SADD long {text}"),
                &format!("SET ka {text}"),
            ],
        );
        let client = rig.connect();
        let conn = rig.peers[client].id;
        rig.send(client, format!("{request}\r\nSET later 1\r\n").as_bytes());
        let held = rig
            .engine
            .server
            .clients
            .get(conn)
            .map_or(0, |conn| conn.memory());
        assert!(held < 3 << 20, "{held} bytes for {request:.20}");
        rig.end_iteration();
        assert!(rig.received(client).is_empty(), "{request:.20}");
        assert_eq!(rig.peers[client].closed, Some(Close::Now), "{request:.20}");
        assert_eq!(rig.engine.server.stats.counter(Counter::EvictedClients), 1);
        assert_eq!(rig.run(other, &["PING"]), "+PONG\r\n");
    }
}

#[test]
fn many_replies_at_once_are_limited_together() {
    let mut rig = rig();
    let other = fill(&mut rig);
    let client = rig.connect();
    assert_eq!(rig.run(client, &["LRANGE l 0 -1"]).len(), 6 + 100 * 10_010);

    // A short pipeline runs in one turn, and the limit holds for it too.
    let short = rig.connect();
    rig.run(short, &["LRANGE l 0 -1"; 5]);
    assert!(rig.is_closed(short));

    // The replies of a long one pile up only if its client does not read them.
    let pipeline = rig.connect();
    rig.run(pipeline, &["LRANGE l 0 -1"; 9]);
    assert!(!rig.is_closed(pipeline));
    rig.run_unread(pipeline, &["LRANGE l 0 -1"; 40]);
    assert!(rig.is_closed(pipeline));

    // A transaction is carried out all the same.
    let mut requests = vec!["MULTI"];
    requests.extend(["LRANGE l 0 -1"; 40]);
    requests.extend(["SET done 1", "EXEC"]);
    rig.run(client, &requests);
    assert!(rig.is_closed(client));
    assert_eq!(rig.run(other, &["GET done"]), "$1\r\n1\r\n");
}

#[test]
fn a_script_gets_an_error_instead_of_a_reply_without_end() {
    let mut rig = rig();
    let client = fill(&mut rig);
    let mut run = |script: &str| rig.run(client, &[&format!("EVAL \"{script}\" 0")]);
    assert_eq!(
        run("return redis.pcall('srandmember','s',-9999999)"),
        TOO_LARGE
    );
    let reads =
        "local t = {} for i = 1, 500 do t[i] = 'k' end return redis.pcall('mget', unpack(t))";
    assert_eq!(run(reads), TOO_LARGE);
    let repeats =
        "local k = redis.call('get','k') local t = {} for i = 1, 500 do t[i] = k end return t";
    assert_eq!(
        run(repeats),
        "-ERR the reply of the script is too large\r\n"
    );
    assert_eq!(run("return 1"), ":1\r\n");
}

#[test]
fn a_sorted_result_that_repeats_is_not_stored_without_end() {
    let mut rig = rig();
    let client = fill(&mut rig);
    let sort = format!("SORT l BY nosort{} STORE d", " GET #".repeat(10));
    assert_eq!(
        rig.run(client, &[&sort, "EXISTS d"]),
        format!("{TOO_LARGE}:0\r\n")
    );
    assert_eq!(
        rig.run(client, &["SORT s BY nosort GET # GET # STORE d"]),
        ":2\r\n"
    );
}

#[test]
fn clients_may_use_the_memory_that_the_dataset_does_not_need() {
    for (held, is_closed) in [(10 << 20, true), (1 << 20, false)] {
        let mut rig = rig_holding(held);
        fill(&mut rig);
        let client = rig.connect();
        rig.run(client, &["MULTI", "LRANGE l 0 -1", "LRANGE l 0 -1", "EXEC"]);
        assert_eq!(rig.is_closed(client), is_closed, "{held} bytes");
    }
}

#[test]
fn clients_that_do_not_read_are_closed_and_a_shared_value_counts_once() {
    let mut rig = rig();
    let other = fill(&mut rig);
    rig.send(other, &wire(&[b"SET", b"shared", &[b'x'; 1 << 18]]));
    let [deaf, slow] = [rig.connect(), rig.connect()];
    for client in [deaf, slow] {
        rig.peers[client].unread_bytes = Some(0);
    }
    for _ in 0..20 {
        rig.run_unread(slow, &["GET shared"]);
    }
    rig.run_unread(deaf, &["LRANGE l 0 -1"]);
    assert!(!rig.is_closed(deaf) && !rig.is_closed(slow));
    rig.run_unread(deaf, &["LRANGE l 0 -1"]);
    rig.run_unread(deaf, &["LRANGE l 0 -1"]);
    rig.end_iteration();
    assert!(rig.is_closed(deaf) && !rig.is_closed(slow) && !rig.is_closed(other));
    assert_eq!(rig.engine.server.stats.counter(Counter::EvictedClients), 1);
}

#[test]
fn a_client_that_keeps_replaced_values_in_memory_is_closed() {
    let mut rig = rig();
    let [writer, deaf] = [rig.connect(), rig.connect()];
    rig.peers[deaf].unread_bytes = Some(0);

    for _ in 0..3 {
        assert!(!rig.is_closed(deaf));
        rig.send(writer, &wire(&[b"SET", b"k", &vec![b'x'; 750_000]]));
        rig.run_unread(deaf, &["GET k"]);
        rig.end_iteration();
    }
    assert!(rig.is_closed(deaf) && !rig.is_closed(writer));
    assert_eq!(rig.engine.server.stats.counter(Counter::EvictedClients), 1);
}

/// An engine of which clients may use 2 MB, in a process with room for a lone request of about `room` bytes. It has a list `l` of 3 MB.
fn rig_with_room(room: u64) -> Rig {
    const HELD: u64 = 60 << 20;
    /// What a large request leaves free in a container of this size.
    const RESERVE: u64 = 8 << 20;

    let mut options = EngineOptions::bare(FAMILIES, 1);
    options.config.limits.maxmemory_clients = MemoryOrPercent::Auto(2 << 20);
    let host = MemoryHost {
        available: HELD + room + RESERVE,
        ..MemoryHost::default()
    };
    host.held.set(HELD);
    options.host = Box::new(host);

    let mut rig = Rig::with(options);
    let client = rig.connect();
    for _ in 0..300 {
        rig.send(client, &wire(&[b"RPUSH", b"l", &[b'x'; 10_000]]));
        rig.end_iteration();
    }
    rig
}

#[test]
fn a_lone_reply_is_served_if_the_process_has_room_for_it() {
    let mut rig = rig_with_room(2 << 20);
    let client = rig.connect();
    let replies = rig.run(client, &["PING", "LRANGE l 0 -1", "PING"]);
    assert_eq!(replies.len(), 7 + 6 + 300 * 10_010 + 7);

    let mut rig = rig_with_room(0);
    let client = rig.connect();
    rig.run(client, &["LRANGE l 0 -1"]);
    assert!(rig.is_closed(client));
}

#[test]
fn a_lone_request_is_served_if_the_process_has_room_for_it() {
    let value = vec![b'x'; 3 << 20];
    let request = wire(&[b"SET", b"k", &value]);
    let (most, end) = request.split_at(request.len() - 10);

    let mut rig = rig_with_room(2 << 20);
    let client = rig.connect();
    for part in [most, end] {
        rig.send(client, part);
        rig.end_iteration();
    }
    assert_eq!(rig.received(client), "+OK\r\n");
}

#[test]
fn a_request_that_may_double_and_a_queue_of_requests_are_not_lone() {
    let value = vec![b'x'; 3 << 20];
    let mut rig = rig_with_room(20 << 20);
    let [queueing, writer] = [rig.connect(), rig.connect()];
    rig.run(queueing, &["MULTI"]);
    rig.send(queueing, &wire(&[b"SET", b"k", &value]));
    rig.end_iteration();
    rig.end_iteration();
    assert!(rig.is_closed(queueing));

    assert_eq!(rig.run(writer, &["CONFIG SET maxmemory 4mb"]), "+OK\r\n");
    let request = wire(&[b"RPUSH", b"l", &[&value[..], &value].concat()]);
    rig.send(writer, &request[..request.len() - 10]);
    rig.end_iteration();
    rig.end_iteration();
    assert!(rig.is_closed(writer));
}

#[test]
fn replies_that_pile_up_and_those_of_scripts_are_not_lone() {
    let mut rig = rig_with_room(20 << 20);
    let [deaf, other] = [rig.connect(), rig.connect()];
    rig.peers[deaf].unread_bytes = Some(0);
    for _ in 0..10 {
        rig.run_unread(deaf, &["LRANGE l 0 49"]);
    }
    assert!(rig.is_closed(deaf));

    let script = "EVAL \"return redis.pcall('lrange','l',0,-1)\" 0";
    assert_eq!(rig.run(other, &[script]), TOO_LARGE);
}
