//! MULTI, EXEC, DISCARD and WATCH.

use super::Rig;

const FAILED: &str = "+OK\r\n+QUEUED\r\n*-1\r\n";
const DONE: &str = "+OK\r\n+QUEUED\r\n*1\r\n+PONG\r\n";

fn attempt(rig: &mut Rig, peer: usize) -> String {
    rig.run(peer, &["MULTI", "PING", "EXEC"])
}

#[test]
fn exec_fails_if_a_watched_key_has_expired() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    for finder in ["PING", "GET k", "DEL k"] {
        rig.run(one, &["SET k v PX 10", "WATCH k"]);
        rig.millis += 11;
        rig.run(two, &[finder]);
        assert_eq!(attempt(&mut rig, one), FAILED, "{finder}");
    }
    rig.run(one, &["SET k v PX 10", "WATCH k"]);
    rig.advance_ms(500);
    assert_eq!(attempt(&mut rig, one), FAILED, "found by the cycle");
}

#[test]
fn exec_runs_if_the_watched_key_had_expired_before_watch() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    for change in [
        "PING",
        "EXISTS k",
        "DEL k",
        "FLUSHDB",
        "FLUSHALL",
        "SWAPDB 0 1",
    ] {
        rig.run(two, &["SET k v PX 10"]);
        rig.millis += 11;
        rig.run(one, &["WATCH k"]);
        rig.run(two, &[change]);
        assert_eq!(attempt(&mut rig, one), DONE, "{change}");
    }
    rig.run(two, &["SET k v PX 10"]);
    rig.millis += 11;
    rig.run(one, &["WATCH k"]);
    rig.run(two, &["SET k w"]);
    assert_eq!(attempt(&mut rig, one), FAILED);
}

#[test]
fn watch_removes_no_expired_key_while_writes_are_paused() {
    let mut rig = Rig::new();
    let conn = rig.connect();
    rig.run(conn, &["SET k v PX 10", "CLIENT PAUSE 60000 WRITE"]);
    rig.millis += 11;
    assert_eq!(rig.run(conn, &["WATCH k", "DBSIZE"]), "+OK\r\n:1\r\n");
}

#[test]
fn swapdb_with_an_expired_key_does_not_fail_exec() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    for (finder, pause_ms) in [("PING", 0), ("GET k", 0), ("DEL k", 0), ("PING", 500)] {
        rig.run(two, &["SELECT 1", "SET k v PX 10"]);
        rig.millis += 11;
        rig.run(one, &["WATCH k"]);
        let swapped = rig.run(two, &["SWAPDB 0 1", "SELECT 0"]);
        assert_eq!(swapped, "+OK\r\n+OK\r\n");
        rig.run(two, &[finder]);
        rig.advance_ms(pause_ms);
        assert_eq!(attempt(&mut rig, one), DONE, "{finder}, {pause_ms} ms");
    }
    rig.run(two, &["SELECT 1"]);
    rig.run(two, &["SET k v"]);
    rig.run(one, &["WATCH k"]);
    rig.run(two, &["SELECT 5", "SWAPDB 0 1"]);
    assert_eq!(attempt(&mut rig, one), FAILED);
}

#[test]
fn a_change_made_from_another_database_fails_exec() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["SELECT 1"]);
    for change in ["COPY k k DB 1", "MOVE k 1", "FLUSHALL"] {
        rig.run(one, &["DEL k"]);
        if change == "FLUSHALL" {
            rig.run(one, &["SET k v"]);
        }
        rig.run(two, &["SET k v"]);
        rig.run(one, &["WATCH k"]);
        rig.run(two, &[change]);
        assert_eq!(attempt(&mut rig, one), FAILED, "{change}");
    }
}

#[test]
fn unwatch_and_exec_remove_all_watched_keys() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["WATCH k k j", "WATCH k"]);
    let watched = |rig: &Rig| {
        rig.engine
            .server
            .keyspace
            .iter()
            .next()
            .unwrap()
            .watched_keys()
    };
    assert_eq!(watched(&rig), 2);
    for end in [
        "UNWATCH",
        "RESET",
        "MULTI\r\nDISCARD",
        "MULTI\r\nEXEC",
        "MULTI\r\nEXEC x",
    ] {
        rig.run(one, &["WATCH k"]);
        rig.run(two, &["SET k v"]);
        rig.run(one, &[end]);
        assert_eq!(watched(&rig), 0, "{end}");
        assert_eq!(attempt(&mut rig, one), DONE, "{end}");
    }
}

#[test]
fn a_refused_exec_ends_the_transaction() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let answer = rig.run(one, &["MULTI", "SET k v", "EXEC x", "EXEC", "GET k"]);
    let refused = "-EXECABORT Transaction discarded because of: wrong number of arguments for \
        'exec' command\r\n";
    let expected = format!("+OK\r\n+QUEUED\r\n{refused}-ERR EXEC without MULTI\r\n$-1\r\n");
    assert_eq!(answer, expected);
}

#[test]
fn monitor_shows_a_transaction_in_order_and_no_passwords() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    if rig.run(one, &["MONITOR"]) != "+OK\r\n" {
        return;
    }
    rig.run(
        two,
        &[
            "MULTI",
            "SET k v",
            "PING",
            "EXEC",
            "SELECT 3",
            "AUTH u secret",
            "nosuch",
            "GET",
        ],
    );
    let received = rig.received(one);
    let commands: Vec<&str> = received
        .lines()
        .map(|line| line.split_once("] ").unwrap().1)
        .collect();
    let expected = [
        r#""MULTI""#,
        r#""SET" "k" "v""#,
        r#""PING""#,
        r#""EXEC""#,
        r#""SELECT" "3""#,
        r#""AUTH" "(redacted)" "(redacted)""#,
    ];
    assert_eq!(commands, expected);
    assert!(
        received.contains("[3 127.0.0.1:1001] \"SELECT\""),
        "{received}"
    );
    let own = rig.run(one, &["PING", "GET k"]);
    let refused = "\"PING\"\r\n-ERR Replica can't interact with the keyspace\r\n";
    assert!(
        own.starts_with("+PONG\r\n+") && own.ends_with(refused),
        "{own}"
    );
}

#[test]
fn trimming_aborts_watchers_even_if_it_removes_nothing() {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(two, &["RPUSH l a b"]);
    rig.run(one, &["WATCH l"]);
    rig.run(two, &["LTRIM l 0 -1"]);
    assert_eq!(attempt(&mut rig, one), FAILED);
    rig.run(one, &["WATCH l"]);
    rig.run(two, &["LTRIM l 0 0"]);
    assert_eq!(attempt(&mut rig, one), FAILED);
}

#[test]
fn a_client_whose_watch_has_failed_costs_later_writes_nothing() {
    let mut rig = Rig::new();
    let (watcher, writer) = (rig.connect(), rig.connect());
    rig.run(watcher, &["WATCH a b"]);
    rig.run(writer, &["SET a 1"]);
    let info = rig.run(writer, &["INFO clients"]);
    assert!(info.contains("total_watched_keys:0\r\n"), "{info}");

    let attempt = ["WATCH a", "MULTI", "EXEC"];
    assert_eq!(rig.run(watcher, &attempt), "+OK\r\n+OK\r\n*-1\r\n");
    assert_eq!(rig.run(watcher, &attempt), "+OK\r\n+OK\r\n*0\r\n");
}
