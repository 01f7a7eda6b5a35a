//! The state of all encrypted connections, and the handling of their events. This module never calls the poller
//! below, so that it is compiled only once. It lists such work in `to_flush`, and `flush` in the parent module does
//! it.

use super::session::{Origin, Phase, Session, Sessions};
use crate::poller::sockets::{Fill, Pending};
use crate::sys::clock;
use crate::tls::errors::{CANCELLED, GONE, NO_AUTHORITY, NO_ROOM, NOT_TLS, TOO_SLOW};
use crate::tls::{Codec, Credentials, Peer, PlainText, TlsHost, reason};
use dovetail_base::{ConnId, Endpoint, ListenerId, Micros};
use dovetail_seam::poller::{Event, PeerName, Reading, SocketInfo, SystemError};
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

/// The first byte of every TLS handshake. A client that begins with another byte does not speak TLS.
const HANDSHAKE_RECORD: u8 = 0x16;
/// The maximum number of bytes that a client may send while it waits for its handshake to begin.
const WAITING_BYTES_MAX: usize = 64 * 1024;
/// The reply to a client that does not use TLS.
const NOT_TLS_REPLY: &[u8] = b"-ERR This port accepts only encrypted connections (TLS)\r\n";

/// The event that tells the engine of a connection whose handshake has just completed.
fn handshake_event(
    conn: ConnId,
    session: &mut Session,
    credentials: Option<&Credentials>,
) -> Event<'static> {
    match session.origin.take() {
        Some(Origin::Accepted(listener, socket_info)) => Event::Accepted {
            conn,
            listener,
            socket_info,
            certificate_users: credentials
                .and_then(|credentials| credentials.users_of(&session.codec)),
        },
        Some(Origin::Requested) | None => Event::Connected {
            conn,
            result: Ok(()),
        },
    }
}

/// Whether new input can go straight to the engine: it reads from the connection, does not wait for
/// a large value, and has got all earlier input.
#[inline]
fn takes_input_at_once(session: &Session) -> bool {
    session.reading == Reading::On && session.fill.is_none() && session.undelivered.is_empty()
}

/// Decrypted input, of which the engine's buffer for a large value takes its share first.
struct Decrypted<'a> {
    fill: Option<&'a mut Fill>,
    rest: &'a mut Vec<u8>,
}

impl PlainText for Decrypted<'_> {
    fn put(&mut self, bytes: &[u8]) {
        let taken = self.fill.as_mut().map_or(0, |fill| fill.take(bytes));
        self.rest.extend_from_slice(&bytes[taken..]);
    }
}

/// The result of handling one event of the wrapped poller: an event or input for the engine, or nothing.
pub(super) enum TlsOutput {
    /// Deliver this event to the engine.
    Event(Event<'static>),
    /// The connection has received the bytes in the buffer `plain`.
    Bytes(ConnId),
    /// Nothing to deliver: handle the next event.
    Again,
    /// This iteration has no more events.
    End,
}

/// All encrypted connections. They move to the next poller together with the sockets.
pub struct TlsState {
    pub(super) host: Arc<dyn TlsHost>,
    /// The latest certificates and rules. They stay after TLS is turned off, for a client that connected just
    /// before.
    pub(super) credentials: Option<Arc<Credentials>>,
    pub(super) sessions: Sessions,
    pub(super) pending: VecDeque<Pending>,
    /// Connections with something to send or to close before the next wait.
    pub(super) to_flush: Vec<ConnId>,
    /// Connections that have passed their last output to the wrapped poller since the last wait. At the next wait
    /// they move to `tried`.
    pub(super) transmitted: Vec<ConnId>,
    tried: Vec<ConnId>,
    /// Connections whose output a thread of the kernel has still to try. Its result ends a wait, so the poller may sleep.
    pub(super) sending: Vec<ConnId>,
    /// Accepted connections that this server cannot encrypt. The engine never learns of them.
    pub(super) refused: Vec<ConnId>,
    /// The deadline of each handshake, the earliest first.
    deadlines: VecDeque<(Micros, ConnId)>,
    /// Clients whose handshake is put off to a later iteration, because only a few may begin in each iteration.
    pub(super) waiting: VecDeque<ConnId>,
    begun_in_iteration: u32,
    pub(super) handshakes_per_iteration: u32,
    /// The connection limit. Beyond it, clients that are still in their handshake are disconnected.
    pub(super) connections_max: usize,
    /// The start time of the last wait. A handshake times out only if its deadline is before this time.
    last_wait: Micros,
    /// Set if I/O threads do the handshakes of new clients.
    pub(super) gives_clients_away: bool,
    /// The new clients that are not assigned to an I/O thread yet.
    pub(super) for_others: Vec<ConnId>,
    /// Set in an I/O thread: it reports every closed connection to the event loop, even one whose handshake never
    /// finished.
    pub(super) tells_all_ends: bool,
}

impl fmt::Debug for TlsState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("TlsState").finish_non_exhaustive()
    }
}

impl TlsState {
    pub(in crate::poller) fn new(host: Arc<dyn TlsHost>) -> Self {
        Self {
            host,
            credentials: None,
            sessions: Sessions::default(),
            pending: VecDeque::new(),
            to_flush: Vec::new(),
            transmitted: Vec::new(),
            tried: Vec::new(),
            sending: Vec::new(),
            refused: Vec::new(),
            deadlines: VecDeque::new(),
            waiting: VecDeque::new(),
            begun_in_iteration: 0,
            handshakes_per_iteration: 1,
            connections_max: usize::MAX,
            last_wait: Micros(0),
            gives_clients_away: false,
            for_others: Vec::new(),
            tells_all_ends: false,
        }
    }

    /// Whether an encrypted connection is open.
    pub(in crate::poller) const fn is_used(&self) -> bool {
        !self.sessions.is_empty() || !self.refused.is_empty()
    }

    pub(super) fn credentials(&mut self) -> Option<&Credentials> {
        if let Some(present) = self.host.credentials() {
            self.credentials = Some(present);
        }
        self.credentials.as_deref()
    }

    pub(super) fn expect_handshake(&mut self, id: ConnId) {
        if self.deadlines.len() >= self.host.handshakes_max()
            && let Some((_, oldest)) = self.deadlines.pop_front()
            && self
                .sessions
                .get(oldest)
                .is_some_and(Session::is_in_handshake)
        {
            self.fail(oldest, TOO_SLOW);
        }
        let deadline = clock::monotonic().plus(self.host.handshake_max());
        self.deadlines.push_back((deadline, id));
    }

    /// Disconnects the client that has been in its handshake the longest, to make room for new clients. The newest
    /// one stays, so that it can at least learn that the server is full.
    pub(in crate::poller) fn make_room(&mut self) {
        let sessions = &self.sessions;
        let is_unfinished = |conn| sessions.get(conn).is_some_and(Session::is_in_handshake);
        self.deadlines.retain(|(_, conn)| is_unfinished(*conn));

        let is_client = |conn: &ConnId| {
            let session = sessions.get(*conn);
            session.is_some_and(|session| matches!(session.origin, Some(Origin::Accepted(..))))
        };
        let unfinished = self.deadlines.iter().map(|(_, conn)| *conn);
        let mut clients = unfinished.filter(is_client);
        if let (Some(oldest), Some(_)) = (clients.next(), clients.next()) {
            self.fail(oldest, NO_ROOM);
        }
    }

    /// Creates the TLS encryption state (the codec) for an outgoing connection to `host`.
    pub(super) fn client_codec(
        &mut self,
        peer: &Endpoint,
        host: &PeerName,
    ) -> Result<Codec, SystemError> {
        self.credentials().ok_or(NO_AUTHORITY)?.connect(peer, host)
    }

    /// Adds the session of an outgoing connection that the engine has asked for.
    pub(super) fn add_requested(&mut self, id: ConnId, codec: Codec, peer: &Endpoint) {
        let peer = Peer::Server(peer.clone());
        let session = Session::new(id, codec, Origin::Requested, peer, &self.host);
        self.sessions.insert(Box::new(session));
    }

    /// Handles a client that the wrapped poller has accepted: starts a TLS session if its listener uses TLS.
    pub(super) fn on_accepted(
        &mut self,
        conn: ConnId,
        listener: ListenerId,
        socket_info: Box<SocketInfo>,
    ) -> TlsOutput {
        if !listener.purpose.uses_tls() {
            return TlsOutput::Event(Event::Accepted {
                conn,
                listener,
                socket_info,
                certificate_users: None,
            });
        }

        let codec = self
            .credentials()
            .and_then(|credentials| credentials.accept(listener.purpose));
        let Some(codec) = codec else {
            // This server cannot encrypt the connection: it is closed before the next wait.
            self.refused.push(conn);
            return TlsOutput::Again;
        };

        let peer = Peer::Client(socket_info.peer.clone());
        let origin = Origin::Accepted(listener, socket_info);
        self.sessions.insert(Box::new(Session::new(
            conn, codec, origin, peer, &self.host,
        )));
        // If I/O threads do the handshakes, the client waits to be assigned to one of them.
        if self.gives_clients_away {
            self.for_others.push(conn);
        } else {
            self.expect_handshake(conn);
        }
        TlsOutput::Again
    }

    /// Handles the success or failure of an outgoing connection of the wrapped poller.
    pub(super) fn on_connected(
        &mut self,
        conn: ConnId,
        result: Result<(), SystemError>,
        plain: &mut Vec<u8>,
    ) -> TlsOutput {
        if result.is_err() {
            self.sessions.remove(conn);
            return TlsOutput::Event(Event::Connected { conn, result });
        }
        let Some(session) = self.sessions.get_mut(conn) else {
            return TlsOutput::Event(Event::Connected { conn, result });
        };
        session.phase = Phase::Handshake;
        self.expect_handshake(conn);
        // Decrypting empty input starts the handshake: it writes the `ClientHello`.
        self.decrypt(conn, &mut [], plain)
    }

    /// Handles bytes that the wrapped poller has received. With `TlsOutput::Bytes`, the input for the
    /// engine is in `plain`; `TlsOutput::Again` means that there is nothing to deliver now.
    pub(super) fn on_received(
        &mut self,
        conn: ConnId,
        bytes: &mut [u8],
        plain: &mut Vec<u8>,
    ) -> TlsOutput {
        let Some(session) = self.sessions.get_mut(conn) else {
            plain.clear();
            plain.extend_from_slice(bytes);
            return TlsOutput::Bytes(conn);
        };

        match &mut session.phase {
            Phase::New if bytes.first() != Some(&HANDSHAKE_RECORD) => {
                session.codec.outgoing = NOT_TLS_REPLY.to_vec();
                self.fail(conn, NOT_TLS);
                return TlsOutput::Again;
            }
            // Handshakes cost much CPU time, so only a few begin in each iteration.
            Phase::New if self.begun_in_iteration >= self.handshakes_per_iteration => {
                session.phase = Phase::Waiting(bytes.to_vec());
                self.waiting.push_back(conn);
                return TlsOutput::Again;
            }
            Phase::New => {
                session.phase = Phase::Handshake;
                self.begun_in_iteration += 1;
            }
            Phase::Waiting(first) if first.len() + bytes.len() <= WAITING_BYTES_MAX => {
                first.extend_from_slice(bytes);
                return TlsOutput::Again;
            }
            Phase::Waiting(_) => {
                self.fail(conn, NOT_TLS);
                return TlsOutput::Again;
            }
            Phase::Handshake | Phase::Open => {}
            Phase::Closing | Phase::Ended => return TlsOutput::Again,
        }
        self.decrypt(conn, bytes, plain)
    }

    /// Decrypts received bytes into `plain`, and reports a handshake that they complete. The plain text
    /// is delivered at once if nothing precedes it, and is buffered otherwise.
    fn decrypt(&mut self, conn: ConnId, bytes: &mut [u8], plain: &mut Vec<u8>) -> TlsOutput {
        let Some(session) = self.sessions.get_mut(conn) else {
            return TlsOutput::Again;
        };

        plain.clear();
        // Older input must reach the large value first.
        let fills = session.undelivered.is_empty();
        let mut decrypted = Decrypted {
            fill: session.fill.as_deref_mut().filter(|_| fills),
            rest: plain,
        };
        let progress = match session.codec.receive(bytes, &mut decrypted) {
            Ok(progress) => progress,
            Err(error) => {
                self.fail(conn, reason(&error));
                return TlsOutput::Again;
            }
        };

        if !session.codec.outgoing.is_empty() {
            self.to_flush.push(conn);
        }
        if !progress.is_open {
            if progress.is_at_end {
                self.fail(conn, GONE);
            }
            return TlsOutput::Again;
        }

        session.is_at_end |= progress.is_at_end;
        if session.phase == Phase::Handshake {
            session.phase = Phase::Open;
            self.to_flush.push(conn);
            let event = handshake_event(conn, session, self.credentials.as_deref());
            self.pending.push_back(Pending::Event(event));
        } else if takes_input_at_once(session) && !plain.is_empty() {
            if session.is_at_end {
                self.pending.push_back(Pending::Resume(conn));
            }
            return TlsOutput::Bytes(conn);
        }

        if fills && session.fill.as_ref().is_some_and(|fill| fill.missing() > 0) {
            self.pending
                .push_back(Pending::Event(Event::Filling { conn }));
        }
        // Buffer the plain text. `resume` delivers it after the events before it.
        session.undelivered.append(plain);
        self.pending.push_back(Pending::Resume(conn));
        TlsOutput::Again
    }

    /// Delivers the next buffered input of a connection, or the end of that input.
    pub(super) fn resume(&mut self, conn: ConnId, plain: &mut Vec<u8>) -> TlsOutput {
        let Some(session) = self.sessions.get_mut(conn) else {
            return TlsOutput::Again;
        };
        if session.phase != Phase::Open || session.reading == Reading::Off {
            return TlsOutput::Again;
        }

        let again = Pending::Resume(conn);
        // `fill` is the engine's buffer for a large value, which takes the input first.
        if let Some(fill) = &mut session.fill {
            fill.take_from(&mut session.undelivered);
        }
        if let Some(fill) = session.fill.take_if(|fill| fill.missing() == 0) {
            self.pending.push_back(again);
            let buffer = fill.buffer;
            return TlsOutput::Event(Event::Filled { conn, buffer });
        }

        if !session.undelivered.is_empty() {
            *plain = std::mem::take(&mut session.undelivered);
            self.pending.push_back(again);
            return TlsOutput::Bytes(conn);
        }
        if session.is_at_end && !session.is_end_reported {
            session.is_end_reported = true;
            session.fill = None;
            return TlsOutput::Event(Event::EndOfInput { conn });
        }
        TlsOutput::Again
    }

    /// Handles a peer that has closed its direction of the TCP connection.
    pub(super) fn on_end_of_input(&mut self, conn: ConnId) -> TlsOutput {
        let Some(session) = self.sessions.get_mut(conn) else {
            return TlsOutput::Event(Event::EndOfInput { conn });
        };
        match session.phase {
            // Monitoring programs connect and close at once, to check whether the port is open.
            Phase::New => {
                session.phase = Phase::Ended;
                self.to_flush.push(conn);
            }
            Phase::Waiting(_) | Phase::Handshake => self.fail(conn, GONE),
            Phase::Open => {
                session.has_vanished = !session.is_at_end;
                session.is_at_end = true;
                self.pending.push_back(Pending::Resume(conn));
            }
            Phase::Closing | Phase::Ended => {}
        }
        TlsOutput::Again
    }

    /// Handles the event that the kernel has taken only a part of the encrypted output.
    pub(super) fn on_stalled(&mut self, conn: ConnId, unsent: usize) -> TlsOutput {
        let Some(session) = self.sessions.get_mut(conn) else {
            return TlsOutput::Event(Event::Stalled { conn, unsent });
        };
        if !matches!(session.phase, Phase::Open | Phase::Closing) {
            return TlsOutput::Again;
        }
        session.is_stalled = true;
        let unsent = unsent + session.output.unsent;
        TlsOutput::Event(Event::Stalled { conn, unsent })
    }

    /// Handles a failed send. During the handshake, the engine does not know the connection.
    pub(super) fn on_output_lost(&self, conn: ConnId) -> TlsOutput {
        match self.sessions.get(conn) {
            Some(session) if session.phase != Phase::Open => TlsOutput::Again,
            _ => TlsOutput::Event(Event::OutputLost { conn }),
        }
    }

    /// Handles a connection that the wrapped poller has closed.
    pub(super) fn on_closed(&mut self, conn: ConnId, result: Result<(), SystemError>) -> TlsOutput {
        let Some(session) = self.sessions.remove(conn) else {
            let refused = self.refused.iter().position(|refused| *refused == conn);
            return match refused {
                Some(at) => {
                    self.refused.swap_remove(at);
                    TlsOutput::Again
                }
                None => TlsOutput::Event(Event::Closed { conn, result }),
            };
        };

        // A session keeps its origin until the handshake is complete. Until then, the engine knows nothing
        // of a client, and waits for `Connected` of an outgoing connection.
        match session.origin {
            // An I/O thread reports each closed connection to the event loop.
            Some(Origin::Accepted(..)) if self.tells_all_ends => {
                TlsOutput::Event(Event::Closed { conn, result })
            }
            Some(Origin::Accepted(..)) => TlsOutput::Again,
            Some(Origin::Requested) => {
                let error = session.error.or(result.err()).unwrap_or(CANCELLED);
                TlsOutput::Event(Event::Connected {
                    conn,
                    result: Err(error),
                })
            }
            None => {
                // Ignore socket errors if either side has ended the connection already: they are normal then.
                let is_over = session.is_at_end || session.phase != Phase::Open;
                let result = if is_over { Ok(()) } else { result };
                TlsOutput::Event(Event::Closed {
                    conn,
                    result: session.error.map_or(result, Err),
                })
            }
        }
    }

    /// Ends a connection because of an error. Pending TLS messages, such as an alert, are still sent to the peer.
    pub(super) fn fail(&mut self, conn: ConnId, error: SystemError) {
        let Some(session) = self.sessions.get_mut(conn) else {
            return;
        };
        session.phase = Phase::Ended;
        session.error = Some(error);
        session.output.clear();
        session.drop_input();
        self.to_flush.push(conn);
        self.host.on_failed(&session.peer, error);
    }

    /// Returns the connections whose last output the wrapped poller has tried to send by now. Called before each
    /// wait.
    pub(super) fn take_tried(&mut self) -> Vec<ConnId> {
        let mut transmitted = std::mem::take(&mut self.transmitted);
        transmitted.sort_unstable();
        transmitted.dedup();

        if !self.sending.is_empty() {
            self.tried.append(&mut self.sending);
            self.tried.sort_unstable();
            self.tried.dedup();
        }
        // Newer output has not been tried yet, so it would look as if the kernel had taken it.
        self.tried
            .retain(|conn| transmitted.binary_search(conn).is_err());
        std::mem::replace(&mut self.tried, transmitted)
    }

    /// Begins an iteration: ends handshakes that take too long, and begins some of the waiting ones. Returns how long
    /// the poller below may sleep.
    pub(super) fn begin_iteration(
        &mut self,
        timeout: Option<Micros>,
        plain: &mut Vec<u8>,
    ) -> Option<Micros> {
        let now = clock::monotonic();
        // `tells_all_ends` is set in I/O threads: only the event loop ticks the host.
        if !self.tells_all_ends {
            self.host.tick(now);
        }

        self.begun_in_iteration = 0;
        while self.begun_in_iteration < self.handshakes_per_iteration
            && let Some(conn) = self.waiting.pop_front()
        {
            self.begin_waiting(conn, plain);
        }

        // Compare the deadline with the start of the last wait, not with the current time: all input up to then has
        // been processed. So a peer does not time out because this server was busy.
        while let Some((deadline, conn)) = self.deadlines.front().copied()
            && deadline < self.last_wait
        {
            self.deadlines.pop_front();
            self.check_handshake(conn);
        }
        self.last_wait = now;

        let has_work =
            !self.pending.is_empty() || !self.waiting.is_empty() || !self.tried.is_empty();
        if has_work {
            return Some(Micros(0));
        }
        let Some((deadline, _)) = self.deadlines.front() else {
            return timeout;
        };
        // One more microsecond, so that the wait ends after the deadline.
        let rest = deadline.minus(now).plus(Micros(1));
        Some(timeout.map_or(rest, |timeout| timeout.min(rest)))
    }

    fn begin_waiting(&mut self, conn: ConnId, plain: &mut Vec<u8>) {
        let Some(session) = self.sessions.get_mut(conn) else {
            return;
        };
        let Phase::Waiting(first) = &mut session.phase else {
            return;
        };
        let mut first = std::mem::take(first);
        session.phase = Phase::Handshake;
        self.begun_in_iteration += 1;
        let _nothing_for_the_machine = self.decrypt(conn, &mut first, plain);
        self.sessions.update_memory(conn);
    }

    /// Handles an expired handshake deadline: fails the connection if its handshake is still incomplete.
    fn check_handshake(&mut self, conn: ConnId) {
        match self.sessions.get(conn) {
            // This server has not begun the handshake, so the delay is not the client's fault: set a new deadline.
            Some(session) if matches!(session.phase, Phase::Waiting(_)) => {
                self.expect_handshake(conn);
            }
            Some(session) if session.is_in_handshake() => self.fail(conn, TOO_SLOW),
            _ => {}
        }
    }
}
