//! Replacing a poller while clients are connected (`CONFIG SET poller`).

use super::{Poller, SystemError};

/// A poller that can take over the sockets of another one, and hand them on.
///
/// # Contract
/// `release` and `adopt` move every socket. No byte is lost, repeated or reordered, no client is disconnected, no event
/// comes twice, and the waker stays valid. Only a connection that fails at that moment may lose its last input, as it
/// does when the kernel learns of the failure first.
///
/// ```
/// use dovetail_backends::poller::{poll::Poll, select::Select};
/// use dovetail_seam::poller::Switchable;
///
/// let old = Select::open(16)?;
/// let mut new = Poll::open(16)?;
/// new.adopt(old.release())?;
/// # Ok::<(), dovetail_seam::poller::SystemError>(())
/// ```
pub trait Switchable: Poller + Sized {
    /// The name of the poller in the directive `poller` and in `INFO`.
    const NAME: &'static str;
    /// The layers that this type includes. If the configuration needs others, the event loop asks for a switch.
    const LAYERS: Layers = Layers::NONE;
    /// All sockets, with their unread and unsent bytes.
    type Sockets;

    /// Opens a poller without connections, with room for about `expected` of them.
    ///
    /// # Errors
    /// When the kernel does not support the poller, or refuses its resources.
    fn open(expected: usize) -> Result<Self, SystemError>;

    /// Takes over all sockets of another poller, with every `pause`, `fill` and `close` that is not finished.
    ///
    /// # Errors
    /// When a socket cannot be registered. All sockets are lost then, and the process must end.
    fn adopt(&mut self, sockets: Self::Sockets) -> Result<(), SystemError>;

    /// Cancels all requests in the kernel and returns all sockets.
    fn release(self) -> Self::Sockets;
}

/// The wrappers around a poller. Each is a poller itself, and is present only if the configuration needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layers {
    /// Encrypts the connections of listeners whose purpose `uses_tls`, and of targets with a `tls_host`.
    pub tls: bool,
    /// Receives and sends on I/O threads, if `io-threads` is above 1.
    pub threads: bool,
}

impl Layers {
    /// A poller without wrappers.
    pub const NONE: Self = Self {
        tls: false,
        threads: false,
    };
}
