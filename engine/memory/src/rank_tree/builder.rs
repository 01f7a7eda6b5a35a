//! Builds a [`RankTree`] in bulk and in steps, from members in descending order, as snapshots have them.
//!
//! Each leaf is written once, as soon as its members have arrived. The index is built at the end, and finds the duplicates.

use super::leaf::compare;
use super::tree::{LEAF_MAX, Tree};
use super::{RankTree, tag};
use crate::hash::low_u32;
use crate::packed_table::Rehash;
use crate::partitions::{DuplicateElement, Partitions};
use std::ops::Range;

/// Members that fill this many bytes before they fill a leaf are so long that copying them costs more than bulk saves.
const PENDING_BYTES_MAX: usize = 256 << 10;

/// A member that is in no leaf yet.
#[derive(Debug)]
struct Pending {
    hash: u64,
    text: Range<usize>,
    score: f64,
}

/// Builds the same tree as insertions would, several times as fast. Push the members, then advance until it is done.
#[derive(Debug)]
pub struct RankTreeBuilder {
    ranked: RankTree,
    /// The future slots of the index: the low bits of a hash, and a leaf.
    slots: Partitions<(u32, u32)>,
    pending: Vec<Pending>,
    /// The bytes of the pending members.
    texts: Vec<u8>,
}

impl RankTreeBuilder {
    /// A builder for about `announced` members. That number may be false.
    pub fn new(announced: usize) -> Self {
        Self {
            ranked: RankTree::new(),
            slots: Partitions::new(announced),
            pending: Vec::with_capacity(LEAF_MAX),
            texts: Vec::new(),
        }
    }

    /// Heap bytes for the members so far.
    pub const fn memory(&self) -> usize {
        self.ranked.memory() + self.slots.bytes() + self.texts.capacity()
    }

    /// Whether members pile up, because they are out of order or very long. The last step inserts those one by one. To keep
    /// it short, finish the tree soon, and insert further members into that.
    pub const fn is_stuck(&self) -> bool {
        self.pending.len() >= LEAF_MAX || self.texts.len() > PENDING_BYTES_MAX
    }

    /// Adds a member.
    ///
    /// # Panics
    /// If the score is NaN.
    pub fn push(&mut self, hash: u64, member: &[u8], score: f64) {
        assert!(!score.is_nan(), "a score is a number");
        let text = self.texts.len()..self.texts.len() + member.len();
        self.texts.extend_from_slice(member);
        self.pending.push(Pending { hash, text, score });
        if self.pending.len() == LEAF_MAX {
            self.write_leaf();
        }
    }

    /// Turns the pending members into the new first leaf, unless they are out of order.
    fn write_leaf(&mut self) {
        let tree = &mut self.ranked.tree;
        let ascending = self.pending.iter().rev();
        let members = ascending
            .clone()
            .map(|it| (&self.texts[it.text.clone()], it.score));
        let members: Vec<(&[u8], f64)> = members.collect();

        let successor = (tree.len > 0).then(|| tree.leaf(tree.first).pair(0, &tree.longs));
        let pairs = members.iter().map(|&(member, score)| (score, member));
        if !pairs
            .chain(successor)
            .is_sorted_by(|&low, &high| compare(low, high).is_lt())
        {
            return;
        }

        let leaf = tree.push_leaf_front(&members, ascending.map(|it| tag(it.hash)));
        for member in self.pending.drain(..) {
            let hash = low_u32(member.hash);
            self.slots.add(hash, 1).push((hash, leaf));
        }
        self.texts.clear();
    }

    /// Does one step of the work. The last one returns the tree.
    ///
    /// # Errors
    /// When a member was pushed twice.
    pub fn advance(&mut self, rehash: Rehash<'_>) -> Result<Option<RankTree>, DuplicateElement> {
        // This succeeds in the first step or never, so the index misses no slot.
        if (1..LEAF_MAX).contains(&self.pending.len()) {
            self.write_leaf();
        }

        let RankTree { tree, index } = &mut self.ranked;
        index.fill_from(&mut self.slots, |hash, one, other| {
            repeats_member(tree, tag(hash.into()), one, other)
        })?;
        if !self.slots.are_taken() {
            return Ok(None);
        }

        let mut ranked = std::mem::take(&mut self.ranked);
        for Pending { hash, text, score } in self.pending.drain(..) {
            if ranked
                .insert(hash, &self.texts[text], score, rehash)
                .is_some()
            {
                return Err(DuplicateElement);
            }
        }
        Ok(Some(ranked))
    }
}

/// Whether a member with `tag` in leaf `one` occurs again in leaf `other`, which may be the same leaf.
#[cold]
fn repeats_member(tree: &Tree, tag: u8, one: u32, other: u32) -> bool {
    tree.leaf(one).tagged(tag).any(|at| {
        let member = tree.leaf(one).member(at, &tree.longs);
        let found = tree.leaf(other).find(tag, member, &tree.longs);
        found.is_some_and(|found| (other, found) != (one, at))
    })
}
