//! `dovetail-bench notes`: eleven lessons on how Redis works, each with an experiment.
//!
//! A [`Lesson`] adds no way of measuring. It explains a mechanism, names the command of an ordinary benchmark, chooses
//! one chart, and computes its result from the rows. `report::lessons` lays it out. The record holds only measurements,
//! so texts and charts can change without a new run. Claims that need no measurement have a [`Demonstration`].

mod backlog;
mod consistency;
mod demonstrations;
mod eviction;
mod expiry;
mod failover;
mod fork;
mod fsync;
mod lock;
mod peers;
mod pipelining;
mod pollers;
mod recovery;
mod results;

use crate::benchmarks::eviction::{NO_OTHER_KEYS, PROTECTS};
use crate::parameters::rounded_down;
use crate::record::{Metric, Row};
use crate::report::timeline::Lanes;

pub(crate) use self::demonstrations::{Demonstration, perform_all};
pub(crate) use self::peers::{Peers, server_name};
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

/// A mechanism, and the experiment that shows it. The texts may contain `code` and **bold** words, as in Markdown.
#[derive(Debug)]
pub(crate) struct Lesson {
    /// The name for `--name`.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) question: &'static str,
    /// Paragraphs on the mechanism, for a reader who does not know Redis.
    pub(crate) explanation: &'static [&'static str],
    /// The SVG file `docs/figures/lesson-NAME.svg`.
    pub(crate) diagram: &'static str,
    pub(crate) listing: Option<Listing>,
    /// What the experiment does, in a few sentences. `{keys}` stands for the largest value of that parameter in the run.
    pub(crate) experiment: &'static str,
    /// How to read the chart.
    pub(crate) caption: &'static str,
    /// Paragraphs that explain the result, above all its surprises.
    pub(crate) why: &'static [&'static str],
    pub(crate) demonstrations: &'static [&'static Demonstration],
    pub(crate) exercise: Exercise,
    /// Links to the implementation: a description, and a path from the root of the repository.
    pub(crate) code: &'static [(&'static str, &'static str)],
    /// The details of the measurement.
    pub(crate) method: &'static str,
    /// A benchmark with its parameters, for Dovetail alone.
    pub(crate) command: &'static str,
    /// Set if the effect needs more keys on a faster machine.
    pub(crate) sizing: Option<Sizing>,
    /// The same experiment at full size.
    pub(crate) full_command: &'static str,
    pub(crate) peers: Peers,
    /// The approximate seconds of one round for each server, or for each of Dovetail's backends that `command` lists.
    pub(crate) seconds: f64,
    pub(crate) figure: Figure,
    /// The metrics in the folded tables.
    pub(crate) table: &'static [Metric],
    /// Judges the rows of Dovetail. An error says which measurement is missing, invalid or too short for a verdict.
    pub(crate) verdict: fn(&Results<'_>) -> anyhow::Result<Verdict>,
    /// Sums up the rows of one other server, as a sentence without its subject and its full stop.
    pub(crate) peer_result: fn(&Results<'_>) -> anyhow::Result<String>,
}

/// A question that the reader answers by running some commands.
#[derive(Debug)]
pub(crate) struct Exercise {
    pub(crate) task: &'static str,
    /// Lines for a shell.
    pub(crate) commands: &'static [&'static str],
    pub(crate) answer: &'static str,
}

/// How to find the number of keys that a lesson needs on this machine: from one measurement before the rounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizing {
    /// The parameters that reduce the lesson's command to one row.
    pub(crate) case: &'static str,
    /// A time that grows in proportion to the keys.
    pub(crate) metric: Metric,
    /// The value that it must reach.
    pub(crate) least: f64,
}

impl Sizing {
    /// A faulty measurement must not fill the machine's memory.
    const GROWTH_MAX: f64 = 10.0;

    /// The value of the parameter `keys`, if `keys` gave `measured`. `None` if they are enough.
    pub(crate) fn keys_for(self, keys: f64, measured: f64) -> Option<String> {
        let growth = (self.least / measured).min(Self::GROWTH_MAX);
        // Coarse steps give most runs on one machine the same size, so that they can be joined.
        let quarters = (4.0 * growth).round();
        (quarters > 4.0).then(|| format!("{}k", rounded_down(keys * quarters / 4e3)))
    }
}

/// A Lua script that a lesson shows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Listing {
    pub(crate) introduction: &'static str,
    pub(crate) code: &'static str,
}

/// The one chart of a lesson. All its values share one scale.
#[derive(Debug)]
pub(crate) enum Figure {
    /// A metric against a numeric parameter. Each system, in each combination of the other parameters, is a line.
    Lines {
        metric: Metric,
        /// The parameter on the horizontal axis, and the title of that axis with its unit.
        x: (&'static str, &'static str),
        y_title: &'static str,
        /// A logarithmic axis cannot show 0.
        log_x: bool,
        log_y: bool,
        /// The name of a row's system in the legend.
        name: fn(&Row) -> String,
        /// Vertical lines, each with its position and its label.
        marks: &'static [(f64, &'static str)],
    },
    /// Groups of bars.
    Bars {
        metric: Metric,
        /// The quantity that the bars show, with its unit.
        title: &'static str,
        /// Where a row appears; `None` leaves it to the tables.
        place: fn(&Results<'_>, &Row) -> Option<Place>,
    },
    Timeline(fn(&Results<'_>) -> Lanes),
}

/// The heading of a group of bars, and the name of one bar in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) group: String,
    pub(crate) bar: String,
}

/// Whether the measurements support the lesson.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    Confirmed,
    /// Some parts of the lesson are confirmed, and others are not.
    Partly,
    NotConfirmed,
}

/// The result of a lesson.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) support: Support,
    /// The measured values that decide it, in a sentence or two that are true whatever the support is.
    pub(crate) evidence: String,
    /// The parts of the lesson that the measurements do not support.
    pub(crate) unsupported: Vec<&'static str>,
}

impl Verdict {
    /// Each check is a part of the lesson as a short clause, and whether the measurements support it.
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

/// Whether a lesson shows this note of a row. No lesson has permanent keys, so the notes on them would only confuse.
pub(crate) fn is_shown(note: &str) -> bool {
    ![NO_OTHER_KEYS, PROTECTS].contains(&note)
}

/// The lesson of that name.
pub(crate) fn lesson(name: &str) -> Option<&'static Lesson> {
    LESSONS.iter().copied().find(|lesson| lesson.name == name)
}

/// Makes a row of Dovetail whose rounds lie within 5 % of `value`, for the tests of verdicts.
#[cfg(test)]
fn steady_row(scenario: &str, system: &str, metric: Metric, value: f64) -> Row {
    let values = [0.95, 0.98, 1.0, 1.0, 1.02, 1.05].map(|factor| factor * value);
    crate::record::row::row(scenario, system, metric, &values)
}

/// Like [`steady_row`], with several metrics.
#[cfg(test)]
fn steady_metrics(scenario: &str, system: &str, metrics: &[(Metric, f64)]) -> Row {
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
    use crate::parameters::{Parameters, parse_parameters, values_of};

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
    fn exercises_and_sizings_have_valid_parameters() {
        for lesson in LESSONS {
            for line in lesson.exercise.commands {
                let Some(command) = line.strip_prefix("dovetail-bench ") else {
                    continue;
                };
                let entry = suite::entry(command.trim_end_matches(" --rounds 1"));
                suite::invocations(vec![entry], &Parameters::new()).expect(line);
            }
            if let Some(sizing) = lesson.sizing {
                let case = parse_parameters(sizing.case.split(' ')).unwrap();
                suite::invocations(vec![suite::entry(lesson.command)], &case).unwrap();
                assert!(lesson.experiment.contains("{keys}"), "{}", lesson.name);
            }
        }
    }

    #[test]
    fn only_a_fast_machine_gets_more_keys() {
        let sizing = lesson("expiry").unwrap().sizing.unwrap();
        let keys = |share: f64| sizing.keys_for(50e3, share * sizing.least);
        assert_eq!([keys(3.0), keys(1.0), keys(0.95)], [None, None, None]);
        assert_eq!(keys(0.5).unwrap(), "100k");
        assert_eq!(keys(0.0).unwrap(), "500k");
    }

    #[test]
    fn no_lesson_has_a_verdict_without_measurements() {
        for lesson in LESSONS {
            let verdict = (lesson.verdict)(&Results(&[]));
            assert!(verdict.is_err(), "{}", lesson.name);
            let of_peer = (lesson.peer_result)(&Results(&[]));
            assert!(of_peer.is_err(), "{}", lesson.name);
        }
    }

    #[test]
    fn lessons_link_to_files_that_exist_and_embed_their_own_diagram() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for lesson in LESSONS {
            assert!(!lesson.code.is_empty(), "{}", lesson.name);
            for (_, path) in lesson.code {
                assert!(root.join(path).is_file(), "{}: {path}", lesson.name);
            }
            let file = root.join(format!("docs/figures/lesson-{}.svg", lesson.name));
            assert_eq!(std::fs::read_to_string(file).unwrap(), lesson.diagram);
        }
    }
}
