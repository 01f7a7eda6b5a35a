//! Adds and removes whole leaves of a sorted set without bringing their members into memory.

use super::{HALF_LEAF, INDEX_BYTES, LEAF_BYTES, Zset};
use crate::keyspace::journal::EDITS_MAX;
use dovetail_base::varint::push_text;
use dovetail_memory::LeafRef;
use dovetail_seam::value_type::{PageReader, PageWriter};
use std::ops::Range;

/// The removal of a range never reads more than this many bytes.
const REMOVAL_READ_BYTES_MAX: usize = 8 << 20;

/// The page of a leaf with `members`.
pub(crate) fn page_of_members(members: &[(Box<[u8]>, f64)]) -> Vec<u8> {
    let mut page = Vec::new();
    for (member, score) in members {
        push_text(&mut page, member);
        page.extend_from_slice(&score.to_le_bytes());
    }
    page
}

impl Zset {
    /// A leaf has at most this many members.
    pub(crate) const LEAF_MEMBERS_MAX: usize = 2 * HALF_LEAF;

    /// Adds a cold leaf with `members`, which are new, in order, and after `last`, the highest member so far. Returns false and
    /// changes nothing if `out` refuses the page.
    pub(crate) fn append_cold(
        &mut self,
        last: Option<&(Box<[u8]>, f64)>,
        members: &[(Box<[u8]>, f64)],
        out: &mut dyn PageWriter,
    ) -> bool {
        let kept_bytes = LEAF_BYTES + members.len() * INDEX_BYTES;
        let Some(page) = out.write(&page_of_members(members), kept_bytes) else {
            return false;
        };

        let hasher = &self.hasher;
        let rehash = |member: &[u8]| hasher.hash_one(member);
        let leaf = self.ranked.push_cold_leaf(last, members, &rehash);
        self.pages.get_or_insert_default().insert(leaf, page);
        true
    }

    /// Pages in what it takes to remove the members with these ranks, which must exist. For a large range, that is only the
    /// leaves at its two ends.
    pub fn page_in_removal(&mut self, ranks: Range<usize>, from: &mut dyn PageReader) {
        if ranks.is_empty() {
            return;
        }

        // Dropping unread leaves takes a pass over the index, which costs about as much as reading a byte for each member.
        // Change data capture also needs the members of a short range, or it publishes the whole sorted set again.
        let bytes_max = if ranks.len() <= EDITS_MAX {
            REMOVAL_READ_BYTES_MAX
        } else {
            REMOVAL_READ_BYTES_MAX.min(self.len())
        };
        if self.cold_bytes_exceed(ranks.clone(), bytes_max) {
            self.page_in_ranks(ranks.start..ranks.start + 1, from);
            self.page_in_ranks(ranks.end - 1..ranks.end, from);
        } else {
            self.page_in_ranks(ranks, from);
        }
    }

    /// Whether the cold pages of the members with these ranks have more than `limit` bytes.
    fn cold_bytes_exceed(&self, ranks: Range<usize>, limit: usize) -> bool {
        let mut bytes = 0;
        self.leaves_down(ranks).any(|leaf| {
            if leaf.is_cold {
                bytes += self.page_of(leaf).bytes();
            }
            bytes > limit
        })
    }

    /// Removes the cold leaves among the members with these ranks, and returns the ranks that the others have afterwards.
    ///
    /// # Panics
    /// If the range has only a part of a cold leaf.
    #[cold]
    pub(in crate::value::zset) fn remove_cold_leaves(
        &mut self,
        ranks: Range<usize>,
    ) -> Range<usize> {
        let leaves = self.leaves_down(ranks.clone());
        let cold: Vec<LeafRef> = leaves.filter(|leaf| leaf.is_cold).collect();
        if cold.is_empty() {
            return ranks;
        }

        let (first, before_first) = self.ranked.leaf_at(ranks.start);
        let (last, before_last) = self.ranked.leaf_at(ranks.end - 1);
        assert!(
            (!first.is_cold || before_first == 0) && (!last.is_cold || before_last + 1 == last.len),
            "this leaf is cold: the row of the command must name its page"
        );

        let pages = self.pages.get_or_insert_default();
        for &leaf in &cold {
            pages.forget(LeafRef {
                is_cold: false,
                ..leaf
            });
        }
        self.ranked.remove_cold_leaves(&cold);

        let removed: usize = cold.iter().map(|leaf| leaf.len).sum();
        ranks.start..ranks.end - removed
    }
}
