//! The seam for I/O multiplexing: how one thread serves many sockets. Start with [`Poller`].

mod error;
mod event;
mod options;
mod shares;
mod stats;
mod switch;
mod wake;

pub use dovetail_base::Endpoint;
pub use error::SystemError;
pub use event::{CertificateUsers, Event, SocketInfo};
pub use options::{Close, PAUSE_OVERSHOOT_BYTES_MAX, PeerName, Reading, SocketOptions, Target};
pub use shares::{AFTER_VALUE_BYTES, CATCH_UP_BYTES, ITERATION_BYTES, Share};
pub use stats::{CallCounts, PollerStats, ThreadLoad};
pub use switch::{Layers, OpenOptions, RingFeatures, Switchable};
pub use wake::Wake;

use crate::counters::Counters;
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_resp::ReplyBuf;
use std::sync::Arc;

/// Moves bytes between many sockets and one executor.
///
/// # Contract
/// The poller owns every socket; the machine that it serves knows only [`ConnId`]s. In each iteration, the
/// [event loop](crate::event_loop) calls [`wait`](Self::wait), takes events from [`next`](Self::next) until there are
/// none, and passes the replies to [`send`](Self::send). An [`Event`] reports completed I/O, never readiness.
///
/// 1. *Ownership.* `send` takes the bytes and keeps them until the kernel has them. The bytes of `Received` are valid
///    until the next call to the poller.
/// 2. *Streams.* An accepted or connected socket delivers its input without further requests, until `pause` or
///    `Closed`. An idle connection has no buffer.
/// 3. *Order.* The bytes of one connection arrive and leave in order. Between connections there is no order.
/// 4. *Backpressure.* A machine that pauses a client at a `Received` gets at most [`PAUSE_OVERSHOOT_BYTES_MAX`] from
///    it, including that event, until it resumes. This holds however much the poller has read ahead.
/// 5. *End.* Every connection that was `Accepted` or `Connected` gets exactly one `Closed`, as its last event. Its slot
///    is then free for a connection with a new generation. A peer that half-closes the connection causes one
///    `EndOfInput` after its last byte, and still receives replies until `close`.
/// 6. *Failures stay local.* A failed connection ends in `Closed` with the error. A failed accept causes one
///    `AcceptFailed`. The poller then leaves the listener alone until a connection closes or some time has passed, so
///    that the loop does not spin.
/// 7. *Input outlives its peer.* If a send fails because the peer has gone, the input that the kernel has is still
///    delivered, and output is dropped meanwhile. So a paused connection may end only after it is read again.
///    `OutputLost` reports the failure at once.
/// 8. *Fairness.* In one iteration, a connection delivers at most its [`Share`] of input, and a listener accepts at most
///    [`SocketOptions::accepts_per_iteration`] connections. Ready connections are served in turn, until
///    [`ITERATION_BYTES`] end the iteration. A [layer](Layers) may add one client's share that it has buffered.
/// 9. *Catching up.* In one iteration, a connection is sent what that iteration has queued and up to
///    [`CATCH_UP_BYTES`] more, as far as the kernel takes them.
/// 10. *Progress.* `Filling` and `Stalled` report each step of a long transfer, so that the machine judges timeouts and
///     buffer limits by current figures.
/// 11. *No policy of its own.* A poller has no other quotas, and does not parse, time out or log.
///
/// # A complete backend
/// Most kernel interfaces only report which sockets are ready. `Readiness` makes a poller of such a source, by doing
/// the reads and writes; `epoll`, `poll` and `select` are all built this way. This is `poller/example.rs`:
///
#[doc = concat!("```\n", include_str!("poller/example.rs"), "# fn main() {}\n```")]
///
/// `dovetail_conformance::poller!(simple_poll: SimplePoll);` tests it against the contract. Pass
/// `PollerEntry::of::<SimplePoll>()` to `Backends::with_poller`, and `--poller simple-poll` selects it, with TLS, I/O
/// threads and [live switching](Switchable). `cargo x lab FOLDER` creates a crate that has both lines.
///
/// Likewise, `Uring` makes a poller of a `RingSource`, which sets up `io_uring`. `docs/writing-a-poller.md` builds both kinds.
pub trait Poller {
    /// A listening socket that the host has opened.
    type ListenSocket;

    /// Accepts connections on a listening socket. Each causes an [`Event::Accepted`].
    ///
    /// # Errors
    /// When the socket cannot be registered: `select` has a limit for descriptors.
    fn listen(
        &mut self,
        listener: ListenerId,
        socket: Self::ListenSocket,
    ) -> Result<(), SystemError>;

    /// Closes a listening socket. The connections that it has accepted stay open.
    fn unlisten(&mut self, listener: ListenerId);

    /// Starts an outgoing connection, which causes exactly one [`Event::Connected`].
    ///
    /// # Errors
    /// When the attempt cannot start. No event follows then.
    fn connect(&mut self, target: Target<'_>) -> Result<ConnId, SystemError>;

    /// Submits all queued requests to the kernel, waits for the first event, and collects the others that are ready.
    /// It returns after `timeout` at the latest; `None` sets no limit.
    ///
    /// # Errors
    /// When the poller can no longer wait. A signal that interrupts the wait is no error.
    fn wait(&mut self, timeout: Option<Micros>) -> Result<(), SystemError>;

    /// The next event, valid until the next call. `None` ends the iteration.
    fn next(&mut self) -> Option<Event<'_>>;

    /// Takes the whole reply without a copy, and leaves the buffer empty. Call it at most once for each connection in
    /// an iteration.
    fn send(&mut self, conn: ConnId, reply: &mut ReplyBuf);

    /// How many bytes of earlier replies still wait because the kernel had no room; [`Event::Drained`] reports when
    /// they are sent. Output that the poller has queued and not yet tried does not count. The answer is valid until
    /// the next `send` or `wait`.
    fn unsent(&self, conn: ConnId) -> usize;

    /// Receives directly into `buffer` until its length is `wanted`, so that only the kernel copies a large value.
    /// There is no `Received` for `conn` before [`Event::Filled`].
    fn fill(&mut self, conn: ConnId, buffer: Vec<u8>, wanted: usize);

    /// Stops or resumes reading.
    fn pause(&mut self, conn: ConnId, reading: Reading);

    /// Changes the share of a connection, because its peer has turned out to be another server, or its arguments have
    /// changed their size.
    fn set_share(&mut self, conn: ConnId, share: Share);

    /// Closes the connection; [`Event::Closed`] follows when the kernel no longer uses the socket. A graceful close
    /// also sends replies that are passed to `send` later in the same iteration. A second call with `Now` cuts it short.
    fn close(&mut self, conn: ConnId, how: Close);

    /// A handle with which other threads end a wait.
    fn waker(&self) -> Arc<dyn Wake>;

    /// The work of this poller so far.
    fn stats(&self) -> PollerStats<'_>;

    /// Applies the options to all connections that are accepted or made from now on. Only a poller without kernel
    /// sockets may ignore them.
    fn set_options(&mut self, _options: SocketOptions) {}

    /// A hint for prefetching: a connection whose events follow soon, if the poller knows one. After each event, the
    /// loop calls this until it returns `None`, and passes the hints to the machine.
    #[inline]
    fn coming(&mut self) -> Option<ConnId> {
        None
    }

    /// Reports the poller's own counters for `INFO backends`. The engine cannot reach the poller while a command runs, so
    /// the loop calls this after each wait. It should only copy numbers.
    fn report_counters(&self, _counters: &mut Counters) {}
}
