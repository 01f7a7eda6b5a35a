//! Builds sets from untrusted data, such as a snapshot.

use super::{Filter, Limits, OwnedSet, SetRef};
use crate::value::restore::{BuiltValue, InvalidValue, ensure_unique};
use crate::value::table::Table;
use crate::value::{Item, TAG_SET, TAG_SET_INTSET, Value};
use dovetail_memory::intset::{self, Intset};

/// Builds a set member by member. Unlike [`SetBuilder`](super::SetBuilder), it does not borrow the limits.
#[derive(Debug)]
pub struct SetLoader {
    owned: OwnedSet,
    filter: Box<Filter>,
}

impl SetLoader {
    /// An empty set, in the encoding that fits `expected` members.
    #[must_use]
    pub fn new(expected: usize, limits: &Limits) -> Self {
        Self::of(OwnedSet::new(expected, limits))
    }

    /// A set that begins with the members of `table`.
    pub(crate) fn large(table: Box<Table>) -> Self {
        Self::of(OwnedSet::Large(table))
    }

    fn of(owned: OwnedSet) -> Self {
        let filter = Box::default();
        Self { owned, filter }
    }

    /// Adds a member.
    ///
    /// # Errors
    /// When the set already has it.
    #[inline]
    pub fn add(&mut self, member: &[u8], limits: &Limits) -> Result<(), InvalidValue> {
        let member = Item::Bytes(member);
        ensure_unique(self.owned.add_filtered(member, &mut self.filter, limits))
    }

    /// The set so far, if it is a hash table.
    pub(crate) fn table_mut(&mut self) -> Option<&mut Table> {
        match &mut self.owned {
            OwnedSet::Large(table) => Some(table),
            OwnedSet::Ints(_) | OwnedSet::Small(_) => None,
        }
    }

    /// Returns the set. A compact encoding is appended to `out`.
    ///
    /// # Errors
    /// When the set is empty.
    pub fn finish(self, out: &mut Vec<u8>) -> Result<BuiltValue, InvalidValue> {
        if self.owned.as_ref().is_empty() {
            return Err(InvalidValue::Empty);
        }
        Ok(match self.owned {
            OwnedSet::Ints(ints) => BuiltValue::in_buffer(TAG_SET_INTSET, &ints, out),
            OwnedSet::Small(pack) => BuiltValue::in_buffer(TAG_SET, &pack, out),
            OwnedSet::Large(table) => BuiltValue::object(TAG_SET, Value::Set(table)),
        })
    }
}

/// Checks an intset and makes a set of it.
///
/// # Errors
/// When the intset is empty, damaged or not sorted.
pub fn set_from_intset(
    ints: &[u8],
    limits: &Limits,
    out: &mut Vec<u8>,
) -> Result<BuiltValue, InvalidValue> {
    if !intset::is_readable(ints) {
        return Err(InvalidValue::Intset);
    }
    let set = Intset::new(ints);
    if set.is_empty() {
        return Err(InvalidValue::Empty);
    }
    if set.len() <= limits.ints {
        return Ok(BuiltValue::in_buffer(TAG_SET_INTSET, ints, out));
    }
    SetLoader::of(OwnedSet::table_of(SetRef::Ints(set), limits)).finish(out)
}
