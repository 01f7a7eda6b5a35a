//! The parameters of the load and of the deployment combine, in `requests`, in `latency` and in the presets.

use std::fs;
use std::process::Command;

use dovetail_testkit::process::TempDir;
use serde_json::Value;

/// One round of a benchmark.
struct Run {
    screen: String,
    rows: Vec<Value>,
    remarks: Vec<String>,
}

fn run_in(folder: &TempDir, line: &str) -> Result<Run, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_dovetail-bench"))
        .current_dir(folder.path())
        .args(line.split(' '))
        .args(["cores=free", "--rounds", "1", "--json", "record.json"])
        .output()
        .expect("the program runs");
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }

    let text = fs::read(folder.path().join("record.json")).expect("there is a record");
    let record: Value = serde_json::from_slice(&text).expect("it is JSON");
    let section = &record["sections"][0];
    Ok(Run {
        screen: String::from_utf8_lossy(&output.stdout).into_owned(),
        rows: serde_json::from_value(section["rows"].clone()).expect("a list of rows"),
        remarks: serde_json::from_value(section["remarks"].clone()).expect("a list of remarks"),
    })
}

fn run(line: &str) -> Result<Run, String> {
    run_in(&TempDir::new().expect("a folder"), line)
}

fn has_metric(row: &Value, label: &str) -> bool {
    let mut metrics = row["metrics"].as_array().into_iter().flatten();
    metrics.any(|metric| metric["label"] == label)
}

/// The commands that have a histogram.
fn commands(row: &Value) -> Vec<&str> {
    let histograms = row["histograms"].as_object().into_iter().flatten();
    histograms.map(|(command, _)| command.as_str()).collect()
}

/// The names of the files with this extension that `--export paper` has written.
fn exported(folder: &TempDir, extension: &str) -> Vec<String> {
    let entries = fs::read_dir(folder.path().join("paper")).expect("the folder was written");
    entries
        .map(|entry| {
            entry
                .expect("an entry")
                .file_name()
                .to_string_lossy()
                .into_owned()
        })
        .filter(|name| name.ends_with(extension))
        .collect()
}

#[test]
fn sweep_of_clients_has_cpu_time_and_p99_until_select_ends() {
    let line = "requests server=null,dovetail poller=select,epoll,threads clients=1,1100 keys=10 requests=1";
    let run = run(line).unwrap();

    // Three null responders and two Dovetails, of which those with `select` have only the first point.
    assert_eq!(run.rows.len(), 5 + 3, "{:?}", run.remarks);
    for row in &run.rows {
        assert!(has_metric(row, "server CPU time per request, us"), "{row}");
        assert!(has_metric(row, "p99 latency, us"), "{row}");
    }
    assert_eq!(run.remarks.len(), 2, "{:?}", run.remarks);
    assert!(
        run.remarks
            .iter()
            .all(|remark| remark.contains("select ends at its limit"))
    );
}

#[test]
fn replicas_and_memory_are_measured_on_request() {
    let line =
        "requests server=dovetail workload=set keys=100 bytes=10k clients=1 requests=20 warm-up=0";
    let value = |more: &str, label: &str| {
        let run = run(&format!("{line} {more}")).unwrap();
        let mut metrics = run.rows[0]["metrics"].as_array().unwrap().iter();
        metrics
            .find(|metric| metric["label"] == label)
            .expect(label)["values"][0]
            .as_f64()
    };

    let cpu = value(
        "replicas=1 also=replica-cpu",
        "replica CPU time per request, us",
    );
    assert!(cpu > Some(0.0), "{cpu:?}");
    let growth = value("also=used-memory", "growth of used_memory, bytes");
    assert!(growth > Some(1e6), "{growth:?}");
}

#[test]
fn each_persistence_and_size_has_a_distribution_of_write_latency() {
    let folder = TempDir::new().unwrap();
    let line = "latency server=dovetail workload=set persistence=none,hybrid-always bytes=100,64k keys=5 rate=200 \
        seconds=0.05 arrivals=uniform --export paper";
    let run = run_in(&folder, line).unwrap();

    assert_eq!(run.rows.len(), 4, "{:?}", run.remarks);
    assert!(run.rows.iter().all(|row| commands(row) == ["set"]));
    // On a busy machine the generator is late, which makes a row invalid.
    let valid = run.rows.iter().filter(|row| row["invalid"].is_null());
    assert_eq!(exported(&folder, ".hlog").len(), valid.count());
}

#[test]
fn recording_is_replayed_across_pollers_persistence_and_replication() {
    let folder = TempDir::new().unwrap();
    let recording = r#"1.000000 [0 127.0.0.1:1] "SET" "a" "1"
1.010000 [0 127.0.0.1:2] "GET" "a"
"#;
    fs::write(folder.path().join("app.txt"), recording).unwrap();
    let line = "latency server=dovetail workload=app.txt sample=5 poller=epoll,poll persistence=none,hybrid-everysec \
        ack=async,quorum replicas=1";
    let run = run_in(&folder, line).unwrap();

    assert_eq!(run.rows.len(), 8, "{:?}", run.remarks);
    assert!(
        run.rows
            .iter()
            .all(|row| commands(row) == ["reads", "writes"])
    );
}

#[test]
fn pollers_take_overrides_and_count_every_system_call() {
    let run = run(
        "pollers poller=epoll load=busy,churn workload=get:8+set:2 clients=3 idle=2 requests=800",
    )
    .unwrap();
    assert_eq!(run.rows.len(), 4, "{:?}", run.remarks);
    assert!(
        run.screen.contains("churn, get:8+set:2, clients 3"),
        "{}",
        run.screen
    );

    for row in &run.rows {
        assert_eq!(commands(row), ["get", "set"]);
        let mut metrics = row["metrics"].as_array().unwrap().iter();
        let calls = metrics.find(|metric| metric["label"] == "system calls per request");
        // One call receives a request, and one sends the reply.
        assert!(calls.unwrap()["values"][0].as_f64() >= Some(2.0), "{row}");
    }
}

#[test]
fn persistence_shows_no_costs_for_a_rate_that_it_has_not_reached() {
    let line = "persistence persistence=hybrid-always workload=get+set clients=1 rate=1M keys=10 sample=0.05 seconds=0.01 uptime=0 \
        auto-aof-rewrite-min-size=1000";
    let run = run(line).unwrap();
    assert_eq!(commands(&run.rows[0]), ["get", "set"]);

    let row = run
        .screen
        .lines()
        .find(|line| line.starts_with("hybrid-always (saturated)"));
    assert!(!row.expect(&run.screen).contains("of a core"));
    assert!(run.screen.contains("No verdict"), "{}", run.screen);
}

#[test]
fn what_has_no_meaning_is_refused_with_the_reason() {
    for (line, reason) in [
        ("persistence workload=get", "the workload has no writes"),
        ("pollers load=fan-out clients=3", "unlike pubsub"),
        ("requests arrivals=uniform", "needs the parameter rate"),
        ("latency speed=2", "unlike get"),
    ] {
        let error = run(line).err().expect(line);
        assert!(error.contains(reason), "{line}: {error}");
    }
}

#[test]
fn server_that_takes_too_few_connections_is_reported_with_its_directive() {
    let outcome = run("requests server=dovetail maxclients=20 idle=30 keys=1 requests=1");
    let report = outcome.map_or_else(|error| error, |run| run.remarks.concat());
    assert!(report.contains("`maxclients`"), "{report}");
}
