//! `compare` runs a short round of each benchmark, as a user would do it.

#[path = "common/compare.rs"]
mod common;

use common::{assert_measured, compare, folder, write_trace};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");

#[test]
fn small_trace_in_the_current_folder_gets_a_reason() {
    let folder = folder("small");
    write_trace(&folder, "keys.csv", 1);
    let error = compare(&folder, "miss-ratio trace=keys.csv columns=2", &[]).unwrap_err();
    let reason =
        "keys.csv has 100 keys, so a cache of 30 % would hold fewer than 40: try cache=40% or more";
    assert!(error.contains(reason), "{error}");
    // A run that measures nothing must not replace the page of an earlier one.
    assert!(!folder.join("compare.html").exists());
}

/// The values of a metric in each row of the first section, in the order of the rows.
fn values_of(record: &str, label: &str) -> Vec<f64> {
    let label = format!("\"label\":\"{label}\"");
    let first_value = |rest: &str| rest.split(['[', ']']).nth(1)?.trim().parse().ok();
    record
        .split(&label)
        .skip(1)
        .filter_map(first_value)
        .collect()
}

#[test]
fn cpu_time_of_requests_includes_the_snapshot_child() {
    let params = "requests server=dovetail workload=set persistence=rdb snapshot=fork keys=500k clients=1 rtt=100 cores=free";
    // On a busy machine, a short measurement can end before any child has run.
    for seconds in [2, 8, 32, 128] {
        let record = compare(&folder("child"), params, &[&format!("seconds={seconds}")]).unwrap();
        let [all, main_thread, children] = [
            "server CPU time per request, us",
            "main thread CPU us",
            "children CPU us",
        ]
        .map(|label| values_of(&record, label)[0]);
        if children > main_thread {
            assert!(all > children, "{record}");
            return;
        }
    }
    panic!("the snapshots never took more CPU time than ten requests per second");
}

#[test]
fn rewrite_shrinks_the_files_to_recover_from() {
    let params = "recovery persistence=rdb,aof,hybrid server=dovetail keys=1000 writes=4";
    let record = compare(&folder("recovery"), params, &[]).unwrap();
    assert_measured(&record, &["dovetail-POLLER rdb", "dovetail-POLLER hybrid"]);
    let sizes = values_of(&record, "size of the files, MB");
    let [rdb, aof, _, _, aof_rewritten, hybrid_rewritten] = sizes[..] else {
        panic!("{record}");
    };
    assert!(aof > 3.0 * aof_rewritten, "{sizes:?}");
    assert!(aof_rewritten > hybrid_rewritten.max(rdb), "{sizes:?}");
}

#[test]
fn requests_are_measured_with_replicas() {
    let params = "requests server=dovetail ack=wait,quorum workload=set keys=100 seconds=0.1 repl-ack-timeout-ms=60000";
    let record = compare(&folder("replicas"), params, &[]).unwrap();
    assert_measured(&record, &["dovetail-60000 wait", "dovetail-60000 quorum"]);
}

#[test]
fn history_around_a_restart_is_recorded_and_checked() {
    let params = "consistency server=dovetail ack=async fault=kill seconds=0.2 down-after=60k";
    let record = compare(&folder("consistency"), params, &[]).unwrap();
    assert_measured(&record, &["dovetail-POLLER async"]);
}

#[test]
fn each_kind_of_data_is_loaded_changed_and_recovered() {
    let params =
        "on-disk server=dovetail maxmemory=4M size=1M length=700 requests=100 quiet=0.01 --dir .";
    let record = compare(&folder("on-disk"), params, &[]).unwrap();
    assert_measured(&record, &["dovetail-POLLER hybrid"]);
    assert_eq!(
        values_of(&record, "first answer after kill -9, s").len(),
        11
    );
}

#[test]
fn a_full_cache_is_turned_over_with_and_without_ttls() {
    let params = "turnover server=dovetail bytes=200 memory=300k turnovers=2";
    let record = compare(&folder("turnover"), params, &[]).unwrap();
    assert_measured(&record, &["dovetail-POLLER"]);
    assert_eq!(record.matches("\"fewest keys\"").count(), 2);
}

#[test]
fn stalls_are_measured_during_each_kind_of_work() {
    let params = "stalls during=insert,snapshot,hash,json-members snapshot=fork,slices server=dovetail keys=2k batch=1";
    let record = compare(&folder("stalls"), params, &[]).unwrap();
    assert_measured(&record, &["dovetail-fork", "dovetail-slices"]);
    assert_eq!(record.matches("\"max stall in server").count(), 8);
    assert_eq!(record.matches("\"max stall at the start").count(), 2);
}
