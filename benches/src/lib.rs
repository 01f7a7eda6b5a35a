//! Benchmarks that compare Dovetail with other Redis-compatible servers, and its backends with each other.
//!
//! The program `dovetail-bench` is [`main_with`] the built-in backends. Another crate can add its own backends for
//! each seam, and then compares them with all others. `benches/plugins` is such a crate, and `cargo x lab FOLDER` copies it.

#![forbid(unsafe_code)]

mod advise;
mod args;
mod benchmarks;
mod compare;
mod docs;
mod escape;
mod experiment;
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
mod sweep;
mod trace;
mod version;

use std::process::ExitCode;

use anyhow::Result;
use dovetail_backends::sys::alloc::Counting;

pub use dovetail_backends as backends;
pub use dovetail_base as base;
pub use dovetail_embedded_stores as embedded_stores;
pub use dovetail_resp as resp;
pub use dovetail_seam as seam;
pub use dovetail_server::{BackendError, Backends, LinkEntry};

use args::Task;

/// The same allocator as in the server, so that the null responder and the `engine` benchmark are
/// comparable to it.
#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Runs the benchmarks that the arguments of the process ask for, and prints an error if there was
/// one. The benchmarks take each of the `backends` by its name. A process can call this only once.
///
/// ```no_run
/// use dovetail_bench::seam::replication::{ASYNCHRONOUS, AckPolicyEntry};
/// use dovetail_bench::{BackendError, Backends};
///
/// fn main() -> Result<std::process::ExitCode, BackendError> {
///     let mine = AckPolicyEntry::new("mine", ASYNCHRONOUS.open);
///     // `replication ack=quorum,mine` then measures both acknowledgement policies.
///     Ok(dovetail_bench::main_with(Backends::default().with_ack_policy(mine)?))
/// }
/// ```
pub fn main_with(backends: Backends) -> ExitCode {
    let ended = plugins::install(backends).and_then(|()| {
        let task = args::parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
        run(task)
    });
    ended.unwrap_or_else(|error| {
        report::print_aside(&format!("Error: {error:#}"));
        ExitCode::FAILURE
    })
}

fn run(task: Task) -> Result<ExitCode> {
    match task {
        Task::Compare(args) => compare::run(&args)?,
        Task::Record(args) => advise::recorder::run(&args)?,
        Task::Advise(args) => advise::run(&args)?,
        Task::List {
            names,
            all,
            programs,
        } if names.is_empty() => list::everything(&programs, all)?,
        Task::List { names, .. } => list::parameters(&names)?,
        Task::Docs {
            root,
            notes_page: true,
            ..
        } => docs::write_notes_page(&root)?,
        Task::Docs {
            results,
            root,
            check,
            ..
        } => {
            docs::publish(&root, &results)?;
            docs::run(&root, check)?;
        }
        Task::Null { poller, port } => null::serve(&poller, port)?,
        Task::Serve {
            journal_syncs,
            options,
        } => return plugins::serve(journal_syncs.as_deref(), options),
    }
    Ok(ExitCode::SUCCESS)
}
