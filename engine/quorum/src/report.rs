//! The reports that a replica and its primary exchange before the replica may sync.

use crate::{Epoch, Position, ServerId, ShardId};
use std::fmt;

/// The highest value of `quorum-lease-ms`. A replica stores the lease, and votes for no other primary while it lasts.
const LEASE_MS_MAX: u32 = 60_000;

/// The intended role of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// The server follows another one.
    Replica,
    /// The server was made a primary, and no majority has confirmed that yet.
    Nominee,
    /// The server is the primary of the epoch that it has promised.
    Primary,
}

/// The state of a server, as it tells others. Its promise is on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Report {
    /// The server.
    pub id: ServerId,
    /// Its intended role.
    pub role: Role,
    /// It acknowledges nothing to the primaries of lower epochs.
    pub promise: Epoch,
    /// The shard and the position of its data. `None` if they have no marker.
    pub data: Option<(ShardId, Position)>,
    /// Whether it still has everything that it has acknowledged.
    pub is_complete: bool,
    /// Whether a primary may still rely on a lease that this server has granted.
    pub is_leased: bool,
    /// The lease that a primary wants with each acknowledgement, in milliseconds.
    pub lease_ms: u32,
}

impl Report {
    /// The position of the server's data. `None` is lower than any position.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        self.data.map(|(_, position)| position)
    }

    /// The highest epoch of which the server knows. It follows no primary of a lower one.
    #[must_use]
    pub fn highest_epoch(&self) -> Epoch {
        let of_data = self.position().map(|position| position.epoch);
        self.promise.max(of_data.unwrap_or_default())
    }

    /// Parses `id:role:promise:complete:leased:lease_ms[:shard:position]`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(':');
        Some(Self {
            id: ServerId::parse(fields.next()?)?,
            role: match fields.next()? {
                "replica" => Role::Replica,
                "nominee" => Role::Nominee,
                "primary" => Role::Primary,
                _ => return None,
            },
            promise: Epoch::parse(fields.next()?)?,
            is_complete: fields.next()?.parse().ok()?,
            is_leased: fields.next()?.parse().ok()?,
            lease_ms: fields
                .next()?
                .parse()
                .ok()
                .filter(|ms| *ms <= LEASE_MS_MAX)?,
            data: match fields.next() {
                Some(shard) => Some((ShardId::parse(shard)?, Position::parse(fields.next()?)?)),
                None => None,
            },
        })
    }
}

impl fmt::Display for Role {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Replica => "replica",
            Self::Nominee => "nominee",
            Self::Primary => "primary",
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{}:{}:{}:{}:{}:{}",
            self.id, self.role, self.promise, self.is_complete, self.is_leased, self.lease_ms
        )?;
        match self.data {
            Some((shard, position)) => write!(out, ":{shard}:{position}"),
            None => Ok(()),
        }
    }
}
