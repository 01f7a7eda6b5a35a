//! The benchmark `pollers` runs each load on a real server and on the reference, and gets their counters.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use dovetail_testkit::process::TempDir;

#[test]
fn every_load_is_measured_with_its_counters() {
    let folder = TempDir::new().unwrap();
    let args = "pollers poller=select seconds=0.2 cores=free --rounds 1 --json record.json";
    let output = Command::new(env!("CARGO_BIN_EXE_dovetail-bench"))
        .current_dir(folder.path())
        .args(args.split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    // Standard output has only the screen.
    for aside in ["GB of memory", "round 1 of 1"] {
        let has_it = |bytes| String::from_utf8_lossy(bytes).contains(aside);
        assert!(
            has_it(&output.stderr) && !has_it(&output.stdout),
            "{output:?}"
        );
    }

    let screen = String::from_utf8_lossy(&output.stdout);
    assert!(screen.contains("  thread per connection"), "{screen}");

    // The reference has no fan-out.
    let record = fs::read_to_string(folder.path().join("record.json")).unwrap();
    assert_eq!(record.matches("requests per wakeup").count(), 7 + 6);
    assert!(record.contains("\"remarks\":[]"), "{record}");
    assert!(!record.contains("nil replies"), "{record}");
}

#[test]
fn interrupt_prints_the_rounds_so_far() {
    let folder = TempDir::new().unwrap();
    let args = "pollers poller=poll load=busy cores=free --rounds 100000";
    let mut bench = Command::new(env!("CARGO_BIN_EXE_dovetail-bench"))
        .current_dir(folder.path())
        .args(args.split(' '))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut progress = BufReader::new(bench.stderr.take().unwrap()).lines();
    assert!(progress.any(|line| line.unwrap().contains("round 2 of")));

    let interrupt = format!("kill -INT {}", bench.id());
    Command::new("sh")
        .args(["-c", &interrupt])
        .status()
        .unwrap();
    let output = bench.wait_with_output().unwrap();
    let screen = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    for part in ["CPU time per request", "was interrupted after"] {
        assert!(screen.contains(part), "{screen}");
    }
}
