//! Deadlines that clients set on a writable replica.
//!
//! A replica keeps expired keys until its primary deletes them. The primary knows nothing of the keys that
//! clients write here, so the replica itself removes those when they expire.
//! Invariant: only a key that still has the noted deadline is removed. The primary may have replaced it.

use super::Keyspace;
use dovetail_base::DbIndex;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Notes of keys that no longer exist are dropped when there are this many more notes than keys with a
/// deadline.
const STALE_NOTES_MAX: usize = 1024;

/// The noted deadlines, in unix milliseconds.
#[derive(Debug, Default)]
pub(super) struct OwnDeadlines {
    by_key: BTreeMap<(DbIndex, Rc<[u8]>), u64>,
    by_time: BTreeSet<(u64, DbIndex, Rc<[u8]>)>,
}

impl OwnDeadlines {
    /// Notes the new deadline of a key.
    pub(super) fn note(&mut self, db: DbIndex, key: &[u8], at: u64) {
        let key: Rc<[u8]> = key.into();
        if let Some(before) = self.by_key.insert((db, Rc::clone(&key)), at) {
            let was_noted = self.by_time.remove(&(before, db, Rc::clone(&key)));
            debug_assert!(was_noted, "the key would expire at its old deadline");
        }
        self.by_time.insert((at, db, key));
        self.check();
    }

    /// Asserts that each key has one note.
    pub(super) fn check(&self) {
        debug_assert_eq!(
            self.by_key.len(),
            self.by_time.len(),
            "the number of notes by key and by time"
        );
    }

    /// Removes and returns the earliest note whose deadline has passed.
    fn take_due(&mut self, now_ms: u64) -> Option<(u64, DbIndex, Rc<[u8]>)> {
        let due = self.by_time.first().filter(|(at, ..)| *at <= now_ms)?;
        let due = due.clone();
        self.by_time.remove(&due);
        let noted = self.by_key.remove(&(due.1, Rc::clone(&due.2)));
        debug_assert_eq!(noted, Some(due.0), "the last deadline of the key");
        Some(due)
    }
}

impl Keyspace {
    /// Sets whether the deadlines that commands set from now on are noted: on a writable replica. Those of
    /// the primary's commands never are, because they run while expiry is suspended.
    pub fn note_own_deadlines(&mut self, is_on: bool) {
        let noted = &mut *self.common.own_deadlines.borrow_mut();
        if is_on != noted.is_some() {
            *noted = is_on.then(OwnDeadlines::default);
        }
    }

    /// Removes the keys whose noted deadline has passed.
    pub fn expire_own_keys(&mut self) {
        let now_ms = self.now().unix_ms();
        loop {
            let mut noted = self.common.own_deadlines.borrow_mut();
            let due = noted.as_mut().and_then(|noted| noted.take_due(now_ms));
            drop(noted);
            let Some((at, index, key)) = due else {
                return self.forget_stale_notes();
            };
            if self.has_deadline(index, &key, at) {
                self.dbs[index.index()].remove_expired(&key);
                debug_assert!(
                    !self.has_deadline(index, &key, at),
                    "an expired key is announced as removed, but it is still stored"
                );
                self.note_expired(index, &key);
            }
        }
    }

    fn has_deadline(&self, index: DbIndex, bytes: &[u8], at: u64) -> bool {
        let key = self.key(bytes);
        let found = self.dbs[index.index()].store().find(key.hash, bytes);
        found.is_some_and(|entry| entry.deadline() == Some(at))
    }

    /// Clients may delete keys long before their deadline, and write others.
    fn forget_stale_notes(&mut self) {
        let keys: usize = self.dbs.iter().map(super::Db::with_deadline).sum();
        let Some(mut noted) = self.common.own_deadlines.take() else {
            return;
        };
        if noted.by_key.len() > keys + STALE_NOTES_MAX {
            noted
                .by_key
                .retain(|(index, key), at| self.has_deadline(*index, key, *at));
            let by_key = &noted.by_key;
            let is_kept =
                |index: &DbIndex, key: &Rc<[u8]>| by_key.contains_key(&(*index, Rc::clone(key)));
            noted.by_time.retain(|(_, index, key)| is_kept(index, key));
            noted.check();
        }
        self.common.own_deadlines.replace(Some(noted));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_due_at_its_last_deadline_only() {
        let mut noted = OwnDeadlines::default();
        let db = DbIndex(0);
        noted.note(db, b"a", 10);
        noted.note(db, b"b", 20);
        noted.note(db, b"a", 30);
        assert_eq!(noted.take_due(19), None);
        assert_eq!(noted.take_due(30), Some((20, db, b"b".as_slice().into())));
        assert_eq!(noted.take_due(30), Some((30, db, b"a".as_slice().into())));
        assert_eq!(noted.take_due(u64::MAX), None);
        assert!(noted.by_key.is_empty());
    }
}
