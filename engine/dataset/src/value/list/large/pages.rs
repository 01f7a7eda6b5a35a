//! Paging of lists: each node is a page.

use super::List;
use crate::value::directory::ensure;
use crate::value::list::node::Node;
use crate::value::list::{End, Limits, StoredNode};
use crate::value::pieces::{Content, Layout, Piece};
use crate::value::{BLOB_BYTES, Item};
use dovetail_seam::value_type::{
    Damaged, DirectoryReader, DirectoryWriter, Page, PageReader, PageWriter, Pageable,
    ValueType as _,
};
use std::ops::Range;

/// A list with more nodes is worth paging whatever their size is.
const NODES_MANY: usize = 64;
/// A push leaves a cold node of this many bytes alone. It adds to a shorter one, because each node keeps about 100 bytes in memory.
const SEALED_NODE_BYTES: usize = 2 << 10;

impl Node {
    /// The elements with these indexes.
    fn piece(&self, wanted: Range<usize>) -> Piece {
        let layout = if self.is_plain() {
            Layout::Plain
        } else {
            Layout::Listpack
        };
        let content = match self.stored() {
            StoredNode::Cold { page, .. } => Content::Cold(page.clone()),
            _ => Content::Hot(self.bytes().into()),
        };
        Piece {
            layout,
            content,
            wanted,
        }
    }
}

impl List {
    /// Loads what [`Pageable::save_directory`] has written.
    pub(crate) fn load_directory(from: &mut DirectoryReader<'_>) -> Result<Self, Damaged> {
        let mut list = Self::default();
        while let Some(page) = from.next_page() {
            let count: usize = from.number()?;
            let Some(page) = page else { continue };
            ensure(count <= page.bytes())?;
            let node = Node::cold(page, count);
            list.len += node.len();
            list.nodes.push_back(node);
        }
        Ok(list)
    }

    /// The elements with these indexes, which must exist, node by node.
    pub fn pieces(&self, range: Range<usize>) -> impl Iterator<Item = Piece> {
        let (first, mut skipped) = if range.is_empty() {
            (0, 0)
        } else {
            self.locate(range.start)
        };
        let mut left = range.len();
        self.nodes.range(first..).map_while(move |node| {
            let start = std::mem::take(&mut skipped);
            let len = left.min(node.len() - start);
            left -= len;
            (len > 0).then(|| node.piece(start..start + len))
        })
    }

    /// Whether an element with one of these indexes is cold. They must exist.
    #[must_use]
    pub fn has_cold_elements(&self, range: Range<usize>) -> bool {
        !range.is_empty() && {
            let (first, last) = (self.locate(range.start).0, self.locate(range.end - 1).0);
            self.nodes.range(first..=last).any(Node::is_cold)
        }
    }

    /// The number of the node that comes after `passed` others from `end`.
    pub(crate) fn node_from(&self, end: End, passed: usize) -> usize {
        match end {
            End::Head => passed,
            End::Tail => self.nodes() - 1 - passed,
        }
    }

    /// The elements of the node `at`.
    pub(crate) fn piece(&self, at: usize) -> Piece {
        self.nodes[at].piece(0..self.nodes[at].len())
    }

    /// The number of elements of the node `at`, and its page if it is cold.
    pub(crate) fn node(&self, at: usize) -> (usize, Option<&Page>) {
        let node = &self.nodes[at];
        match node.stored() {
            StoredNode::Cold { page, .. } => (node.len(), Some(page)),
            _ => (node.len(), None),
        }
    }

    /// Visits the elements of the node `at`, which must be in memory.
    pub(crate) fn visit_node(&self, at: usize, visit: &mut dyn FnMut(Item<'_>)) {
        self.nodes[at].visit(0, &mut |item| {
            visit(item);
            true
        });
    }

    /// Pages in the elements with these indexes, as far as they exist.
    pub fn page_in_range(&mut self, range: Range<usize>, from: &mut dyn PageReader) {
        let end = range.end.min(self.len);
        if range.start < end {
            let (first, last) = (self.locate(range.start).0, self.locate(end - 1).0);
            self.page_in_nodes(first..last + 1, from);
        }
    }

    /// Pages in what a push at `end` should have. Usually that is nothing, because the push can begin a new node.
    pub fn page_in_for_push(&mut self, end: End, from: &mut dyn PageReader) {
        let at = self.node_from(end, 0);
        if self.nodes[at].file_bytes() < SEALED_NODE_BYTES {
            self.page_in_nodes(at..at + 1, from);
        }
    }

    /// Pages in the nodes with these numbers.
    pub fn page_in_nodes(&mut self, nodes: Range<usize>, from: &mut dyn PageReader) {
        for at in nodes {
            if !self.nodes[at].is_cold() {
                continue;
            }
            if from.is_full() {
                break;
            }
            self.nodes.update(at, |node| node.page_in(from));
        }
    }

    /// Pushes `elements` at the tail, and pages out the nodes that they complete. Returns false if `out` refuses one.
    pub(crate) fn append_cold<'e>(
        &mut self,
        elements: impl Iterator<Item = &'e [u8]>,
        limits: Limits,
        out: &mut dyn PageWriter,
    ) -> bool {
        let first = self.nodes().saturating_sub(1);
        for element in elements {
            self.push(End::Tail, element, limits);
        }
        (first..self.nodes().saturating_sub(1))
            .all(|at| self.page_out_node(at, out) && self.nodes[at].is_cold())
    }

    /// Frees the node `at`, unless it is cold or cannot be stored. Returns false if `out` wants no more.
    fn page_out_node(&mut self, at: usize, out: &mut dyn PageWriter) -> bool {
        let node = &self.nodes[at];
        if node.is_cold() || !out.wants_kind(node.has_page()) {
            return true;
        }
        let is_wanted = out.wants_page();
        if is_wanted {
            self.nodes.update(at, |node| node.page_out(out));
        }
        is_wanted
    }
}

impl Pageable for List {
    fn is_worth_paging(&self, min_bytes: usize) -> bool {
        match self.nodes() {
            0 | 1 => self.memory() >= min_bytes.max(BLOB_BYTES),
            nodes => nodes > NODES_MANY || self.memory() >= min_bytes,
        }
    }

    fn has_cold_pages(&self) -> bool {
        self.nodes.cold() > 0
    }

    /// The two ends go last, and only in a call of their own: a queue needs them for each push and pop.
    fn page_out(&mut self, out: &mut dyn PageWriter) -> bool {
        let (count, before) = (self.nodes(), self.nodes.cold());
        if before == count {
            return false;
        }
        let inner = count.saturating_sub(2);
        for _ in 0..inner {
            let at = self.hand as usize % inner;
            if !self.page_out_node(1 + at, out) {
                break;
            }
            self.hand = u32::try_from(at + 1).unwrap_or(0);
        }
        if self.nodes.cold() == before {
            self.page_out_node(0, out);
            self.page_out_node(count - 1, out);
        }
        self.nodes.cold() > before
    }

    fn page_in(&mut self, from: &mut dyn PageReader) {
        self.page_in_nodes(0..self.nodes(), from);
    }

    fn save_directory(&self, out: &mut dyn DirectoryWriter) -> bool {
        self.nodes.iter().for_each(|node| node.save(out));
        true
    }
}
