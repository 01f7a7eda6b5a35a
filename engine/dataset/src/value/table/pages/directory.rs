//! Saves and loads the directory of a hash or a set. `docs/internals/formats/cold-values.md` has the format.

use super::{HashRange, Pages, SortedRuns, Table, elements_of_page, kept_bytes};
use crate::value::directory::{IMPOSSIBLE, Rehashing, ensure};
use crate::value::expiring::EXPIRE_TIME_MAX;
use crate::value::{ElementHasher, Kind};
use dovetail_base::varint;
use dovetail_seam::value_type::{
    Damaged, DirectoryReader, DirectoryWriter, Pageable as _, ValueType as _,
};
use std::collections::BTreeMap;

/// Elements that have no page are saved in pages of about this size.
const NEW_PAGE_BYTES: usize = 4 << 10;
/// Loading allocates buckets for at most this many elements of each page, because the counts are
/// not trusted yet.
const TRUSTED_ELEMENTS: usize = 4096;

fn push_range(out: &mut Vec<u8>, first: u64, last: u64, elements: usize) {
    out.extend_from_slice(&first.to_le_bytes());
    out.extend_from_slice(&last.to_le_bytes());
    varint::push(out, elements as u64);
}

/// The expire time of each element that has one.
type ExpireTimes<'b> = BTreeMap<&'b [u8], u64>;

/// Reads the expire times at the end of a directory. There are none if it ends after its ranges.
fn load_expire_times<'b>(from: &mut DirectoryReader<'b>) -> Result<ExpireTimes<'b>, Damaged> {
    let mut expire_times = ExpireTimes::new();
    while !from.is_finished() {
        let element = from.text()?;
        let at: u64 = from.number()?;
        ensure((1..=EXPIRE_TIME_MAX).contains(&at))?;
        ensure(expire_times.insert(element, at).is_none())?;
    }
    Ok(expire_times)
}

impl Table {
    pub(super) fn save_expire_times(&self, out: &mut Vec<u8>) {
        for (element, at) in self.expire_times() {
            varint::push_text(out, element);
            varint::push(out, at);
        }
    }

    pub(super) fn save_ranges(&self, pages: &Pages, out: &mut dyn DirectoryWriter) {
        out.bytes().extend(self.hasher.to_bytes());
        let mut gap = Some(0);
        for (&first, range) in &pages.ranges {
            if let Some(gap) = gap.filter(|gap| *gap < first) {
                self.save_gap(gap, first - 1, out);
            }
            out.page(&range.page);
            push_range(out.bytes(), first, range.last, range.elements as usize);
            gap = range.last.checked_add(1);
        }
        if let Some(gap) = gap {
            self.save_gap(gap, u64::MAX, out);
        }
    }

    /// Saves the elements from position `first` to `limit`, which have no page.
    fn save_gap(&self, mut first: u64, limit: u64, out: &mut dyn DirectoryWriter) {
        loop {
            let (bytes, last) = self.encode(first, limit, NEW_PAGE_BYTES);
            let elements = elements_of_page(&bytes).count();
            if elements > 0 {
                out.elements(&bytes, kept_bytes(elements));
                push_range(out.bytes(), first, last, elements);
            }
            if last == limit {
                return;
            }
            first = last + 1;
        }
    }

    /// Loads what `save_directory` has written for a hash or a set, as `kind` says.
    pub(crate) fn load_directory(
        kind: Kind,
        from: &mut DirectoryReader<'_>,
        rehashing: &mut Rehashing<'_>,
    ) -> Result<Box<Self>, Damaged> {
        // `None` if this program computes other hashes. The pages must then be rehashed.
        let hasher = ElementHasher::from_bytes(from.array()?);
        let mut pages = Box::<Pages>::default();
        let mut previous_last = None;
        while let Some(page) = from.next_page() {
            let first = u64::from_le_bytes(from.array()?);
            let last = u64::from_le_bytes(from.array()?);
            let elements: u32 = from.number()?;
            ensure(previous_last < Some(first) && first <= last && elements > 0)?;
            previous_last = Some(last);
            // Skip a page that `dovetail-check` has declared lost.
            let Some(page) = page else { continue };
            // Each element takes at least two bytes: the lengths of its field and its value.
            ensure(elements as usize <= page.bytes() / 2)?;
            pages.cold_elements += elements as usize;
            let range = HashRange {
                last,
                elements,
                is_cold: true,
                page,
            };
            pages.ranges.insert(first, range);
        }
        let expire_times = load_expire_times(from)?;

        let Some(hasher) = hasher else {
            return Self::rehashed(kind, *pages, &expire_times, rehashing);
        };
        let mut table = Self::new(kind, &hasher);
        // Resize the table, one bucket at a time. The counts are untrusted, so they are capped.
        while table.fit_buckets_to(pages.cold_elements.min(pages.len() * TRUSTED_ELEMENTS)) {}
        table.pages = Some(pages);

        // All elements are cold now, except for those of lost pages. Their TTLs go with them.
        for (element, at) in expire_times {
            if table.is_cold(element) {
                table.set_expire_time(element, Some(at));
            }
        }
        ensure(table.due_len(EXPIRE_TIME_MAX) <= table.len())?;
        Ok(table)
    }

    /// Builds a table with the elements of the pages `old`, for a new hash function. It may not fit
    /// into memory, so this is an external merge sort: it pages out runs of elements, and merges
    /// them.
    fn rehashed(
        kind: Kind,
        old: Pages,
        expire_times: &ExpireTimes<'_>,
        rehashing: &mut Rehashing<'_>,
    ) -> Result<Box<Self>, Damaged> {
        let mut table = Self::new(kind, rehashing.hasher);
        let mut runs = SortedRuns::default();
        let mut directory_bytes = 0;

        for range in old.ranges.into_values() {
            let page = rehashing.read(&range.page, |rest| varint::try_take_text(rest).is_some())?;
            for (field, value) in elements_of_page(&page) {
                ensure(kind == Kind::Hash || value.is_empty())?;
                let is_new = table.insert(field, value);
                ensure(is_new)?;
                if let Some(at) = expire_times.get(field) {
                    table.set_expire_time(field, Some(*at));
                }
            }
            if table.memory().saturating_sub(directory_bytes) > rehashing.run_bytes {
                table.page_out(rehashing.out);
                runs.add(&mut table);
                directory_bytes = table.memory();
            }
        }

        while !runs.is_empty() {
            let merged = runs.merge_page(&mut table, rehashing.from, rehashing.out);
            merged.map_err(|_| IMPOSSIBLE)?;
        }
        while table.page_out(rehashing.out) {}
        Ok(table)
    }
}
