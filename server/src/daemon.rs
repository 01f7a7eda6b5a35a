//! `daemonize yes`: the server continues in the background, and the command that started it ends when clients can
//! connect, and the server has accepted its files. A daemon without a log file has no other place to say that it refuses them.
//!
//! Shape: the server continues in a child process, and the first process waits for its report through a pipe:
//! [`STARTED`], or why the server could not start. Without a report, the child has died.
//! Not here: waiting for the dataset. Loading may take minutes, and clients are told about it.

use crate::config_file::reason;
use dovetail_backends::sys::process::{self, Forked, PipeMode};
use dovetail_backends::sys::{Fd, alloc};
use dovetail_seam::poller::SystemError;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::sync::{Arc, Mutex, PoisonError};

/// The message through which the daemon tells the waiting parent process that clients can connect.
const STARTED: &[u8] = b"\0";

/// The pipe to the parent process that waits for this daemon to start; `None` if no process waits.
#[derive(Clone, Debug, Default)]
pub(crate) struct Launcher(Arc<Mutex<Option<File>>>);

impl Launcher {
    /// Forks and continues in the background, without a terminal. Must be called before any thread is started.
    pub(crate) fn daemonize() -> Result<Self, SystemError> {
        let (report, to) = process::pipe(PipeMode::Blocking)?;
        if let Forked::Parent(_) = process::fork()? {
            drop(to);
            process::exit_now(await_start(report));
        }
        process::detach()?;
        alloc::resume_background_threads();
        Ok(Self(Arc::new(Mutex::new(Some(to.into())))))
    }

    /// Reports that clients can connect, so that the waiting process exits with success. Only the first report counts.
    pub(crate) fn report_started(&self) {
        self.report(STARTED);
    }

    /// Lets the waiting process print why the server could not start. Does nothing after the start.
    pub(crate) fn report_failure(&self, why: &str) {
        self.report(why.as_bytes());
    }

    fn report(&self, text: &[u8]) {
        let pipe = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(mut to) = pipe {
            // Writing fails if the waiting process was killed. Then there is nothing to report.
            let _ignored = to.write_all(text);
        }
    }
}

/// Waits in the parent process until the daemon reports success or failure. Returns the exit code.
fn await_start(report: Fd) -> i32 {
    let mut text = Vec::new();
    let why = match File::from(report).read_to_end(&mut text) {
        Ok(_) if text == STARTED => return 0,
        Ok(0) => "The server has ended while it started. Its log may say why".to_owned(),
        Ok(_) => String::from_utf8_lossy(&text).into_owned(),
        Err(error) => reason(&error),
    };
    // If standard error is closed, there is no other place to report to.
    let _ignored = writeln!(io::stderr(), "{why}");
    1
}
