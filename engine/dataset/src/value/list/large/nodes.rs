//! The nodes of a large list, with running totals of their memory and of the cold ones.
//!
//! Only this file has mutable access to the nodes, so no change can miss the totals.

use crate::value::list::node::{Footprint, Node};
use dovetail_memory::{Mover, heap_bytes};
use std::collections::VecDeque;
use std::ops::{Deref, Range};

/// A list that shrinks keeps room for this many nodes.
const SLOTS_MIN: usize = 4;

/// The nodes from head to tail. They are read as a [`VecDeque`].
#[derive(Debug, Default)]
pub(super) struct Nodes {
    all: VecDeque<Node>,
    totals: Totals,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Totals {
    memory: usize,
    cold: usize,
}

impl Totals {
    fn of(nodes: &VecDeque<Node>) -> Self {
        let mut totals = Self::default();
        for node in nodes {
            totals.add(node.footprint());
        }
        totals
    }

    fn add(&mut self, node: Footprint) {
        self.memory += node.memory();
        self.cold += usize::from(node == Footprint::Cold);
    }

    fn subtract(&mut self, node: Footprint) {
        self.memory -= node.memory();
        self.cold -= usize::from(node == Footprint::Cold);
    }
}

impl Nodes {
    pub(super) fn new(all: VecDeque<Node>) -> Self {
        let totals = Totals::of(&all);
        Self { all, totals }
    }

    pub(super) fn memory(&self) -> usize {
        heap_bytes(self.all.capacity() * size_of::<Node>()) + self.totals.memory
    }

    /// The number of nodes that are only in the cold store.
    pub(super) const fn cold(&self) -> usize {
        self.totals.cold
    }

    /// Calls `change` on the node `at`, and returns its result.
    #[inline]
    pub(super) fn update<R>(&mut self, at: usize, change: impl FnOnce(&mut Node) -> R) -> R {
        let node = &mut self.all[at];
        let before = node.footprint();
        let result = change(node);
        let after = node.footprint();

        // Most pushes and pops leave the allocation as it is.
        if after != before {
            self.totals.subtract(before);
            self.totals.add(after);
        }
        result
    }

    pub(super) fn replace(&mut self, at: usize, node: Node) -> Node {
        self.update(at, |former| std::mem::replace(former, node))
    }

    pub(super) fn swap(&mut self, first: usize, second: usize) {
        self.all.swap(first, second);
    }

    pub(super) fn insert(&mut self, at: usize, node: Node) {
        self.totals.add(node.footprint());
        self.all.insert(at, node);
    }

    pub(super) fn push_back(&mut self, node: Node) {
        self.insert(self.all.len(), node);
    }

    pub(super) fn remove(&mut self, at: usize) -> Option<Node> {
        let node = self.all.remove(at)?;
        self.totals.subtract(node.footprint());
        Some(node)
    }

    pub(super) fn pop_back(&mut self) -> Option<Node> {
        self.remove(self.all.len().checked_sub(1)?)
    }

    /// Removes the nodes with these numbers, and frees the slots if most are unused.
    pub(super) fn remove_range(&mut self, nodes: Range<usize>) {
        for node in self.all.drain(nodes) {
            self.totals.subtract(node.footprint());
        }

        let slots = (2 * self.all.len()).max(SLOTS_MIN);
        if self.all.capacity() > 2 * slots {
            self.all.shrink_to(slots);
        }
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        mover.deque(&mut self.all);
        mover.each(self.all.len(), |mover, at| {
            self.update(at, |node| node.defragment(mover));
        });
    }

    /// Asserts that the nodes are valid and the totals right.
    pub(super) fn check(&self) {
        self.all.iter().for_each(Node::check);
        assert_eq!(self.totals, Totals::of(&self.all), "the running totals");
    }
}

impl Deref for Nodes {
    type Target = VecDeque<Node>;

    #[inline]
    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl Clone for Nodes {
    /// Measures the copy anew, because it has none of the spare capacity.
    fn clone(&self) -> Self {
        Self::new(self.all.clone())
    }
}
