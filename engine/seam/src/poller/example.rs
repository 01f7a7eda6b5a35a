//! A poller that builds a new list for poll(2) before each wait.

use dovetail_backends::poller::readiness::{Readiness, ReadySource};
use dovetail_backends::sys::poll;
use dovetail_backends::sys::ready::{Interest, Ready};
use dovetail_base::Micros;
use dovetail_seam::poller::{OpenOptions, SystemError};
use std::collections::BTreeMap;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};

/// Implements `Poller` and `Switchable`.
pub(crate) type SimplePoll = Readiness<Watched>;

/// The watched descriptors, by token.
pub(crate) struct Watched(BTreeMap<u64, (RawFd, Interest)>);

impl ReadySource for Watched {
    const NAME: &'static str = "simple-poll";

    fn open(_options: OpenOptions) -> Result<Self, SystemError> {
        Ok(Self(BTreeMap::new()))
    }

    fn change(
        &mut self,
        fd: BorrowedFd<'_>,
        token: u64,
        _was: Interest,
        wanted: Interest,
    ) -> Result<(), SystemError> {
        if wanted == Interest::NONE {
            self.0.remove(&token);
        } else {
            self.0.insert(token, (fd.as_raw_fd(), wanted));
        }
        Ok(())
    }

    fn wait(&mut self, timeout: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError> {
        let mut entries = Vec::new();
        for &(fd, wanted) in self.0.values() {
            entries.push(poll::Entry::new(fd, wanted));
        }
        poll::wait(&mut entries, timeout)?;

        for (&token, entry) in self.0.keys().zip(&entries) {
            if entry.is_ready() {
                let can = entry.readiness();
                ready.push(Ready { token, can });
            }
        }
        Ok(())
    }
}
