//! Cold leaves: the owner of a [`RankTree`] may keep the members of some leaves elsewhere.
//!
//! A cold leaf has no block, but keeps its id, its count and its slots in the index. So lengths and the ranks of other members
//! stay right, and a lookup knows which leaves it needs. A method that touches a member of a cold leaf panics.
//! While any leaf is cold, no leaves are joined or balanced: a change touches only the leaves of its members.
//! The owner writes the separators to disk, so those that it sees have no part of a removed member.

use super::index::Index;
use super::inner::{Separator, renewed, separator};
use super::leaf::compare;
use super::tree::{LEAF_MAX, Spot, Tree};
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

/// Receives a leaf, and the score and the string of its separator.
type LeafVisitor<'v> = dyn FnMut(LeafRef, (f64, &[u8])) + 'v;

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

    /// Calls `visit` with each leaf in order, and with its separator: a score and a string that sort after all earlier members,
    /// and not after those of the leaf. That of the first leaf means nothing.
    pub fn each_leaf(&self, visit: &mut LeafVisitor<'_>) {
        self.each_leaf_below(self.tree.root, (0.0, &[]), visit);
    }

    fn each_leaf_below(&self, node: u32, first: (f64, &[u8]), visit: &mut LeafVisitor<'_>) {
        let inner = self.tree.inners.get(node);
        for (at, &child) in inner.children().iter().enumerate() {
            let separator = if at == 0 { first } else { inner.separator(at) };
            match inner.level {
                0 => visit(self.leaf_ref(child), self.renewed(child, separator)),
                _ => self.each_leaf_below(child, separator, visit),
            }
        }
    }

    /// The separator of the leaf `id` without traces of removed members. That of a cold leaf was renewed when it became cold.
    fn renewed<'t>(&'t self, id: u32, separator: (f64, &'t [u8])) -> (f64, &'t [u8]) {
        let leaf = self.tree.leaf(id);
        if leaf.is_cold() || leaf.prev == NONE {
            return separator;
        }
        renewed(separator, leaf.pair(0, &self.tree.longs))
    }

    /// Calls `visit` with the low 32 bits of the hash of each member, and the id of its leaf, for these `buckets` of the index.
    /// A bucket has about nine members. Returns whether there are later buckets.
    #[inline]
    pub fn each_slot(&self, buckets: std::ops::Range<usize>, visit: impl FnMut(u32, u32)) -> bool {
        self.index.each(buckets, visit)
    }

    /// Frees the members of a leaf.
    ///
    /// # Panics
    /// If it is empty or cold.
    pub fn make_cold(&mut self, leaf: LeafRef) {
        let now = self.leaf_now(leaf);
        assert!(now.len > 0 && !now.is_cold, "the leaf has members");

        if let Some((node, at)) = self.tree.separator_place(leaf.id) {
            let old = self.tree.inners.get(node).separator(at);
            let (score, prefix) = self.renewed(leaf.id, old);
            self.tree.set_separator(node, at, (score, prefix.into()));
        }

        let tree = &mut self.tree;
        let leaf = tree.leaves.get_mut(leaf.id);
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

    /// Adds a cold leaf for `members`, which must be new, in order, and after `last`, the highest member so far.
    ///
    /// # Panics
    /// If no leaf can have that many members.
    pub fn push_cold_leaf<M: AsRef<[u8]>>(
        &mut self,
        last: Option<&(M, f64)>,
        members: &[(M, f64)],
        rehash: Rehash<'_>,
    ) -> LeafRef {
        assert!((1..=LEAF_MAX).contains(&members.len()));
        debug_assert_eq!(last.is_none(), self.is_empty());
        let len = u8::try_from(members.len()).expect("leaves are small");

        let first = (members[0].1, members[0].0.as_ref());
        let start = last.map(|(member, score)| separator((*score, member.as_ref()), first));
        let id = self.tree.push_cold_leaf(len, start.unwrap_or_default());
        for (member, _) in members {
            self.index.add(rehash(member.as_ref()), id);
        }
        self.leaf_ref(id)
    }

    /// Removes distinct cold `leaves` with their members. Cost: a pass over the index, because their hashes are not known.
    ///
    /// # Panics
    /// If one of them is not cold.
    pub fn remove_cold_leaves(&mut self, leaves: &[LeafRef]) {
        let ids = leaves.iter().map(|leaf| leaf.id as usize);
        let mut is_removed = vec![false; ids.clone().max().map_or(0, |id| id + 1)];
        ids.for_each(|id| is_removed[id] = true);
        self.index
            .retain(|id| is_removed.get(id as usize) != Some(&true));

        let tree = &mut self.tree;
        for leaf in leaves {
            let len = tree.leaves.get_mut(leaf.id).clear_cold();
            tree.cold_leaves -= 1;
            tree.count(leaf.id, -len.cast_signed());
            // The leaf is empty, so it is unlinked and no members move.
            tree.rebalance(leaf.id);
        }
        self.check_lens();
    }
}

/// Builds a [`RankTree`] whose leaves are all cold, from what [`RankTree::each_leaf`] and [`RankTree::each_slot`] have shown. It
/// does not trust its input.
#[derive(Debug)]
pub struct ColdTreeBuilder {
    tree: Tree,
    /// The separator of the last leaf, unless that is the first one.
    last: Option<Separator>,
}

impl Default for ColdTreeBuilder {
    fn default() -> Self {
        Self {
            tree: Tree::new(),
            last: None,
        }
    }
}

impl ColdTreeBuilder {
    /// Adds a leaf with `len` members after all others. `None` if no leaf can have that length or that separator.
    pub fn push(&mut self, len: u8, (score, member): (f64, &[u8])) -> Option<LeafRef> {
        let last = self.last.as_ref();
        let is_in_order =
            last.is_none_or(|last| compare((last.0, &last.1), (score, member)).is_lt());
        if !(1..=LEAF_MAX).contains(&len.into()) || score.is_nan() || !is_in_order {
            return None;
        }
        self.last = (self.tree.len > 0).then(|| (score, member.into()));
        Some(LeafRef {
            id: self.tree.push_cold_leaf(len, (score, member.into())),
            len: len.into(),
            is_cold: true,
        })
    }

    /// Adds the index. `None` unless each leaf has as many `slots` as members.
    pub fn finish(self, slots: impl Iterator<Item = (u32, u32)> + Clone) -> Option<RankTree> {
        let tree = self.tree;
        // No leaf was removed, so their ids count from 0.
        let mut missing: Vec<usize> = tree.leaves.iter().map(|(_, leaf)| leaf.len()).collect();
        for (_, leaf) in slots.clone() {
            let missing = missing.get_mut(leaf as usize)?;
            *missing = missing.checked_sub(1)?;
        }
        if missing.iter().any(|count| *count != 0) {
            return None;
        }

        let index = Index::of(tree.len, slots.map(|(hash, leaf)| (hash.into(), leaf)));
        Some(RankTree { tree, index })
    }
}
