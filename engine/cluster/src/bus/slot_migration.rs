//! Changes the owner of slots that migrate as a whole, not key by key with MIGRATE. The servers transfer the keys; the
//! bus announces the new owner.

use super::{ClusterBus, Refused};
use crate::message::Heartbeat;
use crate::node::{ME, Node};
use dovetail_base::Micros;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::SlotSet;

impl ClusterBus {
    /// Takes over slots whose owner has given them to this node.
    ///
    /// # Errors
    /// When this node is a replica.
    pub fn adopt_slots(&mut self, slots: &SlotSet) -> Result<(), Refused> {
        self.claim_slots(slots)?;
        // The other nodes accept the claim only if its epoch is newer than that of the former owner.
        self.state.take_new_epoch();
        self.state.announce();
        Ok(())
    }

    /// Records the slots of other nodes for which this server holds only copies of the keys: slots that are being
    /// moved here, or were moved away. They are saved, so that the server may delete these keys even after a
    /// restart.
    pub fn set_copied_slots(&mut self, slots: SlotSet) {
        self.ownership.set_copied(&mut self.state, slots);
    }

    /// The slots that [`Self::set_copied_slots`] has recorded. This node may have become the owner of some since.
    #[must_use]
    pub fn copied_slots(&self) -> &SlotSet {
        self.ownership.slots_with_copies()
    }

    /// Records the nodes that may take over slots of this one at any time, with these slots. They are saved, so that the
    /// server still waits for the outcome after a restart.
    pub fn set_granted_slots(&mut self, grants: Vec<(NodeId, SlotSet)>) {
        self.state.is_unsaved |= self.ownership.granted_slots != grants;
        self.ownership.granted_slots = grants;
    }

    /// The nodes and slots that [`Self::set_granted_slots`] has recorded.
    #[must_use]
    pub fn granted_slots(&self) -> &[(NodeId, SlotSet)] {
        &self.ownership.granted_slots
    }

    /// Takes a new config epoch, so that this node keeps its slots. The target of a migration may have claimed some of
    /// them before an operator removed it, and that claim must not win later.
    pub fn confirm_slots(&mut self) {
        // Skip one epoch: the target of the migration may have taken the next one for its claim.
        self.state.current_epoch += 1;
        self.state.take_new_epoch();
        self.state.is_changed = true;
        self.state.announce();
    }

    /// Whether this node owns `slot`, even if the view does not show it yet.
    #[must_use]
    pub fn owns(&self, slot: u16) -> bool {
        self.state.table.owner(slot) == Some(ME)
    }

    /// Whether another node owns `slot`, even if the view does not show it yet.
    #[must_use]
    pub fn has_other_owner(&self, slot: u16) -> bool {
        self.state.table.owner(slot).is_some_and(|key| key != ME)
    }

    /// Whether the owner of `slot` is the node `id`, or another node of its shard.
    #[must_use]
    pub fn is_owned_by_shard_of(&self, id: NodeId, slot: u16) -> bool {
        let table = &self.state.table;
        match (table.find_member(id), table.owner(slot)) {
            (Some(node), Some(owner)) => table.are_one_shard(node, owner),
            _ => false,
        }
    }

    /// Whether the node `id` has not answered the latest PING yet.
    #[must_use]
    pub fn awaits_pong(&self, id: NodeId) -> bool {
        let node = self.state.table.member(id);
        node.is_some_and(|node| node.ping_sent_at.is_some())
    }

    /// Asks the node `id` at once which slots it owns. A later view shows the answer.
    pub fn ask(&mut self, id: NodeId) {
        if let Some(key) = self.state.table.find_member(id) {
            self.state.send_heartbeat_to(key, Heartbeat::Ping);
        }
    }

    /// When this node sent the latest PING that the node `id` has answered.
    #[must_use]
    pub fn answered_ping(&self, id: NodeId) -> Option<Micros> {
        self.state.table.member(id)?.answered_ping
    }

    /// The subset of `slots` that another node has claimed in its answer to a PING sent at `since` or later.
    #[must_use]
    pub fn claimed_since(&self, slots: &SlotSet, since: Micros) -> SlotSet {
        let others = self.state.table.others().map(|(_, node)| node);
        let answered = others.filter(|node| node.answered_ping >= Some(since));
        let mut claimed = SlotSet::default();
        for owner in answered.filter(|node| node.has_slots()) {
            claimed.extend(owner.slots.common(slots).iter());
        }
        claimed.without(self.ownership.unclaimed_slots())
    }

    /// Whether the node `id` is known to run Redis.
    #[must_use]
    pub fn runs_redis(&self, id: NodeId) -> bool {
        let node = self.state.table.member(id);
        node.is_some_and(|node| node.runs_redis)
    }

    /// Whether the node `id` is suspected (PFAIL) or has failed (FAIL).
    #[must_use]
    pub fn is_unreachable(&self, id: NodeId) -> bool {
        let node = self.state.table.member(id);
        node.is_none_or(Node::is_down)
    }
}
