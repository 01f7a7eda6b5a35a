//! Sends the lines of the log to syslog, too (`syslog-enabled`).
//!
//! The server never waits for syslog: if syslog is full or gone, it misses lines. The server's log has them all.

use crate::logging::month_name;
use dovetail_backends::sys::clock::LocalTime;
use dovetail_backends::sys::socket::SYSLOG_SOCKET;
use dovetail_config::{Config, SyslogFacility};
use dovetail_seam::log_event::LogLevel;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(crate) struct Syslog {
    socket: UnixDatagram,
    path: PathBuf,
    ident: String,
    facility: SyslogFacility,
}

impl Syslog {
    /// Opens the connection to syslog, if `config` asks for it.
    ///
    /// # Errors
    /// When descriptors have run out.
    pub(crate) fn open(config: &Config) -> io::Result<Option<Self>> {
        let logging = &config.logging;
        let ident = logging.syslog_ident.to_text();
        let open = || Self::to(Path::new(SYSLOG_SOCKET), ident, logging.syslog_facility);
        logging.syslog_enabled.then(open).transpose()
    }

    fn to(path: &Path, ident: String, facility: SyslogFacility) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        Ok(Self {
            socket,
            path: path.to_path_buf(),
            ident,
            facility,
        })
    }

    /// Sends a line in the format of RFC 3164, section 4.1. Syslog may restart at any time, so the path of its socket is
    /// looked up for each line.
    pub(crate) fn send(&self, level: LogLevel, time: &LocalTime, text: &str) {
        let priority = facility_number(self.facility) * 8 + severity(level);
        let month = month_name(time);
        let day = time.day;
        let time = time.time_of_day();
        let ident = &self.ident;
        let pid = std::process::id();
        let line = format!("<{priority}>{month} {day:2} {time} {ident}[{pid}]: {text}");
        let _missed = self.socket.send_to(line.as_bytes(), &self.path);
    }
}

const fn facility_number(facility: SyslogFacility) -> u8 {
    match facility {
        SyslogFacility::User => 1,
        SyslogFacility::Local0 => 16,
        SyslogFacility::Local1 => 17,
        SyslogFacility::Local2 => 18,
        SyslogFacility::Local3 => 19,
        SyslogFacility::Local4 => 20,
        SyslogFacility::Local5 => 21,
        SyslogFacility::Local6 => 22,
        SyslogFacility::Local7 => 23,
    }
}

/// The syslog severity number for a log level: warning, notice, informational or debug.
const fn severity(level: LogLevel) -> u8 {
    match level {
        LogLevel::Warning => 4,
        LogLevel::Notice => 5,
        LogLevel::Verbose => 6,
        LogLevel::Debug => 7,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logging::EXAMPLE_TIME;

    #[test]
    fn lines_arrive_also_after_the_log_of_the_system_has_restarted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let time = EXAMPLE_TIME;
        let syslog = Syslog::to(&path, "redis".to_owned(), SyslogFacility::Local0).unwrap();
        syslog.send(LogLevel::Notice, &time, "nobody is there yet");
        for _ in 0..2 {
            let system = UnixDatagram::bind(&path).unwrap();
            system.set_nonblocking(true).unwrap();
            syslog.send(LogLevel::Warning, &time, "a line");
            let mut line = [0; 99];
            let len = system.recv(&mut line).unwrap();
            std::fs::remove_file(&path).unwrap();
            let pid = std::process::id();
            let expected = format!("<132>Nov  2 15:04:05 redis[{pid}]: a line");
            assert_eq!(str::from_utf8(&line[..len]).unwrap(), expected);
        }
    }
}
