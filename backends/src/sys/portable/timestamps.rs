//! Only Linux tells when bytes have left and reached a TCP socket.

use dovetail_seam::poller::SystemError;
use std::os::fd::BorrowedFd;
use std::time::SystemTime;

/// Does nothing.
///
/// # Errors
/// Never.
pub fn enable_timestamps(_socket: BorrowedFd<'_>) -> Result<(), SystemError> {
    Ok(())
}

/// Always `None`.
#[must_use]
pub fn take_departure(_socket: BorrowedFd<'_>) -> Option<SystemTime> {
    None
}

/// Always `None`.
#[must_use]
pub fn last_arrival(_socket: BorrowedFd<'_>) -> Option<SystemTime> {
    None
}
