//! Cold leaves: the owner of a [`RankTree`] may keep the members of some leaves elsewhere.
//!
//! A cold leaf has no block, but keeps its id, its count and its slots in the index. So lengths and the ranks of other members
//! stay right, and a lookup knows which leaves it needs. A method that touches a member of a cold leaf panics.
//! While any leaf is cold, no leaves are joined or balanced: a change touches only the leaves of its members.

use super::tree::Spot;
use super::{RankTree, tag};
use crate::arena::NONE;
use crate::packed_table::Rehash;

/// A leaf of a [`RankTree`], as it is until the tree changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeafRef {
    /// A small number that no other leaf has. It stays the same while the leaf has members.
    pub id: u32,
    /// The number of its members.
    pub len: usize,
    /// Whether they are kept elsewhere.
    pub is_cold: bool,
}

impl RankTree {
    /// The number of cold leaves.
    #[inline]
    pub const fn cold_leaves(&self) -> usize {
        self.tree.cold_leaves
    }

    /// The number of leaves.
    pub const fn leaf_count(&self) -> usize {
        self.tree.leaves.len()
    }

    fn leaf_ref(&self, id: u32) -> LeafRef {
        let leaf = self.tree.leaf(id);
        LeafRef {
            id,
            len: leaf.len(),
            is_cold: leaf.is_cold(),
        }
    }

    /// `leaf` as it is now, after it may have been made hot or cold.
    pub fn leaf_now(&self, leaf: LeafRef) -> LeafRef {
        self.leaf_ref(leaf.id)
    }

    /// The leaves that may have the member with this hash: mostly one or none.
    pub fn leaves_of(&self, hash: u64) -> impl Iterator<Item = LeafRef> {
        self.index.leaves(hash).map(|id| self.leaf_ref(id))
    }

    /// The leaf into which this member would be inserted.
    pub fn leaf_for(&self, score: f64, member: &[u8]) -> LeafRef {
        self.leaf_ref(self.tree.leaf_of(score, member))
    }

    /// The leaf that [`Self::partition_point`] looks at.
    pub fn leaf_of_partition(&self, holds: &dyn Fn(f64, &[u8]) -> bool) -> LeafRef {
        self.leaf_ref(self.tree.descend(|inner| inner.partition(holds)))
    }

    /// The leaf of the member with this rank, and how many members precede that one in the leaf.
    pub fn leaf_at(&self, rank: usize) -> (LeafRef, usize) {
        let Spot { leaf, at } = self.tree.ranked(rank);
        (self.leaf_ref(leaf), at)
    }

    /// The leaves before and after `leaf`.
    pub fn neighbours(&self, leaf: LeafRef) -> [Option<LeafRef>; 2] {
        let leaf = self.tree.leaf(leaf.id);
        [leaf.prev, leaf.next].map(|id| (id != NONE).then(|| self.leaf_ref(id)))
    }

    /// Calls `visit` with the leaf of each member that [`Self::scan`] visits. Returns the next cursor.
    pub fn leaves_of_scan(&self, cursor: u64, mut visit: impl FnMut(LeafRef)) -> u64 {
        self.index.scan(cursor, |_, id| visit(self.leaf_ref(id)))
    }

    /// Calls `visit` with the members of a leaf that is not cold, and their scores, in order.
    pub fn visit_leaf(&self, leaf: LeafRef, mut visit: impl FnMut(&[u8], f64)) {
        let tree = &self.tree;
        tree.leaf(leaf.id)
            .visit(0..leaf.len, &tree.longs, &mut visit);
    }

    /// Frees the members of a leaf.
    ///
    /// # Panics
    /// If it is empty or cold.
    pub fn make_cold(&mut self, leaf: LeafRef) {
        let tree = &mut self.tree;
        let leaf = tree.leaves.get_mut(leaf.id);
        assert!(leaf.len() > 0 && !leaf.is_cold(), "the leaf has members");
        for long in (0..leaf.len()).filter_map(|at| leaf.long_string(at)) {
            tree.longs.remove(long);
        }
        tree.block_bytes -= leaf.bytes();
        leaf.free_block();
        tree.cold_leaves += 1;
    }

    /// Gives a cold leaf its `members` back.
    ///
    /// # Panics
    /// If it is not cold, or has another number of members.
    pub fn make_hot(&mut self, leaf: LeafRef, members: &[(&[u8], f64)], rehash: Rehash<'_>) {
        let tree = &mut self.tree;
        let leaf = tree.leaves.get_mut(leaf.id);
        assert!(
            leaf.is_cold() && leaf.len() == members.len(),
            "these are the members of the leaf"
        );
        let tags = members.iter().map(|(member, _)| tag(rehash(member)));
        leaf.fill(members, tags, &mut tree.longs);
        tree.block_bytes += leaf.bytes();
        tree.cold_leaves -= 1;
    }
}
