//! The backends of this crate are compared with those of Dovetail, as a user would do it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use dovetail_bench::backends::poller::{AUTO, POLLERS, choose};

/// An empty folder.
fn folder(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join("dovetail-plugins")
        .join(name);
    fs::remove_dir_all(&folder).ok();
    fs::create_dir_all(&folder).expect("the folder can be written");
    folder
}

/// Runs one round of `compare` in a folder. Returns the record, or the error.
fn compare(folder: &Path, params: &str, more: &[&str]) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_dovetail-plugins"))
        .current_dir(folder)
        .args(["compare", "--rounds", "1", "--json", "record.json"])
        .args(params.split(' '))
        .args(more)
        .output()
        .expect("the program runs");
    if output.status.success() {
        Ok(read(folder, "record.json"))
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

fn read(folder: &Path, name: &str) -> String {
    String::from_utf8_lossy(&fs::read(folder.join(name)).expect(name)).into_owned()
}

/// Checks that each system has a value, and that nothing has failed. `POLLER` stands for the server's default.
fn assert_measured(record: &str, systems: &[&str]) {
    let poller = choose(POLLERS, AUTO).expect("a poller works").entry.name;
    for system in systems {
        let system = system.replace("POLLER", poller);
        assert!(
            record.contains(&format!("\"system\":\"{system}\"")),
            "{record}"
        );
    }
    assert!(record.contains("\"remarks\":[]"), "{record}");
}

/// Writes a trace that asks for each of 100 keys in turn, and `times` times for all.
fn write_trace(folder: &Path, name: &str, times: usize) {
    let keys: String = (0..100).map(|key| format!("0,k{key}\n")).collect();
    fs::write(folder.join(name), keys.repeat(times)).expect("the folder can be written");
}

#[test]
fn plugin_policy_replays_a_folder_of_traces_for_a_paper() {
    let folder = folder("policy");
    write_trace(&folder, "a.csv", 2);
    write_trace(&folder, "b.csv", 4);
    let params = "miss-ratio policy=lru,two-choices traces=. columns=2 cache=50% --export paper";
    assert_measured(
        &compare(&folder, params, &[]).unwrap(),
        &["lru", "two-choices"],
    );
    let file = |name: &str| read(&folder, &format!("paper/miss-ratio-{name}"));
    assert!(file("traces.csv").ends_with("a,200,100,50.0,0.0,10.0,\nb,400,100,25.0,0.0,10.0,\n"));
    // FIFO always misses. Belady keeps half of the keys, so it has 150 of 200 misses, and 250 of 400.
    let misses = file("miss-ratio-of-fifo-over-all-traces.csv");
    assert!(
        misses.contains(",belady,2,68.75,62.50,62.50,68.75,75.00,75.00,0\n"),
        "{misses}"
    );
    assert!(file("miss-ratio-of-fifo.tex").contains("two-choices"));
    assert!(file("miss-ratio-of-fifo.svg").contains("two-choices"));
    assert!(file("miss-ratio-of-fifo.svg").contains(">Sampled LRU (Redis)<"));
    let boxes = "paper/miss-ratio-miss-ratio-of-fifo-over-all-traces-cache-50";
    assert!(read(&folder, &format!("{boxes}.svg")).contains("two-choices"));
    let pdf = fs::read(folder.join(format!("{boxes}.pdf"))).unwrap();
    assert!(pdf.starts_with(b"%PDF"));
    let page = read(&folder, "compare.html");
    assert!(page.contains("<svg") && page.contains("<td>68.75</td>"));
}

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

#[test]
fn plugin_poller_serves_clients_beside_epoll() {
    let params = "requests server=dovetail poller=epoll,spinning keys=1000 clients=2 seconds=0.1";
    let record = compare(&folder("poller"), params, &[]).unwrap();
    assert_measured(&record, &["dovetail-epoll", "dovetail-spinning"]);
}

#[test]
fn plugin_persistence_and_link_get_the_writes() {
    let folder = folder("writes");
    let params = "requests server=dovetail workload=set persistence=one-file-no link=to-file keys=1000 clients=2 seconds=0.1";
    // The files are kept if the server works in this folder. Its own one is one level below.
    let record = compare(&folder, params, &["--dir", ".", "dir=.."]).unwrap();
    assert!(record.contains("\"remarks\":[]"), "{record}");
    for name in ["one-file.log", "changes.aof"] {
        assert!(read(&folder, name).contains("$3\r\nSET\r\n"), "{name}");
    }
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
fn plugin_server_is_measured_in_resyncs_and_with_locks() {
    let params = "resync lock server=dovetail keys=100 missed=1k pause=1 seconds=0.1";
    let record = compare(&folder("resync"), params, &[]).unwrap();
    assert_measured(&record, &["dovetail-POLLER", "dovetail-POLLER script"]);
}

#[test]
fn stores_go_through_all_phases_of_tiering() {
    let params = "tiering cold=none,log,slots keys=6k maxmemory=4M seconds=0.05 passes=1 replacements=1 duration=0.3 rate=2k --dir .";
    let record = compare(&folder("tiering"), params, &[]).unwrap();
    assert_measured(&record, &["dovetail-log", "dovetail-slots"]);
    for metric in ["CPU vs cold=none", "write amplification", "checked replies"] {
        assert!(record.contains(metric), "{metric}: {record}");
    }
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
fn plugin_index_is_drawn_beside_the_graph() {
    let folder = folder("index");
    let params = "vectors index=hnsw,signs keys=200 dimension=8 M=4,8 --export paper";
    assert_measured(&compare(&folder, params, &[]).unwrap(), &["hnsw", "signs"]);
    let chart = read(&folder, "paper/vectors-memory-against-recall.svg");
    assert!(chart.contains("hnsw") && chart.contains("signs"), "{chart}");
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
