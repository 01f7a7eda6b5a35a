//! The parsed arguments of MIGRATE.

use bytes::Bytes;
use dovetail_base::{DbIndex, Endpoint, Micros};

/// What this server does with the keys once the other server has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceKeys {
    /// This server removes the keys.
    Remove,
    /// COPY: this server keeps the keys.
    Keep,
}

/// What the other server does when it already has a key of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    /// The other server keeps its own key and replies with an error.
    Refuse,
    /// REPLACE: the other server overwrites its own key.
    Replace,
}

/// A MIGRATE request.
#[derive(Clone, Debug)]
pub struct Migration {
    /// The other server.
    pub peer: Endpoint,
    /// The host name of the other server, for the TLS handshake; `None` connects without TLS.
    pub tls_host: Option<String>,
    /// The arguments of AUTH for the other server; empty: no AUTH is sent.
    pub auth_args: Vec<Bytes>,
    /// The database of the other server; it may not exist there.
    pub target_db: i64,
    /// The local database of the keys.
    pub db: DbIndex,
    /// The keys; all of them existed when the command ran.
    pub keys: Vec<Bytes>,
    /// Whether this server removes the keys afterwards, or keeps them (COPY).
    pub source_keys: SourceKeys,
    /// Whether the other server refuses keys that it already has, or overwrites them (REPLACE).
    pub on_conflict: OnConflict,
    /// How long this server waits for data from the other one.
    pub timeout: Micros,
}
