//! Helpers for tests of persistence: starts in a folder with data, comparisons of whole datasets, and log
//! files.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};

use crate::client::Client;
use crate::deadline::{TIMEOUT, until};
use crate::process::{LOG_FILE, Launch, Server, TempDir, exit_code, free_port, tail};
use crate::setup::{Setup, is_long, usable_pollers};
use crate::value::{Value, escape, request};

/// A setup for a case that runs with one poller only. Different values of `turn` choose different pollers
/// among those that this machine and `DOVETAIL_POLLERS` allow.
///
/// # Errors
/// When the subject is missing, or no poller is allowed.
pub fn setup(turn: usize) -> Result<Setup> {
    let mut setups = Vec::new();
    for poller in usable_pollers() {
        setups.extend(Setup::new(poller)?);
    }
    ensure!(!setups.is_empty(), "DOVETAIL_POLLERS allows no poller");
    Ok(setups.swap_remove(turn % setups.len()))
}

/// The seed of a test: `DOVETAIL_SEED` if it is set, the clock in long runs, and otherwise always the same.
///
/// # Errors
/// When `DOVETAIL_SEED` is not a number.
pub fn seed() -> Result<u64> {
    match std::env::var("DOVETAIL_SEED") {
        Ok(text) => text
            .parse()
            .with_context(|| format!("DOVETAIL_SEED is {text:?}")),
        Err(_) if is_long() => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
            Ok(now.as_secs() * 1_000_000 + u64::from(now.subsec_micros()))
        }
        Err(_) => Ok(4),
    }
}

/// The result of starting a server.
#[derive(Debug)]
pub enum Start {
    /// The server answers.
    Up(Server),
    /// The server has ended by itself.
    Refused(Refusal),
}

/// A server that has refused to start.
#[derive(Debug)]
pub struct Refusal {
    /// The exit code, or 128 and the signal's number.
    pub code: i32,
    /// Its output.
    pub log: String,
    /// Its folder.
    pub dir: TempDir,
}

/// Starts a server in a folder and waits until it answers or ends. Removes its old output first.
///
/// # Errors
/// When it does neither in time.
pub fn start_in(launch: &Launch, mut dir: TempDir) -> Result<Start> {
    for _ in 0..5 {
        fs::remove_file(dir.path().join(LOG_FILE)).unwrap_or_default();
        let mut server = launch.spawn_in(dir, free_port()?)?;
        let Some(code) = ended_before_ready(&mut server)? else {
            server.wait_ready()?;
            return Ok(Start::Up(server));
        };
        let log = server.log();
        dir = server.into_dir();
        if !log.contains("Failed listening on port") {
            return Ok(Start::Refused(Refusal { code, log, dir }));
        }
    }
    bail!("another process took the free port, five times in a row")
}

/// Starts a server in a folder with data.
///
/// # Errors
/// When it does not start; the error shows its log.
pub fn start_in_dir(launch: &Launch, dir: TempDir) -> Result<Server> {
    match start_in(launch, dir)? {
        Start::Up(server) => Ok(server),
        Start::Refused(Refusal { code, log, .. }) => {
            bail!(
                "it doesn't start (exit code {code}); its log ends with:\n{}",
                tail(&log)
            )
        }
    }
}

/// Starts a server in a folder with bad data: it must end by itself with an error, and not crash.
///
/// # Errors
/// When it starts or crashes.
pub fn refused(launch: &Launch, dir: TempDir) -> Result<Refusal> {
    match start_in(launch, dir)? {
        Start::Up(server) => bail!("it starts; its log ends with:\n{}", tail(&server.log())),
        Start::Refused(refusal) => {
            refusal.ensure_clean_exit()?;
            Ok(refusal)
        }
    }
}

/// Runs the command that a refused start has printed for the server whose description contains `author`.
///
/// # Errors
/// When it has printed none, or that command fails.
pub fn name_author(refusal: &Refusal, author: &str) -> Result<()> {
    let mut choices = refusal
        .log
        .split("For ")
        .filter_map(|it| it.split_once(", run `"));
    let choice = choices.find(|(server, _)| server.contains(author));
    let (_, rest) =
        choice.with_context(|| format!("no choice for {author}:\n{}", tail(&refusal.log)))?;
    let (command, _) = rest.split_once('`').context("the end of the command")?;
    let status = Command::new("sh").args(["-c", command]).status()?;
    ensure!(status.success(), "{command}: {status}");
    Ok(())
}

/// Shuts a server down without a snapshot, so that only its complete log remains.
///
/// # Errors
/// When it does not end with exit code 0.
pub fn stop(mut server: Server) -> Result<TempDir> {
    let mut client = server.client()?;
    client.send(&["SHUTDOWN", "NOSAVE"])?;
    let rest = client.read_to_close()?;
    ensure!(rest.is_empty(), "SHUTDOWN: {}", escape(&rest));
    let code = server.wait_exit()?;
    ensure!(code == 0, "exit code {code}:\n{}", tail(&server.log()));
    Ok(server.into_dir())
}

impl Refusal {
    /// Checks that the server has refused with an error, and not crashed.
    ///
    /// # Errors
    /// When it has crashed; the error shows the end of its log.
    pub fn ensure_clean_exit(&self) -> Result<()> {
        let words = ["panicked at", "BUG REPORT", "ASSERTION FAILED"];
        let crashed = words.iter().any(|word| self.log.contains(word));
        ensure!(
            (1..127).contains(&self.code) && !crashed,
            "it crashed (exit code {}); its log ends with:\n{}",
            self.code,
            tail(&self.log)
        );
        Ok(())
    }

    /// Checks that the log names this file, and an offset within `at`.
    ///
    /// # Errors
    /// When it does not; the error shows the end of the log.
    pub fn ensure_log_names(&self, file: &str, at: Range<u64>) -> Result<()> {
        ensure!(
            self.log.contains(file),
            "the log doesn't name {file}; it ends with:\n{}",
            tail(&self.log)
        );
        ensure!(
            offsets(&self.log)
                .iter()
                .any(|offset| at.contains(offset) || *offset == at.start),
            "the log names no offset in {at:?}; it ends with:\n{}",
            tail(&self.log)
        );
        Ok(())
    }
}

/// The numbers that follow the words `offset` and `byte` in a log.
#[must_use]
pub fn offsets(log: &str) -> Vec<u64> {
    let words: Vec<&str> = log
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty())
        .collect();
    words
        .windows(2)
        .filter(|pair| ["offset", "byte"].contains(&pair[0]))
        .filter_map(|pair| pair[1].parse().ok())
        .collect()
}

/// Collects the failures of the rows of a table, so that one test run shows all of them.
#[derive(Debug, Default)]
pub struct Findings {
    rows: usize,
    wrong: Vec<String>,
}

impl Findings {
    /// Records the result of one row.
    pub fn row(&mut self, name: &str, verdict: Result<()>) {
        self.rows += 1;
        if let Err(error) = verdict {
            self.wrong.push(format!("- {name}: {error:#}"));
        }
    }

    /// Fails if any row has failed.
    ///
    /// # Errors
    /// Lists all failures.
    pub fn verdict(self) -> Result<()> {
        ensure!(
            self.wrong.is_empty(),
            "{} of {} rows:\n{}",
            self.wrong.len(),
            self.rows,
            self.wrong.join("\n")
        );
        Ok(())
    }
}

fn ended_before_ready(server: &mut Server) -> Result<Option<i32>> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let ended = server.poll_exit()?;
        if server.log().contains("Ready to accept") {
            return Ok(None);
        }
        if let Some(status) = ended {
            return Ok(Some(exit_code(status)));
        }
        ensure!(
            Instant::now() < deadline,
            "the server neither starts nor ends; its log ends with:\n{}",
            tail(&server.log())
        );
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
}

/// The content of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyContent {
    /// The reply to TYPE.
    pub kind: String,
    /// The value. The elements of sets and hashes are sorted.
    pub value: Value,
    /// The reply to PEXPIRETIME.
    pub deadline: Value,
}

/// All keys of all databases. The libraries of functions are another value, if there are any.
pub type Contents = BTreeMap<(u32, Vec<u8>), KeyContent>;

/// A dataset of strings in database 0 that do not expire.
#[must_use]
pub fn strings(pairs: &[(&str, &str)]) -> Contents {
    let content = |value: &str| KeyContent {
        kind: "string".to_owned(),
        value: Value::bulk(value),
        deadline: Value::Integer(-1),
    };
    let keyed = pairs.iter().map(|(key, value)| {
        let key = key.as_bytes().to_vec();
        ((0, key), content(value))
    });
    keyed.collect()
}

/// Reads all keys of a server. Afterwards the connection uses database 0.
///
/// # Errors
/// When a command fails.
pub fn contents(client: &mut Client) -> Result<Contents> {
    let keyspace = client.info_of("keyspace")?;
    let mut all = Contents::new();
    for (db, _) in keyspace.with_prefix("db") {
        client.expect(&format!("SELECT {db}"), "+OK\r\n")?;
        let keys = client.say("KEYS *")?.items().context("KEYS")?;
        let keys: Vec<Vec<u8>> = keys
            .iter()
            .filter_map(|key| key.bytes().map(<[u8]>::to_vec))
            .collect();
        for batch in keys.chunks(100) {
            let content = read_keys(client, batch)?;
            let db: u32 = db.parse()?;
            all.extend(batch.iter().map(|key| (db, key.clone())).zip(content));
        }
    }
    client.expect("SELECT 0", "+OK\r\n")?;
    let mut libraries = libraries(client)?;
    if !libraries.is_empty() {
        libraries.sort();
        let content = KeyContent {
            kind: "functions".to_owned(),
            value: Value::Array(libraries),
            deadline: Value::Integer(-1),
        };
        all.insert((u32::MAX, Vec::new()), content);
    }
    Ok(all)
}

/// The code of all libraries.
fn libraries(client: &mut Client) -> Result<Vec<Value>> {
    let listed = client.say("FUNCTION LIST WITHCODE")?;
    let code = |library: &Value| library.items()?.pop();
    let libraries = listed.items().context("FUNCTION LIST")?;
    libraries
        .iter()
        .map(|it| code(it).context("the code"))
        .collect()
}

fn read_keys(client: &mut Client, keys: &[Vec<u8>]) -> Result<Vec<KeyContent>> {
    let ask = |word: &[u8]| -> Vec<Vec<Vec<u8>>> {
        keys.iter()
            .map(|key| vec![word.to_vec(), key.clone()])
            .collect()
    };
    let kinds: Vec<String> = client
        .pipeline(&ask(b"TYPE"))?
        .iter()
        .map(Value::text)
        .collect();
    let deadlines = client.pipeline(&ask(b"PEXPIRETIME"))?;
    let mut reads: Vec<Vec<&[u8]>> = Vec::new();
    for (kind, key) in kinds.iter().zip(keys) {
        reads.push(match kind.as_str() {
            "string" => vec![b"GET", key],
            "list" => vec![b"LRANGE", key, b"0", b"-1"],
            "hash" => vec![b"HGETALL", key],
            "set" => vec![b"SMEMBERS", key],
            "zset" => vec![b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"],
            "stream" => vec![b"XRANGE", key, b"-", b"+"],
            other => bail!("{}: the type {other}", key.escape_ascii()),
        });
    }
    let values = client.pipeline(&reads)?;
    let mut all = Vec::new();
    for ((kind, value), deadline) in kinds.into_iter().zip(values).zip(deadlines) {
        let value = sorted(&kind, value)?;
        all.push(KeyContent {
            kind,
            value,
            deadline,
        });
    }
    Ok(all)
}

/// Sorts the elements of unordered values, because servers return them in different orders.
fn sorted(kind: &str, value: Value) -> Result<Value> {
    let is_ordered = matches!(kind, "list" | "stream");
    let Some(mut items) = value.items().filter(|_| !is_ordered) else {
        return Ok(value);
    };
    if kind == "set" {
        items.sort();
        return Ok(Value::Array(items));
    }
    let mut pairs: Vec<Vec<Value>> = items.chunks(2).map(<[Value]>::to_vec).collect();
    if kind == "zset" {
        for pair in &mut pairs {
            // Servers print the same number with different digits.
            let score: f64 = pair[1].text().parse().context("a score")?;
            pair[1] = Value::bulk(&format!("{score:?}"));
        }
    } else {
        pairs.sort();
    }
    Ok(Value::Array(pairs.concat()))
}

/// Compares two datasets.
///
/// # Errors
/// When they differ; the error shows the first different keys.
pub fn ensure_same(expected: &Contents, got: &Contents) -> Result<()> {
    let keys = expected
        .keys()
        .chain(got.keys().filter(|key| !expected.contains_key(key)));
    let mut report = String::new();
    let differing: Vec<_> = keys
        .filter(|key| expected.get(key) != got.get(key))
        .collect();
    for key in differing.iter().take(3) {
        let show = |content: Option<&KeyContent>| {
            content.map_or("nothing".to_owned(), |content| {
                let text = format!(
                    "{} {} until {}",
                    content.kind, content.value, content.deadline
                );
                text.chars().take(300).collect()
            })
        };
        let name = key.1.escape_ascii();
        write!(
            report,
            "\ndb {} {name}: {}\n  not {}",
            key.0,
            show(got.get(key)),
            show(expected.get(key))
        )?;
    }
    ensure!(
        differing.is_empty(),
        "{} of {} keys differ:{report}",
        differing.len(),
        expected.len()
    );
    Ok(())
}

/// Waits until no child process saves or rewrites anything.
///
/// # Errors
/// When that takes too long.
pub fn await_no_child(client: &mut Client) -> Result<()> {
    client.await_field("rdb_bgsave_in_progress", "0")?;
    client.await_field("aof_rewrite_scheduled", "0")?;
    client.await_field("aof_rewrite_in_progress", "0")
}

/// The running child processes of a process, without zombies.
///
/// # Errors
/// When /proc cannot be read.
pub fn children(pid: u32) -> Result<Vec<u32>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let Ok(number) = name.parse::<u32>() else {
            continue;
        };
        // The process may have ended meanwhile.
        let stat = fs::read_to_string(format!("/proc/{number}/stat")).unwrap_or_default();
        let after = stat.rsplit(')').next().unwrap_or_default();
        let mut fields = after.split_whitespace();
        let state = fields.next().unwrap_or_default();
        let parent = fields.next().and_then(|field| field.parse::<u32>().ok());
        if parent == Some(pid) && state != "Z" {
            found.push(number);
        }
    }
    Ok(found)
}

/// A child process of a server. It is killed when this value is dropped.
#[derive(Debug)]
pub struct ChildProcess {
    /// Its process id.
    pub pid: u32,
}

impl ChildProcess {
    /// Kills it.
    ///
    /// # Errors
    /// When it is gone already.
    pub fn kill(self) -> Result<()> {
        ensure!(kill(self.pid)?, "the child {} has already ended", self.pid);
        Ok(())
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        kill(self.pid).map(drop).unwrap_or_default();
    }
}

fn kill(pid: u32) -> Result<bool> {
    send_signal(pid, "KILL")
}

/// Sends a signal by name, such as `TERM`. Returns false if there is no such process.
///
/// # Errors
/// When the shell cannot be run.
pub fn send_signal(pid: u32, signal: &str) -> Result<bool> {
    let status = Command::new("sh")
        .arg("-c")
        .arg(format!("kill -{signal} {pid}"))
        .stderr(Stdio::null())
        .status()
        .context("running kill")?;
    Ok(status.success())
}

/// Waits until a server has a child process.
///
/// # Errors
/// When that takes too long.
pub fn await_child(server: &Server) -> Result<ChildProcess> {
    until("a child process", || {
        let pid = children(server.pid())?.first().copied();
        Ok(pid.map(|pid| ChildProcess { pid }))
    })
}

/// Calls `run` while the child process of a server stands still. Then the child goes on.
///
/// # Errors
/// Those of `run`, and when there is no child.
pub fn with_stopped_child(server: &Server, run: impl FnOnce() -> Result<()>) -> Result<()> {
    let pid = until("a child process", || {
        Ok(children(server.pid())?.first().copied())
    })?;
    ensure!(send_signal(pid, "STOP")?, "the child {pid} has ended");
    let result = run();
    ensure!(send_signal(pid, "CONT")?, "the child {pid} has ended");
    result
}

/// Keeps every disk from preallocating space, for a test that measures, compares or appends to the files of a running or killed server.
#[must_use]
pub fn with_plain_files(launch: Launch) -> Launch {
    launch.option("appendfsync", "everysec")
}

/// The folder of the append-only log in a server's folder.
#[must_use]
pub fn aof_folder(dir: &Path) -> PathBuf {
    dir.join("appendonlydir")
}

/// The lines of the manifest as (name, sequence number, type).
///
/// # Errors
/// When the manifest does not exist or is malformed.
pub fn manifest(dir: &Path) -> Result<Vec<(String, u64, String)>> {
    let path = aof_folder(dir).join("appendonly.aof.manifest");
    let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    text.lines()
        .filter(|line| !line.starts_with("#DT:footer ") && *line != "#DT:own")
        .map(|line| {
            let words: Vec<&str> = line.split(' ').collect();
            ensure!(words.len() >= 6 && words[0] == "file", "{line:?}");
            Ok((words[1].to_owned(), words[3].parse()?, words[5].to_owned()))
        })
        .collect()
}

/// The path of the last incremental log file.
///
/// # Errors
/// When there is none.
pub fn last_increment(dir: &Path) -> Result<PathBuf> {
    let lines = manifest(dir)?;
    let last = lines.iter().rev().find(|(_, _, kind)| kind == "i");
    let (name, ..) = last.context("no increment in the manifest")?;
    Ok(aof_folder(dir).join(name))
}

/// Creates the folder of a log with this manifest and these files.
///
/// # Errors
/// Those of the disk.
pub fn write_aof(dir: &Path, manifest: &str, files: &[(&str, &[u8])]) -> Result<()> {
    let folder = aof_folder(dir);
    fs::create_dir_all(&folder)?;
    fs::write(folder.join("appendonly.aof.manifest"), manifest)?;
    for (name, bytes) in files {
        fs::write(folder.join(name), bytes)?;
    }
    Ok(())
}

/// Copies a server's folder, without its output, and gives one file other bytes.
///
/// # Errors
/// Those of the disk.
pub fn copy_with(from: &Path, file: &str, bytes: &[u8]) -> Result<TempDir> {
    let dir = TempDir::new()?;
    copy(from, dir.path())?;
    fs::write(dir.path().join(file), bytes)?;
    Ok(dir)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            copy(&entry.path(), &target)?;
        } else if entry.file_name() != LOG_FILE {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Encodes commands as records of a log. The words of a command are separated by single spaces.
#[must_use]
pub fn records(commands: &[&str]) -> Vec<u8> {
    commands
        .iter()
        .flat_map(|words| request(&words.split(' ').collect::<Vec<_>>()))
        .collect()
}

/// The offsets at which a log may be truncated: between records, outside of transactions, including the
/// beginning and the end.
///
/// # Errors
/// When the log contains anything but records and annotations.
pub fn boundaries(log: &[u8]) -> Result<Vec<usize>> {
    let mut at = 0;
    let mut open = false;
    let mut found = vec![0];
    while at < log.len() {
        if log[at] == b'#' {
            let line = log[at..].iter().position(|byte| *byte == b'\n');
            at += line.context("an annotation without an end")? + 1;
        } else {
            let (value, length) = Value::decode(&log[at..])
                .map_err(|bad| anyhow::anyhow!("{} at {}", bad.what, at + bad.at))?
                .with_context(|| format!("cut off at {at}"))?;
            let first = value.items().and_then(|words| words.first().cloned());
            match first.map(|word| word.text().to_lowercase()).as_deref() {
                Some("multi") => open = true,
                Some("exec") => open = false,
                _ => {}
            }
            at += length;
        }
        if !open {
            found.push(at);
        }
    }
    Ok(found)
}

/// Makes a test of each function `fn(&Setup) -> anyhow::Result<()>` of the module. Each runs with one poller.
/// A name may have an `#[ignore = "needs ..."]` before it.
#[macro_export]
macro_rules! one_poller {
    ($($(#[$needs:meta])? $case:ident),+ $(,)?) => {
        mod on_one_poller {
            $(
                #[test]
                $(#[$needs])?
                fn $case() -> Result<(), $crate::setup::ShortError> {
                    let turn = stringify!($case).bytes().map(usize::from).sum();
                    let setup = $crate::durable::setup(turn)?;
                    $crate::setup::run_on(&setup, super::$case)
                }
            )+
        }
    };
}
