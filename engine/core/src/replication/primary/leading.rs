//! The state that a server has only while it is a primary.

use super::failover::PendingFailover;
use super::stall::Stall;
use crate::replication::trust::RestartCheck;
use dovetail_base::Micros;

/// The state of a primary. It is a struct, because a FAILOVER, a stall and a restart check can overlap.
#[derive(Debug, Default)]
pub(in crate::replication) struct Leading {
    /// A FAILOVER that waits for its target.
    pub(in crate::replication) failover: Option<PendingFailover>,
    /// Set after the process was suspended, until a replica or Sentinel confirms that this is still the primary.
    pub(in crate::replication) stall: Option<Stall>,
    /// Set after a restart, until it is known whether other servers have data that this one has lost.
    pub(in crate::replication) check: Option<RestartCheck>,
    /// Whether this server has started as a primary, and no REPLICAOF NO ONE has confirmed that.
    pub(in crate::replication) has_role_from_start: bool,
    /// Whether the loaded data may come from a primary, even if their position is unknown.
    pub(in crate::replication) may_have_followed: bool,
    /// Whether this primary is known to have lost no acknowledged write in its restart.
    pub(in crate::replication) is_complete: bool,
    /// Whether the position of the loaded data comes from the annotations of an AOF that was not closed.
    pub(in crate::replication) has_crashed: bool,
    /// Whether the replication log may hold changes that this primary lacks, so that it must compare their data first.
    pub(in crate::replication) must_compare: bool,
    /// The dataset's change counter when this primary started empty. While the counter stays there, it has nothing to lose,
    /// and accepts a late offer of its lost data. `None` once it has acted on an offer, or was flushed.
    pub(in crate::replication) changes_at_empty_start: Option<u64>,
    /// Whether a write command has run since the load, even one that has changed nothing.
    pub(in crate::replication) has_run_write: bool,
    /// Since when nobody has needed the backlog, to the second.
    pub(in crate::replication) backlog_unused_since: Option<Micros>,
    /// Commands for replicas only, not for the append-only file. They follow the changes of this iteration.
    pub(in crate::replication) replica_only: Vec<u8>,
    /// Replicas are asked for an acknowledgement (GETACK) at the end of this iteration.
    pub(in crate::replication) wants_acks: bool,
}

impl Leading {
    /// Takes no data back from now on.
    pub(in crate::replication) fn end_restart_check(&mut self) {
        self.check = None;
        self.changes_at_empty_start = None;
    }
}
