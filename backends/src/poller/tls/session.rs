//! The state of one encrypted connection.

use crate::poller::output::Output;
use crate::poller::sockets::Fill;
use crate::tls::{Codec, Peer, TlsHost};
use dovetail_base::{ConnId, ListenerId};
use dovetail_seam::poller::{Reading, SocketInfo, SystemError};
use std::fmt;
use std::sync::Arc;

/// The stage of a TLS connection, from the first byte to its end.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The peer has not sent anything yet.
    New,
    /// The client has sent these first bytes of its handshake, and waits until the server has time to process them.
    Waiting(Vec<u8>),
    /// The handshake is under way.
    Handshake,
    /// The handshake is complete: the engine sends and receives.
    Open,
    /// The engine closes the connection. It ends when all replies are sent.
    Closing,
    /// The connection has ended. Only the final event of the wrapped poller is still to come.
    Ended,
}

/// How a connection began. The engine learns of it when the handshake is complete.
#[derive(Debug)]
pub(super) enum Origin {
    /// A client has connected.
    Accepted(ListenerId, Box<SocketInfo>),
    /// An outgoing connection that the engine has asked for.
    Requested,
}

/// The bytes of a session that its host knows of. Dropping it takes them back, on whichever thread that happens.
struct Charge {
    host: Arc<dyn TlsHost>,
    bytes: usize,
}

impl Charge {
    fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.host.on_memory_changed(self.bytes, bytes);
            self.bytes = bytes;
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// An encrypted connection.
pub struct Session {
    pub(super) id: ConnId,
    pub(super) codec: Codec,
    pub(super) phase: Phase,
    /// How the connection began. `None` as soon as the engine knows the connection.
    pub(super) origin: Option<Origin>,
    pub(super) peer: Peer,
    /// Replies that are not encrypted yet, because the kernel has not taken the ones before.
    pub(super) output: Output,
    /// Set after the engine was told that the send buffer is full. The engine then expects a `Drained` event.
    pub(super) is_stalled: bool,
    pub(super) reading: Reading,
    /// Decrypted bytes that the engine could not take yet.
    pub(super) undelivered: Vec<u8>,
    pub(super) fill: Option<Box<Fill>>,
    /// The peer has ended its stream: no input follows the bytes in `undelivered`.
    pub(super) is_at_end: bool,
    pub(super) is_end_reported: bool,
    /// The peer has closed the TCP connection without the `close_notify` that TLS requires.
    pub(super) has_vanished: bool,
    /// Why the connection has failed.
    pub(super) error: Option<SystemError>,
    charge: Charge,
}

impl fmt::Debug for Session {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Session")
            .field("id", &self.id)
            .field("phase", &self.phase)
            .finish_non_exhaustive()
    }
}

impl Session {
    pub(super) fn new(
        id: ConnId,
        codec: Codec,
        origin: Origin,
        peer: Peer,
        host: &Arc<dyn TlsHost>,
    ) -> Self {
        let mut session = Self {
            id,
            codec,
            phase: Phase::New,
            origin: Some(origin),
            peer,
            output: Output::default(),
            is_stalled: false,
            reading: Reading::On,
            undelivered: Vec::new(),
            fill: None,
            is_at_end: false,
            is_end_reported: false,
            has_vanished: false,
            error: None,
            charge: Charge {
                host: Arc::clone(host),
                bytes: 0,
            },
        };
        session.update_memory();
        session
    }

    /// Tells the host how much memory the session has now. Replies and `fill` are left out, because the engine counts them.
    fn update_memory(&mut self) {
        let first_bytes = match &self.phase {
            Phase::Waiting(first) => first.capacity(),
            _ => 0,
        };
        let input = first_bytes + self.undelivered.capacity();
        self.charge
            .set(size_of::<Self>() + self.codec.memory() + input);
    }

    /// Whether the TLS handshake is still to begin or under way.
    pub(super) const fn is_in_handshake(&self) -> bool {
        matches!(
            self.phase,
            Phase::New | Phase::Waiting(_) | Phase::Handshake
        )
    }

    /// Drops all undelivered input. Called when the engine closes the connection.
    pub(super) fn drop_input(&mut self) {
        self.undelivered = Vec::new();
        self.fill = None;
    }
}

/// The encrypted connections by slot. Plain ones have no entry.
#[derive(Default)]
pub(super) struct Sessions {
    slots: Vec<Option<Box<Session>>>,
    used: usize,
}

impl Sessions {
    pub(super) const fn is_empty(&self) -> bool {
        self.used == 0
    }

    pub(super) fn insert(&mut self, session: Box<Session>) {
        let index = session.id.index();
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, || None);
        }
        let former = self.slots[index].replace(session);
        assert!(
            former.is_none(),
            "a slot is reused only after its last event"
        );
        self.used += 1;
    }

    pub(super) fn get(&self, id: ConnId) -> Option<&Session> {
        let session = self.slots.get(id.index())?.as_deref()?;
        (session.id == id).then_some(session)
    }

    pub(super) fn get_mut(&mut self, id: ConnId) -> Option<&mut Session> {
        let session = self.slots.get_mut(id.index())?.as_deref_mut()?;
        (session.id == id).then_some(session)
    }

    /// Measures a session again, after it has received or delivered input.
    pub(super) fn update_memory(&mut self, id: ConnId) {
        if let Some(session) = self.get_mut(id) {
            session.update_memory();
        }
    }

    pub(super) fn remove(&mut self, id: ConnId) -> Option<Box<Session>> {
        let slot = self.slots.get_mut(id.index())?;
        let session = slot.take_if(|session| session.id == id)?;
        self.used -= 1;
        Some(session)
    }
}
