//! Builds sets from untrusted data, such as a snapshot.

use super::{Form, Limits, SetBuilder, SetRef, table_from_set};
use crate::value::restore::{BuiltValue, InvalidValue};
use crate::value::{TAG_SET, TAG_SET_INTSET, Value, item_of};
use dovetail_memory::intset::{self, Intset};
use dovetail_memory::listpack::Listpack;

/// The maximum number of bytes of a member in a listpack, even if the configured limits allow more.
const PACKED_BYTES_MAX: usize = 1 << 29;

/// Builds a set member by member. Unlike [`SetBuilder`], it does not borrow the limits.
#[derive(Debug)]
pub struct SetLoader(Form);

impl SetLoader {
    /// An empty set, in the encoding that fits `expected` members.
    #[must_use]
    pub fn new(expected: usize, limits: &Limits) -> Self {
        Self(SetBuilder::new(expected, limits).form)
    }

    /// Adds a member.
    ///
    /// # Errors
    /// When the set already has it.
    #[inline]
    pub fn add(&mut self, member: &[u8], limits: &Limits) -> Result<(), InvalidValue> {
        let is_new = if let Form::Large(table) = &mut self.0 {
            table.insert(member, &[])
        } else {
            let form = std::mem::replace(&mut self.0, Form::Ints(Vec::new()));
            let form = match form {
                Form::Ints(ints) if member.len() > PACKED_BYTES_MAX => {
                    Form::Large(table_from_set(SetRef::Ints(Intset::new(&ints)), limits))
                }
                Form::Small(pack) if member.len() > PACKED_BYTES_MAX => {
                    Form::Large(table_from_set(SetRef::Small(Listpack::new(&pack)), limits))
                }
                form => form,
            };
            let mut builder = SetBuilder { form, limits };
            let is_new = builder.add(item_of(member));
            self.0 = builder.form;
            is_new
        };
        if is_new {
            Ok(())
        } else {
            Err(InvalidValue::Duplicate)
        }
    }

    /// Returns the set. A compact encoding is appended to `out`.
    ///
    /// # Errors
    /// When the set is empty.
    pub fn finish(self, out: &mut Vec<u8>) -> Result<BuiltValue, InvalidValue> {
        let (tag, bytes) = match self.0 {
            Form::Ints(ints) => (TAG_SET_INTSET, ints),
            Form::Small(pack) => (TAG_SET, pack),
            Form::Large(table) if table.is_empty() => return Err(InvalidValue::Empty),
            Form::Large(table) => {
                return Ok(BuiltValue::object(TAG_SET, Value::Set(Box::new(table))));
            }
        };
        let is_empty = match tag {
            TAG_SET_INTSET => Intset::new(&bytes).is_empty(),
            _ => Listpack::new(&bytes).is_empty(),
        };
        if is_empty {
            return Err(InvalidValue::Empty);
        }
        out.extend_from_slice(&bytes);
        Ok(BuiltValue::in_buffer(tag))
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
        out.extend_from_slice(ints);
        return Ok(BuiltValue::in_buffer(TAG_SET_INTSET));
    }
    let table = table_from_set(SetRef::Ints(set), limits);
    Ok(BuiltValue::object(TAG_SET, Value::Set(Box::new(table))))
}
