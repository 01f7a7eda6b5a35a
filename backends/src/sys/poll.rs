//! poll(2): the caller keeps the list of descriptors, and the kernel scans all of it.
//!
//! The entries of `rustix` borrow their descriptors, so a poller could not keep its list from one wait to the next.

use super::ready::Interest;
use super::{checked_count, os};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use std::os::fd::RawFd;

/// A descriptor to watch.
#[derive(Clone, Copy, Debug)]
#[repr(transparent)]
pub struct Entry(libc::pollfd);

impl Entry {
    /// Watches `fd` for reading, writing or both.
    #[must_use]
    pub fn new(fd: RawFd, interest: Interest) -> Self {
        let events = interest.flags(libc::POLLIN, libc::POLLOUT, 0);
        Self(libc::pollfd {
            fd,
            events,
            revents: 0,
        })
    }

    /// Changes the interests.
    pub fn set(&mut self, interest: Interest) {
        self.0.events = interest.flags(libc::POLLIN, libc::POLLOUT, 0);
    }

    /// Whether the last wait found the descriptor ready.
    #[must_use]
    #[inline]
    pub fn is_ready(&self) -> bool {
        self.0.revents != 0
    }

    /// Tells whether the last wait found the descriptor readable, writable or both. An error counts as both.
    #[must_use]
    pub fn readiness(&self) -> Interest {
        let failed = libc::POLLERR | libc::POLLHUP | libc::POLLNVAL;
        Interest {
            read: self.0.revents & (libc::POLLIN | failed) != 0,
            write: self.0.revents & (libc::POLLOUT | failed) != 0,
        }
    }
}

/// Waits at most `timeout` until an entry is ready, and returns the number of ready entries. A portable build
/// rounds the timeout up to milliseconds.
///
/// # Errors
/// `EINTR` when a signal interrupts the wait.
pub fn wait(entries: &mut [Entry], timeout: Option<Micros>) -> Result<usize, SystemError> {
    let count = libc::nfds_t::try_from(entries.len()).unwrap_or(libc::nfds_t::MAX);
    let at = entries.as_mut_ptr().cast();
    // SAFETY: `at` and `count` describe the entries, which have the layout of `pollfd`.
    checked_count("poll", unsafe { os::fd::poll(at, count, timeout) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::clock::monotonic;

    #[test]
    fn wait_does_not_end_before_a_timeout_of_less_than_a_millisecond() {
        let begun = monotonic();
        assert_eq!(wait(&mut [], Some(Micros(900))), Ok(0));
        assert!(monotonic().minus(begun) >= Micros(900));
    }
}
