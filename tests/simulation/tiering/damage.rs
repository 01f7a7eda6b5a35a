//! A damaged cold value fails snapshots, and the operator gets out of that by deleting its key.

use super::behaviour::{Rig, value};
use dovetail_tests::Info;
use dovetail_tests::Value;
use dovetail_tests::sim::Call;

const WAYS: [&str; 2] = ["slices", "fork"];

/// A server with save points, whose cold key `k3` is damaged.
fn damaged(way: &str) -> Rig {
    let rig = Rig::with_cold_keys(&format!("save 3600 1\nsnapshot-method {way}"));
    rig.cold.damage(value(3).as_bytes());
    rig
}

/// Waits for the end of the running snapshot. Returns whether it has succeeded.
fn is_saved(rig: &mut Rig) -> bool {
    rig.until("rdb_bgsave_in_progress", 0);
    let info = Info::new(rig.ask("INFO persistence").text());
    info.text("rdb_last_bgsave_status").expect("a status") == "ok"
}

fn is_refused(rig: &mut Rig, command: &str) -> bool {
    let reply = rig.ask(command);
    reply.is_error() && reply.text().starts_with("MISCONF")
}

#[test]
fn after_a_snapshot_has_met_a_damaged_value_only_deletions_are_accepted() {
    for way in WAYS {
        for deletion in ["DEL k3", "UNLINK k3", "FLUSHDB", "FLUSHALL"] {
            let mut rig = damaged(way);
            rig.ask("BGSAVE");
            assert!(!is_saved(&mut rig), "{way}");
            let lines = rig.node.process.take_lines();
            let parts = ["saving error", "the key 'k3' in database 0", "DUMP"];
            let has_remedy = |line: &str| parts.iter().all(|part| line.contains(part));
            assert!(lines.iter().any(|it| has_remedy(&it.1)), "{lines:?}");
            assert!(is_refused(&mut rig, "SET k3 new"), "{way}");
            let error = rig.ask("DUMP k3").text();
            assert!(error.starts_with("IOERR the value of the key 'k3'"));

            let conn = rig.send(&[deletion, "BGSAVE"]);
            let replies = rig.replies(conn);
            assert!(["1", "OK"].contains(&&*replies[0]), "{way}: {replies:?}");
            assert!(is_saved(&mut rig), "{way}, {deletion}");
            assert_eq!(rig.set(3), Value::ok());
        }
    }
}

#[test]
fn a_failed_snapshot_names_the_key_unless_user_data_is_hidden() {
    for (hides, names_key) in [("no", true), ("yes", false)] {
        let mut rig = damaged("slices");
        rig.ask(&format!("CONFIG SET hide-user-data-from-log {hides}"));
        assert!(rig.ask("SAVE").is_error());
        let lines = rig.node.process.take_lines();
        let has_key = lines.iter().any(|line| line.1.contains("'k3'"));
        assert_eq!(has_key, names_key, "{lines:?}");
    }
}

#[test]
fn a_search_fails_while_one_of_its_documents_cannot_be_read() {
    let mut rig = Rig::new("");
    for number in 0..5 {
        rig.ask(&format!("HSET k{number} text {}", value(number)));
    }
    rig.spill_all();
    rig.cold.damage(value(3).as_bytes());
    rig.ask("FT.CREATE i SCHEMA n TAG");
    let error = rig.ask("FT.SEARCH i * LIMIT 0 0").text();
    assert!(error.starts_with("IOERR the value of the key 'k3'"));
    rig.ask("DEL k3");
    let found = rig.ask("FT.SEARCH i * LIMIT 0 0");
    assert_eq!(found, Value::Array(vec![Value::Integer(4)]));
}

#[test]
fn deletions_are_refused_if_the_snapshot_has_failed_for_another_reason() {
    for way in WAYS {
        let mut rig = Rig::with_cold_keys(&format!("save 3600 1\nsnapshot-method {way}"));
        let files = &rig.node.disks.files;
        files.fail_often(Call::Write, 256, libc::EIO);
        rig.ask("BGSAVE");
        assert!(
            !is_saved(&mut rig) && is_refused(&mut rig, "DEL k3"),
            "{way}"
        );
    }
}

#[test]
fn a_damaged_copy_of_a_hot_value_fails_no_snapshot() {
    for way in WAYS {
        let mut rig = Rig::new(&format!("snapshot-method {way}"));
        rig.fill(0..100);
        rig.spill_all();
        rig.expect_values(11..12);
        rig.cold.damage(value(11).as_bytes());
        rig.ask("BGSAVE");
        assert!(is_saved(&mut rig), "{way}");
    }
}
