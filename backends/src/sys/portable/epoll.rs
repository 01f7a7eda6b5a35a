//! An epoll instance that cannot be opened, so that `poller epoll` gets a reason instead of an unknown name.

use crate::sys::NEEDS_LINUX;
use crate::sys::ready::{Interest, Ready};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use std::os::fd::BorrowedFd;

/// No value of this type exists.
#[derive(Debug)]
pub(crate) enum Epoll {}

impl Epoll {
    pub(crate) fn new(_batch: usize) -> Result<Self, SystemError> {
        Err(NEEDS_LINUX)
    }

    pub(crate) fn change(
        &self,
        _fd: BorrowedFd<'_>,
        _token: u64,
        _was: Interest,
        _wanted: Interest,
    ) -> Result<(), SystemError> {
        match *self {}
    }

    pub(crate) fn add_writes(&self, _fd: BorrowedFd<'_>, _token: u64) -> Result<(), SystemError> {
        match *self {}
    }

    pub(crate) fn wait(
        &mut self,
        _timeout: Option<Micros>,
        _ready: &mut Vec<Ready>,
    ) -> Result<(), SystemError> {
        match *self {}
    }
}
