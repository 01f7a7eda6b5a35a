//! The connections of an I/O thread: their ids in the engine and in the poller, and whether input is paused.

use crate::poller::sockets::{BUSY_RECEIVES, SMALL_RECEIVE_BYTES};
use dovetail_base::ConnId;
use dovetail_seam::poller::{Event, Reading};

/// Maps between the connection ids of the engine and those of this thread's poller.
#[derive(Debug, Default)]
pub(super) struct ConnIds {
    /// The state of each connection, indexed by its slot in this thread's poller.
    served: Vec<Served>,
    /// Indexed by the slot of the engine's id: the generation of that id, and the poller's id.
    poller_ids: Vec<(u32, ConnId)>,
}

#[derive(Clone, Copy, Debug)]
struct Served {
    machine_id: ConnId,
    /// The total bytes of replies that this thread has passed to its poller for the connection.
    taken: u64,
    /// Input is paused until the event loop sends the request to resume.
    is_held: bool,
    /// `Off` while the engine has paused reading from this connection.
    reading: Reading,
    /// For this many more receives, the thread expects a large value from the client, because it recently sent one.
    large_soon: u8,
}

const NO_CONN: ConnId = ConnId {
    slot: u32::MAX,
    generation: u32::MAX,
};

impl ConnIds {
    pub(super) fn add(&mut self, machine_id: ConnId, id: ConnId, reading: Reading) {
        let served = |machine_id| Served {
            machine_id,
            taken: 0,
            is_held: false,
            reading,
            large_soon: 0,
        };
        if self.served.len() <= id.index() {
            self.served.resize(id.index() + 1, served(NO_CONN));
        }
        if self.poller_ids.len() <= machine_id.index() {
            self.poller_ids
                .resize(machine_id.index() + 1, (u32::MAX, NO_CONN));
        }
        self.served[id.index()] = served(machine_id);
        self.poller_ids[machine_id.index()] = (machine_id.generation, id);
    }

    /// The poller's id of a connection. `None` if the connection has closed, and another one has its slot.
    pub(super) fn poller_id(&self, machine_id: ConnId) -> Option<ConnId> {
        let (generation, id) = *self.poller_ids.get(machine_id.index())?;
        let is_served =
            generation == machine_id.generation && self.served[id.index()].machine_id == machine_id;
        is_served.then_some(id)
    }

    pub(super) fn machine_id(&self, id: ConnId) -> ConnId {
        self.served[id.index()].machine_id
    }

    pub(super) fn taken(&self, id: ConnId) -> u64 {
        self.served[id.index()].taken
    }

    pub(super) fn count_taken(&mut self, id: ConnId, len: usize) -> u64 {
        let served = &mut self.served[id.index()];
        served.taken += len as u64;
        served.taken
    }

    /// Notes that the connection has received `len` bytes. Returns the engine's id, and whether a large value seems
    /// to have begun. If so, the thread should stop receiving until the event loop has a buffer for the value.
    pub(super) fn on_received(&mut self, id: ConnId, len: usize) -> (ConnId, bool) {
        let served = &mut self.served[id.index()];
        let is_large = served.large_soon > 0 && len >= SMALL_RECEIVE_BYTES;
        // Stop expecting a large value after one guess. If the guess is wrong, the next would be wrong too; if it is
        // right, the event loop sends a buffer.
        served.large_soon = if is_large {
            0
        } else {
            served.large_soon.saturating_sub(1)
        };
        (served.machine_id, is_large)
    }

    /// Expects large values from a connection for some time.
    pub(super) fn expect_large(&mut self, id: ConnId) {
        self.served[id.index()].large_soon = BUSY_RECEIVES;
    }

    /// Marks the input of a connection as held (paused). Returns the engine's id, or `None` if the input was held
    /// already.
    pub(super) fn hold(&mut self, id: ConnId) -> Option<ConnId> {
        let served = &mut self.served[id.index()];
        (!std::mem::replace(&mut served.is_held, true)).then_some(served.machine_id)
    }

    /// Clears the pause that `hold` has set. Returns whether the engine wants input from the connection.
    pub(super) fn go_on(&mut self, id: ConnId) -> Reading {
        let served = &mut self.served[id.index()];
        served.is_held = false;
        served.reading
    }

    /// The connections whose input is paused until the event loop tells the thread to resume.
    pub(super) fn held(&self) -> Vec<ConnId> {
        let ids = self.poller_ids.iter().map(|(_, id)| *id);
        ids.filter(|id| {
            let served = self.served.get(id.index());
            served.is_some_and(|served| served.is_held)
        })
        .collect()
    }

    /// Records whether the engine wants input from a connection. Returns false if `hold` keeps it paused anyway.
    pub(super) fn set_reading(&mut self, id: ConnId, reading: Reading) -> bool {
        let served = &mut self.served[id.index()];
        served.reading = reading;
        !served.is_held
    }

    /// Replaces the poller's connection id in `event` by the engine's id.
    pub(super) fn with_machine_id(&self, mut event: Event<'static>) -> Event<'static> {
        match &mut event {
            // In an I/O thread, `Accepted` means that a client has completed its TLS handshake.
            Event::Accepted { conn, .. }
            | Event::Received { conn, .. }
            | Event::Filling { conn }
            | Event::Filled { conn, .. }
            | Event::EndOfInput { conn }
            | Event::Stalled { conn, .. }
            | Event::Drained { conn }
            | Event::OutputLost { conn }
            | Event::Closed { conn, .. } => *conn = self.machine_id(*conn),
            Event::Woken => {}
            Event::AcceptFailed { .. } | Event::Connected { .. } => {
                unreachable!("connections begin in the event loop")
            }
        }
        event
    }
}
