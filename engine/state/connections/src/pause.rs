//! The reasons to postpone a request: CLIENT PAUSE, operations that pause writes, and hash slots that move to another node.

use dovetail_base::{ConnId, Micros};
use dovetail_cluster::SlotSet;

/// Which commands CLIENT PAUSE delays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseScope {
    /// All commands.
    All,
    /// Commands that may write.
    Writes,
}

/// A running CLIENT PAUSE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    /// When the pause ends.
    pub until: Micros,
    /// Which commands are delayed.
    pub scope: PauseScope,
}

/// Hash slots whose writes are held back, because they move to another node or are emptied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeldSlots {
    /// The slots.
    pub slots: SlotSet,
    /// Whether scripts and writes without key arguments are postponed too. Set at the end of a slot move, when the
    /// slots must not change any more.
    pub with_unnamed_keys: bool,
}

/// An operation that pauses all writes while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePause {
    /// MIGRATE sends keys to another server.
    Migration,
    /// FAILOVER waits for its target.
    Failover,
    /// A shutdown waits for the replicas.
    Shutdown,
    /// A replica takes over from this node of a cluster.
    Takeover,
    /// This server has restarted, and may lack data that a replica has.
    RestartCheck,
}

impl WritePause {
    pub(super) const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The clients whose next request cannot run yet, in the order of arrival.
///
/// A postponed request has changed nothing. When any reason to wait ends, all these requests run again from their
/// beginning, and those that still cannot run are postponed again.
#[derive(Debug, Default)]
pub struct Postponed {
    clients: Vec<ConnId>,
    is_woken: bool,
}

impl Postponed {
    /// The clients with a postponed request, in the order in which they will be retried.
    #[must_use]
    pub fn clients(&self) -> &[ConnId] {
        &self.clients
    }

    /// Adds a client at the end.
    pub fn push(&mut self, conn: ConnId) {
        self.clients.push(conn);
    }

    /// Removes a client that has disconnected.
    pub fn forget(&mut self, conn: ConnId) {
        self.clients.retain(|other| *other != conn);
    }

    /// Makes the postponed requests run again at the end of this turn. Call it when a reason to wait has ended.
    pub const fn wake(&mut self) {
        self.is_woken = true;
    }

    /// Like [`Self::wake`], but moves `conn` to the front, so that its request runs first.
    pub fn wake_first(&mut self, conn: ConnId) {
        self.forget(conn);
        self.clients.insert(0, conn);
        self.wake();
    }

    /// Moves `conn` to the end, if it is postponed.
    pub fn move_to_end(&mut self, conn: ConnId) {
        if let Some(at) = self.clients.iter().position(|other| *other == conn) {
            self.clients[at..].rotate_left(1);
        }
    }

    /// Whether `wake` was called, so that the postponed requests must be retried.
    #[must_use]
    pub const fn is_woken(&self) -> bool {
        self.is_woken
    }

    /// Removes and returns all postponed clients, so that the caller can retry their requests.
    pub fn take(&mut self) -> Vec<ConnId> {
        std::mem::take(self).clients
    }
}
