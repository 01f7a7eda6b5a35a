//! Reads the value of a key, in any of the RDB encodings.
//!
//! An encoding that is a single string is decoded at once. A collection that is written element by element
//! is read in steps, so that the server can handle clients while it loads a large collection.

pub(super) mod array;
mod bulk;
mod pages;
pub(super) mod stream;

use super::error::{RdbErrorKind, StepResult};
use super::expire_times::{self, ElementReader};
use super::foreign::unreadable;
use super::input::Input;
use super::module::read_items;
use super::templates::{self, Templates};
use super::{Format, VALKEY_VERSION, VALKEY_VERSIONS, VERSION_MAX, legacy, value_types};
use crate::keyspace::cold::Tier;
use crate::value::array::Array;
use crate::value::restore::{
    BuiltValue, DuplicateFinder, HashLoader, InvalidValue, Limits, ListLoader, SetLoader,
    ZsetLoader, array_value, hash_from_listpack, set_from_listpack, string_from_bytes,
    string_from_slice, zset_from_listpack,
};
use crate::value::set::set_from_intset;
use crate::value::stream::Stream;
use crate::value::{Kind, with_text};
use bulk::Bulk;
use dovetail_config::RdbVersionCheck;
use dovetail_seam::value_type::{ItemReader, ModuleId};
use pages::Paging;
use std::borrow::Cow;
use std::rc::Rc;
use stream::GroupsReader;

/// The maximum number of elements that one step reads.
const STEP_ELEMENTS: u64 = 1024;
/// One step of reading a large collection ends after this many bytes.
const STEP_BYTES: u64 = 1 << 20;

/// The server that wrote the data. Redis and Valkey use type 22 for different values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Redis,
    Valkey,
}

impl Dialect {
    /// Tells from the RDB `version` whether Redis or Valkey wrote the data. `None` if the version is newer than this
    /// server supports and `versions` is strict.
    pub(super) fn of(version: u16, versions: RdbVersionCheck) -> Option<Self> {
        let (dialect, newest) = if version < VALKEY_VERSION {
            (Self::Redis, VERSION_MAX)
        } else {
            (Self::Valkey, *VALKEY_VERSIONS.end())
        };
        (version <= newest || versions == RdbVersionCheck::Relaxed).then_some(dialect)
    }

    /// Like [`Self::of`], for a payload that begins with `content`. Some tools label every payload with an old version,
    /// in which Redis had no type 22, so such a value comes from Valkey.
    pub(super) fn of_payload(
        content: &[u8],
        version: u16,
        versions: RdbVersionCheck,
    ) -> Option<Self> {
        let is_valkey_hash = content.first() == Some(&value_types::HASH_EXPIRE_TIMES_VALKEY);
        if is_valkey_hash && version < Format::Redis8.version() {
            return Some(Self::Valkey);
        }
        Self::of(version, versions)
    }
}

/// The settings and the scratch memory for decoding values.
#[derive(Debug)]
pub(super) struct DecodeContext {
    pub(super) limits: Limits,
    pub(super) seen: DuplicateFinder,
    pub(super) dialect: Dialect,
    pub(super) templates: Templates,
    /// Takes the pages of a collection that would not fit into memory.
    pub(super) tier: Option<Rc<Tier>>,
    /// The bytes of memory that are left, as far as the caller has said.
    pub(super) spare_memory: u64,
}

impl DecodeContext {
    pub(super) fn new(limits: Limits, dialect: Dialect) -> Self {
        Self {
            limits,
            seen: DuplicateFinder::default(),
            dialect,
            templates: Templates::default(),
            tier: None,
            spare_memory: u64::MAX,
        }
    }
}

/// The result of a step of reading: a complete value, or one with elements still to be read.
#[derive(Debug)]
pub(super) enum Progress {
    Done(BuiltValue),
    Parts(PartialValue),
}

/// A collection that is being read.
#[derive(Debug)]
pub(super) struct PartialValue {
    parts: Parts,
    kind: u8,
    left: u64,
    /// Set once a step has read elements.
    pub(super) is_started: bool,
    /// Set while the steps build the value from a [`Bulk`], and read nothing.
    is_building: bool,
    paging: Option<Box<Paging>>,
}

#[derive(Debug)]
enum Parts {
    List(ListLoader),
    Set(SetLoader),
    Hash(HashLoader),
    Zset(ZsetLoader),
    /// The elements of a large set, hash or sorted set, which then becomes one of the three above.
    Bulk(Bulk),
    Array(Array),
    Stream(Stream),
    /// A stream whose nodes are all read; its consumer groups come next.
    Groups(Box<GroupsReader>),
    /// A hash or a set whose elements may have TTLs.
    Expiring(ElementReader),
    /// A module value, with the items that have been read, and the offset at which they begin.
    Module(ModuleId, ItemReader, u64),
}

impl Parts {
    /// Creates an empty collection for the RDB type `kind`, with `left` elements to be read. `earliest`: see
    /// [`ElementReader::earliest`].
    fn new(kind: u8, left: u64, earliest: u64, limits: &Limits) -> StepResult<Self> {
        let expected = usize::try_from(left).unwrap_or(usize::MAX);
        Ok(match value_types::kind(kind) {
            None | Some(Kind::String | Kind::Module) => {
                return Err(RdbErrorKind::UnknownOpcode(kind));
            }
            Some(collection) if expire_times::may_have_expire_times(kind) => {
                Self::Expiring(ElementReader::new(collection, left, earliest, limits))
            }
            Some(collection) if let Some(bulk) = Bulk::new(collection, expected, limits) => {
                Self::Bulk(bulk)
            }
            Some(Kind::List) => Self::List(ListLoader::default()),
            Some(Kind::Set) => Self::Set(SetLoader::new(expected, &limits.set)),
            Some(Kind::Hash) => Self::Hash(HashLoader::new(left, &limits.hash)),
            Some(Kind::SortedSet) => Self::Zset(ZsetLoader::new(left, &limits.zset)),
            Some(Kind::Array) => Self::Array(Array::new(limits.array)),
            Some(Kind::Stream) => Self::Stream(Stream::default()),
        })
    }
}

#[inline]
pub(super) fn read_string(input: &mut Input<'_>, out: &mut Vec<u8>) -> StepResult<BuiltValue> {
    Ok(match input.value_to_keep()? {
        Cow::Owned(long) => string_from_bytes(long.into()),
        Cow::Borrowed(text) => string_from_slice(text, out),
    })
}

/// Begins to read a value with the type byte `kind`. A value that is one string is read at once;
/// for the others, the result has the state for reading their parts.
pub(super) fn begin_value(
    kind: u8,
    input: &mut Input<'_>,
    context: &mut DecodeContext,
    out: &mut Vec<u8>,
) -> StepResult<Progress> {
    if is_blob(kind) {
        return read_blob(kind, input, context, out).map(Progress::Done);
    }
    if kind == value_types::STRING {
        return read_string(input, out).map(Progress::Done);
    }
    if kind == value_types::MODULE {
        let parts = Parts::Module(
            ModuleId(input.length()?),
            ItemReader::default(),
            input.offset(),
        );
        return Ok(Progress::Parts(PartialValue::new(parts, kind, 0)));
    }

    if kind == value_types::MODULE_OLD {
        return Err(RdbErrorKind::OldModuleValue(
            ModuleId(input.length()?).name(),
        ));
    }
    // These type bytes mean something else in the other server's dialect.
    let is_foreign = matches!(
        (kind, context.dialect),
        (value_types::HASH_EXPIRE_TIMES_VALKEY, Dialect::Redis)
            | (value_types::ARRAY, Dialect::Valkey)
    );
    if is_foreign || value_types::kind(kind).is_none() {
        return Err(unreadable(kind, context.dialect));
    }
    if templates::is_template_hash(kind) {
        return templates::read_hash(kind, input, context, out).map(Progress::Done);
    }

    // Only collections whose elements have TTLs store an earliest expire time here.
    let earliest = ElementReader::earliest(kind, input)?;
    let left = input.length()?;
    let mut parts = Parts::new(kind, left, earliest, &context.limits)?;
    if let Parts::Array(array) = &mut parts {
        array.cursor = array::read_cursor(input)?;
    }
    Ok(Progress::Parts(PartialValue::new(parts, kind, left)))
}

/// Whether the RDB type `kind` stores a whole collection in one string, such as a listpack or an intset.
fn is_blob(kind: u8) -> bool {
    matches!(
        kind,
        value_types::HASH_ZIPMAP
            ..=value_types::HASH_ZIPLIST
                | value_types::HASH_LISTPACK
                | value_types::ZSET_LISTPACK
                | value_types::SET_LISTPACK
                | value_types::HASH_EXPIRE_TIMES_LISTPACK
                | value_types::SET_EXPIRE_TIMES_LISTPACK
    )
}

/// Reads a value that is encoded as a single string.
fn read_blob(
    kind: u8,
    input: &mut Input<'_>,
    context: &mut DecodeContext,
    out: &mut Vec<u8>,
) -> StepResult<BuiltValue> {
    debug_assert!(is_blob(kind), "a value of type {kind} is no single string");
    // Skip the earliest expire time, if the type has one: the listpack has absolute times.
    let _earliest = ElementReader::earliest(kind, input)?;
    let blob = match kind {
        value_types::HASH_ZIPMAP..=value_types::HASH_ZIPLIST => input.string()?,
        _ => input.listpack()?,
    };
    let DecodeContext { limits, seen, .. } = context;

    let built = match kind {
        value_types::SET_INTSET => set_from_intset(blob, &limits.set, out),
        value_types::HASH_LISTPACK => hash_from_listpack(blob, &limits.hash, seen, out),
        value_types::SET_LISTPACK => set_from_listpack(blob, &limits.set, seen, out),
        value_types::ZSET_LISTPACK => zset_from_listpack(blob, &limits.zset, seen, out),
        value_types::HASH_EXPIRE_TIMES_LISTPACK | value_types::SET_EXPIRE_TIMES_LISTPACK => {
            return expire_times::from_listpack(kind, blob, limits, out);
        }
        value_types::LIST_ZIPLIST => {
            let mut list = ListLoader::default();
            add_ziplist(&mut list, blob, limits)?;
            list.finish(limits.list, out)
        }
        value_types::HASH_ZIPLIST => {
            hash_from_listpack(&legacy::pack_of_ziplist(blob)?, &limits.hash, seen, out)
        }
        value_types::ZSET_ZIPLIST => {
            zset_from_listpack(&legacy::pack_of_ziplist(blob)?, &limits.zset, seen, out)
        }
        value_types::HASH_ZIPMAP => {
            hash_from_listpack(&legacy::pack_of_zipmap(blob)?, &limits.hash, seen, out)
        }
        _ => return Err(RdbErrorKind::UnknownOpcode(kind)),
    };
    Ok(built?)
}

impl PartialValue {
    fn new(parts: Parts, kind: u8, left: u64) -> Self {
        Self {
            parts,
            kind,
            left,
            is_started: false,
            is_building: false,
            paging: None,
        }
    }

    /// Reads the next part of the value. Returns the finished value, or the state for the next
    /// call.
    pub(super) fn read_more(
        mut self,
        input: &mut Input<'_>,
        context: &mut DecodeContext,
        out: &mut Vec<u8>,
    ) -> StepResult<Progress> {
        if let Parts::Groups(groups) = &mut self.parts {
            let built = groups.read_more(input)?;
            return Ok(built.map_or(Progress::Parts(self), Progress::Done));
        }

        if let Parts::Module(id, items, start) = &mut self.parts {
            self.is_started = true;
            let mut part = Vec::new();
            let is_complete = read_items(input, &mut part)?;
            items.append(part);
            // A module can judge only a whole value, and a check may have no memory for a large one.
            let is_skipped = input.is_too_large_to_check(*start);
            if is_skipped {
                *items = ItemReader::default();
            }
            if !is_complete {
                return Ok(Progress::Parts(self));
            }
            if is_skipped {
                return Ok(Progress::Done(string_from_slice(&[], out)));
            }

            let built = context.limits.modules.load(*id, std::mem::take(items), out);
            let built = built.map_err(|why| RdbErrorKind::ModuleValue(id.name(), why))?;
            return Ok(Progress::Done(built));
        }

        self.read_elements(input, context, out)
    }

    /// Reads more elements of a collection whose length is known.
    fn read_elements(
        mut self,
        input: &mut Input<'_>,
        context: &mut DecodeContext,
        out: &mut Vec<u8>,
    ) -> StepResult<Progress> {
        let count = if self.is_building {
            0
        } else {
            self.left.min(STEP_ELEMENTS)
        };
        let until = input.offset() + STEP_BYTES;
        let mut done = 0;
        while done < count && input.offset() < until {
            self.read_element(input, context, out)?;
            done += 1;
        }

        debug_assert!(
            done > 0 || count == 0,
            "a step reads no element: the value would never be complete"
        );
        self.left -= done;
        self.is_started = true;

        self.build_if_due(context)?;
        if self.is_building {
            return Ok(Progress::Parts(self));
        }

        // With tiering, move a large collection to the cold store while it is read. `page_out`
        // returns false if it needs further steps to merge the parts that it has moved.
        if let Some(tier) = &context.tier
            && !self.page_out(tier, input.offset())?
        {
            return Ok(Progress::Parts(self));
        }

        if self.left > 0 {
            if input.is_check {
                self.forget_elements(&context.limits)?;
            }
            return Ok(Progress::Parts(self));
        }
        self.finish(input, context, out)
    }

    /// Discards the elements that were read so far, because the snapshot is only being checked.
    fn forget_elements(&mut self, limits: &Limits) -> StepResult<()> {
        match &mut self.parts {
            Parts::Stream(stream) => stream.forget_full_nodes(),
            parts => *parts = Parts::new(self.kind, self.left.min(STEP_ELEMENTS), 0, limits)?,
        }
        Ok(())
    }

    /// Reads one element, or one node of a list or a stream.
    #[inline]
    fn read_element(
        &mut self,
        input: &mut Input<'_>,
        context: &DecodeContext,
        out: &mut Vec<u8>,
    ) -> StepResult<()> {
        match &mut self.parts {
            Parts::List(list) => add_to_list(list, self.kind, input, &context.limits)?,
            Parts::Set(set) => set.add(input.string()?, &context.limits.set)?,
            Parts::Hash(hash) => with_copied_string(input, out, |input, field| {
                Ok(hash.add(field, input.value()?, &context.limits.hash)?)
            })?,
            Parts::Zset(zset) => with_copied_string(input, out, |input, member| {
                let score = read_score(self.kind, input)?;
                if let Some(tier) = &context.tier {
                    pages::page_in_place(zset, member, score, tier)?;
                }
                Ok(zset.add(member, score, &context.limits.zset)?)
            })?,
            Parts::Bulk(bulk) => bulk.read_element(self.kind, input, &context.limits, out)?,
            Parts::Array(array) => array::add_element(array, input, context.limits.array)?,
            Parts::Stream(stream) => stream::add_node(stream, input, context.limits.stream_codec)?,
            Parts::Groups(_) | Parts::Module(..) => unreachable!("`read_more` reads them"),
            Parts::Expiring(elements) => elements.add(self.kind, input, out)?,
        }
        Ok(())
    }

    /// Builds the value after its last element. A stream goes on with its consumer groups instead.
    #[inline]
    fn finish(
        mut self,
        input: &mut Input<'_>,
        context: &mut DecodeContext,
        out: &mut Vec<u8>,
    ) -> StepResult<Progress> {
        let DecodeContext { limits, seen, .. } = context;
        let built = match self.parts {
            Parts::List(list) => list.finish(limits.list, out),
            Parts::Set(set) => set.finish(out),
            Parts::Hash(hash) => hash.finish(&limits.hash, seen, out),
            Parts::Zset(zset) => zset.finish(&limits.zset, seen, out),
            Parts::Bulk(_) => unreachable!("it is built after its last element"),
            Parts::Array(array) => array_value(array),
            Parts::Stream(stream) => {
                let groups = GroupsReader::begin(stream, self.kind, input)?;
                self.parts = Parts::Groups(Box::new(groups));
                return Ok(Progress::Parts(self));
            }
            Parts::Groups(_) | Parts::Module(..) => unreachable!("`read_more` reads them"),
            Parts::Expiring(elements) => elements.finish(out),
        };
        Ok(Progress::Done(built?))
    }
}

/// Reads a score of a sorted set with the type byte `kind`. It is never NaN.
#[inline]
fn read_score(kind: u8, input: &mut Input<'_>) -> StepResult<f64> {
    let score = match kind {
        value_types::ZSET => f64::from_le_bytes(input.array()?),
        _ => legacy::text_score(input)?,
    };
    if score.is_nan() {
        return Err(InvalidValue::Score.into());
    }
    Ok(score)
}

/// The types of list nodes: a single large element, or a listpack.
pub(super) const NODE_PLAIN: u64 = 1;
pub(super) const NODE_LISTPACK: u64 = 2;

fn add_to_list(
    list: &mut ListLoader,
    kind: u8,
    input: &mut Input<'_>,
    limits: &Limits,
) -> StepResult<()> {
    match kind {
        value_types::LIST_ZIPLISTS => add_ziplist(list, input.string()?, limits)?,
        value_types::LIST_LISTPACKS => match input.length()? {
            NODE_PLAIN => list.add(input.value()?, limits.list),
            NODE_LISTPACK => list.add_pack(input.listpack()?, limits.list)?,
            container => return Err(RdbErrorKind::Container(container)),
        },
        _ => list.add(input.value()?, limits.list),
    }
    Ok(())
}

fn add_ziplist(list: &mut ListLoader, ziplist: &[u8], limits: &Limits) -> StepResult<()> {
    legacy::ziplist(ziplist, &mut |item| {
        with_text(item, |text| list.add(text, limits.list));
    })
}

/// Reads a string and passes it to `with`, which may read further data. The string is first copied to the end of
/// `out`, because the next read overwrites the buffer of `input`.
pub(super) fn with_copied_string(
    input: &mut Input<'_>,
    out: &mut Vec<u8>,
    with: impl FnOnce(&mut Input<'_>, &[u8]) -> StepResult<()>,
) -> StepResult<()> {
    let start = out.len();
    out.extend_from_slice(input.string()?);
    let result = with(input, &out[start..]);
    out.truncate(start);
    result
}
