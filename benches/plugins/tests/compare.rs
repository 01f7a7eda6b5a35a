//! The backends of this crate are compared with those of Dovetail, as a user would do it.

#[path = "../../tests/common/compare.rs"]
mod common;

use std::fs;

use common::{assert_measured, compare, folder, read, write_trace};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-plugins");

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
    assert!(file("details.csv").contains("eviction picks/op"));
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
fn plugin_poller_serves_clients_beside_epoll() {
    let params = "requests server=dovetail poller=epoll,spinning keys=1000 clients=2 seconds=0.1";
    let record = compare(&folder("poller"), params, &[]).unwrap();
    assert_measured(&record, &["dovetail-epoll", "dovetail-spinning"]);
}

#[test]
#[cfg(target_os = "linux")]
fn command_of_the_poller_tutorial_exports_a_figure() {
    let page = include_str!("../../../docs/writing-a-poller.md");
    let command = page
        .lines()
        .filter_map(|line| line.strip_prefix("cargo run --release -- "))
        .find(|command| command.contains("--export paper"))
        .expect("the page has the command");

    let folder = folder("edge");
    let record = compare(&folder, command, &["seconds=0.05", "cores=free"]).unwrap();
    let pollers = ["dovetail-epoll", "dovetail-edge", "dovetail-one-shot"];
    assert_measured(&record, &pollers);

    let figure = page.split('`').find(|word| word.ends_with(".svg")).unwrap();
    let figure = read(&folder, figure);
    assert!(figure.contains("edge") && figure.contains("one-shot"));
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs io_uring"]
fn commands_of_the_poller_tutorial_compare_the_rings() {
    let page = include_str!("../../../docs/writing-a-poller.md");
    // The value of a directive on the command line is part of each name.
    for (ring, suffix) in [("sqpoll", ""), ("zero-copy", " io-uring-defer-taskrun=no")] {
        let command = page
            .lines()
            .filter_map(|line| line.strip_prefix("cargo run --release -- "))
            .find(|command| command.contains(&format!("poller=io_uring,{ring} ")))
            .expect("the page has the command");

        let folder = folder(ring);
        let record = compare(&folder, command, &["seconds=0.05", "cores=free"]).unwrap();
        for poller in ["io_uring", ring] {
            assert_measured(&record, &[&format!("dovetail-{poller}{suffix}")]);
        }
        let figure = read(&folder, "paper/pollers-system-calls-per-request.svg");
        assert!(figure.contains(ring), "{figure}");
    }
}

#[test]
fn plugin_persistence_and_link_get_the_writes() {
    let folder = folder("writes");
    let params = "requests server=dovetail workload=set persistence=one-file-no link=to-file keys=1000 clients=2 seconds=0.1";
    // The files are kept if the server works in this folder. Its own one is one level below.
    let record = compare(&folder, params, &["--dir", ".", "dir=.."]).unwrap();
    assert!(record.contains("\"remarks\":[]"), "{record}");
    let has_set = |name: &str| read(&folder, name).contains("$3\r\nSET\r\n");
    assert!(has_set("one-file.log"));
    assert!((0..).any(|number| has_set(&format!("changes/{number}"))));
}

/// The value of a metric in the only row of a record.
fn value_of(record: &str, label: &str) -> f64 {
    let (_, series) = record
        .split_once(&format!("\"label\":\"{label}\""))
        .expect(record);
    let (_, values) = series.split_once("\"values\":[").expect(record);
    let (value, _) = values.split_once(']').expect(record);
    value.parse().expect(record)
}

/// Runs `consistency` or `failover` with one link, and returns the record.
fn fail_link(name: &str, params: &str) -> String {
    let params =
        format!("{params} server=dovetail down-after=500 cores=free repl-ack-timeout-ms=60000");
    let record = compare(&folder(name), &params, &[]).expect("the run succeeds");
    assert!(record.contains("\"remarks\":[]"), "{record}");
    assert!(
        record.contains("no result shows that a link is safe"),
        "{record}"
    );
    record
}

#[test]
fn link_that_acknowledges_before_it_stores_loses_writes() {
    let params = "consistency ack=hasty+link lag-ms=2000 fault=kill workload=counter seconds=0.6";
    let record = fail_link("hasty", params);
    assert!(value_of(&record, "lost write") > 0.0, "{record}");
}

#[test]
fn link_that_stores_first_loses_no_write_when_its_primary_is_killed() {
    let params = "consistency ack=to-file+link fault=kill workload=counter seconds=0.6";
    let record = fail_link("careful", params);
    assert_eq!(value_of(&record, "lost write"), 0.0, "{record}");
}

#[test]
fn follower_of_a_link_replaces_a_paused_primary() {
    let record = fail_link("failover", "failover ack=to-file+link fault=pause");
    assert!(value_of(&record, "write downtime, ms") >= 500.0, "{record}");
}

#[test]
fn faults_that_a_link_would_bypass_are_refused() {
    for (params, reason) in [
        (
            "consistency ack=to-file+link fault=cut",
            "would bypass the cut",
        ),
        (
            "consistency ack=to-file+link fault=kill delay=5",
            "would bypass the delay",
        ),
        (
            "consistency ack=async,to-file+link fault=kill delay=5",
            "would bypass the delay",
        ),
    ] {
        let params = format!("{params} server=dovetail");
        let (Ok(text) | Err(text)) = compare(&folder("bypass"), &params, &[]);
        assert!(text.contains(reason), "{text}");
    }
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
fn plugin_index_is_drawn_beside_the_graph() {
    let folder = folder("index");
    let params = "vectors index=hnsw,signs keys=200 dimension=8 M=4,8 --export paper";
    assert_measured(&compare(&folder, params, &[]).unwrap(), &["hnsw", "signs"]);
    let chart = read(&folder, "paper/vectors-memory-against-recall.svg");
    assert!(chart.contains("hnsw") && chart.contains("signs"), "{chart}");
}

/// The line of the lab's guide for reads and writes against the offered load, with smaller values.
fn latency_of_modes() -> String {
    let guide = include_str!("../../../docs/benchmarks/experiments.md");
    let is_it = |line: &&str| line.contains(" latency ") && line.contains("to-file+link");
    let line = guide.lines().find(is_it).expect("the guide has the line");

    let is_scaled = |word: &&str| {
        let names = ["keys=", "clients=", "rate=", "seconds="];
        names.iter().any(|name| word.starts_with(name))
    };
    let words: Vec<_> = line
        .split_whitespace()
        .skip_while(|&word| word != "latency")
        .filter(|word| !is_scaled(word))
        .collect();
    words.join(" ")
        + " keys=10 clients=50 rate=300,600 seconds=0.5 cores=free repl-ack-timeout-ms=60000"
}

#[test]
fn reads_and_writes_have_their_own_latencies_for_each_mode_and_rate() {
    let folder = folder("modes");
    let record = compare(&folder, &latency_of_modes(), &[]).unwrap();
    assert!(record.contains("\"remarks\":[]"), "{record}");

    for mode in ["async", "quorum", "to-file+link"] {
        let rows = record.matches(&format!("\"ack={mode}\"")).count();
        assert_eq!(rows, 2, "{mode}: {record}");
    }
    for part in ["\"histograms\":{\"get\":", ",\"set\":"] {
        assert_eq!(record.matches(part).count(), 6, "{part}: {record}");
    }
}

#[test]
fn counters_of_a_backend_are_columns() {
    let params = "requests server=dovetail workload=set keys=10 clients=2 requests=20 \
        persistence=group-commit-always,aof-always";
    let record = compare(&folder("counters"), params, &[]).unwrap();
    let columns = record.matches("\"label\":\"persistence batches/op\"");
    assert_eq!(columns.count(), 1, "{record}");
}
