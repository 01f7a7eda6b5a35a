//! Reads the nodes of a list for snapshots, and builds lists from untrusted data.

use super::List;
use crate::value::list::node::{Node, StoredNode};
use crate::value::list::{End, Limits};
use crate::value::restore::{BuiltValue, CanonicalListpack, InvalidValue};
use crate::value::{Item, TAG_LIST, Value, with_text};
use dovetail_memory::listpack::Listpack;
use std::ops::Range;

impl List {
    /// The nodes from number `from` on, in order and in their stored form.
    pub fn stored_nodes(&self, from: usize) -> impl ExactSizeIterator<Item = StoredNode<'_>> {
        self.nodes.range(from..).map(Node::stored)
    }

    /// The range of nodes from number `from` on that holds at least `wanted` elements, or all remaining nodes. Also
    /// returns the number of elements in the range.
    pub(in crate::value) fn part(&self, from: usize, wanted: usize) -> (Range<usize>, usize) {
        let mut end = from;
        let mut elements = 0;
        for node in self.nodes.range(from..) {
            if elements >= wanted {
                break;
            }
            end += 1;
            elements += node.len();
        }
        (from..end, elements)
    }

    /// Visits the elements of these nodes, until `visit` returns false.
    pub(in crate::value) fn visit_nodes(
        &self,
        nodes: Range<usize>,
        visit: &mut dyn FnMut(Item<'_>) -> bool,
    ) {
        self.nodes.range(nodes).all(|node| node.visit(0, visit));
    }
}

/// Builds a list from head to tail.
#[derive(Debug, Default)]
pub struct ListLoader(List);

impl ListLoader {
    /// The list so far.
    pub(crate) const fn list_mut(&mut self) -> &mut List {
        &mut self.0
    }

    /// Appends an element.
    pub fn add(&mut self, element: &[u8], limits: Limits) {
        self.0.push(End::Tail, element, limits);
    }

    /// Appends the elements of a listpack. An empty listpack adds nothing.
    ///
    /// The listpack becomes a node of its own, or is joined to the last node if both fit into one. If it
    /// exceeds the size of a node, its elements are added one by one.
    ///
    /// # Errors
    /// When the listpack is damaged.
    pub(crate) fn add_pack(&mut self, pack: &[u8], limits: Limits) -> Result<(), InvalidValue> {
        let canonical = match CanonicalListpack::of(pack, usize::MAX) {
            Err(InvalidValue::Empty) => return Ok(()),
            other => other?,
        };

        let pack = canonical.read();
        let count = canonical.count;
        if !limits.allows(pack.file_bytes(), count) {
            for item in pack.iter() {
                with_text(item, |element| self.add(element, limits));
            }
            return Ok(());
        }

        let list = &mut self.0;
        let node = Node::packed(pack.as_bytes());
        debug_assert_eq!(node.len(), count, "the number of elements of the listpack");
        list.len += count;
        match list.nodes.back() {
            Some(last) if last.can_join(&node, limits) => {
                let tail = list.node_from(End::Tail, 0);
                list.nodes.update(tail, |last| last.join(&node));
            }
            _ => list.push_node(End::Tail, node, limits),
        }
        Ok(())
    }

    /// Returns the list. A listpack is appended to `out`.
    ///
    /// # Errors
    /// When the list is empty.
    pub fn finish(self, limits: Limits, out: &mut Vec<u8>) -> Result<BuiltValue, InvalidValue> {
        let list = self.0;
        if list.is_empty() {
            return Err(InvalidValue::Empty);
        }
        if let Some(node) = list.nodes.front()
            && list.nodes.len() == 1
            && !node.is_cold()
            && limits.allows(node.file_bytes(), node.len())
            && let Some(pack) = node.pack()
        {
            debug_assert_eq!(Listpack::new(&pack).len(), list.len, "the length");
            return Ok(BuiltValue::in_buffer(TAG_LIST, &pack, out));
        }
        Ok(BuiltValue::object(TAG_LIST, Value::List(Box::new(list))))
    }
}
