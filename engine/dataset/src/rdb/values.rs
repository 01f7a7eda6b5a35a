//! Reads the value of a key, in any of the encodings of snapshots.
//!
//! An encoding that is a single string is decoded at once. A collection that is written element by element
//! is read in steps, so that the server can handle clients while it loads a large collection.

pub(super) mod stream;

use super::deadlines::{self, ElementReader};
use super::error::{RdbErrorKind, StepError, StepResult};
use super::foreign::unreadable;
use super::input::{Input, Source, StringLocation};
use super::module::read_items;
use super::templates::{self, Templates};
use super::{VALKEY_VERSION, VALKEY_VERSIONS, VERSION_MAX, legacy, value_types};
use crate::value::restore::{
    BuiltValue, DuplicateFinder, HashLoader, InvalidValue, Limits, ListLoader, SetLoader,
    ZsetLoader, hash_from_listpack, set_from_listpack, string_from_slice, string_from_vec,
    zset_from_listpack,
};
use crate::value::set::set_from_intset;
use crate::value::stream::StreamLoader;
use crate::value::{Item, Kind, string::INLINE_BYTES_MAX, with_text};
use dovetail_config::RdbVersionCheck;
use dovetail_memory::listpack::foreign;
use dovetail_seam::value_type::{ModuleId, ModuleItem};
use stream::GroupsReader;

/// The maximum number of elements that one step reads.
const STEP_ELEMENTS: u64 = 1024;
/// One step of reading a large collection ends after this many bytes.
const STEP_BYTES: u64 = 1 << 20;

/// The server that wrote the data. Redis and Valkey use type 22 for different values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    Redis,
    Valkey,
}

impl Dialect {
    /// Tells from the RDB `version` whether Redis or Valkey wrote the data. `None` if the version is newer than this
    /// server supports and `versions` is strict.
    pub(crate) fn of(version: u16, versions: RdbVersionCheck) -> Option<Self> {
        let (dialect, newest) = match version < VALKEY_VERSION {
            true => (Self::Redis, VERSION_MAX),
            false => (Self::Valkey, *VALKEY_VERSIONS.end()),
        };
        (version <= newest || versions == RdbVersionCheck::Relaxed).then_some(dialect)
    }
}

/// The settings and the scratch memory for decoding values.
#[derive(Debug)]
pub(crate) struct DecodeContext {
    pub(crate) limits: Limits,
    pub(crate) seen: DuplicateFinder,
    pub(crate) dialect: Dialect,
    pub(crate) templates: Templates,
    /// Set if the data is only being validated. The elements of a large collection are then discarded once they are
    /// decoded.
    pub(crate) is_check: bool,
}

impl DecodeContext {
    pub(crate) fn new(limits: Limits, dialect: Dialect) -> Self {
        Self {
            limits,
            seen: DuplicateFinder::default(),
            dialect,
            templates: Templates::default(),
            is_check: false,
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
    is_started: bool,
}

#[derive(Debug)]
enum Parts {
    List(ListLoader),
    Set(SetLoader),
    Hash(HashLoader),
    Zset(ZsetLoader),
    Stream(StreamLoader),
    /// A stream whose nodes are all read; its consumer groups come next.
    Groups(Box<GroupsReader>),
    /// A hash or a set whose elements may have deadlines.
    Expiring(ElementReader),
    /// A module value, with the items that have been read.
    Module(ModuleId, Vec<ModuleItem>),
}

impl Parts {
    /// Creates an empty collection for the RDB type `kind`, with `left` elements to be read. `None` if `kind` is not
    /// a collection.
    fn new(kind: u8, left: u64, limits: &Limits) -> Option<Self> {
        let collection = value_types::kind(kind)?;
        if deadlines::may_have_deadlines(kind) {
            let reader = ElementReader::new(collection, left, 0, limits);
            return Some(Self::Expiring(reader));
        }
        match collection {
            Kind::String | Kind::Module => None,
            Kind::List => Some(Self::List(ListLoader::default())),
            Kind::Set => {
                let expected = usize::try_from(left).unwrap_or(usize::MAX);
                Some(Self::Set(SetLoader::new(expected, &limits.set)))
            }
            Kind::Hash => Some(Self::Hash(HashLoader::new(left, &limits.hash))),
            Kind::SortedSet => Some(Self::Zset(ZsetLoader::new(left, &limits.zset))),
            Kind::Stream => Some(Self::Stream(StreamLoader::default())),
        }
    }
}

/// Reads a string.
#[inline]
pub(super) fn read_string<S: Source>(
    input: &mut Input<S>,
    out: &mut Vec<u8>,
) -> StepResult<BuiltValue, S::Error> {
    let text = input.string()?;
    Ok(match text {
        StringLocation::Scratch if input.bytes(&text).len() > INLINE_BYTES_MAX => {
            string_from_vec(input.take_scratch(), out)
        }
        _ => string_from_slice(input.bytes(&text), out),
    })
}

/// Begins to read a value of type `kind`.
pub(super) fn begin_value<S: Source>(
    kind: u8,
    input: &mut Input<S>,
    context: &mut DecodeContext,
    out: &mut Vec<u8>,
) -> StepResult<Progress, S::Error> {
    if is_blob(kind) {
        return read_blob(kind, input, context, out).map(Progress::Done);
    }
    if kind == value_types::STRING {
        return read_string(input, out).map(Progress::Done);
    }
    if kind == value_types::MODULE {
        let parts = Parts::Module(ModuleId(input.length()?), Vec::new());
        return Ok(Progress::Parts(PartialValue::new(parts, kind, 0)));
    }
    let is_foreign =
        kind == value_types::HASH_DEADLINES_VALKEY && context.dialect == Dialect::Redis;
    if is_foreign || value_types::kind(kind).is_none() {
        return Err(unsupported(kind, input, context.dialect)?.into());
    }
    if templates::is_template_hash(kind) {
        return templates::read_hash(kind, input, context, out).map(Progress::Done);
    }
    if deadlines::may_have_deadlines(kind) {
        let earliest = ElementReader::begin(kind, input)?;
        let collection = value_types::kind(kind).ok_or(RdbErrorKind::UnknownOpcode(kind))?;
        let left = input.length()?;
        let reader = ElementReader::new(collection, left, earliest, &context.limits);
        let parts = Parts::Expiring(reader);
        return Ok(Progress::Parts(PartialValue::new(parts, kind, left)));
    }
    let left = input.length()?;
    let parts = Parts::new(kind, left, &context.limits);
    let parts = parts.ok_or(RdbErrorKind::UnknownOpcode(kind))?;
    Ok(Progress::Parts(PartialValue::new(parts, kind, left)))
}

/// The error for a type of value that this server does not support.
fn unsupported<S: Source>(
    kind: u8,
    input: &mut Input<S>,
    dialect: Dialect,
) -> StepResult<RdbErrorKind, S::Error> {
    Ok(match kind {
        value_types::MODULE_OLD => RdbErrorKind::OldModuleValue(ModuleId(input.length()?).name()),
        _ => unreadable(kind, dialect),
    })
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
                | value_types::HASH_DEADLINES_LISTPACK
                | value_types::SET_DEADLINES_LISTPACK
    )
}

/// Reads a value that is encoded as a single string.
fn read_blob<S: Source>(
    kind: u8,
    input: &mut Input<S>,
    context: &mut DecodeContext,
    out: &mut Vec<u8>,
) -> StepResult<BuiltValue, S::Error> {
    if deadlines::may_have_deadlines(kind) {
        let _earliest: [u8; 8] = input.array()?;
    }
    let text = input.string()?;
    decode_blob(kind, input.bytes(&text), context, out).map_err(StepError::Format)
}

fn decode_blob(
    kind: u8,
    blob: &[u8],
    context: &mut DecodeContext,
    out: &mut Vec<u8>,
) -> Result<BuiltValue, RdbErrorKind> {
    debug_assert!(is_blob(kind), "a value of type {kind} is no single string");
    let DecodeContext { limits, seen, .. } = context;
    let pack = || foreign::strip(blob).map_err(InvalidValue::from);
    let made = match kind {
        value_types::SET_INTSET => set_from_intset(blob, &limits.set, out),
        value_types::HASH_LISTPACK => hash_from_listpack(pack()?, &limits.hash, seen, out),
        value_types::SET_LISTPACK => set_from_listpack(pack()?, &limits.set, seen, out),
        value_types::ZSET_LISTPACK => zset_from_listpack(pack()?, &limits.zset, seen, out),
        value_types::HASH_DEADLINES_LISTPACK | value_types::SET_DEADLINES_LISTPACK => {
            return deadlines::from_listpack(kind, pack()?, limits, out);
        }
        value_types::LIST_ZIPLIST => {
            let mut list = ListLoader::default();
            legacy::ziplist(blob, &mut |item| {
                with_text(item, |word| list.add(word, limits.list));
                Ok(())
            })?;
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
    Ok(made?)
}

impl PartialValue {
    fn new(parts: Parts, kind: u8, left: u64) -> Self {
        Self {
            parts,
            kind,
            left,
            is_started: false,
        }
    }

    /// Whether no element has been read yet.
    pub(super) fn has_no_elements_yet(&self) -> bool {
        !self.is_started
    }

    /// Reads more elements.
    pub(super) fn read_more<S: Source>(
        mut self,
        input: &mut Input<S>,
        context: &mut DecodeContext,
        out: &mut Vec<u8>,
    ) -> StepResult<Progress, S::Error> {
        if let Parts::Groups(groups) = &mut self.parts {
            let made = groups.read_more(input)?;
            return Ok(made.map_or(Progress::Parts(self), Progress::Done));
        }
        if let Parts::Module(id, items) = &mut self.parts {
            self.is_started = true;
            if !read_items(input, items)? {
                return Ok(Progress::Parts(self));
            }
            let made = context.limits.modules.load(*id, std::mem::take(items), out);
            let made = made.map_err(|why| RdbErrorKind::ModuleValue(id.name(), why))?;
            return Ok(Progress::Done(made));
        }
        self.read_elements(input, context, out)
    }

    /// Reads more elements of a collection whose length is known.
    fn read_elements<S: Source>(
        mut self,
        input: &mut Input<S>,
        context: &mut DecodeContext,
        out: &mut Vec<u8>,
    ) -> StepResult<Progress, S::Error> {
        let now = self.left.min(STEP_ELEMENTS);
        let until = input.offset() + STEP_BYTES;
        let mut done = 0;
        while done < now && input.offset() < until {
            match &mut self.parts {
                Parts::List(list) => add_to_list(list, self.kind, input, &context.limits)?,
                Parts::Set(set) => {
                    let text = input.string()?;
                    set.add(input.bytes(&text), &context.limits.set)?;
                }
                Parts::Hash(hash) => add_to_hash(hash, input, &context.limits, out)?,
                Parts::Zset(zset) => add_to_zset(zset, self.kind, input, &context.limits, out)?,
                Parts::Stream(stream) => stream::add_node(stream, input)?,
                Parts::Groups(_) | Parts::Module(..) => unreachable!("`read_more` reads them"),
                Parts::Expiring(elements) => elements.add(self.kind, input, out)?,
            }
            done += 1;
        }
        debug_assert!(
            done > 0 || self.left == 0,
            "a step reads no element: the value would never be complete"
        );
        self.left -= done;
        self.is_started = true;
        if self.left > 0 {
            // When the snapshot is only being checked, discard the elements read so far. Keep a stream: its counters
            // must be compared with all its entries.
            if context.is_check
                && !matches!(self.parts, Parts::Stream(_))
                && let Some(parts) = Parts::new(self.kind, self.left, &context.limits)
            {
                self.parts = parts;
            }
            return Ok(Progress::Parts(self));
        }
        let DecodeContext { limits, seen, .. } = context;
        let made = match self.parts {
            Parts::List(list) => list.finish(limits.list, out),
            Parts::Set(set) => set.finish(out),
            Parts::Hash(hash) => hash.finish(&limits.hash, seen, out),
            Parts::Zset(zset) => zset.finish(&limits.zset, seen, out),
            Parts::Stream(stream) => {
                let groups = GroupsReader::begin(stream, self.kind, input)?;
                self.parts = Parts::Groups(Box::new(groups));
                return Ok(Progress::Parts(self));
            }
            Parts::Groups(_) | Parts::Module(..) => unreachable!("`read_more` reads them"),
            Parts::Expiring(elements) => elements.finish(out),
        };
        Ok(Progress::Done(made?))
    }
}

/// The types of list nodes: a single large element, or a listpack.
pub(super) const NODE_PLAIN: u64 = 1;
pub(super) const NODE_LISTPACK: u64 = 2;

fn add_to_list<S: Source>(
    list: &mut ListLoader,
    kind: u8,
    input: &mut Input<S>,
    limits: &Limits,
) -> StepResult<(), S::Error> {
    let container = if kind == value_types::LIST_LISTPACKS {
        input.length()?
    } else {
        NODE_PLAIN
    };
    if !(NODE_PLAIN..=NODE_LISTPACK).contains(&container) {
        return Err(RdbErrorKind::Container(container).into());
    }
    let text = input.string()?;
    let bytes = input.bytes(&text);
    if kind == value_types::LIST_ZIPLISTS {
        let mut add = |item: Item<'_>| {
            with_text(item, |word| list.add(word, limits.list));
            Ok(())
        };
        legacy::ziplist(bytes, &mut add)?;
    } else if container == NODE_LISTPACK {
        let pack = foreign::strip(bytes).map_err(InvalidValue::from)?;
        list.add_pack(pack, limits.list)?;
    } else {
        list.add(bytes, limits.list);
    }
    Ok(())
}

/// Reads a string and passes it to `with`, which may read further data. The string is first copied to the end of
/// `out`, because the next read overwrites the buffer of `input`.
pub(super) fn with_copied_string<S: Source, T>(
    input: &mut Input<S>,
    out: &mut Vec<u8>,
    with: impl FnOnce(&mut Input<S>, &[u8]) -> StepResult<T, S::Error>,
) -> StepResult<T, S::Error> {
    let text = input.string()?;
    let start = out.len();
    out.extend_from_slice(input.bytes(&text));
    let result = with(input, &out[start..]);
    out.truncate(start);
    result
}

fn add_to_hash<S: Source>(
    hash: &mut HashLoader,
    input: &mut Input<S>,
    limits: &Limits,
    out: &mut Vec<u8>,
) -> StepResult<(), S::Error> {
    with_copied_string(input, out, |input, field| {
        let value = input.string()?;
        hash.add(field, input.bytes(&value), &limits.hash)?;
        Ok(())
    })
}

fn add_to_zset<S: Source>(
    zset: &mut ZsetLoader,
    kind: u8,
    input: &mut Input<S>,
    limits: &Limits,
    out: &mut Vec<u8>,
) -> StepResult<(), S::Error> {
    with_copied_string(input, out, |input, member| {
        let score = if kind == value_types::ZSET {
            f64::from_le_bytes(input.array()?)
        } else {
            legacy::text_score(input)?
        };
        zset.add(member, score, &limits.zset)?;
        Ok(())
    })
}
