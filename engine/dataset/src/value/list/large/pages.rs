//! Paging of lists: each node is a page.

use super::{List, Node};
use crate::value::directory::ensure;
use dovetail_seam::value_type::{
    Damaged, DirectoryReader, DirectoryWriter, PageReader, PageWriter, Pageable, ValueType as _,
};
use std::ops::Range;

/// A list with more nodes is worth paging whatever their size is.
const NODES_MANY: usize = 64;

impl List {
    /// Loads what [`Pageable::save_directory`] has written.
    pub(crate) fn load_directory(from: &mut DirectoryReader<'_>) -> Result<Self, Damaged> {
        let mut list = Self::default();
        while let Some(page) = from.next_page() {
            let count: usize = from.number()?;
            let Some(page) = page else { continue };
            ensure(count <= page.bytes() && list.cold_nodes < u32::MAX)?;
            let node = Node::cold(page, count);
            list.len += node.len();
            list.cold_nodes += 1;
            list.nodes.push_back(node);
        }
        Ok(list)
    }

    /// Pages in the elements with these indexes, as far as they exist.
    pub fn page_in_range(&mut self, range: Range<usize>, from: &mut dyn PageReader) {
        let end = range.end.min(self.len);
        if range.start < end {
            let (first, last) = (self.locate(range.start).0, self.locate(end - 1).0);
            self.page_in_nodes(first..last + 1, from);
        }
    }

    fn page_in_nodes(&mut self, nodes: Range<usize>, from: &mut dyn PageReader) {
        for node in self.nodes.range_mut(nodes).filter(|node| node.is_cold()) {
            if from.is_full() {
                break;
            }
            self.cold_nodes -= u32::from(node.page_in(from));
        }
    }

    /// Frees the node `at`, unless it is cold or cannot be stored. Returns false if `out` wants no more.
    fn page_out_node(&mut self, at: usize, out: &mut dyn PageWriter) -> bool {
        let node = &mut self.nodes[at];
        if node.is_cold() || !(node.has_page() || out.has_room()) {
            return true;
        }
        let is_wanted = self.cold_nodes < u32::MAX && out.wants_page();
        self.cold_nodes += u32::from(is_wanted && node.page_out(out));
        is_wanted
    }
}

impl Pageable for List {
    fn is_worth_paging(&self, min_bytes: usize) -> bool {
        self.nodes() > NODES_MANY || (self.nodes() > 1 && self.memory() >= min_bytes)
    }

    fn has_cold_pages(&self) -> bool {
        self.cold_nodes > 0
    }

    /// The two ends go last, and only in a call of their own: a queue needs them for each push and pop.
    fn page_out(&mut self, out: &mut dyn PageWriter) -> bool {
        let (count, before) = (self.nodes(), self.cold_nodes);
        if before as usize == count {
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
        if self.cold_nodes == before {
            self.page_out_node(0, out);
            self.page_out_node(count - 1, out);
        }
        self.cold_nodes > before
    }

    fn page_in(&mut self, from: &mut dyn PageReader) {
        self.page_in_nodes(0..self.nodes(), from);
    }

    fn save_directory(&self, out: &mut dyn DirectoryWriter) -> bool {
        self.nodes.iter().for_each(|node| node.save(out));
        true
    }
}
