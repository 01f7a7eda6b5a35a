//! Paging of sorted sets: each leaf of the tree is a page. The inner nodes and the index by member stay in memory.
//!
//! Format of a page: for each member in order, its length as a varint, its bytes, and its score as a little-endian double.
//! Invariant: each cold leaf has a page, and each page has exactly the members of its leaf.

mod bulk;
mod directory;
mod drafts;

pub(crate) use bulk::page_of_members;
pub(crate) use directory::UnsavedIndex;

use super::{Direction, Zset};
use crate::value::pieces::{Content, Layout, Piece};
use dovetail_base::varint::{push_text, take_text};
use dovetail_memory::LeafRef;
use dovetail_seam::value_type::{DirectoryWriter, Draft, Page, PageReader, PageWriter, Pageable};
use std::collections::BTreeMap;
use std::ops::Range;

/// The memory that stays for each cold member, in the index, and for each cold leaf, in the tree and the directory.
const INDEX_BYTES: usize = 12;
const LEAF_BYTES: usize = 80 + Page::MEMORY_BYTES;
/// A split leaves this many members in each leaf.
const HALF_LEAF: usize = 32;
/// One call of a scan needs about this many leaves at most, whatever its COUNT is.
const SCAN_LEAVES_MAX: usize = 256;

/// A place between two members, in the order of scores and then bytes.
#[cfg(feature = "cdc")]
#[derive(Clone, Debug)]
pub(crate) struct Separator(f64, Vec<u8>);

/// The directory of a sorted set.
#[derive(Clone, Debug, Default)]
pub(super) struct Pages {
    /// The pages of cold leaves, and of leaves that have not changed since they were cold, by the id of the leaf.
    by_leaf: Vec<Option<Page>>,
    count: usize,
    /// How leaves in memory differ from the pages that they have come from, by the id of the leaf.
    drafts: BTreeMap<u32, Box<Draft>>,
    /// The search for leaves to free goes on at this rank.
    hand: usize,
}

impl Pages {
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>()
            + self.by_leaf.capacity() * size_of::<Option<Page>>()
            + self.count * Page::MEMORY_BYTES
            + self.drafts.len() * Draft::MEMORY_BYTES
    }

    /// Drops up to `budget` pages, for lazy freeing.
    pub(super) fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && self.drafts.pop_last().is_some() {
            *budget -= 1;
        }
        while *budget > 0
            && let Some(page) = self.by_leaf.pop()
        {
            self.count -= usize::from(page.is_some());
            *budget -= 1;
        }
    }

    fn get(&self, leaf: LeafRef) -> Option<&Page> {
        self.by_leaf.get(leaf.id as usize)?.as_ref()
    }

    fn insert(&mut self, leaf: LeafRef, page: Page) {
        let at = leaf.id as usize;
        self.by_leaf.resize(self.by_leaf.len().max(at + 1), None);
        self.by_leaf[at] = Some(page);
        self.count += 1;
    }

    /// Drops the page of a leaf that may change.
    fn forget(&mut self, leaf: LeafRef) {
        assert!(
            !leaf.is_cold,
            "this leaf is cold: the row of the command must name its page"
        );
        let page = self.by_leaf.get_mut(leaf.id as usize);
        self.count -= usize::from(page.and_then(Option::take).is_some());
    }
}

/// The memory that stays while `leaf` is cold.
const fn kept_bytes(leaf: LeafRef) -> usize {
    LEAF_BYTES + leaf.len * INDEX_BYTES
}

/// The members and scores in the bytes of a page.
pub(crate) fn members_of_page(mut page: &[u8]) -> Vec<(&[u8], f64)> {
    let mut members = Vec::with_capacity(2 * HALF_LEAF);
    while !page.is_empty() {
        let member = take_text(&mut page);
        let (score, rest) = page.split_first_chunk().expect("a score follows");
        members.push((member, f64::from_le_bytes(*score)));
        page = rest;
    }
    members
}

impl Zset {
    /// The leaves of the members with these ranks, from the highest down.
    fn leaves_down(&self, ranks: Range<usize>) -> impl Iterator<Item = LeafRef> {
        let last = ranks
            .clone()
            .next_back()
            .map(|rank| self.ranked.leaf_at(rank));
        let first = last.map(|(leaf, before)| (leaf, ranks.end - 1 - before));
        let leaves = std::iter::successors(first, move |(leaf, start)| {
            let [previous, _] = self.ranked.neighbours(*leaf);
            if *start <= ranks.start {
                return None;
            }
            let previous = previous?;
            Some((previous, start - previous.len))
        });
        leaves.map(|(leaf, _)| leaf)
    }

    /// The leaf of the member with this rank, and its page if it is cold.
    pub(crate) fn leaf_at(&self, rank: usize) -> (LeafRef, Option<&Page>) {
        let (leaf, _) = self.ranked.leaf_at(rank);
        (leaf, leaf.is_cold.then(|| self.page_of(leaf)))
    }

    /// Whether a member with one of these ranks is cold.
    #[must_use]
    pub fn has_cold_ranks(&self, ranks: Range<usize>) -> bool {
        self.leaves_down(ranks).any(|leaf| leaf.is_cold)
    }

    /// The members with these ranks, which must exist, leaf by leaf.
    pub fn pieces(
        &self,
        mut ranks: Range<usize>,
        direction: Direction,
    ) -> impl Iterator<Item = Piece> {
        std::iter::from_fn(move || {
            let (layout, rank) = match direction {
                Direction::Ascending => (Layout::Leaf, ranks.clone().next()?),
                Direction::Descending => (Layout::ReversedLeaf, ranks.clone().next_back()?),
            };
            // The leaf has the ranks `start..end`, and `wanted` is relative to `start`.
            let (leaf, before) = self.ranked.leaf_at(rank);
            let (start, end) = (rank - before, rank - before + leaf.len);
            let wanted = ranks.start.max(start) - start..ranks.end.min(end) - start;
            match direction {
                Direction::Ascending => ranks.start = end,
                Direction::Descending => ranks.end = start,
            }

            Some(Piece {
                layout,
                content: self.content_of(leaf),
                wanted,
            })
        })
    }

    /// The leaves from the highest down, beginning with the one that has the place just below `bound`. Each comes with the bound
    /// for the leaves below it, if there are any. Unlike a rank, a bound stays valid when the sorted set changes.
    #[cfg(feature = "cdc")]
    pub(crate) fn pieces_below(
        &self,
        bound: Option<Separator>,
    ) -> impl Iterator<Item = (Piece, Option<Separator>)> {
        let first = self.leaf_below(bound.as_ref());
        let leaves = std::iter::successors(Some(first), |(_, start)| {
            Some(self.leaf_below(Some(start.as_ref()?)))
        });
        leaves.map(|(leaf, start)| {
            let piece = Piece {
                layout: Layout::ReversedLeaf,
                content: self.content_of(leaf),
                wanted: 0..leaf.len,
            };
            (piece, start)
        })
    }

    /// The last leaf that begins below `bound`, and where it begins, unless it is the first leaf. No leaf is read.
    #[cfg(feature = "cdc")]
    fn leaf_below(&self, bound: Option<&Separator>) -> (LeafRef, Option<Separator>) {
        // The search passes ever higher separators below the bound. The last of them is the start of the leaf.
        let start = std::cell::RefCell::new(None);
        let leaf = self.ranked.leaf_of_partition(&|score, member| {
            let is_below = bound.is_none_or(|bound| (score, member) < (bound.0, &bound.1[..]));
            if is_below {
                start.replace(Some(Separator(score, member.to_vec())));
            }
            is_below
        });
        (leaf, start.into_inner())
    }

    fn content_of(&self, leaf: LeafRef) -> Content {
        if leaf.is_cold {
            Content::Cold(self.page_of(leaf).clone())
        } else {
            Content::Hot(self.encode(leaf).as_slice().into())
        }
    }

    fn page_of(&self, leaf: LeafRef) -> &Page {
        let page = self.pages.as_ref().and_then(|pages| pages.get(leaf));
        page.expect("a cold leaf has a page")
    }

    /// Returns whether the leaf is in memory afterwards.
    fn page_in_leaf(&mut self, leaf: LeafRef, from: &mut dyn PageReader) -> bool {
        // The same leaf may be in a list twice.
        if !self.ranked.leaf_now(leaf).is_cold {
            return true;
        }
        let page = (!from.is_full()).then(|| from.read_with_draft(self.page_of(leaf)));
        let Some((page, draft)) = page.flatten() else {
            return false;
        };
        if let (Some(pages), Some(draft)) = (&mut self.pages, draft) {
            pages.drafts.insert(leaf.id, Box::new(draft));
        }

        let hasher = &self.hasher;
        let rehash = |member: &[u8]| hasher.hash_one(member);
        self.ranked.make_hot(leaf, &members_of_page(&page), &rehash);
        true
    }

    fn page_in_leaves(&mut self, leaves: Vec<LeafRef>, from: &mut dyn PageReader) -> bool {
        // Ask for every leaf, even after one is missing, so that all their reads begin together.
        let mut has_all = true;
        for leaf in leaves {
            has_all &= self.page_in_leaf(leaf, from);
        }
        has_all
    }

    /// Pages in `member`, whether it exists or not. Returns whether it can be looked up now.
    pub fn page_in_member(&mut self, member: &[u8], from: &mut dyn PageReader) -> bool {
        let leaves = self.ranked.leaves_of(self.hash(member));
        self.page_in_leaves(leaves.filter(|leaf| leaf.is_cold).collect(), from)
    }

    /// Pages in what it takes to give `member` a score, as one of `count` members that a command sets.
    pub fn page_in_insertion(
        &mut self,
        member: &[u8],
        score: f64,
        count: usize,
        from: &mut dyn PageReader,
    ) {
        let mut leaves = vec![self.ranked.leaf_for(score, member)];
        for old in self.ranked.leaves_of(self.hash(member)) {
            leaves.push(old);
            // If the command empties this leaf or a half of it, a neighbour gets the later members that belong there.
            if count > old.len.min(HALF_LEAF) {
                leaves.extend(self.ranked.neighbours(old).into_iter().flatten());
            }
        }
        self.page_in_leaves(leaves, from);
    }

    /// Pages in the members with these ranks, which must exist.
    pub fn page_in_ranks(&mut self, ranks: Range<usize>, from: &mut dyn PageReader) {
        let mut end = ranks.end;
        // A few at a time, because most attempts get only the first ones.
        while end > ranks.start && !from.is_full() {
            let start = ranks.start.max(end.saturating_sub(64 * HALF_LEAF));
            let start = start - self.ranked.leaf_at(start).1;
            let leaves = self.leaves_down(start..end).filter(|leaf| leaf.is_cold);
            self.page_in_leaves(leaves.collect(), from);
            end = start;
        }
    }

    /// Pages in what `partition_point` needs for `holds`. Returns whether it is there.
    pub fn page_in_partition(
        &mut self,
        holds: &dyn Fn(f64, &[u8]) -> bool,
        from: &mut dyn PageReader,
    ) -> bool {
        self.page_in_leaf(self.ranked.leaf_of_partition(holds), from)
    }

    /// Pages in about `count` members from the `cursor` of a scan on, or fewer if they are in too many leaves.
    pub fn page_in_scan(&mut self, mut cursor: u64, count: u64, from: &mut dyn PageReader) {
        let mut leaves: Vec<LeafRef> = Vec::new();
        let mut members = 0;
        loop {
            cursor = self.ranked.leaves_of_scan(cursor, |leaf| {
                members += 1;
                if let Err(at) = leaves.binary_search_by_key(&leaf.id, |known| known.id) {
                    leaves.insert(at, leaf);
                }
            });
            if cursor == 0 || members >= count || leaves.len() >= SCAN_LEAVES_MAX {
                break;
            }
        }
        self.page_in_leaves(leaves, from);
    }

    /// Whether the step of a scan at `cursor` would meet a cold leaf.
    pub(super) fn is_cold_at(&self, cursor: u64) -> bool {
        let mut is_cold = false;
        self.ranked
            .leaves_of_scan(cursor, |leaf| is_cold |= leaf.is_cold);
        is_cold
    }

    fn encode(&self, leaf: LeafRef) -> Vec<u8> {
        let mut page = Vec::with_capacity(64 * leaf.len);
        self.ranked.visit_leaf(leaf, |member, score| {
            push_text(&mut page, member);
            page.extend_from_slice(&score.to_le_bytes());
        });
        page
    }

    /// Frees `leaf`, unless it is cold or cannot be stored. Returns false if `out` wants no more.
    fn page_out_leaf(
        &mut self,
        pages: &mut Pages,
        leaf: LeafRef,
        out: &mut dyn PageWriter,
    ) -> bool {
        let has_page = pages.get(leaf).is_some();
        if leaf.is_cold {
            return true;
        }
        if !out.wants_kind(has_page) {
            // The store is full, and the base of the draft takes space in it.
            if !has_page {
                pages.drop_draft(leaf);
            }
            return true;
        }
        if !out.wants_page() {
            return false;
        }

        if !has_page {
            let bytes = self.encode(leaf);
            let written = match pages.drafts.get(&leaf.id) {
                Some(draft) => out.write_changed(draft, &bytes, kept_bytes(leaf)),
                None => out.write(&bytes, kept_bytes(leaf)),
            };
            let Some(page) = written else {
                if !out.wants_kind(has_page) {
                    pages.drop_draft(leaf);
                }
                return true;
            };
            pages.insert(leaf, page);
        }
        pages.drop_draft(leaf);
        self.ranked.make_cold(leaf);
        true
    }

    /// Asserts the invariant, as far as that needs no read.
    pub(super) fn check_pages(&self) {
        let Some(pages) = &self.pages else {
            return assert!(!self.has_cold_pages(), "a cold leaf has a page");
        };
        let (mut count, mut drafts) = (0, 0);
        for leaf in self.leaves_down(0..self.len()) {
            if let Some(draft) = pages.drafts.get(&leaf.id) {
                let bytes = self.encode(leaf).len();
                assert_eq!(draft.page_bytes(), bytes, "a change is missing");
                drafts += 1;
            }

            let page = pages.get(leaf);
            count += usize::from(page.is_some());
            match page {
                Some(page) if !leaf.is_cold => assert_eq!(page.bytes(), self.encode(leaf).len()),
                _ => assert_eq!(page.is_some(), leaf.is_cold, "a cold leaf has a page"),
            }
        }
        assert_eq!((count, drafts), (pages.count, pages.drafts.len()));
    }
}

impl Pageable for Zset {
    fn is_worth_paging(&self, min_bytes: usize) -> bool {
        self.ranked.leaf_count() > 1 && self.ranked.memory() >= min_bytes
    }

    #[inline]
    fn has_cold_pages(&self) -> bool {
        self.ranked.cold_leaves() > 0
    }

    fn page_out(&mut self, out: &mut dyn PageWriter) -> bool {
        let mut pages = self.pages.take().unwrap_or_default();
        let (count, before) = (self.ranked.leaf_count(), self.ranked.cold_leaves());
        let (mut leaf, at) = self.ranked.leaf_at(pages.hand % self.len().max(1));
        pages.hand = pages.hand % self.len().max(1) - at;
        for _ in 0..count {
            let is_done = self.is_empty() || self.ranked.cold_leaves() == count;
            if is_done || !self.page_out_leaf(&mut pages, leaf, out) {
                break;
            }
            (pages.hand, leaf) = match self.ranked.neighbours(leaf) {
                [_, Some(next)] => (pages.hand + leaf.len, next),
                [_, None] => (0, self.ranked.leaf_at(0).0),
            };
        }
        self.pages = Some(pages);
        self.ranked.cold_leaves() > before
    }

    fn page_in(&mut self, from: &mut dyn PageReader) {
        self.page_in_ranks(0..self.len(), from);
    }

    fn visit_pages(
        &mut self,
        position: u64,
        visit: &mut dyn FnMut(&mut Page) -> bool,
    ) -> Option<u64> {
        let pages = self.pages.as_mut()?;
        pages.drafts.clear();
        let rest = pages.by_leaf.get_mut(usize::try_from(position).ok()?..)?;
        let is_last = |page: &mut Option<Page>| page.as_mut().is_some_and(|page| !visit(page));
        Some(position + rest.iter_mut().position(is_last)? as u64 + 1)
    }

    fn save_directory(&self, out: &mut dyn DirectoryWriter) -> bool {
        let pages = self.pages.as_deref();
        pages.map(|pages| self.save_leaves(pages, out)).is_some()
    }
}
