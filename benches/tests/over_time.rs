//! Phases, events and the search for a rate: short forms of the commands in the guide.
//!
//! A busy machine can delay any thread, so these tests check what causes what, and no speed.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");
const THROUGHPUT: &str = "throughput_k_ops_per_s";

/// A line of `results.csv`, by the names of its columns.
type Line = HashMap<String, String>;

/// The exported files of one round.
struct Paper {
    folder: TempDir,
    lines: Vec<Line>,
}

/// The intervals of one row.
#[derive(Debug)]
struct Course<'a>(Vec<&'a Line>);

impl Paper {
    fn of(command: &str) -> Result<Self> {
        let folder = TempDir::new()?;
        let output = Command::new(PROGRAM)
            .current_dir(&folder)
            .args(shlex::split(command).unwrap_or_default())
            .args("cores=free --rounds 1 --export .".split(' '))
            .output()?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );

        let mut csv = csv::Reader::from_path(folder.path().join("results.csv"))?;
        let lines = csv.deserialize().collect::<Result<_, _>>()?;
        Ok(Self { folder, lines })
    }

    /// Fails unless there are so many rows, each with intervals.
    fn courses(&self, count: usize) -> Vec<Course<'_>> {
        let rows = self
            .lines
            .chunk_by(|_, next| !next["interval_end_s"].is_empty());
        let courses = Vec::from_iter(rows.map(|lines| Course(Vec::from_iter(&lines[1..]))));
        let is_whole = courses.len() == count && courses.iter().all(|course| !course.0.is_empty());
        assert!(is_whole, "{:?}", Vec::from_iter(self.totals()));
        courses
    }

    fn totals(&self) -> impl Iterator<Item = &Line> {
        self.lines
            .iter()
            .filter(|line| line.get("interval_end_s").is_none_or(String::is_empty))
    }

    fn assert_figure(&self, name: &str, texts: &[&str]) {
        let figure =
            fs::read_to_string(self.folder.path().join(format!("{name}.svg"))).expect(name);
        for text in texts {
            assert!(figure.contains(text), "{text} in {figure}");
        }
    }
}

impl Course<'_> {
    fn values(&self, column: &str) -> impl Iterator<Item = f64> {
        let name = format!("interval_{column}");
        self.0
            .iter()
            .filter_map(move |line| line[&name].parse().ok())
    }

    fn highest(&self, column: &str) -> f64 {
        self.values(column).fold(0.0, f64::max)
    }

    /// The intervals before that of an event, and the others.
    fn split_at(&self, event: &str) -> (Self, Self) {
        let index = self
            .0
            .iter()
            .position(|line| line["interval_events"].contains(event));
        let (before, after) = self.0.split_at(index.expect(event));
        (Self(before.to_vec()), Self(after.to_vec()))
    }

    /// Whether it is so long that even a starved thread has had its turn.
    fn is_long(&self) -> bool {
        self.0.len() >= 10
    }
}

#[test]
fn stall_appears_at_its_time_and_with_its_size() -> Result<()> {
    let paper = Paper::of(
        "latency server=dovetail keys=10 rate=500 client-threads=2 seconds=2 'events=0.3 DEBUG SLEEP 0.5'",
    )?;
    let (_, after) = paper.courses(1)[0].split_at("DEBUG SLEEP 0.5");
    if after.is_long() {
        // The requests that wait for all of it are answered at its end, five intervals after its start or later.
        assert!(
            after.values(THROUGHPUT).filter(|&rate| rate == 0.0).count() >= 3,
            "{after:?}"
        );
        assert!(
            Course(after.0[4..].to_vec()).highest("max_latency_us") > 450e3,
            "{after:?}"
        );
    }
    paper.assert_figure("latency-over-time", &["DEBUG SLEEP 0.5", "Server CPU (%)"]);
    Ok(())
}

#[test]
fn save_has_latency_and_memory_for_each_method_and_a_peer() -> Result<()> {
    let paper = Paper::of(&format!(
        "latency server=dovetail,other --peer \"other='{PROGRAM}' serve\" snapshot=fork,slices workload=set keys=100 bytes=1k \
         compressibility=50% rate=500 seconds=1 'events=0.2 BGSAVE' --y p99_latency_us,memory_mb"
    ))?;
    // This peer has the directive too.
    for course in paper.courses(4) {
        assert!(!course.split_at("BGSAVE").1.0.is_empty());
        assert!(course.highest("memory_mb") > 1.0, "{course:?}");
        assert_eq!(course.values("errors_per_s").sum::<f64>(), 0.0);
    }
    paper.assert_figure(
        "latency-over-time",
        &["BGSAVE", "99 latency", "Memory (MB)", "slices"],
    );
    Ok(())
}

#[test]
fn clients_fail_from_the_kill_until_the_promotion() -> Result<()> {
    let paper = Paper::of(
        "latency server=dovetail workload=set ack=async,quorum keys=10 clients=4 rate=200 seconds=3 'events=0.3 kill ; 0.8 promote' \
         --y throughput_k_ops_per_s,errors_per_s",
    )?;
    for course in paper.courses(2) {
        let ((_, killed), (_, promoted)) = (course.split_at("kill"), course.split_at("promote"));
        let outage = Course(killed.0[..killed.0.len() - promoted.0.len()].to_vec());
        if outage.0.len() >= 4 {
            assert!(killed.highest("errors_per_s") > 0.0, "{killed:?}");
            assert!(
                outage.values(THROUGHPUT).any(|rate| rate == 0.0),
                "{outage:?}"
            );
        }
        assert!(
            !promoted.is_long() || promoted.highest(THROUGHPUT) > 0.0,
            "{promoted:?}"
        );
    }
    paper.assert_figure(
        "latency-over-time",
        &["kill", "promote", "Errors/s", "quorum"],
    );
    Ok(())
}

#[test]
fn each_policy_has_a_hit_ratio_when_the_hot_keys_move() -> Result<()> {
    let paper = Paper::of(
        "requests server=dovetail workload=read-through maxmemory=8mb keys=100k bytes=1k distribution=zipf pipeline=16 clients=2 \
         maxmemory-policy=allkeys-lru,allkeys-s3fifo warm-up=0 'phases=0.5 ; 0.5 hot-keys=50%' --y hit_ratio_percent",
    )?;
    for course in paper.courses(2) {
        assert_eq!(course.split_at("hot-keys=50%").0.0.len(), 5);
        // The cache starts empty.
        assert!(
            course
                .values("hit_ratio_percent")
                .next()
                .is_some_and(|ratio| ratio < 100.0),
            "{course:?}"
        );
    }
    paper.assert_figure(
        "requests-over-time",
        &["hot-keys=50%", "Hit ratio (%)", "S3-FIFO"],
    );
    Ok(())
}

#[test]
fn backlog_of_a_burst_reaches_into_the_next_phase() -> Result<()> {
    // The server needs a second for the 200 requests of the burst.
    let paper = Paper::of(
        "latency server=dovetail poller=poll,select keys=10 clients=1 arrivals=uniform enable-debug-command=yes \
         \"phases=0.2 rate=20 ; 0.1 rate=2k 'workload=DEBUG SLEEP 0.005' ; 1.5 rate=20\"",
    )?;
    for course in paper.courses(2) {
        let (_, calm) = course.split_at("rate=20");
        assert!(calm.highest("max_latency_us") > 800e3, "{calm:?}");
    }
    paper.assert_figure("latency-over-time", &["rate=2k", "select"]);
    Ok(())
}

#[test]
fn search_finds_a_rate_only_if_the_limit_can_be_kept() -> Result<()> {
    let paper = Paper::of(
        "latency server=dovetail workload=set persistence=none,aof-no keys=10 latency-limit=0.001,10k percentile=50 seconds=0.05 warm-up=0",
    )?;
    assert_eq!(paper.lines.len(), 4);
    for line in &paper.lines {
        let rate: f64 = line["highest_rate_within_the_limit_k_ops_per_s"].parse()?;
        assert!(line["latency_limit"] == "10000" || rate == 0.0, "{line:?}");
        assert_eq!(
            rate == 0.0,
            line["notes"].contains("no rate from 400"),
            "{line:?}"
        );
    }
    paper.assert_figure("latency-highest-rate-within-the-limit-k-ops-s", &["aof-no"]);
    Ok(())
}

#[test]
fn servers_can_be_added_paused_and_restarted() -> Result<()> {
    let events = "0 add-replica ; 0.2 replica1 pause ; 0.3 resume ; 0.4 replica1 CONFIG SET hz 20 ; 0.5 kill ; 0.6 restart ; 1.8 pause";
    let paper = Paper::of(&format!(
        "requests server=dovetail workload=set persistence=aof keys=10 clients=2 seconds=2 'events={events}'"
    ))?;
    let course = &paper.courses(1)[0];
    let marks = course
        .0
        .iter()
        .flat_map(|line| line["interval_events"].split_terminator("; "));
    let expected = events
        .split(" ; ")
        .filter_map(|event| Some(event.split_once(' ')?.1));
    assert_eq!(Vec::from_iter(marks), Vec::from_iter(expected));
    assert!(paper.totals().all(|line| line["valid"] == "true"));
    Ok(())
}

#[test]
fn each_round_has_its_intervals_also_when_it_is_read_again() -> Result<()> {
    let folder = TempDir::new()?;
    let measure = "requests server=dovetail keys=10 seconds=0.2 interval=0.05 cores=free --rounds 2 --json run.json --export first";
    for line in [measure, "compare run.json --export again"] {
        let output = Command::new(PROGRAM)
            .current_dir(&folder)
            .args(line.split(' '))
            .output()?;
        ensure!(output.status.success(), "{output:?}");
    }

    let intervals = |export: &str| -> Result<Vec<Line>> {
        let mut csv = csv::Reader::from_path(folder.path().join(export).join("results.csv"))?;
        let mut lines: Vec<Line> = csv.deserialize().collect::<Result<_, _>>()?;
        lines.retain(|line| !line["interval_end_s"].is_empty());
        Ok(lines)
    };
    let first = intervals("first")?;
    assert_eq!(first, intervals("again")?);
    assert_eq!(
        BTreeSet::from_iter(first.iter().map(|line| &line["round"])).len(),
        2
    );
    assert!(first.iter().all(|line| line[THROUGHPUT].is_empty()));
    Ok(())
}

#[test]
fn event_that_cannot_happen_is_an_error_before_the_data_are_written() {
    for (events, part) in [
        ("0 kil", "nor one of kill, pause"),
        ("0 CONFIG STE hz 1", "no subcommand 'STE'"),
        ("0 replica1 kill", "give replicas=1"),
        ("5 BGSAVE", "the load ends before"),
    ] {
        // The preload would fail with another error.
        let line = format!(
            "requests server=dovetail keys=10 preload=NOSUCH seconds=0.1 'events={events}'"
        );
        let error = Paper::of(&line).err().expect(events).to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn error_reply_to_an_event_fails_the_run() {
    let line = "requests server=dovetail keys=10 seconds=0.1 'events=0 SELECT 99'";
    let error = Paper::of(line).err().expect(line).to_string();
    assert!(
        error.contains("the event 'SELECT 99' has failed: ERR"),
        "{error}"
    );
}

#[test]
fn a_replica_that_crashes_fails_the_run() {
    let command = "latency server=dovetail keys=100 rate=200 seconds=0.5 replicas=1 'events=0.1 replica1 DEBUG SEGFAULT'";
    assert!(Paper::of(command).is_err());
}

#[test]
fn a_command_can_wait_for_its_paused_server_to_resume() -> Result<()> {
    let events = "0.1 pause ; 0.2 SET a b ; 0.2 resume";
    let paper = Paper::of(&format!(
        "latency server=dovetail keys=100 rate=200 seconds=0.5 'events={events}'"
    ))?;
    paper.courses(1);
    Ok(())
}
