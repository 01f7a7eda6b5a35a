//! Compares datasets that belong to no shard yet, so that founding one discards no write.
//!
//! Shape: such data have no marker, only replication IDs and offsets. A [`Lineage`] has these. A server joins a founder
//! only if the founder has its last change. Data whose position is unknown, such as an AOF of Redis, are in no other dataset.
//! Not here: electing a founder that has all data (`election::founding`).

use super::file::PersistentState;
use crate::replication::Ancestors;
use crate::replication::replica::disconnect::PrimaryLost;
use crate::replication::replica::primary_state::PrimaryConn;
use crate::server_state::ServerState;
use dovetail_dataset::keyspace::Db;
use std::fmt;

/// The word in a heartbeat that precedes a lineage.
const PREFIX: &str = "lineage=";

/// The changes that a dataset has.
#[derive(Clone, Debug)]
pub(super) struct Lineage {
    pub(super) has_data: bool,
    /// The streams of which it has changes, each with the offset up to which it has them.
    streams: Ancestors,
    /// The streams that have all its changes, each with the offset after the last change.
    sources: Ancestors,
}

impl Lineage {
    /// The lineage of this server. `None` if it is or was in a shard, whose rules then protect the data.
    pub(super) fn of(server: &ServerState) -> Option<Self> {
        is_outside(server).then(|| Self::of_data(server))
    }

    fn of_data(server: &ServerState) -> Self {
        let replication = &server.replication;
        let id = replication.history.id;
        let mut streams = replication.ancestors;
        streams.add(id, replication.backlog.end());

        // Each start as a primary changes the ID, but not the data.
        let mut sources = Ancestors::default();
        if let Some(end) = replication.last_change
            && !replication.has_own_changes(&server.keyspace)
        {
            let earlier = replication.backlog.earlier_ids();
            for earlier_id in earlier.ids().filter(|id| earlier.include(*id, end)) {
                sources.add(earlier_id, end);
            }
            sources.add(id, end);
        }

        Self {
            has_data: has_data(server),
            streams,
            sources,
        }
    }

    /// Whether nothing is lost if these data replace the `other` ones.
    pub(super) fn includes(&self, other: &Self) -> bool {
        // An empty dataset is the newer one if its last writes have deleted the keys.
        let has_deleted_these = self.has_data && self.is_part_of(&other.streams);
        other.is_part_of(&self.streams) || !(other.has_data || has_deleted_these)
    }

    fn is_part_of(&self, streams: &Ancestors) -> bool {
        let has_last_change = |id| {
            let end = self.sources.end_of(id);
            end.is_some_and(|end| streams.include(id, end))
        };
        self.sources.ids().any(has_last_change)
    }

    /// Finds the word that [`fmt::Display`] writes.
    pub(super) fn find_in(text: &str) -> Option<Self> {
        let word = text.split(' ').find_map(|word| word.strip_prefix(PREFIX))?;
        let mut fields = word.split('/');
        Some(Self {
            has_data: fields.next()?.parse().ok()?,
            streams: Ancestors::read(fields.next()?.as_bytes()),
            sources: Ancestors::read(fields.next()?.as_bytes()),
        })
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            has_data,
            streams,
            sources,
        } = self;
        write!(out, "{PREFIX}{has_data}/{streams}/{sources}")
    }
}

/// Whether the data of this server belong to no shard. A damaged file was that of a member, and a cluster has its own rules.
fn is_outside(server: &ServerState) -> bool {
    let quorum = server.replication.quorum.as_deref();
    server.cluster.is_none()
        && quorum.is_some_and(|quorum| quorum.voter.shard().is_none() && !quorum.file.was_damaged)
}

/// Whether this server has keys, functions, or data of modules such as the definition of an index.
pub(super) fn has_data(server: &ServerState) -> bool {
    // In a cluster, a new node gets the functions and indexes of the others before it has a shard.
    let has_more_than_keys = || {
        server.scripts.functions.libraries().len() > 0
            || !server.modules.block_ids(&server.keyspace).is_empty()
    };
    !server.keyspace.iter().all(Db::is_empty) || (server.cluster.is_none() && has_more_than_keys())
}

/// Whether an operator has replaced the AOF of this member by a snapshot, but has left the `stored` vote in place.
pub(super) fn is_restored(server: &ServerState, stored: &PersistentState, has_aof: bool) -> bool {
    let has_lost_aof = stored.is_durable && !has_aof && server.config.persistence.appendonly;
    has_lost_aof && server.config.has_members() && has_data(server)
}

/// Whether the server that this replica is about to follow founds a shard, and has all changes of this replica.
///
/// # Errors
/// When the new shard would lack data of this replica.
pub(in crate::replication) fn check_founder(server: &ServerState) -> Result<bool, PrimaryLost> {
    let Some(PrimaryConn::Handshaking(_, handshake)) = server.replication.primary_conn() else {
        return Ok(false);
    };
    let founder = handshake.report.as_ref().filter(|other| other.is_founder);
    let (Some(founder), Some(quorum)) = (founder, &server.replication.quorum) else {
        return Ok(false);
    };
    if server.cluster.is_some() || quorum.voter.marker().is_some() {
        return Ok(false);
    }

    // The founder is the primary of its present stream, so it has all of that.
    let mut streams = founder.ancestors;
    streams.add(founder.history.id, u64::MAX);
    let own = Lineage::of_data(server);
    let is_included = own.is_part_of(&streams);
    if !is_included && own.has_data && is_outside(server) {
        return Err(PrimaryLost::new(
            "MASTER is founding a shard, and may lack writes that this replica has. This replica keeps its data. Make it \
             the primary instead, or restart it with an empty directory",
        ));
    }
    Ok(is_included)
}
