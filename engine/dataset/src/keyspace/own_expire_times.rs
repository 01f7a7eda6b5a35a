//! TTLs that clients set on a writable replica.
//!
//! A replica keeps expired keys until its primary deletes them. But the primary does not know the keys that clients
//! write to the replica, so the replica records their expire times and removes these keys itself.
//! Invariant: a key is removed only if it still has the recorded expire time: the primary may have overwritten it.

use dovetail_base::DbIndex;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Outdated expire times are dropped once there are this many more recorded expire times than keys with a TTL.
const STALE_NOTES_MAX: usize = 1024;

/// The expire times that clients have set on a writable replica, in unix milliseconds.
#[derive(Debug, Default)]
pub(super) struct OwnExpireTimes {
    by_key: BTreeMap<(DbIndex, Rc<[u8]>), u64>,
    by_time: BTreeSet<(u64, DbIndex, Rc<[u8]>)>,
}

impl OwnExpireTimes {
    /// Records that `key` expires at `at`, replacing any expire time that was recorded for it before.
    pub(super) fn note(&mut self, db: DbIndex, key: &[u8], at: u64) {
        let key: Rc<[u8]> = key.into();
        if let Some(before) = self.by_key.insert((db, Rc::clone(&key)), at) {
            let was_noted = self.by_time.remove(&(before, db, Rc::clone(&key)));
            debug_assert!(was_noted, "the key would expire at its old deadline");
        }
        self.by_time.insert((at, db, key));
        self.check();
    }

    /// Asserts that each key has exactly one recorded expire time.
    pub(super) fn check(&self) {
        debug_assert_eq!(
            self.by_key.len(),
            self.by_time.len(),
            "the number of notes by key and by time"
        );
    }

    /// Removes and returns the earliest recorded expire time with its database and key, if it has passed.
    pub(super) fn take_due(&mut self, now_ms: u64) -> Option<(u64, DbIndex, Rc<[u8]>)> {
        let due = self.by_time.first().filter(|(at, ..)| *at <= now_ms)?;
        let due = due.clone();
        self.by_time.remove(&due);
        let noted = self.by_key.remove(&(due.1, Rc::clone(&due.2)));
        debug_assert_eq!(noted, Some(due.0), "the last deadline of the key");
        Some(due)
    }

    /// Drops the recorded expire times for which `is_current` is false, but only if they far outnumber `keys`, the
    /// number of keys with a TTL. Stale ones pile up when clients delete keys long before their expire time.
    pub(super) fn forget_stale(
        &mut self,
        keys: usize,
        is_current: impl Fn(DbIndex, &[u8], u64) -> bool,
    ) {
        if self.by_key.len() > keys + STALE_NOTES_MAX {
            self.by_key
                .retain(|(db, key), at| is_current(*db, key, *at));
            self.by_time
                .retain(|(_, db, key)| self.by_key.contains_key(&(*db, Rc::clone(key))));
            self.check();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_due_at_its_last_expire_time_only() {
        let mut noted = OwnExpireTimes::default();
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
