//! `cargo x`: the checks and generators of this repository.
#![forbid(unsafe_code)]
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a tool prints for its user"
)]

mod book;
mod compressed;
mod docs;
mod kafka;
mod lab;
mod package;
mod peers;
mod peers_with_modules;
mod programs;
mod redis;
mod setup;
mod suites;
mod surface;
mod test;
mod tidy;
mod tiered;
mod workspace;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Parser, Subcommand};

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
    /// Write the generated files: dovetail.conf and the references in docs/.
    Docs {
        /// Only compare them with the files in the repository.
        #[arg(long)]
        check: bool,
    },
    /// Build the documentation as a searchable site, in target/book/html.
    Book(book::BookArgs),
    /// Compare the command table with the public list of Redis commands.
    Surface,
    /// Install the programs that the tests use: Redis 7.0 and 8.8, redis-py, ioredis, node-redis.
    Setup {
        /// Install what only long runs use instead: nats-server, and programs such as Celery and nutcracker.
        #[arg(long)]
        programs: bool,
        /// Install Apache Kafka and Java instead, for the suite `kafka`. This downloads 1.5 GB.
        #[arg(long, conflicts_with = "programs")]
        kafka: bool,
    },
    /// Build the Debian package and static programs, which need no library of the system.
    Package {
        /// The profile of cargo: `dist` is what is shipped.
        #[arg(long, default_value = "dist")]
        profile: String,
        /// Also install the package in a new minimal Debian and start it there (needs root, about 500 MB).
        #[arg(long)]
        check: bool,
    },
    /// Make a crate in which your own pollers, policies, persistence and links are compared with Dovetail's.
    Lab {
        /// A folder that does not exist yet.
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
    /// Use more random seeds, and also run the suites that take long.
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
        Task::Docs { check: true } => docs::compare(&workspace),
        Task::Docs { check: false } => docs::write(&workspace),
        Task::Book(args) => book::run(&workspace, args),
        Task::Surface => surface::run(&workspace),
        Task::Setup { kafka: true, .. } => kafka::install(&workspace),
        Task::Setup { programs: true, .. } => programs::install(&workspace),
        Task::Setup { .. } => setup::install(&workspace),
        Task::Package { profile, check } if check => package::check(&workspace, &profile),
        Task::Package { profile, .. } => package::build(&workspace, &profile).map(drop),
        Task::Lab { folder } => lab::run(&workspace.root, &folder),
        Task::Peers { dir } => peers::install(dir),
    }
}
