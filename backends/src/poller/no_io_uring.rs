//! The poller `io_uring` in a portable build. It cannot be opened, so its name gets a reason instead of being unknown.

use super::readiness::{Readiness, ReadySource};
use crate::sys::NEEDS_LINUX;
use crate::sys::ready::{Interest, Ready};
use dovetail_base::Micros;
use dovetail_seam::poller::{OpenOptions, SystemError};
use std::os::fd::BorrowedFd;

/// The poller over `io_uring`.
pub type IoUring = Readiness<Absent>;
/// The same poller without the features of newer kernels.
pub type MinimalUring = IoUring;

/// A source of which no value exists.
#[derive(Debug)]
pub enum Absent {}

impl ReadySource for Absent {
    const NAME: &'static str = "io_uring";

    fn open(_options: OpenOptions) -> Result<Self, SystemError> {
        Err(NEEDS_LINUX)
    }

    fn change(
        &mut self,
        _: BorrowedFd<'_>,
        _: u64,
        _: Interest,
        _: Interest,
    ) -> Result<(), SystemError> {
        match *self {}
    }

    fn wait(&mut self, _: Option<Micros>, _: &mut Vec<Ready>) -> Result<(), SystemError> {
        match *self {}
    }
}
