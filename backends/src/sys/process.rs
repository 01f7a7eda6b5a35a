//! This process and its children: resource usage, limits, fork, pipes, and daemon mode.

use super::{Fd, checked, failed, last_error};
use dovetail_seam::poller::SystemError;
use rustix::io::retry_on_intr;
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{
    self, DumpableBehavior, Pid, Resource, Rlimit, Signal, WaitOptions, WaitStatus,
};
use rustix::{fs, stdio, thread};
use std::num::NonZeroU64;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The processes or threads whose CPU time is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CpuScope {
    /// The whole process.
    Process,
    /// Children that have ended and were waited for.
    Children,
    /// The calling thread.
    Thread,
}

/// CPU time in seconds: system, user.
#[must_use]
pub fn cpu_seconds(scope: CpuScope) -> [f64; 2] {
    let who = match scope {
        CpuScope::Process => libc::RUSAGE_SELF,
        CpuScope::Children => libc::RUSAGE_CHILDREN,
        CpuScope::Thread => libc::RUSAGE_THREAD,
    };
    // SAFETY: all-zero bytes are a valid value of this plain structure.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer refers to a writable structure that outlives the call; every kernel knows
    // these three values, and an error would leave zeros.
    unsafe { libc::getrusage(who, &raw mut usage) };
    [seconds(usage.ru_stime), seconds(usage.ru_utime)]
}

#[expect(clippy::cast_precision_loss, reason = "figures for display")]
fn seconds(time: libc::timeval) -> f64 {
    time.tv_sec as f64 + time.tv_usec as f64 / 1e6
}

/// Resident memory in bytes; 0 without /proc.
#[must_use]
pub fn resident_bytes() -> u64 {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = text
        .split(' ')
        .nth(1)
        .and_then(|field| field.parse::<u64>().ok());
    pages.unwrap_or(0) * page_bytes() as u64
}

/// Physical memory of the machine in bytes.
#[must_use]
pub fn total_memory_bytes() -> u64 {
    (sysconf_value(libc::_SC_PHYS_PAGES) * page_bytes()) as u64
}

/// Size of a memory page in bytes.
#[must_use]
pub fn page_bytes() -> usize {
    sysconf_value(libc::_SC_PAGESIZE)
}

/// Asks the C library, so that a test can imitate other page sizes.
fn sysconf_value(name: libc::c_int) -> usize {
    // SAFETY: takes no pointers.
    usize::try_from(unsafe { libc::sysconf(name) }).unwrap_or(0)
}

/// Kernel name, release and machine: `Linux 6.1.0 x86_64`.
#[must_use]
pub fn system_name() -> String {
    let names = rustix::system::uname();
    let parts = [names.sysname(), names.release(), names.machine()];
    parts.map(|part| part.to_string_lossy()).join(" ")
}

/// How many descriptors the process may open: the soft limit and the hard limit.
#[must_use]
pub fn descriptor_limit() -> (u64, u64) {
    let limit = process::getrlimit(Resource::Nofile);
    (
        limit.current.unwrap_or(u64::MAX),
        limit.maximum.unwrap_or(u64::MAX),
    )
}

/// The bytes that the process may map: the lower of the soft limits on its address space and on its data. `None` without a limit.
#[must_use]
pub fn address_space_limit() -> Option<u64> {
    let limits =
        [Resource::As, Resource::Data].map(|resource| process::getrlimit(resource).current);
    limits.into_iter().flatten().min()
}

/// Raises the limit of open descriptors to `wanted`, or as far as the process may. Returns the new limit.
///
/// # Errors
/// Never on Linux, short of a broken kernel.
pub fn raise_descriptor_limit(wanted: u64) -> Result<u64, SystemError> {
    let (now, most) = descriptor_limit();
    if now >= wanted {
        return Ok(now);
    }
    if set_descriptor_limit(wanted, wanted.max(most)).is_ok() {
        return Ok(wanted);
    }
    let wanted = wanted.min(most);
    set_descriptor_limit(wanted, most)?;
    Ok(wanted)
}

/// Sets the soft limit and the hard limit of open descriptors.
///
/// # Errors
/// `EPERM` when the hard limit would rise and the process has no privilege for that.
pub fn set_descriptor_limit(now: u64, most: u64) -> Result<(), SystemError> {
    let limit = Rlimit {
        current: Some(now),
        maximum: Some(most),
    };
    process::setrlimit(Resource::Nofile, limit).map_err(failed("setrlimit"))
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

/// The result of `fork`: whether the code now runs in the parent or in the child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forked {
    /// This is the parent. The number is the child's process id.
    Parent(u32),
    /// The new process.
    Child,
}

/// Forks this process. The child has only the calling thread.
///
/// The child must not use anything that another thread of the parent may have been changing or have locked.
/// The child ends with [`exit_now`].
///
/// # Errors
/// When processes or memory have run out.
pub fn fork() -> Result<Forked, SystemError> {
    // SAFETY: takes no pointers; what the child may do is said above.
    let pid = unsafe { libc::fork() };
    match u32::try_from(pid) {
        Ok(0) => Ok(Forked::Child),
        Ok(pid) => Ok(Forked::Parent(pid)),
        Err(_) => Err(last_error("fork")),
    }
}

/// Ends the process without running destructors or exit handlers, for forked children.
pub fn exit_now(code: i32) -> ! {
    // SAFETY: takes no pointers and does not return.
    unsafe { libc::_exit(code) }
}

/// Whether this process may change its nice value and call [`set_patient`]. The system call filters of many services
/// (seccomp, systemd's `SystemCallFilter=~@resources`) kill a process that does. If there is a filter, the first
/// call forks a child to try them, so call this before the process has much memory.
pub(crate) fn may_change_priority() -> bool {
    static ANSWER: OnceLock<bool> = OnceLock::new();
    *ANSWER.get_or_init(survives_change_of_priority)
}

fn survives_change_of_priority() -> bool {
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
            let _ignored = process::setpriority_process(None, 1);
            change_patience(true);
            exit_now(0)
        }
        Err(_) => false,
    }
}

/// Closes all descriptors except `kept`, the standard ones and the files of cold values. A forked child calls this: it
/// must not keep the parent's listeners and connections open.
pub fn close_all_except(kept: &[BorrowedFd<'_>]) {
    let mut kept: Vec<u32> = kept
        .iter()
        .map(|fd| fd.as_raw_fd().unsigned_abs())
        .chain(super::inherited::all())
        .collect();
    kept.sort_unstable();
    let mut from = libc::STDERR_FILENO.unsigned_abs() + 1;
    for end in kept.iter().copied().chain([u32::MAX]) {
        // Close the descriptors from `from` to `end - 1`. The last `end`, `u32::MAX`, is never a descriptor.
        // SAFETY: takes no pointers; only a forked child calls this, and it never uses or drops the values that
        // own these descriptors.
        if from < end && unsafe { libc::syscall(libc::SYS_close_range, from, end - 1, 0) } != 0 {
            // Kernels before 5.9 lack the call, and older filters of containers refuse it.
            return close_each_except(&kept);
        }
        from = end.saturating_add(1);
    }
}

/// Does the work of [`close_all_except`] with a call for each descriptor. `kept` is sorted.
fn close_each_except(kept: &[u32]) {
    let close = |fd: u32| {
        if fd > libc::STDERR_FILENO.unsigned_abs() && kept.binary_search(&fd).is_err() {
            // SAFETY: as in `close_all_except`.
            unsafe { libc::close(fd.cast_signed()) };
        }
    };
    // The limit can be a billion, so it is used only without /proc.
    let Ok(listing) = std::fs::read_dir("/proc/self/fd") else {
        let (limit, _) = descriptor_limit();
        return (0..u32::try_from(limit).unwrap_or(u32::MAX)).for_each(close);
    };
    let number = |entry: std::fs::DirEntry| entry.file_name().to_str()?.parse().ok();
    // The listing has a descriptor of its own, which must stay open until its end.
    let open: Vec<u32> = listing.flatten().filter_map(number).collect();
    open.into_iter().for_each(close);
}

/// Selects whether reads from an empty pipe, and writes to a full one, block or fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PipeMode {
    /// Reads and writes wait.
    Blocking,
    /// Reads and writes fail instead of waiting.
    NonBlocking,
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

/// Waits until child `pid` has ended, and returns how.
///
/// # Errors
/// When this process has no such child.
pub fn wait_for(pid: u32) -> Result<Exit, SystemError> {
    loop {
        if let Some(exit) = wait(pid, WaitOptions::empty())? {
            return Ok(exit);
        }
    }
}

/// The exit status of a child process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The child exited with this code.
    Code(i32),
    /// This signal killed it.
    Signal(i32),
}

/// Checks without waiting whether child `pid` has ended.
///
/// # Errors
/// When this process has no such child.
pub fn reap(pid: u32) -> Result<Option<Exit>, SystemError> {
    wait(pid, WaitOptions::NOHANG)
}

fn wait(pid: u32, options: WaitOptions) -> Result<Option<Exit>, SystemError> {
    let ended = retry_on_intr(|| process::waitpid(Some(to_pid(pid)), options));
    Ok(ended
        .map_err(failed("waitpid"))?
        .map(|(_, status)| exit_of(status)))
}

/// Reaps the ended children that this program has not started. The first process of a container inherits all
/// orphans, such as health checks, and each keeps its process id until it is reaped.
pub fn reap_others(is_own: &dyn Fn(u32) -> bool) {
    while let Some(pid) = ended_child().filter(|pid| !is_own(*pid))
        && reap(pid).is_ok()
    {}
}

/// The process id of a child that has ended. Does not reap it. The `waitid` of `rustix` does not return the id.
fn ended_child() -> Option<u32> {
    // SAFETY: all-zero bytes are a valid value of this plain structure.
    let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
    let options = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
    // SAFETY: the pointer refers to the structure above.
    let done = unsafe { libc::waitid(libc::P_ALL, 0, &raw mut info, options) };
    checked("waitid", done).ok()?;
    // SAFETY: the structure is about a child, or is still zero.
    let pid = unsafe { info.si_pid() };
    u32::try_from(pid).ok().filter(|pid| *pid > 0)
}

fn exit_of(status: WaitStatus) -> Exit {
    match status.terminating_signal() {
        Some(signal) => Exit::Signal(signal),
        None => Exit::Code(status.exit_status().unwrap_or_default()),
    }
}

/// Sends SIGKILL to process `pid`.
///
/// # Errors
/// When there is no such process.
pub fn kill(pid: u32) -> Result<(), SystemError> {
    process::kill_process(to_pid(pid), Signal::KILL).map_err(failed("kill"))
}

fn to_pid(pid: u32) -> Pid {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.expect("a process id is positive, and has 22 bits")
}

/// Detaches from the terminal: begins a new session, and connects the standard descriptors to /dev/null.
///
/// # Errors
/// When the process is a process group leader, as one started by a shell is. A forked child never is.
pub fn detach() -> Result<(), SystemError> {
    process::setsid().map_err(failed("setsid"))?;
    // The runtime of Rust has opened the standard descriptors, so this is another one.
    let null =
        fs::open(c"/dev/null", fs::OFlags::RDWR, fs::Mode::empty()).map_err(failed("open"))?;
    stdio::dup2_stdin(&null).map_err(failed("dup2"))?;
    stdio::dup2_stdout(&null).map_err(failed("dup2"))?;
    stdio::dup2_stderr(&null).map_err(failed("dup2"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::filter::{kill_at, refuse};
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
    fn figures_of_a_running_process_are_not_zero() {
        assert!(resident_bytes() > 100_000);
        assert!(total_memory_bytes() > resident_bytes());
        assert!(system_name().starts_with("Linux "));
        assert!(raise_descriptor_limit(64).unwrap() >= 64);
        assert!(cpu_seconds(CpuScope::Thread)[1] >= 0.0);
    }

    #[test]
    fn exit_code_of_child_is_returned() {
        let Forked::Parent(pid) = fork().unwrap() else {
            exit_now(7)
        };
        let exit = loop {
            if let Some(exit) = reap(pid).unwrap() {
                break exit;
            }
            std::thread::yield_now();
        };
        assert_eq!(exit, Exit::Code(7));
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
