//! Writes to the server's log while the event loop is blocked, if `watchdog-period` is set. The engine logs a slow
//! command only when it ends, so a command that never ends would leave no trace.
//!
//! Shape: a thread wakes the event loop, waits for the period, and checks whether the loop has begun an iteration.

use crate::logging::Log;
use dovetail_backends::sys::cpus::{self, Part};
use dovetail_backends::sys::eventfd::Waker;
use dovetail_seam::log_event;
use dovetail_seam::poller::Wake as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// A counter that the event loop raises before and after each wait. If it stops rising, the loop is blocked.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heartbeat(Arc<AtomicU64>);

impl Heartbeat {
    /// Notes that the event loop is running. Only the event loop calls this.
    pub(crate) fn beat(&self) {
        let count = self.0.load(Ordering::Relaxed);
        self.0.store(count.wrapping_add(1), Ordering::Relaxed);
    }

    fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The thread that detects a blocked event loop. It runs only while `watchdog-period` is not 0.
#[derive(Debug)]
pub(crate) struct Watchdog {
    heartbeat: Heartbeat,
    waker: Arc<Waker>,
    period_ms: u32,
    /// Dropping this sender ends the thread.
    thread: Option<Sender<()>>,
}

impl Watchdog {
    pub(crate) const fn new(heartbeat: Heartbeat, waker: Arc<Waker>) -> Self {
        Self {
            heartbeat,
            waker,
            period_ms: 0,
            thread: None,
        }
    }

    /// Sets the period from now on; 0 stops the watchdog.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub(crate) fn set_period(&mut self, period_ms: u32, log: &Log) -> io::Result<()> {
        if period_ms == self.period_ms {
            return Ok(());
        }

        // Dropping the sender ends the old thread.
        self.thread = None;
        self.period_ms = 0;
        if period_ms == 0 {
            return Ok(());
        }

        let (thread, end) = channel();
        let heartbeat = self.heartbeat.clone();
        let log = log.clone();
        let waker = Arc::clone(&self.waker);
        std::thread::Builder::new()
            .name("watchdog".to_owned())
            .spawn(move || {
                cpus::enter(Part::Background);
                watch(period_ms, &heartbeat, &waker, &log, &end);
            })?;

        self.thread = Some(thread);
        self.period_ms = period_ms;
        Ok(())
    }
}

/// Watches the event loop until the sender of `end` is dropped. Reports each stall once.
fn watch(period_ms: u32, heartbeat: &Heartbeat, waker: &Waker, log: &Log, end: &Receiver<()>) {
    let mut reported = None;
    loop {
        let before = heartbeat.count();
        // Wake the loop: an idle loop would sleep for longer than the period, and look blocked.
        waker.wake();
        let ended = end.recv_timeout(Duration::from_millis(period_ms.into()));
        if ended != Err(RecvTimeoutError::Timeout) {
            return;
        }

        if heartbeat.count() == before && reported != Some(before) {
            reported = Some(before);
            let line = format!(
                "WATCHDOG TIMER EXPIRED: the server has been blocked for more than {period_ms} ms. If a command is \
                 the cause, it will be logged when it finishes"
            );
            log.line(log_event::SERVER_BLOCKED, &line);
        }
    }
}
