//! What the server holds for a client is charged to that client, and limited as it is written.

use super::evict::{LIMIT, MemoryHost};
use super::*;
use crate::stats::Counter;
use dovetail_config::MemoryOrPercent;

const MB: u64 = 1 << 20;

/// An engine with one directive set, and a client.
fn rig_with(directive: &str, value: &str) -> (Rig, usize) {
    let mut rig = Rig::with(parts_with(&[(directive.as_bytes(), value.as_bytes())]));
    let client = rig.connect();
    rig.end_iteration();
    (rig, client)
}

/// A client that reads the replies to `requests`, and nothing after them.
fn stalled_after(rig: &mut Rig, requests: &[&str]) -> usize {
    let client = rig.connect();
    rig.run(client, requests);
    rig.peers[client].unread_bytes = Some(0);
    client
}

/// One request whose reply has a copy of `k` for each of `count` arguments.
fn read_copies(count: usize) -> String {
    format!("MGET{}", " k".repeat(count))
}

fn evicted_clients(rig: &Rig) -> u64 {
    rig.engine.server.stats.counter(Counter::EvictedClients)
}

#[test]
fn slow_readers_share_an_edited_string_which_counts_once_with_its_capacity() {
    let (mut rig, writer) = rig_with("maxmemory-clients", "0");
    // The string gets room for twice its length.
    rig.run(writer, &["SET log x", "SETRANGE log 499999 x"]);

    let before = rig.transient();
    for read in ["GET log", "MGET log log", "GETRANGE log 0 -1"] {
        let reader = stalled_after(&mut rig, &[]);
        rig.run(reader, &[read]);
        let held = rig.transient() - before;
        assert!((1_000_000..1_050_000).contains(&held), "{read}: {held}");
    }
}

#[test]
fn the_state_of_a_client_does_not_count_as_data() {
    let name = "n".repeat(50_000);
    for (first, command) in [
        ("MULTI", "GET"),
        ("MULTI", "SET k"),
        ("PING", "SUBSCRIBE"),
        ("PING", "WATCH"),
    ] {
        let (mut rig, client) = rig_with("maxmemory-clients", "0");
        rig.run(client, &[first, &format!("ECHO {name}")]);

        let before = rig.transient();
        for number in 0..10 {
            rig.run(client, &[&format!("{command} {name}{number}")]);
        }
        assert!(rig.transient() - before > 450_000, "{command}");
    }
}

#[test]
fn only_a_cache_allows_for_the_rounding_of_the_allocator() {
    // jemalloc takes 57,344 bytes for each of these requests.
    let get = format!("GET {}", "n".repeat(50_000));
    for (policy, allows) in [("allkeys-random", true), ("noeviction", false)] {
        let (mut rig, client, _) = evict::rig(policy);
        rig.limit(client, LIMIT);
        rig.run(client, &["MULTI"]);

        let before = rig.transient();
        rig.run(client, &[get.as_str(); 10]);
        assert_eq!(rig.transient() - before > 573_440, allows, "{policy}");
    }
}

#[test]
fn messages_are_limited_while_a_script_sends_them() {
    const OUTPUT_LIMIT: (&str, &str) = (
        "client-output-buffer-limit",
        "normal 1mb 0 0 pubsub 1mb 0 0",
    );
    const SCRIPT: &[u8] = b"for i = 1, 200 do redis.call('PUBLISH', 'events', ARGV[1]) end";

    for (directive, value) in [OUTPUT_LIMIT, ("maxmemory-clients", "1mb")] {
        for (greeting, bytes) in [
            ("SUBSCRIBE events", 10_000),
            ("SUBSCRIBE events", 20_000),
            ("MONITOR", 10_000),
        ] {
            let (mut rig, publisher) = rig_with(directive, value);
            let receiver = stalled_after(&mut rig, &[greeting]);
            rig.send(
                publisher,
                &wire(&[b"EVAL", SCRIPT, b"0", &vec![b'e'; bytes]]),
            );

            // The iteration has not ended.
            assert!(rig.engine.server.clients.is_closing(rig.peers[receiver].id));
            assert!(rig.transient() < MB, "{greeting} under {directive}");
            rig.end_iteration();
            assert_eq!(rig.received(publisher), "$-1\r\n");
        }
    }
}

#[test]
fn a_script_that_floods_its_own_client_runs_to_its_end() {
    let (mut rig, other) = rig_with("client-output-buffer-limit", "pubsub 1mb 0 0");
    let client = stalled_after(&mut rig, &["HELLO 3", "SUBSCRIBE events"]);
    let script = "for i = 1, 200 do redis.call('PUBLISH', 'events', string.rep('e', 20000)) end \
                  redis.call('INCR', 'done')";
    rig.send(
        client,
        format!("MULTI\r\nEVAL \"{script}\" 0\r\nINCR done\r\nEXEC\r\n").as_bytes(),
    );

    assert!(rig.transient() < 2 * MB);
    assert_eq!(rig.run(other, &["GET done"]), "$1\r\n2\r\n");
    assert!(rig.is_closed(client));
}

#[test]
fn a_stalled_client_is_closed_to_make_room_for_a_smaller_one() {
    let (mut rig, healthy) = rig_with("maxmemory-clients", "5mb");
    rig.run(healthy, &["SETRANGE k 9999 x"]);
    let stalled = stalled_after(&mut rig, &[]);
    rig.run(stalled, &[&read_copies(450)]);
    assert_eq!(rig.peers[stalled].unread_bytes, Some(6 + 450 * 10_010));

    assert_eq!(
        rig.run(healthy, &[&read_copies(150)]).len(),
        6 + 150 * 10_010
    );
    assert!(rig.is_closed(stalled));
    assert_eq!(evicted_clients(&rig), 1);
}

#[test]
fn one_message_for_many_healthy_subscribers_counts_once() {
    let (mut rig, publisher) = rig_with("maxmemory-clients", "1mb");
    for _ in 0..40 {
        let subscriber = rig.connect();
        rig.run(subscriber, &["SUBSCRIBE news"]);
    }

    let publish = format!("PUBLISH news {}", "x".repeat(50_000));
    assert_eq!(rig.run(publisher, &[&publish]), ":40\r\n");
    assert_eq!(evicted_clients(&rig), 0);
}

#[test]
fn a_transaction_must_fit_into_what_is_free_or_evictable() {
    let (mut rig, client, host) = evict::rig("volatile-random");
    rig.limit(client, LIMIT);
    host.held.set(LIMIT - 100_000);
    let set = format!("SET k {}", "v".repeat(50_000));

    // This host does not count the queue by itself.
    let mut replies = rig.run(client, &["MULTI"]);
    for _ in 0..10 {
        replies += &rig.run(client, &[&set]);
        host.held.set(LIMIT - 100_000 + rig.transient());
    }
    assert!(replies.starts_with("+OK\r\n+QUEUED\r\n"), "{replies}");
    assert!(rig.run(client, &["EXEC"]).starts_with("-EXECABORT"));
}

#[test]
fn a_client_with_no_evict_gets_a_reply_above_the_limit() {
    let (mut rig, client) = rig_with("maxmemory-clients", "1mb");
    rig.run(client, &["SETRANGE k 9999 x", "CLIENT NO-EVICT on"]);
    assert_eq!(
        rig.run(client, &[&read_copies(200)]).len(),
        6 + 200 * 10_010
    );
}

#[test]
fn the_replies_of_woken_clients_are_limited_together() {
    let (mut rig, writer) = rig_with("maxmemory-clients", "1mb");
    for _ in 0..20 {
        stalled_after(&mut rig, &["XREAD BLOCK 0 STREAMS s $"]);
    }
    rig.send(
        writer,
        &wire(&[b"XADD", b"s", b"1-1", b"f", &vec![b'v'; 200_000]]),
    );

    assert!((1..20).contains(&evicted_clients(&rig)));
    assert!((MB / 2..2 * MB).contains(&rig.transient()));
    rig.end_iteration();
    assert_eq!(rig.received(writer), "$3\r\n1-1\r\n");
}

#[test]
fn a_transaction_keeps_old_copies_only_while_the_machine_has_room() {
    for (used, is_closed) in [(MB, false), (10 * MB, true)] {
        let mut options = EngineOptions::bare(FAMILIES, 1);
        options.config.limits.maxmemory_clients = MemoryOrPercent::Auto(2 * MB);
        let host = MemoryHost::default();
        host.held.set(used);
        options.host = Box::new(host);
        let mut rig = Rig::with(options);
        let [client, other] = [rig.connect(), rig.connect()];

        rig.run(client, &["SETRANGE k 199999 x", "MULTI"]);
        rig.run(client, &["APPEND k x", "GET k"].repeat(20));
        rig.run(client, &["EXEC"]);
        assert_eq!(rig.is_closed(client), is_closed);
        assert_eq!(rig.run(other, &["STRLEN k"]), ":200020\r\n");
    }
}

#[test]
fn buffers_do_not_raise_the_alert_for_full_memory() {
    let (mut rig, client, host) = evict::rig("noeviction");
    rig.limit(client, LIMIT);
    rig.run(client, &["SETRANGE k 9999999 x"]);
    let reader = stalled_after(&mut rig, &[]);
    rig.run(reader, &["GETDEL k"]);

    for (used, is_full) in [(LIMIT, false), (LIMIT + 9_000_000, true)] {
        host.held.set(used);
        rig.advance_ms(2000);
        let is_raised = host
            .lines
            .borrow()
            .iter()
            .any(|line| line.contains("% of maxmemory"));
        assert_eq!(is_raised, is_full);
    }
}
