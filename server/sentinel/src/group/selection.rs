//! Selects the replica that a failover promotes, and logs why others are passed over.

use super::empty_servers::Evidence;
use super::{Group, Replica};
use crate::ids::{ReplicaId, ServerId};
use crate::node::INFO_AGE_MAX_WHILE_DOWN;
use crate::server_info::ServerInfo;
use crate::state::SentinelState;
use crate::timers::Timers;
use dovetail_base::Micros;
use dovetail_seam::log_event;
use std::cmp::Reverse;

/// A server that has not answered for this many ping periods takes no part in a failover.
const SILENT_PINGS: u64 = 5;
/// While the primary is up, a replica's INFO may be this many INFO periods old.
const INFO_AGE_MAX_PERIODS: u64 = 3;
/// A replica may have disconnected this many times `down-after-milliseconds` before its primary
/// went down.
const DISCONNECTED_PERIODS_MAX: u64 = 10;

/// What a replica is selected for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// An automatic failover.
    PrimaryDown,
    /// The reply to SENTINEL FAILOVER. The last INFO may be old, so a replica need not be connected to the primary.
    Request,
    /// The failover that a client has requested. If the primary still works, only replicas connected to it qualify,
    /// because the others lack the latest writes.
    RequestedFailover,
}

/// The result of looking at each replica.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) best: Option<ReplicaId>,
    passed_over: Vec<(ReplicaId, Obstacle)>,
}

/// Why a replica cannot be promoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    Silent,
    Loading,
    OldInfo,
    PriorityZero,
    /// It is not in sync with a primary that works.
    NotInSync,
    Stale,
    /// It has no copy of the data, which this server may have.
    DataElsewhere(ServerId, Evidence),
}

impl Group {
    /// Whether the primary is up and can pass on its role with FAILOVER TO.
    pub(crate) fn can_coordinate(&self, state: &SentinelState) -> bool {
        let silence_max = state.timers.ping_period.times(SILENT_PINGS);
        self.primary.is_up()
            && state.since(self.primary.last_valid_reply_at) <= silence_max
            && self.primary.is_connected(state)
    }

    /// Finds the best replica to promote now.
    pub(crate) fn select(&self, occasion: Occasion, state: &SentinelState) -> Selection {
        let selector = ReplicaSelector {
            now: state.time(),
            timers: &state.timers,
            is_primary_serving: occasion == Occasion::RequestedFailover
                && self.can_coordinate(state),
        };

        let mut candidates = Vec::new();
        let mut passed_over = Vec::new();
        for (&id, replica) in &self.replicas {
            let own_obstacle = selector.obstacle(self, replica);
            let has_copy = own_obstacle != Some(Obstacle::Stale)
                && self.has_copy_on(replica, self.is_with_primary(replica, state));
            let obstacle = match own_obstacle {
                _ if !replica.node.is_connected(state) => Some(Obstacle::Silent),
                None if !has_copy => self.obstacle_without_copy(id, occasion, state),
                // Old data are no worse than none.
                Some(Obstacle::Stale) => self
                    .obstacle_without_copy(id, occasion, state)
                    .and(own_obstacle),
                obstacle => obstacle,
            };
            if let Some(obstacle) = obstacle {
                passed_over.push((id, obstacle));
                continue;
            }

            let mut incomplete = self.primary.server_info.incomplete_replicas.iter();
            let has_skipped = incomplete.any(|it| state.is_same(it, &replica.node.address));
            let rank = rank(&replica.node.server_info, has_skipped);
            candidates.push((!has_copy, rank, id));
        }

        let best = candidates.into_iter().min().map(|(.., id)| id);
        Selection { best, passed_over }
    }

    /// Applies the rule for empty servers to a replica that has no recent copy of the data.
    fn obstacle_without_copy(
        &self,
        id: ReplicaId,
        occasion: Occasion,
        state: &SentinelState,
    ) -> Option<Obstacle> {
        // A working primary can get its first key at any moment.
        if self.primary.is_up() {
            return Some(Obstacle::NotInSync);
        }
        // Scripts repeat SENTINEL FAILOVER until it succeeds, so that command alone is no consent to a loss.
        if occasion != Occasion::PrimaryDown && self.replicas[&id].is_promoted() {
            return None;
        }
        let (server, evidence) = self.other_server_with_data(id, state)?;
        Some(Obstacle::DataElsewhere(server, evidence))
    }

    /// Logs a line for each replica that cannot be promoted.
    pub(crate) fn log_passed_over(&self, selection: &Selection, state: &mut SentinelState) {
        for &(id, obstacle) in &selection.passed_over {
            let replica = &self.replicas[&id];
            let line = format!(
                "The replica {} of {} is passed over, because {}",
                state.host_and_port(&replica.node.address),
                self.name,
                self.explain(obstacle, replica, state)
            );
            state.host.log(log_event::PLUS_STATE_SELECT_SLAVE, &line);
        }
    }

    fn explain(&self, obstacle: Obstacle, replica: &Replica, state: &SentinelState) -> String {
        let reason = match obstacle {
            Obstacle::Silent => "it does not answer",
            Obstacle::Loading => "it is loading",
            Obstacle::OldInfo => "it has sent no recent INFO",
            Obstacle::PriorityZero => "it has replica-priority 0",
            Obstacle::NotInSync => "it is not in sync with the primary, which still counts as up",
            Obstacle::Stale => "it lost its link long before the primary went down",
            Obstacle::DataElsewhere(server, evidence) => {
                let lack = if replica.node.server_info.has_keys {
                    "its keys are not those of the primary"
                } else {
                    "it is empty"
                };
                return format!(
                    "{lack}, and {} {}. To give up the data of the other servers, send the replica REPLICAOF NO ONE, \
                     and then send a sentinel SENTINEL FAILOVER {}",
                    state.host_and_port(&self.node(server).address),
                    evidence.as_str(),
                    self.name
                );
            }
        };
        reason.to_owned()
    }
}

/// Sorts the best replica first: lowest priority number, then no skipped write, then highest offset, then first run id.
fn rank(info: &ServerInfo, has_skipped: bool) -> impl Ord + use<> {
    let name = info.run_id.to_ascii_lowercase();
    (
        info.priority,
        has_skipped,
        Reverse(info.offset),
        name.is_empty(),
        name,
    )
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

    /// Why a replica may not be promoted, whatever data it has.
    fn obstacle(self, group: &Group, replica: &Replica) -> Option<Obstacle> {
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

        if !node.is_up() || self.now.minus(node.last_valid_reply_at) > silence_max {
            Some(Obstacle::Silent)
        } else if !node.info_received_at.is_some_and(is_recent) {
            Some(Obstacle::OldInfo)
        } else if info.is_loading {
            Some(Obstacle::Loading)
        } else if info.priority == 0 {
            Some(Obstacle::PriorityZero)
        } else if self.is_primary_serving {
            (!info.is_primary_link_up).then_some(Obstacle::NotInSync)
        } else {
            (info.primary_link_down_for() > link_down_max).then_some(Obstacle::Stale)
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::address::Address;
    use crate::config::{PrimaryConfig, Settings};
    use crate::ids::PrimaryId;

    const NOW: Micros = Micros::from_secs(1_000);

    /// A primary that has been down for a second, and replicas with these reports.
    pub(in crate::group) fn group(reports: &[ServerInfo]) -> Group {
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
        group
            .replicas
            .iter()
            .filter(|(_, replica)| selector.obstacle(group, replica).is_none())
            .min_by_key(|(_, replica)| rank(&replica.node.server_info, false))
            .map(|(id, _)| id.0)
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
    fn a_skipped_write_weighs_more_than_the_offset_and_less_than_the_priority() {
        let incomplete = || rank(&server_info(10, 9, "a"), true);
        assert!(rank(&server_info(10, 1, "b"), false) < incomplete());
        assert!(incomplete() < rank(&server_info(50, 9, "b"), false));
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
    fn a_replica_that_is_loading_is_not_selected() {
        let mut loading = server_info(1, 9, "a");
        loading.is_loading = true;
        assert_eq!(chosen(&group(&[loading, server_info(9, 1, "b")])), Some(3));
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
