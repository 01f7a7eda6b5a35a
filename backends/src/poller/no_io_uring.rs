//! The poller `io_uring` in a portable build. It cannot be opened, so its name gets a reason instead of being unknown.

use super::readiness::{Readiness, ReadySource};
use crate::sys::NEEDS_LINUX;
use crate::sys::ready::{Interest, Ready};
use dovetail_base::Micros;
use dovetail_seam::poller::{OpenOptions, SystemError};
use std::convert::Infallible;
use std::marker::PhantomData;
use std::os::fd::BorrowedFd;

/// A poller on top of a source of rings.
pub type Uring<S> = Readiness<Absent<S>>;
/// The poller over `io_uring`.
pub type IoUring = Uring<()>;
/// The same poller without the features of newer kernels.
pub type MinimalUring = IoUring;

/// All that a portable build needs of a source of rings. `()` stands for the built-in one, which macOS lacks.
pub trait Named {
    /// The name of the poller.
    const NAME: &'static str;
}

impl Named for () {
    const NAME: &'static str = "io_uring";
}

#[cfg(target_os = "linux")]
impl<S: crate::sys::ring_source::RingSource> Named for S {
    const NAME: &'static str = S::NAME;
}

/// A source of which no value exists.
#[derive(Debug)]
pub struct Absent<S>(Infallible, PhantomData<S>);

impl<S: Named> ReadySource for Absent<S> {
    const NAME: &'static str = S::NAME;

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
        match self.0 {}
    }

    fn wait(&mut self, _: Option<Micros>, _: &mut Vec<Ready>) -> Result<(), SystemError> {
        match self.0 {}
    }
}
