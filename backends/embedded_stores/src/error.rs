//! Turns the error of a library into a `ColdError` of the right kind.

use dovetail_seam::cold::ColdError;
use dovetail_seam::error::ErrorKind;
use dovetail_seam::poller::SystemError;
use std::error::Error;
use std::io;

/// The error for an `action`, such as `read`, that has failed with `cause`.
///
/// The first `io::Error` or `ColdError` in the chain of `cause` decides the kind. The error of a
/// library cannot leave its thread, so only the error number is kept as the source.
pub(crate) fn classify(
    action: &'static str,
    message: String,
    cause: &(dyn Error + 'static),
) -> ColdError {
    for link in std::iter::successors(Some(cause), |&link| link.source()) {
        if let Some(error) = link.downcast_ref::<ColdError>() {
            return ColdError::new(error.kind(), message);
        }
        if let Some(error) = link.downcast_ref::<io::Error>() {
            return match error.raw_os_error() {
                Some(errno) => ColdError::system(message, SystemError::new(action, errno)),
                None => ColdError::new(ErrorKind::from(error), message),
            };
        }
    }
    ColdError::new(ErrorKind::Io, message)
}
