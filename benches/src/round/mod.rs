//! Runs one round of a benchmark: measures every system in every scenario, in an order that changes between rounds.

mod benchmark;

use std::time::Instant;

use anyhow::{Result, ensure};
use indicatif::ProgressBar;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;

pub(crate) use self::benchmark::{Benchmark, Outline};
use crate::compare::interrupt;
pub(crate) use crate::compare::progress::steps as progress;
use crate::parameters::{Parameter, Parameters, Role, Scenario, Value, values_of};
use crate::record::journal::Output;
use crate::record::{Metric, Row, Section};
use crate::server::{Deployment, Server, System, Testbed};
use crate::sweep::Sweep;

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
    /// Where a sweep saves its results as they arrive.
    pub(crate) output: Option<Output>,
    /// The seed of all random choices. It is the same in all rounds.
    pub(crate) seed: u64,
    /// The time limit of the round: scenarios that have not begun by then are skipped.
    pub(crate) deadline: Option<Instant>,
    /// The pairs of a scenario and a system name whose measurement has failed. Later rounds skip them.
    pub(crate) failed: Vec<(Scenario, String)>,
    /// The scenarios, if the benchmark has chosen them itself. Later rounds keep them.
    pub(crate) plan: Option<Vec<Scenario>>,
    /// The results of this round: `rows`, `remarks` and `traces`.
    pub(crate) results: Section,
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
                variant.settings.push(format!("{param}={value}"));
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
        ensure!(
            !self.systems.is_empty(),
            "nothing to measure: no server was found"
        );

        let scenarios = self.scenarios();
        let bar = progress(scenarios.len() * self.systems.len() * turns as usize);
        let mut kept: Vec<Option<T>> = self.systems.iter().map(|_| None).collect();
        let must_run_alone = self.must_run_alone();
        let mut data = Scenario::default();
        for scenario in &scenarios {
            if self.deadline.is_some_and(|end| Instant::now() > end) {
                let remark = format!("no time was left for {scenario}");
                self.results.remarks.push(remark);
                continue;
            }

            let needed_data = scenario.only(|name| self.is_data_parameter(name));
            if needed_data != data {
                data = needed_data;
                kept.fill_with(|| None);
            }

            let order = order(self.systems.len(), self.number, self.seed);
            for &index in order.iter().filter(|&&index| !must_run_alone[index]) {
                let earlier = kept[index].take();
                kept[index] =
                    self.attempt(scenario, index, &bar, |trial, _| prepare(trial, earlier));
            }

            let there_and_back = order.iter().chain(order.iter().rev()).cycle();
            for &index in there_and_back.take(order.len() * turns as usize) {
                if must_run_alone[index] {
                    kept[index] =
                        self.attempt(scenario, index, &bar, |trial, _| prepare(trial, None));
                }
                if let Some(mut state) = kept[index].take() {
                    let measured = self.attempt(scenario, index, &bar, |trial, row| {
                        measure(trial, &mut state, row)
                    });
                    // After an error the server is not used again, because it may still be busy.
                    if measured.is_some() && !must_run_alone[index] {
                        kept[index] = Some(state);
                    }
                }
                bar.inc(1);
            }
        }

        bar.finish_and_clear();
        if turns > 1 {
            for row in std::mem::take(&mut self.results.rows) {
                self.results.add_row(row);
            }
            self.results.rows.iter_mut().for_each(Row::summarize_turns);
        }
        self.sort_rows(&scenarios);
        Ok(())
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

    /// Sorts the rows by scenario, and then by system in the order in which the user gave them.
    fn sort_rows(&mut self, scenarios: &[Scenario]) {
        self.results.rows.sort_by_cached_key(|row| {
            let scenario = scenarios.iter().position(|one| *one == row.scenario);
            let system = self.systems.iter().position(|one| one.name == row.system);
            (scenario, system)
        });
    }

    /// Runs `step` for one system in a scenario, unless the system has failed in that scenario before. Stores the row,
    /// or the error as a remark.
    fn attempt<T>(
        &mut self,
        scenario: &Scenario,
        index: usize,
        bar: &ProgressBar,
        step: impl FnOnce(Trial<'_>, &mut Row) -> Result<T>,
    ) -> Option<T> {
        let system = &self.systems[index];
        let key = (scenario.clone(), system.name.clone());
        if self.failed.contains(&key) || interrupt::has_arrived() {
            return None;
        }

        let differing = scenario.only(|param| values_of(&self.params, param).len() > 1);
        let name = format!("{} {differing}", system.name).trim_end().to_owned();
        bar.set_message(name.clone());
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

    /// Adds a metric to each row of this round. `value` computes it from that row and all rows, or returns `None`.
    pub(crate) fn derive(&mut self, metric: Metric, value: impl Fn(&Row, &[Row]) -> Option<f64>) {
        let rows = &mut self.results.rows;
        let values: Vec<Option<f64>> = rows.iter().map(|row| value(row, rows)).collect();
        for (row, value) in rows.iter_mut().zip(values) {
            row.put(metric, value);
        }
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
    use crate::record::Unit;
    use crate::server::Kind;

    const CLIENTS: Parameter<u32> = Parameter::new("clients", "1", "");
    const BYTES: Parameter<u32> = Parameter::new("bytes", "1", "").with_role(Role::Data);
    static BENCHMARK: Benchmark = Benchmark {
        params: parameters![CLIENTS],
        shared: &[parameters![CLIENTS.with_role(Role::Data), BYTES]],
        ..Benchmark::DEFAULT
    };

    fn round(params: &str) -> Round {
        Round {
            benchmark: &BENCHMARK,
            params: parse_parameters(params.split(' ')).unwrap(),
            systems: ["a", "b"]
                .map(|name| System::new(name, Kind::Peer, []))
                .into(),
            testbed: Testbed::default(),
            number: 0,
            rounds: 1,
            output: None,
            seed: 1,
            deadline: None,
            failed: Vec::new(),
            plan: None,
            results: Section::default(),
        }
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
        let rows = round.results.rows.iter().step_by(2);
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
        let rows = round.results.rows.iter();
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
        for _ in 0..2 {
            let measured = round.measure_each(|trial, row| {
                row.put(Metric::detail("x", Unit::Number), 1.0);
                ensure!(trial.system.name == "a" || trial.get(CLIENTS) == 1, "no");
                Ok(())
            });
            measured.unwrap();
        }
        assert_eq!(round.results.remarks, ["b clients=2: no"]);
        assert_eq!(round.results.rows.len(), 6);
        let [failure] = &round.results.failures[..] else {
            panic!("{:?}", round.results.failures);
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
