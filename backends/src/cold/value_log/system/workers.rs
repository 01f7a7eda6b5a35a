//! Threads that run requests with ordinary system calls.

use super::super::io::{IoResult, Operation, Request};
use super::folder::Folder;
use crate::lock;
use crate::sys::cpus::spawn_background;
use crate::sys::direct::DirectFile;
use crate::sys::file_ring::{Transfer, Transferable};
use dovetail_seam::poller::Wake;
use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;

/// A request with its open file, if it has one.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) request: Request,
    pub(super) file: Option<Arc<DirectFile>>,
}

impl Transferable for Job {
    fn transfer(&mut self) -> Option<(BorrowedFd<'_>, u64, Transfer<'_>)> {
        let (offset, transfer) = match &mut self.request.operation {
            Operation::Read(offset, buffer) => (*offset, Transfer::Read(buffer)),
            Operation::Write(offset, buffer) => (*offset, Transfer::Write(buffer)),
            _ => return None,
        };
        Some((self.file.as_ref()?.file().as_fd(), offset, transfer))
    }
}

/// The directory in which the threads run the requests, and the way back for the results.
#[derive(Clone)]
pub(super) struct WorkerContext {
    pub(super) folder: Arc<Folder>,
    pub(super) results: Sender<(Job, IoResult)>,
    /// A thread wakes both of these after each result.
    pub(super) wakes: [Arc<dyn Wake>; 2],
}

/// The jobs that no thread has taken yet.
#[derive(Debug, Default)]
struct Queue {
    /// The jobs, and whether the threads must end when none is left.
    state: Mutex<(VecDeque<Job>, bool)>,
    changed: Condvar,
}

impl Queue {
    /// Waits for a job. Returns `None` when the thread must end.
    fn next(&self) -> Option<Job> {
        let state = lock(&self.state);
        let state = self
            .changed
            .wait_while(state, |(jobs, ends)| jobs.is_empty() && !*ends);
        state.unwrap_or_else(PoisonError::into_inner).0.pop_front()
    }
}

/// Some threads with one queue. Dropping them waits for all jobs.
#[derive(Debug)]
pub(super) struct Workers {
    queue: Arc<Queue>,
    threads: Vec<JoinHandle<()>>,
}

impl Workers {
    pub(super) fn start(
        name: &str,
        count: usize,
        context: &WorkerContext,
    ) -> std::io::Result<Self> {
        let mut workers = Self {
            queue: Arc::default(),
            threads: Vec::new(),
        };
        for _ in 0..count {
            let queue = Arc::clone(&workers.queue);
            let context = context.clone();
            let thread = spawn_background(name, Box::new(move || work(&queue, &context)))?;
            workers.threads.push(thread);
        }
        Ok(workers)
    }

    pub(super) fn give(&self, job: Job) {
        lock(&self.queue.state).0.push_back(job);
        self.queue.changed.notify_one();
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        lock(&self.queue.state).1 = true;
        self.queue.changed.notify_all();
        for thread in self.threads.drain(..) {
            let _ignored = thread.join();
        }
    }
}

fn work(queue: &Queue, context: &WorkerContext) {
    while let Some(mut job) = queue.next() {
        let result = context.folder.run(&mut job.request, &mut job.file);
        // If the receiver is gone, nothing waits for the result.
        let _ignored = context.results.send((job, result));
        context.wakes.iter().for_each(|wake| wake.wake());
    }
}
