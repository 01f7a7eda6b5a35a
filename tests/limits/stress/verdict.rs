//! The five checks and the result of a run.

use std::time::Instant;

use anyhow::{Result, ensure};

use crate::plan::Round;
use crate::report;

/// What the server must do in every round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    /// The job finishes while the stress lasts.
    FinishesJob,
    /// Healthy clients stay connected, get no errors and wait briefly. Writers keep up with readers.
    ServesClients,
    /// No live key is lost, and each acknowledged write counts once: on the primary, on its replicas, and after a restart.
    KeepsKeys,
    /// Each server's resident memory stays within the rule of the sizing guide. A restart needs little more than the run before it.
    FitsMemory,
    /// After the stress, the server releases its buffers and accepts writes, and its replicas catch up.
    Recovers,
}

/// What one round has shown.
#[derive(Default)]
pub(crate) struct Outcome {
    figures: Vec<String>,
    failures: Vec<(Check, String)>,
    log: String,
}

impl Outcome {
    /// Records a figure that has no bound.
    pub(crate) fn note(&mut self, figure: String) {
        self.figures.push(figure);
    }

    /// Records a figure, which fails `check` unless it is within its bound.
    pub(crate) fn measure(&mut self, check: Check, figure: String, is_within_bound: bool) {
        if !is_within_bound {
            self.failures.push((check, figure.clone()));
        }
        self.note(figure);
    }

    pub(crate) fn judge(&mut self, check: Check, result: Result<()>) {
        if let Err(error) = result {
            self.failures.push((check, format!("{error:#}")));
        }
    }

    pub(crate) fn set_log(&mut self, log: String) {
        self.log = log;
    }
}

/// The result of the rounds so far.
pub(crate) struct Verdict {
    start: Instant,
    rounds: usize,
    passed: usize,
    failed: Vec<Round>,
}

impl Verdict {
    /// Begins a run of so many rounds.
    pub(crate) fn of(rounds: usize) -> Self {
        Self {
            start: Instant::now(),
            rounds,
            passed: 0,
            failed: Vec::new(),
        }
    }

    /// Counts a round that has just ended, and prints what it has shown.
    pub(crate) fn add(&mut self, round: Round, outcome: Result<Outcome>) -> Result<()> {
        let nth = self.passed + self.failed.len() + 1;
        let seconds = self.start.elapsed().as_secs();
        let title = format!("[{nth}/{}, {seconds} s] {round}", self.rounds);

        match outcome {
            Ok(outcome) => {
                report(&format!("{title}: {}", outcome.figures.join(", ")))?;
                if outcome.failures.is_empty() {
                    self.passed += 1;
                    return Ok(());
                }

                for (check, message) in &outcome.failures {
                    report(&format!("  FAILED {check:?}: {message}"))?;
                }
                report(&format!("  the primary's log ends with:\n{}", outcome.log))?;
            }
            Err(error) => report(&format!("{title}: FAILED: {error:#}"))?,
        }

        self.failed.push(round);
        report(&format!("  to repeat it: {}", command_for(round)))
    }

    pub(crate) fn conclude(self) -> Result<()> {
        report(&format!(
            "{} rounds passed, {} failed",
            self.passed,
            self.failed.len()
        ))?;

        let failed = self
            .failed
            .iter()
            .map(|round| format!("\n{}", command_for(*round)));
        ensure!(
            self.failed.is_empty(),
            "to repeat a failed round, run one of:{}",
            String::from_iter(failed)
        );
        Ok(())
    }
}

/// The command that runs only this round.
fn command_for(round: Round) -> String {
    format!("DOVETAIL_STRESS='{round}' cargo test --test stress")
}
