//! Selects the replica that a failover promotes.

use super::{Group, Replica};
use crate::ids::ReplicaId;
use crate::server_info::ServerInfo;
use crate::state::SentinelState;
use crate::timers::Timers;
use dovetail_base::Micros;
use std::cmp::Reverse;

/// A server that has not answered for this many ping periods takes no part in a failover.
const SILENT_PINGS: u64 = 5;
/// While the primary is down, a replica's INFO must be at most this old.
const INFO_AGE_MAX_WHILE_DOWN: Micros = Micros::from_secs(5);
/// While the primary is up, a replica's INFO may be this many INFO periods old.
const INFO_AGE_MAX_PERIODS: u64 = 3;
/// A replica may have disconnected this many times `down-after-milliseconds` before its primary
/// went down.
const DISCONNECTED_PERIODS_MAX: u64 = 10;

impl Group {
    /// Whether the primary is up and can pass on its role with FAILOVER TO.
    pub(crate) fn can_coordinate(&self, state: &SentinelState) -> bool {
        let silence_max = state.timers.ping_period.times(SILENT_PINGS);
        self.primary.is_up()
            && state.since(self.primary.last_valid_reply_at) <= silence_max
            && self.primary.is_connected(state)
    }

    /// The best replica to promote now, whether or not it is still connected to the primary.
    pub(crate) fn best_replica(&self, state: &SentinelState) -> Option<ReplicaId> {
        let selector = ReplicaSelector {
            now: state.time(),
            timers: &state.timers,
            is_primary_serving: false,
        };
        self.select_with(selector, state)
    }

    /// The best replica to promote in a failover that a client has requested. If the primary still
    /// works, only replicas connected to it qualify, because the others lack the latest writes.
    pub(crate) fn best_replica_on_request(&self, state: &SentinelState) -> Option<ReplicaId> {
        let selector = ReplicaSelector {
            now: state.time(),
            timers: &state.timers,
            is_primary_serving: self.can_coordinate(state),
        };
        self.select_with(selector, state)
    }

    /// Lets `selector` choose among the reachable replicas that have the primary's data.
    fn select_with(
        &self,
        selector: ReplicaSelector<'_>,
        state: &SentinelState,
    ) -> Option<ReplicaId> {
        selector.select(self, |replica| {
            let follows = self.is_with_primary(replica, state);
            replica.node.is_connected(state) && self.has_copy_on(replica, follows)
        })
    }

    /// Whether a replica has a copy of the primary's data; `follows` says whether it follows this primary. A replica
    /// that has not finished its first resync is empty, or has another server's data. If it were promoted, the old
    /// primary would follow it and discard its own data.
    fn has_copy_on(&self, replica: &Replica, follows: bool) -> bool {
        let info = &replica.node.server_info;
        let own_info = &self.primary.server_info;
        // A replica adopts its primary's replication id when its first full resync ends. The id also survives a restart
        // from an empty snapshot, so it proves a copy only together with data.
        let is_shared = |id: &String| {
            let is_id = id.bytes().any(|digit| digit != b'0');
            is_id && own_info.replication_ids.contains(id)
        };
        if info.has_data && info.replication_ids.iter().any(is_shared) {
            return true;
        }
        let has_other_data = info.is_primary_link_up && !follows;
        let is_same_process = replica.synced_run_id.as_ref() == Some(&info.run_id);
        // The ids prove nothing in two cases: a restarted replica may have lost its id but not its data, and the id
        // of a primary that has never answered this sentinel is unknown.
        let is_id_unknown = replica.has_been_in_sync() || own_info.replication_ids[0].is_empty();
        !has_other_data && (is_same_process || (is_id_unknown && info.has_data))
    }
}

/// The inputs for selecting the replica to promote, apart from the `Group`.
#[derive(Clone, Copy, Debug)]
struct ReplicaSelector<'a> {
    now: Micros,
    timers: &'a Timers,
    /// Whether the primary still serves clients. Only a replica that is connected to it has the latest writes.
    is_primary_serving: bool,
}

impl ReplicaSelector<'_> {
    /// Estimates how long the primary has been down; `None` if it is up.
    fn down_for(self, group: &Group) -> Option<Micros> {
        let sdown_since = group.primary.sdown_since?;
        // Count from the primary's last reply. TILT delays `sdown_since`, and then all replicas would seem to have
        // disconnected long before the primary failed, which disqualifies them.
        let last_reply = group.primary.last_valid_reply_at;
        let seen = self.now.minus(sdown_since.min(last_reply));
        if group.primary.info_received_at.is_some() {
            return Some(seen);
        }

        // The primary has not answered since this sentinel started, so it may have been down for longer. Use the
        // disconnection time of the replica with the most data: it followed the primary until the end.
        let reports = group
            .replicas
            .values()
            .map(|replica| &replica.node.server_info);
        let last = reports.max_by_key(|info| (info.offset, info.primary_link_down_secs));
        let apart = last.map(ServerInfo::primary_link_down_for);
        Some(seen.max(apart.unwrap_or_default()))
    }

    /// Whether a replica may be promoted: it answers PING, its INFO is recent, its priority is not 0, and it
    /// was connected to the primary until that went down.
    fn is_eligible(self, group: &Group, replica: &Replica) -> bool {
        let node = &replica.node;
        let info = &replica.node.server_info;
        let down_for = self.down_for(group);
        let silence_max = self.timers.ping_period.times(SILENT_PINGS);
        let info_age_max = match down_for {
            Some(_) => INFO_AGE_MAX_WHILE_DOWN,
            None => self.timers.info_period.times(INFO_AGE_MAX_PERIODS),
        };
        let is_recent = |at| self.now.minus(at) <= info_age_max;

        // Unless the primary still serves, the replica's link may have been down for as long as
        // the primary, plus some tolerance.
        let tolerance = group.settings.down_after.times(DISCONNECTED_PERIODS_MAX);
        let link_down_max = down_for.unwrap_or_default().plus(tolerance);
        let was_connected = if self.is_primary_serving {
            info.is_primary_link_up
        } else {
            info.primary_link_down_for() <= link_down_max
        };

        node.is_up()
            && self.now.minus(node.last_valid_reply_at) <= silence_max
            && node.info_received_at.is_some_and(is_recent)
            && was_connected
            && info.priority > 0
    }

    /// The best eligible replica among those that are `usable`: lowest priority number, then highest offset, then
    /// first run id.
    fn select(self, group: &Group, is_usable: impl Fn(&Replica) -> bool) -> Option<ReplicaId> {
        let all = group.replicas.iter();
        let eligible =
            all.filter(|(_, replica)| is_usable(replica) && self.is_eligible(group, replica));
        let best = eligible.min_by_key(|(_, replica)| {
            let info = &replica.node.server_info;
            let name = info.run_id.to_ascii_lowercase();
            (info.priority, Reverse(info.offset), name.is_empty(), name)
        });
        best.map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::Address;
    use crate::config::{PrimaryConfig, Settings};
    use crate::ids::{PrimaryId, ServerId};

    const NOW: Micros = Micros::from_secs(1_000);

    /// A primary that has been down for a second, and replicas with these reports.
    fn group(reports: &[ServerInfo]) -> Group {
        let address = |port| Address {
            host: "10.0.0.1".to_owned(),
            port,
        };
        let settings = Settings::new(2, &Timers::default());
        let config = PrimaryConfig::new("db".to_owned(), address(1), settings);
        let mut group = Group::new(PrimaryId(1), &config, NOW);
        group.primary.sdown_since = Some(Micros::from_secs(999));
        group.primary.info_received_at = Some(Micros::from_secs(990));
        for (number, server_info) in (2..).zip(reports) {
            let id = ReplicaId(u64::from(number));
            group.add_replica(id, address(number), NOW);
            let node = group.node_mut(ServerId::Replica(id));
            node.server_info = server_info.clone();
            node.info_received_at = Some(NOW);
        }
        group
    }

    fn server_info(priority: u32, offset: u64, run_id: &str) -> ServerInfo {
        ServerInfo {
            priority,
            offset,
            run_id: run_id.to_owned(),
            ..ServerInfo::default()
        }
    }

    fn select(group: &Group, is_primary_serving: bool) -> Option<u64> {
        let timers = Timers::default();
        let selector = ReplicaSelector {
            now: NOW,
            timers: &timers,
            is_primary_serving,
        };
        selector.select(group, |_| true).map(|id| id.0)
    }

    fn chosen(group: &Group) -> Option<u64> {
        select(group, false)
    }

    #[test]
    fn replicas_are_ranked_by_priority_then_offset_then_run_id() {
        assert_eq!(
            chosen(&group(&[server_info(50, 9, "a"), server_info(10, 1, "b")])),
            Some(3)
        );
        assert_eq!(
            chosen(&group(&[server_info(10, 1, "a"), server_info(10, 2, "b")])),
            Some(3)
        );
        assert_eq!(
            chosen(&group(&[server_info(10, 1, "b"), server_info(10, 1, "A")])),
            Some(3)
        );
        assert_eq!(
            chosen(&group(&[server_info(10, 1, ""), server_info(10, 1, "z")])),
            Some(3)
        );
    }

    #[test]
    fn replicas_with_priority_0_or_stale_data_are_not_selected() {
        assert_eq!(chosen(&group(&[server_info(0, 9, "a")])), None);
        let mut apart = server_info(1, 9, "a");
        apart.primary_link_down_secs = Some(301);
        assert_eq!(chosen(&group(&[apart.clone()])), Some(2));
        apart.primary_link_down_secs = Some(302);
        assert_eq!(chosen(&group(&[apart.clone()])), None);
        let mut long_gone = group(&[apart]);
        long_gone.primary.last_valid_reply_at = Micros::from_secs(998);
        assert_eq!(chosen(&long_gone), Some(2), "it went down during TILT");
        let mut stale = group(&[server_info(1, 9, "a")]);
        for replica in stale.replicas.values_mut() {
            replica.node.info_received_at = Some(Micros::from_secs(994));
        }
        assert_eq!(chosen(&stale), None);
    }

    #[test]
    fn while_the_primary_serves_only_connected_replicas_are_selected() {
        let mut apart = server_info(1, 9, "a");
        apart.primary_link_down_secs = Some(1);
        let mut connected = server_info(100, 9, "b");
        connected.is_primary_link_up = true;
        let group = group(&[apart, connected]);
        assert_eq!(
            [true, false].map(|is_serving| select(&group, is_serving)),
            [Some(3), Some(2)]
        );
    }

    #[test]
    fn the_replication_id_shows_whether_a_replica_has_a_copy() {
        let none = "0".repeat(40);
        let ids = |ids: [&str; 2]| ids.map(str::to_owned);
        let mut group = group(&[server_info(100, 9, "run")]);
        let mut replica = group.replicas.pop_first().expect("it has one").1;
        let info = |replica: &mut Replica, names, has_data| {
            replica.node.server_info.replication_ids = ids(names);
            replica.node.server_info.has_data = has_data;
        };
        // A sentinel that has never seen the primary must trust a replica that has any data.
        info(&mut replica, ["own", &none], true);
        assert!(group.has_copy_on(&replica, true));
        info(&mut replica, ["own", &none], false);
        assert!(!group.has_copy_on(&replica, true), "it is empty");

        group.primary.server_info.replication_ids = ids(["now", &none]);
        info(&mut replica, ["own", &none], true);
        assert!(
            !group.has_copy_on(&replica, true),
            "the data of another server"
        );
        info(&mut replica, ["now", &none], true);
        assert!(group.has_copy_on(&replica, true));
        info(&mut replica, ["now", &none], false);
        assert!(
            !group.has_copy_on(&replica, true),
            "it has restarted from an empty snapshot"
        );

        // The sentinel has seen it in sync. Then the primary has restarted, and has a new id.
        info(&mut replica, ["before", &none], true);
        replica.synced_run_id = Some("run".to_owned());
        assert!(group.has_copy_on(&replica, true));
        replica.node.server_info.is_primary_link_up = true;
        assert!(
            !group.has_copy_on(&replica, false),
            "it has copied from another server since"
        );

        // The replica itself has restarted, with or without the data on its disk.
        replica.node.server_info.is_primary_link_up = false;
        replica.synced_run_id = Some("earlier run".to_owned());
        assert!(group.has_copy_on(&replica, true));
        info(&mut replica, ["own", &none], false);
        assert!(!group.has_copy_on(&replica, true), "it has lost its data");
    }

    #[test]
    fn sentinels_that_started_after_the_primary_failed_select_a_replica() {
        let hour = |extra: i64| Some(3_600 + extra);
        let mut early = server_info(1, 8, "a");
        early.primary_link_down_secs = hour(1_000);
        let mut last = server_info(100, 9, "b");
        last.primary_link_down_secs = hour(0);
        // It restarted after the primary had failed, so it has never been connected.
        let mut restarted = server_info(100, 5, "c");
        restarted.primary_link_down_secs = Some(-1);
        let mut group = group(&[early, last, restarted]);
        assert_eq!(chosen(&group), Some(4));
        group.primary.info_received_at = None;
        assert_eq!(chosen(&group), Some(3));
    }
}
