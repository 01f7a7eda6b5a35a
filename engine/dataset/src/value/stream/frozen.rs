//! Entries of a paged stream as they were at one moment, for a reply that goes through them in slices.
//!
//! A reply begins with its number of entries. The directory has that number for each node, so only the nodes that are partly
//! in a range must be in memory to count it.

use super::node::Node;
use super::{Entry, Stream, StreamId};
use crate::keyspace::cold::{PAGES_AHEAD_MAX, Pause, Slices, Tier, has_few_pages};
use crate::value::CompressedNode;
use crate::value::zset::Direction;
use dovetail_seam::cold::{ColdResult, Handle};
use dovetail_seam::value_type::{Page, PageReader};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// The first `count` entries, in the given direction, whose ids are between `first` and `last`.
#[derive(Clone, Copy, Debug)]
pub struct Selection {
    /// The lowest id.
    pub first: StreamId,
    /// The highest id.
    pub last: StreamId,
    /// Whether the entries are taken from the lowest id up, or from the highest id down.
    pub direction: Direction,
    /// The maximum number of entries.
    pub count: usize,
}

impl Selection {
    /// The first `count` entries from the id `first` on.
    #[must_use]
    pub const fn starting_at(first: StreamId, count: usize) -> Self {
        Self {
            first,
            last: StreamId::MAX,
            direction: Direction::Ascending,
            count,
        }
    }
}

/// The selected entries of one node.
struct Span<'s> {
    /// The key of the node; [`StreamId::MAX`] for the tail.
    key: StreamId,
    node: &'s Node,
    /// The indexes of the entries.
    wanted: Range<usize>,
}

fn len_of(node: &Node) -> usize {
    usize::try_from(node.len()).unwrap_or(usize::MAX)
}

impl Stream {
    /// Pages in the selected entries if they have few cold pages. Otherwise it pages in only what [`Self::freeze`] needs.
    pub fn page_in_selection(&mut self, selection: Selection, from: &mut dyn PageReader) {
        if has_few_pages(|count| self.page_in_all_of(selection, count)) {
            self.page_in_all_of(selection, from);
        } else {
            let ids = selection.first..=selection.last;
            self.page_in_range(ids.clone(), 0, from);
            self.page_in_reverse_range(ids, 0, from);
        }
    }

    fn page_in_all_of(&mut self, selection: Selection, from: &mut dyn PageReader) {
        let ids = selection.first..=selection.last;
        match selection.direction {
            Direction::Ascending => self.page_in_range(ids, selection.count, from),
            Direction::Descending => self.page_in_reverse_range(ids, selection.count, from),
        }
    }

    /// The nodes that can have ids from `first` to `last`, lowest first, with their keys.
    pub(super) fn nodes_between(
        &self,
        first: StreamId,
        last: StreamId,
    ) -> impl DoubleEndedIterator<Item = (StreamId, &Node)> {
        // The key of a node is its last id, which can be above `last`.
        let end = self.full.range(last..).next();
        let end = end.map_or(StreamId::MAX, |(key, _)| *key);
        let full = self.full.range(first..=end.max(first));
        full.map(|(key, node)| (*key, node))
            .chain([(StreamId::MAX, &self.tail)])
            .filter(move |(_, node)| first <= last && !node.is_empty() && node.first <= last)
    }

    fn spans(&self, selection: Selection) -> impl Iterator<Item = Span<'_>> {
        let Selection { first, last, .. } = selection;
        let mut nodes = self.nodes_between(first, last);
        let mut left = selection.count;

        let spans = std::iter::from_fn(move || {
            let (key, node) = match selection.direction {
                _ if left == 0 => return None,
                Direction::Ascending => nodes.next()?,
                Direction::Descending => nodes.next_back()?,
            };
            let mut wanted = 0..len_of(node);
            if node.first < first {
                wanted.start = node
                    .readable()
                    .entries()
                    .take_while(|entry| entry.id < first)
                    .count();
            }
            if key > last {
                wanted.end = node
                    .readable()
                    .entries()
                    .take_while(|entry| entry.id <= last)
                    .count();
            }

            let len = wanted.len().min(left);
            left -= len;
            let wanted = match selection.direction {
                Direction::Ascending => wanted.start..wanted.start + len,
                Direction::Descending => wanted.end - len..wanted.end,
            };
            Some(Span { key, node, wanted })
        });
        spans.filter(|span| !span.wanted.is_empty())
    }

    /// The number of selected entries, if any of them is cold. Call [`Self::page_in_selection`] first.
    #[must_use]
    pub fn count_if_cold(&self, selection: Selection) -> Option<usize> {
        let is_cold = self.spans(selection).any(|span| span.node.is_cold());
        is_cold.then(|| self.spans(selection).map(|span| span.wanted.len()).sum())
    }

    /// Whether the node that would have `id` is cold.
    #[must_use]
    pub fn is_entry_cold(&self, id: StreamId) -> bool {
        self.nodes_between(id, id).any(|(_, node)| node.is_cold())
    }

    /// Freezes the selected entries. Call [`Self::page_in_selection`] first.
    #[must_use]
    pub fn freeze(&self, selection: Selection) -> FrozenEntries {
        self.freeze_spans(self.spans(selection), selection.direction)
    }

    /// Freezes all entries of the nodes that would have these ascending `ids`.
    #[must_use]
    pub fn freeze_nodes_of(&self, ids: &[StreamId]) -> FrozenEntries {
        let mut nodes: Vec<_> = ids
            .iter()
            .filter_map(|id| self.nodes_between(*id, *id).next())
            .collect();
        nodes.dedup_by_key(|(_, node)| node.first);

        let spans = nodes.into_iter().map(|(key, node)| Span {
            key,
            node,
            wanted: 0..len_of(node),
        });
        self.freeze_spans(spans, Direction::Ascending)
    }

    fn freeze_spans<'s>(
        &self,
        spans: impl Iterator<Item = Span<'s>>,
        direction: Direction,
    ) -> FrozenEntries {
        let freeze = |Span { key, node, wanted }: Span<'_>| FrozenNode {
            page: node.is_cold().then(|| self.page_of(key).clone()),
            node: node.clone(),
            wanted,
        };
        let nodes: VecDeque<_> = spans.map(freeze).collect();
        FrozenEntries {
            len: nodes.iter().map(|frozen| frozen.wanted.len()).sum(),
            hot_bytes: nodes.iter().map(|frozen| frozen.node.memory()).sum(),
            nodes,
            direction,
        }
    }
}

/// A copy of a node, which shares the page if the node is cold.
#[derive(Debug)]
struct FrozenNode {
    node: Node,
    page: Option<Page>,
    /// The indexes of the selected entries.
    wanted: Range<usize>,
}

impl FrozenNode {
    /// The ids of the selected entries. If the node is cold and `known` does not have them, all clients wait for the disk.
    fn ids(&self, known: &mut KnownIds, tier: &Tier) -> ColdResult<Vec<StreamId>> {
        let mut ids = match &self.page {
            None => ids_of(&self.node),
            Some(page) if let Some((_, ids)) = known.by_page.remove(&page.handle()) => ids,
            Some(page) => {
                let mut node = self.node.clone();
                node.replace_data(tier.read_page(page)?.into());
                ids_of(&node)
            }
        };
        ids.truncate(self.wanted.end);
        ids.drain(..self.wanted.start);
        Ok(ids)
    }
}

fn ids_of(node: &Node) -> Vec<StreamId> {
    let mut ids = Vec::with_capacity(len_of(node));
    ids.extend(node.readable().entries().map(|entry| entry.id));
    ids
}

/// The ids of the entries in some cold pages. They stay true whatever happens to the stream, because pages never change.
/// It keeps the pages, so that no other page gets their handles.
#[derive(Debug, Default)]
pub struct KnownIds {
    by_page: BTreeMap<Handle, (Page, Vec<StreamId>)>,
    /// The number of ids that were added.
    ids: usize,
}

impl KnownIds {
    /// About the bytes of memory that it takes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let pages = self.by_page.len() * 2 * size_of::<(Page, Vec<StreamId>)>();
        pages + self.ids * size_of::<StreamId>()
    }
}

/// Some entries of a stream. The stream can go on changing.
#[derive(Debug)]
pub struct FrozenEntries {
    nodes: VecDeque<FrozenNode>,
    direction: Direction,
    len: usize,
    hot_bytes: usize,
}

impl FrozenEntries {
    /// The number of entries that have not been visited.
    #[must_use]
    pub const fn left(&self) -> usize {
        self.len
    }

    /// The bytes of memory that it takes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.hot_bytes + self.nodes.capacity() * size_of::<FrozenNode>()
    }

    /// Only the entries in cold pages that are not `known`, if there are any.
    #[must_use]
    pub fn unknown(mut self, known: &KnownIds) -> Option<Self> {
        let is_unknown = |page: &Page| !known.by_page.contains_key(&page.handle());
        self.nodes
            .retain(|frozen| frozen.page.as_ref().is_some_and(is_unknown));
        self.len = self.nodes.iter().map(|frozen| frozen.wanted.len()).sum();
        self.hot_bytes = self.nodes.iter().map(|frozen| frozen.node.memory()).sum();
        (self.len > 0).then_some(self)
    }

    /// Visits the entries of the next node, and drops it. If the slice ends first, returns the reason for the pause.
    ///
    /// # Errors
    /// When the page of the node cannot be read.
    pub fn visit_node(
        &mut self,
        slices: &mut Slices,
        visit: &mut dyn FnMut(Entry<'_>),
    ) -> ColdResult<Option<Pause>> {
        let direction = self.direction;
        self.take_node(slices, &mut |FrozenNode { node, wanted, .. }| {
            let node = node.readable();
            let entries = node.entries().skip(wanted.start).take(wanted.len());
            match direction {
                Direction::Ascending => entries.for_each(&mut *visit),
                Direction::Descending => {
                    let entries: Vec<_> = entries.collect();
                    entries.into_iter().rev().for_each(&mut *visit);
                }
            }
        })
    }

    /// Like [`Self::visit_node`], but only adds the ids of a cold node to `known`.
    ///
    /// # Errors
    /// When the page of the node cannot be read.
    pub fn learn_ids(
        &mut self,
        slices: &mut Slices,
        known: &mut KnownIds,
    ) -> ColdResult<Option<Pause>> {
        self.take_node(slices, &mut |FrozenNode { node, page, .. }| {
            if let Some(page) = page {
                known.ids += len_of(&node);
                known.by_page.insert(page.handle(), (page, ids_of(&node)));
            }
        })
    }

    /// Gives the next node to `take`, with its entries in memory.
    fn take_node(
        &mut self,
        slices: &mut Slices,
        take: &mut dyn FnMut(FrozenNode),
    ) -> ColdResult<Option<Pause>> {
        let Some(next) = self.nodes.front_mut() else {
            return Ok(None);
        };
        let hot_bytes = next.node.memory();
        let saved_bytes = next
            .node
            .compressed()
            .map_or(0, CompressedNode::saved_bytes);
        let is_ready = match &next.page {
            None => slices.spend(hot_bytes + saved_bytes),
            Some(page) => match slices.read(page)? {
                Some(bytes) => {
                    next.node.replace_data(bytes.into());
                    true
                }
                None => false,
            },
        };
        if !is_ready {
            let near = self.nodes.iter().take(PAGES_AHEAD_MAX);
            let pause = slices.pause(near.filter_map(|frozen| frozen.page.as_ref()));
            return Ok(Some(pause));
        }

        if let Some(next) = self.nodes.pop_front() {
            self.len -= next.wanted.len();
            self.hot_bytes -= hot_bytes;
            take(next);
        }
        Ok(None)
    }

    /// The ids of all entries, which must be ascending. All clients wait for the pages that are not `known`.
    ///
    /// # Errors
    /// When such a page cannot be read.
    pub fn ids(&self, known: &mut KnownIds, tier: &Tier) -> ColdResult<Vec<StreamId>> {
        let mut ids = Vec::with_capacity(self.len);
        for node in &self.nodes {
            ids.extend(node.ids(known, tier)?);
        }
        Ok(ids)
    }

    /// The first and the last of [`Self::ids`], which needs at most two pages.
    ///
    /// # Errors
    /// When one of them cannot be read.
    pub fn outer_ids(&self, tier: &Tier) -> ColdResult<Option<(StreamId, StreamId)>> {
        let (Some(front), Some(back)) = (self.nodes.front(), self.nodes.back()) else {
            return Ok(None);
        };
        let none = &mut KnownIds::default();
        let first = front.ids(none, tier)?.first().copied();
        Ok(first.zip(back.ids(none, tier)?.pop()))
    }
}
