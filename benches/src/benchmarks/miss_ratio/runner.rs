//! Runs a sweep: chooses the traces of this job, resumes from the journal, starts the threads, and saves their results.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use indicatif::ProgressBar;

use super::results::{Entry, Results};
use super::shard::Shard;
use super::workers::{Plan, Queue, Unloaded};
use super::{SHARD, THREADS};
use crate::escape::{for_terminal, shell_line};
use crate::parameters::{Role, number, rounded_down, texts_of, values_of};
use crate::record::journal::{Header, Journal, Output};
use crate::record::{Section, Shards};
use crate::report::print_text;
use crate::round::{Round, progress};
use crate::trace::Source;

/// The allocator has 256 counters. A thread takes one for itself, and one to measure the memory of its policy.
pub(super) const MAX_THREADS: u32 = 120;

/// After writing the file of `--json`, the sweep waits this many times as long as that took, and at least
/// [`MIN_SAVE_PAUSE`]. The file grows with each result, so a fixed pause would take quadratic time.
const SAVE_PAUSE_FACTOR: u32 = 20;
const MIN_SAVE_PAUSE: Duration = Duration::from_secs(1);

/// The steps of the progress bar for each trace.
const STEPS_PER_TRACE: usize = 1_000_000;

/// The state of a sweep, which its main thread keeps.
#[derive(Debug)]
struct Sweep<'a> {
    /// The traces of this job.
    sources: Vec<Source>,
    /// Whether the whole sweep has only one trace.
    is_single: bool,
    shards: Option<Shards>,
    rounds: u32,
    results: Results,
    files: Option<(&'a Output, Journal)>,
}

/// Measures all rounds of the `plan`, and returns their results.
pub(super) fn run(round: &mut Round, plan: &Plan) -> Result<Section> {
    let command = command_of(round);
    let threads = threads_of(round);
    let mut sources = plan.selection.sources()?;
    let is_single = sources.len() == 1;
    let shards = match values_of(&round.params, SHARD.name).first() {
        Some(text) => Some(Shard::parse(text)?.select(&mut sources, &command)),
        None => None,
    };

    let mut results = Results::default();
    let mut files = None;
    if let Some(output) = &mut round.output {
        let shard = values_of(&round.params, SHARD.name).iter();
        let command = shard.fold(command, |command, shard| format!("{command} shard={shard}"));
        let journal = resume(output, command, &mut results)?;
        files = Some((&*output, journal));
    }

    let mut sweep = Sweep {
        sources,
        is_single,
        shards,
        rounds: round.rounds,
        results,
        files,
    };
    let unfinished = sweep.unfinished_traces();
    let bar = progress(unfinished.len() * STEPS_PER_TRACE);
    let queue = &Queue::new(unfinished);
    thread::scope(|scope| {
        let (sender, entries) = channel();
        for sender in vec![sender; threads] {
            scope.spawn(move || queue.work(plan, &sender));
        }
        // The receiver is dropped after an error, which stops the threads.
        sweep.collect(&{ entries }, &bar)
    })?;

    if let Some((_, journal)) = sweep.files.take() {
        journal.end()?;
    }
    let results = std::mem::take(&mut sweep.results);
    Ok(sweep.section_of(results))
}

/// The parameters and options on which the results of a trace depend.
fn command_of(round: &Round) -> String {
    let declared = round.benchmark.parameters();
    let mut params = round.params.clone();
    params.retain(|(name, _)| {
        let mut declared = declared.iter();
        !declared.any(|param| param.name == name && param.role == Role::Execution)
    });
    params.sort();
    let params = shell_line(&texts_of(&params));
    format!("{params} --seed={} --rounds={}", round.seed, round.rounds)
}

fn threads_of(round: &Round) -> usize {
    // This respects the affinity mask and the CPU quota of the cgroup, by which schedulers confine a job.
    let cores = thread::available_parallelism().map_or(1, usize::from);
    match number(&values_of(&round.params, THREADS.name).concat()) {
        Some(threads) => rounded_down(threads) as usize,
        None => cores.min(MAX_THREADS as usize),
    }
}

/// Opens the journal, and adds what it has to `results`.
fn resume(output: &mut Output, command: String, results: &mut Results) -> Result<Journal> {
    let record = &output.record;
    let own = record
        .systems
        .iter()
        .find(|system| system.name == "dovetail-bench");
    let checksum = own.map_or("", |system| &system.build);
    let header = Header {
        command,
        build: format!("{} {checksum}", record.machine.source()),
        runs: record.runs.clone(),
    };
    let journal = Journal::open(&output.journal_path(), header, |entry| results.apply(entry))?;
    output.record.runs.clone_from(&journal.header.runs);
    Ok(journal)
}

impl Sweep<'_> {
    /// The traces that the journal has not finished. Forgets the results of files that have changed since.
    fn unfinished_traces(&mut self) -> Vec<Unloaded> {
        let known = &mut self.results.traces;
        let is_resumed = !known.is_empty();
        let mut unfinished = Vec::new();
        for source in &self.sources {
            let name = &source.name;
            if known
                .get(name)
                .is_some_and(|earlier| earlier.loaded.stamp != source.stamp)
            {
                print_text(&format!(
                    "The file of {name} has changed, so it is replayed again."
                ));
                known.remove(name);
            }
            let earlier = known.get(name);
            if earlier.is_none_or(|earlier| !earlier.is_finished) {
                unfinished.push(Unloaded::new(source, earlier));
            }
        }

        if is_resumed && let Some((output, _)) = &self.files {
            print_text(&format!(
                "Resuming: {} of {} traces are finished. To start again, delete {}.",
                self.sources.len() - unfinished.len(),
                self.sources.len(),
                output.journal_path().display()
            ));
        }
        unfinished
    }

    /// Takes the entries of the threads until all of them have ended, and saves the results from time to time.
    fn collect(&mut self, entries: &Receiver<Entry>, bar: &ProgressBar) -> Result<()> {
        let mut is_started = false;
        let mut has_unsaved = false;
        let mut next_save = Instant::now();
        loop {
            match entries.recv_timeout(MIN_SAVE_PAUSE) {
                Ok(entry) => {
                    self.report(&entry, bar)?;
                    // A machine counts only if it has added something.
                    if !is_started
                        && !entry.is_failure()
                        && let Some((output, _)) = &self.files
                    {
                        self.add(Entry::Started(output.record.machine.clone()))?;
                        is_started = true;
                    }
                    has_unsaved |= matches!(entry, Entry::Replayed { .. });
                    self.add(entry)?;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }

            let now = Instant::now();
            if has_unsaved
                && now >= next_save
                && let Some((output, _)) = &self.files
            {
                output.save(self.section_of(self.results.clone()))?;
                has_unsaved = false;
                next_save = Instant::now() + MIN_SAVE_PAUSE.max(now.elapsed() * SAVE_PAUSE_FACTOR);
            }
        }
    }

    /// Shows the progress and the warnings. Fails if the only trace is unusable.
    fn report(&self, entry: &Entry, bar: &ProgressBar) -> Result<()> {
        match entry {
            Entry::Skipped { reason, .. } if self.is_single => bail!("{reason}"),
            Entry::Skipped { trace, reason } => {
                print_text(&format!("Warning: skipped {trace}: {reason}"));
                bar.inc(STEPS_PER_TRACE as u64);
            }
            Entry::Replayed { trace, .. } | Entry::Failed { trace, .. } => {
                let results = self.results.traces.get(trace);
                let replays = results.map_or(1, |results| results.loaded.replays);
                bar.inc((STEPS_PER_TRACE / replays) as u64);
            }
            Entry::Loaded(loaded) => bar.set_message(for_terminal(&loaded.stats.trace)),
            Entry::Started(_) => {}
        }
        Ok(())
    }

    fn add(&mut self, entry: Entry) -> Result<()> {
        if let Some((_, journal)) = &self.files
            && !entry.is_failure()
        {
            journal.append(&entry)?;
        }
        self.results.apply(entry);
        Ok(())
    }

    fn section_of(&self, results: Results) -> Section {
        let mut section = results.into_section(&self.sources);
        section.runs = self.rounds;
        section.coverage.shards.clone_from(&self.shards);
        section
    }
}
