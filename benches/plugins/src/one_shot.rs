//! A poller on one-shot epoll, which must arm a socket again after each event. `docs/writing-a-poller.md` explains it.

use crate::edge::Edge;
use dovetail_bench::backends::poller::readiness::{ReadySource, Trigger};
use dovetail_bench::backends::sys::ready::{Interest, Ready};
use dovetail_bench::base::Micros;
use dovetail_bench::seam::poller::{OpenOptions, SystemError};
use rustix::event::epoll::EventFlags;
use std::os::fd::BorrowedFd;

/// Makes the same calls as [`Edge`], with another flag.
pub(crate) struct OneShot(Edge);

impl ReadySource for OneShot {
    const NAME: &'static str = "one-shot";
    const TRIGGER: Trigger = Trigger::OneShot;

    fn open(options: OpenOptions) -> Result<Self, SystemError> {
        let mut epoll = Edge::open(options)?;
        epoll.mode = EventFlags::ONESHOT;
        Ok(Self(epoll))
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

    fn wait(&mut self, timeout: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError> {
        self.0.wait(timeout, ready)
    }

    fn syscalls(&self) -> Option<u64> {
        self.0.syscalls()
    }
}
