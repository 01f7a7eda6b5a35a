//! The keys that clients watch with WATCH.

use ahash::RandomState;
use dovetail_base::map::{Map, shrink_map};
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
    conn: ConnId,
    /// When the client ran WATCH, in unix milliseconds. Removing fields or members that had already expired by then
    /// does not abort its transaction.
    since_ms: u64,
    /// Whether the key existed when the client ran WATCH.
    was_there: bool,
}

/// The watched keys of one database, with their clients.
#[derive(Debug)]
pub(super) struct Watch {
    watchers: Map<Box<[u8]>, Vec<Watcher>>,
}

impl Watch {
    pub(super) fn new(hasher: RandomState) -> Self {
        Self {
            watchers: Map::with_hasher(hasher),
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.watchers.len()
    }

    /// The number of pairs of a key and a client that watches it.
    pub(super) fn pairs(&self) -> usize {
        self.watchers.values().map(Vec::len).sum()
    }

    pub(super) fn has(&self, key: &[u8], conn: ConnId) -> bool {
        self.watchers(key).any(|watcher| watcher == conn)
    }

    /// Adds a client. Returns false if it already watches the key.
    pub(super) fn add(&mut self, key: &[u8], conn: ConnId, since_ms: u64, was_there: bool) -> bool {
        let watchers = self.watchers.entry(key.into()).or_default();
        let is_new = !watchers.iter().any(|watcher| watcher.conn == conn);
        if is_new {
            watchers.push(Watcher {
                conn,
                since_ms,
                was_there,
            });
        }
        is_new
    }

    pub(super) fn remove(&mut self, key: &[u8], conn: ConnId) {
        debug_assert!(self.has(key, conn), "{conn:?} does not watch the key");
        if let Some(watchers) = self.watchers.get_mut(key) {
            watchers.retain(|watcher| watcher.conn != conn);
            if watchers.is_empty() {
                self.watchers.remove(key);
                shrink_map(&mut self.watchers);
            }
        }
    }

    /// Asserts that each watched key has clients, and that a client watches a key only once.
    pub(super) fn check(&self) {
        let is_sound = |watchers: &Vec<Watcher>| {
            let is_repeated = |at: usize| {
                let mut before = watchers[..at].iter();
                before.any(|watcher| watcher.conn == watchers[at].conn)
            };
            !watchers.is_empty() && !(0..watchers.len()).any(is_repeated)
        };
        assert!(
            self.watchers.values().all(is_sound),
            "a watched key has no clients, or the same client twice"
        );
    }

    pub(super) fn watchers(&self, key: &[u8]) -> impl Iterator<Item = ConnId> {
        self.watchers_before(key, u64::MAX)
    }

    /// The clients that watch `key`, and for which it existed at WATCH.
    pub(super) fn witnesses(&self, key: &[u8]) -> impl Iterator<Item = ConnId> {
        let watchers = self.watchers.get(key).into_iter().flatten();
        watchers
            .filter(|watcher| watcher.was_there)
            .map(|watcher| watcher.conn)
    }

    /// The clients that began to watch `key` before this time, in unix milliseconds.
    pub(super) fn watchers_before(&self, key: &[u8], ms: u64) -> impl Iterator<Item = ConnId> {
        let watchers = self.watchers.get(key).into_iter().flatten();
        let early = watchers.filter(move |watcher| watcher.since_ms < ms);
        early.map(|watcher| watcher.conn)
    }

    /// The clients of all watched keys for which `is_meant` returns true.
    pub(super) fn watchers_where(&self, is_meant: &dyn Fn(&[u8]) -> bool) -> Vec<ConnId> {
        let keys = self.watchers.iter().filter(|(key, _)| is_meant(key));
        let mut watchers: Vec<_> = keys
            .flat_map(|(_, watchers)| watchers)
            .map(|watcher| watcher.conn)
            .collect();
        // Sort the clients, because the table returns the keys in no defined order.
        watchers.sort();
        watchers
    }
}
