//! The pollers: `io_uring`, `epoll`, `poll` and `select`, and the function that runs an event loop on one.
//!
//! Each row of [`POLLERS`] points to its own compiled copy of the event loop ([`run_event_loop`]), and to further
//! copies with layers for encryption ([`tls::Tls`]) and threads ([`threads::Threads`]). Those copies run only if the
//! configuration needs them. Everything else in the program is compiled once.
//! In the comments of these modules, "the engine" means any `Machine` that the event loop runs, Sentinel too.

pub mod choose;
pub mod epoll;
pub mod io_uring;
pub mod poll;
pub mod readiness;
pub mod select;
pub mod sockets;
pub mod threads;
pub mod tls;

pub use choose::{AUTO, choose};
pub use sockets::Sockets;

use crate::sys::Fd;
use dovetail_seam::event_loop::{LoopEnd, LoopStart, run_event_loop};
use dovetail_seam::host::LoopHost;
use dovetail_seam::machine::{LoopCounters, Machine};
use dovetail_seam::poller::{Poller, SystemError};
use threads::{SystemPoller, Threads};
use tls::Tls;

/// A listening socket, as [`Poller::listen`] takes it.
pub type ListenSocket = Fd;

/// Runs the event loop on one poller; see [`run_event_loop`].
pub type Run = fn(
    LoopStart<Sockets>,
    usize,
    &mut dyn Machine,
    &mut dyn LoopHost<ListenSocket>,
) -> Result<LoopEnd<Sockets>, SystemError>;

/// A poller that the directive `poller` can name.
#[derive(Debug)]
pub struct PollerEntry {
    /// The name in the configuration and in INFO.
    pub name: &'static str,
    /// Checks whether this kernel supports the poller.
    pub probe: fn() -> Result<(), SystemError>,
    /// The event loop, compiled for this poller.
    pub run: Run,
    /// Like `run`, with encryption.
    pub run_with_tls: Run,
    /// Like `run`, with threads that receive and send.
    pub run_with_threads: Run,
    /// Like `run`, with threads and encryption: each thread encrypts for its connections.
    pub run_with_threads_and_tls: Run,
}

impl PollerEntry {
    /// Builds the `POLLERS` entry for the poller type `P`.
    #[must_use]
    pub const fn of<P: SystemPoller>() -> Self {
        Self {
            name: P::NAME,
            probe: probe::<P>,
            run: run::<P>,
            run_with_tls: run::<Tls<P>>,
            run_with_threads: run::<Threads<P>>,
            run_with_threads_and_tls: run::<Threads<Tls<P>>>,
        }
    }

    /// Selects the variant of the event loop to run: with or without TLS, and with or without I/O threads.
    fn choose_run(&self, start: &LoopStart<Sockets>, needs_encryption: bool) -> Run {
        let (encrypts, has_threads) = match start {
            LoopStart::Adopted(sockets, _) => {
                (sockets.are_encrypted(), sockets.options.io_threads > 1)
            }
            LoopStart::Fresh => (false, false),
        };
        match (encrypts || needs_encryption, has_threads) {
            (false, false) => self.run,
            (true, false) => self.run_with_tls,
            (false, true) => self.run_with_threads,
            (true, true) => self.run_with_threads_and_tls,
        }
    }
}

/// All pollers, in the order in which `auto` tries them.
pub static POLLERS: &[PollerEntry] = &[
    PollerEntry::of::<io_uring::IoUring>(),
    PollerEntry::of::<epoll::Epoll>(),
    PollerEntry::of::<poll::Poll>(),
    PollerEntry::of::<select::Select>(),
];

fn run<P: Poller<Sockets = Sockets, ListenSocket = ListenSocket>>(
    start: LoopStart<Sockets>,
    expected: usize,
    machine: &mut dyn Machine,
    host: &mut dyn LoopHost<ListenSocket>,
) -> Result<LoopEnd<Sockets>, SystemError> {
    run_event_loop::<P>(start, expected, machine, host)
}

fn probe<P: Poller>() -> Result<(), SystemError> {
    P::open(1).map(drop)
}

/// Runs `machine` (the engine or Sentinel) until it finishes, and switches pollers when it asks for that.
///
/// `sockets` contains the waker with which threads and signals end a wait: [`Sockets::new`].
/// If the new poller cannot be opened, the loop continues on the old one.
///
/// # Errors
/// When the first poller cannot be opened, or a poller's wait fails.
pub fn run_machine(
    first: &'static PollerEntry,
    sockets: Sockets,
    expected: usize,
    machine: &mut dyn Machine,
    host: &mut dyn LoopHost<ListenSocket>,
) -> Result<(), SystemError> {
    let (mut entry, mut before) = (first, None);
    let mut start = LoopStart::Adopted(sockets, LoopCounters::default());
    loop {
        let run = entry.choose_run(&start, host.needs_encryption());
        match run(start, expected, machine, host)? {
            LoopEnd::Finished => return Ok(()),
            LoopEnd::Switch {
                to,
                sockets,
                counters,
            } => {
                if let Some(failure) = sockets.failure {
                    return Err(failure);
                }
                before = Some(entry);
                entry = POLLERS.iter().find(|row| row.name == to).unwrap_or(entry);
                start = LoopStart::Adopted(sockets, counters);
            }
            LoopEnd::OpenFailed {
                sockets,
                counters,
                error,
            } => {
                entry = before.take().ok_or(error)?;
                start = LoopStart::Adopted(sockets, counters);
            }
        }
    }
}
