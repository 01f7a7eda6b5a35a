//! Notifies systemd or upstart when the server is ready and when it stops.
//!
//! Source: sd_notify(3): datagrams of `NAME=value` lines to the socket in `NOTIFY_SOCKET`, where a leading `@`
//! stands for the zero byte of an abstract address. For upstart's `expect stop`, the process sends itself
//! SIGSTOP when it is ready.

use crate::config_file::reason;
use crate::logging::Log;
use dovetail_backends::sys::signal::{self, SIGSTOP};
use dovetail_backends::sys::socket::abstract_address;
use dovetail_base::Micros;
use dovetail_config::Supervision;
use dovetail_seam::log_event;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The shortest time between two reports to systemd about the progress of loading.
const LOADING_INTERVAL: Micros = Micros::from_secs(1);
/// How long systemd waits for the next progress report, in seconds. Without these reports it would stop a server
/// that loads for longer than `TimeoutStartSec`. A server that makes no progress is still stopped.
const LOADING_PATIENCE_SECS: u32 = 60;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Supervisor {
    Unsupervised,
    /// systemd, with its notification socket.
    Systemd(OsString),
    Upstart,
}

/// The environment variables that supervisors set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Environment {
    notify_socket: Option<OsString>,
    upstart_job: Option<OsString>,
}

impl Environment {
    pub(crate) fn here() -> Self {
        Self {
            notify_socket: std::env::var_os("NOTIFY_SOCKET"),
            upstart_job: std::env::var_os("UPSTART_JOB"),
        }
    }
}

impl Supervisor {
    /// The supervisor that the directive `supervised` selects.
    ///
    /// # Errors
    /// A line for the log, when the environment lacks the variable of that supervisor.
    pub(crate) fn find(wanted: Supervision, here: Environment) -> Result<Self, &'static str> {
        let notify_socket = here.notify_socket;
        let upstart_job = here.upstart_job;
        match wanted {
            Supervision::No => Ok(Self::Unsupervised),
            Supervision::Systemd => notify_socket
                .map(Self::Systemd)
                .ok_or("systemd supervision error: NOTIFY_SOCKET not found!"),
            Supervision::Upstart => upstart_job
                .map(|_| Self::Upstart)
                .ok_or("upstart supervision requested, but UPSTART_JOB not found!"),
            Supervision::Auto => Ok(match (upstart_job, notify_socket) {
                (Some(_), _) => Self::Upstart,
                (None, Some(socket)) => Self::Systemd(socket),
                (None, None) => Self::Unsupervised,
            }),
        }
    }

    /// The name of the supervisor, as INFO shows it.
    pub(crate) const fn word(&self) -> &'static str {
        match self {
            Self::Unsupervised => "no",
            Self::Systemd(_) => "systemd",
            Self::Upstart => "upstart",
        }
    }

    pub(crate) fn notify_ready(&self) -> io::Result<()> {
        match self {
            Self::Unsupervised => Ok(()),
            Self::Systemd(socket) => {
                notify(socket, b"STATUS=Ready to accept connections\nREADY=1\n")
            }
            Self::Upstart => {
                signal::raise(SIGSTOP).map_err(|fault| io::Error::from_raw_os_error(fault.errno))
            }
        }
    }

    pub(crate) fn notify_stopping(&self) -> io::Result<()> {
        match self {
            Self::Systemd(socket) => notify(socket, b"STOPPING=1\n"),
            Self::Unsupervised | Self::Upstart => Ok(()),
        }
    }
}

/// Reports to the supervisor how far loading has come.
#[derive(Debug, Default)]
pub(crate) struct LoadingReports {
    last: Option<Micros>,
}

impl LoadingReports {
    /// Reports that `loaded` of `total` bytes are loaded, and asks for more time. Does nothing if the last report
    /// is recent.
    pub(crate) fn report(
        &mut self,
        supervisor: &Supervisor,
        now: Micros,
        loaded: u64,
        total: u64,
    ) -> io::Result<()> {
        let is_recent = |last: Micros| now.minus(last) < LOADING_INTERVAL;
        let Supervisor::Systemd(socket) = supervisor else {
            return Ok(());
        };
        if self.last.is_some_and(is_recent) {
            return Ok(());
        }

        self.last = Some(now);
        let percent = u128::from(loaded) * 100 / u128::from(total.max(1));
        let message = format!(
            "STATUS=Loading the data: {percent}%\nEXTEND_TIMEOUT_USEC={LOADING_PATIENCE_SECS}000000\n"
        );
        notify(socket, message.as_bytes())
    }
}

/// Logs a failed notification. The server continues without it.
pub(crate) fn log_failure(log: &Log, notified: io::Result<()>) {
    if let Err(error) = notified {
        let why = reason(&error);
        let line = format!("Can't notify the supervisor: {why}");
        log.line(log_event::SUPERVISOR_FAILED, &line);
    }
}

fn notify(socket: &OsString, message: &[u8]) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => abstract_address(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?
        .send_to_addr(message, &address)
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(notify: Option<&str>, upstart: Option<&str>) -> Environment {
        Environment {
            notify_socket: notify.map(OsString::from),
            upstart_job: upstart.map(OsString::from),
        }
    }

    #[test]
    fn auto_selects_the_supervisor_from_the_environment() {
        let find = |here| Supervisor::find(Supervision::Auto, here).unwrap().word();
        assert_eq!(find(environment(None, None)), "no");
        assert_eq!(find(environment(Some("/x"), None)), "systemd");
        assert_eq!(find(environment(Some("/x"), Some("job"))), "upstart");
    }

    #[test]
    fn configured_supervisor_requires_its_environment_variable() {
        assert!(Supervisor::find(Supervision::Systemd, environment(None, Some("job"))).is_err());
        assert!(Supervisor::find(Supervision::Upstart, environment(Some("/x"), None)).is_err());
        let found = Supervisor::find(Supervision::No, environment(Some("/x"), Some("job")));
        assert_eq!(found, Ok(Supervisor::Unsupervised));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn systemd_is_notified_through_an_abstract_socket() {
        let name = format!("dovetail-supervisor-{}", std::process::id());
        let address = abstract_address(name.as_bytes()).unwrap();
        let receiver = UnixDatagram::bind_addr(&address).unwrap();
        let supervisor = Supervisor::Systemd(OsString::from(format!("@{name}")));
        supervisor.notify_ready().unwrap();
        supervisor.notify_stopping().unwrap();
        let mut received = [0; 64];
        let len = receiver.recv(&mut received).unwrap();
        assert_eq!(
            &received[..len],
            b"STATUS=Ready to accept connections\nREADY=1\n"
        );
        let len = receiver.recv(&mut received).unwrap();
        assert_eq!(&received[..len], b"STOPPING=1\n");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn systemd_gets_a_report_of_loading_each_second() {
        let name = format!("dovetail-loading-{}", std::process::id());
        let address = abstract_address(name.as_bytes()).unwrap();
        let receiver = UnixDatagram::bind_addr(&address).unwrap();
        receiver.set_nonblocking(true).unwrap();
        let supervisor = Supervisor::Systemd(OsString::from(format!("@{name}")));
        let mut reports = LoadingReports::default();
        for (millis, loaded) in [(5000, 10), (5999, 20), (6000, 30)] {
            let now = Micros::from_millis(millis);
            reports.report(&supervisor, now, loaded, 40).unwrap();
        }
        let mut received = [0; 128];
        for percent in [25, 75] {
            let len = receiver.recv(&mut received).unwrap();
            let wanted =
                format!("STATUS=Loading the data: {percent}%\nEXTEND_TIMEOUT_USEC=60000000\n");
            assert_eq!(String::from_utf8_lossy(&received[..len]), wanted);
        }
        assert!(receiver.recv(&mut received).is_err());
    }
}
