//! Waits for a condition by polling it until a deadline, instead of sleeping for a fixed time.

use std::io::{self, ErrorKind};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// The longest time for anything that should happen soon, with an unoptimized server on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Calls `check` until it returns a value. `what` names the expected event in the error.
///
/// # Errors
/// When the deadline passes, or at once when `check` fails.
pub fn until<T>(what: &str, mut check: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = check()? {
            return Ok(found);
        }
        if Instant::now() > deadline {
            bail!("timed out after {} s: {what}", TIMEOUT.as_secs());
        }
        thread::sleep(Duration::from_millis(2));
    }
}

/// Repeats a blocking call, such as `read`, as long as a signal interrupts it. `read_exact` and `io::copy` do that
/// themselves.
///
/// # Errors
/// Any other error of the call.
pub fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}

/// Makes up to ten attempts. For servers of other projects that need long after a failure: they wait for the one that has
/// failed, elect a leader, and begin again.
///
/// # Errors
/// That of the last attempt.
pub fn patiently<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    for _ in 1..10 {
        if let Ok(done) = attempt() {
            return Ok(done);
        }
    }
    attempt()
}
