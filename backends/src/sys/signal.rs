//! Signal handling: SIGTERM, SIGINT and SIGHUP are counted and wake the event loop; SIGPIPE is ignored. A
//! second SIGINT before the event loop has processed the first ends the process at once, because the
//! program seems to be stuck.
//!
//! The handler uses only atomics, write(2) and _exit(2), which are safe in signal handlers.

pub use libc::{SIGABRT, SIGSEGV, SIGSTOP};

use super::eventfd::Waker;
use super::{checked, native};
use dovetail_seam::poller::SystemError;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// How many times each signal has arrived since the last call of [`arrived`].
static TERMINATES: AtomicU32 = AtomicU32::new(0);
static INTERRUPTS: AtomicU32 = AtomicU32::new(0);
static HANGUPS: AtomicU32 = AtomicU32::new(0);
/// The waker that a signal calls, from [`install`] on.
static WAKER: OnceLock<Arc<Waker>> = OnceLock::new();

/// How many times each signal has arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Arrived {
    /// SIGTERM.
    pub terminates: u32,
    /// SIGINT.
    pub interrupts: u32,
    /// SIGHUP.
    pub hangups: u32,
}

/// Counts a signal and wakes the event loop. A second SIGINT ends the process at once.
extern "C" fn on_signal(signal: libc::c_int) {
    let counter = match signal {
        libc::SIGINT => &INTERRUPTS,
        libc::SIGHUP => &HANGUPS,
        _ => &TERMINATES,
    };
    let earlier = counter.fetch_add(1, Ordering::SeqCst);
    if signal == libc::SIGINT && earlier > 0 {
        // SAFETY: takes no pointers and does not return; it may be called by a handler.
        unsafe { libc::_exit(1) };
    }

    if let Some(waker) = WAKER.get() {
        // Save and restore errno: the interrupted code may be about to read it.
        let location = native::errno_location();
        // SAFETY: the location of this thread's error number is always valid.
        let errno = unsafe { *location };
        waker.wake_surely();
        // SAFETY: as above.
        unsafe { *location = errno };
    }
}

pub(super) fn set_handler(
    signal: libc::c_int,
    handler: libc::sighandler_t,
) -> Result<(), SystemError> {
    set_handler_with(signal, handler, libc::SA_RESTART)
}

pub(super) fn set_handler_with(
    signal: libc::c_int,
    handler: libc::sighandler_t,
    flags: libc::c_int,
) -> Result<(), SystemError> {
    // SAFETY: all-zero bytes are a valid value of this plain structure.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_sigaction = handler;
    action.sa_flags = flags;
    // SAFETY: the pointer refers to the mask of the structure above.
    let done = unsafe { libc::sigemptyset(&raw mut action.sa_mask) };
    checked("sigemptyset", done)?;
    // SAFETY: the handler is one that may interrupt anything, or never returns; the pointers are valid or null.
    let done = unsafe { libc::sigaction(signal, &raw const action, std::ptr::null_mut()) };
    checked("sigaction", done).map(drop)
}

/// Installs handlers that count SIGTERM, SIGINT and SIGHUP and wake `waker`, and ignores SIGPIPE.
/// Only the waker of the first call is used.
///
/// # Errors
/// Never on Linux, short of a broken kernel.
pub fn install(waker: &Arc<Waker>) -> Result<(), SystemError> {
    WAKER.get_or_init(|| Arc::clone(waker));
    let handler: extern "C" fn(libc::c_int) = on_signal;
    let handler = handler as *const () as libc::sighandler_t;
    set_handler(libc::SIGTERM, handler)?;
    set_handler(libc::SIGINT, handler)?;
    set_handler(libc::SIGHUP, handler)?;
    ignore_broken_pipes()
}

/// Like [`install`], but SIGHUP stays ignored in a program that `nohup` has started.
///
/// # Errors
/// Never on Linux, short of a broken kernel.
pub fn install_respecting_nohup(waker: &Arc<Waker>) -> Result<(), SystemError> {
    // SAFETY: all-zero bytes are a valid value of this plain structure.
    let mut former: libc::sigaction = unsafe { std::mem::zeroed() };
    // SAFETY: a null pointer changes nothing, and the other one refers to the structure above.
    let done = unsafe { libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut former) };
    checked("sigaction", done)?;

    install(waker)?;
    if former.sa_sigaction == libc::SIG_IGN {
        set_handler(libc::SIGHUP, libc::SIG_IGN)?;
    }
    Ok(())
}

/// Ignores SIGTSTP, so that Ctrl-Z does not suspend the process.
///
/// # Errors
/// Never on Linux, short of a broken kernel.
pub fn ignore_suspension() -> Result<(), SystemError> {
    set_handler(libc::SIGTSTP, libc::SIG_IGN)
}

/// Ignores SIGPIPE: writing to a pipe without a reader then returns an error instead of ending the process.
pub(crate) fn ignore_broken_pipes() -> Result<(), SystemError> {
    set_handler(libc::SIGPIPE, libc::SIG_IGN)
}

/// Restores the default effect of SIGTERM and SIGINT, for a forked child.
pub(crate) fn restore() -> Result<(), SystemError> {
    set_handler(libc::SIGTERM, libc::SIG_DFL)?;
    set_handler(libc::SIGINT, libc::SIG_DFL)
}

/// The signals that have arrived since the last call.
#[must_use]
pub fn arrived() -> Arrived {
    Arrived {
        terminates: TERMINATES.swap(0, Ordering::SeqCst),
        interrupts: INTERRUPTS.swap(0, Ordering::SeqCst),
        hangups: HANGUPS.swap(0, Ordering::SeqCst),
    }
}

/// Whether a SIGINT is pending. Unlike [`arrived`], this does not consume the signal.
#[must_use]
pub fn has_interrupt() -> bool {
    INTERRUPTS.load(Ordering::SeqCst) > 0
}

/// Sends `signal` to the calling process, as DEBUG SEGFAULT does.
///
/// # Errors
/// When there is no such signal.
pub fn raise(signal: libc::c_int) -> Result<(), SystemError> {
    // SAFETY: takes no pointers.
    checked("raise", unsafe { libc::raise(signal) }).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_counted_until_read() {
        let waker = Arc::new(Waker::new().unwrap());
        install(&waker).unwrap();
        raise(libc::SIGTERM).unwrap();
        raise(libc::SIGTERM).unwrap();
        raise(libc::SIGINT).unwrap();
        raise(libc::SIGHUP).unwrap();
        assert_eq!(
            arrived(),
            Arrived {
                terminates: 2,
                interrupts: 1,
                hangups: 1
            }
        );
        assert_eq!(arrived(), Arrived::default());
    }
}
