//! System calls: the only `unsafe` code of this package.
//!
//! An error has the name of the system call and the error number. An [`Fd`] or a `File` owns each descriptor, and all
//! descriptors are close-on-exec.
//!
//! The calls go through `std` or `rustix`. `libc` remains where those have no safe function, and for pages and clocks
//! (decision 0033).
//!
//! The files of this folder work on every system. Three folders have what differs (decision 0063):
//!
//! | folder | what it holds |
//! | --- | --- |
//! | `linux` | the calls that only Linux has, such as epoll, `io_uring` and eventfd |
//! | `portable` | the same interface on POSIX, for macOS, and for a Linux build with `DOVETAIL_PORTABLE=1` |
//! | `native` | the few things that POSIX has no call for, in one file for each system |
//!
//! `os` is whichever of the first two this build uses.

pub mod aligned;
pub mod alloc;
pub mod clock;
pub mod cpus;
pub(crate) mod direct;
pub mod entropy;
pub mod eventfd;
pub mod fatal_signal;
pub mod file;
pub mod file_ring;
pub(crate) mod inherited;
pub mod interfaces;
#[cfg(not(portable))]
mod linux;
pub mod memory;
#[cfg_attr(target_os = "linux", path = "native/linux.rs")]
#[cfg_attr(target_os = "macos", path = "native/macos.rs")]
mod native;
mod permissions;
pub mod poll;
#[cfg(portable)]
mod portable;
pub mod process;
pub mod ready;
#[cfg(target_os = "linux")]
pub mod ring_source;
pub mod select;
pub mod signal;
pub mod socket;

#[cfg(not(portable))]
use linux as os;
#[cfg(portable)]
use portable as os;

#[cfg(not(portable))]
pub(crate) use linux::{fd::is_over, ring};
pub(crate) use os::epoll;
pub use os::title;

use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use rustix::event::Timespec;
use rustix::io::Errno;

/// A descriptor that is closed when dropped.
pub type Fd = std::os::fd::OwnedFd;

/// Whether this build uses the portable fallbacks instead of the calls that only Linux has.
pub const IS_PORTABLE: bool = cfg!(portable);

/// The error of everything that the portable fallbacks cannot do.
pub const NEEDS_LINUX: SystemError = SystemError::unsupported("only Linux supports it");

/// The error of the system call that has just failed on this thread.
#[cold]
fn last_error(op: &'static str) -> SystemError {
    system_error(op, &std::io::Error::last_os_error())
}

/// Converts an error of the standard library or of another crate.
pub(crate) fn system_error(op: &'static str, error: &std::io::Error) -> SystemError {
    SystemError::new(op, error.raw_os_error().unwrap_or(libc::EIO))
}

/// Converts an error of `rustix`, for `map_err`. `op` is the name of the system call.
pub(crate) fn failed(op: &'static str) -> impl Fn(Errno) -> SystemError {
    move |errno| SystemError::new(op, errno.raw_os_error())
}

/// Converts microseconds to the kernel's seconds and nanoseconds.
const fn timespec(micros: Micros) -> Timespec {
    Timespec {
        tv_sec: (micros.0 / 1_000_000).cast_signed(),
        tv_nsec: (micros.0 % 1_000_000 * 1_000).cast_signed(),
    }
}

/// Like [`timespec`], for the C library.
const fn c_timespec(micros: Micros) -> libc::timespec {
    let Timespec { tv_sec, tv_nsec } = timespec(micros);
    libc::timespec { tv_sec, tv_nsec }
}

/// Repeats the call while signals interrupt it.
pub(crate) fn retry_interrupted<T>(
    mut call: impl FnMut() -> Result<T, SystemError>,
) -> Result<T, SystemError> {
    loop {
        match call() {
            Err(fault) if is_interrupted(fault) => {}
            other => return other,
        }
    }
}

/// Turns a C return value, where a negative one means failure, into a result.
fn checked(op: &'static str, returned: libc::c_int) -> Result<libc::c_int, SystemError> {
    if returned < 0 {
        Err(last_error(op))
    } else {
        Ok(returned)
    }
}

/// Like [`checked`], for calls that return a count.
fn checked_count(op: &'static str, returned: libc::c_int) -> Result<usize, SystemError> {
    usize::try_from(returned).map_err(|_| last_error(op))
}

/// Whether the call would have had to wait (`EAGAIN`).
pub(crate) fn would_block(fault: SystemError) -> bool {
    fault.errno == libc::EAGAIN || fault.errno == libc::EWOULDBLOCK
}

/// Whether a signal interrupted the call (`EINTR`).
pub(crate) fn is_interrupted(fault: SystemError) -> bool {
    fault.errno == libc::EINTR
}

/// Whether the error says that no network interface of this machine has the address (`EADDRNOTAVAIL`).
#[must_use]
pub fn is_missing_address(fault: SystemError) -> bool {
    fault.errno == libc::EADDRNOTAVAIL
}

/// Whether the error says that another socket uses the address (`EADDRINUSE`).
#[must_use]
pub fn is_address_in_use(fault: SystemError) -> bool {
    fault.errno == libc::EADDRINUSE
}

/// Whether the error says that the kernel does not support the address family, such as IPv6.
#[must_use]
pub fn is_unsupported_family(fault: SystemError) -> bool {
    matches!(
        fault.errno,
        libc::EAFNOSUPPORT
            | libc::EPFNOSUPPORT
            | libc::ENOPROTOOPT
            | libc::EPROTONOSUPPORT
            | libc::ESOCKTNOSUPPORT
    )
}

/// Whether the error says that descriptors or kernel memory have run out.
pub(crate) fn is_out_of_resources(fault: SystemError) -> bool {
    matches!(
        fault.errno,
        libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM
    )
}
