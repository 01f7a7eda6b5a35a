//! The table of the hash slots whose keys are stored here although this node does not serve them.
//!
//! Clients cannot see these keys. A replica keeps the same table, but gets the deletions from its primary.
//! Invariant: a slot has one state, and only `SlotState::after` changes it.

use dovetail_cluster::SlotSet;

/// The state of the keys that this node stores for a hash slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlotState {
    /// The normal state: no keys are left over from a migration.
    Settled,
    /// The keys belong to another node, and are being deleted.
    Emptying,
    /// This node's former primary was importing the keys when it was replaced. It may have taken the slot over just
    /// before, so the keys stay until the slot's owner shows that it has them.
    Orphaned,
    /// This node has taken the slot over, but `nodes.conf` does not say so yet.
    Adopted,
}

/// An event that can change the state of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotEvent {
    /// This node has given the slot away, or a migration to this node has failed.
    Lost,
    /// The primary that received the keys was replaced during the migration.
    Interrupted,
    /// The slot's owner has shown that it has all keys: it has claimed the slot again, or begins to send the keys.
    Superseded,
    /// The source of a migration has given the slot to this node.
    Granted,
    /// The saved view of the cluster gives the slot to this node or to its primary.
    Owned,
    /// The keys that this node stored for another node's slot have been deleted.
    Emptied,
}

impl SlotState {
    /// The state that follows this one after `event`.
    const fn after(self, event: SlotEvent) -> Self {
        match (self, event) {
            (_, SlotEvent::Lost) | (Self::Orphaned, SlotEvent::Superseded) => Self::Emptying,
            (_, SlotEvent::Interrupted) => Self::Orphaned,
            (_, SlotEvent::Granted) => Self::Adopted,
            (Self::Orphaned | Self::Adopted, SlotEvent::Owned)
            | (Self::Orphaned | Self::Emptying, SlotEvent::Emptied) => Self::Settled,
            (unchanged, _) => unchanged,
        }
    }
}

/// The state of each hash slot.
#[derive(Debug, Default)]
pub(crate) struct SlotTable {
    emptying: SlotSet,
    orphaned: SlotSet,
    adopted: SlotSet,
}

impl SlotTable {
    fn state(&self, slot: u16) -> SlotState {
        if self.emptying.has(slot) {
            SlotState::Emptying
        } else if self.orphaned.has(slot) {
            SlotState::Orphaned
        } else if self.adopted.has(slot) {
            SlotState::Adopted
        } else {
            SlotState::Settled
        }
    }

    /// Whether the keys stored here for `slot` are left over from a migration, and this node does not own them.
    #[must_use]
    pub(in crate::cluster) fn is_foreign(&self, slot: u16) -> bool {
        matches!(self.state(slot), SlotState::Emptying | SlotState::Orphaned)
    }

    /// The slots whose keys belong to another node, and are being deleted.
    #[must_use]
    pub(in crate::cluster) const fn emptying(&self) -> &SlotSet {
        &self.emptying
    }

    /// The slots whose keys are left from an interrupted migration, and stay until the owner shows that it has them.
    #[must_use]
    pub(in crate::cluster) const fn orphaned(&self) -> &SlotSet {
        &self.orphaned
    }

    /// The slots that this node has taken over, although `nodes.conf` does not say so yet.
    #[must_use]
    pub(in crate::cluster) const fn adopted(&self) -> &SlotSet {
        &self.adopted
    }

    /// Applies an event to slots. Returns whether a state has changed.
    pub(crate) fn apply(&mut self, event: SlotEvent, slots: impl IntoIterator<Item = u16>) -> bool {
        let mut has_changed = false;
        for slot in slots {
            let before = self.state(slot);
            let after = before.after(event);
            has_changed |= after != before;
            if let Some(set) = self.set_of(before) {
                set.remove(slot);
            }
            if let Some(set) = self.set_of(after) {
                set.insert(slot);
            }
        }
        has_changed
    }

    /// Resets the `Emptying` and `Orphaned` slots to `Settled`, because the primary will announce their state again.
    pub(in crate::cluster) fn forget_foreign(&mut self) {
        let foreign: Vec<u16> = self.emptying.iter().chain(self.orphaned.iter()).collect();
        self.apply(SlotEvent::Emptied, foreign);
    }

    const fn set_of(&mut self, state: SlotState) -> Option<&mut SlotSet> {
        match state {
            SlotState::Settled => None,
            SlotState::Emptying => Some(&mut self.emptying),
            SlotState::Orphaned => Some(&mut self.orphaned),
            SlotState::Adopted => Some(&mut self.adopted),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orphaned_keys_are_deleted_only_when_the_owner_has_them() {
        let mut table = SlotTable::default();
        table.apply(SlotEvent::Interrupted, [1, 2, 3]);
        table.apply(SlotEvent::Superseded, [1, 4]);
        table.apply(SlotEvent::Owned, [1, 2]);
        let states = [1, 2, 3, 4].map(|slot| table.state(slot));
        let emptying = SlotState::Emptying;
        let settled = SlotState::Settled;
        assert_eq!(states, [emptying, settled, SlotState::Orphaned, settled]);
    }

    #[test]
    fn adopted_slot_outlives_a_new_list_of_foreign_keys() {
        let mut table = SlotTable::default();
        table.apply(SlotEvent::Lost, [1, 2]);
        table.apply(SlotEvent::Granted, [2]);
        table.forget_foreign();
        assert!(table.emptying().is_empty());
        assert!(!table.apply(SlotEvent::Emptied, [2]));
        assert_eq!(table.state(2), SlotState::Adopted);
    }
}
