//! The interface for the election of a linearizable shard, which the server runs with the other nodes of the shard.
//!
//! Shape: the bus says which nodes are in the shard, and passes on an operator's request for a failover. The server reports
//! the outcome as a [`Leadership`]. The elected node claims the shard's slots in a new config epoch, without asking the other
//! primaries, and the rest of the shard follows that claim (decision 0038).

use super::ClusterBus;
use crate::node::Node;
use crate::pings;
use dovetail_base::Micros;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::SlotSet;
use std::net::SocketAddr;

/// Whether the cluster's primaries or the shard's own members choose this shard's primary, and the outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leadership {
    /// The primaries of the cluster vote, as in Redis. The shard is not linearizable, or not yet.
    #[default]
    ByPrimaries,
    /// The shard elects its primary, and has none at this moment.
    Searching,
    /// The search has lasted, so this node is probably on the minority side of its shard.
    CutOff,
    /// The shard has elected this node, which can be the reporting node itself.
    Elected(NodeId),
}

/// Another node of this node's shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardMate {
    /// Its node ID.
    pub id: NodeId,
    /// Where it accepts commands.
    pub address: SocketAddr,
    /// Whether it is a primary that has slots of this shard, or that this node replicates.
    pub is_leading: bool,
}

/// What the heartbeats of the election have shown about the [`ShardMate`]s. The others are down, or have not answered yet.
#[derive(Debug, Default)]
pub struct CheckedMates {
    /// The nodes that currently answer as members of this shard.
    pub members: Vec<NodeId>,
    /// The nodes that run another program or another `replication-mode`.
    pub foreign: Vec<NodeId>,
}

impl ClusterBus {
    /// The ID of this node's shard. `None` on a replica whose primary has not announced one.
    #[must_use]
    pub fn known_shard(&self) -> Option<NodeId> {
        self.state.table.my_shard_primary()?.shard
    }

    /// The other nodes of this node's shard whose addresses are known, with their ports for TLS if `uses_tls`.
    #[must_use]
    pub fn shard_mates(&self, uses_tls: bool) -> Vec<ShardMate> {
        let Some(shard) = self.known_shard() else {
            return Vec::new();
        };
        let my_primary = self.state.table.me().primary;

        let describe = |node: &Node| {
            let port = crate::describe::view_of(&self.state, node).port(uses_tls);
            let has_our_slots =
                node.has_slots() && self.ownership.evidence.belongs(&self.state, node);
            Some(ShardMate {
                id: node.id,
                address: SocketAddr::new(node.address.ip?, port),
                is_leading: node.is_primary() && (has_our_slots || my_primary == Some(node.id)),
            })
        };
        let nodes = self.state.table.others().map(|(_, node)| node);
        let mates = nodes.filter(|node| node.shard == Some(shard) && node.moved_to.is_none());
        mates.filter_map(describe).collect()
    }

    /// Notes which of the [`Self::shard_mates`] are members. A shard ID alone does not make a node's slots this shard's.
    pub fn set_checked_mates(&mut self, mates: CheckedMates) {
        self.ownership.evidence.set_mates(mates);
    }

    /// The subset of `slots` that this primary can claim without taking them from a node that serves them.
    #[must_use]
    pub fn vacant_slots(&self, slots: &SlotSet) -> SlotSet {
        self.ownership.vacant_slots(&self.state, slots)
    }

    /// Notes the slots that this shard has given up, according to its slot record. This node takes them from no other member.
    pub fn set_disowned_slots(&mut self, slots: SlotSet) {
        self.ownership.disowned = slots;
    }

    /// The slots of this shard that a node of another shard had taken when an operator removed that node. They are saved, and
    /// are not [vacant](Self::vacant_slots).
    #[must_use]
    pub const fn orphaned_slots(&self) -> &SlotSet {
        &self.ownership.orphaned
    }

    /// Limits [`Self::orphaned_slots`] to the slots that the slot record has `listed` as added or released. Call it for each new view
    /// and each new record, because the bus begins with all slots of the removed node.
    pub fn limit_orphaned_slots(&mut self, listed: &SlotSet) {
        self.ownership.limit_orphaned(&mut self.state, listed);
    }

    /// The slots that this node owns and is not migrating key by key, even if the view does not show them yet.
    #[must_use]
    pub fn stable_slots(&self) -> SlotSet {
        let open = self.ownership.list_open();
        let open: SlotSet = open.iter().map(|open| open.slot).collect();
        self.state.table.me().slots.without(&open)
    }

    /// The subset of `slots` whose owners are in other shards.
    #[must_use]
    pub fn slots_of_other_shards(&self, slots: &SlotSet) -> SlotSet {
        let mut found = SlotSet::default();
        for owner in self.owners_in_other_shards() {
            found.extend(owner.slots.common(slots).iter());
        }
        found
    }

    /// The subset of `slots` that another shard serves: their owner has answered a PING sent at `since` or later, and its claim
    /// is not provisional. Sends a PING to the owners that have not answered yet.
    pub fn check_other_shards(&mut self, slots: &SlotSet, since: Micros) -> SlotSet {
        let mut served = SlotSet::default();
        let mut unasked = Vec::new();
        for owner in self.owners_in_other_shards() {
            let claimed = owner.slots.common(slots);
            let has_answered = owner.answered_ping >= Some(since);
            if has_answered && !owner.is_provisional {
                served.extend(claimed.iter());
            } else if !has_answered && !claimed.is_empty() && owner.ping_sent_at.is_none() {
                unasked.push(owner.id);
            }
        }

        for id in unasked {
            self.ask(id);
        }
        served.without(self.ownership.unclaimed_slots())
    }

    fn owners_in_other_shards(&self) -> impl Iterator<Item = &Node> {
        let shard = self.state.table.my_shard();
        let nodes = self.state.table.others().map(|(_, node)| node);
        nodes.filter(move |node| node.has_slots() && node.shard != shard)
    }

    /// Whether the node `id` is a member of the cluster, as far as this node knows.
    #[must_use]
    pub fn knows(&self, id: NodeId) -> bool {
        self.state.table.find_member(id).is_some()
    }

    /// The node that this one replicates, even if the view does not show it yet.
    #[must_use]
    pub fn my_primary(&self) -> Option<NodeId> {
        self.state.table.me().primary
    }

    /// Makes this node the primary of its shard, with all the shard's slots. Call it as long as the node is elected, because
    /// a former primary can come back with a newer config epoch.
    pub fn lead_shard(&mut self) {
        self.ownership.lead_shard(&mut self.state);
    }

    /// Asks the node `id` for its role and slots at once. Replaces a connection that has been silent for `patience`.
    pub fn probe(&mut self, id: NodeId, patience: Micros) {
        if let Some(key) = self.state.table.find_member(id) {
            pings::probe(&mut self.state, key, patience);
        }
    }

    /// Returns a time, once, if a manual failover wants the shard to elect this node before then.
    pub const fn take_claim(&mut self) -> Option<Micros> {
        self.state.failover.take_claim()
    }

    /// Whether this node has lost contact with the majority of its linearizable shard, so that its view may be outdated.
    #[must_use]
    pub fn is_cut_off_from_shard(&self) -> bool {
        self.state.replication.leadership == Leadership::CutOff
    }
}
