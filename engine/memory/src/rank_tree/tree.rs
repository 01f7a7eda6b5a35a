//! The tree of [`RankTree`](super::RankTree): searching, ranks, and insertion.
//!
//! The leaves form a doubly linked list, and every node has the id of its parent. There is always a root,
//! which is an inner node, and at least one leaf. A new leaf is added to its parent, which may have to be
//! split in turn.

use std::cmp::Ordering;
use std::ops::Range;

use super::inner::{InnerNode, Separator, separator};
use super::leaf::{Leaf, compare};
use crate::arena::{Arena, NONE};
use crate::long_strings::LongStrings;

/// The largest number of members in a leaf.
pub(super) const LEAF_MAX: usize = 64;
/// The largest number of children of an inner node.
pub(super) const INNER_MAX: usize = 64;

/// A position in a leaf.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spot {
    pub(super) leaf: u32,
    pub(super) at: usize,
}

/// Describes members that have moved from leaf `from` to leaf `to`. `range` is their new position in `to`.
#[derive(Clone, Debug)]
pub(super) struct Moved {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) range: Range<usize>,
}

impl Moved {
    pub(super) const fn new(from: u32, to: u32, range: Range<usize>) -> Self {
        Self { from, to, range }
    }
}

/// The position of an insertion: at the start of the tree, inside it, or at its end. At the start or end, a full
/// node is not split in half but stays full, because sorted insertions will not return to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Edge {
    First,
    Inside,
    Last,
}

/// The B+ tree of a sorted set: its leaves and inner nodes, without the hash index.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    pub(super) leaves: Arena<Leaf>,
    pub(super) inners: Arena<InnerNode>,
    pub(super) longs: LongStrings,
    pub(super) root: u32,
    pub(super) first: u32,
    pub(super) last: u32,
    pub(super) len: usize,
    pub(super) block_bytes: usize,
    pub(super) inner_bytes: usize,
    pub(super) cold_leaves: usize,
}

impl Tree {
    /// An empty tree: a root with one empty leaf.
    pub(super) fn new() -> Self {
        let mut tree = Self {
            leaves: Arena::new(),
            inners: Arena::new(),
            longs: LongStrings::new(),
            root: 0,
            first: 0,
            last: 0,
            len: 0,
            block_bytes: 0,
            inner_bytes: 0,
            cold_leaves: 0,
        };

        tree.root = tree.inners.add(InnerNode::new(NONE, 0));
        tree.first = tree.leaves.add(Leaf::new(tree.root));
        tree.last = tree.first;
        let first = tree.first;
        tree.edit(tree.root, |root| {
            root.insert(0, first, 0, (0.0, Box::default()))
        });
        tree
    }

    pub(super) const fn bytes(&self) -> usize {
        self.leaves.bytes()
            + self.inners.bytes()
            + self.longs.bytes()
            + self.block_bytes
            + self.inner_bytes
    }

    #[inline]
    pub(super) fn leaf(&self, id: u32) -> &Leaf {
        self.leaves.get(id)
    }

    /// Changes an inner node and updates the counted bytes.
    pub(super) fn edit<R>(&mut self, id: u32, change: impl FnOnce(&mut InnerNode) -> R) -> R {
        let inner = self.inners.get_mut(id);
        self.inner_bytes -= inner.bytes();
        let done = change(inner);
        self.inner_bytes += inner.bytes();
        done
    }

    /// The inner node that has the separator of the leaf `id`, and its position there. `None` for the first leaf.
    pub(super) fn separator_place(&self, id: u32) -> Option<(u32, usize)> {
        let (mut child, mut node) = (id, self.leaf(id).parent);
        while node != NONE {
            let inner = self.inners.get(node);
            match inner.position(child, 0) {
                0 => (child, node) = (node, inner.parent),
                at => return Some((node, at)),
            }
        }
        None
    }

    pub(super) fn set_separator(&mut self, node: u32, at: usize, separator: Separator) {
        self.edit(node, |inner| drop(inner.set_separator(at, separator)));
    }

    /// Goes from the root to a leaf. `choose` returns the position of the child in each inner node.
    #[inline]
    pub(super) fn descend(&self, mut choose: impl FnMut(&InnerNode) -> usize) -> u32 {
        let mut inner = self.inners.get(self.root);
        loop {
            let child = inner.children()[choose(inner)];
            if inner.level == 0 {
                return child;
            }
            inner = self.inners.get(child);
        }
    }

    /// The leaf that contains `(score, member)`, or into which it would be inserted.
    pub(super) fn leaf_of(&self, score: f64, member: &[u8]) -> u32 {
        self.descend(|inner| inner.child_for(score, member))
    }

    /// The position of `(score, member)` in its leaf, or where it must be inserted.
    pub(super) fn spot(&self, leaf: u32, score: f64, member: &[u8]) -> Spot {
        let at = self.leaf(leaf).before(score, member, &self.longs);
        Spot { leaf, at }
    }

    /// The position of the member with this rank; the position after the last member if there is none.
    pub(super) fn ranked(&self, rank: usize) -> Spot {
        let mut rest = rank.min(self.len) as u64;
        let leaf = self.descend(|inner| {
            let at;
            (at, rest) = inner.ranked(rest);
            at
        });
        let at = usize::try_from(rest).expect("the position fits");
        debug_assert!(at <= self.leaf(leaf).len(), "the counts lead to the leaf");
        Spot { leaf, at }
    }

    /// The number of leading members for which the predicate `holds` is true.
    pub(super) fn partition(&self, holds: &dyn Fn(f64, &[u8]) -> bool) -> usize {
        let mut before = 0;
        let leaf = self.descend(|inner| {
            let at = inner.partition(holds);
            before += inner.before(at);
            at
        });
        let before = usize::try_from(before).expect("the number of members fits");
        before + self.leaf(leaf).partition(holds, &self.longs)
    }

    /// The number of members before the leaf.
    pub(super) fn before(&self, leaf: u32) -> usize {
        let mut id = leaf;
        let mut before = 0;
        let Leaf {
            mut parent,
            mut position_hint,
            ..
        } = *self.leaf(leaf);
        while parent != NONE {
            let inner = self.inners.get(parent);
            before += inner.before(inner.position(id, position_hint));
            id = parent;
            parent = inner.parent;
            position_hint = inner.position_hint;
        }
        usize::try_from(before).expect("the number of members fits")
    }

    /// Adds `change` to the counts in all nodes above the leaf, and to the length.
    pub(super) fn count(&mut self, leaf: u32, change: isize) {
        self.len = self.len.wrapping_add_signed(change);
        let mut parent = self.count_leaf(leaf, change);
        while parent != NONE {
            parent = self.count_inner(parent, change);
        }
    }

    /// Updates the member counts after a member has moved from leaf `from` to leaf `to`, up to their common
    /// ancestor.
    fn count_move(&mut self, from: u32, to: u32) {
        let mut above = (self.count_leaf(from, -1), self.count_leaf(to, 1));
        while above.0 != above.1 {
            above = (self.count_inner(above.0, -1), self.count_inner(above.1, 1));
        }
    }

    /// Adds `change` to the count of a leaf in its parent, and returns the parent.
    #[inline]
    fn count_leaf(&mut self, id: u32, change: isize) -> u32 {
        let leaf = self.leaves.get_mut(id);
        let inner = self.inners.get_mut(leaf.parent);
        leaf.position_hint = inner.count(id, leaf.position_hint, change);
        leaf.parent
    }

    /// Adds `change` to the count of an inner node in its parent, if it has one, and returns the parent.
    #[inline]
    fn count_inner(&mut self, id: u32, change: isize) -> u32 {
        let node = self.inners.get(id);
        let parent = node.parent;
        let position_hint = node.position_hint;
        if parent != NONE {
            let position_hint = self.inners.get_mut(parent).count(id, position_hint, change);
            self.inners.get_mut(id).position_hint = position_hint;
        }
        parent
    }

    /// Inserts a member into a leaf that has room.
    pub(super) fn insert(&mut self, spot: Spot, tag: u8, score: f64, member: &[u8]) {
        self.enter_leaf(spot, tag, score, member);
        self.count(spot.leaf, 1);
    }

    /// Inserts a member into a leaf, without updating the member counts in the inner nodes.
    fn enter_leaf(&mut self, spot: Spot, tag: u8, score: f64, member: &[u8]) {
        let leaf = self.leaves.get_mut(spot.leaf);
        debug_assert!(leaf.len() < LEAF_MAX, "the leaf has room");
        self.block_bytes -= leaf.bytes();
        leaf.insert(spot.at, tag, score, member, &mut self.longs);
        self.block_bytes += leaf.bytes();
        debug_assert!(
            leaf.is_in_order(spot.at, &self.longs),
            "the member is at its place"
        );
    }

    /// Adds a leaf with `members`, which sort after all others. The last leaf must be full, or the tree empty. Returns
    /// the id of the leaf.
    pub(super) fn push_leaf(
        &mut self,
        members: &[(impl AsRef<[u8]>, f64)],
        tags: impl Iterator<Item = u8>,
    ) -> u32 {
        if self.len > 0 {
            let (member, score) = &members[0];
            self.split(
                Spot {
                    leaf: self.last,
                    at: LEAF_MAX,
                },
                *score,
                member.as_ref(),
            );
        }
        self.fill_leaf(self.last, members, tags);
        self.last
    }

    /// Like [`Self::push_leaf`], for `members` that sort before all others. The first leaf must be full, or the tree empty.
    pub(super) fn push_leaf_front(
        &mut self,
        members: &[(&[u8], f64)],
        tags: impl Iterator<Item = u8>,
    ) -> u32 {
        if self.len > 0 {
            let (member, score) = members[members.len() - 1];
            let leaf = self.first;
            self.split(Spot { leaf, at: 0 }, score, member);
        }
        self.fill_leaf(self.first, members, tags);
        self.first
    }

    fn fill_leaf(
        &mut self,
        id: u32,
        members: &[(impl AsRef<[u8]>, f64)],
        tags: impl Iterator<Item = u8>,
    ) {
        let leaf = self.leaves.get_mut(id);
        self.block_bytes -= leaf.bytes();
        leaf.fill(members, tags, &mut self.longs);
        self.block_bytes += leaf.bytes();
        self.count(id, members.len().cast_signed());
    }

    /// Adds a cold leaf with `len` members after all others, and returns its id.
    pub(super) fn push_cold_leaf(&mut self, len: u8, separator: Separator) -> u32 {
        if self.len > 0 {
            let old = self.last;
            let sides = [old, self.leaves.add(Leaf::new(self.leaf(old).parent))];
            self.replace_in_list(old, sides);
            self.insert_leaves(old, sides, separator, Edge::Last);
        }
        self.leaves.get_mut(self.last).set_cold_len(len);
        self.cold_leaves += 1;
        self.count(self.last, len.into());
        self.last
    }

    /// Changes the score of a member that stays in the same leaf.
    pub(super) fn shift(&mut self, spot: Spot, member: &[u8], score: f64) {
        let before = self.leaf(spot.leaf).before(score, member, &self.longs);
        let to = before - usize::from(before > spot.at);
        let leaf = self.leaves.get_mut(spot.leaf);
        leaf.shift(spot.at, to, score);
        debug_assert!(
            leaf.is_in_order(to, &self.longs),
            "the member is at its place"
        );
    }

    /// Moves a member with its new `score` to another leaf, which must have room for it.
    pub(super) fn relocate(&mut self, old: Spot, to: u32, tag: u8, score: f64, member: &[u8]) {
        debug_assert_ne!(old.leaf, to, "the member moves to another leaf");
        self.leave_leaf(old);
        let spot = self.spot(to, score, member);
        self.enter_leaf(spot, tag, score, member);
        self.count_move(old.leaf, to);
    }

    /// Splits a full leaf to make room for `(score, member)`. Returns the new position for it, and the
    /// members that have moved.
    pub(super) fn split(&mut self, spot: Spot, score: f64, member: &[u8]) -> (Spot, Option<Moved>) {
        let leaf = self.leaves.get_mut(spot.leaf);
        let len = leaf.len();
        debug_assert_eq!(len, LEAF_MAX, "only a full leaf is split");

        // At either end of the tree, the new leaf starts empty. Members that arrive in order then fill
        // their leaves completely.
        let edge = if spot.at == len && leaf.next == NONE {
            Edge::Last
        } else if spot.at == 0 && leaf.prev == NONE {
            Edge::First
        } else {
            Edge::Inside
        };

        let mut new = Leaf::new(leaf.parent);
        let separator = match edge {
            Edge::Last => separator(leaf.pair(len - 1, &self.longs), (score, member)),
            Edge::First => separator((score, member), leaf.pair(0, &self.longs)),
            Edge::Inside => {
                self.block_bytes -= leaf.bytes();
                leaf.give_right(len / 2, &mut new);
                self.block_bytes += leaf.bytes() + new.bytes();
                separator(
                    leaf.pair(len / 2 - 1, &self.longs),
                    new.pair(0, &self.longs),
                )
            }
        };

        let range = 0..new.len();
        let id = self.leaves.add(new);
        let is_right = match spot.at.cmp(&(len / 2)) {
            Ordering::Equal => compare((separator.0, &separator.1), (score, member)).is_le(),
            order => order.is_gt(),
        };

        let sides = match edge {
            Edge::First => [id, spot.leaf],
            Edge::Inside | Edge::Last => [spot.leaf, id],
        };
        self.replace_in_list(spot.leaf, sides);
        self.insert_leaves(spot.leaf, sides, separator, edge);

        if edge != Edge::Inside {
            return (Spot { leaf: id, at: 0 }, None);
        }
        let moved = Some(Moved::new(spot.leaf, id, range));
        let at = spot.at.saturating_sub(len / 2);
        if is_right {
            (Spot { leaf: id, at }, moved)
        } else {
            (spot, moved)
        }
    }

    /// In the list of leaves, replaces `old` by the two leaves in `sides`. One of them is `old` itself.
    fn replace_in_list(&mut self, old: u32, sides: [u32; 2]) {
        let prev = self.leaf(old).prev;
        let next = self.leaf(old).next;
        for (left, right) in [(prev, sides[0]), (sides[0], sides[1]), (sides[1], next)] {
            self.link(left, right);
        }
    }

    /// Links two leaves; `NONE` is the end of the list.
    pub(super) fn link(&mut self, left: u32, right: u32) {
        debug_assert_ne!(left, right, "a leaf is not its own neighbour");
        match left {
            NONE => self.first = right,
            _ => self.leaves.get_mut(left).next = right,
        }
        match right {
            NONE => self.last = left,
            _ => self.leaves.get_mut(right).prev = left,
        }
    }

    /// Replaces leaf `old` in its parent by the two leaves in `sides`, one of which is `old` itself. Then splits
    /// inner nodes that have too many children.
    fn insert_leaves(&mut self, old: u32, sides: [u32; 2], separator: Separator, edge: Edge) {
        let counts = sides.map(|side| self.leaf(side).len() as u64);
        let mut node = self.leaf(old).parent;
        self.insert_child(node, old, sides, counts, separator);

        while self.inners.get(node).len() > INNER_MAX {
            // At an edge of the tree, split off only one child, so that ordered insertions fill the
            // nodes.
            let at = match edge {
                Edge::First => 1,
                Edge::Inside => INNER_MAX / 2,
                Edge::Last => INNER_MAX,
            };
            if self.inners.get(node).parent == NONE {
                self.add_root();
            }

            let mut right = self.edit(node, |inner| inner.split_off(at));
            // The separator of the right node's first child moves up into the parent.
            let separator = right.set_separator(0, (0.0, Box::default()));
            let parent = right.parent;
            let total = right.total();
            self.inner_bytes += right.bytes();
            let right = self.inners.add(right);
            self.adopt(right);
            let left = self.inners.get(node).total();
            self.insert_child(parent, node, [node, right], [left, total], separator);
            node = parent;
        }
    }

    /// Replaces the child `old` of `node` by two `children`, which have `counts` members.
    fn insert_child(
        &mut self,
        node: u32,
        old: u32,
        children: [u32; 2],
        counts: [u64; 2],
        separator: Separator,
    ) {
        let [left, right] = children;
        let [left_count, right_count] = counts;
        self.edit(node, |inner| {
            let at = inner.position(old, 0);
            inner.rename(at, left);
            *inner.count_mut(at) = left_count;
            inner.insert(at + 1, right, right_count, separator);
        });
    }

    fn add_root(&mut self) {
        let old = self.inners.get(self.root);
        debug_assert_eq!(old.parent, NONE, "the root has no parent");
        let level = old.level + 1;
        let total = old.total();
        let root = self.inners.add(InnerNode::new(NONE, level));
        let old = std::mem::replace(&mut self.root, root);
        self.edit(root, |root| {
            root.insert(0, old, total, (0.0, Box::default()))
        });
        self.inners.get_mut(old).parent = root;
    }

    /// Makes the inner node `id` the recorded parent of all its children.
    pub(super) fn adopt(&mut self, id: u32) {
        let inner = self.inners.get(id);
        if inner.level == 0 {
            for &child in inner.children() {
                self.leaves.get_mut(child).parent = id;
            }
            return;
        }
        let children: Vec<u32> = inner.children().to_vec();
        for child in children {
            self.inners.get_mut(child).parent = id;
        }
    }
}
