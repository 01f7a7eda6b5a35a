//! Changes a sorted set that has pages, and tracks the changes of each leaf, so that they can be stored as deltas.

use super::{HALF_LEAF, Pages, Zset};
use dovetail_base::varint::text_len;
use dovetail_memory::LeafRef;
use dovetail_seam::value_type::Pageable as _;
use std::ops::Range;

/// The bytes that `member` and its score take in a page.
const fn stored_bytes(member: &[u8]) -> usize {
    text_len(member) + size_of::<f64>()
}

impl Pages {
    pub(super) fn drop_draft(&mut self, leaf: LeafRef) {
        self.drafts.remove(&leaf.id);
        // An empty map keeps its last node, which would add up over many cold sorted sets.
        if self.drafts.is_empty() {
            self.drafts.clear();
        }
    }

    /// Reports a change of the bytes of `leaf` to its draft, if it has one.
    fn splice(&mut self, leaf: LeafRef, removed: Range<usize>, inserted: usize) {
        if let Some(draft) = self.drafts.get_mut(&leaf.id)
            && !draft.splice(removed, inserted)
        {
            self.drop_draft(leaf);
        }
    }
}

impl Zset {
    /// The directory, for a change. Without a cold leaf it is dropped, because a change may then join any leaves.
    fn pages_to_change(&mut self) -> Option<Box<Pages>> {
        let pages = self.pages.take()?;
        self.has_cold_pages().then_some(pages)
    }

    /// [`Self::insert`] for a sorted set with a directory.
    #[cold]
    pub(in crate::value::zset) fn insert_paged(
        &mut self,
        member: &[u8],
        score: f64,
    ) -> Option<f64> {
        let Some(mut pages) = self.pages_to_change() else {
            return self.insert_into_tree(member, score);
        };

        let target = self.ranked.leaf_for(score, member);
        pages.forget(target);
        let source = self.report_removal(&mut pages, member);
        // A full leaf is split, unless the member only moves within it.
        if target.len >= 2 * HALF_LEAF && source != Some(target) {
            pages.drop_draft(target);
        }

        let old_score = self.insert_into_tree(member, score);
        if let Some((leaf, span)) = self.find_in_drafts(&pages, member) {
            pages.splice(leaf, span.start..span.start, span.len());
        }
        self.pages = Some(pages);
        old_score
    }

    /// Prepares the directory for the removal of `member`.
    #[cold]
    pub(in crate::value::zset) fn before_member_removal(&mut self, member: &[u8]) {
        if let Some(mut pages) = self.pages_to_change() {
            self.report_removal(&mut pages, member);
            self.pages = Some(pages);
        }
    }

    /// Prepares the directory for the removal of the members with these ranks.
    #[cold]
    pub(in crate::value::zset) fn before_range_removal(&mut self, ranks: Range<usize>) {
        let Some(mut pages) = self.pages_to_change() else {
            return;
        };

        let mut rank = ranks.start;
        while rank < ranks.end {
            let (leaf, before) = self.ranked.leaf_at(rank);
            let count = (leaf.len - before).min(ranks.end - rank);
            pages.forget(leaf);
            if pages.drafts.contains_key(&leaf.id) {
                pages.splice(leaf, self.span_of(leaf, before..before + count), 0);
            }
            rank += count;
        }
        self.pages = Some(pages);
    }

    /// Drops the pages that may have `member`, and removes it from the draft of its leaf. Returns that leaf if it had a draft.
    fn report_removal(&self, pages: &mut Pages, member: &[u8]) -> Option<LeafRef> {
        for leaf in self.ranked.leaves_of(self.hash(member)) {
            pages.forget(leaf);
        }
        let (leaf, span) = self.find_in_drafts(pages, member)?;
        pages.splice(leaf, span, 0);
        Some(leaf)
    }

    /// The leaf of `member` and its bytes in the page. `None` unless it is in a leaf with a draft.
    fn find_in_drafts(&self, pages: &Pages, member: &[u8]) -> Option<(LeafRef, Range<usize>)> {
        let leaves = self.ranked.leaves_of(self.hash(member));
        let mut drafted = leaves.filter(|leaf| pages.drafts.contains_key(&leaf.id));
        drafted.find_map(|leaf| {
            let (mut offset, mut start) = (0, None);
            self.ranked.visit_leaf(leaf, |other, _| {
                if other == member {
                    start = Some(offset);
                }
                offset += stored_bytes(other);
            });
            start.map(|start| (leaf, start..start + stored_bytes(member)))
        })
    }

    /// The bytes that the members with these indexes have in the page of `leaf`.
    fn span_of(&self, leaf: LeafRef, indexes: Range<usize>) -> Range<usize> {
        let (mut span, mut index) = (0..0, 0);
        self.ranked.visit_leaf(leaf, |member, _| {
            if index < indexes.start {
                span.start += stored_bytes(member);
            }
            if index < indexes.end {
                span.end += stored_bytes(member);
            }
            index += 1;
        });
        span
    }
}
