//! Scheduling, memory and the lifetime of processes.

use crate::sys::failed;
use crate::sys::process::{Exit, Forked, exit_now, fork, to_pid, wait_for};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;
use rustix::io::retry_on_intr;
use rustix::process::{self, DumpableBehavior, PidfdFlags, Signal};
use rustix::rand::{GetRandomFlags, getrandom};
use rustix::thread::{self, CpuSet};
use std::num::NonZeroU64;
use std::os::fd::AsRawFd as _;
use std::ptr::NonNull;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// Makes the kernel kill this forked child when the process `parent` ends.
pub(crate) fn end_with_parent(parent: u32) {
    // The child also works without this setting.
    let _ignored = process::set_parent_process_death_signal(Some(Signal::KILL));
    if std::os::unix::process::parent_id() != parent {
        // The parent ended before that call took effect, so the kernel will not kill this child.
        exit_now(1);
    }
}

/// Undoes [`end_with_parent`].
pub(crate) fn outlive_parent() {
    let _ignored = process::set_parent_process_death_signal(None);
}

/// Whether the process `pid` exists. Always false if /proc is not mounted.
pub(crate) fn is_running(pid: u32) -> bool {
    std::fs::read_dir(format!("/proc/{pid}")).is_ok_and(|entries| entries.count() > 0)
}

/// The CPUs that the calling thread may use.
pub(crate) fn affinity() -> Result<Vec<usize>, SystemError> {
    let set = thread::sched_getaffinity(None).map_err(failed("sched_getaffinity"))?;
    Ok((0..CpuSet::MAX_CPU)
        .filter(|cpu| set.is_set(*cpu))
        .collect())
}

/// Lets the calling thread use these CPUs only.
pub(crate) fn set_affinity(cpus: &[usize]) -> Result<(), SystemError> {
    let mut set = CpuSet::new();
    for cpu in cpus {
        set.set(*cpu);
    }
    thread::sched_setaffinity(None, &set).map_err(failed("sched_setaffinity"))
}

/// The total time that this thread has waited for a CPU core while ready to run. 0 if the kernel does not say.
#[must_use]
pub fn cpu_wait_time() -> Micros {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanos = text.split_whitespace().nth(1);
    let nanos: Option<u64> = nanos.and_then(|nanos| nanos.parse().ok());
    Micros(nanos.unwrap_or(0) / 1000)
}

/// Sets how late the kernel may fire timers of this thread, in nanoseconds.
pub fn set_timer_slack(nanos: u32) {
    // A refusal only makes timers less exact.
    let _ignored = thread::set_current_timer_slack(NonZeroU64::new(nanos.into()));
}

/// Sets whether this thread is "patient": on waking up, it does not preempt another thread, but waits for a free
/// CPU or the end of that thread's time slice. With few CPUs, threads then work in larger batches. Does
/// nothing if the operator has chosen a scheduling policy, or if a system call filter would kill the process.
pub(crate) fn set_patient(is_patient: bool) {
    if may_change_priority() {
        change_patience(is_patient);
    }
}

fn change_patience(is_patient: bool) {
    /// Set once this function has changed a thread's policy. Until then, `SCHED_BATCH` is the operator's choice.
    static HAS_CHANGED: AtomicBool = AtomicBool::new(false);
    let (now, wanted) = match is_patient {
        true => (libc::SCHED_OTHER, libc::SCHED_BATCH),
        false if HAS_CHANGED.load(Ordering::Relaxed) => (libc::SCHED_BATCH, libc::SCHED_OTHER),
        false => return,
    };
    if scheduling_policy() == now.into() {
        HAS_CHANGED.store(true, Ordering::Relaxed);
        // The kernel's `sched_param` has only this field.
        let priority: libc::c_int = 0;
        // SAFETY: the pointer refers to an integer that outlives the call. A refusal leaves things as they are.
        unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, wanted, &raw const priority) };
    }
}

/// The scheduling policy of this thread. The functions of musl for policies always fail, so the kernel is called directly.
fn scheduling_policy() -> libc::c_long {
    // SAFETY: takes no pointers; 0 is this thread.
    unsafe { libc::syscall(libc::SYS_sched_getscheduler, 0) }
}

/// Disables transparent huge pages for this process, even for memory with the advice `MADV_HUGEPAGE`. Less memory is
/// then copied while a forked child runs.
pub fn disable_transparent_huge_pages() {
    // Kernels before 3.15 refuse, which leaves things as they are.
    let _ignored = thread::disable_transparent_huge_pages(true);
}

/// Whether this process may change its nice value and call [`set_patient`]. The system call filters of many services
/// (seccomp, systemd's `SystemCallFilter=~@resources`) kill a process that does. If there is a filter, the first
/// call forks a child to try them, so call this before the process has much memory.
pub(crate) fn may_change_priority() -> bool {
    static ANSWER: OnceLock<bool> = OnceLock::new();
    *ANSWER.get_or_init(survives_change_of_priority)
}

fn survives_change_of_priority() -> bool {
    survives(|| {
        let _ignored = process::setpriority_process(None, 1);
        change_patience(true);
    })
}

/// Takes the memory of the killed process `pid` at once, even if a stalled disk keeps it from ending. Returns whether that has
/// worked, which needs Linux 5.15.
pub(crate) fn release_memory_of(pid: u32) -> bool {
    may_release_memory() && process_mrelease(pid)
}

/// Like [`may_change_priority`], for the calls of [`release_memory_of`].
pub(crate) fn may_release_memory() -> bool {
    static ANSWER: OnceLock<bool> = OnceLock::new();
    // The kernel refuses it for a process that has not been killed.
    *ANSWER.get_or_init(|| survives(|| _ = process_mrelease(std::process::id())))
}

fn process_mrelease(pid: u32) -> bool {
    let Ok(pidfd) = process::pidfd_open(to_pid(pid), PidfdFlags::empty()) else {
        return false;
    };
    // SAFETY: takes no pointers.
    unsafe { libc::syscall(libc::SYS_process_mrelease, pidfd.as_raw_fd(), 0) == 0 }
}

/// Whether this process can make `calls` without being killed by a system call filter. If it has a filter, a child tries them.
pub(super) fn survives(calls: impl FnOnce()) -> bool {
    if matches!(
        thread::secure_computing_mode(),
        Ok(thread::SecureComputingMode::Disabled)
    ) {
        return true;
    }
    match fork() {
        Ok(Forked::Parent(pid)) => wait_for(pid) == Ok(Exit::Code(0)),
        Ok(Forked::Child) => {
            // A core dump of the killed child would look like a crash of the server.
            let _ignored = process::set_dumpable_behavior(DumpableBehavior::NotDumpable);
            calls();
            exit_now(0)
        }
        Err(_) => false,
    }
}

/// Asks for huge pages in a mapped range. On kernels without them, it keeps its normal pages.
pub(crate) fn request_huge_pages(at: NonNull<u8>, bytes: usize) {
    // SAFETY: the advice changes no contents, and the kernel checks the range.
    unsafe { libc::madvise(at.as_ptr().cast(), bytes, libc::MADV_HUGEPAGE) };
}

/// Bytes of memory that only this process has and that it has changed; 0 without /proc. For a forked child
/// this is the memory that was copied since the fork.
pub(crate) fn private_dirty_bytes() -> u64 {
    let text = std::fs::read_to_string("/proc/self/smaps_rollup").unwrap_or_default();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("Private_Dirty:"));
    let kilobytes =
        line.and_then(|rest| rest.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok());
    kilobytes.unwrap_or(0) * 1024
}

/// Fills `bytes` with random bytes.
pub(crate) fn fill_random(bytes: &mut [u8]) -> Result<(), SystemError> {
    let mut done = 0;
    while done < bytes.len() {
        let got = retry_on_intr(|| getrandom(&mut bytes[done..], GetRandomFlags::empty()));
        done += got.map_err(failed("getrandom"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::Fd;
    use crate::sys::linux::filter::{kill_at, refuse};
    use crate::sys::process::{PipeMode, close_all_except, pipe};
    use std::os::fd::AsFd as _;

    #[test]
    fn thread_is_patient_until_it_is_told_otherwise() {
        let before = scheduling_policy();
        set_patient(true);
        if before == libc::SCHED_OTHER.into() {
            assert_eq!(scheduling_policy(), libc::SCHED_BATCH.into());
        }
        set_patient(false);
        assert_eq!(scheduling_policy(), before);
    }

    #[test]
    fn filter_that_kills_at_a_change_of_priority_is_found_without_dying() {
        let answer_under_filter = |number| {
            let Forked::Parent(pid) = fork().unwrap() else {
                kill_at(number);
                exit_now(i32::from(survives_change_of_priority()))
            };
            wait_for(pid).unwrap()
        };
        for deadly in [libc::SYS_setpriority, libc::SYS_sched_setscheduler] {
            assert_eq!(answer_under_filter(deadly), Exit::Code(0));
        }
        assert_eq!(answer_under_filter(libc::SYS_reboot), Exit::Code(1));
    }

    #[test]
    fn child_closes_descriptors_on_a_kernel_without_close_range() {
        let (kept, other) = pipe(PipeMode::Blocking).unwrap();
        let is_open = |fd: &Fd| rustix::io::fcntl_getfd(fd).is_ok();
        let Forked::Parent(pid) = fork().unwrap() else {
            refuse(libc::SYS_close_range, libc::ENOSYS);
            close_all_except(&[kept.as_fd()]);
            exit_now(i32::from(!is_open(&kept) || is_open(&other)))
        };
        assert_eq!(wait_for(pid).unwrap(), Exit::Code(0));
    }
}
