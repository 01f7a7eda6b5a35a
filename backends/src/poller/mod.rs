//! The pollers: `io_uring`, `epoll`, `poll` and `select`, and the function that runs an event loop on one.
//!
//! Each row of [`POLLERS`] points to a compiled copy of the event loop ([`run_event_loop`]), and to further copies
//! with layers for encryption ([`tls::Tls`]) and threads ([`threads::Threads`]). Those copies run only if the
//! configuration needs them.
//! In the comments of these modules, "the engine" means any `Machine` that the event loop runs, Sentinel too.

pub mod choose;
pub mod due;
pub mod epoll;
mod input;
#[cfg_attr(portable, path = "no_io_uring.rs")]
pub mod io_uring;
mod iteration;
mod output;
pub mod poll;
pub mod readiness;
pub mod select;
pub mod sockets;
pub mod threads;
pub mod tls;

pub use choose::{AUTO, Chosen, choose};
pub use sockets::Sockets;

use crate::sys::Fd;
use dovetail_config::BackendParameters;
use dovetail_seam::event_loop::{LoopEnd, run_event_loop};
use dovetail_seam::host::LoopHost;
use dovetail_seam::machine::{LoopCounters, Machine};
use dovetail_seam::parameters::{self, Parameter, ParameterValues, Seam, Tunable};
use dovetail_seam::poller::{OpenOptions, Switchable, SystemError};
use threads::{SystemPoller, Threads};

/// The poller `P` with the TLS layer.
#[cfg(feature = "tls")]
type Encrypted<P> = tls::Tls<P>;
/// TLS cannot be turned on in this build, so no event loop is compiled for it.
#[cfg(not(feature = "tls"))]
type Encrypted<P> = P;

/// The fastest poller that every kernel of this system has.
#[cfg(not(portable))]
pub type Standard = epoll::Epoll;
/// The fastest poller that every kernel of this system has.
#[cfg(portable)]
pub type Standard = poll::Poll;

/// The name of the [`Standard`] poller: `epoll`, or `poll` in a portable build.
pub const STANDARD: &str = Standard::NAME;

/// A listening socket, as [`Poller::listen`](dovetail_seam::poller::Poller::listen) takes it.
pub type ListenSocket = Fd;

/// Runs the event loop on one poller; see [`run_event_loop`].
type Run = fn(
    Sockets,
    LoopCounters,
    OpenOptions,
    &mut dyn Machine,
    &mut dyn LoopHost<ListenSocket>,
) -> Result<LoopEnd<Sockets>, SystemError>;

/// A poller that the directive `poller` can name.
#[derive(Clone, Copy, Debug)]
pub struct PollerEntry {
    /// The name in the configuration and in INFO.
    pub name: &'static str,
    /// Checks whether this kernel supports the poller.
    pub probe: fn() -> Result<(), SystemError>,
    /// The copies of the event loop for this poller: `runs[has_threads][encrypts]`.
    runs: [[Run; 2]; 2],
    /// See [`Self::with_parameters`].
    pub parameters: &'static [Parameter],
}

impl PollerEntry {
    /// Builds the `POLLERS` entry for the poller type `P`.
    #[must_use]
    pub const fn of<P: SystemPoller>() -> Self {
        Self {
            name: P::NAME,
            probe: || P::open(OpenOptions::expecting(1)).map(drop),
            runs: [
                [run_event_loop::<P>, run_event_loop::<Encrypted<P>>],
                [
                    run_event_loop::<Threads<P>>,
                    run_event_loop::<Threads<Encrypted<P>>>,
                ],
            ],
            parameters: &[],
        }
    }

    /// Declares the numbers that tune the backend. Their values arrive in [`OpenOptions::parameters`].
    ///
    /// # Panics
    /// If there are more than eight. In a constant, that is a compile error.
    #[must_use]
    pub const fn with_parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters::declared(parameters);
        self
    }

    /// The backend with its parameters.
    #[must_use]
    pub const fn tunable(&self) -> Tunable {
        Tunable {
            seam: Seam::Poller,
            name: self.name,
            parameters: self.parameters,
        }
    }
}

/// All pollers, in the order in which `auto` tries them. In a portable build, the first two cannot be opened.
pub static POLLERS: &[PollerEntry] = &[
    PollerEntry::of::<io_uring::IoUring>(),
    PollerEntry::of::<epoll::Epoll>(),
    PollerEntry::of::<poll::Poll>(),
    PollerEntry::of::<select::Select>(),
];

/// Runs `machine` (the engine or Sentinel) until it finishes, and switches to another of `pollers` when it asks for that.
///
/// `sockets` contains the waker with which threads and signals end a wait: [`Sockets::new`].
/// Each poller gets its own `parameters` in `options`.
/// If a poller cannot be opened, the loop continues on the previous one, or on the next fallback of `first`.
///
/// # Errors
/// When no poller can be opened, or a poller's wait fails.
pub fn run_machine(
    pollers: &'static [PollerEntry],
    first: &Chosen,
    mut sockets: Sockets,
    mut options: OpenOptions,
    parameters: &BackendParameters,
    machine: &mut dyn Machine,
    host: &mut dyn LoopHost<ListenSocket>,
) -> Result<(), SystemError> {
    let mut entry = first.entry;
    let mut fallbacks = first.fallbacks.iter();
    let mut counters = LoopCounters::default();
    loop {
        let encrypts = host.needs_encryption() || sockets.are_encrypted();
        // Each poller has four copies of the loop: with or without I/O threads, and TLS.
        let run = entry.runs[usize::from(sockets.options.io_threads > 1)][usize::from(encrypts)];

        options.parameters = ParameterValues::configured(entry.name, entry.parameters, parameters);

        (sockets, counters) = match run(sockets, counters, options, machine, host)? {
            LoopEnd::Finished => return Ok(()),
            LoopEnd::Switch {
                to,
                sockets,
                counters,
            } => {
                if let Some(error) = sockets.failure {
                    return Err(error);
                }
                fallbacks = std::slice::from_ref(entry).iter();
                entry = pollers.iter().find(|row| row.name == to).unwrap_or(entry);
                (sockets, counters)
            }
            LoopEnd::OpenFailed {
                sockets,
                counters,
                error,
            } => {
                let fallback = fallbacks.next().ok_or(error)?;
                host.on_open_failed(entry.name, error, fallback.name);
                entry = fallback;
                (sockets, counters)
            }
        };
    }
}
