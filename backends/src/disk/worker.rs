//! A thread that syncs and closes files and does other jobs, one after the other, and wakes the event loop
//! when an fsync or a job of the engine has ended.
//!
//! Shape: a queue behind a lock and a condition variable; the first job starts the thread. Each file
//! has at most one fsync queued or running. Requests that arrive meanwhile are merged into one, which
//! is queued when the first sync has ended.

use super::{OpenFile, sync_now};
use crate::lock;
use crate::sys::cpus::spawn_background;
use crate::sys::retry_interrupted;
use dovetail_seam::disk::{DiskJob, FileId, FinishedSync, Sync};
use dovetail_seam::poller::Wake;
use std::collections::VecDeque;
use std::fmt;

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// How often a caller that waits for the worker thread checks whether that thread has panicked.
const PANIC_CHECK_EVERY: Duration = Duration::from_millis(100);

/// A request to sync one open file on the worker thread.
#[derive(Debug)]
pub(super) struct SyncRequest {
    pub(super) file: FileId,
    pub(super) open: Arc<OpenFile>,
    pub(super) what: Sync,
    pub(super) len: u64,
}

impl SyncRequest {
    fn run(&self) -> FinishedSync {
        FinishedSync {
            file: self.file,
            len: self.len,
            result: retry_interrupted(|| sync_now(&self.open.fd, self.what)),
        }
    }

    /// Merges a later request for the same file into this one.
    fn merge(&mut self, later: Self) {
        if later.what == Sync::All {
            self.what = Sync::All;
        }
        self.len = later.len;
    }
}

pub(super) enum Job {
    Sync(SyncRequest),
    Close(Arc<OpenFile>),
    Other(DiskJob),
}

/// Wakes the event loop after an fsync or a job. All handles to the file system share it. Get it before the engine owns
/// the disk.
#[derive(Clone, Debug, Default)]
pub struct DiskWaker(Arc<Mutex<WakerState>>);

#[derive(Debug, Default)]
struct WakerState {
    wake: Option<Arc<dyn Wake>>,
    /// Set if an fsync or a job has ended before there was a waker.
    is_late: bool,
}

impl DiskWaker {
    fn wake(&self) {
        let mut state = lock(&self.0);
        match &state.wake {
            Some(wake) => wake.wake(),
            None => state.is_late = true,
        }
    }

    /// Sets the waker, and calls it at once if an fsync or a job has ended already.
    pub fn set(&self, wake: Arc<dyn Wake>) {
        let mut state = lock(&self.0);
        if std::mem::take(&mut state.is_late) {
            wake.wake();
        }
        state.wake = Some(wake);
    }
}

/// Syncs that have ended and were not yet reported. Clones share the queue.
#[derive(Clone, Debug)]
pub(super) struct FinishedSyncs {
    queue: Arc<Mutex<VecDeque<FinishedSync>>>,
    pub(super) waker: DiskWaker,
}

impl FinishedSyncs {
    pub(super) fn new(waker: DiskWaker) -> Self {
        Self {
            queue: Arc::default(),
            waker,
        }
    }

    /// Queues the result of an fsync, and wakes the event loop.
    pub(super) fn push(&self, end: FinishedSync) {
        lock(&self.queue).push_back(end);
        self.waker.wake();
    }

    /// Takes the oldest sync result.
    pub(super) fn pop(&self) -> Option<FinishedSync> {
        lock(&self.queue).pop_front()
    }
}

/// The jobs, shared between the disk and the thread.
#[derive(Default)]
struct JobQueue {
    state: Mutex<JobQueueState>,
    job_added: Condvar,
    all_done: Condvar,
}

#[derive(Default)]
struct JobQueueState {
    jobs: VecDeque<Job>,
    is_running: bool,
    /// Each file with a queued or running fsync, and its next fsync if one was requested since.
    syncing: Vec<(FileId, Option<SyncRequest>)>,
    is_closing: bool,
    /// Whether a caller of [`Worker::finish_within`] waits. A notification costs a system call even if nobody does.
    is_awaited: bool,
}

impl JobQueueState {
    /// Queues a job. While a file has an fsync queued or running, further ones merge into one that follows it.
    fn enqueue(&mut self, job: Job) {
        let Job::Sync(request) = job else {
            self.jobs.push_back(job);
            return;
        };
        match self
            .syncing
            .iter_mut()
            .find(|(file, _)| *file == request.file)
        {
            Some((_, Some(again))) => again.merge(request),
            Some((_, none)) => *none = Some(request),
            None => {
                self.syncing.push((request.file, None));
                self.jobs.push_back(Job::Sync(request));
            }
        }
    }

    /// Called when an fsync of `file` has ended. Queues the next fsync of that file, if one was requested meanwhile.
    fn sync_finished(&mut self, file: FileId) {
        let index = self
            .syncing
            .iter()
            .position(|(syncing, _)| *syncing == file);
        if let Some(again) = index.and_then(|index| self.syncing.swap_remove(index).1) {
            self.enqueue(Job::Sync(again));
        }
    }
}

/// A background thread for disk jobs, and its queue.
pub(super) struct Worker {
    name: &'static str,
    queue: Arc<JobQueue>,
    finished_syncs: FinishedSyncs,
    thread: Option<JoinHandle<()>>,
    /// The id of the process that started the thread. A forked child has another id, and lacks the thread.
    process: u32,
}

impl fmt::Debug for Worker {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name)
    }
}

impl Worker {
    /// A worker whose thread has not started yet.
    pub(super) fn new(name: &'static str, finished_syncs: FinishedSyncs) -> Self {
        Self {
            name,
            queue: Arc::default(),
            finished_syncs,
            thread: None,
            process: 0,
        }
    }

    /// Whether the worker thread has started. Always false in a child that was forked after the start.
    pub(super) fn is_running(&self) -> bool {
        self.thread.is_some() && self.process == std::process::id()
    }

    /// Queues a job, or runs it here if no thread can be started.
    pub(super) fn submit(&mut self, job: Job) {
        lock(&self.queue.state).enqueue(job);
        if self.is_running() || self.start() {
            self.queue.job_added.notify_one();
        } else {
            lock(&self.queue.state).is_closing = true;
            run_jobs(&self.queue, &self.finished_syncs);
            lock(&self.queue.state).is_closing = false;
        }
    }

    /// Waits until all jobs are done, or the thread has panicked.
    pub(super) fn finish(&self) {
        let has_thread = || {
            let thread = self.thread.as_ref().filter(|_| self.is_running());
            thread.is_some_and(|thread| !thread.is_finished())
        };
        while has_thread() && !self.finish_within(PANIC_CHECK_EVERY) {}
    }

    /// Waits until all jobs are done, and returns false if that takes longer than `timeout`.
    pub(super) fn finish_within(&self, timeout: Duration) -> bool {
        let is_busy = |state: &mut JobQueueState| {
            state.is_awaited = state.is_running || !state.jobs.is_empty();
            state.is_awaited
        };
        let state = lock(&self.queue.state);
        let woken = self
            .queue
            .all_done
            .wait_timeout_while(state, timeout, is_busy);
        !woken.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    fn start(&mut self) -> bool {
        let queue = Arc::clone(&self.queue);
        let finished_syncs = self.finished_syncs.clone();
        let work = move || run_jobs(&queue, &finished_syncs);
        self.thread = spawn_background(self.name, Box::new(work)).ok();
        self.process = std::process::id();
        self.thread.is_some()
    }
}

impl Drop for Worker {
    /// Waits until the thread has done all jobs. In a forked child there is no thread to wait for.
    fn drop(&mut self) {
        if !self.is_running() {
            std::mem::forget(self.thread.take());
            return;
        }
        lock(&self.queue.state).is_closing = true;
        self.queue.job_added.notify_one();
        if let Some(thread) = self.thread.take() {
            // The panic hook has reported a panicked thread already.
            drop(thread.join());
        }
    }
}

/// Runs jobs until the queue is closed and empty.
fn run_jobs(queue: &JobQueue, finished_syncs: &FinishedSyncs) {
    let mut state = lock(&queue.state);
    loop {
        let Some(job) = state.jobs.pop_front() else {
            if std::mem::take(&mut state.is_awaited) {
                queue.all_done.notify_all();
            }
            if state.is_closing {
                return;
            }
            state = queue
                .job_added
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
            continue;
        };

        state.is_running = true;
        drop(state);
        match job {
            Job::Sync(request) => {
                let end = request.run();
                // First queue the next fsync of this file, then report the end: the report wakes the event
                // loop, which may request another sync.
                lock(&queue.state).sync_finished(end.file);
                finished_syncs.push(end);
            }
            Job::Close(open) => drop(open),
            Job::Other(job) => {
                job();
                finished_syncs.waker.wake();
            }
        }

        state = lock(&queue.state);
        state.is_running = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn a_limited_wait_ends_with_the_job_or_with_its_timeout() {
        let mut worker = Worker::new("test", FinishedSyncs::new(DiskWaker::default()));
        let (release, released) = mpsc::channel();
        worker.submit(Job::Other(Box::new(move || released.recv().unwrap())));
        assert!(!worker.finish_within(Duration::from_millis(1)));

        release.send(()).unwrap();
        assert!(worker.finish_within(Duration::from_secs(600)));
    }
}
