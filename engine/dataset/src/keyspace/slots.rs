//! Counts and lists the keys of one hash slot. Only the nodes of a cluster need this.

use super::{Db, Entry};

const NO_SLOTS: &str = "only a keyspace with slots knows the keys of a slot";

impl Db {
    /// The number of keys in a hash slot. Expired keys that were not removed yet count.
    #[must_use]
    pub fn count_in_slot(&self, slot: u16) -> usize {
        debug_assert!(self.hasher.knows_slots(), "{NO_SLOTS}");
        self.store().group_len(slot)
    }

    /// Up to `most` keys of a hash slot. Like [`Self::count_in_slot`], it includes keys that have expired: a slot is
    /// empty only when they are gone as well.
    #[must_use]
    pub fn keys_in_slot(&self, slot: u16, most: usize) -> Vec<Vec<u8>> {
        let most = most.min(self.count_in_slot(slot));
        let mut keys = Vec::with_capacity(most);
        let mut cursor = 0;
        while keys.len() < most {
            cursor = self.scan_slot(slot, cursor, most - keys.len(), &mut |entry| {
                keys.push(entry.key().to_vec());
            });
            if cursor == 0 {
                break;
            }
        }
        // The scan can return a few keys too many: it visits keys at the same table position together.
        keys.truncate(most);
        keys
    }

    /// Calls `visit` for about `most` further keys of a hash slot (possibly a few more), including expired ones.
    /// Returns the cursor for the next call; 0 at the end.
    ///
    /// `cursor`: 0 to start, then the result of the last call. Every key that is in the slot from the first call to
    /// the last is visited exactly once, whatever clients write meanwhile.
    pub fn scan_slot(
        &self,
        slot: u16,
        cursor: u64,
        most: usize,
        visit: &mut dyn FnMut(Entry<'_>),
    ) -> u64 {
        debug_assert!(self.hasher.knows_slots(), "{NO_SLOTS}");
        self.store().scan_group(slot, cursor, most, visit)
    }
}

#[cfg(test)]
mod tests {
    use crate::keyspace::{Change, ExpireTime, Keyspace};
    use crate::value::string::{TAG_STRING, body_of};
    use dovetail_base::hash_slot::slot_of;
    use dovetail_base::{DbIndex, Now};
    use dovetail_memory::HeapPages;
    use std::collections::BTreeSet;
    use std::rc::Rc;

    const DB: DbIndex = DbIndex(0);

    fn put(keyspace: &mut Keyspace, name: &str, expire_time: ExpireTime) {
        let key = keyspace.key(name.as_bytes());
        assert_eq!(key.slot(), slot_of(name.as_bytes()));
        let db = keyspace.db(DB);
        db.put(&key, TAG_STRING, body_of(b"1"), expire_time);
    }

    /// A keyspace with 500 keys in one slot, a third of which expire at 1000, and 500 keys in others.
    fn keyspace() -> (Keyspace, u16) {
        let mut keyspace = Keyspace::with_slots(1, 1, Rc::new(HeapPages));
        for number in 0..500 {
            let expire_time = match number % 3 {
                0 => ExpireTime::At(1000),
                _ => ExpireTime::Clear,
            };
            put(&mut keyspace, &format!("{{tag}}{number}"), expire_time);
            put(&mut keyspace, &number.to_string(), ExpireTime::Clear);
        }
        (keyspace, slot_of(b"tag"))
    }

    #[test]
    fn a_slot_is_emptied_in_slices_and_the_log_learns_each_key() {
        let (mut keyspace, slot) = keyspace();
        keyspace.records_removed = true;
        let now = Now {
            unix_us: 2_000_000,
            ..Now::default()
        };
        keyspace.set_now(now);
        let db = keyspace.peek_db(DB);
        let others = db.len() - db.count_in_slot(slot);
        assert_eq!(db.count_in_slot(slot), 500, "with those that have expired");
        assert_eq!(db.keys_in_slot(slot, 7).len(), 7);
        let names = db.keys_in_slot(slot, usize::MAX);
        let names: BTreeSet<Box<[u8]>> = names.into_iter().map(Into::into).collect();
        assert_eq!(names.len(), 500);
        assert!(names.iter().all(|name| slot_of(name) == slot));

        let mut recorded = BTreeSet::new();
        for left in [300, 100, 0, 0] {
            let removed = keyspace.remove_in_slot(DB, slot, 200);
            assert!(removed <= 200);
            assert_eq!(keyspace.peek_db(DB).count_in_slot(slot), left);
            for change in keyspace.take_changes() {
                match change {
                    Change::Dropped((_, key)) => recorded.insert(key),
                    Change::Event(event) if event.is_removal() => recorded.insert(event.key),
                    other => panic!("{other:?}"),
                };
            }
        }
        assert_eq!(recorded, names);
        assert_eq!(keyspace.peek_db(DB).len(), others);
    }

    #[test]
    fn a_flushed_database_still_knows_its_slots() {
        let (mut keyspace, slot) = keyspace();
        keyspace.flush(DB);
        assert_eq!(keyspace.peek_db(DB).count_in_slot(slot), 0);
        put(&mut keyspace, "{tag}", ExpireTime::Clear);
        assert_eq!(keyspace.peek_db(DB).keys_in_slot(slot, 9), [b"{tag}"]);
        while keyspace.free_some(100) {}
    }
}
