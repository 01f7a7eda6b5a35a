//! A ring for files that cannot be opened, so that its callers use threads.

use crate::sys::NEEDS_LINUX;
use dovetail_seam::poller::SystemError;
use std::convert::Infallible;
use std::marker::PhantomData;
use std::os::fd::{AsFd, BorrowedFd, RawFd};

/// The ring of Linux, of which no value exists in a portable build.
#[derive(Debug)]
pub struct FileRing<J>(Infallible, PhantomData<J>);

impl<J> FileRing<J> {
    /// Refuses to open a ring.
    ///
    /// # Errors
    /// Always.
    pub fn open(_entries: u32) -> Result<Self, SystemError> {
        Err(NEEDS_LINUX)
    }

    /// Lets the kernel signal `eventfd` whenever jobs have ended.
    ///
    /// # Errors
    /// When the descriptor is no eventfd.
    pub fn signal_on(&self, _eventfd: RawFd) -> Result<(), SystemError> {
        match self.0 {}
    }

    /// Queues a job.
    ///
    /// # Errors
    /// Returns the job if the ring is full.
    pub fn push(&mut self, _job: J) -> Result<(), J> {
        match self.0 {}
    }

    /// Submits the queued jobs.
    pub fn submit(&mut self) -> bool {
        match self.0 {}
    }

    /// Waits until a job has ended.
    pub fn wait(&mut self) -> bool {
        match self.0 {}
    }

    /// A job that has ended, with an error unless all its bytes were transferred.
    pub fn pop(&mut self) -> Option<(J, Result<(), SystemError>)> {
        match self.0 {}
    }
}

impl<J> AsFd for FileRing<J> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self.0 {}
    }
}
