//! The error that crosses the seams: a kind for the caller, a message for the operator, and the source.

use crate::poller::SystemError;
use std::error::Error;
use std::sync::Arc;
use std::{fmt, io};

/// The class of a failure. Callers decide by the kind, never by the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The disk is full, or a quota or the limit for the size of a file is reached. The same call
    /// may succeed after space is freed.
    NoSpace,
    /// Memory, descriptors or processes have run out. The same call may succeed later.
    Exhausted,
    /// Another failure of the operating system, of a device or of the network.
    Io,
    /// Stored data are corrupt, truncated or missing. Trying again does not help.
    Damaged,
    /// Another process or an earlier request holds the resource.
    Locked,
    /// This backend, host or build cannot do what was asked.
    Unsupported,
    /// The request or the configuration is wrong.
    Invalid,
    /// A save has failed because it cannot read a cold value. The source is the error of the store.
    UnreadableValue,
}

impl ErrorKind {
    /// All kinds. A child process reports a kind to its parent as an index into this list.
    pub const ALL: &[Self] = &[
        Self::NoSpace,
        Self::Exhausted,
        Self::Io,
        Self::Damaged,
        Self::Locked,
        Self::Unsupported,
        Self::Invalid,
        Self::UnreadableValue,
    ];
}

impl From<&io::Error> for ErrorKind {
    fn from(error: &io::Error) -> Self {
        use io::ErrorKind as Io;
        // The standard library has no kinds for these two error numbers, which are the same on every Unix.
        const ENFILE: i32 = 23;
        const EMFILE: i32 = 24;

        match error.kind() {
            Io::StorageFull | Io::QuotaExceeded | Io::FileTooLarge => Self::NoSpace,
            Io::OutOfMemory => Self::Exhausted,
            _ if matches!(error.raw_os_error(), Some(ENFILE | EMFILE)) => Self::Exhausted,
            Io::InvalidData | Io::UnexpectedEof => Self::Damaged,
            Io::ResourceBusy | Io::AddrInUse => Self::Locked,
            Io::Unsupported => Self::Unsupported,
            _ => Self::Io,
        }
    }
}

/// A failure of a backend or of the host.
///
/// The message is complete: it names the file and the cause. So print the error alone, without the
/// chain of its sources. Two errors are equal if their kinds and messages are.
///
/// ```
/// use dovetail_seam::error::{ErrorKind, SeamError};
/// use std::error::Error as _;
/// use std::io;
///
/// let cause = io::Error::from(io::ErrorKind::StorageFull);
/// let error = SeamError::io(format!("cannot write values.db: {cause}"), cause);
/// assert_eq!(error.kind(), ErrorKind::NoSpace);
/// assert!(error.source().is_some_and(|source| source.is::<io::Error>()));
///
/// let error = SeamError::new(ErrorKind::Damaged, "value 7 in values.db has a wrong checksum");
/// assert_eq!(error.kind(), ErrorKind::Damaged);
/// ```
#[derive(Clone, Debug)]
pub struct SeamError(Box<Details>);

/// The contents of a [`SeamError`]. They are boxed, so that a `Result` stays small.
#[derive(Clone, Debug)]
struct Details {
    kind: ErrorKind,
    message: String,
    source: Option<Source>,
}

#[derive(Clone, Debug)]
enum Source {
    /// Clones share no memory, so a store that counts its own allocations can hand them out.
    System(SystemError),
    Shared(Arc<dyn Error + Send + Sync>),
}

impl SeamError {
    /// An error without a source.
    #[cold]
    #[must_use]
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(Details {
            kind,
            message: message.into(),
            source: None,
        }))
    }

    /// The error for a failed system call. The kind follows from the error number of `source`.
    #[must_use]
    pub fn system(message: impl Into<String>, source: SystemError) -> Self {
        let mut error = Self::new(source.kind(), message);
        error.0.source = Some(Source::System(source));
        error
    }

    /// Like [`Self::system`], for an error of the standard library.
    #[must_use]
    pub fn io(message: impl Into<String>, source: io::Error) -> Self {
        Self::new(ErrorKind::from(&source), message).with_source(source)
    }

    /// An error of the kind [`ErrorKind::Damaged`].
    #[must_use]
    pub fn damaged(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Damaged, message)
    }

    /// An error of the kind [`ErrorKind::Unsupported`].
    #[must_use]
    pub fn unsupported(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unsupported, message)
    }

    /// An error of the kind [`ErrorKind::Invalid`].
    #[must_use]
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// The error of a host that has no process around the engine.
    #[must_use]
    pub fn no_process() -> Self {
        Self::unsupported("this engine runs without a server process")
    }

    /// Sets the error that has caused this one.
    #[must_use]
    pub fn with_source(mut self, source: impl Error + Send + Sync + 'static) -> Self {
        self.0.source = Some(Source::Shared(Arc::new(source)));
        self
    }

    /// An error of the same kind with another message. Its source is this error.
    #[must_use]
    pub fn wrap(&self, message: impl Into<String>) -> Self {
        Self::new(self.kind(), message).with_source(self.clone())
    }

    /// The class of the failure.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// The text for the operator or the client.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.message
    }
}

impl From<SystemError> for SeamError {
    fn from(source: SystemError) -> Self {
        Self::system(source.to_string(), source)
    }
}

impl PartialEq for SeamError {
    fn eq(&self, other: &Self) -> bool {
        self.kind() == other.kind() && self.message() == other.message()
    }
}

impl Eq for SeamError {}

impl fmt::Display for SeamError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.message())
    }
}

impl Error for SeamError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self.0.source.as_ref()? {
            Source::System(source) => Some(source),
            Source::Shared(source) => Some(&**source),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::DiskError;
    use crate::persistence::PersistError;

    const ENOSPC: i32 = 28;

    #[test]
    fn the_kind_follows_from_the_error_number() {
        for (errno, kind) in [
            (ENOSPC, ErrorKind::NoSpace),
            (27, ErrorKind::NoSpace),
            (12, ErrorKind::Exhausted),
            (24, ErrorKind::Exhausted),
            (5, ErrorKind::Io),
            (0, ErrorKind::Io),
        ] {
            assert_eq!(SystemError::new("write", errno).kind(), kind, "{errno}");
        }
    }

    #[test]
    fn unsupported_operation_needs_no_error_number_of_the_system() {
        let error = SystemError::unsupported("there is no disk");
        assert_eq!(error.kind(), ErrorKind::Unsupported);
        assert_eq!(error.to_string(), "there is no disk");
        assert_eq!(error.reason(), "there is no disk");
    }

    #[test]
    fn kind_and_source_survive_each_layer() {
        let cause = SystemError::new("write", ENOSPC);
        let path = "dump.rdb".into();
        let error = SeamError::from(PersistError::Disk(DiskError { path, cause }));
        assert_eq!(error.message(), "dump.rdb: write: No space left on device");

        let error = error.wrap("cannot save");
        assert_eq!(error.kind(), ErrorKind::NoSpace);
        let chain = std::iter::successors(error.source(), |&source| source.source());
        assert_eq!(chain.last().unwrap().downcast_ref(), Some(&cause));
    }
}
