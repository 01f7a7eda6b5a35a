//! The nodes of a set in the order of their names. It stores only their numbers: the caller has the names.
//!
//! Shape: a sorted list of sorted leaves. A change moves the numbers of one leaf, and seldom the list of leaves.
//! Invariant: no leaf is empty, and two neighbours together are more than half of a full leaf.

use dovetail_indexes::vectors::hnsw::Node;
use dovetail_memory::{Mover, heap_bytes};

/// The number of nodes in a full leaf.
const LEAF_MAX: usize = 512;

/// A position in an [`Order`], or its end. It is valid until the order changes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor {
    leaf: usize,
    index: usize,
}

/// A list of nodes, which the caller keeps sorted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Order {
    leaves: Vec<Vec<Node>>,
}

impl Order {
    /// The position of the first node for which `is_before` is false.
    pub(crate) fn seek(&self, is_before: impl Fn(Node) -> bool) -> Cursor {
        let Some((last, others)) = self.leaves.split_last() else {
            return Cursor::default();
        };
        let leaf = others.partition_point(|nodes| is_before(nodes[nodes.len() - 1]));
        let nodes = others.get(leaf).unwrap_or(last);
        let index = nodes.partition_point(|node| is_before(*node));
        Cursor { leaf, index }
    }

    /// The nodes from `position` on.
    pub(crate) fn iter_from(&self, position: Cursor) -> impl Iterator<Item = Node> {
        let nodes = self.leaves[position.leaf..].iter().flatten();
        nodes.skip(position.index).copied()
    }

    /// Inserts `node` before the one at `position`.
    pub(crate) fn insert(&mut self, Cursor { leaf, index }: Cursor, node: Node) {
        const HALF: usize = LEAF_MAX / 2;
        let Some(nodes) = self.leaves.get_mut(leaf) else {
            self.leaves = vec![vec![node]];
            return;
        };
        if nodes.len() < LEAF_MAX {
            return nodes.insert(index, node);
        }
        let mut upper = Vec::with_capacity(LEAF_MAX);
        upper.extend(nodes.drain(HALF..));
        match index.checked_sub(HALF) {
            Some(index) => upper.insert(index, node),
            None => nodes.insert(index, node),
        }
        self.leaves.insert(leaf + 1, upper);
    }

    /// Puts `node` in place of the one at `position`.
    pub(crate) fn replace(&mut self, position: Cursor, node: Node) {
        self.leaves[position.leaf][position.index] = node;
    }

    /// Removes the node at `position`.
    pub(crate) fn remove(&mut self, Cursor { leaf, index }: Cursor) {
        self.leaves[leaf].remove(index);
        if self.leaves[leaf].is_empty() {
            self.leaves.remove(leaf);
        } else {
            self.merge_if_small(leaf);
        }
        if let Some(before) = leaf.checked_sub(1) {
            self.merge_if_small(before);
        }
    }

    /// Appends the next leaf to `leaf`, if both are small.
    fn merge_if_small(&mut self, leaf: usize) {
        if let [one, next, ..] = &mut self.leaves[leaf..]
            && one.len() + next.len() <= LEAF_MAX / 2
        {
            one.append(next);
            self.leaves.remove(leaf + 1);
        }
    }

    /// The bytes that the order has allocated.
    pub(crate) fn memory(&self) -> usize {
        let leaves = match self.leaves.as_slice() {
            [only] => heap_bytes(only.capacity() * size_of::<Node>()),
            all => all.len() * heap_bytes(LEAF_MAX * size_of::<Node>()),
        };
        leaves + heap_bytes(self.leaves.capacity() * size_of::<Vec<Node>>())
    }

    /// The number of calls of [`Self::free_one`] that succeed.
    pub(crate) fn allocations(&self) -> usize {
        self.leaves.len()
    }

    /// Removes the last leaf. Returns false if there is none.
    pub(crate) fn free_one(&mut self) -> bool {
        self.leaves.pop().is_some()
    }

    /// Asserts that the leaves have the right sizes.
    pub(crate) fn check(&self) {
        let sizes: Vec<usize> = self.leaves.iter().map(Vec::len).collect();
        assert!(sizes.iter().all(|size| (1..=LEAF_MAX).contains(size)));
        assert!(
            sizes
                .windows(2)
                .all(|pair| pair[0] + pair[1] > LEAF_MAX / 2)
        );
    }

    /// Shows the heap blocks to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.leaves);
        mover.items(&mut self.leaves, Mover::vec);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;
    use std::collections::BTreeSet;

    #[test]
    fn nodes_stay_sorted_while_leaves_are_split_and_merged() {
        let mut order = Order::default();
        let mut model = BTreeSet::new();
        let mut rng = Rng::new(1);
        for step in 0..60_000 {
            let node = Node::try_from(rng.below(4000)).unwrap();
            let position = order.seek(|other| other < node);
            let grows = step < 10_000;
            assert_eq!(
                order.iter_from(position).next(),
                model.range(node..).next().copied()
            );
            if grows && model.insert(node) {
                order.insert(position, node);
            } else if !grows && model.remove(&node) {
                order.remove(position);
            }
            order.check();
            if step % 1000 == 0 {
                assert!(order.iter_from(Cursor::default()).eq(model.iter().copied()));
            }
        }
        assert_eq!((model.len(), order.allocations()), (0, 0));
    }
}
