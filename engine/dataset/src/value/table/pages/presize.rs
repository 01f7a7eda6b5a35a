//! Prepares a table to receive the elements of another server's table, in the order of their positions.
//!
//! With its own hasher, the receiver would find each element in another page, and would rewrite that page for it. With the hasher
//! of the sender, it fills one page after the other. It needs all its buckets from the start, because elements that are neighbours
//! by position share a bucket in a smaller table.

use super::Table;
use crate::keyspace::{Db, ExpireTime, Key};
use crate::value::expiring::tag_for;
use crate::value::{ElementHasher, Kind, Value};

/// What the receiver of a table must know in advance.
#[derive(Clone, Copy, Debug)]
pub struct Presize {
    /// The seed of the sender's hasher, and a probe that shows whether the receiver computes the same hashes from it.
    pub hasher: [u8; 16],
    /// The number of elements that will arrive, at most.
    pub elements: usize,
}

impl Presize {
    /// Describes `table` to its receiver.
    #[must_use]
    pub fn of(table: &Table) -> Self {
        Self {
            hasher: table.hasher.to_bytes(),
            elements: table.len(),
        }
    }

    /// An empty table that is ready for the elements. `None` if this program computes other hashes than the sender.
    fn table(self, kind: Kind) -> Option<Box<Table>> {
        let mut table = Table::new(kind, &ElementHasher::from_bytes(self.hasher)?);
        table.pages.get_or_insert_default().expected = self.elements;
        while table.fit_buckets() {}
        Some(table)
    }
}

/// Stores a table with one `element` at `key`: a hash if the element has a `value`, and otherwise a set. Without a usable
/// `presize`, it is an ordinary table with `own_hasher`.
pub fn put_presized(
    db: &mut Db,
    key: &Key<'_>,
    presize: Option<Presize>,
    own_hasher: &ElementHasher,
    element: &[u8],
    value: Option<&[u8]>,
) {
    let kind = if value.is_some() {
        Kind::Hash
    } else {
        Kind::Set
    };
    let presized = presize.and_then(|presize| presize.table(kind));
    let mut table = presized.unwrap_or_else(|| Table::new(kind, own_hasher));
    table.insert(element, value.unwrap_or_default());

    let tag = tag_for(kind, table.has_ttls());
    let body = Value::of_table(kind, table).into_body();
    db.put(key, tag, body, ExpireTime::Clear);
}

impl Table {
    /// How many elements a presized table still expects.
    pub(super) fn missing_elements(&self) -> usize {
        let expected = self.pages.as_ref().map_or(0, |pages| pages.expected);
        expected.saturating_sub(self.len())
    }
}
