//! Makes one record of several: the shards of a sweep, runs that add rows or rounds, or the results of two builds.
//!
//! What must not be mixed becomes a column. The machine joins the scenario, so rows from different machines are never
//! ranked against each other. The build joins the settings, so each build has its own rows.

use std::collections::{BTreeMap, HashMap, HashSet};

use anyhow::{Context as _, Result, bail, ensure};

use super::{Record, Row, Section, add_new};
use crate::measure::Machine;
use crate::parameters::{Amount, Scenario};
use crate::trace::TraceStats;

/// The columns that a join can add.
pub(crate) const MACHINE: &str = "machine";
pub(crate) const BUILD: &str = "build";

/// The entry among the versions for a benchmark that measures code in this program.
pub(crate) const THIS_PROGRAM: &str = "dovetail-bench";

impl Record {
    /// Joins the `parts`, each of which has a name for messages and legends. Fails if they measure different things.
    pub(crate) fn join(mut parts: Vec<(String, Self)>) -> Result<Self> {
        separate_machines(&mut parts);

        let mut builds: Vec<(String, Self)> = Vec::new();
        for (name, part) in parts {
            match builds
                .iter_mut()
                .find(|(_, known)| known.has_same_build(&part))
            {
                Some((_, known)) => known.add_part(part).context(name)?,
                None => builds.push((name, part)),
            }
        }
        for section in builds.iter_mut().flat_map(|(_, one)| &mut one.sections) {
            section.sort_shards();
        }

        if builds.len() > 1 {
            ensure_shards_of_one_build(&builds)?;
            for (name, record) in &mut builds {
                record.mark_build(name.trim_suffix(".json"));
            }
        }
        let mut builds = builds.into_iter();
        let (_, mut all) = builds.next().context("there are no results")?;
        for (name, build) in builds {
            all.add_part(build).context(name)?;
        }
        all.drop_mixed_times();
        Ok(all)
    }

    /// The different machines of the runs. The column `machine` counts them from 1.
    pub(crate) fn machines(&self) -> Vec<&Machine> {
        different(self.runs.iter().map(|run| &run.machine))
    }

    /// Removes the timings from each simulation that has run on several machines. Its other results are the same on all.
    pub(super) fn drop_mixed_times(&mut self) {
        for section in self.sections.iter_mut().filter(|one| one.is_sweep()) {
            let lines = section.rows.iter().flat_map(|row| &row.lines);
            let machines = lines.filter_map(|line| Some(&self.runs.get(line.run)?.machine));
            if different(machines).len() > 1 {
                section.coverage.has_several_machines = true;
                for row in &mut section.rows {
                    row.metrics.retain(|metric| !metric.unit().is_time());
                }
            }
        }
    }

    /// The version and the checksum of each server.
    fn builds(&self) -> BTreeMap<&str, (&str, &str)> {
        let rows = self.sections.iter().flat_map(|section| &section.rows);
        let mut servers: HashMap<&str, &str> =
            rows.map(|row| (&*row.system, &*row.server)).collect();
        servers.insert(THIS_PROGRAM, THIS_PROGRAM);
        let systems = self.systems.iter();
        systems
            .filter_map(|one| Some((*servers.get(&*one.name)?, (&*one.version, &*one.build))))
            .collect()
    }

    fn has_same_build(&self, other: &Self) -> bool {
        let theirs = other.builds();
        let is_same = |(server, build)| theirs.get(server).is_none_or(|their| *their == build);
        self.machine.is_unoptimized == other.machine.is_unoptimized
            && self.builds().into_iter().all(is_same)
    }

    /// Gives all rows the setting `build`, so that they stay apart from those of other builds.
    fn mark_build(&mut self, build: &str) {
        let renamed = |name: &str| format!("{name} {build}");
        for system in &mut self.systems {
            system.name = renamed(&system.name);
        }
        for section in &mut self.sections {
            for row in section.rows.iter_mut().chain(&mut section.failures) {
                row.system = renamed(&row.system);
                if row.settings.given(BUILD).is_none() {
                    row.settings.push(BUILD, build);
                }
            }
            section.settings.rename(renamed);
            if section.builds.is_empty() {
                section.builds.push(build.to_owned());
            }

            let missing = std::mem::take(&mut section.coverage).warnings().into_iter();
            section
                .limits
                .extend(missing.map(|text| format!("{build}: {text}")));
            section.is_lesson = false;
            section.inputs.clear();
        }
    }

    fn shares_row_with(&self, other: &Self) -> bool {
        let keys = |record: &Self| {
            let sections = record.sections.iter();
            let rows =
                sections.flat_map(|one| one.rows.iter().map(|row| (one.name.clone(), row.key())));
            rows.collect::<HashSet<_>>()
        };
        !keys(self).is_disjoint(&keys(other))
    }

    fn add_part(&mut self, other: Self) -> Result<()> {
        let is_known = |id: &str| self.runs.iter().any(|run| run.id == id);
        // A resumed sweep also lists the runs whose rows it has replaced.
        ensure!(
            !(other.runs.iter().any(|run| is_known(&run.id)) && self.shares_row_with(&other)),
            "its results are included already, and would count as further rounds"
        );
        let is_same_machine = self.machine.is_same(&other.machine);
        let earlier_runs = self.runs.len();
        self.runs.extend(other.runs);
        for system in other.systems {
            self.add_system(system)?;
        }

        for mut section in other.sections {
            let mut sections = self.sections.iter_mut();
            let Some(known) = sections.find(|known| known.name == section.name) else {
                bail!("it measures something else: {}", section.title);
            };
            // Each build has its own program, and each machine its own paths.
            ensure!(
                known.options == section.options || !is_same_machine || !section.builds.is_empty(),
                "the machine was used differently: with the options '{}' there, and '{}' here",
                section.options.join(" "),
                known.options.join(" ")
            );
            let rows = section.rows.iter_mut().chain(&mut section.failures);
            rows.flat_map(|row| &mut row.lines)
                .for_each(|line| line.run += earlier_runs);
            known.add_part(section)?;
        }
        Ok(())
    }
}

impl Section {
    fn add_part(&mut self, mut other: Self) -> Result<()> {
        let is_shard = other.coverage.shards.is_some();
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

        // The result can be extended only if all its parts have had the same inputs.
        let is_same_input =
            |(name, stamp)| self.inputs.get(name).is_none_or(|known| known == stamp);
        if self.inputs.is_empty()
            || other.inputs.is_empty()
            || !other.inputs.iter().all(is_same_input)
        {
            self.inputs.clear();
        } else {
            self.inputs.append(&mut other.inputs);
        }

        self.runs = if is_shard {
            self.runs.max(other.runs)
        } else {
            self.runs.min(other.runs)
        };
        self.other_load.append(&mut other.other_load);
        add_new(&mut self.builds, std::mem::take(&mut other.builds));
        add_new(&mut self.chosen, std::mem::take(&mut other.chosen));
        self.add_rows(std::mem::take(&mut other.rows));
        self.add_conditions(other);
        Ok(())
    }

    /// Like [`Self::add_row`] for each, without searching all rows each time.
    fn add_rows(&mut self, rows: Vec<Row>) {
        // Most rows of a large sweep have nothing to do with the traces of one shard.
        let traces: HashSet<&str> = rows.iter().map(Row::trace).collect();
        let related = self
            .rows
            .iter()
            .enumerate()
            .filter(|(_, row)| traces.contains(row.trace()));
        let places: HashMap<_, _> = related.map(|(index, row)| (row.key(), index)).collect();
        for row in rows {
            match places.get(&row.key()) {
                Some(&index) => self.rows[index].add_rounds(row),
                None => self.rows.push(row),
            }
        }
    }

    /// Gives joined shards an order that does not depend on that of their files.
    fn sort_shards(&mut self) {
        if self
            .coverage
            .shards
            .as_ref()
            .is_none_or(|shards| shards.numbers.len() < 2)
        {
            return;
        }
        self.traces
            .sort_by(|one, other| one.trace.cmp(&other.trace));
        self.rows.iter_mut().for_each(Row::sort_lines);
        self.rows.sort_by_cached_key(|row| {
            // The bits of positive numbers have their order.
            let rank = |(_, value): (&str, &str)| {
                let amount = Amount::of(value).map(|amount| (amount.kind, amount.value.to_bits()));
                (amount, value.to_owned())
            };
            Vec::from_iter(row.scenario.pairs().map(rank))
        });
    }
}

/// Fails if the `builds` are really parts of one sweep. The same shards of two builds can be compared.
fn ensure_shards_of_one_build(builds: &[(String, Record)]) -> Result<()> {
    let mut parts: HashMap<u64, (&str, &[usize])> = HashMap::new();
    for (name, record) in builds {
        let shards = record.sections.iter().flat_map(|one| &one.coverage.shards);
        for own in shards.filter(|own| own.numbers.len() < own.count) {
            let (other, numbers) = *parts.entry(own.checksum).or_insert((name, &own.numbers));
            ensure!(
                other == name || *numbers == own.numbers,
                "the build differs between the shards {other} and {name}: all jobs of a sweep need the same programs"
            );
        }
    }
    Ok(())
}

fn different<'a>(machines: impl Iterator<Item = &'a Machine>) -> Vec<&'a Machine> {
    let mut all: Vec<&Machine> = Vec::new();
    for machine in machines {
        if !all.iter().any(|known| known.is_same(machine)) {
            all.push(machine);
        }
    }
    all
}

/// If the parts come from several machines, adds the number of its machine to the scenario of each timed row.
fn separate_machines(parts: &mut [(String, Record)]) {
    let runs = parts.iter().flat_map(|(_, part)| &part.runs);
    let machines = Vec::from_iter(different(runs.map(|run| &run.machine)).into_iter().cloned());
    if machines.len() < 2 {
        return;
    }

    for (_, Record { runs, sections, .. }) in parts {
        for section in sections.iter_mut().filter(|section| !section.is_sweep()) {
            section.inputs.clear();
            for row in section.rows.iter_mut().chain(&mut section.failures) {
                let run = runs.get(row.lines.first().map_or(0, |line| line.run));
                let index = machines
                    .iter()
                    .position(|one| run.is_some_and(|run| one.is_same(&run.machine)));
                let column = Scenario(vec![(
                    MACHINE.to_owned(),
                    (index.unwrap_or(0) + 1).to_string(),
                )]);
                row.scenario = row.scenario.only(|param| param != MACHINE).and(&column);
            }
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;
    use crate::record::{Metric, Run, Unit};
    use crate::report::comparison::comparisons;
    use crate::server::SystemVersion;
    use crate::trace::Trace;

    /// A run of five rounds.
    fn record(poller: &str, scenario: &str) -> Record {
        let name = format!("poller={poller}");
        let mut all = row(scenario, &name, "", &[]);
        for round in 0..5 {
            let mut one = row(scenario, &name, "us", &[1.0]);
            one.set_round(round);
            all.add_rounds(one);
        }
        let section = Section {
            name: "requests".to_owned(),
            benchmark: "requests".to_owned(),
            compared: vec![("poller".to_owned(), vec![poller.to_owned()])],
            runs: 5,
            rows: vec![all],
            ..Section::default()
        };
        let [version, build] = ["dovetail 1", "a"].map(str::to_owned);
        Record {
            runs: vec![Run::default()],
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

    fn elsewhere(mut record: Record) -> Record {
        (record.machine.cores, record.runs[0].machine.cores) = (64, 64);
        record
    }

    /// Joins separate runs, after each has been saved and read again.
    fn joined(records: impl IntoIterator<Item = Record>) -> Result<Record> {
        let part = |(number, mut record): (usize, Record)| {
            record.runs[0].id = number.to_string();
            let saved = serde_json::to_string(&record).unwrap();
            (
                format!("run{number}.json"),
                serde_json::from_str(&saved).unwrap(),
            )
        };
        Record::join(records.into_iter().enumerate().map(part).collect())
    }

    #[test]
    fn equal_rows_get_further_rounds_and_the_command_has_all_backends() {
        let all =
            joined(["epoll", "poll", "epoll"].map(|poller| record(poller, "keys=5"))).unwrap();
        let section = &all.sections[0];
        let runs = |row: &Row| Vec::from_iter(row.lines.iter().step_by(5).map(|line| line.run));
        assert_eq!(
            Vec::from_iter(section.rows.iter().map(runs)),
            [vec![0, 2], vec![1]]
        );
        assert_eq!(section.rows[0].metrics[0].values.len(), 10);
        assert!(section.interleaving_warning().is_some());

        let command = section.command_for_scenario(&section.rows[0].scenario);
        assert_eq!(
            command,
            "dovetail-bench requests poller=epoll,poll keys=5 --rounds 5"
        );
    }

    #[test]
    fn rows_from_different_machines_are_never_ranked_against_each_other() {
        let [epoll, poll] = ["epoll", "poll"].map(|poller| record(poller, "keys=5"));
        let all = joined([epoll.clone(), elsewhere(poll), elsewhere(epoll)]).unwrap();
        let comparison = &comparisons(&all.sections[0].rows)[0];
        let rivals = comparison
            .lines
            .iter()
            .map(|line| format!("{}: {}", line.scenario, line.scores.len()));
        assert_eq!(
            Vec::from_iter(rivals),
            ["keys=5 machine=1: 1", "keys=5 machine=2: 2"]
        );
    }

    #[test]
    fn each_build_has_its_own_rows() {
        let mut newer = record("epoll", "keys=5");
        newer.systems[0].build = "b".to_owned();
        newer.sections[0].options = vec!["--server".to_owned(), "newer".to_owned()];
        let all = joined([record("epoll", "keys=5"), newer, record("poll", "keys=5")]).unwrap();

        let section = &all.sections[0];
        assert_eq!(section.builds, ["run0", "run1"]);
        let settings = Vec::from_iter(section.rows.iter().map(|row| row.settings.to_string()));
        let expected = [
            "poller=epoll build=run0",
            "poller=poll build=run0",
            "poller=epoll build=run1",
        ];
        assert_eq!(settings, expected);
    }

    #[test]
    fn simulations_from_different_machines_are_joined_without_cpu_times() {
        let sweep = |scenario| {
            let mut run = record("lru", scenario);
            run.sections[0].benchmark = "miss-ratio".to_owned();
            run.sections[0].rows[0].metrics.clear();
            run.sections[0].rows[0].put(Metric::detail("misses", Unit::Number), 1.0);
            run.sections[0].rows[0].put(Metric::detail("CPU time", Unit::Nanos), 2.0);
            run
        };
        let metrics =
            |all: &Record| Vec::from_iter(all.sections[0].rows.iter().map(|row| row.metrics.len()));
        assert_eq!(
            metrics(&joined(["trace=a", "trace=b"].map(sweep)).unwrap()),
            [2, 2]
        );

        let all = joined([
            sweep("trace=a"),
            elsewhere(sweep("trace=b")),
            sweep("trace=c"),
        ])
        .unwrap();
        assert_eq!(metrics(&all), [1, 1, 1]);
        assert!(all.sections[0].coverage.warnings()[0].starts_with("CPU times are left out"));
    }

    #[test]
    fn shards_of_one_sweep_need_one_build() {
        let shard = |number, build: &str| {
            let mut part = record("epoll", &format!("keys={number}"));
            part.systems[0].build = build.to_owned();
            part.sections[0].coverage.shards = Some(crate::record::Shards {
                numbers: vec![number],
                count: 2,
                checksum: 7,
            });
            part
        };
        let error = joined([shard(1, "a"), shard(2, "b")]).unwrap_err();
        assert!(error.to_string().contains("the build differs"), "{error}");
        joined([shard(1, "a"), shard(2, "b"), shard(2, "a"), shard(1, "b")]).unwrap();
    }

    #[test]
    fn one_run_cannot_be_joined_twice() {
        let part = || ("run.json".to_owned(), record("epoll", "keys=5"));
        assert!(Record::join(vec![part(), part()]).is_err());
    }

    #[test]
    fn joined_results_remember_an_unoptimized_build() {
        let changes: [fn(&mut Record); 2] = [
            |record| record.runs[0].machine.is_unoptimized = true,
            |record| record.systems[0].is_unoptimized = true,
        ];
        let first = record("epoll", "keys=5");
        assert_eq!(first.build_warning(), None);
        for change in changes {
            let mut second = record("poll", "keys=5");
            change(&mut second);
            assert!(
                joined([first.clone(), second])
                    .unwrap()
                    .build_warning()
                    .is_some()
            );
        }
    }

    #[test]
    fn unlike_runs_are_refused_with_what_differs() {
        let error = |change: fn(&mut Section)| {
            let mut other = record("poll", "keys=5");
            change(&mut other.sections[0]);
            format!(
                "{:#}",
                joined([record("epoll", "keys=5"), other]).unwrap_err()
            )
        };
        assert!(
            error(|other| other.name.clear()).starts_with("run1.json: it measures something else")
        );
        assert!(error(|other| other.options.push("--dir".to_owned())).contains("used differently"));
    }

    #[test]
    fn traces_of_one_name_must_have_the_same_requests() {
        let run = |text: &str| {
            let mut run = record("epoll", "keys=5");
            run.sections[0].traces = vec![Trace::of_csv(text).stats];
            run
        };
        let mut rounded = run("key\nx\ny\nx\n");
        rounded.sections[0].traces[0].checksum &= !0x7ff;
        assert_eq!(
            joined([run("a\nb\na\n"), rounded]).unwrap().sections[0]
                .traces
                .len(),
            1
        );

        // Only the checksum shows another order.
        for other in ["a\na\nb\n", "a\nb\nc\n"] {
            let error = format!("{:#}", joined(["a\nb\na\n", other].map(run)).unwrap_err());
            assert!(error.contains("the trace t differs"), "{error}");
        }
    }
}
