//! Judges a cell: on a machine on which Redis finishes, Dovetail must finish too, and no write may wait much longer.
//!
//! If Dovetail finishes and no write waits long, nothing that Redis does can change the verdict. So Dovetail runs first, and
//! most cells need no other trial. If both servers lack memory, the cell goes on with the next machine.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_tests::oracle::NewerServer;

use crate::cell::Cell;
use crate::machine::Size;
use crate::shape::Pipeline;
use crate::trial::{AtRest, Finished, Outcome, Trial};
use crate::{MB, guide};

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
    /// The same, and Redis runs in each cell, so that the peaks can be compared.
    TightWithPeaks,
    /// The guide's machine is left out, so that only a second copy of much of the data makes a cell fail. No duration counts.
    Wide,
}

/// The result of one cell.
pub(crate) struct Report {
    pub(crate) cell: Cell,
    pub(crate) figures: Vec<String>,
    /// How much longer a write has waited than on Redis, if Redis has run.
    pub(crate) extra_wait: Duration,
    pub(crate) verdict: Result<()>,
}

impl Report {
    pub(crate) fn of(cell: Cell, verdict: Result<()>) -> Self {
        Self {
            cell,
            figures: Vec::new(),
            extra_wait: Duration::ZERO,
            verdict,
        }
    }

    /// Notes the peak of a trial, and its longest wait if there was a writer.
    fn add_figure(&mut self, server: &str, memory: u64, outcome: &Outcome) {
        let (peak, limit) = (outcome.peak_memory / MB, memory / MB);
        self.figures.push(match &outcome.result {
            Ok(finished) if finished.longest_wait.is_zero() => {
                format!("{server} {peak} of {limit} MB")
            }
            Ok(finished) => {
                let wait = finished.longest_wait.as_secs_f64();
                format!("{server} {peak} of {limit} MB and {wait:.2} s")
            }
            Err(_) if outcome.ran_out_of_memory => format!("{server} killed in {limit} MB"),
            Err(_) => format!("{server} fails in {limit} MB"),
        });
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
        let mut report = Report::of(cell, Ok(()));
        report.verdict = match self.margin {
            Margin::Tight | Margin::TightWithPeaks => self.judge(&mut report),
            Margin::Wide => self.judge_widely(&mut report),
        };
        report
            .figures
            .push(format!("took {} s", start.elapsed().as_secs()));
        report
    }

    fn judge(&self, report: &mut Report) -> Result<()> {
        let cell = report.cell;
        for memory in self.machines(cell) {
            let dovetail = self.trial(self.dovetail, cell, memory)?;
            report.add_figure("Dovetail", memory, &dovetail);
            let is_promised =
                guide::promises_memory(cell) && memory == guide::memory(self.at_rest.memory);
            match &dovetail.result {
                Ok(ours) if self.margin == Margin::Tight && is_beyond_doubt(cell, ours) => {
                    return Ok(());
                }
                Err(error) if is_promised => bail!("with the guide's memory: {error:#}"),
                _ => {}
            }

            let Some(redis) = self.try_redis(report, memory)? else {
                continue;
            };
            let ours = ensure_like_redis(dovetail, &redis)?;
            report.extra_wait = ours.longest_wait.saturating_sub(redis.longest_wait);
            ensure!(
                report.extra_wait <= EXTRA_WAIT_MAX,
                "a write has waited {:.2?} longer than on Redis",
                report.extra_wait
            );
            return Ok(());
        }
        bail!("no machine is large enough for Redis")
    }

    /// Runs Redis first, because a server that lacks memory could use up the long patience of this margin.
    fn judge_widely(&self, report: &mut Report) -> Result<()> {
        for memory in self.machines(report.cell) {
            if let Some(redis) = self.try_redis(report, memory)? {
                let dovetail = self.trial(self.dovetail, report.cell, memory)?;
                report.add_figure("Dovetail", memory, &dovetail);
                return ensure_like_redis(dovetail, &redis).map(drop);
            }
        }
        bail!("no machine is large enough for Redis")
    }

    /// The memory limits of a cell, in ascending order.
    fn machines(&self, cell: Cell) -> impl Iterator<Item = u64> {
        let at_rest = if cell.is_cache() {
            AT_REST_MIN
        } else {
            self.at_rest.memory
        };
        let of_guide = (self.margin != Margin::Wide).then(|| guide::memory(at_rest));
        let larger = LARGER_MACHINES.map(|percent| at_rest.max(AT_REST_MIN) * percent / 100);
        // A machine that is hardly larger than the guide's would only repeat its trial.
        let least = of_guide.map(|memory| memory + memory / 10);
        let larger = larger.into_iter().filter(move |size| Some(*size) > least);
        let all = of_guide.into_iter().chain(larger);
        all.skip(cell.skipped_machines)
    }

    /// Runs Redis. Returns `None` if it is killed or refuses a write for lack of memory.
    fn try_redis(&self, report: &mut Report, memory: u64) -> Result<Option<Finished>> {
        let redis = self.trial(&self.redis, report.cell, memory)?;
        report.add_figure("Redis", memory, &redis);

        // The `maxmemory` of a cache grows with its machine.
        let error = redis.result.as_ref().err();
        let has_refused = error.is_some_and(|error| error.to_string().contains("-OOM "));
        if redis.ran_out_of_memory || has_refused {
            return Ok(None);
        }
        // The plan has only cells that Redis can do. To skip one would hide that it checks nothing.
        redis.result.map(Some).context("Redis does not finish")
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

/// Whether Dovetail has passed, however well Redis does.
fn is_beyond_doubt(cell: Cell, ours: &Finished) -> bool {
    ours.longest_wait <= EXTRA_WAIT_MAX && (!ours.left_snapshot || cell.asks_for_snapshot_file())
}

fn ensure_like_redis(dovetail: Outcome, redis: &Finished) -> Result<Finished> {
    let ours = dovetail.result?;
    ensure!(
        redis.left_snapshot || !ours.left_snapshot,
        "Dovetail has saved a snapshot that nobody asked for"
    );
    Ok(ours)
}
