//! Keeps a linearizable shard together: all its nodes follow one primary, which claims all its slots (decision 0040).
//!
//! Invariants: 1. a primary becomes a replica only of a node with a newer config epoch, so no nodes follow each other in a
//! circle; 2. it does so only when it has no slots left, because no slot record would restore those that have never moved;
//! 3. only an operator changes the shard ID of a node; 4. an elected node takes only slots that are known to be its shard's,
//! because it would serve those of another shard without their keys.

use super::Ownership;
use crate::bus::Leadership;
use crate::flags::NodeFlags;
use crate::message::{Header, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use crate::state::NodeState;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::SlotSet;
use dovetail_seam::log_event;

impl Ownership {
    /// Makes this elected node the primary, with all slots of its shard and the shard's newest config epoch.
    pub(crate) fn lead_shard(&mut self, state: &mut NodeState) {
        let shard = state.table.my_shard();
        let mut slots = SlotSet::default();
        for (_, node) in state.table.others() {
            if node.shard == shard && node.has_slots() {
                slots.extend(node.slots.without(&self.doubtful).iter());
            }
        }

        let me = state.table.me();
        let is_outbid = self.rival_epoch >= Some(me.config_epoch);
        if me.is_replica() || is_outbid || !slots.is_empty() {
            state.take_new_epoch();
            self.promote(state, slots);
        }
    }

    /// Follows the elected primary of this shard, or without one the primary with the newest config epoch. Two primaries
    /// would split the votes of the replicas.
    pub(crate) fn follow_newest(&mut self, state: &mut NodeState) {
        let shard = state.table.my_shard();
        if !state.replication.is_linearizable || shard.is_none() {
            return;
        }

        // Decide nothing until the primary has sent its shard ID. A PING asks for it.
        if let Some(primary) = state.table.primary_of(ME)
            && state.table.is(primary, Node::owes_shard_id)
        {
            state.send_heartbeat_to(primary, Heartbeat::Ping);
            return;
        }

        // `moved_to` is set for a primary that has joined another shard. Its slots are no longer this shard's.
        let present = state.table.my_shard_primary();
        let has_left = present.is_some_and(|node| node.moved_to.is_some());
        let primary_has_slots = !has_left && present.is_some_and(Node::has_slots);
        let epoch = state.table.shard_epoch(ME);
        let me = state.table.me();

        let is_rival = |(_, node): &(NodeKey, &Node)| {
            // The node itself must have named this shard in its current epoch. If that epoch is known only from
            // other nodes, the node may have won it in another shard.
            let is_confirmed = node.shard_confirmed_in >= node.config_epoch;
            let is_newer = has_left || node.config_epoch > epoch;
            let is_wanted = match state.replication.leadership {
                Leadership::Elected(elected) if elected != node.id => false,
                Leadership::Elected(elected) if me.is_replica() => me.primary != Some(elected),
                _ => is_confirmed && is_newer && !self.has_only_doubtful_slots(node),
            };
            node.shard == shard && node.moved_to.is_none() && node.is_primary() && is_wanted
        };
        let rivals = state.table.others().filter(is_rival);
        let Some((key, rival)) = rivals.max_by_key(|(_, node)| node.config_epoch) else {
            return;
        };

        let is_primary = me.is_primary();
        // A primary with slots steps down only after the rival has taken them. A replica follows the rival as soon
        // as the rival has any, or the present primary has none.
        if !primary_has_slots || (!is_primary && rival.has_slots()) {
            self.follow(state, rival.id);
        } else if is_primary && !rival.is_down() {
            // The rival takes the remaining slots when it hears of them.
            state.send_heartbeat_to(key, Heartbeat::Pong);
        }
    }

    /// The slots whose owners have not named their shards since they got them.
    pub(crate) const fn doubtful_slots(&self) -> &SlotSet {
        &self.doubtful
    }

    /// Whether `node` has slots, and none of them is known to belong to the shard that it names.
    pub(crate) fn has_only_doubtful_slots(&self, node: &Node) -> bool {
        node.has_slots() && node.slots.without(&self.doubtful).is_empty()
    }

    /// Whether `node`, which has sent this `header`, may have this shard's ID without belonging to the shard. For example, a
    /// Redis replica keeps the ID after CLUSTER RESET SOFT. A foreign node that has replaced the primary does belong to it.
    fn may_be_outsider(&self, state: &NodeState, node: &Node, header: &Header<'_>) -> bool {
        // Only Valkey and Dovetail nodes set `LIGHT_PUBLISH`.
        let is_redis = !header.flags.intersects(NodeFlags::LIGHT_PUBLISH);
        let is_foreign = is_redis || self.foreign_mates.contains(&node.id);
        let shard = state.table.my_shard();
        let is_other_owner = |(_, other): (NodeKey, &Node)| {
            other.id != node.id && other.shard == shard && other.has_slots()
        };

        is_foreign
            && node.shard == shard
            && state.table.me().primary != Some(node.id)
            && state.table.iter().any(is_other_owner)
    }

    /// Notes that a claim has moved `slot` from its `former` owner to `claimant`. Other nodes pass such claims on without
    /// the shard of the claimant, which may have won them after it has moved to another shard.
    pub(super) fn note_new_owner(
        &mut self,
        state: &NodeState,
        slot: u16,
        former: Option<NodeKey>,
        claimant: NodeKey,
    ) {
        let has_shard = state.table.is(claimant, |node| node.shard.is_some());
        if !state.replication.is_linearizable || !has_shard {
            return;
        }

        match former.filter(|former| state.table.are_one_shard(*former, claimant)) {
            None => self.doubtful.insert(slot),
            Some(ME) => self.doubtful.remove(slot),
            Some(_) => return,
        };
    }

    /// Notes that `sender` names its shard in the heartbeat with this `header`. The table had it in the `former` shard.
    pub(crate) fn on_named_shard(
        &mut self,
        state: &mut NodeState,
        sender: NodeKey,
        header: &Header<'_>,
        former: Option<NodeId>,
    ) {
        let Some(node) = state.table.get(sender) else {
            return;
        };
        if node.shard == state.table.my_shard() && header.primary != Some(state.table.me().id) {
            self.rival_epoch = self.rival_epoch.max(Some(header.config_epoch));
        }

        // Of the slots that the table gives to a node that has moved, only those that it claims now are its new shard's.
        let has_moved = state.replication.is_linearizable && node.shard != former;
        if !node.has_slots() || (!has_moved && self.doubtful.is_empty()) {
            return;
        }
        let mut doubtful = self.doubtful.clone();
        if has_moved {
            doubtful.extend(node.slots.iter());
        }
        if !self.may_be_outsider(state, node, header) {
            let confirmed = node.slots.common(&SlotSet::from_bits(header.slots));
            doubtful = doubtful.without(&confirmed);
        }

        state.is_unsaved |= doubtful != self.doubtful;
        self.doubtful = doubtful;
    }

    /// Takes the slots of `sender` if it is an older primary of this shard. The heartbeat with this `header` must itself have
    /// named the shard: the slots of another shard would be served without their keys.
    pub(crate) fn on_shard_mate(
        &mut self,
        state: &mut NodeState,
        sender: NodeKey,
        header: &Header<'_>,
    ) {
        let me = state.table.me();
        let is_older = header.primary.is_none() && header.config_epoch < me.config_epoch;
        let is_successor = state.replication.is_linearizable && me.is_primary() && is_older;
        if !is_successor {
            return;
        }
        let Some(node) = state.table.get(sender) else {
            return;
        };

        let claimed = node.slots.common(&SlotSet::from_bits(header.slots));
        let slots = claimed.without(&self.doubtful);
        if !slots.is_empty() {
            self.give_slots(state, &slots, Some(ME));
            let line = format!("leaves {} slots to this node, its successor", slots.len());
            state.log_node(log_event::CLUSTER_ROLE, sender, &line);
            state.announce();
        }
    }
}
