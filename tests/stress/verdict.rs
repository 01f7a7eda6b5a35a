//! The five checks and the result of a run.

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
    /// No live key and no acknowledged write is lost, on the primary or on a replica.
    KeepsKeys,
    /// Resident memory stays within the rule of the sizing guide.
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

    pub(crate) fn with_log(self, log: String) -> Self {
        Self { log, ..self }
    }
}

/// The result of the rounds so far.
#[derive(Default)]
pub(crate) struct Verdict {
    passed: usize,
    failed: Vec<Round>,
}

impl Verdict {
    /// Counts a round, and prints what it has shown.
    pub(crate) fn add(&mut self, round: Round, outcome: Result<Outcome>) -> Result<()> {
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => {
                self.failed.push(round);
                return report(&format!("{round}: FAILED: {error:#}"));
            }
        };
        report(&format!("{round}: {}", outcome.figures.join(", ")))?;

        for (check, message) in &outcome.failures {
            report(&format!("  FAILED {check:?}: {message}"))?;
        }

        if outcome.failures.is_empty() {
            self.passed += 1;
        } else {
            self.failed.push(round);
            report(&format!("  the primary's log ends with:\n{}", outcome.log))?;
        }
        Ok(())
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
            .map(|round| format!("\nDOVETAIL_STRESS='{round}'"));
        ensure!(
            self.failed.is_empty(),
            "to repeat a failed round, set one of:{}",
            String::from_iter(failed)
        );
        Ok(())
    }
}
