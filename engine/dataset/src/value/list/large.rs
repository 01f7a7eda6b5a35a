//! Large lists (the quicklist of Redis): a sequence of nodes, each a listpack or a single large element.
//!
//! Invariants: 1. No node is empty. 2. `len` is the sum of the lengths of the nodes. 3. With compression, inner
//! nodes are compressed if that saves memory, and `list-compress-depth` nodes at each end are not. With a depth of 0, a
//! compressed node that becomes an end stays so until it changes. Otherwise alternating pushes and pops could convert it each time.
//! Cost: O(1) at both ends; access by index walks over the nodes from the nearer end.

mod nodes;
mod pages;
mod restore;

pub use restore::ListLoader;

use super::node::{DoubleEndedBuffer, Node, Slack};
use super::{End, Limits, positions_equal, push_element};
use crate::value::{CompressedNode, item_of};
use dovetail_memory::listpack::{self, EMPTY, Encoded, Item, Listpack};
use dovetail_memory::{Mover, Splice, heap_bytes};
use dovetail_seam::value_type::{Pageable, ValueType};
use nodes::Nodes;
use std::collections::VecDeque;
use std::ops::Range;

/// A list that is too large for the record of its key.
#[derive(Clone, Debug, Default)]
pub struct List {
    nodes: Nodes,
    len: usize,
    /// The search for nodes to page out goes on at this inner node.
    hand: u32,
}

impl List {
    pub(super) fn from_pack(pack: &[u8]) -> Self {
        let node = Node::packed(pack);
        let len = node.len();
        let nodes = match len {
            0 => VecDeque::new(),
            _ => VecDeque::from([node]),
        };
        Self {
            nodes: Nodes::new(nodes),
            len,
            ..Self::default()
        }
    }

    /// The number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the list has no elements.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of nodes.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// A listpack with all elements, if the list is short enough to be converted back to one.
    pub(super) fn as_pack(&self, limits: Limits) -> Option<Vec<u8>> {
        let node = self
            .nodes
            .front()
            .filter(|node| self.nodes.len() == 1 && !node.is_cold())?;
        if !limits.allows_shrunk(node.file_bytes(), node.len()) {
            return None;
        }
        node.pack().map(std::borrow::Cow::into_owned)
    }

    pub(super) fn push(&mut self, end: End, text: &[u8], limits: Limits) {
        self.len += 1;
        if !self.nodes.is_empty() {
            let at = self.node_from(end, 0);
            let node = &self.nodes[at];
            if let Some(element) = node.room_for(text, node.len() + 1, limits) {
                return self.edit_node(at, |buffer| push_element(buffer, end, &element));
            }
        }
        self.push_node(end, node_of(text, limits), limits);
    }

    /// Changes the listpack of the node `at`; see [`Node::edit`].
    #[inline]
    fn edit_node(&mut self, at: usize, change: impl FnOnce(&mut DoubleEndedBuffer)) {
        self.nodes.update(at, |node| node.edit(change));
    }

    fn push_node(&mut self, end: End, node: Node, limits: Limits) {
        debug_assert!(node.len() > 0, "no node is empty");
        match end {
            End::Head => self.nodes.insert(0, node),
            End::Tail => self.nodes.push_back(node),
        }

        self.compress_edge(end, limits);
        if self.nodes.len() > 1 {
            let former_end = self.node_from(end, 1);
            self.nodes.update(former_end, Node::shrink_to_fit);
        }
    }

    /// Inserts `node` before the node `at`. That can move a node near either end inwards.
    fn insert_node(&mut self, at: usize, node: Node, limits: Limits) {
        self.nodes.insert(at, node);
        self.compress_if_inner(at, limits);
        self.compress_edge(End::Head, limits);
        self.compress_edge(End::Tail, limits);
    }

    /// Compresses the node `at` if the settings ask for that. Call it after the node has changed.
    #[inline]
    fn compress_if_inner(&mut self, at: usize, limits: Limits) {
        if let Some(codec) = limits.inner_codec()
            && at.min(self.nodes.len() - 1 - at) >= limits.outer_nodes()
        {
            self.nodes.update(at, |node| node.compress(codec));
        }
    }

    /// Compresses the inner node that is nearest to `end`.
    fn compress_edge(&mut self, end: End, limits: Limits) {
        if limits.outer_nodes() < self.nodes.len() {
            self.compress_if_inner(self.node_from(end, limits.outer_nodes()), limits);
        }
    }

    /// Decompresses `list-compress-depth` nodes at each end. Call it after nodes were removed.
    fn decompress_ends(&mut self, limits: Limits) {
        let count = self.nodes.len();
        for at in 0..count.min(limits.compress_depth as usize) {
            self.nodes.update(at, Node::decompress);
            self.nodes.update(count - 1 - at, Node::decompress);
        }
    }

    /// Converts the node `at` to the backend of `limits`. Returns whether it has changed.
    pub(crate) fn convert_node(&mut self, at: usize, limits: Limits) -> bool {
        let before = self.nodes[at].codec();
        if before != limits.inner_codec() {
            self.nodes.update(at, Node::decompress);
            self.compress_if_inner(at, limits);
        }
        self.nodes[at].codec() != before
    }

    pub(in crate::value) fn compressed_nodes(&self) -> impl Iterator<Item = &CompressedNode> {
        self.nodes.iter().filter_map(Node::compressed)
    }

    /// The node that has element `index`, and the position of the element in that node. The element must
    /// exist.
    fn locate(&self, index: usize) -> (usize, usize) {
        debug_assert!(index < self.len, "there is no element {index}");
        // Search from the nearer end.
        if index < self.len / 2 {
            let mut before = 0;
            for (at, node) in self.nodes.iter().enumerate() {
                if index < before + node.len() {
                    return (at, index - before);
                }
                before += node.len();
            }
        }

        let mut before = self.len;
        // `enumerate().rev()` would compute the remaining length for each node.
        for (skipped, node) in self.nodes.iter().rev().enumerate() {
            before -= node.len();
            if index >= before {
                return (self.nodes.len() - 1 - skipped, index - before);
            }
        }
        unreachable!("the index is below the length")
    }

    /// Visits the elements from `index` towards the tail, until `visit` returns false.
    pub(super) fn visit(&self, index: usize, visit: &mut dyn FnMut(Item<'_>) -> bool) {
        if index >= self.len {
            return;
        }
        let (first, mut skip) = self.locate(index);
        for node in self.nodes.range(first..) {
            if !node.visit(skip, visit) {
                return;
            }
            skip = 0;
        }
    }

    /// Visits the elements from the tail towards the head, until `visit` returns false.
    pub(super) fn visit_back(&self, visit: &mut dyn FnMut(Item<'_>) -> bool) {
        self.nodes.iter().rev().all(|node| node.visit_back(visit));
    }

    /// Replaces element `index`, which must exist, by `text`.
    pub(super) fn set(&mut self, index: usize, text: &[u8], limits: Limits) {
        let (at, position) = self.locate(index);
        let node = &self.nodes[at];
        if let Some(element) = node.room_for(text, node.len(), limits) {
            self.edit_node(at, |buffer| {
                let at = Listpack::new(buffer.bytes()).seek(position);
                listpack::replace(buffer, at, &element);
            });
            self.nodes.update(at, |node| node.limit_slack(Slack::Loose));
        } else if node.len() == 1 {
            self.nodes.replace(at, node_of(text, limits));
        } else {
            self.remove(index..index + 1, limits);
            return self.insert(index, text, limits);
        }
        self.compress_if_inner(at, limits);
    }

    /// Inserts `text` before element `index`. An index equal to the length appends it.
    pub(super) fn insert(&mut self, index: usize, text: &[u8], limits: Limits) {
        debug_assert!(index <= self.len, "element {index} would leave a gap");
        if index == 0 || index == self.len {
            let end = if index == 0 { End::Head } else { End::Tail };
            self.push(end, text, limits);
            return;
        }

        let (at, position) = self.locate(index);
        self.len += 1;
        let node = &self.nodes[at];
        if let Some(element) = node.room_for(text, node.len() + 1, limits) {
            self.edit_node(at, |buffer| {
                let at = Listpack::new(buffer.bytes()).seek(position);
                listpack::insert(buffer, at, &element);
            });
            self.compress_if_inner(at, limits);
            return;
        }

        // The node has no room: split it at the position, and put a new node in between.
        let mut next = at;
        if position > 0 {
            let mut rest = self.nodes.update(at, |node| node.split_off(position));
            rest.shrink_to_fit();
            self.nodes.update(at, Node::shrink_to_fit);
            next += 1;
            self.insert_node(next, rest, limits);
        }
        self.insert_node(next, node_of(text, limits), limits);

        // The new node and the two halves may be small enough to merge with their neighbours.
        self.merge_at(next, limits);
        self.merge_at(next - 1, limits);
        self.compress_if_inner(next - 1, limits);
    }

    /// Joins node `at` and the next one, if the limits allow it.
    fn merge_at(&mut self, at: usize, limits: Limits) {
        if at + 1 >= self.nodes.len() || !self.nodes[at].can_join(&self.nodes[at + 1], limits) {
            return;
        }
        if let Some(next) = self.nodes.remove(at + 1) {
            self.nodes.update(at, |node| node.join(&next));
            self.repack(at, limits);
            self.decompress_ends(limits);
        }
    }

    /// Removes the elements with these indexes, which must exist.
    pub(super) fn remove(&mut self, range: Range<usize>, limits: Limits) {
        if range.is_empty() {
            return;
        }

        debug_assert!(range.end <= self.len, "there are no elements {range:?}");
        let (first, mut skip) = self.locate(range.start);
        let mut left = range.len();
        let is_inner = range.start > 0 && range.end < self.len;
        self.len -= left;

        let mut at = first;
        // The nodes that lose all their elements. They are removed together after the loop.
        let mut emptied = 0..0;
        while left > 0 {
            let len = self.nodes[at].len();
            let count = left.min(len - skip);
            if count == len {
                debug_assert!(
                    emptied.is_empty() || emptied.end == at,
                    "a node between two empty ones would be removed with its elements"
                );
                let begin = if emptied.is_empty() {
                    at
                } else {
                    emptied.start
                };
                emptied = begin..at + 1;
            } else {
                self.nodes.update(at, |node| {
                    node.edit(|buffer| remove_elements(buffer, skip..skip + count));
                    node.limit_slack(Slack::Loose);
                });
                self.compress_if_inner(at, limits);
            }
            left -= count;
            skip = 0;
            at += 1;
        }

        if !emptied.is_empty() {
            self.remove_nodes(emptied, limits);
        }
        // Merge nodes only after a removal in the middle: in a list used as a queue, merging would copy elements
        // that are about to be popped.
        if is_inner {
            self.merge_at(first, limits);
            self.merge_at(first.saturating_sub(1), limits);
        }
    }

    /// Removes the nodes with these numbers. The caller adjusts `len`.
    fn remove_nodes(&mut self, nodes: Range<usize>, limits: Limits) {
        self.nodes.remove_range(nodes);
        self.decompress_ends(limits);
    }

    /// Frees the memory that the node `at` no longer needs after it has lost elements or was merged.
    fn repack(&mut self, at: usize, limits: Limits) {
        self.compress_if_inner(at, limits);
        let is_at_end = at == 0 || at + 1 == self.nodes.len();
        let slack = if is_at_end {
            Slack::Loose
        } else {
            Slack::Tight
        };
        self.nodes.update(at, |node| node.limit_slack(slack));
    }

    /// Removes the empty ones among these `nodes`, and merges those that fit into one, in a single pass. It does not merge
    /// the two ends of the list, which pushes and pops fill or empty anyway.
    fn compact(&mut self, nodes: Range<usize>, limits: Limits) {
        let tail = self.nodes.len() - 1;
        let mut kept = nodes.start;
        let mut rest = nodes.clone().peekable();
        while let Some(at) = rest.next() {
            let len = self.nodes[at].len();
            if len == 0 {
                continue;
            }

            self.nodes.swap(kept, at);
            while let Some(next) = rest.next_if(|&next| {
                kept > 0 && next < tail && self.nodes[kept].can_join(&self.nodes[next], limits)
            }) {
                let next = self.nodes.replace(next, Node::packed(&EMPTY));
                if next.len() > 0 {
                    self.nodes.update(kept, |node| node.join(&next));
                }
            }
            if self.nodes[kept].len() > len {
                self.repack(kept, limits);
            }
            kept += 1;
        }

        if kept < nodes.end {
            self.remove_nodes(kept..nodes.end, limits);
        }
    }

    /// Removes up to `most` elements that are equal to `element`, beginning at `end`. Returns their number. It passes cold
    /// nodes: the caller has searched them, and has paged in those with a match.
    pub(super) fn remove_equal(
        &mut self,
        element: &[u8],
        end: End,
        most: usize,
        limits: Limits,
    ) -> usize {
        let mut removed = 0;
        let count = self.nodes.len();
        let (mut first_changed, mut last_changed) = (count, 0);
        for step in 0..count {
            if removed == most {
                break;
            }

            let at = self.node_from(end, step);
            let node = &self.nodes[at];
            if node.is_cold() {
                continue;
            }
            let matching = positions_equal(element, end, most - removed, node.len(), |visit| {
                match end {
                    End::Head => node.visit(0, visit),
                    End::Tail => node.visit_back(visit),
                };
            });
            if matching.is_empty() {
                continue;
            }

            removed += matching.len();
            first_changed = first_changed.min(at);
            last_changed = last_changed.max(at);
            if matching.len() == node.len() {
                // The node is empty now and is removed after the loop.
                self.nodes.replace(at, Node::packed(&EMPTY));
                continue;
            }
            self.edit_node(at, |buffer| remove_at(buffer, &matching));
            self.repack(at, limits);
        }

        debug_assert!(removed <= most, "more elements were removed than wanted");
        self.len -= removed;
        if removed > 0 {
            let with_neighbours = first_changed.saturating_sub(1)..count.min(last_changed + 2);
            self.compact(with_neighbours, limits);
        }
        removed
    }
}

/// A node with one element.
fn node_of(element: &[u8], limits: Limits) -> Node {
    if limits.is_large(element) {
        return Node::plain(element);
    }
    let mut pack = EMPTY.to_vec();
    listpack::push(&mut pack, &Encoded::new(item_of(element)));
    Node::packed(&pack)
}

/// Removes the elements with these indexes from a listpack.
pub(super) fn remove_elements(buffer: &mut impl Splice, range: Range<usize>) {
    let pack = Listpack::new(buffer.bytes());
    debug_assert!(range.end <= pack.len(), "there are no elements {range:?}");
    let from = pack.seek(range.start);
    let to = if range.len() < 8 {
        range.clone().fold(from, |at, _| pack.next(at))
    } else {
        pack.seek(range.end)
    };
    listpack::remove(buffer, from, to, range.len());
}

/// Removes the elements with these indexes, in ascending order, from a listpack.
pub(super) fn remove_at(buffer: &mut impl Splice, matching: &[usize]) {
    debug_assert!(
        matching.is_sorted_by(|left, right| left < right),
        "elements after {matching:?} would not be found"
    );
    if let [index] = matching {
        remove_elements(buffer, *index..index + 1);
        return;
    }

    let pack = Listpack::new(buffer.bytes());
    let mut kept = EMPTY.to_vec();
    let mut at = pack.begin();
    let mut index = 0;
    let mut next = 0;
    while at < pack.end() {
        let end = pack.next(at);
        if matching.get(next) == Some(&index) {
            next += 1;
        } else {
            kept.extend_from_slice(&pack.as_bytes()[at..end]);
        }
        at = end;
        index += 1;
    }

    debug_assert_eq!(
        next,
        matching.len(),
        "an element that is to be removed does not exist"
    );
    let len = pack.end();
    listpack::set_count(&mut kept, index - matching.len());
    buffer.splice(0, len, kept.len()).copy_from_slice(&kept);
}

impl ValueType for List {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>()) + self.nodes.memory()
    }

    /// Frees nodes from the tail on.
    fn drain(&mut self, budget: &mut u32) {
        while *budget > 0
            && let Some(node) = self.nodes.pop_back()
        {
            self.len -= node.len();
            *budget -= 1;
        }
        debug_assert!(
            !self.nodes.is_empty() || self.len == 0,
            "{} elements are in no node",
            self.len
        );
    }

    /// Asserts that the nodes are valid and not empty, and that their lengths add up to `len`.
    fn check(&self) {
        let len: usize = self.nodes.iter().map(Node::len).sum();
        assert_eq!(
            len, self.len,
            "the length is the sum of the lengths of the nodes"
        );
        assert!(
            self.nodes.iter().all(|node| node.len() > 0),
            "no empty node"
        );
        self.nodes.check();
    }

    fn free_effort(&self) -> usize {
        self.nodes()
    }

    /// A list with more than four nodes is long. A node usually has 8 KB.
    fn is_long(&self) -> bool {
        self.nodes() > 4
    }

    fn elements(&self) -> Option<usize> {
        Some(self.len())
    }

    fn pageable(&self) -> Option<&dyn Pageable> {
        Some(self)
    }

    fn pageable_mut(&mut self) -> Option<&mut dyn Pageable> {
        Some(self)
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.nodes.defragment(mover);
    }
}
