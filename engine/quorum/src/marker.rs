//! The marker, which travels with the data: in the replication stream, the AOF and snapshots.

use crate::{Members, Position, ShardId};
use std::fmt;

/// The beginning of each marker's text.
const PREFIX: &str = "quorum:";
/// This follows the prefix if the data have diverged.
const DIVERGED: &str = "diverged:";

/// The last marker in the data of a server.
///
/// Its text is `quorum:position:shard:members:state`. Most markers change only the index, and end after the position.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Marker {
    /// The shard to which the data belong.
    pub shard: ShardId,
    /// How new the data are.
    pub position: Position,
    /// The servers whose votes count.
    pub members: Members,
    /// Further state that the shard agrees on, such as slots that it has handed over. ASCII without
    /// spaces.
    pub state: String,
    /// The data were at this position, but a repair has changed them since (decision 0038). The server can vote with the
    /// position, but the data are no copy of it.
    pub is_diverged: bool,
}

impl Marker {
    /// The text after which the data belong to no shard.
    pub const NONE: &[u8] = b"quorum:none";

    /// Whether the argument of a `PING` is a marker.
    #[must_use]
    pub fn is_one(text: &[u8]) -> bool {
        text.starts_with(PREFIX.as_bytes())
    }

    /// The text that stands for this marker after one that differs only in its index.
    #[must_use]
    pub fn short_text(&self) -> String {
        format!("{PREFIX}{}", self.position)
    }

    /// The marker that `text` stands for after the marker `last`. `None` if the text is invalid, or is a short one
    /// that does not continue `last`.
    #[must_use]
    pub fn read(text: &[u8], last: Option<Self>) -> Option<Self> {
        let text = str::from_utf8(text).ok()?.strip_prefix(PREFIX)?;
        let diverged = text.strip_prefix(DIVERGED);
        let mut fields = diverged.unwrap_or(text).splitn(4, ':');
        let position = Position::parse(fields.next()?)?;
        let Some(shard) = fields.next() else {
            let last = last.filter(|last| last.position.epoch == position.epoch)?;
            return Some(Self { position, ..last });
        };
        Some(Self {
            shard: ShardId::parse(shard)?,
            position,
            members: Members::parse(fields.next()?)?,
            state: fields.next()?.to_owned(),
            is_diverged: diverged.is_some(),
        })
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            shard,
            position,
            members,
            state,
            is_diverged,
        } = self;
        let diverged = if *is_diverged { DIVERGED } else { "" };
        write!(
            out,
            "{PREFIX}{diverged}{position}:{shard}:{members}:{state}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_marker_continues_only_one_of_its_epoch() {
        let first = Marker::read(b"quorum:2@a+0:f:a,b,c:x:y", None).unwrap();
        assert_eq!(first.state, "x:y");
        assert_eq!(
            Marker::read(first.to_string().as_bytes(), None).as_ref(),
            Some(&first)
        );
        let next = Marker::read(b"quorum:2@a+7", Some(first.clone())).unwrap();
        assert_eq!((next.position.index, &next.members), (7, &first.members));
        assert_eq!(next.short_text(), "quorum:2@000000000000000a+7");
        assert_eq!(Marker::read(b"quorum:3@a+7", Some(first)), None);
        assert_eq!(Marker::read(b"quorum:2@a+7", None), None);
    }
}
