//! The benchmark `persistence` compares the built-in backends and that of this crate over the same period.

use std::fs;
use std::path::Path;
use std::process::Command;

use dovetail_testkit::process::TempDir;

/// Runs one short round in `folder`. Returns the screen and the record.
fn persistence(folder: &Path, params: &str) -> (String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_dovetail-plugins"))
        .current_dir(folder)
        .args(
            "persistence seconds=0.05 rate=200 uptime=0 cores=free --rounds 1 --json record.json"
                .split(' '),
        )
        .args(params.split(' '))
        .output()
        .expect("the program runs");
    assert!(output.status.success(), "{output:?}");

    let record = fs::read_to_string(folder.join("record.json")).expect("there is a record");
    assert!(
        record.contains("\"remarks\":[]") && !record.contains("\"invalid\""),
        "{record}"
    );
    (String::from_utf8_lossy(&output.stdout).into_owned(), record)
}

/// The value of a metric in each row that has it.
fn values_of(record: &str, label: &str) -> Vec<f64> {
    let label = format!("\"label\":\"{label}\"");
    let value = |rest: &str| rest.split(['[', ']']).nth(1)?.parse().ok();
    record.split(&label).skip(1).filter_map(value).collect()
}

#[test]
fn power_failure_takes_acknowledged_writes_unless_each_is_synced() {
    let folder = TempDir::new().unwrap();
    let (screen, record) = persistence(folder.path(), "keys=100 clients=2 period=5 --export paper");
    assert!(
        screen
            .replace('\n', " ")
            .contains("scaled to 5 s with one save"),
        "{screen}"
    );

    let table =
        fs::read_to_string(folder.path().join("paper/persistence-side-by-side.csv")).unwrap();
    assert!(
        table.starts_with(",p50,p99,k/s,CPU,MB,restart,lost"),
        "{table}"
    );
    let names = Vec::from_iter(
        table
            .lines()
            .skip(1)
            .filter_map(|line| line.split(',').next()),
    );
    assert_eq!(
        names.join(" "),
        "none rdb aof-no aof-everysec aof-always hybrid-no hybrid-everysec hybrid-always \
         one-file-no one-file-everysec one-file-always"
    );
    assert_eq!(
        values_of(&record, "time to restart, ms").len(),
        names.len() - 1
    );
    let conditions =
        fs::read_to_string(folder.path().join("paper/persistence-conditions.txt")).unwrap();
    assert!(conditions.contains("appendfsync always"), "{conditions}");

    let lost = values_of(
        &record,
        "acknowledged writes lost in an emulated power failure",
    );
    let kept = values_of(&record, "max kept");
    for (index, name) in names.iter().enumerate() {
        if name.ends_with("always") {
            assert!(lost[index] == 0.0 && kept[index] > 0.0, "{name}: {record}");
        } else if !name.ends_with("everysec") {
            assert!(lost[index] > 0.0 && kept[index] == 0.0, "{name}: {record}");
        }
    }
}

#[test]
fn slower_save_of_the_same_file_writes_as_many_bytes() {
    let folder = TempDir::new().unwrap();
    let params = "persistence=rdb snapshot=fork rdb-key-save-delay=0,20000 rdbcompression=no keys=20 bytes=100k clients=1 period=0.05";
    let (_, record) = persistence(folder.path(), params);
    let [fast, slow] = values_of(&record, "written per period, MB")[..] else {
        panic!("{record}");
    };
    // Both are 0 in a directory that is in memory.
    assert!((fast - slow).abs() <= 0.15 * fast, "{fast} and {slow}");
}

#[test]
fn recording_has_separate_latencies_for_reads_and_writes() {
    let folder = TempDir::new().unwrap();
    let lines = [
        "1700000000.000000 [0 127.0.0.1:1] \"SET\" \"a\" \"1\"\n",
        "1700000000.001000 [0 127.0.0.1:1] \"GET\" \"a\"\n",
        "1700000000.002000 [0 127.0.0.1:1] \"INCR\" \"a\"\n",
    ];
    fs::write(folder.path().join("app.txt"), lines.concat()).unwrap();
    let (screen, _) = persistence(
        folder.path(),
        "persistence=hybrid-always workload=./app.txt",
    );
    assert!(
        screen.contains("Replayed ") && screen.contains("  read  "),
        "{screen}"
    );
}
