//! Forked child processes: for snapshots and AOF rewrites, and for SCRIPT DEBUG.

use super::{Headroom, HostError};
use crate::disk::Disk;
use crate::error::{ErrorKind, SeamError};
use dovetail_base::{ConnId, Micros, Now};
use std::fmt;

/// The work of a child process. It gets its own disk and returns the reason if it fails.
pub type Job<'j> =
    dyn FnMut(&mut dyn Disk, &mut dyn ProgressReporter) -> Result<(), SeamError> + 'j;

/// Lets a job in a child process report to its parent process.
///
/// ```
/// use dovetail_seam::host::ProgressReporter;
///
/// struct Keys(u64);
///
/// impl ProgressReporter for Keys {
///     fn report_keys(&mut self, keys: u64) {
///         self.0 = keys;
///     }
///
///     fn pause(&mut self, _micros: u64) {}
/// }
///
/// let mut reporter = Keys(0);
/// reporter.report_keys(1024);
/// assert_eq!(reporter.0, 1024);
/// assert!(reporter.send(b"REDIS").is_err(), "there is no pipe");
/// ```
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
    fn send(&mut self, _bytes: &[u8]) -> Result<(), SeamError> {
        Err(SeamError::unsupported(
            "the job was started without a pipe for its output",
        ))
    }
}

/// Selects whether a child process gets a pipe for sending data to its parent, besides its progress reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// The child sends no data.
    None,
    /// The child sends data, and the engine takes them with [`ForkHost::take_child_output`].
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
    /// The job has failed. Only the kind and the message of its error leave the child process.
    Failed(SeamError),
    /// The signal with this number has killed the child.
    Killed(i32),
    /// An operator has ended the child on purpose with SIGUSR1, which has this number on the host.
    Cancelled(i32),
    /// Memory has run out, and the child was killed: by the host, which has seen these figures, or by the kernel.
    OutOfMemory(Option<Headroom>),
}

impl ChildEnd {
    /// Returns the reason why the child's job has failed; `None` if it has succeeded.
    #[must_use]
    pub fn failure(&self) -> Option<SeamError> {
        match self {
            Self::Done => None,
            Self::Failed(why) => Some(why.clone()),
            Self::Killed(signal) | Self::Cancelled(signal) => {
                let message = format!("the child was killed by signal {signal}");
                Some(SeamError::new(ErrorKind::Io, message))
            }
            Self::OutOfMemory(_) => {
                let message = "the child was killed, because memory has run out";
                Some(SeamError::new(ErrorKind::Exhausted, message))
            }
        }
    }
}

/// The connection of a debug child (the process forked for SCRIPT DEBUG) to its client. When the connection is
/// dropped, the child ends.
///
/// ```
/// use dovetail_seam::host::Conversation;
///
/// /// Sends the client's input back until it disconnects, and then ends the child.
/// fn echo(mut client: Box<dyn Conversation>) -> ! {
///     let mut input = Vec::new();
///     while client.receive(&mut input) {
///         client.send(&input);
///         input.clear();
///     }
///     client.end()
/// }
/// ```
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

/// The result of [`ForkHost::fork_debug_child`]. Like `fork`, that call returns in both processes; this tells them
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

/// Forks child processes, and passes data between them and the engine.
///
/// ```
/// use dovetail_seam::disk::NullDisk;
/// use dovetail_seam::host::{ChildEnd, ChildProgress, ForkHost, HostError, Job, Output};
/// # struct Silent;
/// # impl dovetail_seam::host::ProgressReporter for Silent {
/// #     fn report_keys(&mut self, _: u64) {}
/// #     fn pause(&mut self, _: u64) {}
/// # }
///
/// /// Runs each job at once, in this process.
/// struct Inline(Option<ChildEnd>);
///
/// impl ForkHost for Inline {
///     fn fork(&mut self, job: &mut Job<'_>, _: Output) -> Result<(u64, u32), HostError> {
///         let result = job(&mut NullDisk, &mut Silent);
///         self.0 = Some(result.map_or_else(ChildEnd::Failed, |()| ChildEnd::Done));
///         Ok((0, 1))
///     }
///
///     fn poll_child(&mut self) -> (ChildProgress, Option<ChildEnd>) {
///         (ChildProgress::default(), self.0.take())
///     }
/// }
///
/// let mut host = Inline(None);
/// host.fork(&mut |_, _| Ok(()), Output::None)?;
/// assert_eq!(host.poll_child().1, Some(ChildEnd::Done));
/// # Ok::<(), HostError>(())
/// ```
pub trait ForkHost {
    /// Runs `job` in a child process, on a copy of the present memory. There is one child at a time. Returns
    /// how long the fork has blocked this process, in microseconds, and the process id of the child.
    ///
    /// # Errors
    /// When the child cannot be started, with the reason for the log.
    fn fork(&mut self, _job: &mut Job<'_>, _output: Output) -> Result<(u64, u32), HostError> {
        Err(HostError::unsupported("there are no child processes here"))
    }
    /// The next data that the child has sent. The host wakes the event loop when there is some.
    fn take_child_output(&mut self) -> Option<Vec<u8>> {
        None
    }
    /// The bytes of [`super::AllocatorHost::used_memory`] that hold data of the child which were not taken yet.
    fn child_output_memory(&self) -> usize {
        0
    }
    /// Returns the child's last progress report, and how it has ended, if it has; the end is returned only once. A
    /// failure is reported at once, a success only after the engine has taken all output of the child.
    fn poll_child(&mut self) -> (ChildProgress, Option<ChildEnd>) {
        (ChildProgress::default(), None)
    }
    /// Asks the host to kill the child as soon as [`super::Claim::Save`] has no memory to spare, which the engine cannot see
    /// in the middle of a command. The child then ends as [`ChildEnd::OutOfMemory`].
    fn watch_child(&mut self) {}
    /// Kills the child, if there is one, and waits until it has ended.
    fn kill_child(&mut self) {}
    /// Kills the child, if there is one, and waits only until its memory is free: a stalled disk can keep it from ending.
    /// Returns whether it has ended. If not, [`Self::poll_child`] reports when it has.
    fn release_child(&mut self) -> bool {
        self.kill_child();
        true
    }
    /// Forks a debug child: a process in which `client` debugs a script without changing the server. There can be
    /// several debug children.
    ///
    /// # Errors
    /// When there can be no child, with the reason for the client.
    fn fork_debug_child(&mut self, _client: ConnId) -> Result<DebugFork, HostError> {
        Err(HostError::unsupported("there are no child processes here"))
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
}
