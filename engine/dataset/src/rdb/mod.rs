//! Writes and reads snapshots in the RDB format. `docs/internals/formats/rdb.md` describes the format.
//!
//! [`Writer`] writes snapshots that Redis 7.0 and later and Valkey can read, or a newer [`Format`]. [`Reader`] reads
//! the snapshots of all versions of both, except for value types that this server does not support. Neither opens a
//! file: bytes go to a [`Sink`] and come from a [`Source`].
//! Invariant: the reader does not trust its input. It checks every length, count, order and number, and
//! allocates memory for bytes that have arrived, not for a length that the input announces.

mod compressed;
pub mod dump;
mod error;
mod expire_times;
mod foreign;
mod format;
mod input;
mod legacy;
mod module;
mod push;
mod read;
mod templates;
#[cfg(test)]
mod tests;
mod values;
mod write;

pub use compressed::COMPRESSED_MAGIC;
pub use dovetail_memory::listpack::Form as ListpackForm;
pub use error::{RdbError, RdbErrorKind, ReadError};
pub use format::{Format, Omission, Origin, Target};
pub use input::Source;
pub use module::{BlockPosition, ModuleBlock};
pub use push::PushReader;
pub use read::{
    Batch, ChecksumStatus, Event, LoadedKey, ReadOptions, Reader, SkippedKeys, Usage,
    VerifyChecksum,
};
pub use write::{
    Compression, FilePacker, Sink, WriteChecksum, WriteOptions, Writer, empty_snapshot,
};

use std::ops::RangeInclusive;

/// The RDB version of snapshots that this server writes.
pub const VERSION: u16 = 10;
/// The latest RDB version of Redis that this server reads.
pub const VERSION_MAX: u16 = 17;
/// The RDB version of snapshots for Valkey.
pub const VALKEY_VERSION: u16 = *VALKEY_VERSIONS.start();
/// The RDB versions of Valkey that this server reads.
pub const VALKEY_VERSIONS: RangeInclusive<u16> = 80..=81;

/// A checkpoint begins with these bytes, so that no other program takes it for a snapshot and ignores its cold keys. The digit is
/// the version of `docs/internals/formats/checkpoint.md`.
const CHECKPOINT_MAGIC: &[u8; 9] = b"DOVETAIL3";
/// The format of the hot values in a checkpoint: the one that loses least.
const CHECKPOINT_FORMAT: Format = Format::Redis812;

/// The names of the auxiliary fields with the caches of modules begin with this. Other servers skip the fields.
pub const CACHE_FIELD_PREFIX: &[u8] = b"cache:";
/// The name of the auxiliary field with the hash seed of the writer, from which the order of its scans follows.
pub const SEED_FIELD: &str = "scan-seed";
/// The name of the auxiliary field that precedes a stream and holds the ids of its idempotent XADDs. Other servers
/// skip the field, because they do not know it.
const PRODUCERS_FIELD: &[u8] = b"stream-idmp";
/// Like [`PRODUCERS_FIELD`], for the times at which the consumers of the stream last got an entry.
const ACTIVE_TIMES_FIELD: &[u8] = b"stream-active";

const _: () = assert!(
    VERSION <= VERSION_MAX,
    "this server must read what it writes"
);
const _: () = assert!(
    value_types::SET_EXPIRE_TIMES < opcodes::KEPT_KEY,
    "the first byte tells whether a key or something else follows"
);

/// The bytes that name the type and encoding of a value (`RDB_TYPE_*` in Redis).
pub mod value_types {
    use crate::value::Kind;

    /// A string.
    pub const STRING: u8 = 0;
    /// A list of strings.
    pub const LIST: u8 = 1;
    /// A set of strings.
    pub const SET: u8 = 2;
    /// A sorted set with scores as text.
    pub const ZSET_TEXT: u8 = 3;
    /// A hash of strings.
    pub const HASH: u8 = 4;
    /// A sorted set with binary scores.
    pub const ZSET: u8 = 5;
    /// A module value of a pre-release version.
    pub const MODULE_OLD: u8 = 6;
    /// A module value.
    pub const MODULE: u8 = 7;
    /// A hash in a zipmap.
    pub const HASH_ZIPMAP: u8 = 9;
    /// A list in a ziplist.
    pub const LIST_ZIPLIST: u8 = 10;
    /// A set in an intset.
    pub const SET_INTSET: u8 = 11;
    /// A sorted set in a ziplist.
    pub const ZSET_ZIPLIST: u8 = 12;
    /// A hash in a ziplist.
    pub const HASH_ZIPLIST: u8 = 13;
    /// A list of ziplists.
    pub const LIST_ZIPLISTS: u8 = 14;
    /// A stream.
    pub const STREAM: u8 = 15;
    /// A hash in a listpack.
    pub const HASH_LISTPACK: u8 = 16;
    /// A sorted set in a listpack.
    pub const ZSET_LISTPACK: u8 = 17;
    /// A list whose nodes are listpacks or single large elements (quicklist 2).
    pub const LIST_LISTPACKS: u8 = 18;
    /// A stream whose consumer groups have read counters.
    pub const STREAM_2: u8 = 19;
    /// A set in a listpack.
    pub const SET_LISTPACK: u8 = 20;
    /// A stream whose consumers have the time of their last activity.
    pub const STREAM_3: u8 = 21;
    /// A stream that also stores the ids of idempotent XADDs.
    pub const STREAM_4: u8 = 26;
    /// A stream that may also have pending entries released with XNACK.
    pub const STREAM_5: u8 = 27;
    /// An array.
    pub const ARRAY: u8 = 28;
    /// A hash in a DUMP payload: the names of its fields, then a listpack with the values.
    pub const HASH_WITH_NAMES_LISTPACK: u8 = 29;
    /// A hash in a file, as a listpack: the id of a template (a shared list of field names), then the values.
    pub const HASH_BY_TEMPLATE_LISTPACK: u8 = 30;
    /// A hash in a DUMP payload: the names of its fields, then the values.
    pub const HASH_WITH_NAMES: u8 = 31;
    /// A hash in a file: the id of a template (a shared list of field names), then the values.
    pub const HASH_BY_TEMPLATE: u8 = 32;
    /// A hash whose fields have TTLs, as Valkey writes it.
    pub const HASH_EXPIRE_TIMES_VALKEY: u8 = 22;
    /// A hash whose fields have TTLs, as Redis writes it.
    pub const HASH_EXPIRE_TIMES: u8 = 24;
    /// A hash whose fields have TTLs, in a listpack, as Redis writes it.
    pub const HASH_EXPIRE_TIMES_LISTPACK: u8 = 25;
    /// A set whose members have TTLs, in a listpack, as Redis writes it.
    pub const SET_EXPIRE_TIMES_LISTPACK: u8 = 34;
    /// A set whose members have TTLs, as Redis writes it.
    pub const SET_EXPIRE_TIMES: u8 = 35;

    /// The name of the type and encoding, for messages.
    #[must_use]
    pub const fn name(kind: u8) -> &'static str {
        match kind {
            STRING => "string",
            LIST => "list",
            SET => "set",
            ZSET_TEXT => "sorted set with scores as text",
            HASH => "hash",
            ZSET => "sorted set",
            MODULE_OLD | MODULE => "module value",
            HASH_ZIPMAP => "hash in a zipmap",
            LIST_ZIPLIST => "list in a ziplist",
            SET_INTSET => "set in an intset",
            ZSET_ZIPLIST => "sorted set in a ziplist",
            HASH_ZIPLIST => "hash in a ziplist",
            LIST_ZIPLISTS => "list of ziplists",
            STREAM | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5 => "stream",
            HASH_LISTPACK => "hash in a listpack",
            ZSET_LISTPACK => "sorted set in a listpack",
            LIST_LISTPACKS => "list of listpacks",
            SET_LISTPACK => "set in a listpack",
            HASH_EXPIRE_TIMES_VALKEY | HASH_EXPIRE_TIMES | HASH_EXPIRE_TIMES_LISTPACK => {
                "hash whose fields have deadlines"
            }
            SET_EXPIRE_TIMES_LISTPACK | SET_EXPIRE_TIMES => "set whose members have deadlines",
            23 => "path hash",
            ARRAY => "array",
            HASH_WITH_NAMES_LISTPACK..=HASH_BY_TEMPLATE => "hash with a field template",
            33 => "roaring bitmap",
            36 => "rate limiter",
            _ => "value of an unknown type",
        }
    }

    /// The [`Kind`] of a value with this type byte; `None` if this server does not support the type.
    #[must_use]
    pub const fn kind(value_type: u8) -> Option<Kind> {
        match value_type {
            STRING => Some(Kind::String),
            LIST | LIST_ZIPLIST | LIST_ZIPLISTS | LIST_LISTPACKS => Some(Kind::List),
            SET | SET_INTSET | SET_LISTPACK | SET_EXPIRE_TIMES_LISTPACK | SET_EXPIRE_TIMES => {
                Some(Kind::Set)
            }
            ZSET | ZSET_TEXT | ZSET_ZIPLIST | ZSET_LISTPACK => Some(Kind::SortedSet),
            HASH
            | HASH_ZIPMAP
            | HASH_ZIPLIST
            | HASH_LISTPACK
            | HASH_EXPIRE_TIMES_VALKEY
            | HASH_EXPIRE_TIMES
            | HASH_EXPIRE_TIMES_LISTPACK
            | HASH_WITH_NAMES_LISTPACK..=HASH_BY_TEMPLATE => Some(Kind::Hash),
            STREAM | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5 => Some(Kind::Stream),
            ARRAY => Some(Kind::Array),
            MODULE => Some(Kind::Module),
            _ => None,
        }
    }

    /// Whether Redis or Valkey writes this type, even if this server cannot read it.
    #[must_use]
    pub const fn is_known(kind: u8) -> bool {
        matches!(kind, 0..=7 | 9..=36)
    }
}

/// The bytes that introduce data other than a value (`RDB_OPCODE_*` in Redis).
pub mod opcodes {
    /// A function in the format of the release candidates of Redis 7.0.
    pub const FUNCTION_OLD: u8 = 246;
    /// The next key is never evicted (Redis). This is the lowest opcode.
    pub const KEPT_KEY: u8 = 241;
    /// A template: a list of field names that several hashes share (Redis).
    pub const TEMPLATE: u8 = 242;
    /// The number of keys in a cluster slot.
    pub const SLOT_INFO: u8 = 244;
    /// A library of functions.
    pub const FUNCTION: u8 = 245;
    /// Data of a module that belongs to no key.
    pub const MODULE_AUX: u8 = 247;
    /// The idle time of the next key in seconds.
    pub const IDLE: u8 = 248;
    /// The LFU access frequency of the next key.
    pub const FREQUENCY: u8 = 249;
    /// A name and a value with information about the file.
    pub const AUX: u8 = 250;
    /// The number of keys of the database, for sizing its hash table.
    pub const RESIZE: u8 = 251;
    /// The expire time of the next key in unix milliseconds.
    pub const EXPIRE_TIME_MS: u8 = 252;
    /// The expire time of the next key in unix seconds.
    pub const EXPIRE_TIME: u8 = 253;
    /// The number of the database that the next keys belong to.
    pub const SELECT: u8 = 254;
    /// The end of the snapshot.
    pub const END: u8 = 255;
}
