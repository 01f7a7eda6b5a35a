//! poll(2): the caller keeps the list of descriptors, and the kernel scans all of it.
//!
//! The entries of `rustix` borrow their descriptors, so a poller could not keep its list from one wait to the next.

use super::epoll::Interest;
use super::{c_timespec, checked_count};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use std::os::fd::{AsRawFd as _, BorrowedFd, RawFd};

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

/// Checks without waiting whether a connection has ended in both directions, for example by a reset.
#[must_use]
pub fn is_over(socket: BorrowedFd<'_>) -> bool {
    let mut entry = [Entry::new(socket.as_raw_fd(), Interest::NONE)];
    matches!(wait(&mut entry, Some(Micros(0))), Ok(1))
}

/// Waits at most `timeout` until an entry is ready, and returns the number of ready entries.
///
/// # Errors
/// `EINTR` when a signal interrupts the wait.
pub fn wait(entries: &mut [Entry], timeout: Option<Micros>) -> Result<usize, SystemError> {
    let limit = timeout.map(c_timespec);
    let until = limit.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
    let count = libc::nfds_t::try_from(entries.len()).unwrap_or(libc::nfds_t::MAX);
    let at = entries.as_mut_ptr().cast();
    // SAFETY: `at` and `count` describe the entries, which have the layout of `pollfd`; `until`
    // is null or outlives the call.
    checked_count("poll", unsafe {
        libc::ppoll(at, count, until, std::ptr::null())
    })
}
