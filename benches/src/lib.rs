//! Benchmarks that compare Dovetail with other Redis-compatible servers, and its parts with each other.
//!
//! The program `dovetail-bench` is a [`Lab`] without additions. Another crate can add its own members of each
//! seam, and then compares them with all others. `benches/own` is such a crate, and `cargo x lab FOLDER` copies it.

#![forbid(unsafe_code)]

mod args;
mod load;
mod matrix;
mod measure;
mod null;
mod own;
mod report;
mod scenario;
mod server;
mod trace;

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::{Result, anyhow, bail};
use clap::Parser as _;
use dovetail_backends::poller::PollerEntry;
use dovetail_backends::poller::threads::SystemPoller;
use dovetail_backends::sys::alloc::Counting;
use dovetail_seam::eviction::{EvictionPolicy, PolicyEntry, PolicySettings, Touch};
use dovetail_seam::persistence::{Persistence, PersistenceEntry, Settings, SharedDisk};
use dovetail_seam::replication::{AckPolicy, AckPolicyEntry};

pub use dovetail_backends as backends;
pub use dovetail_base as base;
pub use dovetail_resp as resp;
pub use dovetail_seam as seam;
pub use dovetail_server::OpenLink;

use args::{CommandLine, SystemArgs, Task};
use load::commands::COMMANDS;
use load::workload::WORKLOADS;
use own::Own;
use report::print_text;
use scenario::{
    Results, compare, engine, expiry, growth, memory, mix, persist, policy, replica, scale, suite,
    tls, tracking, wire,
};
use server::systems::NullResponderUse;

/// The same allocator as in the server, so that the null responder and the `engine` benchmark are
/// comparable to it.
#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// All benchmarks, with the parts of another crate beside the built-in ones.
#[derive(Debug, Default)]
pub struct Lab {
    own: Own,
}

impl Lab {
    /// The built-in parts only.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an eviction policy. It replays traces like those of the server: `compare policy=lru,NAME`.
    #[must_use]
    pub fn policy(
        self,
        name: &'static str,
        touch: Touch,
        open: fn(PolicySettings) -> Box<dyn EvictionPolicy>,
    ) -> Self {
        self.policy_entry(PolicyEntry {
            name,
            volatile_only: false,
            touch,
            enters: false,
            weighs: false,
            open,
        })
    }

    /// The same for a policy that must see each new key, or the size of each.
    #[must_use]
    pub fn policy_entry(mut self, entry: PolicyEntry) -> Self {
        self.own.policies.push(entry);
        self
    }

    /// Adds a poller. This program then serves clients with it, as the server does with the built-in ones:
    /// `compare poller=epoll,NAME`.
    #[must_use]
    pub fn poller<P: SystemPoller>(mut self) -> Self {
        self.own.pollers.push(PollerEntry::of::<P>());
        self
    }

    /// Adds a way to store the dataset: `compare persistence=aof-everysec,NAME-everysec`. The end of the value is
    /// that of `appendfsync`, or `rdb` for snapshots without a log.
    #[must_use]
    pub fn persistence(
        mut self,
        name: &'static str,
        open: fn(SharedDisk, &Settings) -> Box<dyn Persistence>,
    ) -> Self {
        self.own.persistence.push(PersistenceEntry { name, open });
        self
    }

    /// Adds an acknowledgement policy: `compare ack=quorum,NAME`. `open` gets the number of copies, including that
    /// of the primary.
    #[must_use]
    pub fn ack(mut self, name: &'static str, open: fn(u32) -> Box<dyn AckPolicy>) -> Self {
        self.own.acks.push(AckPolicyEntry { name, open });
        self
    }

    /// Adds a way for changes to travel: `compare link=none,NAME`.
    #[must_use]
    pub fn link(mut self, name: &'static str, open: OpenLink) -> Self {
        self.own.links.push((name, open));
        self
    }

    /// Runs the program with the arguments of the process, and prints an error if there was one.
    #[must_use]
    pub fn run(self) -> ExitCode {
        let ended = self
            .own
            .add()
            .and_then(|()| match CommandLine::parse().task {
                Task::Serve(args) => own::serve(args.options),
                task => run(task).map(|()| ExitCode::SUCCESS),
            });
        ended.unwrap_or_else(|error| {
            // If standard error is closed, the exit code still tells.
            writeln!(std::io::stderr(), "Error: {error:#}").ok();
            ExitCode::FAILURE
        })
    }
}

fn run(task: Task) -> Result<()> {
    match task {
        Task::Policy(args) if args.is_check() => policy::check::run(&args.plan()?),
        Task::Compare(args) => compare::run(&args.plan()?, &measure_line),
        Task::Figures(args) => report::figures::run(&args.root, args.check),
        Task::Engine(args) => engine::run(&args.plan()?),
        Task::Null(args) => null::serve(&args.poller, args.port),
        Task::List(args) => list(&args),
        task => measure(&task).map(drop),
    }
}

/// Runs the benchmark of a command line, which begins with the name of this program.
fn measure_line(words: &[String]) -> Result<Results> {
    let line = CommandLine::try_parse_from(words).map_err(|error| {
        // The rest is about the help of a command that the user has not typed.
        let text = error.to_string();
        let reason = text.split("\n\n").next().unwrap_or_default();
        anyhow!("{}", reason.trim_start_matches("error: "))
    })?;
    measure(&line.task)
}

/// Runs a benchmark that compares servers or policies.
fn measure(task: &Task) -> Result<Results> {
    match task {
        Task::Wire(args) => wire::run(&args.plan()?),
        Task::Scale(args) => scale::run(&args.plan()?),
        Task::Memory(args) => memory::run(&args.plan()?),
        Task::Tracking(args) => tracking::run(&args.plan()?),
        Task::Suite(args) => suite::run(&args.plan()?),
        Task::Tls(args) => tls::run(&args.plan()?),
        Task::Growth(args) => growth::run(&args.plan()?),
        Task::Persist(args) => persist::run(&args.plan()?),
        Task::Expiry(args) => expiry::run(&args.plan()?),
        Task::Mix(args) => mix::run(&args.plan()?),
        Task::Policy(args) if args.is_wire() => policy::wire::run(&args.wire_plan()?),
        Task::Policy(args) => policy::run(&args.plan()?),
        Task::Replica(args) => replica::run(&args.plan()?),
        Task::Engine(_)
        | Task::Compare(_)
        | Task::Figures(_)
        | Task::Null(_)
        | Task::Serve(_)
        | Task::List(_) => {
            bail!("this command does not compare servers")
        }
    }
}

fn list(args: &SystemArgs) -> Result<()> {
    let workloads: Vec<_> = WORKLOADS.iter().map(|row| row.name).collect();
    let commands: Vec<_> = COMMANDS.iter().map(|row| row.name).collect();
    let shapes: Vec<_> = memory::SHAPES.iter().map(|row| row.name).collect();
    print_text(&format!("workloads  {}", workloads.join(" ")));
    print_text(&format!("commands   {}", commands.join(" ")));
    print_text(&format!("shapes     {}", shapes.join(" ")));
    print_text(&format!("pollers    {}", null::poller_names().join(" ")));
    for system in args.selection(&[], NullResponderUse::Measured).systems()? {
        print_text(&format!(
            "system     {:<22} {}",
            system.name,
            system.words.join(" ")
        ));
    }
    Ok(())
}
