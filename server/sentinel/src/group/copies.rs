//! Which servers of a group have the writes that the primary has acknowledged.

use super::{Group, Replica};
use crate::server_info::{Copies, Role};
use crate::state::SentinelState;

impl Group {
    /// How many servers must have a write before the primary acknowledges it; `None` if writes do not wait for
    /// replicas.
    pub(crate) fn copies(&self) -> Option<Copies> {
        self.nodes().find_map(|node| node.server_info.copies)
    }

    /// Whether a failover must stop the replicas with FAILOVER FENCE before it promotes one. True if writes wait for
    /// replicas.
    pub(crate) fn uses_fencing(&self) -> bool {
        self.copies().is_some()
    }

    /// Whether a replica follows the primary, or followed it until FAILOVER FENCE stopped its replication.
    pub(crate) fn is_with_primary(&self, replica: &Replica, state: &SentinelState) -> bool {
        replica.node.server_info.role == Some(Role::Replica)
            && replica.node.follows(&self.primary.address, state)
    }

    /// Whether a replica that follows another server may be sent back to the primary. If writes wait for a majority,
    /// a former replica may hold acknowledged writes that the primary lacks, so it is sent back only if a majority
    /// follows the primary. In all other cases the answer is yes.
    pub(crate) fn may_redirect(&self, replica: &Replica, state: &SentinelState) -> bool {
        let others = self.replicas.values();
        let with = others
            .filter(|it| self.is_with_primary(it, state) && it.node.server_info.is_primary_link_up);
        match self.copies() {
            Some(Copies::Majority(copies)) if self.has_been_followed_by(replica) => {
                u32::try_from(with.count() + 1).is_ok_and(|with| with > copies / 2)
            }
            Some(Copies::AtLeast { acks, copies }) if self.has_been_followed_by(replica) => {
                with.count() + 1 >= copies.saturating_sub(acks) as usize
            }
            _ => true,
        }
    }

    /// Whether `replica` has ever been in sync with the primary. For the time before this sentinel started, the
    /// replication ids show it: even a promoted replica still reports the id of its former primary.
    fn has_been_followed_by(&self, replica: &Replica) -> bool {
        let own_id = &self.primary.server_info.replication_ids[0];
        let known_ids = &replica.node.server_info.replication_ids;
        replica.has_been_in_sync() || known_ids.contains(own_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::Address;
    use crate::config::{PrimaryConfig, Settings};
    use crate::ids::{PrimaryId, ReplicaId};
    use crate::timers::Timers;
    use dovetail_base::Micros;

    #[test]
    fn a_restarted_sentinel_knows_by_the_ids_who_has_had_the_data_of_the_primary() {
        let address = Address {
            host: "10.0.0.1".to_owned(),
            port: 1,
        };
        let settings = Settings::new(2, &Timers::default());
        let watched = PrimaryConfig::new("db".to_owned(), address.clone(), settings);
        let mut group = Group::new(PrimaryId(1), &watched, Micros(0));
        let ids = |ids: [&str; 2]| ids.map(str::to_owned);
        group.primary.server_info.replication_ids = ids(["now", "before"]);
        group.add_replica(ReplicaId(2), address, Micros(0));
        let (_, mut replica) = group.replicas.pop_first().expect("it has one");
        for (reported, is_known) in [
            (["now", "before"], true),
            // An earlier leader has promoted it, or the server that it follows.
            (["next", "now"], true),
            // The primary before this one has come back.
            (["before", ""], false),
        ] {
            replica.node.server_info.replication_ids = ids(reported);
            assert_eq!(
                group.has_been_followed_by(&replica),
                is_known,
                "{reported:?}"
            );
        }
        replica.synced_run_id = Some(String::new());
        assert!(group.has_been_followed_by(&replica));
    }
}
