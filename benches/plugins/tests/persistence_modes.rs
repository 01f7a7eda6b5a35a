//! The benchmark `persistence` compares the built-in backends and that of this crate over the same period.

#[path = "../../tests/common/persistence.rs"]
mod common;

use std::fs;
use std::path::Path;

use dovetail_testkit::process::TempDir;

use common::{persistence, values_of};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-plugins");

/// The exported table of the screen, without the marks that a row gets if one of its few writes is slow.
fn side_by_side(folder: &Path) -> String {
    fs::read_to_string(folder.join("paper/persistence-side-by-side.csv"))
        .expect("the table was exported")
        .replace("hybrid-everysec (saturated)", "hybrid-everysec (default)")
        .replace(" (saturated)", "")
}

#[test]
fn power_failure_takes_acknowledged_writes_unless_each_is_synced() {
    let folder = TempDir::new().unwrap();
    let (screen, record) = persistence(
        folder.path(),
        "keys=100 bytes=10k clients=2 seconds=0.05 period=5 --export paper",
    );
    assert!(
        screen
            .replace('\n', " ")
            .contains("a snapshot of all data every 5 s"),
        "{screen}"
    );

    let table = side_by_side(folder.path());
    assert!(
        table.starts_with(",can lose,write latency,CPU time,disk writes,restart"),
        "{table}"
    );
    let names = Vec::from_iter(
        table
            .lines()
            .skip(1)
            .filter_map(|line| line.split(',').next()),
    );
    assert_eq!(
        // It is there only if the kernel allows it.
        names.join(" ").replace(" direct-always", ""),
        "none rdb aof-no aof-everysec aof-always hybrid-no hybrid-everysec (default) hybrid-always \
         one-file-no one-file-everysec one-file-always \
         group-commit-no group-commit-everysec group-commit-always remote-always"
    );
    assert_eq!(
        values_of(&record, "time to restart, ms").len(),
        names.len() - 1
    );
    let conditions =
        fs::read_to_string(folder.path().join("paper/persistence-conditions.txt")).unwrap();
    assert!(conditions.contains("appendfsync always"), "{conditions}");

    for event in ["a snapshot begins", "a rewrite begins"] {
        assert!(record.contains(event), "{record}");
    }
    let page = fs::read_to_string(folder.path().join("persistence.html")).unwrap();
    assert!(page.contains("a rewrite begins") && !page.contains('`'));

    let lost = values_of(
        &record,
        "acknowledged writes lost in an emulated power failure",
    );
    let kept = values_of(&record, "max kept");
    for (index, name) in names.iter().enumerate() {
        if name.ends_with("always") {
            assert!(lost[index] == 0.0 && kept[index] > 0.0, "{name}: {record}");
        } else if !name.contains("everysec") {
            assert!(lost[index] > 0.0 && kept[index] == 0.0, "{name}: {record}");
        }
    }
}

#[test]
fn swept_window_reaches_the_backend_of_the_tutorial() {
    let folder = TempDir::new().unwrap();
    let params = "persistence=group-commit-always window=0,200k keys=100 clients=1 seconds=0.05 --export paper";
    let (screen, record) = persistence(folder.path(), params);
    assert!(
        screen.contains("group-commit-always window=200000"),
        "{screen}"
    );

    // The sample is shorter than the window, so each write waits for most of it. A busy machine only adds to that.
    let latencies = values_of(&record, "p50 write latency, us");
    assert!(latencies.len() == 2 && latencies[1] > 50_000.0, "{record}");

    let conditions =
        fs::read_to_string(folder.path().join("paper/persistence-conditions.txt")).unwrap();
    assert!(
        conditions.contains("backend-parameters group-commit.window=200000"),
        "{conditions}"
    );
    let table = side_by_side(folder.path());
    assert!(table.contains("\ngroup-commit-always window=0,"), "{table}");
}

#[test]
fn swept_trip_reaches_the_disk_of_the_tutorial() {
    let folder = TempDir::new().unwrap();
    let params = "persistence=remote-always trip-us=20k keys=100 clients=1 seconds=0.05";
    let (_, record) = persistence(folder.path(), params);
    let latencies = values_of(&record, "p50 write latency, us");
    assert!(
        matches!(latencies[..], [micros] if micros >= 20_000.0),
        "{record}"
    );
}

#[test]
fn tutorials_show_the_code_that_is_tested() {
    let sources = [
        include_str!("../src/edge.rs"),
        include_str!("../src/one_shot.rs"),
        include_str!("../src/ring.rs"),
        include_str!("../src/group_commit.rs"),
        include_str!("../src/disk.rs"),
        include_str!("../src/link.rs"),
        include_str!("../src/ack.rs"),
        include_str!("../src/main.rs"),
        include_str!("../src/conformance.rs"),
    ]
    .concat();
    for page in [
        include_str!("../../../docs/writing-a-poller.md"),
        include_str!("../../../docs/writing-a-log.md"),
        include_str!("../../../docs/writing-a-disk.md"),
        include_str!("../../../docs/writing-a-link.md"),
    ] {
        let blocks = Vec::from_iter(page.split("```rust\n").skip(1));
        assert!(!blocks.is_empty());
        for block in blocks {
            let (code, _) = block.split_once("```").unwrap();
            assert!(sources.contains(code), "the crate lacks this code:\n{code}");
        }
    }
}

#[test]
fn each_backend_starts_with_the_keys_of_a_recording() {
    let folder = TempDir::new().unwrap();
    // A request fails unless the copy of `early` follows the RPUSH. The last mark checks the number of keys.
    let mut lines = vec![
        r#"1.000000 [0 recorder] "ECHO" "\"copy\"""#.to_owned(),
        r#"1.000000 [0 a] "RPUSH" "early" "x""#.to_owned(),
        r#"1.000000 [0 recorder] "SET" "early" "1""#.to_owned(),
    ];
    let copy = |key| {
        format!(
            r#"1.000000 [{} recorder] "SET" "key:{key}" "1" "EX" "1000""#,
            key / 10
        )
    };
    lines.extend((0..20).map(copy));
    lines.extend(
        [
            r#"1.000000 [0 recorder] "ECHO" "{\"start\":{\"left_out\":0}}""#,
            r#"1.000000 [0 a] "INCR" "early""#,
            r#"1.000000 [1 a] "RENAME" "key:15" "last""#,
            r#"1.000000 [0 recorder] "ECHO" "{\"end\":{\"keys\":21,\"evicted\":0}}""#,
        ]
        .map(str::to_owned),
    );
    fs::write(folder.path().join("app.txt"), lines.join("\n") + "\n").unwrap();

    let params = "persistence=rdb,hybrid-no,hybrid-always,one-file-no workload=app.txt";
    let (_, record) = persistence(folder.path(), params);
    assert_eq!(
        values_of(&record, "p50 write latency, us").len(),
        4,
        "{record}"
    );
}
