//! Decides which part of the replication stream a replication link gets, and in which role.
//!
//! Shape: outside a linearizable shard, a link gets each change at once. Inside one, it gets the stream only up to the
//! last marker that a majority has confirmed. The heartbeats after that marker wait for the next one: they do not move
//! the position of a replica, so the next primary may not have them.
//! Invariant: every later primary of a linearizable shard has all that a link has got, and so can continue its log.

use crate::replication::primary::replicas::Replica;
use crate::replication::replica::primary_state::PrimaryConn;
use crate::replication::state::Replication;
use dovetail_base::{ConnId, DbIndex};
use dovetail_command::Propagation;
use dovetail_seam::replication::{Boundary, Epoch, LinkRole, LinkStatus, MIGRATION_TAG};

/// A marker is written when this many bytes follow the last one, because the backlog must keep them for the links.
const WITHHELD_BYTES_MAX: u64 = 64 << 10;
const NO_MAJORITY: &str =
    "No majority of the copies confirms this primary, so its changes do not reach the log";

impl Replication {
    /// The role of this server for its links.
    pub(in crate::replication) fn link_role(&self) -> LinkRole {
        if let Some(epoch) = self.confirmed_epoch() {
            return LinkRole::Leader(epoch);
        }

        // Before it founds a shard, a server lets the log compare their data. The link gets no changes yet.
        let awaits_majority =
            self.is_nominee() || (self.is_linearizable() && !self.may_lack_data());
        if self.is_replica() || awaits_majority {
            LinkRole::Replica
        } else if self.role.leading().is_some_and(|it| it.must_compare) {
            LinkRole::ReturnedPrimary
        } else {
            LinkRole::Primary
        }
    }

    /// The epoch that this server leads, once a majority has confirmed its first marker.
    fn confirmed_epoch(&self) -> Option<Epoch> {
        if !self.is_linearizable() || self.confirmed_marker().is_none() {
            return None;
        }

        let marker = self.marker()?;
        Some(Epoch {
            shard: marker.shard.0,
            number: marker.position.epoch.number,
            primary: marker.position.epoch.primary.0,
        })
    }

    /// The end of the changes that links may get now. `None` until a majority has confirmed this primary.
    pub(in crate::replication) fn released_to_links(&self) -> Option<Boundary> {
        if self.is_linearizable() {
            return self.confirmed_marker();
        }
        Some(Boundary {
            offset: self.backlog.end(),
            db: self.db,
        })
    }

    /// The offset that the replica or link `conn` reaches if the stream grows no further.
    pub(in crate::replication) fn end_for(&self, conn: ConnId) -> u64 {
        match self.marker_end() {
            Some(end) if conn.is_link() => end,
            _ => self.backlog.end(),
        }
    }

    /// Whether so many heartbeats and published messages follow the last marker that another one is due.
    #[inline]
    pub(in crate::replication) fn withholds_much(&self) -> bool {
        let is_far = |end| self.backlog.end().saturating_sub(end) > WITHHELD_BYTES_MAX;
        self.has_link() && self.marker_end().is_some_and(is_far)
    }

    /// Asks for a marker, so that the links get the heartbeats before it.
    pub(in crate::replication) fn release_heartbeats(&mut self) {
        let is_link = |row: &Replica| row.conn.is_link() && row.is_follower();
        let has_link = self.replicas.iter().any(is_link);

        // A marker that no majority gets would cost this server a full resync from its successor.
        if has_link && self.has_majority() {
            self.repeat_marker();
        }
    }

    /// The state of the link, if there is one. It includes the reason for a stall that only the engine knows.
    pub(crate) fn link_status(&self) -> Option<LinkStatus> {
        let mut status = self.link.as_ref()?.link.status();

        let lacks_majority = self.is_linearizable() && !self.is_replica() && !self.has_majority();
        if lacks_majority && (status.problem.is_empty() || status.state == LinkStatus::PUBLISHING) {
            status.state = "waiting";
            NO_MAJORITY.clone_into(&mut status.problem);
        }

        // Operators promote a server in this state, but the link knows only what it has sent. A link that gives data back
        // makes up for an early promotion.
        if status.state == LinkStatus::FOLLOWING
            && !self.has_confirming_link()
            && !self.has_executed_all_received()
        {
            status.state = LinkStatus::CATCHING_UP;
        }
        Some(status)
    }

    /// Whether this replica has loaded its snapshot, and has executed all changes that have arrived.
    fn has_executed_all_received(&self) -> bool {
        matches!(self.primary_conn(), Some(PrimaryConn::Online(_, stream)) if stream.pending_bytes() == 0)
    }

    /// Begins a unit of changes that only move keys between the nodes of a cluster, so that the readers of a replication
    /// log can tell them from writes. [`Self::end_migrated`] must follow.
    pub(crate) fn begin_migrated(&self, propagation: &mut Propagation, db: DbIndex) {
        if self.has_confirming_link() && propagation.is_recording() {
            propagation.begin_unit();
            propagation.record(db, &[b"PING", MIGRATION_TAG]);
        }
    }

    /// Ends the unit of [`Self::begin_migrated`].
    pub(crate) fn end_migrated(&self, propagation: &mut Propagation) {
        if self.has_confirming_link() && propagation.is_recording() {
            propagation.end_unit();
        }
    }
}
