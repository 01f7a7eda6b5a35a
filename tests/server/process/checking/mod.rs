//! Compares `dovetail-check` with the checkers of Redis 7.0 on valid and damaged files of redis-server.

mod converting;
mod like_the_server;
mod logs;
mod newer_servers;
mod restoring;
mod snapshots;
mod truncating;

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use dovetail_tests::oracle::{launch_redis7, redis7_program};
use dovetail_tests::process::{TempDir, exit_code};
use dovetail_tests::setup::{ShortError, checker};
use dovetail_tests::{Client, Server, until};

/// The output and exit code of a checker.
#[derive(Debug)]
struct Answer {
    code: i32,
    out: String,
    err: String,
}

impl Answer {
    /// Whether standard output contains these words in order, with any spaces between them.
    fn has_words(&self, words: &str) -> bool {
        let spaced = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        spaced(&self.out).contains(&spaced(words))
    }

    /// Checks the exit code, and that the output contains all these texts.
    fn expect(&self, code: i32, all: &[&str]) -> Result<()> {
        ensure!(self.code == code, "not {code}: {}", self.shown());
        for words in all {
            ensure!(self.has_words(words), "no {words:?}: {}", self.shown());
        }
        Ok(())
    }

    fn shown(&self) -> String {
        format!("exit code {}\n{}\n{}", self.code, self.out, self.err)
    }
}

fn run(program: &Path, args: &[&str], path: &Path, input: &str) -> Result<Answer> {
    let mut child = Command::new(program)
        .args(args)
        .arg(path)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("running {}", program.display()))?;
    let mut stdin = child.stdin.take().context("its input is a pipe")?;
    // A program that asks no question may have ended already.
    stdin.write_all(input.as_bytes()).ok();
    drop(stdin);
    let output = child.wait_with_output()?;
    Ok(Answer {
        code: exit_code(output.status),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

/// Runs `dovetail-check` with empty standard input.
fn check(args: &[&str], path: &Path) -> Result<Answer> {
    check_answering(args, path, "")
}

fn check_answering(args: &[&str], path: &Path, input: &str) -> Result<Answer> {
    run(&checker()?, args, path, input)
}

/// Runs one of the checkers of Redis 7.0.
fn run_redis_checker(name: &str, args: &[&str], path: &Path, input: &str) -> Result<Answer> {
    let program = redis7_program(name)?;
    run(&program, args, path, input)
}

/// Checks that `dovetail-check` and redis-check-aof agree on whether a log is valid; returns whether it is.
fn agrees_on_log(path: &Path) -> Result<bool> {
    let ours = check(&[], path)?;
    let theirs = run_redis_checker("redis-check-aof", &[], path, "")?;
    ensure!(
        (ours.code == 0) == (theirs.code == 0),
        "{}: {}\nredis-check-aof: {}",
        path.display(),
        ours.shown(),
        theirs.shown()
    );
    Ok(ours.code == 0)
}

/// Checks that `dovetail-check` and redis-check-rdb agree on whether a snapshot is valid; returns whether it
/// is.
fn agrees_on_snapshot(path: &Path) -> Result<bool> {
    let ours = check(&[], path)?;
    let theirs = run_redis_checker("redis-check-rdb", &[], path, "")?;
    ensure!(
        (ours.code == 0) == (theirs.code == 0),
        "{}: {}\nredis-check-rdb: {}",
        path.display(),
        ours.shown(),
        theirs.shown()
    );
    Ok(ours.code == 0)
}

/// Writes these bytes to a file in a new folder.
fn file_of(name: &str, bytes: &[u8]) -> Result<(TempDir, PathBuf)> {
    let dir = TempDir::new()?;
    let path = dir.path().join(name);
    fs::write(&path, bytes)?;
    Ok((dir, path))
}

/// Sends commands, one per line; fails if one replies with an error.
fn send(client: &mut Client, lines: &[&str]) -> Result<()> {
    for line in lines {
        let reply = client.say(line)?;
        ensure!(!reply.is_error(), "{line}: {reply}");
    }
    Ok(())
}

/// A redis-server with an append-only log: a snapshot as base, and some commands after it. Returns the server
/// and the path of the log.
fn with_log() -> Result<(Server, PathBuf)> {
    let launch = launch_redis7()?
        .option("appendonly", "yes")
        .option("appendfsync", "always")
        .option("aof-timestamp-enabled", "yes");
    let server = launch.start()?;
    let mut client = server.client()?;
    send(
        &mut client,
        &["SET base 1", "RPUSH list a b c", "BGREWRITEAOF"],
    )?;
    client.await_info("the end of the rewrite", |info| {
        Ok(info.number("aof_rewrite_in_progress")? == 0
            && info.number("aof_rewrite_scheduled")? == 0
            && info.get("aof_base_size").is_some()
            && info.number("aof_rewrites")? > 0)
    })?;
    send(
        &mut client,
        &[
            "SET first value",
            "MULTI",
            "INCR counter",
            "INCR counter",
            "EXEC",
            "SELECT 3",
            "SET elsewhere value",
        ],
    )?;
    let folder = server.dir().join("appendonlydir");
    // redis-server writes a timestamp with the first command of every second.
    let log = file_in(&folder, ".incr.aof")?;
    let mut before = String::new();
    until("a timestamp in the log", || {
        let now = client.say("TIME")?.items().context("two words")?[0].text();
        if now != before {
            send(&mut client, &["SET last valuevaluevalue"])?;
            before = now;
        }
        let text = fs::read(&log)?;
        let has_time = text.windows(4).any(|part| part == b"#TS:");
        Ok(has_time.then_some(()))
    })?;
    Ok((server, folder))
}

/// The only file in a folder whose name ends with `suffix`.
fn file_in(folder: &Path, suffix: &str) -> Result<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(suffix) {
            found.push(path);
        }
    }
    ensure!(found.len() == 1, "{suffix}: {found:?}");
    found.pop().context("there is one")
}

/// Copies the files of a folder to a new one.
fn copy_of(folder: &Path) -> Result<TempDir> {
    let dir = TempDir::new()?;
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().context("a file has a name")?;
        fs::copy(&path, dir.path().join(name))?;
    }
    Ok(dir)
}

#[test]
fn a_wrong_command_line_has_its_own_exit_code() -> Result<(), ShortError> {
    let nowhere = Path::new("/nowhere/dump.rdb");
    let wrong: [(&[&str], &Path); 4] = [
        (&["--nosuch"], nowhere),
        (&["--fix", "--truncate-to-timestamp", "1"], nowhere),
        (&[], nowhere),
        (&[], Path::new("/dev/null")),
    ];
    for (args, path) in wrong {
        check(args, path)?.expect(2, &[])?;
    }
    let (_dir, path) = file_of("what", b"\x7fELF")?;
    check(&[], &path)?.expect(2, &["neither its content nor its name"])?;
    let help = check(&["--help"], &path)?;
    help.expect(0, &["0 intact", "1 damaged", "2 cannot be read", "--fix"])?;
    Ok(())
}

#[test]
fn the_exit_code_is_that_of_the_worst_file() -> Result<(), ShortError> {
    let (_dir, whole) = file_of("whole.aof", b"*1\r\n$4\r\nPING\r\n")?;
    let (_dir, torn) = file_of("torn.aof", b"*1\r\n$4\r\nPI")?;
    let whole = whole.to_string_lossy().into_owned();
    check(&[&whole], &torn)?.expect(1, &["whole.aof: intact", "torn.aof: torn"])?;
    check(&[&whole], Path::new(&whole))?.expect(0, &[])?;
    check(&[&whole, &torn.to_string_lossy()], Path::new("/nowhere"))?.expect(2, &[])?;
    Ok(())
}
