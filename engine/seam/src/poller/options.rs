//! The arguments with which a machine directs its poller.

use super::SystemError;
use dovetail_base::{Endpoint, Micros};
use std::net::IpAddr;

/// The most input that a client delivers from the event at which the machine pauses it. It leaves the machine a
/// quarter of the smallest `client-query-buffer-limit` for the input that it already holds.
pub const PAUSE_OVERSHOOT_BYTES_MAX: usize = 768 * 1024;

/// The host name or address by which this server knows another one, and who has chosen it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerName {
    /// An operator has given it, so the certificate must be for this name, if it is for any.
    Given(String),
    /// Sentinel, the cluster bus or another server has supplied it. Few certificates list such names.
    Supplied(String),
}

impl PeerName {
    /// The name or address.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let (Self::Given(name) | Self::Supplied(name)) = self;
        name
    }
}

/// The other end of an outgoing connection.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The address to connect to.
    pub peer: &'a Endpoint,
    /// The name that the server's certificate may have to contain. `None` connects without TLS.
    pub tls_host: Option<&'a PeerName>,
}

impl<'a> Target<'a> {
    /// A connection to `peer` without TLS.
    #[must_use]
    pub const fn plain(peer: &'a Endpoint) -> Self {
        Self {
            peer,
            tls_host: None,
        }
    }

    /// The address, for a poller that does not encrypt.
    ///
    /// # Errors
    /// When the target asks for TLS. The event loop adds that layer before its next iteration.
    pub const fn plain_peer(self) -> Result<&'a Endpoint, SystemError> {
        match self.tls_host {
            None => Ok(self.peer),
            Some(_) => Err(SystemError::described(
                "TLS was turned on a moment ago: the next attempt will use it",
            )),
        }
    }
}

/// Selects whether closing a connection first sends its unsent bytes, or drops them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// The poller sends them first.
    Graceful,
    /// The poller drops them and closes the connection at once.
    Now,
}

/// Switches reading from a connection on or off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The poller reads the input.
    On,
    /// The poller leaves the input in the kernel. Input that it has read already may still cause events, up to
    /// [`PAUSE_OVERSHOOT_BYTES_MAX`].
    Off,
}

/// The options of the event loop and of new connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketOptions {
    /// Idle time before the first TCP keep-alive probe, in seconds; 0 disables the probes.
    pub keepalive_secs: u32,
    /// How many connections each listener accepts in one iteration.
    pub accepts_per_iteration: u32,
    /// How many TLS handshakes the poller begins in one iteration. Each one costs much more time than a request.
    pub handshakes_per_iteration: u32,
    /// The maximum number of open connections. Beyond it, the TLS layer closes the oldest client that has not
    /// finished its handshake. The machine itself refuses other surplus clients.
    pub connections_max: usize,
    /// The local address of outgoing connections. The system chooses it if this is `None`, if the machine
    /// does not have the address, or if the peer has an address of the other family.
    pub source: Option<IpAddr>,
    /// How many threads may receive and send, including that of the event loop. With 1, the event loop works alone.
    pub io_threads: u32,
    /// Whether the I/O threads serve all connections all the time, and not only under load. For tests.
    pub io_threads_always: bool,
    /// How long the event loop waits with a timeout of zero after each event; see [`crate::busy_poll`]. A poller need
    /// not do anything for this.
    pub busy_poll: Micros,
}

impl Default for SocketOptions {
    fn default() -> Self {
        Self {
            keepalive_secs: 300,
            accepts_per_iteration: 10,
            handshakes_per_iteration: 1,
            connections_max: usize::MAX,
            source: None,
            io_threads: 1,
            io_threads_always: false,
            busy_poll: Micros(0),
        }
    }
}
