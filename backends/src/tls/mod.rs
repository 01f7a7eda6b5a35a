//! TLS without sockets: certificates and keys, and the encryption of one connection.
//!
//! | module | what it does |
//! | --- | --- |
//! | `credentials` | turns the directives `tls-*` into certificates and rules for new connections |
//! | `files`, `keys`, `certificate`, `ciphers` | read what those directives name |
//! | `verify` | verifies the certificates of clients and other servers |
//! | `codec` | encrypts and decrypts the bytes of one connection |
//! | `itself` | connects to the server with the same settings |
//! | `reason` | says in plain words why a connection has failed |
//!
//! `poller::tls` puts this between any poller and the engine.

mod certificate;
mod ciphers;
pub(crate) mod codec;
mod credentials;
mod files;
mod itself;
mod keys;
pub(crate) mod reason;
#[cfg(test)]
mod tests;
mod verify;

pub use credentials::Credentials;
pub use itself::encrypt_to_itself;

use dovetail_base::{Endpoint, Micros};
use dovetail_seam::poller::SystemError;
use std::sync::Arc;

/// How long a peer may take for the handshake.
const HANDSHAKE_MAX: Micros = Micros::from_secs(10);

/// The maximum number of connections with an incomplete handshake. They do not count as clients, but need descriptors.
const HANDSHAKES_MAX: usize = 1000;

/// The services that encrypted connections need from the process.
pub trait TlsHost: Send + Sync {
    /// The certificates and rules for new connections; `None` if TLS is off.
    fn credentials(&self) -> Option<Arc<Credentials>>;
    /// Called once in each iteration of the event loop: the host may look for new certificates.
    fn tick(&self, _now: Micros) {}
    /// A connection has ended because of an error of TLS. The engine never learns of a client whose handshake
    /// failed.
    fn on_failed(&self, _peer: &Peer, _error: SystemError) {}
    /// How many handshakes may be incomplete. Beyond that, the connection with the oldest handshake is closed.
    fn handshakes_max(&self) -> usize {
        HANDSHAKES_MAX
    }
    /// How long a peer may take for the handshake.
    fn handshake_max(&self) -> Micros {
        HANDSHAKE_MAX
    }
}

/// The other end of an encrypted connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// A client, at this address.
    Client(Endpoint),
    /// A server to which this one has connected.
    Server(Endpoint),
}
