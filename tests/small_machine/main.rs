//! The small-machine suite: is a container or a disk that is large enough for Redis 8.8 large enough for Dovetail?
//!
//! ```text
//! cargo x test --long --only small-machine
//! DOVETAIL_CELLS='list save, tmpfs' cargo test --test small-machine     # the cells with `list` and `save`, or with `tmpfs`
//! cargo x test --only small-machine                                     # the few cells that CI runs
//! ```
//!
//! A [`cell`] combines a [`shape`] of data with an operation and its conditions, and the [`plan`] covers every pair of
//! choices. A [`trial`] runs a cell with one program, on a [`group`] of servers of which one has a small [`machine`]. The
//! [`comparison`] finds the smallest machine on which Redis finishes, and gives Dovetail the same one. It also checks the
//! rules of the sizing [`guide`].

#![forbid(unsafe_code)]

mod cell;
mod comparison;
mod group;
mod guide;
mod machine;
mod plan;
mod shape;
mod trial;

use std::env;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::deadline::TIMEOUT;
use dovetail_tests::oracle::launch_redis88;
use dovetail_tests::setup::{ShortError, release_subject, subject};

use cell::Cell;
use comparison::{Comparison, Margin, Verdict};

const MB: u64 = 1 << 20;

/// A cell keeps about one core busy.
const CELLS_AT_ONCE: usize = 2;
const PANICKED: &str = "a cell has panicked";

/// The cells of every CI run: one for each way in which a protection could cause an outage.
const SHORT_PLAN: &str = "\
    list save light-writes fast-link no-members roomy-disk,\
    pages follow light-writes fast-link no-members read-only-disk,\
    pages primary-crash light-writes fast-link no-members small-disk,\
    pages serve steady-writes slow-link no-members tmpfs,\
    stream follow light-writes fast-link no-members roomy-disk";
/// CI runs other suites meanwhile, perhaps on a very slow machine.
const SHORT_PLAN_PATIENCE: Duration = Duration::from_secs(300);

#[test]
fn dovetail_finishes_wherever_redis_does() -> Result<(), ShortError> {
    let cells = plan::select(&env::var("DOVETAIL_CELLS").unwrap_or_default())?;
    Ok(run(&cells, release_subject()?, Margin::Tight, TIMEOUT)?)
}

#[test]
#[ignore = "needs the optimized build"]
fn a_few_cells_finish_as_on_redis() -> Result<(), ShortError> {
    let cells = plan::select(SHORT_PLAN)?;
    Ok(run(&cells, subject()?, Margin::Wide, SHORT_PLAN_PATIENCE)?)
}

/// Runs the cells, and prints each one as it ends. No step may take longer than `patience`.
fn run(cells: &[Cell], dovetail: PathBuf, margin: Margin, patience: Duration) -> Result<()> {
    let programs = comparison::Programs {
        dovetail,
        redis: launch_redis88()?.program().to_owned(),
    };
    let tally = Mutex::new(Tally::of(cells.len()));

    for cells in cells.chunk_by(|one, next| one.shape == next.shape) {
        let shape = cells[0].shape;
        let comparison = Comparison::prepare(&programs, shape, margin, patience)
            .with_context(|| format!("measuring {shape:?} at rest"))?;

        let waiting = Mutex::new(cells.iter());
        let next = || waiting.lock().expect(PANICKED).next();
        let work = || -> Result<()> {
            while let Some(cell) = next() {
                let (figures, verdict) = comparison.run(*cell);
                tally
                    .lock()
                    .expect(PANICKED)
                    .add(*cell, &figures, verdict)?;
            }
            Ok(())
        };
        thread::scope(|scope| {
            let workers = [(); CELLS_AT_ONCE].map(|()| scope.spawn(work));
            let mut workers = workers.into_iter();
            workers.try_for_each(|worker| worker.join().expect(PANICKED))
        })?;
    }

    tally.into_inner()?.conclude()
}

/// The result of the cells so far.
struct Tally {
    start: Instant,
    planned: usize,
    ended: usize,
    failed: Vec<Cell>,
}

impl Tally {
    fn of(planned: usize) -> Self {
        Self {
            start: Instant::now(),
            planned,
            ended: 0,
            failed: Vec::new(),
        }
    }

    fn add(&mut self, cell: Cell, figures: &str, verdict: Verdict) -> Result<()> {
        self.ended += 1;
        let (nth, seconds) = (self.ended, self.start.elapsed().as_secs());
        let planned = self.planned;
        report(&format!("[{nth}/{planned}, {seconds} s] {cell}: {figures}"))?;

        match verdict {
            Verdict::Passed => Ok(()),
            Verdict::Excepted(reason) => report(&format!("  a listed exception: {reason}")),
            Verdict::Failed(error) => {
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
    format!("DOVETAIL_CELLS='{cell}' cargo test --test small-machine")
}

/// Prints a line, even if the test's output is captured.
fn report(line: &str) -> Result<()> {
    Ok(writeln!(io::stderr(), "small-machine: {line}")?)
}
