//! Top-k retrieval for SORTBY with a numeric field: reads the field's index from one end, until the page is full.

use crate::catalog::Index;
use dovetail_seam::index::{Direction, DocSet, Steps};

/// The most entries of the index that a search reads, because it cannot pause between them.
const ENTRIES_MAX: usize = 16_384;

/// The first `count` hits in the order of a field.
#[derive(Clone, Copy)]
pub(crate) struct Leaders {
    /// A position in the schema.
    pub(crate) field: usize,
    pub(crate) direction: Direction,
    pub(crate) count: usize,
}

impl Leaders {
    /// The leaders among `hits`, and all that tie with the last of them. Returns `None` if the index does not find
    /// them quickly. The caller must then rank all hits.
    pub(super) fn among(self, hits: &DocSet, index: &Index, steps: &mut Steps) -> Option<DocSet> {
        // Reading an entry costs much less than ranking a hit, so a failed attempt adds little.
        let affordable = usize::try_from(hits.len()).ok()?.min(ENTRIES_MAX);
        if self.count > affordable / 2 {
            return None;
        }

        let entries = index.field_index(self.field)?.numbers(self.direction)?;
        let mut leaders = Vec::new();
        let mut last = None;
        for (number, doc) in entries.take(affordable) {
            if leaders.len() >= self.count && last != Some(number) {
                return Some(leaders.into_iter().collect());
            }
            steps.spend(1);
            // The index has all numbers of a document, but only the first one sorts it.
            if hits.contains(doc) && index.sort_number(self.field, doc) == Some(number) {
                leaders.push(doc);
                last = Some(number);
            }
        }
        None
    }
}
