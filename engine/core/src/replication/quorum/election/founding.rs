//! Elects the member with the newest data as the founder of a shard, and keeps a member with other data out of it.
//!
//! Shape: a member that is in no shard sends its [`Lineage`] in its heartbeats. It is no candidate while another member has
//! changes that it lacks. Two members whose data cannot be combined count each other as down, so an operator must decide.

use super::Election;
use super::peer::{Heartbeat, Peer};
use crate::replication::quorum::lineage::Lineage;
use crate::replication::state::Replication;
use crate::server_state::ServerState;
use dovetail_quorum::Status;

const OTHER_DATA: &str = "it has other data than this server, and neither dataset is known to be an older copy of the \
    other. Restart the one that you do not need with an empty directory";
const OUTSIDE_DATA: &str = "it has data that the shard would overwrite, such as a restored backup. To let it join, restart \
    it with an empty directory. To restore that backup, empty all other members";
const OWN_OUTSIDE_DATA: &str = "it has the shard's data, which would overwrite other data of this server, such as a restored \
    backup. To join it, restart this server with an empty directory. To restore that backup, empty all other members";

/// Adapts the `status` of this server, so that only a member with all data can found the shard.
pub(super) fn prepare(election: &mut Election, server: &ServerState, status: &mut Status) {
    let own = Lineage::of(server);
    if status.members.is_none() {
        let peers = election.answering(server.now.monotonic);
        let mut is_behind = false;
        for other in peers.filter_map(|(peer, _)| lineage_of(peer)) {
            is_behind |= own
                .as_ref()
                .map_or(other.has_data, |own| !own.includes(other));
            status.has_keys |= own.as_ref().is_some_and(|own| !other.includes(own));
        }
        if is_behind {
            status.has_keys = false;
            status.priority = 0;
        }
    }
    election.own.lineage = own;
}

fn lineage_of(peer: &Peer) -> Option<&Lineage> {
    peer.heartbeat()?.lineage.as_ref()
}

fn have_diverged(one: &Lineage, other: &Lineage) -> bool {
    !one.includes(other) && !other.includes(one)
}

/// Checks that neither this server nor the `other` one would lose data in a shard with both.
pub(super) fn check_data(own: &Heartbeat, other: &Heartbeat) -> Result<(), &'static str> {
    // A founder is a member before it has a copy of the shard's data.
    let is_overwritten = |server: &Heartbeat, by: &Heartbeat| {
        let members = by.status.members.as_ref();
        server.lineage.as_ref().is_some_and(|data| data.has_data)
            && members.is_some_and(|members| !members.contains(server.status.id()))
    };

    match (&own.lineage, &other.lineage) {
        (Some(own), Some(other)) if have_diverged(own, other) => Err(OTHER_DATA),
        _ if is_overwritten(other, own) => Err(OUTSIDE_DATA),
        _ if is_overwritten(own, other) => Err(OWN_OUTSIDE_DATA),
        _ => Ok(()),
    }
}

impl Replication {
    /// Whether this member is in no shard, and waits for an operator to choose between the data of different members.
    pub(crate) fn has_data_conflict(&self) -> bool {
        let election = self.election.as_deref();
        let Some(election) = election.filter(|election| election.own.lineage.is_some()) else {
            return false;
        };

        let lineages = || election.peers.iter().filter_map(lineage_of);
        let is_refused =
            |peer: &Peer| matches!(peer.problem(), Some(OTHER_DATA | OWN_OUTSIDE_DATA));
        election.peers.iter().any(is_refused)
            || lineages().any(|one| lineages().any(|other| have_diverged(one, other)))
    }
}
