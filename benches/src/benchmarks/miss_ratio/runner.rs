//! Runs a sweep over traces: finds the replays that this job lacks, starts the threads, and commits their results.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};

use super::workers::{Event, Missing, Plan, Queue, Unloaded};
use super::{THREADS, TRACE, system_of};
use crate::escape::for_terminal;
use crate::record::{SKIPPED, add_new};
use crate::report::print_text;
use crate::round::{Round, progress};
use crate::trace::Source;

/// The allocator has 256 counters. A thread takes one for itself, and one to measure the memory of its policy.
pub(super) const MAX_THREADS: u32 = 120;

/// While no result arrives, the main thread checks this often whether the earlier ones can be saved.
const SAVE_CHECK: Duration = Duration::from_millis(200);

/// Measures the rounds of the `plan` that are missing.
pub(super) fn run(round: &mut Round, plan: &Plan) -> Result<()> {
    let mut sources = plan.selection.sources()?;
    let is_single = sources.len() == 1;
    round.take_share(&mut sources, |source| {
        (source.name.clone(), source.stamp.bytes)
    });

    let unfinished = Vec::from_iter(
        sources
            .iter()
            .filter_map(|source| unfinished(round, plan, source)),
    );
    let replays = unfinished.iter().map(|trace| trace.missing.len()).sum();
    let threads = threads_of(round);
    let queue = &Queue::new(unfinished);
    thread::scope(|scope| {
        let (sender, events) = channel();
        for sender in vec![sender; threads] {
            scope.spawn(move || queue.work(plan, &sender));
        }
        // The receiver is dropped after an error, which stops the threads.
        collect(round, &{ events }, replays, is_single)
    })?;
    round.commit()?;

    let place = |name: &str| sources.iter().position(|source| source.name == name);
    let section = round.notebook.section();
    section
        .traces
        .sort_by_cached_key(|stats| place(&stats.trace));
    section.remarks.sort();
    Ok(())
}

fn threads_of(round: &Round) -> usize {
    // This respects the affinity mask and the CPU quota of the cgroup, by which schedulers confine a job.
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let given = THREADS.first_in(&round.params);
    given.map_or(cores.min(MAX_THREADS as usize), |threads| threads as usize)
}

/// The trace with the replays that it lacks. `None` if there are none, so that it need not even be read.
fn unfinished(round: &mut Round, plan: &Plan, source: &Source) -> Option<Unloaded> {
    round.note_file(TRACE.name, &source.name, source.stamp);
    let mut missing = Vec::new();
    for (scenario_index, scenario) in plan.scenarios.iter().enumerate() {
        let mut scenario = scenario.clone();
        scenario.set(TRACE.name, &source.name);
        for (variant, policy) in plan.variants.iter().enumerate() {
            let rounds = round.missing_rounds(&scenario, &system_of(policy));
            missing.extend((!rounds.is_empty()).then_some(Missing {
                scenario: scenario_index,
                variant,
                rounds,
            }));
        }
    }

    let has_results = missing.len() < plan.scenarios.len() * plan.variants.len();
    let known = round
        .notebook
        .known_trace(&source.name)
        .filter(|_| has_results)
        .cloned();
    match known {
        Some(stats)
            if missing
                .iter()
                .all(|one| plan.leaves_out(one.variant, &stats)) =>
        {
            round.results.traces.push(stats);
            None
        }
        _ => Some(Unloaded {
            source: source.clone(),
            missing,
        }),
    }
}

/// Takes the events of the threads until all of them have ended. Fails if the only trace of the sweep is unusable.
fn collect(
    round: &mut Round,
    events: &Receiver<Event>,
    replays: usize,
    is_single: bool,
) -> Result<()> {
    let bar = progress(replays * round.rounds as usize);
    loop {
        let results = &mut round.results;
        match events.recv_timeout(SAVE_CHECK) {
            Ok(Event::Loaded(stats, remarks)) => {
                bar.set_message(for_terminal(&stats.trace));
                results.traces.push(*stats);
                results.remarks.extend(remarks);
            }
            Ok(Event::Replayed(rows)) => {
                bar.inc(rows.len() as u64);
                results.rows.extend(rows);
            }
            Ok(Event::Failed(failure)) => {
                add_new(&mut results.remarks, failure.invalid.clone());
                results.failures.push(*failure);
            }
            Ok(Event::Skipped { reason, .. }) if is_single => bail!("{reason}"),
            Ok(Event::Skipped { trace, reason }) => {
                print_text(&format!("Warning: skipped {trace}: {reason}"));
                results.remarks.push(format!("{SKIPPED}{trace}: {reason}"));
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }

        if !round.results.rows.is_empty() && round.notebook.is_save_due() {
            round.commit()?;
        }
    }
}
