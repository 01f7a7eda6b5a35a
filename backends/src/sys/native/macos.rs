//! What POSIX has no call for, on macOS. `linux.rs` has the same interface.
//!
//! Tests on Linux compile and link this file, but cannot run it.

use super::{Fd, failed};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use rustix::net::{SendFlags, sockopt};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::net::SocketAddr;
use std::os::unix::thread::JoinHandleExt as _;
use std::thread::JoinHandle;

pub(super) use libc::malloc_size as malloc_usable_size;

/// The socket of syslog.
pub const SYSLOG_SOCKET: &str = "/var/run/syslog";
/// The most descriptors that a process can use. Its hard limit is usually infinite, but poll(2) refuses more entries
/// than this, and setrlimit(2) may refuse a higher soft limit.
pub(super) const OPEN_MAX: Option<u64> = Some(10_240);
/// Sending needs no flags, because of [`suppress_sigpipe`].
pub(super) const SEND_FLAGS: SendFlags = SendFlags::empty();

/// Makes sending to a closed connection raise no SIGPIPE. Accepted sockets inherit this from their listener.
pub(super) fn suppress_sigpipe(socket: &Fd) -> Result<(), SystemError> {
    sockopt::set_socket_nosigpipe(socket, true).map_err(failed("setsockopt"))
}

/// Refuses the address of a unix socket that has no file.
///
/// # Errors
/// Always.
pub fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        super::NEEDS_LINUX,
    ))
}

/// The name and the value of the kernel's limit for the queue of a listener.
#[must_use]
pub fn backlog_limit() -> Option<(&'static str, u32)> {
    let name = c"kern.ipc.somaxconn";
    let mut limit = 0_u32;
    let mut len = size_of_val(&limit);
    let into = (&raw mut limit).cast();
    // SAFETY: the name is terminated, and `into` has room for `len` bytes. Nothing is set.
    let done =
        unsafe { libc::sysctlbyname(name.as_ptr(), into, &raw mut len, std::ptr::null_mut(), 0) };
    (done == 0).then_some((name.to_str().ok()?, limit))
}

/// Does nothing, because no container is charged for the buffers of sockets.
pub fn limit_unsent(_socket: BorrowedFd<'_>, _bytes: Option<u32>) {}

/// The address of this thread's `errno`.
pub(super) fn errno_location() -> *mut libc::c_int {
    // SAFETY: takes no pointers.
    unsafe { libc::__error() }
}

/// Resident memory in bytes.
#[must_use]
pub fn resident_bytes() -> u64 {
    resident_bytes_of(std::process::id()).unwrap_or(0)
}

/// Resident memory of the process `pid` in bytes. `None` if it has ended.
#[must_use]
pub fn resident_bytes_of(pid: u32) -> Option<u64> {
    Some(usage_of(pid)?.ri_resident_size)
}

/// The CPU time that the process `pid` has used. `None` if it has ended.
#[must_use]
pub fn cpu_time_of(pid: u32) -> Option<Micros> {
    unsafe extern "C" {
        /// Returns the nanoseconds of a tick as a fraction. The crate `libc` has deprecated its declaration.
        safe fn mach_timebase_info(fraction: &mut [u32; 2]) -> libc::c_int;
    }

    // The times are in ticks, which are nanoseconds only on Intel's processors.
    let usage = usage_of(pid)?;
    let ticks = usage.ri_user_time + usage.ri_system_time;
    let mut fraction = [0; 2];
    mach_timebase_info(&mut fraction);
    let [numerator, denominator] = fraction.map(u64::from);
    Some(Micros(
        (ticks * numerator).checked_div(denominator)? / 1_000,
    ))
}

fn usage_of(pid: u32) -> Option<libc::rusage_info_v0> {
    let pid = pid.try_into().ok()?;
    // SAFETY: all-zero bytes are a valid value of this plain structure.
    let mut usage: libc::rusage_info_v0 = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer refers to a writable structure of the requested version.
    let done = unsafe { libc::proc_pid_rusage(pid, libc::RUSAGE_INFO_V0, (&raw mut usage).cast()) };
    (done == 0).then_some(usage)
}

/// CPU time of the calling thread in seconds: system, user.
pub(super) fn thread_cpu_seconds() -> [f64; 2] {
    // SAFETY: takes no pointers.
    let thread = unsafe { libc::pthread_self() };
    // SAFETY: the calling thread exists.
    let clock = ThreadClock(unsafe { libc::pthread_mach_thread_np(thread) });
    let seconds =
        |time: libc::time_value_t| f64::from(time.seconds) + f64::from(time.microseconds) / 1e6;
    clock.times().map_or([0.0; 2], |times| times.map(seconds))
}

/// A clock that measures the CPU time of another thread.
#[derive(Clone, Copy, Debug)]
pub struct ThreadClock(libc::mach_port_t);

impl ThreadClock {
    /// The clock of `thread`. `None` if the thread has ended.
    #[must_use]
    pub fn of<T>(thread: &JoinHandle<T>) -> Option<Self> {
        // SAFETY: the id is valid as long as the handle exists.
        let port = unsafe { libc::pthread_mach_thread_np(thread.as_pthread_t()) };
        (port != 0).then_some(Self(port))
    }

    /// The CPU time that the thread has used. `None` if it has ended.
    #[must_use]
    pub fn read(self) -> Option<Micros> {
        let micros = |time: libc::time_value_t| {
            i64::from(time.seconds) * 1_000_000 + i64::from(time.microseconds)
        };
        let [system, user] = self.times()?.map(micros);
        u64::try_from(system + user).ok().map(Micros)
    }

    /// The thread's CPU time: system, user.
    fn times(self) -> Option<[libc::time_value_t; 2]> {
        // SAFETY: all-zero bytes are a valid value of this plain structure.
        let mut info: libc::thread_basic_info = unsafe { std::mem::zeroed() };
        let mut words = libc::THREAD_BASIC_INFO_COUNT;
        let flavor = libc::THREAD_BASIC_INFO.unsigned_abs();
        // SAFETY: the pointer refers to a writable structure of this flavor, which has that many words.
        let done =
            unsafe { libc::thread_info(self.0, flavor, (&raw mut info).cast(), &raw mut words) };
        (done == libc::KERN_SUCCESS).then_some([info.system_time, info.user_time])
    }
}
