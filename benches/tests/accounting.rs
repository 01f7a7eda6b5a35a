//! Checks the figures of the benchmarks against the kernel's own accounting: `cargo x test accounting`.
//!
//! The kernel adds all that a process tree has used to the shell that waits for it, so no thread or child can be missed.
//! That total includes the setup. Each check therefore makes a small and a large run, and compares the differences.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::process::TempDir;
use serde_json::Value;

const BENCH: &str = env!("CARGO_BIN_EXE_dovetail-bench");
/// How far a figure may be from the kernel's. The setup does not cost exactly the same twice.
const TOLERANCE: f64 = 0.1;
const TICKS_PER_SECOND: f64 = 100.0;
/// Runs its arguments. Prints the user and system ticks of their process tree, and the bytes that it has written.
const ACCOUNTANT: &str = r#""$@" >/dev/null && cut -d ' ' -f 16,17 /proc/$$/stat && sed -n 's/^write_bytes://p' /proc/$$/io"#;

/// One round of a benchmark: the row that it reports, and what the kernel has charged for it.
struct Run {
    row: Value,
    cpu_seconds: f64,
    written_bytes: f64,
}

impl Run {
    /// Measures the built-in server as a peer, because a peer has no second run for a power failure.
    fn of(line: &str) -> Result<Self> {
        // The system's temporary directory may be a tmpfs, where writes do not count.
        let folder = TempDir::new_in(std::path::Path::new(env!("CARGO_TARGET_TMPDIR")))?;
        let output = Command::new("sh")
            .current_dir(folder.path())
            .args(["-c", ACCOUNTANT, "sh", BENCH])
            .args(line.split(' '))
            .args("server=own cores=free --rounds 1 --dir . --json run.json".split(' '))
            .args(["--peer", &format!("own={BENCH} serve")])
            .output()?;
        ensure!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );

        let totals = String::from_utf8(output.stdout)?;
        let mut numbers = totals.split_whitespace().flat_map(str::parse::<f64>);
        let mut next = || numbers.next().context("the kernel reports no totals");
        let record: Value = serde_json::from_slice(&fs::read(folder.path().join("run.json"))?)?;
        Ok(Self {
            row: record["sections"][0]["rows"][0].clone(),
            cpu_seconds: (next()? + next()?) / TICKS_PER_SECOND,
            written_bytes: next()?,
        })
    }

    fn metric(&self, label: &str) -> Result<f64> {
        let mut metrics = self.row["metrics"].as_array().into_iter().flatten();
        let metric = metrics.find(|metric| metric["label"] == label);
        let value = metric.and_then(|metric| metric["values"][0].as_f64());
        value.with_context(|| format!("no '{label}' in {}", self.row))
    }
}

#[expect(
    clippy::print_stderr,
    reason = "the suite's log shows how close the figures are"
)]
fn ensure_close(what: &str, reported: f64, charged: f64) -> Result<()> {
    let line = format!("{what}: reported {reported:.2}, charged by the kernel {charged:.2}");
    eprintln!("{line}");
    ensure!((reported / charged - 1.0).abs() <= TOLERANCE, line);
    Ok(())
}

#[test]
fn cpu_time_covers_all_threads_and_children() -> Result<()> {
    // With snapshots the load is light, so that they take most of the CPU time.
    for (settings, seconds) in [
        ("keys=1k persistence=none", 5.0),
        ("keys=1k persistence=aof-always", 5.0),
        ("keys=1k threads=2 io-threads-always-active=yes", 5.0),
        (
            "keys=200k clients=1 rtt=100 persistence=rdb snapshot=fork",
            60.0,
        ),
        (
            "keys=200k clients=1 rtt=100 persistence=rdb snapshot=slices",
            60.0,
        ),
    ] {
        let measure = |seconds: f64| {
            let run = Run::of(&format!(
                "requests workload=set {settings} seconds={seconds}"
            ))?;
            let requests = 1e3 * run.metric("throughput, k ops/s")? * seconds;
            let us_each =
                run.metric("server CPU time per request, us")? + run.metric("client CPU us")?;
            anyhow::Ok((requests * us_each / 1e6, run.cpu_seconds))
        };
        let (small, large) = (measure(0.5)?, measure(seconds)?);
        ensure_close(settings, large.0 - small.0, large.1 - small.1)?;
    }
    Ok(())
}

#[test]
fn bytes_per_write_cover_the_aof() -> Result<()> {
    let measure = |seconds: f64| {
        let run = Run::of(&format!(
            "fsync appendfsync=everysec keys=1k seconds={seconds}"
        ))?;
        let requests = 1e3 * run.metric("throughput, k SETs/s")? * seconds;
        anyhow::Ok((requests * run.metric("disk B/op")?, run.written_bytes))
    };
    let (small, large) = (measure(0.5)?, measure(8.0)?);
    ensure_close("bytes of the AOF", large.0 - small.0, large.1 - small.1)
}

#[test]
fn bytes_of_a_cycle_cover_the_snapshot() -> Result<()> {
    for method in ["fork", "slices"] {
        let measure = |keys: &str| {
            let run = Run::of(&format!(
                "snapshots snapshot={method} rate=1k seconds=0.2 keys={keys}"
            ))?;
            let bytes = run.metric("bytes written per SET over a cycle")?
                * run.metric("SETs in the cycle")?;
            anyhow::Ok((bytes, run.written_bytes))
        };
        let (small, large) = (measure("1k")?, measure("100k")?);
        ensure_close(method, large.0 - small.0, large.1 - small.1)?;
    }
    Ok(())
}
