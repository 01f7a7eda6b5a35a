//! Corrects replicas that act as a primary or follow another server, while no failover runs.

use super::WatchedPrimary;
use crate::ids::ServerId;
use crate::server_info::Role;
use crate::state::SentinelState;
use dovetail_seam::log_event;

/// How many hello periods to wait before reconfiguring a replica, because a hello may bring a newer configuration.
const REPAIR_HELLOS: u64 = 4;

impl WatchedPrimary {
    /// Sends REPLICAOF to a server whose INFO shows the wrong role or the wrong primary.
    pub(super) fn repair(&mut self, server: ServerId, state: &mut SentinelState) {
        if self.group.has_unsupported_mode() || !self.is_primary_stable(state) {
            return;
        }
        let group = &self.group;
        let node = group.node(server);
        let ServerId::Replica(id) = server else {
            return;
        };

        // Wait for a few hellos first: one of them may bring a newer configuration.
        let wait = state.timers.publish_period.times(REPAIR_HELLOS);
        let has_settled_role = node.is_up() && state.since(node.role_since) > wait;
        let needs_fix = !group.is_with_primary(&group.replicas[&id], state)
            && state.since(node.unchanged_since) > group.settings().failover_timeout;
        let event = match node.role {
            Role::Primary if has_settled_role => log_event::PLUS_CONVERT_TO_SLAVE,
            Role::Replica if needs_fix => log_event::PLUS_FIX_SLAVE_CONFIG,
            _ => return,
        };

        let primary = Some(ServerId::Primary);
        if self.group.send_replicaof(server, primary, state) {
            self.group.emit(event, server, state);
        }
    }

    /// Whether it is safe to point replicas at the primary: it is up, a recent INFO confirms its role, and no other
    /// sentinel is likely to be running a failover.
    fn is_primary_stable(&self, state: &SentinelState) -> bool {
        let node = &self.group.primary;
        let is_recent = |at| state.since(at) < state.timers.info_period.times(2);
        node.is_up()
            && self.election.odown_since.is_none()
            && node.info_received_at.is_some_and(is_recent)
            && node.role == Role::Primary
            && !self.may_run_elsewhere(state)
    }
}
