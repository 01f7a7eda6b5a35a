//! TLS without sockets: certificates and keys, and the encryption of one connection.
//!
//! `poller::tls` puts this between any poller and the engine. Only the module `crypto` uses rustls. Without the cargo
//! feature `tls`, [`Credentials::load`] fails with an error that names the feature.

#[cfg_attr(not(feature = "tls"), path = "no_crypto.rs")]
mod crypto;
pub(crate) mod errors;

pub(crate) use crypto::{Codec, reason};
pub use crypto::{Credentials, encrypt_to_itself};
#[cfg(feature = "tls")]
pub use crypto::{read_certificates, read_key, server_verifier};

use dovetail_base::{Endpoint, Micros};
use dovetail_seam::poller::SystemError;
use std::sync::Arc;

/// How long a peer may take for the handshake.
const HANDSHAKE_MAX: Micros = Micros::from_secs(10);

/// The maximum number of connections with an incomplete handshake. They do not count as clients, but need descriptors.
const HANDSHAKES_MAX: usize = 1000;

/// The services that encrypted connections need from the process.
///
/// ```
/// use dovetail_backends::poller::Sockets;
/// use dovetail_backends::tls::{Credentials, TlsHost};
/// use std::sync::{Arc, OnceLock};
///
/// /// TLS is off until the certificates are set, and they never change afterwards.
/// #[derive(Default)]
/// struct Once(OnceLock<Arc<Credentials>>);
///
/// impl TlsHost for Once {
///     fn credentials(&self) -> Option<Arc<Credentials>> {
///         self.0.get().cloned()
///     }
/// }
///
/// let host = Arc::new(Once::default());
/// let sockets = Sockets::new()?.with_tls(host.clone());
/// assert!(host.credentials().is_none());
/// # Ok::<(), dovetail_seam::poller::SystemError>(())
/// ```
pub trait TlsHost: Send + Sync {
    /// The certificates and rules for new connections; `None` if TLS is off.
    fn credentials(&self) -> Option<Arc<Credentials>>;
    /// Called once in each iteration of the event loop: the host may look for new certificates.
    fn tick(&self, _now: Micros) {}
    /// A connection has ended because of an error of TLS. The engine never learns of a client whose handshake
    /// failed.
    fn on_failed(&self, _peer: &Peer, _error: SystemError) {}
    /// The memory of a connection has changed from `before` to `now` bytes. Both are 0 while it does not exist. Any thread
    /// may call this. The host reports the sum to the engine, so that it does not count as data.
    fn on_memory_changed(&self, _before: usize, _now: usize) {}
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

/// Where the decrypted input of a connection goes.
pub(crate) trait PlainText {
    /// Appends the contents of a record.
    #[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "nothing decrypts"))]
    fn put(&mut self, bytes: &[u8]);
}

impl PlainText for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// The state of a connection after its input was processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The handshake is complete.
    pub(crate) is_open: bool,
    /// The peer has announced that it sends nothing more.
    pub(crate) is_at_end: bool,
}
