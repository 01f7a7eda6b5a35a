//! An AVL tree that records the order of the entries in a vector, without knowing their type.
//!
//! Node `n` belongs to entry `n`. The owner pushes an entry for each `insert`, and calls `swap_remove` for each
//! `remove`. See Knuth, The Art of Computer Programming, volume 3, section 6.2.3.

use crate::sort::permute;
use std::cmp::Ordering;
use std::num::NonZeroU32;
use std::ops::{Index, IndexMut, Range};

/// A vector with room for this many entries is not worth shrinking.
const SMALL_CAPACITY: usize = 16;

/// Frees the unused part of a vector that is mostly empty. It is amortized O(1) after a removal.
pub(super) fn shrink<T>(items: &mut Vec<T>) {
    if items.capacity() > SMALL_CAPACITY && items.len() < items.capacity() / 4 {
        items.shrink_to(2 * items.len());
    }
}

/// The direction of the smaller keys, or of the larger keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Left,
    Right,
}

impl Side {
    #[inline]
    pub(super) const fn opposite(self) -> Self {
        match self {
            Self::Left => Self::Right,
            Self::Right => Self::Left,
        }
    }
}

/// The position of a node and its entry, plus one, so that an `Option` of it takes four bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeId(NonZeroU32);

impl NodeId {
    fn at(position: usize) -> Self {
        let id = u32::try_from(position + 1).ok().and_then(NonZeroU32::new);
        Self(id.expect("an ordered map has fewer than 2^32 entries"))
    }

    #[inline]
    pub(super) const fn position(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// A place for a node: a child of `parent`, or the root if there is no parent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    parent: Option<NodeId>,
    side: Side,
}

impl Place {
    const ROOT: Self = Self {
        parent: None,
        side: Side::Left,
    };

    #[inline]
    const fn below(parent: NodeId, side: Side) -> Self {
        let parent = Some(parent);
        Self { parent, side }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Node {
    place: Place,
    children: [Option<NodeId>; 2],
    /// The number of nodes on the longest path down to a leaf, including this node.
    height: u8,
}

impl Node {
    const LEAF: Self = Self {
        place: Place::ROOT,
        children: [None; 2],
        height: 1,
    };
}

#[derive(Debug)]
pub(super) struct Tree {
    nodes: Vec<Node>,
    root: Option<NodeId>,
    /// Whether the entries are known to be stored in the order of their keys.
    is_sorted: bool,
}

impl Tree {
    pub(super) const EMPTY: Self = Self {
        nodes: Vec::new(),
        root: None,
        is_sorted: true,
    };

    /// Finds the node of a key, or the empty place where it belongs. `compare` compares the key with the entry at a
    /// position.
    pub(super) fn search(&self, compare: impl Fn(usize) -> Ordering) -> Result<NodeId, Place> {
        let mut place = Place::ROOT;
        let mut next = self.root;
        while let Some(node) = next {
            let side = match compare(node.position()) {
                Ordering::Less => Side::Left,
                Ordering::Equal => return Ok(node),
                Ordering::Greater => Side::Right,
            };
            place = Place::below(node, side);
            next = self.child(node, side);
        }
        Err(place)
    }

    /// The first or the last node.
    #[inline]
    pub(super) fn end(&self, side: Side) -> Option<NodeId> {
        self.root.map(|root| self.outermost(root, side))
    }

    /// The previous or the next node.
    pub(super) fn neighbour(&self, node: NodeId, side: Side) -> Option<NodeId> {
        match self.child(node, side) {
            Some(child) => Some(self.outermost(child, side.opposite())),
            None => self.beside(self[node].place, side),
        }
    }

    /// The previous or the next node, seen from an empty place or from the whole subtree in a place.
    pub(super) fn beside(&self, mut place: Place, side: Side) -> Option<NodeId> {
        while place.side == side {
            place = self[place.parent?].place;
        }
        place.parent
    }

    /// Adds a node for a new last entry, in a place that `search` has found.
    pub(super) fn insert(&mut self, place: Place) {
        let node = NodeId::at(self.nodes.len());
        self.nodes.push(Node::LEAF);
        self.is_sorted = place.parent.is_none();

        self.attach(place, Some(node));
        self.rebalance(place.parent);
    }

    /// Removes a node. The node of the last entry takes its position, as in `Vec::swap_remove`.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.unlink(node);

        let last = NodeId::at(self.nodes.len() - 1);
        if last != node {
            self.replace(last, node);
        }
        self.nodes.pop();
        self.is_sorted = self.nodes.len() <= 1;
        shrink(&mut self.nodes);
    }

    /// Calls `swap` until the entries are stored in the order of their keys.
    pub(super) fn sort_entries(&mut self, swap: &mut dyn FnMut(usize, usize)) {
        if self.is_sorted {
            return;
        }
        let next = |node: &NodeId| self.neighbour(*node, Side::Right);
        let order = std::iter::successors(self.end(Side::Left), next);
        permute(order.map(NodeId::position).collect(), swap);
        self.rebuild(self.nodes.len());
    }

    /// Replaces the tree with one for `len` entries that are stored in the order of their keys.
    pub(super) fn rebuild(&mut self, len: usize) {
        self.nodes.resize(len, Node::LEAF);
        shrink(&mut self.nodes);
        self.build(Place::ROOT, 0..len);
        self.is_sorted = true;
    }

    fn build(&mut self, place: Place, positions: Range<usize>) {
        if positions.is_empty() {
            return self.attach(place, None);
        }
        let middle = positions.start.midpoint(positions.end);
        let node = NodeId::at(middle);
        self.attach(place, Some(node));
        self.build(Place::below(node, Side::Left), positions.start..middle);
        self.build(Place::below(node, Side::Right), middle + 1..positions.end);
        self.update_height(node);
    }

    #[inline]
    fn child(&self, node: NodeId, side: Side) -> Option<NodeId> {
        self[node].children[side as usize]
    }

    #[inline(never)]
    fn outermost(&self, mut node: NodeId, side: Side) -> NodeId {
        while let Some(child) = self.child(node, side) {
            node = child;
        }
        node
    }

    /// Puts a subtree in a place, or empties the place.
    fn attach(&mut self, place: Place, subtree: Option<NodeId>) {
        match place.parent {
            Some(parent) => self[parent].children[place.side as usize] = subtree,
            None => self.root = subtree,
        }
        if let Some(node) = subtree {
            self[node].place = place;
        }
    }

    /// Gives the place, the children and the height of `old` to `new`, which is not in the tree.
    fn replace(&mut self, old: NodeId, new: NodeId) {
        self[new].height = self[old].height;
        self.attach(self[old].place, Some(new));
        for side in [Side::Left, Side::Right] {
            self.attach(Place::below(new, side), self.child(old, side));
        }
    }

    /// Takes a node out of the tree, but leaves it in the vector.
    fn unlink(&mut self, node: NodeId) {
        let [left, right] = self[node].children;
        if let (Some(_), Some(right)) = (left, right) {
            // The next node has no left child, so it is easy to unlink. It then stands in for this one.
            let next = self.outermost(right, Side::Left);
            self.unlink(next);
            self.replace(node, next);
        } else {
            let place = self[node].place;
            self.attach(place, left.or(right));
            self.rebalance(place.parent);
        }
    }

    /// The height of a node's subtree on one side.
    fn height(&self, node: NodeId, side: Side) -> u8 {
        self.child(node, side).map_or(0, |child| self[child].height)
    }

    fn update_height(&mut self, node: NodeId) {
        let left = self.height(node, Side::Left);
        let right = self.height(node, Side::Right);
        self[node].height = 1 + left.max(right);
    }

    /// Restores the heights and the balance from a node upwards, after one of its subtrees has changed.
    fn rebalance(&mut self, mut changed: Option<NodeId>) {
        while let Some(node) = changed {
            let Node { place, height, .. } = self[node];
            let left = self.height(node, Side::Left);
            let right = self.height(node, Side::Right);

            if left > right + 1 {
                self.shorten(node, Side::Left);
            } else if right > left + 1 {
                self.shorten(node, Side::Right);
            } else if height == 1 + left.max(right) {
                // The ancestors see no change.
                return;
            } else {
                self[node].height = 1 + left.max(right);
            }
            changed = place.parent;
        }
    }

    /// Balances a node whose subtree on `side` is two levels higher than the other, with one or two rotations.
    fn shorten(&mut self, node: NodeId, side: Side) {
        let child = self.child(node, side).expect("the higher side has a node");
        if self.height(child, side.opposite()) > self.height(child, side) {
            self.rotate(child, side.opposite());
        }
        self.rotate(node, side);
    }

    /// Lifts the child on `side` into the place of `node`.
    fn rotate(&mut self, node: NodeId, side: Side) {
        let child = self.child(node, side).expect("the higher side has a node");
        self.attach(self[node].place, Some(child));
        self.attach(Place::below(node, side), self.child(child, side.opposite()));
        self.attach(Place::below(child, side.opposite()), Some(node));
        self.update_height(node);
        self.update_height(child);
    }

    /// Asserts that the links and the heights are correct, and that every node is balanced.
    #[cfg(test)]
    pub(super) fn check(&self) {
        for node in (0..self.nodes.len()).map(NodeId::at) {
            let Place { parent, side } = self[node].place;
            let linked = parent.map_or(self.root, |parent| self.child(parent, side));
            assert_eq!(linked, Some(node));

            let left = self.height(node, Side::Left);
            let right = self.height(node, Side::Right);
            assert_eq!(self[node].height, 1 + left.max(right));
            assert!(left.abs_diff(right) <= 1);
        }
    }
}

impl Clone for Tree {
    #[inline(never)]
    fn clone(&self) -> Self {
        let nodes = self.nodes.clone();
        Self { nodes, ..*self }
    }
}

impl Index<NodeId> for Tree {
    type Output = Node;

    #[inline]
    fn index(&self, node: NodeId) -> &Node {
        &self.nodes[node.position()]
    }
}

impl IndexMut<NodeId> for Tree {
    fn index_mut(&mut self, node: NodeId) -> &mut Node {
        &mut self.nodes[node.position()]
    }
}

/// Walks over consecutive nodes from either end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Walk<'a> {
    tree: &'a Tree,
    /// The first and the last node that are left.
    ends: Option<[NodeId; 2]>,
}

impl<'a> Walk<'a> {
    /// A walk from a first to a last node, or an empty walk.
    #[inline]
    pub(super) fn new(tree: &'a Tree, ends: Option<(NodeId, NodeId)>) -> Self {
        let ends = ends.map(<[NodeId; 2]>::from);
        Self { tree, ends }
    }

    /// A walk over all nodes.
    #[inline]
    pub(super) fn all(tree: &'a Tree) -> Self {
        let ends = tree.root.map(|root| {
            let first = tree.outermost(root, Side::Left);
            (first, tree.outermost(root, Side::Right))
        });
        Self::new(tree, ends)
    }

    /// Takes the first or the last node, and returns its position.
    pub(super) fn take(&mut self, side: Side) -> Option<usize> {
        let ends = self.ends.as_mut()?;
        let node = ends[side as usize];
        if ends[0] == ends[1] {
            self.ends = None;
        } else {
            ends[side as usize] = self.tree.neighbour(node, side.opposite())?;
        }
        Some(node.position())
    }
}
