//! The limits that end a case when a backend never does what the case waits for.

use dovetail_tests::setup::by_depth;
use std::panic::resume_unwind;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// The longest real time that a case waits for one event.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Bounds a loop whose end depends on the backend. The loop calls [`Self::step`] in each iteration.
#[derive(Debug)]
pub(crate) struct Wait<'a> {
    what: &'a str,
    began: Instant,
    steps: u64,
    steps_max: u64,
}

impl<'a> Wait<'a> {
    /// A wait of at most [`TIMEOUT`]. `what` is the expected event, such as "the save ends".
    pub(crate) fn until(what: &'a str) -> Self {
        Self {
            what,
            began: Instant::now(),
            steps: 0,
            steps_max: u64::MAX,
        }
    }

    /// Also limits the steps. A loop that waits for no thread then fails at once, and before it has filled the memory.
    pub(crate) fn in_steps(self, steps_max: u64) -> Self {
        Self { steps_max, ..self }
    }

    #[track_caller]
    pub(crate) fn step(&mut self) {
        self.step_showing(String::new);
    }

    /// Like [`Self::step`]. A failure also shows the result of `state`.
    #[track_caller]
    pub(crate) fn step_showing(&mut self, state: impl FnOnce() -> String) {
        let waited = self.began.elapsed();
        assert!(
            self.steps < self.steps_max && waited < TIMEOUT,
            "gave up waiting until {}, after {} steps in {waited:.1?}. {}",
            self.what,
            self.steps,
            state()
        );
        self.steps += 1;
    }
}

/// Runs a whole case, and fails if it does not end. No [`Wait`] can notice a call to the backend that never returns.
pub(crate) fn within_time_limit(case: impl FnOnce() + Send + 'static) {
    // The longest cases must fit, also in an emulator or with a sanitizer.
    within(Duration::from_secs(60 * by_depth(10, 30)), case);
}

fn within(limit: Duration, case: impl FnOnce() + Send + 'static) {
    let (running, ended) = mpsc::channel::<()>();
    let name = thread::current().name().unwrap_or("case").to_owned();
    let thread = thread::Builder::new().name(name).spawn(move || {
        // A return and a panic both drop the sender.
        let _running = running;
        case();
    });

    // A thread that hangs cannot be stopped. It ends with the process.
    assert!(
        ended.recv_timeout(limit) != Err(RecvTimeoutError::Timeout),
        "the case has not ended after {limit:?}: a call to the backend blocks, or never ends"
    );
    if let Err(panic) = thread.unwrap().join() {
        resume_unwind(panic);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "a call to the backend blocks")]
    fn a_case_that_blocks_fails() {
        let (_silent, receiver) = mpsc::channel::<()>();
        within(Duration::from_millis(1), move || {
            receiver.recv().unwrap_or_default();
        });
    }
}
