//! The reasons to postpone a request: CLIENT PAUSE, operations that pause writes, and hash slots that move to another node.

use dovetail_base::Micros;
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
