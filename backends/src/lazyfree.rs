//! Lazy free: a thread that frees large values and flushed databases, so that the event loop does not spend time on them.

use crate::sys::alloc::{self, Account};
use crate::sys::cpus::spawn_background;
use crate::sys::eventfd::Waker;
use dovetail_seam::poller::Wake as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

type Garbage = Box<dyn Send>;

/// The thread purges the allocator each time it has freed this many bytes,
const PURGED_BYTES_MIN: usize = 8 << 20;
/// or the used memory divided by this, if that is more.
const PURGED_SHARE: usize = 16;
/// But not more often than this, unless half of the data has gone. A client that keeps replacing a large value reuses the pages,
/// and would fault them in again each time.
const PURGE_PERIOD: Duration = Duration::from_secs(1);

/// Returns what the thread has freed to the kernel. The allocator keeps freed pages for ten seconds, and new keys rarely fit into
/// them. A refill would need the memory of both the old and the new data.
struct Purger {
    freed_bytes: usize,
    /// The most memory that was in use before one of those frees.
    peak_bytes: usize,
    not_before: Instant,
}

impl Purger {
    fn new() -> Self {
        Self {
            freed_bytes: 0,
            peak_bytes: 0,
            not_before: Instant::now(),
        }
    }

    fn is_worthwhile(&self) -> bool {
        self.freed_bytes >= PURGED_BYTES_MIN.max(Account::PROCESS.used() / PURGED_SHARE)
    }

    fn purge(&mut self) {
        alloc::purge();
        *self = Self::new();
        self.not_before += PURGE_PERIOD;
    }

    /// Waits for the next value, and meanwhile makes up for a purge that would have come too early.
    fn receive(&mut self, queue: &Receiver<Garbage>) -> Option<Garbage> {
        if self.is_worthwhile() {
            match queue.recv_timeout(self.not_before.saturating_duration_since(Instant::now())) {
                Err(RecvTimeoutError::Timeout) => self.purge(),
                received => return received.ok(),
            }
        }
        queue.recv().ok()
    }

    fn free(&mut self, garbage: Garbage) {
        self.peak_bytes = self.peak_bytes.max(Account::PROCESS.used());
        self.freed_bytes += alloc::drop_and_count(garbage);

        let is_half_gone = Account::PROCESS.used() < self.peak_bytes / 2;
        if self.is_worthwhile() && (is_half_gone || Instant::now() >= self.not_before) {
            self.purge();
        }
    }
}

/// The queue of the thread that frees large values. The thread starts with the first value and never ends.
#[derive(Debug)]
pub struct Lazyfree {
    queue: Option<Sender<Garbage>>,
    /// The number of values that are queued or being freed.
    pending: Arc<AtomicUsize>,
    waker: Arc<Waker>,
}

impl Lazyfree {
    /// The thread calls `waker` after each value, because a client may wait for it.
    #[must_use]
    pub fn new(waker: Arc<Waker>) -> Self {
        Self {
            queue: None,
            pending: Arc::default(),
            waker,
        }
    }

    /// Queues a value for the lazyfree thread, or frees it here if that thread cannot start. The freed bytes are
    /// credited to the memory `Account` of the thread that made the first call.
    pub fn submit(&mut self, garbage: Garbage) {
        if self.queue.is_none() {
            self.queue = self.start();
        }
        if let Some(queue) = &self.queue {
            self.pending.fetch_add(1, Ordering::Relaxed);
            if queue.send(garbage).is_err() {
                // The thread has ended. The failed send has dropped the value.
                self.pending.fetch_sub(1, Ordering::Relaxed);
                self.queue = None;
            }
        }
    }

    /// How many values are not yet freed.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending.load(Ordering::Acquire)
    }

    fn start(&self) -> Option<Sender<Garbage>> {
        let (sender, queue) = channel::<Garbage>();
        let pending = Arc::clone(&self.pending);
        let waker = Arc::clone(&self.waker);
        let work = move || {
            let mut purger = Purger::new();
            while let Some(garbage) = purger.receive(&queue) {
                purger.free(garbage);

                // Release: once the event loop sees the lower count, it must also see the memory as freed.
                pending.fetch_sub(1, Ordering::Release);
                waker.wake();
            }
        };
        spawn_background("lazyfree", Box::new(work)).ok()?;
        Some(sender)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    #[test]
    fn queued_values_are_counted_until_they_are_freed() {
        let witness = Arc::new(());
        let waker = Arc::new(Waker::new().unwrap());
        let mut lazyfree = Lazyfree::new(Arc::clone(&waker));
        for _ in 0..100 {
            lazyfree.submit(Box::new(Arc::clone(&witness)));
        }
        let deadline = Instant::now() + Duration::from_secs(20);
        while lazyfree.pending() > 0 || !waker.is_woken() {
            assert!(Instant::now() < deadline, "the values are freed in time");
            std::thread::yield_now();
        }
        assert_eq!(Arc::strong_count(&witness), 1);
    }
}
