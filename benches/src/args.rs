//! The command line.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::{ContextKind, ErrorKind};
use clap::{Args, Command, FromArgMatches as _, Subcommand};

use crate::advise::AdviseArgs;
use crate::advise::recorder::RecordArgs;
use crate::compare::suite::{self, BUILT_IN};
use crate::escape::shell_line;
use crate::measure::CoreSet;
use crate::notes::NOTES;
use crate::report::style::Style;
use crate::server::Programs;
use crate::{benchmarks, list};

const ABOUT: &str =
    "Compares Dovetail's backends on the same workload, and says which to use and why";

const EXAMPLES: &str = "\
Examples:
  Start with one of the first four commands. Each takes up to two minutes, prints its conclusion,
  and writes the charts to a page with its name, here pollers.html:
    dovetail-bench pollers
  Compare on the traffic of your own application, in a file that `record` has written:
    dovetail-bench persistence workload=FILE
  Run any benchmark of `list` by its name, here with every combination of two parameters:
    dovetail-bench requests workload=get,set clients=1,16
  Show the parameters of a benchmark:
    dovetail-bench requests --help
  Run eleven experiments on how Redis works, and write notes.html:
    dovetail-bench notes";

const SERVERS: &str = "\
The benchmarks use the dovetail-server next to this program, or a built-in copy if there is none. \
Other servers, called peers, are found in PATH and in the subdirectories of $DOVETAIL_PEERS.";

/// The order of each help. `before-help` has the examples.
const LAYOUT: &str = "{about}\n\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";

/// Parses a command line, which begins with the name of the program.
pub(crate) fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Task, clap::Error> {
    let words = Vec::from_iter(words);
    let matches = command()
        .try_get_matches_from(&words)
        .map_err(|error| parameter_as_option(&error, &words).unwrap_or(error))?;

    match matches.subcommand() {
        Some((name, rest)) if !Task::has_subcommand(name) => {
            let mut args = CompareArgs::from_arg_matches(rest)?;
            // Some sections have the name of a benchmark, which would otherwise run after the whole suite.
            let sections = suite::section_names(name);
            let chosen = args.params.extract_if(.., |word| sections.contains(word));
            args.names.extend(chosen);
            args.params.insert(0, name.to_owned());
            Ok(Task::Compare(Box::new(args)))
        }
        _ => Task::from_arg_matches(&matches),
    }
}

/// A better error for a parameter that is written as the server takes it: `--poller epoll`. `None` for any other error.
fn parameter_as_option(error: &clap::Error, words: &[OsString]) -> Option<clap::Error> {
    let task = words.get(1)?.to_str()?;
    let takes_parameters = task == "compare" || !Task::has_subcommand(task);
    let option = error.get(ContextKind::InvalidArg)?.to_string();
    let name = option.strip_prefix("--")?;
    if error.kind() != ErrorKind::UnknownArgument || !takes_parameters || !suite::is_parameter(name)
    {
        return None;
    }

    let mut texts = words.iter().filter_map(|word| word.to_str());
    let word = texts.find(|word| word.split('=').next() == Some(&option))?;
    let joined = word.split_once('=').map(|(_, value)| value);
    let value = joined.or(texts.next().filter(|next| !next.starts_with("--")));
    let parameter = shell_line(&[format!("{name}={}", value.unwrap_or("VALUE"))]);
    let message = format!("'{name}' is a parameter, and has no dashes: write {parameter}\n");
    Some(clap::Error::raw(ErrorKind::UnknownArgument, message))
}

/// Each benchmark and suite is a subcommand, which is short for `compare` with its name.
fn command() -> Command {
    let titles = benchmarks::all().map(|benchmark| (benchmark.name, benchmark.title));
    let of_suites = BUILT_IN.map(|suite| (suite.name, suite.title));
    let named = titles.chain(of_suites).map(|(name, title)| {
        Command::new(name)
            .about(title)
            .hide(!benchmarks::is_main(name))
            .defer(with_parameters)
    });

    Task::augment_subcommands(Command::new("dovetail-bench").subcommands(named))
        .version(env!("CARGO_PKG_VERSION"))
        .about(ABOUT)
        .before_help(EXAMPLES)
        .after_help(SERVERS)
        .help_template(LAYOUT)
        .max_term_width(100)
        .subcommand_required(true)
        .arg_required_else_help(true)
}

/// Completes the subcommand of a benchmark or suite with the options of `compare`, and with its own help.
fn with_parameters(command: Command) -> Command {
    let title = command.get_about().cloned().unwrap_or_default();
    let help = list::help(command.get_name()).unwrap_or_else(|error| error.to_string());
    CompareArgs::augment_args(command)
        .about(title)
        .before_help(help)
        .help_template(LAYOUT)
        .mut_arg("params", |arg| arg.help("Parameters with their values"))
}

/// The subcommands besides the benchmarks and suites.
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Record the keys and the traffic of a running Redis, Valkey or Dovetail, for workload=FILE
    #[command(help_template = LAYOUT, before_help = "Example:\n  dovetail-bench record redis://localhost:6379 app.txt")]
    Record(Box<RecordArgs>),
    /// Run several benchmarks for one report, or show, join and compare the results of earlier runs
    #[command(help_template = LAYOUT)]
    #[command(
        before_help = "Examples:\n  dovetail-bench compare requests memory keys=1M\n  dovetail-bench compare old.json new.json"
    )]
    Compare(Box<CompareArgs>),
    /// Watch a running Redis, Valkey or Dovetail, and predict how many values must be recomputed with other memory limits and eviction policies
    #[command(help_template = LAYOUT, before_help = "Example:\n  dovetail-bench advise redis://localhost")]
    Advise(Box<AdviseArgs>),
    /// List the benchmarks, suites, workloads, pollers and servers, or show the parameters of a benchmark or suite
    #[command(help_template = LAYOUT, before_help = "Examples:\n  dovetail-bench list\n  dovetail-bench list requests")]
    List {
        /// Benchmarks or suites whose parameters to show
        #[arg(conflicts_with_all = ["all", "server", "peers", "urls"])]
        names: Vec<String>,
        /// Also list the benchmarks that are meant for developing Dovetail
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        programs: Programs,
    },
    /// Write the tables and charts of the documentation from recorded runs
    #[command(hide = true)]
    Docs {
        /// Files written by --json, whose sections replace the published ones
        #[arg(value_name = "FILE", conflicts_with = "check")]
        results: Vec<PathBuf>,
        /// The root of the repository
        #[arg(long, value_name = "DIR", default_value = ".")]
        root: PathBuf,
        /// Only compare the files with what would be written
        #[arg(long)]
        check: bool,
        /// Write only docs/notes.html, for the site
        #[arg(long, conflicts_with_all = ["results", "check"])]
        notes_page: bool,
    },
    /// Run the null responder, which parses and answers requests but stores nothing
    #[command(hide = true)]
    Null {
        /// The poller, or `threads` for a thread per connection
        #[arg(long, default_value = dovetail_backends::poller::AUTO)]
        poller: String,
        /// The port on 127.0.0.1
        #[arg(long)]
        port: u16,
    },
    /// Run Dovetail's server with the backends that a plugin crate has added to this program
    Serve {
        /// Record the fsyncs of this disk, for an emulated power failure
        #[arg(long, hide = true, value_name = "DISK")]
        journal_syncs: Option<String>,
        /// Server options. Directives such as --poller also accept the added backends
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<OsString>,
    },
}

/// The options of `compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareArgs {
    /// Benchmarks or suites with their parameters, such as `requests latency workload=get,set`. You can also name files
    /// written by --json. Their results are joined, or compared if they come from different builds
    #[arg(value_name = "NAME=VALUES")]
    pub(crate) params: Vec<String>,
    /// The servers.
    #[command(flatten)]
    pub(crate) programs: Programs,
    /// Run for this many minutes: skip benchmarks that do not fit, and repeat rounds until the time is up
    #[arg(long, conflicts_with = "rounds")]
    pub(crate) minutes: Option<f64>,
    /// Measure each row this many times [default: depends on the benchmark]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: Option<u32>,
    /// Run the suite in this JSON file, which has the same format as benches/suites/report.json
    #[arg(long, value_name = "FILE")]
    pub(crate) suite: Option<PathBuf>,
    /// Measure only these sections of the suite
    #[arg(long = "name", value_name = "NAME", value_delimiter = ',')]
    pub(crate) names: Vec<String>,
    /// Pin the servers to these CPU cores, such as 2 or 0,4-7 [default: idle ones, as the `cores` parameter says]
    #[arg(long, value_name = "CORES")]
    pub(crate) cpu_server: Option<CoreSet>,
    /// Pin the load generator to these CPU cores [default: idle ones, as the `cores` parameter says]
    #[arg(long, value_name = "CORES")]
    pub(crate) cpu_client: Option<CoreSet>,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Directory for the servers' data, which determines the disk under test [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Also show how certain each difference is, for pollers, persistence, eviction and replication
    #[arg(long)]
    pub(crate) verbose: bool,
    /// Write all measurements to this JSON file. Those that it has already are not made again
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Write the HTML report to this file [default: NAME.html for the four comparisons and notes, otherwise compare.html]
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Also write all measurements as results.csv, each chart as SVG and PDF, and each table as CSV and LaTeX, into this directory
    #[arg(long, value_name = "DIR")]
    pub(crate) export: Option<PathBuf>,
    /// The figures.
    #[command(flatten)]
    pub(crate) style: Style,
}

impl CompareArgs {
    /// The path of the HTML report.
    pub(crate) fn page(&self) -> PathBuf {
        let names = self.params.iter().filter(|word| !word.contains('='));
        let names = Vec::from_iter(names.map(String::as_str));
        let name = match names[..] {
            [only] if benchmarks::is_main(only) => only,
            _ if names.contains(&NOTES) => NOTES,
            _ => "compare",
        };
        self.html
            .clone()
            .unwrap_or_else(|| format!("{name}.html").into())
    }

    /// Returns the given options for servers, cores and the directory, for a command that repeats the run.
    pub(crate) fn machine_options(&self) -> Vec<String> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let core = |core: Option<CoreSet>| core.map(|core| core.to_string());
        let mut options = vec![
            ("--server", path(&self.programs.server)),
            ("--cpu-server", core(self.cpu_server)),
            ("--cpu-client", core(self.cpu_client)),
            ("--dir", path(&self.dir)),
        ];
        let peers = self.programs.peers.iter();
        options.extend(peers.map(|peer| ("--peer", Some(peer.clone()))));
        let given = |(name, value): (&str, Option<String>)| Some([name.to_owned(), value?]);
        let options = options.into_iter().filter_map(given).flatten();
        options.chain(self.programs.remotes.options()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::escape::words_of;
    use crate::parameters::parse_parameters;

    #[test]
    fn command_line_is_well_formed() {
        command().debug_assert();
    }

    fn help(line: &str) -> String {
        parse(line.split(' ').map(Into::into))
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn help_begins_with_the_main_comparisons() {
        let help = help("dovetail-bench --help");
        let (_, commands) = help.split_once("Commands:\n").unwrap();
        for (line, benchmark) in commands.lines().zip(benchmarks::MAIN) {
            assert!(line.trim_start().starts_with(benchmark.name), "{help}");
        }
        assert!(!help.contains("turnover"), "{help}");
    }

    fn arguments(line: &str) -> Box<CompareArgs> {
        match parse(words_of(line).unwrap().into_iter().map(Into::into)) {
            Ok(Task::Compare(args)) => args,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn each_help_begins_with_its_usage_and_two_valid_examples() {
        let names = benchmarks::all().map(|benchmark| benchmark.name);
        for name in names.chain(BUILT_IN.map(|suite| suite.name)) {
            let help = help(&format!("dovetail-bench {name} --help"));
            let lines = Vec::from_iter(help.lines());
            assert!(lines[2].starts_with("Usage: "), "{help}");
            assert!(lines.len() <= 150 && lines[5] != lines[6], "{help}");

            for example in &lines[5..7] {
                let args = arguments(example);
                let params = parse_parameters(args.params[1..].iter().map(String::as_str));
                suite::invocations(suite::named(name).unwrap(), &params.unwrap()).expect(example);
            }
        }
    }

    #[test]
    fn word_after_a_suite_chooses_its_section() {
        let args = arguments("dovetail-bench notes lock server=dovetail");
        assert_eq!(args.params, ["notes", "server=dovetail"]);
        assert_eq!(args.names, ["lock"]);
        assert!(arguments("dovetail-bench requests lock").names.is_empty());
    }

    #[test]
    fn parameter_with_dashes_gets_the_right_form() {
        for (line, part) in [
            ("pollers --poller epoll,poll", "write poller=epoll,poll\n"),
            ("compare requests --clients=5", "write clients=5\n"),
            ("requests --keys --rounds 1", "write keys=VALUE\n"),
            ("requests --round 1", "'--rounds'"),
        ] {
            let error = help(&format!("dovetail-bench {line}"));
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn help_of_a_benchmark_has_its_parameters_and_the_options() {
        let help = help("dovetail-bench pollers --help");
        for part in ["load=", "noisy-neighbour", "poller=all", "--rounds"] {
            assert!(help.contains(part), "{part} in {help}");
        }
    }
}
