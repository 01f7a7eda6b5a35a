//! The errors of reading an RDB file, with messages for operators.

use super::{VALKEY_VERSIONS, VERSION_MAX, value_types};
use crate::value::restore::{InvalidValue, Unreadable};
use dovetail_seam::value_type::{Damaged, TypeName};
use std::fmt;

/// The maximum number of bytes of a key in an error message.
const KEY_SHOWN_MAX: usize = 128;

/// The kind of an [`RdbError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RdbErrorKind {
    /// The data does not begin with the magic bytes of a snapshot.
    NotRdb,
    /// The data is a checkpoint, where a complete snapshot is needed.
    Checkpoint,
    /// An unsupported RDB version. Holds the first bytes of the file, such as `REDIS0013`.
    Version(Box<str>),
    /// The data ends before the end of the snapshot.
    Truncated,
    /// A byte is not a valid length.
    Length,
    /// A string has an unknown encoding.
    StringEncoding(u8),
    /// A compressed string is damaged.
    Compression,
    /// The LZ4 frame around a compressed snapshot is damaged in this way.
    Frame(&'static str),
    /// The compressed strings of a payload expand to more bytes than its command may store.
    ExpandsTooFar,
    /// A node of a stream in a client's payload must be split, and each part would need a copy of very long field names.
    RepeatsFieldNames,
    /// The data is not a valid value.
    InvalidValue(InvalidValue),
    /// A damaged ziplist or zipmap, the compact encodings of old versions.
    LegacyEncoding(&'static str),
    /// A node of a list is neither a listpack nor a single element.
    Container(u64),
    /// A byte is neither a known type nor a known opcode.
    UnknownOpcode(u8),
    /// Data of a kind that only other servers write, and that this server cannot read.
    Foreign {
        /// The kind of the unknown data.
        what: &'static str,
        /// Advice for the operator on how to load the rest of the snapshot.
        remedy: &'static str,
    },
    /// A feature that this server does not support.
    Unsupported(&'static str),
    /// A value of this module type in the format of the release candidates of Redis 4.0, which only its module can read.
    OldModuleValue(TypeName),
    /// A block of this module type does not say whether it comes before or after the keys.
    ModuleBlock(TypeName),
    /// An item of a module value has this unknown kind.
    ModuleItem(u64),
    /// The items of a module value are not a valid value of their type.
    ModuleValue(TypeName, Damaged),
    /// Bytes follow the end of a value.
    TrailingBytes,
    /// The checksum does not match.
    Checksum {
        /// The checksum in the file.
        stored: u64,
        /// The checksum of the data.
        computed: u64,
    },
}

impl From<InvalidValue> for RdbErrorKind {
    fn from(invalid: InvalidValue) -> Self {
        Self::InvalidValue(invalid)
    }
}

impl From<Unreadable> for RdbErrorKind {
    fn from(unreadable: Unreadable) -> Self {
        Self::InvalidValue(unreadable.into())
    }
}

impl fmt::Display for RdbErrorKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotRdb => {
                out.write_str("this is not an RDB file: it does not begin with REDIS or VALKEY")
            }
            Self::Checkpoint => out.write_str(
                "this is a checkpoint, whose cold values are in tiered-dir. It works only as the base file of its AOF, \
                 in a server that has this tiered-dir and its tiered-store. BGSAVE there writes a complete RDB file",
            ),
            Self::Version(version) => write!(
                out,
                "the RDB version {version} is not supported, only REDIS0001 to REDIS{VERSION_MAX:04} \
                 and VALKEY{:03} to VALKEY{:03}; with `rdb-version-check relaxed`, the server tries newer ones",
                VALKEY_VERSIONS.start(),
                VALKEY_VERSIONS.end()
            ),
            Self::Truncated => out.write_str("the file is truncated"),
            Self::Length => out.write_str("a length has an invalid encoding"),
            Self::StringEncoding(form) => write!(out, "a string has the unknown encoding {form}"),
            Self::Compression => out.write_str("a compressed string is damaged"),
            Self::Frame(why) => write!(out, "the LZ4 frame is damaged: {why}"),
            Self::ExpandsTooFar => out.write_str("the compressed strings expand beyond the limit"),
            Self::RepeatsFieldNames => out.write_str("a stream node has too many entries for its long field names"),
            Self::InvalidValue(invalid) => out.write_str(invalid_value_text(*invalid)),
            Self::LegacyEncoding(what) => out.write_str(what),
            Self::Container(kind) => write!(out, "a list node has the unknown type {kind}"),
            Self::UnknownOpcode(mark) => write!(
                out,
                "the byte {mark} is neither a known type nor a known opcode"
            ),
            Self::Foreign { what, remedy } => write!(
                out,
                "this server cannot load {what}; to load the other data, {remedy}"
            ),
            Self::Unsupported(what) => write!(out, "this version does not support {what}"),
            Self::OldModuleValue(name) => write!(
                out,
                "this value of the module type '{name}' has the format of Redis 4.0's release candidates; \
                 load the file with a server that has the module, and save again"
            ),
            Self::ModuleBlock(name) => write!(
                out,
                "the header of a block of the module type {name} is damaged"
            ),
            Self::ModuleItem(kind) => {
                write!(out, "an item of a module has the unknown kind {kind}")
            }
            Self::ModuleValue(name, Damaged(why)) => {
                write!(out, "the value of the type {name} is damaged: {why}")
            }
            Self::TrailingBytes => {
                out.write_str("there are extra bytes after the end of the value")
            }
            Self::Checksum { stored, computed } => write!(
                out,
                "CRC error: the file contains {stored:016x}, but its data has {computed:016x}; \
                 the file was damaged after it was written"
            ),
        }
    }
}

const fn invalid_value_text(invalid: InvalidValue) -> &'static str {
    match invalid {
        InvalidValue::Empty => "it has no elements",
        InvalidValue::Listpack(Unreadable::Length) => "the length of a listpack is wrong",
        InvalidValue::Listpack(Unreadable::End) => "a listpack has no end mark",
        InvalidValue::Listpack(Unreadable::Element) => "an element of a listpack is damaged",
        InvalidValue::Listpack(Unreadable::Back) => "a backward length in a listpack is wrong",
        InvalidValue::Listpack(Unreadable::Count) => "the element count of a listpack is wrong",
        InvalidValue::Intset => "an intset is damaged or not sorted",
        InvalidValue::Unpaired => "a field has no value, or a member has no score",
        InvalidValue::Duplicate => "a field or member appears twice",
        InvalidValue::Score => "a score is not a number",
        InvalidValue::StreamNode => "the entries of a stream are damaged",
        InvalidValue::StreamGroup => "the pending entries of a consumer group are damaged",
        InvalidValue::Template => "the names of the fields of a hash are missing",
        InvalidValue::StreamProducer => "the idempotent ids of a stream are damaged",
        InvalidValue::ExpireTime => "the expiry time of a field or member is out of range",
        InvalidValue::Array => "an element or the cursor of an array is damaged",
        InvalidValue::Page => "a page of a large value cannot be read back from the cold store",
    }
}

/// An error in a snapshot, with its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RdbError {
    /// Offset of the error, or of the element that contains it.
    pub offset: u64,
    /// The key that the reader was reading.
    pub key: Option<Box<[u8]>>,
    /// The type of the value that the reader was reading; see [`value_types`].
    pub value_type: Option<u8>,
    /// The error itself.
    pub reason: RdbErrorKind,
}

impl fmt::Display for RdbError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "at byte {}", self.offset)?;
        if let Some(key) = &self.key {
            let (shown, more) = match key.get(..KEY_SHOWN_MAX) {
                Some(shown) if shown.len() < key.len() => (shown, "..."),
                _ => (&**key, ""),
            };
            write!(out, ", in key \"{}\"{more}", shown.escape_ascii())?;
        }
        if let Some(kind) = self.value_type {
            write!(out, " ({}, type {kind})", value_types::name(kind))?;
        }
        write!(out, ": {}", self.reason)
    }
}

impl std::error::Error for RdbError {}

/// Why reading an RDB file failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError<E> {
    /// The source returned an error.
    Source(E),
    /// The data is not a valid snapshot.
    Rdb(RdbError),
}

impl<E: fmt::Display> fmt::Display for ReadError<E> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Source(error) => error.fmt(out),
            Self::Rdb(error) => error.fmt(out),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> std::error::Error for ReadError<E> {}

/// The result of a step of reading. [`super::Reader`] adds the position in the file to an error.
pub(super) type StepResult<T> = Result<T, RdbErrorKind>;
