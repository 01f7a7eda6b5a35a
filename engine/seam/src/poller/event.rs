//! The events that a poller reports.

use super::SystemError;
use dovetail_base::{ConnId, Endpoint, ListenerId};

/// The addresses and the descriptor of a connection.
#[derive(Clone, Debug)]
pub struct SocketInfo {
    /// The remote address.
    pub peer: Endpoint,
    /// The local address.
    pub local: Endpoint,
    /// The number of the file descriptor, which only `CLIENT LIST` shows.
    pub descriptor: i32,
}

/// The users that the certificate of a TLS client names, if `tls-auth-clients-user` asks for them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateUsers {
    /// The user names, in the order of the certificate; empty if the certificate lacks the configured field.
    pub names: Vec<Box<[u8]>>,
}

/// An event on a socket. Each variant reports completed work, never that a call would now succeed.
#[derive(Debug)]
pub enum Event<'a> {
    /// A client has connected. The poller reads its input from now on.
    Accepted {
        /// The id of the new connection.
        conn: ConnId,
        /// The listener that accepted it.
        listener: ListenerId,
        /// The addresses; boxed because they are large and this event is rare.
        socket_info: Box<SocketInfo>,
        /// The users that the client's certificate names. `None` unless the TLS layer has asked for a certificate
        /// and for these names.
        certificate_users: Option<Box<CertificateUsers>>,
    },
    /// A listener could not accept a connection, for example because all file descriptors are in use. The
    /// poller tries again later.
    AcceptFailed {
        /// The listener.
        listener: ListenerId,
        /// Why the connection could not be accepted.
        error: SystemError,
    },
    /// An outgoing connection is established, or has failed. After a failure no other event follows.
    Connected {
        /// The id that `connect` returned.
        conn: ConnId,
        /// Why the connection failed, if it did.
        result: Result<(), SystemError>,
    },
    /// Input, valid until the next call to the poller. The machine parses it in place and copies only an
    /// incomplete request at the end.
    Received {
        /// The connection that sent it.
        conn: ConnId,
        /// At least one byte.
        bytes: &'a mut [u8],
    },
    /// More bytes have arrived in the buffer that was passed to `Poller::fill`, which is not full yet.
    Filling {
        /// The connection that sent the bytes.
        conn: ConnId,
    },
    /// The buffer that was passed to `Poller::fill` is full.
    Filled {
        /// The connection that sent the bytes.
        conn: ConnId,
        /// The buffer, with exactly the wanted length.
        buffer: Vec<u8>,
    },
    /// The peer has half-closed the connection: it sends nothing more and may still read. The machine must
    /// `close` the connection after its last reply. The poller drops an unfinished `fill`.
    EndOfInput {
        /// The connection.
        conn: ConnId,
    },
    /// The kernel has taken only a part of the output. This event comes again whenever it takes more, until `Drained`.
    Stalled {
        /// The connection.
        conn: ConnId,
        /// The unsent rest of the output, in bytes.
        unsent: usize,
    },
    /// All output that was waiting for room in the socket's buffer has now been passed to the kernel.
    Drained {
        /// The connection.
        conn: ConnId,
    },
    /// A send has failed because the peer has gone, so nobody reads the output. The remaining input follows, and then
    /// `Closed`. Each further send can repeat this event.
    OutputLost {
        /// The connection.
        conn: ConnId,
    },
    /// The connection is closed. This is its last event; the `slot` of its id may be reused from now on.
    Closed {
        /// The connection.
        conn: ConnId,
        /// The error, if the connection has failed.
        result: Result<(), SystemError>,
    },
    /// Another thread has called [`Wake::wake`](super::Wake::wake), once or several times.
    Woken,
}
