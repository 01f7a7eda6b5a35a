//! Tells the nodes and slots of a linearizable shard from those that only carry its ID (decision 0038).
//!
//! A shard ID proves nothing. A Redis replica keeps it after CLUSTER RESET SOFT, and can then get other slots. The ID in the
//! table can also be outdated, because other nodes pass on a claim without the shard of the claimant.
//!
//! Invariants: 1. this node follows only a node that [belongs](ShardEvidence::belongs) to its shard, because it would replace its
//! keys with those of an outsider; 2. it takes no doubtful slot on its own, because it would serve that slot without its keys.

use crate::bus::CheckedMates;
use crate::message::Header;
use crate::node::{ME, Node, NodeKey};
use crate::nodes_conf::{ClusterRecord, NodeRecord};
use crate::state::NodeState;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::SlotSet;
use std::collections::BTreeSet;

/// The evidence that this node has about its linearizable shard.
#[derive(Debug, Default)]
pub(crate) struct ShardEvidence {
    /// The shard that the evidence is about. `None` unless this node is linearizable.
    shard: Option<NodeId>,
    /// The doubtful slots, which may not belong to the shard in which the table has their owners.
    slots: SlotSet,
    mates: CheckedMates,
    /// The nodes that have taken slots from this node's present primary, or from this node as a primary.
    heirs: BTreeSet<NodeId>,
}

impl ShardEvidence {
    pub(super) fn from_record(record: &ClusterRecord) -> Self {
        let shard = record.linearizable_shard;
        let slots = record.doubtful_slots.clone();

        // This node may have stopped after its primary was replaced, and before it could follow the successor.
        let is_heir = |node: &&NodeRecord| {
            shard.is_some() && node.shard == shard && !node.slots.without(&slots).is_empty()
        };
        let heirs = record.nodes.iter().filter(is_heir).map(|node| node.id);
        Self {
            shard,
            mates: CheckedMates::default(),
            heirs: heirs.collect(),
            slots,
        }
    }

    pub(crate) const fn shard(&self) -> Option<NodeId> {
        self.shard
    }

    pub(crate) const fn slots(&self) -> &SlotSet {
        &self.slots
    }

    pub(crate) fn set_mates(&mut self, mates: CheckedMates) {
        self.mates = mates;
    }

    /// Whether `node`, which has this shard's ID, has shown that it belongs to the shard. A member shows that in the election.
    /// A node that runs another program or mode belongs only as the shard's primary.
    pub(crate) fn belongs(&self, state: &NodeState, node: &Node) -> bool {
        let leads_shard = |primary: &Node| {
            let has_replaced_it = self.heirs.contains(&node.id) && !primary.has_slots();
            primary.id == node.id || primary.primary == Some(node.id) || has_replaced_it
        };
        self.mates.members.contains(&node.id)
            || state.table.my_shard_primary().is_some_and(leads_shard)
    }

    /// Starts over if this node has joined a shard or has become linearizable. It has not watched where the other primaries
    /// with the shard's ID got their slots, so these are doubtful.
    pub(crate) fn note_shard(&mut self, state: &mut NodeState) {
        let is_linearizable = state.replication.is_linearizable;
        let shard = state.table.my_shard().filter(|_| is_linearizable);
        if shard == self.shard {
            return;
        }
        self.shard = shard;
        self.mates = CheckedMates::default();
        self.heirs.clear();
        state.is_unsaved = true;

        let primary = state.table.shard_primary(ME);
        for (key, node) in state.table.others() {
            if shard.is_some() && node.shard == shard && Some(key) != primary {
                self.slots.extend(node.slots.iter());
            }
        }
    }

    /// Notes that this node has another primary, or has become one.
    pub(super) fn note_new_role(&mut self) {
        self.heirs.clear();
    }

    /// Notes that a claim has moved `slot` from its `former` owner to `claimant`. `my_primary` is this node or its primary.
    pub(super) fn note_new_owner(
        &mut self,
        state: &NodeState,
        slot: u16,
        former: Option<NodeKey>,
        claimant: NodeKey,
        my_primary: Option<NodeKey>,
    ) {
        if !state.replication.is_linearizable {
            return;
        }
        let Some(node) = state.table.get(claimant) else {
            return;
        };
        if former.is_some() && former == my_primary {
            self.heirs.insert(node.id);
        }

        // The slots of a node without a shard ID are judged when it names one.
        if node.shard.is_none() {
            return;
        }
        match former.filter(|former| state.table.are_one_shard(*former, claimant)) {
            None => self.slots.insert(slot),
            Some(ME) => self.slots.remove(slot),
            Some(_) => return,
        };
    }

    /// Notes that `sender` names its shard in the heartbeat with this `header`. The table had it in the `former` shard.
    pub(super) fn on_named_shard(
        &mut self,
        state: &mut NodeState,
        sender: NodeKey,
        header: &Header<'_>,
        former: Option<NodeId>,
    ) {
        let is_linearizable = state.replication.is_linearizable;
        let node = state.table.get(sender);
        let Some(node) = node.filter(|node| is_linearizable && node.has_slots()) else {
            return;
        };
        let is_unproven = node.shard == state.table.my_shard() && !self.belongs(state, node);
        let is_outsider = is_unproven && self.mates.foreign.contains(&node.id);

        // Of the slots that the table gives to a node that has moved, only those that it claims now are its new shard's.
        let has_moved = node.shard != former;
        let mut doubtful = self.slots.clone();
        if has_moved || is_outsider {
            doubtful.extend(node.slots.iter());
        }
        if !is_unproven && !doubtful.is_empty() {
            let confirmed = node.slots.common(&SlotSet::from_bits(header.slots));
            doubtful = doubtful.without(&confirmed);
        }

        // The primary goes on with its other slots, so the outsider has not replaced it.
        if is_outsider && state.table.my_primary().is_none_or(Node::is_connected) {
            self.heirs.remove(&node.id);
        }

        state.is_unsaved |= doubtful != self.slots;
        self.slots = doubtful;
    }
}
