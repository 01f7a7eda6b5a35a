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

#[test]
fn mix_with_large_values_runs_over_tls_before_the_failure() {
    let screen = run(
        "replication ack=quorum,wait workload=get:8+set:2 bytes=1k tls=yes rate=100 seconds=0.1",
    );
    assert!(screen.contains("100 requests of your load"), "{screen}");
    assert!(screen.contains("average request (ms)"), "{screen}");
}

#[test]
fn size_of_the_values_alone_describes_a_load() {
    let screen = run("replication ack=async bytes=1k rate=100 seconds=0.1");
    assert!(
        screen.contains("read (ms)   average request (ms)"),
        "{screen}"
    );
}

#[test]
fn shard_of_a_cluster_is_linearizable_with_its_replicas() {
    let screen =
        run("requests server=dovetail shards=1 ack=quorum workload=set keys=100 requests=20");
    assert!(screen.contains("linearizable"), "{screen}");
}
