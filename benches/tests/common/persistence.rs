//! Runs `persistence` with the `PROGRAM` of the test, and reads its record.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::PROGRAM;

/// Runs one short round in `folder`. Returns the screen and the record.
pub(crate) fn persistence(folder: &Path, params: &str) -> (String, String) {
    let output = Command::new(PROGRAM)
        .current_dir(folder)
        .args(
            "persistence sample=0.05 rate=200 uptime=0 cores=free --rounds 1 --json record.json"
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
pub(crate) fn values_of(record: &str, label: &str) -> Vec<f64> {
    let label = format!("\"label\":\"{label}\"");
    let value = |rest: &str| rest.split(['[', ']']).nth(1)?.parse().ok();
    record.split(&label).skip(1).filter_map(value).collect()
}
