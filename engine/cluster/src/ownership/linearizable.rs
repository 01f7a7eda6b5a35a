//! Keeps a linearizable shard together: all its nodes follow one primary, which claims all its slots (decision 0038).
//!
//! Invariants: 1. a primary becomes a replica only of a node with a newer config epoch, so no nodes follow each other in a
//! circle; 2. it does so only when it has no slots left, or when that node is elected and so will find the rest in the slot
//! record; 3. only an operator changes the shard ID of a node; 4. an elected node takes only slots that it or another member
//! knows to be the shard's (see `shard_evidence`), and none that the shard has given up.

use super::Ownership;
use crate::bus::Leadership;
use crate::message::{Body, Header, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use crate::state::NodeState;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::SlotSet;
use dovetail_seam::log_event;

impl Ownership {
    /// Makes this elected node the primary, with all slots of its shard and the shard's newest config epoch.
    pub(crate) fn lead_shard(&mut self, state: &mut NodeState) {
        let slots = self.slots_of_mates(state);
        let me = state.table.me();
        let is_outbid = self.rival_epoch >= Some(me.config_epoch);
        if me.is_replica() || is_outbid || !slots.is_empty() {
            state.take_new_epoch();
            self.promote(state, slots);
        }
    }

    /// The slots of this shard that other nodes own.
    fn slots_of_mates(&self, state: &NodeState) -> SlotSet {
        let shard = state.table.my_shard();
        let mut slots = SlotSet::default();
        for (_, node) in state.table.others() {
            if node.shard == shard && node.has_slots() {
                slots.extend(node.slots.without(self.evidence.slots()).iter());
            }
        }
        slots.without(&self.disowned)
    }

    /// Forgets that former primaries of this shard own slots that the shard has given up. No successor takes these slots, so
    /// the old claims would otherwise hide that of the new owner.
    pub(crate) fn drop_disowned_of_mates(&mut self, state: &mut NodeState) {
        if self.disowned.is_empty() {
            return;
        }
        let shard = state.table.my_shard();
        let primary = state.table.shard_primary(ME);

        let mut slots = SlotSet::default();
        for (key, node) in state.table.others() {
            if node.has_slots() && node.shard == shard && Some(key) != primary {
                slots.extend(node.slots.common(&self.disowned).iter());
            }
        }
        let slots = slots.without(self.evidence.slots());
        if !slots.is_empty() {
            self.give_slots(state, &slots, None);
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
                _ => is_confirmed && is_newer && self.evidence.belongs(state, node),
            };
            node.shard == shard && node.moved_to.is_none() && node.is_primary() && is_wanted
        };
        let rivals = state.table.others().filter(is_rival);
        let Some((key, rival)) = rivals.max_by_key(|(_, node)| node.config_epoch) else {
            return;
        };

        let is_primary = me.is_primary();
        let is_elected = state.replication.leadership == Leadership::Elected(rival.id);
        // Without an election, a primary with slots steps down only after the rival has taken them. A replica follows the
        // rival as soon as the rival has any, or the present primary has none.
        if is_elected || !primary_has_slots || (!is_primary && rival.has_slots()) {
            self.follow(state, rival.id);
        } else if is_primary && !rival.is_down() {
            // The rival takes the remaining slots when it hears of them.
            state.send_heartbeat_to(key, Heartbeat::Pong);
        }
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

        let is_elected = state.replication.leadership == Leadership::Elected(node.id);
        self.evidence.on_named_shard(state, sender, header, former);
        if is_elected && header.primary.is_none() {
            self.report_missed_slots(state, sender);
        }
    }

    /// Tells the `elected` primary about slots of the shard that it has not taken, because it was down when they came to their
    /// owner. The message is an UPDATE that names its receiver as the owner. No other UPDATE does that.
    fn report_missed_slots(&self, state: &mut NodeState, elected: NodeKey) {
        let Some(node) = state.table.get(elected) else {
            return;
        };
        let missed = self.slots_of_mates(state).without(&node.slots);
        let missed = missed.without(&self.unclaimed);
        if missed.is_empty() || node.shard != state.table.my_shard() {
            return;
        }

        let report = Body::Update {
            config_epoch: node.config_epoch,
            owner: node.id,
            slots: missed.bits(),
        };
        state.send_to(elected, &report);
    }

    /// Takes the `missed` slots that another member has reported to this node, which it saw elected in `config_epoch`.
    pub(super) fn on_missed_slots(
        &mut self,
        state: &mut NodeState,
        config_epoch: u64,
        missed: &SlotSet,
    ) {
        let me = state.table.me();
        let is_elected = state.replication.leadership == Leadership::Elected(me.id);
        if !is_elected || me.is_replica() || me.config_epoch != config_epoch {
            return;
        }

        // The member can be the one that is outdated.
        let slots = self.vacant_slots(state, &missed.without(&self.disowned));
        if !slots.is_empty() {
            state.take_new_epoch();
            self.promote(state, slots);
        }
    }

    /// Notes that the node `id` is about to be removed from the cluster, which leaves its slots without an owner.
    pub(crate) fn note_removal(&mut self, state: &NodeState, id: NodeId) {
        let Some(node) = state.table.member(id) else {
            return;
        };
        let is_other_shard = node.shard != state.table.my_shard();
        if state.replication.is_linearizable && is_other_shard {
            self.orphaned
                .extend(node.slots.without(&self.unclaimed).iter());
        }
    }

    /// Keeps only the orphaned slots that the slot record has `listed`, and that none of its nodes has got since.
    pub(crate) fn limit_orphaned(&mut self, state: &mut NodeState, listed: &SlotSet) {
        let is_lost = |slot: &u16| {
            let owner = state.table.owner(*slot);
            owner.is_none_or(|owner| !state.table.are_one_shard(ME, owner))
        };
        let kept: SlotSet = self
            .orphaned
            .common(listed)
            .iter()
            .filter(is_lost)
            .collect();
        state.is_unsaved |= kept != self.orphaned;
        self.orphaned = kept;
    }

    /// The subset of `slots` that this primary can take if it learns that they are its shard's. Either no node claims them, or
    /// they are doubtful and their owner, which has this shard's ID, is not connected and so cannot settle the doubt.
    pub(crate) fn vacant_slots(&self, state: &NodeState, slots: &SlotSet) -> SlotSet {
        let is_vacant = |slot: &u16| match state.table.owner(*slot) {
            None => !self.orphaned.has(*slot),
            Some(ME) => false,
            Some(owner) => {
                let is_abandoned = self.evidence.slots().has(*slot)
                    && state.table.are_one_shard(ME, owner)
                    && !state.table.is(owner, Node::is_connected);
                is_abandoned || self.unclaimed.has(*slot)
            }
        };
        slots.iter().filter(is_vacant).collect()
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
        let slots = claimed
            .without(self.evidence.slots())
            .without(&self.disowned);
        if !slots.is_empty() {
            self.give_slots(state, &slots, Some(ME));
            let line = format!("leaves {} slots to this node, its successor", slots.len());
            state.log_node(log_event::CLUSTER_ROLE, sender, &line);
            state.announce();
        }
    }
}
