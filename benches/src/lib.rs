//! Benchmarks that compare Dovetail with other Redis-compatible servers, and its backends with each other.
//!
//! The program `dovetail-bench` is a [`Lab`] without additions. Another crate can add its own backends for
//! each seam, and then compares them with all others. `benches/plugins` is such a crate, and `cargo x lab FOLDER` copies it.

#![forbid(unsafe_code)]

mod aliases;
mod args;
mod benchmarks;
mod compare;
mod list;
mod load;
mod measure;
mod notes;
mod null;
mod parameters;
mod plugins;
mod record;
mod report;
mod round;
mod server;
mod trace;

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
pub use dovetail_embedded_stores as embedded_stores;
pub use dovetail_resp as resp;
pub use dovetail_seam as seam;
pub use dovetail_server::{BackendError, Backends, LinkEntry, OpenLink};

use args::{CommandLine, Task};

/// The same allocator as in the server, so that the null responder and the `engine` benchmark are
/// comparable to it.
#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// All benchmarks, with the backends of another crate beside the built-in ones.
///
/// ```no_run
/// use dovetail_bench::Lab;
/// use dovetail_bench::seam::replication::ASYNCHRONOUS;
///
/// fn main() -> std::process::ExitCode {
///     // `compare ack=quorum,mine` then measures both acknowledgement policies.
///     Lab::new().ack("mine", ASYNCHRONOUS.open).run()
/// }
/// ```
#[derive(Debug)]
pub struct Lab {
    /// [`Self::run`] reports the first name that was refused.
    backends: Result<Backends, BackendError>,
}

impl Default for Lab {
    fn default() -> Self {
        Backends::default().into()
    }
}

impl From<Backends> for Lab {
    fn from(backends: Backends) -> Self {
        Self {
            backends: Ok(backends),
        }
    }
}

impl Lab {
    /// A lab with only Dovetail's built-in backends.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an eviction policy. Traces are replayed through it as through the built-in ones: `compare
    /// policy=lru,NAME`. In the server it is `allkeys-NAME` and `volatile-NAME`.
    #[must_use]
    pub fn policy(
        self,
        name: &'static str,
        touch: Touch,
        open: fn(PolicySettings) -> Box<dyn EvictionPolicy>,
    ) -> Self {
        self.policy_entry(PolicyEntry::new(name, open).touch(touch))
    }

    /// Like [`Self::policy`], for a policy that must see each new key, or the size of each key.
    #[must_use]
    pub fn policy_entry(self, entry: PolicyEntry) -> Self {
        self.with(|backends| backends.with_eviction_policy(entry))
    }

    /// Adds a poller. This program then serves clients with it, as the server does with the built-in ones:
    /// `compare poller=epoll,NAME`.
    #[must_use]
    pub fn poller<P: SystemPoller>(self) -> Self {
        self.with(|backends| backends.with_poller(PollerEntry::of::<P>()))
    }

    /// Adds a way to store the dataset: `compare persistence=aof-everysec,NAME-everysec`. The suffix after `NAME-`
    /// is a value of `appendfsync`, or `rdb` for snapshots without a log.
    #[must_use]
    pub fn persistence(
        self,
        name: &'static str,
        open: fn(SharedDisk, &Settings) -> Box<dyn Persistence>,
    ) -> Self {
        self.with(|backends| backends.with_persistence(PersistenceEntry::new(name, open)))
    }

    /// Adds an acknowledgement policy: `compare ack=quorum,NAME`. `open` gets the number of copies, including that
    /// of the primary.
    #[must_use]
    pub fn ack(self, name: &'static str, open: fn(u32) -> Box<dyn AckPolicy>) -> Self {
        self.with(|backends| backends.with_ack_policy(AckPolicyEntry::new(name, open)))
    }

    /// Adds a replication link: `compare link=none,NAME`.
    #[must_use]
    pub fn link(self, name: &'static str, open: OpenLink) -> Self {
        self.with(|backends| backends.with_link(LinkEntry::new(name, open)))
    }

    /// Adds a store for cold values: `compare cold=log,NAME`.
    #[must_use]
    pub fn cold_store(self, entry: ColdStoreEntry) -> Self {
        self.with(|backends| backends.with_cold_store(entry))
    }

    /// Adds an index for vectors. It is measured in this process, as the built-in ones: `compare index=hnsw,NAME`.
    #[must_use]
    pub fn index(self, index_type: &'static IndexType) -> Self {
        self.with(|backends| backends.with_index(index_type))
    }

    fn with(self, add: impl FnOnce(Backends) -> Result<Backends, BackendError>) -> Self {
        Self {
            backends: self.backends.and_then(add),
        }
    }

    /// Runs the program with the arguments of the process, and prints an error if there was one.
    #[must_use]
    pub fn run(self) -> ExitCode {
        let ended = plugins::install(self.backends).and_then(|()| run(CommandLine::parse().task));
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
        Task::Named(args) => {
            let compare = ["dovetail-bench", "compare"].map(Into::into);
            return run(CommandLine::parse_from(compare.into_iter().chain(args)).task);
        }
        Task::List {
            names,
            all,
            programs,
        } if names.is_empty() => list::everything(&programs, all)?,
        Task::List { names, .. } => list::parameters(&names)?,
        Task::Docs { root, check } => report::docs::run(&root, check)?,
        Task::Null { poller, port } => null::serve(&poller, port)?,
        Task::Serve {
            journal_syncs,
            options,
        } => return plugins::serve(journal_syncs.as_deref(), options),
    }
    Ok(ExitCode::SUCCESS)
}
