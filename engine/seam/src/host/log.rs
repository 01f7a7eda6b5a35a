//! The server's log.

use crate::log_event::{LogEvent, LogField};

/// Writes the server's log.
///
/// ```
/// use dovetail_seam::host::LogHost;
/// use dovetail_seam::log_event::{self, LogEvent};
///
/// struct Lines(Vec<String>);
///
/// impl LogHost for Lines {
///     fn log(&mut self, event: LogEvent, line: &str) {
///         self.0.push(format!("{}: {line}", event.name));
///     }
/// }
///
/// let mut host = Lines(Vec::new());
/// host.log_with(log_event::READY, "Ready to accept connections", &[]);
/// assert_eq!(host.0, ["ready: Ready to accept connections"]);
/// ```
pub trait LogHost {
    /// Writes one line to the server's log, if the directive `loglevel` includes the level of `event`.
    fn log(&mut self, event: LogEvent, line: &str);
    /// Writes a line to the server's log, like [`Self::log`]. Structured formats such as JSON also get the given
    /// values as separate fields.
    fn log_with(&mut self, event: LogEvent, line: &str, _fields: &[LogField<'_>]) {
        self.log(event, line);
    }
    /// Sets whether the server is a replica. Each line of the server's log shows this role.
    fn set_replica(&mut self, _is_replica: bool) {}
}
