//! Reads hashes and sets whose elements have TTLs, in the RDB encodings of Redis and of Valkey.
//!
//! Redis writes the earliest expire time first. In the hash table encoding, the other expire times are relative to it.

use super::error::StepResult;
use super::input::Input;
use super::value_types;
use super::values::with_copied_string;
use crate::value::expiring::ElementLoader;
use crate::value::restore::{BuiltValue, InvalidValue, Limits};
use crate::value::table::Table;
use crate::value::{Item, Kind, hash, with_text};
use dovetail_memory::listpack::{Listpack, foreign};

/// Whether the RDB type byte `kind` stands for a hash or set whose elements may have TTLs.
pub(super) const fn may_have_expire_times(kind: u8) -> bool {
    matches!(
        kind,
        value_types::HASH_EXPIRE_TIMES_VALKEY
            | value_types::HASH_EXPIRE_TIMES
            | value_types::HASH_EXPIRE_TIMES_LISTPACK
            | value_types::SET_EXPIRE_TIMES_LISTPACK
            | value_types::SET_EXPIRE_TIMES
    )
}

/// The limits up to which a collection of this kind stays a listpack.
fn limits_of(kind: Kind, limits: &Limits) -> hash::Limits {
    match kind {
        Kind::Hash => limits.hash.clone(),
        _ => limits.set.of_listpack(),
    }
}

/// A collection that is being read element by element.
#[derive(Debug)]
pub(super) struct ElementReader {
    loader: ElementLoader,
    limits: hash::Limits,
    /// The earliest expire time of the collection. The other expire times are stored relative to it.
    earliest: u64,
}

impl ElementReader {
    /// Reads the earliest expire time, which Redis writes before the number of elements. Returns 0 if there is none.
    pub(super) fn earliest(kind: u8, input: &mut Input<'_>) -> StepResult<u64> {
        if !may_have_expire_times(kind) || kind == value_types::HASH_EXPIRE_TIMES_VALKEY {
            return Ok(0);
        }
        // A negative number means that no element has a TTL.
        Ok(u64::try_from(i64::from_le_bytes(input.array()?)).unwrap_or(0))
    }

    /// Creates a reader for a hash or set of which `left` elements are to be read.
    pub(super) fn new(collection: Kind, left: u64, earliest: u64, limits: &Limits) -> Self {
        let limits = limits_of(collection, limits);
        Self {
            loader: ElementLoader::new(collection, left, &limits),
            limits,
            earliest,
        }
    }

    /// Reads one element of a collection of type `kind`. Valkey stores the expire time after the
    /// value. Redis stores it first, as the distance from the earliest one plus 1; 0 means no TTL.
    pub(super) fn add(
        &mut self,
        kind: u8,
        input: &mut Input<'_>,
        out: &mut Vec<u8>,
    ) -> StepResult<()> {
        let is_valkey = kind == value_types::HASH_EXPIRE_TIMES_VALKEY;
        let mut expire_time = None;
        if !is_valkey && let Some(distance) = input.length()?.checked_sub(1) {
            let time = self.earliest.checked_add(distance);
            expire_time = Some(time.ok_or(InvalidValue::ExpireTime)?);
        }

        let Self { loader, limits, .. } = self;
        if kind == value_types::SET_EXPIRE_TIMES {
            return Ok(loader.add(input.string()?, &[], expire_time, limits)?);
        }

        with_copied_string(input, out, |input, field| {
            let value = input.value()?;
            if !is_valkey {
                return Ok(loader.add(field, value, expire_time, limits)?);
            }
            // Copy the value: reading the expire time that follows overwrites the input buffer.
            let value = value.to_vec();
            let expire_time = read_valkey_expire_time(input)?;
            Ok(loader.add(field, &value, expire_time, limits)?)
        })
    }

    /// The hash table, if the collection is one.
    pub(super) fn table_mut(&mut self) -> Option<&mut Table> {
        self.loader.table_mut()
    }

    /// Returns the finished hash or set. If it is small enough for a compact encoding, its bytes are appended to
    /// `out`.
    pub(super) fn finish(self, out: &mut Vec<u8>) -> Result<BuiltValue, InvalidValue> {
        self.loader.finish(out)
    }
}

/// Reads the expire time of a field as Valkey stores it: unix milliseconds, or -1 for no TTL.
fn read_valkey_expire_time(input: &mut Input<'_>) -> StepResult<Option<u64>> {
    const NO_TTL: i64 = -1;
    match i64::from_le_bytes(input.array()?) {
        NO_TTL => Ok(None),
        time => Ok(Some(
            u64::try_from(time).map_err(|_| InvalidValue::ExpireTime)?,
        )),
    }
}

/// Builds a collection from a listpack in which an expire time follows each field-value pair or each member; 0 means no
/// TTL.
pub(super) fn from_listpack(
    kind: u8,
    pack: &[u8],
    limits: &Limits,
    out: &mut Vec<u8>,
) -> StepResult<BuiltValue> {
    let (collection, width) = match kind {
        value_types::HASH_EXPIRE_TIMES_LISTPACK => (Kind::Hash, 3),
        _ => (Kind::Set, 2),
    };
    let readable = foreign::examine(pack, &|_| false, &mut |_| {})?;
    if !readable.count.is_multiple_of(width) {
        return Err(InvalidValue::Unpaired.into());
    }

    let limits = limits_of(collection, limits);
    let mut loader = ElementLoader::new(collection, (readable.count / width) as u64, &limits);
    let mut items = Listpack::new(pack).iter();
    while let Some(element) = items.next() {
        let value = match collection {
            Kind::Hash => items.next().ok_or(InvalidValue::Unpaired)?,
            _ => Item::Bytes(&[]),
        };
        let expire_time = match items.next() {
            Some(Item::Int(0)) => None,
            Some(Item::Int(time)) => {
                Some(u64::try_from(time).map_err(|_| InvalidValue::ExpireTime)?)
            }
            _ => return Err(InvalidValue::ExpireTime.into()),
        };
        with_text(element, |element| {
            with_text(value, |value| {
                loader.add(element, value, expire_time, &limits)
            })
        })?;
    }
    Ok(loader.finish(out)?)
}
