//! A forked child process that runs one job, such as BGSAVE or an AOF rewrite, and reports its progress.
//!
//! The child sees the memory as it was at the fork, because the kernel shares its pages copy-on-write.
//! Shape: the child reports progress in messages of `MESSAGE_BYTES` through a non-blocking pipe. A
//! message that finds the pipe full is dropped; the next one replaces it. If the job fails, the last
//! message has the reason. Data for a replica ([`Output::Piped`]) goes through a second pipe, which a
//! thread of the parent reads, so that the event loop never blocks on it.
//! Invariants: the child never returns to the code that called `fork`. It keeps only its pipes, the standard
//! descriptors and the files of cold values open. It ends when its parent ends, unless the job asks to finish.

mod guard;

use crate::container::oom_kills;
use crate::disk::ChosenDisk;
use crate::memory_gauge::MemoryGauge;
use crate::sys::cpus::{self, Part};
use crate::sys::process::{self, Exit, Forked, PipeMode};
use crate::sys::{Fd, clock, file, retry_interrupted, signal};
use dovetail_base::Micros;
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::host::{ChildEnd, ChildProgress, HostError, Job, Output, ProgressReporter};
use dovetail_seam::poller::{SystemError, Wake};
use guard::Guard;
use rustix::process::setpriority_process;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, BorrowedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};

/// The size of a progress message. It has three `u64`: keys written, private memory in bytes, and the time.
const MESSAGE_BYTES: usize = 24;
/// A message with this value in its key count field reports a failure. No real count is this high.
/// The time field then has the index in [`ErrorKind::ALL`], and the text of the error follows.
const FAILURE_MARK: u64 = u64::MAX;
/// Shortest time between two progress messages.
const PROGRESS_EVERY: Micros = Micros::from_millis(100);
/// Shortest time between two measurements of memory. A measurement can be slow, so the pause is also
/// at least `MEMORY_COST_FACTOR` times as long as the last one took.
const MEMORY_EVERY: Micros = Micros::from_secs(1);
const MEMORY_COST_FACTOR: u64 = 100;
/// The nice value of a child whose output does not go straight to a replica.
const NICE: i32 = 5;
/// Longest failure text that is sent.
const FAILURE_TEXT_BYTES: usize = 2048;
/// Bytes read from the output pipe at a time, and the capacity of that pipe.
const CHUNK_BYTES: usize = 256 << 10;
const PIPE_BYTES: usize = 1 << 20;
/// Chunks that may wait for the event loop. When the queue is full, the pipe fills and the child blocks.
const CHUNKS_MAX: usize = 8;

/// Manages the forked child that runs a job. There is at most one at a time.
#[derive(Debug, Default)]
pub struct Child {
    running: Option<RunningChild>,
    wake: Option<Arc<dyn Wake>>,
    /// Each child opens this disk anew, because the threads of its parent's disk do not exist there.
    disk: ChosenDisk,
    /// Set if children must not lower their priority, because a system call filter would kill them for it.
    keeps_priority: bool,
}

#[derive(Debug)]
struct RunningChild {
    pid: u32,
    pipe: Fd,
    received: Vec<u8>,
    facts: ChildProgress,
    failure: Option<SeamError>,
    /// Receives the chunks of the child's output. `None` if the child has no output pipe, or the pipe has ended.
    output: Option<OutputQueue>,
    /// The exit status, once the child has ended. Its process id may then belong to another process.
    exit: Option<Result<Exit, SystemError>>,
    guard: Option<Guard>,
    /// See [`oom_kills`]. The count before the fork.
    oom_kills: Option<u64>,
}

/// The output of a child that a thread has read, and that the event loop has not taken yet.
#[derive(Debug)]
pub(crate) struct OutputQueue {
    chunks: Receiver<Vec<u8>>,
    /// The bytes of these chunks, and of the one that the thread is about to add.
    bytes: Arc<AtomicUsize>,
}

impl OutputQueue {
    /// Takes the next chunk.
    pub(crate) fn try_recv(&self) -> Result<Vec<u8>, TryRecvError> {
        let chunk = self.chunks.try_recv()?;
        self.bytes.fetch_sub(chunk.len(), Ordering::Relaxed);
        Ok(chunk)
    }
}

impl Child {
    /// Starts without a child. `wake` wakes the event loop when a child has sent output. Call this before the
    /// process has much memory: it may fork.
    #[must_use]
    pub fn new(wake: Arc<dyn Wake>, disk: ChosenDisk) -> Self {
        // The answer is remembered, and takes a fork under a system call filter.
        process::may_release_memory();
        Self {
            running: None,
            wake: Some(wake),
            disk,
            keeps_priority: !process::may_change_priority(),
        }
    }

    /// Forks a child that runs `job`. Returns how long the fork took, in microseconds, and the
    /// child's process id.
    ///
    /// # Errors
    /// When a child is running already, or processes, memory or descriptors have run out.
    pub fn start(&mut self, job: &mut Job<'_>, output: Output) -> Result<(u64, u32), HostError> {
        if self.running.is_some() {
            return Err(HostError::new(
                ErrorKind::Locked,
                "a child process is running already",
            ));
        }

        let (pipe, progress) = process::pipe(PipeMode::NonBlocking)?;
        let output = match output {
            Output::None => None,
            Output::Piped => Some(process::pipe(PipeMode::Blocking)?),
        };

        let oom_kills = oom_kills();
        let begun = clock::monotonic();
        let parent = std::process::id();
        match process::fork()? {
            Forked::Parent(pid) => {
                let stopped = clock::monotonic().minus(begun);
                drop(progress);
                let output = output.map(|(from, _)| read_in_thread(from, self.wake.clone()));
                let output = match output.transpose() {
                    Ok(output) => output,
                    Err(why) => {
                        kill_and_reap(pid);
                        let message =
                            format!("cannot start the thread that reads the child's output: {why}");
                        return Err(HostError::io(message, why));
                    }
                };
                self.running = Some(RunningChild {
                    pid,
                    pipe,
                    received: Vec::new(),
                    facts: ChildProgress::default(),
                    failure: None,
                    output,
                    exit: None,
                    guard: None,
                    oom_kills,
                });
                Ok((stopped.0, pid))
            }
            Forked::Child => {
                let output = output.map(|(_, to)| to);
                // If no replica waits for the result, leave the CPU to the parent.
                if output.is_none() && !self.keeps_priority {
                    // A refusal leaves the priority as it is.
                    let _ignored = setpriority_process(None, NICE);
                }
                run_child(parent, &progress, output, self.disk, job)
            }
        }
    }

    /// Kills the running child as soon as `gauge` shows that a save must give way, in a process that may use `limit` bytes.
    pub fn watch(&mut self, gauge: MemoryGauge, limit: u64) {
        if let Some(running) = self.running.as_mut().filter(|it| it.exit.is_none()) {
            running.guard = Guard::start(running.pid, gauge, limit);
        }
    }

    /// Takes the next chunk of output, if one has arrived.
    pub fn take_output(&mut self) -> Option<Vec<u8>> {
        let output = &mut self.running.as_mut()?.output;
        match output.as_ref()?.try_recv() {
            Ok(chunk) => Some(chunk),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => {
                *output = None;
                None
            }
        }
    }

    /// The bytes of memory that hold output which was not taken yet, including the buffer for reading it.
    #[must_use]
    pub fn output_memory(&self) -> usize {
        let output = self
            .running
            .as_ref()
            .and_then(|child| child.output.as_ref());
        output.map_or(0, |queue| CHUNK_BYTES + queue.bytes.load(Ordering::Relaxed))
    }

    /// Returns the child's last progress report, and its result if it has ended. The result is returned only once: a
    /// failure immediately, a success after the caller has taken all output.
    pub fn poll_status(&mut self) -> (ChildProgress, Option<ChildEnd>) {
        let Some(running) = &mut self.running else {
            return (ChildProgress::default(), None);
        };

        if running.exit.is_none() {
            let reap = || process::reap(running.pid).transpose();
            running.exit = match &running.guard {
                Some(guard) => guard.reap(reap),
                None => reap(),
            };
        }
        running.read_progress();
        let facts = running.facts;

        let end = match running.exit {
            None => return (facts, None),
            // The caller must take the rest of the output before it learns of the success.
            Some(Ok(Exit::Code(0))) if running.output.is_some() => return (facts, None),
            Some(Ok(Exit::Code(0))) => ChildEnd::Done,
            Some(Ok(Exit::Signal(libc::SIGUSR1))) => ChildEnd::Cancelled(libc::SIGUSR1),
            Some(Ok(Exit::Signal(libc::SIGKILL))) => running.end_by_sigkill(),
            Some(Ok(Exit::Signal(signal))) => ChildEnd::Killed(signal),
            Some(Ok(Exit::Code(code))) => {
                let unreported =
                    || SeamError::new(ErrorKind::Io, format!("the child ended with code {code}"));
                ChildEnd::Failed(running.failure.take().unwrap_or_else(unreported))
            }
            Some(Err(fault)) => {
                let message = format!("cannot get the child's exit status: {fault}");
                ChildEnd::Failed(SeamError::system(message, fault))
            }
        };
        self.running = None;
        (facts, Some(end))
    }

    /// Whether `pid` is the running child's process id. Code that reaps orphaned processes must skip this child.
    #[must_use]
    pub fn has(&self, pid: u32) -> bool {
        self.running.as_ref().is_some_and(|child| child.pid == pid)
    }

    /// See [`dovetail_seam::host::ForkHost::release_child`].
    pub fn release(&mut self) -> bool {
        if let Some(running) = self.running.as_mut().filter(|it| it.exit.is_none())
            && process::kill(running.pid).is_ok()
            && process::release_memory_of(running.pid)
        {
            (running.guard, running.output) = (None, None);
            return false;
        }
        self.kill();
        true
    }

    /// Kills the child, if one is running, and waits for its end.
    pub fn kill(&mut self) {
        if let Some(running) = self.running.take()
            && running.exit.is_none()
        {
            drop(running.guard);
            kill_and_reap(running.pid);
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
    }
}

impl RunningChild {
    /// Tells the SIGKILL of its guard or of the kernel from that of an operator.
    fn end_by_sigkill(&self) -> ChildEnd {
        let shortage = self.guard.as_ref().and_then(Guard::shortage);
        if shortage.is_some() || oom_kills() > self.oom_kills {
            return ChildEnd::OutOfMemory(shortage);
        }
        ChildEnd::Killed(libc::SIGKILL)
    }

    /// Reads all messages that are in the progress pipe.
    fn read_progress(&mut self) {
        let mut chunk = [0; 4096];
        while let Ok(len @ 1..) = file::read(self.pipe.as_fd(), &mut chunk) {
            self.received.extend_from_slice(&chunk[..len]);
        }

        while let Some((message, rest)) = self.received.split_first_chunk::<MESSAGE_BYTES>() {
            let [keys, cow_bytes, time] = std::array::from_fn(|index| {
                let bytes = message[index * 8..][..8].try_into();
                u64::from_le_bytes(bytes.expect("a message has three words"))
            });

            // A failure report has the index of the error kind in place of the time, and the text of
            // the error follows.
            if keys == FAILURE_MARK {
                let kind = usize::try_from(time)
                    .ok()
                    .and_then(|index| ErrorKind::ALL.get(index));
                let kind = kind.copied().unwrap_or(ErrorKind::Io);
                self.failure = Some(SeamError::new(kind, String::from_utf8_lossy(rest)));
                return;
            }

            let [_, peak_cow_bytes] = self.facts.cow_bytes;
            self.facts = ChildProgress {
                keys,
                cow_bytes: [cow_bytes, peak_cow_bytes.max(cow_bytes)],
                reported_at: Micros(time),
            };
            self.received.drain(..MESSAGE_BYTES);
        }
    }
}

/// Kills the child `pid`, if it still runs, and waits for its end.
pub(crate) fn kill_and_reap(pid: u32) {
    // Both calls fail only if the child has ended already.
    let _ignored = process::kill(pid);
    let _ignored = process::wait_for(pid);
}

/// Starts a thread that reads the output of a child, and wakes the event loop for each piece and for the end.
pub(crate) fn read_in_thread(from: Fd, wake: Option<Arc<dyn Wake>>) -> io::Result<OutputQueue> {
    let (sender, chunks) = sync_channel(CHUNKS_MAX);
    let bytes = Arc::new(AtomicUsize::new(0));
    let queued = Arc::clone(&bytes);
    let work = move || {
        let wake = || wake.iter().for_each(|wake| wake.wake());
        read_all(&from, &sender, &queued, &wake);
        drop(sender);
        wake();
    };
    cpus::spawn_background("child-output", Box::new(work))?;
    Ok(OutputQueue { chunks, bytes })
}

/// Passes on the output of the child until the pipe ends or the receiver is dropped.
fn read_all(from: &Fd, to: &SyncSender<Vec<u8>>, queued: &AtomicUsize, wake: &dyn Fn()) {
    process::grow_pipe(from, PIPE_BYTES);
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        // Treat a read error like the end of the output: the exit status says what went wrong.
        let Ok(len @ 1..) = retry_interrupted(|| file::read(from.as_fd(), &mut buffer)) else {
            return;
        };
        // A chunk has no spare capacity, and is counted before it is allocated. Memory that is not counted here would
        // count towards `maxmemory`, and evict keys.
        queued.fetch_add(len, Ordering::Relaxed);
        if to.send(buffer[..len].to_vec()).is_err() {
            return;
        }
        wake();
    }
}

/// Sets up a newly forked child: it dies with its parent, and closes all descriptors but `kept` and the standard
/// ones.
pub(crate) fn become_child(parent: u32, kept: &[BorrowedFd<'_>]) {
    process::end_with_parent(parent);
    // The child also works with the handlers of its parent.
    let _ignored = signal::restore();
    process::close_all_except(kept);
}

/// A child has no event loop to wake.
struct NoEventLoop;

impl Wake for NoEventLoop {
    fn wake(&self) {}
}

/// Runs `job` in the child and exits. `progress` and `output` are the child's ends of the pipes.
fn run_child(
    parent: u32,
    progress: &Fd,
    output: Option<Fd>,
    disk: ChosenDisk,
    job: &mut Job<'_>,
) -> ! {
    let mut kept = vec![progress.as_fd()];
    kept.extend(output.as_ref().map(AsFd::as_fd));
    become_child(parent, &kept);

    let mut reporter = PipeReporter {
        progress,
        output: output.as_ref(),
        keys: 0,
        cow_bytes: 0,
        progress_due: Micros::default(),
        memory_due: Micros::default(),
    };

    // A panic must not unwind into the code that has called `fork`.
    let done = catch_unwind(AssertUnwindSafe(|| {
        // The end of the process closes its files.
        let disk = ManuallyDrop::new(disk.open(Arc::new(NoEventLoop)));
        job(&mut *disk.borrow_mut(), &mut reporter)
    }));
    let done =
        done.unwrap_or_else(|_| Err(SeamError::new(ErrorKind::Io, "the child process panicked")));

    reporter.measure_memory();
    reporter.send_progress();
    // Report a failure as the index of its kind in `ErrorKind::ALL`, and its text.
    if let Err(why) = &done {
        let code = ErrorKind::ALL
            .iter()
            .take_while(|&&kind| kind != why.kind())
            .count();
        let text = why.message().as_bytes();
        let text = &text[..text.len().min(FAILURE_TEXT_BYTES)];
        reporter.write_message(FAILURE_MARK, code as u64, text);
    }
    process::exit_now(i32::from(done.is_err()))
}

/// Reports from the child to its parent.
struct PipeReporter<'p> {
    progress: &'p Fd,
    output: Option<&'p Fd>,
    keys: u64,
    cow_bytes: u64,
    progress_due: Micros,
    memory_due: Micros,
}

impl PipeReporter<'_> {
    fn measure_memory(&mut self) {
        let begun = clock::monotonic();
        self.cow_bytes = process::private_dirty_bytes();
        let ended = clock::monotonic();
        let cost = ended.minus(begun).0.saturating_mul(MEMORY_COST_FACTOR);
        self.memory_due = ended.plus(MEMORY_EVERY.max(Micros(cost)));
    }

    fn send_progress(&mut self) {
        self.write_message(self.keys, clock::monotonic().0, &[]);
    }

    fn write_message(&self, first: u64, last: u64, text: &[u8]) {
        let mut bytes = Vec::with_capacity(MESSAGE_BYTES + text.len());
        for word in [first, self.cow_bytes, last] {
            bytes.extend_from_slice(&word.to_le_bytes());
        }
        bytes.extend_from_slice(text);
        // A pipe write of up to 512 bytes is atomic. Only a failure is longer, and no message follows it.
        // If the pipe is full, the report is lost; the next one replaces it.
        let _ignored = file::write(self.progress.as_fd(), &bytes);
    }
}

impl ProgressReporter for PipeReporter<'_> {
    fn outlive_parent(&mut self) {
        process::outlive_parent();
    }

    fn begin_rewrite(&mut self) {
        cpus::enter(Part::Rewrite);
    }

    fn report_keys(&mut self, keys: u64) {
        self.keys = keys;
        let now = clock::monotonic();
        if now >= self.memory_due {
            self.measure_memory();
        }
        if now >= self.progress_due {
            self.progress_due = now.plus(PROGRESS_EVERY);
            self.send_progress();
        }
    }

    fn pause(&mut self, micros: u64) {
        // Unlike `clock::sleep_for`, this sleeps on after the signals with which a portable build watches the parent.
        std::thread::sleep(std::time::Duration::from_micros(micros));
    }

    fn owns_memory(&self) -> bool {
        true
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), SeamError> {
        let to = self
            .output
            .ok_or_else(|| SeamError::unsupported("the job was started without an output pipe"))?;
        file::write_all(to.as_fd(), bytes).map_err(SeamError::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_seam::disk::Disk;
    use libc::SIGKILL;

    fn end_of(child: &mut Child) -> (ChildProgress, ChildEnd) {
        loop {
            if let (facts, Some(end)) = child.poll_status() {
                return (facts, end);
            }
            std::thread::yield_now();
        }
    }

    #[test]
    fn child_runs_its_job_and_reports_progress() {
        let mut child = Child::default();
        let job = &mut |_: &mut dyn Disk, reporter: &mut dyn ProgressReporter| {
            reporter.report_keys(17);
            Ok(())
        };
        child.start(job, Output::None).unwrap();
        let (facts, end) = end_of(&mut child);
        assert_eq!((facts.keys, end), (17, ChildEnd::Done));
        assert_eq!(facts.cow_bytes[1] == 0, crate::sys::IS_PORTABLE);
    }

    #[test]
    fn failed_job_reports_its_reason() {
        let mut child = Child::default();
        let error = SeamError::new(ErrorKind::UnreadableValue, "no value");
        let job = &mut |_: &mut dyn Disk, _: &mut dyn ProgressReporter| Err(error.clone());
        child.start(job, Output::None).unwrap();
        assert!(child.start(&mut |_, _| Ok(()), Output::None).is_err());
        let (_, end) = end_of(&mut child);
        assert_eq!(end, ChildEnd::Failed(error));
    }

    #[test]
    fn killed_child_is_reported_with_its_signal() {
        let mut child = Child::default();
        let job = &mut |_: &mut dyn Disk, reporter: &mut dyn ProgressReporter| {
            reporter.pause(60_000_000);
            Ok(())
        };
        let (_, pid) = child.start(job, Output::None).unwrap();
        process::kill(pid).unwrap();
        let (_, end) = end_of(&mut child);
        assert_eq!(end, ChildEnd::Killed(SIGKILL));
        child.start(&mut |_, _| Ok(()), Output::None).unwrap();
        child.kill();
        assert_eq!(child.poll_status(), (ChildProgress::default(), None));
    }

    #[test]
    fn released_child_makes_room_for_the_next_one() {
        let mut child = Child::default();
        let job = &mut |_: &mut dyn Disk, reporter: &mut dyn ProgressReporter| {
            reporter.pause(600_000_000);
            Ok(())
        };
        child.start(job, Output::Piped).unwrap();
        if !child.release() {
            assert_ne!(end_of(&mut child).1, ChildEnd::Done);
        }
        child.start(&mut |_, _| Ok(()), Output::None).unwrap();
    }

    #[test]
    fn watched_child_is_killed_if_no_memory_is_free() {
        let mut child = Child::default();
        let job = &mut |_: &mut dyn Disk, reporter: &mut dyn ProgressReporter| {
            reporter.pause(600_000_000);
            Ok(())
        };
        child.start(job, Output::None).unwrap();
        child.watch(MemoryGauge::exhausted(), 1 << 30);
        std::assert_matches!(end_of(&mut child).1, ChildEnd::OutOfMemory(Some(_)));
    }

    #[test]
    fn end_of_child_is_reported_after_all_output_was_taken() {
        let mut child = Child::default();
        let all: Vec<u8> = (0..5_000_000_u32).map(|n| n.to_le_bytes()[1]).collect();
        let job = &mut |_: &mut dyn Disk, reporter: &mut dyn ProgressReporter| reporter.send(&all);
        child.start(job, Output::Piped).unwrap();
        let mut taken = Vec::new();
        let end = loop {
            match child.take_output() {
                Some(chunk) => taken.extend(chunk),
                None => std::thread::yield_now(),
            }
            if let (_, Some(end)) = child.poll_status() {
                break end;
            }
        };
        assert_eq!(end, ChildEnd::Done);
        assert!(taken == all);
    }

    #[test]
    fn queued_output_is_counted_and_has_no_spare_capacity() {
        let mut child = Child::default();
        let job = &mut |_: &mut dyn Disk, reporter: &mut dyn ProgressReporter| {
            reporter.send(&[1; 100])?;
            reporter.pause(600_000_000);
            Ok(())
        };
        child.start(job, Output::Piped).unwrap();
        while child.output_memory() == CHUNK_BYTES {
            std::thread::yield_now();
        }
        assert_eq!(child.output_memory(), CHUNK_BYTES + 100);
        let chunk = std::iter::repeat_with(|| child.take_output())
            .flatten()
            .next();
        assert_eq!(chunk.map(|chunk| chunk.capacity()), Some(100));
        assert_eq!(child.output_memory(), CHUNK_BYTES);
        child.kill();
        assert_eq!(child.output_memory(), 0);
    }

    #[test]
    fn child_with_a_full_output_pipe_can_be_killed() {
        let mut child = Child::default();
        let job = &mut |_: &mut dyn Disk, reporter: &mut dyn ProgressReporter| {
            let chunk = vec![0; 1 << 20];
            (0..1000).try_for_each(|_| reporter.send(&chunk))
        };
        child.start(job, Output::Piped).unwrap();
        while child.take_output().is_none() {
            std::thread::yield_now();
        }
        child.kill();
        assert_eq!(child.poll_status(), (ChildProgress::default(), None));
    }
}
