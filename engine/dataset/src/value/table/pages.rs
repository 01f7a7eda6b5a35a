//! Paging of hashes and sets: a page has the elements in one range of hashes.
//!
//! Shape: the *position* of an element is its hash with the bits reversed, which is the order of a scan. The table has the elements
//! that are in memory, and keeps as many buckets as all elements would need. So the elements of a page are in a few buckets.
//! Format of a page: each field and its value, with their lengths as varints. They are sorted by position.
//! Invariants: 1. the ranges do not overlap. 2. The table has no element of a cold range, and exactly the elements of the page of
//! any other range. 3. Positions outside of all ranges are in memory.

mod append;
mod cut;
mod directory;
mod drafts;
mod presize;
mod reading;

pub use presize::{Presize, put_presized};
pub(in crate::value) use reading::Place;

use super::Table;
use crate::value::BLOB_BYTES;
use crate::value::restore::{InvalidValue, ensure_unique};
use dovetail_base::varint::take_text;
use dovetail_memory::Inserted;
use dovetail_seam::value_type::{DirectoryWriter, Page, PageReader, PageWriter, Pageable};
use drafts::Drafts;
use std::collections::BTreeMap;

/// Below [`BLOB_BYTES`], a table that has fewer elements for its bytes is a document: it is mostly read as a whole.
const ELEMENT_BYTES_MAX: usize = 256;
/// The bytes of a page in the directory, in a B-tree that is two thirds full.
const DIRECTORY_BYTES: usize = size_of::<(u64, HashRange)>() * 3 / 2 + Page::MEMORY_BYTES;
/// The memory of the empty buckets, for each cold element.
const BUCKET_SHARE_BYTES: usize = 2;
/// One call of a scan needs pages of about this many bytes at most, whatever its COUNT is.
const SCAN_BYTES_MAX: usize = 1 << 20;
/// The low bits of a position, for which a cursor that fits an `int` has no room. Positions that differ only in them are scanned together.
const SCAN_GRAIN: u64 = u64::MAX >> 26;
const IS_COLD: &str = "the page of this element is cold: the row of the command must name it";

/// The positions whose elements have a page.
#[derive(Clone, Debug)]
struct HashRange {
    last: u64,
    elements: u32,
    is_cold: bool,
    page: Page,
}

/// The directory of a table.
#[derive(Clone, Debug, Default)]
pub(super) struct Pages {
    /// By their first positions.
    ranges: BTreeMap<u64, HashRange>,
    drafts: Drafts,
    pub(super) cold_elements: usize,
    /// The search for elements to free goes on here.
    hand: u64,
    /// Active expiry leaves the table alone until this unix time in milliseconds, because a page could not be read.
    next_expiry: u64,
    /// The table keeps buckets for this many elements, until one is removed; see `presize`.
    expected: usize,
}

impl Pages {
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.ranges.len() * DIRECTORY_BYTES + self.drafts.memory()
    }

    pub(super) fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Drops up to `budget` pages, for lazy freeing.
    pub(super) fn drain(&mut self, budget: &mut u32) {
        self.drafts.drain(budget);
        while *budget > 0 && self.ranges.pop_last().is_some() {
            *budget -= 1;
        }
    }

    fn containing(&self, position: u64) -> Option<(u64, &HashRange)> {
        let (first, range) = self.ranges.range(..=position).next_back()?;
        (position <= range.last).then_some((*first, range))
    }

    /// The ranges that have positions from `position` on.
    fn from(&self, position: u64) -> impl Iterator<Item = (u64, &HashRange)> {
        let first = self
            .containing(position)
            .map_or(position, |(first, _)| first);
        self.ranges
            .range(first..)
            .map(|(first, range)| (*first, range))
    }

    /// # Panics
    /// If the element with `hash` would be cold.
    pub(super) fn expect_hot(&self, hash: u64) {
        let range = self.containing(hash.reverse_bits());
        assert!(range.is_none_or(|(_, range)| !range.is_cold), "{IS_COLD}");
    }

    /// Drops the page of the element with `hash`, which changes.
    fn forget(&mut self, hash: u64) {
        if let Some((first, range)) = self.containing(hash.reverse_bits()) {
            assert!(!range.is_cold, "{IS_COLD}");
            self.ranges.remove(&first);
        }
    }
}

/// The memory that stays for a cold page with this many elements.
const fn kept_bytes(elements: usize) -> usize {
    DIRECTORY_BYTES + elements * BUCKET_SHARE_BYTES
}

/// The fields and values in the bytes of a page.
pub(crate) fn elements_of_page(mut page: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        (!page.is_empty()).then(|| (take_text(&mut page), take_text(&mut page)))
    })
}

impl Table {
    /// Whether the place of `element` is in a cold page.
    pub(in crate::value) fn is_cold(&self, element: &[u8]) -> bool {
        let Some(pages) = &self.pages else {
            return false;
        };
        let range = pages.containing(self.hash(element).reverse_bits());
        range.is_some_and(|(_, range)| range.is_cold)
    }

    /// The time before which active expiry leaves this table alone; usually 0.
    pub(in crate::value) fn next_expiry(&self) -> u64 {
        self.pages.as_ref().map_or(0, |pages| pages.next_expiry)
    }

    /// Sets [`Self::next_expiry`].
    pub(in crate::value) fn postpone_expiry(&mut self, until_ms: u64) {
        if let Some(pages) = &mut self.pages {
            pages.next_expiry = until_ms;
        }
    }

    /// [`Self::insert`] for a table with a directory.
    #[cold]
    pub(super) fn insert_paged(&mut self, field: &[u8], value: &[u8]) -> bool {
        let hash = self.hash(field);
        // Adding a member that is there already leaves its page as it is.
        if self.fields.get(hash, field) == Some(value) {
            return false;
        }
        self.pages.get_or_insert_default().forget(hash);
        self.report_change(hash, field, Some(value));
        let is_new = self.take_in(field, value);
        self.fit_buckets();
        is_new
    }

    /// [`Self::remove`] for a table with a directory.
    #[cold]
    pub(super) fn remove_paged(&mut self, field: &[u8]) -> bool {
        let hash = self.hash(field);
        if !self.contains_hashed(hash, field) {
            return false;
        }
        let pages = self.pages.get_or_insert_default();
        pages.forget(hash);
        pages.expected = 0;
        self.report_change(hash, field, None);
        self.fields.remove_without_shrinking(hash, field);
        // A bucket has several elements, but at most one goes for each call.
        self.fit_buckets();
        true
    }

    fn take_in(&mut self, field: &[u8], value: &[u8]) -> bool {
        let hasher = &self.hasher;
        let rehash = |field: &[u8]| hasher.hash_one(field);
        self.fields.insert(rehash(field), field, value, &rehash) == Inserted::New
    }

    fn fit_buckets(&mut self) -> bool {
        self.fit_buckets_to(self.len() + self.missing_elements())
    }

    fn fit_buckets_to(&mut self, len: usize) -> bool {
        let hasher = &self.hasher;
        self.fields.fit(len, &|field| hasher.hash_one(field))
    }

    /// Visits the elements in memory from position `first` to `last`, or to the end of the bucket if that comes before. Returns the
    /// last position that it has covered.
    fn visit_bucket(&self, first: u64, last: u64, visit: &mut dyn FnMut(&[u8], &[u8])) -> u64 {
        let next = self.fields.scan(first.reverse_bits(), &mut |field, value| {
            if (first..=last).contains(&self.hash(field).reverse_bits()) {
                visit(field, value);
            }
        });
        last.min(next.reverse_bits().wrapping_sub(1))
    }

    /// [`Self::scan`] for a table with cold pages. It stands still at a cold page.
    pub(super) fn scan_paged(
        &self,
        pages: &Pages,
        cursor: u64,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> u64 {
        let position = cursor.reverse_bits();
        let grain_end = position | SCAN_GRAIN;
        let mut in_grain = pages
            .from(position)
            .take_while(|(first, _)| *first <= grain_end);
        if in_grain.any(|(_, range)| range.is_cold) {
            assert!(cursor != 0, "{IS_COLD}");
            return cursor;
        }

        let last = match pages.from(position).next() {
            Some((first, range)) if first <= position => range.last,
            Some((first, _)) => first - 1,
            None => u64::MAX,
        };
        let last = (last & !SCAN_GRAIN).saturating_sub(1).max(grain_end);

        self.visit_bucket(position, last, visit)
            .wrapping_add(1)
            .reverse_bits()
    }

    /// The first cold page from `position` on, and the position after it, if there is one.
    pub(crate) fn cold_page_from(&self, position: u64) -> Option<(&Page, Option<u64>)> {
        let mut ranges = self.pages.as_ref()?.from(position);
        let (_, range) = ranges.find(|(_, range)| range.is_cold)?;
        Some((&range.page, range.last.checked_add(1)))
    }

    /// Pages in the place of `field`, whether it exists or not.
    pub fn page_in_field(&mut self, field: &[u8], from: &mut dyn PageReader) {
        let position = self.hash(field).reverse_bits();
        self.page_in_positions(position, position, from);
    }

    /// Pages in about `count` elements from the `cursor` of a scan on, or fewer if they are too long.
    pub fn page_in_scan(&mut self, cursor: u64, count: u64, from: &mut dyn PageReader) {
        let first = cursor.reverse_bits();
        let span = (u64::MAX / self.len().max(1) as u64).saturating_mul(count);
        let mut last = first.saturating_add(span);

        // Pages that are in memory count too. Otherwise, each attempt of a waiting request would ask for further ones.
        let mut bytes = 0;
        for (start, range) in self.pages.iter().flat_map(|pages| pages.from(first)) {
            bytes += range.page.bytes();
            if start > last || bytes >= SCAN_BYTES_MAX {
                last = last.min(range.last);
                break;
            }
        }
        self.page_in_positions(first, last.max(first | SCAN_GRAIN), from);
    }

    /// Pages in the cold ranges that overlap the positions from `first` to `last`.
    fn page_in_positions(&mut self, first: u64, last: u64, from: &mut dyn PageReader) {
        // A table from a directory with very large pages gets its remaining buckets now.
        while self.pages.is_some() && self.fit_buckets() {}
        let Some(mut pages) = self.pages.take() else {
            return;
        };

        let start = pages.containing(first).map_or(first, |(start, _)| start);
        for (&start, range) in pages.ranges.range_mut(start..=last) {
            if from.is_full() {
                break;
            }
            if range.is_cold
                && let Some((page, draft)) = from.read_with_draft(&range.page)
            {
                let is_sorted = self.put_back(&page);
                if is_sorted && let Some(draft) = draft {
                    pages.drafts.insert(start, range.last, draft);
                }
                range.is_cold = false;
                pages.cold_elements -= range.elements as usize;
            }
        }
        self.pages = Some(pages);
    }

    /// Adds the elements of a cold page. Returns whether each has a higher position than the one before.
    fn put_back(&mut self, page: &[u8]) -> bool {
        let (mut previous, mut is_sorted) = (None, true);
        let elements = elements_of_page(page).map(|(field, value)| {
            let hash = self.hasher.hash_one(field);
            let position = Some(hash.reverse_bits());
            is_sorted &= previous < position;
            previous = position;
            (hash, field, value)
        });
        self.fields.put_back(elements);
        is_sorted
    }

    /// Frees the elements from position `first` to `last`, and returns their number.
    fn free_positions(&mut self, first: u64, last: u64) -> usize {
        let (mut position, mut freed) = (first, 0);
        loop {
            let (start, end) = self.fields.bucket_span(position.reverse_bits());
            if first <= start && end <= last {
                freed += self.fields.remove_bucket(position.reverse_bits());
            } else {
                // This bucket also has positions of another page.
                let part = self.cut(position, last.min(end), usize::MAX);
                let fields: Vec<_> = part.fields().map(<[u8]>::to_vec).collect();
                for field in &fields {
                    freed += usize::from(
                        self.fields
                            .remove_without_shrinking(self.hash(field), field),
                    );
                }
            }
            if end >= last {
                return freed;
            }
            position = end + 1;
        }
    }

    /// Frees the elements of the range or the gap that begins at `first`. Returns the last position that it has handled; `None` if
    /// `out` wants no more. No new page goes beyond `limit`.
    fn page_out_at(
        &mut self,
        pages: &mut Pages,
        first: u64,
        limit: u64,
        out: &mut dyn PageWriter,
    ) -> Option<u64> {
        let containing = pages.containing(first).map(|(start, _)| start);
        let has_page = containing.is_some();
        if let Some(start) = containing {
            let range = pages.ranges.get_mut(&start)?;
            // A hot range still has its page, so its elements are freed without a write.
            if !range.is_cold && out.wants_kind(has_page) {
                if !out.wants_page() {
                    return None;
                }
                pages.cold_elements += self.free_positions(start, range.last);
                pages.drafts.remove(start);
                range.is_cold = true;
            }
            return Some(range.last);
        }

        // `first` is in a gap between ranges: its elements have no page. A changed page keeps its bounds, so that it can be a delta.
        if let Some((start, drafted)) = pages.drafts.containing(first) {
            let last = drafted.last;
            return self.page_out_gap(pages, start, last, out);
        }
        let next_range = pages.ranges.range(first..).next().map(|(start, _)| *start);
        let starts = next_range.into_iter().chain(pages.drafts.next_from(first));
        let limit = starts.fold(limit, |limit, start| limit.min(start - 1));
        self.page_out_gap(pages, first, limit, out)
    }

    /// Writes one page with the elements from position `first` to at most `limit`, which are in no range, and frees them. Returns
    /// the same as [`Self::page_out_at`].
    fn page_out_gap(
        &mut self,
        pages: &mut Pages,
        first: u64,
        limit: u64,
        out: &mut dyn PageWriter,
    ) -> Option<u64> {
        let has_page = false;
        if !out.wants_kind(has_page) {
            // The store is full, and the base of the draft takes space in it.
            pages.drafts.remove(first);
            return Some(limit);
        }

        let cut = self.cut(first, limit, out.page_bytes());
        let last = cut.last;
        if last < limit {
            // A page that has grown too much is split, and then has no use for its draft.
            pages.drafts.remove(first);
        }
        if cut.is_empty() {
            return Some(last);
        }
        if !out.wants_page() {
            return None;
        }

        let drafted = pages.drafts.containing(first);
        let written = cut.write(drafted.map(|(_, drafted)| &drafted.draft), out);
        if written.is_some() || !out.wants_kind(has_page) {
            pages.drafts.remove(first);
        }

        if let Some(page) = written {
            let elements = self.free_positions(first, last);
            pages.cold_elements += elements;
            let elements = u32::try_from(elements).expect("a page has at most 128 MB");
            let range = HashRange {
                last,
                elements,
                is_cold: true,
                page,
            };
            pages.ranges.insert(first, range);
        }
        Some(last)
    }

    /// Frees elements from the hand on, up to position `limit`. Returns whether it has got there.
    fn page_out_until(&mut self, limit: u64, out: &mut dyn PageWriter) -> bool {
        let mut pages = self.pages.take().unwrap_or_default();
        let mut is_done = self.fields.is_empty() || pages.hand > limit;
        while !is_done {
            // Passing cold neighbours in one go is much faster than looking each one up.
            let mut first = pages.hand;
            for (start, range) in pages.from(first) {
                if start > first || !range.is_cold || range.last >= limit {
                    break;
                }
                first = range.last + 1;
            }

            pages.hand = first;
            let Some(last) = self.page_out_at(&mut pages, first, limit, out) else {
                break;
            };
            pages.hand = last.wrapping_add(1);
            is_done = last >= limit || self.fields.is_empty();
        }
        self.pages = Some(pages);
        is_done
    }

    /// Asserts the invariants of the directory.
    pub(super) fn check_pages(&self) {
        let Some(pages) = &self.pages else { return };
        let (mut cold, mut before) = (0, None);
        for (first, range) in pages.from(0) {
            assert!(
                before < Some(first) && first <= range.last,
                "ranges overlap"
            );
            before = Some(range.last);

            let (page, _) = self.encode(first, range.last, usize::MAX);
            let (hot, elements) = (elements_of_page(&page).count(), range.elements as usize);
            assert_eq!(
                hot,
                if range.is_cold { 0 } else { elements },
                "the elements of a range"
            );
            cold += elements - hot;
        }
        assert_eq!(cold, pages.cold_elements, "the number of cold elements");
        self.check_drafts();
    }
}

impl Pageable for Table {
    fn is_worth_paging(&self, min_bytes: usize) -> bool {
        // A presized table must keep the sender's hasher, which it would lose if it moved as a whole.
        if self.missing_elements() > 0 {
            return true;
        }
        let bytes = self.fields.memory();
        let is_document = bytes < BLOB_BYTES && self.len() < min_bytes / ELEMENT_BYTES_MAX;
        bytes >= min_bytes && !is_document
    }

    #[inline]
    fn has_cold_pages(&self) -> bool {
        self.pages
            .as_ref()
            .is_some_and(|pages| pages.cold_elements > 0)
    }

    fn page_out(&mut self, out: &mut dyn PageWriter) -> bool {
        let before = self.fields.len();
        // The hand may have stood behind the last elements.
        for _ in 0..2 {
            if !self.page_out_until(u64::MAX, out) || self.fields.len() < before {
                break;
            }
        }
        self.fields.len() < before
    }

    fn page_in(&mut self, from: &mut dyn PageReader) {
        self.page_in_positions(0, u64::MAX, from);
    }

    fn visit_pages(
        &mut self,
        position: u64,
        visit: &mut dyn FnMut(&mut Page) -> bool,
    ) -> Option<u64> {
        let pages = self.pages.as_mut()?;
        pages.drafts = Drafts::default();
        let mut ranges = pages.ranges.range_mut(position..);
        let last = ranges.find_map(|(_, it)| (!visit(&mut it.page)).then_some(it.last))?;
        last.checked_add(1)
    }

    fn save_directory(&self, out: &mut dyn DirectoryWriter) -> bool {
        let Some(pages) = &self.pages else {
            return false;
        };
        self.save_ranges(pages, out);
        if self.has_ttls() {
            self.save_expire_times(out.bytes());
        }
        true
    }
}

/// Builds a table that does not fit into memory from elements in any order: an external merge sort by their positions. Adding them
/// one by one would read and write a page for each.
#[derive(Debug, Default)]
pub(crate) struct SortedRuns {
    /// Tables that were paged out as soon as they were large. Only their pages are left.
    runs: Vec<BTreeMap<u64, HashRange>>,
    elements: usize,
}

impl SortedRuns {
    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Turns the cold pages of `table` into a run. It keeps its other elements.
    pub(crate) fn add(&mut self, table: &mut Table) {
        if let Some(pages) = table.pages.take().filter(|pages| pages.cold_elements > 0) {
            self.elements += pages.cold_elements;
            self.runs.push(pages.ranges);
        }
    }

    /// One step of the external merge sort: moves the page with the lowest position of all runs
    /// into `table`, and pages out the positions that no run has any longer. The position of an
    /// element is its hash with the bits reversed.
    ///
    /// # Errors
    /// When an element occurs twice, or the page cannot be read.
    pub(crate) fn merge_page(
        &mut self,
        table: &mut Table,
        from: &mut dyn PageReader,
        out: &mut dyn PageWriter,
    ) -> Result<(), InvalidValue> {
        const PAGES_AT_ONCE: u64 = 16;
        let start = |run: &BTreeMap<u64, HashRange>| run.keys().next().copied();
        let run = self.runs.iter_mut().min_by_key(|run| start(run));
        let Some((_, range)) = run.and_then(BTreeMap::pop_first) else {
            return Ok(());
        };

        self.runs.retain(|run| !run.is_empty());
        // Resize the table, one bucket at a time, for all the elements that it will have.
        while table.fit_buckets_to(table.len() + self.elements) {}
        self.elements -= range.elements as usize;
        let page = from.read(&range.page).ok_or(InvalidValue::Page)?;
        for (field, value) in elements_of_page(&page) {
            ensure_unique(table.take_in(field, value))?;
        }

        // Each call of `page_out_until` ends with a short page, so wait until several are complete.
        let positions_per_element = u64::MAX / (table.len() + self.elements) as u64;
        let span = positions_per_element.saturating_mul(PAGES_AT_ONCE * u64::from(range.elements));
        let hand = table.pages.as_ref().map_or(0, |pages| pages.hand);
        if let Some(next) = self.runs.iter().filter_map(start).min()
            && next.saturating_sub(hand) > span
        {
            table.page_out_until(next - 1, out);
        }
        Ok(())
    }
}
