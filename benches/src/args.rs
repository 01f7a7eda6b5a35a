//! The command line.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand};

use crate::advise::AdviseArgs;
use crate::advise::recorder::RecordArgs;
use crate::notes::NOTES;
use crate::server::Programs;

/// The text at the top of `--help`.
const ABOUT: &str = "\
Runs the same workload on several servers, and compares throughput, latency, CPU time and memory

Examples:
  Start here. Run eleven experiments on how Redis works, and write notes.html:
    dovetail-bench notes
  List the benchmarks, then the parameters of one of them:
    dovetail-bench list
    dovetail-bench list memory
  Run a benchmark with a different parameter:
    dovetail-bench memory keys=5M
  Compare two pollers on every combination of workload and number of clients:
    dovetail-bench compare poller=epoll,io_uring workload=get,set clients=1,16
  Find the best eviction policy and memory limit for a running cache:
    dovetail-bench advise redis://localhost

You can omit `compare` before the name of a benchmark or suite.

The benchmarks use the dovetail-server next to this program, or a built-in copy if there is none. \
Other servers, called peers, are found in PATH and in the subdirectories of $DOVETAIL_PEERS.";

/// Runs the same workload on several servers, and compares throughput, latency, CPU time and memory.
#[derive(Debug, Parser)]
#[command(name = "dovetail-bench", version, max_term_width = 100)]
#[command(long_about = ABOUT)]
pub(crate) struct CommandLine {
    /// What to do.
    #[command(subcommand)]
    pub(crate) task: Task,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Compare Dovetail's backends with each other and with other servers, and write an HTML report
    Compare(Box<CompareArgs>),
    /// Watch a running Redis, Valkey or Dovetail, and predict how many values must be recomputed with other memory limits and eviction policies
    Advise(Box<AdviseArgs>),
    /// Record the keys and the traffic of a running Redis, Valkey or Dovetail, for workload=FILE
    Record(Box<RecordArgs>),
    /// List the suites, benchmarks, workloads, pollers and servers, or show the parameters of a benchmark or suite
    List {
        /// Benchmarks or suites whose parameters to show
        #[arg(conflicts_with_all = ["all", "server", "peers", "urls"])]
        names: Vec<String>,
        /// Also list the benchmarks and suites that are meant for developing Dovetail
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
        /// Add a persistence backend that runs this one and records its fsyncs, for an emulated power failure
        #[arg(long, hide = true, value_name = "BACKEND")]
        journal_syncs: Option<String>,
        /// Server options. Directives such as --poller also accept the added backends
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<OsString>,
    },
    /// `compare` with the name of a benchmark or suite.
    #[command(external_subcommand)]
    Named(Vec<OsString>),
}

/// The options of `compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareArgs {
    /// Parameters to compare, such as poller=epoll,io_uring workload=get,set clients=1,16. You can also name benchmarks,
    /// suites, and files written by --json, whose results are included if they are comparable [default: report]
    #[arg(value_name = "NAME=VALUES")]
    pub(crate) params: Vec<String>,
    /// The servers.
    #[command(flatten)]
    pub(crate) programs: Programs,
    /// Run for this many minutes: skip benchmarks that do not fit, and repeat rounds until the time is up
    #[arg(long, conflicts_with = "rounds")]
    pub(crate) minutes: Option<f64>,
    /// Measure each row this many times [default: depends on the benchmark; see `list`]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: Option<u32>,
    /// Run the suite in this JSON file, which has the same format as benches/suites/report.json
    #[arg(long, value_name = "FILE")]
    pub(crate) suite: Option<PathBuf>,
    /// Measure only these sections of the suite
    #[arg(long = "name", value_name = "NAME", value_delimiter = ',')]
    pub(crate) names: Vec<String>,
    /// Pin the servers to this CPU core [default: set by the `cores` parameter]
    #[arg(long, value_name = "CORE")]
    pub(crate) cpu_server: Option<usize>,
    /// Pin the load generator to this CPU core [default: set by the `cores` parameter]
    #[arg(long, value_name = "CORE")]
    pub(crate) cpu_client: Option<usize>,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Directory for the servers' data, which determines the disk under test [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Write all measurements to this JSON file
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Write the HTML report to this file [default: compare.html; notes.html for notes]
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Also write each chart as SVG and PDF, and each table as CSV and LaTeX, into this directory
    #[arg(long, value_name = "DIR")]
    pub(crate) export: Option<PathBuf>,
}

impl CompareArgs {
    /// The path of the HTML report.
    pub(crate) fn page(&self) -> &Path {
        let is_notes = self.params.iter().any(|name| name == NOTES);
        let default = if is_notes {
            "notes.html"
        } else {
            "compare.html"
        };
        self.html.as_deref().unwrap_or(Path::new(default))
    }

    /// Returns the given options for servers, cores and the directory, for a command that repeats the run.
    pub(crate) fn machine_options(&self) -> Vec<String> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let core = |core: Option<usize>| core.map(|core| core.to_string());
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
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn command_line_is_well_formed() {
        CommandLine::command().debug_assert();
    }
}
