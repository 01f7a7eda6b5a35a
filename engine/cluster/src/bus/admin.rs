//! The subcommands of CLUSTER with which operators change a cluster.
//!
//! Errors are the texts that clients get, without `ERR`.

use super::ClusterBus;
use crate::failover::{begin_failover_after_sync, begin_forced_failover, claim_shard};
use crate::members::Members;
use crate::node::{ME, Node, NodeKey};
use crate::nodes_conf::{NodeAddress, OpenSlot};
use crate::ownership::{Ownership, SlotChange};
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::{SLOTS, SlotSet};
use dovetail_seam::log_event;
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

/// The mode of CLUSTER FAILOVER.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverMode {
    /// The default: the replica first waits until it has all writes of its primary.
    Complete,
    /// FORCE: the replica starts an election with the data that it has, without waiting for its primary.
    Force,
    /// TAKEOVER: the replica becomes the primary without an election.
    Takeover,
}

impl ClusterBus {
    /// CLUSTER MEET: takes the node at this address into the cluster.
    pub fn meet(&mut self, address: NodeAddress) {
        Members::meet(&mut self.state, address, None, None);
    }

    /// CLUSTER FORGET: removes a node, and bans it for a while. The other nodes remove and ban it, too.
    ///
    /// # Errors
    /// When `id` is unknown, or names this node or its primary.
    pub fn forget(&mut self, id: NodeId) -> Result<(), Refused> {
        if id == self.state.table.me().id {
            return refuse("I tried hard but I can't forget myself...");
        }

        // A node in a handshake is only removed: its ID is a placeholder, which a ban would not affect.
        let is_in_handshake = |(_, node): &(NodeKey, &Node)| node.id == id && !node.is_member();
        let in_handshake = self.state.table.others().find(is_in_handshake);
        if let Some((key, _)) = in_handshake {
            self.state.remove_node(key);
            return Ok(());
        }

        let is_member = self.state.table.find_member(id).is_some();
        if !self.members.has_heard_of(&self.state, id) {
            // This returns the error for an unknown node.
            self.require_member(id)?;
        }
        if is_member && self.state.table.me().primary == Some(id) {
            return refuse("Can't forget my master!");
        }

        let span = self.state.settings.forgotten_for;
        self.ownership.note_removal(&self.state, id);
        self.ownership.close_slots_with(id);
        self.members.ban(&mut self.state, id, span);
        if is_member {
            self.state.announce_removal(id, span);
        }
        Ok(())
    }

    /// CLUSTER RESET: leaves the cluster. A hard reset also takes a new node ID, and resets all epochs. Returns
    /// whether the node was a replica, because the caller's view of the cluster may show an outdated role.
    ///
    /// # Errors
    ///
    /// When this is a primary with keys.
    pub fn reset(&mut self, is_hard: bool, has_keys: bool) -> Result<bool, Refused> {
        if self.state.table.me().is_primary() && has_keys {
            return refuse("CLUSTER RESET can't be called with master nodes containing keys");
        }

        for key in self.state.table.keys() {
            self.state.remove_node(key);
        }
        let was_replica = self.leave_primary();
        self.state.table.take_slots(ME);
        self.ownership = Ownership::default();
        self.members = Members::default();
        self.state.failover.cancel();

        if is_hard {
            let id = NodeId::random(&mut self.state.rng);
            let shard = NodeId::random(&mut self.state.rng);
            self.state.table.rename(ME, id);
            let me = self.state.table.me_mut();
            me.config_epoch = 0;
            me.shard = Some(shard);
            self.state.current_epoch = 0;
            self.state.last_vote_epoch = 0;
        } else if self.state.replication.is_linearizable {
            // The shard elects another primary. With the same shard ID, the two would merge when they meet again.
            self.state.table.me_mut().shard = Some(NodeId::random(&mut self.state.rng));
        }
        self.state.note_change();
        Ok(was_replica)
    }

    /// Finds the member `id`, or returns the error for an unknown node.
    pub(super) fn require_member(&self, id: NodeId) -> Result<NodeKey, Refused> {
        let key = self.state.table.find_member(id);
        key.ok_or_else(|| Refused(format!("Unknown node {id}")))
    }

    /// Finds the primary `id`, or returns the error of CLUSTER SETSLOT for another node.
    fn require_primary(&self, id: NodeId) -> Result<NodeKey, Refused> {
        let key = self.state.table.find_member(id);
        let key = key.ok_or_else(|| Refused(format!("I don't know about node {id}")))?;
        if self.state.table.is(key, Node::is_primary) {
            Ok(key)
        } else {
            refuse("Target node is not a master")
        }
    }

    /// CLUSTER REPLICATE: makes this node a replica of the primary `id`.
    ///
    /// # Errors
    /// When `id` is unknown or names this node or a replica, or when this node is a primary that is not empty.
    pub fn replicate(&mut self, id: NodeId, has_keys: bool) -> Result<(), Refused> {
        let key = self.require_member(id)?;
        let me = self.state.table.me();
        if key == ME {
            return refuse("Can't replicate myself");
        }
        if !self.state.table.is(key, Node::is_primary) {
            return refuse("I can only replicate a master, not a replica.");
        }
        if me.is_primary() && (me.has_slots() || has_keys) {
            return refuse("To set a master the node must be empty and without assigned slots.");
        }

        let is_new = me.primary != Some(id);
        let node = self.state.table.get_mut(key);
        let moved = node.filter(|node| node.moved_to.is_some());
        let has_moved = moved.is_some();
        if let Some(node) = moved {
            // The operator wants this node in the new shard of its primary.
            node.shard = node.moved_to.take();
        }

        if is_new || has_moved {
            self.ownership.follow(&mut self.state, id);
        }
        Ok(())
    }

    /// CLUSTER REPLICATE NO ONE: a replica becomes a primary without slots, in a shard of its own. Returns whether it was
    /// a replica.
    pub fn leave_primary(&mut self) -> bool {
        if self.state.table.me().is_primary() {
            return false;
        }
        let shard = NodeId::random(&mut self.state.rng);
        let me = self.state.table.me_mut();
        me.set_role(None);
        me.shard = Some(shard);
        self.state.failover.cancel();
        self.state.note_change();
        let line = "is a primary now, without slots";
        self.state.log_node(log_event::CLUSTER_ROLE, ME, line);
        self.state.announce();
        true
    }

    /// CLUSTER FAILOVER: this replica replaces its primary.
    ///
    /// # Errors
    /// When this node is not a replica, or when `mode` needs the primary and the primary does not answer.
    pub fn failover(&mut self, mode: FailoverMode) -> Result<(), Refused> {
        if self.state.table.me().is_primary() {
            return refuse("You should send CLUSTER FAILOVER to a replica");
        }
        let Some(primary) = self.state.table.my_primary() else {
            return refuse("I'm a replica but my master is unknown to me");
        };

        let is_lost = primary.has_failed() || primary.link.is_none();
        match mode {
            FailoverMode::Takeover if !self.shares_shard_id() => {
                return refuse(
                    "This replica does not know that its master is in the same shard. Try again later, or use another replica",
                );
            }
            FailoverMode::Complete if is_lost => {
                return refuse("Master is down or failed, please use CLUSTER FAILOVER FORCE");
            }
            FailoverMode::Complete => begin_failover_after_sync(&mut self.state),
            FailoverMode::Force => begin_forced_failover(&mut self.state),
            FailoverMode::Takeover => {
                self.state.take_new_epoch();
                self.ownership.take_over(&mut self.state);
                // Without a claim, the elected primary of a linearizable shard would take its slots back.
                claim_shard(&mut self.state);
            }
        }
        Ok(())
    }

    /// CLUSTER SET-CONFIG-EPOCH: gives a new node its epoch.
    ///
    /// # Errors
    /// When this node knows others already, or has an epoch.
    pub fn set_config_epoch(&mut self, epoch: u64) -> Result<(), Refused> {
        if self.state.table.len() > 1 {
            return refuse(
                "The user can assign a config epoch only when the node does not know any other node.",
            );
        }
        if self.state.table.me().config_epoch != 0 {
            return refuse("Node config epoch is already non-zero");
        }
        self.state.table.me_mut().config_epoch = epoch;
        self.state.current_epoch = self.state.current_epoch.max(epoch);
        self.state.is_unsaved = true;
        Ok(())
    }

    /// CLUSTER BUMPEPOCH: gives this node the highest config epoch. Returns it, and whether it is new.
    pub fn bump_epoch(&mut self) -> (u64, bool) {
        self.state.take_highest_epoch()
    }

    /// CLUSTER ADDSLOTS: assigns unowned slots to this node.
    ///
    /// # Errors
    /// When one of the slots has an owner. Nothing has changed then.
    pub fn add_slots(&mut self, slots: &SlotSet) -> Result<(), Refused> {
        let table = &self.state.table;
        if let Some(busy) = slots.iter().find(|slot| table.owner(*slot).is_some()) {
            return refuse(format!("Slot {busy} is already busy"));
        }
        self.claim_slots(slots)
    }

    /// Makes this node the owner of `slots`, unless it is a replica.
    pub(super) fn claim_slots(&mut self, slots: &SlotSet) -> Result<(), Refused> {
        if self.state.table.me().is_replica() {
            return refuse("A replica cannot own slots");
        }
        self.ownership.give_slots(&mut self.state, slots, Some(ME));
        Ok(())
    }

    /// CLUSTER DELSLOTS: forgets the owners of these slots.
    ///
    /// # Errors
    /// When one of them has no owner. Nothing has changed then.
    pub fn remove_slots(&mut self, slots: &SlotSet) -> Result<(), Refused> {
        let table = &self.state.table;
        if let Some(free) = slots.iter().find(|slot| table.owner(*slot).is_none()) {
            return refuse(format!("Slot {free} is already unassigned"));
        }
        self.ownership.give_slots(&mut self.state, slots, None);
        Ok(())
    }

    /// CLUSTER FLUSHSLOTS: removes all slots from this node.
    pub fn remove_own_slots(&mut self) {
        let slots = self.state.table.take_slots(ME);
        self.ownership.give_slots(&mut self.state, &slots, None);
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
        if self.state.table.me().is_replica() {
            return match change {
                // Accept SETSLOT NODE on a replica, without effect. Cluster tools send it to each node that was a
                // primary when they began, and stop at an error. This replica learns the change from the new owner.
                SlotChange::Owner(id) if self.require_primary(id).is_ok() => Ok(()),
                _ => refuse("Please use SETSLOT only with masters."),
            };
        }

        if slot >= SLOTS {
            return refuse("Invalid or out of range slot");
        }

        let owns_slot = self.owns(slot);
        match change {
            SlotChange::Migrating(_) if !owns_slot => {
                return refuse(format!("I'm not the owner of hash slot {slot}"));
            }
            SlotChange::Migrating(to) => {
                if self.require_primary(to)? == ME {
                    return refuse("Target node is myself");
                }
                self.ownership.begin_migrating(slot, to);
            }
            SlotChange::Importing(_) if owns_slot => {
                return refuse(format!("I'm already the owner of hash slot {slot}"));
            }
            SlotChange::Importing(from) => {
                self.require_primary(from)?;
                self.ownership.begin_importing(slot, from);
            }
            SlotChange::Stable => self.ownership.close_slot(slot),
            SlotChange::Owner(id) => {
                let owner = self.require_member(id)?;
                if !self.state.table.is(owner, Node::is_primary) {
                    return refuse("Target node is not a master");
                }
                if owns_slot && owner != ME && has_keys {
                    return refuse(format!(
                        "Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
                    ));
                }
                self.ownership
                    .assign_slot(&mut self.state, slot, owner, has_keys);
            }
        }

        self.state.note_change();
        Ok(())
    }

    /// Whether this CLUSTER SETSLOT ends a key-by-key import, by making this primary the owner of `slot`.
    #[must_use]
    pub fn completes_import(&self, slot: u16, change: SlotChange) -> bool {
        let me = self.state.table.me();
        me.is_primary() && change == SlotChange::Owner(me.id) && self.ownership.is_importing(slot)
    }

    /// Ends a key-by-key import: makes this primary the owner of `slot`.
    ///
    /// # Errors
    /// When the slot is no longer importing: another client has ended the import, or this node is a replica now.
    pub fn complete_import(&mut self, slot: u16) -> Result<(), Refused> {
        if !self.owns(slot) && !self.ownership.is_importing(slot) {
            return refuse(format!(
                "Hash slot {slot} does not arrive any more: another client has closed it"
            ));
        }
        self.set_slot(slot, SlotChange::Owner(self.state.table.me().id), true)
    }

    /// Applies a CLUSTER SETSLOT that this replica got from its primary, so that the migration can go on after a
    /// failover. The change is not checked against the known owners, because the owner's own claim may arrive later.
    pub fn follow_slot_change(&mut self, slot: u16, change: SlotChange, has_keys: bool) {
        self.ownership
            .copy_slot_change(&mut self.state, slot, change, has_keys);
    }

    /// Replaces this replica's list of open (migrating or importing) slots by the list of its primary.
    pub fn follow_open_slots(&mut self, open: &[OpenSlot]) {
        self.ownership.copy_open_slots(&mut self.state, open);
    }

    /// CLUSTER SAVECONFIG: writes `nodes.conf` now and waits for the result, so that the reply can report it.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn save_now(&mut self) -> Result<(), Refused> {
        // Write even if nothing has changed: the operator may have removed the file.
        if self.saves.save_again(&mut self.state, &self.ownership) {
            Ok(())
        } else {
            refuse("error saving the cluster node config: see the log of the server")
        }
    }
}
