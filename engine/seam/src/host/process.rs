//! The process: signals, CPU and memory metrics, start and end.

use super::{HostError, MemorySample};
use dovetail_base::{Micros, Now};
use dovetail_config::Config;

/// A signal that asks the process to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopSignal {
    /// SIGTERM.
    Terminate,
    /// SIGINT. A second one ends the process at once.
    Interrupt,
}

/// Memory and CPU metrics of the process, for INFO and MEMORY.
#[derive(Clone, Debug, Default)]
pub struct ProcessStats {
    /// Bytes that this engine has allocated, as the allocator counts them.
    pub used_memory: u64,
    /// Resident set size, in bytes.
    pub rss: u64,
    /// Metrics of the allocator, in bytes: allocated, active, resident, muzzy.
    pub allocator: [u64; 4],
    /// Physical memory of the machine, in bytes.
    pub total_system_memory: u64,
    /// The memory that this process may use, in bytes: less in a container with a limit.
    pub available_memory: u64,
    /// The CPU time that this process may use, in percent of one core. 0 if that is not known.
    pub cpu_percent: u64,
    /// CPU seconds of the process: system, user.
    pub cpu: [f64; 2],
    /// CPU seconds of finished children: system, user.
    pub cpu_children: [f64; 2],
    /// CPU seconds of the engine's thread: system, user.
    pub cpu_main_thread: [f64; 2],
}

/// Facts that do not change while the process runs, for INFO and the first lines of the log.
#[derive(Clone, Debug, Default)]
pub struct ProcessInfo {
    /// Process id.
    pub pid: u32,
    /// Kernel name, release and machine: `Linux 6.1 x86_64`.
    pub os: String,
    /// Absolute path of the program.
    pub executable: String,
    /// Absolute path of the configuration file; empty if there is none.
    pub config_file: String,
    /// Forty random hexadecimal digits, new for each start of the server.
    pub run_id: String,
    /// Name and version of the allocator.
    pub allocator: String,
    /// `no`, `systemd` or `upstart`.
    pub supervised: String,
}

/// The signals, the metrics and the life cycle of the process.
///
/// ```
/// use dovetail_seam::host::{ProcessHost, StopSignal};
///
/// /// Lets the embedding program stop the engine.
/// struct Stoppable(Option<StopSignal>);
///
/// impl ProcessHost for Stoppable {
///     fn take_signals(&mut self) -> Vec<StopSignal> {
///         self.0.take().into_iter().collect()
///     }
/// }
///
/// let mut host = Stoppable(Some(StopSignal::Terminate));
/// assert_eq!(host.take_signals(), [StopSignal::Terminate]);
/// assert_eq!(host.take_signals(), []);
/// ```
pub trait ProcessHost {
    /// The sentinel's state, if this process runs as a sentinel. Only the sentinel's commands know the concrete
    /// type.
    fn sentinel(&self) -> Option<&dyn std::any::Any> {
        None
    }
    /// The signals that have arrived since the last call.
    fn take_signals(&mut self) -> Vec<StopSignal> {
        Vec::new()
    }
    /// The current metrics of the process.
    fn process_stats(&mut self) -> ProcessStats {
        ProcessStats::default()
    }
    /// The figures for [`super::Headroom`], which the engine may need for each command. So a host that has to ask the kernel
    /// repeats a recent sample.
    fn memory_sample(&mut self) -> MemorySample {
        let stats = self.process_stats();
        MemorySample {
            limit: stats.available_memory,
            allocated: stats.used_memory,
            resident: stats.rss,
            unused: None,
            is_new: true,
        }
    }
    /// How many CPUs this process may use.
    fn cpus(&self) -> u32 {
        1
    }
    /// How long the engine's thread has been ready to run without getting a CPU, in total.
    fn cpu_wait_time(&mut self) -> Micros {
        Micros(0)
    }
    /// Fills `bytes` with unpredictable random bits, for a password.
    ///
    /// # Errors
    /// When there is no source of such bits.
    fn secure_random(&mut self, _bytes: &mut [u8]) -> Result<(), HostError> {
        Err(HostError::unsupported("there is no source of secrets here"))
    }
    /// Reads the clocks from which the event loop takes its time. `None` if no time passes within an iteration, as in a
    /// simulation, or if the caller of the engine supplies the time.
    fn read_clocks(&mut self) -> Option<Now> {
        None
    }
    /// Blocks the whole event loop, for DEBUG SLEEP.
    fn sleep(&mut self, _micros: u64) {}
    /// Does periodic work, such as following log rotation and reaping orphans. Called about once a second.
    fn cron(&mut self) {}
    /// Called again and again while the dataset is loaded at the start: `loaded` of `total` bytes are done.
    fn on_loading(&mut self, _loaded: u64, _total: u64) {}
    /// Called when the dataset is loaded and the server accepts commands.
    fn on_ready(&mut self, _config: &Config) {}
    /// Restarts the program in this process, after a pause in which nothing accepts connections. On success the call
    /// never returns; otherwise it returns the reason.
    fn restart(&mut self, _pause: Micros) -> HostError {
        HostError::unsupported("there is no process to start again")
    }
    /// Ends the process abnormally: `assert`, `oom`, `panic` or `segfault`, for the subcommands of DEBUG.
    fn crash(&mut self, _how: &str) {}
}
