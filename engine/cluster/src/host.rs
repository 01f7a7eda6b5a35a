//! The services that the process provides to the cluster bus: the server's log, and the file `nodes.conf`.

use dovetail_seam::host::HostError;
use dovetail_seam::log_event::{self, LogEvent};
use std::fmt;

/// The topic of a line that the bus writes to the server's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BusEvent {
    /// A node has joined the cluster, or has left it.
    Members,
    /// A node has another address than before.
    Address,
    /// A node does not answer, or answers again.
    Reachable,
    /// A node was marked as failed (FAIL), or is back after a failure.
    Failed,
    /// The cluster state has changed between `ok` and `fail`.
    State,
    /// Slots have got another owner.
    Slots,
    /// A node has become a primary or a replica.
    Role,
    /// An election, or a vote.
    Vote,
    /// This node wants to replace its primary.
    Failover,
    /// A message was ignored, or a connection was closed because of invalid input.
    BadInput,
    /// Two nodes have the same name.
    Identity,
    /// The file with the state of the cluster cannot be written.
    Save,
}

impl BusEvent {
    /// The `LogEvent` that tags lines of this topic in the server's log.
    #[must_use]
    pub const fn log_event(self) -> LogEvent {
        match self {
            Self::Members => log_event::CLUSTER_MEMBERS,
            Self::Address => log_event::CLUSTER_ADDRESS,
            Self::Reachable => log_event::CLUSTER_REACHABLE,
            Self::Failed => log_event::CLUSTER_NODE_FAILED,
            Self::State => log_event::CLUSTER_STATE,
            Self::Slots => log_event::CLUSTER_SLOTS,
            Self::Role => log_event::CLUSTER_ROLE,
            Self::Vote => log_event::CLUSTER_VOTE,
            Self::Failover => log_event::CLUSTER_FAILOVER,
            Self::BadInput => log_event::CLUSTER_BAD_INPUT,
            Self::Identity => log_event::CLUSTER_IDENTITY,
            Self::Save => log_event::CLUSTER_FILE_FAILED,
        }
    }
}

/// The services that the cluster bus needs from the process: logging, and saving `nodes.conf`.
pub trait ClusterHost: fmt::Debug {
    /// Writes one line to the server's log.
    fn log(&mut self, event: BusEvent, line: &str);
    /// Replaces `nodes.conf` atomically. The new file is synced to disk when this returns. If a save from
    /// [`Self::start_save`] is still running, waits for it first, and discards its result.
    ///
    /// # Errors
    /// The error has the text for the server's log. The old file is unchanged.
    fn save(&mut self, text: &str) -> Result<(), HostError>;
    /// Begins to save `text` on another thread, which wakes the event loop at the end. The previous save must have
    /// ended. Once the save ends, a restart reads the new text, though `nodes.conf` may be replaced a moment later.
    /// Returns the result if the save ends at once.
    fn start_save(&mut self, text: &str) -> Option<Result<(), HostError>> {
        Some(self.save(text))
    }
    /// Returns the result of [`Self::start_save`] once, when the save has ended. Can also return an error later, if
    /// `nodes.conf` could not be replaced.
    fn finished_save(&mut self) -> Option<Result<(), HostError>> {
        None
    }
}
