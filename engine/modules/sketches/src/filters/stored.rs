//! How the keyspace stores Redis's Bloom and cuckoo filters, and how commands reach them.
//!
//! Shape: a filter with one small table is packed into the record of its key, as its header followed by the table.
//! Frequent commands work on these bytes in place. All other filters are boxed.

use super::tables::Tables;
use crate::table::{Limit, TooLarge};
use dovetail_command::{CmdError, Ctx, module};
use dovetail_dataset::keyspace::{Edited, Entry, ExpireTime, Key};
use dovetail_dataset::value::module::{boxed, boxed_mut, packed, resize_packed};
use dovetail_seam::value_type::{
    Damaged, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, Rebuilt, ValueType,
};
use std::borrow::Cow;

/// The maximum size of the table of a packed filter.
const PACKED_TABLE_BYTES_MAX: usize = 2048;

/// A filter that consists of a header and tables, as SCANDUMP shows it.
pub(super) trait Filter: ModuleValue + Clone {
    const TYPE: &'static ModuleType;
    /// The command that builds such a filter from chunks.
    const LOADCHUNK: &'static [u8];
    /// The length of the header of a filter with one table.
    const PACKED_HEADER_BYTES: usize;

    /// All of the filter except for the contents of its tables.
    fn header(&self) -> Vec<u8>;

    /// Reads a header. Returns the filter, still without tables, and the sizes that its tables must have.
    fn from_header(header: &[u8]) -> Result<(Self, Vec<u64>), Damaged>;

    /// The tables, oldest first.
    fn tables(&self) -> &Tables;

    fn tables_mut(&mut self) -> &mut Tables;

    /// Gives empty tables of these `sizes` to a filter that has none.
    fn with_tables(mut self, sizes: &[u64], limit: Limit) -> Result<Self, TooLarge> {
        *self.tables_mut() = Tables::zeroed(sizes, limit)?;
        Ok(self)
    }

    /// Makes a filter from the bytes in the record of its key.
    fn unpack(bytes: &[u8]) -> Self {
        let (header, table) = bytes.split_at(Self::PACKED_HEADER_BYTES);
        let (mut filter, _) = Self::from_header(header).expect("a packed header is valid");
        filter.tables_mut().push(table.to_vec());
        filter
    }

    /// The filter as a value for the keyspace, which packs it if it is small.
    fn into_value(self) -> Box<dyn ModuleValue> {
        match &**self.tables() {
            [table] if table.len() <= PACKED_TABLE_BYTES_MAX => Box::new(Small {
                bytes: [&self.header(), &**table].concat(),
                filter: Box::new(self),
            }),
            _ => Box::new(self),
        }
    }
}

/// A small filter together with its packed form. It exists only until the keyspace has copied the packed form.
#[derive(Debug)]
struct Small {
    bytes: Vec<u8>,
    filter: Box<dyn ModuleValue>,
}

impl ValueType for Small {
    fn memory(&self) -> usize {
        self.filter.memory()
    }

    fn check(&self) {
        self.filter.check();
    }
}

impl ModuleValue for Small {
    fn id(&self) -> ModuleId {
        self.filter.id()
    }

    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        self.filter.save(from, out)
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        self.filter.duplicate()
    }

    fn commands(&self, key: &[u8], from: Position, out: &mut dyn FnMut(&[&[u8]])) -> Rebuilt {
        self.filter.commands(key, from, out)
    }

    fn packed(&self) -> Option<&[u8]> {
        Some(&self.bytes)
    }
}

/// The filter in `entry`, for commands that are not frequent: a packed filter is copied.
pub(super) fn whole<F: Filter>(entry: Entry<'_>) -> Result<Cow<'_, F>, CmdError> {
    match packed(entry, F::TYPE) {
        Some(bytes) => Ok(Cow::Owned(F::unpack(bytes))),
        None => boxed(entry).map(Cow::Borrowed).ok_or(CmdError::WrongType),
    }
}

/// A filter that a command changes.
#[derive(Debug)]
pub(super) enum Open<'e, F> {
    /// The bytes of a packed filter, in the record of its key.
    Packed(&'e mut [u8]),
    Boxed(&'e mut F),
    /// A copy of a packed filter. The command must pass it to [`store`] after a change.
    Unpacked(Box<F>),
}

impl<'e, F: Filter> Open<'e, F> {
    pub(super) fn of(entry: &'e mut Edited<'_>) -> Result<Self, CmdError> {
        let open = match packed(entry.as_ref(), F::TYPE).map(<[u8]>::len) {
            Some(len) => resize_packed(entry, len).map(Self::Packed),
            None => boxed_mut(entry).map(Self::Boxed),
        };
        open.ok_or(CmdError::WrongType)
    }

    /// The filter for any change, such as growth. A packed filter is unpacked first.
    pub(super) fn whole(&mut self) -> &mut F {
        match self {
            Self::Boxed(filter) => filter,
            Self::Unpacked(filter) => filter,
            Self::Packed(bytes) => {
                *self = Self::Unpacked(Box::new(F::unpack(bytes)));
                self.whole()
            }
        }
    }

    /// Ends the change. Returns the value that must replace the stored one, if the filter was unpacked.
    pub(super) fn close(self) -> Option<Box<dyn ModuleValue>> {
        match self {
            Self::Unpacked(filter) => Some(filter.into_value()),
            Self::Packed(_) | Self::Boxed(_) => None,
        }
    }
}

/// Reports a change of the filter at `key` with the notification `event`. `replacement` is the result of
/// [`Open::close`].
pub(super) fn store(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    replacement: Option<Box<dyn ModuleValue>>,
    event: &'static str,
) {
    match replacement {
        Some(value) => put(ctx, key, value, event),
        None => module::changed(ctx, key, event),
    }
}

/// Stores `filter` at `key`, and adds the notification `event`. A key that exists keeps its TTL.
pub(super) fn put(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    filter: Box<dyn ModuleValue>,
    event: &'static str,
) {
    crate::put(ctx, key, filter, ExpireTime::Keep, event);
}

/// Stores a new, empty `filter` at `key`, and propagates its header as a LOADCHUNK command. The header has all sizes of
/// the filter, so the defaults of a replica do not matter.
pub(super) fn create<F: Filter>(ctx: &mut Ctx<'_>, key: &Key<'_>, filter: F, event: &'static str) {
    if ctx.propagation.is_recording() {
        ctx.propagate_as(&[F::LOADCHUNK, key.bytes, b"1", &filter.header()]);
    }
    put(ctx, key, filter.into_value(), event);
}
