//! Iterators over the members of [`RankTree`](super::RankTree), in both directions.

use super::leaf::Leaf;
use super::tree::{Spot, Tree};
use crate::arena::NONE;
use crate::prefetch;

/// Iterates forwards from a member.
#[derive(Clone, Debug)]
pub(super) struct Forward<'a> {
    tree: &'a Tree,
    leaf: &'a Leaf,
    at: usize,
    /// The offset of member `at` in the block of the leaf.
    offset: usize,
}

impl<'a> Forward<'a> {
    pub(super) fn new(tree: &'a Tree, spot: Spot) -> Self {
        let leaf = tree.leaf(spot.leaf);
        prefetch_leaf(tree, leaf.next);
        Self {
            tree,
            leaf,
            at: spot.at,
            offset: leaf.offset(spot.at),
        }
    }

    /// Continues with the next leaf that has members; returns whether there is one.
    #[inline(never)]
    fn go_on(&mut self) -> bool {
        while self.at == self.leaf.len() {
            if self.leaf.next == NONE {
                return false;
            }
            let leaf = self.leaf.next;
            *self = Self::new(self.tree, Spot { leaf, at: 0 });
        }
        true
    }
}

impl<'a> Iterator for Forward<'a> {
    type Item = (&'a [u8], f64);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.at == self.leaf.len() && !self.go_on() {
            return None;
        }
        let member = self.leaf.member_at(self.at, self.offset, &self.tree.longs);
        let score = self.leaf.score(self.at);
        self.offset += self.leaf.stored_len(self.at);
        self.at += 1;
        Some((member, score))
    }
}

/// Iterates backwards from a member.
#[derive(Clone, Debug)]
pub(super) struct Backward<'a> {
    tree: &'a Tree,
    leaf: &'a Leaf,
    /// The number of members of the leaf that are still to come.
    left: usize,
    /// The offset in the leaf's block at which the members that are still to come end.
    offset: usize,
}

impl<'a> Backward<'a> {
    /// Iterates backwards over the first `spot.at` members of the leaf, then over all earlier leaves.
    pub(super) fn new(tree: &'a Tree, spot: Spot) -> Self {
        let leaf = tree.leaf(spot.leaf);
        prefetch_leaf(tree, leaf.prev);
        Self {
            tree,
            leaf,
            left: spot.at,
            offset: leaf.offset(spot.at),
        }
    }
}

impl<'a> Iterator for Backward<'a> {
    type Item = (&'a [u8], f64);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        while self.left == 0 {
            let leaf = self.leaf.prev;
            if leaf == NONE {
                return None;
            }
            let at = self.tree.leaf(leaf).len();
            *self = Self::new(self.tree, Spot { leaf, at });
        }
        self.left -= 1;
        self.offset -= self.leaf.stored_len(self.left);
        let member = self
            .leaf
            .member_at(self.left, self.offset, &self.tree.longs);
        Some((member, self.leaf.score(self.left)))
    }
}

/// Prefetches the leaf that follows in the iteration.
#[inline]
fn prefetch_leaf(tree: &Tree, leaf: u32) {
    if leaf != NONE {
        prefetch(tree.leaf(leaf));
    }
}
