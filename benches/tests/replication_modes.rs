//! The benchmarks replay a recording on a primary with replicas, and measure requests with the log.

#[path = "common/replication.rs"]
mod common;

use common::run;

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");

#[test]
fn recording_is_replayed_before_the_failure() {
    let screen = run("replication ack=async workload=app.txt rate=100");
    assert!(screen.contains("Replayed "), "{screen}");
}

#[test]
fn requests_are_measured_with_the_log() {
    run("requests server=dovetail ack=log workload=set keys=100 seconds=0.05");
}
