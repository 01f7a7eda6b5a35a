//! Long values are written in parts, so that the server can handle clients between them.
//!
//! This applies to two kinds of output: the RDB encoding for snapshots and DUMP (`rdb::write`), and the commands
//! that recreate a value ([`super::rebuild`]).

use super::Value;
use super::stream::StreamId;

/// A value that takes more bytes of memory than this is written in parts.
const LONG_BYTES: usize = 32 << 10;
/// A string longer than this is written in parts. The limit is higher than for collections, because strings are only
/// copied.
pub(crate) const LONG_STRING_BYTES: usize = 1 << 20;
/// A list with more nodes than this is written in parts. A node usually has 8 KB.
const LONG_NODES: usize = 4;
/// A stream with more allocations than this (nodes, groups, consumers and so on) is written in parts.
const LONG_STREAM: usize = 16;

/// The position in a long value at which writing continues. It is valid until the value changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartStart {
    /// At this byte of a string, node of a list, bucket of a hash or a set, or member of a sorted set.
    Element(usize),
    /// Inside a stream.
    Stream(StreamPart),
}

/// The position in a stream at which writing continues. Groups and consumers are numbered in name order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamPart {
    /// At the first entry that has this id or a higher one.
    Entries(StreamId),
    /// In the group with this number.
    Group(usize, GroupPart),
    /// After the groups, at this id: the placeholder entries that were added for XCLAIM are being deleted.
    Rest(StreamId),
}

/// The position in a consumer group at which writing continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupPart {
    /// At the consumer with this number.
    Consumers(usize),
    /// At the first pending entry that has this id or a higher one.
    Pending(StreamId),
}

impl PartStart {
    /// The beginning of any value.
    pub const BEGINNING: Self = Self::Element(0);

    /// Converts this position to an index of a byte, node, bucket or member. Not for positions in a stream.
    pub(crate) fn element(self) -> usize {
        match self {
            Self::Element(number) => number,
            Self::Stream(_) => {
                debug_assert!(false, "{self:?} is in a stream");
                0
            }
        }
    }

    /// Converts this position to a position in a stream. `Element` becomes the beginning of the stream.
    pub(crate) const fn in_stream(self) -> StreamPart {
        match self {
            Self::Element(_) => StreamPart::Entries(StreamId::MIN),
            Self::Stream(place) => place,
        }
    }
}

impl Value {
    /// Whether the value is so long that it should be written in parts.
    ///
    /// # Cost
    /// O(1); for a stream O(number of groups).
    #[must_use]
    pub fn is_long(&self) -> bool {
        match self {
            Self::String(bytes) => bytes.len() > LONG_STRING_BYTES,
            Self::List(list) => list.nodes() > LONG_NODES,
            Self::Hash(table) | Self::Set(table) => table.memory() > LONG_BYTES,
            Self::Zset(zset) => zset.memory() > LONG_BYTES,
            Self::Stream(stream) => stream.free_effort() > LONG_STREAM,
        }
    }
}
