//! Opens, watches and closes descriptors. Each gets its flags from fcntl(2), right after it is opened.

use crate::sys::process::PipeMode;
use crate::sys::{Fd, failed, native};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{self, AddressFamily, SocketAddrAny, SocketType};
use std::os::fd::{AsFd, BorrowedFd, RawFd};

/// The folder that lists the open descriptors of this process.
pub(crate) const LISTING: &str = "/dev/fd";

/// Makes a new descriptor close-on-exec, and gives it `flags`.
fn with_flags(fd: Fd, flags: OFlags) -> Result<Fd, SystemError> {
    fcntl_setfd(&fd, FdFlags::CLOEXEC).map_err(failed("fcntl"))?;
    fcntl_setfl(&fd, flags).map_err(failed("fcntl"))?;
    Ok(fd)
}

/// An unconnected non-blocking socket.
pub(crate) fn open_socket(family: AddressFamily) -> Result<Fd, SystemError> {
    let fd = net::socket(family, SocketType::STREAM, None).map_err(failed("socket"))?;
    native::suppress_sigpipe(&fd)?;
    with_flags(fd, OFlags::NONBLOCK)
}

/// Accepts a client. Returns its non-blocking socket and its address.
pub(crate) fn accept(listener: BorrowedFd<'_>) -> Result<(Fd, Option<SocketAddrAny>), SystemError> {
    let (fd, address) = net::acceptfrom(listener).map_err(failed("accept"))?;
    // Only some systems pass on the listener's `O_NONBLOCK`. All pass on its socket options.
    Ok((with_flags(fd, OFlags::NONBLOCK)?, address))
}

/// Creates a pipe; returns its reading end and its writing end.
///
/// # Errors
/// When descriptors have run out.
pub fn pipe(mode: PipeMode) -> Result<(Fd, Fd), SystemError> {
    let flags = match mode {
        PipeMode::Blocking => OFlags::empty(),
        PipeMode::NonBlocking => OFlags::NONBLOCK,
    };
    let (from, to) = rustix::pipe::pipe().map_err(failed("pipe"))?;
    Ok((with_flags(from, flags)?, with_flags(to, flags)?))
}

/// Does nothing: the system decides how much a pipe holds.
pub(crate) fn grow_pipe(_pipe: &Fd, _bytes: usize) {}

/// A pipe that is readable from [`Self::signal`] until [`Self::clear`].
#[derive(Debug)]
pub(crate) struct EventFd {
    from: Fd,
    to: Fd,
}

impl EventFd {
    pub(crate) fn new() -> Result<Self, SystemError> {
        let (from, to) = pipe(PipeMode::NonBlocking)?;
        Ok(Self { from, to })
    }

    /// Signal handlers may call this.
    pub(crate) fn signal(&self) {
        // This fails only if the pipe is full, and it is readable then.
        let _ = rustix::io::write(&self.to, &[1]);
    }

    pub(crate) fn clear(&self) {
        let mut signals = [0; 256];
        while rustix::io::read(&self.from, &mut signals) == Ok(signals.len()) {}
    }

    /// `None`, because the kernel itself cannot signal a pipe.
    pub(crate) fn for_kernel(&self) -> Option<RawFd> {
        None
    }
}

impl AsFd for EventFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.from.as_fd()
    }
}

/// Calls poll(2), and returns its result.
///
/// # Safety
/// `entries` points to `count` writable entries.
pub(crate) unsafe fn poll(
    entries: *mut libc::pollfd,
    count: libc::nfds_t,
    timeout: Option<Micros>,
) -> libc::c_int {
    // Round up: with 0 for less than a millisecond, the event loop would spin until its next deadline.
    let millis = timeout.map_or(-1, |timeout| {
        libc::c_int::try_from(timeout.0.div_ceil(1000)).unwrap_or(libc::c_int::MAX)
    });
    // SAFETY: the caller's promise.
    unsafe { libc::poll(entries, count, millis) }
}

/// False, because the caller must close descriptors one by one.
pub(crate) fn close_ranges_around(_kept: &[u32]) -> bool {
    false
}
