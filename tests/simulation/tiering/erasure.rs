//! `BGREWRITEAOF` erases deleted values from the cold store: which ones, with how much space, and how it fails.

use super::behaviour::{Rig, value};
use super::small_writes::push_out;
use dovetail_base::Micros;
use dovetail_tests::Info;
use dovetail_tests::Value;
use dovetail_tests::sim::BlockFaults;

const CHECKPOINTS: &str = "persistence-backend checkpoint\nappendfsync always";
const SECRET: &str = "<a-secret-that-must-go>";
const KEYS: usize = 200;

fn is_on_disk(rig: &Rig, text: &str) -> bool {
    rig.cold.contains(text.as_bytes())
}

fn status(rig: &mut Rig) -> String {
    let info = Info::new(rig.ask("INFO persistence").text());
    info.parse("aof_last_erasure_status")
        .expect("the server is tiered")
}

/// Runs an erasure, calls `meanwhile` until INFO says that it has ended, and returns its status.
fn erase_during(rig: &mut Rig, mut meanwhile: impl FnMut(&mut Rig)) -> String {
    rig.until("aof_rewrite_in_progress", 0);
    assert!(rig.ask("BGREWRITEAOF").text().ends_with("started"));
    for _ in 0..5_000 {
        if rig.metric("aof_rewrite_in_progress") == 0 && status(rig) != "waiting" {
            return status(rig);
        }
        meanwhile(rig);
        rig.pass(Micros::from_millis(1));
    }
    panic!("the erasure never ends");
}

fn erase(rig: &mut Rig) -> String {
    erase_during(rig, |_| {})
}

fn rewrite_fast(rig: &mut Rig) {
    rig.until("aof_rewrite_in_progress", 0);
    assert!(!rig.ask("BGREWRITEAOF FAST").is_error());
    rig.until("aof_rewrite_in_progress", 0);
}

/// A server with a deleted secret in each of its files, which are too full for compaction.
fn with_deleted_secrets(lines: &str) -> Rig {
    let mut rig = Rig::new(lines);
    rig.ask("CONFIG SET tiered-spill-all yes");
    for number in 0..KEYS {
        rig.set(number);
        rig.ask(&format!("SET secret{number} {}", SECRET.repeat(8)));
    }
    rig.spill_all();
    for number in 0..KEYS {
        rig.ask(&format!("DEL secret{number}"));
    }
    rewrite_fast(&mut rig);
    assert!(is_on_disk(&rig, SECRET), "a fast rewrite copies nothing");
    rig
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn deleted_values_are_erased_with_each_backend_while_a_client_writes() {
    for lines in [CHECKPOINTS, "appendonly yes\nappendfsync always", ""] {
        let mut rig = with_deleted_secrets(lines);
        let mut numbers = (0..KEYS).cycle();
        let write = |rig: &mut Rig| assert_eq!(rig.set(numbers.next().unwrap()), Value::ok());
        assert_eq!(erase_during(&mut rig, write), "ok", "{lines}");
        assert!(!is_on_disk(&rig, SECRET), "{lines}");

        if !lines.is_empty() {
            rig = rig.after_power_failure(lines);
        }
        rig.expect_values(0..KEYS);
    }
}

#[test]
fn values_that_an_earlier_process_has_left_are_erased() {
    let mut rig = Rig::with_cold_keys(CHECKPOINTS);
    rewrite_fast(&mut rig);
    // This one lies after the end of the file that the checkpoint knows.
    rig.ask(&format!("SET secret {}", SECRET.repeat(8)));
    rig.spill_all();
    rig.ask("DEL secret");
    let (disks, now) = (rig.node.disks.clone(), rig.node.now);
    rig.node.kill();

    let mut rig = Rig::start_with_seed(disks, CHECKPOINTS, now, 2);
    assert!(is_on_disk(&rig, SECRET));
    assert_eq!(erase(&mut rig), "ok");
    assert!(!is_on_disk(&rig, SECRET));
    rig.expect_values(0..10);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn deleted_elements_are_erased_from_the_bases_of_deltas_and_drafts() {
    let filler = |number: usize| format!("{number:0100}");
    for has_deltas in [true, false] {
        let mut rig = Rig::new(&format!("{CHECKPOINTS}\ntiered-policy random"));
        rig.ask(&format!("HSET hash secret {SECRET}"));
        rig.ask(&format!("ZADD zset 5.5 {SECRET}"));
        rig.ask(&format!("RPUSH list {SECRET}"));
        for number in 0..1500 {
            rig.ask(&format!("HSET hash {number} {}", filler(number)));
            rig.ask(&format!("ZADD zset {number} {}", filler(number)));
            rig.ask(&format!("RPUSH list {}", filler(number)));
        }
        push_out(&mut rig);
        rewrite_fast(&mut rig);
        assert_ne!(rig.metric("tiered_pages"), 0);
        assert!(is_on_disk(&rig, SECRET));

        rig.ask("HDEL hash secret");
        rig.ask(&format!("ZREM zset {SECRET}"));
        rig.ask("LPOP list");
        if has_deltas {
            rewrite_fast(&mut rig);
            assert!(rig.node.engine.keyspace().tier().unwrap().stats().deltas >= 2);
        }
        let digest = rig.ask("DEBUG DIGEST");
        assert_eq!(erase(&mut rig), "ok");
        assert!(!is_on_disk(&rig, SECRET), "{has_deltas}");

        let mut rig = rig.after_power_failure(CHECKPOINTS);
        assert_eq!(rig.ask("DEBUG DIGEST"), digest);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn overwritten_bytes_are_erased_from_a_paged_string() {
    let mut rig = Rig::new(&format!("{CHECKPOINTS}\ntiered-page-size 8192"));
    rig.ask(&format!("APPEND text {SECRET}"));
    for number in 0..80 {
        rig.ask(&format!("APPEND text {}", value(number)));
    }
    push_out(&mut rig);
    rewrite_fast(&mut rig);
    rig.ask(&format!("SETRANGE text 0 {}", "x".repeat(SECRET.len())));
    rewrite_fast(&mut rig);
    assert!(rig.node.engine.keyspace().tier().unwrap().stats().deltas > 0);

    let digest = rig.ask("DEBUG DIGEST");
    assert_eq!(erase(&mut rig), "ok");
    assert!(!is_on_disk(&rig, SECRET));
    assert_eq!(rig.ask("DEBUG DIGEST"), digest);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_erasure_makes_do_with_little_room_and_fails_without_any() {
    for (room, expected) in [(100_000, "ok"), (8_000, "err")] {
        let mut rig = with_deleted_secrets(CHECKPOINTS);
        rig.cold.set_faults(BlockFaults {
            capacity: Some(rig.cold.used() + room),
            ..BlockFaults::default()
        });
        let never_refuses = |rig: &mut Rig| {
            let tier = rig.node.engine.keyspace().tier().unwrap();
            assert!(!format!("{:?}", tier.refusal()).contains("Failed"));
        };
        assert_eq!(erase_during(&mut rig, never_refuses), expected);
        let info = Info::new(rig.ask("INFO persistence").text());
        assert_eq!(info.get("aof_last_bgrewrite_status"), Some(expected));
        assert_eq!(is_on_disk(&rig, SECRET), expected == "err");

        rig.cold.set_faults(BlockFaults::default());
        assert_eq!(erase(&mut rig), "ok");
        assert!(!is_on_disk(&rig, SECRET));
        rig.expect_values(0..KEYS);
    }
}

#[test]
fn an_unreadable_value_fails_the_erasure_until_its_key_is_deleted() {
    let mut rig = Rig::with_cold_keys(CHECKPOINTS);
    rig.ask("DEL k0 k2 k4 k6 k8");
    // The order of their hashes decides which values share a file with a deleted one, and so must be copied.
    for number in [1, 3, 5, 7, 9] {
        rig.cold.damage(&value(number).as_bytes()[..64]);
    }
    let wait = |rig: &mut Rig| rig.pass(Micros::from_millis(100));
    assert_eq!(erase_during(&mut rig, wait), "err");

    rig.ask("DEL k1 k3 k5 k7 k9");
    assert_eq!(erase(&mut rig), "ok");
    assert!(!is_on_disk(&rig, &value(4)));
}

#[test]
fn an_erasure_counts_as_a_rewrite_and_says_when_it_was_cancelled() {
    let mut rig = Rig::with_cold_keys("appendonly yes");
    rig.ask("DEL k0");
    rig.stall(true);
    assert!(rig.ask("BGREWRITEAOF").text().ends_with("started"));
    assert!(rig.ask("BGREWRITEAOF FAST").is_error() && rig.ask("BGSAVE").is_error());
    assert_eq!(rig.metric("aof_rewrite_scheduled"), 0);

    rig.ask("CONFIG SET appendonly no");
    rig.stall(false);
    rig.until("aof_rewrite_in_progress", 0);
    assert_eq!(status(&mut rig), "incomplete");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_erasure_is_incomplete_until_the_history_has_expired_or_is_purged() {
    for is_purged in [false, true] {
        let mut rig = with_deleted_secrets(
            "appendonly yes\nhistory-retention 8s 1gb\nenable-protected-configs yes",
        );
        assert_eq!(erase(&mut rig), "incomplete");
        if is_purged {
            rig.ask("CONFIG SET history-retention off");
            rig.pass(Micros::from_secs(1));
            assert_eq!(status(&mut rig), "incomplete");
            super::history::purge(&rig.node.disks.files);
        } else {
            (0..20).for_each(|_| rig.pass(Micros::from_secs(1)));
        }
        assert_eq!(status(&mut rig), "ok");
    }
}
