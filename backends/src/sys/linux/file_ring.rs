//! An io_uring(7) for reads and writes of files, which owns each job until the kernel has finished with its memory.

use crate::sys::file_ring::{Transfer, Transferable};
use crate::sys::system_error;
use dovetail_seam::poller::SystemError;
use io_uring::{IoUring, opcode, squeue, types};
use std::fmt;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};

/// A ring with the jobs that are in flight. A forked child must not use or drop its parent's ring.
pub struct FileRing<J> {
    ring: IoUring,
    /// The jobs in flight, each with its length. The slots never move, and a job is not touched while it is here: so
    /// what [`Transferable::transfer`] has borrowed from it stays valid.
    slots: Box<[Option<(J, u32)>]>,
    free_slots: Vec<usize>,
}

impl<J> fmt::Debug for FileRing<J> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "FileRing({} in flight)", self.in_flight())
    }
}

impl<J: Transferable> FileRing<J> {
    /// Opens a ring for `entries` jobs at a time.
    ///
    /// # Errors
    /// When the kernel has no io_uring, forbids it, or is older than 5.6.
    pub fn open(entries: u32) -> Result<Self, SystemError> {
        // With cooperative task work, a completion does not interrupt the thread while it computes.
        let ring = IoUring::builder()
            .dontfork()
            .setup_coop_taskrun()
            .build(entries)
            .or_else(|_| IoUring::builder().dontfork().build(entries))
            .map_err(|error| system_error("io_uring_setup", &error))?;
        // This feature came together with the operations `Read` and `Write`.
        if !ring.params().is_feature_rw_cur_pos() {
            return Err(SystemError::new("io_uring_setup", libc::ENOSYS));
        }
        Ok(Self {
            ring,
            slots: (0..entries).map(|_| None).collect(),
            free_slots: (0..entries as usize).rev().collect(),
        })
    }

    /// Lets the kernel signal `eventfd` whenever jobs have ended.
    ///
    /// # Errors
    /// When the descriptor is no eventfd.
    pub fn signal_on(&self, eventfd: RawFd) -> Result<(), SystemError> {
        let registered = self.ring.submitter().register_eventfd(eventfd);
        registered.map_err(|error| system_error("io_uring_register", &error))
    }

    /// Queues a job for the next [`Self::submit`].
    ///
    /// # Errors
    /// Returns the job if it is no transfer, or if the ring is full.
    pub fn push(&mut self, job: J) -> Result<(), J> {
        let Some(&slot) = self.free_slots.last() else {
            return Err(job);
        };
        let (job, job_len) = self.slots[slot].insert((job, 0));
        if let Some((entry, len)) = entry_for(job) {
            *job_len = len;
            let entry = entry.user_data(slot as u64);
            // SAFETY: the descriptor and the memory are borrowed from the job, which stays untouched in its slot until
            // its completion was read. `drop` waits for that, or leaks the slots.
            if unsafe { self.ring.submission().push(&entry) }.is_ok() {
                self.free_slots.pop();
                return Ok(());
            }
        }
        self.slots[slot].take().map_or(Ok(()), |(job, _)| Err(job))
    }
}

/// Builds the submission for `job`, and returns it with the number of bytes to transfer. `None` if
/// the job has no transfer, or one that is too long.
fn entry_for(job: &mut impl Transferable) -> Option<(squeue::Entry, u32)> {
    let (fd, offset, transfer) = job.transfer()?;
    let fd = types::Fd(fd.as_raw_fd());
    Some(match transfer {
        Transfer::Read(into) => {
            let len = u32::try_from(into.len()).ok()?;
            let read = opcode::Read::new(fd, into.as_mut_ptr(), len);
            (read.offset(offset).build(), len)
        }
        Transfer::Write(bytes) => {
            let len = u32::try_from(bytes.len()).ok()?;
            let write = opcode::Write::new(fd, bytes.as_ptr(), len);
            // A thread of the kernel allocates the blocks, so that the caller does not wait for that.
            (
                write.offset(offset).build().flags(squeue::Flags::ASYNC),
                len,
            )
        }
        Transfer::Overwrite(bytes) => {
            let len = u32::try_from(bytes.len()).ok()?;
            let write = opcode::Write::new(fd, bytes.as_ptr(), len);
            (write.offset(offset).build(), len)
        }
    })
}

impl<J> FileRing<J> {
    fn in_flight(&self) -> usize {
        self.slots.len() - self.free_slots.len()
    }

    /// Submits the queued jobs, if there are any. Returns false if some are still queued afterwards.
    pub fn submit(&mut self) -> bool {
        self.ring.submission().is_empty()
            || (self.ring.submit().is_ok() && self.ring.submission().is_empty())
    }

    /// Submits the queued jobs, and waits until a job has ended or a signal arrives. Returns false if the ring is
    /// broken.
    pub fn wait(&mut self) -> bool {
        let Err(error) = self.ring.submit_and_wait(1) else {
            return true;
        };
        matches!(
            error.raw_os_error(),
            Some(libc::EINTR | libc::EAGAIN | libc::EBUSY)
        )
    }

    /// A job that has ended, with an error unless all its bytes were transferred. It makes no system call.
    pub fn pop(&mut self) -> Option<(J, Result<(), SystemError>)> {
        let completion = self.ring.completion().next()?;
        let slot = usize::try_from(completion.user_data()).ok()?;
        let (job, len) = self.slots[slot].take()?;
        self.free_slots.push(slot);

        let result = match u32::try_from(completion.result()) {
            Ok(transferred) if transferred == len => Ok(()),
            Ok(_) => Err(SystemError::described(
                "io_uring has transferred too few bytes",
            )),
            Err(_) => Err(SystemError::new("io_uring", -completion.result())),
        };
        Some((job, result))
    }
}

#[cfg(test)]
impl<J> FileRing<J> {
    /// Makes later system calls on the ring go to `other`. Returns where they went before.
    pub(crate) fn redirect_for_test(&self, other: impl AsFd) -> std::os::fd::OwnedFd {
        let before = self.as_fd().try_clone_to_owned().unwrap();
        // SAFETY: both descriptors are open, and that of the ring stays open. Its memory stays mapped.
        assert!(unsafe { libc::dup2(other.as_fd().as_raw_fd(), self.ring.as_raw_fd()) } >= 0);
        before
    }
}

impl<J> AsFd for FileRing<J> {
    /// The descriptor of the ring. It is readable while [`FileRing::pop`] has a job.
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the ring owns the descriptor, and outlives the borrow.
        unsafe { BorrowedFd::borrow_raw(self.ring.as_raw_fd()) }
    }
}

impl<J> Drop for FileRing<J> {
    fn drop(&mut self) {
        while self.in_flight() > 0 {
            if self.pop().is_none() && !self.wait() {
                // The kernel may still use the memory of the jobs.
                return std::mem::forget(std::mem::take(&mut self.slots));
            }
        }
    }
}
