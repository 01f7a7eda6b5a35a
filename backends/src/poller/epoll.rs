//! The poller over epoll(7): the kernel keeps the list of descriptors and returns only the ready ones.

use super::readiness::{Readiness, ReadySource};
use crate::sys;
use crate::sys::ready::{Interest, Ready};
use dovetail_base::Micros;
use dovetail_seam::poller::{OpenOptions, SystemError};
use std::os::fd::BorrowedFd;

/// The poller over epoll.
pub type Epoll = Readiness<Source>;

/// The maximum number of descriptors that one wait returns; the next wait returns the others.
const BATCH: usize = 1024;

/// Reports ready descriptors through epoll.
#[derive(Debug)]
pub struct Source(sys::epoll::Epoll);

impl ReadySource for Source {
    const NAME: &'static str = "epoll";
    const CALLS_PER_CHANGE: u64 = 1;

    fn open(_options: OpenOptions) -> Result<Self, SystemError> {
        sys::epoll::Epoll::new(BATCH).map(Self)
    }

    fn change(
        &mut self,
        fd: BorrowedFd<'_>,
        token: u64,
        was: Interest,
        wanted: Interest,
    ) -> Result<(), SystemError> {
        self.0.change(fd, token, was, wanted)
    }

    fn watch_waker(&mut self, fd: BorrowedFd<'_>, token: u64) -> Result<bool, SystemError> {
        self.0.add_writes(fd, token)?;
        Ok(true)
    }

    fn wait(&mut self, timeout: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError> {
        self.0.wait(timeout, ready)
    }
}

#[cfg(all(test, not(portable)))]
mod tests {
    use super::super::threads::SystemPoller as _;
    use super::*;
    use dovetail_seam::poller::{OpenOptions, Poller as _, Switchable as _};

    #[test]
    fn signal_on_the_eventfd_ends_a_wait() {
        let (ended, has_ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let mut poller = Epoll::open(OpenOptions::expecting(1)).unwrap();
            poller.sockets().waker().nudge();
            ended.send(poller.wait(None))
        });
        let patience = std::time::Duration::from_secs(120);
        assert_eq!(has_ended.recv_timeout(patience), Ok(Ok(())));
    }
}
