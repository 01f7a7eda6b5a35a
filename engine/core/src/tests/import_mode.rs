//! `import-mode` and CLIENT IMPORT-SOURCE. The replies are those of Valkey 9.1.

use super::replication::rig_with;
use super::{Rig, evict};

/// An engine that has started in `import-mode`, the source of the import, and another client.
fn importing() -> (Rig, usize, usize) {
    let (mut rig, source) = rig_with(&[(b"import-mode", b"yes")]);
    assert_eq!(rig.run(source, &["CLIENT IMPORT-SOURCE ON"]), "+OK\r\n");
    let other = rig.connect();
    (rig, source, other)
}

#[test]
fn the_source_changes_keys_whose_ttl_has_passed() {
    let (mut rig, source, other) = importing();
    let writes = [
        "SET session data PX 100",
        "SET visits 41 PX 100",
        "HSETEX h PX 100 FIELDS 1 f 1",
        "SET old 1 PXAT 5",
    ];
    rig.run(source, &writes);
    rig.advance_ms(2000);
    assert_eq!(
        rig.run(other, &["DBSIZE", "GET session", "HGET h f"]),
        ":4\r\n$-1\r\n$-1\r\n"
    );

    let late = [
        "EXPIRE session 3600",
        "INCR visits",
        "HINCRBY h f 1",
        "PTTL old",
    ];
    assert_eq!(rig.run(source, &late), ":1\r\n:42\r\n:2\r\n:0\r\n");
    let in_units = [
        "MULTI",
        "INCR visits",
        "EXEC",
        "EVAL \"return redis.call('INCR', 'visits')\" 0",
    ];
    assert_eq!(
        rig.run(source, &in_units),
        "+OK\r\n+QUEUED\r\n*1\r\n:43\r\n:44\r\n"
    );

    rig.run(other, &["CONFIG SET import-mode no"]);
    let after = ["GET session", "GET visits", "CLIENT IMPORT-SOURCE OFF"];
    assert_eq!(rig.run(source, &after), "$4\r\ndata\r\n$-1\r\n+OK\r\n");
}

#[test]
fn a_blocked_client_gets_nothing_from_an_expired_list() {
    let (mut rig, source, other) = importing();
    rig.run(source, &["RPUSH jobs a", "PEXPIRE jobs 100"]);
    rig.advance_ms(200);
    assert_eq!(rig.run(other, &["BLPOP jobs 0"]), "");

    assert_eq!(rig.run(source, &["RPUSH jobs b"]), ":2\r\n");
    assert_eq!(rig.received(other), "");

    rig.run(source, &["PERSIST jobs"]);
    assert_eq!(rig.received(other), "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
}

#[test]
fn reset_ends_the_role_of_the_source() {
    let (mut rig, source, _) = importing();
    rig.run(source, &["SET k v PX 100", "RESET"]);
    rig.advance_ms(200);
    assert!(rig.run(source, &["CLIENT INFO"]).contains(" flags=N "));
    assert_eq!(rig.run(source, &["GET k"]), "$-1\r\n");
}

#[test]
fn an_import_is_refused_at_maxmemory_and_evicts_nothing() {
    let (mut rig, client, memory) = evict::rig("allkeys-random");
    rig.run(client, &["CONFIG SET import-mode yes", "SET kept 1"]);
    rig.limit(client, 10 << 20);
    memory.held.set(100 << 20);

    assert!(rig.run(client, &["SET more 1"]).starts_with("-OOM "));
    rig.advance_ms(1000);
    assert_eq!(rig.run(client, &["DBSIZE"]), ":1\r\n");
}
