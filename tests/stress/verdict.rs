//! The five checks, the known faults that may fail them, and the result of a run.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use crate::job::Job;
use crate::plan::Round;
use crate::report;
use crate::trouble::Trouble;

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

/// A fault of the server that is not fixed yet.
///
/// It excuses one symptom in the rounds in which it can occur. Whether it does occur in a given round depends on the machine,
/// but a whole run fails if it occurs in none, so that an entry cannot outlive its fault.
struct ExpectedFailure {
    fault: &'static str,
    check: Check,
    /// A part of the failure's message.
    symptom: &'static str,
    can_occur: fn(Round) -> bool,
}

const EXPECTED_FAILURES: &[ExpectedFailure] = &[
    ExpectedFailure {
        fault: "the receiver of a snapshot sets the pace of writers",
        check: Check::ServesClients,
        symptom: "writes per 100 reads",
        // A replica that has been dropped comes back for a full sync.
        can_occur: |round| {
            round.job == Job::FullSync || matches!(round.trouble, Trouble::Replica(_))
        },
    },
    ExpectedFailure {
        fault: "a busy writer fills the buffer of a local snapshot, and then all writers wait",
        check: Check::ServesClients,
        symptom: "writes per 100 reads",
        can_occur: |round| matches!(round.job, Job::Snapshot | Job::Rewrite),
    },
];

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
    failed_as_expected: usize,
    failed: Vec<Round>,
    seen_faults: BTreeSet<&'static str>,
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

        let mut is_all_expected = true;
        for (check, message) in &outcome.failures {
            let expected = EXPECTED_FAILURES.iter().find(|expected| {
                expected.check == *check
                    && message.contains(expected.symptom)
                    && (expected.can_occur)(round)
            });
            if let Some(expected) = expected {
                self.seen_faults.insert(expected.fault);
                report(&format!("  expected: {message} ({})", expected.fault))?;
            } else {
                is_all_expected = false;
                report(&format!("  FAILED {check:?}: {message}"))?;
            }
        }

        if outcome.failures.is_empty() {
            self.passed += 1;
        } else if is_all_expected {
            self.failed_as_expected += 1;
        } else {
            self.failed.push(round);
            report(&format!("  the primary's log ends with:\n{}", outcome.log))?;
        }
        Ok(())
    }

    pub(crate) fn conclude(self, is_whole_plan: bool) -> Result<()> {
        report(&format!(
            "{} rounds passed, {} failed as expected, {} failed",
            self.passed,
            self.failed_as_expected,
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

        for ExpectedFailure { fault, .. } in EXPECTED_FAILURES {
            ensure!(
                !is_whole_plan || self.seen_faults.contains(fault),
                "no round has shown that {fault}. If that is fixed, remove it from EXPECTED_FAILURES"
            );
        }
        Ok(())
    }
}
