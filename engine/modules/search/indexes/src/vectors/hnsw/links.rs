//! The links between the nodes of the graph, on each of its levels.
//!
//! Shape: all nodes are on level 0, and each higher level has a small part of the nodes of the one below. A list of
//! links is a row of fixed length: their number, then the nodes.
//! Invariant: links are mutual. So a node that is removed or renumbered knows all nodes that refer to it. The format of
//! snapshots demands that, too.

use crate::vectors::Rows;
use dovetail_memory::{Mover, heap_bytes, prefetch};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The number of a vector in its graph. The numbers have no gaps.
pub type Node = u32;

/// The highest level that a node can be on.
pub const LEVEL_MAX: usize = 16;
/// The estimated bytes of an entry of [`Links::upper`], without its lists.
const ENTRY_BYTES: usize = 32;

/// The lists of links of all nodes.
#[derive(Clone, Debug)]
pub(super) struct Links {
    /// The most links of a node on a higher level. Level 0 has room for twice as many.
    m: usize,
    lowest: Rows<Node>,
    /// The lists of the levels from 1 on, one after the other, for the nodes that have any.
    upper: BTreeMap<Node, Box<[Node]>>,
    upper_bytes: usize,
}

impl Links {
    pub(super) fn new(m: usize) -> Self {
        Self {
            m,
            lowest: Rows::new(1 + 2 * m),
            upper: BTreeMap::new(),
            upper_bytes: 0,
        }
    }

    /// The most links that a node can have on `level`.
    pub(super) fn capacity(&self, level: usize) -> usize {
        if level == 0 { 2 * self.m } else { self.m }
    }

    /// The highest level that `node` is on.
    pub(super) fn level(&self, node: Node) -> usize {
        let lists = self.upper.get(&node);
        lists.map_or(0, |lists| lists.len() / (1 + self.m))
    }

    /// The first of the nodes on the highest level, if the node `without` is left out. It looks at all nodes above
    /// level 0.
    pub(super) fn highest(&self, without: Option<Node>) -> Option<Node> {
        let upper = self
            .upper
            .iter()
            .map(|(node, lists)| (Reverse(lists.len()), *node));
        let lowest = (0..2)
            .take(self.lowest.len())
            .map(|node| (Reverse(0), node));
        let others = upper
            .chain(lowest)
            .filter(|(_, node)| Some(*node) != without);
        others.min().map(|(_, node)| node)
    }

    /// The nodes that `node` is linked to on `level`, which it must be on.
    #[inline]
    pub(super) fn of(&self, node: Node, level: usize) -> &[Node] {
        let row = match level {
            0 => self.lowest.get(node as usize),
            _ => &self.upper[&node][(level - 1) * (1 + self.m)..],
        };
        &row[1..=row[0] as usize]
    }

    /// Loads the beginning of the node's list on level 0 into the CPU cache.
    #[inline]
    pub(super) fn prefetch(&self, node: Node) {
        prefetch(&self.lowest.get(node as usize)[0]);
    }

    fn row_mut(&mut self, node: Node, level: usize) -> &mut [Node] {
        if level == 0 {
            return self.lowest.get_mut(node as usize);
        }
        let lists = self.upper.get_mut(&node);
        let lists = lists.expect("the node is on this level");
        &mut lists[(level - 1) * (1 + self.m)..][..=self.m]
    }

    pub(super) fn has_room(&self, node: Node, level: usize) -> bool {
        self.of(node, level).len() < self.capacity(level)
    }

    /// Adds a node without links, and returns its number.
    pub(super) fn push(&mut self, level: usize) -> Node {
        let node = Node::try_from(self.lowest.len()).expect("the owner limits the number of nodes");
        self.lowest.push();
        if level > 0 {
            let lists: Box<[Node]> = vec![0; level * (1 + self.m)].into();
            self.upper_bytes += bytes_of(&lists);
            self.upper.insert(node, lists);
        }
        node
    }

    /// Removes `node`, which must have no links. The node `last` gets its number.
    pub(super) fn swap_remove(&mut self, node: Node, last: Node) {
        self.upper_bytes -= self.upper.remove(&node).map_or(0, |lists| bytes_of(&lists));
        if last != node {
            for level in 0..=self.level(last) {
                for other in self.of(last, level).to_vec() {
                    let position = self.position(other, last, level);
                    self.row_mut(other, level)[position] = node;
                }
            }
        }
        if let Some(lists) = self.upper.remove(&last) {
            self.upper.insert(node, lists);
        }
        self.lowest.swap_remove(node as usize);
    }

    /// The index of `to` in the row of `from`.
    fn position(&self, from: Node, to: Node, level: usize) -> usize {
        let found = self.of(from, level).iter().position(|other| *other == to);
        1 + found.expect("links are mutual")
    }

    /// Adds one half of a link. `from` must have room for it.
    pub(super) fn add(&mut self, from: Node, to: Node, level: usize) {
        let row = self.row_mut(from, level);
        row[0] += 1;
        row[row[0] as usize] = to;
    }

    /// Links two nodes that have room for it, and are not linked yet.
    pub(super) fn connect(&mut self, one: Node, other: Node, level: usize) {
        self.add(one, other, level);
        self.add(other, one, level);
    }

    /// Removes the link between two nodes.
    pub(super) fn disconnect(&mut self, one: Node, other: Node, level: usize) {
        for (from, to) in [(one, other), (other, one)] {
            let at = self.position(from, to, level);
            let row = self.row_mut(from, level);
            row[at] = row[row[0] as usize];
            row[0] -= 1;
        }
    }

    /// The same as [`Self::of`], for a change.
    pub(super) fn of_mut(&mut self, node: Node, level: usize) -> &mut [Node] {
        let row = self.row_mut(node, level);
        let len = row[0] as usize;
        &mut row[1..=len]
    }

    /// Removes the halves of links of `node` that are repeated, or have no other half. Call it for all nodes after
    /// [`Self::add`] was used.
    pub(super) fn keep_mutual(&mut self, node: Node) {
        for level in 0..=self.level(node) {
            let listed = self.of(node, level).to_vec();
            self.row_mut(node, level)[0] = 0;
            for other in listed {
                if self.is_linked(other, node, level)
                    && !self.is_linked(node, other, level)
                    && other != node
                {
                    self.add(node, other, level);
                }
            }
        }
    }

    /// Whether `from` exists, is on `level`, and has a link to `to` there.
    pub(super) fn is_linked(&self, from: Node, to: Node, level: usize) -> bool {
        (from as usize) < self.lowest.len()
            && (level == 0 || level <= self.level(from))
            && self.of(from, level).contains(&to)
    }

    pub(super) fn memory(&self) -> usize {
        self.lowest.memory() + self.upper_bytes
    }

    /// The number of calls of [`Self::free_one`] that succeed.
    pub(super) fn allocations(&self) -> usize {
        self.lowest.blocks() + self.upper.len()
    }

    /// Frees an allocation, after which the links cannot be used. Returns false if none is left.
    pub(super) fn free_one(&mut self) -> bool {
        self.lowest.drop_block() || self.upper.pop_last().is_some()
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        self.lowest.defragment(mover);
        mover.map(&mut self.upper);
        mover.walk(|mover, position| {
            let first = Node::try_from(position).ok()?;
            let (&node, lists) = self.upper.range_mut(first..).next()?;
            mover.slice(lists);
            Some(u128::from(node) + 1)
        });
    }
}

fn bytes_of(lists: &[Node]) -> usize {
    ENTRY_BYTES + heap_bytes(size_of_val(lists))
}
