//! The names of servers and shards, and the order of epochs and positions.

use std::fmt;

/// The highest epoch number or index that a server reads. It has 63 bits, so that counting on cannot overflow.
pub(crate) const COUNTER_MAX: u64 = i64::MAX.unsigned_abs();
/// The length of the longest list of servers that a server reads. It is the highest value of `replication-copies`.
const SERVERS_MAX: usize = 1000;

/// Parses a decimal number up to [`COUNTER_MAX`].
fn parse_counter(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number| *number <= COUNTER_MAX)
}

/// The random name of a server. It lasts as long as the file with the server's promise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerId(pub u64);

/// The random name of a shard, which its first primary has chosen. Positions of different shards cannot be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u64);

/// The time in which one server is the primary, in one run of its process. Other protocols call it term, view or ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch {
    /// Counts from 1. The default epoch has 0, and stands for none.
    pub number: u64,
    /// The server that has chosen the epoch. So two nominees never have the same one.
    pub primary: ServerId,
}

/// How new the data of a server are. Data at a higher position have every confirmed write of those at a lower one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The epoch whose primary has written the last marker.
    pub epoch: Epoch,
    /// The number of markers before it in that epoch.
    pub index: u64,
}

impl ServerId {
    /// Parses the hexadecimal digits that [`fmt::Display`] writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }

    /// Parses IDs that are separated by commas. The length is limited, because the election compares lists with each other.
    pub(crate) fn parse_list(text: &str) -> Option<Vec<Self>> {
        let ids = text.split_terminator(',').take(SERVERS_MAX + 1);
        let ids: Vec<_> = ids.map(Self::parse).collect::<Option<_>>()?;
        (ids.len() <= SERVERS_MAX).then_some(ids)
    }
}

impl ShardId {
    /// Stands for the shard that an operator has moved a server to, until the server has heard from it.
    pub const UNKNOWN: Self = Self(0);

    /// Parses the hexadecimal digits that [`fmt::Display`] writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }
}

impl Epoch {
    /// Parses `number@server`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (number, primary) = text.split_once('@')?;
        Some(Self {
            number: parse_counter(number)?,
            primary: ServerId::parse(primary)?,
        })
    }
}

impl Position {
    /// Parses `epoch+index`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (epoch, index) = text.split_once('+')?;
        Some(Self {
            epoch: Epoch::parse(epoch)?,
            index: parse_counter(index)?,
        })
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}@{}", self.number, self.primary)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}+{}", self.epoch, self.index)
    }
}
