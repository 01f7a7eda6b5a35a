//! Runs the measurements that the user has asked for, round after round, and writes a page with all results.
//!
//! Each round measures every section once, so that a short disturbance of the machine cannot spoil a whole table.

pub(crate) mod effect;
mod inputs;
pub(crate) mod interrupt;
mod lessons;
mod limits;
pub(crate) mod progress;
pub(crate) mod suite;

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use crate::experiment::over_time::OVER_TIME;
use crate::experiment::parameters::{CLIENT_THREADS, CORES};
use crate::sweep::Sweep;
use anyhow::{Context as _, Result, ensure};
use dovetail_backends::sys::file::is_device_or_pipe;

use self::progress::{Outlook, Progress};
use self::suite::Invocation;
use crate::args::CompareArgs;

use crate::escape::shell_line;
use crate::measure::{Machine, Process};
use crate::parameters::{Scenario, parse_parameters, texts_of, values_of};
use crate::plugins;
use crate::record::join::THIS_PROGRAM;
use crate::record::{Notebook, Record, Run, Section};
use crate::report::{export, overview, print_text, read_json, write_text};
use crate::round::{Outline, Round, Work};
use crate::server::variants::{self, SERVER};
use crate::server::{
    Cores, Demand, Kind, NULL, Originals, Pinning, System, Testbed, ensure_all_restored, on_cores,
};
use crate::version;

/// One benchmark with its parameters (an `Invocation`), and the state of its rounds.
#[derive(Debug)]
struct Job {
    invocation: Invocation,
    systems: Vec<System>,
    pinning: Pinning,
    /// The pairs of a load and a system name whose measurement has failed.
    failed: Vec<(Scenario, String)>,
    /// The files from which the servers of all rounds start.
    originals: Originals,
    /// Set once a round has failed as a whole or had no results. The benchmark then runs no more rounds.
    has_ended: bool,
}

/// Measures, joins recorded runs, writes the files, and prints the tables.
///
/// Fails if a recorded run cannot be compared with this one, a server is replaced meanwhile, nothing could be measured, a
/// round of the only section fails, or a remote server is not restored. Other errors are shown in the tables and on the page.
pub(crate) fn run(args: &CompareArgs) -> Result<()> {
    let texts = args.params.iter().map(String::as_str);
    let (files, texts): (Vec<&str>, Vec<&str>) = texts.partition(|text| names_results(text));
    if let Some(path) = args.json.as_deref().filter(|path| path.is_file()) {
        // A file that cannot be read may still be replaced.
        let earlier = fs::read(path).unwrap_or_default();
        version::of_results(&earlier).with_context(|| path.display().to_string())?;
    }
    if let Some(folder) = &args.export {
        fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))?;
    }

    let mut parts = Vec::new();
    for file in files {
        parts.push((
            file.to_owned(),
            Record::read_from(Path::new(file))?.with_spare_rows(),
        ));
    }

    let only_joins = texts.is_empty() && args.suite.is_none() && !parts.is_empty();
    let mut record = if only_joins {
        effect::check_without_measuring(args)?;
        Record::join(parts)?
    } else {
        joined_with(measure(args, &texts)?, parts)?
    };
    for section in &mut record.sections {
        section.style.clone_from(&args.style);
    }

    let remarks = record.sections.iter().flat_map(|one| one.remarks.clone());
    let remarks: Vec<String> = remarks.collect();
    ensure!(
        !record.is_empty() || !interrupt::has_arrived(),
        "interrupted before the first result"
    );
    ensure!(
        !record.is_empty(),
        "nothing was measured: {}",
        remarks.join("; ")
    );

    if let Some(path) = &args.json {
        record.replace(path, !only_joins)?;
    }
    write_text(&args.page(), &overview::page(&record))?;
    print_text(&overview::text(&record, args.verbose));
    print_text(&format!("written: {}", args.page().display()));
    if let Some(folder) = &args.export {
        export::write(folder, &record)?;
        let folder = folder.display();
        print_text(&format!("written: charts and tables in {folder}"));
    }
    ensure_all_restored()?;
    args.style.ensure_applies(&record)
}

/// Whether an argument names a file of `--json`, or one of its copies such as `run.json.old2`.
fn names_results(text: &str) -> bool {
    let original = text
        .trim_end_matches(|letter: char| letter.is_ascii_digit())
        .strip_suffix(".old");
    original.unwrap_or(text).ends_with(".json") && !text.contains('=')
}

/// Joins the results of this run with `earlier` ones, which are the baseline if they come from another build.
fn joined_with(mut measured: Record, mut earlier: Vec<(String, Record)>) -> Result<Record> {
    const THIS_RUN: &str = "this run";
    if earlier.is_empty() {
        return Ok(measured);
    }

    // If the command is repeated, it must not find the joined rows in the file of --json, and join them again.
    measured
        .sections
        .iter_mut()
        .for_each(|one| one.inputs.clear());
    earlier.insert(0, (THIS_RUN.to_owned(), measured));
    let mut all = Record::join(earlier)?;
    for section in &mut all.sections {
        section.builds.sort_by_key(|build| build == THIS_RUN);
    }
    Ok(all)
}

/// Prints a text that is no result. One of the four comparisons only logs it, so that its screen stands alone.
fn print_aside(record: &Record, text: &str) {
    match &record.sections[..] {
        [only] if only.facts().screen.is_some() && !only.is_lesson => progress::log(text),
        _ => print_text(text),
    }
}

/// Saves what is known after a round.
fn save_partial(args: &CompareArgs, notebook: &mut Notebook) -> Result<()> {
    notebook.save_if_due()?;
    // A typing error must not replace the page of an earlier run.
    if notebook.record.is_empty() || is_device_or_pipe(&args.page()) {
        return Ok(());
    }
    write_text(&args.page(), &overview::page(&notebook.record))
}

/// The file of `--json`, if it may be written before the run ends. The reader of a pipe expects one document, and is gone
/// after the first. A file whose results are still to be joined must not lose them.
fn file_for_partial_results(args: &CompareArgs) -> Option<&Path> {
    let path = args.json.as_deref()?;
    let is_input = args.params.iter().any(|text| Path::new(text) == path);
    (!is_input && !is_device_or_pipe(path)).then_some(path)
}

/// Returns the benchmarks that a command line asks for. Arguments without `=` name suites or benchmarks.
fn invocations(args: &CompareArgs, texts: &[&str]) -> Result<Vec<Invocation>> {
    let (params, names): (Vec<&str>, Vec<&str>) = texts.iter().partition(|text| text.contains('='));
    let params = parse_parameters(params)?;
    let mut entries = args.suite.as_deref().map_or(Ok(Vec::new()), read_json)?;
    for name in names {
        entries.extend(suite::named(name)?);
    }
    ensure!(!entries.is_empty(), suite::missing_benchmark(&params));

    let mut invocations = suite::invocations(entries, &params)?;
    suite::keep_named(&mut invocations, &args.names)?;

    // Local servers have no network to cross, so only the user can put them beside a remote one.
    if args.programs.remotes.are_given() && values_of(&params, SERVER).is_empty() {
        for Invocation { given, params, .. } in &mut invocations {
            given.retain(|(param, _)| param != SERVER);
            params.retain(|(param, _)| param != SERVER);
        }
    }
    Ok(invocations)
}

/// Measures all rounds, and writes the files after each.
fn measure(args: &CompareArgs, texts: &[&str]) -> Result<Record> {
    let machine = Machine::describe();
    let mut invocations = invocations(args, texts)?;
    // Finding the installed servers runs each of them.
    let servers = if invocations.iter().any(|one| one.benchmark.has_servers()) {
        args.programs.find_systems()?
    } else {
        Vec::new()
    };
    for invocation in &mut invocations {
        invocation.add_peers(&servers);
        lessons::fit_to_machine(args, invocation, &servers)?;
    }
    let sections = invocations.iter().map(|one| section(args, one)).collect();
    let run = Run {
        id: format!(
            "{:x}",
            UNIX_EPOCH.elapsed()?.as_nanos() ^ u128::from(std::process::id())
        ),
        machine: machine.clone(),
    };
    let mut record = Record {
        machine,
        runs: vec![run],
        sections,
        ..Record::default()
    };

    let time_of = |minutes| Duration::try_from_secs_f64(60.0 * minutes).context("--minutes");
    let time = args.minutes.map(time_of).transpose()?;
    let start = Instant::now();
    let end = time.map(|time| start + time);
    let mut jobs = Vec::new();
    for invocation in invocations {
        jobs.push(Job::new(args, invocation, &servers)?);
    }
    effect::check(args, &jobs)?;
    args.programs.remotes.ensure_consent()?;
    print_aside(&record, &overview::about(&record).join("\n"));
    for (job, section) in jobs.iter().zip(&mut record.sections) {
        section.limits = job.limits();
        section.coverage.is_unfinished = true;
        section.transcripts = lessons::demonstrate(args, &job.invocation, &servers)?;
    }

    let mut notebook = notebook_for(args, &jobs, record)?;
    if let [job] = &jobs[..] {
        job.announce(args, time)?;
    }
    run_rounds(args, &mut jobs, &mut notebook, start, end)?;
    notebook.finish()
}

/// The notebook for a `record` without results. It resumes the file of `--json`.
fn notebook_for(args: &CompareArgs, jobs: &[Job], mut record: Record) -> Result<Notebook> {
    let Some(path) = file_for_partial_results(args) else {
        return Ok(Notebook::new(record));
    };
    for (job, section) in jobs.iter().zip(&mut record.sections) {
        section.inputs = job.common_inputs(args, &record.machine);
    }
    let mut notebook = Notebook::new(record);
    notebook.resume(path)?;
    Ok(notebook)
}

/// Runs the jobs in turns, until they have all their rounds, or until the `end` of the time.
fn run_rounds(
    args: &CompareArgs,
    jobs: &mut [Job],
    notebook: &mut Notebook,
    start: Instant,
    end: Option<Instant>,
) -> Result<()> {
    let is_single = jobs.len() == 1;

    // The highest ratio so far of the actual time of a round to its expected time.
    let mut slowness = 1.0_f64;
    for number in 0.. {
        let mut has_run = false;
        for index in 0..jobs.len() {
            let outlook = match end {
                Some(end) => Outlook::Until(end),
                None => remaining_rounds(args, jobs, &notebook.record, index),
            };
            let job = &mut jobs[index];
            notebook.current = index;
            let section = notebook.section();
            let expected = job.expected_seconds();
            let rounds = job.rounds(args);
            let left = end.map(|end| end.saturating_duration_since(Instant::now()).as_secs_f64());
            let (fits, status) = match left {
                None if job.rounds_at_once(args) > 1 => (number == 0, "all rounds".to_owned()),
                None => (number < rounds, format!("round {} of {rounds}", number + 1)),
                Some(left) => {
                    let needed = match number {
                        0 => slowness * expected.unwrap_or(0.0),
                        _ => section.seconds,
                    };
                    let fits = needed < left && section.runs == number;
                    (fits, format!("round {}", number + 1))
                }
            };
            if job.has_ended || !fits || interrupt::has_arrived() {
                continue;
            }

            has_run = true;
            let progress = Progress::show(format!("{}, {status}", section.name), start, outlook);

            // Without a time estimate, the first round gets a deadline, because it may not fit into the time limit.
            let needs_deadline = number == 0 && expected.is_none();
            let deadline = if needs_deadline { end } else { None };
            let ended = job.run_round(args, number, deadline, notebook)?;
            drop(progress);

            let took = notebook.section().seconds;
            slowness = slowness.max(expected.map_or(0.0, |expected| took / expected));
            // The final results follow at once, and writing a large sweep takes a while.
            if !(is_single && end.is_none() && notebook.section().is_large_sweep()) {
                save_partial(args, notebook)?;
            }
            if is_single {
                ended?;
            }
        }
        if !has_run {
            ensure!(
                number > 0 || interrupt::has_arrived(),
                "the time is too short for any section"
            );
            break;
        }
    }
    Ok(())
}

/// The rounds that remain when the job at index `next` is about to run. Each is expected to take as long as its job's
/// last round did.
fn remaining_rounds(args: &CompareArgs, jobs: &[Job], record: &Record, next: usize) -> Outlook {
    let mut current = None;
    let mut later = Vec::new();
    for (index, (job, section)) in jobs.iter().zip(&record.sections).enumerate() {
        if job.has_ended {
            continue;
        }
        let seconds = match section.runs {
            0 => job.expected_seconds(),
            _ => Some(section.seconds),
        };
        let mut begun = section.runs;
        if index == next {
            current = seconds;
            begun += job.rounds_at_once(args);
        }
        later.extend((begun..job.rounds(args)).map(|_| seconds));
    }
    Outlook::Rounds { current, later }
}

/// Creates the section of the report that will hold the results of `invocation`.
fn section(args: &CompareArgs, invocation: &Invocation) -> Section {
    let benchmark = invocation.benchmark;
    let entry = &invocation.entry;
    let options = benchmark.public_options(&invocation.given, args.machine_options());
    let mut line = vec!["dovetail-bench".to_owned(), benchmark.name.to_owned()];
    line.extend(texts_of(&benchmark.public_parameters(&invocation.given)));

    let suite_rounds = if args.minutes.is_none() {
        entry.rounds
    } else {
        None
    };
    if let Some(rounds) = args.rounds.or(suite_rounds) {
        line.push(format!("--rounds={rounds}"));
    }
    if let Some(minutes) = args.minutes
        && entry.seconds.is_none()
    {
        line.push(format!("--minutes={minutes}"));
    }
    if args.seed != 1 {
        line.push(format!("--seed={}", args.seed));
    }
    line.extend_from_slice(&options);

    Section {
        name: invocation.section_name(),
        title: entry.title.as_deref().unwrap_or(benchmark.title).to_owned(),
        text: entry.text.as_deref().unwrap_or(benchmark.text).to_owned(),
        command: shell_line(&line),
        is_lesson: entry.is_lesson,
        benchmark: benchmark.name.to_owned(),
        compared: invocation.compared_parameters(),
        options,
        default_poller: plugins::default_poller().to_owned(),
        ..Section::default()
    }
}

impl Job {
    /// Chooses the systems and the cores for an invocation.
    fn new(args: &CompareArgs, invocation: Invocation, servers: &[System]) -> Result<Self> {
        let mut systems = Vec::new();
        if invocation.benchmark.has_servers() {
            systems = servers.to_vec();
            let has_null = invocation.benchmark.parameter(NULL.name).is_some()
                && (NULL.first_in(&invocation.params) || variants::names_null(&invocation.params));
            systems.retain(|system| has_null || !system.kind.is_null());
            let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir);
            systems = variants::combine(systems, &invocation.server_parameters(), &dir)?;
            systems = Sweep::new(invocation.benchmark, &invocation.params).of_servers(&systems)?;
        }

        let cores = CORES.all_in(&invocation.params).pop();
        let demand = Demand {
            server: systems.iter().map(System::io_threads).max().unwrap_or(1),
            client: CLIENT_THREADS
                .all_in(&invocation.params)
                .into_iter()
                .flatten()
                .max()
                .unwrap_or(1),
            observer: OVER_TIME
                .iter()
                .any(|param| !values_of(&invocation.params, param.name).is_empty())
                .into(),
        };
        let cores = cores.unwrap_or(Cores::Free);
        Ok(Self {
            pinning: Pinning::choose(args.cpu_server, args.cpu_client, cores, demand)?,
            invocation,
            systems,
            failed: Vec::new(),

            originals: Originals::default(),
            has_ended: false,
        })
    }

    fn rounds(&self, args: &CompareArgs) -> u32 {
        args.rounds.unwrap_or(self.invocation.default_rounds())
    }

    /// If the benchmark has an estimate, says how long it takes, and lets Ctrl-C end it with a result.
    fn announce(&self, args: &CompareArgs, time_limit: Option<Duration>) -> Result<()> {
        let Invocation {
            benchmark, params, ..
        } = &self.invocation;
        let Some(expected_seconds) = benchmark.expected_seconds else {
            return Ok(());
        };
        interrupt::catch()?;

        let expected = || {
            expected_seconds(Outline {
                params,
                systems: &self.systems,
                testbed: &self.testbed(args),
                rounds: self.rounds(args).into(),
            })
        };
        progress::announce(time_limit.map_or_else(expected, |time| time.as_secs_f64()));
        Ok(())
    }

    fn testbed(&self, args: &CompareArgs) -> Testbed {
        let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
        Testbed::new(self.pinning, parent, self.originals.clone())
    }

    /// Whether the job is a sweep that runs to its end in one go. Under a time limit, it runs round by round instead.
    fn is_whole_sweep(&self, args: &CompareArgs) -> bool {
        self.invocation.benchmark.is_sweep && args.minutes.is_none()
    }

    /// The number of rounds that [`Self::run_round`] measures.
    fn rounds_at_once(&self, args: &CompareArgs) -> u32 {
        if self.is_whole_sweep(args) {
            self.rounds(args)
        } else {
            1
        }
    }

    /// The time of a round according to the suite, if it gives one.
    fn expected_seconds(&self) -> Option<f64> {
        let systems = self.systems.len().max(1) as f64;
        self.invocation.entry.seconds.map(|each| each * systems)
    }

    /// The systems to measure. If that is this program itself, its version goes into the record.
    fn systems_of_round(&self, record: &mut Record) -> Result<Vec<System>> {
        if self.invocation.benchmark.has_servers() {
            return Ok(self.systems.clone());
        }
        let version = concat!("dovetail ", env!("CARGO_PKG_VERSION"));
        let own = Testbed::default();
        own.note_version(THIS_PROGRAM, version, Some(Process::current()));
        for system in own.versions() {
            record.add_system(system)?;
        }
        Ok(vec![System::new(
            "dovetail",
            Kind::Dovetail(String::new()),
            [],
        )])
    }

    /// Measures one round, and adds its results to the current section of the notebook. The inner `Result` is an error if
    /// the benchmark itself has failed.
    fn run_round(
        &mut self,
        args: &CompareArgs,
        number: u32,
        deadline: Option<Instant>,
        notebook: &mut Notebook,
    ) -> Result<Result<()>> {
        let Invocation {
            benchmark, params, ..
        } = &self.invocation;
        let systems = self.systems_of_round(&mut notebook.record)?;
        let mut round = Round::new(benchmark, params.clone(), std::mem::take(notebook))?;
        round.systems = systems;
        round.testbed = self.testbed(args);
        (round.number, round.rounds) = (number, self.rounds_at_once(args));
        (round.seed, round.deadline) = (args.seed, deadline);
        round.failed = std::mem::take(&mut self.failed);
        round.results.remarks = self
            .systems
            .iter()
            .flat_map(|one| one.remarks.clone())
            .collect();
        if number == 0 && file_for_partial_results(args).is_some() {
            inputs::note(&mut round);
        }

        let begin = Instant::now();
        let mut ended = on_cores(self.pinning.client, || (benchmark.measure)(&mut round))?;
        if interrupt::has_arrived() {
            ended = Ok(());
        }
        round
            .results
            .remarks
            .extend(ended.as_ref().err().map(|error| format!("{error:#}")));
        round.commit()?;
        round.notebook.sort();

        let section = round.notebook.section();
        section.runs = number + round.rounds;
        if round.work != Work::DoneElsewhere {
            section.seconds = begin.elapsed().as_secs_f64();
        }
        if interrupt::has_arrived() {
            section.runs = number.max(1);
            section.limits.push(match number {
                0 => "The run was interrupted in the first round.".to_owned(),
                done => format!(
                    "The run was interrupted after {done} of {} rounds.",
                    self.rounds(args).max(done + 1)
                ),
            });
        }

        self.has_ended = ended.is_err() || round.work == Work::Nothing;
        self.failed = round.failed;
        *notebook = round.notebook;
        Ok(ended)
    }
}
