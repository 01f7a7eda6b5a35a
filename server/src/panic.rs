//! Writes a bug report with a stack trace to the log when the program panics or gets a fatal signal.

use crate::logging::open_for_append;
use crate::syslog::Syslog;
use dovetail_backends::sys::{clock, fatal_signal, signal};
use dovetail_seam::log_event::LogLevel;
use dovetail_seam::poller::SystemError;
use std::backtrace::Backtrace;
use std::fmt;
use std::io::Write as _;
use std::panic::PanicHookInfo;
use std::path::PathBuf;
use std::sync::Arc;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const START: &str = "\n=== DOVETAIL BUG REPORT START: Cut & paste starting from here ===";

/// Makes panics and fatal signals write a report to `logfile`, or to standard output without one. Syslog gets the
/// first line of the report.
pub(crate) fn install(
    logfile: Option<PathBuf>,
    syslog: Option<Syslog>,
    uses_stderr: bool,
) -> Result<(), SystemError> {
    let reporter = Arc::new(Reporter {
        logfile,
        syslog,
        uses_stderr,
    });

    let for_panics = Arc::clone(&reporter);
    std::panic::set_hook(Box::new(move |info| for_panics.on_panic(info)));
    fatal_signal::install(Box::new(move |number, name| {
        reporter.on_signal(number, name)
    }))
}

/// Writes reports without [`crate::logging::Log`], because the log itself may have crashed.
struct Reporter {
    logfile: Option<PathBuf>,
    syslog: Option<Syslog>,
    uses_stderr: bool,
}

impl Reporter {
    fn on_panic(&self, info: &PanicHookInfo<'_>) {
        self.tell_syslog(format_args!("Dovetail has a bug and stops: {info}"));

        let message = info.payload_as_str().unwrap_or("no message");
        let place = info.location().map(ToString::to_string).unwrap_or_default();
        let report = render(message, &place, &Backtrace::force_capture().to_string());
        self.write(format_args!("{report}"));
    }

    fn on_signal(&self, number: i32, name: &str) {
        // A panic aborts the process after its own report.
        if number == signal::SIGABRT && std::thread::panicking() {
            return;
        }

        // The heap may be damaged, so the cause is written before anything allocates.
        let pid = std::process::id();
        let cause =
            format_args!("Dovetail {VERSION}, process {pid}, crashed by signal: {number} ({name})");
        self.write(format_args!("{START}\n{cause}\n"));
        self.tell_syslog(cause);

        let end = render_end(&Backtrace::force_capture().to_string());
        self.write(format_args!("{end}"));
    }

    fn write(&self, text: fmt::Arguments<'_>) {
        // If writing fails, there is no other place to report to.
        let _ignored = match self.logfile.as_deref().map(open_for_append) {
            Some(Ok(mut file)) => file.write_fmt(text),
            _ if self.uses_stderr => std::io::stderr().write_fmt(text),
            _ => std::io::stdout().write_fmt(text),
        };
    }

    fn tell_syslog(&self, line: fmt::Arguments<'_>) {
        if let Some(syslog) = &self.syslog {
            let time = clock::local_time(clock::now().unix_secs());
            syslog.send(LogLevel::Warning, &time, &line.to_string());
        }
    }
}

fn render(message: &str, place: &str, backtrace: &str) -> String {
    let kind = if message.starts_with("assertion") {
        "=== ASSERTION FAILED ==="
    } else {
        "Guru Meditation"
    };
    let pid = std::process::id();
    let end = render_end(backtrace);
    format!(
        "{START}\nDovetail {VERSION}, process {pid}, has a bug and stops.\n\
         {kind}: {message}\n==> {place}\n{end}"
    )
}

fn render_end(backtrace: &str) -> String {
    format!(
        "------ STACK TRACE ------\n{backtrace}\n\
         === DOVETAIL BUG REPORT END. ===\n\
         Please report all lines between START and END, and what you did before.\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_has_message_location_and_stack_trace() {
        let report = render("assertion failed: a == b", "x.rs:1:2", "  0: main");
        for part in [
            "BUG REPORT START",
            "ASSERTION FAILED",
            "x.rs:1:2",
            "STACK TRACE",
            "0: main",
        ] {
            assert!(report.contains(part), "{part} in {report}");
        }
        assert!(render("odd", "", "").contains("Guru Meditation: odd"));
    }
}
