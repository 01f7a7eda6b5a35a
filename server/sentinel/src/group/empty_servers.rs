//! The rule for empty servers (decision 0011). The other servers copy a promoted replica, so an empty one would erase
//! their data.
//!
//! An empty replica is promoted only if every other server answers and has no keys. An operator overrules that with
//! REPLICAOF NO ONE on the replica, followed by SENTINEL FAILOVER.
//!
//! Sentinels never forget a replica, so one that was removed would keep the group down for good. A silent replica is therefore
//! awaited only for `failover-timeout` if it is [`Dispensable`]. A silent primary is always awaited.
//!
//! A replica with stale data, or those of another server, is treated in the same way.

use super::{Group, Replica};
use crate::config::Dispensable;
use crate::ids::{ReplicaId, ServerId};
use crate::server_info::Role;
use crate::state::SentinelState;

/// Why a server may have data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    Silent,
    /// It is silent and dispensable, and `failover-timeout` has not passed yet.
    Awaited,
    Loading,
    HasKeys,
}

impl Evidence {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Silent => "does not answer",
            Self::Awaited => "does not answer, and is awaited for failover-timeout",
            Self::Loading => "is loading",
            Self::HasKeys => "has keys",
        }
    }
}

impl Replica {
    /// Whether the server has become a primary by a command. One that has started as a primary was chosen by nobody.
    pub(super) fn is_promoted(&self) -> bool {
        let info = &self.node.server_info;
        info.role == Some(Role::Primary) && !info.has_role_from_start
    }
}

impl Group {
    /// Whether a replica has a copy of the primary's data, which may be a dataset without keys. `follows` says whether it
    /// follows this primary.
    pub(super) fn has_copy_on(&self, replica: &Replica, follows: bool) -> bool {
        let info = &replica.node.server_info;
        let primary_ids = &self.primary.server_info.replication_ids;
        if !info.has_keys && !info.is_synced {
            return false;
        }

        // A replica adopts its primary's replication id when its first full resync ends.
        let is_shared = |id: &String| {
            let is_id = id.bytes().any(|digit| digit != b'0');
            is_id && primary_ids.contains(id)
        };
        if info.replication_ids.iter().any(is_shared) {
            return true;
        }

        // The ids prove nothing in two cases: a restarted replica may have lost its id but not its data, and the id
        // of a primary that has never answered this sentinel is unknown.
        let is_id_unknown = replica.has_been_in_sync || primary_ids[0].is_empty();
        is_id_unknown && (follows || (info.has_keys && !info.is_primary_link_up))
    }

    /// A server other than `replica` that may have data, and why it may.
    pub(super) fn other_server_with_data(
        &self,
        replica: ReplicaId,
        state: &SentinelState,
    ) -> Option<(ServerId, Evidence)> {
        self.servers()
            .into_iter()
            .filter(|server| *server != ServerId::Replica(replica))
            .find_map(|server| Some((server, self.evidence_of_data(server, state)?)))
    }

    /// Whether every server that is awaited has shown what data it has.
    pub(crate) fn have_all_answered(&self, state: &SentinelState) -> bool {
        self.servers().into_iter().all(|server| {
            let evidence = self.evidence_of_data(server, state);
            matches!(evidence, None | Some(Evidence::HasKeys))
        })
    }

    fn evidence_of_data(&self, server: ServerId, state: &SentinelState) -> Option<Evidence> {
        let node = self.node(server);
        let silence = node.unanswered_for(state);
        // `is_up` would not do: a primary that reports the role of a replica is down, although it answers.
        let answers = silence <= self.settings.down_after;
        if !answers && server != ServerId::Primary && node.dispensable.is_some() {
            (silence <= self.settings.failover_timeout).then_some(Evidence::Awaited)
        } else if !answers || !node.has_current_info(state) {
            Some(Evidence::Silent)
        } else if node.server_info.is_loading {
            Some(Evidence::Loading)
        } else {
            node.server_info.has_keys.then_some(Evidence::HasKeys)
        }
    }

    /// Updates which servers are dispensable, after `server` has replied to INFO.
    pub(super) fn note_dispensable(&mut self, server: ServerId, state: &mut SentinelState) {
        let node = self.node_mut(server);
        let restarts_empty = node.server_info.restarts_empty;
        let reason = restarts_empty.then_some(Dispensable::NoPersistence);
        let has_changed = std::mem::replace(&mut node.dispensable, reason) != reason;
        if server == ServerId::Primary {
            self.note_left_behind(state);
        } else if has_changed {
            state.file.note_change();
        }
    }

    /// Marks the replicas that are down although the primary serves.
    fn note_left_behind(&mut self, state: &mut SentinelState) {
        let info = &self.primary.server_info;
        if info.role != Some(Role::Primary) || info.is_loading {
            return;
        }

        for Replica { node, .. } in self.replicas.values_mut() {
            // Then only this sentinel cannot reach it.
            let is_in_use = |listed| state.is_same(listed, &node.address);
            let reason = match node.dispensable {
                Some(Dispensable::NoPersistence) => continue,
                _ if info.replicas.iter().any(is_in_use) => None,
                _ if node.is_up() => continue,
                _ => Some(Dispensable::LeftBehind),
            };
            if std::mem::replace(&mut node.dispensable, reason) != reason {
                state.file.note_change();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::selection::tests::group;
    use crate::server_info::ServerInfo;

    const KEYS: &str = "db0:keys=5";
    const NEVER_SYNCED: &str = "master_link_down_since_seconds:-1";
    const WAS_SYNCED: &str = "master_link_down_since_seconds:3";
    const LINK_UP: &str = "master_link_status:up";
    const SHARED_ID: &str = "master_replid:abc";
    const OTHER_ID: &str = "master_replid:def";

    /// What the sentinel has seen earlier.
    #[derive(Clone, Copy)]
    enum Seen {
        Nothing,
        Primary,
        ReplicaInSync,
    }

    fn has_copy(seen: Seen, info_lines: &[&str], follows: bool) -> bool {
        let mut group = group(&[ServerInfo::read(&info_lines.join("\r\n"))]);
        if !matches!(seen, Seen::Nothing) {
            group.primary.server_info = ServerInfo::read(SHARED_ID);
        }
        let (_, mut replica) = group.replicas.pop_first().expect("it has one");
        replica.has_been_in_sync = matches!(seen, Seen::ReplicaInSync);
        group.has_copy_on(&replica, follows)
    }

    #[test]
    fn a_replica_without_keys_has_a_copy_only_while_it_is_synced() {
        for seen in [Seen::Nothing, Seen::Primary, Seen::ReplicaInSync] {
            assert!(has_copy(seen, &[SHARED_ID, WAS_SYNCED], true));
            // It has restarted from an empty snapshot, or has flushed its data for a resync.
            assert!(!has_copy(seen, &[SHARED_ID, NEVER_SYNCED], true));
            assert!(!has_copy(seen, &[OTHER_ID, NEVER_SYNCED], true));
        }
    }

    #[test]
    fn a_sync_with_another_server_is_no_copy() {
        for seen in [Seen::Nothing, Seen::Primary, Seen::ReplicaInSync] {
            assert!(!has_copy(seen, &[OTHER_ID, LINK_UP, KEYS], false));
            assert!(!has_copy(seen, &[OTHER_ID, LINK_UP], false));
            assert!(!has_copy(seen, &[OTHER_ID, WAS_SYNCED], false));
        }
    }

    #[test]
    fn keys_are_a_copy_unless_the_replication_ids_prove_otherwise() {
        let restarted = [OTHER_ID, NEVER_SYNCED, KEYS];
        assert!(has_copy(Seen::Nothing, &restarted, true));
        assert!(has_copy(Seen::ReplicaInSync, &restarted, true));
        assert!(!has_copy(Seen::Primary, &restarted, true));
        assert!(has_copy(
            Seen::Primary,
            &[SHARED_ID, NEVER_SYNCED, KEYS],
            true
        ));
    }
}
