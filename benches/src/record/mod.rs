//! The results of a run as `--json` writes them, and the rules for merging several runs into one table.

mod coverage;
mod histogram;
pub(crate) mod journal;
mod metric;
pub(crate) mod over_time;
pub(crate) mod row;
mod settings;
mod transcript;

use std::collections::{HashMap, HashSet};
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};

pub(crate) use self::coverage::{Coverage, SKIPPED, Shards};
pub(crate) use self::histogram::StoredHistogram;
pub(crate) use self::metric::{Metric, MetricKind, Scale, Unit};
pub(crate) use self::over_time::ReplyLog;
pub(crate) use self::row::{Curve, Plot, Row};
pub(crate) use self::settings::Settings;
pub(crate) use self::transcript::Transcript;
use crate::benchmarks;
use crate::escape::shell_line;
use crate::load::recorded::Directives;
use crate::measure::{DISTURBING_PERCENT, Machine};
use crate::parameters::{Parameters, Scenario, texts_of};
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
    pub(crate) machine: Machine,
    /// When each run in this record began, in nanoseconds since 1970. A run must not count twice.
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
    /// For each round, the percentage of the machine's CPU time that other programs used meanwhile.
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
}

impl Record {
    pub(crate) fn read_from(path: &Path) -> Result<Self> {
        let context = || format!("{} is not a result file of --json", path.display());
        let text = read_text(path)?;
        version::ensure_known(text.as_bytes()).with_context(|| path.display().to_string())?;
        let mut record: Self = serde_json::from_str(&text).with_context(context)?;
        for section in &mut record.sections {
            (section.facts().upgrade)(section);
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

    /// Fails if the results cannot be compared with those from `machine`. Miss ratios do not depend on the machine.
    pub(crate) fn ensure_comparable_on(&self, machine: &Machine) -> Result<()> {
        if self.sections.iter().all(Section::is_sweep) {
            return Ok(());
        }
        machine.ensure_same(&self.machine)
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
    /// build, data or scenario, or in a machine on which their results depend.
    pub(crate) fn join_run(&mut self, other: Self) -> Result<()> {
        other.ensure_comparable_on(&self.machine)?;
        let is_same_machine = self.machine.ensure_same(&other.machine).is_ok();
        ensure!(
            other.runs.iter().all(|run| !self.runs.contains(run)),
            "its results are included already, and would count as further rounds"
        );
        self.runs.extend(other.runs);
        for system in other.systems {
            self.add_system(system)?;
        }
        for mut section in other.sections {
            let mut sections = self.sections.iter_mut();
            let Some(known) = sections.find(|known| known.name == section.name) else {
                bail!("it measures something else: {}", section.title);
            };
            if !is_same_machine
                || known.coverage.has_several_machines
                || section.coverage.has_several_machines
            {
                known.drop_cpu_times();
                section.drop_cpu_times();
            }
            known.join_section(section)?;
        }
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

    /// Removes the results of a sweep that depend on the machine, because it has run on several.
    pub(crate) fn drop_cpu_times(&mut self) {
        if std::mem::replace(&mut self.coverage.has_several_machines, true) {
            return;
        }
        for row in &mut self.rows {
            row.metrics.retain(|metric| !metric.unit().is_time());
        }
    }

    /// Sorts joined shards by the names of their traces, which is the order of one run over a directory.
    pub(crate) fn sort_shards(&mut self) {
        if self.coverage.shards.is_some() {
            self.traces
                .sort_by(|one, other| one.trace.cmp(&other.trace));
            self.rows.sort_by_cached_key(|row| row.trace().to_owned());
        }
    }

    /// Adds a row. If a row for the same system and scenario exists, the results become further rounds of that row.
    pub(crate) fn add_row(&mut self, row: Row) {
        let is_same =
            |known: &&mut Row| known.system == row.system && known.scenario == row.scenario;
        match self.rows.iter_mut().find(is_same) {
            Some(known) => known.add_rounds(row),
            None => self.rows.push(row),
        }
    }

    /// Adds the results of the rounds that this run has just measured.
    pub(crate) fn add_measured(&mut self, mut rounds: Self) {
        self.runs += rounds.runs;
        self.coverage = std::mem::take(&mut rounds.coverage);
        self.add_results(rounds);
    }

    /// Adds the rows, traces and conditions of `other`. Rows are merged as in [`Self::add_row`].
    fn add_results(&mut self, other: Self) {
        // A sweep has too many rows to search them one by one, and most have nothing to do with the traces of a shard.
        let traces: HashSet<&str> = other.rows.iter().map(|row| row.trace()).collect();
        let rows = self.rows.iter().enumerate();
        let related = rows.filter(|(_, row)| traces.contains(row.trace()));
        let mut known: HashMap<_, _> = related
            .map(|(index, row)| ((&row.scenario, &row.system), index))
            .collect();

        let mut places = Vec::new();
        let mut end = self.rows.len();
        for row in &other.rows {
            let place = *known.entry((&row.scenario, &row.system)).or_insert(end);
            end = end.max(place + 1);
            places.push(place);
        }
        for (row, place) in other.rows.into_iter().zip(places) {
            match self.rows.get_mut(place) {
                Some(known) => known.add_rounds(row),
                None => self.rows.push(row),
            }
        }

        self.other_load.extend(other.other_load);
        self.settings.join(other.settings);
        self.recorded_directives.extend(other.recorded_directives);
        self.private_text = self.private_text.take().or(other.private_text);
        add_new(&mut self.failures, other.failures);
        add_new(&mut self.limits, other.limits);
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
        // Shards have the same parameters if their coverage can be joined. Other sweeps may differ in their traces.
        if self.coverage.shards.is_none() || other.coverage.shards.is_none() {
            let is_compared =
                |param: &str| !(self.is_sweep() && ["trace", "traces"].contains(&param));
            ensure_common_scenario(&self.rows, &other.rows, is_compared)?;
        }
        self.coverage.join(std::mem::take(&mut other.coverage))?;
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
            self.other_load.len().max(self.runs as usize)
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

/// Fails if two runs have no scenario in common, as far as the compared parameters go. The error names the parameters in
/// which the most similar scenarios differ.
fn ensure_common_scenario(
    here: &[Row],
    there: &[Row],
    is_compared: impl Fn(&str) -> bool,
) -> Result<()> {
    let compared = |row: &Row| row.scenario.only(&is_compared);
    let there = distinct(there.iter().map(compared));
    if here.iter().any(|row| there.contains(&compared(row))) {
        return Ok(());
    }

    let here = distinct(here.iter().map(compared));
    let beside =
        |one: &Scenario, other: &Scenario| one.only(|param| one.given(param) != other.given(param));
    let pairs = here
        .iter()
        .flat_map(|one| there.iter().map(move |other| (one, other)));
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
    fn rows_that_repeat_within_a_round_are_merged() {
        let mut section = record("epoll", 5).sections.remove(0);
        let mut round = record("poll", 5).sections.remove(0);
        round
            .rows
            .extend([section.rows[0].clone(), round.rows[0].clone()]);
        section.add_measured(round);
        let rounds = section.rows.iter().map(|row| row.metrics[0].values.len());
        assert_eq!(Vec::from_iter(rounds), [4, 4]);
    }

    fn sweep(scenario: &str) -> Record {
        let mut run = record("lru", 0);
        let section = &mut run.sections[0];
        section.benchmark = "miss-ratio".to_owned();
        section.rows = vec![row(scenario, "lru", "misses", &[1.0])];
        section.rows[0].put(Metric::detail("CPU time", Unit::Nanos), 2.0);
        run
    }

    #[test]
    fn sweeps_from_different_machines_are_joined_without_cpu_times() {
        let metrics =
            |all: &Record| Vec::from_iter(all.sections[0].rows.iter().map(|row| row.metrics.len()));
        let mut all = sweep("trace=a cache=50");
        all.join_run(sweep("trace=b cache=50")).unwrap();
        assert_eq!(metrics(&all), [2, 2]);

        let mut elsewhere = sweep("trace=c cache=50");
        elsewhere.machine.cores = 64;
        all.join_run(elsewhere).unwrap();
        all.join_run(sweep("trace=d cache=50")).unwrap();
        assert_eq!(metrics(&all), [1, 1, 1, 1]);
        assert!(all.sections[0].coverage.warnings()[0].starts_with("CPU times are left out"));

        let error = all.join_run(sweep("trace=e cache=60")).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the parameters differ: 'cache=60' there, and 'cache=50' here"
        );
    }

    #[test]
    fn cache_sizes_of_older_results_are_percentages() {
        for (saved, size) in [
            ("cache=50 cores=separate", "cache=50%"),
            ("cache=50", "cache=50"),
        ] {
            let mut section = sweep(saved).sections.remove(0);
            (section.facts().upgrade)(&mut section);
            assert_eq!(section.rows[0].scenario.to_string(), size);
        }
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

        // Only the checksum shows another order.
        let reordered = run("a\na\nb\n");
        let more_keys = run("a\nb\nc\n");
        for other in [reordered, more_keys] {
            let error = all.clone().join_run(other).unwrap_err().to_string();
            assert!(error.starts_with("the trace t differs"), "{error}");
        }
    }
}
