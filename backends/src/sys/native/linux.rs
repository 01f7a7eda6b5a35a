//! What POSIX has no call for, on Linux. `macos.rs` has the same interface.

use super::clock::try_read;
use super::process::{page_bytes, rusage_seconds};
use dovetail_base::Micros;
use rustix::net::SendFlags;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr;
use std::os::unix::thread::JoinHandleExt as _;
use std::thread::JoinHandle;
use std::{fs, io};

#[cfg(not(jemalloc))]
pub(super) use libc::malloc_usable_size;

/// The socket of syslog.
pub const SYSLOG_SOCKET: &str = "/dev/log";
/// The most descriptors that a process can use, if that is less than its limits say.
pub(super) const OPEN_MAX: Option<u64> = None;
/// The flags with which sending to a closed connection raises no SIGPIPE.
pub(super) const SEND_FLAGS: SendFlags = SendFlags::NOSIGNAL;

/// Does nothing, because [`SEND_FLAGS`] are enough.
#[cfg(portable)]
pub(super) fn suppress_sigpipe(
    _socket: &super::Fd,
) -> Result<(), dovetail_seam::poller::SystemError> {
    Ok(())
}

/// The address of a unix socket that has a name but no file.
///
/// # Errors
/// When the name is too long.
pub fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// The name and the value of the kernel's limit for the queue of a listener.
#[must_use]
pub fn backlog_limit() -> Option<(&'static str, u32)> {
    const NAME: &str = "/proc/sys/net/core/somaxconn";
    Some((NAME, fs::read_to_string(NAME).ok()?.trim().parse().ok()?))
}

/// Lets a TCP socket take no more output while `bytes` wait for their first transmission (`TCP_NOTSENT_LOWAT`). Bytes
/// that are on their way do not count, so a distant peer is served no slower. `None` restores the system's default.
///
/// Accepted sockets inherit the limit of their listener. A unix socket has a small buffer anyway, and is left as it is.
pub fn limit_unsent(socket: BorrowedFd<'_>, bytes: Option<u32>) {
    const LEN: libc::socklen_t = u32::BITS / 8;
    let bytes = bytes.unwrap_or(0);
    let (fd, value) = (socket.as_raw_fd(), (&raw const bytes).cast());
    // SAFETY: the kernel reads `LEN` bytes of `bytes`, which is its size.
    unsafe { libc::setsockopt(fd, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, value, LEN) };
}

/// The address of this thread's `errno`.
pub(super) fn errno_location() -> *mut libc::c_int {
    // SAFETY: takes no pointers.
    unsafe { libc::__errno_location() }
}

/// Resident memory in bytes; 0 without /proc.
#[must_use]
pub fn resident_bytes() -> u64 {
    resident_bytes_in("/proc/self/statm").unwrap_or(0)
}

/// Resident memory of the process `pid` in bytes. `None` if it has ended.
#[must_use]
pub fn resident_bytes_of(pid: u32) -> Option<u64> {
    resident_bytes_in(&format!("/proc/{pid}/statm"))
}

fn resident_bytes_in(statm: &str) -> Option<u64> {
    let text = fs::read_to_string(statm).ok()?;
    let pages: u64 = text.split(' ').nth(1)?.parse().ok()?;
    // A process that has ended keeps this file, with zeros, until its parent reaps it.
    (pages > 0).then(|| pages * page_bytes() as u64)
}

/// The CPU time that the process `pid` has used. `None` if it has ended.
#[must_use]
pub fn cpu_time_of(pid: u32) -> Option<Micros> {
    let pid = pid.try_into().ok()?;
    let mut clock = 0;
    // SAFETY: the pointer refers to a writable clock id.
    if unsafe { libc::clock_getcpuclockid(pid, &raw mut clock) } != 0 {
        return None;
    }
    Some(Micros(try_read(clock)? / 1_000))
}

/// CPU time of the calling thread in seconds: system, user.
pub(super) fn thread_cpu_seconds() -> [f64; 2] {
    rusage_seconds(libc::RUSAGE_THREAD)
}

/// A clock that measures the CPU time of another thread.
#[derive(Clone, Copy, Debug)]
pub struct ThreadClock(libc::clockid_t);

impl ThreadClock {
    /// The clock of `thread`. `None` if the thread has ended.
    #[must_use]
    pub fn of<T>(thread: &JoinHandle<T>) -> Option<Self> {
        let mut clock = 0;
        // With musl, the id is a pointer.
        let id = thread.as_pthread_t() as libc::pthread_t;
        // SAFETY: the id is valid as long as the handle exists; the pointer refers to a writable clock id.
        let error = unsafe { libc::pthread_getcpuclockid(id, &raw mut clock) };
        (error == 0).then_some(Self(clock))
    }

    /// The CPU time that the thread has used. `None` if it has ended.
    #[must_use]
    pub fn read(self) -> Option<Micros> {
        Some(Micros(try_read(self.0)? / 1_000))
    }
}
