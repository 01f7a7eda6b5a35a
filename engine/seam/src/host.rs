//! The seam between the engine and its process: log, signals, listeners, configuration file, children.
//!
//! The engine calls it at most once in an iteration, never for each command.

use super::disk::Disk;
use super::poller::{SocketOptions, SystemError};
use crate::log_event::{self, LogEvent, LogField};
use dovetail_base::{ConnId, Endpoint, ListenerId, Micros, Now};
use dovetail_config::Config;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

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

/// The most threads that `io-threads auto` allows. More would not help: the thread that runs the commands is the
/// bottleneck first.
const AUTO_IO_THREADS_MAX: u32 = 16;

/// A certificate for encrypted connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The serial number of the certificate in hexadecimal digits.
    pub serial: String,
    /// When the certificate expires, in seconds since 1970.
    pub expires_unix_secs: u64,
}

/// The certificates in use, for INFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsCertificates {
    /// The certificate that this server shows to its clients.
    pub server: Option<Certificate>,
    /// The certificate that this server shows when it connects to other servers, if that is a separate one.
    pub client: Option<Certificate>,
    /// Of the trusted CA certificates, the one that expires first.
    pub authority: Option<Certificate>,
}

/// Why the host could not carry out a directive or a command, as text for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostError(pub String);

impl fmt::Display for HostError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

/// The result of resolving the name of another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The name has this address.
    Known(Endpoint),
    /// The name server has not answered yet. The host wakes the event loop when it has; then call again.
    Pending,
    /// The name could not be resolved.
    Unknown(HostError),
}

/// The work of a child process. It gets its own disk and returns the reason if it fails.
pub type Job<'j> = dyn FnMut(&mut dyn Disk, &mut dyn ProgressReporter) -> Result<(), String> + 'j;

/// Lets a job in a child process report to its parent process.
pub trait ProgressReporter {
    /// Reports how many keys the job has written so far. Cheap enough to call after every few keys.
    fn report_keys(&mut self, keys: u64);
    /// Sleeps for `micros` microseconds; tests slow a job down in this way.
    fn pause(&mut self, micros: u64);
    /// Whether the job runs on its own copy of the memory and may destroy the dataset while it reads it. True
    /// in a child process only.
    fn owns_memory(&self) -> bool {
        false
    }
    /// Lets the job finish even if the process that has started it is killed. Otherwise both end together.
    fn outlive_parent(&mut self) {}
    /// Declares that the job rewrites the append-only file, because a rewrite may be pinned to other CPUs than a
    /// snapshot.
    fn begin_rewrite(&mut self) {}
    /// Sends bytes to the parent process, which must have started the job with [`Output::Piped`]. Waits while
    /// the pipe is full.
    ///
    /// # Errors
    /// When the parent process no longer reads.
    fn send(&mut self, _bytes: &[u8]) -> Result<(), String> {
        Err("the job was started without a pipe for its output".to_owned())
    }
}

/// Selects whether a child process gets a pipe for sending data to its parent, besides its progress reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// The child sends no data.
    None,
    /// The child sends data, and the engine takes them with [`Host::take_child_output`].
    Piped,
}

/// The last progress report of a child process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChildProgress {
    /// Keys written so far.
    pub keys: u64,
    /// Memory that the child no longer shares with its parent (copy on write), in bytes: now, and the peak.
    pub cow_bytes: [u64; 2],
    /// The time at which the child sent this report, on the clock of [`Now::monotonic`].
    pub reported_at: Micros,
}

/// How a child process has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChildEnd {
    /// The job is done.
    Done,
    /// The job has failed, for this reason.
    Failed(String),
    /// The signal with this number has killed the child.
    Killed(i32),
}

impl ChildEnd {
    /// Returns the reason why the child's job has failed; `None` if it has succeeded.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        match self {
            Self::Done => None,
            Self::Failed(why) => Some(why.clone()),
            Self::Killed(signal) => Some(format!("the child was killed by signal {signal}")),
        }
    }
}

/// The connection of a debug child (the process forked for SCRIPT DEBUG) to its client. When the connection is
/// dropped, the child ends.
pub trait Conversation {
    /// Sends bytes to the client.
    fn send(&mut self, bytes: &[u8]);
    /// Waits for bytes of the client, and appends them to `input`. Returns false if no more will come.
    fn receive(&mut self, input: &mut Vec<u8>) -> bool;
    /// Reads the monotonic clock and the wall clock.
    fn now(&mut self) -> Now;
    /// Ends this process.
    fn end(self: Box<Self>) -> !;
}

/// The result of [`Host::fork_debug_child`]. Like `fork`, that call returns in both processes; this tells them
/// apart.
pub enum DebugFork {
    /// This process is the server, the parent of the fork.
    Server {
        /// How long the fork has blocked the server, in microseconds.
        stopped_us: u64,
        /// The process id of the child.
        pid: u32,
    },
    /// This process is the child forked for SCRIPT DEBUG. It must not use the server's connections, files or
    /// received bytes, nor return to the event loop.
    Child(Box<dyn Conversation>),
}

impl fmt::Debug for DebugFork {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server { pid, .. } => write!(out, "Server {{ pid: {pid} }}"),
            Self::Child(_) => out.write_str("Child"),
        }
    }
}

/// The output of the process forked for SCRIPT DEBUG, for its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DebugOutput {
    /// There is no new output yet.
    Nothing,
    /// New output to send to the client.
    Bytes(Vec<u8>),
    /// The child has ended, so no more output will come.
    Ended,
}

/// A request of DEBUG MALLCTL or MALLCTL-STR for one named value of the allocator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllocatorRequest {
    /// Read a number.
    Number,
    /// Set a number, and return its previous value.
    Set(i64),
    /// Read a text.
    Text,
    /// Run the allocator's action of this name, without reading or setting a value.
    Run,
}

/// The allocator's answer to an [`AllocatorRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllocatorValue {
    /// The answer to a `Number` or `Set` request.
    Number(i64),
    /// The answer to a `Text` request.
    Text(String),
    /// The answer to a `Run` request.
    Done,
}

/// The services of the process for the engine. Calls are synchronous and short unless stated otherwise.
pub trait Host {
    /// Writes one line to the server's log, if the directive `loglevel` includes the level of `event`.
    fn log(&mut self, event: LogEvent, line: &str);
    /// Writes a line to the server's log, like [`Self::log`]. Structured formats such as JSON also get the given
    /// values as separate fields.
    fn log_with(&mut self, event: LogEvent, line: &str, _fields: &[LogField<'_>]) {
        self.log(event, line);
    }
    /// The sentinel's state, if this process runs as a sentinel. Only the sentinel's commands know the concrete
    /// type.
    fn sentinel(&self) -> Option<&dyn std::any::Any> {
        None
    }
    /// Sets whether the server is a replica. Each line of the server's log shows this role.
    fn set_replica(&mut self, _is_replica: bool) {}
    /// The signals that have arrived since the last call.
    fn take_signals(&mut self) -> Vec<StopSignal>;
    /// The current metrics of the process.
    fn process_stats(&mut self) -> ProcessStats;
    /// Returns only `used_memory` of [`Self::process_stats`]. This is cheaper if the allocator counts the bytes.
    fn used_memory(&mut self) -> u64 {
        self.process_stats().used_memory
    }
    /// Checks that the poller `name` works on this machine, and returns its static name.
    ///
    /// # Errors
    /// When the program has no such poller or the kernel does not support it.
    fn choose_poller(&mut self, name: &str) -> Result<&'static str, HostError>;
    /// How many connections the poller called `name` can hold in this process.
    fn max_connections(&self, _name: &str) -> usize {
        usize::MAX
    }
    /// Parses the address of another server, given as an IP address or `localhost`.
    ///
    /// # Errors
    /// For any other name: to resolve it, the event loop would have to wait for a name server.
    fn parse_endpoint(&mut self, name: &str, port: u16) -> Result<Endpoint, HostError> {
        let address = match name {
            _ if name.eq_ignore_ascii_case("localhost") => Ok(IpAddr::V4(Ipv4Addr::LOCALHOST)),
            _ => name.parse(),
        };
        let address = address.map_err(|_| {
            HostError("host names are not resolved here; use an IP address".to_owned())
        })?;
        Ok(Endpoint::Ip(SocketAddr::new(address, port)))
    }
    /// Resolves any host name without waiting: [`Lookup::Pending`] until the name server has answered. The
    /// answer is valid for a short time only, so ask before each connection.
    fn look_up(&mut self, name: &str, port: u16) -> Lookup {
        match self.parse_endpoint(name, port) {
            Ok(endpoint) => Lookup::Known(endpoint),
            Err(refusal) => Lookup::Unknown(refusal),
        }
    }
    /// Opens the listeners that are new in `config`, and returns those that the engine must close. The poller
    /// takes the new ones after the iteration.
    ///
    /// # Errors
    /// When the process cannot listen on an address. All listeners stay as they were.
    fn update_listeners(&mut self, config: &Config) -> Result<Vec<ListenerId>, HostError>;
    /// Applies those directives of a changed configuration that concern the process, such as the log level,
    /// the directory and the descriptor limit. Makes a relative `dir` absolute.
    ///
    /// # Errors
    /// When a value cannot be applied. Nothing has changed then.
    fn reconfigure(&mut self, config: &mut Config) -> Result<(), HostError>;
    /// Reloads the certificates that `config` names, and uses them for new connections.
    ///
    /// # Errors
    /// When they cannot be used. The old certificates stay in use.
    fn update_certificates(&mut self, _config: &Config) -> Result<(), HostError> {
        Ok(())
    }
    /// Passes the text of the configuration file to `edit`, and replaces the file atomically with the result.
    ///
    /// # Errors
    /// When there is no file, or it cannot be read or written.
    fn rewrite_config(&mut self, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError>;
    /// Reads the file with the users, which `aclfile` names.
    ///
    /// # Errors
    /// The error text of the system.
    fn read_acl_file(&mut self, _path: &[u8]) -> Result<Vec<u8>, HostError> {
        Err(HostError("there are no files here".to_owned()))
    }
    /// Replaces the ACL file atomically.
    ///
    /// # Errors
    /// The error text of the system. The old file stays.
    fn write_acl_file(&mut self, _path: &[u8], _text: &[u8]) -> Result<(), HostError> {
        Err(HostError("there are no files here".to_owned()))
    }
    /// Fills `bytes` with unpredictable random bits, for a password.
    ///
    /// # Errors
    /// When there is no source of such bits.
    fn draw_secret(&mut self, _bytes: &mut [u8]) -> Result<(), HostError> {
        Err(HostError("there is no source of secrets here".to_owned()))
    }
    /// Blocks the whole event loop, for DEBUG SLEEP.
    fn sleep(&mut self, micros: u64);
    /// Tells the allocator to return unused memory to the system.
    fn purge_memory(&mut self);
    /// Does periodic work, such as following log rotation and reaping orphans. Called about once a second.
    fn tidy_up(&mut self) {}
    /// How long the engine's thread has been ready to run without getting a CPU core, in total.
    fn time_without_core(&mut self) -> Micros {
        Micros(0)
    }
    /// Returns the serial numbers and expire times of the TLS certificates in use, for INFO.
    fn tls_certificates(&mut self) -> TlsCertificates {
        TlsCertificates::default()
    }
    /// The statistics of the allocator as text, for MEMORY MALLOC-STATS.
    fn allocator_report(&mut self) -> String;
    /// Reads or changes a metric or a setting of the allocator.
    ///
    /// # Errors
    /// When there is no such name, or it does not allow the request.
    fn ask_allocator(
        &mut self,
        _name: &str,
        _request: AllocatorRequest,
    ) -> Result<AllocatorValue, HostError> {
        Err(HostError("the allocator has no settings".to_owned()))
    }
    /// Ends the process abnormally: `assert`, `oom`, `panic` or `segfault`, for the subcommands of DEBUG.
    fn crash(&mut self, how: &str);
    /// Restarts the program in this process, after a pause in which nothing accepts connections. On success the call
    /// never returns; otherwise it returns the reason.
    fn restart(&mut self, _pause: Micros) -> HostError {
        HostError("there is no process to start again".to_owned())
    }
    /// Called again and again while the dataset is loaded at the start: `loaded` of `total` bytes are done.
    fn on_loading(&mut self, _loaded: u64, _total: u64) {}
    /// Called when the dataset is loaded and the server accepts commands.
    fn on_ready(&mut self, _config: &Config) {}
    /// Runs `job` in a child process, on a copy of the present memory. There is one child at a time. Returns
    /// how long the fork has blocked this process, in microseconds, and the process id of the child.
    ///
    /// # Errors
    /// When the child cannot be started, with the reason for the log.
    fn fork(&mut self, _job: &mut Job<'_>, _output: Output) -> Result<(u64, u32), HostError> {
        Err(HostError("there are no child processes here".to_owned()))
    }
    /// The next data that the child has sent. The host wakes the event loop when there is some.
    fn take_child_output(&mut self) -> Option<Vec<u8>> {
        None
    }
    /// The bytes of [`Self::used_memory`] that hold data of the child which were not taken yet.
    fn child_output_memory(&self) -> usize {
        0
    }
    /// Returns the child's last progress report, and how it has ended, if it has; the end is returned only once. A
    /// failure is reported at once, a success only after the engine has taken all output of the child.
    fn poll_child(&mut self) -> (ChildProgress, Option<ChildEnd>) {
        (ChildProgress::default(), None)
    }
    /// Kills the child, if there is one, and waits until it has ended.
    fn kill_child(&mut self) {}
    /// Forks a debug child: a process in which `client` debugs a script without changing the server. There can be
    /// several debug children.
    ///
    /// # Errors
    /// When there can be no child, with the reason for the client.
    fn fork_debug_child(&mut self, _client: ConnId) -> Result<DebugFork, HostError> {
        Err(HostError("there are no child processes here".to_owned()))
    }
    /// Forwards input of `client` to the process forked for its SCRIPT DEBUG. Does not block: returns how many of
    /// the bytes were taken.
    fn send_to_debug_child(&mut self, _client: ConnId, _bytes: &[u8]) -> usize {
        0
    }
    /// Tells the process forked for the SCRIPT DEBUG of `client` that no more bytes will come.
    fn end_input_of_debug_child(&mut self, _client: ConnId) {}
    /// Takes the output of the process forked for the SCRIPT DEBUG of `client`. The host wakes the event loop when
    /// there is new output.
    fn take_from_debug_child(&mut self, _client: ConnId) -> DebugOutput {
        DebugOutput::Ended
    }
    /// Ends the process forked for the SCRIPT DEBUG of a client that has disconnected.
    fn end_debug_child(&mut self, _client: ConnId) {}
    /// Whether the host has a lazyfree thread. If not, the engine frees large values itself.
    fn has_lazy_free(&self) -> bool {
        false
    }
    /// Frees a value on the background thread, or at once if there is no such thread.
    fn lazy_free(&mut self, garbage: Box<dyn Send>) {
        drop(garbage);
    }
    /// How many values the background thread has yet to free.
    fn lazy_free_pending(&self) -> usize {
        0
    }
    /// How many CPUs this process may use.
    fn processors(&self) -> u32 {
        1
    }
    /// Logs a warning if `io-threads` allows more threads than can work at the same time.
    fn check_io_threads(&mut self, config: &Config) {
        let wanted = config.network.io_threads.0.unwrap_or(1);
        let processors = self.processors();
        if wanted > processors {
            let line = format!(
                "WARNING: io-threads is {wanted}, but the server may use only {processors} processors. More threads \
                 cannot help it; 'io-threads auto' chooses the number"
            );
            self.log(log_event::TOO_MANY_THREADS, &line);
        }
    }
    /// The options that `config` sets for new connections.
    fn socket_options(&self, config: &Config) -> SocketOptions {
        let io_threads = config.network.io_threads.0;
        SocketOptions {
            keepalive_secs: config.network.tcp_keepalive_secs,
            accepts_per_iteration: config.network.max_new_connections_per_cycle,
            handshakes_per_iteration: config.network.max_new_tls_connections_per_cycle,
            connections_max: config.limits.maxclients as usize,
            source: config.network.bind_source_addr.0,
            io_threads: io_threads.unwrap_or_else(|| self.processors().min(AUTO_IO_THREADS_MAX)),
            io_threads_always: config.test_aids.io_threads_always_active,
        }
    }
}

/// The services of the process for the event loop itself.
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
    /// Called when the poller could not take this listener.
    fn on_listen_failed(&mut self, listener: ListenerId, error: SystemError);
}
