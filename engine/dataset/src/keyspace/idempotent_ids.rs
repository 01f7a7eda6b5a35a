//! Frees expired idempotent ids in the background, so that a stream without writers does not keep them.
//!
//! Invariant: each stream in memory that remembers an id is listed. The reverse is not true: nothing tells the list that
//! a key is gone, so the sweep drops such names. Forgetting an expired id is no change, because no command can find it.

use super::{Db, Key, Keyspace};
use crate::value::Value;
use crate::value::stream::Producers;
use dovetail_memory::Body;
use std::collections::BTreeSet;

/// The names of the streams of one database that may remember idempotent ids.
#[derive(Debug, Default)]
pub(super) struct IdempotentStreams {
    names: BTreeSet<Box<[u8]>>,
    /// The sweep continues at this name, or at the next one.
    next: Box<[u8]>,
}

impl Db {
    /// Lists the stream at `key` for [`Keyspace::forget_idempotent_ids`], if it remembers any. Call it after a stream has
    /// got an id, or has come into memory.
    pub fn note_idempotent_ids(&mut self, key: &Key<'_>) {
        if !self.idempotent_streams.names.contains(key.bytes) && self.producers(key).is_some() {
            self.idempotent_streams.names.insert(key.bytes.into());
        }
    }

    pub(super) fn has_idempotent_ids(&self) -> bool {
        !self.idempotent_streams.names.is_empty()
    }

    /// The producers of the stream at `key`, if it is in memory and remembers any id.
    fn producers(&self, key: &Key<'_>) -> Option<&Producers> {
        let entry = self.store.find(key.hash, key.bytes);
        match entry.filter(|entry| !entry.is_cold())?.body() {
            Body::Object(Value::Stream(stream)) => stream.producers().filter(|all| !all.is_empty()),
            _ => None,
        }
    }

    /// Visits the next listed streams. Each stream and each forgotten id uses one of `steps`.
    fn forget_idempotent_ids(&mut self, now_ms: u64, mut steps: u32) {
        while steps > 0 {
            let IdempotentStreams { names, next } = &mut self.idempotent_streams;
            let from = std::mem::take(next);
            let Some(name) = names.range(from..).next().cloned() else {
                return;
            };
            let key = Key::new(&name, &self.hasher);
            steps -= 1;

            // Opening a record for a change makes a snapshot copy it, so look first.
            if self.producers(&key).is_some_and(|all| all.has_work(now_ms))
                && !self.store.await_capture(key.hash, key.bytes)
                && let Some(mut entry) = self.stored_mut(&name)
                && let Some(Value::Stream(stream)) = entry.object_mut()
            {
                stream.forget_expired_ids(now_ms, &mut steps);
            }

            if self.producers(&key).is_none() {
                self.idempotent_streams.names.remove(&name);
            }
            self.idempotent_streams.next = [&name, &b"\0"[..]].concat().into();
        }
    }
}

impl Keyspace {
    /// Frees expired idempotent ids for about `steps` steps in each database. Call it periodically.
    pub fn forget_idempotent_ids(&mut self, steps: u32) {
        let now_ms = self.last_past_ms() + 1;
        for db in &mut self.dbs {
            if db.has_idempotent_ids() {
                db.forget_idempotent_ids(now_ms, steps);
            }
        }
    }
}
