//! Active defragmentation.

use super::{Rig, parts_with};
use dovetail_test_depth::by_depth;

/// Fills an engine with values and removes nine of ten. Returns the idle memory before and after `seconds`.
fn idle_before_and_after(config: &[(&[u8], &[u8])], seconds: u64) -> (u64, u64) {
    let mut rig = Rig::with(parts_with(config));
    let conn = rig.connect();
    let value = "v".repeat(200);
    let writes = (0..20_000).map(|n| format!("SET k{n} {value}"));
    rig.run_many(conn, writes, "+OK\r\n");
    let removed = (0..20_000).filter(|n| n % 10 != 0);
    rig.run_many(conn, removed.map(|n| format!("DEL k{n}")), ":1\r\n");
    let before = rig.engine.server.keyspace.idle_memory();
    for _iteration in 0..seconds * 100 {
        rig.advance_ms(10);
        rig.end_iteration();
    }
    let last = rig.run(conn, &["GET k19990"]);
    assert_eq!(last, format!("$200\r\n{value}\r\n"));
    (before, rig.engine.server.keyspace.idle_memory())
}

#[test]
fn memory_of_deleted_keys_is_released_in_the_background() {
    let (before, after) =
        idle_before_and_after(&[(b"active-defrag-ignore-bytes", b"1")], by_depth(2, 10));
    assert!(after * 2 < before, "{before} idle bytes became {after}");
}

#[test]
fn activedefrag_no_moves_nothing() {
    let config: &[(&[u8], &[u8])] = &[
        (b"active-defrag-ignore-bytes", b"1"),
        (b"activedefrag", b"no"),
    ];
    let (before, after) = idle_before_and_after(config, by_depth(2, 10));
    assert_eq!(before, after);
}
