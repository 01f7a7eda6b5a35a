//! Crosses the files that a folder can have with the settings of the next start. Each start has the newest data, or stops with
//! choices that work as printed.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{
    Findings, Start, aof_folder, await_no_child, refused, start_in, start_in_dir,
};
use dovetail_tests::process::{TempDir, tail};
use dovetail_tests::setup::{by_depth, is_long};
use dovetail_tests::{Launch, Server, Setup, one_poller};

use super::{OF_REDIS, RECORD, listing, unconfigured};

/// The options of a server.
type Settings = &'static [(&'static str, &'static str)];

const DEFAULT: Settings = &[];
const AOF: Settings = &[("appendonly", "yes")];
const SNAPSHOTS: Settings = &[("save", "3600 1")];
const TIERING: Settings = &[("tiering", "yes")];
const NOTHING: Settings = &[("save", "")];
const BACKEND: Settings = &[("persistence-backend", "rdb")];
const CACHE: Settings = &[("maxmemory-policy", "allkeys-lru")];

/// How the server ends that has written the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Killed,
    Stopped,
    /// It turns the AOF off before its last write, and saves when it stops.
    StoppedWithoutAof,
}

/// What happens to the files before the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    None,
    OlderSnapshotRestored,
    SnapshotOfRedisCopiedIn,
    SnapshotRemoved,
    /// The files then look like those of an earlier version.
    RecordRemoved,
}

/// The files in a folder.
#[derive(Clone, Copy, Debug)]
struct History {
    writer: Settings,
    end: End,
    change: Change,
}

impl History {
    fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for writer in [DEFAULT, AOF, SNAPSHOTS, TIERING] {
            for end in [End::Killed, End::Stopped, End::StoppedWithoutAof] {
                for change in [
                    Change::None,
                    Change::OlderSnapshotRestored,
                    Change::SnapshotOfRedisCopiedIn,
                    Change::SnapshotRemoved,
                    Change::RecordRemoved,
                ] {
                    all.push(Self {
                        writer,
                        end,
                        change,
                    });
                }
            }
        }

        all.retain(|it| it.end != End::StoppedWithoutAof || [DEFAULT, AOF].contains(&it.writer));
        all.retain(|it| it.change != Change::RecordRemoved || it.writer != SNAPSHOTS);
        all
    }

    fn make(self, setup: &Setup) -> Result<TempDir> {
        let mut server = launch(setup, self.writer).start()?;
        let snapshot = server.dir().join("dump.rdb");
        run(&server, &["SET a first", "SAVE"])?;
        let older = fs::read(&snapshot)?;
        if self.writer == TIERING {
            // Only a rewrite makes a checkpoint.
            run(&server, &["BGREWRITEAOF"])?;
        }
        run(&server, &["SET a saved", "SAVE"])?;
        if self.end == End::StoppedWithoutAof {
            run(&server, &["CONFIG SET appendonly no"])?;
        }
        run(&server, &["SET a last"])?;
        server.signal(if self.end == End::Killed {
            "KILL"
        } else {
            "TERM"
        })?;
        server.wait_exit()?;

        match self.change {
            Change::None => {}
            Change::OlderSnapshotRestored => fs::write(&snapshot, older)?,
            Change::SnapshotOfRedisCopiedIn => fs::write(&snapshot, OF_REDIS)?,
            Change::SnapshotRemoved => fs::remove_file(&snapshot)?,
            Change::RecordRemoved => {
                fs::remove_file(aof_folder(server.dir()).join(RECORD))?;
            }
        }
        Ok(server.into_dir())
    }

    /// The value of the key in each copy that may be wanted. An empty text stands for no key.
    fn wanted(self) -> BTreeSet<&'static str> {
        let in_aof = match self.end {
            _ if self.writer == SNAPSHOTS => None,
            End::StoppedWithoutAof => Some("saved"),
            End::Killed | End::Stopped => Some("last"),
        };
        let values = match self.change {
            Change::OlderSnapshotRestored => [Some("first"), in_aof],
            Change::SnapshotOfRedisCopiedIn => [Some("redis"), in_aof],
            Change::SnapshotRemoved => [in_aof.or(Some("")), None],
            _ if self.writer == SNAPSHOTS && self.end == End::Killed => [Some("saved"), None],
            Change::None | Change::RecordRemoved => [Some("last"), None],
        };
        values.into_iter().flatten().collect()
    }

    /// Whether a start with these settings is an ordinary restart.
    fn must_start(self, next: Settings) -> bool {
        let is_unchanged = matches!(self.change, Change::None | Change::RecordRemoved);
        let is_same = next == self.writer && self.end != End::StoppedWithoutAof;
        let suits_default = next == DEFAULT && self.writer != TIERING;
        self.writer == SNAPSHOTS || (is_unchanged && (is_same || suits_default))
    }
}

fn launch(setup: &Setup, settings: Settings) -> Launch {
    let with_option = |launch: Launch, (name, value): &(&str, &str)| launch.option(name, value);
    settings.iter().fold(unconfigured(setup), with_option)
}

fn run(server: &Server, commands: &[&str]) -> Result<()> {
    let mut client = server.client()?;
    for command in commands {
        ensure!(!client.say(command)?.is_error(), "{command}");
        await_no_child(&mut client)?;
    }
    Ok(())
}

fn copy_of(dir: &TempDir) -> Result<TempDir> {
    let copy = TempDir::new()?;
    let mut command = Command::new("cp");
    command.arg("-R").arg(dir.path().join(".")).arg(copy.path());
    ensure!(command.status()?.success());
    Ok(copy)
}

/// The value that a server has. It must have it after a kill too.
fn lasting_value(launch: &Launch, mut server: Server) -> Result<String> {
    let value_in =
        |server: &Server| -> Result<String> { Ok(server.client()?.say("GETRANGE a 0 -1")?.text()) };
    let value = value_in(&server)?;
    server.signal("KILL")?;
    server.wait_exit()?;

    let server = start_in_dir(launch, server.into_dir()).context("the restart")?;
    ensure!(value_in(&server)? == value, "the restart has lost {value}");
    Ok(value)
}

/// Follows one of the two choices that a start prints. Returns the value that the server then has.
fn follow_choice(mut launch: Launch, dir: TempDir, number: usize) -> Result<String> {
    let before = listing(dir.path())?;
    let refusal = refused(&launch, dir)?;
    ensure!(listing(refusal.dir.path())? == before, "a file has changed");

    let line = refusal.log.lines().last().unwrap_or_default();
    let choice = line.split(". To ").nth(number);
    let choice = choice.with_context(|| format!("no choice {number}: {line}"))?;
    for quoted in choice.split('`').skip(1).step_by(2) {
        if let Some(options) = quoted.strip_prefix("--") {
            for option in options.split(" --") {
                let (name, value) = option.split_once(' ').context("an option")?;
                launch = launch.option(name, value);
            }
        } else {
            let status = Command::new("sh").args(["-c", quoted]).status()?;
            ensure!(status.success(), "{quoted}");
        }
    }

    let server = start_in_dir(&launch, refusal.dir).context(choice.to_owned())?;
    lasting_value(&launch, server)
}

fn check_start(setup: &Setup, history: History, dir: &TempDir, next: Settings) -> Result<()> {
    let launch = launch(setup, next);
    let mut values = BTreeSet::new();
    match start_in(&launch, copy_of(dir)?)? {
        Start::Up(server) => {
            values.insert(lasting_value(&launch, server)?);
        }
        Start::Refused(refusal) => {
            ensure!(!history.must_start(next), "{}", tail(&refusal.log));
            for number in [1, 2] {
                values.insert(follow_choice(launch.clone(), copy_of(dir)?, number)?);
            }
        }
    }

    let wanted = history.wanted();
    let has_all = wanted.iter().all(|value| values.contains(*value));
    ensure!(has_all, "it offers {values:?}, and not {wanted:?}");
    Ok(())
}

fn each_start_has_the_newest_data_or_stops_with_choices_that_work(setup: &Setup) -> Result<()> {
    let mut pairs = Vec::new();
    for history in History::all() {
        let settings = [DEFAULT, AOF, SNAPSHOTS, TIERING, NOTHING, BACKEND, CACHE];
        pairs.extend(settings.map(|next| (history, next)));
    }

    let mut findings = Findings::default();
    let step = if is_long() { 1 } else { by_depth(37, 5) };
    for (history, next) in pairs.into_iter().step_by(step) {
        let verdict = (history.make(setup)).and_then(|dir| check_start(setup, history, &dir, next));
        findings.row(&format!("{history:?}, then {next:?}"), verdict);
    }
    findings.verdict()
}

one_poller!(each_start_has_the_newest_data_or_stops_with_choices_that_work);
