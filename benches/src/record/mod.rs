//! The results of a run: one long table for each section, in which a line is one round of one row.
//!
//! A [`Row`] holds the columns that its lines share, and the values of each metric by line. That is also the form that
//! `--json` writes. The [`Notebook`] adds to a record while a sweep runs, and [`Record::join`] makes one of several.

mod coverage;
mod histogram;
pub(crate) mod join;
mod metric;
mod migration;
mod notebook;
pub(crate) mod over_time;
pub(crate) mod row;
mod settings;
mod transcript;

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

pub(crate) use self::coverage::{Coverage, SKIPPED, Shards};
pub(crate) use self::histogram::StoredHistogram;
pub(crate) use self::metric::{Metric, MetricKind, Scale, Unit};
pub(crate) use self::notebook::{Notebook, Spare};
pub(crate) use self::row::{Curve, Plot, Row};
pub(crate) use self::settings::Settings;
pub(crate) use self::transcript::Transcript;
use crate::benchmarks;
use crate::escape::shell_line;
use crate::load::recorded::Directives;
use crate::measure::{DISTURBING_PERCENT, Machine};
use crate::parameters::{Parameters, Scenario, texts_of};
use crate::report::style::Style;
use crate::report::{read_text, write_text};
use crate::round::Benchmark;
use crate::server::SystemVersion;
use crate::trace::TraceStats;
use crate::version;

const UNOPTIMIZED: &str =
    "Measured with an unoptimized build, so the timings are not meaningful. Build with --release.";

/// The report of a sweep with more traces than this shows only summaries.
const MANY_TRACES: usize = 30;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    #[serde(default)]
    pub(crate) version: version::OfResults,
    /// The machine of the run that has made the record.
    pub(crate) machine: Machine,
    pub(crate) runs: Vec<Run>,
    pub(crate) systems: Vec<SystemVersion>,
    /// The sections of the report, including those that were skipped for lack of time.
    pub(crate) sections: Vec<Section>,
}

/// One execution of this program. A sweep that was resumed, extended or split has several.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "migration::StoredRun")]
pub(crate) struct Run {
    /// It keeps a run from counting twice.
    pub(crate) id: String,
    pub(crate) machine: Machine,
}

/// One section of the report: a benchmark with its results.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Section {
    /// The short name of the section: that of the benchmark, or the one that a suite gives it.
    pub(crate) name: String,
    pub(crate) title: String,
    /// A description of the measurement, for the reader of the results.
    pub(crate) text: String,
    /// The command that repeats the measurement.
    pub(crate) command: String,
    /// True if `name` is that of a lesson of the notes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_lesson: bool,
    /// What each server did in the demonstrations of a lesson.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) transcripts: Vec<Transcript>,
    /// The kind of benchmark, such as `requests` or `memory`.
    pub(crate) benchmark: String,
    /// The parameters that list what is compared, such as `poller=epoll,io_uring`.
    pub(crate) compared: Parameters,
    /// The command-line options of the run that choose the server programs, the CPU cores and the data directory.
    pub(crate) options: Vec<String>,
    #[serde(skip_serializing_if = "Settings::is_empty")]
    pub(crate) settings: Settings,
    /// The present setup: the compared directives of the server whose recording was replayed. Empty if it is unknown.
    #[serde(skip_serializing_if = "Directives::is_empty")]
    pub(crate) recorded_directives: Directives,
    /// A text for the terminal only, because it names the user's keys.
    #[serde(skip)]
    pub(crate) private_text: Option<String>,
    /// Sentences on what the measurement leaves out, although its command does not say so.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) limits: Vec<String>,
    /// The time of the last round, in seconds; 0 if there was none.
    pub(crate) seconds: f64,
    /// The number of rounds: how often the measurement was made.
    pub(crate) runs: u32,
    /// For each round, the percentage of its cores that other programs used meanwhile.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) other_load: Vec<f64>,
    pub(crate) rows: Vec<Row>,
    /// A row without values for each measurement that has failed, with the error as the reason why it is invalid.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) failures: Vec<Row>,
    /// The traces that were replayed.
    pub(crate) traces: Vec<TraceStats>,
    /// Notes for the reader that explain why values are missing or cannot be compared.
    pub(crate) remarks: Vec<String>,
    #[serde(skip_serializing_if = "Coverage::is_empty")]
    pub(crate) coverage: Coverage,
    /// The poller that `auto` takes on the machine of the run. Empty in older results.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) default_poller: String,
    /// The values of the setting `build`, from the baseline on. Empty unless results of different builds were joined.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) builds: Vec<String>,
    /// The scenarios that the benchmark has chosen by measuring. A resumed sweep keeps them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) chosen: Vec<Scenario>,
    /// Fingerprints of the programs, files and options on which the rows depend. Without them, it cannot be resumed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) inputs: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Spare::is_empty")]
    pub(crate) spare: Spare,
    /// How the user wants the figures.
    #[serde(skip)]
    pub(crate) style: Style,
}

impl Record {
    pub(crate) fn read_from(path: &Path) -> Result<Self> {
        let context = || format!("{} is not a result file of --json", path.display());
        let text = read_text(path)?;
        let declared =
            version::of_results(text.as_bytes()).with_context(|| path.display().to_string())?;
        let mut record: Self = serde_json::from_str(&text).with_context(context)?;
        if declared.is_none() {
            migration::from_version_1(&mut record);
        }
        Ok(record)
    }

    pub(crate) fn write_to(&self, path: &Path) -> Result<()> {
        // Indentation would triple the size of a file that nobody reads by eye.
        write_text(path, &(serde_json::to_string(self)? + "\n"))
    }

    /// Whether there is nothing to save. A shard counts even without rows, because it would be missed in the join.
    pub(crate) fn is_empty(&self) -> bool {
        let mut sections = self.sections.iter();
        sections.all(|section| section.rows.is_empty() && section.coverage.shards.is_none())
    }

    /// A warning for every report of the run, if this program or a measured server was built without optimizations.
    pub(crate) fn build_warning(&self) -> Option<&'static str> {
        let has_unoptimized_server = self.systems.iter().any(|system| system.is_unoptimized);
        let mut machines = self
            .runs
            .iter()
            .map(|run| &run.machine)
            .chain([&self.machine]);
        (machines.any(|machine| machine.is_unoptimized) || has_unoptimized_server)
            .then_some(UNOPTIMIZED)
    }

    /// Adds the version of a server. Fails if a different program was recorded under the same name.
    pub(crate) fn add_system(&mut self, system: SystemVersion) -> Result<()> {
        let known = self.systems.iter().find(|known| known.name == system.name);
        let Some(known) = known else {
            self.systems.push(system);
            return Ok(());
        };
        ensure!(
            known.build == system.build,
            "the build differs: {} was {} (build {}) in one run and {} (build {}) in the other. Measure both \
             in one run, one of them with --peer NAME=COMMAND",
            system.name,
            known.version,
            known.build,
            system.version,
            system.build
        );
        Ok(())
    }
}

impl Section {
    /// The declaration of its benchmark. The results of one that this build lacks are shown in the standard way.
    pub(crate) fn facts(&self) -> &'static Benchmark {
        benchmarks::named(&self.benchmark).unwrap_or(&Benchmark::DEFAULT)
    }

    /// See [`Benchmark::is_sweep`].
    pub(crate) fn is_sweep(&self) -> bool {
        self.facts().is_sweep
    }

    /// Whether the section has too many traces to show each of them.
    pub(crate) fn is_large_sweep(&self) -> bool {
        self.is_sweep() && self.traces.len() > MANY_TRACES
    }

    /// Adds a row. If a row for the same system and scenario exists, the results become further rounds of that row.
    pub(crate) fn add_row(&mut self, row: Row) {
        let is_same = |known: &&mut Row| {
            (&known.scenario, &known.server, &known.settings)
                == (&row.scenario, &row.server, &row.settings)
        };
        match self.rows.iter_mut().find(is_same) {
            Some(known) => known.add_rounds(row),
            None => self.rows.push(row),
        }
    }

    /// Adds all that `other` knows besides its rows.
    fn add_conditions(&mut self, other: Self) {
        self.settings.join(other.settings);
        self.recorded_directives.extend(other.recorded_directives);
        self.private_text = self.private_text.take().or(other.private_text);
        add_new(&mut self.failures, other.failures);
        add_new(&mut self.limits, other.limits);
        add_new(&mut self.traces, other.traces);
        add_new(&mut self.remarks, other.remarks);
        add_new(&mut self.transcripts, other.transcripts);
    }

    /// A warning if other programs used much of the run's cores during some rounds.
    pub(crate) fn load_warning(&self) -> Option<String> {
        let loads = self.other_load.iter().copied();
        let disturbed = Vec::from_iter(loads.filter(|&load| load > DISTURBING_PERCENT));
        let highest = disturbed.iter().copied().reduce(f64::max)?;
        Some(format!(
            "Other programs disturbed {} of {} rounds, using up to {highest:.0} % of the cores in use. Repeat the \
             measurement on an idle machine before you rely on its timings.",
            disturbed.len(),
            self.other_load.len().max(self.runs as usize)
        ))
    }

    /// A warning if rows that are compared with each other were not measured in turns.
    pub(crate) fn interleaving_warning(&self) -> Option<String> {
        let mut first_of_scenario = HashMap::new();
        let is_apart = |row: &Row, other: &Row| {
            row.lines
                .iter()
                .zip(&other.lines)
                .any(|(one, other)| one.run != other.run)
        };
        let mut rows = self.rows.iter();
        let has_such_rows =
            rows.any(|row| is_apart(row, first_of_scenario.entry(&row.scenario).or_insert(row)));
        (has_such_rows && (!self.is_sweep() || !self.builds.is_empty())).then(|| {
            "The rounds were not interleaved: some systems were measured at another time than those beside them. A \
             difference in a timing may therefore come from the machine. To rule that out, measure them in one run."
                .to_owned()
        })
    }

    /// The command that measures all systems in one scenario again.
    pub(crate) fn command_for_scenario(&self, scenario: &Scenario) -> String {
        let mut args = vec!["dovetail-bench".to_owned(), self.benchmark.clone()];
        args.extend(texts_of(&self.compared));
        args.extend(Vec::from(scenario.clone()));
        args.extend(["--rounds".to_owned(), self.runs.to_string()]);
        args.extend_from_slice(&self.options);
        shell_line(&args)
    }
}

/// Appends the items that the list does not have yet.
pub(crate) fn add_new<T: PartialEq>(list: &mut Vec<T>, items: impl IntoIterator<Item = T>) {
    for item in items {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

/// The items without repetitions, in the order of their first appearance.
pub(crate) fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut list = Vec::new();
    add_new(&mut list, items);
    list
}
