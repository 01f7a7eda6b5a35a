//! Builds a collection with TTLs from untrusted data, such as a snapshot.

use super::editor::{Small, set_in_table};
use super::{EXPIRE_TIME_MAX, tag_for, tag_without_ttls};
use crate::value::hash::Limits;
use crate::value::restore::{BuiltValue, InvalidValue};
use crate::value::table::Table;
use crate::value::{Kind, Value};

/// Builds a hash or a set element by element.
#[derive(Debug)]
pub struct ElementLoader {
    kind: Kind,
    encoding: HashEncoding,
}

#[derive(Debug)]
enum HashEncoding {
    Small(Small),
    Large(Box<Table>),
}

impl ElementLoader {
    /// An empty collection of this kind, in the encoding that fits `expected` elements.
    #[must_use]
    pub fn new(kind: Kind, expected: u64, limits: &Limits) -> Self {
        debug_assert!(
            matches!(kind, Kind::Hash | Kind::Set),
            "only fields and members have deadlines"
        );
        let encoding = if expected <= limits.entries as u64 {
            HashEncoding::Small(Small::new(kind))
        } else {
            HashEncoding::Large(Table::new(kind, &limits.hasher))
        };
        Self { kind, encoding }
    }

    /// Adds an element with its value, which is empty for a member, and its expire time in unix milliseconds. As in
    /// Redis, 0 means no TTL.
    ///
    /// # Errors
    /// When the collection already has the element, or the expire time is too late.
    pub fn add(
        &mut self,
        element: &[u8],
        value: &[u8],
        expire_time: Option<u64>,
        limits: &Limits,
    ) -> Result<(), InvalidValue> {
        let expire_time = expire_time.filter(|at| *at > 0);
        if expire_time.is_some_and(|at| at > EXPIRE_TIME_MAX) {
            return Err(InvalidValue::ExpireTime);
        }

        if let HashEncoding::Small(small) = &mut self.encoding {
            if small.find(element).is_some() {
                return Err(InvalidValue::Duplicate);
            }
            if small.set(element, value, limits) {
                small.set_expire_time(small.len() - 1, expire_time);
                if let Some(table) = small.table_for_many_ttls(self.kind, limits) {
                    self.encoding = HashEncoding::Large(table);
                }
                return Ok(());
            }
            self.encoding = HashEncoding::Large(small.to_table(self.kind, &limits.hasher));
        }

        if let HashEncoding::Large(table) = &mut self.encoding {
            if !set_in_table(table, element, value, limits) {
                return Err(InvalidValue::Duplicate);
            }
            if expire_time.is_some() {
                table.set_expire_time(element, expire_time);
            }
        }
        Ok(())
    }

    /// The hash table, if the collection is one.
    pub(crate) fn table_mut(&mut self) -> Option<&mut Table> {
        match &mut self.encoding {
            HashEncoding::Small(_) => None,
            HashEncoding::Large(table) => Some(table),
        }
    }

    /// Returns the collection. A compact encoding is appended to `out`.
    ///
    /// # Errors
    /// When the collection is empty.
    pub fn finish(self, out: &mut Vec<u8>) -> Result<BuiltValue, InvalidValue> {
        match self.encoding {
            HashEncoding::Small(small) if small.len() == 0 => Err(InvalidValue::Empty),
            HashEncoding::Large(table) if table.is_empty() => Err(InvalidValue::Empty),
            HashEncoding::Small(small) => {
                if let Some(table) = small.unpacked(self.kind) {
                    let tag = tag_without_ttls(self.kind);
                    return Ok(BuiltValue::object(tag, Value::of_table(self.kind, table)));
                }
                let (tag, body) = small.into_record(self.kind);
                Ok(BuiltValue::in_buffer(tag, &body, out))
            }
            HashEncoding::Large(table) => {
                let tag = tag_for(self.kind, table.has_ttls());
                Ok(BuiltValue::object(tag, Value::of_table(self.kind, table)))
            }
        }
    }
}
