//! Decides where the pages of a hash or a set end, and encodes them.
//!
//! A page usually ends with a bucket. A bucket with long elements is divided, and a blob gets a page with a very narrow range. So
//! commands for other fields, whether those exist or not, neither read nor rewrite it.

use super::{Table, kept_bytes};
use crate::value::BLOB_BYTES;
use dovetail_base::varint::{self, push_text, text_len};
use dovetail_seam::value_type::{Draft, Page, PageWriter};

/// Positions that differ only in these bits stay in one page. The bounds of pages become cursors of scans, with their bits
/// reversed, and some clients keep a cursor in a double or a signed integer.
const UNDIVIDED_BITS: u64 = (1 << 32) - 1;

#[derive(Clone, Copy, Debug)]
struct Element<'t> {
    position: u64,
    field: &'t [u8],
    value: &'t [u8],
}

impl Element<'_> {
    /// The first and the last position of the narrowest range that can have this element.
    const fn narrowest_range(&self) -> (u64, u64) {
        (
            self.position & !UNDIVIDED_BITS,
            self.position | UNDIVIDED_BITS,
        )
    }
}

fn encoded_len(elements: &[Element<'_>]) -> usize {
    let len = |element: &Element<'_>| text_len(element.field) + text_len(element.value);
    elements.iter().map(len).sum()
}

/// The elements for one page, in the order of their positions.
#[derive(Debug)]
pub(super) struct Cut<'t> {
    elements: Vec<Element<'t>>,
    /// The last position of the page.
    pub(super) last: u64,
}

impl Cut<'_> {
    pub(super) const fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = &[u8]> {
        self.elements.iter().map(|element| element.field)
    }

    fn encode(&self) -> Vec<u8> {
        let mut page = Vec::with_capacity(encoded_len(&self.elements));
        for element in &self.elements {
            push_text(&mut page, element.field);
            push_text(&mut page, element.value);
        }
        page
    }

    /// Stores the page, as a delta if it has a `draft` and that is worth it. `None` if `out` refuses it.
    pub(super) fn write(&self, draft: Option<&Draft>, out: &mut dyn PageWriter) -> Option<Page> {
        let kept_bytes = kept_bytes(self.elements.len());
        match (draft, &self.elements[..]) {
            (Some(draft), _) => out.write_changed(draft, &self.encode(), kept_bytes),
            // This may be a blob, whose copy would take memory just when that is short.
            (None, &[Element { field, value, .. }]) => {
                let (mut field_len, mut value_len) = (Vec::new(), Vec::new());
                varint::push(&mut field_len, field.len() as u64);
                varint::push(&mut value_len, value.len() as u64);
                out.write_parts(&[&field_len, field, &value_len, value], kept_bytes)
            }
            (None, _) => out.write(&self.encode(), kept_bytes),
        }
    }
}

impl Table {
    /// The bytes and the last position of the page that [`Self::cut`] chooses.
    pub(super) fn encode(&self, first: u64, limit: u64, page_bytes: usize) -> (Vec<u8>, u64) {
        let cut = self.cut(first, limit, page_bytes);
        (cut.encode(), cut.last)
    }

    /// Chooses about `page_bytes` of elements from position `first` to at most `limit`. Before a blob, there may be none.
    pub(super) fn cut(&self, first: u64, limit: u64, page_bytes: usize) -> Cut<'_> {
        let bytes_max = page_bytes.saturating_mul(2).max(BLOB_BYTES);
        let mut elements = Vec::new();
        let (mut count, mut bytes) = (0, 0);
        let mut when_full = None;
        let mut position = first;

        let (count, last) = 'page: loop {
            let last = self.append_bucket(position, limit, &mut elements);
            let bucket = &elements[count..];
            for group in bucket.chunk_by(|a, b| a.narrowest_range() == b.narrowest_range()) {
                let (start, end) = group[0].narrowest_range();
                bytes += encoded_len(group);
                if bytes > bytes_max && start > first {
                    break 'page (count, start - 1);
                }
                count += group.len();
                if bytes > bytes_max {
                    break 'page (count, end.min(last));
                }
            }

            if bytes >= page_bytes {
                let (full_bytes, end) = *when_full.get_or_insert((bytes, (count, last)));
                // A page that has grown a little is not split: the rest would be tiny.
                if bytes - full_bytes > page_bytes / 2 {
                    break end;
                }
            }
            if last == limit {
                break (count, last);
            }
            position = last + 1;
        };

        elements.truncate(count);
        Cut { elements, last }
    }

    /// Appends the elements from position `first` to `limit` in their order, or to the end of the bucket if that comes before.
    /// Returns the last position that it has covered.
    fn append_bucket<'t>(&'t self, first: u64, limit: u64, out: &mut Vec<Element<'t>>) -> u64 {
        let last = limit.min(self.fields.bucket_span(first.reverse_bits()).1);
        let before = out.len();
        for (field, value) in self.fields.bucket(first.reverse_bits()) {
            let position = self.position_of(field);
            if (first..=last).contains(&position) {
                out.push(Element {
                    position,
                    field,
                    value,
                });
            }
        }
        out[before..].sort_unstable_by_key(|element| element.position);
        last
    }
}
