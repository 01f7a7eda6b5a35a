//! The scheduling contract: how much work one iteration of the event loop does for each connection.
//!
//! All pollers use these numbers, so a comparison of pollers compares only their system calls. Decision 0068 has the
//! measurements behind them.

use dovetail_base::ListenerPurpose;

/// Once an iteration has delivered this much input, the connections that are still ready wait for the next one, in which
/// they come first. It is a fraction of a socket's send buffer, so a replica's socket can take all that an iteration writes.
pub const ITERATION_BYTES: usize = 512 * 1024;

/// In one iteration, a connection is sent at most this much more than that iteration has queued for it. So a peer that
/// keeps up also catches up.
pub const CATCH_UP_BYTES: usize = 2 * ITERATION_BYTES;

/// A buffer for [`fill`](super::Poller::fill) should have this much spare capacity. One receive can then bring the end of
/// the value and what follows it, such as a TTL, an `EXEC` or the start of the next request.
pub const AFTER_VALUE_BYTES: usize = 256;

/// How much input a connection may deliver as `Received` in one iteration. A large value is only copied, not executed,
/// so [`fill`](super::Poller::fill) may advance it by [`ITERATION_BYTES`] in addition, and the start of
/// the value that `fill` is given no longer counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// The share of a client: a few hundred small requests.
    Client,
    /// The share of a client whose last requests had few arguments for their size. They take little time for each byte, so the
    /// iterations and sends of a smaller share would cost more than they do.
    Bulk,
    /// The share of another server, such as a replica's primary, which sends the writes of all its clients.
    Server,
}

impl Share {
    /// The share of the connections that a listener accepts. Outgoing connections have [`Self::Server`].
    #[must_use]
    pub const fn of(purpose: ListenerPurpose) -> Self {
        if purpose.is_for_nodes() {
            Self::Server
        } else {
            Self::Client
        }
    }

    /// The size of the share in bytes.
    #[must_use]
    pub const fn bytes(self) -> usize {
        match self {
            Self::Client => 24 * 1024,
            Self::Bulk => 192 * 1024,
            Self::Server => ITERATION_BYTES,
        }
    }
}
