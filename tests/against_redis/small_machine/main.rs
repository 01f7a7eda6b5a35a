//! The small-machine suite: is a container or a disk that is large enough for Redis 8.8 large enough for Dovetail?
//!
//! ```text
//! cargo x test --long --only small-machine
//! DOVETAIL_CELLS='list save, tmpfs' cargo test --test small-machine     # the cells with `list` and `save`, or with `tmpfs`
//! DOVETAIL_SEED=7 cargo test --test small-machine                       # 200 other cells
//! cargo x test --only small-machine                                     # the few cells that CI runs
//! ```
//!
//! A [`cell`] combines a [`shape`] of one of the [`types`] with an operation, its [`clients`], a [`burst`] of one of the
//! [`commands`], and its conditions. The [`plan`] generates the cells. A [`trial`] runs a cell with one program, on a [`group`] of
//! servers of which one has a small [`machine`]. The [`comparison`] gives Redis the same machine as Dovetail. It also checks the
//! rules of the sizing [`guide`].

#![forbid(unsafe_code)]

mod burst;
mod cell;
mod clients;
mod commands;
mod comparison;
mod group;
mod guide;
mod machine;
mod plan;
mod shape;
mod trial;
mod types;

use std::env;
use std::io::{self, Write as _};
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use dovetail_tests::deadline::TIMEOUT;
use dovetail_tests::process::is_dovetail;
use dovetail_tests::setup::{ShortError, release_subject, subject};

use burst::Way;
use cell::{Cell, Topology};
use comparison::{Comparison, Margin, Report};

const MB: u64 = 1 << 20;

/// The limit for the sum of the [`load`] of the cells that run at once.
const LOAD_MAX: usize = 5;

/// The cells of every CI run: one for each way in which a protection could cause an outage.
const SHORT_PLAN: &str = "\
    list save,\
    string 160-values follow read-only-disk,\
    string 160-values primary-crash small-disk,\
    string 160-values serve steady-writes slow-link tmpfs,\
    stream follow,\
    string 160000-values 96-mb-beside-a-list save DEL in-a-transaction some-keys";
/// CI runs other suites meanwhile, perhaps on a very slow machine.
const SHORT_PLAN_PATIENCE: Duration = Duration::from_secs(300);

#[test]
fn dovetail_finishes_wherever_redis_does() -> Result<(), ShortError> {
    let seed = env::var("DOVETAIL_SEED").ok().map(|seed| seed.parse());
    let seed = seed.transpose().context("DOVETAIL_SEED is no number")?;
    let cells = plan::select(seed, &env::var("DOVETAIL_CELLS").unwrap_or_default())?;
    let margin = match env::var_os("DOVETAIL_PEAKS") {
        Some(_) => Margin::TightWithPeaks,
        None => Margin::Tight,
    };
    Ok(run(&cells, &release_subject()?, margin, TIMEOUT)?)
}

#[test]
#[ignore = "needs the optimized build"]
fn a_few_cells_finish_as_on_redis() -> Result<(), ShortError> {
    let cells = plan::named(&env::var("DOVETAIL_CELLS").unwrap_or(SHORT_PLAN.to_owned()))?;
    Ok(run(&cells, &subject()?, Margin::Wide, SHORT_PLAN_PATIENCE)?)
}

/// Runs the cells, and prints each one as it ends. No step may take longer than `patience`.
fn run(cells: &[Cell], dovetail: &Path, margin: Margin, patience: Duration) -> Result<()> {
    // The test kit would configure any other program like Redis, and so without members.
    ensure!(
        is_dovetail(dovetail),
        "the file name of the server must begin with `dovetail`"
    );

    let mut tally = Tally::of(cells.len());
    let (sender, reports) = mpsc::channel::<Report>();

    thread::scope(|scope| -> Result<()> {
        let mut running = 0;
        for cells in cells.chunk_by(|one, next| one.shape == next.shape) {
            let comparison = Arc::new(Comparison::prepare(dovetail, cells[0], margin, patience));

            for cell in cells.iter().copied() {
                while running + load(cell) > LOAD_MAX {
                    let report = reports.recv()?;
                    running -= load(report.cell);
                    tally.add(report)?;
                }

                running += load(cell);
                let (comparison, sender) = (Arc::clone(&comparison), sender.clone());
                scope.spawn(move || sender.send(report_on(cell, &comparison)).is_ok());
            }
        }

        drop(sender);
        reports.iter().try_for_each(|report| tally.add(report))
    })?;
    tally.conclude()
}

/// How much of the machine a cell takes, in halves of a core.
fn load(cell: Cell) -> usize {
    let is_saturated = cell.burst.is_some_and(|burst| burst.way == Way::Saturating);
    if is_saturated {
        3
    } else if cell.mostly_waits() && cell.topology == Topology::Plain {
        1
    } else {
        2
    }
}

/// Runs a cell. There is a report in any case, because [`run`] waits for it.
fn report_on(cell: Cell, comparison: &Result<Comparison<'_>>) -> Report {
    let failed = |error| Report::of(cell, Err(error));
    match comparison {
        Ok(comparison) => panic::catch_unwind(AssertUnwindSafe(|| comparison.run(cell)))
            .unwrap_or_else(|_| failed(anyhow!("the suite has panicked"))),
        Err(error) => failed(anyhow!("measuring the shape at rest: {error:#}")),
    }
}

/// The result of the cells so far.
struct Tally {
    start: Instant,
    planned: usize,
    ended: usize,
    failed: Vec<Cell>,
    extra_wait: Duration,
}

impl Tally {
    fn of(planned: usize) -> Self {
        Self {
            start: Instant::now(),
            planned,
            ended: 0,
            failed: Vec::new(),
            extra_wait: Duration::ZERO,
        }
    }

    fn add(&mut self, result: Report) -> Result<()> {
        let (cell, figures) = (result.cell, result.figures.join(", "));
        self.extra_wait = self.extra_wait.max(result.extra_wait);
        self.ended += 1;
        let (nth, seconds) = (self.ended, self.start.elapsed().as_secs());
        let planned = self.planned;
        report(&format!("[{nth}/{planned}, {seconds} s] {cell}: {figures}"))?;

        match result.verdict {
            Ok(()) => Ok(()),
            Err(error) => {
                self.failed.push(cell);
                report(&format!("  FAILED: {error:#}"))?;
                report(&format!("  to repeat it: {}", command_for(cell)))
            }
        }
    }

    fn conclude(self) -> Result<()> {
        let failed = self.failed.len();
        let passed = self.ended - failed;
        report(&format!("{passed} cells passed, {failed} failed"))?;
        if !self.extra_wait.is_zero() {
            let wait = self.extra_wait.as_secs_f64();
            report(&format!(
                "where Redis has run, a write has waited at most {wait:.2} s longer than on Redis"
            ))?;
        }

        let commands = Vec::from_iter(self.failed.into_iter().map(command_for)).join("\n");
        ensure!(
            failed == 0,
            "to repeat a failed cell, run one of:\n{commands}"
        );
        Ok(())
    }
}

/// The command that runs only this cell.
fn command_for(cell: Cell) -> String {
    format!("DOVETAIL_CELLS='{cell}' cargo test --test small-machine dovetail_finishes")
}

/// Prints a line, even if the test's output is captured.
fn report(line: &str) -> Result<()> {
    Ok(writeln!(io::stderr(), "small-machine: {line}")?)
}
