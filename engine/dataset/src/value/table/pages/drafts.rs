//! Tracks the changes of the pages of a hash or a set, so that they can be stored as deltas.
//!
//! The elements of a page are sorted by position, so the offset of an element follows from the elements in memory. A page in
//! which two elements have the same position has no draft.

use super::Table;
use dovetail_base::varint::text_len;
use dovetail_seam::value_type::Draft;
use std::collections::BTreeMap;

/// The draft of the page that has the positions up to `last`.
#[derive(Clone, Debug)]
pub(super) struct RangeDraft {
    pub(super) last: u64,
    pub(super) draft: Draft,
}

/// The drafts of the pages in memory, by their first positions. A draft outlives its range, which the first change removes.
#[derive(Clone, Debug, Default)]
pub(super) struct Drafts(BTreeMap<u64, Box<RangeDraft>>);

impl Drafts {
    pub(super) fn memory(&self) -> usize {
        self.0.len() * Draft::MEMORY_BYTES
    }

    /// Drops up to `budget` drafts, for lazy freeing.
    pub(super) fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && self.0.pop_last().is_some() {
            *budget -= 1;
        }
    }

    pub(super) fn insert(&mut self, first: u64, last: u64, draft: Draft) {
        self.0.insert(first, Box::new(RangeDraft { last, draft }));
    }

    pub(super) fn remove(&mut self, first: u64) {
        self.0.remove(&first);
        // An empty map keeps its last node, which would add up over many cold tables.
        if self.0.is_empty() {
            self.0.clear();
        }
    }

    /// The draft that has `position`, with its first position.
    pub(super) fn containing(&self, position: u64) -> Option<(u64, &RangeDraft)> {
        let (first, range) = self.0.range(..=position).next_back()?;
        (position <= range.last).then_some((*first, range))
    }

    /// The first position of the next draft that begins at `position` or later.
    pub(super) fn next_from(&self, position: u64) -> Option<u64> {
        self.0.range(position..).next().map(|(first, _)| *first)
    }
}

impl Table {
    /// Tells the draft of its page that `field` is about to get the value `new`, or to be removed.
    pub(super) fn report_change(&mut self, hash: u64, field: &[u8], new: Option<&[u8]>) {
        let position = hash.reverse_bits();
        let drafted = self.pages.as_ref();
        let Some((first, _)) = drafted.and_then(|pages| pages.drafts.containing(position)) else {
            return;
        };

        let start = self.offset_in_page(first, position);
        let value_start = start + text_len(field);
        let new_bytes = new.map(text_len);
        let (removed, inserted) = match (self.fields.get(hash, field).map(text_len), new_bytes) {
            (Some(old), Some(new)) => (value_start..value_start + old, new),
            (Some(old), None) => (start..value_start + old, 0),
            (None, Some(new)) => (start..start, text_len(field) + new),
            (None, None) => return,
        };
        let mut neighbours = self.fields.bucket(hash);
        let has_twin = neighbours.any(|(other, _)| other != field && self.hash(other) == hash);
        drop(neighbours);

        let drafts = &mut self.pages.get_or_insert_default().drafts;
        let is_useful = !has_twin
            && drafts
                .0
                .get_mut(&first)
                .is_some_and(|range| range.draft.splice(removed, inserted));
        if !is_useful {
            drafts.remove(first);
        }
    }

    /// The bytes that the elements from position `first` to just before `position` take in a page.
    fn offset_in_page(&self, first: u64, position: u64) -> usize {
        let (mut offset, mut next) = (0, first);
        loop {
            let (start, end) = self.fields.bucket_span(next.reverse_bits());
            // Only the elements of the first and the last bucket must be hashed.
            let is_inside = first <= start && end < position;
            for (field, value) in self.fields.bucket(next.reverse_bits()) {
                if is_inside || (first..position).contains(&self.hash(field).reverse_bits()) {
                    offset += text_len(field) + text_len(value);
                }
            }
            if end >= position {
                return offset;
            }
            next = end + 1;
        }
    }

    /// Asserts that each draft has the length of its elements, and overlaps no range but its own.
    pub(super) fn check_drafts(&self) {
        let Some(pages) = &self.pages else { return };
        for (&first, drafted) in &pages.drafts.0 {
            let (page, _) = self.encode(first, drafted.last, usize::MAX);
            assert_eq!(
                drafted.draft.page_bytes(),
                page.len(),
                "a change is missing"
            );

            let next = pages.from(first).next();
            if let Some((start, range)) = next.filter(|(start, _)| *start <= drafted.last) {
                let is_same = (start, range.last) == (first, drafted.last);
                assert!(is_same && !range.is_cold, "a draft overlaps another page");
            }
        }
    }
}
