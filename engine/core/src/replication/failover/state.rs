//! The state of a FAILOVER to a replica, and of the shutdown of a primary.
//!
//! Shape: writes are paused until the replicas have all changes ([`PendingFailover`], [`PendingShutdown`]). In a
//! FAILOVER, this server then becomes a replica of the target and asks it to promote itself
//! ([`Promotion`]).

use dovetail_base::Micros;
use dovetail_config::ShutdownOptions;

/// A FAILOVER that waits until the target has all changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingFailover {
    /// Address and port of the target. `None` for the first replica that has all changes.
    pub(in crate::replication) target: Option<(String, u16)>,
    /// When the wait ends.
    pub(in crate::replication) deadline: Micros,
    /// Whether the target is promoted at the deadline even if it lacks changes, which are then lost.
    pub(in crate::replication) is_forced: bool,
}

/// A shutdown that waits until all replicas have all changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingShutdown {
    /// Options of the shutdown.
    pub(crate) options: ShutdownOptions,
    /// When the wait ends.
    pub(crate) deadline: Micros,
    /// The end offset of the replication stream when the shutdown's snapshot began. `None` if it has not begun.
    pub(crate) saved_at: Option<u64>,
}

/// The last step of a FAILOVER: the state of this server's request that the target become the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Promotion {
    /// The target is a primary already, or this server has asked for no promotion.
    #[default]
    NotNeeded,
    /// The target was not asked yet, so this server can still become the primary again.
    Pending,
    /// The target was asked, and its reply is expected on this connection.
    Requested,
    /// The target was asked, but the connection was lost before the reply: it may have been promoted.
    Unknown,
}

/// Progress of a FAILOVER, for INFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailoverPhase {
    /// There is no failover.
    None,
    /// The target does not have all changes yet.
    WaitingForSync,
    /// The target is promoting itself.
    InProgress,
}

impl FailoverPhase {
    /// The name in INFO.
    #[must_use]
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::None => "no-failover",
            Self::WaitingForSync => "waiting-for-sync",
            Self::InProgress => "failover-in-progress",
        }
    }
}
