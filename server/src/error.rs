//! The errors of the library's interface.
//!
//! Inside this package, errors travel as [`anyhow::Error`]. A place that knows the kind of a failure returns an [`Error`]
//! inside it, and [`typed`] finds that again.

use dovetail_core::StartError;
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::poller::SystemError;
use std::io;

/// The error of a [`Server`](crate::Server) or a [`TestServer`](crate::TestServer). Its kind says what the caller can do.
///
/// | kind | what has happened | what to do |
/// | --- | --- | --- |
/// | [`Invalid`](ErrorKind::Invalid) | A directive or an argument is wrong, or this build cannot follow it. | Change it. |
/// | [`Unsupported`](ErrorKind::Unsupported) | The system lacks something, such as the poller. | Choose another backend. |
/// | [`Locked`](ErrorKind::Locked) | The address is in use, or another server has locked the files. | Choose another port or folder. |
/// | [`Damaged`](ErrorKind::Damaged) | The stored data cannot be loaded. | Run `dovetail-check`, or restore a backup. |
/// | [`NoSpace`](ErrorKind::NoSpace), [`Exhausted`](ErrorKind::Exhausted) | Disk space, memory or descriptors have run out. | Free some, and try again. |
/// | [`Io`](ErrorKind::Io) | Another call to the system has failed, or the server has ended. | Report the message. |
///
/// The message is complete, so print the error without its sources.
///
/// ```
/// use dovetail_server::{ErrorKind, TestServer};
///
/// let error = TestServer::start_with(&["maxclients many"]).unwrap_err();
/// assert_eq!(error.kind(), ErrorKind::Invalid);
/// ```
pub type Error = SeamError;

/// The text of `error` and its causes. It ends with the first [`Error`], whose message already names the cause.
pub(crate) fn message(error: &anyhow::Error) -> String {
    let mut parts = Vec::new();
    for cause in error.chain() {
        parts.push(cause.to_string());
        if cause.is::<Error>() {
            break;
        }
    }
    parts.join(": ")
}

/// Converts an error for the caller of the library. An error that only has a text is about the configuration.
pub(crate) fn typed(error: anyhow::Error) -> Error {
    let message = message(&error);
    if let Some(cause) = error.downcast_ref::<Error>() {
        return if cause.message() == message {
            cause.clone()
        } else {
            cause.wrap(message)
        };
    }
    if let Some(&cause) = error.downcast_ref::<SystemError>() {
        return Error::system(message, cause);
    }
    if let Some(cause) = error.downcast_ref::<StartError>() {
        let kind = match cause {
            StartError::ColdStore(_) => ErrorKind::Io,
            StartError::AofInUse(_) | StartError::SnapshotInUse(_) => ErrorKind::Locked,
            _ => ErrorKind::Invalid,
        };
        return Error::new(kind, message).with_source(cause.clone());
    }
    match error.downcast::<io::Error>() {
        Ok(cause) => Error::io(message, cause),
        Err(_) => Error::invalid(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;
    use std::error::Error as _;

    #[test]
    fn context_keeps_the_kind_and_the_cause() {
        let cause = anyhow!(io::Error::from(io::ErrorKind::StorageFull));
        let cause = cause.context("Can't create a folder");
        let expected = format!("{cause:#}");

        let error = typed(cause);
        assert_eq!(error.kind(), ErrorKind::NoSpace);
        assert_eq!(error.message(), expected);
        assert!(error.source().unwrap().is::<io::Error>());
    }

    #[test]
    fn message_does_not_repeat_the_source_of_a_typed_error() {
        let cause = io::Error::from(io::ErrorKind::AddrInUse);
        let error = anyhow!(Error::io("the port is in use", cause)).context("Can't listen");
        assert_eq!(message(&error), "Can't listen: the port is in use");
        assert_eq!(typed(error).kind(), ErrorKind::Locked);
    }
}
