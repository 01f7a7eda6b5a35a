//! Lets the program report a signal such as SIGSEGV, and then ends the process by that signal.
//!
//! A stack trace needs memory and locks, which the interrupted code may have left in any state. So the report is only an
//! attempt: the process also ends if it crashes or hangs, and the interrupted code never continues.

use super::process::exit_now;
use super::signal::{raise, set_handler, set_handler_with};
use super::{checked, last_error};
use dovetail_seam::poller::SystemError;
use libc::c_int;
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, Ordering};

/// Each signal with its name and its flags. A stack overflow causes one of the first two, which therefore need another stack.
const SIGNALS: [(c_int, &str, c_int); 7] = [
    (libc::SIGSEGV, "SIGSEGV", libc::SA_ONSTACK),
    (libc::SIGBUS, "SIGBUS", libc::SA_ONSTACK),
    (libc::SIGABRT, "SIGABRT", 0),
    (libc::SIGILL, "SIGILL", 0),
    (libc::SIGFPE, "SIGFPE", 0),
    (libc::SIGTRAP, "SIGTRAP", 0),
    (libc::SIGSYS, "SIGSYS", 0),
];
/// The time after which an unfinished report is given up.
const REPORT_SECS_MAX: u32 = 10;
/// The size of the stack for a report. It takes no memory before the crash.
const STACK_BYTES: usize = 1 << 20;
/// A shell reports the death by a signal as this exit code plus the signal's number.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Reports a signal, given its number and its name. It should write the essentials before it allocates.
pub type Report = Box<dyn Fn(c_int, &str) + Send + Sync>;

static REPORT: OnceLock<Report> = OnceLock::new();
/// The signal that is being reported, or 0.
static FIRST_SIGNAL: AtomicI32 = AtomicI32::new(0);

/// Calls `report` when a fatal signal arrives, also in forked children. Only the report of the first call is used.
///
/// # Errors
/// When there is no address space for the stack.
pub fn install(report: Report) -> Result<(), SystemError> {
    REPORT.get_or_init(|| report);
    for (signal, _, flags) in SIGNALS {
        handle(signal, flags)?;
    }
    enlarge_signal_stack()
}

fn handle(signal: c_int, flags: c_int) -> Result<(), SystemError> {
    let handler: extern "C" fn(c_int) = on_fatal_signal;
    let handler = handler as *const () as libc::sighandler_t;
    // The handler raises the signal again, so it must not be blocked meanwhile.
    set_handler_with(signal, handler, flags | libc::SA_NODEFER)
}

/// Gives the calling thread room for a stack trace. Other threads keep the few kilobytes that Rust gives them.
fn enlarge_signal_stack() -> Result<(), SystemError> {
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: a new mapping at an address of the kernel's choice affects no existing memory.
    let start = unsafe { libc::mmap(ptr::null_mut(), STACK_BYTES, access, flags, -1, 0) };
    if start == libc::MAP_FAILED {
        return Err(last_error("mmap"));
    }

    let stack = libc::stack_t {
        ss_sp: start,
        ss_size: STACK_BYTES,
        ss_flags: 0,
    };
    // SAFETY: the mapping has this size, has no other user, and is never removed.
    let done = unsafe { libc::sigaltstack(&raw const stack, ptr::null_mut()) };
    checked("sigaltstack", done).map(drop)
}

extern "C" fn on_fatal_signal(signal: c_int) {
    let claim = FIRST_SIGNAL.compare_exchange(0, signal, Ordering::SeqCst, Ordering::SeqCst);
    if let Err(first) = claim {
        // The report has crashed, or its time is up.
        die_by(first);
    }

    let _ignored = handle(libc::SIGALRM, 0);
    // SAFETY: takes no pointers.
    unsafe { libc::alarm(REPORT_SECS_MAX) };

    let row = SIGNALS.iter().find(|(number, ..)| *number == signal);
    if let (Some(report), Some((_, name, _))) = (REPORT.get(), row) {
        report(signal, name);
    }
    die_by(signal);
}

/// Ends the process as if there were no handler, so that its parent sees the signal and a core can be dumped.
fn die_by(signal: c_int) -> ! {
    let _ignored = set_handler(signal, libc::SIG_DFL).and_then(|()| raise(signal));
    // The first process of a container ignores the signals that it sends to itself.
    exit_now(SIGNAL_EXIT_BASE + signal)
}
