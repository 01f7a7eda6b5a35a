//! The parsed arguments of MIGRATE.

use super::unit::UnitMigration;
use bytes::Bytes;
use dovetail_base::{ConnId, DbIndex, Micros};

/// Whether this server removes or keeps the keys once the other server has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SourceKeys {
    /// This server removes the keys.
    Remove,
    /// COPY: this server keeps the keys.
    Keep,
}

/// The behavior of the other server when it already has a key of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnConflict {
    /// The other server keeps its own key and replies with an error.
    Refuse,
    /// REPLACE: the other server overwrites its own key.
    Replace,
}

/// The other server, as the client has named it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Destination {
    /// An IP address or a host name.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) uses_tls: bool,
}

/// A MIGRATE request.
#[derive(Clone, Debug)]
pub(crate) struct Migration {
    /// The other server.
    pub(super) destination: Destination,
    /// The arguments of AUTH for the other server; empty: no AUTH is sent.
    pub(super) auth_args: Vec<Bytes>,
    /// The database of the other server; it may not exist there.
    pub(super) target_db: i64,
    /// The local database of the keys.
    pub(super) db: DbIndex,
    /// The keys; all of them existed when the command ran.
    pub(super) keys: Vec<Bytes>,
    /// Whether this server removes the keys afterwards, or keeps them (COPY).
    pub(super) source_keys: SourceKeys,
    /// Whether the other server refuses keys that it already has, or overwrites them (REPLACE).
    pub(super) on_conflict: OnConflict,
    /// How long this server waits for data from the other one.
    pub(super) timeout: Micros,
}

/// The state that the handler of MIGRATE and the `Migrator` pass to each other. Commands reach only this part.
#[derive(Debug, Default)]
pub(crate) struct RequestedMigration {
    /// The MIGRATE that a client has sent in this iteration. It begins at the end of the iteration.
    pub(super) next: Option<(Box<Migration>, ConnId)>,
    pub(super) in_unit: UnitMigration,
}

impl RequestedMigration {
    /// Whether a migration is about to begin.
    pub(crate) const fn is_requested(&self) -> bool {
        self.next.is_some()
    }

    /// Whether a transaction or a script is suspended until the target has replied.
    pub(crate) const fn holds_unit(&self) -> bool {
        matches!(self.in_unit, UnitMigration::Sending)
    }

    /// Whether the transfer of a suspended transaction or script has ended, so that its MIGRATE must run again.
    pub(crate) const fn has_result(&self) -> bool {
        matches!(self.in_unit, UnitMigration::Ended(_))
    }
}
