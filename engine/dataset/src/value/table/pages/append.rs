//! Builds a set whose pages are all cold, from members that arrive in the order of their positions.

use super::{HashRange, Table, kept_bytes};
use crate::value::{ElementHasher, Kind};
use dovetail_base::varint::push_text;
use dovetail_seam::value_type::PageWriter;

impl Table {
    /// The table of a set without members.
    pub(crate) fn empty_set(hasher: &ElementHasher) -> Box<Self> {
        Self::new(Kind::Set, hasher)
    }

    /// The place of `element` in the order of a scan.
    pub(crate) fn position_of(&self, element: &[u8]) -> u64 {
        self.hash(element).reverse_bits()
    }

    /// Adds a cold page with `members`, which are distinct, sorted by position, and after all others. The table must have been
    /// built only by this method. Returns false and changes nothing if `out` refuses the page.
    pub(crate) fn append_cold<'m>(
        &mut self,
        members: impl Iterator<Item = &'m [u8]>,
        out: &mut dyn PageWriter,
    ) -> bool {
        let (mut bytes, mut elements, mut last_member) = (Vec::new(), 0, &[][..]);
        for member in members {
            push_text(&mut bytes, member);
            push_text(&mut bytes, &[]);
            elements += 1;
            last_member = member;
        }
        let Some(page) = out.write(&bytes, kept_bytes(elements as usize)) else {
            return false;
        };

        let range = HashRange {
            last: self.position_of(last_member),
            elements,
            is_cold: true,
            page,
        };
        let pages = self.pages.get_or_insert_default();
        let previous = pages.ranges.last_key_value();
        let first = previous.map_or(0, |(_, previous)| previous.last + 1);
        debug_assert!(first <= range.last, "the members are in order");
        pages.ranges.insert(first, range);
        pages.cold_elements += elements as usize;

        while self.fit_buckets() {}
        true
    }
}
