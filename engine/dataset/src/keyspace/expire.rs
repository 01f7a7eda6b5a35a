//! Active expiry: removing expired keys that no command looks up, in the order of their expire times or by
//! random samples.

use super::own_expire_times::OwnExpireTimes;
use super::{Entry, Keyspace};
use crate::value::Value;
use dovetail_base::DbIndex;
use dovetail_config::EventClasses;
use dovetail_memory::{Draw, Due};

/// The result of [`Keyspace::expire_sampled`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sampled {
    /// There is no key with a TTL.
    Nothing,
    /// The sampled key has not expired.
    Alive,
    /// The sampled key had expired and was removed.
    Expired,
}

/// Statistics about the keys that have expired but have not been removed yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overdue {
    /// The approximate number of expired keys that are still stored.
    pub keys: usize,
    /// How long ago the oldest of the expired keys expired, in milliseconds.
    pub overdue_ms: u64,
}

impl Keyspace {
    /// Removes expired keys of database `index`, roughly in the order of their expire times, until `steps` are
    /// used up.
    pub fn expire_due(&mut self, index: DbIndex, steps: &mut u32) {
        loop {
            let needs_key = self.needs_expired_keys(index);
            let db = &mut self.dbs[index.index()];
            let now_ms = db.now_ms();
            let mut key = None;
            let due = db.store_mut().remove_due(now_ms, steps, &mut |entry| {
                key = name_of_expired(entry, now_ms, needs_key);
            });
            let Due::Removed(object) = due else {
                return;
            };

            // A snapshot has just copied the value, which may be large. The caller must be able to stop before the next one.
            if object.is_some() && db.store().is_capturing() {
                *steps = 0;
            }
            self.finish_expiry(index, key, object);
        }
    }

    /// Whether expiry must copy the name of each removed key, because the AOF, replicas or clients must be told.
    fn needs_expired_keys(&self, index: DbIndex) -> bool {
        self.needs_removals(EventClasses::EXPIRED) || self.dbs[index.index()].observers.has_any()
    }

    /// Frees the value of a removed expired key, and counts and reports the expiry. `key` is `Some` exactly if
    /// [`Self::needs_expired_keys`] is true.
    fn finish_expiry(
        &mut self,
        index: DbIndex,
        key: Option<Box<[u8]>>,
        object: Option<Box<Value>>,
    ) {
        debug_assert_eq!(
            key.is_some(),
            self.needs_expired_keys(index),
            "whether the log, the replicas or clients learn that the key has expired"
        );

        self.common.discard_expired(object);
        self.stats.expired_actively += 1;
        match key {
            Some(key) => {
                self.dbs[index.index()].observers.key_removed(&key);
                self.note_expired(index, &key);
            }
            None => self.stats.expired += 1,
        }
    }

    /// Samples a random key with a TTL in database `index`, and removes it if it has expired.
    pub fn expire_sampled(&mut self, index: DbIndex, random: u64) -> Sampled {
        let needs_key = self.needs_expired_keys(index);
        let db = &mut self.dbs[index.index()];
        let now_ms = db.now_ms();
        let mut key = None;
        let draw = db.store_mut().draw_due(random, now_ms, &mut |entry| {
            key = name_of_expired(entry, now_ms, needs_key);
        });
        match draw {
            Draw::Nothing => Sampled::Nothing,
            Draw::Alive => Sampled::Alive,
            Draw::Removed(object) => {
                self.finish_expiry(index, key, object);
                Sampled::Expired
            }
        }
    }

    /// Sets whether expire times that clients set are recorded, so that a writable replica can expire those keys
    /// itself. Expire times from the primary are never recorded, because its commands run while expiry is suspended.
    pub fn note_own_expire_times(&mut self, is_on: bool) {
        let noted = &mut *self.common.own_expire_times.borrow_mut();
        if is_on != noted.is_some() {
            *noted = is_on.then(OwnExpireTimes::default);
        }
    }

    /// On a writable replica, removes the keys whose expire time was set by a local client and has passed.
    pub fn expire_own_keys(&mut self) {
        let now_ms = self.last_past_ms();
        loop {
            let mut noted = self.common.own_expire_times.borrow_mut();
            let due = noted.as_mut().and_then(|noted| noted.take_due(now_ms));
            drop(noted);
            let Some((at, index, key)) = due else {
                return self.forget_stale_notes();
            };
            if self.has_ttl(index, &key, at) {
                self.dbs[index.index()].remove_expired(&key);
                debug_assert!(
                    !self.has_ttl(index, &key, at),
                    "an expired key is announced as removed, but it is still stored"
                );
                self.note_expired(index, &key);
            }
        }
    }

    fn has_ttl(&self, index: DbIndex, bytes: &[u8], at: u64) -> bool {
        let found = self.peek_db(index).stored(bytes);
        found.is_some_and(|entry| entry.expire_time() == Some(at))
    }

    fn forget_stale_notes(&self) {
        if let Some(noted) = &mut *self.common.own_expire_times.borrow_mut() {
            let keys = self.dbs.total().keys_with_ttl;
            noted.forget_stale(keys, |index, key, at| self.has_ttl(index, key, at));
        }
    }

    /// A lower bound of all expire times of keys, fields and members; `u64::MAX` if there are none.
    #[must_use]
    pub fn expire_times_from(&self) -> u64 {
        self.dbs.total().expire_times_from
    }

    /// Whether active expiry may have work: an expired key, field or member. May return true when there is none, but
    /// never false when there is one.
    #[must_use]
    pub fn may_be_due(&self) -> bool {
        self.is_due(self.expire_times_from())
    }

    /// The databases from `first` on in which something [may be due](Self::may_be_due). The others are not visited.
    pub fn due_databases(&self, first: DbIndex) -> impl Iterator<Item = DbIndex> {
        self.dbs
            .select(first.index(), |it| self.is_due(it.expire_times_from))
            .map(|db| db.index)
    }

    /// The databases whose indexes by expire time are not empty. The others are not visited.
    pub fn databases_with_expire_times(&self) -> impl Iterator<Item = DbIndex> {
        self.dbs
            .select(0, |summary| summary.expire_times_from < u64::MAX)
            .map(|db| db.index)
    }

    /// Statistics about the expired keys in all databases that have not been removed yet.
    #[must_use]
    pub fn overdue(&self) -> Overdue {
        let mut overdue = Overdue::default();
        let now_ms = self.now.unix_ms();
        for db in self.filled() {
            let keys = db.store().due_len(self.due_ms).min(db.with_ttl());
            if keys > 0 {
                overdue.keys += keys;
                let earliest = db.store().earliest_expire_time().unwrap_or(now_ms);
                let overdue_ms = now_ms.saturating_sub(earliest);
                overdue.overdue_ms = overdue.overdue_ms.max(overdue_ms);
            }
        }
        overdue
    }

    /// Samples the time to live of one random key for the average that INFO shows.
    pub fn sample_ttl(&mut self, index: DbIndex, random: u64) {
        let db = &mut self.dbs[index.index()];
        let drawn = db.store().sample_with_ttl(random);
        let Some(expire_time) = drawn.and_then(|entry| entry.expire_time()) else {
            db.ttl_mean_ms = 0.0;
            return;
        };
        #[expect(clippy::cast_precision_loss, reason = "an estimate")]
        let ttl = expire_time.saturating_sub(self.now.unix_ms()) as f64;
        let mean_ms = db.ttl_mean_ms;
        db.ttl_mean_ms = if mean_ms == 0.0 {
            ttl
        } else {
            mean_ms * 0.98 + ttl * 0.02
        };
    }
}

/// Copies the name of an expired key before the key is removed. Returns `None` if `is_needed` is false.
fn name_of_expired(entry: Entry<'_>, now_ms: u64, is_needed: bool) -> Option<Box<[u8]>> {
    debug_assert!(
        entry.expire_time().is_some_and(|at| at <= now_ms),
        "a key is removed before it expires"
    );
    is_needed.then(|| entry.key().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{DatasetCapture, Entry, ExpireTime};
    use crate::value::string::{TAG_STRING, body_of};
    use dovetail_base::Now;
    use dovetail_memory::HeapPages;
    use std::rc::Rc;

    struct Discard;

    impl DatasetCapture for Discard {
        fn receive(&self, _: DbIndex, _: Entry<'_>) {}

        fn receive_part(&self, _: DbIndex, _: Entry<'_>) -> bool {
            true
        }
    }

    #[test]
    fn a_snapshot_gets_one_large_expired_value_at_a_time() {
        const DB: DbIndex = DbIndex(0);
        let mut keyspace = Keyspace::new(1, 1, Rc::new(HeapPages));
        let value = vec![b'v'; 100_000];
        for name in [b"a", b"b", b"c"] {
            let key = keyspace.key(name);
            let at = ExpireTime::At(1000);
            keyspace.db(DB).put(&key, TAG_STRING, body_of(&value), at);
        }
        let capture: Rc<dyn DatasetCapture> = Rc::new(Discard);
        keyspace.begin_capture(&capture);
        keyspace.set_now(Now {
            unix_us: 2_000_000,
            ..Now::default()
        });

        let mut steps = 10_000;
        keyspace.expire_due(DB, &mut steps);
        assert_eq!((keyspace.stats.expired_actively, steps), (1, 0));

        keyspace.end_capture();
        keyspace.expire_due(DB, &mut 10_000);
        assert_eq!(keyspace.stats.expired_actively, 3);
    }

    #[test]
    fn the_oldest_expired_key_is_known_while_others_are_being_removed() {
        const DB: DbIndex = DbIndex(0);
        const EXPIRED_AT: u64 = 1_000_000;
        let mut keyspace = Keyspace::new(1, 1, Rc::new(HeapPages));
        for number in 0..100_u64 {
            let arg = number.to_string();
            let key = keyspace.key(arg.as_bytes());
            let at = ExpireTime::At(EXPIRED_AT + number);
            keyspace.db(DB).put(&key, TAG_STRING, body_of(b"1"), at);
        }
        keyspace.set_now(Now {
            unix_us: 1000 * (EXPIRED_AT + 500),
            ..Now::default()
        });
        // Enough for some of the keys.
        keyspace.expire_due(DB, &mut 100);
        let overdue = keyspace.overdue();
        assert!((1..100).contains(&overdue.keys), "{overdue:?}");
        assert!((400..=500).contains(&overdue.overdue_ms), "{overdue:?}");
    }
}
