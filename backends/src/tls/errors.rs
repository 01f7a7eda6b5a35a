//! The failures of TLS connections that the TLS layer detects itself.

use dovetail_seam::poller::SystemError;

/// The peer has sent something else than TLS.
pub(crate) const NOT_TLS: SystemError = SystemError::described(
    "the peer does not use TLS: turn it on there, or use the port without TLS",
);
/// The peer has not finished the handshake in time.
pub(crate) const TOO_SLOW: SystemError =
    SystemError::described("the peer did not finish the TLS handshake in time");
/// The server has too many connections, and has closed this one during its handshake.
pub(crate) const NO_ROOM: SystemError = SystemError::described(
    "the peer had not finished the TLS handshake when another client needed its place",
);
/// The peer has disconnected during the handshake.
pub(crate) const GONE: SystemError =
    SystemError::described("the peer closed the connection during the TLS handshake");
/// The engine has closed a connection before it was established.
pub(crate) const CANCELLED: SystemError =
    SystemError::described("the connection was closed before the TLS handshake was finished");
/// There are no certificates that could verify another server.
pub(crate) const NO_AUTHORITY: SystemError = SystemError::described(
    "TLS is not set up for connections to other servers: set tls-ca-cert-file or tls-ca-cert-dir",
);
