//! Benchmarks that compare Dovetail with other Redis-compatible servers, and its parts with each other.
//!
//! The program `dovetail-bench` is a [`Lab`] without additions. Another crate can add its own members of each
//! seam, and then compares them with all others. `benches/own` is such a crate, and `cargo x lab FOLDER` copies it.

#![forbid(unsafe_code)]

mod args;
mod compare;
mod list;
mod load;
mod measure;
mod null;
mod own;
mod record;
mod report;
mod round;
mod server;
mod subjects;
mod trace;
mod words;

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::Result;
use clap::Parser as _;
use dovetail_backends::poller::PollerEntry;
use dovetail_backends::poller::threads::SystemPoller;
use dovetail_backends::sys::alloc::Counting;
use dovetail_seam::cold::ColdStoreEntry;
use dovetail_seam::eviction::{EvictionPolicy, PolicyEntry, PolicySettings, Touch};
use dovetail_seam::index::IndexType;
use dovetail_seam::persistence::{Persistence, PersistenceEntry, Settings, SharedDisk};
use dovetail_seam::replication::{AckPolicy, AckPolicyEntry};

pub use dovetail_backends as backends;
pub use dovetail_base as base;
pub use dovetail_libraries as libraries;
pub use dovetail_resp as resp;
pub use dovetail_seam as seam;
pub use dovetail_server::OpenLink;

use args::{CommandLine, Task};
use own::Own;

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
    /// A lab with only Dovetail's built-in parts.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an eviction policy. Traces are replayed through it as through the built-in ones: `compare
    /// policy=lru,NAME`.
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

    /// Like [`Self::policy`], for a policy that must see each new key, or the size of each key.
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

    /// Adds a way to store the dataset: `compare persistence=aof-everysec,NAME-everysec`. The suffix after `NAME-`
    /// is a value of `appendfsync`, or `rdb` for snapshots without a log.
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

    /// Adds a replication link: `compare link=none,NAME`.
    #[must_use]
    pub fn link(mut self, name: &'static str, open: OpenLink) -> Self {
        self.own.links.push((name, open));
        self
    }

    /// Adds a store for cold values: `compare cold=log,NAME`.
    #[must_use]
    pub fn cold_store(mut self, entry: ColdStoreEntry) -> Self {
        self.own.cold_stores.push(entry);
        self
    }

    /// Adds an index for vectors. It is measured in this process, as the built-in ones: `compare index=hnsw,NAME`.
    #[must_use]
    pub fn index(mut self, member: &'static IndexType) -> Self {
        self.own.indexes.push(member);
        self
    }

    /// Runs the program with the arguments of the process, and prints an error if there was one.
    #[must_use]
    pub fn run(self) -> ExitCode {
        let ended = self.own.add().and_then(|()| run(CommandLine::parse().task));
        ended.unwrap_or_else(|error| {
            // If standard error is closed, the exit code still reports the failure.
            writeln!(std::io::stderr(), "Error: {error:#}").ok();
            ExitCode::FAILURE
        })
    }
}

fn run(task: Task) -> Result<ExitCode> {
    match task {
        Task::Compare(args) => compare::run(&args)?,
        Task::Named(words) => {
            let compare = ["dovetail-bench", "compare"].map(Into::into);
            return run(CommandLine::parse_from(compare.into_iter().chain(words)).task);
        }
        Task::List { names, programs } if names.is_empty() => list::everything(&programs)?,
        Task::List { names, .. } => list::words(&names)?,
        Task::Figures { root, check } => report::figures::run(&root, check)?,
        Task::Null { poller, port } => null::serve(&poller, port)?,
        Task::Serve { options } => return own::serve(options),
    }
    Ok(ExitCode::SUCCESS)
}
