//! `maxmemory-policy-db`: each database evicts by its own policy.

use super::evict::{FAR, LIMIT, MemoryHost, OOM, ROWS, rig};
use super::*;
use dovetail_base::DbIndex;
use dovetail_dataset::keyspace::Evicted;

const OK: &str = "+OK\r\n";

/// An engine with a limit, `maxmemory-policy noeviction`, and this value of `maxmemory-policy-db`.
fn rig_with(by_db: &str) -> (Rig, usize, MemoryHost) {
    let (mut rig, conn, scale) = rig("noeviction");
    rig.limit(conn, LIMIT);
    assert_eq!(set_by_db(&mut rig, conn, by_db), OK);
    (rig, conn, scale)
}

fn set_by_db(rig: &mut Rig, conn: usize, value: &str) -> String {
    rig.run(
        conn,
        &[&format!("CONFIG SET maxmemory-policy-db \"{value}\"")],
    )
}

/// Selects `db`, and writes `count` values of `bytes` bytes.
fn fill(rig: &mut Rig, conn: usize, db: u32, count: usize, bytes: usize) {
    rig.run(conn, &[&format!("SELECT {db}")]);
    let value = "v".repeat(bytes);
    rig.run_many(conn, (0..count).map(|n| format!("SET k{n} {value}")), OK);
}

fn sizes<const N: usize>(rig: &Rig) -> [usize; N] {
    let mut dbs = rig.engine.server.keyspace.iter();
    std::array::from_fn(|_| dbs.next().unwrap().len())
}

/// Evicts `most` keys, or all that may be evicted.
pub(super) fn evict(rig: &mut Rig, most: usize) {
    let keyspace = &mut rig.engine.server.keyspace;
    let results = std::iter::repeat_with(|| keyspace.evict(&mut 1000));
    results
        .take_while(|result| *result != Evicted::Nothing)
        .filter(|result| *result != Evicted::OutOfSteps)
        .take(most)
        .for_each(drop);
    rig.end_iteration();
}

#[test]
fn a_write_to_a_protected_database_evicts_the_cache_and_fails_only_when_that_is_empty() {
    let (mut rig, conn, scale) = rig_with("1 allkeys-sieve");
    rig.run(conn, &["SELECT 1"]);
    rig.outgrow_heap(conn);
    fill(&mut rig, conn, 1, 50, 100);
    fill(&mut rig, conn, 0, 50, 100);

    rig.set_excess(&scale, 500);
    assert_eq!(rig.run(conn, &["LPUSH jobs a"]), ":1\r\n");
    let [queue, cache] = sizes(&rig);
    assert!(queue == 51 && (1..50).contains(&cache), "{queue}, {cache}");

    rig.set_excess(&scale, FAR);
    assert_eq!(rig.run(conn, &["LPUSH jobs b"]), OOM);
    assert_eq!(sizes(&rig), [51, 0]);
}

#[test]
fn databases_that_are_not_named_follow_maxmemory_policy() {
    let (mut rig, conn, _scale) = rig_with("0 noeviction 1 volatile-random");
    (0..3).for_each(|db| fill(&mut rig, conn, db, 10, 10));
    rig.run(conn, &["SELECT 1", "EXPIRE k0 100"]);
    evict(&mut rig, usize::MAX);
    assert_eq!(sizes(&rig), [10, 9, 10]);

    rig.run(conn, &["CONFIG SET maxmemory-policy allkeys-sieve"]);
    evict(&mut rig, usize::MAX);
    assert_eq!(sizes(&rig), [10, 9, 0]);

    assert_eq!(set_by_db(&mut rig, conn, ""), OK);
    evict(&mut rig, usize::MAX);
    assert_eq!(sizes(&rig), [0, 0, 0]);
}

#[test]
fn the_policy_whose_databases_hold_the_most_bytes_loses_keys() {
    let (mut rig, conn, _scale) = rig_with("0 allkeys-sieve 1 allkeys-random 2 allkeys-random");
    // The first database has the most keys. The other two have twice its bytes together.
    fill(&mut rig, conn, 0, 200, 90);
    fill(&mut rig, conn, 1, 20, 990);
    fill(&mut rig, conn, 2, 20, 990);

    evict(&mut rig, 16);
    let [small, first, second] = sizes(&rig);
    assert_eq!((small, first + second), (200, 24));

    // From equal shares on, both shrink together.
    evict(&mut rig, 114);
    let [small, first, second] = sizes(&rig);
    assert!(
        (8..=12).contains(&(first + second)),
        "{small}, {first}, {second}"
    );
}

#[test]
fn the_policy_stays_with_the_number_of_the_database() {
    let (mut rig, conn, _scale) = rig_with("1 allkeys-sieve");
    fill(&mut rig, conn, 1, 20, 10);
    rig.run(conn, &["SWAPDB 0 1", "SELECT 0", "MOVE k19 1"]);
    evict(&mut rig, usize::MAX);
    assert_eq!(sizes(&rig), [19, 0]);

    fill(&mut rig, conn, 1, 5, 10);
    rig.run(conn, &["FLUSHALL"]);
    (0..2).for_each(|db| fill(&mut rig, conn, db, 5, 10));
    evict(&mut rig, usize::MAX);
    assert_eq!(sizes(&rig), [5, 0]);

    // A replica that loads a snapshot beside its old data.
    rig.engine.server.keyspace.begin_async_load();
    rig.engine.server.keyspace.finish_async_load();
    (0..2).for_each(|db| fill(&mut rig, conn, db, 7, 10));
    evict(&mut rig, usize::MAX);
    assert_eq!(sizes(&rig), [7, 0]);
}

#[test]
fn swapdb_is_refused_if_it_exposes_keys_to_eviction() {
    let (mut rig, conn, _scale) = rig_with("1 allkeys-sieve 2 volatile-sieve 3 noeviction");
    let refusal = "-ERR SWAPDB would expose protected keys to eviction. Give both databases the same policy in \
                   maxmemory-policy-db first\r\n";
    rig.run(conn, &["SET job 1"]);
    for (request, reply) in [
        ("SWAPDB 0 1", refusal),
        ("SWAPDB 1 0", refusal),
        ("SWAPDB 0 3", OK),
        // The key has no TTL, so a volatile policy protects it too.
        ("SWAPDB 3 2", OK),
        ("SWAPDB 2 1", refusal),
        ("SWAPDB 2 0", OK),
        ("EXPIRE job 100", ":1\r\n"),
        ("SWAPDB 0 2", refusal),
        ("EXISTS job", ":1\r\n"),
    ] {
        assert_eq!(rig.run(conn, &[request]), reply, "{request}");
    }
}

#[test]
fn each_database_records_the_usage_that_its_policy_needs() {
    let (mut rig, conn, _scale) = rig_with("1 allkeys-lfu");
    rig.run(conn, &["CONFIG SET lfu-log-factor 0"]);
    (0..2).for_each(|db| fill(&mut rig, conn, db, 1, 10));
    rig.run(conn, &["GET k0", "GET k0"]);
    rig.advance_ms(5000);

    // A change in another database does not reset the counters.
    assert_eq!(
        set_by_db(&mut rig, conn, "1 allkeys-lfu 2 allkeys-sieve"),
        OK
    );
    assert_eq!(rig.run(conn, &["OBJECT FREQ k0"]), ":7\r\n");
    assert!(
        rig.run(conn, &["OBJECT IDLETIME k0"])
            .starts_with("-ERR An LFU")
    );
    rig.run(conn, &["SELECT 0"]);
    assert_eq!(rig.run(conn, &["OBJECT IDLETIME k0"]), ":5\r\n");
    assert!(
        rig.run(conn, &["OBJECT FREQ k0"])
            .starts_with("-ERR An LFU")
    );

    let keyspace = &rig.engine.server.keyspace;
    let in_snapshot = [DbIndex(0), DbIndex(1)].map(|db| {
        let entry = keyspace.peek_db(db).peek(&keyspace.key(b"k0")).unwrap();
        keyspace.usage_reader().of(db, entry)
    });
    assert_eq!(
        in_snapshot,
        [None, Some(dovetail_dataset::rdb::Usage::Frequency(7))]
    );

    let info = rig.run(conn, &["INFO memory"]);
    let fields = "maxmemory_policy:noeviction\r\nmaxmemory_policy_db1:allkeys-lfu\r\n";
    assert!(info.contains(fields), "{info}");
}

#[test]
fn only_the_cache_counts_as_evictable_memory() {
    let (mut rig, conn, _scale) = rig_with("1 allkeys-random");
    fill(&mut rig, conn, 1, 10, 1000);
    assert!(!rig.engine.server.keyspace.protects_keys());
    fill(&mut rig, conn, 0, 100, 1000);

    let keyspace = &rig.engine.server.keyspace;
    assert!(keyspace.protects_keys() && !keyspace.protects_all_keys());
    assert!((10_000..11_000).contains(&keyspace.evictable_memory()));
    evict(&mut rig, usize::MAX);
    assert!(rig.engine.server.keyspace.protects_all_keys());
}

#[test]
fn most_keys_count_as_protected_before_the_cache_is_empty() {
    let (mut rig, conn, _scale) = rig_with("1 allkeys-random");
    fill(&mut rig, conn, 1, 50, 10);
    fill(&mut rig, conn, 0, 100, 10);
    assert!(!rig.engine.server.keyspace.protects_most_keys());

    evict(&mut rig, 40);
    assert_eq!(sizes(&rig), [100, 10]);
    assert!(rig.engine.server.keyspace.protects_most_keys());
}

#[test]
fn unknown_databases_and_policies_are_refused_at_the_start_and_later() {
    let (mut rig, conn, _scale) = rig_with("1 allkeys-random");
    for (value, reason) in [
        (
            "16 noeviction",
            "there is no database 16, because 'databases' is 16",
        ),
        (
            "0 lfu",
            "unknown policy 'lfu' for database 0: use one of volatile-lfu, ",
        ),
    ] {
        let reply = set_by_db(&mut rig, conn, value);
        assert!(
            reply.starts_with("-ERR") && reply.contains(reason),
            "{reply}"
        );

        let mut options = parts_with(&[(b"maxmemory-policy-db", value.as_bytes())]);
        options.policies = &ROWS;
        let error = Engine::new(options).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("maxmemory-policy-db: {reason}")),
            "{error}"
        );
    }
    let kept = rig.run(conn, &["CONFIG GET maxmemory-policy-db"]);
    assert!(kept.ends_with("\r\n1 allkeys-random\r\n"), "{kept}");
}
