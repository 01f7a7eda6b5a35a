//! `cargo x test`: runs the suites, and prints which ones passed, failed, or were not run.
//!
//! Shape: the suites run in two lanes at the same time: one for suites that keep the processor
//! busy, and one for suites that mostly wait for servers. Each suite has its own log file in the
//! target folder. If a suite passes, only its `test result` lines and the skipped parts are
//! printed; if it fails, the whole log.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, bail};

use crate::TestArgs;
use crate::install::setup;
use crate::suites::client_suites;
use crate::suites::compressed;
use crate::suites::table::{Line, Program, SUITES, Suite, find};
use crate::suites::tiered;
use crate::workspace::{Workspace, cargo, is_installed, output_of, program};

/// A suite that runs for longer is killed, except in a long run.
const PATIENCE: Duration = Duration::from_secs(45 * 60);

/// The interval between two checks whether a command has ended.
const POLL: Duration = Duration::from_millis(50);

/// How a suite ended.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Outcome {
    Passed,
    /// The reason, in one sentence.
    Failed(String),
    /// The suite needs a program that this machine lacks; the text names it.
    NotRun(String),
}

/// Runs the suites that `args` select.
pub(crate) fn run(workspace: &Workspace, args: &TestArgs) -> Result<()> {
    if args.list {
        list();
        return Ok(());
    }
    let chosen = chosen(args)?;
    let runner = Runner::new(workspace, args)?;
    let progress = Progress::default();
    thread::scope(|scope| {
        for waits in [false, true] {
            let runner = &runner;
            let chosen = &chosen;
            let progress = &progress;
            scope.spawn(move || {
                let own = chosen.iter().filter(|suite| suite.waits == waits);
                own.for_each(|suite| progress.run(runner, suite));
            });
        }
    });
    summary(&chosen, &progress.into_ended(), &runner.logs)
}

/// The suites that have ended, with their outcome. Both lanes share it.
#[derive(Default)]
struct Progress {
    ended: Mutex<BTreeMap<&'static str, Outcome>>,
    changed: Condvar,
}

impl Progress {
    /// Waits for the suites that this one needs, runs it, and prints its report in one piece.
    fn run(&self, runner: &Runner<'_>, suite: &'static Suite) {
        let missed = suite.needs.iter().find(|need| !self.has_passed(need));
        let started = Instant::now();
        let (outcome, report) = match missed {
            Some(need) => {
                let why = format!("it needs the suite {need}");
                (Outcome::Failed(why), String::new())
            }
            None => runner.suite(suite),
        };
        let verdict = verdict(suite, &outcome, started.elapsed());
        let mut ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        // Print while the lock is held, so that the reports of the two lanes do not mix.
        println!(
            "suite {}: {}\n{report}{verdict}\n",
            suite.name, suite.question
        );
        ended.insert(suite.name, outcome);
        self.changed.notify_all();
    }

    /// Waits until the suite `name` has ended. Returns whether it passed.
    fn has_passed(&self, name: &str) -> bool {
        let ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        let is_open = |ended: &mut BTreeMap<_, _>| !ended.contains_key(name);
        let ended = self.changed.wait_while(ended, is_open);
        let ended = ended.unwrap_or_else(PoisonError::into_inner);
        ended.get(name) == Some(&Outcome::Passed)
    }

    fn into_ended(self) -> BTreeMap<&'static str, Outcome> {
        self.ended
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

fn list() {
    for suite in listed() {
        let long = if suite.has_two_forms() {
            " (more with --long)"
        } else if suite.is_long {
            " (only with --long, or by name)"
        } else {
            ""
        };
        println!("{:<21}{}{long}", suite.name, suite.question);
    }
}

/// The suites that a contributor chooses from, each once.
fn listed() -> impl Iterator<Item = &'static Suite> {
    let is_second_form = |suite: &Suite| suite.is_long && suite.has_two_forms();
    SUITES
        .iter()
        .filter(move |suite| !suite.is_hidden && !is_second_form(suite))
}

/// The suites to run, in the order of the table.
fn chosen(args: &TestArgs) -> Result<Vec<&'static Suite>> {
    for name in args.only.iter().chain(&args.skip) {
        if find(name).is_none() {
            let names: Vec<&str> = listed().map(|suite| suite.name).collect();
            bail!(
                "no suite is called `{name}`; there are: {}",
                names.join(", ")
            );
        }
    }
    let forms = || {
        let all = SUITES.iter();
        all.filter(|suite| !suite.has_two_forms() || suite.is_long == args.long)
    };
    let is_named = |suite: &Suite| args.only.iter().any(|name| name == suite.name);
    let is_needed = |suite: &Suite| {
        let named = forms().filter(|other| is_named(other));
        named
            .flat_map(|other| other.needs)
            .any(|need| *need == suite.name)
    };
    let belongs = |suite: &&Suite| {
        if args.only.is_empty() {
            (!suite.is_long || args.long) && !args.skip.iter().any(|name| name == suite.name)
        } else {
            is_named(suite) || is_needed(suite)
        }
    };
    let chosen: Vec<&Suite> = forms().filter(belongs).collect();
    for suite in &chosen {
        if let Some(need) = args
            .skip
            .iter()
            .find(|name| suite.needs.contains(&name.as_str()))
        {
            bail!("`{need}` cannot be skipped: `{}` needs it", suite.name);
        }
    }
    Ok(chosen)
}

struct Runner<'a> {
    workspace: &'a Workspace,
    logs: PathBuf,
    host: String,
    is_long: bool,
    io_threads: Option<u32>,
    poller: Option<String>,
    tiered: Option<String>,
    compressed: Option<String>,
    /// This program. Its path is asked for at the start, because a later build may replace the file.
    program: PathBuf,
}

impl<'a> Runner<'a> {
    fn new(workspace: &'a Workspace, args: &TestArgs) -> Result<Self> {
        let logs = workspace.target.join("x");
        fs::create_dir_all(&logs).with_context(|| format!("cannot create {}", logs.display()))?;
        let version = output_of(Command::new("rustc").arg("-vV"))?;
        let host = version.lines().find_map(|line| line.strip_prefix("host: "));
        let host = host.context("rustc does not name its host")?.to_string();
        Ok(Self {
            workspace,
            logs,
            host,
            is_long: args.long,
            io_threads: args.io_threads,
            poller: args.poller.clone(),
            tiered: args.tiered.clone(),
            compressed: args.compressed.clone(),
            program: std::env::current_exe()?,
        })
    }

    /// Runs the command lines of a suite until one fails. Returns the outcome and the part of the
    /// log to print.
    fn suite(&self, suite: &Suite) -> (Outcome, String) {
        let log = self.logs.join(format!("{}.log", suite.name));
        let outcome = self
            .lines(suite, &log)
            .unwrap_or_else(|error| Outcome::Failed(format!("{error:#}")));
        let report = report(&log, matches!(outcome, Outcome::Failed(_)));
        (outcome, report)
    }

    fn lines(&self, suite: &Suite, log: &Path) -> Result<Outcome> {
        let out = File::create(log).with_context(|| format!("cannot write {}", log.display()))?;
        let limit = (!self.is_long).then(|| Instant::now() + PATIENCE);
        for line in suite.lines {
            if let Some(missing) = missing(line.0) {
                return Ok(Outcome::NotRun(missing));
            }
            let mut command = self.command(line)?;
            command.env("DOVETAIL_DEPTH", self.depth(suite));
            if let Some(store) = suite.tiered.or(self.tiered.as_deref()) {
                tiered::apply(self.workspace, store, &mut command, line.1, &out)?;
            }
            if let Some(compressor) = suite.compressed.or(self.compressed.as_deref()) {
                compressed::apply(compressor, &mut command, line.1, &out)?;
            }
            command
                .stdin(Stdio::null())
                .stdout(out.try_clone()?)
                .stderr(out.try_clone()?);
            let ended = finish(&mut command, limit)?;
            match ended {
                Some(status) if status.success() => {}
                Some(status) => return Ok(Outcome::Failed(status.to_string())),
                None => return Ok(Outcome::Failed("killed, it took too long".to_string())),
            }
        }
        Ok(Outcome::Passed)
    }

    /// The value of `DOVETAIL_DEPTH` for the tests of a suite.
    fn depth(&self, suite: &Suite) -> &'static str {
        if suite.is_quick {
            "quick"
        } else if self.is_long {
            "long"
        } else {
            "full"
        }
    }

    fn command(&self, (program, words): &Line) -> Result<Command> {
        let mut command = match program {
            Program::Cargo
            | Program::CargoAsRoot
            | Program::CargoWithCgroups
            | Program::CargoWithFuse
            | Program::CargoWithChromium => cargo(),
            Program::Xtask | Program::XtaskAsRoot | Program::XtaskAsDebianRoot => {
                Command::new(&self.program)
            }
            Program::Sanitizer => self.sanitizer(),
            Program::LeakySanitizer => {
                let mut command = self.sanitizer();
                command.env("ASAN_OPTIONS", "detect_leaks=0");
                command
            }
            Program::Miri => {
                let mut command = Command::new("rustup");
                command.args(["run", "nightly", "cargo"]);
                for name in ["RUSTUP_TOOLCHAIN", "CARGO", "RUSTC"] {
                    command.env_remove(name);
                }
                command.env("CARGO_TARGET_DIR", self.workspace.target.join("miri"));
                command.env("MIRIFLAGS", "-Zmiri-env-forward=DOVETAIL_DEPTH");
                command
            }
        };
        for word in words.split(' ') {
            command.arg(if word == "HOST" { &self.host } else { word });
        }
        command.current_dir(&self.workspace.root);
        command.env("DOVETAIL_CLIENTS", setup::folder(self.workspace));
        // Many tests wait for processes and use little CPU time, so run more tests than there are
        // cores.
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        command.env("RUST_TEST_THREADS", (2 * cores).to_string());
        if self.is_long {
            // This replaces the fixed seed of `.cargo/config.toml`. A property test that fails prints its input.
            let seed = UNIX_EPOCH.elapsed()?.as_secs();
            command.env("PROPTEST_RNG_SEED", seed.to_string());
        }
        if let Some(threads) = self.io_threads {
            command.env("DOVETAIL_IO_THREADS", threads.to_string());
        }
        if let Some(poller) = &self.poller {
            command.env("DOVETAIL_POLLER", poller);
        }
        Ok(command)
    }

    /// Makes a command use the newest jemalloc that was built for the profile `ci`, because
    /// building it takes minutes. Does nothing if `folder` already has a jemalloc.
    fn lend_jemalloc(&self, command: &mut Command, folder: &str) {
        let own = jemalloc_in(&self.workspace.target.join(folder));
        let lent = jemalloc_in(&self.workspace.target.join("ci"));
        if let (None, Some(lent)) = (own, lent) {
            command.env("JEMALLOC_OVERRIDE", lent);
        }
    }

    /// A cargo that builds with AddressSanitizer. It has its own target folder, so that it does not
    /// replace the builds of the other suites.
    fn sanitizer(&self) -> Command {
        let mut command = cargo();
        command.env("CARGO_TARGET_DIR", self.workspace.target.join("asan"));
        // The stable compiler comes with the sanitizer, but calls its flag unstable.
        command.env("RUSTC_BOOTSTRAP", "1");
        command.env("RUSTFLAGS", "-Zsanitizer=address");
        command.env("CARGO_PROFILE_DEV_DEBUG", "line-tables-only");
        if !self.is_long {
            // The suites `full-depth` and `tools` run all cases of the random tests. With a sanitizer, each takes ten times as long.
            command.env("PROPTEST_CASES", "16");
        }
        self.lend_jemalloc(&mut command, &format!("asan/{}/debug", self.host));
        command
    }
}

/// The newest jemalloc that cargo has built in `folder`.
fn jemalloc_in(folder: &Path) -> Option<PathBuf> {
    let builds = fs::read_dir(folder.join("build/tikv-jemalloc-sys"))
        .ok()?
        .flatten();
    let libraries = builds.map(|build| build.path().join("out/lib/libjemalloc_pic.a"));
    let dated = libraries.filter_map(|path| Some((path.metadata().ok()?.modified().ok()?, path)));
    dated.max().map(|(_, path)| path)
}

/// Whether this process may mount a file system. It tries that in a namespace, which leaves nothing behind.
fn may_mount() -> bool {
    output_of(&mut program("unshare", "--mount mount -t tmpfs tmpfs /dev")).is_ok()
}

/// What this machine lacks to give a server a memory limit and a small disk.
fn missing_for_cgroups() -> Option<&'static str> {
    let controllers = fs::read_to_string("/sys/fs/cgroup/cgroup.subtree_control");
    let has_version_1 = is_writable("/sys/fs/cgroup/memory/cgroup.procs");
    let has_version_2 = is_writable("/sys/fs/cgroup/cgroup.procs")
        && controllers.is_ok_and(|names| names.contains("memory"));

    let has_cgroups = has_version_1 || has_version_2;
    missing_for_loop_devices().or((!has_cgroups).then_some("no writable memory cgroup"))
}

/// What this machine lacks to record the requests of a loop device.
fn missing_for_fuse() -> Option<&'static str> {
    missing_for_loop_devices().or((!is_writable("/dev/fuse")).then_some("no /dev/fuse"))
}

/// What this machine lacks to mount a new file system on a loop device.
fn missing_for_loop_devices() -> Option<&'static str> {
    if !may_mount() {
        Some("no right to mount")
    } else if !is_writable("/dev/loop-control") || !is_installed("mkfs.ext4") {
        Some("no loop devices, or no mkfs.ext4")
    } else {
        None
    }
}

fn is_writable(file: &str) -> bool {
    File::options().write(true).open(file).is_ok()
}

/// What a program needs and this machine does not have.
fn missing(program: Program) -> Option<String> {
    let lacking = match program {
        Program::Cargo | Program::Xtask | Program::Sanitizer | Program::LeakySanitizer => None,
        Program::CargoAsRoot => (!may_mount()).then_some("no right to mount"),
        Program::CargoWithCgroups => missing_for_cgroups(),
        Program::CargoWithFuse => missing_for_fuse(),
        Program::CargoWithChromium => {
            (!is_installed("chromium")).then_some("no chromium on the PATH")
        }
        Program::XtaskAsRoot => client_suites::missing_for_namespaces(),
        Program::XtaskAsDebianRoot => client_suites::missing_for_debian(),
        Program::Miri => (!has_miri()).then_some("no nightly toolchain with Miri"),
    };
    lacking.map(str::to_string)
}

fn has_miri() -> bool {
    output_of(&mut program("rustup", "run nightly cargo miri --version")).is_ok()
}

/// Waits for a command to end. Kills it at the time `limit` and returns `None`.
fn finish(command: &mut Command, limit: Option<Instant>) -> Result<Option<ExitStatus>> {
    let mut child = command
        .spawn()
        .with_context(|| format!("cannot start {command:?}"))?;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if limit.is_some_and(|limit| Instant::now() > limit) {
            end_tree(child.id());
            child.wait()?;
            return Ok(None);
        }
        thread::sleep(POLL);
    }
}

/// Kills a process and all its descendants. Otherwise the servers that a suite has started would go
/// on running.
fn end_tree(process: u32) {
    let mut family = vec![process];
    let parents = parents();
    let mut next = 0;
    while let Some(parent) = family.get(next).copied() {
        family.extend(
            parents
                .iter()
                .filter(|(_, of)| *of == parent)
                .map(|(child, _)| *child),
        );
        next += 1;
    }
    let ids = family.iter().map(ToString::to_string);
    if let Err(error) = output_of(Command::new("kill").arg("-KILL").args(ids)) {
        eprintln!("{error:#}");
    }
}

/// The ids of every process and its parent.
fn parents() -> Vec<(u32, u32)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let described = entries.filter_map(|entry| {
        let process = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        // In `stat`, the state and the parent's id follow the name, which is in brackets.
        let parent = stat
            .rsplit_once(')')?
            .1
            .split_whitespace()
            .nth(1)?
            .parse()
            .ok()?;
        Some((process, parent))
    });
    described.collect()
}

/// The part of a suite's log to print: everything after a failure, otherwise the test results and
/// the skipped parts.
fn report(log: &Path, has_failed: bool) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let shown = if has_failed {
        text.lines().collect()
    } else {
        digest(&text)
    };
    let mut report: String = shown.iter().map(|line| format!("    {line}\n")).collect();
    if has_failed {
        report.push_str(&format!("    (log: {})\n", log.display()));
    }
    report
}

/// The lines to print from the log of a suite that has passed.
fn digest(text: &str) -> Vec<&str> {
    let mut shown = Vec::new();
    for line in text.lines() {
        if let Some(at) = line.find("left out: ") {
            // Remove the name of the test before it, and print equal lines only once.
            shown.extend(Some(&line[at..]).filter(|line| !shown.contains(line)));
        } else if line.starts_with("test result: ") && !line.contains(" 0 passed; 0 failed") {
            shown.push(line);
        }
    }
    shown
}

fn verdict(suite: &Suite, outcome: &Outcome, took: Duration) -> String {
    let (word, why) = match outcome {
        Outcome::Passed => ("passed", String::new()),
        Outcome::Failed(why) => ("FAILED", format!(": {why}")),
        Outcome::NotRun(why) => ("NOT RUN", format!(": {why}")),
    };
    format!("{word} {} in {}{why}", suite.name, clock(took))
}

/// The names of the failed tests in the log of a suite, each followed by the first lines of its output.
fn failed_tests(text: &str) -> Vec<&str> {
    const LINES_PER_TEST: usize = 4;

    let mut shown = Vec::new();
    let mut lines_left = 0;
    for line in text.lines().filter(|line| !line.is_empty()) {
        if line.starts_with("---- ") && line.ends_with(" stdout ----") {
            lines_left = LINES_PER_TEST;
        } else if line == "failures:" {
            lines_left = 0;
        }
        if lines_left > 0 {
            shown.push(line);
            lines_left -= 1;
        }
    }
    shown
}

/// Prints the summary. It repeats the failed tests from `logs`, because CI services often show only the end of the output.
/// Its last line counts the suites.
fn summary(chosen: &[&Suite], ended: &BTreeMap<&str, Outcome>, logs: &Path) -> Result<()> {
    let names = |wanted: fn(&Outcome) -> bool| {
        let names = chosen.iter().map(|suite| suite.name);
        names
            .filter(|name| ended.get(name).is_some_and(wanted))
            .collect::<Vec<_>>()
    };
    let passed = names(|outcome| *outcome == Outcome::Passed);
    let failed = names(|outcome| matches!(outcome, Outcome::Failed(_)));
    for suite in chosen {
        if let Some(Outcome::NotRun(why)) = ended.get(suite.name) {
            println!("not run: {} ({why})", suite.name);
        }
    }
    for name in &failed {
        let log = fs::read(logs.join(format!("{name}.log"))).unwrap_or_default();
        for line in failed_tests(&String::from_utf8_lossy(&log)) {
            println!("{name}: {line}");
        }
    }
    if !failed.is_empty() {
        println!("failed: {}", failed.join(", "));
    }
    println!("{} passed, {} failed", passed.len(), failed.len());
    if !failed.is_empty() {
        bail!("cargo x test: not everything passed");
    }
    Ok(())
}

/// Minutes and seconds.
fn clock(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Read};
    use std::process::{Command, Stdio};
    use std::time::Instant;

    use super::{Outcome, chosen, digest, end_tree, finish, summary};
    use crate::TestArgs;
    use crate::suites::table::{SUITES, find};

    fn names(only: &[&str], long: bool) -> Vec<&'static str> {
        let only = only.iter().map(ToString::to_string).collect();
        let args = TestArgs {
            long,
            io_threads: None,
            poller: None,
            tiered: None,
            compressed: None,
            only,
            skip: Vec::new(),
            list: false,
        };
        chosen(&args)
            .unwrap()
            .iter()
            .map(|suite| suite.name)
            .collect()
    }

    #[test]
    fn a_log_is_shown_as_its_results_and_what_was_left_out() {
        let log = "running 2 tests\ntest a ... left out: b, for c\nleft out: b, for c\nok\n\
                   test result: ok. 2 passed\ntest result: ok. 0 passed; 0 failed\n";
        let shown = ["left out: b, for c", "test result: ok. 2 passed"];
        assert_eq!(digest(log), shown);
    }

    #[test]
    fn a_named_suite_brings_what_it_needs_in_the_order_of_the_table() {
        assert_eq!(
            names(&["clients", "fmt"], false),
            ["setup", "build", "fmt", "clients"]
        );
    }

    #[test]
    fn long_suites_run_only_when_asked_for() {
        assert!(!names(&[], false).contains(&"memory-miri"));
        assert!(names(&["memory-miri"], false).contains(&"memory-miri"));
        let long = names(&[], true);
        assert!(SUITES.iter().all(|suite| long.contains(&suite.name)));
    }

    #[test]
    fn long_selects_the_long_form_of_a_suite_with_what_that_needs() {
        let short = ["setup", "build", "replication-log"];
        assert_eq!(names(&["replication-log"], false), short);
        let long = ["setup", "build", "setup-programs", "replication-log"];
        assert_eq!(names(&["replication-log"], true), long);
    }

    #[test]
    fn an_unknown_suite_is_refused() {
        let args = TestArgs {
            long: false,
            io_threads: None,
            poller: None,
            tiered: None,
            compressed: None,
            only: vec!["nosuch".to_string()],
            skip: Vec::new(),
            list: false,
        };
        assert!(chosen(&args).is_err());
    }

    #[test]
    fn a_command_that_hangs_is_ended() {
        let mut command = Command::new("sleep");
        assert_eq!(
            finish(command.arg("1000"), Some(Instant::now())).unwrap(),
            None
        );
    }

    #[test]
    fn ending_a_process_ends_its_children() {
        let mut command = Command::new("sh");
        command
            .args(["-c", "sleep 1000 & echo started; wait"])
            .stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        let mut said = String::new();
        out.read_line(&mut said).unwrap();
        end_tree(child.id());
        // The shell's child also has the pipe open: if it is not killed, this read never ends.
        out.read_to_string(&mut said).unwrap();
        child.wait().unwrap();
        assert_eq!(said, "started\n");
    }

    #[test]
    fn a_suite_that_was_not_run_is_neither_passed_nor_failed() {
        let suites = [find("fmt").unwrap(), find("asan").unwrap()];
        let not_run = Outcome::NotRun("no nightly toolchain".to_string());
        let ended = [("fmt", Outcome::Passed), ("asan", not_run)].into();
        let no_logs = std::path::Path::new("");
        assert!(summary(&suites, &ended, no_logs).is_ok());
        let failed = Outcome::Failed(String::new());
        let ended = [("fmt", failed)].into();
        assert!(summary(&suites, &ended, no_logs).is_err());
    }

    #[test]
    fn summary_names_each_failed_test_with_the_start_of_its_output() {
        let log = "test one ... FAILED\n\nfailures:\n\n---- one stdout ----\n1\n2\n\n3\n4\n\n\
                   ---- two stdout ----\nError: why\n\nfailures:\n    one\n    two\n";
        let shown = super::failed_tests(log).join("|");
        assert_eq!(
            shown,
            "---- one stdout ----|1|2|3|---- two stdout ----|Error: why"
        );
    }
}
