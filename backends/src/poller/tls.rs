//! The TLS layer: a poller that wraps any other poller, and encrypts its connections.
//!
//! Shape: the wrapped poller ("below") moves encrypted bytes, and the engine sees plain ones. Connections without
//! TLS pass through. `TlsState` has everything that does not depend on the wrapped poller, and moves with the
//! sockets. The engine learns of a client only when its handshake is complete, so this layer applies its own
//! timeouts and limits until then.
//! Invariants: the bytes of a connection are sent in the order in which rustls has made them. A reply is encrypted
//! only when the kernel has taken the earlier ones, so a slow reader costs no more memory than without TLS.

mod moving;
mod session;
mod state;

use super::ListenSocket;
use super::output::Output;
use super::sockets::{Fill, Pending, REPLY_KEPT_BYTES, Sockets};
use super::threads::SystemPoller;
use crate::tls::{Credentials, TlsHost, reason};
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::counters::Counters;
use dovetail_seam::poller::{
    Close, Event, Layers, OpenOptions, Poller, PollerStats, Reading, Share, SocketOptions,
    Switchable, SystemError, Target, Wake,
};
use session::Phase;
pub use session::Session;
use state::TlsOutput;
pub use state::TlsState;
use std::sync::Arc;

/// The maximum number of plain bytes that are encrypted at a time.
const CHUNK_BYTES: usize = 1024 * 1024;

/// A poller that encrypts, over the poller `P`.
pub struct Tls<P> {
    below: P,
    state: Box<TlsState>,
    /// Holds decrypted input while the engine reads it through the last event.
    plain: Vec<u8>,
    /// A buffer in which the short pieces of a reply are joined before they are encrypted.
    gathered: Vec<u8>,
    /// A buffer for the encrypted bytes that go to the wrapped poller.
    records: ReplyBuf,
}

/// Leaves out the buffers, which hold the data of clients.
impl<P> std::fmt::Debug for Tls<P> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl<P: SystemPoller> Tls<P> {
    /// Encrypts and sends this iteration's share of a connection's queued replies, or as much as the kernel takes.
    fn transmit(&mut self, id: ConnId) {
        let Some(session) = self.state.sessions.get_mut(id) else {
            return;
        };
        if !matches!(session.phase, Phase::Open | Phase::Closing) || self.below.unsent(id) > 0 {
            return;
        }

        let Session { output, codec, .. } = session;
        let mut left = output.take_share();
        while left > 0 && self.below.unsent(id) == 0 {
            let mut pieces = Output::empty_pieces();
            let used = output.pieces(left.min(CHUNK_BYTES), &mut pieces);
            let chunk = &pieces[..used];
            let len = chunk.iter().map(|piece| piece.len()).sum();

            let encrypted = codec.send_pieces(chunk, &mut self.gathered, self.records.tail());
            output.charge(&mut self.records);
            output.advance(len);
            left -= len;
            self.below.send(id, &mut self.records);
            if let Err(error) = encrypted {
                self.state.fail(id, reason(&error));
                return;
            }
        }

        if output.unsent > 0 && self.below.unsent(id) == 0 {
            // The wrapped poller has nothing to report, so this layer must come back by itself.
            self.state.transmitted.push(id);
        }
    }

    /// Sends the protocol messages of TLS itself, and closes the connection if it is due to close.
    fn flush(&mut self, id: ConnId) {
        self.transmit(id);
        let Some(session) = self.state.sessions.get_mut(id) else {
            return;
        };

        let records = self.records.tail();
        records.append(&mut std::mem::take(&mut session.codec.outgoing));
        if session.phase == Phase::Closing && session.output.unsent == 0 {
            // A peer that has closed without `close_notify` does not expect one.
            if !session.has_vanished {
                session.codec.finish(records);
            }
            session.phase = Phase::Ended;
        }

        let is_over = session.phase == Phase::Ended;
        if !self.records.is_empty() {
            self.below.send(id, &mut self.records);
        }
        if is_over {
            self.below.close(id, Close::Graceful);
        }
    }

    /// Resumes sending on a connection whose send buffer was full, now that the kernel has taken all encrypted
    /// bytes.
    fn on_drained(&mut self, conn: ConnId) -> TlsOutput {
        match self.state.sessions.get(conn) {
            None => return TlsOutput::Event(Event::Drained { conn }),
            Some(session) if session.output.unsent == 0 => return self.finish_output(conn),
            Some(_) => {}
        }
        self.transmit(conn);
        // Check the result after the next wait: some pollers do not try to send before then.
        self.state.transmitted.push(conn);
        if self.unsent(conn) == 0 {
            return TlsOutput::Again;
        }
        self.state.on_stalled(conn, self.below.unsent(conn))
    }

    /// Closes the connection or reports `Drained`, as needed, after the kernel has taken all its output.
    fn finish_output(&mut self, conn: ConnId) -> TlsOutput {
        let Some(session) = self.state.sessions.get_mut(conn) else {
            return TlsOutput::Again;
        };
        if session.phase == Phase::Closing {
            self.state.to_flush.push(conn);
            return TlsOutput::Again;
        }
        if std::mem::take(&mut session.is_stalled) {
            TlsOutput::Event(Event::Drained { conn })
        } else {
            TlsOutput::Again
        }
    }

    /// Handles one pending item, or else one event of the wrapped poller.
    fn step(&mut self) -> TlsOutput {
        match self.state.pending.pop_front() {
            Some(Pending::Event(event)) => return TlsOutput::Event(event),
            Some(Pending::Resume(conn)) => {
                let step = self.state.resume(conn, &mut self.plain);
                self.state.sessions.update_memory(conn);
                return step;
            }
            None => {}
        }

        let Some(event) = self.below.next() else {
            return TlsOutput::End;
        };
        match event {
            Event::Received { conn, bytes } => {
                let step = self.state.on_received(conn, bytes, &mut self.plain);
                self.state.sessions.update_memory(conn);
                step
            }
            Event::Accepted {
                conn,
                listener,
                socket_info,
                certificate_users: _,
            } => {
                let step = self.state.on_accepted(conn, listener, socket_info);
                if self.below.sockets().len() > self.state.connections_max {
                    self.state.make_room();
                }
                step
            }
            Event::Connected { conn, result } => {
                self.state.on_connected(conn, result, &mut self.plain)
            }
            Event::EndOfInput { conn } => self.state.on_end_of_input(conn),
            Event::Stalled { conn, unsent } => self.state.on_stalled(conn, unsent),
            Event::Drained { conn } => self.on_drained(conn),
            Event::OutputLost { conn } => self.state.on_output_lost(conn),
            Event::Closed { conn, result } => self.state.on_closed(conn, result),
            Event::Filling { conn } => TlsOutput::Event(Event::Filling { conn }),
            Event::Filled { conn, buffer } => TlsOutput::Event(Event::Filled { conn, buffer }),
            Event::AcceptFailed { listener, error } => {
                // The accept may have failed for lack of descriptors: drop a client that is still in its handshake.
                self.state.make_room();
                TlsOutput::Event(Event::AcceptFailed { listener, error })
            }
            Event::Woken => TlsOutput::Event(Event::Woken),
        }
    }
}

impl<P: SystemPoller> Switchable for Tls<P> {
    const NAME: &'static str = P::NAME;
    const LAYERS: Layers = Layers {
        tls: true,
        ..P::LAYERS
    };
    type Sockets = Sockets;

    fn open(options: OpenOptions) -> Result<Self, SystemError> {
        Ok(Self {
            below: P::open(options)?,
            state: Box::new(TlsState::new(Arc::new(TlsOff))),
            plain: Vec::new(),
            gathered: Vec::new(),
            records: ReplyBuf::new(),
        })
    }

    fn adopt(&mut self, mut sockets: Sockets) -> Result<(), SystemError> {
        if let Some(state) = sockets.tls.take() {
            self.state = state;
        }
        self.state.gives_clients_away = sockets.gives_clients_away;
        self.below.adopt(sockets)
    }

    fn release(self) -> Sockets {
        let mut sockets = self.below.release();
        sockets.tls = Some(self.state);
        sockets
    }
}

impl<P: SystemPoller> Poller for Tls<P> {
    type ListenSocket = ListenSocket;

    fn listen(&mut self, listener: ListenerId, socket: ListenSocket) -> Result<(), SystemError> {
        self.below.listen(listener, socket)
    }

    fn unlisten(&mut self, listener: ListenerId) {
        self.below.unlisten(listener);
    }

    fn set_options(&mut self, options: SocketOptions) {
        self.state.handshakes_per_iteration = options.handshakes_per_iteration.max(1);
        self.state.connections_max = options.connections_max;
        self.below.set_options(options);
    }

    fn connect(&mut self, target: Target<'_>) -> Result<ConnId, SystemError> {
        let peer = target.peer;
        let Some(host) = target.tls_host else {
            return self.below.connect(target);
        };
        let codec = self.state.client_codec(peer, host)?;
        let conn = self.below.connect(Target::plain(peer))?;
        self.state.add_requested(conn, codec, peer);
        Ok(conn)
    }

    fn wait(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        // These are the connections whose last output the wrapped poller has tried to send by now.
        for conn in self.state.take_tried() {
            if self.below.is_sending(conn) {
                self.state.sending.push(conn);
                continue;
            }
            // If bytes are still unsent, do nothing: the wrapped poller reports `Drained` when they are sent.
            if self.below.unsent(conn) == 0
                && self.state.sessions.get(conn).is_some()
                && let TlsOutput::Event(event) = self.on_drained(conn)
            {
                self.state.report(event);
            }
        }

        let timeout = self.state.begin_iteration(timeout, &mut self.plain);
        for conn in std::mem::take(&mut self.state.to_flush) {
            self.flush(conn);
        }
        // Close the accepted connections that this server cannot encrypt.
        for conn in &self.state.refused {
            self.below.close(*conn, Close::Now);
        }

        let has_work = !self.state.to_flush.is_empty() || !self.state.transmitted.is_empty();
        let timeout = if has_work { Some(Micros(0)) } else { timeout };
        self.below.wait(timeout)
    }

    fn next(&mut self) -> Option<Event<'_>> {
        let conn = loop {
            match self.step() {
                TlsOutput::Event(event) => return Some(event),
                TlsOutput::Bytes(conn) => break conn,
                TlsOutput::Again => {}
                TlsOutput::End => return None,
            }
        };
        let bytes = &mut self.plain;
        Some(Event::Received { conn, bytes })
    }

    fn send(&mut self, id: ConnId, reply: &mut ReplyBuf) {
        let Some(session) = self.state.sessions.get_mut(id) else {
            self.below.send(id, reply);
            return;
        };
        match session.phase {
            Phase::Ended => {
                reply.clear(REPLY_KEPT_BYTES);
                return;
            }
            Phase::Open | Phase::Closing => {}
            // Queue the reply until the handshake is complete.
            _ => {
                session.output.push(reply, 0);
                return;
            }
        }

        let is_free = session.output.unsent == 0 && self.below.unsent(id) == 0;
        if is_free
            && let Some(bytes) = reply.as_contiguous()
            && (1..=CHUNK_BYTES).contains(&bytes.len())
            && session.codec.send(bytes, self.records.tail()).is_ok()
        {
            // The usual case: the reply was encrypted straight from its buffer, without a copy or an allocation.
            self.records.charge_like(reply);
            reply.clear(REPLY_KEPT_BYTES);
            self.below.send(id, &mut self.records);
        } else {
            session.output.push(reply, 0);
            self.transmit(id);
        }

        let unsent = self.unsent(id);
        // If bytes remain unsent, the engine expects a `Drained` event later.
        if let Some(session) = self.state.sessions.get_mut(id) {
            session.is_stalled |= unsent > 0;
        }
    }

    fn unsent(&self, id: ConnId) -> usize {
        let waiting = self.state.sessions.get(id);
        waiting.map_or(0, |session| session.output.unsent) + self.below.unsent(id)
    }

    fn fill(&mut self, id: ConnId, buffer: Vec<u8>, wanted: usize) {
        let Some(session) = self.state.sessions.get_mut(id) else {
            return self.below.fill(id, buffer, wanted);
        };
        if session.phase != Phase::Open || session.is_end_reported {
            return;
        }
        assert!(session.fill.is_none(), "one value at a time is filled");
        let mut fill = Fill::new(buffer, wanted);
        let has_part = (1..fill.missing()).contains(&session.undelivered.len());
        fill.take_from(&mut session.undelivered);
        session.fill = Some(Box::new(fill));
        if has_part {
            self.state.report(Event::Filling { conn: id });
        }
        self.state.resume_later(id);
    }

    fn pause(&mut self, id: ConnId, reading: Reading) {
        if let Some(session) = self.state.sessions.get_mut(id) {
            session.reading = reading;
            self.state.resume_later(id);
        }
        self.below.pause(id, reading);
    }

    fn set_share(&mut self, id: ConnId, share: Share) {
        self.below.set_share(id, share);
    }

    fn close(&mut self, id: ConnId, how: Close) {
        let Some(session) = self.state.sessions.get_mut(id) else {
            return self.below.close(id, how);
        };
        session.drop_input();
        // Clients treat an end without `close_notify` as an attack, and many do not reconnect. If all output is
        // sent, `close_notify` can go out without waiting.
        let is_free = session.output.unsent == 0 && self.below.unsent(id) == 0;
        if (how == Close::Graceful || is_free) && !session.is_in_handshake() {
            if session.phase == Phase::Open {
                session.phase = Phase::Closing;
                self.state.to_flush.push(id);
            }
            return;
        }
        session.output.clear();
        session.phase = Phase::Ended;
        self.below.close(id, Close::Now);
    }

    fn waker(&self) -> Arc<dyn Wake> {
        self.below.waker()
    }

    fn stats(&self) -> PollerStats<'_> {
        self.below.stats()
    }

    fn report_counters(&self, counters: &mut Counters) {
        self.below.report_counters(counters);
    }
}

impl<P: SystemPoller> SystemPoller for Tls<P> {
    fn sockets(&mut self) -> &mut Sockets {
        self.below.sockets()
    }

    fn resume(&mut self, conn: ConnId) {
        self.below.resume(conn);
    }

    fn encryption(&mut self) -> Option<&mut TlsState> {
        Some(&mut self.state)
    }
}

/// A placeholder for the TLS host, until the poller adopts the sockets, which bring the real one.
struct TlsOff;

impl TlsHost for TlsOff {
    fn credentials(&self) -> Option<Arc<Credentials>> {
        None
    }
}
