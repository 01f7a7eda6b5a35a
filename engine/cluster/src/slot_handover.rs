//! Slots that move from one primary to another as a whole, with all their keys. The servers move the keys; the bus makes
//! the new owner known.

use crate::admin::Refused;
use crate::bus::ClusterBus;
use crate::links::LinkId;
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
        if self.table.me().is_replica() {
            return Err(Refused("A replica cannot own slots".to_owned()));
        }
        for slot in slots.iter() {
            self.table.set_owner(slot, Some(ME));
            self.migrating.remove(&slot);
            self.importing.remove(&slot);
            self.unclaimed.remove(slot);
        }
        // The others accept the claim only with a newer epoch than that of the former owner.
        self.take_new_epoch();
        (self.is_unsaved, self.is_changed) = (true, true);
        self.announce();
        Ok(())
    }

    /// Notes the slots of other nodes whose keys are only copies here: the slots arrive as a whole, or this node has given
    /// them away. After a restart the server still knows that it may delete these keys.
    pub fn set_copied_slots(&mut self, slots: SlotSet) {
        if self.copied_slots != slots {
            self.copied_slots = slots;
            self.is_unsaved = true;
        }
    }

    /// These slots. Some may belong to this node by now.
    #[must_use]
    pub fn copied_slots(&self) -> &SlotSet {
        &self.copied_slots
    }

    /// This node keeps its slots. Another one had the permission to take some over, and may have done so, but no node has
    /// heard of it since: its claim must not count later.
    pub fn confirm_slots(&mut self) {
        // That node has at most the next epoch.
        self.current_epoch += 1;
        self.take_new_epoch();
        self.is_changed = true;
        self.announce();
    }

    /// Whether a slot belongs to this node, also if the view does not show it yet.
    #[must_use]
    pub fn owns(&self, slot: u16) -> bool {
        self.table.owner(slot) == Some(ME)
    }

    /// Whether a slot belongs to another node, also if the view does not show it yet.
    #[must_use]
    pub fn has_other_owner(&self, slot: u16) -> bool {
        self.table.owner(slot).is_some_and(|key| key != ME)
    }

    /// Asks a node at once what it owns. The view shows the answer.
    pub fn ask(&mut self, id: NodeId) {
        let node = self.table.find_member(id);
        let link = node.and_then(|key| self.table.get(key)?.link);
        if let Some(ticket) = link {
            self.send_heartbeat(LinkId::Outbound(ticket), Heartbeat::Ping);
        }
    }

    /// Whether a node has answered a PING that was sent at this time or later.
    #[must_use]
    pub fn has_answered_since(&self, id: NodeId, since: Micros) -> bool {
        let node = self.table.find_member(id);
        let node = node.and_then(|key| self.table.get(key));
        node.is_some_and(|node| node.answered_ping.is_some_and(|sent| sent >= since))
    }

    /// Those of some slots that another node has claimed in the answer to a PING that was sent at this time or later.
    #[must_use]
    pub fn claimed_since(&self, slots: &SlotSet, since: Micros) -> SlotSet {
        let others = self.table.others().map(|(_, node)| node);
        let answered = others.filter(|node| node.answered_ping >= Some(since));
        let mut claimed = SlotSet::default();
        for owner in answered.filter(|node| !node.slots.is_empty()) {
            claimed.extend(owner.slots.common(slots).iter());
        }
        claimed.without(&self.unclaimed)
    }

    /// Whether a node does not answer this one, or the cluster agrees that it has failed.
    #[must_use]
    pub fn is_unreachable(&self, id: NodeId) -> bool {
        let node = self.table.find_member(id);
        let node = node.and_then(|key| self.table.get(key));
        node.is_none_or(Node::is_down)
    }
}
