//! The majority of a linearizable shard (`replication-mode quorum` or `all`).
//!
//! Sentinel only nominates the primary there, and the servers confirm it (decision 0038). So a wrong choice loses no write,
//! but the shard serves only when a majority follows one server.

use super::{Group, Replica};
use crate::ids::ReplicaId;
use crate::server_info::Role;
use crate::state::SentinelState;

impl Group {
    /// Whether the primary serves only with a majority of the copies.
    pub(crate) fn is_linearizable(&self) -> bool {
        self.copies().is_some()
    }

    fn copies(&self) -> Option<usize> {
        self.nodes().find_map(|node| node.server_info.copies)
    }

    /// Whether so many servers work that one of them could serve. Always true if the shard needs no majority.
    pub(crate) fn has_working_majority(&self) -> bool {
        let working = self.nodes().filter(|node| node.is_up()).count();
        self.copies().is_none_or(|copies| working > copies / 2) || self.forced_primary().is_some()
    }

    /// The server that an operator has told to continue without a majority, while the primary is down. It has left the
    /// shard and acts as a primary, so it serves by itself.
    pub(super) fn forced_primary(&self) -> Option<ReplicaId> {
        if self.primary.is_up() {
            return None;
        }
        let is_forced = |replica: &Replica| {
            let node = &replica.node;
            node.is_up() && node.has_left_shard && node.role == Role::Primary
        };
        let mut replicas = self.replicas.iter();
        replicas.find_map(|(id, replica)| is_forced(replica).then_some(*id))
    }

    /// Whether the replicas that work and were told to follow the primary are a majority by themselves. If the primary has
    /// no majority even so, it is cut off from them, and a failover helps.
    pub(super) fn has_majority_without_primary(&self, state: &SentinelState) -> bool {
        let replicas = self.replicas.values();
        let followers =
            replicas.filter(|replica| replica.node.is_up() && self.is_with_primary(replica, state));
        self.copies()
            .is_some_and(|copies| followers.count() > copies / 2)
    }

    /// Whether a replica follows the primary.
    pub(crate) fn is_with_primary(&self, replica: &Replica, state: &SentinelState) -> bool {
        replica.node.server_info.role == Some(Role::Replica)
            && replica.node.follows(&self.primary.address, state)
    }
}
