//! The TLS certificates in use: reads them at the start, after CONFIG SET, and when their files change. Logs why
//! encrypted connections fail.
//!
//! Invariant: the certificates in use were complete and consistent when they were read. Invalid new files are
//! ignored.

use crate::lock;
use crate::logging::Log;
use dovetail_backends::tls::{Credentials, Peer, TlsHost};
use dovetail_base::Micros;
use dovetail_config::Tls;
use dovetail_seam::host::{HostError, TlsCertificates};
use dovetail_seam::log_event;
use dovetail_seam::poller::SystemError;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// The shortest time between two lines about failed connections. A client that tries again and again would fill
/// the log otherwise.
const FAILURES_EVERY: Micros = Micros::from_secs(1);

/// Selects which code logs a TLS failure of an outgoing connection, so that it is not logged twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutgoingFailures {
    /// The engine, which opened the connection, logs the failure.
    LoggedByMachine,
    /// [`ServerTls`] logs the failure. A sentinel uses this.
    LoggedHere,
}

/// The certificates in use. The event loop, the engine or sentinel, and the I/O threads share them. The lock hardly
/// ever waits: the I/O threads need it only for new clients.
pub(crate) struct ServerTls {
    state: Mutex<State>,
    /// The bytes of all TLS sessions.
    session_bytes: AtomicUsize,
}

struct State {
    log: Log,
    outgoing: OutgoingFailures,
    /// The `tls-*` directives with which the current certificates were loaded.
    settings: Tls,
    credentials: Option<Arc<Credentials>>,
    /// Why the certificate files on disk cannot be used. It is stored so that it is logged once, not at every check.
    problem: Option<String>,
    /// Whether the files that `settings` names were refused at the last look, so that a restart would fail.
    has_refused_files: bool,
    now: Micros,
    /// The time of the next check for changed certificate files.
    next_check: Micros,
    /// The earliest time at which another failed TLS connection is logged. This limits the rate of such lines.
    next_failure: Micros,
    /// How many failed connections were not logged since the last line.
    unlogged_failures: u64,
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ServerTls")
            .field("certificates", &self.certificates())
            .finish_non_exhaustive()
    }
}

impl ServerTls {
    /// Reads all certificates and keys that `settings` names, if it turns TLS on.
    pub(crate) fn start(
        settings: &Tls,
        log: &Log,
        outgoing: OutgoingFailures,
    ) -> Result<Arc<Self>, HostError> {
        let mut state = State {
            log: log.clone(),
            outgoing,
            settings: Tls::default(),
            credentials: None,
            problem: None,
            has_refused_files: false,
            now: Micros(0),
            next_check: Micros(0),
            next_failure: Micros(0),
            unlogged_failures: 0,
        };
        state.apply(settings)?;
        Ok(Arc::new(Self {
            state: Mutex::new(state),
            session_bytes: AtomicUsize::new(0),
        }))
    }

    /// The bytes of all TLS sessions.
    pub(crate) fn session_memory(&self) -> usize {
        self.session_bytes.load(Ordering::Relaxed)
    }

    /// Switches to the certificates that `settings` names, and rereads files that have changed.
    ///
    /// # Errors
    /// With the text for the client. The former certificates stay in use.
    pub(crate) fn apply(&self, settings: &Tls) -> Result<(), HostError> {
        lock(&self.state).apply(settings)
    }

    /// Whether TLS is enabled, so that the event loop must support encrypted connections.
    pub(crate) fn is_on(&self) -> bool {
        lock(&self.state).credentials.is_some()
    }

    pub(crate) fn certificates(&self) -> TlsCertificates {
        let state = lock(&self.state);
        match &state.credentials {
            Some(credentials) => TlsCertificates {
                has_refused_files: state.has_refused_files,
                ..credentials.certificates().clone()
            },
            None => TlsCertificates::default(),
        }
    }
}

impl State {
    fn apply(&mut self, settings: &Tls) -> Result<(), HostError> {
        let is_reload = self.settings == *settings;
        if is_reload && !self.has_changed_files() {
            self.forget_refusal();
            return Ok(());
        }
        let loaded = settings.is_used().then(|| Credentials::load(settings));
        // Other settings that are refused never take effect, and their client gets the error.
        self.has_refused_files |= is_reload && matches!(loaded, Some(Err(_)));
        let credentials = loaded.transpose().map_err(|why| self.refuse(why))?;
        if let Some(why) = credentials.as_ref().and_then(Credentials::own_refusal) {
            let line = format!(
                "TLS: this server would refuse its own certificate from a client, so replicas, sentinels and other \
                 peers cannot connect with one like it. {why}"
            );
            self.log.line(log_event::OWN_CERTIFICATE_REFUSED, &line);
        }
        self.credentials = credentials.map(Arc::new);
        self.settings = settings.clone();
        self.forget_refusal();
        Ok(())
    }

    fn forget_refusal(&mut self) {
        self.problem = None;
        self.has_refused_files = false;
    }

    /// Logs why certificates cannot be used, unless the reason is the same as last time. Returns it as an error.
    fn refuse(&mut self, why: String) -> HostError {
        if self.credentials.is_some() && self.problem.as_ref() != Some(&why) {
            let line = format!(
                "TLS: the new certificates were rejected, so the old ones stay in use: {why}"
            );
            self.log.line(log_event::CERTIFICATES_REFUSED, &line);
            self.problem = Some(why.clone());
        }
        HostError::invalid(why)
    }

    fn has_changed_files(&self) -> bool {
        let credentials = self.credentials.as_ref();
        credentials.is_some_and(|credentials| credentials.has_changed_files())
    }

    /// Reads the files again if they have changed.
    fn look_for_new_files(&mut self) {
        if !self.has_changed_files() {
            // The operator may have moved the old files back.
            self.forget_refusal();
            return;
        }
        let settings = self.settings.clone();
        // If the new files are refused, `apply` logs the reason.
        if self.apply(&settings).is_ok() {
            let line = "TLS: using the new certificates for new connections";
            self.log.line(log_event::CERTIFICATES_CHANGED, line);
        }
    }
}

impl TlsHost for ServerTls {
    fn credentials(&self) -> Option<Arc<Credentials>> {
        lock(&self.state).credentials.clone()
    }

    fn tick(&self, now: Micros) {
        let mut state = lock(&self.state);
        state.now = now;
        if now < state.next_check {
            return;
        }
        let interval = state.settings.tls_auto_reload_interval_secs;
        // If the interval is 0, check every second whether CONFIG SET has changed it.
        state.next_check = now.plus(Micros::from_secs(u64::from(interval.max(1))));
        if interval > 0 {
            state.look_for_new_files();
        }
    }

    fn on_memory_changed(&self, before: usize, now: usize) {
        // An atomic addition wraps around too, so this difference can also subtract.
        self.session_bytes
            .fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }

    fn on_failed(&self, peer: &Peer, error: SystemError) {
        let mut state = lock(&self.state);
        let line = match peer {
            Peer::Client(address) => format!("TLS connection from {address} refused: {error}"),
            Peer::Server(_) if state.outgoing == OutgoingFailures::LoggedByMachine => return,
            Peer::Server(address) => format!("TLS connection to {address} failed: {error}"),
        };
        if state.now < state.next_failure {
            state.unlogged_failures += 1;
            return;
        }
        let more = match std::mem::take(&mut state.unlogged_failures) {
            0 => String::new(),
            more => format!(" ({more} more since the last such line)"),
        };
        state.log.line(log_event::TLS_REFUSED, &(line + &more));
        state.next_failure = state.now.plus(FAILURES_EVERY);
    }
}
