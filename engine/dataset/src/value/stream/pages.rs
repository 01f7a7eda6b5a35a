//! Paging of streams: each node but the tail is a page. Groups, pending entries and idempotent ids stay in memory.
//!
//! A cold node keeps its first id and its counts, so that whole nodes are trimmed without a read. A tail with a blob becomes
//! a full node, so that it can leave memory too.

use super::measured::MeasuredMap;
use super::node::Node;
use super::number::{push_id, take_id};
use super::{Extra, Stream, StreamId, Threshold};
use crate::value::BLOB_BYTES;
use crate::value::directory::{IMPOSSIBLE, ensure};
use dovetail_seam::value_type::{
    Damaged, DirectoryReader, DirectoryWriter, Page, PageReader, PageWriter, Pageable,
    ValueType as _,
};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// A stream with more nodes is worth paging whatever their size is.
const NODES_MANY: usize = 64;
/// The bytes of a page in the directory, in a B-tree that is two thirds full.
const DIRECTORY_BYTES: usize = size_of::<(StreamId, Page)>() * 3 / 2 + Page::MEMORY_BYTES;
/// The memory that stays for a cold node.
const KEPT_BYTES: usize = 2 * DIRECTORY_BYTES;

/// The directory of a stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Pages {
    /// The pages of cold nodes, and of nodes that have not changed since they were cold, by the key of the node.
    by_node: BTreeMap<StreamId, Page>,
    cold_nodes: usize,
    /// The search for nodes to free goes on here.
    hand: StreamId,
}

impl Pages {
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.by_node.len() * DIRECTORY_BYTES
    }

    /// Returns whether it is of use to ask for further nodes.
    fn page_in(&mut self, key: StreamId, node: &mut Node, from: &mut dyn PageReader) -> bool {
        if node.is_cold()
            && let Some(data) = from.read(&self.by_node[&key])
        {
            node.replace_data(data.into());
            self.cold_nodes -= 1;
        }
        !from.is_full()
    }

    /// Returns false if `out` wants no more.
    fn page_out(&mut self, key: StreamId, node: &mut Node, out: &mut dyn PageWriter) -> bool {
        let has_page = self.by_node.contains_key(&key);
        if !out.wants_kind(has_page) {
            return true;
        }
        if !out.wants_page() {
            return false;
        }
        if !has_page {
            let Some(page) = out.write(&node.data(), KEPT_BYTES) else {
                return true;
            };
            self.by_node.insert(key, page);
        }
        node.replace_data(Box::default());
        self.cold_nodes += 1;
        true
    }
}

impl Stream {
    pub(super) fn pages(&self) -> Option<&Pages> {
        self.extra.as_ref()?.pages.as_deref()
    }

    /// The tail, if it is too long to stay in memory.
    fn long_tail(&self) -> Option<&Node> {
        Some(&self.tail).filter(|tail| tail.memory() > BLOB_BYTES)
    }

    fn nodes_and_pages(&mut self) -> Option<(&mut MeasuredMap<StreamId, Node>, &mut Pages)> {
        let pages = self.extra.as_mut()?.pages.as_deref_mut()?;
        Some((&mut self.full, pages))
    }

    /// The page of the cold node with this key.
    pub(super) fn page_of(&self, key: StreamId) -> &Page {
        &self.pages().expect("a node is cold").by_node[&key]
    }

    /// Visits the entries from `first` to the end of their node, which stays cold if it is. Returns the highest id that belongs to
    /// the node, or `None` if `read_page` does not have its page.
    #[cfg(feature = "cdc")]
    pub(crate) fn visit_node(
        &self,
        first: StreamId,
        read_page: &mut dyn FnMut(&Page) -> Option<Vec<u8>>,
        visit: &mut dyn FnMut(super::Entry<'_>),
    ) -> Option<StreamId> {
        let next = self.full.range(first..).next();
        let last = next.map_or(StreamId::MAX, |(key, _)| *key);
        match next {
            Some((_, node)) if node.is_cold() => {
                let mut node = node.clone();
                node.replace_data(read_page(self.page_of(last))?.into());
                let entries = node.entries().filter(|entry| entry.id >= first);
                entries.for_each(visit);
            }
            _ => self.visit(first, last, |entry| {
                visit(entry);
                true
            }),
        }
        Some(last)
    }

    /// The pages of the cold nodes among the next `nodes` from the id `first` on.
    #[cfg(feature = "cdc")]
    pub(crate) fn cold_pages_from(&self, first: StreamId, nodes: usize) -> Vec<Page> {
        let nodes = self.full.range(first..).take(nodes);
        let cold = nodes.filter(|(_, node)| node.is_cold());
        cold.map(|(key, _)| self.page_of(*key).clone()).collect()
    }

    /// Drops the page of the hot node with this key, which has changed.
    pub(super) fn drop_outdated_page(&mut self, key: StreamId) {
        if let Some((_, pages)) = self.nodes_and_pages() {
            pages.by_node.remove(&key);
        }
    }

    /// Drops the page of the node with this key, which has left the stream's full nodes.
    pub(super) fn forget_page(&mut self, key: StreamId, was_cold: bool) {
        if let Some((_, pages)) = self.nodes_and_pages() {
            pages.by_node.remove(&key);
            pages.cold_nodes -= usize::from(was_cold);
        }
    }

    /// Pages in the first `count` entries with these `ids`, and the one after them.
    pub fn page_in_range(
        &mut self,
        ids: RangeInclusive<StreamId>,
        count: usize,
        from: &mut dyn PageReader,
    ) {
        let (first, last) = ids.into_inner();
        let Some((nodes, pages)) = self.nodes_and_pages() else {
            return;
        };
        let mut entries = 0;
        for (key, mut node) in nodes.range_mut(first..) {
            if node.first > last || entries > count as u64 || !pages.page_in(*key, &mut node, from)
            {
                break;
            }
            // Of a node that begins earlier, no entry may count.
            if node.first >= first {
                entries += node.len();
            }
        }
    }

    /// Pages in what trimming with ACKED reads to find `count` entries up to `last` that no group needs.
    pub fn page_in_acknowledged(
        &mut self,
        last: StreamId,
        mut count: usize,
        from: &mut dyn PageReader,
    ) {
        let Some(Extra {
            groups,
            pages: Some(pages),
            ..
        }) = self.extra.as_deref_mut()
        else {
            return;
        };
        let first = groups.trim_start();
        let last = last.min(groups.progress().read_by_all);
        if first > last {
            return;
        }

        for (key, mut node) in self.full.range_mut(first..) {
            if node.first > last || count == 0 || !pages.page_in(*key, &mut node, from) {
                break;
            }
            // The node may still be cold, so assume that each pending id in its range is another of its entries.
            let len = usize::try_from(node.len()).unwrap_or(usize::MAX);
            let pending = groups.count_pending(node.first..=*key, len);
            count = count.saturating_sub(len - pending);
        }
    }

    /// Pages in the last `count` entries with these `ids`, and the one before them.
    pub fn page_in_reverse_range(
        &mut self,
        ids: RangeInclusive<StreamId>,
        count: usize,
        from: &mut dyn PageReader,
    ) {
        let (first, last) = ids.into_inner();
        let mut entries = if self.last_added() <= last {
            self.tail.len()
        } else {
            0
        };
        let Some((nodes, pages)) = self.nodes_and_pages() else {
            return;
        };
        if first > last {
            return;
        }

        // A node's key is its last id. Start at the node that may contain `last`, and count only
        // the entries of nodes that end within the range.
        let end = nodes.range(last..).next().map_or(last, |(key, _)| *key);
        for (key, mut node) in nodes.range_mut(first..=end).rev() {
            if entries > count as u64 {
                break;
            }
            if node.first <= last {
                let wants_more = pages.page_in(*key, &mut node, from);
                if !wants_more {
                    break;
                }
            }
            if *key <= last {
                entries += node.len();
            }
        }
    }

    /// Pages in the entry with this id, if there is one.
    pub fn page_in_entry(&mut self, id: StreamId, from: &mut dyn PageReader) {
        if !from.is_full() {
            self.page_in_range(id..=id, 1, from);
        }
    }

    /// Pages in the node in which exact trimming ends, after `added` more entries.
    pub fn page_in_threshold(
        &mut self,
        threshold: Threshold,
        added: u64,
        from: &mut dyn PageReader,
    ) {
        let lowest = match threshold {
            Threshold::MinId(lowest) => Some(lowest),
            Threshold::MaxLen(most) if self.len + added <= most => None,
            Threshold::MaxLen(most) => {
                let mut left = self.len + added;
                let mut nodes = self.full.values();
                let kept = nodes.find(|node| {
                    left -= node.len();
                    left < most
                });
                kept.map(|node| node.first)
            }
        };

        if let Some(lowest) = lowest {
            self.page_in_entry(lowest, from);
        }
    }

    /// Loads what `save_directory` has written into a stream that has its counters and groups, but no entries.
    pub(crate) fn load_directory(&mut self, from: &mut DirectoryReader<'_>) -> Result<(), Damaged> {
        ensure(self.nodes() == 0)?;
        self.unpack_head(&mut from.bytes).ok_or(IMPOSSIBLE)?;

        let mut pages = Box::<Pages>::default();
        let mut before = StreamId::MIN;
        while let Some(page) = from.next_page() {
            let key = take_id(&mut from.bytes).ok_or(IMPOSSIBLE)?;
            let node = Node::unpack_cold(&mut from.bytes).ok_or(IMPOSSIBLE)?;
            ensure(before < node.first && node.first <= key && !node.is_empty())?;
            before = key;
            // The page is `None` if `dovetail-check` has declared it lost.
            let Some(page) = page else {
                // As if XDEL had removed the entries. Otherwise groups would report a wrong lag.
                self.extra().max_deleted_id = self.max_deleted_id().max(key);
                continue;
            };
            self.len += node.len();
            self.full.insert(key, node);
            pages.by_node.insert(key, page);
            pages.cold_nodes += 1;
        }

        self.extra().pages = Some(pages);
        ensure(self.tail.is_empty() || before < self.tail.first)?;
        ensure(before.max(self.last_added()) <= self.last_id && self.len <= self.entries_added())
    }

    /// Asserts that each cold node has a page, and that each page has a node.
    pub(super) fn check_pages(&self) {
        let cold = || self.full.iter().filter(|(_, node)| node.is_cold());
        let none = Pages::default();
        let pages = self.pages().unwrap_or(&none);
        assert_eq!(cold().count(), pages.cold_nodes, "the number of cold nodes");
        assert!(cold().all(|(key, _)| pages.by_node.contains_key(key)));
        assert!(pages.by_node.keys().all(|key| self.full.contains_key(key)));
    }
}

impl Pageable for Stream {
    fn is_worth_paging(&self, min_bytes: usize) -> bool {
        let nodes = self.full.values().chain(self.long_tail());
        let bytes = || nodes.map(Node::memory).sum::<usize>();
        // If the groups take most of the memory, only spilling the whole stream frees it.
        self.full.len() > NODES_MANY || bytes() >= min_bytes.max(self.memory() / 2)
    }

    fn has_cold_pages(&self) -> bool {
        self.pages().is_some_and(|pages| pages.cold_nodes > 0)
    }

    /// Moves nodes to `out`, starting where the last call stopped (`hand`), and from the first node
    /// if that frees none. Returns whether it has freed any.
    fn page_out(&mut self, out: &mut dyn PageWriter) -> bool {
        if self.long_tail().is_some() {
            self.finish_tail(None);
        }
        self.extra().pages.get_or_insert_default();
        let Some((nodes, pages)) = self.nodes_and_pages() else {
            return false;
        };

        let before = pages.cold_nodes;
        for start in [pages.hand, StreamId::MIN] {
            if pages.cold_nodes == nodes.len() {
                break;
            }
            for (key, mut node) in nodes.range_mut(start..).filter(|(_, node)| !node.is_cold()) {
                pages.hand = *key;
                if !pages.page_out(*key, &mut node, out) {
                    return pages.cold_nodes > before;
                }
            }
            // A new node follows the last one, so most calls need not begin again at the first.
            if pages.cold_nodes > before {
                break;
            }
        }

        pages.cold_nodes > before
    }

    fn page_in(&mut self, from: &mut dyn PageReader) {
        self.page_in_range(StreamId::MIN..=StreamId::MAX, usize::MAX, from);
    }

    /// The caller saves the counters and the groups.
    fn save_directory(&self, out: &mut dyn DirectoryWriter) -> bool {
        self.pack_head(out.bytes());
        let pages = self.pages().into_iter().flat_map(|pages| &pages.by_node);
        let mut pages = pages.peekable();
        for (key, node) in self.full.iter() {
            match pages.next_if(|(of, _)| *of == key) {
                Some((_, page)) => out.page(page),
                None => out.elements(&node.data(), KEPT_BYTES),
            }
            push_id(out.bytes(), *key);
            node.pack_cold(out.bytes());
        }
        true
    }
}
