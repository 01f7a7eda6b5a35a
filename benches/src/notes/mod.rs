//! `dovetail-bench notes`: an experiment for each lesson of the study notes from which Dovetail grew.
//!
//! A [`Lesson`] adds no way of measuring. It names the command of an ordinary benchmark, chooses one chart, and
//! judges its claim by the rows. `report::lessons` shows the result.

mod backlog;
mod consistency;
mod eviction;
mod expiry;
mod failover;
mod fork;
mod fsync;
mod lock;
mod pipelining;
mod pollers;
mod recovery;
mod results;

use crate::parameters::Scenario;
use crate::record::Row;

pub(crate) use self::results::Results;

/// The name of the suite.
pub(crate) const NOTES: &str = "notes";

/// The rounds of each experiment. Six give a 95 % confidence interval, and each order of the systems with its reverse.
pub(crate) const ROUNDS: u32 = 6;

/// The lessons, in the order of the page: I/O, persistence, replication, expiry and eviction, clients.
pub(crate) static LESSONS: &[&Lesson] = &[
    &pollers::LESSON,
    &fork::LESSON,
    &fsync::LESSON,
    &recovery::LESSON,
    &backlog::LESSON,
    &consistency::LESSON,
    &failover::LESSON,
    &expiry::LESSON,
    &eviction::LESSON,
    &pipelining::LESSON,
    &lock::LESSON,
];

/// A claim of the notes, and the experiment that tests it.
#[derive(Debug)]
pub(crate) struct Lesson {
    /// The name for `--name`.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// The claim of the notes, in two sentences.
    pub(crate) claim: &'static str,
    /// A description of the measurement and its conditions.
    pub(crate) method: &'static str,
    /// A benchmark with its parameters. All rounds together take under half a minute, and need no peer.
    pub(crate) command: &'static str,
    /// The same experiment at full size.
    pub(crate) full_command: &'static str,
    pub(crate) figure: Figure,
    /// The metrics in the table below the chart.
    pub(crate) table: &'static [&'static str],
    /// Judges the claim. An error says which measurement is missing, invalid or too short for a verdict.
    pub(crate) verdict: fn(&Results<'_>) -> anyhow::Result<Verdict>,
}

/// The one chart of a lesson. All its values share one scale.
#[derive(Debug)]
pub(crate) enum Figure {
    /// A metric against a numeric parameter. Each system, in each combination of the other parameters, is a line.
    Lines {
        /// The label of the metric.
        metric: &'static str,
        /// The parameter on the horizontal axis, and the title of that axis with its unit.
        x: (&'static str, &'static str),
        /// A logarithmic axis cannot show 0.
        log_x: bool,
        log_y: bool,
        /// Vertical lines, each with its position and its label.
        marks: fn(&Results<'_>) -> Vec<(f64, String)>,
    },
    /// A group of bars for each scenario, with a bar for each system.
    Bars {
        /// The label of the metric.
        metric: &'static str,
        heading: fn(&Scenario) -> String,
        /// An optional remark on a row. It follows the name of its bar.
        remark: fn(&Row) -> Option<String>,
    },
    /// A group of bars for each row, under a heading that says what else happened in that row.
    BarsPerRow {
        /// The quantity that the bars show, with their common unit.
        title: &'static str,
        /// The label of each metric, and the name of its bar.
        bars: &'static [(&'static str, &'static str)],
        heading: fn(&Row) -> String,
    },
}

/// Whether the measurements support a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    Confirmed,
    /// Some parts of the claim are confirmed, and others are not.
    Partly,
    NotConfirmed,
}

/// The result of a lesson.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) support: Support,
    /// The measured values that decide it, in sentences that are true whatever the support is.
    pub(crate) evidence: String,
    /// The parts of the claim that the measurements do not support.
    pub(crate) unsupported: Vec<&'static str>,
}

impl Verdict {
    /// Each check is a part of the claim in a few words, and whether the measurements support it.
    pub(crate) fn of(checks: &[(&'static str, bool)], evidence: String) -> Self {
        let failed = checks.iter().filter(|(_, holds)| !holds);
        let unsupported: Vec<&str> = failed.map(|(part, _)| *part).collect();
        let support = match unsupported.len() {
            0 => Support::Confirmed,
            failed if failed < checks.len() => Support::Partly,
            _ => Support::NotConfirmed,
        };
        Self {
            support,
            evidence,
            unsupported,
        }
    }
}

/// The lesson of that name.
pub(crate) fn lesson(name: &str) -> Option<&'static Lesson> {
    LESSONS.iter().copied().find(|lesson| lesson.name == name)
}

/// Makes a row of Dovetail whose rounds lie within 5 % of `value`, for the tests of verdicts.
#[cfg(test)]
fn steady_row(scenario: &str, system: &str, metric: &str, value: f64) -> Row {
    let values = [0.95, 0.98, 1.0, 1.0, 1.02, 1.05].map(|factor| factor * value);
    crate::record::row::row(scenario, system, metric, &values)
}

/// Like [`steady_row`], with several metrics.
#[cfg(test)]
fn steady_metrics(scenario: &str, system: &str, metrics: &[(&str, f64)]) -> Row {
    let mut row = crate::record::row::row(scenario, system, "", &[]);
    for &(metric, value) in metrics {
        row.metrics
            .extend(steady_row(scenario, system, metric, value).metrics);
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::suite;
    use crate::parameters::{Parameters, values_of};

    #[test]
    fn commands_are_valid_and_the_quick_ones_need_no_peer() {
        let invocation = |command| {
            let all = suite::invocations(vec![suite::entry(command)], &Parameters::new());
            all.expect(command).remove(0)
        };
        for lesson in LESSONS {
            let quick = invocation(lesson.command);
            let full = invocation(lesson.full_command);
            assert_eq!(quick.benchmark.name, full.benchmark.name);
            let servers = values_of(&quick.given, "server");
            assert_eq!(servers, ["dovetail"], "{}", lesson.name);
        }
    }

    #[test]
    fn no_lesson_has_a_verdict_without_measurements() {
        for lesson in LESSONS {
            let verdict = (lesson.verdict)(&Results(&[]));
            assert!(verdict.is_err(), "{}", lesson.name);
        }
    }
}
