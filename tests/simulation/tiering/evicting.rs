//! How `maxmemory-policy` and `maxmemory-policy-db` choose the keys to evict and the values to spill.

use super::behaviour::Rig;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::setup::cases_by_depth;

/// The number of counters, and of the values that are written in one round.
const COUNTERS: usize = 10;
const WRITES: usize = 100;

fn ask_all(rig: &mut Rig, commands: impl Iterator<Item = String>) -> Vec<Value> {
    let conn = rig.node.connect();
    let replies = rig.node.ask_all(conn, &commands.collect::<Vec<_>>());
    rig.node.close(conn);
    replies
}

/// Lets counters be incremented all the time, while values that are never read make the server evict 500 keys.
/// Returns how often a counter was evicted.
fn lost_counters(lines: &str) -> usize {
    let mut rig = Rig::new(lines);
    let increments = || (0..5 * COUNTERS).map(|it| format!("INCR n{}", it % COUNTERS));
    let mut lost = 0;
    for round in 0..100 {
        let counts = ask_all(&mut rig, increments());
        lost += counts.iter().filter(|it| it.integer() == Some(1)).count();
        if rig.metric("evicted_keys") >= 500 {
            return lost - COUNTERS;
        }
        let ttls = (0..COUNTERS).map(|it| format!("EXPIRE n{it} 2000000"));
        let sets = (0..WRITES).map(|it| format!("SET k{round}:{it} {:0200} EX 1000000", 0));
        ask_all(&mut rig, ttls.chain(sets));
        rig.node.advance(rig.node.now.plus(Micros::from_millis(50)));
    }
    panic!("too few keys are evicted: {lines}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn each_policy_evicts_unused_cold_keys_before_busy_hot_ones() {
    let policies = [
        "allkeys-lru",
        "allkeys-lrm",
        "allkeys-lfu",
        "allkeys-hyperbolic",
        "allkeys-exact-lru",
        "allkeys-sieve",
        "allkeys-s3fifo",
        "allkeys-wtinylfu",
        "allkeys-arc",
        "volatile-lru",
        "volatile-lfu",
        "volatile-ttl",
    ];
    for policy in cases_by_depth(1, policies) {
        // Either the keys fill the memory, or the values fill the store.
        for limit in ["maxmemory 200kb", "maxmemory 250kb\ntiered-max-disk 100kb"] {
            let lines = format!("maxmemory-policy {policy}\n{limit}");
            assert_eq!(lost_counters(&lines), 0, "{lines}");
        }
    }
}

#[test]
fn lfu_keeps_a_much_used_cold_key_longer_than_newer_keys() {
    let mut rig = Rig::new("maxmemory-policy allkeys-lfu\ntiered-max-disk 500kb\nlfu-log-factor 0");
    rig.fill(0..5);
    ask_all(&mut rig, (0..100).map(|it| format!("TOUCH k{}", it % 5)));
    rig.spill_all();
    rig.pass(Micros::from_secs(2));
    rig.fill(5..400);
    rig.expect_values(0..5);
}

#[test]
fn volatile_ttl_evicts_exactly_the_keys_that_expire_first() {
    let mut rig = Rig::new("maxmemory-policy volatile-ttl\ntiered-max-disk 500kb");
    for number in 0..300 {
        rig.fill(number..number + 1);
        rig.ask(&format!("EXPIRE k{number} {}", 1_000 + number));
    }
    let evicted = usize::try_from(rig.metric("evicted_keys")).expect("few keys");
    assert!(evicted > 100, "{evicted} keys are evicted");
    rig.expect_values(evicted..300);
}

#[test]
fn a_full_disk_costs_no_key_of_a_protected_database() {
    let mut rig = Rig::new("maxmemory-policy-db 1 allkeys-s3fifo\ntiered-max-disk 500kb");
    rig.fill(0..50);
    rig.spill_all();
    rig.ask("SELECT 1");
    rig.fill(0..400);
    let evicted = rig.metric("evicted_keys");
    assert!(evicted > 100, "{evicted} keys are evicted");

    // The protected database takes its room from the cache.
    rig.ask("SELECT 0");
    rig.fill(50..80);
    assert!(rig.metric("evicted_keys") > evicted);
    rig.expect_values(0..80);
}

#[test]
fn the_policy_with_the_most_hot_values_spills_first() {
    let mut rig = Rig::new("maxmemory-policy-db 0 allkeys-sieve 1 allkeys-exact-lru");
    rig.fill(0..10);
    rig.ask("SELECT 1");
    rig.fill(0..200);
    assert!(rig.metric("tiered_entries") > 100);

    // The values of database 0 are the oldest, but they take less than half of the memory.
    rig.ask("SELECT 0");
    rig.expect_values(0..10);
    assert_eq!(rig.metric("tiered_total_fetches"), 0);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_smaller_group_chooses_the_values_to_spill_if_the_largest_has_none() {
    let mut rig = Rig::new("maxmemory-policy-db 0 allkeys-sieve 1 allkeys-exact-lru");
    rig.ask("CONFIG SET maxmemory 600kb");

    // Empty time series with labels must stay in memory. They leave room for about 30 values.
    let label = "x".repeat(2_000);
    let mut series = 0;
    while rig.metric("used_memory") < 400_000 {
        let reply = rig.ask(&format!("TS.CREATE t{series} LABELS name {label}"));
        assert_eq!(reply, Value::ok());
        series += 1;
    }

    // If the server fell back to scanning the table, it would also spill the values that are in use.
    rig.ask("SELECT 1");
    rig.fill(0..5);
    for number in 5..200 {
        rig.expect_values(0..5);
        rig.fill(number..number + 1);
        // Keys that were used at the same time would be equally recent.
        rig.node.advance(rig.node.now.plus(Micros::from_millis(50)));
    }
    assert!(rig.metric("tiered_entries") > 150);
    assert_eq!(rig.metric("tiered_total_fetches"), 0);
}

#[test]
fn expired_keys_make_room_before_a_value_is_spilled() {
    let mut rig = Rig::new("maxmemory 100mb");
    let locks = (0..3000).map(|it| format!("SET lock{it} {:0500} EX 100", 0));
    ask_all(&mut rig, locks);

    rig.node.now = rig.node.now.plus(Micros::from_secs(101));
    rig.ask("CONFIG SET maxmemory 500kb");
    rig.pass(Micros::from_secs(1));

    assert_eq!(rig.metric("expired_keys"), 3000);
    assert_eq!(rig.metric("tiered_total_stashes"), 0);
}
