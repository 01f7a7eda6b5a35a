//! Work in the background, and waiting for a condition.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};

/// The pause between two checks of a condition.
const PAUSE: Duration = Duration::from_millis(5);

/// A thread that runs until it is asked to stop.
#[derive(Debug)]
pub(crate) struct Worker<T> {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<T>>,
}

impl<T: Send + 'static> Worker<T> {
    /// Starts the thread. `work` must check the flag regularly and return when it is set.
    pub(crate) fn start(work: impl FnOnce(&AtomicBool) -> Result<T> + Send + 'static) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&stop);
        let thread = thread::spawn(move || work(&stop_flag));
        Self { stop, thread }
    }

    /// Whether the thread has ended. If it was not asked to stop, it has failed.
    pub(crate) fn is_finished(&self) -> bool {
        self.thread.is_finished()
    }

    /// Tells the thread to stop, and does not wait for it.
    pub(crate) fn ask_to_stop(&self) {
        self.stop.store(true, Ordering::SeqCst);
    }

    /// Stops the thread and returns the result of its work.
    pub(crate) fn finish(self) -> Result<T> {
        self.ask_to_stop();
        let ended = self.thread.join();
        ended.map_err(|_| anyhow!("a thread of the load generator has panicked"))?
    }
}

/// Polls a condition until it holds. `otherwise` describes the failure for the error message after a timeout.
pub(crate) fn wait_until(
    timeout: Duration,
    otherwise: &str,
    mut holds: impl FnMut() -> Result<bool>,
) -> Result<()> {
    let deadline = Instant::now() + timeout;
    while !holds().with_context(|| otherwise.to_owned())? {
        let seconds = timeout.as_secs();
        ensure!(Instant::now() < deadline, "{otherwise} after {seconds} s");
        thread::sleep(PAUSE);
    }
    Ok(())
}
