//! Single cases of fields and members with expire times, most of them with many expired elements that are still stored.

use super::*;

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
fn a_field_that_has_just_expired_aborts_a_transaction() {
    let (mut rig, client) = rig_with(&[]);
    fill(&mut rig, client, "h", 1);
    rig.run(client, &["WATCH h", "MULTI", "PING"]);
    rig.advance_ms(11);
    assert_eq!(rig.run(client, &["EXEC"]), "*-1\r\n");
}

#[test]
fn an_expired_field_that_is_still_stored_cannot_be_renewed() {
    let (mut rig, client) = rig_with(&[]);
    rig.engine.server.keyspace.active_expire = false;
    fill(&mut rig, client, "h", 1);
    rig.advance_ms(1000);
    assert_eq!(hidden(&rig), 1);
    let reply = rig.run(client, &["HEXPIRE h 100 FIELDS 1 e0", "HEXISTS h e0"]);
    assert_eq!(reply, "*1\r\n:-2\r\n:0\r\n");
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
