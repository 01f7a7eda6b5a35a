//! The errors of the public API.

use std::{fmt, io};

/// The result of a call to the simulator.
pub type Result<T> = std::result::Result<T, Error>;

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The call makes no sense, for example because it starts a server that is running. Nothing has changed.
    Misuse,
    /// A server or a sentinel cannot start with its directives or its files.
    Config,
    /// A new group or cluster did not become ready.
    NotReady,
    /// Nothing listens at the address.
    Refused,
    /// The connection was reset or closed.
    Closed,
    /// The connection is broken, because its keepalive probes were not answered. This is `ETIMEDOUT`.
    Unreachable,
    /// The timeout has passed, in simulated time.
    TimedOut,
    /// The timeout is zero, and the call would have to wait.
    WouldBlock,
    /// A call without a timeout has waited for ten simulated minutes.
    Stuck,
    /// The server has replied with an error. The message is that reply.
    Reply,
}

/// Why a call to the simulator has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { kind, message }
    }

    pub(crate) fn misuse(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Misuse, message)
    }

    pub(crate) fn config(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Config, message.to_string().trim())
    }

    /// The category of this error.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match error.kind {
            ErrorKind::Misuse => io::ErrorKind::InvalidInput,
            ErrorKind::Refused => io::ErrorKind::ConnectionRefused,
            ErrorKind::Closed => io::ErrorKind::ConnectionReset,
            ErrorKind::TimedOut | ErrorKind::Unreachable => io::ErrorKind::TimedOut,
            ErrorKind::WouldBlock => io::ErrorKind::WouldBlock,
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}
