//! Compares parts of Dovetail with each other and with other servers, and writes a page with all results.
//!
//! The runs are data: each is a command line of this program, made from the words of the user or from a plan.
//! All runs follow each other in every round, so that a disturbance of the machine does not decide a table.

pub(crate) mod question;
pub(crate) mod record;
pub(crate) mod subjects;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use self::question::LoadWords;
use self::record::{Record, Section};
use super::{Results, Setup};
use crate::measure::machine::Machine;
use crate::report::overview::{page, text};
use crate::report::{export, print_text, write_text};
use crate::server::pinning::{is_installed, own_cores, run_on};

/// How long to measure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Budget {
    /// As many runs as fit into this time.
    Time(Duration),
    /// Every run this many times.
    Rounds(u32),
}

/// A run of a benchmark.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    /// The section for its results.
    pub(crate) section: usize,
    /// The command line, without the seed.
    pub(crate) command: Vec<String>,
    /// The load, as far as all rows have the same; empty for runs of a plan.
    pub(crate) load: LoadWords,
    /// The expected time in seconds.
    pub(crate) seconds: f64,
}

impl Run {
    /// The complete command line.
    pub(crate) fn command(&self, seed: u64) -> Vec<String> {
        let mut words = self.command.clone();
        if seed != 1 {
            words.extend(["--seed".to_owned(), seed.to_string()]);
        }
        words
    }
}

/// The options of this command.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The options that every benchmark has.
    pub(crate) setup: Setup,
    /// The sections of the page, without results.
    pub(crate) sections: Vec<Section>,
    /// The runs, the most important first.
    pub(crate) runs: Vec<Run>,
    /// How long to measure.
    pub(crate) budget: Budget,
    /// Recorded runs whose results belong to the same tables.
    pub(crate) recorded: Vec<PathBuf>,
    /// The file for the page.
    pub(crate) html: PathBuf,
    /// The folder for charts and tables as files of their own.
    pub(crate) export: Option<PathBuf>,
}

/// Runs the benchmarks and writes the page after each.
///
/// # Errors
/// If a file cannot be read or written, a recorded run cannot be compared with this one, a server is replaced
/// meanwhile, or the first run of a comparison fails, or it has no values. Errors of later runs are shown on the page.
pub(crate) fn run(plan: &Plan, measure: &dyn Fn(&[String]) -> Result<Results>) -> Result<()> {
    let recorded = plan
        .recorded
        .iter()
        .map(|path| Ok((path, Record::read(path)?)));
    let mut recorded: Vec<(&PathBuf, Record)> = recorded.collect::<Result<_>>()?;
    let mut record = if plan.runs.is_empty() && !recorded.is_empty() {
        recorded.remove(0).1
    } else {
        Record {
            machine: Machine::describe(),
            systems: Vec::new(),
            sections: plan.sections.clone(),
        }
    };
    for (path, earlier) in &recorded {
        let is_alike = record.machine.ensure_same(&earlier.machine);
        is_alike.with_context(|| path.display().to_string())?;
    }
    let mut session = Session {
        plan,
        begin: Instant::now(),
        slowness: 1.0,
        states: vec![State::default(); plan.runs.len()],
    };
    session.estimate();
    // Most benchmarks bind this program to one core, and the next one must see all.
    let cores = is_installed("taskset").then(own_cores).transpose()?;
    for round in 0.. {
        let mut has_run = false;
        for (index, run) in plan.runs.iter().enumerate() {
            if !session.has_time_for(index, round) {
                continue;
            }
            has_run = true;
            session.announce(&record.sections[run.section], round);
            let started = Instant::now();
            let results = measure(&run.command(plan.setup.seed + u64::from(round)));
            let seconds = started.elapsed().as_secs_f64();
            cores.as_deref().map_or(Ok(()), run_on)?;
            session.ended(index, seconds, results.is_err());
            record.add(run, results, seconds)?;
            plan.setup.save(&record)?;
            write_text(&plan.html, &page(&record))?;
        }
        if !has_run {
            break;
        }
    }
    session.ensure_measured()?;
    for (run, state) in plan.runs.iter().zip(&session.states) {
        if state.seconds.is_none() {
            record.leave_out(run);
        }
    }
    for (path, earlier) in recorded {
        let joined = record.join(earlier);
        joined.with_context(|| path.display().to_string())?;
    }
    finish(plan, &record)
}

/// Writes the files and prints the tables.
fn finish(plan: &Plan, record: &Record) -> Result<()> {
    plan.setup.save(record)?;
    write_text(&plan.html, &page(record))?;
    print_text(&text(record));
    print_text(&format!("\nwritten: {}", plan.html.display()));
    if let Some(folder) = &plan.export {
        export::write(folder, record)?;
        print_text(&format!(
            "written: charts and tables in {}",
            folder.display()
        ));
    }
    for section in record.sections.iter().filter(|one| one.asked.is_some()) {
        let why = section.error.as_deref().unwrap_or_default();
        ensure!(
            !section.comparisons.is_empty(),
            "nothing was measured: {why}"
        );
    }
    Ok(())
}

/// How the runs of a plan proceed.
#[derive(Debug)]
struct Session<'a> {
    plan: &'a Plan,
    begin: Instant,
    /// The most that a run has taken, divided by the expected time.
    slowness: f64,
    states: Vec<State>,
}

/// What is known about a run.
#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// How long it took, if it has run.
    seconds: Option<f64>,
    has_failed: bool,
}

impl Session<'_> {
    /// Whether a run is measured in this round.
    fn has_time_for(&self, index: usize, round: u32) -> bool {
        let state = self.states[index];
        let expected = self.plan.runs[index].seconds * self.slowness;
        !state.has_failed
            && match self.plan.budget {
                Budget::Rounds(rounds) => round < rounds,
                Budget::Time(_) => state.seconds.unwrap_or(expected) <= self.seconds_left(),
            }
    }

    /// The rest of the time; without a limit it is infinite.
    fn seconds_left(&self) -> f64 {
        match self.plan.budget {
            Budget::Time(all) => all.saturating_sub(self.begin.elapsed()).as_secs_f64(),
            Budget::Rounds(_) => f64::INFINITY,
        }
    }

    /// Says how long a given number of rounds will take.
    fn estimate(&self) {
        let round: f64 = self.plan.runs.iter().map(|run| run.seconds).sum();
        if let Budget::Rounds(rounds) = self.plan.budget
            && round > 0.0
        {
            print_text(&format!(
                "{rounds} rounds of about {round:.0} s; --minutes gives another time"
            ));
        }
    }

    /// Fails if there was no time for any run.
    fn ensure_measured(&self) -> Result<()> {
        let has_run = self.states.iter().any(|state| state.seconds.is_some());
        let runs = self.plan.runs.iter().map(|run| run.seconds);
        if let Some(least) = runs.min_by(f64::total_cmp).filter(|_| !has_run) {
            bail!("the time is too short: the shortest run takes about {least:.0} s");
        }
        Ok(())
    }

    fn announce(&self, section: &Section, round: u32) {
        let rest = match self.plan.budget {
            Budget::Time(_) => format!("{:.0} s left", self.seconds_left()),
            Budget::Rounds(rounds) => format!("round {} of {rounds}", round + 1),
        };
        print_text(&format!("\n== {} ({rest})", section.title));
    }

    fn ended(&mut self, index: usize, seconds: f64, has_failed: bool) {
        self.slowness = self.slowness.max(seconds / self.plan.runs[index].seconds);
        self.states[index] = State {
            seconds: Some(seconds),
            has_failed,
        };
    }
}
