//! The power-cut suite: after a power failure, does a server start by itself, with every write that it had confirmed?
//!
//! The servers run on a [`machine`] with a real file system, whose device this program serves through [`fuse`]. In a round, one
//! of the [`scenarios`] appends to [`lists`] and notes the servers' [`promises`]. From the [`recording`] of the device's writes
//! and flushes, a [`trial`] then builds the [`image`] that a cut at some moment could have left, and starts the servers on it.
//! The [`plan`] says how often.
//!
//! The device is a loop device, and three clients append. An image has all that was flushed, and a random choice of the later
//! sectors. On it, the server must start by itself, with no wrong value and with all that it had promised until that moment.
//! Later rounds begin on such an image.
//!
//! | Scenario | Before the cut | After it |
//! | --- | --- | --- |
//! | `single` | AOF rewrites, a `kill -9` and a clean stop | The server has each write that got its reply. |
//! | `failed-write` | One write of the device fails. The server is killed, restarts, and takes more writes. | The same |
//! | `shard` | Three members found a shard, rewrite their AOFs, and replace a killed primary. All lose power at the same moment. | They elect a primary, which takes writes and has each write that got its reply. |
//! | `replica` | Full resyncs, with and without earlier data. The primary keeps its power. | The replica has what `WAITAOF` had confirmed, and then catches up. |
//! | `backup` | Hot backups between writes and rewrites | A server starts from each backup that was reported complete, with the writes before it. |
//! | `control` | Like `single`, but with `appendfsync no` | Writes must be lost, or the suite fails. |
//!
//! All but the control run under `appendfsync always`, with both disks, on ext4 and XFS, and with sectors of 512 and 4,096
//! bytes. `single` also runs on Btrfs, with the default disk. A row ends at its first failure. No seed can repeat the timing,
//! so the suite saves the devices of that cut, and says how to mount them.
//!
//! The device keeps the promise of a flush, has no FUA, and tears neither a sector nor a superblock. The mounts are in
//! namespaces, so a killed run leaves none behind.

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "a tool prints for its user")]

mod fuse;
mod image;
mod lists;
mod machine;
mod plan;
mod promises;
mod recording;
mod scenarios;
mod server;
mod trial;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, thread};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;

use plan::{Disk, Kind, Row};
use server::CommandLine;
use trial::Outcome;

/// A row mostly waits for mounts and elections.
const ROWS_AT_ONCE: usize = 4;
/// Other suites need the cores and some loop devices meanwhile.
const SHORT_ROWS_AT_ONCE: usize = 2;

/// Cuts the power below a real file system, and checks that the server has kept what it had confirmed. Needs root.
#[derive(Debug, Parser)]
#[command(name = "cargo x power-cut", bin_name = "cargo x power-cut")]
struct Options {
    /// A server with its directives, such as 'redis-server --appendonly yes --appendfsync always'. By default, it runs alone
    /// on ext4. Without a command, all rows run with $DOVETAIL_SERVER, or with the server in target/release.
    command: Option<String>,
    /// Run only the rows that have all these words. Commas separate alternatives: 'shard direct, single xfs'.
    #[arg(long, value_name = "WORDS")]
    only: Option<String>,
    /// The number of cuts in each row.
    #[arg(long, value_name = "N")]
    cuts: Option<usize>,
    /// Make the few cuts of CI, on ext4. The default server is then the one in target/ci.
    #[arg(long)]
    short: bool,
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<()> {
    let (command, rows) = (options.command_line()?, options.rows()?);
    let workers = if options.short {
        SHORT_ROWS_AT_ONCE
    } else {
        ROWS_AT_ONCE
    };
    println!("scenario      disk    file system  sector   cuts  right  seconds");

    let next = AtomicUsize::new(0);
    let work = || {
        let mut outcomes = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(row) = rows.get(index) else {
                return outcomes;
            };
            let outcome = trial::run(*row, &command, index as u64);
            print_row(&outcome);
            outcomes.push(outcome);
        }
    };
    let outcomes: Vec<Outcome> = thread::scope(|scope| {
        let workers = Vec::from_iter((0..workers).map(|_| scope.spawn(work)));
        let ended = workers.into_iter().map(|worker| worker.join());
        ended
            .flat_map(|outcomes| outcomes.expect("a row has panicked"))
            .collect()
    });
    conclude(&outcomes)
}

impl Options {
    fn command_line(&self) -> Result<CommandLine> {
        if let Some(command) = &self.command {
            let words = shlex::split(command).context("the command has an unclosed quote")?;
            let (program, arguments) = words.split_first().context("the command is empty")?;
            return Ok(CommandLine {
                program: program.clone(),
                arguments: arguments.to_vec(),
            });
        }

        let server = CommandLine {
            program: self.built_server()?.display().to_string(),
            arguments: Vec::new(),
        };
        Ok(server.with("--appendonly yes --appendfsync always"))
    }

    fn built_server(&self) -> Result<PathBuf> {
        if let Some(path) = env::var_os("DOVETAIL_SERVER") {
            return Ok(path.into());
        }
        let profile = if self.short { "ci" } else { "release" };
        let own = env::current_exe()?;
        let target = own
            .ancestors()
            .nth(2)
            .context("cargo did not build this program")?;
        let server = target.join(profile).join("dovetail-server");
        ensure!(
            server.is_file(),
            "run `cargo build --profile {profile}` first"
        );
        Ok(server)
    }

    /// The selected rows, and always the control.
    fn rows(&self) -> Result<Vec<Row>> {
        let (disks, default_selection): (&[Disk], _) = match self.command {
            Some(_) => (&[Disk::Given], "single ext4"),
            None => (&[Disk::System, Disk::Direct], ""),
        };
        let selection = self.only.as_deref().unwrap_or(default_selection);
        let mut rows = if self.short {
            plan::short(disks)
        } else {
            plan::long(disks)
        };
        rows.retain(|row| row.is_in(selection));
        ensure!(!rows.is_empty(), "no row has the words `{selection}`");

        for row in &mut rows {
            row.cuts = self.cuts.unwrap_or(row.cuts);
        }
        rows.push(plan::control(disks[0]));
        Ok(rows)
    }
}

fn print_row(outcome: &Outcome) {
    let Outcome {
        row,
        cuts,
        right,
        seconds,
        failure,
    } = outcome;
    let verdict = match failure {
        Some(_) => "  FAILED",
        None if row.kind == Kind::Control => "  loses writes, as it must",
        None => "",
    };
    println!("{row}{cuts:>7}{right:>7}{seconds:>9.1}{verdict}");
}

/// Prints the failures, and then the totals.
fn conclude(outcomes: &[Outcome]) -> Result<()> {
    let mut failed = 0;
    for Outcome { row, failure, .. } in outcomes {
        if let Some(failure) = failure {
            failed += 1;
            // The cause comes first, and the logs follow it.
            let causes = Vec::from_iter(failure.chain().rev().map(ToString::to_string));
            println!("\nFAILED: {row}\n{}", causes.join("\n"));
        }
    }

    println!();
    for selection in [
        "single system",
        "single direct",
        "single given",
        "shard",
        "replica",
        "backup",
        "failed-write",
    ] {
        let selected = || {
            outcomes
                .iter()
                .filter(|outcome| outcome.row.is_in(selection))
        };
        let cuts: usize = selected().map(|outcome| outcome.cuts).sum();
        let right: usize = selected().map(|outcome| outcome.right).sum();
        if cuts > 0 {
            println!("test result: {selection}: {right} of {cuts} cuts were right");
        }
    }
    ensure!(
        failed == 0,
        "{failed} of {} rows have failed",
        outcomes.len()
    );
    Ok(())
}
