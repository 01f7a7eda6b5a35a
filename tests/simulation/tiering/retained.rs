//! A snapshot keeps replaced values in the store. That costs no key, and holds back no write for long.

use super::behaviour::{Rig, value};
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;

/// The values of this many keys take a little more than half of `tiered-max-disk`.
const KEYS: usize = 160;
const DISK_BYTES: u64 = 1_000 << 10;

fn half_full(lines: &str) -> Rig {
    let mut rig = Rig::new(&format!(
        "tiered-max-disk {DISK_BYTES}\nrepl-diskless-sync-delay 0\n{lines}"
    ));
    rig.fill(0..KEYS);
    rig
}

/// Writes all values three times, which is more than the store can retain.
fn expect_no_harm(rig: &mut Rig, case: &str) {
    for number in (0..3 * KEYS).map(|it| it % KEYS) {
        rig.fill(number..number + 1);
        let used = rig.cold.used();
        assert!(used < DISK_BYTES + DISK_BYTES / 10, "{case}: {used} bytes");
    }
    assert_eq!(rig.metric("evicted_keys"), 0, "{case}");
    rig.expect_values(0..KEYS);
}

fn ask_for_full_resync(rig: &mut Rig) -> ConnId {
    let conn = rig.node.connect();
    rig.node.ask(conn, "REPLCONF capa eof");
    rig.node.send(conn, &["PSYNC ? -1"]);
    rig.node.tick();
    conn
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_slow_snapshot_evicts_no_key_and_refuses_no_write() {
    for policy in ["allkeys-lru", "noeviction"] {
        for change in ["PING", "FLUSHDB ASYNC"] {
            let mut rig = half_full(&format!(
                "maxmemory-policy {policy}\nsnapshot-method slices\nrdb-key-save-delay 100000"
            ));
            assert!(!rig.ask("BGSAVE").is_error());
            rig.ask(change);
            expect_no_harm(&mut rig, &format!("{policy}, {change}"));
            rig.until("rdb_saves", 1);
        }
    }
}

#[test]
fn a_full_resync_that_holds_back_writes_is_given_up_and_repeated_with_a_file() {
    let mut rig = half_full(
        "maxmemory-policy allkeys-lru\nsnapshot-method slices\nrdb-key-save-delay 10000000",
    );
    // A snapshot fits, but a transfer file would not leave room for another.
    rig.node.disks.files.set_capacity(Some(10 * DISK_BYTES));
    let slow = ask_for_full_resync(&mut rig);
    expect_no_harm(&mut rig, "a full resync");
    assert_eq!(rig.node.take_bytes(slow), None);

    // Only the retry takes the room of the next save.
    rig.ask("CONFIG SET rdb-key-save-delay 0");
    for has_file in [true, false] {
        let _earlier = rig.node.process.take_lines();
        let conn = ask_for_full_resync(&mut rig);
        rig.pass(Micros::from_secs(1));
        let sent = rig.node.take_bytes(conn).expect("the replica is connected");
        assert!(sent.len() > KEYS * 4_000);

        let lines = rig.node.process.take_lines();
        let mut lines = lines.iter().map(|(_, line)| line);
        assert_eq!(
            lines.all(|it| !it.contains("cannot go through a file")),
            has_file
        );
    }
    assert_eq!(rig.metric("rdb_saves"), 0);
}

#[test]
fn a_writer_that_waits_for_a_snapshot_goes_on_when_memory_is_below_the_limit() {
    let mut rig = half_full("snapshot-method slices\nrdb-key-save-delay 10000000");
    ask_for_full_resync(&mut rig);
    let writer = rig.node.connect();
    let waits = (0..3 * KEYS).any(|number| {
        let write = format!("SET k{} {}", number % KEYS, value(number));
        rig.node.send(writer, &[write]);
        rig.replies(writer).is_empty()
    });
    assert!(waits);
    rig.ask("CONFIG SET maxmemory 10mb");
    assert_eq!(rig.replies(writer), ["OK"]);
}

#[test]
fn a_reload_does_not_wait_for_a_rewrite_that_keeps_the_store_full() {
    let mut rig = half_full("appendonly yes\nsnapshot-method slices\nrdb-key-save-delay 1000000");
    rig.ask("BGREWRITEAOF FAST");
    rig.ask("CONFIG SET rdb-key-save-delay 0");
    assert_eq!(rig.ask("DEBUG RELOAD"), Value::ok());
    rig.expect_values(0..KEYS);
}
