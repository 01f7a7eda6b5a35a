//! What operators do with a cluster, by the subcommands of CLUSTER.
//!
//! Errors are the texts that clients get, without `ERR`.

use crate::bus::ClusterBus;
use crate::host::BusEvent;
use crate::node::{ME, Node, NodeKey};
use crate::node_id::NodeId;
use crate::nodes_conf::{NodeAddress, OpenSlot};
use crate::slots::{SLOTS, SlotSet};
use std::fmt;

/// Why a request is refused: the text for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused(pub String);

impl fmt::Display for Refused {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl std::error::Error for Refused {}

fn refuse<T>(why: impl Into<String>) -> Result<T, Refused> {
    Err(Refused(why.into()))
}

/// How a replica takes over on request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverMode {
    /// With all writes of its primary.
    Complete,
    /// With what it has, because the primary does not work.
    Force,
    /// Without asking the other primaries.
    Takeover,
}

/// What CLUSTER SETSLOT does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotChange {
    /// Its keys begin to move to this node.
    Migrating(NodeId),
    /// Its keys begin to arrive from this node.
    Importing(NodeId),
    /// Its keys do not move any more.
    Stable,
    /// It belongs to this node now.
    Owner(NodeId),
}

/// Members.
impl ClusterBus {
    /// CLUSTER MEET: takes the node at this address into the cluster.
    pub fn meet(&mut self, address: NodeAddress) {
        self.start_handshake(address, None);
    }

    /// CLUSTER FORGET: removes a node, and keeps it away for a while. The others do the same.
    ///
    /// # Errors
    /// When it is unknown, this node, or its primary.
    pub fn forget(&mut self, id: NodeId) -> Result<(), Refused> {
        if id == self.table.me().id {
            return refuse("I tried hard but I can't forget myself...");
        }
        let is_greeted = |(_, node): &(NodeKey, &Node)| node.id == id && !node.is_member();
        let greeted = self.table.others().find(is_greeted);
        if let Some((key, _)) = greeted {
            self.remove_node(key);
            return Ok(());
        }
        if self.table.find_member(id).is_none() && self.has_heard_of(id) {
            let until = self.time().plus(self.settings.forgotten_for);
            self.forgotten.insert(id, until);
            return Ok(());
        }
        let key = self.known(id)?;
        if self.table.me().primary == Some(id) {
            return refuse("Can't forget my master!");
        }
        let span = self.settings.forgotten_for;
        self.forgotten.insert(id, self.time().plus(span));
        self.log_node(BusEvent::Members, key, "was removed from the cluster");
        self.remove_node(key);
        self.news_of_removal = Some((id, span));
        self.announce();
        self.news_of_removal = None;
        Ok(())
    }

    /// Whether a node that is no member here is one elsewhere. The tools send FORGET to each node, and an error would stop
    /// them. But the news of the removal may have been faster, or the node had failed before this one joined.
    fn has_heard_of(&self, id: NodeId) -> bool {
        let mut others = self.table.others();
        self.forgotten.contains_key(&id)
            || self.unreached.contains_key(&id)
            || others.any(|(_, node)| node.expected == Some(id))
    }

    /// CLUSTER RESET: leaves the cluster. A hard reset also takes a new name, and forgets all epochs. Returns whether the
    /// node was a replica: the view may still show another role.
    ///
    /// # Errors
    /// When this is a primary with keys.
    pub fn reset(&mut self, is_hard: bool, has_keys: bool) -> Result<bool, Refused> {
        if self.table.me().is_primary() && has_keys {
            return refuse("CLUSTER RESET can't be called with master nodes containing keys");
        }
        for key in self.table.keys() {
            self.remove_node(key);
        }
        let was_replica = self.leave_primary();
        self.table.take_slots(ME);
        self.migrating.clear();
        self.importing.clear();
        (self.unclaimed, self.copied_slots) = (SlotSet::default(), SlotSet::default());
        self.forgotten.clear();
        self.unreached.clear();
        (self.election, self.manual_failover) = (None, None);
        if is_hard {
            let [id, shard] = [(); 2].map(|()| NodeId::random(&mut self.rng));
            self.table.rename(ME, id);
            let me = self.table.me_mut();
            (me.config_epoch, me.shard) = (0, Some(shard));
            (self.current_epoch, self.last_vote_epoch) = (0, 0);
        }
        (self.is_unsaved, self.is_changed) = (true, true);
        Ok(was_replica)
    }

    pub(crate) fn known(&self, id: NodeId) -> Result<NodeKey, Refused> {
        let key = self.table.find_member(id);
        key.ok_or_else(|| Refused(format!("Unknown node {id}")))
    }

    fn known_primary(&self, id: NodeId) -> Result<NodeKey, Refused> {
        let key = self.table.find_member(id);
        let key = key.ok_or_else(|| Refused(format!("I don't know about node {id}")))?;
        match self.table.get(key).is_some_and(Node::is_primary) {
            true => Ok(key),
            false => refuse("Target node is not a master"),
        }
    }
}

/// Roles and epochs.
impl ClusterBus {
    /// CLUSTER REPLICATE: copies this primary.
    ///
    /// # Errors
    /// When it is unknown, this node or a replica, or when this is a primary that is not empty.
    pub fn replicate(&mut self, id: NodeId, has_keys: bool) -> Result<(), Refused> {
        let key = self.known(id)?;
        let me = self.table.me();
        if key == ME {
            return refuse("Can't replicate myself");
        }
        if !self.table.get(key).is_some_and(Node::is_primary) {
            return refuse("I can only replicate a master, not a replica.");
        }
        if me.is_primary() && (!me.slots.is_empty() || has_keys) {
            return refuse("To set a master the node must be empty and without assigned slots.");
        }
        if me.primary != Some(id) {
            self.follow(id);
        }
        Ok(())
    }

    /// CLUSTER REPLICATE NO ONE: a replica becomes a primary without slots, in a shard of its own. Returns whether it was
    /// a replica.
    pub fn leave_primary(&mut self) -> bool {
        if self.table.me().is_primary() {
            return false;
        }
        let shard = NodeId::random(&mut self.rng);
        let me = self.table.me_mut();
        me.set_role(None);
        me.shard = Some(shard);
        (self.election, self.manual_failover) = (None, None);
        (self.is_unsaved, self.is_changed) = (true, true);
        self.log_node(BusEvent::Role, ME, "is a primary now, without slots");
        self.announce();
        true
    }

    /// CLUSTER FAILOVER: this replica replaces its primary.
    ///
    /// # Errors
    /// When this is no replica, or its primary does not answer and `mode` needs it.
    pub fn failover(&mut self, mode: FailoverMode) -> Result<(), Refused> {
        if self.table.me().is_primary() {
            return refuse("You should send CLUSTER FAILOVER to a replica");
        }
        let primary = self
            .table
            .primary_of(ME)
            .and_then(|key| self.table.get(key));
        let Some(primary) = primary else {
            return refuse("I'm a replica but my master is unknown to me");
        };
        let is_lost = primary.has_failed() || primary.link.is_none();
        match mode {
            FailoverMode::Complete if is_lost => {
                return refuse("Master is down or failed, please use CLUSTER FAILOVER FORCE");
            }
            FailoverMode::Complete if self.replication.last_contact.is_none() => {
                // Its primary would hold back writes in vain.
                return refuse(
                    "This replica has no copy of its master's data yet. Wait until master_link_status is up",
                );
            }
            FailoverMode::Complete => self.begin_manual_failover(true),
            FailoverMode::Force => self.begin_manual_failover(false),
            FailoverMode::Takeover => {
                self.take_new_epoch();
                self.take_over();
            }
        }
        Ok(())
    }

    /// CLUSTER SET-CONFIG-EPOCH: gives a new node its epoch.
    ///
    /// # Errors
    /// When it knows others already, or has an epoch.
    pub fn set_config_epoch(&mut self, epoch: u64) -> Result<(), Refused> {
        if self.table.len() > 1 {
            return refuse(
                "The user can assign a config epoch only when the node does not know any other node.",
            );
        }
        if self.table.me().config_epoch != 0 {
            return refuse("Node config epoch is already non-zero");
        }
        self.table.me_mut().config_epoch = epoch;
        self.current_epoch = self.current_epoch.max(epoch);
        self.is_unsaved = true;
        Ok(())
    }

    /// CLUSTER BUMPEPOCH: gives this node the highest config epoch. Returns it, and whether it is new.
    pub fn bump_epoch(&mut self) -> (u64, bool) {
        let own = self.table.me().config_epoch;
        let others = self.table.others().map(|(_, node)| node.config_epoch);
        let highest = others.max().unwrap_or(0);
        // An election in a newer epoch may be under way.
        match own > highest && own == self.current_epoch && own != 0 {
            true => (own, false),
            false => (self.take_new_epoch(), true),
        }
    }
}

/// Slots.
impl ClusterBus {
    /// CLUSTER ADDSLOTS: takes slots that nobody has.
    ///
    /// # Errors
    /// When one of them has an owner. Nothing has changed then.
    pub fn add_slots(&mut self, slots: &SlotSet) -> Result<(), Refused> {
        if let Some(busy) = slots.iter().find(|slot| self.table.owner(*slot).is_some()) {
            return refuse(format!("Slot {busy} is already busy"));
        }
        if self.table.me().is_replica() {
            return refuse("A replica cannot own slots");
        }
        for slot in slots.iter() {
            self.table.set_owner(slot, Some(ME));
            self.importing.remove(&slot);
            self.unclaimed.remove(slot);
        }
        (self.is_unsaved, self.is_changed) = (true, true);
        Ok(())
    }

    /// CLUSTER DELSLOTS: this node does not know any more who owns these slots.
    ///
    /// # Errors
    /// When one of them has no owner. Nothing has changed then.
    pub fn remove_slots(&mut self, slots: &SlotSet) -> Result<(), Refused> {
        if let Some(free) = slots.iter().find(|slot| self.table.owner(*slot).is_none()) {
            return refuse(format!("Slot {free} is already unassigned"));
        }
        for slot in slots.iter() {
            self.table.set_owner(slot, None);
            self.migrating.remove(&slot);
            self.unclaimed.remove(slot);
        }
        (self.is_unsaved, self.is_changed) = (true, true);
        Ok(())
    }

    /// CLUSTER FLUSHSLOTS: this node does not own any slot.
    pub fn remove_own_slots(&mut self) {
        let slots = self.table.take_slots(ME);
        for slot in slots.iter() {
            self.migrating.remove(&slot);
            self.unclaimed.remove(slot);
        }
        (self.is_unsaved, self.is_changed) = (true, true);
    }

    /// CLUSTER SETSLOT. `has_keys`: this server has keys in the slot.
    ///
    /// # Errors
    /// When the change contradicts what this node knows.
    pub fn set_slot(
        &mut self,
        slot: u16,
        change: SlotChange,
        has_keys: bool,
    ) -> Result<(), Refused> {
        if self.table.me().is_replica() {
            return match change {
                // The tools tell all nodes that were primaries when they began, and stop at an error. This one may have given
                // away its last slot since. The new owner tells it itself.
                SlotChange::Owner(id) if self.known_primary(id).is_ok() => Ok(()),
                _ => refuse("Please use SETSLOT only with masters."),
            };
        }
        if slot >= SLOTS {
            return refuse("Invalid or out of range slot");
        }
        let is_mine = self.table.owner(slot) == Some(ME);
        match change {
            SlotChange::Migrating(_) if !is_mine => {
                return refuse(format!("I'm not the owner of hash slot {slot}"));
            }
            SlotChange::Migrating(to) => {
                if self.known_primary(to)? == ME {
                    return refuse("Target node is myself");
                }
                self.migrating.insert(slot, to);
            }
            SlotChange::Importing(_) if is_mine => {
                return refuse(format!("I'm already the owner of hash slot {slot}"));
            }
            SlotChange::Importing(from) => {
                self.known_primary(from)?;
                self.importing.insert(slot, from);
                // The keys that come now exist nowhere else.
                self.copied_slots.remove(slot);
            }
            SlotChange::Stable => {
                self.migrating.remove(&slot);
                self.importing.remove(&slot);
            }
            SlotChange::Owner(id) => {
                let owner = self.known(id)?;
                if !self.table.get(owner).is_some_and(Node::is_primary) {
                    return refuse("Target node is not a master");
                }
                if is_mine && owner != ME && has_keys {
                    return refuse(format!(
                        "Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
                    ));
                }
                self.assign_slot(slot, owner);
            }
        }
        (self.is_unsaved, self.is_changed) = (true, true);
        Ok(())
    }

    /// Whether a change makes this primary the owner of a slot whose keys have arrived one by one.
    #[must_use]
    pub fn completes_import(&self, slot: u16, change: SlotChange) -> bool {
        let me = self.table.me();
        me.is_primary() && change == SlotChange::Owner(me.id) && self.importing.contains_key(&slot)
    }

    /// Makes this primary the owner of such a slot.
    ///
    /// # Errors
    /// When it does not arrive any more: another client has closed it, or this node is a replica now.
    pub fn complete_import(&mut self, slot: u16) -> Result<(), Refused> {
        if self.table.owner(slot) != Some(ME) && !self.importing.contains_key(&slot) {
            return refuse(format!(
                "Hash slot {slot} does not arrive any more: another client has closed it"
            ));
        }
        self.set_slot(slot, SlotChange::Owner(self.table.me().id), true)
    }

    /// What a replica notes when its primary executes CLUSTER SETSLOT: after a failover the move can go on. The
    /// owner of the slot itself tells that it has it. This node may hear that later, so it does not compare the change
    /// with the owners that it knows.
    pub fn follow_slot_change(&mut self, slot: u16, change: SlotChange) {
        let primary = self.table.me().primary;
        if primary.is_none() || slot >= SLOTS {
            return;
        }
        match change {
            SlotChange::Migrating(to) => {
                self.migrating.insert(slot, to);
                self.importing.remove(&slot);
            }
            SlotChange::Importing(from) => {
                self.importing.insert(slot, from);
                self.migrating.remove(&slot);
                self.copied_slots.remove(slot);
            }
            // The keys are here, but the others do not know it yet. If this node replaces its primary now, it owns the slot. A
            // replica that was away may hear this when the move is over, and others own the slot.
            SlotChange::Owner(owner) if Some(owner) == primary => {
                let source = self.importing.get(&slot).copied();
                if source.is_some_and(|id| id == owner || self.has_shard_of(id, slot)) {
                    self.importing.insert(slot, owner);
                } else {
                    self.importing.remove(&slot);
                }
            }
            _ => {
                self.migrating.remove(&slot);
                self.importing.remove(&slot);
            }
        }
        (self.is_unsaved, self.is_changed) = (true, true);
    }

    /// A replica hears all open slots of its primary. Those that it has noted before may be closed.
    pub fn follow_open_slots(&mut self, open: &[OpenSlot]) {
        if self.table.me().is_primary() || self.open_slots() == open {
            return;
        }
        self.migrating.clear();
        self.importing.clear();
        for open in open.iter().filter(|open| open.slot < SLOTS) {
            let change = match open.is_importing {
                true => SlotChange::Importing(open.other),
                false => SlotChange::Migrating(open.other),
            };
            self.follow_slot_change(open.slot, change);
        }
        (self.is_unsaved, self.is_changed) = (true, true);
    }

    fn assign_slot(&mut self, slot: u16, owner: NodeKey) {
        let was_mine = self.table.set_owner(slot, Some(owner)) == Some(ME);
        self.unclaimed.remove(slot);
        let is_import = self.importing.remove(&slot).is_some();
        if owner == ME {
            if is_import {
                // The others accept the claim only with a newer epoch than that of the former owner.
                self.bump_epoch();
                self.announce();
            }
            return;
        }
        self.migrating.remove(&slot);
        let is_emptied = was_mine && self.table.me().slots.is_empty();
        if let Some(id) = self.table.get(owner).map(|node| node.id)
            && is_emptied
            && self.settings.allows_migration
        {
            self.follow(id);
        }
    }
}

/// The file, and what the server shows about others.
impl ClusterBus {
    /// CLUSTER SAVECONFIG: writes the file now, and waits for it: the reply tells whether that has succeeded.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn save_now(&mut self) -> Result<(), Refused> {
        // The operator may have removed the file.
        self.saves.lasting.clear();
        match self.save() {
            true => Ok(()),
            false => refuse("error saving the cluster node config: see the log of the server"),
        }
    }

    /// How much of the replication stream a node had when it was last heard of.
    #[must_use]
    pub fn offset_of(&self, id: NodeId) -> Option<u64> {
        Some(self.table.get(self.table.find_member(id)?)?.offset)
    }
}
