//! Replacing a poller while clients are connected (`CONFIG SET poller`).

use super::{Poller, SystemError};
use crate::parameters::ParameterValues;

/// A poller that can take over the sockets of another one, and hand them on.
///
/// # Contract
/// `release` and `adopt` move every socket. No byte is lost, repeated or reordered, no client is disconnected, no event
/// comes twice, and the waker stays valid. Only a connection that fails at that moment may lose its last input, as it
/// does when the kernel learns of the failure first.
///
/// ```
/// use dovetail_backends::poller::{poll::Poll, select::Select};
/// use dovetail_seam::poller::{OpenOptions, Switchable};
///
/// let old = Select::open(OpenOptions::expecting(16))?;
/// let mut new = Poll::open(OpenOptions::expecting(16))?;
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

    /// Opens a poller without connections.
    ///
    /// # Errors
    /// When the kernel does not support the poller, or refuses its resources.
    fn open(options: OpenOptions) -> Result<Self, SystemError>;

    /// Takes over all sockets of another poller, with every `pause`, `fill` and `close` that is not finished.
    ///
    /// # Errors
    /// When a socket cannot be registered. All sockets are lost then, and the process must end.
    fn adopt(&mut self, sockets: Self::Sockets) -> Result<(), SystemError>;

    /// Cancels all requests in the kernel and returns all sockets.
    fn release(self) -> Self::Sockets;
}

/// The settings that are fixed when a poller is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenOptions {
    /// The poller reserves room for about this many connections.
    pub expected: usize,
    /// The features that `io_uring` may use, if the kernel has them.
    pub ring: RingFeatures,
    /// The values of the parameters that the poller's entry declares.
    pub parameters: ParameterValues,
}

impl OpenOptions {
    /// All features, and room for about `expected` connections.
    #[must_use]
    pub const fn expecting(expected: usize) -> Self {
        Self {
            expected,
            ring: RingFeatures::ALL,
            parameters: ParameterValues::NONE,
        }
    }
}

/// The optional features of `io_uring`, with the version of Linux that has added each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RingFeatures {
    /// Multishot receive: one request serves many messages (6.0).
    pub is_multishot: bool,
    /// Try-sends: non-blocking sends that complete only if they could not send everything.
    pub has_try_sends: bool,
    /// Deferred task work: the kernel processes completions only during a wait (6.1).
    pub is_deferred: bool,
}

impl RingFeatures {
    /// All features.
    pub const ALL: Self = Self {
        is_multishot: true,
        has_try_sends: true,
        is_deferred: true,
    };

    /// No optional feature.
    pub const MINIMUM: Self = Self {
        is_multishot: false,
        has_try_sends: false,
        is_deferred: false,
    };

    /// The features that are in both sets.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self {
            is_multishot: self.is_multishot && other.is_multishot,
            has_try_sends: self.has_try_sends && other.has_try_sends,
            is_deferred: self.is_deferred && other.is_deferred,
        }
    }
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
