//! Moves single encrypted connections from one thread to another.
//!
//! The TLS session moves with its connection. The old thread's [`TlsState`] ignores the entries that its lists still
//! have for the connection, and the new thread's state adds its own.

use super::session::{Phase, Session};
use super::state::TlsState;
use crate::poller::sockets::{Fill, Pending};
use dovetail_base::ConnId;
use dovetail_seam::poller::Event;
use std::sync::Arc;

impl Session {
    /// Whether the engine has been told of the connection, which happens when the handshake is complete.
    pub(in crate::poller) const fn is_known(&self) -> bool {
        self.origin.is_none()
    }

    /// Whether input has ended for the engine: the end of input was reported, or the connection is closing or
    /// closed.
    pub(in crate::poller) const fn has_input_ended(&self) -> bool {
        self.is_end_reported || matches!(self.phase, Phase::Closing | Phase::Ended)
    }

    /// The number of reply bytes that wait to be encrypted.
    pub(in crate::poller) const fn unsent(&self) -> usize {
        self.output.unsent
    }

    /// Puts back decrypted input that the engine has not seen: `early` goes in front of all other undelivered bytes.
    /// `fill`, if given, replaces the large value that the session is receiving.
    pub(in crate::poller) fn return_input(&mut self, mut early: Vec<u8>, fill: Option<Box<Fill>>) {
        if !self.has_input_ended() {
            early.append(&mut self.undelivered);
            self.undelivered = early;
            if fill.is_some() {
                self.fill = fill;
            }
        }
    }

    /// Marks the end of the input as not yet reported to the engine.
    pub(in crate::poller) const fn return_end(&mut self) {
        self.is_end_reported = false;
    }
}

impl TlsState {
    /// Creates the TLS state for an I/O thread: it has the same certificates, and no connections.
    pub(in crate::poller) fn for_thread(&self) -> Self {
        let mut state = Self::new(Arc::clone(&self.host));
        state.credentials.clone_from(&self.credentials);
        state.handshakes_per_iteration = self.handshakes_per_iteration;
        state.tells_all_ends = true;
        state
    }

    /// The connections that have pending events for the engine.
    pub(in crate::poller) fn with_events(&self) -> impl Iterator<Item = ConnId> + '_ {
        self.pending.iter().filter_map(Pending::event_conn)
    }

    /// Whether a connection without pending events can move to another thread now. If not, it stays on this thread
    /// until connections are next redistributed.
    pub(in crate::poller) fn may_move(&self, id: ConnId) -> bool {
        match self.sessions.get(id) {
            Some(session) => {
                session.is_known() && matches!(session.phase, Phase::Open | Phase::Closing)
            }
            None => !self.refused.contains(&id),
        }
    }

    /// Takes the session of a connection that moves. `None` if it is not encrypted.
    pub(in crate::poller) fn take(&mut self, id: ConnId) -> Option<Box<Session>> {
        self.sessions.remove(id)
    }

    /// Takes the next accepted client that waits for an I/O thread to do its TLS handshake.
    pub(in crate::poller) fn next_for_others(&mut self) -> Option<(ConnId, Box<Session>)> {
        while let Some(id) = self.for_others.pop() {
            if let Some(session) = self.sessions.remove(id) {
                return Some((id, session));
            }
        }
        None
    }

    /// Adds a session that has moved here from another thread. `id` is the id of its connection in this thread.
    pub(in crate::poller) fn put(&mut self, id: ConnId, mut session: Box<Session>) {
        session.id = id;
        let is_in_handshake = session.is_in_handshake();
        if matches!(session.phase, Phase::Waiting(_)) {
            self.waiting.push_back(id);
        }
        self.sessions.insert(session);
        if is_in_handshake {
            // Refresh the credentials: they say which users a certificate may name, and may have changed.
            self.credentials();
            self.expect_handshake(id);
        }
        self.to_flush.push(id);
        self.transmitted.push(id);
    }

    /// Schedules the delivery of a connection's buffered input, after all pending events.
    pub(in crate::poller) fn resume_later(&mut self, id: ConnId) {
        self.pending.push_back(Pending::Resume(id));
    }

    /// The session of a connection, if it is encrypted.
    pub(in crate::poller) fn session(&mut self, id: ConnId) -> Option<&mut Session> {
        self.sessions.get_mut(id)
    }

    /// Queues an event after all pending ones.
    pub(in crate::poller) fn report(&mut self, event: Event<'static>) {
        self.pending.push_back(Pending::Event(event));
    }

    /// Takes the events that the engine has not seen. Buffered input stays with its connection.
    pub(in crate::poller) fn take_events(&mut self) -> Vec<Event<'static>> {
        let pending = self.pending.drain(..);
        let events = pending.filter_map(|pending| match pending {
            Pending::Event(event) => Some(event),
            Pending::Resume(_) => None,
        });
        events.collect()
    }
}
