//! Runs the measurements that the user has asked for, round after round, and writes a page with all results.
//!
//! Each round measures every section once, so that a short disturbance of the machine cannot spoil a whole table.

pub(crate) mod effect;
pub(crate) mod interrupt;
mod lessons;
mod limits;
mod privacy;
pub(crate) mod progress;
pub(crate) mod suite;

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use crate::experiment::parameters::CORES;
use crate::sweep::Sweep;
use anyhow::{Context as _, Result, ensure};
use dovetail_backends::sys::file::is_device_or_pipe;

use self::progress::{Outlook, Progress};
use self::suite::Invocation;
use crate::args::CompareArgs;

use crate::escape::shell_line;
use crate::measure::{CpuTimes, Machine, Process};
use crate::parameters::{Scenario, parse_parameters, texts_of, values_of};
use crate::record::journal::Output;
use crate::record::{Record, Row, Section};
use crate::report::{export, overview, print_text, read_json, write_text};
use crate::round::{Outline, Round};
use crate::server::variants::{self, SERVER};
use crate::server::{Cores, Kind, NULL, Originals, Pinning, System, Testbed, ensure_all_restored};
use crate::version;

/// One benchmark with its parameters (an `Invocation`), and the state of its rounds.
#[derive(Debug)]
struct Job {
    invocation: Invocation,
    systems: Vec<System>,
    pinning: Pinning,
    /// The pairs of a load and a system name whose measurement has failed.
    failed: Vec<(Scenario, String)>,
    /// The scenarios, if the benchmark has chosen them in its first round.
    plan: Option<Vec<Scenario>>,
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
    let (files, texts): (Vec<&str>, Vec<&str>) =
        texts.partition(|text| text.ends_with(".json") && !text.contains('='));
    if let Some(path) = args.json.as_deref().filter(|path| path.is_file()) {
        // A file that cannot be read may still be replaced.
        let earlier = fs::read(path).unwrap_or_default();
        version::ensure_known(&earlier).with_context(|| path.display().to_string())?;
    }
    if let Some(folder) = &args.export {
        fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))?;
    }

    let mut recorded = Vec::new();
    for file in files {
        recorded.push((file, Record::read_from(Path::new(file))?));
    }

    let mut record = if texts.is_empty() && args.suite.is_none() && !recorded.is_empty() {
        effect::check_without_measuring(args)?;
        recorded.remove(0).1
    } else {
        let machine = Machine::describe();
        for &(file, ref earlier) in &recorded {
            let compared = earlier.ensure_comparable_on(&machine);
            compared.context(file.to_owned())?;
        }
        measure(args, &texts, machine)?
    };
    for (file, earlier) in recorded {
        record.join_run(earlier).context(file.to_owned())?;
    }
    record.sections.iter_mut().for_each(Section::sort_shards);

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

    save(args, &record, Results::Final)?;
    print_text(&overview::text(&record, args.verbose));
    print_text(&format!("written: {}", args.page().display()));
    if let Some(folder) = &args.export {
        export::write(folder, &record)?;
        let folder = folder.display();
        print_text(&format!("written: charts and tables in {folder}"));
    }
    ensure_all_restored()
}

/// Prints a text that is no result. One of the four comparisons only logs it, so that its screen stands alone.
fn print_aside(record: &Record, text: &str) {
    match &record.sections[..] {
        [only] if only.facts().screen.is_some() && !only.is_lesson => progress::log(text),
        _ => print_text(text),
    }
}

/// Whether more rounds may follow the results that are saved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Results {
    Partial,
    Final,
}

fn save(args: &CompareArgs, record: &Record, results: Results) -> Result<()> {
    // A typing error must not replace the results of an earlier run.
    if record.is_empty() {
        return Ok(());
    }

    let json = match results {
        Results::Partial => file_for_partial_results(args),
        Results::Final => args.json.as_deref(),
    };
    if let Some(path) = json {
        record.write_to(path)?;
    }
    if results == Results::Final || !is_device_or_pipe(&args.page()) {
        write_text(&args.page(), &overview::page(record))?;
    }
    Ok(())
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
fn measure(args: &CompareArgs, texts: &[&str], machine: Machine) -> Result<Record> {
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
    let mut record = Record {
        machine,
        runs: vec![u64::try_from(UNIX_EPOCH.elapsed()?.as_nanos())?],
        systems: Vec::new(),
        sections,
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
        section.transcripts = lessons::demonstrate(args, &job.invocation, &servers)?;
    }

    let is_single = jobs.len() == 1;
    if let [job] = &jobs[..] {
        job.announce(args, time)?;
    }

    // The highest ratio so far of the actual time of a round to its expected time.
    let mut slowness = 1.0_f64;
    for number in 0.. {
        let mut has_run = false;
        for index in 0..jobs.len() {
            let outlook = match end {
                Some(end) => Outlook::Until(end),
                None => remaining_rounds(args, &jobs, &record, index),
            };
            let job = &mut jobs[index];
            let section = &record.sections[index];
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
            let ended = job.run_round(args, number, deadline, &mut record, index)?;
            drop(progress);

            let took = record.sections[index].seconds;
            slowness = slowness.max(expected.map_or(0.0, |expected| took / expected));
            // The final results follow at once, and writing a large sweep takes a while.
            if !(is_single && end.is_none() && record.sections[index].is_large_sweep()) {
                save(args, &record, Results::Partial)?;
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
    Ok(record)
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
        let given = Pinning {
            server: args.cpu_server,
            client: args.cpu_client,
        };
        Ok(Self {
            pinning: given.completed(cores.unwrap_or(Cores::Free))?,
            invocation,
            systems,
            failed: Vec::new(),
            plan: None,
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
        own.note_version("dovetail-bench", version, Some(Process::current()));
        for system in own.into_versions() {
            record.add_system(system)?;
        }
        Ok(vec![System::new(
            "dovetail",
            Kind::Dovetail(String::new()),
            [],
        )])
    }

    /// Measures one round, and adds its results to a section of the record. The inner `Result` is an error if the
    /// benchmark itself has failed.
    fn run_round(
        &mut self,
        args: &CompareArgs,
        number: u32,
        deadline: Option<Instant>,
        record: &mut Record,
        section: usize,
    ) -> Result<Result<()>> {
        let benchmark = self.invocation.benchmark;
        let systems = self.systems_of_round(record)?;

        let rounds = self.rounds_at_once(args);
        let json = file_for_partial_results(args).filter(|_| self.is_whole_sweep(args));
        let output = json.map(|json| Output {
            json: json.to_owned(),
            record: record.clone(),
            section,
        });
        let mut round = Round {
            benchmark,
            params: self.invocation.params.clone(),
            systems,
            testbed: self.testbed(args),
            number,
            rounds,
            output,
            seed: args.seed,
            deadline,
            failed: std::mem::take(&mut self.failed),
            plan: self.plan.take(),
            results: Section::default(),
        };
        let remarks = self.systems.iter().flat_map(|one| one.remarks.clone());
        round.results.remarks.extend(remarks);

        let begin = Instant::now();
        let cpu_before = CpuTimes::now();
        let measure = || (benchmark.measure)(&mut round);
        let ended = self.pinning.on_client_core(measure)?;
        if let (Some(before), Some(after)) = (cpu_before, CpuTimes::now()) {
            let load = after.other_percent_since(before);
            round
                .results
                .other_load
                .extend((0..rounds).filter_map(|_| load));
        }

        // Rounds are compared in pairs, so a part of one counts only if there is nothing else.
        if interrupt::has_arrived() {
            let rounds = match number {
                0 => "in the first round".to_owned(),
                done => format!("after {done} of {} rounds", self.rounds(args).max(done + 1)),
            };
            let limits = &mut record.sections[section].limits;
            limits.push(format!("The run was interrupted {rounds}."));
            if number > 0 || ended.is_err() {
                return Ok(Ok(()));
            }
        }

        let error = ended.as_ref().err().map(|error| format!("{error:#}"));
        round.results.remarks.extend(error);
        let reasons = round
            .results
            .failures
            .iter_mut()
            .flat_map(|row| &mut row.invalid);
        for remark in round.results.remarks.iter_mut().chain(reasons) {
            *remark = benchmark.public_remark(&round.params, std::mem::take(remark));
        }
        for row in round
            .results
            .rows
            .iter_mut()
            .chain(&mut round.results.failures)
        {
            row.scenario = benchmark.public_scenario(&row.scenario);
        }
        self.has_ended = ended.is_err() || round.results.rows.is_empty();
        self.failed = round.failed;
        self.plan = round.plan;
        if let Some(output) = round.output {
            record.runs = output.record.runs;
        }

        let section = &mut record.sections[section];
        section.seconds = begin.elapsed().as_secs_f64();
        round.results.runs = rounds;
        round.results.settings = round.testbed.settings();
        section.add_measured(round.results);

        // The rounds that went well would be a biased sample.
        let has_failed = |row: &&mut Row| {
            self.failed.iter().any(|(scenario, system)| {
                *system == row.system && benchmark.public_scenario(scenario) == row.scenario
            })
        };
        for row in section.rows.iter_mut().filter(has_failed) {
            row.invalidate("a round has failed");
        }

        for system in round.testbed.into_versions() {
            record.add_system(system)?;
        }
        Ok(ended)
    }
}
