//! Runs one round of a benchmark: measures every system in every scenario, in an order that changes between rounds.
//!
//! A round goes from scenario to scenario, and hands the lines of each to the [`Notebook`]. It skips what the notebook has
//! already, and what belongs to another shard. So a benchmark needs no code of its own to be resumed, extended or split.

mod benchmark;
mod privacy;
mod shard;

use std::collections::HashMap;
use std::ops::Range;
use std::time::Instant;

use anyhow::{Result, ensure};
use indicatif::ProgressBar;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;

pub(crate) use self::benchmark::{Benchmark, Outline};
pub(crate) use self::shard::SHARD;
use self::shard::{Shard, Share};
use crate::compare::interrupt;
pub(crate) use crate::compare::progress::steps as progress;
use crate::measure::CpuTimes;
use crate::parameters::{Parameter, Parameters, Role, Scenario, Value, values_of};
use crate::record::{Metric, Notebook, Row, Section};
use crate::server::{Deployment, Server, System, Testbed};
use crate::sweep::Sweep;
use crate::trace::Stamp;

/// One round of a benchmark. The benchmark may change the parameters and the systems before it measures them.
#[derive(Debug)]
pub(crate) struct Round {
    pub(crate) benchmark: &'static Benchmark,
    /// All parameters with their values, including the defaults.
    pub(crate) params: Parameters,
    pub(crate) systems: Vec<System>,
    /// Starts the servers, on their cores and in their directories.
    pub(crate) testbed: Testbed,
    /// The number of this round, from 0.
    pub(crate) number: u32,
    /// The number of rounds to measure, beginning with this one. It is 1 except in a sweep, which reads each trace only once.
    pub(crate) rounds: u32,
    /// The seed of all random choices. It is the same in all rounds.
    pub(crate) seed: u64,
    /// The time limit of the round: scenarios that have not begun by then are skipped.
    pub(crate) deadline: Option<Instant>,
    /// The pairs of a scenario and a system name whose measurement has failed. Later rounds skip them.
    pub(crate) failed: Vec<(Scenario, String)>,
    /// The scenarios, if the benchmark has chosen them itself.
    pub(crate) plan: Option<Vec<Scenario>>,
    /// The results since the last [`Self::commit`]: `rows`, `remarks` and `traces`.
    pub(crate) results: Section,
    /// The results of all rounds so far.
    pub(crate) notebook: Notebook,
    /// The part of the sweep that this job measures, until the benchmark has taken its share.
    shard: Option<Shard>,
    /// The scenario of the step that [`Self::each_scenario`] is running.
    current: Option<Scenario>,
    pub(crate) work: Work,
    bar: ProgressBar,
    cpu_at_start: Option<CpuTimes>,
}

/// What a round has found to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    /// Further rounds would give no result either.
    Nothing,
    /// An earlier run has done it, or it was the turn of another shard.
    DoneElsewhere,
    Measured,
}

/// The prepared systems by their names, and the data that they have.
struct Prepared<T> {
    data: Scenario,
    systems: HashMap<String, T>,
}

/// One measurement: a system in a scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trial<'a> {
    pub(crate) system: &'a System,
    pub(crate) scenario: &'a Scenario,
    pub(crate) testbed: &'a Testbed,
    /// The seed of all random choices. It is the same for all systems, and differs from round to round.
    pub(crate) seed: u64,
    /// True in the first round. Values that hardly vary are measured only then.
    pub(crate) is_first: bool,
}

impl<'a> Trial<'a> {
    /// See [`Scenario::get`].
    pub(crate) fn get<T: Value>(&self, param: Parameter<T>) -> T::Read<'a> {
        self.scenario.get(param)
    }

    /// Starts the server to measure, without data, and with `options` added to its command line.
    pub(crate) fn start_server(&self, options: &[&str]) -> Result<Server> {
        let system = self.system.with_options(options.iter().copied());
        self.testbed.start_empty(&system)
    }

    /// Like [`Self::start_server`], but the server may also be remote, a cluster, or use TLS.
    pub(crate) fn deploy(&self) -> Result<Deployment> {
        Deployment::empty(self.system, self.testbed)
    }
}

/// Fills the row of a measurement. `T` is what the benchmark has prepared for it, such as a filled server.
type Measure<'a, T> = dyn FnMut(Trial<'_>, &mut T, &mut Row) -> Result<()> + 'a;

impl Round {
    /// The first round of a benchmark with these `params`, which have been checked. The caller sets the other public fields.
    pub(crate) fn new(
        benchmark: &'static Benchmark,
        params: Parameters,
        notebook: Notebook,
    ) -> Result<Self> {
        Ok(Self {
            benchmark,
            shard: SHARD.first_in(&params).map(Shard::parse).transpose()?,
            params,
            systems: Vec::new(),
            testbed: Testbed::default(),
            number: 0,
            rounds: 1,
            seed: 1,
            deadline: None,
            failed: Vec::new(),
            plan: None,
            results: Section::default(),
            notebook,
            current: None,
            work: Work::Nothing,
            bar: ProgressBar::hidden(),
            cpu_at_start: CpuTimes::now(),
        })
    }

    pub(crate) const fn numbers(&self) -> Range<u32> {
        self.number..self.number + self.rounds
    }

    /// Replaces the values of the parameter `param`.
    pub(crate) fn set_values(&mut self, param: &str, values: Vec<String>) {
        self.params.retain(|(known, _)| known != param);
        self.params.push((param.to_owned(), values));
    }

    /// Replaces each system by one copy for each value of the parameter `param`. [`System::variant`] holds that
    /// value. If it names a backend, the parameters of that backend are swept.
    pub(crate) fn split_systems_by(&mut self, param: &str) -> Result<()> {
        let sweep = Sweep::new(self.benchmark, &self.params);
        let mut all = Vec::new();
        for system in &self.systems {
            for value in values_of(&self.params, param) {
                let mut variant = system.clone();
                variant.name = format!("{} {value}", system.name);
                variant.variant.clone_from(value);
                variant.settings.push(param, value);
                all.extend(sweep.of_choice(&variant, param, value)?);
            }
        }
        self.systems = all;
        Ok(())
    }

    /// The plan, or else all combinations of the parameters' values. Scenarios that need the same data are adjacent.
    pub(crate) fn scenarios(&self) -> Vec<Scenario> {
        if let Some(plan) = &self.plan {
            return plan.clone();
        }

        let mut params = self.benchmark.parameters();
        params.retain(|param| {
            !matches!(param.role, Role::List | Role::Execution)
                && !values_of(&self.params, param.name).is_empty()
        });
        let without_value = |param: &&Parameter| (param.name.to_owned(), String::new());
        let mut scenarios = vec![Scenario(params.iter().map(without_value).collect())];

        let mut positions: Vec<usize> = (0..params.len()).collect();
        positions.sort_by_key(|&position| params[position].role != Role::Data);
        for position in positions {
            let values = values_of(&self.params, params[position].name);
            let with_each_value = |scenario: Scenario| {
                values.iter().map(move |value| {
                    let mut scenario = scenario.clone();
                    scenario.0[position].1.clone_from(value);
                    scenario
                })
            };
            scenarios = scenarios.into_iter().flat_map(with_each_value).collect();
        }
        scenarios
    }

    /// Tells the notebook the state of the file for which `param=value` stands.
    pub(crate) fn note_file(&mut self, param: &str, value: &str, stamp: Stamp) {
        let stand_in = self.benchmark.stand_in(param, value);
        self.notebook.note_input(
            param,
            stand_in.as_deref().unwrap_or(value),
            &stamp.to_string(),
        );
    }

    /// Keeps only those `items` that this job measures in all rounds. No later step shares out what is left.
    pub(crate) fn take_share<T>(&mut self, items: &mut Vec<T>, unit_of: impl Fn(&T) -> Share) {
        let units = Vec::from_iter(items.iter().map(unit_of));
        self.keep_own(items, &units, 0);
        self.shard = None;
    }

    /// Keeps only those `items` that this job measures in the round with this `number`. Each has one of the `units`.
    fn keep_own<T>(&mut self, items: &mut Vec<T>, units: &[Share], number: u32) {
        let Some(shard) = self.shard else {
            return;
        };
        let mut params = self.params.clone();
        params.retain(|(name, _)| {
            self.benchmark
                .parameter(name)
                .is_none_or(|param| param.role != Role::Execution)
        });
        params.iter_mut().for_each(|(_, values)| values.sort());
        params.sort();
        let command = format!("{params:?} {}", self.seed);
        self.notebook.section().coverage.shards = Some(shard.of_sweep(&command, units));

        let mut owns = shard.owns(units, number).into_iter();
        items.retain(|_| owns.next() == Some(true));
    }

    /// Those of [`Self::numbers`] that `system` still lacks in `scenario`.
    pub(crate) fn missing_rounds(&mut self, scenario: &Scenario, system: &System) -> Vec<u32> {
        let mut missing = Vec::from_iter(self.numbers());
        let asked = Row::new(&self.benchmark.public_scenario(scenario), system);
        let lines = self.notebook.lines_of(&asked);
        missing.retain(|&round| lines.iter().all(|line| line.round != round));
        if missing.is_empty() {
            self.work = self.work.max(Work::DoneElsewhere);
        }
        missing
    }

    /// The systems that this round must still measure in `scenario`.
    pub(crate) fn missing_systems(&mut self, scenario: &Scenario) -> Vec<System> {
        let mut systems = self.systems.clone();
        systems.retain(|system| !self.missing_rounds(scenario, system).is_empty());
        systems
    }

    /// Runs `step` for each scenario that this job lacks, with the systems that lack it, and commits its rows.
    ///
    /// Within a step, the methods that measure take only its scenario. So a benchmark can fill a row in several passes.
    pub(crate) fn each_scenario(
        &mut self,
        mut step: impl FnMut(&mut Self, &Scenario) -> Result<()>,
    ) -> Result<()> {
        ensure!(
            !self.systems.is_empty(),
            "nothing to measure: no server was found"
        );

        // A benchmark may list a scenario several times in a row. Its passes make one line.
        let scenarios = self.scenarios();
        let mut own = Vec::from_iter(scenarios.chunk_by(Scenario::eq));
        let units = Vec::from_iter(own.iter().map(|passes| (passes[0].to_string(), 1)));
        self.keep_own(&mut own, &units, self.number);
        if !units.is_empty() && self.shard.is_some_and(|shard| shard.outnumbers(&units)) {
            self.work = self.work.max(Work::DoneElsewhere);
        }

        let with_systems = own
            .into_iter()
            .map(|passes| (passes, self.missing_systems(&passes[0])));
        let missing = Vec::from_iter(with_systems.filter(|(_, systems)| !systems.is_empty()));
        self.bar = progress(missing.len());
        for (passes, systems) in missing {
            let scenario = &passes[0];
            if self.deadline.is_some_and(|end| Instant::now() > end) {
                self.results
                    .remarks
                    .push(format!("no time was left for {scenario}"));
                continue;
            }
            if interrupt::has_arrived() {
                break;
            }

            let all = std::mem::replace(&mut self.systems, systems);
            self.current = Some(scenario.clone());
            let ended = passes.iter().try_for_each(|_| step(self, scenario));
            (self.systems, self.current) = (all, None);
            ended.inspect_err(|_| self.results.rows.clear())?;

            self.merge_passes();
            self.commit()?;
            self.bar.inc(1);
        }
        Ok(())
    }

    fn merge_passes(&mut self) {
        for row in std::mem::take(&mut self.results.rows) {
            self.results.add_row(row);
        }
    }

    /// Hands the results to the notebook, which saves them. A row without a line counts for this round.
    pub(crate) fn commit(&mut self) -> Result<()> {
        for version in self.testbed.versions() {
            self.notebook.record.add_system(version)?;
        }

        let mut results = std::mem::take(&mut self.results);
        // Rounds are compared in pairs, so a part of one counts only if there is nothing else.
        if interrupt::has_arrived() {
            results.rows.retain(|_| self.number == 0);
            results
                .rows
                .iter_mut()
                .for_each(|row| row.is_partial = true);
        }
        if !results.rows.is_empty() {
            self.work = Work::Measured;
        }

        let pinning = self.testbed.pinning;
        let reasons = results.failures.iter_mut().flat_map(|row| &mut row.invalid);
        for remark in results.remarks.iter_mut().chain(reasons) {
            *remark = self
                .benchmark
                .public_remark(&self.params, std::mem::take(remark));
        }
        for row in results.rows.iter_mut().chain(&mut results.failures) {
            row.scenario = self.benchmark.public_scenario(&row.scenario);
            if row.lines.is_empty() {
                row.set_round(self.number);
            }
            for line in &mut row.lines {
                (line.server_cores, line.client_cores) = (pinning.server, pinning.client);
            }
        }
        results.settings = self.testbed.settings();
        self.notebook.add(results);

        let times = self.cpu_at_start.as_ref().zip(CpuTimes::now());
        let load = times.and_then(|(before, now)| now.other_percent_since(before, pinning.watched));
        self.notebook.note_load(&self.numbers(), load);
        let section = self.notebook.section();
        section.runs = section.runs.max(1);
        self.notebook.save_if_due()
    }

    /// Measures every system in every scenario. An error ends only the measurements of one system in one scenario.
    pub(crate) fn measure_each(
        &mut self,
        mut measure: impl FnMut(Trial<'_>, &mut Row) -> Result<()>,
    ) -> Result<()> {
        self.measure_prepared(&mut |_, _| Ok(()), &mut |trial, (), row| {
            measure(trial, row)
        })
    }

    /// Like [`Self::measure_each`], with a new empty server for each measurement.
    pub(crate) fn measure_on_new_servers(
        &mut self,
        measure: fn(Trial<'_>, &Server, &mut Row) -> Result<()>,
    ) -> Result<()> {
        self.measure_each(|trial, row| {
            let mut server = trial.start_server(&[])?;
            server.watched(|server| measure(trial, server, row))
        })
    }

    /// Like [`Self::measure_prepared`]. The result of `start` is used again for the next scenario that needs the same data,
    /// if `leaves_data` is true for the measurement in between.
    pub(crate) fn measure_reusing<T>(
        &mut self,
        start: impl Fn(Trial<'_>) -> Result<T>,
        leaves_data: fn(Trial<'_>) -> bool,
        mut measure: impl FnMut(Trial<'_>, &mut T, &mut Row) -> Result<()>,
    ) -> Result<()> {
        let mut prepare = |trial: Trial<'_>, earlier: Option<(T, bool)>| {
            let intact = earlier.filter(|&(_, is_intact)| is_intact);
            let state = intact.map_or_else(|| start(trial), |(state, _)| Ok(state))?;
            Ok((state, leaves_data(trial)))
        };
        self.measure_prepared(&mut prepare, &mut |trial, (state, _), row| {
            measure(trial, state, row)
        })
    }

    /// Like [`Self::measure_each`], but prepares all systems before it measures a scenario, so that their measurements
    /// follow each other closely. If a scenario needs the same data as the previous scenario, `prepare` gets its own earlier
    /// result, such as a filled server, and can reuse it.
    pub(crate) fn measure_prepared<T>(
        &mut self,
        prepare: &mut dyn FnMut(Trial<'_>, Option<T>) -> Result<T>,
        measure: &mut Measure<'_, T>,
    ) -> Result<()> {
        self.measure_in_turns(1, prepare, measure)
    }

    /// Like [`Self::measure_prepared`], but the systems alternate, and each is measured `turns` times. So even a brief
    /// disturbance hits all alike. The turns count as one value, because they share a process and its luck with memory.
    pub(crate) fn measure_in_turns<T>(
        &mut self,
        turns: u32,
        prepare: &mut dyn FnMut(Trial<'_>, Option<T>) -> Result<T>,
        measure: &mut Measure<'_, T>,
    ) -> Result<()> {
        let mut prepared = Prepared {
            data: Scenario::default(),
            systems: HashMap::new(),
        };
        let mut step = |round: &mut Self, scenario: &Scenario| {
            round.take_turns(scenario, turns, &mut prepared, prepare, measure);
            Ok(())
        };
        match self.current.clone() {
            Some(scenario) => step(self, &scenario),
            None => self.each_scenario(step),
        }
    }

    /// Measures the systems in one scenario.
    fn take_turns<T>(
        &mut self,
        scenario: &Scenario,
        turns: u32,
        prepared: &mut Prepared<T>,
        prepare: &mut dyn FnMut(Trial<'_>, Option<T>) -> Result<T>,
        measure: &mut Measure<'_, T>,
    ) {
        let must_run_alone = self.must_run_alone();
        let data = scenario.only(|name| self.is_data_parameter(name));
        let mut kept = Vec::from_iter(self.systems.iter().zip(&must_run_alone).map(
            |(system, is_alone)| {
                let earlier = prepared.systems.remove(&system.name);
                earlier.filter(|_| data == prepared.data && !is_alone)
            },
        ));
        *prepared = Prepared {
            data,
            systems: HashMap::new(),
        };

        let order = order(self.systems.len(), self.number, self.seed);
        for &index in order.iter().filter(|&&index| !must_run_alone[index]) {
            let earlier = kept[index].take();
            kept[index] = self.attempt(scenario, index, |trial, _| prepare(trial, earlier));
        }

        let there_and_back = order.iter().chain(order.iter().rev()).cycle();
        for &index in there_and_back.take(order.len() * turns as usize) {
            if must_run_alone[index] {
                kept[index] = self.attempt(scenario, index, |trial, _| prepare(trial, None));
            }
            if let Some(mut state) = kept[index].take() {
                let measured = self.attempt(scenario, index, |trial, row| {
                    measure(trial, &mut state, row)
                });
                // After an error the server is not used again, because it may still be busy.
                if measured.is_some() && !must_run_alone[index] {
                    kept[index] = Some(state);
                }
            }
        }

        let states = self.systems.iter().zip(kept);
        prepared.systems = states
            .filter_map(|(system, state)| Some((system.name.clone(), state?)))
            .collect();
        if turns > 1 {
            self.merge_passes();
            self.results.rows.iter_mut().for_each(Row::summarize_turns);
        }
    }

    /// Whether a parameter decides which data a server needs.
    fn is_data_parameter(&self, name: &str) -> bool {
        self.benchmark
            .parameter(name)
            .is_some_and(|param| param.role == Role::Data)
    }

    /// For each system, whether it must be prepared right before its measurement. Remote systems may be variants of one
    /// server, which can hold the data and the directives of only one. A server with a `save` rule would take snapshots
    /// on the core of the one that is being measured.
    fn must_run_alone(&self) -> Vec<bool> {
        let is_remote = |system: &System| system.remote.is_some();
        let remotes = self
            .systems
            .iter()
            .filter(|system| is_remote(system))
            .count();
        let is_alone = |system: &System| {
            let has_save_rule = system
                .directives()
                .get("save")
                .is_some_and(|rule| !rule.is_empty());
            has_save_rule || (is_remote(system) && remotes > 1)
        };
        self.systems.iter().map(is_alone).collect()
    }

    /// Runs `step` for one system in a scenario, unless the system has failed in that scenario before. Stores the row,
    /// or the error as a remark.
    fn attempt<T>(
        &mut self,
        scenario: &Scenario,
        index: usize,
        step: impl FnOnce(Trial<'_>, &mut Row) -> Result<T>,
    ) -> Option<T> {
        let system = &self.systems[index];
        let key = (scenario.clone(), system.name.clone());
        if self.failed.contains(&key) || interrupt::has_arrived() {
            return None;
        }

        let differing = scenario.only(|param| values_of(&self.params, param).len() > 1);
        let name = format!("{} {differing}", system.name).trim_end().to_owned();
        self.bar.set_message(name.clone());
        let trial = Trial {
            system,
            scenario,
            testbed: &self.testbed,
            seed: self.seed.wrapping_add(u64::from(self.number)),
            is_first: self.number == 0,
        };

        let mut row = Row::new(scenario, system);
        let result = step(trial, &mut row);
        if interrupt::has_arrived() {
            return None;
        }
        match &result {
            Ok(_) if row == Row::new(scenario, system) => {}
            Ok(_) => self.results.rows.push(row),
            Err(error) => {
                self.results.remarks.push(format!("{name}: {error:#}"));
                self.failed.push(key);
                let mut failure = Row::new(scenario, system);
                failure.invalidate(format!("{error:#}"));
                self.results.failures.push(failure);
            }
        }
        result.ok()
    }

    /// Gives each line a metric that relates it to others. `value` computes it from the row and all rows of its scenario, as
    /// they were in that round, or returns `None`.
    pub(crate) fn derive(&mut self, metric: Metric, value: impl Fn(&Row, &[Row]) -> Option<f64>) {
        self.notebook.derive(&[metric], |rows| {
            let values = Vec::from_iter(rows.iter().map(|row| value(row, rows)));
            for (row, value) in rows.iter_mut().zip(values) {
                row.put(metric, value);
            }
        });
    }
}

/// The order in which the systems are measured in a round. Each odd round reverses the order of the round before, so that
/// a slow change of the machine's speed affects all systems equally.
pub(crate) fn order(systems: usize, round: u32, seed: u64) -> Vec<usize> {
    let seed = seed.wrapping_mul(0x9e37_79b9);
    let mut rng = SmallRng::seed_from_u64(seed.wrapping_add(u64::from(round / 2)));
    let mut order: Vec<usize> = (0..systems).collect();
    order.shuffle(&mut rng);
    if round % 2 == 1 {
        order.reverse();
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::{parameters, parse_parameters};
    use crate::record::{Record, Unit};
    use crate::server::Kind;

    const CLIENTS: Parameter<u32> = Parameter::new("clients", "1", "");
    const BYTES: Parameter<u32> = Parameter::new("bytes", "1", "").with_role(Role::Data);
    static BENCHMARK: Benchmark = Benchmark {
        params: parameters![CLIENTS],
        shared: &[parameters![CLIENTS.with_role(Role::Data), BYTES]],
        ..Benchmark::DEFAULT
    };

    fn round(params: &str) -> Round {
        let record = Record {
            sections: vec![Section::default()],
            ..Record::default()
        };
        let params = parse_parameters(params.split(' ')).unwrap();
        Round {
            systems: ["a", "b"]
                .map(|name| System::new(name, Kind::Peer, []))
                .into(),
            ..Round::new(&BENCHMARK, params, Notebook::new(record)).unwrap()
        }
    }

    fn results(mut round: Round) -> Section {
        round.notebook.sort();
        round.notebook.record.sections.remove(0)
    }

    #[test]
    fn systems_are_prepared_again_only_for_other_data() {
        let mut round = round("clients=1,2 bytes=8,9");
        let mut uses = |_: Trial<'_>, earlier: Option<f64>| Ok(earlier.unwrap_or(0.0) + 1.0);
        let mut measure = |_: Trial<'_>, uses: &mut f64, row: &mut Row| {
            row.put(Metric::detail("uses", Unit::Number), *uses);
            Ok(())
        };
        round.measure_prepared(&mut uses, &mut measure).unwrap();
        let rows = results(round).rows.into_iter().step_by(2);
        let rows = rows.map(|row| {
            format!(
                "{} {} {:?}",
                row.system,
                row.scenario,
                row.value_labeled("uses")
            )
        });
        let expected = [
            "a clients=1 bytes=8 Some(1.0)",
            "a clients=2 bytes=8 Some(2.0)",
            "a clients=1 bytes=9 Some(1.0)",
            "a clients=2 bytes=9 Some(2.0)",
        ];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn turns_alternate_and_count_as_one_value() {
        let mut round = round("clients=1");
        let mut seen = String::new();
        let mut measure = |trial: Trial<'_>, (): &mut (), row: &mut Row| {
            seen += &trial.system.name;
            row.put(Metric::total("turns", Unit::Number), 1.0);
            Ok(())
        };
        round
            .measure_in_turns(3, &mut |_, _| Ok(()), &mut measure)
            .unwrap();
        assert!(["abbaab", "baabba"].contains(&&*seen), "{seen}");
        let rows = results(round).rows.into_iter();
        assert_eq!(
            Vec::from_iter(rows.map(|row| row.metrics[0].values.clone())),
            [[3.0], [3.0]]
        );
    }

    #[test]
    fn server_that_saves_by_itself_runs_only_while_it_is_measured() {
        let mut round = round("clients=1");
        round.systems[1] = round.systems[1].with_options(["--save", "1 1"]);
        assert_eq!(round.must_run_alone(), [false, true]);
    }

    #[test]
    fn failed_system_is_named_and_not_measured_again_under_that_load() {
        let mut round = round("clients=1,2");
        for number in 0..2 {
            round.number = number;
            let measured = round.measure_each(|trial, row| {
                row.put(Metric::detail("x", Unit::Number), 1.0);
                ensure!(trial.system.name == "a" || trial.get(CLIENTS) == 1, "no");
                Ok(())
            });
            measured.unwrap();
        }
        let results = results(round);
        assert_eq!(results.remarks, ["b clients=2: no"]);
        assert_eq!(
            Vec::from_iter(results.rows.iter().map(|row| row.lines.len())),
            [2; 3]
        );
        let [failure] = &results.failures[..] else {
            panic!("{:?}", results.failures);
        };
        assert_eq!(
            (failure.scenario.get(CLIENTS), failure.invalid.as_deref()),
            (2, Some("no"))
        );
    }

    #[test]
    fn odd_rounds_reverse_the_order_of_the_previous_round() {
        let there = order(5, 0, 1);
        let mut back = order(5, 1, 1);
        back.reverse();
        assert_eq!(there, back);
        let mut sorted = there;
        sorted.sort_unstable();
        assert_eq!(sorted, [0, 1, 2, 3, 4]);
        assert!((2..20).any(|round| order(5, round, 1) != order(5, 0, 1)));
    }
}
