//! Effects of clients on each other: pauses, kills, messages, blocking, limits.

use super::{Rig, parts_with, wire};
use crate::stats::Counter;
use dovetail_seam::poller::{Close, Event};

#[test]
fn messages_to_the_publisher_follow_its_whole_reply() {
    let mut rig = Rig::new();
    let one = rig.connect();
    rig.run(one, &["HELLO 3", "SUBSCRIBE c"]);
    let message = ">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$2\r\nhi\r\n";
    assert_eq!(
        rig.run(one, &["PUBLISH c hi", "PING"]),
        format!(":1\r\n{message}+PONG\r\n")
    );
    let answer = rig.run(one, &["MULTI", "PUBLISH c hi", "PING", "EXEC"]);
    let expected = format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n+PONG\r\n{message}");
    assert_eq!(answer, expected);
}

#[test]
fn a_notification_keeps_nothing_of_the_one_before() {
    let mut rig = Rig::new();
    let (listener, writer) = (rig.connect(), rig.connect());
    rig.run(
        listener,
        &["PSUBSCRIBE *space*", "SUBSCRIBE __keyevent@12__:set"],
    );
    rig.run(
        writer,
        &["CONFIG SET notify-keyspace-events KE$", "SELECT 12"],
    );

    for length in [3, 5000, 1, 20_000, 2] {
        let key = "k".repeat(length);
        rig.run(writer, &[&format!("SET {key} v")]);

        let channel = format!("__keyspace@12__:{key}");
        let expected = [
            wire(&[b"pmessage", b"*space*", channel.as_bytes(), b"set"]),
            wire(&[b"message", b"__keyevent@12__:set", key.as_bytes()]),
        ];
        assert_eq!(rig.received(listener).as_bytes(), expected.concat());
    }
}

#[test]
fn client_reply_off_does_not_suppress_messages() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["HELLO 3"]);
    let confirmed = ">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n";
    let message = ">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$2\r\nhi\r\n";
    let answer = rig.run(
        one,
        &["CLIENT REPLY OFF", "PING", "SUBSCRIBE c", "PUBLISH c hi"],
    );
    assert_eq!(answer, format!("{confirmed}{message}"));
    rig.run(two, &["PUBLISH c hi"]);
    assert_eq!(rig.received(one), message);
    assert_eq!(rig.run(one, &["CLIENT REPLY ON"]), "+OK\r\n");
    let skipped = rig.run(one, &["CLIENT REPLY SKIP", "PUBLISH c hi", "PING"]);
    assert_eq!(skipped, format!("{message}+PONG\r\n"));
}

#[test]
fn reset_turns_replies_on_and_a_skipped_one_is_still_skipped() {
    let mut rig = Rig::new();
    let one = rig.connect();
    assert_eq!(
        rig.run(one, &["CLIENT REPLY OFF", "RESET", "PING"]),
        "+RESET\r\n+PONG\r\n"
    );
    assert_eq!(
        rig.run(one, &["CLIENT REPLY SKIP", "RESET", "PING"]),
        "+PONG\r\n"
    );
}

#[test]
fn no_error_is_sent_while_replies_are_off() {
    let mut rig = Rig::new();
    let one = rig.connect();
    assert_eq!(rig.run(one, &["CLIENT REPLY OFF", "WAIT 1 10", "*x"]), "");
    rig.advance_ms(10);
    assert_eq!(rig.received(one), "");
    assert!(rig.is_closed(one));
}

#[test]
fn client_pause_all_holds_back_every_command() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(two, &["MULTI"]);
    rig.run(one, &["CLIENT PAUSE 100 ALL"]);
    assert_eq!(rig.run(two, &["PING"]), "");
    assert_eq!(rig.run(one, &["CLIENT UNPAUSE"]), "");
    rig.advance_ms(99);
    assert_eq!(rig.received(two), "");
    rig.advance_ms(1);
    assert_eq!(
        (rig.received(one), rig.received(two)),
        ("+OK\r\n".into(), "+QUEUED\r\n".into())
    );
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn client_pause_write_holds_back_queueing_and_exec_of_writes() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    let three = rig.connect();
    rig.run(two, &["MULTI", "SET k 1"]);
    rig.run(three, &["MULTI"]);
    rig.run(one, &["CLIENT PAUSE 100 WRITE"]);
    assert_eq!(rig.run(two, &["GET k", "EXEC", "PING"]), "+QUEUED\r\n");
    assert_eq!(rig.run(three, &["GET k", "SET k 2", "EXEC"]), "+QUEUED\r\n");
    assert_eq!(rig.engine.server.clients.blocked(), 2);
    let answer = rig.run(one, &["GET k", "CLIENT UNPAUSE", "GET k"]);
    assert_eq!(answer, "$-1\r\n+OK\r\n$-1\r\n");
    assert_eq!(rig.received(two), "*2\r\n+OK\r\n$1\r\n1\r\n+PONG\r\n");
    assert_eq!(rig.received(three), "+QUEUED\r\n*2\r\n$1\r\n1\r\n+OK\r\n");
}

#[test]
fn expired_keys_are_kept_during_a_pause() {
    let mut rig = Rig::new();
    let one = rig.connect();
    rig.run(one, &["SET k v PX 10", "CLIENT PAUSE 1000 WRITE"]);
    rig.advance_ms(500);
    assert_eq!(rig.run(one, &["GET k", "EXISTS k"]), "$-1\r\n:0\r\n");
    assert_eq!(
        (
            rig.engine.server.keyspace.iter().next().unwrap().len(),
            rig.engine.server.keyspace.stats.expired
        ),
        (1, 0)
    );
    rig.advance_ms(500);
    rig.advance_ms(200);
    assert_eq!(
        (
            rig.engine.server.keyspace.iter().next().unwrap().len(),
            rig.engine.server.keyspace.stats.expired
        ),
        (0, 1)
    );
}

#[test]
fn unblocking_a_client_twice_has_one_effect() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["WAIT 1 100", "WAIT 1 0", "PING"]);
    rig.millis += 100;
    let answer = rig.run(two, &["CLIENT UNBLOCK 1 ERROR", "CLIENT UNBLOCK 1"]);
    assert_eq!(answer, ":1\r\n:0\r\n");
    assert_eq!(
        rig.received(one),
        "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"
    );
    assert_eq!(rig.run(two, &["CLIENT UNBLOCK 1"]), ":1\r\n");
    assert_eq!(rig.received(one), ":0\r\n+PONG\r\n");
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn a_killed_client_receives_no_further_messages() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["SUBSCRIBE c", "PSUBSCRIBE *"]);
    let lines = [
        "CLIENT KILL TYPE pubsub",
        "PUBLISH c hi",
        "CLIENT KILL ID 1",
        "CLIENT LIST ID 1",
    ];
    assert_eq!(rig.run(two, &lines), ":1\r\n:0\r\n:0\r\n$0\r\n\r\n");
    assert_eq!(rig.peers[one].closed, Some(Close::Now));
    assert_eq!(rig.engine.server.pubsub.clients(), 0);
}

#[test]
fn clients_named_by_id_are_listed_once_and_must_match_the_other_filters() {
    let mut rig = Rig::new();
    let [one, two, _] = [(); 3].map(|()| rig.connect());
    rig.run(two, &["CLIENT SETNAME two"]);
    let mut listed = |filters: &str| {
        let text = rig.run(one, &[&format!("CLIENT LIST {filters}")]);
        let ids = text.lines().filter_map(|line| line.strip_prefix("id="));
        ids.map(|rest| &rest[..1]).collect::<String>()
    };

    assert_eq!(listed("ID 3 99 1 3"), "13");
    assert_eq!(listed("ID 1 2 NAME two"), "2");
    assert_eq!(listed("ID 1 2 3 NOT-ID 2"), "13");
    assert_eq!(listed("NOT-ID 1"), "23");
}

#[test]
fn a_client_that_kills_itself_gets_its_reply() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let answer = rig.run(one, &["CLIENT KILL ID 1 SKIPME no", "SET k v"]);
    assert_eq!(
        (&answer[..], rig.peers[one].closed),
        (":1\r\n", Some(Close::Graceful))
    );
    let two = rig.connect();
    assert_eq!(rig.run(two, &["GET k"]), "$-1\r\n");
}

#[test]
fn blocked_and_paused_clients_can_be_killed() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    let three = rig.connect();
    rig.run(one, &["WAIT 1 100", "SET k 1"]);
    rig.run(three, &["CLIENT PAUSE 100 WRITE"]);
    rig.run(two, &["SET k 2"]);
    rig.millis += 100;
    assert_eq!(rig.run(three, &["CLIENT KILL TYPE normal"]), ":2\r\n");
    rig.advance_ms(1000);
    assert_eq!(
        (rig.received(one), rig.received(two)),
        (String::new(), String::new())
    );
    assert_eq!(rig.run(three, &["EXISTS k"]), ":0\r\n");
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn nothing_is_sent_to_a_closing_connection() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.keeps_closed_connections = true;
    rig.run(one, &["SUBSCRIBE c"]);
    assert_eq!(rig.run(one, &["QUIT"]), "+OK\r\n");
    rig.run(two, &["PUBLISH c hi"]);
    assert_eq!(rig.received(one), "");
}

#[test]
fn a_disconnected_subscriber_is_not_counted() {
    let mut rig = Rig::new();
    let one = rig.connect();
    rig.run(one, &["SUBSCRIBE a b", "PSUBSCRIBE *", "SSUBSCRIBE s"]);
    assert_eq!(rig.engine.server.pubsub.clients(), 1);
    let conn = rig.peers[one].id;
    rig.event(Event::Closed {
        conn,
        result: Ok(()),
    });
    assert_eq!(rig.engine.server.pubsub.clients(), 0);
}

#[test]
fn a_half_closed_connection_gets_its_replies_and_is_closed() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.send(one, &wire(&[b"SET", b"k", b"v"]));
    rig.send(two, b"GET k\r\nGET unfinished");
    rig.finish(two);
    assert_eq!(rig.received(two), "$1\r\nv\r\n");
    assert_eq!(rig.peers[two].closed, Some(Close::Graceful));
    assert!(!rig.is_closed(one));
    assert_eq!(rig.engine.server.clients.len(), 1);
}

#[test]
fn a_half_closed_connection_does_not_stay_blocked() {
    let mut rig = Rig::new();
    let all: Vec<usize> = (0..4).map(|_| rig.connect()).collect();
    let observer = rig.connect();
    rig.keeps_closed_connections = true;
    for (peer, request) in all
        .iter()
        .zip(["BLPOP l 0", "WAIT 1 0", "SUBSCRIBE c", "MONITOR"])
    {
        rig.run(*peer, &[request]);
        rig.finish(*peer);
        assert!(rig.is_closed(*peer), "{request}");
    }
    assert_eq!(
        rig.run(observer, &["PUBLISH c x", "RPUSH l x", "LLEN l"]),
        ":0\r\n:1\r\n:1\r\n"
    );
    assert_eq!(rig.engine.server.clients.blocked(), 0);
    assert!(all.iter().all(|peer| rig.received(*peer).is_empty()));
    for peer in all {
        let conn = rig.peers[peer].id;
        rig.event(Event::Closed {
            conn,
            result: Ok(()),
        });
    }
    assert_eq!(
        (
            rig.engine.server.clients.len(),
            rig.engine.server.clients.blocked()
        ),
        (1, 0)
    );
}

#[test]
fn output_over_the_hard_limit_closes() {
    let limit: (&[u8], &[u8]) = (
        b"client-output-buffer-limit",
        b"normal 100000 0 0 pubsub 0 50000 2",
    );
    let mut rig = Rig::with(parts_with(&[limit]));
    let one = rig.connect();
    let two = rig.connect();
    let three = rig.connect();
    rig.send(one, &wire(&[b"SET", b"k", &[b'x'; 20_000]]));
    assert_eq!(rig.run(one, &["GET k", "GET k"]).len(), 5 + 2 * 20_010);
    rig.run(
        two,
        &[
            "MULTI",
            "GET k",
            "GET k",
            "GET k",
            "GET k",
            "GET k",
            "SET done 1",
            "EXEC",
        ],
    );
    rig.end_iteration();
    assert_eq!(rig.peers[two].closed, Some(Close::Now));
    assert_eq!(
        rig.run(one, &["GET done"]),
        "$1\r\n1\r\n",
        "the transaction was carried out"
    );
    rig.run(three, &["SUBSCRIBE c"]);
    rig.peers[three].unread_bytes = Some(0);
    for _ in 0..3 {
        rig.send(one, &wire(&[b"PUBLISH", b"c", &[b'x'; 20_000]]));
    }
    rig.advance_ms(1000);
    rig.advance_ms(900);
    assert!(!rig.is_closed(three));
    rig.advance_ms(1200);
    assert!(rig.is_closed(three));
    assert_eq!(
        rig.engine.server.stats.counter(Counter::OutputLimitCloses),
        2
    );
}

#[test]
fn a_blocked_client_is_not_idle() {
    let mut rig = Rig::with(parts_with(&[(b"timeout", b"10")]));
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["WAIT 1 60000"]);
    for _ in 0..300 {
        rig.advance_ms(200);
    }
    assert_eq!(rig.received(one), ":0\r\n");
    assert!(rig.is_closed(two) && !rig.is_closed(one));
    for _ in 0..80 {
        rig.advance_ms(200);
    }
    assert!(rig.is_closed(one));
}

#[test]
fn removing_requirepass_admits_unauthenticated_clients() {
    let mut rig = Rig::with(parts_with(&[(b"requirepass", b"pw")]));
    let one = rig.connect();
    let two = rig.connect();
    assert_eq!(
        rig.run(one, &["GET k"]),
        "-NOAUTH Authentication required.\r\n"
    );
    rig.run(two, &["AUTH pw", "CONFIG SET requirepass \"\""]);
    assert_eq!(rig.run(one, &["GET k"]), "$-1\r\n");
}

#[test]
fn client_no_touch_applies_only_to_that_client() {
    let mut rig = Rig::new();
    let one = rig.connect();
    rig.run(one, &["SELECT 1", "SET k v", "CLIENT NO-TOUCH ON"]);
    rig.advance_ms(5000);
    rig.run(one, &["GET k", "CLIENT NO-TOUCH OFF", "SELECT 0"]);
    assert_eq!(
        rig.run(one, &["SELECT 1", "OBJECT IDLETIME k"]),
        "+OK\r\n:5\r\n"
    );
    let two = rig.connect();
    rig.run(two, &["SELECT 1", "GET k"]);
    assert_eq!(rig.run(two, &["OBJECT IDLETIME k"]), ":0\r\n");
}

#[test]
fn a_command_on_many_expired_keys_announces_each_once() {
    let mut rig = Rig::with(parts_with(&[(b"notify-keyspace-events", b"Ex")]));
    let one = rig.connect();
    let two = rig.connect();
    rig.run(two, &["PSUBSCRIBE *"]);
    let mut all: Vec<String> = vec!["EXISTS".to_owned()];
    for n in 0..20_000 {
        rig.send(one, format!("SET k{n} v PX 5\r\n").as_bytes());
        all.extend([format!("k{n}"), format!("k{n}")]);
    }
    rig.end_iteration();
    rig.millis += 6;
    let argv: Vec<&[u8]> = all.iter().map(String::as_bytes).collect();
    rig.received(one);
    rig.send(one, &wire(&argv));
    rig.end_iteration();
    assert_eq!(rig.received(one), ":0\r\n");
    assert_eq!(rig.received(two).matches("pmessage").count(), 20_000);
    assert_eq!(rig.engine.server.keyspace.stats.expired, 20_000);
}

#[test]
fn a_blocked_command_is_counted_when_it_is_unblocked() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(two, &["CONFIG SET slowlog-log-slower-than 0"]);
    let counted = |rig: &mut Rig| {
        let stats = rig.run(two, &["INFO commandstats"]);
        let line = |name: &str| {
            let start = format!("cmdstat_{name}:");
            let line = stats.lines().find(|line| line.starts_with(&start));
            line.map(|line| line.replace("usec=0,usec_per_call=0.00,", "")[start.len()..].into())
        };
        (line("blpop"), line("wait"))
    };
    let calls = |calls, failed| {
        let line: String = format!(
            "calls={calls},rejected_calls=0,failed_calls={failed},\
             slowlog_count={calls},slowlog_time_ms_sum=0.00,slowlog_time_ms_max=0.00"
        );
        Some(line)
    };
    rig.run(one, &["BLPOP q 0.1"]);
    assert_eq!(counted(&mut rig), (None, None));
    rig.advance_ms(100);
    assert_eq!(rig.received(one), "*-1\r\n");
    assert_eq!(counted(&mut rig), (calls(1, 0), None));
    rig.run(one, &["WAIT 1 100"]);
    assert_eq!(counted(&mut rig), (calls(1, 0), None));
    rig.advance_ms(100);
    assert_eq!(counted(&mut rig), (calls(1, 0), calls(1, 0)));
    rig.run(one, &["BLPOP q 0"]);
    rig.run(two, &["CLIENT UNBLOCK 1 ERROR"]);
    assert_eq!(counted(&mut rig), (calls(2, 1), calls(1, 0)));
    rig.run(one, &["BLPOP q 0"]);
    rig.run(two, &["RPUSH q x"]);
    assert_eq!(counted(&mut rig), (calls(3, 1), calls(1, 0)));
    let logged = rig.run(two, &["SLOWLOG GET 100"]);
    assert_eq!(logged.matches("BLPOP").count(), 3);
    assert_eq!(logged.matches("WAIT").count(), 1);
}

#[test]
fn a_blocked_command_times_out_during_a_pause_and_a_paused_one_starts_after_it() {
    for scope in ["ALL", "WRITE"] {
        let mut rig = Rig::new();
        let one = rig.connect();
        let two = rig.connect();
        let three = rig.connect();
        rig.run(one, &["BLPOP q 0.05", "PING"]);
        rig.run(three, &[&format!("CLIENT PAUSE 100 {scope}")]);
        rig.run(two, &["BLPOP q 0.05"]);
        rig.advance_ms(50);
        let ping = if scope == "ALL" { "" } else { "+PONG\r\n" };
        assert_eq!(rig.received(one), format!("*-1\r\n{ping}"));
        rig.advance_ms(50);
        assert_eq!(rig.received(two), "");
        rig.advance_ms(49);
        assert_eq!(rig.received(two), "");
        rig.advance_ms(1);
        assert_eq!(rig.received(two), "*-1\r\n");
        assert_eq!(rig.engine.server.clients.blocked(), 0);
    }
}

#[test]
fn a_push_in_a_transaction_serves_blpop_even_if_it_also_pauses() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["BLPOP q 0"]);
    rig.run(two, &["MULTI", "CLIENT PAUSE 100 ALL", "RPUSH q x", "EXEC"]);
    assert_eq!(rig.received(one), "*2\r\n$1\r\nq\r\n$1\r\nx\r\n");
}

#[test]
fn a_suspended_script_does_not_count_itself_as_blocked_client() {
    let mut rig = Rig::with(parts_with(&[(b"busy-reply-threshold", b"1")]));
    let one = rig.connect();
    let two = rig.connect();
    rig.run(two, &["BLPOP q 0"]);
    let script = b"for i = 1, 3000000 do end return redis.call('INFO', 'clients')";
    let chunks: [&[&[u8]]; 4] = [
        &[b"MULTI"],
        &[b"EVAL", script, b"0"],
        &[b"GET", b"k"],
        &[b"EXEC"],
    ];
    for words in chunks {
        rig.send(one, &wire(words));
    }
    rig.end_iteration();
    assert!(rig.engine.is_busy() && !rig.engine.server.effects.any());
    while rig.engine.is_busy() {
        rig.end_iteration();
    }
    let answer = rig.received(one);
    assert!(answer.contains("\r\nblocked_clients:1\r\n"), "{answer}");
    assert!(answer.ends_with("$-1\r\n"), "{answer}");
}

#[test]
fn slow_scripts_in_a_transaction_leave_no_client_blocked() {
    let mut rig = Rig::with(parts_with(&[(b"busy-reply-threshold", b"1")]));
    let one = rig.connect();
    let script = b"for i = 1, 3000000 do end return 1";
    let chunks: [&[&[u8]]; 8] = [
        &[b"MULTI"],
        &[b"EVAL", script, b"0"],
        &[b"EVAL", script, b"0"],
        &[b"CLIENT", b"UNBLOCK", b"1", b"ERROR"],
        &[b"INFO", b"clients"],
        &[b"EVAL", script, b"0"],
        &[b"EXEC"],
        &[b"BLPOP", b"q", b"0"],
    ];
    for words in chunks {
        rig.send(one, &wire(words));
    }
    rig.end_iteration();
    assert!(rig.engine.is_busy());
    while rig.engine.is_busy() {
        rig.end_iteration();
    }
    let answer = rig.received(one);
    assert!(answer.contains(":1\r\n:1\r\n:0\r\n$"), "{answer}");
    assert!(answer.contains("\r\nblocked_clients:0\r\n"), "{answer}");
    assert!(answer.ends_with("\r\n:1\r\n"), "{answer}");
    assert_eq!(rig.engine.server.clients.blocked(), 1);
}

#[test]
fn monitor_shows_scripts_that_are_refused() {
    let mut rig = Rig::new();
    let monitor = rig.connect();
    let client = rig.connect();
    rig.run(monitor, &["MONITOR"]);
    let refused = ["EVALSHA 0123 0", "FCALL missing 0", "EVAL return( 0"];
    for command in refused {
        assert!(rig.run(client, &[command]).starts_with('-'), "{command}");
        let seen = rig.received(monitor);
        let name = command.split(' ').next().unwrap();
        assert!(seen.contains(&format!("\"{name}\"")), "{command}: {seen}");
    }
    rig.run(client, &["MULTI", "EVALSHA 4567 0", "EXEC"]);
    assert!(rig.received(monitor).contains("\"EVALSHA\" \"4567\""));
}

#[test]
fn info_counts_keys_with_expiring_elements_and_keys_that_groups_wait_for() {
    let mut rig = Rig::new();
    let [client, one, two, three] = [(); 4].map(|()| rig.connect());
    let has = |rig: &mut Rig, line: &str| {
        let info = rig.run(client, &["INFO clients keyspace"]);
        assert!(info.contains(&format!("{line}\r\n")), "no {line} in {info}");
    };
    rig.run(
        client,
        &[
            "HSET h a 1 b 2",
            "HEXPIRE h 100 FIELDS 2 a b",
            "COPY h copy",
            "COPY h third",
        ],
    );
    has(&mut rig, "subexpiry=3");
    rig.run(client, &["HPERSIST h FIELDS 2 a b", "SET copy text"]);
    has(&mut rig, "subexpiry=1");
    rig.run(client, &["DEL third", "XGROUP CREATE s g $ MKSTREAM"]);
    has(&mut rig, "subexpiry=0");
    rig.run(one, &["XREADGROUP GROUP g a BLOCK 0 STREAMS s >"]);
    rig.run(two, &["XREADGROUP GROUP g b BLOCK 0 STREAMS s >"]);
    rig.run(three, &["BLPOP list 0"]);
    has(&mut rig, "total_blocking_keys_on_nokey:1");
    rig.run(client, &["XADD s * a 1"]);
    has(&mut rig, "total_blocking_keys_on_nokey:1");
    rig.run(client, &["DEL s"]);
    has(&mut rig, "total_blocking_keys_on_nokey:0");
}
