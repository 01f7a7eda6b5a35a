//! The records that each command propagates to the AOF and replicas.

use super::Rig;

/// Takes all propagated commands, as one line each.
pub(super) fn recorded(rig: &mut Rig) -> Vec<String> {
    let feed = rig.engine.propagation();
    let text = String::from_utf8(feed.complete_units().to_vec()).unwrap();
    feed.clear();
    let mut words = text.split("\r\n");
    let mut records = Vec::new();
    while let Some(count) = words.next().and_then(|head| head.strip_prefix('*')) {
        let count: usize = count.parse().unwrap();
        let record: Vec<&str> = (0..count)
            .map(|_| (words.next(), words.next().unwrap()).1)
            .collect();
        records.push(record.join(" "));
    }
    records
}

fn recording() -> (Rig, usize) {
    let mut rig = Rig::new();
    rig.engine.set_recording(true);
    let conn = rig.connect();
    (rig, conn)
}

/// Runs each request and compares what it propagates.
#[track_caller]
fn check(cases: &[(&str, &[&str])]) {
    let (mut rig, conn) = recording();
    rig.run(conn, &["SET first 1"]);
    recorded(&mut rig);
    for (request, want) in cases {
        rig.run(conn, &[request]);
        assert_eq!(recorded(&mut rig), *want, "{request}");
    }
}

#[test]
fn commands_without_an_effect_are_not_recorded() {
    check(&[
        ("GET k", &[]),
        ("SET k v", &["SET k v"]),
        ("SET k w NX", &[]),
        ("SETNX k w", &[]),
        ("DEL missing", &[]),
        ("SADD s a b", &["SADD s a b"]),
        ("SADD s a b", &[]),
        ("EXPIRE missing 10", &[]),
        ("GETDEL missing", &[]),
        ("LPOP missing", &[]),
        ("SPOP missing", &[]),
        ("INCR s", &[]),
        ("PUBLISH c m", &[]),
        ("PERSIST k", &[]),
        ("DEL k s", &["DEL k s"]),
    ]);
}

/// A replica would keep the expired string when the primary has dropped it, and refuse a write of another type.
#[test]
fn msetex_with_a_time_in_the_past_is_recorded_as_a_removal() {
    check(&[("MSETEX 1 k v PXAT 1", &["DEL k"])]);
}

/// Older servers do not know the operators that are new in Redis 8.2.
#[test]
fn bitmaps_are_recorded_if_they_have_changed_and_new_operators_by_their_result() {
    check(&[
        ("SETBIT a 1 0", &["SETBIT a 1 0"]),
        ("SETBIT a 1 0", &[]),
        ("SETBIT a 1 1", &["SETBIT a 1 1"]),
        ("BITFIELD a GET u8 0", &[]),
        ("BITFIELD a SET u8 0 64", &[]),
        ("BITFIELD a SET u8 0 97", &["BITFIELD a SET u8 0 97"]),
        (
            "BITFIELD zero OVERFLOW FAIL SET u8 0 300",
            &["BITFIELD zero OVERFLOW FAIL SET u8 0 300"],
        ),
        ("BITFIELD zero OVERFLOW FAIL SET u8 0 300", &[]),
        ("BITOP AND b a a", &["BITOP AND b a a"]),
        ("BITOP DIFF b a zero", &["SET b a"]),
        ("BITOP ONE b missing", &["DEL b"]),
        ("BITOP ONE b missing", &[]),
    ]);
}

/// The records have the same effect on a server that does not know the operator, and do not have the result.
#[test]
fn new_bitmap_operators_with_long_results_are_recorded_as_older_ones() {
    let strings = [
        "SETRANGE a 3000 qwertzu",
        "SETRANGE b 2999 asdfgh",
        "SETRANGE c 3001 yxcvb",
    ];
    for request in [
        "BITOP DIFF d a b c",
        "BITOP DIFF b a b c",
        "BITOP DIFF1 d a b c",
        "BITOP DIFF1 c a b c",
        "BITOP ANDOR d a b missing",
        "BITOP ONE a a c",
    ] {
        let (mut rig, conn) = recording();
        rig.run(conn, &strings);
        recorded(&mut rig);
        rig.run(conn, &[request]);
        let records = recorded(&mut rig);
        let older = ["BITOP AND", "BITOP OR", "BITOP XOR", "MULTI", "EXEC"];
        let is_older = |record: &String| older.iter().any(|older| record.starts_with(older));
        assert!(records.iter().all(is_older), "{request}: {records:?}");
        let (mut copy, other) = recording();
        copy.run(other, &strings);
        for record in &records {
            copy.run(other, &[record]);
        }
        for key in ["GET a", "GET b", "GET c", "GET d"] {
            assert!(
                rig.run(conn, &[key]) == copy.run(other, &[key]),
                "{request}"
            );
        }
    }
}

/// The replicas would still use the source.
#[test]
fn where_expired_keys_are_kept_a_long_result_is_recorded() {
    let (mut rig, conn) = recording();
    let requests = [
        "CONFIG SET import-mode yes",
        "SETRANGE a 3000 qwertzu",
        "SETRANGE b 3000 asdfgh",
        "PEXPIRE b 10",
    ];
    rig.run(conn, &requests);
    rig.advance_ms(20);
    recorded(&mut rig);
    rig.run(conn, &["BITOP DIFF d a b"]);
    let records = recorded(&mut rig);
    assert!(records[0].starts_with("SET d "), "{records:?}");
}

/// Runs each request and compares what it propagates, separated by `|`. A number in braces stands for the time after this
/// many milliseconds.
#[track_caller]
fn check_with_times(cases: &[(&str, &str)]) {
    let (mut rig, conn) = recording();
    for (request, want) in cases {
        let mut want = (*want).to_owned();
        while let (Some(open), Some(close)) = (want.find('{'), want.find('}')) {
            let millis: u64 = want[open + 1..close].parse().unwrap();
            let at = (rig.now().unix_ms() + millis).to_string();
            want.replace_range(open..=close, &at);
        }
        rig.run(conn, &[request]);
        assert_eq!(recorded(&mut rig).join("|"), want, "{request}");
    }
}

#[test]
fn deadlines_of_elements_are_recorded_without_conditions_and_as_absolute_times() {
    let fields = |time: &str, fields: &str| format!("HPEXPIREAT h {time} FIELDS {fields}");
    let members = |rest: &str| optional("s", rest);
    let cases = [
        (
            "HSETEX h FNX EX 10 FIELDS 1 f 1",
            "SELECT 0|HSETEX h PXAT {10000} FIELDS 1 f 1".into(),
        ),
        ("HSETEX h FNX EX 10 FIELDS 1 f 1", String::new()),
        (
            "HSETEX h XX FXX KEEPTTL FIELDS 1 f 1",
            "HSETEX h KEEPTTL FIELDS 1 f 1".into(),
        ),
        (
            "HSETEX h KEEPTTL FIELDS 3 f 0 g 2 f 1",
            "HSETEX h KEEPTTL FIELDS 2 f 1 g 2".into(),
        ),
        ("HSETEX new KEEPTTL FIELDS 1 f 1", "HSET new f 1".into()),
        (
            "HSETEX fields EX 10 FIELDS 1 f 1",
            "MULTI|HSET fields f 1|HPEXPIREAT fields {10000} FIELDS 1 f|EXEC".into(),
        ),
        (
            "HINCRBYFLOAT h f 0.5",
            format!("MULTI|HSET h f 1.5|{}|EXEC", fields("{10000}", "1 f")),
        ),
        ("HSETEX h FIELDS 2 f 1 g 2", "HSET h f 1 g 2".into()),
        ("HEXPIRE h 5 FIELDS 2 f no", fields("{5000}", "1 f")),
        ("HEXPIRE h 5 NX FIELDS 1 f", String::new()),
        ("HGETEX h PX 7 FIELDS 2 f g", fields("{7}", "2 f g")),
        ("HGETEX h FIELDS 1 f", String::new()),
        (
            "HGETEX h PERSIST FIELDS 2 f no",
            "HPERSIST h FIELDS 1 f".into(),
        ),
        ("HPERSIST h FIELDS 2 f g", "HPERSIST h FIELDS 1 g".into()),
        ("HGETDEL h FIELDS 2 f no", "HDEL h f".into()),
        ("HEXPIRE h 0 FIELDS 1 g", "HDEL h g".into()),
        (
            "SADDEX s EX 9 MEMBERS 2 a b",
            format!("SADD s a b|{}", members("SPEXPIREAT {9000} MEMBERS 2 a b")),
        ),
        ("SADDEX s MEMBERS 1 c", "SADD s c".into()),
        ("SADDEX s MEMBERS 1 c", String::new()),
        (
            "SADDEX s MEMBERS 2 b c",
            format!("SADD s b c|{}", members("SPERSIST MEMBERS 1 b")),
        ),
        ("SEXPIRE s 1 GT MEMBERS 1 a", String::new()),
        (
            "SEXPIRE s 1 LT MEMBERS 1 a",
            members("SPEXPIREAT {1000} MEMBERS 1 a"),
        ),
        ("SEXPIRE s 0 MEMBERS 1 a", "SREM s a".into()),
    ];
    check_with_times(&cases.each_ref().map(|(request, want)| (*request, &**want)));
}

#[test]
fn optional_records_follow_the_transaction_unless_their_order_matters() {
    let add = "SADDEX s PXAT 9000000 MEMBERS 1 a";
    let ttl = optional("s", "SPEXPIREAT 9000000 MEMBERS 1 a");
    let inside = |next: &str| format!("MULTI|SADD s a|{ttl}|{next}|EXEC");
    let after = |next: &str| format!("MULTI|SADD s a|{next}|EXEC|{ttl}");
    for (next, want) in [
        ("SET k v", after("SET k v")),
        ("SET k s", after("SET k s")),
        ("MSET k s l s", after("MSET k s l s")),
        (
            "PEXPIREAT s 33177117420000",
            after("PEXPIREAT s 33177117420000"),
        ),
        ("MSET k v s v", inside("MSET k v s v")),
        ("RENAME first s", inside("RENAME first s")),
        (
            "SADDEX s PXAT 9000001 MEMBERS 1 b",
            format!(
                "MULTI|SADD s a|SADD s b|EXEC|MULTI|{ttl}|{}|EXEC",
                optional("s", "SPEXPIREAT 9000001 MEMBERS 1 b")
            ),
        ),
        ("RENAME s t", inside("RENAME s t")),
        ("SREM s a", inside("SREM s a")),
        ("SWAPDB 0 1", inside("SWAPDB 0 1")),
    ] {
        let (mut rig, conn) = recording();
        rig.run(conn, &["SET first 1"]);
        recorded(&mut rig);
        rig.run(conn, &["MULTI", add, next, "EXEC"]);
        assert_eq!(recorded(&mut rig).join("|"), want, "{next}");
    }
}

/// The record of a command that Redis 7.0 does not know: its name and its arguments after the key.
fn optional(key: &str, rest: &str) -> String {
    format!("EVAL redis.pcall(ARGV[1],KEYS[1],unpack(ARGV,2)) 1 {key} {rest}")
}

#[test]
fn expired_elements_are_recorded_as_removed_before_a_change_that_depends_on_them() {
    let (mut rig, conn) = recording();
    let fill = [
        "HSETEX h PXAT 1000005 FIELDS 2 a 1 b 2",
        "HSET h c 3",
        "SADDEX s PXAT 1000005 MEMBERS 1 a",
        "SADD s b",
    ];
    rig.run(conn, &fill);
    recorded(&mut rig);
    rig.advance_ms(6);
    let mut removed = recorded(&mut rig);
    removed.sort();
    assert_eq!(removed, ["HDEL h a b", "SREM s a"]);
    rig.run(
        conn,
        &[
            "HSETEX h PXAT 1000010 FIELDS 2 a 1 b 2",
            "SADDEX s PXAT 1000010 MEMBERS 1 a",
        ],
    );
    recorded(&mut rig);
    rig.millis += 5;
    assert_eq!(
        rig.run(conn, &["HINCRBY h a 7", "SUNIONSTORE t s"]),
        ":7\r\n:1\r\n"
    );
    let records = recorded(&mut rig).join("|");
    let hash = "MULTI|HDEL h a b|HINCRBY h a 7|EXEC";
    let set = "MULTI|SREM s a|SUNIONSTORE t s|EXEC";
    assert_eq!(records, format!("{hash}|{set}"));
}

#[test]
fn pfcount_is_recorded_when_it_stores_the_estimate() {
    check(&[
        ("PFADD k a", &["PFADD k a"]),
        ("PFADD k a", &[]),
        ("PFCOUNT k missing", &[]),
        ("PFCOUNT k", &["PFCOUNT k"]),
        ("PFCOUNT k", &[]),
        ("PFMERGE k", &["PFMERGE k"]),
        (
            r#"EVAL "return redis.call('PFCOUNT', KEYS[1])" 1 k"#,
            &["PFCOUNT k"],
        ),
        ("PFDEBUG TODENSE k", &["PFDEBUG TODENSE k"]),
        ("PFDEBUG TODENSE k", &[]),
    ]);
}

#[test]
fn places_are_recorded_with_their_scores_and_searches_by_their_result() {
    check(&[
        (
            "GEOADD k CH NX 1 2 a 3 4 b",
            &["ZADD k NX 3378080408407459 a 3379626039612548 b"],
        ),
        ("GEOADD k 1 2 a", &[]),
        ("GEOADD k XX 5 6 a", &["ZADD k XX 3382888239524122 a"]),
        ("GEOSEARCH k FROMMEMBER a BYRADIUS 1 km", &[]),
        (
            "GEOSEARCHSTORE d k FROMMEMBER a BYRADIUS 1 km",
            &["MULTI", "DEL d", "ZADD d 3382888239524122 a", "EXEC"],
        ),
        (
            "GEORADIUSBYMEMBER k a 1 km STOREDIST d",
            &["MULTI", "DEL d", "ZADD d 0 a", "EXEC"],
        ),
        ("GEORADIUS k 50 50 1 km STORE d", &["DEL d"]),
        ("GEORADIUS k 50 50 1 km STORE d", &[]),
    ]);
}

#[test]
fn records_have_no_conditions_relative_times_or_random_choices() {
    check_with_times(&[
        ("SET a 1 EX 10", "SELECT 0|SET a 1 PXAT {10000}"),
        ("SETEX a 10 1", "SET a 1 PXAT {10000}"),
        ("PSETEX a 10 1", "SET a 1 PXAT {10}"),
        ("SET a 2 XX GET KEEPTTL", "SET a 2 KEEPTTL"),
        ("SET b 2 NX", "SET b 2"),
        ("GETSET a 3", "SET a 3"),
        ("INCRBYFLOAT a 0.5", "SET a 3.5 KEEPTTL"),
        ("HINCRBYFLOAT h f 0.5", "HSET h f 0.5"),
        ("EXPIRE a 5", "PEXPIREAT a {5000}"),
        ("PEXPIRE a 5 GT", ""),
        ("GETEX a PX 7", "PEXPIREAT a {7}"),
        ("GETEX a PERSIST", "PERSIST a"),
        ("EXPIRE a -1", "DEL a"),
        ("GETDEL b", "DEL b"),
        (
            "MSETEX 2 x 1 y 2 PX 9",
            "MULTI|SET x 1 PXAT {9}|SET y 2 PXAT {9}|EXEC",
        ),
        ("DELIFEQ x 1", "DEL x"),
        ("DELEX y IFNE 1", "DEL y"),
        ("SADD s m", "SADD s m"),
        ("SPOP s", "DEL s"),
        ("RPUSH l a b c d e", "RPUSH l a b c d e"),
        ("LMPOP 2 missing l LEFT COUNT 2", "lpop l 2"),
        ("BRPOP missing l 0", "rpop l"),
        ("BLMOVE l m LEFT RIGHT 0", "LMOVE l m LEFT RIGHT"),
        ("BRPOPLPUSH l m 0", "RPOPLPUSH l m"),
        ("ZADD z 1 a 2 b 3 c", "ZADD z 1 a 2 b 3 c"),
        ("BZPOPMIN z 0", "zpopmin z"),
        ("BZMPOP 0 1 z MAX COUNT 9", "zpopmax z 2"),
    ]);
}

/// They propagate their results, in commands that older servers know.
#[test]
fn newer_commands_are_recorded_as_older_ones() {
    let (mut rig, conn) = recording();
    let at = |rig: &Rig, millis: u64| (rig.now().unix_ms() + millis).to_string();
    rig.run(conn, &["SET first 1"]);
    recorded(&mut rig);
    for (request, want) in [
        ("SET a 1 IFNE 1", "SET a 1"),
        ("SET a 2 IFNE 1", ""),
        ("SET a 2 IFDNE 0000000000000000 KEEPTTL", "SET a 2 KEEPTTL"),
        ("INCREX a", "SET a 3 KEEPTTL"),
        ("INCREX a UBOUND 3", ""),
        ("INCREX a PX 5000 ENX", "SET a 4 PXAT {5000}"),
        ("INCREX a PX 9000 ENX", "SET a 5 KEEPTTL"),
        ("INCREX a BYFLOAT 0.5 PERSIST", "SET a 5.5"),
        ("INCREX a BYFLOAT 0.5 PXAT 1", "DEL a"),
        ("INCREX a NX", "SET a 1 KEEPTTL"),
        ("RPUSH l 1 2 3 4 5 6", "RPUSH l 1 2 3 4 5 6"),
        ("LMOVEM l m LEFT RIGHT", "LMOVE l m LEFT RIGHT"),
        (
            "LMOVEM l m LEFT LEFT COUNT 2 OBO",
            "MULTI|LPOP l 2|LPUSH m 2 3|EXEC",
        ),
        (
            "BLMOVEM l m RIGHT RIGHT 0 COUNT 2 BULK",
            "MULTI|RPOP l 2|RPUSH m 5 6|EXEC",
        ),
        ("LMOVEM l m LEFT LEFT EXACTLY 2 BULK", ""),
        ("LMOVEM m m LEFT LEFT COUNT 2 BULK", ""),
        (
            "LMOVEM m m LEFT LEFT COUNT 2 OBO",
            "MULTI|LPOP m 2|LPUSH m 3 2|EXEC",
        ),
        (
            "LMOVEM m m LEFT LEFT COUNT 9 OBO",
            "MULTI|RPUSH m 6 5 1 3 2|LTRIM m 5 -1|EXEC",
        ),
        ("ZADD z 1.5 x 2 y 3 w", "ZADD z 1.5 x 2 y 3 w"),
        (
            "ZMOVE z t MAX COUNT 2",
            "MULTI|ZREM z w y|ZADD t 3 w 2 y|EXEC",
        ),
        ("BZMOVE z t MIN 0", "MULTI|ZREM z x|ZADD t 1.5 x|EXEC"),
        (
            "ZMOVEMEMBER t z MEMBERS 2 x y",
            "MULTI|ZREM t x y|ZADD z 1.5 x 2 y|EXEC",
        ),
        ("ZMOVE z t BYSCORE 7 8", ""),
        (
            "ZUNIONSTORE t 1 z AGGREGATE COUNT",
            "MULTI|DEL t|ZADD t 1 x 1 y|EXEC",
        ),
        ("ZINTERSTORE t 2 z missing AGGREGATE COUNT", "DEL t"),
        ("MOVE z 1 REPLACE", "MOVE z 1"),
        ("ZADD z 1 x", "ZADD z 1 x"),
        (
            "MOVE z 1 REPLACE",
            "MULTI|SELECT 1|DEL z|SELECT 0|MOVE z 1|EXEC",
        ),
    ] {
        let mut want = want.to_owned();
        if let (Some(open), Some(close)) = (want.find('{'), want.find('}')) {
            let millis = want[open + 1..close].parse().unwrap();
            want.replace_range(open..=close, &at(&rig, millis));
        }
        rig.run(conn, &[request]);
        assert_eq!(recorded(&mut rig).join("|"), want, "{request}");
    }
}

#[test]
fn restore_is_recorded_with_an_absolute_expire_time() {
    let (mut rig, conn) = recording();
    let payload = b"\x00\x03bar\x0a\x00\xe6\xbe\x49\x60\xee\x66\xfd\x17";
    let words: [&[u8]; 5] = [b"RESTORE", b"k", b"500", payload, b"REPLACE"];
    rig.send(conn, &super::wire(&words));
    rig.end_iteration();
    let feed = rig.engine.propagation().complete_units().to_vec();
    let at = (rig.now().unix_ms() + 500).to_string();
    let want: [&[u8]; 6] = [
        b"RESTORE",
        b"k",
        at.as_bytes(),
        payload,
        b"ABSTTL",
        b"REPLACE",
    ];
    let select: [&[u8]; 2] = [b"SELECT", b"0"];
    assert_eq!(feed, [super::wire(&select), super::wire(&want)].concat());
    assert_eq!(rig.run(conn, &["GET k"]), "+OK\r\n$3\r\nbar\r\n");
}

#[test]
fn all_changes_of_one_request_are_recorded_as_one_transaction() {
    let (mut rig, conn) = recording();
    rig.run(
        conn,
        &["MULTI", "SET a 1", "GET a", "SELECT 3", "SET b 2", "EXEC"],
    );
    let want = [
        "MULTI", "SELECT 0", "SET a 1", "SELECT 3", "SET b 2", "EXEC",
    ];
    assert_eq!(recorded(&mut rig), want);
    rig.run(conn, &["MULTI", "SET b 3", "EXEC"]);
    assert_eq!(recorded(&mut rig), ["SET b 3"]);
    rig.run(conn, &["MULTI", "GET b", "EXEC"]);
    assert_eq!(recorded(&mut rig), [""; 0]);
    let words: [&[u8]; 3] = [
        b"EVAL",
        b"redis.call('set','x',1) return redis.call('incr','x')",
        b"0",
    ];
    rig.send(conn, &super::wire(&words));
    rig.end_iteration();
    assert_eq!(recorded(&mut rig), ["MULTI", "set x 1", "incr x", "EXEC"]);
}

#[test]
fn an_expired_key_is_recorded_as_del_before_the_command_that_found_it() {
    let (mut rig, conn) = recording();
    rig.run(
        conn,
        &[
            "SADD s a",
            "SADD t b",
            "PEXPIRE s 10",
            "SET k v PX 10",
            "SET l v PX 10",
        ],
    );
    recorded(&mut rig);
    rig.engine.server.keyspace.active_expire = false;
    rig.advance_ms(11);
    rig.run(conn, &["SUNIONSTORE u s t"]);
    assert_eq!(
        recorded(&mut rig),
        ["MULTI", "DEL s", "SUNIONSTORE u s t", "EXEC"]
    );
    rig.run(conn, &["GET k"]);
    assert_eq!(recorded(&mut rig), ["DEL k"]);
    rig.run(conn, &["SET l w"]);
    assert_eq!(recorded(&mut rig), ["MULTI", "DEL l", "SET l w", "EXEC"]);
    rig.run(conn, &["SET m v PX 10"]);
    recorded(&mut rig);
    rig.engine.server.keyspace.active_expire = true;
    rig.advance_ms(1000);
    assert_eq!(recorded(&mut rig), ["DEL m"]);
}

#[test]
fn a_blocked_command_is_recorded_behind_the_command_that_served_it() {
    let (mut rig, one) = recording();
    let two = rig.connect();
    rig.run(one, &["BLMOVE src dst LEFT RIGHT 0"]);
    assert_eq!(recorded(&mut rig), [""; 0]);
    rig.run(two, &["RPUSH src x"]);
    let want = ["SELECT 0", "RPUSH src x", "LMOVE src dst LEFT RIGHT"];
    assert_eq!(recorded(&mut rig), want);
}

#[test]
fn changes_of_a_slow_script_are_recorded_when_it_ends() {
    let mut rig = Rig::with(super::parts_with(&[(b"busy-reply-threshold", b"1")]));
    rig.engine.set_recording(true);
    let one = rig.connect();
    let script = b"redis.call('set','a',1) for i = 1, 3000000 do end redis.call('set','b',2)";
    let words: [&[u8]; 3] = [b"EVAL", script, b"0"];
    rig.send(one, &super::wire(&words));
    rig.end_iteration();
    assert!(rig.engine.is_busy());
    assert_eq!(recorded(&mut rig), [""; 0]);
    while rig.engine.is_busy() {
        rig.end_iteration();
    }
    let want = ["MULTI", "SELECT 0", "set a 1", "set b 2", "EXEC"];
    assert_eq!(recorded(&mut rig), want);
}

#[test]
fn flushing_an_empty_dataset_is_recorded() {
    let (mut rig, conn) = recording();
    rig.run(conn, &["CONFIG SET save ''", "SET first 1"]);
    recorded(&mut rig);
    for line in ["FLUSHALL", "FLUSHALL ASYNC", "FLUSHDB", "SWAPDB 1 2"] {
        rig.run(conn, &[line]);
        assert_eq!(recorded(&mut rig), [line]);
    }
    let script = b"redis.call('flushall')";
    rig.send(conn, &super::wire(&[b"EVAL", script, b"0"]));
    rig.end_iteration();
    assert_eq!(recorded(&mut rig), ["flushall"]);
    rig.run(conn, &["DEL missing"]);
    assert_eq!(recorded(&mut rig), [""; 0]);
}

#[test]
fn removals_are_recorded_as_unlink_if_memory_is_freed_lazily() {
    for (directive, lines) in [
        ("lazyfree-lazy-expire", ["EXPIRE k -1", "GETEX k PXAT 5"]),
        ("lazyfree-lazy-server-del", ["SPOP s", "SPOP s 9"]),
        ("lazyfree-lazy-user-del", ["GETDEL k", "DELIFEQ k v"]),
    ] {
        for (value, name) in [("yes", "UNLINK"), ("no", "DEL")] {
            let (mut rig, conn) = recording();
            rig.run(conn, &[&format!("CONFIG SET {directive} {value}")]);
            for line in lines {
                rig.run(conn, &["DEL k s", "SET k v", "SADD s m"]);
                recorded(&mut rig);
                rig.run(conn, &[line]);
                let key = if line.starts_with("SPOP") { "s" } else { "k" };
                assert_eq!(recorded(&mut rig), [format!("{name} {key}")], "{line}");
            }
        }
    }
    let (mut rig, conn) = recording();
    rig.run(
        conn,
        &["CONFIG SET lazyfree-lazy-expire yes", "SET k v PX 10"],
    );
    recorded(&mut rig);
    rig.advance_ms(1000);
    assert_eq!(recorded(&mut rig), ["UNLINK k"]);
}

#[test]
fn expired_keys_that_randomkey_or_scan_finds_are_recorded_one_by_one() {
    for (line, is_unit) in [
        ("RANDOMKEY", false),
        ("SCAN 0", false),
        ("MGET a b c", true),
    ] {
        let (mut rig, conn) = recording();
        rig.engine.server.keyspace.active_expire = false;
        rig.run(conn, &["SET a 1 PX 5", "SET b 1 PX 5", "SET c 1 PX 5"]);
        recorded(&mut rig);
        rig.advance_ms(10);
        assert_eq!(recorded(&mut rig), [""; 0]);
        rig.run(conn, &[line]);
        let records = recorded(&mut rig);
        assert_eq!(
            records.contains(&"MULTI".to_owned()),
            is_unit,
            "{records:?}"
        );
    }
}
