//! The keys that clients watch with WATCH.

use super::{Joined, NameTable};
use ahash::RandomState;
use bytes::Bytes;
use dovetail_base::{ConnId, DbIndex};

/// A key that a client watches with WATCH, as stored in the client's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    /// The database.
    pub db: DbIndex,
    /// The key.
    pub key: Box<[u8]>,
    /// Whether the key existed at WATCH. If it did and has expired since, EXEC fails.
    pub was_there: bool,
}

/// A client that watches a key.
#[derive(Clone, Copy, Debug)]
struct Watcher {
    /// When the client ran WATCH, in unix milliseconds. Removing fields or members that had already expired by then
    /// does not abort its transaction.
    since_ms: u64,
    /// Whether the key existed when the client ran WATCH.
    was_there: bool,
}

/// The watched keys of one database, with their clients.
#[derive(Debug)]
pub(super) struct Watch {
    watchers: NameTable<ConnId, Watcher>,
}

impl Watch {
    pub(super) fn new(hasher: RandomState) -> Self {
        Self {
            watchers: NameTable::new(hasher),
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.watchers.name_count()
    }

    /// The number of pairs of a key and a client that watches it.
    pub(super) fn pairs(&self) -> usize {
        self.watchers.pairs()
    }

    pub(super) fn has(&self, key: &[u8], conn: ConnId) -> bool {
        self.watchers.contains(key, &conn)
    }

    /// Adds a client. Returns false if it already watches the key.
    pub(super) fn add(&mut self, key: &[u8], conn: ConnId, since_ms: u64, was_there: bool) -> bool {
        let watcher = Watcher {
            since_ms,
            was_there,
        };
        let key = Bytes::copy_from_slice(key);
        self.watchers.add(key, conn, watcher) != Joined::Already
    }

    pub(super) fn remove(&mut self, key: &[u8], conn: ConnId) {
        debug_assert!(self.has(key, conn), "{conn:?} does not watch the key");
        self.watchers.remove(key, &conn);
    }

    /// Asserts that each watched key has clients.
    pub(super) fn check(&self) {
        self.watchers.check();
    }

    pub(super) fn watchers(&self, key: &[u8]) -> impl Iterator<Item = ConnId> {
        self.watchers_before(key, u64::MAX)
    }

    /// The clients that watch `key`, and for which it existed at WATCH.
    pub(super) fn witnesses(&self, key: &[u8]) -> impl Iterator<Item = ConnId> {
        let watchers = self.watchers.members(key);
        watchers.filter_map(|(conn, watcher)| watcher.was_there.then_some(*conn))
    }

    /// The clients that began to watch `key` before this time, in unix milliseconds.
    pub(super) fn watchers_before(&self, key: &[u8], ms: u64) -> impl Iterator<Item = ConnId> {
        let watchers = self.watchers.members(key);
        watchers.filter_map(move |(conn, watcher)| (watcher.since_ms < ms).then_some(*conn))
    }

    /// The clients of all watched keys for which `is_meant` returns true.
    pub(super) fn watchers_where(&self, is_meant: &dyn Fn(&[u8]) -> bool) -> Vec<ConnId> {
        let keys = self.watchers.names().filter(|key| is_meant(key));
        let mut watchers: Vec<_> = keys.flat_map(|key| self.watchers(key)).collect();
        // Sort the clients, because the table returns the keys in no defined order.
        watchers.sort();
        watchers
    }
}
