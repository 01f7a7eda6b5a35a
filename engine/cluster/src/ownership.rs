//! Which primary owns a slot: the one that claims it with the highest config epoch.

use crate::bus::ClusterBus;
use crate::flags::{MessageFlags, NodeFlags};
use crate::host::BusEvent;
use crate::message::{Body, Header};
use crate::node::{ME, Node, NodeKey};
use crate::node_id::NodeId;
use crate::nodes_conf::OpenSlot;
use crate::slots::{SlotBits, slots_in};
use dovetail_base::Micros;
use std::collections::BTreeSet;

impl ClusterBus {
    /// The config epoch of a node, or of the primary that it copies.
    pub(crate) fn shard_epoch(&self, key: NodeKey) -> u64 {
        let primary = self.table.shard_primary(key).unwrap_or(key);
        self.table.get(primary).map_or(0, |node| node.config_epoch)
    }

    /// The slots that are being moved, as the line of this node names them.
    #[must_use]
    pub fn open_slots(&self) -> Vec<OpenSlot> {
        let migrating = self.migrating.iter().map(|open| (open, false));
        let importing = self.importing.iter().map(|open| (open, true));
        let open = migrating.chain(importing);
        let open = open.map(|((slot, other), is_importing)| OpenSlot {
            slot: *slot,
            other: *other,
            is_importing,
        });
        open.collect()
    }

    /// A header tells whether its sender is a primary.
    pub(crate) fn on_role(&mut self, sender: NodeKey, header: &Header<'_>) {
        let Some(node) = self.table.get_mut(sender) else {
            return;
        };
        // A node that copies itself would be a primary without a shard.
        if node.primary == header.primary || header.primary == Some(header.sender) {
            return;
        }
        if let Some(primary) = header.primary {
            // The new primary first gets what is its own, so that no slot is without an owner meanwhile.
            if let Some(key) = self.table.find_member(primary) {
                let has_slots = slots_in(header.slots).next().is_some();
                let is_newer = header.config_epoch > self.shard_epoch(key);
                if let Some(node) = self.table.get_mut(key).filter(|_| has_slots && is_newer)
                    && key != ME
                {
                    node.set_role(None);
                }
                self.apply_claim(key, header.config_epoch, header.slots);
                if let Some(node) = self.table.get_mut(key) {
                    node.set(NodeFlags::TAKES_REPLICAS, true);
                }
            }
            self.table.take_slots(sender);
            let former = self.table.get(sender).map(|node| node.id);
            let me = self.table.me();
            let mine = [Some(me.id), me.primary];
            for open in [&mut self.migrating, &mut self.importing] {
                // The other half of a move goes on with the node that has taken over. Within this shard, nothing is left to move.
                open.retain(|_, other| {
                    if Some(*other) == former {
                        *other = primary;
                        return !mine.contains(&Some(primary));
                    }
                    true
                });
            }
        }
        self.yield_epoch(sender, header);
        if let Some(node) = self.table.get_mut(sender) {
            node.set_role(header.primary);
            (self.is_unsaved, self.is_changed) = (true, true);
            let primary = header.primary.map(|id| {
                let node = self.table.find_member(id);
                let node = node.and_then(|key| self.table.get(key));
                node.map_or_else(|| id.to_string(), Node::name_and_address)
            });
            let line = match primary {
                Some(primary) => format!("is a replica of {primary} now"),
                None => "is a primary now".to_owned(),
            };
            self.log_node(BusEvent::Role, sender, &line);
        }
    }

    /// A replica of this node has become a primary. If both have the same epoch, the replica was elected in it, and this node has
    /// taken it without a vote. So the replica gets the slots: it has what clients have written since.
    fn yield_epoch(&mut self, replica: NodeKey, header: &Header<'_>) {
        let (me, node) = (self.table.me(), self.table.get(replica));
        let is_replaced = header.primary.is_none()
            && node.is_some_and(|node| node.primary == Some(me.id))
            && slots_in(header.slots).next().is_some();
        // The former primary of an elected node becomes its replica. An older message of it may arrive after that.
        let was_elected = me.config_epoch == self.last_vote_epoch;
        if is_replaced && !was_elected && me.config_epoch == header.config_epoch {
            self.table.me_mut().config_epoch = header.config_epoch.saturating_sub(1);
        }
    }

    /// A header tells which slots its sender owns, or those of the primary that it copies.
    pub(crate) fn on_claims(&mut self, sender: NodeKey, header: &Header<'_>) {
        let Some(claimant) = self.table.shard_primary(sender) else {
            return;
        };
        let Some(node) = self.table.get_mut(claimant) else {
            return;
        };
        let is_known =
            node.config_epoch >= header.config_epoch && node.slots.bits() == header.slots;
        if claimant == sender && node.config_epoch <= header.config_epoch {
            // The owner may have given them up, and claimed them again.
            self.unclaimed.remove_all(header.slots);
        }
        if !is_known && (claimant == sender || header.config_epoch > node.config_epoch) {
            self.apply_claim(claimant, header.config_epoch, header.slots);
            if claimant == sender {
                self.note_unclaimed(claimant, header.slots);
            }
        }
        if !is_known {
            self.correct(sender, claimant, header);
        }
        if claimant == sender {
            self.resolve_collision(sender, header.config_epoch);
        }
    }

    /// Slots that their owner has given up stay with it until another node claims them: the new owner may have been
    /// heard by others first.
    fn note_unclaimed(&mut self, owner: NodeKey, claimed: &SlotBits) {
        let Some(node) = self.table.get(owner) else {
            return;
        };
        for slot in node.slots.iter() {
            let is_claimed = claimed[usize::from(slot / 8)] >> (slot % 8) & 1 == 1;
            if !is_claimed {
                self.unclaimed.insert(slot);
            }
        }
    }

    /// Tells a node which of the slots that it claims belong to others.
    fn correct(&mut self, sender: NodeKey, claimant: NodeKey, header: &Header<'_>) {
        let mut owners = BTreeSet::new();
        for slot in slots_in(header.slots) {
            let owner = self.table.owner(slot).filter(|owner| *owner != claimant);
            let owner = owner.filter(|owner| self.shard_epoch(*owner) > header.config_epoch);
            owners.extend(owner);
        }
        for owner in owners {
            let Some(node) = self.table.get(owner) else {
                continue;
            };
            let (config_epoch, id, slots) = (node.config_epoch, node.id, node.slots.clone());
            let body = Body::Update {
                config_epoch,
                owner: id,
                slots: slots.bits(),
            };
            self.send_to(sender, &body, MessageFlags::default());
        }
    }

    /// Two primaries have the same config epoch. The one with the smaller name takes a new one.
    fn resolve_collision(&mut self, sender: NodeKey, epoch: u64) {
        let (me, node) = (self.table.me(), self.table.get(sender));
        let is_mine = me.is_primary()
            && me.config_epoch == epoch
            && node.is_some_and(|node| node.is_primary() && me.id < node.id);
        if is_mine {
            let epoch = self.take_new_epoch();
            let line =
                format!("Another primary has the same config epoch: this node has {epoch} now");
            self.host.log(BusEvent::Slots, &line);
        }
    }

    /// Another node knows this epoch.
    pub(crate) fn learn_epoch(&mut self, epoch: u64) {
        if epoch > self.current_epoch {
            self.current_epoch = epoch;
            self.is_unsaved = true;
        }
    }

    /// Gives the slots of this node a config epoch that is newer than all others.
    pub(crate) fn take_new_epoch(&mut self) -> u64 {
        self.current_epoch += 1;
        let epoch = self.current_epoch;
        self.table.me_mut().config_epoch = epoch;
        self.is_unsaved = true;
        epoch
    }

    /// Another node knows a newer owner of slots than this one.
    pub(crate) fn on_update(&mut self, owner: NodeId, config_epoch: u64, slots: &SlotBits) {
        let key = self.table.find_member(owner);
        let Some(key) = key.filter(|key| *key != ME) else {
            return;
        };
        let Some(node) = self.table.get_mut(key) else {
            return;
        };
        if node.config_epoch >= config_epoch {
            return;
        }
        if node.is_replica() {
            node.set_role(None);
            self.log_node(BusEvent::Role, key, "is a primary now");
        }
        self.learn_epoch(config_epoch);
        self.apply_claim(key, config_epoch, slots);
    }

    /// Gives a primary the slots that it claims, except those that somebody has claimed with a newer epoch.
    pub(crate) fn apply_claim(&mut self, claimant: NodeKey, epoch: u64, slots: &SlotBits) {
        let mine = self.table.shard_primary(ME);
        let Some(node) = self.table.get_mut(claimant) else {
            return;
        };
        if claimant == ME || !node.is_primary() {
            return;
        }
        if epoch > node.config_epoch {
            node.config_epoch = epoch;
            self.is_unsaved = true;
        }
        let (mut taken, mut taken_from_mine) = (0, 0);
        for slot in slots_in(slots) {
            let owner = self.table.owner(slot);
            let is_open = owner.is_none_or(|owner| {
                let former = self.table.get(owner).map_or(0, |owner| owner.config_epoch);
                owner == claimant || former < epoch || self.unclaimed.has(slot)
            });
            if !is_open {
                continue;
            }
            self.unclaimed.remove(slot);
            if owner == Some(claimant) {
                continue;
            }
            self.table.set_owner(slot, Some(claimant));
            match Some(claimant) == mine {
                // This replica may know already that the slot also leaves its primary again.
                true => self.importing.remove(&slot),
                false => {
                    if !owner.is_some_and(|owner| self.table.are_one_shard(owner, claimant)) {
                        self.forget_arrived(slot);
                    }
                    self.migrating.remove(&slot)
                }
            };
            taken += 1;
            taken_from_mine += u16::from(owner.is_some() && owner == mine);
        }
        if taken > 0 {
            (self.is_unsaved, self.is_changed) = (true, true);
            self.log_node(
                BusEvent::Slots,
                claimant,
                &format!("owns {taken} more slots"),
            );
        }
        if taken_from_mine > 0 {
            self.on_lost_slots(claimant, taken_from_mine);
        }
    }

    /// Another primary has taken slots from the shard of this node. If none is left, this node follows it.
    fn on_lost_slots(&mut self, to: NodeKey, lost: u16) {
        let mine = self
            .table
            .shard_primary(ME)
            .and_then(|key| self.table.get(key));
        let has_slots = mine.is_some_and(|node| !node.slots.is_empty());
        let Some(new) = self.table.get(to) else {
            return;
        };
        // After a failover the new primary has the slots of this shard only.
        let is_failover = new.slots.len() == lost;
        // But the last slot may be one that has moved to another shard meanwhile.
        let (new, shard) = (new.id, self.shard());
        let is_successor = |node: &Node| {
            node.is_primary() && !node.slots.is_empty() && shard.is_some() && node.shard == shard
        };
        let successor = (self.table.others())
            .find(|(_, node)| is_successor(node))
            .map(|(_, node)| node.id);
        let may_follow = successor.is_some() || is_failover || self.settings.allows_migration;
        if !has_slots && may_follow {
            self.follow(successor.unwrap_or(new));
        }
    }

    /// Makes this node a replica.
    pub(crate) fn follow(&mut self, primary: NodeId) {
        debug_assert_ne!(primary, self.table.me().id, "a node cannot copy itself");
        self.table.take_slots(ME);
        self.migrating.clear();
        self.importing.clear();
        (self.election, self.manual_failover) = (None, None);
        self.table.me_mut().set_role(Some(primary));
        (self.is_unsaved, self.is_changed) = (true, true);
        if let Some(key) = self.table.find_member(primary) {
            // This node is a replica that can replace the primary.
            if let Some(node) = self.table.get_mut(key) {
                node.set(NodeFlags::TAKES_REPLICAS, true);
            }
            self.log_node(BusEvent::Role, key, "is the primary of this node now");
        }
        // The primary can hand over to this node as soon as it knows about it.
        self.announce();
    }

    /// Whether the primary of this replica has said that it is about to own a slot.
    fn has_arrived(&self, slot: u16) -> bool {
        let primary = self.table.me().primary;
        primary.is_some() && self.importing.get(&slot).copied() == primary
    }

    /// Whether a node, or one that has replaced it, owns a slot.
    pub(crate) fn has_shard_of(&self, node: NodeId, slot: u16) -> bool {
        let node = self.table.find_member(node);
        let both = node.zip(self.table.owner(slot));
        both.is_some_and(|(node, owner)| self.table.are_one_shard(node, owner))
    }

    /// Another shard has taken a slot that was about to belong to the primary of this replica.
    fn forget_arrived(&mut self, slot: u16) {
        if self.has_arrived(slot) {
            self.importing.remove(&slot);
        }
    }

    /// Makes this node the primary of its shard, with an epoch that it has won or was told to take.
    pub(crate) fn take_over(&mut self) {
        let former = self.table.primary_of(ME);
        let slots = former.map(|former| self.table.take_slots(former));
        let mut slots = slots.unwrap_or_default();
        // The former primary has told its replicas that it owns these, but maybe nobody else. If this node has not heard it for
        // long, they may have gone back meanwhile.
        let longest = Micros(self.settings.node_timeout.0.saturating_mul(3));
        let is_recent = |at| self.time().minus(at) <= longest;
        if self.replication.last_contact.is_some_and(is_recent) {
            let open = self.importing.keys();
            slots.extend(open.copied().filter(|slot| self.has_arrived(*slot)));
        }
        // The shard keeps its name when its primary changes.
        let shard = self.shard();
        let me = self.table.me_mut();
        me.shard = shard;
        me.set_role(None);
        for slot in slots.iter() {
            self.table.set_owner(slot, Some(ME));
            self.unclaimed.remove(slot);
            self.importing.remove(&slot);
        }
        let table = &self.table;
        self.migrating
            .retain(|slot, _| table.owner(*slot) == Some(ME));
        (self.election, self.manual_failover) = (None, None);
        (self.is_unsaved, self.is_changed) = (true, true);
        let line = format!(
            "This node is a primary now, with {} slots and config epoch {}",
            self.table.me().slots.len(),
            self.table.me().config_epoch
        );
        self.host.log(BusEvent::Role, &line);
        self.announce();
    }
}
