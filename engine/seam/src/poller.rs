//! The seam for I/O multiplexing (epoll, io_uring), between the event loop and the sockets of the kernel.
//!
//! A poller reports completed work, as a proactor does: [`Poller::wait`] submits all queued requests and
//! waits; [`Poller::next`] then returns one event at a time until `None`; [`Poller::send`] takes whole
//! replies. The readiness pollers (epoll, poll, select) do the reads and writes themselves and report them
//! in the same way as `io_uring`.
//!
//! Guarantees (the conformance suite tests them for every poller):
//! 1. *Ownership.* `send` takes the bytes and keeps them until the kernel has sent them. The bytes of
//!    `Received` are valid until the next call to the poller.
//! 2. *Streams.* An accepted or connected socket delivers its input without further requests, until
//!    `pause` or `Closed`. An idle connection has no buffer.
//! 3. *Order.* The bytes of one connection arrive and leave in order. Between connections there is no
//!    order.
//! 4. *End.* Every connection that was `Accepted` or `Connected` gets exactly one `Closed`, as its last
//!    event. Then its slot is free for a new connection with a new generation. A peer that half-closes
//!    the connection causes one `EndOfInput` after its last byte; it still receives replies until `close`.
//! 5. *Switch.* `release` and `adopt` move every socket to another poller. No byte is lost, repeated or
//!    reordered, no client is disconnected, and no event comes twice. Only a connection that fails at that
//!    moment may lose its last input, as it does when the kernel learns of the failure first.
//! 6. *No policy.* A poller does not parse, time out, limit or log. It counts only its own system calls.
//! 7. *Encryption.* A poller either encrypts all connections of listeners whose purpose `uses_tls`, and those of
//!    `connect_tls`, or refuses them: [`Poller::ENCRYPTS`]. The machine sees the plain bytes only.
//! 8. *Failures stay local.* A failed connection ends in `Closed` with the error. A failed accept causes
//!    one `AcceptFailed`; the poller then leaves the listener alone until a connection closes or some time
//!    has passed, so that the loop does not spin.
//! 9. *Input outlives its peer.* If a send fails because the peer has gone, the input that the kernel has is still
//!    delivered, and output is dropped meanwhile. So a paused connection may end only after it is read again.
//! 10. *Backpressure.* A machine that pauses a connection at a `Received` gets at most [`PAUSE_OVERSHOOT_BYTES_MAX`] from
//!     it, including that event, until it resumes. This holds however much the poller has read ahead.

use crate::error::ErrorKind;
pub use dovetail_base::Endpoint;
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_resp::ReplyBuf;
use std::fmt;
use std::net::IpAddr;

/// The most input that a connection delivers from the event at which the machine pauses it. It leaves the machine a
/// quarter of the smallest `client-query-buffer-limit` for the input that it already holds.
pub const PAUSE_OVERSHOOT_BYTES_MAX: usize = 768 * 1024;

/// The error of a system call, or of a layer above the system, such as TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SystemError {
    /// The name of the system call, as in its manual page. If no system call has failed: a text that says what has
    /// failed, and why.
    pub op: &'static str,
    /// The error number, which differs between systems; 0 or negative if no system call has failed.
    pub errno: i32,
}

impl SystemError {
    /// The `errno` of [`Self::unsupported`]. No system uses this number.
    const UNSUPPORTED: i32 = -1;

    /// The error `errno` of the system call `op`.
    #[must_use]
    pub const fn new(op: &'static str, errno: i32) -> Self {
        Self { op, errno }
    }

    /// An error that is only a text, because it does not come from a system call.
    #[must_use]
    pub const fn described(what_and_why: &'static str) -> Self {
        Self::new(what_and_why, 0)
    }

    /// Like [`Self::described`], with the kind [`ErrorKind::Unsupported`].
    #[must_use]
    pub const fn unsupported(what_and_why: &'static str) -> Self {
        Self::new(what_and_why, Self::UNSUPPORTED)
    }

    /// The class of the error, by its number.
    #[must_use]
    pub fn kind(self) -> ErrorKind {
        if self.errno == Self::UNSUPPORTED {
            return ErrorKind::Unsupported;
        }
        ErrorKind::from(&std::io::Error::from_raw_os_error(self.errno))
    }

    /// The description of the error, for example "Connection refused".
    #[must_use]
    pub fn reason(self) -> String {
        if self.errno <= 0 {
            return self.op.to_owned();
        }
        // Rust appends the error number, which Redis does not show.
        let mut text = std::io::Error::from_raw_os_error(self.errno).to_string();
        text.truncate(text.find(" (os error ").unwrap_or(text.len()));
        text
    }
}

impl fmt::Display for SystemError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.errno {
            ..=0 => out.write_str(self.op),
            _ => write!(out, "{}: {}", self.op, self.reason()),
        }
    }
}

impl std::error::Error for SystemError {}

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
    /// The kernel has sent only a part of a reply. The poller learned this too late to include the rest in `unsent`.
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
    /// The connection is closed. This is its last event; the `slot` of its id may be reused from now on.
    Closed {
        /// The connection.
        conn: ConnId,
        /// The error, if the connection has failed.
        result: Result<(), SystemError>,
    },
    /// Another thread has called [`Wake::wake`], once or several times.
    Woken,
}

/// How long to wait for events, and how long to collect more after the first one.
///
/// Many small batches cost more than a few large ones. So under load the engine may accept a short delay
/// after the first event, until `min_events` connections have input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitOptions {
    /// The longest wait. `None`: until there is an event. Zero: do not wait.
    pub timeout: Option<Micros>,
    /// Stop collecting when this many connections have events. With 0 or 1 the first event ends the wait.
    pub min_events: u32,
    /// The longest delay after the first event. A poller may ignore it and return earlier. With zero, or with a
    /// `timeout` of zero, the poller collects only the events that are ready.
    pub max_delay: Micros,
}

impl WaitOptions {
    /// A wait that does not sleep.
    pub const AT_ONCE: Self = Self::until_first_event(Some(Micros(0)));

    /// A wait that ends with the first event, or after `timeout`.
    #[must_use]
    pub const fn until_first_event(timeout: Option<Micros>) -> Self {
        Self {
            timeout,
            min_events: 0,
            max_delay: Micros(0),
        }
    }

    /// Whether the poller should wait for more events after the first one.
    #[must_use]
    pub fn waits_for_batch(&self) -> bool {
        self.min_events > 1 && self.max_delay > Micros(0) && self.timeout != Some(Micros(0))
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
    /// How many connections each listener accepts in one iteration, if the poller can limit it.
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

/// The calls of a poller since it was opened. Counters that the poller does not use stay 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallCounts {
    /// System calls that wait, accept, receive, send or register interest.
    pub syscalls: u64,
    /// Submission queue entries of `io_uring`.
    pub sqes: u64,
    /// Completion queue entries of `io_uring`.
    pub cqes: u64,
    /// How many I/O threads currently receive and send for the event loop.
    pub io_threads: u32,
    /// Events with input that came from I/O threads.
    pub threaded_events: u64,
    /// Replies that were passed to I/O threads.
    pub threaded_replies: u64,
}

impl CallCounts {
    /// Returns the sum of these counters and `past`, the counters of the pollers that this one has replaced.
    #[must_use]
    pub const fn after(self, past: Self) -> Self {
        Self {
            syscalls: past.syscalls + self.syscalls,
            sqes: past.sqes + self.sqes,
            cqes: past.cqes + self.cqes,
            io_threads: self.io_threads,
            threaded_events: past.threaded_events + self.threaded_events,
            threaded_replies: past.threaded_replies + self.threaded_replies,
        }
    }
}

/// The load of one I/O thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadLoad {
    /// How many connections the thread serves.
    pub connections: usize,
    /// Events with input that came from this thread.
    pub reads: u64,
    /// How many replies were passed to this thread.
    pub writes: u64,
    /// The CPU use of the thread in the last second, in percent.
    pub busy_percent: u8,
}

/// Wakes the event loop from another thread.
///
/// ```
/// use dovetail_seam::poller::Wake;
/// use std::sync::atomic::{AtomicBool, Ordering};
///
/// /// For a simulated event loop, which looks at the flag instead of waiting.
/// struct Flag(AtomicBool);
///
/// impl Wake for Flag {
///     fn wake(&self) {
///         self.0.store(true, Ordering::Release);
///     }
/// }
///
/// let flag = Flag(AtomicBool::new(false));
/// std::thread::scope(|scope| drop(scope.spawn(|| flag.wake())));
/// assert!(flag.0.load(Ordering::Acquire));
/// ```
pub trait Wake: Send + Sync {
    /// Causes an [`Event::Woken`]. Several calls may cause one event only.
    fn wake(&self);

    /// The descriptor of an eventfd that the kernel may signal instead, if there is one. That causes an iteration of the
    /// event loop, but no event. The descriptor is open as long as this value exists.
    fn eventfd(&self) -> Option<i32> {
        None
    }
}

impl fmt::Debug for dyn Wake {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Wake")
    }
}

/// Waits for events on sockets. The poller owns every socket; the engine knows only [`ConnId`]s.
///
/// One iteration of an echo server, for any poller. `server/examples/poller.rs` implements one.
///
/// ```
/// use dovetail_resp::ReplyBuf;
/// use dovetail_seam::poller::{Close, Event, Poller, SystemError, WaitOptions};
/// use std::collections::BTreeMap;
///
/// fn echo(poller: &mut impl Poller) -> Result<(), SystemError> {
///     let mut replies = BTreeMap::<_, ReplyBuf>::new();
///     poller.wait(WaitOptions::until_first_event(None))?;
///     while let Some(event) = poller.next() {
///         match event {
///             // The bytes are valid only until the next call to the poller.
///             Event::Received { conn, bytes } => replies.entry(conn).or_default().tail().extend_from_slice(bytes),
///             Event::EndOfInput { conn } => poller.close(conn, Close::Graceful),
///             Event::Closed { conn, .. } => drop(replies.remove(&conn)),
///             _ => {}
///         }
///     }
///     // At most one `send` for each connection in an iteration.
///     for (conn, reply) in &mut replies {
///         poller.send(*conn, reply);
///     }
///     Ok(())
/// }
/// ```
pub trait Poller: Sized {
    /// The name of the poller in the directive `poller` and in INFO.
    const NAME: &'static str;
    /// True if the poller has the TLS layer. If not, the event loop restarts with that layer when TLS is needed.
    const ENCRYPTS: bool = false;
    /// True if the poller has the layer for I/O threads, which `io-threads` above 1 needs.
    const HAS_THREADS: bool = false;
    /// A listening socket that the host has opened.
    type ListenSocket;
    /// All sockets with their unread and unsent bytes, for another poller.
    type Sockets;

    /// Opens a poller without connections, with room for about `expected` of them.
    ///
    /// # Errors
    /// When the kernel does not support the poller, or refuses its resources.
    fn open(expected: usize) -> Result<Self, SystemError>;
    /// Like [`Self::open`]. A type that contains several pollers opens the one that is called `name`.
    ///
    /// # Errors
    /// Those of [`Self::open`].
    fn open_as(_name: &'static str, expected: usize) -> Result<Self, SystemError> {
        Self::open(expected)
    }
    /// Takes over all sockets of another poller, with their unread and unsent bytes, and with every
    /// `pause`, `fill` and `close` that is not finished.
    ///
    /// # Errors
    /// When a socket cannot be registered. All sockets are lost then, and the process must end.
    fn adopt(&mut self, sockets: Self::Sockets) -> Result<(), SystemError>;
    /// Cancels all requests in the kernel and returns all sockets.
    fn release(self) -> Self::Sockets;
    /// Accepts connections on a listening socket, which cause [`Event::Accepted`].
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
    /// Sets the options of all connections that are accepted or made from now on.
    fn set_options(&mut self, options: SocketOptions);
    /// Starts an outgoing connection, which causes exactly one [`Event::Connected`].
    ///
    /// # Errors
    /// When the attempt cannot start. No event follows then.
    fn connect(&mut self, peer: &Endpoint) -> Result<ConnId, SystemError>;
    /// Opens an encrypted connection. It is established when the TLS handshake is complete. `host` is the name of the
    /// server, which its certificate may have to contain.
    ///
    /// # Errors
    /// When the attempt cannot start, and always if this poller does not encrypt.
    fn connect_tls(&mut self, _peer: &Endpoint, _host: &str) -> Result<ConnId, SystemError> {
        Err(SystemError::described(
            "TLS was turned on a moment ago: the next attempt will use it",
        ))
    }
    /// Submits all queued requests to the kernel, then waits until `next` has an event or the timeout ends.
    ///
    /// # Errors
    /// When the poller can no longer wait. A signal that interrupts the wait is no error.
    fn wait(&mut self, options: WaitOptions) -> Result<(), SystemError>;
    /// The next event, valid until the next call; `None` ends the iteration.
    fn next(&mut self) -> Option<Event<'_>>;
    /// A hint for prefetching: a connection whose events follow soon, if the poller knows one. After each event, the
    /// loop calls this until it returns `None`, and passes the hints to the machine.
    #[inline]
    fn coming(&mut self) -> Option<ConnId> {
        None
    }
    /// Takes the whole reply without a copy and leaves the buffer empty. Call it at most once for each
    /// connection in an iteration.
    fn send(&mut self, conn: ConnId, reply: &mut ReplyBuf);
    /// How many bytes of earlier replies still wait because the kernel had no room; [`Event::Drained`] reports when
    /// they are sent. Output that `io_uring` has queued and not yet tried does not count. The answer is valid until
    /// the next `send` or `wait`.
    fn unsent(&self, conn: ConnId) -> usize;
    /// Receives directly into `buffer` until its length is `wanted`, so that only the kernel copies a large
    /// value. There is no `Received` for `conn` before [`Event::Filled`].
    fn fill(&mut self, conn: ConnId, buffer: Vec<u8>, wanted: usize);
    /// Stops or resumes reading.
    fn pause(&mut self, conn: ConnId, reading: Reading);
    /// Closes the connection; [`Event::Closed`] follows when the kernel no longer uses the socket. A graceful close
    /// also sends replies that are passed to `send` later in the same iteration. A second call with `Now` cuts it short.
    fn close(&mut self, conn: ConnId, how: Close);
    /// How many connections are open, including those that are being opened or closed. Only the TLS layer uses this,
    /// to make room by ending unfinished handshakes; it ends none if the answer is 0.
    fn connections(&self) -> usize {
        0
    }
    /// A handle that wakes the loop from other threads. It stays valid after `release` and `adopt`.
    fn waker(&self) -> std::sync::Arc<dyn Wake>;
    /// The system calls of this poller so far.
    fn calls(&self) -> CallCounts;
    /// The load of each thread, that of the event loop first. Empty without [`Self::HAS_THREADS`].
    fn thread_loads(&self) -> &[ThreadLoad] {
        &[]
    }
}
