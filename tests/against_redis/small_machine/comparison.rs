//! Judges a cell: finds the smallest machine on which Redis finishes, and runs Dovetail on the same one.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Error, Result, bail, ensure};
use dovetail_tests::oracle::NewerServer;

use crate::cell::{Cell, Topology};
use crate::machine::Size;
use crate::shape::Pipeline;
use crate::trial::{AtRest, Finished, Outcome, Trial};
use crate::{MB, guide};

/// The cells in which Dovetail may fail although Redis finishes, with the reasons.
const EXCEPTIONS: [(&str, &str); 1] = [(
    "serve members tmpfs",
    "a member that elects does not fork, because that could depose it, so it needs a real disk for a snapshot",
)];

/// The machines that are larger than the guide's, in percent of Dovetail's memory at rest.
const LARGER_MACHINES: [u64; 4] = [150, 225, 350, 600];

/// The larger machines count smaller data as this much. So do all machines of a cache, which holds whatever fits.
const AT_REST_MIN: u64 = 64 * MB;

/// How much longer a write may wait than on Redis.
const EXTRA_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Margin {
    /// The smallest machine is that of the guide, and the waits of writes count.
    Tight,
    /// The guide's machine is left out, so that only a second copy of much of the data makes a cell fail. No duration counts.
    Wide,
}

/// The result of one cell.
pub(crate) struct Report {
    pub(crate) cell: Cell,
    pub(crate) figures: Vec<String>,
    /// How much longer a write has waited than on Redis, if the cell is judged by that.
    pub(crate) extra_wait: Duration,
    pub(crate) verdict: Verdict,
}

pub(crate) enum Verdict {
    Passed,
    /// Dovetail has failed, for a reason in [`EXCEPTIONS`].
    Excepted(&'static str),
    Failed(Error),
}

impl Report {
    pub(crate) fn of(cell: Cell, verdict: Verdict) -> Self {
        Self {
            cell,
            figures: Vec::new(),
            extra_wait: Duration::ZERO,
            verdict,
        }
    }
}

/// What the cells of one shape share.
pub(crate) struct Comparison<'a> {
    dovetail: &'a Path,
    redis: PathBuf,
    filling: Vec<Pipeline>,
    at_rest: AtRest,
    margin: Margin,
    patience: Duration,
}

impl<'a> Comparison<'a> {
    /// Measures Dovetail at rest with the shape of `cell`. The sizes of all machines follow from that.
    pub(crate) fn prepare(
        dovetail: &'a Path,
        cell: Cell,
        margin: Margin,
        patience: Duration,
    ) -> Result<Self> {
        let redis = if cell.shape.of.is_of_module {
            NewerServer::RedisWithModules
        } else {
            NewerServer::Redis88
        };
        let filling = cell.shape.filling();
        let trial = Trial {
            program: dovetail,
            cell: cell.only_filling(),
            filling: &filling,
            snapshot_bytes: 0,
            patience,
        };
        Ok(Self {
            redis: redis.launch()?.program().to_owned(),
            at_rest: trial.at_rest()?,
            dovetail,
            filling,
            margin,
            patience,
        })
    }

    pub(crate) fn run(&self, cell: Cell) -> Report {
        let start = Instant::now();
        let mut report = Report::of(cell, Verdict::Passed);
        report.verdict = self.judge(&mut report).unwrap_or_else(Verdict::Failed);
        report
            .figures
            .push(format!("took {} s", start.elapsed().as_secs()));
        report
    }

    fn judge(&self, report: &mut Report) -> Result<Verdict> {
        let (cell, figures) = (report.cell, &mut report.figures);
        let (memory, redis) = self.smallest_machine_for_redis(cell)?;
        figures.push(format!("limit {} MB", memory / MB));
        figures.push(format!("Redis {}", summary(&redis)));
        // The plan has only cells that Redis can do. To skip one would hide that it checks nothing.
        let expected = redis.result.context("Redis does not finish")?;

        let dovetail = self.trial(self.dovetail, cell, memory)?;
        figures.push(format!("Dovetail {}", summary(&dovetail)));
        let finished = match ensure_like_redis(dovetail, &expected) {
            Ok(finished) => finished,
            Err(error) => {
                let exception = EXCEPTIONS.iter().find(|(names, _)| cell.matches(names));
                return exception
                    .map(|(_, reason)| Verdict::Excepted(reason))
                    .ok_or(error);
            }
        };

        // Members may not fork, and wait for each other's disks, whereas Redis waits for no replica.
        if self.margin == Margin::Tight && cell.topology == Topology::Plain {
            report.extra_wait = finished.longest_wait.saturating_sub(expected.longest_wait);
            ensure!(
                report.extra_wait <= EXTRA_WAIT_MAX,
                "a write has waited {:.2?} longer than on Redis",
                report.extra_wait
            );
        }

        let promised = guide::memory(self.at_rest.memory);
        if self.margin == Margin::Tight && guide::promises_memory(cell) && promised < memory {
            let dovetail = self.trial(self.dovetail, cell, promised)?;
            figures.push(format!(
                "{} in the guide's {} MB",
                summary(&dovetail),
                promised / MB
            ));
            ensure_like_redis(dovetail, &expected).context("with the guide's memory")?;
        }
        Ok(Verdict::Passed)
    }

    /// The first memory limit under which Redis is not killed and refuses no write, and the outcome there.
    fn smallest_machine_for_redis(&self, cell: Cell) -> Result<(u64, Outcome)> {
        let at_rest = if cell.is_cache() {
            AT_REST_MIN
        } else {
            self.at_rest.memory
        };
        let of_guide = (self.margin == Margin::Tight).then(|| guide::memory(at_rest));
        let larger = LARGER_MACHINES.map(|percent| at_rest.max(AT_REST_MIN) * percent / 100);
        let larger = larger.into_iter().filter(|memory| Some(*memory) > of_guide);

        for memory in of_guide.into_iter().chain(larger) {
            let outcome = self.trial(&self.redis, cell, memory)?;
            // The `maxmemory` of a cache grows with its machine.
            let error = outcome.result.as_ref().err();
            let has_refused = error.is_some_and(|error| error.to_string().contains("-OOM "));
            if !outcome.ran_out_of_memory && !has_refused {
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
            snapshot_bytes: self.at_rest.snapshot_bytes,
            patience: self.patience,
        };
        trial.run(Size {
            memory,
            disk: cell.disk,
            disk_space: guide::disk_space(cell, self.at_rest.snapshot_bytes),
        })
    }
}

fn ensure_like_redis(dovetail: Outcome, redis: &Finished) -> Result<Finished> {
    let ours = dovetail.result?;
    ensure!(
        redis.left_snapshot || !ours.left_snapshot,
        "Dovetail has saved a snapshot that nobody asked for"
    );
    Ok(ours)
}

/// The peak, and the longest wait if there was a writer.
fn summary(outcome: &Outcome) -> String {
    let peak = outcome.peak_memory / MB;
    match &outcome.result {
        Ok(finished) if !finished.longest_wait.is_zero() => {
            format!("{peak} MB and {:.2} s", finished.longest_wait.as_secs_f64())
        }
        _ if outcome.ran_out_of_memory => "killed".to_owned(),
        _ => format!("{peak} MB"),
    }
}
