//! Keeps the changes that a replica has made on its own from passing for a part of the replication stream.
//!
//! Shape: a replica that accepts writes or evicts keys has the replication ID and offset of its primary, but other data. Its
//! operator has accepted that, so it can resume as a replica. Once it is a primary, other servers must copy its data in full.
//! Redis lets them resume, and they then differ from their new primary without any sign of it.
//!
//! The promoted server still reports its previous ID, because Sentinel, replicas and a replication log use that ID to tell
//! whether they would lose data.

use crate::replication::{Ancestors, Replication, ReplicationId, StreamPosition};
use dovetail_dataset::keyspace::Keyspace;

/// How the data differ from the stream.
#[derive(Debug, Default)]
pub(in crate::replication) struct OwnChanges {
    /// Whether the data have changes that the stream with the present ID does not have.
    exist: bool,
    /// The change count of the keyspace after the last change that came from a primary.
    replicated_count: u64,
    /// The previous ID of this primary, if it had such changes when it was promoted.
    unusable_id: Option<ReplicationId>,
}

impl Replication {
    /// Whether the data are known to have changes that the stream does not have.
    pub(crate) fn has_own_changes(&self, keyspace: &Keyspace) -> bool {
        let has_new_ones = self.is_replica()
            && self.aof_stream.has_allowed_own_changes()
            && keyspace.change_count() != self.own_changes.replicated_count;
        self.own_changes.exist || has_new_ones
    }

    /// The position to store with a snapshot of `keyspace`.
    pub(crate) fn position_of(&self, keyspace: &Keyspace) -> Option<StreamPosition> {
        Some(StreamPosition {
            has_own_changes: self.has_own_changes(keyspace),
            ..self.stored_position()?
        })
    }

    /// Remembers any new changes of this replica's own. Call it before the replica executes the stream, or is promoted.
    pub(in crate::replication) fn look_for_own_changes(&mut self, keyspace: &Keyspace) {
        self.own_changes.exist = self.has_own_changes(keyspace);
    }

    /// Notes that the changes since [`Self::look_for_own_changes`] are a part of the stream.
    pub(in crate::replication) fn note_replicated_changes(&mut self, keyspace: &Keyspace) {
        self.own_changes.replicated_count = keyspace.change_count();
    }

    /// Notes that the data include changes that a replica made on its own earlier, for example before a restart.
    pub(in crate::replication) const fn inherit_own_changes(&mut self) {
        self.own_changes.exist = true;
        self.stop_describing();
    }

    /// Notes that the data begin a stream of their own. Call it after the ID has changed.
    pub(in crate::replication) fn adopt_own_changes(&mut self) {
        if std::mem::take(&mut self.own_changes.exist) {
            self.own_changes.unusable_id = self.history.previous.map(|(id, _)| id);
            self.backlog.set_earlier_ids(Ancestors::default());
        }
        self.resume_describing();
    }

    /// Notes that a full resync has replaced the data.
    pub(in crate::replication) fn discard_own_changes(&mut self) {
        self.own_changes.exist = false;
        self.own_changes.unusable_id = None;
        self.resume_describing();
    }

    /// Whether this server has changed data on its own while it had the earlier replication ID `id`.
    pub(in crate::replication) fn has_diverged_from(&self, id: ReplicationId) -> bool {
        self.own_changes.unusable_id == Some(id) && id != self.history.id
    }
}
