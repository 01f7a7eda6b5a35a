//! The results of a run as `--json` writes them, and the rules for merging several runs into one table.

pub(crate) mod row;
mod transcript;

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};

pub(crate) use self::row::{Curve, MetricKind, Plot, Row};
pub(crate) use self::transcript::Transcript;
use crate::measure::{DISTURBING_PERCENT, Machine};
use crate::parameters::{Parameters, Scenario, shell_line, texts_of};
use crate::report::read_text;
use crate::server::SystemVersion;
use crate::trace::TraceStats;

const UNOPTIMIZED: &str =
    "Measured with an unoptimized build, so the timings are not meaningful. Build with --release.";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) machine: Machine,
    /// When each run in this record began, in nanoseconds since 1970. A run must not count twice.
    #[serde(default)]
    pub(crate) runs: Vec<u64>,
    pub(crate) systems: Vec<SystemVersion>,
    /// The sections of the report, including those that were skipped for lack of time.
    pub(crate) sections: Vec<Section>,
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
    /// The time of the last round, in seconds; 0 if there was none.
    pub(crate) seconds: f64,
    /// The number of rounds: how often the measurement was made.
    pub(crate) runs: u32,
    /// For each round, the percentage of the machine's CPU time that other programs used meanwhile.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) other_load: Vec<f64>,
    pub(crate) rows: Vec<Row>,
    /// The traces that were replayed.
    pub(crate) traces: Vec<TraceStats>,
    /// Notes for the reader that explain why values are missing or cannot be compared.
    pub(crate) remarks: Vec<String>,
}

impl Record {
    pub(crate) fn read_from(path: &Path) -> Result<Self> {
        let context = || format!("{} is not a result file of --json", path.display());
        serde_json::from_str(&read_text(path)?).with_context(context)
    }

    /// A warning for every report of the run, if this program or a measured server was built without optimizations.
    pub(crate) fn build_warning(&self) -> Option<&'static str> {
        let has_unoptimized_server = self.systems.iter().any(|system| system.is_unoptimized);
        (self.machine.is_unoptimized || has_unoptimized_server).then_some(UNOPTIMIZED)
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

    /// Adds the results of another run to the tables. Fails, and names the difference, if the runs differ in
    /// machine, build, data or scenario.
    pub(crate) fn join_run(&mut self, other: Self) -> Result<()> {
        self.machine.ensure_same(&other.machine)?;
        ensure!(
            other.runs.iter().all(|run| !self.runs.contains(run)),
            "its results are included already, and would count as further rounds"
        );
        self.runs.extend(other.runs);
        for system in other.systems {
            self.add_system(system)?;
        }
        for section in other.sections {
            let mut sections = self.sections.iter_mut();
            let Some(known) = sections.find(|known| known.name == section.name) else {
                bail!("it measures something else: {}", section.title);
            };
            known.join_section(section)?;
        }
        Ok(())
    }
}

impl Section {
    /// Adds a row. If a row for the same system and scenario exists, the results become further rounds of that row.
    pub(crate) fn add_row(&mut self, row: Row) {
        let is_same =
            |known: &&mut Row| known.scenario == row.scenario && known.system == row.system;
        match self.rows.iter_mut().find(is_same) {
            Some(known) => known.add_rounds(row),
            None => self.rows.push(row),
        }
    }

    /// Adds the rows, load, traces and remarks of `other`.
    pub(crate) fn add_results(&mut self, other: Self) {
        other.rows.into_iter().for_each(|row| self.add_row(row));
        self.other_load.extend(other.other_load);
        add_new(&mut self.traces, other.traces);
        add_new(&mut self.remarks, other.remarks);
        add_new(&mut self.transcripts, other.transcripts);
    }

    fn join_section(&mut self, mut other: Self) -> Result<()> {
        ensure!(
            self.options == other.options,
            "the machine was used differently: with the options '{}' there, and '{}' here",
            other.options.join(" "),
            self.options.join(" ")
        );
        ensure_common_scenario(&self.rows, &other.rows)?;
        for there in std::mem::take(&mut other.traces) {
            match self.traces.iter().find(|here| here.trace == there.trace) {
                Some(here) => ensure_same_trace(here, &there)?,
                None => self.traces.push(there),
            }
        }
        for (param, values) in std::mem::take(&mut other.compared) {
            match self.compared.iter_mut().find(|(known, _)| *known == param) {
                Some((_, known)) => add_new(known, values),
                None => self.compared.push((param, values)),
            }
        }
        self.runs = self.runs.min(other.runs);
        self.add_results(other);
        Ok(())
    }

    /// A warning if other programs used much of the machine during some rounds.
    pub(crate) fn load_warning(&self) -> Option<String> {
        let loads = self.other_load.iter().copied();
        let disturbed = Vec::from_iter(loads.filter(|&load| load > DISTURBING_PERCENT));
        let highest = disturbed.iter().copied().reduce(f64::max)?;
        Some(format!(
            "Other programs disturbed {} of {} rounds, using up to {highest:.0} % of the machine's CPU time. Repeat the \
             measurement on an idle machine before you rely on its timings.",
            disturbed.len(),
            self.runs
        ))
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

/// Fails if two runs have replayed different requests under one name.
fn ensure_same_trace(here: &TraceStats, there: &TraceStats) -> Result<()> {
    let size = |stats: &TraceStats| format!("{} requests for {} keys", stats.requests, stats.keys);
    ensure!(
        here.has_same_requests(there),
        "the trace {} differs: it has {} there, and a different sequence of {} here. Measure both runs with the same \
         file and --seed, or give the traces different names",
        here.trace,
        size(there),
        size(here)
    );
    Ok(())
}

/// Fails if two runs have no scenario in common. The error names the parameters in which the most similar scenarios differ.
fn ensure_common_scenario<'a>(here: &'a [Row], there: &'a [Row]) -> Result<()> {
    let beside =
        |one: &Scenario, other: &Scenario| one.only(|param| one.given(param) != other.given(param));
    let with_each = |one: &'a Row| {
        there
            .iter()
            .map(move |other| (&one.scenario, &other.scenario))
    };
    let pairs = here.iter().flat_map(with_each);
    let differences = pairs.map(|(one, other)| (beside(one, other), beside(other, one)));
    match differences.min_by_key(|(one, other)| one.0.len() + other.0.len()) {
        Some((one, other)) if one != other => {
            bail!("the parameters differ: '{other}' there, and '{one}' here")
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::row::row;
    use super::*;
    use crate::trace::Trace;

    fn record(poller: &str, keys: u32) -> Record {
        let section = Section {
            name: "requests".to_owned(),
            benchmark: "requests".to_owned(),
            compared: vec![("poller".to_owned(), vec![poller.to_owned()])],
            runs: 2,
            rows: vec![row(
                &format!("clients=16 keys={keys}"),
                poller,
                "us",
                &[1.0, 2.0],
            )],
            ..Section::default()
        };
        let [name, version, build] = ["dovetail", "dovetail 1", "a"].map(str::to_owned);
        Record {
            systems: vec![SystemVersion {
                name,
                version,
                build,
                is_unoptimized: false,
            }],
            sections: vec![section],
            ..Record::default()
        }
    }

    #[test]
    fn equal_scenarios_are_one_row_whose_command_has_all_backends() {
        let mut both = record("epoll", 5);
        for poller in ["io_uring", "epoll"] {
            let text = serde_json::to_string(&record(poller, 5)).unwrap();
            both.join_run(serde_json::from_str(&text).unwrap()).unwrap();
        }
        let section = &both.sections[0];
        let rounds: Vec<usize> = section
            .rows
            .iter()
            .map(|row| row.metrics[0].values.len())
            .collect();
        assert_eq!(rounds, [4, 2]);
        let command = "dovetail-bench requests poller=epoll,io_uring clients=16 keys=5 --rounds 2";
        assert_eq!(
            section.command_for_scenario(&section.rows[0].scenario),
            command
        );
    }

    #[test]
    fn one_run_cannot_be_joined_twice() {
        let run = Record {
            runs: vec![7],
            ..record("epoll", 5)
        };
        let mut all = record("poll", 5);
        all.join_run(run.clone()).unwrap();
        assert!(all.join_run(run).is_err());
    }

    type Change = fn(&mut Record);

    #[test]
    fn saved_results_remember_an_unoptimized_build() {
        let cases: [(Change, bool); 3] = [
            (|_| {}, false),
            (|record| record.machine.is_unoptimized = true, true),
            (|record| record.systems[0].is_unoptimized = true, true),
        ];
        for (change, has_warning) in cases {
            let mut measured = record("epoll", 5);
            change(&mut measured);
            let json = serde_json::to_string(&measured).unwrap();
            let saved: Record = serde_json::from_str(&json).unwrap();
            assert_eq!(saved.build_warning().is_some(), has_warning, "{json}");
        }
    }

    #[test]
    fn unlike_runs_are_refused_with_what_differs() {
        let cases: [(Change, &str); 5] = [
            (
                |other| other.machine.is_unoptimized = true,
                "the build differs: only one of the runs",
            ),
            (
                |other| *other = record("io_uring", 99),
                "the parameters differ: 'keys=99' there, and 'keys=5' here",
            ),
            (
                |other| other.machine.cores = 64,
                "the machine differs: 64 cores there, and 0 cores here",
            ),
            (
                |other| other.systems[0].build = "b".to_owned(),
                "the build differs: dovetail was",
            ),
            (
                |other| other.sections[0].name = "snapshots".to_owned(),
                "it measures something else",
            ),
        ];
        for (change, expected) in cases {
            let mut other = record("io_uring", 5);
            change(&mut other);
            let error = record("epoll", 5).join_run(other).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn traces_of_one_name_must_have_the_same_requests() {
        let run = |text: &str| {
            let mut run = record("epoll", 5);
            run.sections[0].traces = vec![Trace::of_csv(text).stats];
            serde_json::from_str::<Record>(&serde_json::to_string(&run).unwrap()).unwrap()
        };
        let mut all = run("a\nb\na\n");
        all.join_run(run("key\nx\ny\nx\n")).unwrap();
        assert_eq!(all.sections[0].traces.len(), 1);

        // Only the checksum shows another order. Older results are compared by their statistics.
        let reordered = run("a\na\nb\n");
        let mut older = run("a\nb\nc\n");
        older.sections[0].traces[0].checksum = None;
        for other in [reordered, older] {
            let error = all.clone().join_run(other).unwrap_err().to_string();
            assert!(error.starts_with("the trace t differs"), "{error}");
        }
    }
}
