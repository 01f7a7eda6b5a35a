//! A poller: how the server waits for its sockets.

use dovetail_bench::backends::poller::epoll;
use dovetail_bench::backends::poller::readiness::ReadySource;
use dovetail_bench::backends::sys::ready::{Interest, Ready};
use dovetail_bench::base::Micros;
use dovetail_bench::seam::poller::{OpenOptions, SystemError};
use std::os::fd::BorrowedFd;

/// A poller that calls epoll in a busy loop, so that the server never sleeps.
pub(crate) struct Spinning(epoll::Source);

impl ReadySource for Spinning {
    const NAME: &'static str = "spinning";
    const CALLS_PER_CHANGE: u64 = epoll::Source::CALLS_PER_CHANGE;

    fn open(options: OpenOptions) -> Result<Self, SystemError> {
        epoll::Source::open(options).map(Self)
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

    fn wait(&mut self, _: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError> {
        self.0.wait(Some(Micros(0)), ready)
    }
}
