//! Judges a cell: finds the smallest machine on which Redis finishes, and runs Dovetail on the same one.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Error, Result, bail, ensure};

use crate::cell::{Cell, Operation};
use crate::machine::Size;
use crate::shape::{Filling, Shape};
use crate::trial::{AtRest, Finished, Outcome, Trial};
use crate::{MB, guide};

/// The cells in which Dovetail may fail although Redis finishes, with the reasons.
const EXCEPTIONS: [(&str, &str); 1] = [(
    "serve members tmpfs",
    "a member that elects does not fork, because that could depose it, so it needs a real disk for a snapshot",
)];

/// The machines that are larger than the guide's, in percent of Dovetail's memory at rest.
const LARGER_MACHINES: [u64; 4] = [150, 225, 350, 600];

pub(crate) struct Programs {
    pub(crate) dovetail: PathBuf,
    pub(crate) redis: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Margin {
    /// The smallest machine is that of the guide.
    Tight,
    /// The guide's machine is left out, so that only a second copy of much of the data makes a cell fail.
    Wide,
}

pub(crate) enum Verdict {
    Passed,
    /// Dovetail has failed, for a reason in [`EXCEPTIONS`].
    Excepted(&'static str),
    Failed(Error),
}

/// What the cells of one shape share.
pub(crate) struct Comparison<'a> {
    programs: &'a Programs,
    filling: Filling,
    at_rest: AtRest,
    margin: Margin,
    patience: Duration,
}

impl<'a> Comparison<'a> {
    /// Measures Dovetail at rest with this shape. The sizes of all machines follow from that.
    pub(crate) fn prepare(
        programs: &'a Programs,
        shape: Shape,
        margin: Margin,
        patience: Duration,
    ) -> Result<Self> {
        let only_fills = |cell: &Cell| cell.shape == shape && cell.operation == Operation::Fill;
        let filling = shape.filling();
        let trial = Trial {
            program: &programs.dovetail,
            cell: Cell::all()
                .into_iter()
                .find(only_fills)
                .context("no cell only fills")?,
            filling: &filling,
            patience,
        };
        Ok(Self {
            at_rest: trial.at_rest()?,
            programs,
            filling,
            margin,
            patience,
        })
    }

    /// Returns the figures of the cell as one line, and its verdict.
    pub(crate) fn run(&self, cell: Cell) -> (String, Verdict) {
        let (start, mut figures) = (Instant::now(), Vec::new());
        let verdict = self.judge(cell, &mut figures);
        figures.push(format!("{} s", start.elapsed().as_secs()));
        (figures.join(", "), verdict.unwrap_or_else(Verdict::Failed))
    }

    fn judge(&self, cell: Cell, figures: &mut Vec<String>) -> Result<Verdict> {
        let (memory, redis) = self.smallest_machine_for_redis(cell)?;
        figures.push(format!("limit {} MB", memory / MB));
        figures.push(format!("Redis {}", peak(&redis)));
        // The plan has only cells that Redis can do. To skip one would hide that it checks nothing.
        let expected = redis.result.context("Redis does not finish")?;

        let dovetail = self.trial(&self.programs.dovetail, cell, memory)?;
        figures.push(format!("Dovetail {}", peak(&dovetail)));
        if let Err(error) = ensure_like_redis(dovetail, &expected) {
            let exception = EXCEPTIONS.iter().find(|(names, _)| cell.matches(names));
            return exception
                .map(|(_, reason)| Verdict::Excepted(reason))
                .ok_or(error);
        }

        let promised = guide::memory(self.at_rest.memory);
        if self.margin == Margin::Tight && guide::promises_memory(cell) && promised < memory {
            let dovetail = self.trial(&self.programs.dovetail, cell, promised)?;
            figures.push(format!(
                "and {} in the guide's {} MB",
                peak(&dovetail),
                promised / MB
            ));
            ensure_like_redis(dovetail, &expected).context("with the guide's memory")?;
        }
        Ok(Verdict::Passed)
    }

    /// The first memory limit under which the kernel does not kill Redis, and the outcome there.
    fn smallest_machine_for_redis(&self, cell: Cell) -> Result<(u64, Outcome)> {
        let at_rest = self.at_rest.memory;
        let of_guide = (self.margin == Margin::Tight).then(|| guide::memory(at_rest));
        let larger = LARGER_MACHINES.map(|percent| at_rest * percent / 100);

        for memory in of_guide.into_iter().chain(larger) {
            let outcome = self.trial(&self.programs.redis, cell, memory)?;
            if !outcome.ran_out_of_memory {
                return Ok((memory, outcome));
            }
        }
        bail!("no machine is large enough for Redis")
    }

    fn trial(&self, program: &Path, cell: Cell, memory: u64) -> Result<Outcome> {
        let trial = Trial {
            program,
            cell,
            filling: &self.filling,
            patience: self.patience,
        };
        trial.run(Size {
            memory,
            disk: cell.disk,
            disk_space: guide::disk_space(cell, self.at_rest.snapshot_bytes),
        })
    }
}

fn ensure_like_redis(dovetail: Outcome, redis: &Finished) -> Result<()> {
    ensure!(
        redis.left_snapshot
            || !dovetail
                .result
                .as_ref()
                .is_ok_and(|ours| ours.left_snapshot),
        "Dovetail has saved a snapshot that nobody asked for"
    );
    dovetail.result.map(drop)
}

fn peak(outcome: &Outcome) -> String {
    if outcome.ran_out_of_memory {
        return "killed".to_owned();
    }
    format!("{} MB", outcome.peak_memory / MB)
}
