//! epoll(7): the kernel keeps a list of descriptors, each with interests and a token of the caller.

use crate::sys::ready::{Interest, Ready};
use crate::sys::{Fd, failed, last_error, timespec};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use std::fmt;
use std::os::fd::{AsRawFd as _, BorrowedFd};

/// The longest timeout of `epoll_pwait`, which takes milliseconds in a C integer.
const COARSE_TIMEOUT_MAX: Micros = Micros::from_millis(i32::MAX as u64);

/// An epoll instance, with a buffer for its events.
pub(crate) struct Epoll {
    fd: Fd,
    events: Vec<Event>,
    /// False once `epoll_pwait2` was refused: timeouts are then rounded up to milliseconds.
    has_fine_timeouts: bool,
}

// SAFETY: the data of an event could be a pointer, but it is always a token here.
unsafe impl Send for Epoll {}

impl fmt::Debug for Epoll {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Epoll({:?})", self.fd)
    }
}

impl Epoll {
    /// Creates an epoll instance. Each wait returns at most `batch` descriptors.
    pub(crate) fn new(batch: usize) -> Result<Self, SystemError> {
        Ok(Self {
            fd: epoll::create(CreateFlags::CLOEXEC).map_err(failed("epoll_create1"))?,
            events: Vec::with_capacity(batch.max(1)),
            has_fine_timeouts: true,
        })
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
        let token = EventData::new_u64(token);
        let events = wanted.flags(EventFlags::IN, EventFlags::OUT, EventFlags::empty());
        let done = match (was, wanted) {
            (Interest::NONE, _) => epoll::add(&self.fd, fd, token, events),
            (_, Interest::NONE) => epoll::delete(&self.fd, fd),
            _ => epoll::modify(&self.fd, fd, token, events),
        };
        done.map_err(failed("epoll_ctl"))
    }

    /// Registers `fd` for reading, edge-triggered: each write to it is reported once, even if it is never read.
    ///
    /// # Errors
    /// When it is registered already, or the system's limit is reached.
    pub(crate) fn add_writes(&self, fd: BorrowedFd<'_>, token: u64) -> Result<(), SystemError> {
        let events = EventFlags::IN | EventFlags::ET;
        epoll::add(&self.fd, fd, EventData::new_u64(token), events).map_err(failed("epoll_ctl"))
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
        self.wait_for_events(timeout)?;
        let broken = EventFlags::ERR | EventFlags::HUP;
        ready.extend(self.events.iter().map(|&Event { flags, data }| Ready {
            token: data.u64(),
            can: Interest {
                read: flags.intersects(EventFlags::IN | broken),
                write: flags.intersects(EventFlags::OUT | broken),
            },
        }));
        Ok(())
    }

    fn wait_for_events(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        if self.has_fine_timeouts {
            match self.pwait2(timeout.map(timespec).as_ref()) {
                // Kernels before 5.11 lack the call, and older filters of containers refuse it.
                Err(fault) if matches!(fault.errno, libc::ENOSYS | libc::EPERM) => {
                    self.has_fine_timeouts = false;
                }
                other => return other,
            }
        }
        let timeout = timeout.map(|timeout| timespec(timeout.min(COARSE_TIMEOUT_MAX)));
        let done = epoll::wait(&self.fd, spare_capacity(&mut self.events), timeout.as_ref());
        done.map(drop).map_err(failed("epoll_wait"))
    }

    /// Calls `epoll_pwait2` by its number: `rustix` chooses it only when it is compiled, and musl has no function for it.
    fn pwait2(&mut self, timeout: Option<&Timespec>) -> Result<(), SystemError> {
        let call = libc::SYS_epoll_pwait2;
        let epoll = self.fd.as_raw_fd();
        let at = self.events.as_mut_ptr();
        let batch = libc::c_int::try_from(self.events.capacity()).unwrap_or(libc::c_int::MAX);
        let until = timeout.map_or(std::ptr::null(), std::ptr::from_ref);
        let no_mask = std::ptr::null::<libc::sigset_t>();
        // SAFETY: `at` has room for `batch` events in the kernel's layout; `until` is null or outlives the call.
        let count = unsafe { libc::syscall(call, epoll, at, batch, until, no_mask, 0_usize) };
        let count = usize::try_from(count).map_err(|_| last_error("epoll_wait"))?;
        // SAFETY: the kernel has just written that many events, at most `batch`.
        unsafe { self.events.set_len(count) };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::linux::filter::refuse;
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
