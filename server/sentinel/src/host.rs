//! The services that the process provides to a sentinel: log, signals, name resolution, configuration file, scripts.
//!
//! Calls are synchronous and short. The server implements the trait with the real system, the tests with a simulated
//! one.

use dovetail_seam::host::{HostError, Lookup, ProcessStats, StopSignal};
use dovetail_seam::log_event::{LogEvent, LogField};
use dovetail_seam::poller::Endpoint;
use std::fmt;
use std::net::IpAddr;

/// How the process of a script has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptEnd {
    /// The script returned this exit code.
    Exit(i32),
    /// This signal killed it.
    Signal(i32),
}

/// The process that runs a sentinel.
///
/// ```
/// use dovetail_seam::host::HostError;
/// use dovetail_sentinel::SentinelHost;
///
/// /// Runs the notification script for an event, if the script exists. Returns its process id.
/// fn notify(host: &mut dyn SentinelHost, script: &str, event: &str) -> Result<Option<u32>, HostError> {
///     if !host.is_script(script) {
///         return Ok(None);
///     }
///     host.run_script(script, &[event.to_owned()]).map(Some)
/// }
/// ```
pub trait SentinelHost: fmt::Debug {
    /// Writes one line to the log, if the configured log level includes its level.
    fn log(&mut self, event: LogEvent, line: &str);
    /// Writes a line to the log, like [`Self::log`]. Structured formats also show some values of the line as
    /// separate fields.
    fn log_with(&mut self, event: LogEvent, line: &str, _fields: &[LogField<'_>]) {
        self.log(event, line);
    }
    /// The log level: less important lines are not written.
    fn log_level(&self) -> dovetail_config::LogLevel {
        dovetail_config::LogLevel::Notice
    }
    /// Changes the log level. The next [`Self::save`] writes it to the file.
    fn set_log_level(&mut self, _level: dovetail_config::LogLevel) {}
    /// Signals that have arrived since the last call.
    fn take_signals(&mut self) -> Vec<StopSignal>;
    /// CPU time and memory that the process uses.
    fn process_stats(&mut self) -> ProcessStats;
    /// Resolves a hostname without blocking; see [`dovetail_seam::host::NetworkHost::resolve`].
    fn resolve(&mut self, name: &str, port: u16) -> Lookup;
    /// The local IP address that a connection to `peer` would use.
    fn own_address(&mut self, peer: &Endpoint) -> Option<IpAddr>;
    /// Passes the text of the configuration file to `edit`, and replaces the file by the result, atomically and
    /// synced to disk.
    ///
    /// # Errors
    /// With the text for the server's log; the file is unchanged.
    fn save(&mut self, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError>;
    /// Reads the file with the users, which `aclfile` names.
    ///
    /// # Errors
    /// The error text of the system.
    fn read_acl_file(&mut self, _path: &[u8]) -> Result<Vec<u8>, HostError> {
        Err(HostError::unsupported("there are no files here"))
    }
    /// Replaces the ACL file atomically.
    ///
    /// # Errors
    /// The error text of the system. The old file stays.
    fn write_acl_file(&mut self, _path: &[u8], _text: &[u8]) -> Result<(), HostError> {
        Err(HostError::unsupported("there are no files here"))
    }
    /// Fills `bytes` with cryptographically secure random bits, for a password.
    ///
    /// # Errors
    /// When there is no source of such bits.
    fn secure_random(&mut self, _bytes: &mut [u8]) -> Result<(), HostError> {
        Err(HostError::unsupported("there is no source of secrets here"))
    }
    /// Whether `path` is an executable file.
    fn is_script(&mut self, path: &str) -> bool;
    /// Starts a script and returns its process id.
    ///
    /// # Errors
    /// When the process cannot be created.
    fn run_script(&mut self, path: &str, arguments: &[String]) -> Result<u32, HostError>;
    /// Scripts that have ended since the last call.
    fn script_ends(&mut self) -> Vec<(u32, ScriptEnd)>;
    /// Kills a script that takes too long; `script_ends` reports its end as usual.
    fn kill_script(&mut self, pid: u32);
    /// Ends the process at once, for SENTINEL SIMULATE-FAILURE.
    fn crash(&mut self);
}
