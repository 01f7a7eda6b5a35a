//! Single claims about `persistence-backend checkpoint`: what a start reads, what damage costs, and when space is freed.

use super::behaviour::{Rig, value};
use dovetail_base::Micros;
use dovetail_tests::Info;
use dovetail_tests::Value;
use dovetail_tests::setup::{by_depth, cases_by_depth};
use dovetail_tests::sim::BlockFaults;

pub(super) const CHECKPOINTS: &str = "persistence-backend checkpoint\nappendfsync always";
const KEYS: usize = 200;

/// The number of fields of the hash that moves in pages.
fn fields() -> usize {
    by_depth(1_200, 3_000)
}

fn field(number: usize) -> String {
    format!("<field-{number:05}>").repeat(10)
}

/// A server with cold strings and a paged hash, all of which are in a checkpoint.
fn checkpointed() -> Rig {
    let mut rig = Rig::new(CHECKPOINTS);
    rig.fill(0..KEYS);
    for number in 0..fields() {
        rig.ask(&format!("HSET large {number} {}", field(number)));
    }
    rig.ask("CONFIG SET tiered-spill-all yes");
    rig.pass(Micros::from_secs(1));
    rig.ask("CONFIG SET tiered-spill-all no");
    assert!(rig.metric("tiered_pages") > by_depth(20, 50));
    rewrite(&mut rig);
    rig
}

/// Rewrites the AOF, and checks that this succeeds.
pub(super) fn rewrite(rig: &mut Rig) {
    rig.until("aof_rewrite_in_progress", 0);
    assert!(!rig.ask("BGREWRITEAOF FAST").is_error());
    rig.until("aof_rewrite_in_progress", 0);
    let info = Info::new(rig.ask("INFO persistence").text());
    assert_eq!(info.get("aof_last_bgrewrite_status"), Some("ok"));
}

/// The errors that the fields of the hash give. All other fields must be right.
fn errors_of_fields(rig: &mut Rig) -> Vec<String> {
    let error_of = |number| match rig.ask(&format!("HGET large {number}")) {
        reply if reply.is_error() => Some(reply.text()),
        reply => {
            assert_eq!(reply.text(), field(number));
            None
        }
    };
    (0..fields()).filter_map(error_of).collect()
}

fn expect_all(rig: &mut Rig) {
    rig.expect_values(0..KEYS);
    assert_eq!(errors_of_fields(rig), [""; 0]);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_start_after_a_power_failure_reads_only_the_values_that_the_log_changes() {
    let mut rig = checkpointed();
    assert!(rig.metric("aof_base_size") < 20_000, "it has no values");
    rig.ask("APPEND k7 !");
    rig.ask("HSET large new 1");
    let reads = rig.cold.stats().reads;
    let mut rig = rig.after_power_failure(CHECKPOINTS);
    assert_eq!(rig.metric("tiered_total_fetches"), 2);
    assert_eq!(rig.metric("tiered_total_stashes"), 0);
    let reads = rig.cold.stats().reads - reads;
    // The store checks the first block of each file.
    assert!(reads <= rig.cold.files() as u64 + 2, "{reads} reads");
    assert_eq!(rig.ask("GET k7").text(), value(7) + "!");
    assert_eq!(rig.ask("HDEL large new"), Value::Integer(1));
    rig.set(7);
    expect_all(&mut rig);
}

#[test]
fn an_automatic_checkpoint_has_no_values_and_leaves_them_hot() {
    let mut rig = Rig::new(CHECKPOINTS);
    rig.fill(0..KEYS);
    let hot = rig.metric("tiered_hot_entries");
    assert!(hot > 20 && rig.metric("tiered_hot_entries_with_copy") < hot);
    rig.ask(
        "CONFIG SET rdbcompression no auto-aof-rewrite-min-size 1 auto-aof-rewrite-percentage 1",
    );
    rig.pass(Micros::from_secs(3));
    assert!(rig.metric("aof_current_size") < 10_000, "it has no values");
    assert!(rig.metric("tiered_hot_entries") + 2 >= hot);
    rig.ask("APPEND k199 !");
    let mut rig = rig.after_power_failure(CHECKPOINTS);
    assert_eq!(rig.metric("tiered_hot_entries"), 1);
    assert_eq!(rig.ask("GET k199").text(), value(199) + "!");
    rig.expect_values(0..KEYS - 1);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_automatic_checkpoint_pages_out_the_changed_elements_and_no_others() {
    let mut rig = checkpointed();
    rig.ask("CONFIG SET maxmemory 10mb");
    (0..10).for_each(|number| drop(rig.ask(&format!("HGET large {number}"))));
    for number in 100..130 {
        rig.ask(&format!("HSET large {number} changed"));
        rig.ask(&format!("HSET large {number} {}", field(number)));
    }
    let (base, stashes) = (
        rig.metric("aof_base_size"),
        rig.metric("tiered_total_stashes"),
    );
    rig.ask(
        "CONFIG SET rdbcompression no auto-aof-rewrite-min-size 1 auto-aof-rewrite-percentage 1",
    );
    rig.pass(Micros::from_secs(3));
    assert!(rig.metric("tiered_total_stashes") > stashes + 10);
    assert!(rig.metric("aof_current_size") < base + 10_000);
    let fetches = rig.metric("tiered_total_fetches");
    (0..10).for_each(|number| drop(rig.ask(&format!("HGET large {number}"))));
    assert!(
        rig.metric("tiered_total_fetches") < fetches + 8,
        "clean pages stay"
    );
    expect_all(&mut rig.after_power_failure(CHECKPOINTS));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_write_back_is_a_part_of_its_rewrite_and_leaves_large_values_alone() {
    let mut rig = Rig::new(CHECKPOINTS);
    rig.fill(0..KEYS);
    rig.until("aof_rewrite_in_progress", 0);
    rig.ask("CONFIG SET maxmemory 20mb");
    rig.ask(&format!("SET long {}", "x".repeat(2_000_000)));
    rig.fill(KEYS..2 * KEYS);
    let rewrites = rig.metric("aof_rewrites");
    let stashed = rig.metric("tiered_total_stashed_bytes");
    rig.cold.stall(rig.node.now.plus(Micros::from_secs(2)));
    assert!(rig.ask("BGREWRITEAOF FAST").text().ends_with("started"));
    assert_eq!(rig.metric("aof_rewrite_in_progress"), 1);
    assert_eq!(rig.metric("aof_rewrites"), rewrites, "it has not begun");
    assert!(rig.ask("BGSAVE").is_error() && rig.ask("BGREWRITEAOF FAST").is_error());
    rig.until("aof_rewrite_in_progress", 0);
    assert_eq!(rig.metric("aof_rewrites"), rewrites + 1);
    let stashed = rig.metric("tiered_total_stashed_bytes") - stashed;
    assert!((800_000..2_000_000).contains(&stashed), "{stashed}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_start_from_a_checkpoint_keeps_the_order_of_the_table() {
    let mut rig = checkpointed();
    let keys = |rig: &mut Rig| rig.ask("SCAN 0 COUNT 1000 MATCH k?");
    let before = keys(&mut rig);
    let (disks, now) = (rig.node.disks.clone(), rig.node.now);
    rig.node.kill();
    let mut rig = Rig::start_with_seed(disks, CHECKPOINTS, now, 2);
    assert_eq!(keys(&mut rig), before);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn damage_costs_one_value_or_page_and_fails_no_start_and_no_checkpoint() {
    let rig = checkpointed();
    rig.cold.damage(value(KEYS - 1).as_bytes());
    rig.cold.damage(field(1_000).as_bytes());
    let mut rig = rig.after_power_failure(CHECKPOINTS);
    rewrite(&mut rig);
    let mut rig = rig.after_power_failure(CHECKPOINTS);
    let error = rig.ask("GET k199").text();
    assert!(error.starts_with("IOERR the value of the key 'k199'"));
    rig.expect_values(0..KEYS - 1);
    let errors = errors_of_fields(&mut rig);
    assert!((1..100).contains(&errors.len()), "{} errors", errors.len());
    let names_key = |it: &String| it.starts_with("IOERR") && it.contains("'large'");
    assert!(errors.iter().all(names_key), "{errors:?}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_snapshot_that_cannot_read_a_page_names_the_key_unless_user_data_is_hidden() {
    let rig = checkpointed();
    rig.cold.damage(field(1_000).as_bytes());
    let mut rig = rig.after_power_failure(CHECKPOINTS);
    let key = format!("secret{}", "x".repeat(5_000));
    assert_eq!(rig.ask(&format!("RENAME large {key}")), Value::ok());

    for (hides, names_key) in [("no", true), ("yes", false)] {
        rig.ask(&format!("CONFIG SET hide-user-data-from-log {hides}"));
        for command in ["SAVE", "BGSAVE"] {
            rig.until("aof_rewrite_in_progress", 0);
            rig.ask(command);
            rig.until("rdb_bgsave_in_progress", 0);

            let lines = rig.node.process.take_lines();
            let has_line = |part: &str| lines.iter().any(|line| line.1.contains(part));
            assert!(has_line("a cold value cannot be read"), "{lines:?}");
            assert_eq!(has_line("secret"), names_key, "{lines:?}");
            assert_eq!(has_line("'... in database 0"), names_key, "{lines:?}");
        }
    }
}

#[test]
fn the_directory_of_a_large_sorted_set_is_written_in_steps() {
    let lines = format!("{CHECKPOINTS}\nmaxmemory 4mb");
    let mut rig = Rig::new(&lines);
    for first in (0..10_000).step_by(1_000) {
        let members = (first..first + 1_000).map(|number| format!("{number} m{number}"));
        rig.ask(&format!(
            "ZADD board {}",
            members.collect::<Vec<_>>().join(" ")
        ));
    }

    // A change between two steps must reach the AOF, and not the checkpoint.
    for meanwhile in ["PING", "ZINCRBY board 5000 m7", "ZSCORE board m9000"] {
        rig.ask("CONFIG SET tiered-spill-all yes");
        rig.pass(Micros::from_secs(1));
        rig.ask("CONFIG SET tiered-spill-all no rdb-key-save-delay 1000000");
        assert!(rig.metric("tiered_pages") > 100);
        rig.until("aof_rewrite_in_progress", 0);

        // Each step takes a second, and this is the only key.
        assert!(!rig.ask("BGREWRITEAOF FAST").is_error());
        rig.pass(Micros::from_millis(1_500));
        assert_eq!(rig.metric("current_save_keys_processed"), 0);
        assert_eq!(rig.metric("aof_rewrite_in_progress"), 1);
        assert!(!rig.ask(meanwhile).is_error());
        rig.until("aof_rewrite_in_progress", 0);

        let digest = rig.ask("DEBUG DIGEST");
        rig = rig.after_power_failure(&lines);
        assert_eq!(rig.ask("DEBUG DIGEST"), digest, "{meanwhile}");
        assert_eq!(rig.ask("ZRANK board m9999"), Value::Integer(9_999));
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_space_of_removed_values_is_freed_without_a_command() {
    let mut rig = checkpointed();
    let used = rig.cold.used();
    (0..KEYS).for_each(|number| drop(rig.ask(&format!("DEL k{number}"))));
    rig.pass(Micros::from_secs(3));
    assert!(rig.cold.used() < used * 2 / 3, "of {used}");
    let mut rig = rig.after_power_failure(CHECKPOINTS);
    assert_eq!(rig.ask("DBSIZE"), Value::Integer(1));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn deletions_free_a_full_disk() {
    let mut rig = checkpointed();
    rig.cold.set_faults(BlockFaults {
        capacity: Some(rig.cold.used()),
        ..BlockFaults::default()
    });
    let refused = (KEYS..1_000).find(|number| rig.set(*number).is_error());
    let refused = refused.expect("the disk is full");
    (0..KEYS).for_each(|number| drop(rig.ask(&format!("DEL k{number}"))));
    rig.pass(Micros::from_secs(10));
    rig.fill(refused..refused + 50);
    rig.after_power_failure(CHECKPOINTS)
        .expect_values(KEYS..refused + 50);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn after_a_change_to_another_backend_its_files_have_all_values() {
    for (change, next_start) in cases_by_depth(
        1,
        [
            ("persistence-backend hybrid", "appendonly yes"),
            ("persistence-backend aof", "appendonly yes"),
            ("persistence-backend rdb", ""),
            ("persistence-backend auto appendonly no", ""),
        ],
    ) {
        let mut rig = checkpointed();
        assert_eq!(rig.ask(&format!("CONFIG SET {change}")), Value::ok());
        rig.pass(Micros::from_secs(5));
        let mut rig = rig.after_power_failure(next_start);
        assert!(rig.metric("tiered_total_stashes") > 0, "{change}");
        expect_all(&mut rig);
    }
}

#[test]
fn info_shows_a_pending_rewrite_until_the_checkpoint_is_replaced() {
    let mut rig = Rig::new(CHECKPOINTS);
    rig.fill(0..KEYS);
    rig.pass(Micros::from_secs(1));
    rewrite(&mut rig);

    let conn = rig.node.connect();
    let commands = ["CONFIG SET persistence-backend hybrid", "INFO persistence"];
    let info = Info::new(rig.node.ask_all(conn, &commands).remove(1).text());
    let pending = ["aof_rewrite_scheduled", "aof_rewrite_in_progress"];
    assert!(
        pending.iter().any(|name| info.number(name).unwrap() == 1),
        "{info}"
    );

    rig.until("aof_rewrite_scheduled", 0);
    rig.until("aof_rewrite_in_progress", 0);
    let mut rig = rig.after_power_failure("appendonly yes");
    assert!(rig.metric("tiered_total_stashes") > 0);
    rig.expect_values(0..KEYS);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_crash_during_the_change_to_another_backend_loses_nothing() {
    for backend in cases_by_depth(1, ["hybrid", "aof"]) {
        for millis in cases_by_depth(1, [120, 0, 100, 200, 400]) {
            let mut rig = checkpointed();
            rig.ask("CONFIG SET rdb-key-save-delay 1000");
            rig.ask(&format!("CONFIG SET persistence-backend {backend}"));
            rig.pass(Micros::from_millis(millis));
            rig.after_power_failure(CHECKPOINTS).expect_values(0..KEYS);
        }
    }
}
