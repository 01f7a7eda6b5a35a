//! Starts in unusual folders, as accidents, other servers and operators leave them: the server must load the
//! right data, or refuse with the reason.

mod crossed;
mod damage;
mod default_aof;
mod file_types;
mod locking;
mod manifests;
mod records;
mod renamed;
mod scripts;
mod torn_logs;
mod two_copies;

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{
    aof_folder, contents, ensure_same, records, refused, start_in_dir, stop, strings, write_aof,
};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::{TempDir, tail};
use dovetail_tests::programs::run;
use dovetail_tests::{Launch, Setup};

/// The name of the only increment in most cases.
const INCR: &str = "appendonly.aof.1.incr.aof";
/// The name of a base with commands.
const BASE: &str = "appendonly.aof.1.base.aof";
/// The name of a base that is a snapshot.
const SNAPSHOT: &str = "appendonly.aof.1.base.rdb";
/// The name of the record of the AOF's server and its last snapshot.
const RECORD: &str = "appendonly.aof.owner";

/// A manifest with one increment.
const LONE: &str = "file appendonly.aof.1.incr.aof seq 1 type i\n";
/// A manifest with a base of commands and an increment.
const PAIR: &str = "file appendonly.aof.1.base.aof seq 1 type b\n\
                    file appendonly.aof.1.incr.aof seq 1 type i\n";
/// A manifest with a snapshot and an increment.
const HYBRID: &str = "file appendonly.aof.1.base.rdb seq 1 type b\n\
                      file appendonly.aof.1.incr.aof seq 1 type i\n";

/// A snapshot of Redis 7.0 in which `a` is `redis`. It has no checksum.
const OF_REDIS: &[u8] =
    b"REDIS0010\xfa\x09redis-ver\x067.0.15\xfe\x00\x00\x01a\x05redis\xff\0\0\0\0\0\0\0\0";

/// The files of a folder before the start.
#[derive(Default)]
struct Folder<'a> {
    manifest: Option<String>,
    files: Vec<(&'a str, Vec<u8>)>,
}

impl<'a> Folder<'a> {
    fn new(manifest: &str) -> Self {
        Self {
            manifest: Some(manifest.to_owned()),
            files: Vec::new(),
        }
    }

    fn file(mut self, name: &'a str, bytes: impl Into<Vec<u8>>) -> Self {
        self.files.push((name, bytes.into()));
        self
    }

    fn make(&self) -> Result<TempDir> {
        let dir = TempDir::new()?;
        let files: Vec<(&str, &[u8])> = self
            .files
            .iter()
            .map(|(name, bytes)| (*name, bytes.as_slice()))
            .collect();
        let text = self.manifest.as_deref().unwrap_or_default();
        write_aof(dir.path(), text, &files)?;
        if self.manifest.is_none() {
            fs::remove_file(aof_folder(dir.path()).join("appendonly.aof.manifest"))?;
        }
        Ok(dir)
    }
}

fn logging(setup: &Setup) -> Launch {
    setup.launch().option("appendonly", "yes")
}

/// A server whose configuration says nothing about persistence.
fn unconfigured(setup: &Setup) -> Launch {
    Launch::bare(&setup.program).option("bind", "127.0.0.1")
}

/// Checks that the server loads this dataset, that writes work, and that everything is there after a restart.
fn loads(launch: &Launch, dir: TempDir, expected: &[(&str, &str)]) -> Result<(TempDir, String)> {
    let server = start_in_dir(launch, dir)?;
    let log = server.log();
    let mut client = server.client()?;
    ensure_same(&strings(expected), &contents(&mut client)?)?;
    client.expect("SET added 1", "+OK\r\n")?;
    let mut expected = strings(expected);
    expected.extend(strings(&[("added", "1")]));
    let server = start_in_dir(launch, stop(server)?).context("the second start")?;
    ensure_same(&expected, &contents(&mut server.client()?)?).context("the second start")?;
    Ok((stop(server)?, log))
}

/// Checks that the server refuses to start with these error texts, and changes no file.
fn refuses(launch: &Launch, dir: TempDir, reasons: &[&str]) -> Result<String> {
    let before = listing(dir.path())?;
    let refusal = refused(launch, dir)?;
    for word in reasons {
        ensure!(
            refusal.log.contains(word),
            "{word:?} is not in the log, which ends with:\n{}",
            tail(&refusal.log)
        );
    }
    ensure!(
        listing(refusal.dir.path())? == before,
        "the folder has changed"
    );
    Ok(refusal.log)
}

/// Like `refuses`, and the error must also contain the file and an offset in this range.
fn refuses_at(
    launch: &Launch,
    dir: TempDir,
    reasons: &[&str],
    file: &str,
    at: Range<usize>,
) -> Result<()> {
    let refusal = refused(launch, dir)?;
    for word in reasons {
        ensure!(
            refusal.log.contains(word),
            "{word:?} is not in the log, which ends with:\n{}",
            tail(&refusal.log)
        );
    }
    refusal.ensure_log_names(file, at.start as u64..at.end as u64)
}

/// Runs the command that the `log` of a refused start prints, exactly as it is printed, and agrees to its question.
pub(crate) fn run_advice(log: &str) -> Result<()> {
    let (_, advice) = log.split_once("run: ").with_context(|| log.to_owned())?;
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", advice.lines().next().unwrap_or_default()]);
    run(shell.env("PATH", "/nowhere"), b"y\n").map(drop)
}

/// All files in a folder, except for the output of the server.
fn listing(dir: &Path) -> Result<Vec<(String, Vec<u8>)>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_dir() {
            let inner = listing(&entry.path())?;
            all.extend(inner.into_iter().map(|(n, b)| (format!("{name}/{n}"), b)));
        } else if name != "stdout.log" {
            all.push((name, fs::read(entry.path())?));
        }
    }
    all.sort();
    Ok(all)
}

/// A log that sets two keys.
fn two() -> Vec<u8> {
    records(&["SELECT 0", "SET a 1", "SET b 2"])
}

/// A snapshot of redis-server with the key `a` = 1.
fn snapshot() -> Result<Vec<u8>> {
    let server = launch_redis7()?.start()?;
    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    client.expect("SAVE", "+OK\r\n")?;
    Ok(fs::read(server.dir().join("dump.rdb"))?)
}
