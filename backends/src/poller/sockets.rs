//! All sockets with their state. Every poller uses this, and hands it to the next poller at a switch.
//!
//! Shape: a table of connections, the listeners, events that are not delivered yet, socket options, and the waker.
//! Each poller adds only what its kernel interface needs. Invariants: the slot of a connection becomes free only
//! after its `Closed` event was delivered. The next connection in the slot has another generation. `unsent` is the
//! number of unsent bytes in `output`.

use super::input::Input;
use super::iteration::{Allowance, Iteration};
use super::output::Output;
use super::tls::TlsState;
use crate::sys::eventfd::Waker;
use crate::sys::ready::Interest;
use crate::sys::{Fd, clock, socket};
use crate::tls::TlsHost;
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_seam::poller::{
    AFTER_VALUE_BYTES, Endpoint, Event, ITERATION_BYTES, Reading, Share, SocketInfo, SocketOptions,
    SystemError,
};
use std::collections::VecDeque;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;

/// How long a listener accepts no clients after a failure, unless a connection closes earlier.
const ACCEPT_PAUSE: Micros = Micros::from_millis(100);
/// The slot number in the tokens of listeners and of the waker. No connection has this slot.
pub(super) const NO_CONN_SLOT: u32 = u32::MAX;
/// Reply buffers larger than this are freed instead of reused.
pub(super) const REPLY_KEPT_BYTES: usize = 64 * 1024;

/// All sockets and their state. When the server switches pollers, this moves to the new one.
#[derive(Debug)]
pub struct Sockets {
    pub(super) table: Table,
    pub(super) listeners: Vec<OpenListener>,
    pub(super) pending: VecDeque<Pending>,
    pub(super) iteration: Iteration,
    /// Connections whose buffered input exceeds their share. They wait for the next round.
    deferred: Vec<ConnId>,
    /// Connections whose buffered input has not had its turn in this round, because the iteration was full.
    cut_off: Vec<ConnId>,
    pub(super) options: SocketOptions,
    pub(super) waker: Arc<Waker>,
    /// The state of the encrypted connections. It is stored here while no TLS layer owns it.
    pub(super) tls: Option<Box<TlsState>>,
    /// Set if newly accepted clients are handed to I/O threads. This poller then does not read from them.
    pub(super) gives_clients_away: bool,
    /// Set if connections were lost during a switch of the poller. The process must end then.
    pub(super) failure: Option<SystemError>,
}

impl Sockets {
    /// Starts without sockets. The waker stays valid across switches of the poller.
    ///
    /// # Errors
    /// When descriptors have run out.
    pub fn new() -> Result<Self, SystemError> {
        Ok(Self {
            table: Table::default(),
            listeners: Vec::new(),
            pending: VecDeque::new(),
            iteration: Iteration::default(),
            deferred: Vec::new(),
            cut_off: Vec::new(),
            options: SocketOptions::default(),
            waker: Arc::new(Waker::new()?),
            tls: None,
            gives_clients_away: false,
            failure: None,
        })
    }

    /// Replaces the empty sockets of a poller that was just opened by those of the previous poller.
    pub(super) fn adopt(&mut self, sockets: Self, has_waited: bool) {
        assert!(self.len() == 0, "sockets are adopted before anything else");
        assert!(!has_waited, "sockets are adopted before the first wait");
        *self = sockets;
    }

    /// Lets pollers that encrypt take certificates from `host`.
    #[must_use]
    pub fn with_tls(mut self, host: Arc<dyn TlsHost>) -> Self {
        self.tls = Some(Box::new(TlsState::new(host)));
        self
    }

    /// Sets the options before the first poller starts. They also decide which layers (TLS, threads) the poller
    /// gets.
    #[must_use]
    pub fn with_options(mut self, options: SocketOptions) -> Self {
        self.set_options(options);
        self
    }

    /// Whether any TLS connection is open. Only a poller with the TLS layer can serve those.
    pub(super) fn are_encrypted(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_used())
    }

    /// The handle with which threads and signal handlers wake the event loop.
    #[must_use]
    pub fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.waker)
    }

    /// The number of connections.
    pub(super) fn len(&self) -> usize {
        self.table.used
    }

    /// Queues an event for the engine.
    pub(super) fn report(&mut self, event: Event<'static>) {
        self.pending.push_back(Pending::Event(event));
    }

    /// Adds an accepted client. Returns its id, and the `Accepted` event for the engine.
    pub(super) fn add_accepted(
        &mut self,
        listener: ListenerId,
        fd: Fd,
        peer: Endpoint,
    ) -> (ConnId, Event<'static>) {
        // The local address is only for display, so an error does not matter.
        let local = socket::local(fd.as_fd()).unwrap_or_else(|_| Endpoint::Unix(String::new()));
        // A client of a unix socket has no address of its own: show the path of the listener.
        let peer = match (&peer, &local) {
            (Endpoint::Unix(path), Endpoint::Unix(_)) if path.is_empty() => local.clone(),
            _ => peer,
        };
        let socket_info = Box::new(SocketInfo {
            peer,
            local,
            descriptor: fd.as_raw_fd(),
        });

        // The thread that will serve the client reads its first bytes.
        let reading = if self.gives_clients_away {
            Reading::Off
        } else {
            Reading::On
        };
        let share = Share::of(listener.purpose);
        let conn = self
            .table
            .insert(Conn::new(fd, Phase::Open, reading, share));
        (
            conn,
            Event::Accepted {
                conn,
                listener,
                socket_info,
                certificate_users: None,
            },
        )
    }

    /// Sets whether accepted clients go to other threads or stay here. Also applies to clients whose `Accepted`
    /// event is still pending.
    pub(super) fn give_clients_away(&mut self, gives: bool) {
        self.gives_clients_away = gives;
        let reading = if gives { Reading::Off } else { Reading::On };
        for event in &self.pending {
            if let Pending::Event(Event::Accepted { conn, .. }) = event
                && let Some(conn) = self.table.get_mut(*conn)
            {
                conn.reading = reading;
            }
        }
    }

    /// Adds a listener, and returns its index in `listeners`.
    pub(super) fn add_listener(&mut self, id: ListenerId, fd: Fd) -> usize {
        self.configure(&fd);
        let is_paused = false;
        self.listeners.push(OpenListener { id, fd, is_paused });
        self.listeners.len() - 1
    }

    /// Adds an outbound connection that is not established yet.
    pub(super) fn add_connecting(&mut self, fd: Fd) -> ConnId {
        self.configure(&fd);
        self.table
            .insert(Conn::new(fd, Phase::Connecting, Reading::On, Share::Server))
    }

    /// Checks an outbound connection whose socket has become writable. Reports `Connected` if it is established.
    pub(super) fn finish_connect(&mut self, id: ConnId) -> Result<(), SystemError> {
        if let Some(conn) = self.table.get_mut(id) {
            socket::connect_result(conn.fd.as_fd())?;
            conn.phase = Phase::Open;
            self.report(Event::Connected {
                conn: id,
                result: Ok(()),
            });
        }
        Ok(())
    }

    /// Sets the options of a socket. Accepted connections inherit those of their listener.
    fn configure(&self, fd: &Fd) {
        // Both calls fail on unix sockets, which do not need these options.
        let _ = socket::set_nodelay(fd.as_fd());
        let _ = socket::set_keepalive(fd.as_fd(), self.options.keepalive_secs);
    }

    /// Reports that the peer has ended its stream, if the connection is open in both directions.
    pub(super) fn report_end_of_input(&mut self, id: ConnId) {
        if let Some(conn) = self.table.get_open(id) {
            conn.phase = Phase::EndOfInput;
            conn.fill = None;
            self.report(Event::EndOfInput { conn: id });
        }
    }

    /// Schedules the delivery of the connection's buffered input. Returns false if it has none.
    pub(super) fn report_kept(&mut self, id: ConnId) -> bool {
        let has_kept = self.table.get(id).is_some_and(Conn::has_kept);
        if has_kept {
            self.pending.push_back(Pending::Resume(id));
        }
        has_kept
    }

    /// Reports the connection's buffered input, or else the end of its stream. Returns false if it has neither.
    pub(super) fn report_kept_or_end(&mut self, id: ConnId) -> bool {
        if self.report_kept(id) {
            return true;
        }
        let is_at_end = self.table.get(id).is_some_and(|conn| conn.is_at_end);
        if is_at_end {
            self.report_end_of_input(id);
        }
        is_at_end
    }

    /// Sets new options on all listeners.
    pub(super) fn set_options(&mut self, options: SocketOptions) {
        self.options = options;
        for listen_socket in &self.listeners {
            self.configure(&listen_socket.fd);
        }
    }

    /// Returns the index in `listeners` and the id of the listener with this number.
    pub(super) fn find_listener(&self, number: u32) -> Option<(usize, ListenerId)> {
        let ids = self.listeners.iter().map(|listener| listener.id);
        ids.enumerate().find(|(_, id)| id.number == number)
    }

    /// Removes the listener with this id.
    pub(super) fn remove_listener(&mut self, listener: ListenerId) -> Option<OpenListener> {
        let index = self.listeners.iter().position(|open| open.id == listener)?;
        Some(self.listeners.remove(index))
    }

    /// Takes the next pending event, or the next buffered input that the engine wants now.
    #[inline]
    pub(super) fn next_pending(&mut self) -> Option<Next> {
        loop {
            match self.pending.pop_front()? {
                Pending::Event(event) => return Some(Next::Event(self.deliver(event))),
                Pending::Resume(id) => {
                    if let Some(kept) = self.take_kept(id) {
                        return Some(Next::Input(id, kept));
                    }
                }
            }
        }
    }

    /// Takes the next part of a connection's buffered input, if the engine wants it now: first a complete large value,
    /// then the bytes after it. All buffered input goes through this function, so its order does not depend on the order
    /// of pending events.
    fn take_kept(&mut self, id: ConnId) -> Option<Kept> {
        let conn = self.table.get_open(id)?;
        if conn.reading == Reading::Off || !conn.has_kept() {
            return None;
        }
        if let Some(fill) = conn.fill.take() {
            return Some(Kept::Value(fill.buffer));
        }

        let left = conn.allowance.left(&self.iteration);
        if left == 0 {
            self.deferred.push(id);
            return None;
        }
        if self.iteration.is_full() {
            self.cut_off.push(id);
            return None;
        }

        let bytes = conn.undelivered.take(left);
        conn.allowance.spend(&self.iteration, bytes.len());
        self.iteration.add(bytes.len());
        Some(Kept::Bytes(bytes))
    }

    /// Renews the shares of all connections, and schedules the buffered input whose turn has come. `has_unserved` says
    /// whether the poller has ready connections left from the last iteration. Returns whether a new round begins.
    #[inline]
    pub(super) fn begin_iteration(&mut self, has_unserved: bool) -> bool {
        self.iteration.advance();
        let begins_round = !has_unserved && self.cut_off.is_empty();

        let due = if begins_round {
            &mut self.deferred
        } else {
            &mut self.cut_off
        };
        if !due.is_empty() {
            due.sort_unstable();
            due.dedup();
            self.pending.extend(due.drain(..).map(Pending::Resume));
        }
        begins_round
    }

    /// Begins to receive a large value into `buffer`, starting with the buffered input. Returns how many bytes have not
    /// arrived yet, or `None` if the connection delivers no more input.
    pub(super) fn begin_fill(
        &mut self,
        id: ConnId,
        buffer: Vec<u8>,
        wanted: usize,
    ) -> Option<usize> {
        let conn = self.table.get_open(id)?;
        assert!(conn.fill.is_none(), "one value at a time is filled");
        // The start of the value has arrived among the requests, but is not executed.
        conn.allowance.refund(&self.iteration, buffer.len());
        conn.expects_large_value = wanted >= Share::Client.bytes();

        let fill = conn.fill.insert(Box::new(Fill::new(buffer, wanted)));
        let taken = fill.take(&conn.undelivered);
        conn.undelivered.skip(taken);

        let missing = fill.missing();
        if taken > 0 {
            self.iteration.add(fill.cost(taken));
            if missing > 0 {
                self.report(Event::Filling { conn: id });
            }
        }
        Some(missing)
    }

    /// Receives once into the connection's large value, if it has one, and reports the progress.
    ///
    /// # Errors
    /// Those of `recv`, including that the socket is empty.
    pub(super) fn receive_value(&mut self, id: ConnId) -> Result<Socket, SystemError> {
        let Some(Conn {
            fd,
            fill: Some(fill),
            undelivered,
            ..
        }) = self.table.get_mut(id)
        else {
            return Ok(Socket::Served);
        };
        let room = fill.buffer.capacity() - fill.buffer.len();
        let asked = (fill.missing() + AFTER_VALUE_BYTES)
            .min(room)
            .min(ITERATION_BYTES);
        let len = socket::recv_behind(fd.as_fd(), &mut fill.buffer, asked)?;
        if len == 0 {
            return Ok(Socket::AtEnd);
        }

        self.iteration.add(fill.cost(len));
        if fill.missing() > 0 {
            self.report(Event::Filling { conn: id });
            return Ok(Socket::Served);
        }
        undelivered.extend_from_slice(&fill.buffer[fill.wanted..]);
        fill.buffer.truncate(fill.wanted);
        self.report_kept(id);

        if len == asked && !self.iteration.is_full() {
            Ok(Socket::HasMore)
        } else {
            Ok(Socket::Served)
        }
    }

    pub(super) fn set_share(&mut self, id: ConnId, share: Share) {
        if let Some(conn) = self.table.get_mut(id) {
            conn.allowance.share = share;
            if share == Share::Server {
                // The socket of a replica must take all that an iteration writes.
                socket::limit_unsent(conn.fd.as_fd(), None);
            }
        }
    }

    /// Passes an event on to the engine. If it is the last event of its connection, this frees the slot.
    pub(super) fn deliver(&mut self, event: Event<'static>) -> Event<'static> {
        if let Event::Closed { conn, .. }
        | Event::Connected {
            conn,
            result: Err(_),
        } = event
        {
            self.table.remove(conn);
        }
        event
    }
}

/// A listening socket.
#[derive(Debug)]
pub(super) struct OpenListener {
    pub(super) id: ListenerId,
    pub(super) fd: Fd,
    /// Accepting failed: the poller does not accept clients here for a while.
    pub(super) is_paused: bool,
}

/// The time at which the paused listeners of a poller accept clients again. `None` if no listener is paused.
#[derive(Debug, Default)]
pub(super) struct AcceptPause(Option<Micros>);

impl AcceptPause {
    /// Pauses a listener after `error`, and returns the event for the engine.
    pub(super) fn begin(
        &mut self,
        listener: &mut OpenListener,
        error: SystemError,
    ) -> Event<'static> {
        listener.is_paused = true;
        self.0 = Some(clock::monotonic().plus(ACCEPT_PAUSE));
        let listener = listener.id;
        Event::AcceptFailed { listener, error }
    }

    /// Lets the pause end before the next wait, because a closed connection frees a descriptor.
    pub(super) fn cut_short(&mut self) {
        self.0 = self.0.map(|_| Micros(0));
    }

    /// Returns true, once, when the pause is over.
    pub(super) fn end_if_over(&mut self) -> bool {
        let ended = self.0.take_if(|until| *until <= clock::monotonic());
        ended.is_some()
    }

    /// Shortens the timeout of a wait, so that the wait does not last longer than the pause.
    pub(super) fn limit(&self, timeout: Option<Micros>) -> Option<Micros> {
        let rest = self.0.map(|until| until.minus(clock::monotonic()));
        timeout.into_iter().chain(rest).min()
    }
}

/// Something that the engine has not been told yet.
#[derive(Debug)]
pub(super) enum Pending {
    Event(Event<'static>),
    /// The connection may have buffered input for the engine. The poller checks that when it takes this entry.
    Resume(ConnId),
}

/// The result of [`Sockets::next_pending`].
pub(super) enum Next {
    Event(Event<'static>),
    /// Buffered input of a connection. The poller must resume receiving on that connection.
    Input(ConnId, Kept),
}

impl Pending {
    /// The connection, if this entry is an event that concerns one.
    pub(super) const fn event_conn(&self) -> Option<ConnId> {
        match self {
            Self::Event(event) => conn_of(event),
            Self::Resume(_) => None,
        }
    }
}

/// The connection that an event concerns.
pub(super) const fn conn_of(event: &Event<'_>) -> Option<ConnId> {
    match event {
        Event::Accepted { conn, .. }
        | Event::Connected { conn, .. }
        | Event::Received { conn, .. }
        | Event::Filling { conn }
        | Event::Filled { conn, .. }
        | Event::EndOfInput { conn }
        | Event::Stalled { conn, .. }
        | Event::Drained { conn }
        | Event::OutputLost { conn }
        | Event::Closed { conn, .. } => Some(*conn),
        Event::AcceptFailed { .. } | Event::Woken => None,
    }
}

/// Ends the borrow that `event` has of its poller. Only `Received` needs that borrow: its connection and its bytes
/// are returned as the error.
#[inline]
pub(super) fn detach(event: Event<'_>) -> Result<Event<'static>, (ConnId, &mut [u8])> {
    Ok(match event {
        Event::Received { conn, bytes } => return Err((conn, bytes)),
        Event::Accepted {
            conn,
            listener,
            socket_info,
            certificate_users,
        } => Event::Accepted {
            conn,
            listener,
            socket_info,
            certificate_users,
        },
        Event::AcceptFailed { listener, error } => Event::AcceptFailed { listener, error },
        Event::Connected { conn, result } => Event::Connected { conn, result },
        Event::Filling { conn } => Event::Filling { conn },
        Event::Filled { conn, buffer } => Event::Filled { conn, buffer },
        Event::EndOfInput { conn } => Event::EndOfInput { conn },
        Event::Stalled { conn, unsent } => Event::Stalled { conn, unsent },
        Event::Drained { conn } => Event::Drained { conn },
        Event::OutputLost { conn } => Event::OutputLost { conn },
        Event::Closed { conn, result } => Event::Closed { conn, result },
        Event::Woken => Event::Woken,
    })
}

/// The state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// An outbound connection that is not established yet.
    Connecting,
    /// Open in both directions.
    Open,
    /// The peer has ended its stream. Replies are sent until the engine closes the connection.
    EndOfInput,
    /// The engine closes the connection. It ends when all replies are sent.
    Closing,
    /// The connection has ended. Only its last event, `Closed`, is still to come, at the latest when the
    /// kernel has released all its requests.
    Ended,
}

/// The size of the first receive after a value that has exceeded a share. It is small, to limit copying.
pub(super) const SMALL_RECEIVE_BYTES: usize = 4 * 1024;
/// For how many receives a client that has sent a flood or a large value is expected to send more.
pub(super) const BUSY_RECEIVES: u8 = 16;

/// The state of a socket after [`Sockets::receive_value`].
pub(super) enum Socket {
    /// It has had its turn in this iteration.
    Served,
    /// Another receive in this iteration is likely to bring more.
    HasMore,
    /// The peer has ended its stream.
    AtEnd,
}

/// A large value that is received directly into the engine's buffer.
#[derive(Debug)]
pub(super) struct Fill {
    pub(super) buffer: Vec<u8>,
    pub(super) wanted: usize,
}

impl Fill {
    /// Reserves room for the rest of the value.
    pub(super) fn new(buffer: Vec<u8>, wanted: usize) -> Self {
        let mut fill = Self { buffer, wanted };
        fill.buffer.reserve_exact(fill.missing());
        fill
    }

    /// Copies the first of `bytes` that belong to the value, and returns their number.
    pub(super) fn take(&mut self, bytes: &[u8]) -> usize {
        let taken = self.missing().min(bytes.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        taken
    }

    /// Moves bytes of the value from the front of `undelivered` into the buffer.
    pub(super) fn take_from(&mut self, undelivered: &mut Vec<u8>) {
        let taken = self.take(undelivered);
        undelivered.drain(..taken);
    }

    /// How much of its iteration a step of `received` bytes has used. The last step counts the whole value, which the
    /// engine then stores and propagates.
    pub(super) fn cost(&self, received: usize) -> usize {
        if self.missing() == 0 {
            self.wanted
        } else {
            received
        }
    }

    /// Bytes that have not arrived yet.
    pub(super) fn missing(&self) -> usize {
        self.wanted.saturating_sub(self.buffer.len())
    }
}

/// A connection.
#[derive(Debug)]
pub(super) struct Conn {
    pub(super) id: ConnId,
    pub(super) fd: Fd,
    pub(super) phase: Phase,
    pub(super) reading: Reading,
    pub(super) allowance: Allowance,
    /// The events (read, write) that the socket is watched for. Only epoll, poll and select use this.
    pub(super) registered: Interest,
    pub(super) output: Output,
    /// The socket has had a zero-copy send, perhaps by an earlier poller. It may still keep that reply in memory.
    pub(super) has_lent_output: bool,
    /// Input that was received but not yet delivered to the engine, because of its share, a pause or a switch of pollers.
    pub(super) undelivered: Input,
    pub(super) fill: Option<Box<Fill>>,
    /// The last value was too large for one receive, and another may follow. The next receive is small, because the bytes
    /// that arrive before the engine provides its buffer must be copied.
    pub(super) expects_large_value: bool,
    /// The peer has ended its stream. The engine is told so after it has got `undelivered`.
    pub(super) is_at_end: bool,
    /// The error that ended the connection, if there was one.
    pub(super) fault: Option<SystemError>,
    /// The requests of this connection in the ring (`io_uring` only).
    #[cfg_attr(portable, expect(dead_code, reason = "only io_uring needs it"))]
    pub(super) requests: RingRequests,
}

/// Requests of a connection that the ring has not completed.
#[derive(Debug, Default)]
#[cfg_attr(portable, expect(dead_code, reason = "only io_uring needs it"))]
pub(super) struct RingRequests {
    pub(super) is_receiving: bool,
    /// The last receive request was a multishot one of a client.
    pub(super) reads_ahead: bool,
    /// A cancellation of the receive request was submitted.
    pub(super) is_cancelling: bool,
    pub(super) is_filling: bool,
    /// How many more receives are not multishot, because the client has lately sent more than its share.
    pub(super) single_receives: u8,
    /// A request waits until the socket is writable: until it is connected, or has room for queued replies.
    pub(super) awaits_writable: bool,
    /// The number of the last submission batch that had a non-blocking send (try-send) for this connection.
    pub(super) batch: u64,
    /// A reported send has no result yet, whichever batch it was in.
    pub(super) is_sending: bool,
    /// Set if the connection ended while connecting. Its last event is then `Connected`, not `Closed`.
    pub(super) was_connecting: bool,
    /// The final event of the connection has been queued.
    pub(super) is_end_reported: bool,
}

/// Input that a connection has buffered and not yet delivered to the engine.
#[derive(Debug)]
pub(super) enum Kept {
    /// The complete large value that the engine waits for.
    Value(Vec<u8>),
    Bytes(Input),
}

impl Kept {
    /// Turns this input into an event. The bytes move into `lent`, from which the event borrows them.
    pub(super) fn into_event(self, conn: ConnId, lent: &mut Input) -> Event<'_> {
        match self {
            Self::Value(buffer) => Event::Filled { conn, buffer },
            Self::Bytes(bytes) => {
                *lent = bytes;
                Event::Received { conn, bytes: lent }
            }
        }
    }
}

impl Conn {
    /// A connection without input or output. It gets its id from [`Table::insert`].
    fn new(fd: Fd, phase: Phase, reading: Reading, share: Share) -> Self {
        Self {
            id: ConnId::from_bits(0),
            fd,
            phase,
            reading,
            allowance: Allowance::new(share),
            registered: Interest::NONE,
            output: Output::default(),
            has_lent_output: false,
            undelivered: Input::default(),
            fill: None,
            expects_large_value: false,
            is_at_end: false,
            fault: None,
            requests: RingRequests::default(),
        }
    }

    /// The number of reply bytes that the kernel has not accepted yet.
    pub(super) const fn unsent(&self) -> usize {
        self.output.unsent
    }

    /// Whether the engine closes the connection gracefully, and all replies are sent.
    pub(super) fn can_finish_closing(&self) -> bool {
        self.phase == Phase::Closing && self.unsent() == 0
    }

    /// Whether there is buffered input that the engine must get before the connection receives more.
    pub(super) fn has_kept(&self) -> bool {
        !self.undelivered.is_empty() || self.fill.as_ref().is_some_and(|fill| fill.missing() == 0)
    }

    /// Notes the error that ends the connection. If one side has ended the connection already, errors are expected and
    /// not reported.
    pub(super) fn note_fault(&mut self, fault: SystemError) {
        if !matches!(self.phase, Phase::EndOfInput | Phase::Closing) {
            self.fault.get_or_insert(fault);
        }
    }

    /// Drops all input. The connection ends when its replies are sent.
    pub(super) fn begin_closing(&mut self) {
        self.phase = Phase::Closing;
        self.fill = None;
        self.undelivered = Input::default();
    }

    /// Drops all input and output. Returns whether the connection was not established yet.
    pub(super) fn end(&mut self) -> bool {
        let was_connecting = self.phase == Phase::Connecting;
        if was_connecting {
            self.fault
                .get_or_insert(SystemError::new("connect", libc::ECANCELED));
        }
        self.begin_closing();
        self.phase = Phase::Ended;
        if self.unsent() > 0 {
            self.recall_lent_output();
        }
        self.output.clear();
        was_connecting
    }

    /// Lets the close of a connection that loses output also drop what the socket has of it, after a zero-copy send.
    /// Otherwise a peer that does not read would keep a whole reply in memory, which no limit counts any more.
    pub(super) fn recall_lent_output(&self) {
        if self.has_lent_output {
            // This fails only for a descriptor that is no socket.
            let _ = socket::set_abort_on_close(self.fd.as_fd());
        }
    }

    /// Builds the last event of an ended connection: `Connected` if it was never established, else `Closed`.
    pub(super) fn last_event(&self, was_connecting: bool) -> Event<'static> {
        let conn = self.id;
        let result = self.fault.map_or(Ok(()), Err);
        if was_connecting {
            Event::Connected { conn, result }
        } else {
            Event::Closed { conn, result }
        }
    }
}

/// The table of all connections, indexed by the slot number in their ids.
#[derive(Debug, Default)]
pub(super) struct Table {
    slots: Vec<Slot>,
    free: Vec<u32>,
    used: usize,
}

#[derive(Debug, Default)]
struct Slot {
    generation: u32,
    /// The connection is lent to an I/O thread, which has it in its own table under another id.
    is_lent: bool,
    conn: Option<Conn>,
}

impl Table {
    /// The number of connections.
    #[cfg_attr(portable, expect(dead_code, reason = "only io_uring needs it"))]
    pub(super) const fn used(&self) -> usize {
        self.used
    }

    /// Adds a connection under a new id, which it returns.
    pub(super) fn insert(&mut self, mut conn: Conn) -> ConnId {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            u32::try_from(self.slots.len() - 1).expect("descriptors are counted with 31 bits")
        });
        let place = &mut self.slots[slot as usize];
        assert!(place.conn.is_none(), "a free slot has no connection");
        conn.id = ConnId {
            slot,
            generation: place.generation,
        };
        let id = conn.id;
        place.conn = Some(conn);
        self.used += 1;
        id
    }

    /// The slot of `id`, unless a later connection has it now.
    #[inline]
    fn slot(&mut self, id: ConnId) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(id.index());
        slot.filter(|slot| slot.generation == id.generation)
    }

    /// Takes a connection out of the table, to lend it to an I/O thread. Its id stays reserved until
    /// [`Self::remove`].
    pub(super) fn lend(&mut self, id: ConnId) -> Option<Conn> {
        let slot = self.slot(id)?;
        let conn = slot.conn.take()?;
        slot.is_lent = true;
        Some(conn)
    }

    /// Puts a connection that an I/O thread has returned back into the table, under its old id.
    pub(super) fn put_back(&mut self, conn: Conn) {
        let slot = &mut self.slots[conn.id.index()];
        assert!(
            slot.is_lent && slot.generation == conn.id.generation,
            "the connection was lent by this table"
        );
        slot.is_lent = false;
        slot.conn = Some(conn);
    }

    /// The connection with this id, if it still exists.
    #[inline]
    pub(super) fn get_mut(&mut self, id: ConnId) -> Option<&mut Conn> {
        self.slot(id)?.conn.as_mut()
    }

    /// The connection with this id, if it still exists.
    #[inline]
    pub(super) fn get(&self, id: ConnId) -> Option<&Conn> {
        let slot = self.slots.get(id.index())?;
        slot.conn
            .as_ref()
            .filter(|_| slot.generation == id.generation)
    }

    /// The connection with this id, if it is open in both directions.
    pub(super) fn get_open(&mut self, id: ConnId) -> Option<&mut Conn> {
        self.get_mut(id).filter(|conn| conn.phase == Phase::Open)
    }

    /// Removes a connection, even one lent to an I/O thread. Dropping the result closes it. Its id becomes invalid.
    pub(super) fn remove(&mut self, id: ConnId) -> Option<Conn> {
        let slot = self.slot(id)?;
        let conn = slot.conn.take();
        if conn.is_none() && !std::mem::take(&mut slot.is_lent) {
            return None;
        }
        slot.generation = slot.generation.wrapping_add(1) & GENERATION_MASK;
        self.free.push(id.slot);
        self.used -= 1;
        conn
    }

    /// All connections.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Conn> {
        self.slots.iter_mut().filter_map(|slot| slot.conn.as_mut())
    }

    /// The ids of all connections.
    pub(super) fn ids(&self) -> Vec<ConnId> {
        self.slots
            .iter()
            .filter_map(|slot| slot.conn.as_ref().map(|conn| conn.id))
            .collect()
    }
}

/// Generations have 28 bits, so that a connection id and request flags fit into the 64-bit user data that
/// the kernel keeps for a request.
const GENERATION_MASK: u32 = (1 << 28) - 1;
