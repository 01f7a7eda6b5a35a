//! The benchmark `real-work` runs each workload on a real server, and reports a wrong reply instead of a figure.

use std::fs;
use std::process::Command;

use dovetail_testkit::process::TempDir;

const CPU: &str = "\"server CPU time per operation, us\"";
const MEMORY: &str = "\"resident memory per item, bytes\"";

/// Runs one short round. Returns the record, or the error.
fn run(params: &str) -> Result<String, String> {
    let folder = TempDir::new().expect("a folder can be created");
    let fixed = "real-work server=dovetail clients=2 seconds=0.001 cores=free --rounds 1 --json record.json";
    let output = Command::new(env!("CARGO_BIN_EXE_dovetail-bench"))
        .current_dir(folder.path())
        .args(fixed.split(' '))
        .args(params.split(' '))
        .output()
        .expect("the program runs");
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }

    let record = fs::read_to_string(folder.path().join("record.json")).expect("there is a record");
    assert!(record.contains("\"remarks\":[]"), "{record}");
    Ok(record)
}

#[test]
fn every_workload_gets_the_right_replies_with_and_without_a_pipeline() {
    let record = run("items=2k").unwrap();
    assert_eq!(record.matches(CPU).count(), 2 * 17);
    assert_eq!(record.matches(MEMORY).count(), 2 * 11);
}

#[test]
fn bullmq_goes_on_with_a_new_queue_at_the_end_of_its_recording() {
    // The warm-up and the measurement each send one pipeline, and together that is more than the whole recording.
    let record = run("workload=bullmq pipeline=120").unwrap();
    assert_eq!(record.matches(CPU).count(), 1);
}

#[test]
fn directive_of_the_user_replaces_the_one_of_the_workload() {
    let error = run("workload=evict-allkeys items=2k maxmemory-policy=noeviction").unwrap_err();
    assert!(error.contains("refused a request: OOM"), "{error}");

    let error = run("workload=evict-allkeys items=100 maxmemory=1gb").unwrap_err();
    assert!(error.contains("the server evicted nothing"), "{error}");
}

#[test]
fn missing_value_is_an_error_and_not_a_fast_reply() {
    let error =
        run("workload=cache items=5k maxmemory=4mb maxmemory-policy=allkeys-lru").unwrap_err();
    assert!(error.contains("wrong reply to GET cache:page:"), "{error}");
}
