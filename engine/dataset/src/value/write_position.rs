//! Long values are written in parts, so that the server can handle clients between them.
//!
//! This applies to two kinds of output: the RDB encoding for snapshots and DUMP (`rdb::write`), and the commands
//! that recreate a value ([`super::rebuild`]).

use super::stream::StreamId;
use dovetail_seam::value_type::Position;

/// The position in a long value at which writing continues. It is valid until the value changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartStart {
    /// At this byte of a string, node of a list, bucket of a hash or a set, or member of a sorted set.
    Element(usize),
    /// Only in the RDB encoding: in this bucket of a hash or a set, after so many of its elements.
    InBucket(usize, usize),
    /// In a value with cold pages: at this position of a hash or a set. In commands also at this
    /// node of a list, or after this many members of a sorted set.
    Page(u64),
    /// At the first element of an array that has this index or a higher one.
    Index(u64),
    /// Inside a stream.
    Stream(StreamPart),
    /// Inside a module value.
    Module(Position),
}

/// The position in a stream at which writing continues. Groups and consumers are numbered in name order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamPart {
    /// At the first entry that has this id or a higher one.
    Entries(StreamId),
    /// In the group with this number.
    Group(usize, GroupPart),
    /// Only in commands, before the groups: at the placeholder for the first pending entry that has this id or a higher one.
    Placeholders(StreamId),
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
            Self::InBucket(..)
            | Self::Page(_)
            | Self::Index(_)
            | Self::Stream(_)
            | Self::Module(_) => {
                debug_assert!(false, "{self:?} is no index");
                0
            }
        }
    }

    /// This position as a bucket of a hash or a set, and the number of its elements that are written.
    pub(crate) fn in_table(self) -> (usize, usize) {
        match self {
            Self::InBucket(bucket, written) => (bucket, written),
            _ => (self.element(), 0),
        }
    }

    /// Converts this position to a position in a stream. `Element` becomes the beginning of the stream.
    pub(crate) const fn in_stream(self) -> StreamPart {
        match self {
            Self::Stream(position) => position,
            _ => StreamPart::Entries(StreamId::MIN),
        }
    }

    /// This position as an index of an array. `Element` means the beginning of the array.
    pub(crate) const fn in_array(self) -> u64 {
        match self {
            Self::Index(index) => index,
            _ => 0,
        }
    }

    /// This position as a position in a module value. `Element` means the beginning of the value.
    pub(crate) const fn in_module(self) -> Position {
        match self {
            Self::Module(position) => position,
            _ => Position::START,
        }
    }
}
