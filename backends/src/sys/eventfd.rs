//! eventfd(2) as a waker: any thread or signal handler can wake the event loop. A portable build uses a pipe instead.

use super::os::fd::EventFd;
use dovetail_seam::poller::{SystemError, Wake};
use rustix::event::{PollFd, PollFlags, poll};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, Ordering};

/// Wakes an event loop. Several wakes before [`Waker::take`] count as one.
///
/// Only the first wake makes a system call; later ones see that the flag `woken` is set. `nudge` also ends a wait,
/// but does not set the flag: the event loop and the I/O threads use it to signal work to each other.
#[derive(Debug)]
pub struct Waker {
    fd: EventFd,
    woken: AtomicBool,
}

impl Waker {
    /// Creates a waker with a new eventfd.
    ///
    /// # Errors
    /// When descriptors have run out.
    pub fn new() -> Result<Self, SystemError> {
        Ok(Self {
            fd: EventFd::new()?,
            woken: AtomicBool::new(false),
        })
    }

    /// The descriptor to watch: it is readable when the waker was woken.
    #[must_use]
    pub fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// Whether there was a wake since the last [`Self::take`].
    #[must_use]
    pub fn is_woken(&self) -> bool {
        self.woken.load(Ordering::SeqCst)
    }

    /// Clears the wake flag, and returns whether it was set (`nudge` does not set it). Afterwards the caller sees
    /// everything that other threads did before their wakes.
    pub fn take(&self) -> bool {
        self.is_woken() && self.woken.swap(false, Ordering::SeqCst)
    }

    /// Like [`Self::take`], and also reads the eventfd to empty it. Not needed if the eventfd is edge-triggered.
    ///
    /// It must read the eventfd first and clear the flag second. A wake between the two steps writes nothing, but
    /// the caller sees that thread's work anyway. In the other order, such a wake would set the flag and its write
    /// would be consumed at once: the flag would stay set, and no later wake would work.
    pub fn reset(&self) -> bool {
        self.fd.clear();
        self.take()
    }

    /// Blocks until the waker is woken or nudged, or a signal arrives. Then resets the waker.
    pub fn sleep(&self) {
        // Only a signal can make this fail.
        let _ = poll(&mut [PollFd::new(&self.fd, PollFlags::IN)], None);
        self.reset();
    }

    /// Ends the wait of the thread that watches this waker. Unlike a wake, it causes no `Woken` event.
    pub fn nudge(&self) {
        self.fd.signal();
    }

    /// Wakes without checking the flag. For signal handlers, which may interrupt [`Waker::reset`].
    pub(super) fn wake_surely(&self) {
        self.woken.store(true, Ordering::SeqCst);
        self.nudge();
    }
}

impl Wake for Waker {
    fn wake(&self) {
        if !self.woken.swap(true, Ordering::SeqCst) {
            self.nudge();
        }
    }

    fn eventfd(&self) -> Option<i32> {
        self.fd.for_kernel()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_readable(waker: &Waker) -> bool {
        let mut polled = [PollFd::new(&waker.fd, PollFlags::IN)];
        poll(&mut polled, Some(&rustix::event::Timespec::default())) == Ok(1)
    }

    #[test]
    fn waker_works_again_after_reset() {
        let waker = Waker::new().unwrap();
        assert!(!is_readable(&waker));
        for _ in 0..3 {
            waker.wake();
            waker.wake();
            assert!(is_readable(&waker));
            assert!(waker.reset());
            assert!(!is_readable(&waker));
        }
    }

    #[test]
    fn more_nudges_than_a_pipe_holds_neither_block_nor_outlast_a_reset() {
        let waker = Waker::new().unwrap();
        for _ in 0..70_000 {
            waker.nudge();
        }
        assert!(is_readable(&waker));
        waker.reset();
        assert!(!is_readable(&waker));
    }

    #[test]
    fn nudge_ends_the_wait_and_is_no_wake() {
        let waker = Waker::new().unwrap();
        waker.nudge();
        waker.nudge();
        assert!(is_readable(&waker));
        assert!(!waker.reset());
        assert!(!is_readable(&waker));
        waker.nudge();
        waker.wake();
        assert!(waker.reset());
    }
}
