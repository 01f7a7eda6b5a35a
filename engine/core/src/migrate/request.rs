//! The parsed arguments of MIGRATE.

use bytes::Bytes;
use dovetail_base::{ConnId, DbIndex, Endpoint, Micros};

/// What this server does with the keys once the other server has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SourceKeys {
    /// This server removes the keys.
    Remove,
    /// COPY: this server keeps the keys.
    Keep,
}

/// What the other server does when it already has a key of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnConflict {
    /// The other server keeps its own key and replies with an error.
    Refuse,
    /// REPLACE: the other server overwrites its own key.
    Replace,
}

/// A MIGRATE request.
#[derive(Clone, Debug)]
pub(crate) struct Migration {
    /// The other server.
    pub(super) peer: Endpoint,
    /// The host name of the other server, for the TLS handshake; `None` connects without TLS.
    pub(super) tls_host: Option<String>,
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

/// The MIGRATE that a client has sent in this iteration. It begins at the end of the iteration.
#[derive(Debug, Default)]
pub(crate) struct RequestedMigration(pub(super) Option<(Box<Migration>, ConnId)>);

impl RequestedMigration {
    /// Whether there is one.
    pub(crate) const fn is_requested(&self) -> bool {
        self.0.is_some()
    }
}
