//! `cargo x`: the checks and generators of this repository.
#![forbid(unsafe_code)]
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a tool prints for its user"
)]

mod book;
mod check;
mod docs;
mod install;
mod lab;
mod release;
mod suites;
mod workspace;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Parser, Subcommand};

use check::{audit, lint, macos, one_build, surface, tidy};
use install::{guides, kafka, peers, programs, setup};
use release::{package, steps, wheel};
use suites::{
    advised_applications, arm64, client_suites, containers, fakeredis_projects, git_install,
    linux61, portable, power_cut, python, simulator_scenarios, test, verdicts,
};
use workspace::Workspace;

/// The checks and generators of this repository.
#[derive(Debug, Parser)]
#[command(name = "cargo x", bin_name = "cargo x")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Run `cargo test`, the same tests optimized and at full depth, and then the tests with real servers and clients, the sanitizers and the lints.
    Test(TestArgs),
    /// Check what the compiler and clippy cannot check: file lengths, unfinished work.
    Tidy,
    /// Check the Python, shell and JavaScript files with ruff, mypy, ShellCheck and Biome.
    Lint,
    /// Check the dependencies or the workflows.
    #[command(subcommand)]
    Audit(audit::Subject),
    /// Check that all programs and tests share one build of the libraries, and that none ships code from tests/.
    OneBuild,
    /// Write the generated files: dovetail.conf, the references in docs/ and the index of findings/.
    Docs {
        /// Only compare them with the files in the repository.
        #[arg(long)]
        check: bool,
    },
    /// Build the documentation as a searchable site, in target/book/html.
    Book(book::BookArgs),
    /// Compare the command table with the public list of Redis commands.
    Surface,
    /// Install the programs that the tests use: Redis 7.0 and 8.8, Apache Kafka, NATS, redis-py, ioredis, node-redis.
    Setup {
        /// Install what only long runs use instead: programs such as Celery and nutcracker.
        #[arg(long)]
        programs: bool,
        /// Install Kafka's tools, Flink and Pathway instead, for the suite `kafka`. This downloads about 1 GB.
        #[arg(long, conflicts_with = "programs")]
        kafka: bool,
        /// Install a Debian with Redis and Valkey, an S3 service and the previous release instead, for the suite `guides`. This needs root.
        #[arg(long, conflicts_with_all = ["programs", "kafka"])]
        guides: bool,
        /// Install Spring Boot, Redisson, Jedis and the clients for Go instead, for `client-suites failover`.
        #[arg(long, conflicts_with_all = ["programs", "kafka", "guides"])]
        clients: bool,
    },
    /// Build the static programs or the Debian package, in target/release-artifacts.
    Package(package::PackageArgs),
    /// The steps of a release that build nothing. See docs/internals/releasing.md.
    #[command(subcommand)]
    Release(steps::Step),
    /// Build the static server for arm64, and test it in QEMU with pages of 16 and 64 KiB (needs Debian).
    Arm64 {
        /// The cargo profile for the server. With `dev`, the emulator is too slow for the deadlines of some tests.
        #[arg(long, default_value = "ci")]
        profile: String,
    },
    /// Test the pollers and a few cells of `small-machine` in QEMU, on Linux 6.1 with cgroups v2 (needs Debian 12). The server
    /// is `DOVETAIL_SERVER`, or else the last release build.
    Linux61 {
        /// Take the tests from the build of plain `cargo test`, which lacks most of those for `io_uring`.
        #[arg(long)]
        unoptimized: bool,
    },
    /// Check and test the Python package from its sources. This builds nothing.
    Python {
        /// The folder with dovetail-server and dovetail-simulator; target/ci by default.
        #[arg(long, value_name = "FOLDER")]
        programs: Option<PathBuf>,
    },
    /// Run the tests of public projects with fakeredis and with its stand-in. This builds nothing: it tests the server in
    /// target/ci.
    FakeredisProjects,
    /// Compare the predictions of `advise` with what real cache libraries recompute (needs root on Debian 12). This builds
    /// nothing: it tests the programs in target/ci.
    AdvisedApplications,
    /// Compare the verdicts of `dovetail-bench` with what seven applications do (needs root, and over an hour of an idle
    /// machine). This builds nothing: it tests the programs in target/release.
    #[command(disable_help_flag = true)]
    Verdicts {
        /// Options for tests/ecosystem/verdicts/compare.py, such as --help
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Cut the power below a real file system, and check what a server has kept (needs root). This builds no server: it tests
    /// the command that you give it, or the server in target/release.
    #[command(disable_help_flag = true)]
    PowerCut {
        /// A server with its directives, in quotes, and options such as --help
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Test the image on Docker, and the Helm chart on Kubernetes. Without `--image`, Docker first builds the Dockerfile.
    #[command(disable_help_flag = true)]
    Containers {
        /// The options of tests/ecosystem/containers/run.py, such as `--keep -k FILTER`.
        #[arg(allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Run scenarios with Python libraries in the simulator and on Redis 8.8, and compare them (needs root on Debian 12). This
    /// builds nothing.
    SimulatorScenarios {
        /// The folder with dovetail-simulator; target/ci by default.
        #[arg(long, value_name = "FOLDER")]
        programs: Option<PathBuf>,
    },
    /// Run the test suites of client libraries (needs root, and for some of them Debian 12). This builds
    /// nothing: it tests $DOVETAIL_SERVER, or the server in target/ci.
    ClientSuites {
        /// The clients whose suites to run; all by default.
        #[arg(value_name = "CLIENT", value_parser = client_suites::names())]
        clients: Vec<String>,
    },
    /// Run the README's `cargo install` on the last commit, in a temporary folder, and try the programs. Their allocator must
    /// have the settings of the server in target/release.
    GitInstall,
    /// Build the Python wheel, in target/wheels.
    Wheel(wheel::WheelArgs),
    /// Run the tests that apply to the portable fallbacks, which macOS uses. Works on Linux and on macOS.
    Portable,
    /// Link the programs for macOS on x86-64 Linux, without running them. This installs about 2 GB of compilers.
    Macos,
    /// Make a crate in which your own pollers, policies, persistence and links are compared with Dovetail's.
    Lab {
        /// A folder that does not exist yet, or one that this command has made: that crate is then linked to this checkout.
        folder: PathBuf,
    },
    /// Install Redis 8, its modules, and Valkey 9 to compare with (needs root, about 500 MB).
    Peers {
        /// The folder; by default $DOVETAIL_PEERS, or ~/.cache/dovetail-peers.
        dir: Option<PathBuf>,
    },
}

/// Options of `cargo x test`.
#[derive(Args, Clone, Debug)]
pub(crate) struct TestArgs {
    /// Use more random seeds and the long form of each suite, and also run the suites that take long.
    #[arg(long)]
    long: bool,
    /// Run only these suites, and those that they need.
    #[arg(long, value_name = "SUITE", num_args = 1..)]
    only: Vec<String>,
    /// Leave out these suites.
    #[arg(long, value_name = "SUITE", num_args = 1.., conflicts_with = "only")]
    skip: Vec<String>,
    /// Make each server in the tests serve its clients with this many threads, all the time.
    #[arg(long, value_name = "N")]
    io_threads: Option<u32>,
    /// Let each server in the tests wait for its sockets with this poller.
    #[arg(long, value_name = "NAME")]
    poller: Option<String>,
    /// Make each server in the tests move all its values to this store for cold values, after each request. For
    /// `redb`, run the suite `build-libraries` first.
    #[arg(long, value_name = "STORE")]
    tiered: Option<String>,
    /// Make each server in the tests compress all its strings with this compressor, however short they are.
    #[arg(long, value_name = "NAME")]
    compressed: Option<String>,
    /// Print the suites.
    #[arg(long)]
    list: bool,
}

fn main() -> ExitCode {
    match run(Cli::parse().task) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> Result<()> {
    let workspace = Workspace::find()?;
    match task {
        Task::Test(args) => test::run(&workspace, &args),
        Task::Tidy => tidy::run(&workspace),
        Task::Lint => lint::run(&workspace),
        Task::Audit(subject) => audit::run(&workspace, subject),
        Task::OneBuild => one_build::check(&workspace),
        Task::Docs { check: true } => docs::compare(&workspace),
        Task::Docs { check: false } => docs::write(&workspace),
        Task::Book(args) => book::run(&workspace, args),
        Task::Surface => surface::run(&workspace),
        Task::Setup { kafka: true, .. } => kafka::install(&workspace),
        Task::Setup { guides: true, .. } => guides::install(&workspace),
        Task::Setup { clients: true, .. } => client_suites::libraries::install(&workspace),
        Task::Setup { programs: true, .. } => programs::install(&workspace),
        Task::Setup { .. } => setup::install(&workspace),
        Task::Python { programs } => python::test(&workspace, programs),
        Task::FakeredisProjects => fakeredis_projects::test(&workspace),
        Task::AdvisedApplications => advised_applications::test(&workspace),
        Task::Verdicts { options } => verdicts::test(&workspace, &options),
        Task::PowerCut { options } => power_cut::run(&options),
        Task::Containers { options } => containers::test(&workspace, &options),
        Task::SimulatorScenarios { programs } => simulator_scenarios::run(&workspace, programs),
        Task::ClientSuites { clients } => client_suites::run(&workspace, &clients),
        Task::GitInstall => git_install::test(&workspace),
        Task::Wheel(args) => wheel::make(&workspace, &args),
        Task::Portable => portable::test(&workspace),
        Task::Macos => macos::link(&workspace),
        Task::Package(args) => package::run(&workspace, &args),
        Task::Release(step) => steps::run(&workspace, step),
        Task::Arm64 { profile } => arm64::run(&workspace, &profile),
        Task::Linux61 { unoptimized } => linux61::run(&workspace, unoptimized),
        Task::Lab { folder } => lab::run(&workspace, &folder),
        Task::Peers { dir } => peers::install(dir),
    }
}
