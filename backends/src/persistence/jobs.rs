//! Runs one job at a time on a background I/O thread, and keeps its result for the event loop.

use dovetail_base::Micros;
use dovetail_seam::disk::Disk;
use std::sync::{Arc, Mutex};

/// Runs jobs that return a `T`. The end of a job wakes the event loop.
#[derive(Debug)]
pub(super) struct Jobs<T> {
    disk: Box<dyn Disk + Send>,
    result: Arc<Mutex<Option<T>>>,
    is_running: bool,
}

impl<T: Send + 'static> Jobs<T> {
    pub(super) fn new(disk: Box<dyn Disk + Send>) -> Self {
        Self {
            disk,
            result: Arc::default(),
            is_running: false,
        }
    }

    /// Another handle to the disk, for a job.
    pub(super) fn new_handle(&self) -> Box<dyn Disk + Send> {
        self.disk.new_handle()
    }

    /// Whether a job has started, and its result has not been taken yet.
    pub(super) const fn is_running(&self) -> bool {
        self.is_running
    }

    /// Starts a job. Some disks run it at once.
    pub(super) fn start(&mut self, job: impl FnOnce() -> T + Send + 'static) {
        debug_assert!(!self.is_running, "the last result would be lost");
        self.is_running = true;
        let slot = Arc::clone(&self.result);
        self.disk.start_job(Box::new(move || {
            let result = job();
            *crate::lock(&slot) = Some(result);
        }));
    }

    /// The result of the job, if it has ended.
    pub(super) fn take_result(&mut self) -> Option<T> {
        if !self.is_running {
            return None;
        }
        let result = crate::lock(&self.result).take();
        self.is_running = result.is_none();
        result
    }

    /// Gives the running job up to `timeout` to end.
    pub(super) fn wait_briefly(&mut self, timeout: Micros) {
        self.disk.finish_jobs_within(timeout);
    }

    /// Waits until the running job has ended. Returns false if it has left no result, because it has panicked.
    pub(super) fn wait(&mut self) -> bool {
        if !self.is_running {
            return true;
        }
        self.disk.finish_jobs();
        self.result.lock().is_ok_and(|slot| slot.is_some())
    }
}
