//! Opens, watches and closes descriptors. Each gets its flags from the call that opens it.

use crate::sys::poll::{Entry, wait};
use crate::sys::process::PipeMode;
use crate::sys::ready::Interest;
use crate::sys::{Fd, c_timespec, failed};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use rustix::event::{EventfdFlags, eventfd};
use rustix::net::{self, AddressFamily, SocketAddrAny, SocketFlags, SocketType};
use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, RawFd};

/// The folder that lists the open descriptors of this process.
pub(crate) const LISTING: &str = "/proc/self/fd";
/// The flags of all sockets.
const FLAGS: SocketFlags = SocketFlags::NONBLOCK.union(SocketFlags::CLOEXEC);

/// An unconnected non-blocking socket.
pub(crate) fn open_socket(family: AddressFamily) -> Result<Fd, SystemError> {
    net::socket_with(family, SocketType::STREAM, FLAGS, None).map_err(failed("socket"))
}

/// Accepts a client. Returns its non-blocking socket and its address.
#[inline]
pub(crate) fn accept(listener: BorrowedFd<'_>) -> Result<(Fd, Option<SocketAddrAny>), SystemError> {
    net::acceptfrom_with(listener, FLAGS).map_err(failed("accept"))
}

/// Creates a pipe; returns its reading end and its writing end.
///
/// # Errors
/// When descriptors have run out.
pub fn pipe(mode: PipeMode) -> Result<(Fd, Fd), SystemError> {
    let flags = match mode {
        PipeMode::Blocking => PipeFlags::CLOEXEC,
        PipeMode::NonBlocking => PipeFlags::CLOEXEC | PipeFlags::NONBLOCK,
    };
    pipe_with(flags).map_err(failed("pipe2"))
}

/// Lets a pipe hold `bytes`. If the system refuses, the pipe keeps its capacity.
pub(crate) fn grow_pipe(pipe: &Fd, bytes: usize) {
    let _ignored = fcntl_setpipe_size(pipe, bytes);
}

/// A descriptor that is readable from [`Self::signal`] until [`Self::clear`].
#[derive(Debug)]
pub(crate) struct EventFd(Fd);

impl EventFd {
    pub(crate) fn new() -> Result<Self, SystemError> {
        let flags = EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC;
        eventfd(0, flags).map(Self).map_err(failed("eventfd"))
    }

    /// Signal handlers may call this.
    #[inline]
    pub(crate) fn signal(&self) {
        // This fails only if the counter is full, and the eventfd is readable then.
        let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }

    #[inline]
    pub(crate) fn clear(&self) {
        // Ignore `EAGAIN`: an earlier call has emptied the eventfd already.
        let _ = rustix::io::read(&self.0, &mut [0; size_of::<u64>()]);
    }

    /// The descriptor that the kernel itself can signal.
    pub(crate) fn for_kernel(&self) -> Option<RawFd> {
        Some(self.0.as_raw_fd())
    }
}

impl AsFd for EventFd {
    #[inline]
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Calls ppoll(2), and returns its result.
///
/// # Safety
/// `entries` points to `count` writable entries.
#[inline]
pub(crate) unsafe fn poll(
    entries: *mut libc::pollfd,
    count: libc::nfds_t,
    timeout: Option<Micros>,
) -> libc::c_int {
    let limit = timeout.map(c_timespec);
    let until = limit.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
    // SAFETY: the caller's promise; `until` is null or outlives the call.
    unsafe { libc::ppoll(entries, count, until, std::ptr::null()) }
}

/// Checks without waiting whether a connection has ended in both directions, for example by a reset.
pub(crate) fn is_over(socket: BorrowedFd<'_>) -> bool {
    let mut entry = [Entry::new(socket.as_raw_fd(), Interest::NONE)];
    matches!(wait(&mut entry, Some(Micros(0))), Ok(1))
}

/// Closes all descriptors of a forked child except the standard ones and `kept`, which is sorted. Returns false if the
/// caller must close them one by one.
pub(crate) fn close_ranges_around(kept: &[u32]) -> bool {
    let mut from = libc::STDERR_FILENO.unsigned_abs() + 1;
    for end in kept.iter().copied().chain([u32::MAX]) {
        // Close the descriptors from `from` to `end - 1`. The last `end`, `u32::MAX`, is never a descriptor.
        // SAFETY: takes no pointers; only a forked child calls this, and it never uses or drops the values that
        // own these descriptors.
        if from < end && unsafe { libc::syscall(libc::SYS_close_range, from, end - 1, 0) } != 0 {
            // Kernels before 5.9 lack the call, and older filters of containers refuse it.
            return false;
        }
        from = end.saturating_add(1);
    }
    true
}
