//! Single cases of fields and members with expire times, most of them with many expired elements that are still stored.

use super::*;
use crate::tests::replication::{attach_replica, stream_position};

/// Gives `key` many members or fields that expire at 1,000,010, and one that stays.
fn fill(rig: &mut Rig, client: usize, key: &str, count: u32) {
    let (write, keyword, value) = if key.starts_with('h') {
        ("HSETEX", "FIELDS", " v")
    } else {
        ("SADDEX", "MEMBERS", "")
    };
    let all: String = (0..count).map(|n| format!(" e{n}{value}")).collect();
    let line = format!("{write} {key} PXAT 1000010 {keyword} {count}{all}");
    assert_eq!(rig.run(client, &[&line]), ":1\r\n");
    let line = format!("{write} {key} {keyword} 1 stays{value}");
    assert_eq!(rig.run(client, &[&line]), ":1\r\n");
}

/// The keys of all expire times in the stream from `offset` on, in order. A replica that comes back continues there.
fn keys_with_ttls(rig: &Rig, offset: u64) -> Vec<String> {
    let mut stream = ReplyBuf::default();
    let backlog = rig.engine.server.replication.backlog();
    backlog.read(offset, usize::MAX, &mut stream);
    let stream = String::from_utf8(stream.to_vec()).unwrap();
    let words: Vec<&str> = stream.lines().collect();
    let records = words.iter().enumerate();
    // The key stands in front of the name; see `write::optional`.
    let records = records.filter(|(_, word)| **word == "HPEXPIREAT");
    records.map(|(at, _)| words[at - 2].to_owned()).collect()
}

#[test]
fn a_replica_that_cannot_read_expire_times_gets_each_once_even_after_a_broken_connection() {
    let (mut rig, client) = rig_with(&[]);
    let mut wanted = Vec::new();
    for db in 0..2 {
        rig.run(client, &[&format!("SELECT {db}")]);
        for n in 0..300 {
            let key = format!("h{db}-{n}");
            let line = format!("HSETEX {key} PXAT 2000000 FIELDS 1 f v");
            assert_eq!(rig.run(client, &[&line]), ":1\r\n");
            wanted.push(key);
        }
    }
    let replica = attach_replica(&mut rig, 7001);
    let (_, begin) = stream_position(&rig);
    rig.engine
        .replicator
        .field_ttls()
        .begin_walk(&mut rig.engine.server.keyspace);
    rig.end_iteration();
    rig.end_iteration();
    rig.finish(replica);
    let sent = keys_with_ttls(&rig, begin).len();
    assert!((1..600).contains(&sent), "{sent} were sent");
    assert!(!rig.must_continue(), "it waits for the replica");
    attach_replica(&mut rig, 7001);
    let mut iterations = 0;
    while rig
        .engine
        .replicator
        .field_ttls()
        .has_work(&rig.engine.server)
    {
        rig.end_iteration();
        iterations += 1;
        assert!(iterations < 1000, "it comes to an end");
    }
    rig.end_iteration();
    let mut seen = keys_with_ttls(&rig, begin);
    seen.sort();
    wanted.sort();
    assert_eq!(seen, wanted);
}

#[test]
fn a_hash_that_moves_behind_the_scan_still_gets_its_expire_times() {
    const KEYS: usize = 600;
    for (line, name) in [
        ("RENAME old# new#", "new#"),
        ("COPY old# new#", "new#"),
        ("MOVE old# 0", "old#"),
        ("SWAPDB 0 1", "old#"),
    ] {
        let for_each_key = |line: &str| {
            let mut lines = Vec::from_iter((0..KEYS).map(|n| line.replace('#', &n.to_string())));
            lines.dedup();
            lines
        };
        let (mut rig, client) = rig_with(&[]);
        rig.run(client, &["SELECT 1"]);
        for line in for_each_key("HSETEX old# PXAT 2000000 FIELDS 1 f v") {
            rig.run(client, &[&line]);
        }
        rig.run(client, &["MULTI"]);
        for line in for_each_key(line) {
            rig.run(client, &[&line]);
        }

        attach_replica(&mut rig, 7001);
        let (_, begin) = stream_position(&rig);
        let keyspace = &mut rig.engine.server.keyspace;
        rig.engine.replicator.field_ttls().begin_walk(keyspace);
        rig.end_iteration();
        let sent = keys_with_ttls(&rig, begin).len();
        assert!((1..KEYS).contains(&sent), "{sent} were sent");
        rig.run(client, &["EXEC"]);
        (0..1000).for_each(|_| rig.end_iteration());

        let seen = keys_with_ttls(&rig, begin);
        let missing = for_each_key(name)
            .into_iter()
            .find(|key| !seen.contains(key));
        assert_eq!(missing, None, "{line}");
    }
}

#[test]
fn a_sampled_cycle_removes_all_expired_elements() {
    let (mut rig, client) = rig_with(&[(b"expiry-cycle", b"sampled")]);
    for key in ["h1", "h2", "s1"] {
        fill(&mut rig, client, key, 2000);
    }
    rig.advance_ms(200);
    rig.advance_ms(200);
    assert_eq!(hidden(&rig), 0);
}

#[test]
fn commands_that_set_no_ttl_keep_the_encoding_of_integers() {
    let (mut rig, client) = rig_with(&[]);
    rig.run(client, &["SADD s 1 2 3 4 5"]);
    for (line, reply) in [
        ("SADDEX s MEMBERS 1 5", ":0\r\n"),
        ("SADDEX s KEEPTTL MEMBERS 1 6", ":1\r\n"),
        ("SEXPIRE s 10 XX MEMBERS 2 5 x", "*2\r\n:0\r\n:-2\r\n"),
        ("SEXPIRE s 0 MEMBERS 3 5 5 x", "*3\r\n:2\r\n:-2\r\n:-2\r\n"),
        ("SADDEX s PXAT 1 MEMBERS 1 4", ":1\r\n"),
        (
            "SMEMBERS s",
            "*4\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n$1\r\n6\r\n",
        ),
    ] {
        assert_eq!(rig.run(client, &[line]), reply, "{line}");
        let encoding = rig.run(client, &["OBJECT ENCODING s"]);
        assert_eq!(encoding, "$6\r\nintset\r\n", "{line}");
    }
    rig.run(client, &["SEXPIRE s 10 MEMBERS 1 1"]);
    let encoding = rig.run(client, &["OBJECT ENCODING s"]);
    assert!(!encoding.contains("intset"), "{encoding}");
}

#[test]
fn nothing_has_expired_while_a_log_is_loaded() {
    let (mut rig, client) = rig_with(&[]);
    fill(&mut rig, client, "h", 3);
    let bytes = snapshot_of(&mut rig);
    let (mut other, _) = rig_with(&[]);
    other.millis = 2_000_000;
    other.end_iteration();
    other.engine.server.keyspace.suspend_expiry(true);
    load(&mut other, &bytes);
    assert!(!other.engine.server.keyspace.has_expired_elements());
    other.engine.server.keyspace.suspend_expiry(false);
    assert!(other.engine.server.keyspace.has_expired_elements());
}

#[test]
fn import_mode_keeps_expired_elements_that_no_command_names() {
    let (mut rig, client) = rig_with(&[]);
    rig.run(client, &["CONFIG SET import-mode yes"]);
    fill(&mut rig, client, "h", 3);
    fill(&mut rig, client, "s", 3);
    rig.advance_ms(1000);
    let lines = ["HSET h e1 new", "SUNIONSTORE d s", "HLEN h", "SCARD d"];
    assert_eq!(rig.run(client, &lines), ":1\r\n:1\r\n:2\r\n:1\r\n");
    assert_eq!(hidden(&rig), 2 + 3);
}

#[test]
fn replicas_store_the_same_results_from_sources_with_expired_elements() {
    let mut pair = Pair::new(&[]);
    pair.primary.0.engine.server.keyspace.active_expire = false;
    let (rig, client) = &mut pair.primary;
    for key in ["h1", "s1", "s-gone"] {
        fill(rig, *client, key, 1000);
    }
    rig.run(
        *client,
        &["SREM s-gone stays", "RPUSH l 1 2", "SADD d3 old"],
    );
    rig.millis += 1000;
    let lines = [
        "SORT l BY nosort GET h*->e5 GET h*->stays STORE d1",
        "SUNIONSTORE d2 s1",
        "SUNIONSTORE d3 s-gone",
        "ZUNIONSTORE d4 1 s1",
        "SORT s1 ALPHA STORE d5",
    ];
    let replies = ":4\r\n:1\r\n:0\r\n:1\r\n:1\r\n";
    assert_eq!(rig.run(*client, &lines), replies);
    assert_eq!(hidden(rig), 3000, "no command has removed them all");
    pair.replicate();
    let lines = [
        "LRANGE d1 0 -1",
        "SMEMBERS d2",
        "EXISTS d3",
        "ZRANGE d4 0 -1 WITHSCORES",
        "LRANGE d5 0 -1",
    ];
    let (rig, client) = &mut pair.primary;
    let wanted = rig.run(*client, &lines);
    let one = "*1\r\n$5\r\nstays\r\n";
    assert!(
        wanted.starts_with("*4\r\n$0\r\n\r\n$1\r\nv\r\n"),
        "{wanted}"
    );
    assert!(wanted.contains(&format!("{one}:0\r\n")), "{wanted}");
    let (rig, client) = &mut pair.replica;
    assert_eq!(rig.run(*client, &lines), wanted);
}

#[test]
fn only_elements_that_expire_after_watch_abort_a_transaction() {
    for (later, reply) in [("9000000", "*1\r\n+PONG\r\n"), ("1002000", "*-1\r\n")] {
        let (mut rig, client) = rig_with(&[]);
        rig.engine.server.keyspace.active_expire = false;
        fill(&mut rig, client, "h", 1000);
        rig.run(client, &[&format!("HPEXPIREAT h {later} FIELDS 1 stays")]);
        rig.advance_ms(1000);
        rig.run(client, &["WATCH h", "MULTI", "PING"]);
        rig.engine.server.keyspace.active_expire = true;
        rig.advance_ms(2000);
        while rig.must_continue() {
            rig.end_iteration();
        }
        assert_eq!(hidden(&rig), 0);
        assert_eq!(rig.run(client, &["EXEC"]), reply, "{later}");
    }
}

#[test]
fn keys_are_copied_and_moved_over_expired_ones_of_another_database() {
    let mut pair = Pair::new(&[]);
    pair.primary.0.engine.server.keyspace.active_expire = false;
    let (rig, client) = &mut pair.primary;
    rig.run(*client, &["SELECT 1"]);
    for key in ["h-copy", "s-move"] {
        fill(rig, *client, key, 3);
    }
    rig.run(*client, &["HDEL h-copy stays", "SREM s-move stays"]);
    rig.run(*client, &["SELECT 0", "SET h-copy x", "SET s-move x"]);
    rig.millis += 1000;
    let lines = ["COPY h-copy h-copy DB 1", "MOVE s-move 1"];
    assert_eq!(rig.run(*client, &lines), ":1\r\n:1\r\n");
    pair.replicate();
    let (rig, client) = &mut pair.replica;
    let lines = ["SELECT 1", "GET h-copy", "GET s-move"];
    assert_eq!(rig.run(*client, &lines), "+OK\r\n$1\r\nx\r\n$1\r\nx\r\n");
}
