//! What delays the commands of clients: CLIENT PAUSE, and hash slots that move to another node.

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
    /// Commands wait as well that may write keys which they do not name: no change may come after the last one.
    pub with_unnamed_keys: bool,
}
