//! Drives one poller step by step and checks the contract after every event.

use crate::pollers::environment::{Environment, Peer, ReadResult};
use crate::pollers::stalls::Stalls;
use crate::wait::Wait;
use bytes::Bytes;
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{Close, Endpoint, Event, Poller, Reading, SocketInfo, SystemError};
use std::collections::BTreeMap;

/// No iteration has this many events, because the shares of the connections end it.
const EVENTS_MAX: u64 = 1_000_000;

/// The events of one connection so far.
#[derive(Debug, Default)]
pub(crate) struct ConnectionRecord {
    /// The received bytes, without filled values.
    pub(crate) received: Vec<u8>,
    /// The values that were received into given buffers.
    pub(crate) filled: Vec<Vec<u8>>,
    /// How many times a part of a large value was reported.
    pub(crate) parts: u32,
    /// The unsent bytes according to the last `Stalled`.
    pub(crate) stalled: Option<usize>,
    /// How many times its output has drained.
    pub(crate) drained: u32,
    /// Whether a send has failed while its input was still to be delivered.
    pub(crate) has_lost_output: bool,
    /// Whether its peer has closed the sending direction.
    pub(crate) finished: bool,
    /// How it has ended.
    pub(crate) closed: Option<Result<(), SystemError>>,
    /// The result of the connection attempt, if it is outgoing.
    pub(crate) connected: Option<Result<(), SystemError>>,
    /// Its addresses, if it was accepted.
    pub(crate) socket_info: Option<SocketInfo>,
    /// The listener that has accepted it.
    pub(crate) listener: Option<ListenerId>,
    is_outgoing: bool,
}

impl ConnectionRecord {
    /// An outgoing connection that has just begun.
    pub(crate) fn outgoing() -> Self {
        Self {
            is_outgoing: true,
            ..Self::default()
        }
    }

    /// Whether its last event has come.
    fn is_over(&self) -> bool {
        self.closed.is_some() || matches!(self.connected, Some(Err(_)))
    }
}

/// A poller, its environment, and everything that has happened.
pub(crate) struct Fixture<S: Environment> {
    /// The poller under test.
    pub(crate) poller: S::P,
    /// Its environment.
    pub(crate) environment: S,
    /// All connections, including closed ones.
    pub(crate) connections: BTreeMap<ConnId, ConnectionRecord>,
    /// Connections in the order in which they were accepted.
    pub(crate) order: Vec<ConnId>,
    /// The number of wake events.
    pub(crate) woken: u32,
    /// Errors of failed accepts.
    pub(crate) refusals: Vec<SystemError>,
    /// Whether to leave connections open whose peer has closed the sending direction.
    pub(crate) lingers: bool,
    /// The number of listeners so far.
    pub(crate) listeners: u32,
    /// Notices work that the poller leaves undone.
    pub(crate) stalls: Stalls,
}

impl<S: Environment> Fixture<S> {
    /// A fixture with one listener.
    pub(crate) fn new() -> (Self, Endpoint) {
        let mut fixture = Self::bare();
        let (_, at) = fixture.listen();
        (fixture, at)
    }

    /// A fixture without a listener.
    pub(crate) fn bare() -> Self {
        let mut environment = S::new();
        let poller = environment.open();
        Self {
            poller,
            environment,
            connections: BTreeMap::new(),
            order: Vec::new(),
            woken: 0,
            refusals: Vec::new(),
            lingers: false,
            listeners: 0,
            stalls: Stalls::default(),
        }
    }

    /// Opens one more listener.
    pub(crate) fn listen(&mut self) -> (ListenerId, Endpoint) {
        let (listen_socket, at) = self.environment.listen();
        let listener = S::listener(self.listeners);
        self.listeners += 1;
        self.poller.listen(listener, listen_socket).unwrap();
        (listener, at)
    }

    /// Connects a client and waits until it is accepted.
    pub(crate) fn client(&mut self, at: &Endpoint) -> (S::Peer, ConnId) {
        let before = self.order.len();
        let peer = self
            .environment
            .connect(at)
            .expect("a listener that listens");
        self.until("a client is accepted", |fixture| {
            fixture.order.len() > before
        });
        (peer, self.order[before])
    }

    /// One iteration: waits a moment and handles all events. `each` gets received bytes and filled values, and may
    /// use the poller at once.
    pub(crate) fn tick(&mut self, each: &mut dyn FnMut(&mut S::P, ConnId, Arrived<'_>)) {
        self.poller.wait(Some(Micros::from_millis(1))).unwrap();
        let mut received = Vec::new();
        let mut wait = Wait::until("`next` ends the iteration").in_steps(EVENTS_MAX);
        while let Some(event) = self.poller.next() {
            wait.step();
            self.stalls.on_event(subject(&event));
            let conn = note(&mut self.connections, &mut self.order, event, &mut received);
            match conn {
                RecordedEvent::Received(conn) => {
                    each(&mut self.poller, conn, Arrived::Bytes(&received))
                }
                RecordedEvent::Filled(conn) => {
                    let value = self.connections[&conn].filled.last();
                    let value = value.expect("it was noted");
                    each(&mut self.poller, conn, Arrived::Filled(value));
                }
                RecordedEvent::Finished(conn) if !self.lingers => {
                    self.poller.close(conn, Close::Graceful)
                }
                RecordedEvent::Woken => self.woken += 1,
                RecordedEvent::Refused(fault) => self.refusals.push(fault),
                RecordedEvent::Finished(_) | RecordedEvent::Other => {}
            }
        }
        self.stalls.on_iteration(|| S::due(&mut self.poller));
    }

    /// Runs turns until `is_so` returns true.
    pub(crate) fn until(&mut self, what: &str, mut is_so: impl FnMut(&mut Self) -> bool) {
        self.repeat_until(what, |fixture| {
            let is_done = is_so(fixture);
            if !is_done {
                fixture.tick(&mut |_, _, _| {});
            }
            is_done
        });
    }

    /// Repeats `step` until it returns true. `step` runs the iterations itself.
    pub(crate) fn repeat_until(&mut self, what: &str, mut step: impl FnMut(&mut Self) -> bool) {
        let mut wait = Wait::until(what);
        while !step(self) {
            wait.step_showing(|| self.summary());
        }
    }

    /// One iteration that sends all received bytes back, in one reply per connection. Returns these connections.
    pub(crate) fn echo(&mut self) -> Vec<ConnId> {
        let mut replies: BTreeMap<ConnId, Vec<u8>> = BTreeMap::new();
        self.tick(&mut |_, conn, seen| {
            if let Arrived::Bytes(bytes) = seen {
                replies.entry(conn).or_default().extend_from_slice(bytes);
            }
        });
        for (conn, bytes) in &replies {
            self.send(*conn, bytes);
        }
        replies.into_keys().collect()
    }

    /// A summary of all connections, for error messages.
    fn summary(&self) -> String {
        let of = |(conn, known): (&ConnId, &ConnectionRecord)| {
            let ConnectionRecord {
                drained,
                closed,
                connected,
                ..
            } = known;
            let received = known.received.len();
            let filled = known.filled.len();
            let unsent = self.poller.unsent(*conn);
            format!(
                "{}/{}: received {received}, filled {filled}, drained {drained}, unsent {unsent}, \
                 connected {connected:?}, closed {closed:?}\n",
                conn.slot, conn.generation
            )
        };
        self.connections.iter().map(of).collect()
    }

    /// Runs some iterations without expecting any event.
    pub(crate) fn run_idle_iterations(&mut self) {
        for _ in 0..20 {
            self.tick(&mut |_, _, _| {});
        }
    }

    /// Gives the poller a reply.
    pub(crate) fn send(&mut self, conn: ConnId, bytes: &[u8]) {
        let mut reply = ReplyBuf::new();
        reply.tail().extend_from_slice(bytes);
        self.poller.send(conn, &mut reply);
        assert!(reply.is_empty(), "send leaves the buffer empty");
    }

    /// The bytes received from a connection so far.
    pub(crate) fn received(&self, conn: ConnId) -> &[u8] {
        &self.connections[&conn].received
    }

    /// How a connection has ended.
    pub(crate) fn closed(&self, conn: ConnId) -> Option<Result<(), SystemError>> {
        self.connections[&conn].closed
    }

    /// Lets `peer` send all of `bytes`, while the poller runs.
    pub(crate) fn peer_sends(&mut self, peer: &mut S::Peer, bytes: &[u8]) {
        let mut written = 0;
        self.until("a peer has sent everything", |_| {
            written += peer.write(&bytes[written..]);
            written == bytes.len()
        });
    }

    /// Lets `peer` receive at least `len` bytes, while the poller runs.
    pub(crate) fn peer_receives(&mut self, peer: &mut S::Peer, len: usize) -> Vec<u8> {
        let mut got = Vec::new();
        self.until("a peer has received everything", |_| {
            while got.len() < len && matches!(peer.read(&mut got), ReadResult::Bytes(_)) {}
            got.len() >= len
        });
        got
    }

    /// Lets `peer` receive everything up to the end of the stream.
    pub(crate) fn peer_receives_all(&mut self, peer: &mut S::Peer) -> Vec<u8> {
        let mut got = Vec::new();
        self.until("a peer sees the end of the stream", |_| {
            loop {
                match peer.read(&mut got) {
                    ReadResult::Bytes(_) => {}
                    ReadResult::Nothing => break false,
                    ReadResult::End => break true,
                }
            }
        });
        got
    }

    /// Waits for the connection's last event.
    pub(crate) fn until_closed(&mut self, conn: ConnId) -> Result<(), SystemError> {
        self.until("a connection is closed", |fixture| {
            fixture.closed(conn).is_some()
        });
        self.closed(conn).unwrap()
    }

    /// Waits until exactly `bytes` have been received from a connection.
    pub(crate) fn until_received(&mut self, conn: ConnId, bytes: &[u8]) {
        self.until("everything has arrived", |fixture| {
            fixture.received(conn).len() >= bytes.len()
        });
        assert!(
            self.received(conn) == bytes,
            "what arrived is what was sent"
        );
    }

    /// Starts an outgoing connection.
    pub(crate) fn connect(&mut self, to: &Endpoint) -> ConnId {
        let conn = S::connect_from(&mut self.poller, to).unwrap();
        assert!(
            self.connections
                .insert(conn, ConnectionRecord::outgoing())
                .is_none(),
            "a name is given once"
        );
        conn
    }

    /// Sends so many bytes that some stay unsent; returns them all.
    pub(crate) fn fill_output(&mut self, conn: ConnId) -> Vec<u8> {
        let sent = pattern(7, 32 << 20);
        self.send(conn, &sent);
        self.until_stuck(conn);
        sent
    }

    /// Like [`Self::fill_output`], with a shared value. It is unique again when the reply is freed.
    pub(crate) fn fill_output_with_value(&mut self, conn: ConnId) -> Bytes {
        let value = Bytes::from(pattern(7, 32 << 20));
        let mut reply = ReplyBuf::new();
        reply.splice(value.clone());
        self.poller.send(conn, &mut reply);
        self.until_stuck(conn);
        value
    }

    fn until_stuck(&mut self, conn: ConnId) {
        self.until("a reply is stuck", |fixture| {
            fixture.poller.unsent(conn) > 0
        });
    }

    /// Stops or resumes reading.
    pub(crate) fn pause(&mut self, conn: ConnId, reading: Reading) {
        self.poller.pause(conn, reading);
    }

    /// Ends a connection.
    pub(crate) fn close(&mut self, conn: ConnId, how: Close) {
        self.poller.close(conn, how);
    }
}

/// Pseudo-random bytes that depend on `seed`.
pub(crate) fn pattern(seed: u8, len: usize) -> Vec<u8> {
    /// A prime number, so that no buffer length is a multiple of it.
    const PERIOD: usize = 65_521;
    let noise = |at: u32| seed ^ at.wrapping_mul(0x9e37_79b9).to_be_bytes()[0];
    let mut bytes: Vec<u8> = (0..)
        .zip(0..len.min(PERIOD))
        .map(|(at, _)| noise(at))
        .collect();
    while bytes.len() < len {
        bytes.extend_from_within(..(len - bytes.len()).min(bytes.len()));
    }
    bytes
}

/// Something that a connection has received in an iteration.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Arrived<'a> {
    /// These bytes.
    Bytes(&'a [u8]),
    /// A complete value in a given buffer.
    Filled(&'a [u8]),
}

enum RecordedEvent {
    Received(ConnId),
    Filled(ConnId),
    Finished(ConnId),
    Woken,
    Refused(SystemError),
    Other,
}

/// The connection that an event is about. `None` for an event of a listener or of the waker.
const fn subject(event: &Event<'_>) -> Option<ConnId> {
    match *event {
        Event::Woken | Event::Accepted { .. } | Event::AcceptFailed { .. } => None,
        Event::Connected { conn, .. }
        | Event::Received { conn, .. }
        | Event::Filling { conn }
        | Event::Filled { conn, .. }
        | Event::EndOfInput { conn }
        | Event::Stalled { conn, .. }
        | Event::Drained { conn }
        | Event::OutputLost { conn }
        | Event::Closed { conn, .. } => Some(conn),
    }
}

/// Records an event and checks that the contract allows it.
fn note(
    known: &mut BTreeMap<ConnId, ConnectionRecord>,
    order: &mut Vec<ConnId>,
    event: Event<'_>,
    received: &mut Vec<u8>,
) -> RecordedEvent {
    let conn = match event {
        Event::Woken => return RecordedEvent::Woken,
        Event::AcceptFailed { error, .. } => return RecordedEvent::Refused(error),
        Event::Accepted {
            conn,
            listener,
            socket_info,
            certificate_users: _,
        } => {
            let socket_info = Some(*socket_info);
            let listener = Some(listener);
            let is_new = known
                .insert(
                    conn,
                    ConnectionRecord {
                        socket_info,
                        listener,
                        ..ConnectionRecord::default()
                    },
                )
                .is_none();
            assert!(is_new, "a name is given once");
            let is_free = known
                .iter()
                .all(|(id, known)| *id == conn || id.slot != conn.slot || known.is_over());
            assert!(is_free, "a slot is reused only after Closed");
            order.push(conn);
            return RecordedEvent::Other;
        }
        Event::Connected { conn, result } => {
            let known = known.get_mut(&conn).expect("connect has named it");
            assert!(
                known.is_outgoing && known.connected.is_none(),
                "Connected comes once"
            );
            known.connected = Some(result);
            return RecordedEvent::Other;
        }
        _ => subject(&event).expect("the others were dealt with above"),
    };
    let known = known.get_mut(&conn).expect("a known connection");
    note_known(known, conn, event, received)
}

/// Records an event of a known connection.
fn note_known(
    known: &mut ConnectionRecord,
    conn: ConnId,
    event: Event<'_>,
    received: &mut Vec<u8>,
) -> RecordedEvent {
    assert!(
        !known.is_over(),
        "nothing comes after the last event: {event:?}"
    );
    assert!(
        !known.is_outgoing || known.connected.is_some(),
        "Connected is the first event"
    );
    let is_speech = matches!(
        event,
        Event::Received { .. } | Event::Filled { .. } | Event::EndOfInput { .. }
    );
    assert!(
        !known.finished || !is_speech,
        "nothing is said after the peer has finished: {event:?}"
    );
    match event {
        Event::EndOfInput { .. } => {
            known.finished = true;
            return RecordedEvent::Finished(conn);
        }
        Event::Received { bytes, .. } => {
            assert!(!bytes.is_empty(), "Received brings at least one byte");
            known.received.extend_from_slice(bytes);
            received.clear();
            received.extend_from_slice(bytes);
            // The contract allows writing to the received bytes.
            bytes.fill(0xee);
            return RecordedEvent::Received(conn);
        }
        Event::Filled { buffer, .. } => {
            known.filled.push(buffer);
            return RecordedEvent::Filled(conn);
        }
        Event::Filling { .. } => known.parts += 1,
        Event::Stalled { unsent, .. } => {
            assert!(unsent > 0, "something is left");
            known.stalled = Some(unsent);
        }
        Event::Drained { .. } => known.drained += 1,
        Event::OutputLost { .. } => known.has_lost_output = true,
        Event::Closed { result, .. } => known.closed = Some(result),
        _ => unreachable!("the others were dealt with above"),
    }
    RecordedEvent::Other
}
