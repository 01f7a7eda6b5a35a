//! Slots that operators assign, or migrate key by key from one primary to another (CLUSTER SETSLOT).

use super::{Ownership, has_shard_of};
use crate::node::{ME, NodeKey};
use crate::nodes_conf::OpenSlot;
use crate::state::NodeState;
use crate::view::ClusterView;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::{SLOTS, SlotSet};

/// A change that CLUSTER SETSLOT makes to a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotChange {
    /// MIGRATING: the keys of the slot begin to move to the named node.
    Migrating(NodeId),
    /// IMPORTING: the keys of the slot begin to arrive from the named node.
    Importing(NodeId),
    /// STABLE: the slot is no longer migrating or importing.
    Stable,
    /// NODE: the slot belongs to the named node now.
    Owner(NodeId),
}

impl Ownership {
    /// The slots that are being moved.
    pub(crate) fn list_open(&self) -> Vec<OpenSlot> {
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

    /// Copies the migrating and importing slots into `view`.
    pub(crate) fn show_open(&self, view: &mut ClusterView) {
        view.migrating.clone_from(&self.migrating);
        view.importing.clone_from(&self.importing);
    }

    pub(crate) fn is_importing(&self, slot: u16) -> bool {
        self.importing.contains_key(&slot)
    }

    /// Marks `slot` as migrating to the node `to`.
    pub(crate) fn begin_migrating(&mut self, slot: u16, to: NodeId) {
        self.migrating.insert(slot, to);
    }

    /// Marks `slot` as importing from the node `from`.
    pub(crate) fn begin_importing(&mut self, slot: u16, from: NodeId) {
        self.importing.insert(slot, from);
        // Stop treating the slot's keys as copies: keys that MIGRATE brings here exist nowhere else.
        self.copied_slots.remove(slot);
    }

    /// Marks `slot` as stable: neither migrating nor importing.
    pub(crate) fn close_slot(&mut self, slot: u16) {
        self.migrating.remove(&slot);
        self.importing.remove(&slot);
    }

    /// Sets or clears the owner of slots, as an operator or the former owner has asked. The slots stop migrating. If
    /// this node gets them, they also stop importing.
    pub(crate) fn give_slots(
        &mut self,
        state: &mut NodeState,
        slots: &SlotSet,
        owner: Option<NodeKey>,
    ) {
        for slot in slots.iter() {
            state.table.set_owner(slot, owner);
            self.unclaimed.remove(slot);
            self.migrating.remove(&slot);
            if owner == Some(ME) {
                self.importing.remove(&slot);
            }
        }
        state.note_change();
    }

    /// CLUSTER SETSLOT NODE: gives a slot to its new owner. A primary that has given away its last slot may become a
    /// replica of that owner. `has_keys`: this server has keys in the slot.
    pub(crate) fn assign_slot(
        &mut self,
        state: &mut NodeState,
        slot: u16,
        owner: NodeKey,
        has_keys: bool,
    ) {
        let was_mine = state.table.set_owner(slot, Some(owner)) == Some(ME);
        self.unclaimed.remove(slot);
        let is_import = self.is_importing(slot);
        let id = state.table.get(owner).map(|node| node.id);
        if let Some(id) = id {
            self.close_for_owner(slot, id, owner == ME, has_keys);
        }

        if owner == ME {
            if is_import {
                // The other nodes accept the claim only if its epoch is newer than that of the former owner.
                state.take_highest_epoch();
                state.announce();
            }
            return;
        }

        let is_emptied = was_mine && state.table.me().slots.is_empty();
        if let Some(id) = id
            && is_emptied
            && state.settings.allows_migration
        {
            self.follow(state, id);
        }
    }

    /// Closes `slot` after CLUSTER SETSLOT NODE has named its `owner`, which may be the primary of this shard (`is_mine`).
    ///
    /// As in Redis, a source that names itself keeps the slot open if it has keys there: the others may be at the target
    /// already. So a target that names the source keeps it open too. Otherwise each would redirect clients to the other.
    fn close_for_owner(&mut self, slot: u16, owner: NodeId, is_mine: bool, has_keys: bool) {
        if !is_mine || !has_keys {
            self.migrating.remove(&slot);
        }
        if is_mine || self.importing.get(&slot) != Some(&owner) {
            self.importing.remove(&slot);
        }
    }

    /// Closes the slots that move to or from the node `id`, which is being removed. Clients could not be redirected to it.
    pub(crate) fn close_slots_with(&mut self, id: NodeId) {
        self.migrating.retain(|_, target| *target != id);
        self.importing.retain(|_, source| *source != id);
    }

    /// Applies a CLUSTER SETSLOT that this replica got from its primary. `has_keys` is as for [`Self::assign_slot`].
    pub(crate) fn copy_slot_change(
        &mut self,
        state: &mut NodeState,
        slot: u16,
        change: SlotChange,
        has_keys: bool,
    ) {
        let primary = state.table.me().primary;
        if primary.is_none() || slot >= SLOTS {
            return;
        }

        match change {
            SlotChange::Migrating(to) => {
                self.migrating.insert(slot, to);
                self.importing.remove(&slot);
            }
            SlotChange::Importing(from) => {
                self.begin_importing(slot, from);
                self.migrating.remove(&slot);
            }
            // The primary has finished the import, but other nodes may not know yet. Record this, so that this
            // replica claims the slot after a failover. Drop the import instead if the slot has left the source's
            // shard: then the news is outdated.
            SlotChange::Owner(owner) if Some(owner) == primary => {
                let source = self.importing.get(&slot).copied();
                self.close_for_owner(slot, owner, true, has_keys);
                if source.is_some_and(|id| id == owner || has_shard_of(state, id, slot)) {
                    self.importing.insert(slot, owner);
                }
            }
            SlotChange::Owner(owner) => self.close_for_owner(slot, owner, false, has_keys),
            SlotChange::Stable => self.close_slot(slot),
        }

        state.note_change();
    }

    /// Replaces the migrating and importing slots of this replica by those of its primary.
    pub(crate) fn copy_open_slots(&mut self, state: &mut NodeState, open: &[OpenSlot]) {
        if state.table.me().is_primary() || self.list_open() == open {
            return;
        }
        self.migrating.clear();
        self.importing.clear();
        for open in open.iter().filter(|open| open.slot < SLOTS) {
            let change = if open.is_importing {
                SlotChange::Importing(open.other)
            } else {
                SlotChange::Migrating(open.other)
            };
            self.copy_slot_change(state, open.slot, change, false);
        }
        state.note_change();
    }

    /// Whether this replica's primary has reported that it has finished importing `slot`.
    pub(super) fn has_arrived(&self, state: &NodeState, slot: u16) -> bool {
        let primary = state.table.me().primary;
        primary.is_some() && self.importing.get(&slot).copied() == primary
    }

    pub(crate) fn slots_with_copies(&self) -> &SlotSet {
        &self.copied_slots
    }

    pub(crate) fn set_copied(&mut self, state: &mut NodeState, slots: SlotSet) {
        if self.copied_slots != slots {
            self.copied_slots = slots;
            state.is_unsaved = true;
        }
    }

    /// Asserts that a primary owns all its migrating slots.
    pub(crate) fn check(&self, state: &NodeState) {
        // Skip replicas: their `migrating` has the slots of their primary.
        let is_primary = state.table.me().is_primary();
        for slot in self.migrating.keys().filter(|_| is_primary) {
            assert_eq!(
                state.table.owner(*slot),
                Some(ME),
                "the owner of slot {slot}, which leaves"
            );
        }
    }
}
