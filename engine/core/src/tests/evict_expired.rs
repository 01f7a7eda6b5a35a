//! When memory is full, expired keys make room before a live key is evicted or a write is refused.

use super::Rig;
use super::evict::{FAR, LIMIT, MemoryHost, OOM, rig};

const LOCKS: u64 = 300;

/// An engine with live keys in database 0, and keys in database 3 that have expired since the last iteration.
fn rig_with_expired_keys(policy: &str, setup: &str) -> (Rig, usize, MemoryHost) {
    let (mut rig, conn, host) = rig(policy);
    rig.limit(conn, LIMIT);
    let value = "v".repeat(100);
    rig.run(conn, &["MSET a 1 b 2 c 3", "SELECT 3"]);
    rig.outgrow_heap(conn);
    let locks = (0..LOCKS).map(|n| format!("SET lock{n} {value} PX 5"));
    rig.run_many(conn, locks, "+OK\r\n");
    assert!(!rig.run(conn, &["SELECT 0", setup]).contains('-'));
    rig.millis += 6;
    (rig, conn, host)
}

#[test]
fn a_write_removes_only_as_many_expired_keys_as_it_needs() {
    for policy in ["allkeys-random", "noeviction"] {
        for cycle in ["ordered", "sampled"] {
            let setup = format!("CONFIG SET expiry-cycle {cycle}");
            let (mut rig, conn, host) = rig_with_expired_keys(policy, &setup);
            rig.set_excess(&host, 5000);
            rig.send(conn, b"SET a 4\r\n");

            let stats = &rig.engine.server.keyspace.stats;
            assert_eq!(stats.evicted, 0, "{policy}, {cycle}");
            assert!((1..LOCKS / 3).contains(&stats.expired), "{stats:?}");
            assert_eq!(rig.run(conn, &["EXISTS a b c"]), "+OK\r\n:3\r\n");
        }
    }
}

#[test]
fn a_write_is_refused_only_after_all_expired_keys_and_fields_are_gone() {
    let (mut rig, conn, host) = rig_with_expired_keys("noeviction", "HSETEX h PX 5 FIELDS 1 f v");
    rig.set_excess(&host, FAR);
    rig.send(conn, b"SET a 4\r\n");

    let stats = &rig.engine.server.keyspace.stats;
    assert_eq!((stats.expired_actively, stats.expired_elements), (LOCKS, 1));
    rig.end_iteration();
    assert_eq!(rig.received(conn), OOM);
}

#[test]
fn expired_keys_stay_while_active_expiry_must_not_run() {
    for (setup, active_expire) in [("PING", false), ("CONFIG SET import-mode yes", true)] {
        let (mut rig, conn, host) = rig_with_expired_keys("noeviction", setup);
        rig.engine.server.keyspace.active_expire = active_expire;
        rig.set_excess(&host, FAR);

        assert_eq!(rig.run(conn, &["SET a 4"]), OOM, "{setup}");
        assert_eq!(rig.engine.server.keyspace.stats.expired, 0, "{setup}");
    }
}
