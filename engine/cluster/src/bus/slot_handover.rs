//! Slots that move from one primary to another as a whole, with all their keys. The servers move the keys; the bus makes
//! the new owner known.

use super::{ClusterBus, Refused};
use crate::message::Heartbeat;
use crate::node::{ME, Node};
use crate::node_id::NodeId;
use crate::slots::SlotSet;
use dovetail_base::Micros;

impl ClusterBus {
    /// Takes over slots whose owner has given them to this node.
    ///
    /// # Errors
    /// When this node is a replica.
    pub fn adopt_slots(&mut self, slots: &SlotSet) -> Result<(), Refused> {
        if self.world.table.me().is_replica() {
            return Err(Refused("A replica cannot own slots".to_owned()));
        }
        for slot in slots.iter() {
            self.ownership.give_slot(&mut self.world, slot, Some(ME));
        }
        // The other nodes accept the claim only if its epoch is newer than that of the former owner.
        self.world.take_new_epoch();
        self.world.note_change();
        self.world.announce();
        Ok(())
    }

    /// Notes the slots of other nodes whose keys are only copies here: the slots arrive as a whole, or this node has given
    /// them away. After a restart the server still knows that it may delete these keys.
    pub fn set_copied_slots(&mut self, slots: SlotSet) {
        self.ownership.set_copied(&mut self.world, slots);
    }

    /// The slots from [`Self::set_copied_slots`]. Some may belong to this node by now.
    #[must_use]
    pub fn copied_slots(&self) -> &SlotSet {
        self.ownership.slots_with_copies()
    }

    /// Confirms that this node keeps its slots, by taking a new epoch. The target of a move may have taken some over
    /// before it became unreachable: its claim must not win later.
    pub fn confirm_slots(&mut self) {
        // The target of the move has at most the next epoch, so this node skips that epoch.
        self.world.current_epoch += 1;
        self.world.take_new_epoch();
        self.world.is_changed = true;
        self.world.announce();
    }

    /// Whether a slot belongs to this node, also if the view does not show it yet.
    #[must_use]
    pub fn owns(&self, slot: u16) -> bool {
        self.world.table.owner(slot) == Some(ME)
    }

    /// Whether a slot belongs to another node, also if the view does not show it yet.
    #[must_use]
    pub fn has_other_owner(&self, slot: u16) -> bool {
        self.world.table.owner(slot).is_some_and(|key| key != ME)
    }

    /// Asks the node `id` at once which slots it owns. A later view shows the answer.
    pub fn ask(&mut self, id: NodeId) {
        if let Some(key) = self.world.table.find_member(id) {
            self.world.send_heartbeat_to(key, Heartbeat::Ping);
        }
    }

    /// Whether a node has answered a PING that was sent at this time or later.
    #[must_use]
    pub fn has_answered_since(&self, id: NodeId, since: Micros) -> bool {
        let node = self.world.table.member(id);
        node.is_some_and(|node| node.answered_ping.is_some_and(|sent| sent >= since))
    }

    /// The subset of `slots` that another node has claimed in the answer to a PING that was sent at this time or later.
    #[must_use]
    pub fn claimed_since(&self, slots: &SlotSet, since: Micros) -> SlotSet {
        let others = self.world.table.others().map(|(_, node)| node);
        let answered = others.filter(|node| node.answered_ping >= Some(since));
        let mut claimed = SlotSet::default();
        for owner in answered.filter(|node| !node.slots.is_empty()) {
            claimed.extend(owner.slots.common(slots).iter());
        }
        claimed.without(self.ownership.unclaimed_slots())
    }

    /// Whether a node does not answer this one, or the cluster agrees that it has failed.
    #[must_use]
    pub fn is_unreachable(&self, id: NodeId) -> bool {
        let node = self.world.table.member(id);
        node.is_none_or(Node::is_down)
    }
}
