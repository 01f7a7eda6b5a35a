//! Runs a benchmark with replicas, with the `PROGRAM` of the test.

use std::fs;
use std::process::Command;

use dovetail_testkit::process::TempDir;

use crate::PROGRAM;

const RECORDING: &str = r#"1.000000 [0 127.0.0.1:1] "SET" "a" "1"
1.000000 [0 127.0.0.1:1] "GET" "a"
"#;

/// Runs one short round, in which nothing may fail. Returns what it has printed.
pub(crate) fn run(command: &str) -> String {
    let folder = TempDir::new().expect("a folder can be made");
    fs::write(folder.path().join("app.txt"), RECORDING).expect("the folder can be written");
    let short = "clients=2 cores=free repl-ack-timeout-ms=60000 --rounds 1";
    let output = Command::new(PROGRAM)
        .current_dir(folder.path())
        .args(command.split(' ').chain(short.split(' ')))
        .output()
        .expect("the program runs");
    assert!(output.status.success(), "{output:?}");

    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(!printed.contains("Not measured"), "{printed}");
    printed
}
