//! The seam between the engine and its process: log, signals, allocator, children, listeners, configuration file.
//!
//! [`Host`] is the sum of six traits. Their default methods are those of an engine without a process, so a host
//! implements only what it has. Calls are synchronous, and short unless stated otherwise. Only the clocks and the
//! figures of memory are read as often as once for each command.

mod allocator;
mod config;
mod fork;
mod headroom;
mod log;
mod network;
mod process;

pub use allocator::{AllocatorHost, AllocatorRequest, AllocatorValue};
pub use config::ConfigHost;
pub use dovetail_memory::{Heap, HeapBlock};
pub use fork::{
    ChildEnd, ChildProgress, Conversation, DebugFork, DebugOutput, ForkHost, Job, Output,
    ProgressReporter,
};
pub use headroom::{Claim, Headroom, MemorySample};
pub use log::LogHost;
pub use network::{BusyNotice, Certificate, Lookup, NetworkHost, NoticeTexts, TlsCertificates};
pub use process::{ProcessHost, ProcessInfo, ProcessStats, StopSignal};

use crate::error::SeamError;
use crate::log_event;
use crate::poller::{SocketOptions, SystemError};
use dovetail_base::{ListenerId, Micros, Now};
use dovetail_config::Config;

/// The most threads that `io-threads auto` allows. More would not help: the thread that runs the commands is the
/// bottleneck first.
const AUTO_IO_THREADS_MAX: u32 = 16;

/// Why the host could not carry out a directive or a command. Its message is for the client.
pub type HostError = SeamError;

/// All services of the process for the engine. Each type with the six traits has this one.
///
/// ```
/// use dovetail_seam::host::{AllocatorHost, ConfigHost, ForkHost, Host, LogHost, NetworkHost, ProcessHost};
/// use dovetail_seam::log_event::LogEvent;
///
/// struct Stderr;
///
/// impl LogHost for Stderr {
///     fn log(&mut self, _: LogEvent, line: &str) {
///         eprintln!("{line}");
///     }
/// }
/// impl ProcessHost for Stderr {}
/// impl AllocatorHost for Stderr {}
/// impl ForkHost for Stderr {}
/// impl NetworkHost for Stderr {}
/// impl ConfigHost for Stderr {}
///
/// let host: Box<dyn Host> = Box::new(Stderr);
/// assert_eq!(host.socket_options(&Default::default()).io_threads, 1);
/// ```
pub trait Host:
    LogHost + ProcessHost + AllocatorHost + ForkHost + NetworkHost + ConfigHost
{
    /// Logs a warning if `io-threads` allows more threads than can work at the same time.
    fn check_io_threads(&mut self, config: &Config) {
        let wanted = config.network.io_threads.0.unwrap_or(1);
        let cpus = self.cpus();
        if wanted > cpus {
            let line = format!(
                "WARNING: io-threads is {wanted}, but the server may use only {cpus} CPUs. The extra threads will \
                 not make it faster. Set 'io-threads auto' to choose the number automatically"
            );
            self.log(log_event::TOO_MANY_THREADS, &line);
        }
    }
    /// The options that `config` sets for the event loop and for new connections.
    fn socket_options(&self, config: &Config) -> SocketOptions {
        let io_threads = config.network.io_threads.0;
        SocketOptions {
            keepalive_secs: config.network.tcp_keepalive_secs,
            accepts_per_iteration: config.network.max_new_connections_per_cycle,
            handshakes_per_iteration: config.network.max_new_tls_connections_per_cycle,
            connections_max: config.limits.maxclients as usize,
            source: config.network.bind_source_addr.ip,
            io_threads: io_threads.unwrap_or_else(|| self.cpus().min(AUTO_IO_THREADS_MAX)),
            io_threads_always: config.test_aids.io_threads_always_active,
            busy_poll: Micros(u64::from(config.network.busy_poll_us)),
        }
    }
}

impl<T: LogHost + ProcessHost + AllocatorHost + ForkHost + NetworkHost + ConfigHost> Host for T {}

/// The services of the process for the event loop itself.
///
/// ```
/// use dovetail_base::{ListenerId, Micros, Now};
/// use dovetail_seam::host::LoopHost;
/// use dovetail_seam::poller::SystemError;
///
/// /// A simulated clock that advances by a millisecond at each reading. There are no listeners.
/// struct Simulated(u64);
///
/// impl LoopHost<()> for Simulated {
///     fn now(&mut self) -> Now {
///         self.0 += 1000;
///         Now { monotonic: Micros(self.0), unix_us: self.0 }
///     }
///
///     fn take_new_listeners(&mut self) -> Vec<(ListenerId, ())> {
///         Vec::new()
///     }
///
///     fn on_listen_failed(&mut self, _: ListenerId, _: SystemError) {}
/// }
///
/// assert_eq!(Simulated(0).now().monotonic, Micros(1000));
/// ```
pub trait LoopHost<ListenSocket> {
    /// Reads the monotonic clock and the wall clock.
    fn now(&mut self) -> Now;
    /// Whether the poller must be able to encrypt connections. The loop asks when listeners or the settings for
    /// TLS have changed.
    fn needs_encryption(&self) -> bool {
        false
    }
    /// The listeners that were opened since the last call. The loop gives them to the poller.
    fn take_new_listeners(&mut self) -> Vec<(ListenerId, ListenSocket)>;
    /// Called when the machine is finished, before the loop closes all connections. The host must refuse new
    /// connections from now on: a client that has lost its connection must not find the listener still open.
    fn on_finished(&mut self) {}
    /// Called when the poller `name` could not be opened, and the loop continues with `fallback`.
    fn on_open_failed(&mut self, _name: &str, _error: SystemError, _fallback: &str) {}
    /// Called when the poller could not take this listener.
    fn on_listen_failed(&mut self, listener: ListenerId, error: SystemError);
}
