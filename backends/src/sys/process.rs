//! This process and its children: resource usage, limits, fork, pipes, and daemon mode.

pub use super::native::{cpu_time_of, resident_bytes, resident_bytes_of};
pub use super::os::fd::pipe;
pub use super::os::process::{disable_transparent_huge_pages, set_timer_slack};

pub(crate) use super::os::fd::grow_pipe;
pub(crate) use super::os::process::{
    end_with_parent, is_running, may_change_priority, may_release_memory, outlive_parent,
    private_dirty_bytes, release_memory_of, set_patient,
};

use super::{checked, failed, last_error, native, os};
use dovetail_seam::poller::SystemError;
use rustix::io::retry_on_intr;
use rustix::process::{self, Pid, Resource, Rlimit, Signal, WaitOptions, WaitStatus};
use rustix::{fs, stdio};
use std::os::fd::{AsRawFd, BorrowedFd};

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
    match scope {
        CpuScope::Process => rusage_seconds(libc::RUSAGE_SELF),
        CpuScope::Children => rusage_seconds(libc::RUSAGE_CHILDREN),
        CpuScope::Thread => native::thread_cpu_seconds(),
    }
}

/// The CPU time that getrusage(2) reports for `who`, in seconds: system, user.
pub(super) fn rusage_seconds(who: libc::c_int) -> [f64; 2] {
    // SAFETY: all-zero bytes are a valid value of this plain structure.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer refers to a writable structure that outlives the call; an error would leave zeros.
    unsafe { libc::getrusage(who, &raw mut usage) };
    [seconds(usage.ru_stime), seconds(usage.ru_utime)]
}

#[expect(clippy::cast_precision_loss, reason = "figures for display")]
fn seconds(time: libc::timeval) -> f64 {
    time.tv_sec as f64 + time.tv_usec as f64 / 1e6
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
    (usable(limit.current), usable(limit.maximum))
}

/// How many descriptors a process with this limit can really use.
fn usable(limit: Option<u64>) -> u64 {
    [limit, native::OPEN_MAX]
        .into_iter()
        .flatten()
        .min()
        .unwrap_or(u64::MAX)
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
    let wanted = usable(Some(wanted));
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

/// Closes all descriptors except `kept`, the standard ones and the files of cold values. A forked child calls this: it
/// must not keep the parent's listeners and connections open.
pub fn close_all_except(kept: &[BorrowedFd<'_>]) {
    let mut kept: Vec<u32> = kept
        .iter()
        .map(|fd| fd.as_raw_fd().unsigned_abs())
        .chain(super::inherited::all())
        .collect();
    kept.sort_unstable();
    if !os::fd::close_ranges_around(&kept) {
        close_each_except(&kept);
    }
}

/// Number of open descriptors; 0 if the system does not list them.
#[must_use]
pub fn descriptors_in_use() -> usize {
    std::fs::read_dir(os::fd::LISTING).map_or(0, Iterator::count)
}

/// Does the work of [`close_all_except`] with a call for each descriptor. `kept` is sorted.
fn close_each_except(kept: &[u32]) {
    let close = |fd: u32| {
        if fd > libc::STDERR_FILENO.unsigned_abs() && kept.binary_search(&fd).is_err() {
            // SAFETY: takes no pointers; only a forked child calls this, and it never uses or drops the values that
            // own these descriptors.
            unsafe { libc::close(fd.cast_signed()) };
        }
    };
    // The limit can be a billion, so it is used only if the system has no listing.
    let Ok(listing) = std::fs::read_dir(os::fd::LISTING) else {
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

/// Makes this process the leader of a new process group in the same session.
///
/// # Errors
/// When the process leads its session, and so its group, already.
pub fn lead_group() -> Result<(), SystemError> {
    process::setpgid(None, None).map_err(failed("setpgid"))
}

pub(super) fn to_pid(pid: u32) -> Pid {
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
    use std::os::fd::AsFd as _;

    #[test]
    fn figures_of_a_running_process_are_not_zero() {
        assert!(resident_bytes() > 100_000);
        assert!(total_memory_bytes() > resident_bytes());
        assert!(
            ["Linux ", "Darwin "]
                .iter()
                .any(|name| system_name().starts_with(name))
        );
        assert!(cpu_time_of(std::process::id()).unwrap().0 > 0);
        assert!(descriptors_in_use() >= 3);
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
    fn child_keeps_only_the_descriptors_that_it_names() {
        let (kept, other) = pipe(PipeMode::Blocking).unwrap();
        let is_open = |fd: &crate::sys::Fd| rustix::io::fcntl_getfd(fd).is_ok();
        let Forked::Parent(pid) = fork().unwrap() else {
            close_all_except(&[kept.as_fd()]);
            exit_now(i32::from(!is_open(&kept) || is_open(&other)))
        };
        assert_eq!(wait_for(pid).unwrap(), Exit::Code(0));
    }

    /// Forks a child and a grandchild, which calls [`end_with_parent`] and then `prepare`. After that the child exits, and the
    /// grandchild calls `wait` with the id of the child. Returns whether the grandchild has survived that call.
    fn orphan_survives(prepare: fn(), wait: fn(u32)) -> bool {
        let (from_grandchild, to_test) = pipe(PipeMode::Blocking).unwrap();
        let Forked::Parent(pid) = fork().unwrap() else {
            // The grandchild must not keep the pipes of other tests open.
            close_all_except(&[to_test.as_fd()]);
            let parent = std::process::id();
            let (from_child, to_parent) = pipe(PipeMode::Blocking).unwrap();

            if fork().unwrap_or_else(|_| exit_now(1)) == Forked::Child {
                end_with_parent(parent);
                prepare();
                drop(to_parent);
                wait(parent);
                exit_now(i32::from(rustix::io::write(&to_test, b"x").is_err()))
            }

            drop(to_parent);
            exit_now(i32::from(rustix::io::read(&from_child, &mut [0]) != Ok(0)))
        };

        drop(to_test);
        assert_eq!(wait_for(pid).unwrap(), Exit::Code(0));
        retry_on_intr(|| rustix::io::read(&from_grandchild, &mut [0])).unwrap() == 1
    }

    #[test]
    fn child_ends_with_its_parent() {
        // Only a failing test sleeps to the end.
        let await_deadline = |_: u32| std::thread::sleep(std::time::Duration::from_secs(120));
        assert!(!orphan_survives(|| {}, await_deadline));
    }

    #[test]
    fn child_can_outlive_its_parent() {
        let await_end = |parent: u32| {
            while std::os::unix::process::parent_id() == parent {
                std::thread::yield_now();
            }
            // This stands for the next check of a portable build.
            if crate::sys::IS_PORTABLE {
                crate::sys::signal::raise(libc::SIGALRM).unwrap();
            }
        };
        assert!(orphan_survives(outlive_parent, await_end));
    }

    #[test]
    fn process_runs_until_it_is_reaped() {
        let Forked::Parent(pid) = fork().unwrap() else {
            exit_now(0)
        };
        wait_for(pid).unwrap();
        assert!(is_running(std::process::id()));
        for other in [pid, 0, u32::MAX] {
            assert!(!is_running(other), "{other}");
        }
    }
}
