//! epoll, poll and select in one type, so that the event loop and its layers are compiled once for all three.

use super::readiness::ReadySource;
use super::{epoll, poll, select};
use crate::sys::ready::{Interest, Ready};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use std::os::fd::BorrowedFd;

/// The source that the directive `poller` names. Without a name, it is epoll.
#[derive(Debug)]
pub(super) enum AnySource {
    Epoll(epoll::Source),
    Poll(poll::Source),
    Select(Box<select::Source>),
}

impl ReadySource for AnySource {
    const NAME: &'static str = epoll::Source::NAME;

    fn open(expected: usize) -> Result<Self, SystemError> {
        epoll::Source::open(expected).map(Self::Epoll)
    }

    fn open_as(name: &str, expected: usize) -> Result<Self, SystemError> {
        match name {
            poll::Source::NAME => poll::Source::open(expected).map(Self::Poll),
            select::Source::NAME => Ok(Self::Select(Box::new(select::Source::open(expected)?))),
            epoll::Source::NAME => Self::open(expected),
            _ => unreachable!("the poller {name} needs a variant of AnySource"),
        }
    }

    fn change(
        &mut self,
        fd: BorrowedFd<'_>,
        token: u64,
        was: Interest,
        wanted: Interest,
    ) -> Result<(), SystemError> {
        match self {
            Self::Epoll(source) => source.change(fd, token, was, wanted),
            Self::Poll(source) => source.change(fd, token, was, wanted),
            Self::Select(source) => source.change(fd, token, was, wanted),
        }
    }

    fn watch_waker(&mut self, fd: BorrowedFd<'_>, token: u64) -> Result<bool, SystemError> {
        match self {
            Self::Epoll(source) => source.watch_waker(fd, token),
            Self::Poll(source) => source.watch_waker(fd, token),
            Self::Select(source) => source.watch_waker(fd, token),
        }
    }

    fn wait(&mut self, timeout: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError> {
        match self {
            Self::Epoll(source) => source.wait(timeout, ready),
            Self::Poll(source) => source.wait(timeout, ready),
            Self::Select(source) => source.wait(timeout, ready),
        }
    }

    fn admit(&self, fd: BorrowedFd<'_>) -> Result<(), SystemError> {
        match self {
            Self::Epoll(_) | Self::Poll(_) => Ok(()),
            Self::Select(source) => source.admit(fd),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_opens_its_own_source() {
        let open = |name| AnySource::open_as(name, 1).unwrap();
        #[cfg(not(portable))]
        assert!(matches!(open("epoll"), AnySource::Epoll(_)));
        assert!(matches!(open("poll"), AnySource::Poll(_)));
        assert!(matches!(open("select"), AnySource::Select(_)));
    }
}
