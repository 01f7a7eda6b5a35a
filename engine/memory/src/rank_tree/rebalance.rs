//! Removing members from the tree, and joining or balancing nodes that have become too small.

use std::ops::Range;

use super::inner::{InnerNode, separator};
use super::leaf::{Leaf, compare};
use super::tree::{INNER_MAX, LEAF_MAX, Moved, Spot, Tree};
use crate::arena::NONE;

/// A leaf with fewer members than this is joined or balanced with a neighbour.
const LEAF_MIN: usize = LEAF_MAX / 4;
const INNER_MIN: usize = INNER_MAX / 4;
/// Two neighbouring leaves are joined if together they have at most this many members.
const LEAF_JOINED: usize = LEAF_MAX * 3 / 4;
const INNER_JOINED: usize = INNER_MAX * 3 / 4;
/// The cost of freeing an inner node, as a number of freed members.
const INNER_WORK: u32 = 16;

impl Tree {
    /// Removes a member. The caller must rebalance the leaf.
    pub(super) fn remove(&mut self, spot: Spot) {
        self.leave_leaf(spot);
        self.count(spot.leaf, -1);
    }

    /// Removes a member from its leaf, without updating the member counts in the inner nodes.
    pub(super) fn leave_leaf(&mut self, spot: Spot) {
        let leaf = self.leaves.get_mut(spot.leaf);
        if let Some(index) = leaf.long_string(spot.at) {
            self.longs.remove(index);
        }
        self.block_bytes -= leaf.bytes();
        leaf.remove(spot.at);
        self.block_bytes += leaf.bytes();
    }

    /// Whether the leaf has more than the minimum number of members, so that removing one needs no rebalancing.
    #[inline]
    pub(super) fn can_lose_member(&self, leaf: u32) -> bool {
        self.leaf(leaf).len() > LEAF_MIN
    }

    /// Removes a range of members from a leaf. The caller must rebalance the leaf.
    pub(super) fn cut(&mut self, id: u32, range: Range<usize>) {
        let leaf = self.leaves.get_mut(id);
        for long in range.clone().filter_map(|at| leaf.long_string(at)) {
            self.longs.remove(long);
        }
        let count = range.len().cast_signed();
        self.block_bytes -= leaf.bytes();
        leaf.cut(range);
        self.block_bytes += leaf.bytes();
        self.count(id, -count);
    }

    /// Removes an empty leaf; joins or balances a leaf that has few members with a neighbour. Returns the
    /// members that have moved.
    pub(super) fn rebalance(&mut self, id: u32) -> Option<Moved> {
        let leaf = self.leaf(id);
        match leaf.len() {
            0 => {
                self.unlink(id);
                return None;
            }
            // Moving members needs both leaves in memory, so a tree with cold leaves is left as it
            // is.
            1..LEAF_MIN if self.cold_leaves == 0 => {}
            _ => return None,
        }

        // Pair the leaf with its right neighbour, or with the left one if it is the last child.
        let parent = leaf.parent;
        let inner = self.inners.get(parent);
        // An only child has no neighbour.
        let last_pair = inner.len().checked_sub(2)?;
        let at = inner.position(id, leaf.position_hint).min(last_pair);
        let ids = [inner.children()[at], inner.children()[at + 1]];
        debug_assert_eq!(
            self.leaf(ids[0]).next,
            ids[1],
            "neighbours in the parent are neighbours in the list"
        );

        let lens = ids.map(|id| self.leaf(id).len());
        if lens[0] + lens[1] <= LEAF_JOINED {
            return Some(self.join(parent, at, ids, lens));
        }

        let moved = self.share(ids, lens);
        let [left, right] = ids.map(|id| self.leaves.get(id));
        let separator = separator(
            left.pair(left.len() - 1, &self.longs),
            right.pair(0, &self.longs),
        );
        debug_assert_eq!(
            left.len() + right.len(),
            lens[0] + lens[1],
            "the leaves have the same members together"
        );

        let counts = [left.len() as u64, right.len() as u64];
        self.edit(parent, |inner| {
            [*inner.count_mut(at), *inner.count_mut(at + 1)] = counts;
            drop(inner.set_separator(at + 1, separator));
        });
        Some(moved)
    }

    /// Changes two leaves with `act`, and updates the counted bytes.
    fn with_both<R>(&mut self, ids: [u32; 2], act: impl FnOnce(&mut Leaf, &mut Leaf) -> R) -> R {
        debug_assert_ne!(ids[0], ids[1], "these are two leaves");
        let mut right = std::mem::replace(self.leaves.get_mut(ids[1]), Leaf::new(NONE));
        let left = self.leaves.get_mut(ids[0]);
        self.block_bytes -= left.bytes() + right.bytes();
        let done = act(left, &mut right);
        self.block_bytes += left.bytes() + right.bytes();
        *self.leaves.get_mut(ids[1]) = right;
        done
    }

    /// Moves members from the larger of two neighbours to the smaller one, so that both have the same number.
    fn share(&mut self, ids: [u32; 2], lens: [usize; 2]) -> Moved {
        let [left, right] = lens;
        if left < right {
            let count = (right - left) / 2;
            self.with_both(ids, |to, from| from.give_left(count, to));
            return Moved::new(ids[1], ids[0], left..left + count);
        }
        let count = (left - right) / 2;
        self.with_both(ids, |from, to| from.give_right(left - count, to));
        Moved::new(ids[0], ids[1], 0..count)
    }

    /// Joins two neighbours: moves the members of the smaller leaf to the larger one.
    fn join(&mut self, parent: u32, at: usize, ids: [u32; 2], lens: [usize; 2]) -> Moved {
        let [left, right] = lens;
        let moved = if left < right {
            self.with_both(ids, |from, to| from.give_right(0, to));
            Moved::new(ids[0], ids[1], 0..left)
        } else {
            self.with_both(ids, |to, from| from.give_left(right, to));
            Moved::new(ids[1], ids[0], left..left + right)
        };
        self.edit(parent, |inner| {
            *inner.count_mut(at) = (left + right) as u64;
            inner.rename(at, moved.to);
            drop(inner.remove(at + 1));
        });
        self.forget(moved.from);
        self.rebalance_inner(parent);
        moved
    }

    /// Removes an empty leaf, unless it is the only one.
    fn unlink(&mut self, id: u32) {
        if self.first == self.last {
            return;
        }

        // The separator of a first child is in an ancestor, where the next leaf would inherit it with a part of a removed member.
        let Leaf { parent, next, .. } = *self.leaf(id);
        if let Some((node, at)) = self.separator_place(id)
            && node != parent
            && next != NONE
            && let Some((next_node, next_at)) = self.separator_place(next)
        {
            let (score, prefix) = self.inners.get(next_node).separator(next_at);
            self.set_separator(node, at, (score, prefix.into()));
        }

        self.edit(parent, |inner| drop(inner.remove(inner.position(id, 0))));
        self.forget(id);
        self.rebalance_inner(parent);
    }

    /// Frees a leaf that was already removed from its parent, and removes it from the list of leaves.
    fn forget(&mut self, id: u32) {
        let leaf = self.leaves.remove(id);
        debug_assert_eq!(leaf.bytes(), 0, "the leaf is empty");
        self.link(leaf.prev, leaf.next);
    }

    /// Removes or rebalances an inner node with few children, then its parent, up to the root.
    fn rebalance_inner(&mut self, id: u32) {
        let mut node = id;
        loop {
            let inner = self.inners.get(node);
            let parent = inner.parent;
            if parent == NONE {
                self.trim_root();
                return;
            }

            match inner.len() {
                0 => {
                    self.edit(parent, |above| drop(above.remove(above.position(node, 0))));
                    self.inner_bytes -= self.inners.remove(node).bytes();
                }
                1..INNER_MIN => {
                    let above = self.inners.get(parent);
                    if above.len() > 1 {
                        let at = above.position(node, 0).min(above.len() - 2);
                        self.merge_or_balance_inner(parent, at);
                    }
                }
                _ => return,
            }
            node = parent;
        }
    }

    /// Joins the inner node at position `at` with the next one, or distributes their children evenly.
    fn merge_or_balance_inner(&mut self, parent: u32, at: usize) {
        let ids = self.inners.get(parent).children();
        let left = ids[at];
        let right = ids[at + 1];

        // Move all children into the left node. The parent's separator comes down between them.
        let mut taken = std::mem::replace(self.inners.get_mut(right), InnerNode::new(parent, 0));
        self.inner_bytes -= taken.bytes();
        let nothing = || (0.0, Box::default());
        let separator = self.edit(parent, |above| above.set_separator(at + 1, nothing()));
        drop(taken.set_separator(0, separator));
        self.edit(left, |inner| inner.append(taken));

        let inner = self.inners.get(left);
        let len = inner.len();
        let total = inner.total();
        debug_assert_eq!(
            self.inners.get(parent).counts()[at..at + 2]
                .iter()
                .sum::<u64>(),
            total,
            "the parent has counted the members of both nodes"
        );

        if len <= INNER_JOINED {
            self.inners.remove(right);
            self.adopt(left);
            self.edit(parent, |above| {
                *above.count_mut(at) = total;
                drop(above.remove(at + 1));
            });
            return;
        }

        // They are too many for one node, so the right one gets half of them back.
        let mut shared = self.edit(left, |inner| inner.split_off(len / 2));
        let separator = shared.set_separator(0, nothing());
        let count = shared.total();
        self.inner_bytes += shared.bytes();
        *self.inners.get_mut(right) = shared;
        self.adopt(left);
        self.adopt(right);

        self.edit(parent, |above| {
            [*above.count_mut(at), *above.count_mut(at + 1)] = [total - count, count];
            drop(above.set_separator(at + 1, separator));
        });
    }

    /// While the root has only one child, makes this child the root.
    fn trim_root(&mut self) {
        loop {
            let root = self.inners.get(self.root);
            if root.level == 0 || root.len() > 1 {
                return;
            }
            let child = root.children()[0];
            self.inner_bytes -= self.inners.remove(self.root).bytes();
            self.inners.get_mut(child).parent = NONE;
            self.root = child;
        }
    }

    /// One step of freeing the whole tree: frees an inner node, or a leaf if no inner node is left. Returns the
    /// cost, as a number of freed members.
    pub(super) fn drop_last(&mut self) -> u32 {
        if let Some(cell) = self.inners.take_last() {
            self.inner_bytes -= cell.as_ref().map_or(0, InnerNode::bytes);
            return INNER_WORK;
        }
        let leaf = self.leaves.take_last().flatten();
        let len = leaf.as_ref().map_or(0, Leaf::len);
        self.block_bytes -= leaf.as_ref().map_or(0, Leaf::bytes);
        self.len -= len;
        u32::try_from(len + 1).expect("leaves are small")
    }

    /// Asserts the invariants of the nodes, the counts and the list of leaves.
    pub(super) fn check(&self) {
        self.leaves.check();
        self.inners.check();
        self.longs.check();

        let mut leaves = Vec::new();
        let inners = self.check_inner(self.root, NONE, &mut leaves);
        assert_eq!(inners, self.inners.len(), "all inner nodes are reachable");
        assert_eq!(leaves.len(), self.leaves.len(), "all leaves are reachable");
        let ends = [leaves[0], leaves[leaves.len() - 1]];
        assert_eq!(ends, [self.first, self.last], "the first and the last leaf");

        let nexts = leaves.iter().skip(1).copied().chain([NONE]);
        let prevs = [NONE].into_iter().chain(leaves.iter().copied());
        for ((&id, next), prev) in leaves.iter().zip(nexts).zip(prevs) {
            let leaf = self.leaf(id);
            assert_eq!((leaf.next, leaf.prev), (next, prev), "the links of a leaf");
            if !leaf.is_cold() {
                leaf.check(&self.longs);
            }
            assert!(leaf.len() <= LEAF_MAX && (leaf.len() > 0 || self.len == 0));
        }

        let long = |leaf: &Leaf| {
            (0..leaf.len())
                .filter(|&at| leaf.long_string(at).is_some())
                .count()
        };
        let hot = || self.leaves.iter().filter(|(_, leaf)| !leaf.is_cold());
        assert_eq!(leaves.len() - hot().count(), self.cold_leaves);
        let longs = hot().map(|(_, leaf)| long(leaf));
        assert_eq!(
            longs.sum::<usize>(),
            self.longs.len(),
            "each long string has one user"
        );

        let blocks = self.leaves.iter().map(|(_, leaf)| leaf.bytes());
        assert_eq!(
            blocks.sum::<usize>(),
            self.block_bytes,
            "bytes of the leaves"
        );
        let inners = self.inners.iter().map(|(_, inner)| inner.bytes());
        assert_eq!(
            inners.sum::<usize>(),
            self.inner_bytes,
            "bytes of the inner nodes"
        );
    }

    /// Asserts the invariants of an inner node and of all nodes below it. Adds their leaves to `leaves`, and
    /// returns the number of inner nodes.
    fn check_inner(&self, id: u32, parent: u32, leaves: &mut Vec<u32>) -> usize {
        let inner = self.inners.get(id);
        assert_eq!(inner.parent, parent, "a child has the id of its parent");
        assert!(
            (1..=INNER_MAX).contains(&inner.len()),
            "the number of children"
        );

        let mut inners = 1;
        for (at, (&child, &count)) in inner.children().iter().zip(inner.counts()).enumerate() {
            let before = leaves.len();
            if inner.level == 0 {
                assert_eq!(
                    self.leaf(child).parent,
                    id,
                    "a leaf has the id of its parent"
                );
                leaves.push(child);
            } else {
                assert_eq!(
                    self.inners.get(child).level + 1,
                    inner.level,
                    "the level of a child is one lower"
                );
                inners += self.check_inner(child, id, leaves);
            }

            let below = leaves[before..]
                .iter()
                .map(|&leaf| self.leaf(leaf).len() as u64);
            assert_eq!(below.sum::<u64>(), count, "the count of a child");

            let is_hot = |at: usize| !self.leaf(leaves[at]).is_cold();
            if at > 0 && is_hot(before - 1) && is_hot(before) {
                let left = self.leaf(leaves[before - 1]);
                let right = self.leaf(leaves[before]);
                let left = left.pair(left.len() - 1, &self.longs);
                assert!(
                    compare(left, inner.separator(at)).is_lt(),
                    "a separator is greater than all members of the previous child"
                );
                let right = right.pair(0, &self.longs);
                assert!(
                    compare(inner.separator(at), right).is_le(),
                    "a separator is not greater than the first member of its child"
                );
            }
        }
        inners
    }
}
