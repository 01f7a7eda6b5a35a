//! Loads and replays the traces of a sweep on several threads.
//!
//! A thread loads the next trace only if no replay is waiting. A trace is dropped with its last replay, so at most one
//! trace per thread is open, and all threads have work whether there are many small traces or a few large ones.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use super::size::CacheSize;
use super::{CACHE, is_long, is_worth_repeating, replay_of, row_of, system_of, warm_up_of};
use crate::parameters::Scenario;
use crate::record::{Row, add_new};
use crate::report::print_text;
use crate::round::order;
use crate::sweep::Variant;
use crate::trace::{Source, Trace, TraceSelection, TraceStats};

/// What a sweep does with each trace.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) selection: TraceSelection,
    /// Their parameter `trace` is replaced by the name of each trace.
    pub(super) scenarios: Vec<Scenario>,
    pub(super) variants: Vec<Variant>,
    /// The index of a variant that long traces do without.
    pub(super) slow_baseline: Option<usize>,
    pub(super) seed: u64,
    pub(super) deadline: Option<Instant>,
}

/// A trace to load, with the replays that it lacks.
#[derive(Debug)]
pub(super) struct Unloaded {
    pub(super) source: Source,
    pub(super) missing: Vec<Missing>,
}

/// The rounds that a row lacks. The row is given by the indexes of its scenario and its policy.
#[derive(Debug)]
pub(super) struct Missing {
    pub(super) scenario: usize,
    pub(super) variant: usize,
    pub(super) rounds: Vec<u32>,
}

/// What a thread reports.
#[derive(Debug)]
pub(super) enum Event {
    /// A trace, and why some scenarios do not suit it.
    Loaded(Box<TraceStats>, Vec<String>),
    /// A row for each round that a replay stands for.
    Replayed(Vec<Row>),
    Failed(Box<Row>),
    Skipped {
        trace: String,
        reason: String,
    },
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
    /// The first of its rounds is replayed, and the others reuse that outcome.
    part: Missing,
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

    /// The loop of a thread. It ends when no work or no time is left, or nobody takes its `events`.
    pub(super) fn work(&self, plan: &Plan, events: &Sender<Event>) -> Option<()> {
        while plan.deadline.is_none_or(|end| Instant::now() < end) {
            let waiting = locked(&self.tasks).try_recv();
            if let Ok(task) = waiting {
                plan.run(&task, events)?;
                continue;
            }

            let unloaded = locked(&self.unloaded).next();
            if let Some((trace, tasks)) = unloaded {
                plan.load(&trace, &tasks, events)?;
                continue;
            }

            // Other threads are loading the last traces.
            let task = locked(&self.tasks).recv().ok()?;
            plan.run(&task, events)?;
        }
        None
    }
}

impl Plan {
    /// Whether a trace does without the variant with this index.
    pub(super) fn leaves_out(&self, variant: usize, trace: &TraceStats) -> bool {
        is_long(trace) && self.slow_baseline == Some(variant)
    }

    /// Loads a trace, and queues the replays that it still needs. `None` if the sweep has stopped.
    fn load(&self, trace: &Unloaded, tasks: &Sender<Task>, events: &Sender<Event>) -> Option<()> {
        match self.tasks_of(trace) {
            Ok((loaded, new_tasks)) => {
                events.send(loaded).ok()?;
                new_tasks
                    .into_iter()
                    .try_for_each(|task| tasks.send(task).ok())
            }
            Err(error) => {
                let trace = trace.source.name.clone();
                let reason = format!("{error:#}");
                events.send(Event::Skipped { trace, reason }).ok()
            }
        }
    }

    fn tasks_of(&self, unloaded: &Unloaded) -> Result<(Event, Vec<Task>)> {
        let trace = Arc::new(self.selection.load_one(&unloaded.source)?);
        if let Some(reading) = trace.stats.reading() {
            print_text(&reading);
        }

        let mut remarks = Vec::new();
        let setups = self.setups(&trace, &mut remarks)?;
        ensure!(!setups.is_empty(), remarks.join("; "));

        let mut tasks = Vec::new();
        for missing in &unloaded.missing {
            let suitable = setups
                .iter()
                .find(|(scenario, _)| *scenario == missing.scenario);
            let Some((_, setup)) =
                suitable.filter(|_| !self.leaves_out(missing.variant, &trace.stats))
            else {
                continue;
            };
            let task = |rounds: &[u32]| Task {
                setup: Arc::clone(setup),
                part: Missing {
                    rounds: rounds.to_vec(),
                    ..*missing
                },
            };
            if missing.rounds.len() > 1
                && !is_worth_repeating(setup, &self.variants[missing.variant])?
            {
                tasks.push(task(&missing.rounds));
            } else {
                tasks.extend(missing.rounds.chunks(1).map(task));
            }
        }

        // As in all benchmarks, each round runs the systems in another order.
        tasks.sort_by_cached_key(|Task { part, .. }| {
            let order = order(self.variants.len(), part.rounds[0], self.seed);
            let place = order.iter().position(|&variant| variant == part.variant);
            (part.rounds[0], part.scenario, place)
        });
        Ok((Event::Loaded(trace.stats.clone().into(), remarks), tasks))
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
    fn run(&self, task: &Task, events: &Sender<Event>) -> Option<()> {
        let Task { setup, part } = task;
        let (variant, first) = (&self.variants[part.variant], part.rounds[0]);
        let outcome =
            replay_of(setup, variant, self.seed.wrapping_add(first.into())).with_context(|| {
                let size = setup.scenario.get(CACHE);
                format!(
                    "{} trace={} cache={size}",
                    variant.name(),
                    setup.trace.name()
                )
            });

        let event = match outcome {
            Ok((policy, outcome)) => {
                let row_in = |&round: &u32| {
                    let mut row = row_of(setup, variant, policy, &outcome, round == first);
                    row.set_round(round);
                    row
                };
                Event::Replayed(part.rounds.iter().map(row_in).collect())
            }
            Err(error) => {
                let mut failure = Row::new(&setup.scenario, &system_of(variant));
                failure.invalidate(format!("{error:#}"));
                Event::Failed(failure.into())
            }
        };
        events.send(event).ok()
    }
}
