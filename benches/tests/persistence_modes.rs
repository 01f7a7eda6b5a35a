//! The benchmark `persistence` charges each backend the bytes that it writes in a period.

#[path = "common/persistence.rs"]
mod common;

use std::fs;

use dovetail_testkit::process::TempDir;

use common::{persistence, values_of};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");

#[test]
fn slower_save_of_the_same_file_writes_as_many_bytes() {
    let folder = TempDir::new().unwrap();
    let params = "persistence=rdb snapshot=fork rdb-key-save-delay=0,20000 rdbcompression=no keys=20 bytes=100k clients=1 seconds=0.05 period=0.05";
    let (_, record) = persistence(folder.path(), params);
    let [fast, slow] = values_of(&record, "written per period, MB")[..] else {
        panic!("{record}");
    };
    // Both are 0 in a directory that is in memory.
    assert!((fast - slow).abs() <= 0.15 * fast, "{fast} and {slow}");
}

#[test]
fn aof_of_a_recording_is_charged_only_the_rewrites_that_its_growth_causes() {
    let folder = TempDir::new().unwrap();
    let mut lines = vec![
        format!(
            r#"1.000000 [0 recorder] "SET" "idle" "{}""#,
            "x".repeat(2_000_000)
        ),
        r#"1.000000 [0 recorder] "ECHO" "{\"start\":{\"left_out\":0}}""#.to_owned(),
    ];
    lines.extend((1..=9).map(|second| format!(r#"{second}.000000 [0 a] "INCR" "a""#)));
    fs::write(folder.path().join("app.txt"), lines.join("\n") + "\n").unwrap();

    let params = "persistence=rdb,hybrid-no rdbcompression=no workload=./app.txt period=1";
    let (screen, record) = persistence(folder.path(), params);
    assert!(screen.contains("Replayed "), "{screen}");
    let [rdb, hybrid] = values_of(&record, "written per period, MB")[..] else {
        panic!("{record}");
    };
    // Both are 0 in a directory that is in memory.
    assert!(hybrid <= rdb / 4.0, "{hybrid} and {rdb}");
}
