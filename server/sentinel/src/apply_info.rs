//! Applies an INFO reply: adds new replicas, notes changed roles, and corrects replicas that follow the
//! wrong server.

use crate::address::Address;
use crate::node::{Node, NodeId};
use crate::primary::{NextFailover, Primary, PrimaryId, Reconf, ReplicaId};
use crate::sentinel::Sentinel;
use crate::server_info::{Role, ServerInfo};
use dovetail_base::Micros;
use dovetail_seam::log_event;

/// The largest number of replicas per primary.
const REPLICAS_MAX: usize = 1024;
/// A replica is corrected only after this many hello periods, because a hello may bring a newer
/// configuration.
const REPAIR_HELLOS: u64 = 4;

impl Sentinel {
    /// Stores a parsed INFO reply and acts on what has changed.
    pub(crate) fn apply_info(&mut self, node_id: NodeId, server_info: ServerInfo, text: Vec<u8>) {
        let now = self.time();
        let Some(node) = self.node(node_id) else {
            return;
        };
        let old = std::mem::replace(&mut node.server_info, server_info.clone());
        (
            node.info_text,
            node.info_received_at,
            node.info_requested_at,
        ) = (text, Some(now), None);
        let is_rebooted = !old.run_id.is_empty() && old.run_id != server_info.run_id;
        let role = server_info.role.unwrap_or(node.role);
        node.was_primary |= server_info.role == Some(Role::Primary);
        let has_changed = role != node.role;
        if has_changed {
            (node.role, node.role_since) = (role, now);
        }
        if (&server_info.primary_address, server_info.fenced_epoch)
            != (&old.primary_address, old.fenced_epoch)
        {
            node.unchanged_since = now;
        }
        let (NodeId::Primary(id) | NodeId::Replica(id, _)) = node_id else {
            return;
        };
        if is_rebooted {
            self.on_reboot(id, node_id);
        }
        if has_changed {
            let is_right = (role == Role::Primary) == matches!(node_id, NodeId::Primary(_));
            let event = if is_right {
                log_event::PLUS_ROLE_CHANGE
            } else {
                log_event::MINUS_ROLE_CHANGE
            };
            let more = format!(" new reported role is {}", role.word());
            self.emit_node_event(event, id, node_id, &more);
        }
        if node_id == NodeId::Primary(id) && role == Role::Primary {
            self.add_reported_replicas(id, server_info.replicas);
        }
        if let NodeId::Replica(_, replica) = node_id {
            self.note_sync(id, replica);
            if !self.tilt.is_on() {
                self.check_replica(id, replica, role);
            }
        } else if !self.tilt.is_on() {
            self.unfence_primary(id);
            self.check_refusal(id);
        }
        self.to_review.insert(id);
    }

    fn on_reboot(&mut self, id: PrimaryId, node_id: NodeId) {
        self.emit_node_event(log_event::PLUS_REBOOT, id, node_id, "");
        let now = self.time();
        if let Some(primary) = self.primaries.get_mut(&id)
            && node_id == NodeId::Primary(id)
            && primary.settings.reboot_down_after > Micros(0)
        {
            primary.rebooted_at = Some(now);
        }
    }

    /// Starts watching the replicas that a primary lists in its INFO.
    fn add_reported_replicas(&mut self, id: PrimaryId, named: Vec<Address>) {
        for address in named {
            let Some(primary) = self.primaries.get(&id) else {
                return;
            };
            let replicas = primary
                .replicas
                .values()
                .map(|replica| &replica.node.address);
            let is_same = |known: &Address| self.host_cache.are_same(known, &address);
            let is_known = replicas.chain([&primary.node.address]).any(is_same);
            let is_readable = !address.is_name() || self.options.resolve_hostnames;
            if is_known || !is_readable || primary.replicas.len() >= REPLICAS_MAX {
                continue;
            }
            if let Some(replica) = self.add_replica(id, address) {
                let node_id = NodeId::Replica(id, replica);
                self.emit_node_event(log_event::PLUS_SLAVE, id, node_id, "");
                self.is_unsaved = true;
                self.maintain(node_id);
            }
        }
    }

    fn note_sync(&mut self, id: PrimaryId, replica: ReplicaId) {
        let Some(primary) = self.primaries.get_mut(&id) else {
            return;
        };
        let Some(replica) = primary.replicas.get_mut(&replica) else {
            return;
        };
        let server_info = &replica.node.server_info;
        let is_there = |follows: &Address| self.host_cache.are_same(follows, &primary.node.address);
        if server_info.is_primary_link_up
            && server_info.primary_address.as_ref().is_some_and(is_there)
        {
            replica.synced_run_id = Some(server_info.run_id.clone());
        }
    }

    /// Compares a replica's report with what it should do: advances the failover, or corrects the replica.
    fn check_replica(&mut self, id: PrimaryId, replica: ReplicaId, role: Role) {
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        match &primary.failover {
            Some(failover) if failover.awaits_promotion_of(replica) => {
                if role == Role::Primary {
                    self.on_promoted(id, replica);
                }
            }
            Some(failover) => {
                if let Some(promoted) = failover.promoted() {
                    self.update_reconf(id, replica, promoted);
                }
            }
            None => self.repair_replica(id, replica, role),
        }
    }

    /// Updates how far a replica has moved over to the new primary of a failover.
    fn update_reconf(&mut self, id: PrimaryId, replica: ReplicaId, promoted: ReplicaId) {
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let (Some(it), Some(new)) = (
            primary.replicas.get(&replica),
            primary.replicas.get(&promoted),
        ) else {
            return;
        };
        let server_info = &it.node.server_info;
        let target = &new.node.address;
        let is_there = |follows: &Address| self.host_cache.are_same(follows, target);
        let follows = server_info.role == Some(Role::Replica)
            && server_info.primary_address.as_ref().is_some_and(is_there);
        let (reconf, is_up, node_id) = (
            it.reconf,
            server_info.is_primary_link_up,
            NodeId::Replica(id, replica),
        );
        if let Reconf::Sent(at) = reconf
            && follows
        {
            self.set_reconf(id, replica, Reconf::InProgress(at));
            self.emit_node_event(log_event::PLUS_SLAVE_RECONF_INPROG, id, node_id, "");
        }
        if matches!(reconf, Reconf::Sent(_) | Reconf::InProgress(_)) && follows && is_up {
            self.set_reconf(id, replica, Reconf::Done);
            self.emit_node_event(log_event::PLUS_SLAVE_RECONF_DONE, id, node_id, "");
        }
    }

    /// Sends REPLICAOF to a replica that acts as a primary, follows another server, or is still fenced for a
    /// failover that is over.
    fn repair_replica(&mut self, id: PrimaryId, replica: ReplicaId, role: Role) {
        let now = self.time();
        let wait = Micros(self.timers.publish_period.0.saturating_mul(REPAIR_HELLOS));
        if !self.is_primary_stable(id) {
            return;
        }
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let Some(it) = primary.replicas.get(&replica) else {
            return;
        };
        let target = primary.node.address.clone();
        let has_settled_role =
            it.node.sdown_since.is_none() && now.minus(it.node.role_since) > wait;
        let may_repair = primary.may_repair(&it.node, now);
        let is_fenced = it.node.server_info.fenced_epoch.is_some();
        let follows = self.is_with_primary(primary, it);
        let event = match role {
            Role::Primary if has_settled_role && self.may_redirect(primary, it) => {
                log_event::PLUS_CONVERT_TO_SLAVE
            }
            Role::Replica if is_fenced && follows && may_repair => log_event::PLUS_FIX_SLAVE_CONFIG,
            Role::Replica if !follows && may_repair && self.may_redirect(primary, it) => {
                log_event::PLUS_FIX_SLAVE_CONFIG
            }
            _ => return,
        };
        let node_id = NodeId::Replica(id, replica);
        if self.send_replicaof(node_id, Some(&target)) {
            self.emit_node_event(event, id, node_id, "");
        }
    }

    /// Makes a primary serve again that is still fenced for a failover that is over.
    fn unfence_primary(&mut self, id: PrimaryId) {
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let is_free = primary.failover.is_none() && primary.may_repair(&primary.node, self.time());
        if primary.node.server_info.fenced_epoch.is_some() && is_free && self.is_primary_stable(id)
        {
            self.send_replicaof(NodeId::Primary(id), None);
        }
    }

    /// Whether the primary is up, has lately reported the role of a primary, and no failover is likely.
    fn is_primary_stable(&self, id: PrimaryId) -> bool {
        let (now, infos) = (self.time(), self.timers.info_period.0.saturating_mul(2));
        let Some(primary) = self.primaries.get(&id) else {
            return false;
        };
        let node = &primary.node;
        // The sentinel that got this one's vote may be replacing the primary right now.
        let limit = primary.settings.failover_timeout;
        if matches!(primary.next_failover, NextFailover::AfterAttempt(at) if now.minus(at) <= limit)
        {
            return false;
        }
        let is_up = node.sdown_since.is_none() && primary.odown_since.is_none();
        let is_known = node
            .info_received_at
            .is_some_and(|at| now.minus(at).0 < infos);
        is_up && is_known && node.role == Role::Primary
    }
}

impl Primary {
    /// Whether this sentinel may correct a node: its state is older than any failover can last, or it is
    /// fenced for a failover of this sentinel that is over.
    fn may_repair(&self, node: &Node, now: Micros) -> bool {
        node.server_info.fenced_epoch == Some(self.last_attempt_epoch)
            || now.minus(node.unchanged_since) > self.settings.failover_timeout
    }
}
