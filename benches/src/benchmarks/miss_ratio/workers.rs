//! Loads and replays the traces of a sweep on several threads.
//!
//! A thread loads the next trace only if no replay is waiting. A trace is dropped with its last replay, so at most one
//! trace per thread is open, and all threads have work whether there are many small traces or a few large ones.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use super::results::{Entry, Loaded, Replay, TraceResults};
use super::size::CacheSize;
use super::{CACHE, is_long, is_worth_repeating, replay_of, row_of, warm_up_of};
use crate::parameters::Scenario;
use crate::record::add_new;
use crate::report::print_text;
use crate::round::order;
use crate::sweep::Variant;
use crate::trace::{Source, Trace, TraceSelection};

/// What a sweep does with each trace.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) selection: TraceSelection,
    /// Their parameter `trace` is replaced by the name of each trace.
    pub(super) scenarios: Vec<Scenario>,
    pub(super) variants: Vec<Variant>,
    /// The index of a variant that long traces do without.
    pub(super) slow_baseline: Option<usize>,
    pub(super) rounds: Range<u32>,
    pub(super) seed: u64,
    pub(super) deadline: Option<Instant>,
}

/// A trace to load.
#[derive(Debug)]
pub(super) struct Unloaded {
    source: Source,
    /// What an interrupted sweep has found, and the replays that it has finished.
    earlier: Option<(Loaded, BTreeSet<Replay>)>,
}

impl Unloaded {
    pub(super) fn new(source: &Source, earlier: Option<&TraceResults>) -> Self {
        let progress = |results: &TraceResults| {
            let finished = results.replays.keys().copied();
            (results.loaded.clone(), finished.collect())
        };
        Self {
            source: source.clone(),
            earlier: earlier.map(progress),
        }
    }
}

/// A trace with a cache, in one scenario.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) scenario: Scenario,
    pub(super) trace: Arc<Trace>,
    pub(super) capacity: u64,
    pub(super) warm_up: u64,
    /// Whether `trace` is a copy in which each object counts as 1.
    pub(super) ignores_sizes: bool,
}

/// One replay to run.
#[derive(Debug)]
struct Task {
    setup: Arc<Setup>,
    replay: Replay,
    /// The later rounds that reuse its outcome.
    repeats: Vec<u32>,
}

/// The work that the threads share.
#[derive(Debug)]
pub(super) struct Queue {
    /// Each trace has a sender for its tasks, so `tasks` ends when all traces have been loaded.
    unloaded: Mutex<std::vec::IntoIter<(Unloaded, Sender<Task>)>>,
    tasks: Mutex<Receiver<Task>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Queue {
    pub(super) fn new(traces: Vec<Unloaded>) -> Self {
        let (sender, tasks) = channel();
        let unloaded = Vec::from_iter(traces.into_iter().map(|trace| (trace, sender.clone())));
        Self {
            unloaded: Mutex::new(unloaded.into_iter()),
            tasks: Mutex::new(tasks),
        }
    }

    /// The loop of a thread. It ends when no work or no time is left, or nobody takes its `entries`.
    pub(super) fn work(&self, plan: &Plan, entries: &Sender<Entry>) -> Option<()> {
        while plan.deadline.is_none_or(|end| Instant::now() < end) {
            let waiting = locked(&self.tasks).try_recv();
            if let Ok(task) = waiting {
                plan.run(&task, entries)?;
                continue;
            }

            let unloaded = locked(&self.unloaded).next();
            if let Some((trace, tasks)) = unloaded {
                plan.load(trace, &tasks, entries)?;
                continue;
            }

            // Other threads are loading the last traces.
            let task = locked(&self.tasks).recv().ok()?;
            plan.run(&task, entries)?;
        }
        None
    }
}

impl Plan {
    /// Loads a trace, and queues the replays that it still needs. `None` if the sweep has stopped.
    fn load(&self, trace: Unloaded, tasks: &Sender<Task>, entries: &Sender<Entry>) -> Option<()> {
        match self.tasks_of(&trace) {
            Ok((loaded, new_tasks)) => {
                entries.send(Entry::Loaded(loaded)).ok()?;
                new_tasks
                    .into_iter()
                    .try_for_each(|task| tasks.send(task).ok())
            }
            Err(error) => {
                let trace = trace.source.name;
                let reason = format!("{error:#}");
                entries.send(Entry::Skipped { trace, reason }).ok()
            }
        }
    }

    fn tasks_of(&self, unloaded: &Unloaded) -> Result<(Loaded, Vec<Task>)> {
        let trace = Arc::new(self.selection.load_one(&unloaded.source)?);
        if let Some(reading) = trace.stats.reading() {
            print_text(&reading);
        }

        let mut remarks = Vec::new();
        let setups = self.setups(&trace, &mut remarks)?;
        ensure!(!setups.is_empty(), remarks.join("; "));

        let mut variants = Vec::from_iter(0..self.variants.len());
        variants.retain(|&variant| !(is_long(&trace) && self.slow_baseline == Some(variant)));
        let loaded = Loaded {
            stamp: unloaded.source.stamp,
            stats: trace.stats.clone(),
            replays: self.rounds.len() * setups.len() * variants.len(),
            remarks,
        };
        let earlier = unloaded.earlier.as_ref();
        let earlier = earlier.filter(|(earlier, _)| earlier.is_same_trace(&loaded));

        let mut tasks = Vec::new();
        for &(scenario, ref setup) in &setups {
            for &variant in &variants {
                let in_round = |round| Replay {
                    round,
                    scenario,
                    variant,
                };
                let is_missing = |&round: &u32| {
                    earlier.is_none_or(|(_, finished)| !finished.contains(&in_round(round)))
                };
                let task = |round, repeats: &[u32]| Task {
                    setup: Arc::clone(setup),
                    replay: in_round(round),
                    repeats: repeats.to_vec(),
                };

                let missing = Vec::from_iter(self.rounds.clone().filter(is_missing));
                if missing.len() > 1 && !is_worth_repeating(setup, &self.variants[variant])? {
                    tasks.push(task(missing[0], &missing[1..]));
                } else {
                    tasks.extend(missing.into_iter().map(|round| task(round, &[])));
                }
            }
        }

        // As in all benchmarks, each round runs the systems in another order.
        tasks.sort_by_cached_key(|Task { replay, .. }| {
            let order = order(self.variants.len(), replay.round, self.seed);
            let place = order.iter().position(|&variant| variant == replay.variant);
            (replay.round, replay.scenario, place)
        });
        Ok((loaded, tasks))
    }

    /// The scenarios that suit a trace, with their indexes. Adds a remark for the others.
    fn setups(
        &self,
        trace: &Arc<Trace>,
        remarks: &mut Vec<String>,
    ) -> Result<Vec<(usize, Arc<Setup>)>> {
        let mut without_sizes = None;
        let mut setups = Vec::new();
        for (index, scenario) in self.scenarios.iter().enumerate() {
            let size = CacheSize::parse(scenario.get(CACHE))?;
            let (capacity, warm_up) = match (size.capacity(trace), warm_up_of(scenario, trace)) {
                (Ok(capacity), Ok(warm_up)) => (capacity, warm_up),
                (Err(error), _) | (_, Err(error)) => {
                    add_new(remarks, [format!("{error:#}")]);
                    continue;
                }
            };

            let ignores_sizes = size.ignores_sizes_of(trace);
            if ignores_sizes && without_sizes.is_none() {
                without_sizes = Some(Arc::new(trace.without_sizes()?));
            }
            let replayed = match &without_sizes {
                Some(copy) if ignores_sizes => copy,
                _ => trace,
            };

            let mut scenario = scenario.clone();
            scenario.set("trace", trace.name());
            let setup = Setup {
                scenario,
                trace: Arc::clone(replayed),
                capacity,
                warm_up,
                ignores_sizes,
            };
            setups.push((index, Arc::new(setup)));
        }
        Ok(setups)
    }

    /// Runs a replay, and sends its result for each of its rounds. `None` if the sweep has stopped.
    fn run(&self, task: &Task, entries: &Sender<Entry>) -> Option<()> {
        let Task {
            setup,
            replay,
            repeats,
        } = task;
        let variant = &self.variants[replay.variant];
        let name = setup.trace.name();
        let seed = self.seed.wrapping_add(u64::from(replay.round));
        let outcome = replay_of(setup, variant, seed).with_context(|| {
            let size = setup.scenario.get(CACHE);
            format!("{} trace={name} cache={size}", variant.name())
        });

        for &round in [replay.round].iter().chain(repeats) {
            let is_timed = round == replay.round;
            let trace = name.to_owned();
            let replay = Replay { round, ..*replay };
            let entry = match &outcome {
                Ok((policy, outcome)) => {
                    let row = row_of(setup, variant, *policy, outcome, is_timed);
                    Entry::Replayed { trace, replay, row }
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    Entry::Failed {
                        trace,
                        replay,
                        error,
                    }
                }
            };
            entries.send(entry).ok()?;
        }
        Some(())
    }
}
