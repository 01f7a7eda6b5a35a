//! The error of a system call.

use crate::error::ErrorKind;
use std::fmt;

/// The error of a system call, or of a layer above the system, such as TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SystemError {
    /// The name of the system call, as in its manual page. If no system call has failed: a text that says what has
    /// failed, and why.
    pub op: &'static str,
    /// The error number, which differs between systems; 0 or negative if no system call has failed.
    pub errno: i32,
}

impl SystemError {
    /// The `errno` of [`Self::unsupported`]. No system uses this number.
    const UNSUPPORTED: i32 = -1;

    /// The error `errno` of the system call `op`.
    #[must_use]
    pub const fn new(op: &'static str, errno: i32) -> Self {
        Self { op, errno }
    }

    /// An error that is only a text, because it does not come from a system call.
    #[must_use]
    pub const fn described(what_and_why: &'static str) -> Self {
        Self::new(what_and_why, 0)
    }

    /// Like [`Self::described`], with the kind [`ErrorKind::Unsupported`].
    #[must_use]
    pub const fn unsupported(what_and_why: &'static str) -> Self {
        Self::new(what_and_why, Self::UNSUPPORTED)
    }

    /// The class of the error, by its number.
    #[must_use]
    pub fn kind(self) -> ErrorKind {
        if self.errno == Self::UNSUPPORTED {
            return ErrorKind::Unsupported;
        }
        ErrorKind::from(&std::io::Error::from_raw_os_error(self.errno))
    }

    /// The description of the error, for example "Connection refused".
    #[must_use]
    pub fn reason(self) -> String {
        if self.errno <= 0 {
            return self.op.to_owned();
        }
        // Rust appends the error number, which Redis does not show.
        let mut text = std::io::Error::from_raw_os_error(self.errno).to_string();
        text.truncate(text.find(" (os error ").unwrap_or(text.len()));
        text
    }
}

impl fmt::Display for SystemError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.errno {
            ..=0 => out.write_str(self.op),
            _ => write!(out, "{}: {}", self.op, self.reason()),
        }
    }
}

impl std::error::Error for SystemError {}
