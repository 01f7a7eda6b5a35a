//! Processes without control over scheduling and memory.

use crate::sys::process::exit_now;
use crate::sys::{NEEDS_LINUX, checked, signal};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU32, Ordering};

/// How often a forked child checks that its parent still runs, in seconds.
const PARENT_CHECK_SECS: u32 = 1;
/// The most bytes that getentropy(2) returns at a time.
const ENTROPY_MAX: usize = 256;

/// The process with which this one ends.
static PARENT: AtomicU32 = AtomicU32::new(0);

/// Makes this forked child exit within a second after the process `parent` has ended.
///
/// It checks in a signal handler, because the child of a process with threads cannot safely start a thread.
pub(crate) fn end_with_parent(parent: u32) {
    PARENT.store(parent, Ordering::SeqCst);
    let handler: extern "C" fn(libc::c_int) = check_parent;
    // The child also works without the checks.
    if signal::set_handler(libc::SIGALRM, handler as *const () as libc::sighandler_t).is_ok() {
        check_parent(libc::SIGALRM);
    }
}

/// Exits if the parent has ended, and else schedules the next check. Its calls are safe in a signal handler, and leave
/// `errno` alone.
extern "C" fn check_parent(_signal: libc::c_int) {
    if std::os::unix::process::parent_id() != PARENT.load(Ordering::SeqCst) {
        exit_now(1);
    }
    // SAFETY: takes no pointers.
    unsafe { libc::alarm(PARENT_CHECK_SECS) };
}

/// Undoes [`end_with_parent`].
pub(crate) fn outlive_parent() {
    // Cancelling the alarm is not enough: the handler of a signal that is already pending would set it again.
    let _ignored = signal::set_handler(libc::SIGALRM, libc::SIG_IGN);
}

/// Whether the process `pid` exists. It may belong to another user.
pub(crate) fn is_running(pid: u32) -> bool {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.is_some_and(|pid| matches!(test_kill_process(pid), Ok(()) | Err(Errno::PERM)))
}

/// No CPUs, because threads are not tied to any.
pub(crate) fn affinity() -> Result<Vec<usize>, SystemError> {
    Ok(Vec::new())
}

pub(crate) fn set_affinity(_cpus: &[usize]) -> Result<(), SystemError> {
    Err(NEEDS_LINUX)
}

/// 0, because the system does not say how long a thread has waited for a CPU core.
#[must_use]
pub fn cpu_wait_time() -> Micros {
    Micros(0)
}

/// Does nothing: the system decides how exact timers are.
pub fn set_timer_slack(_nanos: u32) {}

/// Does nothing: there is no scheduling policy for batches.
pub(crate) fn set_patient(_is_patient: bool) {}

/// Does nothing: there are no transparent huge pages.
pub fn disable_transparent_huge_pages() {}

/// True, because no system call filter kills a process for that.
pub(crate) fn may_change_priority() -> bool {
    true
}

/// False: a killed process keeps its memory until it ends.
pub(crate) fn release_memory_of(_pid: u32) -> bool {
    false
}

/// See [`release_memory_of`].
pub(crate) fn may_release_memory() -> bool {
    false
}

/// Does nothing: the range keeps its normal pages.
pub(crate) fn request_huge_pages(_at: NonNull<u8>, _bytes: usize) {}

/// 0, because the system does not say how much memory was copied since a fork.
pub(crate) fn private_dirty_bytes() -> u64 {
    0
}

/// Fills `bytes` with random bytes.
pub(crate) fn fill_random(bytes: &mut [u8]) -> Result<(), SystemError> {
    for chunk in bytes.chunks_mut(ENTROPY_MAX) {
        // SAFETY: the pointer and the length describe the chunk, which is writable.
        let done = unsafe { libc::getentropy(chunk.as_mut_ptr().cast(), chunk.len()) };
        checked("getentropy", done)?;
    }
    Ok(())
}
