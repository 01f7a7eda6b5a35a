//! epoll(7): the kernel keeps a list of descriptors, each with interests and a token of the caller.

use super::{Fd, checked, checked_count, checked_len};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use std::ops::BitOr;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd};

/// A set of socket events (readable, writable): those to watch for, or those that have occurred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interest {
    /// Reading: bytes, a client to accept, or the end of the stream.
    pub read: bool,
    /// Writing: room in the send buffer.
    pub write: bool,
}

impl Interest {
    /// Neither reading nor writing.
    pub const NONE: Self = Self {
        read: false,
        write: false,
    };
    /// Reading only.
    pub const READ: Self = Self {
        read: true,
        write: false,
    };

    /// Combines the C flags for reading and for writing, as far as this set has these events.
    pub(super) fn flags<F: Default + BitOr<Output = F>>(self, read: F, write: F) -> F {
        let flag = |is_set, flag| if is_set { flag } else { F::default() };
        flag(self.read, read) | flag(self.write, write)
    }
}

/// A ready descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    /// The token that was registered with it.
    pub token: u64,
    /// Tells whether the descriptor is readable, writable or both. An error counts as both.
    pub can: Interest,
}

/// An epoll instance, with a buffer for its events.
#[derive(Debug)]
pub(crate) struct Epoll {
    fd: Fd,
    events: Vec<libc::epoll_event>,
    /// False once `epoll_pwait2` was refused: timeouts are then rounded up to milliseconds.
    has_fine_timeouts: bool,
}

/// Converts microseconds to the kernel's seconds and nanoseconds.
pub(super) fn timespec(micros: Micros) -> libc::timespec {
    let secs = micros.0 / 1_000_000;
    let nanos = micros.0 % 1_000_000 * 1_000;
    libc::timespec {
        tv_sec: secs.try_into().unwrap_or(i64::MAX),
        tv_nsec: libc::c_long::try_from(nanos).expect("less than a second of nanoseconds"),
    }
}

impl Epoll {
    /// Creates an epoll instance. Each wait returns at most `batch` descriptors.
    pub(crate) fn new(batch: usize) -> Result<Self, SystemError> {
        // SAFETY: takes no pointers.
        let fd = checked("epoll_create1", unsafe {
            libc::epoll_create1(libc::EPOLL_CLOEXEC)
        })?;
        // SAFETY: the descriptor has just been created, and no other value owns it.
        let fd = unsafe { Fd::from_raw_fd(fd) };
        Ok(Self {
            fd,
            events: Vec::with_capacity(batch.max(1)),
            has_fine_timeouts: true,
        })
    }

    fn control(
        &self,
        op: libc::c_int,
        fd: BorrowedFd<'_>,
        token: u64,
        events: u32,
    ) -> Result<(), SystemError> {
        let mut event = libc::epoll_event { events, u64: token };
        let at = &raw mut event;
        // SAFETY: the pointer refers to an event that outlives the call.
        let done = unsafe { libc::epoll_ctl(self.fd.as_raw_fd(), op, fd.as_raw_fd(), at) };
        checked("epoll_ctl", done).map(drop)
    }

    /// Changes the events that `fd` is watched for, level-triggered. `Interest::NONE` means that it is not registered:
    /// epoll would keep reporting errors of a descriptor that is registered for no events.
    ///
    /// Remove a descriptor before closing it: while another process holds the same open file, closing alone does not
    /// remove the registration.
    ///
    /// # Errors
    /// When `was` is wrong, or the system's limit is reached.
    pub(crate) fn change(
        &self,
        fd: BorrowedFd<'_>,
        token: u64,
        was: Interest,
        wanted: Interest,
    ) -> Result<(), SystemError> {
        let op = match (was, wanted) {
            (Interest::NONE, _) => libc::EPOLL_CTL_ADD,
            (_, Interest::NONE) => libc::EPOLL_CTL_DEL,
            _ => libc::EPOLL_CTL_MOD,
        };
        let events = wanted.flags(libc::EPOLLIN, libc::EPOLLOUT);
        self.control(op, fd, token, events.cast_unsigned())
    }

    /// Registers `fd` for reading, edge-triggered: each write to it is reported once, even if it is never read.
    ///
    /// # Errors
    /// When it is registered already, or the system's limit is reached.
    pub(crate) fn add_writes(&self, fd: BorrowedFd<'_>, token: u64) -> Result<(), SystemError> {
        let events = libc::EPOLLIN | libc::EPOLLET;
        self.control(libc::EPOLL_CTL_ADD, fd, token, events.cast_unsigned())
    }

    /// Waits at most `timeout` (forever if `None`), and appends the ready descriptors to `ready`.
    ///
    /// # Errors
    /// `EINTR` when a signal interrupts the wait.
    pub(crate) fn wait(
        &mut self,
        timeout: Option<Micros>,
        ready: &mut Vec<Ready>,
    ) -> Result<(), SystemError> {
        self.events.clear();
        let count = self.wait_for_events(timeout)?;
        let count = count.min(self.events.capacity());
        // SAFETY: the kernel has just written that many events.
        unsafe { self.events.set_len(count) };
        let failed = libc::EPOLLERR | libc::EPOLLHUP;
        ready.extend(self.events.iter().map(|event| {
            let events = event.events.cast_signed();
            let can = Interest {
                read: events & (libc::EPOLLIN | failed) != 0,
                write: events & (libc::EPOLLOUT | failed) != 0,
            };
            Ready {
                token: event.u64,
                can,
            }
        }));
        Ok(())
    }

    /// Lets the kernel write events into the spare capacity of `events`, and returns their number.
    fn wait_for_events(&mut self, timeout: Option<Micros>) -> Result<usize, SystemError> {
        let batch = libc::c_int::try_from(self.events.capacity()).unwrap_or(libc::c_int::MAX);
        let epoll = self.fd.as_raw_fd();
        let at = self.events.as_mut_ptr();
        if self.has_fine_timeouts {
            let limit = timeout.map(timespec);
            let until = limit.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
            let no_mask = std::ptr::null::<libc::sigset_t>();
            // musl, and glibc before 2.35, have no function for this call.
            let call = libc::SYS_epoll_pwait2;
            // SAFETY: `at` has room for `batch` events; `until` is null or outlives the call.
            let count = unsafe { libc::syscall(call, epoll, at, batch, until, no_mask, 0_usize) };
            match checked_len("epoll_wait", isize::try_from(count).unwrap_or(0)) {
                // Kernels before 5.11 lack the call, and older filters of containers refuse it.
                Err(fault) if matches!(fault.errno, libc::ENOSYS | libc::EPERM) => {
                    self.has_fine_timeouts = false;
                }
                other => return other,
            }
        }
        let millis = timeout.map_or(-1, |timeout| {
            libc::c_int::try_from(timeout.0.div_ceil(1_000)).unwrap_or(libc::c_int::MAX)
        });
        // SAFETY: `at` has room for `batch` events.
        let count = unsafe { libc::epoll_wait(epoll, at, batch, millis) };
        checked_count("epoll_wait", count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::filter::refuse;
    use crate::sys::process::{PipeMode, pipe};
    use std::os::fd::AsFd as _;

    #[test]
    fn wait_works_where_epoll_pwait2_is_missing_or_forbidden() {
        for errno in [libc::ENOSYS, libc::EPERM] {
            let filtered = std::thread::spawn(move || {
                refuse(libc::SYS_epoll_pwait2, errno);
                let mut epoll = Epoll::new(1).unwrap();
                let mut ready = Vec::new();
                epoll.wait(Some(Micros(1)), &mut ready).unwrap();
                let (read, write) = pipe(PipeMode::NonBlocking).unwrap();
                epoll.add_writes(read.as_fd(), 7).unwrap();
                crate::sys::file::write_all(write.as_fd(), b"x").unwrap();
                epoll.wait(None, &mut ready).unwrap();
                ready
            });
            let can = Interest::READ;
            assert_eq!(filtered.join().unwrap(), [Ready { token: 7, can }]);
        }
    }
}
