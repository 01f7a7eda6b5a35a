//! Writes a bug report with a stack trace to the log when the program panics.

use crate::logging::open_for_append;
use crate::syslog::Syslog;
use dovetail_backends::sys::clock;
use dovetail_seam::log_event::LogLevel;
use std::backtrace::Backtrace;
use std::io::Write as _;
use std::path::PathBuf;

/// Installs a panic hook that writes the report to `logfile`, or to standard output without one. Syslog gets the
/// first line of the report.
///
/// The hook does not use [`crate::logging::Log`], because the log itself may have panicked.
pub(crate) fn install(logfile: Option<PathBuf>, syslog: Option<Syslog>, uses_stderr: bool) {
    std::panic::set_hook(Box::new(move |info| {
        if let Some(syslog) = &syslog {
            let time = clock::local_time(clock::now().unix_secs());
            let line = format!("Dovetail has a bug and stops: {info}");
            syslog.send(LogLevel::Warning, &time, &line);
        }
        let message = info.payload_as_str().unwrap_or("no message");
        let place = info.location().map(ToString::to_string).unwrap_or_default();
        let report = render(message, &place, &Backtrace::force_capture().to_string());
        // If writing fails, there is no other place to report to.
        let _ignored = match logfile.as_deref().map(open_for_append) {
            Some(Ok(mut file)) => file.write_all(report.as_bytes()),
            _ if uses_stderr => std::io::stderr().write_all(report.as_bytes()),
            _ => std::io::stdout().write_all(report.as_bytes()),
        };
    }));
}

fn render(message: &str, place: &str, backtrace: &str) -> String {
    let kind = if message.starts_with("assertion") {
        "=== ASSERTION FAILED ==="
    } else {
        "Guru Meditation"
    };
    let version = env!("CARGO_PKG_VERSION");
    let pid = std::process::id();
    format!(
        "\n=== DOVETAIL BUG REPORT START: Cut & paste starting from here ===\n\
         Dovetail {version}, process {pid}, has a bug and stops.\n\
         {kind}: {message}\n==> {place}\n\
         ------ STACK TRACE ------\n{backtrace}\n\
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
