//! Corrects servers while no failover runs: replicas that act as a primary or follow another server, and servers that
//! are still fenced for a failover that is over.

use super::Watch;
use crate::ids::ServerId;
use crate::node::Node;
use crate::server_info::Role;
use crate::state::SentinelState;
use dovetail_seam::log_event;

/// How many hello periods to wait before reconfiguring a replica, because a hello may bring a newer configuration.
const REPAIR_HELLOS: u64 = 4;

impl Watch {
    /// Sends REPLICAOF to a server whose INFO shows the wrong role or the wrong primary.
    pub(super) fn repair(&mut self, server: ServerId, state: &mut SentinelState) {
        if !self.is_primary_stable(state) {
            return;
        }
        let group = &self.group;
        let epoch = state.epoch();
        let node = group.node(server);
        let may_repair = self.may_repair(node, state);
        let is_fenced = node.server_info.fenced_epoch.is_some();
        let ServerId::Replica(id) = server else {
            if is_fenced && may_repair {
                self.group.send_replicaof(server, None, epoch, state);
            }
            return;
        };
        let wait = state.timers.publish_period.times(REPAIR_HELLOS);
        let has_settled_role = node.is_up() && state.since(node.role_since) > wait;
        let replica = &group.replicas[&id];
        let may_redirect = group.may_redirect(replica, state);
        let needs_fix = if group.is_with_primary(replica, state) {
            is_fenced
        } else {
            may_redirect
        };
        let event = match node.role {
            Role::Primary if has_settled_role && may_redirect => log_event::PLUS_CONVERT_TO_SLAVE,
            Role::Replica if needs_fix && may_repair => log_event::PLUS_FIX_SLAVE_CONFIG,
            _ => return,
        };
        let primary = Some(ServerId::Primary);
        if self.group.send_replicaof(server, primary, epoch, state) {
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

    /// Whether this sentinel may reconfigure a server. It may if the server is fenced for this sentinel's last
    /// failover, or if its replication state has not changed for longer than `failover-timeout`.
    fn may_repair(&self, node: &Node, state: &SentinelState) -> bool {
        node.server_info.fenced_epoch == Some(self.attempt_epoch)
            || state.since(node.unchanged_since) > self.group.settings().failover_timeout
    }
}
