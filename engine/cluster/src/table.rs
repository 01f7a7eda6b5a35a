//! All nodes, and which of them owns each slot.
//!
//! Invariant: a slot is in the set of its owner, and in no other one. Only primaries own slots.

use crate::flags::NodeFlags;
use crate::links::LinkId;
use crate::node::{ME, Node, NodeKey};
use dovetail_base::map::{Map, map};
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::{SLOTS, SlotSet};
use std::collections::{BTreeMap, BTreeSet};

/// The table of nodes.
#[derive(Debug)]
pub(crate) struct NodeTable {
    nodes: BTreeMap<NodeKey, Node>,
    /// An index by node ID. Lookups must be fast, because each heartbeat mentions many nodes.
    by_id: Map<NodeId, NodeKey>,
    /// The suspected (PFAIL) nodes. They have their own set, because each heartbeat lists them all.
    suspected: BTreeSet<NodeKey>,
    /// The owner of each slot.
    owners: Vec<Option<NodeKey>>,
    /// The number of slots with an owner.
    assigned: u16,
    /// The number of nodes with slots: they vote, and a majority of them decides who has failed.
    voters: usize,
    last_key: u32,
}

impl NodeTable {
    /// Creates a table that contains only this node.
    pub(crate) fn new(me: Node) -> Self {
        // A fixed hash seed is safe: node IDs are random, and only members can choose theirs.
        let mut by_id = map(0);
        by_id.insert(me.id, ME);
        Self {
            by_id,
            nodes: BTreeMap::from([(ME, me)]),
            suspected: BTreeSet::new(),
            owners: vec![None; usize::from(SLOTS)],
            assigned: 0,
            voters: 0,
            last_key: ME.0,
        }
    }

    pub(crate) fn insert(&mut self, node: Node) -> NodeKey {
        debug_assert!(!self.by_id.contains_key(&node.id), "{} is known", node.id);
        self.last_key += 1;
        let key = NodeKey(self.last_key);
        self.by_id.insert(node.id, key);
        self.nodes.insert(key, node);
        key
    }

    /// Removes another node, and its slots.
    pub(crate) fn remove(&mut self, key: NodeKey) -> Option<Node> {
        debug_assert_ne!(key, ME, "this node stays");
        self.take_slots(key);
        let node = self.nodes.remove(&key)?;
        self.by_id.remove(&node.id);
        self.suspected.remove(&key);
        if !node.is_member() && key.0 == self.last_key {
            // Reuse the key; nothing refers to a node that never joined. Otherwise repeated failed handshakes would
            // leave gaps in the keys, and a random key would rarely hit a node.
            self.last_key -= 1;
        }
        for other in self.nodes.values_mut() {
            other.reports.remove(&key);
        }
        Some(node)
    }

    /// Replaces the random ID of a node in a handshake by its real ID.
    pub(crate) fn rename(&mut self, key: NodeKey, id: NodeId) {
        if let Some(node) = self.nodes.get_mut(&key) {
            self.by_id.remove(&node.id);
            node.id = id;
            let former = self.by_id.insert(id, key);
            debug_assert_eq!(former, None, "two nodes have the name {id}");
        }
    }

    pub(crate) fn find(&self, id: NodeId) -> Option<NodeKey> {
        self.by_id.get(&id).copied()
    }

    /// The member with this name.
    pub(crate) fn find_member(&self, id: NodeId) -> Option<NodeKey> {
        let key = self.find(id)?;
        self.get(key)?.is_member().then_some(key)
    }

    /// Like [`Self::find_member`], but returns the node instead of its key.
    pub(crate) fn member(&self, id: NodeId) -> Option<&Node> {
        self.get(self.find_member(id)?)
    }

    pub(crate) fn get(&self, key: NodeKey) -> Option<&Node> {
        self.nodes.get(&key)
    }

    /// Whether the node `key` exists and passes `test`.
    pub(crate) fn is(&self, key: NodeKey, test: impl FnOnce(&Node) -> bool) -> bool {
        self.get(key).is_some_and(test)
    }

    pub(crate) fn get_mut(&mut self, key: NodeKey) -> Option<&mut Node> {
        self.nodes.get_mut(&key)
    }

    pub(crate) fn me(&self) -> &Node {
        &self.nodes[&ME]
    }

    pub(crate) fn me_mut(&mut self) -> &mut Node {
        self.nodes.get_mut(&ME).expect("this node is never removed")
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeKey, &Node)> {
        self.nodes.iter().map(|(key, node)| (*key, node))
    }

    /// The nodes that have finished the handshake, this node first.
    pub(crate) fn members(&self) -> impl Iterator<Item = (NodeKey, &Node)> {
        self.iter().filter(|(_, node)| node.is_member())
    }

    /// The connections that this node has opened to the nodes that are `wanted`.
    pub(crate) fn links_to(&self, wanted: &dyn Fn(&Node) -> bool) -> Vec<LinkId> {
        let nodes = self.nodes.values().filter(|node| wanted(node));
        nodes.filter_map(|node| node.link).collect()
    }

    /// All nodes except this one.
    pub(crate) fn others(&self) -> impl Iterator<Item = (NodeKey, &Node)> {
        self.iter().filter(|(key, _)| *key != ME)
    }

    /// The keys of all nodes except this one.
    pub(crate) fn keys(&self) -> Vec<NodeKey> {
        self.others().map(|(key, _)| key).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// All nodes except this one, starting at `key` and wrapping around. Used for random choices.
    pub(crate) fn others_from(&self, key: NodeKey) -> impl Iterator<Item = (NodeKey, &Node)> {
        let first = NodeKey(ME.0 + 1);
        let all = self.nodes.range(key..).chain(self.nodes.range(first..key));
        all.map(|(key, node)| (*key, node))
    }

    /// Sets or clears the suspected (PFAIL) flag of a node.
    pub(crate) fn set_suspected(&mut self, key: NodeKey, is_suspected: bool) {
        if let Some(node) = self.nodes.get_mut(&key) {
            node.set(NodeFlags::SUSPECTED, is_suspected);
            if is_suspected {
                self.suspected.insert(key)
            } else {
                self.suspected.remove(&key)
            };
        }
    }

    /// The suspected (PFAIL) nodes.
    pub(crate) fn suspected(&self) -> impl Iterator<Item = &Node> {
        self.suspected.iter().filter_map(|key| self.get(*key))
    }

    pub(crate) fn last_key(&self) -> u32 {
        self.last_key
    }

    /// The primary of a node, if that primary is a known member.
    pub(crate) fn primary_of(&self, key: NodeKey) -> Option<NodeKey> {
        self.find_member(self.get(key)?.primary?)
    }

    /// Whether two nodes are the same node, or belong to the same shard.
    pub(crate) fn are_one_shard(&self, one: NodeKey, other: NodeKey) -> bool {
        let shard = |key| self.get(key).and_then(|node| node.shard);
        one == other || (shard(one).is_some() && shard(one) == shard(other))
    }

    /// The primary of the shard of the node `key`: the node itself, or the primary that it replicates.
    pub(crate) fn shard_primary(&self, key: NodeKey) -> Option<NodeKey> {
        match self.get(key)?.primary {
            None => Some(key),
            Some(primary) => self.find_member(primary),
        }
    }

    /// This node's primary, if that primary is a known member.
    pub(crate) fn my_primary(&self) -> Option<&Node> {
        self.get(self.primary_of(ME)?)
    }

    /// This node if it is a primary, and otherwise its primary.
    pub(crate) fn my_shard_primary(&self) -> Option<&Node> {
        self.get(self.shard_primary(ME)?)
    }

    /// The shard ID of this node. A replica uses the ID that its primary has announced, if there is one.
    pub(crate) fn my_shard(&self) -> Option<NodeId> {
        let announced = self.my_shard_primary().and_then(|primary| primary.shard);
        announced.or(self.me().shard)
    }

    /// The config epoch of a node, or of its primary if it is a replica.
    pub(crate) fn shard_epoch(&self, key: NodeKey) -> u64 {
        let primary = self.shard_primary(key).unwrap_or(key);
        self.get(primary).map_or(0, |node| node.config_epoch)
    }

    /// The replicas of a primary.
    pub(crate) fn replicas_of(&self, primary: NodeId) -> impl Iterator<Item = (NodeKey, &Node)> {
        self.iter()
            .filter(move |(_, node)| node.primary == Some(primary))
    }

    /// The number of primaries with slots.
    pub(crate) fn voters(&self) -> usize {
        self.voters
    }

    /// The smallest majority of the primaries with slots.
    pub(crate) fn majority(&self) -> usize {
        self.voters / 2 + 1
    }

    pub(crate) fn assigned(&self) -> u16 {
        self.assigned
    }

    pub(crate) fn owner(&self, slot: u16) -> Option<NodeKey> {
        self.owners.get(usize::from(slot)).copied().flatten()
    }

    /// Sets or clears the owner of a slot. Returns the former owner.
    pub(crate) fn set_owner(&mut self, slot: u16, owner: Option<NodeKey>) -> Option<NodeKey> {
        let former = self.owner(slot);
        if former == owner || slot >= SLOTS {
            return former;
        }
        if let Some(node) = former.and_then(|key| self.nodes.get_mut(&key)) {
            node.slots.remove(slot);
            self.assigned -= 1;
            self.voters -= usize::from(node.slots.is_empty());
        }
        if let Some(node) = owner.and_then(|key| self.nodes.get_mut(&key)) {
            debug_assert!(node.is_primary(), "only a primary owns slots");
            self.voters += usize::from(node.slots.is_empty());
            node.slots.insert(slot);
            self.assigned += 1;
        }
        self.owners[usize::from(slot)] = owner;
        former
    }

    /// Takes all slots from a node; returns them.
    pub(crate) fn take_slots(&mut self, key: NodeKey) -> SlotSet {
        let slots = self
            .get(key)
            .map(|node| node.slots.clone())
            .unwrap_or_default();
        for slot in slots.iter() {
            self.set_owner(slot, None);
        }
        slots
    }

    /// Asserts the invariants of the table.
    pub(crate) fn check(&self) {
        assert_eq!(self.by_id.len(), self.nodes.len(), "each node has one name");

        let mut voters = 0;
        let mut assigned = 0;
        for (key, node) in self.iter() {
            assert_eq!(self.find(node.id), Some(key), "the name leads to {node:?}");
            assert_eq!(
                node.has(NodeFlags::SUSPECTED),
                self.suspected.contains(&key),
                "the list of suspected nodes"
            );
            assert_eq!(
                node.is_primary(),
                node.primary.is_none() && !node.has(NodeFlags::REPLICA),
                "the role of {}",
                node.id
            );
            assert!(
                node.slots.is_empty() || node.is_primary(),
                "a replica owns slots"
            );

            voters += usize::from(node.has_slots());
            assigned += node.slots.len();
            // Simulations run this check after each iteration, so it compares whole ranges for speed.
            for (first, last) in node.slots.ranges() {
                let owners = &self.owners[usize::from(first)..=usize::from(last)];
                assert!(
                    owners.iter().all(|owner| *owner == Some(key)),
                    "the owners of the slots {first} to {last}"
                );
            }
        }

        let owned = self.owners.iter().flatten().count();
        assert_eq!(
            (voters, usize::from(assigned), assigned),
            (self.voters, owned, self.assigned),
            "voters and assigned slots"
        );
    }
}
