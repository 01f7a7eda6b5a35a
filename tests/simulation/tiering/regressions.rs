//! Faults of tiering that the simulation has found, each in its smallest form.

use super::behaviour::Rig;
use super::workload::vector;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::sim::BlockFaults;
use dovetail_tests::sim::Call;

#[test]
fn a_stream_without_idempotent_ids_comes_back() {
    let mut rig = Rig::new("");
    rig.ask("XADD stream 1-1 field value");
    let entries = rig.ask("XRANGE stream - +");
    rig.spill_all();
    assert_eq!(rig.ask("XRANGE stream - +"), entries);
}

#[test]
fn cold_values_can_be_flushed_during_a_snapshot_while_memory_is_full() {
    let mut rig = Rig::with_cold_keys("snapshot-method slices\nrdb-key-save-delay 100000");
    rig.fill(10..20);
    rig.ask("XADD object 1-1 field value");
    rig.ask("BGSAVE");
    rig.ask("FLUSHDB ASYNC");
    rig.node.process.set_used_memory(10 << 20);
    assert!(rig.set(0).is_error());
    rig.node.process.set_used_memory(0);
    rig.until("rdb_saves", 1);
}

#[test]
fn a_value_that_is_too_long_for_the_store_does_not_keep_others_in_memory() {
    let mut rig = Rig::new("tiered-policy exact-lru\ntiered-max-disk 500kb\nmaxmemory 1mb");
    rig.ask("SETRANGE long 600000 end");
    rig.fill(0..120);
    assert!(rig.metric("tiered_entries") > 0);
    rig.expect_values(0..120);
}

#[test]
fn no_key_is_evicted_while_the_disk_has_failed_and_all_values_are_cold() {
    let mut rig = Rig::new("maxmemory-policy allkeys-lru");
    rig.cold.set_faults(BlockFaults {
        failed_writes: 256,
        ..BlockFaults::default()
    });
    rig.fill(0..1);
    rig.ask("CONFIG SET tiered-spill-all yes");
    rig.until("tiered_write_errors", 1);
    rig.ask("CONFIG SET maxmemory 1");
    assert!(rig.set(1).is_error());
    rig.pass(Micros::from_secs(1));
    assert_eq!(rig.ask("DBSIZE"), Value::Integer(1));
}

#[test]
fn the_buffers_for_a_snapshot_of_cold_values_take_no_room_from_hot_ones() {
    let mut rig = Rig::with_cold_keys("");
    assert_eq!(rig.ask("SAVE"), Value::ok());
    rig.fill(10..30);
    assert_eq!(rig.metric("tiered_hot_entries"), 20);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_buffers_of_a_save_in_slices_evict_no_key() {
    for command in ["BGSAVE", "BGREWRITEAOF FAST"] {
        for compression in ["yes", "no"] {
            let mut rig = Rig::new(&format!(
                "maxmemory-policy allkeys-lru\nsnapshot-method slices\nappendonly yes\nrdbcompression {compression}"
            ));
            rig.fill(0..300);
            rig.node.disks.files.set_job_steps(3..=3);
            assert!(!rig.ask(command).is_error());
            let mut least_hot = u64::MAX;
            while rig.metric("rdb_bgsave_in_progress") + rig.metric("aof_rewrite_in_progress") > 0 {
                rig.fill(0..1);
                least_hot = least_hot.min(rig.metric("tiered_hot_entries"));
                rig.pass(Micros::from_millis(1));
            }
            let case = format!("{command}, compression {compression}");
            assert_eq!(rig.metric("evicted_keys"), 0, "{case}");
            assert!((20..300).contains(&least_hot), "{case}: {least_hot} hot");
        }
    }
}

#[test]
fn compaction_ends_although_the_values_fit_badly_into_its_buffers() {
    let mut rig = Rig::new("tiered-max-disk 400kb\ntiered-spill-all yes");
    for number in 0..40 {
        let short = "s".repeat(100);
        let long = "l".repeat(4_200);
        rig.ask(&format!("SET short{number} {short}"));
        rig.ask(&format!("SET long{number} {long}"));
    }
    rig.node.until("the server sleeps", |node| node.is_idle());
}

#[test]
fn a_checkpoint_is_loaded_after_a_shutdown_that_follows_the_removal_of_a_cold_value() {
    for before in ["PING", "BGSAVE", "BGREWRITEAOF FAST"] {
        let lines = "persistence-backend checkpoint\nsnapshot-method slices";
        let mut rig = Rig::with_cold_keys(lines);
        rig.pass(Micros::from_secs(1));
        rig.ask("CONFIG SET rdb-key-save-delay 1000000");
        rig.send(&[before, "DEL k0", "SET k1 new", "SHUTDOWN"]);
        let mut rig = rig.restarted(lines);
        let log = rig.node.process.take_lines();
        let is_checkpoint = |line: &str| line.contains(".base.checkpoint: ");
        assert!(log.iter().any(|(_, line)| is_checkpoint(line)), "{log:?}");
        assert_eq!(rig.ask("DBSIZE"), Value::Integer(9), "{before}");
        rig.expect_values(2..10);
    }
}

#[test]
fn a_job_that_is_popped_while_the_disk_fills_is_delivered() {
    let cases: [(&str, &[&str]); 4] = [
        ("everysec", &["LPOP queue"]),
        ("always", &["LPOP queue"]),
        ("everysec", &["MULTI", "LPOP queue", "EXEC"]),
        ("no", &["BLMOVE waiting taken LEFT LEFT 0"]),
    ];
    for (fsync, commands) in cases {
        let mut rig = Rig::new(&format!("appendonly yes\nappendfsync {fsync}"));
        rig.ask("RPUSH queue job");
        let files = rig.node.disks.files.clone();
        files.fail_often(Call::Write, 256, libc::ENOSPC);
        let worker = rig.send(commands);
        // This serves the worker if it is blocked, and is refused otherwise.
        rig.send(&["LMOVE queue waiting LEFT LEFT"]);
        rig.pass(Micros::from_secs(3));
        assert_eq!(rig.ask("LLEN queue"), Value::Integer(0), "{commands:?}");
        assert!(rig.ask("LPOP queue").text().starts_with("MISCONF"));
        assert_eq!(rig.node.take_replies(worker), [], "{commands:?}");

        files.fail_often(Call::Write, 0, libc::ENOSPC);
        rig.pass(Micros::from_secs(1));
        let reply = rig.node.take_replies(worker).pop().expect("a reply");
        assert!(reply.to_string().contains("job"), "{commands:?}: {reply}");
    }
}

#[test]
fn expired_keys_that_are_not_removed_yet_take_no_places_among_the_nearest() {
    let mut rig = Rig::new("maxmemory 10mb");
    rig.ask("FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2");
    rig.ask("DEBUG SET-ACTIVE-EXPIRE 0");
    for number in 0..20 {
        rig.ask(&format!("HSET d{number} v {}", vector(number)));
        if number < 15 {
            rig.ask(&format!("PEXPIRE d{number} 1"));
        }
    }
    rig.pass(Micros::from_millis(10));
    let query = format!("*=>[KNN\t2\t@v\t$q\tAS\tfar] PARAMS 2 q {}", vector(0));
    let found = rig.ask(&format!(
        "FT.SEARCH i {query} SORTBY far NOCONTENT DIALECT 2"
    ));
    let expected = [Value::Integer(2), Value::bulk("d15"), Value::bulk("d16")];
    assert_eq!(found, Value::Array(expected.into()));
}
