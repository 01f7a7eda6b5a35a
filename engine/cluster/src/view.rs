//! The view: the state of the cluster with which the server answers commands.
//!
//! Shape: the bus makes a new view when something in it has changed, and shares it. A reader keeps the one that it has
//! until it takes the next one, so all slots, nodes and the state of a view belong together.

use crate::node::Announced;
use crate::nodes_conf::NodeAddress;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::{SLOTS, SlotSet};
use std::collections::BTreeMap;

/// The value in `owners` for a slot without an owner.
const NOBODY: u16 = u16::MAX;

/// The checksum of the slots from `first` to `last`. If a range is split, the checksums of the parts add up to it.
fn checksum_of(first: u16, last: u16) -> u64 {
    let mark = |border: u64| {
        let mixed = (border + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB)
    };
    mark(u64::from(last) + 1).wrapping_sub(mark(first.into()))
}

/// The facts about a node that replies to clients need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// The name of the node.
    pub id: NodeId,
    /// Where the node can be reached.
    pub address: NodeAddress,
    /// The host name and addresses that the node announces for clients.
    pub announced: Announced,
    /// The primary, if the node is a replica.
    pub primary: Option<NodeId>,
    /// Whether the cluster agrees that the node has failed.
    pub has_failed: bool,
    /// Whether the main port of `address` uses TLS; the secondary port is then without TLS.
    pub has_tls_first: bool,
}

impl NodeView {
    /// The node's port for clients with or without TLS. If the node has only one port, returns it in both cases.
    #[must_use]
    pub fn port(&self, uses_tls: bool) -> u16 {
        if uses_tls == self.has_tls_first || self.address.secondary_port == 0 {
            self.address.port
        } else {
            self.address.secondary_port
        }
    }
}

/// A consistent view of the cluster. The first node is the one that has made it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// Whether `cluster_state` is `ok`, so that this node serves clients.
    pub is_ok: bool,
    /// All members.
    pub nodes: Vec<NodeView>,
    /// The index of the owner of each slot.
    owners: Box<[u16]>,
    /// For each node, the checksum of its slots: the sum of [`checksum_of`] their ranges.
    checksums: Vec<u64>,
    /// The slots of this node.
    own_slots: SlotSet,
    /// The slots of this node's primary.
    copied: SlotSet,
    /// The migrating slots, each with its target node.
    pub migrating: BTreeMap<u16, NodeId>,
    /// The importing slots, each with its source node.
    pub importing: BTreeMap<u16, NodeId>,
    /// Whether the server must pause all writes, so that a replica can catch up in a manual failover.
    pub must_pause_writes: bool,
    /// The slots whose commands need no redirect check: this node owns them, they are not migrating, and the cluster
    /// state is `ok`.
    served: SlotSet,
}

impl ClusterView {
    /// A view of these nodes, each with its slots.
    pub(crate) fn new<'a>(nodes: impl Iterator<Item = (NodeView, &'a SlotSet)>) -> Self {
        let mut view = Self {
            owners: vec![NOBODY; usize::from(SLOTS)].into(),
            ..Self::default()
        };
        for (node, slots) in nodes {
            // The first node is this one.
            match view.nodes.first() {
                None => view.own_slots.clone_from(slots),
                Some(me) if me.primary == Some(node.id) => view.copied.clone_from(slots),
                Some(_) => {}
            }

            let index = u16::try_from(view.nodes.len()).unwrap_or(NOBODY);
            let mut checksum = 0_u64;
            for (first, last) in slots.ranges() {
                checksum = checksum.wrapping_add(checksum_of(first, last));
                view.owners[usize::from(first)..=usize::from(last)].fill(index);
            }
            view.nodes.push(node);
            view.checksums.push(checksum);
        }
        view
    }

    /// Computes `served`, the slots whose commands need no redirect check. Call it when the rest of the view is set.
    pub(crate) fn note_served_slots(&mut self) {
        if self.is_ok {
            self.served.clone_from(&self.own_slots);
            for slot in self.migrating.keys() {
                self.served.remove(*slot);
            }
        }
    }

    /// Whether commands on `slot` need no redirect check: this node owns it, it is not migrating, and the cluster
    /// state is `ok`.
    #[must_use]
    #[inline]
    pub fn serves(&self, slot: u16) -> bool {
        self.served.has(slot)
    }

    /// The slots with an owner as ranges: the first slot, the last one, and their owner.
    pub fn ranges(&self) -> impl Iterator<Item = (u16, u16, &NodeView)> {
        let mut next = 0;
        let ranges = self.owners.chunk_by(|one, other| one == other);
        ranges.filter_map(move |range| {
            let first = next;
            next += u16::try_from(range.len()).unwrap_or(SLOTS);
            let owner = self.nodes.get(usize::from(range[0]))?;
            Some((first, next - 1, owner))
        })
    }

    /// The nodes that have slots, each with the checksum of its slots.
    pub fn owners(&self) -> impl Iterator<Item = (&NodeView, u64)> {
        let nodes = self.nodes.iter().zip(self.checksums.iter().copied());
        nodes.filter(|(_, checksum)| *checksum != 0)
    }

    /// Whether each slot has an owner.
    #[must_use]
    pub fn has_all_owners(&self) -> bool {
        let checksums = self.checksums.iter().copied();
        checksums.fold(0, u64::wrapping_add) == checksum_of(0, SLOTS - 1)
    }

    /// The checksum of this node's slots; 0 if it has none.
    #[must_use]
    pub fn my_checksum(&self) -> u64 {
        self.checksums.first().copied().unwrap_or(0)
    }

    /// This node's own entry in the view.
    #[must_use]
    pub fn me(&self) -> &NodeView {
        &self.nodes[0]
    }

    /// The primary to which a slot belongs.
    #[must_use]
    pub fn owner(&self, slot: u16) -> Option<&NodeView> {
        let index = *self.owners.get(usize::from(slot))?;
        self.nodes.get(usize::from(index))
    }

    /// Whether a slot belongs to this node.
    #[must_use]
    #[inline]
    pub fn is_mine(&self, slot: u16) -> bool {
        self.owners.get(usize::from(slot)) == Some(&0)
    }

    /// Whether this node serves nothing in this view that it did not serve in `other`: it has gained neither slots
    /// nor the primary role, and has begun no slot migration.
    pub(crate) fn allows_no_more_than(&self, other: &Self) -> bool {
        if self.nodes.is_empty() || other.nodes.is_empty() {
            return false;
        }
        let me = self.me();
        let before = other.me();
        let still_migrating = other.migrating.iter();
        let still_migrating = still_migrating.filter(|(slot, _)| self.is_mine(**slot));
        me.id == before.id
            && (me.primary == before.primary || before.primary.is_none())
            && self.own_slots.without(&other.own_slots).is_empty()
            && self.migrating.iter().eq(still_migrating)
            && self
                .importing
                .iter()
                .all(|(slot, from)| other.importing.get(slot) == Some(from))
    }

    /// A copy of this view without the slots that this node has lost in `newer`. `None` if it has lost none.
    pub(crate) fn without_lost_slots(&self, newer: &Self) -> Option<Self> {
        let lost = self.own_slots.without(&newer.own_slots);
        if lost.is_empty() {
            return None;
        }

        let mut view = self.clone();
        view.own_slots = self.own_slots.without(&lost);
        for slot in lost.iter() {
            let owner = newer.owner(slot).map(|owner| owner.id);
            let index = self.nodes.iter().position(|node| Some(node.id) == owner);
            // Each node has a checksum of its slots. Move this slot's share from this node (index
            // 0) to the new owner.
            let moved = checksum_of(slot, slot);
            view.checksums[0] = view.checksums[0].wrapping_sub(moved);
            if let Some(index) = index {
                view.checksums[index] = view.checksums[index].wrapping_add(moved);
            }
            let index = index.and_then(|index| u16::try_from(index).ok());
            view.owners[usize::from(slot)] = index.unwrap_or(NOBODY);
            view.migrating.remove(&slot);
        }

        view.served = SlotSet::default();
        view.note_served_slots();
        Some(view)
    }

    /// The slots of this node.
    #[must_use]
    pub const fn slots_of_me(&self) -> &SlotSet {
        &self.own_slots
    }

    /// The slots whose keys this node has: its own, or those of its primary.
    #[must_use]
    pub fn slots_of_shard(&self) -> &SlotSet {
        match self.me().primary {
            None => &self.own_slots,
            Some(_) => &self.copied,
        }
    }

    /// Whether this node has the keys of a slot: as the owner, or as a replica of the owner.
    #[must_use]
    pub fn is_in_my_shard(&self, slot: u16) -> bool {
        self.slots_of_shard().has(slot)
    }

    /// This node's primary, if it is known.
    #[must_use]
    pub fn my_primary(&self) -> Option<&NodeView> {
        let primary = self.me().primary?;
        self.nodes.iter().find(|node| node.id == primary)
    }
}
